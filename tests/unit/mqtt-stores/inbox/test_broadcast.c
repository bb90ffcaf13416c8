/* Messages for many sessions: payloads, holds and runs of QoS 0.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hlc.h"
#include "base/rng.h"
#include "inbox/machine_priv.h"
#include "inbox/queues/payload_priv.h"
#include "support/checks.h"
#include "unit/mqtt-stores/inbox/inbox_unit.h"

#define DEVICES 8
#define ALL ((1u << DEVICES) - 1)
#define SIZE 20000u

struct fleet {
    struct fixture w;
    char name[DEVICES][4];
    struct inbox_ref ref[DEVICES];
    size_t size; /* of the next messages */
};

static struct inbox_session *session_of(const struct fleet *f, size_t i)
{
    return inbox_session_find(f->w.r.m, STR("t"), str_of(f->name[i]));
}

static void device_attach(struct fleet *f, size_t i, bool is_clean)
{
    struct inbox_attach a = attach_of(f->name[i], 1);
    a.qos0_drop_oldest = i % 2;
    a.clean_start = is_clean;
    f->ref[i] = attach(&f->w, &a);

    /* Without the former machine, a salvage cannot tell which of two lives of a session is the later one. */
    if (is_clean) {
        replica_close(&f->w.older);
        replica_copy(&f->w.older, &f->w.r, NULL);
    }
}

static void device_leave(struct fleet *f, size_t i)
{
    struct inbox_detach d = {
        .ref = f->ref[i], .expiry_sec = INBOX_NEVER, .sent = session_of(f, i)->acked + 1};
    inbox_command_detach(&f->w.command, &d);
    (void)apply(&f->w);
}

static void fleet_open(struct fleet *f)
{
    fixture_open(&f->w);
    f->size = SIZE;
    for (size_t i = 0; i < DEVICES; i++) {
        snprintf(f->name[i], sizeof f->name[i], "d%zu", i);
        device_attach(f, i, false);
        device_leave(f, i);
    }
}

static struct inbox_message payload_message(uint64_t origin, uint64_t number)
{
    return (struct inbox_message){.tenant = STR("t"), .payload = {origin, number}};
}

/* The message begins with its id. Returns the result of the last receiver. */
static uint8_t send_to(struct fleet *f, unsigned devices, uint8_t qos, struct inbox_message m)
{
    static char bytes[SIZE];
    memcpy(bytes, &m.payload, sizeof m.payload);
    inbox_command_insert(&f->w.command);
    if (f->w.old_format != 0)
        old_message_put(&f->w.command, (struct old_insert){.format = f->w.old_format}, &m,
                        str_view(bytes, f->size));
    else
        message_put(&f->w.command, &m, str_view(bytes, m.omitted_size > 0 ? 0 : f->size));
    for (size_t i = 0; i < DEVICES; i++)
        if (devices >> i & 1)
            inbox_command_insert_receiver(
                &f->w.command, &(struct inbox_receiver){.client = f->ref[i].client,
                                                        .incarnation = f->ref[i].incarnation,
                                                        .qos = qos});
    ck_assert_uint_eq(apply(&f->w), INBOX_OK);
    return (uint8_t)f->w.reply.results.p[f->w.reply.results.n - 1];
}

static size_t common_rows(const struct replica *r)
{
    size_t count = 0;
    for (size_t i = 0; i < r->row_count; i++)
        count += r->ops->is_common(r->row[i].key.view);
    return count;
}

static struct inbox_fetch ask(struct replica *r, struct buf *query, struct buf *reply)
{
    struct inbox_fetch rows;
    reply->n = 0;
    must(replica_query(r, 1, buf_str(query), reply) == 0 &&
         inbox_fetch_begin(buf_str(reply), &rows));
    query->n = 0;
    return rows;
}

/* Reads a queue, whose payloads must all exist. Returns its length. */
static uint64_t read_queue(struct replica *r, const struct inbox_ref *ref, bool is_qos0)
{
    struct buf query = {0}, reply = {0}, ids = {0}, found = {0};
    uint64_t count = 0;
    inbox_query_fetch(&query, ref, is_qos0, 0, 1000, 0);
    struct inbox_fetch rows = ask(r, &query, &reply);
    for (struct inbox_fetched row; inbox_fetch_next(&rows, &row); count++)
        if (row.payload.origin != 0)
            inbox_payload_id_put(&ids, row.payload);

    inbox_query_payloads(&query, ref->tenant, ref->client, buf_str(&ids));
    rows = ask(r, &query, &reply);
    struct str message;
    for (struct inbox_payload_id id; inbox_fetch_next_payload(&rows, &id, &message);) {
        must(memcmp(message.p, &id, sizeof id) == 0);
        inbox_payload_id_put(&found, id);
    }
    must(str_eq(buf_str(&found), buf_str(&ids)));

    buf_deinit(&query);
    buf_deinit(&reply);
    buf_deinit(&ids);
    buf_deinit(&found);
    return count;
}

static void check_replica(const struct fleet *f, struct replica *r)
{
    struct replica copy;
    inbox_machine_check(r->m);
    replica_copy(&copy, r, NULL);
    must(r->ops->state_hash(copy.m) == r->ops->state_hash(r->m));
    replica_close(&copy);

    for (size_t i = 0; i < DEVICES; i++) {
        const struct inbox_session *s = inbox_session_find(r->m, STR("t"), f->ref[i].client);
        must(s == NULL || read_queue(r, &f->ref[i], false) == inbox_queue_count(s));
        must(s == NULL || read_queue(r, &f->ref[i], true) == inbox_qos0_count(s));
    }
}

static void split_and_merge(struct fleet *f, uint8_t bucket)
{
    struct replica right;
    replica_split(&f->w.r, &right, str_view((uint8_t[]){'t', 0, bucket}, 3));
    check_replica(f, &f->w.r);
    check_replica(f, &right);
    replica_join(&f->w.r, &right);
}

START_TEST(long_queues_have_one_hold_and_no_copies)
{
    struct fleet f;
    fleet_open(&f);
    f.size = 200;
    for (uint64_t n = 0; n < 400; n++)
        ck_assert_uint_eq(send_to(&f, ALL, (uint8_t)_i, payload_message(1, n)), INBOX_OK);

    replica_reload(&f.w.r);
    const struct inbox_live *l = session_of(&f, 3)->live;
    ck_assert_uint_eq(inbox_holds_sum(session_of(&f, 3)).count, 1);
    if (_i == 0)
        ck_assert_uint_eq(l->qos0.cap, 1);
    else
        ck_assert_ptr_null(l);
    ck_assert_int_eq((int)((struct inbox_machine *)f.w.r.m)->queues.resting_holds.count, _i);
    ck_assert_uint_eq(common_rows(&f.w.r), 400);
    check_replica(&f, &f.w.r);

    for (size_t i = 0; i < DEVICES; i++) {
        device_attach(&f, i, false);
        inbox_command_commit(
            &f.w.command,
            &(struct inbox_commit){.ref = f.ref[i], .acked = 300 + i, .qos0_acked = 300 + i});
        apply(&f.w);
    }
    ck_assert_uint_eq(common_rows(&f.w.r), 100);
    fixture_close(&f.w);
}
END_TEST

START_TEST(bare_step_needs_a_stored_payload)
{
    struct fleet f;
    struct inbox_effect e;
    struct inbox_message bare = payload_message(1, 0);
    bare.omitted_size = SIZE;
    fleet_open(&f);
    ck_assert_uint_eq(send_to(&f, 1, 1, bare), INBOX_E_NEEDS_BYTES);
    ck_assert_uint_eq(send_to(&f, 1, 1, payload_message(1, 0)), INBOX_OK);

    device_attach(&f, 1, false);
    ck_assert_uint_eq(send_to(&f, 2, 0, bare), INBOX_E_NEEDS_BYTES);
    ck_assert_uint_eq(send_to(&f, 2, 1, bare), INBOX_OK);
    ck_assert_uint_eq(count_effects(&f.w, INBOX_EFFECT_MORE, &e), 1);
    ck_assert_uint_eq(read_queue(&f.w.r, &f.ref[1], false), 1);
    ck_assert_uint_eq(common_rows(&f.w.r), 1);
    fixture_close(&f.w);
}
END_TEST

START_TEST(budget_counts_a_payload_once)
{
    struct fleet f;
    struct inbox_message m = payload_message(1, 0);
    m.limits.disk_max = m.limits.disk_free = SIZE * 3 / 2;
    fleet_open(&f);
    ck_assert_uint_eq(send_to(&f, ALL, 1, m), INBOX_OK);
    m.payload.number++;
    ck_assert_uint_eq(send_to(&f, ALL, 1, m), INBOX_E_DROPPED);
    fixture_close(&f.w);
}
END_TEST

START_TEST(qos0_payloads_of_changing_size_count_once)
{
    struct fleet f;
    fleet_open(&f);
    for (uint64_t n = 0; n < 15; n++) {
        struct inbox_message m = payload_message(1, n);
        m.limits.count_max = 10;
        f.size = n < 5 ? SIZE : SIZE * 4 / 5;
        send_to(&f, 0xAA, 0, m); /* these drop their oldest message */
    }
    ck_assert_uint_eq(inbox_machine_disk_bytes(f.w.r.m), 10 * (f.size + (size_t)DEVICES / 2 * 64));
    fixture_close(&f.w);
}
END_TEST

START_TEST(rolling_queue_keeps_few_payloads_of_interleaved_series)
{
    struct fleet f;
    fleet_open(&f);
    f.size = 200;
    for (uint64_t n = 0; n < 300; n++) {
        struct inbox_message m = payload_message(1 + n % 10, n / 10);
        m.limits.count_max = 25;
        send_to(&f, 0xAA, 0, m);
        ck_assert_uint_le(common_rows(&f.w.r), 2 * m.limits.count_max);
    }
    check_replica(&f, &f.w.r);
    fixture_close(&f.w);
}
END_TEST

static struct inbox_message exchange_message(uint64_t publisher, uint64_t exchange, uint64_t floor)
{
    struct inbox_message m = payload_message(0, 0);
    m.is_broadcast = true;
    m.publisher = publisher;
    m.exchange = exchange;
    m.floor = floor;
    return m;
}

START_TEST(exchanges_of_broadcasts_let_a_session_rest)
{
    struct fleet f;
    fleet_open(&f);
    f.size = 20;
    for (uint64_t n = 1; n <= 20; n++)
        ck_assert_uint_eq(send_to(&f, ALL, 2, exchange_message(1 + n % 2, n, 0)), INBOX_OK);
    ck_assert_ptr_null(session_of(&f, 0)->live);

    /* The leader fails after the first step. */
    size_t row_count = f.w.r.row_count;
    ck_assert_uint_eq(send_to(&f, 1, 2, exchange_message(1, 30, 22)), INBOX_OK);
    ck_assert_uint_eq(f.w.r.row_count, row_count + 2 - 10);
    split_and_merge(&f, 128);
    ck_assert_uint_eq(send_to(&f, ALL, 2, exchange_message(1, 30, 22)), INBOX_OK);
    ck_assert_int_eq(f.w.reply.results.p[0], INBOX_E_DUPLICATE);

    ck_assert_uint_eq(send_to(&f, ALL, 2, exchange_message(1, 20, 0)), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(send_to(&f, ALL, 2, exchange_message(1, 22, 0)), INBOX_OK);
    ck_assert_uint_eq(send_to(&f, ALL, 2, exchange_message(1, 21, 0)), INBOX_E_DUPLICATE);

    /* The fleet has shrunk before the repetition. */
    struct inbox_message m = exchange_message(2, 7, 0);
    m.is_broadcast = false;
    ck_assert_uint_eq(send_to(&f, ALL, 2, m), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(((struct inbox_machine *)f.w.r.m)->queues.seen_sets.count, 1);
    fixture_close(&f.w);
}
END_TEST

START_TEST(many_exchanges_of_broadcasts_are_forgotten_when_old)
{
    struct fleet f;
    fleet_open(&f);
    f.size = 20;
    for (uint64_t n = 1; n <= 1030; n++)
        send_to(&f, 1, 2, exchange_message(n, 1, 0));
    ck_assert_uint_eq(send_to(&f, 1, 2, exchange_message(1, 1, 0)), INBOX_E_DUPLICATE);

    advance_time(&f.w, 3600000);
    send_to(&f, 1, 2, exchange_message(2000, 1, 0));
    ck_assert_uint_eq(send_to(&f, 1, 2, exchange_message(1, 1, 0)), INBOX_OK);
    ck_assert_uint_eq(send_to(&f, 1, 2, exchange_message(1, 1, 0)), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(send_to(&f, 1, 2, exchange_message(9, 1, 0)), INBOX_E_DUPLICATE);
    fixture_close(&f.w);
}
END_TEST

/* Sends the exchanges of so many new publishers to two devices. Returns the memory for all exchanges. */
static uint64_t send_exchanges(struct fleet *f, uint64_t first, uint64_t count, bool is_broadcast,
                               uint64_t bytes_max)
{
    for (uint64_t n = first; n < first + count; n++) {
        struct inbox_message m = exchange_message(n, 1, 0);
        m.is_broadcast = is_broadcast;
        m.limits.share.exchange_bytes_max = bytes_max;
        ck_assert_uint_eq(send_to(f, 3, 2, m), INBOX_OK);
    }
    inbox_machine_check(f->w.r.m);
    return session_of(f, 0)->tenant->footprint.exchange_bytes;
}

START_TEST(exchanges_stay_within_their_memory)
{
    const uint64_t max = 10000;
    struct fleet f;
    fleet_open(&f);
    f.size = 20;

    uint64_t bytes = send_exchanges(&f, 1, 600, /*is_broadcast=*/_i, max);
    ck_assert_uint_ge(bytes, max);
    ck_assert_uint_le(bytes, max + 2 * INBOX_EXCHANGE_BYTES);

    split_and_merge(&f, 128);
    ck_assert_uint_eq(session_of(&f, 0)->tenant->footprint.exchange_bytes, bytes);
    fixture_close(&f.w);
}
END_TEST

START_TEST(old_exchanges_give_way_to_recent_ones)
{
    struct fleet f;
    fleet_open(&f);
    f.size = 20;
    uint64_t bytes = send_exchanges(&f, 1, 300, /*is_broadcast=*/_i, /*bytes_max=*/0);

    advance_time(&f.w, 3600000);
    ck_assert_uint_le(send_exchanges(&f, 1000, 50, _i, 2 * bytes), bytes + bytes / 20);
    for (uint64_t n = 1000; n < 1050; n++)
        ck_assert_uint_eq(send_to(&f, 3, 2, exchange_message(n, 1, 0)), INBOX_E_DUPLICATE);
    fixture_close(&f.w);
}
END_TEST

START_TEST(merged_range_keeps_one_copy)
{
    struct fleet f;
    struct inbox_message m = payload_message((uint64_t)_i, 0);
    fleet_open(&f);
    f.w.old_format = _i == 0 ? 5 : 0; /* a shared message, or a payload */
    send_to(&f, ALL, 1, m);
    split_and_merge(&f, 128);
    ck_assert_uint_eq(common_rows(&f.w.r), 2);

    advance_time(&f.w, 1);
    ck_assert_uint_eq(common_rows(&f.w.r), 1);
    check_replica(&f, &f.w.r);
    fixture_close(&f.w);
}
END_TEST

START_TEST(payload_expires_behind_a_lasting_message)
{
    struct fleet f;
    struct inbox_message m = payload_message(1, 0);
    m.lifetime_ms = 60000;
    fleet_open(&f);
    send_to(&f, ALL, (uint8_t)_i, payload_message(0, 0));
    send_to(&f, ALL, (uint8_t)_i, m);
    advance_time(&f.w, 59000);
    ck_assert_uint_eq(common_rows(&f.w.r), 1);

    for (int i = 0; i < 25; i++)
        advance_time(&f.w, 1000);
    ck_assert_uint_eq(common_rows(&f.w.r), 0);
    ck_assert_uint_eq(read_queue(&f.w.r, &f.ref[0], _i == 0), 1);
    fixture_close(&f.w);
}
END_TEST

/* Origin 0 has no payload. The messages of an origin have the same receivers, mostly.
 * With may_rest there is no expiry and no QoS 0, which keep a session awake. */
static void send_random(struct fleet *f, struct rng *r, uint64_t next[4], bool may_rest)
{
    static const unsigned audience[] = {0x55, ALL, 0x0F, 0x3C};
    uint64_t origin = rng_below(r, 4);
    bool is_repeated = rng_below(r, 12) == 0;
    struct inbox_message m =
        payload_message(origin, is_repeated ? next[origin] - 1 - rng_below(r, 4) : next[origin]++);
    f->size = 16 + m.payload.number * 37 % 200;
    f->w.old_format = origin == 0 && rng_below(r, 4) == 0 ? 5 : 0;
    m.is_broadcast = rng_below(r, 2);
    if (!may_rest && (origin == 3 || rng_below(r, 10) == 0))
        m.lifetime_ms = 1 + rng_below(r, 30000);
    m.limits.count_max = 12;
    m.omitted_size = origin != 0 && is_repeated && rng_below(r, 2) ? (uint32_t)f->size : 0;
    if (rng_below(r, 3) == 0) {
        m.publisher = 1 + origin;
        m.exchange = m.payload.number;
        m.floor = m.exchange - rng_below(r, 6);
    }

    unsigned devices = rng_below(r, 12) == 0 ? 1 + (unsigned)rng_below(r, ALL) : audience[origin];
    bool is_qos0 = !may_rest && (origin == 2 || rng_below(r, 4) == 0);
    send_to(f, devices, is_qos0 ? 0 : 1, m);
}

START_TEST(no_payload_goes_early_or_stays)
{
    struct fleet f;
    struct rng r;
    uint64_t next[4] = {10, INBOX_SERIES_LENGTH - 20, 10, 10};
    rng_init(&r, (uint64_t)_i + 1);
    fleet_open(&f);
    for (int step = 0; step < 600; step++) {
        uint64_t kind = rng_below(&r, 20), i = rng_below(&r, DEVICES);
        if (kind < 11) {
            send_random(&f, &r, next, /*may_rest=*/_i % 3 == 0);
        } else if (kind < 16) {
            device_attach(&f, i, rng_below(&r, 10) == 0);
            struct inbox_commit c = {.ref = f.ref[i], .acked = f.w.reply.acked + rng_below(&r, 14)};
            c.qos0_acked = f.w.reply.qos0_acked + rng_below(&r, 6);
            inbox_command_commit(&f.w.command, &c);
            apply(&f.w);
            if (kind > 11)
                device_leave(&f, i);
        } else if (kind < 18) {
            advance_time(&f.w, rng_below(&r, 15000));
        } else {
            split_and_merge(&f, (uint8_t)rng_between(&r, 1, 255));
        }
        check_replica(&f, &f.w.r);
        check_salvage(&f.w);
    }

    for (size_t i = 0; i < DEVICES; i++) {
        inbox_command_delete(&f.w.command, &f.ref[i]);
        apply(&f.w);
    }
    advance_time(&f.w, 1000);
    ck_assert_uint_eq(f.w.r.row_count, 0);
    fixture_close(&f.w);
}
END_TEST

Suite *inbox_broadcast_suite(void)
{
    Suite *s = suite_create("inbox broadcast");
    TCase *t = tcase_create("format 6");
    tcase_set_timeout(t, 120);
    tcase_add_loop_test(t, long_queues_have_one_hold_and_no_copies, 0, 2);
    tcase_add_test(t, bare_step_needs_a_stored_payload);
    tcase_add_test(t, budget_counts_a_payload_once);
    tcase_add_test(t, qos0_payloads_of_changing_size_count_once);
    tcase_add_test(t, rolling_queue_keeps_few_payloads_of_interleaved_series);
    tcase_add_test(t, exchanges_of_broadcasts_let_a_session_rest);
    tcase_add_test(t, many_exchanges_of_broadcasts_are_forgotten_when_old);
    tcase_add_loop_test(t, exchanges_stay_within_their_memory, 0, 2);
    tcase_add_loop_test(t, old_exchanges_give_way_to_recent_ones, 0, 2);
    tcase_add_loop_test(t, merged_range_keeps_one_copy, 0, 2);
    tcase_add_loop_test(t, payload_expires_behind_a_lasting_message, 0, 2);
    tcase_add_loop_test(t, no_payload_goes_early_or_stays, 0, 8);
    suite_add_tcase(s, t);
    return s;
}
