/* Faults that a simulator plants to prove that it would find them.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Only objects compiled with -DRAFT_CANARY (for build/sim/raft_canary) evaluate them. In the
 * product every call is the constant false. Each fault has occurred in a real database. */
#pragma once

#include "base/must.h"

enum raft_canary_fault {
    RAFT_CANARY_NONE,
    /* a follower treats its whole log as committed while a part is not durable */
    RAFT_CANARY_OVER_COMMIT,
    RAFT_CANARY_TRUNCATE,        /* every append truncates the log after its last entry */
    RAFT_CANARY_DOUBLE_VOTE,     /* a candidate does not store its own vote */
    RAFT_CANARY_ACK_UNFLUSHED,   /* an acknowledgement does not wait for the disk */
    RAFT_CANARY_NOT_ACK_CLOCKED, /* an acknowledgement does not trigger further appends */
    RAFT_CANARY_LYING_DISK,      /* the host reports a write as durable too early */
    RAFT_CANARY_LEASE, /* a leader answers reads by a lease, which an early election breaks */
    RAFT_CANARY_COUNT,
};

#ifdef RAFT_CANARY
bool raft_canary(enum raft_canary_fault f);
#else
#define raft_canary(f) false
#endif
