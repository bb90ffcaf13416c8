/* Sends a large payload ahead of its message (cluster/parcel.h).
 *
 * The publish waits in the same queue as one that asks for room, so later messages of its client stay
 * behind it. The receivers are matched again afterwards. A node that has no parcel by then gets the
 * whole message in the usual way.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/ahead_priv.h"

#include "broker/peer/contact_priv.h"
#include "broker/peer/forward_priv.h"
#include "broker/publish/order_priv.h"
#include "broker/publish/share_priv.h"
#include "cluster/cluster.h"
#include "dist/index.h"
#include "stores/place.h"

/* What one client may have read while its payloads are on their way. More fills no link better. */
#define AHEAD_BYTES_MAX ((size_t)4 << 20)
#define BEHIND_COUNT_MAX 16u

struct broker_ahead {
    struct broker_waiting *waiting;
    broker_room_answered *answered;
    struct cluster_parcel *parcel;
};

struct node_set {
    const struct cluster_view *view;
    struct uuid *node;
    size_t count, cap;
};

/* A publisher must not wait for a node that is failing. */
static void node_add(void *arg, const struct uuid *node)
{
    struct node_set *set = arg;
    for (size_t i = 0; i < set->count; i++)
        if (uuid_eq(&set->node[i], node))
            return;
    const struct cluster_member *m = cluster_member_find(set->view, node);
    if (m == NULL || m->state != CLUSTER_ST_ALIVE || (m->flags & CLUSTER_FLAG_UNRESPONSIVE) ||
        uuid_eq(node, cluster_self(set->view)))
        return;

    set->node = mem_grow(set->node, &set->cap, set->count + 1, sizeof *set->node);
    set->node[set->count++] = *node;
}

static void nodes_collect(const struct broker_publishing *p, struct node_set *set)
{
    struct broker_loop *l = p->loop;
    struct str tenant = p->tenant->name.view;
    const struct broker_targets *t = broker_targets_match(l, p->tenant, p->msg->topic);
    for (size_t i = 0; i < t->node_count; i++)
        if (broker_forward_must_wait(l, t->node[i]))
            node_add(set, &t->node[i]->uuid);

    struct stores_place_set places = {0};
    for (size_t i = 0; i < t->inbox_count; i++)
        stores_place_add(&places, str_view(t->inbox[i]->client, t->inbox[i]->client_len));
    for (size_t i = 0; i < t->group_count; i++)
        stores_place_add(&places,
                         broker_share_queue(net_loop_arena(l->net), &t->group[i], p->msg).client);
    stores_place_of_inboxes(l->stores, tenant, &places, node_add, set);

    if (p->msg->is_retain)
        stores_place_of_retained(l->stores, tenant, p->msg->topic, node_add, set);
}

static void on_arrived(void *arg)
{
    struct broker_ahead *a = arg;
    struct broker_waiting *w = a->waiting;
    struct broker_conn *c = w->publisher;
    if (c) {
        c->publish.queues->ahead_bytes -= w->msg->payload.n;
        broker_conn_resume_reading(c);
    }
    if (--w->room_question_count == 0)
        a->answered(w);
}

bool broker_ahead_start(struct broker_publishing *p, broker_room_answered *answered)
{
    struct node_set set = {.view = broker_peer_view(p->loop)};
    if (set.view == NULL || !stores_can(p->loop->stores, FORMAT_CAN_PARCELS) ||
        p->msg->payload.n > CLUSTER_PAYLOAD_MAX)
        return false;
    nodes_collect(p, &set);
    if (set.count == 0)
        return false;

    struct broker_waiting *w = broker_waiting_ensure(p);
    if (!w->msg)
        w->msg = codec_msg_dup(p->msg);
    w->room_question_count++;
    if (p->conn)
        broker_order_queues_ensure(p->conn)->ahead_bytes += w->msg->payload.n;

    struct broker_ahead *a = w->ahead = mem_new(sizeof *a);
    a->waiting = w;
    a->answered = answered;
    a->parcel = cluster_parcel_new(cluster_view_link(broker_peer_view(p->loop)), w->msg->payload,
                                   set.node, set.count, on_arrived, a);
    mem_free(set.node);
    return true;
}

bool broker_ahead_is_full(const struct broker_conn *c)
{
    return broker_ahead_is_sending(c) && (c->publish.queues->ahead_bytes >= AHEAD_BYTES_MAX ||
                                          c->publish.queues->receiving_count >= BEHIND_COUNT_MAX);
}

void broker_ahead_free(struct broker_ahead *a)
{
    if (a)
        cluster_parcel_free(a->parcel);
    mem_free(a);
}
