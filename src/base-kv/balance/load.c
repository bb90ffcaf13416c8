/* Finds the moves of leaderships and votes that give all nodes the same load.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The load of a node is the sum over its replicas. A leader counts twice, because it also receives
 * the commands, sends the entries and delivers the results.
 *
 * 1. Each move makes the sum of the squared loads smaller, and no move for even counts makes it
 * larger. So the two kinds of moves do not undo each other.
 * 2. A move must gain more than the error of the measurement.
 * 3. With few ranges, the busiest node may have nothing that the least busy one could take. A move
 * between two other nodes then makes room. It gains nothing itself, but less is lost than the next
 * move gains.
 * 4. Moves for load begin when the store is busy, and the counts decide alone again at half of this
 * load. */
#include "balance/balance_priv.h"

#define MARGIN_DIVISOR 8 /* of the mean load of a node */
#define LEADER_BONUS 2   /* a leadership moves without data */

uint64_t balance_leader_load(const struct balance_analysis *s, const struct range_descriptor *d)
{
    return s->load >= BALANCE_BUSY_LOAD / 2 ? d->load : 0;
}

/* If the rules ask for learners, the former voter stays and keeps its load. */
uint64_t balance_vote_load(const struct balance_analysis *s, const struct range_descriptor *d)
{
    return s->view->rule.learner_count == 0 ? balance_leader_load(s, d) : 0;
}

void balance_count_load(struct balance_analysis *s)
{
    for (size_t i = 0; i < s->view->range_count; i++)
        s->load += s->view->range[i].load;
    for (size_t i = 0; i < s->view->range_count; i++) {
        const struct range_descriptor *d = &s->view->range[i];
        for (unsigned k = 0; k < d->member_count && d->load > 0; k++) {
            size_t at = balance_node_index(s, &d->member[k].node);
            if (at == s->node_count || !d->member[k].is_voter)
                continue;
            s->tally[at].load += balance_vote_load(s, d);
            if (uuid_eq(&d->member[k].node, &d->leader))
                s->tally[at].load += balance_leader_load(s, d);
        }
    }
}

bool balance_load_allows(const struct balance_analysis *s, uint64_t load, size_t from, size_t to)
{
    return load == 0 || (from < s->node_count && s->tally[from].load >= s->tally[to].load + load);
}

struct move {
    const struct range_descriptor *range; /* NULL: none */
    size_t from, to;
    bool is_vote; /* otherwise the leadership moves */
    double rank;
};

struct search {
    struct balance_analysis *analysis;
    struct balance_move_sides sides;
    bool is_usable[BALANCE_NODE_MAX];
    uint64_t margin;
    bool may_move_votes;
    struct move best;
    /* for each node: the move to it that leaves its giver with the most load */
    struct move next[BALANCE_NODE_MAX];
};

/* Breaks ties in an order that all nodes agree on. */
static bool is_better(const struct balance_analysis *s, const struct move *a, const struct move *b)
{
    if (!b->range || a->rank != b->rank)
        return !b->range || a->rank > b->rank;
    int order = range_id_cmp(a->range->id, b->range->id);
    if (order == 0)
        order = uuid_cmp(&s->view->node[a->to].node, &s->view->node[b->to].node);
    if (order == 0)
        order = uuid_cmp(&s->view->node[a->from].node, &s->view->node[b->from].node);
    return order < 0;
}

static bool is_possible(const struct search *search, const struct move *move)
{
    const struct balance_analysis *s = search->analysis;
    if (!search->is_usable[move->to] || search->sides.gets[move->from] ||
        search->sides.gives[move->to] || move->from == move->to)
        return false;
    const struct range_member *there =
        balance_member_of(move->range, &s->view->node[move->to].node);
    if (there && there->is_voter)
        return !move->is_vote && balance_is_ready(s, there);
    if (!balance_replica_fits(s, move->range, move->to))
        return false;
    return move->is_vote && balance_zone_gain(s, move->range, move->from, move->to) >= 0;
}

/* The load of the giver after the move, minus that of the receiver before it. */
static double surplus_of(const struct balance_analysis *s, const struct move *move)
{
    return (double)s->tally[move->from].load - (double)move->range->load -
           (double)s->tally[move->to].load;
}

static void consider_direct(struct search *search, struct move move)
{
    double surplus = surplus_of(search->analysis, &move);
    move.rank = (double)move.range->load * surplus * (move.is_vote ? 1 : LEADER_BONUS);
    if (surplus >= (double)search->margin && is_better(search->analysis, &move, &search->best) &&
        is_possible(search, &move))
        search->best = move;
}

static void consider_next(struct search *search, struct move move)
{
    move.rank = surplus_of(search->analysis, &move);
    if (is_better(search->analysis, &move, &search->next[move.to]) && is_possible(search, &move))
        search->next[move.to] = move;
}

/* Rule 3. The loss must be too small for a move back. */
static void consider_making_room(struct search *search, struct move move)
{
    const struct move *next = &search->next[move.from];
    double load = (double)move.range->load, margin = (double)search->margin;
    double surplus = surplus_of(search->analysis, &move);
    if (!next->range || next->range == move.range || next->from == move.to ||
        surplus < -margin / 2 || next->rank + load < margin)
        return;
    move.rank = (double)next->range->load * (next->rank + load) + LEADER_BONUS * load * surplus;
    if (move.rank > 0 && is_better(search->analysis, &move, &search->best) &&
        is_possible(search, &move))
        search->best = move;
}

static void consider_all(struct search *search, void (*consider)(struct search *, struct move))
{
    const struct balance_analysis *s = search->analysis;
    const struct balance_view *v = s->view;
    for (const struct range_descriptor *d = v->range; d < v->range + v->range_count; d++) {
        if (d->load == 0 || d->is_joint || !balance_may_move(s, d))
            continue;
        for (unsigned i = 0; i < d->member_count; i++) {
            struct move move = {.range = d,
                                .from = balance_node_index(s, &d->member[i].node),
                                .is_vote = !uuid_eq(&d->member[i].node, &d->leader)};
            if (!d->member[i].is_voter || move.from == s->node_count ||
                !search->is_usable[move.from] ||
                (move.is_vote ? !search->may_move_votes : v->rule.is_off[BALANCE_LEADER]))
                continue;
            for (move.to = 0; move.to < s->node_count; move.to++)
                consider(search, move);
        }
    }
}

static void plan(struct search *search, const struct move *move)
{
    static const char why[] = "the other node has less load";
    struct balance_analysis *s = search->analysis;
    const struct uuid *from = &s->view->node[move->from].node, *to = &s->view->node[move->to].node;
    search->sides.gives[move->from] = search->sides.gets[move->to] = true;
    if (move->is_vote) {
        balance_plan_vote_move(s, &(struct balance_vote_move){
                                      .range = move->range, .from = *from, .to = *to, .why = why});
    } else {
        s->tally[move->from].load -= move->range->load;
        s->tally[move->to].load += move->range->load;
        s->leader_move[s->leader_move_count++] =
            (struct balance_leader_move){move->range, balance_member_of(move->range, to), why};
    }
}

bool balance_find_load_moves(struct balance_analysis *s)
{
    struct search search = {.analysis = s, .sides = s->vote_sides};
    uint64_t sum = 0, usable = 0;
    bool has_move = false;
    if (s->load < BALANCE_BUSY_LOAD)
        return false;
    for (size_t i = 0; i < s->node_count; i++) {
        search.is_usable[i] = balance_may_lead(s, &s->view->node[i].node);
        usable += search.is_usable[i];
        sum += s->tally[i].load;
    }
    search.margin = usable > 0 ? sum / usable / MARGIN_DIVISOR + 1 : 1;
    search.may_move_votes = s->view->rule.learner_count == 0 && balance_may_move_votes(s);
    while (s->vote_move_count + s->leader_move_count < BALANCE_STEP_MAX) {
        search.best = (struct move){.range = NULL};
        if (s->vote_move_count >= s->view->rule.move_max)
            search.may_move_votes = false;
        consider_all(&search, consider_direct);
        if (!search.best.range)
            break;
        plan(&search, &search.best);
        has_move = true;
    }
    if (s->vote_move_count + s->leader_move_count > 0)
        return has_move;
    consider_all(&search, consider_next);
    consider_all(&search, consider_making_room);
    if (search.best.range)
        plan(&search, &search.best);
    return search.best.range != NULL;
}
