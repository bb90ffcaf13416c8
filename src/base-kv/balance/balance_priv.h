/* Functions that the files of balance share.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "balance/balance.h"

#define BALANCE_LAG_MAX 1000 /* entries that a learner may lack when it becomes a voter */

struct balance_tally { /* the totals of one node in this store */
    unsigned votes, leads, replicas;
    unsigned votes_before, leads_before; /* in the stores whose names sort before this one */
    uint64_t load;                       /* see load.c */
    uint64_t incoming_bytes; /* of the replicas that are on their way to the node, or planned */
};

/* The benefit of moving one vote or leadership from `here` to `there`; 0: none. The spread within
 * this store counts first. If a move does not change it, the spread over this store and those
 * before it counts. */
unsigned balance_gain(unsigned here, unsigned here_before, unsigned there, unsigned there_before);

struct balance_leader_move {              /* the best move of a leadership */
    const struct range_descriptor *range; /* NULL: none */
    const struct range_member *to;
    const char *why;
};

struct balance_vote_move {                /* a vote that should move to another node */
    const struct range_descriptor *range; /* NULL: none */
    struct uuid from, to;
    unsigned gain; /* see balance_gain */
    const char *why;
};

/* The nodes that give or get a vote or leadership in moves that run at the same time. No node does
 * both, so each move helps even if others fail or are late. */
struct balance_move_sides {
    bool gives[BALANCE_NODE_MAX], gets[BALANCE_NODE_MAX];
};

/* A view, with the counts and best moves that are computed once for all its ranges. */
struct balance_analysis {
    const struct balance_view *view;
    size_t node_count;
    struct balance_tally tally[BALANCE_NODE_MAX]; /* indexed like the nodes of the view */
    unsigned catching_up;                         /* lagging members on live nodes */
    bool has_zones;                               /* the nodes are in at least two zones */
    uint64_t load;                                /* of all ranges */
    uint64_t range_load;    /* that each should have; 0: the load is no reason for a split */
    bool has_enough_ranges; /* for all nodes and event loops */
    const struct range_descriptor *merger, *mergee; /* of reunite.c; NULL: none is ready */
    struct balance_leader_move leader_move[BALANCE_STEP_MAX];
    unsigned leader_move_count;
    struct balance_vote_move vote_move[BALANCE_STEP_MAX];
    unsigned vote_move_count;
    struct balance_move_sides vote_sides;
    unsigned planned_votes[BALANCE_NODE_MAX]; /* after these moves */
};

/* All nodes with the same view find the same moves. */
void balance_find_leader_moves(struct balance_analysis *s);
void balance_find_vote_moves(struct balance_analysis *s);
void balance_find_begun_moves(struct balance_analysis *s);
/* These two return true if they have planned a move. */
bool balance_find_zone_moves(struct balance_analysis *s);
bool balance_find_load_moves(struct balance_analysis *s);
/* Adds the move to the plan, and counts it as made. */
void balance_plan_vote_move(struct balance_analysis *s, const struct balance_vote_move *move);
const struct balance_vote_move *balance_find_vote_move(const struct balance_analysis *s,
                                                       const struct range_descriptor *d);
/* No move is planned for this range, and it does not wait for a split. */
bool balance_may_move(const struct balance_analysis *s, const struct range_descriptor *d);
/* No range needs a repair, and the rules let votes move. */
bool balance_may_move_votes(const struct balance_analysis *s);

/* load.c */
void balance_count_load(struct balance_analysis *s);
/* The load that moves with the leadership of d, and with one of its other votes. */
uint64_t balance_leader_load(const struct balance_analysis *s, const struct range_descriptor *d);
uint64_t balance_vote_load(const struct balance_analysis *s, const struct range_descriptor *d);
/* Moving this load between two nodes of the view does not make their loads less even. */
bool balance_load_allows(const struct balance_analysis *s, uint64_t load, size_t from, size_t to);

/* room.c */
void balance_count_incoming(struct balance_analysis *s);
/* The bytes that a replica of d adds to a node of the view; 0 if it has one. */
uint64_t balance_replica_bytes(const struct balance_analysis *s, const struct range_descriptor *d,
                               size_t to);
bool balance_has_room(const struct balance_analysis *s, size_t node, uint64_t bytes);
bool balance_replica_fits(const struct balance_analysis *s, const struct range_descriptor *d,
                          size_t to);

/* size.c */
void balance_find_range_load(struct balance_analysis *s);
/* The number of ranges that the load of d asks for. With two or more, d is split before it moves. */
unsigned balance_part_count(const struct balance_analysis *s, const struct range_descriptor *d);

/* Both together stay far below the limits for a split. */
bool balance_may_merge(const struct balance_rule *r, const struct range_descriptor *a,
                       const struct range_descriptor *b);

static inline bool balance_is_left_of(const struct range_descriptor *a,
                                      const struct range_descriptor *b)
{
    return a->id.epoch == b->id.epoch && !a->bounds.is_open && b->bounds.start.n > 0 &&
           str_eq(a->bounds.end, b->bounds.start);
}

/* reunite.c */
bool balance_is_mostly_common(const struct range_descriptor *d);
/* True: a merge is on its way, which other moves would hinder. */
bool balance_find_reunion(struct balance_analysis *s);

/* zone.c. How a move of one vote of d changes its spread over the zones: positive if it gets more
 * even, negative if less. */
int balance_zone_gain(const struct balance_analysis *s, const struct range_descriptor *d,
                      size_t from, size_t to);
/* The number of these nodes that are in the zone of `node_id`. */
unsigned balance_zone_count(const struct balance_analysis *s, const struct uuid *node,
                            unsigned count, const struct uuid *node_id);

/* One balancer. Returns true and fills *out when it has a command for the range d. */
typedef bool balance_fn(const struct balance_analysis *s, const struct range_descriptor *d,
                        struct balance_step *out);
balance_fn balance_unreachable, balance_replicas, balance_leader, balance_split, balance_merge;

/* The member has not answered for unreachable_usec although its node is live. Never while
 * UnreachableReplicaRemovalBalancer is disabled. */
bool balance_is_unreachable(const struct balance_analysis *s, const struct range_descriptor *d,
                            const struct range_member *m);
/* replicas.c: the next step that gives the vote of an unreachable member to another node. */
bool balance_replace_voter(const struct balance_analysis *s, const struct range_descriptor *d,
                           const struct range_member *m, struct balance_step *out);

/* The index of a node in the view; node_count when it is missing. */
size_t balance_node_index(const struct balance_analysis *s, const struct uuid *node_id);
/* Zeros for a node that is not in the view. */
struct balance_tally balance_tally_of(const struct balance_analysis *s, const struct uuid *node_id);
bool balance_is_live(const struct balance_analysis *s, const struct uuid *node_id);
/* The node is live and may get new replicas. */
bool balance_is_usable(const struct balance_analysis *s, const struct uuid *node_id);
/* The node is usable, and no arbiter. */
bool balance_may_lead(const struct balance_analysis *s, const struct uuid *node_id);
/* The node has been dead for longer than the grace period. */
bool balance_is_lost(const struct balance_analysis *s, const struct uuid *node_id);
bool balance_is_removed(const struct balance_analysis *s, const struct uuid *node_id);
const struct range_member *balance_member_of(const struct range_descriptor *d,
                                             const struct uuid *node_id);
/* The member could become voter or leader at once: it keeps up, and its node is usable. */
bool balance_is_ready(const struct balance_analysis *s, const struct range_member *m);

struct balance_plan { /* the planned members of one range */
    const struct balance_analysis *analysis;
    const struct range_descriptor *range;
    struct uuid voter[RANGE_MEMBER_MAX], learner[RANGE_MEMBER_MAX];
    unsigned voters, learners;
};

/* Starts with the current members. */
void balance_plan_init(struct balance_plan *p, const struct balance_analysis *s,
                       const struct range_descriptor *d);
bool balance_plan_has_member(const struct balance_plan *p, const struct uuid *node_id);
bool balance_plan_has_voter(const struct balance_plan *p, const struct uuid *node_id);
void balance_plan_drop(struct balance_plan *p, const struct uuid *node_id);
/* Returns the command that carries out the plan. False: nothing has to change, or the change is not
 * allowed. */
bool balance_plan_step(const struct balance_plan *p, enum balance_kind kind, const char *why,
                       struct balance_step *out);

/* Why the range takes no command of a custom balancer now; NULL: it does. Needs only the view and
 * node_count of s. */
const char *balance_custom_why_busy(const struct balance_analysis *s,
                                    const struct range_descriptor *d);
