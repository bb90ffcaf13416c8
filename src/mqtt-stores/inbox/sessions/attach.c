/* The commands with which a connection takes, leaves or deletes a session.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/capacity.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/sessions/session_priv.h"

#define ENTRY_WORK_BYTES_MAX capacity("work of an entry", 1 << 20, 0)
/* The size of a log entry limits work that is in proportion to the commands. */
#define LIGHT_WORK_BYTES capacity("light work", 2048, 0)
#define LIGHT_WORK_FACTOR 4u

void inbox_sessions_begin_entry(struct inbox_machine *m)
{
    m->sessions.entry_work_bytes = 0;
}

/* Counts the work of a command for its log entry, or answers INBOX_E_LATER and returns true.
 *
 * A command of a hundred bytes can move a will of 256 KiB, or delete 10,000 subscriptions. When a site loses
 * its network, or a fleet returns with Clean Start, one entry has thousands of them and takes one turn. */
static bool must_wait(struct inbox_apply_ctx *st, uint64_t work_bytes, bool may_wait)
{
    uint64_t *of_entry = &st->m->sessions.entry_work_bytes;
    if (work_bytes <= LIGHT_WORK_BYTES + LIGHT_WORK_FACTOR * st->in->command.n)
        return false;

    if (may_wait && *of_entry >= ENTRY_WORK_BYTES_MAX) {
        inbox_reply_outcome(st, INBOX_E_LATER);
        inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, work_bytes), work_bytes);
        return true;
    }
    *of_entry += work_bytes;
    return false;
}

static bool is_valid_attach(const struct inbox_attach_command *f, struct inbox_owner *out_owner)
{
    return inbox_owner_decode(&f->owner, out_owner) && !uuid_is_zero(&out_owner->node) &&
           !inbox_is_group(f->ref.client) && f->expiry_sec <= UINT32_MAX && f->limit >= 1 &&
           f->limit <= INBOX_LIMIT_MAX && f->window >= 1 && f->window <= UINT16_MAX &&
           f->will_delay_sec <= UINT32_MAX && f->will.n <= UINT32_MAX;
}

/* Tells the former owner that it has lost the session. The effect has the next attach_seq, so the owner
 * can see that its own is older. */
static void notify_taken_over(struct inbox_apply_ctx *st, const struct inbox_session *s,
                              const struct inbox_owner *old)
{
    struct buf *v = inbox_effect_begin(st, INBOX_EFFECT_TAKEN, s, old);
    inbox_put_u64(v, INBOX_T_INCARNATION, s->incarnation);
    inbox_put_u64(v, INBOX_T_ATTACH_SEQ, s->attach_seq + 1);
    range_out_effect(st->out, buf_str(v));
}

/* Decides about the will of the former connection. A resumed session cancels a will whose delay has
 * not passed. Otherwise the will is published [MQTT5 3.1.3.2.2]. */
static void end_former_will(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    if (s->will == NULL)
        return;
    bool is_due = s->owner_entry != NULL ? s->will->delay_sec == 0
                                         : inbox_session_will_ms(s) <= hlc_ms(st->in->hlc);
    if (is_due)
        inbox_session_publish_will(st, s);
    else
        inbox_session_drop_will(st, s);
}

/* Stores the will of an attach command, if it has one, in the session and in its row WILL. */
static void write_will(struct inbox_apply_ctx *st, struct inbox_session *s,
                       const struct inbox_attach_command *f)
{
    struct str will = f->will;
    if (will.n == 0)
        return;
    inbox_session_replace_will(s, inbox_will_new((uint32_t)f->will_delay_sec, will));
    inbox_session_write_will(st, s);
}

/* Writes all that a connection needs to resume the session: the counters of the queues, the phases
 * of unfinished messages, and the inbound QoS 2 exchanges. */
void inbox_attach_reply_put(const struct inbox_machine *m, struct buf *reply,
                            const struct inbox_session *s, bool is_present,
                            const struct inbox_owner *old)
{
    bool has_wills =
        inbox_pending_will_first(m, inbox_session_tenant(s), inbox_session_client(s)) != NULL;
    codec_record_begin(reply, INBOX_K_REPLY, INBOX_VERSION);
    inbox_put_u64(reply, INBOX_TAG(reply_record, flags),
                  (is_present ? INBOX_FLAG_PRESENT : 0u) | (has_wills ? INBOX_FLAG_WILLS : 0u) |
                      INBOX_FLAG_LISTS_GROUPS);
    inbox_put_u64(reply, INBOX_TAG(reply_record, incarnation), s->incarnation);
    inbox_put_u64(reply, INBOX_TAG(reply_record, attach_seq), s->attach_seq);
    inbox_put_u64(reply, INBOX_TAG(reply_record, acked), s->acked);
    inbox_put_u64(reply, INBOX_TAG(reply_record, next), s->next);
    inbox_put_u64(reply, INBOX_TAG(reply_record, qos0_acked), s->qos0_acked);
    inbox_put_u64(reply, INBOX_TAG(reply_record, qos0_next), s->qos0_next);
    inbox_put_u64(reply, INBOX_TAG(reply_record, sent), s->sent);
    inbox_put_u64(reply, INBOX_TAG(reply_record, floor), inbox_inbound_floor(s));
    inbox_put_u64(reply, INBOX_TAG(reply_record, sub_count), s->sub_count);
    inbox_put_u64(reply, INBOX_TAG(reply_record, settled_hlc), s->settled_hlc);
    inbox_put_owner(reply, old);
    inbox_replay_reply_put(reply, s);
    size_t opened = codec_record_open(reply, INBOX_TAG(reply_record, groups));
    inbox_subs_put_shared(reply, s);
    codec_record_close(reply, opened);
    if (s->live == NULL)
        return;
    opened = codec_record_open(reply, INBOX_TAG(reply_record, phases));
    for (size_t i = 0; i < s->live->queue.count; i++) {
        const struct inbox_item *item = inbox_ring_at(&s->live->queue, i);
        if (item->phase != INBOX_PHASE_QUEUED) {
            buf_put_varint(reply, s->acked + 1 + i);
            buf_put_u8(reply, item->phase);
        }
    }
    for (size_t i = 0; i < s->live->note_count; i++) {
        const struct inbox_note *note = &s->live->note[i];
        uint64_t first = inbox_note_first_seq(s, note);
        if (note->phase != INBOX_PHASE_QUEUED) {
            buf_put_varint(reply, first);
            buf_put_u8(reply, note->phase);
        }
        if (first < note->seq) {
            buf_put_varint(reply, note->seq);
            buf_put_u8(reply, INBOX_PHASE_DONE_IN_RUN);
        }
    }
    codec_record_close(reply, opened);
    opened = codec_record_open(reply, INBOX_TAG(reply_record, received));
    for (size_t i = 0; i < s->live->inbound_count; i++) {
        const struct inbox_inbound *inbound = &s->live->inbound[i];
        if (!inbound->is_unused)
            inbox_exchanges_add(reply, inbound->packet_id, inbound->exchange);
    }
    codec_record_close(reply, opened);
}

static bool is_bound_to(const struct inbox_session *s, struct str user)
{
    return s->is_bound && str_eq(inbox_session_user(s), inbox_user_truncate(user));
}

/* Answers an attach that may not have this session. A delayed one has a lower fencing token than the
 * last one. */
static bool refuse_attach(struct inbox_apply_ctx *st, const struct inbox_session *s,
                          const struct inbox_attach_command *f)
{
    bool respects_binding =
        (f->flags & INBOX_FLAG_BOUND) && !(f->flags & INBOX_FLAG_IGNORES_BINDING);
    if (respects_binding && s->is_bound && !is_bound_to(s, f->user)) {
        inbox_reply_outcome(st, INBOX_E_BOUND);
        return true;
    }

    if (f->token != 0 && f->token < s->token) {
        inbox_reply_outcome(st, INBOX_E_CONFLICT);
        inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, token), s->token);
        return true;
    }
    return false;
}

/* A connection whose node has died may have left a subscription without its route. */
static void doubt_former_connection(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    if (s->owner_entry != NULL) {
        inbox_notify_routes_in_doubt(st, s);
        s->settled_hlc = 0;
    }
}

/* Makes the sender the owner of the session: resumes the stored one or creates a new one. */
void inbox_apply_attach(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_attach_command f = inbox_attach_command_of(fields);
    struct inbox_machine *m = st->m;
    struct inbox_owner owner, old = {.epoch = 0};
    uint8_t name_error = inbox_validate_name(m, f.ref.tenant, f.ref.client);
    if (name_error != 0 || !is_valid_attach(&f, &owner)) {
        inbox_reply_outcome(st, name_error != 0 ? name_error : (uint8_t)INBOX_E_INVALID);
        return;
    }
    struct inbox_session *s = inbox_session_find(m, f.ref.tenant, f.ref.client);
    uint64_t former = s != NULL ? s->incarnation : 0, token = f.token;
    if (s != NULL && refuse_attach(st, s, &f))
        return;

    /* A session without expiry ends with its connection, also when that is taken over now. */
    bool has_ended = s != NULL && (inbox_session_end_ms(s) <= hlc_ms(st->in->hlc) ||
                                   (s->owner_entry != NULL && s->expiry_sec == 0));
    bool must_end = has_ended || (f.flags & INBOX_FLAG_CLEAN);
    if (s != NULL && must_wait(st, inbox_session_work_bytes(s, must_end), f.may_wait))
        return;

    if (s != NULL && s->owner_entry != NULL) {
        old = s->owner_entry->owner;
        if (st->in->has_host)
            notify_taken_over(st, s, &old);
        inbox_presence_end(st, s, STR("KICKED"));
    }
    if (s != NULL && must_end) {
        inbox_session_end(st, s,
                          !has_ended           ? INBOX_DROP_CLEAN_START
                          : s->expiry_sec == 0 ? INBOX_DROP_ENDED
                                               : INBOX_DROP_EXPIRED);
        s = NULL;
    }
    bool is_present = s != NULL;
    if (is_present) {
        doubt_former_connection(st, s);
        end_former_will(st, s);
        if (inbox_session_segments(s) != NULL)
            inbox_expiry_estimate_sent(s);
        inbox_expiry_run(st, s);
        if (inbox_expiry_note_sent(s, s->sent))
            inbox_counters_write(st, s);
        inbox_session_clear_owner(m, s);
        s->is_bound = is_bound_to(s, f.user);
        s = inbox_session_set_user(m, s, f.user);
    } else {
        s = inbox_session_new(m, f.ref.tenant, f.ref.client, f.user);
        s->incarnation = inbox_new_incarnation(s, st->in->hlc, former);
        s->created_hlc = st->in->hlc;
    }
    if (s->settled_hlc == 0 && (f.flags & INBOX_FLAG_SETTLED))
        s->settled_hlc = st->in->hlc;
    s->attach_seq++;
    s->token = token;
    s->is_bound |= (f.flags & INBOX_FLAG_BOUND) != 0;
    s->is_caught_up = false;
    s->detached_hlc = 0;
    s->expiry_sec = (uint32_t)f.expiry_sec;
    s->limit = (uint32_t)f.limit;
    s->byte_max = f.byte_max;
    s->window = (uint32_t)f.window;
    s->qos0_drop_oldest = (f.flags & INBOX_FLAG_DROP_OLDEST) != 0;
    inbox_session_set_owner(m, s, &owner);
    s->owner_entry->attached_hlc = st->in->hlc;
    inbox_session_schedule(m, s);
    inbox_attach_reply_put(m, &st->out->reply, s, is_present, &old);
    s->sent = 0; /* unknown until the owner reports it, because the owner may die */
    inbox_session_write(st, s);
    range_out_put(st->out, inbox_row_key(m, s, INBOX_ROW_USER), f.user);
    write_will(st, s, &f);
    inbox_presence_begin(st, s, f.presence);
}

/* The connection of the owner has ended. The session stays until it expires. */
void inbox_apply_detach(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_detach_command f = inbox_detach_command_of(fields);
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    if (s == NULL)
        return;
    if (f.expiry_sec > UINT32_MAX || f.will_delay_sec_min > UINT32_MAX) {
        inbox_reply_outcome(st, INBOX_E_INVALID);
        return;
    }
    if (must_wait(st, inbox_session_work_bytes(s, /*may_end=*/f.expiry_sec == 0), f.may_wait))
        return;

    if (!(f.flags & INBOX_FLAG_KEEP_WILL))
        inbox_session_drop_will(st, s);
    if (!(f.flags & INBOX_FLAG_SETTLED))
        s->settled_hlc = 0;
    s->expiry_sec = (uint32_t)f.expiry_sec;
    s->sent = f.sent;
    inbox_session_amend_will(st, s, (uint32_t)f.will_delay_sec_min, f.alive_hlc);
    inbox_presence_end(st, s, f.reason);
    inbox_session_detach(st, s);
    inbox_reply_outcome(st, INBOX_OK);
}

void inbox_apply_unbind(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_ref_record f = inbox_ref_record_of(fields);
    struct inbox_session *s = inbox_session_of_command(st, &f.ref);
    if (s == NULL)
        return;

    if (s->is_bound) {
        s->is_bound = false;
        inbox_session_write(st, s);
    }
    inbox_reply_outcome(st, INBOX_OK);
}

/* Ends a session, also an attached one. An incarnation or attach_seq of 0 matches any. */
void inbox_apply_delete(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_delete_command f = inbox_delete_command_of(fields);
    struct inbox_session *s = inbox_session_of_command(st, &f.ref);
    uint64_t incarnation = f.ref.incarnation, attach_seq = f.ref.attach_seq;
    if (s == NULL)
        return;
    if ((incarnation != 0 && incarnation != s->incarnation) ||
        (attach_seq != 0 && attach_seq != s->attach_seq)) {
        inbox_reply_outcome(st, incarnation != s->incarnation ? INBOX_E_NONE : INBOX_E_CONFLICT);
        return;
    }
    if (must_wait(st, inbox_session_work_bytes(s, /*may_end=*/true), f.may_wait))
        return;

    if (s->owner_entry != NULL && st->in->has_host)
        notify_taken_over(st, s, &s->owner_entry->owner);
    inbox_session_end(st, s,
                      f.flags & INBOX_FLAG_CLEAN ? INBOX_DROP_CLEAN_START : INBOX_DROP_DELETED);
    inbox_reply_outcome(st, INBOX_OK);
}
