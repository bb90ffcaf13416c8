/* Measures what the queues use of the disk budget, and shares it with the other nodes.
 *
 * Each loop sums up its replicas. Loop 0 adds these sums, announces them in a gossip row, and
 * derives from the rows of all live nodes the two numbers that each insert carries.
 *
 * 1. The row is written only if the free part has changed noticeably, so an idle cluster is quiet.
 * 2. The less is free, the smaller is a noticeable change.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/disk_budget.h"

#include "base/mem.h"
#include "cluster/cluster.h"
#include "codec/cursor.h"
#include "stores/stores_priv.h"

#define ROW_KEY "queues.disk" /* the value has two varints: budget and use */
#define IDLE_USEC USEC_SEC
#define BUSY_USEC (250 * USEC_MSEC) /* while the queues grow or shrink */
#define NOTICEABLE_DIVISOR 32u      /* of the free part */
#define NOTICEABLE_BYTES_MIN 4096u
#define SAMPLE_USEC (5 * USEC_SEC)

struct replica {
    struct list link;
    struct kv_range_id id;
    const void *machine;
};

static uint64_t bytes_left(uint64_t max, uint64_t used)
{
    return max > used ? max - used : 0;
}

/* ---- loop 0 ---- */

static bool has_changed_noticeably(const struct stores_disk_budget *b)
{
    uint64_t change =
        bytes_left(b->used_bytes, b->announced_used) + bytes_left(b->announced_used, b->used_bytes);
    return b->max_bytes != b->announced_max ||
           (b->max_bytes != 0 && change >= NOTICEABLE_BYTES_MIN &&
            change > bytes_left(b->max_bytes, b->used_bytes) / NOTICEABLE_DIVISOR);
}

static void announce(struct stores_disk_budget *b, struct cluster_view *view)
{
    struct buf value = {0};
    b->announced_max = b->max_bytes;
    b->announced_used = b->used_bytes;
    buf_put_varint(&value, b->max_bytes);
    buf_put_varint(&value, b->used_bytes);
    must(cluster_row_put(view, CLUSTER_SPACE_NODE, STR(ROW_KEY), buf_str(&value)));
    buf_deinit(&value);
}

/* Sets the smallest budget and the smallest free part of this node and the other live ones. */
static void limits_update(struct stores *s, const struct cluster_view *view)
{
    const struct cluster_row *row;
    uint64_t max = s->disk.max_bytes, left = bytes_left(max, s->disk.used_bytes);
    for (size_t at = 0;
         view != NULL && (row = cluster_row_next(view, CLUSTER_SPACE_NODE, STR(ROW_KEY), &at));) {
        struct codec_cursor in = codec_cursor_of(row->value);
        uint64_t its_max = codec_cursor_varint(&in);
        uint64_t its_left = bytes_left(its_max, codec_cursor_varint(&in));
        if (in.bad || its_max == 0 || uuid_eq(&row->owner, &s->conf.node))
            continue;
        left = max == 0 || its_left < left ? its_left : left;
        max = max == 0 || its_max < max ? its_max : max;
    }
    atomic_store_explicit(&s->disk_free, left, memory_order_relaxed);
    atomic_store_explicit(&s->disk_max, max, memory_order_relaxed);
}

static void budget_update(struct stores *s)
{
    struct cluster_view *view = s->conf.cluster_view != NULL ? s->conf.cluster_view[0] : NULL;
    s->disk.used_bytes = 0;
    s->disk.grown_bytes = 0;
    for (unsigned i = 0; i < s->conf.loop_count; i++) {
        const struct stores_disk_loop *l = &s->client[i].disk;
        s->disk.used_bytes += atomic_load_explicit(&l->used_bytes, memory_order_relaxed);
        s->disk.grown_bytes += atomic_load_explicit(&l->grown_bytes, memory_order_relaxed);
    }
    if (view != NULL && has_changed_noticeably(&s->disk))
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
    s->disk.max_bytes = max_bytes;
    limits_update(s, s->conf.cluster_view != NULL ? s->conf.cluster_view[0] : NULL);
}

struct stores_disk_usage stores_disk_usage_get(const struct stores *s)
{
    const struct stores_disk_budget *b = &s->disk;
    struct stores_disk_usage usage = {b->max_bytes, b->used_bytes, 0};
    usec_t span = usec_until(b->sample[0].at, net_loop_now(s->conf.loop[0]));
    int64_t growth = b->grown_bytes - b->sample[0].grown_bytes;
    if (b->sample_count > 0 && span >= USEC_SEC && growth > 0)
        usage.bytes_per_sec = (uint64_t)growth * 1000 / (span / USEC_MSEC);
    return usage;
}

/* ---- each loop ---- */

/* Returns whether the sum has changed. */
static bool measure(struct stores_client *c)
{
    uint64_t used = 0;
    list_each (&c->disk.replicas, it) {
        used += inbox_machine_disk_bytes(container_of(it, struct replica, link)->machine);
    }
    atomic_store_explicit(&c->disk.grown_bytes, (int64_t)used - c->disk.loaded_bytes,
                          memory_order_relaxed);
    return atomic_exchange_explicit(&c->disk.used_bytes, used, memory_order_relaxed) != used;
}

static void on_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct stores *s = c->stores;
    if (s->is_stopping)
        return; /* kv has freed the machines */
    bool is_busy = measure(c);
    if (c->loop == 0) {
        uint64_t free_before = atomic_load_explicit(&s->disk_free, memory_order_relaxed);
        budget_update(s);
        sample_take(s, now);
        is_busy |= free_before != atomic_load_explicit(&s->disk_free, memory_order_relaxed);
    }
    net_timer_set(c->net, &c->disk.timer, usec_add(now, is_busy ? BUSY_USEC : IDLE_USEC));
}

static void replica_free(struct replica *replica)
{
    list_del(&replica->link);
    mem_free(replica);
}

void stores_disk_budget_on_ready(void *arg, const struct kv_range_view *r, bool is_ready)
{
    struct stores *s = arg;
    struct stores_client *c = &s->client[r->loop];
    list_each_item (replica, &c->disk.replicas, struct replica, link) {
        if (replica->id.epoch != r->id.epoch || replica->id.id != r->id.id)
            continue;
        c->disk.loaded_bytes -= (int64_t)inbox_machine_disk_bytes(replica->machine);
        replica_free(replica);
    }
    if (!is_ready)
        return;
    struct replica *replica = mem_new(sizeof *replica);
    replica->id = r->id;
    replica->machine = r->machine;
    list_push_back(&c->disk.replicas, &replica->link);
    c->disk.loaded_bytes += (int64_t)inbox_machine_disk_bytes(r->machine);
}

void stores_disk_budget_init(struct stores_client *c)
{
    list_init(&c->disk.replicas);
    net_timer_init(&c->disk.timer, on_timer, c);
    net_timer_set(c->net, &c->disk.timer, net_loop_now(c->net));
}

void stores_disk_budget_deinit(struct stores_client *c)
{
    net_timer_del(c->net, &c->disk.timer);
    list_each (&c->disk.replicas, it)
        replica_free(container_of(it, struct replica, link));
}
