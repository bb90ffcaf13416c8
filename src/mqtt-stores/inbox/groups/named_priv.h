/* What a named queue has beyond other groups.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/groups/group_priv.h"

static inline bool inbox_group_is_single(const struct inbox_group *g)
{
    return g->named != NULL && g->named->groups.is_single;
}
static inline bool inbox_group_is_ordered(const struct inbox_group *g)
{
    return g->lane_count > 1 || inbox_group_is_single(g);
}

struct inbox_need {
    uint64_t size;
    uint64_t flags, disk_max, disk_free;                  /* of its insert */
    uint64_t tenant_bytes, group_bytes, tenant_bytes_max; /* with INBOX_FLAG_TENANT_SHARE */
    uint64_t name_bytes_max;                              /* as in struct inbox_tenant_share */
};

/* named.c */
/* As inbox_group_of_command. */
struct inbox_session *inbox_named_of_command(struct inbox_apply_ctx *st,
                                             const struct inbox_ref *ref);
void inbox_apply_declare(struct inbox_apply_ctx *st, struct str fields);
/* These write the rows OPTIONS and NAMED. */
void inbox_named_write_options(struct inbox_apply_ctx *st, const struct inbox_session *s);
void inbox_named_write_counters(struct inbox_apply_ctx *st, const struct inbox_session *s);
/* Loads a row MARK, NAMED or OPTIONS. */
void inbox_named_load(struct inbox_named *n, enum inbox_row letter, uint64_t number,
                      struct str fields);
void inbox_named_free(struct inbox_named *n); /* accepts NULL */
uint64_t inbox_named_hash(const struct inbox_named *n);
/* Appends the fields of inbox_state.named. */
void inbox_named_state_put(struct buf *v, const struct inbox_session *s);
void inbox_named_state_decode(const struct inbox_state_record *f, struct inbox_named_state *out);
void inbox_named_beat(struct inbox_machine *m, uint64_t hlc, struct str fields, struct buf *reply);

/* kept.c */
/* Notes what has been finished, and deletes what has been kept long enough. */
void inbox_kept_update(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Deletes the oldest kept messages early. False if there are none. */
bool inbox_kept_give_up(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Deletes all kept messages. Only those from seq on are kept from now on. */
void inbox_kept_restart(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq);
void inbox_apply_rewind(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_trim(struct inbox_apply_ctx *st, struct str fields);

/* filters.c */
void inbox_filters_replace(struct inbox_apply_ctx *st, struct inbox_session *s,
                           const struct inbox_declare_command *f);
void inbox_apply_routed(struct inbox_apply_ctx *st, struct str fields);

/* remove.c */
void inbox_apply_remove(struct inbox_apply_ctx *st, struct str fields);

/* room.c */
/* For any session. */
bool inbox_room_in_budget(const struct inbox_machine *m, const struct inbox_session *s,
                          const struct inbox_need *need);
/* AS_OVERDRAFT: the budget takes the message only because the client has caught up. */
enum inbox_room { INBOX_ROOM_NONE, INBOX_ROOM_IN_BUDGET, INBOX_ROOM_AS_OVERDRAFT };
enum inbox_room inbox_room_of_connected(const struct inbox_machine *m,
                                        const struct inbox_session *s,
                                        const struct inbox_need *need);
/* Tells whether a full session or shared subscription refuses a message instead of dropping it. */
bool inbox_room_refuses(const struct inbox_session *s, uint64_t flags, bool is_over_limit);
/* Gives up kept messages until it fits. False: it does not. */
bool inbox_room_make(struct inbox_apply_ctx *st, struct inbox_session *s,
                     const struct inbox_need *need);
/* Tells whether a full queue with is_delaying still takes a message that is on its way. */
bool inbox_room_in_margin(const struct inbox_machine *m, const struct inbox_session *s,
                          const struct inbox_need *need);
/* Tells whether the publishers of a named queue must ask for room. */
bool inbox_room_is_crowded(const struct inbox_machine *m, const struct inbox_session *s,
                           const struct inbox_need *need);
enum inbox_fill inbox_room_fill(const struct inbox_session *s);
void inbox_room_answer(struct inbox_machine *m, struct str fields, struct buf *reply);
