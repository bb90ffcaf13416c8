/* Faults of the rows that the engine keeps in memory for a simulation.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "support/faulty_rows.h"

#include "base/mem.h"
#include "engine/tables/mem_priv.h"

size_t engine_mem_count(const struct engine_mem *m)
{
    return m->count;
}

uint64_t engine_mem_unsynced(const struct engine_mem *m)
{
    return m->seq - m->synced;
}

void engine_mem_fail_reads(struct engine_mem *m, int error)
{
    pthread_mutex_lock(&m->mutex);
    m->read_error = error;
    pthread_mutex_unlock(&m->mutex);
}

void engine_mem_crash(struct engine_mem *m, uint64_t keep)
{
    must(list_empty(&m->snaps));
    uint64_t last = keep < m->seq - m->synced ? m->synced + keep : m->seq;
    for (struct engine_mem_row *r = m->head->next[0], *next; r != NULL; r = next) {
        next = r->next[0];
        for (struct engine_mem_version *v; (v = r->newest) != NULL && v->seq > last;) {
            r->newest = v->older;
            mem_free(v);
        }
        if (r->newest == NULL)
            engine_mem_remove_row(m, r);
    }
    m->seq = m->synced = last;
}
