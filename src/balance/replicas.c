/* ReplicaCntBalancer: the number of voters and learners, and their nodes.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A new voter was a learner that keeps up. The number of voters stays odd, except while a leader
 * on a removed node waits for its successor, and while a silent voter is replaced.
 * 2. A dead voter is dropped after its grace period, and only when a live node replaces it or three
 * voters remain. A removed voter is dropped as soon as the others are enough.
 * 3. Voters move for an even spread only when the difference is at least two, and only as many at a
 * time as may catch up. */
#include "balance/balance_priv.h"

#define VOTERS_SAFE 3 /* below this number no voter is dropped only because its node is dead */

/* Returns the usable node without a replica that has the fewest votes; then the fewest replicas;
 * then the smallest id. */
static const struct balance_node *pick_new_node(const struct balance_plan *p)
{
    const struct balance_analysis *s = p->analysis;
    size_t best = s->node_count;
    for (size_t i = 0; i < s->node_count; i++) {
        const struct uuid *node_id = &s->view->node[i].node;
        if (!balance_is_usable(s, node_id) || balance_plan_has_member(p, node_id))
            continue;
        const struct balance_tally *t = &s->tally[i], *b = &s->tally[best];
        if (best == s->node_count || t->votes < b->votes ||
            (t->votes == b->votes &&
             (t->replicas < b->replicas ||
              (t->replicas == b->replicas && uuid_cmp(node_id, &s->view->node[best].node) < 0))))
            best = i;
    }
    return best < s->node_count ? &s->view->node[best] : NULL;
}

/* Drops members on lost or removed nodes. The leader must stay until another replica leads. Returns
 * the number of dead voters that were dropped. */
static unsigned drop_lost_members(struct balance_plan *p)
{
    unsigned dead = 0;
    for (unsigned i = p->voters; i-- > 0;) {
        struct uuid node_id = p->voter[i];
        bool is_removed = balance_is_removed(p->analysis, &node_id),
             is_lost = balance_is_lost(p->analysis, &node_id);
        if (uuid_eq(&node_id, &p->range->leader) || (!is_removed && !is_lost))
            continue;
        balance_plan_drop(p, &node_id);
        dead += !is_removed;
    }
    for (unsigned i = p->learners; i-- > 0;) {
        struct uuid node_id = p->learner[i];
        if (balance_is_removed(p->analysis, &node_id) || balance_is_lost(p->analysis, &node_id))
            balance_plan_drop(p, &node_id);
    }
    return dead;
}

static unsigned voter_count(const struct range_descriptor *d)
{
    unsigned n = 0;
    for (unsigned i = 0; i < d->member_count; i++)
        n += d->member[i].is_voter;
    return n;
}

/* The number of voters that the rule and the available nodes allow. The `dead` voters that the plan
 * has dropped still count up to VOTERS_SAFE, so dead nodes alone do not shrink a group below
 * that. Two voters also wait for a third node that is draining or away for now. */
static unsigned target_voter_count(const struct balance_plan *p, unsigned dead)
{
    const struct balance_analysis *s = p->analysis;
    unsigned candidates = 0, configured = s->view->rule.voter_count;
    for (unsigned i = 0; i < p->voters; i++)
        candidates += !balance_is_removed(s, &p->voter[i]);
    bool has_two_voters = candidates == 2 && voter_count(p->range) == 2;
    for (size_t i = 0; i < s->node_count; i++) {
        const struct uuid *node_id = &s->view->node[i].node;
        if (balance_plan_has_voter(p, node_id) || balance_is_removed(s, node_id))
            continue;
        if (balance_is_usable(s, node_id))
            candidates++;
        else if (has_two_voters && !balance_is_lost(s, node_id))
            dead++;
    }
    unsigned want = balance_odd_voter_count(configured, candidates);
    unsigned least = balance_odd_voter_count(configured < VOTERS_SAFE ? configured : VOTERS_SAFE,
                                             candidates + dead);
    return want > least ? want : least;
}

/* Returns the learner that should become a voter next: it keeps up, and its node has the fewest
 * votes. */
static const struct uuid *pick_learner_to_promote(const struct balance_plan *p)
{
    const struct uuid *best = NULL;
    for (unsigned i = 0; i < p->learners; i++) {
        const struct uuid *node_id = &p->learner[i];
        if (!balance_is_ready(p->analysis, balance_member_of(p->range, node_id)))
            continue;
        unsigned votes = balance_tally_of(p->analysis, node_id).votes;
        unsigned least = best ? balance_tally_of(p->analysis, best).votes : 0;
        if (!best || votes < least || (votes == least && uuid_cmp(node_id, best) < 0))
            best = node_id;
    }
    return best;
}

/* Promotes learners that keep up, until there are `want` voters or no such learner is left. */
static void promote_learners(struct balance_plan *p, unsigned want)
{
    while (p->voters < want) {
        const struct uuid *found = pick_learner_to_promote(p);
        if (!found)
            return;
        struct uuid node_id = *found;
        balance_plan_drop(p, &node_id);
        p->voter[p->voters++] = node_id;
    }
}

/* Tells whether a should be dropped before b: a dead node first, then the node with more votes. */
static bool is_worse_voter(const struct balance_analysis *s, const struct uuid *a,
                           const struct uuid *b)
{
    bool live_a = balance_is_live(s, a), live_b = balance_is_live(s, b);
    unsigned votes_a = balance_tally_of(s, a).votes, votes_b = balance_tally_of(s, b).votes;
    if (live_a != live_b)
        return !live_a;
    return votes_a != votes_b ? votes_a > votes_b : uuid_cmp(a, b) > 0;
}

static void drop_surplus_voters(struct balance_plan *p, unsigned want)
{
    while (p->voters > want) {
        const struct uuid *worst = NULL;
        for (unsigned i = 0; i < p->voters; i++)
            if (!uuid_eq(&p->voter[i], &p->range->leader) &&
                (!worst || is_worse_voter(p->analysis, &p->voter[i], worst)))
                worst = &p->voter[i];
        if (!worst)
            return;
        balance_plan_drop(p, worst);
    }
}

/* ---- even spread of voters ------------------------------------------------------------------- */

static const struct balance_vote_move *find_planned_move(const struct balance_analysis *s,
                                                         const struct range_descriptor *d)
{
    for (unsigned i = 0; i < s->vote_move_count; i++)
        if (s->vote_move[i].range == d)
            return &s->vote_move[i];
    return NULL;
}

/* Finds the vote of this range whose move to another node makes the distribution most even. Ties
 * are decided by ids, so that all nodes find the same move. */
static void find_best_move_in_range(const struct balance_analysis *s,
                                    const struct balance_move_sides *sides,
                                    const struct range_descriptor *d,
                                    struct balance_vote_move *best)
{
    for (unsigned i = 0; i < d->member_count; i++) {
        const struct range_member *m = &d->member[i];
        if (!m->is_voter || uuid_eq(&m->node, &d->leader) || !balance_is_usable(s, &m->node) ||
            sides->gets[balance_node_index(s, &m->node)])
            continue;
        struct balance_tally t = balance_tally_of(s, &m->node);
        for (size_t k = 0; k < s->node_count; k++) {
            const struct uuid *to = &s->view->node[k].node;
            const struct range_member *existing = balance_member_of(d, to);
            unsigned gain =
                balance_gain(t.votes, t.votes_before, s->tally[k].votes, s->tally[k].votes_before);
            if (!balance_is_usable(s, to) || (existing && existing->is_voter) || gain == 0 ||
                sides->gives[k])
                continue;
            int order = best->range ? range_id_cmp(d->id, best->range->id) : -1;
            int node_order = uuid_cmp(to, &best->to);
            if (gain > best->gain ||
                (gain == best->gain && (order < 0 || (order == 0 && node_order < 0))))
                *best = (struct balance_vote_move){d, m->node, *to, gain};
        }
    }
}

/* Tells whether the range needs no repair: an odd number of voters that are all live and keep up,
 * and no change in progress. */
static bool is_steady(const struct balance_analysis *s, const struct range_descriptor *d)
{
    unsigned voters = 0;
    for (unsigned i = 0; i < d->member_count; i++) {
        const struct range_member *m = &d->member[i];
        voters += m->is_voter;
        if (m->is_voter && (!m->is_current || !balance_is_live(s, &m->node)))
            return false;
    }
    return !d->is_joint && voters % 2 == 1;
}

static struct balance_vote_move find_best_move(const struct balance_analysis *s,
                                               const struct balance_move_sides *sides)
{
    struct balance_vote_move best = {.range = NULL};
    for (size_t i = 0; i < s->view->range_count; i++)
        if (!find_planned_move(s, &s->view->range[i]))
            find_best_move_in_range(s, sides, &s->view->range[i], &best);
    return best;
}

/* Counts a vote as moved, or undoes this. */
static void tally_move(struct balance_analysis *s, const struct balance_vote_move *move,
                       bool is_made)
{
    s->tally[balance_node_index(s, &move->from)].votes += is_made ? -1u : 1u;
    s->tally[balance_node_index(s, &move->to)].votes += is_made ? 1u : -1u;
}

/* Plans the vote moves that make this store more even, at most move_max. Without such a move, plans
 * one that evens out the sum with the earlier stores. */
void balance_find_vote_moves(struct balance_analysis *s)
{
    struct balance_move_sides sides = {.gives = {false}};
    struct balance_vote_move move;
    unsigned count = 0, max = s->view->rule.move_max;
    for (size_t i = 0; i < s->view->range_count; i++)
        if (!is_steady(s, &s->view->range[i]))
            return; /* broken ranges are repaired first */
    for (move = find_best_move(s, &sides);
         move.gain >= 2 && count < max && count < BALANCE_STEP_MAX;
         move = find_best_move(s, &sides)) {
        sides.gives[balance_node_index(s, &move.from)] = true;
        sides.gets[balance_node_index(s, &move.to)] = true;
        tally_move(s, &move, true);
        s->vote_move[count++] = move;
        s->vote_move_count = count;
    }
    for (unsigned i = 0; i < count; i++)
        tally_move(s, &s->vote_move[i], false);
    if (count == 0 && move.gain == 1)
        s->vote_move[s->vote_move_count++] = move;
}

/* Moves a vote in two steps: the new node first becomes a learner, and replaces the old voter when
 * it has all data. */
static bool vote_move_step(const struct balance_analysis *s, const struct balance_vote_move *move,
                           struct balance_step *out)
{
    struct balance_plan p;
    struct uuid to = move->to;
    balance_plan_init(&p, s, move->range);
    if (!balance_plan_has_member(&p, &to)) {
        if (s->catching_up >= s->view->rule.move_max)
            return false;
        p.learner[p.learners++] = to;
        return balance_plan_step(&p, BALANCE_REPLICAS,
                                 "a node with fewer votes gets a learner first", out);
    }
    if (!balance_is_ready(s, balance_member_of(move->range, &to)))
        return false;
    balance_plan_drop(&p, &to);
    balance_plan_drop(&p, &move->from);
    p.voter[p.voters++] = to;
    if (s->view->rule.learner_count != 0)
        p.learner[p.learners++] = move->from;
    return balance_plan_step(&p, BALANCE_REPLICAS, "votes are spread evenly", out);
}

/* ---- one range ------------------------------------------------------------------------------- */

/* Adds learners up to `want`, but only while few members of the store are catching up. */
static void add_learners(struct balance_plan *p, unsigned want)
{
    unsigned move_max = p->analysis->view->rule.move_max, catching_up = p->analysis->catching_up;
    while (p->learners < want && p->voters + p->learners < RANGE_MEMBER_MAX &&
           catching_up++ < move_max) {
        const struct balance_node *n = pick_new_node(p);
        if (!n)
            return;
        p->learner[p->learners++] = n->node;
    }
}

/* A leader on a removed node needs a voter that can take over. If all other voters are on draining
 * nodes, one of them is dropped to make space for a new voter. */
static void make_room_for_successor(struct balance_plan *p)
{
    const struct uuid *worst = NULL;
    if (!balance_is_removed(p->analysis, &p->range->leader))
        return;
    for (unsigned i = 0; i < p->voters; i++) {
        const struct uuid *node_id = &p->voter[i];
        if (balance_is_usable(p->analysis, node_id))
            return;
        if (!uuid_eq(node_id, &p->range->leader) &&
            (!worst || is_worse_voter(p->analysis, node_id, worst)))
            worst = node_id;
    }
    if (worst)
        balance_plan_drop(p, worst);
}

/* The number of learners that cannot become voters, because their node is draining or currently
 * away. */
static unsigned unusable_learner_count(const struct balance_plan *p)
{
    unsigned n = 0;
    for (unsigned i = 0; i < p->learners; i++)
        n += !balance_is_usable(p->analysis, &p->learner[i]);
    return n;
}

/* Drops learners above `want`, but not `keep`. */
static void drop_surplus_learners(struct balance_plan *p, unsigned want, const struct uuid *keep)
{
    for (unsigned i = p->learners; i-- > 0 && p->learners > want;)
        if (!keep || !uuid_eq(&p->learner[i], keep))
            balance_plan_drop(p, &p->learner[i]);
}

/* With a learner on every node, a voter that is dropped stays as a learner. */
static void keep_dropped_as_learners(struct balance_plan *p)
{
    for (unsigned i = 0; i < p->range->member_count; i++) {
        const struct uuid *node_id = &p->range->member[i].node;
        if (!balance_plan_has_member(p, node_id) && balance_is_usable(p->analysis, node_id) &&
            p->voters + p->learners < RANGE_MEMBER_MAX)
            p->learner[p->learners++] = *node_id;
    }
}

/* Plans the next membership change of a range: replaces lost members, adjusts the numbers of voters
 * and learners to the rule, and otherwise moves a vote for an even spread. */
bool balance_replicas(const struct balance_analysis *s, const struct range_descriptor *d,
                      struct balance_step *out)
{
    struct balance_plan p, current;
    int learner_rule = s->view->rule.learner_count;
    unsigned want_learners = learner_rule < 0 ? RANGE_MEMBER_MAX : (unsigned)learner_rule;
    balance_plan_init(&current, s, d);
    p = current;
    unsigned dead = drop_lost_members(&p), want_voters = target_voter_count(&p, dead);
    if (want_voters == 1 && balance_is_removed(s, &d->leader))
        want_voters = 2; /* the leader itself and its successor */
    make_room_for_successor(&p);
    unsigned voters_kept = p.voters;
    promote_learners(&p, want_voters);
    if (p.voters < want_voters) {
        /* learners that could already become voters count too */
        unsigned need = want_voters - voters_kept;
        /* Not possible yet: first add learners. Lost voters stay until they are replaced. */
        p = current;
        for (unsigned i = p.learners; i-- > 0;)
            if (balance_is_lost(s, &p.learner[i]) || balance_is_removed(s, &p.learner[i]))
                balance_plan_drop(&p, &p.learner[i]);
        need += unusable_learner_count(&p);
        add_learners(&p, need > want_learners ? need : want_learners);
        return balance_plan_step(&p, BALANCE_REPLICAS,
                                 "more voters are needed; new members start as learners", out);
    }
    if (p.voters == want_voters + 1 && balance_is_removed(s, &d->leader))
        /* the leader will hand over and leave; all others are needed, even those on nodes that may
         * return */
        return false;
    drop_surplus_voters(&p, want_voters);
    if (learner_rule < 0)
        keep_dropped_as_learners(&p);
    add_learners(&p, want_learners);
    const struct balance_vote_move *move = find_planned_move(s, d);
    drop_surplus_learners(&p, want_learners, move ? &move->to : NULL);
    if (balance_plan_step(&p, BALANCE_REPLICAS,
                          dead ? "lost members are replaced" : "members adjusted to the rules",
                          out))
        return true;
    return move && vote_move_step(s, move, out);
}
