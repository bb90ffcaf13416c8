/* The messages that one loop sends to another node in one turn, until that node has confirmed them.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/peer/forward_priv.h"
#include "broker/peer/peer_priv.h"

struct broker_peer_message {
    const struct broker_forward_ops *ops; /* NULL: no publish waits for this message */
    union {
        void *arg;             /* with ops */
        uint64_t from_conn_id; /* without; 0: no client has published it */
    };
    uint32_t at, len; /* of its record in broker_peer_batch.bytes */
    bool is_report;   /* of missed messages; nobody has published it */
};

struct broker_peer_batch {
    struct list link;
    struct broker_forward *to; /* NULL: the loop has ended */
    uint64_t number;
    usec_t first_sent_at;
    bool awaits_reply;
    bool wants_reply; /* although no publish waits for it */
    struct buf bytes; /* a header, and one record for each message */
    size_t header_len;
    struct broker_peer_message *message;
    size_t message_count, message_cap;
    size_t awaited_count, awaited_bytes; /* of the messages with ops */
};

struct broker_peer_batch *broker_peer_batch_new(struct broker_forward *to) must_use;
void broker_peer_batch_free(struct broker_peer_batch *b);

/* Writes the header, or replaces it. */
void broker_peer_batch_set_header(struct broker_peer_batch *b, const struct broker_peer_header *h);

/* Appends a record, and notes `message` with its position. */
void broker_peer_batch_add(struct broker_peer_batch *b, const struct broker_peer_record *r,
                           const struct broker_peer_message *message);

/* Removes the chosen messages with their records, and notes them in `removed`. */
typedef bool broker_peer_batch_filter(const struct broker_peer_message *m, void *arg);
void broker_peer_batch_remove(struct broker_peer_batch *b, broker_peer_batch_filter *is_chosen,
                              void *arg, struct broker_peer_batch *removed);

/* No publish waits for the messages any longer. They stay in the batch, and are noted in `released`. */
void broker_peer_batch_release(struct broker_peer_batch *b, struct broker_peer_batch *released);

/* Passes the result to the publishes that wait, and frees the batch. */
void broker_peer_batch_end(struct broker_peer_batch *b, enum broker_result result);
