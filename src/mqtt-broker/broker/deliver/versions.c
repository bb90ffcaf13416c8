/* Two hash tables with linear probing. A full one replaces the older one, of which only the highest version
 * remains. So the table forgets by use, not by time, and can tell what it may have forgotten.
 *
 * 1. A table is at most half full. A slot with version 0 is free.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/versions_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "base/usec.h"

#define GENERATION_COUNT_MAX capacity("remembered versions", 65536, 64)
#define SLOTS_MIN 64u

struct broker_version_slot {
    uint64_t key, version;
};

void broker_versions_deinit(struct broker_versions *v)
{
    mem_free(v->newer.slot);
    mem_free(v->older.slot);
}

/* The slot with this key, or the free one where it belongs. */
static struct broker_version_slot *slot_of(const struct broker_version_generation *g, uint64_t key)
{
    must(g->count < g->cap); /* invariant 1 */
    size_t i = key & (g->cap - 1);
    while (g->slot[i].version != 0 && g->slot[i].key != key)
        i = (i + 1) & (g->cap - 1);
    return &g->slot[i];
}

uint64_t broker_versions_get(const struct broker_versions *v, uint64_t key)
{
    uint64_t version = v->newer.count > 0 ? slot_of(&v->newer, key)->version : 0;
    if (version == 0 && v->older.count > 0)
        version = slot_of(&v->older, key)->version;
    return version;
}

static void grow(struct broker_version_generation *g)
{
    struct broker_version_generation old = *g;
    g->cap = usec_max(2 * old.cap, SLOTS_MIN);
    g->slot = mem_new(g->cap * sizeof *g->slot);
    for (size_t i = 0; i < old.cap; i++)
        if (old.slot[i].version != 0)
            *slot_of(g, old.slot[i].key) = old.slot[i];
    mem_free(old.slot);
}

void broker_versions_set(struct broker_versions *v, uint64_t key, uint64_t version)
{
    struct broker_version_generation *g = &v->newer;
    if (version == 0)
        return;

    if (g->count >= GENERATION_COUNT_MAX) {
        v->forgotten = usec_max(v->forgotten, v->older.highest);
        mem_free(v->older.slot);
        v->older = *g;
        *g = (struct broker_version_generation){0};
    }
    if (2 * g->count >= g->cap)
        grow(g);

    struct broker_version_slot *slot = slot_of(g, key);
    g->count += slot->version == 0;
    g->highest = usec_max(g->highest, version);
    *slot = (struct broker_version_slot){key, version};
}
