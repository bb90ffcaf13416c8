/* Small invalid records of kv: spaces of a range, merge commands, meta rows, rows of a snapshot,
 * answers to proposals.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Input: a byte that chooses the decoder, then what it reads. A decoded record is encoded again and
 * must then decode to the same. */
#include "kv/replica/span_priv.h"
#include "kv/replica/wire_priv.h"
#include "lib/range.h"

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n);

static void check_space_map(struct str s)
{
    struct kv_space_map a = kv_space_map_decode(1, s);
    struct buf once = {0}, twice = {0};
    kv_space_map_encode(&a, &once);
    struct kv_space_map b = kv_space_map_decode(1, buf_str(&once));
    kv_space_map_encode(&b, &twice);
    must(a.count == b.count && str_eq(buf_str(&once), buf_str(&twice)));
    for (size_t i = 0; i < a.count; i++)
        must(kv_space_map_lookup(&a, buf_str(&a.more[i].from)) ==
             kv_space_map_lookup(&b, buf_str(&b.more[i].from)));
    struct kv_spans spans = kv_spans_of(&a, STR(""), STR(""));
    must(spans.count >= 1 && spans.at[spans.count - 1].to.n == 0);
    kv_spans_free(&spans);
    kv_space_map_free(&a);
    kv_space_map_free(&b);
    buf_deinit(&once);
    buf_deinit(&twice);
}

static void check_merge_request(struct str s)
{
    struct kv_wire_merge_request request;
    struct buf b = {0};
    if (kv_wire_merge_request_decode(s, &request) == 0) {
        kv_wire_merge_request_encode(&request, &b);
        must(str_has_prefix(s, buf_str(&b)));
    }
    buf_deinit(&b);
}

static void check_frozen(struct str s)
{
    struct kv_wire_frozen f, g;
    struct buf b = {0};
    if (kv_wire_frozen_decode(s, &f) == 0) {
        must(range_bounds_is_valid(&f.bounds));
        kv_wire_frozen_encode(&f, &b);
        must(kv_wire_frozen_decode(buf_str(&b), &g) == 0);
        must(g.serial == f.serial && g.hlc == f.hlc && range_bounds_eq(&f.bounds, &g.bounds));
    }
    buf_deinit(&b);
}

/* A key of up to 9 bytes, and its value. */
static void check_meta_row(struct str s)
{
    size_t at = s.n < KV_WIRE_KEY ? s.n : KV_WIRE_KEY;
    struct str key = str_view(s.p, at), value = str_view(s.p + at, s.n - at);
    enum kv_wire_key what;
    uint64_t number, id;
    char again[KV_WIRE_KEY];
    struct buf b = {0};
    if (kv_wire_key_decode(key, &what, &number) == 0) {
        kv_wire_key_encode(what, number, again);
        must(str_eq(key, str_view(again, sizeof again)));
    }
    if (kv_wire_tombstone_decode(value, &id) == 0) {
        kv_wire_tombstone_encode(id, &b);
        must(str_has_prefix(value, buf_str(&b)));
    }
    struct kv_wire_replica r, r2;
    struct kv_wire_applied a, a2;
    b.n = 0;
    if (kv_wire_replica_decode(value, &r) == 0) {
        kv_wire_replica_encode(&r, &b);
        must(kv_wire_replica_decode(buf_str(&b), &r2) == 0);
        must(r.replica == r2.replica && str_eq(r.spaces, r2.spaces) && r.space == r2.space &&
             r.is_first_replica == r2.is_first_replica && r.is_from_split == r2.is_from_split);
        check_space_map(r.spaces);
    }
    b.n = 0;
    if (kv_wire_applied_decode(value, &a) == 0) {
        kv_wire_applied_encode(&a, &b);
        must(kv_wire_applied_decode(buf_str(&b), &a2) == 0 && a.index == a2.index);
    }
    buf_deinit(&b);
}

/* Reads rows up to the first piece that is not a row, and returns the kind of that piece. */
static enum kv_wire_piece read_rows(struct kv_wire_rows *r, struct str s, size_t *out_used)
{
    struct codec_cursor c = codec_cursor_of(s);
    struct str key, value;
    enum kv_wire_piece piece;
    while ((piece = kv_wire_row_next(r, &c, &key, &value)) == KV_WIRE_PIECE_ROW)
        must(key.n + value.n <= s.n);
    *out_used = s.n - codec_cursor_left(&c);
    return piece;
}

/* A stream that arrives in two parts, split at any byte, gives the same result as in one part. */
static void check_rows_in_two_parts(struct str s)
{
    struct kv_wire_rows whole = {0}, cut = {0};
    size_t used, first, rest = 0, at = s.n > 0 ? (uint8_t)s.p[s.n - 1] % s.n : 0;
    enum kv_wire_piece a = read_rows(&whole, s, &used);
    enum kv_wire_piece b = read_rows(&cut, str_view(s.p, at), &first);
    if (b == KV_WIRE_PIECE_SHORT)
        b = read_rows(&cut, str_view(s.p + first, s.n - first), &rest);
    must(a == b && used == first + rest);
    must(whole.count == cut.count && whole.crc == cut.crc && whole.is_end == cut.is_end);
}

/* Rows made from the input arrive unchanged, and one changed byte is detected. */
static void check_rows_round_trip(struct str s)
{
    struct kv_wire_rows out = {0}, in = {0};
    struct buf b = {0};
    size_t used, want = 0;
    for (size_t at = 0, n; at < s.n; at += n, want++) {
        n = (size_t)(uint8_t)s.p[at] + 1 < s.n - at ? (size_t)(uint8_t)s.p[at] + 1 : s.n - at;
        kv_wire_row_put(&out, str_view(s.p + at, n / 2), str_view(s.p + at + n / 2, n - n / 2), &b);
    }
    kv_wire_rows_end(&out, &b);
    must(read_rows(&in, buf_str(&b), &used) == KV_WIRE_PIECE_END);
    must(used == b.n && in.count == want);
    in = (struct kv_wire_rows){0};
    b.p[(s.n > 0 ? (uint8_t)s.p[0] * 7919u : 0) % b.n] ^= 4;
    must(read_rows(&in, buf_str(&b), &used) != KV_WIRE_PIECE_END);
    buf_deinit(&b);
}

static void check_answers(struct str s)
{
    struct codec_cursor c = codec_cursor_of(s);
    struct buf b = {0};
    uint64_t number;
    (void)!kv_wire_number_decode(s, &number);
    while (codec_cursor_left(&c) > 0) {
        struct str bytes = codec_cursor_sized(&c);
        if (c.bad)
            break;
        b.n = 0;
        buf_put_sized(&b, bytes);
        struct codec_cursor again = codec_cursor_of(buf_str(&b));
        must(str_eq(codec_cursor_sized(&again), bytes) && !again.bad);
    }
    buf_deinit(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n)
{
    static void (*const checks[])(struct str s) = {
        check_space_map,         check_merge_request,   check_frozen, check_meta_row,
        check_rows_in_two_parts, check_rows_round_trip, check_answers};
    if (n > 0)
        checks[p[0] % countof(checks)](str_view(p + 1, n - 1));
    return 0;
}
