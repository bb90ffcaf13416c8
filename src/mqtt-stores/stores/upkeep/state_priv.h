/* The fields of struct stores and struct stores_client that belong to the background work.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "base/buf.h"
#include "base/list.h"
#include "net/loop.h"
#include "stores/stores.h"

struct stores_orphan_progress {
    struct net_timer timer;
    usec_t began_at;       /* 0: nothing was logged */
    uint64_t detached_hlc; /* the wills that became due later are those of other clients */
};

struct stores_orphans {
    struct list led_ranges; /* struct led_range: ranges with their leader on this loop */
    struct net_timer search_timer;
    struct stores_orphan_progress progress;
    usec_t reroute_until;
    usec_t members_known_at; /* from then on an unknown node counts as dead */
};

struct stores_witness {
    struct buf alive;   /* the last answer: the processes that are alive for the witness */
    usec_t valid_until; /* of that answer */
    bool is_asking;
    size_t next; /* the search for a witness begins at this member */
    struct net_timer retry_timer;
    void (*on_change)(struct stores_client *c);
};

/* The part of one loop. */
struct stores_disk_loop {
    struct list replicas; /* the loaded replicas of the inbox store on this loop */
    struct net_timer timer;
    _Atomic uint64_t used_bytes, kept_bytes;
    int64_t loaded_bytes; /* what replicas had when they came, less what they had when they went */
    _Atomic int64_t
        grown_bytes; /* used_bytes without loaded_bytes: a loaded replica is no growth */
};

struct stores_census_loop {
    struct list retain_replicas;
    struct stores_footprint_table *_Atomic table; /* the sums of this loop; NULL: none yet */
    _Atomic uint64_t counted_name_bytes;          /* admitted_name_bytes when it made them */
};

#define STORES_DISK_SAMPLE_COUNT 12

/* What a node tells the others. */
struct stores_disk_report {
    uint64_t max_bytes, used_bytes;
    uint64_t room;     /* free space above the reserve; UINT64_MAX: not known */
    bool is_exhausted; /* less than half of the reserve is free */
    bool keeps_too_much;
};

/* The part of loop 0. */
struct stores_disk_budget {
    struct stores_disk_report own, announced;
    /* For all loops: free space or copies are about to stop a queue; no room is left. */
    _Atomic bool is_short, is_at_reserve;
    _Atomic bool must_trim;     /* a node keeps too much */
    _Atomic uint64_t copy_room; /* of this node */
    usec_t copies_until;        /* until then, surplus copies may be what fills the budget */
    uint64_t kept_bytes;
    int64_t grown_bytes;
    struct stores_disk_sample {
        usec_t at;
        int64_t grown_bytes;
    } sample[STORES_DISK_SAMPLE_COUNT]; /* oldest first */
    unsigned sample_count;
};
