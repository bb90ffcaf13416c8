/* The checks of each replica of a node after a turn.  SPDX-License-Identifier: Apache-2.0
 *
 * Included by world.h, whose types it uses. */
#pragma once

/* Records a hash of all that check_raft reads; true if it equals the hash of the last call. */
static bool update_check_hash(struct sim_node *n, const struct kv_replica *r)
{
    uint64_t state = hash_bytes(&r->raft, sizeof r->raft, replica_key(r) ^ r->applied.durable);
    state = hash_bytes(r->raft.peer, r->raft.peer_count * sizeof *r->raft.peer,
                       state ^ r->applied.index);
    uint64_t *last = &n->checked[hash_u64(replica_key(r)) % countof(n->checked)];
    state ^= (uint64_t)r->range.version.boundary << 2 | (uint64_t)r->has_range << 1 | r->is_ready;
    bool is_same = *last == state;
    *last = state;
    return is_same;
}

static void check_raft(struct world *w, const struct sim_node *n, struct kv_replica *r)
{
    raft_check(&r->raft);
    uint64_t term = r->raft.hard.term;
    if (r->raft.role == RAFT_LEADER &&
        first_seen(&w->leaders, r->tag, term, n->cluster_view.node) != n->cluster_view.node)
        fail(w, "two leaders of one range in one term");
    if (r->raft.log.base > r->applied.durable)
        fail(w, "the log was cut beyond what the rows have for good");
    if (!r->has_range)
        return;
    if (r->is_ready &&
        first_seen(&w->boots, replica_key(r), n->boot_id * SIM_NODE_MAX + n->cluster_view.node, 0) >
            r->applied.index)
        fail(w, "ready before what was committed at start is applied");
    range_check(&r->range);
}

static void check_replica(struct world *w, struct sim_node *n, struct kv_replica *r)
{
    if (r->life.is_closed || (w->check_turns > 1 && n->loop->turns % w->check_turns != 0))
        return;
    if (!update_check_hash(n, r))
        check_raft(w, n, r);
    if (r->has_range && r->is_ready && !r->loading.is_paused && w->app->check)
        w->app->check(n, r);
}
