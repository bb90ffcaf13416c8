/* Functions that the files of raft share.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/mem.h"
#include "raft/canary_priv.h"
#include "raft/raft.h"

/* ---- log.c ---- */
void raft_log_init(struct raft_log *l, const struct raft_boot *b);
void raft_log_deinit(struct raft_log *l);
/* The term of an entry, also of `base`; 0 when the entry is not in the log. */
uint64_t raft_log_term(const struct raft_log *l, uint64_t index);
/* The largest entry <= index whose term is <= term; base when there is none. */
uint64_t raft_log_find_conflict_by_term(const struct raft_log *l, uint64_t index, uint64_t term);
/* Appends entries from last + 1 on. Copies all payloads into one block. */
void raft_log_append(struct raft_log *l, const struct raft_entry *e, size_t count);
/* Removes the entries from index on; index must be > commit. */
void raft_log_truncate(struct raft_log *l, uint64_t index);
/* Replaces the log by an empty one that begins after index. Everything counts as durable and
 * applied. */
void raft_log_reset(struct raft_log *l, uint64_t index, uint64_t term);
void raft_log_compact(struct raft_log *l, uint64_t index);
/* Frees the payloads of the entries up to index. */
void raft_log_free_payloads(struct raft_log *l, uint64_t index);
/* Returns an entry whose payload is in memory (index >= payload_first). */
struct raft_entry raft_log_entry(const struct raft_log *l, uint64_t index);
size_t raft_log_payload_len(const struct raft_log *l, uint64_t index);
/* Tells whether the entry committed here at index has another term than `term`. The terms of
 * compacted entries are unknown, but none is above base_term. term 0: the sender has compacted the
 * entry. */
bool raft_log_contradicts(const struct raft_log *l, uint64_t index, uint64_t term);
void raft_log_check(const struct raft_log *l);

/* ---- out.c ---- */
/* The state that must be durable before a message may be sent. */
enum raft_needs {
    RAFT_NEEDS_NOTHING, /* nothing: send at once */
    RAFT_NEEDS_HARD,    /* term and vote */
    RAFT_NEEDS_ALL,     /* everything written so far */
};
/* Sends a message, or holds it until the needed write is durable. Fills in `to`, `from`, and term
 * when it is 0. */
void raft_send(struct raft *r, struct raft_out *out, struct raft_message m, enum raft_needs needs);
/* Copies the entries first .. last, whose payloads are in memory, to out->entry and returns their
 * offset there. */
size_t raft_out_entries(struct raft_out *out, const struct raft_log *l, uint64_t first,
                        uint64_t last);
void raft_out_read(struct raft_out *out, uint64_t ctx, uint64_t index, int outcome);
void raft_out_fetch(struct raft_out *out, struct raft_fetch f);
void raft_out_snapshot(struct raft_out *out, uint64_t peer);
/* Adds term and vote to the write of this step. */
void raft_hard_changed(struct raft *r, struct raft_out *out);
void raft_drop_held_messages(struct raft *r, struct raft_out *out);
/* Ends a step: selects the entries to apply, numbers the write, and releases held messages. */
void raft_out_finish(struct raft *r, struct raft_out *out, bool is_host_busy);

/* ---- election.c ---- */
void raft_become_follower(struct raft *r, struct raft_out *out, uint64_t term, uint64_t leader);
void raft_reset_election_timer(struct raft *r);
bool raft_is_promotable(const struct raft *r);
usec_t raft_next_heartbeat_at(const struct raft *r);
void raft_campaign_early(struct raft *r, struct raft_out *out);
void raft_transfer_on_answer(struct raft *r, struct raft_out *out, const struct raft_peer *p);
void raft_campaign(struct raft *r, struct raft_out *out, uint64_t epoch);
void raft_recv_prevote(struct raft *r, struct raft_out *out, const struct raft_message *m);
void raft_recv_vote(struct raft *r, struct raft_out *out, const struct raft_message *m);
void raft_recv_vote_reply(struct raft *r, struct raft_out *out, const struct raft_message *m);
void raft_recv_timeout_now(struct raft *r, struct raft_out *out, const struct raft_message *m);
/* Repeats the vote requests of a candidate, because a request or an answer may be lost. */
void raft_retry_vote_requests(struct raft *r, struct raft_out *out);
bool raft_has_vote_retries_left(const struct raft *r);
void raft_count_own_vote(struct raft *r, struct raft_out *out);
/* Call when the term and the vote have become durable. */
void raft_allow_for_slow_disks(struct raft *r);
void raft_transfer(struct raft *r, struct raft_out *out, uint64_t peer);
void raft_transfer_end(struct raft *r, struct raft_out *out);
/* Sends TIMEOUT_NOW when the target of the transfer has all entries. */
void raft_maybe_send_timeout_now(struct raft *r, struct raft_out *out);

/* ---- progress.c ---- */
struct raft_peer *raft_peer_find(const struct raft *r, uint64_t id);
void raft_peer_become_probe(struct raft_peer *p, uint64_t next);
void raft_peer_become_replicate(struct raft_peer *p);
void raft_peer_become_snapshot(struct raft_peer *p);
void raft_peer_flight_push(struct raft_peer *p, uint64_t last, uint32_t bytes);
void raft_peer_flight_pop(struct raft_peer *p, uint64_t acked);
void raft_peer_flight_free(struct raft_peer *p);
void raft_peers_rebuild(struct raft *r);
/* Selects the value of each peer for raft_quorum_value. `self` is the value of this replica. */
enum raft_value {
    RAFT_VALUE_MATCH,
    RAFT_VALUE_CONTACT,
    RAFT_VALUE_ROUND,
};
uint64_t raft_quorum_of(const struct raft *r, enum raft_value what, uint64_t self);
enum raft_tally raft_tally_votes(const struct raft *r);
bool raft_is_quorum_with(const struct raft *r, uint64_t peer); /* this replica and one other */

/* ---- replicate.c ---- */
void raft_propose(struct raft *r, struct raft_out *out, const struct raft_propose *p);
/* Appends one entry of this replica and sends it to the peers. */
void raft_append_internal_entry(struct raft *r, struct raft_out *out, enum raft_entry_type type,
                                struct str payload);
void raft_send_appends(struct raft *r, struct raft_out *out, struct raft_peer *p);
void raft_send_appends_all(struct raft *r, struct raft_out *out);
void raft_commit_broadcast(struct raft *r, struct raft_out *out);
/* Leader: commits the entries that a quorum has stored. */
void raft_commit_advance(struct raft *r, struct raft_out *out);
void raft_commit_set(struct raft *r, struct raft_out *out, uint64_t commit);
/* A majority has lost entries that are committed here: this replica stops taking part. */
void raft_mark_diverged(struct raft *r, struct raft_out *out);
/* Fills an acknowledgement for everything that is committed here. `compared` is the last entry that
 * was compared with the log of the leader. */
void raft_fill_commit_ack(const struct raft *r, struct raft_message *reply, uint64_t compared);
void raft_recv_append(struct raft *r, struct raft_out *out, const struct raft_message *m);
void raft_recv_append_reply(struct raft *r, struct raft_out *out, const struct raft_message *m);
void raft_recv_heartbeat(struct raft *r, struct raft_out *out, const struct raft_message *m);
void raft_recv_heartbeat_reply(struct raft *r, struct raft_out *out, const struct raft_message *m);
void raft_fetched(struct raft *r, struct raft_out *out, const struct raft_fetched *f);
void raft_leader_tick(struct raft *r, struct raft_out *out);
/* Starts a new round of heartbeats. */
void raft_heartbeat_round(struct raft *r, struct raft_out *out, bool is_quiet);
void raft_wake(struct raft *r, struct raft_out *out);

/* ---- readindex.c ---- */
void raft_read_start(struct raft *r, struct raft_out *out, const struct raft_read *read);
void raft_recv_read(struct raft *r, struct raft_out *out, const struct raft_message *m);
void raft_recv_read_reply(struct raft *r, struct raft_out *out, const struct raft_message *m);
/* Leader: answers reads after a round was answered or the first entry of the term was committed. */
void raft_read_advance(struct raft *r, struct raft_out *out);
/* A new round confirms all reads that have no round yet. */
void raft_read_assign_round(struct raft *r);
/* A new leader takes over the reads that it had asked the former leader about. */
void raft_read_take_over(struct raft *r);
void raft_read_tick(struct raft *r, struct raft_out *out);
void raft_read_fail(struct raft *r, struct raft_out *out, int outcome);

/* ---- confchange.c ---- */
void raft_config_push(struct raft *r, struct raft_out *out, uint64_t index, struct raft_config *c);
/* Removes the configurations of entries from index on, which were truncated. */
void raft_config_rollback(struct raft *r, struct raft_out *out, uint64_t index);
/* Removes all configurations, because the log starts again with a snapshot. The caller pushes the
 * configuration of the snapshot next. */
void raft_config_clear(struct raft *r);
void raft_config_on_commit(struct raft *r, struct raft_out *out);
void raft_conf_change(struct raft *r, struct raft_out *out, const struct raft_conf_change *c);
void raft_recover(struct raft *r, struct raft_out *out, const struct raft_conf_change *c);
/* Handles a message of a removed replica and tells it that it was removed. True when the message
 * must be ignored. */
bool raft_reject_removed_sender(struct raft *r, struct raft_out *out, const struct raft_message *m);

/* ---- snapshot.c ---- */
void raft_snapshot_begin(struct raft *r, struct raft_out *out, const struct raft_snapshot *s);
void raft_snapshot_sent(struct raft *r, struct raft_out *out, uint64_t peer, bool ok);
void raft_snapshot_installed(struct raft *r, struct raft_out *out, const struct raft_snapshot *s);
void raft_recv_snapshot(struct raft *r, struct raft_out *out, const struct raft_message *m);
void raft_compact(struct raft *r, struct raft_out *out, uint64_t index);
