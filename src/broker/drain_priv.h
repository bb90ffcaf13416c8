/* The part of draining that other files of this directory use.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/conn_priv.h"
#include "broker/redirect_priv.h"

/* The reason code and texts for a client of a draining node. `reference` has room for the server
 * reference. */
struct session_refused broker_drain_refusal(struct broker_conn *c,
                                            char reference[BROKER_REFERENCE_MAX]);

/* Decides about a CONNECT. Returns true and the answer in *out when it is refused. */
bool broker_drain_refuses(struct broker_conn *c, struct session_refused *out,
                          char reference[BROKER_REFERENCE_MAX]);

void broker_drain_tick(void *arg, usec_t now);
