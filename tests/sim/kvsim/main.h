/* The command line of a simulator of kv.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/rng.h"
#include "sim/lib/tally.h"

struct sim_result { /* the result of one world */
    uint64_t trace;
    usec_t now;       /* of its clock, which began with one second */
    usec_t idle_usec; /* of that, without faults and calls */
};

struct sim_main {
    /* Runs one world; canary 0: no fault is injected, otherwise the k-th fault, which must be
     * detected. Returns true on success. */
    bool (*run_seed)(uint64_t seed, bool is_verbose, unsigned canary, struct sim_result *out);
    unsigned short_count;       /* seeds in CI */
    const char *const *canary;  /* descriptions of the injected faults; NULL at the end */
    unsigned canary_seed_count; /* each must be detected within so many seeds */
    /* seeds that once found a bug; they run with `--seeds 1 N`.  0 at the end, or NULL */
    const uint64_t *regression_seeds;
};

#define FRAGMENT_BLOCKS 20000

/* Allocates gaps of all sizes, so that later allocations have other addresses, in another order. */
static void fragment_heap(void *block[FRAGMENT_BLOCKS])
{
    struct rng r;
    rng_init(&r, FRAGMENT_BLOCKS);
    for (size_t i = 0; i < FRAGMENT_BLOCKS; i++)
        block[i] = mem_new(1 + rng_below(&r, 1000));
    for (size_t i = 0; i < FRAGMENT_BLOCKS; i++) {
        size_t any = rng_below(&r, FRAGMENT_BLOCKS);
        block[any] = mem_free(block[any]);
    }
}

/* Runs the seed twice with different heap addresses; true if the traces are equal. */
static bool check_deterministic(const struct sim_main *m, uint64_t seed)
{
    struct sim_result first, again;
    void **block = mem_new(FRAGMENT_BLOCKS * sizeof *block);
    (void)m->run_seed(seed, false, 0, &first);
    fragment_heap(block);
    (void)m->run_seed(seed, false, 0, &again);
    for (size_t i = 0; i < FRAGMENT_BLOCKS; i++)
        mem_free(block[i]);
    mem_free(block);
    if (first.trace != again.trace)
        printf("seed %llu gives another run the second time\n", (unsigned long long)seed);
    return first.trace == again.trace;
}

/* Runs seeds with each injected fault; returns the number of faults that no seed found. */
static unsigned run_canaries(const struct sim_main *m, uint64_t from)
{
    unsigned unseen = 0;
    struct sim_result ignored;
    for (unsigned k = 0; m->canary[k]; k++) {
        uint64_t s = from, end = from + m->canary_seed_count;
        while (s < end && m->run_seed(s, false, k + 1, &ignored))
            s++;
        if (s == end) {
            printf("not noticed in %u seeds: %s\n", m->canary_seed_count, m->canary[k]);
            unseen++;
        }
    }
    return unseen;
}

/* --seed N runs one seed with a trace; --seeds FROM COUNT runs them, the first one twice, and
 * the canaries. */
static int sim_main(int argc, char **argv, const struct sim_main *m)
{
    uint64_t from = 1, count = 10;
    struct sim_result result = {0};
    struct tally tally;
    unsigned passed = 0, failed = 0, canary = 0;
    bool is_single_seed = false;
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (int i = 1; i < argc; i++)
        if (strcmp(argv[i], "--short-count") == 0) {
            printf("%u\n", m->short_count);
            return 0;
        } else if (strcmp(argv[i], "--canary") == 0 && i + 1 < argc) {
            canary = (unsigned)strtoul(argv[++i], NULL, 0);
        } else if (strcmp(argv[i], "--seed") == 0 && i + 1 < argc) {
            from = strtoull(argv[++i], NULL, 0);
            count = 1;
            is_single_seed = true;
        } else if (strcmp(argv[i], "--seeds") == 0 && i + 2 < argc) {
            from = strtoull(argv[++i], NULL, 0);
            count = strtoull(argv[++i], NULL, 0);
        }
    tally_begin(&tally);
    for (uint64_t s = from; s < from + count; s++) {
        if (m->run_seed(s, is_single_seed, canary, &result))
            passed++;
        else
            failed++;
        tally.simulated_usec += result.now;
        tally.idle_usec += result.idle_usec;
    }
    for (const uint64_t *s = m->regression_seeds; s && *s && from == 1 && !is_single_seed; s++) {
        bool is_ok = m->run_seed(*s, false, 0, &result);
        passed += is_ok;
        failed += !is_ok;
        tally.simulated_usec += result.now;
        tally.idle_usec += result.idle_usec;
    }
    tally_print(&tally);
    if (!is_single_seed && failed == 0)
        failed += !check_deterministic(m, from);
    if (!is_single_seed && failed == 0)
        failed += run_canaries(m, from);
    printf("%u passed, %u failed\n", passed, failed);
    return failed != 0;
}
