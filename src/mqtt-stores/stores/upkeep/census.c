/* Measures what each tenant stores on this node, and shares it with the other nodes.
 *
 * Each loop sums up its replicas. Loop 0 adds these sums, and announces the largest tenants in a gossip
 * row. For each tenant, the node on which it has most counts. A sum over the leaders would count a range
 * twice while its leader changes, and drop messages for that reason.
 *
 * A second row has the memory that this node has left for stored state. Both rows are written only
 * after a noticeable change, so an idle cluster is quiet.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/upkeep/census_priv.h"

#include <stdlib.h>

#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "codec/cursor.h"
#include "retain/retain.h"
#include "stores/core/stores_priv.h"

#define TENANTS_KEY "tenants.stored" /* for each tenant: its id, and its footprint as varints */
#define MEMORY_KEY "memory.room"     /* a varint */
#define ANNOUNCED_MAX 1024u          /* tenants; the row then has less than 50 KB */
#define NOTICEABLE_DIVISOR 64u
#define NOTICEABLE_BYTES_MIN 65536u

/* Entries in any order, perhaps several for a tenant. */
struct tally {
    struct stores_footprint_entry *entry;
    size_t count, cap;
};

static void tally_add(struct tally *t, uint64_t id, struct stores_footprint value)
{
    t->entry = mem_grow(t->entry, &t->cap, t->count + 1, sizeof *t->entry);
    t->entry[t->count++] = (struct stores_footprint_entry){id, value};
}

static void tally_add_table(struct tally *t, const struct stores_footprint_table *table)
{
    for (size_t i = 0; table != NULL && i < table->count; i++)
        tally_add(t, table->entry[i].id, table->entry[i].value);
}

static int compare_ids(const void *a, const void *b)
{
    const struct stores_footprint_entry *x = a, *y = b;
    return (x->id > y->id) - (x->id < y->id);
}

static uint64_t sum_of(uint64_t a, uint64_t b)
{
    return a + b;
}

/* Returns a table with one entry for each tenant. */
static struct stores_footprint_table *tally_take(struct tally *t,
                                                 uint64_t (*join)(uint64_t a, uint64_t b))
{
    struct stores_footprint_table *table = mem_new(sizeof *table + t->count * sizeof *t->entry);
    if (t->count > 1)
        qsort(t->entry, t->count, sizeof *t->entry, compare_ids);

    for (size_t i = 0; i < t->count; i++) {
        if (i == 0 || t->entry[i].id != t->entry[i - 1].id)
            table->entry[table->count++].id = t->entry[i].id;

        struct stores_footprint *to = &table->entry[table->count - 1].value;
        to->disk_bytes = join(to->disk_bytes, t->entry[i].value.disk_bytes);
        to->group_bytes = join(to->group_bytes, t->entry[i].value.group_bytes);
        to->memory_bytes = join(to->memory_bytes, t->entry[i].value.memory_bytes);
        to->name_bytes = join(to->name_bytes, t->entry[i].value.name_bytes);
        to->overdrawn_bytes = join(to->overdrawn_bytes, t->entry[i].value.overdrawn_bytes);
    }
    for (size_t i = 0; i < table->count; i++)
        table->name_bytes += table->entry[i].value.name_bytes;

    mem_free(t->entry);
    *t = (struct tally){0};
    return table;
}

static void table_free(void *table)
{
    mem_free(table);
}

/* Takes the table, and lets all loops see it. Returns whether it differs from the former one. */
static bool publish(struct net_loop *loop, struct stores_footprint_table *_Atomic *place,
                    struct stores_footprint_table *table)
{
    struct stores_footprint_table *old = atomic_load_explicit(place, memory_order_relaxed);
    if (old != NULL && old->count == table->count &&
        memcmp(old->entry, table->entry, table->count * sizeof *table->entry) == 0) {
        mem_free(table);
        return false;
    }

    atomic_store_explicit(place, table, memory_order_release);
    if (old != NULL)
        net_loop_free_later(loop, old, table_free);
    return true;
}

/* ---- each loop ---- */

static struct stores_footprint footprint_of(const struct inbox_footprint *f)
{
    return (struct stores_footprint){
        .disk_bytes = f->disk_bytes,
        .group_bytes = f->group_bytes,
        .memory_bytes = f->memory_bytes + f->name_bytes + f->exchange_bytes,
        .name_bytes = f->name_bytes,
        .overdrawn_bytes = f->overdrawn_bytes,
    };
}

bool stores_census_take(struct stores_client *c)
{
    struct tally tally = {0};
    struct str tenant;
    list_each_item (replica, &c->disk.replicas, const struct stores_replica, link) {
        struct inbox_footprint f;
        for (size_t at = 0; inbox_machine_footprint_next(replica->machine, &at, &tenant, &f);)
            tally_add(&tally, stores_footprint_id(tenant), footprint_of(&f));
    }

    list_each_item (replica, &c->census.retain_replicas, const struct stores_replica, link) {
        struct stores_footprint f = {0};
        for (size_t at = 0;
             retain_machine_memory_next(replica->machine, &at, &tenant, &f.memory_bytes);)
            tally_add(&tally, stores_footprint_id(tenant), f);
    }

    bool is_changed = publish(c->net, &c->census.table, tally_take(&tally, sum_of));
    c->census.counted_name_bytes = c->stores->footprints.admitted_name_bytes;
    return is_changed;
}

void stores_census_on_retain_ready(void *arg, const struct kv_range_view *r, bool is_ready)
{
    struct stores *s = arg;
    struct list *replicas = &s->client[r->loop].census.retain_replicas;
    (void)stores_replica_remove(replicas, r);
    if (is_ready)
        stores_replica_add(replicas, r);
}

void stores_replica_add(struct list *replicas, const struct kv_range_view *r)
{
    struct stores_replica *replica = mem_new(sizeof *replica);
    replica->id = r->id;
    replica->machine = r->machine;
    list_push_back(replicas, &replica->link);
}

const void *stores_replica_remove(struct list *replicas, const struct kv_range_view *r)
{
    const void *machine = NULL;
    list_each_item (replica, replicas, struct stores_replica, link) {
        if (replica->id.epoch != r->id.epoch || replica->id.id != r->id.id)
            continue;
        machine = replica->machine;
        list_del(&replica->link);
        mem_free(replica);
    }
    return machine;
}

void stores_census_init(struct stores_client *c)
{
    struct stores_footprints *all = &c->stores->footprints;
    all->own_room = all->others_room = all->announced_room = UINT64_MAX;
    list_init(&c->census.retain_replicas);
}

void stores_census_deinit(struct stores_client *c)
{
    list_pop_each (replica, &c->census.retain_replicas, struct stores_replica, link)
        mem_free(replica);
    mem_free(c->census.table);
    if (c->loop == 0) {
        mem_free(c->stores->footprints.table);
        mem_free(c->stores->footprints.announced);
    }
}

/* ---- loop 0: the tenants ---- */

static bool differs_noticeably(uint64_t a, uint64_t b)
{
    uint64_t high = usec_max(a, b);
    return high - usec_min(a, b) > usec_max(NOTICEABLE_BYTES_MIN, high / NOTICEABLE_DIVISOR);
}

/* Tells whether a tenant of `a` has noticeably other numbers in `b`. */
static bool has_change(const struct stores_footprint_table *a,
                       const struct stores_footprint_table *b)
{
    for (size_t i = 0; a != NULL && i < a->count; i++) {
        struct stores_footprint x = a->entry[i].value, y = stores_footprint_find(b, a->entry[i].id);
        if (differs_noticeably(x.disk_bytes, y.disk_bytes) ||
            differs_noticeably(x.group_bytes, y.group_bytes) ||
            differs_noticeably(x.memory_bytes, y.memory_bytes) ||
            differs_noticeably(x.name_bytes, y.name_bytes) ||
            differs_noticeably(x.overdrawn_bytes, y.overdrawn_bytes))
            return true;
    }
    return false;
}

static uint64_t size_of(const struct stores_footprint_entry *e)
{
    return e->value.disk_bytes + e->value.memory_bytes;
}

static int compare_largest_first(const void *a, const void *b)
{
    return (size_of(a) < size_of(b)) - (size_of(a) > size_of(b));
}

static void tenants_announce(struct cluster_view *view, const struct stores_footprint_table *own)
{
    struct tally ranked = {0};
    tally_add_table(&ranked, own);
    if (ranked.count > 1)
        qsort(ranked.entry, ranked.count, sizeof *ranked.entry, compare_largest_first);

    struct buf value = {0};
    for (size_t i = 0; i < ranked.count && i < ANNOUNCED_MAX; i++) {
        const struct stores_footprint_entry *e = &ranked.entry[i];
        if (size_of(e) <= NOTICEABLE_BYTES_MIN)
            break;
        buf_put_u64(&value, e->id);
        buf_put_varint(&value, e->value.disk_bytes);
        buf_put_varint(&value, e->value.group_bytes);
        buf_put_varint(&value, e->value.memory_bytes);
        buf_put_varint(&value, e->value.name_bytes);
        buf_put_varint(&value, e->value.overdrawn_bytes);
    }

    must(cluster_row_put(view, CLUSTER_SPACE_NODE, STR(TENANTS_KEY), buf_str(&value)));
    buf_deinit(&value);
    mem_free(ranked.entry);
}

static void tally_add_row(struct tally *t, struct str value)
{
    for (struct codec_cursor in = codec_cursor_of(value); codec_cursor_left(&in) > 0;) {
        uint64_t id = codec_cursor_u64(&in);
        struct stores_footprint f;
        f.disk_bytes = codec_cursor_varint(&in);
        f.group_bytes = codec_cursor_varint(&in);
        f.memory_bytes = codec_cursor_varint(&in);
        f.name_bytes = codec_cursor_varint(&in);
        f.overdrawn_bytes = codec_cursor_varint(&in);
        if (in.bad)
            return;
        tally_add(t, id, f);
    }
}

static void tenants_share(struct stores *s, struct cluster_view *view)
{
    struct stores_footprints *all = &s->footprints;
    struct tally tally = {0};
    uint64_t counted =
        UINT64_MAX; /* the sums of another loop may be a second older than this call */
    for (unsigned i = 0; i < s->conf.loop_count; i++) {
        const struct stores_census_loop *census = &s->client[i].census;
        counted = usec_min(counted, census->counted_name_bytes);
        tally_add_table(&tally, atomic_load_explicit(&census->table, memory_order_acquire));
    }
    struct stores_footprint_table *own = tally_take(&tally, sum_of);

    const struct cluster_row *row;
    tally_add_table(&tally, own);
    for (size_t at = 0;
         view != NULL && (row = cluster_row_next(view, CLUSTER_SPACE_NODE, STR(TENANTS_KEY), &at));)
        if (!uuid_eq(&row->owner, &s->conf.node))
            tally_add_row(&tally, row->value);
    (void)publish(s->conf.loop[0], &all->table, tally_take(&tally, usec_max));
    all->counted_name_bytes = counted;

    if (view != NULL && (has_change(own, all->announced) || has_change(all->announced, own))) {
        tenants_announce(view, own);
        mem_free(all->announced);
        all->announced = own;
    } else {
        mem_free(own);
    }
}

/* ---- loop 0: the memory ---- */

static void memory_share(struct stores *s, struct cluster_view *view)
{
    uint64_t room = stores_footprint_own_room(&s->client[0]);
    if (view != NULL && room != s->footprints.announced_room) {
        struct buf value = {0};
        buf_put_varint(&value, room);
        must(cluster_row_put(view, CLUSTER_SPACE_NODE, STR(MEMORY_KEY), buf_str(&value)));
        buf_deinit(&value);
    }
    s->footprints.announced_room = room;

    uint64_t least = UINT64_MAX;
    const struct cluster_row *row;
    for (size_t at = 0; view != NULL &&
                        (row = cluster_row_next(view, CLUSTER_SPACE_NODE, STR(MEMORY_KEY), &at));) {
        struct codec_cursor in = codec_cursor_of(row->value);
        uint64_t other = codec_cursor_varint(&in);
        if (!in.bad && !uuid_eq(&row->owner, &s->conf.node) &&
            !cluster_is_spare_arbiter(view, &row->owner))
            least = usec_min(least, other);
    }
    atomic_store_explicit(&s->footprints.others_room, least, memory_order_relaxed);
}

void stores_census_share(struct stores *s)
{
    struct cluster_view *view = s->conf.cluster_view != NULL ? s->conf.cluster_view[0] : NULL;
    tenants_share(s, view);
    memory_share(s, view);
}
