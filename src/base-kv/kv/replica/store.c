/* Finds stores, their loops, and the state of other nodes.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/crc.h"
#include "kv/replica/loop_priv.h"

uint64_t kv_store_hash(struct str name)
{
    return hash_u64((uint64_t)crc_update(0, name.p, name.n) << 32 | name.n);
}

struct kv_loop *kv_loop_of(const struct kv_store *s, uint64_t tag)
{
    return &s->kv->loop[kv_shard_of(s, tag) % s->kv->loop_count];
}

unsigned kv_store_loop(const struct kv_store *s)
{
    must(s->conf.is_one_loop);
    return kv_loop_of(s, 0)->index;
}

struct kv_store *kv_store_of_hash(const struct kv *kv, uint64_t hash)
{
    for (unsigned i = 0; i < kv->store_count; i++)
        if (kv->store[i]->hash == hash)
            return kv->store[i];
    return NULL;
}

struct kv_store *kv_store_of_name(const struct kv *kv, struct str name)
{
    return kv_store_of_hash(kv, kv_store_hash(name));
}

bool kv_node_is_slow(const struct kv *kv, unsigned loop, const struct uuid *node)
{
    return cluster_member_has_flag(kv->loop[loop].cluster_view, node, CLUSTER_FLAGS_SLOW);
}

bool kv_node_is_live(const struct kv_loop *l, const struct uuid *node)
{
    if (!l->cluster_view)
        return uuid_eq(node, &l->kv->conf.node);
    const struct cluster_member *m = cluster_member_find(l->cluster_view, node);
    return m && (m->state == CLUSTER_ST_ALIVE || m->state == CLUSTER_ST_SUSPECT);
}

bool kv_store_is_replacing(const struct kv_store *s)
{
    return s->phase_count % KV_PHASE_COUNT != KV_PHASE_IDLE;
}
