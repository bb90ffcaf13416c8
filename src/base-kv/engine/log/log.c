/* Opens, closes and reads the Raft log.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A reader looks up entries in the index under index_mutex and takes references to their chunks or
 * files. It copies the data after it has released the mutex. So readers never wait for a disk
 * access of the writer. */
#include "engine/log.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/random.h>

#include "base/crc.h"
#include "base/err.h"
#include "base/mem.h"
#include "engine/log/log_priv.h"

#define READ_COUNT_MAX 4096u /* entries returned by one read */

/* Sets the defaults. Spare segments are freed files that are kept for reuse. Above segment_soft_max
 * files, the oldest one is emptied at any cost. The seed gives each segment its checksum salt. */
static void conf_defaults(struct engine_log_conf *c)
{
    c->segment_bytes = c->segment_bytes > 0 ? c->segment_bytes : 16u << 20;
    c->segment_bytes = c->segment_bytes > SEGMENT_BYTES_MIN ? c->segment_bytes : SEGMENT_BYTES_MIN;
    c->queue_bytes_max = c->queue_bytes_max > 0 ? c->queue_bytes_max : 64u << 20;
    c->segment_spare_max = c->segment_spare_max > 0 ? c->segment_spare_max : 2;
    c->segment_spare_max = c->segment_spare_max < SPARE_MAX ? c->segment_spare_max : SPARE_MAX;
    c->segment_soft_max = c->segment_soft_max > 0 ? c->segment_soft_max : 16;
    while (c->seed == 0)
        if (getrandom(&c->seed, sizeof c->seed, 0) < 0)
            /* only when the kernel has no random numbers yet, at early boot */
            c->seed = (uint64_t)(uintptr_t)c;
}

static int log_new(const struct engine_log_conf *conf, struct engine_log **out)
{
    if (strlen(conf->dir) > PATH_BYTES - 64)
        return -ENAMETOOLONG;
    struct engine_log *log = mem_new(sizeof *log);
    log->conf = *conf;
    conf_defaults(&log->conf);
    log->conf.dir = log->dir = mem_dup_text(conf->dir);
    rng_init(&log->rng, log->conf.seed);
    log->queue_last = &log->queue_first;
    pthread_mutex_init(&log->queue_mutex, NULL);
    pthread_mutex_init(&log->index_mutex, NULL);
    pthread_condattr_t a;
    pthread_condattr_init(&a);
    pthread_condattr_setclock(&a, CLOCK_MONOTONIC);
    pthread_cond_init(&log->queue_cond, &a);
    pthread_cond_init(&log->sync_cond, &a);
    pthread_condattr_destroy(&a);
    *out = log;
    return 0;
}

static void log_free(struct engine_log *log)
{
    engine_index_deinit(log);
    engine_segment_deinit(log);
    pthread_mutex_destroy(&log->queue_mutex);
    pthread_mutex_destroy(&log->index_mutex);
    pthread_cond_destroy(&log->queue_cond);
    pthread_cond_destroy(&log->sync_cond);
    buf_deinit(&log->scratch);
    mem_free(log->done);
    mem_free(log->iov);
    mem_free(log->rec);
    mem_free(log->dir);
    mem_free(log);
}

int engine_log_open(const struct engine_log_conf *conf, struct engine_log **out)
{
    struct engine_log *log;
    int r = log_new(conf, &log);
    if (r < 0)
        return err_trace(r);
    size_t damaged = 0;
    r = engine_fs_mkdir(conf->fs, log->conf.dir);
    if (r == 0)
        r = engine_log_recover(log, NULL, NULL, &damaged);
    if (r == 0)
        r = engine_writer_start(log);
    if (r != 0) {
        log_free(log);
        return r;
    }
    *out = log;
    return 0;
}

struct engine_log *engine_log_close(struct engine_log *log)
{
    if (log == NULL)
        return NULL;
    engine_writer_stop(log);
    log_free(log);
    return NULL;
}

int engine_log_verify(const struct engine_log_conf *conf,
                      void (*found)(void *arg, const struct engine_log_damage *d), void *arg,
                      size_t *out_count)
{
    struct engine_log *log;
    must(found != NULL);
    int r = log_new(conf, &log);
    if (r < 0)
        return err_trace(r);
    r = engine_log_recover(log, found, arg, out_count);
    log_free(log);
    return r;
}

/* Returns 0 when the log accepts new proposals, or the reason why not: full disk, long queue, or
 * disk error. */
int engine_log_admit(const struct engine_log *log)
{
    int state = atomic_load_explicit(&log->state, memory_order_relaxed);
    if (state != 0)
        return state;
    uint64_t n = atomic_load_explicit(&log->queue_bytes, memory_order_relaxed);
    return n > log->conf.queue_bytes_max ? ENGINE_LOG_E_BUSY : 0;
}

/* -- Reading */

void engine_log_group_deinit(struct engine_log_group *g)
{
    str_free(&g->meta);
    str_free(&g->config);
}

static uint64_t last_term(const struct engine_group *g)
{
    const struct engine_slot *s = engine_group_slot(g, g->last);
    return s != NULL ? s->term : g->floor_term;
}

int engine_log_group(struct engine_log *log, uint64_t group, struct engine_log_group *out)
{
    pthread_mutex_lock(&log->index_mutex);
    const struct engine_group *g = engine_index_find(log, group);
    if (g != NULL)
        *out = (struct engine_log_group){.group = group,
                                         .hard = g->hard,
                                         .floor_index = g->floor_index,
                                         .floor_term = g->floor_term,
                                         .last_index = g->last,
                                         .last_term = last_term(g),
                                         .bytes = g->bytes,
                                         .is_damaged = g->is_damaged,
                                         .meta = str_dup(g->meta.view),
                                         .config = str_dup(g->config.view)};
    pthread_mutex_unlock(&log->index_mutex);
    return g != NULL ? 0 : ENGINE_LOG_E_NONE;
}

static int id_cmp(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return x < y ? -1 : x > y;
}

uint64_t *engine_log_groups(struct engine_log *log, size_t *out_count)
{
    pthread_mutex_lock(&log->index_mutex);
    uint64_t *id = mem_alloc((log->group.count + 1) * sizeof *id);
    size_t at = 0, n = 0;
    for (const struct engine_group *g; (g = map_next(&log->group, &at)) != NULL;)
        id[n++] = g->id;
    pthread_mutex_unlock(&log->index_mutex);
    qsort(id, n, sizeof *id, id_cmp);
    *out_count = n;
    return id;
}

/* Checks that the group has an entry at `index`. Returns 0 or the outcome that describes why
 * not. */
static int check_index(const struct engine_group *g, uint64_t index)
{
    if (g == NULL)
        return ENGINE_LOG_E_NONE;
    if (g->is_damaged)
        return ENGINE_LOG_E_DAMAGED;
    if (index <= g->floor_index)
        return ENGINE_LOG_E_GONE;
    return index > g->last ? ENGINE_LOG_E_BEYOND : 0;
}

int engine_log_term(struct engine_log *log, uint64_t group, uint64_t index, uint64_t *out)
{
    pthread_mutex_lock(&log->index_mutex);
    const struct engine_group *g = engine_index_find(log, group);
    int r = check_index(g, index);
    if (r == 0) {
        *out = engine_group_slot(g, index)->term;
    } else if (r == ENGINE_LOG_E_GONE && index == g->floor_index) {
        *out = g->floor_term;
        r = 0;
    }
    pthread_mutex_unlock(&log->index_mutex);
    return r;
}

/* One entry that a reader will copy from a pinned segment. */
struct pinned_entry {
    struct engine_slot slot;
    struct engine_file *f;
};

/* Finds the entries of a read and keeps their segment files in use until the read ends. */
static int pin_entries(struct engine_log *log, const struct engine_log_read_request *want,
                       struct pinned_entry *pinned, size_t *out_count)
{
    const struct engine_group *g = engine_index_find(log, want->group);
    int r = check_index(g, want->from);
    size_t n = 0, bytes = 0;
    for (uint64_t i = want->from;
         r == 0 && i <= g->last && n < want->count_max && n < READ_COUNT_MAX; i++) {
        const struct engine_slot *s = engine_group_slot(g, i);
        bytes += engine_slot_len(s);
        if (n > 0 && bytes > want->bytes_max)
            break;
        struct engine_segment *segment = engine_index_segment(log, s->segment);
        segment->pins++;
        pinned[n++] = (struct pinned_entry){*s, segment->f};
    }
    *out_count = n;
    return r;
}

/* Reads the data of an entry and verifies its checksum. */
static int copy_entry(struct engine_log *log, const struct pinned_entry *p, uint8_t *to)
{
    uint32_t len = engine_slot_len(&p->slot);
    int r = engine_segment_read(log, p->f, to, len, p->slot.at);
    if (r < 0)
        return err_trace(r);
    return crc_update(0, to, len) == p->slot.crc ? 0 : ENGINE_LOG_E_DAMAGED;
}

static void unpin_entries(struct engine_log *log, const struct pinned_entry *pinned, size_t n)
{
    pthread_mutex_lock(&log->index_mutex);
    for (size_t i = 0; i < n; i++)
        engine_index_segment(log, pinned[i].slot.segment)->pins--;
    pthread_mutex_unlock(&log->index_mutex);
}

/* Pins the entries under index_mutex and copies them without it, so that a disk read does not block
 * the writer. */
int engine_log_read(struct engine_log *log, const struct engine_log_read_request *want,
                    struct buf *bytes, struct engine_log_entry *entry, size_t *out_count)
{
    size_t n = want->count_max < READ_COUNT_MAX ? want->count_max : READ_COUNT_MAX;
    struct pinned_entry *pinned = mem_alloc((n + 1) * sizeof *pinned);
    pthread_mutex_lock(&log->index_mutex);
    int r = pin_entries(log, want, pinned, &n);
    pthread_mutex_unlock(&log->index_mutex);
    size_t total = 0, begin = bytes->n;
    for (size_t i = 0; i < n; i++)
        total += engine_slot_len(&pinned[i].slot);
    /* reserved at once, so that the pointers in entry[] stay valid */
    (void)buf_reserve(bytes, total + 1);
    for (size_t i = 0; r == 0 && i < n; i++) {
        uint8_t *to = bytes->p + bytes->n;
        r = copy_entry(log, &pinned[i], to);
        entry[i] =
            (struct engine_log_entry){pinned[i].slot.term, (uint8_t)(pinned[i].slot.kind_len >> 28),
                                      str_view(to, engine_slot_len(&pinned[i].slot)), NULL};
        bytes->n += engine_slot_len(&pinned[i].slot);
    }
    unpin_entries(log, pinned, n);
    mem_free(pinned);
    *out_count = r == 0 ? n : 0;
    bytes->n = r == 0 ? bytes->n : begin;
    return r;
}

/* -- Maintenance */

void engine_log_stats(struct engine_log *log, struct engine_log_stats *out)
{
    pthread_mutex_lock(&log->index_mutex);
    *out = log->stats;
    out->segments = log->segment_count;
    for (size_t i = 0; i < log->segment_count; i++) {
        out->live_bytes += log->segment[i].live;
        out->disk_bytes += log->segment[i].size;
    }
    out->index_bytes = log->slot_count * sizeof(struct engine_slot);
    out->groups = log->group.count;
    pthread_mutex_unlock(&log->index_mutex);
    out->queue_bytes = atomic_load_explicit(&log->queue_bytes, memory_order_relaxed);
}
