/* Derives when sessions and subscriptions exist, and checks Session Present.
 * SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* The nodes count a session's time in whole seconds, and each has its own idea of when it began. */
#define EXPIRY_SLACK_USEC (2 * USEC_SEC)

/* With tiny tables, each of these packets takes several syncs. */
#define LONG_BACKLOG_COUNT 50

#define RIVAL_USEC (500 * USEC_MSEC)

#define THROTTLE_COUNT 20
#define THROTTLE_INTERVAL_USEC (3 * USEC_SEC)

bool may_be_throttled(const struct connection *c)
{
    usec_t debt = 0;
    for (const struct connection *early = c->previous; early; early = early->previous) {
        debt += THROTTLE_INTERVAL_USEC;
        usec_t paid = usec_until(early->connect->at + MODEL_THROTTLE_USEC_MAX, c->connect->at);
        if (debt > paid + THROTTLE_COUNT * THROTTLE_INTERVAL_USEC)
            return true;
    }
    return false;
}

static bool has_long_backlog(const struct connection *c)
{
    return c->next && c->last_packet_count > LONG_BACKLOG_COUNT;
}

size_t count_requests_until(struct request *const *requests, size_t count, usec_t at)
{
    size_t first = 0;
    for (size_t end = count; first < end;) {
        size_t middle = (first + end) / 2;
        if (requests[middle]->line->at <= at)
            first = middle + 1;
        else
            end = middle;
    }
    return first;
}

/* LIMITS, "How long a publish waits": a CONNECT waits for "the last messages of its client's previous
 * connection". So these may take for as long as the client tries in vain to connect. */
static usec_t last_packets_until(const struct connection *c, usec_t at)
{
    for (const struct connection *later = c->next; later; later = later->next) {
        if (later->connect->at > usec_add(at, MODEL_PROMPT_USEC))
            break;
        at = usec_max(at, usec_min(later->accepted_at, later->ended_at));
        if (later->session)
            break;
    }
    return at;
}

usec_t turn_at(const struct connection *c, usec_t sent_at)
{
    size_t count = count_requests_until(c->requests.at, c->requests.count, sent_at);
    usec_t at = count > 0 ? c->requests.at[count - 1]->all_answered_at : c->accepted_at;
    bool is_last = at == USEC_NEVER || sent_at + MODEL_PROMPT_USEC > c->ended_at;
    if (is_last && c->session && has_long_backlog(c))
        at = usec_add(usec_max(c->ended_at, c->next->connect->at), MODEL_LAST_PACKETS_USEC);
    else if (at == USEC_NEVER)
        at =
            usec_add(c->ended_at, !c->session && may_be_throttled(c) ? MODEL_THROTTLE_USEC_MAX : 0);
    if (is_last && c->session && c->last_packet_count > 0)
        at = last_packets_until(c, usec_max(at, sent_at));
    return usec_max(sent_at, at);
}

/* The first moment at which a fault or its own silence may have cost the client its connection.
 * LIMITS, "Links that fail": the sessions of a dead node count as disconnected, even if it is only cut off.
 * But "When the node returns, it disconnects these clients", so a fault that it has outlived does not count. */
static usec_t first_doubt(const struct model *m, const struct connection *c)
{
    if (c->has_stalled || has_rival_before(c))
        return c->connect->at;

    usec_t ejected = usec_max(ejected_at(m, c->client, life_of(c)), c->connect->at);
    array_each (f, m->faults) {
        usec_t at = usec_max(f->line->at, c->connect->at);
        if (f->line->nodes == 0 || !span_has(fault_span(m, f), c->ended_at))
            continue;
        if (is_concerned(m, c->connect->node, (struct span){at, at}))
            return usec_min(at, ejected);
    }
    return ejected;
}

struct span end_at_broker(const struct model *m, const struct connection *c)
{
    /* The news of an end that the node has chosen takes a moment. */
    usec_t from = c->disconnect ? c->disconnect->at : c->ended_at;
    if (c->ending == ENDING_BROKEN || c->ending == ENDING_UNANSWERED)
        from = usec_max(c->connect->at, usec_until(MODEL_PROMPT_USEC, from));
    from = usec_min(from, first_doubt(m, c));
    if (c->next)
        from = usec_min(from, c->next->connect->at);

    usec_t soon = usec_add(turn_at(c, c->ended_at), MODEL_PROMPT_USEC);
    if (c->ending != ENDING_VANISHED && is_healthy(m, (struct span){c->ended_at, soon}))
        return (struct span){from, soon};

    /* MQTT-3.1.2-22 */
    usec_t keep_alive = c->connect->keep_alive * USEC_SEC;
    usec_t until = keep_alive > 0 ? usec_add(soon, keep_alive * 3 / 2) : USEC_NEVER;
    for (const struct connection *later = c->next; later; later = later->next)
        until = usec_min(until, later->accepted_at);
    bool is_prompt = is_healthy(m, (struct span){c->ended_at, until});
    return (struct span){from, is_prompt ? until : next_quiet(m, until)};
}

struct connection *connection_at(const struct client *client, usec_t at)
{
    for (struct connection *c = client->last; c; c = c->previous)
        if (c->accepted_at <= at)
            return at < c->ended_at ? c : NULL;
    return NULL;
}

/* ---- sessions ---- */

/* When the session ends if no connection follows this one. */
static struct span expiry_after(const struct model *m, const struct connection *c)
{
    struct span end = end_at_broker(m, c);
    usec_t expiry = c->connect->expiry * USEC_SEC;
    if (expiry == 0)
        return end;

    /* LIMITS, "Clocks": expiry can be 11 seconds early after a leap of the time. */
    usec_t from = usec_add(end.from, expiry), until = usec_add(end.until, expiry);
    usec_t slack = is_healthy(m, (struct span){end.from, from}) ? EXPIRY_SLACK_USEC : 11 * USEC_SEC;
    until = usec_add(until, EXPIRY_SLACK_USEC);
    if (!is_healthy(m, (struct span){end.from, until}))
        until = next_quiet(m, until);
    return (struct span){usec_max(end.from, usec_until(slack, from)), until};
}

/* When the session of `last` ends at the earliest and the latest, with the connections that follow it
 * without a CONNACK. Each of them may have taken effect. */
static struct span end_of_session(const struct model *m, const struct connection *last)
{
    struct span end = expiry_after(m, last);
    for (const struct connection *c = last->next; c && !c->session && c->accepted_at == USEC_NEVER;
         c = c->next) {
        struct span own = expiry_after(m, c);
        end.from = usec_min(end.from, c->connect->clean ? c->connect->at : own.from);
        end.until = usec_max(end.until, own.until);
    }

    /* GUARANTEES, "Exceptions": "The operator deletes the session or purges the queue." */
    struct span onward = {last->connect->at, USEC_NEVER};
    end.from = usec_min(end.from, intervened_at(m, last->client, HISTORY_DELETE, onward));
    return end;
}

static struct session *session_new(struct model *m, struct connection *c)
{
    struct session *s = model_new(m, sizeof *s);
    *s = (struct session){.client = c->client,
                          .certain = {c->accepted_at, USEC_NEVER},
                          .possible = {c->connect->at, USEC_NEVER},
                          .first = c};
    array_add(m, c->client->sessions, s);
    return s;
}

/* Tells whether a connection without a CONNACK lies between c and the last accepted one, or may have taken
 * effect after that one. LIMITS, "Links that fail": of two such connections, "either can stay". */
static bool follows_unanswered(const struct connection *c)
{
    return c->previous && (c->previous->accepted_at == USEC_NEVER || has_rival_before(c->previous));
}

static void check_present(struct model *m, const struct connection *c, struct span old_end)
{
    bool may_exist =
        !c->connect->clean && (old_end.until >= c->connect->at || follows_unanswered(c));
    bool must_exist = !c->connect->clean && old_end.from > c->accepted_at;
    if (c->is_present && !may_exist)
        model_report(m, c->accepted_at, "session returns",
                     "%s finds a session at connection %u that must have ended", c->client->name,
                     c->connect->connection);
    if (!c->is_present && must_exist)
        model_report(m, c->accepted_at, "session lost", "%s finds no session at connection %u",
                     c->client->name, c->connect->connection);
}

static void sessions_of_client(struct model *m, struct client *client)
{
    struct session *s = NULL;
    for (struct connection *c = client->first; c; c = c->next) {
        if (c->accepted_at == USEC_NEVER)
            continue;

        struct span end = s ? end_of_session(m, s->last) : (struct span){0, 0};
        check_present(m, c, end);

        /* The old session may have ended, and the connection without an answer may have begun this one. */
        bool is_doubtful = c->is_present && follows_unanswered(c) && end.from <= c->accepted_at;
        if (s && (!c->is_present || is_doubtful)) {
            s->certain.until = usec_min(end.from, c->connect->at);
            s->possible.until = c->is_present ? USEC_NEVER : usec_min(end.until, c->accepted_at);
        }
        if (!s || !c->is_present || is_doubtful)
            s = session_new(m, c);
        s->last = c;
        c->session = s;
    }

    if (s) {
        struct span end = end_of_session(m, s->last);
        s->certain.until = end.from;
        s->possible.until = end.until;
    }
}

/* ---- subscriptions ---- */

static bool has_same_terms(const struct history_line *a, const struct history_line *b)
{
    return a->kind == b->kind && a->qos == b->qos && a->no_local == b->no_local &&
           a->as_published == b->as_published && a->identifier == b->identifier;
}

static bool is_granted(const struct request *r)
{
    return r->answered_at != USEC_NEVER && r->code < 0x80;
}

/* MQTT-3.8.4-3: a SUBSCRIBE replaces the subscription with its filter. */
static void apply_requests(struct subscription *sub, const struct connection *c)
{
    array_each (r, c->requests) {
        if (r->line <= sub->line || r->line->kind == HISTORY_PUBLISH ||
            r->line->topic != sub->line->topic || has_same_terms(r->line, sub->line))
            continue;
        sub->changed_at = usec_min(sub->changed_at, r->line->at);
        if (is_granted(r) && r->line->kind == HISTORY_UNSUBSCRIBE) {
            sub->unsubscribed_at = usec_min(sub->unsubscribed_at, r->answered_at);
            sub->unsubscribe = sub->unsubscribe ? sub->unsubscribe : r->line;
        }
        if (is_granted(r))
            sub->possible.until = usec_min(sub->possible.until, r->answered_at);
    }
}

/* API, `DELETE /unsub`: "unsubscribes for a connected client". The history has no answer to that. */
static void apply_interventions(const struct model *m, struct subscription *sub)
{
    array_each (line, sub->connection->client->interventions)
        if (line->kind == HISTORY_UNSUB && line->topic == sub->line->topic &&
            settled_at(m, line->at) >= sub->line->at)
            sub->changed_at = usec_min(sub->changed_at, line->at);
}

static void subscription_derive(const struct model *m, struct subscription *sub)
{
    const struct session *s = sub->connection->session;
    bool is_refused = sub->request->answered_at != USEC_NEVER && !is_granted(sub->request);
    sub->certain = (struct span){USEC_NEVER, s ? s->certain.until : 0};
    sub->possible = (struct span){sub->line->at, s ? s->possible.until : USEC_NEVER};
    sub->changed_at = USEC_NEVER;
    sub->unsubscribed_at = sub->possible.until;
    if (is_granted(sub->request))
        sub->certain.from = sub->request->answered_at;
    if (is_refused)
        sub->possible = (struct span){USEC_NEVER, 0};

    for (const struct connection *c = sub->connection; c; c = c->next) {
        if (c != sub->connection && c->session && !c->is_present)
            sub->possible.until = usec_min(sub->possible.until, c->accepted_at);
        if (c->connect->at > sub->unsubscribed_at)
            break;
        apply_requests(sub, c);
    }
    apply_interventions(m, sub);
    sub->certain.until = usec_min(sub->certain.until, sub->changed_at);
}

static void turns_derive(struct connection *c)
{
    usec_t at = 0;
    array_each (r, c->requests) {
        at = r->all_answered_at = usec_max(at, r->answered_at);
        c->last_packet_count += at == USEC_NEVER;
    }
}

static void backlogs_derive(const struct model *m)
{
    usec_t at = 0;
    array_each (r, m->requests) {
        const struct connection *c = r->connection;
        bool is_only_load = r->answered_at != USEC_NEVER && !c->has_stalled &&
                            c->accepted_at <= r->line->at &&
                            is_healthy(m, (struct span){r->line->at, r->answered_at});
        if (is_only_load)
            at = usec_max(at, r->answered_at);
        r->cleared_at = at;
    }
}

/* LIMITS, "Links that fail": two connections have no order if the first had no CONNACK, and "they began within
 * half a second or a failure has delayed the first". */
static void rivals_derive(const struct model *m, struct connection *c)
{
    if (c->accepted_at == USEC_NEVER)
        c->rival_until = usec_max(c->connect->at + RIVAL_USEC,
                                  delayed_until(m, c->connect->node, c->connect->at));
}

void sessions_derive(struct model *m)
{
    backlogs_derive(m);
    array_each (c, m->connections) {
        turns_derive(c);
        rivals_derive(m, c);
    }
    array_each (msg, m->messages)
        if (msg->line->qos == 0 && msg->line->at + MODEL_PROMPT_USEC > msg->connection->ended_at)
            msg->connection->last_packet_count++;

    array_each (client, m->clients) {
        m->focus = (struct focus){.client = client};
        sessions_of_client(m, client);
        array_each (sub, client->subscriptions)
            subscription_derive(m, sub);
    }
}
