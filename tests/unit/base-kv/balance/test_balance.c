/* Balancers on chosen clusters.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/base-kv/balance/model.h"
#include "unit/base-kv/balance/suites.h"

START_TEST(voters_grow_from_one_to_three)
{
    struct model m;
    model_init(&m, 1, 4);
    model_settle(&m, 0);
    model_init(&m, 2, 4);
    model_settle(&m, 4);
    for (size_t i = 0; i < m.ranges; i++) {
        /* two voters tolerate no more failures than one, but each node has the data */
        ck_assert_uint_eq(model_voters(&m.range[i]), 1);
        ck_assert_uint_eq(m.range[i].member_count, 2);
    }
    model_init(&m, 3, 4);
    model_settle(&m, 4 * 2 + 4);
    unsigned leads[3] = {0};
    for (size_t i = 0; i < m.ranges; i++) {
        ck_assert_uint_eq(model_voters(&m.range[i]), 3);
        leads[m.range[i].leader.b[0] - 1]++;
    }
    for (int i = 0; i < 3; i++)
        ck_assert(leads[i] >= 1 && leads[i] <= 2);
}
END_TEST

START_TEST(two_remaining_nodes_keep_their_copies)
{
    struct model m;
    model_init(&m, 3, 4);
    model_settle(&m, 100);
    m.node[_i].is_removed = true;
    model_settle(&m, 100);
    for (size_t i = 0; i < m.ranges; i++) {
        ck_assert_uint_eq(model_voters(&m.range[i]), 1);
        ck_assert_uint_eq(m.range[i].member_count, 2);
    }
}
END_TEST

/* The range was split when one of its two learners had been added. The other one must be added,
 * too. */
START_TEST(second_learner_is_added_after_a_split)
{
    struct model m;
    struct balance_step s[BALANCE_STEP_MAX];
    model_init(&m, 3, 1);
    struct range_descriptor *d = &m.range[0];
    ck_assert_uint_eq(d->member_count, 1);
    model_member_put(d, model_node_id(1), false);
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 1);
    ck_assert_int_eq(s->action, BALANCE_DO_CONFIG);
    ck_assert_uint_eq(s->node_count, 3);
    ck_assert_uint_eq(s->voter_count, 1);
    model_settle(&m, 10);
    ck_assert_uint_eq(model_voters(&m.range[0]), 3);
}
END_TEST

START_TEST(dead_voter_is_replaced_after_the_grace_period)
{
    struct model m;
    model_init(&m, 4, 3);
    model_settle(&m, 100);
    m.node[1].is_live = false;
    m.node[1].dead_usec = 59 * USEC_SEC;
    model_elect(&m);
    struct model before = m;
    model_settle(&m, 20);
    for (size_t i = 0; i < m.ranges; i++) /* leaders may move, replicas may not */
        ck_assert_uint_eq(model_voters(&m.range[i]), model_voters(&before.range[i]));
    m.node[1].dead_usec = 61 * USEC_SEC;
    model_settle(&m, 20);
    for (size_t i = 0; i < m.ranges; i++) {
        ck_assert_uint_eq(model_voters(&m.range[i]), 3);
        for (unsigned k = 0; k < m.range[i].member_count; k++)
            ck_assert(model_is_live(&m, &m.range[i].member[k].node));
    }
}
END_TEST

START_TEST(dead_voter_stays_during_the_grace_period)
{
    struct model m;
    model_init(&m, 3, 2);
    model_settle(&m, 100);
    m.node[2].is_live = false;
    m.node[2].dead_usec = 10 * USEC_SEC;
    model_elect(&m);
    model_settle(&m, 10);
    for (size_t i = 0; i < m.ranges; i++)
        ck_assert_uint_eq(model_voters(&m.range[i]), 3);
}
END_TEST

START_TEST(all_other_nodes_get_learners)
{
    struct model m;
    model_init(&m, 5, 2);
    m.rule.learner_count = -1;
    model_settle(&m, 100);
    for (size_t i = 0; i < m.ranges; i++) {
        ck_assert_uint_eq(model_voters(&m.range[i]), 3);
        ck_assert_uint_eq(m.range[i].member_count, 5);
    }
}
END_TEST

START_TEST(missing_replica_on_a_live_node_is_replaced)
{
    struct model m;
    model_init(&m, 3, 1);
    model_settle(&m, 100);
    struct range_descriptor *d = &m.range[0];
    for (unsigned k = 0; k < d->member_count; k++)
        if (!uuid_eq(&d->member[k].node, &d->leader)) {
            d->member[k].is_current = false;
            d->member[k].silent_ms = 16000;
            d->member[k].is_missing = true;
            break;
        }
    m.steps = 0;
    model_settle(&m, 10);
    ck_assert_uint_eq(m.steps, 3); /* removed, added again as a learner, promoted */
    ck_assert_uint_eq(model_voters(d), 3);
}
END_TEST

/* Only the leader's link to the voter may have failed. With three nodes it stays. With four, its vote
 * moves, and the range has three voters at each step. */
START_TEST(silent_voter_stays_until_another_node_votes)
{
    struct model m;
    struct balance_step s[BALANCE_STEP_MAX];
    model_init(&m, 3 + (size_t)_i, 1);
    m.rule.learner_count = 0;
    struct range_descriptor *d = &m.range[0];
    model_member_put(d, model_node_id(1), true);
    model_member_put(d, model_node_id(2), true);

    const struct uuid silent = model_node_id(2);
    for (m.steps = 0; uuid_eq(&d->member[2].node, &silent); model_apply_step(&m, &s[0])) {
        d->member[2].is_current = false;
        d->member[2].silent_ms = 16000;
        if (model_next_steps(&m, 0, s) == 0)
            break;
        ck_assert_uint_eq(s[0].voter_count, 3);
        ck_assert_int_eq(s[0].kind, BALANCE_UNREACHABLE);
    }
    ck_assert_uint_eq(m.steps, _i == 0 ? 0 : 2);
}
END_TEST

/* A node with a full disk or a failed link counts as draining and gets no new replica. Its silent
 * voter stays (_i = 0). If it was removed just before, the other two voters stay (_i = 1). */
START_TEST(silent_voter_without_a_replacement_costs_no_copy)
{
    struct model m;
    struct balance_step s[BALANCE_STEP_MAX];
    model_init(&m, 3, 1);
    m.rule.learner_count = 0;
    struct range_descriptor *d = &m.range[0];
    model_member_put(d, model_node_id(1), true);
    if (_i == 0) {
        model_member_put(d, model_node_id(2), true);
        d->member[2].is_current = false;
        d->member[2].silent_ms = 16000;
        d->member[2].is_missing = true;
    }
    m.node[2].is_draining = true;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 0);
    m.node[2].is_draining = false;
    model_settle(&m, 10);
    ck_assert_uint_eq(model_voters(d), 3);
}
END_TEST

START_TEST(chronic_node_keeps_only_votes_that_no_other_can_take)
{
    struct model m;
    unsigned nodes = 3 + (unsigned)_i / 3, votes = 0;
    model_init(&m, nodes, 12);
    m.rule.learner_count = _i % 3 - 1;
    model_settle(&m, 300);
    m.node[0].is_draining = m.node[0].is_chronic = true;
    model_settle(&m, 300);
    for (const struct range_descriptor *d = m.range; d < m.range + m.ranges; d++) {
        ck_assert_uint_eq(model_voters(d), 3);
        for (unsigned k = 0; k < d->member_count; k++)
            votes += d->member[k].is_voter && uuid_eq(&d->member[k].node, &m.node[0].node);
    }
    ck_assert_uint_eq(votes, nodes == 3 ? m.ranges : 0);
}
END_TEST

START_TEST(draining_node_transfers_its_leaders)
{
    struct model m;
    model_init(&m, 3, 6);
    model_settle(&m, 100);
    m.node[0].is_draining = true;
    model_settle(&m, 20);
    for (size_t i = 0; i < m.ranges; i++)
        ck_assert(!uuid_eq(&m.range[i].leader, &m.node[0].node));
}
END_TEST

static unsigned led_count(const struct model *m, unsigned node)
{
    unsigned count = 0;
    for (size_t i = 0; i < m->ranges; i++)
        count += uuid_eq(&m->range[i].leader, &m->node[node].node);
    return count;
}

START_TEST(suspect_node_gets_no_leadership)
{
    struct model m;
    model_init(&m, 3, 6);
    model_settle(&m, 100);
    m.node[0].is_draining = true;
    model_settle(&m, 20);

    m.node[0].is_draining = false;
    m.node[0].is_suspect = true;
    model_settle(&m, 20);
    ck_assert_uint_eq(led_count(&m, 0), 0);

    m.node[0].is_suspect = false;
    model_settle(&m, 20);
    ck_assert_uint_eq(led_count(&m, 0), 2);
}
END_TEST

START_TEST(arbiter_that_has_survived_alone_gives_the_only_vote_to_a_new_server)
{
    struct model m;
    model_init(&m, 2, 1);
    m.node[0].is_arbiter = true;
    model_settle(&m, 10);
    ck_assert_uint_eq(model_voters(&m.range[0]), 2);

    m.range[0].leader = m.node[1].node; /* an arbiter hands over by itself */
    model_settle(&m, 10);
    ck_assert_uint_eq(led_count(&m, 1), 1);
    ck_assert_uint_eq(model_voters(&m.range[0]), 1);
    ck_assert_uint_eq(m.range[0].member_count, 2);
}
END_TEST

START_TEST(arbiter_leads_only_if_no_server_can)
{
    struct model m;
    model_init(&m, 3, 6);
    m.node[2].is_arbiter = true;
    model_settle(&m, 100);
    ck_assert_uint_eq(model_voters(&m.range[0]), 3);
    ck_assert_uint_eq(led_count(&m, 0), 3);
    ck_assert_uint_eq(led_count(&m, 1), 3);

    m.node[0].is_draining = true;
    model_settle(&m, 20);
    ck_assert_uint_eq(led_count(&m, 1), 6);

    m.node[1].is_draining = true;
    model_settle(&m, 20);
    ck_assert_uint_eq(led_count(&m, 2), 6);
}
END_TEST

START_TEST(last_voter_moves_off_a_removed_node)
{
    struct model m;
    model_init(&m, 2, 4);
    model_settle(&m, 100);
    m.node[0].is_removed = true;
    model_settle(&m, 100);
    for (size_t i = 0; i < m.ranges; i++) {
        ck_assert_uint_eq(m.range[i].member_count, 1);
        ck_assert(uuid_eq(&m.range[i].leader, &m.node[1].node));
    }
}
END_TEST

START_TEST(dead_node_does_not_reduce_the_voter_count)
{
    struct model m;
    model_init(&m, 3, 3);
    model_settle(&m, 100);
    m.node[2].is_live = false;
    m.node[2].dead_usec = 100 * USEC_SEC; /* and there is no spare node */
    model_elect(&m);
    model_settle(&m, 10);
    for (size_t i = 0; i < m.ranges; i++)
        ck_assert_uint_eq(model_voters(&m.range[i]), 3);
    m.node[2].is_removed = true; /* an operator removes it: then two nodes have one voter */
    model_settle(&m, 10);
    for (size_t i = 0; i < m.ranges; i++)
        ck_assert_uint_eq(model_voters(&m.range[i]), 1);
    model_init(&m, 5, 3);
    m.rule.voter_count = 5;
    model_settle(&m, 200);
    m.node[3].is_live = m.node[4].is_live = false;
    m.node[3].dead_usec = m.node[4].dead_usec = 100 * USEC_SEC;
    model_elect(&m);
    model_settle(&m, 100);
    for (size_t i = 0; i < m.ranges; i++) /* three live voters are better than three of five */
        ck_assert_uint_eq(model_voters(&m.range[i]), 3);
}
END_TEST

START_TEST(restart_moves_no_replicas)
{
    struct model m;
    model_init(&m, 5, RANGES);
    m.rule.learner_count = _i;
    model_settle(&m, 400);
    for (size_t i = 0; i < m.nodes; i++) {
        m.node[i].is_draining = true;
        model_settle(&m, 100); /* leaders move */
        struct model before = m;
        m.node[i] = (struct balance_node){.node = model_node_id(i), .dead_usec = 30 * USEC_SEC};
        model_elect(&m);
        model_settle(&m, 100);
        m.node[i] = (struct balance_node){.node = model_node_id(i), .is_live = true};
        model_elect(&m);
        model_settle(&m, 100);
        for (size_t k = 0; k < m.ranges; k++) {
            ck_assert_uint_eq(m.range[k].member_count, before.range[k].member_count);
            for (unsigned j = 0; j < m.range[k].member_count; j++)
                ck_assert(uuid_eq(&m.range[k].member[j].node, &before.range[k].member[j].node));
        }
    }
    model_check_even(&m);
}
END_TEST

START_TEST(small_idle_adjacent_ranges_merge)
{
    struct model m;
    struct balance_step s[BALANCE_STEP_MAX];
    model_init(&m, 1, 2);
    m.rule.merge_bytes = 1000;
    m.rule.merge_rate = 10;
    m.rule.split_bytes = 4000;
    m.range[0].bounds = (struct range_bounds){.start = STR(""), .end = STR("m")};
    m.range[1].bounds = (struct range_bounds){.start = STR("m"), .end = STR(""), .is_open = true};
    m.range[0].bytes = m.range[1].bytes = 500;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 1);
    ck_assert_int_eq(s->action, BALANCE_DO_MERGE);
    ck_assert(range_id_eq(s->id, m.range[0].id) && range_id_eq(s->neighbour, m.range[1].id));
    m.range[1].bytes = 501;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 0);
    m.range[1].bytes = 0;
    m.range[1].rate = 11;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 0);
    m.range[1].rate = 0;
    m.rule.merge_bytes = 1u << 30; /* a rule that would undo every split */
    m.range[0].bytes = 2001;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 0);
    m.rule.is_off[BALANCE_MERGE] = true;
    m.range[0].bytes = 0;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 0);
}
END_TEST

/* One node is being removed. While its successor for a range catches up on another node, that
 * node is being removed as well. */
START_TEST(learner_on_a_removed_node_does_not_block_its_replacement)
{
    struct model m;
    model_init(&m, 5, 1);
    model_member_put(&m.range[0], model_node_id(1), true);
    model_member_put(&m.range[0], model_node_id(2), true);
    model_member_put(&m.range[0], model_node_id(4), false);
    m.node[2].is_removed = true;
    m.node[4].is_removed = true;
    model_settle(&m, 100);
    ck_assert_uint_eq(m.range[0].member_count, 3);
    for (unsigned i = 0; i < m.range[0].member_count; i++) {
        ck_assert(m.range[0].member[i].is_voter);
        ck_assert(model_is_usable(&m, m.range[0].member[i].node.b[0] - 1U));
    }
}
END_TEST

/* A learner on a drained node cannot be promoted, so it does not replace the learner that is
 * needed. */
START_TEST(learner_on_a_drained_node_is_not_promoted)
{
    struct model m;
    model_init(&m, 4, 1);
    m.rule.voter_count = 1;
    m.rule.learner_count = 1;
    model_member_put(&m.range[0], model_node_id(1), false);
    m.node[0].is_removed = true;
    m.node[1].is_draining = true;
    model_settle(&m, 100);
    ck_assert(model_is_usable(&m, m.range[0].leader.b[0] - 1U));
    for (unsigned i = 0; i < m.range[0].member_count; i++)
        ck_assert_uint_ne(m.range[0].member[i].node.b[0], 1);
}
END_TEST

/* The node of the leader is being removed, and the nodes of the other voters are drained. One of
 * these must lead. */
START_TEST(removed_leader_is_succeeded_by_a_drained_voter)
{
    struct model m;
    model_init(&m, 5, 1);
    model_member_put(&m.range[0], model_node_id(1), true);
    model_member_put(&m.range[0], model_node_id(2), true);
    m.node[0].is_removed = true;
    m.node[1].is_draining = true;
    m.node[2].is_draining = true;
    model_settle(&m, 100);
    ck_assert_uint_eq(model_voters(&m.range[0]), 3);
    ck_assert(model_is_usable(&m, m.range[0].leader.b[0] - 1U));
    for (unsigned i = 0; i < m.range[0].member_count; i++)
        ck_assert_uint_ne(m.range[0].member[i].node.b[0], 1);
}
END_TEST

/* Two of five nodes are being removed while two others are dead for a moment. The remaining node
 * and two dead ones would have no quorum. The change is made when the two are back. */
START_TEST(voters_stay_while_their_removal_would_lose_the_quorum)
{
    struct model m;
    model_init(&m, 5, 2);
    m.rule.voter_count = 5;
    model_settle(&m, 100);
    for (size_t i = 3; i < 5; i++)
        m.node[i] = (struct balance_node){.node = model_node_id(i), .dead_usec = USEC_SEC};
    model_elect(&m);
    m.node[1].is_removed = m.node[2].is_removed = true;
    model_settle(&m, 100);
    for (size_t i = 0; i < m.ranges; i++)
        ck_assert_uint_eq(model_voters(&m.range[i]), 5);
    for (size_t i = 3; i < 5; i++)
        m.node[i] = (struct balance_node){.node = model_node_id(i), .is_live = true};
    model_elect(&m);
    model_settle(&m, 100);
    for (size_t i = 0; i < m.ranges; i++) {
        ck_assert_uint_eq(m.range[i].member_count, 3);
        for (unsigned k = 0; k < 3; k++)
            ck_assert(model_is_usable(&m, m.range[i].member[k].node.b[0] - 1U));
    }
}
END_TEST

/* The third voter is dead, so the quorum needs the second one, even if it does not answer at
 * present. */
START_TEST(unresponsive_voter_stays_while_another_is_dead)
{
    struct model m;
    model_init(&m, 3, 1);
    model_settle(&m, 100);
    struct range_descriptor *d = &m.range[0];
    size_t silent = 0;
    while (uuid_eq(&d->member[silent].node, &d->leader))
        silent++;
    for (unsigned k = 0; k < d->member_count; k++)
        if (k != silent && !uuid_eq(&d->member[k].node, &d->leader)) {
            struct balance_node *away = &m.node[d->member[k].node.b[0] - 1];
            away->is_live = false;
            away->dead_usec = USEC_SEC;
        }
    model_elect(&m);
    d->member[silent].is_current = false;
    d->member[silent].silent_ms = 16000;
    model_settle(&m, 0);
    ck_assert_uint_eq(model_voters(d), 3);
}
END_TEST

/* A filter with many receivers is split off as long as that is possible, and not merged back. */
START_TEST(hot_filter_gets_its_own_range)
{
    struct model m;
    struct balance_step s[BALANCE_STEP_MAX];
    model_init(&m, 1, 2);
    m.rule.merge_bytes = 1000;
    m.range[0].bounds = (struct range_bounds){.start = STR(""), .end = STR("m")};
    m.range[1].bounds = (struct range_bounds){.start = STR("m"), .end = STR(""), .is_open = true};
    m.range[1].fanout = 101;
    m.range[1].has_hotspot = true;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 1);
    ck_assert_int_eq(s->action, BALANCE_DO_MERGE); /* splits by fan-out are disabled */
    m.rule.split_fanout = 101;
    ck_assert_uint_eq(model_next_steps(&m, 0, s),
                      0); /* the largest possible number; too many to merge */
    m.rule.split_fanout = 100;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 1);
    ck_assert_int_eq(s->action, BALANCE_DO_SPLIT);
    ck_assert(s->is_beside_hotspot && range_id_eq(s->id, m.range[1].id));
    m.range[1].has_hotspot = false;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 0);
    m.rule.split_bytes = 10;
    m.range[1].bytes = 11;
    m.range[1].has_hotspot = true;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 1);
    ck_assert_int_eq(s->action, BALANCE_DO_SPLIT);
    ck_assert(!s->is_beside_hotspot); /* split in the middle, because the range is also too large */
}
END_TEST

Suite *suite_balance(void)
{
    Suite *s = suite_create("balance");
    TCase *t = tcase_create("balancers");
    tcase_add_test(t, voters_grow_from_one_to_three);
    tcase_add_loop_test(t, two_remaining_nodes_keep_their_copies, 0, 3);
    tcase_add_test(t, second_learner_is_added_after_a_split);
    tcase_add_test(t, dead_voter_is_replaced_after_the_grace_period);
    tcase_add_test(t, dead_voter_stays_during_the_grace_period);
    tcase_add_test(t, all_other_nodes_get_learners);
    tcase_add_test(t, missing_replica_on_a_live_node_is_replaced);
    tcase_add_loop_test(t, silent_voter_stays_until_another_node_votes, 0, 2);
    tcase_add_loop_test(t, silent_voter_without_a_replacement_costs_no_copy, 0, 2);
    tcase_add_test(t, draining_node_transfers_its_leaders);
    tcase_add_test(t, suspect_node_gets_no_leadership);
    tcase_add_test(t, arbiter_leads_only_if_no_server_can);
    tcase_add_test(t, arbiter_that_has_survived_alone_gives_the_only_vote_to_a_new_server);
    tcase_add_test(t, last_voter_moves_off_a_removed_node);
    tcase_add_test(t, dead_node_does_not_reduce_the_voter_count);
    tcase_add_loop_test(t, chronic_node_keeps_only_votes_that_no_other_can_take, 0, 12);
    tcase_add_loop_test(t, restart_moves_no_replicas, -1, 2);
    tcase_add_test(t, small_idle_adjacent_ranges_merge);
    tcase_add_test(t, learner_on_a_removed_node_does_not_block_its_replacement);
    tcase_add_test(t, learner_on_a_drained_node_is_not_promoted);
    tcase_add_test(t, removed_leader_is_succeeded_by_a_drained_voter);
    tcase_add_test(t, hot_filter_gets_its_own_range);
    tcase_add_test(t, voters_stay_while_their_removal_would_lose_the_quorum);
    tcase_add_test(t, unresponsive_voter_stays_while_another_is_dead);
    suite_add_tcase(s, t);
    return s;
}
