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
    bool is_on = true;
    if (mallctl)
        (void)mallctl("background_thread", NULL, NULL, &is_on, sizeof is_on);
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

/* The memory that fits under a limit for the address space. */
static uint64_t rlimit_room(int resource, uint64_t overhead)
{
    struct rlimit limit;
    if (getrlimit(resource, &limit) != 0 || limit.rlim_cur == RLIM_INFINITY)
        return UINT64_MAX;
    return usec_until(overhead, limit.rlim_cur);
}

/* The allocator keeps the addresses of freed memory and uses them again. So only the resident pages
 * show that stored state was removed. Those of files do not count, as the system can drop them. */
void node_memory_measure(struct node_memory_gauge *g, uint64_t service_limit)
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
    g->used_bytes = usec_until(of_files, resident) * page_bytes;
    if (g->total_overhead == 0) {
        g->data_overhead = usec_until(g->used_bytes, data * page_bytes);
        g->total_overhead = usec_until(g->used_bytes, total * page_bytes);
    }

    uint64_t by_rlimits = usec_min(rlimit_room(RLIMIT_DATA, g->data_overhead),
                                   rlimit_room(RLIMIT_AS, g->total_overhead));
    g->max_bytes = usec_min(node_memory_usable(service_limit), by_rlimits);
}

uint64_t node_memory_max(int64_t configured, uint64_t service_limit)
{
    if (configured > 0)
        return (uint64_t)configured;

    /* The last quarter is for connections, tables and libraries. */
    uint64_t total = configured == 0 ? service_limit : node_memory_usable(service_limit);
    return total / 4 * 3;
}
