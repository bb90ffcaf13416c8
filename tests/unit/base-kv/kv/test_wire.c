/* Records of kv: valid ones round-trip, others are rejected.
 * SPDX-License-Identifier: Apache-2.0 */
#include "kv/replica/wire_priv.h"
#include "range/command.h"
#include "unit/base-kv/kv/suites.h"

START_TEST(request_records)
{
    struct buf data = {0}, b = {0};
    struct kv_wire_request w;
    range_command_add(&data, STR("one"));
    range_command_add(&data, STR(""));
    kv_client_wire_propose_begin(
        &(struct kv_wire_propose){
            .store = 7, .tag = 8, .boundary = 9, .sequence = {3, 4, 5, 6}, .data = buf_str(&data)},
        /*tail_len=*/0, &b);
    buf_put_str(&b, buf_str(&data));
    ck_assert_int_eq(kv_client_wire_request_decode(buf_str(&b), &w), 0);
    ck_assert_int_eq(w.kind, KV_WIRE_PROPOSE);
    ck_assert_uint_eq(w.propose.count, 2);
    ck_assert_uint_eq(w.propose.boundary, 9);
    ck_assert(w.propose.sequence.sender == 3 && w.propose.sequence.id == 4 &&
              w.propose.sequence.number == 5 && w.propose.sequence.term == 6);
    ck_str(w.propose.data, buf_str(&data));
    for (size_t n = 0; n < b.n; n++) /* every truncated record is rejected */
        ck_assert_int_ne(kv_client_wire_request_decode(str_view(b.p, n), &w), 0);

    b.n = 0;
    kv_client_wire_query_encode(
        &(struct kv_wire_query){1, 2, true, STR("k"), STR("req"), {70000, true}, true}, &b);
    ck_assert_int_eq(kv_client_wire_request_decode(buf_str(&b), &w), 0);
    ck_assert(w.kind == KV_WIRE_QUERY && w.query.is_stale && w.query.is_for_replica);
    ck_assert(w.query.size.bytes == 70000 && w.query.size.is_strict);
    ck_str(w.query.request, STR("req"));

    b.n = 0;
    struct kv_wire_command cmd = {.store = 1,
                                  .tag = 2,
                                  .kind = 3,
                                  .version = 4,
                                  .node_count = 2,
                                  .voter_count = 1,
                                  .key = STR("x")};
    cmd.node[0].b[0] = 1;
    cmd.node[1].b[0] = 2;
    kv_client_wire_command_encode(&cmd, &b);
    ck_assert_int_eq(kv_client_wire_request_decode(buf_str(&b), &w), 0);
    ck_assert(w.kind == KV_WIRE_COMMAND && w.command.node_count == 2 && w.command.voter_count == 1);
    ck_assert(uuid_eq(&w.command.node[1], &cmd.node[1]));
    buf_deinit(&b);
    buf_deinit(&data);
}
END_TEST

START_TEST(snapshot_frames)
{
    struct buf b = {0};
    enum kv_wire_frame kind;
    uint64_t tag;
    struct str body;
    size_t at = kv_wire_frame_open(&b, KV_WIRE_FRAME_RAFT, 5);
    buf_put_str(&b, STR("hello"));
    kv_wire_frame_close(&b, at);
    at = kv_wire_frame_open(&b, KV_WIRE_FRAME_UNKNOWN, 6);
    kv_wire_frame_close(&b, at);
    struct codec_cursor c = codec_cursor_of(buf_str(&b));
    ck_assert(kv_wire_frame_next(&c, &kind, &tag, &body));
    ck_assert(kind == KV_WIRE_FRAME_RAFT && tag == 5);
    ck_str(body, STR("hello"));
    ck_assert(kv_wire_frame_next(&c, &kind, &tag, &body));
    ck_assert(kind == KV_WIRE_FRAME_UNKNOWN && tag == 6 && body.n == 0);
    ck_assert(!kv_wire_frame_next(&c, &kind, &tag, &body));
    ck_assert(!c.bad);
    c = codec_cursor_of(str_view(b.p, b.n - 1));
    ck_assert(kv_wire_frame_next(&c, &kind, &tag, &body));
    ck_assert(!kv_wire_frame_next(&c, &kind, &tag, &body));
    ck_assert(c.bad);
    buf_deinit(&b);
}
END_TEST

START_TEST(reply_and_disk_records)
{
    struct buf b = {0};
    struct kv_wire_reply r = {.answer = {.status = OUTCOME_E_NO_LEADER, .term = 3},
                              .bytes = STR("x"),
                              .end = STR("e")},
                         g;
    r.answer.leader.b[3] = 9;
    kv_client_wire_reply_encode(&r, &b);
    ck_assert_int_eq(kv_client_wire_reply_decode(buf_str(&b), &g), 0);
    ck_assert(g.answer.status == OUTCOME_E_NO_LEADER && g.answer.term == 3 &&
              uuid_eq(&g.answer.leader, &r.answer.leader));
    ck_str(g.bytes, STR("x"));
    ck_str(g.end, STR("e"));
    ck_assert(kv_client_wire_reply_covers_key(&g, STR("dz")) &&
              !kv_client_wire_reply_covers_key(&g, STR("e")));
    g.is_last = true;
    ck_assert(kv_client_wire_reply_covers_key(&g, STR("f")));
    b.n = 0;
    kv_wire_applied_encode(&(struct kv_wire_applied){UINT64_MAX, UINT64_MAX, UINT64_MAX}, &b);
    ck_assert_uint_le(b.n, 64);
    struct kv_wire_applied a;
    ck_assert_int_eq(kv_wire_applied_decode(buf_str(&b), &a), 0);
    ck_assert_uint_eq(a.hlc, UINT64_MAX);
    b.n = 0;
    kv_wire_replica_encode(&(struct kv_wire_replica){.store = STR("s"),
                                                     .id = {1, 2},
                                                     .replica = 3,
                                                     .is_first_replica = true,
                                                     .space = 4,
                                                     .config = STR("c"),
                                                     .range = STR("r")},
                           &b);
    struct kv_wire_replica p;
    ck_assert_int_eq(kv_wire_replica_decode(buf_str(&b), &p), 0);
    ck_assert(p.is_first_replica && !p.is_from_split && p.id.id == 2 && p.space == 4);
    ck_str(p.config, STR("c"));
    buf_deinit(&b);
}
END_TEST

/* Reads pieces from s and compares their kinds with `wanted`: R row, M checkpoint, E end, B bad.
 * is_short: the rest must be too short for another piece. */
static void ck_pieces(struct str s, struct kv_wire_rows *r, const char *wanted, bool is_short)
{
    struct codec_cursor c = codec_cursor_of(s);
    struct str key, value;
    for (; *wanted; wanted++) {
        enum kv_wire_piece piece = kv_wire_row_next(r, &c, &key, &value);
        ck_assert_int_eq(piece, *wanted == 'R'   ? KV_WIRE_PIECE_ROW
                                : *wanted == 'M' ? KV_WIRE_PIECE_CHECKPOINT
                                : *wanted == 'E' ? KV_WIRE_PIECE_END
                                                 : KV_WIRE_PIECE_BAD);
    }
    if (is_short)
        ck_assert_int_eq(kv_wire_row_next(r, &c, &key, &value), KV_WIRE_PIECE_SHORT);
}

START_TEST(snapshot_checkpoints_detect_damage)
{
    struct buf b = {0};
    struct kv_wire_rows out = {0}, in = {0}, half;
    kv_wire_row_put(&out, STR("a"), STR("1"), &b);
    kv_wire_row_put(&out, STR("b"), STR(""), &b);
    kv_wire_rows_checkpoint(&out, &b);
    size_t checkpoint = b.n;
    kv_wire_row_put(&out, STR("c"), STR("3"), &b);
    kv_wire_rows_end(&out, &b);
    ck_pieces(buf_str(&b), &in, "RRMRE", false);
    ck_assert(in.count == 3 && in.is_end);

    in = (struct kv_wire_rows){0}; /* truncated, and continued from the checkpoint */
    ck_pieces(str_view(b.p, b.n - 1), &in, "RRMR", true);
    in = (struct kv_wire_rows){0};
    ck_pieces(str_view(b.p, checkpoint), &in, "RRM", true);
    half = in;
    ck_pieces(str_view(b.p + checkpoint, b.n - checkpoint), &in, "RE", false);
    ck_pieces(str_view(b.p, b.n), &half, "RRB",
              false); /* the beginning is not the remaining part */

    for (size_t i = 0; i < checkpoint;
         i++) { /* each damaged byte is detected at the next checkpoint, or more data is needed */
        b.p[i] ^= 0x10;
        struct codec_cursor c = codec_cursor_of(str_view(b.p, checkpoint));
        enum kv_wire_piece piece;
        struct str key, value;
        in = (struct kv_wire_rows){0};
        do
            piece = kv_wire_row_next(&in, &c, &key, &value);
        while (piece == KV_WIRE_PIECE_ROW);
        ck_assert(piece == KV_WIRE_PIECE_BAD || piece == KV_WIRE_PIECE_SHORT);
        b.p[i] ^= 0x10;
    }
    buf_deinit(&b);
}
END_TEST

START_TEST(snapshot_headers)
{
    struct buf b = {0}, resume = {0};
    struct kv_wire_snapshot h;
    struct kv_wire_resume k;
    kv_wire_resume_encode(&(struct kv_wire_resume){7, 2, 1000, UINT32_MAX, STR("key")}, &resume);
    kv_wire_snapshot_encode(&(struct kv_wire_snapshot){.store = 1,
                                                       .id = {2, 3},
                                                       .range = STR("r"),
                                                       .message = STR("m"),
                                                       .resume = buf_str(&resume)},
                            &b);
    ck_assert_int_eq(kv_wire_snapshot_decode(buf_str(&b), &h), 0);
    ck_assert(h.store == 1 && h.id.id == 3 && !h.is_resume_query);
    ck_assert_int_eq(kv_wire_resume_decode(h.resume, &k), 0);
    ck_assert(k.index == 7 && k.term == 2 && k.count == 1000 && k.crc == UINT32_MAX);
    ck_str(k.key, STR("key"));
    b.n = 0;
    kv_wire_snapshot_encode(&(struct kv_wire_snapshot){.store = 1, .id = {2, 3}, .range = STR("r")},
                            &b);
    ck_assert_int_ne(kv_wire_snapshot_decode(buf_str(&b), &h), 0); /* unknown to Raft */
    b.n = 0;
    kv_wire_snapshot_encode(
        &(struct kv_wire_snapshot){.store = 1, .id = {2, 3}, .is_resume_query = true}, &b);
    ck_assert_int_eq(kv_wire_snapshot_decode(buf_str(&b), &h), 0);
    ck_assert(h.is_resume_query && h.resume.n == 0);
    ck_assert_int_ne(kv_wire_resume_decode(buf_str(&b), &k), 0);
    buf_deinit(&resume);
    buf_deinit(&b);
}
END_TEST

Suite *suite_wire(void)
{
    Suite *s = suite_create("wire");
    TCase *t = tcase_create("records");
    tcase_add_test(t, request_records);
    tcase_add_test(t, snapshot_frames);
    tcase_add_test(t, reply_and_disk_records);
    tcase_add_test(t, snapshot_checkpoints_detect_damage);
    tcase_add_test(t, snapshot_headers);
    suite_add_tcase(s, t);
    return s;
}
