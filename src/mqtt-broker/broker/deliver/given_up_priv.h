/* Finds the message at which a client keeps ending its connections.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* The inbox has been attached. */
void broker_given_up_begin(struct broker_conn *c, const struct stores_attached *a);

/* The connection ends, and this is its stream. */
void broker_given_up_note_stream(struct broker_conn *c, const struct net_stream *s);

/* The connection has ended, and its last commit follows. */
void broker_given_up_note_end(struct broker_conn *c, enum session_end_cause cause);
