/* On every member: the mergee hands its rows to the merger (merge.c, 2).
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "kv/step_priv.h"

/* Goes from the merger's loop to the mergee's loop and back, and transfers the mergee's rows. */
struct kv_handoff {
    struct net_message message;
    struct kv_store *store;
    struct kv_loop *merger_loop;
    uint64_t merger_tag, commit_index;          /* index of COMMIT in the merger's log */
    uint64_t mergee_tag, last_index, last_term; /* last valid entry of the mergee's log */
    bool is_found; /* the mergee is on this node, and has filled in the following fields */
    uint64_t group;
    struct kv_space_map spaces;
    struct range_bounds bounds; /* owned if is_found */
};

void kv_handoff_free(struct kv_handoff *h)
{
    if (!h)
        return;
    kv_space_map_free(&h->spaces);
    if (h->is_found)
        range_bounds_free(&h->bounds);
    mem_free(h);
}

/* Deletes the mergee's log after the batch that reassigns its rows is on the disk. */
struct wipe_job {
    struct kv_state_job job;
    uint64_t group;
};

/* The mergee's metadata is gone from the disk, so its log can be deleted too. */
static void on_metadata_deleted(struct kv_state_job *job)
{
    struct wipe_job *w = container_of(job, struct wipe_job, job);
    engine_log_put_destroy(kv_loop_log_batch(job->loop, /*needs_sync=*/true), w->group);
    kv_loop_wake(job->loop);
    mem_free(w);
}

static void on_wipe_dropped(struct kv_state_job *job)
{
    /* The next start finds a group with a tombstone and deletes it. */
    mem_free(container_of(job, struct wipe_job, job));
}

/* Deletes everything of the mergee except its rows. */
static void delete_mergee_metadata(struct kv_replica *r, const struct kv_handoff *h)
{
    struct wipe_job *w = mem_new(sizeof *w);
    w->group = h->group;
    w->job.loop = r->loop;
    w->job.done = on_metadata_deleted;
    w->job.drop = on_wipe_dropped;
    w->job.is_sync = true;
    kv_meta_tombstone_put(r->home, h->mergee_tag, h->group, kv_home_batch(r->home));
    kv_state_submit_after_flush(r, &w->job);
}

/* On the merger's loop: continues with the COMMIT that waited for the mergee's rows. If this node
 * has no usable mergee, the merger needs the rows of another node. */
static void on_handoff_answer(struct net_loop *here, struct net_message *message)
{
    struct kv_handoff *h = container_of(message, struct kv_handoff, message);
    struct kv_replica *r = kv_replica_find(h->merger_loop, h->merger_tag);
    bool is_awaited = r && r->loading.is_loaded && r->loading.deferred_count > 0 &&
                      r->loading.deferred[0]->index == h->commit_index;
    (void)here;
    if (is_awaited && h->is_found) {
        r->merge.absorbed = h;
        r->loading.is_paused = false;
        r->life.ref_count++;
        kv_apply_resume(r);
        kv_replica_step(r,
                        &(struct raft_event){.kind = RAFT_EV_APPLIED, .index = r->applied.index});
        r->life.ref_count--;
        return;
    }
    if (is_awaited)
        kv_replica_stop(r, "it lacks the rows of a merged neighbour");
    kv_handoff_free(h); /* if found but not needed, the next start deletes what is on the disk */
}

static void return_handoff(struct kv_handoff *h, struct kv_loop *from)
{
    net_loop_post(from->net, h->merger_loop->net, &h->message, on_handoff_answer);
}

/* Called when no loop reads the mergee's machine any more. */
void kv_merge_on_machine_released(void *machine, void *arg)
{
    struct kv_handoff *h = arg;
    struct kv_loop *from = kv_loop_of(h->store, h->mergee_tag);
    if (machine)
        h->store->conf.ops->free(machine);
    return_handoff(h, from);
}

/* At the right range (mergee): when its whole log is applied, records where its rows are and closes
 * the replica. The end of the replica then returns the handoff to the merger. */
void kv_merge_hand_off(struct kv_replica *r)
{
    struct kv_handoff *h = r->merge.handoff;
    if (!h || r->life.is_closed || r->loading.is_paused || !r->is_ready ||
        r->applied.index < h->last_index)
        return;
    h->is_found = true;
    h->group = r->group;
    h->bounds = range_bounds_dup(&r->range.bounds);
    h->spaces = kv_space_map_dup(&r->spaces);
    r->merge.is_absorbed = true;
    kv_meta_tombstone_all(r->home, r->tag);
    kv_replica_close(r, /*should_wipe=*/false);
}

/* The replica ends without handing off its rows: tells a waiting merger that it was not found. */
void kv_merge_fail_handoff(struct kv_replica *r)
{
    struct kv_handoff *h = r->merge.handoff;
    r->merge.handoff = NULL;
    if (h)
        return_handoff(h, r->loop);
}

/* On the mergee's loop: tells its raft that the log is committed up to the last valid entry. The
 * handoff follows when that entry is applied. */
static void on_handoff_request(struct net_loop *here, struct net_message *message)
{
    struct kv_handoff *h = container_of(message, struct kv_handoff, message);
    struct kv_loop *l = kv_loop_of(h->store, h->mergee_tag);
    struct kv_replica *r = kv_replica_find(l, h->mergee_tag);
    (void)here;
    if (!r || r->life.is_closed || r->merge.handoff || kv_replica_is_stopped(r)) {
        return_handoff(h, l);
        return;
    }
    r->merge.handoff = h;
    kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_COMMITTED,
                                            .snapshot = {0, h->last_index, h->last_term, NULL}});
}

/* If the entry is the COMMIT of a merge, pauses the replica and asks the local replica of the right
 * range for its rows. Returns true if the entry must wait for them. */
bool kv_merge_pause_for_handoff(struct kv_replica *r, const struct raft_entry *entry)
{
    struct range_command c;
    if (r->range.merge.state != RANGE_MERGE_BEGUN || entry->type != RAFT_ENTRY_DATA ||
        r->merge.absorbed || range_command_decode(entry->payload, &c) != 0 ||
        c.kind != RANGE_CMD_MERGE_COMMIT || !range_can_commit(&r->range, &c))
        return false;
    struct kv_handoff *h = mem_new(sizeof *h);
    h->store = r->home->store;
    h->merger_loop = r->loop;
    h->merger_tag = r->tag;
    h->commit_index = entry->index;
    h->mergee_tag = kv_tag(h->store, c.other);
    h->last_index = c.other_index;
    h->last_term = c.other_term;
    r->loading.is_paused = true;
    net_loop_post(r->loop->net, kv_loop_of(h->store, h->mergee_tag)->net, &h->message,
                  on_handoff_request);
    return true;
}

/* Applies COMMIT: adds the rows of the right range to this replica without moving them, and reloads
 * the machine. */
void kv_merge_apply(struct kv_replica *r)
{
    struct kv_handoff *h = r->merge.absorbed;
    must(h != NULL);
    r->merge.absorbed = NULL;
    r->applied.is_meta_dirty = r->is_route_dirty = true;
    kv_space_map_merge(&r->spaces, h->bounds.start, &h->spaces);
    delete_mergee_metadata(r, h);
    kv_handoff_free(h);
    kv_load_begin(r, NULL);
}
