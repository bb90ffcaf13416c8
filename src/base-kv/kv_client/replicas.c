/* Chooses the replica that answers a query of KV_READ_REPLICA.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The choice only spreads the load. The replica itself makes sure that its answer is current
 * (kv/requests/read.c), and a query that it does not answer goes to the leader. */
#include "cluster/cluster.h"
#include "kv_client/client_priv.h"

/* A replica that has failed a query gets no others for this time. A node that hangs costs a query
 * more time than the local replica, which always answers. */
#define AVOID_LOCAL_USEC USEC_SEC
#define AVOID_REMOTE_USEC (5 * USEC_SEC)

static const struct uuid *self_of(const struct kv_client *c)
{
    return &c->store->host->conf.node;
}

static struct kv_client_replica *replica_find(const struct kv_client_route *r,
                                              const struct uuid *node)
{
    for (unsigned i = 0; i < r->replicas.count; i++)
        if (uuid_eq(&r->replicas.remote[i].node, node))
            return &r->replicas.remote[i];
    return NULL;
}

void kv_client_update_replicas(struct kv_client *c, const struct range_descriptor *of_leader)
{
    struct kv_client_route *r = kv_client_route_of_id(c, of_leader->id);
    if (!r || of_leader->term < r->replicas.term)
        return;
    struct kv_client_replica *remote = mem_new((of_leader->member_count + 1) * sizeof *remote);
    unsigned count = 0;
    r->info.is_excluded = of_leader->version.config >= r->info.version.config;
    for (unsigned i = 0; i < of_leader->member_count; i++) {
        const struct range_member *m = &of_leader->member[i];
        const struct kv_client_replica *known = replica_find(r, &m->node);
        if (uuid_eq(&m->node, self_of(c)))
            r->info.is_excluded = false;
        else if (m->is_current)
            remote[count++] = known ? *known : (struct kv_client_replica){.node = m->node};
    }
    mem_free(r->replicas.remote);
    r->replicas.remote = remote;
    r->replicas.count = count;
    r->replicas.term = of_leader->term;
}

const struct uuid *kv_client_route_replica_at(const struct kv_route *route, size_t i)
{
    const struct kv_client_route *r = container_of(route, const struct kv_client_route, info);
    return i < r->replicas.count ? &r->replicas.remote[i].node : NULL;
}

static bool is_slow(const struct kv_client *c, const struct uuid *node)
{
    return cluster_member_has_flag(c->loop->conf.cluster_view, node, CLUSTER_FLAGS_SLOW);
}

bool kv_client_replica_is_local(const struct kv_client *c, const struct kv_client_route *r)
{
    return r->info.is_local && r->info.is_ready && !is_slow(c, self_of(c));
}

struct uuid kv_client_replica_choose(struct kv_client *c, const struct kv_client_route *r)
{
    usec_t now = kv_client_now(c);
    if (kv_client_replica_is_local(c, r) && now >= r->replicas.avoid_local_until)
        return *self_of(c);
    const struct kv_client_replica *usable[RANGE_MEMBER_MAX];
    unsigned count = 0;
    for (unsigned i = 0; i < r->replicas.count; i++)
        if (now >= r->replicas.remote[i].avoid_until && !is_slow(c, &r->replicas.remote[i].node))
            usable[count++] = &r->replicas.remote[i];
    return count > 0 ? usable[rng_below(c->loop->conf.rng, count)]->node : r->info.leader;
}

void kv_client_replica_avoid(struct kv_client *c, struct kv_client_route *r,
                             const struct uuid *node)
{
    struct kv_client_replica *remote = replica_find(r, node);
    if (remote)
        remote->avoid_until = usec_add(kv_client_now(c), AVOID_REMOTE_USEC);
    else if (uuid_eq(node, self_of(c)))
        r->replicas.avoid_local_until = usec_add(kv_client_now(c), AVOID_LOCAL_USEC);
}
