/* Measures the size of a range, its middle key and its hotspot.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Only leaders measure. A worker thread reads the rows in parts, and a loop measures one range
 * at a time. A range is measured when its replica first leads, and again after enough writes.
 * Between two measurements the size stays constant.
 * 2. A result is dropped if the range has changed its bounds or its space in the meantime.
 * 3. The middle is the key of the row at which a split divides the bytes most evenly. Common rows
 * (range/machine.h) do not count for it, because both halves get them.
 * 4. The hotspot is the key with the most receivers. The range can be split beside it.
 * 5. The rest of a long run (range/machine.h) is not read. It counts with its size in the files.
 *
 * The rows do not come from one view, so the numbers are approximate. */
#include "kv/balance/balance_priv.h"

#define PART_BYTES (2u << 20)
#define PART_ROWS 16384
#define RUN_BYTES (1u << 20) /* of a run that are read */
#define SAMPLE_MAX 64   /* number of sampled keys: the middle is accurate to 1/32 of the bytes */
#define STRIDE_BYTES 64 /* initial distance between samples */
#define SLACK_BYTES (1u << 20) /* bytes written to a small range before it is measured again */
#define LARGE_CHANGE_BYTES (16u << 20)
#define CHANGE_PARTS 64           /* one of them counts even if rows are deleted as fast as added */
#define PAUSE_USEC (5 * USEC_SEC) /* shortest time between two measurements of a range */
#define REPEAT_USEC (600 * USEC_SEC) /* after this time, any write causes a measurement */

struct sample {
    uint64_t offset; /* bytes of the rows before the key */
    struct buf key;
};

struct measure {
    struct net_worker_job job;
    struct kv_state_job synced;
    struct kv_common_size common; /* as read so far, and the changes before the start */
    struct kv_replica *replica;
    uint32_t boundary;
    struct kv_spans spans;
    size_t span_index;
    bool is_end;
    int result;
    uint64_t bytes;                  /* of the rows read so far, except common ones */
    uint64_t stride, next_sample_at; /* in bytes */
    struct sample sample[SAMPLE_MAX];
    unsigned sample_count;
    /* Group of rows that is being counted; group with the most rows so far. */
    struct buf group, hotspot;
    uint64_t group_rows, fanout; /* rows in `group` and in `hotspot` */
    struct buf run;              /* prefix of the run of the last row */
    uint64_t run_bytes;
    bool is_group_hotspot; /* `group` and `hotspot` are the same */
};

/* Drops every second sample and doubles the distance between samples. */
static void halve_samples(struct measure *m)
{
    for (unsigned i = 0; i < SAMPLE_MAX / 2; i++) {
        struct sample gone = m->sample[i];
        m->sample[i] = m->sample[2 * i + 1];
        m->sample[2 * i + 1] = gone;
    }
    m->sample_count = SAMPLE_MAX / 2;
    m->stride *= 2;
}

/* Counts consecutive rows of the same group, for example the receivers of one filter, and remembers
 * the largest group. */
static void count_receiver(struct measure *m, struct str key)
{
    size_t (*receiver)(struct str) = m->replica->home->store->conf.ops->receiver;
    size_t n = receiver ? receiver(key) : 0;
    if (n == 0)
        return;
    if (!str_eq(str_view(key.p, n), buf_str(&m->group))) {
        m->group.n = 0;
        buf_put(&m->group, key.p, n);
        m->group_rows = 0;
        m->is_group_hotspot = false;
    }
    if (++m->group_rows <= m->fanout)
        return;
    m->fanout = m->group_rows;
    if (!m->is_group_hotspot) {
        m->hotspot.n = 0;
        buf_put(&m->hotspot, key.p, n);
        m->is_group_hotspot = true;
    }
}

/* Returns false if the row makes its run long. */
static bool count_run(struct measure *m, struct str key, size_t bytes)
{
    size_t (*run_prefix)(struct str) = m->replica->home->store->conf.ops->run_prefix;
    struct str run = str_view(key.p, run_prefix ? run_prefix(key) : 0);
    if (run.n == 0 || !str_eq(run, buf_str(&m->run))) {
        m->run.n = m->run_bytes = 0;
        buf_put_str(&m->run, run);
        return true;
    }
    m->run_bytes += bytes;
    return m->run_bytes < RUN_BYTES;
}

/* Moves the scan's start behind the current run (rule 5). */
static void skip_run(struct measure *m)
{
    struct kv_span *span = &m->spans.at[m->span_index];
    kv_key_after_prefix(&m->run);
    m->bytes += engine_state_file_bytes(m->replica->home->store->state, span->space,
                                        buf_str(&span->from), buf_str(&m->run));
    span->from.n = 0;
    buf_put_str(&span->from, buf_str(&m->run));
    m->run.n = m->run_bytes = 0;
}

/* Adds a row to the size, samples its key every `stride` bytes, and moves the scan's start behind
 * it. */
static bool measure_row(void *arg, struct str key, struct str value)
{
    struct measure *m = arg;
    struct buf *from = &m->spans.at[m->span_index].from;
    from->n = 0;
    buf_put_str(from, key);
    buf_put_u8(from, 0); /* the next part starts right after this key */

    if (range_row_is_common(m->replica->home->store->conf.ops, key)) {
        m->common.bytes += key.n + value.n;
        m->common.rows++;
        return true;
    }

    count_receiver(m, key);
    if (m->bytes >= m->next_sample_at) {
        if (m->sample_count == SAMPLE_MAX)
            halve_samples(m);
        struct sample *s = &m->sample[m->sample_count++];
        s->offset = m->bytes;
        s->key.n = 0;
        buf_put_str(&s->key, key);
        m->next_sample_at = m->bytes + m->stride;
    }
    m->bytes += key.n + value.n;
    return count_run(m, key, key.n + value.n);
}

static bool needs_only_size(void *arg, struct str key)
{
    (void)arg;
    (void)key;
    return true;
}

/* On a worker thread: measures the next part of the rows. */
static void measure_work(struct net_worker_job *job)
{
    struct measure *m = container_of(job, struct measure, job);
    struct engine_scan scan = {.row_max = PART_ROWS,
                               .byte_max = PART_BYTES,
                               .row = measure_row,
                               .skips_value = needs_only_size,
                               .arg = m};
    m->result = kv_span_scan(m->replica->home->store, NULL, &m->spans.at[m->span_index], &scan);
    if (m->run_bytes >= RUN_BYTES)
        skip_run(m);
    m->is_end = m->result == 0 && ++m->span_index == m->spans.count;
}

static void measure_free(struct measure *m)
{
    struct kv_replica *r = m->replica;
    r->loop->balance.is_measuring = false;
    for (unsigned i = 0; i < SAMPLE_MAX; i++)
        buf_deinit(&m->sample[i].key);
    buf_deinit(&m->run);
    buf_deinit(&m->group);
    buf_deinit(&m->hotspot);
    kv_spans_free(&m->spans);
    mem_free(m);
    kv_replica_release(r);
}

/* Finds the split key closest to `hint` that is inside the range. Empty: there is none. */
static void find_split_key(struct kv_replica *r, const struct buf *hint, struct buf *out)
{
    const struct range_machine_ops *ops = r->home->store->conf.ops;
    out->n = 0;
    if (hint->n > 0 && ops->split_key)
        ops->split_key(r->machine, buf_str(hint), out);
    if (!range_bounds_can_split(&r->range.bounds, buf_str(out)))
        out->n = 0;
}

static bool is_much_less(uint64_t bytes, uint64_t than)
{
    return bytes + bytes / 4 + LARGE_CHANGE_BYTES < than;
}

/* The bytes that the smaller half of a split at this key has at least. */
static uint64_t smaller_half_at(const struct measure *m, struct str key)
{
    uint64_t left = 0, right = 0;
    for (const struct sample *s = m->sample; s < m->sample + m->sample_count; s++) {
        int order = str_cmp(buf_str(&s->key), key);
        if (order <= 0)
            left = s->offset;
        if (order >= 0 && right == 0)
            right = m->bytes - s->offset;
    }
    return usec_min(left, right);
}

/* The sample at half of the bytes may lie in a giant queue. The machine moves the split key to the
 * edge of that queue, where it may divide nothing. So this compares the keys of all samples. */
static void store_middle(const struct measure *m)
{
    struct kv_size *size = &m->replica->size;
    struct buf key = {0};
    size->has_middle = false;
    size->middle.n = 0;

    for (const struct sample *s = m->sample; s < m->sample + m->sample_count; s++) {
        find_split_key(m->replica, &s->key, &key);
        uint64_t skew = m->bytes - 2 * smaller_half_at(m, buf_str(&key));
        bool is_better = !size->has_middle || skew < size->middle_skew;
        if (key.n == 0 || !is_better)
            continue;

        size->has_middle = true;
        size->middle_skew = skew;
        size->middle.n = 0;
        buf_put_str(&size->middle, buf_str(&s->key));
    }
    buf_deinit(&key);
}

static bool differs_much(uint64_t a, uint64_t b)
{
    return is_much_less(a, b) || is_much_less(b, a);
}

/* Stores the size and the possible split keys in the replica. */
static void store_result(struct measure *m)
{
    struct kv_replica *r = m->replica;
    struct kv_common_size *common = &r->size.common;
    uint64_t bytes = m->bytes + m->common.bytes;
    bool has_changed =
        differs_much(bytes, r->size.bytes) || differs_much(m->common.bytes, common->bytes);

    store_middle(m);
    find_split_key(r, &m->hotspot, &r->size.hotspot);
    r->size.fanout = m->fanout;
    r->size.bytes = bytes;
    r->size.is_known = true;

    common->bytes = m->common.bytes;
    common->rows = m->common.rows;
    common->new_bytes = kv_excess(common->new_bytes, m->common.new_bytes);
    common->deleted_rows = kv_excess(common->deleted_rows, m->common.deleted_rows);

    if (has_changed) /* followers keep their logs by this size, also while the range sleeps */
        kv_range_directory_put(r, /*is_forced=*/true);
}

/* After each part: continues or stores the result. Gives up if the range has changed meanwhile. */
static void measure_done(struct net_worker_job *job)
{
    struct measure *m = container_of(job, struct measure, job);
    struct kv_replica *r = m->replica;
    bool is_range_unchanged = !r->life.is_closed && r->is_ready &&
                              r->spaces.space == m->spans.at[0].space &&
                              r->range.version.boundary == m->boundary;
    if (!is_range_unchanged || job->is_cancelled || m->result < 0)
        measure_free(m);
    else if (m->is_end) {
        store_result(m);
        measure_free(m);
    } else if (net_worker_push(r->loop->kv->conf.worker, r->loop->net, &m->job, measure_work,
                               measure_done) != 0)
        measure_free(m); /* the worker queue is full: try again later */
}

/* Estimates how much the writes since the last measurement have changed the size. Queues delete as
 * many rows as they add, which changes little. These rows may differ in size, so a part counts. */
static uint64_t changed_bytes(const struct kv_size *size)
{
    uint64_t rows = size->added_rows + size->deleted_rows;
    uint64_t pairs = size->added_rows < size->deleted_rows ? size->added_rows : size->deleted_rows;
    uint64_t parts = rows > 0 ? CHANGE_PARTS - 2 * pairs * CHANGE_PARTS / rows : CHANGE_PARTS;
    return size->written_bytes * (parts > 0 ? parts : 1) / CHANGE_PARTS;
}

/* A deletion writes few bytes, but may remove a large common row. */
static bool have_common_rows_changed(const struct kv_size *size)
{
    const struct kv_common_size *c = &size->common;
    uint64_t deleted_bytes = c->bytes / usec_max(c->rows, 1) * usec_min(c->deleted_rows, c->rows);
    return c->new_bytes + deleted_bytes > LARGE_CHANGE_BYTES + size->bytes / 4;
}

/* True if the size is unknown, or if the writes since the last measurement may have changed it
 * noticeably or made the range large enough for a split. */
bool kv_measure_is_due(const struct kv_size *size, uint64_t split_bytes, usec_t now)
{
    if (!size->is_known)
        return true;
    if (now < size->at + PAUSE_USEC || size->written_bytes == 0)
        return false;
    if (have_common_rows_changed(size))
        return true;
    uint64_t changed = changed_bytes(size);
    if (now >= size->at + REPEAT_USEC || changed > SLACK_BYTES + size->bytes / 4)
        return true;
    return split_bytes > 0 && size->bytes + changed > split_bytes && changed > split_bytes / 8;
}

void kv_measure_follow(struct kv_replica *r, const struct range_descriptor *of_leader)
{
    if (kv_replica_is_leader(r))
        return;

    bool is_new_size = differs_much(range_divisible_bytes(of_leader),
                                    kv_excess(r->size.bytes, r->size.common.bytes));
    r->size.bytes = of_leader->bytes;
    r->size.common.bytes = of_leader->common_bytes;
    r->size.common.new_bytes = of_leader->new_common_bytes;

    /* A leader of 0.2.0 reports no common rows, so its successor must measure before it splits. */
    if (is_new_size)
        r->size.is_known = false;
}

static void begin_scan(struct measure *m)
{
    struct kv_loop *l = m->replica->loop;
    if (net_worker_push(l->kv->conf.worker, l->net, &m->job, measure_work, measure_done) != 0)
        measure_free(m);
}

static void on_synced(struct kv_state_job *job)
{
    begin_scan(container_of(job, struct measure, synced));
}

static void on_sync_dropped(struct kv_state_job *job)
{
    measure_free(container_of(job, struct measure, synced));
}

/* Starts measuring a leader's rows in the background. A loop measures one range at a time. */
void kv_measure_if_due(struct kv_replica *r, usec_t now)
{
    struct kv_loop *l = r->loop;
    const struct range_bounds *b = &r->range.bounds;
    uint64_t store_bytes = engine_state_total_bytes(r->home->store->state);
    r->size.store_bytes = store_bytes > r->size.store_bytes ? store_bytes : r->size.store_bytes;
    /* A purge writes few bytes, but the files shrink. */
    bool has_shrunk = r->size.bytes > LARGE_CHANGE_BYTES &&
                      (is_much_less(store_bytes, r->size.store_bytes) ||
                       (store_bytes < r->size.store_bytes && now >= r->size.at + REPEAT_USEC));
    if (l->balance.is_measuring || r->life.is_closed || !r->is_ready || r->loading.is_paused ||
        !kv_replica_is_leader(r) ||
        !(has_shrunk || kv_measure_is_due(&r->size, r->home->store->conf.split_bytes, now)))
        return;
    struct measure *m = mem_new(sizeof *m);
    m->replica = r;
    m->boundary = r->range.version.boundary;
    m->stride = m->next_sample_at = STRIDE_BYTES;
    m->spans = kv_spans_all(&r->spaces, b);
    r->life.ref_count++;
    r->size.at = now;
    r->size.store_bytes = store_bytes;
    r->size.written_bytes = r->size.added_rows = r->size.deleted_rows = 0;
    l->balance.is_measuring = true;

    m->common.new_bytes = r->size.common.new_bytes;
    m->common.deleted_rows = r->size.common.deleted_rows;
    if (m->common.new_bytes == 0 && m->common.deleted_rows == 0) {
        begin_scan(m);
        return;
    }

    /* The result replaces these counts, but the engine holds the latest changes back from a scan.
     * A split would then be admitted without room for the rows that the scan has missed. */
    m->synced.loop = l;
    m->synced.done = on_synced;
    m->synced.drop = on_sync_dropped;
    m->synced.is_sync = true;
    kv_state_submit_after_flush(r, &m->synced);
}
