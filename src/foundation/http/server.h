/* A small HTTP/1.1 server for the admin API.  SPDX-License-Identifier: Apache-2.0
 *
 * Each request gets exactly one response, at once or later, and lives until then.  The server
 * itself answers requests that are too large (body_bytes_max), too slow, malformed or of an unknown
 * method. It sends one sentence and calls `refused`. */
#pragma once

#include "base/buf.h"
#include "net/address.h"
#include "net/loop.h"
#include "net/tls.h"

struct http_server;
struct http_request;

/* An invalid request that the server has answered itself.  The server closes the connection. */
struct http_refusal {
    int status;       /* 400, 408, 413 or 429 */
    struct str body;  /* the body of the response: one sentence */
    const char *peer; /* the address of the peer; "uid N" on a unix socket */
};

struct http_server_conf {
    const char *address;    /* "host:port"; NULL when unix_path is set */
    const char *unix_path;  /* NULL: none */
    unsigned unix_mode;     /* 0: 0660 */
    const char *unix_group; /* may be NULL */
    struct net_tls *tls;    /* NULL: no TLS */
    size_t head_bytes_max;  /* request line and headers; 0: 16 KiB */
    size_t body_bytes_max;  /* 0: 1 MiB */
    /* A request that begins with this text may have a larger body, but only a few at the same time. */
    const char *large_prefix;
    size_t large_bytes_max;      /* 0: body_bytes_max */
    usec_t idle_usec_max;        /* limit for the arrival of a whole request; 0: 30 s */
    usec_t send_usec_max;        /* limit for the client to receive the response; 0: 60 s */
    size_t connection_count_max; /* 0: 256.  Above the limit, an old connection gives way. */
    /* Tells whether the value of a header Authorization makes its sender known, before the body of the
     * request has arrived.  This decides only about budgets.  May be NULL. */
    bool (*is_credential)(void *arg, struct str authorization);
    void (*request)(void *arg, struct http_request *q);
    void (*refused)(void *arg, const struct http_refusal *r); /* may be NULL */
    void *arg;
};

/* Returns 0, or -errno with one sentence in out_error (256 bytes). */
must_use int http_server_new(struct net_loop *l, const struct http_server_conf *conf,
                             char out_error[256], struct http_server **out_http);
struct http_server *http_server_free(struct http_server *h);

struct http_stat {
    size_t connection_count; /* current number */
    uint64_t closed_full;    /* closed because of connection_count_max or for memory */
    uint64_t closed_slow;    /* closed because of idle_usec_max or send_usec_max */
};
/* Thread: that of the loop. */
struct http_stat http_stat(const struct http_server *h);

/* The returned strings are valid until the request is answered.  For a stranger or a response in parts,
 * they are valid only in this turn, as the server may close the connection. */
struct str http_method(const struct http_request *q); /* "GET" */
struct str http_path(const struct http_request *q);   /* decoded, without the query */
struct str http_header(const struct http_request *q, const char *name); /* p == NULL: absent */
/* Iterates over the headers, with *at = NULL at the start. Both strings end with a NUL. */
bool http_header_next(const struct http_request *q, void **at, struct str *out_name,
                      struct str *out_value);
struct str http_query(const struct http_request *q); /* encoded */
struct str http_body(struct http_request *q);
bool http_peer(const struct http_request *q, struct net_address *out);

/* The user and group of the client on a unix socket.  False on TCP. */
bool http_peer_cred(const struct http_request *q, uint32_t *out_uid, uint32_t *out_gid);

/* Says whether the request has a valid credential.  Until its next request, the connection then counts
 * as that of a known client or of a stranger.  Strangers have little memory, and cannot displace known
 * clients that use at most half of the connections. */
void http_request_set_known(struct http_request *q, bool is_known);

void http_reply_header(struct http_request *q, const char *name, struct str value);

/* Sends the response and frees q. */
void http_reply(struct http_request *q, int status, const char *content_type, struct str body);

/* A response of unknown length: begin it, send parts, end it.  The end frees q.  A part returns
 * false when the client is gone; then end the response. */
void http_reply_begin(struct http_request *q, int status, const char *content_type);
must_use bool http_reply_part(struct http_request *q, struct str bytes);
void http_reply_end(struct http_request *q);
