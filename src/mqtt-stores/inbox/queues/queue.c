/* The queues of a session, and the phases of its messages.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The first messages after acked have an item if they were stored in format 1. The others are the
 * backlog (backlog.c).
 * 2. An item in the phase QUEUED has a row OLD_MESSAGE and possibly a shared message. An item in
 * another phase has a row OLD_PHASE, no size and no shared message.
 * 3. An exchange of a publisher is stored once. Format 1 searches duplicates among the items and among
 * the exchanges that have left the queue.
 * 4. An absent session that has only a backlog rests: it keeps two offsets and its holds in place of
 * s->live. So a command for a whole fleet needs no memory.
 *
 * Messages are opaque bytes here. */
#include "base/hash.h"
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

void inbox_message_row_end(struct buf *row, const struct inbox_content *content)
{
    if (content->payload.n > 0) {
        inbox_put_str(row, INBOX_TAG(message_row, payload), content->payload);
        inbox_put_u64(row, INBOX_TAG(message_row, payload_size), content->size);
    } else if (content->shared != NULL) {
        inbox_put_str(row, INBOX_TAG(message_row, shared),
                      str_view(content->shared->id, INBOX_SHARED_ID_LEN));
    } else {
        inbox_put_str(row, INBOX_TAG(message_row, message), content->message);
    }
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

/* --- removing items */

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

static void seen_add(struct inbox_live *l, uint64_t publisher, uint64_t exchange, uint64_t floor)
{
    l->seen = mem_grow(l->seen, &l->seen_cap, l->seen_count + 1, sizeof *l->seen);
    l->seen[l->seen_count++] = (struct inbox_seen){publisher, exchange, floor};
}

void inbox_seen_load(struct inbox_live *l, struct str list)
{
    for (struct codec_cursor c = codec_cursor_of(list); !c.bad;) {
        uint64_t publisher = codec_cursor_varint(&c), exchange = codec_cursor_varint(&c);
        uint64_t floor = codec_cursor_varint(&c);
        if (!c.bad)
            seen_add(l, publisher, exchange, floor);
    }
}

#define FLOOR_SLOTS ((size_t)2 * INBOX_DEDUP_MAX)

/* Returns the slot of a publisher in the hash table `slot`. Its value is the position, counted from
 * the end of l->seen, of the publisher's exchange with the highest floor; 0: none. */
static uint16_t *floor_slot(const struct inbox_live *l, uint16_t *slot, uint64_t publisher)
{
    size_t i = hash_u64(publisher) % FLOOR_SLOTS;
    while (slot[i] != 0 && l->seen[l->seen_count - slot[i]].publisher != publisher)
        i = (i + 1) % FLOOR_SLOTS;
    return &slot[i];
}

/* Forgets the exchanges below the floor of their publisher, which are released and never come
 * again, and the oldest ones above the limit. */
static void seen_prune(struct inbox_live *l)
{
    uint16_t slot[FLOOR_SLOTS] = {0};
    size_t first_kept = l->seen_count;
    /* newest first, because the newest of a publisher has its latest floor */
    for (size_t i = l->seen_count; i-- > 0 && l->seen_count - first_kept < INBOX_DEDUP_MAX;) {
        struct inbox_seen e = l->seen[i];
        uint16_t *highest = floor_slot(l, slot, e.publisher);
        uint64_t floor = *highest != 0 ? l->seen[l->seen_count - *highest].floor : 0;
        if (e.exchange < e.floor || e.exchange < floor)
            continue;
        l->seen[--first_kept] = e;
        if (*highest == 0 || e.floor > floor)
            *highest = (uint16_t)(l->seen_count - first_kept);
    }
    l->seen_count -= first_kept;
    memmove(l->seen, l->seen + first_kept, l->seen_count * sizeof *l->seen);
}

/* Writes the row OLD_SEEN with the exchanges that are remembered to detect duplicates, or deletes it. */
static void seen_write(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    struct inbox_machine *m = st->m;
    const struct inbox_live *l = s->live;
    if (l == NULL || l->seen_count == 0) {
        range_out_del(st->out, inbox_row_key(m, s, INBOX_ROW_OLD_SEEN));
        return;
    }
    size_t opened = codec_record_open(inbox_row_begin(st), INBOX_TAG(seen_row, exchanges));
    for (size_t i = 0; i < l->seen_count; i++) {
        buf_put_varint(&m->value, l->seen[i].publisher);
        buf_put_varint(&m->value, l->seen[i].exchange);
        buf_put_varint(&m->value, l->seen[i].floor);
    }
    codec_record_close(&m->value, opened);
    range_out_put(st->out, inbox_row_key(m, s, INBOX_ROW_OLD_SEEN), buf_str(&m->value));
}

void inbox_seen_remember(struct inbox_apply_ctx *st, struct inbox_session *s,
                         const struct inbox_insert_message *f)
{
    seen_add(inbox_live_ensure(s), f->publisher, f->exchange, f->floor);
    seen_prune(s->live);
    seen_write(st, s);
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

/* --- commit */

/* Moves an item to a later phase. Its first phase replaces the row OLD_MESSAGE by a new row OLD_PHASE. */
static void phase_set(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_item *item,
                      uint64_t seq, uint8_t phase)
{
    bool is_first = item->phase == INBOX_PHASE_QUEUED;
    if (is_first)
        inbox_item_drop_message(st, s, item, INBOX_ROW_OLD_MESSAGE, seq);
    item->phase = phase;
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(message_row, phase), item->phase);
    inbox_put_u64(v, INBOX_TAG(message_row, publisher), item->publisher);
    inbox_put_u64(v, INBOX_TAG(message_row, exchange), item->exchange);
    inbox_put_u64(v, INBOX_TAG(message_row, floor), item->floor);
    struct str key = inbox_row_key_seq(st->m, s, INBOX_ROW_OLD_PHASE, seq);
    if (is_first)
        range_out_put_new(st->out, key, buf_str(v));
    else
        range_out_put(st->out, key, buf_str(v));
}

/* Records PUBRECs, and acknowledgements out of order. Such a message is never sent again, so a row
 * with its phase replaces the row with its payload. */
static void commit_phases(struct inbox_apply_ctx *st, struct inbox_session *s, struct str phases)
{
    struct inbox_msg_phase change;
    while (inbox_reply_phase(&phases, &change)) {
        if (change.seq <= s->acked || change.seq >= s->next || s->live == NULL)
            continue;
        if (change.seq - s->acked > s->live->queue.count) {
            inbox_backlog_set_phase(st, s, change.seq, change.phase);
            continue;
        }
        struct inbox_item *item = inbox_ring_at(&s->live->queue, change.seq - s->acked - 1);
        if (change.phase > item->phase) /* a phase never goes back */
            phase_set(st, s, item, change.seq, change.phase);
    }
}

/* Removes all messages up to acked, whose offset is given. True when an exchange was added to
 * l->seen. */
static bool commit_acked(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t acked,
                         uint64_t offset)
{
    struct inbox_live *l = s->live;
    bool has_seen = false;
    acked = acked < s->next ? acked : s->next - 1;
    while (s->acked < acked && l->queue.count > 0) {
        const struct inbox_item *item = inbox_ring_at(&l->queue, 0);
        if (item->publisher != 0) {
            seen_add(l, item->publisher, item->exchange, item->floor);
            has_seen = true;
        }
        inbox_item_pop(st, s);
    }
    if (s->acked < acked)
        inbox_backlog_remove(st, s, s->acked + 1, acked + 1,
                             offset > l->acked_offset ? offset - l->acked_offset : 0);
    inbox_gap_skip(st, s, /*lane=*/0);
    return has_seen;
}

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

/* Applies the acknowledgements of the client: removes finished messages and records the phases of
 * others. */
void inbox_apply_commit(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_commit_command f = inbox_commit_command_of(fields);
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    if (s == NULL)
        return;
    uint64_t acked = s->acked, qos0_acked = s->qos0_acked, queued = inbox_queue_count(s);
    bool has_seen = commit_acked(st, s, f.acked, f.offset);
    while (s->qos0_acked < f.qos0_acked && s->qos0_acked + 1 < s->qos0_next)
        (void)inbox_qos0_drop(st, s);
    inbox_holds_pass(st, s);
    commit_phases(st, s, f.phases);
    if (has_seen) {
        seen_prune(s->live);
        seen_write(st, s);
    }
    if (inbox_expiry_note_sent(s, f.sent) || s->acked != acked || s->qos0_acked != qos0_acked)
        inbox_counters_write(st, s);
    inbox_queue_changed(st->m, s);
    /* messages beyond the window were not pushed */
    if (queued > s->window && s->acked + 1 < s->next)
        inbox_notify_backlog(st, s);
    struct buf *r = &st->out->reply;
    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_u64(r, INBOX_TAG(reply_record, acked), s->acked);
    inbox_put_u64(r, INBOX_TAG(reply_record, next), s->next);
    inbox_put_u64(r, INBOX_TAG(reply_record, qos0_acked), s->qos0_acked);
    inbox_put_u64(r, INBOX_TAG(reply_record, qos0_next), s->qos0_next);
}

void inbox_queues_reset(struct inbox_machine *m)
{
    size_t at;
    for (struct inbox_shared_message *x; at = 0, (x = map_next(&m->queues.shared, &at)) != NULL;)
        inbox_shared_free(m, x);
    map_deinit(&m->queues.shared);
    map_deinit(&m->queues.seen_sets);
    inbox_holds_free_all(m);
    inbox_payloads_free_all(m);
    inbox_garbage_free_all(m);
    inbox_recent_clear(m);
}
