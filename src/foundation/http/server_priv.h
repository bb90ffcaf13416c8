/* The state that the files of the HTTP server share.  SPDX-License-Identifier: Apache-2.0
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
 *    of a turn, both are within their budgets (share_priv.h). */
#pragma once

#include <event2/buffer.h>
#include <event2/bufferevent.h>
#include <event2/http.h>

#include "http/server.h"
#include "http/share_priv.h"

#define HTTP_LARGE_REQUESTS_MAX 4u /* of each group */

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
    struct net_defer trim;       /* runs http_conns_trim */
    struct net_defer error_page; /* runs http_error_pages_replace */
    struct net_timer timer;
    struct list handshakes; /* connections whose TLS handshake may not begin yet */
    struct net_timer handshake_timer;
    size_t connection_count;
    uint64_t closed_full, closed_slow;
    char *unix_path;
};

struct http_conn {
    struct list link, handshake_link;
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
    enum http_conn_size {
        HTTP_CONN_USUAL,
        HTTP_CONN_MAY_BE_LARGE, /* the request begins with conf.large_prefix */
        HTTP_CONN_LARGE,        /* it has exceeded the usual limit */
        HTTP_CONN_CROWDED_OUT,  /* it would have, but there were too many such requests */
    } size;
    size_t received;    /* bytes of the request, and of those that follow it */
    size_t piece_count; /* in which libevent has taken them */
    bool is_credential_checked;
    uint8_t address_class; /* a hash of the address of the client */
    struct http_member member;
};

struct http_request {
    struct list link;
    struct http_server *http;
    struct http_conn *conn;
    struct evhttp_request *ev; /* NULL, like conn, after the connection has closed */
    char *path;
    bool is_streamed; /* http_reply_begin was called */
};

/* ---- handshake.c ---- */

void http_handshake_put_off(struct http_conn *c);
/* Begins those whose turn it is.  arg is the server. */
void http_handshakes_begin(void *arg, usec_t now);

/* ---- server.c ---- */

/* Call it from each callback of libevent that a client can repeat or make expensive. */
void http_server_keep_turn_short(struct http_server *h);

/* ---- conn.c ---- */

/* Takes over a connection of the list `accepted`.  Closes an old one if there are too many. */
void http_conn_adopt(struct http_conn *c);
/* Moves the connection to the list of its new state and restarts its timeout. */
void http_conn_move(struct http_conn *c, struct list *to);
/* Updates the memory of the connection in its group. */
void http_conn_charge(struct http_conn *c);
struct http_conn *http_conn_find_waiting(struct http_server *h, const struct evhttp_connection *ev);

/* These two get the server as arg.  They close the connections that exceed the budget of their group,
 * and those that take too long to send a request or to receive a response. */
void http_conns_trim(void *arg);
void http_conns_expire(void *arg, usec_t now);

/* ---- refusal.c ---- */

/* Returns the reason to reject a request that libevent has accepted, or NULL. */
const char *http_request_fault(const struct evhttp_request *ev);
/* Answers a request that took too long.  libevent would only close the connection. */
void http_refuse_slow(const struct http_conn *c);
/* Replaces each error page that libevent has written in this turn by one sentence.  arg is the server. */
void http_error_pages_replace(void *arg);

/* ---- request.c ---- */

/* libevent calls it for each complete request, with the server as arg.  Invalid requests get status
 * 400; valid ones go to conf.request. */
void http_request_begin(struct evhttp_request *ev, void *arg);
