/* The output of a stream: appended during the turn, written once at its end.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. A stream in loop->flush has an owner, and output that has not been tried in this turn.
 * 2. block->written <= block->buf.n.
 * 3. A block in the pool is empty and small.
 *
 * While the kernel accepts everything, a stream writes only once per turn. */
#include "net/stream_priv.h"

#include <errno.h>
#include <sys/socket.h>

#include "base/mem.h"
#include "net/tls_priv.h"
#include "net/ws_priv.h"

#define POOL_COUNT_MAX 512                 /* blocks that a loop keeps for reuse */
#define POOL_BYTES_MAX ((size_t)16 * 1024) /* larger buffers are freed */

/* Takes a block from the loop's pool, or allocates one. */
struct net_stream_block *net_stream_block_new(struct net_loop *l)
{
    struct net_stream_block *b = l->block_pool;
    if (!b)
        return mem_new(sizeof *b);
    l->block_pool = b->next;
    l->block_pool_count--;
    b->next = NULL;
    return b;
}

static void block_destroy(struct net_stream_block *b)
{
    buf_deinit(&b->buf);
    mem_free(b);
}

/* Returns the block to the loop's pool, unless the block is large or the pool is full. */
void net_stream_block_free(struct net_loop *l, struct net_stream_block *b)
{
    if (!b)
        return;
    if (b->buf.cap > POOL_BYTES_MAX || l->block_pool_count >= POOL_COUNT_MAX) {
        block_destroy(b);
        return;
    }
    b->buf.n = b->written = b->framed = 0;
    b->next = l->block_pool;
    l->block_pool = b;
    l->block_pool_count++;
}

void net_loop_block_pool_free(struct net_loop *l)
{
    while (l->block_pool) {
        struct net_stream_block *b = l->block_pool;
        l->block_pool = b->next;
        block_destroy(b);
    }
}

/* Returns the output buffer and schedules a write for the end of the turn. A closing stream gets a
 * buffer whose content is discarded. */
struct buf *net_stream_out(struct net_stream *s)
{
    if (unlikely(s->stage > NET_STREAM_OPEN))
        return &s->loop->discarded;
    if (!s->out)
        s->out = net_stream_block_new(s->loop);
    if (list_empty(&s->flush))
        list_push_back(&s->loop->flush, &s->flush);
    return &s->out->buf;
}

size_t net_stream_out_len(const struct net_stream *s)
{
    return s->out ? s->out->buf.n - s->out->written : 0;
}

void net_stream_request_drained(struct net_stream *s, size_t n)
{
    if (unlikely(s->out && s->out->buf.n >= n))
        s->wants_drained = true;
}

/* Charges the memory of the buffers to the budget. */
void net_stream_update_charge(struct net_stream *s)
{
    struct budget *b = s->budget;
    uint64_t held = (s->out ? s->out->buf.cap : 0) + (s->in ? s->in->buf.cap : 0);
    if (net_prefetch_exists(s))
        held += net_prefetch_memory(s);
    if (s->stage > NET_STREAM_CLOSING)
        held = 0;
    if (likely(!b || held == s->charged))
        return;
    if (held > s->charged)
        budget_force_charge(b, held - s->charged);
    else
        budget_return(b, s->charged - held);
    s->charged = held;
}

bool net_stream_await_drained(struct net_stream *s)
{
    if (net_stream_out_len(s) <= net_stream_high_bytes(s))
        return false;
    s->wants_drained = true; /* the caller now relies on drained() */
    return true;
}

void net_loop_tap(struct net_loop *l, bool is_on)
{
    l->is_tapped = is_on;
}

/* Passes the bytes that were appended since the last write to ops->on_output, for tracing. */
static void tap_output(const struct net_stream *s)
{
    const struct net_stream_block *b = s->out;
    if (s->ops && s->ops->on_output && b->buf.n > b->framed)
        s->ops->on_output(s->arg, b->buf.p + b->framed, b->buf.n - b->framed);
}

/* Length of the message that begins at p, of n bytes. */
static size_t message_len(const struct net_stream *s, const uint8_t *p, size_t n)
{
    size_t len = s->ops && s->ops->message_len ? s->ops->message_len(p, n) : 0;
    return len > 0 && len < n ? len : n;
}

/* Puts each message that was appended since the last call into a WebSocket frame.  Frame headers
 * and messages are copied into one buffer; separate pieces would need many system calls for small
 * messages. */
static void ws_frame_output(struct net_stream *s)
{
    struct net_stream_block *b = s->out;
    struct buf *frames = &s->loop->frames;
    size_t at = b->framed;
    if (at == b->buf.n)
        return;
    if (unlikely(s->loop->is_tapped))
        tap_output(s);
    frames->n = 0;
    while (at < b->buf.n) {
        uint8_t *p = b->buf.p + at;
        size_t n = message_len(s, p, b->buf.n - at);
        frames->n += net_ws_frame_head(s->ws, n, p, buf_reserve(frames, NET_WS_FRAME_HEAD_MAX));
        buf_put(frames, p, n);
        at += n;
    }
    if (b->framed == 0) {
        struct buf unframed = b->buf;
        b->buf = *frames;
        *frames = unframed;
    } else {
        b->buf.n = b->framed;
        buf_put_str(&b->buf, buf_str(frames));
    }
    if (frames->cap > POOL_BYTES_MAX)
        buf_deinit(frames);
    b->framed = b->buf.n;
}

/* Appends bytes that must not be wrapped in a WebSocket frame, after framing the earlier output. */
void net_stream_out_raw(struct net_stream *s, const void *p, size_t n)
{
    struct buf *out = net_stream_out(s);
    if (out == &s->loop->discarded)
        return;
    if (s->ws)
        ws_frame_output(s);
    buf_put(out, p, n);
    s->out->framed = out->n;
}

/* Moves the remaining output of a blocked stream to the front of its buffer once that is
 * worthwhile, and shrinks a buffer that is mostly unused. */
static void compact(struct net_stream_block *b)
{
    size_t off = b->written, left = b->buf.n - off;
    bool is_oversized = b->buf.cap > POOL_BYTES_MAX && left < b->buf.cap / 4;
    if (!is_oversized && (off < (size_t)64 * 1024 || off < b->buf.n / 2))
        return;
    if (is_oversized) {
        struct buf smaller = {0};
        buf_put(&smaller, b->buf.p + off, left);
        buf_deinit(&b->buf);
        b->buf = smaller;
    } else {
        buf_drop(&b->buf, off);
    }
    b->written = 0;
    b->framed -= off < b->framed ? off : b->framed;
}

/* How much to write at once: what the write rate allows in a quarter of a second. */
static size_t write_len(const struct net_stream *s)
{
    size_t n = net_stream_out_len(s);
    size_t limit = s->extra && s->stage == NET_STREAM_OPEN ? s->extra->write_rate / 4 : 0;
    if (likely(limit == 0))
        return n;
    if (s->tls && net_tls_link_retry_len(s->tls) > limit)
        limit = net_tls_link_retry_len(s->tls);
    return limit < n ? limit : n;
}

/* Writes once.  Returns the number of bytes written, or -errno. */
static ssize_t write_once(struct net_stream *s, size_t n)
{
    const uint8_t *p = s->out->buf.p + s->out->written;
    if (s->tls)
        return net_tls_link_write(s->tls, p, n);
    ssize_t r;
    do
        r = send(s->fd, p, n, MSG_NOSIGNAL);
    while (r < 0 && errno == EINTR);
    return r < 0 ? -errno : r;
}

/* Schedules drained() when the output falls to the low water mark after it was above the high
 * one. */
static void watermarks_check(struct net_stream *s)
{
    size_t len = net_stream_out_len(s);
    if (len > net_stream_high_bytes(s)) {
        s->wants_drained = true;
    } else if (s->wants_drained && len <= net_stream_low_bytes(s)) {
        s->wants_drained = false;
        net_stream_schedule(s, NET_STREAM_TODO_DRAINED);
    }
}

static bool is_write_throttled(const struct net_stream *s)
{
    return unlikely(s->extra && s->extra->is_write_throttled) && s->stage == NET_STREAM_OPEN;
}

/* Writes output until none is left, the socket buffer is full or the rate limit is reached. */
void net_stream_write(struct net_stream *s)
{
    if (s->stage < NET_STREAM_OPEN || s->stage > NET_STREAM_CLOSING || !s->out)
        return;
    if (s->ws) {
        ws_frame_output(s);
    } else {
        if (unlikely(s->loop->is_tapped))
            tap_output(s);
        s->out->framed = s->out->buf.n;
    }
    s->is_blocked = false;
    while (net_stream_out_len(s) > 0 && !is_write_throttled(s)) {
        size_t n = write_len(s);
        ssize_t r = write_once(s, n);
        if (r == -EAGAIN || r == -EWOULDBLOCK) {
            s->is_blocked = true;
            break;
        }
        if (r < 0) {
            net_stream_end(s, NET_STREAM_END_ERROR, (int)r);
            net_stream_update_charge(s);
            return;
        }
        net_stream_written_add(s, (size_t)r);
        atomic_fetch_add_explicit(&s->loop->sent_bytes, (size_t)r, memory_order_relaxed);
        s->out->written += (size_t)r;
        if ((size_t)r < n && !s->tls) {
            /* the socket buffer is full; another call would only return EAGAIN */
            s->is_blocked = true;
            break;
        }
    }
    if (net_stream_out_len(s) == 0) {
        net_stream_block_free(s->loop, s->out);
        s->out = NULL;
        if (s->stage == NET_STREAM_CLOSING)
            net_stream_all_written(s);
    } else {
        compact(s->out);
    }
    watermarks_check(s);
    net_stream_update_charge(s);
    net_stream_update_events(s);
}

/* At the end of a turn: writes the streams that have new output. A blocked stream is written when
 * its socket becomes writable. */
void net_loop_flush(struct net_loop *l)
{
    list_pop_each (s, &l->flush, struct net_stream, flush) {
        if (s->is_blocked) {
            watermarks_check(s);
            net_stream_update_charge(s);
        } else {
            net_stream_write(s);
        }
    }
}
