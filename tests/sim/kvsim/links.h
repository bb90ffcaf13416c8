/* Which simulated nodes reach each other.  SPDX-License-Identifier: Apache-2.0
 *
 * Included by world.h, whose types it uses. */
#pragma once

static bool is_linked(const struct world *w, unsigned i, unsigned k)
{
    return w->node[i].is_up && w->node[k].is_up && !w->cut[i][k] && !w->cut[k][i] &&
           world_paused_until(w, i) == 0 && world_paused_until(w, k) == 0;
}

static bool is_linked_through_third(const struct world *w, unsigned i, unsigned k)
{
    for (unsigned j = 0; j < w->node_count; j++)
        if (is_linked(w, i, j) && is_linked(w, j, k))
            return true;
    return false;
}

static bool can_reach(const struct world *w, unsigned i, unsigned k)
{
    return i == k || is_linked(w, i, k) || (w->is_indirect && is_linked_through_third(w, i, k));
}
