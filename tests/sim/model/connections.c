/* No client is disconnected, refused or held up by a failure that does not concern it, and none stays
 * where it cannot be served.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* For any answer while nothing fails. */
#define ANSWER_USEC_MAX (5 * USEC_SEC)

/* OPERATE, "A node is sick": the others go on without it. A lost packet or a slow disk is not yet a symptom. */
#define ANSWER_USEC_MAX_AFTER_CURE USEC_SEC

#define BUSY_USEC (2 * USEC_SEC)
#define BUSY_PACKETS 60 /* in that time, and the next second */

#define RETURN_USEC (5 * USEC_SEC) /* from the end of a fault until the nodes have noticed */
#define SERVER_BUSY 0x89
#define SESSION_TAKEN_OVER 0x8E
#define PACKET_TOO_LARGE 0x95
#define QUOTA_EXCEEDED 0x97

/* LIMITS, "How long a publish waits". */
#define ANSWER_USEC_MAX_IN_FAILURE (30 * USEC_SEC)

/* GUARANTEES, "The picture of a connected application": "The CONNACK waits up to 9 seconds" for the
 * previous connection. */
#define PREVIOUS_USEC_MAX (9 * USEC_SEC)

/* GUARANTEES, "Without a quorum": 30 seconds, and the time to notice. */
#define STRANDED_USEC_MAX (45 * USEC_SEC)

static bool may_be_taken_over(const struct connection *c)
{
    return (c->next && c->next->connect->at <= c->ended_at) || has_rival_before(c);
}

static const char *circumstances(const struct model *m, const char *rule, struct span s, char *out)
{
    snprintf(out, CHECK_KIND_MAX, "%s%s", rule, is_healthy(m, s) ? "" : ": another node fails");
    return out;
}

/* CLIENTS, "When a node fails": a passing failure closes the connection, and is never a refusal or a reason
 * to stop. */
static void check_reason(struct model *m, const struct connection *c)
{
    const char *kind = c->session ? "disconnected: by an older connection" : "refused: for good";
    if (c->code == SESSION_TAKEN_OVER || (c->code != 0 && !c->session))
        model_report(m, c->ended_at, kind, "node %u ends connection %u of %s with code 0x%02X",
                     c->connect->node, c->connect->connection, c->client->name, c->code);
}

/* A packet of a new connection may wait for the will or the messages of the previous one. */
static bool may_wait_for_previous(const struct model *m, const struct connection *c,
                                  struct span wait)
{
    const struct connection *early = c->previous;
    return early && wait.from <= usec_add(c->accepted_at, ANSWER_USEC_MAX_IN_FAILURE) &&
           (may_be_throttled(c) || has_open_requests(early) || !early->session ||
            is_concerned(m, early->connect->node, life_of(early)));
}

/* GUARANTEES, "Overload": publishers wait while they offer more than the stores finish. */
static bool is_busy(const struct model *m, const struct history_line *sent, usec_t until)
{
    const struct history_line *line = sent, *end = m->history->line + m->history->count;
    size_t count = 0;
    while (line > m->history->line && line[-1].at + BUSY_USEC > sent->at)
        line--;
    for (; line < end && line->at <= until; line++)
        count += line->kind == HISTORY_CONNECT || line->kind == HISTORY_PUBLISH ||
                 line->kind == HISTORY_PUBACK; /* of an earlier burst */
    return count > BUSY_PACKETS;
}

static bool is_slow(const struct model *m, const struct connection *c,
                    const struct history_line *sent, struct span wait)
{
    return wait.until - wait.from > ANSWER_USEC_MAX_AFTER_CURE && !sent->retain &&
           cured_fault(m, c->connect->node, wait) && !may_wait_for_previous(m, c, wait) &&
           !is_busy(m, sent, wait.from + ANSWER_USEC_MAX_AFTER_CURE);
}

static bool has_just_recovered(const struct model *m, usec_t at)
{
    array_each (f, m->faults)
        if (span_has((struct span){f->ended_at, usec_add(f->ended_at, RETURN_USEC)}, at))
            return true;
    return false;
}

static bool is_single_reader(const struct client *client)
{
    array_each (sub, client->subscriptions)
        if (sub->group && sub->group->is_ordered && sub->group->declared_at != USEC_NEVER)
            return true;
    return false;
}

/* Deliveries show how far a node is with the messages that c has sent before this line, also without answers.
 * Returns the last such delivery within the span, or else its beginning. */
static usec_t last_progress(const struct model *m, const struct connection *c,
                            const struct history_line *before, struct span s)
{
    usec_t at = s.from;
    array_each (msg, m->messages) {
        bool is_of_c =
            msg->connection->connect <= c->connect && c->connect <= msg->last_connection->connect;
        if (msg->line >= before || msg->connection->client != c->client || !is_of_c ||
            msg->answered_at < s.from)
            continue;
        array_each (d, msg->deliveries)
            if (d->line->at <= s.until && d->asked_at == USEC_NEVER)
                at = usec_max(at, d->line->at);
    }
    return at;
}

/* GUARANTEES, "The rule": the next connection of a client "comes behind" what the node has received. Returns
 * until when the node was busy with that, or else the time of the CONNECT. */
static usec_t backlog_end(const struct model *m, const struct connection *c)
{
    struct span wait = {c->connect->at, usec_min(c->accepted_at, c->ended_at)};
    usec_t at = wait.from;
    for (const struct connection *early = c->previous; early; early = early->previous) {
        at = usec_max(at, last_progress(m, early, c->connect, wait));
        if (early->session)
            break;
    }
    return at;
}

/* LIMITS, "How long a publish waits": a CONNECT waits 30 seconds for "the last messages of its client's previous
 * connection". */
static bool is_behind_backlog(const struct model *m, const struct connection *c)
{
    usec_t due_at = c->connect->at + ANSWER_USEC_MAX_IN_FAILURE;
    return !c->session && c->ended_at >= due_at && backlog_end(m, c) + ANSWER_USEC_MAX > due_at;
}

static void check_end(struct model *m, const struct connection *c)
{
    struct span end = {c->ended_at, c->ended_at};
    char kind[CHECK_KIND_MAX];
    if (c->ending != ENDING_BROKEN || c->disconnect || c->has_stalled || may_be_taken_over(c))
        return;
    if (ejected_at(m, c->client, c->session ? end : life_of(c)) != USEC_NEVER)
        return;
    if (is_concerned(m, c->connect->node, end)) {
        check_reason(m, c);
        return;
    }

    /* GUARANTEES, "The rule": "If the queue of a clean session reaches its limit [...] the broker
     * disconnects it with a reason." */
    if (m->queue_limit != 0 && !is_persistent(c) && c->client->drops.count > 0)
        return;

    /* QUEUES, "Reading": the broker disconnects a single reader at a message "that exceeds its Maximum
     * Packet Size". */
    if (c->code == PACKET_TOO_LARGE && c->connect->size != 0 && is_single_reader(c->client))
        return;

    /* It does so too "after `queue set`". */
    if (is_single_reader(c->client) && has_intervened(m, HISTORY_REWIND, end))
        return;

    /* OPERATE, "A node is sick": "it disconnects clean sessions that subscribe with QoS 1 or 2". */
    if (c->session && !is_persistent(c) && may_still_be_sick(m, c->connect->node, c->ended_at))
        return;

    if (is_behind_backlog(m, c))
        return;

    const char *special = NULL;
    if (c->session && has_open_requests(c) && !is_healthy(m, end) && !only_fault(m, end))
        special = "disconnected: publisher, another node fails again";
    if (c->session && !is_healthy(m, end) && is_single_reader(c->client))
        special = "disconnected: single reader, another node fails";
    bool may_be_busy = c->code == SERVER_BUSY || (c->session && c->connect->version != 5);
    if (may_be_busy && is_healthy(m, end) && is_single_reader(c->client))
        special = "disconnected: single reader, its range moves";
    if (c->session && !is_persistent(c) &&
        (has_just_recovered(m, c->ended_at) || has_fault_named(m, "small-packets", end)))
        special = "disconnected: another node is half broken or returns";
    if (c->session && is_concerned(m, c->connect->node, life_of(c)) && !is_healthy(m, end))
        special = "disconnected: another node fails, after its own";
    if (!c->session && has_just_recovered(m, c->ended_at))
        special = "refused: another node returns";
    model_report(m, c->ended_at,
                 special ? special
                         : circumstances(m, c->session ? "disconnected" : "refused", end, kind),
                 "node %u ends connection %u of %s with code 0x%02X", c->connect->node,
                 c->connect->connection, c->client->name, c->code);
}

/* GUARANTEES, "Overload": publishers wait "while the stores make progress". No answer shows that for messages of
 * QoS 0, but their deliveries do. Returns until when the nodes have steadily worked off those from before the wait. */
static usec_t steady_until(const struct model *m, struct span wait)
{
    usec_t at = wait.from;
    for (usec_t before = 0; before != at;) {
        before = at;
        array_each (msg, m->messages) {
            if (msg->line->qos > 0 || msg->line->at >= wait.from)
                continue;
            array_each (d, msg->deliveries) {
                struct span soon = {at, usec_min(at + MODEL_PROMPT_USEC, wait.until)};
                if (!d->may_be_copy && span_has(soon, d->line->at))
                    at = d->line->at;
            }
        }
    }
    return at;
}

/* GUARANTEES, "Overload": a packet waits for those before it in its connection. So its time counts from
 * the last of their answers. */
static void check_wait(struct model *m, const struct connection *c, const struct history_line *sent,
                       struct span wait)
{
    wait.until = usec_min(usec_min(wait.until, c->ended_at), m->ended_at);
    wait.from = usec_min(wait.from, wait.until);
    if (wait.until - wait.from > ANSWER_USEC_MAX)
        wait.from = last_progress(m, c, sent, wait);
    if (wait.until - wait.from > ANSWER_USEC_MAX && is_busy(m, sent, sent->at))
        wait.from = usec_max(wait.from, usec_min(cleared_at(m, sent->at - 1), wait.until));
    if (wait.until - wait.from > ANSWER_USEC_MAX)
        wait.from = steady_until(m, wait);

    char kind[CHECK_KIND_MAX];
    usec_t usec = wait.until - wait.from;
    usec_t limit = is_healthy(m, wait) ? ANSWER_USEC_MAX : ANSWER_USEC_MAX_IN_FAILURE;
    if (c->has_stalled || is_concerned(m, c->connect->node, wait))
        return;
    if (usec <= limit && !is_slow(m, c, sent, wait))
        return;

    (void)circumstances(m, usec <= limit ? "slow" : "held up", wait, kind);
    model_report(m, wait.until, kind, "%s waits %.1f s for the answer to its packet of %.6f",
                 c->client->name, (double)usec / 1e6, (double)sent->at / 1e6);
}

static void check_request(struct model *m, const struct connection *c, const struct request *r)
{
    struct span wait = {r->line->at, r->answered_at};
    char kind[CHECK_KIND_MAX];
    bool is_at_failure = is_concerned(m, c->connect->node, wait);

    /* CLIENTS, "When a node fails": only the publish of a clean session is refused for a passing failure. */
    if (r->code < 0x80 || (is_at_failure && r->line->kind == HISTORY_PUBLISH && !is_persistent(c)))
        return;

    /* QUEUES, "A full queue": "A client of MQTT 5 gets PUBACK 0x97". */
    if (r->code == QUOTA_EXCEEDED && r->line->kind == HISTORY_PUBLISH &&
        may_have_full_queues(m, wait))
        return;

    const char *refused =
        is_at_failure ? "refused: for good" : circumstances(m, "refused", wait, kind);
    model_report(m, r->answered_at, refused, "%s gets code 0x%02X for %s", c->client->name, r->code,
                 r->line->topic);
}

static void check_stranded(struct model *m, const struct connection *c)
{
    array_each (f, m->faults) {
        if (!fault_is(f, "isolate") || f->line->nodes != 1u << (c->connect->node - 1))
            continue;

        usec_t due_at = usec_add(usec_max(f->line->at, c->accepted_at), STRANDED_USEC_MAX);
        struct span isolated = {f->line->at, due_at};
        if (due_at < usec_min(f->ended_at, c->ended_at) && !c->has_stalled &&
            !has_fault_named(m, "pause", isolated) && !has_fault_named(m, "power", isolated))
            model_report(m, due_at, "stranded", "%s stays at node %u, which is cut off",
                         c->client->name, c->connect->node);
    }
}

/* MQTT-3.1.4-3. LIMITS, "Links that fail": a node that is cut off may still have the client, but a third node
 * relays for a single link. */
static void check_alone(struct model *m, const struct connection *c)
{
    struct span when = {c->ended_at, c->alive->at};
    const struct fault *f = only_fault(m, when);
    char kind[CHECK_KIND_MAX];
    bool may_be_cut_off = false;
    for (const struct connection *x = c; x && x->connect->at < when.until; x = x->next)
        may_be_cut_off |= is_concerned(m, x->connect->node, when);
    if (may_be_cut_off && !(f && fault_is(f, "cut")))
        return;
    (void)circumstances(m, "two connections", when, kind);
    if (has_just_recovered(m, when.until))
        str_copy(kind, sizeof kind, STR("two connections: another node returns"));
    model_report(m, when.until, kind, "connection %u of %s is still served", c->connect->connection,
                 c->client->name);
}

void check_connections(struct model *m)
{
    array_each (c, m->connections) {
        m->focus = (struct focus){.client = c->client};
        check_end(m, c);
        bool is_free =
            cured_fault(m, c->connect->node, (struct span){c->connect->at, c->accepted_at}) &&
            !may_wait_for_previous(m, c, life_of(c));
        usec_t turn = c->connect->at;
        if (c->previous && !is_free)
            turn = usec_max(turn + PREVIOUS_USEC_MAX, backlog_end(m, c));
        check_wait(m, c, c->connect, (struct span){turn, c->accepted_at});

        usec_t before_at = c->accepted_at;
        array_each (r, c->requests) {
            check_wait(m, c, r->line,
                       (struct span){usec_max(r->line->at, before_at), r->answered_at});
            check_request(m, c, r);
            before_at = r->all_answered_at;
        }
        check_stranded(m, c);
        if (c->alive)
            check_alone(m, c);
    }
}
