/* The HTTP server, based on the one of libevent.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. A request is in http->requests from its arrival until its response.  When the server is freed,
 *    it answers the remaining requests with 503.
 * 2. A connection is in exactly one of the lists accepted, waiting, busy and sending.
 *    connection_count counts all of them, from the accept by libevent to the close.
 * 3. waiting and sending are ordered by the time at which the connections entered them.  One timer
 *    ends the first connection of each list when its time is up.
 * 4. When libevent answers a request itself, the page is replaced by one sentence, and `refused` is
 *    called.
 * 5. A connection that has left `accepted` is in one of the groups `strangers` and `known`.  At the end
 *    of a turn, both are within their budgets (share_priv.h).
 *
 * libevent parses HTTP; this file does not. */
#include "http/server.h"

#include <errno.h>
#include <event2/buffer.h>
#include <event2/bufferevent.h>
#include <event2/bufferevent_ssl.h>
#include <event2/http.h>
#include <event2/http_struct.h>
#include <event2/keyvalq_struct.h>
#include <event2/listener.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "base/mem.h"
#include "http/share_priv.h"
#include "http/socket_priv.h"
#include "net/loop.h"
#include "net/tls.h"

#define BODY_BYTES_MAX ((size_t)1024 * 1024)
#define HEAD_BYTES_MAX 16384
#define IDLE_USEC_MAX (30 * USEC_SEC)
#define SEND_USEC_MAX (60 * USEC_SEC)
#define CONNECTION_COUNT_MAX 256
#define BACKLOG 128
#define LARGE_REQUESTS_MAX 4u /* of each group */
#define HEADER_COUNT_MAX 2048u
#define CREDENTIAL_WITHIN_BYTES 16384u /* a later one counts only when the request is complete */
#define UNSENT_BYTES_MAX ((size_t)4 << 20) /* parts of a response that a client may leave unread */

/* The budgets of the groups, in addition to the room for their largest requests. */
#define STRANGERS_BYTES ((size_t)4 << 20)
#define KNOWN_BYTES ((size_t)64 << 20)

/* libevent takes a header out of its input in two pieces, and makes three allocations for it.  A head
 * of empty headers thus needs thirty times its size. */
#define PIECE_BYTES 64u

struct http_server {
    struct net_loop *loop;
    struct http_server_conf conf;
    struct evhttp *server;
    struct evhttp_bound_socket *bound;
    struct list requests;        /* that have no complete response yet */
    struct list accepted;        /* libevent has not created its evhttp_connection yet */
    struct list waiting;         /* for a complete request */
    struct list busy;            /* the request is being answered */
    struct list sending;         /* the response is being sent */
    struct http_group strangers; /* in the order of their arrival */
    struct http_group known;     /* in the order of their latest requests */
    struct net_defer adopt;      /* runs on_adopt */
    struct net_defer trim;       /* runs on_trim */
    struct net_defer error_page; /* runs on_error_page */
    struct net_timer timer;
    size_t connection_count;
    uint64_t closed_full, closed_slow;
    char *unix_path;
};

struct conn {
    struct list link;
    struct http_server *http;
    struct bufferevent *bev;
    struct evhttp_connection *ev; /* NULL while in `accepted` */
    struct http_request *request; /* while busy */
    const struct list *list;      /* the list that contains this connection */
    usec_t since;                 /* when the connection entered that list */
    bool has_partial_request;     /* in waiting: a part of a request has arrived */
    bool has_error_page;          /* in waiting: libevent has written a response itself */
    bool is_head;                 /* in waiting: that response is for a HEAD request */
    /* in waiting: the reason, if this file rejected the request; static */
    const char *fault;
    enum conn_size {
        CONN_USUAL,
        CONN_MAY_BE_LARGE, /* the request begins with conf.large_prefix */
        CONN_LARGE,        /* it has exceeded the usual limit */
        CONN_CROWDED_OUT,  /* it would have, but there were too many such requests */
    } size;
    size_t received;    /* bytes of the request, and of those that follow it */
    size_t piece_count; /* in which libevent has taken them */
    bool is_credential_checked;
    struct http_member member;
};

struct http_request {
    struct list link;
    struct http_server *http;
    struct conn *conn;
    struct evhttp_request *ev; /* NULL, like conn, after the connection has closed */
    char *path;
    bool is_streamed; /* http_reply_begin was called */
};

static void request_free(struct http_request *q)
{
    list_del(&q->link);
    mem_free(q->path);
    mem_free(q);
}

/* Makes libevent return after the events of its present poll.  It would poll again for as long as it has
 * postponed callbacks, which clients with pipelined requests can keep up.  The timers and deferred calls
 * of the loop would wait, and a new connection would be read before on_adopt. */
static void keep_turn_short(struct http_server *h)
{
    net_loop_begin_turn(h->loop);
    must(event_base_loopexit(net_loop_event_base(h->loop), NULL) == 0);
}

/* ---- connections ---- */

static struct conn *first_conn(const struct list *list)
{
    return list_first(list, struct conn, link);
}

/* Sets the timer to the earliest timeout of a connection. Both lists have the oldest first. */
static void arm_timer(struct http_server *h)
{
    const struct conn *waiting = first_conn(&h->waiting), *sending = first_conn(&h->sending);
    usec_t at = waiting ? waiting->since + h->conf.idle_usec_max : USEC_NEVER;
    if (sending && sending->since + h->conf.send_usec_max < at)
        at = sending->since + h->conf.send_usec_max;
    net_timer_set(h->loop, &h->timer, at);
}

/* Updates the memory of the connection in its group. */
static void conn_charge(struct conn *c)
{
    struct http_server *h = c->http;
    const struct http_group *g = c->member.group;

    /* The endpoint that works for a known client may still need the request, so its connection must not
     * give way.  It cannot grow either, as libevent does not read meanwhile. */
    if (g == &h->known && c->request && !c->request->is_streamed) {
        http_member_charge(&c->member, 0);
        return;
    }

    /* A response must be able to leave, however large it is. */
    size_t unsent = evbuffer_get_length(bufferevent_get_output(c->bev));
    if (unsent > g->bytes_max / 3)
        unsent = g->bytes_max / 3;
    http_member_charge(&c->member, c->received + c->piece_count * PIECE_BYTES + unsent);

    /* The caller may be libevent, in the middle of its work on the connection that has to go. */
    if (g->bytes > g->bytes_max) {
        net_loop_begin_turn(h->loop);
        net_loop_defer(h->loop, &h->trim);
    }
}

static void on_trim(void *arg)
{
    struct http_server *h = arg;
    struct http_group *group[] = {&h->strangers, &h->known};
    for (size_t i = 0; i < countof(group); i++) {
        for (struct http_member *m; (m = http_group_find_excess(group[i])) != NULL;) {
            h->closed_full++;
            evhttp_connection_free(container_of(m, struct conn, member)->ev);
        }
    }
}

/* Moves the connection to the list of its new state and restarts its timeout. */
static void conn_move(struct conn *c, struct list *to)
{
    list_del(&c->link);
    list_push_back(to, &c->link);
    c->list = to;
    c->has_partial_request = evbuffer_get_length(bufferevent_get_input(c->bev)) > 0;
    c->has_error_page = c->is_head = false;
    c->fault = NULL;
    c->size = CONN_USUAL;
    if (to == &c->http->waiting) { /* libevent keeps a request until its response has left */
        c->received = evbuffer_get_length(bufferevent_get_input(c->bev));
        c->piece_count = 0;
        c->is_credential_checked = false;
        conn_charge(c);
    }
    evhttp_connection_set_max_body_size(c->ev, (ssize_t)c->http->conf.body_bytes_max);
    c->since = net_loop_now(c->http->loop);
    arm_timer(c->http);
}

/* A waiting connection has no response to send, so any output is an error page of libevent.
 * libevent sends it in the next turn at the earliest. */
static void on_output(struct evbuffer *b, const struct evbuffer_cb_info *info, void *arg)
{
    struct conn *c = arg;
    (void)b;
    conn_charge(c);
    if (info->n_added == 0 || c->list != &c->http->waiting || c->has_error_page)
        return;
    net_loop_begin_turn(c->http->loop);
    c->has_error_page = true;
    net_loop_defer(c->http->loop, &c->http->error_page);
}

static bool begins_large_request(const struct conn *c, struct evbuffer *input)
{
    const struct http_server_conf *conf = &c->http->conf;
    char start[64];
    if (conf->large_bytes_max <= conf->body_bytes_max)
        return false;

    ssize_t n = evbuffer_copyout(input, start, sizeof start);
    return n > 0 && str_has_prefix(str_view(start, (size_t)n), str_of(conf->large_prefix));
}

static size_t count_large_requests(struct http_server *h, const struct http_group *group)
{
    size_t count = 0;
    list_each_item (c, &h->waiting, const struct conn, link)
        count += c->size == CONN_LARGE && c->member.group == group;
    return count;
}

/* libevent compares the size of a body with the limit of its connection after each read. */
static void limit_body(struct conn *c, struct evbuffer *input)
{
    const struct http_server_conf *conf = &c->http->conf;
    bool is_start = c->received == evbuffer_get_length(input);
    if (c->size == CONN_USUAL && is_start && begins_large_request(c, input)) {
        c->size = CONN_MAY_BE_LARGE;
        evhttp_connection_set_max_body_size(c->ev, (ssize_t)conf->large_bytes_max);
    }
    if (c->size != CONN_MAY_BE_LARGE || c->received <= conf->head_bytes_max + conf->body_bytes_max)
        return;

    if (count_large_requests(c->http, c->member.group) < LARGE_REQUESTS_MAX) {
        c->size = CONN_LARGE;
    } else {
        c->size = CONN_CROWDED_OUT;
        evhttp_connection_set_max_body_size(c->ev, (ssize_t)conf->body_bytes_max);
    }
}

/* libevent passes a request on only with its whole body.  Without a look at the head, the upload of an
 * operator would compete with strangers until then.  libevent leaves a line in the input until it is
 * complete. */
static void look_for_credential(struct conn *c, struct evbuffer *input)
{
    static const char name[] = "Authorization:";
    char text[CREDENTIAL_WITHIN_BYTES + 1];
    ssize_t n = evbuffer_copyout(input, text, CREDENTIAL_WITHIN_BYTES);
    text[n > 0 ? n : 0] = 0;
    const char *value = strcasestr(text, name);
    if (!value)
        return;

    value += strlen(name);
    value += strspn(value, " \t");
    size_t len = strcspn(value, "\r\n");
    if (value[len] == 0)
        return;

    struct http_server *h = c->http;
    c->is_credential_checked = true;
    net_loop_begin_turn(h->loop);
    if (h->conf.is_credential(h->conf.arg, str_view(value, len)))
        http_member_move(&c->member, &h->known);
}

/* Runs before libevent reads the new bytes, and whenever it has taken some. */
static void on_input(struct evbuffer *b, const struct evbuffer_cb_info *info, void *arg)
{
    struct conn *c = arg;
    struct http_server *h = c->http;
    if (info->n_added == 0) {
        c->piece_count++;
        conn_charge(c);
        return;
    }

    bool may_have_credential =
        h->conf.is_credential && !c->is_credential_checked && c->received < CREDENTIAL_WITHIN_BYTES;
    if (may_have_credential && c->member.group == &h->strangers)
        look_for_credential(c, b);

    c->has_partial_request = true;
    c->received += info->n_added;
    if (c->list == &h->waiting)
        limit_body(c, b);
    conn_charge(c);
}

/* libevent closes the connection.  A response that is still to come is dropped. */
static void on_closed(struct evhttp_connection *ev, void *arg)
{
    struct conn *c = arg;
    struct http_server *h = c->http;
    (void)ev;
    if (c->request) {
        /* when writing fails, libevent does not free a request whose response has begun */
        if (c->request->is_streamed && !evhttp_request_get_connection(c->request->ev))
            evhttp_request_free(c->request->ev);
        c->request->ev = NULL;
        c->request->conn = NULL;
    }
    (void)evbuffer_remove_cb(bufferevent_get_input(c->bev), on_input, c);
    (void)evbuffer_remove_cb(bufferevent_get_output(c->bev), on_output, c);
    list_del(&c->link);
    http_member_move(&c->member, NULL);
    h->connection_count--;
    arm_timer(h);
    mem_free(c);
}

/* ---- rejected requests ---- */

/* Reports a rejected request to the owner of the server, with the address or user ID of the
 * client. */
static void report_refusal(const struct conn *c, int status, struct str body)
{
    const struct http_server_conf *conf = &c->http->conf;
    evutil_socket_t fd = bufferevent_getfd(c->bev);
    struct net_address address;
    struct ucred cred;
    char peer[NET_ADDRESS_TEXT] = "?";
    if (!conf->refused)
        return;
    http_socket_peer_address(fd, &address);
    if (address.sa.sa_family == AF_UNIX && http_socket_peer_credentials(fd, &cred))
        snprintf(peer, sizeof peer, "uid %u", cred.uid);
    else if (address.sa.sa_family != AF_UNSPEC)
        (void)net_address_format_host(&address, peer);
    conf->refused(conf->arg, &(struct http_refusal){status, body, peer});
}

/* Writes a response that ends the connection. */
static void put_final_response(struct buf *b, int status, const char *phrase, struct str body)
{
    buf_printf(b,
               "HTTP/1.1 %d %s\r\nContent-Type: text/plain\r\nConnection: close\r\n"
               "Content-Length: %zu\r\n\r\n",
               status, phrase, body.n);
    buf_put_str(b, body);
}

/* Answers a request that took too long.  libevent would only close the connection. */
static void refuse_slow(const struct conn *c)
{
    SSL *ssl = c->http->conf.tls ? bufferevent_openssl_get_ssl(c->bev) : NULL;
    evutil_socket_t fd = bufferevent_getfd(c->bev);
    struct buf b = {0}, body = {0};
    buf_printf(&body, "the request did not arrive whole within %llu s",
               (unsigned long long)(c->http->conf.idle_usec_max / USEC_SEC));
    put_final_response(&b, 408, "Request Timeout", buf_str(&body));
    /* the result does not matter: the connection is closed in any case */
    if (ssl && SSL_is_init_finished(ssl))
        (void)SSL_write(ssl, b.p, (int)b.n);
    else if (!ssl && fd >= 0)
        (void)send(fd, b.p, b.n, MSG_NOSIGNAL | MSG_DONTWAIT);
    report_refusal(c, 408, buf_str(&body));
    buf_deinit(&b);
    buf_deinit(&body);
}

/* Replaces the error page that libevent has put into the output by one sentence. */
static void replace_error_page(struct conn *c)
{
    struct evbuffer *out = bufferevent_get_output(c->bev);
    struct buf b = {0}, body = {0};
    char head[16] = "";
    unsigned status = 0;
    (void)evbuffer_copyout(out, head, sizeof head - 1);
    c->has_error_page = false;
    if (sscanf(head, "HTTP/1.%*1u %3u", &status) != 1 || status < 400)
        return; /* status 100: the client may continue */
    const char *phrase = "Bad Request";
    const struct http_server_conf *conf = &c->http->conf;
    if (status == 413 && c->size == CONN_CROWDED_OUT) {
        status = 429;
        phrase = "Too Many Requests";
        buf_put_str(&body, STR("too many large requests at once: try again"));
    } else if (status == 413) {
        phrase = "Request Entity Too Large";
        buf_printf(&body, "the body is larger than %zu bytes",
                   c->size == CONN_USUAL ? conf->body_bytes_max : conf->large_bytes_max);
    } else if (status == 501) {
        status = 400;
        buf_printf(&body, "no such path and method");
    } else {
        status = 400;
        buf_put_str(&body, str_of(c->fault ? c->fault : "this is not a request of HTTP/1.1"));
    }
    put_final_response(&b, (int)status, phrase, buf_str(&body));
    if (c->is_head)
        b.n -= body.n;
    (void)evbuffer_unfreeze(out, 1); /* libevent freezes the output of a socket against changes */
    must(evbuffer_drain(out, evbuffer_get_length(out)) == 0);
    must(evbuffer_add(out, b.p, b.n) == 0);
    if (!c->http->conf.tls)
        (void)evbuffer_freeze(out, 1);
    report_refusal(c, (int)status, buf_str(&body));
    buf_deinit(&b);
    buf_deinit(&body);
}

static void on_error_page(void *arg)
{
    struct http_server *h = arg;
    for (struct list *x = h->waiting.next; x != &h->waiting; x = x->next) {
        struct conn *c = container_of(x, struct conn, link);
        if (c->has_error_page)
            replace_error_page(c);
    }
}

/* Closes the connections that take too long to send a request or to receive a response. */
static void on_timer(void *arg, usec_t now)
{
    struct http_server *h = arg;
    for (struct conn *c;
         (c = first_conn(&h->waiting)) && c->since + h->conf.idle_usec_max <= now;) {
        h->closed_slow++;
        if (c->has_partial_request)
            refuse_slow(c);
        evhttp_connection_free(c->ev);
    }
    for (struct conn *c;
         (c = first_conn(&h->sending)) && c->since + h->conf.send_usec_max <= now;) {
        h->closed_slow++;
        evhttp_connection_free(c->ev);
    }
    arm_timer(h);
}

/* ---- new connections ---- */

/* Returns the oldest known client that is in this list of the server, or NULL. */
static struct conn *oldest_known_conn(struct http_server *h, const struct list *list)
{
    list_each_item (c, &h->known.members, struct conn, member.link)
        if (c->list == list)
            return c;
    return NULL;
}

/* Chooses the connection that gives way to a new one, from the larger group.  A new connection is that of
 * a stranger until its request arrives, so idle operators must not leave strangers only one place. */
static struct conn *conn_to_displace(struct http_server *h)
{
    struct conn *c = NULL;
    if (h->known.count >= h->strangers.count) {
        c = oldest_known_conn(h, &h->waiting);
        if (!c)
            c = oldest_known_conn(h, &h->sending);
    }
    if (!c)
        c = list_first(&h->strangers.members, struct conn, member.link);
    return c;
}

/* Takes over the connections that libevent has accepted in this turn. */
static void on_adopt(void *arg)
{
    struct http_server *h = arg;
    for (struct conn *c; (c = first_conn(&h->accepted)) != NULL;) {
        void *ev = NULL;
        bufferevent_getcb(c->bev, NULL, NULL, NULL, &ev);
        must(ev != NULL);
        c->ev = ev;
        evhttp_connection_set_closecb(c->ev, on_closed, c);
        must(evbuffer_add_cb(bufferevent_get_input(c->bev), on_input, c) != NULL);
        must(evbuffer_add_cb(bufferevent_get_output(c->bev), on_output, c) != NULL);
        http_member_move(&c->member, h->conf.unix_path ? &h->known : &h->strangers);
        conn_move(c, &h->waiting);
        if (h->strangers.count + h->known.count > h->conf.connection_count_max) {
            h->closed_full++;
            evhttp_connection_free(conn_to_displace(h)->ev);
        }
    }
}

static struct bufferevent *tls_bufferevent_new(struct event_base *base, const struct http_server *h)
{
    SSL *ssl = net_tls_ssl_new(h->conf.tls);
    /* libevent waits until the socket is readable.  It would never process bytes that OpenSSL has
     * read ahead together with the end of the handshake. */
    if (ssl)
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
    keep_turn_short(h);
    struct bufferevent *b = h->conf.tls ? tls_bufferevent_new(base, h)
                                        : bufferevent_socket_new(base, -1, BEV_OPT_CLOSE_ON_FREE);
    must(b != NULL);
    struct conn *c = mem_new(sizeof *c);
    *c = (struct conn){.http = h, .bev = b};
    list_push_back(&h->accepted, &c->link);
    h->connection_count++;
    net_loop_defer(h->loop, &h->adopt);
    return b;
}

static struct conn *find_waiting_conn(struct http_server *h, const struct evhttp_connection *ev)
{
    for (struct list *x = h->waiting.next; x != &h->waiting; x = x->next) {
        struct conn *c = container_of(x, struct conn, link);
        if (c->ev == ev)
            return c;
    }
    return NULL;
}

/* ---- requests ---- */

/* Returns the reason to reject the request by RFC 9112 (3.2, 6.1, 6.3), or NULL.  libevent accepts
 * such requests.  A proxy in front of this server may read another host or another end of the body
 * in them (request smuggling). */
static const char *request_fault(const struct evhttp_request *ev)
{
    unsigned count = 0, hosts = 0, lengths = 0, codings = 0;
    for (const struct evkeyval *kv = ev->input_headers->tqh_first; kv; kv = kv->next.tqe_next) {
        if (++count > HEADER_COUNT_MAX) /* each search for a header passes all of them */
            return "a request has at most 2048 headers";
        hosts += evutil_ascii_strcasecmp(kv->key, "Host") == 0;
        lengths += evutil_ascii_strcasecmp(kv->key, "Content-Length") == 0;
        if (evutil_ascii_strcasecmp(kv->key, "Transfer-Encoding") == 0)
            codings += evutil_ascii_strcasecmp(kv->value, "chunked") == 0 ? 1 : 2;
    }
    if (hosts > 1 || (hosts == 0 && ev->major == 1 && ev->minor >= 1))
        return "a request of HTTP/1.1 needs one Host header";
    if (lengths + codings > 1)
        return "a request has one Content-Length, or Transfer-Encoding: chunked";
    return NULL;
}

/* Called by libevent for each complete request.  Invalid requests get status 400; valid ones go to
 * conf.request. */
static void on_request(struct evhttp_request *ev, void *arg)
{
    struct http_server *h = arg;
    keep_turn_short(h);
    const struct evhttp_uri *uri = evhttp_request_get_evhttp_uri(ev);
    const char *path = uri ? evhttp_uri_get_path(uri) : NULL;
    struct conn *c = find_waiting_conn(h, evhttp_request_get_connection(ev));
    must(c != NULL);
    c->fault = request_fault(ev);
    char *decoded = c->fault ? NULL : evhttp_uridecode(path && path[0] ? path : "/", 0, NULL);
    if (!decoded) {
        c->is_head = evhttp_request_get_command(ev) == EVHTTP_REQ_HEAD;
        evhttp_send_error(ev, 400, "Bad Request"); /* see replace_error_page */
        return;
    }
    struct http_request *q = mem_new(sizeof *q);
    q->http = h;
    q->ev = ev;
    q->path = mem_dup_text(decoded);
    free(decoded);
    list_push_back(&h->requests, &q->link);
    q->conn = c;
    c->request = q;
    conn_move(c, &h->busy);
    h->conf.request(h->conf.arg, q);
}

/* The kernel has the whole response: wait for the next request. */
static void on_response_sent(struct evhttp_request *ev, void *arg)
{
    struct conn *c = arg;
    (void)ev;
    net_loop_begin_turn(c->http->loop);
    conn_move(c, &c->http->waiting);
}

static void configure_server(struct http_server *h)
{
    /* on_timer must fire before the timeout of libevent, which sends no response */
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
    evhttp_set_gencb(h->server, on_request, h);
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
    http_group_init(&h->known, KNOWN_BYTES + LARGE_REQUESTS_MAX * request_bytes);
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
    groups_init(h);
    net_defer_init(&h->adopt, on_adopt, h);
    net_defer_init(&h->trim, on_trim, h);
    net_defer_init(&h->error_page, on_error_page, h);
    net_timer_init(&h->timer, on_timer, h);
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

struct str http_method(const struct http_request *q)
{
    switch (q->ev ? evhttp_request_get_command(q->ev) : EVHTTP_REQ_GET) {
    case EVHTTP_REQ_POST:
        return STR("POST");
    case EVHTTP_REQ_PUT:
        return STR("PUT");
    case EVHTTP_REQ_DELETE:
        return STR("DELETE");
    case EVHTTP_REQ_HEAD:
        return STR("HEAD");
    case EVHTTP_REQ_OPTIONS:
        return STR("OPTIONS");
    case EVHTTP_REQ_TRACE:
        return STR("TRACE");
    case EVHTTP_REQ_CONNECT:
        return STR("CONNECT");
    case EVHTTP_REQ_PATCH:
        return STR("PATCH");
    case EVHTTP_REQ_GET:
        break;
    }
    return STR("GET");
}

struct str http_path(const struct http_request *q)
{
    return str_of(q->path);
}

struct str http_header(const struct http_request *q, const char *name)
{
    return str_of(q->ev ? evhttp_find_header(evhttp_request_get_input_headers(q->ev), name) : NULL);
}

bool http_header_next(const struct http_request *q, void **at, struct str *out_name,
                      struct str *out_value)
{
    struct evkeyval *kv = *at;
    if (!q->ev)
        return false;
    *at = kv = kv ? kv->next.tqe_next : evhttp_request_get_input_headers(q->ev)->tqh_first;
    if (!kv)
        return false;
    *out_name = str_of(kv->key);
    *out_value = str_of(kv->value);
    return true;
}

struct str http_query(const struct http_request *q)
{
    const struct evhttp_uri *uri = q->ev ? evhttp_request_get_evhttp_uri(q->ev) : NULL;
    return str_of(uri ? evhttp_uri_get_query(uri) : NULL);
}

struct str http_body(struct http_request *q)
{
    struct evbuffer *b = q->ev ? evhttp_request_get_input_buffer(q->ev) : NULL;
    size_t n = b ? evbuffer_get_length(b) : 0;
    return n ? str_view(evbuffer_pullup(b, -1), n) : STR("");
}

static evutil_socket_t fd_of(const struct http_request *q)
{
    struct evhttp_connection *c = q->ev ? evhttp_request_get_connection(q->ev) : NULL;
    return c ? bufferevent_getfd(evhttp_connection_get_bufferevent(c)) : -1;
}

bool http_peer(const struct http_request *q, struct net_address *out)
{
    http_socket_peer_address(fd_of(q), out);
    return out->sa.sa_family != AF_UNSPEC;
}

bool http_peer_cred(const struct http_request *q, uint32_t *out_uid, uint32_t *out_gid)
{
    struct ucred c;
    if (!q->http->unix_path || !http_socket_peer_credentials(fd_of(q), &c))
        return false;
    *out_uid = c.uid;
    *out_gid = c.gid;
    return true;
}

void http_request_set_known(struct http_request *q, bool is_known)
{
    struct conn *c = q->conn;
    struct http_server *h = q->http;
    if (!c)
        return;

    /* A stranger keeps its age, or it could outlast all others by repeating a request. */
    if (is_known)
        http_member_move(&c->member, &h->known);
    else if (c->member.group == &h->known)
        http_member_move(&c->member, &h->strangers);
    conn_charge(c);
}

void http_reply_header(struct http_request *q, const char *name, struct str value)
{
    char z[512];
    if (!q->ev)
        return;
    str_copy(z, sizeof z, value);
    /* libevent rejects values with line breaks */
    (void)evhttp_add_header(evhttp_request_get_output_headers(q->ev), name, z);
}

void http_reply(struct http_request *q, int status, const char *content_type, struct str body)
{
    struct evhttp_request *ev = q->ev;
    if (ev) {
        struct evbuffer *b = evbuffer_new();
        must(b != NULL);
        q->conn->request = NULL;
        conn_move(q->conn, &q->http->sending);
        evhttp_request_set_on_complete_cb(ev, on_response_sent, q->conn);
        if (content_type)
            (void)evhttp_add_header(evhttp_request_get_output_headers(ev), "Content-Type",
                                    content_type);
        /* libevent omits it for HEAD, and for the HTTP/1.0 of nginx, which then takes a body that
         * is cut off for a whole one. */
        char length[24];
        snprintf(length, sizeof length, "%zu", body.n);
        if (status != HTTP_NOTMODIFIED)
            http_reply_header(q, "Content-Length", str_of(length));
        if (evhttp_request_get_command(ev) != EVHTTP_REQ_HEAD)
            must(evbuffer_add(b, body.p, body.n) == 0);
        evhttp_send_reply(ev, status, NULL, b);
        evbuffer_free(b);
    }
    request_free(q);
}

void http_reply_begin(struct http_request *q, int status, const char *content_type)
{
    q->is_streamed = true;
    if (!q->ev)
        return;
    (void)evhttp_add_header(evhttp_request_get_output_headers(q->ev), "Content-Type", content_type);
    http_reply_header(q, "X-Accel-Buffering", STR("no")); /* nginx would hold the parts back */
    evhttp_send_reply_start(q->ev, status, "OK");
}

/* A client that does not read its response counts as gone. */
bool http_reply_part(struct http_request *q, struct str bytes)
{
    struct evbuffer *b = q->ev && bytes.n ? evbuffer_new() : NULL;
    if (!b)
        return q->ev != NULL;
    bool has_room = evbuffer_get_length(bufferevent_get_output(q->conn->bev)) < UNSENT_BYTES_MAX;
    if (has_room) {
        must(evbuffer_add(b, bytes.p, bytes.n) == 0);
        evhttp_send_reply_chunk(q->ev, b);
    }
    evbuffer_free(b);
    return has_room && q->ev != NULL;
}

void http_reply_end(struct http_request *q)
{
    if (q->ev) {
        q->conn->request = NULL;
        conn_move(q->conn, &q->http->sending);
        evhttp_request_set_on_complete_cb(q->ev, on_response_sent, q->conn);
        evhttp_send_reply_end(q->ev);
    }
    request_free(q);
}
