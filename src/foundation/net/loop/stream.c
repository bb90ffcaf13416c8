/* A connected byte stream.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. stage only grows.  s->watched_events holds the events that libevent watches.
 *    net_stream_update_events derives them from the stage, has_unread_input, the rate limits and
 *    is_blocked.  A short pause thus costs no system call: a paused stream is watched until input
 *    arrives.
 * 2. read() is called only in stage OPEN, while pause_count is 0, and never from within another
 *    callback of the same stream.
 * 3. Only net_loop_run_stream_callbacks calls closed().  After it the stream has no owner.  The
 *    stream is then freed, unless it is in stage LINGER.
 * 4. s->in holds bytes exactly while read() has left some unused.
 * 5. An accepted stream without an owner is in loop->unowned, so that the loop can free it.  From
 *    stage CLOSING on, a stream is in loop->closing, because its owner may end before the last bytes
 *    are written.
 *
 * A stream reads at most once per turn, except for bytes that OpenSSL or a prefetch holds. */
#include "net/loop/stream_priv.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/mem.h"
#include "net/loop/listener_priv.h"
#include "net/loop/proxy_priv.h"
#include "net/tls/tls_priv.h"
#include "net/websocket/ws_priv.h"

#define CLOSE_USEC_MAX (10 * USEC_SEC)
/* how long a peer may take to read our last bytes */
#define LINGER_USEC_MAX (2 * USEC_SEC)
#define HANDSHAKE_USEC_MAX (10 * USEC_SEC)
#define UNUSED_BYTES_MAX ((size_t)64 * 1024)
#define DIRECT_BYTES ((size_t)64 * 1024) /* size of one read into the buffer of the stream itself */
#define LITTLE_BYTES ((size_t)16 * 1024)

static void on_event(evutil_socket_t fd, short what, void *arg)
{
    (void)fd;
    struct net_stream *s = arg;
    net_loop_begin_turn(s->loop);
    net_stream_handle_events(s, what);
}

static void unwatch(struct net_stream *s)
{
    if (s->watched_events == NET_STREAM_WATCH_PACED)
        net_pace_del(s);
    else if (s->watched_events)
        event_del(&s->ev);
}

/* Returns s->extra, which is allocated on first use. */
struct net_stream_extra *net_stream_extra(struct net_stream *s)
{
    if (!s->extra) {
        s->extra = mem_new(sizeof *s->extra);
        s->extra->stream = s;
        list_init(&s->extra->closing);
        list_init(&s->extra->handshake);
        list_init(&s->extra->short_slot);
    }
    return s->extra;
}

struct net_stream *net_stream_new(struct net_loop *l, int fd)
{
    struct net_stream *s = mem_new(sizeof *s);
    s->loop = l;
    s->fd = fd;
    s->stage = NET_STREAM_OPEN;
    list_init(&s->flush);
    list_init(&s->later);
    must(event_assign(&s->ev, l->base, fd, EV_READ | EV_PERSIST, on_event, s) == 0);
    l->stream_count++;
    return s;
}

/* Frees the data that only opening and closing streams need, to save memory for open ones. */
static void extra_free(struct net_stream *s)
{
    struct net_stream_extra *extra = s->extra;
    if (!extra)
        return;
    net_timer_del(s->loop, &extra->timer);
    net_prefetch_free(s);
    list_del(&extra->closing);
    list_del(&extra->handshake);
    net_stream_tls_release_slot(s);
    net_tls_unref(extra->tls);
    mem_free(extra->tls_name);
    mem_free(extra->ws_path);
    mem_free(extra->ws_protocol);
    buf_deinit(&extra->head);
    s->extra = mem_free(extra);
}

static void stream_free(struct net_stream *s)
{
    struct net_loop *l = s->loop;
    if (s->listener) /* its report of an unfinished handshake reads what is freed below */
        net_listener_uncount(s);

    net_stranger_end(s);
    unwatch(s);
    list_del(&s->flush);
    list_del(&s->later);
    extra_free(s);
    net_stream_block_free(l, s->out);
    net_stream_block_free(l, s->in);
    s->tls = net_tls_link_free(s->tls);
    s->ws = net_ws_free(s->ws);
    if (s->fd >= 0)
        close(s->fd);
    if (s->listener)
        net_listener_unref(s->listener);
    l->stream_count--;
    mem_free(s);
}

/* When the loop is freed: frees the streams that are still in a handshake or closing, and have no
 * owner. */
void net_loop_unowned_free(struct net_loop *l)
{
    for (struct list *x; (x = list_pop_front(&l->unowned)) != NULL;)
        stream_free(container_of(x, struct net_stream, flush));
    list_pop_each (s, &l->later, struct net_stream, later) {
        must(!s->ops);
        stream_free(s);
    }
    for (struct list *x; (x = list_pop_front(&l->closing)) != NULL;) {
        struct net_stream *s = container_of(x, struct net_stream_extra, closing)->stream;
        must(!s->ops);
        stream_free(s);
    }
}

/* Schedules callbacks (bits of net_stream_todo) for net_loop_run_stream_callbacks, so that they
 * never run within another callback. */
void net_stream_schedule(struct net_stream *s, unsigned todo)
{
    s->todo |= (uint8_t)todo;
    if (list_empty(&s->later))
        list_push_back(&s->loop->later, &s->later);
}

/* Returns the events that libevent must watch in the current state. */
static short wanted_events(const struct net_stream *s)
{
    short events = 0;
    switch ((enum net_stream_stage)s->stage) {
    case NET_STREAM_CONNECT:
        return EV_WRITE | EV_PERSIST;
    case NET_STREAM_PROXY:
    case NET_STREAM_WS:
        return EV_READ | EV_PERSIST;
    case NET_STREAM_TLS:
        if (!list_empty(&s->extra->handshake))
            return 0;
        return (short)((s->tls_wants_write ? EV_WRITE : EV_READ) | EV_PERSIST);
    case NET_STREAM_OPEN:
        if (!s->has_unread_input && !(s->extra && s->extra->is_read_throttled))
            events |= EV_READ;
        break;
    case NET_STREAM_CLOSING:
    case NET_STREAM_LINGER:
        if (!s->is_eof)
            events |= EV_READ;
        break;
    case NET_STREAM_ENDED:
        return 0;
    }
    if (s->is_blocked && !(s->extra && s->extra->is_write_throttled && s->stage == NET_STREAM_OPEN))
        events |= EV_WRITE;
    return events ? (short)(events | EV_PERSIST) : 0;
}

void net_stream_update_events(struct net_stream *s)
{
    short events = wanted_events(s);
    bool is_paced = s->is_quiet && s->stage == NET_STREAM_OPEN && events == (EV_READ | EV_PERSIST);
    if (likely(s->watched_events == (is_paced ? NET_STREAM_WATCH_PACED : events)))
        return;
    unwatch(s);
    is_paced = is_paced && net_pace_add(s);
    s->watched_events = is_paced ? NET_STREAM_WATCH_PACED : events;
    if (events && !is_paced) {
        must(event_assign(&s->ev, s->loop->base, s->fd, events, on_event, s) == 0);
        must(event_add(&s->ev, NULL) == 0);
    }
}

/* Stops all I/O for the owner and schedules closed(). stage is LINGER or ENDED. */
static void end_in_stage(struct net_stream *s, enum net_stream_stage stage, enum net_stream_end why,
                         int err)
{
    s->end_reason = (uint8_t)why;
    s->err = err;
    if (s->listener)
        net_listener_uncount(s);
    s->stage = (uint8_t)stage;
    s->is_blocked = false;
    net_stream_update_charge(s);
    net_stream_update_events(s);
    if (s->extra)
        net_timer_del(s->loop, &s->extra->timer);
    list_del(&s->flush);
    net_stream_schedule(s, NET_STREAM_TODO_CLOSED);
}

void net_stream_end(struct net_stream *s, enum net_stream_end why, int err)
{
    if (s->stage < NET_STREAM_LINGER)
        end_in_stage(s, NET_STREAM_ENDED, why, err);
}

/* The peer has closed its side, or LINGER_USEC_MAX is over. */
static void linger_end(struct net_stream *s)
{
    s->is_eof = true;
    if (s->todo & NET_STREAM_TODO_CLOSED)
        net_stream_update_events(s); /* the owner must get closed() first */
    else
        stream_free(s);
}

/* Timers. */

/* A stream has one timer. Depending on the stage, it ends a rate limit pause or the delay of a
 * close, or is a timeout. */
static void on_timer(void *arg, usec_t now)
{
    struct net_stream *s = ((struct net_stream_extra *)arg)->stream;
    switch ((enum net_stream_stage)s->stage) {
    case NET_STREAM_OPEN:
        net_stream_throttle_expire(s, now);
        break;
    case NET_STREAM_CLOSING:
        if (s->extra->is_close_delayed) {
            s->extra->is_close_delayed = false;
            if (s->extra->is_reset) {
                net_stream_abort(s);
                break;
            }
            net_stream_set_timer(s, usec_add(s->loop->now, CLOSE_USEC_MAX));
            if (net_stream_out_len(s) == 0)
                net_stream_all_written(s);
            break;
        }
        net_stream_end(s, NET_STREAM_END_TIMEOUT, -ETIMEDOUT);
        break;
    case NET_STREAM_LINGER:
        linger_end(s);
        break;
    case NET_STREAM_PROXY:
    case NET_STREAM_CONNECT:
    case NET_STREAM_TLS:
    case NET_STREAM_WS:
    case NET_STREAM_ENDED:
        net_stream_end(s, NET_STREAM_END_TIMEOUT, -ETIMEDOUT);
        break;
    }
}

void net_stream_set_timer(struct net_stream *s, usec_t at)
{
    struct net_stream_extra *extra = net_stream_extra(s);
    if (!extra->timer.fn)
        net_timer_init(&extra->timer, on_timer, extra);
    net_timer_set(s->loop, &extra->timer, at);
}

void net_stream_set_handshake_timer(struct net_stream *s)
{
    usec_t span = HANDSHAKE_USEC_MAX;
    if (s->limits && s->limits->handshake_usec_max)
        span = s->limits->handshake_usec_max;
    net_stream_set_timer(s, usec_add(s->loop->now, span));
}

/* Input. */

static size_t unused_bytes_max(const struct net_stream *s)
{
    return s->limits && s->limits->unused_bytes_max ? s->limits->unused_bytes_max
                                                    : UNUSED_BYTES_MAX;
}

/* Passes `total` bytes at base to read() and keeps the unused ones in s->in. is_in_own_buffer: base
 * is already the buffer of s->in. */
static void deliver_input(struct net_stream *s, uint8_t *base, size_t total, bool is_in_own_buffer)
{
    size_t used = 0;
    bool can_deliver = s->pause_count == 0 && total >= s->want_bytes;
    if (can_deliver && s->ops) {
        s->want_bytes = 0;
        s->is_end_deferred = false;
        s->is_in_read_callback = true;
        used = s->ops->read(s->arg, s, base, total);
        s->is_in_read_callback = false;
        must(used <= total);
    }
    if (s->stage != NET_STREAM_OPEN)
        return;
    size_t left = total - used;
    if (left == 0) {
        net_stream_block_free(s->loop, s->in);
        s->in = NULL;
        net_stream_update_charge(s);
        return;
    }
    if (left > unused_bytes_max(s)) {
        net_stream_end(s, NET_STREAM_END_ERROR, -EMSGSIZE);
        return;
    }
    if (is_in_own_buffer) {
        s->in->rope.buf.n = total;
        if (used)
            buf_drop(&s->in->rope.buf, used);
    } else {
        if (!s->in)
            s->in = net_stream_block_new(s->loop);
        s->in->rope.buf.n = 0;
        buf_put(&s->in->rope.buf, base + used, left);
    }
    net_stream_update_charge(s);
}

/* Ends the connection and gives the peer time to read the last bytes.  If the socket were closed at
 * once, the kernel would answer input that is still on its way with a reset, and the peer might
 * then discard unread bytes. */
static void linger_begin(struct net_stream *s, enum net_stream_end why, int err)
{
    if (s->tls)
        net_tls_link_shutdown(s->tls);
    if (s->is_eof || shutdown(s->fd, SHUT_WR) < 0) {
        net_stream_end(s, why, err);
        return;
    }
    end_in_stage(s, NET_STREAM_LINGER, why, err);
    net_stream_set_timer(s, usec_add(s->loop->now, LINGER_USEC_MAX));
}

static void ws_send_close(struct net_stream *s)
{
    struct buf frame = {0};
    net_ws_close(s->ws, &frame);
    net_stream_out_raw(s, frame.p, frame.n);
    buf_deinit(&frame);
}

/* Sends our Close frame if the kernel accepts it at once, and ends the connection.  err is the
 * protocol error of the peer, or 0 when the peer has sent a Close frame. */
static void ws_end(struct net_stream *s, int err)
{
    ws_send_close(s);
    if (!s->is_blocked)
        net_stream_write(s);
    if (s->stage == NET_STREAM_OPEN)
        linger_begin(s, err ? NET_STREAM_END_ERROR : NET_STREAM_END_PEER, err);
}

/* Handles n new bytes of payload at base + kept, which follow `kept` unused bytes of earlier reads:
 * calls read() and applies the rate limit.  r: the result of net_stream_ws_decode. */
static void handle_input(struct net_stream *s, uint8_t *base, size_t kept, size_t n, int r)
{
    bool is_in_own_buffer = s->in && base == s->in->rope.buf.p;
    s->read_total += n;
    atomic_fetch_add_explicit(&s->loop->received_bytes, n, memory_order_relaxed);
    if (s->ops && s->ops->on_transfer)
        s->ops->on_transfer(s->arg, n, 0);
    if (n > 0) {
        if (s->limits && s->limits->may_pace)
            net_pace_note_input(s, n);
        s->input_at = s->loop->now;
        deliver_input(s, base, kept + n, is_in_own_buffer);
    }

    /* The owner has paused before the last messages of the peer. As over TCP, the end comes after them. */
    bool is_close_too_early = r == NET_WS_E_CLOSE && s->in && s->pause_count > 0;
    if (is_close_too_early && s->stage == NET_STREAM_OPEN)
        net_prefetch_put_end(s, r);
    else if (r && s->stage == NET_STREAM_OPEN)
        ws_end(s, r < 0 ? r : 0);

    if (s->read_rate && s->stage == NET_STREAM_OPEN)
        net_stream_throttle_input(s, n);
}

void net_stream_handle_input(struct net_stream *s, uint8_t *p, size_t n)
{
    int r = net_stream_ws_decode(s, p, &n);
    handle_input(s, p, 0, n, r);
}

ssize_t net_stream_raw_read(struct net_stream *s, void *p, size_t cap)
{
    if (s->tls)
        return net_tls_link_read(s->tls, p, cap);
    ssize_t n;
    do
        n = recv(s->fd, p, cap, 0);
    while (n < 0 && errno == EINTR);
    return n < 0 ? -errno : n;
}

/* Reads new payload from a prefetch or from the socket.  Returns false if there is nothing to handle. */
static bool read_payload(struct net_stream *s, uint8_t *p, size_t *len, int *out_ws_end)
{
    if (net_prefetch_exists(s) && !(s->is_end_deferred && net_prefetch_has_only_end(s))) {
        *len = net_prefetch_take(s, p, *len, out_ws_end);
        return true;
    }

    ssize_t n = net_prefetch_exists(s) ? 0 : net_stream_raw_read(s, p, *len);
    if (n > 0) {
        *len = (size_t)n;
        *out_ws_end = net_stream_ws_decode(s, p, len);
        return true;
    }

    if (n == -EAGAIN) {
        if (s->tls) /* a part of a record */
            s->input_at = s->loop->now;
    } else if (s->is_end_deferred) {
        s->has_unread_input = true;
        net_stream_update_events(s);
    } else {
        net_stream_end(s, n == 0 ? NET_STREAM_END_PEER : NET_STREAM_END_ERROR, (int)n);
    }
    return false;
}

/* Each of thousands of clients may have to keep what it reads now, if its owner cannot take it at once. */
static bool must_read_little(const struct net_stream *s)
{
    if (!s->limits || !s->limits->needs_login)
        return false;
    return s->stranger || !budget_has_spare_in_all(s->budget, 0) || net_loop_is_turn_long(s->loop);
}

/* Makes room behind the kept bytes of a large message, and returns how many may be read.  The buffer
 * gets the size that has been charged for the message; doubling it would take up to twice as much. */
static size_t own_buffer_prepare(struct net_stream *s, size_t read_bytes_min)
{
    struct buf *in = &s->in->rope.buf;
    size_t more = usec_max(usec_until(in->n, s->want_bytes), read_bytes_min);
    if (s->want_bytes > in->cap) {
        in->cap = s->want_bytes + read_bytes_min;
        in->p = mem_resize(in->p, in->cap);
    }

    more = usec_min(more, 16 * DIRECT_BYTES);
    (void)buf_reserve(in, more);
    return more;
}

/* Reads from the socket into the buffer that all streams of the loop share.  Bytes of an incomplete
 * packet are kept in s->in and come first. */
static void read_input(struct net_stream *s)
{
    struct net_loop *l = s->loop;
    size_t kept = s->in ? s->in->rope.buf.n : 0, cap = l->read_buffer_bytes;
    uint8_t *base = l->read_buffer;
    bool reads_little = must_read_little(s);

    /* collect a large packet in its own buffer instead of copying it at each read */
    if (kept > cap / 4) {
        cap = kept + own_buffer_prepare(s, reads_little ? LITTLE_BYTES : DIRECT_BYTES);
        base = s->in->rope.buf.p;
    } else {
        if (kept)
            memcpy(base, s->in->rope.buf.p, kept);
        if (reads_little)
            cap = usec_min(cap, kept + LITTLE_BYTES);
    }

    size_t n = cap - kept;
    int ws_result;
    l->input_now = 0;
    if (!read_payload(s, base + kept, &n, &ws_result))
        return;

    handle_input(s, base, kept, n, ws_result);
    if (s->stage != NET_STREAM_OPEN || !net_stream_has_pending(s) || !(wanted_events(s) & EV_READ))
        return;

    /* OpenSSL reads ahead, so it always holds bytes of a peer that sends faster than we read. */
    if (net_loop_is_turn_long(l))
        net_stream_read_in_next_turn(s);
    else
        net_stream_schedule(s, NET_STREAM_TODO_READ);
}

/* Reads and drops input while the stream is closing. */
static void discard_input(struct net_stream *s)
{
    net_stream_block_free(s->loop, s->in);
    s->in = NULL;
    net_stream_update_charge(s);

    ssize_t n = recv(s->fd, s->loop->read_buffer, s->loop->read_buffer_bytes, 0);
    if (n > 0 || (n < 0 && (errno == EAGAIN || errno == EINTR)))
        return;
    s->is_eof = true;
    if (s->stage == NET_STREAM_LINGER)
        linger_end(s);
    else if (n < 0)
        net_stream_end(s, NET_STREAM_END_ERROR, -errno);
    else
        net_stream_update_events(s);
}

/* Stages. */

static void connect_done(struct net_stream *s)
{
    int err = 0;
    socklen_t len = sizeof err;
    must(getsockopt(s->fd, SOL_SOCKET, SO_ERROR, &err, &len) == 0);
    if (err)
        net_stream_end(s, NET_STREAM_END_ERROR, -err);
    else
        net_stream_advance(s);
}

void net_stream_handle_events(struct net_stream *s, short what)
{
    switch ((enum net_stream_stage)s->stage) {
    case NET_STREAM_OPEN:
        if ((what & EV_READ) && s->pause_count > 0) {
            s->has_unread_input = true;
            net_stream_update_events(s);
        } else if (what & EV_READ) {
            read_input(s);
        }
        if ((what & EV_WRITE) && s->stage == NET_STREAM_OPEN)
            net_stream_write(s);
        return;
    case NET_STREAM_PROXY:
        net_proxy_step(s);
        return;
    case NET_STREAM_CONNECT:
        connect_done(s);
        return;
    case NET_STREAM_TLS:
        net_stream_tls_step(s);
        return;
    case NET_STREAM_WS:
        net_stream_ws_step(s);
        return;
    case NET_STREAM_CLOSING:
        if (what & EV_WRITE)
            net_stream_write(s);
        if ((what & EV_READ) && s->stage == NET_STREAM_CLOSING)
            discard_input(s);
        return;
    case NET_STREAM_LINGER:
        discard_input(s);
        return;
    case NET_STREAM_ENDED:
        return;
    }
}

static void limit_tls_records(struct net_stream *s)
{
    if (s->tls && s->limits && s->limits->tls_record_bytes && s->ops)
        net_tls_link_limit_records(s->tls, s->ws ? net_ws_server_frame_len : s->ops->message_len,
                                   s->limits->tls_record_bytes);
}

/* All handshakes are complete: passes an accepted stream to the listener, or calls opened(). */
static void enter_open_stage(struct net_stream *s)
{
    s->stage = NET_STREAM_OPEN;
    if (s->limits && !s->read_rate)
        s->read_rate = s->limits->read_bytes_per_sec;
    if (s->extra)
        net_timer_del(s->loop, &s->extra->timer);
    if (s->is_accepted) {
        list_del(&s->flush);
        net_listener_opened(s);
        limit_tls_records(s);
        if (!s->ops && s->stage == NET_STREAM_OPEN)
            net_stream_close(s);
    } else {
        if (s->out && list_empty(&s->flush))
            list_push_back(&s->loop->flush, &s->flush);
        if (s->ops && s->ops->opened)
            s->ops->opened(s->arg, s);
    }
    if (s->extra && s->stage == NET_STREAM_OPEN && !s->extra->is_read_throttled)
        extra_free(s);
    /* these bytes came together with the end of the handshake */
    if (s->tls && net_tls_link_has_pending(s->tls))
        net_stream_schedule(s, NET_STREAM_TODO_READ);
    net_stream_update_charge(s);
    net_stream_update_events(s);
}

/* Starts the next configured handshake (TLS, then WebSocket), or opens the stream. */
void net_stream_advance(struct net_stream *s)
{
    struct net_stream_extra *extra = s->extra;
    if (s->stage < NET_STREAM_TLS && extra && extra->tls) {
        net_stream_tls_begin(s);
        net_stream_update_charge(s);
    } else if (s->stage < NET_STREAM_WS && extra && extra->ws_path) {
        s->stage = NET_STREAM_WS;
        net_stream_update_charge(s);
        net_stream_update_events(s);
        net_stream_ws_begin(s);
    } else {
        enter_open_stage(s);
    }
}

/* The parts of a turn of the loop that belong to streams. */

/* Reports the end to the owner.  The socket may stay open for a while to let the peer read the last
 * bytes. */
static void report_closed(struct net_stream *s)
{
    const struct net_stream_ops *ops = s->ops;
    s->ops = NULL;
    if (ops)
        ops->closed(s->arg, s, s->end_reason);
    if (s->stage == NET_STREAM_LINGER && !s->is_eof) {
        list_del(&s->flush);
        list_push_back(&s->loop->unowned, &s->flush);
        return;
    }
    stream_free(s);
}

/* Delivers input for which no socket event will come: bytes in s->in, a prefetch or OpenSSL. */
void net_stream_read_now(struct net_stream *s)
{
    must(!s->is_in_read_callback);
    s->todo &= (uint8_t)~NET_STREAM_TODO_READ;
    if (s->stage != NET_STREAM_OPEN || s->pause_count > 0 ||
        (s->extra && s->extra->is_read_throttled))
        return;
    if (s->in)
        deliver_input(s, s->in->rope.buf.p, s->in->rope.buf.n, true);
    if (s->stage == NET_STREAM_OPEN && s->pause_count == 0 && net_stream_has_pending(s))
        read_input(s);
}

void net_loop_run_stream_callbacks(struct net_loop *l)
{
    list_pop_each (s, &l->later, struct net_stream, later) {
        unsigned todo = s->todo;
        s->todo = 0;
        if (todo & NET_STREAM_TODO_CLOSED) {
            report_closed(s);
            continue;
        }
        if (todo & NET_STREAM_TODO_READ)
            net_stream_read_now(s);
        if ((todo & NET_STREAM_TODO_DRAINED) && s->stage == NET_STREAM_OPEN && s->ops &&
            s->ops->drained)
            s->ops->drained(s->arg, s);
    }
}

/* Closing. */

/* Ends a closing stream whose output is written, unless the close is still delayed. */
void net_stream_all_written(struct net_stream *s)
{
    if (s->extra && s->extra->is_close_delayed)
        return;
    linger_begin(s, NET_STREAM_END_CLOSED, 0);
}

/* Closes the stream after its output was written, and not before delay_usec. */
static void begin_close(struct net_stream *s, usec_t delay_usec)
{
    if (s->stage > NET_STREAM_OPEN)
        return;
    if (s->stage < NET_STREAM_OPEN) {
        net_stream_end(s, NET_STREAM_END_CLOSED, 0);
        return;
    }
    if (s->ws && !(s->extra && s->extra->is_reset))
        ws_send_close(s);
    if (s->listener)
        net_listener_uncount(s);
    s->stage = NET_STREAM_CLOSING;
    s->want_bytes = 0;
    net_stream_extra(s)->is_close_delayed = delay_usec > 0;
    list_push_back(&s->loop->closing, &s->extra->closing);
    net_stream_set_timer(s, usec_add(s->loop->now, delay_usec ? delay_usec : CLOSE_USEC_MAX));
    if (s->out && list_empty(&s->flush))
        list_push_back(&s->loop->flush, &s->flush);
    if (net_stream_out_len(s) == 0 && delay_usec == 0)
        net_stream_all_written(s);
    else
        net_stream_update_events(s);
}

void net_stream_close(struct net_stream *s)
{
    begin_close(s, 0);
}

void net_stream_close_later(struct net_stream *s, usec_t delay_usec)
{
    begin_close(s, delay_usec);
}

void net_stream_abort_later(struct net_stream *s, usec_t delay_usec)
{
    must(delay_usec > 0);
    if (s->stage == NET_STREAM_OPEN)
        net_stream_extra(s)->is_reset = true;
    begin_close(s, delay_usec);
}

/* SO_LINGER with a time of 0 makes close() send a reset. */
void net_stream_abort(struct net_stream *s)
{
    if (s->stage >= NET_STREAM_LINGER)
        return;
    struct linger hard = {.l_onoff = 1, .l_linger = 0};
    (void)setsockopt(s->fd, SOL_SOCKET, SO_LINGER, &hard, sizeof hard);
    net_stream_end(s, NET_STREAM_END_ABORTED, -ECONNABORTED);
}

void net_stream_detach(struct net_stream *s)
{
    /* before ops is cleared, because message_len is needed for the last frames */
    net_stream_close(s);
    s->ops = NULL;
    net_stream_set_budget(s, NULL);
    s->limits = NULL;
}

/* Settings. */

/* Moves the current charge of the stream to the budget b, which may be NULL. */
void net_stream_set_budget(struct net_stream *s, struct budget *b)
{
    bool was_stranger = s->stranger != NULL;
    net_stranger_end(s);

    if (b)
        budget_force_charge(b, s->charged);
    if (s->budget)
        budget_return(s->budget, s->charged);
    s->charged = b ? s->charged : 0;
    s->budget = b;
    if (was_stranger) /* from now on, only its buffers count */
        net_stream_update_charge(s);
}

void net_stream_set_owner(struct net_stream *s, const struct net_stream_ops *ops, void *arg)
{
    s->ops = ops;
    s->arg = arg;
}

void net_stream_set_read_min(struct net_stream *s, size_t n)
{
    size_t max = unused_bytes_max(s);
    s->want_bytes = (uint32_t)(n < max ? n : max);
}
