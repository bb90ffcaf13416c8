/* Delivers messages to connected sessions.
 *
 * A session that cannot send a message now queues it, and publishers may wait for it
 * (backpressure.c). A full queue drops QoS 0 messages. A message of QoS 1 or 2 that does not fit
 * ends the session, so that the client learns of the loss.
 *
 * 1. broker.stalled counts exactly the connections with is_stalled. is_backlogged implies is_stalled.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/deliver_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/backlog_priv.h"
#include "broker/deliver/output_priv.h"
#include "broker/deliver/recheck_priv.h"
#include "broker/deliver/retained_priv.h"
#include "broker/deliver/versions_priv.h"
#include "broker/report/loss_priv.h"
#include "broker/report/report_priv.h"
#include "broker/route/wide_priv.h"
#include "broker/report/rates_priv.h"

/* For fewer, reading the clock would cost too much. */
#define TIMED_RECEIVERS_MIN capacity("timed receivers", 16, 1)

/* Messages that a connected client did not get, by reason. */
struct broker_drops {
    uint64_t overflow, expired, oversize, memory;
};

bool broker_deliver_is_stalled(const struct broker *b, uint64_t conn_id)
{
    return atomic_load_explicit(&b->stalled[hash_u64(conn_id) % BROKER_STALLED_SLOTS],
                                memory_order_relaxed) != 0;
}

static void stalled_set(struct broker_conn *c, bool is_stalled)
{
    broker_backlog_update_behind(c);
    if (c->deliver.is_stalled == is_stalled)
        return;
    c->deliver.is_stalled = is_stalled;
    _Atomic uint8_t *slot = &c->loop->broker->stalled[hash_u64(c->conn_id) % BROKER_STALLED_SLOTS];
    if (is_stalled)
        atomic_fetch_add_explicit(slot, 1, memory_order_relaxed);
    else
        atomic_fetch_sub_explicit(slot, 1, memory_order_relaxed);
}

void broker_deliver_update_backpressure(struct broker_conn *to)
{
    if (likely(!to->deliver.is_stalled))
        return;
    broker_backlog_update(to);
    if (session_queue_count(to->session) == 0)
        stalled_set(to, false);
}

/* Adds the drops of all three QoS levels to a metric, and resets them. */
static void count_drops(struct telemetry_metrics *m, enum telemetry_metric_id id, uint64_t n[3])
{
    if (n[0] | n[1] | n[2])
        telemetry_metric_add(m, id, n[0] + n[1] + n[2]);
    n[0] = n[1] = n[2] = 0;
}

/* Raises one event per message, for tenants with DebugModeEnabled. */
static void report_each(struct broker_conn *c, enum telemetry_event_id id, uint64_t n)
{
    for (; n > 0 && c->settings && c->settings->value.debug_mode_enabled; n--)
        broker_report(c, id, "");
}

static void add_session_metrics(struct broker_conn *c, struct telemetry_metrics *m,
                                const struct session_counts *counts)
{
    for (unsigned q = 1; q < 3; q++)
        if (counts->confirmed[q])
            telemetry_metric_observe(m, METRIC_DELIVER_QOS1 + q - 1, counts->confirmed_bytes[q],
                                     counts->confirmed[q]);
    for (unsigned q = 1; q < 3; q++)
        if (counts->rtt_samples[q])
            telemetry_metric_observe(m, METRIC_EX_QOS1_LATENCY + q - 1, counts->rtt_usec[q],
                                     counts->rtt_samples[q]);
    if (counts->window) {
        telemetry_metric_observe(m, METRIC_EX_QUOTA, counts->window,
                                 counts->rtt_samples[1] + counts->rtt_samples[2]);
        telemetry_metric_observe(m, METRIC_EX_CONFIRMING, counts->inflight,
                                 counts->rtt_samples[1] + counts->rtt_samples[2]);
    }
    report_each(c, EVENT_QOS1_CONFIRMED, counts->confirmed[1]);
    report_each(c, EVENT_QOS2_CONFIRMED, counts->confirmed[2]);
    report_each(c, EVENT_QOS2_RECEIVED, counts->pubrecs_received);
    report_each(c, EVENT_PUB_ACKED, counts->acked[1]);
    report_each(c, EVENT_PUB_RECED, counts->acked[2]);
    report_each(c, EVENT_PING_REQ, counts->pings);
}

static uint64_t sum_over_qos(const uint64_t n[3])
{
    return n[0] + n[1] + n[2];
}

/* Adds to the drops of this client, for operators who ask where its messages are. */
static void note_drops(struct broker_conn *to, const struct session_counts *counts)
{
    struct broker_drops added = {
        sum_over_qos(counts->dropped_overflow), sum_over_qos(counts->dropped_expired),
        sum_over_qos(counts->dropped_oversize), sum_over_qos(counts->dropped_budget)};
    if (likely(added.overflow + added.expired + added.oversize + added.memory == 0))
        return;
    if (!to->deliver.drops)
        to->deliver.drops = mem_new(sizeof(*to->deliver.drops));
    to->deliver.drops->overflow += added.overflow;
    to->deliver.drops->expired += added.expired;
    to->deliver.drops->oversize += added.oversize;
    to->deliver.drops->memory += added.memory;
}

static void record_loss(struct broker_conn *to, enum broker_loss_cause cause, uint64_t qos0_count,
                        uint64_t count)
{
    if (likely(qos0_count + count == 0))
        return;
    struct broker_loss loss = {.tenant = to->tenant->name.view,
                               .client = session_client_id(to->session),
                               .user = to->user.view,
                               .count = count,
                               .cause = cause,
                               .is_connected = to->is_open};
    broker_loss_record(to->loop, &loss);
    loss.count = qos0_count;
    loss.is_qos0 = true;
    broker_loss_record(to->loop, &loss);
}

static void record_losses(struct broker_conn *to, const struct session_counts *counts)
{
    const uint64_t *n = counts->dropped_overflow;
    record_loss(to, BROKER_LOSS_QUEUE_LIMIT, n[0], n[1] + n[2]);
    n = counts->dropped_budget;
    record_loss(to, BROKER_LOSS_MEMORY, n[0], n[1] + n[2]);
    n = counts->dropped_expired;
    record_loss(to, BROKER_LOSS_MESSAGE_EXPIRED, n[0], n[1] + n[2]);
    n = counts->dropped_oversize;
    record_loss(to, BROKER_LOSS_OVERSIZE, n[0], n[1] + n[2]);
    n = counts->dropped_closed;
    record_loss(to, BROKER_LOSS_SESSION_ENDED, n[0], n[1] + n[2] + counts->unacknowledged);
}

static bool has_drops(const struct session_counts *c)
{
    uint64_t any = c->unacknowledged;
    for (int q = 0; q < 3; q++)
        any |= c->dropped_overflow[q] | c->dropped_expired[q] | c->dropped_oversize[q] |
               c->dropped_budget[q] | c->dropped_closed[q];
    return any != 0;
}

static void flush_drops(struct broker_conn *to, struct telemetry_metrics *m,
                        struct session_counts *counts)
{
    static const enum telemetry_event_id dropped[3] = {EVENT_QOS0_DROPPED, EVENT_QOS1_DROPPED,
                                                       EVENT_QOS2_DROPPED};
    for (int q = 0; q < 3; q++)
        if (counts->dropped_overflow[q] + counts->dropped_budget[q] + counts->dropped_oversize[q])
            broker_report(to, dropped[q],
                          counts->dropped_overflow[q] ? "Overflow"
                          : counts->dropped_budget[q] ? "ResourceExhausted"
                                                      : "Oversize");
    note_drops(to, counts);
    if (counts->has_changed)
        record_losses(to, counts);
    count_drops(m, METRIC_DROP_OVERFLOW, counts->dropped_overflow);
    count_drops(m, METRIC_DROP_EXPIRED, counts->dropped_expired);
    count_drops(m, METRIC_DROP_OVERSIZE, counts->dropped_oversize);
    count_drops(m, METRIC_DROP_RESOURCE, counts->dropped_budget);
    count_drops(m, METRIC_DROP_CLOSED, counts->dropped_closed);
}

void broker_deliver_flush_counts(struct broker_conn *to, struct session_out *out)
{
    struct session_counts *counts = &out->counts;
    struct telemetry_metrics *m = broker_loop_metrics(to->loop, to->tenant);
    if (unlikely(has_drops(counts)))
        flush_drops(to, m, counts);
    add_session_metrics(to, m, counts);
    memset(counts, 0, sizeof(*counts));
}

/* Handles a message that was queued or dropped. */
static void note_queued(struct broker_conn *to, int outcome)
{
    struct session_out *out = &to->loop->deliver.out;
    broker_conn_request_drained(to, out);
    to->deliver.total += outcome != SESSION_DELIVER_E_DROPPED;
    /* the session or its opening may have to end */
    if (outcome == SESSION_DELIVER_E_DROPPED || session_awaits_suback(to->session))
        broker_conn_arm_timer(to);
    if (out->counts.has_changed)
        broker_deliver_flush_counts(to, out);
    stalled_set(to, true);
    broker_backlog_update(to);
}

static void note_sent(struct broker_conn *to, const struct session_delivery *d)
{
    uint8_t qos = d->msg->qos < d->qos ? d->msg->qos : d->qos;
    to->deliver.total++;
    if (qos > 0) /* sets the timeout for the acknowledgement */
        broker_conn_arm_timer(to);
    broker_report_debug(to, EVENT_QOS0_PUSHED + qos, d->msg->topic);
}

/* Records a QoS 2 message, and returns true if it was delivered before. A persistent publisher may
 * send it again on its next connection if it was routed but not acknowledged. Inboxes recognise the
 * exchange. For live sessions, each loop remembers the latest exchanges. conn_id: the only
 * receiver; 0: all subscribers on this loop. */
static bool mark_delivered(struct broker_loop *l, struct broker_tenant *tenant,
                           const struct codec_msg *msg, uint64_t conn_id)
{
    if (likely(msg->exchange == 0))
        return false;
    uint64_t hash = hash_u64(hash_u64(hash_u64(msg->incarnation) + msg->exchange) + conn_id);
    bool is_seen = !seen_add(&l->deliver.delivered_exchanges, hash);
    if (is_seen)
        broker_observe(l, tenant, METRIC_EX_DEDUP, msg->topic.n + msg->payload.n, 1);
    return is_seen;
}

static void expect_copies(struct broker_loop *l, const struct codec_msg *msg, size_t count)
{
    size_t bytes = msg->topic.n + msg->props.n + msg->payload.n;
    if (likely(bytes <= NET_LOOP_SMALL_ITEM_BYTES))
        return;

    /* Blobs are written in slices over several turns. */
    bytes -= codec_msg_blob_bytes(msg);
    net_loop_expect_output(l->net, usec_until(NET_LOOP_SMALL_ITEM_BYTES, bytes) * count);
}

/* A clean session has got a live message with RETAIN. It may cross the retained messages for a SUBSCRIBE. */
static void note_state(struct broker_conn *to, const struct codec_msg *msg)
{
    if (to->deliver.replays)
        broker_retained_note_live(to, msg);
    if (codec_msg_version(msg) <= to->deliver.highest_version)
        broker_recheck_note(to, msg);
}

static void deliver_local(struct broker_loop *l, const struct broker_targets *t,
                          const struct codec_msg *msg)
{
    if (mark_delivered(l, t->tenant, msg, 0))
        return;
    if (unlikely(msg->is_retain))
        broker_recheck_note_live(l, t->tenant, msg);
    else if (unlikely(broker_recheck_is_any_open(l)))
        broker_recheck_note_plain(l, t->tenant, /*conn_id=*/0, msg->topic);

    struct session_delivery d = {.msg = msg};
    struct codec_msg *interned = NULL;
    if (codec_msg_is_worth_interning(msg)) {
        interned = codec_msg_intern(msg, t->tenant->payloads);
        d.msg = interned;
    } else if (t->local_count > 1) { /* for one receiver, an image would only be another copy */
        d.images = &l->deliver.images;
        codec_mqtt_images_begin(d.images, msg, broker_loop_time_ms(l));
    }
    uint64_t count[3] = {0};
    for (size_t i = 0; i < t->local_count; i++) {
        const struct broker_target *target = &t->local[i];
        struct broker_conn *to = target->conn;
        if (unlikely(target->flags & BROKER_TARGET_NO_LOCAL) && broker_conn_is_publisher(to, msg) &&
            !(target = broker_target_for_own_message(t, target)))
            continue;
        d.qos = target->qos;
        d.is_retain_as_published = (target->flags & BROKER_TARGET_AS_PUBLISHED) != 0;
        d.sub_id = t->sub_id + target->sub_id_at;
        d.sub_id_count = target->sub_id_count;
        count[target->qos]++;
        d.is_without_backpressure = to->deliver.is_without_backpressure;
        int r = session_deliver(to->session, &d, broker_output_prepare(to));
        if (unlikely(msg->is_retain) && r != SESSION_DELIVER_E_DROPPED)
            note_state(to, msg);
        if (likely(r == 0))
            note_sent(to, &d);
        else
            note_queued(to, r);
    }
    struct telemetry_metrics *m = broker_loop_metrics(l, t->tenant);
    size_t len = msg->topic.n + msg->payload.n;
    for (unsigned q = 0; q < 3; q++)
        if (count[q])
            telemetry_metric_observe(
                m, (enum telemetry_metric_id)(METRIC_EGRESS_QOS0 + (q < msg->qos ? q : msg->qos)),
                len * count[q], count[q]);
    telemetry_metric_observe(m, METRIC_TFANOUT, len * t->local_count, t->local_count);
    expect_copies(l, msg, t->local_count);

    if (interned != NULL)
        codec_msg_unref(interned);
}

/* The publisher of a message with many receivers causes this work, even if it is at another node. */
void broker_deliver_local(struct broker_loop *l, const struct broker_targets *t,
                          const struct codec_msg *msg)
{
    if (t->local_count == 0)
        return;
    if (likely(t->local_count < TIMED_RECEIVERS_MIN) || msg->publisher.n == 0) {
        deliver_local(l, t, msg);
        return;
    }

    struct broker_rates_clock clock = broker_rates_clock_start(l, net_loop_turn_usec(l->net));
    deliver_local(l, t, msg);
    broker_rates_clock_stop(l, clock, t->tenant, msg->publisher);
}

int broker_deliver_to(struct broker_conn *to, const struct session_delivery *d)
{
    struct session_out *out = broker_output_prepare(to);
    int r = session_deliver(to->session, d, out);
    if (r == SESSION_DELIVER_E_FULL) {
        broker_conn_request_drained(to, out);
        return r;
    }
    if (r == 0)
        note_sent(to, d);
    else
        note_queued(to, r);
    uint8_t qos = d->qos < d->msg->qos ? d->qos : d->msg->qos;
    broker_observe(to->loop, to->tenant, METRIC_EGRESS_QOS0 + qos,
                   d->msg->topic.n + d->msg->payload.n, 1);
    return r;
}

bool broker_deliver_one(struct broker_loop *l, const struct broker_loop_link_send *send)
{
    struct broker_conn *to = broker_conn_find(l, send->conn_id);
    if (!to)
        return false;
    if (!send->is_retained && mark_delivered(l, send->tenant, send->msg, send->conn_id))
        return true;
    if (!broker_rights_may_read(to, send->msg->topic)) {
        broker_deliver_record_denied(to, send->qos == 0 || send->msg->qos == 0);
        return true;
    }
    struct session_delivery d = {
        .msg = send->msg,
        .qos = send->qos,
        .is_retained = send->is_retained,
        .is_retain_as_published = (send->flags & BROKER_TARGET_AS_PUBLISHED) != 0,
        .sub_id = &send->sub_id,
        .sub_id_count = send->sub_id ? 1 : 0,
    };
    d.is_without_backpressure = to->deliver.is_without_backpressure && !send->is_retained;
    (void)broker_deliver_to(to, &d);
    return true;
}

void broker_deliver_from_loop(struct broker_loop *l, const struct broker_loop_link_send *send)
{
    if (send->conn_id) {
        if (!broker_deliver_one(l, send))
            broker_count(l, send->tenant, METRIC_DROP_CLOSED, 1);
        return;
    }
    const struct broker_targets *t = broker_targets_match(l, send->tenant, send->msg->topic);
    broker_deliver_local(l, t, send->msg);
}

void broker_deliver_live(struct broker_loop *l, struct broker_tenant *tenant,
                         const struct codec_msg *msg, bool is_put_off)
{
    const struct broker_targets *t = broker_targets_match(l, tenant, msg->topic);
    struct broker_loop_link_send send = {.tenant = tenant, .msg = msg};
    if (unlikely(t->local_count == 0 && t->loops == 0))
        broker_wide_note_unwanted(l, tenant, msg);

    uint64_t own = is_put_off && t->local_count > 0 ? (uint64_t)1 << l->index : 0;
    for (uint64_t loops = t->loops | own; loops; loops &= loops - 1)
        broker_loop_link_put(l, (unsigned)__builtin_ctzll(loops), &send);
    if (!is_put_off)
        broker_deliver_local(l, t, msg);
}

void broker_deliver_init(struct broker_loop *l)
{
    list_init(&l->deliver.behind);
    broker_recheck_init(l);
}

void broker_deliver_deinit(struct broker_loop *l)
{
    broker_recheck_deinit(l);
    broker_versions_deinit(&l->deliver.live_versions);
    session_out_deinit(&l->deliver.out);
    codec_mqtt_images_deinit(&l->deliver.images);
    seen_deinit(&l->deliver.delivered_exchanges);
}

void broker_deliver_conn_init(struct broker_conn *c)
{
    list_init(&c->deliver.behind);
}

void broker_deliver_conn_deinit(struct broker_conn *c)
{
    list_del(&c->deliver.behind);
    mem_free(c->deliver.drops);
}

void broker_deliver_describe(const struct broker_conn *c, struct broker_client_info *out)
{
    out->is_stalled = broker_backlog_is_behind(c);
    out->queue_count = broker_backlog_count(c);
    if (out->queue_count > 0)
        out->oldest_ms =
            net_loop_to_wall_time(c->loop->net, broker_loop_time_ms(c->loop) * USEC_MSEC -
                                                    broker_backlog_age(c)) /
            USEC_MSEC;
    out->delivered = c->deliver.total;
    if (c->deliver.drops) {
        out->dropped_overflow = c->deliver.drops->overflow;
        out->dropped_expired = c->deliver.drops->expired;
        out->dropped_oversize = c->deliver.drops->oversize;
        out->dropped_memory = c->deliver.drops->memory;
    }
}

void broker_deliver_record_denied(struct broker_conn *c, bool is_qos0)
{
    broker_loss_record(c->loop, &(struct broker_loss){.tenant = c->tenant->name.view,
                                                      .client = session_client_id(c->session),
                                                      .user = c->user.view,
                                                      .count = 1,
                                                      .cause = BROKER_LOSS_NOT_AUTHORIZED,
                                                      .is_connected = true,
                                                      .is_qos0 = is_qos0});
}
