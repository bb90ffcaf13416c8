/* Tombstones of cleared topics.  SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "base/hlc.h"
#include "retain/rows/retain_priv.h"
#include "unit/unit.h"

#define TENANT STR("acme")

static const struct range_bounds all = {.start = {"", 0}, .end = {"", 0}, .is_open = true};
static struct retain_machine *machine;
static struct range_out out; /* of the last command */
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
    out = (struct range_out){0};
}

static void apply(struct buf *command)
{
    range_out_reset(&out);
    retain_machine()->apply(machine, &(struct range_apply){.hlc = now, .command = buf_str(command)},
                            &out);
    buf_deinit(command);
}

/* An empty payload leaves a tombstone. The tenant may have one topic. */
static uint8_t write_at(const char *topic, const char *payload, uint64_t hlc)
{
    struct buf command = {0};
    struct retain_message m = {.topic = str_of(topic),
                               .payload = str_of(payload),
                               .publisher = STR("me"),
                               .hlc = hlc,
                               .expiry_sec = UINT32_MAX};
    retain_command_begin(&command);
    retain_command_set(
        &command, &(struct retain_put){
                      .tenant = TENANT, .message = m, .topic_max = 1, .leaves_tombstone = true});
    apply(&command);
    ck_assert_uint_eq(out.reply.n, 1);
    return out.reply.p[0];
}

static void wait_and_collect(uint64_t sec)
{
    struct buf command = {0};
    now += hlc_of_ms(sec * 1000);
    (void)retain_machine()->tick(machine, now, &command);
    apply(&command);
}

START_TEST(older_message_does_not_undo_a_clear)
{
    ck_assert_uint_eq(write_at("a", "", now), 0);
    ck_assert_uint_eq(write_at("a", "old", now - 1), RETAIN_E_OLD);
    ck_assert_uint_eq(write_at("a", "new", now + 1), 0);
    ck_assert_uint_eq(machine->tombstone_count, 0);
}
END_TEST

START_TEST(only_messages_of_clients_are_items)
{
    static const struct {
        const char *topic;
        uint64_t count;
    } row[] = {{"a", 1}, {"$SYS/broker/uptime", 0}, {"$SYS/broker/connection/b/state", 1}};
    ck_assert_uint_eq(write_at("$SYS/broker/cleared", "", now), 0);
    ck_assert_uint_eq(write_at(row[_i].topic, "x", now), 0);
    ck_assert_uint_eq(retain_machine()->item_count(machine), row[_i].count);
    ck_assert_uint_eq(write_at(row[_i].topic, "", now + 1), 0);
    ck_assert_uint_eq(retain_machine()->item_count(machine), 0);
}
END_TEST

START_TEST(tombstone_is_neither_matched_nor_counted)
{
    struct buf messages = {0}, after = {0};
    struct retain_page page = {
        .tenant = TENANT, .filter = STR("#"), .message_max = 9, .byte_max = 999};
    ck_assert_uint_eq(write_at("a", "x", now), 0);
    ck_assert_uint_eq(write_at("a", "", now), 0);
    retain_match(machine, &page, &messages, &after);
    ck_assert_uint_eq(messages.n, 0);
    ck_assert_uint_eq(machine->tenants.count, 0);
    ck_assert_uint_eq(write_at("b", "x", now), 0);
    ck_assert_uint_eq(write_at("a", "x", now), RETAIN_E_FULL);
}
END_TEST

START_TEST(page_names_the_latest_clear_among_its_topics)
{
    struct buf request = {0}, reply = {0};
    struct range_scan scan;
    struct retain_reply page;
    struct retain_message m;
    ck_assert_uint_eq(write_at("a/cleared", "", now), 0);
    retain_query_match(&request, TENANT, _i == 0 ? STR("a/#") : STR("b/#"), STR(""), 9, 999);
    ck_assert_int_eq(retain_machine()->query(machine, now, buf_str(&request), &reply, &scan), 0);

    ck_assert(retain_reply_begin(buf_str(&reply), &page));
    ck_assert(!retain_reply_next(&page, &m) && !page.is_bad);
    ck_assert_int_eq(page.cleared_version != 0, _i == 0);
    buf_deinit(&request);
    buf_deinit(&reply);
}
END_TEST

/* The second clock is a day ahead. */
START_TEST(tombstone_expires)
{
    ck_assert_uint_eq(write_at("a", "", now + hlc_of_ms(_i == 0 ? 0 : 86400000)), 0);
    wait_and_collect(RETAIN_TOMBSTONE_SEC - 1);
    ck_assert_uint_eq(machine->count, 1);
    wait_and_collect(1);
    ck_assert_uint_eq(machine->count, 0);
    ck_assert_uint_eq(out.row_count, 1);
    ck_assert(range_out_row(&out, 0).is_del);
}
END_TEST

/* Released versions load only the rows that retain_value_decode accepts. */
START_TEST(row_of_a_tombstone_is_loaded_and_is_no_message)
{
    struct retain_message m;
    ck_assert_uint_eq(write_at("a", "", now), 0);
    struct range_write row = range_out_row(&out, 0);
    uint64_t hash = retain_machine()->state_hash(machine);
    ck_assert(!retain_value_decode(row.value, &m));
    retain_machine()->reset(machine, &all);
    retain_machine()->load(machine, row.key, row.value);
    ck_assert_uint_eq(retain_machine()->state_hash(machine), hash);
    ck_assert_uint_eq(write_at("a", "old", now - 1), RETAIN_E_OLD);
}
END_TEST

/* The row of "on" by the client "me", as data format 1 has it. */
START_TEST(row_of_a_released_version_is_a_message)
{
    static const uint8_t row[] = {0xe8, 0x01, 0x03, 0x02, 0x6f, 0x6e, 0x07, 0x02, 0x6d, 0x65,
                                  0x08, 0x80, 0x80, 0x80, 0x92, 0xf4, 0x01, 0x0c, 0x01};
    retain_machine()->load(machine, str_view("acme\0a", 6), str_view(row, sizeof row));
    ck_assert_uint_eq(machine->tombstone_count, 0);
    ck_assert_uint_eq(write_at("b", "x", now), RETAIN_E_FULL);
    ck_assert_uint_eq(write_at("a", "", now - 1), RETAIN_E_OLD);
    ck_assert_uint_eq(write_at("a", "", now), 0);
    ck_assert_uint_eq(machine->tombstone_count, 1);
}
END_TEST

START_TEST(split_divides_the_tombstones)
{
    struct str key = str_view("acme\0b", 6);
    struct range_bounds left = {.start = STR(""), .end = key},
                        right = {.start = key, .end = STR(""), .is_open = true};
    ck_assert_uint_eq(write_at("a", "", now) | write_at("b", "", now) | write_at("c", "x", now), 0);
    struct retain_machine *other = retain_machine()->split(machine, &left, &right, &out);
    ck_assert_uint_eq(machine->tombstone_count, 1);
    ck_assert_uint_eq(machine->count, 1);
    ck_assert_uint_eq(other->tombstone_count, 1);
    ck_assert_uint_eq(other->count, 2);
    retain_machine()->free(other);
}
END_TEST

START_TEST(clear_beyond_the_limit_leaves_no_tombstone)
{
    char topic[16];
    unsigned failed = 0;
    ck_assert_uint_eq(write_at("last", "x", now), 0);
    for (unsigned i = 0; i < RETAIN_TOMBSTONES_MAX; i++) {
        (void)snprintf(topic, sizeof topic, "%u", i);
        failed += write_at(topic, "", now) != 0;
    }
    ck_assert_uint_eq(failed, 0);
    ck_assert_uint_eq(write_at("last", "", now), 0);
    ck_assert_uint_eq(machine->count, RETAIN_TOMBSTONES_MAX);
    ck_assert(range_out_row(&out, 0).is_del);
}
END_TEST

Suite *tombstones_suite(void);
Suite *tombstones_suite(void)
{
    Suite *s = suite_create("tombstones");
    TCase *t = tcase_create("all");
    tcase_set_timeout(t, 120);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, older_message_does_not_undo_a_clear);
    tcase_add_test(t, tombstone_is_neither_matched_nor_counted);
    tcase_add_loop_test(t, page_names_the_latest_clear_among_its_topics, 0, 2);
    tcase_add_loop_test(t, only_messages_of_clients_are_items, 0, 3);
    tcase_add_loop_test(t, tombstone_expires, 0, 2);
    tcase_add_test(t, row_of_a_tombstone_is_loaded_and_is_no_message);
    tcase_add_test(t, row_of_a_released_version_is_a_message);
    tcase_add_test(t, split_divides_the_tombstones);
    tcase_add_test(t, clear_beyond_the_limit_leaves_no_tombstone);
    suite_add_tcase(s, t);
    return s;
}
