/* Asks the leader of the routes about the subscribers of one group.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "dist/summary.h"
#include "stores/stores.h"

/* The summary is valid during the call, and empty unless the outcome is OUTCOME_OK. */
typedef void stores_summary_cb(void *arg, enum outcome outcome, const struct dist_summary *summary);

/* The answer covers every route that was confirmed before the call. It may lack the persistent member
 * unless that is wanted. Copies the group. */
void stores_summary_read(struct stores_client *c, const struct dist_route *group, bool wants_member,
                         stores_summary_cb *cb, void *arg);
