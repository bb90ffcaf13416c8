/* Measures what the queues use of the disk budget, and shares it with the other nodes.
 *
 * Each loop sums up its replicas. Loop 0 adds these sums, announces them in a gossip row, and
 * derives from the rows of all live nodes the limits that each insert carries.
 *
 * 1. The row is written only if the free part has changed noticeably, so an idle cluster is quiet.
 * 2. The less is free, the smaller is a noticeable change.
 * 3. The queues also leave the reserve of each disk free. Other files and the Raft log change that limit
 *    at any moment, so it refuses messages and never drops them.
 * 4. Other files may fill the disk of one node. The quorum continues without it.
 * 5. Kept messages do not count as used. The leaders delete them while they do not fit into the rest.
 * 6. Splits and moves leave a part of the budget free. If copies fill it later, it refuses messages too.
 * 7. An arbiter has no budget. Its free space counts only while it stands in for a server.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/disk_budget.h"

#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "codec/cursor.h"
#include "kv/disk.h"
#include "stores/upkeep/census_priv.h"
#include "stores/upkeep/disk_budget_priv.h"
#include "stores/upkeep/orphan_priv.h"
#include "stores/core/stores_priv.h"

#define ROW_KEY "queues.disk" /* the value has the fields of stores_disk_report as varints */
#define OVERDRAFT_DIVISOR 4u  /* of the budget, for all small tenants together */
#define IDLE_USEC USEC_SEC
#define BUSY_USEC (250 * USEC_MSEC) /* while the queues grow or shrink */
#define NOTICEABLE_DIVISOR 32u      /* of the free part */
#define NOTICEABLE_BYTES_MIN 4096u
#define NOTICEABLE_ROOM_MIN (1u << 20)
#define SHORT_ROOM (512u << 20)     /* a burst takes less between two reports */
#define KEPT_ROOM_DIVISOR 8u        /* kept messages go before free space stops a queue */
#define MESSAGE_ROOM_DIVISOR 4u     /* of the budget, which copies leave free */
#define COPIES_USEC (10 * USEC_SEC) /* a merged range has deleted its second copies by then */
#define QUORUM_NODES 3u
#define SAMPLE_USEC (5 * USEC_SEC)

static uint64_t bytes_left(uint64_t max, uint64_t used)
{
    return max > used ? max - used : 0;
}

/* ---- loop 0 ---- */

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t distance(uint64_t a, uint64_t b)
{
    return bytes_left(a, b) + bytes_left(b, a);
}

static uint64_t budget_left(const struct stores_disk_report *r)
{
    return r->max_bytes != 0 ? bytes_left(r->max_bytes, r->used_bytes) : UINT64_MAX;
}

static uint64_t copy_room_of(const struct stores_disk_report *r)
{
    uint64_t left = smaller(budget_left(r), r->room);
    if (left == UINT64_MAX)
        return left;
    return bytes_left(left, (r->used_bytes + left) / MESSAGE_ROOM_DIVISOR);
}

static bool has_changed_noticeably(const struct stores_disk_report *now,
                                   const struct stores_disk_report *old)
{
    uint64_t use_change = distance(now->used_bytes, old->used_bytes);
    return now->max_bytes != old->max_bytes || now->is_exhausted != old->is_exhausted ||
           now->keeps_too_much != old->keeps_too_much || (now->room == 0) != (old->room == 0) ||
           distance(now->room, old->room) > NOTICEABLE_ROOM_MIN + now->room / NOTICEABLE_DIVISOR ||
           (use_change >= NOTICEABLE_BYTES_MIN &&
            use_change > smaller(budget_left(now), now->room) / NOTICEABLE_DIVISOR);
}

static void announce(struct stores_disk_budget *b, struct cluster_view *view)
{
    struct buf value = {0};
    b->announced = b->own;
    buf_put_varint(&value, b->own.max_bytes);
    buf_put_varint(&value, b->own.used_bytes);
    buf_put_varint(&value, b->own.room);
    buf_put_varint(&value, b->own.is_exhausted);
    buf_put_varint(&value, b->own.keeps_too_much);
    must(cluster_row_put(view, CLUSTER_SPACE_NODE, STR(ROW_KEY), buf_str(&value)));
    buf_deinit(&value);
}

static bool report_decode(struct str value, struct stores_disk_report *out)
{
    struct codec_cursor in = codec_cursor_of(value);
    out->max_bytes = codec_cursor_varint(&in);
    out->used_bytes = codec_cursor_varint(&in);
    out->room = codec_cursor_varint(&in);
    out->is_exhausted = codec_cursor_varint(&in) != 0;
    out->keeps_too_much = codec_cursor_varint(&in) != 0;
    return !in.bad;
}

/* The smallest limits and the largest use of the live nodes. */
struct tightest {
    uint64_t max, left, room, used;
    unsigned node_count, exhausted_count;
    bool must_trim;
};

static void tightest_add(struct tightest *t, const struct stores_disk_report *r)
{
    t->max = r->max_bytes != 0 ? smaller(t->max, r->max_bytes) : t->max;
    t->left = smaller(t->left, budget_left(r));
    t->room = r->is_exhausted ? t->room : smaller(t->room, r->room);
    t->used = r->used_bytes > t->used ? r->used_bytes : t->used;
    t->must_trim |= r->keeps_too_much;
    t->node_count++;
    t->exhausted_count += r->is_exhausted;
}

/* The small budget of an arbiter would drop the messages of absent clients just when a server fails. */
static void tightest_add_node(struct tightest *t, const struct cluster_view *view,
                              const struct uuid *node, struct stores_disk_report report)
{
    if (cluster_member_has_flag(view, node, CLUSTER_FLAG_ARBITER)) {
        report.max_bytes = 0;
        report.keeps_too_much = false;
    }
    if (cluster_is_spare_arbiter(view, node))
        report.room = UINT64_MAX;
    tightest_add(t, &report);
}

/* A message for a fleet is stored in each range, so earlier splits multiply a backlog until the ranges
 * have merged. Meanwhile a full budget must not drop the messages of absent clients. */
static bool is_short_by_copies(struct stores *s, const struct tightest *t)
{
    if (t->left >= t->used)
        return false;

    usec_t now = net_loop_now(s->conf.loop[0]);
    if (kv_disk_has_surplus_copies(s->store[STORES_TABLE_INBOX], /*loop=*/0))
        s->disk.copies_until = now + COPIES_USEC;
    return now < s->disk.copies_until;
}

/* How far the large tenants are beyond the budget does not count: each connected client may pass it by a
 * little, and a tenant can have thousands that do not read. */
static bool may_overdraw(const struct stores *s, const struct tightest *t)
{
    const struct stores_footprint_table *tenants = s->footprints.table;
    uint64_t small_max = t->max / INBOX_SMALL_TENANT_DIVISOR, small_sum = 0;
    for (size_t i = 0; tenants != NULL && i < tenants->count; i++) {
        uint64_t bytes = tenants->entry[i].value.disk_bytes;
        if (bytes <= 2 * small_max) /* one that has used its overdraft still counts */
            small_sum += bytes;
    }

    uint64_t excess = smaller(small_sum, bytes_left(t->used, t->max));
    return t->room > small_max && excess + small_max < t->max / OVERDRAFT_DIVISOR;
}

static void limits_update(struct stores *s, const struct cluster_view *view)
{
    const struct cluster_row *row;
    struct tightest t = {.max = UINT64_MAX, .left = UINT64_MAX, .room = UINT64_MAX};
    tightest_add_node(&t, view, &s->conf.node, s->disk.own);
    for (size_t at = 0;
         view != NULL && (row = cluster_row_next(view, CLUSTER_SPACE_NODE, STR(ROW_KEY), &at));) {
        struct stores_disk_report report;
        if (report_decode(row->value, &report) && !uuid_eq(&row->owner, &s->conf.node))
            tightest_add_node(&t, view, &row->owner, report);
    }
    if (t.exhausted_count > (t.node_count >= QUORUM_NODES ? 1u : 0u))
        t.room = 0;
    /* The limit for one range holds between two reports too. It is never 0, which means none. */
    uint64_t max = t.room < t.left ? smaller(t.max, t.used + t.room + 1) : t.max;
    bool is_space_short = t.room <= t.left && t.room < t.used / INBOX_DISK_FACTOR + SHORT_ROOM;
    s->disk.is_short = is_short_by_copies(s, &t) || is_space_short;
    s->disk.is_at_reserve = t.room == 0;
    s->disk.must_trim = t.must_trim;
    s->disk_free = smaller(t.left, t.room);
    s->may_overdraw = may_overdraw(s, &t);
    s->disk_max = max != UINT64_MAX ? max : 0;
}

static void measure_room(struct stores *s)
{
    struct kv_room room = kv_disk_room(s->conf.kv);
    s->disk.own.room = room.for_data;
    s->disk.own.is_exhausted = room.for_copies == 0;
    s->disk.copy_room = copy_room_of(&s->disk.own);
    uint64_t kept = s->disk.kept_bytes, left = budget_left(&s->disk.own);
    bool is_near_reserve = room.for_data < (s->disk.own.used_bytes + kept) / KEPT_ROOM_DIVISOR;
    s->disk.own.keeps_too_much = kept > left || (kept > 0 && is_near_reserve);
    kv_disk_log_budget_set(s->conf.kv, bytes_left(left, kept));
}

static void budget_update(struct stores *s)
{
    struct cluster_view *view = s->conf.cluster_view != NULL ? s->conf.cluster_view[0] : NULL;
    s->disk.own.used_bytes = s->disk.kept_bytes = 0;
    s->disk.grown_bytes = 0;
    for (unsigned i = 0; i < s->conf.loop_count; i++) {
        const struct stores_disk_loop *l = &s->client[i].disk;
        s->disk.own.used_bytes += atomic_load_explicit(&l->used_bytes, memory_order_relaxed);
        s->disk.kept_bytes += atomic_load_explicit(&l->kept_bytes, memory_order_relaxed);
        s->disk.grown_bytes += atomic_load_explicit(&l->grown_bytes, memory_order_relaxed);
    }
    measure_room(s);
    if (view != NULL && has_changed_noticeably(&s->disk.own, &s->disk.announced))
        announce(&s->disk, view);
    limits_update(s, view);
}

static void sample_take(struct stores *s, usec_t now)
{
    struct stores_disk_budget *b = &s->disk;
    if (b->sample_count > 0 && usec_until(b->sample[b->sample_count - 1].at, now) < SAMPLE_USEC)
        return;
    if (b->sample_count == countof(b->sample))
        memmove(b->sample, b->sample + 1, --b->sample_count * sizeof *b->sample);
    b->sample[b->sample_count++] = (struct stores_disk_sample){now, b->grown_bytes};
}

void stores_disk_budget_set(struct stores *s, uint64_t max_bytes)
{
    s->disk.own.max_bytes = max_bytes;
    measure_room(s);
    limits_update(s, s->conf.cluster_view != NULL ? s->conf.cluster_view[0] : NULL);
}

struct stores_disk_usage stores_disk_usage_get(const struct stores *s)
{
    const struct stores_disk_budget *b = &s->disk;
    struct stores_disk_usage usage = {b->own.max_bytes, b->own.used_bytes, 0};
    if (b->own.room < budget_left(&b->own))
        usage.max_bytes = b->own.used_bytes + b->own.room;
    usec_t span = usec_until(b->sample[0].at, net_loop_now(s->conf.loop[0]));
    int64_t growth = b->grown_bytes - b->sample[0].grown_bytes;
    if (b->sample_count > 0 && span >= USEC_SEC && growth > 0)
        usage.bytes_per_sec = (uint64_t)growth * 1000 / (span / USEC_MSEC);
    return usage;
}

/* ---- each loop ---- */

static uint64_t all_bytes_of(const void *machine)
{
    return inbox_machine_disk_bytes(machine) + inbox_machine_key_bytes(machine);
}

static uint64_t used_by(const void *machine)
{
    return all_bytes_of(machine) - inbox_machine_kept_bytes(machine);
}

/* Returns whether the sums have changed. */
static bool measure(struct stores_client *c)
{
    uint64_t used = 0, all = 0;
    list_each_item (replica, &c->disk.replicas, const struct stores_replica, link) {
        used += used_by(replica->machine);
        all += all_bytes_of(replica->machine);
    }
    bool is_changed = atomic_exchange(&c->disk.kept_bytes, all - used) != all - used;
    atomic_store_explicit(&c->disk.grown_bytes, (int64_t)used - c->disk.loaded_bytes,
                          memory_order_relaxed);
    return atomic_exchange_explicit(&c->disk.used_bytes, used, memory_order_relaxed) != used ||
           is_changed;
}

static void on_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct stores *s = c->stores;
    if (s->is_stopping)
        return; /* kv has freed the machines */
    bool is_busy = measure(c);
    is_busy |= stores_census_take(c);
    if (c->loop == 0) {
        uint64_t free_before = atomic_load_explicit(&s->disk_free, memory_order_relaxed);
        budget_update(s);
        stores_census_share(s);
        sample_take(s, now);
        /* Other programs change the free space a little at all times. */
        is_busy |= distance(free_before, s->disk_free) > free_before / 1024;
        is_busy |= s->footprints.announced_room != UINT64_MAX;
    }
    if (s->disk.must_trim)
        stores_orphans_trim_kept(c);
    net_timer_set(c->net, &c->disk.timer, usec_add(now, is_busy ? BUSY_USEC : IDLE_USEC));
}

void stores_disk_budget_on_ready(void *arg, const struct kv_range_view *r, bool is_ready)
{
    struct stores *s = arg;
    struct stores_client *c = &s->client[r->loop];
    const void *former = stores_replica_remove(&c->disk.replicas, r);
    if (former != NULL)
        c->disk.loaded_bytes -= (int64_t)used_by(former);
    if (!is_ready)
        return;

    stores_replica_add(&c->disk.replicas, r);
    c->disk.loaded_bytes += (int64_t)used_by(r->machine);
}

uint64_t stores_disk_budget_copy_room(void *arg, unsigned loop, const struct uuid *node)
{
    const struct stores *s = arg;
    if (s->conf.cluster_view == NULL || uuid_eq(node, &s->conf.node))
        return s->disk.copy_room;

    struct stores_disk_report report;
    const struct cluster_row *row =
        cluster_row_find(s->conf.cluster_view[loop], CLUSTER_SPACE_NODE, STR(ROW_KEY), node);
    if (row == NULL || !report_decode(row->value, &report))
        return UINT64_MAX;
    return copy_room_of(&report);
}

void stores_disk_budget_init(struct stores_client *c)
{
    c->stores->disk.announced.room = UINT64_MAX; /* a node without a row has no limit */
    list_init(&c->disk.replicas);
    net_timer_init(&c->disk.timer, on_timer, c);
    net_timer_set(c->net, &c->disk.timer, net_loop_now(c->net));
}

void stores_disk_budget_deinit(struct stores_client *c)
{
    net_timer_del(c->net, &c->disk.timer);
    list_pop_each (replica, &c->disk.replicas, struct stores_replica, link)
        mem_free(replica);
}
