/* Whenever the cluster is quiet, each topic has its last retained message, and the subscribers have the same.
 * SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

#define COPIES_MAX 500 /* half of the limit for QoS 0 */
#define BURST_USEC (10 * USEC_SEC)

/* One topic at one moment. */
struct state {
    const struct topic *topic;
    usec_t at;
    const struct message *stored; /* NULL: none */
};

static bool is_write(const struct message *msg, usec_t until)
{
    return msg->line->retain && !msg->is_impossible && msg->effect.from <= until;
}

static uint32_t number_of(const struct message *msg)
{
    return msg ? msg->line->message : 0;
}

/* ---- the store ---- */

/* Tells whether its client has repeated an earlier write of QoS 1, which it must then replace once more. */
static bool follows_duplicate(const struct message *msg)
{
    array_each (early, msg->topic->messages)
        if (early->line < msg->line && early->line->qos == 1 && early->line->retain &&
            early->connection->client == msg->connection->client &&
            early->last_connection->connect > msg->connection->connect)
            return true;
    return false;
}

/* A repeated publish of QoS 2 has no second effect, so its first delivery shows when it had the one. */
static usec_t written_until(const struct model *m, const struct message *msg)
{
    if (msg->line->qos == 2 && msg->send_count > 1 && msg->deliveries.count > 0 &&
        !follows_duplicate(msg) && msg->connection->session == msg->last_connection->session)
        return usec_min(msg->effect.until, settled_at(m, msg->deliveries.at[0]->line->at));

    /* LIMITS, "The last retained message": "The store can take a message after its publish has failed." */
    return msg->send_count > 1 && may_be_late(m, msg) ? next_quiet(m, msg->effect.until)
                                                      : msg->effect.until;
}

/* Both are of one client. */
static bool precedes_in_client(const struct model *m, const struct message *a,
                               const struct message *b)
{
    const struct connection *early = a->connection, *late = b->connection;

    /* MQTT 5, section 4.3.2: a receiver cannot tell a repetition of QoS 1 from a new message. */
    bool is_repeated_behind = a->line < b->line && b->answered_at != USEC_NEVER;
    const struct connection *writer =
        b->line->qos == 2 && !is_repeated_behind ? b->connection : b->last_connection;
    bool is_written_again =
        a->line->qos == 1 || (a->line->qos == 2 && b->line->qos == 0 && follows_duplicate(a));
    if (is_written_again && a->last_connection->connect > writer->connect)
        return false;
    if (early == late)
        return !is_will(a) && (is_will(b) ? a->answered_at != USEC_NEVER && a->send_count == 1
                                          : a->line < b->line && !may_be_late(m, a));
    if (early->connect > late->connect || !late->session)
        return false;
    if (!early->session)
        return a->send_count == 1 && early->rival_until < late->connect->at;

    /* GUARANTEES, "The picture of a connected application": "A will comes before the birth of the next connection." */
    return is_will(a) ? a->line->delay == 0 && !is_will(b) : !may_be_late(m, a);
}

static bool precedes(const struct model *m, const struct message *a, const struct message *b)
{
    if (written_until(m, a) < b->effect.from)
        return true;
    return a->connection->client == b->connection->client && precedes_in_client(m, a, b);
}

/* Returns a message that has certainly replaced this one, or NULL. */
static const struct message *replacement_of(const struct model *m, const struct state *s,
                                            const struct message *msg)
{
    array_each (later, s->topic->messages) {
        /* GUARANTEES, "The picture of a connected application": "A late will does not replace" others. */
        bool may_yield = is_will(later) && !is_healthy(m, later->effect);
        if (later != msg && is_write(later, s->at) && later->is_certain && !may_yield &&
            later->effect.until <= s->at && (msg ? precedes(m, msg, later) : later->line->size > 0))
            return later;
    }
    return NULL;
}

/* API, `DELETE /retain`: "removes retained messages that are older than that". */
static bool may_be_gone(const struct model *m, const struct message *msg, usec_t at)
{
    return may_have_expired(msg, at) ||
           has_intervened(m, HISTORY_FORGET, (struct span){msg->effect.from, at});
}

static bool may_be_empty(const struct model *m, const struct state *s)
{
    array_each (msg, s->topic->messages)
        if (is_write(msg, s->at) && (msg->line->size == 0 || may_be_gone(m, msg, s->at)) &&
            !replacement_of(m, s, msg))
            return true;
    return replacement_of(m, s, NULL) == NULL;
}

/* NULL: the topic was never cleared. */
static const struct message *last_clear(const struct state *s)
{
    const struct message *last = NULL;
    array_each (msg, s->topic->messages)
        if (is_write(msg, s->at) && msg->line->size == 0)
            last = msg;
    return last;
}

static bool check_store(struct model *m, const struct state *s)
{
    const struct message *newer = replacement_of(m, s, s->stored ? s->stored : last_clear(s));
    if (!newer || (!s->stored && may_be_empty(m, s)))
        return true;

    m->focus.message = s->stored ? s->stored : newer;
    model_report(m, s->at, "old retained message", "%s has message %u, although %u came later",
                 s->topic->name, number_of(s->stored), newer->line->message);
    return false;
}

/* ---- the subscribers ---- */

static const struct delivery *last_delivery(const struct connection *c, const struct state *s)
{
    for (size_t i = c->deliveries.count; i-- > 0;)
        if (c->deliveries.at[i]->line->topic == s->topic->name &&
            c->deliveries.at[i]->line->at <= s->at)
            return c->deliveries.at[i];
    return NULL;
}

/* LIMITS, "The last retained message": "A node that ends between storing a message and sending it has not
 * acknowledged it. Subscribers then miss it", and "Links that fail": a node that hung "drops the
 * unacknowledged messages of clients that have moved". */
static bool may_be_half_done(const struct model *m, const struct message *msg)
{
    return msg && !is_will(msg) && msg->answered_at == USEC_NEVER && may_be_late(m, msg);
}

/* Tells whether something that the client has asked for may hide a message of the topic from it. */
static bool may_be_hidden(const struct model *m, const struct state *s, const struct connection *c,
                          const struct subscription *sub)
{
    array_each (msg, s->topic->messages) {
        if (!is_write(msg, s->at))
            continue;
        if (may_be_gone(m, msg, s->at) || may_be_too_large(msg, c->client) ||
            (sub->line->no_local && msg->connection->client == c->client))
            return true;
    }

    struct span so_far = {0, s->at};
    return m->queue_limit != 0 || may_have_full_queues(m, so_far) ||
           may_be_purged(m, c->client, so_far);
}

static bool may_be_half_cleared(const struct model *m, const struct state *s)
{
    array_each (msg, s->topic->messages)
        if (!s->stored && is_write(msg, s->at) && msg->line->size == 0 && may_be_half_done(m, msg))
            return true;
    return false;
}

#define LOST_PUSH "wrong picture: QoS 0, persistent session, failure"

static bool may_be_lost_push(const struct model *m, const struct state *s,
                             const struct connection *c, const struct subscription *sub)
{
    const struct message *last = s->stored ? s->stored : last_clear(s);
    return is_persistent(c) && last && (last->line->qos == 0 || sub->line->qos == 0) &&
           !is_healthy(m, last->effect);
}

/* LIMITS, "The last retained message": the queue keeps such messages "while they take less than half of its limit". */
static bool may_lack_copy(const struct model *m, const struct state *s)
{
    const struct message *last = s->stored ? s->stored : last_clear(s);
    size_t count = 0;
    array_each (msg, m->messages)
        count += msg->line->retain && msg->line <= last->line &&
                 msg->line->at + BURST_USEC > last->line->at;
    return count > COPIES_MAX;
}

/* GUARANTEES, "The rule": "a QoS 1 duplicate can follow later messages". The stored one has come again behind
 * it, but the client has ignored that repetition of QoS 2. */
static bool is_duplicate_behind_stored(const struct state *s, const struct delivery *last)
{
    if (!last->line->dup || last->line->qos != 1 || !s->stored)
        return false;

    array_each (d, s->stored->deliveries)
        if (d->connection->session == last->connection->session && d->line->qos == 2 &&
            d->connection != last->connection)
            return true;
    return false;
}

#define LEFT_OPEN "wrong picture: QoS 2 that its publisher gives up"

static bool is_left_open(const struct message *msg)
{
    return msg->line->qos == 2 && !is_will(msg) && msg->answered_at == USEC_NEVER &&
           msg->last_connection->ended_at != USEC_NEVER;
}

/* GUARANTEES, "The picture of a connected application": "The last retained message that a subscriber gets on
 * a topic is the stored one". */
static void check_picture(struct model *m, const struct state *s, const struct connection *c,
                          const struct subscription *sub)
{
    const struct delivery *last = last_delivery(c, s);
    if (last ? last->message == s->stored : !s->stored)
        return;
    m->focus.message = s->stored;
    if (may_be_hidden(m, s, c, sub) || may_be_half_done(m, s->stored) || may_be_half_cleared(m, s))
        return;

    if (may_be_lost_push(m, s, c, sub) && may_lack_copy(m, s))
        return;

    /* GUARANTEES, "The rule": "A new subscription gets all matching retained messages." */
    if (!last) {
        bool is_live = sub->line < s->stored->line && may_be_lost_push(m, s, c, sub);
        const char *missing = is_live ? LOST_PUSH : "missing: retained";
        if (sub->line < s->stored->line && is_left_open(s->stored))
            missing = LEFT_OPEN;
        if (sub->connection == c && sub->line->handling == 0)
            model_report(m, s->at, missing, "%s never gets the retained message %u on %s",
                         c->client->name, number_of(s->stored), s->topic->name);
        return;
    }

    /* LIMITS, "The last retained message": "The subscriber has got a newer message without RETAIN". */
    bool is_plain = last->message && !last->message->line->retain;
    if (is_plain || last->line->at < sub->certain.from || may_be_half_done(m, last->message) ||
        is_duplicate_behind_stored(s, last))
        return;

    /* MQTT-3.3.1-11: the client has declined the stored message, and one from before its SUBSCRIBE was still queued. */
    if (sub->line->handling != 0 && s->stored && s->stored->effect.from <= sub->certain.from &&
        last->message && last->message->effect.from <= sub->certain.from)
        return;

    /* A message from an earlier subscription was still queued. The topic was cleared before the present one. */
    if (!s->stored && last_clear(s) && last_clear(s)->effect.until <= sub->certain.from &&
        last->message && last->message->effect.from < sub->line->at && is_persistent(c))
        return;

    const char *kind = "wrong picture";
    if (may_be_lost_push(m, s, c, sub))
        kind = LOST_PUSH;
    else if (s->stored && is_left_open(s->stored))
        kind = LEFT_OPEN;
    model_report(m, s->at, kind, "%s ends with message %u on %s, and the store with %u",
                 c->client->name, number_of(last->message), s->topic->name, number_of(s->stored));
}

static void check_pictures(struct model *m, const struct state *s, const struct connection *auditor)
{
    array_each (client, m->clients) {
        const struct connection *c = connection_at(client, s->at);
        if (!c || c == auditor || c->accepted_at + MODEL_PROMPT_USEC > s->at)
            continue;

        m->focus.client = client;
        array_each (sub, client->subscriptions)
            if (!sub->group && span_has(sub->certain, s->at) &&
                filter_matches(sub->filter, s->topic->name))
                check_picture(m, s, c, sub);
    }
}

/* A will with a delay, or of a client that has vanished, may come at any moment. */
static bool is_at_rest(const struct topic *topic, struct span when)
{
    array_each (msg, topic->messages)
        if (is_write(msg, when.until) && is_will(msg) && msg->effect.until > when.until)
            return false;
    return true;
}

/* A new subscriber gets no message that had been replaced before its SUBSCRIBE. */
static void check_copies(struct model *m)
{
    array_each (msg, m->messages)
        array_each (d, msg->deliveries) {
            m->focus = (struct focus){.topic = msg->topic};
            if (d->asked_at != USEC_NEVER)
                (void)check_store(m, &(struct state){msg->topic, d->asked_at, msg});
        }
}

void check_retained(struct model *m)
{
    check_copies(m);
    array_each (quiet, m->quiets) {
        const struct connection *auditor = model_connection(m, quiet->connection);
        if (!auditor || auditor->requests.count == 0 || auditor->ended_at < quiet->at ||
            auditor->requests.at[0]->answered_at == USEC_NEVER)
            continue;

        array_each (topic, m->topics) {
            struct state s = {.topic = topic, .at = quiet->at};
            const struct delivery *d = last_delivery(auditor, &s);
            s.stored = d ? d->message : NULL;
            m->focus = (struct focus){.topic = topic};
            if (is_at_rest(topic, (struct span){auditor->connect->at, quiet->at}) &&
                check_store(m, &s))
                check_pictures(m, &s, auditor);
        }
    }
}
