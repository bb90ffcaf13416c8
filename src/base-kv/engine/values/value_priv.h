/* A table that keeps large values in append-only files, and pointers to them in LevelDB (VALUES.md).
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>

#include "base/err.h"
#include "base/list.h"
#include "base/mem.h"
#include "engine/tables/table_priv.h"

#define VALUE_HEAD_BYTES 8u
#define VALUE_POINTER_BYTES 24u
#define VALUE_POINTER_BYTES_COMPRESSED 28u
#define VALUE_PATH_BYTES 4096u

/* A position has the number of a file in its upper half, and an offset in the lower one. */
struct value_pointer {
    uint64_t position;    /* of the head */
    uint32_t bytes, crc;  /* of what the file has */
    uint32_t plain_bytes; /* of a compressed value; otherwise 0 */
};

/* The length of the value for its reader. */
static inline uint32_t value_length(const struct value_pointer *p)
{
    return p->plain_bytes > 0 ? p->plain_bytes : p->bytes;
}

static inline uint32_t value_file_number(uint64_t position)
{
    return (uint32_t)(position >> 32);
}

struct value_file {
    uint32_t number, bytes;
    uint32_t live_bytes; /* at the last census, which may be before it was complete */
    uint64_t
        retired_at; /* pins from this serial on cannot reach it; 0: the index may point into it */
};

/* Keeps the files that a snapshot or cursor may read. */
struct value_pin {
    struct list link;
    uint64_t serial;
    uint32_t last_file;
    const void *snap; /* of the index */
};

/* Each sample stands for some bytes of values near its key. Zeros are a valid start. */
struct value_samples {
    struct buf list;
    uint64_t unsampled_bytes;
};

/* The mutexes are taken in the order of their declarations. */
struct value_table {
    struct engine_table head;
    struct engine_table *index;
    struct engine_state_conf conf;
    struct engine_table_owner *owner;
    atomic_int error;       /* of a write; final */
    _Atomic uint64_t bytes; /* of all files */

    pthread_mutex_t write_mutex; /* for writes to the index, and for its snapshots */
    uint64_t link_count;         /* pointers that were copied; under write_mutex */

    struct {
        pthread_mutex_t mutex;
        struct engine_file *file; /* NULL: the next value begins one */
        uint64_t end, synced_end; /* positions */
    } tail;

    pthread_mutex_t mutex;   /* never held during I/O, as event loops take it */
    struct value_file *file; /* by number */
    size_t file_count, file_cap;
    struct list pins;
    uint64_t serial;
    struct value_samples counted, fresh; /* by the last census; written since its start */
    bool is_counted;

    struct value_reclaimer {
        pthread_t thread;
        pthread_cond_t cond;
        bool has_thread;
        atomic_bool is_stopping;
        /* since the start of the last census */
        _Atomic uint64_t deleted_rows, replaced_rows, added_bytes;
    } reclaimer;
};

static inline struct value_table *value_table_of(struct engine_table *t)
{
    return container_of(t, struct value_table, head);
}

/* format.c */
uint32_t engine_value_crc(uint64_t position, struct str value);
void engine_value_head_put(struct buf *out, const struct value_pointer *p);
void engine_value_pointer_put(struct buf *out, const struct value_pointer *p);
/* False: this row of the index has its value itself. */
bool engine_value_pointer_of(struct str key, struct str stored, struct value_pointer *out);
void engine_value_path(const struct value_table *t, uint32_t number, char out[VALUE_PATH_BYTES]);
/* 0: it is another file. */
uint32_t engine_value_number_of_name(const char *name);

/* compress.c */
/* Replaces the content of `out`. False: the value would not shrink enough. */
bool engine_value_compress(struct str value, struct buf *out);
/* Appends the value. False: these are not the compressed `plain_bytes`. */
must_use bool engine_value_expand(struct str compressed, size_t plain_bytes, struct buf *out);

/* files.c */
must_use int engine_value_files_load(struct value_table *t);
void engine_value_files_grow(struct value_table *t, uint64_t end);
/* A copy of the files that are not retired, for mem_free. */
struct value_file *engine_value_files_copy(struct value_table *t, size_t *out_count) must_use;
/* The index of the first file with at least this number. */
size_t engine_value_files_search(const struct value_file *file, size_t count, uint32_t number);
/* like: a pin whose files it keeps; NULL: it keeps the present ones and all later ones. */
void engine_value_pin_add(struct value_table *t, struct value_pin *pin,
                          const struct value_pin *like);
void engine_value_pin_del(struct value_table *t, struct value_pin *pin);
void engine_value_files_remove_retired(struct value_table *t);

/* write.c */
/* With write_mutex. Reorders the changes, and replaces their large values by pointers, which lie in
 * the empty `pointers`. */
must_use int engine_value_write(struct value_table *t, struct engine_change *change, size_t count,
                                bool is_synced, struct buf *pointers);
bool engine_value_belongs_in_file(const struct value_table *t, const struct engine_change *c);
must_use int engine_value_tail_sync(void *table);
/* Later values go to a file with a higher number. */
must_use int engine_value_tail_seal(struct value_table *t, uint32_t number);
/* All values before this position have had their pointers written. */
uint64_t engine_value_tail_end(struct value_table *t);

/* read.c. A reader needs `table`, and is for one thread. */
struct value_reader {
    struct value_table *table;
    enum engine_fs_open how;
    struct engine_file *file;
    uint32_t number;
    char what[ENGINE_DAMAGE_MAX];
};
/* Appends the value. Returns 0, -EBADMSG with `what`, or -errno. */
must_use int engine_value_read(struct value_reader *r, const struct value_pointer *p,
                               struct buf *out);
/* Prefetches the values of up to `count` rows behind this key. Returns their number. */
unsigned engine_value_prefetch(struct value_table *t, const void *snap, struct str key,
                               unsigned count);
/* Makes a hole for a damaged value. Returns ENGINE_STATE_E_NONE, or -EBADMSG if the owner refuses it. */
int engine_value_lose(const struct value_reader *r, struct str key);
void engine_value_reader_deinit(struct value_reader *r);
/* Passes each pointer of the index to fn, until that returns -errno. It may miss those that are written
 * meanwhile. Returns the number of rows, or -errno. */
typedef int value_visit_fn(void *arg, struct str key, const struct value_pointer *p);
must_use int64_t engine_value_visit(struct value_table *t, value_visit_fn *fn, void *arg);

/* size.c */
void engine_value_samples_add(const struct value_table *t, struct value_samples *s, struct str key,
                              size_t bytes);
uint64_t engine_value_size(struct engine_table *table, struct str from, struct str to);

/* reclaim.c */
struct value_round {
    uint64_t rows;      /* of the index */
    usec_t census_usec; /* processor time */
    bool has_more;      /* sparse files are left */
};
/* Takes a census, empties sparse files, and retires the empty ones. */
must_use int engine_value_reclaim(struct value_table *t, struct value_round *out);
uint64_t engine_value_free_bytes(const struct value_table *t);
bool engine_value_is_space_short(const struct value_table *t);

/* scrub.c: makes holes for the values of files that are missing or short. */
void engine_value_find_missing(struct value_table *t);

/* thread.c */
must_use int engine_value_thread_start(struct value_table *t);
void engine_value_thread_stop(struct value_table *t);
