/* When an existing cluster creates a store of a later version.
 * SPDX-License-Identifier: Apache-2.0 */
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cluster/cluster.h"
#include "lib/kv_node.h"
#include "lib/port_block.h"
#include "net/clock.h"
#include "unit/base-kv/kv/suites.h"

#define NODES 3

/* Shared with the nodes. */
struct shared {
    uint16_t port;
    _Atomic bool is_ready[NODES];
    _Atomic uint64_t epoch[NODES]; /* of the only range of the second store; 0: it does not exist */
    _Atomic uint32_t ranges[NODES];
};

struct cluster_of_three {
    char dir[64];
    struct shared *shared;
    pid_t pid[NODES];
};

struct child {
    struct shared *shared;
    unsigned index;
    struct kv_node node;
    struct net_timer timer;
    uint32_t ranges;
};

static void on_status(void *arg, const struct kv_range_status *r)
{
    struct child *c = arg;
    if (!r) {
        atomic_store(&c->shared->ranges[c->index], c->ranges);
        c->ranges = 0;
    } else if (strcmp(r->store, "second.store") == 0) {
        c->ranges++;
        atomic_store(&c->shared->epoch[c->index], r->id.epoch);
    }
}

static void on_timer(void *arg, usec_t now)
{
    struct child *c = arg;
    atomic_store(&c->shared->is_ready[c->index], kv_is_ready(c->node.kv));
    kv_status(kv_client_get(c->node.store, 0), on_status, c);
    net_timer_set(c->node.loop[0], &c->timer, now + 50 * USEC_MSEC);
}

static void child_run(struct shared *s, unsigned index, const char *dir, bool has_second_store)
{
    struct child *c = mem_new(sizeof *c);
    c->shared = s;
    c->index = index;
    kv_node_open(&c->node, &(struct kv_node_conf){.dir = dir,
                                                  .index = index,
                                                  .count = NODES,
                                                  .loop_count = KV_NODE_LOOPS,
                                                  .port = s->port,
                                                  .voter_count = 3,
                                                  .has_second_store = has_second_store});
    net_timer_init(&c->timer, on_timer, c);
    net_timer_set(c->node.loop[0], &c->timer, net_loop_now(c->node.loop[0]) + 1);
    for (unsigned i = 1; i < KV_NODE_LOOPS; i++)
        must(net_loop_start(c->node.loop[i]) == 0);
    must(net_loop_run(c->node.loop[0]) == 0);
    _exit(0);
}

static void stop(struct cluster_of_three *t, unsigned i)
{
    kill(t->pid[i], SIGKILL);
    waitpid(t->pid[i], NULL, 0);
}

static void start(struct cluster_of_three *t, unsigned i, bool has_second_store)
{
    atomic_store(&t->shared->is_ready[i], false);
    t->pid[i] = fork();
    ck_assert_int_ge(t->pid[i], 0);
    if (t->pid[i] == 0 && prctl(PR_SET_PDEATHSIG, SIGKILL) == 0)
        child_run(t->shared, i, t->dir, has_second_store);
}

static bool are_ready(const struct cluster_of_three *t)
{
    for (unsigned i = 0; i < NODES; i++)
        if (!atomic_load(&t->shared->is_ready[i]))
            return false;
    return true;
}

static bool have_second_store(const struct cluster_of_three *t)
{
    for (unsigned i = 0; i < NODES; i++)
        if (atomic_load(&t->shared->ranges[i]) == 0)
            return false;
    return true;
}

static bool await(const struct cluster_of_three *t, usec_t timeout,
                  bool (*is_met)(const struct cluster_of_three *t))
{
    usec_t until = net_clock_now() + TEST_PATIENCE(timeout);
    while (!is_met(t)) {
        if (net_clock_now() > until)
            return false;
        usleep(10000);
    }
    return true;
}

START_TEST(store_that_old_data_lacks_is_created_once)
{
    struct cluster_of_three t = {.dir = "/tmp/bilrost-found-XXXXXX"};
    char cmd[128];
    ck_assert_ptr_nonnull(mkdtemp(t.dir));
    t.shared =
        mmap(NULL, sizeof *t.shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    t.shared->port = port_block();
    for (unsigned i = 0; i < NODES; i++)
        start(&t, i, /*has_second_store=*/false);
    ck_assert_msg(await(&t, 40 * USEC_SEC, are_ready), "the first store is there within 40 s");

    /* All nodes stop, and start with a version that has a second store. */
    for (unsigned i = 0; i < NODES; i++)
        stop(&t, i);
    for (unsigned i = 0; i < NODES; i++)
        start(&t, i, /*has_second_store=*/true);
    ck_assert_msg(await(&t, 60 * USEC_SEC, have_second_store), "the cluster gets it");
    ck_assert_msg(await(&t, 40 * USEC_SEC, are_ready), "and is ready with it");
    for (unsigned i = 0; i < NODES; i++) {
        ck_assert_uint_eq(t.shared->ranges[i], 1);
        ck_assert_uint_eq(t.shared->epoch[i], t.shared->epoch[0]);
        stop(&t, i);
    }
    munmap(t.shared, sizeof *t.shared);
    snprintf(cmd, sizeof cmd, "rm -rf %s", t.dir);
    ck_assert_int_eq(system(cmd), 0);
}
END_TEST

Suite *suite_bootstrap(void)
{
    Suite *s = suite_create("bootstrap");
    TCase *t = tcase_create("later store");
    tcase_set_timeout(t, 60);
    tcase_add_test(t, store_that_old_data_lacks_is_created_once);
    suite_add_tcase(s, t);
    return s;
}
