/* Checks where the replicas of one node store their rows.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The spans of a replica are its bounds, without gaps.
 * 2. No two open replicas of a store have a key of one space in common: otherwise one of them could
 *    delete or transfer rows of the other.
 * 3. If the state machines of a store share data, the bounds of its replicas do not overlap. */
#pragma once

#include "kv/replica/replica_priv.h"

static bool span_ends_before(const struct kv_span *a, const struct kv_span *b)
{
    return a->to.n > 0 && str_cmp(buf_str(&a->to), buf_str(&b->from)) <= 0;
}

static const char *spans_error(const struct kv_spans *s, const struct range_bounds *b)
{
    struct str end = b->is_open ? STR("") : b->end;
    if (!str_eq(buf_str(&s->at[0].from), b->start) ||
        !str_eq(buf_str(&s->at[s->count - 1].to), end))
        return "the rows of a replica are not those of its bounds";
    for (size_t i = 1; i < s->count; i++)
        if (!str_eq(buf_str(&s->at[i - 1].to), buf_str(&s->at[i].from)))
            return "there is a gap in the rows of a replica";
    return NULL;
}

static const char *spans_overlap_error(const struct kv_spans *a, const struct kv_spans *b)
{
    for (size_t i = 0; i < a->count; i++)
        for (size_t k = 0; k < b->count; k++)
            if (a->at[i].space == b->at[k].space && !span_ends_before(&a->at[i], &b->at[k]) &&
                !span_ends_before(&b->at[k], &a->at[i]))
                return "two replicas have the same rows";
    return NULL;
}

/* The error in the rows of this node's replicas; NULL: none. */
static const char *rows_error(const struct kv_loop *l)
{
    const char *error = NULL;
    list_each (&l->replicas, x) {
        struct kv_replica *r = container_of(x, struct kv_replica, link);
        if (error || r->life.is_closed || !r->has_range)
            continue;
        struct kv_spans s = kv_spans_all(&r->spaces, &r->range.bounds);
        error = spans_error(&s, &r->range.bounds);
        for (struct list *y = x->next; !error && y != &l->replicas; y = y->next) {
            struct kv_replica *o = container_of(y, struct kv_replica, link);
            if (o->life.is_closed || !o->has_range || o->home->store != r->home->store)
                continue;
            struct kv_spans t = kv_spans_all(&o->spaces, &o->range.bounds);
            error = spans_overlap_error(&s, &t);
            kv_spans_free(&t);
            if (r->home->store->conf.is_one_loop &&
                range_bounds_overlap(&r->range.bounds, &o->range.bounds))
                error = "two state machines with shared data have the same keys";
        }
        kv_spans_free(&s);
    }
    return error;
}
