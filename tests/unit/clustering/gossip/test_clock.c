/* How members agree on a time.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/unit.h"

#include "gossip/clock.h"

#define SEC ((int64_t)USEC_SEC)
#define YEAR (365 * 86400 * SEC)

#define STARTING GOSSIP_CLOCK_STARTING
#define SETTLED GOSSIP_CLOCK_SETTLED

/* A node that starts at offset 0 receives these times. */
static const struct {
    const char *what;
    struct gossip_clock_sample sample[4];
    size_t n;
    int64_t want;
    bool is_settled;
} start[] = {
    {"nobody", {{GOSSIP_CLOCK_UNKNOWN, 0}}, 0, 0, false},
    {"of two that start: the earlier one", {{STARTING, YEAR}}, 1, 0, false},
    {"the same, seen by the other", {{STARTING, -YEAR}}, 1, -YEAR, false},
    {"of three: the middle one", {{STARTING, YEAR}, {STARTING, 5 * SEC}}, 2, 5 * SEC, false},
    {"one that serves decides",
     {{STARTING, -YEAR}, {STARTING, -YEAR}, {SETTLED, 9 * SEC}},
     3,
     9 * SEC,
     true},
    {"not heard yet", {{GOSSIP_CLOCK_UNKNOWN, YEAR}, {GOSSIP_CLOCK_UNKNOWN, YEAR}}, 2, 0, false},
};

START_TEST(test_starting_nodes_agree_on_a_time)
{
    struct gossip_clock c = {0};
    struct gossip_clock_sample sample[5];
    memcpy(sample, start[_i].sample, sizeof start[_i].sample);
    ck_assert_msg(gossip_clock_adjust(&c, USEC_SEC, sample, start[_i].n) == start[_i].want, "%s",
                  start[_i].what);
    ck_assert_int_eq(c.offset, start[_i].want);
    ck_assert_int_eq(c.is_settled, start[_i].is_settled);
}
END_TEST

/* Adjusts the clock once per second, always with the same samples. Returns the sum of the steps. */
static int64_t adjust_for(struct gossip_clock *c, unsigned seconds,
                          const struct gossip_clock_sample *others, size_t n)
{
    int64_t stepped = 0;
    for (unsigned i = 0; i < seconds; i++) {
        struct gossip_clock_sample sample[5];
        memcpy(sample, others, n * sizeof *sample);
        stepped += gossip_clock_adjust(c, (100 + i) * USEC_SEC, sample, n);
    }
    return stepped;
}

START_TEST(test_starting_nodes_do_not_change_the_time)
{
    struct gossip_clock c = {.is_settled = true};
    const struct gossip_clock_sample others[] = {
        {STARTING, YEAR}, {STARTING, -YEAR}, {STARTING, YEAR}};
    ck_assert_int_eq(adjust_for(&c, 60, others, 3), 0);
    ck_assert_int_eq(c.offset, 0);
}
END_TEST

/* Like a virtual machine that was paused for an hour: its steady clock stood still. */
START_TEST(test_paused_node_returns_to_the_cluster_time)
{
    struct gossip_clock late = {.is_settled = true}, right = {.is_settled = true};
    const struct gossip_clock_sample ahead[] = {{SETTLED, 3600 * SEC}},
                                     behind[] = {{SETTLED, -3600 * SEC}};
    ck_assert_int_eq(adjust_for(&late, 4, ahead, 1), 0); /* it may be an old packet */
    ck_assert_int_eq(adjust_for(&late, 10, ahead, 1), 3600 * SEC);
    ck_assert_int_eq(adjust_for(&right, 60, behind, 1), 0);
}
END_TEST

START_TEST(test_small_differences_are_slewed)
{
    struct gossip_clock c = {.is_settled = true};
    const struct gossip_clock_sample others[] = {{SETTLED, SEC}, {SETTLED, SEC}};
    for (int64_t before = 0, i = 0; i < 60; i++, before = c.offset) {
        ck_assert_int_eq(adjust_for(&c, 1, others, 2), 0);
        ck_assert(c.offset >= before && c.offset - before < SEC / 10);
    }
    ck_assert_int_gt(c.offset, SEC * 8 / 10);
}
END_TEST

/* Two nodes have settled clocks. Their first packets were delayed while this process started. */
START_TEST(test_start_under_load_keeps_the_cluster_time)
{
    struct gossip_clock c = {0};
    const struct gossip_clock_sample late[] = {{SETTLED, -SEC}, {SETTLED, -SEC * 9 / 10}},
                                     right[] = {{SETTLED, 0}, {SETTLED, 0}};
    ck_assert_int_eq(adjust_for(&c, 1, late, 2), -SEC * 9 / 10);
    ck_assert_int_eq(adjust_for(&c, 1, right, 2), 0);
    ck_assert_int_eq(c.offset, 0);
}
END_TEST

/* The monotonic clock has leapt by a year. The answer differs from our time by this much. */
static const struct {
    int64_t answer, want;
} leap[] = {
    {0, 0},                 /* a real pause */
    {-SEC, 0},              /* the same; the answer has waited behind other packets */
    {-YEAR, -YEAR},         /* no time has passed */
    {-YEAR / 2, -YEAR / 2}, /* some has */
    {-50 * YEAR, -YEAR},    /* the other member has the wrong clock */
    {YEAR, 0},
};

START_TEST(test_another_member_judges_a_leap)
{
    struct gossip_clock c = {.is_settled = true, .leap = YEAR};
    struct gossip_clock_sample answer = {SETTLED, leap[_i].answer};
    ck_assert_int_eq(gossip_clock_resolve(&c, USEC_SEC, answer), leap[_i].want);
    ck_assert_int_eq(c.offset, leap[_i].want);
    ck_assert_uint_eq(c.leap, 0);
}
END_TEST

Suite *suite_clock(void)
{
    Suite *s = suite_create("clock");
    TCase *t = tcase_create("the time of the cluster");
    tcase_add_loop_test(t, test_starting_nodes_agree_on_a_time, 0, countof(start));
    tcase_add_test(t, test_starting_nodes_do_not_change_the_time);
    tcase_add_test(t, test_paused_node_returns_to_the_cluster_time);
    tcase_add_test(t, test_small_differences_are_slewed);
    tcase_add_test(t, test_start_under_load_keeps_the_cluster_time);
    tcase_add_loop_test(t, test_another_member_judges_a_leap, 0, countof(leap));
    suite_add_tcase(s, t);
    return s;
}
