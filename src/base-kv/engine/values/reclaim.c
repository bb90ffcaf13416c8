/* Frees the space of dead values.  SPDX-License-Identifier: Apache-2.0 */
#include <time.h>

#include "codec/cursor.h"
#include "engine/values/value_priv.h"

#define MOVE_BYTES (512u << 10) /* the state waits while they are written */
#define ROUND_BYTES_MIN (256u << 20)
#define ROUND_PART 16u /* of all files, that a round may move */
#define EIGHTHS 8u
#define SPARSE_EIGHTHS 6u /* of a file that are live, at most */

struct tally {
    uint64_t live_bytes;
    bool is_doomed;
};

struct round {
    struct value_table *t;
    uint64_t end;        /* later values are not counted */
    uint64_t link_count; /* of the table, before the census */
    struct value_file *file;
    struct tally *tally; /* of each file */
    size_t count;
    struct value_samples samples;
    struct value_reader reader;
    struct buf moves; /* key, position and value of each */
    size_t move_count;
};

uint64_t engine_value_free_bytes(const struct value_table *t)
{
    int64_t n = t->conf.fs.ops->space(t->conf.fs.arg, t->conf.dir);
    return n < 0 ? 0 : (uint64_t)n;
}

bool engine_value_is_space_short(const struct value_table *t)
{
    return engine_value_free_bytes(t) < t->bytes / 2;
}

/* NULL: the file is new or missing. */
static struct tally *tally_of(const struct round *r, const struct value_pointer *p)
{
    uint32_t number = value_file_number(p->position);
    size_t i = engine_value_files_search(r->file, r->count, number);
    return p->position < r->end && i < r->count && r->file[i].number == number ? &r->tally[i]
                                                                               : NULL;
}

static uint64_t link_count_of(struct value_table *t)
{
    pthread_mutex_lock(&t->write_mutex);
    uint64_t count = t->link_count;
    pthread_mutex_unlock(&t->write_mutex);
    return count;
}

/* -- The census */

static int count_value(void *arg, struct str key, const struct value_pointer *p)
{
    struct round *r = arg;
    struct tally *tally = tally_of(r, p);
    if (tally != NULL) {
        tally->live_bytes += VALUE_HEAD_BYTES + p->bytes;
        engine_value_samples_add(r->t, &r->samples, key, p->bytes);
    }
    return 0;
}

static usec_t processor_time(void)
{
    struct timespec t;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    return (usec_t)t.tv_sec * USEC_SEC + (usec_t)t.tv_nsec / 1000;
}

static int take_census(struct round *r, struct value_round *out)
{
    struct value_table *t = r->t;
    usec_t began = processor_time();
    r->end = engine_value_tail_end(t);
    pthread_mutex_lock(&t->mutex);
    size_t old_samples = t->fresh.list.n;
    pthread_mutex_unlock(&t->mutex);
    r->file = engine_value_files_copy(t, &r->count);
    r->tally = mem_new((r->count + 1) * sizeof *r->tally);
    int64_t rows = engine_value_visit(t, count_value, r);
    out->census_usec = processor_time() - began;
    if (rows < 0)
        return (int)rows;
    out->rows = (uint64_t)rows;
    pthread_mutex_lock(&t->mutex);
    struct value_samples old = t->counted;
    t->counted = r->samples;
    r->samples = old;
    if (old_samples > 0)
        buf_drop(&t->fresh.list, old_samples);
    t->is_counted = true;
    pthread_mutex_unlock(&t->mutex);
    return 0;
}

static bool is_at_most(const struct round *r, size_t i, uint64_t eighths)
{
    return r->tally[i].live_bytes * EIGHTHS <= r->file[i].bytes * eighths;
}

/* The tail may have got values behind the census (V4). If it is sparse, the next round takes it. */
static int spare_tail(struct round *r, struct value_round *out)
{
    size_t tail = engine_value_files_search(r->file, r->count, value_file_number(r->end));
    bool is_sparse = tail < r->count && is_at_most(r, tail, SPARSE_EIGHTHS);
    r->count = tail;
    out->has_more |= is_sparse;
    return is_sparse ? engine_value_tail_seal(r->t, r->file[tail].number) : 0;
}

/* -- Moving */

/* Dooms the sparsest files first. Returns their live bytes. */
static uint64_t choose(struct round *r, struct value_round *out)
{
    uint64_t bytes = 0, max = usec_min(engine_value_free_bytes(r->t) / 2,
                                       usec_max(ROUND_BYTES_MIN, r->t->bytes / ROUND_PART));
    bool is_urgent = engine_value_is_space_short(r->t);
    for (unsigned eighths = 1; eighths <= SPARSE_EIGHTHS; eighths++)
        for (size_t i = 0; i < r->count; i++) {
            uint64_t live = r->tally[i].live_bytes;
            if (r->tally[i].is_doomed || !is_at_most(r, i, eighths))
                continue;
            /* While a fleet fetches its backlog, the rest will soon be dead too. */
            bool is_draining = live + live / 16 < r->file[i].live_bytes && !is_urgent;
            r->tally[i].is_doomed = !is_draining && bytes + live <= max;
            bytes += r->tally[i].is_doomed ? live : 0;
            out->has_more |= !r->tally[i].is_doomed;
        }
    return bytes;
}

/* With write_mutex. Leaves out the rows that were deleted or replaced since they were read. */
static int64_t list_moves(const struct round *r, struct engine_change *out)
{
    struct engine_table *index = r->t->index;
    struct codec_cursor c = codec_cursor_of(buf_str(&r->moves));
    struct buf stored = {0};
    int64_t count = 0;
    int e = 0;
    while (e >= 0 && codec_cursor_left(&c) > 0) {
        struct str key = codec_cursor_sized(&c);
        uint64_t position = codec_cursor_u64(&c);
        struct str value = codec_cursor_sized(&c);
        struct value_pointer now;
        stored.n = 0;
        e = index->ops->get(index, key, &stored);
        if (e == 0 && engine_value_pointer_of(key, buf_str(&stored), &now) &&
            now.position == position)
            out[count++] = (struct engine_change){.key = key, .value = value};
    }
    buf_deinit(&stored);
    return e < 0 ? e : count;
}

static int write_moves(struct round *r)
{
    if (engine_value_free_bytes(r->t) < 2 * r->moves.n) /* another program fills the disk */
        return -ENOSPC;
    struct engine_change *change = mem_alloc((r->move_count + 1) * sizeof *change);
    struct buf pointers = {0};
    pthread_mutex_lock(&r->t->write_mutex);
    int64_t count = list_moves(r, change);
    int e =
        count > 0 ? engine_value_write(r->t, change, (size_t)count, false, &pointers) : (int)count;
    pthread_mutex_unlock(&r->t->write_mutex);
    r->t->owner->compacted(r->t->owner, ENGINE_COMPACTION_DEAD_VALUES, r->moves.n);
    r->moves.n = r->move_count = 0;
    buf_deinit(&pointers);
    mem_free(change);
    return err_trace(e);
}

static int move_value(void *arg, struct str key, const struct value_pointer *p)
{
    struct round *r = arg;
    struct tally *tally = tally_of(r, p);
    size_t at = r->moves.n;
    if (tally == NULL || !tally->is_doomed)
        return 0;
    buf_put_sized(&r->moves, key);
    buf_put_u64(&r->moves, p->position);
    buf_put_varint(&r->moves, value_length(p));
    int e = engine_value_read(&r->reader, p, &r->moves);
    if (e == -EBADMSG) { /* the file stays until the repair has replaced this row */
        r->moves.n = at;
        tally->is_doomed = false;
        return engine_value_lose(&r->reader, key) < 0 ? e : 0;
    }
    r->move_count++;
    return e == 0 && r->moves.n >= MOVE_BYTES ? write_moves(r) : e;
}

/* -- Retiring */

static int retire_doomed(const struct round *r)
{
    /* V4: a split may have copied a pointer to a key that this round had already passed. */
    if (link_count_of(r->t) != r->link_count)
        return -EAGAIN;

    struct value_table *t = r->t;
    size_t first = 0;
    while (first < r->count && !r->tally[first].is_doomed)
        first++;
    int e =
        first < r->count ? t->head.ops->write(&t->head, NULL, 0, /*is_synced=*/true) : 0; /* V2 */
    if (e < 0)
        return err_trace(e);
    pthread_mutex_lock(&t->mutex);
    t->serial++;
    for (struct value_file *f = t->file; f < t->file + t->file_count; f++) {
        const struct tally *tally =
            tally_of(r, &(struct value_pointer){.position = (uint64_t)f->number << 32});
        if (tally == NULL || f->retired_at != 0)
            continue;
        f->live_bytes = (uint32_t)usec_min(tally->live_bytes, f->bytes);
        f->retired_at = tally->is_doomed ? t->serial : 0;
    }
    pthread_mutex_unlock(&t->mutex);
    engine_value_files_remove_retired(t);
    return 0;
}

static int empty_doomed(struct round *r)
{
    int64_t rows = engine_value_visit(r->t, move_value, r);
    int e = rows < 0 ? (int)rows : write_moves(r);
    engine_value_reader_deinit(&r->reader);
    return e < 0 ? e : retire_doomed(r);
}

int engine_value_reclaim(struct value_table *t, struct value_round *out)
{
    struct round r = {.t = t, .reader.table = t, .link_count = link_count_of(t)};
    *out = (struct value_round){0};
    int e = take_census(&r, out);
    if (e == 0)
        e = spare_tail(&r, out);
    for (size_t i = 0; i < r.count; i++)
        r.tally[i].is_doomed = r.tally[i].live_bytes == 0;
    if (e == 0)
        e = retire_doomed(&r); /* first, as a full disk has no room for moves */
    if (e == 0 && choose(&r, out) > 0)
        e = empty_doomed(&r);
    buf_deinit(&r.samples.list);
    buf_deinit(&r.moves);
    mem_free(r.tally);
    mem_free(r.file);
    return err_trace(e);
}
