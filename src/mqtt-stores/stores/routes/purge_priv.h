/* Removes the routes of persistent sessions by their incarnation, for a restore.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "stores/stores.h"

/* Set the bounds, and leave the other fields zero. */
struct stores_route_purge {
    uint64_t incarnation_min, incarnation_max;
    uint64_t checked_count;
    bool is_done;
    struct buf key; /* of the next row */
};

/* Continues until it is done, or has checked about count_max further routes. */
void stores_route_purge_run(struct stores_client *c, struct stores_route_purge *purge,
                            uint64_t count_max, stores_done *done, void *arg);
void stores_route_purge_deinit(struct stores_route_purge *purge);
