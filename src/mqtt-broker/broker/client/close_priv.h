/* The end of a connection.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Reports the end, takes the connection out of all parts, and closes its stream. */
void broker_close_conn(struct broker_conn *c, const struct session_end *end);

void broker_close_free(struct broker_conn *c);

/* When the node stops: frees the connection although it has a stream or requests. */
void broker_close_force_free(struct broker_conn *c);
