/* Chosen and random clusters: the balancers reach a fixed point that is even, and never break a
 * quorum.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/rng.h"
#include "support/chance.h"
#include "unit/base-kv/balance/model.h"
#include "unit/base-kv/balance/suites.h"

START_TEST(five_nodes_are_balanced)
{
    struct model m;
    model_init(&m, 5, RANGES);
    m.rule.learner_count = _i;
    model_settle(&m, 400);
    model_check_even(&m);
    for (size_t i = 0; i < m.ranges; i++)
        ck_assert_uint_eq(m.range[i].member_count, _i < 0 ? 5 : 3 + (unsigned)_i);
}
END_TEST

START_TEST(scale_out_to_five_and_in_to_three)
{
    struct model m;
    unsigned votes[NODES], leads[NODES];
    model_init(&m, 3, RANGES);
    model_settle(&m, 400);
    m.nodes = 5;
    for (size_t i = 3; i < 5; i++)
        m.node[i] = (struct balance_node){.node = model_node_id(i), .is_live = true};
    model_settle(&m, 400);
    model_check_even(&m);
    m.node[0].is_removed = true; /* the leader is to be removed */
    m.node[4].is_removed = true;
    model_settle(&m, 400);
    model_counts(&m, votes, leads);
    ck_assert_uint_eq(votes[0] + votes[4] + leads[0] + leads[4], 0);
    for (size_t i = 0; i < m.ranges; i++)
        ck_assert_uint_eq(m.range[i].member_count, 3);
    model_check_even(&m);
}
END_TEST

/* Stores of one or two ranges: the nodes that get one replica more differ from store to store. */
START_TEST(stores_are_balanced_together)
{
    size_t nodes = 3 + (size_t)_i % 4, stores = 1 + (size_t)_i % 7;
    unsigned all_votes[NODES] = {0}, all_leads[NODES] = {0};
    struct model m;
    for (size_t k = 0; k < stores; k++) {
        unsigned votes[NODES], leads[NODES];
        model_init(&m, nodes, 1 + (k + (size_t)_i) % 2);
        for (size_t i = 0; i < nodes; i++) {
            m.node[i].leads_before = all_leads[i];
            m.node[i].votes_before = all_votes[i];
        }
        model_settle(&m, 100);
        model_check_even(&m);
        model_counts(&m, votes, leads);
        for (size_t i = 0; i < nodes; i++) {
            all_votes[i] += votes[i];
            all_leads[i] += leads[i];
        }
    }
    /* the vote of a leader does not move, so many stores may leave a difference of two */
    ck_assert_uint_le(model_spread(&m, all_votes), stores > 3 ? 2 : 1);
    ck_assert_uint_le(model_spread(&m, all_leads), stores > 3 ? 2 : 1);
}
END_TEST

/* Replicas that were no members before must catch up first. */
static void apply_step_with_lag(struct model *m, const struct balance_step *s)
{
    struct range_descriptor *d = &m->range[s->id.id], old = *d;
    model_apply_step(m, s);
    if (s->action != BALANCE_DO_CONFIG)
        return;
    for (unsigned i = 0; i < d->member_count; i++) {
        d->member[i].is_current = false;
        for (unsigned k = 0; k < old.member_count; k++)
            if (uuid_eq(&d->member[i].node, &old.member[k].node))
                d->member[i].is_current = old.member[k].is_current;
    }
}

static unsigned count_lagging(struct model *m, struct range_member **out_first)
{
    unsigned n = 0;
    for (size_t i = 0; i < m->ranges; i++)
        for (unsigned k = 0; k < m->range[i].member_count; k++)
            if (!m->range[i].member[k].is_current && n++ == 0)
                *out_first = &m->range[i].member[k];
    return n;
}

/* A store grows from one voter to three while its new replicas need time to catch up. */
START_TEST(number_of_replicas_that_catch_up_is_limited)
{
    struct model m;
    unsigned most = 0;
    model_init(&m, 3, RANGES);
    m.rule.move_max = (unsigned)_i;
    for (unsigned asked = 0; asked < 1000; asked++) {
        struct range_member *first = NULL;
        bool is_quiet = true;
        for (size_t i = 0; i < m.nodes; i++) {
            struct balance_step s[BALANCE_STEP_MAX];
            unsigned count = model_next_steps(&m, i, s);
            is_quiet = is_quiet && count == 0;
            for (unsigned k = 0; k < count; k++)
                apply_step_with_lag(&m, &s[k]);
            unsigned n = count_lagging(&m, &first);
            ck_assert_uint_le(n, m.rule.move_max);
            most = n > most ? n : most;
        }
        if (is_quiet && count_lagging(&m, &first) == 0)
            break;
        if (is_quiet)
            first->is_current = true;
    }
    ck_assert_uint_eq(most, m.rule.move_max); /* and no fewer than the limit */
    for (size_t i = 0; i < m.ranges; i++)
        ck_assert_uint_eq(model_voters(&m.range[i]), 3);
    model_check_even(&m);
}
END_TEST

/* The first node leads all ranges, and all three nodes vote in each. */
static void init_with_one_leader(struct model *m)
{
    model_init(m, 3, RANGES);
    for (size_t i = 0; i < m->ranges; i++) {
        model_member_put(&m->range[i], model_node_id(1), true);
        model_member_put(&m->range[i], model_node_id(2), true);
    }
}

/* The commands that one view leads to, when each of them is correct by itself but all of them
 * would be too much. */
START_TEST(leader_transfers_from_one_view_do_not_overshoot)
{
    struct model m;
    struct balance_step s[BALANCE_STEP_MAX];
    unsigned votes[NODES], leads[NODES], wanted = RANGES - RANGES / 3;
    init_with_one_leader(&m);
    ck_assert_uint_eq(model_next_steps(&m, 1, s), 0);
    ck_assert_uint_eq(model_next_steps(&m, 0, s), wanted);
    model_counts(&m, votes, leads);
    for (unsigned k = 0, spread = model_spread(&m, leads); k < wanted; k++) {
        model_apply_step(&m, &s[wanted - 1 - k]); /* the last one first */
        model_counts(&m, votes, leads);
        ck_assert_uint_le(model_spread(&m, leads), spread);
        spread = model_spread(&m, leads);
    }
    model_check_even(&m);
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 0);
}
END_TEST

/* The first node leads four ranges that only the second one could take over. The second one
 * leads a range that only the third one could take over. The second node gets a leader, and does
 * not transfer its own in the same step. */
START_TEST(node_that_gets_a_leader_transfers_none)
{
    struct model m;
    struct balance_step s[BALANCE_STEP_MAX];
    unsigned votes[NODES], leads[NODES];
    model_init(&m, 3, 5);
    m.rule.is_off[BALANCE_REPLICAS] = true;
    for (size_t i = 0; i < 4; i++)
        model_member_put(&m.range[i], model_node_id(1), true);
    m.range[4].leader = m.range[4].member[0].node = model_node_id(1);
    model_member_put(&m.range[4], model_node_id(2), true);
    ck_assert_uint_eq(model_next_steps(&m, 1, s), 0);
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 1);
    model_settle(&m, 5);
    model_counts(&m, votes, leads);
    ck_assert_uint_le(model_spread(&m, leads), 1);
}
END_TEST

/* One of three nodes leads all ranges. Each leader that must move moves once. */
START_TEST(each_leader_moves_at_most_once)
{
    struct model m;
    init_with_one_leader(&m);
    model_settle(&m, RANGES);
    ck_assert_uint_eq(m.steps, RANGES - RANGES / 3);
    model_check_even(&m);
}
END_TEST

/* The first node leads three ranges and the last one leads one. Neither votes in a range of the
 * other, so leaders must move through the two nodes between them, which lead two each. */
START_TEST(leaders_are_balanced_through_a_third_node)
{
    static const size_t voters[][3] = {{0, 1, 2}, {0, 1, 2}, {0, 1, 2}, {1, 3, 2},
                                       {1, 3, 2}, {2, 0, 1}, {2, 0, 1}, {3, 1, 2}};
    struct model m;
    unsigned votes[NODES], leads[NODES];
    model_init(&m, 4, countof(voters));
    m.rule.is_off[BALANCE_REPLICAS] = true;
    for (size_t i = 0; i < m.ranges; i++) {
        m.range[i].leader = model_node_id(voters[i][0]);
        m.range[i].member_count = 0;
        for (int k = 0; k < 3; k++)
            model_member_put(&m.range[i], model_node_id(voters[i][k]), true);
    }
    model_settle(&m, 2);
    model_counts(&m, votes, leads);
    for (size_t i = 0; i < m.nodes; i++)
        ck_assert_uint_eq(leads[i], 2);
}
END_TEST

/* All nodes decide on the same view. Each command then takes effect if its version still
 * matches, or fails. */
START_TEST(concurrent_balancers_reach_a_fixed_point)
{
    struct rng rng;
    struct model m;
    rng_init(&rng, (uint64_t)_i);
    model_init(&m, 1 + rng_below(&rng, NODES), 1 + rng_below(&rng, RANGES));
    m.rule.voter_count = 1 + 2 * (unsigned)rng_below(&rng, 3);
    m.rule.learner_count = (int)rng_below(&rng, 3) - 1;
    for (size_t i = 0; i < m.nodes; i++) {
        m.node[i].leads_before = (unsigned)rng_below(&rng, 5);
        m.node[i].votes_before = (unsigned)rng_below(&rng, 9);
    }
    for (unsigned round = 0;; round++) {
        struct model view = m;
        bool is_quiet = true;
        for (size_t i = 0; i < m.nodes; i++) {
            struct balance_step s[BALANCE_STEP_MAX], again[BALANCE_STEP_MAX];
            unsigned n = model_next_steps(&view, i, s);
            ck_assert_uint_eq(n, model_next_steps(&view, i, again));
            ck_assert_int_eq(memcmp(s, again, n * sizeof *s), 0);
            is_quiet = is_quiet && n == 0;
            for (unsigned k = 0; k < n; k++) {
                ck_assert(range_id_eq(m.range[s[k].id.id].id, s[k].id));
                if (m.range[s[k].id.id].version.config == s[k].version.config &&
                    !rng_chance(&rng, 200000))
                    model_apply_step(&m, &s[k]);
            }
        }
        if (is_quiet)
            break;
        ck_assert_uint_le(round, 400);
    }
    /* otherwise no voter could take over */
    if (balance_odd_voter_count(m.rule.voter_count, (unsigned)m.nodes) > 1)
        model_check_even(&m);
}
END_TEST

/* With enough live nodes, a removed node has no replica left, and every range has as many voters
 * as the rule says, all on live nodes. Leaders and voters are even while no node is drained: a
 * drained node keeps its votes, and its ranges may have no other possible leader. */
static void check_placement(const struct model *m)
{
    unsigned usable = 0, drained = 0;
    for (size_t i = 0; i < m->nodes; i++) {
        const struct balance_node *n = &m->node[i];
        usable += model_is_usable(m, i);
        drained += n->is_live && n->is_draining && !n->is_removed;
        if (!m->node[i].is_live && m->node[i].dead_usec < m->rule.dead_usec)
            return; /* during the grace period */
    }
    if (usable < m->rule.voter_count)
        return;
    for (size_t i = 0; i < m->ranges; i++) {
        ck_assert_uint_eq(model_voters(&m->range[i]), m->rule.voter_count);
        for (unsigned k = 0; k < m->range[i].member_count; k++) {
            const struct balance_node *n = &m->node[m->range[i].member[k].node.b[0] - 1];
            ck_assert(n->is_live && !n->is_removed);
        }
    }
    if (drained == 0 && m->rule.voter_count > 1) /* a single voter must lead where it is */
        model_check_even(m);
}

/* Nodes of random clusters join, die, are forgotten and are drained. Each change ends in a fixed
 * point. */
START_TEST(random_clusters_reach_a_fixed_point)
{
    struct rng rng;
    struct model m;
    rng_init(&rng, (uint64_t)_i);
    model_init(&m, 1 + rng_below(&rng, NODES), 1 + rng_below(&rng, RANGES));
    m.rule.voter_count = 1 + 2 * (unsigned)rng_below(&rng, 3);
    m.rule.learner_count = (int)rng_below(&rng, 3) - 1;
    for (size_t i = 0; i < m.nodes; i++) {
        m.node[i].leads_before = (unsigned)rng_below(&rng, 5);
        m.node[i].votes_before = (unsigned)rng_below(&rng, 9);
    }
    model_settle(&m, 1000);
    for (int round = 0; round < 10; round++) {
        size_t i = rng_below(&rng, m.nodes), dead = 0, voters_max = 0;
        for (size_t k = 0; k < m.nodes; k++)
            dead += !m.node[k].is_live;
        for (size_t k = 0; k < m.ranges; k++)
            voters_max =
                model_voters(&m.range[k]) > voters_max ? model_voters(&m.range[k]) : voters_max;
        m.node[i].is_draining = rng_chance(&rng, 200000) && m.nodes > 1;
        m.node[i].is_removed = rng_chance(&rng, 100000) && m.nodes > 1;
        if (m.node[i].is_live && dead == 0 && voters_max >= 3) {
            m.node[i].is_live = false;
            m.node[i].dead_usec = rng_chance(&rng, 500000) ? USEC_SEC : 100 * USEC_SEC;
        } else if (!m.node[i].is_live) {
            m.node[i].is_live = true;
            m.node[i].dead_usec = 0;
        }
        bool has_quorum = true;
        model_elect(&m);
        for (size_t k = 0; k < m.ranges; k++) {
            unsigned live = 0;
            for (unsigned j = 0; j < m.range[k].member_count; j++)
                live +=
                    m.range[k].member[j].is_voter && model_is_live(&m, &m.range[k].member[j].node);
            has_quorum = has_quorum && live * 2 > model_voters(&m.range[k]);
        }
        if (has_quorum) {
            model_settle(&m, 1000);
            check_placement(&m);
        }
    }
}
END_TEST

Suite *suite_settle(void)
{
    Suite *s = suite_create("settle");
    TCase *t = tcase_create("clusters");
    tcase_add_loop_test(t, five_nodes_are_balanced, -1, 2);
    tcase_add_test(t, scale_out_to_five_and_in_to_three);
    tcase_add_loop_test(t, stores_are_balanced_together, 0, 84);
    tcase_add_loop_test(t, number_of_replicas_that_catch_up_is_limited, 1, 6);
    tcase_add_test(t, leader_transfers_from_one_view_do_not_overshoot);
    tcase_add_test(t, node_that_gets_a_leader_transfers_none);
    tcase_add_test(t, each_leader_moves_at_most_once);
    tcase_add_test(t, leaders_are_balanced_through_a_third_node);
    tcase_add_loop_test(t, concurrent_balancers_reach_a_fixed_point, 0, TEST_REPEATS(300));
    tcase_add_loop_test(t, random_clusters_reach_a_fixed_point, 0, TEST_REPEATS(1600));
    suite_add_tcase(s, t);
    return s;
}
