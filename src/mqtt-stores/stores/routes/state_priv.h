/* The fields of struct stores and struct stores_client that belong to the routes.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "base/list.h"
#include "net/loop.h"

struct stores_local_routes {
    struct net_timer recheck_timer, sweep_timer;
    uint64_t recheck_at, sweep_at; /* positions in the index */
};

struct stores_large_matches {
    struct list waiting; /* the first one may be reading */
    struct net_timer timer;
    bool is_reading;
};

struct stores_ended {
    struct list waiting; /* ended sessions that still have routes */
    size_t waiting_bytes;
    size_t addition_bytes, removal_bytes; /* of the changes of routes in progress (route.c) */
    struct net_timer timer;               /* is set when a removal ends */
};

struct stores_route_audit {
    struct net_timer timer;
    struct buf cursor;      /* the key at which the next page begins */
    uint64_t removed_count; /* of this pass */
    bool is_in_charge;      /* this loop leads the first range of routes */
    bool is_busy;           /* with a page */
};
