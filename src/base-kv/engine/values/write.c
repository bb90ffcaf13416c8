/* Appends values to the newest file, the tail.  SPDX-License-Identifier: Apache-2.0 */
#include <stdlib.h>

#include "engine/values/value_priv.h"

#define WRITE_BYTES (256u << 10)

static int note_error(struct value_table *t, int r)
{
    if (r < 0)
        t->error = r;
    return err_trace(r);
}

static bool has_waited_for_space(struct value_table *t, int r)
{
    return (r == -ENOSPC || r == -EDQUOT) && t->owner->wait_for_space(t->owner);
}

/* -- With the mutex of the tail */

/* After a failed sync, the next one would succeed without writing. */
static int sync_locked(struct value_table *t)
{
    const struct engine_fs fs = t->conf.fs;
    if (t->error < 0 || t->tail.synced_end == t->tail.end)
        return t->error;
    int r = fs.ops->fdatasync(t->tail.file);
    if (r == 0 && (uint32_t)t->tail.synced_end == 0)
        r = fs.ops->dirsync(fs.arg, t->conf.dir);
    t->tail.synced_end = t->tail.end;
    return note_error(t, r);
}

static int seal_locked(struct value_table *t)
{
    if (t->tail.file == NULL)
        return t->error;
    int r = sync_locked(t);
    t->conf.fs.ops->close(t->tail.file);
    t->tail.file = NULL;
    t->tail.end = t->tail.synced_end = (t->tail.end | UINT32_MAX) + 1;
    return r;
}

/* Empties `records`. A large last value follows them, without a copy. */
static int append_locked(struct value_table *t, struct buf *records, struct str last)
{
    const struct engine_fs fs = t->conf.fs;
    char path[VALUE_PATH_BYTES];
    int r;
    engine_value_path(t, value_file_number(t->tail.end), path);
    do {
        struct iovec v[] = {{records->p, records->n}, {(void *)(uintptr_t)last.p, last.n}};
        r = t->tail.file != NULL ? 0
                                 : fs.ops->open(fs.arg, path, ENGINE_FS_TRUNCATE, &t->tail.file);
        if (r == 0)
            r = fs.ops->pwritev(t->tail.file, v, last.n > 0 ? 2 : 1, (uint32_t)t->tail.end);
    } while (has_waited_for_space(t, r));
    if (r < 0)
        return note_error(t, r);
    t->tail.end += records->n + last.n;
    records->n = 0;
    engine_value_files_grow(t, t->tail.end);
    return (uint32_t)t->tail.end >= t->conf.write_buffer_bytes ? seal_locked(t) : 0;
}

/* -- Any thread */

int engine_value_tail_sync(void *table)
{
    struct value_table *t = table;
    pthread_mutex_lock(&t->tail.mutex);
    int r = sync_locked(t);
    pthread_mutex_unlock(&t->tail.mutex);
    return r;
}

int engine_value_tail_seal(struct value_table *t, uint32_t number)
{
    pthread_mutex_lock(&t->tail.mutex);
    int r = value_file_number(t->tail.end) <= number ? seal_locked(t) : 0;
    pthread_mutex_unlock(&t->tail.mutex);
    return r;
}

uint64_t engine_value_tail_end(struct value_table *t)
{
    pthread_mutex_lock(&t->write_mutex);
    pthread_mutex_lock(&t->tail.mutex);
    uint64_t end = t->tail.end;
    pthread_mutex_unlock(&t->tail.mutex);
    pthread_mutex_unlock(&t->write_mutex);
    return end;
}

bool engine_value_belongs_in_file(const struct value_table *t, const struct engine_change *c)
{
    struct value_pointer p;
    if (c->value.n < engine_value_bytes_min(&t->conf))
        return engine_value_pointer_of(c->key, c->value, &p); /* readers would take it for one */
    return c->key.p[0] == TAG_DATA && engine_has_value_files(&t->conf);
}

static int by_key(const void *a, const void *b)
{
    return str_cmp(((const struct engine_change *)a)->key, ((const struct engine_change *)b)->key);
}

/* Replaces `value` by its compressed form in `scratch` if that is better. Returns plain_bytes of its pointer. */
static uint32_t try_to_compress(const struct value_table *t, struct str *value, struct buf *scratch)
{
    size_t plain_bytes = value->n;
    if (!t->conf.compresses_values || plain_bytes < engine_value_bytes_min(&t->conf) ||
        !engine_value_compress(*value, scratch))
        return 0;

    *value = buf_str(scratch);
    return (uint32_t)plain_bytes;
}

int engine_value_write(struct value_table *t, struct engine_change *change, size_t count,
                       bool is_synced, struct buf *pointers)
{
    struct buf records = {0}, compressed = {0};
    int r = t->error;
    qsort(change, count, sizeof *change, by_key); /* a queue is then read in fewer pieces */
    (void)buf_reserve(pointers, count * VALUE_POINTER_BYTES_COMPRESSED);
    pthread_mutex_lock(&t->tail.mutex);
    for (struct engine_change *c = change; r == 0 && c < change + count; c++) {
        if (!engine_value_belongs_in_file(t, c))
            continue;

        struct value_pointer p = {.position = t->tail.end + records.n};
        p.plain_bytes = try_to_compress(t, &c->value, &compressed);
        p.bytes = (uint32_t)c->value.n;
        p.crc = engine_value_crc(p.position, c->value);

        engine_value_head_put(&records, &p);
        if (records.n + c->value.n >= WRITE_BYTES)
            r = append_locked(t, &records, c->value);
        else
            buf_put_str(&records, c->value);

        size_t at = pointers->n;
        engine_value_pointer_put(pointers, &p);
        c->value = str_view(pointers->p + at, pointers->n - at);
    }
    if (r == 0 && records.n > 0)
        r = append_locked(t, &records, STR(""));
    pthread_mutex_unlock(&t->tail.mutex);
    if (r == 0)
        r = t->index->ops->write(t->index, change, count, is_synced);
    buf_deinit(&records);
    buf_deinit(&compressed);
    return err_trace(r);
}
