/* The QoS 0 queue of a session.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Memory has one item for each run: consecutive messages that expire together. The key of a message
 * begins with its run, and its row has the bytes of the run so far. So the last row of a run and the
 * counters are enough to load it.
 *
 * 1. The messages of a run count as equally large. The error ends when the run has left the queue.
 * 2. A run takes no more messages once it has lost one.
 * 3. A single message is an item of its own, and its key has only its seq. Formats 1 to 5 wrote only
 * these, and a salvage still does (mend.c). */
#include "inbox/queues/queue_priv.h"

#define RUN_BYTES_MAX (1u << 30)
#define SIMILAR_DIVISOR 4u /* sizes that differ by this part count as equal */

struct str inbox_qos0_key(struct inbox_machine *m, const struct inbox_session *s,
                          const struct inbox_item *item, uint64_t seq)
{
    (void)inbox_row_key(m, s, INBOX_ROW_QOS0);
    if (item->run != 0)
        buf_put_u64(&m->key, item->run);
    buf_put_u64(&m->key, seq);
    return buf_str(&m->key);
}

/* The part of these bytes of a run that is still queued. */
static uint64_t part_left(const struct inbox_item *item, uint64_t bytes)
{
    if (item->count == 0)
        return 0;
    uint64_t removed = item->run != 0 ? item->seq - item->run : 0;
    return bytes * item->count / (removed + item->count);
}

uint64_t inbox_qos0_item_bytes(const struct inbox_item *item)
{
    return part_left(item, item->size);
}

/* The disk budget counts the difference of the two for each device of a fleet, so they must have the
 * same error. The holds know the true size of the payloads, and therefore do not count here. */
uint64_t inbox_qos0_payload_bytes(const struct inbox_item *item)
{
    return part_left(item, item->payload_size);
}

/* Adds an item to the sums of its queue. factor UINT64_MAX subtracts it. */
static void item_count(struct inbox_live *l, const struct inbox_item *item, uint64_t factor)
{
    l->qos0_count += factor * item->count;
    l->item_bytes += factor * inbox_qos0_item_bytes(item);
    l->shared_bytes += factor * inbox_qos0_payload_bytes(item);
}

static struct inbox_item *last_item(const struct inbox_live *l)
{
    return l->qos0.count > 0 ? inbox_ring_at(&l->qos0, l->qos0.count - 1) : NULL;
}

/* Moves s->qos0_acked up to the first queued message. */
static void update_acked(struct inbox_session *s)
{
    const struct inbox_ring *ring = &s->live->qos0;
    s->qos0_acked = (ring->count > 0 ? inbox_ring_at(ring, 0)->seq : s->qos0_next) - 1;
}

/* --- adding */

static bool may_join(const struct inbox_item *run, const struct inbox_item *message,
                     uint64_t mixed_bytes_max)
{
    if (run == NULL || message->run == 0 || run->seq != run->run ||
        run->seq + run->count != message->seq || run->expires_ms != message->expires_ms)
        return false;

    uint64_t bytes = (uint64_t)run->size + message->size, usual = run->size / run->count;
    uint64_t difference = usec_max(usual, message->size) - usec_min(usual, message->size);
    return bytes <= (difference <= usual / SIMILAR_DIVISOR ? RUN_BYTES_MAX : mixed_bytes_max);
}

uint64_t inbox_qos0_append(struct inbox_apply_ctx *st, struct inbox_session *s,
                           const struct inbox_content *content, uint64_t expires_ms,
                           uint64_t mixed_bytes_max)
{
    struct inbox_live *l = inbox_live_ensure(s);
    uint64_t seq = s->qos0_next++;
    struct inbox_item message = {.shared = content->shared,
                                 .seq = seq,
                                 .expires_ms = expires_ms,
                                 .run = mixed_bytes_max > 0 ? seq : 0,
                                 .size = content->size,
                                 .payload_size = content->payload.n > 0 ? content->size : 0,
                                 .count = 1};
    item_count(l, &message, 1);
    inbox_shared_ref(l, content->shared);

    struct inbox_item *item = last_item(l);
    if (may_join(item, &message, mixed_bytes_max)) {
        item->size += message.size;
        item->payload_size += message.payload_size;
        item->count++;
    } else {
        item = inbox_ring_push(&l->qos0);
        *item = message;
    }

    struct buf *v = inbox_message_row_begin(st, content);
    inbox_put_u64(v, INBOX_TAG(message_row, expires_ms), expires_ms);
    if (item->run != 0) {
        inbox_put_u64(v, INBOX_TAG(message_row, run_bytes), item->size);
        inbox_put_u64(v, INBOX_TAG(message_row, run_payload_bytes), item->payload_size);
    }
    struct str tail = inbox_message_row_end(v, content);
    range_out_put_new_with_tail(st->out, inbox_qos0_key(st->m, s, item, seq), buf_str(v), tail);
    return seq;
}

void inbox_qos0_load(struct inbox_machine *m, struct inbox_session *s, struct str key_rest,
                     struct str fields)
{
    const struct inbox_message_row f = inbox_message_row_of(fields);
    struct inbox_live *l = inbox_live_ensure(s);
    uint64_t seq = range_key_number(key_rest);
    struct inbox_item loaded = {.seq = seq, .expires_ms = f.expires_ms};
    if (key_rest.n > sizeof seq) {
        loaded.run = range_key_number(str_view(key_rest.p, sizeof seq));
        loaded.seq = usec_max(loaded.run, s->qos0_acked + 1);
        loaded.size = (uint32_t)f.run_bytes;
        loaded.payload_size = (uint32_t)f.run_payload_bytes;
    } else {
        loaded.payload_size = (uint32_t)f.payload_size;
        loaded.shared = inbox_shared_find(m, inbox_session_tenant(s), s->bucket, f.shared);
        loaded.size =
            loaded.shared != NULL ? loaded.shared->size : (uint32_t)(f.message.n + f.payload_size);
    }
    if (seq <= s->qos0_acked || seq - loaded.seq >= INBOX_LIMIT_MAX)
        return;
    loaded.count = (uint16_t)(seq - loaded.seq + 1);

    struct inbox_item *item = last_item(l);
    if (item != NULL && loaded.run != 0 && item->run == loaded.run)
        item_count(l, item, UINT64_MAX);
    else
        item = inbox_ring_push(&l->qos0);
    *item = loaded;
    item_count(l, item, 1);
    inbox_shared_ref(l, item->shared);

    /* Messages may have come and gone since the counters were written. */
    s->qos0_next = usec_max(s->qos0_next, seq + 1);
    update_acked(s);
}

/* --- removing */

static void item_remove_first(struct inbox_apply_ctx *st, struct inbox_session *s,
                              struct inbox_item *item)
{
    range_out_del(st->out, inbox_qos0_key(st->m, s, item, item->seq));
    inbox_shared_unref(st, s->live, item->shared);
    item->shared = NULL;

    item_count(s->live, item, UINT64_MAX);
    item->seq++;
    item->count--;
    item_count(s->live, item, 1);
}

bool inbox_qos0_drop(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    struct inbox_item *item = inbox_ring_at(&s->live->qos0, 0);
    item_remove_first(st, s, item);

    bool is_run_left = item->count > 0;
    if (!is_run_left)
        inbox_ring_pop(&s->live->qos0);
    update_acked(s);
    return is_run_left;
}

uint64_t inbox_qos0_expire(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t now_ms)
{
    struct inbox_ring *ring = &s->live->qos0;
    uint64_t count_before = s->live->qos0_count;
    size_t left = 0;
    for (size_t i = 0; i < ring->count; i++) {
        struct inbox_item *item = inbox_ring_at(ring, i);
        while (item->expires_ms != 0 && item->expires_ms <= now_ms && item->count > 0)
            item_remove_first(st, s, item);
        if (item->count > 0)
            *inbox_ring_at(ring, left++) = *item;
    }
    ring->count = left;
    update_acked(s);
    return count_before - s->live->qos0_count;
}
