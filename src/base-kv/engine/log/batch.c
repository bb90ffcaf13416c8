/* Encodes the records of a batch while the caller adds them.
 * SPDX-License-Identifier: Apache-2.0 */
#include <stdlib.h>

#include "base/mem.h"
#include "base/shared_buf.h"
#include "engine/log/log_priv.h"

struct engine_log_batch *engine_log_batch_new(void)
{
    return mem_new(sizeof(struct engine_log_batch));
}

struct engine_log_batch *engine_log_batch_free(struct engine_log_batch *b)
{
    if (b == NULL)
        return NULL;
    for (size_t i = 0; i < b->rec_count; i++) {
        if (b->rec[i].tail != NULL)
            shared_buf_unref(b->rec[i].tail->entry.buffer);
        mem_free(b->rec[i].tail);
    }
    buf_deinit(&b->body);
    mem_free(b->rec);
    return mem_free(b);
}

size_t engine_log_batch_bytes(const struct engine_log_batch *b)
{
    return b->body.n + b->tail_bytes + b->rec_count * FRAME_RECORD;
}

/* Turns the bytes after `begin` into one record. */
static void close_record(struct engine_log_batch *b, uint64_t group, size_t begin)
{
    must(b->body.n - begin <= UINT32_MAX / 2);
    must(group != GROUP_LOG || b->is_internal);
    b->rec = mem_grow(b->rec, &b->rec_cap, b->rec_count + 1, sizeof *b->rec);
    b->rec[b->rec_count++] =
        (struct engine_frame_record){.group = group, .len = (uint32_t)(b->body.n - begin)};
}

static void put_record(struct engine_log_batch *b, uint64_t group, const struct engine_record *r)
{
    size_t begin = b->body.n;
    engine_record_encode(&b->body, r);
    close_record(b, group, begin);
}

void engine_log_put_create(struct engine_log_batch *b, uint64_t group, struct str meta)
{
    put_record(b, group, &(struct engine_record){.kind = RECORD_CREATE, .meta = meta});
}

void engine_log_put_destroy(struct engine_log_batch *b, uint64_t group)
{
    put_record(b, group, &(struct engine_record){.kind = RECORD_DESTROY});
}

void engine_log_put_meta(struct engine_log_batch *b, uint64_t group, struct str meta)
{
    put_record(b, group, &(struct engine_record){.kind = RECORD_META, .meta = meta});
}

void engine_log_put_hard(struct engine_log_batch *b, uint64_t group,
                         const struct engine_log_hard *hard)
{
    must(hard->vote_n <= sizeof hard->vote);
    put_record(b, group, &(struct engine_record){.kind = RECORD_HARD, .hard = *hard});
}

void engine_log_put_truncate(struct engine_log_batch *b, uint64_t group, uint64_t from)
{
    must(from > 0);
    put_record(b, group, &(struct engine_record){.kind = RECORD_TRUNCATE, .index = from});
}

void engine_log_put_compact(struct engine_log_batch *b, uint64_t group, uint64_t index,
                            uint64_t term, struct str config)
{
    put_record(b, group,
               &(struct engine_record){
                   .kind = RECORD_COMPACT, .index = index, .term = term, .config = config});
}

static void put_copies(struct engine_log_batch *b, uint64_t group, uint64_t first,
                       const struct engine_log_entry *entry, size_t count)
{
    if (count == 0)
        return;
    size_t begin = b->body.n;
    engine_record_encode_entries(&b->body, RECORD_ENTRIES, first, entry, count);
    close_record(b, group, begin);
}

static void put_reference(struct engine_log_batch *b, uint64_t group, uint64_t index,
                          const struct engine_log_entry *entry)
{
    must(shared_buf_has(entry->buffer, entry->data));
    struct engine_log_tail *tail = mem_alloc(sizeof *tail);
    *tail = (struct engine_log_tail){.index = index, .entry = *entry};
    shared_buf_ref(entry->buffer);

    size_t begin = b->body.n;
    engine_record_encode_before_tail(&b->body, tail);
    close_record(b, group, begin);
    b->rec[b->rec_count - 1].tail = tail;
    b->tail_bytes += entry->data.n;
}

void engine_log_put_entries(struct engine_log_batch *b, uint64_t group, uint64_t first,
                            const struct engine_log_entry *entry, size_t count)
{
    must(first > 0);
    size_t done = 0;
    for (size_t i = 0; i < count; i++) {
        if (entry[i].buffer == NULL || entry[i].data.n < SHARED_BUF_BYTES_MIN)
            continue;
        put_copies(b, group, first + done, entry + done, i - done);
        put_reference(b, group, first + i, &entry[i]);
        done = i + 1;
    }
    put_copies(b, group, first + done, entry + done, count - done);
}

void engine_log_put_record(struct engine_log_batch *b, uint64_t group,
                           const struct engine_record *r)
{
    put_record(b, group, r);
}

static int group_cmp(const void *a, const void *b)
{
    const struct engine_listed_group *x = a, *y = b;
    return x->group < y->group ? -1 : x->group > y->group;
}

/* Adds a record that lists every group with its last frame. After a gap, recovery uses it to find
 * the groups that lost nothing. */
void engine_log_put_group_list(struct engine_log_batch *b, const struct engine_log *log)
{
    size_t begin = b->body.n, at = 0, n = 0;
    struct engine_listed_group *listed = mem_alloc((log->group.count + 1) * sizeof *listed);
    for (const struct engine_group *g; (g = map_next(&log->group, &at)) != NULL; n++) {
        listed[n] = (struct engine_listed_group){.group = g->id,
                                                 .frame = g->frame,
                                                 .flags = g->is_damaged ? LISTED_DAMAGED : 0,
                                                 .floor = g->floor_index,
                                                 .last = g->last};
        for (unsigned i = 0; i < PIECES && !g->is_damaged; i++)
            listed[n].flags |= g->piece[i].segment > 0 ? 1u << i : 0;
    }
    qsort(listed, n, sizeof *listed, group_cmp);
    codec_record_begin(&b->body, RECORD_GROUP_LIST, 1);
    for (size_t i = 0; i < n; i++)
        engine_record_group_list_put(&b->body, &listed[i]);
    mem_free(listed);
    close_record(b, GROUP_LOG, begin);
}

/* Adds copies of entries from the oldest segment. Unlike new entries, they do not truncate the
 * log. */
void engine_log_put_moved(struct engine_log_batch *b, uint64_t group, uint64_t first,
                          const struct engine_log_entry *entry, size_t count)
{
    size_t begin = b->body.n;
    engine_record_encode_entries(&b->body, RECORD_MOVED, first, entry, count);
    close_record(b, group, begin);
}
