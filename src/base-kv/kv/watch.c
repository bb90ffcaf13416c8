/* Passes changes of the members, of the links and of the range directory to the parts.
 * SPDX-License-Identifier: Apache-2.0 */
#include "kv/balance/balance_priv.h"
#include "kv/host_priv.h"
#include "kv/replica/peer_priv.h"
#include "kv/step/step_priv.h"

/* Parses the key "<store>/<range id>". Returns that store on this loop, or NULL. */
static struct kv_home *parse_row_key(struct kv_loop *l, const struct cluster_row *row,
                                     struct range_id *out_id)
{
    struct str rest = row->key, name;
    if (!str_next(&rest, '/', &name) || !range_id_parse(rest, out_id))
        return NULL;
    struct kv_store *s = kv_store_of_name(l->kv, name);
    return s ? &s->home[l->index] : NULL;
}

/* Updates the route of this loop's client, and the load of a follower, from a descriptor. */
static void update_route(struct kv_loop *l, const struct cluster_row *row)
{
    struct range_descriptor d;
    struct range_id id;
    struct kv_home *h = parse_row_key(l, row, &id);
    if (!h || range_descriptor_decode(row->value, &d) != 0 || d.version.boundary == 0 ||
        !range_id_eq(d.id, id))
        return;
    struct kv_replica *r = kv_replica_find(l, kv_tag(h->store, id));
    if (r && d.role == RANGE_ROLE_LEADER) {
        kv_meter_follow(r, &d);
        kv_measure_follow(r, &d);
    }
    kv_client_update_route(h->client, &(struct kv_route_update){.id = d.id,
                                                                .version = d.version,
                                                                .bounds = d.bounds,
                                                                .leader = d.leader,
                                                                .term = d.term});
    if (d.role == RANGE_ROLE_LEADER)
        kv_client_update_replicas(h->client, &d);
}

/* Keeps the routes up to date with gossiped descriptors and dead nodes. */
static void on_cluster_event(void *arg, struct cluster_view *view, const struct cluster_event *ev)
{
    struct kv_loop *l = arg;
    struct range_id id;
    bool is_relevant = !ev->row || ev->row->space == CLUSTER_SPACE_RANGE_DIRECTORY;
    kv_balance_on_change(l);
    /* writes of the nodes that cannot reach a leader wait for its transfer */
    if (ev->kind == CLUSTER_EV_CHANGED && (ev->member->flags & CLUSTER_FLAG_INDIRECT))
        kv_balance_check_at(l, kv_loop_now(l));
    if (ev->kind == CLUSTER_EV_CHANGED && uuid_eq(&ev->member->uuid, &l->kv->conf.node))
        kv_drain_yield_ranges(l);
    if (!is_relevant)
        return; /* a changed rule or administrative state: the balancers check again */
    if (ev->kind == CLUSTER_EV_ROW)
        update_route(l, ev->row);
    else if (ev->kind == CLUSTER_EV_ROW_GONE) {
        struct kv_home *h = parse_row_key(l, ev->row, &id);
        if (h && !cluster_row_find(view, CLUSTER_SPACE_RANGE_DIRECTORY, ev->row->key, NULL))
            kv_client_remove_route(h->client, id);
    } else if (ev->kind == CLUSTER_EV_DOWN) {
        kv_node_heartbeat_down(l, &ev->member->uuid);
        for (unsigned i = 0; i < l->kv->store_count; i++)
            kv_client_node_down(l->kv->store[i]->home[l->index].client, &ev->member->uuid);
    }
}

/* A node of 0.3.0 answers reads by a lease, so it must not be replaced before the election timeout. */
static void on_refusal(void *arg, const struct uuid *node)
{
    struct kv_loop *l = arg;
    const struct cluster_member *member = cluster_member_find(l->cluster_view, node);
    if (member == NULL || member->version_max < format_protocol(FORMAT_NEWEST))
        return;

    list_each_item (r, &l->replicas, struct kv_replica, link) {
        const struct raft_config *c = raft_config_get(&r->raft);
        for (size_t i = 0; i < c->count && !r->life.is_closed; i++) {
            if (!uuid_eq(&c->member[i].store, node))
                continue;
            kv_replica_step(r,
                            &(struct raft_event){.kind = RAFT_EV_REFUSED, .peer = c->member[i].id});
            break;
        }
    }
}

void kv_watch_init(struct kv_loop *l)
{
    if (l->link)
        cluster_link_on_refusal(l->link, on_refusal, l);
    if (l->cluster_view)
        l->watch = cluster_watch_new(l->cluster_view,
                                     cluster_space_bit(CLUSTER_SPACE_RANGE_DIRECTORY) |
                                         cluster_space_bit(CLUSTER_SPACE_BALANCER_RULE) |
                                         cluster_space_bit(CLUSTER_SPACE_SETTING),
                                     on_cluster_event, l);
}

void kv_watch_deinit(struct kv_loop *l)
{
    if (l->link)
        cluster_link_on_refusal(l->link, NULL, NULL);
    if (l->watch)
        l->watch = cluster_watch_free(l->watch);
}
