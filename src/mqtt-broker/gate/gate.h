/* Admits work at the rate at which it is finished, and shares that rate. README.md has the terms.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Zeros are a valid flow, group and ticket. */
#pragma once

#include <stdbool.h>

#include "base/capacity.h"
#include "base/heap.h"

/* Beyond it, only light flows pass. */
#define GATE_UNFINISHED_MAX capacity("work behind a gate", 8 << 20, 4096)
#define GATE_TURN_COST (GATE_UNFINISHED_MAX / 256) /* 32 KiB */
#define GATE_LIGHT_COST (16u << 10)
#define GATE_LIGHT_COST_PER_SEC (32u << 10)

/* The cost of the unfinished work that has begun in this period and in the one before. */
struct gate_recent {
    uint64_t period, cost[2];
};

struct gate_flow {
    struct heap_node node; /* in group.waiting */
    uint64_t served;       /* on the clock of its group */
    usec_t paid_at;        /* a light flow would have needed until then for its work */
    bool has_pass;         /* it has had a turn and not used it */
};

struct gate_group {
    struct heap_node node; /* in gate.waiting */
    struct heap waiting;
    uint64_t served; /* on the clock of the gate */
    uint64_t clock;
    struct gate_recent light;
};

struct gate_ticket {
    uint64_t cost;
    usec_t began;
    bool is_light;
};

struct gate {
    /* The caller sets these four, and may change them. */
    uint64_t window_min;
    usec_t horizon;
    usec_t lag;
    bool is_blocked; /* the resource has no room, whatever the window says */

    struct heap waiting;
    uint64_t clock;
    uint64_t unfinished;
    struct gate_recent recent;
    double settling, settled; /* they decay with the lag and with the horizon */
    usec_t at;                /* of these two */
    double timeliness;        /* of the last work: horizon / its duration, at most 1 */
    const struct gate_flow *turn;
    uint64_t turn_left;
    usec_t overdue_at; /* then a flow gets a turn without room */
};

static inline bool gate_has_waiting(const struct gate *g)
{
    return g->waiting.count > 0;
}

/* True: any work passes, so the caller need not ask. */
static inline bool gate_is_idle(const struct gate *g)
{
    /* Each PUBLISH asks three gates, and this is the cheapest of the conversions. */
    uint64_t settling = (uint64_t)(int64_t)g->settling;
    return !gate_has_waiting(g) && !g->is_blocked && g->unfinished + settling < g->window_min;
}

/* Some work takes a second: the resource has probably failed. */
static inline bool gate_is_stuck(const struct gate *g)
{
    return g->unfinished > g->recent.cost[0] + g->recent.cost[1];
}

static inline bool gate_flow_is_waiting(const struct gate_flow *f)
{
    return f->node.position != 0;
}

/* False: the flow waits until gate_next_turn returns it, and must then ask again. */
must_use bool gate_ask(struct gate *g, struct gate_group *group, struct gate_flow *f, uint64_t cost,
                       usec_t now);

/* Adds the real cost of admitted work to its ticket. f is NULL for work that cannot wait. */
void gate_charge(struct gate *g, struct gate_group *group, struct gate_flow *f,
                 struct gate_ticket *t, uint64_t cost, usec_t now);
void gate_finish(struct gate *g, struct gate_group *group, struct gate_ticket *t, usec_t now);

/* Ends the present turn. Call it until it returns NULL: after gate_finish, and at gate_deadline. */
struct gate_flow *gate_next_turn(struct gate *g, usec_t now);
usec_t gate_deadline(const struct gate *g);

/* A gate and its groups have no memory after all flows have left. */
void gate_leave(struct gate *g, struct gate_group *group, struct gate_flow *f);
