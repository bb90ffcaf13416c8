/* The applied state of a store: a queue of jobs, the thread that does them, and a table.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Jobs (batches, syncs, views) are done in the order of their submission. Consecutive batches
 * become one write (state_merge.c). Batches without an owner are held back for a moment. Between
 * jobs the thread removes rows of dropped spans, a few at a time and within a speed limit.
 *
 * S1 Batches are applied in order.
 * S3 A space number is used only once: numbers are reserved by a row that is written before any
 * batch that could use them.
 * S4 A dropped span is stored as a row until all its rows are removed, so the removal continues
 * after a restart.
 *
 * After an error of the table, nothing is written any more. */
#include "engine/state.h"

#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>
#include <time.h>

#include "base/err.h"
#include "base/mem.h"
#include "base/usec.h"
#include "codec/cursor.h"
#include "engine/state_priv.h"

/* size of held batches; limits memory, and the log that a restart replays */
#define HOLD_BYTES_MAX (16u << 20)
/* the same while a queue only fills or only drains, so that holding saves no writes */
#define HOLD_BYTES_ONE_WAY (1u << 20)
#define HOLD_BYTES_FIRST (4u << 20) /* before the first write */
#define COPY_BYTES (1u << 20)       /* bytes of copied rows in one write */
#define DROP_ROWS 512u              /* rows removed by one write */
#define DROP_BYTES (256u << 10)
#define FULL_RETRY (100 * USEC_MSEC) /* interval between two checks of a full disk */
#define SPACE_STEP 1024u             /* numbers reserved at a time */
#define SPACE_KEY "\x73space"        /* TAG_STORE */
#define BULK_KEY "\x73spacebulk"
#define SPACE_FIRST ((uint64_t)1 << 32) /* smaller numbers are for engine_state_new_bulk_space */

/* JOB_CUT makes later writes go to new files of the table. */
enum job_kind { JOB_WRITE, JOB_SYNC, JOB_VIEW, JOB_COPY, JOB_CUT };

struct job {
    struct job *next;
    enum job_kind kind;
    struct engine_batch *batch;
    void *owner;
    uint64_t tag;
    bool is_internal; /* no completion is posted */
    struct engine_view *view;
};

struct engine_view {
    const void *snap;
};

struct engine_state {
    char *dir; /* owned copy of conf.dir; conf.dir points to it */
    struct engine_state_conf conf;
    struct engine_table *table;
    pthread_t thread;
    bool has_thread;

    pthread_mutex_t mutex; /* protects the queue and the space numbers */
    pthread_cond_t cond;
    struct job *first, **last;
    atomic_bool is_stopping;
    uint64_t space_next, space_end; /* reserved numbers, used upwards */
    /* Reserved numbers for bulk spaces. They are used downwards, so a new space is below all
     * existing ones. 0: none left. */
    uint64_t bulk_next, bulk_end;
    _Atomic uint64_t queue_bytes;
    _Atomic uint64_t hold_bytes;    /* the present limit of held batches */
    _Atomic uint32_t awaited_count; /* number of jobs with a waiting caller */
    atomic_int pressure, error;     /* last engine_table_ops.pressure; -errno when poisoned */
    atomic_bool is_full;
    uint64_t space_needed; /* 0: before the first write */

    struct job *waiting; /* the fields from here on belong to the thread */
    usec_t held_until;   /* latest time at which the waiting batches are written */
    bool has_drops;      /* there may be dropped spans whose rows must be removed */
    bool is_drop_stuck; /* The rows to be removed cannot be read. They stay until the next start. */
    usec_t drop_at;     /* earliest time for the next removal of dropped rows */
    struct engine_merge merge; /* the changes of the current write */
    struct engine_state_done *done;
    size_t done_cap;
};

/* -- The queue */

static bool is_awaited(const struct job *j)
{
    return j->kind != JOB_WRITE || j->owner != NULL;
}

/* Tells whether the queued batches may wait to be merged with later ones: no caller waits, and they
 * are below the size limit. */
static bool may_hold(const struct engine_state *s)
{
    return s->conf.hold_usec > 0 && atomic_load(&s->awaited_count) == 0 &&
           atomic_load_explicit(&s->queue_bytes, memory_order_relaxed) <
               atomic_load_explicit(&s->hold_bytes, memory_order_relaxed);
}

/* Queues a job. Wakes the thread for the first job (it then waits until held_until), and when the
 * batches must not wait any longer. */
static void enqueue_locked(struct engine_state *s, struct job *j)
{
    bool was_empty = s->first == NULL, could_hold = may_hold(s);
    uint64_t bytes = j->batch != NULL ? j->batch->ops.n : 0;
    atomic_fetch_add_explicit(&s->queue_bytes, bytes, memory_order_relaxed);
    if (is_awaited(j))
        atomic_fetch_add(&s->awaited_count, 1);
    *s->last = j;
    s->last = &j->next;
    if ((was_empty || (could_hold && !may_hold(s))) && s->has_thread)
        pthread_cond_signal(&s->cond);
}

static struct job *job_new(enum job_kind kind, struct engine_batch *b, void *owner, uint64_t tag)
{
    struct job *j = mem_new(sizeof *j);
    *j = (struct job){.kind = kind, .batch = b, .owner = owner, .tag = tag};
    return j;
}

static void enqueue(struct engine_state *s, struct job *j)
{
    pthread_mutex_lock(&s->mutex);
    enqueue_locked(s, j);
    pthread_mutex_unlock(&s->mutex);
}

void engine_state_write(struct engine_state *s, struct engine_batch *b, void *owner, uint64_t tag)
{
    enqueue(s, job_new(JOB_WRITE, b, owner, tag));
}

void engine_state_copy(struct engine_state *s, struct engine_batch *b)
{
    struct job *j = job_new(JOB_COPY, b, NULL, 0);
    j->is_internal = true;
    enqueue(s, j);
}

void engine_state_sync(struct engine_state *s, void *owner, uint64_t tag)
{
    enqueue(s, job_new(JOB_SYNC, NULL, owner, tag));
}

void engine_state_view(struct engine_state *s, void *owner, uint64_t tag)
{
    enqueue(s, job_new(JOB_VIEW, NULL, owner, tag));
}

/* Queues a write of the new limit of the reserved space numbers, so that no number is used again
 * after a restart. */
static void reserve_spaces_locked(struct engine_state *s, struct str key, uint64_t end)
{
    struct buf v = {0};
    buf_put_u64(&v, end);
    struct job *j = job_new(JOB_WRITE, engine_batch_new(), NULL, 0);
    j->is_internal = true;
    engine_batch_put_raw(j->batch, key, buf_str(&v));
    enqueue_locked(s, j);
    buf_deinit(&v);
}

uint64_t engine_state_new_space(struct engine_state *s)
{
    pthread_mutex_lock(&s->mutex);
    if (s->space_next == s->space_end) {
        s->space_end += SPACE_STEP;
        reserve_spaces_locked(s, STR(SPACE_KEY), s->space_end);
    }
    uint64_t space = s->space_next++;
    pthread_mutex_unlock(&s->mutex);
    return space;
}

/* Returns a space number below all others, so that no file of LevelDB overlaps its rows and they
 * need no merge. Returns a normal number when none is left. */
uint64_t engine_state_new_bulk_space(struct engine_state *s)
{
    pthread_mutex_lock(&s->mutex);
    if (s->bulk_next == s->bulk_end && s->bulk_end > 0) {
        s->bulk_end -= SPACE_STEP;
        reserve_spaces_locked(s, STR(BULK_KEY), s->bulk_end);
    }
    uint64_t space = s->bulk_next > s->bulk_end ? --s->bulk_next : 0;
    if (space > 0) {
        struct job *j = job_new(JOB_CUT, NULL, NULL, 0);
        j->is_internal = true;
        enqueue_locked(s, j);
    }
    pthread_mutex_unlock(&s->mutex);
    return space > 0 ? space : engine_state_new_space(s);
}

bool engine_state_is_full(const struct engine_state *s)
{
    return atomic_load_explicit(&s->is_full, memory_order_relaxed);
}

/* The backpressure from 0 to 100: the fill level of the queue or the backlog of LevelDB's level 0
 * (4 to 12 files), whichever is higher. */
int engine_state_backpressure(const struct engine_state *s)
{
    int error = atomic_load_explicit(&s->error, memory_order_relaxed);
    if (error < 0)
        return error;
    if (engine_state_is_full(s))
        return 100;
    uint64_t n = atomic_load_explicit(&s->queue_bytes, memory_order_relaxed);
    uint64_t held = s->conf.hold_usec > 0 ? s->conf.hold_bytes_max : 0;
    uint64_t queue = (n > held ? n - held : 0) * 100 / s->conf.queue_bytes_max;
    int pressure = atomic_load_explicit(&s->pressure, memory_order_relaxed);
    uint64_t files = pressure <= 4 ? 0 : (uint64_t)(pressure - 4) * 100 / 8;
    uint64_t worst = queue > files ? queue : files;
    return worst > 100 ? 100 : (int)worst;
}

/* -- The work */

static usec_t now(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (usec_t)t.tv_sec * USEC_SEC + (usec_t)t.tv_nsec / 1000;
}

/* Records a disk error. Nothing is written after it, and all later jobs complete with an error. */
static void poison(struct engine_state *s, int error)
{
    if (atomic_exchange(&s->error, error) < 0)
        return;
    s->has_drops = false; /* nothing is removed any more */
    log_line(s->conf.log, LOG_LEVEL_ERROR, "engine.state.poisoned",
             "the state in %s failed (errno %d); this node must stop",
             s->conf.dir != NULL ? s->conf.dir : "memory", -error);
}

/* Removes the first n waiting jobs and posts their completions. */
static void complete_jobs(struct engine_state *s, size_t n, int result)
{
    s->done = mem_grow(s->done, &s->done_cap, n + 1, sizeof *s->done);
    size_t posted = 0;
    uint64_t bytes = 0;
    for (size_t i = 0; i < n; i++) {
        struct job *j = s->waiting;
        s->waiting = j->next;
        if (!j->is_internal)
            s->done[posted++] = (struct engine_state_done){j->owner, j->tag, result, j->view};
        bytes += j->batch != NULL ? j->batch->ops.n : 0;
        if (is_awaited(j))
            atomic_fetch_sub(&s->awaited_count, 1);
        engine_batch_free(j->batch);
        mem_free(j);
    }
    atomic_fetch_sub_explicit(&s->queue_bytes, bytes, memory_order_relaxed);
    if (posted > 0 && s->conf.done != NULL)
        s->conf.done(s->conf.arg, s->done, posted);
}

/* Writes the merged changes at once. */
static int write_merged(struct engine_state *s)
{
    engine_merge_end(&s->merge);
    int r = s->table->ops->write(s->table, s->merge.change, s->merge.count, false);
    engine_merge_clear(&s->merge);
    return err_trace(r);
}

/* Holds many batches only while the merged ones have both puts and deletions. */
static void adapt_hold_bytes(struct engine_state *s)
{
    const struct engine_merge *m = &s->merge;
    bool is_one_way = m->put_count / 8 >= m->del_count || m->del_count / 8 >= m->put_count;
    uint64_t bytes = is_one_way ? HOLD_BYTES_ONE_WAY : 2 * atomic_load(&s->hold_bytes);
    atomic_store(&s->hold_bytes, bytes < s->conf.hold_bytes_max ? bytes : s->conf.hold_bytes_max);
}

/* Writes the first job and the batches that follow it at once. Without a thread, each batch is a
 * write of its own, so that a simulated crash can happen between any two. */
static int write_waiting_batches(struct engine_state *s, size_t *out_count)
{
    uint64_t bytes = 0, bytes_max = atomic_load(&s->hold_bytes);
    size_t n = 0;
    for (struct job *j = s->waiting; j != NULL && j->kind == JOB_WRITE; j = j->next) {
        if (n > 0 && (s->conf.is_inline || bytes + j->batch->ops.n > bytes_max))
            break;
        bytes += j->batch->ops.n;
        engine_merge_add(&s->merge, j->batch);
        n++;
    }
    *out_count = n;
    adapt_hold_bytes(s);
    int r = write_merged(s);
    atomic_store_explicit(&s->pressure, s->table->ops->pressure(s->table), memory_order_relaxed);
    s->has_drops = true; /* the batches may have dropped a span; drop_step checks */
    return r;
}

/* Writes b to the table, bypassing the queue, and empties b. */
static int write_batch(struct engine_state *s, struct engine_batch *b)
{
    engine_merge_add(&s->merge, b);
    int r = write_merged(s);
    b->ops.n = 0;
    return r;
}

/* Makes the copies of engine_state_copy. Missing rows are skipped. */
static int copy_rows(struct engine_state *s, const struct engine_batch *list)
{
    struct engine_batch *b = engine_batch_new();
    struct engine_change c;
    struct buf value = {0};
    int r = 0;
    for (size_t at = 0; r == 0 && engine_batch_next(list, &at, &c);) {
        value.n = 0;
        r = s->table->ops->get(s->table, NULL, c.value, &value);
        if (r == 0)
            engine_batch_put_raw(b, c.key, buf_str(&value));
        r = r == ENGINE_STATE_E_NONE ? 0 : r;
        if (r == 0 && b->ops.n >= COPY_BYTES)
            r = write_batch(s, b);
    }
    if (r == 0)
        r = write_batch(s, b);
    buf_deinit(&value);
    engine_batch_free(b);
    return err_trace(r);
}

/* After a start on a nearly full disk, the state may use a part of the margin once: reads wait
 * until it has applied the end of the Raft log. */
static uint64_t space_needed_at_start(const struct engine_state *s, uint64_t space)
{
    uint64_t margin = s->conf.space_min_bytes, lowest = margin / 8, usable = margin / 4;
    if (space >= margin || s->conf.is_inline)
        return margin;
    return space > lowest + usable ? space - usable : lowest;
}

/* Checks that the disk has space for the files that LevelDB may write, because LevelDB does not
 * survive a full disk. */
static bool check_disk_space(struct engine_state *s)
{
    if (s->conf.dir == NULL || s->is_stopping)
        return true;
    int64_t n = s->conf.fs.ops->space(s->conf.fs.arg, s->conf.dir);
    if (s->space_needed == 0 && n >= 0)
        s->space_needed = space_needed_at_start(s, (uint64_t)n);
    bool is_full = n >= 0 && (uint64_t)n < s->space_needed;
    if (is_full || (uint64_t)n >= s->conf.space_min_bytes)
        s->space_needed = s->conf.space_min_bytes;
    if (atomic_exchange(&s->is_full, is_full) != is_full)
        log_line(s->conf.log, is_full ? LOG_LEVEL_ERROR : LOG_LEVEL_NOTICE,
                 is_full ? "engine.state.full" : "engine.state.space",
                 is_full ? "no disk space left for the state in %s; writes wait for space"
                         : "there is space again for the state in %s",
                 s->conf.dir);
    return !is_full;
}

/* Does the first waiting job, together with the batches that follow a batch. True when there was a
 * job to do. */
static bool run_next_job(struct engine_state *s)
{
    struct job *j = s->waiting;
    if (j == NULL || (may_hold(s) && !s->is_stopping && now() < s->held_until))
        return false;
    if (j->kind != JOB_VIEW && atomic_load(&s->error) == 0 && !check_disk_space(s))
        return false;
    size_t n = 1;
    int r = atomic_load(&s->error);
    if (r == 0 && j->kind != JOB_VIEW && s->conf.before_write != NULL)
        r = s->conf.before_write(s->conf.arg);
    if (r == 0 && j->kind == JOB_WRITE)
        r = write_waiting_batches(s, &n);
    else if (r == 0 && j->kind == JOB_SYNC)
        r = s->table->ops->write(s->table, NULL, 0, true);
    else if (r == 0 && j->kind == JOB_COPY)
        r = copy_rows(s, j->batch);
    else if (r == 0 && j->kind == JOB_CUT)
        r = s->table->ops->cut != NULL ? s->table->ops->cut(s->table) : 0;
    else if (r == 0) {
        j->view = mem_new(sizeof *j->view);
        j->view->snap = s->table->ops->snap(s->table);
    }
    if (r < 0)
        poison(s, r);
    complete_jobs(s, n, r);
    return true;
}

/* -- Removal of dropped rows */

/* Adds deletions of the rows from `from` to `to` to b, up to a limit. *out_all tells whether these
 * are all rows of the span. */
static void drop_rows(struct engine_state *s, struct engine_batch *b, struct str from,
                      struct str to, bool *out_all)
{
    const struct engine_table_ops *ops = s->table->ops;
    struct engine_cursor *c = ops->cursor(s->table, NULL);
    struct engine_row row;
    size_t rows = 0, bytes = 0;
    int r = ops->seek(c, from, false, &row);
    while (r == 0 && rows < DROP_ROWS && bytes < DROP_BYTES && str_cmp(row.key, to) < 0) {
        engine_batch_del_raw(b, row.key);
        bytes += row.key.n + row.value.n;
        rows++;
        r = ops->step(c, false, &row);
    }
    *out_all = r == ENGINE_STATE_E_NONE || (r == 0 && str_cmp(row.key, to) >= 0);
    ops->cursor_free(c);
    if (!s->conf.is_inline)
        s->drop_at = now() + bytes * USEC_SEC / s->conf.drop_bytes_per_sec;
    if (r < 0) {
        s->is_drop_stuck = true;
        log_line(s->conf.log, LOG_LEVEL_ERROR, "engine.state.unreadable",
                 "cannot read dropped rows in %s (errno %d), so they cannot be removed; bilrostd "
                 "--verify-data names the damaged file",
                 s->conf.dir != NULL ? s->conf.dir : "memory", -r);
    }
}

/* Appends a key that is greater than all keys of the span. */
static void span_end(struct buf *b, uint64_t space, struct str to)
{
    if (to.n > 0)
        engine_key_put(b, TAG_DATA, space, to);
    else if (space < UINT64_MAX)
        engine_key_put(b, TAG_DATA, space + 1, STR(""));
    else
        buf_put_u8(b, TAG_DATA + 1);
}

/* Removes some rows of the dropped span that the key `record` describes, and the record itself when
 * no row is left. */
static int drop_span(struct engine_state *s, struct str record)
{
    struct codec_cursor c = codec_cursor_of(record);
    (void)codec_cursor_u8(&c);
    uint64_t space = codec_cursor_u64(&c);
    struct str from = codec_cursor_sized(&c);
    struct str to = codec_cursor_bytes(&c, codec_cursor_left(&c));
    struct engine_batch *b = engine_batch_new();
    struct buf lo = {0}, hi = {0};
    bool is_all = c.bad; /* a record that cannot be decoded is removed */
    engine_key_put(&lo, TAG_DATA, space, from);
    span_end(&hi, space, to);
    if (!c.bad)
        drop_rows(s, b, buf_str(&lo), buf_str(&hi), &is_all);
    if (is_all)
        engine_batch_del_raw(b, record);
    int r = write_batch(s, b);
    engine_batch_free(b);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return err_trace(r);
}

/* Removes some rows of the first dropped span. True when it did something. */
static bool drop_step(struct engine_state *s)
{
    if (!s->has_drops || s->is_drop_stuck || atomic_load(&s->error) < 0)
        return false;
    if (!s->conf.is_inline && now() < s->drop_at)
        return false;
    const struct engine_table_ops *ops = s->table->ops;
    struct engine_cursor *c = ops->cursor(s->table, NULL);
    struct engine_row row;
    int r = ops->seek(c, STR("g"), false, &row);
    s->has_drops = r == 0 && row.key.p[0] == TAG_DROP;
    if (s->has_drops) {
        struct str_owned record = str_dup(row.key);
        r = drop_span(s, record.view);
        str_free(&record);
    }
    ops->cursor_free(c);
    if (r < 0)
        poison(s, r);
    return s->has_drops && !s->is_drop_stuck;
}

/* Takes over the queued jobs, then runs one or removes some dropped rows. True when it did
 * something. */
bool engine_state_step(struct engine_state *s)
{
    struct job **end = &s->waiting;
    while (*end != NULL)
        end = &(*end)->next;
    if (s->waiting == NULL && s->conf.hold_usec > 0)
        s->held_until = now() + s->conf.hold_usec;
    pthread_mutex_lock(&s->mutex);
    *end = s->first;
    s->first = NULL;
    s->last = &s->first;
    pthread_mutex_unlock(&s->mutex);
    return run_next_job(s) || drop_step(s);
}

/* The next time at which the thread has work; 0: now. */
static usec_t next_work_at(const struct engine_state *s, usec_t retry_at)
{
    usec_t drop_at = s->has_drops && !s->is_drop_stuck ? s->drop_at : USEC_NEVER;
    if (s->waiting == NULL)
        return s->first != NULL ? 0 : drop_at;
    if (atomic_load(&s->is_full))
        return usec_min(retry_at, drop_at);
    return may_hold(s) ? usec_min(s->held_until, drop_at) : 0;
}

/* False when the thread must end. */
static bool wait_for_work(struct engine_state *s)
{
    usec_t retry_at = now() + FULL_RETRY;
    pthread_mutex_lock(&s->mutex);
    for (usec_t until; !s->is_stopping && (until = next_work_at(s, retry_at)) > 0;) {
        struct timespec t = {(time_t)(until / USEC_SEC), (long)(until % USEC_SEC * 1000)};
        if (until == USEC_NEVER)
            pthread_cond_wait(&s->cond, &s->mutex);
        else if (pthread_cond_timedwait(&s->cond, &s->mutex, &t) == ETIMEDOUT)
            break;
    }
    bool keep_running = !s->is_stopping || s->first != NULL;
    pthread_mutex_unlock(&s->mutex);
    return keep_running;
}

static void *state_main(void *arg)
{
    struct engine_state *s = arg;
    pthread_setname_np(pthread_self(), "state");
    do
        while (engine_state_step(s))
            ;
    while (wait_for_work(s));
    return NULL;
}

/* -- Open and close */

/* Returns 0, ENGINE_STATE_E_NONE or -errno. */
static int read_number(struct engine_state *s, struct str key, uint64_t *out)
{
    struct buf v = {0};
    int r = s->table->ops->get(s->table, NULL, key, &v);
    if (r == 0) {
        struct codec_cursor c = codec_cursor_of(buf_str(&v));
        *out = codec_cursor_u64(&c);
        r = c.bad ? -EBADMSG : 0;
    }
    buf_deinit(&v);
    return r < 0 ? err_trace(r) : r;
}

/* Reads the limits of the reserved space numbers. Older versions used numbers from 1 on; their
 * directories have no free numbers below, so they get no bulk spaces. */
static int read_space_numbers(struct engine_state *s)
{
    s->space_end = SPACE_FIRST;
    int r = read_number(s, STR(SPACE_KEY), &s->space_end);
    s->bulk_end = s->space_end >= SPACE_FIRST ? SPACE_FIRST : 0;
    if (r >= 0)
        r = read_number(s, STR(BULK_KEY), &s->bulk_end);
    s->space_next = s->space_end;
    s->bulk_next = s->bulk_end;
    return r < 0 ? err_trace(r) : 0;
}

static int table_open(const struct engine_state_conf *conf, struct engine_table **out)
{
    if (conf->dir == NULL)
        return engine_mem_open(conf->mem != NULL ? conf->mem : engine_mem_new(), conf->mem == NULL,
                               out);
    struct buf why = {0};
    int r = engine_level_open(conf, out, &why);
    if (r < 0)
        log_line(conf->log, LOG_LEVEL_ERROR, "engine.state.open", "%s: %.*s", conf->dir, (int)why.n,
                 (const char *)why.p);
    buf_deinit(&why);
    return err_trace(r);
}

static void conf_defaults(struct engine_state_conf *c)
{
    c->write_buffer_bytes = c->write_buffer_bytes > 0 ? c->write_buffer_bytes : 8u << 20;
    c->cache_bytes = c->cache_bytes > 0 ? c->cache_bytes : 8u << 20;
    c->space_min_bytes = c->space_min_bytes > 0 ? c->space_min_bytes : 16 * c->write_buffer_bytes;
    c->hold_bytes_max = c->hold_bytes_max > 0 ? c->hold_bytes_max : HOLD_BYTES_MAX;
    c->queue_bytes_max = c->queue_bytes_max > 0 ? c->queue_bytes_max : 64u << 20;
    c->drop_bytes_per_sec = c->drop_bytes_per_sec > 0 ? c->drop_bytes_per_sec : 16u << 20;
}

static void state_free(struct engine_state *s)
{
    if (s->table != NULL)
        s->table->ops->close(s->table);
    pthread_mutex_destroy(&s->mutex);
    pthread_cond_destroy(&s->cond);
    engine_merge_deinit(&s->merge);
    mem_free(s->done);
    mem_free(s->dir);
    mem_free(s);
}

int engine_state_open(const struct engine_state_conf *conf, struct engine_state **out)
{
    must(!conf->is_inline || (conf->dir == NULL && conf->hold_usec == 0));
    struct engine_state *s = mem_new(sizeof *s);
    s->conf = *conf;
    if (conf->dir != NULL)
        s->conf.dir = s->dir = mem_dup_text(conf->dir);
    conf_defaults(&s->conf);
    s->hold_bytes =
        s->conf.hold_bytes_max < HOLD_BYTES_FIRST ? s->conf.hold_bytes_max : HOLD_BYTES_FIRST;
    s->last = &s->first;
    s->has_drops = true;
    pthread_mutex_init(&s->mutex, NULL);
    pthread_condattr_t a;
    pthread_condattr_init(&a);
    pthread_condattr_setclock(&a, CLOCK_MONOTONIC);
    pthread_cond_init(&s->cond, &a);
    pthread_condattr_destroy(&a);
    int r = table_open(&s->conf, &s->table);
    if (r == 0)
        r = read_space_numbers(s);
    if (r == 0 && !conf->is_inline) {
        s->has_thread = true;
        r = -pthread_create(&s->thread, NULL, state_main, s);
    }
    if (r < 0) {
        state_free(s);
        return err_trace(r);
    }
    *out = s;
    return 0;
}

struct engine_state *engine_state_close(struct engine_state *s)
{
    if (s == NULL)
        return NULL;
    if (s->has_thread) {
        pthread_mutex_lock(&s->mutex);
        s->is_stopping = true;
        pthread_cond_signal(&s->cond);
        pthread_mutex_unlock(&s->mutex);
        pthread_join(s->thread, NULL);
    }
    s->has_drops = false;
    while (engine_state_step(s))
        s->has_drops = false;
    state_free(s);
    return NULL;
}

int engine_state_verify(const struct engine_state_conf *conf, struct buf *out_what)
{
    struct engine_table *t;
    int r = engine_level_open(conf, &t, out_what);
    if (r < 0)
        return err_trace(r);
    struct engine_cursor *c = t->ops->cursor(t, NULL);
    struct engine_row row;
    for (r = t->ops->seek(c, STR("\0"), false, &row); r == 0;)
        r = t->ops->step(c, false, &row);
    t->ops->cursor_free(c);
    t->ops->close(t);
    if (r < 0)
        buf_printf(out_what, "cannot read a row (errno %d)", -r);
    return r < 0 ? err_trace(r) : 0;
}

/* -- Reading */

struct span {
    struct buf lo, hi;
    size_t prefix; /* number of bytes at the start of a key that callers do not see */
};

/* Converts the bounds of a scan to complete keys of the table: [lo, hi). */
static struct span span_of(const struct engine_scan *scan)
{
    struct span s = {.prefix = scan->is_meta ? 1 : 9};
    engine_key_put(&s.lo, scan->is_meta ? TAG_META : TAG_DATA, scan->space, scan->from);
    if (!scan->is_meta)
        span_end(&s.hi, scan->space, scan->to);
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
}

static bool in_span(const struct span *s, struct str key)
{
    return str_cmp(key, buf_str(&s->lo)) >= 0 && str_cmp(key, buf_str(&s->hi)) < 0;
}

int engine_state_scan(struct engine_state *s, const struct engine_view *view,
                      const struct engine_scan *scan)
{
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
        struct str key = {row.key.p + span.prefix, row.key.n - span.prefix};
        if (is_limit_reached || !scan->row(scan->arg, key, row.value)) {
            r = ENGINE_STATE_E_MORE;
            break;
        }
        rows++;
        r = ops->step(c, scan->is_reverse, &row);
    }
    ops->cursor_free(c);
    span_deinit(&span);
    return r == ENGINE_STATE_E_NONE ? 0 : r;
}

uint64_t engine_state_file_bytes(struct engine_state *s, uint64_t space, struct str from,
                                 struct str to)
{
    const struct engine_table_ops *ops = s->table->ops;
    struct span span = span_of(&(struct engine_scan){.space = space, .from = from, .to = to});
    uint64_t n = ops->size != NULL ? ops->size(s->table, buf_str(&span.lo), buf_str(&span.hi)) : 0;
    span_deinit(&span);
    return n;
}

struct engine_view *engine_view_free(struct engine_state *s, struct engine_view *v)
{
    if (v == NULL)
        return NULL;
    s->table->ops->release(s->table, v->snap);
    return mem_free(v);
}

struct engine_iter {
    struct engine_state *s;
    struct engine_cursor *c;
    struct span span;
    bool is_started;
};

struct engine_iter *engine_iter_new(struct engine_state *s, const struct engine_view *view,
                                    uint64_t space, struct str from, struct str to)
{
    struct engine_iter *it = mem_new(sizeof *it);
    it->s = s;
    it->c = s->table->ops->cursor(s->table, view != NULL ? view->snap : NULL);
    it->span = span_of(&(struct engine_scan){.space = space, .from = from, .to = to});
    return it;
}

int engine_iter_next(struct engine_iter *it, struct str *out_key, struct str *out_value)
{
    const struct engine_table_ops *ops = it->s->table->ops;
    struct engine_row row;
    int r = it->is_started ? ops->step(it->c, false, &row)
                           : ops->seek(it->c, buf_str(&it->span.lo), false, &row);
    it->is_started = true;
    if (r != 0)
        return r;
    if (!in_span(&it->span, row.key))
        return ENGINE_STATE_E_NONE;
    *out_key = (struct str){row.key.p + it->span.prefix, row.key.n - it->span.prefix};
    *out_value = row.value;
    return 0;
}

struct engine_iter *engine_iter_free(struct engine_iter *it)
{
    if (it == NULL)
        return NULL;
    it->s->table->ops->cursor_free(it->c);
    span_deinit(&it->span);
    return mem_free(it);
}
