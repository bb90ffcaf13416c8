/* Holds publishes while the match index of this node is not usable, or the loop is absent.
 *
 * If the index is behind that of the cluster, publishes wait until it has caught up. If the index
 * lacks ranges, other nodes match the topics (lookup.c).
 *
 * 1. Publishes continue in the order in which they came, except that those of other clients pass a
 *    large lookup.
 * 2. A message of QoS 1 or 2 is refused unless a complete index has matched it.
 * 3. held_count is the number of its messages here. A later SUBSCRIBE or UNSUBSCRIBE waits
 *    for them.
 * 4. A message of QoS 0 waits for at most CONTACT_PUBLISH_USEC, and for the messages before it
 *    or its large lookup. Then
 *    it goes to the subscribers that this node knows.
 * 5. A message of a client that has moved is dropped, unless the retain store has taken it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/held_publish_priv.h"

#include "base/mem.h"
#include "broker/peer/contact_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/ahead_priv.h"
#include "broker/publish/order_priv.h"
#include "broker/route/lookup_priv.h"

#define CHECK_USEC (5 * USEC_MSEC) /* interval of checks whether the index has caught up */
#define PASSED_MAX 64              /* clients */
#define LOG_USEC (60 * USEC_SEC)   /* interval of log lines about held publishes */

/* While the index is not current or earlier messages wait, QoS 1 and 2 always wait. QoS 0 waits
 * only while that can help: while lookups get answers, behind other QoS 0 messages, or for a
 * limited time. */
bool broker_held_publish_check_must_hold(const struct broker_publishing *p)
{
    struct broker_loop *l = p->loop;
    enum stores_index_state index = stores_index_state_get(l->stores);
    if (p->conn && unlikely(broker_contact_has_moved(p->conn) ||
                            (index == STORES_INDEX_CURRENT && broker_contact_is_absent(l))))
        return true;
    if (likely(index == STORES_INDEX_CURRENT && list_empty(&l->publish.held.waiting))) {
        l->publish.held.behind_since = 0;
        return false;
    }
    if (p->msg->qos > 0)
        return true;
    if (index == STORES_INDEX_PARTIAL)
        return !broker_lookup_check_failing(l, p->tenant, p->msg->topic);
    if (index == STORES_INDEX_BEHIND && l->publish.held.behind_since == 0)
        l->publish.held.behind_since = broker_loop_now(l);
    return l->publish.held.qos0_count > 0 ||
           (index == STORES_INDEX_BEHIND &&
            broker_loop_now(l) < usec_add(l->publish.held.behind_since, CONTACT_PUBLISH_USEC));
}

static void hold_log(struct broker_loop *l, bool is_index_partial, usec_t now)
{
    if (now < l->publish.held.quiet_until)
        return;
    l->publish.held.quiet_until = usec_add(now, LOG_USEC);
    if (is_index_partial)
        log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.publish.elsewhere",
                 "subscription index incomplete, asking peers");
    else
        log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.publish.held",
                 "subscription index may be behind the cluster, holding publishes");
}

void broker_held_publish_put(struct broker_publishing *p)
{
    struct broker_loop *l = p->loop;
    bool is_index_partial = stores_index_state_get(l->stores) == STORES_INDEX_PARTIAL;
    usec_t now = broker_loop_now(l);
    struct broker_waiting *w = broker_publishing_wait(p);
    if (p->conn)
        broker_order_queues_ensure(p->conn)->held_count++;
    w->held.since = now;
    if (is_index_partial)
        w->held.lookup = broker_lookup_ensure(l, p->tenant, p->msg->topic);
    if (list_empty(&l->publish.held.waiting)) {
        hold_log(l, is_index_partial, now);
        net_timer_set(l->net, &l->publish.held.timer, usec_add(now, CHECK_USEC));
    }
    l->publish.held.qos0_count += w->msg->qos == 0;
    list_push_back(&l->publish.held.waiting, &w->link);
}

enum hold_verdict { HOLD_WAIT, HOLD_USE_LOCAL_INDEX, HOLD_USE_LOOKUP, HOLD_REFUSE, HOLD_DROP };

static bool has_large_lookup_pending(const struct broker_waiting *w)
{
    return w->held.lookup && w->held.lookup->is_large && !w->held.lookup->is_done;
}

/* Decides what to do with a held message, given the state of the index. */
static enum hold_verdict hold_decide(const struct broker_loop *l, const struct broker_waiting *w,
                                     enum stores_index_state index)
{
    const struct broker_conn *from = w->publisher;
    bool is_answered = w->held.lookup && w->held.lookup->is_done;
    bool may_continue = !from || !broker_contact_is_absent(l);
    if (from && broker_contact_has_moved(from) && !w->msg->is_retain)
        return HOLD_DROP;
    if (may_continue && index == STORES_INDEX_CURRENT)
        return HOLD_USE_LOCAL_INDEX;
    if (may_continue && is_answered && w->held.lookup->index)
        return HOLD_USE_LOOKUP;
    bool has_lookup_failed = is_answered && !w->held.lookup->index && index == STORES_INDEX_PARTIAL;
    if (has_large_lookup_pending(w) && may_continue)
        return HOLD_WAIT;
    bool is_overdue = w->msg->qos > 0
                          ? broker_contact_is_overdue(l, w->held.since)
                          : usec_until(w->held.since, broker_loop_now(l)) >= CONTACT_PUBLISH_USEC;
    if (!is_overdue && !has_lookup_failed)
        return HOLD_WAIT;
    return w->msg->qos > 0 ? HOLD_REFUSE : HOLD_USE_LOCAL_INDEX;
}

/* The receivers of a message that goes on. NULL: `verdict` refuses or drops it. */
static const struct broker_targets *hold_match(struct broker_waiting *w, enum hold_verdict verdict)
{
    if (verdict == HOLD_REFUSE || verdict == HOLD_DROP)
        return NULL;

    struct broker_publishing p = broker_publishing_resume(w);
    p.lookup = verdict == HOLD_USE_LOOKUP ? w->held.lookup : NULL;
    return broker_publishing_targets(&p);
}

/* Continues or refuses a publish that has left the list, as `verdict` says. */
static void hold_end(struct broker_waiting *w, enum hold_verdict verdict,
                     const struct broker_targets *targets)
{
    struct broker_publishing p = broker_publishing_resume(w);
    struct broker_lookup *lookup = w->held.lookup;
    if (p.conn && --p.conn->publish.queues->held_count == 0)
        broker_conn_resume_reading(p.conn); /* its next SUBSCRIBE may take effect */
    p.loop->publish.held.qos0_count -= w->qos == 0;
    p.lookup = verdict == HOLD_USE_LOOKUP ? lookup : NULL;
    if (verdict == HOLD_REFUSE || verdict == HOLD_DROP)
        p.result = verdict == HOLD_DROP ? BROKER_E_DISCARDED : BROKER_E_UNAVAILABLE;
    else
        broker_publishing_fan_out(&p, targets);
    broker_publishing_end(&p);
    broker_lookup_unref(lookup);
}

/* Takes all messages of the connection out of the list before it refuses the first one, as a
 * refusal can cause further publishes and refusals. */
void broker_held_publish_refuse(struct broker_conn *c)
{
    struct broker_loop *l = c->loop;
    struct list refused;
    list_init(&refused);
    list_each (&l->publish.held.waiting, it) {
        if (container_of(it, struct broker_waiting, link)->conn != c)
            continue;
        list_del(it);
        list_push_back(&refused, it);
    }
    for (struct list *x; (x = list_pop_front(&refused));)
        hold_end(container_of(x, struct broker_waiting, link), HOLD_REFUSE, NULL);
}

/* Starts lookups for messages that came before the index lost a range. */
static void hold_start_lookups(struct broker_loop *l)
{
    list_each_item (w, &l->publish.held.waiting, struct broker_waiting, link)
        if (!w->held.lookup)
            w->held.lookup = broker_lookup_ensure(l, w->tenant, w->msg->topic);
}

/* The clients whose messages others have passed. */
struct passed {
    struct str client[PASSED_MAX];
    size_t count;
};

static bool is_passed(const struct passed *passed, struct str client)
{
    for (size_t i = 0; i < passed->count; i++)
        if (str_eq(passed->client[i], client))
            return true;
    return false;
}

/* It was admitted as an ordinary message. From now on it delays only its own publisher. */
static void charge_as_broadcast(struct broker_waiting *w)
{
    struct broker_publishing p = broker_publishing_resume(w);
    if (w->publisher && w->broadcast_cost == 0)
        broker_admission_begin_broadcast(&p, STORES_STEP_RECEIVERS);
}

/* Returns the first message that may go on, or NULL. The lookup of a million receivers takes seconds,
 * so other clients pass it. Large lookups end in their order, so a topic keeps its order too. */
static struct broker_waiting *next_decided(struct broker_loop *l, enum stores_index_state index,
                                           enum hold_verdict *out)
{
    struct passed passed;
    passed.count = 0;
    list_each_item (w, &l->publish.held.waiting, struct broker_waiting, link) {
        if (index == STORES_INDEX_PARTIAL && !w->held.lookup)
            hold_start_lookups(l);
        if (has_large_lookup_pending(w))
            charge_as_broadcast(w);
        if (is_passed(&passed, w->msg->publisher))
            continue;

        *out = hold_decide(l, w, index);
        if (*out != HOLD_WAIT)
            return w;
        if (!has_large_lookup_pending(w) || passed.count == PASSED_MAX)
            return NULL;
        passed.client[passed.count++] = w->msg->publisher;
    }
    return NULL;
}

/* Continues the messages that no longer have to wait, for example after a lookup. */
static void retry(struct broker_loop *l)
{
    enum stores_index_state index = stores_index_state_get(l->stores);
    usec_t now = broker_loop_now(l);
    usec_t until = net_loop_slice_end(l->net);
    enum hold_verdict verdict;
    for (struct broker_waiting *w; (w = next_decided(l, index, &verdict)) != NULL;) {
        const struct broker_targets *targets = hold_match(w, verdict);
        bool needs_complete_index = verdict == HOLD_USE_LOCAL_INDEX && w->msg->qos > 0;
        if (needs_complete_index && stores_index_state_get(l->stores) != STORES_INDEX_CURRENT)
            break; /* a snapshot has replaced a replica since the state was read */

        list_del(&w->link);
        hold_end(w, verdict, targets);
        if (net_loop_turn_usec(l->net) >= until)
            break;
    }
    if (!list_empty(&l->publish.held.waiting))
        net_timer_set(l->net, &l->publish.held.timer, usec_add(now, CHECK_USEC));
}

static void on_retry_timer(void *arg, usec_t now)
{
    (void)now;
    retry(arg);
}

void broker_held_publish_init(struct broker_loop *l)
{
    list_init(&l->publish.held.waiting);
    net_timer_init(&l->publish.held.timer, on_retry_timer, l);
    broker_lookup_init(l, retry);
}

void broker_held_publish_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->publish.held.timer);
    list_pop_each (w, &l->publish.held.waiting, struct broker_waiting, link) {
        broker_lookup_unref(w->held.lookup);
        broker_ahead_free(w->ahead);
        codec_msg_unref(w->msg);
        broker_waiting_free(w);
    }
    broker_lookup_deinit(l);
}
