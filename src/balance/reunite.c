/* Undoes the splits of the predefined policy when their ranges have long been small and idle.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A merge needs both ranges on the same nodes, but the balancers have spread them. So the right one
 * follows the left one, vote by vote. All nodes choose the same pair, and plan no other moves meanwhile. */
#include "balance/balance_priv.h"

#define WHY "an idle range moves to the nodes of its neighbour, to merge with it"

static bool is_spare(const struct balance_analysis *s, const struct range_descriptor *d)
{
    for (const struct range_member *m = d->member; m < d->member + d->member_count; m++)
        if (m->is_voter ? !balance_is_ready(s, m) : !balance_is_usable(s, &m->node))
            return false;
    return d->is_idle && d->load == 0 && d->bytes <= BALANCE_IDLE_BYTES_MAX;
}

static bool has_same_nodes(const struct range_descriptor *a, const struct range_descriptor *b)
{
    for (const struct range_member *m = a->member; m < a->member + a->member_count; m++)
        if (!balance_member_of(b, &m->node))
            return false;
    return a->member_count == b->member_count;
}

/* The moves for load are more urgent. */
static bool may_gather(const struct balance_analysis *s)
{
    const struct balance_rule *r = &s->view->rule;
    return s->load < BALANCE_BUSY_LOAD && r->learner_count == 0 && !r->has_custom_placement &&
           !r->is_off[BALANCE_REPLICAS] && !r->is_off[BALANCE_LEADER];
}

static const struct range_descriptor *merger_of(const struct balance_analysis *s,
                                                const struct range_descriptor *right)
{
    if (!range_id_is_automatic(right->id) || !is_spare(s, right))
        return NULL;
    for (size_t i = 0; i < s->view->range_count; i++) {
        const struct range_descriptor *left = &s->view->range[i];
        if (balance_is_left_of(left, right) && is_spare(s, left) &&
            balance_may_merge(&s->view->rule, left, right) &&
            (may_gather(s) || has_same_nodes(left, right)))
            return left;
    }
    return NULL;
}

/* A voter of d that votes, or does not vote, in the other range. The leader only if there is no choice. */
static const struct range_member *find_voter(const struct range_descriptor *d,
                                             const struct range_descriptor *other, bool votes_there)
{
    const struct range_member *found = NULL;
    for (const struct range_member *m = d->member; m < d->member + d->member_count; m++) {
        const struct range_member *there = balance_member_of(other, &m->node);
        if (m->is_voter && (there && there->is_voter) == votes_there &&
            (!found || uuid_eq(&found->node, &d->leader)))
            found = m;
    }
    return found;
}

static bool plan_gathering(struct balance_analysis *s, const struct range_descriptor *left,
                           const struct range_descriptor *right)
{
    const struct range_member *from = find_voter(right, left, false),
                              *to = find_voter(left, right, false),
                              *common = find_voter(right, left, true);
    if (!from || !to) /* ReplicaCntBalancer is about to drop a learner, or to add a voter */
        return true;
    if (uuid_eq(&from->node, &right->leader)) {
        if (common)
            s->leader_move[s->leader_move_count++] =
                (struct balance_leader_move){right, common, WHY};
        return common != NULL; /* a single voter never moves */
    }
    /* The plan for a begun move might give up a common voter. */
    const struct balance_vote_move *begun = balance_find_vote_move(s, right);
    struct balance_vote_move move = {right, from->node, to->node, 0, WHY};
    if (begun)
        s->vote_move[begun - s->vote_move] = move;
    else if (s->vote_move_count < BALANCE_STEP_MAX)
        balance_plan_vote_move(s, &move);
    return true;
}

bool balance_find_reunion(struct balance_analysis *s)
{
    const struct balance_rule *r = &s->view->rule;
    const struct range_descriptor *left = NULL, *right = NULL;
    if (!r->is_automatic || r->is_off[BALANCE_SPLIT] || r->is_off[BALANCE_MERGE])
        return false;
    for (size_t i = 0; i < s->view->range_count; i++) {
        const struct range_descriptor *d = &s->view->range[i];
        bool is_first = !right || str_cmp(d->bounds.start, right->bounds.start) < 0;
        const struct range_descriptor *merger = is_first ? merger_of(s, d) : NULL;
        if (merger) {
            left = merger;
            right = d;
        }
    }
    if (!right)
        return false;
    if (!has_same_nodes(left, right))
        return plan_gathering(s, left, right);
    s->merger = right->is_joint ? NULL : left;
    s->mergee = right;
    return may_gather(s);
}
