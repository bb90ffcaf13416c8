/* One loop of a cluster of three nodes, in virtual time.  SPDX-License-Identifier: Apache-2.0 */
#include "contact/contact.h"

#include "support/checks.h"
#include "unit/unit.h"

#define MS USEC_MSEC
#define SEC USEC_SEC
#define START (1000 * SEC)
#define OLD (START - 60 * SEC) /* when an old connection was opened */

static struct contact c;
static struct contact_event seen; /* what the loop observes, and the time */
static struct contact_peer peer[2];
static usec_t missed_before;

static void setup(void)
{
    seen = (struct contact_event){.now = START,
                                  .has_clients = true,
                                  .is_index_current = true,
                                  .live = 3,
                                  .changed_at = 1,
                                  .suspicion_usec = CONTACT_SUSPICION_USEC};
    peer[0] = peer[1] = (struct contact_peer){0};
    missed_before = 0;
    contact_init(&c, true, START);
    for (size_t i = 0; i < countof(peer); i++)
        list_push_back(&c.peers, &peer[i].link);
}

static struct contact_out step(enum contact_event_kind kind)
{
    seen.kind = kind;
    struct contact_out out = contact_step(&c, &seen);
    contact_check(&c);
    missed_before = usec_max(missed_before, out.missed_before);
    return out;
}

static void check_after(usec_t time)
{
    seen.now += time;
    (void)step(CONTACT_EV_CHECK);
    (void)step(CONTACT_EV_POLL);
}

static void run(usec_t time)
{
    for (usec_t end = seen.now + time; seen.now < end;)
        check_after(CONTACT_CHECK_USEC);
}

/* The check at the end of this time finds contact again. */
static void cut_off(usec_t time)
{
    seen.is_index_current = false;
    run(time - CONTACT_CHECK_USEC);
    seen.is_index_current = true;
    run(CONTACT_CHECK_USEC);
}

/* Asks a peer, which answers after the delay. Returns true if the answer is a report. */
static bool ask(unsigned i, usec_t delay, uint64_t live_count)
{
    (void)contact_ask(&c, &peer[i], seen.now);
    seen.now += delay;
    seen.peer = &peer[i];
    seen.peer_live_count = live_count;
    struct contact_out out = step(CONTACT_EV_ANSWER);
    if (out.must_count)
        (void)step(CONTACT_EV_COUNT);
    return out.has_report;
}

static bool is_absent(void)
{
    return contact_is_absent(&c, seen.now);
}

static usec_t sent_at(usec_t opened_at, bool has_hung)
{
    bool out_has_hung;
    usec_t at = contact_sent_at(&c, opened_at, seen.now, &out_has_hung);
    ck_assert_int_eq(out_has_hung, has_hung);
    return at;
}

START_TEST(majorities)
{
    ck_assert(contact_is_majority(1, 1) && contact_is_majority(2, 3) && contact_is_majority(3, 4));
    ck_assert(!contact_is_majority(1, 2) && !contact_is_majority(2, 4));
    ck_assert(contact_ranges_have_quorum(2, 0, false) && contact_ranges_have_quorum(2, 1, false));
    ck_assert(!contact_ranges_have_quorum(1, 0, true) && !contact_ranges_have_quorum(7, 2, false));
    ck_assert(contact_ranges_have_quorum(3, 2, true) && !contact_ranges_have_quorum(2, 3, true));
    ck_assert(contact_is_minority(1, 2) && contact_is_minority(2, 2));
    ck_assert(!contact_is_minority(1, 1) && !contact_is_minority(3, 2));
}
END_TEST

/* Nodes of released versions wait for these times. */
START_TEST(times_are_those_of_the_protocol)
{
    ck_assert_uint_eq(CONTACT_TAKEOVER_USEC, SEC);
    ck_assert_uint_eq(CONTACT_STALENESS_USEC, 500 * MS);
    ck_assert_uint_eq(CONTACT_LEASE_USEC, 600 * MS);
    ck_assert_uint_eq(CONTACT_SUSPICION_USEC, 4 * SEC);
    ck_assert_uint_eq(CONTACT_GOSSIP_USEC, 10 * SEC);
}
END_TEST

START_TEST(node_without_a_cluster_has_no_hangs)
{
    contact_init(&c, false, START);
    seen.now += 100 * SEC;
    ck_assert(!is_absent());
    ck_assert(!contact_has_hang_timeouts(&c, seen.now));
    ck_assert_uint_eq(sent_at(OLD, false), 0);
}
END_TEST

START_TEST(hang_counts_from_the_time_of_a_takeover)
{
    seen.now += SEC;
    ck_assert(!is_absent());
    ck_assert_uint_eq(sent_at(OLD, false), 0);
    seen.now++;
    ck_assert(is_absent());
    ck_assert_uint_eq(sent_at(OLD, true), START + 500 * MS);
    ck_assert_uint_eq(sent_at(START + 700 * MS, true), START + 700 * MS);
    ck_assert_uint_eq(sent_at(seen.now, false), 0);
    check_after(0);
    run(10 * SEC);
    ck_assert(contact_detect_hang(&c, 0, seen.now));
    ck_assert(!contact_detect_hang(&c, 0, seen.now + 1));
}
END_TEST

START_TEST(only_a_long_absence_may_have_seemed_a_death)
{
    check_after(2 * SEC);
    run(5 * SEC);
    ck_assert(!contact_may_have_seemed_dead(&c, OLD, seen.now));

    run(20 * SEC);
    if (_i == 0)
        check_after(5 * SEC);
    else
        cut_off(5 * SEC);
    ck_assert(contact_may_have_seemed_dead(&c, OLD, seen.now));
    ck_assert(!contact_may_have_seemed_dead(&c, /*opened_at=*/seen.now, seen.now));
}
END_TEST

START_TEST(short_gaps_do_not_add_up_to_a_death)
{
    for (int i = 0; i < 3; i++) {
        cut_off(SEC);
        run(5 * SEC);
    }
    ck_assert(!contact_may_have_seemed_dead(&c, OLD, seen.now));
}
END_TEST

/* The process continues for two seconds between the hangs, and does not read everything. */
START_TEST(packets_read_after_several_hangs_count_from_the_first)
{
    check_after(4 * SEC);
    run(2 * SEC);
    check_after(3 * SEC);
    ck_assert_uint_eq(sent_at(OLD, true), START + 500 * MS);
    run(10 * SEC);
    check_after(2 * SEC);
    ck_assert_uint_eq(sent_at(OLD, true), seen.now - 1500 * MS);
}
END_TEST

START_TEST(second_hang_is_noticed_although_no_check_has_followed_the_first)
{
    seen.now += 4 * SEC;
    ck_assert(contact_detect_hang(&c, 0, seen.now));
    seen.now += 11 * SEC;
    ck_assert_uint_eq(sent_at(OLD, true), START + 500 * MS);
}
END_TEST

START_TEST(silence_that_releases_publishers_is_taken_once)
{
    seen.now += 2 * SEC;
    ck_assert(!contact_take_silence(&c, seen.now));
    seen.now++;
    ck_assert(contact_take_silence(&c, seen.now));
    ck_assert(!contact_take_silence(&c, seen.now + SEC));
}
END_TEST

START_TEST(long_hang_explains_timeouts)
{
    check_after(3 * SEC);
    ck_assert(!contact_has_hang_timeouts(&c, seen.now));
    ck_assert(contact_has_hang_timeouts(&c, seen.now + 3 * SEC + 1));
    check_after(3 * SEC + 1);
    run(9500 * MS);
    ck_assert(contact_has_hang_timeouts(&c, seen.now));
    run(500 * MS);
    ck_assert(!contact_has_hang_timeouts(&c, seen.now));
}
END_TEST

START_TEST(publish_waits_longer_with_a_quorum_and_without_a_hang)
{
    ck_assert(!contact_is_overdue(&c, 10 * SEC - 1, false, seen.now));
    ck_assert(contact_is_overdue(&c, 10 * SEC, false, seen.now));
    ck_assert(!contact_is_overdue(&c, 30 * SEC - 1, true, seen.now));
    ck_assert(contact_is_overdue(&c, 30 * SEC, true, seen.now));
    ck_assert(contact_is_overdue(&c, 10 * SEC, true, seen.now + 4 * SEC));
}
END_TEST

START_TEST(packets_read_after_a_partition_count_from_its_start)
{
    run(20 * SEC);
    usec_t start = seen.now;
    seen.is_index_current = false;
    run(SEC);
    ck_assert_uint_eq(sent_at(OLD, false), 0); /* other nodes still wait */
    run(4 * SEC);
    ck_assert_uint_eq(sent_at(OLD, false), start);
    ck_assert_uint_eq(sent_at(start + SEC, false), start + SEC);
    cut_off(SEC);
    ck_assert_uint_eq(sent_at(seen.now, false), 0);
    run(5 * SEC);
    cut_off(2 * SEC); /* continues the first partition */
    run(10 * SEC);
    ck_assert_uint_eq(sent_at(OLD, false), start);
    run(500 * MS);
    ck_assert_uint_eq(sent_at(OLD, false), 0);
}
END_TEST

/* Other nodes suspect a node for four seconds before they declare it dead. */
START_TEST(view_is_reliable_some_seconds_after_a_partition)
{
    seen.changed_at = USEC_NEVER;
    cut_off(4 * SEC);
    ck_assert(contact_is_view_reliable(&c, seen.now + SEC));
    ck_assert(!contact_is_view_reliable(&c, seen.now + SEC + 1));
    for (int i = 0; i < 2; i++) {
        cut_off(4500 * MS);
        run(3 * SEC);
        ck_assert(!contact_is_view_reliable(&c, seen.now));
        run(500 * MS);
        ck_assert(contact_is_view_reliable(&c, seen.now));
    }
}
END_TEST

/* A node that loses packets takes healthy members for dead, although it reaches a leader. */
START_TEST(view_of_an_unresponsive_node_is_not_reliable)
{
    seen.is_unresponsive = true;
    run(10 * SEC);
    ck_assert(!contact_is_view_reliable(&c, seen.now));
    seen.is_unresponsive = false;
    run(3 * SEC);
    ck_assert(!contact_is_view_reliable(&c, seen.now));
    run(500 * MS);
    ck_assert(contact_is_view_reliable(&c, seen.now));
}
END_TEST

START_TEST(failed_link_to_a_leader_leaves_the_view_reliable)
{
    cut_off(6 * SEC);
    ck_assert(contact_is_view_reliable(&c, seen.now));
    check_after(6 * SEC); /* a hang does not */
    ck_assert(!contact_is_view_reliable(&c, seen.now));
}
END_TEST

START_TEST(partial_index_has_contact_with_a_majority)
{
    seen.is_index_current = false;
    seen.is_index_partial = seen.has_majority = true;
    run(2 * SEC);
    ck_assert(!contact_is_view_reliable(&c, seen.now)); /* it may just have been cut off */
    (void)ask(0, MS, 3);
    ck_assert(contact_is_view_reliable(&c, seen.now));

    seen.has_majority = false;
    run(2 * SEC);
    (void)ask(0, MS, 3);
    ck_assert(!contact_is_view_reliable(&c, seen.now));
}
END_TEST

START_TEST(long_partition_ends_all_service_if_members_are_dead)
{
    seen.has_majority = true;
    seen.is_index_current = false;
    seen.dead = (size_t)_i;
    run(30 * SEC);
    ck_assert(!c.has_given_up);
    c.reached_at = seen.now; /* a majority answers its polls */
    run(500 * MS);
    ck_assert_int_eq(c.has_given_up, _i);

    seen.is_index_current = true;
    run(500 * MS);
    ck_assert(!c.has_given_up);
}
END_TEST

/* Gossip may pass a firewall, or be slow to find that the others are gone. */
START_TEST(node_that_no_link_reaches_ends_all_service)
{
    seen.has_majority = seen.is_index_partial = c.is_index_partial = true;
    seen.is_index_current = false;
    usec_t reached_at = c.reached_at = seen.now;
    seen.kind = CONTACT_EV_CHECK;

    while (!c.has_given_up && seen.now < reached_at + 60 * SEC) {
        seen.now += 500 * MS;
        (void)contact_step(&c, &seen);
    }
    ck_assert_uint_eq(seen.now, reached_at + 30 * SEC + 500 * MS);
}
END_TEST

/* Otherwise the node would report missed messages to the healthy majority, whose clients must stay. */
START_TEST(view_stays_unreliable_when_clean_sessions_end)
{
    seen.is_index_current = false;
    seen.dead = 2;
    seen.changed_at = USEC_NEVER;
    run(30 * SEC + 500 * MS);
    ck_assert(c.has_given_up);
    ck_assert(!contact_is_view_reliable(&c, seen.now));

    cut_off(SEC);
    ck_assert(!contact_is_view_reliable(&c, seen.now));
}
END_TEST

START_TEST(long_hang_ends_clean_sessions)
{
    check_after(30 * SEC);
    ck_assert_uint_eq(missed_before, 0);
    check_after(30 * SEC + 1);
    ck_assert_uint_eq(missed_before, seen.now);
}
END_TEST

/* Nothing has happened, a process has restarted, or a process has ended. */
START_TEST(clean_sessions_end_if_a_process_cannot_report)
{
    seen.changed_at = USEC_NEVER;
    cut_off(6 * SEC);
    usec_t rejoined_at = seen.now;
    seen.processes_hash = _i == 1;
    seen.last_end_at = _i == 2;
    run(10 * SEC);
    seen.is_index_current = false; /* a node that is cut off takes living processes for dead */
    run(500 * MS);
    ck_assert_uint_eq(missed_before, 0);
    cut_off(SEC);
    ck_assert_uint_eq(missed_before, _i ? rejoined_at : 0);
}
END_TEST

/* Publishers stop waiting long before gossip declares a death. The loop hangs or is cut off, for a time
 * that may allow this or for a shorter one. */
START_TEST(clean_sessions_end_if_a_process_cannot_report_a_silence)
{
    bool is_long = _i / 2;
    usec_t time = is_long ? CONTACT_SILENCE_USEC : CONTACT_TAKEOVER_USEC;
    if (_i % 2)
        check_after(time);
    else
        cut_off(time);
    usec_t back_at = seen.now;
    seen.processes_hash = 1;
    run(11 * SEC);
    ck_assert_uint_eq(missed_before, is_long ? back_at : 0);
}
END_TEST

START_TEST(loop_is_not_absent_while_a_majority_answers)
{
    seen.is_index_current = false;
    for (int i = 0; i < 6; i++) {
        run(500 * MS);
        ck_assert(step(CONTACT_EV_POLL).must_ask);
        ck_assert(!ask(0, 0, 3));
        ck_assert(!is_absent());
    }
    seen.live = 5;
    for (int i = 0; i < 3; i++)
        (void)ask(0, 400 * MS, 5);
    ck_assert(is_absent());
}
END_TEST

START_TEST(absence_ends_with_the_reports_of_all_nodes)
{
    ck_assert(!step(CONTACT_EV_POLL).must_ask);
    check_after(5 * SEC);
    ck_assert_uint_eq(contact_deadline(&c), seen.now + 100 * MS);
    ck_assert_uint_eq(contact_ask(&c, &peer[0], seen.now), 7 * SEC);
    ck_assert(ask(0, MS, 3) && is_absent());
    ck_assert_uint_eq(contact_ask(&c, &peer[0], seen.now), 0);
    ck_assert(ask(1, MS, 3) && !is_absent());
    ck_assert(!step(CONTACT_EV_POLL).must_ask);
    ck_assert_uint_eq(contact_deadline(&c), USEC_NEVER);
    check_after(5 * SEC); /* the reports of the first absence do not count */
    ck_assert(ask(0, MS, 3) && is_absent());
}
END_TEST

START_TEST(absence_waits_two_seconds_for_a_node_that_a_peer_counts)
{
    seen.live = 2, seen.dead = 1;
    check_after(5 * SEC);
    ck_assert(ask(0, 0, 3));
    run(1500 * MS);
    ck_assert(is_absent());
    run(500 * MS);
    ck_assert(!is_absent());
}
END_TEST

START_TEST(absence_does_not_wait_for_a_process_that_has_ended)
{
    peer[1].has_ended = true;
    check_after(5 * SEC);
    ck_assert(is_absent());
    ck_assert(ask(0, MS, 3) && !is_absent());
}
END_TEST

START_TEST(slow_report_is_requested_again)
{
    seen.live = 2;
    check_after(5 * SEC);
    ck_assert(ask(0, 101 * MS, 2) && is_absent());
    ck_assert(ask(0, 101 * MS, 2) && !is_absent());
}
END_TEST

START_TEST(answer_from_before_a_hang_is_no_report)
{
    seen.live = 2;
    ck_assert(!ask(0, 1500 * MS, 2) && is_absent());
    ck_assert(!ask(0, 2 * SEC + 1, 2));
    ck_assert_uint_lt(peer[0].answered_at, seen.now);
}
END_TEST

START_TEST(partial_index_needs_one_answer)
{
    seen.is_index_current = false;
    seen.is_index_partial = _i;
    seen.live = 2, seen.dead = 3;
    run(2 * SEC);
    ck_assert(ask(0, MS, 2));
    ck_assert_int_eq(is_absent(), !_i);
}
END_TEST

START_TEST(loop_without_clients_or_peers_is_present)
{
    seen.is_index_current = false;
    seen.has_clients = _i;
    seen.live = _i ? 1 : 3;
    check_after(5 * SEC);
    ck_assert(!is_absent());
}
END_TEST

Suite *unit_suites(int i)
{
    if (i > 0)
        return NULL;
    Suite *s = suite_create("contact");
    TCase *t = tcase_create("all");
    tcase_add_checked_fixture(t, setup, NULL);
    tcase_add_test(t, majorities);
    tcase_add_test(t, times_are_those_of_the_protocol);
    tcase_add_test(t, node_without_a_cluster_has_no_hangs);
    tcase_add_test(t, hang_counts_from_the_time_of_a_takeover);
    tcase_add_loop_test(t, only_a_long_absence_may_have_seemed_a_death, 0, 2);
    tcase_add_test(t, short_gaps_do_not_add_up_to_a_death);
    tcase_add_test(t, packets_read_after_several_hangs_count_from_the_first);
    tcase_add_test(t, second_hang_is_noticed_although_no_check_has_followed_the_first);
    tcase_add_test(t, silence_that_releases_publishers_is_taken_once);
    tcase_add_test(t, long_hang_explains_timeouts);
    tcase_add_test(t, publish_waits_longer_with_a_quorum_and_without_a_hang);
    tcase_add_test(t, packets_read_after_a_partition_count_from_its_start);
    tcase_add_test(t, view_is_reliable_some_seconds_after_a_partition);
    tcase_add_test(t, view_of_an_unresponsive_node_is_not_reliable);
    tcase_add_test(t, failed_link_to_a_leader_leaves_the_view_reliable);
    tcase_add_test(t, partial_index_has_contact_with_a_majority);
    tcase_add_loop_test(t, long_partition_ends_all_service_if_members_are_dead, 0, 2);
    tcase_add_test(t, view_stays_unreliable_when_clean_sessions_end);
    tcase_add_test(t, node_that_no_link_reaches_ends_all_service);
    tcase_add_test(t, long_hang_ends_clean_sessions);
    tcase_add_loop_test(t, clean_sessions_end_if_a_process_cannot_report, 0, 3);
    tcase_add_loop_test(t, clean_sessions_end_if_a_process_cannot_report_a_silence, 0, 4);
    tcase_add_test(t, loop_is_not_absent_while_a_majority_answers);
    tcase_add_test(t, absence_ends_with_the_reports_of_all_nodes);
    tcase_add_test(t, absence_waits_two_seconds_for_a_node_that_a_peer_counts);
    tcase_add_test(t, absence_does_not_wait_for_a_process_that_has_ended);
    tcase_add_test(t, slow_report_is_requested_again);
    tcase_add_test(t, answer_from_before_a_hang_is_no_report);
    tcase_add_loop_test(t, partial_index_needs_one_answer, 0, 2);
    tcase_add_loop_test(t, loop_without_clients_or_peers_is_present, 0, 2);
    suite_add_tcase(s, t);
    return s;
}
