/* Undoes the splits of the predefined policy when their ranges have long been small and idle, or
 * consist mostly of copies: each range has its own copy of a backlog for a whole fleet.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A merge needs both ranges on the same nodes, but the balancers have spread them. So the right one
 * follows the left one, vote by vote. All nodes choose the same pair, and plan no other moves meanwhile. */
#include "balance/balance_priv.h"

#define WHY "an idle range moves to the nodes of its neighbour, to merge with it"
#define MOSTLY_FACTOR 4 /* of common bytes to other bytes; a split for size leaves at most 1 */

static bool are_members_ready(const struct balance_analysis *s, const struct range_descriptor *d)
{
    for (const struct range_member *m = d->member; m < d->member + d->member_count; m++)
        if (m->is_voter ? !balance_is_ready(s, m) : !balance_is_usable(s, &m->node))
            return false;
    return true;
}

static bool is_spare(const struct range_descriptor *d)
{
    return d->is_idle && d->load == 0 && d->bytes <= BALANCE_IDLE_BYTES_MAX;
}

/* The left neighbour, if the predefined policy has made the boundary. Otherwise NULL. */
static const struct range_descriptor *split_from(const struct balance_view *v,
                                                 const struct range_descriptor *right)
{
    if (!range_id_is_automatic(right->id))
        return NULL;

    for (size_t i = 0; i < v->range_count; i++)
        if (balance_is_left_of(&v->range[i], right))
            return &v->range[i];
    return NULL;
}

bool balance_is_mostly_common(const struct range_descriptor *d)
{
    return d->common_bytes > BALANCE_IDLE_BYTES_MAX &&
           d->common_bytes / MOSTLY_FACTOR > range_divisible_bytes(d);
}

/* Tells whether d probably repeats the common rows of a range before it. Small ranges may lie between
 * the two: 0.2.0 split off one bucket after the other, including those without a receiver. */
static bool has_surplus_copies(const struct balance_view *v, const struct range_descriptor *d)
{
    if (!balance_is_mostly_common(d))
        return false;

    const struct range_descriptor *left = split_from(v, d);
    while (left && left->bytes <= BALANCE_IDLE_BYTES_MAX)
        left = split_from(v, left);
    return left && balance_is_mostly_common(left);
}

bool balance_has_surplus_copies(const struct balance_view *v)
{
    for (size_t i = 0; i < v->range_count; i++)
        if (has_surplus_copies(v, &v->range[i]))
            return true;
    return false;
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

static bool can_meet(const struct balance_analysis *s, const struct range_descriptor *left,
                     const struct range_descriptor *right)
{
    if (!are_members_ready(s, left) || !are_members_ready(s, right))
        return false;

    for (const struct range_member *m = left->member; m < left->member + left->member_count; m++)
        if (!balance_replica_fits(s, right, balance_node_index(s, &m->node)))
            return false;
    return may_gather(s) || has_same_nodes(left, right);
}

static const struct range_descriptor *merger_of(const struct balance_analysis *s,
                                                const struct range_descriptor *right)
{
    bool saves_copies = has_surplus_copies(s->view, right);
    if (!saves_copies && !is_spare(right))
        return NULL;

    const struct range_descriptor *left = split_from(s->view, right);
    if (!left || !(saves_copies || is_spare(left)))
        return NULL;
    if (!balance_may_merge(&s->view->rule, left, right) || !can_meet(s, left, right))
        return NULL;
    return left;
}

static bool votes_in(const struct range_descriptor *d, const struct uuid *node)
{
    const struct range_member *m = balance_member_of(d, node);
    return m && m->is_voter;
}

/* A voter of both ranges that could lead d. */
static const struct range_member *find_common_leader(const struct balance_analysis *s,
                                                     const struct range_descriptor *d,
                                                     const struct range_descriptor *other)
{
    for (const struct range_member *m = d->member; m < d->member + d->member_count; m++)
        if (m->is_voter && votes_in(other, &m->node) && balance_may_lead(s, &m->node))
            return m;
    return NULL;
}

/* A voter of d that does not vote in the other range. The leader only if there is no choice. */
static const struct range_member *find_voter(const struct range_descriptor *d,
                                             const struct range_descriptor *other)
{
    const struct range_member *found = NULL;
    for (const struct range_member *m = d->member; m < d->member + d->member_count; m++) {
        if (m->is_voter && !votes_in(other, &m->node) &&
            (!found || uuid_eq(&found->node, &d->leader)))
            found = m;
    }
    return found;
}

static bool plan_gathering(struct balance_analysis *s, const struct range_descriptor *left,
                           const struct range_descriptor *right)
{
    const struct range_member *from = find_voter(right, left), *to = find_voter(left, right),
                              *common = find_common_leader(s, right, left);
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
