/* Finds the messages that the members of shared subscriptions do not finish, for an alarm.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "net/loop.h"
#include "stores/stuck.h"

struct stores_stuck {
    struct net_timer timer;
    bool has_found;
    struct str_owned lines; /* belongs to loop 0 */
};

void stores_stuck_init(struct stores_client *c);
void stores_stuck_deinit(struct stores_client *c);
