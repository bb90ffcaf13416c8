/* Runs two event loops on the thread of a test.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "net/loop.h"

/* Runs one turn of each loop. The first one may sleep now and then, so that a test that waits for a
 * timer does not keep a processor busy. */
static inline void two_loops_turn(struct net_loop *const loop[2])
{
    static unsigned turns;
    net_loop_turn(loop[0], ++turns % 16 == 0 ? USEC_MSEC : 0);
    net_loop_turn(loop[1], 0);
}
