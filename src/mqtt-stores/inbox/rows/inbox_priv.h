/* The state of an inbox machine in memory, and functions that its files share.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/hlc.h"
#include "inbox/queues/state_priv.h"
#include "inbox/sessions/state_priv.h"
#include "inbox/rows/records_priv.h"

struct inbox_tenant {
    struct inbox_stat stat;
    struct inbox_footprint footprint;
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
    struct list attached;
    uint64_t session_count;
    uint64_t attached_hlc;     /* not replicated: time of the last attach; 0: unknown */
    uint32_t sub_count;        /* not replicated: the subscriptions that it has made */
    struct buf push_receivers; /* receivers of the message that is being inserted */
    struct list push_link;     /* in machine.pushing */
};

/* What legacy/assign.c has stored, as a list for inbox_assigned_next. */
struct inbox_assigned {
    char *p;
    uint32_t n;
};

struct inbox_will {
    uint64_t alive_hlc; /* as in struct inbox_effect */
    uint32_t delay_sec;
    uint32_t len;
    char message[];
};

struct inbox_session {
    struct heap_node due;   /* time of the next will or expiry, in ms */
    struct list owner_link; /* in owner_entry->attached */
    struct inbox_tenant *tenant;
    struct inbox_owner_entry *owner_entry; /* NULL: detached */
    struct inbox_live *live;
    struct inbox_will *will;
    struct inbox_queues_session queues;
    struct inbox_sessions_session sessions;
    uint64_t incarnation, attach_seq;
    uint64_t token; /* of the last attach */
    uint64_t created_hlc, detached_hlc;
    uint64_t settled_hlc; /* as in struct inbox_reply */
    /* while detached: all messages below this seq were sent to the client; 0: unknown */
    uint64_t sent;
    /* per queue: the last finished seq, and the seq of the next new message */
    uint64_t acked, next, qos0_acked, qos0_next;
    uint64_t exchange_next;
    uint64_t byte_max;
    uint64_t dropped; /* messages of QoS 1 and 2 */
    /* limit and byte_max: for legacy/insert.c; window: Receive Maximum of the client */
    uint32_t expiry_sec, limit, window, sub_count;
    uint16_t client_len, user_len;
    uint8_t bucket;
    bool qos0_drop_oldest;
    bool is_bound;         /* to its user */
    bool is_caught_up;     /* all that the QoS 0 queue has was pushed to the present owner */
    uint8_t overdrawn_kib; /* not replicated: see inbox_queue_set_overdrawn */
    char client[];         /* then the user name */
};

struct inbox_machine {
    struct map by_name; /* sessions and groups */
    struct map orders;  /* the same by tenant and bucket (order.c) */
    struct map tenants;
    struct heap due;           /* sessions by will or expiry time */
    struct list pushing;       /* owners with receivers of the message that is being inserted */
    struct list waiting;       /* attached sessions with queued messages */
    struct list all_groups;    /* the queues of shared subscriptions */
    struct buf start, end;     /* bounds of the range */
    bool is_open;              /* the range has no upper bound */
    uint64_t next_reminder_ms; /* not replicated: time of the next inbox_notify_stalled */
    /* not replicated: this leader has notified the owners of all queues */
    bool has_notified_owners;
    uint64_t proposal_timeout_ms; /* not replicated: tick waits for its last command until then */
    size_t
        expiry_slot; /* not replicated: where the last search of by_name for absent sessions ended */
    struct inbox_queues_machine queues;
    struct inbox_sessions_machine sessions;
    struct buf key, value, text; /* temporary buffers */
};

/* A command that is being applied. */
struct inbox_apply_ctx {
    struct inbox_machine *m;
    const struct range_apply *in;
    struct range_out *out;
};

/* An element of a list_command: tenant, client, incarnation and attach_seq. For a will, attach_seq is its id. */
struct inbox_element {
    struct str tenant, client;
    uint64_t incarnation, attach_seq;
    bool is_will;
};

#define INBOX_PAYLOAD_ID_LEN 16u
#define INBOX_FETCH_HAS_LEASES 0x80u /* in place of INBOX_OK: leases follow the keys of the scan */
#define INBOX_PUSH_HAS_OFFSET 0xFFu  /* in a push, in place of the QoS: an offset comes first */

/* The kinds of rows, in the order of their keys, with what follows the letter. */
enum inbox_row {
    INBOX_ROW_SHARED,             /* a shared message or payload has no session and no letter */
    INBOX_ROW_GARBAGE = 'G',      /* incarnation, seq: rows of a backlog that are to be deleted */
    INBOX_ROW_PENDING_WILL = 'W', /* id */
    INBOX_ROW_SEGMENT = 'a',      /* seq; also a gap */
    INBOX_ROW_HOLD = 'b',         /* QoS 0 or not, seq */
    INBOX_ROW_LANE = 'c',         /* lane */
    INBOX_ROW_OLD_SEEN = 'd',     /* formats 1 and 2: the exchanges that were stored */
    INBOX_ROW_SEEN = 'e',         /* publisher, exchange */
    INBOX_ROW_MARK = 'h',         /* seq; of a named queue (kept.c) */
    INBOX_ROW_USER = 'i',
    INBOX_ROW_NAMED = 'j',       /* the counters of a named queue */
    INBOX_ROW_COUNTERS = 'k',    /* of the queues */
    INBOX_ROW_LEASE = 'l',       /* seq */
    INBOX_ROW_META = 'm',        /* identity, owner, limits */
    INBOX_ROW_NOTE = 'n',        /* seq */
    INBOX_ROW_OPTIONS = 'o',     /* of a named queue */
    INBOX_ROW_OLD_PHASE = 'p',   /* seq; formats 1 and 2: it replaces the message */
    INBOX_ROW_OLD_MESSAGE = 'q', /* seq; formats 1 and 2: a message of QoS 1 or 2 */
    INBOX_ROW_INBOUND = 'r',     /* packet identifier: an exchange of QoS 2 */
    INBOX_ROW_SUB = 's',         /* filter */
    INBOX_ROW_BACKLOG = 't',     /* incarnation, seq: a message */
    INBOX_ROW_MEMBER = 'u',      /* attach_seq */
    INBOX_ROW_PRESENCE = 'v',
    INBOX_ROW_WILL = 'w',
    INBOX_ROW_EXCHANGE = 'x', /* the next number */
    INBOX_ROW_REPLAY = 'y',   /* filter */
    INBOX_ROW_QOS0 = 'z',     /* first seq of its run if it has one, seq: a message */
    INBOX_ROW_END,
};

struct row_key {
    struct str tenant, client;
    enum inbox_row letter;
    struct str rest; /* the rest of the key */
};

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

/* What the session adds to inbox_footprint.memory_bytes, beside its filters. */
static inline uint64_t inbox_session_memory_bytes(const struct inbox_session *s)
{
    const uint64_t fixed_bytes = 512; /* with its places in the tables */
    uint64_t will_bytes = s->will != NULL ? s->will->len : 0;
    return fixed_bytes + s->client_len + s->user_len + will_bytes;
}

/* What the session adds to inbox_footprint.name_bytes, beside its messages. The name of a group is a
 * filter, for which its subscriptions count. */
static inline uint64_t inbox_session_name_bytes(const struct inbox_session *s)
{
    return inbox_is_group(inbox_session_client(s)) ? 0 : inbox_long_name_bytes(s->client_len);
}

/* wire.c */
void inbox_element_put(struct buf *b, const struct inbox_element *e);
must_use bool inbox_element_next(struct codec_cursor *c, struct inbox_element *out);
/* The list of struct inbox_assigned: a shared subscription and its member in each element. */
must_use bool inbox_assigned_next(struct str *rest, uint64_t *out_group, struct str *out_member);
void inbox_assigned_set(struct inbox_assigned *a, struct str list);
/* Decodes a receiver of an insert. */
must_use bool inbox_receiver_decode(struct str bytes, struct inbox_receiver *out,
                                    uint32_t sub_id[INBOX_SUB_IDS_MAX]);
/* qos, options and subscription identifiers, as in receivers, pushes and rows. */
void inbox_delivery_options_put(struct buf *b, uint8_t qos, uint8_t options, const uint32_t *sub_id,
                                uint32_t count);
must_use bool inbox_delivery_options_decode(struct codec_cursor *c, struct inbox_push *out);
/* Reads the next subscription of a list (subs.c). */
must_use bool inbox_sub_next(struct str *rest, struct inbox_sub *out);
void inbox_sub_put(struct buf *b, const struct inbox_sub *s);
struct inbox_message_offsets inbox_command_insert_message(struct buf *out,
                                                          const struct inbox_message *m);

/* key.c */
must_use bool inbox_key_decode(struct str key, struct row_key *out);
void inbox_key_shared(struct buf *out, struct str tenant, uint8_t shared_bucket, struct str id);
/* The key of a row of a session. */
void inbox_key_row(struct buf *out, struct str tenant, struct str client, enum inbox_row letter);
/* These build a key in the buffer of the machine, which is valid until the next call. */
struct str inbox_row_key(struct inbox_machine *m, const struct inbox_session *s,
                         enum inbox_row letter);
struct str inbox_row_key_seq(struct inbox_machine *m, const struct inbox_session *s,
                             enum inbox_row letter, uint64_t seq);
/* Ends a query that reads these spans of messages, encoded as in range_scan.more. */
int inbox_scan_spans(struct str spans, struct range_scan *scan);

/* table.c */
/* A number that identifies one life of one session among all sessions, and is not `former`. */
uint64_t inbox_new_incarnation(const struct inbox_session *s, uint64_t hlc, uint64_t former);
/* Finds or creates the tenant, and adds a reference to it. */
struct inbox_tenant *inbox_tenant_ref(struct inbox_machine *m, struct str name);
struct inbox_tenant *inbox_tenant_find(const struct inbox_machine *m, struct str name);
void inbox_tenant_unref(struct inbox_machine *m, struct inbox_tenant *t);
struct inbox_session *inbox_session_find(const struct inbox_machine *m, struct str tenant,
                                         struct str client);
/* Writes the row with identity, owner and limits. */
void inbox_session_write(struct inbox_apply_ctx *st, const struct inbox_session *s);
/* These begin the value of a row, or an effect, in the buffer of the machine. */
struct buf *inbox_row_begin(struct inbox_apply_ctx *st);
struct buf *inbox_effect_begin(struct inbox_apply_ctx *st, enum inbox_effect_kind kind,
                               const struct inbox_session *s, const struct inbox_owner *to);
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
uint64_t inbox_name_hash(struct str tenant, struct str client);
void inbox_session_put_user(struct inbox_session *s, struct str user);
/* Frees the former will, and takes this one, which may be NULL. */
void inbox_session_replace_will(struct inbox_session *s, struct inbox_will *will);
struct str inbox_user_truncate(struct str user);
