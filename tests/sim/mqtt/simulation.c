/* Implements simulation.h: the start of the cluster, the rounds, and the quiet moment after each.
 * SPDX-License-Identifier: Apache-2.0 */
#include "sim/mqtt/simulation.h"

#include "sim/model/model.h"

#define START_USEC_MAX (60 * USEC_SEC)
#define START_STEP_USEC (250 * USEC_MSEC)

/* Longer than the keep alive of most clients, a stall, and the delay of a will. */
#define CALM_USEC (18 * USEC_SEC)
#define CALM_AFTER_FAULT_USEC (MODEL_RECOVERY_USEC + 5 * USEC_SEC)
#define SETTLE_USEC (8 * USEC_SEC)
#define BUSY_USEC_MAX (600 * USEC_SEC)
#define AUDIT_USEC (4 * USEC_SEC)

/* Until a leader has found the groups without members, and has deleted the rows of long queues. */
#define CLEANING_USEC (45 * USEC_SEC)

static usec_t leapt_usec;

static void await(bool (*is_done)(void), const char *what)
{
    while (!is_done()) {
        if (sys_now() > START_USEC_MAX)
            play_fail("a new cluster has no %s", what);
        sys_run_until(sys_now() + START_STEP_USEC);
    }
}

static void cluster_start(const struct settings *s)
{
    sys_init(&(struct sys_conf){s->seed, s->socket_bytes, s->sync_usec, s->preemption_ppm});
    faults_init();
    nodes_install();
    for (uint32_t node = 0; node < s->node_count; node++)
        node_start(node);

    play_record((struct history_line){.kind = HISTORY_CLUSTER,
                                      .count = s->node_count,
                                      .limit = s->queue_limit,
                                      .code = s->acknowledges_early ? 2 : 0});
    await(nodes_are_ready, "ready nodes");
    await(operator_sees_replicas, "replicas");
    if (s->has_queue)
        await(operator_has_queue, "named queue");
    if (s->has_few_indexes)
        await(operator_has_few_indexes, "rule for its learners");
}

static void cluster_act(const struct action *a)
{
    if (action_is_fault(a))
        fault_begin(a);
    else
        operator_act(a);
}

/* Clients that stayed would try to connect for days. */
static void leap(const struct action *a)
{
    play_switch_off();
    sys_run_until(sys_now() + 2 * MODEL_PROMPT_USEC);
    fault_begin(a);
    leapt_usec += a->duration;
    sys_run_until(sys_now() + a->duration + CALM_AFTER_FAULT_USEC);
}

static void round_play(const struct action *first, const struct action *end)
{
    usec_t quiet_at = sys_now() + CALM_USEC;
    for (; first < end && action_begins_round(first); first++) {
        if (first->kind == ACTION_LEAP)
            leap(first);
        else
            restore_play(first);
        quiet_at = sys_now() + (first->kind == ACTION_LEAP ? CALM_USEC : CALM_AFTER_FAULT_USEC);
    }

    for (const struct action *a = first; a < end; a++) {
        usec_t lasts = a->kind == ACTION_SET_CLOCK ? 0 : a->duration * usec_max(a->count, 1);
        usec_t calm = action_is_fault(a) ? CALM_AFTER_FAULT_USEC : CALM_USEC;
        quiet_at = usec_max(quiet_at, sys_now() + a->at + lasts + calm);
    }
    play_plan(first, end, cluster_act);
    sys_run_until(quiet_at - AUDIT_USEC);

    /* Thousands of messages on one retained topic take a round trip each. */
    while (play.busy_at + SETTLE_USEC > sys_now()) {
        if (sys_now() > usec_max(quiet_at, play.advanced_at) + BUSY_USEC_MAX)
            play_fail("the clients do not come to rest");
        sys_run_until(play.busy_at + SETTLE_USEC);
    }
}

usec_t simulation_run(const struct scenario *s, bool is_verbose)
{
    play_begin(&s->settings, /*prefix=*/"", is_verbose);
    cluster_start(&s->settings);
    for (size_t first = 0, end = 0; first < s->count; first = end) {
        while (end < s->count && s->action[end].round == s->action[first].round)
            end++;
        round_play(s->action + first, s->action + end);
        play_audit(s->action[first].round % s->settings.server_count, AUDIT_USEC);
    }

    /* The nodes log their last drops. */
    sys_run_until(sys_now() + 6 * USEC_SEC);
    return sys_now() - leapt_usec;
}

void simulation_leave(void)
{
    if (play.settings->has_queue)
        operator_removes_queue();
    if (!play_leave(sys_now() + BUSY_USEC_MAX))
        play_fail("the clients cannot leave");

    sys_run_until(sys_now() + CLEANING_USEC);
    nodes_visit(leftovers_check);
    sys_run_until(sys_now() + LEFTOVERS_USEC);
}
