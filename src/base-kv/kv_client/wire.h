/* Format of the requests to ranges and of their replies.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Decoded strings are views into the input. */
#pragma once

#include "base/outcome.h"
#include "base/uuid.h"
#include "kv_client/client.h"
#include "range/descriptor.h"
#include "range/range.h"

enum kv_wire_outcome {
    KV_WIRE_E_BAD = 1,
};

#define KV_WIRE_LAG_USEC_MAX USEC_SEC

/* A replica's answer to a request: an outcome up to E_STOPPED. */
struct kv_wire_answer {
    enum outcome status;
    struct uuid leader; /* with E_NO_LEADER; zero: unknown */
    uint64_t term;
    uint32_t refused_bytes; /* as in struct kv_reply */
    usec_t lag;             /* of a batch: how long its rows wait for the engines */
};

/* --- requests of CLUSTER_SERVICE_KV */

enum kv_wire_request_kind {
    KV_WIRE_PROPOSE = 1,
    KV_WIRE_QUERY = 2,
    KV_WIRE_COMMAND = 3,
};

/* Position of a batch in its sender's order: see sequence.c. */
struct kv_sequence {
    uint64_t sender; /* 0: the batch has no order */
    uint64_t id;     /* of the sequence; the sender starts a new one after a failure */
    uint64_t number; /* of the batch in this sequence, from 0 */
    uint64_t term;   /* of the leader that it was sent to; 0: from a version that does not tell */
};

struct kv_wire_propose {
    uint64_t store, tag;
    uint32_t boundary;
    uint32_t count;
    struct kv_sequence sequence;
    bool is_saturated; /* as in struct kv_batch */
    uint64_t patience; /* the same; older versions neither send nor read it */
    struct str data;   /* count fields in the format of range_command_add */
};
/* Appends everything except data, which follows at the end with tail_len further bytes. */
void kv_client_wire_propose_begin(const struct kv_wire_propose *p, size_t tail_len,
                                  struct buf *out);

struct kv_wire_query {
    uint64_t store, tag;
    bool is_stale;
    struct str key, request;
    struct kv_query_size size;
    bool is_for_replica; /* KV_READ_REPLICA; in older versions, only a leader answers it */
};
void kv_client_wire_query_encode(const struct kv_wire_query *q, struct buf *out);

struct kv_wire_command {
    uint64_t store, tag;
    uint8_t kind; /* kv_command_kind */
    uint64_t version;
    struct uuid node[RANGE_MEMBER_MAX];
    unsigned node_count, voter_count;
    struct str key;
};
void kv_client_wire_command_encode(const struct kv_wire_command *c, struct buf *out);

struct kv_wire_request {
    enum kv_wire_request_kind kind;
    union {
        struct kv_wire_propose propose;
        struct kv_wire_query query;
        struct kv_wire_command command;
    };
};
must_use int kv_client_wire_request_decode(struct str s, struct kv_wire_request *out);

/* Counts the commands in data, which has the format of range_command_add. UINT32_MAX: the data is
 * invalid. */
uint32_t kv_client_wire_count_commands(struct str data);

struct kv_wire_reply {
    struct kv_wire_answer answer;
    struct str bytes; /* PROPOSE: varint length and bytes for each command; QUERY: the reply */
    struct str end;   /* QUERY: end key of the range */
    bool is_last;
};
void kv_client_wire_reply_encode(const struct kv_wire_reply *r, struct buf *out);
must_use int kv_client_wire_reply_decode(struct str s, struct kv_wire_reply *out);
/* True if the range that answered a QUERY can contain this key. A caller that reads range after
 * range continues at the end key. Without this check, a wrong end key could cause an endless
 * loop. */
bool kv_client_wire_reply_covers_key(const struct kv_wire_reply *r, struct str key);
