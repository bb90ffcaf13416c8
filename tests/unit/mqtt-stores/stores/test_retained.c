/* Retained messages of the stores.  SPDX-License-Identifier: Apache-2.0 */
#include "base/budget.h"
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
    retain_command_set(&command, &(struct retain_put){.tenant = TENANT, .message = m});
    CALL_AND_WAIT(a, kv_client_propose(client[0]->kv[STORES_TABLE_RETAIN], buf_str(&key),
                                       buf_str(&command), net_loop_now(loop[0]) + WAIT_USEC,
                                       propose_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    buf_deinit(&command);
    buf_deinit(&key);
}

static void use_format(bool is_newest)
{
    stores->format = is_newest ? FORMAT_NEWEST : FORMAT_NEWEST - 1;
}

START_TEST(retained_message_with_a_future_time_is_replaced_and_cleared)
{
    struct answer a;
    use_format(_i);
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

static uint64_t time_ago(int ms)
{
    return hlc_of_ms(net_loop_time(loop[0]) / USEC_MSEC - (uint64_t)ms);
}

/* Retains a message on "r/1" that its publisher sent ago_ms milliseconds ago. */
static enum outcome retain_with_rules(struct str publisher, struct str payload, int ago_ms,
                                      struct stores_retain_rules rules)
{
    struct answer a;
    struct codec_msg m = {.topic = STR("r/1"),
                          .payload = payload,
                          .publisher = publisher,
                          .hlc = time_ago(ago_ms),
                          .qos = 1,
                          .is_retain = true};
    CALL_AND_WAIT(a, stores_retain_put(client[0], TENANT, &m, &rules, on_put, &a));
    return a.outcome;
}

static enum outcome retain_by(struct str publisher, struct str payload, int ago_ms, uint64_t claim)
{
    static uint64_t counter;
    return retain_with_rules(publisher, payload, ago_ms,
                             (struct stores_retain_rules){.writer = {claim, ++counter}});
}

START_TEST(message_of_an_earlier_connection_is_refused)
{
    use_format(true);
    ck_assert_int_eq(retain_by(STR("a"), STR("new"), 3000, 2), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("a"), STR("old"), 0, 1), OUTCOME_E_CONFLICT);
    ck_assert_int_eq(retain_by(STR("a"), STR(""), 0, 2), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("a"), STR("old"), 0, 1), OUTCOME_E_CONFLICT);
}
END_TEST

/* The clock was a day ahead when the client last connected. */
START_TEST(claim_from_the_future_does_not_count)
{
    use_format(true);
    ck_assert_int_eq(retain_by(STR("a"), STR("old"), 0, time_ago(-86400000)), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("a"), STR("new"), 0, time_ago(0)), OUTCOME_OK);
}
END_TEST

START_TEST(last_commit_wins_between_clients)
{
    struct answer a;
    use_format(_i);
    ck_assert_int_eq(retain_by(STR("a"), STR("of a"), 0, 2), OUTCOME_OK);
    ck_assert_int_eq(retain_by(STR("b"), STR("later"), 25000, 1), OUTCOME_OK);
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("r/1"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.payload_n, 5);
}
END_TEST

START_TEST(last_write_may_be_a_clear)
{
    struct answer a;
    use_format(_i);
    ck_assert_int_eq(retain_by(STR("a"), STR(""), 0, 1), OUTCOME_OK);
    CALL_AND_WAIT(a, stores_retain_last_write(client[1], TENANT, STR("r/1"), /*unless_version=*/0,
                                              on_retained_page, &a));
    ck_assert_uint_eq(a.count, 1);
    ck_assert_uint_eq(a.payload_n, 0);
    CALL_AND_WAIT(
        a, stores_retain_match(client[1], TENANT, STR("r/1"), STR(""), 10, on_retained_page, &a));
    ck_assert_uint_eq(a.count, 0);
}
END_TEST

/* The clock of the client's node is 0.8 s ahead. The will became due 0.4 s ago. */
START_TEST(will_replaces_the_message_of_its_connection)
{
    struct stores_retain_rules will = {.is_will = true, .writer.claim = 1};
    use_format(_i);
    ck_assert_int_eq(retain_by(STR("a"), STR("online"), -400, 1), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 400, will), OUTCOME_OK);

    /* The will is repeated, although its client has returned. */
    ck_assert_int_eq(retain_by(STR("a"), STR("online"), 0, 2), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 4000, will), OUTCOME_E_CONFLICT);
}
END_TEST

/* The node of client "a" was last heard of 5 s ago. */
START_TEST(late_will_replaces_no_message_from_after_the_end_of_its_node)
{
    struct stores_retain_rules will = {
        .is_will = true, .writer.claim = 1, .yields_after = time_ago(5000)};
    use_format(_i);
    ck_assert_int_eq(retain_by(STR("b"), STR("before"), 6000, 1), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 4000, will), OUTCOME_OK);
    will.writer.claim = 2;
    ck_assert_int_eq(retain_by(STR("a"), STR("its own"), 3500, 2), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 3000, will), OUTCOME_OK);

    will.writer.claim = 3;
    ck_assert_int_eq(retain_by(STR("b"), STR("after"), 2000, 1), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 0, will), OUTCOME_E_EXISTS);
    ck_assert_int_eq(retain_by(STR("b"), STR(""), 1000, 1), OUTCOME_OK);
    ck_assert_int_eq(retain_with_rules(STR("a"), STR("offline"), 0, will), OUTCOME_E_EXISTS);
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
    struct stores_retain_rules rules = {0};
    m.hlc = stores_time(client[0]);
    stores->hlc = m.hlc + hlc_of_ms(UINT64_C(365) * 86400 * 1000);
    CALL_AND_WAIT(a, stores_retain_put(client[0], TENANT, &m, &rules, on_put, &a));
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
    tcase_add_loop_test(t, retained_message_with_a_future_time_is_replaced_and_cleared, 0, 2);
    tcase_add_test(t, message_of_an_earlier_connection_is_refused);
    tcase_add_test(t, claim_from_the_future_does_not_count);
    tcase_add_loop_test(t, last_commit_wins_between_clients, 0, 2);
    tcase_add_test(t, page_of_large_messages_counts_for_its_tenant);
    tcase_add_loop_test(t, last_write_may_be_a_clear, 0, 2);
    tcase_add_loop_test(t, will_replaces_the_message_of_its_connection, 0, 2);
    tcase_add_loop_test(t, late_will_replaces_no_message_from_after_the_end_of_its_node, 0, 2);
    tcase_add_test(t, expiry_does_not_depend_on_a_former_clock);
    return t;
}
