/* The stores: routes.  SPDX-License-Identifier: Apache-2.0 */
#include "stores/routes/late_priv.h"
#include "unit/mqtt-stores/stores/node.h"

START_TEST(route_matches_after_its_acknowledgement)
{
    struct answer a;
    struct stores_route r = {.tenant = TENANT, .filter = STR("a/+")};
    CALL_AND_WAIT(a, stores_route_add(client[1], &r, answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    ck_assert_uint_eq(match_count(STR("a/b")), 1);
    ck_assert_uint_eq(match_count(STR("b/b")), 0);
    CALL_AND_WAIT(a, stores_route_del(client[0], &r, answer_done, &a));
    ck_assert_uint_eq(match_count(STR("a/b")), 0);
}
END_TEST

/* A worker subscribes and disconnects at once. The publishers of its node wait for the addition. */
START_TEST(addition_does_not_wait_for_a_route_that_is_removed)
{
    struct answer added = {0}, removed;
    struct stores_route r = {.tenant = TENANT, .filter = STR("a/+"), .group = STR("g")};
    stores_route_add(client[_i], &r, answer_done, &added);
    CALL_AND_WAIT(removed, stores_route_del(client[_i], &r, answer_done, &removed));
    ck_assert_int_eq(removed.outcome, OUTCOME_OK);
    ck_assert(added.is_done);
    ck_assert_int_eq(added.outcome, OUTCOME_OK);
    ck_assert_uint_eq(match_count(STR("a/b")), 0);
}
END_TEST

static uint64_t route_count(void)
{
    return dist_index_tenant_size(stores_index(stores), TENANT);
}

static struct dist_route route_of(const struct stores_session *s, struct str filter)
{
    struct dist_route route;
    ck_assert(stores_route_of_sub(&(struct inbox_ref){s->tenant, s->client, s->incarnation, 0},
                                  &(struct inbox_sub){.filter = filter}, &route));
    route.incarnation = 1;
    return route;
}

/* Two additions arrive late. The session has meanwhile unsubscribed from one of the filters. */
START_TEST(late_route_stays_only_with_its_subscription)
{
    struct answer a;
    struct stores_session s = attach(1, false, &a);
    struct stores_sub kept = {.options = 1};
    ck_assert_int_eq(codec_topic_filter_parse(STR("kept"), NULL, &kept.filter), 0);
    CALL_AND_WAIT(a, stores_sub(client[1], &s, &kept, answer_done, &a));

    /* Replace the route of this subscription by an old one, which a wrong check would remove. */
    struct dist_route kept_route = route_of(&s, STR("kept")),
                      ended_route = route_of(&s, STR("ended"));
    kept_route.incarnation = UINT64_MAX;
    CALL_AND_WAIT(a, stores_dist_route_del(client[1], &kept_route, answer_done, &a));
    kept_route.incarnation = 1;
    CALL_AND_WAIT(a, stores_dist_route_add(client[1], &kept_route, answer_done, &a));
    CALL_AND_WAIT(a, stores_dist_route_add(client[1], &ended_route, answer_done, &a));
    ck_assert_uint_eq(route_count(), 2);

    stores_late_route_check(client[1], &kept_route, STR("kept"));
    stores_late_route_check(client[1], &ended_route, STR("ended"));
    for (usec_t end = net_clock_now() + WAIT_USEC; match_count(STR("ended")) > 0; turn())
        ck_assert(net_clock_now() < end);
    ck_assert_uint_eq(match_count(STR("kept")), 1);
}
END_TEST

/* Each turn of a loop applies what has been proposed in the turn before. */
START_TEST(routes_of_an_ended_session_go_in_several_turns)
{
    enum { COUNT = 2000 };
    struct answer a;
    struct stores_session s = attach(1, false, &a);
    for (unsigned i = 0; i < COUNT; i++) {
        char text[1024];
        struct stores_sub sub = {.options = 1, .sub_max = COUNT};
        snprintf(text, sizeof text, "%01000u", i);
        ck_assert_int_eq(codec_topic_filter_parse(str_of(text), NULL, &sub.filter), 0);
        CALL_AND_WAIT(a, stores_sub(client[1], &s, &sub, answer_done, &a));
    }
    ck_assert_uint_eq(route_count(), COUNT);

    stores_delete_session(client[1], &s, NULL, NULL);
    usec_t end = net_clock_now() + WAIT_USEC;
    for (uint64_t count = COUNT; count > 0; count = route_count()) {
        ck_assert(net_clock_now() < end);
        turn();
        ck_assert_uint_lt(count - route_count(), COUNT / 2);
    }
}
END_TEST

/* As when a clean session ends with many filters, and another one subscribes to one of them. */
START_TEST(removal_in_a_long_turn_waits_and_spares_a_later_route)
{
    struct answer added, removed = {0};
    struct stores_route r = {.tenant = TENANT, .filter = STR("a/+")};
    CALL_AND_WAIT(added, stores_route_add(client[0], &r, answer_done, &added));

    while (!net_loop_is_turn_long(loop[0]))
        (void)net_clock_now();
    stores_route_del(client[0], &r, answer_done, &removed);
    ck_assert(!list_empty(&client[0]->postponed));

    CALL_AND_WAIT(added, stores_route_add(client[0], &r, answer_done, &added));
    wait_for(&removed);
    ck_assert_int_eq(removed.outcome, OUTCOME_OK);
    ck_assert_uint_eq(match_count(STR("a/b")), 1);
}
END_TEST

TCase *test_case_routes(void)
{
    TCase *t = tcase_create("routes");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, route_matches_after_its_acknowledgement);
    tcase_add_loop_test(t, addition_does_not_wait_for_a_route_that_is_removed, 0, 2);
    tcase_add_test(t, late_route_stays_only_with_its_subscription);
    tcase_add_test(t, routes_of_an_ended_session_go_in_several_turns);
    tcase_add_test(t, removal_in_a_long_turn_waits_and_spares_a_later_route);
    return t;
}
