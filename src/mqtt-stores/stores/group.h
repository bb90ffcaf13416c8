/* The queues of shared subscriptions (inbox/group.h), for the connections that take their messages.
 *
 * Threads and lifetime are those of stores.h. A publisher
 * names a queue as a receiver of stores_insert, and a member reads its leases with stores_fetch.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "stores/stores.h"

/* The name of a queue is this prefix and the filter, as in SUBSCRIBE. */
#define STORES_GROUP_PREFIX "\xFF"
#define STORES_GROUP_FILTER_MAX 65534u

/* A message or a notice for a member. */
struct stores_leased {
    uint64_t member_id;
    uint64_t incarnation, attach_seq;
    uint64_t next_number; /* of its next new lease; 0: the queue has removed the member */
    /* NULL: none. Its seq is the number of the lease, or 0 for QoS 0 without a lease. */
    const struct stores_delivery *delivery;
};

struct stores_join {
    struct str tenant, group; /* group: the name of the queue */
    struct str client;
    uint64_t member_id;    /* unique in the cluster; the same if the join is repeated */
    uint64_t connected_at; /* time of the cluster */
    uint64_t credit;
    struct str definition; /* of a named queue; E_CONFLICT: it has another one by now */
    unsigned role;         /* enum inbox_role */
    uint32_t member_max;   /* not 0: E_LIMIT if the group has so many other members */
};
/* joined has no delivery. Its incarnation and attach_seq name the member from now on. */
typedef void stores_joined_cb(void *arg, enum outcome outcome, const struct stores_leased *joined);
void stores_group_join(struct stores_client *c, const struct stores_join *j, stores_joined_cb *cb,
                       void *arg);

/* As struct inbox_progress. */
struct stores_progress {
    uint64_t credit;
    struct str finished, pinned;
    unsigned role;
    uint32_t subscriber_count;
    const struct stores_receiver *holder; /* for the pinned leases */
    uint64_t return_from;
    usec_t patience; /* kv_proposal.patience */
    bool is_leaving;
};
/* E_NO_SESSION, E_CONFLICT: the queue no longer has this member. done may be NULL. */
void stores_group_progress(struct stores_client *c, const struct stores_session *member,
                           const struct stores_progress *p, stores_done *done, void *arg);

/* Counts the sessions that subscribe to the group, connected or not, and tells whether one has QoS 1 or 2.
 * A named queue waits for any future reader, so its count is 0.  That of a huge group is UINT32_MAX. */
typedef void stores_group_count_cb(void *arg, enum outcome outcome, uint32_t count,
                                   bool has_acknowledging);
void stores_group_count_subscribers(struct stores_client *c, const struct stores_session *member,
                                    stores_group_count_cb *cb, void *arg);

/* Reads stores_lease.holder. The result points into it and into *out_sub_id. */
must_use bool stores_group_holder(struct str holder, struct stores_receiver *out,
                                  uint32_t *out_sub_id);
