/* Expired messages leave their queues.  SPDX-License-Identifier: Apache-2.0 */
#include "inbox/machine_priv.h"
#include "base/rng.h"
#include "inbox/groups/named_priv.h"
#include "session/session.h"
#include "support/checks.h"
#include "unit/mqtt-stores/inbox/group_unit.h"

#define SHORT_MS 2000u
#define LATER_MS 15000u /* after its expiry, a message is gone */
#define JOBS_MAX 400u

static_assert(INBOX_IN_FLIGHT_MAX == SESSION_WINDOW_MAX, "no sent message may expire");

enum kind { SESSION, QOS0, SHARE, OSHARE, NAMED, KEEPING, KIND_COUNT };

/* A queue and its model. The jobs are numbered from 1 on. */
struct queue {
    struct fixture w;
    enum kind kind;
    struct inbox_ref ref;
    unsigned last_job;
    uint64_t expires_ms[JOBS_MAX]; /* 0: never */
    bool is_sent[JOBS_MAX], is_finished[JOBS_MAX];
    bool has_no_row[JOBS_MAX]; /* an operator has removed it while it waited */
};

static struct inbox_session *session_of(const struct queue *q)
{
    return inbox_session_find(q->w.r.m, q->ref.tenant, q->ref.client);
}

static uint64_t length_of(const struct queue *q)
{
    return session_of(q)->tenant->stat.messages;
}

static void resume(struct queue *q)
{
    struct inbox_attach a = attach_of("c", 1);
    a.expiry_sec = INBOX_NEVER;
    q->ref = attach(&q->w, &a);
}

static void leave(struct queue *q, uint64_t sent)
{
    inbox_command_detach(
        &q->w.command,
        &(struct inbox_detach){.ref = q->ref, .expiry_sec = INBOX_NEVER, .sent = sent});
    ck_assert_uint_eq(apply(&q->w), INBOX_OK);
}

static struct member member_join(struct queue *q, uint64_t credit)
{
    return join_version(&q->w, q->ref.client.p, 1, credit, inbox_named_version(STR("d")));
}

static void queue_open(struct queue *q, int kind)
{
    *q = (struct queue){.kind = (enum kind)kind, .ref.tenant = STR("t")};
    fixture_open(&q->w);
    q->ref.client = str_of(kind == SHARE    ? INBOX_GROUP_PREFIX "$share/g/a"
                           : kind == OSHARE ? INBOX_GROUP_PREFIX "$oshare/g/a"
                                            : INBOX_NAMED_PREFIX "q");
    if (kind >= NAMED) {
        inbox_command_declare(&q->w.command,
                              &(struct inbox_declaration){.tenant = STR("t"),
                                                          .queue = q->ref.client,
                                                          .definition = STR("d"),

                                                          .keep_sec = kind == KEEPING ? 100 : 0});
        ck_assert_uint_eq(apply(&q->w), INBOX_OK);
    }
    if (kind >= SHARE)
        q->ref.incarnation = member_join(q, 0).ref.incarnation;
    else
        resume(q);
    node_dies(&q->w, 1);
}

/* Deleting the queue must leave no row. */
static void queue_close(struct queue *q)
{
    inbox_command_delete(&q->w.command, &q->ref);
    ck_assert_uint_eq(apply(&q->w), INBOX_OK);
    for (int i = 0; i < 30; i++)
        advance_time(&q->w, 1000);
    ck_assert_uint_eq(q->w.r.row_count, 0);
    fixture_close(&q->w);
}

/* The second receiver does not exist, but makes a large message a shared one. */
static void add(struct queue *q, unsigned count, uint64_t lifetime_ms, size_t size)
{
    static char text[20000];
    while (count-- > 0) {
        snprintf(text, sizeof text, "%u.", ++q->last_job);
        q->expires_ms[q->last_job % JOBS_MAX] = lifetime_ms > 0 ? q->w.ms + lifetime_ms : 0;
        struct inbox_receiver r = {.client = q->ref.client,
                                   .incarnation = q->ref.incarnation,
                                   .qos = q->kind != QOS0,
                                   .options = (uint8_t)(q->last_job % 3)};
        inbox_command_insert(&q->w.command);
        struct inbox_message m = {.tenant = STR("t"), .lifetime_ms = lifetime_ms};
        if (q->w.old_format != 0)
            old_message_put(&q->w.command, (struct old_insert){.format = q->w.old_format}, &m,
                            str_view(text, size));
        else
            message_put(&q->w.command, &m, str_view(text, size));
        inbox_command_insert_receiver(&q->w.command, &r);
        r.client = STR("absent");
        inbox_command_insert_receiver(&q->w.command, &r);
        apply(&q->w);
        ck_assert_int_eq(q->w.reply.results.p[0], INBOX_OK);
    }
}

/* Reads as an operator or owner does. Returns the number of messages. */
static size_t peek(struct queue *q, struct inbox_fetched out[JOBS_MAX])
{
    struct inbox_ref ref = {q->ref.tenant, q->ref.client, q->ref.incarnation, 0};
    for (size_t count = 0, before = 0;; before = count) {
        struct inbox_fetch f;
        q->w.query.n = q->w.answer.n = 0;
        inbox_query_fetch(&q->w.query, &ref, q->kind == QOS0,
                          count > 0 ? out[count - 1].head.seq + 1 : 0, 7, 30000);
        ck_assert_int_eq(replica_query(&q->w.r, 0, buf_str(&q->w.query), &q->w.answer), 0);
        ck_assert(inbox_fetch_begin(buf_str(&q->w.answer), &f));
        while (count < JOBS_MAX && inbox_fetch_next(&f, &out[count]))
            count++;
        if (count == before)
            return count;
    }
}

static unsigned job_of(const struct queue *q, uint64_t seq)
{
    unsigned lane = (unsigned)(seq >> INBOX_LANE_SHIFT), n = (unsigned)seq;
    return q->kind == OSHARE ? n * 3 - (3 - lane) % 3 : n;
}

static void reload(struct queue *q)
{
    inbox_machine_check(q->w.r.m);
    uint64_t hash = inbox_state_hash(q->w.r.m);
    replica_reload(&q->w.r);
    ck_assert_uint_eq(inbox_state_hash(q->w.r.m), hash);
}

START_TEST(expired_messages_between_valid_ones_free_their_space)
{
    struct queue q;
    struct inbox_effect e;
    queue_open(&q, _i);
    add(&q, 3, 0, 10);
    add(&q, 500, SHORT_MS, 100);
    add(&q, 5, SHORT_MS, 20000);
    add(&q, 3, 1000000, 10);
    reload(&q);
    advance_time(&q.w, SHORT_MS - 1);
    ck_assert_uint_eq(length_of(&q), 511);
    advance_time(&q.w, LATER_MS);
    ck_assert_uint_eq(count_effects(&q.w, INBOX_EFFECT_DROPPED, &e), 1);
    ck_assert(e.drop.cause == INBOX_DROP_MESSAGE_EXPIRED && e.drop.is_qos0 == (_i == QOS0));
    ck_assert_uint_eq(e.drop.count, 505);
    reload(&q);
    ck_assert_uint_eq(length_of(&q), 6);
    ck_assert_uint_eq(inbox_queue_bytes(session_of(&q)), 60);
    ck_assert_uint_lt(inbox_machine_disk_bytes(q.w.r.m), 500);
    ck_assert_uint_lt(q.w.r.row_count, 25);
    queue_close(&q);
}
END_TEST

START_TEST(consumer_that_comes_before_the_timer_starts_at_the_valid_message)
{
    struct queue q;
    queue_open(&q, _i == 0 ? SESSION : SHARE);
    add(&q, 5000, SHORT_MS, 10);
    add(&q, 1, 0, 5);
    q.w.ms += SHORT_MS;
    if (q.kind == SESSION) {
        resume(&q);
        ck_assert_uint_eq(q.w.reply.acked, 5000);
    } else {
        struct member m = member_join(&q, 5);
        ck_str(fetch(&q.w, &m), STR("5001."));
    }
    queue_close(&q);
}
END_TEST

START_TEST(messages_that_may_be_in_flight_stay)
{
    struct queue q;
    queue_open(&q, SESSION);
    resume(&q);
    add(&q, 3000, SHORT_MS, 10);
    /* The client acknowledges all but the first. */
    inbox_command_commit(&q.w.command, &(struct inbox_commit){.ref = q.ref, .sent = 2001});
    apply(&q.w);
    reload(&q);
    advance_time(&q.w, LATER_MS);
    ck_assert(length_of(&q) >= 2005 && length_of(&q) < 2100);
    leave(&q, 2003);
    advance_time(&q.w, LATER_MS);
    ck_assert_uint_eq(length_of(&q), 2002);
    queue_close(&q);
}
END_TEST

START_TEST(message_behind_a_gap_counts_as_sent_after_a_crash)
{
    struct queue q;
    queue_open(&q, SESSION);
    add(&q, 1, 0, 10);
    add(&q, 3000, SHORT_MS, 10);
    add(&q, 1, 100000, 10);
    advance_time(&q.w, LATER_MS);
    resume(&q);
    node_dies(&q.w, 1);
    advance_time(&q.w, 200000);
    ck_assert_uint_eq(length_of(&q), 2);
    resume(&q);
    ck_assert_uint_eq(q.w.reply.sent, 3003);
    queue_close(&q);
}
END_TEST

START_TEST(alternating_messages_expire_without_a_row_each)
{
    struct queue q;
    queue_open(&q, _i == 0 ? SESSION : SHARE);
    unsigned count = TEST_REPEATS(18000);
    for (unsigned i = 0; i < count; i++)
        add(&q, 1, i % 2 == 0 ? 0 : SHORT_MS, 10);
    ck_assert_uint_lt(q.w.r.row_count, count + 400);
    for (int i = 0; i < 30; i++)
        advance_time(&q.w, 1000);
    reload(&q);
    ck_assert_uint_eq(length_of(&q), count / 2);
    ck_assert_uint_lt(q.w.r.row_count, count / 2 + 400);
    queue_close(&q);
}
END_TEST

/* --- random operations */

#define LIFETIME_MS_MAX 200000

/* Sends some messages, of which the client acknowledges the first ones. */
static void consume_session(struct queue *q, size_t acked, size_t sent)
{
    static struct inbox_fetched row[JOBS_MAX];
    resume(q);
    uint64_t sent_seq = usec_max(q->w.reply.sent, 1);
    struct inbox_commit c = {.ref = q->ref};
    for (size_t i = 0, count = peek(q, row); i < count && i < sent; i++) {
        uint64_t seq = row[i].head.seq;
        q->is_sent[seq] = q->kind == SESSION;
        sent_seq = usec_max(sent_seq, seq + 1);
        if (i >= acked)
            continue;
        q->is_finished[seq] = true;
        c.acked = c.qos0_acked = seq;
        c.offset = row[i].head.offset;
    }
    inbox_command_commit(&q->w.command, &c);
    apply(&q->w);
    reload(q);
    leave(q, sent_seq);
}

static void consume_group(struct queue *q, size_t acked, size_t sent)
{
    struct member m = member_join(q, sent);
    (void)fetch(&q->w, &m);
    for (size_t i = 0; i < m.count; i++) {
        ck_assert(!q->is_finished[m.job[i]]);
        q->is_sent[m.job[i]] = true;
        q->is_finished[m.job[i]] = i < acked;
    }
    reload(q);
    progress(&q->w, &m, usec_min(acked, m.count), (struct inbox_progress){.is_leaving = true});
}

static void rewind_all(struct queue *q)
{
    for (uint64_t job = inbox_session_named(session_of(q))->kept_seq; job <= q->last_job; job++)
        q->is_finished[job] = q->has_no_row[job];
    inbox_command_rewind(&q->w.command, &q->ref, 0, 0);
    apply(&q->w);
}

/* The second command is a repetition. */
static void remove_some(struct queue *q, struct rng *rng, uint64_t one_in)
{
    static struct inbox_fetched row[JOBS_MAX];
    struct buf list = {0};
    uint64_t removed_count = 0;
    for (size_t i = 0, count = peek(q, row); i < count; i++) {
        uint64_t seq = row[i].head.seq;
        if (rng_below(rng, one_in) > 0)
            continue;
        inbox_removed_put(&list, seq, row[i].head.offset, row[i].message.n);
        q->is_finished[seq] = true;
        q->has_no_row[seq] = seq >= session_of(q)->live->group->lane[0].taken;
        removed_count++;
    }
    for (int i = 0; i < 2; i++, removed_count = 0) {
        inbox_command_remove(&q->w.command, &q->ref, buf_str(&list), /*is_dead=*/false);
        ck_assert_uint_eq(apply(&q->w), INBOX_OK);
        ck_assert_uint_eq(q->w.reply.dropped, removed_count);
    }
    buf_deinit(&list);
    reload(q);
}

static void compare_with_model(struct queue *q)
{
    static struct inbox_fetched row[JOBS_MAX];
    bool is_queued[JOBS_MAX] = {false};
    size_t count = peek(q, row);
    ck_assert_uint_eq(count, length_of(q));
    ck_assert(count > 0 || inbox_queue_bytes(session_of(q)) == 0);
    for (size_t i = 0; i < count; i++)
        is_queued[job_of(q, row[i].head.seq)] = true;

    bool is_rounded_up = q->kind == QOS0 && q->w.old_format == 0;
    uint64_t late_ms = LATER_MS + (is_rounded_up ? LIFETIME_MS_MAX / 4 : 0);
    for (unsigned job = 1; job <= q->last_job; job++) {
        uint64_t end = q->is_sent[job] || q->expires_ms[job] == 0 ? UINT32_MAX : q->expires_ms[job];
        if (is_queued[job] ? q->is_finished[job] || q->w.ms > end + late_ms
                           : !q->is_finished[job] && q->w.ms < end)
            ck_abort_msg("job %u is %s", job, is_queued[job] ? "still queued" : "lost");
    }
}

START_TEST(random_operations_remove_only_expired_messages_that_were_not_sent)
{
    static const uint64_t lifetimes[] = {0, SHORT_MS, SHORT_MS, 30000, LIFETIME_MS_MAX};
    struct queue q;
    struct rng rng;
    rng_init(&rng, (uint64_t)_i);
    queue_open(&q, _i % KIND_COUNT);
    q.w.old_format = _i / KIND_COUNT / 2 % 2 == 0 ? 0 : 4;
    bool is_uniform = _i / KIND_COUNT % 2 == 0; /* then the estimated sizes are exact */
    add(&q, 1, SHORT_MS, 10);
    while (_i >= 8 * KIND_COUNT && q.last_job < JOBS_MAX / 2) /* enough segments for packs */
        add(&q, 1, lifetimes[rng_below(&rng, countof(lifetimes))], 10);
    while (q.last_job < JOBS_MAX - 10) {
        uint64_t op = rng_below(&rng, 20), n = rng_below(&rng, 8);
        size_t size = is_uniform ? 10 : op == 0 && q.kind <= QOS0 ? 20000 : 10 + op;
        if (op < 8)
            add(&q, (unsigned)n, lifetimes[rng_below(&rng, countof(lifetimes))], size);
        else if (op < 13)
            advance_time(&q.w, n * 3000);
        else if (op < 18)
            (q.kind <= QOS0 ? consume_session : consume_group)(&q, n, n + op % 3);
        else if (op == 18 && q.kind == KEEPING)
            rewind_all(&q);
        else if (q.kind >= NAMED && n < 4)
            remove_some(&q, &rng, 2 + 3 * n);
        else
            reload(&q);
        inbox_machine_check(q.w.r.m);
        compare_with_model(&q);
        check_salvage(&q.w);
        if (is_uniform && q.kind != KEEPING)
            ck_assert_uint_eq(inbox_queue_bytes(session_of(&q)), 10 * length_of(&q));
    }
    queue_close(&q);
}
END_TEST

Suite *inbox_expiry_suite(void)
{
    Suite *s = suite_create("inbox expiry");
    TCase *t = tcase_create("format 4");
    tcase_set_timeout(t, 120);
    tcase_add_loop_test(t, expired_messages_between_valid_ones_free_their_space, 0, KIND_COUNT);
    tcase_add_loop_test(t, consumer_that_comes_before_the_timer_starts_at_the_valid_message, 0, 2);
    tcase_add_test(t, messages_that_may_be_in_flight_stay);
    tcase_add_test(t, message_behind_a_gap_counts_as_sent_after_a_crash);
    tcase_add_loop_test(t, alternating_messages_expire_without_a_row_each, 0, 2);
    tcase_add_loop_test(t, random_operations_remove_only_expired_messages_that_were_not_sent, 0,
                        16 * KIND_COUNT);
    suite_add_tcase(s, t);
    return s;
}
