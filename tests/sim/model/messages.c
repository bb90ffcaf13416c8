/* Derives whether and when each message takes effect, and by which way it has reached a client.
 * SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

#define HEADER_BYTES_MAX 64              /* of a PUBLISH, beside its topic and payload */
#define STORE_USEC_MAX (200 * USEC_MSEC) /* for one message, with tiny tables */
#define DISCONNECT_WITH_WILL 4

bool may_have_expired(const struct message *msg, usec_t at)
{
    /* The interval counts in whole seconds. */
    return msg->line->expiry > 0 && at >= msg->effect.from + (msg->line->expiry - 1) * USEC_SEC;
}

bool may_be_too_large(const struct message *msg, const struct client *client)
{
    size_t size = msg->line->size + strlen(msg->topic->name) + HEADER_BYTES_MAX;
    for (const struct connection *c = client->first; c && size > 2 * HEADER_BYTES_MAX; c = c->next)
        if (c->connect->size != 0 && size > c->connect->size)
            return true;
    return false;
}

/* GUARANTEES, "The rule": "A publisher reconnects while a node hangs, is cut off or has a sick network.
 * A message that it has sent without an acknowledgement can arrive late." */
bool may_be_late(const struct model *m, const struct message *msg)
{
    const struct connection *c = msg->connection;
    bool is_acknowledged_there = msg->answered_at != USEC_NEVER && msg->send_count == 1;
    if (is_will(msg) || is_acknowledged_there || c->ended_at == USEC_NEVER)
        return false;

    /* The node may fail while it still works on the packets of a connection that has ended. Only a CONNACK
     * shows the end of that, not an attempt that the client has given up. */
    const struct connection *next = c->next;
    while (next && next->next && next->accepted_at == USEC_NEVER)
        next = next->next;
    usec_t until = next ? usec_min(next->accepted_at, next->ended_at) : c->ended_at;
    return is_concerned(m, c->connect->node,
                        (struct span){msg->line->at, usec_max(until, c->ended_at)});
}

/* ARCHITECTURE, "Late messages": after a hang, a node drops the unacknowledged messages of clients that have
 * moved. It lists the cases in which one still comes late. */
bool is_left_behind(const struct model *m, const struct message *msg)
{
    const struct connection *c = msg->connection, *next = c->next;
    while (next && next->accepted_at == USEC_NEVER)
        next = next->next;
    if (!next || is_will(msg) || msg->line->retain)
        return false;

    const struct fault *f = only_hang(m, c->connect->node, msg->line->at);
    return f && usec_add(c->accepted_at, MODEL_PROMPT_USEC) < f->line->at &&
           usec_add(next->accepted_at, MODEL_PROMPT_USEC) < f->ended_at;
}

/* GUARANTEES, "The rule": "A restore can repeat or lose a QoS 2 message whose exchange it interrupts." */
bool may_be_interrupted(const struct model *m, const struct delivery *d, usec_t until)
{
    /* LIMITS, "Backups": "A publisher that repeats a QoS 2 message from before the restore creates a duplicate." */
    if (d->message->send_count > 1 && has_fault_named(m, "restore", d->message->effect))
        return true;

    usec_t done_at = usec_add(d->acknowledged_at, MODEL_PROMPT_USEC);
    return (done_at > d->connection->ended_at || d->line->dup) &&
           has_fault_named(m, "restore", (struct span){d->line->at, until});
}

/* GUARANTEES, "The rule": "A refused message that the publisher sends again is a new one". */
bool may_be_refused_unseen(const struct model *m, const struct message *msg)
{
    return msg->send_count > 1 && msg->connection->connect->version == 5 &&
           may_have_full_queues(m, msg->effect);
}

bool has_rival(const struct message *msg, struct span s)
{
    array_each (other, msg->topic->messages)
        if (other->line->retain && other->connection->client != msg->connection->client &&
            spans_meet(other->effect, s))
            return true;
    return false;
}

/* An operator may delete the session of a client that has closed, while its last packets still wait. */
static bool may_be_deleted_midway(const struct model *m, const struct connection *c)
{
    return c->last_packet_count > 0 && c->ended_at != USEC_NEVER &&
           intervened_at(m, c->client, HISTORY_DELETE, end_at_broker(m, c)) != USEC_NEVER;
}

/* A client that stays, or that leaves with DISCONNECT, has given the node all that it has sent before. */
static bool has_reached_node(const struct model *m, const struct message *msg, usec_t settled)
{
    const struct connection *c = msg->last_connection;
    if (!c->session || c->has_stalled || msg->send_count > 1)
        return false;
    return c->ended_at > settled ||
           (c->disconnect && c->ending == ENDING_CLOSED && !may_be_deleted_midway(m, c));
}

/* GUARANTEES, "Overload": a packet waits for those before it. No answer shows when a burst of messages with
 * QoS 0 is through, but a delivery does. */
static usec_t burst_until(const struct message *msg)
{
    struct connection *c = msg->last_connection;
    if (msg->line->qos == 0)
        c->stored_until = usec_max(c->stored_until, msg->line->at) + STORE_USEC_MAX;
    if (msg->deliveries.count == 0)
        return c->stored_until;

    /* The first receiver may have got it before it was stored for the others. */
    usec_t delivered_at = msg->deliveries.at[0]->line->at;
    usec_t until = usec_min(c->stored_until, delivered_at);
    c->stored_until = usec_min(c->stored_until, delivered_at + MODEL_PROMPT_USEC);
    return until;
}

/* A packet without an answer shows that the node was behind when its client left. So the messages behind it, and
 * those just before it, may wait long. The CONNACK of the next connection shows that the node is through.
 * Returns 0 for other messages. */
static usec_t backlog_until(const struct model *m, const struct message *msg)
{
    const struct connection *c = msg->last_connection;
    if (c->ended_at == USEC_NEVER || !has_open_requests(c) ||
        usec_add(turn_at(c, msg->line->at), MODEL_PROMPT_USEC) < c->ended_at)
        return 0;

    usec_t until = next_quiet(m, c->ended_at);
    for (const struct connection *next = c->next; next; next = next->next)
        until = usec_min(until, next->accepted_at);
    return until;
}

static void publish_derive(const struct model *m, struct message *msg)
{
    usec_t sent_at = msg->line->at;
    if (msg->answered_at != USEC_NEVER) {
        msg->effect = (struct span){sent_at, msg->answered_at};
        msg->is_certain = !msg->is_refused;
        /* DIFFERENCES, "Publishing": "When a publish fails although a subscriber has the message or may
         * still get it, the broker does not refuse it." */
        msg->is_impossible = msg->is_refused && msg->send_count == 1;

        /* QUEUES, "A full queue": it can reach other subscribers if "it was on its way before the queue
         * reached 80 %". */
        if (may_have_full_queues(m, msg->effect))
            msg->is_impossible = false;
        return;
    }

    /* GUARANTEES, "The rule": "QoS 0 can be lost under overload, or when a node fails". */
    usec_t last_sent_at = msg->send_count == 1 ? sent_at : msg->last_connection->ended_at;
    msg->effect =
        (struct span){sent_at, settled_at(m, turn_at(msg->last_connection, last_sent_at))};
    msg->effect.until = usec_max(msg->effect.until, burst_until(msg));
    msg->effect.until = usec_max(msg->effect.until, backlog_until(m, msg));
    msg->is_certain = is_healthy(m, msg->effect) && has_reached_node(m, msg, msg->effect.until);
}

static bool may_be_sent_away(const struct model *m, struct span served)
{
    return has_fault_named(m, "stop", served) || has_fault_named(m, "halt", served) ||
           has_fault_named(m, "drain", served) || has_fault_named(m, "rebalance", served);
}

/* MQTT-3.1.2-8, and MQTT-3.1.3-9 for the Will Delay Interval. */
static void will_derive(const struct model *m, struct message *will)
{
    const struct connection *c = will->connection, *next = c->next;
    struct span end = end_at_broker(m, c);
    usec_t delay = usec_min(will->line->delay, c->connect->expiry) * USEC_SEC;

    /* A Clean Start or the operator ends the session, and so the delay. */
    usec_t from = usec_add(end.from, usec_until(USEC_SEC, delay));
    for (const struct connection *later = next; later; later = later->next)
        if (later->connect->clean || !later->session || !later->is_present)
            from = usec_min(from, usec_max(end.from, later->connect->at));
    struct span onward = {end.from, USEC_NEVER};
    from = usec_min(from, usec_max(end.from, intervened_at(m, c->client, HISTORY_DELETE, onward)));
    will->effect = (struct span){from, settled_at(m, usec_add(end.until, delay))};

    bool is_withdrawn = c->disconnect && c->disconnect->code != DISCONNECT_WITH_WILL;
    bool is_orderly = c->ending == ENDING_CLOSED &&
                      end.from == (c->disconnect ? c->disconnect->at : 0) &&
                      !may_be_deleted_midway(m, c);
    bool has_returned = delay > 0 && next && next->is_present && next->accepted_at < from;
    bool may_return = delay > 0 && next && next->connect->at <= will->effect.until;
    bool is_calm = is_healthy(m, (struct span){end.from, will->effect.until});

    /* DIFFERENCES, "Subscriptions and sessions", lets the node discard what came before the CONNACK. */
    will->is_impossible = from == USEC_NEVER || (c->code != 0 && !c->session) ||
                          (is_calm && (has_returned || (is_withdrawn && is_orderly && c->session)));

    /* GUARANTEES, "The picture of a connected application": at a stop or a drain, the will of a persistent
     * session "waits 30 seconds for the client". */
    bool may_wait =
        is_persistent(c) && may_be_sent_away(m, (struct span){c->connect->at, end.until});

    /* QUEUES, "A full queue": "Nobody can repeat a will". It may be dropped and counted. */
    bool may_be_dropped = may_have_full_queues(m, will->effect);
    will->is_certain = c->session && !is_withdrawn && !may_return && !may_wait && !may_be_dropped &&
                       will->effect.until <= m->ended_at && (will->line->qos > 0 || is_calm);
}

/* ---- deliveries ---- */

static struct group *group_of(const struct delivery *d)
{
    struct group *group = NULL;
    array_each (sub, d->connection->client->subscriptions)
        if (sub->group && sub->line->at <= d->line->at &&
            filter_matches(sub->filter, d->line->topic))
            group = sub->group;
    return group;
}

/* A copy has RETAIN if a SUBSCRIBE has asked for it. GUARANTEES, "The picture of a connected application",
 * allows another one: "the subscriber gets the stored one again with QoS 0". */
static bool may_be_copy(const struct delivery *d)
{
    if (d->group || (d->message && !d->message->line->retain))
        return false;
    if (d->line->qos == 0)
        return true;

    array_each (sub, d->connection->client->subscriptions)
        if (d->line->retain && sub->line->handling != 2 && sub->line->at <= d->line->at &&
            filter_matches(sub->filter, d->line->topic))
            return true;
    return false;
}

/* MQTT 5, section 3.3.1.3: without Retain As Published, only a message for a SUBSCRIBE has RETAIN. */
static usec_t asked_at(const struct delivery *d)
{
    const struct connection *first = d->connection; /* of its session */
    usec_t at = USEC_NEVER;
    if (!d->may_be_copy || !d->line->retain || d->line->dup || !d->message)
        return at;

    while (first->previous && (first->is_present || !first->session))
        first = first->previous;
    array_each (sub, d->connection->client->subscriptions) {
        if (sub->line < first->connect || sub->line > d->line ||
            !filter_matches(sub->filter, d->line->topic))
            continue;
        if (sub->line->as_published)
            return USEC_NEVER;
        at = usec_min(at, sub->line->at);
    }
    return at;
}

void messages_derive(struct model *m)
{
    array_each (msg, m->messages) {
        if (is_will(msg))
            will_derive(m, msg);
        else
            publish_derive(m, msg);
    }

    array_each (c, m->connections)
        array_each (d, c->deliveries) {
            d->group = group_of(d);
            d->may_be_copy = may_be_copy(d);
            d->asked_at = asked_at(d);
        }
}

bool is_settled(const struct model *m, const struct delivery *d)
{
    usec_t done_at = d->line->qos == 0 ? d->line->at : turn_at(d->connection, d->acknowledged_at);
    usec_t at = usec_add(done_at, MODEL_PROMPT_USEC);
    bool is_back_in_queue = d->is_returned && d->group && d->group->declared_at != USEC_NEVER;
    return !is_back_in_queue && at < d->connection->ended_at && !d->connection->has_stalled &&
           is_healthy(m, (struct span){d->message->effect.from, at});
}
