/* Random commands: all replicas agree after reloads and splits, and no accepted message is lost or
 * doubled.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hlc.h"
#include "base/rng.h"
#include "support/checks.h"
#include "unit/mqtt-stores/inbox/inbox_unit.h"

#define CLIENTS 24
#define PUBLISHERS 3
#define LONG_FROM 150 /* the last message before format 3 */

/* The model of one session. */
struct session_model {
    char name[8];
    bool exists;
    bool is_attached;
    uint64_t incarnation, attach_seq;
    uint64_t acked, next;
    uint64_t text[64]; /* of seq % 64 */
    uint64_t taken;    /* accepted messages */
};

struct model {
    struct session_model c[CLIENTS];
    uint64_t text; /* number of the last message */
    uint64_t exchange[PUBLISHERS];
};

static struct inbox_ref ref_of(struct rng *r, const struct session_model *c)
{
    uint64_t stale = rng_below(r, 20) == 0;
    return (struct inbox_ref){STR("t"), str_of(c->name), c->incarnation + stale,
                              c->attach_seq + (rng_below(r, 20) == 0)};
}

static void put_attach(struct rng *r, struct buf *out, const struct session_model *c)
{
    static const char *const user[] = {"", "ann", "another user"};
    struct inbox_attach a = attach_of(c->name, (uint8_t)rng_between(r, 1, 3));
    a.user = str_of(user[rng_below(r, countof(user))]);
    a.clean_start = rng_below(r, 6) == 0;
    a.expiry_sec = rng_below(r, 3) == 0 ? 0 : (uint32_t)rng_below(r, 100);
    a.limit = (uint32_t)rng_between(r, 1, 20);
    a.window = (uint32_t)rng_between(r, 1, 10);
    a.qos0_drop_oldest = rng_below(r, 2);
    if (rng_below(r, 2) == 0) {
        a.will = STR("will");
        a.will_delay_sec = (uint32_t)rng_below(r, 20);
    }
    inbox_command_attach(out, &a);
    old_attach_put_byte_max(out, rng_below(r, 3) == 0 ? 2000 : 0);
}

static void put_insert(struct rng *r, struct buf *out, struct model *m)
{
    char text[600]; /* long enough to be stored once for several sessions */
    memset(text, '.', sizeof text);
    inbox_command_insert(out);
    for (uint64_t n = rng_between(r, 1, 2); n > 0; n--) {
        size_t p = rng_below(r, PUBLISHERS);
        m->exchange[p] += rng_below(r, 3) > 0; /* else the same again */
        snprintf(text, sizeof text, "%d", (int)++m->text);
        struct inbox_message msg = {.tenant = STR("t"),
                                    .publisher = rng_below(r, 2) ? 100 + p : 0,
                                    .exchange = m->exchange[p],
                                    .floor = m->exchange[p] > 3 ? m->exchange[p] - 3 : 0,
                                    .limits = {.count_max = 20,
                                               .byte_max = rng_below(r, 3) == 0 ? 4000 : 0,
                                               .disk_max = rng_below(r, 3) == 0 ? 30000 : 0,
                                               .disk_free = 30000,
                                               .share = {.is_enforced = m->text % 2 == 0}}};
        struct str bytes = str_view(text, rng_below(r, 2) ? sizeof text : 10);

        /* The format changes, and not all senders know at once. */
        if (m->text <= LONG_FROM || rng_below(r, 8) == 0)
            old_message_put(out, (struct old_insert){.format = 1}, &msg, bytes);
        else if (rng_below(r, 2) == 0)
            old_message_put(out, (struct old_insert){.format = 3}, &msg, bytes);
        else
            message_put(out, &msg, bytes);

        for (size_t i = 0; i < CLIENTS; i++) {
            if (rng_below(r, 4) == 0)
                continue;
            struct inbox_ref ref = ref_of(r, &m->c[i]);
            inbox_command_insert_receiver(
                out, &(struct inbox_receiver){.client = ref.client,
                                              .incarnation = ref.incarnation,
                                              .qos = (uint8_t)rng_below(r, 3)});
        }
    }
}

static void put_random(struct rng *r, struct buf *out, struct model *m, struct fixture *w)
{
    struct session_model *c = &m->c[rng_below(r, CLIENTS)];
    struct inbox_ref ref = ref_of(r, c);
    struct inbox_msg_phase phase[3];
    static const char *const filter[] = {"a", "b/+", "$share/g/c", "#"};
    struct inbox_sub sub = {str_of(filter[rng_below(r, 4)]), (uint8_t)rng_below(r, 3),
                            (uint32_t)rng_below(r, 9), STR("")};
    switch (rng_below(r, 13)) {
    case 0:
    case 1:
        put_attach(r, out, c);
        break;
    case 2:
        inbox_command_detach(
            out, &(struct inbox_detach){.ref = ref,
                                        .expiry_sec = (uint32_t)rng_below(r, 100),
                                        .keep_will = rng_below(r, 2),
                                        .sent = rng_below(r, 9),
                                        .will_delay_sec_min = (uint32_t)rng_below(r, 60),
                                        .alive_hlc = rng_below(r, 2) * rng_u64(r)});
        break;
    case 3:
        inbox_command_sub(out, &ref, &sub, 3);
        break;
    case 4:
        inbox_command_unsub(out, &ref, sub.filter);
        break;
    case 5:
    case 6:
        for (size_t i = 0; i < countof(phase); i++)
            phase[i] =
                (struct inbox_msg_phase){c->acked + rng_below(r, 8), (uint8_t)rng_between(r, 1, 2)};
        inbox_command_commit(out, &(struct inbox_commit){ref, c->acked + rng_below(r, 4),
                                                         rng_below(r, 20), phase, rng_below(r, 4),
                                                         rng_below(r, 3000), 0});
        break;
    case 7:
        inbox_command_receive(out, &ref,
                              &(struct inbox_packet){.id = (uint16_t)rng_between(r, 1, 4)});
        break;
    case 8:
        inbox_command_release(out, &ref, (uint16_t)rng_between(r, 1, 4));
        break;
    case 9:
        if (rng_below(r, 8) == 0)
            inbox_command_delete(out, &ref);
        else if (rng_below(r, 8) == 0)
            inbox_command_purge(out, ref.tenant, ref.client);
        else
            (void)w->r.ops->tick(w->r.m, hlc_of_ms(w->ms), out);
        break;
    case 10:
        old_assign_put(out, &(struct old_assign){ref, rng_between(r, 1, 20), rng_below(r, 3),
                                                 str_of(c->name),
                                                 rng_below(r, 2) ? STR("") : str_of(c->name)});
        break;
    default:
        put_insert(r, out, m);
    }
    if (out->n == 0)
        put_insert(r, out, m);
}

/* Copies the state of every session to the model, and checks that no position went back. */
static void update_model(struct model *m, struct fixture *w)
{
    struct buf reply = {0};
    for (size_t i = 0; i < CLIENTS; i++) {
        struct inbox_state s;
        w->query.n = reply.n = 0;
        inbox_query_state(&w->query, STR("t"), str_of(m->c[i].name));
        ck_assert_int_eq(replica_query(&w->r, 0, buf_str(&w->query), &reply), 0);
        ck_assert(inbox_reply_state(buf_str(&reply), &s));
        if (s.outcome != INBOX_OK) {
            m->c[i].exists = false;
            continue;
        }
        if (m->c[i].incarnation == s.incarnation) {
            ck_assert_uint_ge(s.acked, m->c[i].acked);
            ck_assert_uint_ge(s.next, m->c[i].next);
            ck_assert_uint_ge(s.attach_seq, m->c[i].attach_seq);
        }
        m->c[i].exists = true;
        m->c[i].incarnation = s.incarnation;
        m->c[i].attach_seq = s.attach_seq;
        m->c[i].acked = s.acked;
        m->c[i].next = s.next;
    }
    buf_deinit(&reply);
}

/* Each message that is stored once is needed by a session. */
static void check_shared_messages(struct replica *of)
{
    struct buf query = {0}, reply = {0};
    struct inbox_stat stat;
    uint64_t rows = 0;
    for (size_t i = 0; i < of->row_count; i++)
        rows += of->row[i].key.p[3] == 0; /* "t", NUL, bucket, no client */
    inbox_query_stat(&query, STR(""));
    ck_assert_int_eq(replica_query(of, 0, buf_str(&query), &reply), 0);
    ck_assert(inbox_reply_stat(buf_str(&reply), &stat));
    ck_assert_uint_eq(stat.shared_messages, rows);
    buf_deinit(&query);
    buf_deinit(&reply);
}

static void check_matches_rows(struct replica *of)
{
    struct replica copy;
    inbox_machine_check(of->m);
    check_shared_messages(of);
    replica_copy(&copy, of, NULL);
    ck_assert_uint_eq(copy.ops->state_hash(copy.m), copy.ops->state_hash(of->m));
    ck_assert_uint_eq(copy.ops->tick(copy.m, 1, &copy.out.reply),
                      copy.ops->tick(of->m, 1, &copy.out.reply));
    replica_close(&copy);
}

/* Split at any key, both halves match their rows. Merged again and split elsewhere, they still
 * do. */
static void check_splits(struct rng *r, const struct replica *of)
{
    struct replica left, right;
    replica_copy(&left, of, NULL);
    for (int round = 0; round < 3; round++) {
        char key[3] = {(char)('s' + rng_below(r, 3)), 0, (char)rng_below(r, INBOX_BUCKETS)};
        if (round > 0)
            key[0] = 't';
        replica_split(&left, &right, str_view(key, sizeof key));
        check_matches_rows(&left);
        check_matches_rows(&right);
        replica_join(&left, &right);
        check_matches_rows(&left);
    }
    replica_close(&left);
}

START_TEST(replicas_agree)
{
    struct fixture a, b;
    struct model m = {.text = 0};
    struct rng r;
    fixture_open(&a);
    fixture_open(&b);
    rng_init(&r, (uint64_t)_i + 1);
    for (size_t i = 0; i < CLIENTS; i++)
        snprintf(m.c[i].name, sizeof m.c[i].name, "c%d", (int)i);
    for (int step = 0; step < 3000; step++) {
        a.ms += rng_below(&r, 3000);
        put_random(&r, &b.command, &m, &a);
        uint64_t hlc = hlc_of_ms(a.ms) + (uint64_t)step % 60000;
        struct str one = replica_apply(&a.r, hlc, buf_str(&b.command), true);
        struct str two = replica_apply(&b.r, hlc, buf_str(&b.command), false);
        b.command.n = 0;
        ck_assert(str_eq(one, two));
        for (size_t i = 0; i < a.r.out.effect_count; i++) {
            struct inbox_effect e;
            ck_assert(inbox_effect_decode(range_out_effect_get(&a.r.out, i), &e));
            if (e.kind == INBOX_EFFECT_WILL && rng_below(&r, 3) == 0) {
                struct buf done = {0};
                inbox_command_will_done(&done, e.tenant, e.client, e.will_id);
                replica_apply(&b.r, hlc, buf_str(&done), false);
                replica_apply(&a.r, hlc, buf_str(&done), true);
                buf_deinit(&done);
                break; /* the effects of the previous commands are gone */
            }
        }
        inbox_machine_check(a.r.m);
        uint64_t want = a.r.ops->state_hash(a.r.m);
        ck_assert_uint_eq(b.r.ops->state_hash(b.r.m), want);
        update_model(&m, &a);
        if (step % 16 == 0) {
            struct replica c;
            replica_copy(&c, &b.r, NULL);
            inbox_machine_check(c.m);
            ck_assert_uint_eq(c.ops->state_hash(c.m), want);
            replica_close(&c);
            check_splits(&r, &b.r);
            if (rng_below(&r, 3) == 0)
                replica_reload(&b.r);
        }
    }
    fixture_close(&a);
    fixture_close(&b);
}
END_TEST

/* One subscriber with random reconnects, reloads and acknowledgements in any order. Every
 * message that was answered with OK arrives in order, and never again after its phase says that
 * it was received. */
START_TEST(random_commands_lose_and_double_no_message)
{
    struct fixture w;
    struct rng r;
    fixture_open(&w);
    rng_init(&r, (uint64_t)_i + 50);
    struct inbox_attach a = attach_of("c", 1);
    a.limit = 1000;
    a.window = 10;
    struct inbox_ref ref = attach(&w, &a);
    uint64_t stored = 0, seen = 0;
    for (int step = 0; step < 2000; step++) {
        char text[32];
        uint64_t kind = rng_below(&r, 10);
        if (kind < 5) {
            snprintf(text, sizeof text, "%d", (int)stored + 1);
            if (insert(&w, &ref, 1, text, 0, 0) == INBOX_OK)
                stored++;
        } else if (kind < 6) {
            replica_reload(&w.r);
        } else if (kind < 7) {
            a.owner.node.b[0] = (uint8_t)rng_between(&r, 1, 3);
            ref = attach(&w, &a);
            ck_assert(w.reply.is_present);
            ck_assert_uint_eq(w.reply.acked, seen);
            ck_assert_uint_eq(w.reply.next, stored + 1);
        } else if (seen < stored) {
            struct str got = read_backlog(&w, &ref, false, 0);
            for (uint64_t take = rng_between(&r, 1, 5); take > 0 && seen < stored; take--) {
                struct str one;
                ck_assert(str_next(&got, '|', &one));
                snprintf(text, sizeof text, "%d:%d", (int)seen + 1, (int)seen + 1);
                ck_str(one, str_of(text));
                seen++;
                if (got.p == NULL)
                    break;
            }
            ck_assert_uint_eq(commit(&w, &ref, seen, 0, 0), INBOX_OK);
        }
    }
    ck_assert_uint_gt(stored, 900);
    fixture_close(&w);
}
END_TEST

Suite *model_suite(void)
{
    Suite *s = suite_create("inbox model");
    TCase *t = tcase_create("model");
    tcase_set_timeout(t, 120);
    tcase_add_loop_test(t, replicas_agree, 0, TEST_REPEATS(6));
    tcase_add_loop_test(t, random_commands_lose_and_double_no_message, 0, 3);
    suite_add_tcase(s, t);
    return s;
}
