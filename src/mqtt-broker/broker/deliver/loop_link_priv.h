/* Sends messages from one loop to the other loops of the node.
 *
 * During a turn, messages are appended to one batch per target loop. The batch is handed over at
 * the end of the turn. A message of ordinary size is copied into the batch without an allocation. A
 * large message is passed by reference.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/capacity.h"
#include "broker/core/loop_priv.h"

/* Bytes that may be on their way to one loop. Above this limit, messages that have passed no gate are
 * refused, and other nodes send theirs again. */
#define BROKER_LOOP_LINK_BYTES_MAX capacity("budget of a link between loops", 8 << 20, 64)

void broker_loop_link_init(struct broker_loop *l, broker_loop_link_receive *receive);
void broker_loop_link_deinit(struct broker_loop *l);

/* A message for the live subscribers of its topic on loop `to` (conn_id 0), or for one session
 * there. from_conn_id is the publisher. qos and flags are those of the one session. */
struct broker_loop_link_send {
    struct broker_tenant *tenant;
    const struct codec_msg *msg;
    uint64_t from_conn_id;
    uint64_t conn_id;
    uint32_t sub_id;
    uint8_t qos;
    uint8_t flags; /* enum broker_target_flag */
    bool is_retained;
};
void broker_loop_link_put(struct broker_loop *l, unsigned to,
                          const struct broker_loop_link_send *send);

/* Tells whether too many bytes are on their way from l to any loop, or to one. */
bool broker_loop_link_is_full(const struct broker_loop *l);
bool broker_loop_link_is_full_for(const struct broker_loop *l, unsigned to);

/* Tells whether another loop is behind with the messages of l. Any thread. */
bool broker_loop_link_is_congested(const struct broker_loop *l);

/* Tells whether so much is on its way to loop `to` that the publisher should send no more messages like m.
 * c: its connection, or NULL. */
bool broker_loop_link_is_behind(const struct broker_loop *l, unsigned to,
                                const struct broker_conn *c, const struct codec_msg *m);

/* Tells whether l has sent itself messages for a later turn that are not delivered yet. */
bool broker_loop_link_has_own(const struct broker_loop *l);
/* Tells whether it has such messages, or another loop is far behind with those of l. */
bool broker_loop_link_is_busy(const struct broker_loop *l);

/* Tells whether any message of l is on its way. */
bool broker_loop_link_has_pending(const struct broker_loop *l);

/* Hands the batches over at the end of the turn. */
void broker_loop_link_flush(struct broker_loop *l);

typedef void broker_loop_link_done(struct broker_loop *l, void *arg);

/* Calls done on l, possibly at once, when the other loops have delivered all messages of l. A loop
 * reads its sockets first, so a later message from there can overtake them until then. */
void broker_loop_link_await(struct broker_loop *l, broker_loop_link_done *done, void *arg);

/* The same for the messages that are on their way to l. */
void broker_loop_link_await_incoming(struct broker_loop *l, broker_loop_link_done *done, void *arg);
