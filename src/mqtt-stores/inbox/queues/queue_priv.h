/* The queued messages of a session or group, and the subscriptions that bring them.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/capacity.h"
#include "inbox/named.h"
#include "inbox/rows/inbox_priv.h"

#define INBOX_SUBS_BYTES_MAX (16u << 20) /* size of all filters in one session */
/* bytes: hlc, index and sub of the command that stored the shared message */
#define INBOX_SHARED_ID_LEN 20

/* A message that is stored once for several sessions of this range. They all belong to its bucket
 * `shared_bucket` or to later ones. */
struct inbox_shared_message {
    struct inbox_shared_message *right_copy; /* only during a split: the copy for the right half */
    struct inbox_tenant *tenant;
    uint64_t refs;
    uint32_t size;
    uint32_t crc;          /* two ranges may have given one id to different messages */
    uint8_t shared_bucket; /* bucket of its row */
    uint8_t id[INBOX_SHARED_ID_LEN];
};

/* What the row of a new message has besides its place in the queue. */
struct inbox_content {
    const struct inbox_receiver *receiver;
    uint32_t size;
    /* One of these three is set. */
    struct str message;
    struct str payload; /* its id */
    struct inbox_shared_message *shared;
};

/* A run of a QoS 0 queue (qos0.c), or one message of format 1 or 2 (legacy/items.c). */
struct inbox_item {
    struct inbox_shared_message *shared; /* NULL: the message is in its own row, or finished */
    union {
        struct {
            uint64_t publisher, exchange, floor;
        };
        struct {                      /* QoS 0 */
            uint64_t seq, expires_ms; /* 0: it never expires */
            uint64_t run;             /* the seq with which it began; 0: a single message */
        };
    };
    uint32_t size;         /* counts for byte_max; of a run: all that it ever had */
    uint32_t payload_size; /* of a run: the part of `size` that is in payloads */
    uint16_t count;        /* QoS 0: the messages from seq on */
    uint8_t phase;         /* enum inbox_phase */
};

/* Items by seq, which is consecutive unless QoS 0 messages have expired; cap is a power of two. */
struct inbox_ring {
    struct inbox_item *item;
    size_t head, count, cap;
};

/* What the machine must know about one message of a backlog. */
struct inbox_note {
    uint64_t seq;
    struct inbox_shared_message *shared; /* NULL: the message is in its own row */
    uint8_t phase;                       /* enum inbox_phase */
    uint16_t done_before; /* so many messages before this one are DONE too, and have no note */
};

struct inbox_gap_sum {
    uint64_t count, bytes; /* of the removed messages */
};

/* The segments of a backlog (expiry_priv.h). */
struct inbox_segments {
    size_t count;
    uint64_t sent;                        /* the highest inbox_commit.sent or inbox_detach.sent */
    struct inbox_gap_sum gaps, kept_gaps; /* in `lane`, and in `kept` */
    struct list kept;                     /* the gaps between the kept messages of a named queue */
    size_t lane_count;
    struct list lane[]; /* by seq; a session has one */
};

/* What a session adds to the statistics of its tenant and to the disk budget. */
struct inbox_usage {
    uint64_t messages, bytes, disk_bytes;
    uint64_t kept_bytes; /* the part of disk_bytes that finished messages have */
    uint64_t exchanges;  /* that dedup.c remembers */
};

/* An exchange whose message has left the queue, remembered to detect duplicates. */
struct inbox_seen {
    uint64_t publisher, exchange, floor;
};

/* The part of a session that exists only while messages are queued or exchanges are open, and
 * not while it rests. */
struct inbox_live {
    struct list waiting; /* in machine.waiting: the session is attached and has queued messages */
    struct inbox_session *session;
    /* not replicated: session->acked at the last reminder; UINT64_MAX: none yet */
    uint64_t acked_at_reminder;
    struct inbox_ring queue, qos0; /* queue: the items before the backlog (legacy/items.c) */
    uint64_t qos0_count;
    struct list holds[2];              /* by first seq: of the backlog, and of the QoS 0 queue */
    uint64_t item_bytes;               /* of both rings */
    uint64_t shared_bytes;             /* of all shared messages and payloads */
    uint64_t acked_offset, end_offset; /* of the backlog (backlog.c) */
    struct inbox_note *note;
    size_t note_count, note_cap;
    struct inbox_segments *segments; /* NULL: none */
    uint64_t expiry_ms;              /* not replicated: time of the next inbox_expiry_run */
    struct inbox_usage counted;      /* as of the last inbox_queue_changed */
    struct inbox_group *group;       /* of the queue of a shared subscription; else NULL */
    struct inbox_dedup *dedup;       /* NULL: none */
    struct inbox_seen *seen;         /* of legacy/seen.c; oldest first */
    size_t seen_count, seen_cap;
    struct inbox_inbound *inbound;
    size_t inbound_count, inbound_cap; /* ordered by packet identifier */
};

/* NULL unless the session is the queue of a shared subscription. */
static inline struct inbox_group *inbox_session_group(const struct inbox_session *s)
{
    return s->live != NULL ? s->live->group : NULL;
}

static inline bool inbox_session_is_shared_subscription(const struct inbox_session *s)
{
    return inbox_is_group(inbox_session_client(s)) && !inbox_is_named(inbox_session_client(s));
}

static inline struct inbox_segments *inbox_session_segments(const struct inbox_session *s)
{
    return s->live != NULL ? s->live->segments : NULL;
}

static inline struct inbox_gap_sum inbox_queue_gaps(const struct inbox_session *s)
{
    return inbox_session_segments(s) != NULL ? s->live->segments->gaps
                                             : (struct inbox_gap_sum){0, 0};
}

/* The number of QoS 1 and 2 messages. */
static inline uint64_t inbox_queue_count(const struct inbox_session *s)
{
    return s->next - s->acked - 1 - inbox_queue_gaps(s).count;
}

static inline uint64_t inbox_qos0_count(const struct inbox_session *s)
{
    return s->live != NULL ? s->live->qos0_count : 0;
}

static inline bool inbox_session_rests(const struct inbox_session *s)
{
    return s->queues.resting_end_offset != 0;
}

static inline bool inbox_live_has_holds(const struct inbox_live *l)
{
    return !list_empty(&l->holds[0]) || !list_empty(&l->holds[1]);
}

/* The bytes of all messages. */
static inline uint64_t inbox_queue_bytes(const struct inbox_session *s)
{
    const struct inbox_live *l = s->live;
    if (l == NULL)
        return s->queues.resting_end_offset - s->queues.resting_acked_offset;
    return l->item_bytes + usec_until(inbox_queue_gaps(s).bytes, l->end_offset - l->acked_offset);
}

static inline struct inbox_item *inbox_ring_at(const struct inbox_ring *r, size_t i)
{
    must(i < r->count);
    return &r->item[(r->head + i) & (r->cap - 1)];
}

/* queue.c */
void inbox_queues_reset(struct inbox_machine *m); /* frees what outlives the sessions */
struct inbox_live *inbox_live_ensure(struct inbox_session *s);
/* Gives a resting session its s->live back. Returns that, or NULL if it has no messages. */
struct inbox_live *inbox_live_wake(struct inbox_session *s);
/* The same for readers: the result may be in *room. */
const struct inbox_live *inbox_live_view(const struct inbox_session *s, struct inbox_live *room);
/* As of the last inbox_queue_changed. */
struct inbox_usage inbox_queue_usage(const struct inbox_session *s);
/* The same for the footprint of its tenant on disk. */
struct inbox_footprint inbox_queue_footprint(const struct inbox_session *s);

/* The disk budget does not stop a connected client with so few bytes: it takes them at once. */
#define INBOX_CAUGHT_UP_BYTES 65536u
/* The queue needs that exception for a message of this size. Until it is empty, it counts in
 * inbox_footprint.overdrawn_bytes with what it then has, or with less if it shrinks. */
void inbox_queue_set_overdrawn(struct inbox_machine *m, struct inbox_session *s, uint64_t size);
/* A row of a message has the fields of its queue between these two. */
struct buf *inbox_message_row_begin(struct inbox_apply_ctx *st,
                                    const struct inbox_content *content);
/* Returns the last bytes of the value, which are not in `row`. */
must_use struct str inbox_message_row_end(struct buf *row, const struct inbox_content *content);
/* Updates the statistics and machine.waiting after a change of the queues. May free s->live. */
void inbox_queue_changed(struct inbox_machine *m, struct inbox_session *s);
/* Adds the usage of a session to its tenant and machine. factor UINT64_MAX subtracts it. */
void inbox_queue_count_usage(struct inbox_machine *m, const struct inbox_session *s,
                             uint64_t factor);
/* On the leader: reports dropped messages to the host. */
void inbox_notify_dropped(struct inbox_apply_ctx *st, const struct inbox_session *s,
                          enum inbox_drop_cause cause, bool is_qos0, uint64_t count);
/* Adds the session to machine.waiting or removes it, as its state requires. */
void inbox_update_waiting_list(struct inbox_machine *m, struct inbox_session *s);
/* Sends the effect MORE for an attached session. */
void inbox_notify_backlog(struct inbox_apply_ctx *st, const struct inbox_session *s);
/* Frees s->live when it is empty, or when the session can rest. */
void inbox_live_free_if_empty(struct inbox_machine *m, struct inbox_session *s);
void inbox_live_free(struct inbox_live *l);
struct inbox_item *inbox_ring_push(struct inbox_ring *r);
void inbox_ring_pop(struct inbox_ring *r);
void inbox_item_drop_message(struct inbox_apply_ctx *st, struct inbox_session *s,
                             struct inbox_item *item, enum inbox_row letter, uint64_t seq);
void inbox_counters_write(struct inbox_apply_ctx *st, const struct inbox_session *s);
void inbox_item_pop(struct inbox_apply_ctx *st, struct inbox_session *s);

/* qos0.c */
/* The key of a message of this item, in the buffer of the machine. */
struct str inbox_qos0_key(struct inbox_machine *m, const struct inbox_session *s,
                          const struct inbox_item *item, uint64_t seq);
uint64_t inbox_qos0_item_bytes(const struct inbox_item *item);
uint64_t inbox_qos0_payload_bytes(const struct inbox_item *item);
/* Appends a message and returns its seq. Runs with messages of different sizes have at most
 * mixed_bytes_max; 0: the message is a single one, outside any run. */
uint64_t inbox_qos0_append(struct inbox_apply_ctx *st, struct inbox_session *s,
                           const struct inbox_content *content, uint64_t expires_ms,
                           uint64_t mixed_bytes_max);
/* Drops the oldest message. True: only the counters can tell that, so they must be written. */
bool inbox_qos0_drop(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Removes the messages that have expired at this time, and returns their number. */
uint64_t inbox_qos0_expire(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t now_ms);
void inbox_qos0_load(struct inbox_machine *m, struct inbox_session *s, struct str key_rest,
                     struct str fields);

/* shared.c */
struct inbox_shared_message *inbox_shared_new(struct inbox_machine *m, struct str tenant,
                                              uint8_t shared_bucket, struct str id,
                                              struct str message);
/* The copy of a shared message for the right half of a split, which begins with this bucket. */
struct inbox_shared_message *inbox_shared_copy(struct inbox_machine *right,
                                               const struct inbox_shared_message *original,
                                               uint8_t bucket);
/* Visits the references of a session, which fn may replace. */
void inbox_shared_each_ref(struct inbox_live *l,
                           void (*fn)(void *arg, struct inbox_shared_message **ref), void *arg);
/* Call it after a load or a split. It notices the second copies of a merged range. */
void inbox_shared_loaded(struct inbox_machine *m);
/* Tells whether the leader should propose inbox_shared_join, which deletes those copies. */
bool inbox_shared_is_join_due(const struct inbox_machine *m);
void inbox_shared_join(struct inbox_apply_ctx *st);
/* Finds the shared message that a session of this bucket refers to. After a merge, each of
 * the former ranges has its own copy. */
struct inbox_shared_message *inbox_shared_find(const struct inbox_machine *m, struct str tenant,
                                               uint8_t bucket, struct str id);
/* The key of the shared message, in the buffer of the machine. */
struct str inbox_shared_key(struct inbox_machine *m, const struct inbox_shared_message *shared);
void inbox_shared_split(struct inbox_machine *left, struct inbox_machine *right);
const struct map *inbox_shared_all(const struct inbox_machine *m);
void inbox_shared_free(struct inbox_machine *m, struct inbox_shared_message *shared);
/* A message of this queue begins or ends to refer to b, which may be NULL. */
void inbox_shared_ref(struct inbox_live *l, struct inbox_shared_message *shared);
void inbox_shared_unref(struct inbox_apply_ctx *st, struct inbox_live *l,
                        struct inbox_shared_message *shared);

/* backlog.c */
/* The key of a row BACKLOG, in the buffer of the machine. */
struct str inbox_backlog_key(struct inbox_machine *m, const struct inbox_session *s, uint64_t seq);
/* Tells whether a message of this size is worth another note. */
bool inbox_backlog_may_share(const struct inbox_session *s, size_t size);
/* Appends a message and returns its offset. */
uint64_t inbox_backlog_append(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                              const struct inbox_content *content);
/* Removes the messages [from, to), which have so many bytes, and adds them to s->acked. */
void inbox_backlog_remove(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t from,
                          uint64_t to, uint64_t bytes);
void inbox_backlog_set_phase(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                             uint8_t phase);
/* About how many messages of the queue are finished, and stay only because an earlier one is not. */
uint64_t inbox_backlog_count_finished(const struct inbox_session *s);
bool inbox_backlog_has_finished(const struct inbox_session *s);
/* The first message that has the phase of this note. */
uint64_t inbox_note_first_seq(const struct inbox_session *s, const struct inbox_note *note);
void inbox_notes_remove(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t from,
                        uint64_t to);
/* The index of the first note from seq on. */
size_t inbox_note_position(const struct inbox_live *l, uint64_t seq);
void inbox_note_load(struct inbox_machine *m, struct inbox_session *s, uint64_t seq,
                     struct str fields);

/* garbage.c */
/* The leader adds no further session or garbage to a command whose deletions have this size. */
#define INBOX_DELETION_BYTES_MAX (512u << 10)

/* About the memory that the deletion of one row takes. Each key contains the names of the tenant and
 * the client. */
static inline uint64_t inbox_deletion_bytes(size_t names_len)
{
    return 64 + names_len;
}

/* Deletes the rows BACKLOG of the messages [from, to), now or later. */
void inbox_garbage_add(struct inbox_apply_ctx *st, const struct inbox_session *s, uint64_t from,
                       uint64_t to, uint64_t bytes);
/* The time of the next step in ms, or USEC_NEVER. */
uint64_t inbox_garbage_deadline(const struct inbox_machine *m);
/* Appends the field `garbage` to a command if a step is due. inbox_garbage_apply takes it. */
void inbox_garbage_propose(struct inbox_machine *m, uint64_t now_ms, struct buf *out_command);
void inbox_garbage_apply(struct inbox_apply_ctx *st, struct str list);
void inbox_garbage_load(struct inbox_machine *m, struct str key, uint64_t from);
void inbox_garbage_split(struct inbox_machine *left, struct inbox_machine *right);
uint64_t inbox_garbage_hash(const struct inbox_machine *m);
void inbox_garbage_free_all(struct inbox_machine *m);

/* dedup.c */
#define INBOX_SEEN_KEPT_MIN ((uint32_t)capacity("remembered exchanges", 1024, 1))
#define INBOX_SEEN_KEPT_MAX 262144u
#define INBOX_SEEN_KEPT_MS 600000u /* longer than publishers take to reconnect after a failure */
#define INBOX_SEEN_FORGET_MAX 4u   /* exchanges for each new one */
#define INBOX_SEEN_KEPT_FEW 16u    /* in place of INBOX_SEEN_KEPT_MIN, while memory is short */
#define INBOX_EXCHANGE_BYTES 170u  /* of memory, with its publisher */

/* What the exchanges of a tenant have left of their memory.
 *
 * Each connection with a will is a new publisher, so one client can make all queues of its tenant remember
 * millions. Exchanges that are older than any retry give way first. */
enum inbox_seen_room {
    INBOX_SEEN_ROOM_PLENTY,
    INBOX_SEEN_ROOM_SHORT, /* a queue keeps only a few old exchanges */
    INBOX_SEEN_ROOM_NONE,  /* nor does a queue that has a few get any more */
};

/* bytes_max: of inbox_footprint.exchange_bytes; 0: no limit. */
enum inbox_seen_room inbox_seen_room_of(const struct inbox_tenant *t, uint64_t bytes_max);
/* The number of exchanges that a queue keeps, however old they are. */
uint64_t inbox_seen_kept_min(enum inbox_seen_room room);

/* Tells whether this exchange was stored before, or has been released. */
bool inbox_dedup_has(const struct inbox_live *l, uint64_t publisher, uint64_t exchange);
/* Remembers an exchange for which inbox_dedup_has is false. */
void inbox_dedup_add(struct inbox_apply_ctx *st, struct inbox_session *s,
                     const struct inbox_seen *seen, enum inbox_seen_room room);
void inbox_dedup_delete_rows(struct inbox_apply_ctx *st, const struct inbox_session *s);
void inbox_dedup_load(struct inbox_machine *m, struct inbox_session *s, struct str key_rest,
                      struct str fields);
/* These four accept NULL. */
uint64_t inbox_dedup_count(const struct inbox_dedup *d);
void inbox_dedup_loaded(struct inbox_dedup *d);
uint64_t inbox_dedup_hash(const struct inbox_dedup *d);
void inbox_dedup_free(struct inbox_dedup *d);

/* seen_set.c: the same for the exchanges of broadcasts */
bool inbox_seen_set_has(const struct inbox_session *s, uint64_t publisher, uint64_t exchange);
void inbox_seen_set_add(struct inbox_apply_ctx *st, struct inbox_session *s,
                        const struct inbox_seen *seen, enum inbox_seen_room room);
void inbox_seen_set_delete_rows(struct inbox_apply_ctx *st, const struct inbox_session *s);
void inbox_seen_set_load(struct inbox_machine *m, struct inbox_session *s,
                         const struct inbox_seen *seen, uint64_t ms);
/* Shares what was loaded so far. */
void inbox_seen_set_loaded(struct inbox_machine *m, struct inbox_session *s);
/* s->tenant is that of `to` already, and its former one still exists. */
void inbox_seen_set_move(struct inbox_machine *from, struct inbox_machine *to,
                         struct inbox_session *s);
uint64_t inbox_seen_set_count(const struct inbox_session *s);
uint64_t inbox_seen_sets_memory(const struct inbox_machine *m); /* visits all sets */
uint64_t inbox_seen_set_hash(const struct inbox_session *s);
void inbox_seen_set_release(struct inbox_machine *m, struct inbox_session *s);

/* subs.c */
/* Asks the host to remove the routes of these subscriptions. */
void inbox_notify_routes_gone(struct inbox_apply_ctx *st, const struct inbox_session *s,
                              struct str subs);
/* The session loses its owner without a detach. */
void inbox_notify_routes_in_doubt(struct inbox_apply_ctx *st, struct inbox_session *s);
void inbox_apply_sub(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_unsub(struct inbox_apply_ctx *st, struct str fields);
void inbox_subs_add(struct inbox_session *s, const struct inbox_sub *sub);
void inbox_sub_write(struct inbox_apply_ctx *st, const struct inbox_session *s,
                     const struct inbox_sub *sub);
/* These two also change the row. The filter must be new, or present. */
void inbox_subs_store(struct inbox_apply_ctx *st, struct inbox_session *s,
                      const struct inbox_sub *sub);
void inbox_subs_delete(struct inbox_apply_ctx *st, struct inbox_session *s, struct str filter);
bool inbox_subs_has(struct inbox_session *s, struct str filter);
/* Appends the subscriptions to shared subscriptions and named queues, for inbox_sub_next. */
void inbox_subs_put_shared(struct buf *b, const struct inbox_session *s);
void inbox_subs_free(struct inbox_session *s);
/* all subscriptions, for inbox_sub_next; valid until the next change */
struct str inbox_subs_encoded(const struct inbox_session *s);

/* replay.c */
/* Stores the position for a subscription of s. An empty one ends the replay. */
void inbox_replay_set(struct inbox_apply_ctx *st, struct inbox_session *s, struct str filter,
                      struct str position);
void inbox_apply_replay(struct inbox_apply_ctx *st, struct str fields);
void inbox_replay_reply_put(struct buf *reply, const struct inbox_session *s);
void inbox_replay_delete_rows(struct inbox_apply_ctx *st, const struct inbox_session *s);
void inbox_replay_load(struct inbox_session *s, struct str filter, struct str position);
uint64_t inbox_replay_hash(const struct inbox_session *s);
void inbox_replay_free_all(struct inbox_session *s);
