/* Takes a PUBLISH from its arrival to its acknowledgement. docs/ARCHITECTURE.md describes the way.
 *
 *   broker_publish       checks the rights, and stamps the message with its time
 *   route_or_queue       routes it now (fan_out.c), or lets it wait behind its publisher's others (queue.c)
 *   broker_delivery_end  counts the deliveries that have ended, and keeps the highest result
 *   finish               decides between an acknowledgement, a refusal and the end of the connection
 *
 * A *delivery* is a part of the work that the acknowledgement waits for, such as an insert into stored queues.
 * A message without deliveries is finished in the same turn, and is only copied into output buffers.
 *
 * 1. The publisher is answered exactly once, after every delivery has ended.
 * 2. The messages of a publisher reach each receiver in their order.
 * 3. A message of QoS 1 or 2 is not acknowledged if it was matched by an index that may lack a subscription.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/publish_priv.h"

#include "broker/admit/access_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/core/slow_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/ahead_priv.h"
#include "broker/publish/exchange_priv.h"
#include "broker/publish/match_priv.h"
#include "broker/publish/queue_priv.h"
#include "broker/publish/reserved_priv.h"
#include "broker/publish/room_priv.h"
#include "broker/publish/unsent_priv.h"
#include "broker/report/failing_priv.h"
#include "broker/report/rates_priv.h"
#include "broker/route/pending_priv.h"
#include "definition/queue.h"

/* ---- routing now or later ---- */

/* Returns NULL if the message has to wait. */
static inline const struct broker_targets *match_now(const struct broker_publishing *p)
{
    struct broker_loop *l = p->loop;
    const struct broker *b = l->broker;
    if (unlikely(broker_queue_is_in_the_way(l, p->conn)) || !broker_match_is_possible(l, p->conn) ||
        broker_pending_matches(b, p->tenant, p->msg->topic, broker_pending_last(b)))
        return NULL;

    /* A snapshot can replace a replica of the index during the match (invariant 3). */
    const struct broker_targets *targets = broker_targets_match(l, p->tenant, p->msg->topic);
    return p->msg->qos == 0 || broker_match_is_possible(l, p->conn) ? targets : NULL;
}

/* packet_id: not 0 if the inbox of the publisher must store it. */
static void route_or_queue(struct broker_publishing *p, uint16_t packet_id)
{
    /* Nobody could repeat a will that a full queue refuses, and its client waits for it. */
    bool may_ask = p->conn || (p->done && !p->done->is_needed);
    bool may_lack_room = may_ask && broker_room_may_be_short(p);
    bool is_large = may_ask && broker_ahead_is_large(p->msg);
    bool needs_answer = packet_id != 0 || p->msg->is_retain || may_lack_room ||
                        (is_large && broker_ahead_is_needed(p));
    const struct broker_targets *targets = unlikely(needs_answer) ? NULL : match_now(p);
    if (likely(targets != NULL)) {
        broker_publishing_fan_out(p, targets);
        return;
    }

    struct broker_waiting *w = broker_queue_append(p);
    if (may_lack_room)
        broker_room_ask(w);
    if (is_large)
        broker_ahead_send(w);
    if (packet_id != 0)
        broker_exchange_begin(w, packet_id);

    /* Such a wait can be long, and the gate would hold all publishers meanwhile. */
    if (!p->conn && w->ahead)
        broker_admission_finish(p->loop, p->tenant, BROKER_GATE_STORES,
                                &w->ticket[BROKER_GATE_STORES]);
    else if (p->conn && (broker_room_is_waiting(p->conn) || broker_ahead_is_sending(p->conn)))
        broker_room_leave_gates(p->conn);
    broker_queue_advance(w->publisher);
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

/* Ends the call that has begun a publish. Returns 0 with the reason code if nothing is left to wait for. */
static int first_call_end(struct broker_publishing *p, uint8_t *out_reason)
{
    if (p->waiting || broker_result_is_failure(p->result)) {
        broker_delivery_end(broker_waiting_ensure(p), result_of(p));
        return BROKER_PUBLISH_E_PENDING;
    }

    *out_reason = broker_result_code(result_of(p));
    return 0;
}

/* ---- arrival ---- */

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

static int admit_and_route(struct broker_conn *c, const struct session_publish *in,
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
                                  .content = in->content,
                                  .is_dup = in->is_dup,
                                  .may_be_delivered = in->is_dup};
    route_or_queue(&p, in->is_stored ? in->packet_id : 0);
    return first_call_end(&p, out_reason);
}

int broker_publish(struct broker_conn *c, const struct session_publish *in, uint8_t *out_reason)
{
    int result = admit_and_route(c, in, out_reason);

    /* MQTT 3 has no refusal. Its connection ends when the earlier publishes are acknowledged. */
    bool is_refused = result == 0 && in->token != 0 && unlikely(*out_reason >= 0x80);
    if (is_refused && session_is_ended_by_reason(c->session, *out_reason))
        broker_publisher_ensure(c)->is_refused = true;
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
    msg.version = 0; /* a dead letter has that of another topic */
    publish_begin(l, tenant, &msg);

    struct broker_publishing p = {
        .loop = l, .tenant = tenant, .msg = &msg, .done = done, .flows = flows};
    uint8_t reason;
    route_or_queue(&p, /*packet_id=*/0);
    if (first_call_end(&p, &reason) == 0 && done && done->fn)
        done->fn(done->arg, reason);
}

void broker_publish_stored(struct broker_loop *l, struct broker_tenant *tenant,
                           const struct codec_msg *stored)
{
    struct codec_msg msg;
    memcpy(&msg, stored, sizeof(msg));
    atomic_init(&msg.refs, 0);
    msg.incarnation = msg.exchange = 0; /* a receiver would take it for a repetition */
    msg.qos = 0;

    struct broker_publishing p = {.loop = l, .tenant = tenant, .msg = &msg};
    struct broker_waiting *w = broker_queue_append(&p);
    w->is_from_store = true;
    broker_queue_advance(w->publisher);
    broker_publishing_end(&p);
}

/* ---- the end ---- */

static void acknowledge(struct broker_waiting *w)
{
    struct broker_conn *c = w->conn;
    struct broker_publish_done done = w->done;
    uint8_t reason = broker_result_code(w->result);
    if (w->token != 0)
        w->loop->conn_ops->published(c, w->token, reason, w->dropped);
    broker_waiting_free(w);

    if (c)
        broker_conn_packet_end(c);
    else if (done.fn)
        done.fn(done.arg, reason);
}

/* Tells whether the failure of a publish ends the connection, so that the client repeats the message on
 * the next one. No library repeats a refused message, and several report it as sent. */
static bool must_disconnect(const struct broker_waiting *w)
{
    if (!w->conn || !w->conn->is_open)
        return false;

    /* Nothing answers QoS 0, but devices publish their retained state again after each CONNACK. */
    if (w->token == 0)
        return w->is_retain;
    if (session_is_resumable(w->conn->session))
        return true;

    /* A refusal tells a clean session that nobody gets the message, and that the cluster has failed. */
    return w->may_be_delivered || w->must_repeat ||
           contact_has_hang_timeouts(broker_contact_get(w->loop), net_clock_now());
}

static void on_failure(struct broker_waiting *w)
{
    broker_waiting_report(w, EVENT_QOS0_DIST_ERROR + w->qos);
    broker_waiting_report(w, EVENT_DIST_ERROR);
    if (!w->conn)
        return;

    /* A client that leaves while it waits for room in a queue is no failure of the cluster. */
    if (w->result == BROKER_E_UNAVAILABLE && !w->is_refused_for_room)
        broker_failing_note_unavailable(w->conn, ALARM_REASON_PUBLISH_UNAVAILABLE,
                                        str_view(w->topic, w->topic_len), w->began);
    if (w->may_be_retained)
        broker_unsent_add(w->loop, w->tenant, w->msg);

    if (must_disconnect(w))
        broker_conn_kick(w->conn, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
    else if (w->token != 0 && w->result == BROKER_E_UNAVAILABLE)
        broker_slow_pause_for_refusal(w->conn, w->token);
}

static void finish(struct broker_waiting *w)
{
    must(w->publisher == NULL); /* its stay in the queue is a delivery */
    for (enum broker_gate gate = 0; gate < BROKER_GATE_COUNT; gate++)
        broker_admission_finish(w->loop, w->tenant, gate, &w->ticket[gate]);
    if (unlikely(w->planned_bytes > 0))
        broker_admission_plan_broadcast(w, /*receiver_count=*/0);
    if (unlikely(w->broadcast_cost > 0))
        broker_admission_end_broadcast(w);
    broker_observe(w->loop, w->tenant, METRIC_IN_QOS0_LATENCY + w->qos,
                   usec_until(w->began, broker_loop_now(w->loop)), 1);

    /* First, as the end of the connection would let the messages behind this one go on. */
    if (w->conn)
        broker_queue_on_end(w);
    if (broker_result_is_failure(w->result))
        on_failure(w);

    if (w->packet_id != 0)
        broker_exchange_end(w, acknowledge);
    else
        acknowledge(w);
}

void broker_delivery_end(struct broker_waiting *w, enum broker_result result)
{
    must(w->deliveries_left > 0); /* invariant 1 */
    if (result > w->result)
        w->result = result;
    if (--w->deliveries_left == 0)
        finish(w);
}

void broker_publish_conn_deinit(struct broker_conn *c)
{
    broker_exchange_conn_deinit(c);
    broker_publisher_free(c);
}
