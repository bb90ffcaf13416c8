/* A request to the HTTP server, and its response.  SPDX-License-Identifier: Apache-2.0 */
#include <event2/keyvalq_struct.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "base/mem.h"
#include "http/server_priv.h"
#include "http/socket_priv.h"

#define UNSENT_BYTES_MAX ((size_t)4 << 20) /* parts of a response that a client may leave unread */

void http_request_begin(struct evhttp_request *ev, void *arg)
{
    struct http_server *h = arg;
    http_server_keep_turn_short(h);
    const struct evhttp_uri *uri = evhttp_request_get_evhttp_uri(ev);
    const char *path = uri ? evhttp_uri_get_path(uri) : NULL;
    struct http_conn *c = http_conn_find_waiting(h, evhttp_request_get_connection(ev));
    must(c != NULL);
    c->fault = http_request_fault(ev);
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
    http_conn_move(c, &h->busy);
    h->conf.request(h->conf.arg, q);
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
    struct http_conn *c = q->conn;
    struct http_server *h = q->http;
    if (!c)
        return;

    /* A stranger keeps its age, or it could outlast all others by repeating a request. */
    if (is_known)
        http_member_move(&c->member, &h->known);
    else if (c->member.group == &h->known)
        http_member_move(&c->member, &h->strangers);
    http_conn_charge(c);
}

/* ---- responses ---- */

static void request_free(struct http_request *q)
{
    list_del(&q->link);
    mem_free(q->path);
    mem_free(q);
}

/* The kernel has the whole response: wait for the next request. */
static void on_response_sent(struct evhttp_request *ev, void *arg)
{
    struct http_conn *c = arg;
    (void)ev;
    net_loop_begin_turn(c->http->loop);
    http_conn_move(c, &c->http->waiting);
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
        http_conn_move(q->conn, &q->http->sending);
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
        http_conn_move(q->conn, &q->http->sending);
        evhttp_request_set_on_complete_cb(q->ev, on_response_sent, q->conn);
        evhttp_send_reply_end(q->ev);
    }
    request_free(q);
}
