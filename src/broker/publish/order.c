/* The order in which the packets of one client take effect.
 *
 * A retained message is matched after the store has committed it. A client that subscribes in the
 * meantime gets the new value: its route is in the index before it reads the retained messages.
 * Either the client reads the new value, or the publish finds the route.
 *
 * A message that matches pending subscriptions waits until the index has them (pending.c).
 *
 * 1. conn->publish.ordered is in the order of the client's packets, and only its first message is matched.
 * 2. A message that the store could not take is refused and not delivered.
 * 3. While a node hangs or is cut off, its clients connect elsewhere. Messages left from their
 *    former connections are not delivered and do not replace their later retained messages.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/order_priv.h"

#include "base/mem.h"
#include "broker/core/slow_priv.h"
#include "broker/peer/isolation_priv.h"
#include "broker/route/pending_priv.h"
#include "net/clock.h"

#define CHECK_USEC USEC_MSEC   /* interval of checks whether the index has a pending subscription */
#define TAKEOVER_USEC USEC_SEC /* other nodes let clients of a silent node in after this time */
#define BYTES_MAX ((size_t)1 << 20) /* of messages of one client that wait here */

/* A publish that waits for the retained store, a pending subscription or an earlier publish of its
 * client. */
struct ordered_publish {
    struct list link;         /* in conn->publish.ordered */
    struct broker_conn *conn; /* NULL: no connected client published it */
    struct broker_pending_ack *pending_ack;
    struct codec_msg *msg;
    uint64_t from_conn_id, exchange_floor;
    uint64_t sent_at;      /* time (hlc) of a retained message in the store */
    uint64_t pending_last; /* number of the last subscription that applies to the message */
    struct list
        unmatched; /* in loop->publish.unmatched while it waits for a pending subscription */
    enum broker_result result; /* the result of the store */
    bool is_stored;
    bool is_superseded; /* its client has published a later message for the topic at another node */
};

/* A packet waits for earlier packets of another kind. Packets of the same kind may overlap. */
bool broker_order_is_blocked(const struct broker_conn *c, uint8_t type)
{
    bool has_unmatched = broker_order_has_unmatched(c);
    switch (type) {
    case CODEC_MQTT_PUBLISH:
        return c->subscribing + c->unsubscribing + broker_retained_first_pages(c) > 0 ||
               c->publish.ordered_bytes > BYTES_MAX;
    case CODEC_MQTT_SUBSCRIBE:
        return c->unsubscribing > 0 || has_unmatched;
    case CODEC_MQTT_UNSUBSCRIBE:
        return c->subscribing > 0 || has_unmatched;
    default:
        return false;
    }
}

bool broker_order_is_needed(const struct broker_publishing *p)
{
    const struct broker *b = p->loop->broker;
    return p->msg->is_retain || (p->conn && !list_empty(&p->conn->publish.ordered)) ||
           broker_pending_matches(b, p->tenant, p->msg->topic, broker_pending_last(b));
}

static size_t entry_size(const struct codec_msg *m)
{
    return sizeof(struct ordered_publish) + m->topic.n + m->payload.n;
}

/* Delivers a message that no longer has to wait, or refuses it. */
static void deliver_or_refuse(struct ordered_publish *entry)
{
    struct broker_publishing p = {.loop = entry->pending_ack->loop,
                                  .tenant = entry->pending_ack->tenant,
                                  .conn = entry->conn,
                                  .token = entry->pending_ack->token,
                                  .from_conn_id = entry->from_conn_id,
                                  .exchange_floor = entry->exchange_floor,
                                  .msg = entry->msg,
                                  .pending_ack = entry->pending_ack,
                                  .result = entry->result};
    uint8_t ignored;
    if (entry->conn && entry->pending_ack->token &&
        broker_slow_has_unconfirmed_refusal(entry->conn))
        /* The client sends both messages again, in their order. */
        entry->result = BROKER_E_UNAVAILABLE;
    if (entry->is_superseded) { /* a connected client repeats the message; a will is dropped */
        entry->pending_ack->must_repeat = true;
        broker_delivery_end(entry->pending_ack, entry->conn ? BROKER_E_UNAVAILABLE : BROKER_OK);
    } else if (broker_result_is_failure(entry->result)) {
        broker_delivery_end(entry->pending_ack, entry->result);
    } else {
        broker_publishing_match(&p);
        (void)!broker_publishing_end(&p, &ignored);
    }
    list_del(&entry->unmatched);
    codec_msg_unref(entry->msg);
    mem_free(entry);
}

static void schedule_retry(struct ordered_publish *entry)
{
    struct broker_loop *l = entry->pending_ack->loop;
    if (list_empty(&entry->unmatched))
        list_push_back(&l->publish.unmatched, &entry->unmatched);
    if (!net_timer_is_set(&l->publish.unmatched_timer))
        net_timer_set(l->net, &l->publish.unmatched_timer,
                      usec_add(broker_loop_now(l), CHECK_USEC));
}

/* Tells whether the message can be matched now. A retained message must be stored first, and
 * pending subscriptions that match the message must be in the index. */
static bool check_ready(struct ordered_publish *entry)
{
    const struct broker *b = entry->pending_ack->loop->broker;
    if (!entry->is_stored)
        return false;
    if (!broker_pending_matches(b, entry->pending_ack->tenant, entry->msg->topic,
                                entry->pending_last))
        return true;
    schedule_retry(entry);
    return false;
}

/* Delivers the messages of a client in order, up to the first one that still has to wait. */
static void deliver_ready(struct broker_conn *c)
{
    while (!list_empty(&c->publish.ordered)) {
        struct ordered_publish *entry =
            container_of(c->publish.ordered.next, struct ordered_publish, link);
        if (!check_ready(entry))
            break;
        list_del(&entry->link);
        c->publish.ordered_bytes -= entry_size(entry->msg);
        deliver_or_refuse(entry);
        broker_conn_packet_end(c);
    }
    broker_conn_resume_reading(c);
}

/* Delivers the message if it is ready, in order with the other waiting messages of its client. */
static void try_deliver(struct ordered_publish *entry)
{
    struct broker_conn *c = entry->conn;
    if (!c) {
        if (check_ready(entry))
            deliver_or_refuse(entry);
        return;
    }
    broker_conn_ref(c);
    deliver_ready(c);
    broker_conn_unref(c);
}

/* Tells whether the connection has sent the retained message with this time. */
static bool is_sent_by_conn(const struct broker_conn *c, uint64_t sent_at)
{
    list_each(&c->publish.ordered, it)
    {
        if (container_of(it, struct ordered_publish, link)->sent_at == sent_at)
            return true;
    }
    return false;
}

/* Callback with the last write of the topic. Storing took so long that the client may have
 * published a later one over another node. */
static void compare_retained_done(void *arg, const struct stores_retained *r)
{
    struct ordered_publish *entry = arg;
    const struct codec_msg *m = r->msg_count > 0 ? &r->msg[0] : NULL;
    entry->is_superseded = m != NULL && str_eq(m->publisher, entry->msg->publisher) &&
                           m->hlc > entry->sent_at && !is_sent_by_conn(entry->conn, m->hlc);
    entry->is_stored = true;
    try_deliver(entry);
}

/* Callback of the store for a retained message. */
static void retain_put_done(void *arg, enum outcome outcome)
{
    struct ordered_publish *entry = arg;
    struct broker_loop *l = entry->pending_ack->loop;
    struct broker_tenant *tenant = entry->pending_ack->tenant;
    bool is_clear = entry->msg->payload.n == 0;
    broker_pending_ack_report(entry->pending_ack, outcome != OUTCOME_OK ? EVENT_MSG_RETAINED_ERROR
                                                  : is_clear            ? EVENT_RETAIN_MSG_CLEARED
                                                                        : EVENT_MSG_RETAINED);
    if (outcome == OUTCOME_E_LIMIT)
        broker_pending_ack_report(entry->pending_ack, EVENT_OUT_OF_TENANT_RESOURCE);
    if (outcome == OUTCOME_OK && !is_clear)
        telemetry_metric_observe(broker_loop_metrics(l, tenant), METRIC_RETAINED,
                                 entry->msg->topic.n + entry->msg->payload.n, 1);
    entry->result = broker_result_of(outcome);
    if (outcome == OUTCOME_OK || outcome == OUTCOME_E_UNKNOWN)
        entry->pending_ack->may_be_delivered = true;
    entry->is_superseded = outcome == OUTCOME_E_CONFLICT;
    if (outcome == OUTCOME_OK && entry->conn &&
        net_clock_now() > usec_add(entry->pending_ack->began, TAKEOVER_USEC)) {
        stores_retain_last_write(l->stores, tenant->name, entry->msg->topic, compare_retained_done,
                                 entry);
        return;
    }
    entry->is_stored = true;
    try_deliver(entry);
}

static void on_retry_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct list all;
    (void)now;
    list_init(&all);
    for (struct list *it; (it = list_pop_front(&l->publish.unmatched)) != NULL;)
        list_push_back(&all, it);
    for (struct list *it; (it = list_pop_front(&all)) != NULL;)
        try_deliver(container_of(it, struct ordered_publish, unmatched));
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
    uint64_t isolated_at = broker_isolation_sent_time(p->conn, out_has_hung);
    if (isolated_at == 0)
        p->conn->publish.retained_hlc = p->msg->hlc;
    else if (p->conn->publish.retained_hlc < isolated_at)
        p->conn->publish.retained_hlc = isolated_at;
    return p->conn->publish.retained_hlc;
}

void broker_order_put(struct broker_publishing *p)
{
    struct ordered_publish *entry = mem_new(sizeof(*entry));
    *entry = (struct ordered_publish){.conn = p->conn,
                                      .pending_ack = broker_delivery_begin(p),
                                      .msg = codec_msg_dup(p->msg),
                                      .from_conn_id = p->from_conn_id,
                                      .exchange_floor = p->exchange_floor,
                                      .pending_last = broker_pending_last(p->loop->broker),
                                      .is_stored = !p->msg->is_retain};
    list_init(&entry->unmatched);
    p->is_held = true;
    if (p->conn) {
        broker_conn_packet_begin(p->conn);
        p->conn->publish.ordered_bytes += entry_size(entry->msg);
        list_push_back(&p->conn->publish.ordered, &entry->link);
    }
    if (!p->msg->is_retain) {
        schedule_retry(entry);
        return;
    }
    telemetry_metric_observe(broker_loop_metrics(p->loop, p->tenant), METRIC_INGRESS_RETAIN,
                             p->msg->topic.n + p->msg->payload.n, 1);
    bool has_hung = false;
    entry->sent_at = sent_time(p, &has_hung);
    struct stores_retain_rules rules = {.topic_max = p->tenant->limits.retained_max,
                                        .byte_max = p->tenant->limits.retained_bytes_max,
                                        .sent_at = entry->sent_at,
                                        .is_late = has_hung,
                                        .is_will = p->conn == NULL};
    stores_retain_put(p->loop->stores, p->tenant->name, entry->msg, &rules, retain_put_done, entry);
}
