/* Which simulated nodes reach each other.  SPDX-License-Identifier: Apache-2.0
 *
 * Included by world.h, whose types it uses. */
#pragma once

#define INDIRECT_NOTICED_USEC (3 * USEC_SEC)
#define INDIRECT_HOLD_USEC (5 * USEC_SEC)

static bool is_linked(const struct world *w, unsigned i, unsigned k)
{
    return w->node[i].is_up && w->node[k].is_up && !w->cut[i][k] && !w->cut[k][i] &&
           !w->filter[i][k].drops_gossip && !w->filter[k][i].drops_gossip &&
           world_paused_until(w, i) == 0 && world_paused_until(w, k) == 0;
}

static bool is_linked_through_third(const struct world *w, unsigned i, unsigned k)
{
    for (unsigned j = 0; j < w->node_count; j++)
        if (is_linked(w, i, j) && is_linked(w, j, k))
            return true;
    return false;
}

static unsigned world_relay(const struct world *w, unsigned from, unsigned to)
{
    for (unsigned j = 0; j < w->node_count; j++)
        if (j != from && j != to && w->node[from].cluster_view.member[j].state == CLUSTER_ST_ALIVE)
            return j;
    return to;
}

static bool world_is_broken(const struct world *w, unsigned from, unsigned to)
{
    return (w->cut[from][to] || w->cut[to][from]) && w->broken_at[from][to] > w->cleared_at;
}

/* Like gossip, flags the nodes that have reached another one only through a third node for a while.
 * The balancers then move their leaders. */
static void indirect_flags_update(struct world *w, unsigned k)
{
    bool is_indirect = false;
    struct sim_node *n = &w->node[k];
    for (unsigned j = 0; j < w->node_count && w->is_indirect; j++)
        is_indirect = is_indirect || (!is_linked(w, k, j) && is_linked_through_third(w, k, j));
    if (!is_indirect)
        n->direct_at = w->now;
    else if (w->now >= n->direct_at + INDIRECT_NOTICED_USEC)
        n->flagged_until = w->now + INDIRECT_HOLD_USEC;
    uint32_t flags =
        w->now < n->flagged_until ? CLUSTER_FLAG_INDIRECT : n->flags & CLUSTER_FLAG_INDIRECT;
    for (unsigned i = 0; i < w->node_count; i++) {
        struct cluster_member *m = &w->node[i].cluster_view.member[k];
        if (!w->node[i].is_up || world_paused_until(w, i) != 0 ||
            (m->flags & CLUSTER_FLAG_INDIRECT) == flags)
            continue;
        m->flags ^= CLUSTER_FLAG_INDIRECT;
        cluster_view_emit(&w->node[i].cluster_view,
                          &(struct cluster_event){.kind = CLUSTER_EV_CHANGED, .member = m});
    }
}

static bool can_reach(const struct world *w, unsigned i, unsigned k)
{
    return i == k || is_linked(w, i, k) || (w->is_indirect && is_linked_through_third(w, i, k));
}
