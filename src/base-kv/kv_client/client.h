/* Commands and queries to replicated stores.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Callers name a key, never a range or a node: the client finds the range that owns the key and its
 * leader. kv/kv.h has the stores themselves.
 *
 * Threads: a client belongs to one loop. Call every function here on that loop. A callback runs on
 * the same loop, and never before the call that it belongs to has returned.
 *
 * Lifetime: keys, commands and requests are copied before the call returns. Replies are views that
 * are valid until the callback returns. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "base/outcome.h"
#include "base/str.h"
#include "base/usec.h"
#include "base/uuid.h"

struct kv_client; /* one store, used from one loop */

/* If the state machine itself refuses a command, the outcome is OK and the reply bytes contain the
 * refusal. */
struct kv_reply {
    enum outcome outcome;
    struct str bytes; /* the reply of the state machine; empty unless OUTCOME_OK */
    /* For queries and proposals that end with OUTCOME_OK: the end of the range that answered. To
     * read the whole store, ask again with this key until is_last is true. */
    struct str range_end;
    bool is_last;
    size_t refused_bytes; /* kv_query_size.is_strict: the size of the row that the reply lacks */
};
struct shared_buf;
typedef void kv_reply_cb(void *arg, const struct kv_reply *reply);

/* --- proposals */

/* Proposes a command to the range that owns key; it is applied at most once. Proposals of the same
 * loop turn are sent together. Until the deadline, the client repeats the proposal only if it was
 * certainly not executed (another leader, or the range's bounds have changed). If it may have been
 * executed, the outcome is OUTCOME_E_UNKNOWN. Commands that must survive this need their own key
 * for deduplication. Commands from one client for one range stay in order as long as none fails. */
void kv_client_propose(struct kv_client *c, struct str key, struct str command, usec_t deadline,
                       kv_reply_cb *cb, void *arg);

/* A command that may be applied several times, or that detects repetitions itself. The client
 * repeats it until the deadline even if it may have been executed, so OUTCOME_E_UNKNOWN comes only at
 * the end. Commands from one client for one range take effect for the first time in the order in
 * which they were proposed, also if the leader dies (but not if the leader refuses some because its
 * disk is full).
 *
 * cancel_group: calls of one group (not 0) end together. If one call misses its deadline, all later
 * calls end too, because the caller's next attempt would otherwise run after them. */
struct kv_proposal {
    struct str key, command;
    struct shared_buf *buffer; /* not NULL: the command lies in it, and is not copied */
    usec_t deadline;
    usec_t grace; /* see kv_client_is_overdue; none if the leader's disk is full */
    uint64_t cancel_group;
    /* Last key of a command for several keys; `key` is the first one. Empty: the command has one
     * key. All keys must be in one range (kv_client_find_boundary). If that range is split in the
     * meantime, the command ends with OUTCOME_E_CROSS_RANGE. Commands that its callback proposes instead
     * take its place in the order. */
    struct str last;
    /* Not 0: the command is valid only while this node leads the range in this term. After that it
     * is not sent any more, and ends with OUTCOME_E_LATE. Commands that its callback proposes instead
     * take its place in the order. */
    uint64_t local_term;
    /* The command is rather lost than executed twice or out of order. */
    bool is_expendable;
    /* The command may wait for others until so long after the previous log entry of its range, so that they
     * share one. 0: it is logged at once, with those that wait. A repeated command does not wait. */
    usec_t patience;
};
void kv_client_propose_repeatable(struct kv_client *c, const struct kv_proposal *p, kv_reply_cb *cb,
                                  void *arg);

/* Ends a cancel group: at the end of the turn, its remaining calls end with OUTCOME_E_UNKNOWN. */
void kv_client_cancel(struct kv_client *c, uint64_t cancel_group);

/* After this time, calls with a cancel group and the calls behind them wait until it is set again. */
void kv_client_hold_after(struct kv_client *c, usec_t time);

/* True if a call with this deadline must end now. While the cluster has a quorum, the call may take
 * `grace` longer: its leader is then only slow, or is being replaced. */
bool kv_client_is_overdue(const struct kv_client *c, usec_t deadline, usec_t grace);

/* A key > `from` and <= `to` at which a range starts, as far as this loop knows. If there are
 * several, returns one in the middle; if there is none, an empty string. Valid until the end of the
 * loop turn. */
struct str kv_client_find_boundary(const struct kv_client *c, struct str from, struct str to);
/* The number of such keys. */
size_t kv_client_count_boundaries(const struct kv_client *c, struct str from, struct str to);

/* The epoch of the ranges that get the calls. 0: the oldest one that exists. */
uint64_t kv_client_epoch_get(const struct kv_client *c);

/* Averages over the last proposals of this loop, to all stores. */
struct kv_client_delays {
    usec_t horizon; /* callers that keep the work of this time pending get the full rate */
    usec_t lag;     /* from the answer until the rows are written, if the engines are behind */
};
struct kv_client_delays kv_client_delays_get(const struct kv_client *c);

/* The caller holds proposals back. Leaders then slow their snapshots. */
void kv_client_note_saturated(struct kv_client *c);

/* --- queries */

enum kv_read {
    KV_READ_LINEAR, /* sees every proposal that was answered before; asks the leader */
    /* Sees whatever the replica has applied; prefers a local replica that is ready. */
    KV_READ_STALE,
    /* Sees the same as KV_READ_LINEAR, but any replica does the work: the local one, otherwise a
     * random one. The leader answers if that replica is behind or gone. */
    KV_READ_REPLICA,
};

/* A reply of at most this size never waits for memory. */
#define KV_SMALL_REPLY_BYTES (32u << 10)
#define KV_SHORT_SCAN_ROWS 128u /* nor, with at most so many rows, for longer ones */

/* The size of the rows that a query reads. */
struct kv_query_size {
    uint32_t bytes; /* the answering node reserves so much memory; 0: small */
    /* A first row that is larger is refused (kv_reply.refused_bytes). Older versions return it. */
    bool is_strict;
};

struct kv_query {
    struct str key;
    struct str request;
    enum kv_read read;
    usec_t deadline;
    usec_t grace; /* see kv_client_is_overdue */
    struct kv_query_size size;
};

/* Queries the state machine. If the machine asks for rows, they are read on a worker thread and
 * appended to the reply. The query is repeated until the deadline, and goes to the next leader when
 * the present one fails. Its outcome is never OUTCOME_E_UNKNOWN. */
void kv_client_query(struct kv_client *c, const struct kv_query *q, kv_reply_cb *cb, void *arg);

/* --- commands of operators and balancers */

struct kv_range_id {
    /* Generation of the key space: the hybrid logical clock (HLC) when the store was created. */
    uint64_t epoch;
    /* 0 for the first range; after a split it is computed from the left range's id and the HLC */
    uint64_t id;
};

/* True if the store has no such range. A loop that lacks the routes of some keys, as after its
 * start, cannot tell, and returns false. */
bool kv_client_lacks_range(const struct kv_client *c, struct kv_range_id id);

#define KV_MEMBER_MAX 16

enum kv_command_kind {
    KV_CMD_TRANSFER, /* transfer leadership to node[0] */
    KV_CMD_CONFIG,   /* set the members: voters are node[0 .. voter_count), the rest are learners */
    KV_CMD_SPLIT,    /* split at key, or near the middle if key is empty */
    /* after a majority is lost: continue with the remaining members. Acknowledged data may be
     * lost. */
    KV_CMD_RECOVER,
    KV_CMD_AWAIT_QUORUM, /* wait until a quorum without node[0] has all committed entries */
    /* Merge with the right neighbour; both need the same members, all of them up to date. */
    KV_CMD_MERGE,
    /* FREEZE and THAW are internal: the leaders of two merging ranges exchange them */
    KV_CMD_FREEZE,
    KV_CMD_THAW,
    KV_CMD_CUT, /* CUT and RESTORE: backups and restores, see copy.h */
    KV_CMD_RESTORE,
    KV_CMD_SEAL, /* internal: removes a second founding */
};

struct kv_command {
    enum kv_command_kind kind;
    struct kv_range_id id;
    uint64_t version; /* expected version: boundary << 32 | config; 0: any */
    struct uuid node[KV_MEMBER_MAX];
    unsigned node_count, voter_count;
    struct str key;
    bool is_bulk; /* the command or its answer is large */
    usec_t deadline;
};

/* Runs a command for any range from any node. The command runs at the range's leader; RECOVER runs
 * at the replica of node[0]. The reply has no bytes. */
void kv_client_run(struct kv_client *c, const struct kv_command *cmd, kv_reply_cb *cb, void *arg);
