/* Retained messages of the stores.  SPDX-License-Identifier: Apache-2.0 */
#include "base/budget.h"
#include <unistd.h>

#include "directory/directory_priv.h"
#include "unit/mqtt-stores/stores/node.h"

START_TEST(retained_messages_are_found_and_cleared)
{
    struct answer a;
    char *big = mem_new(5000);
    memset(big, 'y', 5000);
    retain(STR("r/1"), STR("one"));
    retain(STR("r/2"), str_view(big, 5000));
    retain(STR("$SYS/r"), STR("hidden"));
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("r/1"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.count, 1);
    ck_assert(a.is_last);
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("r/2"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.payload_n, 5000);
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("#"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.count, 2); /* [MQTT-4.7.2-1] */
    retain(STR("r/1"), STR(""));
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("r/+"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.count, 1);
    ck_assert_str_eq(a.payload[0], "r/2");
    CALL_AND_WAIT(a, stores_retain_match(client[1], STR("other"), STR("#"), STR(""), 10,
                                         on_retained_page, &a));
    ck_assert_uint_eq(a.count, 0);
    mem_free(big);
}
END_TEST

static void propose_done(void *arg, const struct kv_reply *reply)
{
    answer_done(arg, reply->outcome == OUTCOME_OK && reply->bytes.n == 1 && reply->bytes.p[0] == 0
                         ? OUTCOME_OK
                         : OUTCOME_E_INVALID);
}

/* Released versions stored such a message when the clock of the publisher's node was an hour
 * ahead. */
static void retain_with_future_time(struct str topic)
{
    struct answer a;
    struct buf command = {0};
    struct retain_message m = {.topic = topic,
                               .payload = STR("future"),
                               .props = STR(""),
                               .publisher = STR(""),
                               .hlc = hlc_of_ms(net_loop_time(loop[0]) / USEC_MSEC + 3600 * 1000),
                               .expiry_sec = UINT32_MAX};
    struct buf key = {0};
    retain_key(&key, TENANT, topic);
    retain_command_begin(&command);
    retain_command_set(&command, TENANT, &m, 0, 0);
    CALL_AND_WAIT(a, kv_client_propose(client[0]->kv[STORES_TABLE_RETAIN], buf_str(&key),
                                       buf_str(&command), net_loop_now(loop[0]) + WAIT_USEC,
                                       propose_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    buf_deinit(&command);
    buf_deinit(&key);
}

START_TEST(retained_message_with_a_future_time_is_replaced_and_cleared)
{
    struct answer a;
    retain_with_future_time(STR("r/1"));
    retain(STR("r/1"), STR("new"));
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("r/1"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.count, 1);
    ck_assert_uint_eq(a.payload_n, 3);
    retain_with_future_time(STR("r/2"));
    retain(STR("r/2"), STR(""));
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("r/2"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.count, 0);
}
END_TEST

/* Retains a message on "r/1" that its publisher sent ago_ms milliseconds ago. */
static enum outcome retain_with_rules(struct str publisher, struct str payload, int ago_ms,
                                      struct stores_retain_rules rules)
{
    struct answer a;
    struct codec_msg m = {.topic = STR("r/1"),
                          .payload = payload,
                          .publisher = publisher,
                          .qos = 1,
                          .is_retain = true};
    rules.sent_at = hlc_of_ms(net_loop_time(loop[0]) / USEC_MSEC - (uint64_t)ago_ms);
    CALL_AND_WAIT(a, stores_retain_put(client[0], TENANT, &m, &rules, answer_done, &a));
    return a.outcome;
}

static enum outcome retain_by(struct str publisher, struct str payload, int ago_ms, bool is_late)
{
    return retain_with_rules(publisher, payload, ago_ms,
                             (struct stores_retain_rules){.is_late = is_late});
}

START_TEST(late_message_does_not_replace_a_newer_one_of_its_client)
{
    ck_assert_int_eq(retain_by(STR("a"), STR("new"), 0, false), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("a"), STR("old"), 3000, false), OUTCOME_E_CONFLICT);
    ck_assert_int_eq(retain_by(STR("a"), STR("old"), 3000, true), OUTCOME_E_CONFLICT);
    /* the clocks of two nodes may differ a little */
    ck_assert_int_eq(retain_by(STR("a"), STR("newer"), 100, false), OUTCOME_OK);
    /* between two clients, the later commit wins */
    ck_assert_int_eq(retain_by(STR("b"), STR("of b"), 3000, false), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("a"), STR(""), 0, false), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("a"), STR("old"), 3000, true), OUTCOME_E_CONFLICT);
    ck_assert_int_eq(retain_by(STR("a"), STR("old"), 3000, false), OUTCOME_E_CONFLICT);
    ck_assert_int_eq(retain_by(STR("a"), STR("first"), 100, false), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("a"), STR(""), 0, false), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("b"), STR("of b"), 3000, false), OUTCOME_OK);
}
END_TEST

/* The tombstone of a later clear may expire before such a message arrives. */
START_TEST(very_old_message_replaces_but_creates_nothing)
{
    ck_assert_int_eq(retain_by(STR("a"), STR("old"), 25000, false), OUTCOME_E_CONFLICT);
    ck_assert_int_eq(retain_by(STR("a"), STR("first"), 15000, false), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("b"), STR("old"), 25000, false), OUTCOME_OK);
}
END_TEST

START_TEST(last_write_may_be_a_clear)
{
    struct answer a;
    ck_assert_int_eq(retain_by(STR("a"), STR(""), 0, false), OUTCOME_OK);
    CALL_AND_WAIT(a, stores_retain_last_write(client[1], TENANT, STR("r/1"), on_retained_page, &a));
    ck_assert_uint_eq(a.count, 1);
    ck_assert_uint_eq(a.payload_n, 0);
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("r/1"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.count, 0);
}
END_TEST

/* Client "a" may have published a later message elsewhere, which "b" has replaced. */
START_TEST(late_message_of_an_isolated_node_replaces_no_later_one)
{
    ck_assert_int_eq(retain_by(STR("b"), STR("of b"), 0, false), OUTCOME_OK);
    client[0]->directory->is_minority = true;
    ck_assert_int_eq(retain_by(STR("a"), STR("old"), 3000, false), OUTCOME_E_CONFLICT);
    ck_assert_int_eq(retain_by(STR("a"), STR("new"), 100, false), OUTCOME_OK);
}
END_TEST

static struct codec_msg old_message(void)
{
    return (struct codec_msg){.topic = STR("r/1"),
                              .payload = STR("old"),
                              .publisher = STR("a"),
                              .qos = 1,
                              .is_retain = true};
}

/* The leader gets the late message and the clear at the same time. */
START_TEST(late_message_does_not_undo_a_clear)
{
    struct answer late = {0}, clear = {0}, a;
    struct codec_msg m = old_message();
    uint64_t now = hlc_of_ms(net_loop_time(loop[0]) / USEC_MSEC);
    ck_assert_int_eq(retain_by(STR("a"), STR("first"), 5000, false), OUTCOME_OK);
    stores_retain_put(
        client[0], TENANT, &m,
        &(struct stores_retain_rules){.is_late = true, .sent_at = now - hlc_of_ms(3000)},
        answer_done, &late);
    m.payload = STR("");
    stores_retain_put(client[0], TENANT, &m, &(struct stores_retain_rules){0}, answer_done, &clear);
    wait_for(&late);
    wait_for(&clear);
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, m.topic, STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.count, 0);
}
END_TEST

struct publish {
    struct net_message message;
    struct answer answer;
};

/* Publishes "old", and then blocks the loop for 600 ms before the end of the turn sends the
 * command. */
static void publish_and_stall(struct net_loop *here, struct net_message *message)
{
    struct codec_msg m = old_message();
    (void)here;
    stores_retain_put(client[0], TENANT, &m, &(struct stores_retain_rules){0}, answer_done,
                      &container_of(message, struct publish, message)->answer);
    /* in steps, because the clock of this test leaves out long pauses */
    for (usec_t until = net_clock_now() + 600 * USEC_MSEC; net_clock_now() < until;)
        usleep(USEC_MSEC);
}

static enum outcome retain_across_a_stall(void)
{
    struct publish p;
    CALL_AND_WAIT(p.answer, net_loop_post(NULL, loop[0], &p.message, publish_and_stall));
    return p.answer.outcome;
}

/* While a node is stopped, its client can connect to another node and clear the topic there. */
START_TEST(message_from_before_a_stop_replaces_but_creates_nothing)
{
    ck_assert_int_eq(retain_across_a_stall(), OUTCOME_E_CONFLICT);
    ck_assert_int_eq(retain_by(STR("a"), STR("first"), 5000, false), OUTCOME_OK);
    ck_assert_int_eq(retain_across_a_stall(), OUTCOME_OK);
}
END_TEST

/* The clock of the client's node is 0.8 s ahead. The will became due 0.4 s ago. */
START_TEST(will_replaces_the_message_of_its_connection)
{
    struct stores_retain_rules will = {.is_will = true};
    ck_assert_int_eq(retain_by(STR("a"), STR("online"), -400, false), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 400, will), OUTCOME_OK);
    /* the client did not get an answer to this message, and has published another one */
    ck_assert_int_eq(retain_by(STR("a"), STR("online"), 0, false), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 4000, will), OUTCOME_E_CONFLICT);
}
END_TEST

/* The node of client "a" was last heard of 5 s ago. */
START_TEST(late_will_replaces_no_message_from_after_the_end_of_its_node)
{
    struct stores_retain_rules will = {.is_will = true,
                                       .alive_hlc = stores_time(client[0]) - hlc_of_ms(5000)};
    ck_assert_int_eq(retain_by(STR("b"), STR("before"), 6000, false), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 4000, will), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("a"), STR("its own"), 3500, false), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 3000, will), OUTCOME_OK);

    ck_assert_int_eq(retain_by(STR("b"), STR("after"), 2000, false), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 0, will), OUTCOME_E_EXISTS);
    ck_assert_int_eq(retain_by(STR("b"), STR(""), 1000, false), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 0, will), OUTCOME_E_EXISTS);
}
END_TEST

/* Another leader has published this will 40 ms ago, and its client has connected again. */
START_TEST(will_of_a_former_leader_replaces_no_later_message)
{
    struct answer a;
    struct stores_retain_rules rules = {.sent_at = stores_hlc_next(client[0]) - hlc_of_ms(40),
                                        .is_will = true};
    struct codec_msg will = {.topic = STR("status"),
                             .payload = STR("offline"),
                             .publisher = STR("a"),
                             .exchange = rules.sent_at};
    struct codec_msg online = {
        .topic = will.topic, .payload = STR("online"), .publisher = STR("a")};
    CALL_AND_WAIT(a, stores_retain_put(client[0], TENANT, &online, &(struct stores_retain_rules){0},
                                       answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    CALL_AND_WAIT(a, stores_retain_put(client[0], TENANT, &will, &rules, answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_E_NO_LEADER);
}
END_TEST

static void on_expiring(void *arg, const struct stores_retained *page)
{
    ck_assert_uint_eq(page->msg_count, 1);
    ck_assert_uint_lt(page->msg[0].expiry_sec, 120);
    answer_done(arg, page->outcome);
}

/* The clock was a year ahead until the node joined the cluster. */
START_TEST(expiry_does_not_depend_on_a_former_clock)
{
    struct answer a;
    struct codec_msg m = {
        .topic = STR("r/1"), .payload = STR("x"), .has_expiry = true, .expiry_sec = 60};
    struct stores_retain_rules rules = {.sent_at = stores_time(client[0])};
    stores->hlc = rules.sent_at + hlc_of_ms(UINT64_C(365) * 86400 * 1000);
    CALL_AND_WAIT(a, stores_retain_put(client[0], TENANT, &m, &rules, answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    CALL_AND_WAIT(a, stores_retain_match(client[0], TENANT, m.topic, STR(""), 1, on_expiring, &a));
}
END_TEST

static struct budget tenant_memory;

static struct budget *on_tenant_memory(void *arg, struct str tenant)
{
    (void)arg;
    return str_eq(tenant, TENANT) ? &tenant_memory : NULL;
}

/* The process has plenty of memory. The tenant has room for two pictures, and a third one ends the page. */
START_TEST(page_of_large_messages_counts_for_its_tenant)
{
    static char picture[10000];
    struct answer a;
    budget_init(&tenant_memory, NULL, 4 * sizeof picture);
    stores->conf.host.tenant_memory = on_tenant_memory;
    for (char topic[] = "r/1"; topic[2] <= '6'; topic[2]++)
        retain(str_view(topic, 3), str_view(picture, sizeof picture));

    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("#"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.count, 3);
    ck_assert(!a.is_last);
    ck_assert_uint_eq(budget_used(&tenant_memory), 0);
}
END_TEST

TCase *test_case_retained(void)
{
    TCase *t = tcase_create("retained");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, retained_messages_are_found_and_cleared);
    tcase_add_test(t, retained_message_with_a_future_time_is_replaced_and_cleared);
    tcase_add_test(t, late_message_does_not_replace_a_newer_one_of_its_client);
    tcase_add_test(t, very_old_message_replaces_but_creates_nothing);
    tcase_add_test(t, page_of_large_messages_counts_for_its_tenant);
    tcase_add_test(t, last_write_may_be_a_clear);
    tcase_add_test(t, late_message_of_an_isolated_node_replaces_no_later_one);
    tcase_add_test(t, late_message_does_not_undo_a_clear);
    tcase_add_test(t, message_from_before_a_stop_replaces_but_creates_nothing);
    tcase_add_test(t, will_replaces_the_message_of_its_connection);
    tcase_add_test(t, late_will_replaces_no_message_from_after_the_end_of_its_node);
    tcase_add_test(t, will_of_a_former_leader_replaces_no_later_message);
    tcase_add_test(t, expiry_does_not_depend_on_a_former_clock);
    return t;
}
