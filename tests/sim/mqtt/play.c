/* Implements play.h: the start of the cluster, the rounds, and the quiet moment after each.
 * SPDX-License-Identifier: Apache-2.0 */
#include "sim/mqtt/play.h"

#include <stdarg.h>
#include <stdlib.h>

#include "base/mem.h"
#include "sim/model/model.h"
#include "sim/mqtt/client.h"

#define START_USEC_MAX (60 * USEC_SEC)
#define START_STEP_USEC (250 * USEC_MSEC)

/* Longer than the keep alive of most clients, a stall, and the delay of a will. */
#define CALM_USEC (18 * USEC_SEC)
#define CALM_AFTER_FAULT_USEC (MODEL_RECOVERY_USEC + 5 * USEC_SEC)
#define SETTLE_USEC (8 * USEC_SEC)
#define BUSY_USEC_MAX (600 * USEC_SEC)
#define AUDIT_USEC (4 * USEC_SEC)

struct play play;

struct planned {
    struct sys_event event;
    const struct action *action;
    uint32_t done_count;
};

static struct sim_client *clients[CLIENT_MAX];

void play_record(struct history_line line)
{
    line.at = sys_now();
    history_add(&play.history, line);
    if (line.kind == HISTORY_PUBLISH || line.kind == HISTORY_PUBACK ||
        line.kind == HISTORY_ACKNOWLEDGE || line.kind == HISTORY_CONNECT ||
        line.kind == HISTORY_STALL)
        play.busy_at = usec_max(play.busy_at, line.at + line.delay * USEC_SEC);
    if (!play.is_verbose)
        return;

    struct buf text = {0};
    history_line_format(&line, &text);
    fwrite(text.p, 1, text.n, stdout);
    buf_deinit(&text);
}

void play_fail(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vfprintf(stderr, format, args);
    va_end(args);
    fputc('\n', stderr);
    abort();
}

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

    play_record((struct history_line){
        .kind = HISTORY_CLUSTER, .count = s->node_count, .limit = s->queue_limit});
    await(nodes_are_ready, "ready nodes");
    await(operator_sees_replicas, "replicas");
    if (s->has_queue)
        await(operator_has_queue, "named queue");
}

static void on_action(struct sys_event *event)
{
    struct planned *p = container_of(event, struct planned, event);
    const struct action *a = p->action;
    if (action_is_fault(a))
        fault_begin(a);
    else if (a->kind >= ACTION_SPLIT)
        operator_act(a);
    else
        client_act(clients[a->client], a, /*is_repetition=*/p->done_count > 0);

    if (++p->done_count < a->count)
        sys_event_set(event, sys_now() + a->duration);
}

/* Clients that stayed would try to connect for days. */
static void leap(const struct action *a)
{
    for (uint32_t i = 0; i < play.settings->client_count; i++)
        client_switch_off(clients[i]);
    sys_run_until(sys_now() + 2 * MODEL_PROMPT_USEC);
    fault_begin(a);
    play.leapt_usec += a->duration;
    sys_run_until(sys_now() + a->duration + CALM_AFTER_FAULT_USEC);
}

/* A new subscriber shows what the store of retained messages has. */
static void audit(uint32_t round)
{
    static const struct profile profile = {
        .version = 5, .keep_alive_sec = 60, .patience_usec = AUDIT_USEC, .retry_usec = USEC_SEC};
    struct sim_client *auditor = client_new("auditor", &profile, round % play.settings->node_count);
    client_act(auditor, &(struct action){.kind = ACTION_SUBSCRIBE, .filter = "#", .qos = 1}, false);
    sys_run_until(sys_now() + AUDIT_USEC);

    play_record((struct history_line){.kind = HISTORY_QUIET, .connection = auditor->connection});
    client_switch_off(auditor);
}

static void round_play(const struct action *first, const struct action *end)
{
    for (; first < end && first->kind == ACTION_LEAP; first++)
        leap(first);

    usec_t quiet_at = sys_now() + CALM_USEC;
    for (const struct action *a = first; a < end; a++) {
        struct planned *p = mem_new(sizeof *p);
        *p = (struct planned){.event.fn = on_action, .action = a};

        /* The heap of events keeps no order within one microsecond. */
        usec_t at = sys_now() + a->at + (usec_t)(a - first);
        sys_event_set(&p->event, at);

        usec_t lasts = a->kind == ACTION_SET_CLOCK ? 0 : a->duration * usec_max(a->count, 1);
        usec_t calm = action_is_fault(a) ? CALM_AFTER_FAULT_USEC : CALM_USEC;
        quiet_at = usec_max(quiet_at, at + lasts + calm);
    }
    sys_run_until(quiet_at - AUDIT_USEC);

    /* Thousands of messages on one retained topic take a round trip each. */
    while (play.busy_at + SETTLE_USEC > sys_now()) {
        if (sys_now() > quiet_at + BUSY_USEC_MAX)
            play_fail("the clients do not come to rest");
        sys_run_until(play.busy_at + SETTLE_USEC);
    }
}

void play_scenario(const struct scenario *s, bool is_verbose)
{
    play = (struct play){.settings = &s->settings, .is_verbose = is_verbose};
    cluster_start(&s->settings);
    for (uint32_t i = 0; i < s->settings.client_count; i++) {
        char name[] = {(char)('a' + i), 0};
        clients[i] = client_new(name, &s->settings.client[i], i % s->settings.node_count);
    }

    for (size_t first = 0, end = 0; first < s->count; first = end) {
        while (end < s->count && s->action[end].round == s->action[first].round)
            end++;
        round_play(s->action + first, s->action + end);
        audit(s->action[first].round);
    }

    /* The nodes log their last drops. */
    sys_run_until(sys_now() + 6 * USEC_SEC);
}
