/* The members of a group, and how they get its messages.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/queues/lanes_priv.h"

struct inbox_member {
    struct list leases; /* by number */
    struct inbox_owner owner;
    uint64_t attach_seq, id, client_hash, token;
    uint64_t last_number, credit;     /* it gets leases while last_number < credit */
    uint64_t announced;               /* not replicated: last_number as its owner was told */
    uint64_t beat_ms, heard_since_ms; /* not replicated: its last beat, and the first of a series */
    uint64_t decliner;                /* its name in inbox_lease.declined */
    uint64_t search_from, search_to;  /* it may take no returned lease outside these (returned.c) */
    enum inbox_role role;
    bool is_stopped;
};

static inline bool inbox_member_takes_leases(const struct inbox_member *member)
{
    return !member->is_stopped && member->role != INBOX_ROLE_VIEWER;
}
static inline enum inbox_role inbox_role_of(uint64_t stored)
{
    return stored <= INBOX_ROLE_TAKER ? (enum inbox_role)stored : INBOX_ROLE_NONE;
}
static inline struct inbox_lease *inbox_lease_of_member(const struct list *link)
{
    return container_of(link, struct inbox_lease, member_link);
}

/* Consecutive finished messages of a named queue. They leave the backlog together, so that the rows
 * of a long queue can be deleted later. */
struct inbox_run {
    uint64_t from, to, bytes;
};

/* group.c */
/* Creates the queue. */
struct inbox_session *inbox_group_create(struct inbox_apply_ctx *st, struct str tenant,
                                         struct str name);
void inbox_apply_join(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_progress(struct inbox_apply_ctx *st, struct str fields);
/* Returns the queue that a command names. Otherwise writes the reply and returns NULL. */
struct inbox_session *inbox_group_of_command(struct inbox_apply_ctx *st,
                                             const struct inbox_ref *ref);
/* Ends each command that has changed members or leases. */
void inbox_group_changed(struct inbox_apply_ctx *st, struct inbox_session *s);
void inbox_group_remove_members(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Removes a member whose process is dead, if it is still there. */
void inbox_group_remove_orphan(struct inbox_apply_ctx *st, struct inbox_session *s,
                               uint64_t attach_seq);
/* Removes all messages. */
void inbox_group_clear(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Deletes the rows of members and lanes of an empty queue. */
void inbox_group_delete_rows(struct inbox_apply_ctx *st, struct inbox_session *s);

/* lease.c */
/* Passes a QoS 0 message to a member without storing it. False if it must be stored. */
bool inbox_lease_push_qos0(struct inbox_apply_ctx *st, struct inbox_session *s, uint8_t lane,
                           struct str message);
/* With order: another member takes over the lane, but the former one still has messages of it. */
bool inbox_lease_is_handing_over(struct inbox_group *g, uint8_t lane);
/* Tells whether a member with a role would get it if the lane had no stored ones. */
bool inbox_lease_may_overtake(const struct inbox_group *g);
/* Returns the seq for a new message in this lane. stops_pushes: later QoS 0 must wait behind it. */
uint64_t inbox_lease_next_seq(struct inbox_apply_ctx *st, struct inbox_session *s, uint8_t lane,
                              bool stops_pushes);
/* Leases the message that was just stored, if it is next and a member has credit. */
void inbox_lease_offer(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t seq,
                       struct str message);
/* Leases waiting messages as far as the credits allow. */
void inbox_lease_waiting(struct inbox_apply_ctx *st, struct inbox_session *s);
/* inbox_run_end must follow the last call. */
void inbox_lease_finish(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_lease *l,
                        uint64_t size, struct inbox_run *run);
void inbox_run_end(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_run *run);
void inbox_lease_return(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_lease *l);
/* Puts a lease into the list of a member, behind its other ones. */
void inbox_lease_link(struct inbox_group *g, struct inbox_lease *l, struct inbox_member *member);
/* Call it when the members have changed. */
void inbox_lease_assign_lanes(struct inbox_group *g);
/* On the leader: tells the owner the last number, or that the member was removed. */
void inbox_lease_notify(struct inbox_apply_ctx *st, const struct inbox_session *s,
                        struct inbox_member *member, bool is_removed);
/* Does so for each member that has leases or is a viewer, and for all if messages have returned. */
void inbox_lease_remind(struct inbox_apply_ctx *st, const struct inbox_session *s);
/* Answers inbox_query_fetch for a member. */
int inbox_lease_query(struct inbox_machine *m, const struct inbox_session *s,
                      const struct inbox_fetch_query *f, struct buf *reply,
                      struct range_scan *scan);

/* retry.c */
/* Counts a delivery that has failed or has no result, and plans the next one. */
void inbox_retry_plan(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_lease *l);
/* Tells whether messages wait that have not failed themselves. */
bool inbox_retry_has_others(const struct inbox_group *g);
/* The group has a member again. */
void inbox_retry_postpone(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Ends the waits that are over. False: there were none. */
bool inbox_retry_release(struct inbox_apply_ctx *st, struct inbox_session *s);
/* The member of the lease does not get it again. */
void inbox_retry_decline(const struct inbox_group *g, struct inbox_lease *l);
/* Drops the messages that no subscriber may read. */
void inbox_retry_drop_denied(struct inbox_apply_ctx *st, struct inbox_session *s,
                             uint64_t subscriber_count);
bool inbox_retry_has_declined(const struct inbox_member *member, const struct inbox_lease *l);
/* The first member that takes leases and has not declined this one, or NULL. */
struct inbox_member *inbox_retry_willing_member(const struct inbox_group *g,
                                                const struct inbox_lease *l);

/* returned.c */
/* Takes a lease from its member, or from the returned ones. */
void inbox_lease_unlink(struct inbox_lane *lane, struct inbox_lease *l);
void inbox_returned_add(struct inbox_group *g, struct inbox_lease *l);
/* Call it when the wait of a returned lease has ended. */
void inbox_returned_changed(struct inbox_group *g, const struct inbox_lease *l);
/* For a lane without order: the first one that this member may take now, or NULL. */
struct inbox_lease *inbox_returned_find(struct inbox_lane *lane, struct inbox_member *member);
/* For a lane with order: the first one that no message may pass, or NULL. */
struct inbox_lease *inbox_returned_first(const struct inbox_group *g, struct inbox_lane *lane);

/* group_rows.c */
void inbox_group_free(struct inbox_group *g); /* accepts NULL */
/* Appends a member with the fields of a join or of a row. */
struct inbox_member *inbox_member_new(struct inbox_group *g, uint64_t attach_seq,
                                      const struct inbox_member_row *f);
struct inbox_member *inbox_member_find(const struct inbox_group *g, uint64_t attach_seq);
/* Appends a lease without a member to its lane. */
struct inbox_lease *inbox_lease_new(struct inbox_group *g, uint64_t seq);
void inbox_lease_free(struct inbox_lane *lane, struct inbox_lease *l);
void inbox_member_write(struct inbox_apply_ctx *st, const struct inbox_session *s,
                        const struct inbox_member *member);
void inbox_lease_write(struct inbox_apply_ctx *st, const struct inbox_session *s,
                       const struct inbox_lease *l, bool is_new);
/* Writes the lanes with is_dirty. */
void inbox_lanes_write(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Loads a row LANE, LEASE or MEMBER, or one of a named queue. */
void inbox_group_load(struct inbox_group *g, enum inbox_row letter, uint64_t number,
                      struct str fields);
void inbox_group_loaded(struct inbox_group *g);
uint64_t inbox_group_hash(const struct inbox_group *g);
