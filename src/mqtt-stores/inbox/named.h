/* Named queues: group queues (inbox/group.h) that an operator declares.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Only inbox_command_declare creates one, and only inbox_command_delete ends it. Its filters are the
 * subscriptions of its session. It has one lane, so seq numbers its messages from 1 on. The time of a
 * message is that of its insert, and never goes back. */
#pragma once

#include "inbox/group.h"

#define INBOX_NAMED_PREFIX INBOX_GROUP_PREFIX "$queue/"
static inline bool inbox_is_named(struct str client)
{
    return str_has_prefix(client, STR(INBOX_NAMED_PREFIX));
}

#define INBOX_FILTER_OPTIONS 2u /* of each filter: QoS 2, so that a message keeps its QoS */
/* A member gets no new messages while so many wait that it has declined. */
#define INBOX_DECLINED_MAX 4096u
/* Each member of a queue with is_single sends inbox_query_beat in this interval. */
#define INBOX_BEAT_MS 250u
/* The active member loses its turn after this silence. */
#define INBOX_SILENCE_MS 1500u

struct inbox_declaration {
    struct str tenant, queue;
    struct str definition; /* not empty; opaque here, but it must change with each field below */
    struct str replaced;   /* the definition that the queue must have now; empty: it must be new */
    struct str filters;    /* from inbox_filter_put */
    uint64_t byte_max;     /* of waiting and kept messages; 0: only the disk budget */
    uint32_t keep_sec;     /* finished messages are kept for so long */
    bool is_single;        /* only the oldest member gets messages */
    bool is_dropping;      /* a full queue drops new messages instead of refusing them */
    bool is_delaying;      /* it lets their publishers wait instead */
};
/* May be repeated. A change removes all members. The reply has the incarnation, the hlc for the
 * routes, and all filters for inbox_effect_filter. INBOX_E_CONFLICT: the queue has another definition. */
void inbox_command_declare(struct buf *out, const struct inbox_declaration *d);
void inbox_filter_put(struct buf *list, struct str filter);
/* The definition no longer has this filter, but its route may still exist. */
static inline bool inbox_filter_is_retired(const struct inbox_sub *filter)
{
    return filter->sub_id != 0;
}
/* The routes are now as these filters of the reply demand. */
void inbox_command_routed(struct buf *out, const struct inbox_ref *ref, struct str filters);
/* For inbox_join.version. */
uint64_t inbox_named_version(struct str definition);

/* Makes the kept messages from seq on wait again. offset: the bytes before that message. The reply
 * has their number in `dropped`. */
void inbox_command_rewind(struct buf *out, const struct inbox_ref *ref, uint64_t seq,
                          uint64_t offset);
/* Reads the first message from seq on, finished or not. The reply is that of inbox_query_fetch. */
void inbox_query_kept(struct buf *out, const struct inbox_ref *ref, uint64_t seq);

/* Tells the leader that a member is alive. */
void inbox_query_beat(struct buf *out, const struct inbox_ref *member);
struct inbox_beat {
    uint8_t outcome; /* INBOX_E_NONE, _E_CONFLICT: the queue no longer has the member */
    bool is_active;
    struct str command; /* not empty: the active member is silent; propose this to remove it */
};
must_use bool inbox_reply_beat(struct str reply, struct inbox_beat *out);

/* Lists the named queues of all tenants in a range. The reply is that of inbox_query_list, and each
 * inbox_state has its tenant. */
void inbox_query_named(struct buf *out);

/* --- removing messages, and room for new ones */

/* Appends a message for inbox_command_remove, in the order of seq. offset: that of its row. */
void inbox_removed_put(struct buf *list, uint64_t seq, uint64_t offset, uint64_t size);
/* May be repeated. The reply has the number of removed messages in `dropped`. is_dead: they have become
 * dead letters. */
void inbox_command_remove(struct buf *out, const struct inbox_ref *ref, struct str list,
                          bool is_dead);

/* Appends a command that deletes the oldest part of what one queue keeps, or nothing. */
void inbox_machine_trim_command(const void *machine, struct buf *out);

#define INBOX_FILL_HIGH_PERCENT 80u
enum inbox_fill { INBOX_FILL_LOW, INBOX_FILL_HIGH, INBOX_FILL_FULL };
/* The reply is one byte, an enum inbox_fill. FULL: the queue would refuse a message of this size.
 * A queue with is_delaying appends its free bytes as a varint: with FULL, the message must wait. */
void inbox_query_room(struct buf *out, const struct inbox_ref *ref, uint64_t size,
                      const struct inbox_limits *limits);

/* --- for the host of the leader */

struct inbox_named_view {
    struct inbox_ref ref;
    struct str name, definition;
    struct str filters; /* for inbox_effect_filter */
    uint64_t bytes, byte_max;
    uint64_t unread_since_hlc; /* 0: it has members */
    enum inbox_fill fill;
    bool is_dropping, is_delaying;
};
void inbox_machine_each_named(const void *m,
                              void (*fn)(void *arg, const struct inbox_named_view *queue),
                              void *arg);
