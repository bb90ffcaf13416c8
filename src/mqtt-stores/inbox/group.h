/* The queue of a shared subscription, as its members see it.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The queue is a session without an owner (inbox_is_group), which the first insert or join creates.
 * Its members here are connections; the routes say which sessions subscribe. The queue leases each
 * message to one member, which then finishes it. The leases of a member have consecutive numbers, up to
 * the credit that it has given. They return to the queue when the member leaves or its process dies.
 *
 * A member is named by an inbox_ref with the attach_seq of its join. It fetches its leases with
 * inbox_query_fetch, where seq is their number. */
#pragma once

#include "inbox/inbox.h"

/* The queue of an $oshare subscription has so many lanes. inbox_receiver.options selects one. A lane
 * keeps its order, as only one member at a time has leases of it. */
#define INBOX_LANES 256u
#define INBOX_LANE_SHIFT 56 /* a seq has the lane in its top byte */

/* What a member may take. */
enum inbox_role {
    INBOX_ROLE_NONE, /* it joined before format 4, or a named queue before format 5 */
    INBOX_ROLE_ACKNOWLEDGING,
    INBOX_ROLE_VIEWER, /* QoS 0; it gets no leases, as others can acknowledge them */
    INBOX_ROLE_TAKER,  /* QoS 0; it becomes a viewer when an acknowledging member joins */
};

struct inbox_join {
    struct str tenant, group;
    struct inbox_owner owner;
    uint64_t id;          /* names the member at its owner; a repeated join has the same */
    uint64_t client_hash; /* of the client identifier */
    /* When the connection began. Members of earlier connections of the client are removed. */
    uint64_t token;
    uint64_t credit;
    uint64_t version; /* of a named queue: INBOX_E_CONFLICT if it has another one */
    enum inbox_role role;
    uint32_t member_max; /* not 0: INBOX_E_FULL if it has so many other members */
};
/* The reply has incarnation and attach_seq, and in `next` the number of the next lease. */
void inbox_command_join(struct buf *out, const struct inbox_join *j);

struct inbox_progress {
    struct inbox_ref ref;
    uint64_t credit;      /* only that of a member with a role can fall */
    enum inbox_role role; /* NONE: unchanged */
    /* Not 0: so many sessions subscribe. If all are members, the messages denied to all are dropped. */
    uint32_t subscriber_count;
    struct str finished; /* from inbox_finished_put */
    /* From inbox_pinned_put: leases of QoS 2 that only `holder` may get from now on [MQTT-4.8.2-4]. A
     * member that gets such a lease passes the message on to the holder, which is opaque here. */
    struct str pinned, holder;
    uint64_t return_from; /* not 0: the leases from this number on return, and no new ones follow */
    bool is_leaving;
};
/* May be repeated. INBOX_E_NONE or INBOX_E_CONFLICT: the queue no longer has this member. */
void inbox_command_progress(struct buf *out, const struct inbox_progress *p);
/* size: the length of the encoded message. */
void inbox_finished_put(struct buf *list, uint64_t number, uint64_t size);
/* The other ways in which a lease ends. */
enum inbox_verdict {
    INBOX_VERDICT_DEAD = 1, /* finished as a dead letter */
    INBOX_VERDICT_FAILED,   /* it returns, and counts as a failure */
    INBOX_VERDICT_DECLINED, /* it returns for the other members */
    INBOX_VERDICT_LABEL,    /* only for inbox_label_put */
    INBOX_VERDICT_DENIED,   /* declined for the access rules */
    INBOX_VERDICT_UNUSED,   /* only for inbox_unused_put */
};
/* Applies to the next inbox_finished_put. */
void inbox_verdict_put(struct buf *list, enum inbox_verdict verdict);
/* Describes the message of the next verdict for operators. */
void inbox_label_put(struct buf *list, struct str label);
/* Returns the leases from `first` to `last`, and skips those of these numbers that are not given out yet. */
void inbox_unused_put(struct buf *list, uint64_t first, uint64_t last);
void inbox_pinned_put(struct buf *list, uint64_t number);

/* Ends a queue, unless a member has joined or a message has come since inbox_query_state returned
 * ref and next. */
void inbox_command_end_group(struct buf *out, const struct inbox_ref *ref, uint64_t next);

/* Calls fn for each shared subscription of the machine that has no member. */
void inbox_machine_each_idle_group(const void *m,
                                   void (*fn)(void *arg, struct str tenant, struct str group),
                                   void *arg);

/* The first message of a group that keeps coming back, or that all members decline. */
struct inbox_stuck {
    struct str tenant, group;
    struct str label; /* may be empty */
    uint64_t seq;
    uint64_t repeats; /* 0: it is declined */
    bool is_denied;
    uint64_t count; /* of such messages */
};
void inbox_machine_each_stuck(const void *m, void (*fn)(void *arg, const struct inbox_stuck *stuck),
                              void *arg);

/* The longest groups of all tenants that have members, for inbox_list_begin. */
#define INBOX_BUSY_GROUPS_MAX 32u
void inbox_query_busy_groups(struct buf *out);
