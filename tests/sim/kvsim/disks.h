/* Faults of the disk and clock of a node: slow, one failed sync, damaged, empty.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/kvsim/members.h"
#include "sim/kvsim/world.h"
#include "support/chance.h"
#include "support/faulty_disk.h"

#define DRIFT_PPM 5000 /* of a clock, in both directions: half of what raft allows */

/* Gives node i a clock with a random offset of up to two hours, and a random drift. */
static void node_clock_randomize(struct world *w, unsigned i)
{
    w->node[i].clock = (struct sim_clock){
        .offset = rng_below(&w->rng, 7200 * USEC_SEC),
        .ppm = (int32_t)rng_below(&w->rng, 2 * DRIFT_PPM) - DRIFT_PPM,
    };
}

/* Now and then a disk answers late, or a sync fails once: then the node ends and restarts. */
static void disk_fault_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
    if (!w->is_chaos)
        return;
    if (rng_chance(&w->rng, 700000))
        n->stalled_until = w->now + rng_below(&w->rng, 5 * USEC_SEC);
    else
        n->must_fail_sync = n->is_up;
    world_at(w, w->now + rng_below(&w->rng, 8 * USEC_SEC), disk_fault_tick, NULL, w);
}

/* A stopped node gets an empty disk, and so another identity. */
static void disk_replace(struct world *w, unsigned i)
{
    struct sim_node *n = &w->node[i];
    must(!n->is_up);
    for (unsigned k = 0; k < SIM_STORE_MAX; k++)
        n->mem[k] = engine_mem_free(n->mem[k]);
    engine_fs_mem_free(n->fs);
    n->fs = engine_fs_mem_new(rng_u64(&w->rng));
    n->disk_number++;
}

/* One disk is lost during the other faults: acknowledged data may then be on one other disk
 * only. */
static void lose_disk(struct world_event *ev)
{
    struct world *w = ev->b;
    unsigned i = (unsigned)rng_below(&w->rng, w->node_count);
    if (!w->is_chaos)
        return;
    if (!is_membership_stable(w)) {
        world_at(w, w->now + 100 * USEC_MSEC, lose_disk, NULL, w);
        return;
    }
    node_down(w, i, false);
    disk_replace(w, i);
    world_at(w, w->now + rng_below(&w->rng, 2 * USEC_SEC), restart, NULL, w)->u = i;
}

/* Flips one bit of the Raft log of a stopped node. */
static void disk_flip(struct world *w, unsigned i)
{
    struct engine_fs fs = engine_fs_mem_fs(w->node[i].fs);
    struct engine_file *f;
    struct buf names = {0};
    char path[64];
    size_t count = 0, at = 0;
    int e = fs.ops->list(fs.arg, "/log", &names);
    for (size_t k = 0; k < names.n; k++)
        count += names.p[k] == 0;
    must(e == 0 && count > 0);
    for (uint64_t skip = rng_below(&w->rng, count); skip > 0; skip--)
        at += strlen((const char *)names.p + at) + 1;
    snprintf(path, sizeof path, "/log/%s", (const char *)names.p + at);
    buf_deinit(&names);
    e = fs.ops->open(fs.arg, path, ENGINE_FS_READ, &f);
    must(e == 0);
    uint64_t written = (uint64_t)fs.ops->written(f);
    fs.ops->close(f);
    if (written > 0 &&
        engine_fs_mem_flip(w->node[i].fs, path, rng_below(&w->rng, 8 * written)) != 0)
        fail(w, "no bit to flip");
}
