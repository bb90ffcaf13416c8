/* Ports for the nodes of a test.  SPDX-License-Identifier: Apache-2.0
 *
 * A block is reserved by the name of a socket, like in tests/e2e/lib/ports.py, so that no two tests use
 * the same ports. All are below those that the kernel takes for outgoing connections. */
#pragma once

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/mem.h"

#define PORT_BLOCK_FIRST 10000
#define PORT_BLOCK_SIZE 250
#define PORT_BLOCKS 40

/* The first port of the block of this process and its children; the kernel frees it when they end. */
static inline uint16_t port_block(void)
{
    static uint16_t first_port;
    for (unsigned i = 0; i < PORT_BLOCKS && !first_port; i++) {
        unsigned port = PORT_BLOCK_FIRST + ((unsigned)getpid() + i) % PORT_BLOCKS * PORT_BLOCK_SIZE;
        struct sockaddr_un name = {.sun_family = AF_UNIX};
        int n =
            snprintf(name.sun_path + 1, sizeof name.sun_path - 1, "bilrost-test-ports-%u", port);
        int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        must(fd >= 0);
        if (bind(fd, (struct sockaddr *)&name,
                 (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + (size_t)n)) == 0)
            first_port = (uint16_t)port;
        else
            close(fd);
    }
    must(first_port);
    return first_port;
}
