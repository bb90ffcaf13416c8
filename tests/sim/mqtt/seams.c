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
#include "kv/damage.h"
#include "kv/kv.h"
#include "kv/replica/replica_priv.h"
#include "kv_client/copy.h"
#include "kv_client/route.h"
#include "net/loop.h"
#include "sim/mqtt/simulation.h"
#include "stores/stores.h"

#define TINY_FACTOR_MAX 4u
#define TINY_BUDGET_PERCENT 60
#define LASTING_FAILURES_MAX 200    /* clients would repeat their messages without end */
#define HEAVY_WORK_BYTES (5u << 20) /* a loop expects to write them for a slice of its turn */

#define SEAM(name) __typeof__(name) __real_##name, __wrap_##name

SEAM(engine_dir_open);
SEAM(kv_new);
SEAM(stores_new);
SEAM(cluster_link_cast);
SEAM(cluster_link_call);
SEAM(kv_client_query);
SEAM(kv_client_propose);
SEAM(kv_client_propose_repeatable);
SEAM(kv_client_restore_begin);
SEAM(kv_client_restore_put);
SEAM(kv_client_route_of);
SEAM(kv_store_has_damage);
SEAM(kv_salvage_each);
SEAM(kv_replica_view);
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

/* In earnest, a request to a store fails only when its range has had no leader for many seconds. So a failure
 * would hardly ever meet the later steps of an operation. */
struct request {
    kv_reply_cb *cb;
    void *arg;
    enum outcome failure;
    uint8_t kind;
};

/* The rare kinds of requests would hardly ever fail by the same chance as the others. */
static bool is_lost(const struct request *r)
{
    static uint64_t count, failed_counts[2][UINT8_MAX + 1];
    uint64_t *failed_count = &failed_counts[r->failure == OUTCOME_E_UNKNOWN][r->kind];
    const struct action *fault = fault_find(ACTION_LOST_REPLIES);
    if (!fault)
        return false;

    uint64_t hash = hash_u64(play.settings->seed + ++count);
    bool is_chosen = hash % (2 + *failed_count) == 0 || faults_strike(ACTION_LOST_REPLIES);

    /* Or one step of an operation fails for so long that the others give up waiting for it. */
    if (fault->pick / 256 % 3 == 0)
        is_chosen = hash_u64(fault->pick + r->kind + (uint64_t)r->failure * 256) % 6 == 0 &&
                    *failed_count < LASTING_FAILURES_MAX;
    *failed_count += is_chosen;
    return is_chosen;
}

static void on_store_reply(void *arg, const struct kv_reply *reply)
{
    struct request r = *(struct request *)arg;
    struct kv_reply failed = {.outcome = r.failure, .bytes = STR(""), .range_end = STR("")};
    mem_free(arg);
    r.cb(r.arg, reply->outcome == OUTCOME_OK && is_lost(&r) ? &failed : reply);
}

static struct request *request_new(kv_reply_cb *cb, void *arg, enum outcome failure,
                                   struct str bytes)
{
    struct request r = {cb, arg, failure, bytes.n > 0 ? (uint8_t)bytes.p[0] : 0};
    return mem_dup(&r, sizeof r);
}

void __wrap_kv_client_query(struct kv_client *c, const struct kv_query *q, kv_reply_cb *cb,
                            void *arg)
{
    __real_kv_client_query(c, q, on_store_reply,
                           request_new(cb, arg, OUTCOME_E_UNAVAILABLE, q->request));
}

void __wrap_kv_client_propose(struct kv_client *c, struct str key, struct str command,
                              usec_t deadline, kv_reply_cb *cb, void *arg)
{
    if (cb)
        __real_kv_client_propose(c, key, command, deadline, on_store_reply,
                                 request_new(cb, arg, OUTCOME_E_UNKNOWN, command));
    else
        __real_kv_client_propose(c, key, command, deadline, cb, arg);
}

void __wrap_kv_client_propose_repeatable(struct kv_client *c, const struct kv_proposal *p,
                                         kv_reply_cb *cb, void *arg)
{
    __real_kv_client_propose_repeatable(c, p, on_store_reply,
                                        request_new(cb, arg, OUTCOME_E_UNKNOWN, p->command));
}

/* A restore needs a leader of each range, and a node that knows them. */
static bool restore_lacks_range(void)
{
    return fault_find(ACTION_RESTORE) && faults_strike(ACTION_LOST_REPLIES);
}

void __wrap_kv_client_restore_begin(const struct kv_copy_stores *stores, uint64_t id,
                                    usec_t deadline, kv_copy_done *cb, void *arg)
{
    if (restore_lacks_range())
        cb(arg, OUTCOME_E_UNAVAILABLE);
    else
        __real_kv_client_restore_begin(stores, id, deadline, cb, arg);
}

bool __wrap_kv_client_restore_put(struct kv_client *c, uint64_t id, struct str rows,
                                  usec_t deadline, kv_copy_done *cb, void *arg)
{
    return !restore_lacks_range() && __real_kv_client_restore_put(c, id, rows, deadline, cb, arg);
}

const struct kv_route *__wrap_kv_client_route_of(const struct kv_client *c, struct str key)
{
    return restore_lacks_range() ? NULL : __real_kv_client_route_of(c, key);
}

/* The simulator `kv` damages and salvages ranges in earnest. Here only the work behind that matters. */
static bool has_salvaged;

bool __wrap_kv_store_has_damage(const struct kv_store *s)
{
    return __real_kv_store_has_damage(s) || fault_find(ACTION_SALVAGE);
}

bool __wrap_kv_salvage_each(struct kv *kv, void (*fn)(void *arg, const struct kv_salvaged *r),
                            void *arg)
{
    has_salvaged = true;
    fn(arg, &(struct kv_salvaged){.store = "dist.worker"});
    return __real_kv_salvage_each(kv, fn, arg);
}

void __wrap_kv_replica_view(const struct kv_replica *r, struct kv_range_view *out)
{
    __real_kv_replica_view(r, out);
    if (has_salvaged)
        out->salvage_hlc = r->range.hlc;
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
    sys_preempt_until(has_caught_up, l->stores);
    falls_behind = play.settings->has_long_turns && is_rare();
    return targets;
}
