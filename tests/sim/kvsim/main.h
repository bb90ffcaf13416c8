/* The command line of a simulator of whole nodes.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/rng.h"
#include "sim/lib/tally.h"

struct sim_end { /* the result of one world */
    uint64_t trace;
    usec_t now;  /* of its clock, which began with one second */
    usec_t calm; /* of that, without faults and calls */
};

struct sim_main {
    /* Runs one world; canary 0: no fault is injected, otherwise the k-th fault, which must be
     * detected. Returns true on success. */
    bool (*play)(uint64_t seed, bool is_verbose, unsigned canary, struct sim_end *out);
    unsigned short_count;       /* seeds in CI */
    const char *const *canary;  /* descriptions of the injected faults; NULL at the end */
    unsigned canary_seed_count; /* each must be detected within so many seeds */
    const uint64_t *
        found; /* seeds that once found a fault, played with those from 1 on; 0 at the end; or NULL */
    uint64_t moved; /* a seed whose run once depended on addresses; 0: none */
};

#define LAYOUT_BLOCKS 20000

/* Allocates gaps of all sizes, so that later allocations have other addresses, in another order. */
static void layout_change(void *block[LAYOUT_BLOCKS])
{
    struct rng r;
    rng_init(&r, LAYOUT_BLOCKS);
    for (size_t i = 0; i < LAYOUT_BLOCKS; i++)
        block[i] = mem_new(1 + rng_below(&r, 1000));
    for (size_t i = 0; i < LAYOUT_BLOCKS; i++) {
        size_t any = rng_below(&r, LAYOUT_BLOCKS);
        block[any] = mem_free(block[any]);
    }
}

/* The same seed gives the same run, wherever its memory is. */
static bool is_repeated(const struct sim_main *m, uint64_t seed)
{
    struct sim_end first, again;
    void **block = mem_new(LAYOUT_BLOCKS * sizeof *block);
    (void)m->play(seed, false, 0, &first);
    layout_change(block);
    (void)m->play(seed, false, 0, &again);
    for (size_t i = 0; i < LAYOUT_BLOCKS; i++)
        mem_free(block[i]);
    mem_free(block);
    if (first.trace != again.trace)
        printf("seed %llu gives another run the second time\n", (unsigned long long)seed);
    return first.trace == again.trace;
}

static unsigned canaries_unseen(const struct sim_main *m, uint64_t from)
{
    unsigned unseen = 0;
    struct sim_end end_of;
    for (unsigned k = 0; m->canary[k]; k++) {
        uint64_t s = from, end = from + m->canary_seed_count;
        while (s < end && m->play(s, false, k + 1, &end_of))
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
    struct sim_end end = {0};
    struct tally tally;
    unsigned passed = 0, failed = 0, canary = 0;
    bool is_one = false;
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
            is_one = true;
        } else if (strcmp(argv[i], "--seeds") == 0 && i + 2 < argc) {
            from = strtoull(argv[++i], NULL, 0);
            count = strtoull(argv[++i], NULL, 0);
        }
    tally_begin(&tally);
    for (uint64_t s = from; s < from + count; s++) {
        if (m->play(s, is_one, canary, &end))
            passed++;
        else
            failed++;
        tally.simulated_usec += end.now;
        tally.idle_usec += end.calm;
    }
    for (const uint64_t *s = m->found; s && *s && from == 1 && !is_one; s++) {
        bool is_good = m->play(*s, false, 0, &end);
        passed += is_good;
        failed += !is_good;
        tally.simulated_usec += end.now;
        tally.idle_usec += end.calm;
    }
    tally_print(&tally);
    if (!is_one && failed == 0)
        failed += !is_repeated(m, from);
    if (!is_one && failed == 0 && from == 1 && m->moved)
        failed += !is_repeated(m, m->moved);
    if (!is_one && failed == 0)
        failed += canaries_unseen(m, from);
    printf("%u passed, %u failed\n", passed, failed);
    return failed != 0;
}
