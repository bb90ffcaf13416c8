/* Getters of a stream.  SPDX-License-Identifier: Apache-2.0 */
#include "net/loop/stream_priv.h"

#include <errno.h>
#include <linux/sockios.h>
#include <linux/tcp.h>
#include <poll.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "net/tls/tls_priv.h"

const struct net_address *net_stream_peer(const struct net_stream *s)
{
    return &s->peer;
}

bool net_stream_has_unread(const struct net_stream *s)
{
    int n = 0;
    return s->in != NULL || net_prefetch_exists(s) || ioctl(s->fd, SIOCINQ, &n) != 0 || n > 0;
}

bool net_stream_is_closed_by_peer(const struct net_stream *s)
{
    struct pollfd p = {.fd = s->fd, .events = POLLRDHUP};
    return poll(&p, 1, 0) > 0;
}

usec_t net_stream_output_at(const struct net_stream *s)
{
    return s->output_at;
}

usec_t net_stream_input_at(const struct net_stream *s)
{
    return s->input_at;
}

usec_t net_stream_unanswered_usec(const struct net_stream *s)
{
    struct tcp_info info = {0};
    socklen_t len = sizeof info;
    (void)getsockopt(s->fd, IPPROTO_TCP, TCP_INFO, &info, &len);
    return info.tcpi_last_data_sent * USEC_MSEC;
}

uint64_t net_stream_read_total(const struct net_stream *s)
{
    return s->read_total;
}

uint64_t net_stream_written_total(const struct net_stream *s)
{
    return s->written_total;
}

/* Returns the bytes in the socket that the peer has not acknowledged.  *out_acked is the number
 * of bytes acknowledged since the connection began; it is 0 for unix sockets. */
static uint64_t unacked_bytes(const struct net_stream *s, uint64_t *out_acked)
{
    struct tcp_info info = {0};
    socklen_t len = sizeof info;
    int left = 0;
    (void)getsockopt(s->fd, IPPROTO_TCP, TCP_INFO, &info, &len);
    *out_acked = info.tcpi_bytes_acked;
    return ioctl(s->fd, SIOCOUTQ, &left) == 0 ? (uint64_t)left : 0;
}

uint64_t net_stream_sent_position(const struct net_stream *s)
{
    uint64_t acked, unacked = unacked_bytes(s, &acked);
    return acked + unacked;
}

uint64_t net_stream_acked_position(const struct net_stream *s)
{
    uint64_t acked;
    (void)unacked_bytes(s, &acked);
    return acked > 0 ? acked : s->written_total;
}

bool net_stream_is_acked(const struct net_stream *s, uint64_t position)
{
    uint64_t acked, unacked = unacked_bytes(s, &acked);
    return unacked == 0 || (acked > 0 && acked >= position);
}

/* With TLS, the socket has more bytes than the owner has written. */
bool net_stream_has_got_nothing(const struct net_stream *s)
{
    uint64_t acked;
    return unacked_bytes(s, &acked) >= s->written_total;
}

int net_stream_error(const struct net_stream *s)
{
    return s->err;
}

const char *net_stream_error_text(const struct net_stream *s)
{
    const char *t = s->tls ? net_tls_link_error(s->tls) : "";
    if (t[0])
        return t;
    if (s->ws && s->err == -EPROTO)
        return "WebSocket protocol error";
    const char *name = s->err < 0 ? strerrordesc_np(-s->err) : NULL;
    return name ? name : "";
}

bool net_stream_identity(struct net_stream *s, struct net_stream_identity *out)
{
    return s->tls && net_tls_link_identity(s->tls, out);
}

struct str net_stream_psk_identity(const struct net_stream *s)
{
    return s->tls ? net_tls_link_psk_identity(s->tls) : STR("");
}

bool net_stream_is_revoked(const struct net_stream *s)
{
    return s->tls && net_tls_link_is_revoked(s->tls);
}
