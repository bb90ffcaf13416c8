/* Sums up the subscribers of a group.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "dist/summary.h"

static bool is_acknowledging(const struct dist_receiver *r)
{
    return (r->options & DIST_OPTION_QOS) > 0 && dist_receiver_is_live(r);
}

static bool has_acknowledging_receiver(const struct dist_filter *f)
{
    for (const struct dist_receiver *r = dist_filter_receivers(f); r; r = dist_receiver_next(r))
        if (is_acknowledging(r))
            return true;
    return false;
}

/* Tells whether the further members of the group cannot change the summary. */
static bool is_complete(const struct dist_summary *s, const struct dist_group *g)
{
    return s->member_count == DIST_MEMBER_SAMPLE_SIZE &&
           (s->has_acknowledging || !dist_group_has_acknowledging(g)) &&
           (s->persistent.kind != 0 || !dist_group_has_persistent(g));
}

struct dist_summary dist_summary_of(const struct dist_index *index, const struct dist_route *group)
{
    struct dist_summary s = {.member_count = 0};
    const struct dist_filter *f = dist_index_find(index, group->tenant, group->filter);
    if (group->share == DIST_SHARE_NONE) {
        s.has_acknowledging = f != NULL && has_acknowledging_receiver(f);
        return s;
    }

    const struct dist_group *g = dist_group_find(index, f, group->share, group->group);
    if (g == NULL)
        return s;

    struct dist_member_cursor members = dist_group_members(g);
    for (const struct dist_receiver *r; !is_complete(&s, g) && (r = dist_member_next(&members));) {
        if (dist_receiver_is_live(r) && s.member_count < DIST_MEMBER_SAMPLE_SIZE)
            s.member_count++;
        s.has_acknowledging |= is_acknowledging(r);

        if (r->kind == DIST_KIND_INBOX && s.persistent.kind == 0) {
            s.persistent = *group;
            dist_receiver_to_route(r, &s.persistent);
        }
    }
    return s;
}
