/* The queues of shared subscriptions, for the other files of this directory.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "dist/index.h"
#include "inbox/inbox.h"
#include "stores/group.h"

/* Passes an effect for a member of this loop to the broker. */
void stores_group_receive(struct stores_client *c, const struct inbox_effect *e);

struct stores_lease stores_group_lease(const struct inbox_lease_info *info, struct str message,
                                       uint64_t hlc);
