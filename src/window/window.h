/* How many unacknowledged messages a consumer may have.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdbool.h>

#include "base/usec.h"

#define WINDOW_START 12u /* above the minimum */
#define WINDOW_IDLE_USEC (10 * USEC_SEC)

/* The maximum wins. */
struct window_limits {
    uint32_t min, max;
};

struct window {
    uint32_t extra;             /* the size above the minimum */
    uint16_t acks, acks_before; /* in this period and in the previous one */
    usec_t period_end;
    /* One round trip is measured at a time. */
    usec_t probe_at, shortest_rtt;
    uint16_t probe_count, probe_left; /* unacknowledged at probe_at; those of them that still are */
    uint16_t pipe;
};

void window_init(struct window *w);

static inline uint32_t window_size(const struct window *w, struct window_limits limits)
{
    return limits.min + w->extra < limits.max ? limits.min + w->extra : limits.max;
}

/* The consumer has no unacknowledged message. */
void window_rest(struct window *w, usec_t now);
/* It has got a message, and now has `count` unacknowledged ones. */
void window_sent(struct window *w, uint32_t count, usec_t now);
void window_acked(struct window *w, usec_t now);
/* Doubles the size until the next acknowledgement, as the consumer may wait for a larger batch. */
void window_widen(struct window *w, struct window_limits limits);
