/* The applied state of one store: ordered rows that its own thread writes.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Rows belong to spaces. A space is a number that one replica received for its rows, and that is
 * never used again. So a few meta rows in one batch are enough to install a snapshot or to drop a
 * range. A merged range has rows in several spaces; the caller keeps their list in the meta row of
 * the range.
 *
 * Guarantee: batches are applied in the order of the writes, and each one completely or not at all.
 * After any crash, including a power loss, the state contains a prefix of the batches without a
 * gap. Nothing is synced unless requested. After a crash the caller replays the Raft log from the
 * applied index, which it stores in the same batch as the rows.
 *
 * Threads: any thread may write. The thread of the state posts the completions (or
 * engine_state_step does). scan and the views block on the disk: call them on a worker thread.
 * A disk error poisons the state: everything completes with -errno, and the process must end. A
 * nearly full disk is no error: batches wait, and reads
 * continue. A read that meets damage fails with -EBADMSG. A damaged block of rows becomes a hole, and
 * writes go on. When a write meets other damage, all jobs wait for engine_state_clear. */
#pragma once

#include "base/buf.h"
#include "base/log.h"
#include "base/usec.h"
#include "engine/fs.h"

struct engine_state;
struct engine_view; /* the rows at one moment */
/* the rows of a state without files, for simulators; they remain after engine_state_close */
struct engine_mem;

enum engine_state_outcome {
    ENGINE_STATE_E_NONE = 1, /* no such row */
    ENGINE_STATE_E_MORE,     /* a limit was reached before the end of the span */
};

struct engine_state_done {
    void *owner;
    uint64_t tag;
    int result; /* 0 or -errno */
    /* Result of engine_state_view, owned by the caller. Otherwise NULL. */
    struct engine_view *view;
};

struct engine_state_conf {
    const char *dir; /* directory of the database; NULL: keep the rows in memory */
    /* Only with dir NULL: existing rows to continue with. NULL: start empty and free the rows at
     * close. */
    struct engine_mem *mem;
    struct engine_fs fs;         /* only with a dir */
    uint64_t write_buffer_bytes; /* also the size of a value file; 0: 8 MiB */
    uint64_t cache_bytes;        /* 0: 8 MiB */
    /* bytes of waiting batches at which engine_state_backpressure returns 100; 0: 64 MiB */
    uint64_t queue_bytes_max;
    /* Batches wait while the disk has less free space than this. 0: 4 write buffers. */
    uint64_t space_min_bytes;
    /* Batches without an owner may wait this long, and up to hold_bytes_max bytes (0: 16 MiB). So
     * rows that are removed soon after they were written never reach the disk. A later view, sync,
     * or batch with an owner ends the wait at once. 0: no wait. */
    usec_t hold_usec;
    uint64_t hold_bytes_max;
    /* time with hardly any deletions after which the space of deleted rows is released; 0: 5 s */
    usec_t calm_usec;
    uint64_t drop_bytes_per_sec; /* speed limit for the removal of dropped rows; 0: 256 MiB */
    bool is_inline; /* no thread; the owner calls engine_state_step. Only with dir NULL. */
    /* A database that is too damaged to open gives a state whose reads fail, instead of an error. */
    bool may_be_damaged;
    /* only for tests: omits the measures that keep the guarantee above across a power loss */
    bool is_unordered;
    const struct log *log;
    /* The thread of the state calls this before it writes rows. It must make durable what the rows
     * depend on, so that no crash leaves rows without it. Returns 0, or -errno, which poisons the
     * state. NULL: nothing to do. */
    int (*before_write)(void *arg);
    /* Tells on any thread whether large values may go to files that older versions cannot read (VALUES.md).
     * NULL: never, and existing files are only read. */
    bool (*has_value_files)(void *arg);
    uint32_t value_bytes_min; /* smaller values stay in LevelDB; 0: 512 */
    bool compresses_values;   /* in value files */
    void (*done)(void *arg, const struct engine_state_done *done,
                 size_t count); /* as in engine/log.h */
    void *arg;
};

/* Returns 0 or -errno. -EBADMSG: the database is damaged; the reason is in the log output. */
must_use int engine_state_open(const struct engine_state_conf *conf, struct engine_state **out);

/* Applies the waiting batches, posts the completions and stops. The caller must free all views
 * first. Returns NULL. */
struct engine_state *engine_state_close(struct engine_state *s);

/* Before a stop: jobs that would wait for disk space or for a repair fail instead. */
void engine_state_stop_waiting(struct engine_state *s);

/* -- Damage. Any thread may call. */

#define ENGINE_DAMAGE_MAX 320

/* A hole is a span in which rows may be missing or outdated. It stays while the state is open, so the
 * rows must move to another space. An empty `to` means the end of the space. out_what (may be NULL) gets
 * the finding. */
bool engine_state_has_hole(struct engine_state *s, uint64_t space, struct str from, struct str to,
                           char out_what[ENGINE_DAMAGE_MAX]);
size_t engine_state_hole_count(const struct engine_state *s);
/* For rows that the caller misses. Does not block, so a restart may forget this hole. */
void engine_state_add_hole(struct engine_state *s, uint64_t space, struct str from, struct str to,
                           const char *what);

/* Tells whether damage was found that concerns all rows. out_what (may be NULL) gets the first finding. */
bool engine_state_is_damaged(struct engine_state *s, char out_what[ENGINE_DAMAGE_MAX]);
/* Tells whether the damage prevents writes. */
bool engine_state_is_halted(const struct engine_state *s);
/* Reports damage that the caller has found in the rows. */
void engine_state_set_damaged(struct engine_state *s, const char *what);

/* Deletes all rows with their files, as soon as all views are freed. This ends any damage, and needs
 * no free space. Until then, reads fail and jobs complete without an effect. */
void engine_state_clear(struct engine_state *s);
bool engine_state_is_clearing(const struct engine_state *s);
/* Tells whether engine_state_clear has taken the rows of this space. Reads of them fail. */
bool engine_state_is_cleared(const struct engine_state *s, uint64_t space);

/* -- Writing */

struct shared_buf;
struct engine_batch; /* the caller owns it until engine_state_write takes it */
struct engine_batch *engine_batch_new(void) must_use;
struct engine_batch *engine_batch_free(struct engine_batch *b);
size_t engine_batch_bytes(const struct engine_batch *b);
/* reserves memory for the expected size */
void engine_batch_reserve(struct engine_batch *b, size_t bytes);

void engine_batch_put(struct engine_batch *b, uint64_t space, struct str key, struct str value);
/* Puts a row whose key must not exist. If the row is deleted before it is written, nothing is
 * written at all. */
void engine_batch_put_new(struct engine_batch *b, uint64_t space, struct str key, struct str value);
/* A value of two parts. The tail lies in `buffer`. */
struct engine_tailed {
    struct str head, tail;
    struct shared_buf *buffer;
};
/* The same, but the batch keeps a reference in place of a copy of the tail. */
void engine_batch_put_new_with_tail(struct engine_batch *b, uint64_t space, struct str key,
                                    struct engine_tailed value);
void engine_batch_del(struct engine_batch *b, uint64_t space, struct str key);

/* Meta rows are outside the spaces: descriptions of ranges, applied indexes, tombstones of
 * replicas. */
void engine_batch_put_meta(struct engine_batch *b, struct str key, struct str value);
void engine_batch_del_meta(struct engine_batch *b, struct str key);

/* Marks the rows of a space in [from, to) as dropped. They must not be read again. They are removed
 * in the background, also after a restart. An empty `to` means the end of the space. */
void engine_batch_drop(struct engine_batch *b, uint64_t space, struct str from, struct str to);

/* Copies the row `from`, as it is when the copy is made, to the key `to`. Only for
 * engine_state_copy. */
void engine_batch_copy(struct engine_batch *b, uint64_t from_space, struct str from,
                       uint64_t to_space, struct str to);

/* Takes a batch of copies. They are made after the earlier writes and before the later ones. A
 * crash may leave only some of them, so a caller that does not find its next write after a crash
 * must repeat the copies. */
void engine_state_copy(struct engine_state *s, struct engine_batch *b);

/* Takes the batch. Never refuses and never blocks; callers must respect engine_state_backpressure. Readers
 * see the batch when it has completed. owner NULL: no caller waits for the completion, which is
 * posted nevertheless. */
void engine_state_write(struct engine_state *s, struct engine_batch *b, void *owner, uint64_t tag);

/* Completes when all earlier batches are durable. Then the Raft log may be compacted up to their
 * applied index. */
void engine_state_sync(struct engine_state *s, void *owner, uint64_t tag);

/* Completes with a view of the rows directly after the earlier batches. It keeps all files of its
 * moment. */
void engine_state_view(struct engine_state *s, void *owner, uint64_t tag);

/* The same for a backup or a transfer. This view keeps only replaced rows, but its end may delay writes for
 * one merge of LevelDB. */
void engine_state_long_view(struct engine_state *s, void *owner, uint64_t tag);

/* Returns a new, unused space number. Any thread may call. */
uint64_t engine_state_new_space(struct engine_state *s);

/* Returns a new space for many rows that are written in the order of their keys (a snapshot).
 * LevelDB then writes these rows only once, as long as nothing else is written meanwhile, because
 * it need not merge them with existing rows. */
uint64_t engine_state_new_bulk_space(struct engine_state *s);

/* Returns a bulk space that the next open drops, unless engine_batch_settle was written for it. So a
 * crash in the middle of a snapshot leaves no rows. */
uint64_t engine_state_new_provisional_space(struct engine_state *s);
void engine_batch_settle(struct engine_batch *b, uint64_t space);

/* Tells how full the queue of batches is, from 0 to 100 (no writes now). -errno: the
 * state is poisoned. */
int engine_state_backpressure(const struct engine_state *s);
/* How long batches wait because they come faster than they are written. 0 for an inline state. */
usec_t engine_state_lag(const struct engine_state *s);
/* Tells whether batches wait for disk space. */
bool engine_state_is_full(const struct engine_state *s);

/* Only for inline states: applies all waiting batches and removes some dropped rows. True when it
 * did something. */
bool engine_state_step(struct engine_state *s);

/* -- Reading. A NULL view means the current rows. */

struct engine_scan {
    uint64_t space;
    bool is_meta;             /* the meta rows; space is ignored */
    bool is_reverse;          /* from the end of the span to its start */
    bool is_salvage;          /* returns what is left in holes */
    struct str from, to;      /* [from, to); an empty `to` means the end of the space */
    size_t row_max, byte_max; /* 0: no limit. At least one row is returned. */
    /* Called for each row; key and value are valid during the call. Returning false ends the
     * scan. */
    bool (*row)(void *arg, struct str key, struct str value);
    /* True: a value in a value file stays unread. NULL: all are read. */
    bool (*skips_value)(void *arg, struct str key);
    void *arg;
};

/* Such a value has only its length. */
static inline bool engine_value_is_unread(struct str value)
{
    return value.p == NULL && value.n > 0;
}

/* Returns 0 when row() got all rows of the span, ENGINE_STATE_E_MORE when a limit or row() ended
 * the scan, or -errno. */
must_use int engine_state_scan(struct engine_state *s, const struct engine_view *view,
                               const struct engine_scan *scan);

/* Estimates the compressed size of a span without reading it. The latest rows are missing, and so are
 * all rows of a state without files. */
uint64_t engine_state_file_bytes(struct engine_state *s, uint64_t space, struct str from,
                                 struct str to);

/* The size of all files with rows. Does not block. */
uint64_t engine_state_total_bytes(const struct engine_state *s);

/* Why rows or values are written once more. */
enum engine_compaction {
    ENGINE_COMPACTION_FLUSH,       /* the write buffer becomes a table */
    ENGINE_COMPACTION_SIZE,        /* a level is full */
    ENGINE_COMPACTION_READS,       /* reads have had to look into several tables */
    ENGINE_COMPACTION_DEAD_ROWS,   /* deleted and replaced rows take much space */
    ENGINE_COMPACTION_DEAD_VALUES, /* the same in a value file */
    ENGINE_COMPACTION_COUNT,
};

/* The bytes that were written for this cause since the state was opened. Does not block. */
uint64_t engine_state_compacted_bytes(const struct engine_state *s, enum engine_compaction cause);

struct engine_view *engine_view_free(struct engine_state *s, struct engine_view *v);

/* Reads a view row by row, for a long transfer with pauses. Key and value are valid until the next
 * call. */
struct engine_iter;
struct engine_iter *engine_iter_new(struct engine_state *s, const struct engine_view *view,
                                    uint64_t space, struct str from, struct str to) must_use;
/* Returns 0 with a row, ENGINE_STATE_E_NONE at the end, or -errno. */
must_use int engine_iter_next(struct engine_iter *it, struct str *out_key, struct str *out_value);
struct engine_iter *engine_iter_free(struct engine_iter *it);

/* -- Rows in memory, for simulators */

struct engine_mem *engine_mem_new(void) must_use;
struct engine_mem *engine_mem_free(struct engine_mem *m);

/* Reads a closed database completely. Returns 0, -EBADMSG with a description of the first damage in
 * out_what, or -errno. */
must_use int engine_state_verify(const struct engine_state_conf *conf, struct buf *out_what);
