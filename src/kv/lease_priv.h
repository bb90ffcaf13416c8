/* State machines that are read on every node: how current they are, and which proposals wait for
 * them.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "net/loop.h"

struct kv_entry;
struct kv_home;
struct kv_replica;
struct raft_read_done;

/* A replica's ReadIndex request to its leader, and what is known from the last answer. */
struct kv_safe_time {
    uint64_t ctx, index; /* id of the pending request, and the index in its answer; 0: none */
    usec_t requested_at;
    usec_t at; /* the machine contains everything that was committed before */
};

struct kv_lease {
    struct kv_lease_holder *reader; /* leader: the known readers */
    size_t count, cap;
    struct list unanswered; /* entries that are applied here but not answered */
    struct net_timer timer;
    uint64_t reported, reported_term; /* follower: applied index that this term's leader knows */
};

/* safe_time.c */
void kv_safe_time_init(struct kv_home *h);
void kv_safe_time_start(struct kv_home *h);
void kv_safe_time_stop(struct kv_home *h);
void kv_safe_time_on_read_index(struct kv_replica *r, const struct raft_read_done *read);
void kv_safe_time_on_applied(struct kv_replica *r);
void kv_safe_time_on_heartbeat(struct kv_replica *r); /* its leader has sent a message */
void kv_safe_time_reset(struct kv_replica *r);        /* its machine is no longer complete */

/* lease.c */
void kv_lease_init(struct kv_replica *r);
void kv_lease_deinit(struct kv_replica *r);
void kv_lease_on_elected(struct kv_replica *r);
/* True: the entry is answered later, when all readers have applied it. */
bool kv_lease_defer_answer(struct kv_replica *r, struct kv_entry *e);
void kv_lease_grant(struct kv_replica *r, uint64_t reader); /* the reader's READ was answered */
void kv_lease_report_applied(
    struct kv_replica *r); /* tells the leader which entries are applied here */
void kv_lease_reader_applied(struct kv_replica *r, uint64_t reader, uint64_t applied);
