/* Applies the acknowledgements of a client to its queues.
 * SPDX-License-Identifier: Apache-2.0 */
#include "inbox/legacy/legacy_priv.h"
#include "inbox/machine_priv.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/queues/payload_priv.h"

/* Records PUBRECs, and acknowledgements out of order. Such a message is never sent again. */
static void commit_phases(struct inbox_apply_ctx *st, struct inbox_session *s, struct str phases)
{
    struct inbox_msg_phase change;
    while (inbox_reply_phase(&phases, &change)) {
        if (change.seq <= s->acked || change.seq >= s->next || s->live == NULL)
            continue;

        if (change.seq - s->acked > s->live->queue.count)
            inbox_backlog_set_phase(st, s, change.seq, change.phase);
        else
            inbox_legacy_item_set_phase(st, s, change.seq, change.phase);
    }
}

/* Removes the messages of the backlog up to acked, whose offset is given. */
static void commit_backlog(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t acked,
                           uint64_t offset)
{
    if (s->acked < acked)
        inbox_backlog_remove(st, s, s->acked + 1, acked + 1,
                             usec_until(s->live->acked_offset, offset));
    inbox_gap_skip(st, s, /*lane=*/0);
}

/* Removes finished messages, and records the phases of others. */
void inbox_apply_commit(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_commit_command f = inbox_commit_command_of(fields);
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    if (s == NULL)
        return;

    uint64_t acked = s->acked, qos0_acked = s->qos0_acked, queued = inbox_queue_count(s);
    uint64_t last = usec_min(f.acked, s->next - 1);
    bool has_old_exchanges = inbox_legacy_items_commit(st, s, last);
    commit_backlog(st, s, last, f.offset);
    while (s->qos0_acked < f.qos0_acked && s->qos0_acked + 1 < s->qos0_next)
        (void)inbox_qos0_drop(st, s);
    inbox_holds_pass(st, s);
    commit_phases(st, s, f.phases);
    if (has_old_exchanges)
        inbox_legacy_seen_save(st, s);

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
