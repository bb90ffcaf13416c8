/* No client is disconnected, refused or held up by a failure that does not concern it, and none stays
 * where it cannot be served.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* For any answer while nothing fails. */
#define ANSWER_USEC_MAX (5 * USEC_SEC)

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

static bool has_other_writer(const struct message *msg)
{
    array_each (other, msg->topic->messages)
        if (other->line->retain && other->connection->client != msg->connection->client &&
            spans_meet(other->effect, msg->effect))
            return true;
    return false;
}

/* What the connection may have been busy with when another node failed. */
static const char *open_retained_kind(const struct model *m, const struct connection *c)
{
    array_each (msg, m->messages) {
        if (msg->connection != c || is_will(msg) || !msg->line->retain ||
            msg->answered_at < c->ended_at ||
            msg->line->at + ANSWER_USEC_MAX_IN_FAILURE < c->ended_at)
            continue;
        if (msg->line->qos == 0)
            return "disconnected: retained QoS 0, another node fails";
        if (has_other_writer(msg))
            return "disconnected: two writers, another node fails";
    }
    return NULL;
}

static void check_end(struct model *m, const struct connection *c)
{
    struct span end = {c->ended_at, c->ended_at};
    char kind[CHECK_KIND_MAX];
    if (c->ending != ENDING_BROKEN || c->disconnect || c->has_stalled || may_be_taken_over(c) ||
        is_concerned(m, c->connect->node, (struct span){c->connect->at, c->ended_at}))
        return;

    /* GUARANTEES, "The rule": "If the queue of a clean session reaches its limit [...] the broker
     * disconnects it with a reason." */
    if (m->queue_limit != 0 && !is_persistent(c) && c->client->drops.count > 0)
        return;

    const char *special = is_healthy(m, end) ? NULL : open_retained_kind(m, c);
    if (!c->session && c->previous && c->ended_at > c->connect->at + PREVIOUS_USEC_MAX &&
        (is_healthy(m, end) || has_open_requests(c->previous)))
        special = "refused: behind its previous connection";
    if (may_be_throttled(c) && c->previous->accepted_at == USEC_NEVER)
        special = "disconnected: by its throttled CONNECT";
    model_report(m, c->ended_at,
                 special ? special
                         : circumstances(m, c->session ? "disconnected" : "refused", end, kind),
                 "node %u ends connection %u of %s with code 0x%02X", c->connect->node,
                 c->connect->connection, c->client->name, c->code);
}

/* GUARANTEES, "Overload": a packet waits for those before it in its connection. So its time counts from
 * the last of their answers. */
static void check_wait(struct model *m, const struct connection *c, const struct history_line *sent,
                       struct span wait)
{
    wait.until = usec_min(usec_min(wait.until, c->ended_at), m->ended_at);
    wait.from = usec_min(wait.from, wait.until);
    char kind[CHECK_KIND_MAX];
    usec_t usec = wait.until - wait.from;
    if (usec <= ANSWER_USEC_MAX || c->has_stalled || is_concerned(m, c->connect->node, wait))
        return;
    if (usec <= ANSWER_USEC_MAX_IN_FAILURE && !is_healthy(m, wait))
        return;

    (void)circumstances(m, "held up", wait, kind);
    array_each (msg, m->messages)
        if (msg->line->message == sent->message && sent->retain && has_other_writer(msg))
            str_copy(kind, sizeof kind, STR("held up: two writers"));
    model_report(m, wait.until, kind, "%s waits %.1f s for the answer to its packet of %.6f",
                 c->client->name, (double)usec / 1e6, (double)sent->at / 1e6);
}

static void check_request(struct model *m, const struct connection *c, const struct request *r)
{
    struct span wait = {r->line->at, r->answered_at};
    char kind[CHECK_KIND_MAX];
    if (r->code < 0x80 || is_concerned(m, c->connect->node, wait))
        return;

    model_report(m, r->answered_at, circumstances(m, "refused", wait, kind),
                 "%s gets code 0x%02X for %s", c->client->name, r->code, r->line->topic);
}

static void check_stranded(struct model *m, const struct connection *c)
{
    array_each (f, m->faults) {
        if (!str_eq(str_of(f->line->name), STR("isolate")) ||
            f->line->nodes != 1u << (c->connect->node - 1))
            continue;

        usec_t due_at = usec_add(usec_max(f->line->at, c->accepted_at), STRANDED_USEC_MAX);
        if (due_at < usec_min(f->ended_at, c->ended_at) && !c->has_stalled &&
            !has_fault_named(m, "pause", (struct span){f->line->at, due_at}))
            model_report(m, due_at, "stranded", "%s stays at node %u, which is cut off",
                         c->client->name, c->connect->node);
    }
}

void check_connections(struct model *m)
{
    array_each (c, m->connections) {
        m->focus = (struct focus){.client = c->client};
        check_end(m, c);
        usec_t grace = c->previous ? PREVIOUS_USEC_MAX : 0;
        check_wait(m, c, c->connect, (struct span){c->connect->at + grace, c->accepted_at});

        usec_t before_at = 0;
        array_each (r, c->requests) {
            check_wait(m, c, r->line,
                       (struct span){usec_max(r->line->at, before_at), r->answered_at});
            check_request(m, c, r);
            before_at = r->all_answered_at;
        }
        check_stranded(m, c);
    }
}
