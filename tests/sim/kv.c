/* Whole kv stores in one process and one virtual time: crashes, torn and full disks, partitions,
 * lost and doubled frames, splits by size.
 * SPDX-License-Identifier: Apache-2.0
 *
 * kv, raft, range, balance, log and state are the real ones; kvsim/ replaces net and cluster.
 * Checked after every turn: one leader per range and term, equal state at equal index, the
 * invariants of raft and range, no log compacted beyond the durable rows. At the end, without
 * faults: every range has its leader and three voters, none is too large, all replicas are equal,
 * and the history is linearizable. Each key is an append-list, and replies show the whole list. So
 * every reply must be a prefix of the final list, in an order that respects real time, with every
 * acknowledged append once, every refused one never, every unknown one at most once. In half of the
 * worlds idle ranges hibernate, and wake when a node fails. In every fourth, clocks differ by an
 * hour and drift, disks are slow or fail once, one is lost and one damaged later. In every tenth,
 * an idle hour follows. Every fifth ends with five nodes, whose reads go to any replica. */
#include "lib/kv_machine.h"
#include "sim/kvsim/disks.h"
#include "sim/kvsim/main.h"
#include "sim/kvsim/world.h"
#include "support/chance.h"
#include "support/faulty_disk.h"

#define KEYS 6
#define CANARY_SEEDS 30
#define SPLIT_BYTES 4096
#define CHAOS_USEC (30 * USEC_SEC)
#define SETTLE_USEC (90 * USEC_SEC)
#define SPLIT_COUNT 40
#define HOTSPOT_CALLS 250 /* callers for each split */
#define QUIET_SEC 10
#define BALANCE_USEC (30 * USEC_SEC) /* three nodes, any number of ranges */
#define IDLE_USEC (3600 * USEC_SEC)
#define HOLD_USEC USEC_SEC

/* A request to the store, and its outcome. */
struct op {
    unsigned key;
    uint64_t id; /* 0: a read */
    usec_t start, end;
    enum outcome outcome;
    size_t len;
    uint64_t hash; /* of the list seen */
    bool is_done;
    struct world *world;
};

struct kv_app {
    struct world world;
    struct op **op;
    size_t op_count, op_cap;
    uint64_t next_id;
    unsigned acked, unknown, refused, commands, merges, ranges, resets, resumed;
    unsigned full_count;    /* disks that are full now */
    uint64_t split_bytes;   /* 0: nothing is split because of its size */
    usec_t command_gap_max; /* between two range commands */
    usec_t idle_usec;       /* time without load and faults */
    bool has_safe_time;     /* the store tracks its safe time */
    unsigned safe_checks;   /* checks of the safe time */
    int learner_count;
    enum kv_read read;
    bool has_follower_read, has_learner_read; /* such a replica was seen with a read */
};

static struct kv_app *app_of(struct world *w)
{
    return container_of(w, struct kv_app, world);
}

/* ---- checks ---------------------------------------------------------------------------------- */

/* Equal state at equal index. */
static void check_state(struct sim_node *n, struct kv_replica *r)
{
    struct world *w = n->cluster_view.world;
    uint64_t h = test_machine_hash(r->machine) ^ hash_u64(range_version_pack(r->range.version));
    if (first_seen(&w->hashes, r->tag, r->applied.index, h) != h)
        fail(w, "replicas differ at one index");
    w->trace = hash_u64(w->trace ^ h ^ r->applied.index ^ w->now);
    if (!list_empty(&r->requests.reads.waiting) && r->raft.role == RAFT_FOLLOWER) {
        bool is_voter = raft_config_is_voter(raft_config_get(&r->raft), r->id);
        app_of(w)->has_follower_read |= is_voter;
        app_of(w)->has_learner_read |= !is_voter;
    }
}

/* Some nodes split the machine in memory and others load the rows, with the same result. */
static const struct range_machine_ops *ops_of(const struct world *w, const struct sim_node *n)
{
    return n == &w->node[w->seed % 4] ? test_machine_loading_ops() : test_machine_ops();
}

static void add_store(struct sim_node *n)
{
    struct world *w = n->cluster_view.world;
    struct kv_store *store;
    struct kv_store_conf conf = {.name = "s",
                                 .ops = ops_of(w, n),
                                 .voter_count = 3,
                                 .learner_count = app_of(w)->learner_count,
                                 .split_bytes = app_of(w)->split_bytes,
                                 .has_safe_time = app_of(w)->has_safe_time,
                                 .is_one_loop = w->seed % 3 != 0,
                                 .durability =
                                     w->canary ? KV_DURABILITY_QUORUM : KV_DURABILITY_QUORUM_FSYNC};
    int e = kv_store_add(n->kv, &conf, &store);
    must(e == 0);
    n->app = store;
}

/* ---- the load -------------------------------------------------------------------------------- */

static void on_reply(void *arg, const struct kv_reply *r)
{
    struct op *o = arg;
    struct world *w = o->world;
    must(!o->is_done);
    o->is_done = true;
    o->end = w->now;
    o->outcome = r->outcome;
    o->len = r->bytes.n;
    o->hash = hash_str(r->bytes, 5);
    if (r->outcome == OUTCOME_OK)
        app_of(w)->acked++;
    else if (r->outcome == OUTCOME_E_UNKNOWN)
        app_of(w)->unknown++;
    else
        app_of(w)->refused++;
}

static struct op *op_new(struct world *w, unsigned key, bool is_write)
{
    struct op *o = mem_new(sizeof *o);
    *o = (struct op){
        .key = key, .id = is_write ? ++app_of(w)->next_id : 0, .start = w->now, .world = w};
    app_of(w)->op =
        mem_grow(app_of(w)->op, &app_of(w)->op_cap, app_of(w)->op_count + 1, sizeof(struct op *));
    app_of(w)->op[app_of(w)->op_count++] = o;
    return o;
}

static void op_start(struct sim_node *n, struct op *o, usec_t timeout)
{
    char key[8];
    struct buf cmd = {0}, id = {0};
    struct kv_client *c = kv_client_get(n->app, 0);
    snprintf(key, sizeof key, "key%u", o->key);
    if (o->id) {
        buf_put_u64(&id, o->id);
        test_command_encode(&cmd, 'a', str_of(key), buf_str(&id));
        kv_client_propose(c, str_of(key), buf_str(&cmd), n->loop->now + timeout, on_reply, o);
    } else {
        buf_printf(&cmd, "g%s", key);
        kv_client_query(c,
                        &(struct kv_query){str_of(key), buf_str(&cmd),
                                           app_of(n->cluster_view.world)->read,
                                           n->loop->now + timeout, .grace = 0},
                        on_reply, o);
    }
    buf_deinit(&cmd);
    buf_deinit(&id);
}

static void load_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
    if (!w->is_chaos)
        return;
    if (n->is_up) {
        sim_loop_read_clock(n->loop);
        op_start(n, op_new(w, (unsigned)rng_below(&w->rng, KEYS), rng_chance(&w->rng, 700000)),
                 2 * USEC_SEC);
    }
    world_at(w, w->now + rng_below(&w->rng, 20 * USEC_MSEC), load_tick, NULL, w);
}

/* The machine of this node that has the key, independent of its routes. */
static const struct test_machine *machine_of(const struct sim_node *n, struct str key)
{
    list_each (&n->kv->loop[0].replicas, x) {
        const struct kv_replica *r = container_of(x, struct kv_replica, link);
        if (r->is_ready && range_bounds_has(&r->range.bounds, key))
            return r->machine;
    }
    return NULL;
}

/* A node has all writes acknowledged before its safe time; if it may read locally, all so far. */
static void check_safe_time(struct world *w, struct sim_node *n)
{
    struct kv_app *g = app_of(w);
    size_t have[KEYS];
    usec_t since = kv_safe_time_get(n->app);
    bool may_read =
        since > 0 && usec_until(since, sim_clock_at(&n->clock, w->now)) <= CONTACT_STALENESS_USEC;
    for (unsigned k = 0; k < KEYS && since > 0; k++) {
        char key[8];
        snprintf(key, sizeof key, "key%u", k);
        const struct test_machine *m = machine_of(n, str_of(key));
        struct test_cell *cell = m ? test_cell_find(m, str_of(key)) : NULL;
        have[k] = cell ? cell->value.n : 0;
        if (!m)
            fail(w, "a node that says it has all has not all keys");
    }
    for (size_t i = 0; i < g->op_count && since > 0; i++) {
        const struct op *o = g->op[i];
        if (!o->is_done || o->outcome != OUTCOME_OK || have[o->key] >= o->len)
            continue;
        if (sim_clock_at(&n->clock, o->end) < since)
            fail(w, "a node is not as fresh as it says");
        if (may_read && o->id)
            fail(w, "a write was answered before a node that reads in place had it");
    }
    g->safe_checks += since > 0;
}

static void safe_time_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
    if (!w->is_chaos)
        return;
    if (n->is_up)
        check_safe_time(w, n);
    world_at(w, w->now + rng_below(&w->rng, 10 * USEC_MSEC), safe_time_tick, NULL, w);
}

/* ---- faults ---------------------------------------------------------------------------------- */

static void on_command(void *arg, const struct kv_reply *r)
{
    struct world *w = arg;
    app_of(w)->commands += r->outcome == OUTCOME_OK;
}

static void on_merge(void *arg, const struct kv_reply *r)
{
    struct world *w = arg;
    app_of(w)->merges += r->outcome == OUTCOME_OK;
}

/* Requests a transfer, split or merge of a random range at a random node. */
static void run_random_command(struct world *w)
{
    struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
    struct kv_client *c = n->is_up ? kv_client_get(n->app, 0) : NULL;
    static const enum kv_command_kind kind[] = {KV_CMD_TRANSFER, KV_CMD_TRANSFER, KV_CMD_SPLIT,
                                                KV_CMD_SPLIT,    KV_CMD_MERGE,    KV_CMD_MERGE};
    char key[8];
    if (!c || c->routes.chain_count == 0)
        return;
    sim_loop_read_clock(n->loop);
    const struct kv_route *r = &c->routes.chain[rng_below(&w->rng, c->routes.chain_count)]->info;
    struct kv_command cmd = {
        .kind = kind[rng_below(&w->rng, countof(kind))],
        .id = {r->id.epoch, r->id.id},
        .node = {world_uuid(w, (unsigned)rng_below(&w->rng, w->node_count))},
        .node_count = 1,
        .deadline = n->loop->now + 3 * USEC_SEC,
    };
    snprintf(key, sizeof key, "key%u", (unsigned)rng_below(&w->rng, KEYS));
    cmd.key = str_of(key);
    kv_client_run(c, &cmd, cmd.kind == KV_CMD_MERGE ? on_merge : on_command, w);
}

static void command_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    if (!w->is_chaos)
        return;
    run_random_command(w);
    world_at(w, w->now + rng_below(&w->rng, app_of(w)->command_gap_max), command_tick, NULL, w);
}

static void free_disk_space(struct world_event *ev)
{
    struct world *w = ev->b;
    engine_fs_mem_set_faults(w->node[ev->u].fs, &(struct engine_fs_mem_fault){0});
    app_of(w)->full_count--;
}

/* Now and then a disk is full for a while, under a running node or during a start. */
static void full_disk_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    if (!w->is_chaos)
        return;
    unsigned i = (unsigned)rng_below(&w->rng, w->node_count);
    if (app_of(w)->full_count == 0) {
        if (w->node[i].is_up && rng_chance(&w->rng, 500000)) {
            node_down(w, i, rng_chance(&w->rng, 500000));
            world_at(w, w->now + 300 * USEC_MSEC, restart, NULL, w)->u = i;
        }
        engine_fs_mem_set_faults(w->node[i].fs, &(struct engine_fs_mem_fault){.space_max = 1});
        app_of(w)->full_count++;
        world_at(w, w->now + rng_below(&w->rng, 6 * USEC_SEC), free_disk_space, NULL, w)->u = i;
    }
    world_at(w, w->now + rng_below(&w->rng, 8 * USEC_SEC), full_disk_tick, NULL, w);
}

/* ---- the end --------------------------------------------------------------------------------- */

/* Each leader knows the size of its range, and no range that can be split is too large. */
static bool is_size_ok(const struct world *w, const struct kv_replica *r)
{
    uint64_t split = container_of(w, struct kv_app, world)->split_bytes;
    return !kv_replica_is_leader(r) ||
           (r->size.is_known && (split == 0 || r->size.bytes <= split || !r->size.has_middle));
}

/* Ranges that a merge left behind may still block those that have their keys now. */
static bool has_all_keys(const struct sim_node *n)
{
    char key[8];
    for (unsigned k = 0; k < KEYS; k++) {
        snprintf(key, sizeof key, "key%u", k);
        if (!test_machine_at(kv_client_get(n->app, 0), str_of(key)))
            return false;
    }
    return true;
}

/* Every range has a leader and all voters, and all replicas have the same index. */
static bool is_settled(struct world *w)
{
    struct map applied = {0};
    bool is_ok = true;
    app_of(w)->ranges = 0;
    for (unsigned i = 0; i < w->node_count && is_ok; i++) {
        struct sim_node *n = &w->node[i];
        size_t hosted = 0;
        if (!n->is_up || !kv_is_ready(n->kv) ||
            engine_state_is_damaged(n->kv->store[0]->state, NULL)) {
            is_ok = false;
            break;
        }
        list_each (&n->kv->loop[0].replicas, x) {
            struct kv_replica *r = container_of(x, struct kv_replica, link);
            const struct raft_config *c = raft_config_get(&r->raft);
            is_ok = is_ok && r->is_ready && has_three_voters(w, c) && is_size_ok(w, r) &&
                    first_seen(&applied, r->tag, 0, r->applied.index) == r->applied.index;
            hosted++;
        }
        is_ok = is_ok && hosted == kv_client_get(n->app, 0)->routes.chain_count && has_all_keys(n);
        app_of(w)->ranges = (unsigned)hosted;
    }
    map_free_items(&applied);
    return is_ok;
}

#include "sim/kvsim/history.h"

static void check_history(struct world *w)
{
    struct sim_node *n = &w->node[0];
    for (unsigned k = 0; k < KEYS && !w->failed; k++) {
        char key[8];
        snprintf(key, sizeof key, "key%u", k);
        struct test_machine *m = test_machine_at(kv_client_get(n->app, 0), str_of(key));
        if (!m)
            fail(w, "a key without a range");
        else
            check_key(w, k, buf_str(&test_cell_ensure(m, str_of(key))->value));
    }
}

static void print_replicas(const struct world *w)
{
    for (unsigned i = 0; w->is_verbose && i < w->node_count; i++) {
        if (!w->node[i].is_up)
            continue;
        list_each (&w->node[i].kv->loop[0].replicas, x)
            print_replica(i, container_of(x, struct kv_replica, link));
        struct kv_client *c = kv_client_get(w->node[i].app, 0);
        for (size_t k = 0; k < c->routes.count; k++)
            printf("  node %u route %016llx version %u term %llu leader %u local %d\n", i,
                   (unsigned long long)c->routes.all[k]->info.id.id,
                   c->routes.all[k]->info.version.boundary,
                   (unsigned long long)c->routes.all[k]->info.term,
                   c->routes.all[k]->info.leader.b[1], c->routes.all[k]->info.is_local);
    }
}

static void heal_and_settle(struct world *w)
{
    usec_t until = w->now + SETTLE_USEC;
    world_heal(w);
    while (!w->failed && w->now < until && !is_settled(w))
        run_until(w, w->now + USEC_SEC);
    if (!w->failed && !is_settled(w)) {
        fail(w, "did not settle after everything was healed");
        print_replicas(w);
    }
    run_until(w, w->now + 5 * USEC_SEC); /* the last deadlines */
}

/* The largest number of leaders of a node minus the smallest one. */
static unsigned leader_imbalance(const struct world *w)
{
    unsigned most = 0, least = UINT32_MAX;
    for (unsigned i = 0; i < w->node_count; i++) {
        unsigned leads = 0;
        list_each (&w->node[i].kv->loop[0].replicas, x)
            leads += kv_replica_is_leader(container_of(x, struct kv_replica, link));
        most = leads > most ? leads : most;
        least = leads < least ? leads : least;
    }
    return most - least;
}

static void on_hotspot(void *arg, const struct kv_reply *r)
{
    unsigned *answered = arg;
    *answered += r->outcome == OUTCOME_OK;
}

/* Many callers at once, on all nodes, for keys in all ranges that are being split. */
static void hotspot_calls(struct world *w, unsigned *answered)
{
    for (unsigned i = 0; i < HOTSPOT_CALLS; i++) {
        struct sim_node *n = &w->node[i % w->node_count];
        struct buf cmd = {0};
        char key[8];
        snprintf(key, sizeof key, "m%03uc", (unsigned)rng_below(&w->rng, SPLIT_COUNT));
        test_command_encode(&cmd, 's', str_of(key), STR("x"));
        sim_loop_read_clock(n->loop);
        kv_client_propose(kv_client_get(n->app, 0), str_of(key), buf_str(&cmd),
                          n->loop->now + 20 * USEC_SEC, on_hotspot, answered);
        buf_deinit(&cmd);
    }
}

static uint64_t count_retries(const struct world *w)
{
    uint64_t sum = 0;
    for (unsigned i = 0; i < w->node_count; i++) {
        struct kv_stats st;
        kv_stats_get(w->node[i].kv, &st);
        sum += st.retry_count;
    }
    return sum;
}

/* Splits until there are SPLIT_COUNT more ranges. Ten thousand callers find the new ranges, and few
 * need a third attempt. */
static void split_under_load(struct world *w)
{
    usec_t until = w->now + SETTLE_USEC;
    unsigned asked = 0, answered = 0;
    uint64_t before_all = count_retries(w);
    for (unsigned i = 0; i < SPLIT_COUNT && !w->failed && w->now < until;) {
        hotspot_calls(w, &answered);
        asked += HOTSPOT_CALLS;
        struct kv_client *c = kv_client_get(w->node[0].app, 0);
        unsigned before = app_of(w)->commands;
        char key[8];
        snprintf(key, sizeof key, "m%03u", i);
        sim_loop_read_clock(w->node[0].loop);
        struct kv_command cmd = {.kind = KV_CMD_SPLIT,
                                 .key = str_of(key),
                                 .deadline = w->node[0].loop->now + 3 * USEC_SEC};
        for (size_t k = 0; k < c->routes.chain_count; k++)
            if (str_cmp(c->routes.chain[k]->info.bounds.start, cmd.key) <
                0) /* the last one has it: keys rise */
                cmd.id = (struct kv_range_id){c->routes.chain[k]->info.id.epoch,
                                              c->routes.chain[k]->info.id.id};
        kv_client_run(c, &cmd, on_command, w);
        run_until(w, w->now + 100 * USEC_MSEC);
        i += app_of(w)->commands > before;
    }
    if (!w->failed && app_of(w)->commands < SPLIT_COUNT)
        fail(w, "the store could not be split after the faults");
    run_until(w, w->now + 20 * USEC_SEC);
    if (!w->failed && answered < asked)
        fail(w, "splits left a caller without an answer");
    if (!w->failed && count_retries(w) - before_all > 2 * asked)
        fail(w, "splits made callers try again and again");
}

/* The leaders must soon be spread evenly over the nodes. */
static void await_balance(struct world *w)
{
    usec_t until = w->now + BALANCE_USEC;
    while (!w->failed && w->now < until && leader_imbalance(w) > 1)
        run_until(w, w->now + USEC_SEC);
    if (!w->failed && leader_imbalance(w) > 1) {
        fail(w, "leaders are not even");
        print_replicas(w);
    }
}

/* All ranges of a node share one packet to another node in a turn, however many are awake. */
static void check_batching(struct world *w)
{
    uint64_t before = w->packet_count, beats = QUIET_SEC * 10 * w->node_count * (w->node_count - 1);
    run_until(w, w->now + QUIET_SEC * USEC_SEC);
    if (!w->failed && w->packet_count - before > 4 * beats)
        fail(w, "each range sends separate packets");
}

static bool is_hibernating(const struct world *w)
{
    for (unsigned i = 0; i < w->node_count; i++)
        list_each (&w->node[i].kv->loop[0].replicas, x) {
            const struct kv_replica *r = container_of(x, struct kv_replica, link);
            if (!r->raft.is_quiet)
                return false;
        }
    return true;
}

/* Every range has exactly one leader among the nodes other than `lost`. */
static bool is_led_without(const struct world *w, unsigned lost)
{
    const struct kv_client *c = kv_client_get(w->node[(lost + 1) % w->node_count].app, 0);
    for (size_t k = 0; k < c->routes.chain_count; k++) {
        unsigned leaders = 0;
        for (unsigned i = 0; i < w->node_count; i++) {
            struct kv_replica *r =
                i == lost ? NULL
                          : kv_replica_find(&w->node[i].kv->loop[0], c->routes.chain[k]->info.tag);
            leaders += r && r->is_leader_announced;
        }
        if (leaders != 1)
            return false;
    }
    return true;
}

/* All ranges must hibernate, and must elect new leaders when a node fails then. */
static void hibernate_and_wake(struct world *w)
{
    usec_t until = w->now + 30 * USEC_SEC;
    while (!w->failed && w->now < until && !is_hibernating(w))
        run_until(w, w->now + USEC_SEC);
    if (!w->failed && !is_hibernating(w))
        fail(w, "an idle range does not sleep");
    if (w->failed)
        return;
    unsigned lost = (unsigned)rng_below(&w->rng, w->node_count);
    bool is_clean = rng_chance(&w->rng, 500000);
    node_down(w, lost, is_clean);
    run_until(w, w->now + 8 * USEC_SEC);
    if (!is_led_without(w, lost))
        run_until(w, w->now + USEC_SEC); /* a balancer has just transferred one */
    if (!w->failed && !is_led_without(w, lost))
        fail(w, "ranges did not wake when their leader failed");
    if (!w->failed)
        node_up(w, lost);
}

#include "sim/kvsim/behind.h"

/* ---- a lost disk, and idle hours ------------------------------------------------------------- */

static void start_load(struct world *w)
{
    w->is_chaos = true;
    world_at(w, w->now + 1, load_tick, NULL, w);
    if (app_of(w)->has_safe_time)
        world_at(w, w->now + 1, safe_time_tick, NULL, w);
}

static void start_faults(struct world *w)
{
    start_load(w);
    world_at(w, w->now + 5 * USEC_SEC + rng_below(&w->rng, 5 * USEC_SEC), random_fault, NULL, w);
}

#include "sim/kvsim/replica_reads.h"

/* A node restarts with a damaged log, and the faults begin again. The others have all of its
 * entries: damage to the last ones looks like a torn write. */
static void damage_disk(struct world *w)
{
    unsigned i = (unsigned)rng_below(&w->rng, w->node_count);
    node_down(w, i, false);
    disk_flip(w, i);
    node_up(w, i);
    start_faults(w);
    world_at(w, w->now + 1, disk_fault_tick, NULL, w);
    run_until(w, w->now + CHAOS_USEC);
    heal_and_settle(w);
}

#include "sim/kvsim/damage.h"

/* A hash of the terms and roles of all replicas: it changes with any election. */
static uint64_t leadership_hash(const struct world *w)
{
    uint64_t sum = 0;
    for (unsigned i = 0; i < w->node_count; i++)
        list_each (&w->node[i].kv->loop[0].replicas, x) {
            const struct kv_replica *r = container_of(x, struct kv_replica, link);
            struct raft_status st = raft_status_get(&r->raft);
            sum += hash_u64(r->tag ^ hash_u64(i ^ hash_u64(st.term ^ hash_u64(st.role))));
        }
    return sum;
}

/* Runs an idle hour, in which no range may change its leader. */
static void run_idle_hour(struct world *w)
{
    run_until(w, w->now + SETTLE_USEC); /* the balancers react to the last writes */
    usec_t began = w->now;
    uint64_t before = leadership_hash(w);
    w->is_idle = true;
    run_until(w, began + IDLE_USEC);
    w->is_idle = false;
    app_of(w)->idle_usec += w->now - began;
    if (!w->failed && leadership_hash(w) != before)
        fail(w, "ranges changed hands while nothing happened");
}

static void app_deinit(struct world *w)
{
    struct kv_app *g = app_of(w);
    world_destroy(w);
    for (size_t i = 0; i < g->op_count; i++) {
        if (!g->op[i]->is_done)
            fail(w, "a call never ended");
        mem_free(g->op[i]);
    }
    mem_free(g->op);
}

static const struct world_app kv_app = {.stores = add_store, .check = check_state};

static bool run_seed(uint64_t seed, bool is_verbose, unsigned canary, struct sim_result *out)
{
    struct kv_app *g = mem_new(sizeof *g);
    struct world *w = &g->world;
    bool has_bad_disks = seed % 4 == 1;
    w->app = &kv_app;
    w->seed = seed;
    w->is_verbose = is_verbose;
    w->canary = canary;
    w->row_hold_max = canary ? HOLD_USEC : 0; /* the log is synced before rows are written */
    rng_init(&w->rng, seed);
    w->now = USEC_SEC;
    w->node_count = 3;
    w->loss_ppm = (uint32_t)rng_below(&w->rng, 30000);
    w->dup_ppm = (uint32_t)rng_below(&w->rng, 30000);
    w->slow_ppm = (uint32_t)rng_below(&w->rng, 20000);
    g->split_bytes = rng_chance(&w->rng, 300000) ? SPLIT_BYTES : 0;
    g->command_gap_max = rng_chance(&w->rng, 500000) ? 400 * USEC_MSEC : 3 * USEC_SEC;
    w->hibernate = rng_chance(&w->rng, 500000) ? 300 * USEC_MSEC : USEC_NEVER;
    if (rng_chance(&w->rng, 500000)) /* snapshots are slow and have many checkpoints */
        w->snapshot_part_bytes = 64 + rng_below(&w->rng, 4096);
    else if (seed % 5 == 3) /* few, but some in the rows that fall_behind writes */
        w->snapshot_part_bytes = 128 << 10;
    if (w->snapshot_part_bytes > 0 || seed % 5 == 3)
        w->snapshot_bytes_per_sec = (20 + rng_below(&w->rng, 80)) << 10;
    w->stall_ppm = seed % 8 == 5 ? 1500 : 0;
    g->has_safe_time = has_bad_disks && w->hibernate == USEC_NEVER; /* never both */
    for (unsigned i = 0; i < w->node_count; i++) {
        w->node[i].fs = engine_fs_mem_new(rng_u64(&w->rng));
        if (has_bad_disks)
            node_clock_randomize(w, i);
        node_up(w, i);
    }
    world_at(w, w->now + 1, members_tick, NULL, w);
    start_faults(w);
    if (has_bad_disks) {
        world_at(w, w->now + 5 * USEC_SEC, disk_fault_tick, NULL, w);
        world_at(w, w->now + 8 * USEC_SEC + rng_below(&w->rng, 15 * USEC_SEC), lose_disk, NULL, w);
    }
    if (rng_chance(&w->rng, 700000))
        world_at(w, w->now + 6 * USEC_SEC, command_tick, NULL, w);
    if (rng_chance(&w->rng, 400000))
        world_at(w, w->now + 8 * USEC_SEC, full_disk_tick, NULL, w);
    run_until(w, w->now + CHAOS_USEC);
    heal_and_settle(w);
    if (!w->failed && seed % 10 == 7)
        split_under_load(w);
    await_balance(w);
    if (!w->failed && seed % 10 == 7 && w->hibernate == USEC_NEVER)
        check_batching(w);
    if (!w->failed && has_bad_disks)
        damage_disk(w);
    else if (!w->failed && seed % 4 == 2)
        damage_rows(w);
    if (!w->failed && seed % 4 == 1)
        damage_rows_and_lose_a_node(w);
    else if (!w->failed && seed % 4 == 3)
        damage_all_that_is_left(w);
    if (!w->failed && seed % 10 == 4) {
        await_balance(w);
        run_idle_hour(w);
    }
    if (!w->failed && seed % 5 == 3 && g->split_bytes == 0) { /* or it would split for minutes */
        fall_behind(w);
        heal_and_settle(w);
    }
    if (!w->failed && seed % 10 == 2 && g->split_bytes == 0) {
        miss_split(w);
        heal_and_settle(w);
    }
    if (!w->failed && w->hibernate != USEC_NEVER) {
        hibernate_and_wake(w);
        heal_and_settle(w);
    }
    if (!w->failed)
        check_history(w);
    if (!w->failed && seed % 5 == 1)
        read_at_replicas(w);
    w->is_over = true;
    if (is_verbose)
        printf("seed %llu: %u acked, %u unknown, %u refused, %u crashes, %u commands, %u merges, "
               "%u ranges, %u resets, %u snapshots resumed, %u looks at what is fresh, "
               "trace %016llx\n",
               (unsigned long long)seed, app_of(w)->acked, app_of(w)->unknown, app_of(w)->refused,
               w->crashes, app_of(w)->commands, app_of(w)->merges, app_of(w)->ranges,
               app_of(w)->resets, app_of(w)->resumed, g->safe_checks, (unsigned long long)w->trace);
    if (!w->failed && app_of(w)->acked < 100)
        fail(w, "almost nothing was acknowledged");
    *out = (struct sim_result){w->trace, w->now, g->idle_usec};
    app_deinit(w);
    bool is_ok = !w->failed;
    mem_free(g);
    return is_ok;
}

int main(int argc, char **argv)
{
    static const char *const canary[] = {"acknowledging before the disk has it", NULL};
    static const uint64_t regression_seeds[] = {
        267,  /* an old replica and the merged range waited for each other */
        1027, /* a snapshot had the keys of a replica that had missed a split or merge */
        1093, /* a replica that never got its snapshot stayed after its range was merged */
        298,  /* a row of an earlier process was kept, in the simulator */
        101,  /* a later term without a leader removed the routes to the leader */
        145,  /* a node with the only copy of a damaged range did not start */
        713,  /* the vote of a replica that was never created was missing */
        513,  /* a member without its replica counted as current without writes */
        57,   /* callers waited for the leader of the new range after each split */
        180,  /* a replica left by a merge stayed after the merged range was split */
        1397, /* two replicas left by merges waited for each other */
        1727, /* an overtaken append was repeated only with the next heartbeat */
        2741, /* the right half of a split restarted beside its damaged log */
        285,  /* a write was answered between the request for a lease and its answer */
        345,  /* a damaged store gave up its vote just after another node had died */
        0};
    static const struct sim_main m = {run_seed, 20, canary, CANARY_SEEDS, regression_seeds};
    return sim_main(argc, argv, &m);
}
