/* Hash table of pointers to items that contain their own key.  SPDX-License-Identifier: Apache-2.0
 *
 * Open addressing with linear probing and backward-shift deletion, without tombstones, at most 3/4
 * full.  The caller provides the hash (base/hash.h) and the comparison. */
#pragma once

#include "base/must.h"

struct map_slot {
    uint64_t hash;
    void *item; /* NULL: free */
};

struct map {
    struct map_slot *slot;
    size_t count;
    size_t cap; /* 0 or a power of two */
};

typedef bool map_eq(const void *item, const void *key);

void map_deinit(struct map *m);

/* Removes all items and keeps the memory. */
void map_clear(struct map *m);

/* The item with this key, or NULL. */
void *map_find(const struct map *m, uint64_t hash, map_eq *eq, const void *key);

/* Starts to load the slot of a hash into the processor cache, for a lookup that follows soon. */
static inline void map_prefetch(const struct map *m, uint64_t hash)
{
    if (m->cap > 0)
        __builtin_prefetch(&m->slot[hash & (m->cap - 1)]);
}

/* Inserts an item whose key is not in the table. */
void map_put(struct map *m, uint64_t hash, void *item);

/* The same for one of thousands of tables that get the same items.  Each of them grows at another count,
 * so that no single item makes them all grow.  The order of map_next then differs between processes. */
void map_put_staggered(struct map *m, uint64_t hash, void *item);

/* Removes exactly this item; false when it is not in the table. */
bool map_del(struct map *m, uint64_t hash, const void *item);

/* Moves all items for which is_cut returns true to `out`, which must be empty.  O(n).  is_cut is
 * called once for each item, in no particular order.  Items must have even addresses. */
void map_split(struct map *m, struct map *out, bool (*is_cut)(void *arg, void *item), void *arg);

/* Iterates over all items in no particular order, with *at = 0 at the start.  Returns NULL at the
 * end. The table must not change in the meantime. */
void *map_next(const struct map *m, size_t *at);

/* Returns some item, or NULL if the table is empty.  It is for a loop that removes each item that it
 * gets, with *at = 0 at the start.  The table may change in any way between two calls. */
void *map_any(const struct map *m, size_t *at);

/* A walk over a table that may change between its steps.  It gets each item that stays in the table at least
 * once.  All zeros is the start. */
struct map_scan {
    void **item; /* those of the last step */
    size_t count, cap;
    size_t block; /* the next one */
    bool is_done;
};

/* Collects the next items: a few more than count_min, or the rest. */
void map_scan_step(const struct map *m, struct map_scan *s, size_t count_min);

/* Frees the memory and returns to the start. */
void map_scan_reset(struct map_scan *s);
