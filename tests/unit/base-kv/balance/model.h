/* A model of a cluster. Commands take effect at once, and learners catch up by the next round. Each
 * command is checked: none may break a quorum.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "balance/balance.h"
#include "unit/unit.h"

#define NODES 7
#define RANGES 12

struct model {
    struct balance_node node[NODES];
    size_t nodes;
    struct range_descriptor range[RANGES];
    size_t ranges;
    struct balance_rule rule;
    unsigned steps, split_count;
    uint64_t budget[NODES]; /* bytes of all replicas of the node; 0: no limit */
};

/* Live nodes. The first one leads all ranges and is their only voter. */
void model_init(struct model *m, size_t nodes, size_t ranges);
/* The id of the i-th node; its first byte is i + 1. */
struct uuid model_node_id(size_t i);
bool model_is_live(const struct model *m, const struct uuid *u);
bool model_is_usable(const struct model *m, size_t i);
void model_member_put(struct range_descriptor *d, struct uuid node, bool is_voter);
/* Fails the test if the command would break a quorum or is for another version. */
void model_apply_step(struct model *m, const struct balance_step *s);
/* The next commands of this node; returns their number. */
unsigned model_next_steps(const struct model *m, size_t node,
                          struct balance_step out[BALANCE_STEP_MAX]);
/* Every live node acts in turn until none has a command: the fixed point. */
void model_settle(struct model *m, unsigned steps_max);
/* Call after nodes died or returned: dead leaders get a successor, and live replicas are up to
 * date. */
void model_elect(struct model *m);
/* Like model_settle, but all nodes act on the same view. */
void model_settle_at_once(struct model *m, unsigned steps_max);
uint64_t model_used_bytes(const struct model *m, size_t node);
unsigned model_voters(const struct range_descriptor *d);
void model_counts(const struct model *m, unsigned votes[NODES], unsigned leads[NODES]);
/* The largest number minus the smallest one, over the usable nodes. */
unsigned model_spread(const struct model *m, const unsigned of[NODES]);
/* Checks that leaders and voters are spread evenly over the usable nodes, to within one. */
void model_check_even(const struct model *m);
