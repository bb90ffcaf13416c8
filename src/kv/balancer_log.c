/* The last commands of this node's balancers, for operators.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Each loop has a ring buffer that only this loop writes. Readers copy the whole ring. They
 * repeat the copy if a write happened in the meantime; the sequence number is odd during a write.
 * 2. If the same command ends the same way again, its entry's count increases instead of a new
 * entry being added. */
#include "kv/loop_priv.h"

/* Writes entry number `at` into the ring. The sequence number is odd meanwhile, so readers
 * retry. */
static void write_entry(struct kv_balancer_log *log, uint64_t at,
                        const struct kv_balancer_entry *entry)
{
    uint64_t word[KV_BALANCER_ENTRY_WORDS];
    memcpy(word, entry, sizeof word);
    uint64_t seq = atomic_load_explicit(&log->seq, memory_order_relaxed);
    atomic_store_explicit(&log->seq, seq + 1, memory_order_relaxed);
    for (size_t i = 0; i < KV_BALANCER_ENTRY_WORDS; i++)
        atomic_store_explicit(&log->word[at % KV_BALANCER_LOG_MAX][i], word[i],
                              memory_order_release);
    atomic_store_explicit(&log->count, at + 1, memory_order_release);
    atomic_store_explicit(&log->seq, seq + 2, memory_order_release);
}

static bool is_same_command(const struct kv_balancer_entry *a, const struct kv_balancer_entry *b)
{
    return a->store == b->store && a->id.epoch == b->id.epoch && a->id.id == b->id.id &&
           a->why == b->why && a->outcome == b->outcome && uuid_eq(&a->node, &b->node) &&
           a->node_count == b->node_count && a->voter_count == b->voter_count;
}

/* Adds an entry. A repetition of the newest entry only increases its count. */
void kv_balancer_log_put(struct kv_balancer_log *log, const struct kv_balancer_entry *entry)
{
    struct kv_balancer_entry fresh = *entry;
    bool is_repeat = log->last.times > 0 && is_same_command(&log->last, entry);
    fresh.times = is_repeat ? log->last.times + 1 : 1;
    log->last = fresh;
    write_entry(log, atomic_load_explicit(&log->count, memory_order_relaxed) - is_repeat, &fresh);
}

/* Copies the ring from any thread, and retries if a write interferes. Returns the number of
 * entries. */
static size_t copy_entries(struct kv_balancer_log *log,
                           struct kv_balancer_entry out[KV_BALANCER_LOG_MAX])
{
    uint64_t word[KV_BALANCER_LOG_MAX][KV_BALANCER_ENTRY_WORDS], seq, count;
    do {
        seq = atomic_load_explicit(&log->seq, memory_order_acquire);
        count = atomic_load_explicit(&log->count, memory_order_acquire);
        for (size_t i = 0; i < KV_BALANCER_LOG_MAX; i++)
            for (size_t k = 0; k < KV_BALANCER_ENTRY_WORDS; k++)
                word[i][k] = atomic_load_explicit(&log->word[i][k], memory_order_acquire);
    } while (seq % 2 == 1 || atomic_load_explicit(&log->seq, memory_order_relaxed) != seq);
    size_t n = count < KV_BALANCER_LOG_MAX ? (size_t)count : KV_BALANCER_LOG_MAX;
    memcpy(out, word, n * sizeof *out);
    return n;
}

static int compare_newest_first(const void *a, const void *b)
{
    const struct kv_balancer_entry *x = a, *y = b;
    return x->at_ms == y->at_ms ? 0 : x->at_ms > y->at_ms ? -1 : 1;
}

/* Merges the logs of all loops and keeps the newest entries. */
size_t kv_balancer_log_read(const struct kv *kv, struct kv_balancer_entry out[KV_BALANCER_LOG_MAX])
{
    struct kv_balancer_entry all[2 * KV_BALANCER_LOG_MAX];
    size_t n = 0;
    for (unsigned i = 0; i < kv->loop_count; i++) {
        n += copy_entries(&kv->loop[i].balance.log, all + n);
        if (n > 1)
            qsort(all, n, sizeof *all, compare_newest_first);
        n = n < KV_BALANCER_LOG_MAX ? n : KV_BALANCER_LOG_MAX;
    }
    memcpy(out, all, n * sizeof *out);
    return n;
}
