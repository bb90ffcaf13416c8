/* Nothing arrives that is not due: not twice, expired, after an UNSUBSCRIBE or against the options of a
 * subscription.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* A message that waited in the node when the UNSUBACK left follows it at once, if nothing is before it. */
#define BUFFERED_USEC (500 * USEC_MSEC)
#define EXPIRY_SLACK_USEC (2 * USEC_SEC)
#define STALE_INDEX_USEC (10 * USEC_SEC)
#define CLOCK_ERROR_USEC (500 * USEC_MSEC) /* between two nodes */

#define REPORT(m, d, kind, what)                                                                   \
    model_report((m), (d)->line->at, (kind), "%s gets message %u on %s, %s", (d)->line->client,    \
                 (d)->line->message, (d)->line->topic, (what))

static uint32_t min_qos(uint32_t a, uint32_t b)
{
    return a < b ? a : b;
}

/* The last moment at which a node may still route the message. */
static usec_t routed_until(const struct model *m, const struct message *msg)
{
    bool is_prompt = msg->send_count == 1 && is_healthy(m, msg->effect);
    return is_prompt ? usec_add(msg->effect.until, MODEL_PROMPT_USEC)
                     : next_quiet(m, msg->effect.until);
}

/* DIFFERENCES, "From mosquitto": a message takes effect "in order with the other packets of its client". */
static bool follows_own_unsubscribe(const struct subscription *sub, const struct message *msg)
{
    return sub->unsubscribe && sub->unsubscribe->connection == msg->line->connection &&
           sub->unsubscribe < msg->line;
}

/* Tells whether the subscription may have existed when the message came, or may have asked for it. */
static bool may_explain(const struct model *m, const struct subscription *sub,
                        const struct delivery *d)
{
    const struct message *msg = d->message;
    if (sub->group != d->group || sub->possible.from > d->line->at ||
        !filter_matches(sub->filter, d->line->topic))
        return false;

    /* The retained messages for a SUBSCRIBE go on when another one replaces it. */
    if (d->may_be_copy && d->line->retain && sub->line->handling != 2)
        return msg->effect.from <= sub->unsubscribed_at;

    /* GUARANTEES, "Shared subscriptions": the backlog is "for all members, also for new ones". */
    if (d->group || d->may_be_copy)
        return msg->effect.from <= sub->possible.until;

    /* LIMITS, "Links that fail": a message "can reach a persistent session that has just unsubscribed". With
     * QoS 1 or 2, this needs the late route of a SUBSCRIBE that an earlier connection has left unanswered. */
    struct span possible = sub->possible;
    bool may_be_late = sub->connection != d->connection && sub->certain.from == USEC_NEVER;
    if ((msg->line->qos == 0 || may_be_late) && is_persistent(d->connection) &&
        !is_healthy(m, msg->effect))
        possible.until = usec_add(possible.until, STALE_INDEX_USEC);
    return spans_meet(possible, (struct span){msg->effect.from, routed_until(m, msg)}) &&
           !follows_own_unsubscribe(sub, msg);
}

static bool has_qos_of(const struct subscription *sub, const struct delivery *d)
{
    /* QUEUES, "Reading": a queue delivers "with the reader's QoS, at most 1". */
    if (d->group && d->group->declared_at != USEC_NEVER)
        return d->line->qos == min_qos(sub->line->qos, 1);
    return d->line->qos == min_qos(sub->line->qos, d->message->line->qos) ||
           (d->may_be_copy && d->line->qos == 0);
}

/* Tells whether a matching subscription of the client has ended before the delivery. */
static bool is_behind_change(const struct delivery *d)
{
    array_each (sub, d->connection->client->subscriptions)
        if ((sub->connection->session == d->connection->session || d->connection->is_present) &&
            sub->possible.until <= d->line->at && filter_matches(sub->filter, d->line->topic))
            return true;
    return false;
}

/* With overlapping subscriptions, each option may come from another one. */
static void check_subscription(struct model *m, const struct delivery *d)
{
    const struct history_line *sent = d->message->line;
    bool is_own = d->message->connection->client == d->connection->client && !is_will(d->message);
    bool has_sub = false, is_wanted = false, has_qos = false;
    bool has_flag = false, has_identifier = d->line->identifier == 0;

    array_each (sub, d->connection->client->subscriptions) {
        if (!may_explain(m, sub, d))
            continue;
        has_sub = true;
        is_wanted |= !is_own || !sub->line->no_local;
        has_qos |= has_qos_of(sub, d);
        has_identifier |= sub->line->identifier == d->line->identifier;
        has_flag |= d->line->retain == (sent->retain && sub->line->as_published) ||
                    (d->may_be_copy && d->line->retain && sub->line->handling != 2);
    }

    /* MQTT-3.10.4-2 and MQTT-3.8.4-3 also hold for the copy that corrects a picture. */
    if (!has_sub && is_behind_change(d) &&
        has_fault_named(m, "salvage", (struct span){0, d->line->at}))
        REPORT(m, d, "after UNSUBSCRIBE: salvaged routes", "for a subscription that it has ended");
    else if (!has_sub)
        REPORT(m, d,
               d->group && d->line->qos == 0 ? "not subscribed: group, QoS 0" : "not subscribed",
               "to which it has no subscription");
    else if (!is_wanted)
        REPORT(m, d, "wrong options: No Local", "which it has sent itself (MQTT-3.8.3-3)");
    else if (!has_qos)
        REPORT(m, d, "wrong options: QoS", "with another QoS (MQTT-3.8.4-8)");
    else if (!has_flag)
        REPORT(m, d, "wrong options: RETAIN", "with the wrong RETAIN (MQTT 5, 3.3.1.3)");
    else if (!has_identifier)
        REPORT(m, d, "wrong options: identifier", "with a wrong Subscription Identifier");
}

/* MQTT-3.10.4-2: the server adds no new message after an UNSUBSCRIBE. */
static void check_unsubscribed(struct model *m, const struct delivery *d)
{
    const struct connection *c = d->connection;
    usec_t until = 0;
    array_each (sub, c->client->subscriptions)
        if (sub->possible.from <= d->line->at && filter_matches(sub->filter, d->line->topic))
            until = usec_max(until, sub->possible.until);

    bool is_late = until > c->accepted_at && usec_until(until, d->line->at) > BUFFERED_USEC;
    if (is_late && d->may_be_copy && d->line->qos == 0 && d->idle_usec > BUFFERED_USEC &&
        !c->has_stalled && is_healthy(m, (struct span){until, d->line->at}))
        REPORT(m, d, "after UNSUBSCRIBE: retained copy", "long after its UNSUBACK");
}

/* MQTT-3.3.2-5. A message whose delivery has begun must still be completed. */
static void check_expiry(struct model *m, const struct delivery *d)
{
    const struct message *msg = d->message;
    usec_t expired_at = usec_add(routed_until(m, msg), msg->line->expiry * USEC_SEC);
    if (msg->line->expiry > 0 && !d->line->dup &&
        d->connection->connect->at > usec_add(expired_at, EXPIRY_SLACK_USEC))
        REPORT(m, d, "expired", "which has expired");
}

/* The story is about the publisher. */
static void report_late(struct model *m, const struct delivery *d)
{
    struct focus before = m->focus;
    const struct client *publisher = d->message->connection->client;
    m->focus = (struct focus){.client = publisher, .message = d->message};
    REPORT(m, d, "late message", "which its publisher has left at a node that hung");
    m->focus = before;
}

static void check_effect(struct model *m, const struct delivery *d)
{
    const struct message *msg = d->message;
    const struct connection *c = msg->connection;
    if (!is_will(msg)) {
        if (msg->is_impossible)
            REPORT(m, d, "refused but delivered", "which was refused");
        else if (msg->send_count == 1 && is_left_behind(m, msg))
            report_late(m, d);
    } else if (msg->is_impossible && c->disconnect) {
        REPORT(m, d, "false will: after DISCONNECT", "the will of a client that said DISCONNECT");
    } else if (!c->session &&
               intervened_at(m, c->client, HISTORY_DELETE, life_of(c)) != USEC_NEVER) {
        if (msg->is_impossible)
            REPORT(m, d, "false will: refused, as its session is deleted", "which had no CONNACK");
    } else if (msg->is_impossible || d->line->at < msg->effect.from) {
        REPORT(m, d, "false will", "the will of a client that is connected, or was back in time");
    }
}

/* ---- repetitions ---- */

static bool is_exactly_once(const struct delivery *d, const struct delivery *first)
{
    /* GUARANTEES, "The rule": "QoS 2 arrives exactly once if publisher and subscriber have persistent
     * sessions. For a clean subscriber, a repeated publish is recognised among the last 65,536." */
    const struct message *msg = d->message;
    return d->line->qos == 2 && first->line->qos == 2 &&
           msg->connection->session == msg->last_connection->session &&
           d->connection->session == first->connection->session;
}

static const struct delivery *first_delivery_to(const struct message *msg,
                                                const struct client *client)
{
    array_each (d, msg->deliveries)
        if (d->connection->client == client)
            return d;
    return NULL;
}

static bool follows_will(const struct delivery *copy)
{
    const struct delivery *last = NULL;
    array_each (d, copy->connection->deliveries)
        if (d->line < copy->line && d->line->topic == copy->line->topic)
            last = d;
    return last && last->message && is_will(last->message);
}

/* LIMITS, "The last retained message": the node repeats the stored message if an older one may have followed
 * it. The session has got it before, or a late will or another client's, or it has changed its
 * connection while the message was on its way. */
static bool may_need_copy(const struct delivery *copy)
{
    const struct client *client = copy->connection->client;
    struct span way = {usec_until(CLOCK_ERROR_USEC, copy->message->effect.from), copy->line->at};
    for (const struct connection *c = client->first; c; c = c->next) {
        struct span opening = {c->connect->at, usec_min(c->accepted_at, c->ended_at)};
        if (span_has(way, c->ended_at) || /* it may have left what it was sent unread */
            spans_meet((struct span){way.from, copy->message->effect.until}, opening))
            return true;
    }
    return copy != first_delivery_to(copy->message, client) || follows_will(copy) ||
           has_rival(copy->message, way);
}

static void check_repetition(struct model *m, const struct delivery *d,
                             const struct delivery *first)
{
    const struct message *msg = d->message;
    struct span between = {msg->effect.from, d->line->at};
    bool is_same_connection = d->connection == first->connection;

    /* DIFFERENCES, "Subscriptions and sessions": "When a leader with slow links changes, a clean session can
     * get a will twice". */
    if (is_will(msg) && !is_persistent(d->connection) && !is_healthy(m, between))
        return;

    if (first->may_be_copy) {
        if (is_same_connection && !first->line->retain && msg->send_count == 1 &&
            d->line->qos > 0 && is_persistent(d->connection) && first->line->qos == 0 &&
            is_healthy(m, between) && !may_need_copy(first))
            REPORT(m, d,
                   msg->answered_at > first->line->at && !is_will(msg)
                       ? "twice: copy of a message on its way"
                       : "twice: copy before the original",
                   "after a copy of it with QoS 0");
    } else if (is_exactly_once(d, first) && !may_be_interrupted(m, first, d->line->at) &&
               !may_be_refused_unseen(m, msg)) {
        REPORT(m, d, msg->send_count > 1 ? "twice: QoS 2, repeated publish" : "twice: QoS 2",
               "a second time");
    } else if (is_will(msg) && is_same_connection) {
        REPORT(m, d, "twice: will", "a second time");
    } else if (msg->send_count == 1 && is_healthy(m, between) &&
               (is_same_connection || first->line->qos == 0)) {
        /* GUARANTEES, "The rule": "The broker duplicates no published message while no node or connection fails". */
        REPORT(m, d, is_will(msg) ? "twice: will, at the next connection" : "twice",
               "a second time, although nothing has failed");
    } else if (msg->send_count == 1 && is_healthy(m, between) && is_settled(m, first)) {
        /* CLIENTS, "Messages in flight": "Each acknowledgement counts by itself". */
        REPORT(m, d, "twice: acknowledged", "although it has acknowledged it");
    }
}

static void check_repetitions(struct model *m, const struct delivery *d)
{
    if (d->group || d->may_be_copy)
        return;
    array_each (first, d->message->deliveries) {
        if (first == d)
            break;
        if (first->connection->client == d->connection->client)
            check_repetition(m, d, first);
    }
}

void check_unwanted(struct model *m)
{
    array_each (msg, m->messages)
        array_each (d, msg->deliveries) {
            m->focus = (struct focus){
                .client = d->connection->client, .topic = msg->topic, .message = msg};
            check_effect(m, d);
            check_subscription(m, d);
            check_unsubscribed(m, d);
            check_expiry(m, d);
            check_repetitions(m, d);
        }
}
