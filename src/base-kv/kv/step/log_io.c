/* Writes and reads the log for raft.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Writes go to the loop's batch of this turn. When that batch is on the disk, raft gets an event.
 * 2. If the log cannot be written, the process ends, because the node can no longer keep its
 * promises to the Raft groups (engine/log.h).
 * 3. Writes complete in the order of submission. Therefore the largest tag covers all earlier ones. */
#include "base/mem.h"
#include "kv/step/step_priv.h"

/* Appends to the ring of writes that replicas wait for. Its capacity is a power of two, and doubles when it is
 * full. */
static void push_wait(struct kv_loop *l, struct kv_log_wait w)
{
    if (l->step.wait_count == l->step.wait_cap) {
        size_t old = l->step.wait_cap, cap = old ? old * 2 : 64;
        struct kv_log_wait *grown = mem_alloc(cap * sizeof *grown);
        for (size_t i = 0; i < old; i++)
            grown[i] = l->step.wait[(l->step.wait_head + i) & (old - 1)];
        mem_free(l->step.wait);
        l->step.wait = grown;
        l->step.wait_cap = cap;
        l->step.wait_head = 0;
    }
    l->step.wait[(l->step.wait_head + l->step.wait_count++) & (l->step.wait_cap - 1)] = w;
}

/* Terms and votes are always synced: a forgotten vote would allow two leaders in one term. */
static bool needs_sync(const struct kv_replica *r, const struct raft_persist *p)
{
    return r->home->store->conf.durability == KV_DURABILITY_QUORUM_FSYNC || p->has_hard;
}

/* Discards the log up to index, and stores the applied configuration with its new start. */
static void put_compaction(struct kv_replica *r, struct engine_log_batch *b, uint64_t index,
                           uint64_t term)
{
    struct buf *s = &r->loop->scratch;
    s->n = 0;
    if (r->applied.config)
        raft_config_encode(
            index > r->applied.index ? raft_config_committed(&r->raft) : r->applied.config, s);
    engine_log_put_compact(b, r->group, index, term, buf_str(s));
}

/* Adds the log changes of a raft step to this turn's batch. Raft is told when the batch is
 * written. */
void kv_log_persist(struct kv_replica *r, const struct raft_persist *p)
{
    struct engine_log_entry part[64];

    if (p->seq == 0)
        return;
    struct engine_log_batch *b = kv_loop_log_batch(r->loop, needs_sync(r, p));
    if (p->reset) { /* the log from there on does not match the snapshot */
        engine_log_put_truncate(b, r->group, p->reset);
        put_compaction(r, b, p->reset, p->reset_term);
        r->log.bytes = 0;
    }
    must(p->compact <= r->applied.durable || kv_replica_is_stopped(r)); /* invariant 3 */
    if (p->compact)
        put_compaction(r, b, p->compact, p->compact_term);
    if (p->truncate)
        engine_log_put_truncate(b, r->group, p->truncate);
    for (size_t at = 0; at < p->entry_count;) {
        size_t n = 0;
        uint64_t first = p->entry[at].index;
        for (; n < countof(part) && at < p->entry_count; n++, at++) {
            const struct raft_entry *e = &p->entry[at];
            part[n] = (struct engine_log_entry){e->term, e->type, e->payload, e->buffer};
            r->log.bytes += e->payload.n + KV_LOG_ENTRY_OVERHEAD;
            r->home->unsynced_log_bytes += e->payload.n;
        }
        engine_log_put_entries(b, r->group, first, part, n);
    }
    if (p->has_hard) {
        must(r->loop->log.needs_sync); /* invariant 2 */
        struct engine_log_hard h = {.term = p->hard.term, .commit = p->hard.commit};
        if (p->hard.vote) {
            h.vote_n = 8;
            memcpy(h.vote, &p->hard.vote, 8);
        }
        engine_log_put_hard(b, r->group, &h);
    }
    push_wait(r->loop, (struct kv_log_wait){r, p->seq, r->loop->step.tag + 1});
    r->life.ref_count++;
}

/* Submits the log writes of this turn as one batch. */
void kv_log_flush(struct kv_loop *l)
{
    if (!l->log.batch)
        return;
    struct engine_log_batch *b = l->log.batch;
    bool needs_sync = l->log.needs_sync;
    uint64_t tag = ++l->step.tag;
    l->log.batch = NULL;
    l->log.needs_sync = false;
    engine_log_submit(l->kv->log, b, needs_sync, l, tag);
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
    while (l->step.wait_count > 0 && l->step.wait[l->step.wait_head].tag <= tag) {
        struct kv_log_wait w = l->step.wait[l->step.wait_head];
        l->step.wait_head = (l->step.wait_head + 1) & (l->step.wait_cap - 1);
        l->step.wait_count--;
        w.replica->step.persisted = w.seq;
        if (!list_empty(&w.replica->step.persisted_link)) /* its earlier write still holds it */
            kv_replica_release(w.replica);
        list_del(&w.replica->step.persisted_link);
        list_push_back(&ready, &w.replica->step.persisted_link);
    }
    list_pop_each (r, &ready, struct kv_replica, step.persisted_link) {
        if (!r->life.is_closed)
            kv_replica_step(
                r, &(struct raft_event){.kind = RAFT_EV_PERSISTED, .seq = r->step.persisted});
        kv_replica_release(r);
    }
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
        atomic_store_explicit(&l->step.done->tag, done[i].tag, memory_order_release);
        if (!atomic_exchange_explicit(&l->step.done->is_posted, true, memory_order_acq_rel))
            net_loop_post(NULL, l->net, &l->step.done->message, on_log_written);
    }
}

/* At shutdown, after the log is closed: releases the replicas that still wait for a log write. */
void kv_loop_drop_log_waits(struct kv_loop *l)
{
    while (l->step.wait_count > 0) {
        struct kv_replica *r = l->step.wait[l->step.wait_head].replica;
        l->step.wait_head = (l->step.wait_head + 1) & (l->step.wait_cap - 1);
        l->step.wait_count--;
        kv_replica_release(r);
    }
}

/* --- reading */

/* Reads entries that raft needs from the log on the disk. */
struct fetch_job {
    struct net_worker_job job;
    struct kv_replica *replica;
    struct raft_fetch want;
    struct buf bytes;
    struct engine_log_entry entry[512];
    size_t count;
    int result;
};

static void fetch_work(struct net_worker_job *job)
{
    struct fetch_job *f = container_of(job, struct fetch_job, job);
    struct engine_log_read_request want = {.group = f->replica->group,
                                           .from = f->want.first,
                                           .count_max = countof(f->entry),
                                           .bytes_max = f->want.bytes_max};
    uint64_t span = f->want.last - f->want.first + 1;
    if (want.count_max > span)
        want.count_max = span;
    f->result = engine_log_read(f->replica->loop->kv->log, &want, &f->bytes, f->entry, &f->count);
}

static void pass_entries_to_raft(struct fetch_job *f)
{
    struct raft_entry entry[countof(f->entry)];
    for (size_t i = 0; i < f->count; i++)
        entry[i] = (struct raft_entry){f->want.first + i, f->entry[i].term, f->entry[i].data,
                                       f->entry[i].kind, NULL};
    struct raft_event ev = {
        .kind = RAFT_EV_FETCHED,
        .fetched = {f->want.peer, f->want.first, entry, f->result == 0 ? f->count : 0}};
    if (f->result == ENGINE_LOG_E_DAMAGED || f->result == -EIO) {
        f->replica->log.is_damaged = true;
        kv_replica_report_log(f->replica, "an entry of its log cannot be read");
    }
    kv_replica_step(f->replica, &ev);
}

static void fetch_done(struct net_worker_job *job)
{
    struct fetch_job *f = container_of(job, struct fetch_job, job);
    struct kv_replica *r = f->replica;
    if (!r->life.is_closed && !job->is_cancelled) /* cancelled: the worker threads are stopping */
        pass_entries_to_raft(f);
    buf_deinit(&f->bytes);
    mem_free(f);
    kv_replica_release(r);
}

static void on_fetched_inline(struct net_loop *here, struct net_message *message)
{
    (void)here;
    fetch_done(container_of(message, struct net_worker_job, message));
}

void kv_log_fetch(struct kv_replica *r, const struct raft_out *out)
{
    for (size_t i = 0; i < out->fetch_count; i++) {
        struct fetch_job *f = mem_new(sizeof *f);
        f->replica = r;
        f->want = out->fetch[i];
        r->life.ref_count++;
        if (net_worker_push(r->loop->kv->conf.worker, r->loop->net, &f->job, fetch_work,
                            fetch_done) != 0) {
            /* The queue is full: read on the loop thread instead. */
            fetch_work(&f->job);
            net_loop_post(r->loop->net, r->loop->net, &f->job.message, on_fetched_inline);
        }
    }
}
