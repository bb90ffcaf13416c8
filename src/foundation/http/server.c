/* The HTTP server, based on the one of libevent.  SPDX-License-Identifier: Apache-2.0
 *
 * libevent parses HTTP; this file does not. */
#include "http/server_priv.h"

#include <errno.h>
#include <event2/bufferevent_ssl.h>
#include <event2/listener.h>
#include <openssl/ssl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "base/mem.h"
#include "http/socket_priv.h"

#define BODY_BYTES_MAX ((size_t)1024 * 1024)
#define HEAD_BYTES_MAX 16384
#define IDLE_USEC_MAX (30 * USEC_SEC)
#define SEND_USEC_MAX (60 * USEC_SEC)
#define CONNECTION_COUNT_MAX 256
/* Beyond it the kernel drops a SYN, and a health check in a flood of connections would wait a second. */
#define BACKLOG 4096

/* The budgets of the groups, in addition to the room for their largest requests. */
#define STRANGERS_BYTES ((size_t)4 << 20)
#define KNOWN_BYTES ((size_t)64 << 20)

void http_server_keep_turn_short(struct http_server *h)
{
    struct event_base *base = net_loop_event_base(h->loop);
    net_loop_begin_turn(h->loop);

    /* libevent polls again for as long as it has postponed callbacks, which clients with pipelined
     * requests can keep up.  The timers and deferred calls of the loop would wait, and a new connection
     * would be read before on_adopt. */
    must(event_base_loopexit(base, NULL) == 0);

    /* One poll can bring a handshake or a large request on each connection.  libevent keeps the events
     * that it has not handled for the next turn. */
    if (net_loop_is_turn_long(h->loop))
        must(event_base_loopbreak(base) == 0);
}

/* ---- new connections ---- */

/* Takes over the connections that libevent has accepted in this turn. */
static void on_adopt(void *arg)
{
    struct http_server *h = arg;
    for (struct http_conn *c; (c = list_first(&h->accepted, struct http_conn, link)) != NULL;)
        http_conn_adopt(c);
    http_handshakes_begin(h, net_loop_now(h->loop));

    must(evconnlistener_enable(evhttp_bound_socket_get_listener(h->bound)) == 0);
}

/* libevent has no callback for the steps of a handshake, which cost a millisecond each. */
/* NOLINTNEXTLINE(readability-function-size): OpenSSL prescribes the parameters */
static void on_tls_record(int is_written, int version, int type, const void *bytes, size_t len,
                          SSL *ssl, void *arg)
{
    (void)version;
    (void)bytes;
    (void)len;
    (void)ssl;
    if (type == SSL3_RT_HANDSHAKE && !is_written)
        http_server_keep_turn_short(arg);
}

static struct bufferevent *tls_bufferevent_new(struct event_base *base, struct http_server *h)
{
    SSL *ssl = net_tls_ssl_new(h->conf.tls);
    SSL_set_msg_callback(ssl, on_tls_record);
    SSL_set_msg_callback_arg(ssl, h);

    /* libevent waits until the socket is readable.  It would never process bytes that OpenSSL has
     * read ahead together with the end of the handshake. */
    SSL_set_read_ahead(ssl, 0);
    struct bufferevent *b = bufferevent_openssl_socket_new(base, -1, ssl, BUFFEREVENT_SSL_ACCEPTING,
                                                           BEV_OPT_CLOSE_ON_FREE);
    if (b)
        bufferevent_openssl_set_allow_dirty_shutdown(b, 1);
    return b;
}

/* libevent has accepted a connection and creates its evhttp_connection right after this call.
 * on_adopt looks for it later in this turn, before any other event of the connection. */
static struct bufferevent *on_accept(struct event_base *base, void *arg)
{
    struct http_server *h = arg;
    http_server_keep_turn_short(h);
    struct bufferevent *b = h->conf.tls ? tls_bufferevent_new(base, h)
                                        : bufferevent_socket_new(base, -1, BEV_OPT_CLOSE_ON_FREE);
    must(b != NULL);
    struct http_conn *c = mem_new(sizeof *c);
    *c = (struct http_conn){.http = h, .bev = b};
    list_init(&c->handshake_link);
    list_push_back(&h->accepted, &c->link);
    h->connection_count++;
    net_loop_defer(h->loop, &h->adopt);

    /* libevent accepts until the backlog is empty, which a flood of connections prevents. */
    if (net_loop_is_turn_long(h->loop))
        must(evconnlistener_disable(evhttp_bound_socket_get_listener(h->bound)) == 0);
    return b;
}

/* ---- the server ---- */

static void configure_server(struct http_server *h)
{
    /* http_conns_expire must fire before the timeout of libevent, which sends no response */
    usec_t idle = 2 * h->conf.idle_usec_max;
    struct timeval tv = {.tv_sec = (time_t)(idle / USEC_SEC),
                         .tv_usec = (suseconds_t)(idle % USEC_SEC)};
    evhttp_set_timeout_tv(h->server, &tv);
    evhttp_set_max_headers_size(h->server, (ssize_t)h->conf.head_bytes_max);
    evhttp_set_max_body_size(h->server, (ssize_t)h->conf.body_bytes_max);
    evhttp_set_allowed_methods(h->server, EVHTTP_REQ_GET | EVHTTP_REQ_POST | EVHTTP_REQ_PUT |
                                              EVHTTP_REQ_DELETE | EVHTTP_REQ_HEAD |
                                              EVHTTP_REQ_OPTIONS | EVHTTP_REQ_PATCH);
    evhttp_set_default_content_type(h->server, NULL);
    evhttp_set_gencb(h->server, http_request_begin, h);
    evhttp_set_bevcb(h->server, on_accept, h);
}

static void apply_defaults(struct http_server_conf *c)
{
    if (c->head_bytes_max == 0)
        c->head_bytes_max = HEAD_BYTES_MAX;
    if (c->body_bytes_max == 0)
        c->body_bytes_max = BODY_BYTES_MAX;
    if (c->idle_usec_max == 0)
        c->idle_usec_max = IDLE_USEC_MAX;
    if (c->send_usec_max == 0)
        c->send_usec_max = SEND_USEC_MAX;
    if (c->connection_count_max == 0)
        c->connection_count_max = CONNECTION_COUNT_MAX;
}

static void groups_init(struct http_server *h)
{
    size_t body_bytes = h->conf.body_bytes_max;
    if (body_bytes < h->conf.large_bytes_max)
        body_bytes = h->conf.large_bytes_max;

    size_t request_bytes = h->conf.head_bytes_max + body_bytes;
    http_group_init(&h->strangers, STRANGERS_BYTES + request_bytes);
    http_group_init(&h->known, KNOWN_BYTES + HTTP_LARGE_REQUESTS_MAX * request_bytes);
}

int http_server_new(struct net_loop *l, const struct http_server_conf *conf, char out_error[256],
                    struct http_server **out_http)
{
    struct http_server *h = mem_new(sizeof *h);
    h->loop = l;
    h->conf = *conf;
    apply_defaults(&h->conf);
    list_init(&h->requests);
    list_init(&h->accepted);
    list_init(&h->waiting);
    list_init(&h->busy);
    list_init(&h->sending);
    list_init(&h->handshakes);
    net_timer_init(&h->handshake_timer, http_handshakes_begin, h);
    groups_init(h);
    net_defer_init(&h->adopt, on_adopt, h);
    net_defer_init(&h->trim, http_conns_trim, h);
    net_defer_init(&h->error_page, http_error_pages_replace, h);
    net_timer_init(&h->timer, http_conns_expire, h);
    int fd = http_socket_new(conf, out_error);
    if (fd < 0) {
        mem_free(h);
        return err_trace(fd);
    }
    h->server = evhttp_new(net_loop_event_base(l));
    must(h->server != NULL);
    configure_server(h);
    h->bound = listen(fd, BACKLOG) == 0 ? evhttp_accept_socket_with_handle(h->server, fd) : NULL;
    if (!h->bound) {
        int r = errno ? -errno : -ENOMEM;
        close(fd);
        evhttp_free(h->server);
        mem_free(h);
        return http_socket_error(out_error, r, conf->unix_path ? conf->unix_path : conf->address);
    }
    h->conf.tls = conf->tls ? net_tls_ref(conf->tls) : NULL;
    if (conf->unix_path)
        h->unix_path = mem_dup_text(conf->unix_path);
    *out_http = h;
    return 0;
}

struct http_server *http_server_free(struct http_server *h)
{
    if (!h)
        return NULL;
    list_pop_each (q, &h->requests, struct http_request, link) {
        if (q->is_streamed)
            http_reply_end(q);
        else
            http_reply(q, 503, "text/plain", STR("stopping\n"));
    }
    on_adopt(h); /* so that on_closed is called for the new connections too */
    evhttp_free(h->server);
    must(h->connection_count == 0);
    net_defer_del(&h->adopt);
    net_defer_del(&h->trim);
    net_defer_del(&h->error_page);
    net_timer_del(h->loop, &h->timer);
    net_timer_del(h->loop, &h->handshake_timer);
    net_tls_unref(h->conf.tls);
    if (h->unix_path)
        (void)unlink(h->unix_path);
    mem_free(h->unix_path);
    return mem_free(h);
}

struct http_stat http_stat(const struct http_server *h)
{
    return (struct http_stat){.connection_count = h->connection_count,
                              .closed_full = h->closed_full,
                              .closed_slow = h->closed_slow};
}
