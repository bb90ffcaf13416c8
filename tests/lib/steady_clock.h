/* Clocks that leave out the pauses of the process.  SPDX-License-Identifier: Apache-2.0
 *
 * A busy machine can stop a test for seconds. Timeouts of the tested code would then run out, and a
 * test that runs its loops for 0.2 s might not run them at all. These clocks follow the real ones,
 * but advance by at most STEADY_CLOCK_STEP_USEC between two readings.
 *
 * One file of a test program includes this header, which replaces net/system/clock.c. The step must not be
 * shorter than the usual sleep of its loops. Processes do not share these clocks. */
#pragma once

#include <stdatomic.h>
#include <time.h>

#include "base/must.h"
#include "net/clock.h"

#ifndef STEADY_CLOCK_STEP_USEC
#define STEADY_CLOCK_STEP_USEC (10 * USEC_MSEC)
#endif

static _Atomic usec_t steady_now, steady_read_at;
static usec_t steady_wall_offset;

static usec_t steady_read(clockid_t id)
{
    struct timespec real;
    must(clock_gettime(id, &real) == 0);
    return (usec_t)real.tv_sec * USEC_SEC + (usec_t)real.tv_nsec / 1000;
}

__attribute__((constructor)) static void steady_init(void)
{
    steady_now = steady_read_at = steady_read(CLOCK_BOOTTIME);
    steady_wall_offset = steady_read(CLOCK_REALTIME) - steady_now;
}

/* A lock or a stronger memory order would hide races from ThreadSanitizer. */
usec_t net_clock_now(void)
{
    usec_t last = atomic_load_explicit(&steady_read_at, memory_order_relaxed);
    usec_t real = steady_read(CLOCK_BOOTTIME), step = 0;
    if (real > last &&
        atomic_compare_exchange_strong_explicit(&steady_read_at, &last, real, memory_order_relaxed,
                                                memory_order_relaxed))
        step = usec_min(real - last, STEADY_CLOCK_STEP_USEC);
    return atomic_fetch_add_explicit(&steady_now, step, memory_order_relaxed) + step;
}

usec_t net_clock_wall(void)
{
    return net_clock_now() + steady_wall_offset;
}

usec_t net_clock_cpu(void)
{
    return steady_read(CLOCK_PROCESS_CPUTIME_ID);
}

usec_t net_clock_coarse(void)
{
    return atomic_load_explicit(&steady_now, memory_order_relaxed);
}
