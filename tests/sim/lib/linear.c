/* The search for a linear order.  SPDX-License-Identifier: Apache-2.0
 *
 * Depth first.  At each step any operation may come next whose call is not after the earliest
 * return of those not yet done.  A (done, value) seen before is not entered again.  Reads that
 * fit are taken at once: they change nothing, so taking them early never hurts.  Operations
 * with unknown end need not be done. */
#include "sim/lib/linear.h"

#include <stdlib.h>

#include "base/hash.h"
#include "base/mem.h"

struct search {
    const struct linear_op *op;
    size_t count, word_count;
    uint64_t *done; /* one bit for each operation */
    uint64_t *seen; /* hash set of (done, value), 0: free */
    size_t seen_cap, seen_count;
    size_t required_left; /* operations with a known end that are not done */
    size_t steps;
    size_t first_open; /* all earlier ones are done */
};

uint64_t linear_append(uint64_t list, uint64_t item)
{
    return hash_u64(list * 31 + item + 0x9e3779b97f4a7c15u);
}

static bool is_done(const struct search *s, size_t i)
{
    return s->done[i / 64] >> (i % 64) & 1;
}

static void toggle_done(struct search *s, size_t i)
{
    s->done[i / 64] ^= (uint64_t)1 << (i % 64);
}

static void seen_grow(struct search *s)
{
    size_t cap = s->seen_cap ? s->seen_cap * 2 : 1024;
    uint64_t *seen = mem_new(cap * sizeof *seen);
    for (size_t i = 0; i < s->seen_cap; i++) {
        uint64_t h = s->seen[i];
        if (h == 0)
            continue;
        size_t at = h & (cap - 1);
        while (seen[at] != 0)
            at = (at + 1) & (cap - 1);
        seen[at] = h;
    }
    mem_free(s->seen);
    s->seen = seen;
    s->seen_cap = cap;
}

/* Adds the state (done, value) to the visited set.  False if it was in the set already. */
static bool seen_add(struct search *s, uint64_t value)
{
    /* not value as the seed: a seed and a short input can cancel each other out */
    uint64_t h = hash_bytes(s->done, s->word_count * sizeof *s->done, 0);
    h = hash_u64(h + hash_u64(value + 1)) | 1;
    if (2 * s->seen_count >= s->seen_cap)
        seen_grow(s);
    size_t at = h & (s->seen_cap - 1);
    for (; s->seen[at] != 0; at = (at + 1) & (s->seen_cap - 1))
        if (s->seen[at] == h)
            return false;
    s->seen[at] = h;
    s->seen_count++;
    return true;
}

static uint64_t value_after(const struct linear_op *o, uint64_t value)
{
    switch (o->kind) {
    case LINEAR_READ:
        return value;
    case LINEAR_WRITE:
        return o->arg;
    case LINEAR_APPEND:
        return linear_append(value, o->arg);
    }
    return value;
}

/* Tries each operation that may come next on `value`, reads first, and recurses.  Returns a
 * linear_verdict and restores the set of done operations. */
static int search(struct search *s, uint64_t value, size_t step_max)
{
    if (s->required_left == 0)
        return LINEAR_OK;
    if (++s->steps > step_max)
        return LINEAR_E_TOO_HARD;
    if (!seen_add(s, value))
        return LINEAR_E_VIOLATION;
    size_t first_open = s->first_open;
    while (s->first_open < s->count && is_done(s, s->first_open))
        s->first_open++;
    usec_t return_min = USEC_NEVER;
    for (size_t i = s->first_open; i < s->count && s->op[i].call <= return_min; i++)
        if (!is_done(s, i) && s->op[i].ret < return_min)
            return_min = s->op[i].ret;
    int verdict = LINEAR_E_VIOLATION;
    bool took_read = false;
    for (int pass = 0; pass < 2 && verdict == LINEAR_E_VIOLATION && !took_read; pass++) {
        for (size_t i = s->first_open; i < s->count && s->op[i].call <= return_min; i++) {
            const struct linear_op *o = &s->op[i];
            if (is_done(s, i) || (o->kind == LINEAR_READ) != (pass == 0) ||
                (o->kind == LINEAR_READ && o->arg != value))
                continue;
            toggle_done(s, i);
            s->required_left -= o->ret != USEC_NEVER;
            verdict = search(s, value_after(o, value), step_max);
            s->required_left += o->ret != USEC_NEVER;
            toggle_done(s, i);
            took_read = pass == 0;
            if (verdict != LINEAR_E_VIOLATION || took_read)
                break;
        }
    }
    s->first_open = first_open;
    return verdict;
}

static int by_call(const void *a, const void *b)
{
    const struct linear_op *x = a, *y = b;
    return x->call < y->call ? -1 : x->call > y->call;
}

int linear_check(struct linear_op *op, size_t count, size_t step_max)
{
    size_t n = 0;
    for (size_t i = 0; i < count; i++) /* a read without an answer has no result */
        if (op[i].kind != LINEAR_READ || op[i].ret != USEC_NEVER)
            op[n++] = op[i];
    if (n == 0)
        return LINEAR_OK;
    qsort(op, n, sizeof *op, by_call);
    struct search s = {.op = op, .count = n, .word_count = (n + 63) / 64};
    s.done = mem_new(s.word_count * sizeof *s.done);
    for (size_t i = 0; i < n; i++)
        s.required_left += op[i].ret != USEC_NEVER;
    int verdict = search(&s, 0, step_max);
    mem_free(s.done);
    mem_free(s.seen);
    return verdict;
}
