/* The queues of a session: their memory, their counters and what they add to the statistics.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The messages of QoS 1 and 2 are the backlog (backlog.c). After an upgrade, items may precede it
 * (legacy/items.c).
 * 2. An absent session that has only a backlog rests: it keeps two offsets and its holds in place of
 * s->live. So a command for a whole fleet needs no memory.
 *
 * Messages are opaque bytes here. */
#include "base/mem.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/queues/payload_priv.h"

#define ROW_OVERHEAD 64u /* bytes on disk for a message besides its own */

/* --- rings */

struct inbox_item *inbox_ring_push(struct inbox_ring *r)
{
    if (r->count == r->cap) {
        size_t cap = r->cap > 0 ? r->cap * 2 : 1;
        struct inbox_item *item = mem_alloc(cap * sizeof *item);
        for (size_t i = 0; i < r->count; i++)
            item[i] = *inbox_ring_at(r, i);
        mem_free(r->item);
        *r = (struct inbox_ring){item, 0, r->count, cap};
    }
    struct inbox_item *x = &r->item[(r->head + r->count++) & (r->cap - 1)];
    *x = (struct inbox_item){.size = 0};
    return x;
}

void inbox_ring_pop(struct inbox_ring *r)
{
    must(r->count > 0);
    r->head = (r->head + 1) & (r->cap - 1);
    r->count--;
}

/* --- rows of messages */

struct buf *inbox_message_row_begin(struct inbox_apply_ctx *st, const struct inbox_content *content)
{
    const struct inbox_receiver *r = content->receiver;
    struct buf *row = inbox_row_begin(st);
    size_t opened = codec_record_open(row, INBOX_TAG(message_row, delivery_options));
    inbox_delivery_options_put(row, r->qos, r->options, r->sub_id, r->sub_id_count);
    codec_record_close(row, opened);
    return row;
}

struct str inbox_message_row_end(struct buf *row, const struct inbox_content *content)
{
    if (content->payload.n > 0) {
        inbox_put_str(row, INBOX_TAG(message_row, payload), content->payload);
        inbox_put_u64(row, INBOX_TAG(message_row, payload_size), content->size);
    } else if (content->shared != NULL) {
        inbox_put_str(row, INBOX_TAG(message_row, shared),
                      str_view(content->shared->id, INBOX_SHARED_ID_LEN));
    } else if (content->message.n > 0) {
        codec_record_bytes_begin(row, INBOX_TAG(message_row, message), content->message.n);
        return content->message;
    }
    return STR("");
}

/* --- the live part */

struct inbox_usage inbox_queue_usage(const struct inbox_session *s)
{
    if (s->live != NULL)
        return s->live->counted;
    uint64_t count = inbox_session_rests(s) ? inbox_queue_count(s) : 0,
             bytes = inbox_queue_bytes(s);
    uint64_t own_bytes = usec_until(inbox_holds_resting_bytes(s), bytes);
    return (struct inbox_usage){
        .messages = count, .bytes = bytes, .disk_bytes = own_bytes + count * ROW_OVERHEAD};
}

static struct inbox_live *live_init(struct inbox_live *l, const struct inbox_session *s)
{
    *l = (struct inbox_live){.acked_at_reminder = UINT64_MAX,
                             .shared_bytes = inbox_holds_resting_bytes(s),
                             .acked_offset = s->queues.resting_acked_offset,
                             .end_offset = s->queues.resting_end_offset,
                             .expiry_ms = USEC_NEVER,
                             .counted = inbox_queue_usage(s)};
    list_init(&l->waiting);
    list_init(&l->holds[0]);
    list_init(&l->holds[1]);
    return l;
}

/* Returns the queues and exchanges of a session, which are allocated only while it has any. */
struct inbox_live *inbox_live_ensure(struct inbox_session *s)
{
    if (s->live == NULL) {
        s->live = live_init(mem_alloc(sizeof *s->live), s);
        s->live->session = s;
        s->queues.resting_acked_offset = s->queues.resting_end_offset = 0;
        inbox_holds_wake(s);
    }
    return s->live;
}

struct inbox_live *inbox_live_wake(struct inbox_session *s)
{
    return inbox_session_rests(s) ? inbox_live_ensure(s) : s->live;
}

const struct inbox_live *inbox_live_view(const struct inbox_session *s, struct inbox_live *room)
{
    return inbox_session_rests(s) ? live_init(room, s) : s->live;
}

/* Keeps the session in m->waiting exactly while it is attached and has queued QoS 1 or 2
 * messages. */
void inbox_update_waiting_list(struct inbox_machine *m, struct inbox_session *s)
{
    struct inbox_live *l = s->live;
    if (l == NULL)
        return;
    bool is_waiting = inbox_session_is_connected(s) && inbox_queue_count(s) > 0;
    if (is_waiting && list_empty(&l->waiting)) {
        l->acked_at_reminder = UINT64_MAX;
        list_push_back(&m->waiting, &l->waiting);
    } else if (!is_waiting) {
        list_del(&l->waiting);
    }
}

/* On the leader: tells the owner where the queue ends, so that it fetches what it has not
 * received. */
void inbox_notify_backlog(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    struct buf *v = &st->m->value;
    if (!st->in->has_host)
        return;
    v->n = 0;
    inbox_effect_encode_more(v, &s->owner_entry->owner,
                             &(struct inbox_ref){inbox_session_tenant(s), inbox_session_client(s),
                                                 s->incarnation, s->attach_seq},
                             s->next);
    range_out_effect(st->out, buf_str(v));
}

void inbox_notify_dropped(struct inbox_apply_ctx *st, const struct inbox_session *s,
                          enum inbox_drop_cause cause, bool is_qos0, uint64_t count)
{
    if (!st->in->has_host || count == 0)
        return;
    struct buf *v = inbox_effect_begin(st, INBOX_EFFECT_DROPPED, s, /*to=*/NULL);
    inbox_put_str(v, INBOX_TAG(effect_record, user), inbox_session_user(s));
    inbox_put_u64(v, INBOX_TAG(effect_record, drop_cause), cause);
    inbox_put_u64(v, INBOX_TAG(effect_record, drop_count), count);
    inbox_put_u64(v, INBOX_TAG(effect_record, qos), !is_qos0);
    inbox_put_u64(v, INBOX_TAG(effect_record, flags),
                  inbox_session_is_connected(s) ? INBOX_FLAG_PRESENT : 0u);
    range_out_effect(st->out, buf_str(v));
}

void inbox_live_free(struct inbox_live *l)
{
    if (l == NULL)
        return;
    list_del(&l->waiting);
    mem_free(l->queue.item);
    mem_free(l->qos0.item);
    mem_free(l->note);
    inbox_segments_free(l->segments);
    inbox_dedup_free(l->dedup);
    mem_free(l->seen);
    mem_free(l->inbound);
    mem_free(l);
}

static bool can_rest(const struct inbox_session *s)
{
    const struct inbox_live *l = s->live;
    return s->owner_entry == NULL && l->queue.count + l->note_count == 0 && l->segments == NULL &&
           l->expiry_ms == USEC_NEVER && l->end_offset != 0;
}

void inbox_live_free_if_empty(struct inbox_machine *m, struct inbox_session *s)
{
    struct inbox_live *l = s->live;
    if (l == NULL || l->dedup != NULL || l->group != NULL ||
        l->qos0.count + l->seen_count + l->inbound_count > 0)
        return;

    if (inbox_queue_count(s) > 0) {
        if (!can_rest(s) || !inbox_holds_rest(m, s))
            return;
        s->queues.resting_acked_offset = l->acked_offset;
        s->queues.resting_end_offset = l->end_offset;
    } else if (inbox_live_has_holds(l)) {
        return;
    }
    inbox_live_free(l);
    s->live = NULL;
}

static inline struct inbox_footprint footprint_of(const struct inbox_session *s,
                                                  struct inbox_usage usage)
{
    struct inbox_footprint f = {.key_bytes = inbox_long_key_bytes(s->client_len, usage.messages)};
    f.disk_bytes = usage.disk_bytes - usage.kept_bytes + f.key_bytes;
    f.name_bytes = usage.messages * inbox_long_name_bytes(s->client_len);
    f.exchange_bytes = usage.exchanges * INBOX_EXCHANGE_BYTES;
    f.overdrawn_bytes =
        usec_min(usec_max(f.disk_bytes, usage.bytes), (uint64_t)s->overdrawn_kib << 10);
    if (inbox_session_is_shared_subscription(s))
        f.group_bytes = usec_max(f.disk_bytes, usage.bytes);
    return f;
}

struct inbox_footprint inbox_queue_footprint(const struct inbox_session *s)
{
    return footprint_of(s, inbox_queue_usage(s));
}

static inline void count_usage(struct inbox_machine *m, const struct inbox_session *s,
                               struct inbox_usage usage, uint64_t factor)
{
    s->tenant->stat.messages += factor * usage.messages;
    s->tenant->stat.bytes += factor * usage.bytes;
    m->queues.disk_bytes += factor * usage.disk_bytes;
    m->queues.kept_bytes += factor * usage.kept_bytes;

    struct inbox_footprint own = footprint_of(s, usage);
    s->tenant->footprint.disk_bytes += factor * own.disk_bytes;
    s->tenant->footprint.group_bytes += factor * own.group_bytes;
    s->tenant->footprint.key_bytes += factor * own.key_bytes;
    s->tenant->footprint.name_bytes += factor * own.name_bytes;
    s->tenant->footprint.exchange_bytes += factor * own.exchange_bytes;
    s->tenant->footprint.overdrawn_bytes += factor * own.overdrawn_bytes;
    m->queues.key_bytes += factor * own.key_bytes;
}

void inbox_queue_count_usage(struct inbox_machine *m, const struct inbox_session *s,
                             uint64_t factor)
{
    count_usage(m, s, inbox_queue_usage(s), factor);
}

void inbox_queue_set_overdrawn(struct inbox_machine *m, struct inbox_session *s, uint64_t size)
{
    uint64_t bytes = usec_max(inbox_queue_footprint(s).disk_bytes, inbox_queue_bytes(s)) + size;
    inbox_queue_count_usage(m, s, UINT64_MAX);
    s->overdrawn_kib = (uint8_t)(usec_min(bytes >> 10, UINT8_MAX - 1) + 1);
    inbox_queue_count_usage(m, s, 1);
}

void inbox_queue_changed(struct inbox_machine *m, struct inbox_session *s)
{
    struct inbox_live *l = s->live;
    if (l == NULL)
        return;
    uint64_t count = inbox_queue_count(s) + l->qos0_count, bytes = inbox_queue_bytes(s);
    uint64_t own_bytes = bytes > l->shared_bytes ? bytes - l->shared_bytes : 0;
    count_usage(m, s, l->counted, UINT64_MAX);
    uint64_t kept_bytes = inbox_kept_bytes(s) + inbox_kept_count(s) * ROW_OVERHEAD;
    l->counted = (struct inbox_usage){count, bytes, own_bytes + count * ROW_OVERHEAD + kept_bytes,
                                      kept_bytes, inbox_dedup_count(l->dedup)};
    if (count == 0)
        s->overdrawn_kib = 0;
    count_usage(m, s, l->counted, 1);
    if (count == 0 && l->expiry_ms != USEC_NEVER) {
        l->expiry_ms = USEC_NEVER;
        inbox_session_schedule(m, s);
    }
    inbox_update_waiting_list(m, s);
    inbox_live_free_if_empty(m, s);
}

uint64_t inbox_machine_disk_bytes(const void *m)
{
    return ((const struct inbox_machine *)m)->queues.disk_bytes;
}

uint64_t inbox_machine_kept_bytes(const void *m)
{
    return ((const struct inbox_machine *)m)->queues.kept_bytes;
}

uint64_t inbox_machine_key_bytes(const void *m)
{
    return ((const struct inbox_machine *)m)->queues.key_bytes;
}

/* --- removing items (legacy/items.c), which the end of any session does */

/* Removes the row, the size and the shared message of an item. The item itself stays, to detect
 * duplicates. */
void inbox_item_drop_message(struct inbox_apply_ctx *st, struct inbox_session *s,
                             struct inbox_item *item, enum inbox_row letter, uint64_t seq)
{
    range_out_del(st->out, inbox_row_key_seq(st->m, s, letter, seq));
    s->live->item_bytes -= item->size;
    inbox_shared_unref(st, s->live, item->shared);
    item->shared = NULL;
    item->size = 0;
}

/* Removes the first item of the QoS 1 and 2 queue. */
void inbox_item_pop(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    struct inbox_item *item = inbox_ring_at(&s->live->queue, 0);
    s->acked++;
    inbox_item_drop_message(
        st, s, item,
        item->phase == INBOX_PHASE_QUEUED ? INBOX_ROW_OLD_MESSAGE : INBOX_ROW_OLD_PHASE, s->acked);
    inbox_ring_pop(&s->live->queue);
}

/* --- counters */

void inbox_counters_write(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    must(!inbox_session_rests(s));
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(counters_row, acked), s->acked);
    inbox_put_u64(v, INBOX_TAG(counters_row, next), s->next);
    inbox_put_u64(v, INBOX_TAG(counters_row, qos0_acked), s->qos0_acked);
    inbox_put_u64(v, INBOX_TAG(counters_row, qos0_next), s->qos0_next);
    inbox_put_u64(v, INBOX_TAG(counters_row, dropped), s->dropped);
    if (s->live != NULL) {
        inbox_put_u64(v, INBOX_TAG(counters_row, acked_offset), s->live->acked_offset);
        inbox_put_u64(v, INBOX_TAG(counters_row, end_offset), s->live->end_offset);
    }
    if (inbox_session_segments(s) != NULL)
        inbox_put_u64(v, INBOX_TAG(counters_row, sent), s->live->segments->sent);
    range_out_put(st->out, inbox_row_key(st->m, s, INBOX_ROW_COUNTERS), buf_str(v));
}

void inbox_queues_reset(struct inbox_machine *m)
{
    size_t at = 0;
    for (struct inbox_shared_message *x; (x = map_any(&m->queues.shared, &at)) != NULL;)
        inbox_shared_free(m, x);
    map_deinit(&m->queues.shared);
    map_deinit(&m->queues.seen_sets);
    inbox_holds_free_all(m);
    inbox_payloads_free_all(m);
    inbox_garbage_free_all(m);
    inbox_recent_clear(m);
}
