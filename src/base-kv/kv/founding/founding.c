/* Records the foundings of a cluster, chooses the one that this node serves, and deletes the
 * replicas of removed ones.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Two shared rows describe a founding. "founding/ID" has the epoch and the number of items of each
 * store; the leader of its anchor writes it. "founding-removed/ID" exists once the seal of the
 * anchor is final. Neither is ever deleted, so a node that returns late learns of the removal.
 *
 * 1. A node serves the founding of its own replicas, unless an older one has items. So the clients
 * of an empty founding never hide data, and all nodes act as one broker if both have data.
 * 2. The choice only routes calls. The seals alone keep a removal from losing data (removal.c). */
#include "base/hex.h"
#include "kv/founding/founding_priv.h"
#include "kv/replica/meta_priv.h"

#define PREFIX "founding/"
#define PREFIX_REMOVED "founding-removed/"
#define KEY_MAX 48

static_assert(KV_FOUNDING_STORE_MAX >= KV_STORE_MAX, "a founding has every store");

unsigned kv_founding_anchor_store(const struct kv *kv)
{
    unsigned i = 0;
    while (i < kv->store_count && !kv->store[i]->conf.ops->item_count)
        i++;
    return i;
}

uint64_t kv_founding_item_count(const struct kv_founding *f)
{
    uint64_t count = 0;
    for (unsigned i = 0; i < f->store_count; i++)
        count += f->store[i].item_count;
    return count;
}

static struct kv_client *client_of(const struct kv_loop *l, unsigned store)
{
    return l->kv->store[store]->home[l->index].client;
}

static bool has_route(const struct kv_loop *l, unsigned store, uint64_t epoch)
{
    const struct kv_route *r;
    for (size_t i = 0; (r = kv_client_route_at(client_of(l, store), i)); i++)
        if (r->id.epoch == epoch)
            return true;
    return false;
}

/* --- rows */

static struct str key_of(const char *prefix, uint64_t id, char out[KEY_MAX])
{
    snprintf(out, KEY_MAX, "%s%016llx", prefix, (unsigned long long)id);
    return str_of(out);
}

static struct kv_founding founding_of(const struct kv *kv, uint64_t id)
{
    struct kv_founding f = {.id = id, .store_count = kv->store_count};
    for (unsigned i = 0; i < kv->store_count; i++)
        f.store[i] = (struct kv_founding_store){
            .name = kv->store[i]->name, .has_items = kv->store[i]->conf.ops->item_count != NULL};
    return f;
}

static bool decode(const struct kv_loop *l, const struct cluster_row *row, struct kv_founding *out)
{
    struct codec_cursor c = codec_cursor_of(row->value);
    char key[KEY_MAX];
    uint64_t id;
    size_t skip = strlen(PREFIX);
    if (!hex_parse_u64(str_view(row->key.p + skip, row->key.n - skip), &id))
        return false;
    *out = founding_of(l->kv, id);
    out->is_counted = codec_cursor_varint(&c) != 0;
    while (!c.bad && codec_cursor_left(&c) > 0) {
        const struct kv_store *s = kv_store_of_name(l->kv, codec_cursor_sized(&c));
        uint64_t epoch = codec_cursor_varint(&c), item_count = codec_cursor_varint(&c);
        if (!s)
            continue; /* of a newer version */
        out->store[s->index].epoch = epoch;
        out->store[s->index].item_count = item_count;
    }
    out->is_removed = cluster_row_find(l->cluster_view, CLUSTER_SPACE_SETTING,
                                       key_of(PREFIX_REMOVED, id, key), NULL) != NULL;
    out->is_present = has_route(l, kv_founding_anchor_store(l->kv), id);
    out->is_served = id == atomic_load_explicit(&l->founding.served, memory_order_relaxed);
    return !c.bad;
}

/* Writes the row of a founding if it has changed. */
void kv_founding_put(struct kv_loop *l, const struct kv_founding *f)
{
    struct buf value = {0};
    char text[KEY_MAX];
    struct str key = key_of(PREFIX, f->id, text);
    buf_put_varint(&value, f->is_counted);
    for (unsigned i = 0; i < f->store_count; i++) {
        buf_put_sized(&value, str_of(f->store[i].name));
        buf_put_varint(&value, f->store[i].epoch);
        buf_put_varint(&value, f->is_counted ? f->store[i].item_count : 0);
    }
    const struct cluster_row *row =
        cluster_row_find(l->cluster_view, CLUSTER_SPACE_SETTING, key, NULL);
    if (!row || !str_eq(row->value, buf_str(&value)))
        must(cluster_row_put(l->cluster_view, CLUSTER_SPACE_SETTING, key, buf_str(&value)));
    buf_deinit(&value);
}

void kv_founding_put_removed(struct kv_loop *l, uint64_t id)
{
    char key[KEY_MAX];
    must(cluster_row_put(l->cluster_view, CLUSTER_SPACE_SETTING, key_of(PREFIX_REMOVED, id, key),
                         STR("1")));
}

static int compare_ids(const void *a, const void *b)
{
    const struct kv_founding *x = a, *y = b;
    return x->id < y->id ? -1 : x->id > y->id;
}

struct kv_foundings kv_foundings_read(const struct kv_loop *l)
{
    struct kv_foundings all = {0};
    const struct cluster_row *row;
    size_t at = 0, cap = 0;
    if (!l->cluster_view || kv_founding_anchor_store(l->kv) == l->kv->store_count)
        return all;
    while ((row = cluster_row_next(l->cluster_view, CLUSTER_SPACE_SETTING, STR(PREFIX), &at))) {
        all.at = mem_grow(all.at, &cap, all.count + 1, sizeof *all.at);
        all.count += decode(l, row, &all.at[all.count]);
    }
    if (all.count > 1)
        qsort(all.at, all.count, sizeof *all.at, compare_ids);
    return all;
}

const struct kv_founding *kv_foundings_find(const struct kv_foundings *all, uint64_t id)
{
    for (size_t i = 0; i < all->count; i++)
        if (all->at[i].id == id)
            return &all->at[i];
    return NULL;
}

struct kv_founding *kv_founding_list(const struct kv *kv, size_t *out_count)
{
    struct kv_foundings all = kv_foundings_read(&kv->loop[0]);
    *out_count = 0;
    for (size_t i = 0; i < all.count; i++)
        if (kv_founding_is_active(&all.at[i]))
            all.at[(*out_count)++] = all.at[i];
    return all.at;
}

/* The founding that has this epoch of a store, or NULL. One that is neither present nor removed
 * comes last: its other stores may belong to a newer anchor, after all replicas of its own were
 * lost. */
static const struct kv_founding *owner_of(const struct kv_foundings *all, unsigned store,
                                          uint64_t epoch)
{
    const struct kv_founding *absent = NULL;
    for (const struct kv_founding *f = all->at; f && f < all->at + all->count; f++) {
        if (f->store[store].epoch != epoch)
            continue;
        if (f->is_present || f->is_removed)
            return f;
        absent = f;
    }
    return absent;
}

/* --- the leader of an anchor */

/* The epoch that a founding has in a store: that of a replica here, or else the only one,
 * if there is no other founding. 0: unknown. */
static uint64_t find_epoch(const struct kv_loop *l, const struct kv_foundings *all, unsigned store,
                           uint64_t id)
{
    const struct kv_route *r;
    uint64_t epoch = 0;
    bool is_ambiguous = false;
    for (size_t i = 0; (r = kv_client_route_at(client_of(l, store), i)); i++) {
        const struct kv_founding *owner = owner_of(all, store, r->id.epoch);
        if (owner && (owner->is_present || owner->is_removed))
            continue;
        if (r->is_local)
            return r->id.epoch;
        is_ambiguous = is_ambiguous || (epoch != 0 && epoch != r->id.epoch);
        epoch = r->id.epoch;
    }
    /* Another founding may have a store that its row does not name yet. */
    for (size_t i = 0; (r = kv_client_route_at(client_of(l, kv_founding_anchor_store(l->kv)), i));
         i++)
        is_ambiguous = is_ambiguous || r->id.epoch != id;
    return is_ambiguous ? 0 : epoch;
}

/* Records the epochs of the stores. Returns false if the row had to change. */
static bool record(struct kv_loop *l, const struct kv_foundings *all, uint64_t id)
{
    const struct kv_founding *known = kv_foundings_find(all, id);
    struct kv_founding f = known ? *known : founding_of(l->kv, id);
    bool is_same = known != NULL;
    f.store[kv_founding_anchor_store(l->kv)].epoch = id;
    for (unsigned i = 0; i < f.store_count; i++) {
        uint64_t epoch = has_route(l, i, f.store[i].epoch) ? 0 : find_epoch(l, all, i, id);
        if (epoch == 0)
            continue;
        f.store[i].epoch = epoch;
        f.is_counted = is_same = false;
    }
    if (!is_same)
        kv_founding_put(l, &f);
    return is_same;
}

static void lead(struct kv_loop *l, const struct kv_foundings *all)
{
    unsigned store = kv_founding_anchor_store(l->kv);
    list_each_item (r, &l->replicas, struct kv_replica, link) {
        if (r->home->store->index != store || r->range_id.id != 0 || !r->is_leader_announced)
            continue;
        uint64_t id = r->range_id.epoch;
        /* A removal covers the stores that were recorded when it began. */
        bool is_fixed = l->founding.is_busy || r->range.seal.state != RANGE_SEAL_OPEN;
        if ((is_fixed && kv_foundings_find(all, id)) || record(l, all, id))
            kv_removal_run(r, all);
        return;
    }
    l->founding.renewed_at = 0;
    l->founding.unsealed = 0;
}

/* --- the founding that this node serves */

/* Sets *out to the active founding that has replicas here, or to NULL. Returns false if the
 * replicas belong to no recorded founding. */
static bool find_own(const struct kv_loop *l, const struct kv_foundings *all,
                     const struct kv_founding **out)
{
    const struct kv_route *r;
    for (unsigned store = 0; store < l->kv->store_count; store++)
        for (size_t i = 0; (r = kv_client_route_at(client_of(l, store), i)); i++) {
            if (!r->is_local)
                continue;
            *out = owner_of(all, store, r->id.epoch);
            if (!*out || kv_founding_is_active(*out))
                return *out != NULL;
        }
    *out = NULL;
    return true;
}

/* Rule 1. A node without replicas takes the oldest founding with items, or else the oldest. */
static const struct kv_founding *choose(const struct kv_foundings *all,
                                        const struct kv_founding *own)
{
    const struct kv_founding *oldest = NULL;
    for (const struct kv_founding *f = all->at; f && f < all->at + all->count; f++) {
        if (!kv_founding_is_active(f))
            continue;
        if (f == own || kv_founding_item_count(f) > 0)
            return f;
        oldest = oldest ? oldest : f;
    }
    return oldest;
}

/* 0: this node has no replica of the store. */
static uint64_t local_epoch(const struct kv_loop *l, unsigned store)
{
    const struct kv_route *r;
    for (size_t i = 0; (r = kv_client_route_at(client_of(l, store), i)); i++)
        if (r->is_local)
            return r->id.epoch;
    return 0;
}

static void serve(struct kv_loop *l, const struct kv_foundings *all)
{
    const struct kv_founding *own;
    bool is_recorded = find_own(l, all, &own);
    const struct kv_founding *f = is_recorded ? choose(all, own) : NULL;
    size_t present_count = 0;
    for (size_t i = 0; i < all->count; i++)
        present_count += all->at[i].is_present;
    for (unsigned i = 0; i < l->kv->store_count; i++) {
        uint64_t epoch = f ? f->store[i].epoch : 0;
        /* A new founding can meet an older one before its row is written. */
        if (!is_recorded)
            epoch = local_epoch(l, i);
        /* A store that was lost on all nodes is created again, with another epoch. */
        bool is_lost = present_count == 1 && !has_route(l, i, epoch);
        kv_client_epoch_set(client_of(l, i), is_lost ? 0 : epoch);
    }
    const struct kv_route *anchor =
        kv_client_route_of(client_of(l, kv_founding_anchor_store(l->kv)), STR(""));
    if (f || anchor)
        atomic_store_explicit(&l->founding.served, f ? f->id : anchor->id.epoch,
                              memory_order_relaxed);
}

uint64_t kv_founding_served(const struct kv *kv)
{
    uint64_t id = atomic_load_explicit(&kv->loop[0].founding.served, memory_order_relaxed);
    for (unsigned i = 1; i < kv->loop_count; i++)
        if (atomic_load_explicit(&kv->loop[i].founding.served, memory_order_relaxed) != id)
            return 0;
    return id;
}

bool kv_founding_accepts(const struct kv_home *h, uint64_t epoch)
{
    uint64_t served = kv_client_epoch_get(h->client);
    if (served != 0)
        return epoch == served;
    struct kv_foundings all = kv_foundings_read(h->loop);
    const struct kv_founding *owner = owner_of(&all, h->store->index, epoch);
    bool is_removed = owner && owner->is_removed;
    mem_free(all.at);
    return !is_removed;
}

/* --- removed foundings */

static void delete_replicas(struct kv_loop *l, const struct kv_founding *f)
{
    unsigned count = 0;
    list_each_item (r, &l->replicas, struct kv_replica, link)
        if (!r->life.is_closed && r->range_id.epoch == f->store[r->home->store->index].epoch) {
            kv_replica_delete_for_good(r);
            count++;
        }
    if (count > 0)
        log_line(l->kv->conf.log, LOG_LEVEL_NOTICE, "kv.founding.deleted",
                 "founding %016llx was removed: this node deletes %u of its replicas",
                 (unsigned long long)f->id, count);
}

/* A power loss can cost the row of a removal after the replicas of the anchor were deleted. Their
 * tombstones prove the removal, because a first range is never merged into another one. */
static bool has_deleted_anchor(const struct kv_loop *l, uint64_t id)
{
    const struct kv_store *s = l->kv->store[kv_founding_anchor_store(l->kv)];
    return kv_meta_has_tombstone(&s->home[l->index], kv_tag(s, (struct range_id){id, 0}),
                                 UINT64_MAX);
}

void kv_founding_upkeep(struct kv_loop *l)
{
    if (!l->cluster_view || kv_founding_anchor_store(l->kv) == l->kv->store_count)
        return;
    struct kv_foundings all = kv_foundings_read(l);
    serve(l, &all);
    for (size_t i = 0; i < all.count; i++)
        if (all.at[i].is_removed)
            delete_replicas(l, &all.at[i]);
        else if (has_deleted_anchor(l, all.at[i].id))
            kv_founding_put_removed(l, all.at[i].id);
    lead(l, &all);
    mem_free(all.at);
}
