/* Memory budgets.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariant: `used` is the sum of all open charges, and 0 at the end of the process. */
#include "base/budget.h"

void budget_init(struct budget *b, struct budget *parent, uint64_t limit)
{
    b->parent = parent;
    atomic_init(&b->used, 0);
    atomic_init(&b->limit, limit);
}

void budget_force_charge(struct budget *b, uint64_t n)
{
    for (; b != NULL; b = b->parent)
        atomic_fetch_add_explicit(&b->used, n, memory_order_relaxed);
}

void budget_return(struct budget *b, uint64_t n)
{
    for (; b != NULL; b = b->parent) {
        uint64_t was = atomic_fetch_sub_explicit(&b->used, n, memory_order_relaxed);
        must(was >= n);
    }
}

bool budget_has_spare(const struct budget *b, uint64_t n)
{
    return b == NULL || budget_used(b) + n <= budget_limit(b) / 8 * 5;
}

bool budget_has_spare_in_all(const struct budget *b, uint64_t n)
{
    for (; b != NULL; b = b->parent)
        if (!budget_has_spare(b, n))
            return false;
    return true;
}

int budget_charge_fairly(struct budget *b, uint64_t n, uint64_t held)
{
    for (const struct budget *level = b; level != NULL; level = level->parent) {
        uint64_t used = budget_used(level), limit = budget_limit(level);
        if (used >= limit || held / BUDGET_SHARE_FACTOR + n > limit - used)
            return BUDGET_E_FULL;
        held = used;
    }
    return budget_charge(b, n);
}

/* Charges b and each of its parents. If one of them is full, undoes all these charges. */
int budget_charge(struct budget *b, uint64_t n)
{
    for (struct budget *level = b; level != NULL; level = level->parent) {
        uint64_t used_before = atomic_fetch_add_explicit(&level->used, n, memory_order_relaxed);
        uint64_t limit = atomic_load_explicit(&level->limit, memory_order_relaxed);
        if (likely(used_before <= limit && n <= limit - used_before))
            continue;
        for (struct budget *undo = b;; undo = undo->parent) {
            atomic_fetch_sub_explicit(&undo->used, n, memory_order_relaxed);
            if (undo == level)
                return BUDGET_E_FULL;
        }
    }
    return 0;
}
