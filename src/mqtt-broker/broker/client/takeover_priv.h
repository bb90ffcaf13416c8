/* Ends a connection whose client has connected again.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Ends it now, or when its last packets have been read. Until then, client.is_taken_over is set. */
void broker_takeover_begin(struct broker_conn *c);

/* Call it at c->ends_at. Returns false if the next connection waits no longer. */
bool broker_takeover_await_input(struct broker_conn *c);

/* Ends it now. */
void broker_takeover_end(struct broker_conn *c);

/* The callback of broker_loop.tick; arg is the loop. */
void broker_takeover_on_tick(void *arg);
