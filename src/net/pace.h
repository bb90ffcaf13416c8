/* Pacing: a loop with many quiet clients reads their input in ticks.
 * SPDX-License-Identifier: Apache-2.0
 *
 * For a small message, the wake-ups, writes between nodes and syncs that it causes cost more than
 * the message itself.  The messages of one tick share them.  Only the input of quiet streams waits
 * (net_stream_limits.may_pace), and only while it arrives more often than the ticks.  Everything
 * else, such as a client that waits for each answer, is read at once.
 *
 * The ticks of all loops and nodes coincide as far as their wall clocks agree.  Nothing but the
 * size of batches depends on that. */
#pragma once

#include "net/loop.h"

#define NET_PACE_TICK_USEC ((usec_t)2500)
/* The work that a tick causes on other loops and nodes arrives within this time. */
#define NET_PACE_GATHER_USEC 500

bool net_pace_has_ticks(const struct net_loop *l);

/* Both functions return false if there is nothing to wait for.  The caller then does the work at
 * once.  net_defer_del cancels the work.  Do not pass the same d to net_loop_defer. */

/* Runs d in the turn of the next tick, after its input.  False without ticks, and in the turn of a
 * tick. */
must_use bool net_pace_defer_to_tick(struct net_loop *l, struct net_defer *d);

/* Runs d NET_PACE_GATHER_USEC after the last tick.  False if that time has passed. */
must_use bool net_pace_defer_gathering(struct net_loop *l, struct net_defer *d);
