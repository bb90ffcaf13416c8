/* The fields of struct stores and struct stores_client that belong to inserts.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "base/list.h"
#include "base/map.h"
#include "net/loop.h"

/* The broadcasts of a loop. */
struct stores_broadcasts {
    struct map lines;  /* by publisher */
    struct list turns; /* the same lines; the first one is next */
    struct net_timer timer;
    size_t waiting_bytes;
    size_t sent_receivers,
        sent_bytes; /* of the steps without an answer; receivers with their cost */
    usec_t sent_at; /* of the last step */
    bool is_stopped;
};

/* The series that a loop is filling. */
struct stores_series {
    struct map by_audience;
    uint64_t origin, count;
};

#define STORES_ROOM_SET_SIZE 8

/* All loops read and write it. */
struct stores_room {
    _Atomic usec_t short_until;
    /* A hash selects the set. A queue that loses its slot in a full set is found again. */
    _Atomic uint64_t id[1024][STORES_ROOM_SET_SIZE];
};
