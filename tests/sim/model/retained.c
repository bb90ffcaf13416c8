/* Whenever the cluster is quiet, each topic has its last retained message, and the subscribers have the same.
 * SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* LIMITS, "The last retained message". */
#define COMPARED_BYTES_MAX 4000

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

/* A repeated publish of QoS 2 has no second effect, so its first delivery shows when it had the one. */
static usec_t written_until(const struct model *m, const struct message *msg)
{
    if (msg->line->qos == 2 && msg->send_count > 1 && msg->deliveries.count > 0 &&
        msg->connection->session == msg->last_connection->session)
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
    if (a->line->qos == 1 && a->last_connection->connect > b->last_connection->connect)
        return false;
    if (early == late)
        return !is_will(a) && (is_will(b) ? a->answered_at != USEC_NEVER && a->send_count == 1
                                          : a->line < b->line && !may_be_late(m, a));
    if (early->connect > late->connect || !late->session)
        return false;
    if (!early->session)
        return a->send_count == 1 && early->connect->at + MODEL_RIVAL_USEC < late->connect->at;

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

static bool has_other_writer(const struct state *s, const struct message *msg)
{
    array_each (other, s->topic->messages)
        if (is_write(other, s->at) && other->connection->client != msg->connection->client)
            return true;
    return false;
}

/* A will waits for the messages of its connection. */
static bool is_behind_held_up(const struct model *m, const struct message *will)
{
    array_each (msg, m->messages)
        if (msg->connection == will->connection && msg->line->retain && is_held_up(msg))
            return true;
    return false;
}

/* A message that has reached a subscriber was read, so a DISCONNECT behind it explains nothing. */
static bool may_be_unread(const struct message *msg)
{
    return is_last_word(msg) && msg->deliveries.count == 0;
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

/* The circumstances of a topic whose store has `stored`, while `newer` looks like the last message. */
static void describe(const struct model *m, const struct state *s, const struct message *newer,
                     const char *rule, char kind[CHECK_KIND_MAX])
{
    const struct message *old = s->stored ? s->stored : last_clear(s);
    const char *what = "";
    if (newer && may_be_unread(newer))
        what = ": sent before DISCONNECT";
    else if (old && old->line->qos == 2 && old->send_count > 1)
        what = ": repeated QoS 2";
    else if (old && was_closed_after_hang(m, old->connection) && !old->connection->session)
        what = ": closed after a hang";
    else if (old && !old->connection->session)
        what = ": connection without CONNACK";
    else if (newer && is_will(newer) && is_behind_held_up(m, newer))
        what = ": QoS 0, held up by two writers";
    else if (old && is_will(old))
        what = ": will";
    else if (old && newer && old->connection == newer->connection && !is_will(newer) &&
             (has_other_writer(s, old) || !is_healthy(m, newer->effect)))
        what = ": two of one connection";
    else if (old && newer && old->connection->client == newer->connection->client &&
             old->connection != newer->connection)
        what = ": next connection passes";
    else if (old && is_held_up(old) && has_other_writer(s, old))
        what = ": QoS 0, held up by two writers";
    else if (old ? has_other_writer(s, old) : newer && has_other_writer(s, newer))
        what =
            is_healthy(m, (old ? old : newer)->effect) ? ": two writers" : ": two writers, failure";
    snprintf(kind, CHECK_KIND_MAX, "%s%s", rule, what);
}

static bool check_store(struct model *m, const struct state *s)
{
    const struct message *newer = replacement_of(m, s, s->stored ? s->stored : last_clear(s));
    char kind[CHECK_KIND_MAX];
    if (!newer || (!s->stored && may_be_empty(m, s)))
        return true;

    describe(m, s, newer, "old retained message", kind);
    m->focus.message = s->stored ? s->stored : newer;
    model_report(m, s->at, kind, "%s has message %u, although %u came later", s->topic->name,
                 number_of(s->stored), newer->line->message);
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

        /* LIMITS, "The last retained message": "A persistent session got a payload of 4 KiB or more". */
        if (is_persistent(c) && msg->line->size > COMPARED_BYTES_MAX)
            return true;
    }

    struct span so_far = {0, s->at};
    return m->queue_limit != 0 || has_fault_named(m, "full-queues", so_far) ||
           may_be_purged(m, c->client, so_far);
}

static bool may_be_half_cleared(const struct model *m, const struct state *s)
{
    array_each (msg, s->topic->messages)
        if (!s->stored && is_write(msg, s->at) && msg->line->size == 0 && may_be_half_done(m, msg))
            return true;
    return false;
}

/* With QoS 0, the client need not have read it there. */
static bool went_to_earlier_connection(const struct message *msg, const struct connection *c)
{
    bool has_gone = msg->line->qos == 0 && c->is_present && msg->effect.from < c->accepted_at;
    array_each (d, msg->deliveries)
        if (d->connection->session == c->session)
            has_gone = d->connection != c;
    return has_gone;
}

#define LOST_PUSH "wrong picture: QoS 0, persistent session, failure"

static bool may_be_lost_push(const struct model *m, const struct state *s,
                             const struct connection *c, const struct subscription *sub)
{
    return is_persistent(c) && (s->stored->line->qos == 0 || sub->line->qos == 0) &&
           !is_healthy(m, s->stored->effect);
}

#define LEFT_OPEN "wrong picture: QoS 2 that its publisher gives up"

static bool is_left_open(const struct message *msg)
{
    return msg->line->qos == 2 && !is_will(msg) && msg->answered_at == USEC_NEVER &&
           msg->last_connection->ended_at != USEC_NEVER;
}

static bool is_behind_long_backlog(const struct delivery *d)
{
    return d->message && d->line->qos > 0 && is_persistent(d->connection) &&
           d->line->at > usec_add(d->message->effect.until, 2 * MODEL_PROMPT_USEC) &&
           d->connection->accepted_at < d->message->effect.from;
}

static bool is_in_a_group(const struct client *client)
{
    array_each (sub, client->subscriptions)
        if (sub->group)
            return true;
    return false;
}

/* GUARANTEES, "The picture of a connected application": "The last retained message that a subscriber gets on
 * a topic is the stored one". */
static void check_picture(struct model *m, const struct state *s, const struct connection *c,
                          const struct subscription *sub)
{
    const struct delivery *last = last_delivery(c, s);
    char kind[CHECK_KIND_MAX];
    if (last ? last->message == s->stored : !s->stored)
        return;
    m->focus.message = s->stored;
    if (may_be_hidden(m, s, c, sub) || may_be_half_done(m, s->stored) || may_be_half_cleared(m, s))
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
    if (is_plain || last->line->at < sub->certain.from || may_be_half_done(m, last->message))
        return;

    describe(m, s, last->message, "wrong picture", kind);
    if (!s->stored)
        str_copy(kind, sizeof kind, STR("wrong picture: cleared topic"));
    else if (!last->message && has_rival(s->stored, s->stored->effect))
        str_copy(kind, sizeof kind, STR("wrong picture: another writer clears it"));
    else if (last->line->dup && last->line->qos == 1)
        str_copy(kind, sizeof kind, STR("wrong picture: duplicate of QoS 1"));
    else if (may_be_lost_push(m, s, c, sub))
        str_copy(kind, sizeof kind, STR(LOST_PUSH));
    else if (went_to_earlier_connection(s->stored, c))
        str_copy(kind, sizeof kind, STR("wrong picture: resumed session"));
    else if (s->stored->line->qos == 0 && is_behind_long_backlog(last))
        str_copy(kind, sizeof kind, STR("wrong picture: QoS 0 passes a long backlog"));
    else if (is_in_a_group(c->client))
        str_copy(kind, sizeof kind, STR("wrong picture: member of a group"));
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
