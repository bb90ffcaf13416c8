/* Clusters that found their stores apart and then meet, with faults, writers and operators.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Some foundings have data. Clients also write, and nodes lose their power, just while a removal is
 * running. Operators remove foundings in any direction, and sometimes give up halfway.
 *
 * At the end one founding must be left, on all nodes, and accept writes. It has every acknowledged
 * write, except those that an operator could save under the seal that became final. Operators act
 * after the faults only if several foundings have data. */
#include "kv/founding/founding_priv.h"
#include "lib/kv_machine.h"
#include "sim/kvsim/main.h"
#include "sim/kvsim/shared_rows.h"
#include "support/chance.h"
#include "support/faulty_disk.h"

#define APART_USEC (15 * USEC_SEC)
#define CHAOS_USEC (30 * USEC_SEC)
#define SETTLE_USEC (300 * USEC_SEC)
#define STORE_COUNT 3 /* the first one has no items */
#define GROUP_MAX 3
#define WRITE_MAX 200

struct write {
    bool is_acked;
    unsigned store;
    uint64_t epoch;     /* of its range */
    uint64_t sealed_by; /* bit i: it was there when the seal with the serial i began */
};

struct founding_app {
    struct world world;
    unsigned group_count;         /* node i begins in the founding of node i % group_count */
    uint32_t write_ppm, kill_ppm; /* per tick while a removal may be running */
    struct write write[WRITE_MAX + 1];
    size_t write_count;
    struct map finals,
        seals; /* struct seen: the final serial, by epoch and store; seals of ranges */
};

static const char *const store_name[STORE_COUNT] = {"derived", "first", "second"};

static struct founding_app *app_of(struct world *w)
{
    return container_of(w, struct founding_app, world);
}

static uint64_t item_count(void *machine)
{
    uint64_t count = 0;
    for (struct skip_node *n = skip_first(&((struct test_machine *)machine)->cell); n;
         n = n->next[0])
        count++;
    return count;
}

static void add_stores(struct sim_node *n)
{
    static struct range_machine_ops with_items;
    with_items = *test_machine_ops();
    with_items.item_count = item_count;
    n->kv->conf.may_bootstrap =
        n->cluster_view.node < app_of(n->cluster_view.world)->group_count && n->boot_id == 1;
    n->cluster_view.is_joined = n->boot_id == 1;
    for (unsigned i = 0; i < STORE_COUNT; i++) {
        struct kv_store *store;
        struct kv_store_conf conf = {.name = store_name[i],
                                     .ops = i > 0 ? &with_items : test_machine_ops(),
                                     .learner_count = i == 1 ? 0 : -1};
        int e = kv_store_add(n->kv, &conf, &store);
        must(e == 0);
    }
}

static void on_ended(struct sim_node *n)
{
    shared_rows_forget(n->cluster_view.node);
}

/* --- clients */

static struct str key_of(char text[16], size_t i)
{
    return str_view(text, (size_t)snprintf(text, 16, "%c%zu", (char)('a' + i * 7 % 26), i));
}

static void on_write(void *arg, const struct kv_reply *r)
{
    ((struct write *)arg)->is_acked = r->outcome == OUTCOME_OK;
}

static struct write *write_at(struct sim_node *n)
{
    struct world *w = n->cluster_view.world;
    struct founding_app *g = app_of(w);
    struct buf cmd = {0};
    char text[16];
    struct str key = key_of(text, g->write_count);
    struct write *x = &g->write[g->write_count++];
    x->store = 1 + (unsigned)rng_below(&w->rng, STORE_COUNT - 1);
    test_command_encode(&cmd, 's', key, STR("some value"));
    sim_loop_read_clock(n->loop);
    kv_client_propose(kv_client_get(n->kv->store[x->store], 0), key, buf_str(&cmd),
                      n->loop->now + 5 * USEC_SEC, on_write, x);
    buf_deinit(&cmd);
    return x;
}

static void on_split(void *arg, const struct kv_reply *r)
{
    (void)arg, (void)r;
}

static void split_at(struct sim_node *n)
{
    struct world *w = n->cluster_view.world;
    struct kv_client *c = kv_client_get(n->kv->store[1 + rng_below(&w->rng, STORE_COUNT - 1)], 0);
    char letter = (char)('b' + rng_below(&w->rng, 25));
    const struct kv_route *r = kv_client_route_of(c, str_view(&letter, 1));
    sim_loop_read_clock(n->loop);
    if (r)
        kv_client_run(c,
                      &(struct kv_command){.kind = KV_CMD_SPLIT,
                                           .id = {r->id.epoch, r->id.id},
                                           .key = str_view(&letter, 1),
                                           .deadline = n->loop->now + USEC_SEC},
                      on_split, NULL);
}

static void lose_power(struct world *w, unsigned i)
{
    node_down(w, i, false);
    world_at(w, w->now + rng_below(&w->rng, 3 * USEC_SEC), restart, NULL, w)->u = i;
}

/* Aims writes and power losses at the few milliseconds that a removal takes. */
static void race_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    struct founding_app *g = app_of(w);
    for (unsigned i = 0; i < w->node_count; i++) {
        struct sim_node *n = &w->node[i];
        if (!n->is_up || !n->kv->loop[0].founding.is_busy)
            continue;
        if (g->write_count < WRITE_MAX && rng_chance(&w->rng, g->write_ppm))
            (void)write_at(n);
        else if (rng_chance(&w->rng, g->kill_ppm))
            lose_power(w, i);
    }
    if (w->is_chaos)
        world_at(w, w->now + rng_below(&w->rng, 4 * USEC_MSEC), race_tick, NULL, w);
}

/* --- operators */

struct attempt {
    struct sim_node *node;
    struct kv_founding_removal removal;
};

static void on_attempt_end(void *arg, const struct kv_founding_reply *reply)
{
    (void)reply;
    mem_free(arg);
}

static void on_sealed(void *arg, const struct kv_founding_reply *reply)
{
    struct attempt *a = arg;
    struct world *w = a->node->cluster_view.world;
    uint64_t choice = w->is_chaos ? rng_below(&w->rng, 6) : 2;
    a->removal.seal = reply->seal;
    if (reply->result != KV_FOUNDING_OK || choice == 0)
        mem_free(a);
    else
        (choice == 1 ? kv_founding_unseal : kv_founding_remove)(a->node->kv, &a->removal,
                                                                on_attempt_end, a);
}

static void attempt_begin(struct sim_node *n, uint64_t id, uint64_t survivor)
{
    struct attempt *a = mem_new(sizeof *a);
    *a = (struct attempt){n, {.id = id, .survivor = survivor}};
    sim_loop_read_clock(n->loop);
    kv_founding_seal(n->kv, &a->removal, on_sealed, a);
}

/* During the faults, two operators may contradict each other. */
static void operate(struct world *w)
{
    struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
    struct sim_node *other = &w->node[rng_below(&w->rng, w->node_count)];
    size_t count = 0, with_items = 0;
    struct kv_founding *all = n->is_up ? kv_founding_list(n->kv, &count) : NULL;
    for (size_t i = 0; i < count; i++)
        with_items += kv_founding_item_count(&all[i]) > 0;
    if (count > 1 && (w->is_chaos || with_items > 1)) {
        size_t i = rng_below(&w->rng, count), k = (i + 1) % count;
        attempt_begin(n, all[i].id, all[k].id);
        if (w->is_chaos && other->is_up && rng_chance(&w->rng, 500000))
            attempt_begin(other, all[k].id, all[i].id);
    }
    mem_free(all);
}

/* --- checks */

static void record_final(struct founding_app *g, const struct kv_replica *anchor)
{
    struct kv_foundings all = kv_foundings_read(anchor->loop);
    const struct kv_founding *f = kv_foundings_find(&all, anchor->range_id.epoch);
    for (unsigned i = 0; f && i < STORE_COUNT; i++)
        (void)first_seen(&g->finals, f->store[i].epoch, i, anchor->range.seal.serial);
    mem_free(all.at);
}

/* Records what an operator can save: the rows of a range at the beginning of a seal. */
static void on_replica(struct sim_node *n, struct kv_replica *r)
{
    struct world *w = n->cluster_view.world;
    struct founding_app *g = app_of(w);
    struct range_seal seal = r->range.seal;
    if (seal.state == RANGE_SEAL_FINAL)
        record_final(g, r);
    if (seal.state != RANGE_SEAL_ON || seal.serial % 2 == 1 ||
        first_seen(&g->seals, r->tag, seal.serial, w->now) != w->now)
        return;
    for (size_t i = 0; i < g->write_count; i++) {
        char text[16];
        if (g->write[i].store != r->home->store->index ||
            !test_cell_find(r->machine, key_of(text, i)))
            continue;
        g->write[i].sealed_by |= (uint64_t)1 << seal.serial % 64;
        g->write[i].epoch = r->range_id.epoch;
    }
}

/* All nodes serve one founding, and have only open replicas of it. */
static bool is_settled(struct world *w)
{
    for (unsigned i = 0; i < w->node_count; i++) {
        struct kv *kv = w->node[i].kv;
        size_t count;
        struct kv_founding *all = kv_founding_list(kv, &count);
        bool is_ok = count == 1 && all[0].is_served && kv_is_ready(kv) &&
                     kv_founding_served(kv) == kv_founding_served(w->node[0].kv) &&
                     kv->store[0]->replica_count > 0;
        list_each_item (r, &kv->loop[0].replicas, struct kv_replica, link)
            is_ok = is_ok && r->is_ready && r->range.frozen == 0 &&
                    r->range_id.epoch == all[0].store[r->home->store->index].epoch;
        mem_free(all);
        if (!is_ok)
            return false;
    }
    return true;
}

static bool is_stored(struct world *w, unsigned store, struct str key)
{
    for (unsigned i = 0; i < w->node_count; i++)
        list_each_item (r, &w->node[i].kv->loop[0].replicas, struct kv_replica, link)
            if (r->home->store->index == store && r->machine && test_cell_find(r->machine, key))
                return true;
    return false;
}

static void check_writes(struct world *w)
{
    struct founding_app *g = app_of(w);
    const struct write *last = write_at(&w->node[rng_below(&w->rng, w->node_count)]);
    run_until(w, w->now + 6 * USEC_SEC);
    if (!last->is_acked)
        fail(w, "the survivor accepts no writes");
    for (size_t i = 0; i < g->write_count; i++) {
        const struct write *x = &g->write[i];
        char text[16];
        uint64_t serial = first_seen(&g->finals, x->epoch, x->store, 1);
        bool is_saved = x->sealed_by >> serial % 64 & 1;
        if (x->is_acked && !is_saved && !is_stored(w, x->store, key_of(text, i)))
            fail(w, "an acknowledged write is lost");
    }
}

/* --- the run */

static void run_apart(struct world *w)
{
    struct founding_app *g = app_of(w);
    for (unsigned i = 0; i < w->node_count; i++) {
        for (unsigned k = 0; k < w->node_count; k++)
            w->cut[i][k] = i % g->group_count != k % g->group_count;
        w->node[i].fs = engine_fs_mem_new(rng_u64(&w->rng));
        w->node[i].wall_error = (int64_t)rng_below(&w->rng, 100 * USEC_MSEC);
        node_up(w, i);
    }
    shared_rows_begin(w);
    world_at(w, w->now + 1, members_tick, NULL, w);
    run_until(w, w->now + APART_USEC / 2);
    for (unsigned i = 0; i < w->node_count; i++) {
        split_at(&w->node[i]);
        if (i < g->group_count && rng_chance(&w->rng, 400000))
            (void)write_at(&w->node[i]);
    }
    run_until(w, w->now + APART_USEC / 2);
}

static void run_together(struct world *w)
{
    bool has_operators = w->seed % 3 == 0;
    world_clear_faults(w);
    w->is_chaos = true;
    w->loss_ppm = (uint32_t)rng_below(&w->rng, 10000);
    world_at(w, w->now + 1, race_tick, NULL, w);
    if (w->seed % 2 == 0)
        world_at(w, w->now + rng_below(&w->rng, 4 * USEC_SEC), random_fault, NULL, w);
    for (usec_t until = w->now + CHAOS_USEC; w->now < until;) {
        run_until(w, w->now + rng_below(&w->rng, 3 * USEC_SEC));
        struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
        if (n->is_up && rng_chance(&w->rng, 200000))
            split_at(n);
        if (has_operators)
            operate(w);
    }
    world_heal(w);
    run_until(w, w->now + 5 * USEC_SEC);
    for (usec_t until = w->now + SETTLE_USEC; !w->failed && w->now < until && !is_settled(w);) {
        operate(w);
        run_until(w, w->now + 3 * USEC_SEC);
    }
    if (!w->failed && !is_settled(w))
        fail(w, "not exactly one founding is left");
}

static const struct world_app founding_app = {
    .stores = add_stores, .ended = on_ended, .check = on_replica};

static bool run_seed(uint64_t seed, bool is_verbose, unsigned canary, struct sim_result *out)
{
    struct founding_app *g = mem_new(sizeof *g);
    struct world *w = &g->world;
    w->app = &founding_app;
    w->seed = seed;
    w->is_verbose = is_verbose;
    w->canary = canary;
    rng_init(&w->rng, seed);
    w->now = USEC_SEC;
    w->node_count = 3 + (unsigned)rng_below(&w->rng, 2);
    g->group_count = 2 + (unsigned)rng_below(&w->rng, GROUP_MAX - 1);
    g->write_ppm = (uint32_t)rng_below(&w->rng, 3) * 60000;
    g->kill_ppm = (uint32_t)rng_below(&w->rng, 3) * 30000;
    run_apart(w);
    run_together(w);
    if (!w->failed)
        check_writes(w);
    w->is_over = true;
    *out = (struct sim_result){w->trace, w->now, 0};
    world_destroy(w);
    map_free_items(&g->finals);
    map_free_items(&g->seals);
    bool is_ok = !w->failed;
    mem_free(g);
    return is_ok;
}

int main(int argc, char **argv)
{
    static const char *const canary[] = {NULL};
    static const struct sim_main m = {run_seed, 40, canary, 1, NULL};
    return sim_main(argc, argv, &m);
}
