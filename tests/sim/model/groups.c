/* A shared subscription or a named queue gives each message to one member, and an ordered group keeps the
 * order of each publisher.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* CLIENTS, "Messages in flight". */
#define WINDOW_MAX 1024

static bool is_queue(const struct group *g)
{
    return g->declared_at != USEC_NEVER;
}

/* GUARANTEES, "Shared subscriptions": the queue "lasts while a session subscribes to it". A member with
 * QoS 0 may take and lose what comes while no other one does. */
static usec_t kept_until(const struct group *g, usec_t from)
{
    usec_t until = from;
    for (bool has_grown = true; has_grown;) {
        has_grown = false;
        array_each (sub, g->members)
            if (sub->line->qos > 0 && sub->certain.from <= until && sub->certain.until > until) {
                until = sub->certain.until;
                has_grown = true;
            }
    }
    return until;
}

static bool has_member_with_qos(const struct group *g, uint32_t qos, struct span when)
{
    array_each (sub, g->members)
        if (sub->line->qos == qos && spans_meet(sub->possible, when))
            return true;
    return false;
}

/* GUARANTEES, "Shared subscriptions": a message of QoS 2 "waits for this member", or "ends with the session". */
static bool may_stay_with_member(const struct model *m, const struct group *g,
                                 const struct message *msg, usec_t at)
{
    struct span when = {msg->effect.from, at};
    if (is_queue(g) || msg->line->qos < 2)
        return false;

    array_each (sub, g->members) {
        const struct session *s = sub->connection->session;
        if (sub->line->qos == 2 && spans_meet(sub->possible, when) &&
            (!s || s->certain.until < at || !connection_at(s->client, at) ||
             may_be_purged(m, s->client, when)))
            return true;
    }
    return false;
}

static bool has_unacknowledged(const struct connection *c, unsigned qos_min, usec_t at)
{
    array_each (d, c->deliveries)
        if (d->line->qos >= qos_min && d->line->at <= at && at < d->acknowledged_at)
            return true;
    return false;
}

/* Tells whether the connection has a message then that it has not acknowledged. That may be one of QoS 2 from
 * an earlier connection, as the history has no repetition of it (MQTT-4.3.3-10). */
static bool is_working(const struct connection *c, usec_t at)
{
    for (const struct connection *earlier = c->session ? c->session->first : c; earlier != c;
         earlier = earlier->next)
        if (has_unacknowledged(earlier, /*qos_min=*/2, at))
            return true;
    return has_unacknowledged(c, /*qos_min=*/1, at);
}

static bool is_member(const struct group *g, const struct connection *c)
{
    array_each (sub, g->members)
        if (sub->connection->client == c->client && spans_meet(sub->possible, life_of(c)))
            return true;
    return false;
}

/* GUARANTEES, "A message that keeps failing": it waits up to minutes after several returns. A member may
 * return a message that it has not read, unless it was idle and has left in order. */
static bool may_wait_after_failures(const struct model *m, const struct group *g,
                                    const struct message *msg, usec_t at)
{
    unsigned count = 0;
    array_each (d, msg->deliveries)
        count += d->is_returned && is_queue(g);
    array_each (c, m->connections) {
        if (c->ended_at >= at || !is_member(g, c))
            continue;

        /* A node that is behind with the packets of a member has not yet read that it has left. */
        bool is_behind = has_open_requests(c);
        if ((is_behind ? end_at_broker(m, c).until : c->ended_at) < msg->effect.from)
            continue;
        count += is_behind || c->ending != ENDING_CLOSED || c->has_stalled ||
                 is_working(c, c->ended_at) ||
                 c->ended_at < usec_add(c->accepted_at, MODEL_PROMPT_USEC);
    }

    /* QUEUES, "Dead letters": after its attempts, it "leaves the queue as a dead letter". */
    return count > 3 || (g->attempt_max > 0 && count >= g->attempt_max);
}

static bool has_reader_at(const struct group *g, const struct message *msg, usec_t at)
{
    array_each (sub, g->members) {
        const struct connection *c = connection_at(sub->connection->client, at);
        if (sub->line->qos > 0 && span_has(sub->certain, at) && c &&
            c->accepted_at + 10 * USEC_SEC < at && !may_be_too_large(msg, c->client) &&
            !is_working(c, at))
            return true;
    }
    return false;
}

/* GUARANTEES, "Shared subscriptions": "A member that hangs holds only its window." */
static uint64_t held_max(const struct model *m, const struct group *g, usec_t at)
{
    uint64_t count = 0;
    array_each (client, m->clients) {
        const struct connection *c = connection_at(client, at);
        if (c && is_member(g, c) && is_working(c, at))
            count += c->connect->limit > 0 ? c->connect->limit : WINDOW_MAX;
    }
    return count;
}

/* MQTT-4.8.2-6: a shared subscription discards what a member refuses. QUEUES, "Reading": in a named queue, "A PUBACK
 * of 0x80 or more returns the message". */
static bool is_finished(const struct group *g, const struct message *msg)
{
    array_each (d, msg->deliveries)
        if (d->group == g && !(d->is_returned && is_queue(g)) &&
            (d->line->qos != 1 || d->acknowledged_at != USEC_NEVER))
            return true;
    return false;
}

/* Tells whether a member hangs then, and has left and joined the group in its connection. */
static bool has_hung_rejoiner(const struct group *g, usec_t at)
{
    array_each (sub, g->members) {
        const struct connection *c = sub->connection;
        if (sub->unsubscribe && span_has(life_of(c), at) && is_working(c, at))
            return true;
    }
    return false;
}

static bool has_only_members_away(const struct model *m, const struct group *g,
                                  const struct message *msg)
{
    array_each (sub, g->members) {
        const struct connection *c = sub->connection;
        if (sub->line->qos > 0 && span_covers(sub->certain, msg->effect) &&
            (is_persistent(c) || !is_concerned(m, c->connect->node, msg->effect)))
            return false;
    }
    return true;
}

static bool is_too_large_for_a_member(const struct group *g, const struct message *msg)
{
    array_each (sub, g->members)
        if (may_be_too_large(msg, sub->connection->client))
            return true;
    return false;
}

/* QUEUES, "Reading": a single reader gets "all messages, in order", and is disconnected at one "that exceeds its
 * Maximum Packet Size". */
static bool may_be_behind_large_message(const struct model *m, const struct group *g,
                                        const struct message *msg)
{
    if (!is_queue(g) || !g->is_ordered)
        return false;
    array_each (early, m->messages)
        if (early->effect.from <= msg->effect.until &&
            filter_matches(g->filter, early->topic->name) && is_too_large_for_a_member(g, early) &&
            !is_finished(g, early))
            return true;
    return false;
}

/* held_count: of the unfinished messages so far that members may hold. */
static void check_due(struct model *m, const struct group *g, const struct message *msg,
                      uint64_t *held_count)
{
    /* QUEUES: "It exists without readers", and "stores messages of every QoS". */
    usec_t kept = is_queue(g) ? USEC_NEVER : kept_until(g, msg->effect.from);
    bool is_stored = is_queue(g) ? g->declared_at < msg->effect.from : msg->line->qos > 0;
    if (is_queue(g) && has_fault_named(m, "no-filter", msg->effect))
        return;
    if (!msg->is_certain || !is_stored || kept <= msg->effect.until || msg->line->size == 0)
        return;

    m->result->due_count++;
    const struct history_line *last = NULL;
    array_each (quiet, m->quiets)
        if (span_has((struct span){msg->effect.until, kept}, quiet->at) &&
            has_reader_at(g, msg, quiet->at))
            last = quiet;
    if (!last || is_finished(g, msg) || m->queue_limit != 0)
        return;

    /* QUEUES, "Reading": "A reader with QoS 0 empties the queue if no session subscribes with QoS 1." */
    bool may_be_emptied = is_queue(g) && has_member_with_qos(g, 0, (struct span){0, last->at});
    if (may_be_emptied || may_have_expired(msg, last->at) ||
        may_be_behind_large_message(m, g, msg) || may_stay_with_member(m, g, msg, last->at) ||
        may_wait_after_failures(m, g, msg, last->at))
        return;
    if (*held_count < held_max(m, g, last->at)) {
        ++*held_count;
        return;
    }

    const char *kind = "missing: group";
    if (has_hung_rejoiner(g, last->at))
        kind = "missing: group, a hung member joins again";
    else if (!is_queue(g) && has_only_members_away(m, g, msg))
        kind = "missing: group, clean members at a failed node";
    model_report(m, last->at, kind, "no member of %s finishes message %u", g->name,
                 msg->line->message);
}

/* A member that lowers its QoS keeps the messages that it has taken. */
static bool may_have_had_qos(const struct delivery *d, usec_t from)
{
    array_each (sub, d->connection->client->subscriptions)
        if (sub->group == d->group && sub->line->qos > 0 &&
            spans_meet(sub->possible, (struct span){from, d->line->at}))
            return true;
    return false;
}

/* QUEUES, "Named queues": "After `queue set`, a clean session counts only when it reads again." */
static bool may_have_only_dismissed_readers(const struct model *m, const struct group *g, usec_t at)
{
    struct span when = {usec_until(MODEL_PROMPT_USEC, at), at};
    array_each (sub, g->members)
        if (sub->line->qos > 0 && is_persistent(sub->connection) &&
            sub->certain.from <= when.from && sub->certain.until >= at)
            return false;

    /* These two faults begin and end with a change of the queue. */
    return is_queue(g) &&
           (has_intervened(m, HISTORY_REWIND, when) || has_fault_named(m, "full-queues", when) ||
            has_fault_named(m, "no-filter", when));
}

/* GUARANTEES, "Shared subscriptions": "A member with QoS 0 gets no queued message while any session
 * subscribes with QoS 1 or 2, connected or not." */
static void check_visitors(struct model *m, const struct group *g, const struct message *msg)
{
    array_each (d, msg->deliveries) {
        if (d->group != g || d->line->qos > 0 || msg->line->qos == 0)
            continue;
        usec_t from = usec_until(MODEL_PROMPT_USEC, msg->effect.from);
        if (kept_until(g, from) >= d->line->at && !may_have_had_qos(d, from) &&
            !may_have_only_dismissed_readers(m, g, d->line->at))
            model_report(m, d->line->at, "wrong options: job for a member with QoS 0",
                         "%s takes message %u from %s", d->line->client, msg->line->message,
                         g->name);
    }
}

/* QUEUES, "Rewinding": "The kept messages from that time on wait again". And `queue set` "delivers the
 * messages in flight again". */
static bool may_be_rewound(const struct model *m, const struct delivery *d)
{
    return is_queue(d->group) &&
           has_intervened(m, HISTORY_REWIND, (struct span){d->message->effect.from, d->line->at});
}

static void check_repetitions(struct model *m, const struct group *g, const struct message *msg)
{
    const struct delivery *first = NULL;
    array_each (d, msg->deliveries) {
        if (d->group != g || may_be_rewound(m, d))
            continue;

        bool is_one_exchange = msg->connection->session == msg->last_connection->session;
        /* A member that has stalled reads late what it got first, and has lost to the other one since. */
        bool may_be_earlier = d->line->qos == 1 && d->connection->has_stalled;

        /* A group that has ended meanwhile is a new one, to which the repetition of a publisher is new too. */
        if (first && msg->send_count > 1 && !is_queue(g) &&
            kept_until(g, first->line->at) < d->line->at)
            first = NULL;
        if (first && first->line->qos == 2 && is_one_exchange && !is_will(msg) && !may_be_earlier &&
            !may_be_interrupted(m, first, d->line->at) && !may_be_refused_unseen(m, msg))
            model_report(m, d->line->at,
                         msg->send_count > 1 ? "twice: QoS 2, repeated publish"
                                             : "twice: group, QoS 2",
                         "%s gives message %u to %s, and then to %s", g->name, msg->line->message,
                         first->line->client, d->line->client);
        else if (first && msg->send_count == 1 && !d->connection->has_stalled &&
                 is_settled(m, first))
            model_report(m, d->line->at, "twice: group",
                         "%s gives message %u to %s, and then to %s", g->name, msg->line->message,
                         first->line->client, d->line->client);
        first = d;
    }
}

/* ---- ordered groups ---- */

static const struct delivery *first_delivery(const struct group *g, const struct message *msg)
{
    array_each (d, msg->deliveries)
        if (d->group == g)
            return d;
    return NULL;
}

/* GUARANTEES, "Ordered groups": the messages move on when a member has "returned those that it has", which
 * it may still read afterwards. "Later messages overtake a QoS 2 message that waits for a disconnected member."
 * "QoS 0 can pass messages that wait", which also holds for a member with QoS 0. */
static bool may_be_overtaken(const struct model *m, const struct delivery *d)
{
    const struct connection *c = d->connection;
    if (d->line->qos == 0 || d->message->line->qos == 0 || may_be_late(m, d->message))
        return true;

    /* Its first PUBLISH may have come before the group or to a full queue, which then gets only the duplicate. */
    usec_t sent_at = d->message->effect.from;
    if (d->message->send_count > 1 &&
        (m->queue_limit != 0 || kept_until(d->group, sent_at) == sent_at))
        return true;
    if (end_at_broker(m, c).from <= d->line->at || may_be_rewound(m, d))
        return true;
    return d->line->qos == 2 && c->accepted_at > d->message->effect.from;
}

/* GUARANTEES, "Shared subscriptions": "If no connected member can take it, later messages pass it". */
static bool may_lack_taker(const struct model *m, const struct group *g, const struct message *msg,
                           usec_t until)
{
    struct span when = {msg->effect.from, until};
    if (!is_too_large_for_a_member(g, msg))
        return false;

    array_each (sub, g->members) {
        const struct connection *c = connection_at(sub->connection->client, when.from);
        if (c && c->ended_at > until && sub->line->qos > 0 && span_covers(sub->certain, when) &&
            c->accepted_at + MODEL_PROMPT_USEC < when.from && c->connect->size == 0 &&
            !is_concerned(m, c->connect->node, when))
            return false;
    }
    return true;
}

static void check_lanes(struct model *m, const struct group *g)
{
    ARRAY(const struct delivery) firsts = {0};
    array_each (msg, m->messages) {
        const struct delivery *d = first_delivery(g, msg);
        if (d && !is_will(msg))
            array_add(m, firsts, d);
    }

    array_each (d, firsts)
        array_each (before, firsts) {
            const struct message *early = d->message, *late = before->message;
            if (before->line > d->line || late->line <= early->line || before->line->qos == 0 ||
                late->line->qos == 0 || late->connection != early->connection ||
                may_be_overtaken(m, d) || may_lack_taker(m, g, early, before->line->at))
                continue;
            const char *kind = early->send_count > 1 ? "order: repeated publish" : "order: group";
            if (is_too_large_for_a_member(g, early))
                kind = "order: group, too large for a member";

            m->focus.message = early;
            model_report(m, d->line->at, kind, "%s gets message %u of %s after %s got %u",
                         d->line->client, early->line->message, g->name, before->line->client,
                         late->line->message);
        }
}

void check_groups(struct model *m)
{
    array_each (g, m->groups) {
        uint64_t held_count = 0;
        array_each (msg, m->messages) {
            if (!filter_matches(g->filter, msg->topic->name))
                continue;
            m->focus = (struct focus){.topic = msg->topic, .message = msg};
            check_due(m, g, msg, &held_count);
            check_visitors(m, g, msg);
            check_repetitions(m, g, msg);
        }
        m->focus = (struct focus){0};
        if (g->is_ordered)
            check_lanes(m, g);
    }
}
