/* Sends a matched message to its receivers: other loops, other nodes, inboxes and groups, and this loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/publishing_priv.h"

#include "broker/deliver/deliver_priv.h"
#include "broker/peer/contact_priv.h"
#include "broker/peer/forward_priv.h"
#include "broker/peer/peer_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/backpressure_priv.h"
#include "broker/publish/estimate_priv.h"
#include "broker/publish/order_priv.h"
#include "broker/publish/reserved_priv.h"
#include "broker/report/report_priv.h"
#include "broker/report/trace_priv.h"
#include "broker/route/lookup_priv.h"

#define GUEST_COPY_BYTES_MAX (64u << 10) /* a larger message is not worth a second copy */

static void forward_done(void *arg, enum broker_result result)
{
    broker_delivery_end(arg, result);
}

/* The message could come behind later ones: its publisher has moved, or another node has published
 * this will. */
static bool is_obsolete(void *arg)
{
    const struct broker_waiting *w = arg;
    return w->conn ? broker_contact_has_moved(w->conn)
                   : w->done.is_needed && !w->done.is_needed(w->done.arg);
}

/* Tells whether the publish waits until the message has reached the nodes and loops of its subscribers.
 * A retained message must arrive, or its publisher must learn of the failure. A will must arrive
 * before its client may publish again. */
static bool must_arrive(const struct broker_publishing *p)
{
    return p->msg->qos > 0 || unlikely(p->msg->is_retain || (p->done && p->done->is_needed));
}

bool broker_publishing_send_to_node(struct broker_publishing *p, const struct dist_node *to,
                                    const struct broker_loop_link_send *send)
{
    static const struct broker_forward_ops ops = {forward_done, is_obsolete};
    if (!must_arrive(p)) {
        bool is_sent = broker_forward_send(p->loop, to, send, NULL, NULL);
        broker_admission_sent_to_node(p, to);
        broker_order_note_sent_to_node(p->conn, to);
        return is_sent;
    }
    if (!broker_forward_must_wait(p->loop, to)) {
        if (p->msg->qos > 0)
            broker_forward_note_missed(p->loop, to, BROKER_MISSED_BY_ACKNOWLEDGING);
        return broker_forward_send(p->loop, to, send, NULL, NULL);
    }
    if (broker_forward_send(p->loop, to, send, &ops, broker_waiting_ensure(p))) {
        (void)broker_delivery_begin_at(p, BROKER_GATE_LINKS, 1);
        broker_publishing_note_sent(p);
        return true;
    }
    p->result = BROKER_E_UNAVAILABLE;
    return false;
}

/* Stores the message for persistent sessions, and for shared subscriptions with another insert. */
static void fan_out_to_inboxes(struct broker_publishing *p, const struct broker_targets *t)
{
    p->audience = t->audience;
    size_t guest_count = p->msg->payload.n <= GUEST_COPY_BYTES_MAX ? t->guest_count : 0;
    if (guest_count > 0) {
        broker_publishing_store(p, t->inbox, guest_count);
        p->audience = t->fleet_audience;
    }
    if (t->inbox_count > guest_count)
        broker_publishing_store(p, t->inbox + guest_count, t->inbox_count - guest_count);
    if (t->group_count > 0)
        broker_publishing_send_to_groups(p, t);
}

/* Sends the message to other loops of this node. It is copied once per loop, not per subscriber. */
static void fan_out_to_loops(struct broker_publishing *p, uint64_t loops)
{
    struct broker_loop_link_send send = {
        .tenant = p->tenant, .msg = p->msg, .from_conn_id = broker_publishing_conn_id(p)};
    while (loops) {
        unsigned to = (unsigned)__builtin_ctzll(loops);
        loops &= loops - 1;
        if (!broker_admission_send_to_loop(p, to, &send)) {
            broker_count(p->loop, p->tenant, METRIC_DROP_OVERFLOW, 1);
            if (must_arrive(p)) /* the client then sends the message again */
                p->result = BROKER_E_UNAVAILABLE;
        } else {
            broker_publishing_note_sent(p);
        }
        p->receiver_count++;
    }
}

/* Sends the message to other nodes with live subscribers. */
static void fan_out_to_nodes(struct broker_publishing *p, const struct broker_targets *t)
{
    struct broker_loop_link_send send = {
        .tenant = p->tenant, .msg = p->msg, .from_conn_id = broker_publishing_conn_id(p)};
    send.flags = p->done && p->done->is_needed ? BROKER_PEER_IS_WILL : 0;
    /* A node that was cut off may take living nodes for dead, so it sends to them anyway. */
    for (size_t i = 0; i < t->dead_count; i++)
        if (contact_is_view_reliable(broker_contact_get(p->loop), net_clock_now()))
            broker_forward_note_missed(p->loop, t->dead[i], BROKER_MISSED_BY_ALL);
        else
            (void)!broker_publishing_send_to_node(p, t->dead[i], &send);
    for (size_t i = 0; i < t->node_count; i++) {
        if (!broker_publishing_send_to_node(p, t->node[i], &send))
            broker_count(p->loop, p->tenant, METRIC_DROP_LINK, 1);
        p->receiver_count++;
    }
}

/* A will that has become obsolete while it waited is dropped. */
void broker_publishing_fan_out(struct broker_publishing *p, const struct broker_targets *t)
{
    const struct broker_publish_done *done = p->waiting ? &p->waiting->done : NULL;
    if (unlikely(done && done->is_needed && !done->is_needed(done->arg)))
        return;
    if (unlikely(p->msg->is_dead_letter) && broker_reserved_lacks_queue(p, t))
        return;
    broker_observe(p->loop, p->tenant, METRIC_DIST_QOS0 + p->msg->qos,
                   p->msg->topic.n + p->msg->payload.n, 1);
    if (unlikely(p->conn && p->conn->settings->value.debug_mode_enabled))
        broker_report_debug(p->conn, EVENT_DELIVERED, p->msg->topic);
    if (broker_trace_wants_routed(p->loop))
        broker_trace_routed(p->loop, p->conn, p->msg,
                            &(struct broker_trace_receivers){
                                p->tenant, t->local_count, (size_t)__builtin_popcountll(t->loops),
                                t->node_count, t->inbox_count, t->group_count});
    if (unlikely(p->lookup != NULL))
        broker_estimate_learn(p, t->inbox_count + t->group_count);
    p->receiver_count += t->local_count;
    if (t->local_count)
        broker_publishing_note_sent(p);
    if (t->loops)
        fan_out_to_loops(p, t->loops);
    if (t->node_count | t->dead_count)
        fan_out_to_nodes(p, t);
    if (t->inbox_count | t->group_count)
        fan_out_to_inboxes(p, t);
    broker_deliver_local(p->loop, t, p->msg);
    if (p->msg->qos > 0 && p->conn)
        broker_backpressure_published(p->conn, t, p->msg);
}

const struct broker_targets *broker_publishing_targets(const struct broker_publishing *p)
{
    return p->lookup
               ? broker_targets_from_lookup(p->loop, p->tenant, p->msg->topic, p->lookup->index)
               : broker_targets_match(p->loop, p->tenant, p->msg->topic);
}
