/* Rows that release 54607200 has written: they load, continue in format 3, and are restored.
 * SPDX-License-Identifier: Apache-2.0 */
#include <stdlib.h>

#include "inbox/machine_priv.h"
#include "unit/mqtt-stores/inbox/inbox_unit.h"

#define BACKUP_MS UINT64_C(1798348014000) /* some seconds after the rows were written */

/* Client p is connected, has a will, and has not released its QoS 2 message 9. Client a is away. It
 * has two subscriptions, has sent PUBREC for message 1, and has "two", "open" and, with QoS 0, "zero"
 * in its queues. */
static const struct {
    const char *key, *value;
} old_rows[] = {
    {"64656661756c740023700069", /* p, i */
     ""},
    {"64656661756c74002370006d", /* p, m */
     "bf0106a498a7d4a186d3b63508010c901c0ee80712ffff034c8080a4e9cdbcadd101588180a4e9cdbcad"
     "d1011510fc49987c3d5e42da9f2fa0ab28da625916aab493afab34"},
    {"64656661756c7400237000720009", /* p, r */
     "bf012a02"},
    {"64656661756c740023700077", /* p, w */
     "bf0127214d010301770504676f6e650901701201170f3132372e302e302e313a3530393430"},
    {"64656661756c740023700078", /* p, x */
     "bf012a02"},
    {"64656661756c7400c1610069", /* a, i */
     ""},
    {"64656661756c7400c161006b", /* a, k */
     "bf01300432013402"},
    {"64656661756c7400c161006d", /* a, m */
     "bf01069ac0c0a1bc84d0853508020c901c0ee80712ffff034c8080b0e8cdbcadd101408080f4eacdbcad"
     "d1014e04588180f8e9cdbcadd101"},
    {"64656661756c7400c16100700000000000000001", /* a, p */
     "bf01420128a498a7d4a186d3b6352a012c01"},
    {"64656661756c7400c16100710000000000000002", /* a, q */
     "bf013b8380800001020027234d01030174050374776f0901700a8080cce9cdbcadd1010ca498a7d4a186"
     "d3b6351201"},
    {"64656661756c7400c16100710000000000000003", /* a, q */
     "bf013b8380800002020028a498a7d4a186d3b6352a022c0227264d0103017405046f70656e0901700a81"
     "80d0e9cdbcadd1010ca498a7d4a186d3b6350e021202"},
    {"64656661756c7400c161007374", /* a, s */
     "bf012202"},
    {"64656661756c7400c161007377", /* a, s */
     "bf012201"},
    {"64656661756c7400c161007a0000000000000002", /* a, z */
     "bf013b8380800000020027224d0103017405047a65726f0901700a8080a8f4cdbcadd1010ca498a7d4a1"
     "86d3b635"},
};

static struct str from_hex(struct buf *out, const char *hex)
{
    for (; hex[0] != 0; hex += 2)
        buf_put_u8(out, (uint8_t)strtoul((char[]){hex[0], hex[1], 0}, NULL, 16));
    return buf_str(out);
}

static void row_put(void *arg, struct str key, struct str value)
{
    struct fixture *w = arg;
    replica_write(&w->r, &(struct range_write){.key = key, .value = value});
}

static void record_subscription(void *arg, struct str tenant, struct str client,
                                uint64_t incarnation, const struct inbox_sub *sub)
{
    struct fixture *w = arg;
    buf_printf(&w->answer, "%.*s %.*s %llx %.*s %d;", STR_ARG(tenant), STR_ARG(client),
               (unsigned long long)incarnation, STR_ARG(sub->filter), sub->options);
}

static void keep_shared(void *arg, struct str name, struct str message)
{
    row_put(arg, name, message); /* the name is a valid key in a single range */
}

static void put_shared(void *arg, struct str name, struct str key)
{
    (void)arg;
    ck_assert_uint_eq(name.n, key.n);
}

static void open_old_rows(struct fixture *w, bool is_restore)
{
    fixture_open(w);
    w->ms = BACKUP_MS;
    struct inbox_restore restore = {1,           hlc_of_ms(w->ms), row_put, record_subscription,
                                    keep_shared, put_shared,       w,       0};
    for (size_t i = 0; i < countof(old_rows); i++) {
        struct buf key = {0}, value = {0};
        (void)from_hex(&key, old_rows[i].key);
        if (is_restore)
            inbox_row_restore(&restore, buf_str(&key), from_hex(&value, old_rows[i].value));
        else
            row_put(w, buf_str(&key), from_hex(&value, old_rows[i].value));
        buf_deinit(&key);
        buf_deinit(&value);
    }
    replica_reload(&w->r);
}

static const struct inbox_session *session_of(const struct fixture *w, const char *client)
{
    return inbox_session_find(w->r.m, STR("default"), str_of(client));
}

/* The messages of a queue of client a contain these texts, in this order. */
static void check_queue(struct fixture *w, const struct inbox_ref *ref, bool is_qos0, uint64_t seq,
                        struct str texts)
{
    struct buf reply = {0};
    struct inbox_fetch f;
    struct inbox_fetched m;
    for (struct str text; str_next(&texts, ' ', &text); seq++) {
        w->query.n = reply.n = 0;
        inbox_query_fetch(&w->query, ref, is_qos0, seq, 1, 1 << 20);
        ck_assert_int_eq(replica_query(&w->r, hlc_of_ms(w->ms), buf_str(&w->query), &reply), 0);
        ck_assert(inbox_fetch_begin(buf_str(&reply), &f) && inbox_fetch_next(&f, &m));
        ck_assert_uint_eq(m.head.seq, seq);
        ck_assert_ptr_nonnull(memmem(m.message.p, m.message.n, text.p, text.n));
    }
    buf_deinit(&reply);
}

/* _i: the rows come from a backup. */
START_TEST(old_queue_is_complete_and_grows_beyond_its_limit)
{
    struct fixture w;
    struct inbox_msg_phase phase;
    open_old_rows(&w, _i);
    struct inbox_ref ref = {STR("default"), STR("a"), session_of(&w, "a")->incarnation, 0};
    ck_assert_uint_eq(session_of(&w, "a")->sub_count, 2);
    ck_assert_uint_eq(session_of(&w, "a")->expiry_sec, 3600);
    struct inbox_message m = {.tenant = ref.tenant};
    for (unsigned i = 0; i < 1100; i++)
        ck_assert_uint_eq(insert_with(&w, &ref, 1, &m, STR("new")), INBOX_OK);
    replica_reload(&w.r);
    struct inbox_attach a = attach_of("a", 1);
    a.tenant = ref.tenant;
    ref = attach(&w, &a);
    ck_assert(w.reply.is_present && inbox_reply_phase(&w.reply.phases, &phase));
    ck_assert(phase.seq == 1 && phase.phase == INBOX_PHASE_RECEIVED);
    ck_assert_uint_eq(w.reply.next, 1104);
    check_queue(&w, &ref, false, 2, STR("two open new new"));
    check_queue(&w, &ref, true, 2, STR("zero"));
    fixture_close(&w);
}
END_TEST

START_TEST(restored_session_repeats_no_number)
{
    struct fixture w;
    open_old_rows(&w, false);
    const struct inbox_session *p = session_of(&w, "p");
    ck_assert(p->owner_entry != NULL && p->will != NULL);
    ck_assert(p->attach_seq == 1 && p->exchange_next == 3 && p->live->inbound_count == 1);
    fixture_close(&w);

    open_old_rows(&w, true);
    ck_str(buf_str(&w.answer),
           STR("default a 350b4023c430201a t 2;default a 350b4023c430201a w 1;"));
    p = session_of(&w, "p");
    ck_assert(p->owner_entry == NULL && p->live == NULL);
    ck_assert_uint_ge(p->attach_seq, BACKUP_MS);
    ck_assert_uint_ge(p->exchange_next, BACKUP_MS);
    ck_assert_uint_ge(session_of(&w, "a")->exchange_next, BACKUP_MS);
    ck_assert_uint_eq(session_of(&w, "a")->detached_hlc, hlc_of_ms(BACKUP_MS));
    ck_assert_uint_eq(advance_time(&w, 1), 1); /* the will */
    fixture_close(&w);
}
END_TEST

Suite *inbox_old_rows_suite(void)
{
    Suite *s = suite_create("inbox old rows");
    TCase *t = tcase_create("old rows");
    tcase_add_loop_test(t, old_queue_is_complete_and_grows_beyond_its_limit, 0, 2);
    tcase_add_test(t, restored_session_repeats_no_number);
    suite_add_tcase(s, t);
    return s;
}
