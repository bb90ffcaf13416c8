/* Adds the routes of all stored sessions again, after a salvage of the routes.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/stores.h"

/* For the sessions that this node leads, now or in the next minutes. Thread: any. */
void stores_reroute_request(struct stores *s);
