/* The few places where the simulator reaches into the product. The linker redirects these calls, by the
 * list SIM_SEAMS in mk/tests.mk.  SPDX-License-Identifier: Apache-2.0 */
#include "base/capacity.h"
#include "base/hash.h"
#include "broker/core/loop_priv.h"
#include "broker/route/target_priv.h"
#include "cluster/link.h"
#include "dist/index.h"
#include "engine/dir.h"
#include "kv/kv.h"
#include "net/loop.h"
#include "sim/mqtt/simulation.h"
#include "sim/system/kernel.h"
#include "stores/stores.h"

#define TINY_FACTOR_MAX 4u
#define TINY_BUDGET_PERCENT 60
#define HEAVY_WORK_BYTES (5u << 20) /* a loop expects to write them for a slice of its turn */

SEAM(engine_dir_open);
SEAM(kv_new);
SEAM(stores_new);
SEAM(cluster_link_cast);
SEAM(cluster_link_call);
SEAM(net_loop_post);
SEAM(net_loop_turn_usec);
SEAM(dist_index_match);
SEAM(dist_filter_host_set);
SEAM(broker_targets_match);
SEAM(stores_index_state_get);

/* ---- sizes ---- */

/* Takes the place of base/capacity.c. All nodes of a world get the same size. */
size_t capacity(const char *name, size_t usual, size_t least)
{
    uint64_t hash = hash_str(str_of(name), play.settings->seed);
    uint32_t percent = play.settings->tiny_percent;
    if (str_has_prefix(str_of(name), STR("budget")))
        percent = fault_find(ACTION_OVERLOAD) ? TINY_BUDGET_PERCENT : 0;
    if (hash % 100 >= percent)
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

int __wrap_cluster_link_call(struct cluster_link *l, const struct cluster_call *c,
                             cluster_link_reply_cb *cb, void *arg, uint64_t *out_id)
{
    bool is_of_broker = c->service == CLUSTER_SERVICE_DELIVER ||
                        c->service == CLUSTER_SERVICE_REACH ||
                        c->service == CLUSTER_SERVICE_WITNESS;
    if (is_of_broker && faults_strike(ACTION_FULL_LANES))
        return CLUSTER_LINK_E_OVERLOADED;
    return __real_cluster_link_call(l, c, cb, arg, out_id);
}

/* ---- points within a turn at which other threads may run ---- */

static bool is_rare(void)
{
    static uint64_t count;
    return hash_u64(play.settings->seed + ++count) % 32 == 0;
}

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

/* Another thread may remove the route between its lookup and this call. */
int __wrap_dist_filter_host_set(struct dist_filter *f, void *expected, void *host)
{
    if (!expected && play.settings->has_long_turns && is_rare())
        return DIST_E_GONE;
    return __real_dist_filter_host_set(f, expected, host);
}

/* The index may fall behind during a match. */
static bool falls_behind;

enum stores_index_state __wrap_stores_index_state_get(const struct stores_client *c)
{
    enum stores_index_state state = __real_stores_index_state_get(c);
    if (falls_behind && state == STORES_INDEX_CURRENT)
        state = STORES_INDEX_BEHIND;
    falls_behind = false;
    return state;
}

static bool has_caught_up(const void *stores)
{
    return __real_stores_index_state_get(stores) != STORES_INDEX_BEHIND;
}

/* A thread that has read shared state while it was outdated goes on only when it no longer is. */
const struct broker_targets *
__wrap_broker_targets_match(struct broker_loop *l, struct broker_tenant *tenant, struct str topic)
{
    const struct broker_targets *targets = __real_broker_targets_match(l, tenant, topic);
    usec_t began_at = sys_now();
    sys_preempt_until(has_caught_up, l->stores);
    if (sys_now() - began_at > CONTACT_HANG_USEC - USEC_SEC / 10)
        fault_note_hang((uint32_t)(sys_current()->host - sys_host(0)));

    falls_behind = play.settings->has_long_turns && is_rare();
    return targets;
}
