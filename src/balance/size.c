/* RangeSplitBalancer and RangeMergeBalancer.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A range is neither split nor merged while a member lags or its node is dead.
 * 2. A merged range is far below the limits of a split: at most half the size, load and receivers.
 * 3. A filter with many receivers is split off as far as possible. Then has_hotspot is false, and
 * no further split is requested. */
#include "balance/balance_priv.h"

static bool are_members_healthy(const struct balance_analysis *s, const struct range_descriptor *d)
{
    for (unsigned i = 0; i < d->member_count; i++)
        if (!d->member[i].is_current || !balance_is_live(s, &d->member[i].node))
            return false;
    return !d->is_joint;
}

/* Splits a range that exceeds the limit for its size, its command rate, or the receivers of one
 * filter. */
bool balance_split(const struct balance_analysis *s, const struct range_descriptor *d,
                   struct balance_step *out)
{
    const struct balance_rule *r = &s->view->rule;
    bool is_large = r->split_bytes > 0 && d->bytes > r->split_bytes;
    bool is_busy = r->split_rate > 0 && d->rate > r->split_rate;
    bool has_high_fanout = r->split_fanout > 0 && d->fanout > r->split_fanout && d->has_hotspot;
    if ((!is_large && !is_busy && !has_high_fanout) || !are_members_healthy(s, d))
        return false;
    *out = (struct balance_step){.action = BALANCE_DO_SPLIT,
                                 .kind = BALANCE_SPLIT,
                                 .id = d->id,
                                 .version = d->version,
                                 .is_beside_hotspot = !is_large && !is_busy,
                                 .why = is_large  ? "the range is too large"
                                        : is_busy ? "the range has too many commands"
                                                  : "a filter of the range has too many receivers"};
    return true;
}

static bool has_same_members(const struct range_descriptor *a, const struct range_descriptor *b)
{
    for (unsigned i = 0; i < a->member_count; i++) {
        const struct range_member *m = balance_member_of(b, &a->member[i].node);
        if (!m || m->is_voter != a->member[i].is_voter)
            return false;
    }
    return a->member_count == b->member_count;
}

/* Tells whether both ranges together are within the merge limits, and at most half of the split
 * limits, so that the result is not split again soon. */
static bool fits_merge_limits(const struct balance_rule *r, const struct range_descriptor *a,
                              const struct range_descriptor *b)
{
    uint64_t bytes = a->bytes + b->bytes, rate = (uint64_t)a->rate + b->rate;
    if (r->split_bytes > 0 && bytes > r->split_bytes / 2)
        return false;
    if (r->split_rate > 0 && rate > r->split_rate / 2)
        return false;
    if (r->split_fanout > 0 && (a->fanout > r->split_fanout / 2 || b->fanout > r->split_fanout / 2))
        return false;
    return bytes <= r->merge_bytes && rate <= r->merge_rate;
}

/* Merges only neighbours with the same leader and the same members. Moving them together for a
 * merge would work against the other balancers. */
bool balance_merge(const struct balance_analysis *s, const struct range_descriptor *d,
                   struct balance_step *out)
{
    const struct balance_rule *r = &s->view->rule;
    if (r->merge_bytes == 0 || d->bounds.is_open || !are_members_healthy(s, d))
        return false;
    for (size_t i = 0; i < s->view->range_count; i++) {
        const struct range_descriptor *right = &s->view->range[i];
        if (right->id.epoch != d->id.epoch || right->bounds.start.n == 0 ||
            !str_eq(right->bounds.start, d->bounds.end) || !uuid_eq(&right->leader, &d->leader) ||
            !are_members_healthy(s, right) || !has_same_members(d, right) ||
            !fits_merge_limits(r, d, right))
            continue;
        *out = (struct balance_step){
            .action = BALANCE_DO_MERGE,
            .kind = BALANCE_MERGE,
            .id = d->id,
            .version = d->version,
            .neighbour = right->id,
            .why = "the range and its neighbour are small and have few commands"};
        return true;
    }
    return false;
}
