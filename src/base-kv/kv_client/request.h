/* What the replica of a range receives: batches of proposals, and requests (queries and commands).
 * SPDX-License-Identifier: Apache-2.0
 *
 * Both come from a client of this node or from another node. The replica keeps one until it has
 * filled in the answer, and then calls kv_batch_done or kv_request_done once, on any loop. This
 * returns it to its sender. */
#pragma once

#include "base/list.h"
#include "kv_client/client.h"
#include "kv_client/wire.h"

struct net_loop;

/* Commands for one range that were proposed in one loop turn, or came in one message. */
struct kv_batch {
    struct list link;  /* free for the replica */
    uint64_t tag;      /* of the range */
    uint32_t boundary; /* boundary version of the range when the batch was sent */
    struct kv_sequence sequence;
    usec_t patience;   /* the least kv_proposal.patience of its commands */
    bool is_saturated; /* its sender holds further commands back */
    /* The commands as fields of a write batch (range_command_add). Valid until the replica has
     * taken the batch, as it copies them into its log entry. */
    struct str data;
    struct str data_tail; /* further bytes of them: a large last command */
    uint32_t count;
    uint32_t first; /* free for the replica: index of the first command in its log entry */
    struct kv_wire_answer answer;
    struct buf reply; /* if OK, for each command: varint length and bytes */
    void (*done)(struct kv_batch *b, struct net_loop *here);
};

/* A query, or a command of an operator or balancer. */
struct kv_request {
    struct list link; /* free for the replica */
    uint64_t tag;     /* of the range */
    bool is_command;
    struct kv_wire_command command; /* if is_command */
    enum kv_read read;              /* this field and the following three: queries */
    struct kv_query_size size;
    struct buf key, query;
    struct kv_wire_answer answer;
    struct buf reply;
    struct buf range_end; /* end of the range that answered */
    bool is_last;         /* it is the last range */
    void (*done)(struct kv_request *a, struct net_loop *here);
};

static inline void kv_batch_done(struct net_loop *here, struct kv_batch *b, enum outcome status)
{
    b->answer.status = status;
    list_del(&b->link);
    b->done(b, here);
}

static inline void kv_request_done(struct net_loop *here, struct kv_request *req,
                                   enum outcome status)
{
    req->answer.status = status;
    list_del(&req->link);
    req->done(req, here);
}
