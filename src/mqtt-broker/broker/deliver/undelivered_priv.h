/* Returns the messages of QoS 0 that a connection has not sent to the queue of its persistent session.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* SESSION_FX_UNDELIVERED. */
void broker_undelivered_keep(struct broker_conn *c, const struct session_undelivered *u);

/* The connection has ended, but cannot detach yet. So its inbox goes on pushing messages to it. */
void broker_undelivered_await_pushes(struct broker_conn *c);
void broker_undelivered_keep_pushed(struct broker_loop *l, uint64_t conn_id,
                                    const struct stores_delivery *d, size_t count);

/* Call it right behind the detach. has_lost_session: another connection may have got later messages, so these
 * are dropped. */
void broker_undelivered_return(struct broker_conn *c, bool has_lost_session);

/* The connection is freed. */
void broker_undelivered_free(struct broker_conn *c);
