/* Processes a CONNECT from its login to its CONNACK: the claim of the client identifier, the inbox.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Carry out the effects SESSION_FX_ATTACH and SESSION_FX_CONNECTED. */
void broker_connect_attach(struct broker_conn *c, const struct session_attach *a);
void broker_connect_connected(struct broker_conn *c, bool is_session_present);

/* The connection has ended. It gives up its inbox and its client identifier, in this order: now, or with
 * broker_connect_detach after its last packet in progress. */
void broker_connect_end(struct broker_conn *c, const struct session_end *end);
void broker_connect_detach(struct broker_conn *c);

/* The next connection of the client waits for this one, which has ended. */
void broker_connect_hurry_detach(struct broker_loop *l, uint64_t conn_id);
