/* What the queue of a group needs to know about the routes of its subscribers.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "dist/index.h"

#define DIST_MEMBER_SAMPLE_SIZE 1000u

/* Members on dead nodes are left out. */
struct dist_summary {
    uint32_t member_count;        /* at most DIST_MEMBER_SAMPLE_SIZE; there may be more then */
    bool has_acknowledging;       /* a subscriber has QoS 1 or 2 */
    struct dist_route persistent; /* of one persistent member; kind 0: there is none */
};

/* Only the tenant, filter, share and group of `group` count. DIST_SHARE_NONE stands for the ordinary
 * receivers of the filter, as the readers of a named queue are; they are no members. The texts of the
 * result are views of `group` and of the index. */
struct dist_summary dist_summary_of(const struct dist_index *index, const struct dist_route *group);
