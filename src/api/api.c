/* The server: authentication, parameters, responses and the audit log.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. A request lives from on_request to api_reply; until then it is in api->requests.
 * 2. An endpoint is called only if the role is sufficient and all required headers are present.
 * 3. api_free sets api and http of each open request to NULL; its callback frees it later. */
#include "api/api.h"

#include <stdio.h>
#include <strings.h>

#include "api/api_priv.h"
#include "api/console_priv.h"
#include "api/peer_priv.h"
#include "api/trace_priv.h"
#include "base/err.h"
#include "base/mem.h"
#include "base/quantity.h"
#include "cluster/cluster.h"
#include "codec/json.h"
#include "net/clock.h"
#include "net/loop.h"

#define HEAD_BYTES_MAX ((size_t)400 << 10) /* two MQTT strings of 64 KiB, percent-encoded */
#define IDLE_USEC_MAX (10 * USEC_SEC) /* how long a slow client may hold a connection */

static const struct api_route routes[] = {
#define X(method, path, role, is_open, fn, headers, body, what)                                    \
    {#method, path, API_ROLE_##role, is_open, fn, headers, body, what},
#include "api/routes.def"
#undef X
};

const struct api_route *api_route_at(size_t i)
{
    return i < countof(routes) ? &routes[i] : NULL;
}

/* ---- audit log and responses ---- */

/* longest part of a header value in an audit line */
#define AUDIT_VALUE_MAX 256

static void audit_put(struct buf *b, struct str name, struct str value)
{
    buf_printf(b, " %.*s=%.*s", STR_ARG(name),
               value.n < AUDIT_VALUE_MAX ? (int)value.n : AUDIT_VALUE_MAX, value.p);
}

bool api_has_prefix_nocase(struct str name, struct str prefix)
{
    return name.n >= prefix.n && strncasecmp(name.p, prefix.p, prefix.n) == 0;
}

/* Adds all headers that begin with prefix. */
static void audit_put_prefixed(struct api_request *req, struct str prefix)
{
    struct str name, value;
    for (size_t i = 0; http_header_at(req->http, i, &name, &value); i++)
        if (api_has_prefix_nocase(name, prefix))
            audit_put(&req->audit, name, value);
}

/* Copies the request line and the parameters to req->audit, unless that was done already.  In the
 * route's list of headers, "!" marks a required one and "*" a prefix. */
static void audit_begin(struct api_request *req)
{
    struct str list = str_of(req->route ? req->route->headers : ""), name;
    if (req->audit.n > 0)
        return;
    buf_printf(&req->audit, "%.*s %.*s", STR_ARG(http_method(req->http)),
               STR_ARG(http_path(req->http)));
    while (list.n && str_next(&list, ' ', &name)) {
        char name_text[64], mark = name.n ? name.p[name.n - 1] : 0;
        name.n -= mark == '!' || mark == '*';
        str_copy(name_text, sizeof name_text, name);
        struct str v = http_header(req->http, name_text);
        if (mark == '*')
            audit_put_prefixed(req, name);
        else if (v.p)
            audit_put(&req->audit, name, v);
    }
    buf_printf(&req->audit, " req_id=%llu", (unsigned long long)req->id);
}

static void audit_log(const struct api *api, struct str what, const char *who, int status)
{
    struct log_field field[] = {{"who", str_of(who)}};
    log_fields(api->conf.log, LOG_LEVEL_NOTICE, "api.audit", field, countof(field),
               "%.*s by %s: %d", STR_ARG(what), who, status);
}

static void audit_request(struct api_request *req, int status)
{
    audit_begin(req);
    audit_log(req->api, buf_str(&req->audit), req->who, status);
}

/* Logs a request that the HTTP server rejected. */
static void on_refused(void *arg, const struct http_refusal *r)
{
    audit_log(arg, r->body, r->peer, r->status);
}

/* Requests with such a status are always logged, because they may be part of an attack. */
static bool is_suspicious(int status)
{
    return status == 400 || status == 401 || status == 403 || status == 413;
}

/* Frees the request.  Sends and logs nothing if the API was freed in the meantime. */
void api_reply(struct api_request *req, int status, const char *type, struct str body)
{
    if (req->http) {
        char id[24];
        if (req->is_change || is_suspicious(status))
            audit_request(req, status);
        snprintf(id, sizeof id, "%llu", (unsigned long long)req->id);
        http_reply_header(req->http, "req_id", str_of(id));
        http_reply(req->http, status, type, body);
    }
    list_del(&req->link);
    buf_deinit(&req->audit);
    mem_free(req);
}

void api_stream_begin(struct api_request *req, const char *type)
{
    char id[24];
    snprintf(id, sizeof id, "%llu", (unsigned long long)req->id);
    http_reply_header(req->http, "req_id", str_of(id));
    http_reply_begin(req->http, 200, type);
}

void api_stream_end(struct api_request *req)
{
    http_reply_end(req->http);
    list_del(&req->link);
    buf_deinit(&req->audit);
    mem_free(req);
}

void api_reply_text(struct api_request *req, int status, const char *text)
{
    api_reply(req, status, "text/plain", str_of(text));
}

void api_reply_json(struct api_request *req, int status, const struct buf *body)
{
    api_reply(req, status, "application/json", buf_str(body));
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

/* ---- parameters ---- */

struct str api_header(const struct api_request *req, const char *name)
{
    struct str s = http_header(req->http, name);
    return s.p ? s : STR("");
}

bool api_header_number(struct api_request *req, const struct api_number_param *n, uint64_t *out)
{
    char text[128];
    struct str s = http_header(req->http, n->name);
    *out = n->default_value;
    if (!s.p)
        return true;
    bool is_duration = strstr(n->name, "seconds") != NULL;
    bool is_number = is_duration ? quantity_duration_parse(s, USEC_SEC, out) : str_to_u64(s, out);
    if (is_number && *out >= n->min && *out <= n->max)
        return true;
    snprintf(text, sizeof text, "%s must be a number from %llu to %llu%s", n->name,
             (unsigned long long)n->min, (unsigned long long)n->max,
             is_duration ? ", or a time such as 90s, 5m, 1h or 7d" : "");
    api_reply_text(req, 400, text);
    return false;
}

bool api_header_node(struct api_request *req, const char *name, struct uuid *out)
{
    char text[128];
    if (api_node_parse(req->api, api_header(req, name), out))
        return true;
    snprintf(
        text, sizeof text,
        "%s is not the ID of a node, nor its unique beginning or name (see bilrostctl cluster)",
        name);
    api_reply_text(req, 400, text);
    return false;
}

/* ---- writing JSON ---- */

void api_put_key(struct buf *b, const char *name)
{
    if (b->n && b->p[b->n - 1] != '{' && b->p[b->n - 1] != '[')
        buf_put_u8(b, ',');
    if (name)
        buf_printf(b, "\"%s\":", name);
}

void api_put_text(struct buf *b, const char *name, struct str v)
{
    api_put_key(b, name);
    codec_json_put(b, v);
}

void api_put_number(struct buf *b, const char *name, uint64_t v)
{
    api_put_key(b, name);
    buf_printf(b, "%llu", (unsigned long long)v);
}

void api_put_bool(struct buf *b, const char *name, bool v)
{
    api_put_key(b, name);
    buf_put_str(b, v ? STR("true") : STR("false"));
}

void api_put_uuid(struct buf *b, const char *name, const struct uuid *v)
{
    char text[UUID_TEXT];
    uuid_format(v, text);
    api_put_text(b, name, str_of(text));
}

void api_put_incomplete(struct buf *b, const struct buf *unanswered)
{
    if (unanswered->n <= 1)
        return;
    api_put_key(b, "incomplete");
    buf_printf(b, "%.*s]", STR_ARG(buf_str(unanswered)));
}

void api_reply_names(struct api_request *req, const char *const *name, size_t count)
{
    struct buf b = {0};
    buf_put_u8(&b, '[');
    for (size_t i = 0; i < count; i++)
        api_put_text(&b, NULL, str_of(name[i]));
    buf_put_u8(&b, ']');
    api_reply_json(req, 200, &b);
    buf_deinit(&b);
}

/* ---- requests ---- */

static const struct api_route *route_find(struct str method, struct str path)
{
    if (str_eq(method, STR("HEAD")))
        method = STR("GET"); /* same as GET, without the body */
    for (size_t i = 0; i < countof(routes); i++)
        if (str_eq(path, str_of(routes[i].path)) && str_eq(method, str_of(routes[i].method)))
            return &routes[i];
    return NULL;
}

struct api_request *api_request_new(struct api *api, struct http_request *http)
{
    struct api_request *req = mem_new(sizeof *req);
    req->api = api;
    req->http = http;
    list_push_back(&api->requests, &req->link);
    return req;
}

/* Authenticates an HTTP request, checks its role and parameters, and calls its endpoint. */
static void on_request(void *arg, struct http_request *http)
{
    struct api *api = arg;
    struct api_request *req = api_request_new(api, http);
    req->role = api_authenticate(req);
    struct str method = http_method(http), id = http_header(http, "req_id");
    const struct api_route *r = req->route = route_find(method, http_path(http));
    bool is_decoded = api_params_decode(req);
    if (!id.p || !str_to_u64(id, &req->id))
        req->id = hlc_now(&api->request_id, net_loop_time(api->conf.loop));
    req->is_change = !str_eq(method, STR("GET")) && !str_eq(method, STR("HEAD"));
    if (req->is_change)
        audit_begin(req); /* now, because the headers may be gone when the response is sent */
    if (api_console_handle(req))
        return;
    bool is_open =
        r && r->is_open &&
        (api->conf.is_metrics_open || (api->conf.is_health_open && r->fn != api_metrics));
    if (req->role == API_ROLE_NONE && !is_open) {
        http_reply_header(http, "WWW-Authenticate", STR("Bearer"));
        api_reply_text(req, 401, "a token is needed: Authorization: Bearer TOKEN");
    } else if (!r) {
        api_reply_text(req, 400, "no such path and method");
    } else if (req->role < r->role && !is_open) {
        api_reply_text(req, 403, "the role of this token does not allow that");
    } else if (!is_decoded) {
        api_reply_text(
            req, 400,
            "header_encoding is percent, but a header has a % without two hexadecimal digits");
    } else if (api_params_check(req)) {
        r->fn(req);
    }
}

/* ---- start and end ---- */

/* Opens the HTTP server on the unix socket (is_local) or on TCP. */
static int listen_on(struct api *api, bool is_local, char out_error[API_ERROR_MAX])
{
    char error[256];
    struct http_server_conf conf = {
        .address = is_local ? NULL : api->conf.address,
        .unix_path = is_local ? api->conf.unix_path : NULL,
        .unix_group = is_local ? api->conf.unix_group : NULL,
        .tls = is_local ? NULL : api->conf.tls,
        .head_bytes_max = HEAD_BYTES_MAX,
        .body_bytes_max = api->conf.body_bytes_max,
        .idle_usec_max = IDLE_USEC_MAX,
        .connection_count_max = api->conf.connection_count_max,
        .request = on_request,
        .refused = on_refused,
        .arg = api,
    };
    int r = http_server_new(api->conf.loop, &conf, error, is_local ? &api->local : &api->tcp);
    if (r)
        snprintf(out_error, API_ERROR_MAX, "admin API: %s", error);
    return err_trace(r);
}

int api_new(const struct api_conf *conf, char out_error[API_ERROR_MAX], struct api **out_api)
{
    struct api *api = mem_new(sizeof *api);
    api->conf = *conf;
    api->started_at = net_clock_now();
    list_init(&api->requests);
    list_init(&api->traces);
    list_init(&api->sessions);
    list_init(&api->waiting_logins);
    api->token_file = conf->token_file ? mem_dup(conf->token_file, strlen(conf->token_file)) : NULL;
    api_console_reload(api);
    int r = api_tokens_reload(api, out_error);
    if (r == 0 && conf->address)
        r = listen_on(api, false, out_error);
    if (r == 0 && conf->unix_path)
        r = listen_on(api, true, out_error);
    if (r) {
        api_free(api);
        return err_trace(r);
    }
    api_history_open(api);
    api_alarm_history_open(api);
    api_peer_open(api);
    *out_api = api;
    return 0;
}

struct api *api_free(struct api *api)
{
    if (!api)
        return NULL;
    api_peer_close(api);
    api_history_close(api);
    api_alarm_history_close(api);
    api_trace_close(api);
    api_login_close(api);
    for (struct list *it; (it = list_pop_front(&api->requests)) != NULL;) { /* invariant 3 */
        struct api_request *request = container_of(it, struct api_request, link);
        request->api = NULL;
        request->http = NULL;
    }
    api_restore_free(api);
    http_server_free(api->tcp);
    http_server_free(api->local);
    api_login_free(api);
    api_console_free(api);
    api_token_free(api);
    mem_free(api->token_file);
    return mem_free(api);
}
