/* Formats 1 to 6, up to release 0.3.0, wrote the command `assign`. It decides which member of a shared
 * subscription gets the message of a QoS 2 exchange, or a will. From format 3 on, that member can be the
 * queue of the group.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The first decision is kept until the exchange is released or the will is done. So a node that sends
 * the message again gets the same member [MQTT5 4.8.2]. A node of 0.3.0 reads the reply. */
#include "inbox/legacy/legacy_priv.h"

/* The first byte of a member that is a persistent session. Its incarnation and its client identifier follow. */
#define MEMBER_IS_PERSISTENT 2

static void assigned_put(struct buf *b, uint64_t group, struct str member)
{
    buf_put_varint(b, group);
    buf_put_sized(b, member);
}

/* Returns the member of this group; an empty string when there is none yet. Appends the members of
 * the other groups to `others`. */
static struct str find_assigned_member(const struct inbox_assigned *a, uint64_t group,
                                       struct buf *others)
{
    struct str rest = str_view(a->p, a->n), entry_member, member = STR("");
    uint64_t entry_group;
    while (inbox_assigned_next(&rest, &entry_group, &entry_member)) {
        if (entry_group == group)
            member = entry_member;
        else
            assigned_put(others, entry_group, entry_member);
    }
    return member;
}

/* Chooses the member of a shared subscription for a message, and writes the reply. An earlier
 * choice stays unless that member is gone. a is NULL if the exchange has ended. Returns true if *a
 * has changed. */
static bool assign_member(struct inbox_apply_ctx *st, const struct inbox_assign_command *f,
                          struct inbox_assigned *a)
{
    if (a == NULL || f->member.n == 0) {
        inbox_reply_outcome(st, INBOX_E_INVALID);
        return false;
    }
    struct buf list = {0};
    struct str member = find_assigned_member(a, f->group, &list);
    bool is_new = member.n == 0 || str_eq(member, f->gone_member);
    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_str(&st->out->reply, INBOX_TAG(reply_record, member), is_new ? f->member : member);
    if (is_new) {
        assigned_put(&list, f->group, f->member);
        inbox_assigned_set(a, buf_str(&list));
    }
    buf_deinit(&list);
    return is_new;
}

static void assign_will(struct inbox_apply_ctx *st, const struct inbox_assign_command *f)
{
    struct str tenant = f->ref.tenant, client = f->ref.client;
    uint8_t name_error = inbox_validate_name(st->m, tenant, client);
    if (name_error != 0) {
        inbox_reply_outcome(st, name_error);
        return;
    }
    struct inbox_pending_will *w = inbox_pending_will_find(st->m, tenant, client, f->exchange);
    if (assign_member(st, f, w != NULL ? &w->assigned : NULL))
        inbox_pending_will_write(st, w);
}

/* Stores which member of a shared subscription gets an inbound QoS 2 message, or a will (attach_seq 0). */
void inbox_legacy_apply_assign(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_assign_command f = inbox_assign_command_of(fields);
    if (f.ref.attach_seq == 0) {
        assign_will(st, &f);
        return;
    }
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    if (s == NULL)
        return;
    struct inbox_inbound *inbound = NULL;
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++)
        if (s->live->inbound[i].exchange == f.exchange)
            inbound = &s->live->inbound[i];
    if (assign_member(st, &f, inbound != NULL ? &inbound->assigned : NULL))
        inbox_inbound_write(st, s, inbound);
}

bool inbox_reply_member(struct str assigned, uint64_t group, struct inbox_receiver *out)
{
    struct str member;
    for (uint64_t entry_group; inbox_assigned_next(&assigned, &entry_group, &member);) {
        struct codec_cursor c = codec_cursor_of(member);
        if (entry_group != group || codec_cursor_u8(&c) != MEMBER_IS_PERSISTENT)
            continue;

        *out = (struct inbox_receiver){.incarnation = codec_cursor_u64(&c)};
        out->client = codec_cursor_bytes(&c, codec_cursor_left(&c));
        return !c.bad && out->client.n > 0;
    }
    return false;
}
