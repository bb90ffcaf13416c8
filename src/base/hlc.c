/* Hybrid logical clock.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariant: `last` only grows, even when the time goes back. */
#include "base/hlc.h"

uint64_t hlc_now(struct hlc *c, usec_t time)
{
    uint64_t physical = hlc_of_ms(time / USEC_MSEC);
    c->last = physical > c->last ? physical : c->last + 1;
    return c->last;
}

void hlc_update(struct hlc *c, usec_t time, uint64_t other)
{
    if (other > c->last && hlc_ms(other) <= (time + HLC_AHEAD_MAX) / USEC_MSEC)
        c->last = other;
}
