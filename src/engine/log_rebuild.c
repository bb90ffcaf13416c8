/* Writes a damaged group of the log anew.  SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>

#include "base/mem.h"
#include "base/usec.h"
#include "engine/log_priv.h"
#include "engine/rebuild.h"

/* What the readable records say about a group. */
struct reading {
    const struct engine_log_group *from;
    struct engine_log_group g;
    struct kept {
        uint64_t index, term;
        uint8_t kind;
        struct str_owned data;
    } * entry; /* by index */
    size_t count, cap;
};

static void truncate_from(struct reading *r, uint64_t index)
{
    while (r->count > 0 && r->entry[r->count - 1].index >= index)
        str_free(&r->entry[--r->count].data);
}

/* Moved entries come after later ones. */
static void entry_put(struct reading *r, uint64_t index, const struct engine_log_entry *e)
{
    size_t at = r->count;
    while (at > 0 && r->entry[at - 1].index > index)
        at--;
    if (index <= r->g.floor_index || (at > 0 && r->entry[at - 1].index == index))
        return;
    r->entry = mem_grow(r->entry, &r->cap, r->count + 1, sizeof *r->entry);
    memmove(r->entry + at + 1, r->entry + at, (r->count++ - at) * sizeof *r->entry);
    r->entry[at] = (struct kept){index, e->term, e->kind, str_dup(e->data)};
}

static void record_read(struct reading *r, const struct engine_record *rec)
{
    bool is_whole = rec->kind == RECORD_GROUP;
    struct engine_record_iter it = engine_record_iter(rec);
    struct engine_log_entry e;
    if (rec->meta.n > 0 && r->from->meta.n == 0)
        str_set(&r->g.meta, rec->meta);
    if ((is_whole || rec->kind == RECORD_HARD) && rec->hard.term >= r->g.hard.term)
        r->g.hard = rec->hard;
    if ((is_whole || rec->kind == RECORD_COMPACT) && r->from->floor_index == 0 &&
        rec->index > r->g.floor_index) {
        r->g.floor_index = rec->index;
        r->g.floor_term = rec->term;
        str_set(&r->g.config, rec->config);
    }
    if (rec->kind == RECORD_TRUNCATE || rec->kind == RECORD_ENTRIES)
        truncate_from(r, rec->index);
    if (rec->kind == RECORD_ENTRIES || rec->kind == RECORD_MOVED)
        for (uint64_t index = rec->index; engine_record_next_entry(&it, &e); index++)
            entry_put(r, index, &e);
}

static void segment_read(struct reading *r, struct engine_window *w, const struct engine_segment *s)
{
    struct engine_frame f;
    const uint8_t *p;
    for (uint64_t at = SEGMENT_HEAD;
         engine_window_scan(w, &at, s->seed, &f) && engine_window_frame(w, at, s->seed, &f, &p);
         at += f.len) {
        size_t offset = 0;
        for (uint32_t i = 0; i < f.record_count; i++) {
            uint64_t group;
            struct str payload;
            struct engine_record rec;
            if (engine_frame_record(&f, p, i, &offset, &group, &payload) && group == r->g.group &&
                engine_record_decode(payload, &rec) == 0)
                record_read(r, &rec);
        }
    }
}

/* Returns the number of fillers. An entry with a lower term has survived a lost truncation. */
static int64_t group_put(struct reading *r, struct engine_log_batch *b, uint8_t filler)
{
    struct engine_log_group *g = &r->g;
    uint64_t next = g->floor_index + 1, term = g->floor_term;
    int64_t filler_count = 0;
    engine_log_put_create(b, g->group, g->meta.view);
    if (g->floor_index > 0)
        engine_log_put_compact(b, g->group, g->floor_index, g->floor_term, g->config.view);
    for (const struct kept *e = r->entry; e < r->entry + r->count && g->floor_index > 0; e++) {
        if (e->index < next || e->term < term)
            continue;
        for (; next < e->index; filler_count++)
            engine_log_put_entries(b, g->group, next++,
                                   &(struct engine_log_entry){term, filler, STR("")}, 1);
        term = e->term;
        engine_log_put_entries(b, g->group, next++,
                               &(struct engine_log_entry){term, e->kind, e->data.view}, 1);
    }
    /* The vote of the last term may be lost. */
    engine_log_put_hard(b, g->group,
                        &(struct engine_log_hard){.term = usec_max(g->hard.term, term) + 1});
    return filler_count;
}

int64_t engine_rebuild_group(struct engine_log *log, const struct engine_log_group *from,
                             uint8_t filler)
{
    struct reading r = {.from = from, .g = *from};
    struct engine_window w = {0};
    struct engine_log_batch *b = engine_log_batch_new();
    must(log->conf.is_inline);
    r.g.meta = str_dup(from->meta.view);
    r.g.config = str_dup(from->config.view);
    for (size_t i = 0; i < log->segment_count; i++)
        if (engine_window_open(&w, log, &log->segment[i]) == 0)
            segment_read(&r, &w, &log->segment[i]);
    if (engine_index_find(log, from->group) != NULL)
        engine_log_put_destroy(b, from->group);
    int64_t filler_count = group_put(&r, b, filler);
    int error = engine_writer_write(log, b, 1, /*is_synced=*/true);
    engine_log_batch_free(b);
    engine_window_deinit(&w);
    engine_log_group_deinit(&r.g);
    truncate_from(&r, 0);
    mem_free(r.entry);
    return error < 0 ? error : filler_count;
}
