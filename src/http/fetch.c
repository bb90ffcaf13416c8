/* The blocking HTTP client of the tools: one connection for one request.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The client sends "Connection: close" as in HTTP/1.0.  The response thus has no chunks and ends at
 * Content-Length or with the connection.  The client does not follow redirects.  To get a response
 * in parts it sends a request of HTTP/1.0, to which no server answers with chunks. */
#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdio.h>
#include <strings.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/err.h"
#include "http/server.h"
#include "net/clock.h"
#include "net/loop.h"
#include "net/tls_link.h"

#define TIMEOUT_USEC (10 * USEC_SEC)
#define ANSWER_BYTES_MAX ((size_t)64 << 20)

struct fetch {
    int fd;
    struct net_tls_link *tls;
    usec_t deadline;
};

static int wait_for(struct fetch *f, short events)
{
    usec_t left = usec_until(net_clock_now(), f->deadline);
    struct pollfd p = {.fd = f->fd, .events = events};
    int r;
    do
        r = poll(&p, 1, (int)(left / USEC_MSEC));
    while (r < 0 && errno == EINTR);
    return r > 0 ? 0 : r == 0 ? -ETIMEDOUT : -errno;
}

static int connect_to(struct fetch *f, const struct sockaddr *a, socklen_t len)
{
    f->fd = socket(a->sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (f->fd < 0)
        return -errno;
    if (connect(f->fd, a, len) == 0)
        return 0;
    if (errno != EINPROGRESS)
        return -errno;
    int r = wait_for(f, POLLOUT), err = 0;
    socklen_t n = sizeof err;
    if (r == 0 && getsockopt(f->fd, SOL_SOCKET, SO_ERROR, &err, &n) == 0)
        r = -err;
    return r;
}

static int connect_unix(struct fetch *f, const char *path)
{
    struct sockaddr_un un = {.sun_family = AF_UNIX};
    if (strlen(path) >= sizeof un.sun_path)
        return -ENAMETOOLONG;
    str_copy(un.sun_path, sizeof un.sun_path, str_of(path));
    return connect_to(f, (struct sockaddr *)&un, sizeof un);
}

static int connect_host(struct fetch *f, const char *host, const char *port)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *list = NULL;
    if (getaddrinfo(host, port, &hints, &list))
        return -ENOENT;
    int r = -ENOENT;
    for (struct addrinfo *a = list; a && r; a = a->ai_next) {
        if (f->fd >= 0)
            close(f->fd);
        r = connect_to(f, a->ai_addr, a->ai_addrlen);
    }
    freeaddrinfo(list);
    return r;
}

/* Reads into `in`, or writes `out` if `in` is NULL. Waits while OpenSSL or the kernel would block.
 * Returns the number of bytes or -errno. */
static ssize_t transfer(struct fetch *f, void *in, const void *out, size_t n)
{
    for (;;) {
        ssize_t r;
        if (f->tls)
            r = in ? net_tls_link_read(f->tls, in, n) : net_tls_link_write(f->tls, out, n);
        else
            r = in ? recv(f->fd, in, n, 0) : send(f->fd, out, n, MSG_NOSIGNAL);
        if (r < 0 && !f->tls)
            r = -errno;
        if (r != -EAGAIN)
            return r;
        int w = wait_for(f, in ? POLLIN : POLLOUT);
        if (w)
            return w;
    }
}

static int tls_handshake(struct fetch *f, struct net_tls *tls, const char *host)
{
    unsigned events = 0;
    int r;
    f->tls = net_tls_link_new(tls, f->fd, host);
    while ((r = net_tls_link_handshake(f->tls, &events)) == -EAGAIN) {
        r = wait_for(f, events == NET_WATCH_WRITE ? POLLOUT : POLLIN);
        if (r)
            return r;
    }
    return r && net_tls_link_is_distrusted(f->tls) ? -EKEYREJECTED : r;
}

/* Connects to request->target, with TLS for https. Sets `host` for the Host header. */
static int connect_target(struct fetch *f, const struct http_fetch_conf *request, char host[256])
{
    struct str target = str_of(request->target), name;
    bool is_tls = str_has_prefix(target, STR("https://"));
    str_copy(host, 256, STR("localhost"));
    if (str_has_prefix(target, STR("unix:")))
        return connect_unix(f, request->target + 5);
    size_t scheme_len = is_tls ? 8 : str_has_prefix(target, STR("http://")) ? 7 : 0;
    uint16_t port;
    char service[8];
    if (!scheme_len ||
        net_address_split(str_view(target.p + scheme_len, target.n - scheme_len), &name, &port))
        return -EINVAL;
    str_copy(host, 256, name);
    snprintf(service, sizeof service, "%u", port);
    int r = connect_host(f, host, service);
    if (r == 0 && is_tls)
        r = request->tls ? tls_handshake(f, request->tls, host) : -EINVAL;
    return r;
}

static int send_request(struct fetch *f, const struct http_fetch_conf *request, const char *host)
{
    struct buf b = {0};
    buf_printf(&b, "%s %s HTTP/1.%d\r\nHost: %s\r\nConnection: close\r\nContent-Length: %zu\r\n",
               request->method, request->path, request->part ? 0 : 1, host, request->body.n);
    for (size_t i = 0; i < request->header_count; i++)
        buf_printf(&b, "%.*s\r\n", STR_ARG(request->header[i]));
    buf_put_str(&b, STR("\r\n"));
    buf_put_str(&b, request->body);
    ssize_t r = 1;
    for (size_t at = 0; at < b.n && r > 0;) {
        r = transfer(f, NULL, b.p + at, b.n - at);
        at += r > 0 ? (size_t)r : 0;
    }
    buf_deinit(&b);
    return r > 0 ? 0 : (int)r;
}

/* A server that rejects a body may respond and close before it has read the whole body. */
#define REFUSAL_BYTES_MAX ((size_t)64 * 1024)

/* Reads until the connection ends. */
static int read_response(struct fetch *f, size_t max, struct buf *response)
{
    for (;;) {
        uint8_t *at = buf_reserve(response, 16384);
        ssize_t r = transfer(f, at, NULL, 16384);
        if (r == 0)
            return 0;
        if (r < 0)
            return response->n ? 0 : (int)r;
        response->n += (size_t)r;
        if (response->n > max)
            return -EMSGSIZE;
    }
}

static usec_t deadline_of(const struct http_fetch_conf *request)
{
    return usec_add(net_clock_now(), request->timeout_usec ? request->timeout_usec : TIMEOUT_USEC);
}

/* Passes the body of a response with status 200 to request->part as it arrives, and leaves only the
 * head in *response. Any other response is left there whole. */
static int read_parts(struct fetch *f, const struct http_fetch_conf *request, struct buf *response)
{
    bool is_in_body = false;
    for (;;) {
        uint8_t *at = buf_reserve(response, 16384);
        ssize_t r = transfer(f, at, NULL, 16384);
        if (r <= 0)
            return (int)r;
        response->n += (size_t)r;
        f->deadline = deadline_of(request);
        const char *head_end = is_in_body ? NULL : memmem(response->p, response->n, "\r\n\r\n", 4);
        if (head_end && response->n > 12 && memcmp(response->p + 9, "200", 3) == 0) {
            is_in_body = true;
            request->part(
                request->arg,
                str_view(head_end + 4, response->n - (size_t)(head_end + 4 - (char *)response->p)));
            response->n = (size_t)(head_end + 4 - (char *)response->p);
        } else if (is_in_body) {
            request->part(request->arg, str_view(at, (size_t)r));
            response->n -= (size_t)r;
        }
        if (response->n > REFUSAL_BYTES_MAX)
            return -EMSGSIZE;
    }
}

/* Reads the status and removes the head from *response, so that only the body remains. */
static int parse_response(struct buf *response, int *out_status)
{
    const char *head_end = memmem(response->p, response->n, "\r\n\r\n", 4);
    int status = 0;
    char status_line[64];
    str_copy(status_line, sizeof status_line, buf_str(response));
    if (!head_end || sscanf(status_line, "HTTP/1.%*1d %3d", &status) != 1)
        return -EPROTO;
    struct str head = str_view(response->p, (size_t)(head_end - (char *)response->p)), line;
    uint64_t content_len = UINT64_MAX;
    while (str_next(&head, '\n', &line))
        if (line.n > 16 && strncasecmp(line.p, "content-length:", 15) == 0) {
            struct str value = str_view(line.p + 15, line.n - 15);
            while (value.n && (*value.p == ' ' || value.p[value.n - 1] == '\r')) {
                if (*value.p == ' ')
                    value.p++;
                value.n--;
            }
            (void)str_to_u64(value, &content_len);
        }
    buf_drop(response, (size_t)(head_end - (char *)response->p) + 4);
    if (content_len != UINT64_MAX && response->n < content_len)
        return -EPROTO; /* the connection ended too early */
    *out_status = status;
    return 0;
}

int http_fetch(const struct http_fetch_conf *request, int *out_status, struct buf *out_body)
{
    struct fetch f = {.fd = -1};
    char host[256];
    f.deadline = deadline_of(request);
    int r = connect_target(&f, request, host);
    if (r == 0)
        r = send_request(&f, request, host);
    if (r == -EPIPE || r == -ECONNRESET)
        r = read_response(&f, REFUSAL_BYTES_MAX, out_body) == 0 && out_body->n ? 0 : r;
    else if (r == 0 && request->part)
        r = read_parts(&f, request, out_body);
    else if (r == 0)
        r = read_response(
            &f, request->answer_bytes_max ? request->answer_bytes_max : ANSWER_BYTES_MAX, out_body);
    if (r == 0)
        r = parse_response(out_body, out_status);
    net_tls_link_free(f.tls);
    if (f.fd >= 0)
        close(f.fd);
    return err_trace(r);
}
