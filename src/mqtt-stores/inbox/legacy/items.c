/* Formats 1 and 2 kept an item in memory for each message of QoS 1 or 2. An upgraded queue begins with these
 * items until its client has taken them, and newer messages follow in the backlog.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. An item in the phase QUEUED has a row OLD_MESSAGE and possibly a shared message.
 * 2. An item in another phase has a row OLD_PHASE, no size and no shared message.
 * 3. An item records the exchange of its publisher, to detect duplicates (seen.c). */
#include "inbox/legacy/legacy_priv.h"

void inbox_legacy_item_append(struct inbox_apply_ctx *st, struct inbox_session *s,
                              const struct inbox_insert_message *f,
                              const struct inbox_content *content)
{
    struct inbox_item *item = inbox_ring_push(&inbox_live_ensure(s)->queue);
    item->size = content->size;
    item->shared = content->shared;
    item->publisher = f->publisher;
    item->exchange = f->exchange;
    item->floor = f->floor;
    inbox_shared_ref(s->live, item->shared);
    s->live->item_bytes += item->size;

    struct buf *v = inbox_message_row_begin(st, content);
    inbox_put_u64(v, INBOX_TAG(message_row, publisher), item->publisher);
    inbox_put_u64(v, INBOX_TAG(message_row, exchange), item->exchange);
    inbox_put_u64(v, INBOX_TAG(message_row, floor), item->floor);
    buf_put_str(v, inbox_message_row_end(v, content));
    range_out_put_new(st->out, inbox_row_key_seq(st->m, s, INBOX_ROW_OLD_MESSAGE, s->next++),
                      buf_str(v));
}

/* The phases are loaded first, so the queue may get gaps that are filled later. */
void inbox_legacy_item_load(struct inbox_machine *m, struct inbox_session *s,
                            const struct row_key *r, struct str fields)
{
    const struct inbox_message_row f = inbox_message_row_of(fields);
    struct codec_cursor key = codec_cursor_of(r->rest);
    uint64_t seq = codec_cursor_u64(&key);
    struct inbox_ring *ring = &inbox_live_ensure(s)->queue;
    uint64_t position = seq - s->acked;
    if (seq <= s->acked || position > INBOX_LIMIT_MAX + UINT16_MAX)
        return;

    while (ring->count < position)
        (void)inbox_ring_push(ring);
    if (s->next <= seq)
        s->next = seq + 1;

    struct inbox_item *item = inbox_ring_at(ring, position - 1);
    item->publisher = f.publisher;
    item->exchange = f.exchange;
    item->floor = f.floor;
    if (r->letter == INBOX_ROW_OLD_PHASE) {
        item->phase = (uint8_t)f.phase;
        return;
    }
    item->shared = inbox_shared_find(m, r->tenant, s->bucket, f.shared);
    item->size = item->shared != NULL ? item->shared->size : (uint32_t)f.message.n;
    inbox_shared_ref(s->live, item->shared);
    s->live->item_bytes += item->size;
}

bool inbox_legacy_item_next(const struct inbox_session *s, struct inbox_legacy_search *search,
                            uint64_t *out_seq)
{
    const struct inbox_ring *ring = &s->live->queue;
    for (uint64_t i = usec_until(s->acked + 1, search->seq); i < ring->count; i++) {
        const struct inbox_item *item = inbox_ring_at(ring, i);
        if (item->phase != INBOX_PHASE_QUEUED)
            continue;

        search->bytes += item->size;
        if (search->bytes > search->byte_max && search->count > 0)
            return false;

        *out_seq = s->acked + 1 + i;
        search->seq = *out_seq + 1;
        search->count++;
        return true;
    }
    return false;
}

/* The first phase replaces the row OLD_MESSAGE by a new row OLD_PHASE. */
void inbox_legacy_item_set_phase(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                                 uint8_t phase)
{
    struct inbox_item *item = inbox_ring_at(&s->live->queue, seq - s->acked - 1);
    if (phase == INBOX_PHASE_DONE_IN_RUN)
        phase = INBOX_PHASE_DONE;
    if (!inbox_phase_is_later(phase, item->phase))
        return;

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

bool inbox_legacy_items_commit(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t acked)
{
    struct inbox_live *l = s->live;
    bool has_exchanges = false;
    while (s->acked < acked && l->queue.count > 0) {
        const struct inbox_item *item = inbox_ring_at(&l->queue, 0);
        if (item->publisher != 0) {
            inbox_legacy_seen_add(
                l, (struct inbox_seen){item->publisher, item->exchange, item->floor});
            has_exchanges = true;
        }
        inbox_item_pop(st, s);
    }
    return has_exchanges;
}
