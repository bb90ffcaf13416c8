/* Ends the queues of shared subscriptions that have no subscribers.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "dist/index.h"
#include "stores/stores.h"

void stores_group_checks_init(struct stores_client *c);
void stores_group_checks_deinit(struct stores_client *c);

/* Ends the queue with this name if no session subscribes to it any more. */
void stores_group_end_if_unused(struct stores_client *c, struct str tenant, struct str group);
/* The same, and removes the routes of members whose sessions have ended. arg: the stores_client. */
void stores_group_check_idle(void *arg, struct str tenant, struct str group);
/* The same for the shared subscription of a route that was removed. */
void stores_group_route_removed(struct stores_client *c, const struct dist_route *r);
