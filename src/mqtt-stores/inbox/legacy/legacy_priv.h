/* Loads the rows, and applies the commands, that only earlier releases wrote.
 * SPDX-License-Identifier: Apache-2.0
 *
 * An upgraded node may find such commands in its log, after another replica has applied them with the
 * old program. So their results must never change. */
#pragma once

#include "inbox/sessions/session_priv.h"

/* insert.c: inserts of formats 1 to 5 */

/* Formats 1 and 2: the insert has no limits and no lifetime. */
static inline bool inbox_legacy_is_short_insert(const struct inbox_insert_message *f)
{
    return unlikely(!(f->flags & INBOX_FLAG_LONG));
}

/* Formats 1 to 5 have no payloads and no runs. Sessions refer to shared messages, as groups do. */
static inline bool inbox_legacy_predates_payloads(const struct inbox_insert_message *f)
{
    return unlikely(!(f->flags & INBOX_FLAG_COMPACT));
}

/* Formats 1 and 2 offered the message of a group to one member after the other. */
static inline bool inbox_legacy_skips_absent(const struct inbox_insert_message *f)
{
    return unlikely(f->flags & INBOX_FLAG_FOR_CONNECTED);
}

bool inbox_legacy_has_long_queue(const struct inbox_session *s);

/* Tells whether the message becomes an item instead of a part of the backlog. */
static inline bool inbox_legacy_needs_item(const struct inbox_insert_message *f,
                                           const struct inbox_session *s)
{
    return inbox_legacy_is_short_insert(f) && !inbox_legacy_has_long_queue(s);
}

/* For a short insert: the number of receivers from which a message is shared; 0: never. */
unsigned inbox_legacy_sharing_receivers(size_t size);
/* For a short insert: the limits of the last attach. */
void inbox_legacy_limits_get(const struct inbox_session *s, uint64_t *out_count_max,
                             uint64_t *out_byte_max);

/* items.c: queues of formats 1 and 2 */

void inbox_legacy_item_append(struct inbox_apply_ctx *st, struct inbox_session *s,
                              const struct inbox_insert_message *f,
                              const struct inbox_content *content);
/* Loads a row OLD_MESSAGE or OLD_PHASE. */
void inbox_legacy_item_load(struct inbox_machine *m, struct inbox_session *s,
                            const struct row_key *r, struct str fields);
/* Removes the items up to this seq. True: they had exchanges, so inbox_legacy_seen_save is due. */
must_use bool inbox_legacy_items_commit(struct inbox_apply_ctx *st, struct inbox_session *s,
                                        uint64_t acked);
void inbox_legacy_item_set_phase(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                                 uint8_t phase);
/* Iterates over the items that still have their message. Set seq and byte_max. */
struct inbox_legacy_search {
    uint64_t seq;      /* of the next item to look at */
    uint64_t byte_max; /* of all results; the first one may be larger */
    uint64_t bytes, count;
};
must_use bool inbox_legacy_item_next(const struct inbox_session *s,
                                     struct inbox_legacy_search *search, uint64_t *out_seq);

/* seen.c: the exchanges that such queues have stored */

static inline bool inbox_legacy_has_exchanges(const struct inbox_live *l)
{
    return unlikely(l->queue.count + l->seen_count > 0);
}

bool inbox_legacy_is_duplicate(const struct inbox_live *l, const struct inbox_insert_message *f);
void inbox_legacy_seen_add(struct inbox_live *l, struct inbox_seen seen);
/* Forgets the exchanges that cannot come again, and writes the row OLD_SEEN. */
void inbox_legacy_seen_save(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Adds and saves an exchange whose message has no item. */
void inbox_legacy_seen_remember(struct inbox_apply_ctx *st, struct inbox_session *s,
                                struct inbox_seen seen);
void inbox_legacy_seen_load(struct inbox_session *s, struct str fields);

/* assign.c */
void inbox_legacy_apply_assign(struct inbox_apply_ctx *st, struct str fields);
