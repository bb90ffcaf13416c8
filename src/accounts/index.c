/* A hash table with one writer and readers without locks.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. An item is complete before the release store that links it.
 * 2. A slot changes from free to an item, and from then on between items and TOMBSTONE.
 *    Readers search up to the first free slot, so they find every item that is in the table.
 * 3. A removed table or item is freed by conf.reclaim, as readers may still use it. */
#include <stdatomic.h>

#include "accounts/accounts_priv.h"
#include "base/hash.h"
#include "base/mem.h"

#define TOMBSTONE ((struct accounts_item *)(uintptr_t)1)

struct table {
    size_t mask; /* number of slots - 1 */
    size_t used; /* slots that are not free */
    struct accounts_item *_Atomic slot[];
};

static const enum accounts_kind kinds[] = {ACCOUNTS_USER, ACCOUNTS_ROLE, ACCOUNTS_TENANT,
                                           ACCOUNTS_CONNECTOR, ACCOUNTS_BAN};
enum { KIND_COUNT = countof(kinds) };

/* Kinds of later versions count as the last one. */
static unsigned kind_index(enum accounts_kind kind)
{
    unsigned i = 0;
    while (i < KIND_COUNT - 1 && kinds[i] != kind)
        i++;
    return i;
}

struct accounts_index {
    struct accounts_index_conf conf;
    struct table *_Atomic table;
    _Atomic uint64_t version[KIND_COUNT];
    _Atomic size_t count[KIND_COUNT];
    _Atomic uint64_t barrier;
    uint64_t digest;
};

/* Returns an empty table that `count` items fill at most by half. */
static struct table *table_new(size_t count)
{
    size_t cap = 16;
    while (cap < count * 2)
        cap *= 2;
    struct table *t = mem_new(sizeof *t + cap * sizeof t->slot[0]);
    t->mask = cap - 1;
    return t;
}

/* Puts the item into the first free slot, by linear probing.  Tombstones are not reused. */
static void table_add(struct table *t, struct accounts_item *item)
{
    size_t at = item->hash & t->mask;
    while (atomic_load_explicit(&t->slot[at], memory_order_relaxed))
        at = (at + 1) & t->mask;
    atomic_store_explicit(&t->slot[at], item, memory_order_release);
    t->used++;
}

struct accounts_index *accounts_index_new(const struct accounts_index_conf *conf)
{
    struct accounts_index *index = mem_new(sizeof *index);
    index->conf = *conf;
    atomic_init(&index->table, table_new(0));
    return index;
}

void accounts_item_unref(struct accounts_item *item)
{
    if (--item->refs == 0)
        mem_free(item);
}

static void item_reclaimed(void *ptr)
{
    accounts_item_unref(ptr);
}

static void table_reclaimed(void *ptr)
{
    mem_free(ptr);
}

/* Releases an item that has left the table, once no reader can still use it. */
static void retire_item(struct accounts_index *index, struct accounts_item *item)
{
    if (!item || item == TOMBSTONE)
        return;
    index->digest -= item->digest;
    index->conf.reclaim(index->conf.arg, item, item_reclaimed);
}

struct accounts_index *accounts_index_free(struct accounts_index *index)
{
    if (!index)
        return NULL;
    struct table *t = atomic_load(&index->table);
    for (size_t i = 0; i <= t->mask; i++) {
        struct accounts_item *item = atomic_load(&t->slot[i]);
        if (item && item != TOMBSTONE)
            accounts_item_unref(item);
    }
    mem_free(t);
    return mem_free(index);
}

/* The slot of a key, or NULL. */
static struct accounts_item *_Atomic *slot_find(struct table *t, uint64_t hash,
                                                enum accounts_kind kind, struct str name)
{
    for (size_t at = hash & t->mask;; at = (at + 1) & t->mask) {
        const struct accounts_item *item = atomic_load_explicit(&t->slot[at], memory_order_acquire);
        if (!item)
            return NULL;
        if (item != TOMBSTONE && item->hash == hash && item->record.kind == kind &&
            str_eq(item->record.name, name))
            return &t->slot[at];
    }
}

static uint64_t hash_of(enum accounts_kind kind, struct str name)
{
    return hash_str(name, (uint64_t)kind);
}

const struct accounts_record *accounts_index_find(const struct accounts_index *index,
                                                  enum accounts_kind kind, struct str name)
{
    struct table *t = atomic_load_explicit(&index->table, memory_order_acquire);
    struct accounts_item *_Atomic *slot = slot_find(t, hash_of(kind, name), kind, name);
    if (!slot)
        return NULL;
    const struct accounts_item *item = atomic_load_explicit(slot, memory_order_acquire);
    /* the writer may have changed the slot since it was found, but only to TOMBSTONE or to a
     * newer version of the same record */
    return item != TOMBSTONE ? &item->record : NULL;
}

const struct accounts_record **accounts_index_list(const struct accounts_index *index,
                                                   enum accounts_kind kind, size_t *out_count)
{
    struct table *t = atomic_load_explicit(&index->table, memory_order_acquire);
    const struct accounts_record **found = NULL;
    size_t cap = 0;
    *out_count = 0;
    for (size_t i = 0; i <= t->mask; i++) {
        const struct accounts_item *item = atomic_load_explicit(&t->slot[i], memory_order_acquire);
        if (!item || item == TOMBSTONE || item->record.kind != kind)
            continue;
        found = mem_grow(found, &cap, *out_count + 1, sizeof(const struct accounts_record *));
        found[(*out_count)++] = &item->record;
    }
    return found;
}

uint64_t accounts_index_version(const struct accounts_index *index, enum accounts_kind kind)
{
    return atomic_load_explicit(&index->version[kind_index(kind)], memory_order_acquire);
}

size_t accounts_index_count(const struct accounts_index *index, enum accounts_kind kind)
{
    return atomic_load_explicit(&index->count[kind_index(kind)], memory_order_relaxed);
}

uint64_t accounts_index_barrier(const struct accounts_index *index)
{
    return atomic_load_explicit(&index->barrier, memory_order_acquire);
}

uint64_t accounts_index_digest(const struct accounts_index *index)
{
    return index->digest;
}

void accounts_index_barrier_set(struct accounts_index *index, uint64_t barrier)
{
    atomic_store_explicit(&index->barrier, barrier, memory_order_release);
}

/* Sets the number of records of this kind, raises their version, and calls conf.changed. */
static void announce_change(struct accounts_index *index, enum accounts_kind kind, size_t count)
{
    atomic_store_explicit(&index->count[kind_index(kind)], count, memory_order_relaxed);
    atomic_fetch_add_explicit(&index->version[kind_index(kind)], 1, memory_order_release);
    if (index->conf.changed)
        index->conf.changed(index->conf.arg);
}

/* Makes room for one more item: rebuilds the table without tombstones if it would be more than 3/4
 * full. */
static void reserve_slot(struct accounts_index *index)
{
    struct table *old = atomic_load_explicit(&index->table, memory_order_relaxed);
    if ((old->used + 1) * 4 <= (old->mask + 1) * 3)
        return;
    size_t count = 1;
    for (unsigned i = 0; i < KIND_COUNT; i++)
        count += accounts_index_count(index, kinds[i]);
    struct table *t = table_new(count);
    for (size_t i = 0; i <= old->mask; i++) {
        struct accounts_item *item = atomic_load_explicit(&old->slot[i], memory_order_relaxed);
        if (item && item != TOMBSTONE)
            table_add(t, item);
    }
    atomic_store_explicit(&index->table, t, memory_order_release);
    index->conf.reclaim(index->conf.arg, old, table_reclaimed);
}

void accounts_index_put(struct accounts_index *index, struct accounts_item *item)
{
    item->refs++;
    index->digest += item->digest;
    item->hash = hash_of(item->record.kind, item->record.name);
    struct table *t = atomic_load_explicit(&index->table, memory_order_relaxed);
    struct accounts_item *_Atomic *slot =
        slot_find(t, item->hash, item->record.kind, item->record.name);
    if (slot) {
        struct accounts_item *old = atomic_load_explicit(slot, memory_order_relaxed);
        atomic_store_explicit(slot, item, memory_order_release);
        retire_item(index, old);
        announce_change(index, item->record.kind, accounts_index_count(index, item->record.kind));
        return;
    }
    reserve_slot(index);
    table_add(atomic_load_explicit(&index->table, memory_order_relaxed), item);
    announce_change(index, item->record.kind, accounts_index_count(index, item->record.kind) + 1);
}

void accounts_index_del(struct accounts_index *index, struct str key)
{
    enum accounts_kind kind = (enum accounts_kind)(unsigned char)key.p[0];
    struct str name = str_view(key.p + 1, key.n - 1);
    struct table *t = atomic_load_explicit(&index->table, memory_order_relaxed);
    struct accounts_item *_Atomic *slot = slot_find(t, hash_of(kind, name), kind, name);
    if (!slot)
        return;
    struct accounts_item *old = atomic_load_explicit(slot, memory_order_relaxed);
    atomic_store_explicit(slot, TOMBSTONE, memory_order_release);
    retire_item(index, old);
    announce_change(index, kind, accounts_index_count(index, kind) - 1);
}

/* Publishes a new table with these items in one step, so readers see all old or all new records. */
void accounts_index_replace(struct accounts_index *index, struct accounts_item *const *item,
                            size_t count)
{
    struct table *old = atomic_load_explicit(&index->table, memory_order_relaxed),
                 *t = table_new(count);
    size_t counts[KIND_COUNT] = {0};
    for (size_t i = 0; i < count; i++) {
        counts[kind_index(item[i]->record.kind)]++;
        item[i]->refs++;
        index->digest += item[i]->digest;
        item[i]->hash = hash_of(item[i]->record.kind, item[i]->record.name);
        table_add(t, item[i]);
    }
    atomic_store_explicit(&index->table, t, memory_order_release);
    for (size_t i = 0; i <= old->mask; i++)
        retire_item(index, atomic_load_explicit(&old->slot[i], memory_order_relaxed));
    index->conf.reclaim(index->conf.arg, old, table_reclaimed);
    for (unsigned i = 0; i < KIND_COUNT; i++)
        announce_change(index, kinds[i], counts[i]);
}

void accounts_index_copy(struct accounts_index *to, const struct accounts_index *from)
{
    struct table *t = atomic_load_explicit(&from->table, memory_order_relaxed);
    struct accounts_item **all = mem_new((t->used + 1) * sizeof(struct accounts_item *));
    size_t count = 0;
    for (size_t i = 0; i <= t->mask; i++) {
        struct accounts_item *item = atomic_load_explicit(&t->slot[i], memory_order_relaxed);
        if (item && item != TOMBSTONE)
            all[count++] = item;
    }

    accounts_index_replace(to, all, count);
    mem_free(all);
}
