/* When a wide route is worth having.  SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "broker/route/demand_priv.h"
#include "unit/mqtt-broker/broker/suites.h"

#define PATTERN 42

/* Returns how many filters it takes until the demand is high. */
static unsigned filters_until_high(struct broker_demand *d, usec_t now)
{
    unsigned count = 1;
    while (broker_demand_note_filter(d, PATTERN, now) != BROKER_DEMAND_HIGH)
        count++;
    return count;
}

START_TEST(rare_filters_get_no_wide_route)
{
    struct broker_demand *d = broker_demand_new();
    for (usec_t minute = 1; minute < 100; minute++)
        ck_assert_int_eq(broker_demand_note_filter(d, PATTERN, minute * 60 * USEC_SEC),
                         BROKER_DEMAND_LOW);
    broker_demand_free(d);
}
END_TEST

START_TEST(pattern_of_a_fleet_stands_out_among_those_that_come_once)
{
    struct broker_demand *d = broker_demand_new();
    for (uint64_t device = 1; device <= 200000; device++) {
        usec_t now = device * 100;
        ck_assert(broker_demand_note_filter(d, hash_u64(device), now) == BROKER_DEMAND_LOW);
        ck_assert(broker_demand_note_filter(d, PATTERN, now) == BROKER_DEMAND_HIGH || device < 10);
    }
    broker_demand_free(d);
}
END_TEST

START_TEST(filters_pay_for_the_unwanted_messages_of_their_pattern)
{
    struct broker_demand *d = broker_demand_new();
    ck_assert_uint_eq(filters_until_high(d, USEC_SEC), 8);

    /* On nine nodes, each reply also goes to eight that do not want it. */
    for (int request = 0; request < 1000; request++) {
        ck_assert(broker_demand_note_filter(d, PATTERN, USEC_SEC) == BROKER_DEMAND_HIGH);
        for (int i = 0; i < 8; i++)
            broker_demand_note_unwanted(d, PATTERN, 100, USEC_SEC);
    }

    for (int i = 0; i < 20; i++)
        broker_demand_note_unwanted(d, PATTERN, 1 << 20, USEC_SEC);
    ck_assert_int_eq(broker_demand_of(d, PATTERN), BROKER_DEMAND_HARMFUL);
    ck_assert_uint_gt(filters_until_high(d, 60 * USEC_SEC), 1000);
    broker_demand_free(d);
}
END_TEST

Suite *suite_demand(void)
{
    Suite *s = suite_create("demand");
    TCase *tc = tcase_create("demand");
    tcase_add_test(tc, rare_filters_get_no_wide_route);
    tcase_add_test(tc, pattern_of_a_fleet_stands_out_among_those_that_come_once);
    tcase_add_test(tc, filters_pay_for_the_unwanted_messages_of_their_pattern);
    suite_add_tcase(s, tc);
    return s;
}
