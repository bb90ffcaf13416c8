/* Decides how much of its log a replica keeps.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A log is compacted only up to the entries whose rows are synced.
 * 2. An absent member gets a log of up to half the size of the range, within the budget and within half
 * of the free space. Beyond that, a snapshot is hardly slower.
 * 3. A member that gets a snapshot or makes progress may use more, and a part of the reserve. Otherwise
 * it would need one snapshot after the other under load.
 * 4. Followers keep the log for absent members too, as one of them may lead when the member returns. They
 * release only what the leader's descriptor shows on all members: a member may have stalled since.
 * 5. A damaged replica keeps the entries behind its old and its new rows, as long as the disk has room. */
#include "kv/recovery/recovery_priv.h"
#include "kv/recovery/snapshot_priv.h"
#include "kv/step/step_priv.h"

#define SYNC_USEC (5 * USEC_SEC) /* interval between two syncs of a store's rows, */
#define SYNC_BYTES (64u << 20)   /* unless a log has grown by this much */
#define COMPACT_BYTES (4u << 20) /* shorter logs are not compacted */
#define PROGRESS_USEC (30 * USEC_SEC)
#define ABSENT_ENTRIES_MAX (2u << 20) /* each takes 24 bytes of memory */

/* The members for which the log is not too long yet. */
struct allowance {
    bool for_absent, for_progressing, for_snapshot;
};

static struct allowance allowance_of(const struct kv_replica *r)
{
    struct kv *kv = r->loop->kv;
    struct kv_room room = kv_disk_room(kv);
    struct raft_status st = raft_status_get(&r->raft);
    struct engine_log_stats all;
    engine_log_stats(kv->log, &all);
    uint64_t range_bytes = kv_replica_snapshot_bytes(r);
    bool is_short = r->log.bytes < kv->conf.limits.log_bytes_max;
    bool has_room = room.for_copies > kv->reserve_bytes / 4;
    return (struct allowance){
        .for_absent = r->log.bytes <= range_bytes / 2 && st.last - st.base <= ABSENT_ENTRIES_MAX &&
                      all.live_bytes <= kv->log_budget_bytes && all.disk_bytes <= room.for_data,
        /* The size of a range is that of its compressed files. */
        .for_progressing = has_room && r->log.bytes / 2 <= range_bytes + r->recovery.sent_bytes,
        .for_snapshot = has_room || is_short,
    };
}

/* An estimate. A fast leader writes more than the limit between two compactions, so the whole log would be too
 * long even for a member that lacks only the last entries. */
static uint64_t bytes_needed_by(const struct kv_replica *r, const struct raft_peer *p)
{
    struct raft_status st = raft_status_get(&r->raft);
    if (p->match <= st.base || st.last == st.base)
        return r->log.bytes;
    return r->log.bytes / (st.last - st.base) * kv_excess(st.last, p->match);
}

static bool is_allowed(const struct kv_replica *r, const struct raft_peer *p, struct allowance a)
{
    usec_t now = kv_loop_now(r->loop);
    bool is_answering = now < p->contact_at + r->loop->kv->conf.election_usec;
    /* The receiver of a snapshot acknowledges it only after the end of the stream. */
    bool awaits_ack = p->state == RAFT_PEER_PROBE && p->next == r->recovery.sent_index + 1;
    usec_t progress_at = usec_max(p->match_at, awaits_ack ? r->recovery.sent_at : 0);
    bool needs_little = bytes_needed_by(r, p) < r->loop->kv->conf.limits.log_bytes_max;
    return a.for_absent || (needs_little && is_answering) ||
           (a.for_progressing && now < progress_at + PROGRESS_USEC);
}

/* These two return the last entry that no member needs. */
static uint64_t unneeded_at_leader(struct kv_replica *r, struct allowance a)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    uint64_t index = kv_snapshot_sender_index_min(r);
    for (size_t i = 0; i < c->count && !r->log.is_damaged; i++) {
        struct raft_peer p;
        if (raft_peer_get(&r->raft, c->member[i].id, &p) && p.state != RAFT_PEER_SNAPSHOT &&
            is_allowed(r, &p, a))
            index = usec_min(index, p.match);
    }
    return index;
}

static uint64_t unneeded_at_follower(const struct kv_replica *r, struct allowance a)
{
    struct range_descriptor d;
    uint64_t index = UINT64_MAX;
    if (!a.for_absent)
        return index;
    if (!kv_range_directory_leader_of(r, &d))
        return 0;
    for (const struct range_member *m = d.member; m < d.member + d.member_count; m++)
        index = usec_min(index, kv_excess(d.commit, m->lag));
    return index;
}

static bool has_long_log(const struct kv_replica *r, const struct kv_home *h)
{
    return r->home == h && !r->life.is_closed &&
           (h->loop->kv->recovery.is_log_damaged ||
            r->log.bytes >= usec_min(h->loop->kv->conf.limits.log_bytes_max, COMPACT_BYTES));
}

/* Only the log knows how many bytes the last compaction has left. */
static void measure_log(struct kv_replica *r)
{
    struct engine_log_group g;
    if (engine_log_group(r->loop->kv->log, r->group, &g) != 0)
        return;
    if (g.is_damaged)
        kv_replica_report_log(r, "its log is damaged");
    else
        r->log.bytes = g.bytes + (g.last_index - g.floor_index) * KV_LOG_ENTRY_OVERHEAD;
    engine_log_group_deinit(&g);
}

static void compact_log(struct kv_replica *r)
{
    struct allowance a = allowance_of(r);
    if (!a.for_snapshot)
        kv_snapshot_sender_fail_oldest(r);
    uint64_t index =
        kv_replica_is_leader(r) ? unneeded_at_leader(r, a) : unneeded_at_follower(r, a);
    index = r->loop->kv->recovery.is_log_damaged ? r->applied.durable
                                                 : usec_min(index, r->applied.durable);
    if (!a.for_snapshot && kv_replica_is_stopped(r))
        index = raft_status_get(&r->raft).applied;
    else if (a.for_snapshot && kv_snapshot_receiver_is_running(r))
        return;
    if (index > raft_status_get(&r->raft).base)
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_COMPACT, .index = index});
}

/* --- syncing rows */

struct sync_job {
    struct kv_state_job job;
    struct kv_home *home;
};

static void on_rows_synced(struct kv_state_job *job)
{
    struct sync_job *sync = container_of(job, struct sync_job, job);
    struct kv_home *h = sync->home;
    h->recovery.sync.is_running = false;
    mem_free(sync);
    list_each_item (r, &h->loop->replicas, struct kv_replica, link) {
        if (r->home != h || r->life.is_closed || r->applied.syncing == 0)
            continue;
        r->applied.durable = r->applied.syncing;
        r->applied.syncing = 0;
        compact_log(r);
    }
}

static void on_sync_dropped(struct kv_state_job *job)
{
    mem_free(container_of(job, struct sync_job, job));
}

static void sync_rows(struct kv_home *h, usec_t now)
{
    struct sync_job *sync = mem_new(sizeof *sync);
    sync->home = h;
    sync->job.loop = h->loop;
    sync->job.done = on_rows_synced;
    sync->job.drop = on_sync_dropped;
    h->recovery.sync.is_running = true;
    h->recovery.sync.at = now + SYNC_USEC;
    h->unsynced_log_bytes = 0;
    kv_home_flush(h);
    kv_state_sync(h->store, &sync->job);
}

void kv_log_retention_upkeep(struct kv_home *h, usec_t now)
{
    bool needs_sync = false;
    bool is_due = now >= h->recovery.sync.at || h->unsynced_log_bytes >= SYNC_BYTES ||
                  h->loop->kv->recovery.is_log_damaged;
    list_each_item (r, &h->loop->replicas, struct kv_replica, link)
        if (has_long_log(r, h) && kv_replica_is_stopped(r))
            compact_log(r); /* a halted store ends no sync */
    if (h->recovery.sync.is_running || !is_due)
        return;
    list_each_item (r, &h->loop->replicas, struct kv_replica, link) {
        if (has_long_log(r, h))
            measure_log(r);
        if (!has_long_log(r, h) || kv_replica_is_stopped(r))
            continue;
        if (r->applied.index == r->applied.durable) {
            compact_log(r); /* a member has caught up while the range was idle */
        } else {
            r->applied.syncing = r->applied.index;
            needs_sync = true;
        }
    }
    if (needs_sync)
        sync_rows(h, now);
}
