/* While this node sends clients away, it asks the nodes in service how new clients fare there
 * (intake.c), several times a second. Their answers give the rate (move_rate.c). The loops of a drain
 * share that rate through one clock, so it holds also when only one of them has clients left.
 *
 * 1. A drain never exceeds per_sec_max before its deadline. Within that limit, it is fast enough to
 *    end by then, however slow the other nodes are.
 * 2. Without another node in service, nobody is spared by waiting: the drain runs at per_sec_max.
 * 3. Clients that know only this node arrive nowhere. They wait for its restart, and their wills do not
 *    wait long. So a stop ends early when the other nodes see hardly any of its clients.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/move_pace_priv.h"

#include "base/mem.h"
#include "broker/client/drain_priv.h"
#include "broker/client/intake_priv.h"
#include "cluster/cluster.h"

#define ANSWER_USEC_MAX USEC_SEC
#define REBALANCE_USEC (5 * USEC_SEC) /* its steps come once a second */
#define NSEC_PER_USEC 1000u

/* One question to all nodes in service. */
struct broker_intake_round {
    struct broker *broker; /* NULL: it has ended */
    unsigned pending_count;
    struct broker_intake sum;
};

static bool is_in_service(const struct cluster_view *view, const struct cluster_member *m)
{
    uint32_t flags = m->flags & (CLUSTER_FLAG_READY | CLUSTER_FLAGS_UNFIT | CLUSTER_FLAG_ARBITER);
    return flags == CLUSTER_FLAG_READY && cluster_is_live(view, &m->uuid, m->epoch);
}

static bool has_other_node_in_service(const struct broker *b)
{
    if (!b->conf.cluster_view)
        return false;

    const struct cluster_view *view = b->conf.cluster_view[0];
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(view, i)) != NULL; i++)
        if (is_in_service(view, m) && !uuid_eq(&m->uuid, cluster_self(view)))
            return true;
    return false;
}

/* ---- the rate of a drain ---- */

static void drain_rate_update(struct broker *b, usec_t now)
{
    struct broker_move_pace *p = &b->move_pace;
    uint64_t per_sec = p->limits.per_sec_max;
    if (!has_other_node_in_service(b)) {
        p->deadline =
            usec_min(p->limits.deadline, usec_add(p->accompanied_at, p->limits.alone_usec));
        p->drain_per_sec = per_sec;
        return;
    }

    p->accompanied_at = now;
    p->deadline = usec_min(p->limits.deadline, usec_add(p->returned_at, p->limits.unreturned_usec));
    uint64_t needed_per_sec =
        broker_connection_count(b) * USEC_SEC / usec_max(usec_until(now, p->limits.deadline), 1) +
        1;
    uint64_t wanted_per_sec = p->rate > needed_per_sec ? p->rate : needed_per_sec;
    p->drain_per_sec = wanted_per_sec < per_sec ? wanted_per_sec : per_sec;
}

bool broker_move_pace_take(struct broker *b, usec_t now)
{
    struct broker_move_pace *p = &b->move_pace;
    uint64_t per_sec = p->drain_per_sec;
    if (per_sec == 0)
        return true;

    /* The time since the last tick of a loop counts, but a longer pause earns no burst. */
    uint64_t earliest = usec_until(BROKER_DRAIN_TICK * 2, now) * NSEC_PER_USEC;
    uint64_t seen = p->next_nsec, due;
    do {
        due = seen > earliest ? seen : earliest;
        if (due > now * NSEC_PER_USEC)
            return false;
    } while (!atomic_compare_exchange_weak(&p->next_nsec, &seen,
                                           due + USEC_SEC * NSEC_PER_USEC / per_sec));
    return true;
}

usec_t broker_move_pace_deadline(const struct broker *b)
{
    return b->move_pace.deadline;
}

/* ---- asking the nodes ---- */

static void intake_apply(struct broker *b, const struct broker_intake *cluster)
{
    struct broker_move_pace *p = &b->move_pace;
    p->rate = broker_move_rate_next(p->rate, cluster);
    if (!p->is_draining)
        return;

    if (!p->knows_usual_count)
        p->usual_count = cluster->admitted_count;
    p->knows_usual_count = true;
    if (broker_move_rate_may_return(p->drain_per_sec, p->usual_count, cluster))
        p->returned_at = broker_loop_now(&b->loop[0]);
}

static void round_part_done(struct broker_intake_round *round)
{
    if (--round->pending_count > 0)
        return;

    if (round->broker) {
        round->broker->move_pace.round = NULL;
        intake_apply(round->broker, &round->sum);
    }
    mem_free(round);
}

static void on_answer(void *arg, int outcome, struct str answer)
{
    struct broker_intake_round *round = arg;
    if (outcome == 0)
        broker_intake_add(&round->sum, answer);
    else if (outcome == CLUSTER_LINK_E_TIMEOUT)
        round->sum.is_congested = true;
    else
        round->sum.is_incomplete = true;
    round_part_done(round);
}

/* Asks this node too, as a rebalance brings some clients back here. */
static void round_begin(struct broker *b)
{
    struct cluster_view *view = b->conf.cluster_view[0];
    struct broker_intake_round *round = mem_new(sizeof *round);
    *round = (struct broker_intake_round){.broker = b, .pending_count = 1};
    b->move_pace.round = round;

    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(view, i)) != NULL; i++) {
        struct cluster_call call = {.peer = m->uuid,
                                    .service = CLUSTER_SERVICE_INTAKE,
                                    .priority = CLUSTER_PRIORITY_CONTROL,
                                    .shard = 0,
                                    .timeout = ANSWER_USEC_MAX};
        if (is_in_service(view, m) &&
            cluster_link_call(cluster_view_link(view), &call, on_answer, round, NULL) == 0)
            round->pending_count++;
    }
    round_part_done(round);
}

static void on_timer(void *arg, usec_t now)
{
    struct broker *b = arg;
    struct broker_move_pace *p = &b->move_pace;
    if (!p->is_draining && now >= p->rebalance_until)
        return;

    if (p->is_draining)
        drain_rate_update(b, now);
    if (b->conf.cluster_view && !p->round && broker_connection_count(b) > 0)
        round_begin(b);
    net_timer_set(b->loop[0].net, &p->timer, now + BROKER_MOVE_RATE_STEP_USEC);
}

static void start_if_idle(struct broker *b, usec_t now)
{
    struct broker_move_pace *p = &b->move_pace;
    if (net_timer_is_set(&p->timer))
        return;

    p->rate = BROKER_MOVE_RATE_FIRST;
    net_timer_set(b->loop[0].net, &p->timer, now + BROKER_MOVE_RATE_STEP_USEC);
}

/* ---- users of the pace ---- */

void broker_move_pace_set_drain(struct broker *b, const struct broker_drain_limits *limits)
{
    struct broker_move_pace *p = &b->move_pace;
    usec_t now = broker_loop_now(&b->loop[0]);
    p->is_draining = limits != NULL;
    if (!limits)
        return;

    p->limits = *limits;
    p->accompanied_at = p->returned_at = now;
    p->knows_usual_count = false;
    start_if_idle(b, now);
    drain_rate_update(b, now);
    if (b->conf.cluster_view && !p->round)
        round_begin(b);
}

uint64_t broker_move_pace_for_rebalance(struct broker *b)
{
    usec_t now = broker_loop_now(&b->loop[0]);
    b->move_pace.rebalance_until = now + REBALANCE_USEC;
    start_if_idle(b, now);
    return b->move_pace.rate;
}

void broker_move_pace_init(struct broker *b)
{
    net_timer_init(&b->move_pace.timer, on_timer, b);
}

void broker_move_pace_deinit(struct broker *b)
{
    net_timer_del(b->loop[0].net, &b->move_pace.timer);
    if (b->move_pace.round)
        b->move_pace.round->broker = NULL;
}
