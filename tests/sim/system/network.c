/* The paths between the hosts.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/system/kernel.h"
#include "support/chance.h"

static struct sys_path paths[SYS_HOST_MAX][SYS_HOST_MAX];
static usec_t busy_until[SYS_HOST_MAX][SYS_HOST_MAX];

struct sys_path *sys_path(unsigned from, unsigned to)
{
    must(from < SYS_HOST_MAX && to < SYS_HOST_MAX);
    return &paths[from][to];
}

unsigned sys_host_at(uint32_t address)
{
    uint32_t index = address - sys_host_address(0);
    return index < SYS_HOST_MAX ? index : SYS_HOST_MAX;
}

usec_t sys_path_arrival(unsigned from, unsigned to, size_t bytes, usec_t delay)
{
    uint64_t rate = sys_path(from, to)->bytes_per_sec;
    usec_t *leaves_at = &busy_until[from][to];
    *leaves_at = rate == 0 ? sys_now() : usec_max(*leaves_at, sys_now()) + bytes * USEC_SEC / rate;
    return *leaves_at + 1 + delay;
}

bool sys_path_passes(unsigned from, unsigned to, size_t bytes, struct rng *rng)
{
    const struct sys_path *path = sys_path(from, to);
    if (sys_host(to)->is_off || (path->packet_max != 0 && bytes > path->packet_max))
        return false;
    return path->loss_ppm == 0 || !rng_chance(rng, path->loss_ppm);
}
