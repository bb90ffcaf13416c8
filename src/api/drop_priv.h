/* The alarms about dropped messages.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/api_priv.h"

struct api_drops;

/* Asks all nodes.  `drops` is valid during the callback. */
void api_drop_alarms_read(struct api *api, void (*done)(void *arg, struct api_drops *drops),
                          void *arg);
/* Appends one JSON object for each alarm to a list without brackets. */
void api_drop_alarms_put(const struct api_drops *drops, struct buf *alarms);
