/* Takes a closed replica out of every part.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "kv/host_priv.h"
#include "kv/peer_priv.h"
#include "kv/snapshot_priv.h"
#include "kv/step_priv.h"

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
    kv_propose_fail_appended(r, UINT64_MAX, OUTCOME_E_UNKNOWN);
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
    kv_load_drop_deferred(r);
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
