/* Nodes whose wall clocks are years apart agree on one time.  SPDX-License-Identifier: Apache-2.0
 *
 * Included by gossip.c, whose functions it uses. */
#pragma once

#include "support/chance.h"

static int64_t wanted_time; /* as an offset of the steady clock, which all share here */

static int64_t time_error(const struct gossip_net *n, unsigned i)
{
    return gossip_time_offset(n->node[i].g) - wanted_time;
}

static bool clocks_agree(void *arg)
{
    struct gossip_net *n = arg;
    for (unsigned i = 0; i < n->count; i++)
        if (llabs(time_error(n, i)) > (int64_t)(200 * USEC_MSEC))
            return false;
    return true;
}

/* Runs for some seconds, in which the cluster time of no node but `except` may jump. */
static void run_checking_time(struct gossip_net *n, double seconds, unsigned except)
{
    for (usec_t end = n->w->now + sec(seconds); n->w->now < end && !n->w->failure[0];) {
        run_for(n, 0.1);
        for (unsigned i = 0; i < n->count; i++)
            if (i != except && llabs(time_error(n, i)) > (int64_t)(200 * USEC_MSEC))
                world_fail(n->w, "the time of node %u was moved by %.3f s", i,
                           (double)time_error(n, i) / 1e6);
    }
}

static int64_t random_skew(struct gossip_net *n)
{
    static const usec_t limit[] = {USEC_SEC, 3600 * USEC_SEC, 3 * 365 * 86400 * USEC_SEC};
    int64_t skew = (int64_t)rng_below(&n->w->rng, limit[rng_below(&n->w->rng, countof(limit))]);
    return rng_chance(&n->w->rng, 500000) ? skew : -skew;
}

/* Clocks that are years apart: one time for all, which no new node changes, and the last writer
 * wins. */
static void scenario_skew(struct gossip_net *n)
{
    struct gossip_event serves = {.kind = GOSSIP_EV_CLOCK_SETTLED};
    gossip_net_init(n, n->w, 5);
    for (unsigned i = 0; i < n->count; i++) {
        n->node[i].skew = random_skew(n);
        gossip_net_start(n, i, 0, 1);
    }
    expect_within(n, 30, members_agree, "settled");
    run_for(n, 3);
    wanted_time = gossip_time_offset(n->node[0].g);
    expect_within(n, 0.1, clocks_agree, "one time");
    for (unsigned i = 0; i < n->count; i++)
        gossip_net_step(n, i, &serves);
    run_checking_time(n, 60, n->count);
    for (unsigned k = 0; k < 6; k++) {
        unsigned i = (unsigned)rng_below(&n->w->rng, n->count);
        gossip_net_kill(n, i);
        n->node[i].skew = random_skew(n);
        gossip_net_start(n, i, (i + 1) % n->count, 1);
        run_checking_time(n, 3, i);
        expect_within(n, 0.1, clocks_agree, "the new node has the time");
        write_rule_and_wait(n, i, k % 2 ? "by the new node" : "by another new node");
        write_rule_and_wait(n, (i + 2) % n->count, "by an old node");
        run_checking_time(n, 10, n->count);
    }
}
