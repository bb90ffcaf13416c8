/* The writer thread: takes batches from the queue, writes them with one pwritev and one fdatasync,
 * and posts their completions.
 * SPDX-License-Identifier: Apache-2.0
 *
 * While the writer waits for the disk, new batches gather in the queue. So batches of a busy log
 * share an fdatasync, and a batch of an idle log is written at once. There is no timer.
 *
 * L3 A completion is posted after the fdatasync that covers it, in the order of submission.
 * L5 A poisoned log never writes again.
 *
 * On a full disk the batches wait in order until there is space. */
#include <errno.h>
#include <sched.h>
#include <time.h>

#include "base/err.h"
#include "base/mem.h"
#include "engine/log/log_priv.h"

#define FULL_RETRY_NSEC 100000000 /* interval between two attempts on a full disk */

/* The size of a frame with these batches, including padding, and its number of records. */
static uint64_t frame_bytes(const struct engine_log_batch *first, size_t count, size_t *out_records)
{
    uint64_t n = FRAME_HEAD;
    size_t records = 0;
    for (const struct engine_log_batch *b = first; count > 0; b = b->next, count--) {
        n += engine_log_batch_bytes(b);
        records += b->rec_count;
    }
    *out_records = records;
    return (n + FRAME_ALIGN - 1) / FRAME_ALIGN * FRAME_ALIGN;
}

/* Puts head, table, bodies and padding into log->iov. Returns the number of elements. */
static int build_frame_iov(struct engine_log *log, const struct engine_segment *s,
                           const struct engine_log_batch *first, size_t count, size_t records)
{
    static const uint8_t pad[FRAME_ALIGN];
    log->rec = mem_grow(log->rec, &log->rec_cap, records + 1, sizeof *log->rec);
    log->iov = mem_grow(log->iov, &log->iov_cap, count + 2 * records + 2, sizeof *log->iov);
    size_t n = 0, iovs = 1, bytes = FRAME_HEAD + records * FRAME_RECORD;
    log->scratch.n = 0;
    uint8_t *head = buf_reserve(&log->scratch, bytes);
    for (const struct engine_log_batch *b = first; count > 0; b = b->next, count--) {
        size_t at = 0, listed = 0;
        for (size_t i = 0; i < b->rec_count; i++, n++) {
            log->rec[n] = b->rec[i];
            log->rec[n].p = b->body.p + at;
            at += b->rec[i].len;
            if (b->rec[i].tail == NULL)
                continue;

            struct str data = b->rec[i].tail->entry.data;
            log->iov[iovs++] = (struct iovec){b->body.p + listed, at - listed};
            log->iov[iovs++] = (struct iovec){(void *)(uintptr_t)data.p, data.n};
            listed = at;
        }
        if (listed < b->body.n)
            log->iov[iovs++] = (struct iovec){b->body.p + listed, b->body.n - listed};
        bytes += b->body.n + b->tail_bytes;
    }
    engine_frame_encode(s->seed, log->frame_number + 1, log->synced, log->rec, n, head);
    log->iov[0] = (struct iovec){head, FRAME_HEAD + records * FRAME_RECORD};
    if (bytes % FRAME_ALIGN != 0)
        log->iov[iovs++] =
            (struct iovec){(void *)(uintptr_t)pad, FRAME_ALIGN - bytes % FRAME_ALIGN};
    return (int)iovs;
}

/* Makes written batches visible to readers: applies their records to the index. */
static void publish_batches(struct engine_log *log, struct engine_log_batch *first, size_t count,
                            size_t records, uint64_t len)
{
    pthread_mutex_lock(&log->index_mutex);
    struct engine_segment *s = &log->segment[log->segment_count - 1];
    uint64_t at = s->used + FRAME_HEAD + records * FRAME_RECORD;
    s->frames_end = s->used += len;
    for (struct engine_log_batch *b = first; count > 0; b = b->next, count--) {
        const uint8_t *body = b->body.p;
        for (const struct engine_frame_record *r = b->rec; r < b->rec + b->rec_count; r++) {
            struct engine_record_location where = {s->number, (uint32_t)at, false,
                                                   log->frame_number};
            int bad;
            if (r->tail != NULL) {
                where.at += r->len;
                bad = engine_index_apply_tail(log, &where, r->group, r->tail);
                at += r->tail->entry.data.n;
            } else {
                bad = engine_index_apply(log, &where, r->group, str_view(body, r->len));
            }
            must(bad ==
                 0); /* fails when the owner of the group contradicts its own earlier records */

            body += r->len;
            at += r->len;
        }
        log->stats.batches += !b->is_internal;
    }
    log->stats.writes++;
    log->stats.written_bytes += len;
    pthread_mutex_unlock(&log->index_mutex);
}

/* Writes one frame at the end of the current segment, which must have space for it. The frame is
 * not visible to readers yet. */
static int write_frame(struct engine_log *log, const struct engine_log_batch *first, size_t count,
                       size_t records)
{
    struct engine_segment *s = &log->segment[log->segment_count - 1];
    int iovs = build_frame_iov(log, s, first, count, records);
    int r = log->conf.fs.ops->pwritev(s->f, log->iov, iovs, s->used);
    if (r < 0)
        return r == -EDQUOT ? -ENOSPC : err_trace(r);
    log->frame_number++;
    return 0;
}

int engine_writer_next_segment(struct engine_log *log, uint64_t len)
{
    struct engine_log_batch *group_list = engine_log_batch_new();
    group_list->is_internal = true;
    engine_log_put_group_list(group_list, log);
    size_t records;
    uint64_t list_len = frame_bytes(group_list, 1, &records);
    int r = engine_segment_start_next(log, len + list_len);
    if (r == 0) {
        r = write_frame(log, group_list, 1, records);
        if (r == 0)
            publish_batches(log, group_list, 1, records, list_len);
        else if (r == -ENOSPC)
            r = -EIO; /* the space was reserved, so this is another error */
    }
    engine_log_batch_free(group_list);
    return err_trace(r);
}

/* Writes the batches as one frame, in a new segment if necessary, and makes them visible to
 * readers. */
int engine_writer_write(struct engine_log *log, struct engine_log_batch *first, size_t batch_count,
                        bool is_synced)
{
    size_t records;
    uint64_t len = frame_bytes(first, batch_count, &records);
    const struct engine_segment *s =
        log->segment_count > 0 ? &log->segment[log->segment_count - 1] : NULL;
    int r = 0;
    if (s == NULL || s->used + len > s->size)
        r = engine_writer_next_segment(log, len);
    if (r == 0)
        r = write_frame(log, first, batch_count, records);
    if (r < 0)
        return r == -ENOSPC ? r : err_trace(r);
    if (is_synced)
        r = engine_segment_sync(log);
    if (r < 0)
        return err_trace(r);
    publish_batches(log, first, batch_count, records, len);
    return 0;
}

/* Removes the first n waiting batches and posts their completions. */
static void complete_batches(struct engine_log *log, size_t n, int result)
{
    log->done = mem_grow(log->done, &log->done_cap, n + 1, sizeof *log->done);
    uint64_t bytes = 0;
    for (size_t i = 0; i < n; i++) {
        struct engine_log_batch *b = log->waiting;
        log->waiting = b->next;
        log->done[i] = (struct engine_log_done){b->owner, b->tag, result};
        bytes += b->queue_bytes;
        engine_log_batch_free(b);
    }
    atomic_fetch_sub_explicit(&log->queue_bytes, bytes, memory_order_relaxed);
    if (n > 0 && log->conf.done != NULL)
        log->conf.done(log->conf.arg, log->done, n);
}

static size_t waiting_count(const struct engine_log *log)
{
    size_t n = 0;
    for (const struct engine_log_batch *b = log->waiting; b != NULL; b = b->next)
        n++;
    return n;
}

/* Sets log->state (0, ENGINE_LOG_E_FULL or -errno) and logs the change. An error is final. */
static void set_log_state(struct engine_log *log, int state)
{
    int old = atomic_load(&log->state);
    if (old == state || old < 0)
        return;
    atomic_store(&log->state, state);
    if (state < 0)
        log_line(log->conf.log, LOG_LEVEL_ERROR, "engine.log.poisoned",
                 "the Raft log in %s failed (errno %d); this node must stop", log->conf.dir,
                 -state);
    else if (state == ENGINE_LOG_E_FULL)
        log_line(log->conf.log, LOG_LEVEL_ERROR, "engine.log.full",
                 "no disk space left for the Raft log in %s; writes wait for space", log->conf.dir);
    else
        log_line(log->conf.log, LOG_LEVEL_NOTICE, "engine.log.space",
                 "there is space again for the Raft log in %s", log->conf.dir);
}

/* Moves the batches of the queue to the end of the waiting list. */
static void drain_queue(struct engine_log *log)
{
    struct engine_log_batch **end = &log->waiting;
    while (*end != NULL)
        end = &(*end)->next;
    pthread_mutex_lock(&log->queue_mutex);
    *end = log->queue_first;
    log->queue_first = NULL;
    log->queue_last = &log->queue_first;
    pthread_mutex_unlock(&log->queue_mutex);
}

/* Writes one frame with as many waiting batches as fit. True when a batch was completed. */
static bool write_waiting_batches(struct engine_log *log)
{
    if (log->waiting == NULL)
        return false;
    if (atomic_load(&log->state) < 0) {
        complete_batches(log, waiting_count(log), atomic_load(&log->state));
        return true;
    }
    size_t n = 0;
    uint64_t bytes = 0, frame_max = log->conf.segment_bytes / 4;
    bool is_synced = false;
    frame_max = frame_max < FRAME_BODY_MAX ? frame_max : FRAME_BODY_MAX;
    for (const struct engine_log_batch *b = log->waiting; b != NULL; b = b->next, n++) {
        if (n > 0 && bytes + engine_log_batch_bytes(b) > frame_max)
            break;
        bytes += engine_log_batch_bytes(b);
        is_synced = is_synced || b->is_synced;
    }
    log->is_repairable = false;
    int r = engine_writer_write(log, log->waiting, n, is_synced);
    if (r == -ENOSPC) {
        set_log_state(log, ENGINE_LOG_E_FULL);
        return false;
    }
    if (r < 0)
        set_log_state(log, r);
    else if (!is_synced)
        atomic_store(&log->has_unsynced_batches, true);
    complete_batches(log, r < 0 ? waiting_count(log) : n, r);
    return true;
}

/* Answers the calls of engine_log_sync that were made before this call. */
static void answer_syncs(struct engine_log *log)
{
    pthread_mutex_lock(&log->queue_mutex);
    uint64_t requested = log->sync_requested;
    bool has_requests = requested != log->sync_done;
    pthread_mutex_unlock(&log->queue_mutex);
    if (!has_requests)
        return;
    int r = atomic_load(&log->state) < 0 ? 0 : engine_segment_sync(log);
    if (r < 0)
        set_log_state(log, r);
    pthread_mutex_lock(&log->queue_mutex);
    log->sync_done = requested;
    pthread_cond_broadcast(&log->sync_cond);
    pthread_mutex_unlock(&log->queue_mutex);
}

/* Asks the writer to sync, and waits for it. A log without a thread syncs here. */
int engine_log_sync(struct engine_log *log)
{
    if (!atomic_load(&log->has_unsynced_batches))
        return 0;
    pthread_mutex_lock(&log->queue_mutex);
    uint64_t ticket = ++log->sync_requested;
    pthread_cond_signal(&log->queue_cond);
    while (log->has_thread && log->sync_done < ticket)
        pthread_cond_wait(&log->sync_cond, &log->queue_mutex);
    pthread_mutex_unlock(&log->queue_mutex);
    if (!log->has_thread)
        answer_syncs(log);
    int state = atomic_load(&log->state);
    return state < 0 ? state : 0;
}

/* One turn of the writer: writes a frame, answers sync requests, collects garbage if no batch
 * waits, and keeps a spare file ready. True when it did something. */
bool engine_log_step(struct engine_log *log)
{
    drain_queue(log);
    bool did_work = write_waiting_batches(log);
    answer_syncs(log);
    if (atomic_load(&log->state) < 0 || (!did_work && log->waiting != NULL))
        return did_work;
    bool may_move = !log->is_repairable || log->retire_end != 0;
    int r = log->waiting == NULL && may_move ? engine_log_gc_step(log) : 0;
    if (r < 0 && r != -ENOSPC) {
        set_log_state(log, r);
        return did_work;
    }
    int spare_result = log->spares == 0 ? engine_segment_ensure_spare(log) : 0;
    if (spare_result < 0 && spare_result != -ENOSPC)
        set_log_state(log, spare_result);
    else
        set_log_state(log, spare_result < 0 || r < 0 ? ENGINE_LOG_E_FULL : 0);
    return did_work || r > 0;
}

/* Waits for work. False when the thread must end. */
static bool wait_for_work(struct engine_log *log)
{
    pthread_mutex_lock(&log->queue_mutex);
    bool is_full = atomic_load(&log->state) == ENGINE_LOG_E_FULL;
    if (is_full && !log->is_stopping) {
        struct timespec t;
        clock_gettime(CLOCK_MONOTONIC, &t);
        t.tv_nsec += FULL_RETRY_NSEC;
        t.tv_sec += t.tv_nsec / 1000000000;
        t.tv_nsec %= 1000000000;
        (void)pthread_cond_timedwait(&log->queue_cond, &log->queue_mutex, &t);
    }
    while (!is_full && log->queue_first == NULL && !log->is_stopping &&
           log->sync_requested == log->sync_done)
        pthread_cond_wait(&log->queue_cond, &log->queue_mutex);
    bool keep_running = !log->is_stopping || log->queue_first != NULL;
    pthread_mutex_unlock(&log->queue_mutex);
    return keep_running;
}

/* Uses the normal scheduling policy even when the other threads are batch threads. The writer needs
 * little processor time, but all other threads wait for it, so it must run as soon as the disk has
 * answered. */
static void leave_batch_scheduling(void)
{
    struct sched_param param = {0};
    if (sched_getscheduler(0) == SCHED_BATCH)
        (void)sched_setscheduler(0, SCHED_OTHER, &param);
}

static void *writer_main(void *arg)
{
    struct engine_log *log = arg;
    pthread_setname_np(pthread_self(), "raft-log");
    leave_batch_scheduling();
    do
        while (engine_log_step(log))
            ;
    while (wait_for_work(log));
    return NULL;
}

int engine_writer_start(struct engine_log *log)
{
    if (log->conf.is_inline)
        return 0;
    int r = pthread_create(&log->thread, NULL, writer_main, log);
    log->has_thread = r == 0;
    return err_trace(-r);
}

/* Stops the thread and writes the remaining batches. Then marks the log as cleanly closed, unless
 * it has failed or the operator can still repair it. */
void engine_writer_stop(struct engine_log *log)
{
    if (log->has_thread) {
        pthread_mutex_lock(&log->queue_mutex);
        log->is_stopping = true;
        pthread_cond_signal(&log->queue_cond);
        pthread_mutex_unlock(&log->queue_mutex);
        pthread_join(log->thread, NULL);
    }
    drain_queue(log);
    while (log->waiting != NULL && write_waiting_batches(log))
        ;
    if (log->waiting != NULL)
        complete_batches(log, waiting_count(log), -ENOSPC);
    if (atomic_load(&log->state) < 0 || log->is_repairable)
        return;
    struct engine_log_batch *end = engine_log_batch_new();
    end->is_internal = true;
    engine_log_put_group_list(end, log);
    engine_log_put_record(end, GROUP_LOG, &(struct engine_record){.kind = RECORD_CLOSE});
    /* Sync first, so that the last frame names all earlier frames as synced. */
    int r = engine_segment_sync(log);
    if (r == 0)
        r = engine_writer_write(log, end, 1, true);
    if (r < 0 && r != -ENOSPC)
        set_log_state(log, r);
    engine_log_batch_free(end);
}

void engine_log_submit(struct engine_log *log, struct engine_log_batch *b, bool is_synced,
                       void *owner, uint64_t tag)
{
    b->next = NULL;
    b->is_synced = is_synced;
    b->owner = owner;
    b->tag = tag;
    b->queue_bytes = engine_log_batch_bytes(b);
    atomic_fetch_add_explicit(&log->queue_bytes, b->queue_bytes, memory_order_relaxed);
    pthread_mutex_lock(&log->queue_mutex);
    bool was_empty = log->queue_first == NULL;
    *log->queue_last = b;
    log->queue_last = &b->next;
    pthread_mutex_unlock(&log->queue_mutex);
    /* The writer may run at once, and must not find the mutex locked. */
    if (was_empty && log->has_thread)
        pthread_cond_signal(&log->queue_cond);
}
