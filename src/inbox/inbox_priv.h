/* The state of an inbox machine in memory, and functions that its files share.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/heap.h"
#include "base/hlc.h"
#include "base/list.h"
#include "base/map.h"
#include "inbox/records_priv.h"

#define INBOX_SUBS_BYTES_MAX (16u << 20) /* size of all filters in one session */
/* bytes: hlc, index and sub of the command that stored the shared message */
#define INBOX_SHARED_ID_LEN 20
/* More than a session can use. Far below hlc values, which number the wills of the same publisher. */
#define INBOX_EXCHANGES_PER_MS 1024u

struct inbox_tenant {
    struct inbox_stat stat;
    uint64_t refs; /* number of sessions, shared messages and wills that refer to this tenant */
    /* its first bucket in this range, where shared messages are stored */
    uint8_t shared_bucket;
    uint64_t shared_buckets[INBOX_BUCKETS / 64]; /* bit n: bucket n may have shared messages */
    uint16_t len;
    char name[];
};

/* One event loop of one process, with the sessions that it owns. */
struct inbox_owner_entry {
    struct inbox_owner owner;
    struct list sessions;
    uint64_t session_count;
    uint64_t attached_hlc;     /* not replicated: time of the last attach; 0: unknown */
    uint32_t sub_count;        /* not replicated: the subscriptions that it has made */
    struct buf push_receivers; /* receivers of the message that is being inserted */
    struct list push_link;     /* in machine.pushing */
};

/* A message that is stored once for several sessions of this range. They all belong to its bucket
 * `shared_bucket` or to later ones. */
struct inbox_shared_message {
    struct inbox_shared_message *right_copy; /* only during a split: the copy for the right half */
    struct inbox_tenant *tenant;
    uint64_t refs;
    uint32_t size;
    uint8_t shared_bucket; /* bucket of its row */
    uint8_t id[INBOX_SHARED_ID_LEN];
};

/* One message of a QoS 0 queue, or of a queue of format 1. */
struct inbox_item {
    struct inbox_shared_message *shared; /* NULL: the message is in its own row, or finished */
    union {
        struct {
            uint64_t publisher, exchange, floor;
        };
        struct {                      /* QoS 0 */
            uint64_t seq, expires_ms; /* 0: it never expires */
        };
    };
    uint32_t size; /* counts for byte_max */
    uint8_t phase; /* enum inbox_phase */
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
};

/* An exchange whose message has left the queue, remembered to detect duplicates. */
struct inbox_seen {
    uint64_t publisher, exchange, floor;
};

/* The chosen member of each shared subscription, as a list for inbox_assigned_next. */
struct inbox_assigned {
    char *p;
    uint32_t n;
};

/* A QoS 2 message from the client whose PUBREL has not arrived. */
struct inbox_inbound {
    uint64_t exchange;
    uint16_t packet_id;
    struct inbox_assigned assigned;
};

/* The part of a session that exists only while messages are queued or exchanges are open. */
struct inbox_live {
    struct list waiting; /* in machine.waiting: the session is attached and has queued messages */
    struct inbox_session *session;
    /* not replicated: session->acked at the last reminder; UINT64_MAX: none yet */
    uint64_t acked_at_reminder;
    struct inbox_ring queue, qos0;     /* queue: the first messages, if they have format 1 */
    uint64_t item_bytes;               /* of both rings */
    uint64_t shared_bytes;             /* of all messages that are shared */
    uint64_t acked_offset, end_offset; /* of the backlog (backlog.c) */
    struct inbox_note *note;
    size_t note_count, note_cap;
    struct inbox_segments *segments; /* NULL: none */
    uint64_t expiry_ms;              /* not replicated: time of the next inbox_expiry_run */
    struct inbox_usage counted;      /* as of the last inbox_queue_changed */
    struct inbox_group *group;       /* of the queue of a shared subscription; else NULL */
    struct inbox_dedup *dedup;       /* for format 3; NULL: none */
    struct inbox_seen *seen;         /* for format 1; oldest first */
    size_t seen_count, seen_cap;
    struct inbox_inbound *inbound;
    size_t inbound_count, inbound_cap; /* ordered by packet identifier */
};

struct inbox_will {
    uint32_t delay_sec;
    uint32_t len;
    char message[];
};

/* A will that is being published. It may outlive its session. */
struct inbox_pending_will {
    struct heap_node retry; /* not replicated: time of the next attempt, in ms */
    struct inbox_tenant *tenant;
    uint64_t id;
    uint64_t incarnation;
    struct str_owned client, message;
    struct str_owned event; /* as in struct inbox_effect */
    struct inbox_assigned assigned;
};

struct inbox_session {
    struct heap_node due;   /* time of the next will or expiry, in ms */
    struct list owner_link; /* in owner_entry->sessions */
    struct inbox_tenant *tenant;
    struct inbox_owner_entry *owner_entry; /* NULL: detached */
    struct inbox_live *live;
    struct inbox_will *will;
    struct inbox_will *presence; /* inbox_attach.presence of its owner; NULL: none */
    /* for each filter: varint length, filter, options, varint sub id (inbox_subs_encoded) */
    char *subs;
    struct inbox_subs_index *subs_index; /* not replicated; NULL: few filters */
    struct map *replays;                 /* by filter (replay.c); NULL: none */
    uint64_t incarnation, attach_seq;
    uint64_t token; /* of the last attach */
    uint64_t created_hlc, detached_hlc;
    /* while detached: all messages below this seq were sent to the client; 0: unknown */
    uint64_t sent;
    /* per queue: the last finished seq, and the seq of the next new message */
    uint64_t acked, next, qos0_acked, qos0_next;
    uint64_t exchange_next;
    uint64_t byte_max;
    uint64_t dropped; /* messages of QoS 1 and 2, in format 3 */
    /* limit: of the messages in each queue; window: Receive Maximum of the client */
    uint32_t expiry_sec, limit, window, subs_len, sub_count;
    uint32_t last_sub; /* not replicated: sub_count of its owner after its last one; 0: none */
    uint16_t client_len, user_len;
    uint8_t bucket;
    bool qos0_drop_oldest;
    char client[]; /* then the user name */
};

/* An attach whose session ended because its owner was taken for dead. */
struct inbox_orphan {
    uint64_t hash; /* of tenant and client */
    uint64_t token;
};
#define INBOX_ORPHAN_SLOTS 4096 /* few suffice: an owner rarely still waits for its attach reply */

struct inbox_recent {
    struct map by_id;
    struct list by_age;
    size_t bytes;
};

struct inbox_machine {
    struct map sessions, tenants, owners, shared_messages, wills, garbage;
    const struct inbox_conf *conf;   /* may be NULL */
    uint64_t disk_bytes, kept_bytes; /* of all queues and shared messages */
    /* Not replicated (garbage.c): the time of the next step, when the first of the present rows 'G' was
     * added, and when a queue that drains fast last added rows. */
    uint64_t next_garbage_ms, garbage_since_ms, drained_ms;
    struct heap due, retry;    /* sessions by will or expiry time; pending wills by next attempt */
    struct list pushing;       /* owners with receivers of the message that is being inserted */
    struct list waiting;       /* attached sessions with queued messages */
    struct list groups;        /* the queues of shared subscriptions */
    struct buf start, end;     /* bounds of the range */
    bool is_open;              /* the range has no upper bound */
    uint64_t next_reminder_ms; /* not replicated: time of the next inbox_notify_stalled */
    /* not replicated: this leader has notified the owners of all queues */
    bool has_notified_owners;
    uint64_t
        proposal_timeout_ms; /* not replicated: time until which tick waits for its last command */
    struct inbox_orphan *orphans; /* not replicated: the last ones, by hash; NULL: none */
    struct inbox_recent recent;   /* not replicated (recent.c) */
    struct buf key, value, text;  /* temporary buffers */
};

/* A command that is being applied. */
struct inbox_apply_ctx {
    struct inbox_machine *m;
    const struct range_apply *in;
    struct range_out *out;
};

/* --- lists in records: wire.c */

/* An element of a list_command: tenant, client, incarnation and attach_seq. For a will, attach_seq is its id. */
struct inbox_element {
    struct str tenant, client;
    uint64_t incarnation, attach_seq;
    bool is_will;
};
void inbox_element_put(struct buf *b, const struct inbox_element *e);
must_use bool inbox_element_next(struct codec_cursor *c, struct inbox_element *out);

/* The list of struct inbox_assigned: a shared subscription and its member in each element. */
void inbox_assigned_put(struct buf *b, uint64_t group, struct str member);
must_use bool inbox_assigned_next(struct str *rest, uint64_t *out_group, struct str *out_member);
void inbox_assigned_set(struct inbox_assigned *a, struct str list);

/* Decodes a receiver of an insert. */
must_use bool inbox_receiver_decode(struct str bytes, struct inbox_receiver *out,
                                    uint32_t sub_id[INBOX_SUB_IDS_MAX]);
#define INBOX_FETCH_HAS_LEASES 0x80u /* in place of INBOX_OK: leases follow the keys of the scan */
#define INBOX_PUSH_HAS_OFFSET 0xFFu  /* in a push, in place of the QoS: an offset comes first */
/* qos, options and subscription identifiers, as in receivers, pushes and rows. */
void inbox_delivery_options_put(struct buf *b, uint8_t qos, uint8_t options, const uint32_t *sub_id,
                                uint32_t count);
must_use bool inbox_delivery_options_decode(struct codec_cursor *c, struct inbox_push *out);

/* Encodes and decodes the description of a session (session_list.c). */
void inbox_state_put(struct buf *v, const struct inbox_session *s);
must_use bool inbox_state_decode(const struct inbox_state_record *f, struct inbox_state *out);
/* Writes the reply to an attach. inbox_query_attached repeats it when the first one was lost. */
void inbox_attach_reply_put(const struct inbox_machine *m, struct buf *reply,
                            const struct inbox_session *s, bool is_present,
                            const struct inbox_owner *old);
/* Answers inbox_query_list. */
void inbox_session_list(const struct inbox_machine *m, struct str fields, struct buf *reply);
/* These answer inbox_query_busy_groups and inbox_query_named. */
void inbox_busy_group_list(const struct inbox_machine *m, struct buf *reply);
void inbox_named_list(const struct inbox_machine *m, struct buf *reply);

/* --- keys */

struct row_key {
    struct str tenant, client;
    char letter;     /* 0: a shared message */
    struct str rest; /* the rest of the key */
};
must_use bool inbox_key_decode(struct str key, struct row_key *out);

void inbox_key_shared(struct buf *out, struct str tenant, uint8_t shared_bucket, struct str id);
/* The key of a row of a session. The letter is the kind of the row:
 *
 *   G incarnation seq     rows t to be deleted      p seq     format 1: the phase that replaces q
 *   W id                  a pending will            q seq     format 1: a message of QoS 1 or 2
 *   c lane                the positions of a lane   r packet  an inbound QoS 2 exchange
 *   d                     format 1: exchanges seen  s filter  a subscription
 *   e publisher exchange  an exchange seen          t incarnation seq  a message of the backlog
 *   i                     the user name             u attach_seq  a member of a group
 *   k                     the counters of queues    w         the will
 *   l seq                 a lease                   x         the next exchange number
 *   m                     identity, owner, limits   y filter  the position of a replay
 *   n seq                 the note of a row t       z seq     a queued QoS 0 message
 *   v                     the presence of the owner a seq     a segment or gap
 *
 * A named queue also has 'o', its options; 'j', its counters; and 'h' seq, a mark (kept.c). */
void inbox_key_row(struct buf *out, struct str tenant, struct str client, char letter);

/* --- sessions: session.c */

static inline struct str inbox_session_client(const struct inbox_session *s)
{
    return str_view(s->client, s->client_len);
}
static inline struct str inbox_session_user(const struct inbox_session *s)
{
    return str_view(s->client + s->client_len, s->user_len);
}
static inline struct str inbox_session_tenant(const struct inbox_session *s)
{
    return str_view(s->tenant->name, s->tenant->len);
}
/* NULL unless the session is the queue of a shared subscription. */
static inline struct inbox_group *inbox_session_group(const struct inbox_session *s)
{
    return s->live != NULL ? s->live->group : NULL;
}
size_t inbox_session_member_count(const struct inbox_session *s);
/* Tells whether the session has an owner or a member. */
bool inbox_session_is_connected(const struct inbox_session *s);
/* A number that identifies one life of one session among all sessions, and is not `former`. */
uint64_t inbox_new_incarnation(const struct inbox_session *s, uint64_t hlc, uint64_t former);
/* Finds or creates the tenant, and adds a reference to it. */
struct inbox_tenant *inbox_tenant_ref(struct inbox_machine *m, struct str name);
struct inbox_tenant *inbox_tenant_find(const struct inbox_machine *m, struct str name);
void inbox_tenant_unref(struct inbox_machine *m, struct inbox_tenant *t);
struct inbox_session *inbox_session_find(const struct inbox_machine *m, struct str tenant,
                                         struct str client);
struct inbox_session *inbox_session_new(struct inbox_machine *m, struct str tenant,
                                        struct str client, struct str user);
/* Changes the user of a session, which moves in memory: use the result, and schedule it. */
must_use struct inbox_session *inbox_session_set_user(struct inbox_machine *m,
                                                      struct inbox_session *s, struct str user);
void inbox_session_set_owner(struct inbox_machine *m, struct inbox_session *s,
                             const struct inbox_owner *o);
void inbox_session_clear_owner(struct inbox_machine *m, struct inbox_session *s);
/* These two change only the memory, not the rows. */
void inbox_session_free(struct inbox_machine *m, struct inbox_session *s);
void inbox_session_free_all(struct inbox_machine *m);
/* Updates the session in machine.due. */
void inbox_session_schedule(struct inbox_machine *m, struct inbox_session *s);
/* Time at which the will is published, and at which the session ends; in ms, or USEC_NEVER. */
uint64_t inbox_session_will_ms(const struct inbox_session *s);
uint64_t inbox_session_end_ms(const struct inbox_session *s);
/* The earlier one of these, or the time to remove kept or expired messages. */
uint64_t inbox_session_due_ms(const struct inbox_session *s);
/* Writes the row with identity, owner and limits. */
void inbox_session_write(struct inbox_apply_ctx *st, const struct inbox_session *s);
/* Ends a session: removes its rows, asks the host to remove its routes, and publishes its will. */
void inbox_session_end(struct inbox_apply_ctx *st, struct inbox_session *s,
                       enum inbox_drop_cause cause);
/* Detaches a session whose owner has gone. */
void inbox_session_detach(struct inbox_apply_ctx *st, struct inbox_session *s);
/* The same for an owner that was taken for dead. If the session ends, its token is remembered. */
void inbox_session_detach_orphan(struct inbox_apply_ctx *st, struct inbox_session *s);
/* The token of a session that ended in that way, or 0. */
uint64_t inbox_orphan_token(const struct inbox_machine *m, struct str tenant, struct str client);
void inbox_session_publish_will(struct inbox_apply_ctx *st, struct inbox_session *s);
void inbox_session_drop_will(struct inbox_apply_ctx *st, struct inbox_session *s);

/* Asks the host to remove the routes of these subscriptions. */
void inbox_notify_routes_gone(struct inbox_apply_ctx *st, const struct inbox_session *s,
                              struct str subs);
/* The session loses its owner without a detach. */
void inbox_notify_routes_in_doubt(struct inbox_apply_ctx *st, struct inbox_session *s);

/* Wills that are being published. */
void inbox_pending_will_add(struct inbox_apply_ctx *st, const struct inbox_session *s,
                            struct str message, struct str event);
struct inbox_pending_will *inbox_pending_will_new(struct inbox_machine *m, struct str tenant,
                                                  const struct inbox_pending_will_row *f,
                                                  struct str client, uint64_t id);
/* Writes the row of the will. */
void inbox_pending_will_write(struct inbox_apply_ctx *st, const struct inbox_pending_will *w);
/* The oldest pending will of a client, or NULL. */
struct inbox_pending_will *inbox_pending_will_first(const struct inbox_machine *m,
                                                    struct str tenant, struct str client);
struct inbox_pending_will *inbox_pending_will_find(const struct inbox_machine *m, struct str tenant,
                                                   struct str client, uint64_t id);
/* Moves a will to another machine; t is its tenant there, with a reference for the will. */
void inbox_pending_will_move(struct inbox_machine *from, struct inbox_machine *to,
                             struct inbox_pending_will *w, struct inbox_tenant *t);
void inbox_pending_will_free(struct inbox_machine *m, struct inbox_pending_will *w);
void inbox_pending_will_publish(struct inbox_apply_ctx *st, struct inbox_pending_will *w);

/* Begins the value of a row in the buffer of the machine. */
struct buf *inbox_row_begin(struct inbox_apply_ctx *st);
/* These build a key in the buffer of the machine, which is valid until the next call. */
struct str inbox_row_key(struct inbox_machine *m, const struct inbox_session *s, char letter);
struct str inbox_row_key_seq(struct inbox_machine *m, const struct inbox_session *s, char letter,
                             uint64_t seq);

/* --- queues: queue.c */

struct inbox_live *inbox_live_ensure(struct inbox_session *s);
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
    return s->live != NULL ? s->live->qos0.count : 0;
}
/* The bytes of all messages. */
static inline uint64_t inbox_queue_bytes(const struct inbox_session *s)
{
    const struct inbox_live *l = s->live;
    if (l == NULL)
        return 0;
    return l->item_bytes + usec_until(inbox_queue_gaps(s).bytes, l->end_offset - l->acked_offset);
}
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
/* Reminds the owners of all queues that have not moved since the last call, because a push can be
 * lost with a connection or a leader. */
void inbox_notify_stalled(struct inbox_apply_ctx *st);
/* Sends the effect MORE for an attached session. */
void inbox_notify_backlog(struct inbox_apply_ctx *st, const struct inbox_session *s);
/* Frees s->live when it is empty. */
void inbox_live_free_if_empty(struct inbox_session *s);
void inbox_live_free(struct inbox_live *l);
struct inbox_item *inbox_ring_push(struct inbox_ring *r);
static inline struct inbox_item *inbox_ring_at(const struct inbox_ring *r, size_t i)
{
    must(i < r->count);
    return &r->item[(r->head + i) & (r->cap - 1)];
}
void inbox_ring_pop(struct inbox_ring *r);
struct inbox_shared_message *inbox_shared_new(struct inbox_machine *m, struct str tenant,
                                              uint8_t shared_bucket, struct str id, uint32_t size);
/* Finds the shared message that a session of this bucket refers to. After a merge, each of
 * the former ranges has its own copy. */
struct inbox_shared_message *inbox_shared_find(const struct inbox_machine *m, struct str tenant,
                                               uint8_t bucket, struct str id);
/* The key of the shared message, in the buffer of the machine. */
struct str inbox_shared_key(struct inbox_machine *m, const struct inbox_shared_message *b);
/* Moves a shared message to another machine; t is its tenant there, with a reference for the shared
 * message. The caller drops the reference to the old tenant. */
void inbox_shared_move(struct inbox_machine *from, struct inbox_machine *to,
                       struct inbox_shared_message *b, struct inbox_tenant *t);
void inbox_shared_free(struct inbox_machine *m, struct inbox_shared_message *b);
/* A message of this queue begins or ends to refer to b, which may be NULL. */
void inbox_shared_ref(struct inbox_live *l, struct inbox_shared_message *b);
void inbox_shared_unref(struct inbox_apply_ctx *st, struct inbox_live *l,
                        struct inbox_shared_message *b);
void inbox_item_drop_message(struct inbox_apply_ctx *st, struct inbox_session *s,
                             struct inbox_item *item, char letter, uint64_t seq);
/* Moves s->qos0_acked up to the first queued message. */
void inbox_qos0_update_acked(struct inbox_session *s);
/* Drops the oldest QoS 0 message. */
void inbox_qos0_drop(struct inbox_apply_ctx *st, struct inbox_session *s);
void inbox_counters_write(struct inbox_apply_ctx *st, const struct inbox_session *s);
/* Remembers an exchange whose message was not queued. */
void inbox_seen_remember(struct inbox_apply_ctx *st, struct inbox_session *s,
                         const struct inbox_insert_message *f);
/* Drops and reports all messages. Returns the number of those with QoS 1 or 2 that the client does
 * not have. */
uint64_t inbox_queue_clear(struct inbox_apply_ctx *st, struct inbox_session *s,
                           enum inbox_drop_cause cause);

/* --- messages that exist only in rows: backlog.c */

/* The key of a row 't', in the buffer of the machine. */
struct str inbox_backlog_key(struct inbox_machine *m, const struct inbox_session *s, uint64_t seq);
/* Tells whether a message of this size is worth another note. */
bool inbox_backlog_may_share(const struct inbox_session *s, size_t size);
/* Appends a message and returns its offset. shared: where it is stored, or NULL. */
uint64_t inbox_backlog_append(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                              const struct inbox_receiver *r, struct str message,
                              struct inbox_shared_message *shared);
/* Removes the messages [from, to), which have so many bytes, and adds them to s->acked. */
void inbox_backlog_remove(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t from,
                          uint64_t to, uint64_t bytes);
void inbox_backlog_set_phase(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                             uint8_t phase);
void inbox_notes_remove(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t from,
                        uint64_t to);
/* The index of the first note from seq on. */
size_t inbox_note_position(const struct inbox_live *l, uint64_t seq);
void inbox_note_load(struct inbox_machine *m, struct inbox_session *s, uint64_t seq,
                     struct str fields);

/* --- rows that are to be deleted: garbage.c */

/* Deletes the rows 't' of the messages [from, to), now or later. */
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

/* --- duplicates in format 3: dedup.c */

/* Tells whether this exchange was stored before, or has been released. */
bool inbox_dedup_has(const struct inbox_live *l, uint64_t publisher, uint64_t exchange);
/* Remembers an exchange for which inbox_dedup_has is false. */
void inbox_dedup_add(struct inbox_apply_ctx *st, struct inbox_session *s,
                     const struct inbox_seen *seen);
void inbox_dedup_delete_rows(struct inbox_apply_ctx *st, const struct inbox_session *s);
void inbox_dedup_load(struct inbox_session *s, struct str key_rest, struct str fields);
/* These three accept NULL. */
void inbox_dedup_loaded(struct inbox_dedup *d);
uint64_t inbox_dedup_hash(const struct inbox_dedup *d);
void inbox_dedup_free(struct inbox_dedup *d);

/* --- retained messages that are still to come: replay.c */

/* Stores the position for a subscription of s. An empty one ends the replay. */
void inbox_replay_set(struct inbox_apply_ctx *st, struct inbox_session *s, struct str filter,
                      struct str position);
void inbox_apply_replay(struct inbox_apply_ctx *st, struct str fields);
void inbox_replay_reply_put(struct buf *reply, const struct inbox_session *s);
void inbox_replay_delete_rows(struct inbox_apply_ctx *st, const struct inbox_session *s);
void inbox_replay_load(struct inbox_session *s, struct str filter, struct str position);
uint64_t inbox_replay_hash(const struct inbox_session *s);
void inbox_replay_free_all(struct inbox_session *s);

/* --- the beginning and end of connections: presence.c */

void inbox_presence_begin(struct inbox_apply_ctx *st, struct inbox_session *s, struct str presence);
void inbox_presence_end(struct inbox_apply_ctx *st, struct inbox_session *s, struct str reason);
void inbox_presence_load(struct inbox_session *s, struct str presence);

/* --- commands */

void inbox_apply_insert(struct inbox_apply_ctx *st);
void inbox_apply_commit(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_receive(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_assign(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_release(struct inbox_apply_ctx *st, struct str fields);

/* --- other functions */

/* Returns the session that a command names, if the sender owns it. Otherwise writes the reply with
 * the reason and returns NULL. */
struct inbox_session *inbox_session_of_owner(struct inbox_apply_ctx *st,
                                             const struct inbox_ref *ref);
/* The same for any incarnation and owner. */
struct inbox_session *inbox_session_of_command(struct inbox_apply_ctx *st,
                                               const struct inbox_ref *ref);
/* Checks that a session name is valid and belongs to this range: 0, INBOX_E_INVALID or
 * INBOX_E_MOVED. */
uint8_t inbox_validate_name(struct inbox_machine *m, struct str tenant, struct str client);
void inbox_reply_outcome(struct inbox_apply_ctx *st, uint8_t outcome);
/* Reads the next subscription of a list (subs.c). */
must_use bool inbox_sub_next(struct str *rest, struct inbox_sub *out);
void inbox_sub_put(struct buf *b, const struct inbox_sub *s);
void inbox_apply_sub(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_unsub(struct inbox_apply_ctx *st, struct str fields);

int inbox_query(void *arg, uint64_t hlc, struct str request, struct buf *reply,
                struct range_scan *scan);
/* Ends a query that reads these spans of messages, encoded as in range_scan.more. */
int inbox_scan_spans(struct str spans, struct range_scan *scan);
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
struct inbox_will *inbox_will_new(uint32_t delay_sec, struct str message);
struct inbox_inbound *inbox_inbound_put(struct inbox_live *l, uint16_t packet_id,
                                        uint64_t exchange);
uint64_t inbox_inbound_floor(const struct inbox_session *s);
void inbox_loaded(void *arg);
void *inbox_machine_new(void *conf);
void inbox_machine_set_bounds(struct inbox_machine *m, const struct range_bounds *b);
void *inbox_split(void *arg, const struct range_bounds *left, const struct range_bounds *right,
                  struct range_out *out);
uint64_t inbox_tick(void *arg, uint64_t hlc, struct buf *out_command);
size_t inbox_run_prefix(struct str key);
void inbox_load(void *arg, struct str key, struct str value);
uint64_t inbox_state_hash(void *arg);
extern const struct range_mender_ops inbox_mender;
