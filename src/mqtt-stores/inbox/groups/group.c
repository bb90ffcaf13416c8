/* The commands for the queue of a shared subscription.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/groups/named_priv.h"

/* --- encoding */

void inbox_command_join(struct buf *out, const struct inbox_join *j)
{
    codec_record_begin(out, INBOX_K_JOIN, INBOX_VERSION);
    inbox_put_ref(out, &(struct inbox_ref){.tenant = j->tenant, .client = j->group});
    inbox_put_owner(out, &j->owner);
    inbox_put_u64(out, INBOX_TAG(join_command, id), j->id);
    inbox_put_u64(out, INBOX_TAG(join_command, client_hash), j->client_hash);
    inbox_put_u64(out, INBOX_TAG(join_command, token), j->token);
    inbox_put_u64(out, INBOX_TAG(join_command, credit), j->credit);
    inbox_put_u64(out, INBOX_TAG(join_command, version), j->version);
    inbox_put_u64(out, INBOX_TAG(join_command, role), j->role);
    inbox_put_u64(out, INBOX_TAG(join_command, member_max), j->member_max);
    inbox_put_u64(out, INBOX_TAG(join_command, takes_due_first), 1);
}

void inbox_command_progress(struct buf *out, const struct inbox_progress *p)
{
    codec_record_begin(out, INBOX_K_PROGRESS, INBOX_VERSION);
    inbox_put_ref(out, &p->ref);
    inbox_put_u64(out, INBOX_TAG(progress_command, credit), p->credit);
    inbox_put_str(out, INBOX_TAG(progress_command, finished), p->finished);
    inbox_put_str(out, INBOX_TAG(progress_command, pinned), p->pinned);
    inbox_put_str(out, INBOX_TAG(progress_command, holder), p->holder);
    inbox_put_u64(out, INBOX_TAG(progress_command, return_from), p->return_from);
    inbox_put_u64(out, INBOX_TAG(progress_command, is_leaving), p->is_leaving);
    inbox_put_u64(out, INBOX_TAG(progress_command, role), p->role);
    inbox_put_u64(out, INBOX_TAG(progress_command, subscriber_count), p->subscriber_count);
}

void inbox_finished_put(struct buf *list, uint64_t number, uint64_t size)
{
    buf_put_varint(list, number);
    buf_put_varint(list, size);
}

/* No lease has the number 0. */
void inbox_verdict_put(struct buf *list, enum inbox_verdict verdict)
{
    inbox_finished_put(list, 0, verdict);
}

void inbox_label_put(struct buf *list, struct str label)
{
    inbox_verdict_put(list, INBOX_VERDICT_LABEL);
    buf_put_sized(list, label);
}

void inbox_unused_put(struct buf *list, uint64_t first, uint64_t last)
{
    inbox_verdict_put(list, INBOX_VERDICT_UNUSED);
    inbox_finished_put(list, first, last);
}

void inbox_pinned_put(struct buf *list, uint64_t number)
{
    buf_put_varint(list, number);
}

void inbox_command_end_group(struct buf *out, const struct inbox_ref *ref, uint64_t next)
{
    codec_record_begin(out, INBOX_K_END_GROUP, INBOX_VERSION);
    inbox_put_ref(out, ref);
    inbox_put_u64(out, INBOX_TAG(end_group_command, next), next);
}

/* --- members */

struct inbox_session *inbox_group_create(struct inbox_apply_ctx *st, struct str tenant,
                                         struct str name)
{
    struct inbox_session *s = inbox_session_new(st->m, tenant, name, STR(""));
    s->incarnation = inbox_new_incarnation(s, st->in->hlc + st->in->sub, /*former=*/0);
    s->created_hlc = s->detached_hlc = st->in->hlc;
    s->expiry_sec = INBOX_NEVER;
    s->limit = INBOX_LIMIT_MAX;
    inbox_session_write(st, s);
    return s;
}

/* The client may have got the message, and will get it again. */
static void return_for_repeat(struct inbox_apply_ctx *st, struct inbox_session *s,
                              struct inbox_lease *l)
{
    inbox_retry_plan(st, s, l);
    inbox_lease_return(st, s, l);
}

static void return_unused(struct inbox_apply_ctx *st, struct inbox_session *s,
                          struct inbox_member *member, uint64_t first, uint64_t last)
{
    list_each_item (l, &member->leases, struct inbox_lease, member_link)
        if (l->number >= first && l->number <= last)
            inbox_lease_return(st, s, l);
}

/* A new single reader gets its full time to be heard. */
static void assign_lanes(struct inbox_apply_ctx *st, struct inbox_group *g)
{
    const struct inbox_member *active = g->lane[0].preferred;
    inbox_lease_assign_lanes(g);
    if (g->lane[0].preferred != active)
        g->groups.heard_ms = hlc_ms(st->in->hlc);
}

static void member_remove(struct inbox_apply_ctx *st, struct inbox_session *s,
                          struct inbox_member *member)
{
    struct inbox_group *g = s->live->group;
    size_t kept = 0;
    list_each (&member->leases, it)
        return_for_repeat(st, s, inbox_lease_of_member(it));
    range_out_del(st->out, inbox_row_key_seq(st->m, s, INBOX_ROW_MEMBER, member->attach_seq));
    for (size_t i = 0; i < g->member_count; i++)
        if (g->member[i] != member)
            g->member[kept++] = g->member[i];
    g->member_count = kept;
    assign_lanes(st, g);
    mem_free(member);
    if (kept > 0)
        return;
    s->detached_hlc = st->in->hlc;
    inbox_session_write(st, s);
}

void inbox_group_changed(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    inbox_lease_waiting(st, s);
    inbox_lanes_write(st, s);
    if (inbox_session_named(s) != NULL) {
        inbox_kept_update(st, s);
        inbox_named_write_counters(st, s);
    }
    inbox_queue_changed(st->m, s);
}

void inbox_group_remove_members(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    const struct inbox_group *g = s->live->group;
    while (g->member_count > 0) {
        inbox_lease_notify(st, s, g->member[g->member_count - 1], /*is_removed=*/true);
        member_remove(st, s, g->member[g->member_count - 1]);
    }
}

void inbox_group_remove_orphan(struct inbox_apply_ctx *st, struct inbox_session *s,
                               uint64_t attach_seq)
{
    struct inbox_member *member = inbox_member_find(s->live->group, attach_seq);
    if (member == NULL)
        return;
    inbox_lease_notify(st, s, member, /*is_removed=*/true);
    member_remove(st, s, member);
    inbox_group_changed(st, s);
}

/* A member with QoS 0 must not destroy messages that another one can acknowledge. */
static void roles_changed(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    struct inbox_group *g = s->live->group;
    bool has_acknowledging = false;
    for (size_t i = 0; i < g->member_count; i++)
        has_acknowledging |= g->member[i]->role == INBOX_ROLE_ACKNOWLEDGING;
    for (size_t i = 0; has_acknowledging && i < g->member_count; i++)
        if (g->member[i]->role == INBOX_ROLE_TAKER) {
            g->member[i]->role = INBOX_ROLE_VIEWER;
            inbox_member_write(st, s, g->member[i]);
        }
    assign_lanes(st, g);
}

static bool is_full_for(const struct inbox_group *g, const struct inbox_join_command *join)
{
    uint64_t count = 0;
    for (size_t i = 0; i < g->member_count; i++)
        count += !g->member[i]->is_stopped && g->member[i]->client_hash != join->client_hash;
    return join->member_max != 0 && count >= join->member_max;
}

/* Adds a member. Those of earlier connections of its client may be on a node that has just died, and
 * would keep their leases until that is certain. */
static struct inbox_member *member_add(struct inbox_apply_ctx *st, struct inbox_session *s,
                                       const struct inbox_join_command *f)
{
    struct inbox_group *g = s->live->group;
    struct inbox_member_row row = {.owner = f->owner,
                                   .id = f->id,
                                   .client_hash = f->client_hash,
                                   .token = f->token,
                                   .credit = f->credit,
                                   .role = f->role};
    struct inbox_member *member = inbox_member_new(g, ++s->attach_seq, &row);
    for (size_t i = g->member_count; i-- > 0;) {
        if (g->member[i]->client_hash != member->client_hash ||
            g->member[i]->token >= member->token)
            continue;
        inbox_lease_notify(st, s, g->member[i], /*is_removed=*/true);
        member_remove(st, s, g->member[i]);
    }

    /* A failed message that is due waits again only behind others. Before format 5, it always did. */
    if (g->member_count == 1 && (!f->takes_due_first || inbox_retry_has_others(g)))
        inbox_retry_postpone(st, s);
    roles_changed(st, s);
    s->detached_hlc = 0;
    inbox_session_write(st, s);
    inbox_member_write(st, s, member);
    inbox_group_changed(st, s);
    return member;
}

void inbox_apply_join(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_join_command f = inbox_join_command_of(fields);
    struct str tenant = f.ref.tenant, name = f.ref.client;
    struct inbox_owner owner;
    uint8_t name_error = inbox_validate_name(st->m, tenant, name);
    if (name_error != 0 || !inbox_is_group(name) || !inbox_owner_decode(&f.owner, &owner)) {
        inbox_reply_outcome(st, name_error != 0 ? name_error : (uint8_t)INBOX_E_INVALID);
        return;
    }
    struct inbox_session *s = inbox_session_find(st->m, tenant, name);
    if (inbox_is_named(name) &&
        (s == NULL || inbox_named_version(inbox_session_named(s)->definition.view) != f.version)) {
        inbox_reply_outcome(st, s == NULL ? INBOX_E_NONE : INBOX_E_CONFLICT);
        return;
    }
    if (s == NULL)
        s = inbox_group_create(st, tenant, name);
    if (inbox_expiry_run(st, s))
        inbox_group_changed(st, s);
    const struct inbox_group *g = s->live->group;
    const struct inbox_member *member = NULL;
    for (size_t i = 0; i < g->member_count; i++)
        if (g->member[i]->id == f.id)
            member = g->member[i];
    if (member == NULL && is_full_for(g, &f)) {
        inbox_reply_outcome(st, INBOX_E_FULL);
        return;
    }
    if (member == NULL)
        member = member_add(st, s, &f);
    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, incarnation), s->incarnation);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, attach_seq), member->attach_seq);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, next), member->last_number + 1);
}

/* --- progress */

/* Members mostly finish their first lease. */
static struct inbox_lease *lease_find(const struct inbox_member *member, uint64_t number)
{
    list_each (&member->leases, it) {
        struct inbox_lease *l = inbox_lease_of_member(it);
        if (l->number >= number)
            return l->number == number ? l : NULL;
    }
    return NULL;
}

/* verdict: 0, or an enum inbox_verdict. */
static void lease_end(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_lease *l,
                      uint64_t size, uint64_t verdict, struct inbox_run *run)
{
    if (verdict == INBOX_VERDICT_FAILED) {
        l->failures++;
        return_for_repeat(st, s, l);
    } else if (verdict == INBOX_VERDICT_DECLINED || verdict == INBOX_VERDICT_DENIED) {
        l->is_denied = verdict == INBOX_VERDICT_DENIED && (l->is_denied || l->declined_count == 0);
        l->size = l->is_denied ? size : l->size;
        inbox_retry_decline(s->live->group, l);
        inbox_lease_return(st, s, l);
    } else {
        if (verdict == INBOX_VERDICT_DEAD && inbox_session_named(s) != NULL)
            inbox_session_named(s)->groups.dead_letters++;
        inbox_lease_finish(st, s, l, size, run);
    }
}

static void finish_leases(struct inbox_apply_ctx *st, struct inbox_session *s,
                          struct inbox_member *member, struct str list)
{
    struct inbox_run run = {0, 0, 0};
    uint64_t verdict = 0;
    struct str label = STR("");
    for (struct codec_cursor c = codec_cursor_of(list); codec_cursor_left(&c) > 0;) {
        uint64_t number = codec_cursor_varint(&c), size = codec_cursor_varint(&c);
        if (verdict == INBOX_VERDICT_UNUSED && size < INT64_MAX) {
            return_unused(st, s, member, number, /*last=*/size);
            member->last_number = usec_max(member->last_number, size);
        }
        struct inbox_lease *l = verdict != INBOX_VERDICT_UNUSED ? lease_find(member, number) : NULL;
        if (l != NULL && l->label.n == 0 && label.n > 0)
            buf_put_str(&l->label, label);
        if (l != NULL && !c.bad)
            lease_end(st, s, l, size, verdict, &run);
        verdict = number == 0 ? size : 0;
        if (verdict == 0 || verdict == INBOX_VERDICT_LABEL)
            label = verdict == 0 ? STR("") : codec_cursor_sized(&c);
    }
    inbox_run_end(st, s, &run);
    if (list.n > 0)
        inbox_counters_write(st, s);
}

static void pin_leases(struct inbox_apply_ctx *st, const struct inbox_session *s,
                       const struct inbox_member *member, const struct inbox_progress_command *f)
{
    for (struct codec_cursor c = codec_cursor_of(f->pinned); codec_cursor_left(&c) > 0;) {
        struct inbox_lease *l = lease_find(member, codec_cursor_varint(&c));
        if (l == NULL || l->holder.n > 0)
            continue;
        buf_put_str(&l->holder, f->holder);
        inbox_lease_write(st, s, l, /*is_new=*/false);
    }
}

struct inbox_session *inbox_group_of_command(struct inbox_apply_ctx *st,
                                             const struct inbox_ref *ref)
{
    struct inbox_session *s = inbox_session_of_command(st, ref);
    if (s == NULL || (s->incarnation == ref->incarnation && inbox_session_group(s)))
        return s;
    inbox_reply_outcome(st, INBOX_E_NONE);
    return NULL;
}

void inbox_apply_progress(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_progress_command f = inbox_progress_command_of(fields);
    struct inbox_session *s = inbox_group_of_command(st, &f.ref);
    if (s == NULL)
        return;
    struct inbox_member *member = inbox_member_find(s->live->group, f.ref.attach_seq);
    inbox_reply_outcome(st, member != NULL ? INBOX_OK : INBOX_E_CONFLICT);
    if (member == NULL)
        return;
    if (member == s->live->group->lane[0].preferred)
        s->live->group->groups.heard_ms = hlc_ms(st->in->hlc);
    if (inbox_role_of(f.role) != INBOX_ROLE_NONE) {
        member->role = inbox_role_of(f.role);
        roles_changed(st, s);
    }
    finish_leases(st, s, member, f.finished);
    pin_leases(st, s, member, &f);
    if (f.subscriber_count != 0)
        inbox_retry_drop_denied(st, s, f.subscriber_count);
    if (member->credit < f.credit || member->role != INBOX_ROLE_NONE)
        member->credit = f.credit;
    if (f.return_from != 0 && !member->is_stopped) {
        member->is_stopped = true;
        return_unused(st, s, member, f.return_from, UINT64_MAX);
        assign_lanes(st, s->live->group);
    }
    if (f.is_leaving != 0)
        member_remove(st, s, member);
    else
        inbox_member_write(st, s, member);
    inbox_group_changed(st, s);
}

/* --- the end */

void inbox_group_clear(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    struct inbox_run run = {0, 0, 0};
    struct inbox_group *g = s->live->group;
    if (g->named != NULL)
        inbox_kept_restart(st, s, g->lane[0].next);
    for (size_t i = 0; i < g->lane_count; i++) {
        struct inbox_lane *lane = &g->lane[i];
        list_each (&lane->leases, it)
            inbox_lease_finish(st, s, inbox_lease_of_lane(it), 0, &run);
        inbox_run_end(st, s, &run);
        if (lane->taken == lane->next)
            continue;
        inbox_backlog_remove(st, s, lane->taken, lane->next, 0);
        lane->taken = lane->next;
        lane->has_qos0 = false;
        lane->is_dirty = true;
    }
    inbox_lanes_write(st, s);
    for (size_t i = 0; i < g->member_count; i++)
        inbox_member_write(st, s, g->member[i]);
    if (g->named != NULL)
        inbox_named_write_counters(st, s);
}

void inbox_group_delete_rows(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    const struct inbox_group *g = s->live->group;
    inbox_recent_clear(st->m);
    for (size_t i = 0; i < g->member_count; i++) {
        inbox_lease_notify(st, s, g->member[i], /*is_removed=*/true);
        range_out_del(st->out,
                      inbox_row_key_seq(st->m, s, INBOX_ROW_MEMBER, g->member[i]->attach_seq));
    }
    for (size_t i = 0; i < g->lane_count; i++)
        if (g->lane[i].next != ((uint64_t)i << INBOX_LANE_SHIFT | 1))
            range_out_del(st->out, inbox_row_key_seq(st->m, s, INBOX_ROW_LANE, i));
    if (g->named == NULL)
        return;
    range_out_del(st->out, inbox_row_key(st->m, s, INBOX_ROW_NAMED));
    range_out_del(st->out, inbox_row_key(st->m, s, INBOX_ROW_OPTIONS));
}
