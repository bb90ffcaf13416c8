/* The order in which the packets of one client take effect.
 *
 * A retained message is matched after the store has committed it. A client that subscribes in the
 * meantime gets the new value: its route is in the index before it reads the retained messages.
 * Either the client reads the new value, or the publish finds the route.
 *
 * A message that matches pending subscriptions waits until the index has them (pending.c).
 *
 * 1. The queue is in the order of the client's packets, and only its first message is matched.
 * 2. A message that the store could not take is refused and not delivered.
 * 3. While a node hangs or is cut off, its clients connect elsewhere. Messages left from their
 *    former connections are not delivered and do not replace their later retained messages.
 * 4. The wills of former connections are published before a retained message is stored.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/order_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "broker/core/slow_priv.h"
#include "broker/peer/contact_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/ahead_priv.h"
#include "broker/route/pending_priv.h"
#include "broker/report/failing_priv.h"
#include "net/clock.h"

#define CHECK_USEC USEC_MSEC /* interval of checks whether the index has a pending subscription */
/* of messages of one client that wait here */
#define BYTES_MAX capacity("waiting messages of a client", 1 << 20, 1024)

struct broker_publish_queues *broker_order_queues_ensure(struct broker_conn *c)
{
    if (!c->publish.queues) {
        c->publish.queues = mem_new(sizeof(*c->publish.queues));
        list_init(&c->publish.queues->receiving);
        list_init(&c->publish.queues->ordered);
        list_init(&c->publish.queues->room_waits);
    }
    return c->publish.queues;
}

static size_t ordered_bytes(const struct broker_conn *c)
{
    return c->publish.queues ? c->publish.queues->ordered_bytes : 0;
}

/* A packet waits for earlier packets of another kind. Packets of the same kind may overlap. */
bool broker_order_is_blocked(const struct broker_conn *c, uint8_t type)
{
    bool has_unmatched = broker_order_has_unmatched(c);
    switch (type) {
    case CODEC_MQTT_PUBLISH:
        return c->subscribing + c->unsubscribing + broker_retained_first_pages(c) > 0 ||
               ordered_bytes(c) > BYTES_MAX || broker_room_is_waiting(c) || broker_ahead_is_full(c);
    case CODEC_MQTT_SUBSCRIBE:
        return c->unsubscribing > 0 || has_unmatched;
    case CODEC_MQTT_UNSUBSCRIBE:
        return c->subscribing > 0 || has_unmatched;
    default:
        return false;
    }
}

void broker_order_note_former_wills(struct broker_conn *c)
{
    broker_order_queues_ensure(c)->has_former_wills = true;
}

static void await_wills_done(void *arg, enum outcome outcome)
{
    struct broker_conn *c = arg;
    if (outcome == OUTCOME_OK) {
        c->publish.queues->has_former_wills = false;
        broker_conn_resume_reading(c);
    } else if (c->is_open) { /* the client repeats the message on its next connection */
        broker_failing_note_unavailable(c, ALARM_REASON_PUBLISH_UNAVAILABLE, STR(""),
                                        c->publish.queues->wills_asked_at);
        broker_conn_kick(c, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
    }
    broker_conn_unref(c);
}

void broker_order_await_wills(struct broker_conn *c)
{
    if (c->publish.queues->wills_asked_at != 0)
        return;

    c->publish.queues->wills_asked_at = broker_loop_now(c->loop);
    broker_conn_ref(c);
    stores_await_wills(c->loop->stores, c->tenant->name.view, session_client_id(c->session),
                       await_wills_done, c);
}

bool broker_order_is_needed(const struct broker_publishing *p)
{
    const struct broker *b = p->loop->broker;
    return p->msg->is_retain || (p->conn && ordered_bytes(p->conn) > 0) ||
           broker_pending_matches(b, p->tenant, p->msg->topic, broker_pending_last(b));
}

static size_t size_of(const struct broker_waiting *w)
{
    return sizeof(*w) + w->len;
}

/* Delivers a message that no longer has to wait, or refuses it. */
static void deliver_or_refuse(struct broker_waiting *w)
{
    struct broker_publishing p = broker_publishing_resume(w);
    list_del(&w->ordered.unmatched);
    p.result = w->ordered.result;
    if (w->conn && broker_slow_has_unconfirmed_refusal(w->conn))
        p.result = BROKER_E_UNAVAILABLE; /* the client sends both messages again, in their order */
    if (w->ordered.is_superseded) { /* a connected client repeats the message; a will is dropped */
        w->must_repeat = true;
        broker_delivery_end(w, w->publisher ? BROKER_E_UNAVAILABLE : BROKER_OK);
        return;
    }
    /* A message over the quota of retained messages is still delivered. */
    if (!broker_result_is_failure(p.result))
        broker_publishing_match(&p);
    broker_publishing_end(&p);
}

static void schedule_retry(struct broker_waiting *w)
{
    struct broker_loop *l = w->loop;
    if (list_empty(&w->ordered.unmatched))
        list_push_back(&l->publish.unmatched, &w->ordered.unmatched);
    if (!net_timer_is_set(&l->publish.unmatched_timer))
        net_timer_set(l->net, &l->publish.unmatched_timer,
                      usec_add(broker_loop_now(l), CHECK_USEC));
}

/* One answer of the store can release a hundred retained messages, each for thousands of subscribers. */
static bool has_time(const struct broker_loop *l)
{
    return net_loop_turn_usec(l->net) < usec_max(NET_LOOP_LONG_TURN_USEC, l->publish.retry_until);
}

/* Tells whether the message can be matched now. A retained message must be stored first, and
 * pending subscriptions that match the message must be in the index. */
static bool check_ready(struct broker_waiting *w)
{
    const struct broker *b = w->loop->broker;
    if (!w->is_ready)
        return false;
    if (b->is_stopping) {
        w->ordered.result = BROKER_E_UNAVAILABLE;
        return true;
    }

    if (has_time(w->loop) &&
        !broker_pending_matches(b, w->tenant, w->msg->topic, w->ordered.pending_last))
        return true;
    schedule_retry(w);
    return false;
}

/* Delivers the messages of a client in order, up to the first one that still has to wait. Among clients
 * that have waited, each delivers one in turn, so a device does not wait for the bursts of others. */
static void deliver_ready(struct broker_conn *c)
{
    bool takes_turns = c->loop->publish.retry_until != 0;
    for (size_t count = 0; !list_empty(&c->publish.queues->ordered); count++) {
        struct broker_waiting *w =
            container_of(c->publish.queues->ordered.next, struct broker_waiting, link);
        if (takes_turns && count > 0 && w->is_ready) {
            schedule_retry(w);
            c->loop->publish.has_next_turn = true;
            break;
        }
        if (!check_ready(w))
            break;
        list_del(&w->link);
        c->publish.queues->ordered_bytes -= size_of(w);
        deliver_or_refuse(w);
        broker_conn_packet_end(c);
    }
    broker_conn_resume_reading(c);
}

/* Delivers the message if it is ready, in order with the other waiting messages of its client. */
static void try_deliver(struct broker_waiting *w)
{
    struct broker_conn *c = w->publisher;
    if (!c) {
        if (check_ready(w))
            deliver_or_refuse(w);
        return;
    }
    broker_conn_ref(c);
    deliver_ready(c);
    broker_conn_unref(c);
}

/* Tells whether the connection has sent the retained message with this time. */
static bool is_sent_by_conn(const struct broker_conn *c, uint64_t sent_at)
{
    list_each (&c->publish.queues->ordered, it) {
        if (container_of(it, struct broker_waiting, link)->ordered.sent_at == sent_at)
            return true;
    }
    return false;
}

/* Callback with the last write of the topic. Storing took so long that the client may have
 * published a later one over another node. */
static void compare_retained_done(void *arg, const struct stores_retained *r)
{
    struct broker_waiting *w = arg;
    const struct codec_msg *m = r->msg_count > 0 ? &r->msg[0] : NULL;
    w->ordered.is_superseded = m != NULL && str_eq(m->publisher, w->msg->publisher) &&
                               m->hlc > w->ordered.sent_at &&
                               !is_sent_by_conn(w->publisher, m->hlc);
    w->is_ready = true;
    try_deliver(w);
}

static void report_retained_limit(const struct broker_waiting *w)
{
    broker_waiting_report(w, EVENT_OUT_OF_TENANT_RESOURCE);
    if (!w->publisher)
        return;

    struct broker_failing_note note = {.reason = ALARM_REASON_PUBLISH_RETAINED_LIMIT,
                                       .topic = w->msg->topic};
    if (broker_failing_is_unnoticed(w->publisher, w->qos))
        note.reason = ALARM_REASON_DISCARD_RETAINED_LIMIT;
    broker_failing_note(w->publisher, &note);
}

/* Callback of the store for a retained message. */
static void retain_put_done(void *arg, enum outcome outcome)
{
    struct broker_waiting *w = arg;
    struct broker_loop *l = w->loop;
    struct broker_tenant *tenant = w->tenant;
    bool is_clear = w->msg->payload.n == 0;

    /* Subscribers must still learn of the will. They get the stored message behind it (recheck.c). */
    if (outcome == OUTCOME_E_EXISTS) {
        w->msg->is_outdated = w->is_ready = true;
        try_deliver(w);
        return;
    }

    broker_waiting_report(w, outcome != OUTCOME_OK ? EVENT_MSG_RETAINED_ERROR
                             : is_clear            ? EVENT_RETAIN_MSG_CLEARED
                                                   : EVENT_MSG_RETAINED);
    if (outcome == OUTCOME_E_LIMIT)
        report_retained_limit(w);
    if (outcome == OUTCOME_OK && !is_clear)
        broker_observe(l, tenant, METRIC_RETAINED, w->msg->topic.n + w->msg->payload.n, 1);
    w->ordered.result =
        outcome == OUTCOME_E_LIMIT ? broker_result_of_partial(w->conn) : broker_result_of(outcome);
    if (outcome == OUTCOME_OK || outcome == OUTCOME_E_UNKNOWN)
        w->may_be_delivered = true;
    w->ordered.is_superseded = outcome == OUTCOME_E_CONFLICT;
    if (outcome == OUTCOME_OK && w->publisher &&
        net_clock_now() > usec_add(w->began, CONTACT_TAKEOVER_USEC)) {
        stores_retain_last_write(l->stores, tenant->name.view, w->msg->topic, compare_retained_done,
                                 w);
        return;
    }
    w->is_ready = true;
    try_deliver(w);
}

static void retry_first(struct broker_loop *l)
{
    struct list *first = list_pop_front(&l->publish.unmatched);
    try_deliver(container_of(first, struct broker_waiting, ordered.unmatched));
}

/* A message that still has to wait goes to the end of the list, behind those that have had no turn. */
static void retry_each(struct broker_loop *l)
{
    struct list *unmatched = &l->publish.unmatched, end;
    list_init(&end);
    list_push_back(unmatched, &end);
    while (unmatched->next != &end && has_time(l))
        retry_first(l);
    list_del(&end);
}

/* The messages get a time of their own, so that they advance on a loop that is always busy. */
static void on_retry_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    l->publish.retry_until = net_loop_slice_end(l->net);
    do {
        l->publish.has_next_turn = false;
        retry_each(l);
    } while (l->publish.has_next_turn && has_time(l));
    l->publish.retry_until = 0;

    if (!list_empty(&l->publish.unmatched))
        net_timer_set_by(l->net, &l->publish.unmatched_timer, now + CHECK_USEC);
}

void broker_order_stop(struct broker_loop *l)
{
    while (!list_empty(&l->publish.unmatched))
        retry_first(l);
}

void broker_order_init(struct broker_loop *l)
{
    list_init(&l->publish.unmatched);
    net_timer_init(&l->publish.unmatched_timer, on_retry_timer, l);
}

void broker_order_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->publish.unmatched_timer);
}

/* The earliest time (hlc) at which the client can have sent the message. It is not before that of its
 * previous retained message. */
static uint64_t sent_time(const struct broker_publishing *p, bool *out_has_hung)
{
    if (!p->conn)
        return p->msg->hlc;
    usec_t now = net_clock_now();
    usec_t at = contact_sent_at(broker_contact_get(p->loop), p->conn->opened_at, now, out_has_hung);
    uint64_t hlc = hlc_of_ms((net_loop_time(p->loop->net) - usec_until(at, now)) / USEC_MSEC);
    if (at == 0 || p->conn->publish.queues->retained_hlc < hlc)
        p->conn->publish.queues->retained_hlc = at == 0 ? p->msg->hlc : hlc;
    return p->conn->publish.queues->retained_hlc;
}

void broker_order_put(struct broker_publishing *p)
{
    struct broker_waiting *w = broker_publishing_wait(p);
    w->ordered.pending_last = broker_pending_last(p->loop->broker);
    w->is_ready = !p->msg->is_retain;
    list_init(&w->ordered.unmatched);
    if (p->conn) {
        broker_conn_packet_begin(p->conn);
        broker_order_queues_ensure(p->conn)->ordered_bytes += size_of(w);
        list_push_back(&p->conn->publish.queues->ordered, &w->link);
    }
    if (!p->msg->is_retain) {
        schedule_retry(w);
        return;
    }
    broker_observe(p->loop, p->tenant, METRIC_INGRESS_RETAIN, p->msg->topic.n + p->msg->payload.n,
                   1);
    bool has_hung = false;
    w->ordered.sent_at = sent_time(p, &has_hung);
    struct stores_retain_rules rules = {.topic_max = p->tenant->limits.retained_max,
                                        .byte_max = p->tenant->limits.retained_bytes_max,
                                        .sent_at = w->ordered.sent_at,
                                        .is_late = has_hung,
                                        .patience = broker_admission_commit_patience(w),
                                        .is_will = p->conn == NULL,
                                        .alive_hlc = w->done.alive_hlc};
    stores_retain_put(p->loop->stores, p->tenant->name.view, w->msg, &rules, retain_put_done, w);
}
