/* Reads the rows of a state, on any thread.
 * SPDX-License-Identifier: Apache-2.0 */
#include "engine/state/thread_priv.h"

/* A cursor keeps all files of its moment on the disk, so a long transfer takes new ones. */
#define CURSOR_BYTES (4u << 20)

struct span {
    struct buf lo, hi;
    size_t prefix; /* number of bytes at the start of a key that callers do not see */
    struct engine_hole_span holes;
};

/* Converts the bounds of a scan to complete keys of the table: [lo, hi). */
static struct span span_of(const struct engine_scan *scan)
{
    struct span s = {.prefix = scan->is_meta ? 1 : 9};
    engine_key_put(&s.lo, scan->is_meta ? TAG_META : TAG_DATA, scan->space, scan->from);
    if (!scan->is_meta)
        engine_key_put_end(&s.hi, scan->space, scan->to);
    else if (scan->to.n > 0)
        engine_key_put(&s.hi, TAG_META, /*space=*/0, scan->to);
    else
        buf_put_u8(&s.hi, TAG_META + 1);
    return s;
}

static void span_deinit(struct span *s)
{
    buf_deinit(&s->lo);
    buf_deinit(&s->hi);
    buf_deinit(&s->holes.lo);
    buf_deinit(&s->holes.hi);
}

static bool in_span(const struct span *s, struct str key)
{
    return str_cmp(key, buf_str(&s->lo)) >= 0 && str_cmp(key, buf_str(&s->hi)) < 0;
}

/* Tells whether a hole lies on the way to this row; NULL: to the end of the span. The step that has
 * led here may just have found it. */
static bool has_passed_hole(struct engine_state *state, struct span *s,
                            const struct engine_row *row, bool is_reverse)
{
    engine_hole_span_update(&s->holes, state, buf_str(&s->lo), buf_str(&s->hi));
    if (s->holes.lo.n == 0 || row == NULL)
        return s->holes.lo.n > 0;
    return is_reverse ? str_cmp(row->key, buf_str(&s->holes.hi)) < 0
                      : str_cmp(row->key, buf_str(&s->holes.lo)) >= 0;
}

bool engine_state_is_cleared(const struct engine_state *s, uint64_t space)
{
    return s->is_clearing || (s->cleared_from <= space && space < s->cleared_to);
}

/* A read that began before engine_state_clear must not take the empty table for its rows. */
static bool begin_read(struct engine_state *s, const struct engine_view *view,
                       const struct engine_scan *scan)
{
    if ((view != NULL && view->snap == NULL) || !engine_state_table_hold(s))
        return false;
    if (scan->is_meta || !engine_state_is_cleared(s, scan->space))
        return true;
    engine_state_table_release(s);
    return false;
}

static int note_damage(struct engine_state *s, int result)
{
    if (result == -EBADMSG)
        engine_state_set_damaged(s, "a row cannot be read");
    return result;
}

/* Returns 0, ENGINE_STATE_E_MORE if the scan must end, ENGINE_STATE_E_NONE at a new hole, or -errno. */
static int pass_row(struct engine_state *s, struct engine_cursor *c, const struct engine_scan *scan,
                    struct str key, struct engine_row *row)
{
    bool must_load = engine_value_is_unread(row->value) &&
                     !(scan->skips_value != NULL && scan->skips_value(scan->arg, key));
    int r = must_load ? s->table->ops->load(c, row) : 0;
    if (r != 0)
        return r;
    return scan->row(scan->arg, key, row->value) ? 0 : ENGINE_STATE_E_MORE;
}

int engine_state_scan(struct engine_state *s, const struct engine_view *view,
                      const struct engine_scan *scan)
{
    if (!begin_read(s, view, scan))
        return -EBADMSG;
    const struct engine_table_ops *ops = s->table->ops;
    struct span span = span_of(scan);
    struct engine_cursor *c = ops->cursor(s->table, view != NULL ? view->snap : NULL);
    struct engine_row row;
    size_t rows = 0, bytes = 0;
    int r = ops->seek(c, buf_str(scan->is_reverse ? &span.hi : &span.lo), scan->is_reverse, &row);
    while (r == 0 && in_span(&span, row.key)) {
        bytes += row.key.n + row.value.n;
        bool is_limit_reached = (scan->row_max > 0 && rows >= scan->row_max) ||
                                (scan->byte_max > 0 && rows > 0 && bytes > scan->byte_max);
        if (!is_limit_reached && !scan->is_salvage &&
            has_passed_hole(s, &span, &row, scan->is_reverse))
            break;
        struct str key = {row.key.p + span.prefix, row.key.n - span.prefix};
        r = is_limit_reached ? ENGINE_STATE_E_MORE : pass_row(s, c, scan, key, &row);
        if (r != 0 && !(r == ENGINE_STATE_E_NONE && scan->is_salvage))
            break;
        rows += r == 0;
        r = ops->step(c, scan->is_reverse, &row);
    }
    ops->cursor_free(c);
    r = note_damage(s, r);
    if (r >= 0 && r != ENGINE_STATE_E_MORE && !scan->is_salvage &&
        has_passed_hole(s, &span, NULL, false))
        r = -EBADMSG;
    span_deinit(&span);
    engine_state_table_release(s);
    return r == ENGINE_STATE_E_NONE ? 0 : r;
}

uint64_t engine_state_file_bytes(struct engine_state *s, uint64_t space, struct str from,
                                 struct str to)
{
    if (!engine_state_table_hold(s))
        return 0;
    const struct engine_table_ops *ops = s->table->ops;
    struct span span = span_of(&(struct engine_scan){.space = space, .from = from, .to = to});
    uint64_t n = ops->size != NULL ? ops->size(s->table, buf_str(&span.lo), buf_str(&span.hi)) : 0;
    span_deinit(&span);
    engine_state_table_release(s);
    return n;
}

struct engine_view *engine_view_free(struct engine_state *s, struct engine_view *v)
{
    if (v != NULL && v->snap != NULL) {
        s->table->ops->release(s->table, v->snap);
        engine_state_table_release(s);
    }
    return mem_free(v);
}

struct engine_iter {
    struct engine_state *s;
    const void *snap;
    struct engine_cursor *c; /* NULL: the rows cannot be read */
    struct span span;        /* lo: where the next cursor begins */
    size_t bytes;            /* that this cursor has read */
};

struct engine_iter *engine_iter_new(struct engine_state *s, const struct engine_view *view,
                                    uint64_t space, struct str from, struct str to)
{
    struct engine_scan scan = {.space = space, .from = from, .to = to};
    struct engine_iter *it = mem_new(sizeof *it);
    it->s = s;
    it->snap = view != NULL ? view->snap : NULL;
    it->c = begin_read(s, view, &scan) ? s->table->ops->cursor(s->table, it->snap) : NULL;
    it->span = span_of(&scan);
    return it;
}

int engine_iter_next(struct engine_iter *it, struct str *out_key, struct str *out_value)
{
    if (it->c == NULL)
        return -EBADMSG;
    const struct engine_table_ops *ops = it->s->table->ops;
    struct engine_row row;
    int r = it->bytes > 0 ? ops->step(it->c, false, &row) : 0;
    if (r == 0 && it->bytes >= CURSOR_BYTES) {
        if (has_passed_hole(it->s, &it->span, &row, false))
            return -EBADMSG;
        it->span.lo.n = it->bytes = 0;
        buf_put_str(&it->span.lo, row.key);
        ops->cursor_free(it->c);
        it->c = ops->cursor(it->s->table, it->snap);
    }
    if (it->bytes == 0)
        r = ops->seek(it->c, buf_str(&it->span.lo), false, &row);
    if (r >= 0 && has_passed_hole(it->s, &it->span, r == 0 ? &row : NULL, false))
        return -EBADMSG;
    if (r != 0)
        return note_damage(it->s, r);
    it->bytes += row.key.n + row.value.n;
    if (!in_span(&it->span, row.key))
        return ENGINE_STATE_E_NONE;
    r = engine_value_is_unread(row.value) ? ops->load(it->c, &row) : 0;
    if (r != 0)
        return r < 0 ? r : -EBADMSG;
    *out_key = (struct str){row.key.p + it->span.prefix, row.key.n - it->span.prefix};
    *out_value = row.value;
    return 0;
}

struct engine_iter *engine_iter_free(struct engine_iter *it)
{
    if (it == NULL)
        return NULL;
    if (it->c != NULL) {
        it->s->table->ops->cursor_free(it->c);
        engine_state_table_release(it->s);
    }
    span_deinit(&it->span);
    return mem_free(it);
}
