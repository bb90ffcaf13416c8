/* RangeLeaderBalancer: spreads leaders evenly, and moves them away from draining nodes.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A leadership moves only when this makes the difference between the nodes smaller, or a detour
 * to that shorter. So leaderships never move back and forth.
 * 2. Every node with the same view finds the same best moves, and the leaders make them at the same
 * time. A draining node does not wait for this. */
#include "balance/balance_priv.h"

static bool has_fewer_leaderships(const struct balance_tally *a, const struct balance_tally *b)
{
    return a->leads != b->leads ? a->leads < b->leads : a->leads_before < b->leads_before;
}

/* Returns the voter with the fewest leaderships that could lead at once, and could take this load
 * from the leader. */
static const struct range_member *best_successor(const struct balance_analysis *s,
                                                 const struct range_descriptor *d, uint64_t load)
{
    const struct range_member *best = NULL;
    struct balance_tally least = {0};
    for (unsigned i = 0; i < d->member_count; i++) {
        const struct range_member *m = &d->member[i];
        struct balance_tally t = balance_tally_of(s, &m->node);
        if (!m->is_voter || uuid_eq(&m->node, &d->leader) || !balance_is_ready(s, m) ||
            !balance_may_lead(s, &m->node) ||
            !balance_load_allows(s, load, balance_node_index(s, &d->leader),
                                 balance_node_index(s, &m->node)))
            continue;
        if (!best || has_fewer_leaderships(&t, &least) ||
            (!has_fewer_leaderships(&least, &t) && uuid_cmp(&m->node, &best->node) < 0)) {
            best = m;
            least = t;
        }
    }
    return best;
}

static unsigned move_gain(const struct balance_analysis *s, const struct range_descriptor *d,
                          const struct range_member *to)
{
    struct balance_tally source = balance_tally_of(s, &d->leader);
    struct balance_tally target = balance_tally_of(s, &to->node);
    return balance_gain(source.leads, source.leads_before, target.leads, target.leads_before);
}

/* Breaks ties in an order that all nodes agree on. b may have no move; then a comes first. */
static bool is_move_before(const struct balance_leader_move *a, const struct balance_leader_move *b)
{
    int order = b->range ? range_id_cmp(a->range->id, b->range->id) : -1;
    return order < 0 || (order == 0 && uuid_cmp(&a->to->node, &b->to->node) < 0);
}

static const struct balance_leader_move *find_planned_move(const struct balance_analysis *s,
                                                           const struct range_descriptor *d)
{
    for (unsigned i = 0; i < s->leader_move_count; i++)
        if (s->leader_move[i].range == d)
            return &s->leader_move[i];
    return NULL;
}

/* Finds the leadership transfer with the highest gain that does not conflict with the moves planned
 * so far. Returns its gain; 0: there is none. */
static unsigned find_best_direct_move(const struct balance_analysis *s,
                                      const struct balance_move_sides *sides,
                                      struct balance_leader_move *out)
{
    unsigned best = 0;
    *out = (struct balance_leader_move){.range = NULL};
    for (size_t i = 0; i < s->view->range_count; i++) {
        const struct range_descriptor *d = &s->view->range[i];
        struct balance_leader_move move = {
            d, d->is_joint ? NULL : best_successor(s, d, balance_leader_load(s, d)),
            "the new leader leads fewer ranges"};
        unsigned gain = move.to ? move_gain(s, d, move.to) : 0;
        if (gain < best || gain == 0 || (gain == best && !is_move_before(&move, out)) ||
            find_planned_move(s, d) || balance_part_count(s, d) >= 2 ||
            (balance_leader_load(s, d) > 0 && balance_find_vote_move(s, d)) ||
            sides->gets[balance_node_index(s, &d->leader)] ||
            sides->gives[balance_node_index(s, &move.to->node)])
            continue;
        best = gain;
        *out = move;
    }
    return best;
}

/* Counts a move as made, or undoes this. */
static void tally_move(struct balance_analysis *s, const struct balance_leader_move *move,
                       bool is_made)
{
    struct balance_tally *from = &s->tally[balance_node_index(s, &move->range->leader)],
                         *to = &s->tally[balance_node_index(s, &move->to->node)];
    from->leads += is_made ? -1u : 1u;
    to->leads += is_made ? 1u : -1u;
    uint64_t load = balance_leader_load(s, move->range);
    from->load += is_made ? -load : load;
    to->load += is_made ? load : -load;
}

/* Finds all moves that improve the spread of this store, one after the other, up to the limit. If
 * there is none, finds one that improves the spread together with the stores before it. Returns the
 * gain of the first move. */
static unsigned collect_direct_moves(struct balance_analysis *s)
{
    struct balance_move_sides sides = {.gives = {false}};
    struct balance_leader_move move;
    unsigned gain = find_best_direct_move(s, &sides, &move), first = gain;
    for (; gain >= 2 && s->leader_move_count < BALANCE_STEP_MAX;
         gain = find_best_direct_move(s, &sides, &move)) {
        sides.gives[balance_node_index(s, &move.range->leader)] = true;
        sides.gets[balance_node_index(s, &move.to->node)] = true;
        tally_move(s, &move, true);
        s->leader_move[s->leader_move_count++] = move;
    }
    for (unsigned i = 0; i < s->leader_move_count; i++)
        tally_move(s, &s->leader_move[i], false);
    if (first == 1)
        s->leader_move[s->leader_move_count++] = move;
    return first;
}

/* ---- detours over other nodes ---------------------------------------------------------------- */

/* A breadth-first search, backwards from the nodes with few leaderships (the targets). */
struct detour_search {
    unsigned hops[BALANCE_NODE_MAX]; /* number of moves to the target + 1; 0: no path is known */
    unsigned source_leads_min; /* a node with at least this many leaderships should give one away */
    /* the first move of the best detour from such a node; range NULL: none yet */
    struct balance_leader_move first;
};

/* Checks whether the leader of d can pass its leadership to a node that needs `hops` - 1 moves to
 * the target. Returns true when this leader had no path before. */
static bool extend_detour(const struct balance_analysis *s, struct detour_search *search,
                          unsigned hops, const struct range_descriptor *d)
{
    size_t at = balance_node_index(s, &d->leader);
    bool is_new = false;
    if (d->is_joint || !balance_may_lead(s, &d->leader) || balance_leader_load(s, d) > 0 ||
        (search->hops[at] && search->hops[at] <= hops))
        return false;
    for (unsigned i = 0; i < d->member_count; i++) {
        const struct range_member *m = &d->member[i];
        if (!m->is_voter || !balance_is_ready(s, m) ||
            search->hops[balance_node_index(s, &m->node)] != hops)
            continue;
        is_new = is_new || search->hops[at] == 0;
        search->hops[at] = hops + 1;
        struct balance_leader_move move = {d, m,
                                           "leaderships move on to a node that leads fewer ranges"};
        if (s->tally[at].leads >= search->source_leads_min && is_move_before(&move, &search->first))
            search->first = move;
    }
    return is_new;
}

/* Finds the shortest detour with fewer than `limit` moves, from a node with at least least + 2
 * leaderships to a node with `least` of them. Returns its number of moves, or `limit` when there is
 * none. */
static unsigned find_shortest_detour(const struct balance_analysis *s, unsigned least,
                                     unsigned limit, struct balance_leader_move *out)
{
    struct detour_search search = {.source_leads_min = least + 2};
    bool has_new_nodes = false; /* there may be no node with exactly `least` leaderships */
    for (size_t i = 0; i < s->node_count; i++) {
        search.hops[i] = s->tally[i].leads == least && balance_may_lead(s, &s->view->node[i].node);
        has_new_nodes = has_new_nodes || search.hops[i] > 0;
    }
    for (unsigned hops = 1; hops < limit && has_new_nodes; hops++) {
        has_new_nodes = false;
        for (size_t i = 0; i < s->view->range_count; i++)
            has_new_nodes = extend_detour(s, &search, hops, &s->view->range[i]) || has_new_nodes;
        if (search.first.range) {
            *out = search.first;
            return hops;
        }
    }
    return limit;
}

/* Handles this case: a node leads two ranges more than another node, which votes in none of them. A
 * third node could take a leadership from the first one and give one to the other. The first move
 * of such a detour does not improve the counts, but makes the remaining detour shorter. So the
 * moves come to an end. */
static void collect_detour(struct balance_analysis *s)
{
    unsigned most = 0, shortest = (unsigned)s->node_count;
    for (size_t i = 0; i < s->node_count; i++)
        if (balance_may_lead(s, &s->view->node[i].node) && s->tally[i].leads > most)
            most = s->tally[i].leads;
    for (unsigned least = 0; least + 2 <= most; least++)
        shortest = find_shortest_detour(s, least, shortest, &s->leader_move[0]);
    s->leader_move_count = s->leader_move[0].range != NULL;
}

/* Prefers direct moves that make this store more even (gain 2 or more); without one, searches for a
 * detour. */
void balance_find_leader_moves(struct balance_analysis *s)
{
    if (collect_direct_moves(s) < 2)
        collect_detour(s);
}

/* If the link between two servers is cut, both count as draining, and only their arbiter reaches both. */
static const struct range_member *successor_of_leaving(const struct balance_analysis *s,
                                                       const struct range_descriptor *d)
{
    const struct range_member *best = best_successor(s, d, /*load=*/0);
    for (const struct range_member *m = d->member; !best && m < d->member + d->member_count; m++)
        if (m->is_voter && balance_is_ready(s, m))
            best = m;
    return best;
}

/* A node has died, and SUBSCRIBE has waited for its read lease. It would wait again after each transfer. */
static bool would_delay_writes(const struct balance_analysis *s, const struct range_descriptor *d)
{
    for (unsigned i = 0; i < d->member_count && s->view->has_read_leases; i++) {
        if (!d->member[i].is_current)
            return true;
    }
    return false;
}

/* Transfers the leadership of d: to the best successor if this node is draining or removed,
 * otherwise as the analysis has planned. */
bool balance_leader(const struct balance_analysis *s, const struct range_descriptor *d,
                    struct balance_step *out)
{
    bool is_leaving = !balance_is_usable(s, &s->view->self);
    const struct balance_leader_move *move = find_planned_move(s, d);
    const struct range_member *target = is_leaving ? successor_of_leaving(s, d)
                                        : move     ? move->to
                                                   : NULL;
    if (!target || (!is_leaving && would_delay_writes(s, d)))
        return false;
    *out = (struct balance_step){.action = BALANCE_DO_TRANSFER,
                                 .kind = BALANCE_LEADER,
                                 .id = d->id,
                                 .version = d->version,
                                 .node = {target->node},
                                 .node_count = 1,
                                 .why = is_leaving ? "this node is draining or sick" : move->why};
    return true;
}
