/* All that is due for a session arrives, or is counted as dropped for a documented cause.
 * SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* The log sums up the drops of five seconds. */
#define LOGGED_USEC (6 * USEC_SEC)

#define DURABILITY_OF_MEMORY 2

struct tally {
    uint64_t missing_count;
    const struct message *first_missing;
};

static bool has_cause(const struct history_line *drop, const char *cause)
{
    return str_eq(str_of(drop->name), str_of(cause));
}

static uint64_t dropped_count(const struct client *client, const char *cause, bool is_qos0)
{
    uint64_t count = 0;
    array_each (drop, client->drops)
        if (has_cause(drop, cause) && (drop->qos == 0) == is_qos0)
            count += drop->count;
    return count;
}

/* GUARANTEES, "The rule": "A connected client sees no gap." So a fault that may have ended a clean session
 * excuses nothing for as long as its connection still gets messages. */
static struct span binding_span(const struct subscription *sub)
{
    const struct connection *c = sub->connection;
    struct span span = sub->certain;
    if (!is_persistent(c) && c->deliveries.count > 0) {
        usec_t served_at = c->deliveries.at[c->deliveries.count - 1]->line->at;
        span.until = usec_max(span.until, usec_min(served_at, sub->changed_at));
    }
    return span;
}

/* A client may send SUBSCRIBE, UNSUBSCRIBE and SUBSCRIBE at one moment. */
static bool is_first_for(const struct subscription *sub, const struct topic *topic)
{
    array_each (early, sub->connection->client->subscriptions)
        if (early->line < sub->line && early->line->at == sub->line->at &&
            filter_matches(early->filter, topic->name))
            return false;
    return true;
}

/* GUARANTEES, "The rule": "A connected client sees no gap", also not behind the retained message that it has
 * got for its only SUBSCRIBE. */
static bool follows_copy(const struct model *m, const struct subscription *sub,
                         const struct message *msg)
{
    if (!is_healthy(m, msg->effect)) /* the store may then have taken them in another order */
        return false;
    if (!msg->line->retain ||
        usec_max(sub->line->at, sub->connection->accepted_at) > msg->effect.until)
        return false;

    array_each (early, msg->topic->messages) {
        if (early->line >= msg->line || early->connection != msg->connection || is_will(early))
            continue;
        array_each (d, early->deliveries)
            if (d->connection == sub->connection && d->asked_at == sub->line->at)
                return is_first_for(sub, msg->topic) &&
                       !has_rival(msg, (struct span){early->effect.from, msg->effect.until});
    }
    return false;
}

/* Tells whether the subscription has certainly begun when the message takes effect. DIFFERENCES, "From
 * mosquitto": it does so "in order with the other packets of its client". */
static bool has_begun_for(const struct model *m, const struct subscription *sub,
                          const struct message *msg)
{
    if (sub->certain.from <= msg->effect.from)
        return true;
    if (sub->certain.from > sub->certain.until || is_will(msg) || msg->send_count > 1)
        return false;
    return (sub->connection == msg->connection && sub->line < msg->line) ||
           follows_copy(m, sub, msg);
}

/* Returns the subscription that makes the message due with the highest QoS, or NULL. */
static const struct subscription *demander_of(const struct model *m, const struct message *msg,
                                              struct subscription **subs, size_t count)
{
    const struct subscription *best = NULL;
    for (size_t i = 0; i < count; i++) {
        const struct subscription *sub = subs[i];
        bool is_own = sub->connection->client == msg->connection->client;
        if (msg->effect.until <= binding_span(sub).until && !(is_own && sub->line->no_local) &&
            (!best || sub->line->qos > best->line->qos) && has_begun_for(m, sub, msg))
            best = sub;
    }
    return best;
}

static bool has_arrived(const struct message *msg, const struct client *client)
{
    array_each (d, msg->deliveries)
        if (d->connection->client == client)
            return true;
    return false;
}

/* The first quiet moment after `at` at which the client is connected with this session, or USEC_NEVER. */
static usec_t drained_at(const struct model *m, const struct session *s, usec_t at)
{
    array_each (quiet, m->quiets) {
        const struct connection *c = connection_at(s->client, quiet->at);
        if (quiet->at >= at && c && c->session == s &&
            c->accepted_at + MODEL_PROMPT_USEC < quiet->at)
            return quiet->at;
    }
    return USEC_NEVER;
}

/* A later message of the same publisher, topic and QoS that the session has got live, or NULL. */
static const struct delivery *successor_of(const struct message *msg, const struct session *s)
{
    array_each (later, msg->topic->messages) {
        if (later->line <= msg->line || is_will(later) || later->line->qos != msg->line->qos ||
            later->connection->client != msg->connection->client)
            continue;
        array_each (d, later->deliveries)
            if (d->connection->session == s && !d->may_be_copy && d->line->qos > 0)
                return d;
    }
    return NULL;
}

/* A message of QoS 0 is lost with a connection, also with one that the node has not yet seen end. */
static bool is_safe_with_qos0(const struct model *m, const struct message *msg,
                              const struct session *s, usec_t until)
{
    struct span way = {msg->effect.from, until};
    for (const struct connection *c = s->first; c; c = c->next) {
        struct span end = end_at_broker(m, c);
        if (c->next && c->last_packet_count > 0) /* the node reads these first */
            end.until = usec_max(end.until, usec_min(c->next->accepted_at, c->next->ended_at));
        if (c->ended_at != USEC_NEVER && spans_meet(end, way))
            return false;
    }

    /* GUARANTEES, "The rule": "QoS 0 can be lost under overload, or when a node fails". */
    return is_healthy(m, way) && m->queue_limit == 0 &&
           !may_still_be_sick(m, msg->connection->connect->node, way.from);
}

static void report_missing(struct model *m, const struct message *msg,
                           const struct subscription *sub, bool is_qos0, usec_t at)
{
    const struct session *s = sub->connection->session;
    const char *kind = is_qos0 ? "missing: QoS 0" : "missing";
    if (is_will(msg))
        kind = "missing: will";
    model_report(m, at, kind, "%s never gets message %u on %s", s->client->name, msg->line->message,
                 msg->topic->name);
}

static void check_due(struct model *m, const struct message *msg, const struct subscription *sub,
                      struct tally *tally)
{
    const struct session *s = sub->connection->session;
    bool is_qos0 = msg->line->qos == 0 || sub->line->qos == 0;
    m->result->due_count++;
    if (has_arrived(msg, s->client) || msg->line->size == 0 || may_be_too_large(msg, s->client))
        return;

    const struct delivery *successor = is_qos0 || is_will(msg) ? NULL : successor_of(msg, s);
    usec_t drained = drained_at(m, s, msg->effect.until);
    usec_t deadline = successor ? usec_min(successor->line->at, drained) : drained;
    if (deadline == USEC_NEVER || may_have_expired(msg, deadline))
        return;

    /* GUARANTEES, "Exceptions": "The operator deletes the session or purges the queue." */
    if (may_be_purged(m, s->client, (struct span){msg->effect.from, deadline}))
        return;

    /* The same table: "`Durability = 2` acknowledges from memory, and the message cannot be stored." */
    struct span storing = {msg->effect.from, usec_add(msg->effect.until, MODEL_PROMPT_USEC)};
    if (m->durability == DURABILITY_OF_MEMORY && has_fault_named(m, "lost-replies", storing))
        return;

    /* LIMITS, "Configurable limits": QoS 0 always has a limit. The broker counts what exceeds it. */
    if (is_qos0 && (!is_safe_with_qos0(m, msg, s, deadline) ||
                    dropped_count(s->client, "queue_limit", /*is_qos0=*/true) > 0))
        return;

    /* check_drops judges this cause. */
    if (is_qos0 && dropped_count(s->client, "overtaken", /*is_qos0=*/true) > 0)
        return;

    m->focus.message = msg;

    if (m->queue_limit != 0) {
        tally->first_missing = tally->missing_count++ == 0 ? msg : tally->first_missing;
    } else if (drained == USEC_NEVER && msg->answered_at != USEC_NEVER) {
        /* GUARANTEES, "The rule": "A connected client sees no gap." */
        model_report(m, deadline, is_persistent(sub->connection) ? "gap" : "gap: clean session",
                     "%s gets message %u on %s, but not %u before it", s->client->name,
                     successor->line->message, msg->topic->name, msg->line->message);
    } else {
        report_missing(m, msg, sub, is_qos0, deadline);
    }
}

static void check_topic(struct model *m, const struct client *client, const struct topic *topic,
                        struct tally *tally)
{
    ARRAY(struct subscription) subs = {0};
    array_each (sub, client->subscriptions)
        if (!sub->group && filter_matches(sub->filter, topic->name))
            array_add(m, subs, sub);
    if (subs.count == 0)
        return;

    m->focus = (struct focus){.client = client, .topic = topic};
    array_each (msg, topic->messages) {
        const struct subscription *sub = demander_of(m, msg, subs.at, subs.count);
        if (msg->is_certain && sub)
            check_due(m, msg, sub, tally);
    }
}

/* GUARANTEES, "Exceptions": a queue at SessionInboxSize drops messages, and the broker counts them. A node
 * that ends takes the counts of its last seconds along. */
static void check_counted(struct model *m, const struct client *client, const struct tally *tally)
{
    uint64_t counted = dropped_count(client, "queue_limit", /*is_qos0=*/false);
    if (tally->missing_count > counted && m->faults.count == 0)
        model_report(m, m->ended_at, "missing: not counted",
                     "%s misses %llu messages, such as %u, and the log has %llu", client->name,
                     (unsigned long long)tally->missing_count, tally->first_missing->line->message,
                     (unsigned long long)counted);
}

/* ---- the causes of drops ---- */

static bool may_have_ended(const struct model *m, const struct client *client, struct span when)
{
    for (const struct connection *c = client->first; c; c = c->next) {
        struct span end = end_at_broker(m, c);
        if (has_open_requests(c))
            end.until = usec_add(end.until, MODEL_LAST_PACKETS_USEC);
        if (!is_persistent(c) && spans_meet(end, when))
            return true;
    }
    return false;
}

static bool has_left_clean_connection_unread(const struct client *client, struct span when)
{
    for (const struct connection *c = client->first; c; c = c->next)
        if (!is_persistent(c) && c->connect->at <= when.until &&
            (c->has_stalled || c->ending == ENDING_VANISHED))
            return true;
    return false;
}

static bool has_asked_for_clean_start(const struct client *client, usec_t until)
{
    for (const struct connection *c = client->first; c; c = c->next)
        if (c->connect->clean && c->connect->at <= until)
            return true;
    return false;
}

/* FIRMWARE, "QoS 2": three connections end at one PUBREL, and the client itself ends the last of them. */
static bool may_have_ignored_pubrel(const struct client *client, usec_t until)
{
    unsigned count = 0;
    for (const struct connection *c = client->first; c; c = c->next) {
        if (++count >= 3 && c->accepted_at <= until && c->ending != ENDING_VANISHED)
            return true;
    }
    return false;
}

static bool may_have_reconnected(const struct client *client, struct span when)
{
    for (const struct connection *c = client->first; c; c = c->next) {
        struct span connecting = {c->connect->at, usec_min(c->accepted_at, c->ended_at)};
        if (c->previous && spans_meet(connecting, when))
            return true;
    }
    return false;
}

/* GUARANTEES, "Exceptions", has the causes. */
static bool is_cause_possible(const struct model *m, const struct client *client,
                              const struct history_line *drop)
{
    struct span when = {usec_until(LOGGED_USEC, drop->at), drop->at};
    /* A connection returns its unsent messages of QoS 0 to a session that the next one may have ended. */
    if (has_cause(drop, "session_ended") && drop->qos == 0 &&
        has_asked_for_clean_start(client, drop->at))
        return true;
    if (has_cause(drop, "reconnected"))
        return drop->qos == 0 &&
               (may_have_reconnected(client, when) || may_have_ended(m, client, when) ||
                has_asked_for_clean_start(client, drop->at) || !is_healthy(m, when) ||
                ejected_at(m, client, when) != USEC_NEVER);
    if (has_cause(drop, "session_ended"))
        return may_have_ended(m, client, when) || !is_healthy(m, when) ||
               ejected_at(m, client, when) != USEC_NEVER;
    if (has_cause(drop, "clean_start"))
        return has_asked_for_clean_start(client, drop->at);
    if (has_cause(drop, "deleted"))
        return intervened_at(m, client, HISTORY_DELETE, when) != USEC_NEVER;
    if (has_cause(drop, "purged"))
        return may_be_purged(m, client, when);
    if (has_cause(drop, "node_failed"))
        return !is_healthy(m, when);

    /* GUARANTEES, "The rule": QoS 0 can be lost when "a leader changes". */
    if (has_cause(drop, "overtaken"))
        return m->node_count > 1;
    if (has_cause(
            drop,
            "queue_limit")) /* LIMITS: "A clean session queues at most 16 MiB", and then it ends */
        return m->queue_limit != 0 || drop->qos == 0 || may_have_full_queues(m, when) ||
               has_left_clean_connection_unread(client, when);
    if (has_cause(drop, "given_up"))
        return may_have_ignored_pubrel(client, drop->at);
    if (has_cause(drop, "not_stored"))
        return m->durability == DURABILITY_OF_MEMORY && !is_healthy(m, when);
    return has_cause(drop, "session_expired") || has_cause(drop, "message_expired") ||
           has_cause(drop, "group_ended") || has_cause(drop, "oversize");
}

static void check_drops(struct model *m, const struct client *client)
{
    char kind[CHECK_KIND_MAX];
    array_each (drop, client->drops) {
        if (!client->first || is_cause_possible(m, client, drop))
            continue;
        snprintf(kind, sizeof kind, "dropped without cause: %s, QoS %s", drop->name,
                 drop->qos == 0 ? "0" : "1 or 2");
        model_report(m, drop->at, kind, "a node drops %u messages for %s", drop->count,
                     client->name);
    }
}

void check_missing(struct model *m)
{
    array_each (client, m->clients) {
        struct tally tally = {0};
        array_each (topic, m->topics)
            check_topic(m, client, topic, &tally);
        m->focus = (struct focus){.client = client};
        check_counted(m, client, &tally);
        check_drops(m, client);
    }
}
