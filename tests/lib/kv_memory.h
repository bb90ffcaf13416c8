/* The replicated tables of one node in memory, on two loops that the test runs.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/must.h"
#include "kv/kv.h"
#include "lib/slow.h"
#include "net/clock.h"
#include "net/loop.h"
#include "net/worker.h"

#define KV_MEMORY_START_USEC TEST_PATIENCE(20 * USEC_SEC)

struct kv_memory {
    struct kv *kv;
    struct net_worker *worker;
};

static inline void kv_memory_init(struct kv_memory *m, struct net_loop *loop[2])
{
    must(net_worker_new(1, 100, "tables", &m->worker) == 0);
    struct kv_conf conf = {.node = {{1}},
                           .loop = loop,
                           .loop_count = 2,
                           .may_bootstrap = true,
                           .seed = 5,
                           .worker = m->worker};
    must(kv_new(&conf, &m->kv) == 0);
}

/* Call after the stores were added. Waits until their ranges have a leader. */
static inline void kv_memory_start(struct kv_memory *m, void (*turn)(void))
{
    must(kv_start(m->kv) == 0);
    usec_t end = net_clock_now() + KV_MEMORY_START_USEC;
    while (!kv_is_ready(m->kv) && net_clock_now() < end)
        turn();
    must(kv_is_ready(m->kv));
}

static inline void kv_memory_stop(struct kv_memory *m)
{
    net_worker_stop(m->worker);
    kv_stop(m->kv);
}

/* After the last turn of the loops. The stores read kv until their end. */
static inline void kv_memory_deinit(struct kv_memory *m)
{
    m->kv = kv_free(m->kv);
    net_worker_free(m->worker);
}
