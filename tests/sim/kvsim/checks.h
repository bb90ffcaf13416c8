/* The checks of each replica of a node after a turn.  SPDX-License-Identifier: Apache-2.0
 *
 * Included by world.h, whose types it uses. */
#pragma once

#include "support/checks.h"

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

static bool has_running_replica(struct world *w, uint64_t tag, const struct raft_member *m)
{
    struct sim_node *n = &w->node[world_node_of(w, &m->store)];
    const struct kv_replica *r = n->is_up ? kv_replica_find(&n->kv->loop[0], tag) : NULL;
    return r && r->id == m->id && r->has_range && !r->life.is_closed;
}

/* A balancer may take the vote of a replica that exists only if another one gets it in the same step,
 * or if the range has more voters than it needs. */
static void check_automatic_change(struct world *w, const struct kv_replica *r)
{
    const struct kv_request *request = r->command.request;
    if (!request || !r->command.is_automatic || request->command.kind != KV_CMD_CONFIG ||
        request->command.voter_count >= r->home->store->conf.voter_count)
        return;

    const struct kv_wire_command *wanted = &request->command;
    const struct raft_config *c = r->applied.config;
    unsigned voter_count = 0;
    bool drops_replica = false;
    for (const struct raft_member *m = c->member; m < c->member + c->count; m++) {
        bool stays = false;
        for (unsigned i = 0; i < wanted->voter_count; i++)
            stays = stays || uuid_eq(&wanted->node[i], &m->store);
        voter_count += (m->role & RAFT_VOTER) != 0;
        drops_replica |= (m->role & RAFT_VOTER) && !stays && has_running_replica(w, r->tag, m);
    }
    if (drops_replica && wanted->voter_count < voter_count)
        fail(w, "a balancer lowers the number of failures that a range survives");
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
    check_automatic_change(w, r);
}

static void check_replica(struct world *w, struct sim_node *n, struct kv_replica *r)
{
    if (r->life.is_closed)
        return;
    if (!update_check_hash(n, r))
        check_raft(w, n, r);
    if (r->has_range && r->is_ready && !r->loading.is_paused && w->app->check)
        w->app->check(n, r);
}
