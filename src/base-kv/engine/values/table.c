/* The operations of a table with value files.  SPDX-License-Identifier: Apache-2.0 */
#include "engine/values/value_priv.h"

#define COLD_USEC 80u /* a longer read has probably waited for the disk */
#define PREFETCH_ROWS 256u

struct cursor {
    struct engine_cursor *index;
    struct value_pin pin;
    struct value_reader reader;
    struct value_pointer pointer; /* of the present row */
    struct buf value;
    bool is_forward; /* its last move was a step to the next row */
    unsigned prefetched_count;
};

/* Tells the reclaimer what may have died, once a census can see it. The changes are those of the index. */
static void note_changes(struct value_table *t, const struct engine_change *change, size_t count)
{
    uint64_t deleted = 0, replaced = 0, added = 0;
    pthread_mutex_lock(&t->mutex);
    for (const struct engine_change *c = change; c < change + count; c++) {
        deleted += c->key.p[0] == TAG_DATA && c->is_del;
        replaced += c->key.p[0] == TAG_DATA && !c->is_new;
        struct value_pointer p;
        if (!engine_value_pointer_of(c->key, c->value, &p))
            continue;
        added += p.bytes;
        engine_value_samples_add(t, &t->fresh, c->key, p.bytes);
    }
    pthread_mutex_unlock(&t->mutex);
    t->reclaimer.deleted_rows += deleted;
    t->reclaimer.replaced_rows += replaced;
    t->reclaimer.added_bytes += added;
}

static int table_write(struct engine_table *table, const struct engine_change *change, size_t count,
                       bool is_synced)
{
    struct value_table *t = value_table_of(table);
    size_t small = 0;
    while (small < count && !engine_value_belongs_in_file(t, &change[small]))
        small++;
    struct engine_change *copy = small < count ? mem_dup(change, count * sizeof *change) : NULL;
    struct buf pointers = {0};
    pthread_mutex_lock(&t->write_mutex);
    int r = t->error;
    if (r == 0)
        r = copy != NULL ? engine_value_write(t, copy, count, is_synced, &pointers)
                         : t->index->ops->write(t->index, change, count, is_synced);
    if (count > 0 && t->bytes > 0)
        note_changes(t, copy != NULL ? copy : change, count);
    pthread_mutex_unlock(&t->write_mutex);
    buf_deinit(&pointers);
    mem_free(copy);
    return err_trace(r);
}

static int table_get(struct engine_table *table, struct str key, struct buf *out)
{
    struct value_table *t = value_table_of(table);
    struct value_reader reader = {.table = t};
    struct value_pointer p;
    struct value_pin pin;
    size_t at = out->n;
    engine_value_pin_add(t, &pin, NULL);
    int r = t->index->ops->get(t->index, key, out);
    if (r == 0 && out->n > at &&
        engine_value_pointer_of(key, str_view(out->p + at, out->n - at), &p)) {
        out->n = at;
        r = engine_value_read(&reader, &p, out);
        r = r == -EBADMSG ? engine_value_lose(&reader, key) : r;
    }
    engine_value_reader_deinit(&reader);
    engine_value_pin_del(t, &pin);
    return r;
}

/* A committed split cannot be refused, and each start replays it. If its copies needed space, a
 * full disk would block all later writes for good, including the deletions that free space. */
static int table_link(struct engine_table *table, struct str from, struct str to)
{
    struct value_table *t = value_table_of(table);
    struct value_pointer p;
    struct buf stored = {0};

    pthread_mutex_lock(&t->write_mutex);
    int r = t->error;
    if (r == 0)
        r = t->index->ops->get(t->index, from, &stored);
    if (r == 0 && !engine_value_pointer_of(from, buf_str(&stored), &p))
        r = ENGINE_STATE_E_NONE;

    if (r == 0) {
        struct engine_change change = {.key = to, .value = buf_str(&stored)};
        r = t->index->ops->write(t->index, &change, 1, /*is_synced=*/false);
        t->link_count++;
        t->reclaimer.replaced_rows++;
    }
    pthread_mutex_unlock(&t->write_mutex);

    buf_deinit(&stored);
    return r;
}

/* A long backup must not keep the files that come and go meanwhile. */
static const void *table_snap(struct engine_table *table, bool is_long)
{
    struct value_table *t = value_table_of(table);
    struct value_pin *pin = mem_new(sizeof *pin);
    engine_value_pin_add(t, pin, NULL);
    pthread_mutex_lock(&t->write_mutex);
    pin->snap = t->index->ops->snap(t->index, is_long);
    pthread_mutex_unlock(&t->write_mutex);
    pthread_mutex_lock(&t->mutex);
    pin->last_file = t->file_count > 0 ? t->file[t->file_count - 1].number : 0;
    pthread_mutex_unlock(&t->mutex);
    return pin;
}

static void table_release(struct engine_table *table, const void *snap)
{
    struct value_table *t = value_table_of(table);
    struct value_pin *pin = (struct value_pin *)(uintptr_t)snap;
    t->index->ops->release(t->index, pin->snap);
    engine_value_pin_del(t, pin);
    mem_free(pin);
}

/* -- Cursors */

static struct engine_cursor *table_cursor(struct engine_table *table, const void *snap)
{
    struct value_table *t = value_table_of(table);
    struct cursor *c = mem_new(sizeof *c);
    c->reader.table = t;
    engine_value_pin_add(t, &c->pin, snap);
    c->index = t->index->ops->cursor(t->index, c->pin.snap);
    return (struct engine_cursor *)c;
}

static int arrive(struct cursor *c, int result, struct engine_row *row)
{
    if (result == 0 && engine_value_pointer_of(row->key, row->value, &c->pointer))
        row->value = (struct str){NULL, value_length(&c->pointer)};
    return result;
}

static int cursor_seek(struct engine_cursor *cursor, struct str key, bool is_before,
                       struct engine_row *out)
{
    struct cursor *c = (struct cursor *)cursor;
    return arrive(c, c->reader.table->index->ops->seek(c->index, key, is_before, out), out);
}

static int cursor_step(struct engine_cursor *cursor, bool is_back, struct engine_row *out)
{
    struct cursor *c = (struct cursor *)cursor;
    c->is_forward = !is_back;
    return arrive(c, c->reader.table->index->ops->step(c->index, is_back, out), out);
}

static int cursor_load(struct engine_cursor *cursor, struct engine_row *row)
{
    struct cursor *c = (struct cursor *)cursor;
    c->value.n = 0;
    struct value_table *t = c->reader.table;
    usec_t began = engine_state_now();
    int r = engine_value_read(&c->reader, &c->pointer, &c->value);
    if (c->prefetched_count > 0)
        c->prefetched_count--;
    else if (c->is_forward && t->conf.fs.ops->prefetch != NULL &&
             engine_state_now() > began + COLD_USEC)
        c->prefetched_count = engine_value_prefetch(t, c->pin.snap, row->key, PREFETCH_ROWS);
    row->value = buf_str(&c->value);
    return r == -EBADMSG ? engine_value_lose(&c->reader, row->key) : r;
}

static void cursor_free(struct engine_cursor *cursor)
{
    struct cursor *c = (struct cursor *)cursor;
    c->reader.table->index->ops->cursor_free(c->index);
    engine_value_reader_deinit(&c->reader);
    engine_value_pin_del(c->reader.table, &c->pin);
    buf_deinit(&c->value);
    mem_free(c);
}

/* -- Open and close */

static int table_cut(struct engine_table *table)
{
    struct value_table *t = value_table_of(table);
    return t->index->ops->cut(t->index);
}

static void table_close(struct engine_table *table)
{
    struct value_table *t = value_table_of(table);
    engine_value_thread_stop(t);
    if (t->index != NULL)
        t->index->ops->close(t->index); /* syncs the tail */
    if (t->tail.file != NULL)
        t->conf.fs.ops->close(t->tail.file);
    buf_deinit(&t->counted.list);
    buf_deinit(&t->fresh.list);
    mem_free(t->file);
    mem_free(t);
}

static const struct engine_table_ops value_ops = {
    .write = table_write,
    .get = table_get,
    .link = table_link,
    .snap = table_snap,
    .release = table_release,
    .cursor = table_cursor,
    .seek = cursor_seek,
    .step = cursor_step,
    .load = cursor_load,
    .cursor_free = cursor_free,
    .cut = table_cut,
    .close = table_close,
    .size = engine_value_size,
};

int engine_values_open(const struct engine_state_conf *conf, struct engine_table_owner *owner,
                       struct engine_table **out, struct buf *out_why)
{
    struct value_table *t = mem_new(sizeof *t);
    *t = (struct value_table){.head = {&value_ops},
                              .conf = *conf,
                              .owner = owner,
                              .write_mutex = PTHREAD_MUTEX_INITIALIZER,
                              .tail.mutex = PTHREAD_MUTEX_INITIALIZER,
                              .mutex = PTHREAD_MUTEX_INITIALIZER};
    list_init(&t->pins);
    int r = engine_value_files_load(t);
    if (r < 0)
        buf_printf(out_why, "%s", strerrordesc_np(-r));
    else
        r = engine_level_open(conf, owner, (struct engine_barrier){engine_value_tail_sync, t},
                              &t->index, out_why);
    if (r == 0 && conf->has_value_files != NULL && !conf->is_inline)
        r = engine_value_thread_start(t);
    if (r < 0) {
        table_close(&t->head);
        return err_trace(r);
    }
    *out = &t->head;
    return 0;
}
