/* The WebSocket handshake of a stream.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. In stage WS only the handshake is written; output of the owner waits.
 * 2. Bytes that the peer sent after its handshake are decoded before all later input. */
#include "net/loop/stream_priv.h"

#include <errno.h>
#include <sys/socket.h>

#include "base/mem.h"
#include "net/loop/proxy_priv.h"
#include "net/tls/tls_priv.h"
#include "net/websocket/ws_priv.h"

/* Sends some hundred bytes into an empty socket buffer.  If the kernel does not accept them at
 * once, the connection is broken. */
static bool send_now(struct net_stream *s, const struct buf *b)
{
    ssize_t r =
        s->tls ? net_tls_link_write(s->tls, b->p, b->n) : send(s->fd, b->p, b->n, MSG_NOSIGNAL);
    return r == (ssize_t)b->n;
}

/* A client sends the upgrade request. A server waits for it, unless OpenSSL has already read it. */
void net_stream_ws_begin(struct net_stream *s)
{
    struct net_stream_extra *extra = s->extra;
    if (s->is_accepted) {
        if (s->tls && net_tls_link_has_pending(s->tls))
            net_stream_ws_step(s);
        return;
    }
    struct buf request = {0};
    char host[NET_ADDRESS_TEXT], expected_accept[32];
    (void)net_address_format(&s->peer, host);
    net_ws_request(&request, extra->tls_name ? extra->tls_name : host, extra->ws_path,
                   extra->ws_protocol, expected_accept);
    mem_free(extra->ws_protocol); /* from now on: the expected Sec-WebSocket-Accept */
    extra->ws_protocol = mem_dup_text(expected_accept);
    if (!send_now(s, &request))
        net_stream_end(s, NET_STREAM_END_ERROR, -EPIPE);
    buf_deinit(&request);
}

/* Processes the HTTP header of the WebSocket handshake: checks the request of a client, or the
 * response of a server. */
static int check_http_head(struct net_stream *s, size_t *out_used)
{
    struct net_stream_extra *extra = s->extra;
    struct str head = buf_str(&extra->head);
    if (!s->is_accepted)
        return net_ws_check_response(head, extra->ws_protocol, out_used);
    struct buf answer = {0};
    int r =
        net_ws_accept(head, extra->ws_path, extra->ws_protocol, &answer, out_used, &extra->refusal);
    if (answer.n && !send_now(s, &answer))
        r = -EPIPE;
    buf_deinit(&answer);
    return r;
}

/* Reads more of the HTTP header of the handshake, and opens the stream when it is complete. */
void net_stream_ws_step(struct net_stream *s)
{
    struct net_stream_extra *extra = s->extra;
    uint8_t at[NET_WS_HEAD_MAX];
    ssize_t n = s->tls ? net_tls_link_read(s->tls, at, NET_WS_HEAD_MAX)
                       : recv(s->fd, at, NET_WS_HEAD_MAX, 0);
    if (n < 0 && !s->tls)
        n = -errno;
    s->loop->input_now = 0;
    if (n == -EAGAIN || n == -EINTR)
        return;
    if (n <= 0) {
        net_stream_end(s, n == 0 ? NET_STREAM_END_PEER : NET_STREAM_END_ERROR, (int)n);
        return;
    }
    buf_put(&extra->head, at, (size_t)n);
    net_stream_update_charge(s);
    if (s->is_accepted && net_proxy_refuse_header(s, buf_str(&extra->head)))
        return;

    size_t used = 0;
    int r = check_http_head(s, &used);
    if (r == NET_WS_E_MORE && extra->head.n < NET_WS_HEAD_MAX)
        return;
    if (r) {
        net_stream_end(s, NET_STREAM_END_ERROR, r < 0 ? r : -EPROTO);
        return;
    }
    s->ws = net_ws_new(s->is_accepted);
    struct buf rest = extra->head;
    extra->head = (struct buf){0};
    net_stream_advance(s);
    if (rest.n > used && s->stage == NET_STREAM_OPEN)
        net_stream_handle_input(s, rest.p + used, rest.n - used);
    buf_deinit(&rest);
}

int net_stream_ws_decode(struct net_stream *s, uint8_t *p, size_t *n)
{
    if (!s->ws)
        return 0;

    /* A peer that sends pings and does not read would fill the memory with their answers. */
    bool is_output_stuck = net_stream_out_len(s) > 0 && !net_stream_can_write(s);
    struct buf answer = {0};
    size_t raw_len = *n;
    int r = net_ws_decode(s->ws, p, raw_len, n, is_output_stuck ? NULL : &answer);
    if (answer.n)
        net_stream_out_raw(s, answer.p, answer.n);
    buf_deinit(&answer);

    /* The payload is charged when the owner gets it. */
    if (s->read_rate)
        net_stream_charge_read_rate(s, raw_len - *n);
    return r;
}

void net_stream_ws_answer_last_ping(struct net_stream *s)
{
    struct buf pong = net_ws_take_pong(s->ws);
    if (pong.n)
        net_stream_out_raw(s, pong.p, pong.n);
    buf_deinit(&pong);
}
