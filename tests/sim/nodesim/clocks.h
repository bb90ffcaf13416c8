/* Wall clocks that are wrong, and that are set while the cluster runs.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The behaviour that clients see must not depend on them. */
#pragma once

#include "sim/kvsim/world.h"

/* Right, or wrong by milliseconds to years, in both directions. */
static int64_t random_wall_error(struct world *w)
{
    static const usec_t limit[] = {0, 100 * USEC_MSEC, 30 * USEC_SEC, 3 * 3600 * USEC_SEC,
                                   3 * 365 * 86400 * USEC_SEC};
    usec_t off = rng_below(&w->rng, limit[rng_below(&w->rng, countof(limit))] + 1);
    return rng_below(&w->rng, 2) ? (int64_t)off : -(int64_t)off;
}

/* While all nodes are down, only their wall clocks measure time. If most of them are set forward,
 * nothing tells that from a long outage (docs/LIMITS.md). */
static bool may_set_clock(const struct world *w, const struct sim_node *n)
{
    for (unsigned i = 0; i < w->node_count; i++)
        if (&w->node[i] != n && w->node[i].is_wall_change_unchecked)
            return false;
    return true;
}

static void set_random_clock(struct world_event *ev)
{
    struct world *w = ev->b;
    struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
    int64_t error = random_wall_error(w);
    if (may_set_clock(w, n)) {
        n->wall_error = error;
        n->is_wall_change_unchecked = true;
    }
    if (!w->is_over)
        world_at(w, w->now + rng_below(&w->rng, 20 * USEC_SEC), set_random_clock, NULL, w);
}

/* Before the nodes start. */
static void clocks_begin(struct world *w)
{
    for (unsigned i = 0; i < w->node_count; i++)
        w->node[i].wall_error = random_wall_error(w);
    world_at(w, w->now + rng_below(&w->rng, 20 * USEC_SEC), set_random_clock, NULL, w);
}
