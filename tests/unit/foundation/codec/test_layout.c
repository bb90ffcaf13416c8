/* Structs that are encoded as records by a table.  SPDX-License-Identifier: Apache-2.0 */
#include "codec/layout.h"
#include "unit/foundation/codec/suites.h"

enum { TAG_UNKNOWN = 99 };

struct sample {
    uint64_t big;
    uint32_t middle;
    uint8_t small;
    bool is_set;
    struct str name;
    struct uuid id;
};

static const struct codec_layout layout[] = {
    CODEC_LAYOUT(struct sample, 1, big),    CODEC_LAYOUT(struct sample, 2, middle),
    CODEC_LAYOUT(struct sample, 3, small),  CODEC_LAYOUT(struct sample, 4, is_set),
    CODEC_LAYOUT(struct sample, 900, name), CODEC_LAYOUT(struct sample, 6, id),
};

static const struct sample example = {UINT64_MAX, UINT32_MAX,  UINT8_MAX,
                                      true,       {"n\0m", 3}, {{1, 2, 3}}};

static bool decode(struct str s, struct sample *out)
{
    return codec_layout_get(codec_cursor_of(s), layout, countof(layout), out);
}

static void expect_equal(const struct sample *a, const struct sample *b)
{
    ck_assert_uint_eq(a->big, b->big);
    ck_assert_uint_eq(a->middle, b->middle);
    ck_assert_uint_eq(a->small, b->small);
    ck_assert(a->is_set == b->is_set);
    ck_str(a->name, b->name);
    ck_assert(uuid_eq(&a->id, &b->id));
}

START_TEST(round_trip)
{
    struct buf b = {0};
    struct sample got = {.name = STR("")};
    codec_record_u64(&b, TAG_UNKNOWN, 5);
    codec_layout_put(&b, layout, countof(layout), &example);
    codec_record_bytes(&b, TAG_UNKNOWN + 1, STR("later"));
    ck_assert(decode(buf_str(&b), &got));
    expect_equal(&got, &example);
    buf_deinit(&b);
}
END_TEST

START_TEST(fields_in_any_order)
{
    struct buf b = {0};
    struct sample got = {.name = STR("")};
    for (size_t i = countof(layout); i-- > 0;)
        codec_layout_put(&b, &layout[i], 1, &example);
    codec_record_u64(&b, 3, 4);
    ck_assert(decode(buf_str(&b), &got));
    ck_assert_uint_eq(got.small, 4);
    got.small = example.small;
    expect_equal(&got, &example);
    buf_deinit(&b);
}
END_TEST

/* Zero values are not written, and missing fields keep their values. */
START_TEST(missing_fields_keep_their_values)
{
    struct buf b = {0};
    struct sample got = example, none = {.name = STR("")};
    codec_layout_put(&b, layout, countof(layout), &none);
    ck_assert_uint_eq(b.n, 0);
    ck_assert(decode(buf_str(&b), &got));
    expect_equal(&got, &example);
    buf_deinit(&b);
}
END_TEST

START_TEST(values_out_of_range_are_rejected)
{
    static const struct {
        uint32_t tag;
        bool is_bytes;
        uint64_t u64;
        struct str bytes;
    } bad[] = {
        {2, false, (uint64_t)UINT32_MAX + 1, {NULL, 0}},
        {3, false, 256, {NULL, 0}},
        {1, true, 0, STR("1")},
        {4, true, 0, STR("")},
        {900, false, 1, {NULL, 0}},
        {6, true, 0, STR("fifteen bytes..")},
        {6, true, 0, STR("seventeen bytes..")},
        {6, false, 0, {NULL, 0}},
    };
    for (size_t i = 0; i < countof(bad); i++) {
        struct buf b = {0};
        struct sample got;
        if (bad[i].is_bytes)
            codec_record_bytes(&b, bad[i].tag, bad[i].bytes);
        else
            codec_record_u64(&b, bad[i].tag, bad[i].u64);
        ck_assert_msg(!decode(buf_str(&b), &got), "row %zu was taken", i);
        buf_deinit(&b);
    }
}
END_TEST

/* A truncated record is rejected, or decoded to its complete fields. */
START_TEST(truncated_records)
{
    struct buf b = {0}, whole = {0};
    codec_layout_put(&b, layout, countof(layout), &example);
    size_t fields = 0;
    for (size_t n = 0; n <= b.n; n++) {
        struct sample got = {.name = STR("")};
        if (!decode(str_view(b.p, n), &got))
            continue;
        whole.n = 0;
        codec_layout_put(&whole, layout, countof(layout), &got);
        ck_assert_uint_eq(whole.n, n);
        fields++;
    }
    ck_assert_uint_eq(fields, countof(layout) + 1);
    buf_deinit(&b);
    buf_deinit(&whole);
}
END_TEST

/* The key takes a second byte from tag 64 on, and the length from 128 on. The buffer is full now and then. */
START_TEST(fields_of_each_length_round_trip)
{
    const uint32_t tag = (uint32_t)_i;
    uint8_t bytes[130];
    struct buf b = {};
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (uint8_t)i;
    for (size_t n = 0; n <= sizeof bytes; n++)
        codec_record_bytes(&b, tag, str_view(bytes, n));

    struct codec_cursor c = codec_cursor_of(buf_str(&b));
    for (size_t n = 0; n <= sizeof bytes; n++) {
        struct codec_field f = {};
        ck_assert(codec_record_next(&c, &f) && f.tag == tag);
        ck_assert(f.is_bytes && str_eq(f.bytes, str_view(bytes, n)));
    }
    ck_assert_uint_eq(codec_cursor_left(&c), 0);
    buf_deinit(&b);
}
END_TEST

Suite *suite_layout(void)
{
    Suite *s = suite_create("layout");
    TCase *t = tcase_create("layout");
    tcase_add_test(t, round_trip);
    tcase_add_test(t, fields_in_any_order);
    tcase_add_test(t, missing_fields_keep_their_values);
    tcase_add_test(t, values_out_of_range_are_rejected);
    tcase_add_test(t, truncated_records);
    tcase_add_loop_test(t, fields_of_each_length_round_trip, 63, 65);
    suite_add_tcase(s, t);
    return s;
}
