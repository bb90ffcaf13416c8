/* The payloads of a range, by their series.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The row of a payload is in no later bucket than any session that refers to it. So a split only
 *    copies from left to right.
 * 2. The command that ends the last hold of a payload deletes its row.
 * 3. Any other row of a payload is spare: the second copy after a merge, or one that a split or
 *    salvage has left without holds. The next command deletes these rows before it changes any hold,
 *    so a replica that loads them in between finds the same ones spare. */
#include "inbox/queues/payload_priv.h"

#include "base/hash.h"
#include "base/mem.h"

/* --- series */

struct series_key {
    const struct inbox_tenant *tenant;
    struct inbox_payload_id id;
};

static struct str name_of(const struct inbox_tenant *t)
{
    return str_view(t->name, t->len);
}

static uint64_t series_hash(struct inbox_payload_id id)
{
    return hash_u64(id.origin + id.number / INBOX_SERIES_LENGTH);
}

static bool is_same_series(const void *item, const void *key)
{
    const struct inbox_series *a = item;
    const struct series_key *b = key;
    return a->tenant == b->tenant && a->id.origin == b->id.origin && a->id.number == b->id.number;
}

static struct inbox_payload_id first_of_series(struct inbox_payload_id id)
{
    id.number -= id.number % INBOX_SERIES_LENGTH;
    return id;
}

static struct inbox_series *series_find(const struct inbox_machine *m, const struct inbox_tenant *t,
                                        struct inbox_payload_id id)
{
    struct series_key key = {t, first_of_series(id)};
    return map_find(&m->queues.series, series_hash(id), is_same_series, &key);
}

struct inbox_series *inbox_series_ensure(struct inbox_machine *m, struct str tenant,
                                         struct inbox_payload_id id)
{
    struct inbox_series *series = series_find(m, inbox_tenant_find(m, tenant), id);
    if (series != NULL)
        return series;

    series = mem_new(sizeof *series);
    series->tenant = inbox_tenant_ref(m, tenant);
    series->id = first_of_series(id);
    map_put(&m->queues.series, series_hash(id), series);
    return series;
}

static void series_free(struct inbox_machine *m, struct inbox_series *series)
{
    inbox_tenant_unref(m, series->tenant);
    mem_free(series->payload);
    mem_free(series);
}

void inbox_series_free_if_unused(struct inbox_machine *m, struct inbox_series *series)
{
    if (series->hold_count > 0)
        return;
    must(map_del(&m->queues.series, series_hash(series->id), series));
    series_free(m, series);
}

/* NULL: the series has no room for this index. */
static struct inbox_payload *payload_at(const struct inbox_series *series, size_t index)
{
    if (series == NULL || index < series->from || index >= series->to)
        return NULL;
    return &series->payload[index - series->from];
}

/* Returns the payloads [from, to), and makes room for them if necessary. */
static struct inbox_payload *payloads_ensure(struct inbox_series *series, size_t from, size_t to)
{
    if (series->payload == NULL)
        series->from = series->to = from;
    size_t before = usec_until(from, series->from), behind = usec_until(series->to, to);
    size_t count = series->to - series->from, size = sizeof *series->payload;
    series->payload = mem_grow(series->payload, &series->cap, before + count + behind, size);

    if (before > 0) {
        memmove(series->payload + before, series->payload, count * size);
        memset(series->payload, 0, before * size);
    }
    memset(series->payload + before + count, 0, behind * size);
    series->from -= before;
    series->to += behind;
    return &series->payload[from - series->from];
}

void inbox_series_count_holds(struct inbox_series *series, size_t from, size_t to, int change)
{
    if (from >= to)
        return;
    struct inbox_payload *payload = payloads_ensure(series, from, to);
    for (size_t i = 0; i < to - from; i++)
        payload[i].hold_count += (uint32_t)change;
}

/* --- spare rows */

static bool is_same_key(const void *item, const void *key)
{
    return str_eq(*(const struct str *)item, *(const struct str *)key);
}

static void spare_add(struct inbox_machine *m, struct str key)
{
    map_put(&m->queues.spare_payloads, hash_str(key, 0), STR_PACK(&key, &key));
}

static void spare_remove(struct inbox_machine *m, struct str key)
{
    struct str *spare = map_find(&m->queues.spare_payloads, hash_str(key, 0), is_same_key, &key);
    if (spare == NULL)
        return;
    must(map_del(&m->queues.spare_payloads, hash_str(key, 0), spare));
    mem_free(spare);
}

bool inbox_payloads_have_spare(const struct inbox_machine *m)
{
    return m->queues.spare_payloads.count > 0;
}

/* With `out`, also deletes the rows. */
static void spare_free_all(struct inbox_machine *m, struct range_out *out)
{
    struct str *key;
    for (size_t at = 0; (key = map_next(&m->queues.spare_payloads, &at)) != NULL;) {
        if (out != NULL)
            range_out_del(out, *key);
        mem_free(key);
    }
    map_deinit(&m->queues.spare_payloads);
}

void inbox_payloads_delete_spare(struct inbox_apply_ctx *st)
{
    spare_free_all(st->m, st->out);
}

/* --- single payloads */

struct str inbox_payload_key(struct inbox_machine *m, const struct inbox_tenant *t, uint8_t bucket,
                             struct inbox_payload_id id)
{
    m->key.n = 0;
    inbox_key_shared(&m->key, name_of(t), bucket, STR(""));
    inbox_payload_id_put(&m->key, id);
    return buf_str(&m->key);
}

static struct inbox_payload_id id_at(const struct inbox_series *series, size_t index)
{
    return (struct inbox_payload_id){series->id.origin, series->id.number + index};
}

static struct str key_at(struct inbox_machine *m, const struct inbox_series *series, size_t index)
{
    return inbox_payload_key(m, series->tenant, series->payload[index - series->from].bucket,
                             id_at(series, index));
}

static void payload_forget(struct inbox_machine *m, const struct inbox_series *series,
                           struct inbox_payload *payload)
{
    series->tenant->stat.shared_messages -= payload->size > 0;
    series->tenant->footprint.disk_bytes -= payload->size;
    m->queues.disk_bytes -= payload->size;
    payload->size = 0;
}

const struct inbox_payload *inbox_payload_find(const struct inbox_machine *m,
                                               const struct inbox_tenant *t, uint8_t bucket,
                                               struct inbox_payload_id id)
{
    const struct inbox_payload *payload =
        payload_at(series_find(m, t, id), id.number % INBOX_SERIES_LENGTH);
    if (payload == NULL || payload->size == 0 || payload->bucket > bucket)
        return NULL;
    return payload;
}

/* Of two rows, the one in the earlier bucket stays. */
void inbox_payload_load(struct inbox_machine *m, struct str tenant, uint8_t bucket,
                        struct inbox_payload_id id, uint32_t size)
{
    struct inbox_series *series = inbox_series_ensure(m, tenant, id);
    size_t index = id.number % INBOX_SERIES_LENGTH;
    struct inbox_payload *payload = payloads_ensure(series, index, index + 1);
    if (size == 0 || (payload->size > 0 && payload->bucket < bucket)) {
        spare_add(m, inbox_payload_key(m, series->tenant, bucket, id));
        return;
    }
    if (payload->size > 0) {
        spare_add(m, key_at(m, series, index));
        payload_forget(m, series, payload);
    }

    payload->size = size;
    payload->bucket = bucket;
    series->tenant->stat.shared_messages++;
    series->tenant->footprint.disk_bytes += size;
    m->queues.disk_bytes += size;
}

void inbox_payload_store(struct inbox_apply_ctx *st, const struct inbox_tenant *t,
                         struct inbox_payload_id id, struct str message)
{
    inbox_payload_load(st->m, name_of(t), t->shared_bucket, id, (uint32_t)message.n);
    inbox_payloads_delete_spare(st); /* a merge or restore may have left it in a later bucket */
    range_out_put_new_with_tail(st->out, inbox_payload_key(st->m, t, t->shared_bucket, id), STR(""),
                                message);
}

uint64_t inbox_series_release(struct inbox_apply_ctx *st, struct inbox_series *series, size_t from,
                              size_t to)
{
    uint64_t bytes = 0;
    for (size_t i = from; i < to; i++) {
        struct inbox_payload *payload = &series->payload[i - series->from];
        bytes += payload->size;
        if (--payload->hold_count > 0 || payload->size == 0)
            continue;
        range_out_del(st->out, key_at(st->m, series, i));
        payload_forget(st->m, series, payload);
    }
    return bytes;
}

/* --- all payloads */

/* Returns whether the whole series is unused. */
static bool sweep_series(void *arg, void *item)
{
    struct inbox_machine *m = arg;
    const struct inbox_series *series = item;
    for (size_t i = series->from; i < series->to; i++) {
        struct inbox_payload *payload = &series->payload[i - series->from];
        if (payload->hold_count > 0 || payload->size == 0)
            continue;
        spare_add(m, key_at(m, series, i));
        payload_forget(m, series, payload);
    }
    return series->hold_count == 0;
}

static void series_free_all(struct inbox_machine *m, struct map *all)
{
    struct inbox_series *series;
    for (size_t at = 0; (series = map_next(all, &at)) != NULL;) {
        for (size_t i = 0; i < series->to - series->from; i++)
            payload_forget(m, series, &series->payload[i]);
        series_free(m, series);
    }
    map_deinit(all);
}

void inbox_payloads_sweep(struct inbox_machine *m)
{
    struct map unused = {0};
    map_split(&m->queues.series, &unused, sweep_series, m);
    series_free_all(m, &unused);
}

static bool is_key_of_right(void *arg, void *item)
{
    const struct inbox_machine *right = arg;
    return str_cmp(*(const struct str *)item, buf_str(&right->start)) >= 0;
}

static void payload_split(struct inbox_machine *left, struct inbox_machine *right,
                          const struct inbox_series *series, size_t index, struct range_out *out)
{
    struct inbox_payload *payload = &series->payload[index - series->from];
    struct inbox_payload_id id = id_at(series, index);
    struct str tenant = name_of(series->tenant), key = key_at(left, series, index);
    if (is_key_of_right(right, &key)) {
        inbox_payload_load(right, tenant, payload->bucket, id, payload->size);
        payload_forget(left, series, payload);
        return;
    }

    const struct inbox_tenant *t = inbox_tenant_find(right, tenant);
    const struct inbox_payload *wanted = payload_at(series_find(right, t, id), index);
    if (wanted == NULL || wanted->hold_count == 0)
        return;
    inbox_payload_load(right, tenant, t->shared_bucket, id, payload->size);

    /* A split that is repeated after a crash finds some of its copies. */
    struct str copy = inbox_payload_key(right, t, t->shared_bucket, id);
    spare_remove(right, copy);
    range_out_copy(out, key, copy);
}

void inbox_payloads_split(struct inbox_machine *left, struct inbox_machine *right,
                          struct range_out *out)
{
    const struct inbox_series *series;
    map_split(&left->queues.spare_payloads, &right->queues.spare_payloads, is_key_of_right, right);
    for (size_t at = 0; (series = map_next(&left->queues.series, &at)) != NULL;)
        for (size_t i = series->from; i < series->to; i++)
            if (series->payload[i - series->from].size > 0)
                payload_split(left, right, series, i, out);

    inbox_payloads_sweep(left);
    inbox_payloads_sweep(right);
}

struct inbox_payload_sums inbox_payloads_sum(const struct inbox_machine *m)
{
    struct inbox_payload_sums sums = {.hash = m->queues.spare_payloads.count};
    const struct inbox_series *series;
    for (size_t at = 0; (series = map_next(&m->queues.series, &at)) != NULL;) {
        for (size_t i = series->from; i < series->to; i++) {
            const struct inbox_payload *payload = &series->payload[i - series->from];
            const uint64_t v[] = {series->id.number + i, payload->size, payload->hold_count,
                                  payload->bucket};
            sums.hold_count += payload->hold_count;
            if (payload->size == 0)
                continue;
            sums.count++;
            sums.bytes += payload->size;
            sums.hash += hash_bytes(v, sizeof v, series->id.origin);
        }
    }
    return sums;
}

void inbox_payloads_free_all(struct inbox_machine *m)
{
    series_free_all(m, &m->queues.series);
    spare_free_all(m, NULL);
}
