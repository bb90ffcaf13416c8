/* Implements play.h.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/clients/play.h"

#include <stdarg.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/hash.h"
#include "base/mem.h"
#include "sim/clients/client.h"

#define STEP_USEC (100 * USEC_MSEC)
#define BACKLOG_COUNT 60
#define BACKLOG_BYTES 200
#define WILLS_USEC (2 * USEC_SEC) /* for those of the ended sessions */

struct play play;

struct planned {
    struct sys_event event;
    const struct action *action;
    void (*other)(const struct action *a);
    uint32_t done_count;
};

static const struct profile plain_profile = {
    .version = 5, .keep_alive_sec = 60, .patience_usec = 20 * USEC_SEC, .retry_usec = USEC_SEC};

static struct sim_client *clients[CLIENT_MAX];
static bool is_winding_down;

void play_begin(const struct settings *s, const char *prefix, bool is_verbose)
{
    play = (struct play){.settings = s, .prefix = prefix, .is_verbose = is_verbose};
    for (uint32_t i = 0; i < s->client_count; i++) {
        char name[] = {(char)('a' + i), 0};
        clients[i] = client_new(name, &s->client[i], i % s->server_count);
    }
}

void play_record(struct history_line line)
{
    line.at = sys_now();
    history_add(&play.history, line);
    if (line.kind == HISTORY_PUBLISH || line.kind == HISTORY_PUBACK ||
        line.kind == HISTORY_ACKNOWLEDGE || line.kind == HISTORY_CONNECT ||
        line.kind == HISTORY_RECEIVE || line.kind == HISTORY_STALL)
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
    fflush(stdout);
    _exit(PLAY_FAILED);
}

/* ---- a round ---- */

static void on_action(struct sys_event *event)
{
    struct planned *p = container_of(event, struct planned, event);
    const struct action *a = p->action;
    if (is_winding_down)
        return;

    if (action_is_of_client(a))
        client_act(clients[a->client], a, /*is_repetition=*/p->done_count > 0);
    else
        p->other(a);
    if (++p->done_count < a->count)
        sys_event_set(event, sys_now() + a->duration);
}

void play_plan(const struct action *first, const struct action *end,
               void (*other)(const struct action *a))
{
    usec_t now = sys_now();
    for (const struct action *a = first; a < end; a++) {
        struct planned *p = mem_new(sizeof *p);
        *p = (struct planned){.event.fn = on_action, .action = a, .other = other};

        /* The heap of events keeps no order within one microsecond. */
        sys_event_set(&p->event, now + a->at + (usec_t)(a - first));
    }
}

void play_greet(const struct sim_client *subscriber, const char *filter)
{
    for (uint32_t i = 0; i < play.settings->client_count && !is_winding_down; i++)
        if (clients[i] != subscriber)
            client_greet(clients[i], filter);
}

void play_wind_down(void)
{
    static const struct action come_back = {.kind = ACTION_RETURN};
    is_winding_down = true;
    for (uint32_t i = 0; i < play.settings->client_count; i++) {
        tasks_drop(clients[i]);
        client_act(clients[i], &come_back, /*is_repetition=*/false);
    }
}

bool play_is_at_rest(void)
{
    for (uint32_t i = 0; i < play.settings->client_count; i++)
        if (!client_is_at_rest(clients[i]))
            return false;
    return true;
}

void play_switch_off(void)
{
    for (uint32_t i = 0; i < play.settings->client_count; i++)
        client_switch_off(clients[i]);
}

/* ---- after a round ---- */

void play_audit(uint32_t node, usec_t usec)
{
    static const struct action read_all = {.kind = ACTION_SUBSCRIBE, .filter = "#", .qos = 1};
    struct sim_client *auditor = client_new("auditor", &plain_profile, node);
    client_act(auditor, &read_all, /*is_repetition=*/false);
    sys_run_until(sys_now() + usec);

    /* With a short queue, hundreds of retained messages take a round trip each. */
    while (auditor->heard_at + usec / 2 > sys_now())
        sys_run_until(auditor->heard_at + usec / 2);

    play_record((struct history_line){.kind = HISTORY_QUIET, .connection = auditor->connection});
    client_switch_off(auditor);
}

static bool rest_await(usec_t deadline)
{
    while (!play_is_at_rest() && sys_now() < deadline)
        sys_run_until(sys_now() + STEP_USEC);
    return play_is_at_rest();
}

static bool is_same(const void *item, const void *key)
{
    return item == key;
}

static void retained_clear(struct sim_client *c)
{
    struct map cleared = {0};
    for (size_t i = 0; i < play.history.count; i++) {
        const struct history_line *line = &play.history.line[i];
        uint64_t hash = hash_u64((uintptr_t)line->topic);
        if (!line->retain || map_find(&cleared, hash, is_same, line->topic))
            continue;
        map_put(&cleared, hash, (void *)(uintptr_t)line->topic);
        client_publish(c,
                       (struct history_line){
                           .kind = HISTORY_PUBLISH, .topic = line->topic, .qos = 1, .retain = 1});
    }
    map_deinit(&cleared);
}

bool play_leave(usec_t deadline)
{
    play_switch_off();
    for (uint32_t i = 0; i < play.settings->client_count; i++)
        clients[i] = client_new(clients[i]->name, &plain_profile, clients[i]->node);

    /* Sessions and groups should end with a backlog, as they have more to remove then. */
    for (uint32_t i = 0; i < BACKLOG_COUNT; i++)
        client_publish(clients[0], (struct history_line){.kind = HISTORY_PUBLISH,
                                                         .topic = i % 2 ? "t/0" : "job/0",
                                                         .qos = 1,
                                                         .size = BACKLOG_BYTES});
    if (!rest_await(deadline))
        return false;

    play_wind_down();
    if (!rest_await(deadline))
        return false;

    sys_run_until(sys_now() + WILLS_USEC);
    retained_clear(clients[0]);
    bool is_done = rest_await(deadline);
    play_switch_off();
    return is_done;
}
