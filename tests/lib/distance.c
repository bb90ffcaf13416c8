/* distance DEVICE MICROSECONDS: delays the packets that a network namespace routes to this tun device, and
 * then sends them through eth0.  SPDX-License-Identifier: Apache-2.0
 *
 * Many kernels of virtual machines lack netem. The packets still pass eth0, so its faults apply to them. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <netinet/ip.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#define EXIT_DEVICE "eth0"
#define PACKET_BYTES 1500
#define LINE_PACKETS 8192u /* more wait in the device */

static struct packet {
    int64_t due_at;
    size_t len;
    union {
        struct iphdr header;
        char bytes[PACKET_BYTES];
    };
} line[LINE_PACKETS];
static uint64_t taken_count, sent_count;

static int64_t now_usec(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return t.tv_sec * 1000000 + t.tv_nsec / 1000;
}

static int entrance_open(const char *name)
{
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", name);
    int fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (fd < 0 || ioctl(fd, TUNSETIFF, &request) != 0)
        err(1, "%s", name);
    return fd;
}

static int exit_open(void)
{
    int fd = socket(AF_INET, SOCK_RAW | SOCK_NONBLOCK, IPPROTO_RAW), bytes = 16 << 20;
    if (fd < 0 ||
        setsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, EXIT_DEVICE, sizeof EXIT_DEVICE) != 0 ||
        setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, &bytes, sizeof bytes) != 0)
        err(1, EXIT_DEVICE);
    return fd;
}

static void take_packets(int fd, int64_t due_at)
{
    while (taken_count - sent_count < LINE_PACKETS) {
        struct packet *p = &line[taken_count % LINE_PACKETS];
        ssize_t n = read(fd, p->bytes, sizeof p->bytes);
        if (n <= 0)
            return;
        p->len = (size_t)n;
        p->due_at = due_at;
        taken_count += p->header.version == 4;
    }
}

/* Returns the time until the next packet is due, or -1 if none waits. A packet that cannot be sent is lost,
 * as the test has cut its way. */
static int64_t send_packets(int fd)
{
    for (; sent_count < taken_count; sent_count++) {
        const struct packet *p = &line[sent_count % LINE_PACKETS];
        int64_t wait = p->due_at - now_usec();
        if (wait > 0)
            return wait;

        struct sockaddr_in to = {.sin_family = AF_INET, .sin_addr.s_addr = p->header.daddr};
        (void)sendto(fd, p->bytes, p->len, 0, (struct sockaddr *)&to, sizeof to);
    }
    return -1;
}

int main(int argc, char **argv)
{
    if (argc != 3)
        errx(2, "usage: distance DEVICE MICROSECONDS");

    int64_t delay = strtol(argv[2], NULL, 10);
    struct pollfd entrance = {.fd = entrance_open(argv[1])};
    for (int out = exit_open();;) {
        int64_t wait = send_packets(out);
        struct timespec timeout = {wait / 1000000, wait % 1000000 * 1000};
        entrance.events = taken_count - sent_count < LINE_PACKETS ? POLLIN : 0;
        if (ppoll(&entrance, 1, wait < 0 ? NULL : &timeout, NULL) > 0 && entrance.revents != POLLIN)
            errx(1, "%s is gone", argv[1]);
        take_packets(entrance.fd, now_usec() + delay);
    }
}
