/* The time and the sockets of sim/system/system.h, on the real machine.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <netinet/in.h>

#include "sim/system/system.h"

/* `to` of sys_socket_connect is an index into `nodes`. `before_events` runs before each event, and
 * after each wait. */
void real_system_init(const struct sockaddr_in *nodes, void (*before_events)(void));
