/* The WebSocket state of one connection, used by the stream.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"

struct net_ws;

enum net_ws_outcome {
    NET_WS_E_MORE = 1,  /* the HTTP header is incomplete */
    NET_WS_E_CLOSE = 2, /* the peer has sent a Close frame: call net_ws_close */
};

#define NET_WS_HEAD_MAX 8192 /* limit for the HTTP header of a request or response */
#define NET_WS_FRAME_HEAD_MAX 14

/* Server: reads the HTTP request in head.  Returns 0 and appends the response 101; or
 * NET_WS_E_MORE; or -EPROTO, appends an HTTP error response and sets *out_why to its text.
 * *out_used is the length of the request.  path "" accepts every path.  protocols are separated by
 * commas, and the client must offer one of them; NULL: no subprotocol. */
must_use int net_ws_accept(struct str head, const char *path, const char *protocols,
                           struct buf *answer, size_t *out_used, const char **out_why);

/* Client: appends the request.  key_text gets the value that net_ws_check_response expects in the
 * response. */
void net_ws_request(struct buf *out, const char *host, const char *path, const char *protocol,
                    char key_text[32]);
must_use int net_ws_check_response(struct str head, const char *key_text, size_t *out_used);

struct net_ws *net_ws_new(bool is_server) must_use;
struct net_ws *net_ws_free(struct net_ws *w);

/* Decodes n raw bytes at p in place.  The payload of data frames is moved to p and has *out_n
 * bytes. Responses to pings are appended to answer.  If that is NULL, only the response to the last
 * ping is kept (RFC 6455, 5.5.3).  Returns 0, NET_WS_E_CLOSE or -EPROTO.  In the last two cases the
 * caller must first handle the payload and then call net_ws_close. */
must_use int net_ws_decode(struct net_ws *w, uint8_t *p, size_t n, size_t *out_n,
                           struct buf *answer);

/* The response that net_ws_decode has kept; empty: none.  The caller owns it. */
struct buf net_ws_take_pong(struct net_ws *w) must_use;

/* Writes the header of a binary frame for the n bytes at p, and returns its length.  A client also
 * masks the payload in place. */
size_t net_ws_frame_head(struct net_ws *w, size_t n, uint8_t *p,
                         uint8_t out_head[NET_WS_FRAME_HEAD_MAX]);

/* Appends the Close frame, only once.  Its code is that of the peer, that of the peer's protocol
 * error, or 1000. */
void net_ws_close(struct net_ws *w, struct buf *out);

/* The length of the frame that a server has begun at p, or 0 if n bytes do not tell it. */
size_t net_ws_server_frame_len(const uint8_t *p, size_t n);
