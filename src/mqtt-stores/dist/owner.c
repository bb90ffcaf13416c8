/* SPDX-License-Identifier: Apache-2.0 */
#include "dist/owner.h"

#include "base/capacity.h"
#include "dist/dist.h"
#include "dist/index_priv.h"
#include "dist/wire_priv.h"

#define STEP_FILTERS ((uint32_t)capacity("step of a sweep", 4096, 1))
#define STEP_REMOVALS 16384 /* one filter may have a million routes */
#define TAG_ROUTE 1

static void strays_may_exist(struct dist_index *index)
{
    index->needs_sweep = true;
    index->sweep_at = 0;
}

/* A zeroed range is in no list. */
void dist_range_end(struct dist_index *index, struct dist_range *range)
{
    if (range->owner == 0)
        return;
    list_del(&range->link);
    range_bounds_free(&range->bounds);
    range->owner = 0;
    strays_may_exist(index);
}

static void range_begin(struct dist_index *index, struct dist_range *range, uint32_t owner,
                        const struct range_bounds *bounds)
{
    *range = (struct dist_range){.bounds = range_bounds_dup(bounds), .owner = owner};
    list_push_back(&index->ranges, &range->link);
}

void dist_range_load_begin(struct dist_index *index, struct dist_range *range,
                           const struct range_bounds *bounds)
{
    dist_range_end(index, range);
    must(index->last_owner < UINT32_MAX);
    range_begin(index, range, ++index->last_owner, bounds);
    range->is_loading = true;
}

void dist_range_load_end(struct dist_index *index, struct dist_range *range)
{
    range->is_loading = false;
    if (index->has_spared_strays)
        strays_may_exist(index);
    index->has_spared_strays = false;
}

void dist_range_split(struct dist_index *index, struct dist_range *left,
                      const struct range_bounds *left_bounds, struct dist_range *right,
                      const struct range_bounds *right_bounds)
{
    struct range_bounds former = left->bounds;
    range_begin(index, right, left->owner, right_bounds);
    left->bounds = range_bounds_dup(left_bounds);
    range_bounds_free(&former);
}

/* ---- the standing of a route ---- */

/* While a merger loads, the mergee may still exist, so a key can be in two ranges.  The higher value
 * counts then. */
enum standing { RANGE_HAS_LEFT, RANGE_IS_LOADING, RANGE_LACKS_IT, RANGE_HAS_IT };

static enum standing standing_of(struct dist_index *index, uint32_t owner,
                                 const struct dist_route *r)
{
    index->key.n = 0;
    dist_key(&index->key, r->tenant, r->filter);

    enum standing best = RANGE_HAS_LEFT;
    list_each_item (range, &index->ranges, const struct dist_range, link) {
        if (!range_bounds_has(&range->bounds, buf_str(&index->key)))
            continue;
        if (range->owner == owner)
            return RANGE_HAS_IT;
        if (best != RANGE_LACKS_IT)
            best = range->is_loading ? RANGE_IS_LOADING : RANGE_LACKS_IT;
    }
    return best;
}

bool dist_route_has_range(struct dist_index *index, const struct dist_route *r)
{
    return standing_of(index, DIST_OWNER_HOST, r) != RANGE_HAS_LEFT;
}

/* ---- sweeps ---- */

/* The index must not change during a visit, so a step first collects its routes. */
struct step {
    struct dist_index *index;
    struct buf lost, moved; /* routes that no longer exist, and those that other nodes have */
    size_t count;
    /* the last question to standing_of, as the receivers of a filter nearly always repeat it */
    const struct dist_filter *filter;
    uint32_t owner;
    enum standing standing;
};

static void collect(struct step *step, struct buf *list, const struct dist_route *r)
{
    if (step->count++ < STEP_REMOVALS)
        dist_wire_put(list, TAG_ROUTE, r);
}

static void remove_routes(struct dist_index *index, struct buf *list, bool is_lost)
{
    struct codec_cursor c = codec_cursor_of(buf_str(list));
    struct codec_field f;
    while (codec_record_next(&c, &f)) {
        struct dist_route r;
        uint32_t member_max;
        must(dist_wire_decode(f.bytes, &r, &member_max));
        must(dist_index_remove(index, DIST_OWNER_ANY, &r, is_lost) == 0);
    }
    buf_deinit(list);
}

/* If there are too many routes, the next step visits the same filters again. */
static bool sweep_step(struct dist_index *index, uint64_t *at, dist_visit_fn *select)
{
    struct step step = {.index = index};
    uint64_t next = *at;
    dist_index_visit(index, &next, STEP_FILTERS, select, &step);
    remove_routes(index, &step.lost, /*is_lost=*/true);
    remove_routes(index, &step.moved, /*is_lost=*/false);
    if (step.count > STEP_REMOVALS)
        return false;
    *at = next;
    return next == 0;
}

static void select_stray(void *arg, const struct dist_filter *f, const struct dist_route *r,
                         uint32_t *owner)
{
    struct step *step = arg;
    if (*owner == DIST_OWNER_HOST)
        return;
    if (f != step->filter || *owner != step->owner) {
        step->filter = f;
        step->owner = *owner;
        step->standing = standing_of(step->index, *owner, r);
    }

    if (step->standing == RANGE_IS_LOADING)
        step->index->has_spared_strays = true;
    else if (step->standing == RANGE_LACKS_IT)
        collect(step, &step->lost, r);
    else if (step->standing == RANGE_HAS_LEFT && dist_route_is_local(step->index, r))
        dist_route_set_owner(step->index, owner, DIST_OWNER_HOST);
    else if (step->standing == RANGE_HAS_LEFT)
        collect(step, &step->moved, r);
}

bool dist_index_sweep_strays(struct dist_index *index)
{
    if (index->needs_sweep && sweep_step(index, &index->sweep_at, select_stray))
        index->needs_sweep = false;
    return !index->needs_sweep;
}

static void select_host_route(void *arg, const struct dist_filter *f, const struct dist_route *r,
                              uint32_t *owner) /* NOLINT(readability-non-const-parameter) */
{
    struct step *step = arg;
    (void)f;
    if (*owner == DIST_OWNER_HOST)
        collect(step, &step->lost, r);
}

bool dist_index_sweep_host_routes(struct dist_index *index, uint64_t *at)
{
    return index->stat.host_routes == 0 || sweep_step(index, at, select_host_route);
}
