/* Named queues.  SPDX-License-Identifier: Apache-2.0 */
#include "base/hlc.h"
#include "base/rng.h"
#include "inbox/named.h"
#include "support/checks.h"
#include "unit/mqtt-stores/inbox/group_unit.h"

#define QUEUE INBOX_NAMED_PREFIX "q"
#define JOBS_MAX 2000u
#define JOB_BYTES 6u /* jobs have five digits */
#define FIRST_JOB 10000u

static uint8_t declare(struct fixture *w, struct inbox_declaration d)
{
    d.tenant = STR("t");
    d.queue = STR(QUEUE);
    inbox_command_declare(&w->command, &d);
    if (apply(w) == INBOX_OK)
        w->queue_incarnation = w->reply.incarnation;
    return w->reply.outcome;
}

static struct member reader(struct fixture *w, struct str definition, uint8_t node, uint64_t credit)
{
    return join_version(w, QUEUE, node, credit, inbox_named_version(definition));
}

static struct inbox_state state_of(struct fixture *w)
{
    struct inbox_state s;
    w->query.n = w->answer.n = 0;
    inbox_query_state(&w->query, STR("t"), STR(QUEUE));
    ck_assert_int_eq(replica_query(&w->r, 0, buf_str(&w->query), &w->answer), 0);
    ck_assert(inbox_reply_state(buf_str(&w->answer), &s));
    return s;
}

/* Ends the first leases of the last fetch, and lets the member take `more` new ones. */
static void judge(struct fixture *w, const struct member *m, size_t count, unsigned verdict,
                  uint64_t more)
{
    struct buf list = {0};
    for (size_t i = 0; i < count; i++) {
        if (verdict != 0)
            inbox_verdict_put(&list, (enum inbox_verdict)verdict);
        inbox_finished_put(&list, m->lease[i].number, m->size[i]);
    }
    inbox_command_progress(&w->command,
                           &(struct inbox_progress){.ref = m->ref,
                                                    .credit = m->lease[m->count - 1].number + more,
                                                    .finished = buf_str(&list)});
    ck_assert_uint_eq(apply(w), INBOX_OK);
    buf_deinit(&list);
}

/* Applies the command of the answer, and tells whether the member was the active one. */
static bool beat(struct fixture *w, const struct member *m)
{
    struct inbox_beat b;
    w->query.n = w->answer.n = 0;
    inbox_query_beat(&w->query, &m->ref);
    ck_assert_int_eq(replica_query(&w->r, hlc_of_ms(w->ms), buf_str(&w->query), &w->answer), 0);
    ck_assert(inbox_reply_beat(buf_str(&w->answer), &b));
    buf_put_str(&w->command, b.command);
    if (w->command.n > 0)
        apply(w);
    return b.is_active;
}

START_TEST(declaration_names_the_definition_that_it_replaces)
{
    struct fixture w;
    fixture_open(&w);
    ck_assert_uint_eq(publish(&w, QUEUE, 1, 0, 1), INBOX_E_NONE);
    for (int repeat = 0; repeat < 2; repeat++)
        ck_assert_uint_eq(declare(&w, (struct inbox_declaration){.definition = STR("1")}),
                          INBOX_OK);
    struct member m = reader(&w, STR("1"), 1, 5);
    publish(&w, QUEUE, 2, 0, 0);
    struct inbox_declaration next = {.definition = STR("2")};
    ck_assert_uint_eq(declare(&w, next), INBOX_E_CONFLICT);
    next.replaced = STR("1");
    ck_assert_uint_eq(declare(&w, next), INBOX_OK);
    ck_str(fetch(&w, &m), STR("removed"));
    advance_time(&w, 1000ull * 86400 * 1000);
    m = reader(&w, STR("2"), 1, 5);
    ck_str(fetch(&w, &m), STR("2."));
    fixture_close(&w);
}
END_TEST

START_TEST(declined_message_waits_for_another_reader)
{
    struct fixture w;
    fixture_open(&w);
    declare(&w, (struct inbox_declaration){.definition = STR("1")});
    struct member first = reader(&w, STR("1"), 1, 1);
    for (unsigned job = 1; job <= 2; job++)
        publish(&w, QUEUE, job, 0, 1);
    fetch(&w, &first);
    judge(&w, &first, 1, INBOX_VERDICT_DECLINED, 5);
    ck_str(fetch(&w, &first), STR("2."));
    judge(&w, &first, 1, INBOX_VERDICT_FAILED, 5);
    replica_reload(&w.r);
    ck_str(fetch(&w, &first), STR("2."));
    ck_assert(first.lease[0].failures == 1 && first.lease[0].repeats == 1);
    struct member second = reader(&w, STR("1"), 2, 5);
    ck_str(fetch(&w, &second), STR("1."));
    ck_assert_uint_eq(second.lease[0].failures + second.lease[0].repeats, 0);
    fixture_close(&w);
}
END_TEST

START_TEST(silent_reader_loses_its_turn)
{
    struct fixture w;
    fixture_open(&w);
    declare(&w, (struct inbox_declaration){.definition = STR("1"), .is_single = true});
    struct member active = reader(&w, STR("1"), 1, 1), standby = reader(&w, STR("1"), 2, 5);
    for (unsigned job = 1; job <= 2; job++)
        publish(&w, QUEUE, job, 0, 1);
    w.ms += 60000; /* the leader has not run, which is not the fault of the reader */
    for (int i = 0; i < 20; i++, w.ms += INBOX_BEAT_MS)
        ck_assert(!beat(&w, &standby) && beat(&w, &active));
    ck_str(fetch(&w, &standby), STR(""));
    uint64_t heard_ms = w.ms - INBOX_BEAT_MS;
    for (; !beat(&w, &standby); w.ms += INBOX_BEAT_MS)
        ck_assert_uint_le(w.ms, heard_ms + INBOX_SILENCE_MS);
    ck_assert_uint_ge(w.ms, heard_ms + INBOX_SILENCE_MS);
    ck_str(fetch(&w, &active), STR("removed"));
    ck_str(fetch(&w, &standby), STR("1.2."));
    fixture_close(&w);
}
END_TEST

START_TEST(kept_messages_make_room)
{
    struct fixture w;
    fixture_open(&w);
    declare(&w, (struct inbox_declaration){
                    .definition = STR("1"), .byte_max = (uint64_t)3 * JOB_BYTES, .keep_sec = 60});
    struct member m = reader(&w, STR("1"), 1, 9);
    for (unsigned job = 0; job < 4; job++)
        ck_assert_uint_eq(publish(&w, QUEUE, FIRST_JOB + job, 0, 1),
                          job < 3 ? INBOX_E_CROWDED : INBOX_E_REFUSED);
    fetch(&w, &m);
    judge(&w, &m, 2, 0, 9);
    ck_assert_uint_eq(state_of(&w).named.kept_count, 2);
    ck_assert_uint_eq(publish(&w, QUEUE, FIRST_JOB + 3, 0, 1), INBOX_E_CROWDED);
    ck_assert_uint_eq(state_of(&w).named.kept_count, 0);
    ck_str(fetch(&w, &m), STR("10002.10003."));
    fixture_close(&w);
}
END_TEST

START_TEST(failing_message_waits_only_for_a_reader_with_a_role)
{
    static const char *const next[] = {"1.2.", "2.", ""};
    struct fixture w;
    fixture_open(&w);
    w.role = _i > 0 ? INBOX_ROLE_ACKNOWLEDGING : INBOX_ROLE_NONE;
    declare(&w, (struct inbox_declaration){.definition = STR("1"), .is_single = _i == 2});
    struct member m = reader(&w, STR("1"), 1, 1);
    for (unsigned job = 1; job <= 2; job++)
        publish(&w, QUEUE, job, 0, 1);
    for (uint64_t more = 1; more <= 2; more++) {
        ck_str(fetch(&w, &m), STR("1."));
        judge(&w, &m, 1, INBOX_VERDICT_FAILED, more);
    }
    replica_reload(&w.r);
    ck_str(fetch(&w, &m), str_of(next[_i]));
    advance_time(&w, 2000);
    ck_str(fetch(&w, &m), _i == 1 ? STR("2.1.") : STR("1.2."));
    fixture_close(&w);
}
END_TEST

START_TEST(repeated_return_of_unused_leases_spares_the_new_ones)
{
    struct fixture w;
    struct buf list = {0};
    fixture_open(&w);
    declare(&w, (struct inbox_declaration){.definition = STR("1"), .is_single = true});
    struct member m = reader(&w, STR("1"), 1, 9);
    for (unsigned job = 1; job <= 3; job++)
        publish(&w, QUEUE, job, 0, 1);
    inbox_unused_put(&list, 2, 9);
    for (int repeat = 0; repeat < 2; repeat++) {
        inbox_command_progress(
            &w.command,
            &(struct inbox_progress){.ref = m.ref, .credit = 10, .finished = buf_str(&list)});
        apply(&w);
        replica_reload(&w.r);
        ck_str(fetch(&w, &m), STR("1.2."));
        ck_assert(m.lease[1].number == 10 && m.lease[1].repeats == 0);
    }
    buf_deinit(&list);
    fixture_close(&w);
}
END_TEST

/* The filter is the definition too. Returns the filters of the reply. */
static struct str_owned filter_set(struct fixture *w, const char *old, const char *filter)
{
    struct buf list = {0};
    struct inbox_effect e;
    inbox_filter_put(&list, str_of(filter));
    struct inbox_declaration d = {
        .definition = str_of(filter), .replaced = str_of(old), .filters = buf_str(&list)};
    ck_assert_uint_eq(declare(w, d), INBOX_OK);
    ck_assert_uint_eq(count_effects(w, INBOX_EFFECT_GONE, &e), 0);
    buf_deinit(&list);
    return str_dup(w->reply.results);
}

/* Returns the number of filters that are still retired. */
static unsigned report_routed(struct fixture *w, struct str_owned filters)
{
    inbox_command_routed(&w->command,
                         &(struct inbox_ref){STR("t"), STR(QUEUE), w->queue_incarnation, 0},
                         filters.view);
    ck_assert_uint_eq(apply(w), INBOX_OK);
    str_free(&filters);
    replica_reload(&w->r);
    return state_of(w).sub_count - 1;
}

START_TEST(filter_stays_retired_until_its_route_is_gone_for_good)
{
    struct fixture w;
    fixture_open(&w);
    struct str_owned late_addition = filter_set(&w, "", "a"),
                     late_removal = filter_set(&w, "a", "b");
    ck_assert_uint_eq(report_routed(&w, filter_set(&w, "b", "b")), 0);
    ck_assert_uint_eq(report_routed(&w, late_addition), 1);
    ck_assert_uint_eq(report_routed(&w, late_removal), 1);
    ck_assert_uint_eq(report_routed(&w, filter_set(&w, "b", "a")), 0);
    fixture_close(&w);
}
END_TEST

/* ---- random work against a model ---- */

struct run {
    struct fixture w;
    struct rng rng;
    struct inbox_declaration d;
    struct member member[3];
    bool is_waiting[JOBS_MAX + 1]; /* by seq */
    unsigned last_seq;
};

static void member_step(struct run *r, struct member *m, unsigned verdict)
{
    if (m->ref.attach_seq == 0 || str_eq(fetch(&r->w, m), STR("removed"))) {
        *m = reader(&r->w, r->d.definition, (uint8_t)(m - r->member + 1), 8);
        fetch(&r->w, m);
    }
    size_t count = m->count > 0 ? rng_between(&r->rng, 1, m->count) : 0;
    for (size_t i = 0; i < m->count; i++) {
        ck_assert_uint_eq(m->job[i], FIRST_JOB + m->lease[i].seq);
        ck_assert(r->is_waiting[m->lease[i].seq]);
        r->is_waiting[m->lease[i].seq] = i >= count || verdict >= INBOX_VERDICT_FAILED;
    }
    if (m->count > 0)
        judge(&r->w, m, count, verdict, 8 - (m->count - count));
    else
        *m = reader(&r->w, r->d.definition, (uint8_t)(m - r->member + 1), 8);
}

static void rewind_step(struct run *r)
{
    struct inbox_state s = state_of(&r->w);
    uint64_t seq = rng_between(&r->rng, s.named.kept_seq, s.named.taken_seq), count = 0;
    for (uint64_t i = seq; i < s.named.taken_seq; i++) {
        count += !r->is_waiting[i];
        r->is_waiting[i] = true;
    }
    inbox_command_rewind(&r->w.command, &(struct inbox_ref){STR("t"), STR(QUEUE), s.incarnation, 0},
                         seq, (seq - 1) * JOB_BYTES);
    ck_assert_uint_eq(apply(&r->w), INBOX_OK);
    ck_assert_uint_eq(r->w.reply.dropped, count);
}

static void random_step(struct run *r)
{
    uint8_t dice = (uint8_t)rng_below(&r->rng, 100);
    if (dice < 50) {
        r->is_waiting[++r->last_seq] = true;
        ck_assert_uint_eq(publish(&r->w, QUEUE, FIRST_JOB + r->last_seq, 0, dice % 3), INBOX_OK);
    } else if (dice < 85) {
        member_step(r, &r->member[rng_below(&r->rng, 3)], dice % (r->d.is_single ? 3u : 4u));
    } else if (dice < 88) {
        node_dies(&r->w, (uint8_t)rng_between(&r->rng, 1, 3));
    } else if (dice < 91) {
        rewind_step(r);
    } else if (dice < 93) {
        replica_reload(&r->w.r);
    } else if (dice < 94) {
        r->d.replaced = r->d.definition;
        r->d.definition = r->d.definition.p[0] == '1' ? STR("2") : STR("1");
        r->d.keep_sec = rng_below(&r->rng, 3) ? 10 : 0;
        r->d.is_single = rng_below(&r->rng, 2);
        ck_assert_uint_eq(declare(&r->w, r->d), INBOX_OK);
    } else {
        advance_time(&r->w, rng_below(&r->rng, 4000));
    }
}

/* Returns the number of waiting messages. */
static uint64_t counts_check(struct run *r)
{
    uint64_t count = 0;
    for (unsigned seq = 1; seq <= r->last_seq; seq++)
        count += r->is_waiting[seq];
    struct inbox_state s = state_of(&r->w);
    ck_assert_uint_eq(s.next - s.acked - 1, count);
    ck_assert(count > 0 || s.bytes == 0);
    inbox_machine_check(r->w.r.m);
    return count;
}

START_TEST(random_readers_get_each_waiting_message)
{
    static struct run r;
    r = (struct run){.d = {.definition = STR("1"), .keep_sec = 10}};
    fixture_open(&r.w);
    rng_init(&r.rng, (uint64_t)_i);
    r.w.role = _i % 2 ? INBOX_ROLE_ACKNOWLEDGING : INBOX_ROLE_NONE;
    declare(&r.w, r.d);
    for (unsigned i = 0; i < JOBS_MAX; i++) {
        random_step(&r);
        check_salvage(&r.w);
        counts_check(&r);
    }
    for (unsigned i = 0; counts_check(&r) > 0; i++) {
        ck_assert_uint_lt(i, 10000);
        member_step(&r, &r.member[i % 3], 0);
        advance_time(&r.w, 60000);
    }
    for (int i = 0; i < 4; i++)
        advance_time(&r.w, 10000);
    ck_assert_uint_eq(state_of(&r.w).named.kept_count, 0);
    ck_assert_uint_eq(inbox_machine_disk_bytes(r.w.r.m), 0);
    ck_assert_uint_lt(r.w.r.row_count, 20); /* rows: no message is left */
    fixture_close(&r.w);
}
END_TEST

Suite *inbox_named_suite(void)
{
    Suite *s = suite_create("inbox named");
    TCase *t = tcase_create("queues");
    tcase_set_timeout(t, 120);
    tcase_add_test(t, declaration_names_the_definition_that_it_replaces);
    tcase_add_test(t, declined_message_waits_for_another_reader);
    tcase_add_test(t, silent_reader_loses_its_turn);
    tcase_add_test(t, kept_messages_make_room);
    tcase_add_loop_test(t, failing_message_waits_only_for_a_reader_with_a_role, 0, 3);
    tcase_add_test(t, repeated_return_of_unused_leases_spares_the_new_ones);
    tcase_add_test(t, filter_stays_retired_until_its_route_is_gone_for_good);
    tcase_add_loop_test(t, random_readers_get_each_waiting_message, 0, 8);
    suite_add_tcase(s, t);
    return s;
}
