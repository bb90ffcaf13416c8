/* The base of every simulator: a virtual clock, one random number generator, a trace hash, and the
 * command line.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "base/heap.h"
#include "base/rng.h"
#include "base/usec.h"

/* A scheduled event; embedded in another struct, zeroed at first.  Events with equal times fire in
 * an arbitrary order that is the same in each run. */
struct world_event {
    struct heap_node node;
    void (*fire)(void *arg, struct world_event *ev); /* owns ev from then on */
};

struct world {
    usec_t now;
    usec_t idle_usec; /* simulated time without load and faults */
    struct rng rng;
    struct heap heap;
    uint64_t hash;     /* of everything that was traced */
    bool is_verbose;   /* --trace: print the trace */
    void *arg;         /* passed to fire() */
    char failure[512]; /* the first failure; empty: none */
};

void world_init(struct world *w, uint64_t seed, void *arg);

/* Pending events are passed to free_event. */
void world_deinit(struct world *w, void (*free_event)(struct world_event *ev));

/* Calls fire at w->now + delay. */
void world_schedule(struct world *w, struct world_event *ev, usec_t delay,
                    void (*fire)(void *arg, struct world_event *ev));
void world_unschedule(struct world *w, struct world_event *ev);

/* Fires events until the time `until`, a failure, or until done returns true (it is called after
 * each event and may be NULL).  Returns true only in the last case. */
bool world_run(struct world *w, usec_t until, bool (*done)(void *arg));

/* Adds to the trace: two runs of one seed must give the same one. */
void world_trace(struct world *w, const char *fmt, ...) print_like(2, 3);

/* Records the first failure. */
void world_fail(struct world *w, const char *fmt, ...) print_like(2, 3);

/* Runs one seed: sets w->hash and w->failure. */
typedef void world_seed_fn(struct world *w, uint64_t seed);

/* --seed N | --seeds FROM COUNT | --short-count, --trace.  The first seed is run twice and must give
 * the same hash. Ends with "N passed, N failed". */
int world_main(int argc, char **argv, unsigned short_count, world_seed_fn *run_seed);
