/* Recognises a broadcast of QoS 2, or a will for a fleet, that a queue has stored before.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The rows and the rules are those of dedup.c. But the devices of a fleet all remember the same
 * exchanges, so they share one set in memory. A session that gets a message changes to another set.
 *
 * 1. A shared set never changes, and a tenant has no two equal ones in a range. It pays for each once.
 * 2. Its entries are sorted by publisher and exchange. None is below a floor of its publisher.
 * 3. While the rows of a session are loaded, its set is private and unsorted. */
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "inbox/queues/queue_priv.h"

#define SET_BYTES 160u
#define ENTRY_BYTES 32u

struct entry {
    uint64_t publisher, exchange, floor;
    uint64_t ms; /* rounded up, so that the steps of a broadcast agree */
};

struct entries {
    struct entry *at;
    size_t count, cap;
};

/* What the last message has made of a set. Its other sessions need not compute that again. */
struct change {
    struct entry added;
    uint64_t count_min;
    struct entries forgotten;
    uint64_t hash, serial; /* of the result, which may be gone */
};

struct inbox_seen_set {
    struct inbox_tenant *tenant; /* NULL: private */
    struct entries entries;
    uint64_t hash;
    uint64_t serial; /* 0: private */
    uint64_t session_count;
    struct change change;
};

/* --- entries */

static void entries_append(struct entries *to, const struct entry *e)
{
    to->at = mem_grow(to->at, &to->cap, to->count + 1, sizeof *e);
    to->at[to->count++] = *e;
}

static int entry_cmp(const void *left, const void *right)
{
    const struct entry *a = left, *b = right;
    if (a->publisher != b->publisher)
        return a->publisher < b->publisher ? -1 : 1;
    return a->exchange < b->exchange ? -1 : a->exchange > b->exchange;
}

/* The index of the first entry that is not before this one. */
static size_t position_of(const struct entries *all, const struct entry *e)
{
    size_t low = 0, high = all->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (entry_cmp(&all->at[middle], e) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static struct str key_of(struct inbox_machine *m, const struct inbox_session *s,
                         const struct entry *e)
{
    (void)inbox_row_key_seq(m, s, INBOX_ROW_SEEN, e->publisher);
    buf_put_u64(&m->key, e->exchange);
    return buf_str(&m->key);
}

static void rows_delete(struct inbox_apply_ctx *st, const struct inbox_session *s,
                        const struct entries *all)
{
    for (size_t i = 0; i < all->count; i++)
        range_out_del(st->out, key_of(st->m, s, &all->at[i]));
}

/* --- sharing */

static bool is_equal(const void *item, const void *key)
{
    const struct inbox_seen_set *a = item, *b = key;
    return a->tenant == b->tenant && a->entries.count == b->entries.count &&
           memcmp(a->entries.at, b->entries.at, a->entries.count * sizeof(struct entry)) == 0;
}

/* The same in each build, as the replicas compare the sum with a limit. */
static uint64_t memory_of(const struct inbox_seen_set *set)
{
    return SET_BYTES + set->entries.count * ENTRY_BYTES;
}

static bool has_serial(const void *item, const void *key)
{
    return ((const struct inbox_seen_set *)item)->serial == *(const uint64_t *)key;
}

/* Returns the shared set with these entries. A session must take it. */
static struct inbox_seen_set *set_ensure(struct inbox_machine *m, struct inbox_tenant *t,
                                         const struct entries *all)
{
    size_t size = all->count * sizeof *all->at;
    uint64_t hash = hash_bytes(all->at, size, 0);
    const struct inbox_seen_set wanted = {.tenant = t, .entries = *all};
    struct inbox_seen_set *set = map_find(&m->queues.seen_sets, hash, is_equal, &wanted);
    if (set != NULL)
        return set;

    set = mem_new(sizeof *set);
    set->entries = (struct entries){memcpy(mem_alloc(size), all->at, size), all->count, all->count};
    set->tenant = t;
    set->hash = hash;
    set->serial = ++m->queues.last_set_serial;
    map_put(&m->queues.seen_sets, hash, set);
    t->footprint.exchange_bytes += memory_of(set);
    return set;
}

void inbox_seen_set_release(struct inbox_machine *m, struct inbox_session *s)
{
    struct inbox_seen_set *set = s->queues.seen_set;
    s->queues.seen_set = NULL;
    if (set == NULL || --set->session_count > 0)
        return;

    if (set->serial != 0) {
        must(map_del(&m->queues.seen_sets, set->hash, set));
        set->tenant->footprint.exchange_bytes -= memory_of(set);
    }
    mem_free(set->entries.at);
    mem_free(set->change.forgotten.at);
    mem_free(set);
}

/* `m` has the former set of the session. */
static void set_take(struct inbox_machine *m, struct inbox_session *s, struct inbox_seen_set *set)
{
    set->session_count++;
    inbox_seen_set_release(m, s);
    s->queues.seen_set = set;
}

void inbox_seen_set_move(struct inbox_machine *from, struct inbox_machine *to,
                         struct inbox_session *s)
{
    if (s->queues.seen_set != NULL)
        set_take(from, s, set_ensure(to, s->tenant, &s->queues.seen_set->entries));
}

uint64_t inbox_seen_set_count(const struct inbox_session *s)
{
    return s->queues.seen_set != NULL ? s->queues.seen_set->entries.count : 0;
}

uint64_t inbox_seen_sets_memory(const struct inbox_machine *m)
{
    uint64_t bytes = 0;
    size_t at = 0;
    for (const struct inbox_seen_set *set; (set = map_next(&m->queues.seen_sets, &at)) != NULL;)
        bytes += memory_of(set);
    return bytes;
}

uint64_t inbox_seen_set_hash(const struct inbox_session *s)
{
    return s->queues.seen_set != NULL ? s->queues.seen_set->hash : 0;
}

/* --- exchanges */

bool inbox_seen_set_has(const struct inbox_session *s, uint64_t publisher, uint64_t exchange)
{
    if (s->queues.seen_set == NULL)
        return false;

    const struct entries *all = &s->queues.seen_set->entries;
    size_t i = position_of(all, &(struct entry){.publisher = publisher, .exchange = exchange});
    for (; i < all->count && all->at[i].publisher == publisher; i++)
        if (all->at[i].exchange == exchange || all->at[i].floor > exchange)
            return true;
    return false;
}

static void forget_old(struct entries *all, struct change *change)
{
    for (unsigned n = 0; n < INBOX_SEEN_FORGET_MAX && all->count >= change->count_min; n++) {
        size_t oldest = 0;
        for (size_t i = 1; i < all->count; i++)
            if (all->at[i].ms < all->at[oldest].ms)
                oldest = i;

        bool is_old = all->at[oldest].ms + INBOX_SEEN_KEPT_MS < change->added.ms;
        if (!is_old && all->count < INBOX_SEEN_KEPT_MAX)
            return;

        entries_append(&change->forgotten, &all->at[oldest]);
        all->count--;
        memmove(&all->at[oldest], &all->at[oldest + 1], (all->count - oldest) * sizeof *all->at);
    }
}

/* Returns the set with one more entry, and describes the difference in set->change. */
static struct inbox_seen_set *successor_ensure(struct inbox_machine *m, struct inbox_seen_set *set,
                                               const struct entry *added, uint64_t count_min)
{
    struct change *change = &set->change;
    struct inbox_seen_set *next =
        map_find(&m->queues.seen_sets, change->hash, has_serial, &change->serial);
    if (next != NULL && change->count_min == count_min &&
        memcmp(&change->added, added, sizeof *added) == 0)
        return next;

    struct entries all = {0};
    change->added = *added;
    change->count_min = count_min;
    change->forgotten.count = 0;
    for (size_t i = 0; i < set->entries.count; i++) {
        const struct entry *e = &set->entries.at[i];
        bool is_released = e->publisher == added->publisher && e->exchange < added->floor;
        entries_append(is_released ? &change->forgotten : &all, e);
    }
    forget_old(&all, change);

    size_t at = position_of(&all, added);
    entries_append(&all, added);
    memmove(&all.at[at + 1], &all.at[at], (all.count - 1 - at) * sizeof *all.at);
    all.at[at] = *added;

    next = set_ensure(m, set->tenant, &all);
    change->hash = next->hash;
    change->serial = next->serial;
    mem_free(all.at);
    return next;
}

void inbox_seen_set_add(struct inbox_apply_ctx *st, struct inbox_session *s,
                        const struct inbox_seen *seen, enum inbox_seen_room room)
{
    /* Even a change that adds nothing copies the set, if only some of its sessions get the message. */
    if (room == INBOX_SEEN_ROOM_NONE && inbox_seen_set_count(s) >= INBOX_SEEN_KEPT_FEW)
        return;

    struct entry added = {.publisher = seen->publisher,
                          .exchange = seen->exchange,
                          .floor = usec_min(seen->floor, seen->exchange),
                          .ms =
                              (hlc_ms(st->in->hlc) / INBOX_SEEN_KEPT_MS + 1) * INBOX_SEEN_KEPT_MS};
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(dedup_row, floor), added.floor);
    inbox_put_u64(v, INBOX_TAG(dedup_row, ms), added.ms);
    inbox_put_u64(v, INBOX_TAG(dedup_row, is_broadcast), 1);
    range_out_put_new(st->out, key_of(st->m, s, &added), buf_str(v));

    struct inbox_seen_set *set = s->queues.seen_set;
    if (set == NULL) {
        set_take(st->m, s,
                 set_ensure(st->m, s->tenant, &(struct entries){.at = &added, .count = 1}));
        return;
    }
    struct inbox_seen_set *next = successor_ensure(st->m, set, &added, inbox_seen_kept_min(room));
    rows_delete(st, s, &set->change.forgotten);
    set_take(st->m, s, next);
}

void inbox_seen_set_delete_rows(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    if (s->queues.seen_set != NULL)
        rows_delete(st, s, &s->queues.seen_set->entries);
}

/* --- loading */

void inbox_seen_set_load(struct inbox_machine *m, struct inbox_session *s,
                         const struct inbox_seen *seen, uint64_t ms)
{
    const struct inbox_seen_set *former = s->queues.seen_set;
    if (former == NULL || former->serial != 0) {
        struct inbox_seen_set *set = mem_new(sizeof *set);
        for (size_t i = 0; former != NULL && i < former->entries.count; i++)
            entries_append(&set->entries, &former->entries.at[i]);
        set_take(m, s, set);
    }
    entries_append(&s->queues.seen_set->entries,
                   &(struct entry){seen->publisher, seen->exchange, seen->floor, ms});
}

void inbox_seen_set_loaded(struct inbox_machine *m, struct inbox_session *s)
{
    struct inbox_seen_set *set = s->queues.seen_set;
    if (set == NULL || set->serial != 0)
        return;

    qsort(set->entries.at, set->entries.count, sizeof *set->entries.at, entry_cmp);
    set_take(m, s, set_ensure(m, s->tenant, &set->entries));
}
