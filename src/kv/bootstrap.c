/* Creates the stores that the cluster does not have yet.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A node creates a store only if no other node is known to have it, and this node never had it.
 * The store's group is written to the log before anything else.
 * 2. The bootstrap node creates all stores of a new cluster after it has joined.
 * 3. A store that came with a later version of the program is created when every live node knows
 * it, by the node that has led the first store for a while. All members that could have created it
 * must be alive, so that two nodes do not create the same store. */
#include "kv/meta_priv.h"

/* Time after joining in which range descriptors can arrive. */
#define GRACE_USEC (2 * USEC_SEC)

/* True if a route, tombstone, local replica or gossiped descriptor shows that the store was
 * created. */
static bool is_store_known(struct kv_loop *l, struct kv_store *s)
{
    char prefix[KV_STORE_NAME_MAX + 2];
    size_t at = 0;
    if (kv_client_route_at(s->home[l->index].client, 0) || s->home[l->index].tombstone.count > 0)
        return true;
    if (atomic_load_explicit(&s->replica_count, memory_order_relaxed) > 0)
        return true;
    if (!l->cluster_view)
        return false;
    snprintf(prefix, sizeof prefix, "%s/", s->name);
    return cluster_row_next(l->cluster_view, CLUSTER_SPACE_RANGE_DIRECTORY, str_of(prefix), &at) !=
           NULL;
}

/* True if this node bootstraps the cluster, and joined it at least GRACE_USEC ago. Records when it
 * joined. */
static bool poll_may_bootstrap(struct kv_loop *l, usec_t now)
{
    const struct kv_conf *c = &l->kv->conf;
    if (!l->cluster_view)
        return true;
    if (!(c->may_bootstrap ||
          (c->may_bootstrap_by_seeds && cluster_may_bootstrap(l->cluster_view))) ||
        !cluster_is_joined(l->cluster_view)) {
        l->bootstrap.joined_at = 0;
        return false;
    }
    l->bootstrap.joined_at = l->bootstrap.joined_at ? l->bootstrap.joined_at : now;
    return now >= l->bootstrap.joined_at + GRACE_USEC;
}

/* True if every live member knows the stores of this protocol version. */
static bool all_nodes_support(const struct kv_loop *l, uint16_t protocol)
{
    const struct cluster_member *m;
    for (size_t i = 0; l->cluster_view && (m = cluster_member_at(l->cluster_view, i)); i++)
        if (m->version_max < protocol && cluster_is_live(l->cluster_view, &m->uuid, /*epoch=*/0))
            return false;
    return true;
}

/* True for a member that may have created a store and cannot tell this node about it now. */
static bool may_hide_store(const struct kv *kv, const struct cluster_member *m)
{
    bool is_unreachable = m->state == CLUSTER_ST_SUSPECT || m->state == CLUSTER_ST_DEAD;
    for (unsigned i = 0; i < kv->store_count && is_unreachable; i++)
        if (kv->store[i]->conf.protocol > 0 && m->version_max >= kv->store[i]->conf.protocol)
            return true;
    return false;
}

/* True if this node has led the first range of the first store for CONTACT_GOSSIP_USEC, while no node that
 * may have created a store was unreachable. Records when this began. */
static bool poll_may_add_stores(struct kv_loop *l, usec_t now)
{
    const struct kv_route *first =
        kv_client_route_of(l->kv->store[0]->home[l->index].client, STR(""));
    const struct cluster_member *m;
    bool is_leader = first && uuid_eq(&first->leader, &l->kv->conf.node);
    for (size_t i = 0; is_leader && (m = cluster_member_at(l->cluster_view, i)); i++)
        is_leader = !may_hide_store(l->kv, m);
    l->bootstrap.leads_at = !is_leader ? 0 : l->bootstrap.leads_at ? l->bootstrap.leads_at : now;
    return is_leader && now >= l->bootstrap.leads_at + CONTACT_GOSSIP_USEC;
}

/* Called periodically: creates missing stores. The bootstrap node creates those of a new cluster. A
 * store that a later version added is created by the leader of the first store. */
void kv_bootstrap_stores(struct kv_loop *l)
{
    struct kv *kv = l->kv;
    usec_t now = kv_loop_now(l);
    bool may_bootstrap = poll_may_bootstrap(l, now);
    bool is_new_cluster = !is_store_known(l, kv->store[0]);
    bool as_leader = !is_new_cluster && l->cluster_view && poll_may_add_stores(l, now);
    for (unsigned i = 0; i < kv->store_count; i++) {
        struct kv_store *s = kv->store[i];
        unsigned shard = s->conf.is_one_loop ? kv_shard_of(s, 0) : i;
        bool as_bootstrap_node =
            may_bootstrap && (is_new_cluster || s->conf.protocol == 0 || !l->cluster_view);
        if (shard % kv->loop_count != l->index || s->is_created ||
            (!as_bootstrap_node && !as_leader))
            continue;
        if (is_store_known(l, s) || (s->conf.protocol == 0 && !as_bootstrap_node) ||
            !all_nodes_support(l, s->conf.protocol))
            continue;
        /* Choose an epoch that places the first range on this loop. */
        uint64_t epoch = kv_loop_hlc(l);
        while (kv_shard(s, (struct range_id){epoch, 0}) % kv->loop_count != l->index)
            epoch++;
        s->is_created = true;
        kv_meta_create_store(&s->home[l->index], epoch);
    }
}
