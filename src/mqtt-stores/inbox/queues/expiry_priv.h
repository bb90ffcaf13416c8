/* What a queue knows about its messages with a Message Expiry Interval. Functions accept a queue without segments.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/queues/lanes_priv.h"

#define INBOX_SLOT_MS 10000u /* messages share a segment if they expire in the same slot of time */

/* Consecutive messages of a backlog that expire at about the same time. It becomes a gap when they are
 * removed. A pack stands for several segments: it has their first offset and their earliest expiry. */
struct inbox_segment {
    struct list link;
    uint64_t id;            /* in the key of its row: the first value of `from` */
    uint64_t from, to;      /* the messages [from, to) */
    uint64_t offset, bytes; /* the bytes of the backlog before it, and its own */
    uint64_t qos0_count;    /* a group has QoS 0 messages in its backlog */
    uint64_t expires_ms;    /* of the message that expires last; 0: a gap */
    struct str packed;      /* of a pack, in the same allocation */
};

static inline bool inbox_segment_is_gap(const struct inbox_segment *x)
{
    return x->expires_ms == 0;
}

static inline bool inbox_segment_is_pack(const struct inbox_segment *x)
{
    return x->packed.n > 0;
}

/* Reads the segments of a pack, or a single segment. */
struct inbox_parts {
    const struct inbox_segment *whole;
    struct codec_cursor rest;
    struct inbox_segment part;
};

/* segment_pack.c */
/* Encodes a segment of a pack. `before` is NULL for the first one. */
void inbox_pack_put(struct buf *out, const struct inbox_segment *pack,
                    const struct inbox_segment *before, const struct inbox_segment *x);
struct inbox_parts inbox_parts_of(const struct inbox_segment *x);
must_use bool inbox_parts_next(struct inbox_parts *p);

/* segment.c */
/* Adds the message that was just appended to the backlog. */
void inbox_segment_append(struct inbox_apply_ctx *st, struct inbox_session *s,
                          const struct inbox_segment *message);
/* Replaces a pack by its segments, and returns the first. Returns any other x, also NULL. */
struct inbox_segment *inbox_segment_unpack(struct inbox_apply_ctx *st, struct inbox_session *s,
                                           struct inbox_segment *x);
/* Packs the segments of a lane, except the first and the last few. */
void inbox_segments_pack(struct inbox_apply_ctx *st, struct inbox_session *s, size_t lane);
/* Turns the messages of x from seq on into a gap, and returns that. *out describes these messages. */
struct inbox_segment *inbox_segment_expire(struct inbox_apply_ctx *st, struct inbox_session *s,
                                           struct inbox_segment *x, uint64_t seq,
                                           struct inbox_segment *out);
/* Turns one waiting message into a gap. False: it is in one. *at begins as NULL, and lets a call for a later
 * message continue there. inbox_segments_pack and inbox_gap_skip must follow the last call. */
bool inbox_gap_make(struct inbox_apply_ctx *st, struct inbox_session *s,
                    const struct inbox_segment *message, struct inbox_segment **at);
/* The messages and gaps [from, to) leave the queue. Returns their bytes, given those that the caller
 * knows of. */
uint64_t inbox_segment_pass(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t from,
                            uint64_t to, uint64_t bytes);
/* The first waiting message of a lane gets a lease. Returns the value for inbox_lease.size. */
uint64_t inbox_segment_lease(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq);
/* Moves the start of a lane, or of the queue of a session, over a gap. */
void inbox_gap_skip(struct inbox_apply_ctx *st, struct inbox_session *s, size_t lane);
/* The first gap that overlaps [from, to), or NULL. These messages either all wait in one lane or are all
 * kept. The result is in *search, which begins as zeros and lets the next call continue behind it. */
const struct inbox_segment *inbox_gap_find(const struct inbox_session *s, uint64_t from,
                                           uint64_t to, struct inbox_parts *search);
/* Calls inbox_garbage_add for the rows that exist. */
void inbox_gap_delete_around(struct inbox_apply_ctx *st, const struct inbox_session *s,
                             uint64_t from, uint64_t to, uint64_t bytes);
/* A named queue no longer keeps the messages below seq. */
void inbox_gap_trim(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq);
/* Sorts and counts the segments after a load or a rewind. */
void inbox_segments_recount(struct inbox_session *s);
void inbox_segment_load(struct inbox_session *s, uint64_t id, struct str fields);
uint64_t inbox_segments_hash(const struct inbox_segments *all);
void inbox_segments_free(struct inbox_segments *all);

/* expiry.c */
/* Makes the leader propose inbox_expiry_run at this time or earlier. */
void inbox_expiry_schedule(struct inbox_machine *m, struct inbox_session *s, uint64_t ms);
/* Removes the expired messages of a session or group. True: inbox_group_changed must follow. */
bool inbox_expiry_run(struct inbox_apply_ctx *st, struct inbox_session *s);
/* The messages below this seq were sent. True if the counters must be written. */
bool inbox_expiry_note_sent(struct inbox_session *s, uint64_t sent);
/* Sets s->sent to an upper bound if the last owner has not reported it. */
void inbox_expiry_estimate_sent(struct inbox_session *s);
void inbox_expiry_loaded(struct inbox_session *s);
/* About how many messages inbox_expiry_run would remove at this time. */
uint64_t inbox_expiry_due_count(const struct inbox_session *s, uint64_t now_ms);
