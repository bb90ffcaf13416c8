/* The allocator of this process.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Starts a thread of the allocator that returns freed memory to the system after some seconds.
 * Otherwise an idle broker would keep the memory of its last peak. */
void node_memory_purge_start(void);
