/* Delivers messages to connected sessions, and slows publishers down when their receivers cannot
 * keep up.
 *
 * A session that cannot send a message now queues it, within its limits. A publisher of QoS 1 or 2
 * whose receivers have long queues is not read for a moment (slow.c). A publisher does not
 * wait while other receivers still take its messages, as waiting would delay them, nor for a
 * receiver that takes nothing any more. Messages that exceed the queue of such a receiver are
 * dropped and counted. Publishers on all loops are told to wait at the same moment. Otherwise the
 * publishers of one loop would fill the queue that the others wait for.
 *
 * 1. broker.stalled counts exactly the connections with is_stalled. is_backlogged implies is_stalled.
 * 2. Each publisher that waits for a connection is on a loop in its waiting_loops.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/retained_priv.h"
#include "broker/slow_priv.h"
#include "broker/top_priv.h"

#define PAUSE_DIVISOR 4  /* publishers wait while a queue exceeds a quarter of SessionInboxSize, */
#define RESUME_DIVISOR 8 /* and continue when it is below an eighth */
#define NO_PROGRESS_USEC (3 * USEC_SEC) /* the longest wait for a receiver that takes nothing */
/* A receiver that took a message this recently will soon have room. */
#define PROGRESS_USEC (20 * USEC_MSEC)
#define BEHIND_USEC (100 * USEC_MSEC) /* for this long a report of another loop counts */

bool broker_deliver_is_stalled(const struct broker *b, uint64_t conn_id)
{
    return atomic_load_explicit(&b->stalled[hash_u64(conn_id) % BROKER_STALLED_SLOTS],
                                memory_order_relaxed) != 0;
}

static void stalled_set(struct broker_conn *c, bool is_stalled)
{
    broker_top_update_behind(c);
    if (c->is_stalled == is_stalled)
        return;
    c->is_stalled = is_stalled;
    _Atomic uint8_t *slot = &c->loop->broker->stalled[hash_u64(c->conn_id) % BROKER_STALLED_SLOTS];
    if (is_stalled)
        atomic_fetch_add_explicit(slot, 1, memory_order_relaxed);
    else
        atomic_fetch_sub_explicit(slot, 1, memory_order_relaxed);
}

static size_t inbox_size_fraction(const struct broker_conn *to, size_t divisor)
{
    return session_settings_qos0_count_max(&to->settings->value) / divisor + 1;
}

/* Runs when the queue of `to` may have shrunk: continues its retained messages, and resumes the
 * publishers that wait for it. */
void broker_deliver_update_backpressure(struct broker_conn *to)
{
    broker_retained_continue(to);
    if (likely(!to->is_stalled))
        return;
    size_t count = session_queue_count(to->session);
    if (count < to->queue_len_seen) {
        to->queue_len_seen = count;
        to->shrunk_at = broker_loop_now(to->loop);
    }
    if (count == 0)
        stalled_set(to, false);
    if (to->is_backlogged && count < inbox_size_fraction(to, RESUME_DIVISOR)) {
        to->is_backlogged = to->is_without_backpressure = false;
        broker_slow_resume_key(to->loop, to->conn_id, to->waiting_loops);
        to->waiting_loops = 0;
    }
}

/* Receivers on loop_index are behind; `key` is the conn_id of one of them. The publisher waits if
 * that is true for all loops with receivers.
 *
 * A receiver that takes nothing at present may itself be a publisher that waits, and its
 * acknowledgements lie unread behind its publishes. After a wait for it has timed out, the input of
 * the publisher is therefore read first. This also lets messages for other receivers through. */
static void wait_if_all_behind(struct broker_conn *publisher, unsigned loop_index,
                               uint64_t receiver_loops, uint64_t key, bool is_progressing)
{
    usec_t now = broker_loop_now(publisher->loop);
    if (usec_until(publisher->behind_since, now) > BEHIND_USEC) {
        publisher->behind_since = now;
        publisher->behind_loops = 0;
    }
    publisher->behind_loops |= (uint64_t)1 << loop_index;
    if ((receiver_loops & ~publisher->behind_loops) == 0 &&
        (is_progressing || !publisher->has_slow_timed_out))
        broker_slow_pause(publisher, key, is_progressing ? PROGRESS_USEC : BROKER_SLOW_USEC);
}

/* Tells the loop of a publisher that its receivers on another loop are behind. */
struct slow_message {
    struct net_message message;
    struct broker *broker;
    uint64_t from_conn_id, to_conn_id, receiver_loops;
    bool is_progressing;
};

static void on_slow_message(struct net_loop *here, struct net_message *message)
{
    struct slow_message *m = container_of(message, struct slow_message, message);
    struct broker_loop *l = &m->broker->loop[net_loop_index(here)];
    struct broker_conn *from = broker_conn_find(l, m->from_conn_id);
    if (from)
        wait_if_all_behind(from, broker_conn_id_loop(m->to_conn_id), m->receiver_loops,
                           m->to_conn_id, m->is_progressing);
    mem_free(m);
}

static struct broker_publisher_watch *watch_of(struct broker *b, uint64_t from_conn_id)
{
    return &b->publisher_watch[hash_u64(from_conn_id) % BROKER_PUBLISHER_WATCH_SLOTS];
}

/* Begins to record which other receivers take the messages of a publisher, once a receiver has
 * queued one. */
static void watch_begin(struct broker *b, uint64_t from_conn_id)
{
    struct broker_publisher_watch *w = watch_of(b, from_conn_id);
    if (from_conn_id == 0 ||
        atomic_load_explicit(&w->publisher, memory_order_relaxed) == from_conn_id)
        return;
    atomic_store_explicit(&w->receiver, 0, memory_order_relaxed);
    atomic_store_explicit(&w->publisher, from_conn_id, memory_order_relaxed);
}

void broker_deliver_note_fast_receiver(struct broker_loop *l, uint64_t from_conn_id,
                                       uint64_t conn_id)
{
    struct broker_publisher_watch *w = watch_of(l->broker, from_conn_id);
    if (likely(atomic_load_explicit(&w->publisher, memory_order_relaxed) != from_conn_id) ||
        from_conn_id == 0 || conn_id == from_conn_id)
        return;
    atomic_store_explicit(&w->delivered_at, broker_loop_now(l), memory_order_relaxed);
    atomic_store_explicit(&w->receiver, conn_id, memory_order_relaxed);
}

/* Tells whether receivers other than `to` would be delayed if this publisher waited. */
static bool has_other_fast_receiver(const struct broker_conn *to, uint64_t from_conn_id)
{
    struct broker *b = to->loop->broker;
    struct broker_publisher_watch *w = watch_of(b, from_conn_id);
    uint64_t receiver = atomic_load_explicit(&w->receiver, memory_order_relaxed);
    return atomic_load_explicit(&w->publisher, memory_order_relaxed) == from_conn_id &&
           receiver != 0 && receiver != to->conn_id && !broker_deliver_is_stalled(b, receiver) &&
           usec_until(atomic_load_explicit(&w->delivered_at, memory_order_relaxed),
                      broker_loop_now(to->loop)) < NO_PROGRESS_USEC;
}

/* Tells the publisher to wait for `to`, unless other receivers take its messages. If it does not
 * wait, the queues of the receivers drop what exceeds their limits. `to` is the first of a list of
 * receivers that are behind. from: NULL if the publisher is not on this loop. */
static void slow_publisher(struct broker_conn *to, struct broker_conn *from, uint64_t from_conn_id,
                           uint64_t receiver_loops)
{
    if (receiver_loops && has_other_fast_receiver(to, from_conn_id))
        receiver_loops = 0;
    for (struct broker_conn *c = to; c; c = c->next_behind)
        c->is_without_backpressure = receiver_loops == 0;
    if (receiver_loops == 0 || from_conn_id == 0 || from_conn_id == to->conn_id)
        return;
    to->waiting_loops |= (uint64_t)1 << broker_conn_id_loop(from_conn_id);
    bool is_progressing = usec_until(to->shrunk_at, broker_loop_now(to->loop)) < PROGRESS_USEC;
    if (from) {
        wait_if_all_behind(from, to->loop->index, receiver_loops, to->conn_id, is_progressing);
        return;
    }
    struct broker_loop *l = to->loop;
    if (l->last_slowed_conn_id == from_conn_id && l->last_slowed_at == broker_loop_now(l))
        return; /* The publisher was already told in this turn. */
    l->last_slowed_conn_id = from_conn_id;
    l->last_slowed_at = broker_loop_now(l);
    struct slow_message *m = mem_new(sizeof(*m));
    *m = (struct slow_message){.broker = to->loop->broker,
                               .from_conn_id = from_conn_id,
                               .to_conn_id = to->conn_id,
                               .receiver_loops = receiver_loops,
                               .is_progressing = is_progressing};
    net_loop_post(to->loop->net, to->loop->broker->loop[broker_conn_id_loop(from_conn_id)].net,
                  &m->message, on_slow_message);
}

/* Called after a delivery that was queued. Tells whether the queue is so long that the publisher
 * should wait, and the receiver still makes progress. */
static bool update_backlog(struct broker_conn *to, uint8_t qos)
{
    usec_t now = broker_loop_now(to->loop);
    stalled_set(to, true);
    to->queue_len_seen = session_queue_count(to->session);
    if (qos == 0 || to->queue_len_seen < inbox_size_fraction(to, PAUSE_DIVISOR))
        return false;
    if (!to->is_backlogged)
        to->shrunk_at = now;
    to->is_backlogged = true;
    to->is_without_backpressure = usec_until(to->shrunk_at, now) >= NO_PROGRESS_USEC;
    return !to->is_without_backpressure;
}

/* Adds the drops of all three QoS levels to a metric, and resets them. */
static void count_drops(struct broker_metrics *m, enum broker_metric_id id, uint64_t n[3])
{
    if (n[0] | n[1] | n[2])
        broker_metric_add(m, id, n[0] + n[1] + n[2]);
    n[0] = n[1] = n[2] = 0;
}

/* Raises one event per message, for tenants with DebugModeEnabled. */
static void report_each(struct broker_conn *c, enum broker_event_id id, uint64_t n)
{
    for (; n > 0 && c->settings && c->settings->value.debug_mode_enabled; n--)
        broker_conn_report(c, id, "");
}

static void add_session_metrics(struct broker_conn *c, struct broker_metrics *m,
                                const struct session_counts *counts)
{
    for (unsigned q = 1; q < 3; q++)
        if (counts->confirmed[q])
            broker_metric_observe(m, (enum broker_metric_id)(BROKER_M_DELIVER_QOS1 + q - 1),
                                  counts->confirmed_bytes[q], counts->confirmed[q]);
    for (unsigned q = 1; q < 3; q++)
        if (counts->rtt_samples[q])
            broker_metric_observe(m, (enum broker_metric_id)(BROKER_M_EX_QOS1_LATENCY + q - 1),
                                  counts->rtt_usec[q], counts->rtt_samples[q]);
    if (counts->window) {
        broker_metric_observe(m, BROKER_M_EX_QUOTA, counts->window,
                              counts->rtt_samples[1] + counts->rtt_samples[2]);
        broker_metric_observe(m, BROKER_M_EX_CONFIRMING, counts->inflight,
                              counts->rtt_samples[1] + counts->rtt_samples[2]);
    }
    report_each(c, BROKER_EV_QOS1_CONFIRMED, counts->confirmed[1]);
    report_each(c, BROKER_EV_QOS2_CONFIRMED, counts->confirmed[2]);
    report_each(c, BROKER_EV_QOS2_RECEIVED, counts->pubrecs_received);
    report_each(c, BROKER_EV_PUB_ACKED, counts->acked[1]);
    report_each(c, BROKER_EV_PUB_RECED, counts->acked[2]);
    report_each(c, BROKER_EV_PING_REQ, counts->pings);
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
    if (!to->drops)
        to->drops = mem_new(sizeof(*to->drops));
    to->drops->overflow += added.overflow;
    to->drops->expired += added.expired;
    to->drops->oversize += added.oversize;
    to->drops->memory += added.memory;
}

void broker_deliver_flush_counts(struct broker_conn *to, struct session_out *out)
{
    struct session_counts *counts = &out->counts;
    struct broker_metrics *m = broker_loop_metrics(to->loop, to->tenant);
    static const enum broker_event_id dropped[3] = {BROKER_EV_QOS0_DROPPED, BROKER_EV_QOS1_DROPPED,
                                                    BROKER_EV_QOS2_DROPPED};
    for (int q = 0; q < 3; q++)
        if (counts->dropped_overflow[q] + counts->dropped_budget[q] + counts->dropped_oversize[q])
            broker_conn_report(to, dropped[q],
                               counts->dropped_overflow[q] ? "Overflow"
                               : counts->dropped_budget[q] ? "ResourceExhausted"
                                                           : "Oversize");
    note_drops(to, counts);
    count_drops(m, BROKER_M_DROP_OVERFLOW, counts->dropped_overflow);
    count_drops(m, BROKER_M_DROP_EXPIRED, counts->dropped_expired);
    count_drops(m, BROKER_M_DROP_OVERSIZE, counts->dropped_oversize);
    count_drops(m, BROKER_M_DROP_RESOURCE, counts->dropped_budget);
    count_drops(m, BROKER_M_DROP_CLOSED, counts->dropped_closed);
    add_session_metrics(to, m, counts);
    memset(counts, 0, sizeof(*counts));
}

/* Handles a message that was queued or dropped. Returns true if the receiver is behind. */
static bool note_queued(struct broker_conn *to, const struct session_delivery *d, int outcome)
{
    struct session_out *out = &to->loop->deliver_out;
    broker_conn_request_drained(to, out);
    to->delivered_total += outcome != SESSION_DELIVER_E_DROPPED;
    if (outcome == SESSION_DELIVER_E_DROPPED || out->effect_count)
        broker_deliver_flush_counts(to, out);
    return update_backlog(to, d->msg->qos < d->qos ? d->msg->qos : d->qos);
}

static void note_sent(struct broker_conn *to, const struct session_delivery *d)
{
    uint8_t qos = d->msg->qos < d->qos ? d->msg->qos : d->qos;
    to->delivered_total++;
    if (qos > 0) /* sets the timeout for the acknowledgement */
        broker_conn_arm_timer(to);
    broker_conn_debug(to, (enum broker_event_id)(BROKER_EV_QOS0_PUSHED + qos), d->msg->topic);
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
    if (!l->delivered_exchanges)
        l->delivered_exchanges =
            mem_new(BROKER_DELIVERED_EXCHANGES_MAX * sizeof(*l->delivered_exchanges));
    uint64_t h = hash_u64(hash_u64(hash_u64(msg->incarnation) + msg->exchange) + conn_id) | 1;
    uint64_t *slot = &l->delivered_exchanges[(h >> 1) % BROKER_DELIVERED_EXCHANGES_MAX];
    bool is_seen = *slot == h;
    *slot = h;
    if (is_seen)
        broker_metric_observe(broker_loop_metrics(l, tenant), BROKER_M_EX_DEDUP,
                              msg->topic.n + msg->payload.n, 1);
    return is_seen;
}

/* Compares client identifiers, as the client may have a new connection since it published (a will,
 * or a message that waited). */
/* The publisher is slowed down only if more than half of the receivers on this loop are behind. */
void broker_deliver_local(struct broker_loop *l, const struct broker_targets *t,
                          const struct codec_msg *msg, struct broker_conn *from,
                          uint64_t from_conn_id, uint64_t receiver_loops)
{
    if (t->local_count == 0 || mark_delivered(l, t->tenant, msg, 0))
        return;
    struct session_delivery d = {.msg = msg};
    if (t->local_count > 1) { /* for one receiver, an image would only be another copy */
        d.images = &l->images;
        codec_mqtt_images_begin(d.images, msg, broker_loop_time_ms(l));
    }
    uint64_t count[3] = {0};
    struct broker_conn *behind_list = NULL, *fast_receiver = NULL;
    size_t behind_count = 0, queued_count = 0;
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
        d.is_without_backpressure = to->is_without_backpressure;
        if (unlikely(msg->is_retain && to->overtaken))
            broker_retained_mark_overtaken(to, msg);
        int r = session_deliver(to->session, &d, broker_conn_prepare_out(to));
        if (likely(r == 0)) {
            note_sent(to, &d);
            fast_receiver = to;
            continue;
        }
        queued_count++;
        if (note_queued(to, &d, r)) {
            to->next_behind = behind_list;
            behind_list = to;
            behind_count++;
        }
    }
    if (unlikely(queued_count))
        watch_begin(l->broker, from_conn_id);
    if (fast_receiver && 2 * queued_count <= t->local_count)
        broker_deliver_note_fast_receiver(l, from_conn_id, fast_receiver->conn_id);
    if (unlikely(behind_list))
        slow_publisher(behind_list, from, from_conn_id,
                       2 * behind_count > t->local_count ? receiver_loops : 0);
    struct broker_metrics *m = broker_loop_metrics(l, t->tenant);
    size_t len = msg->topic.n + msg->payload.n;
    for (unsigned q = 0; q < 3; q++)
        if (count[q])
            broker_metric_observe(
                m, (enum broker_metric_id)(BROKER_M_EGRESS_QOS0 + (q < msg->qos ? q : msg->qos)),
                len * count[q], count[q]);
    broker_metric_observe(m, BROKER_M_TFANOUT, len * t->local_count, t->local_count);
}

bool broker_deliver_one(struct broker_loop *l, const struct broker_loop_link_send *send)
{
    struct broker_conn *to = broker_conn_find(l, send->conn_id);
    if (!to)
        return false;
    if ((send->flags & BROKER_TARGET_NO_LOCAL) && send->from_conn_id == send->conn_id)
        return true;
    if (!send->is_retained && mark_delivered(l, send->tenant, send->msg, send->conn_id))
        return true;
    struct session_delivery d = {
        .msg = send->msg,
        .qos = send->qos,
        .is_retained = send->is_retained,
        .is_retain_as_published = (send->flags & BROKER_TARGET_AS_PUBLISHED) != 0,
        .sub_id = &send->sub_id,
        .sub_id_count = send->sub_id ? 1 : 0,
    };
    d.is_without_backpressure = to->is_without_backpressure && !send->is_retained;
    int r = session_deliver(to->session, &d, broker_conn_prepare_out(to));
    struct broker_conn *from = broker_conn_id_loop(send->from_conn_id) == l->index
                                   ? broker_conn_find(l, send->from_conn_id)
                                   : NULL;
    if (r == 0) {
        note_sent(to, &d);
        broker_deliver_note_fast_receiver(l, send->from_conn_id, to->conn_id);
    } else {
        watch_begin(l->broker, send->from_conn_id);
        if (note_queued(to, &d, r)) {
            to->next_behind = NULL;
            slow_publisher(to, from, send->from_conn_id, send->receiver_loops);
        }
    }
    uint8_t qos = send->qos < send->msg->qos ? send->qos : send->msg->qos;
    broker_metric_observe(broker_loop_metrics(l, to->tenant),
                          (enum broker_metric_id)(BROKER_M_EGRESS_QOS0 + qos),
                          send->msg->topic.n + send->msg->payload.n, 1);
    return true;
}

void broker_deliver_from_loop(struct broker_loop *l, const struct broker_loop_link_send *send)
{
    if (send->conn_id) {
        if (!broker_deliver_one(l, send))
            broker_metric_add(broker_loop_metrics(l, send->tenant), BROKER_M_DROP_CLOSED, 1);
        return;
    }
    const struct broker_targets *t = broker_targets_match(l, send->tenant, send->msg->topic);
    broker_deliver_local(l, t, send->msg, NULL, send->from_conn_id, send->receiver_loops);
}
