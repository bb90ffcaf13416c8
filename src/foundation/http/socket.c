/* The sockets of a server.  SPDX-License-Identifier: Apache-2.0 */
#include "http/socket_priv.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "net/listener.h"

#define KERNEL_UNSENT_BYTES (128 << 10)

int http_socket_error(char *out_error, int r, const char *where)
{
    snprintf(out_error, 256, "cannot listen on %s: %s%s", where, strerrordesc_np(-r),
             r == -EADDRINUSE ? "; another process already listens there" : "");
    return r;
}

int http_socket_new(const struct http_server_conf *conf, char out_error[256])
{
    if (conf->unix_path) {
        int fd = net_listener_unix_bind(conf->unix_path, conf->unix_mode, conf->unix_group);
        return fd < 0 ? http_socket_error(out_error, fd, conf->unix_path) : fd;
    }
    struct net_address a;
    if (net_address_parse(str_of(conf->address), &a)) {
        snprintf(out_error, 256, "\"%s\" is not ADDRESS:PORT", conf->address);
        return -EINVAL;
    }
    int one = 1, fd = socket(a.sa.sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return http_socket_error(out_error, -errno, conf->address);
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    /* Otherwise the kernel takes megabytes of unread responses for each connection, outside the budgets. */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &(int){KERNEL_UNSENT_BYTES}, sizeof(int));
    if (a.sa.sa_family == AF_INET6) /* "::" also accepts IPv4 */
        (void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &(int){0}, sizeof(int));
    socklen_t len = a.sa.sa_family == AF_INET ? sizeof a.v4 : sizeof a.v6;
    if (bind(fd, &a.sa, len) < 0) {
        int r = -errno;
        close(fd);
        return http_socket_error(out_error, r, conf->address);
    }
    return fd;
}

void http_socket_peer_address(int fd, struct net_address *out)
{
    struct sockaddr_storage ss = {0};
    socklen_t len = sizeof ss;
    memset(out, 0, sizeof *out);
    if (fd < 0 || getpeername(fd, (struct sockaddr *)&ss, &len) < 0)
        return;
    if (ss.ss_family == AF_UNIX)
        out->sa.sa_family = AF_UNIX;
    else
        memcpy(&out->v6, &ss, sizeof out->v6);
}

bool http_socket_peer_credentials(int fd, struct ucred *out)
{
    socklen_t len = sizeof *out;
    return fd >= 0 && getsockopt(fd, SOL_SOCKET, SO_PEERCRED, out, &len) == 0;
}
