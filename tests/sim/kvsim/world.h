/* A cluster of simulated nodes: power, disks, a network with losses, partitions and delays, failure
 * detection.  SPDX-License-Identifier: Apache-2.0
 *
 * kv, raft, range, balance, log and state are the real ones; this directory replaces net and cluster.
 * The simulator defines the load and what runs on top: it fills struct world_app and includes this
 * file once.  After every turn of a node, each of its replicas is checked: one leader per range and
 * term, the invariants of raft and range, its rows (rows.h), no log compacted too far. */
#pragma once

#include <stdio.h>
#include <stdlib.h>

#include "sim/kvsim/cluster.h"
#include "sim/kvsim/net.h"
#include "engine/fs.h"
#include "gossip/clock.h"
#include "kv/replica/replica_priv.h"
#include "kv_client/client_priv.h"
#include "sim/kvsim/rows.h"
#include "support/chance.h"
#include "support/faulty_disk.h"
#include "support/faulty_rows.h"
#include "support/kv_disk.h"

#define SIM_STORE_MAX 4
#define DISK_IDLE_USEC (20 * USEC_MSEC)

struct sim_node {
    bool is_up;
    uint64_t boot_id;       /* counts the starts of its process */
    uint8_t disk_number;    /* incremented for an empty disk, which has another identity */
    usec_t stalled_until;   /* the disk is idle until then */
    usec_t rows_held_until; /* rows are not written before */
    bool must_fail_sync;    /* the next sync fails */
    bool is_killed;         /* the process ends, the machine does not */
    struct sim_clock clock;
    int64_t wall_error;            /* of its wall clock, which operators and programs set */
    struct gossip_clock time;      /* its offset to the cluster time */
    usec_t saved_time, saved_wall; /* cluster and wall time of one moment, on disk */
    struct engine_fs_mem *fs;
    struct engine_fs fs_ops;
    struct engine_mem *mem[SIM_STORE_MAX]; /* rows of each store, in the order of requests */
    char mem_name[SIM_STORE_MAX][KV_STORE_NAME_MAX + 1];
    struct net_loop *loop;
    struct net_worker worker;
    struct cluster_view cluster_view;
    struct cluster_link link;
    struct cluster_view *cluster_views[1];
    struct kv *kv;
    void *app;                /* what runs on top */
    struct world_event *disk; /* the next disk_turn */
    bool is_disk_idle;        /* so new work may move disk_turn forward */
    uint64_t bounds_hash;     /* of its replicas, at the last check */
    uint64_t checked[256];    /* state of a replica at its last check, by its identity */
};

struct seen { /* the first value that was seen for the key (a, b) */
    uint64_t a, b, value;
};

struct world_app {
    void (*stores)(struct sim_node *n);                      /* between kv_new and kv_start */
    void (*ended)(struct sim_node *n);                       /* kv is gone, the loop still there */
    void (*check)(struct sim_node *n, struct kv_replica *r); /* each ready replica, after a turn */
};

struct world {
    const struct world_app *app;
    usec_t now;
    struct heap events;
    struct rng rng;
    uint64_t seed;
    unsigned node_count;
    struct sim_node node[SIM_NODE_MAX];
    bool cut[SIM_NODE_MAX][SIM_NODE_MAX];            /* [from][to], like all such arrays */
    usec_t cut_since[SIM_NODE_MAX][SIM_NODE_MAX];    /* unreachable since */
    usec_t last_arrival[SIM_NODE_MAX][SIM_NODE_MAX]; /* of an ordered packet */
    uint64_t packet_count;                /* on their way so far, without those of streams */
    uint32_t loss_ppm, dup_ppm, slow_ppm; /* of packets between nodes */
    uint32_t stall_ppm;                   /* pauses of a process per million turns */
    bool is_chaos, is_over;               /* is_chaos: the phase with faults is running */
    bool is_idle;                         /* no load: disks are checked rarely */
    size_t snapshot_bytes_per_sec, snapshot_part_bytes; /* of snapshots; 0: as usual */
    usec_t row_hold_max; /* rows are held back for at most this long */
    usec_t hibernate;    /* idle time after which a range hibernates; USEC_NEVER: it does not */
    struct map hashes, leaders; /* struct seen, by (range, index) and (range, term) */
    struct map boots; /* struct seen: the commit index at the start, by (replica, process) */
    uint64_t trace;   /* a hash of the run */
    unsigned crashes;
    const char *failed; /* the first failure; NULL: none */
    bool is_verbose;
    unsigned canary; /* 0, or the injected fault: failures are not printed then */
};

static void fail(struct world *w, const char *why)
{
    if (!w->failed) {
        w->failed = why;
        if (!w->canary)
            printf("seed %llu at %.3f s: %s\n", (unsigned long long)w->seed, (double)w->now / 1e6,
                   why);
    }
}

/* ---- the world ------------------------------------------------------------------------------- */

static struct world_event *world_at(struct world *w, usec_t at, void (*fn)(struct world_event *),
                                    void *a, void *b)
{
    struct world_event *ev = mem_new(sizeof *ev);
    *ev = (struct world_event){.fn = fn, .a = a, .b = b};
    heap_put(&w->events, &ev->node, at > w->now ? at : w->now + 1);
    return ev;
}

static void world_move(struct world *w, struct world_event *ev, usec_t at)
{
    heap_put(&w->events, &ev->node, at > w->now ? at : w->now + 1);
}

static void world_cancel(struct world *w, struct world_event *ev)
{
    if (!ev || ev->node.position == 0)
        return;
    heap_del(&w->events, &ev->node);
    mem_free(ev);
}

static usec_t world_now(const struct world *w)
{
    return w->now;
}

static struct rng *world_rng(struct world *w)
{
    return &w->rng;
}

static uint32_t world_stall_ppm(const struct world *w)
{
    return w->is_chaos ? w->stall_ppm : 0;
}

static struct uuid world_uuid(const struct world *w, unsigned node)
{
    return (struct uuid){{0xb1, (uint8_t)(node + 1), w->node[node].disk_number}};
}

static unsigned world_node_of(struct world *w, const struct uuid *u)
{
    must(u->b[0] == 0xb1 && u->b[1] > 0 && u->b[1] <= w->node_count);
    return u->b[1] - 1u;
}

static struct cluster_link *world_link(struct world *w, unsigned node, uint32_t shard)
{
    (void)shard;
    return w->node[node].is_up ? &w->node[node].link : NULL;
}

static usec_t world_arrival(struct world *w, unsigned from, unsigned to, bool is_ordered)
{
    if (w->cut[from][to] || !w->node[to].is_up || (!is_ordered && rng_chance(&w->rng, w->loss_ppm)))
        return USEC_NEVER;
    usec_t at = w->now + 50 + rng_below(&w->rng, 500);
    if (rng_chance(&w->rng, w->slow_ppm))
        at += rng_below(&w->rng, 100 * USEC_MSEC);
    w->packet_count += !is_ordered;
    if (is_ordered) {
        at = at > w->last_arrival[from][to] ? at : w->last_arrival[from][to] + 1;
        w->last_arrival[from][to] = at;
    }
    return at;
}

static usec_t world_stalled_until(const struct world *w, unsigned node)
{
    const struct sim_node *n = &w->node[node];
    return n->is_up && n->loop->stalled_until > w->now ? n->loop->stalled_until : 0;
}

static bool world_is_doubled(struct world *w)
{
    return rng_chance(&w->rng, w->dup_ppm);
}

struct row_update {
    unsigned from, to;
    uint64_t boot_id;
    uint8_t space;
    struct buf key, value;
    bool is_gone, was_held;
};

/* Takes the owner's current value: in gossip, a delayed update never replaces a newer one. */
static void row_update_refresh(struct row_update *s, const struct sim_node *from)
{
    struct uuid owner = world_uuid(from->cluster_view.world, s->from);
    const struct cluster_row *row =
        cluster_row_find(&from->cluster_view, s->space, buf_str(&s->key), &owner);
    s->is_gone = row == NULL;
    s->value.n = 0;
    if (row)
        buf_put_str(&s->value, row->value);
}

static bool is_linked(const struct world *w, unsigned i, unsigned k)
{
    return w->node[i].is_up && w->node[k].is_up && !w->cut[i][k] && !w->cut[k][i];
}

static void row_update_arrives(struct world_event *ev)
{
    struct row_update *s = ev->a;
    struct world *w = ev->b;
    struct sim_node *n = &w->node[s->to], *from = &w->node[s->from];
    if (from->is_up && from->boot_id == s->boot_id && s->to != s->from && w->cut[s->from][s->to]) {
        s->was_held = true;
        world_at(w, w->now + USEC_SEC, row_update_arrives, s, w); /* gossip retries later */
        return;
    }
    if (s->was_held && from->is_up && from->boot_id == s->boot_id)
        row_update_refresh(s, from);
    if (n->is_up && from->is_up && from->boot_id == s->boot_id) {
        struct str value = buf_str(&s->value);
        cluster_view_set_row(&n->cluster_view, s->from, s->space, buf_str(&s->key),
                             s->is_gone ? NULL : &value);
    }
    buf_deinit(&s->key);
    buf_deinit(&s->value);
    mem_free(s);
}

static void world_row_put(struct world *w, unsigned node, uint8_t space, struct str key,
                          const struct str *value)
{
    for (unsigned i = 0; i < w->node_count; i++) {
        struct row_update *s = mem_new(sizeof *s);
        *s = (struct row_update){.from = node,
                                 .to = i,
                                 .boot_id = w->node[node].boot_id,
                                 .space = space,
                                 .is_gone = !value};
        buf_put_str(&s->key, key);
        if (value)
            buf_put_str(&s->value, *value);
        /* one delay per pair, so that rows of one owner keep their order */
        world_at(w, w->now + (i == node ? 10 : 200 * USEC_MSEC), row_update_arrives, s, w);
    }
}

static void time_tick(struct sim_node *n);

/* The failure detector of all nodes: notices lost links after 3 s. */
static void members_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    for (unsigned i = 0; i < w->node_count; i++)
        for (unsigned k = 0; k < w->node_count; k++) {
            struct sim_node *n = &w->node[i];
            bool is_reachable = i == k || is_linked(w, i, k);
            if (is_reachable)
                w->cut_since[i][k] = 0;
            else if (w->cut_since[i][k] == 0)
                w->cut_since[i][k] = w->now;
            if (!n->is_up)
                continue;
            struct cluster_member *m = &n->cluster_view.member[k];
            bool is_live = m->state == CLUSTER_ST_ALIVE;
            if (is_reachable && (!is_live || m->epoch != w->node[k].boot_id)) {
                if (is_live) {
                    cluster_view_emit(&n->cluster_view, &(struct cluster_event){
                                                            .kind = CLUSTER_EV_DOWN, .member = m});
                    if (i != k)
                        cluster_view_drop_rows(&n->cluster_view, k); /* of its last process */
                }
                m->uuid = world_uuid(w, k);
                m->flaps = m->epoch == w->node[k].boot_id ? m->flaps + 1 : 0;
                m->state = CLUSTER_ST_ALIVE;
                m->epoch = w->node[k].boot_id;
                m->since = sim_clock_at(&n->clock, w->now);
                if (i != k)
                    n->cluster_view.is_joined = true;
                cluster_view_emit(&n->cluster_view,
                                  &(struct cluster_event){.kind = CLUSTER_EV_UP, .member = m});
                if (i != k) /* anti-entropy: its rows, from its own view */
                    for (size_t r = 0; r < w->node[k].cluster_view.row_count; r++) {
                        const struct cluster_row *row = &w->node[k].cluster_view.row[r]->row;
                        if (uuid_eq(&row->owner, &m->uuid))
                            cluster_view_set_row(&n->cluster_view, k, row->space, row->key,
                                                 &row->value);
                    }
            } else if (!is_reachable && is_live && w->now > w->cut_since[i][k] + 3 * USEC_SEC) {
                m->state = CLUSTER_ST_DEAD;
                m->since = sim_clock_at(&n->clock, w->now);
                cluster_view_emit(&n->cluster_view,
                                  &(struct cluster_event){.kind = CLUSTER_EV_DOWN, .member = m});
                cluster_view_drop_rows(&n->cluster_view, k);
            }
        }
    for (unsigned i = 0; i < w->node_count; i++)
        if (w->node[i].is_up)
            time_tick(&w->node[i]);
    if (!w->is_over)
        world_at(w, w->now + 500 * USEC_MSEC, members_tick, NULL, w);
}

/* ---- checks ---------------------------------------------------------------------------------- */

static bool seen_eq(const void *item, const void *key)
{
    const struct seen *x = item, *y = key;
    return x->a == y->a && x->b == y->b;
}

/* Returns the first value recorded for (a, b); records this one if there is none. */
static uint64_t first_seen(struct map *m, uint64_t a, uint64_t b, uint64_t value)
{
    struct seen key = {a, b, value};
    uint64_t h = hash_u64(a ^ hash_u64(b));
    struct seen *s = map_find(m, h, seen_eq, &key);
    if (s)
        return s->value;
    s = mem_dup(&key, sizeof key);
    map_put(m, h, s);
    return value;
}

/* Identifies a replica; its replacement has another key. */
static uint64_t replica_key(const struct kv_replica *r)
{
    return r->tag ^ hash_u64(r->id);
}

#include "sim/kvsim/checks.h"

static void disk_wake(struct sim_node *n);

static void on_turn_end(void *arg)
{
    struct sim_node *n = arg;
    uint64_t hash = 0;
    disk_wake(n);
    list_each (&n->kv->loop[0].replicas, x) {
        struct kv_replica *r = container_of(x, struct kv_replica, link);
        check_replica(n->cluster_view.world, n, r);
        hash = hash_u64(hash ^ r->tag ^ r->range.version.boundary ^ (r->life.is_closed ? 1u : 0u));
    }
    const char *error = hash != n->bounds_hash ? rows_error(&n->kv->loop[0]) : NULL;
    if (error)
        fail(n->cluster_view.world, error);
    n->bounds_hash = hash;
}

/* ---- nodes ----------------------------------------------------------------------------------- */

static struct engine_mem *node_mem(void *arg, const char *store)
{
    struct sim_node *n = arg;
    for (unsigned i = 0; i < SIM_STORE_MAX; i++) {
        if (n->mem[i] == NULL) {
            n->mem[i] = engine_mem_new();
            str_copy(n->mem_name[i], sizeof n->mem_name[i], str_of(store));
        }
        if (strcmp(n->mem_name[i], store) == 0)
            return n->mem[i];
    }
    must(!"more stores than SIM_STORE_MAX");
    return NULL;
}

static void on_log(void *arg, enum log_level level, const char *event, struct str text,
                   const struct log_field *field, size_t count)
{
    struct sim_node *n = arg;
    (void)level, (void)field, (void)count;
    if (n->cluster_view.world->is_verbose)
        printf("%10.3f node %u %s: %.*s\n", (double)n->cluster_view.world->now / 1e6,
               n->cluster_view.node, event, STR_ARG(text));
}

static void node_down(struct world *w, unsigned i, bool is_clean);
static void restart(struct world_event *ev);

/* Fails the pending sync, which ends the process; it restarts later.  False: no sync is pending. */
static bool disk_fail_sync(struct sim_node *n)
{
    struct world *w = n->cluster_view.world;
    struct engine_log_stats st;
    engine_log_stats(n->kv->log, &st);
    if (st.queue_bytes == 0)
        return false;
    n->must_fail_sync = false;
    n->kv->is_stopping = true;
    engine_fs_mem_set_faults(n->fs,
                             &(struct engine_fs_mem_fault){.sync_error_per_million = 1000000});
    (void)engine_log_step(n->kv->log);
    n->is_killed = true;
    node_down(w, n->cluster_view.node, false);
    n->is_killed = false;
    world_at(w, w->now + rng_below(&w->rng, 2 * USEC_SEC), restart, NULL, w)->u =
        n->cluster_view.node;
    return true;
}

static void disk_turn(struct world_event *ev);

static void disk_schedule(struct sim_node *n, usec_t at, bool is_idle)
{
    if (n->disk)
        world_move(n->cluster_view.world, n->disk, at);
    else
        n->disk = world_at(n->cluster_view.world, at, disk_turn, n, NULL);
    n->is_disk_idle = is_idle;
}

/* Schedules a disk_turn soon, unless one is due soon already. */
static void disk_wake(struct sim_node *n)
{
    struct world *w = n->cluster_view.world;
    if (!n->disk || n->is_disk_idle)
        disk_schedule(n, w->now + 100 + rng_below(&w->rng, w->is_idle ? 100000 : 3000), false);
}

/* Does the pending disk work of a node, unless its disk stalls. */
static void disk_turn(struct world_event *ev)
{
    struct sim_node *n = ev->a;
    struct world *w = n->cluster_view.world;
    bool has_more = true;
    n->disk = NULL;
    if (w->now < n->stalled_until) {
        disk_schedule(n, n->stalled_until, false);
        return;
    }
    if (n->must_fail_sync && disk_fail_sync(n))
        return;
    if (w->now < n->rows_held_until) {
        (void)engine_log_step(n->kv->log);
    } else {
        while ((has_more = kv_disk_step(n->kv)) && w->row_hold_max > 0)
            continue; /* write all rows that were held back */
        n->rows_held_until = w->row_hold_max > 0 ? w->now + rng_below(&w->rng, w->row_hold_max) : 0;
    }
    if (has_more)
        disk_wake(n);
    else
        disk_schedule(n, w->now + DISK_IDLE_USEC, true); /* failed work is repeated */
}

#include "sim/kvsim/time.h"

static struct log node_log[SIM_NODE_MAX];

static void node_up(struct world *w, unsigned i)
{
    struct sim_node *n = &w->node[i];
    n->is_up = true;
    n->boot_id++;
    n->loop = sim_loop_new(w, 0, rng_u64(&w->rng));
    n->loop->clock = n->clock;
    sim_loop_read_clock(n->loop);
    n->worker = (struct net_worker){.world = w};
    list_init(&n->worker.jobs);
    n->link = (struct cluster_link){.world = w, .node = i, .boot_id = n->boot_id};
    list_init(&n->link.calls);
    list_init(&n->link.streams);
    n->cluster_view = (struct cluster_view){
        .world = w, .node = i, .loop = n->loop, .link = &n->link, .member_count = w->node_count};
    time_begin(n);
    list_init(&n->cluster_view.watches);
    for (unsigned k = 0; k < w->node_count; k++)
        n->cluster_view.member[k] = (struct cluster_member){.uuid = world_uuid(w, k),
                                                            .state = CLUSTER_ST_DEAD,
                                                            .version_max = CLUSTER_PROTOCOL,
                                                            .loops = 1,
                                                            .since = n->loop->now};
    n->cluster_view.member[i].state = CLUSTER_ST_ALIVE;
    n->cluster_view.member[i].epoch = n->boot_id;
    n->cluster_views[0] = &n->cluster_view;
    n->fs_ops = engine_fs_mem_fs(n->fs);
    node_log[i] = (struct log){.level_max = LOG_LEVEL_DEBUG, .write = on_log, .arg = n};
    struct kv_conf conf = {
        .node = world_uuid(w, i),
        .loop = &n->loop,
        .loop_count = 1,
        .cluster_view = n->cluster_views,
        .worker = &n->worker,
        .log_path = "/log",
        .fs = &n->fs_ops,
        .may_bootstrap = i == 0 && n->disk_number == 0, /* a new disk is given seeds */
        .seed = rng_u64(&w->rng),
        .log = &node_log[i],
        .is_inline = true,
        .mem = node_mem,
        .mem_arg = n,
        .dead_usec = 20 * USEC_SEC,
        .hibernate_usec = w->hibernate,
        .limits = {.snapshot_bytes_per_sec = w->snapshot_bytes_per_sec,
                   .snapshot_part_bytes = w->snapshot_part_bytes,
                   .log_bytes_max = 64 << 10,
                   .batch_bytes_max = 4096,
                   .log_segment_bytes = 64 << 10},
    };
    int e = kv_new(&conf, &n->kv);
    must(e == 0);
    w->app->stores(n);
    e = kv_start(n->kv);
    if (e != 0)
        fail(w, "a node did not start again");
    if (e == 0)
        list_each (&n->kv->loop[0].replicas, x) {
            struct kv_replica *r = container_of(x, struct kv_replica, link);
            (void)first_seen(&w->boots, replica_key(r), n->boot_id * SIM_NODE_MAX + i,
                             r->raft.log.commit);
        }
    n->loop->after_turn = on_turn_end;
    n->loop->after_turn_arg = n;
    disk_schedule(n, w->now + 100, false);
    n->cluster_view.member[i].since = n->loop->now;
    world_at(w, w->now + USEC_SEC, stream_timeout_tick, &n->link, NULL)->u = n->boot_id;
}

static void cluster_view_deinit(struct cluster_view *s)
{
    for (size_t i = 0; i < s->row_count; i++) {
        buf_deinit(&s->row[i]->key);
        buf_deinit(&s->row[i]->value);
        mem_free(s->row[i]);
    }
    mem_free(s->row);
    s->row = NULL;
    s->row_count = s->row_cap = 0;
}

static void link_deinit(struct cluster_link *l)
{
    for (struct list *x; (x = list_pop_front(&l->calls));) {
        struct sim_call *c = container_of(x, struct sim_call, link);
        world_cancel(l->world, c->timeout);
        mem_free(c);
    }
    for (struct list *x; (x = list_pop_front(&l->streams));)
        mem_free(container_of(x, struct cluster_stream, link));
}

/* Stops a node.  Unless is_clean, it loses power, and with it any part of its unsynced data. */
static void node_down(struct world *w, unsigned i, bool is_clean)
{
    struct sim_node *n = &w->node[i];
    if (!n->is_up)
        return;
    world_cancel(w, n->disk);
    n->disk = NULL;
    if (!is_clean)
        engine_fs_mem_set_faults(n->fs, &(struct engine_fs_mem_fault){.power_off_at = 1});
    n->loop->after_turn = NULL;
    atomic_store(&n->kv->is_stopping, true);
    sim_worker_cancel(&n->worker);
    n->kv = kv_free(n->kv);
    if (w->app->ended)
        w->app->ended(n);
    link_deinit(&n->link);
    cluster_view_deinit(&n->cluster_view);
    sim_loop_free(n->loop);
    n->is_up = false;
    if (!is_clean) {
        if (n->is_killed)
            engine_fs_mem_kill(n->fs);
        else
            engine_fs_mem_crash(n->fs, (uint32_t)rng_below(&w->rng, 1000001));
        for (unsigned k = 0; k < SIM_STORE_MAX && n->mem[k]; k++) {
            uint64_t unsynced = engine_mem_unsynced(n->mem[k]);
            engine_mem_crash(n->mem[k], unsynced ? rng_below(&w->rng, unsynced + 1) : 0);
        }
        engine_fs_mem_set_faults(n->fs, &(struct engine_fs_mem_fault){0});
    }
    w->crashes++;
}

static void restart(struct world_event *ev)
{
    struct world *w = ev->b;
    if (!w->node[ev->u].is_up)
        node_up(w, (unsigned)ev->u);
}

#include "sim/kvsim/faults.h"

/* Mixes the time and the random state into the trace: different runs get different hashes. */
static void world_trace(struct world *w)
{
    struct rng next = w->rng;
    w->trace = hash_u64(w->trace ^ w->now ^ rng_u64(&next));
}

static void run_until(struct world *w, usec_t until)
{
    while (!w->failed && heap_deadline(&w->events) <= until) {
        struct world_event *ev = container_of(heap_top(&w->events), struct world_event, node);
        w->now = ev->node.at;
        world_trace(w);
        heap_del(&w->events, &ev->node);
        ev->fn(ev);
        mem_free(ev);
    }
    w->now = until;
}

static void map_free_items(struct map *m)
{
    void *x;
    for (size_t at = 0; (x = map_next(m, &at));)
        mem_free(x);
    map_deinit(m);
}

/* Packets in flight are lost, and the disks are freed. */
static void world_destroy(struct world *w)
{
    for (unsigned i = 0; i < w->node_count; i++)
        node_down(w, i, true);
    world_clear_faults(w); /* delayed packets arrive at stopped nodes */
    while (heap_top(&w->events)) {
        struct world_event *ev = container_of(heap_top(&w->events), struct world_event, node);
        heap_del(&w->events, &ev->node);
        if (ev->fn == packet_arrives || ev->fn == reply_arrives || ev->fn == stream_arrives ||
            ev->fn == row_update_arrives)
            ev->fn(ev);
        mem_free(ev);
    }
    heap_deinit(&w->events);
    for (unsigned i = 0; i < w->node_count; i++) {
        for (unsigned k = 0; k < SIM_STORE_MAX; k++)
            engine_mem_free(w->node[i].mem[k]);
        engine_fs_mem_free(w->node[i].fs);
    }
    map_free_items(&w->hashes);
    map_free_items(&w->leaders);
    map_free_items(&w->boots);
}
