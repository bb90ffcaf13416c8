/* str, buf, crc, uuid.  SPDX-License-Identifier: Apache-2.0 */
#include <sodium.h>

#include "base/arena.h"
#include "base/base64.h"
#include "base/buf.h"
#include "base/crc.h"
#include "base/hex.h"
#include "base/mem.h"
#include "base/rng.h"
#include "base/uuid.h"
#include "unit/foundation/base/suites.h"

START_TEST(utf8_table)
{
    static const struct {
        struct str s;
        bool ok;
    } row[] = {
        {{"", 0}, true},
        {{"plain", 5}, true},
        {{"\xC3\xA9", 2}, true},          /* e acute */
        {{"\xF0\x9F\x98\x80", 4}, true},  /* an emoji: four bytes are fine */
        {{"\xEF\xBB\xBF", 3}, true},      /* U+FEFF is kept (MQTT-1.5.4-3) */
        {{"a\0b", 3}, false},             /* U+0000 */
        {{"\xC0\x80", 2}, false},         /* overlong */
        {{"\xE0\x80\x80", 3}, false},     /* overlong */
        {{"\xF0\x80\x80\x80", 4}, false}, /* overlong */
        {{"\xED\xA0\x80", 3}, false},     /* a surrogate (MQTT-1.5.4-1) */
        {{"\xF4\x90\x80\x80", 4}, false}, /* above U+10FFFF */
        {{"\xF5\x80\x80\x80", 4}, false},
        {{"\x80", 1}, false}, /* a lone continuation byte */
        {{"\xC3", 1}, false}, /* truncated */
        {{"\xE2\x82", 2}, false},
        {{"\xE2\x28\xA1", 3}, false},
    };
    for (size_t i = 0; i < countof(row); i++)
        ck_assert_msg(str_is_utf8(row[i].s) == row[i].ok, "row %zu", i);
}
END_TEST

START_TEST(numbers_are_parsed)
{
    uint64_t v = 7;
    ck_assert(str_to_u64(STR("18446744073709551615"), &v));
    ck_assert_uint_eq(v, UINT64_MAX);
    static const char *const bad[] = {"",    "18446744073709551616", "-1", "+1", "1 ",
                                      "0x1", "99999999999999999999"};
    for (size_t i = 0; i < countof(bad); i++) {
        v = 7;
        ck_assert_msg(!str_to_u64(str_of(bad[i]), &v) && v == 7, "%s", bad[i]);
    }
}
END_TEST

START_TEST(string_is_split_at_separators)
{
    struct str s = STR("a//b/"), part;
    static const char *const want[] = {"a", "", "b", ""};
    for (size_t i = 0; i < countof(want); i++) {
        ck_assert(str_next(&s, '/', &part));
        ck_str(part, str_of(want[i]));
    }
    ck_assert(!str_next(&s, '/', &part));
    ck_assert_int_lt(str_cmp(STR("a"), STR("ab")), 0);
    ck_assert_int_gt(str_cmp(STR("b"), STR("ab")), 0);
    ck_assert(str_has_prefix(STR("abc"), STR("ab")) && !str_has_prefix(STR("a"), STR("ab")));
    char small[4];
    ck_assert_uint_eq(str_copy(small, sizeof small, STR("abcdef")), 3);
    ck_assert_str_eq(small, "abc");
}
END_TEST

START_TEST(owned_string_has_its_own_bytes)
{
    static_assert(sizeof(struct str_owned) == sizeof(struct str), "ownership costs no space");
    char source[] = "a\0bc";
    struct str_owned s = str_dup(str_view(source, 3));
    source[0] = 'x';
    ck_assert(str_eq(s.view, STR("a\0b")) && s.view.p == s.p && s.p[3] == 0);
    str_set(&s, str_view(s.p + 2, 1));
    ck_assert_str_eq(s.p, "b");
    str_set(&s, STR(""));
    ck_assert(s.p == NULL && s.n == 0);
    s = str_dup(str_view(NULL, 0));
    ck_assert_str_eq(s.p, "");
    str_free(&s);
    s = str_dup(STR("abc"));
    str_free(&s);
    ck_assert(s.view.p == NULL && s.view.n == 0);
    str_free(&s);
}
END_TEST

START_TEST(packed_struct_holds_its_strings)
{
    char source[] = "abcdef";
    struct request {
        int number;
        struct str first, absent, empty, last, borrowed;
    } r = {7, {source, 2}, {NULL, 0}, {source, 0}, {source + 2, 3}, {source, 1}};
    struct request *copy = STR_PACK(&r, &r.first, &r.absent, &r.empty, &r.last);
    memset(source, 'x', sizeof source);
    ck_assert(copy->number == 7 && copy->first.n == 2 && copy->last.n == 3);
    ck_assert_str_eq(copy->first.p, "ab");
    ck_assert_str_eq(copy->empty.p, "");
    ck_assert_str_eq(copy->last.p, "cde");
    ck_assert(copy->absent.p == NULL && copy->borrowed.p == source && r.first.p == source);
    mem_free(copy);
}
END_TEST

START_TEST(texts_are_copied)
{
    char source[] = "abc";
    struct arena a = {0};
    struct str part = arena_dup(&a, str_view(source, 2));
    char *whole = mem_dup_text(source);
    source[0] = 'x';
    ck_assert(part.n == 2 && strcmp(part.p, "ab") == 0 && strcmp(whole, "abc") == 0);
    ck_assert(arena_dup(&a, str_of(NULL)).p == NULL && mem_dup_text(NULL) == NULL);
    mem_free(whole);
    arena_deinit(&a);
}
END_TEST

START_TEST(buf_puts)
{
    struct buf b = {0};
    buf_put_u8(&b, 1);
    buf_put_u16(&b, 0x0203);
    buf_put_u32(&b, 0x04050607);
    buf_put_u64(&b, 0x08090A0B0C0D0E0F);
    for (uint8_t i = 0; i < 15; i++)
        ck_assert_uint_eq(b.p[i], i + 1u);
    buf_drop(&b, 14);
    ck_assert_uint_eq(b.n, 1);
    buf_printf(&b, "%s-%d", "x", 5);
    ck_str(buf_str(&b), STR("\x0Fx-5"));
    buf_deinit(&b);
}
END_TEST

static uint32_t (*const crc_variants[])(uint32_t, const void *, size_t) = {crc_update,
                                                                           crc_update_by_table};

START_TEST(crc32c_known_answers)
{
    /* RFC 3720 B.4 */
    uint8_t zero[32] = {0}, ones[32], rising[32], falling[32];
    for (uint8_t i = 0; i < 32; i++) {
        ones[i] = 0xFF;
        rising[i] = falling[31 - i] = i;
    }
    uint32_t (*crc)(uint32_t, const void *, size_t) = crc_variants[_i];
    ck_assert_uint_eq(crc(0, zero, 32), 0x8A9136AAu);
    ck_assert_uint_eq(crc(0, ones, 32), 0x62A8AB43u);
    ck_assert_uint_eq(crc(0, rising, 32), 0x46DD794Eu);
    ck_assert_uint_eq(crc(0, falling, 32), 0x113FDB5Cu);
    ck_assert_uint_eq(crc(0, "123456789", 9), 0xE3069283u);
    ck_assert_uint_eq(crc(crc(0, "1234", 4), "56789", 5), 0xE3069283u);
}
END_TEST

static uint32_t crc_by_definition(uint32_t crc, const uint8_t *p, size_t n)
{
    crc = ~crc;
    for (size_t bit = 0; bit < 8 * n; bit++)
        crc = crc >> 1 ^ ((crc ^ (uint32_t)p[bit / 8] >> bit % 8) & 1 ? 0x82F63B78u : 0);
    return ~crc;
}

START_TEST(crc32c_of_every_byte_length_and_alignment)
{
    uint8_t bytes[256 + 32];
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (uint8_t)i;
    for (size_t at = 0; at < 256; at++)
        for (size_t n = 0; n < 32; n++)
            if (crc_variants[_i](7, bytes + at, n) != crc_by_definition(7, bytes + at, n))
                ck_abort_msg("%zu bytes at %zu", n, at);
}
END_TEST

/* The instructions take long texts in stripes. */
START_TEST(crc32c_of_long_texts)
{
    static uint8_t bytes[40000];
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (uint8_t)(i * i / 7);
    for (size_t n = 0; n < sizeof bytes; n += 4096)
        for (size_t less = 0; less <= 1 && less <= n; less++)
            ck_assert_uint_eq(crc_update(7, bytes + 3, n - less),
                              crc_update_by_table(7, bytes + 3, n - less));

    for (size_t n = 0; n < sizeof bytes; n = 3 * n + 1)
        ck_assert_uint_eq(crc_combine(7, crc_update(0, bytes, n), n), crc_update(7, bytes, n));
}
END_TEST

START_TEST(base64_forms)
{
    struct buf b = {0};
    base64_put(&b, STR("\xfb\xff"), BASE64_PADDED);
    base64_put(&b, STR("\xfb\xff"), BASE64_URL);
    base64_put(&b, STR("f"), BASE64_UNPADDED);
    ck_str(buf_str(&b), STR("+/8=-_8Zg"));

    b.n = 0;
    ck_assert(base64_parse_to_buf(STR("Zh"), BASE64_LENIENT, &b));
    ck_assert(base64_parse_to_buf(STR("Zm8====="), BASE64_LENIENT, &b));
    ck_assert(!base64_parse_to_buf(STR("Zm9vY"), BASE64_LENIENT, &b));
    ck_assert(!base64_parse_to_buf(STR("Zg==Zg=="), BASE64_LENIENT, &b));
    ck_assert(!base64_parse_to_buf(STR("Zm9\xff"), BASE64_LENIENT, &b));
    ck_str(buf_str(&b), STR("ffo"));
    buf_deinit(&b);
}
END_TEST

/* Stored password hashes and tokens must mean the same for libsodium. */
START_TEST(base64_agrees_with_libsodium)
{
    static const int variant[] = {[BASE64_PADDED] = sodium_base64_VARIANT_ORIGINAL,
                                  [BASE64_UNPADDED] = sodium_base64_VARIANT_ORIGINAL_NO_PADDING,
                                  [BASE64_URL] = sodium_base64_VARIANT_URLSAFE_NO_PADDING};
    static const char alphabet[] = "AAQQgwZz09+/-_=== $";
    struct rng rng;
    rng_init(&rng, 1);
    unsigned valid_count = 0;

    for (unsigned round = 0; round < 30000; round++) {
        enum base64_form form = (enum base64_form)(round % countof(variant));
        char text[9], again[BASE64_TEXT_SIZE(6)];
        size_t n = rng_below(&rng, sizeof text), cap = 3 + rng_below(&rng, 4);
        for (size_t i = 0; i < n; i++)
            text[i] = alphabet[rng_below(&rng, sizeof alphabet - 1)];

        uint8_t ours[6], theirs[6];
        size_t our_len, their_len;
        bool is_valid = base64_parse(str_view(text, n), form, ours, cap, &our_len);
        if (is_valid !=
            (sodium_base642bin(theirs, cap, text, n, NULL, &their_len, NULL, variant[form]) == 0))
            ck_abort_msg("form %d, text \"%.*s\"", form, (int)n, text);
        if (!is_valid)
            continue;

        valid_count++;
        ck_str(str_view(ours, our_len), str_view(theirs, their_len));
        ck_str(str_view(again, base64_format(ours, our_len, form, again)), str_view(text, n));
    }
    ck_assert_uint_gt(valid_count, 4000);
}
END_TEST

START_TEST(hex_digits)
{
    struct buf b = {0};
    uint8_t bytes[2];
    uint64_t v;
    char text[17] = "";
    hex_put(&b, STR("\x0f\xa0"));
    ck_assert(str_eq(buf_str(&b), STR("0fa0")));
    buf_deinit(&b);
    ck_assert(hex_parse(STR("0Fa0"), bytes) && bytes[0] == 0x0F && bytes[1] == 0xA0);
    ck_assert(!hex_parse(STR("0fa"), bytes) && !hex_parse(STR("0g"), bytes));
    hex_format_u64(0x0123456789ABCDEF, text);
    ck_assert_str_eq(text, "0123456789abcdef");
    ck_assert(hex_parse_u64(str_of(text), &v) && v == 0x0123456789ABCDEF);
    ck_assert(!hex_parse_u64(STR("A"), &v) && !hex_parse_u64(STR("-1"), &v));
}
END_TEST

START_TEST(uuid_text)
{
    uint8_t random[16];
    memset(random, 0xFF, sizeof random);
    struct uuid u = uuid_from_random(random), v;
    char text[UUID_TEXT];
    uuid_format(&u, text);
    ck_assert_str_eq(text, "ffffffff-ffff-4fff-bfff-ffffffffffff");
    ck_assert(uuid_parse(str_of(text), &v) && uuid_eq(&u, &v));
    ck_assert(!uuid_parse(STR("ffffffff-ffff-4fff-bfff-fffffffffff"), &v));
    ck_assert(!uuid_parse(STR("ffffffff_ffff-4fff-bfff-ffffffffffff"), &v));
    ck_assert(!uuid_parse(STR("fffffffg-ffff-4fff-bfff-ffffffffffff"), &v));
}
END_TEST

Suite *suite_bytes(void)
{
    Suite *s = suite_create("bytes");
    TCase *t = tcase_create("all");
    tcase_add_test(t, utf8_table);
    tcase_add_test(t, numbers_are_parsed);
    tcase_add_test(t, string_is_split_at_separators);
    tcase_add_test(t, owned_string_has_its_own_bytes);
    tcase_add_test(t, packed_struct_holds_its_strings);
    tcase_add_test(t, texts_are_copied);
    tcase_add_test(t, buf_puts);
    tcase_add_loop_test(t, crc32c_known_answers, 0, 2);
    tcase_add_loop_test(t, crc32c_of_every_byte_length_and_alignment, 0, 2);
    tcase_add_test(t, crc32c_of_long_texts);
    tcase_add_test(t, base64_forms);
    tcase_add_test(t, base64_agrees_with_libsodium);
    tcase_add_test(t, hex_digits);
    tcase_add_test(t, uuid_text);
    suite_add_tcase(s, t);
    return s;
}
