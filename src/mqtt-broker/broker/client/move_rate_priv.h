/* Decides how many clients per second a node sends to other nodes. It has no I/O.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdbool.h>

#include "base/usec.h"

#define BROKER_MOVE_RATE_STEP_USEC (250 * USEC_MSEC)
#define BROKER_MOVE_RATE_FIRST 200u /* one small core takes so many with TLS */
#define BROKER_MOVE_RATE_MIN 20u

/* How new clients fare at a node, or at several. */
struct broker_intake {
    uint64_t admitted_count; /* in the last second */
    bool is_congested;       /* they wait long at one of the nodes */
    bool is_incomplete;      /* a node has not told */
};

/* The rate for the next step. */
uint64_t broker_move_rate_next(uint64_t rate, const struct broker_intake *cluster);

/* False if the clients that are sent away at sent_per_sec hardly show at the other nodes, which usually
 * admit usual_count in a second. */
bool broker_move_rate_may_return(uint64_t sent_per_sec, uint64_t usual_count,
                                 const struct broker_intake *cluster);
