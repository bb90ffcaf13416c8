/* One blocking request with libcurl, for tools.  SPDX-License-Identifier: Apache-2.0
 *
 * A request normally has its own connection, because libcurl repeats a request that fails on an old one.
 * Redirects are not followed, and proxies of the environment are not used. */
#pragma once

#include "base/buf.h"
#include "base/usec.h"

struct http_answer {
    int status;
    struct buf head, body;
    char why[256]; /* after an error: one sentence */
};

/* Stays open between the requests of one process to one target. Each of them may be executed twice. */
struct http_connection;
struct http_connection *http_connection_new(void) must_use;
struct http_connection *http_connection_free(struct http_connection *connection);

struct http_call {
    const char *target; /* unix:PATH, or a URL with http or https that the path continues */
    const char *method;
    struct str path;    /* with the query, encoded */
    struct str headers; /* from http_call_header_put */
    struct str body;
    const char *ca_file; /* NULL: the CAs of the system */
    usec_t timeout_usec; /* the longest silence; whole seconds */
    /* If not NULL, gets the body of an answer with status 200 as it comes. False ends the call. */
    bool (*part)(void *arg, const struct http_answer *answer, struct str bytes);
    void *arg;
    struct http_connection *connection; /* NULL: the request has its own */
};

/* A line break in the value becomes a blank. */
void http_call_header_put(struct buf *headers, const char *name, struct str value);

/* Replaces *out, which is zero before its first use. Returns 0, or -errno:
 *   -EINVAL the target, -ENOKEY ca_file, -EKEYREJECTED the certificate of the server,
 *   -EPROTO not HTTP, -EPIPE an answer that is cut off, -ECANCELED by part(),
 *   -ETIMEDOUT, -EMSGSIZE, and the errors of connect(). */
must_use int http_call(const struct http_call *call, struct http_answer *out);

/* p == NULL: absent. */
struct str http_answer_header(const struct http_answer *a, const char *name);
void http_answer_deinit(struct http_answer *a);
