/* Tracks the replicas of this node that are behind their leaders, and finds room for their snapshots.
 * SPDX-License-Identifier: Apache-2.0 */
#include "kv/replica/meta_priv.h"
#include "kv/recovery/recovery_priv.h"
#include "kv/recovery/snapshot_priv.h"

#define BURST_USEC (5 * USEC_SEC)   /* a replica that has been current may be behind for so long */
#define REPLACE_USEC (3 * USEC_SEC) /* between the removal of a member and its successor */
/* The first check after a start may come before the first append, with an old descriptor. */
#define RETURN_CHECKS 2u

/* --- progress */

/* A slow arbiter is always many entries behind a busy leader. So it counts only whether the arbiter has
 * applied in time what was committed at an earlier check. */
static bool is_prompt_arbiter(struct kv_replica *r, uint64_t commit, usec_t now)
{
    struct kv_loop *l = r->loop;
    if (!cluster_member_has_flag(l->cluster_view, &l->kv->conf.node, CLUSTER_FLAG_ARBITER) ||
        r->applied.index < r->recovery.goal_index)
        return false;

    bool is_prompt = r->recovery.goal_at != 0 && now < r->recovery.goal_at + BURST_USEC;
    r->recovery.goal_index = commit;
    r->recovery.goal_at = now;
    return is_prompt && r->recovery.missing_room == 0;
}

static void count_replica(struct kv_replica *r, usec_t now, struct kv_catch_up *sum)
{
    struct range_descriptor d;
    bool is_current = r->raft.is_quiet || kv_replica_is_leader(r);
    if (!is_current && raft_status_get(&r->raft).leader == 0)
        return;
    uint64_t commit = is_current ? 0 : r->leader_commit;
    if (!is_current && kv_range_directory_leader_of(r, &d) && d.commit > commit)
        commit = d.commit;
    uint64_t lag = kv_excess(commit, r->applied.index);
    if (r->damage.rows >= RANGE_ROWS_HOLED) { /* its log says nothing about its rows */
        sum->range_count += kv_snapshot_receiver_is_running(r) || r->recovery.missing_room > 0;
        sum->missing_room += r->recovery.missing_room;
        kv_snapshot_receiver_add_progress(r, sum);
        return;
    }
    uint64_t lag_max = r->recovery.missing_room > 0 ? 0 : KV_BEHIND_ENTRIES;
    bool keeps_up = is_prompt_arbiter(r, commit, now) || lag <= lag_max;
    if (is_current || (keeps_up && !kv_snapshot_receiver_is_running(r))) {
        r->recovery.behind_at = r->recovery.missing_room = 0;
        r->life.is_returning &= ++r->recovery.current_count < RETURN_CHECKS;
        return;
    }
    r->recovery.behind_at = r->recovery.behind_at ? r->recovery.behind_at : now;
    if (!r->life.is_returning && now < r->recovery.behind_at + BURST_USEC)
        return;
    sum->range_count++;
    sum->returning_count += r->life.is_returning;
    sum->entry_count += lag;
    sum->missing_room += r->recovery.missing_room;
    kv_snapshot_receiver_add_progress(r, sum);
}

/* True if a range of this loop counts on a deleted replica of this node, or still copies its
 * successor. */
static bool awaits_replacement(const struct kv_home *h)
{
    const struct kv_route *route;
    for (size_t i = 0; (route = kv_client_route_at(h->client, i)); i++) {
        struct range_descriptor d;
        if (kv_loop_of(h->store, route->tag) != h->loop ||
            !kv_range_directory_of_leader(h, route->id, &route->leader, &d))
            continue;
        for (const struct range_member *m = d.member; m < d.member + d.member_count; m++)
            if (uuid_eq(&m->node, &h->loop->kv->conf.node) &&
                (!m->is_current || kv_meta_has_tombstone(h, route->tag, m->replica)))
                return true;
    }
    return false;
}

bool kv_catch_up_awaits_split(const struct kv_home *h, const struct range_bounds *bounds)
{
    const struct kv_route *route;
    for (size_t i = 0; (route = kv_client_route_at(h->client, i)); i++) {
        struct range_descriptor d;
        if (route->is_local && !route->is_excluded &&
            range_bounds_overlap(&route->local_bounds, bounds) &&
            !range_bounds_overlap(&route->bounds, bounds) &&
            kv_range_directory_of_leader(h, route->id, &route->leader, &d))
            return true;
    }
    return h->store->right_half_count > 0;
}

void kv_catch_up_on_deleted(struct kv_home *h)
{
    h->recovery.replaced_at = kv_loop_now(h->loop) + REPLACE_USEC;
    h->loop->incarnation += 2; /* the leader of a sleeping range would not miss its member */
}

void kv_catch_up_upkeep(struct kv_loop *l, usec_t now)
{
    struct kv_catch_up sum = {0};
    list_each_item (r, &l->replicas, struct kv_replica, link)
        if (!r->life.is_closed)
            count_replica(r, now, &sum);
    for (unsigned i = 0; i < l->kv->store_count; i++) {
        struct kv_home *h = &l->kv->store[i]->home[l->index];
        if (h->recovery.replaced_at != 0 && awaits_replacement(h))
            h->recovery.replaced_at = now + REPLACE_USEC;
        h->recovery.replaced_at = now < h->recovery.replaced_at ? h->recovery.replaced_at : 0;
        sum.deleted_count += h->recovery.replaced_at != 0;
    }
    uint64_t number[countof(l->recovery.catch_up)];
    memcpy(number, &sum, sizeof sum);
    for (size_t i = 0; i < countof(number); i++)
        l->recovery.catch_up[i] = number[i];
}

struct kv_catch_up kv_catch_up_get(const struct kv *kv)
{
    struct kv_catch_up sum;
    uint64_t number[countof(kv->loop->recovery.catch_up)] = {0};
    for (unsigned k = 0; k < kv->loop_count; k++)
        for (size_t i = 0; i < countof(number); i++)
            number[i] += kv->loop[k].recovery.catch_up[i];
    memcpy(&sum, number, sizeof sum);
    return sum;
}

/* --- room for a snapshot */

/* The old rows stay until the snapshot is complete, because the replica may have to vote or lead. If
 * both do not fit, the replica is deleted, and its successor gets the snapshot. */
static bool delete_for_room(struct kv_replica *r, uint64_t bytes, uint64_t room)
{
    struct range_descriptor d;
    char id[RANGE_ID_TEXT];
    if (!r->has_range || !kv_range_directory_leader_of(r, &d) ||
        !kv_repair_is_dispensable(r->loop, &d))
        return false;
    struct kv_spans spans = kv_spans_all(&r->spaces, &r->range.bounds);
    uint64_t old_bytes = kv_spans_file_bytes(r->home->store, &spans);
    kv_spans_free(&spans);
    if (old_bytes <= KV_SNAPSHOT_SMALL_BYTES || bytes > room + old_bytes)
        return false;
    range_id_format(r->range_id, id);
    log_line(r->loop->kv->conf.log, LOG_LEVEL_WARN, "kv.replica.no_room",
             "range %s %s: a snapshot of %llu MiB does not fit beside the old rows. This node "
             "deletes them first",
             r->home->store->name, id, (unsigned long long)(bytes >> 20));
    kv_catch_up_on_deleted(r->home);
    kv_replica_close(r, /*should_wipe=*/true);
    return true;
}

bool kv_catch_up_has_room(struct kv_replica *r, uint64_t bytes)
{
    struct kv *kv = r->loop->kv;
    struct kv_room room = kv_disk_room(kv);
    uint64_t needed = bytes + kv->recovery.snapshot_awaited_bytes;
    r->recovery.missing_room = 0;
    if (bytes <= KV_SNAPSHOT_SMALL_BYTES || needed <= room.for_data)
        return true;
    /* Other snapshots free their old rows soon, so they are no reason to delete this replica. */
    if (bytes > room.for_data && delete_for_room(r, bytes, room.for_copies))
        return false;
    r->recovery.missing_room = kv_excess(needed, room.for_copies);
    return r->recovery.missing_room == 0;
}
