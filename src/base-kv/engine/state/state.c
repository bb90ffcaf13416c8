/* The applied state of a store: a queue of jobs, the thread that does them, and a table.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Jobs (batches, syncs, views) are done in the order of their submission. Consecutive batches
 * become one write (merge.c). Batches without an owner are held back for a moment. Between
 * jobs the thread removes rows of dropped spans, a few at a time and within a speed limit.
 *
 * S1 Batches are applied in order.
 * S3 A space number is used only once: numbers are reserved by a row that is written before any
 * batch that could use them.
 *
 * After an error of the table, nothing is written any more. */
#include <time.h>

#include "codec/cursor.h"
#include "engine/state/thread_priv.h"

/* size of held batches; limits memory, and the log that a restart replays */
#define HOLD_BYTES_MAX (16u << 20)
/* the same while a queue only fills or only drains, so that holding saves no writes */
#define HOLD_BYTES_ONE_WAY (1u << 20)
/* the same for large rows, so that those of a queue lie together in their value file */
#define HOLD_BYTES_VALUES (6u << 20)
#define HOLD_BYTES_FIRST (4u << 20)    /* before the first write */
#define COPY_BYTES (1u << 20)          /* bytes of copied rows in one write */
#define LAG_FREE_USEC (50 * USEC_MSEC) /* a shorter queue would let the thread run dry */
#define LAG_BYTES (8u << 20)
#define LAG_BYTES_FOR_READER (1u << 20)
#define SPACE_STEP 1024u      /* numbers reserved at a time */
#define SPACE_KEY "\x73space" /* TAG_STORE */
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
    usec_t queued_at;
    bool is_internal; /* no completion is posted */
    bool is_long;     /* of a view */
    struct engine_view *view;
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
    uint64_t bytes = j->batch != NULL ? engine_batch_bytes(j->batch) : 0;
    atomic_fetch_add_explicit(&s->queue_bytes, bytes, memory_order_relaxed);
    if (is_awaited(j))
        atomic_fetch_add(&s->awaited_count, 1);
    if (j->kind == JOB_VIEW)
        atomic_fetch_add(&s->view_count, 1);
    j->queued_at = s->has_thread ? engine_state_now() : 0;
    if (s->due_since == 0 && !may_hold(s))
        s->due_since = j->queued_at;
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

void engine_state_long_view(struct engine_state *s, void *owner, uint64_t tag)
{
    struct job *j = job_new(JOB_VIEW, NULL, owner, tag);
    j->is_long = true;
    enqueue(s, j);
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

void engine_state_skip_space(struct engine_state *s, uint64_t space)
{
    pthread_mutex_lock(&s->mutex);
    if (space >= s->space_end)
        reserve_spaces_locked(s, STR(SPACE_KEY), s->space_next = s->space_end = space + 1);
    if (space < s->bulk_end)
        reserve_spaces_locked(s, STR(BULK_KEY),
                              s->bulk_next = s->bulk_end = space - space % SPACE_STEP);
    pthread_mutex_unlock(&s->mutex);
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

void engine_state_cut(struct engine_state *s)
{
    struct job *j = job_new(JOB_CUT, NULL, NULL, 0);
    j->is_internal = true;
    enqueue(s, j);
}

uint64_t engine_state_new_provisional_space(struct engine_state *s)
{
    uint64_t space = engine_state_new_bulk_space(s);
    struct job *put = job_new(JOB_WRITE, engine_batch_new(), NULL, 0);
    put->is_internal = true;
    engine_batch_put_provisional(put->batch, space);
    enqueue(s, put);
    engine_state_cut(s);
    return space;
}

void engine_state_clear(struct engine_state *s)
{
    pthread_mutex_lock(&s->mutex);
    s->is_clearing = true;
    pthread_cond_signal(&s->cond);
    pthread_mutex_unlock(&s->mutex);
}

bool engine_state_is_halted(const struct engine_state *s)
{
    return s->is_halted;
}

bool engine_state_is_clearing(const struct engine_state *s)
{
    return s->is_clearing;
}

void engine_state_stop_waiting(struct engine_state *s)
{
    s->may_wait = false;
}

bool engine_state_is_full(const struct engine_state *s)
{
    usec_t until = atomic_load_explicit(&s->table_full_until, memory_order_relaxed);
    return atomic_load_explicit(&s->is_full, memory_order_relaxed) ||
           (until > 0 && engine_state_now() < until);
}

/* The fill level of the queue. LevelDB delays the thread while it has too many files to merge, and the
 * queue then grows. So the backpressure ends with that delay. */
int engine_state_backpressure(const struct engine_state *s)
{
    int error = atomic_load_explicit(&s->error, memory_order_relaxed);
    if (error < 0)
        return error;
    uint64_t n = atomic_load_explicit(&s->queue_bytes, memory_order_relaxed);
    uint64_t held = s->conf.hold_usec > 0 ? s->conf.hold_bytes_max : 0;
    uint64_t queue = (n > held ? n - held : 0) * 100 / s->conf.queue_bytes_max;
    return queue > 100 ? 100 : (int)queue;
}

usec_t engine_state_lag(const struct engine_state *s)
{
    usec_t since = s->due_since;
    usec_t age = since ? usec_until(since + LAG_FREE_USEC, engine_state_now()) : 0;

    /* A reader also waits for the rows that were held, and some megabytes of tiny ones take half a second. */
    if (s->view_count > 0)
        return s->table_lag +
               age * usec_min(s->queue_bytes, LAG_BYTES_FOR_READER) / LAG_BYTES_FOR_READER;

    /* One long sync with few rows behind it is no overload. */
    return s->table_lag +
           age * usec_min(usec_until(s->hold_bytes, s->queue_bytes), LAG_BYTES) / LAG_BYTES;
}

/* -- The work */

void engine_state_fail(struct engine_state *s, int error)
{
    if (s->is_clearing)
        return;
    /* A disk that has failed as a whole looks like damage to its readers. */
    if (error == -EBADMSG && s->may_wait &&
        (s->conf.dir == NULL || s->conf.fs.ops->dirsync(s->conf.fs.arg, s->conf.dir) == 0)) {
        engine_state_set_damaged(s, "its files cannot be compacted");
        s->is_halted = true;
        return;
    }
    if (atomic_exchange(&s->error, error) < 0)
        return;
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
        bytes += j->batch != NULL ? engine_batch_bytes(j->batch) : 0;
        if (is_awaited(j))
            atomic_fetch_sub(&s->awaited_count, 1);
        if (j->kind == JOB_VIEW)
            atomic_fetch_sub(&s->view_count, 1);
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
static void adapt_hold_bytes(struct engine_state *s, uint64_t merged_bytes)
{
    const struct engine_merge *m = &s->merge;
    bool is_one_way = m->put_count / 8 >= m->del_count || m->del_count / 8 >= m->put_count;
    bool is_large =
        merged_bytes > (m->put_count + m->del_count) * engine_value_bytes_min(&s->conf) / 2;
    uint64_t one_way =
        is_large && engine_has_value_files(&s->conf) ? HOLD_BYTES_VALUES : HOLD_BYTES_ONE_WAY;
    uint64_t bytes = is_one_way ? one_way : 2 * atomic_load(&s->hold_bytes);
    atomic_store(&s->hold_bytes, bytes < s->conf.hold_bytes_max ? bytes : s->conf.hold_bytes_max);
}

/* Writes the first job and the batches that follow it at once. Without a thread, each batch is a
 * write of its own, so that a simulated crash can happen between any two. */
static int write_waiting_batches(struct engine_state *s, size_t *out_count)
{
    uint64_t bytes = 0, bytes_max = atomic_load(&s->hold_bytes);
    size_t n = 0;
    for (struct job *j = s->waiting; j != NULL && j->kind == JOB_WRITE; j = j->next) {
        if (n > 0 && (s->conf.is_inline || bytes + engine_batch_bytes(j->batch) > bytes_max))
            break;
        bytes += engine_batch_bytes(j->batch);
        engine_merge_add(&s->merge, j->batch);
        n++;
    }
    *out_count = n;
    adapt_hold_bytes(s, bytes);
    int r = write_merged(s);
    s->has_drops = true; /* the batches may have dropped a span */
    return r;
}

int engine_state_write_now(struct engine_state *s, struct engine_batch *b)
{
    engine_merge_add(&s->merge, b);
    int r = write_merged(s);
    b->ops.n = 0;
    return r;
}

/* Links the row, or else adds its copy to the batch. Returns 0, ENGINE_STATE_E_NONE or -errno. */
static int copy_row(struct engine_table *table, struct str from, struct str to,
                    struct engine_batch *b)
{
    int r = ENGINE_STATE_E_NONE;
    if (table->ops->link != NULL)
        r = table->ops->link(table, from, to);
    if (r != ENGINE_STATE_E_NONE)
        return r;

    struct buf value = {0};
    r = table->ops->get(table, from, &value);
    if (r == 0)
        engine_batch_put_raw(b, to, buf_str(&value));
    buf_deinit(&value);
    return r;
}

/* Makes the copies of engine_state_copy. Missing rows are skipped. */
static int copy_rows(struct engine_state *s, const struct engine_batch *list)
{
    struct engine_batch *b = engine_batch_new();
    struct engine_change c;
    int r = 0;
    for (size_t at = 0; r == 0 && engine_batch_next(list, &at, &c);) {
        r = copy_row(s->table, c.value, c.key, b);
        r = r == ENGINE_STATE_E_NONE ? 0 : r;
        if (r == 0 && engine_holes_have_key(s, c.value, NULL) &&
            !engine_holes_save_keys(s, c.key, c.key, "a split has copied a damaged row"))
            r = -EBADMSG;
        if (r == 0 && b->ops.n >= COPY_BYTES)
            r = engine_state_write_now(s, b);
    }
    if (r == 0)
        r = engine_state_write_now(s, b);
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

/* Stops before the disk is full: LevelDB would otherwise wait with the lock that readers need. */
static bool check_disk_space(struct engine_state *s)
{
    if (s->conf.dir == NULL || !s->may_wait)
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
    if (j == NULL || (may_hold(s) && !s->is_stopping && engine_state_now() < s->held_until)) {
        s->due_since = 0;
        return false;
    }
    if (s->has_thread)
        s->due_since = s->due_since ? usec_max(s->due_since, j->queued_at) : engine_state_now();
    if (j->kind != JOB_VIEW && atomic_load(&s->error) == 0 && !check_disk_space(s))
        return false;
    if (s->is_halted && s->may_wait)
        return false;
    size_t n = 1;
    int r = s->is_halted ? -EBADMSG : atomic_load(&s->error);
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
        j->view->snap =
            engine_state_table_hold(s) ? s->table->ops->snap(s->table, j->is_long) : NULL;
    }
    if (r < 0)
        engine_state_fail(s, r);
    if (r == 0 || s->error < 0)
        complete_jobs(s, n, r);
    return true;
}

static void take_queued_jobs(struct engine_state *s)
{
    struct job **end = &s->waiting;
    while (*end != NULL)
        end = &(*end)->next;
    if (s->waiting == NULL && s->conf.hold_usec > 0)
        s->held_until = engine_state_now() + s->conf.hold_usec;
    pthread_mutex_lock(&s->mutex);
    *end = s->first;
    s->first = NULL;
    s->last = &s->first;
    pthread_mutex_unlock(&s->mutex);
}

/* Does engine_state_clear. False: it waits for a reader or for disk space. */
static bool clear(struct engine_state *s)
{
    while (s->waiting != NULL) {
        if (s->waiting->kind == JOB_VIEW)
            s->waiting->view = mem_new(sizeof *s->waiting->view);
        complete_jobs(s, 1, 0);
    }
    if (s->is_stopping || s->reader_count > 0 || engine_state_table_replace(s) < 0)
        return false;
    pthread_mutex_lock(&s->mutex);
    s->cleared_from = s->bulk_next;
    s->cleared_to = s->space_next;
    reserve_spaces_locked(s, STR(SPACE_KEY), s->space_end);
    reserve_spaces_locked(s, STR(BULK_KEY), s->bulk_end);
    pthread_mutex_unlock(&s->mutex);
    engine_holes_clear(s);
    s->is_damaged = s->is_halted = s->is_unopened = false;
    s->is_clearing = false;
    return true;
}

static bool may_drop(const struct engine_state *s)
{
    return s->has_drops && !s->is_damaged && !s->is_stopping && s->error == 0;
}

/* Runs one job, and removes some dropped rows, so that a steady load does not keep them on the
 * disk. */
bool engine_state_step(struct engine_state *s)
{
    bool is_clearing = s->is_clearing;
    take_queued_jobs(s);
    if (is_clearing)
        return clear(s);
    bool did_job = run_next_job(s);
    if (did_job && s->conf.is_inline)
        return true;
    return (may_drop(s) && engine_state_drop_step(s)) || did_job;
}

/* The next time at which the thread has work; 0: now. */
static usec_t next_work_at(const struct engine_state *s, usec_t retry_at)
{
    usec_t drop_at = may_drop(s) ? s->drop_at : USEC_NEVER;
    if (s->is_clearing)
        return retry_at;
    if (s->waiting == NULL)
        return s->first != NULL ? 0 : drop_at;
    if (s->is_full || s->is_halted)
        return usec_min(retry_at, drop_at);
    return may_hold(s) ? usec_min(s->held_until, drop_at) : 0;
}

/* False when the thread must end. */
static bool wait_for_work(struct engine_state *s)
{
    usec_t retry_at = engine_state_now() + FULL_RETRY;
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
    int r = s->table->ops->get(s->table, key, &v);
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

static void conf_defaults(struct engine_state_conf *c)
{
    c->write_buffer_bytes = c->write_buffer_bytes > 0 ? c->write_buffer_bytes : 8u << 20;
    c->cache_bytes = c->cache_bytes > 0 ? c->cache_bytes : 8u << 20;
    c->space_min_bytes = c->space_min_bytes > 0 ? c->space_min_bytes : 4 * c->write_buffer_bytes;
    c->hold_bytes_max = c->hold_bytes_max > 0 ? c->hold_bytes_max : HOLD_BYTES_MAX;
    c->queue_bytes_max = c->queue_bytes_max > 0 ? c->queue_bytes_max : 64u << 20;
    c->calm_usec = c->calm_usec > 0 ? c->calm_usec : 5 * USEC_SEC;
    c->drop_bytes_per_sec = c->drop_bytes_per_sec > 0 ? c->drop_bytes_per_sec : 256u << 20;
}

static void state_free(struct engine_state *s)
{
    if (s->table != NULL)
        s->table->ops->close(s->table);
    pthread_mutex_destroy(&s->mutex);
    pthread_mutex_destroy(&s->holes.file_mutex);
    buf_deinit(&s->holes.list);
    pthread_cond_destroy(&s->cond);
    engine_merge_deinit(&s->merge);
    buf_deinit(&s->drop_record);
    buf_deinit(&s->drop_next);
    mem_free(s->done);
    mem_free(s->dir);
    mem_free(s);
}

static int open_rows(struct engine_state *s)
{
    int r = engine_holes_load(s);
    if (r == 0)
        r = engine_state_table_open(s);
    if (r == 0)
        engine_holes_drop_mended(s);
    if (r == 0)
        r = read_space_numbers(s);
    if (r == 0)
        r = engine_state_end_provisional(s, /*should_drop=*/true);
    if (r != -EBADMSG || !s->conf.may_be_damaged)
        return err_trace(r);
    engine_state_set_damaged(s, "its first rows cannot be read");
    s->is_halted = s->is_unopened = true;
    s->space_next = s->space_end = s->bulk_next = s->bulk_end = SPACE_FIRST;
    return 0;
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
    pthread_mutex_init(&s->holes.file_mutex, NULL);
    engine_cond_init(&s->cond);
    int r = open_rows(s);
    s->may_wait = true;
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
    engine_state_stop_waiting(s);
    pthread_mutex_lock(&s->mutex);
    s->is_stopping = true;
    pthread_cond_signal(&s->cond);
    pthread_mutex_unlock(&s->mutex);
    if (s->has_thread)
        pthread_join(s->thread, NULL);
    while (engine_state_step(s))
        ;
    state_free(s);
    return NULL;
}
