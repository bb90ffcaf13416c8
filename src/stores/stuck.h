/* Finds the messages that the members of shared subscriptions do not finish, for an alarm.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "stores/stores.h"

/* Appends a line for each such subscription that this node has led some seconds ago. Thread: loop 0. */
void stores_stuck_describe(const struct stores *s, struct buf *out);
