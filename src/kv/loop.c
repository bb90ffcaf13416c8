/* The work of kv at the end of each loop turn, and completions of disk writes.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. At the end of a turn, work is passed on in this order: calls to their ranges, proposals to
 * raft, one batch to the log, rows to the engine, one frame to each peer, answers to callers.
 * 2. If the log cannot be written, the process ends, because the node can no longer keep its
 * promises to the Raft groups (engine/log.h).
 * 3. Log writes complete in the order of submission. Therefore the largest tag covers all earlier
 * ones. */
#include <unistd.h>

#include "kv/meta_priv.h"
#include "kv/peer_priv.h"
#include "kv/replica_priv.h"
#include "net/pace.h"

static void on_turn_end(void *arg);
static void on_log_written(struct net_loop *here, struct net_message *message);

static void on_turn_timer(void *arg, usec_t now)
{
    (void)now;
    kv_loop_wake(arg);
}

int kv_loop_init(struct kv_loop *l, struct kv *kv, unsigned index)
{
    l->kv = kv;
    l->index = index;
    l->net = kv->conf.loop[index];
    l->cluster_view = kv->conf.cluster_view ? kv->conf.cluster_view[index] : NULL;
    l->link = l->cluster_view ? cluster_view_link(l->cluster_view) : NULL;
    rng_init(&l->rng, hash_u64(kv->conf.seed + index));
    l->incarnation = rng_u64(&l->rng) | 1;
    struct list *heads[] = {&l->replicas,   &l->turn.proposing, &l->turn.written, &l->turn.closed,
                            &l->state_jobs, &l->turn.scans,     &l->peers};
    for (size_t i = 0; i < countof(heads); i++)
        list_init(heads[i]);
    net_defer_init(&l->turn.end, on_turn_end, l);
    net_defer_init(&l->turn.gathered, on_turn_end, l);
    net_timer_init(&l->turn.timer, on_turn_timer, l);
    l->log.done = mem_new(sizeof *l->log.done);
    l->log.done->loop = l;
    return 0;
}

void kv_loop_deinit(struct kv_loop *l)
{
    net_defer_del(&l->turn.end);
    net_defer_del(&l->turn.gathered);
    net_timer_del(l->net, &l->turn.timer);
    if (l->log.done && atomic_load_explicit(&l->log.done->is_posted, memory_order_acquire))
        l->log.done->loop = NULL; /* the stopped loop still has the message in its queue */
    else
        mem_free(l->log.done);
    raft_out_deinit(&l->step.out);
    mem_free(l->step.messages.entry);
    range_out_deinit(&l->step.machine_out);
    buf_deinit(&l->scratch);
    l->log.batch = engine_log_batch_free(l->log.batch);
    l->log.wait = mem_free(l->log.wait);
    l->log.submitted = mem_free(l->log.submitted);
    map_deinit(&l->replica);
}

/* Makes sure that on_turn_end runs at the end of this turn. */
void kv_loop_wake(struct kv_loop *l)
{
    net_loop_defer(l->net, &l->turn.end);
}

usec_t kv_loop_now(const struct kv_loop *l)
{
    return net_loop_now(l->net);
}

usec_t kv_loop_input_now(const struct kv_loop *l)
{
    return net_loop_input_now(l->net);
}

uint64_t kv_loop_hlc(struct kv_loop *l)
{
    return hlc_now(&l->hlc, net_loop_time(l->net));
}

/* --- the log */

/* Returns the log batch of this turn, which all replicas of the loop share. One caller with
 * needs_sync makes the whole batch sync. */
struct engine_log_batch *kv_loop_log_batch(struct kv_loop *l, bool needs_sync)
{
    if (!l->log.batch)
        l->log.batch = engine_log_batch_new();
    l->log.needs_sync = l->log.needs_sync || needs_sync;
    kv_loop_wake(l);
    return l->log.batch;
}

/* Arranges that the replica gets RAFT_EV_PERSISTED with seq when this turn's log batch is
 * written. */
void kv_loop_log_wait(struct kv_loop *l, struct kv_replica *r, uint64_t seq)
{
    l->log.wait =
        mem_grow(l->log.wait, &l->log.wait_cap, l->log.wait_count + 1, sizeof *l->log.wait);
    l->log.wait[l->log.wait_count++] = (struct kv_log_wait){r, seq, 0};
    r->life.ref_count++;
}

/* Appends to the ring of submitted writes. Its capacity is a power of two, and doubles when it is
 * full. */
static void push_submitted_wait(struct kv_loop *l, struct kv_log_wait w)
{
    if (l->log.submitted_count == l->log.submitted_cap) {
        size_t old = l->log.submitted_cap, cap = old ? old * 2 : 64;
        struct kv_log_wait *grown = mem_alloc(cap * sizeof *grown);
        for (size_t i = 0; i < old; i++)
            grown[i] = l->log.submitted[(l->log.submitted_head + i) & (old - 1)];
        mem_free(l->log.submitted);
        l->log.submitted = grown;
        l->log.submitted_cap = cap;
        l->log.submitted_head = 0;
    }
    l->log.submitted[(l->log.submitted_head + l->log.submitted_count++) &
                     (l->log.submitted_cap - 1)] = w;
}

/* Submits the log writes of this turn as one batch. */
static void flush_log(struct kv_loop *l)
{
    if (!l->log.batch)
        return;
    struct engine_log_batch *b = l->log.batch;
    bool needs_sync = l->log.needs_sync;
    uint64_t tag = ++l->log.tag;
    l->log.batch = NULL;
    l->log.needs_sync = false;
    for (size_t i = 0; i < l->log.wait_count; i++) {
        struct kv_log_wait w = l->log.wait[i];
        w.tag = tag;
        push_submitted_wait(l, w);
    }
    l->log.wait_count = 0;
    engine_log_submit(l->kv->log, b, needs_sync, l, tag);
}

/* Called by the log's thread. The loop gets at most one message at a time, with the largest
 * finished tag. */
void kv_log_done(void *arg, const struct engine_log_done *done, size_t count)
{
    struct kv *kv = arg;
    for (size_t i = 0; i < count; i++) {
        if (done[i].result < 0 && !kv->is_stopping) {
            log_line(kv->conf.log, LOG_LEVEL_ERROR, "kv.log.failed",
                     "the Raft log cannot be written (error %d). This node stops; the other nodes "
                     "continue",
                     -done[i].result);
            must(done[i].result == 0);
        }
        struct kv_loop *l = done[i].owner;
        if (!l || kv->is_stopping)
            continue;
        atomic_store_explicit(&l->log.done->tag, done[i].tag, memory_order_release);
        if (!atomic_exchange_explicit(&l->log.done->is_posted, true, memory_order_acq_rel))
            net_loop_post(NULL, l->net, &l->log.done->message, on_log_written);
    }
}

/* Tells raft about finished log writes: one event for each replica, with its highest sequence
 * number. */
static void on_log_written(struct net_loop *here, struct net_message *message)
{
    struct kv_log_message *m = container_of(message, struct kv_log_message, message);
    struct kv_loop *l = m->loop;
    struct list ready;
    (void)here;
    if (!l) { /* kv was freed */
        mem_free(m);
        return;
    }
    list_init(&ready);
    /* After a plain store, the tag could be read first: a newer one would then get no message. */
    (void)atomic_exchange_explicit(&m->is_posted, false, memory_order_acq_rel);
    uint64_t tag = atomic_load_explicit(&m->tag, memory_order_acquire);
    while (l->log.submitted_count > 0 && l->log.submitted[l->log.submitted_head].tag <= tag) {
        struct kv_log_wait w = l->log.submitted[l->log.submitted_head];
        l->log.submitted_head = (l->log.submitted_head + 1) & (l->log.submitted_cap - 1);
        l->log.submitted_count--;
        w.replica->log.persisted = w.seq;
        list_del(&w.replica->log.persisted_link);
        list_push_back(&ready, &w.replica->log.persisted_link);
        w.replica->life.ref_count--;
    }
    list_pop_each (r, &ready, struct kv_replica, log.persisted_link) {
        if (r->life.is_closed)
            kv_replica_reap(r);
        else
            kv_replica_step(
                r, &(struct raft_event){.kind = RAFT_EV_PERSISTED, .seq = r->log.persisted});
    }
}

/* --- the rows */

/* Registers a job with its loop, so that a shutdown can wait for it. */
static void job_begin(struct kv_store *s, struct kv_state_job *job)
{
    job->store = s;
    job->view = NULL;
    atomic_store_explicit(&job->is_done, false, memory_order_relaxed);
    list_init(&job->link);
    list_push_back(&job->loop->state_jobs, &job->link);
}

void kv_state_view(struct kv_store *s, struct kv_state_job *job)
{
    job_begin(s, job);
    engine_state_view(s->state, job, /*tag=*/0);
}

void kv_state_sync(struct kv_store *s, struct kv_state_job *job)
{
    job_begin(s, job);
    engine_state_sync(s->state, job, /*tag=*/0);
}

void kv_state_write(struct kv_store *s, struct engine_batch *b, struct kv_state_job *job)
{
    job_begin(s, job);
    engine_state_write(s->state, b, job, /*tag=*/0);
}

/* The loops have stopped. Waits for the remaining jobs and drops their results. */
void kv_loop_drop_jobs(struct kv_loop *l)
{
    list_pop_each (job, &l->state_jobs, struct kv_state_job, link) {
        while (!atomic_load_explicit(&job->is_done, memory_order_acquire))
            if (!l->kv->conf.is_inline)
                usleep(1000);
            else
                (void)engine_state_step(job->store->state);
        if (job->view)
            job->view = engine_view_free(job->store->state, job->view);
        /* Otherwise the message is still in the queue of the stopped loop. */
        if (job->drop && !job->is_posted)
            job->drop(job);
    }
}

/* Returns the engine batch for this store's rows of this turn. It is submitted at the end of the
 * turn. */
struct engine_batch *kv_home_batch(struct kv_home *h)
{
    if (!h->rows.batch) {
        h->rows.batch = engine_batch_new();
        engine_batch_reserve(h->rows.batch, h->rows.bytes);
        list_push_back(&h->loop->turn.written, &h->rows.link);
        kv_loop_wake(h->loop);
    }
    return h->rows.batch;
}

/* Submits the row writes of this turn together with the applied indexes. Then requests the views
 * and syncs that must include them. */
void kv_home_flush(struct kv_home *h)
{
    list_pop_each (r, &h->rows.dirty, struct kv_replica, applied.link) {
        if (r->applied.is_meta_dirty)
            kv_meta_put(r, kv_home_batch(h));
        kv_meta_put_applied(r, kv_home_batch(h));
    }
    if (!h->rows.batch)
        return;
    h->rows.bytes = engine_batch_bytes(h->rows.batch);
    engine_state_write(h->store->state, h->rows.batch, NULL, /*tag=*/0);
    h->rows.batch = NULL;
    list_del(&h->rows.link);
    while (h->rows.jobs) {
        struct kv_state_job *job = h->rows.jobs;
        h->rows.jobs = job->next;
        if (job->before_submit)
            job->before_submit(job);
        if (job->is_sync)
            kv_state_sync(h->store, job);
        else
            kv_state_view(h->store, job);
    }
}

static void state_job_done(struct net_loop *here, struct net_message *message)
{
    struct kv_state_job *job = container_of(message, struct kv_state_job, message);
    (void)here;
    list_del(&job->link);
    job->done(job);
}

/* Called by the thread of the engine. Sends each finished job back to its loop. */
void kv_state_done(void *arg, const struct engine_state_done *done, size_t count)
{
    struct kv_store *s = arg;
    for (size_t i = 0; i < count; i++) {
        if (done[i].result < 0 && !s->kv->is_stopping) {
            log_line(s->kv->conf.log, LOG_LEVEL_ERROR, "kv.state.failed",
                     "the rows of store %s cannot be written (error %d). This node stops; the "
                     "other nodes continue",
                     s->name, -done[i].result);
            must(done[i].result == 0);
        }
        struct kv_state_job *job = done[i].owner;
        if (!job)
            continue;
        job->result = done[i].result;
        job->view = done[i].view;
        job->is_posted = !s->kv->is_stopping;
        bool is_posted = job->is_posted;
        atomic_store_explicit(&job->is_done, true, memory_order_release);
        if (is_posted)
            net_loop_post(NULL, job->loop->net, &job->message, state_job_done);
    }
}

/* --- end of a turn */

/* Sends the clients' batches, then proposes what the local replicas have queued. */
static void flush_calls(struct kv_loop *l)
{
    kv_client_host_send(l->kv->clients, l->index);
    /* The batches of a tick come from all loops of the cluster, and should share one entry. */
    if (!list_empty(&l->turn.proposing) && (!list_empty(&l->peers) || l->kv->loop_count > 1) &&
        net_pace_defer_gathering(l->net, &l->turn.gathered))
        return;
    for (struct list *x; (x = list_pop_front(&l->turn.proposing));)
        kv_propose_flush(container_of(x, struct kv_replica, proposals.link));
}

/* Submits the row writes first, so that the scans of queries see them. */
static void flush_rows(struct kv_loop *l)
{
    for (struct list *x; (x = list_pop_front(&l->turn.written));)
        kv_home_flush(container_of(x, struct kv_home, rows.link));
    for (struct list *x; (x = list_pop_front(&l->turn.scans));)
        kv_read_start_scans(container_of(x, struct kv_home, scans.link));
}

static void on_turn_end(void *arg)
{
    struct kv_loop *l = arg;
    must(!l->step.is_running);
    flush_calls(l);
    flush_log(l); /* before the rest, so that the disk can work at the same time */
    flush_rows(l);
    kv_peer_flush(l);
    kv_client_host_deliver(l->kv->clients, l->index);
    for (struct list *x; (x = list_pop_front(&l->turn.closed));)
        kv_replica_reap(container_of(x, struct kv_replica, life.link));
    /* If callbacks made new calls, this function runs again in the same turn. */
}

/* At shutdown: repeats the end of the turn until no closed replica and no answer is left. */
void kv_loop_final_flush(struct kv_loop *l)
{
    for (int i = 0; i < 100 && (i == 0 || !list_empty(&l->turn.closed) ||
                                kv_client_host_has_answers(l->kv->clients, l->index));
         i++)
        on_turn_end(l);
    net_defer_del(&l->turn.end);
}

/* At shutdown, after the log is closed: releases the replicas that still wait for a log write. */
void kv_loop_drop_log_waits(struct kv_loop *l)
{
    while (l->log.submitted_count > 0) {
        struct kv_replica *r = l->log.submitted[l->log.submitted_head].replica;
        l->log.submitted_head = (l->log.submitted_head + 1) & (l->log.submitted_cap - 1);
        l->log.submitted_count--;
        if (--r->life.ref_count == 0 && r->life.is_closed)
            kv_replica_reap(r);
    }
}
