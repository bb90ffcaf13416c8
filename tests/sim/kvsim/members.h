/* The members of the ranges: whether all exist, and the state that each reports.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "lib/raft.h"
#include "sim/kvsim/world.h"

/* Three voters exist, and none of them is on a lost disk. */
static bool has_three_voters(struct world *w, const struct raft_config *c)
{
    unsigned voters = 0;
    for (size_t i = 0; i < c->count; i++) {
        struct uuid current_uuid = world_uuid(w, world_node_of(w, &c->member[i].store));
        voters += (c->member[i].role & RAFT_VOTER) && uuid_eq(&current_uuid, &c->member[i].store);
    }
    return !c->is_joint && voters == 3;
}

/* Every range has its voters, and no membership change is pending. */
static bool is_membership_stable(struct world *w)
{
    for (unsigned i = 0; i < w->node_count; i++) {
        if (!w->node[i].is_up || list_empty(&w->node[i].kv->loop[0].replicas))
            return false;
        list_each (&w->node[i].kv->loop[0].replicas, x) {
            const struct kv_replica *r = container_of(x, struct kv_replica, link);
            const struct raft_config *c = raft_config_get(&r->raft);
            if (!has_three_voters(w, c) || !r->applied.config ||
                !raft_config_eq(c, r->applied.config))
                return false;
        }
    }
    return true;
}

static void print_replica(unsigned node, const struct kv_replica *r)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    struct raft_status st = raft_status_get(&r->raft);
    printf("  node %u range %016llx [%.*s, %.*s) version %u replica %llu role %d term %llu commit "
           "%llu applied %llu last %llu "
           "rows %d ready %d paused %d frozen %d merging %d command %d entry %d config",
           node, (unsigned long long)r->range_id.id, STR_ARG(r->range.bounds.start),
           STR_ARG(r->range.bounds.end), r->range.version.boundary, (unsigned long long)r->id,
           (int)st.role, (unsigned long long)st.term, (unsigned long long)st.commit,
           (unsigned long long)r->applied.index, (unsigned long long)st.last, (int)r->damage.rows,
           r->is_ready, r->loading.is_paused, r->range.frozen != 0, (int)r->range.merge.state,
           r->command.request ? (int)r->command.request->command.kind : -1,
           r->command.entry != NULL);
    for (size_t i = 0; i < c->count; i++)
        printf(" %llu@%u/%d", (unsigned long long)c->member[i].id, c->member[i].store.b[1] - 1u,
               c->member[i].role);
    printf("\n");
}
