/* Internals of the Raft log: frames, the index, segments, the writer.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Locking: the fields `queue*` need queue_mutex. The writer changes the index and the list of
 * segments under index_mutex. It reads them without the mutex; all other threads read them
 * under it. All other fields belong to the writer. */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include "base/list.h"
#include "base/map.h"
#include "base/rng.h"
#include "codec/record.h"
#include "engine/log.h"

/* -- Frames (frame.c) */

#define ENTRY_COST 8u /* approximate size of an entry on disk without its data */

#define SEGMENT_HEAD 4096u /* disk format: two copies of the head, one in each half */
#define SEGMENT_HEAD_COPY 2048u
#define SEGMENT_FORMAT 2u /* format 1 had no RECORD_GROUP_LIST */
#define SEGMENT_BYTES_MIN 16384u
#define FRAME_HEAD 32u
#define FRAME_RECORD 16u /* bytes for each record in the table of a frame */
#define FRAME_ALIGN 8u
#define FRAME_BODY_MAX (8u << 20) /* batches beyond this size go into the next frame */

enum record_kind { /* disk format */
                   RECORD_CREATE = 1,
                   RECORD_DESTROY,
                   RECORD_META,
                   RECORD_ENTRIES,
                   RECORD_HARD,
                   RECORD_TRUNCATE,
                   RECORD_COMPACT,
                   /* Everything of a group except its entries. It is written when the oldest
                    * segment is emptied. */
                   RECORD_GROUP,
                   /* Copies of existing entries, moved out of the oldest segment. Later entries
                    * stay valid. */
                   RECORD_MOVED,
                   RECORD_CLOSE, /* The log was closed cleanly, so no torn frame can follow. */
                   /* The group list: every group with the last frame that holds a record of it. It
                    * begins each segment and ends a closed log. After a gap it shows which groups
                    * lost nothing in the gap. */
                   RECORD_GROUP_LIST,
                   RECORD_KIND_END,
};

/* Disk format: the group number of CLOSE and GROUP_LIST, which belong to the log itself. */
#define GROUP_LOG 0u

struct engine_segment_head {
    uint32_t format;
    struct uuid node;
    uint64_t number, first_frame, salt;
};

struct engine_frame {
    /* synced: the last frame that was known to be on disk when this one was written */
    uint64_t number, synced;
    uint32_t body_len, record_count;
    const uint8_t *table, *body;
    size_t len;    /* the whole frame with padding */
    uint32_t seed; /* start value for the checksums of the records */
};

/* A decoded record. Its kind decides which fields are used. */
struct engine_record {
    enum record_kind kind;
    struct engine_log_hard hard;
    struct str meta, config;
    uint64_t index, term, last; /* index: the first entry, the first removed entry, or the floor */
    bool is_damaged;
    uint64_t entry_count;
    struct codec_cursor entries; /* at the fields of the first entry */
};

/* Iterates over the entries of a record, or over the groups of a group list. */
struct engine_record_iter {
    struct codec_cursor c;
    uint64_t term;
    uint8_t kind;
};

void engine_segment_head_encode(const struct engine_segment_head *h, uint8_t out[SEGMENT_HEAD]);
/* Returns 0, or -EBADMSG when both copies are damaged. */
must_use int engine_segment_head_decode(const uint8_t in[SEGMENT_HEAD],
                                        struct engine_segment_head *out);
uint32_t engine_segment_seed(const struct engine_segment_head *h);

/* A large entry has a record of its own. Its data end that record, and are written from their buffer. */
struct engine_log_tail {
    uint64_t index;
    struct engine_log_entry entry;
    uint32_t crc; /* of the data; engine_frame_encode sets it */
};

struct engine_frame_record {
    uint64_t group;
    uint32_t len; /* without the tail */
    const void *p;
    struct engine_log_tail *tail; /* NULL: none */
};

/* Writes head and table (FRAME_HEAD + count * FRAME_RECORD bytes) for these records to out. */
void engine_frame_encode(uint32_t seed, uint64_t number, uint64_t synced,
                         const struct engine_frame_record *rec, size_t count, uint8_t *out);
/* Decodes the frame at p. Returns 0, or -EBADMSG when head or table are damaged or the frame is
 * longer than n. */
must_use int engine_frame_decode(const uint8_t *p, size_t n, uint32_t seed,
                                 struct engine_frame *out);
/* Returns the first offset in p at which a frame may begin, or n when there is none. p must be at a
 * multiple of FRAME_ALIGN of the segment. */
size_t engine_frame_find_magic(const uint8_t *p, size_t n);
uint64_t engine_frame_len(const uint8_t p[FRAME_HEAD]);
/* Returns group and payload of record i, and whether its checksum matches. *at is the offset of the
 * record from the start of the frame. Call with i = 0 first, then in order. */
bool engine_frame_record(const struct engine_frame *f, const uint8_t *frame, uint32_t i, size_t *at,
                         uint64_t *out_group, struct str *out_payload);

/* Returns 0 or -EBADMSG. */
must_use int engine_record_decode(struct str payload, struct engine_record *out);
struct engine_record_iter engine_record_iter(const struct engine_record *r);
bool engine_record_next_entry(struct engine_record_iter *w, struct engine_log_entry *out);

#define LISTED_DAMAGED (1u << 7) /* disk format: bit of engine_listed_group.flags */

/* One group in the group list. */
struct engine_listed_group {
    uint64_t group, frame; /* frame: the last one with a record of this group */
    uint64_t flags;        /* bit n: piece n was written; LISTED_DAMAGED */
    uint64_t floor, last;
};
/* Appends an entry to a group list that codec_record_begin has started; and reads the next
 * entry. */
void engine_record_group_list_put(struct buf *b, const struct engine_listed_group *r);
bool engine_record_group_list_next(struct engine_record_iter *w, struct engine_listed_group *out);

void engine_record_encode(struct buf *b, const struct engine_record *r);
/* Leaves out the data of the entry. */
void engine_record_encode_before_tail(struct buf *b, const struct engine_log_tail *tail);
void engine_record_encode_entries(struct buf *b, enum record_kind kind, uint64_t first,
                                  const struct engine_log_entry *entry, size_t count);

/* -- The index (index.c) */

struct engine_slot {   /* the location of one Raft entry */
    uint32_t segment;  /* 0: no entry here (only during recovery) */
    uint32_t at;       /* offset of the data in the segment */
    uint32_t kind_len; /* kind in the upper 4 bits, length of the data in the lower 28 */
    uint32_t crc;      /* of the data */
    uint64_t term;
};

static inline uint32_t engine_slot_len(const struct engine_slot *s)
{
    return s->kind_len & 0x0fffffffu;
}

/* The pieces of a group are its state apart from the entries. Each is written separately. */
enum { PIECE_META, PIECE_HARD, PIECE_FLOOR, PIECES };

/* The segment in which a piece was last written (0: never), and its size there. */
struct engine_piece {
    uint32_t segment, bytes;
};

struct engine_group {
    uint64_t id;
    struct engine_log_hard hard;
    uint64_t floor_index, floor_term, last;
    uint64_t base; /* index of slot[head] */
    struct engine_slot *slot;
    size_t head, count, cap;
    struct engine_piece piece[PIECES];
    struct str_owned meta, config;
    uint64_t bytes; /* size of the data of all entries */
    bool is_damaged;
    bool has_meta;         /* the meta of the group is known; always true after recovery */
    bool is_uncertain;     /* during recovery: the group may have lost records in a gap */
    uint8_t listed_pieces; /* during recovery: a bit for each piece that a group list names */
    uint64_t frame;        /* the last frame with a record of this group */
};

struct engine_segment {
    uint32_t number;
    /* used: offset of the next frame; live: bytes that the index still refers to */
    uint64_t first_frame, size, used, live;
    uint64_t frames_end; /* `used`, unless a recovery has given up the rest of the file */
    uint32_t seed;       /* start value for the checksums of its frames */
    unsigned pins;       /* number of readers that use the file now */
    struct engine_file *f;
};

struct engine_log {
    struct engine_log_conf conf;
    char *dir; /* owns conf.dir */
    struct rng rng;
    pthread_t thread;
    bool has_thread;

    pthread_mutex_t queue_mutex;
    pthread_cond_t queue_cond, sync_cond;
    /* number of calls of engine_log_sync, and number of answered ones */
    uint64_t sync_requested, sync_done;
    /* a completion was posted for data that are not on disk yet */
    atomic_bool has_unsynced_batches;
    struct engine_log_batch *queue_first, **queue_last;
    bool is_stopping;
    _Atomic uint64_t queue_bytes;
    atomic_int state; /* 0, ENGINE_LOG_E_FULL, or -errno: poisoned */

    pthread_mutex_t index_mutex;
    struct map group;
    struct engine_segment *segment; /* oldest first, with consecutive numbers */
    size_t segment_count, segment_cap;
    uint64_t slot_count;

    uint64_t frame_number; /* number of the last written frame */
    uint64_t synced;       /* number of the last frame that is known to be on disk */
    uint32_t spares;       /* bit n: the file spare-<n> exists and has the usual size */
    /* segments up to this number are older than the last damage that was found */
    uint32_t damaged_to;
    _Atomic uint64_t retire_end; /* the segments below it must be emptied */
    bool has_gap; /* during recovery: frames are missing, and no group list was read since */
    /* Recovery found damage, and nothing has been written since. If the operator puts a missing
     * file back now, the log is complete again. So nothing is moved and no CLOSE is written. */
    bool is_repairable;
    struct engine_log_batch *waiting; /* taken from the queue, not written yet */
    /* Buffers that the writer reuses for each frame. */
    struct engine_log_done *done;
    size_t done_cap;
    struct iovec *iov;
    size_t iov_cap;
    struct engine_frame_record *rec;
    size_t rec_cap;
    struct buf scratch;
    struct engine_log_stats stats; /* only the counters are kept here; under index_mutex */
};

struct engine_log_batch {
    struct engine_log_batch *next;
    struct buf body;
    struct engine_frame_record *rec; /* p is set when the frame is written */
    size_t rec_count, rec_cap;
    size_t tail_bytes;
    void *owner;
    uint64_t tag;
    bool is_synced;
    uint64_t queue_bytes; /* this batch's share of log->queue_bytes */
    bool is_internal;     /* written by the log itself: no completion */
};

/* Records that only the log itself writes (batch.c). */
void engine_log_put_record(struct engine_log_batch *b, uint64_t group,
                           const struct engine_record *r);
void engine_log_put_group_list(struct engine_log_batch *b, const struct engine_log *log);
void engine_log_put_moved(struct engine_log_batch *b, uint64_t group, uint64_t first,
                          const struct engine_log_entry *entry, size_t count);

struct engine_group *engine_index_find(const struct engine_log *log, uint64_t group);
struct engine_segment *engine_index_segment(const struct engine_log *log, uint32_t number);

struct engine_record_location {
    uint32_t segment;
    uint32_t at; /* offset of the record in the segment */
    bool is_recovery;
    uint64_t frame;
};

/* Like engine_index_apply for a record with a tail that was just written. where->at: of the tail. */
must_use int engine_index_apply_tail(struct engine_log *log,
                                     const struct engine_record_location *where, uint64_t group,
                                     const struct engine_log_tail *tail);

/* Applies one record to the index. During recovery (is_recovery), records may refer to data that a
 * later GROUP or MOVED record supplies. Returns 0, or -EBADMSG when the record contradicts the
 * index. */
must_use int engine_index_apply(struct engine_log *log, const struct engine_record_location *where,
                                uint64_t group, struct str payload);
void engine_index_mark_damaged(struct engine_log *log, uint64_t group);
bool engine_index_has_all_entries(const struct engine_group *g);
/* Frames are missing at this point of the recovery: every known group may have lost records. */
void engine_index_mark_uncertain(struct engine_log *log);
/* Reads a group list: which groups exist, and which of their pieces were written. After a gap,
 * gap_from is the first missing frame (else UINT64_MAX). Then the group list also decides which
 * groups lost nothing, which were destroyed in the gap, and which are damaged. Returns the number
 * of damaged groups. */
size_t engine_index_apply_group_list(struct engine_log *log, const struct engine_record *group_list,
                                     uint64_t gap_from);
/* The log ended before a group list followed the gap: marks all uncertain groups as damaged and
 * returns their number. */
size_t engine_index_damage_uncertain(struct engine_log *log);
/* Ends the recovery: marks every group that lacks a piece or an entry as damaged. */
void engine_index_finish_recovery(struct engine_log *log);
void engine_index_deinit(struct engine_log *log);
const struct engine_slot *engine_group_slot(const struct engine_group *g, uint64_t index);

/* -- Segments (segment.c) */

#define PATH_BYTES 4096u /* longer paths are refused at open */
#define SPARE_MAX 31u
void engine_segment_path(const struct engine_log *log, uint64_t number, char out[PATH_BYTES]);
void engine_segment_spare_path(const struct engine_log *log, unsigned n, char out[PATH_BYTES]);
/* Starts the next segment with space for at least `need` bytes of frames; reuses a spare file if
 * possible. Returns 0 or -errno; -ENOSPC changes nothing. */
must_use int engine_segment_start_next(struct engine_log *log, uint64_t need);
/* Removes the oldest segments while they have no live records. Returns their number or -errno. */
must_use int engine_segment_free_dead(struct engine_log *log);
/* Calls fdatasync for the current segment unless all its frames are known to be on disk. */
must_use int engine_segment_sync(struct engine_log *log);
/* Keeps one spare file ready, so that votes and compactions can be written on a full disk. */
must_use int engine_segment_ensure_spare(struct engine_log *log);
/* Reads exactly n bytes; -EIO when the file has fewer. */
must_use int engine_segment_read(const struct engine_log *log, struct engine_file *f, void *p,
                                 size_t n, uint64_t at);
/* -- Reading a segment back (window.c) */

struct engine_window {
    const struct engine_log *log;
    struct engine_file *f;
    uint64_t size, end; /* size of the segment; offset from which nothing was ever written */
    uint64_t base;      /* offset of `bytes` in the segment */
    struct buf bytes;
    int error; /* -errno when a part of the segment could not be read */
};

/* Starts reading another segment and reuses the memory. Returns 0 or -errno. */
must_use int engine_window_open(struct engine_window *w, const struct engine_log *log,
                                const struct engine_segment *s);
void engine_window_deinit(struct engine_window *w);
/* Returns at least n bytes at offset `at`, which must lie in the segment. They are valid until the
 * next call. NULL: see w->error. */
const uint8_t *engine_window_at(struct engine_window *w, uint64_t at, size_t n, size_t *out_n);
/* Tells whether a frame with a valid head and table begins at `at`. *out_p points to the frame in
 * memory. */
bool engine_window_frame(struct engine_window *w, uint64_t at, uint32_t seed,
                         struct engine_frame *out, const uint8_t **out_p);
/* Finds the next such frame at or after *at. False: there is none, or w->error is set. */
bool engine_window_scan(struct engine_window *w, uint64_t *at, uint32_t seed,
                        struct engine_frame *out);

void engine_segment_push(struct engine_log *log, const struct engine_segment *s);
void engine_segment_deinit(struct engine_log *log);

/* -- Recovery (recover.c) */

must_use int engine_log_recover(struct engine_log *log,
                                void (*found)(void *arg, const struct engine_log_damage *d),
                                void *arg, size_t *out_count);

/* -- Garbage collection (gc.c) */

/* Does a limited amount of work to free the oldest segment. Returns 1 when it did something, 0 when
 * there is nothing to do, or -errno. */
must_use int engine_log_gc_step(struct engine_log *log);

/* -- The writer (writer.c) */

/* Writes the batches as one frame and makes them visible to readers. Returns 0, -ENOSPC (nothing
 * changed) or -errno. */
must_use int engine_writer_write(struct engine_log *log, struct engine_log_batch *first,
                                 size_t batch_count, bool is_synced);
/* Starts a new segment with a list of all groups, and with space for len more bytes. */
must_use int engine_writer_next_segment(struct engine_log *log, uint64_t len);
/* Starts the writer thread, if the log is not inline. */
must_use int engine_writer_start(struct engine_log *log);
/* Writes the waiting batches and then a CLOSE record. */
void engine_writer_stop(struct engine_log *log);
