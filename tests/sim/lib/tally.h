/* The simulated hours, and the speed of a simulator.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdio.h>
#include <time.h>

#include "base/usec.h"

struct tally {
    usec_t simulated_usec; /* in all worlds */
    usec_t idle_usec;      /* of that, without load and faults; printed as "calm" */
    usec_t began;          /* real time */
};

static inline usec_t tally_clock(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (usec_t)t.tv_sec * USEC_SEC + (usec_t)t.tv_nsec / 1000;
}

static inline void tally_begin(struct tally *t)
{
    *t = (struct tally){.began = tally_clock()};
}

/* Prints the line that scripts/ci/run-sim adds up. */
static inline void tally_print(const struct tally *t)
{
    double hours = (double)t->simulated_usec / (3600.0 * USEC_SEC);
    double minutes = (double)(tally_clock() - t->began + 1) / (60.0 * USEC_SEC);
    printf("simulated %.3f hours in %.3f minutes, %.3f of them calm\n", hours, minutes,
           (double)t->idle_usec / (3600.0 * USEC_SEC));
}
