/* A network and a clock with faults that depend on the seed.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/rng.h"
#include "base/usec.h"

#define SIM_NODE_MAX 16

struct sim_net {
    size_t count;                         /* nodes 0 .. count - 1 */
    bool cut[SIM_NODE_MAX][SIM_NODE_MAX]; /* [from][to]: no packet passes */
    usec_t delay_min, delay_max;          /* usual delay */
    uint32_t loss_ppm, dup_ppm, slow_ppm; /* slow: up to slow_max instead */
    usec_t slow_max;
};

/* Ends all faults of the network; the usual delay stays. */
void sim_net_heal(struct sim_net *n);

/* A random partition: halves, one node alone, one direction only, or a bridge (two halves that
 * share one node). */
void sim_net_split(struct sim_net *n, struct rng *rng);

/* How many copies of a message arrive (0, 1 or 2), and after which delay each. */
unsigned sim_net_route(const struct sim_net *n, struct rng *rng, size_t from, size_t to,
                       usec_t out_delay[2]);

/* The clock of a node: its value at the true time now. */
struct sim_clock {
    usec_t offset;
    int32_t ppm; /* how much faster than true time */
};
usec_t sim_clock_at(const struct sim_clock *c, usec_t now);

/* How long it takes, in true time, until the clock shows `at`; 0 if that is past. */
usec_t sim_clock_until(const struct sim_clock *c, usec_t now, usec_t at);
