/* Holds publishes while the match index of this node is not usable, or the loop is absent.
 *
 * If the index is behind that of the cluster, publishes wait until it has caught up. If the index
 * lacks ranges, other nodes match the topics (lookup.c).
 *
 * 1. Publishes continue in the order in which they came, except that those of other clients on other
 *    topics pass a slow lookup.
 * 2. A message of QoS 1 or 2 is refused unless a complete index has matched it.
 * 3. held_count is the number of its messages here. A later SUBSCRIBE or UNSUBSCRIBE waits
 *    for them.
 * 4. A message of QoS 0 waits for at most CONTACT_PUBLISH_USEC, and for the messages before it. Then
 *    it goes to the subscribers that this node knows.
 * 5. A message of a client that has moved is dropped, unless the retain store has taken it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/held_publish_priv.h"

#include "base/mem.h"
#include "broker/peer/contact_priv.h"
#include "broker/publish/ahead_priv.h"
#include "broker/publish/order_priv.h"
#include "broker/route/lookup_priv.h"

#define CHECK_USEC (5 * USEC_MSEC) /* interval of checks whether the index has caught up */
#define SLOW_LOOKUP_USEC (100 * USEC_MSEC)
#define PASSED_MAX 8
#define LOG_USEC (60 * USEC_SEC) /* interval of log lines about held publishes */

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
    bool is_overdue = w->msg->qos > 0
                          ? broker_contact_is_overdue(l, w->held.since)
                          : usec_until(w->held.since, broker_loop_now(l)) >= CONTACT_PUBLISH_USEC;
    if (!is_overdue && !has_lookup_failed)
        return HOLD_WAIT;
    return w->msg->qos > 0 ? HOLD_REFUSE : HOLD_USE_LOCAL_INDEX;
}

/* Continues or refuses a publish that has left the list, as `verdict` says. */
static void hold_end(struct broker_waiting *w, enum hold_verdict verdict)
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
        broker_publishing_fan_out(&p, broker_publishing_targets(&p));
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
        hold_end(container_of(x, struct broker_waiting, link), HOLD_REFUSE);
}

/* Starts lookups for messages that came before the index lost a range. */
static void hold_start_lookups(struct broker_loop *l)
{
    list_each_item (w, &l->publish.held.waiting, struct broker_waiting, link)
        if (!w->held.lookup)
            w->held.lookup = broker_lookup_ensure(l, w->tenant, w->msg->topic);
}

/* The messages that later ones have passed; one for each client and topic. */
struct passed {
    const struct broker_waiting *message[PASSED_MAX];
    size_t count;
};

enum kinship { KIN_NONE, KIN_CLIENT_OR_TOPIC, KIN_BOTH };

static enum kinship kinship_of(const struct passed *passed, const struct broker_waiting *w)
{
    enum kinship found = KIN_NONE;
    for (size_t i = 0; i < passed->count; i++) {
        const struct broker_waiting *earlier = passed->message[i];
        bool has_topic = str_eq(earlier->msg->topic, w->msg->topic);
        bool has_client = str_eq(session_client_id(earlier->publisher->session),
                                 session_client_id(w->publisher->session));
        if (has_topic && has_client)
            return KIN_BOTH;
        if (has_topic || has_client)
            found = KIN_CLIENT_OR_TOPIC;
    }
    return found;
}

static bool has_slow_lookup(const struct broker_loop *l, const struct broker_waiting *w)
{
    return w->publisher && w->held.lookup && !w->held.lookup->is_done &&
           usec_until(w->held.since, broker_loop_now(l)) >= SLOW_LOOKUP_USEC;
}

/* Returns the first message that may go on, or NULL. The lookup of a million receivers takes seconds,
 * so other clients pass it. A will has no client here, and must follow the messages of its own. */
static struct broker_waiting *next_decided(struct broker_loop *l, enum stores_index_state index,
                                           enum hold_verdict *out)
{
    struct passed passed = {.count = 0};
    list_each_item (w, &l->publish.held.waiting, struct broker_waiting, link) {
        if (passed.count > 0 && !w->publisher)
            return NULL;
        if (index == STORES_INDEX_PARTIAL && !w->held.lookup)
            hold_start_lookups(l);

        enum kinship kinship = kinship_of(&passed, w);
        if (kinship == KIN_BOTH)
            continue;
        if (kinship == KIN_NONE) {
            *out = hold_decide(l, w, index);
            if (*out != HOLD_WAIT)
                return w;
            if (!has_slow_lookup(l, w))
                return NULL;
        }

        if (passed.count == PASSED_MAX)
            return NULL;
        passed.message[passed.count++] = w;
    }
    return NULL;
}

/* Continues the messages that no longer have to wait, for example after a lookup. */
static void retry(struct broker_loop *l)
{
    enum stores_index_state index = stores_index_state_get(l->stores);
    usec_t now = broker_loop_now(l);
    enum hold_verdict verdict;
    for (struct broker_waiting *w; (w = next_decided(l, index, &verdict)) != NULL;) {
        list_del(&w->link);
        hold_end(w, verdict);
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
        mem_free(w);
    }
    broker_lookup_deinit(l);
}
