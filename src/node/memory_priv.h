/* The memory limit of this process.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdint.h>

#define NODE_CGROUP_PROC "/proc/self/cgroup"
#define NODE_CGROUP_SYS "/sys/fs/cgroup"

/* Returns the smallest memory limit of the control group and its parents in bytes, as set by
 * MemoryMax= of a unit or slice.  0: no limit.  proc is the list of groups, sys the mount point.
 * Supports both versions of control groups. */
uint64_t node_memory_limit(const char *proc, const char *sys);

/* Starts a thread of the allocator that returns freed memory to the system after some seconds.
 * Otherwise an idle broker would keep the memory of its last peak. */
void node_memory_purge_start(void);
