/* A state, for the files that share the work of its thread.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>

#include "base/err.h"
#include "base/mem.h"
#include "engine/tables/table_priv.h"

#define HOLES_NAME "HOLES"
#define FULL_RETRY (100 * USEC_MSEC) /* interval between two checks of a full disk */

struct engine_view {
    const void *snap; /* NULL: all reads fail */
};

struct engine_state {
    char *dir; /* owned copy of conf.dir; conf.dir points to it */
    struct engine_state_conf conf;
    struct engine_table *table;
    pthread_t thread;
    bool has_thread;
    bool is_verifying; /* damage must stay as it is */

    pthread_mutex_t mutex; /* protects the queue and the space numbers */
    pthread_cond_t cond;
    struct job *first, **last;
    atomic_bool is_stopping;
    uint64_t space_next, space_end; /* reserved numbers, used upwards */
    /* Reserved numbers for bulk spaces. They are used downwards, so a new space is below all
     * existing ones. 0: none left. */
    uint64_t bulk_next, bulk_end;
    _Atomic uint64_t queue_bytes;
    _Atomic size_t view_count; /* of the waiting jobs */
    _Atomic usec_t due_since;  /* of the oldest job that is not held; 0: none */
    _Atomic usec_t table_lag;
    _Atomic uint64_t hold_bytes;    /* the present limit of held batches */
    _Atomic uint32_t awaited_count; /* number of jobs with a waiting caller */
    atomic_int error;               /* -errno when poisoned */
    atomic_bool is_full;
    _Atomic usec_t table_full_until; /* LevelDB itself waits for space */
    atomic_bool may_wait;            /* for space or a repair: not during the open and the stop */
    uint64_t space_needed;           /* 0: before the first write */

    struct engine_table_owner owner;
    _Atomic int64_t file_bytes;
    _Atomic uint64_t compacted_bytes[ENGINE_COMPACTION_COUNT];
    _Atomic unsigned reader_count; /* scans, iterators and views */
    atomic_bool is_damaged;
    atomic_bool is_halted;   /* damage prevents writes: the jobs wait */
    atomic_bool is_unopened; /* damage prevents reads too */
    atomic_bool is_clearing;
    char damage[ENGINE_DAMAGE_MAX]; /* with the mutex */
    struct {                        /* hole.c */
        struct buf list;            /* with the mutex */
        atomic_size_t count;
        size_t saved_count;
        pthread_mutex_t file_mutex; /* comes before the other one */
    } holes;
    /* The spaces from the first up to the second were in use before the last engine_state_clear. */
    _Atomic uint64_t cleared_from, cleared_to;

    struct job *waiting;               /* the fields from here on belong to the thread */
    usec_t held_until;                 /* latest time at which the waiting batches are written */
    bool has_drops;                    /* there may be dropped spans whose rows must be removed */
    struct buf drop_record, drop_next; /* the span that is being removed, and its next key */
    usec_t drop_at;                    /* earliest time for the next removal of dropped rows */
    struct engine_merge merge;         /* the changes of the current write */
    struct engine_state_done *done;
    size_t done_cap;
};

/* state.c */
/* Makes LevelDB write its newest rows to a table soon. */
void engine_state_cut(struct engine_state *s);
/* This number and those between it and the used ones are not given out any more. */
void engine_state_skip_space(struct engine_state *s, uint64_t space);
/* Writes b to the table, bypassing the queue, and empties b. */
must_use int engine_state_write_now(struct engine_state *s, struct engine_batch *b);
/* Handles the -errno of a job: damage halts the state, and any other error poisons it. */
void engine_state_fail(struct engine_state *s, int error);

/* table.c */
must_use int engine_state_table_open(struct engine_state *s);
/* Replaces the table, which has no readers, by an empty one. */
must_use int engine_state_table_replace(struct engine_state *s);
/* Another thread may use the table only between these two. False: it has no readable rows. */
must_use bool engine_state_table_hold(struct engine_state *s);
void engine_state_table_release(struct engine_state *s);

/* hole.c. The keys are complete, and spans are [lo, hi). */
must_use int engine_holes_load(struct engine_state *s);
void engine_holes_drop_mended(struct engine_state *s); /* when the table has just been opened */
void engine_holes_clear(struct engine_state *s);
/* Adds a hole durably. */
must_use bool engine_holes_save(struct engine_state *s, struct str lo, struct str hi,
                                const char *what);
/* The same for the keys from `first` to `last`. False also if others than rows may be among them. */
must_use bool engine_holes_save_keys(struct engine_state *s, struct str first, struct str last,
                                     const char *what);
/* The smallest span around the holes that overlap a scan. Zero it. */
struct engine_hole_span {
    struct buf lo, hi; /* empty: there is none */
    size_t count;      /* of the holes that were considered */
};
void engine_hole_span_update(struct engine_hole_span *h, struct engine_state *s, struct str lo,
                             struct str hi);
bool engine_holes_have_key(struct engine_state *s, struct str key, char *out_what);

/* drop.c */
/* Removes some rows of the first dropped span. True when it did something. */
bool engine_state_drop_step(struct engine_state *s);
void engine_batch_put_provisional(struct engine_batch *b, uint64_t space);
must_use int engine_state_end_provisional(struct engine_state *s, bool should_drop);
