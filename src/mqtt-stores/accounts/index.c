/* Hash tables with one writer and readers without locks.  SPDX-License-Identifier: Apache-2.0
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
#define SAMPLE_VISITS_PER_RECORD 256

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

/* Each kind has its own table, so that a list of the tenants does not visit a million users. */
struct tables {
    struct table *_Atomic of_kind[KIND_COUNT];
};

struct accounts_index {
    struct accounts_index_conf conf;
    struct tables *_Atomic tables;
    _Atomic uint64_t version[KIND_COUNT];
    _Atomic size_t count[KIND_COUNT];
    _Atomic uint64_t changed_user[ACCOUNTS_RECENT_USERS]; /* by the version before the change */
    _Atomic uint64_t banned_lengths[2]; /* a bit for each prefix length that a ban has had */
    _Atomic uint64_t barrier;
    _Atomic uint64_t digest;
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

static struct tables *tables_new(const size_t count[KIND_COUNT])
{
    struct tables *all = mem_new(sizeof *all);
    for (unsigned k = 0; k < KIND_COUNT; k++)
        atomic_init(&all->of_kind[k], table_new(count[k]));
    return all;
}

static struct table *table_of(const struct accounts_index *index, enum accounts_kind kind)
{
    const struct tables *all = atomic_load_explicit(&index->tables, memory_order_acquire);
    return atomic_load_explicit(&all->of_kind[kind_index(kind)], memory_order_acquire);
}

struct accounts_index *accounts_index_new(const struct accounts_index_conf *conf)
{
    struct accounts_index *index = mem_new(sizeof *index);
    index->conf = *conf;
    atomic_init(&index->tables, tables_new((size_t[KIND_COUNT]){0}));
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
    for (unsigned k = 0; k < KIND_COUNT; k++) {
        struct table *t = table_of(index, kinds[k]);
        for (size_t i = 0; i <= t->mask; i++) {
            struct accounts_item *item = atomic_load(&t->slot[i]);
            if (item && item != TOMBSTONE)
                accounts_item_unref(item);
        }
        mem_free(t);
    }
    mem_free(atomic_load(&index->tables));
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
    struct table *t = table_of(index, kind);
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
    struct table *t = table_of(index, kind);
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

size_t accounts_index_sample(const struct accounts_index *index, enum accounts_kind kind,
                             uint64_t seed, const struct accounts_record **out, size_t count_max)
{
    struct table *t = table_of(index, kind);
    size_t count = 0, visits_max = SAMPLE_VISITS_PER_RECORD * count_max;
    for (size_t i = 0; i <= t->mask && i < visits_max && count < count_max; i++) {
        const struct accounts_item *item =
            atomic_load_explicit(&t->slot[(seed + i) & t->mask], memory_order_acquire);
        if (item && item != TOMBSTONE && item->record.kind == kind)
            out[count++] = &item->record;
    }
    return count;
}

uint64_t accounts_index_version(const struct accounts_index *index, enum accounts_kind kind)
{
    return atomic_load_explicit(&index->version[kind_index(kind)], memory_order_acquire);
}

uint64_t accounts_user_hash(struct str name)
{
    return hash_of(ACCOUNTS_USER, name);
}

uint64_t accounts_index_changed_user(const struct accounts_index *index, uint64_t version)
{
    uint64_t hash = atomic_load_explicit(&index->changed_user[version % ACCOUNTS_RECENT_USERS],
                                         memory_order_acquire);
    bool may_be_overwritten =
        accounts_index_version(index, ACCOUNTS_USER) - version >= ACCOUNTS_RECENT_USERS;
    return may_be_overwritten ? 0 : hash;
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

/* Sets the number of records of this kind, raises their version, and calls conf.changed. hash is that of the
 * changed record, or 0 for all. */
static void announce_change(struct accounts_index *index, enum accounts_kind kind, uint64_t hash,
                            size_t count)
{
    if (kind == ACCOUNTS_USER) {
        uint64_t slot = accounts_index_version(index, kind) % ACCOUNTS_RECENT_USERS;
        atomic_store_explicit(&index->changed_user[slot], hash, memory_order_release);
    }
    atomic_store_explicit(&index->count[kind_index(kind)], count, memory_order_relaxed);
    atomic_fetch_add_explicit(&index->version[kind_index(kind)], 1, memory_order_release);
    if (index->conf.changed)
        index->conf.changed(index->conf.arg);
}

/* Makes room for one more item: rebuilds the table without tombstones if it would be more than 3/4
 * full. */
static void reserve_slot(struct accounts_index *index, enum accounts_kind kind)
{
    struct table *old = table_of(index, kind);
    if ((old->used + 1) * 4 <= (old->mask + 1) * 3)
        return;
    struct table *t = table_new(accounts_index_count(index, kind) + 1);
    for (size_t i = 0; i <= old->mask; i++) {
        struct accounts_item *item = atomic_load_explicit(&old->slot[i], memory_order_relaxed);
        if (item && item != TOMBSTONE)
            table_add(t, item);
    }
    struct tables *all = atomic_load_explicit(&index->tables, memory_order_relaxed);
    atomic_store_explicit(&all->of_kind[kind_index(kind)], t, memory_order_release);
    index->conf.reclaim(index->conf.arg, old, table_reclaimed);
}

bool accounts_index_may_ban_length(const struct accounts_index *index, unsigned length)
{
    return atomic_load(&index->banned_lengths[length / 64]) >> length % 64 & 1;
}

static void note_banned_length(struct accounts_index *index, const struct accounts_record *r)
{
    if (r->kind != ACCOUNTS_BAN || !str_has_prefix(r->name, STR(ACCOUNTS_ADDRESS_BAN)))
        return;

    struct str rest = r->name, address;
    uint64_t length;
    if (str_next(&rest, '/', &address) && rest.n > 0 && str_to_u64(rest, &length) && length < 128)
        atomic_fetch_or(&index->banned_lengths[length / 64], (uint64_t)1 << length % 64);
}

void accounts_index_put(struct accounts_index *index, struct accounts_item *item)
{
    note_banned_length(index, &item->record);
    item->refs++;
    index->digest += item->digest;
    item->hash = hash_of(item->record.kind, item->record.name);
    struct table *t = table_of(index, item->record.kind);
    struct accounts_item *_Atomic *slot =
        slot_find(t, item->hash, item->record.kind, item->record.name);
    if (slot) {
        struct accounts_item *old = atomic_load_explicit(slot, memory_order_relaxed);
        atomic_store_explicit(slot, item, memory_order_release);
        retire_item(index, old);
        announce_change(index, item->record.kind, item->hash,
                        accounts_index_count(index, item->record.kind));
        return;
    }
    reserve_slot(index, item->record.kind);
    table_add(table_of(index, item->record.kind), item);
    announce_change(index, item->record.kind, item->hash,
                    accounts_index_count(index, item->record.kind) + 1);
}

void accounts_index_del(struct accounts_index *index, struct str key)
{
    enum accounts_kind kind = (enum accounts_kind)(unsigned char)key.p[0];
    struct str name = str_view(key.p + 1, key.n - 1);
    struct table *t = table_of(index, kind);
    struct accounts_item *_Atomic *slot = slot_find(t, hash_of(kind, name), kind, name);
    if (!slot)
        return;
    struct accounts_item *old = atomic_load_explicit(slot, memory_order_relaxed);
    atomic_store_explicit(slot, TOMBSTONE, memory_order_release);
    retire_item(index, old);
    announce_change(index, kind, hash_of(kind, name), accounts_index_count(index, kind) - 1);
}

static void retire_tables(struct accounts_index *index, struct tables *all)
{
    for (unsigned k = 0; k < KIND_COUNT; k++) {
        struct table *t = atomic_load_explicit(&all->of_kind[k], memory_order_relaxed);
        for (size_t i = 0; i <= t->mask; i++)
            retire_item(index, atomic_load_explicit(&t->slot[i], memory_order_relaxed));
        index->conf.reclaim(index->conf.arg, t, table_reclaimed);
    }
    index->conf.reclaim(index->conf.arg, all, table_reclaimed);
}

/* Publishes new tables with these items in one step, so readers see all old or all new records. */
void accounts_index_replace(struct accounts_index *index, struct accounts_item *const *item,
                            size_t count)
{
    size_t counts[KIND_COUNT] = {0};
    for (size_t i = 0; i < count; i++)
        counts[kind_index(item[i]->record.kind)]++;

    struct tables *fresh = tables_new(counts);
    for (size_t i = 0; i < count; i++) {
        note_banned_length(index, &item[i]->record);
        item[i]->refs++;
        index->digest += item[i]->digest;
        item[i]->hash = hash_of(item[i]->record.kind, item[i]->record.name);
        table_add(atomic_load(&fresh->of_kind[kind_index(item[i]->record.kind)]), item[i]);
    }

    retire_tables(index, atomic_exchange(&index->tables, fresh));
    for (unsigned i = 0; i < KIND_COUNT; i++)
        announce_change(index, kinds[i], /*hash=*/0, counts[i]);
}

void accounts_index_copy(struct accounts_index *to, const struct accounts_index *from)
{
    struct accounts_item **all = NULL;
    size_t count = 0, cap = 0;
    for (unsigned k = 0; k < KIND_COUNT; k++) {
        const struct table *t = table_of(from, kinds[k]);
        all = mem_grow(all, &cap, count + t->used + 1, sizeof(struct accounts_item *));
        for (size_t i = 0; i <= t->mask; i++) {
            struct accounts_item *item = atomic_load_explicit(&t->slot[i], memory_order_relaxed);
            if (item && item != TOMBSTONE)
                all[count++] = item;
        }
    }

    accounts_index_replace(to, all, count);
    mem_free(all);
}
