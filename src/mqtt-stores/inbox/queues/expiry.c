/* Removes expired messages whose delivery has not begun [MQTT-3.3.2-5].
 * SPDX-License-Identifier: Apache-2.0
 *
 * live.expiry_ms only tells the leader when to propose a command. It may be too early, and may differ
 * between replicas, so the result of a command never depends on it. */
#include "base/capacity.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/queues/payload_priv.h"

#define PERIOD_MS 1000u /* between two runs for one queue */
/* after so many rows, another command continues */
#define RUN_DELETES_MAX ((uint32_t)capacity("rows of an expiry", 4096, 2))
/* An owner reads a few windows ahead, and commits a few acknowledgements late. */
#define UNCOMMITTED_WINDOWS 4u
#define UNCOMMITTED_ACKS 64u

struct run {
    struct inbox_apply_ctx *st;
    struct inbox_session *s;
    uint64_t now_ms, next_ms;
    size_t row_count_max;
    uint64_t count, qos0_count; /* of removed messages: all, and those with QoS 0 */
};

void inbox_expiry_schedule(struct inbox_machine *m, struct inbox_session *s, uint64_t ms)
{
    if (ms >= s->live->expiry_ms)
        return;
    s->live->expiry_ms = ms;
    inbox_session_schedule(m, s);
}

/* --- messages that may be in flight */

bool inbox_expiry_note_sent(struct inbox_session *s, uint64_t sent)
{
    struct inbox_segments *all = inbox_session_segments(s);
    if (all == NULL || sent <= all->sent)
        return false;
    all->sent = usec_min(sent, s->next);
    return true;
}

/* The seq that an owner reaches if it sends `count` messages more than it has reported. */
static uint64_t seq_after_sending(const struct inbox_session *s, uint64_t count)
{
    const struct inbox_live *l = s->live;
    uint64_t seq = usec_max(s->acked + 1, l->segments != NULL ? l->segments->sent : 0);
    for (size_t i = inbox_note_position(l, seq); i < l->note_count; i++)
        seq = l->note[i].phase != INBOX_PHASE_QUEUED ? l->note[i].seq + 1 : seq;
    struct inbox_parts search = {0};
    for (const struct inbox_segment *gap;
         (gap = inbox_gap_find(s, seq, seq + count, &search)) != NULL; seq = gap->to)
        count -= usec_until(seq, gap->from);
    return usec_min(seq + count, s->next);
}

void inbox_expiry_estimate_sent(struct inbox_session *s)
{
    if (s->sent == 0)
        s->sent = seq_after_sending(s, INBOX_IN_FLIGHT_MAX);
}

/* The segments of a group have no leased messages. */
static uint64_t first_unsent(const struct inbox_session *s)
{
    if (s->live->group != NULL)
        return 0;
    if (s->sent != 0)
        return usec_max(s->sent, seq_after_sending(s, 0));
    return seq_after_sending(
        s, usec_min(INBOX_IN_FLIGHT_MAX, UNCOMMITTED_WINDOWS * s->window + UNCOMMITTED_ACKS));
}

/* --- removing */

/* If the time is still to come, plans the next run for it. */
static bool check_due(struct run *run, uint64_t expires_ms)
{
    if (expires_ms > run->now_ms)
        run->next_ms = usec_min(run->next_ms, usec_max(expires_ms, run->now_ms + PERIOD_MS));
    return expires_ms != 0 && expires_ms <= run->now_ms;
}

static void expire_lane(struct run *run, size_t lane)
{
    struct inbox_live *l = run->s->live;
    const struct list *head = &l->segments->lane[lane];
    uint64_t unsent = first_unsent(run->s);
    for (struct list *it = head->next; it != head; it = it->next) {
        struct inbox_segment *x = container_of(it, struct inbox_segment, link), removed;
        if (x->to <= unsent || !check_due(run, x->expires_ms))
            continue;
        if (run->st->out->row_count >= run->row_count_max) {
            run->next_ms = run->now_ms;
            break;
        }
        if (inbox_segment_is_pack(x)) {
            it = it->prev;
            (void)inbox_segment_unpack(run->st, run->s, x);
            continue;
        }
        it = &inbox_segment_expire(run->st, run->s, x, unsent, &removed)->link;
        run->count += removed.to - removed.from;
        run->qos0_count += removed.qos0_count;
        if (l->group != NULL) /* a load may no longer find the end of the lane in its last row */
            l->group->lane[lane].is_dirty = true;
    }
    inbox_segments_pack(run->st, run->s, lane);
    inbox_gap_skip(run->st, run->s, lane);
}

/* Plans the next run for the QoS 0 queue and the holds. */
static void plan_others(struct run *run, const struct inbox_live *l)
{
    for (size_t i = 0; i < l->qos0.count; i++)
        (void)check_due(run, inbox_ring_at(&l->qos0, i)->expires_ms);
    (void)check_due(run, inbox_holds_next_expiry(l, run->now_ms));
}

static void expire_others(struct run *run)
{
    uint64_t count = inbox_qos0_expire(run->st, run->s, run->now_ms);
    run->count += count;
    run->qos0_count += count;

    /* Holds remain if a message that never expires waits before their messages. */
    inbox_holds_pass(run->st, run->s);
    if (run->next_ms > run->now_ms && inbox_live_has_holds(run->s->live))
        inbox_holds_expire(run->st, run->s, run->now_ms, first_unsent(run->s));
    plan_others(run, run->s->live);
}

bool inbox_expiry_run(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    /* On another replica the session may be awake, and both must do the same with its holds. */
    struct inbox_live *l = s->queues.resting_holds != NULL ? inbox_live_wake(s) : s->live;
    bool has_holds = l != NULL && inbox_live_has_holds(l);
    if (l == NULL || (l->segments == NULL && l->expiry_ms == USEC_NEVER && !has_holds))
        return false; /* no message has an expiry */
    struct run run = {.st = st,
                      .s = s,
                      .now_ms = hlc_ms(st->in->hlc),
                      .next_ms = USEC_NEVER,
                      .row_count_max = st->out->row_count + RUN_DELETES_MAX};
    for (size_t i = 0; l->segments != NULL && i < l->segments->lane_count; i++)
        expire_lane(&run, i);
    expire_others(&run);
    l->expiry_ms = run.next_ms;
    inbox_session_schedule(st->m, s);
    if (run.count == 0) {
        if (has_holds)
            inbox_queue_changed(st->m, s);
        return false;
    }
    inbox_notify_dropped(st, s, INBOX_DROP_MESSAGE_EXPIRED, /*is_qos0=*/false,
                         run.count - run.qos0_count);
    inbox_notify_dropped(st, s, INBOX_DROP_MESSAGE_EXPIRED, /*is_qos0=*/true, run.qos0_count);
    inbox_counters_write(st, s);
    if (l->group != NULL)
        return true;
    inbox_queue_changed(st->m, s);
    return false;
}

uint64_t inbox_expiry_due_count(const struct inbox_session *s, uint64_t now_ms)
{
    const struct inbox_live *l = s->live;
    uint64_t count = 0;
    if (l == NULL)
        return 0;

    for (size_t i = 0; l->segments != NULL && i < l->segments->lane_count; i++)
        list_each_item (x, &l->segments->lane[i], const struct inbox_segment, link)
            if (!inbox_segment_is_gap(x) && x->expires_ms <= now_ms)
                count += x->to - x->from;

    for (size_t i = 0; i < l->qos0.count; i++) {
        const struct inbox_item *item = inbox_ring_at(&l->qos0, i);
        if (item->expires_ms != 0 && item->expires_ms <= now_ms)
            count += item->count;
    }
    return count;
}

void inbox_expiry_loaded(struct inbox_session *s)
{
    struct inbox_live *l = s->live;
    struct run run = {.next_ms = USEC_NEVER};
    if (l == NULL)
        return;
    inbox_segments_recount(s);
    for (size_t i = 0; l->segments != NULL && i < l->segments->lane_count; i++)
        list_each_item (x, &l->segments->lane[i], const struct inbox_segment, link)
            (void)check_due(&run, x->expires_ms);
    plan_others(&run, l);
    l->expiry_ms = run.next_ms;
}
