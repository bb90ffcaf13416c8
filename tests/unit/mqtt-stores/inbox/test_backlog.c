/* Queues of format 3: their length, limits, disk budget, duplicates and deletion.
 * SPDX-License-Identifier: Apache-2.0 */
#include "inbox/machine_priv.h"
#include "unit/mqtt-stores/inbox/inbox_unit.h"

#define TEXT "0123456789"

static uint8_t insert_limited(struct fixture *w, const struct inbox_ref *ref,
                              struct inbox_limits limits, struct str bytes)
{
    struct inbox_message m = {.tenant = ref->tenant, .limits = limits};
    return insert_with(w, ref, 1, &m, bytes);
}

static void insert_many(struct fixture *w, const struct inbox_ref *ref, unsigned count)
{
    while (count-- > 0)
        ck_assert_uint_eq(insert_limited(w, ref, (struct inbox_limits){0}, STR(TEXT)), INBOX_OK);
}

static uint8_t insert_exchange(struct fixture *w, const struct inbox_ref *ref, uint64_t publisher,
                               uint64_t exchange, uint64_t floor)
{
    struct inbox_message m = {
        .tenant = ref->tenant, .publisher = publisher, .exchange = exchange, .floor = floor};
    return insert_with(w, ref, 2, &m, STR(TEXT));
}

static const struct inbox_session *session_of(const struct fixture *w, const struct inbox_ref *ref)
{
    return inbox_session_find(w->r.m, ref->tenant, ref->client);
}

static struct inbox_ref attach_client(struct fixture *w, const char *client)
{
    struct inbox_attach a = attach_of(client, 1);
    return attach(w, &a);
}

static struct inbox_ref away_client(struct fixture *w, const char *client)
{
    struct inbox_ref ref = attach_client(w, client);
    ck_assert_uint_eq(detach(w, &ref, 100, false), INBOX_OK);
    return ref;
}

static void check_drop(struct fixture *w, enum inbox_drop_cause cause, uint64_t count)
{
    struct inbox_effect e;
    ck_assert_uint_eq(count_effects(w, INBOX_EFFECT_DROPPED, &e), 1);
    ck_assert_int_eq(e.drop.cause, cause);
    ck_assert_uint_eq(e.drop.count, count);
    ck_str(e.drop.user, STR("user"));
}

START_TEST(queue_is_longer_than_the_packet_identifiers)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_ref ref = away_client(&w, "c");
    insert_many(&w, &ref, 70000);
    ck_assert_ptr_null(session_of(&w, &ref)->live);
    replica_reload(&w.r);
    ck_assert_uint_eq(inbox_queue_count(session_of(&w, &ref)), 70000);
    ck_assert_uint_eq(inbox_queue_bytes(session_of(&w, &ref)), 700000);
    ck_str(read_backlog(&w, &ref, false, 69999), STR("69999:01234567|70000:01234567"));
    fixture_close(&w);
}
END_TEST

START_TEST(commit_frees_the_bytes_up_to_its_offset)
{
    struct fixture w;
    struct inbox_effect e;
    struct inbox_push push;
    fixture_open(&w);
    struct inbox_ref ref = attach_client(&w, "c");
    struct inbox_limits limits = {.byte_max = 30};
    insert_many(&w, &ref, 2);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_PUSH, &e), 1);
    ck_assert(inbox_effect_push(&e.rest, &push));
    ck_assert_uint_eq(insert_limited(&w, &ref, limits, STR("ab")), INBOX_OK);
    ck_assert_uint_eq(insert_limited(&w, &ref, limits, STR(TEXT)), INBOX_E_DROPPED);
    check_drop(&w, INBOX_DROP_LIMIT, 1);
    inbox_command_commit(
        &w.command, &(struct inbox_commit){.ref = ref, .acked = push.seq, .offset = push.offset});
    apply(&w);
    replica_reload(&w.r);
    ck_assert_uint_eq(inbox_queue_bytes(session_of(&w, &ref)), 2);
    ck_assert_uint_eq(session_of(&w, &ref)->dropped, 1);
    limits = (struct inbox_limits){.count_max = 1, .is_rejecting = true};
    ck_assert_uint_eq(insert_limited(&w, &ref, limits, STR(TEXT)), INBOX_E_REFUSED);
    commit(&w, &ref, 3, 0, 0);
    ck_assert_uint_eq(inbox_machine_disk_bytes(w.r.m), 0);
    fixture_close(&w);
}
END_TEST

START_TEST(queue_of_format_2_continues_in_format_3)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_ref ref = attach_client(&w, "c");
    w.old_format = 2;
    while (insert(&w, &ref, 2, "old", 0, 0) == INBOX_OK)
        continue;
    w.old_format = 0;
    insert_many(&w, &ref, 2);
    commit(&w, &ref, 8, 10, INBOX_PHASE_RECEIVED);
    commit(&w, &ref, 8, 11, INBOX_PHASE_RECEIVED);
    replica_reload(&w.r);
    ck_str(read_backlog(&w, &ref, false, 0), STR("9:old"));
    /* An empty answer would tell the reader that the queue has no further messages. */
    ck_str(read_backlog(&w, &ref, false, 10), STR("11:01234567|12:01234567"));
    ref = attach_client(&w, "c");
    ck_str(w.reply.phases, STR("\x0a\x01\x0b\x01"));
    fixture_close(&w);
}
END_TEST

START_TEST(long_queue_of_format_2_is_read_first)
{
    struct fixture w;
    struct inbox_attach a = attach_of("c", 1);
    a.limit = 300;
    fixture_open(&w);
    w.old_format = 2;
    struct inbox_ref ref = attach(&w, &a);
    while (insert(&w, &ref, 1, "old", 0, 0) == INBOX_OK)
        continue;
    w.old_format = 0;
    insert_many(&w, &ref, 1);
    ck_str(read_backlog(&w, &ref, false, 299), STR("299:old|300:old"));
    ck_str(read_backlog(&w, &ref, false, 301), STR("301:01234567"));
    fixture_close(&w);
}
END_TEST

START_TEST(disk_budget_stops_the_largest_queue)
{
    struct fixture w;
    char bytes[1000] = {0};
    struct str message = str_view(bytes, sizeof bytes);
    struct inbox_limits limits = {.disk_max = 1000000, .disk_free = 1000000};
    fixture_open(&w);
    struct inbox_ref abandoned = away_client(&w, "abandoned"), device = away_client(&w, "device");
    struct inbox_ref service = attach_client(&w, "service");
    while (insert_limited(&w, &abandoned, limits, message) == INBOX_OK)
        continue;
    check_drop(&w, INBOX_DROP_DISK, 1);
    ck_assert_uint_gt(inbox_machine_disk_bytes(w.r.m), 900000);
    for (int i = 0; i < 10; i++)
        ck_assert_uint_eq(insert_limited(&w, &device, limits, message), INBOX_OK);
    ck_assert_uint_le(inbox_machine_disk_bytes(w.r.m), limits.disk_max);
    uint8_t outcome;
    while ((outcome = insert_limited(&w, &service, limits, message)) == INBOX_OK)
        continue;
    ck_assert_uint_eq(outcome, INBOX_E_REFUSED);
    limits.is_rejecting = true;
    ck_assert_uint_eq(insert_limited(&w, &abandoned, limits, message), INBOX_E_REFUSED);
    inbox_command_purge(&w.command, abandoned.tenant, abandoned.client);
    apply(&w);
    ck_assert_uint_eq(insert_limited(&w, &abandoned, limits, message), INBOX_OK);
    limits.disk_free = 100; /* other ranges use the budget */
    ck_assert_uint_eq(insert_limited(&w, &abandoned, limits, message), INBOX_E_REFUSED);
    fixture_close(&w);
}
END_TEST

/* Returns how many messages the queue has taken. */
static unsigned fill_queue(struct fixture *w, const struct inbox_ref *ref,
                           struct inbox_limits limits)
{
    unsigned count = 0;
    while (insert_limited(w, ref, limits, STR(TEXT)) == INBOX_OK)
        count++;
    return count;
}

START_TEST(long_keys_count_only_in_format_7)
{
    struct fixture w;
    char name[2001] = {0};
    struct inbox_limits limits = {.disk_max = 20000, .disk_free = 20000, .share.is_enforced = true};
    fixture_open(&w);
    struct inbox_ref ref = away_client(&w, memset(name, 'c', sizeof name - 1));
    ck_assert_uint_eq(fill_queue(&w, &ref, limits), 10);
    replica_reload(&w.r);
    ck_assert_uint_eq(fill_queue(&w, &ref, limits), 0);

    limits.share.is_enforced = false;
    ck_assert_uint_gt(fill_queue(&w, &ref, limits), 200);
    fixture_close(&w);
}
END_TEST

START_TEST(bytes_of_a_tenant_in_other_ranges_count)
{
    struct fixture w;
    struct inbox_limits limits = {.disk_max = 1000000, .disk_free = 10000};
    fixture_open(&w);
    struct inbox_ref ref = away_client(&w, "device");
    limits.share = (struct inbox_tenant_share){.is_enforced = true, .disk_bytes = 900000};
    ck_assert_uint_eq(insert_limited(&w, &ref, limits, STR(TEXT)), INBOX_E_DROPPED);
    check_drop(&w, INBOX_DROP_DISK, 1);

    limits.share.disk_bytes = 90000;
    ck_assert_uint_eq(insert_limited(&w, &ref, limits, STR(TEXT)), INBOX_OK);

    limits.disk_max = 0; /* the limit of the tenant needs no budget */
    limits.share.disk_bytes_max = 90000;
    ck_assert_uint_eq(insert_limited(&w, &ref, limits, STR(TEXT)), INBOX_E_DROPPED);
    fixture_close(&w);
}
END_TEST

START_TEST(exchanges_of_many_publishers_are_stored_once)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_ref ref = away_client(&w, "c");
    for (uint64_t publisher = 1; publisher <= 3000; publisher++)
        ck_assert_uint_eq(insert_exchange(&w, &ref, publisher, 5, 4), INBOX_OK);
    replica_reload(&w.r);
    ck_assert_uint_eq(insert_exchange(&w, &ref, 1, 5, 4), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert_exchange(&w, &ref, 1, 3, 3), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert_exchange(&w, &ref, 1, 4, 4), INBOX_OK);
    size_t rows = w.r.row_count;
    for (uint64_t exchange = 6; exchange < 106; exchange++)
        ck_assert_uint_eq(insert_exchange(&w, &ref, 1, exchange, exchange), INBOX_OK);
    ck_assert_uint_eq(w.r.row_count, rows + 100 - 1);
    w.ms += 3600000;
    for (uint64_t exchange = 106; exchange < 1106; exchange++)
        ck_assert_uint_eq(insert_exchange(&w, &ref, 1, exchange, exchange), INBOX_OK);
    ck_assert_uint_eq(insert_exchange(&w, &ref, 3000, 5, 4), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert_exchange(&w, &ref, 2, 5, 4), INBOX_OK);
    fixture_close(&w);
}
END_TEST

/* The session of the same client must keep its messages, which have the same numbers. */
START_TEST(rows_of_an_ended_queue_are_deleted_in_steps)
{
    struct fixture w;
    struct replica right;
    fixture_open(&w);
    struct inbox_ref ref = away_client(&w, "c");
    insert_many(&w, &ref, 9000);
    struct inbox_attach a = attach_of("c", 1);
    a.clean_start = true;
    ref = attach(&w, &a);
    check_drop(&w, INBOX_DROP_CLEAN_START, 9000);
    ck_assert_uint_eq(inbox_machine_disk_bytes(w.r.m), 0);
    insert_many(&w, &ref, 1);
    advance_time(&w, 100);
    ck_assert_uint_gt(w.r.row_count, 4000);
    replica_split(&w.r, &right, STR("s\0\0"));
    replica_close(&w.r);
    w.r = right;
    advance_time(&w, 100);
    replica_reload(&w.r);
    advance_time(&w, 100);
    ck_str(read_backlog(&w, &ref, false, 0), STR("1:01234567"));
    detach(&w, &ref, 1, false);
    w.ms += 1000;
    w.r.ops->tick(w.r.m, hlc_of_ms(w.ms), &w.command);
    apply(&w);
    check_drop(&w, INBOX_DROP_EXPIRED, 1);
    ck_assert_uint_eq(w.r.row_count, 0);
    fixture_close(&w);
}
END_TEST

enum bulk_deletion { BY_SESSION_EXPIRY, BY_OPERATOR, BY_MESSAGE_EXPIRY, BULK_DELETION_COUNT };

/* Builds the next command of such a deletion. Returns false if there is none. */
static bool propose_deletion(struct fixture *w, enum bulk_deletion how)
{
    w->command.n = w->query.n = 0;
    if (how == BY_OPERATOR) {
        inbox_query_expire(&w->query, STR("t"), /*age_sec=*/0, 500);
        ck_assert_int_eq(replica_query(&w->r, hlc_of_ms(w->ms), buf_str(&w->query), &w->command),
                         0);
    } else {
        w->ms += 10;
        (void)w->r.ops->tick(w->r.m, hlc_of_ms(w->ms), &w->command);
    }
    return w->command.n > 0;
}

/* Applies all commands of a deletion. Each of them, and the keys that it deletes, must be small. */
static void delete_in_small_commands(struct fixture *w, enum bulk_deletion how)
{
    while (propose_deletion(w, how)) {
        ck_assert_uint_lt(w->command.n, 2u << 20);
        apply(w);
        ck_assert_uint_lt(w->r.out.bytes.n, 2u << 20);
    }
}

START_TEST(many_queues_are_deleted_by_small_commands)
{
    enum { SESSION_COUNT = 12, MESSAGE_COUNT = 60, ID_LEN = 4000 };
    static char client[ID_LEN + 1];
    memset(client, 'c', ID_LEN);

    for (enum bulk_deletion how = 0; how < BULK_DELETION_COUNT; how++) {
        struct fixture w;
        fixture_open(&w);
        struct inbox_message m = {.tenant = STR("t")};
        m.lifetime_ms = how == BY_MESSAGE_EXPIRY ? 20000 : 0;
        for (unsigned i = 0; i < SESSION_COUNT; i++) {
            client[0] = (char)('a' + i);
            struct inbox_ref ref = away_client(&w, client);
            for (unsigned k = 0; k < MESSAGE_COUNT; k++)
                ck_assert_uint_eq(insert_with(&w, &ref, i % 2, &m, STR(TEXT)), INBOX_OK);
        }

        w.ms += how == BY_SESSION_EXPIRY ? 101000 : 50000;
        delete_in_small_commands(&w, how);
        ck_assert_uint_lt(w.r.row_count, SESSION_COUNT * 5);
        fixture_close(&w);
    }
}
END_TEST

START_TEST(remembered_exchanges_are_deleted_by_small_commands)
{
    enum { SESSION_COUNT = 12, PUBLISHER_COUNT = 100, ID_LEN = 4000 };
    static char client[ID_LEN + 1];
    struct fixture w;
    memset(client, 'c', ID_LEN);
    fixture_open(&w);
    for (unsigned i = 0; i < SESSION_COUNT; i++) {
        client[0] = (char)('a' + i);
        struct inbox_ref ref = away_client(&w, client);
        for (uint64_t publisher = 1; publisher <= PUBLISHER_COUNT; publisher++)
            ck_assert_uint_eq(insert_exchange(&w, &ref, publisher, 1, 1), INBOX_OK);
        inbox_command_purge(&w.command, ref.tenant, ref.client);
        apply(&w);
    }
    ck_assert_uint_gt(w.r.row_count, SESSION_COUNT * PUBLISHER_COUNT);

    delete_in_small_commands(&w, BY_OPERATOR);
    ck_assert_uint_eq(w.r.row_count, 0);
    fixture_close(&w);
}
END_TEST

START_TEST(long_identifier_makes_steps_shorter)
{
    static char client[4001];
    struct fixture w;
    fixture_open(&w);
    struct inbox_ref ref = away_client(&w, memset(client, 'c', sizeof client - 1));
    insert_many(&w, &ref, 1100);

    w.ms += 101000;
    delete_in_small_commands(&w, BY_SESSION_EXPIRY);
    ck_assert_uint_eq(w.r.row_count, 0);
    fixture_close(&w);
}
END_TEST

START_TEST(long_identifiers_make_no_large_command)
{
    enum { SESSION_COUNT = 40, ID_LEN = 65000 };
    static char client[ID_LEN + 1];
    memset(client, 'c', ID_LEN);

    for (enum bulk_deletion how = 0; how <= BY_OPERATOR; how++) {
        struct fixture w;
        fixture_open(&w);
        for (unsigned i = 0; i < SESSION_COUNT; i++) {
            client[0] = (char)('A' + i);
            (void)away_client(&w, client);
        }

        w.ms += 101000;
        delete_in_small_commands(&w, how);
        ck_assert_uint_eq(w.r.row_count, 0);
        fixture_close(&w);
    }
}
END_TEST

START_TEST(rows_of_a_fast_drain_are_deleted_later)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_ref ref = away_client(&w, "c");
    insert_many(&w, &ref, 20000);
    ref = attach_client(&w, "c");
    size_t row_count = w.r.row_count;
    for (uint64_t acked = 500; acked <= 3000; acked += 500)
        commit(&w, &ref, acked, 0, 0);
    commit(&w, &ref, 3001, 0, 0);
    ck_assert_uint_ge(w.r.row_count, row_count);
    replica_reload(&w.r);
    ck_assert_uint_eq(((const struct inbox_machine *)w.r.m)->queues.garbage.count, 1);
    ck_assert_uint_eq(inbox_queue_count(session_of(&w, &ref)), 20000 - 3001);
    advance_time(&w, 100);
    ck_assert_uint_le(w.r.row_count, row_count - 3000);
    ck_str(read_backlog(&w, &ref, false, 20000), STR("20000:01234567"));
    fixture_close(&w);
}
END_TEST

START_TEST(purge_empties_the_queue_and_keeps_the_session)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_ref ref = away_client(&w, "c");
    insert_many(&w, &ref, 2000);
    inbox_command_purge(&w.command, ref.tenant, ref.client);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(w.reply.dropped, 2000);
    check_drop(&w, INBOX_DROP_PURGED, 2000);
    replica_reload(&w.r);
    ck_assert_uint_eq(inbox_queue_bytes(session_of(&w, &ref)), 0);
    insert_many(&w, &ref, 1);
    advance_time(&w, 100);
    ck_str(read_backlog(&w, &ref, false, 0), STR("2001:01234567"));
    ck_assert_uint_eq(w.r.row_count, 4); /* i, k, m and the message */
    fixture_close(&w);
}
END_TEST

START_TEST(fetch_counts_the_bytes_of_shared_messages)
{
    struct fixture w;
    static char bytes[400000];
    fixture_open(&w);
    struct inbox_ref refs[] = {away_client(&w, "a"), away_client(&w, "b")};
    for (int i = 0; i < 3; i++) {
        inbox_command_insert(&w.command);
        old_message_put(&w.command, (struct old_insert){.format = 5},
                        &(struct inbox_message){.tenant = STR("t")},
                        str_view(memset(bytes, 'x', sizeof bytes), sizeof bytes));
        for (size_t k = 0; k < countof(refs); k++)
            inbox_command_insert_receiver(
                &w.command, &(struct inbox_receiver){refs[k].client, refs[k].incarnation, 1, 8, 2,
                                                     (uint32_t[]){7, 70000}});
        apply(&w);
    }
    replica_reload(&w.r);
    ck_assert_uint_lt(inbox_machine_disk_bytes(w.r.m), 4 * sizeof bytes);
    ck_str(read_backlog(&w, &refs[0], false, 0), STR("1:xxxxxxxx|2:xxxxxxxx"));
    fixture_close(&w);
}
END_TEST

START_TEST(finished_messages_behind_a_skipped_one_share_one_row)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("device", 1);
    struct inbox_ref ref = attach(&w, &a);
    for (uint64_t seq = 1; seq <= 9; seq++)
        ck_assert_uint_eq(insert(&w, &ref, 1, "m", 0, 0), INBOX_OK);

    size_t row_count = w.r.row_count;
    static const uint64_t done[] = {2, 3, 4, 5, 3, 7, 8}; /* 1 and 6 are skipped */
    for (size_t i = 0; i < countof(done); i++)
        ck_assert_uint_eq(commit(&w, &ref, 0, done[i], INBOX_PHASE_DONE_IN_RUN), INBOX_OK);
    ck_assert_uint_eq(w.r.row_count, row_count + 2);

    uint64_t hash = w.r.ops->state_hash(w.r.m);
    replica_reload(&w.r);
    ck_assert_uint_eq(w.r.ops->state_hash(w.r.m), hash);

    static const struct inbox_msg_phase expected[] = {{2, INBOX_PHASE_DONE},
                                                      {5, INBOX_PHASE_DONE_IN_RUN},
                                                      {7, INBOX_PHASE_DONE},
                                                      {8, INBOX_PHASE_DONE_IN_RUN}};
    struct inbox_msg_phase phase;
    (void)attach(&w, &a);
    for (size_t i = 0; i < countof(expected); i++) {
        ck_assert(inbox_reply_phase(&w.reply.phases, &phase));
        ck_assert_uint_eq(phase.seq, expected[i].seq);
        ck_assert_uint_eq(phase.phase, expected[i].phase);
    }
    ck_assert(!inbox_reply_phase(&w.reply.phases, &phase));
    fixture_close(&w);
}
END_TEST

Suite *inbox_backlog_suite(void)
{
    Suite *s = suite_create("inbox backlog");
    TCase *t = tcase_create("format 3");
    tcase_set_timeout(t, 120);
    tcase_add_test(t, queue_is_longer_than_the_packet_identifiers);
    tcase_add_test(t, commit_frees_the_bytes_up_to_its_offset);
    tcase_add_test(t, queue_of_format_2_continues_in_format_3);
    tcase_add_test(t, long_queue_of_format_2_is_read_first);
    tcase_add_test(t, disk_budget_stops_the_largest_queue);
    tcase_add_test(t, long_keys_count_only_in_format_7);
    tcase_add_test(t, bytes_of_a_tenant_in_other_ranges_count);
    tcase_add_test(t, exchanges_of_many_publishers_are_stored_once);
    tcase_add_test(t, rows_of_an_ended_queue_are_deleted_in_steps);
    tcase_add_test(t, many_queues_are_deleted_by_small_commands);
    tcase_add_test(t, remembered_exchanges_are_deleted_by_small_commands);
    tcase_add_test(t, long_identifier_makes_steps_shorter);
    tcase_add_test(t, long_identifiers_make_no_large_command);
    tcase_add_test(t, rows_of_a_fast_drain_are_deleted_later);
    tcase_add_test(t, purge_empties_the_queue_and_keeps_the_session);
    tcase_add_test(t, fetch_counts_the_bytes_of_shared_messages);
    tcase_add_test(t, finished_messages_behind_a_skipped_one_share_one_row);
    suite_add_tcase(s, t);
    return s;
}
