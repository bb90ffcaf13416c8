/* Creates the stores that the cluster does not have yet.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A node creates a store only if no other node is known to have it, and this node never had it.
 * The store's group is written to the log before anything else.
 * 2. The bootstrap node creates all stores of a new cluster after it has joined. Each node tells in
 * a row whether it may be this node. Of several that may, the one with the lowest UUID is.
 * 3. The data of an early release may lack a store. The node that has led the first store for a
 * while creates it. All members must be alive, so that two nodes do not create the same store. */
#include "kv/bootstrap.h"
#include "alarm/alarm.h"
#include "kv/host_priv.h"
#include "kv/step/step_priv.h"

/* Time after joining in which range descriptors can arrive. */
#define GRACE_USEC (2 * USEC_SEC)
/* The nodes of a new cluster do not start at the same moment. */
#define BLOCKED_USEC (5 * USEC_SEC)
#define ROW_KEY STR("bootstrap") /* in CLUSTER_SPACE_NODE */
#define ROW_MAY STR("1")
#define ROW_MAY_NOT STR("0")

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

static bool is_allowed_to_found(const struct kv_loop *l)
{
    const struct kv_conf *c = &l->kv->conf;
    return c->may_bootstrap || (c->may_bootstrap_now && atomic_load(c->may_bootstrap_now)) ||
           (c->may_bootstrap_by_seeds && cluster_may_bootstrap(l->cluster_view));
}

static bool has_announced(const struct kv_loop *l, const struct uuid *node, struct str value)
{
    const struct cluster_row *row =
        cluster_row_find(l->cluster_view, CLUSTER_SPACE_NODE, ROW_KEY, node);
    return row && str_eq(row->value, value);
}

static bool has_lower_founder(const struct kv_loop *l)
{
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(l->cluster_view, i)); i++)
        if (uuid_cmp(&m->uuid, &l->kv->conf.node) < 0 && has_announced(l, &m->uuid, ROW_MAY))
            return true;
    return false;
}

/* A node whose row has not arrived yet may be a founder. */
static bool may_have_founder(const struct kv_loop *l)
{
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(l->cluster_view, i)); i++)
        if (m->state <= CLUSTER_ST_SUSPECT && !has_announced(l, &m->uuid, ROW_MAY_NOT))
            return true;
    return false;
}

/* On loop 0: announces whether this node may found the stores, and logs once that no node may. */
static void announce(struct kv_loop *l, usec_t now, bool is_new_cluster)
{
    struct str value = is_allowed_to_found(l) ? ROW_MAY : ROW_MAY_NOT;
    if (!has_announced(l, &l->kv->conf.node, value))
        must(cluster_row_put(l->cluster_view, CLUSTER_SPACE_NODE, ROW_KEY, value));
    if (!is_new_cluster || !cluster_is_joined(l->cluster_view) || may_have_founder(l))
        l->bootstrap.no_founder_at = 0;
    else if (l->bootstrap.no_founder_at == 0)
        l->bootstrap.no_founder_at = now;
    bool is_blocked =
        l->bootstrap.no_founder_at != 0 && now >= l->bootstrap.no_founder_at + BLOCKED_USEC;
    /* an owner that decides about the founding knows the reason, and logs it */
    if (is_blocked && !l->bootstrap.is_blocked && !l->kv->conf.may_bootstrap_now)
        log_line(l->kv->conf.log, LOG_LEVEL_ERROR, "kv.store.no_founder", "%s: %s",
                 alarm_info(ALARM_STORES_NOT_FOUNDED)->sentence,
                 alarm_info(ALARM_STORES_NOT_FOUNDED)->remedy);
    l->bootstrap.is_blocked = is_blocked;
}

bool kv_bootstrap_is_blocked(const struct kv *kv)
{
    return kv->loop[0].bootstrap.is_blocked;
}

bool kv_bootstrap_is_done(struct kv *kv)
{
    for (unsigned i = 0; i < kv->store_count; i++)
        if (!kv->store[i]->conf.may_be_missing && !is_store_known(&kv->loop[0], kv->store[i]))
            return false;
    return true;
}

/* The number of voters that the leader of a range of this store reports; 0 without a leader. */
static unsigned reported_voter_count(const struct kv_loop *l, const struct kv_store *s)
{
    char prefix[KV_STORE_NAME_MAX + 2];
    const struct cluster_row *row;
    size_t at = 0;
    unsigned count = 0;
    snprintf(prefix, sizeof prefix, "%s/", s->name);
    while (count == 0 && (row = cluster_row_next(l->cluster_view, CLUSTER_SPACE_RANGE_DIRECTORY,
                                                 str_of(prefix), &at))) {
        struct range_descriptor d;
        if (range_descriptor_decode(row->value, &d) != 0 || d.role != RANGE_ROLE_LEADER)
            continue;
        for (unsigned i = 0; i < d.member_count; i++)
            count += d.member[i].is_voter;
    }
    return count;
}

bool kv_bootstrap_is_replicated(const struct kv *kv)
{
    for (unsigned i = 0; i < kv->store_count; i++)
        if (kv->store[i]->conf.voter_count != 1 &&
            reported_voter_count(&kv->loop[0], kv->store[i]) < 3)
            return false;
    return true;
}

/* True if this node bootstraps the cluster, and joined it at least GRACE_USEC ago. Records when it
 * joined. */
static bool poll_may_bootstrap(struct kv_loop *l, usec_t now)
{
    if (!l->cluster_view)
        return true;
    if (!is_allowed_to_found(l) || has_lower_founder(l) || !cluster_is_joined(l->cluster_view)) {
        l->bootstrap.joined_at = 0;
        return false;
    }
    l->bootstrap.joined_at = l->bootstrap.joined_at ? l->bootstrap.joined_at : now;
    return now >= l->bootstrap.joined_at + GRACE_USEC;
}

/* True for a member that may have created a store and cannot tell this node about it now. */
static bool may_hide_store(const struct cluster_member *m)
{
    return m->state == CLUSTER_ST_SUSPECT || m->state == CLUSTER_ST_DEAD;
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
        is_leader = !may_hide_store(m);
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
    if (l->index == 0 && l->cluster_view)
        announce(l, now, is_new_cluster);
    for (unsigned i = 0; i < kv->store_count; i++) {
        struct kv_store *s = kv->store[i];
        unsigned shard = s->conf.is_one_loop ? kv_shard_of(s, 0) : i;
        bool as_bootstrap_node =
            may_bootstrap && (is_new_cluster || !s->conf.may_be_missing || !l->cluster_view);
        if (shard % kv->loop_count != l->index || s->is_created ||
            (!as_bootstrap_node && !as_leader))
            continue;
        if (is_store_known(l, s) || (!s->conf.may_be_missing && !as_bootstrap_node))
            continue;
        /* Choose an epoch that places the first range on this loop. Nodes that found a store in
         * the same millisecond must not get the same one. */
        uint64_t epoch =
            kv_loop_hlc(l) + hash_bytes(kv->conf.node.b, sizeof kv->conf.node.b, 0) % UINT16_MAX;
        while (kv_shard(s, (struct range_id){epoch, 0}) % kv->loop_count != l->index)
            epoch++;
        kv_create_store(&s->home[l->index], epoch);
    }
}
