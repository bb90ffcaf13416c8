/* Decides how many clients per second a node sends to other nodes. It has no I/O.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/client/state_priv.h"

#define BROKER_MOVE_RATE_STEP_USEC (250 * USEC_MSEC)
#define BROKER_MOVE_RATE_FIRST 200u /* one small core takes so many with TLS */
#define BROKER_MOVE_RATE_MIN 20u

/* How new clients fare at a node, or at several. */
struct broker_intake {
    uint64_t admitted_count; /* in the last second */
    bool is_congested;       /* they wait long at one of the nodes */
    bool is_incomplete;      /* a node has not told, as an older version does not */
};

void broker_move_rate_step(struct broker_move_rate *rate, const struct broker_intake *cluster);
