/* Loads the rows of a range into its state machine without blocking the loop.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Between reset and loaded, the machine gets every row of one view, in key order. In the
 * meantime the replica is not ready, and entries wait to be applied.
 * 2. If a row cannot be read, only this replica is closed.
 * 3. The view is requested after the rows of all applied entries were submitted, so it contains
 * them. */
#include "kv/meta_priv.h"
#include "kv/replica_priv.h"

#define PART_BYTES (512u << 10)
#define PART_ROWS 4096

struct load_job {
    struct kv_state_job view;
    struct net_worker_job job;
    struct kv_replica *replica;
    void (*done)(struct kv_replica *r);
    struct buf part; /* repeated: varint length, key, varint length, value */
    struct kv_spans spans;
    size_t span_index;
    bool is_end;
    int result;
};

static void load_job_free(struct load_job *j)
{
    struct kv_replica *r = j->replica;
    if (j->view.view)
        engine_view_free(r->home->store->state, j->view.view);
    buf_deinit(&j->part);
    kv_spans_free(&j->spans);
    mem_free(j);
    r->life.ref_count--;
    if (r->life.is_closed)
        kv_replica_reap(r);
}

/* Copies a row into the current part, and moves the start of the next scan behind it. */
static bool append_row(void *arg, struct str key, struct str value)
{
    struct load_job *j = arg;
    buf_put_sized(&j->part, key);
    buf_put_sized(&j->part, value);
    struct buf *from = &j->spans.at[j->span_index].from;
    from->n = 0;
    buf_put_str(from, key);
    buf_put_u8(from, 0); /* smallest key after this one */
    return true;
}

/* On a worker thread: reads the next part of the rows. */
static void read_part_work(struct net_worker_job *job)
{
    struct load_job *j = container_of(job, struct load_job, job);
    struct engine_scan scan = {
        .row_max = PART_ROWS, .byte_max = PART_BYTES, .row = append_row, .arg = j};
    j->part.n = 0;
    j->result =
        kv_span_scan(j->replica->home->store, j->view.view, &j->spans.at[j->span_index], &scan);
    j->is_end = j->result == 0 && ++j->span_index == j->spans.count;
}

static void read_part_done(struct net_worker_job *job);

/* Reads on a worker thread, or on this thread if the worker's queue is full. */
static void read_next_part(struct load_job *j)
{
    struct kv_loop *l = j->replica->loop;
    if (net_worker_push(l->kv->conf.worker, l->net, &j->job, read_part_work, read_part_done) == 0)
        return;
    read_part_work(&j->job);
    read_part_done(&j->job);
}

/* The machine has all rows: makes the replica ready, applies the deferred entries, and calls `done`
 * (may be NULL). */
void kv_load_finish(struct kv_replica *r, void (*done)(struct kv_replica *r))
{
    r->loading.is_paused = false;
    kv_replica_set_ready(r, /*is_ready=*/true);
    r->life.ref_count++;
    kv_apply_resume(r);
    kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_APPLIED, .index = r->applied.index});
    if (done)
        done(r);
    r->life.ref_count--;
}

static void load_done(struct load_job *j)
{
    struct kv_replica *r = j->replica;
    void (*done)(struct kv_replica *) = j->done;
    r->home->store->conf.ops->loaded(r->machine);
    r->life.ref_count++;
    load_job_free(j);
    r->life.ref_count--;
    kv_load_finish(r, done);
}

/* Gives one part of the rows to the machine and requests the next part. */
static void read_part_done(struct net_worker_job *job)
{
    struct load_job *j = container_of(job, struct load_job, job);
    struct kv_replica *r = j->replica;
    struct codec_cursor c = codec_cursor_of(buf_str(&j->part));
    if (r->life.is_closed || job->is_cancelled) {
        load_job_free(j);
        return;
    }
    if (j->result < 0) {
        kv_meta_close_unreadable(r, j->result);
        load_job_free(j);
        return;
    }
    while (codec_cursor_left(&c) > 0) {
        struct str key = codec_cursor_sized(&c);
        struct str value = codec_cursor_sized(&c);
        must(!c.bad);
        r->home->store->conf.ops->load(r->machine, key, value);
    }
    if (j->is_end)
        load_done(j);
    else
        read_next_part(j);
}

static void on_view(struct kv_state_job *view)
{
    struct load_job *j = container_of(view, struct load_job, view);
    if (j->replica->life.is_closed)
        load_job_free(j);
    else
        read_next_part(j);
}

static void on_view_dropped(struct kv_state_job *view)
{
    load_job_free(container_of(view, struct load_job, view));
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

/* Resets the machine and loads it from the rows in the background. Committed entries wait
 * meanwhile. */
void kv_load_begin(struct kv_replica *r, void (*done)(struct kv_replica *r))
{
    struct load_job *j = mem_new(sizeof *j);
    const struct range_bounds *b = &r->range.bounds;
    kv_replica_set_ready(r, /*is_ready=*/false);
    r->loading.is_paused = true;
    r->life.ref_count++;
    r->home->store->conf.ops->reset(r->machine, b);
    j->replica = r;
    j->done = done;
    j->spans = kv_spans_all(&r->spaces, b);
    j->view.loop = r->loop;
    j->view.done = on_view;
    j->view.drop = on_view_dropped;
    kv_state_submit_after_flush(r, &j->view);
}
