/* Commands that only earlier releases wrote; they are still in their logs.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/named.h"
#include "inbox/rows/records_priv.h"

struct old_insert {
    unsigned format; /* 1 to 5 */
    bool is_for_connected;
};

/* Appends a message to an insert. It omits the fields that this format lacks. */
static inline void old_message_put(struct buf *out, struct old_insert old,
                                   const struct inbox_message *m, struct str bytes)
{
    uint64_t flags = old.is_for_connected ? INBOX_FLAG_FOR_CONNECTED : 0u;
    flags |= m->has_fixed_floor ? INBOX_FLAG_FIXED_FLOOR : 0u;
    size_t opened = codec_record_open(out, INBOX_TAG(insert_command, message));
    inbox_put_str(out, INBOX_TAG(insert_message, tenant), m->tenant);
    inbox_put_u64(out, INBOX_TAG(insert_message, publisher), m->publisher);
    inbox_put_u64(out, INBOX_TAG(insert_message, exchange), m->exchange);
    inbox_put_u64(out, INBOX_TAG(insert_message, floor), m->floor);

    if (old.format >= 3) {
        flags |= INBOX_FLAG_LONG | (m->limits.is_rejecting ? INBOX_FLAG_REJECTING : 0u);
        inbox_put_u64(out, INBOX_TAG(insert_message, count_max), m->limits.count_max);
        inbox_put_u64(out, INBOX_TAG(insert_message, byte_max), m->limits.byte_max);
        inbox_put_u64(out, INBOX_TAG(insert_message, disk_max), m->limits.disk_max);
        inbox_put_u64(out, INBOX_TAG(insert_message, disk_free), m->limits.disk_free);
    }
    if (old.format >= 4)
        inbox_put_u64(out, INBOX_TAG(insert_message, lifetime_ms), m->lifetime_ms);
    if (old.format >= 5)
        flags |= INBOX_FLAG_KEPT_YIELD;

    inbox_put_u64(out, INBOX_TAG(insert_message, flags), flags);
    inbox_put_str(out, INBOX_TAG(insert_message, message), bytes);
    codec_record_close(out, opened);
}

/* Continues an attach with the limit that inserts of formats 1 and 2 obey. */
static inline void old_attach_put_byte_max(struct buf *out, uint64_t byte_max)
{
    inbox_put_u64(out, INBOX_TAG(attach_command, byte_max), byte_max);
}

/* These turn a join or a declaration into one of format 4: the last value of a field counts. */
static inline void old_join_put(struct buf *out)
{
    codec_record_u64(out, INBOX_TAG(join_command, takes_due_first), 0);
}

static inline void old_declaration_put(struct buf *out)
{
    codec_record_u64(out, INBOX_TAG(declare_command, retires_filters), 0);
}

struct old_assign {
    struct inbox_ref ref; /* session of the publisher; for a will without attach_seq */
    uint64_t exchange;    /* or the id of the will */
    uint64_t group;
    struct str member, gone_member;
};

static inline void old_assign_put(struct buf *out, const struct old_assign *a)
{
    codec_record_begin(out, INBOX_K_ASSIGN, INBOX_VERSION);
    inbox_put_ref(out, &a->ref);
    inbox_put_u64(out, INBOX_TAG(assign_command, exchange), a->exchange);
    inbox_put_u64(out, INBOX_TAG(assign_command, group), a->group);
    inbox_put_str(out, INBOX_TAG(assign_command, member), a->member);
    inbox_put_str(out, INBOX_TAG(assign_command, gone_member), a->gone_member);
}

/* The member in the reply to that command. */
static inline struct str old_assigned_member(struct str reply)
{
    struct str fields;
    uint8_t kind;
    must(inbox_record_open(reply, &kind, &fields));
    return inbox_reply_record_of(fields).member;
}
