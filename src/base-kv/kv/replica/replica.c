/* The role, readiness and time of a replica.
 * SPDX-License-Identifier: Apache-2.0 */
#include "kv/replica/meta_priv.h"
#include "kv/replica/replica_priv.h"

/* Under backpressure of the engine, ticks are further apart, as they may delete many rows. */
#define SLOW_TICK_PRESSURE 25
#define SLOW_TICK_USEC (100 * USEC_MSEC)

void kv_replica_report(struct kv_replica *r, enum kv_event event)
{
    if (r->life.is_closed)
        return;
    if (list_empty(&r->events.link))
        list_push_back(&r->loop->turn.reported, &r->events.link);
    r->events.bits |= event;
    kv_loop_wake(r->loop);
}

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

uint64_t kv_replica_snapshot_bytes(const struct kv_replica *r)
{
    bool has_split = raft_status_get(&r->raft).base < r->log.split_index;
    return has_split && r->log.split_bytes > r->size.bytes ? r->log.split_bytes : r->size.bytes;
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
    /* If the replica has not caught up yet, apply_end calls this again. */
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

/* At the leader: schedules a tick of the machine. */
void kv_replica_tick_soon(struct kv_replica *r)
{
    bool is_slow = engine_state_backpressure(r->home->store->state) >= SLOW_TICK_PRESSURE;
    usec_t at = kv_loop_now(r->loop) + (is_slow ? SLOW_TICK_USEC : KV_MACHINE_TICK_USEC);
    if (r->is_leader_announced)
        net_timer_set_by(r->loop->net, &r->tick, at);
}

/* Tells the host when this replica starts or stops leading. It counts as leader only after it has
 * applied an entry of its own term. */
void kv_replica_announce_leadership(struct kv_replica *r)
{
    struct raft_status st = raft_status_get(&r->raft);
    bool leads =
        st.role == RAFT_LEADER && r->is_ready && !r->life.is_closed && r->applied.term == st.term;
    if (leads == r->is_leader_announced)
        return;
    r->is_leader_announced = leads;
    const struct kv_host *h = &r->home->store->conf.host;
    struct kv_range_view v;
    kv_replica_view(r, &v);
    if (leads) {
        atomic_fetch_add_explicit(&r->loop->count.leader_count, 1, memory_order_relaxed);
        kv_counter_add(&r->loop->count.elected_count, 1);
        kv_replica_report(r, KV_EVENT_ELECTED);
        kv_replica_tick_soon(r);
    } else {
        atomic_fetch_sub_explicit(&r->loop->count.leader_count, 1, memory_order_relaxed);
        net_timer_del(r->loop->net, &r->tick);
    }
    if (h->leader)
        h->leader(h->arg, &v, leads);
    kv_range_directory_put(r, /*is_forced=*/true);
}

/* --- time of the range */

/* Returns the time of the range as an HLC value: the cluster's time, but at least the time of the
 * last command plus the time since it was applied. So a slow clock cannot turn it back. A range that
 * is ahead loses a millisecond per second, until it has the time of the others and can merge. */
uint64_t kv_replica_now(struct kv_replica *r)
{
    usec_t now = kv_loop_input_now(r->loop);
    usec_t time_max = net_loop_time_max(r->loop->net);
    usec_t time = net_loop_time(r->loop->net) + usec_until(kv_loop_now(r->loop), now);
    time = usec_min(time, time_max);

    if (r->range.hlc != r->time.hlc) {
        r->time.hlc = r->range.hlc;
        r->time.at = now;
        r->time.cluster_time = time;
    }
    r->time.cluster_time = usec_min(r->time.cluster_time, time);

    /* The monotonic clock may have leapt, or the time of the cluster may have been set forward. */
    usec_t elapsed = usec_min(usec_until(r->time.at, now), time - r->time.cluster_time);
    usec_t time_min = hlc_ms(r->time.hlc) * USEC_MSEC + elapsed - elapsed / 1000;
    return hlc_of_ms(usec_max(time, time_min) / USEC_MSEC);
}

/* Returns an id for a merge or a new range. It is odd, because even serials belong to restores. */
uint64_t kv_replica_new_serial(struct kv_replica *r)
{
    return hash_u64(kv_loop_hlc(r->loop) + hash_u64(r->tag + r->id)) | 1;
}

/* Returns the timestamp for a new command, later than that of every earlier command. */
uint64_t kv_replica_hlc(struct kv_replica *r)
{
    if (r->time.clock.last < r->range.hlc)
        r->time.clock.last = r->range.hlc;
    return hlc_now(&r->time.clock, hlc_ms(kv_replica_now(r)) * USEC_MSEC);
}

/* --- lookup and end */

static bool has_tag(const void *item, const void *key)
{
    return ((const struct kv_replica *)item)->tag == *(const uint64_t *)key;
}

struct kv_replica *kv_replica_find(struct kv_loop *l, uint64_t tag)
{
    return map_find(&l->replica, tag, has_tag, &tag);
}

/* Stops the replica and tells the host. It is freed at the end of the turn, or later if a job still
 * refers to it. should_wipe: its rows and log are deleted too. */
void kv_replica_close(struct kv_replica *r, bool should_wipe)
{
    struct kv_loop *l = r->loop;
    if (r->life.is_closed)
        return;
    r->life.is_closed = true;
    r->life.should_wipe = should_wipe;
    kv_replica_announce_leadership(r);
    if (r->has_range)
        kv_replica_set_ready(r, false);
    net_timer_del(l->net, &r->timer);
    net_timer_del(l->net, &r->tick);
    list_push_back(&l->turn.closed, &r->life.link);
    kv_loop_wake(l);
}

void kv_replica_delete_for_good(struct kv_replica *r)
{
    kv_meta_tombstone_note(r->home, r->tag, /*id=*/UINT64_MAX);
    r->life.is_last = true;
    kv_replica_close(r, /*should_wipe=*/true);
}

void kv_replica_release(struct kv_replica *r)
{
    if (--r->life.ref_count > 0)
        return;
    must(!net_timer_is_set(&r->timer) && !net_timer_is_set(&r->tick));
    must(r->life.is_ended && list_empty(&r->life.link));
    raft_deinit(&r->raft);
    kv_load_drop_deferred(r);
    mem_free(r->applied.config);
    kv_meter_deinit(&r->meter);
    buf_deinit(&r->size.middle);
    buf_deinit(&r->size.hotspot);
    buf_deinit(&r->events.snapshot_peers);
    kv_space_map_free(&r->spaces);
    if (r->has_range)
        range_deinit(&r->range);
    mem_free(r);
}
