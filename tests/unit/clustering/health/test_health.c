/* Which nodes count as sick, and for how long.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/clustering/health/model.h"

#define SIZES 5
#define NOBODY NODES_MAX

static void start_calm(int variant)
{
    start(variant);
    run(12 * SEC);
}

/* Returns the time until node i is sick, or healthy. */
static usec_t time_until(unsigned i, bool sick)
{
    usec_t began = now;
    while (is_sick(i) != sick && now < began + 1000 * SEC)
        run(STEP);
    return now - began;
}

/* Node i has been sick without a break, and no other node ever was. */
static void assert_only_sick(unsigned i, enum health_symptom symptom)
{
    for (unsigned k = 0; k < node_count; k++) {
        ck_assert_uint_eq(node[k].health.sickness_count, k == i);
        ck_assert_int_eq(node[k].health.verdict.sickness, k == i ? symptom : HEALTH_NO_SYMPTOM);
    }
}

static void assert_nobody_sick_for(usec_t span)
{
    run(span);
    assert_only_sick(NOBODY, HEALTH_NO_SYMPTOM);
}

static void assert_text(unsigned i, const char *prefix)
{
    struct buf text = {0};
    health_sickness_format(&node[i].health, &text);
    ck_assert_msg(str_has_prefix(buf_str(&text), str_of(prefix)), "%.*s", STR_ARG(buf_str(&text)));
    buf_deinit(&text);
}

/* --- one node is worse */

START_TEST(hanging_disk_is_found_after_two_seconds)
{
    start_calm(_i);
    node[1].sync_usec = HANGS;
    ck_assert_uint_le(time_until(1, true), 2200 * MS);
    run(100 * SEC);
    assert_only_sick(1, HEALTH_DISK_HANGS);
    ck_assert(!node[1].health.verdict.is_unresponsive);
    assert_text(1, "sick: its disk hangs (delays of 10");
    node[1].sync_usec = 0;
    run(8 * SEC);
    assert_text(1, "recovering: its disk hung; it returns in ");
}
END_TEST

START_TEST(slow_disk_stays_sick_without_work)
{
    start_calm(_i);
    node[0].sync_usec = (usec_t)(120 + 150 * _i) * MS;
    ck_assert_uint_le(time_until(0, true), 7 * SEC);
    for (struct node *n = node; n < node + node_count; n++)
        n->is_idle = true;
    run(100 * SEC);
    assert_only_sick(0, HEALTH_DISK_SLOW);
}
END_TEST

START_TEST(hanging_disk_is_found_among_slow_ones)
{
    start_calm(_i);
    for (struct node *n = node; n < node + node_count; n++)
        n->sync_usec = SEC;
    run(20 * SEC);
    node[2].sync_usec = HANGS;
    ck_assert_uint_le(time_until(2, true), 5 * SEC);
}
END_TEST

START_TEST(lossy_node_is_found)
{
    static const unsigned percent[] = {5, 10, 20, 50};
    start_calm(_i);
    links_set(2, percent[_i % 4], 0);
    ck_assert_uint_le(time_until(2, true), 27 * SEC);
    run(100 * SEC);
    assert_only_sick(2, HEALTH_LINKS_SLOW);
    ck_assert(node[2].health.verdict.is_unresponsive);
    links_set(2, 0, 0);
    ck_assert_uint_le(time_until(2, false), HEALTH_HOLD_USEC + 11 * SEC);
}
END_TEST

START_TEST(busy_leader_with_delayed_links_is_found)
{
    start(_i);
    node[0].traffic_rate = 20 * MIB;
    run(12 * SEC);
    links_set(0, 0, (usec_t)(200 + 400 * _i) * MS);
    ck_assert_uint_le(time_until(0, true), 12 * SEC);
    run(60 * SEC);
    assert_only_sick(0, HEALTH_LINKS_SLOW);
}
END_TEST

START_TEST(one_end_of_a_lossy_link_yields)
{
    start_calm(_i);
    link_set(0, 1, 20, 0);
    ck_assert_uint_le(time_until(1, true), 27 * SEC);
    run(100 * SEC);
    assert_only_sick(1, HEALTH_LINKS_SLOW);
    assert_text(1, "sick: its network is slow or loses packets, most of all to node 01000000-");
}
END_TEST

/* A forwarder in front of its port loses packets. Its own probes take another way. */
START_TEST(node_with_lossy_incoming_connections_is_found)
{
    start_calm(_i);
    for (struct node *n = node; n < node + node_count; n++)
        n->call_loss_ppm[2] = 100000 * (1 + (unsigned)_i);
    ck_assert_uint_le(time_until(2, true), 27 * SEC);
    run(100 * SEC);
    assert_only_sick(2, HEALTH_LINKS_SLOW);

    for (struct node *n = node; n < node + node_count; n++)
        n->call_loss_ppm[2] = 0;
    ck_assert_uint_le(time_until(2, false), HEALTH_HOLD_USEC + 11 * SEC);
    run(60 * SEC);
    ck_assert_uint_eq(node[2].health.sickness_count, 1);
}
END_TEST

START_TEST(one_end_yields_if_only_the_calls_of_the_other_are_lossy)
{
    start_calm(_i);
    node[0].call_loss_ppm[1] = 400000;
    ck_assert_uint_le(time_until(1, true), 27 * SEC);
    run(100 * SEC);
    assert_only_sick(1, HEALTH_LINKS_SLOW);
}
END_TEST

/* Its own probes succeed, so it learns of the fault only from the reports. */
START_TEST(node_that_accepts_no_new_connection_is_found)
{
    start_calm(_i);
    for (struct node *n = node; n < node + node_count; n++)
        n->cannot_connect[1] = true;
    ck_assert_uint_le(time_until(1, true), 20 * SEC);
    run(100 * SEC);
    assert_only_sick(1, HEALTH_LINKS_SLOW);
    assert_text(1, "sick: its links to the other nodes do not work");
    ck_assert(!node[0].health.verdict.is_apart);

    for (struct node *n = node; n < node + node_count; n++)
        n->cannot_connect[1] = false;
    ck_assert_uint_le(time_until(1, false), HEALTH_HOLD_USEC + 6 * SEC);
}
END_TEST

START_TEST(both_ends_of_a_broken_link_are_apart)
{
    start_calm(_i);
    node[0].cannot_connect[2] = true;
    assert_nobody_sick_for(100 * SEC);
    for (unsigned i = 0; i < node_count; i++)
        ck_assert(node[i].health.verdict.is_apart == (i == 0 || i == 2));

    node[0].cannot_connect[2] = false;
    run(10 * SEC);
    ck_assert(!node[0].health.verdict.is_apart && !node[2].health.verdict.is_apart);
}
END_TEST

START_TEST(stuck_loop_is_unresponsive_only_if_it_lasts)
{
    start_calm(_i);
    node[1].stuck_since = now;
    ck_assert_uint_le(time_until(1, true), 2200 * MS);
    ck_assert(!node[1].health.verdict.is_unresponsive);
    run(3 * SEC);
    ck_assert(node[1].health.verdict.is_unresponsive);
    assert_only_sick(1, HEALTH_LOOP_HANGS);
}
END_TEST

START_TEST(process_that_keeps_pausing_is_found)
{
    usec_t pause = _i % 2 ? 2 * SEC : 600 * MS, period = _i % 2 ? 12 * SEC : SEC;
    start_calm(_i);
    for (usec_t end = now + 100 * SEC; now < end; run(period))
        node[0].paused_until = now + pause;
    assert_only_sick(0, HEALTH_LOOPS_SLOW);
}
END_TEST

START_TEST(two_of_five_nodes_are_sick)
{
    start_calm(2);
    node[0].sync_usec = HANGS;
    links_set(4, 20, 0);
    run(30 * SEC);
    for (unsigned i = 0; i < node_count; i++)
        ck_assert(is_sick(i) == (i == 0 || i == 4));
}
END_TEST

START_TEST(sickness_outlasts_the_death_of_a_peer_and_becomes_chronic)
{
    start_calm(0);
    node[0].sync_usec = 300 * MS;
    run(15 * SEC);
    ck_assert(!node[0].health.verdict.is_chronic);
    node[2].is_dead = true;
    run(15 * SEC);
    assert_only_sick(0, HEALTH_DISK_SLOW);
    ck_assert(node[0].health.verdict.is_chronic);
}
END_TEST

/* --- the hold */

static usec_t hold_after_a_hang(unsigned i)
{
    node[i].sync_usec = HANGS;
    run(10 * SEC);
    node[i].sync_usec = 0;
    return time_until(i, false);
}

START_TEST(each_relapse_doubles_the_hold)
{
    static const unsigned hold_sec[] = {15, 30, 60, 120, 240, 480, 960, 960};
    start_calm(0);
    for (size_t i = 0; i < countof(hold_sec); i++)
        ck_assert_uint_eq(hold_after_a_hang(0) / SEC, hold_sec[i]);
    run(1800 * SEC);
    ck_assert_uint_eq(hold_after_a_hang(0) / SEC, hold_sec[0]);
}
END_TEST

START_TEST(links_that_are_slow_again_at_once_are_found_sooner)
{
    usec_t took[2];
    start_calm(0);
    for (size_t i = 0; i < countof(took); i++) {
        links_set(0, 0, 800 * MS);
        took[i] = time_until(0, true);
        links_set(0, 0, 0);
        (void)time_until(0, false);
    }
    ck_assert_uint_lt(took[1], took[0] * 2 / 3);
}
END_TEST

START_TEST(hold_ends_when_another_node_fails)
{
    start_calm(0);
    node[0].sync_usec = 3 * SEC;
    run(2500 * MS);
    node[0].sync_usec = 0;
    run(6 * SEC);
    ck_assert(is_sick(0));
    node[1].is_dead = _i == 0;
    node[1].sync_usec = HANGS;
    ck_assert_uint_le(time_until(0, false), 2400 * MS);
    ck_assert(node[1].is_dead || is_sick(1));
}
END_TEST

/* --- no node is worse */

START_TEST(equally_slow_disks_are_no_sickness)
{
    static const usec_t sync[] = {200 * MS, SEC, 3 * SEC, HANGS};
    start_calm(_i);
    for (struct node *n = node; n < node + node_count; n++) {
        n->is_idle = n != node; /* the others learn of it only by their probes */
        n->sync_usec = sync[_i % 4] + rng_below(&rng, 100 * MS);
    }
    assert_nobody_sick_for(100 * SEC);
    ck_assert(node[0].health.verdict.is_disk_slow == (_i % 4 > 0));
    ck_assert(node[0].health.verdict.is_disk_stuck == (_i % 4 == 3));
    for (struct node *n = node; n < node + node_count; n++) {
        n->sync_usec = 0;
        run(100 * MS);
    }
    assert_nobody_sick_for(20 * SEC);
}
END_TEST

START_TEST(equally_bad_links_are_no_sickness)
{
    static const unsigned percent[] = {0, 1, 2, 5, 20, 40};
    start_calm(_i);
    for (unsigned i = 0; i < node_count; i++)
        links_set(i, percent[_i % 6], _i % 6 == 0 ? (300 - 30 * i) * MS : 0);
    assert_nobody_sick_for(300 * SEC);
}
END_TEST

START_TEST(overloaded_leader_is_not_sick)
{
    start_calm(_i);
    for (struct node *n = node; n < node + node_count; n++) {
        n->write_rate = n->traffic_rate = (n == node ? 100 : 30) * MIB;
        n->cpu_rate = n == node ? 2 * SEC : SEC;
    }
    node[0].sync_usec = 900 * MS;
    links_set(0, 5, 300 * MS);
    assert_nobody_sick_for(60 * SEC);
    for (usec_t end = now + 60 * SEC; now < end; run(800 * MS))
        node[0].stuck_since = now; /* long turns, in which it uses its processors */
    assert_nobody_sick_for(0);
}
END_TEST

START_TEST(distant_site_is_not_sick)
{
    start(_i);
    links_set(0, 0, 200 * MS);
    for (struct node *n = node; n < node + node_count;
         n++) /* the first probes left before the distance was set */
        for (unsigned k = 0; k < HEALTH_PEER_MAX; k++)
            n->probe[k].arrives_at += n->delay[n->health.peer[k].member.node.b[1]];
    assert_nobody_sick_for(100 * SEC);
}
END_TEST

START_TEST(single_outage_is_no_sickness)
{
    start_calm(_i);
    node[0].paused_until = now + (usec_t)(1 + 2 * _i) * SEC;
    assert_nobody_sick_for(60 * SEC);
    links_set(0, 100, 0);
    run((usec_t)(1 + 2 * _i) * SEC);
    links_set(0, 0, 0);
    assert_nobody_sick_for(60 * SEC);
}
END_TEST

/* The probes of its peers time out, but that says nothing about its links. */
START_TEST(repeated_pauses_are_not_blamed_on_the_network)
{
    start_calm(_i);
    for (unsigned i = 0; i < 5; i++) {
        node[0].paused_until = now + 6 * SEC;
        for (usec_t end = now + 8 * SEC; now < end; run(STEP))
            ck_assert_int_ne(node[0].health.verdict.sickness, HEALTH_LINKS_SLOW);
    }
}
END_TEST

START_TEST(equally_broken_links_move_nothing)
{
    start_calm(_i);
    run(rng_below(&rng, 10 * SEC));
    for (struct node *n = node; n < node + node_count; n++)
        memset(n->cannot_connect, true, sizeof n->cannot_connect);
    for (usec_t end = now + 60 * SEC; now < end; run(STEP))
        for (unsigned i = 0; i < node_count; i++)
            ck_assert(!node[i].health.verdict.is_apart && !is_sick(i));
    ck_assert(node[0].health.verdict.is_cut_off);

    for (struct node *n = node; n < node + node_count; n++)
        memset(n->cannot_connect, false, sizeof n->cannot_connect);
    assert_nobody_sick_for(30 * SEC);
}
END_TEST

START_TEST(frozen_node_breaks_no_link)
{
    start_calm(_i);
    node[0].paused_until = now + 30 * SEC;
    for (usec_t end = now + 60 * SEC; now < end; run(STEP))
        for (unsigned i = 0; i < node_count; i++)
            ck_assert(!node[i].health.verdict.is_apart);
}
END_TEST

START_TEST(half_of_the_nodes_are_never_sick)
{
    start_calm(_i);
    for (unsigned i = 0; i < (node_count + 1) / 2; i++)
        node[i].sync_usec = HANGS;
    assert_nobody_sick_for(60 * SEC);
}
END_TEST

START_TEST(peers_without_reports_confirm_only_hangs)
{
    start(_i);
    for (struct node *n = node; n < node + node_count; n++)
        n->lacks_report = n != node;
    node[0].sync_usec = SEC;
    assert_nobody_sick_for(60 * SEC);
    node[0].sync_usec = HANGS;
    ck_assert_uint_le(time_until(0, true), 2200 * MS);
}
END_TEST

START_TEST(threshold_of_zero_leaves_only_the_warning)
{
    start_calm(0);
    node[0].sync_usec = HANGS;
    run(3 * SEC);
    node[0].sample.threshold = 0;
    ck_assert_uint_le(time_until(0, false), 2 * HEALTH_TICK_USEC);
    run(60 * SEC);
    ck_assert(!is_sick(0) && node[0].health.verdict.is_disk_slow);
}
END_TEST

START_TEST(report_has_a_fixed_format_that_can_grow)
{
    struct health_report got, r = {{1, 2, 3, 4, 5}, {6, 7, 8, 9, 10}, 11, 12, 13, 14, 15, true};
    struct buf b = {0};
    health_report_encode(&r, &b);
    ck_assert(str_eq(buf_str(&b), STR("\1\2\3\4\5\6\7\10\11\12\13\14\15\16\17\1")));
    for (size_t n = 0; n < b.n - 1; n++)
        ck_assert(!health_report_decode(str_view(b.p, n), &got));
    ck_assert(health_report_decode(str_view(b.p, b.n - 1), &got) && !got.is_cut); /* of 0.2.0 */
    buf_put_varint(&b, 16);
    ck_assert(health_report_decode(buf_str(&b), &got) && got.is_cut);
    ck_assert(memcmp(&got, &r, offsetof(struct health_report, is_cut)) == 0);
    b.n = 0;
    r.disk.recent = UINT64_MAX;
    health_report_encode(&r, &b);
    ck_assert(!health_report_decode(buf_str(&b), &got));
    buf_deinit(&b);
}
END_TEST

/* --- two servers and an arbiter */

static void start_with_arbiter(void)
{
    start(0);
    ck_assert_uint_eq(node_count, 3);
    node[2].sample.is_arbiter = true;
    node[2].sync_usec = 3 * SEC;
    links_set(2, 0, 15 * MS);
    assert_nobody_sick_for(100 * SEC);
}

START_TEST(arbiter_is_sick_only_if_its_disk_is_stuck)
{
    start_with_arbiter();
    ck_assert(!node[2].health.verdict.is_disk_slow);

    node[2].sync_usec = HANGS;
    ck_assert_uint_le(time_until(2, true), 14 * SEC);
    assert_only_sick(2, HEALTH_DISK_HANGS);
}
END_TEST

START_TEST(slow_server_is_found_beside_a_slower_arbiter)
{
    start_with_arbiter();
    node[0].sync_usec = 300 * MS;
    ck_assert_uint_le(time_until(0, true), 7 * SEC);
    assert_only_sick(0, HEALTH_DISK_SLOW);

    /* Its clients have no other place now. */
    node[1].is_dead = true;
    ck_assert_uint_le(time_until(0, false), 15 * SEC);
}
END_TEST

Suite *unit_suites(int i)
{
    if (i > 0)
        return NULL;
    Suite *s = suite_create("health");
    TCase *t = tcase_create("all");
    tcase_add_loop_test(t, hanging_disk_is_found_after_two_seconds, 0, SIZES);
    tcase_add_loop_test(t, slow_disk_stays_sick_without_work, 0, SIZES);
    tcase_add_loop_test(t, hanging_disk_is_found_among_slow_ones, 0, SIZES);
    tcase_add_loop_test(t, lossy_node_is_found, 0, TEST_REPEATS(4 * SIZES));
    tcase_add_loop_test(t, busy_leader_with_delayed_links_is_found, 0, SIZES);
    tcase_add_loop_test(t, one_end_of_a_lossy_link_yields, 0, SIZES);
    tcase_add_loop_test(t, node_with_lossy_incoming_connections_is_found, 0, SIZES);
    tcase_add_loop_test(t, one_end_yields_if_only_the_calls_of_the_other_are_lossy, 0, SIZES);
    tcase_add_loop_test(t, repeated_pauses_are_not_blamed_on_the_network, 0, SIZES);
    tcase_add_loop_test(t, node_that_accepts_no_new_connection_is_found, 0, SIZES);
    tcase_add_loop_test(t, both_ends_of_a_broken_link_are_apart, 0, SIZES);
    tcase_add_loop_test(t, equally_broken_links_move_nothing, 0, 4 * SIZES);
    tcase_add_loop_test(t, frozen_node_breaks_no_link, 0, SIZES);
    tcase_add_loop_test(t, stuck_loop_is_unresponsive_only_if_it_lasts, 0, SIZES);
    tcase_add_loop_test(t, process_that_keeps_pausing_is_found, 0, SIZES);
    tcase_add_test(t, arbiter_is_sick_only_if_its_disk_is_stuck);
    tcase_add_test(t, slow_server_is_found_beside_a_slower_arbiter);
    tcase_add_test(t, two_of_five_nodes_are_sick);
    tcase_add_test(t, sickness_outlasts_the_death_of_a_peer_and_becomes_chronic);
    tcase_add_test(t, links_that_are_slow_again_at_once_are_found_sooner);
    tcase_add_test(t, each_relapse_doubles_the_hold);
    tcase_add_loop_test(t, hold_ends_when_another_node_fails, 0, 2);
    tcase_add_loop_test(t, equally_slow_disks_are_no_sickness, 0, TEST_REPEATS(4 * SIZES));
    tcase_add_loop_test(t, equally_bad_links_are_no_sickness, 0, TEST_REPEATS(6 * SIZES));
    tcase_add_loop_test(t, overloaded_leader_is_not_sick, 0, SIZES);
    tcase_add_loop_test(t, distant_site_is_not_sick, 0, SIZES);
    tcase_add_loop_test(t, single_outage_is_no_sickness, 0, SIZES);
    tcase_add_loop_test(t, half_of_the_nodes_are_never_sick, 0, SIZES);
    tcase_add_loop_test(t, peers_without_reports_confirm_only_hangs, 0, SIZES);
    tcase_add_test(t, threshold_of_zero_leaves_only_the_warning);
    tcase_add_test(t, report_has_a_fixed_format_that_can_grow);
    suite_add_tcase(s, t);
    return s;
}
