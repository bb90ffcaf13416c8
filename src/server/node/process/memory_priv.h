/* The memory of this process.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>
#include <stdint.h>

/* Starts a thread of the allocator that returns freed memory to the system after some seconds.
 * Otherwise an idle broker would keep the memory of its last peak. */
void node_memory_purge_start(void);

/* The bytes that the process can use: the memory of the host, or the limit of its service (0: none)
 * if that is lower.  0: unknown. */
uint64_t node_memory_usable(uint64_t service_limit);

/* The address space that RLIMIT_DATA or RLIMIT_AS counts, as of the last measurement. */
struct node_address_space {
    uint64_t bytes;
    uint64_t
        unusable_bytes; /* stacks, libraries, and what the allocator has lost to fragmentation */
};

/* Begins as zero. */
struct node_memory_gauge {
    atomic_bool is_busy;
    _Atomic uint64_t used_bytes, max_bytes; /* 0: unknown */
    struct node_address_space data, total;
};

/* Updates what the process uses, and the tightest of its limits: node_memory_usable, RLIMIT_DATA and
 * RLIMIT_AS. Any thread. */
void node_memory_measure(struct node_memory_gauge *g, uint64_t service_limit);

/* The bytes for queues and buffers with this value of the key memory_max.  0: no limit. */
uint64_t node_memory_max(int64_t configured, uint64_t service_limit);
