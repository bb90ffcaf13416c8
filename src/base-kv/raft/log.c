/* The log in memory: the term of every entry, and the payloads that are still needed.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Runs cover base + 1 .. last exactly; their first indexes and their terms ascend strictly.
 * 2. The ring holds the entries payload_first .. last; payload_bytes is the sum of their payloads.
 * 3. base <= applied <= applying <= commit <= last, and applying <= stable <= last. */
#include "raft/raft_priv.h"

#include "base/shared_buf.h"

static struct raft_slot *slot_at(const struct raft_log *l, uint64_t index)
{
    return &l->slot[index & (l->slot_cap - 1)];
}

void raft_log_init(struct raft_log *l, const struct raft_boot *b)
{
    *l = (struct raft_log){.base = b->base, .base_term = b->base_term, .last = b->last};
    must(b->base <= b->applied && b->applied <= b->last);
    must(b->run_count > 0 || b->last == b->base);
    l->run = mem_grow(NULL, &l->run_cap, b->run_count, sizeof *l->run);
    for (size_t i = 0; i < b->run_count; i++)
        l->run[i] = b->run[i];
    l->run_count = b->run_count;
    l->stable = b->last;
    l->applying = l->applied = b->applied;
    l->commit = b->hard.commit < b->last ? b->hard.commit : b->last;
    if (l->commit < b->applied)
        l->commit = b->applied;
    l->payload_first = b->last + 1;
    raft_log_check(l);
}

void raft_log_deinit(struct raft_log *l)
{
    raft_log_free_payloads(l, l->last);
    mem_free(l->slot);
    mem_free(l->run);
    *l = (struct raft_log){0};
}

/* Finds the run (consecutive entries of one term) that contains index, which must lie in base + 1
 * .. last. */
static size_t run_of(const struct raft_log *l, uint64_t index)
{
    size_t lo = 0, hi = l->run_count;
    while (hi - lo > 1) {
        size_t mid = lo + (hi - lo) / 2;
        if (l->run[mid].first <= index)
            lo = mid;
        else
            hi = mid;
    }
    return lo;
}

uint64_t raft_log_term(const struct raft_log *l, uint64_t index)
{
    if (index == l->base)
        return l->base_term;
    if (index < l->base || index > l->last)
        return 0;
    if (l->run[l->run_count - 1].first <= index)
        return l->run[l->run_count - 1].term;
    return l->run[run_of(l, index)].term;
}

/* After a refused append, finds the last entry at which two logs can still agree. Skips a whole
 * term at a time. */
uint64_t raft_log_find_conflict_by_term(const struct raft_log *l, uint64_t index, uint64_t term)
{
    if (index > l->last)
        index = l->last;
    for (size_t i = l->run_count; i > 0 && index > l->base; i--) {
        const struct raft_run *run = &l->run[i - 1];
        if (run->first > index)
            continue;
        if (run->term <= term)
            return index;
        index = run->first - 1;
    }
    return l->base;
}

static void ring_grow(struct raft_log *l, size_t need)
{
    size_t cap = l->slot_cap > 0 ? l->slot_cap : 8;
    while (cap < need)
        cap *= 2;
    if (cap == l->slot_cap)
        return;
    struct raft_slot *slot = mem_alloc(cap * sizeof *slot);
    for (uint64_t i = l->payload_first; i <= l->last; i++)
        slot[i & (cap - 1)] = *slot_at(l, i);
    mem_free(l->slot);
    l->slot = slot;
    l->slot_cap = cap;
}

void raft_log_append(struct raft_log *l, const struct raft_entry *e, size_t count)
{
    size_t copied_bytes = 0;
    for (size_t i = 0; i < count; i++)
        copied_bytes += e[i].buffer == NULL ? e[i].payload.n : 0;
    char *at = NULL;
    struct shared_buf *copies = copied_bytes > 0 ? shared_buf_new(copied_bytes, &at) : NULL;

    ring_grow(l, (size_t)(l->last + 1 - l->payload_first) + count);
    for (size_t i = 0; i < count; i++) {
        uint64_t term = e[i].term, index = ++l->last;
        if (l->run_count == 0 || l->run[l->run_count - 1].term != term) {
            must(l->run_count == 0 || l->run[l->run_count - 1].term < term);
            l->run = mem_grow(l->run, &l->run_cap, l->run_count + 1, sizeof *l->run);
            l->run[l->run_count++] = (struct raft_run){index, term};
        }

        struct str payload = e[i].payload;
        struct raft_slot *slot = slot_at(l, index);
        *slot = (struct raft_slot){.n = (uint32_t)payload.n, .type = e[i].type};
        l->payload_bytes += payload.n;
        if (payload.n > 0 && e[i].buffer != NULL) {
            slot->buffer = shared_buf_ref(e[i].buffer);
            slot->p = payload.p;
        } else if (payload.n > 0) {
            slot->buffer = shared_buf_ref(copies);
            slot->p = memcpy(at, payload.p, payload.n);
            at += payload.n;
        }
    }
    shared_buf_unref(copies);
}

/* Frees the payloads of the entries up to index; their terms stay known. A large ring is freed when
 * it is empty. */
void raft_log_free_payloads(struct raft_log *l, uint64_t index)
{
    for (; l->payload_first <= index && l->payload_first <= l->last; l->payload_first++) {
        struct raft_slot *s = slot_at(l, l->payload_first);
        l->payload_bytes -= s->n;
        shared_buf_unref(s->buffer);
    }
    if (l->payload_first > l->last && l->slot_cap > 64) {
        l->slot = mem_free(l->slot);
        l->slot_cap = 0;
    }
}

void raft_log_truncate(struct raft_log *l, uint64_t index)
{
    must(index > l->commit && index > l->base && index <= l->last);
    for (uint64_t i = l->last; i >= index && i >= l->payload_first; i--) {
        struct raft_slot *s = slot_at(l, i);
        l->payload_bytes -= s->n;
        shared_buf_unref(s->buffer);
    }
    l->last = index - 1;
    if (l->payload_first > index)
        l->payload_first = index;
    if (l->stable > l->last)
        l->stable = l->last;
    while (l->run_count > 0 && l->run[l->run_count - 1].first > l->last)
        l->run_count--;
}

void raft_log_reset(struct raft_log *l, uint64_t index, uint64_t term)
{
    must(index > l->commit);
    raft_log_free_payloads(l, l->last);
    l->run_count = 0;
    l->base = l->last = l->stable = l->commit = l->applying = l->applied = index;
    l->base_term = term;
    l->payload_first = index + 1;
    l->payload_bytes = l->applying_bytes = 0;
    l->is_fetching = false;
}

/* Forgets the entries up to and including index, which becomes the new base. */
void raft_log_compact(struct raft_log *l, uint64_t index)
{
    must(index > l->base && index <= l->applied);
    uint64_t term = raft_log_term(l, index);
    raft_log_free_payloads(l, index);
    size_t obsolete_runs = 0;
    while (obsolete_runs + 1 < l->run_count && l->run[obsolete_runs + 1].first <= index + 1)
        obsolete_runs++;
    if (index == l->last)
        obsolete_runs = l->run_count;
    l->run_count -= obsolete_runs;
    memmove(l->run, l->run + obsolete_runs, l->run_count * sizeof *l->run);
    if (l->run_count > 0 && l->run[0].first <= index)
        l->run[0].first = index + 1;
    l->base = index;
    l->base_term = term;
}

struct raft_entry raft_log_entry(const struct raft_log *l, uint64_t index)
{
    must(index >= l->payload_first && index <= l->last);
    const struct raft_slot *s = slot_at(l, index);
    return (struct raft_entry){index, raft_log_term(l, index), str_view(s->p, s->n), s->type,
                               s->buffer};
}

size_t raft_log_payload_len(const struct raft_log *l, uint64_t index)
{
    return slot_at(l, index)->n;
}

/* Tells whether an entry of the leader conflicts with one that is committed here. */
bool raft_log_contradicts(const struct raft_log *l, uint64_t index, uint64_t term)
{
    if (index < l->base || term == 0)
        return term > l->base_term;
    return index <= l->commit && raft_log_term(l, index) != term;
}

void raft_log_check(const struct raft_log *l)
{
    must(l->base <= l->applied);
    must(l->applied <= l->applying);
    must(l->applying <= l->commit);
    must(l->commit <= l->last);
    must(l->applying <= l->stable);
    must(l->stable <= l->last);
    must((l->run_count == 0) == (l->last == l->base));
    must(l->run_count == 0 || l->run[0].first == l->base + 1);
    for (size_t i = 1; i < l->run_count; i++)
        must(l->run[i].first > l->run[i - 1].first && l->run[i].term > l->run[i - 1].term);
    must(l->run_count == 0 || l->run[l->run_count - 1].first <= l->last);
    must(l->run_count == 0 || l->run[0].term >= l->base_term);
    must(l->payload_first >= 1 && l->payload_first <= l->last + 1);
    must(l->payload_first - 1 <= l->stable);
    uint64_t bytes = 0;
    for (uint64_t i = l->payload_first; i <= l->last; i++)
        bytes += slot_at(l, i)->n;
    must(bytes == l->payload_bytes);
}
