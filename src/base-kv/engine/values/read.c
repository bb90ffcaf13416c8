/* Reads values, and walks over their pointers.  SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "engine/values/value_priv.h"

#define CURSOR_ROWS 65536 /* a cursor keeps the files and write buffers of its moment */
#define PREFETCH_BYTES_MAX (1u << 20)

void engine_value_reader_deinit(struct value_reader *r)
{
    if (r->file != NULL)
        r->table->conf.fs.ops->close(r->file);
    r->file = NULL;
}

static int open_file(struct value_reader *r, uint32_t number)
{
    const struct engine_fs fs = r->table->conf.fs;
    char path[VALUE_PATH_BYTES];
    if (r->file != NULL && r->number == number)
        return 0;
    engine_value_reader_deinit(r);
    r->number = number;
    engine_value_path(r->table, number, path);
    return fs.ops->open(fs.arg, path, r->how, &r->file);
}

/* Describes the damage in the reader. `result` is that of the read, or 0. */
static int note_damage(struct value_reader *r, const struct value_pointer *p, int64_t result)
{
    char path[VALUE_PATH_BYTES];
    engine_value_path(r->table, r->number, path);
    if (result == -ENOENT)
        snprintf(r->what, sizeof r->what, "%.250s: the file is missing", path);
    else
        snprintf(r->what, sizeof r->what, "%.250s: the block at byte %u %s", path,
                 (uint32_t)p->position + VALUE_HEAD_BYTES,
                 result < 0 ? "cannot be read" : "is damaged");
    return -EBADMSG;
}

static int read_stored(struct value_reader *r, const struct value_pointer *p, struct buf *out)
{
    uint32_t offset = (uint32_t)p->position + VALUE_HEAD_BYTES;
    uint8_t *to = buf_reserve(out, p->bytes);
    int64_t n = open_file(r, value_file_number(p->position));
    if (n == 0)
        n = r->table->conf.fs.ops->pread(r->file, to, p->bytes, offset);
    if (n == p->bytes && engine_value_crc(p->position, str_view(to, p->bytes)) == p->crc) {
        out->n += p->bytes;
        return 0;
    }
    if (n < 0 && n != -EIO &&
        n != -ENOENT) /* as without a free descriptor: the value may be sound */
        return err_trace((int)n);
    return note_damage(r, p, n);
}

int engine_value_read(struct value_reader *r, const struct value_pointer *p, struct buf *out)
{
    if (p->plain_bytes == 0)
        return read_stored(r, p, out);

    struct buf compressed = {0};
    int e = read_stored(r, p, &compressed);
    if (e == 0 && !engine_value_expand(buf_str(&compressed), p->plain_bytes, out))
        e = note_damage(r, p, 0);
    buf_deinit(&compressed);
    return e;
}

static void prefetch_span(struct value_reader *r, uint64_t from, uint64_t to)
{
    if (from < to && open_file(r, value_file_number(from)) == 0)
        r->table->conf.fs.ops->prefetch(r->file, to - from, (uint32_t)from);
}

unsigned engine_value_prefetch(struct value_table *t, const void *snap, struct str key,
                               unsigned count)
{
    const struct engine_table_ops *ops = t->index->ops;
    struct engine_cursor *c = ops->cursor(t->index, snap);
    struct value_reader reader = {.table = t};
    struct engine_row row;
    uint64_t from = 0, to = 0, bytes = 0;
    unsigned n = 0;
    bool is_found = ops->seek(c, key, false, &row) == 0;
    /* A key of another length ends the queue. */
    while (is_found && count-- > 0 && bytes < PREFETCH_BYTES_MAX &&
           ops->step(c, false, &row) == 0 && row.key.n == key.n) {
        struct value_pointer p;
        if (!engine_value_pointer_of(row.key, row.value, &p))
            continue;
        if (p.position != to) {
            prefetch_span(&reader, from, to);
            from = p.position;
        }
        to = p.position + VALUE_HEAD_BYTES + p.bytes;
        bytes += p.bytes;
        n++;
    }
    prefetch_span(&reader, from, to);
    engine_value_reader_deinit(&reader);
    ops->cursor_free(c);
    return n;
}

int engine_value_lose(const struct value_reader *r, struct str key)
{
    struct engine_table_owner *owner = r->table->owner;
    if (owner->lost(owner, key, key, r->what))
        return ENGINE_STATE_E_NONE;
    owner->damaged(owner, r->what);
    return -EBADMSG;
}

int64_t engine_value_visit(struct value_table *t, value_visit_fn *fn, void *arg)
{
    const struct engine_table_ops *ops = t->index->ops;
    struct engine_cursor *c = ops->cursor(t->index, NULL);
    struct engine_row row;
    struct buf from = {0};
    int64_t rows = 0;
    buf_put_u8(&from, TAG_DATA);
    int r = ops->seek(c, buf_str(&from), false, &row);
    while (r == 0 && row.key.p[0] == TAG_DATA) {
        struct value_pointer p;
        r = t->reclaimer.is_stopping ? -ECANCELED : 0;
        if (r == 0 && engine_value_pointer_of(row.key, row.value, &p))
            r = fn(arg, row.key, &p);
        if (r == 0)
            r = ops->step(c, false, &row);
        if (++rows % CURSOR_ROWS != 0 || r != 0)
            continue;
        from.n = 0;
        buf_put_str(&from, row.key);
        ops->cursor_free(c);
        c = ops->cursor(t->index, NULL);
        r = ops->seek(c, buf_str(&from), false, &row);
    }
    ops->cursor_free(c);
    buf_deinit(&from);
    return r < 0 ? err_trace(r) : rows;
}
