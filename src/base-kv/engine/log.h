/* One Raft log for all groups of a node.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The groups (one for each replica of a range) of all stores share one sequence of segments.
 * Batches that wait at the same time cost one write and one fdatasync together. Hard state, entries
 * and truncations use the same sequence, so a vote and the entries of the same batch become durable
 * together.
 *
 * Threads: any thread may submit and read. Batches are written, and completions are posted, in the
 * order of submission. A log has one writer thread. With conf.is_inline it has none, and
 * engine_log_step does the work.
 *
 * Readers see at least the batches whose completion was posted. Raft itself keeps the entries that
 * are not persisted yet.
 *
 * A failed write or fdatasync poisons the log: this batch and all later ones complete with -errno,
 * nothing is retried, and the process must end (Rebello et al., "Can Applications Recover from
 * fsync Failures?"). A full disk does not poison the log: batches wait until there is space. Call
 * engine_log_admit before accepting new proposals. */
#pragma once

#include "base/buf.h"
#include "base/log.h"
#include "base/uuid.h"
#include "engine/fs.h"

#define ENGINE_LOG_ENTRY_MAX (64u << 20) /* bytes of one entry; callers must split larger data */
#define ENGINE_LOG_KIND_MAX 15           /* largest value of engine_log_entry.kind */

struct engine_log;

enum engine_log_outcome {
    ENGINE_LOG_E_FULL = 1, /* no space on disk; ends when there is space again */
    ENGINE_LOG_E_BUSY,     /* more than queue_bytes_max bytes wait to be written */
    ENGINE_LOG_E_NONE,     /* no such group */
    ENGINE_LOG_E_GONE,     /* the first requested index was compacted */
    ENGINE_LOG_E_BEYOND,   /* the first requested index is after the last entry */
    /* The log of this group is damaged on disk. The replica must be created again from its
     * peers. */
    ENGINE_LOG_E_DAMAGED,
    ENGINE_LOG_E_NEWER,   /* a newer version of the format wrote it */
    ENGINE_LOG_E_FOREIGN, /* a segment belongs to another node */
};

/* The completion of a batch. */
struct engine_log_done {
    void *owner; /* both as submitted */
    uint64_t tag;
    /* 0: durable, or only written for an unsynced batch. -errno: the log is poisoned. */
    int result;
};

struct engine_log_conf {
    const char *dir; /* directory of the log only; created when missing */
    struct engine_fs fs;
    struct uuid node; /* part of every checksum, so a segment of another node is never accepted */
    uint64_t segment_bytes; /* 0: 16 MiB; at least 16 KiB */
    /* limit of engine_log_admit for bytes that wait to be written; 0: 64 MiB */
    uint64_t queue_bytes_max;
    uint32_t segment_spare_max; /* freed segments kept for reuse; 0: 2 */
    /* above this number of segments, live records of the oldest one are moved even if they are
     * many; 0: 16 */
    uint32_t segment_soft_max;
    uint64_t seed;  /* random seed for the salts of segments; 0: from the system */
    bool is_inline; /* no thread; the owner calls engine_log_step */
    const struct log *log;
    /* Reports completed batches in the order of submission. The writer thread calls it (or
     * engine_log_step). It must return quickly, and may call only engine_log_submit. */
    void (*done)(void *arg, const struct engine_log_done *done, size_t count);
    void *arg;
};

/* Opens and recovers the log: reads every segment, drops a torn tail, and reports damage in the log
 * output. Damaged or missing segments do not prevent the open. Groups that may have lost data are
 * marked as damaged; all other groups are complete. Returns 0, -errno (-EBADMSG: the files cannot
 * belong together), ENGINE_LOG_E_NEWER or ENGINE_LOG_E_FOREIGN. */
must_use int engine_log_open(const struct engine_log_conf *conf, struct engine_log **out);

/* Writes the submitted batches, posts their completions and stops. In a poisoned log, waiting
 * batches complete with its error; on a full disk, with -ENOSPC. Returns NULL. */
struct engine_log *engine_log_close(struct engine_log *log);

/* -- Writing */

struct shared_buf;

struct engine_log_entry {
    uint64_t term;
    uint8_t kind; /* chosen by the caller; at most ENGINE_LOG_KIND_MAX */
    struct str data;
    struct shared_buf *buffer; /* for writing: has the data; may be NULL */
};

/* The hard state of Raft. */
struct engine_log_hard {
    uint64_t term;
    uint64_t commit;
    uint8_t vote_n;   /* used bytes of vote; 0: no vote */
    uint8_t vote[32]; /* a replica, encoded by the caller */
};

/* A batch is atomic: after a crash all of it or nothing is there. It may hold records of many
 * groups, which take effect in the order of the calls. The caller owns the batch until
 * engine_log_submit takes it. */
struct engine_log_batch;
struct engine_log_batch *engine_log_batch_new(void) must_use;
struct engine_log_batch *engine_log_batch_free(struct engine_log_batch *b);
size_t engine_log_batch_bytes(const struct engine_log_batch *b);

/* Creates a group with an empty log and floor 0 in term 0. The group must not exist; its number
 * must not be 0. meta is the description that the owner stores with the group. */
void engine_log_put_create(struct engine_log_batch *b, uint64_t group, struct str meta);

/* Removes the group with all its data. The number may be used again. */
void engine_log_put_destroy(struct engine_log_batch *b, uint64_t group);

/* Replaces the description of the group. */
void engine_log_put_meta(struct engine_log_batch *b, uint64_t group, struct str meta);

/* Writes the entries first, first + 1, ... and removes all older entries at or after first. first
 * is above the floor and at most the last index + 1. The data are copied, unless they are large
 * and have a buffer. */
void engine_log_put_entries(struct engine_log_batch *b, uint64_t group, uint64_t first,
                            const struct engine_log_entry *entry, size_t count);

void engine_log_put_hard(struct engine_log_batch *b, uint64_t group,
                         const struct engine_log_hard *hard);

/* Removes the entries at and after `from`. */
void engine_log_put_truncate(struct engine_log_batch *b, uint64_t group, uint64_t from);

/* Removes the entries up to and including index. (index, term) becomes the floor; config is the
 * membership at this index. An index after the last entry (an installed snapshot) empties the log.
 * When the log has an entry at index with another term, the caller must put a truncate first. Never
 * lowers the floor. */
void engine_log_put_compact(struct engine_log_batch *b, uint64_t group, uint64_t index,
                            uint64_t term, struct str config);

/* Takes the batch. With is_synced false it completes when it is written: the data survive the end
 * of the process but not a power loss. Never refuses and never blocks; the result comes through
 * conf.done. */
void engine_log_submit(struct engine_log *log, struct engine_log_batch *b, bool is_synced,
                       void *owner, uint64_t tag);

/* Makes all completed batches durable, including unsynced ones, and blocks until then. Returns at
 * once when they are durable already. Must not be called by the thread of the log. Returns 0 or
 * -errno. */
must_use int engine_log_sync(struct engine_log *log);

/* Tells whether the log accepts new work: 0, ENGINE_LOG_E_FULL, ENGINE_LOG_E_BUSY, or -errno of a
 * poisoned log. */
must_use int engine_log_admit(const struct engine_log *log);

/* Only for inline logs. Writes all submitted batches (one write, one fdatasync), then moves some
 * live records out of the oldest segment. True when it did something. */
bool engine_log_step(struct engine_log *log);

/* -- Reading */

struct engine_log_group {
    uint64_t group;
    struct engine_log_hard hard;
    uint64_t floor_index, floor_term; /* the last compacted index and its term */
    uint64_t last_index, last_term;   /* equal to the floor when the log has no entries */
    uint64_t bytes;                   /* size of the entries */
    bool is_damaged;                  /* only the number and the meta of the group are valid */
    struct str_owned meta, config;    /* free with engine_log_group_deinit */
};
void engine_log_group_deinit(struct engine_log_group *g);

/* Returns 0 or ENGINE_LOG_E_NONE. */
must_use int engine_log_group(struct engine_log *log, uint64_t group, struct engine_log_group *out);

/* The numbers of all groups, ascending. The caller frees the array with mem_free. */
uint64_t *engine_log_groups(struct engine_log *log, size_t *out_count) must_use;

/* The term at an index between the floor and the last entry: 0, _NONE, _GONE, _BEYOND or _DAMAGED.
 * Never reads the disk. */
must_use int engine_log_term(struct engine_log *log, uint64_t group, uint64_t index, uint64_t *out);

struct engine_log_read_request {
    uint64_t group, from;
    size_t count_max, bytes_max;
};

/* Reads entries from index `from`: at least one, and more while count_max and bytes_max (of data)
 * allow. Appends the data to bytes and fills entry[]. entry[i].data points into bytes and is valid
 * until bytes changes. Returns 0 and *out_count, or _NONE, _GONE, _BEYOND, _DAMAGED, -errno. It
 * may block on the disk. */
must_use int engine_log_read(struct engine_log *log, const struct engine_log_read_request *want,
                             struct buf *bytes, struct engine_log_entry *entry, size_t *out_count);

/* -- Maintenance */

struct engine_log_stats {
    uint64_t segments; /* files in use, without the spare files */
    uint64_t live_bytes, disk_bytes;
    uint64_t batches, writes, syncs; /* submitted batches, calls of pwritev, calls of fdatasync */
    uint64_t written_bytes;
    uint64_t queue_bytes;
    uint64_t index_bytes;
    uint64_t groups;
};
void engine_log_stats(struct engine_log *log, struct engine_log_stats *out);

/* One result of engine_log_verify. */
struct engine_log_damage {
    const char *file; /* file name in the directory; NULL: reports a damaged group, not a place */
    uint64_t offset;
    uint64_t group; /* UINT64_MAX: the group is not known from this place */
    const char *what;
};

/* Reads a closed log and reports the damaged places, then the damaged groups. A torn tail is no
 * damage. *out_count is the number of places. Changes nothing. Returns 0 or the errors of
 * engine_log_open. */
must_use int engine_log_verify(const struct engine_log_conf *conf,
                               void (*found)(void *arg, const struct engine_log_damage *d),
                               void *arg, size_t *out_count);
