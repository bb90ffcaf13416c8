/* The messages between the replicas of one group, and their encoding.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A message names its sender and receiver by replica id. The host adds the group (range) and the
 * store. Messages may be lost, duplicated, delayed and reordered. The record has neither a group
 * nor a checksum; the frame around it has both. */
#pragma once

#include "raft/membership.h"

/* Limits the memory that a decoder allocates; senders stay below it. */
#define RAFT_MESSAGE_ENTRY_MAX 4096

enum raft_entry_type {
    RAFT_ENTRY_DATA = 0,   /* a command of the host */
    RAFT_ENTRY_CONFIG = 1, /* payload: raft_config_encode */
    RAFT_ENTRY_NOOP = 2,   /* first entry of the term of a leader; without payload */
};

struct shared_buf;

struct raft_entry {
    uint64_t index; /* starts at 1 */
    uint64_t term;
    struct str payload;
    uint8_t type; /* raft_entry_type */
    /* Has the payload. A reference keeps it beyond this step. NULL: unknown, so it must be copied. */
    struct shared_buf *buffer;
};

/* These numbers are used on the wire. */
enum raft_message_type {
    /* term: the term of the planned election; index, log_term: last entry of the sender */
    RAFT_MSG_PREVOTE = 1,
    /* term: the requested term when granted, the term of the voter when refused; is_refused */
    RAFT_MSG_PREVOTE_REPLY = 2,
    /* index, log_term: last entry; epoch != 0: a leader asked for this election (TIMEOUT_NOW) */
    RAFT_MSG_VOTE = 3,
    RAFT_MSG_VOTE_REPLY = 4, /* is_refused */
    /* index, log_term: the entry before the first sent one; commit; entries (may be none) */
    RAFT_MSG_APPEND = 5,
    /* Success: index is the last durable entry. If this is beyond the entries of the append,
     * log_term is its term and hint is the last entry that was compared with the log of the leader.
     * With is_refused: index is the one of the append; hint and hint_term name the entry where the
     * leader should try next. */
    RAFT_MSG_APPEND_REPLY = 6,
    RAFT_MSG_HEARTBEAT = 7, /* commit; round; stamp; epoch; is_quiet */
    /* round and stamp of the heartbeat; hint: the last entry of the sender, durable or not (never
     * an acknowledgement) */
    RAFT_MSG_HEARTBEAT_REPLY = 8,
    RAFT_MSG_COMMIT = 9, /* commit; has no reply */
    /* head of a snapshot stream: index, log_term, config; see "Snapshots" in raft.h */
    RAFT_MSG_SNAPSHOT = 10,
    RAFT_MSG_TIMEOUT_NOW = 11, /* start an election at once; epoch */
    /* Asks the leader for an up-to-date commit index. round: number of the request. index: the last
     * entry that the sender has applied; valid only with is_quiet, because older versions do not
     * send it. */
    RAFT_MSG_READ = 12,
    /* round of the request; index; is_refused: not possible now, ask again */
    RAFT_MSG_READ_REPLY = 13,
    /* the receiver is not a member of a committed configuration any more; index: of this
     * configuration */
    RAFT_MSG_REMOVED = 14,
};

struct raft_message {
    uint64_t to, from; /* replica ids */
    uint64_t term;
    uint64_t index, log_term;
    uint64_t commit;
    uint64_t round;
    uint64_t stamp; /* time of the leader in microseconds; only the leader uses the value */
    uint64_t epoch;
    uint64_t hint, hint_term;
    const struct raft_entry *entry; /* entry_count entries from index + 1 on */
    uint32_t entry_count;
    struct str config; /* raft_config_encode, for RAFT_MSG_SNAPSHOT */
    uint8_t type;      /* raft_message_type */
    bool is_refused;
    bool is_quiet;
    /* Of a HEARTBEAT_REPLY, set by the leader's host and not encoded: the heartbeat may have passed
     * appends on their way, so the reply proves no loss. */
    bool has_overtaken;
};

/* Appends the record to b. */
void raft_message_encode(const struct raft_message *m, struct buf *b);

enum raft_message_outcome {
    RAFT_MESSAGE_E_MALFORMED = 1, /* not a message, or of an unknown version */
    RAFT_MESSAGE_E_TOO_LONG,      /* more than RAFT_MESSAGE_ENTRY_MAX entries */
};

/* Memory for decoded entries, which mem_grow extends and the next message reuses. Keep one for each
 * event loop, and free it with mem_free(store->entry). Payloads and the configuration point into
 * the record. */
struct raft_message_store {
    struct raft_entry *entry;
    size_t cap;
};
must_use int raft_message_decode(struct str record, struct raft_message_store *store,
                                 struct raft_message *out);
