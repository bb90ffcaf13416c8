/* Formats 1 and 2 remembered the exchanges of publishers in two places: in the items of a queue, and in one
 * row OLD_SEEN for those that had left it. A publisher may repeat such an exchange after the upgrade, so
 * inserts of all formats search both.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/legacy/legacy_priv.h"

#define FLOOR_SLOTS ((size_t)2 * INBOX_DEDUP_MAX)

/* --- searching */

/* Tells whether the message was stored before, or whether its publisher has already released the
 * exchange. In the second case the message was delayed for so long that the memory of the first
 * copy may be gone. */
static bool is_stored_or_released(const struct inbox_insert_message *f, struct inbox_seen seen)
{
    return seen.publisher == f->publisher &&
           (f->exchange == seen.exchange || f->exchange < seen.floor);
}

/* Tells whether no copy of the message is queued before this item: its floor would have kept the
 * item out. */
static bool precedes_all_copies(const struct inbox_insert_message *f, const struct inbox_item *item)
{
    return (f->flags & INBOX_FLAG_FIXED_FLOOR) && item->publisher == f->publisher &&
           item->exchange < f->floor;
}

bool inbox_legacy_is_duplicate(const struct inbox_live *l, const struct inbox_insert_message *f)
{
    for (size_t i = l->queue.count; i-- > 0;) {
        const struct inbox_item *item = inbox_ring_at(&l->queue, i);
        if (is_stored_or_released(
                f, (struct inbox_seen){item->publisher, item->exchange, item->floor}))
            return true;
        if (precedes_all_copies(f, item))
            break;
    }

    for (size_t i = l->seen_count; i-- > 0;) {
        if (is_stored_or_released(f, l->seen[i]))
            return true;
    }
    return false;
}

/* --- the row OLD_SEEN */

void inbox_legacy_seen_add(struct inbox_live *l, struct inbox_seen seen)
{
    l->seen = mem_grow(l->seen, &l->seen_cap, l->seen_count + 1, sizeof *l->seen);
    l->seen[l->seen_count++] = seen;
}

void inbox_legacy_seen_load(struct inbox_session *s, struct str fields)
{
    struct inbox_live *l = inbox_live_ensure(s);
    struct str list = inbox_seen_row_of(fields).exchanges;
    for (struct codec_cursor c = codec_cursor_of(list); !c.bad;) {
        uint64_t publisher = codec_cursor_varint(&c), exchange = codec_cursor_varint(&c);
        uint64_t floor = codec_cursor_varint(&c);
        if (!c.bad)
            inbox_legacy_seen_add(l, (struct inbox_seen){publisher, exchange, floor});
    }
}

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

void inbox_legacy_seen_save(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    seen_prune(s->live);
    seen_write(st, s);
}

void inbox_legacy_seen_remember(struct inbox_apply_ctx *st, struct inbox_session *s,
                                struct inbox_seen seen)
{
    inbox_legacy_seen_add(inbox_live_ensure(s), seen);
    inbox_legacy_seen_save(st, s);
}
