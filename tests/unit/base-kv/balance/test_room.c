/* Splits and moves need a reason and room.  SPDX-License-Identifier: Apache-2.0 */
#include "base/rng.h"
#include "unit/base-kv/balance/model.h"
#include "unit/base-kv/balance/suites.h"

#define STEPS_MAX 2000
#define MIB (UINT64_C(1) << 20)
#define FIRMWARE (640 * MIB)

static void cluster_init(struct model *m, size_t nodes, size_t ranges)
{
    static const char keys[] = " @`p";
    model_init(m, nodes, ranges);
    m->rule.is_automatic = true;
    for (size_t i = 1; i < ranges; i++) {
        m->range[i].id.id = range_id_mark_automatic(i);
        m->range[i].bounds.start = m->range[i - 1].bounds.end = str_view(keys + i - 1, 1);
        m->range[i - 1].bounds.is_open = false;
    }
    model_settle(m, STEPS_MAX);
}

static void publish(struct model *m, uint64_t divisible_bytes, uint64_t common_bytes)
{
    for (size_t i = 0; i < m->ranges; i++) {
        m->range[i].bytes += divisible_bytes / m->ranges + common_bytes;
        m->range[i].common_bytes += common_bytes;
    }
}

static void add_node(struct model *m, uint64_t budget, uint64_t zone)
{
    m->node[m->nodes] =
        (struct balance_node){.node = model_node_id(m->nodes), .is_live = true, .zone = zone};
    m->budget[m->nodes++] = budget;
}

START_TEST(split_must_divide_the_size)
{
    static const struct {
        uint64_t divisible, common, arriving, skew, ranges;
    } cases[] = {
        {600 * MIB, 100 * MIB, 0, 0, 2},
        {MIB, FIRMWARE, 0, 0, 1},
        {600 * MIB, 0, FIRMWARE, 0, 1},
        {600 * MIB, 0, 0, 590 * MIB, 1}, /* one giant queue */
    };
    struct model m;
    cluster_init(&m, 3, 1);
    publish(&m, cases[_i].divisible, cases[_i].common);
    m.range[0].new_common_bytes = cases[_i].arriving;
    m.range[0].middle_skew = cases[_i].skew;

    model_settle(&m, STEPS_MAX);
    ck_assert_uint_eq(m.ranges, cases[_i].ranges);
}
END_TEST

START_TEST(splits_end_at_the_limit_of_replicas)
{
    struct model m;
    cluster_init(&m, 3, 1);
    publish(&m, 4000 * MIB, 0);
    m.rule.replica_max = 3;
    model_settle(&m, STEPS_MAX);
    ck_assert_uint_eq(m.ranges, 3);

    m.rule.replica_max = 0;
    model_settle(&m, STEPS_MAX);
    ck_assert_uint_gt(m.ranges, 3);
}
END_TEST

START_TEST(simultaneous_splits_need_room_on_each_member)
{
    struct model m;
    cluster_init(&m, 3, 3);
    publish(&m, 1800 * MIB, 100 * MIB);
    m.budget[2] = model_used_bytes(&m, 2) + 250 * MIB;
    model_settle_at_once(&m, 0);

    m.budget[2] *= 2;
    model_settle_at_once(&m, STEPS_MAX);
    ck_assert_uint_eq(m.ranges, 6);
}
END_TEST

START_TEST(new_node_gets_only_what_fits)
{
    struct model m;
    cluster_init(&m, 3, 5);
    publish(&m, 2000 * MIB, 0);
    add_node(&m, 900 * MIB, /*zone=*/(uint64_t)_i);

    model_settle_at_once(&m, STEPS_MAX);
    ck_assert_uint_eq(model_used_bytes(&m, 3), 800 * MIB);
}
END_TEST

START_TEST(lost_replica_prefers_room_but_does_not_wait_for_it)
{
    struct model m;
    cluster_init(&m, 3, 1);
    publish(&m, 0, FIRMWARE);
    add_node(&m, MIB, 0);
    if (_i == 1)
        add_node(&m, 2 * FIRMWARE, 0);
    m.node[2].is_live = false;
    m.node[2].dead_usec = m.rule.dead_usec;
    model_elect(&m);

    model_settle(&m, STEPS_MAX);
    ck_assert_uint_eq(model_used_bytes(&m, m.nodes - 1), FIRMWARE);
}
END_TEST

START_TEST(copies_merge_after_the_upgrade)
{
    struct model m;
    cluster_init(&m, (size_t)_i, 5);
    publish(&m, 0, FIRMWARE);
    m.range[2].bytes = m.range[2].common_bytes = 0; /* its bucket has no receiver */
    model_settle(&m, STEPS_MAX);
    ck_assert_uint_eq(m.ranges, 1);
    ck_assert_uint_eq(m.range[0].bytes, FIRMWARE);
}
END_TEST

static void settle_within_budget(struct model *m)
{
    const struct model before = *m;
    model_settle_at_once(m, STEPS_MAX);
    for (size_t i = 0; i < m->nodes; i++)
        ck_assert_uint_le(model_used_bytes(m, i),
                          usec_max(m->budget[i], model_used_bytes(&before, i)));
}

START_TEST(growth_ends_when_the_publishers_stop)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct model m;
        struct rng rng;
        rng_init(&rng, seed);
        cluster_init(&m, 3 + rng_below(&rng, 3), 1);
        for (size_t i = 0; i < m.nodes; i++)
            m.budget[i] = (500 + rng_below(&rng, 8000)) * MIB;
        m.range[0].load = rng_below(&rng, 2) * 2 * BALANCE_BUSY_LOAD;
        m.range[0].can_share_load = true;

        uint64_t divisible_max = 500 * MIB >> rng_below(&rng, 6);
        for (unsigned round = 0; round < 4; round++) {
            uint64_t common_bytes = rng_below(&rng, FIRMWARE / 2);
            publish(&m, rng_below(&rng, divisible_max), common_bytes);
            settle_within_budget(&m);
        }

        for (size_t i = 0; i < m.ranges; i++)
            m.range[i].load = 0;
        size_t ranges = m.ranges;
        settle_within_budget(&m);
        ck_assert_uint_le(m.ranges, ranges);
    }
}
END_TEST

Suite *suite_room(void)
{
    Suite *s = suite_create("room");
    TCase *t = tcase_create("all");
    tcase_add_loop_test(t, split_must_divide_the_size, 0, 4);
    tcase_add_test(t, splits_end_at_the_limit_of_replicas);
    tcase_add_test(t, simultaneous_splits_need_room_on_each_member);
    tcase_add_loop_test(t, new_node_gets_only_what_fits, 0, 2);
    tcase_add_loop_test(t, lost_replica_prefers_room_but_does_not_wait_for_it, 0, 2);
    tcase_add_loop_test(t, copies_merge_after_the_upgrade, 1, NODES + 1);
    tcase_add_test(t, growth_ends_when_the_publishers_stop);
    suite_add_tcase(s, t);
    return s;
}
