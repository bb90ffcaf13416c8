/* Memory budgets.  Charge a budget before storing data that a peer controls.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A budget may have a parent (client -> tenant -> process).  A charge succeeds for all of them or
 * for none.  Counters are atomic, so loops may share a parent. */
#pragma once

#include <stdatomic.h>
#include <stdbool.h>

#include "base/must.h"

enum budget_outcome {
    BUDGET_E_FULL = 1,
};

/* All threads write to `used`. The padding keeps the neighbours of a budget out of that cache
 * line. */
struct budget {
    char padding_before[64];
    struct budget *parent; /* NULL: no parent */
    _Atomic uint64_t used;
    _Atomic uint64_t limit; /* may change while in use */
    char padding_after[64];
};

void budget_init(struct budget *b, struct budget *parent, uint64_t limit);

/* Charges n bytes to b and its parents.  Returns 0, or BUDGET_E_FULL without any charge. */
must_use int budget_charge(struct budget *b, uint64_t n);

/* Does the same for a user that holds `held` bytes of b already, but only while that user stays below
 * BUDGET_SHARE_FACTOR times the free part of b, and b below as much of its parent.  So the largest user
 * stops first, and the others go on in the rest: a single one stops at 94 %. */
#define BUDGET_SHARE_FACTOR 16u
must_use int budget_charge_fairly(struct budget *b, uint64_t n, uint64_t held);

/* Charges n bytes that are already in use, even above the limit.  Later calls of budget_charge then
 * fail. */
void budget_force_charge(struct budget *b, uint64_t n);

/* Reverses a charge of n bytes. */
void budget_return(struct budget *b, uint64_t n);

/* Tells whether n more bytes leave three eighths of the limit free, for work that cannot wait.  NULL
 * has no limit. */
bool budget_has_spare(const struct budget *b, uint64_t n);
/* Tells whether that holds for b and all its parents. */
bool budget_has_spare_in_all(const struct budget *b, uint64_t n);

static inline uint64_t budget_limit(const struct budget *b)
{
    return b != NULL ? atomic_load_explicit(&b->limit, memory_order_relaxed) : UINT64_MAX;
}

static inline uint64_t budget_used(const struct budget *b)
{
    return atomic_load_explicit(&b->used, memory_order_relaxed);
}
