/* Empties the oldest segment, so that its file can be freed.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A segment is worth emptying when only a small part of it is live, or when there are many segments
 * and most of their content is dead. Live records are written again at the end of the log:
 * everything of a group except its entries as one GROUP record, entries as MOVED records. This
 * happens in small steps, and only while no batch waits. A crash in between does no harm: both
 * copies have the same content, and the old one is freed only after the new one is synced.
 *
 * Only the oldest segment is ever freed, because a younger record may be the one that deletes an
 * older one. */
#include <errno.h>

#include "base/crc.h"
#include "base/err.h"
#include "base/mem.h"
#include "engine/log/log_priv.h"

#define STEP_BYTES (256u << 10) /* bytes moved between two checks of the queue */
#define RUN_MAX 1024u           /* entries in one MOVED record */

/* One step of moving live records out of the oldest segment. */
struct gc {
    struct engine_log *log;
    struct engine_log_batch *batch;
    struct buf bytes;
    struct engine_log_entry *entry;
    size_t *at;       /* offset of the data of each entry in bytes */
    uint32_t segment; /* number of the segment that is being emptied */
};

/* True when at most a quarter of the oldest segment or of all segments is live; of too many, a half. The
 * short logs of idle groups gather in one segment, which would hold all later ones. */
static bool should_empty_oldest(const struct engine_log *log)
{
    const struct engine_segment *s = &log->segment[0];
    if (log->segment_count < 2)
        return false;
    if (s->live * 4 <= s->used || s->number < log->retire_end)
        return true;
    uint64_t live = 0, used = 0;
    for (size_t i = 0; i < log->segment_count; i++) {
        live += log->segment[i].live;
        used += log->segment[i].used;
    }
    return live * (log->segment_count > log->conf.segment_soft_max ? 2 : 4) <= used;
}

/* Tells whether the current meta, hard state or floor of the group is stored in this segment. */
static bool has_piece_in_segment(const struct engine_group *g, uint32_t segment)
{
    for (int i = 0; i < PIECES; i++)
        if (g->piece[i].segment == segment)
            return true;
    return false;
}

static void report_damaged_group(struct gc *gc, uint64_t group)
{
    log_line(gc->log->conf.log, LOG_LEVEL_ERROR, "engine.log.damaged",
             "segment %016llx: cannot read an entry of group %llu", (unsigned long long)gc->segment,
             (unsigned long long)group);
    pthread_mutex_lock(&gc->log->index_mutex);
    engine_index_mark_damaged(gc->log, group);
    gc->log->damaged_to = gc->log->segment[gc->log->segment_count - 1].number;
    pthread_mutex_unlock(&gc->log->index_mutex);
}

static void put_group_state(struct gc *gc, const struct engine_group *g)
{
    struct engine_record r = {.kind = RECORD_GROUP,
                              .hard = g->hard,
                              .meta = g->meta.view,
                              .config = g->config.view,
                              .index = g->floor_index,
                              .term = g->floor_term,
                              .last = g->last,
                              .is_damaged = g->is_damaged};
    engine_log_put_record(gc->batch, g->id, &r);
}

/* Reads consecutive entries from slot i on, as long as they lie in this segment. Returns their
 * number, -EBADMSG or -errno. */
static int64_t read_run(struct gc *gc, const struct engine_group *g, size_t i)
{
    size_t n = 0;
    gc->bytes.n = 0;
    const struct engine_segment *s = &gc->log->segment[0];
    for (; i + n < g->count && n < RUN_MAX && gc->bytes.n < STEP_BYTES; n++) {
        const struct engine_slot *slot = &g->slot[g->head + i + n];
        uint32_t len = engine_slot_len(slot);
        if (slot->segment != gc->segment)
            break;
        uint8_t *to = buf_reserve(&gc->bytes, len + 1u);
        int r = engine_segment_read(gc->log, s->f, to, len, slot->at);
        if (r < 0)
            return err_trace(r);
        if (crc_update(0, to, len) != slot->crc)
            return -EBADMSG;
        gc->at[n] = gc->bytes.n;
        gc->entry[n] = (struct engine_log_entry){
            slot->term, (uint8_t)(slot->kind_len >> 28), {NULL, len}, NULL};
        gc->bytes.n += len;
    }
    for (size_t k = 0; k < n; k++)
        gc->entry[k].data.p = (const char *)gc->bytes.p + gc->at[k];
    return (int64_t)n;
}

/* Adds the entries of g that lie in the segment, until the batch is large enough. */
static int put_entries(struct gc *gc, const struct engine_group *g)
{
    for (size_t i = 0; i < g->count && engine_log_batch_bytes(gc->batch) < STEP_BYTES;) {
        if (g->slot[g->head + i].segment != gc->segment) {
            i++;
            continue;
        }
        int64_t n = read_run(gc, g, i);
        if (n < 0)
            return (int)n;
        engine_log_put_moved(gc->batch, g->id, g->base + i, gc->entry, (size_t)n);
        i += (size_t)n;
    }
    return 0;
}

/* Fills the batch with copies of the live records of the segment, up to about STEP_BYTES. A group
 * with a corrupt entry is marked as damaged. */
static int collect_live_records(struct gc *gc)
{
    size_t at = 0;
    for (struct engine_group *g; (g = map_next(&gc->log->group, &at)) != NULL;) {
        if (engine_log_batch_bytes(gc->batch) >= STEP_BYTES)
            break;
        /* The state comes before the entries, because recovery must know the group first. */
        if (has_piece_in_segment(g, gc->segment))
            put_group_state(gc, g);
        int r = put_entries(gc, g);
        if (r == -EBADMSG) {
            report_damaged_group(gc, g->id);
            put_group_state(gc, g);
        } else if (r < 0) {
            return err_trace(r);
        }
    }
    return 0;
}

/* Frees dead segments, or else rewrites one batch of live records from the oldest segment. Returns
 * 1 when it did something, 0 when not, or -errno. */
int engine_log_gc_step(struct engine_log *log)
{
    if (log->segment_count > 0 && log->segment[log->segment_count - 1].number < log->retire_end) {
        int r = engine_writer_next_segment(log, 0);
        return r < 0 ? err_trace(r) : 1;
    }
    int freed = engine_segment_free_dead(log);
    if (freed != 0 || log->segment_count == 0 || !should_empty_oldest(log) ||
        log->segment[0].live == 0)
        return freed < 0 ? err_trace(freed) : freed > 0;
    struct gc gc = {.log = log,
                    .batch = engine_log_batch_new(),
                    .entry = mem_alloc(RUN_MAX * sizeof *gc.entry),
                    .at = mem_alloc(RUN_MAX * sizeof *gc.at),
                    .segment = log->segment[0].number};
    gc.batch->is_internal = true;
    int r = collect_live_records(&gc);
    if (r == 0 && engine_log_batch_bytes(gc.batch) > 0)
        r = engine_writer_write(log, gc.batch, 1, /*is_synced=*/false);
    engine_log_batch_free(gc.batch);
    buf_deinit(&gc.bytes);
    mem_free(gc.entry);
    mem_free(gc.at);
    return r < 0 ? err_trace(r) : 1;
}
