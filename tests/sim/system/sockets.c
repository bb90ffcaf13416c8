/* The system calls for sockets, for IPv4 only.  SPDX-License-Identifier: Apache-2.0 */
#include <linux/sockios.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <stdarg.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "sim/system/socket.h"

static struct list bound = {&bound, &bound};

static struct sys_socket *socket_of(int fd)
{
    struct sys_file *f = sys_file_of(fd);
    must(f != NULL);
    return container_of(f, struct sys_socket, file);
}

static uint32_t socket_events(const struct sys_file *f)
{
    const struct sys_socket *s = container_of(f, struct sys_socket, file);
    if (s->is_udp || s->is_listening)
        return list_empty(&s->waiting) ? 0 : EPOLLIN;
    return sys_tcp_events(s);
}

static ssize_t socket_read(struct sys_file *f, void *out, size_t cap)
{
    return sys_socket_read(container_of(f, struct sys_socket, file), out, cap);
}

static ssize_t socket_write(struct sys_file *f, const void *bytes, size_t n)
{
    return sys_tcp_send(container_of(f, struct sys_socket, file), bytes, n);
}

static void connection_close(struct sys_socket *s, enum sys_close how, bool has_power)
{
    if (has_power)
        sys_socket_close(s, how);
    else
        sys_tcp_power_off(s);
}

static void stop_listening(struct sys_socket *s, bool has_power)
{
    s->is_listening = false;
    list_pop_each (waiting, &s->waiting, struct sys_socket, in_backlog)
        connection_close(waiting, SYS_CLOSE_RESET, has_power);
}

static void socket_close(struct sys_file *f, bool has_power)
{
    struct sys_socket *s = container_of(f, struct sys_socket, file);
    list_del(&s->link);
    if (s->is_listening)
        stop_listening(s, has_power);
    else if (!s->is_udp)
        connection_close(s, s->closes_with_reset ? SYS_CLOSE_RESET : SYS_CLOSE_ORDERLY, has_power);
}

struct sys_socket *sys_socket_new(unsigned host, bool is_udp)
{
    static const struct sys_file_ops ops = {socket_events, socket_read, socket_write, socket_close};
    struct sys_socket *s = sys_new(sizeof *s);
    sys_file_init(&s->file, &ops);
    s->host = host;
    s->is_udp = is_udp;
    list_init(&s->link);
    list_init(&s->waiting);
    list_init(&s->segments);
    sys_rng_init(&s->rng, host, sys_host(host)->process_count, UINT64_MAX);
    return s;
}

struct sys_socket *sys_socket_bound(unsigned host, uint16_t port, bool is_udp)
{
    list_each_item (s, &bound, struct sys_socket, link)
        if (s->host == host && s->port == port && s->is_udp == is_udp)
            return s;
    return NULL;
}

void sys_socket_changed(struct sys_socket *s)
{
    if (s->changed && !sys_event_is_set(s->changed))
        sys_event_set(s->changed, sys_now());
    sys_file_changed(&s->file);
}

/* ---- addresses ---- */

static void address_put(unsigned host, uint16_t port, struct sockaddr *out, socklen_t *len)
{
    struct sockaddr_in a = {.sin_family = AF_INET,
                            .sin_port = htons(port),
                            .sin_addr.s_addr = htonl(sys_host_address(host))};
    if (!out)
        return;
    memcpy(out, &a, usec_min(*len, sizeof a));
    *len = sizeof a;
}

static unsigned host_in(const struct sockaddr_in *a)
{
    return a->sin_family == AF_INET ? sys_host_at(ntohl(a->sin_addr.s_addr)) : SYS_HOST_MAX;
}

SYS_CALL int getsockname(int fd, __SOCKADDR_ARG out, socklen_t *len)
{
    address_put(socket_of(fd)->host, socket_of(fd)->port, out.__sockaddr__, len);
    return 0;
}

SYS_CALL int getpeername(int fd, __SOCKADDR_ARG out, socklen_t *len)
{
    const struct sys_socket *s = socket_of(fd);
    if (!s->is_open || s->is_forgotten)
        return (int)sys_result(-ENOTCONN);
    address_put(s->peer_host, s->peer_port, out.__sockaddr__, len);
    return 0;
}

/* ---- opening and closing ---- */

SYS_CALL int socket(int family, int type, int protocol)
{
    (void)protocol;
    if (!sys_current() || family != AF_INET)
        return (int)sys_result(-EAFNOSUPPORT);

    bool is_udp = (type & ~(SOCK_CLOEXEC | SOCK_NONBLOCK)) == SOCK_DGRAM;
    return sys_file_add(&sys_socket_new(sys_current()->host->index, is_udp)->file);
}

SYS_CALL int bind(int fd, __CONST_SOCKADDR_ARG address, socklen_t len)
{
    struct sys_socket *s = socket_of(fd);
    uint16_t port = ntohs(address.__sockaddr_in__->sin_port);
    (void)len;
    if (port == 0)
        return 0;
    if (sys_socket_bound(s->host, port, s->is_udp))
        return (int)sys_result(-EADDRINUSE);

    s->port = port;
    list_push_back(&bound, &s->link);
    return 0;
}

SYS_CALL int listen(int fd, int backlog)
{
    (void)backlog;
    socket_of(fd)->is_listening = true;
    return 0;
}

SYS_CALL int accept4(int fd, __SOCKADDR_ARG out, socklen_t *len, int flags)
{
    struct list *next = list_pop_front(&socket_of(fd)->waiting);
    (void)flags;
    if (!next)
        return (int)sys_result(-EAGAIN);

    struct sys_socket *s = container_of(next, struct sys_socket, in_backlog);
    address_put(s->peer_host, s->peer_port, out.__sockaddr__, len);
    return sys_file_add(&s->file);
}

SYS_CALL int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t len)
{
    struct sys_socket *s = socket_of(fd);
    unsigned host = host_in(address.__sockaddr_in__);
    (void)len;
    if (host == SYS_HOST_MAX)
        return (int)sys_result(-ENETUNREACH);
    if (s->is_udp)
        return 0;

    sys_tcp_connect(s, host, ntohs(address.__sockaddr_in__->sin_port));
    return (int)sys_result(-EINPROGRESS);
}

SYS_CALL int shutdown(int fd, int how)
{
    struct sys_socket *s = socket_of(fd);
    if (s->is_listening)
        stop_listening(s, /*has_power=*/true);
    else if (s->is_forgotten)
        return (int)sys_result(-ENOTCONN);
    else if (how != SHUT_RD)
        sys_tcp_shutdown(s);
    return 0;
}

/* ---- input and output ---- */

SYS_CALL ssize_t recv(int fd, void *out, size_t cap, int flags)
{
    struct sys_socket *s = socket_of(fd);
    return sys_result(flags & MSG_PEEK ? sys_tcp_peek(s, out, cap) : sys_socket_read(s, out, cap));
}

SYS_CALL ssize_t send(int fd, const void *bytes, size_t n, int flags)
{
    (void)flags;
    return sys_result(sys_tcp_send(socket_of(fd), bytes, n));
}

SYS_CALL ssize_t sendmsg(int fd, const struct msghdr *message, int flags)
{
    (void)flags;
    return writev(fd, message->msg_iov, (int)message->msg_iovlen);
}

SYS_CALL ssize_t recvfrom(int fd, void *out, size_t cap, int flags, __SOCKADDR_ARG from,
                          socklen_t *len)
{
    unsigned host;
    uint16_t port;
    (void)flags;
    ssize_t n = sys_udp_receive(socket_of(fd), out, cap, &host, &port);
    if (n >= 0)
        address_put(host, port, from.__sockaddr__, len);
    return sys_result(n);
}

SYS_CALL ssize_t sendto(int fd, const void *bytes, size_t n, int flags, __CONST_SOCKADDR_ARG to,
                        socklen_t len)
{
    unsigned host = host_in(to.__sockaddr_in__);
    (void)flags, (void)len;
    if (host == SYS_HOST_MAX)
        return sys_result(-ENETUNREACH);

    sys_udp_send(socket_of(fd), host, ntohs(to.__sockaddr_in__->sin_port), str_view(bytes, n));
    return (ssize_t)n;
}

/* ---- options ---- */

SYS_CALL int setsockopt(int fd, int level, int name, const void *value, socklen_t len)
{
    struct sys_socket *s = socket_of(fd);
    (void)len;
    if (level == IPPROTO_TCP && name == TCP_USER_TIMEOUT)
        s->timeout_usec = *(const unsigned *)value * USEC_MSEC;
    if (level == SOL_SOCKET && name == SO_LINGER)
        s->closes_with_reset = ((const struct linger *)value)->l_onoff;
    return 0;
}

SYS_CALL int getsockopt(int fd, int level, int name, void *out, socklen_t *len)
{
    struct sys_socket *s = socket_of(fd);
    if (level == SOL_SOCKET && name == SO_ERROR) {
        *(int *)out = s->error;
        s->error = 0;
    } else if (level == IPPROTO_TCP && name == TCP_MAXSEG) {
        *(int *)out = SYS_SEGMENT_BYTES;
    } else if (level == IPPROTO_TCP && name == TCP_INFO) {
        struct tcp_info info = {.tcpi_bytes_acked = s->acked_bytes,
                                .tcpi_last_data_sent =
                                    (uint32_t)((sys_now() - s->written_at) / USEC_MSEC)};
        memcpy(out, &info, usec_min(*len, sizeof info));
    } else {
        return (int)sys_result(-ENOPROTOOPT);
    }
    return 0;
}

SYS_CALL int ioctl(int fd, unsigned long request, ...)
{
    va_list args;
    va_start(args, request);
    int *out = va_arg(args, int *);
    va_end(args);
    if (!sys_file_of(fd))
        return (int)syscall(SYS_ioctl, fd, request, out);

    const struct sys_socket *s = socket_of(fd);
    must(request == SIOCINQ || request == SIOCOUTQ);
    *out = (int)(request == SIOCINQ ? s->in.n - s->in_used : s->written_bytes - s->acked_bytes);
    return 0;
}
