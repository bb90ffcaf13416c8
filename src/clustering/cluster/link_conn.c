/* Connections of a link: preface, hello, frames, keepalive, backoff.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The side that connects sends a preface of 8 bytes without encryption: "BLNK", version, priority,
 * loop (u16).  With it, the other side passes the socket to the right loop.  Then follow the TLS
 * handshake, if TLS is configured, and a HELLO, which is answered by WELCOME or BYE.  Only the
 * connecting side sends requests; each node opens its own connections.
 *
 * For probes, and after a failure, HELLO and WELCOME fill a whole packet. So a path that drops large
 * packets stays down, instead of working until the next large message, again and again.
 *
 * States of an outgoing connection: DOWN -> CONNECTING -> UP (after WELCOME) -> DOWN (after any
 * end; the next attempt waits for the backoff).  An accepted connection exists from its HELLO to
 * its end.  While a connection is CONNECTING, its frames wait in `pending`.  They are never kept
 * for a later connection.
 *
 * A control connection that breaks is dialled again at once, so that a refusal shows the end of the
 * peer's process within a round trip. */
#include <errno.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/hash.h"
#include "base/mem.h"
#include "cluster/link_priv.h"
#include "cluster/record_priv.h"

#define PING_EVERY (2 * USEC_SEC)
#define SILENCE_MAX (6 * USEC_SEC)
#define CONNECT_TIMEOUT (3 * USEC_SEC)
/* The host of the peer must acknowledge data in this time, which it also does for a process that
 * hangs.  So a failed link is noticed before SILENCE_MAX. */
#define UNACKED_MAX (3 * USEC_SEC)
#define BACKOFF_MIN (100 * USEC_MSEC)
#define BACKOFF_MAX (5 * USEC_SEC)
#define WARN_EVERY (1 * USEC_SEC)
#define PLAIN_HELLO_BYTES_MAX 256
#define PACKET_BYTES_MAX 9000 /* a jumbo frame; only loopback has larger ones */

/* The first attempt may still reach the listener of a process that is ending. After a refusal, late messages
 * of that process may still arrive on other connections, and make it seem alive. */
static const usec_t redial_delay[] = {1, 20 * USEC_MSEC, 80 * USEC_MSEC};

struct conn_key {
    struct uuid peer;
    uint32_t priority, loop;
};

static bool conn_eq(const void *item, const void *key)
{
    const struct link_conn *c = item;
    const struct conn_key *k = key;
    return uuid_eq(&c->peer, &k->peer) && c->priority == k->priority && c->loop == k->loop;
}

static uint64_t conn_hash(const struct uuid *peer, uint32_t priority, uint32_t loop)
{
    return hash_bytes(peer->b, sizeof peer->b, (uint64_t)priority << 32 | loop);
}

struct link_conn *cluster_conn_find(struct cluster_link *l, const struct uuid *peer,
                                    enum cluster_priority priority, uint32_t loop)
{
    struct conn_key k = {*peer, priority, loop};
    return map_find(&l->conns, conn_hash(peer, priority, loop), conn_eq, &k);
}

/* On a narrow link, one large frame can take longer than any timeout. */
usec_t cluster_conn_heard_at(const struct link_conn *c)
{
    bool is_up = c->state == LINK_ST_UP && c->s != NULL;
    return usec_max(c->received_at, is_up ? net_stream_input_at(c->s) : 0);
}

size_t cluster_conn_backlog(const struct link_conn *c)
{
    return c->pending.n + (c->s != NULL ? net_stream_out_len(c->s) : 0);
}

/* An empty queue is never full, so that a frame of any size can be sent. */
bool cluster_conn_is_full(const struct link_conn *c, size_t extra_bytes)
{
    size_t waiting = cluster_conn_backlog(c);
    return waiting > 0 && waiting + extra_bytes > LINK_QUEUE_BYTES_MAX;
}

/* --- frames --- */

/* Appends a frame to the output.  Until the connection is UP, all frames except those of the
 * handshake wait in c->pending.  A connection that is DOWN drops the frame. */
static void put_frame(struct link_conn *c, const struct link_head *h, struct str payload,
                      struct str payload_tail)
{
    size_t n = payload.n + payload_tail.n;
    bool is_handshake = h->type <= LINK_FRAME_BYE;
    if (c->state == LINK_ST_DOWN)
        return;
    struct buf *b = c->state == LINK_ST_UP || is_handshake ? net_stream_out(c->s) : &c->pending;
    cluster_record_head_put(b, h, n);
    buf_put_str(b, payload);
    buf_put_str(b, payload_tail);
    if (!c->is_dialer && !c->is_paused && net_stream_await_drained(c->s)) {
        c->is_paused = true; /* the peer does not read our replies: stop reading its requests */
        net_stream_pause(c->s);
    }
}

static void pack_and_put_frame(struct link_conn *c, const struct link_head *h, struct str payload,
                               struct str payload_tail)
{
    struct buf packed = {0};
    if (likely(payload.n + payload_tail.n < CLUSTER_PARCEL_BYTES_MIN) ||
        !cluster_cache_pack(c->l, &c->peer, payload, payload_tail, &packed)) {
        put_frame(c, h, payload, payload_tail);
        return;
    }

    struct link_head packed_head = *h;
    packed_head.is_packed = c->has_packed = true;
    put_frame(c, &packed_head, buf_str(&packed), STR(""));
    buf_deinit(&packed);
}

void cluster_conn_put(struct link_conn *c, const struct link_head *h, struct str payload)
{
    pack_and_put_frame(c, h, payload, STR(""));
}

void cluster_conn_put_call(struct link_conn *c, const struct link_head *h,
                           const struct cluster_call *call)
{
    pack_and_put_frame(c, h, call->payload, call->payload_tail);
}

/* type: LINK_FRAME_HELLO or LINK_FRAME_WELCOME, which have the same payload. */
static void put_hello(struct link_conn *c, uint8_t type, bool fills_packet)
{
    struct buf b = {0};
    struct link_head h = {.type = type};
    struct cluster_hello hello = {.uuid = c->l->conf.self,
                                  .target = c->peer,
                                  .epoch = c->l->conf.epoch,
                                  .label = c->l->conf.label,
                                  .version_min = LINK_VERSION,
                                  .version_max = LINK_VERSION};
    cluster_record_hello_put(&b, type, &hello);
    if (fills_packet)
        cluster_record_hello_pad(&b, c->packet_bytes);
    cluster_conn_put(c, &h, buf_str(&b));
    buf_deinit(&b);
}

/* With TLS, the certificate of the peer must name its UUID. */
static bool is_certificate_for(const struct link_conn *c, const struct uuid *uuid)
{
    struct net_stream_identity id;
    char expected_uri[16 + UUID_TEXT] = "node:";
    if (c->l->tls == NULL)
        return true;
    uuid_format(uuid, expected_uri + 5);
    return net_stream_identity(c->s, &id) && str_eq(id.san_uri, str_of(expected_uri));
}

/* Returns NULL when the peer is accepted.  Otherwise returns the reason, which both nodes log. */
static const char *hello_reject_reason(const struct link_conn *c, const struct cluster_hello *h)
{
    if (h->version_min > LINK_VERSION || h->version_max < LINK_VERSION)
        return "the protocol versions do not overlap";
    if (h->label != c->l->conf.label)
        return "clusterConfig.env is different";
    if (!uuid_eq(&h->target, &c->l->conf.self))
        return "another node uses this address";
    if (c->is_dialer && !uuid_eq(&h->uuid, &c->peer))
        return "another node answered";
    if (!is_certificate_for(c, &h->uuid))
        return "the certificate belongs to another node";
    if (c->l->conf.refuses != NULL && c->l->conf.refuses(c->l->conf.arg, &h->uuid))
        return "this node was revoked or forgotten: run bilrost-setup leave, then join again";
    return NULL;
}

static void close_with_reason(struct link_conn *c, const char *why)
{
    struct link_head h = {.type = LINK_FRAME_BYE};
    cluster_conn_put(c, &h, str_of(why));
    cluster_conn_end(c, why);
}

/* Completes the handshake, and sends the frames that have waited for it. */
static void set_state_up(struct link_conn *c, const struct cluster_hello *h)
{
    c->peer = h->uuid;
    c->epoch = h->epoch;
    c->state = LINK_ST_UP;
    c->backoff = 0;
    c->redials_left = 0;
    if (c->pending.n > 0)
        buf_put_str(net_stream_out(c->s), buf_str(&c->pending));
    buf_deinit(&c->pending);
}

/* Checks the first frame of the peer.  The side that connects sends HELLO, the other side answers
 * WELCOME, or BYE with a reason. */
static void on_hello(struct link_conn *c, const struct link_head *head, struct str payload)
{
    struct cluster_hello h;
    uint8_t expected_type = c->is_dialer ? LINK_FRAME_WELCOME : LINK_FRAME_HELLO;
    if (head->type == LINK_FRAME_BYE) {
        char why[128];
        str_copy(why, sizeof why, payload);
        log_line(c->l->conf.log, LOG_LEVEL_WARN, "cluster.link.refused",
                 "the peer rejected the link: %s", why);
        cluster_conn_end(c, NULL);
        return;
    }
    if (head->type != expected_type || !cluster_record_hello_get(payload, &h)) {
        cluster_conn_end(c, "the peer does not use the link protocol");
        return;
    }
    const char *why = hello_reject_reason(c, &h);
    if (why != NULL) {
        close_with_reason(c, why);
        return;
    }
    if (!c->is_dialer) {
        c->peer = h.uuid;
        put_hello(c, LINK_FRAME_WELCOME, /*fills_packet=*/payload.n > PLAIN_HELLO_BYTES_MAX);
    }
    set_state_up(c, &h);
}

/* Without its parcel the frame is lost. Its sender learns of that by the end of the connection. */
static void on_packed_frame(struct link_conn *c, const struct link_head *h, struct str packed)
{
    struct buf payload = {0};
    if (cluster_cache_unpack(c->l, packed, &payload))
        cluster_link_on_frame(c, h, buf_str(&payload));
    else
        cluster_conn_end(c, "a frame has come after its parcel was forgotten");
    buf_deinit(&payload);
}

/* Handles all complete frames and returns the number of bytes consumed.  Discards the rest of the
 * input when a frame ends the connection. */
static size_t on_read(void *arg, struct net_stream *s, const uint8_t *p, size_t n)
{
    struct link_conn *c = arg;
    size_t consumed = 0;
    c->received_at = net_loop_now(c->l->conf.loop);
    while (c->s == s && !c->is_ending && n - consumed >= LINK_HEAD_LEN) {
        struct link_head h;
        cluster_record_head_get(p + consumed, &h);
        if (h.len > CLUSTER_PAYLOAD_MAX) {
            cluster_conn_end(c, "a frame exceeds the size limit");
            return n;
        }
        if (n - consumed < LINK_HEAD_LEN + (size_t)h.len) {
            net_stream_set_read_min(s, LINK_HEAD_LEN + (size_t)h.len);
            break;
        }
        struct str payload = str_view(p + consumed + LINK_HEAD_LEN, h.len);
        consumed += LINK_HEAD_LEN + (size_t)h.len;
        if (c->state != LINK_ST_UP)
            on_hello(c, &h, payload);
        else if (h.is_packed)
            on_packed_frame(c, &h, payload);
        else
            cluster_link_on_frame(c, &h, payload);
    }
    return c->s == s && !c->is_ending ? consumed : n;
}

/* The peer has read enough of our replies, so its requests are read again. */
static void on_drained(void *arg, struct net_stream *s)
{
    struct link_conn *c = arg;
    if (c->is_paused) {
        c->is_paused = false;
        net_stream_resume(s);
    }
}

/* --- closing --- */

/* Stops waiting for connect(), and closes the socket unless a stream has taken it over. */
static void dial_stop(struct link_conn *c)
{
    if (c->dial == NULL)
        return;
    c->dial = net_watch_free(c->dial);
    if (c->fd >= 0)
        close(c->fd);
    c->fd = -1;
}

/* Sets the state DOWN and ends all calls, requests and streams of the connection. */
static void conn_reset(struct link_conn *c)
{
    struct cluster_link *l = c->l;
    cluster_heard_note(c);

    /* The peer may have restarted without its parcels, and would refuse each repetition. */
    if (c->has_packed)
        cluster_cache_forget_holder(l, &c->peer);
    c->has_packed = false;

    net_timer_set(l->conf.loop, &c->timer, c->redials_left > 0 ? c->retry_at : USEC_NEVER);
    c->s = NULL;
    c->state = LINK_ST_DOWN;
    c->is_paused = c->is_ending = false;
    buf_deinit(&c->pending);
    cluster_requests_detach(c);
    cluster_streams_fail(c, CLUSTER_LINK_E_UNREACHABLE);
    /* only the current calls: a callback may start new ones */
    struct list lost;
    list_init(&lost);
    for (struct list *it; (it = list_pop_front(&c->calls)) != NULL;)
        list_push_back(&lost, it);
    for (struct list *it; (it = lost.next) != &lost;)
        cluster_call_end(l, container_of(it, struct link_call, link), CLUSTER_LINK_E_UNREACHABLE,
                         STR(""));
}

/* Sets the earliest time of the next attempt to connect: exponential backoff with jitter. */
static void back_off(struct link_conn *c)
{
    struct rng *r = net_loop_rng(c->l->conf.loop);
    c->backoff = c->backoff == 0 ? BACKOFF_MIN : usec_min(2 * c->backoff, BACKOFF_MAX);
    c->retry_at = net_loop_now(c->l->conf.loop) + rng_between(r, c->backoff / 2, c->backoff);
}

static void plan_next_dial(struct link_conn *c)
{
    if (c->state == LINK_ST_UP && c->priority == CLUSTER_PRIORITY_CONTROL)
        c->redials_left = countof(redial_delay);
    if (c->redials_left == 0) {
        back_off(c);
        return;
    }

    c->backoff = BACKOFF_MIN; /* not 0, so that calls use a relay */
    c->retry_at =
        net_loop_now(c->l->conf.loop) + redial_delay[countof(redial_delay) - c->redials_left];
}

/* An outgoing connection is kept for the next attempt, and its loss is reported to the owner of the
 * link.  An accepted connection is freed. */
static void on_conn_lost(struct link_conn *c)
{
    struct cluster_link *l = c->l;
    struct uuid peer = c->peer;
    if (!c->is_dialer) {
        cluster_conn_free(c);
        return;
    }

    bool was_redial = c->redials_left > 0, is_refusal = was_redial && c->is_refused;
    c->redials_left -= was_redial;
    plan_next_dial(c);
    conn_reset(c);
    if (l->is_closing)
        return;

    l->conf.lost(l->conf.arg, &peer);
    if (is_refusal && l->on_refusal != NULL)
        l->on_refusal(l->refusal_arg, &peer);
}

static void dial_failed(struct link_conn *c)
{
    dial_stop(c);
    c->l->stats.connects_failed++;
    on_conn_lost(c);
}

/* Logs why a connection ended before it was up, for example because of a certificate. */
static void log_handshake_failure(const struct link_conn *c, const struct net_stream *s,
                                  enum net_stream_end why)
{
    struct cluster_link *l = c->l;
    usec_t now = net_loop_now(l->conf.loop);
    char at[NET_ADDRESS_TEXT];
    if (now < l->warn_at)
        return;
    l->warn_at = now + WARN_EVERY;
    (void)net_address_format(net_stream_peer(s), at);
    log_line(l->conf.log, LOG_LEVEL_WARN, "cluster.link.failed", "cannot open the link %s %s: %s",
             c->is_dialer ? "to" : "from", at,
             why == NET_STREAM_END_ERROR     ? net_stream_error_text(s)
             : why == NET_STREAM_END_TIMEOUT ? "timeout"
                                             : "the peer closed the connection");
}

static void on_closed(void *arg, struct net_stream *s, enum net_stream_end why)
{
    struct link_conn *c = arg;
    if (c->state == LINK_ST_CONNECTING && !c->is_ending && !c->l->is_closing)
        log_handshake_failure(c, s, why);
    c->s = NULL;
    on_conn_lost(c);
}

/* Closes a connection.  The remaining output is still written.  why is logged unless it is NULL. */
void cluster_conn_end(struct link_conn *c, const char *why)
{
    char peer[UUID_TEXT];
    if (c->s == NULL)
        return;
    if (why != NULL) {
        uuid_format(&c->peer, peer);
        log_line(c->l->conf.log, LOG_LEVEL_WARN, "cluster.link.closed", "link %s %s closed: %s",
                 c->is_dialer ? "to" : "from", peer, why);
    }
    c->is_ending = true;
    net_stream_close(c->s); /* on_closed is called in a later turn */
}

void cluster_conn_free(struct link_conn *c)
{
    struct cluster_link *l = c->l;
    /* Must come before the callbacks below, which may start new calls: those must not find this
     * connection. */
    if (c->is_dialer)
        (void)map_del(&l->conns, conn_hash(&c->peer, c->priority, c->loop), c);
    list_del(&c->link);
    if (c->s != NULL)
        net_stream_detach(c->s);
    dial_stop(c);
    cluster_relay_detach(c);
    c->redials_left = 0;
    conn_reset(c);
    must(c->s == NULL && c->dial == NULL);
    map_deinit(&c->streams);
    mem_free(c);
}

bool cluster_link_is_refused(const struct cluster_link *l, const struct uuid *peer)
{
    size_t at = 0;
    for (const struct link_conn *c; (c = map_next(&l->conns, &at)) != NULL;)
        if (c->is_refused && uuid_eq(&c->peer, peer))
            return true;
    return false;
}

void cluster_link_on_refusal(struct cluster_link *l, cluster_link_refusal_cb *cb, void *arg)
{
    l->on_refusal = cb;
    l->refusal_arg = arg;
}

void cluster_link_disconnect(struct cluster_link *l, const struct uuid *peer)
{
    struct list outgoing; /* only the current connections: callbacks may open new ones */
    list_init(&outgoing);
    size_t at = 0;
    for (struct link_conn *c; (c = map_next(&l->conns, &at)) != NULL;)
        if (uuid_eq(&c->peer, peer))
            list_push_back(&outgoing, &c->link);
    list_each_item (c, &outgoing, struct link_conn, link)
        (void)map_del(&l->conns, conn_hash(&c->peer, c->priority, c->loop), c);
    while (!list_empty(&outgoing))
        cluster_conn_free(container_of(outgoing.next, struct link_conn, link));
    list_each_item (c, &l->accepted, struct link_conn, link)
        if (uuid_eq(&c->peer, peer))
            cluster_conn_end(c, NULL);
}

/* --- keepalive --- */

static void redial(struct link_conn *c)
{
    struct link_peer p;
    if (!c->l->conf.find(c->l->conf.arg, &c->peer, &p)) {
        c->redials_left = 0;
        return;
    }

    (void)cluster_conn_dial(c->l, &c->peer, &p, c->priority, c->loop);
    if (c->state == LINK_ST_DOWN)
        on_conn_lost(c);
}

/* Ends a connection that does not connect or is silent for too long.  The side that connected also
 * sends a PING.  That can wait behind megabytes, so the other side answers any input. */
static void on_keepalive_timer(void *arg, usec_t now)
{
    struct link_conn *c = arg;
    if (c->state == LINK_ST_DOWN) {
        redial(c);
        return;
    }
    if (c->dial != NULL) { /* the connect takes too long */
        dial_failed(c);
        return;
    }
    usec_t silence = usec_until(cluster_conn_heard_at(c), now);
    if (silence > SILENCE_MAX && !c->is_paused) {
        log_line(c->l->conf.log, LOG_LEVEL_WARN, "cluster.link.silent",
                 "closed a link: the peer was silent for %u s", (unsigned)(SILENCE_MAX / USEC_SEC));
        net_stream_abort(c->s); /* on_closed is called in this turn */
        return;
    }
    bool is_ping_late = silence < PING_EVERY && now > c->pinged_at + PING_EVERY;
    if (c->state == LINK_ST_UP && (c->is_dialer || is_ping_late)) {
        struct link_head h = {.type = c->is_dialer ? LINK_FRAME_PING : LINK_FRAME_PONG};
        cluster_conn_put(c, &h, STR(""));
    }
    net_timer_set(c->l->conf.loop, &c->timer, now + PING_EVERY);
}

static const struct net_stream_ops conn_ops = {
    .read = on_read, .drained = on_drained, .closed = on_closed};

static struct link_conn *conn_new(struct cluster_link *l, enum cluster_priority priority,
                                  bool is_dialer)
{
    struct link_conn *c = mem_new(sizeof *c);
    c->l = l;
    c->priority = priority;
    c->is_dialer = is_dialer;
    list_init(&c->calls);
    list_init(&c->requests);
    list_init(&c->link);
    list_init(&c->relay.requests);
    list_init(&c->relay.uncopied);
    net_timer_init(&c->timer, on_keepalive_timer, c);
    return c;
}

static void set_state_connecting(struct link_conn *c, usec_t timer_delay)
{
    usec_t now = net_loop_now(c->l->conf.loop);
    c->state = LINK_ST_CONNECTING;
    c->received_at = now;
    net_timer_set(c->l->conf.loop, &c->timer, now + timer_delay);
}

static struct net_stream_conf stream_conf(struct link_conn *c, struct net_tls *tls,
                                          const char *tls_name)
{
    return (struct net_stream_conf){
        .ops = &conn_ops,
        .arg = c,
        .limits = &c->l->limits,
        .tls = tls,
        .tls_name = tls_name,
        .connect_usec_max = CONNECT_TIMEOUT,
    };
}

static size_t packet_bytes_of(int fd)
{
    int bytes = 0;
    socklen_t len = sizeof bytes;
    if (getsockopt(fd, IPPROTO_TCP, TCP_MAXSEG, &bytes, &len) != 0 || bytes < 0)
        return 0;
    return bytes < PACKET_BYTES_MAX ? (size_t)bytes : PACKET_BYTES_MAX;
}

/* The preface has only the first two priorities, as the acceptor rejects others. */
static uint8_t announced_priority(enum cluster_priority priority)
{
    bool is_control = priority == CLUSTER_PRIORITY_CONTROL || priority == CLUSTER_PRIORITY_PROBE;
    return is_control ? CLUSTER_PRIORITY_CONTROL : CLUSTER_PRIORITY_BULK;
}

/* The socket is connected or has failed.  Sends the preface without encryption, then creates the
 * stream. */
static void on_connect_done(void *arg, unsigned events)
{
    struct link_conn *c = arg;
    char name[UUID_TEXT];
    int fd = c->fd, err = 0;
    socklen_t len = sizeof err;
    (void)events;
    uint8_t preface[LINK_PREFACE_LEN] = {'B',
                                         'L',
                                         'N',
                                         'K',
                                         LINK_VERSION,
                                         announced_priority(c->priority),
                                         (uint8_t)(c->loop >> 8),
                                         (uint8_t)c->loop};
    int r = getsockopt(fd, SOL_SOCKET, SO_ERROR, &err, &len);
    c->is_refused = r == 0 && err == ECONNREFUSED;
    if (r < 0 || err != 0 ||
        send(fd, preface, sizeof preface, MSG_NOSIGNAL) != (ssize_t)sizeof preface) {
        dial_failed(c);
        return;
    }
    c->packet_bytes = packet_bytes_of(fd);
    c->fd = -1; /* the stream owns the descriptor now */
    dial_stop(c);
    uuid_format(&c->peer, name);
    struct net_stream_conf conf = stream_conf(c, c->l->tls, name);
    if (net_stream_adopt(c->l->conf.loop, fd, &conf, &c->s) != 0) {
        c->s = NULL;
        on_conn_lost(c);
        return;
    }
    set_state_connecting(c, PING_EVERY);
    put_hello(c, LINK_FRAME_HELLO, c->priority == CLUSTER_PRIORITY_PROBE || c->backoff != 0);
}

/* Starts a non-blocking connect.  Returns the socket or -errno. */
static int dial_socket(const struct net_address *to)
{
    int one = 1, unacked_ms = (int)(UNACKED_MAX / USEC_MSEC);
    int fd = socket(to->sa.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &unacked_ms, sizeof unacked_ms);
    socklen_t len = to->sa.sa_family == AF_INET6 ? sizeof to->v6 : sizeof to->v4;
    if (connect(fd, &to->sa, len) < 0 && errno != EINPROGRESS) {
        int r = -errno;
        close(fd);
        return r;
    }
    return fd;
}

struct link_conn *cluster_conn_dial(struct cluster_link *l, const struct uuid *peer,
                                    const struct link_peer *p, enum cluster_priority priority,
                                    uint32_t loop)
{
    struct link_conn *c = cluster_conn_find(l, peer, priority, loop);
    if (c == NULL) {
        c = conn_new(l, priority, true);
        c->peer = *peer;
        c->loop = loop;
        map_put(&l->conns, conn_hash(peer, priority, loop), c);
    }
    must(c->state == LINK_ST_DOWN);
    if (net_loop_now(l->conf.loop) < c->retry_at)
        return c;
    l->stats.connects++;
    c->fd = dial_socket(&p->addr);
    c->is_refused = c->fd == -ECONNREFUSED;
    if (c->fd < 0) {
        l->stats.connects_failed++;
        back_off(c);
        return c;
    }
    c->dial = net_watch_new(l->conf.loop, c->fd, NET_WATCH_WRITE, on_connect_done, c);
    set_state_connecting(c, CONNECT_TIMEOUT);
    return c;
}

void cluster_link_adopt(struct cluster_link *l, int fd, enum cluster_priority priority,
                        struct net_tls *server_tls)
{
    struct link_conn *c = conn_new(l, priority, false);
    struct net_stream_conf conf = stream_conf(c, server_tls, NULL);
    c->loop = l->conf.index;
    c->packet_bytes = packet_bytes_of(fd);
    if (net_stream_adopt(l->conf.loop, fd, &conf, &c->s) != 0) {
        mem_free(c);
        return;
    }
    list_push_back(&l->accepted, &c->link);
    set_state_connecting(c, PING_EVERY);
}
