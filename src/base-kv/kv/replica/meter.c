/* Measures the load of a range, and finds the keys that divide it.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The load counts operations (range/descriptor.h), not processor time. So it is the same on
 * every machine, and does not depend on other work of the node.
 * 2. A burst has no load: a range must be busy for some seconds first. The average then rises
 * faster than it falls, so that repeated bursts do not move ranges back and forth.
 * 3. The load follows the average in steps. Each step is gossiped, so all nodes balance with the
 * same numbers.
 * 4. Only leaders measure, and they sample keys only under load. */
#include <stdlib.h>

#include "kv/replica/replica_priv.h"

#define WORK_UNIT 1024 /* one operation; a byte of a row is 1 */
#define INTERVAL_USEC (900 * USEC_MSEC)
#define BURST_INTERVALS 8
#define RISE_INTERVALS 4
#define FALL_INTERVALS 16
#define STEP_DIVISOR 12 /* the load changes when the average differs by this part */
#define SAMPLE_MAX 1024
#define SAMPLE_BYTES_MAX 1024 /* a key with a client identifier can have 130 KB */
#define SAMPLES_PER_SEC 640
#define SAMPLE_INTERVALS 4 /* after so many, no better key is expected */
#define SAMPLE_MIN 512     /* fewer keys do not show where the load is */
#define SHARE_DIVISOR 10   /* a split must give each half at least this part of the load */

static void drop_samples(struct kv_meter *m)
{
    for (size_t i = 0; m->sample && i < SAMPLE_MAX; i++)
        buf_deinit(&m->sample[i]);
    m->sample = mem_free(m->sample);
    m->sample_count = 0;
    m->sampled_count = 0;
    m->can_share = m->is_indivisible = false;
}

void kv_meter_deinit(struct kv_meter *m)
{
    drop_samples(m);
    buf_deinit(&m->split_key);
}

void kv_meter_set(struct kv_meter *m, uint64_t load)
{
    m->average = load;
    m->load = load < RANGE_LOAD_MIN ? 0 : load;
    m->busy_count = m->load > 0 ? BURST_INTERVALS : 0;
}

void kv_meter_follow(struct kv_replica *r, const struct range_descriptor *d)
{
    if (!kv_replica_is_leader(r) && d->version.boundary >= r->range.version.boundary)
        kv_meter_set(&r->meter, d->load);
}

/* --- samples */

/* The distance to the next sample is random, because clients write in regular patterns. */
static void add_sample(struct kv_replica *r, struct str key)
{
    struct kv_meter *m = &r->meter;
    struct buf *slot = &m->sample[m->sample_count++ % SAMPLE_MAX];
    slot->n = 0;
    buf_put(slot, key.p, usec_min(key.n, SAMPLE_BYTES_MAX));
    m->work_to_sample =
        (int64_t)rng_below(&r->loop->rng, 2 * m->average * WORK_UNIT / SAMPLES_PER_SEC + 1);
}

void kv_meter_count(struct kv_replica *r, const struct range_out *out)
{
    struct kv_meter *m = &r->meter;
    m->work += WORK_UNIT;
    for (size_t i = 0; i < out->row_count; i++) {
        size_t value_len = out->row[i].value_n + out->row[i].tail.n;
        int64_t work = WORK_UNIT + (out->row[i].is_del ? 0 : (int64_t)value_len);

        /* After a split, both halves would write a message for a whole fleet. */
        if (value_len > WORK_UNIT &&
            range_row_is_common(r->home->store->conf.ops, range_out_row(out, i).key))
            continue;

        m->work += (uint64_t)work;
        if (m->sample && (m->work_to_sample -= work) < 0)
            add_sample(r, range_out_row(out, i).key);
    }
}

static size_t samples_kept(const struct kv_meter *m)
{
    return m->sample_count < SAMPLE_MAX ? m->sample_count : SAMPLE_MAX;
}

static size_t samples_before(const struct kv_meter *m, struct str key)
{
    size_t count = 0;
    for (size_t i = 0; i < samples_kept(m); i++)
        count += str_cmp(buf_str(&m->sample[i]), key) < 0;
    return count;
}

static int compare_keys(const void *a, const void *b)
{
    return str_cmp(*(const struct str *)a, *(const struct str *)b);
}

/* Finds the split key with about left / all of the samples before it. Empty: each possible key
 * leaves one half almost without load. */
static void find_split_key(struct kv_replica *r, unsigned left, unsigned all, struct buf *out)
{
    const struct kv_meter *m = &r->meter;
    size_t count = samples_kept(m), before = 0, wanted = count * left / all, best = SIZE_MAX;
    struct str sorted[SAMPLE_MAX];
    struct buf key = {0};
    out->n = 0;
    if (count < SAMPLE_MIN || !r->is_ready || !r->home->store->conf.ops->split_key)
        return;
    for (size_t i = 0; i < count; i++)
        sorted[i] = buf_str(&m->sample[i]);
    qsort(sorted, count, sizeof *sorted, compare_keys);
    for (size_t i = 0; i < count; i++) {
        key.n = 0;
        r->home->store->conf.ops->split_key(r->machine, sorted[i], &key);
        while (before < count && str_cmp(sorted[before], buf_str(&key)) < 0)
            before++;
        size_t distance = before > wanted ? before - wanted : wanted - before;
        if (key.n == 0 || distance >= best || before < count / SHARE_DIVISOR ||
            count - before < count / SHARE_DIVISOR)
            continue;
        best = distance;
        out->n = 0;
        buf_put_str(out, buf_str(&key));
    }
    buf_deinit(&key);
}

struct str kv_meter_plan_split(struct kv_replica *r, unsigned part_count)
{
    struct kv_meter *m = &r->meter;
    m->left_part_count = part_count / 2;
    find_split_key(r, m->left_part_count, part_count, &m->split_key);
    return buf_str(&m->split_key);
}

uint64_t kv_meter_split(struct kv_meter *m, struct str key)
{
    size_t count = samples_kept(m);
    uint64_t all = m->load > 0 ? m->average : 0;
    uint64_t left = count > 0 ? all * samples_before(m, key) / count : all / 2;
    kv_meter_set(m, left);
    m->work = 0;
    drop_samples(m);
    return all - left;
}

/* --- the average */

static void update_load(struct kv_meter *m, uint64_t per_sec)
{
    if (m->busy_count < BURST_INTERVALS) {
        m->busy_count = per_sec < RANGE_LOAD_MIN ? 0 : m->busy_count + 1;
        m->average =
            m->busy_count > 0 ? (m->average * (m->busy_count - 1) + per_sec) / m->busy_count : 0;
    } else {
        uint64_t weight = per_sec > m->average ? RISE_INTERVALS : FALL_INTERVALS;
        m->average = (m->average * (weight - 1) + per_sec) / weight;
    }
    uint64_t step = m->load / STEP_DIVISOR;
    if (m->busy_count == BURST_INTERVALS &&
        (m->average > m->load + step || m->average < m->load - step))
        kv_meter_set(m, m->average);
}

void kv_meter_tick(struct kv_replica *r, usec_t now)
{
    struct kv_meter *m = &r->meter;
    usec_t elapsed = now - m->at;
    if (elapsed < INTERVAL_USEC)
        return;
    if (r->is_leader_announced && m->at != 0)
        update_load(m, m->work / WORK_UNIT * USEC_SEC / elapsed);
    m->command_rate = (uint32_t)(m->command_count * USEC_SEC / elapsed);
    m->command_count = m->work = 0;
    m->at = now;
    if (!r->is_leader_announced || m->average < BALANCE_RANGE_LOAD_MIN) {
        drop_samples(m);
        return;
    }
    if (!m->sample)
        m->sample = mem_new(SAMPLE_MAX * sizeof *m->sample);
    struct buf key = {0};
    if (m->load > 0)
        find_split_key(r, 1, 2, &key);
    m->can_share = key.n > 0;
    m->is_indivisible = m->load > 0 && ++m->sampled_count > SAMPLE_INTERVALS && !m->can_share;
    buf_deinit(&key);
}
