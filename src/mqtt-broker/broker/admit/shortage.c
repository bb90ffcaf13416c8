/* Makes the largest clients give way when memory stays full.
 *
 * Slowing publishers helps against subscribers that are behind for a moment. It does not help against a
 * client that has taken memory and keeps it: by not reading, or by not finishing a packet. All others would
 * be slowed for as long as it stays. So when a budget has been full for some seconds, its largest clients
 * are disconnected. For the budget of the process, these are the clients of the largest tenant.
 *
 * Loop 0 decides, because the largest client of one loop may be small beside that of another. A *round*
 * ranks the clients of one tenant on all loops, and then visits the loops again to end those that it has
 * chosen. Rounds also find the client that the alarm names.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/shortage_priv.h"

#include "base/mem.h"
#include "broker/admit/ranking_priv.h"
#include "broker/core/visit_priv.h"
#include "broker/shortage.h"

#define CHECK_USEC (100 * USEC_MSEC)
#define PATIENCE_USEC (3 * USEC_SEC) /* as long as publishers wait for a subscriber */
#define RANKING_USEC USEC_SEC        /* between two rounds that only serve the alarm */
#define REMEMBERED_USEC (60 * USEC_SEC)
#define ROUND_CLIENTS 256u
#define LIGHT_DIVISOR 8u /* a light tenant has less than this part of the largest one */

struct broker_shortage_round {
    struct broker_visit visit;
    struct broker_tenant *tenant;
    struct broker_ranking ranking;
    size_t chosen_count; /* the first rows of the ranking must give way */
};

/* ---- budgets ---- */

static void full_since_update(usec_t *full_since, const struct budget *b, usec_t now)
{
    if (broker_shortage_pressure(b) < BROKER_PRESSURE_FULL)
        *full_since = 0;
    else if (*full_since == 0)
        *full_since = now;
}

static bool is_overdue(usec_t full_since, usec_t now)
{
    return full_since != 0 && now >= full_since + PATIENCE_USEC;
}

/* The bytes that must be freed before nobody is slowed any more. */
static uint64_t excess_of(const struct budget *b)
{
    return usec_until(budget_limit(b) / 4 * 3, budget_used(b));
}

/* The largest tenant. NULL if the node itself has most of the memory, as for links that are behind. */
static struct broker_tenant *find_cause(struct broker *b)
{
    struct broker_tenant *t, *largest = NULL;
    uint64_t sum = 0;
    for (size_t i = 0; (t = broker_tenant_at(b, i)) != NULL; i++) {
        sum += budget_used(&t->memory);
        if (!largest || budget_used(&t->memory) > budget_used(&largest->memory))
            largest = t;
    }
    return sum >= budget_used(&b->memory) / 2 ? largest : NULL;
}

/* The bytes that the clients of this tenant must give back now. */
static uint64_t debt_of(struct broker *b, const struct broker_tenant *t,
                        const struct broker_tenant *cause)
{
    usec_t now = broker_loop_now(&b->loop[0]);
    uint64_t debt = 0;
    if (is_overdue(t->shortage.full_since, now))
        debt = excess_of(&t->memory);
    if (t == cause && is_overdue(b->shortage.full_since, now))
        debt = usec_max(debt, excess_of(&b->memory));
    return debt;
}

/* ---- a round ---- */

static void round_end(struct broker_visit *v)
{
    struct broker_shortage_round *round = container_of(v, struct broker_shortage_round, visit);
    if (v->broker)
        v->broker->shortage.round = NULL;
    broker_ranking_deinit(&round->ranking);
    mem_free(round);
}

static void end_client(struct broker_conn *c)
{
    struct session_event ev = {.type = SESSION_EV_KICK};
    ev.kick.cause = SESSION_END_SERVER_BUSY;
    ev.kick.reason = CODEC_MQTT_RC_QUOTA_EXCEEDED;
    ev.kick.why = "memory stays full, and this client is among its largest users";

    bool has_unread_output = net_stream_out_len(c->stream) > 0;
    broker_count(c->loop, c->tenant, METRIC_MEMORY_ENDED, 1);
    broker_conn_step(c, &ev);

    /* The DISCONNECT would wait behind that output, and the memory would stay in use meanwhile. */
    if (c->stream && has_unread_output)
        net_stream_abort(c->stream);
}

static bool end_chosen_on_loop(struct broker_visit *v, struct broker_loop *l)
{
    struct broker_shortage_round *round = container_of(v, struct broker_shortage_round, visit);
    for (size_t i = 0; i < round->chosen_count; i++) {
        struct broker_conn *c = broker_conn_find(l, round->ranking.row[i].conn_id);
        if (!c || !c->is_open)
            continue;
        end_client(c);
        if (net_loop_is_turn_long(l->net))
            return false;
    }
    return true;
}

/* The number of rows that pay the debt. A client with less than half of the largest one waits for a later
 * round, as the estimate of shared payloads may be too low. */
static size_t choose(const struct broker_ranking *r, uint64_t debt)
{
    size_t count = 0;
    for (uint64_t freed = 0; count < r->count && freed < debt; count++) {
        if (r->row[count].bytes < r->row[0].bytes / 2)
            break;
        freed += r->row[count].bytes;
    }
    return count;
}

static void ranking_done(struct broker_visit *v)
{
    struct broker_shortage_round *round = container_of(v, struct broker_shortage_round, visit);
    struct broker *b = v->broker;
    if (!b) {
        round_end(v);
        return;
    }

    struct broker_tenant *t = round->tenant, *cause = find_cause(b);
    usec_t now = b->shortage.ranked_at = broker_loop_now(&b->loop[0]);
    if (round->ranking.count > 0) {
        str_set(&t->shortage.largest_client, round->ranking.row[0].client_id.view);
        t->shortage.largest_bytes = round->ranking.row[0].bytes;
        t->shortage.found_at = now;
    }

    round->chosen_count = choose(&round->ranking, debt_of(b, t, cause));
    if (t == cause && is_overdue(b->shortage.full_since, now))
        atomic_store(&b->shortage.is_hopeless, round->chosen_count == 0);
    if (round->chosen_count == 0) {
        round_end(v);
        return;
    }

    t->shortage.ended_at = now;
    *v = (struct broker_visit){.on_loop = end_chosen_on_loop, .end = round_end};
    broker_visit_begin(b, v);
}

static bool rank_on_loop(struct broker_visit *v, struct broker_loop *l)
{
    return broker_ranking_step(&container_of(v, struct broker_shortage_round, visit)->ranking, l);
}

static void round_begin(struct broker *b, struct broker_tenant *t)
{
    struct broker_shortage_round *round = b->shortage.round = mem_new(sizeof *round);
    round->tenant = t;
    round->ranking = (struct broker_ranking){.tenant = t, .count_max = ROUND_CLIENTS};
    round->visit = (struct broker_visit){.on_loop = rank_on_loop, .end = ranking_done};
    broker_visit_begin(b, &round->visit);
}

/* ---- the watch ---- */

/* Begins a round for the next tenant that needs one. cause: of a shortage of the process, or NULL. */
static void round_begin_next(struct broker *b, const struct broker_tenant *cause, usec_t now)
{
    struct broker_shortage *s = &b->shortage;
    bool is_ranking_due = now >= s->ranked_at + RANKING_USEC;
    size_t count = atomic_load(&b->tenant_count);
    for (size_t i = 0; i < count; i++) {
        struct broker_tenant *t = broker_tenant_at(b, (s->next_tenant + i) % count);
        bool is_short = t == cause || broker_shortage_pressure(&t->memory) > BROKER_PRESSURE_NONE;

        /* If its last round has ended nobody, the next one is unlikely to. */
        bool is_paying = t->shortage.ended_at >= t->shortage.found_at && debt_of(b, t, cause) > 0;
        if (is_short && (is_ranking_due || is_paying)) {
            s->next_tenant += i + 1;
            round_begin(b, t);
            return;
        }
    }
}

static void on_timer(void *arg, usec_t now)
{
    struct broker *b = arg;
    struct broker_shortage *s = &b->shortage;
    bool is_process_short = broker_shortage_pressure(&b->memory) > BROKER_PRESSURE_NONE;
    struct broker_tenant *t, *cause = is_process_short ? find_cause(b) : NULL;

    full_since_update(&s->full_since, &b->memory, now);
    atomic_store(&s->light_tenant_bytes, cause ? budget_used(&cause->memory) / LIGHT_DIVISOR : 0);
    if (!cause || s->full_since == 0)
        atomic_store(&s->is_hopeless, is_overdue(s->full_since, now));

    bool is_any_short = is_process_short;
    for (size_t i = 0; (t = broker_tenant_at(b, i)) != NULL; i++) {
        full_since_update(&t->shortage.full_since, &t->memory, now);
        is_any_short |= broker_shortage_pressure(&t->memory) > BROKER_PRESSURE_NONE;
    }
    if (!is_any_short) {
        atomic_store(&s->is_watched, false);
        return;
    }

    if (!s->round)
        round_begin_next(b, cause, now);
    net_timer_set(b->loop[0].net, &s->timer, now + CHECK_USEC);
}

/* A loop may deliver this message after the end of the broker. */
struct broker_shortage_start {
    struct net_message message;
    struct broker_shortage *shortage; /* NULL: the broker was freed */
};

static void on_start(struct net_loop *here, struct net_message *message)
{
    struct broker_shortage_start *start =
        container_of(message, struct broker_shortage_start, message);
    if (start->shortage) {
        start->shortage->start = NULL;
        net_timer_set(here, &start->shortage->timer, net_loop_now(here));
    }
    mem_free(start);
}

void broker_shortage_watch(struct broker_loop *l)
{
    struct broker_shortage *s = &l->broker->shortage;
    if (atomic_load_explicit(&s->is_watched, memory_order_relaxed) ||
        atomic_exchange(&s->is_watched, true))
        return;

    s->start = mem_new(sizeof *s->start);
    s->start->shortage = s;
    net_loop_post(l->net, l->broker->loop[0].net, &s->start->message, on_start);
}

void broker_shortage_init(struct broker *b)
{
    net_timer_init(&b->shortage.timer, on_timer, b);
}

void broker_shortage_deinit(struct broker *b)
{
    atomic_store(&b->shortage.is_watched, true); /* the end of the connections must not start it */
    if (b->shortage.start)
        b->shortage.start->shortage = NULL;
    net_timer_del(b->loop[0].net, &b->shortage.timer);
}

bool broker_memory_user_at(struct broker *b, size_t i, struct broker_memory_user *out)
{
    const struct broker_tenant *t = broker_tenant_at(b, i);
    if (!t)
        return false;

    const struct broker_tenant_shortage *s = &t->shortage;
    usec_t now = broker_loop_now(&b->loop[0]);
    *out = (struct broker_memory_user){
        .tenant = t->name.view,
        .bytes = budget_used(&t->memory),
        .bytes_max = t->limits.memory_max,
        .is_short = broker_shortage_pressure(&t->memory) > BROKER_PRESSURE_NONE,
        .has_ended_clients = s->ended_at != 0 && now < s->ended_at + REMEMBERED_USEC};
    if (s->found_at != 0 && now < s->found_at + REMEMBERED_USEC) {
        out->client = s->largest_client.view;
        out->client_bytes = s->largest_bytes;
    }
    return true;
}
