/* kv on one node: the Raft log, the stores and the loops.
 * SPDX-License-Identifier: Apache-2.0
 *
 * struct kv_loop     kv on one loop (loop_priv.h)
 * struct kv_home     one store on one loop (loop_priv.h)
 * struct kv_replica  one range on this node (replica_priv.h)
 *
 * Only the thread of its loop uses a struct. Messages and atomic fields are the exceptions. */
#pragma once

#include <errno.h>
#include <stdatomic.h>

#include "kv/balance/state_priv.h"
#include "kv/recovery/state_priv.h"
#include "balance/balance.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/mem.h"
#include "engine/log.h"
#include "engine/state.h"
#include "kv/damage.h"
#include "kv/disk.h"
#include "kv_client/route.h"
#include "raft/raft.h"

#define KV_STORE_MAX 16
#define KV_LOOP_MAX 64
#define KV_STORE_NAME_MAX 31

struct kv_home;
struct kv_loop;

/* The files of a store are replaced in these steps (repair.c). */
enum kv_phase { KV_PHASE_IDLE, KV_PHASE_CLOSING, KV_PHASE_CLEARING, KV_PHASE_COUNT };

struct kv_store {
    struct kv *kv;
    char name[KV_STORE_NAME_MAX + 1];
    struct kv_store_conf conf;
    uint64_t hash; /* hash of the name, used in messages */
    unsigned index;
    bool is_created;
    _Atomic uint32_t replica_count;    /* on all loops */
    _Atomic uint32_t right_half_count; /* applied splits whose right replica is not created yet */
    _Atomic unsigned phase_count;      /* of the phases that have ended */
    _Atomic bool has_log_damage;
    struct engine_state *state;
    struct kv_client *client; /* on loop 0 */
    struct kv_home *home;     /* array of loop_count */
    struct kv_recovery_store recovery;
};

struct kv {
    struct kv_conf conf;
    struct raft_conf raft_conf;
    struct engine_log *log;
    struct engine_fs mem_fs; /* files of the log if it has no directory */
    struct kv_store *store[KV_STORE_MAX];
    unsigned store_count;
    struct kv_loop *loop; /* array of loop_count */
    unsigned loop_count;
    struct kv_client_host *clients;
    bool is_started;
    _Atomic bool is_stopping;
    bool is_stopped;             /* kv_stop has ended */
    _Atomic uint64_t group_last; /* largest group number so far */
    _Atomic uint64_t reserve_bytes, log_budget_bytes;
    _Atomic usec_t saturated_at; /* of the last batch with is_saturated; 0: none */
    _Atomic usec_t lagged_at;    /* when an engine last had a lag; 0: never */
    struct kv_drain *drain;      /* the running drain; owned by loop 0 */
    struct kv_recovery_node recovery;
    struct kv_balance_node balance;
};

/* The tag identifies a range in messages and maps: a hash of the store's name and the range id. */
static inline uint64_t kv_tag(const struct kv_store *s, struct range_id id)
{
    return kv_route_tag(s->hash, id);
}

/* Selects the loop of a range by its tag or id. Take it modulo the number of loops of the node. */
static inline uint32_t kv_shard_of(const struct kv_store *s, uint64_t tag)
{
    return kv_route_shard(s->hash, s->conf.is_one_loop, tag);
}

static inline uint32_t kv_shard(const struct kv_store *s, struct range_id id)
{
    return kv_shard_of(s, kv_tag(s, id));
}

static inline uint64_t kv_excess(uint64_t value, uint64_t limit)
{
    return value > limit ? value - limit : 0;
}

/* store.c */
/* The loop of this node that owns the range with this tag. */
struct kv_loop *kv_loop_of(const struct kv_store *s, uint64_t tag);
struct kv_store *kv_store_of_hash(const struct kv *kv, uint64_t hash);
bool kv_node_is_live(const struct kv_loop *l, const struct uuid *node); /* true for this node */
uint64_t kv_store_hash(struct str name);
/* True while the replicas of the store are being deleted. */
bool kv_store_is_replacing(const struct kv_store *s);

/* disk.c */
enum kv_disk kv_store_disk(const struct kv_store *s);
