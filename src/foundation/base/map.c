/* Hash table of pointers.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariant: there is no free slot between the home slot of an item and its actual slot. */
#include "base/map.h"

#include "base/hash.h"
#include "base/mem.h"

#define MAP_MIN 8
#define STAGGERED_CAP_MIN 32u
#define PREFETCH_AHEAD 16 /* how many slots ahead items are prefetched */
#define BLOCK_SLOTS 64u   /* a scan takes the items of so many neighbouring home slots together */
#define MOVE_MARK ((uintptr_t)1) /* the lowest bit of an item pointer */

void map_deinit(struct map *m)
{
    m->slot = mem_free(m->slot);
    m->count = m->cap = 0;
}

void map_clear(struct map *m)
{
    if (m->cap > 0)
        memset(m->slot, 0, m->cap * sizeof *m->slot);
    m->count = 0;
}

void *map_find(const struct map *m, uint64_t hash, map_eq *eq, const void *key)
{
    if (m->count == 0)
        return NULL;
    for (size_t i = hash & (m->cap - 1);; i = (i + 1) & (m->cap - 1)) {
        const struct map_slot *s = &m->slot[i];
        if (s->item == NULL)
            return NULL;
        if (s->hash == hash && eq(s->item, key))
            return s->item;
    }
}

static void insert_slot(struct map *m, uint64_t hash, void *item)
{
    size_t i = hash & (m->cap - 1);
    while (m->slot[i].item != NULL)
        i = (i + 1) & (m->cap - 1);
    m->slot[i] = (struct map_slot){hash, item};
}

static void resize(struct map *m, size_t cap)
{
    struct map_slot *old = m->slot;
    size_t old_cap = m->cap;
    m->slot = mem_new(cap * sizeof *m->slot);
    m->cap = cap;
    for (size_t i = 0; i < old_cap; i++)
        if (old[i].item != NULL)
            insert_slot(m, old[i].hash, old[i].item);
    mem_free(old);
}

void map_put(struct map *m, uint64_t hash, void *item)
{
    must(item != NULL);
    if ((m->count + 1) * 4 > m->cap * 3)
        resize(m, m->cap ? m->cap * 2 : MAP_MIN);
    insert_slot(m, hash, item);
    m->count++;
}

void map_put_staggered(struct map *m, uint64_t hash, void *item)
{
    if (m->cap >= STAGGERED_CAP_MIN) {
        size_t lead = hash_u64((uintptr_t)m) & (m->cap / 4 - 1);
        if ((m->count + 1 + lead) * 4 > m->cap * 3)
            resize(m, m->cap * 2);
    }
    map_put(m, hash, item);
}

bool map_del(struct map *m, uint64_t hash, const void *item)
{
    if (m->count == 0)
        return false;
    size_t mask = m->cap - 1, i = hash & mask;
    while (m->slot[i].item != item) {
        if (m->slot[i].item == NULL)
            return false;
        i = (i + 1) & mask;
    }
    /* close the gap at i: move later items back, but never before their home slot */
    for (size_t j = (i + 1) & mask; m->slot[j].item != NULL; j = (j + 1) & mask) {
        size_t home = m->slot[j].hash & mask;
        if (((j - home) & mask) >= ((j - i) & mask)) {
            m->slot[i] = m->slot[j];
            i = j;
        }
    }
    m->slot[i] = (struct map_slot){0, NULL};
    m->count--;
    if (m->cap > 64 && m->count * 8 < m->cap)
        resize(m, m->cap / 2);
    return true;
}

/* Marks the items to be moved in their slots.  Returns their number. */
static size_t mark_for_move(struct map *m, bool (*is_cut)(void *arg, void *item), void *arg)
{
    size_t count = 0;
    for (size_t i = 0; i < m->cap; i++) {
        if (i + PREFETCH_AHEAD < m->cap && m->slot[i + PREFETCH_AHEAD].item != NULL)
            mem_prefetch(m->slot[i + PREFETCH_AHEAD].item);
        void *item = m->slot[i].item;
        if (item == NULL || !is_cut(arg, item))
            continue;
        must(((uintptr_t)item & MOVE_MARK) == 0);
        m->slot[i].item = (void *)((uintptr_t)item | MOVE_MARK);
        count++;
    }
    return count;
}

/* Marks the items to move, then empties each slot and inserts its item into m or out. */
void map_split(struct map *m, struct map *out, bool (*is_cut)(void *arg, void *item), void *arg)
{
    size_t count = mark_for_move(m, is_cut, arg), cap = MAP_MIN, start = 0;
    must(out->count == 0);
    if (count == 0)
        return;
    while ((count + 1) * 4 > cap * 3)
        cap *= 2;
    map_deinit(out);
    *out = (struct map){mem_new(cap * sizeof *out->slot), count, cap};
    /* start at a free slot: items that are inserted again then stay reachable */
    while (m->slot[start].item != NULL)
        start++;
    for (size_t k = 0; k < m->cap; k++) {
        struct map_slot *s = &m->slot[(start + k) & (m->cap - 1)], old = *s;
        *s = (struct map_slot){0, NULL};
        if ((uintptr_t)old.item & MOVE_MARK)
            insert_slot(out, old.hash, (void *)((uintptr_t)old.item & ~MOVE_MARK));
        else if (old.item != NULL)
            insert_slot(m, old.hash, old.item);
    }
    m->count -= count;
}

void *map_next(const struct map *m, size_t *at)
{
    while (*at < m->cap) {
        void *item = m->slot[(*at)++].item;
        if (item != NULL)
            return item;
    }
    return NULL;
}

/* Goes on at the slot of the last item.  A search from slot 0 would pass all emptied slots each time. */
void *map_any(const struct map *m, size_t *at)
{
    if (m->count == 0)
        return NULL;

    size_t i = *at & (m->cap - 1);
    while (m->slot[i].item == NULL)
        i = (i + 1) & (m->cap - 1);
    *at = i;
    return m->slot[i].item;
}

/* The items of a block may lie behind its end, up to the next free slot. */
static void scan_block(const struct map *m, struct map_scan *s)
{
    size_t mask = m->cap - 1, first = s->block * BLOCK_SLOTS;
    for (size_t k = 0; k < m->cap; k++) {
        const struct map_slot *slot = &m->slot[(first + k) & mask];
        if (slot->item == NULL && k >= BLOCK_SLOTS)
            return;
        if (slot->item == NULL || (slot->hash & mask) / BLOCK_SLOTS != s->block)
            continue;

        s->item = mem_grow(s->item, &s->cap, s->count + 1, sizeof *s->item);
        s->item[s->count++] = slot->item;
    }
}

/* A resize splits or joins blocks whose numbers differ in the highest bit.  The scan counts from that bit down, so
 * both halves of a block that it has passed are behind it. */
void map_scan_step(const struct map *m, struct map_scan *s, size_t count_min)
{
    size_t block_count = m->cap > BLOCK_SLOTS ? m->cap / BLOCK_SLOTS : 1;
    s->block &= block_count - 1;
    s->count = 0;
    while (!s->is_done && s->count < count_min) {
        scan_block(m, s);

        size_t bit = block_count / 2;
        for (; s->block & bit; bit /= 2)
            s->block ^= bit;
        s->block |= bit;
        s->is_done = bit == 0;
    }
}

void map_scan_reset(struct map_scan *s)
{
    mem_free(s->item);
    *s = (struct map_scan){0};
}
