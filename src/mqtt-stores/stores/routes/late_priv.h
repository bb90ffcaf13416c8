/* Takes back the route of a persistent session that was added too late.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/routes/route_priv.h"

/* Call it when the addition of the route has ended. Removes the route again unless its session still has the
 * subscription. filter: as the inbox stores it. Copies both. */
void stores_late_route_check(struct stores_client *c, const struct dist_route *route,
                             struct str filter);

/* Adds the route, and then checks it in this way. */
void stores_late_route_add(struct stores_client *c, const struct dist_route *route,
                           struct str filter);
