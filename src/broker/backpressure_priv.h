/* Lets publishers of QoS 1 and 2 wait for connected clean sessions on any loop and node.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/conn_priv.h"

struct cluster_request;

/* ---- subscribers ---- */

/* Call it when the queue of c has changed, or c has ended. */
void broker_backpressure_update(struct broker_conn *c);

/* Tells whether publishers of other nodes should ask before they send more to this loop. */
bool broker_backpressure_has_backlog(const struct broker_loop *l);

/* Answers rq when all loops have checked their subscribers of the topic. is_repeated: the publisher
 * waits already. */
void broker_backpressure_serve(struct broker_loop *l, struct cluster_request *rq,
                               struct broker_tenant *tenant, struct str topic, bool is_repeated);

/* ---- publishers ---- */

/* c has published msg with QoS 1 or 2 to the targets t. */
void broker_backpressure_published(struct broker_conn *c, const struct broker_targets *t,
                                   const struct codec_msg *msg);

/* Tells whether the next PUBLISH of c must stay unread. Call it if c->backpressure is set. */
bool broker_backpressure_must_wait(const struct broker_conn *c);

/* Call it when the connection is freed. */
void broker_backpressure_drop(struct broker_conn *c);
