/* The state that only queues/ uses.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "base/map.h"

struct inbox_recent {
    struct map by_id;
    struct list by_age;
    size_t bytes;
};

struct inbox_queues_machine {
    struct map shared, garbage;
    struct map series, spare_payloads; /* payload.c */
    struct map holds, resting_holds;   /* hold.c */
    struct map seen_sets;              /* seen_set.c */
    uint64_t last_set_serial;          /* not replicated */
    bool may_have_copies;              /* not replicated: of shared messages, since a merge */
    uint64_t disk_bytes, kept_bytes;   /* of all queues and shared messages */
    uint64_t key_bytes;                /* the sum of inbox_footprint.key_bytes */
    /* Not replicated (garbage.c): the time of the next step, when the first of the present rows GARBAGE was
     * added, and when a queue that drains fast last added rows. */
    uint64_t next_garbage_ms, garbage_since_ms, drained_ms;
    struct inbox_recent recent; /* not replicated (recent.c) */
};

struct inbox_queues_session {
    /* for each filter: varint length, filter, options, varint sub id (inbox_subs_encoded) */
    char *subs;
    struct inbox_subs_index *subs_index; /* not replicated; NULL: few filters */
    struct map *replays;                 /* by filter (replay.c); NULL: none */
    struct inbox_seen_set *seen_set;     /* NULL: empty */
    /* The offsets of the backlog while the session rests (queue.c); otherwise 0. */
    uint64_t resting_acked_offset, resting_end_offset;
    struct inbox_resting_holds *resting_holds; /* NULL: none */
    uint32_t subs_len;
    uint32_t last_sub; /* not replicated: sub_count of its owner after its last one; 0: none */
};
