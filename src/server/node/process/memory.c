/* Implements memory_priv.h.  SPDX-License-Identifier: Apache-2.0 */
#include "node/process/memory_priv.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/usec.h"

/* A function of jemalloc; NULL with another allocator. */
int mallctl(const char *name, void *old, size_t *old_len, void *new_value, size_t new_len)
    __attribute__((weak));

/* Starts the background thread of jemalloc, which returns freed memory to the system. */
void node_memory_purge_start(void)
{
    if (!mallctl)
        return;

    bool is_on = true;
    (void)mallctl("background_thread", NULL, NULL, &is_on, sizeof is_on);

    /* jemalloc 5.3.0 makes the arena of the first thread before it applies oversize_threshold of main.c. */
    size_t never = SIZE_MAX;
    (void)mallctl("arena.0.oversize_threshold", NULL, NULL, &never, sizeof never);
}

uint64_t node_memory_usable(uint64_t service_limit)
{
    long pages = sysconf(_SC_PHYS_PAGES);
    if (pages <= 0)
        return service_limit;

    uint64_t host = (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE);
    if (service_limit != 0 && service_limit < host)
        return service_limit;
    return host;
}

/* UINT64_MAX: none. */
static uint64_t limit_of(int resource)
{
    struct rlimit limit;
    if (getrlimit(resource, &limit) != 0 || limit.rlim_cur == RLIM_INFINITY)
        return UINT64_MAX;
    return limit.rlim_cur;
}

struct memory_use {
    uint64_t used_bytes, max_bytes;
};

static struct memory_use tighter(struct memory_use a, struct memory_use b)
{
    return usec_until(a.used_bytes, a.max_bytes) <= usec_until(b.used_bytes, b.max_bytes) ? a : b;
}

/* The allocator keeps the addresses of freed memory, so the address space never shrinks, not even when
 * stored state is removed. Its empty part can be used again, except what was empty when it had to grow. */
static struct memory_use address_space_use(struct node_address_space *space, int resource,
                                           uint64_t bytes, uint64_t resident_bytes)
{
    uint64_t empty_bytes = usec_until(resident_bytes, bytes);
    if (bytes > space->bytes || empty_bytes < space->unusable_bytes)
        space->unusable_bytes = empty_bytes;
    space->bytes = usec_max(space->bytes, bytes);

    return (struct memory_use){resident_bytes + space->unusable_bytes, limit_of(resource)};
}

/* The pages of files do not count, as the system can drop them. */
static void gauge_update(struct node_memory_gauge *g, uint64_t service_limit)
{
    unsigned long long total, resident, of_files, data;
    FILE *f = fopen("/proc/self/statm", "re");
    if (!f)
        return; /* without a free descriptor, the last measurement stays */
    int count = fscanf(f, "%llu %llu %llu %*u %*u %llu", &total, &resident, &of_files, &data);
    fclose(f);
    if (count != 4)
        return;

    uint64_t page_bytes = (uint64_t)sysconf(_SC_PAGESIZE);
    uint64_t used = usec_until(of_files, resident) * page_bytes;
    struct memory_use use = {used, node_memory_usable(service_limit)};
    use = tighter(use, address_space_use(&g->data, RLIMIT_DATA, data * page_bytes, used));
    use = tighter(use, address_space_use(&g->total, RLIMIT_AS, total * page_bytes, used));

    g->used_bytes = use.used_bytes;
    g->max_bytes = use.max_bytes;
}

void node_memory_measure(struct node_memory_gauge *g, uint64_t service_limit)
{
    if (atomic_exchange(&g->is_busy, true))
        return;
    gauge_update(g, service_limit);
    g->is_busy = false;
}

uint64_t node_memory_max(int64_t configured, uint64_t service_limit)
{
    if (configured > 0)
        return (uint64_t)configured;

    /* The last quarter is for connections, tables and libraries. */
    if (configured == 0)
        return service_limit / 4 * 3;

    /* These limits also count stacks and freed memory, and reaching one ends the process at once. */
    uint64_t address_space = usec_min(limit_of(RLIMIT_DATA), limit_of(RLIMIT_AS));
    return usec_min(node_memory_usable(service_limit) / 4 * 3, address_space / 4);
}
