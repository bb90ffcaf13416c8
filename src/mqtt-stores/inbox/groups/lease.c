/* Gives the messages of a group to its members.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A lane gives out its returned messages first, in their order. $share passes those that wait
 *    (retry.c) or that the member has declined. $oshare passes only those that all have declined.
 * 2. $share: the members take turns, as far as they have credit.
 * 3. $oshare: a lane belongs to the member with the highest hash for it (rendezvous hashing), so few
 *    lanes move when members come and go. It moves when the former member has finished or returned all
 *    its leases of the lane.
 * 4. A named queue is like $share. With a single reader it is like one lane of $oshare, which belongs to
 *    the oldest member that is no viewer.
 * 5. After each command, no message waits that a member may take. */
#include "base/capacity.h"
#include "base/hash.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/groups/named_priv.h"

/* leases of one lane before the next lane has its turn */
#define LANE_TURN_MAX ((uint32_t)capacity("turn of a lane", 16, 1))

static bool has_credit(const struct inbox_member *member)
{
    return inbox_member_takes_leases(member) && member->last_number < member->credit;
}

static struct inbox_member *highest_member(const struct inbox_group *g, size_t lane)
{
    struct inbox_member *highest = NULL;
    uint64_t best = 0;
    for (size_t i = 0; i < g->member_count; i++) {
        uint64_t score = hash_u64(g->member[i]->client_hash ^ hash_u64(lane));
        if (g->member[i]->role == INBOX_ROLE_VIEWER) /* it would stop the lane */
            score = 0;
        if (!g->member[i]->is_stopped && score >= best) {
            best = score;
            highest = g->member[i];
        }
    }
    return highest;
}

static struct inbox_member *oldest_member(const struct inbox_group *g)
{
    for (size_t i = 0; i < g->member_count; i++)
        if (g->member[i]->role != INBOX_ROLE_VIEWER)
            return g->member[i];
    return NULL;
}

/* A gateway joins thousands of ordered groups with one SUBSCRIBE. Comparing all members for all lanes of
 * each would stop the loop, so a lane gets its member when it is used. */
static struct inbox_member *preferred_of(const struct inbox_group *g, struct inbox_lane *lane)
{
    if (lane->is_assigned)
        return lane->preferred;

    lane->is_assigned = true;
    if (inbox_group_is_single(g))
        lane->preferred = oldest_member(g);
    else if (inbox_group_is_ordered(g))
        lane->preferred = highest_member(g, (size_t)(lane - g->lane));
    return lane->preferred;
}

void inbox_lease_assign_lanes(struct inbox_group *g)
{
    for (size_t i = 0; i < g->lane_count; i++) {
        g->lane[i].search_from = 0;
        g->lane[i].preferred = NULL;
        g->lane[i].is_assigned = false;
    }
    (void)preferred_of(g, &g->lane[0]); /* it has the single reader of a named queue */
}

static bool has_waiting(const struct inbox_lane *lane)
{
    return !list_empty(&lane->returned) || lane->taken < lane->next;
}

/* Tells whether the member can take a message of the lane. *out is a returned one, or NULL for the
 * next new one. */
static bool can_take(const struct inbox_group *g, struct inbox_lane *lane,
                     struct inbox_member *member, struct inbox_lease **out)
{
    if (!has_credit(member))
        return false;
    *out = inbox_group_is_ordered(g) ? inbox_returned_first(g, lane)
                                     : inbox_returned_find(lane, member);
    if (*out != NULL)
        return (*out)->due_ms == 0 && !inbox_retry_has_declined(member, *out);
    return lane->taken < lane->next && lane->returned_count < INBOX_DECLINED_MAX;
}

/* $oshare: another member steps in for a message that the preferred one has declined. */
static struct inbox_member *next_of_lane(const struct inbox_group *g, struct inbox_lane *lane)
{
    struct inbox_member *preferred = has_waiting(lane) ? preferred_of(g, lane) : NULL;
    const struct inbox_lease *l = preferred != NULL ? inbox_returned_first(g, lane) : NULL;
    return l != NULL && inbox_retry_has_declined(preferred, l) ? inbox_retry_willing_member(g, l)
                                                               : preferred;
}

/* The member that takes the next message of the lane, or NULL. `turn` selects among several. */
static struct inbox_member *taker_of(const struct inbox_group *g, struct inbox_lane *lane,
                                     uint64_t turn, struct inbox_lease **out_returned)
{
    if (inbox_group_is_ordered(g)) {
        struct inbox_member *member = next_of_lane(g, lane);
        bool may_take = member != NULL && can_take(g, lane, member, out_returned);
        return may_take && (lane->out_count == 0 || lane->holder == member) ? member : NULL;
    }
    for (size_t i = 0, count = g->member_count; i < count; i++)
        if (can_take(g, lane, g->member[(turn + i) % count], out_returned))
            return g->member[(turn + i) % count];
    return NULL;
}

/* --- effects */

/* No lease has the number 0, so a 0 announces the counters of a repeated one. */
static void lease_info_put(struct buf *b, struct inbox_group *g, const struct inbox_lease *l)
{
    if (l->repeats > 0) {
        buf_put_varint(b, 0);
        buf_put_varint(b, l->repeats);
        buf_put_varint(b, l->failures);
    }
    buf_put_varint(b, l->number);
    buf_put_varint(b, l->seq);
    buf_put_varint(b, inbox_lease_of_lane(inbox_lane_of(g, l->seq)->leases.next)->seq);
    buf_put_sized(b, buf_str(&l->holder));
}

static struct buf *effect_begin(struct inbox_apply_ctx *st, const struct inbox_session *s,
                                const struct inbox_member *member)
{
    struct buf *v = inbox_effect_begin(st, INBOX_EFFECT_LEASE, s, &member->owner);
    inbox_put_u64(v, INBOX_T_INCARNATION, s->incarnation);
    inbox_put_u64(v, INBOX_T_ATTACH_SEQ, member->attach_seq);
    inbox_put_u64(v, INBOX_TAG(effect_record, member_id), member->id);
    return v;
}

/* l is NULL for a QoS 0 message that is not stored. */
static void push(struct inbox_apply_ctx *st, const struct inbox_session *s,
                 struct inbox_member *member, const struct inbox_lease *l, struct str message)
{
    if (!st->in->has_host)
        return;
    struct buf *v = effect_begin(st, s, member);
    inbox_put_u64(v, INBOX_TAG(effect_record, next), member->last_number + 1);
    inbox_put_u64(v, INBOX_TAG(effect_record, hlc), st->in->hlc);
    inbox_put_str(v, INBOX_TAG(effect_record, message), message);
    if (l != NULL) {
        size_t opened = codec_record_open(v, INBOX_TAG(effect_record, rest));
        lease_info_put(v, s->live->group, l);
        codec_record_close(v, opened);
    }
    member->announced = member->last_number;
    range_out_effect(st->out, buf_str(v));
}

void inbox_lease_notify(struct inbox_apply_ctx *st, const struct inbox_session *s,
                        struct inbox_member *member, bool is_removed)
{
    if (!st->in->has_host)
        return;
    struct buf *v = effect_begin(st, s, member);
    inbox_put_u64(v, INBOX_TAG(effect_record, next), is_removed ? 0 : member->last_number + 1);
    member->announced = member->last_number;
    range_out_effect(st->out, buf_str(v));
}

void inbox_lease_remind(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    const struct inbox_group *g = s->live->group;
    bool has_returned = false;
    for (size_t i = 0; i < g->lane_count; i++)
        has_returned |= !list_empty(&g->lane[i].returned);
    for (size_t i = 0; i < g->member_count; i++)
        if (has_returned || !list_empty(&g->member[i]->leases) ||
            g->member[i]->role == INBOX_ROLE_VIEWER)
            inbox_lease_notify(st, s, g->member[i], /*is_removed=*/false);
}

/* --- beginning a lease */

void inbox_lease_link(struct inbox_group *g, struct inbox_lease *l, struct inbox_member *member)
{
    struct inbox_lane *lane = inbox_lane_of(g, l->seq);
    l->member = lane->holder = member;
    lane->out_count++;
    if (member->last_number < l->number)
        member->last_number = l->number;
    list_push_back(&member->leases, &l->member_link);
}

/* returned: from can_take. */
static struct inbox_lease *lease_next(struct inbox_apply_ctx *st, struct inbox_session *s,
                                      struct inbox_lane *lane, struct inbox_member *member,
                                      struct inbox_lease *returned)
{
    struct inbox_lease *l =
        returned != NULL ? returned : inbox_lease_new(s->live->group, lane->taken++);
    inbox_lease_unlink(lane, l);
    if (returned == NULL)
        l->size = inbox_segment_lease(st, s, l->seq);
    l->number = member->last_number + 1;
    inbox_lease_link(s->live->group, l, member);
    inbox_lease_write(st, s, l, /*is_new=*/returned == NULL);
    return l;
}

bool inbox_lease_push_qos0(struct inbox_apply_ctx *st, struct inbox_session *s, uint8_t lane,
                           struct str message)
{
    struct inbox_group *g = s->live->group;
    struct inbox_member *member = preferred_of(g, &g->lane[lane % g->lane_count]);
    if (g->lane[lane % g->lane_count].has_qos0) /* it must not overtake the stored ones */
        return false;
    /* A member without credit gets it only if no other one has any. */
    for (size_t i = 0; g->lane_count == 1 && i < g->member_count; i++) {
        struct inbox_member *next = g->member[g->groups.qos0_turn++ % g->member_count];
        member = next->is_stopped ? member : next;
        if (has_credit(next) || (member == next && next->role == INBOX_ROLE_VIEWER))
            break;
    }
    if (member != NULL)
        push(st, s, member, NULL, message);
    return member != NULL;
}

bool inbox_lease_is_handing_over(struct inbox_group *g, uint8_t lane)
{
    struct inbox_lane *l = &g->lane[lane % g->lane_count];
    const struct inbox_member *preferred = preferred_of(g, l);
    return preferred != NULL && inbox_member_takes_leases(preferred) && l->out_count > 0 &&
           l->holder != preferred;
}

bool inbox_lease_may_overtake(const struct inbox_group *g)
{
    for (size_t i = 0; i < g->member_count; i++)
        if (!g->member[i]->is_stopped && g->member[i]->role != INBOX_ROLE_NONE)
            return true;
    return false;
}

uint64_t inbox_lease_next_seq(struct inbox_apply_ctx *st, struct inbox_session *s, uint8_t lane,
                              bool stops_pushes)
{
    struct inbox_lane *to = &s->live->group->lane[lane % s->live->group->lane_count];
    if (stops_pushes && !to->has_qos0) {
        to->has_qos0 = to->is_dirty = true;
        inbox_lanes_write(st, s);
    }
    return to->next++;
}

void inbox_lease_offer(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                       struct str message)
{
    struct inbox_lane *lane = inbox_lane_of(s->live->group, seq);
    struct inbox_lease *returned;
    struct inbox_member *member =
        lane->taken == seq ? taker_of(s->live->group, lane, seq, &returned) : NULL;
    if (member != NULL && returned == NULL)
        push(st, s, member, lease_next(st, s, lane, member, NULL), message);
}

/* A member gets consecutive messages of a backlog, so that it can fetch them together. */
void inbox_lease_waiting(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    struct inbox_group *g = s->live->group;
    uint64_t turn = hash_u64(s->acked) >> 1;
    for (size_t idle_lanes = 0; idle_lanes < g->lane_count; turn++) {
        struct inbox_lane *lane = &g->lane[turn % g->lane_count];
        struct inbox_lease *returned;
        struct inbox_member *member = has_waiting(lane) ? taker_of(g, lane, turn, &returned) : NULL;
        idle_lanes = member == NULL ? idle_lanes + 1 : 0;
        for (unsigned i = 0;
             member != NULL && i < LANE_TURN_MAX && can_take(g, lane, member, &returned); i++)
            (void)lease_next(st, s, lane, member, returned);
    }
    for (size_t i = 0; i < g->member_count; i++)
        if (g->member[i]->announced != g->member[i]->last_number)
            inbox_lease_notify(st, s, g->member[i], /*is_removed=*/false);
}

/* --- ending a lease */

void inbox_run_end(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_run *run)
{
    if (run->from < run->to)
        inbox_backlog_remove(st, s, run->from, run->to, run->bytes);
    *run = (struct inbox_run){0, 0, 0};
}

void inbox_lease_finish(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_lease *l,
                        uint64_t size, struct inbox_run *run)
{
    const struct inbox_named *named = inbox_session_named(s);
    struct inbox_lane *lane = inbox_lane_of(s->live->group, l->seq);
    range_out_del(st->out, inbox_row_key_seq(st->m, s, INBOX_ROW_LEASE, l->seq));
    inbox_recent_remove(st->m, s->live->group, l->seq);
    if (l->seq != run->to || inbox_kept_has(named, l->seq) != inbox_kept_has(named, run->from)) {
        inbox_run_end(st, s, run);
        run->from = l->seq;
    }
    run->to = l->seq + 1;
    run->bytes = usec_add(run->bytes, l->size != 0 ? l->size : size);
    if (named == NULL) /* all releases delete its rows one by one, and replicas must agree */
        inbox_run_end(st, s, run);
    inbox_lease_free(lane, l);
    inbox_lane_changed(lane);
}

void inbox_lease_return(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_lease *l)
{
    inbox_lease_unlink(inbox_lane_of(s->live->group, l->seq), l);
    inbox_returned_add(s->live->group, l);
    inbox_lease_write(st, s, l, /*is_new=*/false);
}

/* --- fetching */

static uint64_t shared_size_of(const struct inbox_live *live, uint64_t seq)
{
    size_t i = inbox_note_position(live, seq);
    bool is_shared = i < live->note_count && live->note[i].seq == seq && live->note[i].shared;
    return is_shared ? live->note[i].shared->size : 0;
}

/* Appends the leases from a number on to m->value, and the spans of their rows to m->text. Returns
 * their number, and the first one. */
static uint64_t select_leases(struct inbox_machine *m, const struct inbox_session *s,
                              const struct inbox_member *member, const struct inbox_fetch_query *f,
                              const struct inbox_lease **out_first)
{
    uint64_t count = 0, shared_bytes = 0, end = 0;
    list_each (&member->leases, it) {
        const struct inbox_lease *l = inbox_lease_of_member(it);
        if (l->number < f->seq)
            continue;
        shared_bytes += shared_size_of(s->live, l->seq);
        if (count > 0 && (count >= f->row_max || shared_bytes > f->byte_max))
            break;
        if (count > 0 && l->seq != end)
            buf_put_sized(&m->text, inbox_backlog_key(m, s, end));
        if (count == 0)
            *out_first = l;
        if (count++ == 0 || l->seq != end)
            buf_put_sized(&m->text, inbox_backlog_key(m, s, l->seq));
        end = l->seq + 1;
        lease_info_put(&m->value, s->live->group, l);
    }
    if (count > 0)
        buf_put_sized(&m->text, inbox_backlog_key(m, s, end));
    return count;
}

/* Appends rows as a scan would. False if one of them has no copy. */
static bool put_recent_rows(struct inbox_machine *m, const struct inbox_session *s,
                            const struct inbox_lease *l, uint64_t count, size_t byte_max,
                            struct buf *reply)
{
    size_t start = reply->n;
    for (; count > 0; count--) {
        struct str value = inbox_recent_find(m, s->live->group, l->seq);
        struct str key = inbox_backlog_key(m, s, l->seq);
        if (value.n == 0)
            reply->n = start;
        if (value.n == 0 || reply->n - start + key.n + value.n > byte_max)
            break;
        buf_put_sized(reply, key);
        buf_put_sized(reply, value);
        l = inbox_lease_of_member(l->member_link.next);
    }
    return reply->n > start;
}

int inbox_lease_query(struct inbox_machine *m, const struct inbox_session *s,
                      const struct inbox_fetch_query *f, struct buf *reply, struct range_scan *scan)
{
    const struct inbox_member *member = inbox_member_find(s->live->group, f->ref.attach_seq);
    m->value.n = m->text.n = 0;
    const struct inbox_lease *first = NULL;
    uint64_t count = member != NULL ? select_leases(m, s, member, f, &first) : 0;
    buf_put_u8(reply, member != NULL ? INBOX_FETCH_HAS_LEASES : (uint8_t)INBOX_E_CONFLICT);
    buf_put_sized(reply, buf_str(&m->text));
    size_t spans_at = reply->n - m->text.n;
    if (member != NULL)
        buf_put_sized(reply, buf_str(&m->value));
    if (put_recent_rows(m, s, first, count, scan->byte_max, reply))
        return 0;
    return inbox_scan_spans(str_view(reply->p + spans_at, m->text.n), scan);
}

bool inbox_lease_info_next(struct str *rest, struct inbox_lease_info *out)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    if (rest->n == 0)
        return false;
    *out = (struct inbox_lease_info){.number = codec_cursor_varint(&c)};
    if (out->number == 0) {
        out->repeats = codec_cursor_varint(&c);
        out->failures = codec_cursor_varint(&c);
        out->number = codec_cursor_varint(&c);
    }
    out->seq = codec_cursor_varint(&c);
    out->floor = codec_cursor_varint(&c);
    out->holder = codec_cursor_sized(&c);
    *rest = str_view(c.p, codec_cursor_left(&c));
    return !c.bad;
}
