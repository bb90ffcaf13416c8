/* Tells clients that keep memory from those that use it, by comparing the rankings of a tenant.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/admit/ranking_priv.h"

/* Takes note of the progress of the clients in a complete ranking of t. */
void broker_stall_observe(struct broker_tenant *t, const struct broker_ranking *r, usec_t now);

/* Tells whether a client of the last ranking has made next to no progress for some seconds. */
bool broker_stall_is_stalled(const struct broker_tenant *t, uint64_t conn_id, usec_t now);

/* Forgets all clients of t. Call it when the rankings end. */
void broker_stall_forget(struct broker_tenant *t);
