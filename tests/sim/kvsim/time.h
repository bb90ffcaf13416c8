/* The time of simulated nodes.  SPDX-License-Identifier: Apache-2.0
 *
 * Included by world.h, whose types it uses. */
#pragma once

static usec_t wall_clock(const struct sim_node *n)
{
    return n->cluster_view.world->now + (usec_t)(SIM_SINCE_1970 + n->wall_error);
}

/* Adjusts the cluster time of a node to that of the nodes it reaches, as gossip does for every
 * received packet. */
static void time_adjust(void *arg)
{
    struct sim_node *n = arg;
    struct world *w = n->cluster_view.world;
    struct gossip_clock_sample sample[SIM_NODE_MAX];
    size_t count = 0;
    for (unsigned i = 0; i < w->node_count; i++) {
        const struct sim_node *other = &w->node[i];
        if (other == n || !is_linked(w, n->cluster_view.node, i))
            continue;
        usec_t theirs = sim_clock_at(&other->clock, w->now) + (usec_t)other->time.offset;
        sample[count++] = (struct gossip_clock_sample){
            other->time.is_settled ? GOSSIP_CLOCK_SETTLED : GOSSIP_CLOCK_STARTING,
            (int64_t)(theirs - rng_below(&w->rng, USEC_MSEC) - n->loop->now)};
    }
    (void)gossip_clock_adjust(&n->time, n->loop->now, sample, count);
    n->loop->time_offset = n->time.offset;
    if (n->time.is_settled)
        n->loop->before_turn = NULL; /* from now on as often as members are checked */
}

/* Sets the cluster time of a starting node: the saved time plus the wall time since then, or else
 * its wall clock. */
static void time_begin(struct sim_node *n)
{
    usec_t time = wall_clock(n);
    if (n->saved_time)
        time = n->saved_time + usec_until(n->saved_wall, time);
    n->time = (struct gossip_clock){.offset = (int64_t)(time - n->loop->now)};
    n->loop->before_turn = time_adjust;
    n->loop->before_turn_arg = n;
    time_adjust(n);
}

/* Periodically adjusts the cluster time of a node, and saves it for the next start. */
static void time_tick(struct sim_node *n)
{
    sim_loop_read_clock(n->loop);
    if (n->cluster_view.is_joined && kv_is_ready(n->kv))
        n->time.is_settled = true;
    time_adjust(n);
    n->saved_time = net_loop_time(n->loop);
    n->saved_wall = wall_clock(n);
}
