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

static void set_random_clock(struct world_event *ev)
{
    struct world *w = ev->b;
    w->node[rng_below(&w->rng, w->node_count)].wall_error = random_wall_error(w);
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
