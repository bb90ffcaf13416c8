/* Implements scenario.h.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/clients/scenario.h"

#include "base/mem.h"

const char *action_name(enum action_kind kind)
{
    static const char *const names[] = {
#define CLIENT(id, name) name,
#define OPERATOR(id, name) name,
#define FAULT(id, name, scope) name,
#include "sim/clients/actions.def"
    };
    return names[kind];
}

void scenario_add(struct scenario *s, struct action a)
{
    s->action = mem_grow(s->action, &s->cap, s->count + 1, sizeof *s->action);
    s->action[s->count++] = a;
}

static bool is_later(const struct action *a, const struct action *b)
{
    return a->round != b->round ? a->round > b->round : a->at > b->at;
}

/* Actions of one moment keep their order, which qsort does not promise. */
void scenario_sort(struct scenario *s)
{
    for (size_t i = 1; i < s->count; i++) {
        struct action moved = s->action[i];
        size_t to = i;
        for (; to > 0 && is_later(&s->action[to - 1], &moved); to--)
            s->action[to] = s->action[to - 1];
        s->action[to] = moved;
    }
}

void scenario_deinit(struct scenario *s)
{
    mem_free(s->action);
    *s = (struct scenario){0};
}

void settings_format(const struct settings *s, struct buf *out)
{
    buf_printf(out, "world %s: %u nodes with %u loops, %.1f ms apart and %.1f ms from the clients",
               s->world, s->node_count, s->loop_count, (double)s->node_delay / 1e3,
               (double)s->client_delay / 1e3);
    buf_printf(out, ", syncs of %.1f ms, batch_delay_ms %u, sockets of %u bytes",
               (double)s->sync_usec / 1e3, s->batch_delay_ms, s->socket_bytes);
    if (s->jitter_usec > 0)
        buf_printf(out, ", jitter of %.0f ms", (double)s->jitter_usec / 1e3);
    if (s->tiny_percent > 0)
        buf_printf(out, ", %u %% of the tables tiny", s->tiny_percent);
    if (s->preemption_ppm > 0)
        buf_printf(out, ", threads are preempted");
    if (s->has_long_turns)
        buf_printf(out, ", long turns");
    if (s->has_wrong_clocks)
        buf_printf(out, ", wrong clocks");
    if (s->has_presence)
        buf_printf(out, ", presence");
    if (s->acknowledges_early)
        buf_printf(out, ", Durability 2");
    if (s->has_few_indexes)
        buf_printf(out, ", nodes without an index");
    if (s->server_count < s->node_count)
        buf_printf(out, ", the last node is an arbiter");
    buf_put_u8(out, '\n');
}
