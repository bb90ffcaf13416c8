/* Lets the owner of a paused stream see the input that waits.  SPDX-License-Identifier: Apache-2.0
 *
 * The ping of a slowed client can lie behind megabytes in the sockets of both hosts.  A prefetch moves
 * those bytes into a buffer, which stream.c then reads in place of the socket.  So pauses and rates
 * apply as before.
 *
 * The streams of a loop share its allowance as the ports of a switch share their memory: each may hold
 * half of what is still free.  Clients that send without end thus leave as much for the next one. */
#include "net/loop/stream_priv.h"

#include "base/mem.h"

#define LOOP_BYTES_MAX ((size_t)48 << 20)
#define CHUNK_BYTES ((size_t)16 << 10)
#define CALL_BYTES_MAX ((size_t)1 << 20) /* other streams wait meanwhile */

struct net_prefetch {
    struct buf bytes; /* without the frames of TLS and WebSocket */
    size_t taken;     /* the bytes before this offset have been read */
    int ws_end;       /* the result of net_ws_decode that follows the bytes; 0: none */
};

static struct str waiting_bytes(const struct net_stream *s)
{
    if (!net_prefetch_exists(s))
        return STR("");
    const struct net_prefetch *p = s->extra->prefetch;
    return str_view(buf_str(&p->bytes).p + p->taken, p->bytes.n - p->taken);
}

size_t net_prefetch_memory(const struct net_stream *s)
{
    return s->extra->prefetch->bytes.cap;
}

void net_prefetch_free(struct net_stream *s)
{
    if (!net_prefetch_exists(s))
        return;
    s->loop->prefetched_bytes -= waiting_bytes(s).n;
    buf_deinit(&s->extra->prefetch->bytes);
    s->extra->prefetch = mem_free(s->extra->prefetch);
}

static bool may_grow(const struct net_stream *s)
{
    size_t held = waiting_bytes(s).n;
    if (net_prefetch_exists(s) && s->extra->prefetch->ws_end != 0)
        return false;

    /* The buffer may double, and must not cause a shortage of memory. */
    if (!budget_has_spare_in_all(s->budget, 2 * held + CHUNK_BYTES))
        return false;
    return s->loop->prefetched_bytes + 2 * held < LOOP_BYTES_MAX;
}

void net_prefetch_put_end(struct net_stream *s, int ws_end)
{
    struct net_stream_extra *extra = net_stream_extra(s);
    if (!extra->prefetch)
        extra->prefetch = mem_new(sizeof *extra->prefetch);
    extra->prefetch->ws_end = ws_end;
}

static void append(struct net_stream *s, uint8_t *chunk, size_t n)
{
    int ws_end = net_stream_ws_decode(s, chunk, &n);
    if (n == 0 && ws_end == 0)
        return;

    net_prefetch_put_end(s, ws_end);
    buf_put(&s->extra->prefetch->bytes, chunk, n);

    s->loop->prefetched_bytes += n;
    s->input_at = s->loop->now;
    net_stream_update_charge(s);
}

bool net_stream_is_held(const struct net_stream *s)
{
    return s->stage == NET_STREAM_OPEN &&
           (s->pause_count > 0 || (s->extra && s->extra->is_read_throttled));
}

size_t net_stream_prefetch(struct net_stream *s)
{
    uint8_t chunk[CHUNK_BYTES];
    size_t total = 0;
    must(net_stream_is_held(s) && !s->is_in_read_callback);

    while (total < CALL_BYTES_MAX && may_grow(s)) {
        ssize_t n = net_stream_raw_read(s, chunk, sizeof chunk);
        if (n <= 0) /* an ordinary read finds the end of the stream again */
            break;
        append(s, chunk, (size_t)n);
        total += (size_t)n;
    }
    return total;
}

size_t net_stream_peek(const struct net_stream *s, size_t offset, uint8_t *out, size_t cap)
{
    const struct str part[] = {s->in ? buf_str(&s->in->rope.buf) : STR(""), waiting_bytes(s)};
    size_t copied = 0;
    for (size_t i = 0; i < countof(part); i++) {
        if (offset >= part[i].n) {
            offset -= part[i].n;
            continue;
        }
        size_t n = usec_min(part[i].n - offset, cap - copied);
        memcpy(out + copied, part[i].p + offset, n);
        copied += n;
        offset = 0;
    }
    return copied;
}

size_t net_prefetch_take(struct net_stream *s, uint8_t *out, size_t cap, int *out_ws_end)
{
    struct net_prefetch *p = s->extra->prefetch;
    struct str waiting = waiting_bytes(s);
    size_t n = usec_min(waiting.n, cap);
    if (n > 0)
        memcpy(out, waiting.p, n);
    p->taken += n;
    s->loop->prefetched_bytes -= n;

    /* A Close frame comes alone, so that the owner can pause again before it. */
    *out_ws_end = n == 0 ? p->ws_end : 0;
    if (n == waiting.n && *out_ws_end == p->ws_end) {
        net_prefetch_free(s);
    } else if (p->taken > p->bytes.n / 2) {
        struct buf rest = {0};
        buf_put_str(&rest, waiting_bytes(s));
        buf_deinit(&p->bytes);
        p->bytes = rest;
        p->taken = 0;
    }
    return n;
}

bool net_prefetch_has_only_end(const struct net_stream *s)
{
    return net_prefetch_exists(s) && waiting_bytes(s).n == 0;
}
