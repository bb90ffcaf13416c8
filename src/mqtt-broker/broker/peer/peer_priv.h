/* The format of message batches between nodes, and the receiver of such batches.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"
#include "codec/cursor.h"

void broker_peer_init(struct broker_loop *l);
/* Begins to receive batches if there is a cluster. */
void broker_peer_start(struct broker_loop *l);
void broker_peer_deinit(struct broker_loop *l);

/* The tenant name of a record that reports: this process has missed messages. The payload is the age
 * of the last such message (64 bit, microseconds), and qos is an enum broker_missed. */
#define BROKER_PEER_MISSED STR("\1missed")

/* The tenant name of a record that comes alone and asks whether the subscribers of its topic have
 * room. The payload is the real tenant, and flags is 1 in a repeated question. */
#define BROKER_PEER_ROOM STR("\1room")

/* The reply to a batch from a node that has a subscriber with a backlog. Other replies are empty. */
#define BROKER_PEER_REPLY_BACKLOG STR("\1")

/* A flag of a record without conn_id: the reply waits until all loops have delivered the batch. */
#define BROKER_PEER_IS_WILL 0x80

/* The header of a batch. Its length does not depend on its values. */
struct broker_peer_header {
    uint64_t epoch;    /* of the sending process */
    uint64_t to_epoch; /* of the process that the batch is for */
    uint32_t loop;
    uint64_t number; /* of the batch, from 1 */
    /* the sender's first batch without an answer; earlier batches will not be repeated */
    uint64_t first;
};
void broker_peer_header_put(struct buf *b, const struct broker_peer_header *h);

struct broker_peer_record {
    struct str tenant;
    uint64_t conn_id; /* 0: the live subscribers of its topic */
    uint32_t sub_id;
    uint8_t qos, flags; /* with conn_id: of the subscription */
    const struct codec_msg *msg;
};
void broker_peer_record_put(struct buf *b, const struct broker_peer_record *r);
/* Reads the next record. The views point into the batch, and out->msg is out_msg. Returns false
 * when the rest of the batch is damaged. */
must_use bool broker_peer_record_next(struct codec_cursor *c, struct broker_peer_record *out,
                                      struct codec_msg *out_msg);
