/* Whole kv nodes on a real disk and over loopback: throughput, latency, faults, in figures.
 * SPDX-License-Identifier: Apache-2.0
 *
 * bench/kv [part ...]: one, three, idle, failover, split, snapshot, recovery; without a part all of
 * them. Each node is a process of one loop with the test machine; the parent assigns tasks and
 * reads reports through shared memory. BENCH_DIR: the directory for the data (default /tmp);
 * BENCH_KILLS: how often the leader is killed (default 20). */
#include <signal.h>
#include <stdatomic.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include "base/rng.h"
#include "bench/disk.h"
#include "kv/replica/replica_priv.h"
#include "kv_client/client_priv.h"
#include "lib/kv_node.h"
#include "net/clock.h"

#define NODES 3
#define PORT 24300
#define LATENCIES 8000000
#define SECONDS 5
#define BYTES 256
#define TIMEOUT_SEC 600.0

enum task {
    TASK_NONE,
    TASK_WRITE,        /* each writer sends its next proposal after the answer */
    TASK_FILL,         /* as many proposals as keys, in order */
    TASK_SPLIT,        /* until there are so many ranges */
    TASK_SPLIT_LOADED, /* split the range in the middle, while writers write */
};

struct node_report { /* written by the node */
    _Atomic bool is_ready;
    _Atomic uint32_t leads, ranges, voters, in_flight;
    _Atomic uint64_t syncs, entries, cpu_usec, opened_usec, snapshots, snapshot_bytes,
        snapshot_began;
};

struct shared {
    _Atomic int task[NODES];
    struct node_report report[NODES];
    unsigned writers, bytes, ranges; /* parameters of the task; written before it */
    uint64_t keys, distinct_keys;    /* TASK_FILL cycles through distinct_keys keys; 0: all */
    _Atomic uint64_t next, acked, failed, split_began, split_ended;
    _Atomic uint64_t latency_count;
    struct {
        uint64_t at; /* when it was answered */
        uint32_t took;
    } latency[LATENCIES]; /* of acknowledged proposals, in microseconds */
};

/* ---- a node -------------------------------------------------------------------------------------
 */

struct child {
    struct shared *shared;
    unsigned index;
    struct kv_node node;
    struct net_timer timer;
    struct rng rng;
    struct buf value;
    unsigned in_flight, splitting;
    unsigned split_next;
    bool is_split_pending;
    usec_t counted_at;
};

struct writer {
    struct child *child;
    usec_t began;
    uint64_t key; /* 1 + the key to retry if the write fails; 0: none */
};

static struct net_loop *loop_of(const struct child *c)
{
    return c->node.loop[0];
}

static int task_of(const struct child *c)
{
    return atomic_load(&c->shared->task[c->index]);
}

static void key_of(uint64_t n, char out[24])
{
    snprintf(out, 24, "%010llu", (unsigned long long)n);
}

static void write_next(struct writer *w);

static void on_written(void *arg, const struct kv_reply *r)
{
    struct writer *w = arg;
    struct child *c = w->child;
    struct shared *s = c->shared;
    uint64_t now = net_clock_now();
    if (r->outcome == OUTCOME_OK) {
        uint64_t i = atomic_fetch_add(&s->latency_count, 1);
        if (i < LATENCIES) {
            s->latency[i].at = now;
            s->latency[i].took = (uint32_t)(now - w->began);
        }
        atomic_fetch_add(&s->acked, 1);
        w->key = 0;
        write_next(w);
        return;
    }
    atomic_fetch_add(&s->failed, 1);
    if (task_of(c) == TASK_FILL) {
        write_next(w);
        return;
    }
    c->in_flight--; /* the timer creates another one */
    mem_free(w);
}

static void write_next(struct writer *w)
{
    struct child *c = w->child;
    struct shared *s = c->shared;
    struct buf cmd = {0};
    char key[24];
    int task = task_of(c);
    uint64_t n = w->key > 0          ? w->key - 1
                 : task == TASK_FILL ? atomic_fetch_add(&s->next, 1)
                                     : rng_below(&c->rng, s->keys);
    if (task == TASK_NONE || task == TASK_SPLIT || n >= s->keys) {
        c->in_flight--;
        mem_free(w);
        return;
    }
    w->key = task == TASK_FILL ? n + 1 : 0;
    key_of(s->distinct_keys ? n % s->distinct_keys : n, key);
    /* Equal values would be compressed on their way to the disk. */
    const uint8_t *value = c->value.p + rng_below(&c->rng, c->value.n - s->bytes);
    test_command_encode(&cmd, 's', str_of(key), str_view(value, s->bytes));
    w->began = net_clock_now();
    kv_client_propose(kv_client_get(c->node.store, 0), str_of(key), buf_str(&cmd),
                      net_loop_now(loop_of(c)) + 10 * USEC_SEC, on_written, w);
    buf_deinit(&cmd);
}

static void start_writers(struct child *c)
{
    struct shared *s = c->shared;
    for (; c->in_flight < s->writers &&
           !(task_of(c) == TASK_FILL && atomic_load(&s->next) >= s->keys);
         c->in_flight++) {
        struct writer *w = mem_new(sizeof *w);
        w->child = c;
        write_next(w);
    }
}

static void on_split(void *arg, const struct kv_reply *r)
{
    struct child *c = arg;
    (void)r; /* failed commands are detected and repeated */
    c->splitting--;
}

/* Requests a split of the range that owns the key. false: not possible now, or the range begins
 * at this key. */
static bool split_at(struct child *c, struct str key, kv_reply_cb *done)
{
    struct kv_client *client = kv_client_get(c->node.store, 0);
    const struct kv_route *r = kv_client_route_of(client, key);
    if (!r || str_eq(r->bounds.start, key))
        return false;
    struct kv_command cmd = {.kind = KV_CMD_SPLIT,
                             .id = {r->id.epoch, r->id.id},
                             .key = key,
                             .deadline = net_loop_now(loop_of(c)) + 10 * USEC_SEC};
    c->splitting++;
    kv_client_run(client, &cmd, done, c);
    return true;
}

/* First in halves, then in quarters, so that many ranges can be split at the same time. */
static void request_splits(struct child *c)
{
    struct shared *s = c->shared;
    for (unsigned step = s->ranges; step > 1 && c->splitting < 64; step /= 2)
        for (unsigned i = step / 2; i < s->ranges && c->splitting < 64; i += step) {
            char key[24];
            key_of(i * s->keys / s->ranges, key);
            (void)split_at(c, str_of(key), on_split);
        }
}

static void on_loaded_split(void *arg, const struct kv_reply *r)
{
    struct child *c = arg;
    c->splitting--;
    (void)r; /* the answer of a completed split may be lost: the routes show it */
    c->is_split_pending = false;
}

/* The smallest number of voters of all ranges here. */
static uint32_t voter_count_min(const struct child *c)
{
    uint32_t voters = UINT32_MAX;
    list_each (&c->node.kv->loop[0].replicas, x) {
        const struct kv_replica *r = container_of(x, struct kv_replica, link);
        uint32_t count = 0;
        for (size_t i = 0; i < raft_config_get(&r->raft)->count; i++)
            count += (raft_config_get(&r->raft)->member[i].role & RAFT_VOTER) != 0;
        voters = count < voters ? count : voters;
    }
    return voters == UINT32_MAX ? 0 : voters;
}

static void update_report(struct child *c, usec_t now)
{
    struct node_report *n = &c->shared->report[c->index];
    struct kv_stats st;
    kv_stats_get(c->node.kv, &st);
    if (now >= c->counted_at + (st.replica_count > 100 ? 5 * USEC_SEC : 0)) {
        c->counted_at = now;
        atomic_store(&n->voters, voter_count_min(c));
    }
    atomic_store(&n->leads, st.leader_count);
    atomic_store(&n->ranges, (uint32_t)kv_client_get(c->node.store, 0)->routes.chain_count);
    atomic_store(&n->in_flight, c->in_flight);
    if (task_of(c) != TASK_NONE) { /* engine_log_stats() visits every group */
        struct engine_log_stats log;
        engine_log_stats(c->node.kv->log, &log);
        atomic_store(&n->syncs, log.syncs);
    }
    atomic_store(&n->entries, st.entry_count);
    atomic_store(&n->snapshots, st.snapshot_in);
    if (st.snapshot_bytes_in > 0 && atomic_load(&n->snapshot_began) == 0)
        atomic_store(&n->snapshot_began, net_clock_now());
    atomic_store(&n->snapshot_bytes, st.snapshot_bytes_in);
    atomic_store(&n->is_ready, kv_is_ready(c->node.kv));
}

static void on_timer(void *arg, usec_t now)
{
    struct child *c = arg;
    struct shared *s = c->shared;
    char key[24];
    int task = task_of(c);
    update_report(c, now);
    if (task == TASK_WRITE || task == TASK_FILL || task == TASK_SPLIT_LOADED)
        start_writers(c);
    if (task == TASK_SPLIT)
        request_splits(c);
    if (task == TASK_SPLIT_LOADED && !c->is_split_pending && atomic_load(&s->split_ended) == 0) {
        key_of(s->keys / 2, key);
        if (atomic_load(&s->split_began) == 0)
            atomic_store(&s->split_began, net_clock_now());
        if (kv_client_get(c->node.store, 0)->routes.chain_count > 1)
            atomic_store(&s->split_ended, net_clock_now());
        else
            c->is_split_pending = split_at(c, str_of(key), on_loaded_split);
    }
    atomic_store(&s->report[c->index].cpu_usec, net_clock_cpu());
    /* rarely while it is idle, because its processor time is measured */
    net_timer_set(loop_of(c), &c->timer, now + (task == TASK_NONE ? 100 : 5) * USEC_MSEC);
}

static void on_log(void *arg, enum log_level level, const char *event, struct str text,
                   const struct log_field *f, size_t n)
{
    (void)f, (void)n, (void)level;
    if (getenv("VERBOSE"))
        fprintf(stderr, "node %u %s: %.*s\n", ((struct child *)arg)->index, event, STR_ARG(text));
}

struct plan { /* the configuration of the nodes */
    unsigned count, voters;
    int learners;
    bool has_safe_time;
    struct kv_limits limits;
};

/* Never returns. */
static void child_run(struct shared *s, unsigned index, const char *dir, const struct plan *p)
{
    struct child *c = mem_new(sizeof *c);
    struct log log = {LOG_LEVEL_INFO, on_log, c};
    struct kv_node_conf conf = {.dir = dir,
                                .index = index,
                                .count = p->count,
                                .loop_count = 1,
                                .port = PORT,
                                .limits = p->limits,
                                .voter_count = p->voters,
                                .learner_count = p->learners,
                                .has_safe_time = p->has_safe_time,
                                .log = &log};
    c->shared = s;
    c->index = index;
    rng_init(&c->rng, index + 1);
    usec_t began = net_clock_now();
    kv_node_open(&c->node, &conf);
    atomic_store(&s->report[index].opened_usec, net_clock_now() - began);
    while (c->value.n < 2u << 20)
        buf_put_u8(&c->value, (uint8_t)rng_u64(&c->rng));
    net_timer_init(&c->timer, on_timer, c);
    net_timer_set(loop_of(c), &c->timer, net_loop_now(loop_of(c)) + 1);
    must(net_loop_run(loop_of(c)) == 0);
    _exit(0);
}

/* ---- the parent ---------------------------------------------------------------------------------
 */

struct bench {
    char dir[256];
    struct shared *s;
    pid_t pid[NODES];
    struct plan plan;
};

static void fail(const char *what)
{
    fprintf(stderr, "bench/kv: %s\n", what);
    abort();
}

static void spawn(struct bench *b, unsigned i)
{
    memset(&b->s->report[i], 0, sizeof b->s->report[i]);
    atomic_store(&b->s->task[i], TASK_NONE);
    b->pid[i] = fork();
    if (b->pid[i] == 0 && prctl(PR_SET_PDEATHSIG, SIGKILL) == 0)
        child_run(b->s, i, b->dir, &b->plan);
}

static void kill_node(struct bench *b, unsigned i)
{
    kill(b->pid[i], SIGKILL);
    waitpid(b->pid[i], NULL, 0);
    b->pid[i] = 0;
}

static void bench_begin(struct bench *b, struct plan plan)
{
    const char *top = getenv("BENCH_DIR");
    snprintf(b->dir, sizeof b->dir, "%s/bilrost-bench-kv-XXXXXX", top ? top : "/tmp");
    if (!mkdtemp(b->dir))
        fail("no directory");
    b->s = mmap(NULL, sizeof *b->s, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (b->s == MAP_FAILED)
        fail("no memory");
    b->plan = plan;
    b->s->keys = 1000000;
    b->s->bytes = BYTES;
    b->s->writers = 64;
}

static void bench_end(struct bench *b)
{
    char cmd[300];
    for (unsigned i = 0; i < NODES; i++)
        if (b->pid[i])
            kill_node(b, i);
    munmap(b->s, sizeof *b->s);
    snprintf(cmd, sizeof cmd, "rm -rf %s", b->dir);
    if (system(cmd) != 0)
        fail("the directory stays");
}

typedef bool condition(struct bench *b, uint64_t target);

/* Polls until the condition holds, or aborts with the text `what`. Returns the elapsed seconds. */
static double await(struct bench *b, condition *is_met, uint64_t target, const char *what)
{
    double began = bench_now();
    while (!is_met(b, target)) {
        if (bench_now() > began + TIMEOUT_SEC)
            fail(what);
        usleep(500);
    }
    return bench_now() - began;
}

/* All running nodes see `target` ranges, each with a leader and all voters. */
static bool is_cluster_ready(struct bench *b, uint64_t target)
{
    uint32_t leads = 0;
    for (unsigned i = 0; i < b->plan.count; i++) {
        const struct node_report *n = &b->s->report[i];
        if (b->pid[i] && (!n->is_ready || n->ranges != target || n->voters != b->plan.voters))
            return false;
        leads += b->pid[i] ? n->leads : 0;
    }
    return leads == target;
}

static bool has_acked(struct bench *b, uint64_t target)
{
    return b->s->acked >= target;
}

static bool is_idle(struct bench *b, uint64_t node)
{
    return b->s->report[node].in_flight == 0;
}

static bool is_split_done(struct bench *b, uint64_t target)
{
    (void)target;
    return b->s->split_ended != 0;
}

/* The node that leads the most ranges. */
static unsigned find_leader(struct bench *b)
{
    unsigned best = 0;
    for (unsigned i = 1; i < b->plan.count; i++)
        if (b->pid[i] && b->s->report[i].leads > b->s->report[best].leads)
            best = i;
    return best;
}

static void start_nodes(struct bench *b)
{
    for (unsigned i = 0; i < b->plan.count; i++)
        spawn(b, i);
    await(b, is_cluster_ready, 1, "no cluster within ten minutes");
}

static void set_task(struct bench *b, unsigned node, enum task o)
{
    atomic_store(&b->s->task[node], o);
}

static void write_keys(struct bench *b, unsigned node, uint64_t keys, unsigned bytes,
                       unsigned writers)
{
    b->s->keys = keys;
    b->s->bytes = bytes;
    b->s->writers = writers;
    atomic_store(&b->s->next, 0);
    atomic_store(&b->s->acked, 0);
    double t = bench_now();
    set_task(b, node, TASK_FILL);
    await(b, has_acked, keys, "filling takes too long");
    set_task(b, node, TASK_NONE);
    t = bench_now() - t;
    printf("  (filled with %llu keys of %u bytes at %.0f/s)\n", (unsigned long long)keys, bytes,
           (double)keys / t);
    b->s->bytes = BYTES;
    b->s->writers = 64;
}

struct sums {
    uint64_t syncs, cpu, entries;
};

static struct sums sums_of(struct bench *b, unsigned node)
{
    struct sums s = {.syncs = b->s->report[node].syncs, .entries = b->s->report[node].entries};
    for (unsigned i = 0; i < b->plan.count; i++)
        s.cpu += b->s->report[i].cpu_usec;
    return s;
}

/* Returns the quantile q (0 .. 1) of the sorted values v. */
static double quantile(double *v, size_t n, double q)
{
    return n > 0 ? v[(size_t)((double)(n - 1) * q)] : 0;
}

/* Returns the number of latencies; *out gets them in milliseconds, and the caller frees it. */
static size_t sorted_latencies(struct bench *b, double **out)
{
    size_t n = b->s->latency_count < LATENCIES ? b->s->latency_count : LATENCIES;
    double *v = mem_alloc((n + 1) * sizeof *v);
    for (size_t i = 0; i < n; i++)
        v[i] = b->s->latency[i].took / 1e3;
    qsort(v, n, sizeof *v, bench_double_cmp);
    *out = v;
    return n;
}

/* Runs the writers on one node for some seconds. */
static void measure(struct bench *b, unsigned node, double fdatasync_ms)
{
    struct shared *s = b->s;
    double *v;
    set_task(b, node, TASK_WRITE);
    usleep(1000000); /* the first batches are not measured */
    atomic_store(&s->latency_count, 0);
    struct sums from = sums_of(b, node);
    double t = bench_now();
    usleep(SECONDS * 1000000);
    t = bench_now() - t;
    struct sums to = sums_of(b, node);
    size_t n = sorted_latencies(b, &v);
    set_task(b, node, TASK_NONE);
    double p50 = quantile(v, n, 0.5);
    printf("  %u ranges: %.0f proposals/s, %.1f per fdatasync, %.1f per log entry, p50 %.2f ms = "
           "%.2f fdatasyncs, p99 "
           "%.2f ms, %.1f us of processor each\n",
           s->report[node].ranges, (double)n / t, (double)n / (double)(to.syncs - from.syncs),
           (double)n / (double)(to.entries - from.entries), p50, p50 / fdatasync_ms,
           quantile(v, n, 0.99), (double)(to.cpu - from.cpu) / (double)n);
    fflush(stdout);
    mem_free(v);
    usleep(500000);
}

static double measure_fdatasync(struct bench *b)
{
    double ms = bench_fdatasync(b->dir, 64 * (BYTES + 40)) / 1e3;
    printf("  one fdatasync of 64 such entries, by hand: p50 %.2f ms\n", ms);
    return ms;
}

static void split_to(struct bench *b, unsigned ranges)
{
    unsigned node = find_leader(b);
    double t = bench_now();
    b->s->ranges = ranges;
    set_task(b, node, TASK_SPLIT);
    await(b, is_cluster_ready, ranges, "ranges were not split");
    set_task(b, node, TASK_NONE);
    printf("  (%u ranges after %.1f s)\n", ranges, bench_now() - t);
}

static const unsigned range_steps[] = {1, 16, 256, 4096};

static void measure_range_counts(unsigned nodes)
{
    struct bench b = {0};
    bench_begin(
        &b, (struct plan){.count = nodes, .voters = nodes, .limits = {.range_count_max = 10000}});
    printf("%u node%s, 64 writers, %u bytes\n", nodes, nodes > 1 ? "s" : "", BYTES);
    double ms = measure_fdatasync(&b);
    start_nodes(&b);
    for (size_t i = 0; i < countof(range_steps); i++) {
        if (range_steps[i] > 1)
            split_to(&b, range_steps[i]);
        measure(&b, find_leader(&b), ms);
    }
    bench_end(&b);
}

static void part_one(void)
{
    measure_range_counts(1);
}

static void part_three(void)
{
    measure_range_counts(3);
}

/* Ranges with bounded reads do not hibernate, so few of them show the cost of each. */
static void measure_idle(bool has_safe_time)
{
    struct bench b = {0};
    bench_begin(&b, (struct plan){.count = 3,
                                  .voters = 3,
                                  .has_safe_time = has_safe_time,
                                  .limits = {.range_count_max = 10000}});
    printf("three idle nodes%s\n", has_safe_time ? ", with safe time" : "");
    start_nodes(&b);
    for (size_t i = 0; i < (has_safe_time ? 2 : countof(range_steps)); i++) {
        if (range_steps[i] > 1)
            split_to(&b, range_steps[i]);
        usleep(60000000); /* leaders are balanced, sizes are measured, ranges hibernate */
        struct sums from = sums_of(&b, 0);
        double t = bench_now();
        usleep(20000000);
        t = bench_now() - t;
        printf("  %u ranges: %.2f %% of a core for each node\n", range_steps[i],
               (double)(sums_of(&b, 0).cpu - from.cpu) / t / 1e6 * 100 / 3);
        fflush(stdout);
    }
    bench_end(&b);
}

static void part_idle(void)
{
    measure_idle(false);
    measure_idle(true);
}

static void part_failover(void)
{
    struct bench b = {0};
    const char *text = getenv("BENCH_KILLS");
    uint64_t kills = 20;
    if (text && !str_to_u64(str_of(text), &kills))
        fail("BENCH_KILLS is no number");
    bench_begin(&b, (struct plan){.count = 3, .voters = 3});
    double *took = mem_new((kills + 1) * sizeof *took);
    printf("three nodes, the leader is killed under load\n");
    start_nodes(&b);
    for (uint64_t k = 0; k < kills; k++) {
        unsigned victim = find_leader(&b), node = (victim + 1) % NODES;
        set_task(&b, node, TASK_WRITE);
        await(&b, has_acked, b.s->acked + 200, "nothing is written");
        double t = bench_now();
        kill_node(&b, victim);
        await(&b, has_acked, b.s->acked + 100, "nobody leads");
        took[k] = bench_now() - t;
        set_task(&b, node, TASK_NONE);
        spawn(&b, victim);
        await(&b, is_cluster_ready, 1, "the node did not restart");
    }
    qsort(took, kills, sizeof *took, bench_double_cmp);
    printf("  %llu kills: writes continue after p50 %.2f s, p99 %.2f s, longest %.2f s\n",
           (unsigned long long)kills, quantile(took, kills, 0.5), quantile(took, kills, 0.99),
           quantile(took, kills, 1));
    mem_free(took);
    bench_end(&b);
}

static void part_split(void)
{
    struct bench b = {0};
    bench_begin(&b, (struct plan){.count = 3, .voters = 3});
    printf("three nodes, a range of 1,000,000 keys is split while 64 writers write\n");
    start_nodes(&b);
    unsigned node = find_leader(&b);
    write_keys(&b, node, 1000000, 100, 2000);
    measure(&b, node, 1);
    atomic_store(&b.s->latency_count, 0);
    set_task(&b, node, TASK_WRITE);
    usleep(2000000);
    set_task(&b, node, TASK_SPLIT_LOADED);
    await(&b, is_split_done, 0, "it is not split");
    usleep(3000000);
    set_task(&b, node, TASK_NONE);
    await(&b, is_idle, node, "a write never ended"); /* one that still waits counts, too */
    uint64_t worst[3] = {0}; /* those that ended before the split, during it, and after it */
    for (uint64_t i = 0; i < b.s->latency_count && i < LATENCIES; i++) {
        uint64_t at = b.s->latency[i].at, took = b.s->latency[i].took;
        unsigned when = at < b.s->split_began ? 0 : at - took <= b.s->split_ended ? 1 : 2;
        worst[when] = took > worst[when] ? took : worst[when];
    }
    printf(
        "  longest write in 2 s before %.1f ms, of those in progress during the split %.1f ms, in "
        "3 s "
        "after it %.1f ms (%llu failed); split known after %.1f ms\n",
        (double)worst[0] / 1e3, (double)worst[1] / 1e3, (double)worst[2] / 1e3,
        (unsigned long long)b.s->failed, (double)(b.s->split_ended - b.s->split_began) / 1e3);
    bench_end(&b);
}

static bool has_snapshot(struct bench *b, uint64_t node)
{
    return b->s->report[node].snapshots > 0;
}

static void part_snapshot(void)
{
    struct bench b = {0};
    bench_begin(&b, (struct plan){.count = 2,
                                  .voters = 1,
                                  .learners = -1,
                                  .limits = {.snapshot_bytes_per_sec = (size_t)16 << 30}});
    printf("a learner that was away is given 1 GiB\n");
    start_nodes(&b);
    usleep(3000000); /* the learner exists */
    kill_node(&b, 1);
    write_keys(&b, 0, 65536, 16384, 64);
    usleep(8000000); /* the log is compacted */
    uint64_t cpu = b.s->report[0].cpu_usec;
    spawn(&b, 1);
    await(&b, has_snapshot, 1, "no snapshot came");
    const struct node_report *n = &b.s->report[1];
    double s = (double)(net_clock_now() - n->snapshot_began) / 1e6;
    printf("  %.0f MiB in %.2f s: %.0f MB/s; processor: sender %.2f s, receiver %.2f s\n",
           (double)n->snapshot_bytes / (1 << 20), s, (double)n->snapshot_bytes / 1e6 / s,
           (double)(b.s->report[0].cpu_usec - cpu) / 1e6, (double)n->cpu_usec / 1e6);
    bench_end(&b);
}

static bool leads_again(struct bench *b, uint64_t target)
{
    (void)target;
    return b->s->report[0].is_ready && b->s->report[0].leads == 1;
}

static void measure_recovery(uint64_t distinct_keys)
{
    struct bench b = {0};
    bench_begin(&b, (struct plan){.count = 2,
                                  .voters = 1,
                                  .learners = -1,
                                  .limits = {.log_bytes_max = (size_t)16 << 30}});
    printf(
        "a node is killed with a log of 2 GiB that a lost learner would need, %llu MiB of rows\n",
        (unsigned long long)distinct_keys * 16384 >> 20);
    start_nodes(&b);
    usleep(3000000); /* the learner exists */
    kill_node(&b, 1);
    b.s->distinct_keys = distinct_keys;
    write_keys(&b, 0, 131072, 16384, 64);
    kill_node(&b, 0);
    double t = bench_now();
    spawn(&b, 0);
    await(&b, leads_again, 0, "it does not restart");
    t = bench_now() - t;
    printf("  leads again after %.2f s, of which %.2f s until log and rows were open; %.2f s of "
           "processor\n",
           t, (double)b.s->report[0].opened_usec / 1e6, (double)b.s->report[0].cpu_usec / 1e6);
    bench_end(&b);
}

static void part_recovery(void)
{
    measure_recovery(131072);
    measure_recovery(8192);
}

int main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(void);
    } part[] = {
        {"one", part_one},           {"three", part_three}, {"idle", part_idle},
        {"failover", part_failover}, {"split", part_split}, {"snapshot", part_snapshot},
        {"recovery", part_recovery},
    };
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (size_t i = 0; i < countof(part); i++) {
        bool is_wanted = argc < 2;
        for (int k = 1; k < argc; k++)
            is_wanted = is_wanted || strcmp(argv[k], part[i].name) == 0;
        if (is_wanted)
            part[i].run();
        fflush(stdout);
    }
    return 0;
}
