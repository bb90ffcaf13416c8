/* Delivers messages to the connected sessions of one loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/clients.h"
#include "broker/core/conn_priv.h"
#include "broker/deliver/loop_link_priv.h"
#include "broker/route/target_priv.h"

/* Delivers to all live subscribers on this loop. */
void broker_deliver_local(struct broker_loop *l, const struct broker_targets *t,
                          const struct codec_msg *msg);

/* Does what session_deliver does, with metrics and timers. */
int broker_deliver_to(struct broker_conn *to, const struct session_delivery *d);

/* Delivers to one session of this loop: a member of a shared subscription, or the receiver of a
 * retained message. *send has the subscription. Returns false when the session has ended. */
bool broker_deliver_one(struct broker_loop *l, const struct broker_loop_link_send *send);

/* Delivers a message of another loop. */
void broker_deliver_from_loop(struct broker_loop *l, const struct broker_loop_link_send *send);

/* Adds the counts of a session to the metrics of its tenant. */
void broker_deliver_flush_counts(struct broker_conn *to, struct session_out *out);

/* Call it when the session may have sent queued messages. Ends the
 * stalled state when the queue is empty. */
void broker_deliver_update_backpressure(struct broker_conn *to);

/* Tells whether a session of this node has queued messages. Any thread. */
bool broker_deliver_is_stalled(const struct broker *b, uint64_t conn_id);

/* Delivers a message from another node to the live subscribers on all loops of this node. It does
 * not store the message. is_put_off: those of this loop get it in a later turn too. */
void broker_deliver_live(struct broker_loop *l, struct broker_tenant *tenant,
                         const struct codec_msg *msg, bool is_put_off);

void broker_deliver_init(struct broker_loop *l);
void broker_deliver_deinit(struct broker_loop *l);

void broker_deliver_conn_init(struct broker_conn *c);
void broker_deliver_conn_deinit(struct broker_conn *c);

/* Sets the fields about deliveries. */
void broker_deliver_describe(const struct broker_conn *c, struct broker_client_info *out);

/* Counts a message that is dropped because the client may not read it. */
void broker_deliver_record_denied(struct broker_conn *c, bool is_qos0);
