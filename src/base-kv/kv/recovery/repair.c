/* Replaces the files of a store by copies from the other nodes.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The replicas of a store share their files, so damage that is no hole in some rows concerns them all.
 *
 * 1. They give up their leaderships, but vote and serve what they can read while a range needs them.
 * 2. When every range has a healthy leader and a quorum without this node, each loop closes its
 * replicas. The last one lets the engine delete the files.
 * 3. Each loop writes its tombstones again, and then deletes the logs. After a crash before that, the
 * replicas start without rows.
 * 4. The balancers replace the silent members by new ones.
 *
 * If the logs are sound and the leaders can send rows, the replicas only stop in step 2: another node may have
 * just died. They keep their votes, and get their rows as refill.c describes. */
#include "kv/recovery/recovery_priv.h"
#include "kv/recovery/snapshot_priv.h"
#include "kv/step/step_priv.h"

/* Two nodes that find damage at the same time know of each other by then. */
#define ANNOUNCE_USEC CONTACT_REFUTE_USEC
#define OBSOLETE_BYTES_MIN ((uint64_t)64 << 20)

/* --- the decision, on loop 0 */

/* Of two nodes with damage, the one with the lower id goes first, and the other votes meanwhile. */
static bool stays_in_quorum(const struct kv_loop *l, const struct range_member *m)
{
    int order = uuid_cmp(&m->node, &l->kv->conf.node);
    return order != 0 && m->is_current && m->lag <= KV_BEHIND_ENTRIES &&
           kv_node_is_live(l, &m->node) &&
           (order > 0 ||
            !cluster_member_has_flag(l->cluster_view, &m->node, CLUSTER_FLAG_STORAGE_FAILED));
}

bool kv_repair_is_dispensable(const struct kv_loop *l, const struct range_descriptor *leader)
{
    unsigned voters = 0, staying = 0;
    for (unsigned i = 0; i < leader->member_count; i++) {
        voters += leader->member[i].is_voter;
        staying += leader->member[i].is_voter && stays_in_quorum(l, &leader->member[i]);
    }
    return staying > voters / 2 && !leader->is_joint && leader->rows == RANGE_ROWS_INTACT &&
           !uuid_eq(&leader->leader, &l->kv->conf.node) &&
           !cluster_member_has_flag(l->cluster_view, &leader->leader, CLUSTER_FLAG_STORAGE_FAILED);
}

static bool is_dispensable_route(const void *home, const struct kv_route *route)
{
    const struct kv_home *h = home;
    struct range_descriptor d;
    return kv_range_directory_of_leader(h, route->id, &route->leader, &d) &&
           kv_repair_is_dispensable(h->loop, &d);
}

/* A living member that is behind will soon make this node dispensable, and a damaged one may be replacing
 * its own files. A range that a halted store could not split off has no leader yet. */
static bool is_refillable_route(const void *home, const struct kv_route *route)
{
    const struct kv_home *h = home;
    const struct uuid *self = &h->loop->kv->conf.node;
    struct range_descriptor d;
    if (!route->is_local && !h->store->recovery.has_unopened_replica)
        return true;
    if (!kv_range_directory_of_leader(h, route->id, &route->leader, &d) ||
        d.rows != RANGE_ROWS_INTACT || uuid_eq(&d.leader, self))
        return false;
    for (const struct range_member *m = d.member; m < d.member + d.member_count; m++)
        if (!uuid_eq(&m->node, self) && !uuid_eq(&m->node, &d.leader) &&
            kv_node_is_live(h->loop, &m->node) && !stays_in_quorum(h->loop, m))
            return false;
    return true;
}

/* New rows would not mend a log. */
static bool can_refill(const struct kv_home *h)
{
    struct kv_store *s = h->store;
    return engine_state_is_damaged(s->state, NULL) &&
           (!s->has_log_damage || engine_state_is_halted(s->state)) &&
           kv_client_covers_all_keys(h->client, is_refillable_route, h);
}

/* A node with a full disk cannot apply the purge that would empty it. */
static bool is_full_of_obsolete_rows(const struct kv_home *h)
{
    const struct kv_route *route;
    struct range_descriptor d;
    uint64_t current_bytes = 0;
    if (kv_store_disk(h->store) != KV_DISK_FULL)
        return false;
    for (size_t i = 0; (route = kv_client_route_at(h->client, i)); i++)
        if (route->is_local && kv_range_directory_of_leader(h, route->id, &route->leader, &d))
            current_bytes += d.bytes;
    return engine_state_total_bytes(h->store->state) > 2 * current_bytes + OBSOLETE_BYTES_MIN;
}

static void begin_if_possible(struct kv_home *h, usec_t now)
{
    struct kv_store *s = h->store;
    char what[ENGINE_DAMAGE_MAX];
    bool is_damaged = engine_state_is_damaged(s->state, what);
    if (is_damaged && !s->recovery.is_reported) {
        kv_counter_add(&h->loop->count.damage_count, 1);
        log_line(s->kv->conf.log, LOG_LEVEL_ERROR, "kv.store.damaged",
                 "store %s is damaged (%s). This node replaces it when intact replicas lead all "
                 "its ranges",
                 s->name, what);
    }
    s->recovery.is_reported = is_damaged;
    if (!is_damaged && !is_full_of_obsolete_rows(h))
        s->recovery.due_at = 0;
    else if (s->recovery.due_at == 0)
        s->recovery.due_at = now + ANNOUNCE_USEC;
    if (s->recovery.due_at == 0 || now < s->recovery.due_at)
        return;
    s->recovery.keeps_logs = can_refill(h);
    if (!s->recovery.keeps_logs && !kv_client_covers_all_keys(h->client, is_dispensable_route, h))
        return;
    log_line(s->kv->conf.log, LOG_LEVEL_WARN, "kv.store.replaced",
             "this node deletes store %s, which %s, and copies it from the other nodes", s->name,
             is_damaged ? "is damaged" : "fills the disk with outdated rows");
    s->recovery.due_at = 0;
    s->has_log_damage = s->recovery.is_reported = false;
    s->phase_count++;
}

/* --- the steps, on every loop */

/* Returns true if no replica is left. */
static bool close_replicas(struct kv_home *h)
{
    bool is_empty = true;
    list_each_item (r, &h->loop->replicas, struct kv_replica, link) {
        is_empty = is_empty && r->home != h;
        if (r->home == h && !r->life.is_closed)
            kv_damaged_close(r);
    }
    return is_empty;
}

/* Ends all that uses the files. */
static bool stop_replicas(struct kv_home *h)
{
    kv_home_flush(h);
    list_each_item (r, &h->loop->replicas, struct kv_replica, link) {
        if (r->home != h || r->life.is_closed)
            continue;
        kv_snapshot_sender_stop(r);
        kv_snapshot_receiver_stop(r);
        if (!r->has_range)
            continue;
        kv_replica_stop(r, "its store was damaged");
        kv_space_map_free(&r->spaces);
        r->spaces.space = 0;
        r->damage.rows = RANGE_ROWS_NONE;
    }
    return true;
}

/* The last loop that ends a step begins the next one. */
static void end_step(struct kv_home *h, unsigned step)
{
    struct kv_store *s = h->store;
    h->recovery.repair_step = step;
    if (++s->recovery.ended_count < s->kv->loop_count)
        return;
    s->recovery.ended_count = 0;
    if (step % KV_PHASE_COUNT == KV_PHASE_CLOSING)
        engine_state_clear(s->state);
    s->phase_count++;
}

void kv_repair_upkeep(struct kv_home *h, usec_t now)
{
    unsigned step = h->store->phase_count;
    if (step % KV_PHASE_COUNT == KV_PHASE_IDLE) {
        if (h->loop->index == 0)
            begin_if_possible(h, now);
        return;
    }
    kv_catch_up_on_deleted(h);
    if (step == h->recovery.repair_step)
        return;
    if (step % KV_PHASE_COUNT == KV_PHASE_CLOSING &&
        (h->store->recovery.keeps_logs ? stop_replicas(h) : close_replicas(h))) {
        end_step(h, step);
    } else if (step % KV_PHASE_COUNT == KV_PHASE_CLEARING &&
               !engine_state_is_clearing(h->store->state)) {
        kv_meta_put_tombstones(h);
        kv_damaged_destroy_all(h);
        end_step(h, step);
    }
}
