/* The state that only recovery/ uses.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <pthread.h>

#include "engine/state.h"
#include "kv/damage.h"
#include "kv/disk.h"
#include "net/loop.h"

struct kv_recovery_replica {
    struct kv_snapshot_receiver *receiver; /* running or suspended */
    uint64_t sent_index, sent_bytes;       /* of the last one that was sent completely */
    usec_t sent_at;
    uint64_t missing_room; /* for the snapshot that was refused */
    usec_t behind_at;      /* since then it is behind; 0: it is not */
    uint64_t goal_index;   /* an arbiter: the commit index at goal_at */
    usec_t goal_at;
    unsigned current_count; /* checks at which it was not behind */
    struct {                /* refill.c, salvage.c */
        enum kv_remedy remedy;
        usec_t ask_at;      /* for rows */
        usec_t alone_since; /* no other replica could send some; 0: one can */
        bool lacks_entries; /* between its rows and its log */
        bool is_salvaging;
    } damage;
};

struct kv_recovery_home {
    struct list senders; /* of snapshots */
    struct {             /* log_retention.c: syncs of the rows */
        usec_t at;
        bool is_running;
    } sync;
    struct kv_finding { /* refill.c: the worst damage */
        enum kv_remedy remedy;
        char what[ENGINE_DAMAGE_MAX];
    } damage;
    struct list damaged_replicas;     /* of damaged.c */
    _Atomic unsigned salvage_request; /* the last one that it has seen */
    unsigned repair_step;             /* the last one that this loop has done */
    usec_t replaced_at; /* catch_up.c: deleted replicas count as replaced then; 0: there are none */
};

struct kv_recovery_loop {
    /* the numbers of a struct kv_catch_up, for any thread */
    _Atomic uint64_t catch_up[sizeof(struct kv_catch_up) / sizeof(uint64_t)];
};

struct kv_recovery_store {
    _Atomic unsigned ended_count; /* loops that have done this step */
    usec_t due_at;                /* of loop 0; 0: the store needs no repair */
    bool is_reported;
    bool keeps_logs;           /* of the running repair */
    bool has_lost_meta;        /* at the start */
    bool has_unopened_replica; /* the same: its rows may be the only ones */
};

struct kv_recovery_node {
    /* The snapshot bytes that were sent so far use up the rate limit until this time. */
    _Atomic usec_t snapshot_busy_until;
    _Atomic uint64_t snapshot_awaited_bytes; /* that the running snapshots will still bring */
    _Atomic bool is_log_damaged;  /* scrub.c: the replicas keep no entries for other members */
    pthread_mutex_t damage_mutex; /* for the damage of the homes, and the results below */
    struct {
        _Atomic unsigned request;       /* counts kv_salvage_begin */
        _Atomic unsigned running_count; /* of ranges */
        struct kv_salvaged *result;
        size_t count, cap;
    } salvage;
};
