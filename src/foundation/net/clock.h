/* The only functions that read a clock.  SPDX-License-Identifier: Apache-2.0
 *
 * Within a turn of a loop use net_loop_now and net_loop_time.  These functions are for threads
 * without a loop, for measurements, and for times that people read. */
#pragma once

#include "base/usec.h"

/* CLOCK_BOOTTIME.  This clock cannot be set.  It also runs while the machine is suspended, so that
 * a leader that was suspended knows that its lease has expired.  Any thread. */
usec_t net_clock_now(void);

/* CLOCK_REALTIME since 1970.  An administrator can set this clock at any time, and each node has
 * its own: use it only for people, certificates and files.  cluster/README.md lists its users.
 * Any thread. */
usec_t net_clock_wall(void);

/* Processor time that this process has used.  Any thread. */
usec_t net_clock_cpu(void);

/* A monotonic clock that advances in steps of some milliseconds, and is cheap enough to be read for
 * each packet.  Any thread. */
usec_t net_clock_coarse(void);
