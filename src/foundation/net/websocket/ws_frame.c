/* The frames of WebSocket (RFC 6455, 5).  SPDX-License-Identifier: Apache-2.0
 *
 * Only binary messages carry data; text messages are rejected with 1003.  Input may end at any byte.
 * Only the header of a frame and the payload of a control frame are buffered. */
#include "net/websocket/ws_priv.h"

#include <errno.h>

#include "base/mem.h"
#include "net/random.h"

#define CONTROL_MAX 125
#define MASK_LEN 4
/* in the first byte of a header */
#define BIT_FIN 0x80
#define BITS_RESERVED 0x70
#define BITS_OPCODE 0x0f
/* in the second byte */
#define BIT_MASKED 0x80
#define BITS_LENGTH 0x7f
#define LENGTH_IN_2_BYTES 126
#define LENGTH_IN_8_BYTES 127

enum opcode {
    OPCODE_CONTINUATION = 0,
    OPCODE_TEXT = 1,
    OPCODE_BINARY = 2,
    OPCODE_CLOSE = 8,
    OPCODE_PING = 9,
    OPCODE_PONG = 10,
};

struct net_ws {
    bool is_server, is_in_message, has_sent_close; /* is_in_message: more fragments must follow */
    bool has_no_close_code; /* the peer has sent a Close frame without a code */
    /* code for our Close frame: the peer's code, or that of its protocol error; 0: send 1000 */
    uint16_t close_code;
    /* the current frame */
    uint8_t head[NET_WS_FRAME_HEAD_MAX], head_n;
    uint64_t payload_n, payload_at;
    uint8_t control[CONTROL_MAX]; /* its payload, if it is a control frame */
    struct buf last_pong;         /* net_ws_take_pong; empty: none is due */
};

struct net_ws *net_ws_new(bool is_server)
{
    struct net_ws *w = mem_new(sizeof *w);
    w->is_server = is_server;
    return w;
}

struct net_ws *net_ws_free(struct net_ws *w)
{
    if (w)
        buf_deinit(&w->last_pong);
    return mem_free(w);
}

size_t net_ws_frame_head(struct net_ws *w, size_t n, uint8_t *p,
                         uint8_t out_head[NET_WS_FRAME_HEAD_MAX])
{
    size_t at = 2;
    out_head[0] = BIT_FIN | OPCODE_BINARY;
    if (n < LENGTH_IN_2_BYTES) {
        out_head[1] = (uint8_t)n;
    } else {
        unsigned bytes = n <= UINT16_MAX ? 2 : 8;
        out_head[1] = bytes == 2 ? LENGTH_IN_2_BYTES : LENGTH_IN_8_BYTES;
        for (unsigned i = 0; i < bytes; i++)
            out_head[at++] = (uint8_t)((uint64_t)n >> (8 * (bytes - 1 - i)));
    }
    if (w->is_server)
        return at;
    uint8_t mask[4];
    out_head[1] |= BIT_MASKED;
    net_random_bytes(mask, sizeof mask);
    memcpy(out_head + at, mask, 4);
    for (size_t i = 0; i < n; i++)
        p[i] ^= mask[i & 3];
    return at + 4;
}

static void put_control(struct net_ws *w, unsigned opcode, const uint8_t *p, size_t n,
                        struct buf *out)
{
    buf_put_u8(out, (uint8_t)(BIT_FIN | opcode));
    buf_put_u8(out, (uint8_t)(n | (w->is_server ? 0 : BIT_MASKED)));
    uint8_t mask[4] = {0};
    if (!w->is_server) {
        net_random_bytes(mask, sizeof mask);
        buf_put(out, mask, sizeof mask);
    }
    for (size_t i = 0; i < n; i++)
        buf_put_u8(out, p[i] ^ mask[i & 3]);
}

/* Appends a Close frame, once. Its code is that of the peer's Close frame, or names the error that
 * was found. */
void net_ws_close(struct net_ws *w, struct buf *out)
{
    if (w->has_sent_close)
        return;
    w->has_sent_close = true;
    unsigned code = w->close_code ? w->close_code : 1000;
    uint8_t b[2] = {(uint8_t)(code >> 8), (uint8_t)code};
    put_control(w, OPCODE_CLOSE, b, w->has_no_close_code ? 0 : 2, out);
}

/* Sets the code of our Close frame: 1002 protocol error, 1003 unsupported data, 1007 not UTF-8. */
static int protocol_error(struct net_ws *w, uint16_t code)
{
    w->close_code = code;
    return -EPROTO;
}

/* The close codes that an endpoint may send (RFC 6455, 7.4). */
static bool is_close_code(unsigned code)
{
    return (code >= 1000 && code <= 1003) || (code >= 1007 && code <= 1014) ||
           (code >= 3000 && code <= 4999);
}

static enum opcode opcode_of(const struct net_ws *w)
{
    return (enum opcode)(w->head[0] & BITS_OPCODE);
}

static bool is_control(const struct net_ws *w)
{
    return opcode_of(w) >= OPCODE_CLOSE;
}

static unsigned length_bytes(const struct net_ws *w)
{
    unsigned length = w->head[1] & BITS_LENGTH;
    return length == LENGTH_IN_8_BYTES ? 8 : length == LENGTH_IN_2_BYTES ? 2 : 0;
}

static bool has_whole_head(const struct net_ws *w)
{
    return w->head_n >= 2 &&
           w->head_n == 2 + length_bytes(w) + (w->head[1] & BIT_MASKED ? MASK_LEN : 0);
}

/* Reads the length.  False if it has more bytes than it needs, or its highest bit. */
static bool read_length(struct net_ws *w)
{
    unsigned bytes = length_bytes(w);
    w->payload_at = 0;
    w->payload_n = bytes == 0 ? w->head[1] & BITS_LENGTH : 0;
    for (unsigned i = 0; i < bytes; i++)
        w->payload_n = w->payload_n << 8 | w->head[2 + i];
    uint64_t least = bytes == 8 ? UINT16_MAX + 1 : bytes == 2 ? LENGTH_IN_2_BYTES : 0;
    return w->payload_n >= least && w->payload_n <= INT64_MAX;
}

/* Checks the header of a frame against the state of the connection. */
static int frame_begin(struct net_ws *w)
{
    bool is_masked = (w->head[1] & BIT_MASKED) != 0, is_valid = false;
    if (!read_length(w) || (w->head[0] & BITS_RESERVED) || is_masked != w->is_server)
        return protocol_error(w, 1002);
    switch (opcode_of(w)) {
    case OPCODE_TEXT:
        return protocol_error(w, 1003);
    case OPCODE_CONTINUATION:
    case OPCODE_BINARY:
        is_valid = w->is_in_message == (opcode_of(w) == OPCODE_CONTINUATION);
        break;
    case OPCODE_CLOSE:
    case OPCODE_PING:
    case OPCODE_PONG:
        is_valid = (w->head[0] & BIT_FIN) && w->payload_n <= CONTROL_MAX;
        break;
    default:
        break;
    }
    return is_valid ? 0 : protocol_error(w, 1002);
}

static void answer_ping(struct net_ws *w, struct buf *answer)
{
    w->last_pong.n = 0;
    put_control(w, OPCODE_PONG, w->control, w->payload_at, answer ? answer : &w->last_pong);
}

struct buf net_ws_take_pong(struct net_ws *w)
{
    struct buf pong = w->last_pong;
    w->last_pong = (struct buf){0};
    return pong;
}

/* Handles a complete frame: answers PING, and checks CLOSE (RFC 6455 5.5.1). */
static int frame_end(struct net_ws *w, struct buf *answer)
{
    enum opcode opcode = opcode_of(w);
    w->head_n = 0;
    if (opcode == OPCODE_PING)
        answer_ping(w, answer);
    if (opcode == OPCODE_CLOSE) {
        if (w->payload_at == 1)
            return protocol_error(w, 1002);
        w->has_no_close_code = w->payload_at == 0;
        w->close_code = (uint16_t)(w->control[0] << 8 | w->control[1]);
        if (!w->has_no_close_code && !is_close_code(w->close_code))
            return protocol_error(w, 1002);
        if (w->payload_at > 2 && !str_is_utf8(str_view(w->control + 2, w->payload_at - 2)))
            return protocol_error(w, 1007);
        return NET_WS_E_CLOSE;
    }
    if (!is_control(w))
        w->is_in_message = !(w->head[0] & BIT_FIN);
    return 0;
}

/* Copies the next n bytes of the payload without their mask.  `to` may overlap `from` if it is not
 * behind it. */
static void unmask(struct net_ws *w, uint8_t *to, const uint8_t *from, size_t n)
{
    uint8_t mask[sizeof(uint64_t)] = {0};
    uint64_t wide_mask, word;
    for (size_t i = 0; i < sizeof mask && w->is_server; i++)
        mask[i] = w->head[w->head_n - MASK_LEN + (w->payload_at + i) % MASK_LEN];
    memcpy(&wide_mask, mask, sizeof mask);
    size_t at = 0;
    for (; at + sizeof word <= n; at += sizeof word) {
        memcpy(&word, from + at, sizeof word);
        word ^= wide_mask;
        memcpy(to + at, &word, sizeof word);
    }
    for (; at < n; at++)
        to[at] = from[at] ^ mask[at % MASK_LEN];
    w->payload_at += n;
}

int net_ws_decode(struct net_ws *w, uint8_t *p, size_t n, size_t *out_n, struct buf *answer)
{
    int r = 0;
    *out_n = 0;
    for (size_t at = 0; at < n && r == 0;) {
        if (has_whole_head(w)) {
            uint64_t left = w->payload_n - w->payload_at;
            size_t part = left < n - at ? (size_t)left : n - at;
            unmask(w, is_control(w) ? w->control + w->payload_at : p + *out_n, p + at, part);
            *out_n += is_control(w) ? 0 : part;
            at += part;
        } else {
            w->head[w->head_n++] = p[at++];
            r = has_whole_head(w) ? frame_begin(w) : 0;
        }
        if (r == 0 && has_whole_head(w) && w->payload_at == w->payload_n)
            r = frame_end(w, answer);
    }
    return r;
}

size_t net_ws_server_frame_len(const uint8_t *p, size_t n)
{
    if (n < 2)
        return 0;
    if (p[1] < LENGTH_IN_2_BYTES)
        return 2u + p[1];

    size_t head_len = p[1] == LENGTH_IN_2_BYTES ? 4 : 10, len = 0;
    if (n < head_len)
        return 0;
    for (size_t i = 2; i < head_len; i++)
        len = len << 8 | p[i];
    return head_len + len;
}
