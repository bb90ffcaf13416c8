/* The order of the writes to one retained topic.  SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "base/hlc.h"
#include "base/rng.h"
#include "retain/rows/retain_priv.h"
#include "unit/unit.h"

#define TENANT STR("acme")
#define TOPIC STR("state")
#define WILL RETAIN_COUNTER_OF_WILL

static const struct range_bounds all = {.start = {"", 0}, .end = {"", 0}, .is_open = true};
static struct retain_machine *machine;
static struct range_out out;     /* of the last command */
static struct buf key, row, got; /* the last row that was written, and the last reply to a query */
static uint64_t now;

static void setup(void)
{
    machine = retain_machine()->new (NULL);
    retain_machine()->reset(machine, &all);
    now = hlc_of_ms(1000000);
}

static void teardown(void)
{
    retain_machine()->free(machine);
    range_out_deinit(&out);
    buf_deinit(&key);
    buf_deinit(&row);
    buf_deinit(&got);
    out = (struct range_out){0};
}

static void apply(struct buf *command)
{
    range_out_reset(&out);
    retain_machine()->apply(machine, &(struct range_apply){.hlc = now, .command = buf_str(command)},
                            &out);
    buf_deinit(command);
    if (out.row_count == 0)
        return;

    key.n = row.n = 0;
    buf_put_str(&key, range_out_row(&out, 0).key);
    buf_put_str(&row, range_out_row(&out, 0).value);
}

static struct retain_put write_of(const char *client, uint64_t claim, uint64_t counter,
                                  const char *payload)
{
    return (struct retain_put){.tenant = TENANT,
                               .message = {.topic = TOPIC,
                                           .payload = str_of(payload),
                                           .publisher = str_of(client),
                                           .hlc = now,
                                           .expiry_sec = UINT32_MAX},
                               .leaves_tombstone = true,
                               .claim = claim,
                               .counter = counter};
}

static struct retain_put_reply run(const struct retain_put *p)
{
    struct buf command = {0};
    struct retain_put_reply reply;
    retain_command_put(&command, p);
    apply(&command);
    ck_assert(retain_reply_put(buf_str(&out.reply), &reply));
    return reply;
}

static struct retain_put_reply put(const char *client, uint64_t claim, uint64_t counter,
                                   const char *payload)
{
    struct retain_put p = write_of(client, claim, counter, payload);
    return run(&p);
}

static enum retain_get get_unless(uint64_t version, struct retain_message *out_message)
{
    struct buf query = {0};
    struct range_scan scan;
    retain_query_get(&query, TENANT, TOPIC);
    retain_query_get_unless(&query, version);
    got.n = 0;
    (void)retain_machine()->query(machine, now, buf_str(&query), &got, &scan);
    buf_deinit(&query);
    return retain_reply_get(buf_str(&got), now, out_message);
}

/* Empty: the topic is cleared. */
static struct str stored(void)
{
    struct retain_message m;
    return get_unless(0, &m) == RETAIN_GET_FOUND ? m.payload : STR("");
}

static void restart(void)
{
    retain_machine()->reset(machine, &all);
    retain_machine()->load(machine, buf_str(&key), buf_str(&row));
    retain_machine()->loaded(machine);
}

START_TEST(last_commit_of_two_clients_wins_whatever_their_clocks_say)
{
    struct retain_put early = write_of("a", 9, 1, "of a");
    early.message.hlc -= hlc_of_ms(60000);
    uint64_t first = put("b", 20, 1, "of b").version;

    struct retain_put_reply second = run(&early);
    ck_assert_uint_eq(second.outcome, 0);
    ck_assert_uint_gt(second.version, first);
    ck_str(stored(), STR("of a"));
}
END_TEST

START_TEST(command_that_runs_again_changes_nothing)
{
    (void)put("a", 5, 1, "1");
    uint64_t second = put("a", 5, 2, "2").version;
    ck_assert_uint_eq(put("a", 5, 2, "2").version, second);

    uint64_t third = put("b", 6, 1, "3").version;
    restart();
    for (uint64_t counter = 1; counter <= 2; counter++) {
        struct retain_put_reply again = put("a", 5, counter, "again");
        ck_assert_uint_eq(again.outcome, 0);
        ck_assert_uint_lt(again.version, third);
        ck_assert_uint_eq(out.row_count, 0);
    }
    ck_str(stored(), STR("3"));
}
END_TEST

START_TEST(earlier_connection_stays_out)
{
    const char *later = _i == 0 ? "new" : "";
    uint64_t version = put("a", 6, 1, later).version;
    restart();

    struct retain_put_reply late = put("a", 5, 100, "old");
    ck_assert_uint_eq(late.outcome, RETAIN_E_SUPERSEDED);
    ck_assert_uint_eq(late.later_claim, 6);
    ck_assert_uint_lt(late.version, version);
    ck_assert_uint_eq(put("a", 5, WILL, "offline").outcome, RETAIN_E_SUPERSEDED);
    ck_str(stored(), str_of(later));
}
END_TEST

START_TEST(will_is_the_last_write_of_its_connection)
{
    (void)put("a", 5, 1, "online");
    ck_assert_uint_eq(put("a", 5, WILL, "offline").outcome, 0);
    ck_assert_uint_eq(put("a", 5, 2, "late").outcome, RETAIN_E_SUPERSEDED);
    ck_str(stored(), STR("offline"));

    ck_assert_uint_eq(put("a", 6, 1, "online").outcome, 0);
    ck_str(stored(), STR("online"));
}
END_TEST

START_TEST(late_will_yields_only_to_another_client)
{
    struct retain_put will = write_of("a", 5, WILL, "offline");
    will.yields_after = now - 1;
    (void)put(_i == 0 ? "a" : "b", 5, 1, "online");

    ck_assert_uint_eq(run(&will).outcome, _i == 0 ? 0 : RETAIN_E_OLD);
    ck_str(stored(), _i == 0 ? STR("offline") : STR("online"));
}
END_TEST

START_TEST(claim_of_a_wrong_clock_keeps_nobody_out)
{
    struct retain_put next = write_of("a", 6, 1, "right");
    (void)put("a", 1000, 1, "wrong");
    ck_assert_uint_eq(run(&next).outcome, RETAIN_E_SUPERSEDED);

    next.claim_max = 999;
    ck_assert_uint_eq(run(&next).outcome, 0);
    ck_assert_uint_eq(put("a", 6, 2, "later").outcome, 0);
    ck_str(stored(), STR("later"));
}
END_TEST

/* Format 6 has written the row, by a clock that was an hour ahead. */
START_TEST(row_without_numbers_is_read_and_replaced)
{
    struct buf command = {0};
    struct retain_message m;
    struct retain_put old = write_of("a", 0, 0, "old");
    old.message.hlc += hlc_of_ms(3600000);
    retain_command_begin(&command);
    retain_command_set(&command, &old);
    apply(&command);
    restart();
    ck_assert_int_eq(get_unless(0, &m), RETAIN_GET_FOUND);
    ck_assert_uint_eq(retain_message_version(&m), 0);

    ck_assert_uint_gt(put("a", 5, 1, "new").version, old.message.hlc);
    ck_str(stored(), STR("new"));
}
END_TEST

START_TEST(reader_gets_no_payload_that_it_has)
{
    struct retain_message m;
    uint64_t version = put("a", 5, 1, "1").version;
    ck_assert_int_eq(get_unless(version, &m), RETAIN_GET_UNCHANGED);
    ck_assert_int_eq(get_unless(version - 1, &m), RETAIN_GET_FOUND);
    ck_assert_uint_eq(retain_message_version(&m), version);
}
END_TEST

/* Four clients write and reconnect, and any earlier command runs again at any time. */
START_TEST(repetitions_never_change_the_result)
{
    static const char *const client[] = {"a", "b", "c", "d"};
    static struct retain_put sent[500];
    static char payload[countof(sent)][8];
    uint64_t claim[] = {1, 1, 1, 1}, version = 0;
    struct rng r;
    rng_init(&r, (uint64_t)_i);

    for (size_t i = 0; i < countof(sent); i++) {
        size_t who = rng_below(&r, countof(client));
        claim[who] += rng_below(&r, 5) == 0;
        now += rng_below(&r, 2);
        snprintf(payload[i], sizeof payload[i], "%.0zu", rng_below(&r, 8) == 0 ? 0 : i + 1);
        sent[i] = write_of(client[who], claim[who], i + 1, payload[i]);

        struct retain_put_reply reply = run(&sent[i]);
        ck_assert_uint_gt(reply.version, version);
        version = reply.version;
        ck_assert_uint_le(run(&sent[rng_below(&r, i + 1)]).version, version);
        ck_str(stored(), str_of(payload[i]));
        if (rng_below(&r, 10) == 0)
            restart();
    }
}
END_TEST

Suite *put_suite(void);
Suite *put_suite(void)
{
    Suite *s = suite_create("put");
    TCase *t = tcase_create("put");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, last_commit_of_two_clients_wins_whatever_their_clocks_say);
    tcase_add_test(t, command_that_runs_again_changes_nothing);
    tcase_add_loop_test(t, earlier_connection_stays_out, 0, 2);
    tcase_add_test(t, will_is_the_last_write_of_its_connection);
    tcase_add_loop_test(t, late_will_yields_only_to_another_client, 0, 2);
    tcase_add_test(t, claim_of_a_wrong_clock_keeps_nobody_out);
    tcase_add_test(t, row_without_numbers_is_read_and_replaced);
    tcase_add_test(t, reader_gets_no_payload_that_it_has);
    tcase_add_loop_test(t, repetitions_never_change_the_result, 0, 4);
    suite_add_tcase(s, t);
    return s;
}
