/* The description of a replica and its range that all nodes receive.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Descriptors are distributed by gossip, so they may be out of date. Routers, balancers and status
 * pages read them, but Raft and the versions decide whether a resulting command is valid. Only the
 * descriptor of a leader lists members. */
#pragma once

#include "base/uuid.h"
#include "range/bounds.h"

#define RANGE_MEMBER_MAX 16

/* The load of a range counts operations: each command, each row that it writes or deletes, and each
 * KiB of these rows. */
#define RANGE_LOAD_MIN 1000

enum range_replica_role {
    RANGE_ROLE_NONE = 0,
    RANGE_ROLE_LEARNER = 1,
    RANGE_ROLE_FOLLOWER = 2,
    RANGE_ROLE_CANDIDATE = 3,
    RANGE_ROLE_LEADER = 4,
};

/* The rows of a replica, from the best to the worst. These numbers are used on the wire. */
enum range_rows {
    RANGE_ROWS_INTACT,
    RANGE_ROWS_SUSPECT, /* its store has damage at an unknown place */
    RANGE_ROWS_HOLED,   /* some cannot be read, but the replica works */
    RANGE_ROWS_STOPPED, /* it applies no entries */
    RANGE_ROWS_NONE,
};

struct range_member {
    struct uuid node;
    uint64_t replica;
    uint64_t lag;       /* number of entries that the member lacks */
    uint64_t silent_ms; /* time since the last message from the member */
    bool is_voter, is_learner, is_next_voter,
        is_next_learner; /* the last two are set only in a joint configuration */
    bool is_current;     /* the member gets appends, neither probes nor a snapshot */
    bool is_missing;     /* its node answers that it does not have this replica */
};

struct range_descriptor {
    struct range_id id;
    struct range_version version;
    struct range_bounds bounds; /* the keys are borrowed */
    uint64_t replica;
    enum range_replica_role role;
    struct uuid leader; /* zero: unknown */
    uint64_t term;
    uint64_t commit, applied;
    uint64_t bytes, log_bytes;
    uint64_t common_bytes;     /* the part of `bytes` in common rows (machine.h); 0 before 0.3.0 */
    uint64_t new_common_bytes; /* written since `bytes` was measured; some may be deleted again */
    uint32_t rate;             /* commands per second, averaged over a short time */
    uint64_t load;             /* lasting operations per second; 0: below RANGE_LOAD_MIN */
    bool is_load_indivisible;  /* no split would give both halves a part of it */
    bool is_idle;              /* it has long been small and without load */
    /* Known only to the node itself, not distributed: the largest number of receivers of one filter
     * at the last check; whether the range can be split next to this filter, and near the middle of
     * its bytes; whether the leader knows where to divide the load. */
    uint64_t fanout;
    bool has_hotspot, has_middle, can_share_load;
    uint64_t middle_skew; /* also local: the bytes by which the halves at the middle differ */
    bool is_ready;        /* the state machine is loaded */
    bool is_joint;
    bool can_refill; /* always set: without it, a damaged replica of 0.3.0 deletes itself */
    enum range_rows rows;
    struct range_member member[RANGE_MEMBER_MAX];
    unsigned member_count;
};

/* The bytes that a split divides. */
static inline uint64_t range_divisible_bytes(const struct range_descriptor *d)
{
    return usec_until(d->common_bytes, d->bytes);
}

/* The bytes that a split copies, at most. */
static inline uint64_t range_copied_bytes(const struct range_descriptor *d)
{
    return d->common_bytes + d->new_common_bytes;
}

void range_descriptor_encode(const struct range_descriptor *d, struct buf *out);

enum range_descriptor_outcome {
    RANGE_DESCRIPTOR_E_BAD = 1,
};
/* Decodes a descriptor; *out points into the record. */
must_use int range_descriptor_decode(struct str record, struct range_descriptor *out);

/* The id of a range that RangeSplitBalancer has split off has a mark, which every version keeps. Splits of
 * operators and plugins are never undone by default. */
static inline uint64_t range_id_mark_automatic(uint64_t id)
{
    return (id & ~UINT64_C(0xffff000000)) | UINT64_C(0xa070000000);
}

static inline bool range_id_is_automatic(struct range_id id)
{
    return id.id == range_id_mark_automatic(id.id);
}

/* The key of a descriptor within a store: epoch and id in hexadecimal. */
#define RANGE_ID_TEXT 34 /* 16 + '-' + 16 and NUL */
void range_id_format(struct range_id id, char out[RANGE_ID_TEXT]);
bool range_id_parse(struct str s, struct range_id *out);
