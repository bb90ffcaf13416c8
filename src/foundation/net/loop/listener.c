/* Accepts clients.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. Only the accept loop accepts and uses `watch`, `tokens` and `pause_timer`.
 *    Counters are atomic.
 * 2. loop_connections[i] counts a connection from accept until net_listener_uncount, exactly once.
 * 3. refs counts the owner, each stream, and each connection on its way to its loop.  The last
 *    reference frees the memory.
 *
 * The listener never reads from a connection. */
#include "net/listener.h"

#include <errno.h>
#include <grp.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <strings.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/err.h"
#include "base/mem.h"
#include "net/loop/listener_priv.h"
#include "net/loop/stream_priv.h"
#include "net/tls/tls_priv.h"

#define ACCEPT_COUNT_MAX 64                 /* per turn */
#define ACCEPT_PAUSE_USEC (100 * USEC_MSEC) /* when no descriptors are free */
#define BACKLOG 4096

struct net_listener {
    struct net_listener_conf conf;
    struct net_loop *accept_loop;
    struct net_loop **loop;
    _Atomic uint64_t *loop_connections; /* connections by index in loop[] */
    struct net_cidr *proxy_from;
    char *address, *ws_path, *ws_protocol;
    struct net_address bound;
    struct net_watch *watch;
    struct net_timer pause_timer; /* resumes accepting */
    uint64_t tokens; /* connections that may still be accepted in this second, in millionths */
    usec_t refilled_at;
    int fd;
    bool is_waiting, is_closed, is_stopped, owns_socket_file;
    _Atomic bool is_freed;      /* the owner has called net_listener_free */
    _Atomic unsigned rate;      /* conf.connect_per_sec_max */
    _Atomic uint64_t count_max; /* conf.connection_count_max */
    _Atomic uint64_t refs, connections;
    _Atomic uint64_t refused_full, refused_proxy, failed_handshake;
};

struct handoff { /* a connection on its way to its loop */
    struct net_message message;
    struct net_listener *listener;
    struct net_address peer;
    int fd;
    uint32_t loop_index; /* index in loop[] */
    bool is_proxied;
};

/* Releases a reference.  The listener and each accepted connection hold one. */
static void unref(struct net_listener *n)
{
    if (atomic_fetch_sub(&n->refs, 1) != 1)
        return;
    net_tls_unref(n->conf.tls);
    mem_free(n->loop);
    mem_free(n->loop_connections);
    mem_free(n->proxy_from);
    mem_free(n->address);
    mem_free(n->ws_path);
    mem_free(n->ws_protocol);
    mem_free(n);
}

void net_listener_unref(struct net_listener *n)
{
    unref(n);
}

/* Passes a stream whose handshakes are complete to the owner of the listener. */
void net_listener_opened(struct net_stream *s)
{
    if (!atomic_load(&s->listener->is_freed))
        s->listener->conf.accepted(s->listener->conf.arg, s->loop, s);
}

static void report_refusal(struct net_listener *n, struct net_loop *here,
                           const struct net_address *peer, enum net_listener_refusal kind,
                           const char *why)
{
    if (n->conf.refused && !atomic_load(&n->is_freed))
        n->conf.refused(n->conf.arg, here, peer, kind, why);
}

/* True when the client closed the connection and sent nothing after the PROXY header. */
static bool is_silent(const struct net_stream *s)
{
    bool is_by_peer = s->end_reason == NET_STREAM_END_PEER || s->err == -ECONNRESET;
    if (!is_by_peer || (s->extra && s->extra->head.n > 0))
        return false;
    if (s->stage != NET_STREAM_TLS)
        return true;

    /* It has left while its first bytes waited for their turn. */
    if (!s->tls)
        return !net_stream_has_unread(s);
    return !net_tls_link_has_received(s->tls);
}

static bool has_tls_failure(const struct net_stream *s, enum net_tls_link_failure failure)
{
    return s->stage == NET_STREAM_TLS && s->tls && net_tls_link_failure(s->tls) == failure;
}

/* Load balancers check a port for WebSocket with an ordinary request, and expect its refusal. */
static bool is_plain_http(const struct net_stream *s)
{
    if (s->stage == NET_STREAM_TLS)
        return has_tls_failure(s, NET_TLS_LINK_HTTP);
    if (s->stage != NET_STREAM_WS)
        return false;

    struct str head = buf_str(&s->extra->head), word = STR("websocket");
    for (size_t at = 0; at + word.n <= head.n; at++)
        if (strncasecmp(head.p + at, word.p, word.n) == 0)
            return false;
    return true;
}

static enum net_listener_refusal refusal_of(const struct net_stream *s)
{
    if (s->err == NET_STREAM_E_DISPLACED)
        return NET_LISTENER_FULL;
    if (s->extra && s->extra->has_unexpected_proxy)
        return NET_LISTENER_PROXY;
    if (is_silent(s))
        return NET_LISTENER_SILENT;
    if (has_tls_failure(s, NET_TLS_LINK_CERTIFICATE))
        return NET_LISTENER_CERTIFICATE;
    if (s->stage == NET_STREAM_WS && s->extra->head.n > 0 && s->extra->head.p[0] < ' ')
        return NET_LISTENER_BROKEN; /* another protocol than HTTP: the client waits in vain */
    if (is_plain_http(s))
        return NET_LISTENER_UNFINISHED;

    bool is_error =
        s->end_reason == NET_STREAM_END_ERROR && s->err != -ECONNRESET && s->err != -EPIPE;
    if (is_error)
        return NET_LISTENER_BROKEN;
    return net_stream_tls_was_delayed(s) ? NET_LISTENER_OVERLOADED : NET_LISTENER_UNFINISHED;
}

static void report_failed_handshake(const struct net_stream *s)
{
    static const char *const stage[] = {[NET_STREAM_PROXY] = "PROXY header",
                                        [NET_STREAM_TLS] = "TLS handshake",
                                        [NET_STREAM_WS] = "WebSocket handshake"};
    char text[256];
    const char *why = s->end_reason == NET_STREAM_END_PEER      ? "the client left"
                      : s->end_reason == NET_STREAM_END_TIMEOUT ? "not done in time"
                      : s->extra && s->extra->refusal           ? s->extra->refusal
                                                                : net_stream_error_text(s);
    snprintf(text, sizeof text, "%s: %s", stage[s->stage], why);
    report_refusal(s->listener, s->loop, &s->peer, refusal_of(s), text);
}

/* Removes a closing stream from the connection counts, once, and reports a failed handshake. */
void net_listener_uncount(struct net_stream *s)
{
    struct net_listener *n = s->listener;
    if (s->is_uncounted)
        return;
    s->is_uncounted = true;
    if (s->stage == NET_STREAM_PROXY)
        atomic_fetch_add(&n->refused_proxy, 1);
    else if (s->stage < NET_STREAM_OPEN)
        atomic_fetch_add(&n->failed_handshake, 1);
    if (s->stage < NET_STREAM_OPEN)
        report_failed_handshake(s);
    atomic_fetch_sub(&n->loop_connections[s->listener_loop_index], 1);
    atomic_fetch_sub(&n->connections, 1);
}

/* Creates the stream of an accepted connection and starts its handshakes. Runs on the loop of the
 * connection. */
static void start_stream(struct net_loop *here, const struct handoff *handoff)
{
    struct net_listener *n = handoff->listener;
    struct net_stream *s = net_stream_new(here, handoff->fd);
    s->is_accepted = true;
    s->peer = handoff->peer;
    s->listener = n; /* takes over the reference of the handoff */
    s->listener_loop_index = handoff->loop_index;
    s->limits = &n->conf.limits;
    s->budget = n->conf.limits.budget;
    list_push_back(&here->unowned, &s->flush);
    if (handoff->is_proxied || n->conf.tls || n->ws_path) {
        struct net_stream_extra *extra = net_stream_extra(s);
        extra->tls = n->conf.tls ? net_tls_ref(n->conf.tls) : NULL;
        extra->ws_path = mem_dup_text(n->ws_path);
        extra->ws_protocol = mem_dup_text(n->ws_protocol);
        net_stream_set_handshake_timer(s);
    }
    s->stage = NET_STREAM_PROXY;
    if (n->conf.limits.needs_login) {
        net_stranger_begin(s, n->conf.loop_count);
        net_stream_update_charge(s);
    }
    if (handoff->is_proxied)
        net_stream_update_events(s);
    else
        net_stream_advance(s);
}

static void on_handoff(struct net_loop *here, struct net_message *message)
{
    struct handoff *handoff = container_of(message, struct handoff, message);
    start_stream(here, handoff);
    mem_free(handoff);
}

static size_t least_loaded_loop(const struct net_listener *n)
{
    size_t best = 0;
    for (size_t i = 1; i < n->conf.loop_count; i++)
        if (atomic_load_explicit(&n->loop_connections[i], memory_order_relaxed) <
            atomic_load_explicit(&n->loop_connections[best], memory_order_relaxed))
            best = i;
    return best;
}

static bool is_proxied(const struct net_listener *n, const struct net_address *peer)
{
    for (size_t i = 0; i < n->conf.proxy_from_count; i++)
        if (net_cidr_contains(&n->proxy_from[i], peer))
            return true;
    return false;
}

static struct net_address peer_of(int fd, const struct sockaddr_storage *ss)
{
    struct net_address a = {0};
    if (ss->ss_family == AF_UNIX) {
        struct ucred c;
        socklen_t len = sizeof c;
        a.sa.sa_family = AF_UNIX;
        if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &c, &len) == 0)
            a.pid = (uint32_t)c.pid;
    } else {
        memcpy(&a.v6, ss, sizeof a.v6);
    }
    return a;
}

/* Assigns a new connection to the loop with the fewest connections, or closes it at the limit. */
static void accept_one(struct net_listener *n, int fd, const struct sockaddr_storage *ss)
{
    uint64_t max = atomic_load(&n->count_max);
    struct net_address peer = peer_of(fd, ss);
    bool is_out_of_fds = n->conf.fd_max && fd >= n->conf.fd_max;
    if (is_out_of_fds || (max && atomic_load(&n->connections) >= max)) {
        atomic_fetch_add(&n->refused_full, 1);
        if (is_out_of_fds)
            report_refusal(n, n->accept_loop, &peer, NET_LISTENER_NO_FILES,
                           "no more open files for clients");
        else
            report_refusal(n, n->accept_loop, &peer, NET_LISTENER_FULL,
                           "too many connections here");
        close(fd);
        return;
    }
    struct handoff *handoff = mem_new(sizeof *handoff);
    handoff->listener = n;
    handoff->fd = fd;
    handoff->peer = peer;
    handoff->is_proxied = is_proxied(n, &handoff->peer);
    handoff->loop_index = (uint32_t)least_loaded_loop(n);
    atomic_fetch_add(&n->refs, 1);
    atomic_fetch_add(&n->connections, 1);
    atomic_fetch_add(&n->loop_connections[handoff->loop_index], 1);
    struct net_loop *to = n->loop[handoff->loop_index];
    if (to == n->accept_loop) {
        start_stream(to, handoff);
        mem_free(handoff);
    } else {
        net_loop_post(n->accept_loop, to, &handoff->message, on_handoff);
    }
}

static void pause_until(struct net_listener *n, usec_t at)
{
    n->watch = net_watch_free(n->watch);
    net_timer_set(n->accept_loop, &n->pause_timer, at);
}

/* Token bucket for the rate of new connections. A connection costs USEC_SEC tokens, and `rate` tokens
 * come each microsecond, up to those of one second. Returns whether a connection may be accepted
 * now. If not, accepting pauses until one may. */
static bool token_take(struct net_listener *n)
{
    unsigned rate = atomic_load_explicit(&n->rate, memory_order_relaxed);
    if (rate == 0)
        return true;
    usec_t now = n->accept_loop->now;
    uint64_t full = (uint64_t)rate * USEC_SEC;
    n->tokens += usec_until(n->refilled_at, now) * rate;
    if (n->tokens > full)
        n->tokens = full;
    n->refilled_at = now;
    if (n->tokens < USEC_SEC) {
        pause_until(n, now + (USEC_SEC - n->tokens) / rate + 1);
        return false;
    }
    n->tokens -= USEC_SEC;
    return true;
}

/* Accepts at most ACCEPT_COUNT_MAX connections per turn, and no more than the rate limit allows. */
static void on_acceptable(void *arg, unsigned events)
{
    (void)events;
    struct net_listener *n = arg;
    for (int i = 0; i < ACCEPT_COUNT_MAX; i++) {
        struct sockaddr_storage ss = {0};
        socklen_t len = sizeof ss;
        if (!token_take(n))
            return;
        int fd = accept4(n->fd, (struct sockaddr *)&ss, &len, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd >= 0) {
            accept_one(n, fd, &ss);
            continue;
        }
        /* no connection was accepted: return its tokens */
        n->tokens += atomic_load(&n->rate) ? USEC_SEC : 0;
        if (errno == EAGAIN)
            return;
        if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
            int r = errno;
            log_line(n->conf.log, LOG_LEVEL_WARN, "listener.accept.failed",
                     "cannot accept on %s: %s; trying again", n->address, strerrordesc_np(r));
            report_refusal(n, n->accept_loop, NULL, NET_LISTENER_NOT_ACCEPTED, strerrordesc_np(r));
            pause_until(n, usec_add(n->accept_loop->now, ACCEPT_PAUSE_USEC));
            return;
        }
    }
}

static void on_pause_over(void *arg, usec_t now)
{
    (void)now;
    struct net_listener *n = arg;
    n->watch = net_watch_new(n->accept_loop, n->fd, NET_WATCH_READ, on_acceptable, n);
}

/* Opening the socket. */

static int listen_error(char out_error[NET_LISTENER_ERROR_MAX], int r, const char *where,
                        const char *hint)
{
    snprintf(out_error, NET_LISTENER_ERROR_MAX, "cannot listen on %s: %s%s%s", where,
             strerrordesc_np(-r), hint[0] ? "; " : "", hint);
    return r;
}

/* Suggests how to fix a failed bind; "" without a suggestion. */
static const char *bind_hint(int r, bool is_unix)
{
    if (r == -EADDRINUSE)
        return "another process already listens there";
    if (is_unix)
        return r == -EPERM || r == -EINVAL ? "its group must be one of this process" : "";
    if (r == -EACCES)
        return "ports below 1024 need CAP_NET_BIND_SERVICE (AmbientCapabilities= in the unit)";
    if (r == -EADDRNOTAVAIL)
        return "this machine does not have that address";
    return "";
}

/* Parses "ADDRESS:PORT". An empty address or "*" means all addresses of IPv4 and IPv6. */
static int tcp_address_parse(struct str text, struct net_address *out, char *out_error)
{
    struct str host;
    uint16_t port;
    if (net_address_split(text, &host, &port) == 0 && (host.n == 0 || str_eq(host, STR("*")))) {
        memset(out, 0, sizeof *out);
        out->v6.sin6_family = AF_INET6;
        net_address_set_port(out, port);
        return 0;
    }
    if (net_address_parse(text, out) == 0)
        return 0;
    snprintf(out_error, NET_LISTENER_ERROR_MAX,
             "cannot listen on \"%.*s\": write ADDRESS:PORT, for example 127.0.0.1:1883, "
             "[::1]:1883 or *:1883",
             STR_ARG(text));
    return -EINVAL;
}

static int bind_to(int fd, const struct net_address *a)
{
    return bind(fd, &a->sa, a->sa.sa_family == AF_INET ? sizeof a->v4 : sizeof a->v6);
}

/* Returns a bound socket, or -errno. */
static int tcp_bind(struct net_address *a)
{
    int one = 1, off = 0;
    int fd = socket(a->sa.sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 && errno == EAFNOSUPPORT && IN6_IS_ADDR_UNSPECIFIED(&a->v6.sin6_addr)) {
        /* IPv6 is disabled on this machine: listen on all IPv4 addresses */
        uint16_t port = net_address_port(a);
        memset(a, 0, sizeof *a);
        a->v4.sin_family = AF_INET;
        net_address_set_port(a, port);
        fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    }
    if (fd < 0)
        return -errno;
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    if (a->sa.sa_family == AF_INET6)
        (void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof off);
    if (bind_to(fd, a) < 0) {
        int r = -errno;
        close(fd);
        return r;
    }
    return fd;
}

/* A socket file without a listener was left behind by a process that died. */
static bool unix_is_stale(const struct sockaddr_un *un)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return false;
    bool is_stale =
        connect(fd, (const struct sockaddr *)un, sizeof *un) < 0 && errno == ECONNREFUSED;
    close(fd);
    return is_stale;
}

int net_listener_unix_bind(const char *path, unsigned mode, const char *group)
{
    struct sockaddr_un un = {.sun_family = AF_UNIX};
    if (strlen(path) >= sizeof un.sun_path)
        return -ENAMETOOLONG;
    str_copy(un.sun_path, sizeof un.sun_path, str_of(path));
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -errno;
    struct stat st;
    if (lstat(path, &st) == 0 && S_ISSOCK(st.st_mode) && unix_is_stale(&un))
        (void)unlink(path);
    int r = bind(fd, (struct sockaddr *)&un, sizeof un) < 0 ? -errno : 0;
    if (r == 0 && group) {
        struct group *g = getgrnam(group);
        bool has_group =
            g && stat(path, &st) == 0 && st.st_gid == g->gr_gid; /* chown may be forbidden */
        if (!has_group && (!g || chown(path, (uid_t)-1, g->gr_gid) < 0))
            r = g ? -errno : -ESRCH;
    }
    if (r == 0 && chmod(path, mode ? mode : 0660) < 0)
        r = -errno;
    if (r) {
        close(fd);
        return r;
    }
    return fd;
}

int net_listener_probe_bind(const char *address, char out_error[NET_LISTENER_ERROR_MAX])
{
    struct net_address a;
    int r = tcp_address_parse(str_of(address), &a, out_error);
    if (r)
        return r;
    int fd = tcp_bind(&a);
    return fd < 0 ? listen_error(out_error, fd, address, bind_hint(fd, false)) : fd;
}

/* With SO_REUSEADDR, another process could take the port of a socket that does not listen. */
static void port_reserve(int fd)
{
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){0}, sizeof(int));
}

/* Binds or adopts the socket of conf and listens on it. Sets n->fd and n->bound. */
static int socket_open(struct net_listener *n, const struct net_listener_conf *conf,
                       char *out_error)
{
    int fd = conf->fd, r = 0;
    struct net_address a = {0};
    switch (conf->kind) {
    case NET_LISTENER_TCP:
        r = tcp_address_parse(str_of(conf->address), &a, out_error);
        if (r)
            return r;
        fd = tcp_bind(&a);
        break;
    case NET_LISTENER_UNIX:
        fd = net_listener_unix_bind(conf->address, conf->unix_mode, conf->unix_group);
        n->owns_socket_file = fd >= 0;
        break;
    case NET_LISTENER_FD:
        if (evutil_make_socket_nonblocking(fd) < 0)
            r = -errno;
        break;
    }
    if (fd < 0)
        r = fd;
    n->is_closed = conf->is_closed && conf->kind == NET_LISTENER_TCP;
    if (r == 0 && n->is_closed)
        port_reserve(fd);
    else if (r == 0 && listen(fd, BACKLOG) < 0)
        r = -errno;
    if (r) {
        if (fd >= 0)
            close(fd);
        return listen_error(out_error, r, conf->address ? conf->address : "the socket handed over",
                            bind_hint(r, conf->kind == NET_LISTENER_UNIX));
    }
    int one = 1; /* accepted sockets inherit both options */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &one, sizeof one);
    struct sockaddr_storage ss = {0};
    socklen_t len = sizeof ss;
    must(getsockname(fd, (struct sockaddr *)&ss, &len) == 0);
    if (ss.ss_family == AF_UNIX)
        n->bound.sa.sa_family = AF_UNIX;
    else
        memcpy(&n->bound.v6, &ss, sizeof n->bound.v6);
    n->fd = fd;
    return 0;
}

static void accept_if_allowed(struct net_listener *n)
{
    if (!n->is_waiting && !n->is_closed)
        n->watch = net_watch_new(n->accept_loop, n->fd, NET_WATCH_READ, on_acceptable, n);
}

int net_listener_new(struct net_loop *accept_loop, const struct net_listener_conf *conf,
                     char out_error[NET_LISTENER_ERROR_MAX], struct net_listener **out_listener)
{
    must(conf->loop_count >= 1);
    struct net_listener *n = mem_new(sizeof *n);
    int r = socket_open(n, conf, out_error);
    if (r) {
        mem_free(n);
        return err_trace(r);
    }
    char bound[NET_ADDRESS_TEXT];
    (void)net_address_format(&n->bound, bound);
    n->conf = *conf;
    n->accept_loop = accept_loop;
    n->address = mem_dup_text(conf->address ? conf->address : bound);
    n->ws_path = mem_dup_text(conf->ws_path);
    n->ws_protocol = mem_dup_text(conf->ws_protocol);
    n->conf.tls = conf->tls ? net_tls_ref(conf->tls) : NULL;
    n->loop = mem_dup(conf->loop, conf->loop_count * sizeof *n->loop);
    n->loop_connections = mem_new(conf->loop_count * sizeof *n->loop_connections);
    n->proxy_from = mem_dup(conf->proxy_from, conf->proxy_from_count * sizeof *n->proxy_from);
    atomic_store(&n->rate, conf->connect_per_sec_max);
    atomic_store(&n->count_max, conf->connection_count_max);
    atomic_store(&n->refs, 1);
    n->tokens = (uint64_t)conf->connect_per_sec_max * USEC_SEC;
    n->refilled_at = accept_loop->now;
    net_timer_init(&n->pause_timer, on_pause_over, n);
    n->is_waiting = conf->is_waiting;
    accept_if_allowed(n);
    *out_listener = n;
    return 0;
}

void net_listener_begin(struct net_listener *n)
{
    if (!n->is_waiting || n->is_stopped)
        return;
    n->is_waiting = false;
    accept_if_allowed(n);
}

static int port_close(struct net_listener *n)
{
    if (shutdown(n->fd, SHUT_RD) < 0)
        return -errno;
    n->is_closed = true;
    n->watch = net_watch_free(n->watch);
    net_timer_del(n->accept_loop, &n->pause_timer);

    /* The kernel has taken back a port that it had chosen.  For any other port, this bind fails. */
    (void)bind_to(n->fd, &n->bound);
    port_reserve(n->fd);
    return 0;
}

static int port_open(struct net_listener *n)
{
    (void)setsockopt(n->fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    if (listen(n->fd, BACKLOG) < 0)
        return -errno;
    n->is_closed = false;
    accept_if_allowed(n);
    return 0;
}

int net_listener_set_closed(struct net_listener *n, bool is_closed)
{
    if (n->conf.kind != NET_LISTENER_TCP || n->is_stopped || n->is_closed == is_closed)
        return 0;
    return is_closed ? port_close(n) : port_open(n);
}

void net_listener_stop(struct net_listener *n)
{
    if (n->is_stopped)
        return;
    n->is_stopped = true;
    n->watch = net_watch_free(n->watch);
    net_timer_del(n->accept_loop, &n->pause_timer);
    if (n->owns_socket_file)
        (void)unlink(n->address);
    close(n->fd);
}

struct net_listener *net_listener_free(struct net_listener *n)
{
    if (n) {
        net_listener_stop(n);
        atomic_store(&n->is_freed, true);
        unref(n);
    }
    return NULL;
}

bool net_listener_is_paused(const struct net_listener *n)
{
    return net_timer_is_set(&n->pause_timer);
}

const struct net_address *net_listener_address(const struct net_listener *n)
{
    return &n->bound;
}

struct net_listener_stats net_listener_stats(struct net_listener *n)
{
    return (struct net_listener_stats){
        .refused_full_count = atomic_load(&n->refused_full),
        .refused_proxy_count = atomic_load(&n->refused_proxy),
        .failed_handshake_count = atomic_load(&n->failed_handshake),
        .connection_count = atomic_load(&n->connections),
    };
}
