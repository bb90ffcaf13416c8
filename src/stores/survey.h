/* Finds the queues that need an operator, for alarms.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "stores/stores.h"

enum stores_finding {
    STORES_STUCK_IN_SHARE, /* a message that the members do not finish */
    STORES_STUCK_IN_NAMED,
    STORES_FILLING,
    STORES_FULL,
    STORES_WITHOUT_CONNECTOR,
    STORES_FINDING_COUNT,
};

/* Appends a line for each such queue that this node has led some seconds ago. Thread: loop 0. */
void stores_survey_describe(const struct stores *s, enum stores_finding which, struct buf *out);
