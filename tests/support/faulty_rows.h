/* Faults of the rows that the engine keeps in memory for a simulation.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "engine/state.h"

/* Simulates a power loss: keeps `keep` of the writes after the last completed sync (UINT64_MAX:
 * all) and loses the later ones. The state that used m must be closed before. */
void engine_mem_crash(struct engine_mem *m, uint64_t keep);

/* From now on, reads of rows return this -errno; meta rows and writes are not affected. 0: reads
 * work again. */
void engine_mem_fail_reads(struct engine_mem *m, int error);

/* Number of rows in memory, with deleted ones that a view or a crash may still need. */
size_t engine_mem_count(const struct engine_mem *m);

/* Number of writes after the last completed sync. */
uint64_t engine_mem_unsynced(const struct engine_mem *m);
