/* The cluster table.
 * SPDX-License-Identifier: Apache-2.0
 *
 * All rows are in one array, ordered by (space, key, owner). The rows of an owner are also in a
 * list, ordered by seq.
 *
 * T1 The array is strictly ascending.
 * T2 The rows of an owner have strictly ascending seqs and the epoch of the owner.
 * T3 The hash is the sum over visible owners and shared rows.
 * T4 A known seq is at most upto + 64, or covered by `out_of_order`. */
#include "gossip/table_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "gossip/gossip_priv.h"

/* For owner rows; a node that is further behind gets all rows again. */
#define TOMBSTONE_KEEP (600 * USEC_SEC)
/* longer than a node is expected to stay away */
#define SHARED_TOMBSTONE_KEEP (USEC_SEC * 86400 * 7)
#define OWNER_HASH_SEED 0x6f776e6572u /* must never change, because nodes compare hashes */

int gossip_table_row_cmp(const struct gossip_row *a, uint8_t space, struct str key,
                         const struct uuid *owner)
{
    if (a->space != space)
        return a->space < space ? -1 : 1;
    int r = str_cmp(a->key, key);
    /* a shared key has only one row, regardless of its writer */
    return r != 0 || space >= GOSSIP_SPACE_SHARED || owner == NULL ? r : uuid_cmp(&a->owner, owner);
}

/* The first index that is not before (space, key, owner). */
static size_t lower_bound(const struct gossip_table *t, uint8_t space, struct str key,
                          const struct uuid *owner)
{
    static const struct uuid zero;
    size_t lo = 0, hi = t->count;
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        if (gossip_table_row_cmp(&t->row[mid]->pub, space, key, owner ? owner : &zero) < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

/* Returns the row or NULL. *out_at is its index, or the index at which to insert it. */
static struct table_row *row_find(const struct gossip_table *t, uint8_t space, struct str key,
                                  const struct uuid *owner, size_t *out_at)
{
    size_t at = lower_bound(t, space, key, owner);
    *out_at = at;
    bool is_found = at < t->count && gossip_table_row_cmp(&t->row[at]->pub, space, key, owner) == 0;
    return is_found ? t->row[at] : NULL;
}

static bool is_visible(const struct table_row *r)
{
    return !r->pub.is_tombstone && (r->owner == NULL || r->owner->is_visible);
}

const struct gossip_row *gossip_table_next(const struct gossip_table *t, uint8_t space,
                                           struct str prefix, size_t *at)
{
    for (size_t i = *at > 0 ? *at : lower_bound(t, space, prefix, NULL); i < t->count; i++) {
        const struct table_row *r = t->row[i];
        if (r->pub.space != space || !str_has_prefix(r->pub.key, prefix))
            break;
        if (is_visible(r)) {
            *at = i + 1;
            return &r->pub;
        }
    }
    *at = t->count + 1;
    return NULL;
}

const struct gossip_row *gossip_table_next_shared(const struct gossip_table *t, size_t *at)
{
    while (*at < t->count) {
        const struct gossip_row *r = &t->row[(*at)++]->pub;
        if (r->space >= GOSSIP_SPACE_SHARED)
            return r;
    }
    return NULL;
}

uint64_t gossip_table_hash(const struct gossip_table *t)
{
    return t->hash;
}

size_t gossip_table_count(const struct gossip_table *t)
{
    return t->count;
}

/* --- hashes --- */

uint64_t gossip_table_owner_hash(const struct table_owner *o)
{
    uint64_t h = hash_bytes(o->uuid.b, sizeof o->uuid.b, OWNER_HASH_SEED);
    return o->is_visible && o->upto > 0 ? hash_u64(hash_u64(h ^ o->epoch) + o->upto) : 0;
}

uint64_t gossip_table_key_hash(uint8_t space, struct str key)
{
    return hash_str(key, OWNER_HASH_SEED + space);
}

uint64_t gossip_table_shared_hash(const struct gossip_row *r)
{
    return hash_u64(gossip_table_key_hash(r->space, r->key) + hash_u64(r->version)) +
           hash_bytes(r->owner.b, sizeof r->owner.b, r->version);
}

/* --- owners --- */

static bool owner_eq(const void *item, const void *key)
{
    return uuid_eq(&((const struct table_owner *)item)->uuid, key);
}

struct table_owner *gossip_table_owner_find(const struct gossip_table *t, const struct uuid *uuid)
{
    return map_find(&t->owners, uuid_hash(uuid), owner_eq, uuid);
}

struct table_owner *gossip_table_owner_next(const struct gossip_table *t, size_t *at)
{
    return map_next(&t->owners, at);
}

static struct table_owner *owner_new(struct gossip_table *t, const struct uuid *uuid,
                                     uint64_t epoch)
{
    struct table_owner *o = mem_new(sizeof *o);
    o->uuid = *uuid;
    o->epoch = epoch;
    list_init(&o->by_seq);
    map_put(&t->owners, uuid_hash(uuid), o);
    return o;
}

/* Marks seq as known, and moves upto over all consecutive known rows. A seq that is more than 64
 * ahead is not recorded. */
static void owner_mark_known(struct gossip_table *t, struct table_owner *o, uint64_t seq)
{
    if (seq <= o->upto || seq - o->upto > 64)
        return;
    o->out_of_order |= (uint64_t)1 << (seq - o->upto - 1);
    t->hash -= gossip_table_owner_hash(o);
    while (o->out_of_order & 1) {
        o->upto++;
        o->out_of_order >>= 1;
    }
    t->hash += gossip_table_owner_hash(o);
}

/* Marks all rows up to `upto` as known, after a delta. */
static void owner_mark_known_upto(struct gossip_table *t, struct table_owner *o, uint64_t upto)
{
    if (upto <= o->upto)
        return;
    t->hash -= gossip_table_owner_hash(o);
    uint64_t advance = upto - o->upto;
    o->out_of_order = advance >= 64 ? 0 : o->out_of_order >> advance;
    o->upto = upto;
    while (o->out_of_order & 1) {
        o->upto++;
        o->out_of_order >>= 1;
    }
    t->hash += gossip_table_owner_hash(o);
}

/* --- rows --- */

static void emit_row_effect(struct gossip_out *out, enum gossip_effect_kind kind,
                            const struct gossip_row *r, bool is_removed)
{
    struct gossip_effect *e = gossip_out_add(out, kind);
    e->row = *r;
    e->uuid = r->owner;
    e->epoch = r->epoch;
    e->row.is_tombstone = is_removed;
}

/* Removes a row from all indexes. It is freed later, because effects may refer to it. */
static void row_drop(struct gossip_table *t, size_t at)
{
    struct table_row *r = t->row[at];
    t->count--;
    memmove(t->row + at, t->row + at + 1, (t->count - at) * sizeof *t->row);
    t->bytes -= r->pub.key.n + r->pub.value.n;
    list_del(&r->by_seq);
    if (r->owner != NULL) {
        r->owner->count--;
    } else {
        t->shared_count--;
        t->hash -= gossip_table_shared_hash(&r->pub);
    }
    list_push_back(&t->trash, &r->by_seq);
}

/* Keeps the list ordered by seq. Searches from the end, because new rows usually belong there. */
static void owner_insert_row(struct table_owner *o, struct table_row *r)
{
    struct list *at = &o->by_seq;
    while (at->prev != &o->by_seq &&
           container_of(at->prev, struct table_row, by_seq)->pub.seq > r->pub.seq)
        at = at->prev;
    list_insert(at, &r->by_seq);
    o->count++;
}

static struct table_row *row_new(const struct gossip_row *r, struct table_owner *o, usec_t now)
{
    size_t value_n = r->is_tombstone ? 0 : r->value.n;
    struct table_row *stored = mem_alloc(sizeof *stored + r->key.n + value_n);
    stored->pub = *r;
    stored->owner = o;
    stored->since = now;
    stored->delta = 0;
    memcpy(stored->bytes, r->key.p, r->key.n);
    stored->pub.key = str_view(stored->bytes, r->key.n);
    if (value_n > 0)
        memcpy(stored->bytes + r->key.n, r->value.p, value_n);
    stored->pub.value = str_view(stored->bytes + r->key.n, value_n);
    list_init(&stored->by_seq);
    return stored;
}

/* Stores a row, replacing an existing one, and adds effects for visible changes. */
static struct table_row *row_put(struct gossip_table *t, const struct gossip_row *r,
                                 struct table_owner *o, usec_t now, struct gossip_out *out)
{
    size_t at;
    struct table_row *old = row_find(t, r->space, r->key, &r->owner, &at);
    struct table_row *stored = row_new(r, o, now);
    bool was_visible = old != NULL && is_visible(old);
    if (old != NULL)
        row_drop(t, at);
    t->row = mem_grow(t->row, &t->cap, t->count + 1, sizeof *t->row);
    memmove(t->row + at + 1, t->row + at, (t->count - at) * sizeof *t->row);
    t->row[at] = stored;
    t->count++;
    t->bytes += stored->pub.key.n + stored->pub.value.n;
    if (o != NULL) {
        owner_insert_row(o, stored);
    } else {
        t->shared_count++;
        t->hash += gossip_table_shared_hash(&stored->pub);
        emit_row_effect(out, GOSSIP_OUT_SHARED, &stored->pub, stored->pub.is_tombstone);
    }
    if (is_visible(stored))
        emit_row_effect(out, GOSSIP_OUT_ROW, &stored->pub, false);
    else if (was_visible)
        emit_row_effect(out, GOSSIP_OUT_ROW, &old->pub, true);
    return stored;
}

/* Removes all rows of the owner, and reports the visible ones as removed. */
static void owner_clear(struct gossip_table *t, struct table_owner *o, struct gossip_out *out)
{
    for (size_t i = t->count; i-- > 0;) {
        if (t->row[i]->owner != o)
            continue;
        if (is_visible(t->row[i]))
            emit_row_effect(out, GOSSIP_OUT_ROW, &t->row[i]->pub, true);
        row_drop(t, i);
    }
    t->hash -= gossip_table_owner_hash(o);
    o->upto = o->out_of_order = o->tombstone_floor = 0;
    t->hash += gossip_table_owner_hash(o);
}

/* Returns the owner with this epoch; a newer epoch removes its former rows. NULL: the epoch is old,
 * or there are too many owners. */
static struct table_owner *owner_ensure(struct gossip_table *t, const struct uuid *uuid,
                                        uint64_t epoch, struct gossip_out *out)
{
    struct table_owner *o = gossip_table_owner_find(t, uuid);
    if (o == NULL)
        return t->owners.count < GOSSIP_MEMBER_MAX ? owner_new(t, uuid, epoch) : NULL;
    if (epoch < o->epoch)
        return NULL;
    if (epoch > o->epoch) {
        owner_clear(t, o, out);
        t->hash -= gossip_table_owner_hash(o);
        o->is_visible = false;
        o->epoch = epoch;
        t->hash += gossip_table_owner_hash(o);
    }
    return o;
}

void gossip_table_init(struct gossip_table *t, const struct uuid *self, uint64_t epoch)
{
    *t = (struct gossip_table){.self = *self};
    list_init(&t->trash);
    owner_new(t, self, epoch)->is_visible = true;
}

void gossip_table_free_removed(struct gossip_table *t)
{
    for (struct list *it; (it = list_pop_front(&t->trash)) != NULL;)
        mem_free(container_of(it, struct table_row, by_seq));
}

void gossip_table_deinit(struct gossip_table *t)
{
    gossip_table_free_removed(t);
    for (size_t i = 0; i < t->count; i++)
        mem_free(t->row[i]);
    mem_free(t->row);
    size_t at = 0;
    for (struct table_owner *o; (o = map_next(&t->owners, &at)) != NULL;)
        mem_free(o);
    map_deinit(&t->owners);
}

static int check_size(const struct gossip_row *r)
{
    bool bad = r->key.n == 0 || r->key.n > GOSSIP_KEY_MAX || r->value.n > GOSSIP_VALUE_MAX;
    return bad ? GOSSIP_TABLE_E_TOO_LONG : 0;
}

/* Compares two writes of a shared row; the greater one wins. */
static int shared_cmp(const struct gossip_row *a, const struct gossip_row *b)
{
    if (a->version != b->version)
        return a->version < b->version ? -1 : 1;
    return uuid_cmp(&a->owner, &b->owner);
}

/* Stores a shared row if it is newer than the known one: the last writer wins. */
static int shared_apply(struct gossip_table *t, const struct gossip_row *r, usec_t now,
                        struct gossip_out *out)
{
    size_t at;
    const struct table_row *old = row_find(t, r->space, r->key, NULL, &at);
    if (old != NULL && shared_cmp(&old->pub, r) >= 0)
        return GOSSIP_TABLE_E_STALE;
    if (old == NULL && t->shared_count >= GOSSIP_SHARED_ROWS_MAX)
        return GOSSIP_TABLE_E_FULL;
    (void)row_put(t, r, NULL, now, out);
    return 0;
}

/* Stores a write of this node. A shared row gets a version above the one that it replaces, an owner
 * row the next seq. A write that changes nothing is skipped. */
int gossip_table_write(struct gossip_table *t, const struct gossip_row *r, usec_t now,
                       struct gossip_out *out, const struct gossip_row **out_row)
{
    size_t at;
    int e = check_size(r);
    *out_row = NULL;
    if (e != 0)
        return e;
    struct table_row *old = row_find(t, r->space, r->key, &t->self, &at);
    bool is_shared = r->space >= GOSSIP_SPACE_SHARED;
    if (old == NULL ? r->is_tombstone
                    : old->pub.is_tombstone == r->is_tombstone && str_eq(old->pub.value, r->value))
        return 0;
    struct gossip_row row = *r;
    row.owner = t->self;
    if (is_shared) {
        if (old == NULL && t->shared_count >= GOSSIP_SHARED_ROWS_MAX)
            return GOSSIP_TABLE_E_FULL;
        if (old != NULL && row.version <= old->pub.version)
            row.version = old->pub.version + 1;
        row.epoch = row.seq = row.replaces = 0;
        *out_row = &row_put(t, &row, NULL, now, out)->pub;
        return 0;
    }
    struct table_owner *self = gossip_table_owner_find(t, &t->self);
    if (old == NULL && self->count >= GOSSIP_OWNER_ROWS_MAX)
        return GOSSIP_TABLE_E_FULL;
    row.epoch = self->epoch;
    row.seq = self->upto + 1;
    row.replaces = old != NULL ? old->pub.seq : 0;
    *out_row = &row_put(t, &row, self, now, out)->pub;
    owner_mark_known(t, self, row.seq);
    return 0;
}

/* Tells whether the owner has a row with this seq. Searches from the end, because new rows are
 * there. */
static bool has_seq(const struct table_owner *o, uint64_t seq)
{
    const struct list *at = o->by_seq.prev;
    while (at != &o->by_seq && container_of(at, struct table_row, by_seq)->pub.seq > seq)
        at = at->prev;
    return at != &o->by_seq && container_of(at, struct table_row, by_seq)->pub.seq == seq;
}

/* Merges a row of another node. Owner rows are marked with the number of the current delta, so that
 * gossip_table_delta_end can tell which rows the delta contained. */
int gossip_table_apply(struct gossip_table *t, const struct gossip_row *r, usec_t now,
                       struct gossip_out *out)
{
    size_t at;
    int e = check_size(r);
    if (e != 0)
        return e;
    if (r->space >= GOSSIP_SPACE_SHARED)
        return shared_apply(t, r, now, out);
    if (uuid_eq(&r->owner, &t->self))
        return GOSSIP_TABLE_E_STALE; /* this node knows its own rows best */
    struct table_owner *o = owner_ensure(t, &r->owner, r->epoch, out);
    if (o == NULL)
        return GOSSIP_TABLE_E_STALE;
    struct table_row *old = row_find(t, r->space, r->key, &r->owner, &at);
    if (old != NULL && old->pub.seq >= r->seq) {
        old->delta = t->delta;
        owner_mark_known(t, o, r->seq);
        return GOSSIP_TABLE_E_STALE;
    }
    if (old == NULL && r->seq <= o->upto)
        return GOSSIP_TABLE_E_STALE; /* the row was deleted, and its tombstone is forgotten */
    if (has_seq(o, r->seq))
        /* an owner uses each number only once, so one of the two rows is forged */
        return GOSSIP_TABLE_E_STALE;
    if (old == NULL && o->count >= GOSSIP_OWNER_ROWS_MAX)
        return GOSSIP_TABLE_E_FULL;
    row_put(t, r, o, now, out)->delta = t->delta;
    owner_mark_known(t, o, r->replaces);
    owner_mark_known(t, o, r->seq);
    return 0;
}

/* Shows the rows of an owner when its epoch becomes live and hides them when it ends, with an
 * effect for each row. */
void gossip_table_set_visible(struct gossip_table *t, const struct uuid *uuid, uint64_t epoch,
                              bool visible, struct gossip_out *out)
{
    struct table_owner *o =
        visible ? owner_ensure(t, uuid, epoch, out) : gossip_table_owner_find(t, uuid);
    if (o == NULL || o->epoch != epoch || o->is_visible == visible)
        return;
    t->hash -= gossip_table_owner_hash(o);
    o->is_visible = visible;
    t->hash += gossip_table_owner_hash(o);
    list_each_item (r, &o->by_seq, struct table_row, by_seq)
        if (!r->pub.is_tombstone)
            emit_row_effect(out, GOSSIP_OUT_ROW, &r->pub, !visible);
}

void gossip_table_forget(struct gossip_table *t, const struct uuid *uuid, struct gossip_out *out)
{
    struct table_owner *o = gossip_table_owner_find(t, uuid);
    if (o == NULL)
        return;
    owner_clear(t, o, out);
    t->hash -= gossip_table_owner_hash(o);
    must(map_del(&t->owners, uuid_hash(uuid), o));
    mem_free(o);
}

bool gossip_table_delta_begin(struct gossip_table *t, const struct uuid *uuid, uint64_t epoch,
                              uint64_t after, struct gossip_out *out)
{
    if (uuid_eq(uuid, &t->self))
        return false;
    struct table_owner *o = owner_ensure(t, uuid, epoch, out);
    t->delta++;
    return o != NULL && after <= o->upto;
}

/* Marks the interval as known. With d->reset, first removes the rows that the delta did not
 * contain: they were deleted, and the sender no longer has their tombstones. */
void gossip_table_delta_end(struct gossip_table *t, const struct table_delta *d,
                            struct gossip_out *out)
{
    struct table_owner *o = gossip_table_owner_find(t, d->uuid);
    must(o != NULL);
    for (size_t i = t->count; d->reset && i-- > 0;) {
        struct table_row *r = t->row[i];
        if (r->owner != o || r->pub.seq <= d->after || r->pub.seq > d->upto || r->delta == t->delta)
            continue;
        if (is_visible(r))
            emit_row_effect(out, GOSSIP_OUT_ROW, &r->pub, true);
        row_drop(t, i);
    }
    /* our own tombstones are incomplete now, so others cannot get these deletions from us either */
    if (d->reset && d->floor > o->tombstone_floor)
        o->tombstone_floor = d->floor;
    owner_mark_known_upto(t, o, d->upto);
}

/* Removes old tombstones. `now` is the monotonic clock, `time` the time of the cluster. */
void gossip_table_expire(struct gossip_table *t, usec_t now, usec_t time)
{
    for (size_t i = t->count; i-- > 0;) {
        struct table_row *r = t->row[i];
        if (!r->pub.is_tombstone)
            continue;
        if (r->owner == NULL) {
            if (usec_add(hlc_ms(r->pub.version) * USEC_MSEC, SHARED_TOMBSTONE_KEEP) < time)
                row_drop(t, i);
        } else if (r->since + TOMBSTONE_KEEP < now && r->pub.seq <= r->owner->upto) {
            if (r->pub.seq > r->owner->tombstone_floor)
                r->owner->tombstone_floor = r->pub.seq;
            row_drop(t, i);
        }
    }
}
