/* A command or query for a table.
 *
 * The structure is the first member of the request that waits for it. Requests that may have been
 * lost are repeated until the deadline if that is safe. end() is called exactly once and frees the
 * structure.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/shared_buf.h"
#include "base/buf.h"
#include "kv/kv.h"
#include "net/loop.h"
#include "stores/core/table_priv.h"
#include "stores/stores.h"

struct stores_op {
    struct stores_client *client;
    enum stores_table table;
    bool is_query;
    enum kv_read read;     /* queries */
    bool is_expendable;    /* as in struct kv_proposal */
    bool is_at_most_once;  /* commands: do not repeat them if they may have been executed */
    usec_t deadline;       /* 0: the default timeout from now */
    usec_t grace;          /* kv_proposal.grace; set with the default timeout */
    bool is_will;          /* no grace, as the next connection of its client waits only so long */
    uint64_t cancel_group; /* commands: kv_proposal.cancel_group */
    uint64_t local_term;   /* commands: kv_proposal.local_term */
    usec_t patience;       /* commands: kv_proposal.patience */
    struct kv_query_size size;        /* queries: of the reply */
    struct buf key;                   /* selects the range */
    struct buf last_key;              /* commands: kv_proposal.last */
    struct buf bytes;                 /* the command or request */
    struct shared_buf *large_command; /* not NULL: it has taken the place of `bytes` */
    struct net_timer resend_timer;
    struct list retrying; /* in stores_client.retrying or .postponed while it waits there */
    void (*resume)(struct stores_op *op); /* of stores_op_postpone */
    void (*end)(struct stores_op *op, enum outcome outcome, const struct kv_reply *reply);
};

static inline struct str stores_op_bytes(const struct stores_op *op)
{
    return op->large_command != NULL ? shared_buf_str(op->large_command) : buf_str(&op->bytes);
}

/* Allocates `size` bytes that begin with a struct stores_op. */
void *stores_op_new(struct stores_client *c, enum stores_table table, size_t size,
                    void (*end)(struct stores_op *op, enum outcome outcome,
                                const struct kv_reply *reply)) must_use;

/* The same for a struct that is allocated already, such as one from STR_PACK. Returns op. */
void *stores_op_init(struct stores_client *c, enum stores_table table, struct stores_op *op,
                     void (*end)(struct stores_op *op, enum outcome outcome,
                                 const struct kv_reply *reply)) must_use;

/* Sends the request, also repeatedly. Key and bytes must be set. */
void stores_op_send(struct stores_op *op);

/* True if the time for the request is over. */
bool stores_op_is_overdue(const struct stores_op *op);

/* Sends the request again after a pause, as a missing leader is reported at once. Ends it with
 * E_UNAVAILABLE if its deadline has passed. */
void stores_op_send_again(struct stores_op *op);

/* Repeats a request every second without a deadline, for commands that must be executed even if
 * there is no leader for long. Call it only from end(). Returns false if the process is stopping;
 * then free the request. */
must_use bool stores_op_retry_forever(struct stores_op *op);

/* If this turn of the loop is long already, returns true and calls resume in a later one. */
must_use bool stores_op_postpone(struct stores_op *op, void (*resume)(struct stores_op *op));
/* Resumes all postponed requests, and postpones no further ones. Call it while the tables still exist. */
void stores_ops_end_postponing(struct stores_client *c);

void stores_ops_init(struct stores_client *c);
/* Ends the requests that wait to be repeated. */
void stores_ops_stop(struct stores_client *c);

/* Sets the key to the start of the next range. Returns false if the range that answered is the
 * last one before the key `to`. */
bool stores_op_next_range(struct stores_op *op, const struct kv_reply *kv, const struct buf *to);

/* Frees the request and what it contains. */
void stores_op_free(struct stores_op *op);
