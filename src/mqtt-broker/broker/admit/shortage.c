/* Makes the largest clients give way when memory stays full.
 *
 * Slowing publishers helps against subscribers that are behind for a moment. It does not help against a
 * client that has taken memory and keeps it: by not reading, or by not finishing a packet. All others would
 * be slowed for as long as it stays. So when a budget has been full for some seconds, its largest clients
 * that have stalled (stall.c) are disconnected. For the budget of the process, these are the clients of the
 * largest tenant. A client can also feign progress, so after a minute size alone decides.
 *
 * Loop 0 decides, because the largest client of one loop may be small beside that of another. A *round*
 * ranks the clients of one tenant on all loops, and then visits the loops again to end those that it has
 * chosen. Rounds also find the client that the alarm names.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/shortage_priv.h"

#include "base/mem.h"
#include "broker/admit/ranking_priv.h"
#include "broker/admit/stall_priv.h"
#include "broker/core/visit_priv.h"
#include "broker/shortage.h"

#define CHECK_USEC (100 * USEC_MSEC)
#define PATIENCE_USEC (3 * USEC_SEC)       /* as long as publishers wait for a subscriber */
#define LONG_PATIENCE_USEC (60 * USEC_SEC) /* with clients that make progress */
#define WAITING_USEC USEC_SEC              /* a packet that waits says so more often */
#define RANKING_USEC USEC_SEC              /* between two rounds that end nobody */
#define REMEMBERED_USEC (60 * USEC_SEC)
#define ROUND_CLIENTS 4096u
#define CAUSE_DIVISOR                                                                              \
    8u /* stalled clients with less than this part of a ranking are not the cause */

struct broker_shortage_round {
    struct broker_visit visit;
    struct broker_tenant *tenant;
    struct broker_ranking ranking;
    uint64_t chosen[ROUND_CLIENTS]; /* the conn_id of those that must give way */
    size_t chosen_count;
};

/* ---- budgets ---- */

static void full_since_update(usec_t *full_since, const struct budget *b, usec_t now)
{
    if (broker_shortage_pressure(b) < BROKER_PRESSURE_FULL)
        *full_since = 0;
    else if (*full_since == 0)
        *full_since = now;
}

static bool has_been_full(usec_t full_since, usec_t duration, usec_t now)
{
    return full_since != 0 && now >= full_since + duration;
}

static bool is_recent(const _Atomic usec_t *waited_at, usec_t now)
{
    usec_t at = atomic_load_explicit(waited_at, memory_order_relaxed);
    return at != 0 && now < at + WAITING_USEC;
}

/* Tells whether a large packet waits for memory that clients of this tenant have. */
static bool holds_up_packet(const struct broker *b, const struct broker_tenant *t,
                            const struct broker_tenant *cause, usec_t now)
{
    return is_recent(&t->packet_waited_at, now) ||
           (t == cause && is_recent(&b->shortage.packet_waited_at, now));
}

static bool needs_ranking(const struct broker *b, const struct broker_tenant *t,
                          const struct broker_tenant *cause, usec_t now)
{
    return t == cause || broker_shortage_pressure(&t->memory) > BROKER_PRESSURE_NONE ||
           holds_up_packet(b, t, cause, now);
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

/* The bytes that the clients of this tenant must give back to budgets that have been full for so long. */
static uint64_t debt_of(struct broker *b, const struct broker_tenant *t,
                        const struct broker_tenant *cause, usec_t patience)
{
    usec_t now = broker_loop_now(&b->loop[0]);
    uint64_t debt = 0;
    if (has_been_full(t->shortage.full_since, patience, now))
        debt = excess_of(&t->memory);
    if (t == cause && has_been_full(b->shortage.full_since, patience, now))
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
    ev.kick.why = "memory is short, and this client keeps much of it";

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
        struct broker_conn *c = broker_conn_find(l, round->chosen[i]);
        if (!c || !c->is_open)
            continue;
        end_client(c);
        if (net_loop_is_turn_long(l->net))
            return false;
    }
    return true;
}

/* Devices that wait for their turn stand still too, but the memory is with those that make progress. */
static bool are_stalled_clients_the_cause(const struct broker_shortage_round *round, usec_t now)
{
    uint64_t all = 0, stalled = 0;
    for (size_t i = 0; i < round->ranking.count; i++) {
        const struct broker_ranked *row = &round->ranking.row[i];
        all += row->bytes;
        if (broker_stall_is_stalled(round->tenant, row->conn_id, now))
            stalled += row->bytes;
    }
    return stalled >= all / CAUSE_DIVISOR;
}

enum candidates { STALLED_UPLOADS, STALLED_CLIENTS, ALL_CLIENTS };

/* Chooses the largest candidates until they pay the debt. One with less than half of the largest waits for
 * a later round, as the estimate of shared payloads may be too low. */
static void choose(struct broker_shortage_round *round, enum candidates who, uint64_t debt,
                   usec_t now)
{
    uint64_t freed = 0, bytes_min = 0;
    for (size_t i = 0; i < round->ranking.count && freed < debt; i++) {
        const struct broker_ranked *row = &round->ranking.row[i];
        if (row->bytes < bytes_min)
            break;
        if (who == STALLED_UPLOADS && !row->is_uploading)
            continue;
        if (who != ALL_CLIENTS && !broker_stall_is_stalled(round->tenant, row->conn_id, now))
            continue;

        round->chosen[round->chosen_count++] = row->conn_id;
        bytes_min = usec_max(bytes_min, row->bytes / 2);
        freed += row->bytes;
    }
}

static void choose_who_gives_way(struct broker *b, struct broker_shortage_round *round,
                                 const struct broker_tenant *cause, usec_t now)
{
    const struct broker_tenant *t = round->tenant;
    if (are_stalled_clients_the_cause(round, now))
        choose(round, STALLED_CLIENTS, debt_of(b, t, cause, PATIENCE_USEC), now);
    if (round->chosen_count == 0 && holds_up_packet(b, t, cause, now))
        choose(round, STALLED_UPLOADS, UINT64_MAX, now);
    if (round->chosen_count == 0)
        choose(round, ALL_CLIENTS, debt_of(b, t, cause, LONG_PATIENCE_USEC), now);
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

    broker_stall_observe(t, &round->ranking, now);
    choose_who_gives_way(b, round, cause, now);
    if (t == cause && has_been_full(b->shortage.full_since, PATIENCE_USEC, now))
        atomic_store(&b->shortage.is_hopeless, round->ranking.count == 0);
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
    round->ranking =
        (struct broker_ranking){.tenant = t, .count_max = ROUND_CLIENTS, .names_only_first = true};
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

        /* If its last round has ended nobody, the next one is unlikely to. */
        bool is_paying =
            t->shortage.ended_at >= t->shortage.found_at && debt_of(b, t, cause, PATIENCE_USEC) > 0;
        if (needs_ranking(b, t, cause, now) && (is_ranking_due || is_paying)) {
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
    bool is_process_short = broker_shortage_pressure(&b->memory) > BROKER_PRESSURE_NONE ||
                            is_recent(&s->packet_waited_at, now);
    struct broker_tenant *t, *cause = is_process_short ? find_cause(b) : NULL;

    full_since_update(&s->full_since, &b->memory, now);
    atomic_store(&s->light_tenant_bytes,
                 cause ? budget_used(&cause->memory) / BROKER_LIGHT_TENANT_DIVISOR : 0);
    if (!cause || s->full_since == 0)
        atomic_store(&s->is_hopeless, has_been_full(s->full_since, PATIENCE_USEC, now));

    bool is_any_short = is_process_short;
    for (size_t i = 0; (t = broker_tenant_at(b, i)) != NULL; i++) {
        full_since_update(&t->shortage.full_since, &t->memory, now);
        if (needs_ranking(b, t, cause, now))
            is_any_short = true;
        else
            broker_stall_forget(t);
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

void broker_shortage_note_waiting_packet(struct broker_conn *c, bool is_for_process)
{
    usec_t now = broker_loop_now(c->loop);
    atomic_store_explicit(&c->tenant->packet_waited_at, now, memory_order_relaxed);
    if (is_for_process)
        atomic_store_explicit(&c->loop->broker->shortage.packet_waited_at, now,
                              memory_order_relaxed);
    broker_shortage_watch(c->loop);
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
