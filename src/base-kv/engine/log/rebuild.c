/* Writes a damaged group of the log anew.  SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <stdio.h>

#include "base/mem.h"
#include "base/usec.h"
#include "engine/log/log_priv.h"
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
    int64_t bad_count; /* of the records since the last readable entry; they leave no gap */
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
    if (rec->kind == RECORD_ENTRIES)
        r->bad_count = 0;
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
            bool is_sound = engine_frame_record(&f, p, i, &offset, &group, &payload);
            r->bad_count += group == r->g.group && !is_sound;
            if (group == r->g.group && is_sound && engine_record_decode(payload, &rec) == 0)
                record_read(r, &rec);
        }
    }
}

/* Leaves s->f NULL unless the file has a valid head. */
static void segment_open(struct engine_fs fs, const char *dir, const char *name,
                         struct engine_segment *s, struct engine_segment_head *out_head)
{
    char path[PATH_BYTES];
    uint8_t bytes[SEGMENT_HEAD];
    struct engine_file *f;
    *s = (struct engine_segment){0};
    if (snprintf(path, sizeof path, "%s/%s", dir, name) >= (int)sizeof path ||
        fs.ops->open(fs.arg, path, ENGINE_FS_READ, &f) < 0)
        return;
    int64_t size = fs.ops->size(f);
    if (size > 0 && fs.ops->pread(f, bytes, sizeof bytes, 0) == sizeof bytes &&
        engine_segment_head_decode(bytes, out_head) == 0)
        *s = (struct engine_segment){
            .size = (uint64_t)size, .seed = engine_segment_seed(out_head), .f = f};
    else
        fs.ops->close(f);
}

/* The next such name in their order, or NULL. */
static const char *kept_after(const struct buf *names, const char *last)
{
    const char *all = (const char *)names->p, *next = NULL;
    for (size_t at = 0; at < names->n; at += strlen(all + at) + 1)
        if (str_has_prefix(str_of(all + at), STR("kept-")) && strcmp(all + at, last) > 0 &&
            (!next || strcmp(all + at, next) < 0))
            next = all + at;
    return next;
}

/* A node that has run with the damaged group has put the segments with its entries aside. */
static int kept_read(struct reading *r, struct engine_window *w, const struct engine_log *log)
{
    struct engine_fs fs = log->conf.fs;
    struct buf names = {0};
    int error = fs.ops->list(fs.arg, log->conf.dir, &names);
    for (const char *name = ""; (name = kept_after(&names, name));) {
        struct engine_segment s;
        segment_open(fs, log->conf.dir, name, &s, &(struct engine_segment_head){0});
        if (s.f == NULL)
            continue;
        if (engine_window_open(w, log, &s) == 0)
            segment_read(r, w, &s);
        fs.ops->close(s.f);
    }
    buf_deinit(&names);
    return error;
}

struct uuid engine_rebuild_log_owner(struct engine_fs fs, const char *dir)
{
    struct engine_segment_head head;
    struct engine_segment s = {0};
    struct buf names = {0};
    (void)fs.ops->list(fs.arg, dir, &names);
    const char *all = (const char *)names.p;
    for (size_t at = 0; at < names.n && s.f == NULL; at += strlen(all + at) + 1)
        segment_open(fs, dir, all + at, &s, &head);
    buf_deinit(&names);
    if (s.f == NULL)
        return (struct uuid){{0}};
    fs.ops->close(s.f);
    return head.node;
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
                                   &(struct engine_log_entry){term, filler, STR(""), NULL}, 1);
        term = e->term;
        engine_log_put_entries(b, g->group, next++,
                               &(struct engine_log_entry){term, e->kind, e->data.view, NULL}, 1);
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
    int error = kept_read(&r, &w, log);
    for (size_t i = 0; i < log->segment_count; i++)
        if (engine_window_open(&w, log, &log->segment[i]) == 0)
            segment_read(&r, &w, &log->segment[i]);
    if (engine_index_find(log, from->group) != NULL)
        engine_log_put_destroy(b, from->group);
    int64_t filler_count = group_put(&r, b, filler);
    if (error == 0)
        error = engine_writer_write(log, b, 1, /*is_synced=*/true);
    engine_log_batch_free(b);
    engine_window_deinit(&w);
    engine_log_group_deinit(&r.g);
    truncate_from(&r, 0);
    mem_free(r.entry);
    return error < 0 ? error : filler_count + r.bad_count;
}
