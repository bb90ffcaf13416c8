/* The state of a named queue.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/group_priv.h"
#include "inbox/named.h"

/* The messages below seq were finished at this time. */
struct inbox_mark {
    uint64_t seq, offset, ms;
};

struct inbox_named {
    struct str_owned definition;
    uint64_t byte_max;
    uint32_t keep_sec;
    bool is_single, is_dropping;
    uint64_t repeats, dead_letters;
    /* With keep_sec: all rows from kept_seq on exist, except in gaps. The bytes from kept_offset to acked_offset are
     * those of finished messages. */
    uint64_t kept_seq, kept_offset;
    struct inbox_mark *mark; /* by seq; all above kept_seq */
    size_t mark_count, mark_cap;
    uint64_t heard_ms; /* not replicated: the last sign of the active member */
};

/* NULL unless the session is a named queue. */
static inline struct inbox_named *inbox_session_named(const struct inbox_session *s)
{
    return inbox_session_group(s) != NULL ? s->live->group->named : NULL;
}

/* --- named.c */

void inbox_apply_declare(struct inbox_apply_ctx *st, struct str fields);
/* Writes the row 'j'. */
void inbox_named_write_counters(struct inbox_apply_ctx *st, const struct inbox_session *s);
/* Loads a row 'h', 'j' or 'o'. */
void inbox_named_load(struct inbox_named *n, char letter, uint64_t number, struct str fields);
void inbox_named_free(struct inbox_named *n); /* accepts NULL */
uint64_t inbox_named_hash(const struct inbox_named *n);
/* Appends the fields of inbox_state.named. */
void inbox_named_state_put(struct buf *v, const struct inbox_session *s);
void inbox_named_state_decode(const struct inbox_state_record *f, struct inbox_named_state *out);
void inbox_named_beat(struct inbox_machine *m, uint64_t hlc, struct str fields, struct buf *reply);

/* --- finished messages that stay for a rewind: kept.c */

static inline bool inbox_kept_has(const struct inbox_named *n, uint64_t seq)
{
    return n != NULL && n->keep_sec > 0 && seq >= n->kept_seq;
}
/* Both are 0 for other sessions. */
uint64_t inbox_kept_count(const struct inbox_session *s);
uint64_t inbox_kept_bytes(const struct inbox_session *s);
/* Notes what has been finished, and deletes what has been kept long enough. */
void inbox_kept_update(struct inbox_apply_ctx *st, struct inbox_session *s);
/* The time of the next inbox_kept_update in ms, or USEC_NEVER. */
uint64_t inbox_kept_deadline(const struct inbox_session *s);
/* Deletes the oldest kept messages early. False if there are none. */
bool inbox_kept_give_up(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Deletes all kept messages. Only those from seq on are kept from now on. */
void inbox_kept_restart(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq);
void inbox_apply_rewind(struct inbox_apply_ctx *st, struct str fields);
