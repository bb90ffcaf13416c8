/* The predefined policy for splits, and moves by load.
 * SPDX-License-Identifier: Apache-2.0 */
#include "balance/rule.h"
#include "base/rng.h"
#include "support/chance.h"
#include "unit/base-kv/balance/model.h"
#include "unit/base-kv/balance/suites.h"

#define HEAVY (BALANCE_BUSY_LOAD * 8)

/* One range with this load, on nodes with so many event loops. */
static void init_loaded(struct model *m, size_t nodes, unsigned loops, uint64_t load)
{
    model_init(m, nodes, 1);
    m->rule.is_automatic = true;
    for (size_t i = 0; i < nodes; i++)
        m->node[i].loop_count = loops;
    model_settle(m, 10);
    m->range[0].load = load;
    m->range[0].can_share_load = true;
}

/* The load of the busiest node, in percent of the mean. */
static uint64_t busiest_percent(const struct model *m)
{
    uint64_t load[NODES] = {0}, sum = 0, most = 0;
    for (const struct range_descriptor *d = m->range; d < m->range + m->ranges; d++) {
        load[d->leader.b[0] - 1] += d->load;
        for (unsigned k = 0; k < d->member_count; k++)
            load[d->member[k].node.b[0] - 1] += d->load;
    }
    for (size_t i = 0; i < m->nodes; i++) {
        sum += load[i];
        most = load[i] > most ? load[i] : most;
    }
    return most * m->nodes * 100 / sum;
}

START_TEST(busy_store_gets_the_ranges_that_its_nodes_and_loops_can_use)
{
    static const struct {
        unsigned nodes, loops;
        int learners;
        uint64_t load;
        size_t ranges;
    } cases[] = {
        {3, 2, 0, 0, 1},     {7, 8, 0, BALANCE_BUSY_LOAD - 1, 1},
        {1, 1, 0, HEAVY, 1}, {1, 4, 0, HEAVY, 4},
        {3, 2, 0, HEAVY, 3}, {3, 12, 0, HEAVY, 12},
        {7, 2, 0, HEAVY, 7}, {7, 2, -1, HEAVY, 2},
    };
    struct model m;
    init_loaded(&m, cases[_i].nodes, cases[_i].loops, cases[_i].load);
    m.rule.learner_count = cases[_i].learners;
    model_settle(&m, 200);
    ck_assert_uint_eq(m.ranges, cases[_i].ranges);
    if (m.ranges > 1 && cases[_i].learners == 0)
        ck_assert_uint_le(busiest_percent(&m), 101);
}
END_TEST

START_TEST(new_nodes_get_their_share)
{
    struct model m;
    init_loaded(&m, 3, 2, HEAVY);
    model_settle(&m, 100);
    for (; m.nodes < 6; m.nodes++)
        m.node[m.nodes] =
            (struct balance_node){.node = model_node_id(m.nodes), .is_live = true, .loop_count = 2};
    model_settle(&m, 100);
    ck_assert_uint_eq(m.ranges, 6);
    ck_assert_uint_le(busiest_percent(&m), 101);
}
END_TEST

START_TEST(range_without_a_split_key_is_left_alone)
{
    struct model m;
    struct balance_step s[BALANCE_STEP_MAX];
    init_loaded(&m, 3, 2, HEAVY);
    m.range[0].bytes = 2 * BALANCE_RANGE_BYTES_MAX;
    m.range[0].can_share_load = m.range[0].has_middle = false;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 0);
    m.range[0].has_middle = true;
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 1);
    ck_assert(s->action == BALANCE_DO_SPLIT && s->part_count == 0);
}
END_TEST

START_TEST(limits_of_an_operator_replace_the_policy)
{
    static const struct {
        const char *text;
        bool is_automatic;
    } cases[] = {
        {"{\"disable\":false}", true},
        {"{\"automatic\":false}", false},
        {"{\"maxCommandsPerSecond\":900000}", false},
        /* as a released version stores it */
        {"{\"disable\":false,\"maxBytesPerRange\":0,\"maxCommandsPerSecond\":0,"
         "\"maxFanoutPerRange\":0}",
         false},
        {"{\"automatic\":true,\"maxFanoutPerRange\":5}", true},
        {"{\"maxFanoutPerRange\":5,\"automatic\":true}", true},
    };
    struct model m;
    char why[BALANCE_RULE_WHY_MAX];
    struct buf stored = {0};
    init_loaded(&m, 3, 2, HEAVY);
    struct balance_rule changed = m.rule;
    ck_assert_int_eq(balance_rule_put(&changed, BALANCE_SPLIT, str_of(cases[_i].text), why), 0);
    balance_rule_print(&changed, BALANCE_SPLIT, &stored);
    ck_assert_int_eq(balance_rule_put(&m.rule, BALANCE_SPLIT, buf_str(&stored), why), 0);
    model_settle(&m, 100);
    ck_assert_uint_eq(m.ranges, cases[_i].is_automatic ? 3 : 1);
    buf_deinit(&stored);
}
END_TEST

/* The counts are even, but the ranges with load are those of the first node. */
START_TEST(load_moves_although_the_counts_are_even)
{
    struct model m;
    model_init(&m, 6, RANGES);
    model_settle(&m, 400);
    for (struct range_descriptor *d = m.range; d < m.range + m.ranges; d++)
        for (unsigned k = 0; k < d->member_count; k++)
            d->load += d->member[k].node.b[0] == 1 ? BALANCE_BUSY_LOAD : 0;
    ck_assert_uint_ge(busiest_percent(&m), 200);
    model_settle(&m, 100);
    ck_assert_uint_le(busiest_percent(&m), 100);
}
END_TEST

/* Another range changes its members meanwhile, which delays only new moves. */
START_TEST(move_that_has_begun_is_finished)
{
    struct model m;
    struct balance_step s[BALANCE_STEP_MAX];
    model_init(&m, 3, 2);
    m.rule.is_off[BALANCE_LEADER] = true;
    model_settle(&m, 10);
    m.node[m.nodes++] = (struct balance_node){.node = model_node_id(3), .is_live = true};
    ck_assert_uint_eq(model_next_steps(&m, 0, s), 1);
    model_apply_step(&m, s);
    struct range_descriptor *moving = &m.range[s->id.id];
    m.range[1 - s->id.id].is_joint = true;
    model_settle(&m, 1);
    unsigned votes[NODES], leads[NODES];
    model_counts(&m, votes, leads);
    ck_assert(moving->member_count == 3 && votes[3] == 1);
}
END_TEST

/* All nodes decide on the same view, and some commands fail. */
START_TEST(random_loads_reach_a_fixed_point)
{
    struct rng rng;
    struct model m;
    rng_init(&rng, (uint64_t)_i);
    model_init(&m, 3 + rng_below(&rng, NODES - 2), 1 + rng_below(&rng, RANGES));
    m.rule.learner_count = rng_chance(&rng, 200000) ? -1 : 0;
    for (size_t i = 0; i < m.nodes; i++) {
        m.node[i].leads_before = (unsigned)rng_below(&rng, 5);
        m.node[i].votes_before = (unsigned)rng_below(&rng, 9);
    }
    for (size_t i = 0; i < m.ranges; i++)
        m.range[i].load = rng_below(&rng, 3) * rng_below(&rng, BALANCE_BUSY_LOAD / 2);
    for (unsigned round = 0, count = 1; count > 0; round++) {
        struct model view = m;
        count = 0;
        for (size_t i = 0; i < m.nodes; i++) {
            struct balance_step s[BALANCE_STEP_MAX];
            unsigned n = model_next_steps(&view, i, s);
            count += n;
            for (unsigned k = 0; k < n; k++)
                if (!rng_chance(&rng, 200000))
                    model_apply_step(&m, &s[k]);
        }
        ck_assert_uint_le(round, 400);
    }
}
END_TEST

Suite *suite_load(void)
{
    Suite *s = suite_create("load");
    TCase *t = tcase_create("load");
    tcase_add_loop_test(t, busy_store_gets_the_ranges_that_its_nodes_and_loops_can_use, 0, 8);
    tcase_add_test(t, new_nodes_get_their_share);
    tcase_add_test(t, range_without_a_split_key_is_left_alone);
    tcase_add_loop_test(t, limits_of_an_operator_replace_the_policy, 0, 6);
    tcase_add_test(t, load_moves_although_the_counts_are_even);
    tcase_add_test(t, move_that_has_begun_is_finished);
    tcase_add_loop_test(t, random_loads_reach_a_fixed_point, 0, TEST_REPEATS(600));
    suite_add_tcase(s, t);
    return s;
}
