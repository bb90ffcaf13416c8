/* Paces the commands that move large wills or end large sessions.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/core/op_priv.h"

/* Belongs to a request for an attach, detach or delete, and begins as zeros. */
struct stores_heavy {
    struct list link; /* in stores_heavy_commands.waiting */
    struct stores_op *op;
    void (*resume)(struct stores_op *op);
    uint64_t work_bytes; /* while it waits, and until the answer to its next attempt */
};

void stores_heavy_init(struct stores_client *c);

/* Completes the command in op->bytes, and sends it. */
void stores_heavy_send(struct stores_heavy *h, struct stores_op *op);

/* Call it first for each answer. Returns true if the command has to wait. `resume` must then build it
 * again for stores_heavy_send, or call stores_heavy_end. */
must_use bool stores_heavy_wait(struct stores_heavy *h, enum outcome outcome,
                                const struct kv_reply *kv, void (*resume)(struct stores_op *op));

/* Gives the turn of a command that is not sent again to the next ones. */
void stores_heavy_end(struct stores_heavy *h);

/* Resumes as many as may be in progress. After stores_ops_end_postponing, that is all of them. */
void stores_heavy_continue(struct stores_client *c);
