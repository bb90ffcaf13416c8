/* The range directory: the descriptors of all replicas, shared through gossip.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The rows are in CLUSTER_SPACE_RANGE_DIRECTORY. The key is "<store>/<range id>", the value is a
 * descriptor, and the owner is the replica's node.
 *
 * 1. A row is written at once if something has changed that other nodes act on. Changed numbers
 * alone are written every ten seconds if the range is busy or large or a member's lag changes, otherwise
 * every minute. This matters because each row is sent to every node of the cluster.
 * 2. Other nodes use the rows only as hints. Versions and Raft make the decisions. */
#include "kv/replica/replica_priv.h"

#define REFRESH_USEC (10 * USEC_SEC)
#define REFRESH_OTHERS_USEC (60 * USEC_SEC)
/* Commands since the last row that make a range busy. $SYS alone writes a few every ten seconds. */
#define BUSY_COMMANDS 100
/* The followers of a larger range keep their log until the next row. */
#define LARGE_BYTES (8u << 20)
/* A member that is silent this long is not up to date; any election is over by then. */
#define SILENT_MS (CONTACT_NEW_LEADER_USEC / USEC_MSEC)
/* The same on a node that has lost a link: it must not hand its ranges to the node behind it. */
#define SILENT_INDIRECT_MS 500

static enum range_replica_role role_of(const struct kv_replica *r)
{
    const struct raft_member *m = raft_config_find(raft_config_get(&r->raft), r->id);
    if (r->raft.role == RAFT_LEADER)
        return RANGE_ROLE_LEADER;
    if (!m)
        return RANGE_ROLE_NONE;
    if (!raft_config_is_voter(raft_config_get(&r->raft), r->id))
        return RANGE_ROLE_LEARNER;
    return r->raft.role == RAFT_FOLLOWER ? RANGE_ROLE_FOLLOWER : RANGE_ROLE_CANDIDATE;
}

bool kv_loop_is_apart(const struct kv_loop *l)
{
    return cluster_member_has_flag(l->cluster_view, &l->kv->conf.node, CLUSTER_FLAG_INDIRECT);
}

static uint64_t silent_ms_max(const struct kv_loop *l)
{
    return kv_loop_is_apart(l) ? SILENT_INDIRECT_MS : SILENT_MS;
}

/* Adds the members to a descriptor. Only a leader knows their lag and when they were last heard. */
void kv_range_directory_members(const struct kv_replica *r, struct range_descriptor *out)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    usec_t now = kv_loop_now(r->loop);
    out->is_joint = c->is_joint;
    for (size_t i = 0; i < c->count && out->member_count < RANGE_MEMBER_MAX; i++) {
        const struct raft_member *m = &c->member[i];
        struct range_member *o = &out->member[out->member_count++];
        struct raft_peer p;
        *o = (struct range_member){
            .node = m->store,
            .replica = m->id,
            .is_voter = m->role & RAFT_VOTER,
            .is_learner = m->role & RAFT_LEARNER,
            .is_next_voter = m->role & RAFT_NEXT_VOTER,
            .is_next_learner = m->role & RAFT_NEXT_LEARNER,
            .is_current = m->id == r->id,
        };
        if (m->id == r->id || !raft_peer_get(&r->raft, m->id, &p))
            continue;
        o->lag = r->raft.log.last > p.match ? r->raft.log.last - p.match : 0;
        /* Sleeping members are not asked; node_heartbeat.c wakes the range if one fails. */
        o->silent_ms =
            now > p.contact_at && !r->raft.is_quiet ? (now - p.contact_at) / USEC_MSEC : 0;
        /* Only a member that accepts entries directly counts as up to date. */
        o->is_current = p.state == RAFT_PEER_REPLICATE && o->silent_ms < silent_ms_max(r->loop);
        o->is_missing = m->id == r->missing.id && r->missing.at > p.contact_at &&
                        now < r->missing.at + CONTACT_NEW_LEADER_USEC;
    }
}

void kv_range_directory_describe(const struct kv_replica *r, struct range_descriptor *out)
{
    struct raft_status st = raft_status_get(&r->raft);
    *out = (struct range_descriptor){
        .id = r->range_id,
        .bounds = range_bounds_all(),
        .replica = r->id,
        .role = role_of(r),
        .leader = kv_replica_leader(r),
        .term = st.term,
        .commit = st.commit,
        .applied = r->applied.index,
        .log_bytes = r->log.bytes,
        .bytes = r->size.bytes,
        .common_bytes = r->size.common.bytes,
        .new_common_bytes = r->size.common.new_bytes,
        .middle_skew = r->size.middle_skew,
        .rate = r->meter.command_rate,
        .load = r->meter.load,
        .has_middle = r->size.is_known && r->size.has_middle,
        .can_share_load = r->meter.can_share,
        .is_load_indivisible = r->meter.is_indivisible,
        .is_idle = r->meter.is_idle,
        .fanout = r->size.fanout,
        .has_hotspot = r->size.is_known && r->size.hotspot.n > 0,
        .is_ready = r->is_ready,
        .can_refill = true,
        .rows = r->damage.rows,
    };
    if (r->has_range) {
        out->version = r->range.version;
        out->bounds = r->range.bounds;
    }
    if (out->role == RANGE_ROLE_LEADER)
        kv_range_directory_members(r, out);
}

void kv_range_directory_key(const struct kv_home *h, struct range_id range,
                            char out[KV_RANGE_DIRECTORY_KEY_MAX])
{
    char id[RANGE_ID_TEXT];
    range_id_format(range, id);
    snprintf(out, KV_RANGE_DIRECTORY_KEY_MAX, "%s/%s", h->store->name, id);
}

/* Hash of the fields that other nodes act on. */
static uint64_t hash_key_fields(const struct range_descriptor *d)
{
    uint64_t h = hash_u64(d->rows * 16 + d->role * 2 + d->is_ready) +
                 hash_u64(range_version_pack(d->version) + 3);
    h ^= hash_bytes(d->leader.b, sizeof d->leader.b, 7) + d->term;
    h += d->role == RANGE_ROLE_LEADER ? hash_u64(d->load * 2 + d->is_load_indivisible) : 0;
    for (unsigned i = 0; i < d->member_count; i++)
        h = hash_u64(
            h ^ (d->member[i].replica * 4 + d->member[i].is_current * 2ul + d->member[i].is_voter));
    return h;
}

static uint64_t max_lag(const struct range_descriptor *d)
{
    uint64_t lag = 0;
    for (unsigned i = 0; i < d->member_count; i++)
        lag = d->member[i].lag > lag ? d->member[i].lag : lag;
    return lag;
}

/* Gossips the replica's descriptor: at once if is_forced or if other nodes act on the change, and
 * only now and then if just its numbers have changed. */
void kv_range_directory_put(struct kv_replica *r, bool is_forced)
{
    struct kv_loop *l = r->loop;
    usec_t now = kv_loop_now(l);
    if (!l->cluster_view || r->life.is_closed || (r->announced.is_quiet && !is_forced))
        return;
    struct range_descriptor d;
    struct buf row = {0};
    char key[KV_RANGE_DIRECTORY_KEY_MAX];
    kv_range_directory_describe(r, &d);
    /* Voters list the members too, for ranges without a leader. Learners do not, to keep rows
     * short. */
    if (d.role == RANGE_ROLE_FOLLOWER || d.role == RANGE_ROLE_CANDIDATE)
        kv_range_directory_members(r, &d);
    uint64_t hash = hash_key_fields(&d);
    bool is_busy =
        d.role == RANGE_ROLE_LEADER &&
        (d.bytes >= LARGE_BYTES || r->applied.index - r->announced.applied >= BUSY_COMMANDS);
    uint64_t lag = max_lag(&d);
    bool has_lag_changed = r->announced.lag != lag;
    usec_t refresh = is_busy || has_lag_changed ? REFRESH_USEC : REFRESH_OTHERS_USEC;
    bool is_old = now >= r->announced.at + refresh &&
                  (r->announced.applied != r->applied.index || has_lag_changed);
    if (hash != r->announced.hash || is_forced || is_old) {
        r->announced.hash = hash;
        r->announced.at = now;
        r->announced.applied = r->applied.index;
        r->announced.lag = lag;
        range_descriptor_encode(&d, &row);
        kv_range_directory_key(r->home, r->range_id, key);
        bool is_put = cluster_row_put(l->cluster_view, CLUSTER_SPACE_RANGE_DIRECTORY, str_of(key),
                                      buf_str(&row));
        r->reason = is_put ? NULL : "its descriptor is too large for the cluster's shared table";
    }
    r->announced.is_quiet = r->raft.is_quiet && r->announced.applied == r->applied.index &&
                            r->announced.lag == 0 && r->meter.load == 0;
    buf_deinit(&row);
}

void kv_range_directory_remove(struct kv_replica *r)
{
    char key[KV_RANGE_DIRECTORY_KEY_MAX];
    if (!r->loop->cluster_view)
        return;
    kv_range_directory_key(r->home, r->range_id, key);
    cluster_row_del(r->loop->cluster_view, CLUSTER_SPACE_RANGE_DIRECTORY, str_of(key));
}

/* Passes the replica's bounds, leader and readiness to the clients on all loops of this node. fn
 * (may be NULL) is called when all loops have the update. */
void kv_range_directory_update_routes(struct kv_replica *r, bool is_gone,
                                      void (*fn)(void *machine, void *arg), void *arg)
{
    struct kv_route_update update = {
        .id = r->range_id,
        .leader = kv_replica_leader(r),
        .term = raft_status_get(&r->raft).term,
        .is_local = true,
        .is_gone = is_gone,
        .is_ready = r->is_ready,
        .machine = r->machine,
        .bounds = range_bounds_all(),
    };
    if (!r->has_range && !fn)
        return;
    if (r->has_range) {
        update.version = r->range.version;
        update.bounds = r->range.bounds;
    }
    kv_client_update_route_on_all_loops(r->home->client, &update, fn, arg);
}

/* --- learning from other nodes */

bool kv_range_directory_of_node(const struct kv_home *h, struct range_id id,
                                const struct uuid *node, struct range_descriptor *out)
{
    char key[KV_RANGE_DIRECTORY_KEY_MAX];
    if (!h->loop->cluster_view || !kv_node_is_live(h->loop, node))
        return false;
    kv_range_directory_key(h, id, key);
    const struct cluster_row *row =
        cluster_row_find(h->loop->cluster_view, CLUSTER_SPACE_RANGE_DIRECTORY, str_of(key), node);
    return row && range_descriptor_decode(row->value, out) == 0;
}

bool kv_range_directory_of_leader(const struct kv_home *h, struct range_id id,
                                  const struct uuid *leader, struct range_descriptor *out)
{
    return kv_range_directory_of_node(h, id, leader, out) && out->role == RANGE_ROLE_LEADER;
}

/* The route also names the leader of a replica that has no configuration yet. */
bool kv_range_directory_leader_of(const struct kv_replica *r, struct range_descriptor *out)
{
    struct uuid leader = kv_replica_leader(r);
    const struct kv_route *route;
    for (size_t i = 0; uuid_is_zero(&leader) && (route = kv_client_route_at(r->home->client, i));
         i++)
        if (route->tag == r->tag)
            leader = route->leader;
    return kv_range_directory_of_leader(r->home, r->range_id, &leader, out);
}
