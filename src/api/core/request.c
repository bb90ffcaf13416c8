/* A request from its start to its response, and its line in the audit log.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Invariant: a request is in api->requests until its response frees it. */
#include <stdio.h>
#include <strings.h>

#include "api/core/core_priv.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "net/loop.h"
#include "stores/stores.h"

#define AUDIT_VALUE_MAX 256 /* longest part of a header value in an audit line */
#define AUDIT_JSON_MAX 640  /* the caller and the status must fit into the line as well */

struct api_request *api_request_new(struct api *api, struct http_request *http)
{
    struct api_request *req = mem_new(sizeof *req);
    req->api = api;
    req->http = http;
    list_push_back(&api->requests, &req->link);
    return req;
}

static void request_free(struct api_request *req)
{
    list_del(&req->link);
    buf_deinit(&req->audit);
    mem_free(req);
}

bool api_has_prefix_nocase(struct str name, struct str prefix)
{
    return name.n >= prefix.n && strncasecmp(name.p, prefix.p, prefix.n) == 0;
}

bool api_route_header_next(struct str *list, struct str *out, char *out_mark)
{
    if (list->n == 0 || !str_next(list, ' ', out))
        return false;
    *out_mark = out->n ? out->p[out->n - 1] : 0;
    out->n -= *out_mark == '!' || *out_mark == '*';
    return true;
}

struct stores_client *api_stores_client(const struct api *api)
{
    return stores_client_get(api->conf.stores, /*loop=*/0);
}

struct broker_tenant *api_tenant_find(const struct api *api, struct str name)
{
    struct broker_tenant *t = broker_tenant_find(api->conf.broker, name);
    return t && !broker_tenant_is_removed(t) ? t : NULL;
}

usec_t api_wall_time(const struct api *api)
{
    return net_loop_to_wall_time(api->conf.loop, net_loop_time(api->conf.loop));
}

/* ---- audit log ---- */

void api_who_append_address(struct api_request *req)
{
    struct net_address peer;
    char text[NET_ADDRESS_TEXT] = "?";
    size_t n = strlen(req->who);
    if (http_peer(req->http, &peer))
        (void)net_address_format_host(&peer, text);
    snprintf(req->who + n, sizeof req->who - n, " at %s", text);
}

static void audit_put(struct buf *b, struct str name, struct str value)
{
    buf_printf(b, " %.*s=%.*s", STR_ARG(name),
               value.n < AUDIT_VALUE_MAX ? (int)value.n : AUDIT_VALUE_MAX, value.p);
}

/* Adds all headers that begin with prefix. */
static void audit_put_prefixed(struct api_request *req, struct str prefix)
{
    struct str name, value;
    for (size_t i = 0; http_header_at(req->http, i, &name, &value); i++)
        if (api_has_prefix_nocase(name, prefix))
            audit_put(&req->audit, name, value);
}

void api_audit_begin(struct api_request *req)
{
    struct str list = str_of(req->route ? req->route->headers : ""), name;
    char mark, name_text[64];
    if (req->audit.n > 0)
        return;
    buf_printf(&req->audit, "%.*s %.*s", STR_ARG(http_method(req->http)),
               STR_ARG(http_path(req->http)));
    while (api_route_header_next(&list, &name, &mark)) {
        str_copy(name_text, sizeof name_text, name);
        struct str v = http_header(req->http, name_text);
        if (mark == '*')
            audit_put_prefixed(req, name);
        else if (v.p)
            audit_put(&req->audit, name, v);
    }
    buf_printf(&req->audit, " req_id=%llu", (unsigned long long)req->id);
}

void api_audit_put_json(struct api_request *req, const char *name, const struct codec_json *j)
{
    size_t end_max = req->audit.n + AUDIT_JSON_MAX;
    buf_printf(&req->audit, " %s=", name);
    codec_json_print(j, &req->audit);
    req->audit.n = req->audit.n < end_max ? req->audit.n : end_max;
}

void api_audit_log(const struct api *api, struct str what, const char *who, int status)
{
    struct log_field field[] = {{"who", str_of(who)}};
    log_fields(api->conf.log, LOG_LEVEL_NOTICE, "api.audit", field, countof(field),
               "%.*s by %s: %d", STR_ARG(what), who, status);
}

/* Requests with such a status are always logged, because they may be part of an attack. */
static bool is_suspicious(int status)
{
    return status == 400 || status == 401 || status == 403 || status == 413;
}

/* ---- responses ---- */

static void add_id_header(struct api_request *req)
{
    char id[24];
    snprintf(id, sizeof id, "%llu", (unsigned long long)req->id);
    http_reply_header(req->http, "req_id", str_of(id));
}

/* Sends and logs nothing if the API was freed in the meantime. */
void api_reply(struct api_request *req, int status, const char *type, struct str body)
{
    if (req->http && (req->is_change || is_suspicious(status))) {
        api_audit_begin(req);
        api_audit_log(req->api, buf_str(&req->audit), req->who, status);
    }
    if (req->http) {
        add_id_header(req);
        http_reply(req->http, status, type, body);
    }
    request_free(req);
}

void api_stream_begin(struct api_request *req, const char *type)
{
    add_id_header(req);
    http_reply_begin(req->http, 200, type);
}

void api_stream_end(struct api_request *req)
{
    http_reply_end(req->http);
    request_free(req);
}

void api_reply_text(struct api_request *req, int status, const char *text)
{
    api_reply(req, status, "text/plain", str_of(text));
}

void api_reply_json(struct api_request *req, struct buf *body)
{
    api_reply(req, 200, "application/json", buf_str(body));
    buf_deinit(body);
}

void api_reply_page(struct api_request *req, struct buf *body, struct str after)
{
    buf_put_u8(body, ']');
    if (after.n)
        api_put_text(body, "after", after);
    buf_put_u8(body, '}');
    api_reply_json(req, body);
}

void api_reply_outcome(struct api_request *req, enum outcome o)
{
    static const struct {
        int status;
        const char *text;
    } row[OUTCOME_COUNT] = {
        [OUTCOME_OK] = {200, "OK"},
        [OUTCOME_E_UNKNOWN] = {500, "ERROR"},
        [OUTCOME_E_FULL] = {429, "BACK_PRESSURE_REJECTED"},
        [OUTCOME_E_INVALID] = {400, "TOO_LARGE"},
        [OUTCOME_E_CONFLICT] = {409, "CONFLICT"},
        [OUTCOME_E_NO_SESSION] = {404, "NO_SESSION"},
        [OUTCOME_E_LIMIT] = {400, "EXCEED_LIMIT"},
        [OUTCOME_E_EXISTS] = {200, "EXISTS"},
        [OUTCOME_E_NO_SUB] = {404, "NO_SUB"},
    };
    if (outcome_is_unavailable(o))
        api_reply_text(req, 500, "TRY_LATER");
    else
        api_reply_text(req, row[o].status, row[o].text);
}

void api_reply_names(struct api_request *req, const char *const *name, size_t count)
{
    struct buf b = {0};
    buf_put_u8(&b, '[');
    for (size_t i = 0; i < count; i++)
        api_put_text(&b, NULL, str_of(name[i]));
    buf_put_u8(&b, ']');
    api_reply_json(req, &b);
}
