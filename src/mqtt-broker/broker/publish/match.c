/* Decides by which index a waiting message is matched, or that it cannot be matched yet.
 *
 * If the index of this node is behind that of the cluster, a message waits until it has caught up. If the
 * index lacks ranges, other nodes match the topic (lookup.c). The message of a client also waits while the
 * loop is absent, as the client may have published later ones at another node.
 *
 * 1. A message of QoS 1 or 2 fails unless a complete index has matched it.
 * 2. A message of QoS 0 waits for at most CONTACT_PUBLISH_USEC, or for its large lookup. Then it goes to
 *    the subscribers that this node knows.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/match_priv.h"

#include "broker/publish/admission_priv.h"
#include "broker/route/lookup_priv.h"
#include "broker/route/pending_priv.h"

#define LOG_USEC (60 * USEC_SEC) /* between two lines about waiting messages */

void broker_match_log_wait(struct broker_loop *l)
{
    usec_t now = broker_loop_now(l);
    if (now < l->publish.match.quiet_until)
        return;

    l->publish.match.quiet_until = usec_add(now, LOG_USEC);
    if (stores_index_state_get(l->stores) == STORES_INDEX_PARTIAL)
        log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.publish.elsewhere",
                 "subscription index incomplete, asking peers");
    else
        log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.publish.held",
                 "subscription index may be behind the cluster, holding publishes");
}

/* ---- lookups ---- */

/* An earlier lookup could miss a client that subscribes now and reads the previous retained message. */
static bool may_look_up(const struct broker_waiting *w)
{
    return w->is_started && w->needs == 0 &&
           !broker_pending_matches(w->loop->broker, w->tenant, w->msg->topic, w->pending_last);
}

static void lookup_ensure(struct broker_waiting *w)
{
    if (!w->lookup)
        w->lookup = broker_lookup_ensure(w->loop, w->tenant, w->msg->topic);
}

void broker_match_prepare(struct broker_waiting *w)
{
    if (unlikely(stores_index_state_get(w->loop->stores) == STORES_INDEX_PARTIAL) && may_look_up(w))
        lookup_ensure(w);
}

/* The index has lost a range while these messages waited. They should not take a round trip each. */
static void look_up_all(struct broker_publisher *publisher)
{
    list_each_item (w, &publisher->queue, struct broker_waiting, link) {
        if (!may_look_up(w))
            return;
        lookup_ensure(w);
    }
}

static bool waits_for_large_lookup(const struct broker_waiting *w)
{
    return w->lookup && w->lookup->is_large && !w->lookup->is_done;
}

/* They were admitted as ordinary messages. From now on they delay only their own publisher. */
static void charge_as_broadcasts(struct broker_publisher *publisher)
{
    list_each_item (w, &publisher->queue, struct broker_waiting, link) {
        struct broker_publishing p = broker_publishing_resume(w);
        if (w->conn && w->broadcast_cost == 0 && waits_for_large_lookup(w))
            broker_admission_begin_broadcast(&p, STORES_STEP_RECEIVERS);
    }
}

/* ---- the end of the wait ---- */

/* Without a quorum the index stays behind. Local sensors and displays should then work without delay. */
static bool is_wait_useless_for_qos0(const struct broker_waiting *w, enum stores_index_state index)
{
    struct broker_loop *l = w->loop;
    usec_t since = w->started_at;
    if (index == STORES_INDEX_PARTIAL && broker_lookup_check_failing(l, w->tenant, w->msg->topic))
        return true;

    if (index == STORES_INDEX_BEHIND) {
        if (l->publish.match.behind_since == 0)
            l->publish.match.behind_since = broker_loop_now(l);
        since = usec_min(since, l->publish.match.behind_since);
    }
    return usec_until(since, broker_loop_now(l)) >= CONTACT_PUBLISH_USEC;
}

enum broker_match_verdict broker_match_decide(struct broker_waiting *w)
{
    struct broker_loop *l = w->loop;
    if (broker_match_is_possible(l, w->conn))
        return BROKER_MATCH_INDEX;

    enum stores_index_state index = stores_index_state_get(l->stores);
    if (index == STORES_INDEX_PARTIAL && !w->lookup)
        look_up_all(w->publisher);

    bool is_present = !w->conn || !broker_contact_is_absent(l);
    bool is_answered = w->lookup && w->lookup->is_done;
    if (is_present && is_answered && w->lookup->index)
        return BROKER_MATCH_LOOKUP;
    if (is_present && waits_for_large_lookup(w)) {
        charge_as_broadcasts(w->publisher);
        return BROKER_MATCH_WAIT_LONG;
    }

    bool has_lookup_failed = is_answered && !w->lookup->index && index == STORES_INDEX_PARTIAL;
    if (w->qos == 0 && (has_lookup_failed || is_wait_useless_for_qos0(w, index)))
        return BROKER_MATCH_STALE_INDEX;
    if (w->qos > 0 && (has_lookup_failed || broker_contact_is_overdue(l, w->started_at)))
        return BROKER_MATCH_FAIL;
    return BROKER_MATCH_WAIT;
}
