/* The few places where the simulator reaches into the product. The linker redirects these calls, by the
 * list SIM_SEAMS in mk/tests.mk.  SPDX-License-Identifier: Apache-2.0 */
#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/core/loop_priv.h"
#include "broker/route/target_priv.h"
#include "cluster/link.h"
#include "dist/index.h"
#include "engine/dir.h"
#include "kv/kv.h"
#include "net/loop.h"
#include "sim/mqtt/simulation.h"
#include "stores/stores.h"

#define TINY_FACTOR_MAX 4u
#define HEAVY_WORK_BYTES (5u << 20) /* a loop expects to write them for a slice of its turn */

#define SEAM(name) __typeof__(name) __real_##name, __wrap_##name

SEAM(engine_dir_open);
SEAM(kv_new);
SEAM(stores_new);
SEAM(cluster_link_cast);
SEAM(kv_client_query);
SEAM(kv_client_propose);
SEAM(kv_client_propose_repeatable);
SEAM(net_loop_post);
SEAM(net_loop_turn_usec);
SEAM(dist_index_match);
SEAM(broker_targets_match);

/* ---- sizes ---- */

/* Takes the place of base/capacity.c. All nodes of a world get the same size. */
size_t capacity(const char *name, size_t usual, size_t least)
{
    uint64_t hash = hash_str(str_of(name), play.settings->seed);
    if (hash % 100 >= play.settings->tiny_percent)
        return usual;
    return usec_min(least * (1 + hash / 100 % TINY_FACTOR_MAX), usual);
}

/* A disk in memory needs no reserve. */
int __wrap_engine_dir_open(const struct engine_dir_conf *conf, struct engine_dir **out,
                           struct buf *out_why)
{
    struct engine_dir_conf own = *conf;
    own.reserve_bytes = 0;
    return __real_engine_dir_open(&own, out, out_why);
}

/* With a short log, a node that was away needs a snapshot. */
int __wrap_kv_new(const struct kv_conf *conf, struct kv **out)
{
    struct kv_conf own = *conf;
    own.limits.log_segment_bytes = capacity("file of the log", 1 << 20, 64 << 10);
    own.limits.log_bytes_max = capacity("log of a range", 64 << 20, 16 << 10);
    own.limits.batch_bytes_max = capacity("entry of the log", 1 << 20, 512);
    own.limits.snapshot_part_bytes = capacity("part of a snapshot", 512 << 10, 1024);
    return __real_kv_new(&own, out);
}

int __wrap_stores_new(const struct stores_conf *conf, struct stores **out)
{
    struct stores_conf own = *conf;
    own.has_tiny_steps = capacity("step of a broadcast", 100, 1) < 100;
    return __real_stores_new(&own, out);
}

/* ---- faults ---- */

/* Work takes no time here, so no turn would ever be long enough to put off the rest of its work. */
usec_t __wrap_net_loop_turn_usec(const struct net_loop *l)
{
    static uint64_t count;
    uint64_t hash = hash_u64(play.settings->seed + ++count);
    if (play.settings->has_long_turns && hash % 2 == 0)
        net_loop_expect_output((struct net_loop *)(uintptr_t)l, hash / 4 % HEAVY_WORK_BYTES);
    return __real_net_loop_turn_usec(l);
}

/* To fill a lane in earnest would take megabytes for each lost cast. */
int __wrap_cluster_link_cast(struct cluster_link *l, const struct cluster_call *c)
{
    if (c->priority == CLUSTER_PRIORITY_BULK && faults_strike(ACTION_FULL_LANES))
        return CLUSTER_LINK_E_OVERLOADED;
    return __real_cluster_link_cast(l, c);
}

/* In earnest, a request to a store fails only when its range has had no leader for many seconds. So a failure
 * would hardly ever meet the later steps of an operation. */
struct request {
    kv_reply_cb *cb;
    void *arg;
    enum outcome failure;
};

static void on_store_reply(void *arg, const struct kv_reply *reply)
{
    struct request r = *(struct request *)arg;
    struct kv_reply failed = {.outcome = r.failure, .bytes = STR(""), .range_end = STR("")};
    mem_free(arg);
    r.cb(r.arg,
         reply->outcome == OUTCOME_OK && faults_strike(ACTION_LOST_REPLIES) ? &failed : reply);
}

static struct request *request_new(kv_reply_cb *cb, void *arg, enum outcome failure)
{
    return mem_dup(&(struct request){cb, arg, failure}, sizeof(struct request));
}

void __wrap_kv_client_query(struct kv_client *c, const struct kv_query *q, kv_reply_cb *cb,
                            void *arg)
{
    __real_kv_client_query(c, q, on_store_reply, request_new(cb, arg, OUTCOME_E_UNAVAILABLE));
}

void __wrap_kv_client_propose(struct kv_client *c, struct str key, struct str command,
                              usec_t deadline, kv_reply_cb *cb, void *arg)
{
    if (cb)
        __real_kv_client_propose(c, key, command, deadline, on_store_reply,
                                 request_new(cb, arg, OUTCOME_E_UNKNOWN));
    else
        __real_kv_client_propose(c, key, command, deadline, cb, arg);
}

void __wrap_kv_client_propose_repeatable(struct kv_client *c, const struct kv_proposal *p,
                                         kv_reply_cb *cb, void *arg)
{
    __real_kv_client_propose_repeatable(c, p, on_store_reply,
                                        request_new(cb, arg, OUTCOME_E_UNKNOWN));
}

/* ---- points within a turn at which other threads may run ---- */

void __wrap_net_loop_post(struct net_loop *from, struct net_loop *to, struct net_message *message,
                          void (*fn)(struct net_loop *here, struct net_message *message))
{
    sys_preempt(1);
    __real_net_loop_post(from, to, message, fn);
}

void __wrap_dist_index_match(const struct dist_index *index, struct str tenant, struct str topic,
                             struct dist_match *out)
{
    __real_dist_index_match(index, tenant, topic, out);
    sys_preempt(10);
}

static bool has_caught_up(const void *stores)
{
    return stores_index_state_get(stores) != STORES_INDEX_BEHIND;
}

/* A thread that has read shared state while it was outdated goes on only when it no longer is. */
const struct broker_targets *
__wrap_broker_targets_match(struct broker_loop *l, struct broker_tenant *tenant, struct str topic)
{
    const struct broker_targets *targets = __real_broker_targets_match(l, tenant, topic);
    sys_preempt_until(has_caught_up, l->stores);
    return targets;
}
