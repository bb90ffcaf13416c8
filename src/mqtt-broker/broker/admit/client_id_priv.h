/* Ties the client identifier to the user, as the settings of the tenant demand.
 *
 * A client chooses its identifier freely. Without a tie, it can take the session and the topics of another one.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* For a client that has logged in. Appends the identifier that takes the place of the one that it has sent, if
 * any. assigned: a random one, if it has sent none. Returns 0, or the reason code that refuses the client,
 * and then a text. */
must_use uint8_t broker_client_id_tie(const struct broker_conn *c, struct str sent,
                                      struct str assigned, struct buf *out_id,
                                      const char **out_why);
