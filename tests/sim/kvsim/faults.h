/* Random faults of the whole cluster, and the end of all faults.  SPDX-License-Identifier: Apache-2.0
 *
 * Included by world.h, whose types it uses. */
#pragma once

#include "support/chance.h"

static void reset_arrives(struct world_event *ev)
{
    struct cluster_link *l = world_link(ev->b, (unsigned)ev->u / SIM_NODE_MAX, 0);
    if (l)
        link_reset(l, (unsigned)ev->u % SIM_NODE_MAX);
}

/* The connection between two nodes breaks, and both are notified. */
static void world_reset(struct world *w, unsigned i, unsigned k)
{
    world_at(w, w->now, reset_arrives, NULL, w)->u = i * SIM_NODE_MAX + k;
    world_at(w, w->now, reset_arrives, NULL, w)->u = k * SIM_NODE_MAX + i;
}

static void refusal_arrives(struct world_event *ev)
{
    struct world *w = ev->b;
    unsigned node = (unsigned)ev->u / SIM_NODE_MAX, peer = (unsigned)ev->u % SIM_NODE_MAX;
    struct cluster_link *l = world_link(w, node, 0);
    struct uuid uuid = world_uuid(w, peer);
    if (!l || world_stalled_until(w, node) > w->now)
        return;

    link_reset(l, peer);
    if (l->on_refusal)
        l->on_refusal(l->refusal_arg, &uuid);
}

/* The process has ended, or a firewall rejects the connections to it. */
static void world_refuse(struct world *w, unsigned refusing)
{
    for (unsigned i = 0; i < w->node_count; i++) {
        usec_t at = w->now + rng_below(&w->rng, 5 * USEC_MSEC);
        if (i != refusing)
            world_at(w, at, refusal_arrives, NULL, w)->u = i * SIM_NODE_MAX + refusing;
    }
}

static void firewall_reject(struct world *w, unsigned refusing)
{
    bool has_both_ways = rng_chance(&w->rng, 500000);
    for (unsigned i = 0; i < w->node_count; i++) {
        w->cut[i][refusing] = i != refusing;
        w->cut[refusing][i] = i != refusing && has_both_ways;
    }
    world_refuse(w, refusing);
}

static void random_fault(struct world_event *ev)
{
    struct world *w = ev->b;
    unsigned i = (unsigned)rng_below(&w->rng, w->node_count),
             k = (unsigned)rng_below(&w->rng, w->node_count);
    if (!w->is_chaos)
        return;
    switch (rng_below(&w->rng, 9)) {
    case 0:
    case 1:
        if (w->node[i].is_up) {
            node_down(w, i, rng_chance(&w->rng, 200000));
            if (rng_chance(&w->rng, 500000))
                world_refuse(w, i);
            world_at(w, w->now + 200 * USEC_MSEC + rng_below(&w->rng, 4 * USEC_SEC), restart, NULL,
                     w)
                ->u = i;
        }
        break;
    case 6: /* power loss of all nodes */
        for (i = 0; i < w->node_count; i++) {
            node_down(w, i, false);
            world_at(w, w->now + 200 * USEC_MSEC + rng_below(&w->rng, 2 * USEC_SEC), restart, NULL,
                     w)
                ->u = i;
        }
        break;
    case 2:
        w->cut[i][k] = i != k;
        break;
    case 7:
        world_reset(w, i, k);
        break;
    case 8:
        firewall_reject(w, i);
        break;
    case 3:
        w->cut[i][k] = w->cut[k][i] = i != k;
        break;
    default:
        memset(w->cut, 0, sizeof w->cut);
        break;
    }
    world_at(w, w->now + 100 * USEC_MSEC + rng_below(&w->rng, 4 * USEC_SEC), random_fault, NULL, w);
}

static void world_clear_faults(struct world *w)
{
    memset(w->cut, 0, sizeof w->cut);
    for (unsigned i = 0; i < w->node_count; i++)
        w->node[i].stalled_until = w->node[i].must_fail_sync = 0;
}

/* Ends all faults: all nodes run and reach each other, and no packet is lost. */
static void world_heal(struct world *w)
{
    w->is_chaos = false;
    w->loss_ppm = w->dup_ppm = w->slow_ppm = 0;
    world_clear_faults(w);
    for (unsigned i = 0; i < w->node_count; i++)
        if (!w->node[i].is_up)
            node_up(w, i);
}
