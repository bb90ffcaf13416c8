/* Sends a large payload ahead of its message (cluster/parcel.h).
 *
 * The publish waits in the queue of its publisher, so later messages of its client stay behind it.
 * The receivers are matched again afterwards. A node that has no parcel by then gets the
 * whole message in the usual way.
 *
 * No gate holds such a message on its way, so it counts as a large packet of its tenant until it has ended.
 * Otherwise a thousand cameras on a slow link would each have their picture in memory. The stores make a dozen
 * copies of it, so it passes their gate when it has arrived.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/ahead_priv.h"

#include "base/capacity.h"
#include "broker/admit/limit_priv.h"
#include "broker/peer/forward_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/queue_priv.h"
#include "broker/publish/share_priv.h"
#include "dist/index.h"
#include "stores/place.h"

/* What one client may have read while its payloads are on their way. More fills no link better. */
#define AHEAD_BYTES_MAX ((size_t)4 << 20)
#define BEHIND_COUNT_MAX capacity("messages behind a parcel", 16, 1)

struct broker_ahead {
    struct broker_waiting *waiting;
    struct cluster_parcel *parcel;
    struct broker_flows flows; /* its place at the gate */
    size_t charged_bytes;
    bool is_for_stores;
};

/* Returns whether the message goes to a store. */
static bool places_collect(const struct broker_publishing *p, struct stores_places *places)
{
    struct broker_loop *l = p->loop;
    const struct broker_targets *t = broker_targets_match(l, p->tenant, p->msg->topic);
    for (size_t i = 0; i < t->node_count; i++) {
        broker_forward_watch(l, t->node[i]);
        if (broker_forward_must_wait(l, t->node[i]))
            stores_places_add_node(places, &t->node[i]->uuid);
    }

    for (size_t i = 0; i < t->inbox_count; i++)
        stores_places_add_inbox(places, str_view(t->inbox[i]->client, t->inbox[i]->client_len));
    for (size_t i = 0; i < t->group_count; i++)
        stores_places_add_inbox(
            places, broker_share_queue(net_loop_arena(l->net), &t->group[i], p->msg).client);
    if (p->msg->is_retain)
        stores_places_add_retained(places, p->msg->topic);
    return t->inbox_count + t->group_count > 0 || p->msg->is_retain;
}

static void go_on(struct broker_flows *flows)
{
    struct broker_ahead *a = container_of(flows, struct broker_ahead, flows);
    struct broker_waiting *w = a->waiting;
    struct broker_conn *c = w->conn;
    if (c) {
        c->publish.publisher->ahead_bytes -= w->msg->payload.n;
        broker_conn_resume_reading(c);
    }
    broker_queue_meet(w, BROKER_NEED_PARCEL);
}

static void on_arrived(void *arg)
{
    struct broker_ahead *a = arg;
    bool must_ask = a->is_for_stores && a->waiting->conn != NULL;
    if (!must_ask || broker_admission_ask_stores(a->waiting, &a->flows))
        go_on(&a->flows);
}

bool broker_ahead_is_needed(const struct broker_publishing *p)
{
    struct stores_places places = {.client = p->loop->stores, .tenant = p->tenant->name.view};
    if (!stores_places_are_needed(p->loop->stores, p->msg->payload.n))
        return false;

    (void)places_collect(p, &places);
    return places.count > 0;
}

void broker_ahead_send(struct broker_waiting *w)
{
    struct broker_publishing p = broker_publishing_resume(w);
    struct stores_places places = {.client = w->loop->stores, .tenant = w->tenant->name.view};
    if (!stores_places_are_needed(w->loop->stores, w->msg->payload.n))
        return;
    bool is_for_stores = places_collect(&p, &places);
    if (places.count == 0)
        return;

    w->needs |= BROKER_NEED_PARCEL;
    w->publisher->ahead_bytes += w->msg->payload.n;

    struct broker_ahead *a = w->ahead = mem_new(sizeof *a);
    a->waiting = w;
    a->flows.on_turn = go_on;
    a->is_for_stores = is_for_stores;
    if (!w->has_waited_for_room) {
        a->charged_bytes = w->msg->payload.n;
        broker_limit_keep_message(w->tenant, w->conn, a->charged_bytes);
        broker_limit_begin_transfer(w->tenant, w->conn);
    }
    a->parcel = stores_places_send(&places, w->msg->payload, on_arrived, a);
}

bool broker_ahead_is_full(const struct broker_conn *c)
{
    return broker_ahead_is_sending(c) && (c->publish.publisher->ahead_bytes >= AHEAD_BYTES_MAX ||
                                          c->publish.publisher->count >= BEHIND_COUNT_MAX);
}

void broker_ahead_end_charge(struct broker_ahead *a)
{
    if (!a || a->charged_bytes == 0)
        return;

    broker_limit_release_message(a->waiting->tenant, a->waiting->conn, a->charged_bytes);
    broker_limit_end_transfer(a->waiting->tenant);
    a->charged_bytes = 0;
}

void broker_ahead_free(struct broker_ahead *a)
{
    if (!a)
        return;

    broker_ahead_end_charge(a);
    broker_admission_leave(a->waiting->loop, a->waiting->tenant, &a->flows);
    cluster_parcel_free(a->parcel);
    mem_free(a);
}
