/* The batches of a loop turn, and its requests to the engine.
 * SPDX-License-Identifier: Apache-2.0 */
#include <unistd.h>

#include "kv/replica/meta_priv.h"
#include "kv/replica/replica_priv.h"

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
    if (job->is_long)
        engine_state_long_view(s->state, job, /*tag=*/0);
    else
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

/* Queues a view or sync job behind the rows of this turn, so that it covers all applied entries. */
void kv_state_submit_after_flush(struct kv_replica *r, struct kv_state_job *job)
{
    struct kv_home *h = r->home;
    /* Makes sure that the rows of this store are flushed at the end of the turn. */
    (void)kv_home_batch(h);
    job->next = h->rows.jobs;
    h->rows.jobs = job;
}
