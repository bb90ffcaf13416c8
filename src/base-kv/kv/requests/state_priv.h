/* The state that only requests/ uses.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/map.h"
#include "base/uuid.h"
#include "net/loop.h"

/* Order of the clients' batches (sequence.c): valid for one term and boundary version. */
struct kv_senders {
    struct map by_id;
    uint64_t term;
    uint32_t boundary;
};

struct kv_lease {
    struct kv_lease_holder *reader; /* leader: the known readers */
    size_t count, cap;
    struct list unanswered; /* entries that are applied here but not answered */
    struct net_timer timer;
    uint64_t reported, reported_term; /* follower: applied index that this term's leader knows */
    size_t member_count;
    usec_t removal_until; /* a replica that was removed may still have a lease */
};

struct kv_lag { /* of the slowest follower */
    struct uuid node;
    usec_t usec, until;
};

struct kv_requests_replica {
    struct list queued; /* entries that are not proposed yet */
    size_t queued_bytes;
    struct kv_entry *current;      /* raft is deciding about this one */
    struct list appended;          /* proposed entries */
    uint32_t in_flight_count;      /* of these, entries that are not applied */
    usec_t last_at, last_patience; /* of the entry that was proposed last */
    usec_t last_awaited_at;        /* of the last one that somebody waited for */
    unsigned vain_wait_count;      /* waits in a row that brought no further commands */
    usec_t waits_again_at;         /* after too many of these */
    unsigned pause_doublings;
    struct net_defer beat;       /* ends the wait of the first queued entry */
    struct net_timer turn_timer; /* for a large entry */
    struct kv_entry *tick;       /* the machine's own commands */
    struct kv_senders senders;
    struct kv_lease lease;
    struct kv_lag lag;
    struct {                    /* read.c: linear reads */
        struct list new;        /* of this turn */
        struct list waiting;    /* for raft, or until the index is applied */
        struct net_timer timer; /* ends the reads that wait too long at a follower */
    } reads;
};

struct kv_requests_home {
    struct list reads;                 /* queries that need rows (read.c) */
    struct list long_jobs, short_jobs; /* those with a view; the first of each list runs */
};
