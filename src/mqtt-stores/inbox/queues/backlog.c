/* The messages of a queue that exist only in rows.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The backlog is the end of the queue, behind any items of format 1 or 2 (legacy/items.c).
 * Its rows BACKLOG are not loaded, except the last one, which gives the end of the queue.
 *
 * 1. The offset of a message is the number of bytes up to its end, counted from the time when the
 *    backlog was last empty. A commit names the offset of its last message, so the machine knows the
 *    size of the backlog without knowing the size of any message. The offsets of a named queue never
 *    begin again.
 * 2. A message has a note, in memory and in a row NOTE, only if it refers to a shared message or has
 *    a phase. Notes are ordered by seq.
 * 3. Finished messages in a row share one note. A fleet that skips one command would otherwise need a note
 *    for each later one. */
#include "base/mem.h"
#include "inbox/queues/expiry_priv.h"

/* A queue with so many notes stores its own copies of small messages, which limits its memory. */
#define NOTES_MAX 256u

struct str inbox_backlog_key(struct inbox_machine *m, const struct inbox_session *s, uint64_t seq)
{
    (void)inbox_row_key_seq(m, s, INBOX_ROW_BACKLOG, s->incarnation);
    buf_put_u64(&m->key, seq);
    return buf_str(&m->key);
}

/* --- notes */

size_t inbox_note_position(const struct inbox_live *l, uint64_t seq)
{
    size_t lo = 0, hi = l->note_count;
    while (lo < hi) {
        size_t mid = (lo + hi) / 2;
        if (l->note[mid].seq < seq)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

static struct inbox_note *note_ensure(struct inbox_live *l, uint64_t seq)
{
    size_t i = inbox_note_position(l, seq);
    if (i < l->note_count && l->note[i].seq == seq)
        return &l->note[i];
    l->note = mem_grow(l->note, &l->note_cap, l->note_count + 1, sizeof *l->note);
    memmove(l->note + i + 1, l->note + i, (l->note_count++ - i) * sizeof *l->note);
    l->note[i] = (struct inbox_note){.seq = seq};
    return &l->note[i];
}

static void note_write(struct inbox_apply_ctx *st, const struct inbox_session *s,
                       const struct inbox_note *note, bool is_new)
{
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(message_row, phase), note->phase);
    inbox_put_u64(v, INBOX_TAG(message_row, done_before), note->done_before);
    if (note->shared != NULL)
        inbox_put_str(v, INBOX_TAG(message_row, shared),
                      str_view(note->shared->id, INBOX_SHARED_ID_LEN));
    struct str key = inbox_row_key_seq(st->m, s, INBOX_ROW_NOTE, note->seq);
    if (is_new)
        range_out_put_new(st->out, key, buf_str(v));
    else
        range_out_put(st->out, key, buf_str(v));
}

void inbox_note_load(struct inbox_machine *m, struct inbox_session *s, uint64_t seq,
                     struct str fields)
{
    const struct inbox_message_row f = inbox_message_row_of(fields);
    struct inbox_note *note = note_ensure(inbox_live_ensure(s), seq);
    note->phase = (uint8_t)f.phase;
    note->done_before = (uint16_t)f.done_before;
    note->shared = inbox_shared_find(m, inbox_session_tenant(s), s->bucket, f.shared);
    inbox_shared_ref(s->live, note->shared);
}

static bool is_in_run(const struct inbox_live *l, uint64_t seq)
{
    size_t i = inbox_note_position(l, seq);
    return i < l->note_count && l->note[i].seq > seq &&
           l->note[i].seq - l->note[i].done_before <= seq;
}

/* Removes the note of the message before seq if that is finished. Returns how many messages it has stood for. */
static uint16_t take_run_before(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq)
{
    size_t i = inbox_note_position(s->live, seq);
    const struct inbox_note *before = i > 0 ? &s->live->note[i - 1] : NULL;
    if (before == NULL || before->seq + 1 != seq || before->phase != INBOX_PHASE_DONE ||
        before->shared != NULL || before->done_before == UINT16_MAX)
        return 0;

    uint16_t count = before->done_before + 1;
    inbox_notes_remove(st, s, seq - 1, seq);
    return count;
}

uint64_t inbox_note_first_seq(const struct inbox_session *s, const struct inbox_note *note)
{
    return usec_max(note->seq - note->done_before, s->acked + 1);
}

/* It leaves out the last one of each run: a replica of format 6 has no runs, and must come to the same sum. */
uint64_t inbox_backlog_count_finished(const struct inbox_session *s)
{
    uint64_t count = 0;
    for (size_t i = 0; s->live != NULL && i < usec_min(s->live->note_count, NOTES_MAX); i++)
        count += usec_until(inbox_note_first_seq(s, &s->live->note[i]), s->live->note[i].seq);
    return count;
}

bool inbox_backlog_has_finished(const struct inbox_session *s)
{
    for (size_t i = 0; s->live != NULL && i < usec_min(s->live->note_count, NOTES_MAX); i++)
        if (s->live->note[i].phase == INBOX_PHASE_DONE)
            return true;
    return false;
}

void inbox_backlog_set_phase(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                             uint8_t phase)
{
    if (phase == INBOX_PHASE_QUEUED || seq - s->acked > INBOX_LIMIT_MAX)
        return; /* a later message cannot be in flight */
    if (is_in_run(s->live, seq))
        return;

    bool may_join = phase == INBOX_PHASE_DONE_IN_RUN;
    if (may_join)
        phase = INBOX_PHASE_DONE;
    size_t count_before = s->live->note_count;
    if (!inbox_phase_is_later(phase, note_ensure(s->live, seq)->phase))
        return;

    bool is_new = s->live->note_count > count_before;
    uint16_t done_before = may_join ? take_run_before(st, s, seq) : 0;
    struct inbox_note *note = note_ensure(s->live, seq);
    note->phase = phase;
    note->done_before = done_before;
    note_write(st, s, note, is_new);
}

/* --- adding and removing messages */

bool inbox_backlog_may_share(const struct inbox_session *s, size_t size)
{
    size_t count = s->live != NULL ? s->live->note_count : 0;
    return inbox_session_named(s) == NULL && /* a kept message has no note */
           (count < NOTES_MAX || count * sizeof(struct inbox_note) < size);
}

uint64_t inbox_backlog_append(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                              const struct inbox_content *content)
{
    struct inbox_live *l = inbox_live_ensure(s);
    struct inbox_shared_message *shared = content->shared;
    s->next++;
    l->end_offset += content->size;
    struct buf *v = inbox_message_row_begin(st, content);
    inbox_put_u64(v, INBOX_TAG(message_row, offset), l->end_offset);
    if (inbox_session_named(s) != NULL)
        inbox_put_u64(v, INBOX_TAG(message_row, hlc), st->in->hlc);
    struct str tail = inbox_message_row_end(v, content);
    range_out_put_new_with_tail(st->out, inbox_backlog_key(st->m, s, seq), buf_str(v), tail);
    if (l->group != NULL)
        inbox_recent_add(st, s, seq, buf_str(v), tail);
    if (shared != NULL) {
        struct inbox_note *note = note_ensure(l, seq);
        note->shared = shared;
        inbox_shared_ref(l, shared);
        note_write(st, s, note, /*is_new=*/true);
    }
    return l->end_offset;
}

void inbox_notes_remove(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t from,
                        uint64_t to)
{
    struct inbox_live *l = s->live;
    size_t first = inbox_note_position(l, from), end = first;
    for (; end < l->note_count && l->note[end].seq < to; end++) {
        range_out_del(st->out, inbox_row_key_seq(st->m, s, INBOX_ROW_NOTE, l->note[end].seq));
        inbox_shared_unref(st, l, l->note[end].shared);
    }
    if (end > first)
        memmove(l->note + first, l->note + end, (l->note_count - end) * sizeof *l->note);
    l->note_count -= end - first;
}

void inbox_backlog_remove(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t from,
                          uint64_t to, uint64_t bytes)
{
    struct inbox_live *l = s->live;
    inbox_notes_remove(st, s, from, to);
    struct inbox_named *named = inbox_session_named(s);
    bool is_kept = inbox_kept_has(named, from);
    if (!is_kept)
        inbox_gap_delete_around(st, s, from, to, bytes);
    bytes = inbox_segment_pass(st, s, from, to, bytes);
    s->acked += to - from;
    uint64_t left = l->end_offset - l->acked_offset;
    bytes = bytes < left && inbox_queue_count(s) > 0 ? bytes : left;
    l->acked_offset += bytes;
    if (named != NULL)
        named->kept_offset += is_kept ? 0 : bytes;
    else if (inbox_queue_count(s) == 0)
        l->acked_offset = l->end_offset = 0;
}
