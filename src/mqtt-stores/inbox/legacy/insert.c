/* Formats 1 and 2 wrote short inserts: their limits come from the attach, and they store items.
 * SPDX-License-Identifier: Apache-2.0 */
#include "inbox/legacy/legacy_priv.h"

#define INLINE_MAX 128u /* messages up to this size are stored in each session */

/* The nodes changed to format 3 one after the other. A queue that has seen this format keeps it, even if
 * the sender of an insert had not learned of the change yet. */
bool inbox_legacy_has_long_queue(const struct inbox_session *s)
{
    const struct inbox_live *l = s->live;
    if (l == NULL)
        return false;

    bool has_backlog = s->next - s->acked - 1 > l->queue.count;
    return has_backlog || l->dedup != NULL || l->group != NULL;
}

unsigned inbox_legacy_sharing_receivers(size_t size)
{
    return size > INLINE_MAX ? INBOX_SHARE_MIN : 0;
}

void inbox_legacy_limits_get(const struct inbox_session *s, uint64_t *out_count_max,
                             uint64_t *out_byte_max)
{
    /* An attach cannot say "no limit", so it has the largest one. */
    bool is_unlimited = s->limit == INBOX_LIMIT_MAX && inbox_legacy_has_long_queue(s);
    *out_count_max = is_unlimited ? 0 : s->limit;
    *out_byte_max = s->byte_max;
}
