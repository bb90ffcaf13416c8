/* Applies the faults of a scenario to the simulated system. They may overlap, so each change derives the
 * whole state from those that last.  SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/mem.h"
#include "sim/mqtt/call.h"
#include "sim/mqtt/simulation.h"

#define ARBITER_DELAY_USEC (15 * USEC_MSEC) /* each way */
#define ARBITER_DISK_USEC (30 * USEC_MSEC)

enum scope { SCOPE_NODE, SCOPE_LINK, SCOPE_ALL };

struct active {
    struct list link;
    struct sys_event end;
    const struct action *action;
    uint32_t number;
};

static struct list actives = {&actives, &actives};
static uint32_t last_number;

/* A bit for each node that the fault concerns. */
static uint32_t nodes_of(const struct action *a)
{
    static const enum scope scopes[ACTION_KIND_COUNT] = {
#define CLIENT(id, name)
#define OPERATOR(id, name)
#define FAULT(id, name, scope) [ACTION_##id] = SCOPE_##scope,
#include "sim/clients/actions.def"
    };
    if (scopes[a->kind] == SCOPE_ALL)
        return (1u << play.settings->node_count) - 1;
    return 1u << a->node | (scopes[a->kind] == SCOPE_LINK ? 1u << a->peer : 0);
}

/* ---- the network ---- */

static bool is_on_path(const struct action *a, uint32_t from, uint32_t to)
{
    if (a->kind == ACTION_CUT_ALL || a->kind == ACTION_LOSS_ALL || a->kind == ACTION_SKEW)
        return true;
    if (a->kind == ACTION_ISOLATE || a->kind == ACTION_DEAF || a->kind == ACTION_LOSSY)
        return to == a->node || (from == a->node && a->kind != ACTION_DEAF);

    bool has_both_ways = a->pick % 2 == 0;
    if (a->peer == a->node && has_both_ways)
        return from == a->node || to == a->node;
    if (a->peer == a->node)
        return a->node == (a->pick / 16 % 2 == 0 ? from : to);
    return (from == a->node && to == a->peer) ||
           (has_both_ways && from == a->peer && to == a->node);
}

static void path_impair(struct sys_path *path, const struct action *a)
{
    uint32_t level = 1 + a->pick / 2 % 8;
    if (a->kind == ACTION_CUT || a->kind == ACTION_CUT_ALL || a->kind == ACTION_ISOLATE ||
        a->kind == ACTION_DEAF)
        path->drops_tcp = path->drops_udp = true;
    else if (a->kind == ACTION_LOSS || a->kind == ACTION_LOSSY || a->kind == ACTION_LOSS_ALL)
        path->loss_ppm = level * level * 7000;
    else if (a->kind == ACTION_DELAY)
        path->delay += (4 * USEC_MSEC) << level;
    else if (a->kind == ACTION_SKEW)
        path->skew = level * 50 * USEC_MSEC;
    else if (a->kind == ACTION_NARROW)
        path->bytes_per_sec = UINT64_C(8192) << level;
    else if (a->kind == ACTION_SMALL_PACKETS)
        path->packet_max = 400 + level * 100;
    else if (a->kind == ACTION_NO_GOSSIP)
        path->drops_udp = true;
    else if (a->kind == ACTION_NO_NEW_CONNECTIONS)
        path->drops_new_connections = true;
    else if (a->kind == ACTION_REFUSE)
        path->refuses_connections = true;
}

static void path_derive(uint32_t from, uint32_t to)
{
    struct sys_path *path = sys_path(from, to);
    bool is_for_clients = from == CLIENT_HOST || to == CLIENT_HOST;
    *path = (struct sys_path){.delay = is_for_clients ? play.settings->client_delay
                                                      : play.settings->node_delay};
    if (is_for_clients || from == to)
        return;

    if (from >= play.settings->server_count || to >= play.settings->server_count)
        path->delay += ARBITER_DELAY_USEC;
    path->jitter = play.settings->jitter_usec;
    list_each_item (f, &actives, struct active, link)
        if (is_on_path(f->action, from, to))
            path_impair(path, f->action);
}

static void refused_paths_reset(const struct action *a)
{
    for (uint32_t from = 0; from < play.settings->node_count; from++)
        for (uint32_t to = 0; to < play.settings->node_count; to++)
            if (from != to && is_on_path(a, from, to))
                sys_connections_reset(from, to);
}

static void paths_derive(void)
{
    for (uint32_t from = 0; from < SYS_HOST_MAX; from++)
        for (uint32_t to = 0; to < SYS_HOST_MAX; to++)
            path_derive(from, to);
}

void faults_init(void)
{
    paths_derive();
}

const struct action *fault_find(enum action_kind kind)
{
    list_each_item (f, &actives, struct active, link)
        if (f->action->kind == kind)
            return f->action;
    return NULL;
}

bool faults_strike(enum action_kind kind)
{
    static uint64_t count;
    const struct action *a = fault_find(kind);
    uint64_t steps = kind == ACTION_FULL_LANES ? 8 : 64;
    return a && hash_u64(a->pick + ++count) % steps <= a->pick % 8;
}

/* ---- the hosts ---- */

static bool ends_process(const struct action *a)
{
    return a->kind == ACTION_KILL || a->kind == ACTION_POWER || a->kind == ACTION_STOP ||
           a->kind == ACTION_HALT || a->kind == ACTION_BLACKOUT;
}

static void host_derive(struct sys_host *host)
{
    bool must_rest = false, is_drained = false;
    host->disk_extra_usec = host->index < play.settings->server_count ? 0 : ARBITER_DISK_USEC;
    list_each_item (f, &actives, struct active, link) {
        if (!(nodes_of(f->action) >> host->index & 1))
            continue;
        must_rest |= ends_process(f->action);
        is_drained |= f->action->kind == ACTION_DRAIN;
        if (f->action->kind == ACTION_SLOW_DISK)
            host->disk_extra_usec = (20 * USEC_MSEC) << f->action->pick % 6;
    }
    if (!must_rest && !host->process)
        node_start(host->index);
    wish_drain(host->index, is_drained);
}

static void host_strike(struct sys_host *host, const struct action *a)
{
    usec_t until = sys_now() + a->duration;
    if (a->kind == ACTION_KILL)
        sys_process_kill(host);
    else if (a->kind == ACTION_POWER || a->kind == ACTION_BLACKOUT)
        sys_host_power_off(host, a->pick % 3 * 500000);
    else if (a->kind == ACTION_STOP)
        node_signal(host->index, USEC_NEVER);
    else if (a->kind == ACTION_HALT)
        node_signal(host->index, a->pick % 2 == 0 ? 0 : (usec_t)500 << a->pick / 2 % 10);
    else if (a->kind == ACTION_PAUSE || a->kind == ACTION_LEAP)
        host->paused_until = usec_max(host->paused_until, until);
    else if (a->kind == ACTION_DISK_HANGS)
        host->disk_hangs_until = usec_max(host->disk_hangs_until, until);
    else if (a->kind == ACTION_CLOG)
        for (uint32_t peer = 0; peer < play.settings->node_count; peer++)
            sys_connections_clog(host->index, peer, a->duration);
}

static void all_derive(void)
{
    paths_derive();
    for (uint32_t node = 0; node < play.settings->node_count; node++)
        host_derive(sys_host(node));
    wish_short_queues(fault_find(ACTION_FULL_QUEUES));
    wish_no_filter(fault_find(ACTION_NO_FILTER) != NULL);
}

void fault_close(struct active *f)
{
    struct sys_host *host = sys_host(f->action->node);

    /* An impatient operator ends a stop that takes too long. */
    if (f->action->kind == ACTION_STOP || f->action->kind == ACTION_HALT)
        sys_process_kill(host);

    play_record((struct history_line){.kind = HISTORY_RECOVERY, .number = f->number});
    list_del(&f->link);
    mem_free(f);
    all_derive();
}

static void on_end(struct sys_event *event)
{
    fault_close(container_of(event, struct active, end));
}

struct active *fault_open(const struct action *a)
{
    struct active *f = mem_new(sizeof *f);
    *f = (struct active){.end.fn = on_end, .action = a, .number = ++last_number};
    list_push_back(&actives, &f->link);
    play_record((struct history_line){.kind = HISTORY_FAULT,
                                      .name = action_name(a->kind),
                                      .number = f->number,
                                      .nodes = nodes_of(a)});

    if (a->kind >= ACTION_STALL_ONE && a->kind <= ACTION_RESET_ALL)
        sys_connection_stall(a->node, a->peer,
                             a->kind == ACTION_RESET_ALL ? SYS_ALL_CONNECTIONS : a->pick,
                             sys_now() + a->duration, /*resets=*/a->kind != ACTION_STALL_ONE);
    else if (a->kind == ACTION_REFUSE)
        refused_paths_reset(a);
    else if (a->kind == ACTION_REBALANCE)
        (void)call_start(a->node,
                         a->pick % 2 == 0 ? "POST /rebalance?limit=4"
                                          : "POST /rebalance?limit=4&include_kept=true",
                         STR(""));
    else if (a->kind == ACTION_SALVAGE)
        (void)call_start(a->node, "POST /store/salvage?confirm=may-lose-data", STR(""));

    for (uint32_t node = 0; node < play.settings->node_count; node++)
        if (nodes_of(a) >> node & 1)
            host_strike(sys_host(node), a);
    all_derive();
    return f;
}

void fault_begin(const struct action *a)
{
    sys_event_set(&fault_open(a)->end, sys_now() + a->duration);
}

void fault_note_hang(uint32_t node)
{
    struct history_line line = {
        .kind = HISTORY_FAULT, .name = "loop-hangs", .number = ++last_number, .nodes = 1u << node};
    play_record(line);
    play_record((struct history_line){.kind = HISTORY_RECOVERY, .number = line.number});
}
