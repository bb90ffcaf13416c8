/* Proposals and queries, from their arrival at a replica to their answer.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "kv/replica/replica_priv.h"

/* One log entry and the batches that it contains. */
struct kv_entry {
    struct list link;
    struct buf payload;
    struct shared_buf *large_payload; /* in its place, from the offer on */
    struct list batches;
    uint32_t count;               /* of commands */
    uint32_t boundary;            /* the boundary version in the payload */
    usec_t patience;              /* the least one of its commands */
    uint32_t patient_batch_count; /* batches that may wait, although somebody waits for them */
    bool has_waited;              /* with such a batch */
    usec_t stamped_at;            /* when the time in the payload was set */
    usec_t put_off_at;            /* the turn in which a large entry was first due; 0: none */
    usec_t leases_end_at;         /* of the readers that may lack this entry (lease.c) */
    uint64_t index, term;         /* 0: not proposed yet */
};

/* propose.c */
void kv_propose_init(struct kv_replica *r);
void kv_propose_deinit(struct kv_replica *r);
void kv_propose_batch(struct kv_replica *r, struct kv_batch *b); /* ends with kv_batch_done */
/* Proposes an entry of its own. r->command.entry points to it until it has ended. */
void kv_propose_command(struct kv_replica *r, struct str payload);
void kv_propose_soon(struct kv_replica *r); /* at the end of the turn */
void kv_propose_soon_if_queued(struct kv_replica *r);
const struct kv_entry *kv_propose_on_appended(struct kv_replica *r, const struct raft_out *out);
void kv_propose_fail_queued(struct kv_replica *r, enum outcome status);
void kv_entry_answer(struct kv_replica *r, struct kv_entry *e, enum outcome status); /* frees it */
void kv_propose_fail_appended(struct kv_replica *r, uint64_t up_to, enum outcome status);
struct kv_entry *kv_propose_match(struct kv_replica *r, uint64_t index, uint64_t term);
void kv_propose_answer(struct kv_replica *r, struct kv_entry *proposal, enum outcome status);
/* How long the followers may lack the commit index. */
usec_t kv_propose_commit_patience(const struct kv_replica *r);
struct kv_entry *kv_propose_next(struct kv_replica *r);
struct str kv_propose_offer(struct kv_replica *r, struct shared_buf **out_buffer);
void kv_propose_on_refused(struct kv_replica *r, int raft_outcome);
void kv_propose_command_first(struct kv_replica *r);

/* sequence.c */
/* Returns true if this is the next batch of its sender, and then expects the one after it. */
bool kv_sequence_accept(struct kv_replica *r, const struct kv_sequence *seq);
bool kv_sequence_is_of_former_term(const struct kv_replica *r, const struct kv_sequence *seq);
void kv_sequence_reset(struct kv_replica *r);

/* read.c */
void kv_read_init(struct kv_replica *r);
void kv_read_start(struct kv_replica *r, struct kv_request *req); /* ends with kv_request_done */
void kv_read_on_index(struct kv_replica *r, const struct raft_out *out);
void kv_read_on_applied(struct kv_replica *r);
void kv_read_deinit(struct kv_replica *r);   /* fails the reads that wait */
void kv_read_start_scans(struct kv_home *h); /* at the end of the turn */
uint64_t kv_read_take_new(struct kv_replica *r);
void kv_read_on_refused(struct kv_replica *r, uint64_t ctx, int raft_outcome);
void kv_read_init_home(struct kv_home *h);

/* lease.c */
usec_t kv_lease_blocked_until(const struct kv_replica *r, const struct kv_entry *e);
void kv_lease_init(struct kv_replica *r);
void kv_lease_deinit(struct kv_replica *r);
void kv_lease_on_elected(struct kv_replica *r);
void kv_lease_on_members_changed(struct kv_replica *r);
/* True: the entry is answered later, when all readers have applied it. */
bool kv_lease_defer_answer(struct kv_replica *r, struct kv_entry *e);
void kv_lease_grant(struct kv_replica *r, uint64_t reader); /* the reader's READ has arrived */
void kv_lease_report_applied(struct kv_replica *r);
void kv_lease_reader_applied(struct kv_replica *r, uint64_t reader, uint64_t applied);

/* lag.c */
void kv_lag_report(struct kv_replica *r, const struct uuid *leader);
void kv_lag_on_report(struct kv_replica *r, const struct uuid *from, usec_t lag);
usec_t kv_lag_of(const struct kv_replica *r); /* at the leader */
