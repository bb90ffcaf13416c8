/* Finds the route of a request and checks its parameters.
 * SPDX-License-Identifier: Apache-2.0
 *
 * An ignored parameter can have serious effects: DELETE /kill without client_id disconnects all
 * clients.  A misspelled parameter is therefore an error on all routes.  Standard HTTP headers and
 * those that proxies add are accepted. */
#include <ctype.h>
#include <stdio.h>

#include "api/route_priv.h"
#include "base/text.h"

#define NAME_MAX_SHOWN 64
#define FORM_FIELDS_MAX 256

static const struct api_route routes[] = {
#define X(method, path, role, ...) {#method, path, API_ROLE_##role, __VA_ARGS__},
#include "api/routes.def"
#undef X
};

const struct api_route *api_route_at(size_t i)
{
    return i < countof(routes) ? &routes[i] : NULL;
}

const struct api_route *api_route_find(struct str method, struct str path)
{
    if (str_eq(method, STR("HEAD")))
        method = STR("GET"); /* same as GET, without the body */
    for (size_t i = 0; i < countof(routes); i++)
        if (str_eq(path, str_of(routes[i].path)) && str_eq(method, str_of(routes[i].method)))
            return &routes[i];
    return NULL;
}

/* When a required header is missing, sends a 400 and returns false. */
static bool check_required(struct api_request *req)
{
    struct str list = str_of(req->route->params), name;
    char mark, name_text[64], text[96];
    while (api_route_param_next(&list, &name, &mark)) {
        str_copy(name_text, sizeof name_text, name);
        if (mark != '!' || api_param(req, name_text).n > 0)
            continue;
        snprintf(text, sizeof text, "header not found: %s", name_text);
        api_reply_text(req, 400, text);
        return false;
    }
    return true;
}

/* Reduces a name to its letters and digits, in lower case.  It reads only the beginning, as a header of a
 * stranger is compared with hundreds of parameters. */
static struct str normalize(struct str name, char out[NAME_MAX_SHOWN])
{
    size_t n = 0;
    for (size_t i = 0; i < name.n && i < NAME_MAX_SHOWN; i++)
        if (isalnum((uint8_t)name.p[i]))
            out[n++] = (char)tolower((uint8_t)name.p[i]);
    return str_view(out, n);
}

static bool eq_normalized(struct str a, struct str b)
{
    char x[NAME_MAX_SHOWN], y[NAME_MAX_SHOWN];
    return str_eq(normalize(a, x), normalize(b, y));
}

/* True when `headers` has this parameter.  Otherwise sets *similar to a parameter that differs only
 * in case and punctuation, if there is one. */
static bool is_listed(const char *headers, struct str name, struct str *similar)
{
    struct str list = str_of(headers), param;
    char mark;
    while (api_route_param_next(&list, &param, &mark)) {
        if (api_has_prefix_nocase(name, param) && (mark == '*' || name.n == param.n))
            return true;
        if (eq_normalized(name, param))
            *similar = param;
    }
    return false;
}

/* True for headers of HTTP and of proxies.  An entry that ends in "-" is a prefix. */
static bool is_standard_header(struct str name)
{
    static const char *const known[] = {
        "accept",
        "accept-",
        "access-control-",
        "authorization",
        "baggage",
        "cache-control",
        "cf-",
        "client-cert",
        "client-cert-",
        "client-ip",
        "connection",
        "content-",
        "cookie",
        "date",
        "dnt",
        "expect",
        "expires",
        "forwarded",
        "from",
        "host",
        "if-",
        "keep-alive",
        "max-forwards",
        "origin",
        "pragma",
        "prefer",
        "priority",
        "proxy-",
        "range",
        "referer",
        "sec-",
        "server",
        "te",
        "traceparent",
        "tracestate",
        "trailer",
        "transfer-encoding",
        "true-client-ip",
        "upgrade",
        "upgrade-",
        "user-agent",
        "via",
        "warning",
        "x-",
    };
    for (size_t i = 0; i < countof(known); i++) {
        struct str k = str_of(known[i]);
        if (api_has_prefix_nocase(name, k) && (name.n == k.n || k.p[k.n - 1] == '-'))
            return true;
    }
    return false;
}

/* The modules of Apache for single sign-on and for TLS describe the person in such headers. */
static bool is_header_of_login(struct str name)
{
    static const char *const prefix[] = {"oidc_", "oauth2_",     "mellon_",
                                         "ssl_",  "remote_user", "auth_type"};
    for (size_t i = 0; i < countof(prefix); i++)
        if (api_has_prefix_nocase(name, str_of(prefix[i])))
            return true;
    return false;
}

/* The largest edit distance that still counts as a misspelling of a name with n letters. */
static size_t typo_distance_max(size_t n)
{
    return n >= 6 ? 2 : n == 5 ? 1 : 0;
}

/* True for "username" or "user" instead of user_id, or "cleint_id" instead of client_id. */
static bool is_misspelling_of(struct str name, struct str param)
{
    char name_buf[NAME_MAX_SHOWN], param_buf[NAME_MAX_SHOWN];
    struct str rest = param, first_word, plain_name = normalize(name, name_buf),
               plain_param = normalize(param, param_buf);
    (void)str_next(&rest, '_', &first_word);
    if (rest.p && first_word.n >= 4 && api_has_prefix_nocase(plain_name, first_word))
        return true;
    return text_edit_distance(plain_name, plain_param) <= typo_distance_max(plain_param.n) ||
           (rest.p &&
            text_edit_distance(plain_name, first_word) <= typo_distance_max(first_word.n));
}

/* Returns the parameter that was probably meant and that the request does not have; empty: none. */
static struct str suggest_param(const struct api_request *req, struct str name)
{
    struct str list = str_of(req->route->params), param;
    char mark, name_text[NAME_MAX_SHOWN];
    while (api_route_param_next(&list, &param, &mark)) {
        str_copy(name_text, sizeof name_text, param);
        if (api_param(req, name_text).n == 0 && is_misspelling_of(name, param))
            return param;
    }
    return STR("");
}

/* Also true if the name differs from a parameter only in case and punctuation. */
static bool is_param_of_any_route(struct str name)
{
    const struct api_route *r;
    struct str similar = STR("");
    for (size_t i = 0; (r = api_route_at(i)) != NULL && similar.n == 0; i++)
        if (is_listed(r->params, name, &similar))
            return true;
    return similar.n > 0;
}

/* Sends a 400 and returns false for a header that this route does not use but that looks like a
 * parameter: it contains "_", belongs to another route, or is a misspelling. */
static bool check_known(struct api_request *req, struct str name)
{
    const struct api_route *r = req->route;
    struct str similar = STR("");
    char text[240];
    if (is_listed(r->params, name, &similar) || is_listed(API_COMMON_PARAMS, name, &similar))
        return true;
    struct str suggestion =
        similar.n || is_standard_header(name) ? STR("") : suggest_param(req, name);
    if (!similar.n && !suggestion.n && !memchr(name.p, '_', name.n) && !is_param_of_any_route(name))
        return true;
    snprintf(text, sizeof text, "%s %s has no header %.*s%s%.*s%s", r->method, r->path,
             (int)(name.n < NAME_MAX_SHOWN ? name.n : NAME_MAX_SHOWN), name.p,
             similar.n      ? "; it is called "
             : suggestion.n ? "; did you mean "
                            : "",
             STR_ARG(similar.n ? similar : suggestion), suggestion.n ? "?" : "");
    api_reply_text(req, 400, text);
    return false;
}

/* bilrostctl and the console put their parameters in the query, so any other header is from a proxy. */
static bool is_from_own_program(const struct api_request *req)
{
    return api_header(req, HTTP_ADMIN_PARAMETERS).n > 0 ||
           (api_header(req, HTTP_ADMIN_CONSOLE).n > 0 && req->param_count == 0);
}

static bool check_all_known(struct api_request *req)
{
    if (is_from_own_program(req))
        return true;

    struct str name, value;
    for (void *at = NULL; http_header_next(req->http, &at, &name, &value);) {
        bool is_ignored = strcasecmp(name.p, HTTP_ADMIN_FENCE) == 0 || is_header_of_login(name);
        if (!is_ignored && !check_known(req, name))
            return false;
    }
    return true;
}

/* Monitors add words to the URL that mean nothing, such as /readyz?verbose, and so may programs
 * that send their parameters as headers. For other changes, each name must be known. */
static bool check_query(struct api_request *req)
{
    struct str rest = http_query(req->http), value, meant = STR("");
    struct buf name = {0};
    bool is_strict = req->param_count == 0, is_valid = true;
    char text[240];
    for (size_t i = 0; i < req->param_count; i++)
        is_strict |= req->param[i].is_in_query;
    while (is_valid && req->route->params[0] && api_query_next(&rest, &name, &value)) {
        if (api_route_has_param(req->route, buf_str(&name)))
            continue;
        meant = suggest_param(req, buf_str(&name));
        is_valid = meant.n == 0 &&
                   !(is_strict && (req->is_change || is_param_of_any_route(buf_str(&name))));
    }
    if (!is_valid) {
        snprintf(text, sizeof text, "%s %s has no parameter %.*s%s%.*s%s", req->route->method,
                 req->route->path, NAME_MAX_SHOWN, (const char *)name.p,
                 meant.n ? "; did you mean " : "", STR_ARG(meant), meant.n ? "?" : "");
        api_reply_text(req, 400, text);
    }
    buf_deinit(&name);
    return is_valid;
}

/* Rejects a parameter in the body of a change that has none, as JSON or from curl -d without -G. */
static bool check_no_body(struct api_request *req)
{
    char text[CODEC_JSON_ERROR_MAX], name_text[64];
    const struct codec_json *value;
    struct str key, name = STR("");
    if (!req->is_change || req->route->body[0] || http_body(req->http).n == 0)
        return true;
    struct codec_json *j = codec_json_parse(http_body(req->http), text);
    for (void *at = NULL; name.n == 0 && codec_json_next(j, &at, &key, &value);)
        name = suggest_param(req, key);
    struct str form = j ? STR("") : http_body(req->http), encoded;
    struct buf field = {0};
    for (size_t i = 0;
         name.n == 0 && i < FORM_FIELDS_MAX && api_query_next(&form, &field, &encoded); i++)
        name = suggest_param(req, buf_str(&field));
    buf_deinit(&field);
    codec_json_free(j);
    if (name.n == 0)
        return true;
    str_copy(name_text, sizeof name_text, name);
    snprintf(text, sizeof text, "%s is a header of %s %s, which has no body", name_text,
             req->route->method, req->route->path);
    api_reply_text(req, 400, text);
    return false;
}

/* In the store, names that are not UTF-8 belong to shared subscriptions. */
static bool check_client_id(struct api_request *req)
{
    if (str_is_utf8_text(api_param(req, "client_id")))
        return true;
    api_reply_text(req, 400, "client_id is not valid UTF-8");
    return false;
}

bool api_params_check(struct api_request *req)
{
    /* bilrostctl import recognises this version by the error about check_only. */
    return check_all_known(req) && api_require_word(req, "check_only", "true false") &&
           check_query(req) && check_no_body(req) && check_required(req) && check_client_id(req);
}
