/* A session gets the messages of one publisher, topic and QoS in their order, and a will before the birth
 * of the next connection.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* The first time that this client has got the message live, or NULL. GUARANTEES, "The rule": "a QoS 1
 * duplicate can follow later messages". */
static const struct delivery *first_delivery(const struct message *msg, const struct client *client)
{
    array_each (d, msg->deliveries)
        if (d->connection->client == client)
            return d->group || d->may_be_copy ? NULL : d;
    return NULL;
}

static bool is_earlier(const struct connection *early, const struct connection *late)
{
    if (early->session)
        return early->connect < late->connect;
    return late->session && early->rival_until < late->connect->at;
}

static bool has_prompt_connack(const struct connection *c)
{
    return c->accepted_at < c->connect->at + MODEL_PROMPT_USEC;
}

/* Tells whether `early` has to come before `late`, which is of the same client and topic. */
static bool must_precede(const struct model *m, const struct message *early,
                         const struct message *late)
{
    /* LIMITS, "Links that fail": the wills of a node that is cut off are published, even if it "still has
     * their clients". */
    if (is_will(late))
        return !is_will(early) &&
               !is_concerned(m, early->connection->connect->node, early->effect) &&
               early->connection == late->connection && early->line->qos == late->line->qos &&
               early->answered_at != USEC_NEVER && early->send_count == 1;

    /* GUARANTEES, "The picture of a connected application": "A will comes before the birth of the next
     * connection. The CONNACK waits up to 9 seconds for the will." Only after that time can messages
     * without RETAIN pass it. */
    if (is_will(early))
        return (late->line->retain || has_prompt_connack(late->connection)) &&
               early->line->delay == 0 && is_earlier(early->connection, late->connection);

    if (early->connection != late->connection &&
        early->connection->rival_until > late->connection->connect->at)
        return false;

    /* GUARANTEES, "The rule": a publisher reconnects while a node "has a sick network". That node need not be its
     * own. */
    bool is_open = early->answered_at > late->connection->connect->at;
    if (early->connection != late->connection && is_open &&
        has_faulty_network(m, (struct span){early->line->at, late->line->at}))
        return false;

    return early->line < late->line && early->line->qos == late->line->qos &&
           (!may_be_late(m, early) || is_left_behind(m, early));
}

/* DIFFERENCES, "Delivery": after the failure of its node, a session "can get an expired message
 * that this node had skipped". */
static bool may_have_been_skipped(const struct model *m, const struct delivery *d)
{
    return d->line->dup && may_have_expired(d->message, d->line->at) &&
           !is_healthy(m, (struct span){d->message->effect.from, d->line->at});
}

/* The first PUBLISH may have come before the subscription or to a full queue, or may have expired or been purged.
 * With QoS 0, it may have been lost with a connection. The client then gets only the duplicate. */
static bool may_be_duplicate(const struct model *m, const struct delivery *d)
{
    const struct message *msg = d->message;

    /* In a failure, the node repeats a message whose answer it has lost. A queue recognises QoS 2, unless it
     * has dropped the first attempt. */
    bool may_be_stored_again = msg->line->qos == 1 || (msg->line->qos == 2 && m->queue_limit != 0);
    bool is_repeated = msg->send_count > 1 || (may_be_stored_again && !is_healthy(m, msg->effect));
    bool is_of_earlier_connection =
        d->connection->is_present && msg->effect.from < d->connection->connect->at;
    if (d->line->qos == 0)
        return msg->send_count > 1 || (is_repeated && is_of_earlier_connection);
    if (m->queue_limit != 0 || may_have_expired(msg, d->line->at) ||
        may_be_purged(m, d->connection->client, (struct span){msg->effect.from, d->line->at}))
        return is_repeated || may_have_been_skipped(m, d);

    bool is_own = d->connection->client == msg->connection->client;
    array_each (sub, d->connection->client->subscriptions)
        if (span_covers(sub->certain, msg->effect) && !(is_own && sub->line->no_local) &&
            !sub->group && sub->line->qos >= d->line->qos &&
            filter_matches(sub->filter, d->line->topic))
            return false;
    return is_repeated;
}

/* LIMITS, "Links that fail": publishers stop waiting for a node that has failed, and its remaining subscribers "can
 * get the messages of two connections of a publisher in the wrong order". */
static bool may_be_passed(const struct model *m, const struct delivery *d,
                          const struct message *late)
{
    const struct connection *c = d->connection;
    const struct span way = {d->message->effect.from, d->line->at};
    bool may_remain =
        d->line->qos == 0 || (c->will && may_still_be_sick(m, c->connect->node, d->line->at));
    return may_remain && !is_persistent(c) && is_concerned(m, c->connect->node, way) &&
           (is_will(d->message) || is_will(late) || d->message->connection != late->connection);
}

static void report(struct model *m, const struct delivery *d, const struct delivery *before)
{
    const struct message *early = d->message, *late = before->message;
    const char *kind = is_will(early)                          ? "order: will after birth"
                       : early->connection != late->connection ? "order: next connection passes"
                       : early->send_count > 1                 ? "order: repeated publish"
                                                               : "order";
    if (is_will(early) && !early->connection->session)
        kind = "order: will without CONNACK after birth";
    else if (is_will(early) && early->line->qos == 0 && !is_healthy(m, early->effect))
        kind = "order: will of QoS 0 after birth, failure";
    if (is_left_behind(m, early))
        kind = "order: late message";
    m->focus.message = early;
    model_report(m, d->line->at, kind, "%s gets message %u on %s after %u", d->line->client,
                 early->line->message, early->topic->name, late->line->message);
}

static void check_stream(struct model *m, const struct client *client, const struct topic *topic)
{
    ARRAY(const struct delivery) firsts = {0};
    m->focus = (struct focus){.client = client, .topic = topic};
    array_each (msg, topic->messages) {
        const struct delivery *d = first_delivery(msg, client);
        if (d && !may_be_duplicate(m, d))
            array_add(m, firsts, d);
    }

    array_each (d, firsts)
        array_each (before, firsts)
            if (before->line < d->line && before->line->qos == d->line->qos &&
                before->message->connection->client == d->message->connection->client &&
                before->connection->session == d->connection->session &&
                must_precede(m, d->message, before->message) &&
                !may_be_passed(m, d, before->message))
                report(m, d, before);
}

static bool is_stored_before(const struct message *early, const struct message *late)
{
    if (early->answered_at < late->effect.from)
        return true;
    return early->connection == late->connection &&
           !has_rival(early, (struct span){early->effect.from, late->effect.until});
}

/* The order also holds for the retained message that a SUBSCRIBE has asked for. */
static void check_copy(struct model *m, const struct delivery *copy)
{
    const struct message *early = copy->message;
    if (is_will(early) || early->send_count > 1)
        return;

    /* FIRMWARE, "Settings for a device that sleeps": "Retained messages pass the queued messages of QoS 0". The
     * previous connection may have returned this one to the queue. */
    bool is_of_previous = copy->asked_at < copy->connection->connect->at;
    if (is_of_previous && copy->line->qos == 0)
        return;

    const char *kind =
        is_of_previous ? "order: retained copy, previous connection" : "order: retained copy";
    m->focus =
        (struct focus){.client = copy->connection->client, .topic = early->topic, .message = early};
    array_each (late, early->topic->messages) {
        if (late->line <= early->line || !late->line->retain || !is_stored_before(early, late))
            continue;
        array_each (d, late->deliveries)
            if (d->connection == copy->connection && d->line < copy->line &&
                d->line->qos == copy->line->qos)
                model_report(m, copy->line->at, kind,
                             "%s gets the retained message %u on %s after %u", d->line->client,
                             early->line->message, early->topic->name, late->line->message);
    }
}

void check_order(struct model *m)
{
    array_each (c, m->connections)
        array_each (d, c->deliveries)
            if (d->asked_at != USEC_NEVER)
                check_copy(m, d);

    array_each (client, m->clients)
        if (client->subscriptions.count > 0)
            array_each (topic, m->topics)
                check_stream(m, client, topic);
}
