/* The interface of the tables that store the rows of a state: LevelDB or memory.
 * SPDX-License-Identifier: Apache-2.0
 *
 * One thread writes to a table; any thread may read it. Keys here are complete: [tag][space, 8
 * bytes big endian][key of the caller], or [tag][key] for rows outside the spaces. */
#pragma once

#include <pthread.h>

#include "base/map.h"
#include "engine/scrub.h"
#include "engine/state.h"

#ifdef __cplusplus
extern "C" {
#endif

#define TAG_DATA 'd'
/* [g][space][varint length of from][from][to]: a span whose rows are to be removed */
#define TAG_DROP 'g'
#define TAG_META 'm'
#define TAG_STORE 's'

#define ENGINE_VALUE_BYTES_MIN 512u /* the default of value_bytes_min */

struct engine_table;
struct engine_cursor;

struct engine_change {
    struct str key, value;
    bool is_del;
    bool is_new;     /* the table has no row with this key */
    struct str tail; /* further bytes of the value; a table gets no such change */
};

struct engine_row {
    struct str key, value; /* the value may be unread (state.h) */
};

struct engine_table_ops {
    /* Applies all changes atomically. Returns 0 or -errno. */
    int (*write)(struct engine_table *t, const struct engine_change *change, size_t count,
                 bool is_synced);
    /* Returns 0, ENGINE_STATE_E_NONE or -errno. */
    int (*get)(struct engine_table *t, struct str key, struct buf *out);
    /* Gives the row `to` the value of `from` without writing that value again. Returns 0, -errno, or
     * ENGINE_STATE_E_NONE if the value is in no value file. May be NULL. */
    int (*link)(struct engine_table *t, struct str from, struct str to);
    const void *(*snap)(struct engine_table *t, bool is_long); /* as engine_state_long_view */
    void (*release)(struct engine_table *t, const void *snap);
    struct engine_cursor *(*cursor)(struct engine_table *t, const void *snap);
    /* Moves to the first row at or after key, or with is_before to the last row before key (an
     * empty key: the last row of all). `step` continues from there. Both return 0,
     * ENGINE_STATE_E_NONE or -errno. */
    int (*seek)(struct engine_cursor *c, struct str key, bool is_before, struct engine_row *out);
    int (*step)(struct engine_cursor *c, bool is_back, struct engine_row *out);
    void (*cursor_free)(struct engine_cursor *c);
    /* Later writes go to other files than earlier ones. NULL: the table has no files. */
    int (*cut)(struct engine_table *t);
    void (*close)(struct engine_table *t);
    /* The approximate bytes of [from, to) in the files. NULL: the table has no files. */
    uint64_t (*size)(struct engine_table *t, struct str from, struct str to);
    /* Reads an unread value. Returns 0, -errno, or ENGINE_STATE_E_NONE for a lost one, which becomes a hole. */
    int (*load)(struct engine_cursor *c, struct engine_row *row);
};

/* Common head; each implementation adds its own fields after it. */
struct engine_table {
    const struct engine_table_ops *ops;
};

/* A table with files calls these on any thread. */
struct engine_table_owner {
    void (*damaged)(struct engine_table_owner *owner, const char *what);
    /* A block with keys from `first` to `last` is lost. True: readers know, so it may count as empty. */
    bool (*lost)(struct engine_table_owner *owner, struct str first, struct str last,
                 const char *what);
    /* The disk is full. Waits a moment; false: the write must fail. */
    bool (*wait_for_space)(struct engine_table_owner *owner);
    void (*file_bytes_changed)(struct engine_table_owner *owner, int64_t change);
    /* The table must merge files before it takes much more. lag: for engine_state_lag; 0: no longer. */
    void (*lag_changed)(struct engine_table_owner *owner, usec_t lag);
    void (*compacted)(struct engine_table_owner *owner, enum engine_compaction cause,
                      uint64_t bytes);
};

/* The table of a state with files: LevelDB with value files. */
int engine_values_open(const struct engine_state_conf *conf, struct engine_table_owner *owner,
                       struct engine_table **out, struct buf *out_why);
int engine_values_scrub(struct engine_table *table, struct engine_scrub *scrub);
/* The number of the value file that a finding is about; 0: it is about something else. */
uint32_t engine_values_file_of_finding(struct str what);
/* Reads the values that the keys from lo to before hi have in this file. */
bool engine_values_are_readable(struct engine_table *table, uint32_t file, struct str lo,
                                struct str hi);

static inline size_t engine_value_bytes_min(const struct engine_state_conf *conf)
{
    return conf->value_bytes_min > 0 ? conf->value_bytes_min : ENGINE_VALUE_BYTES_MIN;
}

static inline bool engine_has_value_files(const struct engine_state_conf *conf)
{
    return conf->has_value_files != NULL && conf->has_value_files(conf->arg);
}

/* Makes durable what the written rows depend on. Returns 0 or -errno. */
struct engine_barrier {
    int (*sync)(void *arg); /* NULL: nothing */
    void *arg;
};

int engine_level_open(const struct engine_state_conf *conf, struct engine_table_owner *owner,
                      struct engine_barrier barrier, struct engine_table **out,
                      struct buf *out_why);
/* Does engine_scrub_state for the files. */
int engine_level_scrub(struct engine_table *t, const char *dir, struct engine_scrub *scrub);
/* Makes a closed database of what is readable in its files. */
int engine_level_rebuild(const struct engine_state_conf *conf, struct engine_table_owner *owner);
/* In place of the file with the holes. */
struct buf *engine_mem_holes(struct engine_mem *mem);
int engine_mem_open(struct engine_mem *mem, bool is_own, struct engine_table **out);

usec_t engine_state_now(void);
void engine_cond_init(pthread_cond_t *cond); /* with that clock */

struct engine_batch {
    /* per change: operation, varint length of the key, key, varint length of the value, value */
    struct buf ops;
    struct shared_buf **buffer; /* of the tails */
    size_t buffer_count, buffer_cap;
    size_t buffer_bytes, tail_bytes;
};

/* Appends a complete key. space is used only for rows and dropped spans. */
void engine_key_put(struct buf *b, char tag, uint64_t space, struct str key);
/* Appends the complete key at which a span of rows ends; an empty `to` means the end of the space. */
void engine_key_put_end(struct buf *b, uint64_t space, struct str to);
/* These two take complete keys. */
void engine_batch_put_raw(struct engine_batch *b, struct str key, struct str value);
void engine_batch_del_raw(struct engine_batch *b, struct str key);

/* Iterates over the changes of a batch in order. Start with *at = 0; false at the end. */
bool engine_batch_next(const struct engine_batch *b, size_t *at, struct engine_change *out);

/* Collects the changes of several batches and keeps only the last change of each key. Zeros are a
 * valid start. Call engine_merge_end before reading `change`, and engine_merge_clear before the
 * next use. */
struct engine_merge {
    struct engine_change *change; /* keys and values point into the batches */
    size_t count, cap;
    size_t put_count, del_count; /* of all added changes */
    struct map map;
    struct buf joined; /* the values that had a tail */
};
void engine_merge_add(struct engine_merge *m, const struct engine_batch *b);
void engine_merge_end(struct engine_merge *m);
void engine_merge_clear(struct engine_merge *m);
void engine_merge_deinit(struct engine_merge *m);

#ifdef __cplusplus
}
#endif
