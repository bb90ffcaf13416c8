/* Asks the HTTP service of the operator about logins and access, and caches its answers.
 *
 * One struct broker_http serves the whole node. A request belongs to one loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/log.h"
#include "broker/http_format.h"
#include "crypto/password.h"
#include "http/client.h"

struct broker_http;

/* log may be NULL. */
struct broker_http *broker_http_new(const struct log *log) must_use;
/* After a reload: forgets the connections, the CAs and the cached answers. Any thread. */
void broker_http_reload(struct broker_http *h);
/* Cancels all requests. The loops must run one more turn to call done. */
void broker_http_stop(struct broker_http *h);
/* Accepts NULL; returns NULL. */
struct broker_http *broker_http_free(struct broker_http *h);
struct http_client *broker_http_client(struct broker_http *h);
/* Append metrics, and one line while the service fails. Any thread. */
void broker_http_metrics_put(struct broker_http *h, struct buf *out);
void broker_http_warnings_put(struct broker_http *h, struct buf *out);

/* The cached answers of one loop. */
struct broker_http_cache {
    struct broker_http_cached **slot; /* created by the first answer */
    size_t bytes;
};
void broker_http_cache_deinit(struct broker_http_cache *c);

#define BROKER_HTTP_WHY_MAX 96

/* Embedded, and zeroed before the first use. It must live until done. */
struct broker_http_request {
    void (*done)(struct broker_http_request *req);
    struct broker_http_answer answer;
    char why[BROKER_HTTP_WHY_MAX];  /* for the operator: the failure or the refusal; else empty */
    struct http_client_job job;     /* This and the following fields are internal. */
    const struct broker_http_format *format;
    enum broker_http_endpoint endpoint;
    struct broker_http_cache *cache;
    struct buf certificate; /* for the rules in the answer */
    uint8_t tag[CRYPTO_PASSWORD_TAG_LEN];
};

/* Calls done exactly once, possibly before it returns. The values are copied; the format must live until
 * then. */
void broker_http_request_begin(struct broker_http_request *req, const struct broker_http_format *f,
                               enum broker_http_endpoint endpoint,
                               const struct broker_http_values *v, struct broker_http_cache *cache,
                               struct net_loop *here);
void broker_http_request_deinit(struct broker_http_request *req);
