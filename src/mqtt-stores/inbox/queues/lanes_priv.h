/* The positions of a group in its queue.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/group.h"
#include "inbox/groups/state_priv.h"
#include "inbox/named.h"
#include "inbox/queues/queue_priv.h"

/* A full queue gives up its kept messages from mark to mark, in about so many steps. */
#define INBOX_MARKS_PER_SIZE 16u

/* A message that was given to a member and is not finished. */
struct inbox_lease {
    struct list lane_link;
    struct list member_link;     /* in member->leases, or in lane.returned */
    struct inbox_member *member; /* NULL: returned */
    uint64_t seq, number;
    uint64_t size;              /* its part of the bytes of a segment; 0: it was in none */
    uint64_t attach_seq;        /* of the member; used while the machine is loaded */
    struct buf holder;          /* empty: not pinned */
    uint64_t repeats, failures; /* as in struct inbox_lease_info */
    uint64_t *declined;         /* the members that have declined it (retry.c) */
    size_t declined_count;
    bool is_denied; /* all of them for their access rules */
    struct buf label;
    uint64_t due_ms; /* not 0: it has returned, and waits until then */
};

struct inbox_lane {
    struct list leases, returned; /* both by seq */
    uint64_t taken, next;         /* the messages [taken, next) have had no lease yet */
    struct list *last_found;      /* in `returned`; the next search begins there */
    uint64_t search_from;         /* all members have declined the returned leases before it */
    size_t returned_count;
    size_t out_count;               /* leases that members have */
    struct inbox_member *holder;    /* with order: the member that has these */
    struct inbox_member *preferred; /* with order: the member for the next leases; NULL: none */
    bool is_assigned;               /* `preferred` is valid; always for the first lane */
    bool has_qos0;                  /* a stored QoS 0 message may be in it */
    bool is_dirty;                  /* its row must be written */
};

struct inbox_group {
    struct list link; /* in machine.all_groups */
    struct inbox_session *session;
    struct inbox_member **member; /* by attach_seq */
    size_t member_count, member_cap;
    uint64_t retry_ms; /* not replicated: no due_ms is earlier */
    struct inbox_groups_group groups;
    struct inbox_named *named; /* NULL: a shared subscription */
    size_t lane_count;
    struct inbox_lane lane[];
};

/* The messages below seq were finished at this time. */
struct inbox_mark {
    uint64_t seq, offset, ms;
};

struct inbox_named {
    struct inbox_groups_named groups;
    struct str_owned definition;
    uint32_t keep_sec;
    bool is_dropping, is_delaying;
    /* With keep_sec: all rows from kept_seq on exist, except in gaps. The bytes from kept_offset to acked_offset are
     * those of finished messages. */
    uint64_t kept_seq, kept_offset;
    struct inbox_mark *mark; /* by seq; all above kept_seq */
    size_t mark_count, mark_cap;
};

/* NULL unless the session is a named queue. */
static inline struct inbox_named *inbox_session_named(const struct inbox_session *s)
{
    return inbox_session_group(s) != NULL ? s->live->group->named : NULL;
}

static inline bool inbox_kept_has(const struct inbox_named *n, uint64_t seq)
{
    return n != NULL && n->keep_sec > 0 && seq >= n->kept_seq;
}

static inline struct inbox_lane *inbox_lane_of(struct inbox_group *g, uint64_t seq)
{
    return &g->lane[(seq >> INBOX_LANE_SHIFT) % g->lane_count];
}

/* Call it when messages have left the lane. */
static inline void inbox_lane_changed(struct inbox_lane *lane)
{
    if (list_empty(&lane->leases) && lane->taken == lane->next)
        lane->has_qos0 = false;
    lane->is_dirty = true;
}

static inline struct inbox_lease *inbox_lease_of_lane(const struct list *link)
{
    return container_of(link, struct inbox_lease, lane_link);
}

/* lanes.c */
size_t inbox_session_member_count(const struct inbox_session *s);
/* Tells whether the session has an owner or a member. */
bool inbox_session_is_connected(const struct inbox_session *s);
struct inbox_session *inbox_session_new(struct inbox_machine *m, struct str tenant,
                                        struct str client, struct str user);
/* Both are 0 for other sessions. */
uint64_t inbox_kept_count(const struct inbox_session *s);
uint64_t inbox_kept_bytes(const struct inbox_session *s);
uint64_t inbox_kept_floor(const struct inbox_session *s);

/* due.c */
/* Updates the session in machine.due. */
void inbox_session_schedule(struct inbox_machine *m, struct inbox_session *s);
/* Time at which the will is published, and at which the session ends; in ms, or USEC_NEVER. */
uint64_t inbox_session_will_ms(const struct inbox_session *s);
uint64_t inbox_session_end_ms(const struct inbox_session *s);
/* The earlier one of these, or the time to remove kept or expired messages. */
uint64_t inbox_session_due_ms(const struct inbox_session *s);
uint64_t inbox_kept_mark_ms(const struct inbox_session *s);
uint64_t inbox_kept_trim_ms(const struct inbox_named *n);

/* recent.c */
/* Keeps the value of a new row BACKLOG if a member may soon fetch it. */
void inbox_recent_add(struct inbox_apply_ctx *st, const struct inbox_session *s, uint64_t seq,
                      struct str head, struct str tail);
/* Empty: there is no copy. */
struct str inbox_recent_find(const struct inbox_machine *m, const struct inbox_group *g,
                             uint64_t seq);
void inbox_recent_remove(struct inbox_machine *m, const struct inbox_group *g, uint64_t seq);
void inbox_recent_expire(struct inbox_machine *m, uint64_t now_ms);
void inbox_recent_init(struct inbox_machine *m);
void inbox_recent_clear(struct inbox_machine *m);
