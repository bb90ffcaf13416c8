/* ReplicaCntBalancer: the number of voters and learners, and their nodes.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A new voter was a learner that keeps up. The number of voters stays odd, except while a leader
 * on a removed node or an arbiter waits for its successor, and while a missing replica is replaced.
 * 2. A dead voter is dropped after its grace period, and only when a live node replaces it or three
 * voters remain. A removed voter is dropped as soon as the others are enough.
 * 3. A new voter is in the zone that has the fewest voters of the range.
 * 4. Nodes with room come first. Only a replica that restores redundancy goes to another node.
 * 5. A range that has one voter only for lack of nodes also has a learner. */
#include "balance/balance_priv.h"

#define VOTERS_SAFE 3 /* below this number no voter is dropped only because its node is dead */

/* The members of the plan that are in the zone of this node and stay. */
static unsigned members_in_zone(const struct balance_plan *p, const struct uuid *node_id)
{
    const struct balance_analysis *s = p->analysis;
    unsigned n = 0;
    for (unsigned i = 0; i < p->voters; i++)
        if (!balance_is_lost(s, &p->voter[i]) && !balance_is_removed(s, &p->voter[i]))
            n += balance_zone_count(s, &p->voter[i], 1, node_id);
    return n + balance_zone_count(s, p->learner, p->learners, node_id);
}

/* Tells whether node a should get a new replica before node b. */
static bool is_better_node(const struct balance_plan *p, size_t a, size_t b)
{
    const struct balance_analysis *s = p->analysis;
    const struct uuid *id_a = &s->view->node[a].node, *id_b = &s->view->node[b].node;
    bool fits_a = balance_replica_fits(s, p->range, a);
    if (fits_a != balance_replica_fits(s, p->range, b))
        return fits_a;

    unsigned zone_a = members_in_zone(p, id_a), zone_b = members_in_zone(p, id_b);
    if (zone_a != zone_b)
        return zone_a < zone_b;
    if (s->tally[a].votes != s->tally[b].votes)
        return s->tally[a].votes < s->tally[b].votes;
    if (s->tally[a].replicas != s->tally[b].replicas)
        return s->tally[a].replicas < s->tally[b].replicas;
    return uuid_cmp(id_a, id_b) < 0;
}

/* Returns the best of the usable nodes without a replica. */
static const struct balance_node *pick_new_node(const struct balance_plan *p)
{
    const struct balance_analysis *s = p->analysis;
    size_t best = s->node_count;
    for (size_t i = 0; i < s->node_count; i++) {
        const struct uuid *node_id = &s->view->node[i].node;
        if (balance_is_usable(s, node_id) && !balance_plan_has_member(p, node_id) &&
            (best == s->node_count || is_better_node(p, i, best)))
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

/* Orders nodes as voters of the plan: by the voters in their zone, by their votes, by their ids.
 * Negative: a is the better one. */
static int compare_voters(const struct balance_plan *p, const struct uuid *a, const struct uuid *b)
{
    const struct balance_analysis *s = p->analysis;
    unsigned zone_a = balance_zone_count(s, p->voter, p->voters, a),
             zone_b = balance_zone_count(s, p->voter, p->voters, b);
    unsigned votes_a = balance_tally_of(s, a).votes, votes_b = balance_tally_of(s, b).votes;
    if (zone_a != zone_b)
        return zone_a < zone_b ? -1 : 1;
    if (votes_a != votes_b)
        return votes_a < votes_b ? -1 : 1;
    return uuid_cmp(a, b);
}

/* Returns the best of the learners that keep up. */
static const struct uuid *pick_learner_to_promote(const struct balance_plan *p)
{
    const struct uuid *best = NULL;
    for (unsigned i = 0; i < p->learners; i++) {
        const struct uuid *node_id = &p->learner[i];
        if (balance_is_ready(p->analysis, balance_member_of(p->range, node_id)) &&
            (!best || compare_voters(p, node_id, best) < 0))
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

static bool is_chronic(const struct balance_analysis *s, const struct uuid *node_id)
{
    size_t i = balance_node_index(s, node_id);
    return i < s->node_count && s->view->node[i].is_chronic;
}

/* 2: the voter works. 1: it is behind, or its node is sick. 0: it is dead or missing. */
static unsigned fitness_of(const struct balance_plan *p, const struct uuid *node_id)
{
    const struct range_member *m = balance_member_of(p->range, node_id);
    if (!balance_is_live(p->analysis, node_id) || (m && m->is_missing))
        return 0;
    return m && m->is_current && !is_chronic(p->analysis, node_id) ? 2 : 1;
}

/* Tells whether a should be dropped before b. */
static bool is_worse_voter(const struct balance_plan *p, const struct uuid *a, const struct uuid *b)
{
    unsigned fitness_a = fitness_of(p, a), fitness_b = fitness_of(p, b);
    return fitness_a != fitness_b ? fitness_a < fitness_b : compare_voters(p, a, b) > 0;
}

static void drop_surplus_voters(struct balance_plan *p, unsigned want)
{
    while (p->voters > want) {
        const struct uuid *worst = NULL;
        for (unsigned i = 0; i < p->voters; i++)
            if (!uuid_eq(&p->voter[i], &p->range->leader) &&
                (!worst || is_worse_voter(p, &p->voter[i], worst)))
                worst = &p->voter[i];
        if (!worst)
            return;
        balance_plan_drop(p, worst);
    }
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
                                 "the node that will take a vote gets a learner first", out);
    }
    if (!balance_is_ready(s, balance_member_of(move->range, &to)))
        return false;
    balance_plan_drop(&p, &to);
    balance_plan_drop(&p, &move->from);
    p.voter[p.voters++] = to;
    if (s->view->rule.learner_count != 0)
        p.learner[p.learners++] = move->from;
    return balance_plan_step(&p, BALANCE_REPLICAS, move->why, out);
}

/* Returns the node that can take a vote soonest, or NULL. */
static const struct uuid *pick_new_voter(const struct balance_plan *p)
{
    const struct uuid *learner = pick_learner_to_promote(p);
    for (unsigned i = 0; !learner && i < p->learners; i++)
        if (balance_is_usable(p->analysis, &p->learner[i]))
            learner = &p->learner[i];
    const struct balance_node *n = learner ? NULL : pick_new_node(p);
    return n ? &n->node : learner;
}

/* With a sick or unreachable voter, the next failure would stop the range although most nodes are
 * healthy. */
static bool find_move_from_failing_voter(const struct balance_plan *p,
                                         struct balance_vote_move *out)
{
    const struct range_descriptor *d = p->range;
    for (const struct range_member *m = d->member; m < d->member + d->member_count; m++) {
        if (!m->is_voter || uuid_eq(&m->node, &d->leader) ||
            (!is_chronic(p->analysis, &m->node) && !balance_is_unreachable(p->analysis, d, m)))
            continue;
        const struct uuid *to = pick_new_voter(p);
        if (to)
            *out = (struct balance_vote_move){.range = d,
                                              .from = m->node,
                                              .to = *to,
                                              .why = "a healthy node takes the vote of a sick one"};
        return to != NULL;
    }
    return false;
}

bool balance_replace_voter(const struct balance_analysis *s, const struct range_descriptor *d,
                           const struct range_member *m, struct balance_step *out)
{
    struct balance_plan p;
    balance_plan_init(&p, s, d);
    const struct uuid *to = pick_new_voter(&p);
    if (!to)
        return false;

    struct balance_vote_move move = {
        .range = d,
        .from = m->node,
        .to = *to,
        .why =
            "the replica does not answer although its node is alive, and another takes its vote"};
    if (!vote_move_step(s, &move, out))
        return false;
    out->kind = BALANCE_UNREACHABLE;
    return true;
}

/* ---- one range ------------------------------------------------------------------------------- */

/* Adds learners up to `want`, but only while few members of the store are catching up. */
static void add_learners(struct balance_plan *p, unsigned want, bool is_repair)
{
    unsigned move_max = p->analysis->view->rule.move_max, catching_up = p->analysis->catching_up;
    while (p->learners < want && p->voters + p->learners < RANGE_MEMBER_MAX &&
           catching_up++ < move_max) {
        const struct balance_node *n = pick_new_node(p);
        if (!n)
            return;

        const struct balance_analysis *s = p->analysis;
        if (!is_repair && !balance_replica_fits(s, p->range, balance_node_index(s, &n->node)))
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
        if (!uuid_eq(node_id, &p->range->leader) && (!worst || is_worse_voter(p, node_id, worst)))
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
    if (p->analysis->view->rule.has_custom_placement)
        return;
    for (unsigned i = p->learners; i-- > 0 && p->learners > want;)
        if (!keep || !uuid_eq(&p->learner[i], keep))
            balance_plan_drop(p, &p->learner[i]);
}

/* Where its node would get a learner anyway, a voter that is dropped stays as one. */
static void keep_dropped_as_learners(struct balance_plan *p)
{
    for (unsigned i = 0; i < p->range->member_count; i++) {
        const struct uuid *node_id = &p->range->member[i].node;
        if (!balance_plan_has_member(p, node_id) && balance_is_usable(p->analysis, node_id) &&
            p->voters + p->learners < RANGE_MEMBER_MAX)
            p->learner[p->learners++] = *node_id;
    }
}

/* An arbiter has survived the loss of both servers, and a new one has joined. */
static bool has_server_for_arbiter(const struct balance_analysis *s,
                                   const struct range_descriptor *d)
{
    bool is_led_by_arbiter = balance_is_usable(s, &d->leader) && !balance_may_lead(s, &d->leader);
    for (unsigned i = 0; is_led_by_arbiter && i < d->member_count; i++)
        if (balance_may_lead(s, &d->member[i].node))
            return true;
    return false;
}

/* Plans the next membership change of a range: replaces lost members, adjusts the numbers of voters
 * and learners to the rule, and otherwise moves a vote from a sick node or for an even spread. */
bool balance_replicas(const struct balance_analysis *s, const struct range_descriptor *d,
                      struct balance_step *out)
{
    struct balance_plan p, current;
    int learner_rule = s->view->rule.learner_count;
    unsigned want_learners = learner_rule < 0 ? RANGE_MEMBER_MAX : (unsigned)learner_rule;
    balance_plan_init(&current, s, d);
    p = current;
    unsigned dead = drop_lost_members(&p), want_voters = target_voter_count(&p, dead);
    if (want_voters == 1 && (balance_is_removed(s, &d->leader) || has_server_for_arbiter(s, d)))
        want_voters = 2; /* the leader itself and its successor */

    /* A plant has two servers. A second voter would survive no failure, but the data must be on both. */
    bool needs_copy = want_voters == 1 && s->view->rule.voter_count > 1 && want_learners == 0;
    if (needs_copy)
        want_learners = 1;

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
        add_learners(&p, need > want_learners ? need : want_learners, /*is_repair=*/true);
        return balance_plan_step(&p, BALANCE_REPLICAS,
                                 "more voters are needed; new members start as learners", out);
    }
    if (p.voters == want_voters + 1 && balance_is_removed(s, &d->leader))
        /* the leader will hand over and leave; all others are needed, even those on nodes that may
         * return */
        return false;
    drop_surplus_voters(&p, want_voters);
    if (learner_rule < 0 || needs_copy)
        keep_dropped_as_learners(&p);
    add_learners(&p, want_learners, /*is_repair=*/needs_copy);
    struct balance_vote_move from_failing;
    const struct balance_vote_move *move = find_move_from_failing_voter(&current, &from_failing)
                                               ? &from_failing
                                               : balance_find_vote_move(s, d);
    drop_surplus_learners(&p, want_learners, move ? &move->to : NULL);
    if (balance_plan_step(&p, BALANCE_REPLICAS,
                          dead ? "lost members are replaced" : "members adjusted to the rules",
                          out))
        return true;
    return move && vote_move_step(s, move, out);
}
