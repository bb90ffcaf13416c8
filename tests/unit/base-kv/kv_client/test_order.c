/* Commands of one client reach a range in the order in which they were proposed.
 * SPDX-License-Identifier: Apache-2.0 */
#include <unistd.h>

#include "unit/base-kv/kv_client/replicas.h"

struct answers { /* what has been answered */
    char text[64];
    size_t n;
};

static void on_reply(void *arg, const struct kv_reply *reply)
{
    struct answers *log = arg;
    ck_assert_uint_lt(log->n + reply->bytes.n + 1, sizeof log->text);
    if (reply->outcome != OUTCOME_OK)
        log->text[log->n++] = '?';
    memcpy(log->text + log->n, reply->bytes.p, reply->bytes.n);
    log->n += reply->bytes.n;
}

static void propose(struct replicas *s, const char *command, struct answers *log)
{
    struct kv_proposal p = {.key = STR("k"),
                            .command = str_of(command),
                            .deadline = net_loop_now(s->net) + TEST_PATIENCE(10 * USEC_SEC)};
    kv_client_propose_repeatable(s->client, &p, on_reply, log);
}

/* Answers until no more batches arrive. */
static void answer_all(struct replicas *s)
{
    for (unsigned i = 0; i < 10; i++) {
        while (s->count > 0)
            replicas_answer(s, OUTCOME_OK);
        net_loop_turn(s->net, 5 * USEC_MSEC);
    }
}

START_TEST(commands_of_one_turn_share_a_batch)
{
    struct replicas s;
    struct answers log = {0};
    replicas_init(&s);
    (void)replicas_report_leader(&s, &node_a, 1, true);
    propose(&s, "1", &log);
    propose(&s, "2", &log);
    net_loop_turn(s.net, 0);
    ck_assert_uint_eq(s.count, 1);
    ck_assert_uint_eq(s.batch[0]->count, 2);
    answer_all(&s);
    ck_assert_str_eq(log.text, "12");
    replicas_deinit(&s);
}
END_TEST

/* The leader refuses the first batch. No later batch takes effect before it. */
START_TEST(refused_batch_is_retried_first)
{
    struct replicas s;
    struct answers log = {0};
    replicas_init(&s);
    (void)replicas_report_leader(&s, &node_a, 1, true);
    for (const char *c = "1\0002\0003\0"; *c; c += 2) {
        propose(&s, c, &log);
        net_loop_turn(s.net, 0);
    }
    replicas_answer(&s, OUTCOME_E_FULL);
    while (s.count > 0)
        replicas_answer(&s, OUTCOME_E_LOST);
    propose(&s, "4", &log);
    answer_all(&s);
    ck_assert_str_eq(log.text, "1234");
    replicas_deinit(&s);
}
END_TEST

/* The leader fails before it answers. The batches that it may have executed are sent again
 * first. */
START_TEST(new_leader_gets_the_oldest_batch_first)
{
    struct replicas s;
    struct answers log = {0};
    replicas_init(&s);
    (void)replicas_report_leader(&s, &node_a, 1, true);
    propose(&s, "1", &log);
    net_loop_turn(s.net, 0);
    propose(&s, "2", &log);
    net_loop_turn(s.net, 0);
    while (s.count > 0)
        replicas_answer(&s, OUTCOME_E_UNKNOWN);
    propose(&s, "3", &log);
    net_loop_turn(s.net, 0);
    (void)replicas_report_leader(&s, &node_a, 2, true);
    answer_all(&s);
    ck_assert_str_eq(log.text, "123");
    replicas_deinit(&s);
}
END_TEST

/* The former leader has executed the command (_i is 0), has refused it, or refuses it too late. */
START_TEST(expendable_command_runs_at_most_once_and_in_order)
{
    static const char *const expected[] = {"12", "12", "?2"};
    struct replicas s;
    struct answers log = {0};
    struct kv_proposal p = {
        .key = STR("k"), .command = STR("1"), .deadline = UINT64_MAX, .is_expendable = true};
    replicas_init(&s);
    (void)replicas_report_leader(&s, &node_a, 1, true);
    kv_client_propose_repeatable(s.client, &p, on_reply, &log);
    net_loop_turn(s.net, 0);
    (void)replicas_report_leader(&s, &node_b, 2, false);
    while (_i == 2 && kv_client_route_find(s.client, p.key)->resend_at != 0)
        net_loop_turn(s.net, 5 * USEC_MSEC);
    (void)replicas_report_leader(&s, &node_a, 3, true);
    propose(&s, "2", &log);
    replicas_answer(&s, _i == 0 ? OUTCOME_OK : OUTCOME_E_LOST);
    answer_all(&s);
    ck_assert_str_eq(log.text, expected[_i]);
    ck_assert_uint_eq(s.client->loop->count.retry_count, _i == 1);
    replicas_deinit(&s);
}
END_TEST

START_TEST(expendable_command_does_not_wait_for_a_former_leader_that_hangs)
{
    struct replicas s;
    struct answers log = {0};
    struct kv_proposal p = {
        .key = STR("k"), .command = STR("1"), .deadline = UINT64_MAX, .is_expendable = true};
    replicas_init(&s);
    (void)replicas_report_leader(&s, &node_a, 1, true);
    kv_client_propose_repeatable(s.client, &p, on_reply, &log);
    net_loop_turn(s.net, 0);

    (void)replicas_report_leader(&s, &node_b, 2, false);
    while (kv_client_route_find(s.client, p.key)->resend_at != 0)
        net_loop_turn(s.net, 5 * USEC_MSEC);
    ck_assert_str_eq(log.text, "?");
    answer_all(&s);
    replicas_deinit(&s);
}
END_TEST

/* A planned handover under load: the news of the next leader overtakes the answer. */
START_TEST(command_is_not_repeated_while_the_former_leader_may_answer)
{
    struct replicas s;
    struct answers log = {0};
    replicas_init(&s);
    (void)replicas_report_leader(&s, &node_a, 1, true);
    propose(&s, "1", &log);
    net_loop_turn(s.net, 0);
    (void)replicas_report_leader(&s, &node_b, 2, false);
    (void)replicas_report_leader(&s, &node_a, 3, true);
    propose(&s, "2", &log);
    answer_all(&s);
    ck_assert_str_eq(log.text, "12");
    ck_assert_uint_eq(s.client->loop->count.retry_count, 0);
    replicas_deinit(&s);
}
END_TEST

static void on_end(void *arg, const struct kv_reply *reply)
{
    *(enum outcome *)arg = reply->outcome;
}

/* The first attempt is lost. Then this node still leads in the same term (_i is 0), leads in a later
 * term, or has lost the range to another node. */
START_TEST(local_command_runs_only_in_its_term)
{
    struct replicas s;
    struct answers log = {0};
    enum outcome outcome = OUTCOME_E_STOPPED;
    struct kv_proposal p = {
        .key = STR("k"), .command = STR("1"), .deadline = UINT64_MAX, .local_term = 1};
    replicas_init(&s);
    (void)replicas_report_leader(&s, &node_a, 1, true);
    kv_client_propose_repeatable(s.client, &p, on_end, &outcome);
    net_loop_turn(s.net, 0);
    replicas_answer(&s, OUTCOME_E_LOST);
    if (_i > 0)
        (void)replicas_report_leader(&s, _i == 1 ? &node_a : &node_b, 2, true);
    while (outcome == OUTCOME_E_STOPPED)
        answer_all(&s);
    ck_assert_str_eq(outcome_name(outcome), _i == 0 ? "ok" : "late");
    (void)replicas_report_leader(&s, &node_a, 3, true);
    propose(&s, "2", &log);
    answer_all(&s);
    ck_assert_str_eq(log.text, "2");
    replicas_deinit(&s);
}
END_TEST

/* The node stops while a command waits to be sent again. The failed leader may have executed it. */
START_TEST(repeated_command_ends_as_unknown_when_the_node_stops)
{
    struct replicas s;
    enum outcome sent = OUTCOME_OK, unsent = OUTCOME_OK;
    struct kv_proposal p = {.key = STR("k"), .command = STR("1"), .deadline = UINT64_MAX};
    replicas_init(&s);
    (void)replicas_report_leader(&s, &node_a, 1, true);
    kv_client_propose_repeatable(s.client, &p, on_end, &sent);
    net_loop_turn(s.net, 0);
    replicas_answer(&s, OUTCOME_E_UNKNOWN);
    (void)replicas_report_leader(&s, &no_node, 2, true);
    net_loop_turn(s.net, 0);
    kv_client_propose_repeatable(s.client, &p, on_end, &unsent);
    ck_assert_int_eq(sent, OUTCOME_OK);
    replicas_deinit(&s);
    ck_assert_str_eq(outcome_name(sent), "unknown");
    ck_assert_str_eq(outcome_name(unsent), "stopped");
}
END_TEST

/* Calls without a group wait behind held ones. A cancelled call is never sent. */
START_TEST(held_commands_are_sent_later_or_cancelled)
{
    struct replicas s;
    struct answers log = {0};
    struct kv_proposal p = {.key = STR("k"), .deadline = USEC_NEVER};
    replicas_init(&s);
    (void)replicas_report_leader(&s, &node_a, 1, true);
    kv_client_hold_after(s.client, 0);
    propose(&s, "0", &log);
    answer_all(&s);
    for (p.cancel_group = 1; p.cancel_group <= 2; p.cancel_group++) {
        p.command = p.cancel_group == 1 ? STR("1") : STR("2");
        kv_client_propose_repeatable(s.client, &p, on_reply, &log);
    }
    answer_all(&s);
    propose(&s, "3", &log);
    answer_all(&s);
    ck_assert_str_eq(log.text, "0");
    kv_client_cancel(s.client, 1);
    kv_client_hold_after(s.client, USEC_NEVER);
    while (log.n < 4)
        answer_all(&s);
    ck_assert_str_eq(log.text, "0?23");
    replicas_deinit(&s);
}
END_TEST

static void report_half(struct replicas *s, bool is_right)
{
    struct kv_route_update update = {.id = {1, is_right},
                                     .version = {2, 1},
                                     .bounds = {.start = str_of(is_right ? "b" : ""),
                                                .end = str_of(is_right ? "" : "b"),
                                                .is_open = is_right},
                                     .leader = node_a,
                                     .term = 1,
                                     .is_local = true};
    kv_client_update_route(s->client, &update);
}

/* The halves of a split are reported one after the other. In between, a key has no route. */
START_TEST(command_without_a_route_is_not_overtaken)
{
    struct replicas s;
    struct answers log = {0};
    replicas_init(&s);
    report_half(&s, false);
    propose(&s, "1", &log);
    report_half(&s, true);
    propose(&s, "2", &log);
    while (log.n < 2)
        answer_all(&s);
    ck_assert_str_eq(log.text, "12");
    replicas_deinit(&s);
}
END_TEST

Suite *suite_order(void)
{
    Suite *s = suite_create("order");
    TCase *t = tcase_create("one range");
    tcase_add_test(t, commands_of_one_turn_share_a_batch);
    tcase_add_loop_test(t, expendable_command_runs_at_most_once_and_in_order, 0, 3);
    tcase_add_test(t, expendable_command_does_not_wait_for_a_former_leader_that_hangs);
    tcase_add_test(t, command_is_not_repeated_while_the_former_leader_may_answer);
    tcase_add_test(t, refused_batch_is_retried_first);
    tcase_add_test(t, new_leader_gets_the_oldest_batch_first);
    tcase_add_loop_test(t, local_command_runs_only_in_its_term, 0, 3);
    tcase_add_test(t, repeated_command_ends_as_unknown_when_the_node_stops);
    tcase_add_test(t, held_commands_are_sent_later_or_cancelled);
    tcase_add_test(t, command_without_a_route_is_not_overtaken);
    suite_add_tcase(s, t);
    return s;
}
