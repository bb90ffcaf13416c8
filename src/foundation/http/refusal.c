/* The requests that the HTTP server rejects by itself.  SPDX-License-Identifier: Apache-2.0 */
#include <event2/bufferevent_ssl.h>
#include <event2/http.h>
#include <event2/http_struct.h>
#include <event2/keyvalq_struct.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <sys/socket.h>

#include "http/server_priv.h"
#include "http/socket_priv.h"

#define HEADER_COUNT_MAX 2048u

/* RFC 9112 forbids these requests (3.2, 6.1, 6.3).  A proxy in front of this server may read another
 * host or another end of the body in them (request smuggling). */
const char *http_request_fault(const struct evhttp_request *ev)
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

/* Reports a rejected request to the owner of the server, with the address or user ID of the
 * client. */
static void report_refusal(const struct http_conn *c, int status, struct str body)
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

void http_refuse_slow(const struct http_conn *c)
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
static void replace_error_page(struct http_conn *c)
{
    struct evbuffer *out = bufferevent_get_output(c->bev);
    struct buf b = {0}, body = {0};
    char head[16] = "";
    unsigned status = 0;
    (void)evbuffer_copyout(out, head, sizeof head - 1);
    if (sscanf(head, "HTTP/1.%*1u %3u", &status) != 1 || status < 400)
        return; /* status 100: the client may continue */
    const char *phrase = "Bad Request";
    const struct http_server_conf *conf = &c->http->conf;
    if (status == 413 && c->size == HTTP_CONN_CROWDED_OUT) {
        status = 429;
        phrase = "Too Many Requests";
        buf_put_str(&body, STR("too many large requests at once: try again"));
    } else if (status == 413) {
        phrase = "Request Entity Too Large";
        buf_printf(&body, "the body is larger than %zu bytes",
                   c->size == HTTP_CONN_USUAL ? conf->body_bytes_max : conf->large_bytes_max);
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

void http_error_pages_replace(void *arg)
{
    struct http_server *h = arg;
    for (struct list *x = h->waiting.next; x != &h->waiting; x = x->next) {
        struct http_conn *c = container_of(x, struct http_conn, link);
        if (!c->has_error_page)
            continue;

        /* In this order, or the new page would count as one of libevent, and be replaced for ever. */
        replace_error_page(c);
        c->has_error_page = false;
    }
}
