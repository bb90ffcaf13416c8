/* The output of a stream: appended during the turn, written once at its end (stream_flush.c).
 * SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. A stream in loop->flush has an owner, and output that has not been tried in this turn.
 * 2. Only output within block->framed is written.
 * 3. A block in the pool is empty and small.
 *
 * While the kernel accepts everything, a stream without blobs writes only once per turn. */
#include "net/loop/stream_priv.h"

#include <errno.h>
#include <sys/socket.h>

#include "base/mem.h"
#include "net/tls/tls_priv.h"
#include "net/websocket/ws_priv.h"

#define POOL_COUNT_MAX 512                 /* blocks that a loop keeps for reuse */
#define POOL_BYTES_MAX ((size_t)16 * 1024) /* larger buffers are freed */

/* Takes a block from the loop's pool, or allocates one. */
struct net_stream_block *net_stream_block_new(struct net_loop *l)
{
    struct net_stream_block *b = l->block_pool;
    if (!b) {
        b = mem_new(sizeof *b);
        list_init(&b->bulk);
        return b;
    }

    l->block_pool = b->next;
    l->block_pool_count--;
    b->next = NULL;
    return b;
}

static void block_destroy(struct net_stream_block *b)
{
    rope_deinit(&b->rope);
    mem_free(b);
}

/* Returns the block to the loop's pool, unless the block is large, has held blobs, or the pool is full. */
void net_stream_block_free(struct net_loop *l, struct net_stream_block *b)
{
    if (!b)
        return;

    list_del(&b->bulk);
    bool is_reusable = b->rope.buf.cap <= POOL_BYTES_MAX && b->rope.splice == NULL;
    if (!is_reusable || l->block_pool_count >= POOL_COUNT_MAX) {
        block_destroy(b);
        return;
    }
    b->rope.buf.n = b->rope.buf_consumed = b->framed = 0;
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
struct rope *net_stream_rope(struct net_stream *s)
{
    if (unlikely(s->stage > NET_STREAM_OPEN))
        return &s->loop->discarded;
    if (!s->out)
        s->out = net_stream_block_new(s->loop);
    if (list_empty(&s->flush))
        list_push_back(&s->loop->flush, &s->flush);
    return &s->out->rope;
}

struct buf *net_stream_out(struct net_stream *s)
{
    return &net_stream_rope(s)->buf;
}

size_t net_stream_out_len(const struct net_stream *s)
{
    return s->out ? rope_len(&s->out->rope) : 0;
}

size_t net_stream_memory(const struct net_stream *s)
{
    return s->charged;
}

size_t net_stream_blob_share(const struct net_stream *s)
{
    size_t bytes = 0;
    for (size_t i = s->out ? s->out->rope.first : 0; s->out && i < s->out->rope.count; i++)
        bytes += blob_share(s->out->rope.splice[i].blob);
    return bytes;
}

void net_stream_request_drained(struct net_stream *s, size_t n)
{
    if (unlikely(s->out && s->out->rope.buf.n + s->out->rope.blob_bytes >= n))
        s->wants_drained = true;
}

/* The rest of a large message counts as soon as the owner waits for it. */
static uint64_t buffer_bytes(const struct net_stream *s)
{
    uint64_t bytes = s->in ? usec_max(s->in->rope.buf.cap, s->want_bytes) : 0;
    if (s->out)
        bytes += rope_memory(&s->out->rope);
    if (net_prefetch_exists(s))
        bytes += net_prefetch_memory(s);
    return bytes;
}

/* Charges the memory of the buffers to the budget. */
void net_stream_update_charge(struct net_stream *s)
{
    struct budget *b = s->budget;
    uint64_t held = s->stage > NET_STREAM_CLOSING ? 0 : buffer_bytes(s);
    if (unlikely(s->stranger != NULL))
        held = net_stranger_update(s, held);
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
    const struct rope *rope = &s->out->rope;
    size_t at = s->out->framed;
    if (!s->ops || !s->ops->on_output)
        return;

    size_t first = rope_splice_after(rope, at);
    if (first == rope->count) {
        if (at < rope->buf.n)
            s->ops->on_output(s->arg, rope->buf.p + at, rope->buf.n - at);
        return;
    }

    /* The owner expects each message in one piece. */
    struct buf joined = {0};
    for (size_t i = first; i < rope->count; i++) {
        buf_put(&joined, rope->buf.p + at, rope->splice[i].at - at);
        buf_put_str(&joined, blob_str(rope->splice[i].blob));
        at = rope->splice[i].at;
    }
    buf_put(&joined, rope->buf.p + at, rope->buf.n - at);
    s->ops->on_output(s->arg, joined.p, joined.n);
    buf_deinit(&joined);
}

/* Length of the message that begins at p.  n bytes follow there, and then a blob of blob_len bytes. */
static size_t message_len(const struct net_stream *s, const uint8_t *p, size_t n, size_t blob_len)
{
    size_t len = s->ops && s->ops->message_len ? s->ops->message_len(p, n) : 0;
    if (len == 0 || (len > n && blob_len == 0))
        return n + blob_len;
    return len;
}

/* Appends the bytes between `at` and `end` of the output buffer to loop->frames, with a header before each
 * message.  A blob of blob_len bytes follows.  A message can go on behind a blob, so *left has the bytes
 * that the present frame still lacks. */
static void ws_frame_messages(struct net_stream *s, size_t at, size_t end, size_t blob_len,
                              size_t *left)
{
    struct buf *frames = &s->loop->frames;
    while (at < end) {
        uint8_t *p = s->out->rope.buf.p + at;
        if (*left == 0) {
            *left = message_len(s, p, end - at, blob_len);
            uint8_t *head = buf_reserve(frames, NET_WS_FRAME_HEAD_MAX);
            frames->n += net_ws_frame_head(s->ws, *left, p, head);
        }

        size_t n = usec_min(*left, end - at);
        buf_put(frames, p, n);
        at += n;
        *left -= n;
    }

    must(*left >= blob_len);
    *left -= blob_len;
}

/* Puts each message that was appended since the last call into a WebSocket frame.  Frame headers
 * and messages are copied into one buffer; separate pieces would need many system calls for small
 * messages. */
static void ws_frame_output(struct net_stream *s)
{
    struct net_stream_block *b = s->out;
    struct buf *frames = &s->loop->frames;
    size_t at = b->framed;
    if (at == b->rope.buf.n)
        return;
    if (unlikely(s->loop->is_tapped))
        tap_output(s);

    size_t left = 0;
    frames->n = 0;
    for (size_t i = rope_splice_after(&b->rope, at); i < b->rope.count; i++) {
        struct rope_splice *splice = &b->rope.splice[i];
        must(s->is_accepted); /* a client would have to mask the blob */
        ws_frame_messages(s, at, splice->at, blob_str(splice->blob).n, &left);
        at = splice->at;
        splice->at = b->framed + frames->n;
    }
    ws_frame_messages(s, at, b->rope.buf.n, /*blob_len=*/0, &left);

    if (b->framed == 0) {
        struct buf unframed = b->rope.buf;
        b->rope.buf = *frames;
        *frames = unframed;
    } else {
        b->rope.buf.n = b->framed;
        buf_put_str(&b->rope.buf, buf_str(frames));
    }
    if (frames->cap > POOL_BYTES_MAX)
        buf_deinit(frames);
    b->framed = b->rope.buf.n;
}

/* Appends bytes that must not be wrapped in a WebSocket frame, after framing the earlier output. */
void net_stream_out_raw(struct net_stream *s, const void *p, size_t n)
{
    struct buf *out = net_stream_out(s);
    if (out == &s->loop->discarded.buf)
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
    size_t off = b->rope.buf_consumed, left = b->rope.buf.n - off;
    bool is_oversized = b->rope.buf.cap > POOL_BYTES_MAX && left < b->rope.buf.cap / 4;
    if (!is_oversized && (off < (size_t)64 * 1024 || off < b->rope.buf.n / 2))
        return;

    rope_compact(&b->rope);
    if (is_oversized) {
        struct buf smaller = {0};
        buf_put(&smaller, b->rope.buf.p, left);
        buf_deinit(&b->rope.buf);
        b->rope.buf = smaller;
    }
    b->framed -= off < b->framed ? off : b->framed;
}

/* How much to write at once: what the write rate allows in a quarter of a second. */
static size_t write_len(const struct net_stream *s)
{
    size_t n = net_stream_out_len(s);
    size_t limit = s->extra && s->stage == NET_STREAM_OPEN ? s->extra->write_rate / 4 : 0;
    if (likely(limit == 0))
        return n;
    if (s->tls)
        limit = usec_max(limit, usec_max(net_tls_link_retry_len(s->tls), NET_TLS_MESSAGE_HEAD_MAX));
    return limit < n ? limit : n;
}

/* Writes once.  Returns the number of bytes written, or -errno. */
static ssize_t write_once(struct net_stream *s, size_t n)
{
    const uint8_t *p = s->out->rope.buf.p + s->out->rope.buf_consumed;
    if (s->tls)
        return net_tls_link_write(s->tls, p, n);
    ssize_t r;
    do
        r = send(s->fd, p, n, MSG_NOSIGNAL);
    while (r < 0 && errno == EINTR);
    return r < 0 ? -errno : r;
}

static void check_high_water(struct net_stream *s)
{
    if (net_stream_out_len(s) > net_stream_high_bytes(s))
        s->wants_drained = true;
}

/* Call it only after a write.  An owner whose own limit lies below the low water mark answers drained()
 * with a new request, and would keep the loop busy for as long as its peer reads nothing. */
static void check_low_water(struct net_stream *s)
{
    if (s->wants_drained && net_stream_out_len(s) <= net_stream_low_bytes(s)) {
        s->wants_drained = false;
        net_stream_schedule(s, NET_STREAM_TODO_DRAINED);
    }
}

static bool is_write_throttled(const struct net_stream *s)
{
    return unlikely(s->extra && s->extra->is_write_throttled) && s->stage == NET_STREAM_OPEN;
}

static bool has_blobs(const struct net_stream *s)
{
    return unlikely(s->out->rope.blob_bytes > 0);
}

bool net_stream_can_write(const struct net_stream *s)
{
    if (s->stage > NET_STREAM_CLOSING || net_stream_out_len(s) == 0)
        return false;
    return !s->is_blocked && !is_write_throttled(s);
}

void net_stream_output_changed(struct net_stream *s)
{
    check_high_water(s);
    net_stream_update_charge(s);
    net_stream_update_events(s);
}

static bool has_input_left(const struct net_stream *s)
{
    return s->stage == NET_STREAM_OPEN && s->limits && s->limits->reads_to_end &&
           (net_stream_has_pending(s) || net_stream_has_unread(s));
}

void net_stream_write_now(struct net_stream *s, size_t bytes_max)
{
    if (s->ws) {
        if (!is_write_throttled(s))
            net_stream_ws_answer_last_ping(s);
        ws_frame_output(s);
    } else {
        if (unlikely(s->loop->is_tapped))
            tap_output(s);
        s->out->framed = s->out->rope.buf.n;
    }

    s->is_blocked = false;
    uint64_t before = s->written_total;
    while (net_stream_can_write(s) && s->written_total - before < bytes_max) {
        size_t n = write_len(s);
        ssize_t r = -EPIPE;
        if (likely(!s->is_unwritable))
            r = has_blobs(s) ? net_bulk_send(s, &n) : write_once(s, n);
        if (r == -EAGAIN || r == -EWOULDBLOCK) {
            s->is_blocked = true;
            break;
        }
        if (r < 0 && has_input_left(s)) {
            s->is_unwritable = true;
            rope_consume(&s->out->rope, net_stream_out_len(s));
            break;
        }
        if (r < 0) {
            net_stream_end(s, NET_STREAM_END_ERROR, (int)r);
            net_stream_update_charge(s);
            return;
        }
        net_stream_written_add(s, (size_t)r);
        atomic_fetch_add_explicit(&s->loop->sent_bytes, (size_t)r, memory_order_relaxed);
        rope_consume(&s->out->rope, (size_t)r);
        if ((size_t)r < n && !s->tls) {
            /* the socket buffer is full; another call would only return EAGAIN */
            s->is_blocked = true;
            break;
        }
    }

    if (net_stream_out_len(s) == 0) {
        net_bulk_end(s);
        net_stream_block_free(s->loop, s->out);
        s->out = NULL;
        if (s->stage == NET_STREAM_CLOSING)
            net_stream_all_written(s);
    } else {
        compact(s->out);
    }
    if (s->written_total > before || !s->out)
        check_low_water(s);
    net_stream_output_changed(s);
}

void net_stream_write(struct net_stream *s)
{
    if (s->stage < NET_STREAM_OPEN || s->stage > NET_STREAM_CLOSING || !s->out)
        return;

    if (has_blobs(s))
        net_bulk_write(s);
    else
        net_stream_write_now(s, SIZE_MAX);
}

void net_stream_hold_output(struct net_stream *s)
{
    /* Otherwise megabytes of tiny messages would get their frames in one later turn. */
    if (s->ws && s->out)
        ws_frame_output(s);
    check_high_water(s);
    net_stream_update_charge(s);
}
