/* Runs one replica: raft makes the decisions, and this file carries them out.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Only kv_replica_step calls raft_step, and never nested. The effects of a step are carried out
 * in this order: persist, send, apply, fetch, reads, timer.
 * 2. Log writes go to the loop's batch of this turn. When that batch is on the disk, raft gets an
 * event. */
#include "kv/meta_priv.h"
#include "kv/peer_priv.h"
#include "kv/recovery_priv.h"
#include "kv/replica_priv.h"
#include "kv/snapshot_priv.h"

/* Duration of the urgent election after a split; then normal elections suffice. */
#define URGENT_USEC USEC_SEC
/* Retry interval. It is short, because a new range without a leader accepts no writes. */
#define URGENT_RETRY_USEC (5 * USEC_MSEC)

/* Terms and votes are always synced: a forgotten vote would allow two leaders in one term. */
static bool needs_sync(const struct kv_replica *r, const struct raft_persist *p)
{
    return r->home->store->conf.durability == KV_DURABILITY_QUORUM_FSYNC || p->has_hard;
}

/* --- 1. persist */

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
static void replica_persist(struct kv_replica *r, const struct raft_persist *p)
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
    if (p->compact)
        put_compaction(r, b, p->compact, p->compact_term);
    if (p->truncate)
        engine_log_put_truncate(b, r->group, p->truncate);
    for (size_t at = 0; at < p->entry_count;) {
        size_t n = 0;
        uint64_t first = p->entry[at].index;
        for (; n < countof(part) && at < p->entry_count; n++, at++) {
            const struct raft_entry *e = &p->entry[at];
            part[n] = (struct engine_log_entry){e->term, e->type, e->payload};
            r->log.bytes += e->payload.n + KV_LOG_ENTRY_OVERHEAD;
            r->home->sync.log_bytes += e->payload.n;
        }
        engine_log_put_entries(b, r->group, first, part, n);
    }
    if (p->has_hard) {
        struct engine_log_hard h = {.term = p->hard.term, .commit = p->hard.commit};
        if (p->hard.vote) {
            h.vote_n = 8;
            memcpy(h.vote, &p->hard.vote, 8);
        }
        engine_log_put_hard(b, r->group, &h);
    }
    kv_loop_log_wait(r->loop, r, p->seq);
}

/* --- 2. send */

static void replica_send(struct kv_replica *r, const struct raft_out *out)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    uint32_t shard = kv_shard(r->home->store, r->range_id);
    for (size_t i = 0; i < out->message_count; i++) {
        const struct raft_message *m = &out->message[i];
        if (m->type == RAFT_MSG_SNAPSHOT) {
            kv_snapshot_sender_set_message(r, m);
            continue;
        }
        const struct raft_member *to = raft_config_find(c, m->to);
        if (!to && r->applied.config)
            to = raft_config_find(r->applied.config, m->to);
        /* Not a member: answer the sender of the message. */
        const struct uuid *node = to ? &to->store : r->loop->step.from;
        /* With read leases, answers to writes wait until the followers have applied them. */
        if (node && m->type == RAFT_MSG_COMMIT && !r->home->store->conf.has_safe_time)
            kv_peer_send_commit(r, node, m);
        else if (node)
            kv_peer_send(r->loop, node, shard, KV_WIRE_FRAME_RAFT, r->tag, m, STR(""));
        if (m->type == RAFT_MSG_READ_REPLY && !m->is_refused)
            kv_lease_grant(r, m->to);
    }
}

/* --- 4. fetch */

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
                                       f->entry[i].kind};
    struct raft_event ev = {
        .kind = RAFT_EV_FETCHED,
        .fetched = {f->want.peer, f->want.first, entry, f->result == 0 ? f->count : 0}};
    if (f->result == ENGINE_LOG_E_DAMAGED || f->result == -EIO) {
        f->replica->log.is_damaged = true;
        kv_repair_report(f->replica, "an entry of its log cannot be read");
    }
    kv_replica_step(f->replica, &ev);
}

static void fetch_done(struct net_worker_job *job)
{
    struct fetch_job *f = container_of(job, struct fetch_job, job);
    struct kv_replica *r = f->replica;
    r->life.ref_count--;
    if (r->life.is_closed)
        kv_replica_reap(r);
    else if (!job->is_cancelled) /* cancelled: the worker threads are stopping */
        pass_entries_to_raft(f);
    buf_deinit(&f->bytes);
    mem_free(f);
}

static void on_fetched_inline(struct net_loop *here, struct net_message *message)
{
    (void)here;
    fetch_done(container_of(message, struct net_worker_job, message));
}

static void replica_fetch(struct kv_replica *r, const struct raft_out *out)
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

/* --- 5. changes */

bool kv_replica_is_leader(const struct kv_replica *r)
{
    return r->raft.role == RAFT_LEADER;
}

struct uuid kv_replica_leader(const struct kv_replica *r)
{
    struct raft_status st = raft_status_get(&r->raft);
    const struct raft_member *m =
        st.leader ? raft_config_find(raft_config_get(&r->raft), st.leader) : NULL;
    return m ? m->store : (struct uuid){{0}};
}

/* Ends a request. The answer names the leader and the term, so that the client can correct its
 * route. */
void kv_replica_answer(const struct kv_replica *r, struct kv_request *req, enum outcome status)
{
    req->answer.leader = kv_replica_leader(r);
    req->answer.term = raft_status_get(&r->raft).term;
    kv_request_done(r->loop->net, req, status);
}

void kv_replica_view(const struct kv_replica *r, struct kv_range_view *out)
{
    *out = (struct kv_range_view){
        .id = {r->range_id.epoch, r->range_id.id},
        .start = r->range.bounds.start,
        .end = r->range.bounds.end,
        .is_open = r->range.bounds.is_open,
        .loop = r->loop->index,
        .term = r->applied.term,
        .salvage_hlc = r->range.salvage,
        .machine = r->machine,
    };
}

/* Records whether the machine is loaded, and tells the host when the replica's readiness changes. A
 * replica is ready only after it has applied what was committed at its start. */
void kv_replica_set_ready(struct kv_replica *r, bool is_ready)
{
    r->loading.is_loaded = is_ready;
    /* If the replica has not caught up yet, kv_apply_end calls this again. */
    is_ready = is_ready && r->applied.index >= r->applied.boot_commit;
    if (r->is_ready == is_ready)
        return;
    r->is_ready = is_ready;
    r->is_route_dirty = true;
    r->size.is_known = r->size.is_known && !is_ready; /* the rows have been replaced */
    if (!is_ready) {
        kv_client_route_set_unready(r->home->client, r->tag);
        kv_safe_time_reset(r);
    }
    const struct kv_host *h = &r->home->store->conf.host;
    struct kv_range_view v;
    kv_replica_view(r, &v);
    if (h->ready)
        h->ready(h->arg, &v, is_ready);
}

/* Tells the host when this replica starts or stops leading. It counts as leader only after it has
 * applied an entry of its own term. */
void kv_replica_announce_leadership(struct kv_replica *r)
{
    struct raft_status st = raft_status_get(&r->raft);
    bool leads = st.role == RAFT_LEADER && r->is_ready && r->applied.term == st.term;
    if (leads == r->is_leader_announced)
        return;
    r->is_leader_announced = leads;
    const struct kv_host *h = &r->home->store->conf.host;
    struct kv_range_view v;
    kv_replica_view(r, &v);
    if (leads) {
        atomic_fetch_add_explicit(&r->loop->count.leader_count, 1, memory_order_relaxed);
        kv_counter_add(&r->loop->count.elected_count, 1);
        kv_propose_tick_soon(r);
    } else {
        atomic_fetch_sub_explicit(&r->loop->count.leader_count, 1, memory_order_relaxed);
        net_timer_del(r->loop->net, &r->tick);
    }
    if (h->leader)
        h->leader(h->arg, &v, leads);
    kv_range_directory_put(r, /*is_forced=*/true);
}

/* Tells the rest of kv about a changed role, configuration or bounds. */
static void replica_changed(struct kv_replica *r, uint32_t changed)
{
    if (changed & (RAFT_CH_ROLE | RAFT_CH_CONFIG))
        r->is_route_dirty = true;
    if (changed & (RAFT_CH_ROLE | RAFT_CH_CONFIG | RAFT_CH_QUIET))
        kv_node_heartbeat_update_watches(r);
    kv_replica_announce_leadership(r);
    if ((changed & RAFT_CH_ROLE) && kv_replica_is_leader(r))
        kv_lease_on_elected(r);
    if ((changed & RAFT_CH_ROLE) && !kv_replica_is_leader(r)) {
        kv_snapshot_sender_stop(r);
        kv_propose_fail_queued(r, OUTCOME_E_NO_LEADER);
    }
    kv_command_finish_if_done(r);
    if (r->is_route_dirty) {
        r->is_route_dirty = false;
        kv_meta_copy_to_log(r);
        kv_range_directory_update_routes(r, /*is_gone=*/false, NULL, NULL);
        kv_range_directory_put(r, changed & RAFT_CH_ROLE);
    }
    if (changed & RAFT_CH_DIVERGED)
        log_line(r->loop->kv->conf.log, LOG_LEVEL_ERROR, "kv.replica.diverged",
                 "most replicas of a range of %s have lost their last entries in a crash, and "
                 "their leader continued without these entries. This replica is replaced by a copy "
                 "of the leader's",
                 r->home->store->name);
    if (changed & (RAFT_CH_REMOVED | RAFT_CH_DIVERGED))
        kv_replica_close(r, true);
}

/* True while the right half of a split repeats its election, on the node that led the range. The
 * other members create their right half slightly later. */
static bool is_urgent_campaign(const struct kv_replica *r)
{
    return r->life.should_campaign && r->raft.role == RAFT_PRECANDIDATE &&
           kv_loop_now(r->loop) < usec_add(r->life.split_at, URGENT_USEC);
}

static void arm_raft_timer(struct kv_replica *r)
{
    usec_t at = raft_deadline(&r->raft);
    if (is_urgent_campaign(r))
        at = usec_min(at, usec_add(kv_loop_now(r->loop), URGENT_RETRY_USEC));
    net_timer_set(r->loop->net, &r->timer, at);
}

/* --- the step */

/* Gives one event to raft and carries out the effects: persist, send, apply, fetch, reads,
 * timer. */
static void step_once(struct kv_replica *r, struct raft_event *ev)
{
    struct kv_loop *l = r->loop;
    struct raft_out *out = &l->step.out;

    must(!l->step.is_running);
    l->step.is_running = true;
    raft_out_reset(out);
    ev->now = kv_loop_input_now(l);
    raft_step(&r->raft, ev, out);
    if (ev->kind == RAFT_EV_PROPOSE)
        kv_propose_on_appended(r, out);
    if (ev->kind != RAFT_EV_APPLIED)
        r->last.outcome = out->outcome;
    if (ev->kind == RAFT_EV_CONF || ev->kind == RAFT_EV_TRANSFER || ev->kind == RAFT_EV_RECOVER) {
        r->last.command = out->outcome;
        r->last.command_index = out->index;
    }
    replica_persist(r, &out->persist);
    replica_send(r, out);
    kv_apply(r, out);
    replica_fetch(r, out);
    r->snapshot.is_wanted = r->snapshot.is_wanted || out->install.from != 0;
    for (size_t i = 0; i < out->snapshot_count; i++)
        kv_snapshot_sender_start(r, out->snapshot[i]);
    kv_read_on_index(r, out);
    replica_changed(r, out->changed);
    if (!r->life.is_closed) /* otherwise the timer would fire after the replica is freed */
        arm_raft_timer(r);
    l->step.is_running = false;
}

/* Raft would otherwise keep the entries in memory, and soon accept no more. */
static void skip_entries(struct kv_replica *r)
{
    struct raft_status st = raft_status_get(&r->raft);
    for (; st.applied < st.applying && !r->life.is_closed; st = raft_status_get(&r->raft))
        step_once(r, &(struct raft_event){.kind = RAFT_EV_APPLIED, .index = st.applying});
}

/* Gives an event to raft, reports the entries that this applied, and continues the work that waited
 * for them. */
void kv_replica_step(struct kv_replica *r, struct raft_event *ev)
{
    must(!r->life.is_ended);
    step_once(r, ev);
    while (r->applied.is_unreported && !r->life.is_closed) {
        r->applied.is_unreported = false;
        step_once(r, &(struct raft_event){.kind = RAFT_EV_APPLIED, .index = r->applied.index});
    }
    if (kv_replica_is_stopped(r))
        skip_entries(r);
    kv_propose_soon_if_queued(r);
    kv_read_on_applied(r);
    kv_safe_time_on_applied(r);
    kv_lease_report_applied(r);
    kv_merge_continue(r);
    kv_merge_hand_off(r);
}

static void on_raft_timer(void *arg, usec_t now)
{
    struct kv_replica *r = arg;
    (void)now;
    bool is_unwatched = kv_replica_is_leader(r) && !kv_node_heartbeat_check_members(r);
    kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_TICK, .is_unwatched = is_unwatched});
    if (!r->life.is_closed && is_urgent_campaign(r))
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_CAMPAIGN});
}

/* --- time of the range */

/* Returns the time of the range as an HLC value: the cluster's time, but at least the time of the
 * last command plus the time since it was applied. So a slow clock cannot turn it back. A range that
 * is ahead loses a millisecond per second, until it has the time of the others and can merge. */
uint64_t kv_replica_now(struct kv_replica *r)
{
    usec_t now = kv_loop_input_now(r->loop);
    usec_t time = net_loop_time(r->loop->net) + usec_until(kv_loop_now(r->loop), now);
    if (r->range.hlc != r->time.hlc) {
        r->time.hlc = r->range.hlc;
        r->time.at = now;
    }
    usec_t elapsed = usec_until(r->time.at, now);
    usec_t time_min = hlc_ms(r->time.hlc) * USEC_MSEC + elapsed - elapsed / 1000;
    return hlc_of_ms(usec_max(time, time_min) / USEC_MSEC);
}

/* Returns the timestamp for a new command, later than that of every earlier command. */
uint64_t kv_replica_hlc(struct kv_replica *r)
{
    if (r->time.clock.last < r->range.hlc)
        r->time.clock.last = r->range.hlc;
    return hlc_now(&r->time.clock, hlc_ms(kv_replica_now(r)) * USEC_MSEC);
}

/* --- creation and end */

static bool has_tag(const void *item, const void *key)
{
    return ((const struct kv_replica *)item)->tag == *(const uint64_t *)key;
}

struct kv_replica *kv_replica_find(struct kv_loop *l, uint64_t tag)
{
    return map_find(&l->replica, tag, has_tag, &tag);
}

/* Creates a replica in memory and starts its raft. The caller fills in the log's state in *boot,
 * and loads the machine afterwards. */
struct kv_replica *kv_replica_new(struct kv_home *home, const struct kv_replica_init *init,
                                  struct raft_boot *boot)
{
    struct kv_replica *r = mem_new(sizeof *r);
    struct kv_loop *l = home->loop;
    struct list *heads[] = {&r->snapshot.senders, &r->applied.link, &r->link,
                            &r->log.persisted_link, &r->life.link};
    for (size_t i = 0; i < countof(heads); i++)
        list_init(heads[i]);
    r->home = home;
    r->loop = l;
    r->range_id = init->range_id;
    r->tag = kv_tag(home->store, init->range_id);
    r->group = init->group;
    r->id = init->id;
    r->spaces = kv_space_map_dup(&init->spaces);
    r->applied.index = init->applied;
    r->applied.term = init->applied_term;
    r->snapshot.index = init->snapshot_index;
    r->applied.config = init->config ? raft_config_dup(init->config) : NULL;
    if (init->range) {
        r->range = *init->range;
        r->range.bounds = range_bounds_dup(&init->range->bounds);
        r->has_range = true;
        r->machine = init->machine ? init->machine
                                   : home->store->conf.ops->new (home->store->conf.machine_conf);
    }
    kv_read_init(r);
    kv_lease_init(r);
    net_timer_init(&r->timer, on_raft_timer, r);
    kv_propose_init(r);
    boot->id = r->id;
    boot->now = kv_loop_input_now(l);
    boot->seed = rng_u64(&l->rng);
    boot->is_new = init->is_new;
    boot->applied = r->applied.index;
    boot->config = r->applied.config;
    raft_init(&r->raft, &l->kv->raft_conf, boot);
    /* Later rows may not be on the disk yet if the last process was killed. */
    r->applied.durable = raft_status_get(&r->raft).base;
    r->applied.boot_commit = raft_status_get(&r->raft).commit;
    list_push_back(&l->replicas, &r->link);
    map_put(&l->replica, r->tag, r);
    r->is_route_dirty = true;
    r->catch_up.is_returning = !init->is_new;
    arm_raft_timer(r);
    atomic_fetch_add_explicit(&l->count.replica_count, 1, memory_order_relaxed);
    atomic_fetch_add_explicit(&home->store->replica_count, 1, memory_order_relaxed);
    return r;
}

/* Stops the replica and tells the host. It is freed at the end of the turn, or later if a job still
 * refers to it. should_wipe: its rows and log are deleted too. */
void kv_replica_close(struct kv_replica *r, bool should_wipe)
{
    struct kv_loop *l = r->loop;
    const struct kv_host *h = &r->home->store->conf.host;
    if (r->life.is_closed)
        return;
    r->life.is_closed = true;
    r->life.should_wipe = should_wipe;
    if (r->is_leader_announced) {
        r->is_leader_announced = false;
        atomic_fetch_sub_explicit(&l->count.leader_count, 1, memory_order_relaxed);
        struct kv_range_view v;
        kv_replica_view(r, &v);
        if (h->leader)
            h->leader(h->arg, &v, false);
    }
    if (r->has_range)
        kv_replica_set_ready(r, false);
    net_timer_del(l->net, &r->timer);
    net_timer_del(l->net, &r->tick);
    list_push_back(&l->turn.closed, &r->life.link);
    kv_loop_wake(l);
}

static void free_machine(void *machine, void *arg)
{
    const struct range_machine_ops *ops = arg;
    if (machine)
        ops->free(machine);
}

/* Deletes the replica from the disk: first its rows, then, after a sync, its log. */
static void replica_wipe(struct kv_replica *r)
{
    kv_home_flush(r->home);
    kv_meta_del(r, kv_home_batch(r->home));
    kv_home_flush(r->home);
    kv_meta_destroy_log(r->home, r->group);
    kv_range_directory_remove(r);
}

/* Tells all loops that the replica has ended. Its machine is freed when no loop can read it any
 * more. */
static void announce_end(struct kv_replica *r)
{
    void *ops = (void *)(uintptr_t)r->home->store->conf.ops;
    if (r->loop->kv->is_stopping) {
        free_machine(r->machine, ops);
        r->merge.handoff = r->merge.handoff ? (kv_handoff_free(r->merge.handoff), NULL) : NULL;
    } else if (r->merge.is_absorbed) {
        struct kv_handoff *h = r->merge.handoff;
        r->merge.handoff = NULL;
        kv_range_directory_remove(r);
        kv_range_directory_update_routes(r, /*is_gone=*/true, kv_merge_on_machine_released, h);
    } else {
        kv_merge_fail_handoff(r);
        kv_range_directory_update_routes(r, /*is_gone=*/true, free_machine, ops);
    }
    kv_handoff_free(r->merge.absorbed);
    r->merge.absorbed = NULL;
}

/* Fails everything that waits for a closed replica, and removes it from its loop. */
static void replica_end(struct kv_replica *r)
{
    if (r->merge.is_absorbed)
        kv_home_flush(r->home); /* the mergee's rows must be written before the merger uses them */
    kv_propose_fail_queued(r, OUTCOME_E_NO_RANGE);
    kv_apply_fail_proposals(r, UINT64_MAX, OUTCOME_E_UNKNOWN);
    kv_cut_close(r);
    kv_lease_deinit(r);
    kv_read_deinit(r);
    kv_command_finish_if_done(r);
    kv_snapshot_sender_stop(r);
    kv_snapshot_receiver_stop(r);
    list_del(&r->applied.link);
    list_del(&r->proposals.link);
    kv_node_heartbeat_unwatch(r);
    list_del(&r->life.link); /* a completion may have come before the end of the turn */
    list_del(&r->link);
    map_del(&r->loop->replica, r->tag, r);
    atomic_fetch_sub_explicit(&r->loop->count.replica_count, 1, memory_order_relaxed);
    atomic_fetch_sub_explicit(&r->home->store->replica_count, 1, memory_order_relaxed);
    if (r->life.should_wipe)
        replica_wipe(r);
    announce_end(r);
}

/* Ends a closed replica, and frees it if no job refers to it. Each job calls this again when it
 * ends. */
void kv_replica_reap(struct kv_replica *r)
{
    if (!r->life.is_ended) {
        r->life.is_ended = true;
        r->life.ref_count++; /* streams that end now release the replica and must not free it yet */
        replica_end(r);
        r->life.ref_count--;
    }
    if (r->life.ref_count > 0)
        return;
    must(!net_timer_is_set(&r->timer) && !net_timer_is_set(&r->tick));
    must(list_empty(&r->log.persisted_link) && list_empty(&r->life.link));
    raft_deinit(&r->raft);
    kv_apply_drop_deferred(r);
    mem_free(r->applied.config);
    kv_meter_deinit(&r->meter);
    buf_deinit(&r->size.middle);
    buf_deinit(&r->size.hotspot);
    kv_sequence_reset(r);
    kv_space_map_free(&r->spaces);
    if (r->has_range)
        range_deinit(&r->range);
    mem_free(r);
}
