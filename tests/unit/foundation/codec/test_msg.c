/* Messages: copies, expiry, records.  SPDX-License-Identifier: Apache-2.0 */
#include "codec/msg.h"
#include "codec/record.h"
#include "unit/foundation/codec/suites.h"

static struct codec_msg example(void)
{
    return (struct codec_msg){.topic = STR("a/b"),
                              .payload = STR("hello"),
                              .props = STR("\x01\x01\x03\0\x01t"),
                              .publisher = STR("c1"),
                              .hlc = hlc_of_ms(5000) + 3,
                              .incarnation = 7,
                              .exchange = 9,
                              .expiry_sec = 10,
                              .has_expiry = true,
                              .qos = 2,
                              .is_retain = true,
                              .is_utf8 = true};
}

static void expect_equal(const struct codec_msg *a, const struct codec_msg *b)
{
    ck_str(a->topic, b->topic);
    ck_str(a->payload, b->payload);
    ck_str(a->props, b->props);
    ck_str(a->publisher, b->publisher);
    ck_assert_uint_eq(a->hlc, b->hlc);
    ck_assert_uint_eq(a->incarnation, b->incarnation);
    ck_assert_uint_eq(a->exchange, b->exchange);
    ck_assert_uint_eq(a->expiry_sec, b->expiry_sec);
    ck_assert_uint_eq(a->qos, b->qos);
    ck_assert(a->has_expiry == b->has_expiry && a->is_retain == b->is_retain &&
              a->is_utf8 == b->is_utf8);
}

START_TEST(message_is_copied)
{
    struct codec_msg m = example();
    struct codec_msg *k = codec_msg_keep(&m);
    expect_equal(k, &m);
    ck_assert_ptr_ne(k->topic.p, m.topic.p);
    ck_assert_uint_eq(k->refs, 1);
    struct codec_msg *again = codec_msg_keep(k);
    ck_assert_ptr_eq(again, k);
    ck_assert_uint_eq(k->refs, 2);
    ck_assert_ptr_null(codec_msg_unref(again));
    expect_equal(k, &m);
    ck_assert_ptr_null(codec_msg_unref(k));
    ck_assert_ptr_null(codec_msg_unref(NULL));
}
END_TEST

START_TEST(message_records_round_trip)
{
    struct codec_msg m = example(), got, plain = {.topic = STR("t")};
    struct buf b = {0};
    codec_msg_encode(&b, &m);
    ck_assert_int_eq(codec_msg_decode(buf_str(&b), &got), 0);
    expect_equal(&got, &m);
    ck_assert_uint_eq(got.refs, 0);
    codec_record_u64(&b, 99, 5); /* a field of a newer version */
    ck_assert_int_eq(codec_msg_decode(buf_str(&b), &got), 0);
    expect_equal(&got, &m);
    b.n = 0;
    codec_msg_encode(&b, &plain);
    ck_assert_uint_eq(b.n, 5);
    ck_assert_int_eq(codec_msg_decode(buf_str(&b), &got), 0);
    expect_equal(&got, &plain);
    buf_deinit(&b);
}
END_TEST

START_TEST(invalid_message_records)
{
    static const struct str row[] = {
        {"", 0},
        {"M", 1},
        {"M\x02\x03\x01t", 5},
        {"X\x01\x03\x01t", 5},
        {"M\x01", 2},                             /* no topic */
        {"M\x01\x03\x05t", 5},                    /* truncated */
        {"M\x01\x02\x01", 4},                     /* topic as a number */
        {"M\x01\x03\x01t\x12\x03", 7},            /* QoS 3 */
        {"M\x01\x03\x01t\x07\x01\xFF", 8},        /* invalid properties */
        {"M\x01\x03\x01t\x07\x03\x23\0\x01", 10}, /* an alias is not forwarded */
    };
    struct codec_msg got;
    for (size_t i = 0; i < countof(row); i++)
        ck_assert_msg(codec_msg_decode(row[i], &got) == CODEC_MSG_E_MALFORMED, "row %zu", i);
}
END_TEST

START_TEST(message_expiry)
{
    struct codec_msg m = example();
    ck_assert_uint_eq(codec_msg_left_sec(&m, 5000), 10);
    ck_assert_uint_eq(codec_msg_left_sec(&m, 0), 10);
    ck_assert_uint_eq(codec_msg_left_sec(&m, 5001), 10);
    ck_assert_uint_eq(codec_msg_left_sec(&m, 6000), 9);
    ck_assert_uint_eq(codec_msg_left_sec(&m, 14999), 1);
    ck_assert(!codec_msg_is_expired(&m, 14999));
    ck_assert_uint_eq(codec_msg_left_sec(&m, 15000), 0);
    ck_assert(codec_msg_is_expired(&m, 15000));
    m.expiry_sec = UINT32_MAX; /* valid up to 2^32 - 1 */
    ck_assert(!codec_msg_is_expired(&m, 5000 + (uint64_t)INT32_MAX * 1000));
    m.has_expiry = false;
    ck_assert_uint_eq(codec_msg_left_sec(&m, UINT64_MAX), UINT32_MAX);
    ck_assert(!codec_msg_is_expired(&m, UINT64_MAX));
}
END_TEST

/* The reader takes eight bytes at once if so many are left. */
START_TEST(varints_of_each_length_are_read_wherever_they_end)
{
    for (unsigned bits = 1; bits <= 64; bits++) {
        uint64_t value = 0xD6E8FEB86659FD93 >> (64 - bits);
        struct buf b = {0};
        buf_put_varint(&b, value);
        size_t len = b.n;
        buf_put(&b, "\xff\xff\xff\xff\xff\xff\xff\xff\xff", 9);

        for (size_t n = 0; n <= b.n; n++) {
            struct codec_cursor c = codec_cursor_of(str_view(b.p, n));
            ck_assert_uint_eq(codec_cursor_varint(&c), n >= len ? value : 0);
            ck_assert(c.bad == (n < len));
            ck_assert_uint_eq(codec_cursor_left(&c), n >= len ? n - len : 0);
        }
        buf_deinit(&b);
    }

    struct codec_cursor c = codec_cursor_of(STR("\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02"));
    (void)codec_cursor_varint(&c);
    ck_assert(c.bad);
}
END_TEST

Suite *suite_msg(void)
{
    Suite *s = suite_create("msg");
    TCase *t = tcase_create("msg");
    tcase_add_test(t, message_is_copied);
    tcase_add_test(t, message_records_round_trip);
    tcase_add_test(t, invalid_message_records);
    tcase_add_test(t, message_expiry);
    tcase_add_test(t, varints_of_each_length_are_read_wherever_they_end);
    suite_add_tcase(s, t);
    return s;
}
