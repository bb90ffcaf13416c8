/* Clocks.  SPDX-License-Identifier: Apache-2.0 */
#include "net/clock.h"

#include <time.h>

#include "base/must.h"

static usec_t clock_read(clockid_t id)
{
    struct timespec t;
    must(clock_gettime(id, &t) == 0);
    return (usec_t)t.tv_sec * USEC_SEC + (usec_t)t.tv_nsec / 1000;
}

usec_t net_clock_now(void)
{
    return clock_read(CLOCK_BOOTTIME);
}

usec_t net_clock_wall(void)
{
    return clock_read(CLOCK_REALTIME);
}

usec_t net_clock_cpu(void)
{
    return clock_read(CLOCK_PROCESS_CPUTIME_ID);
}

usec_t net_clock_coarse(void)
{
    return clock_read(CLOCK_MONOTONIC_COARSE);
}
