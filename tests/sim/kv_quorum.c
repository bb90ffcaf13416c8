/* A kv store that acknowledges data in the page caches of a quorum, with power losses.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each write has its own key. Nodes lose their power, often all of them at once. At the end
 * three equal replicas must be there, with every write that was acknowledged more than LOSS_USEC
 * before a power loss. Two leaders in one term are a failure at any time, as in all worlds.
 *
 * In every fourth world all nodes then lose the end of their logs and keep their rows, as the data
 * of older versions may be after a power loss. With QUORUM_FSYNC the nodes must keep the rows
 * and wait; with QUORUM they continue from the rows. */
#include "lib/kv_machine.h"
#include "sim/kvsim/main.h"
#include "sim/kvsim/members.h"
#include "sim/kvsim/world.h"
#include "support/chance.h"
#include "support/faulty_disk.h"

#define LOSS_USEC (3 * USEC_SEC) /* writes this close to a power loss may be lost */
#define ARRIVAL_USEC USEC_SEC    /* an answer in flight when its sender lost power */
#define HOLD_USEC USEC_SEC       /* as in kv.c */
#define CUT_ENTRIES 20
#define CHAOS_USEC (40 * USEC_SEC)
#define SETTLE_USEC (120 * USEC_SEC)
#define CANARY_SEEDS 1
#define CUT_LATER_USEC (20 * USEC_SEC)

struct write {
    struct world *world;
    usec_t acked_at; /* 0: never acknowledged */
};

struct quorum_app {
    struct world world;
    struct write **write;
    size_t write_count, write_cap;
    usec_t *loss; /* when a node lost its power */
    size_t loss_count, loss_cap;
    enum kv_durability durability;
    unsigned blackouts;
};

static struct quorum_app *app_of(struct world *w)
{
    return container_of(w, struct quorum_app, world);
}

static void add_store(struct sim_node *n)
{
    struct kv_store *store;
    struct kv_store_conf conf = {.name = "s",
                                 .ops = test_machine_ops(),
                                 .voter_count = 3,
                                 .durability = app_of(n->cluster_view.world)->durability};
    int e = kv_store_add(n->kv, &conf, &store);
    must(e == 0);
    n->app = store;
}

static void on_write(void *arg, const struct kv_reply *r)
{
    struct write *x = arg;
    if (r->outcome == OUTCOME_OK)
        x->acked_at = x->world->now;
}

static struct str key_of(char text[16], size_t i)
{
    return str_view(text, (size_t)snprintf(text, 16, "k%06zu", i));
}

static void load_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    struct quorum_app *g = app_of(w);
    struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
    if (!w->is_chaos)
        return;
    if (n->is_up) {
        struct write *x = mem_new(sizeof *x);
        struct buf cmd = {0};
        char text[16];
        struct str key = key_of(text, g->write_count);
        x->world = w;
        g->write = mem_grow(g->write, &g->write_cap, g->write_count + 1, sizeof(struct write *));
        g->write[g->write_count++] = x;
        test_command_encode(&cmd, 's', key, STR("some value"));
        sim_loop_read_clock(n->loop);
        kv_client_propose(kv_client_get(n->app, 0), key, buf_str(&cmd), n->loop->now + 2 * USEC_SEC,
                          on_write, x);
        buf_deinit(&cmd);
    }
    world_at(w, w->now + rng_below(&w->rng, 20 * USEC_MSEC), load_tick, NULL, w);
}

static void on_ended(struct sim_node *n)
{
    struct quorum_app *g = app_of(n->cluster_view.world);
    g->loss = mem_grow(g->loss, &g->loss_cap, g->loss_count + 1, sizeof *g->loss);
    g->loss[g->loss_count++] = g->world.now;
}

static void lose_power(struct world *w, unsigned i)
{
    if (!w->node[i].is_up)
        return;
    node_down(w, i, false);
    world_at(w, w->now + 200 * USEC_MSEC + rng_below(&w->rng, 3 * USEC_SEC), restart, NULL, w)->u =
        i;
}

static void power_loss_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    if (!w->is_chaos)
        return;
    bool is_all = rng_chance(&w->rng, 600000);
    app_of(w)->blackouts += is_all;
    for (unsigned i = 0; i < w->node_count; i++)
        if (is_all || rng_chance(&w->rng, 300000))
            lose_power(w, i);
    world_at(w, w->now + 2 * USEC_SEC + rng_below(&w->rng, 8 * USEC_SEC), power_loss_tick, NULL, w);
}

static struct kv_replica *replica_of(const struct sim_node *n)
{
    struct kv_loop *l = &n->kv->loop[0];
    return list_empty(&l->replicas) ? NULL
                                    : container_of(l->replicas.next, struct kv_replica, link);
}

static bool is_settled(struct world *w)
{
    if (!is_membership_stable(w))
        return false;
    const struct kv_replica *first = replica_of(&w->node[0]);
    for (unsigned i = 0; i < w->node_count; i++) {
        const struct kv_replica *r = replica_of(&w->node[i]);
        if (!r->is_ready || !kv_is_ready(w->node[i].kv) || r->applied.index != first->applied.index)
            return false;
    }
    return true;
}

/* A write may be lost if it was acknowledged around the time of a power loss. */
static bool may_be_lost(const struct quorum_app *g, const struct write *x)
{
    for (size_t i = 0; i < g->loss_count; i++)
        if (x->acked_at < g->loss[i] + ARRIVAL_USEC && g->loss[i] < x->acked_at + LOSS_USEC)
            return true;
    return false;
}

/* All nodes have equal rows, with every write that may not be lost.  Returns the number of
 * acknowledged writes. */
static size_t check_writes(struct world *w)
{
    struct quorum_app *g = app_of(w);
    size_t acked = 0, lost = 0;
    for (size_t i = 0; i < g->write_count; i++) {
        char text[16];
        struct str key = key_of(text, i);
        acked += g->write[i]->acked_at > 0;
        for (unsigned k = 0; k < w->node_count; k++) {
            bool is_stored = test_cell_find(replica_of(&w->node[k])->machine, key) != NULL;
            bool is_lost = g->write[i]->acked_at > 0 && !is_stored && !may_be_lost(g, g->write[i]);
            if (is_lost && w->is_verbose)
                printf("%.*s, acknowledged at %.3f s, is not on node %u\n", STR_ARG(key),
                       (double)g->write[i]->acked_at / 1e6, k);
            lost += is_lost;
        }
    }
    if (lost > 0)
        fail(w, "writes from long before a power loss are lost");
    uint64_t hash = test_machine_hash(replica_of(&w->node[0])->machine);
    for (unsigned k = 1; k < w->node_count; k++)
        if (test_machine_hash(replica_of(&w->node[k])->machine) != hash)
            fail(w, "replicas differ");
    return acked;
}

static void heal_and_settle(struct world *w)
{
    world_heal(w);
    for (usec_t until = w->now + SETTLE_USEC; !w->failed && w->now < until && !is_settled(w);)
        run_until(w, w->now + USEC_SEC);
    if (!w->failed && !is_settled(w))
        fail(w, "did not settle after everything was healed");
    for (unsigned i = 0; w->failed && w->is_verbose && i < w->node_count; i++)
        if (w->node[i].is_up && replica_of(&w->node[i]))
            print_replica(i, replica_of(&w->node[i]));
    run_until(w, w->now + 5 * USEC_SEC); /* the last deadlines */
}

/* Removes the last entries from the log of a stopped node. */
static void truncate_log(struct world *w, unsigned i)
{
    struct engine_log_conf conf = {.dir = "/log",
                                   .fs = engine_fs_mem_fs(w->node[i].fs),
                                   .node = world_uuid(w, i),
                                   .segment_bytes = 64 << 10,
                                   .is_inline = true};
    struct engine_log *log;
    struct engine_log_group g;
    int e = engine_log_open(&conf, &log);
    must(e == 0);
    size_t count = 0;
    uint64_t *id = engine_log_groups(log, &count);
    struct engine_log_batch *b = engine_log_batch_new();
    for (size_t k = 0; k < count; k++)
        if (engine_log_group(log, id[k], &g) == 0) {
            if (g.last_index > g.floor_index + CUT_ENTRIES)
                engine_log_put_truncate(b, id[k], g.last_index - CUT_ENTRIES);
            engine_log_group_deinit(&g);
        }
    engine_log_submit(log, b, true, NULL, 0);
    engine_log_close(log);
    mem_free(id);
}

/* Without a quorum, no copy may be dropped. */
static void check_replicas_kept(struct world *w)
{
    unsigned hosted = 0, kept = 0;
    for (unsigned i = 0; i < w->node_count; i++) {
        hosted += replica_of(&w->node[i]) != NULL;
        kept +=
            !list_empty(&kv_home_of(kv_client_get(w->node[i].app, 0))->recovery.damaged_replicas);
    }
    if (hosted < 2 && hosted + kept < w->node_count)
        fail(w, "a replica was dropped while no other one was known to be good");
}

/* Truncates the logs of all nodes, and restarts them first with QUORUM_FSYNC, then with QUORUM. */
static void lose_log_tails(struct world *w)
{
    struct quorum_app *g = app_of(w);
    for (int round = 0; round < 2; round++) {
        for (unsigned i = 0; i < w->node_count; i++) {
            node_down(w, i, true);
            if (round == 0)
                truncate_log(w, i);
        }
        g->durability = round == 0 ? KV_DURABILITY_QUORUM_FSYNC : KV_DURABILITY_QUORUM;
        for (unsigned i = 0; i < w->node_count; i++)
            node_up(w, i);
        run_until(w, w->now + 15 * USEC_SEC);
        if (round == 0)
            check_replicas_kept(w);
    }
    heal_and_settle(w);
}

#include "sim/kvsim/handover.h"

static const struct world_app quorum_app = {.stores = add_store, .ended = on_ended};

static bool run_seed(uint64_t seed, bool is_verbose, unsigned canary, struct sim_result *out)
{
    struct quorum_app *g = mem_new(sizeof *g);
    struct world *w = &g->world;
    size_t acked = 0;
    w->app = &quorum_app;
    w->seed = seed;
    w->is_verbose = is_verbose;
    w->canary = canary;
    rng_init(&w->rng, seed);
    w->now = USEC_SEC;
    w->node_count = 3;
    w->hibernate = USEC_NEVER;
    w->row_hold_max = HOLD_USEC;
    g->durability = KV_DURABILITY_QUORUM;
    w->loss_ppm = (uint32_t)rng_below(&w->rng, 20000);
    for (unsigned i = 0; i < w->node_count; i++) {
        w->node[i].fs = engine_fs_mem_new(rng_u64(&w->rng));
        node_up(w, i);
    }
    w->is_chaos = true;
    world_at(w, w->now + 1, members_tick, NULL, w);
    world_at(w, w->now + 1, load_tick, NULL, w);
    world_at(w, w->now + 10 * USEC_SEC, power_loss_tick, NULL, w);
    if (seed % 2 == 0) /* links are cut as well */
        world_at(w, w->now + CUT_LATER_USEC, random_fault, NULL, w);
    run_until(w, w->now + CHAOS_USEC);
    heal_and_settle(w);
    if (!w->failed)
        acked = check_writes(w);
    if (!w->failed && seed % 4 == 0) {
        lose_log_tails(w);
        acked = w->failed ? 0 : check_writes(w);
    }
    if (!w->failed && seed % 4 == 1)
        check_ready_through_handovers(w);
    if (!w->failed && (acked < 100 || g->loss_count == 0))
        fail(w, "almost nothing happened");
    if (is_verbose)
        printf("seed %llu: %zu writes, %zu acked, %zu power losses, %u of all nodes\n",
               (unsigned long long)seed, g->write_count, acked, g->loss_count, g->blackouts);
    w->is_over = true;
    *out = (struct sim_result){hash_u64(w->now ^ acked ^ g->write_count << 20), w->now, 0};
    world_destroy(w);
    for (size_t i = 0; i < g->write_count; i++)
        mem_free(g->write[i]);
    mem_free(g->write);
    mem_free(g->loss);
    bool is_ok = !w->failed;
    mem_free(g);
    return is_ok;
}

int main(int argc, char **argv)
{
    static const char *const canary[] = {NULL};
    static const struct sim_main m = {run_seed, 20, canary, CANARY_SEEDS, NULL};
    return sim_main(argc, argv, &m);
}
