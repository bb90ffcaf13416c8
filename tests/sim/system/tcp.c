/* TCP connections. Each direction of each one has its own queue and its own delay.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The first segment that cannot pass holds up the others, and is repeated after growing pauses. An
 * acknowledgement takes no time, but needs the way back. Resets and errors follow Linux: bytes that
 * came before a reset can still be read, and a socket that is closed answers input with a reset. */
#include "sim/system/socket.h"

#define RETRY_USEC (200 * USEC_MSEC)
#define OPEN_RETRY_USEC USEC_SEC
#define RETRY_USEC_MAX (16 * USEC_SEC)
#define TIMEOUT_USEC (900 * USEC_SEC)
#define OPEN_TIMEOUT_USEC (127 * USEC_SEC)
#define UNACKED_BYTES_MAX ((uint64_t)10 * SYS_SEGMENT_BYTES) /* the first window of congestion */
#define SPLIT_ONE_IN 16                                      /* such a write arrives in two parts */
#define JITTER_ONE_IN 6
#define SKEW_HALVINGS_MAX 7
#define FIRST_PORT 30000u

enum segment_kind { SEGMENT_OPEN, SEGMENT_ACCEPT, SEGMENT_DATA, SEGMENT_END, SEGMENT_RESET };

struct segment {
    struct list link;
    enum segment_kind kind;
    usec_t due_at;
    size_t n;
    char bytes[];
};

static struct list connections = {&connections, &connections};

static void on_transmit(struct sys_event *event);

static size_t unread_bytes(const struct sys_socket *s)
{
    return s->in.n - s->in_used;
}

static struct segment *first_segment(struct sys_socket *s)
{
    return list_first(&s->segments, struct segment, link);
}

static void segment_add(struct sys_socket *s, enum segment_kind kind, const void *bytes, size_t n)
{
    const struct sys_path *path = sys_path(s->host, s->peer_host);
    usec_t delay = path->delay;
    delay += delay * s->delay_permille / 1000 + rng_below(&s->rng, delay / 4 + 1);
    delay += path->skew >> s->skew_halvings;
    if (path->jitter > 0 && rng_below(&s->rng, JITTER_ONE_IN) == 0)
        delay += rng_below(&s->rng, path->jitter);

    struct segment *segment = sys_new(sizeof *segment + n);
    segment->kind = kind;
    segment->due_at = sys_path_arrival(s->host, s->peer_host, n, delay);
    segment->n = n;
    if (n > 0)
        memcpy(segment->bytes, bytes, n);

    list_push_back(&s->segments, &segment->link);
    s->written_bytes += n;
    if (n > 0)
        s->written_at = sys_now();
    if (!sys_event_is_set(&s->transmit) && first_segment(s) == segment)
        sys_event_set(&s->transmit, segment->due_at);
}

static void segments_drop(struct sys_socket *s)
{
    list_pop_each (segment, &s->segments, struct segment, link)
        free(segment);
    sys_event_set(&s->transmit, USEC_NEVER);
}

/* The kernel of s forgets the connection. */
static void forget(struct sys_socket *s, int error)
{
    s->is_forgotten = true;
    s->error = error;
    list_del(&s->link);
    sys_socket_changed(s);
}

/* ---- arrivals ---- */

static void connection_init(struct sys_socket *s, unsigned host, uint16_t port)
{
    s->peer_host = host;
    s->peer_port = port;
    s->transmit.fn = on_transmit;
    s->delay_permille = (uint32_t)rng_below(&s->rng, 750);
    s->skew_halvings = (uint32_t)rng_between(&s->rng, 0, SKEW_HALVINGS_MAX);
    list_push_back(&connections, &s->link);
}

static void receive_open(struct sys_socket *from)
{
    struct sys_socket *listener = sys_socket_bound(from->peer_host, from->peer_port, false);
    struct sys_socket *s = sys_socket_new(from->peer_host, /*is_udp=*/false);
    s->port = from->peer_port;
    s->peer = from;
    from->peer = s;
    rng_init(&s->rng, rng_u64(&from->rng));
    connection_init(s, from->host, from->port);

    if (!listener || !listener->is_listening ||
        sys_path(from->host, from->peer_host)->refuses_connections) {
        sys_socket_close(s, SYS_CLOSE_RESET);
        return;
    }
    s->is_open = true;
    s->written_at = sys_now();
    segment_add(s, SEGMENT_ACCEPT, NULL, 0);
    list_push_back(&listener->waiting, &s->in_backlog);
    sys_socket_changed(listener);
}

static void receive_reset(struct sys_socket *s)
{
    if (s->is_forgotten)
        return;
    segments_drop(s);
    forget(s, !s->is_open ? ECONNREFUSED : s->has_received_end ? EPIPE : ECONNRESET);
}

static void receive(struct sys_socket *s, const struct segment *segment)
{
    bool is_unwanted = s->is_forgotten || (s->is_closed && segment->kind != SEGMENT_END);
    if (segment->kind == SEGMENT_RESET) {
        receive_reset(s);
        return;
    }
    if (is_unwanted) {
        forget(s, s->error);
        segment_add(s, SEGMENT_RESET, NULL, 0);
        return;
    }

    s->is_open = true;
    s->has_received_end |= segment->kind == SEGMENT_END;
    buf_put(&s->in, segment->bytes, segment->n);
    sys_socket_changed(s);
}

/* ---- transmission ---- */

static bool passes(struct sys_socket *s, unsigned from, unsigned to, size_t bytes)
{
    return !sys_path(from, to)->drops_tcp && !(s->peer && s->peer->is_silent) &&
           sys_path_passes(from, to, usec_min(bytes, SYS_SEGMENT_BYTES), &s->rng);
}

static bool segment_passes(struct sys_socket *s, const struct segment *segment)
{
    if (segment->kind != SEGMENT_OPEN)
        return s->arrived_bytes - s->acked_bytes < UNACKED_BYTES_MAX &&
               passes(s, s->host, s->peer_host, segment->n);

    return !sys_path(s->host, s->peer_host)->drops_new_connections &&
           passes(s, s->host, s->peer_host, 0) && passes(s, s->peer_host, s->host, 0);
}

/* False: bytes have arrived, but s does not learn of it. */
static bool acknowledge(struct sys_socket *s)
{
    if (s->acked_bytes == s->arrived_bytes)
        return true;
    if (!passes(s, s->peer_host, s->host, 0))
        return false;

    s->acked_bytes = s->arrived_bytes;
    if (!s->changed)
        sys_socket_changed(s);
    return true;
}

static void retry_later(struct sys_socket *s)
{
    usec_t timeout = s->timeout_usec ? s->timeout_usec : s->peer ? TIMEOUT_USEC : OPEN_TIMEOUT_USEC;
    if (s->failing_since == 0) {
        s->failing_since = sys_now();
        s->retry_usec = s->peer ? RETRY_USEC : OPEN_RETRY_USEC;
    }

    usec_t ends_at = s->failing_since + timeout;
    if (s->is_forgotten || sys_now() >= ends_at) {
        segments_drop(s);
        forget(s, s->is_forgotten ? s->error : ETIMEDOUT);
        return;
    }
    sys_event_set(&s->transmit, usec_min(sys_now() + s->retry_usec, ends_at));
    s->retry_usec = usec_min(2 * s->retry_usec, RETRY_USEC_MAX);
}

/* The next read of the peer continues the transmission. */
static bool is_window_closed(const struct sys_socket *s, const struct segment *segment)
{
    return segment->kind == SEGMENT_DATA && !s->ignores_window && !s->peer->is_closed &&
           !s->peer->is_forgotten && unread_bytes(s->peer) >= sys_conf.socket_bytes;
}

static void on_transmit(struct sys_event *event)
{
    struct sys_socket *s = container_of(event, struct sys_socket, transmit);
    struct segment *segment;
    if (s->stalled_until > sys_now()) {
        sys_event_set(event, s->stalled_until);
        return;
    }

    bool is_failing = !acknowledge(s);
    while ((segment = first_segment(s)) != NULL && segment->due_at <= sys_now() &&
           !is_window_closed(s, segment)) {
        is_failing = !segment_passes(s, segment);
        if (is_failing)
            break;

        list_del(&segment->link);
        s->arrived_bytes += segment->n;
        if (segment->kind == SEGMENT_OPEN)
            receive_open(s);
        else
            receive(s->peer, segment);
        free(segment);

        is_failing = !acknowledge(s);
        if (!is_failing)
            s->failing_since = 0;
    }

    if (is_failing) {
        retry_later(s);
        return;
    }
    s->failing_since = 0;
    if (segment && segment->due_at > sys_now())
        sys_event_set(event, segment->due_at);
}

static void window_opened(struct sys_socket *s)
{
    struct sys_socket *sender = s->peer;
    if (sender && !sys_event_is_set(&sender->transmit) && first_segment(sender))
        sys_event_set(&sender->transmit, sys_now() + sys_path(s->host, s->peer_host)->delay);
}

/* ---- the calls of the owner ---- */

void sys_tcp_connect(struct sys_socket *s, unsigned host, uint16_t port)
{
    static uint64_t count[SYS_HOST_MAX][SYS_HOST_MAX];
    uint64_t number = count[s->host][host]++;
    s->port = (uint16_t)(FIRST_PORT + number % FIRST_PORT);
    sys_rng_init(&s->rng, SYS_HOST_MAX + s->host, host, number);
    connection_init(s, host, port);
    segment_add(s, SEGMENT_OPEN, NULL, 0);
}

static size_t send_room(const struct sys_socket *s)
{
    return usec_until(s->written_bytes - s->acked_bytes, sys_conf.socket_bytes);
}

uint32_t sys_tcp_events(const struct sys_socket *s)
{
    if (s->is_forgotten)
        return EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP | (s->error ? EPOLLERR : 0u);

    uint32_t events = unread_bytes(s) > 0 ? EPOLLIN : 0;
    if (s->has_received_end)
        events |= EPOLLIN | EPOLLRDHUP | (s->has_sent_end ? EPOLLHUP : 0u);
    if (s->is_open && send_room(s) >= sys_conf.socket_bytes / 3)
        events |= EPOLLOUT;
    return events;
}

static int error_take(struct sys_socket *s)
{
    int error = s->error;
    s->error = 0;
    return error;
}

ssize_t sys_tcp_peek(struct sys_socket *s, void *out, size_t cap)
{
    size_t n = usec_min(unread_bytes(s), cap);
    if (n > 0) {
        memcpy(out, s->in.p + s->in_used, n);
        return (ssize_t)n;
    }
    if (s->has_received_end)
        return 0;
    return s->is_forgotten ? -error_take(s) : -EAGAIN;
}

ssize_t sys_socket_read(struct sys_socket *s, void *out, size_t cap)
{
    ssize_t n = sys_tcp_peek(s, out, cap);
    if (n <= 0)
        return n;

    s->in_used += (size_t)n;
    if (unread_bytes(s) == 0)
        s->in.n = s->in_used = 0;
    window_opened(s);
    return n;
}

static void data_add(struct sys_socket *s, const char *bytes, size_t n)
{
    size_t first = n > 1 && rng_below(&s->rng, SPLIT_ONE_IN) == 0 ? rng_between(&s->rng, 1, n) : n;
    segment_add(s, SEGMENT_DATA, bytes, first);
    if (first < n)
        segment_add(s, SEGMENT_DATA, bytes + first, n - first);
}

ssize_t sys_tcp_send(struct sys_socket *s, const void *bytes, size_t n)
{
    if (s->is_forgotten || s->has_sent_end)
        return s->error ? -error_take(s) : -EPIPE;

    size_t taken = s->is_open ? usec_min(n, send_room(s)) : 0;
    if (taken == 0)
        return n == 0 ? 0 : -EAGAIN;
    data_add(s, bytes, taken);
    return (ssize_t)taken;
}

void sys_socket_write(struct sys_socket *s, struct str bytes)
{
    must(s->is_open);
    if (!s->is_forgotten && bytes.n > 0)
        data_add(s, bytes.p, bytes.n);
}

void sys_tcp_shutdown(struct sys_socket *s)
{
    if (s->is_open && !s->is_forgotten && !s->has_sent_end)
        segment_add(s, SEGMENT_END, NULL, 0);
    s->has_sent_end = true;
}

void sys_socket_close(struct sys_socket *s, enum sys_close how)
{
    bool has_unread = unread_bytes(s) > 0;
    s->changed = NULL;
    s->is_closed = true;
    s->in_used = 0;
    buf_deinit(&s->in);
    list_del(&s->link);
    window_opened(s);

    if (!s->peer) {
        segments_drop(s);
        forget(s, 0);
    } else if (how == SYS_CLOSE_SILENT) {
        s->is_silent = true;
        forget(s, 0);
    } else if (how == SYS_CLOSE_ORDERLY && !has_unread) {
        sys_tcp_shutdown(s);
    } else if (!s->is_forgotten) {
        forget(s, 0);
        segment_add(s, SEGMENT_RESET, NULL, 0);
    }
}

void sys_tcp_power_off(struct sys_socket *s)
{
    segments_drop(s);
    forget(s, 0);
    window_opened(s);
}

struct sys_socket *sys_socket_connect(unsigned from, unsigned to, uint16_t port,
                                      struct sys_event *changed)
{
    struct sys_socket *s = sys_socket_new(from, /*is_udp=*/false);
    s->changed = changed;
    s->ignores_window = true;
    sys_tcp_connect(s, to, port);
    return s;
}

bool sys_socket_is_open(const struct sys_socket *s)
{
    return s->is_open;
}

/* ---- faults ---- */

static void on_reset(struct sys_event *event)
{
    struct sys_socket *s = container_of(event, struct sys_socket, reset);
    receive_reset(s);
    receive_reset(s->peer);
}

static bool is_between(const struct sys_socket *s, unsigned host, unsigned peer)
{
    return s->host == host && s->peer_host == peer && s->is_open;
}

void sys_connection_stall(unsigned host, unsigned peer, uint64_t pick, usec_t until, bool resets)
{
    uint64_t count = 0, index = 0;
    list_each_item (s, &connections, struct sys_socket, link)
        count += is_between(s, host, peer);

    list_each_item (s, &connections, struct sys_socket, link) {
        if (!is_between(s, host, peer) || (pick != SYS_ALL_CONNECTIONS && pick % count != index++))
            continue;
        s->stalled_until = until + 1;
        s->reset.fn = on_reset;
        sys_event_set(&s->reset, resets ? until : USEC_NEVER);
    }
}

void sys_connections_reset(unsigned host, unsigned peer)
{
    list_each_item (s, &connections, struct sys_socket, link) {
        if (!is_between(s, host, peer) || s->port < FIRST_PORT)
            continue;
        s->reset.fn = on_reset;
        sys_event_set(&s->reset, sys_now());
    }
}

void sys_connections_clog(unsigned host, unsigned peer, usec_t usec)
{
    list_each_item (s, &connections, struct sys_socket, link) {
        bool is_meant = is_between(s, host, peer) || is_between(s, peer, host);
        if (is_meant && rng_below(&s->rng, 2) == 0)
            s->stalled_until = usec_max(s->stalled_until, sys_now() + rng_below(&s->rng, usec));
    }
}
