/* Processes a PUBLISH up to its acknowledgement. docs/ARCHITECTURE.md describes the steps.
 *
 *   publish_begin            sets the time of the message and counts it
 *   publish_receive          QoS 2 of a persistent session: stores the packet identifier first
 *   publish_route            passes retained messages, and those behind them, to order.c
 *   broker_publishing_match  finds the receivers; may wait in held_publish.c
 *   broker_publishing_fan_out    sends to this loop, other loops, other nodes and inboxes
 *   broker_delivery_end      ends one delivery and keeps the highest result
 *   publish_end              acknowledges the publish
 *
 * A delivery is a part of this work that the acknowledgement waits for. A message without
 * deliveries is finished in the same turn, and is only copied into output buffers.
 *
 * 1. The publisher is answered exactly once, after every delivery has ended.
 * 2. The messages of a publisher reach each receiver in their order.
 * 3. A message of QoS 1 or 2 is not acknowledged if it was matched by an index that may lack a
 *    subscription (held_publish.c).
 * 4. No message is routed behind one that is refused to a client of MQTT 3.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/contact_priv.h"
#include "broker/publish/estimate_priv.h"
#include "broker/publish/held_publish_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/access_priv.h"
#include "broker/admit/quota_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/core/slow_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/peer/forward_priv.h"
#include "broker/peer/peer_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/ahead_priv.h"
#include "broker/publish/backpressure_priv.h"
#include "broker/publish/order_priv.h"
#include "broker/publish/reserved_priv.h"
#include "broker/publish/room_priv.h"
#include "broker/publish/share_priv.h"
#include "broker/report/rates_priv.h"
#include "broker/publish/unsent_priv.h"
#include "broker/report/failing_priv.h"
#include "broker/report/failure_priv.h"
#include "broker/report/loss_priv.h"
#include "broker/report/report_priv.h"
#include "broker/report/trace_priv.h"
#include "broker/route/lookup_priv.h"
#include "definition/queue.h"

#define GUEST_COPY_BYTES_MAX (64u << 10) /* a larger message is not worth a second copy */

/* Raises an event about a publish without a connection. will_client: NULL unless it is a will. */
static void report_without_conn(struct broker_loop *l, const struct broker_tenant *tenant,
                                const struct telemetry_event_client *will_client,
                                enum telemetry_event_id id, struct str topic)
{
    struct telemetry_event_client who =
        will_client ? *will_client : (struct telemetry_event_client){.tenant = tenant->name.view};
    who.topic = topic;
    broker_loop_report(l, id, &who, "");
}

void broker_waiting_report(const struct broker_waiting *w, enum telemetry_event_id id)
{
    struct str topic = str_view(w->topic, w->topic_len);
    if (w->publisher)
        broker_report_topic(w->publisher, id, topic, "");
    else
        report_without_conn(w->loop, w->tenant, w->done.from, id, topic);
}

void broker_publishing_report(const struct broker_publishing *p, enum telemetry_event_id id)
{
    if (p->waiting)
        broker_waiting_report(p->waiting, id);
    else if (p->conn)
        broker_report_topic(p->conn, id, p->msg->topic, "");
    else
        report_without_conn(p->loop, p->tenant, p->done ? p->done->from : NULL, id, p->msg->topic);
}

void broker_waiting_free(struct broker_waiting *w)
{
    str_free(&w->assigned);
    mem_free(w);
}

struct broker_waiting *broker_waiting_ensure(struct broker_publishing *p)
{
    if (p->waiting)
        return p->waiting;
    struct broker_waiting *w = p->waiting = mem_new(sizeof(*w) + p->msg->topic.n);
    w->topic_len = (uint32_t)p->msg->topic.n;
    memcpy(w->topic, p->msg->topic.p, p->msg->topic.n);
    w->conn = p->token ? p->conn : NULL;
    w->publisher = p->conn;
    w->loop = p->loop;
    w->tenant = p->tenant;
    w->token = p->token;
    w->qos = p->msg->qos;
    w->is_retain = p->msg->is_retain;
    w->may_be_delivered = p->may_be_delivered;
    w->len = p->msg->topic.n + p->msg->payload.n;
    w->began = broker_loop_now(p->loop);
    w->patience = broker_admission_patience(p->conn);
    if (p->done)
        w->done = *p->done;
    w->deliveries_left = 1; /* for the publish itself; publish_end ends it */
    if (w->conn)
        broker_conn_packet_begin(w->conn);
    else if (w->publisher)
        broker_conn_ref(w->publisher);
    return w;
}

static struct broker_waiting *delivery_begin_at(struct broker_publishing *p, enum broker_gate gate,
                                                size_t receiver_count)
{
    struct broker_waiting *w = broker_waiting_ensure(p);
    w->deliveries_left++;
    if (unlikely(receiver_count > STORES_STEP_RECEIVERS))
        broker_admission_begin_broadcast(p, receiver_count);
    else
        broker_admission_charge(p, gate, &w->ticket[gate], receiver_count);
    return w;
}

struct broker_waiting *broker_delivery_begin(struct broker_publishing *p, size_t queue_count)
{
    return delivery_begin_at(p, BROKER_GATE_STORES, queue_count);
}

/* A message that waits before its match is charged for its receivers now. Otherwise thousands of
 * broadcasts would be admitted as cheap ones during an election, and be stored at once after it. */
struct broker_waiting *broker_publishing_wait(struct broker_publishing *p)
{
    bool is_charged = p->waiting != NULL && p->waiting->msg != NULL;
    size_t receiver_count = is_charged || p->receiver_count > 0 ? 0 : broker_estimate_receivers(p);
    struct broker_waiting *w = broker_delivery_begin(p, receiver_count);
    if (unlikely(receiver_count > STORES_STEP_RECEIVERS))
        broker_admission_plan_broadcast(w, receiver_count);
    if (!w->msg)
        w->msg = codec_msg_dup(p->msg);
    p->is_continued_later = true;
    return w;
}

/* MQTT 3 has no refusal: the connection ends when the earlier publishes are acknowledged. The client then
 * repeats this message and all later ones, and subscribers would get a copy of those with each attempt. */
static void refusal_note(struct broker_conn *c, uint64_t token, uint8_t reason)
{
    if (token == 0 || !session_is_ended_by_reason(c->session, reason))
        return;
    struct broker_publish_queues *q = broker_order_queues_ensure(c);
    if (q->refused_token == 0 || token < q->refused_token)
        q->refused_token = token;
}

static bool is_behind_refusal(const struct broker_publishing *p)
{
    const struct broker_publish_queues *q = p->conn ? p->conn->publish.queues : NULL;
    return q && q->refused_token != 0 && (p->token == 0 || p->token > q->refused_token);
}

static void acknowledge(const struct broker_waiting *w)
{
    w->loop->conn_ops->published(w->conn, w->token, broker_result_code(w->result), w->dropped);
    if (w->qos > 0 && w->result == BROKER_E_UNAVAILABLE)
        broker_slow_pause_for_refusal(w->conn, w->token);
    broker_conn_packet_end(w->conn);
}

/* After PUBREC with an error the packet identifier stands for a new message [MQTT-4.3.3-9].
 * Receivers would take that for a repetition if the inbox still had the exchange. MQTT 3 has no such
 * PUBREC: its clients repeat the message. */
static bool must_release(const struct broker_waiting *w)
{
    return broker_result_is_error(w->result) && w->packet_id != 0 &&
           w->exchange.outcome == OUTCOME_OK && w->conn->is_open &&
           session_version(w->conn->session) == CODEC_MQTT_V5;
}

static void release_done(void *arg, enum outcome outcome)
{
    struct broker_waiting *w = arg;
    /* Without PUBREC the client repeats the message on its next connection. */
    if (outcome != OUTCOME_OK && outcome != OUTCOME_E_NO_SUB && w->conn->is_open)
        broker_conn_kick_for_store(w->conn);
    acknowledge(w);
    broker_waiting_free(w);
}

/* Removes the packet identifier of a refused publish from the inbox before PUBREC is sent. */
static void release_packet_id(struct broker_waiting *w)
{
    const struct broker_conn *c = w->conn;
    struct stores_session s = broker_inbox_of(c);
    struct stores_packet packet = {.id = w->packet_id};
    stores_qos2_release(w->loop->stores, &s, &packet, release_done, w);
}

/* Tells whether the failure of a publish ends the connection, so that the client repeats the message on
 * the next one. No library repeats a refused message, and several report it as sent. */
static bool must_disconnect(const struct broker_waiting *w)
{
    if (!broker_result_is_failure(w->result) || !w->publisher || !w->publisher->is_open)
        return false;

    /* Nothing answers QoS 0, but devices publish their retained state again after each CONNACK. */
    if (!w->conn)
        return w->is_retain;
    if (session_is_resumable(w->conn->session))
        return true;

    /* A refusal tells a clean session that nobody gets the message, and that the cluster has failed. */
    return w->may_be_delivered || w->must_repeat ||
           contact_has_hang_timeouts(broker_contact_get(w->loop), net_clock_now());
}

/* Tells whether a failed publish may have left a retained message that subscribers would never get.
 * Only a persistent session repeats its message for certain. */
static bool may_be_stored_in_vain(const struct broker_waiting *w)
{
    if (!broker_result_is_failure(w->result) || !w->publisher || w->ordered.sent_at == 0)
        return false;
    return w->may_be_delivered && (w->qos == 0 || !session_is_resumable(w->publisher->session));
}

static void report_failure(const struct broker_waiting *w)
{
    broker_waiting_report(w, EVENT_QOS0_DIST_ERROR + w->qos);
    broker_waiting_report(w, EVENT_DIST_ERROR);

    /* A client that leaves while it waits for room in a queue is no failure of the cluster. */
    if (w->publisher && w->result == BROKER_E_UNAVAILABLE && w->room_result == BROKER_OK)
        broker_failing_note_unavailable(w->publisher, ALARM_REASON_PUBLISH_UNAVAILABLE,
                                        str_view(w->topic, w->topic_len), w->began);
}

static void receiving_continue(struct broker_conn *c);

/* Ends one delivery and keeps the highest result. The last delivery answers the publisher and
 * frees ack. */
void broker_delivery_end(struct broker_waiting *w, enum broker_result result)
{
    if (result > w->result)
        w->result = result;
    if (--w->deliveries_left > 0)
        return;
    for (enum broker_gate gate = 0; gate < BROKER_GATE_COUNT; gate++)
        broker_admission_finish(w->loop, w->tenant, gate, &w->ticket[gate]);
    if (unlikely(w->planned_bytes > 0))
        broker_admission_plan_broadcast(w, /*receiver_count=*/0);
    if (unlikely(w->broadcast_cost > 0))
        broker_admission_end_broadcast(w);
    if (broker_result_is_failure(w->result))
        report_failure(w);
    broker_observe(w->loop, w->tenant, METRIC_IN_QOS0_LATENCY + w->qos,
                   usec_until(w->began, broker_loop_now(w->loop)), 1);
    if (unlikely(may_be_stored_in_vain(w)))
        broker_unsent_add(w->loop, w->tenant, w->msg, w->ordered.sent_at);
    if (unlikely(w->ahead != NULL))
        broker_ahead_free(w->ahead);
    codec_msg_unref(w->msg);
    bool is_failed = w->result == BROKER_E_UNAVAILABLE;
    if (broker_result_is_error(w->result))
        refusal_note(w->conn, w->token, broker_result_code(w->result));
    if (unlikely(w->holds_up_later)) {
        w->conn->publish.queues->is_held_up = false;
        w->conn->publish.queues->receiving_count--;
        receiving_continue(w->conn);
    }
    if (unlikely(must_disconnect(w)))
        broker_conn_kick(w->publisher, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
    if (w->conn && is_failed)
        broker_held_publish_refuse(w->conn);
    if (must_release(w)) {
        release_packet_id(w);
        return;
    }
    if (w->conn)
        acknowledge(w);
    else if (w->done.fn)
        w->done.fn(w->done.arg, broker_result_code(w->result));
    if (!w->conn && w->publisher)
        broker_conn_unref(w->publisher);
    broker_waiting_free(w);
}

static enum broker_result result_of(const struct broker_publishing *p)
{
    bool is_unwanted = p->receiver_count == 0 && p->result == BROKER_OK && !p->is_continued_later;
    return is_unwanted ? BROKER_NO_RECEIVER : p->result;
}

void broker_publishing_end(struct broker_publishing *p)
{
    broker_delivery_end(p->waiting, result_of(p));
}

/* Ends the first routing of a publish. Returns 0 with the reason code if it began no delivery; otherwise
 * the last delivery answers the publisher. */
static int publish_end(struct broker_publishing *p, uint8_t *out_reason)
{
    /* broker_delivery_end reports a failure, and chooses between a refusal and the end of the connection. */
    if (p->waiting || broker_result_is_failure(p->result)) {
        broker_delivery_end(broker_waiting_ensure(p), result_of(p));
        return BROKER_PUBLISH_E_PENDING;
    }
    *out_reason = broker_result_code(result_of(p));
    return 0;
}

static void forward_done(void *arg, enum broker_result result)
{
    broker_delivery_end(arg, result);
}

/* The message could come behind later ones: its publisher has moved, or another node has published
 * this will. */
static bool is_obsolete(void *arg)
{
    const struct broker_waiting *w = arg;
    return w->publisher ? broker_contact_has_moved(w->publisher)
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
        return is_sent;
    }
    if (!broker_forward_must_wait(p->loop, to)) {
        if (p->msg->qos > 0)
            broker_forward_note_missed(p->loop, to, BROKER_MISSED_BY_ACKNOWLEDGING);
        return broker_forward_send(p->loop, to, send, NULL, NULL);
    }
    if (broker_forward_send(p->loop, to, send, &ops, broker_waiting_ensure(p))) {
        (void)delivery_begin_at(p, BROKER_GATE_LINKS, 1);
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

/* Sends the message to all targets: other loops, other nodes, inboxes and groups, and this loop. A
 * will that has become obsolete while it waited is dropped. */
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

/* The index was complete during the match only if it is current both before and after it. */
void broker_publishing_match(struct broker_publishing *p)
{
    if (broker_held_publish_check_must_hold(p)) {
        broker_held_publish_put(p);
        return;
    }

    const struct broker_targets *t = broker_targets_match(p->loop, p->tenant, p->msg->topic);
    if (p->msg->qos > 0 && broker_held_publish_check_must_hold(p))
        broker_held_publish_put(p);
    else
        broker_publishing_fan_out(p, t);
}

static void publish_route(struct broker_publishing *p)
{
    if (unlikely(p->waiting && p->waiting->room_result != BROKER_OK)) {
        broker_publishing_report(p, EVENT_OVERFLOWED);
        p->result = p->waiting->room_result;
    } else if (unlikely(is_behind_refusal(p))) {
        p->result = BROKER_E_OVER_LIMIT; /* the client never gets this answer */
    } else if (unlikely(broker_order_is_needed(p))) {
        broker_order_put(p);
    } else {
        broker_publishing_match(p);
    }
}

/* Continues a QoS 2 publish after the inbox has stored its packet identifier. */
static void route_exchange(struct broker_waiting *w)
{
    const struct stores_exchange *exchange = &w->exchange;
    enum broker_result result = broker_result_of(exchange->outcome);
    /* After a refusal the client would use the packet identifier for another message. */
    w->may_be_delivered = w->may_be_delivered || exchange->outcome == OUTCOME_E_UNKNOWN;
    /* messages behind a refused one are refused as well, to keep their order */
    if (broker_slow_has_unconfirmed_refusal(w->conn))
        result = BROKER_E_UNAVAILABLE;
    /* The session was given up during an absence: the client repeats the message elsewhere.
     * This result also keeps the messages behind it from overtaking it. */
    if (exchange->outcome == OUTCOME_E_CONFLICT || exchange->outcome == OUTCOME_E_NO_SESSION) {
        result = BROKER_E_UNAVAILABLE;
        if (w->conn->is_open)
            broker_conn_kick_for_store(w->conn);
    }
    if (result) {
        broker_delivery_end(w, result);
        return;
    }
    /* Nothing else refers to this copy yet, so it can be changed. */
    w->msg->exchange = exchange->exchange;
    w->msg->incarnation = broker_inbox_of(w->conn).incarnation;
    struct broker_publishing p = broker_publishing_resume(w);
    publish_route(&p);
    broker_publishing_end(&p);
}

/* Continues a publish whose packet identifier is not stored. */
static void route_queued(struct broker_waiting *w)
{
    struct broker_publishing p = broker_publishing_resume(w);
    if (w->token && broker_slow_has_unconfirmed_refusal(p.conn))
        p.result = BROKER_E_UNAVAILABLE;
    else
        publish_route(&p);
    broker_publishing_end(&p);
    broker_conn_packet_end(p.conn);
}

/* Other publishers may take the last room in a queue between its answer and the insert. With MQTT 3, the
 * later messages of the client therefore wait for that insert. */
static void route_received(struct broker_conn *c, struct broker_waiting *w)
{
    bool may_end_conn = w->may_find_no_room && w->conn &&
                        session_is_ended_by_reason(c->session, CODEC_MQTT_RC_QUOTA_EXCEEDED);
    w->deliveries_left++;
    if (w->packet_id != 0)
        route_exchange(w);
    else
        route_queued(w);

    if (may_end_conn && w->deliveries_left > 1) {
        w->holds_up_later = c->publish.queues->is_held_up = true;
        c->publish.queues->receiving_count++;
    }
    broker_delivery_end(w, BROKER_OK);
}

/* Answers can arrive out of order when a request was repeated. They are used in the order of the
 * publishes. */
static void receiving_continue(struct broker_conn *c)
{
    struct list *queue = &c->publish.queues->receiving;
    broker_conn_ref(c);
    for (struct broker_waiting *w; (w = list_first(queue, struct broker_waiting, link)) != NULL &&
                                   w->is_ready && w->room_question_count == 0 &&
                                   !c->publish.queues->is_held_up;) {
        list_del(&w->link);
        c->publish.queues->receiving_count--;
        route_received(c, w);
    }
    if (c->publish.queues->receiving_count == 0 && session_is_ready(c->session))
        broker_conn_resume_reading(c); /* a SUBSCRIBE or UNSUBSCRIBE may have waited */
    broker_conn_unref(c);
}

static void receive_done(void *arg, const struct stores_exchange *exchange)
{
    struct broker_waiting *w = arg;
    w->exchange = *exchange;
    if (unlikely(exchange->assigned.n > 0))
        w->assigned = str_dup(exchange->assigned);
    w->is_ready = true;
    receiving_continue(w->conn);
}

static void room_answered(struct broker_waiting *w)
{
    if (w->publisher) {
        receiving_continue(w->publisher);
        return;
    }
    struct broker_publishing p = broker_publishing_resume(w);
    publish_route(&p);
    broker_publishing_end(&p);
}

/* True: the publish must wait for room_answered. */
static bool ask_before_routing(struct broker_publishing *p)
{
    bool has_asked = broker_room_ask(p, room_answered);
    return broker_ahead_send(p, room_answered) || has_asked;
}

/* Appends a publish to the queue that receiving_continue works off. */
static struct broker_waiting *receiving_append(struct broker_publishing *p)
{
    struct broker_waiting *w = broker_publishing_wait(p);
    list_push_back(&broker_order_queues_ensure(p->conn)->receiving, &w->link);
    p->conn->publish.queues->receiving_count++;
    return w;
}

/* Stores the packet identifier of a QoS 2 publish in the inbox of its publisher. */
static void publish_receive(struct broker_publishing *p, const struct session_publish *in)
{
    struct broker_conn *c = p->conn;
    struct broker_waiting *w = receiving_append(p);
    w->packet_id = in->packet_id;
    struct stores_session s = broker_inbox_of(c);
    struct stores_packet packet = {.id = in->packet_id,
                                   .patience = broker_admission_commit_patience(w)};
    stores_qos2_receive(p->loop->stores, &s, &packet, c->conn_id, receive_done, w);
}

/* A will has the time when it became due. Other messages get the present time. */
static void publish_begin(struct broker_loop *l, struct broker_tenant *tenant,
                          struct codec_msg *msg)
{
    if (msg->hlc == 0)
        msg->hlc = hlc_now_bounded(&l->hlc, net_loop_time(l->net));
    if (unlikely(broker_reserved_are_forged(msg)) &&
        str_has_prefix(msg->topic, STR(DEFINITION_DEAD_PREFIX)))
        msg->props = broker_reserved_remove(l, msg->props);
    struct telemetry_metrics *m = broker_loop_metrics(l, tenant);
    telemetry_metric_observe(m, METRIC_INGRESS_QOS0 + msg->qos, msg->topic.n + msg->payload.n, 1);
}

/* Returns the reason code for a publish that the access rules or their service have not allowed. */
static uint8_t refuse_access(struct broker_conn *c, const struct codec_msg *msg, uint64_t token)
{
    enum broker_result result = broker_access_refusal(c, AUTH_ACL_WRITE, msg->topic, msg->qos);
    struct broker_failing_note note = {ALARM_REASON_PUBLISH_DENIED, msg->topic,
                                       .detail = broker_access_error_text(c)};
    if (broker_result_is_failure(result))
        note.reason = ALARM_REASON_PUBLISH_UNAVAILABLE;
    else if (broker_failing_is_unnoticed(c, msg->qos))
        note.reason = ALARM_REASON_DISCARD_DENIED;
    broker_failing_note(c, &note);

    if (broker_result_is_failure(result) && token && session_is_resumable(c->session))
        broker_conn_kick(c, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
    return broker_result_code(result);
}

static int publish_admit(struct broker_conn *c, const struct session_publish *in,
                         uint8_t *out_reason)
{
    struct codec_msg msg;
    memcpy(&msg, &in->msg, sizeof(msg));
    if (unlikely(broker_reserved_are_forged(&msg)) && !broker_reserved_admit(c, &msg)) {
        *out_reason = CODEC_MQTT_RC_TOPIC_NAME_INVALID;
        return 0;
    }
    publish_begin(c->loop, c->tenant, &msg);
    broker_rates_publish(c, msg.topic);
    broker_admission_publish_begin(c);
    if (!broker_rights_admit_publish(c, &msg)) {
        *out_reason = refuse_access(c, &msg, in->token);
        return 0;
    }
    if (unlikely(c->settings->value.publisher_properties))
        broker_reserved_name_publisher(c->loop, c->user.view, &msg);
    struct broker_publishing p = {.loop = c->loop,
                                  .tenant = c->tenant,
                                  .conn = c,
                                  .token = in->token,
                                  .msg = &msg,
                                  .may_be_delivered = in->is_dup};
    bool has_asked = ask_before_routing(&p);
    if (in->is_stored) {
        publish_receive(&p, in);
    } else if (unlikely(has_asked ||
                        (c->publish.queues && c->publish.queues->receiving_count > 0))) {
        /* it must not overtake one that waits */
        broker_conn_packet_begin(c);
        receiving_append(&p)->is_ready = true;
    } else {
        publish_route(&p);
    }
    if (unlikely(broker_room_is_waiting(c) || broker_ahead_is_sending(c)))
        broker_room_leave_gates(c);
    return publish_end(&p, out_reason);
}

int broker_publish(struct broker_conn *c, const struct session_publish *in, uint8_t *out_reason)
{
    int result = publish_admit(c, in, out_reason);
    if (result == 0 && unlikely(*out_reason >= 0x80))
        refusal_note(c, in->token, *out_reason);
    return result;
}

void broker_publish_message(struct broker_loop *l, struct broker_tenant *tenant,
                            const struct codec_msg *in, const struct broker_publish_done *done)
{
    broker_publish_admitted(l, tenant, in, done, /*flows=*/NULL);
}

void broker_publish_admitted(struct broker_loop *l, struct broker_tenant *tenant,
                             const struct codec_msg *in, const struct broker_publish_done *done,
                             struct broker_flows *flows)
{
    struct codec_msg msg;
    memcpy(&msg, in, sizeof(msg));
    atomic_init(&msg.refs, 0);
    publish_begin(l, tenant, &msg);
    struct broker_publishing p = {
        .loop = l, .tenant = tenant, .msg = &msg, .done = done, .flows = flows};
    if (done && !done->is_needed && ask_before_routing(&p)) {
        struct broker_waiting *w = broker_publishing_wait(&p);
        if (w->ahead) /* otherwise the gate would hold all publishers meanwhile */
            broker_admission_finish(l, tenant, BROKER_GATE_STORES, &w->ticket[BROKER_GATE_STORES]);
    } else {
        publish_route(&p);
    }
    uint8_t reason;
    if (publish_end(&p, &reason) == 0 && done && done->fn)
        done->fn(done->arg, reason);
}

void broker_publish_stored(struct broker_loop *l, struct broker_tenant *tenant,
                           const struct codec_msg *stored)
{
    struct codec_msg msg;
    memcpy(&msg, stored, sizeof(msg));
    msg.qos = 0;
    /* A later message may pass this one, so each subscriber's node compares it with the store. */
    msg.is_outdated = true;

    struct broker_publishing p = {.loop = l, .tenant = tenant, .msg = &msg};
    uint8_t reason;
    broker_publishing_match(&p);
    (void)publish_end(&p, &reason);
}

void broker_publish_conn_deinit(struct broker_conn *c)
{
    if (!c->publish.queues)
        return;

    /* A node that ends at once may have messages that wait for room. */
    list_pop_each (w, &c->publish.queues->receiving, struct broker_waiting, link) {
        broker_ahead_free(w->ahead);
        codec_msg_unref(w->msg);
        broker_waiting_free(w);
    }
    c->publish.queues = mem_free(c->publish.queues);
}
