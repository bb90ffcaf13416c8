/* Collects the input of the balancers: the nodes, and the ranges of one store.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The ranges come from the gossiped range directory. For ranges with a replica on this loop, the
 * replica's own data is newer and is used instead. */
#include "cluster/admin_state.h"
#include "kv/balance/custom_priv.h"

static void add_nodes(struct kv_loop *l, struct kv_balance_view *v)
{
    const struct cluster_member *m;
    usec_t now = kv_loop_now(l);
    for (size_t i = 0; (m = cluster_member_at(l->cluster_view, i)); i++) {
        v->node = mem_grow(v->node, &v->node_cap, v->node_count + 1, sizeof *v->node);
        bool is_live = m->state == CLUSTER_ST_ALIVE || m->state == CLUSTER_ST_SUSPECT;
        enum cluster_admin_state admin_state = cluster_admin_state_get(l->cluster_view, &m->uuid);
        v->node[v->node_count++] = (struct balance_node){
            .node = m->uuid,
            .is_live = is_live,
            .is_suspect = m->state == CLUSTER_ST_SUSPECT,
            .is_draining = admin_state == CLUSTER_ADMIN_DRAIN ||
                           (m->flags & (CLUSTER_FLAGS_UNFIT | CLUSTER_FLAG_INDIRECT)),
            .is_chronic = is_live && (m->flags & CLUSTER_FLAG_CHRONIC),
            .is_arbiter = m->flags & CLUSTER_FLAG_ARBITER,
            .is_removed = admin_state == CLUSTER_ADMIN_REMOVE,
            .dead_usec = cluster_is_lost(l->cluster_view, m) ? USEC_NEVER
                         : !is_live && now > m->since        ? now - m->since
                                                             : 0,
            .live_usec = m->state == CLUSTER_ST_ALIVE && now > m->since ? now - m->since : 1,
            .zone = hash_str(cluster_member_label(m, STR(CLUSTER_LABEL_ZONE)), 0),
            .loop_count = m->loops,
        };
    }
}

/* Gossip forgets a lost node when all nodes restart, but its replicas need no grace period. */
static void add_gone_nodes(struct kv_loop *l, struct kv_balance_view *v)
{
    struct uuid node;
    for (size_t at = 0; cluster_gone_next(l->cluster_view, &at, &node);) {
        if (cluster_member_find(l->cluster_view, &node))
            continue;
        v->node = mem_grow(v->node, &v->node_cap, v->node_count + 1, sizeof *v->node);
        v->node[v->node_count++] =
            (struct balance_node){.node = node, .dead_usec = USEC_NEVER, .live_usec = 1};
    }
}

static void add_room(const struct kv_home *h, struct kv_balance_view *v)
{
    const struct kv_host *host = &h->store->conf.host;
    for (size_t i = 0; i < v->node_count && host->copy_room; i++) {
        v->node[i].has_room_limit = true;
        v->node[i].room = host->copy_room(host->arg, h->loop->index, &v->node[i].node);
    }
}

struct range_key {
    const struct kv_balance_view *v;
    struct range_id id;
};

static bool has_range_id(const void *item, const void *key)
{
    const struct range_key *k = key;
    return range_id_eq(k->v->range[(uintptr_t)item - 1].id, k->id);
}

/* Adds a range. If several leaders are known, the one with the highest term counts. */
static void add_range(struct kv_balance_view *v, const struct range_descriptor *d)
{
    uint64_t hash = hash_u64(d->id.epoch + hash_u64(d->id.id));
    const void *existing = map_find(&v->index, hash, has_range_id, &(struct range_key){v, d->id});
    if (existing) {
        if (d->term > v->range[(uintptr_t)existing - 1].term)
            v->range[(uintptr_t)existing - 1] = *d;
        return;
    }
    v->range = mem_grow(v->range, &v->range_cap, v->range_count + 1, sizeof *v->range);
    v->range[v->range_count++] = *d;
    map_put(&v->index, hash, (void *)(uintptr_t)v->range_count);
}

/* Adds replicas of this loop: either the leaders that can take a command, or all others. */
static void add_local(struct kv_loop *l, struct kv_store *s, struct kv_balance_view *v,
                      bool can_take_command)
{
    list_each_item (r, &l->replicas, struct kv_replica, link) {
        struct range_descriptor d;
        bool is_leader = r->is_leader_announced && kv_replica_is_leader(r);
        bool is_free = !r->command.request && kv_loop_now(l) >= r->command.balance_at;
        if (r->home->store != s || r->life.is_closed || can_take_command != (is_leader && is_free))
            continue;
        kv_range_directory_describe(r, &d);
        if (!is_leader)
            kv_range_directory_members(r, &d);
        if (!uuid_is_zero(&d.leader))
            add_range(v, &d);
    }
}

/* Adds ranges from the descriptors of their leaders. skip_local: skips ranges with a replica on
 * this loop. */
static void add_gossiped(struct kv_loop *l, struct kv_store *s, struct kv_balance_view *v,
                         bool skip_local)
{
    char prefix[KV_STORE_NAME_MAX + 2];
    const struct cluster_row *row;
    size_t at = 0;
    snprintf(prefix, sizeof prefix, "%s/", s->name);
    while ((row = cluster_row_next(l->cluster_view, CLUSTER_SPACE_RANGE_DIRECTORY, str_of(prefix),
                                   &at))) {
        struct range_descriptor d;
        if (range_descriptor_decode(row->value, &d) != 0 || d.role != RANGE_ROLE_LEADER)
            continue;
        if (skip_local && uuid_eq(&row->owner, &l->kv->conf.node) &&
            kv_replica_find(l, kv_tag(s, d.id)))
            continue;
        add_range(v, &d);
    }
}

static struct balance_node *find_node(struct kv_balance_view *v, const struct uuid *u)
{
    for (size_t i = 0; i < v->node_count; i++)
        if (uuid_eq(&v->node[i].node, u))
            return &v->node[i];
    return NULL;
}

/* Counts the leaders and voters that each node has in the stores whose names sort before this
 * one. */
static void add_earlier_stores(struct kv_loop *l, const struct kv_store *s,
                               struct kv_balance_view *out)
{
    for (unsigned i = 0; i < l->kv->store_count; i++) {
        struct kv_store *other = l->kv->store[i];
        struct kv_balance_view v = {0};
        if (strcmp(other->name, s->name) >= 0)
            continue;
        add_gossiped(l, other, &v, false);
        for (size_t k = 0; k < v.range_count; k++) {
            const struct range_descriptor *d = &v.range[k];
            struct balance_node *n = find_node(out, &d->leader);
            if (n)
                n->leads_before++;
            for (unsigned m = 0; m < d->member_count; m++)
                if (d->member[m].is_voter && (n = find_node(out, &d->member[m].node)))
                    n->votes_before++;
        }
        kv_balance_view_deinit(&v);
    }
}

/* Adds everything else to a view with the ranges for which this loop can run a command. */
static void view_complete(struct kv_balance_view *v, struct kv_home *h)
{
    struct kv_loop *l = h->loop;
    v->led_count = v->range_count;
    add_gossiped(l, h->store, v, true);
    add_local(l, h->store, v, false);
    add_nodes(l, v);
    add_gone_nodes(l, v);
    add_earlier_stores(l, h->store, v);
    v->view = (struct balance_view){
        .self = l->kv->conf.node,
        .node = v->node,
        .node_count = v->node_count,
        .range = v->range,
        .range_count = v->range_count,
        .led_count = v->led_count,
        .known_usec = kv_loop_now(l) - l->balance.joined_at,
        .is_one_loop = h->store->conf.is_one_loop,
        .has_read_leases = h->store->conf.has_safe_time,
    };
    add_room(h, v);
    kv_rule_of(l, h->store, &v->view.rule);
}

bool kv_balance_view_init(struct kv_balance_view *v, struct kv_home *h)
{
    *v = (struct kv_balance_view){0};
    add_local(h->loop, h->store, v, true);
    if (v->range_count == 0)
        return false;
    view_complete(v, h);
    balance_custom_replace(&v->view, kv_custom_duties(h));
    return true;
}

void kv_balance_view_init_all(struct kv_balance_view *v, struct kv_home *h)
{
    *v = (struct kv_balance_view){0};
    add_local(h->loop, h->store, v, true);
    view_complete(v, h);
}

void kv_balance_view_deinit(struct kv_balance_view *v)
{
    map_deinit(&v->index);
    mem_free(v->node);
    mem_free(v->range);
}
