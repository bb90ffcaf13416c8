/* One blocking request with libcurl.  SPDX-License-Identifier: Apache-2.0 */
#include "http/call.h"

#include <errno.h>
#include <openssl/ssl.h>
#include <strings.h>

#include "base/mem.h"
#include "base/text.h"
#include "http/easy_priv.h"
#include "net/clock.h"

#define ANSWER_BYTES_MAX ((size_t)64 << 20)
/* A server that refuses a longer body may close the connection before its reason arrives. */
#define UNASKED_BYTES_MAX ((size_t)64 << 10)

struct transfer {
    const struct http_call *call;
    struct http_answer *answer;
    CURL *easy;
    curl_off_t bytes; /* sent and received until active_at */
    usec_t active_at;
    int error; /* of a callback */
};

/* libcurl takes "NAME:" as the wish to omit that header. */
void http_call_header_put(struct buf *headers, const char *name, struct str value)
{
    buf_printf(headers, value.n > 0 ? "%s: " : "%s;", name);
    for (size_t i = 0; i < value.n; i++)
        buf_put_u8(headers, strchr("\r\n", value.p[i]) ? ' ' : (uint8_t)value.p[i]);
    buf_put_u8(headers, 0);
}

struct str http_answer_header(const struct http_answer *a, const char *name)
{
    struct str rest = buf_str(&a->head), line, key;
    while (rest.n > 0 && str_next(&rest, '\n', &line)) {
        line.n -= line.n > 0 && line.p[line.n - 1] == '\r';
        if (str_next(&line, ':', &key) && line.p && key.n == strlen(name) &&
            strncasecmp(key.p, name, key.n) == 0)
            return text_trim(line);
    }
    return (struct str){0};
}

void http_answer_deinit(struct http_answer *a)
{
    buf_deinit(&a->head);
    buf_deinit(&a->body);
}

static size_t collect(struct transfer *t, struct buf *into, struct str bytes)
{
    buf_put_str(into, bytes);
    t->error = into->n > ANSWER_BYTES_MAX ? -EMSGSIZE : 0;
    return t->error ? 0 : bytes.n;
}

static size_t on_head(char *p, size_t size, size_t n, void *arg)
{
    struct transfer *t = arg;
    long status = 0;
    (void)curl_easy_getinfo(t->easy, CURLINFO_RESPONSE_CODE, &status);
    t->answer->status = (int)status;
    return collect(t, &t->answer->head, str_view(p, size * n));
}

static size_t on_body(char *p, size_t size, size_t n, void *arg)
{
    struct transfer *t = arg;
    if (!t->call->part || t->answer->status != 200)
        return collect(t, &t->answer->body, str_view(p, size * n));
    t->error = t->call->part(t->call->arg, t->answer, str_view(p, size * n)) ? 0 : -ECANCELED;
    return t->error ? 0 : n;
}

/* CURLOPT_LOW_SPEED_LIMIT would end an idle trace, which sends less than a byte per second. */
static int on_progress(void *arg, curl_off_t to_receive, curl_off_t received, curl_off_t to_send,
                       curl_off_t sent)
{
    struct transfer *t = arg;
    (void)to_receive;
    (void)to_send;
    if (received + sent != t->bytes)
        t->active_at = net_clock_now();
    t->bytes = received + sent;
    if (net_clock_now() >= t->active_at + t->call->timeout_usec)
        t->error = -ETIMEDOUT;
    return t->error != 0;
}

/* libcurl alone would ignore SSL_CERT_FILE and SSL_CERT_DIR. */
static CURLcode trust_system(CURL *easy, void *context, void *arg)
{
    (void)easy;
    (void)arg;
    (void)SSL_CTX_set_default_verify_paths(context);
    return CURLE_OK;
}

static bool set_url(CURL *easy, const struct http_call *call)
{
    struct str base = str_of(call->target);
    struct buf url = {0};
    if (str_has_prefix(base, STR("unix:")) && base.n > strlen("unix:")) {
        must(curl_easy_setopt(easy, CURLOPT_UNIX_SOCKET_PATH, base.p + strlen("unix:")) == 0);
        base = STR("http://localhost");
    }
    while (base.n > 0 && base.p[base.n - 1] == '/')
        base.n--;
    if ((!str_has_prefix(base, STR("http://")) && !str_has_prefix(base, STR("https://"))) ||
        strpbrk(base.p, "?#@"))
        return false;
    buf_printf(&url, "%.*s%.*s%c", STR_ARG(base), STR_ARG(call->path), 0);
    CURLcode r = curl_easy_setopt(easy, CURLOPT_URL, url.p);
    buf_deinit(&url);
    return r == CURLE_OK;
}

static CURLcode perform(struct transfer *t)
{
    const struct http_call *call = t->call;
    struct curl_slist *headers = http_easy_headers_new(call->headers);
    if (call->body.n > 0 || strcmp(call->method, "GET") != 0) {
        headers = curl_slist_append(headers, "Content-Type: application/octet-stream");
        headers = curl_slist_append(
            headers, call->body.n > UNASKED_BYTES_MAX ? "Expect: 100-continue" : "Expect:");
        (void)curl_easy_setopt(t->easy, CURLOPT_POSTFIELDSIZE, (long)call->body.n);
        (void)curl_easy_setopt(t->easy, CURLOPT_POSTFIELDS, call->body.n ? call->body.p : "");
    }
    if (call->ca_file ||
        curl_easy_setopt(t->easy, CURLOPT_SSL_CTX_FUNCTION, trust_system) == CURLE_OK) {
        (void)curl_easy_setopt(t->easy, CURLOPT_CAINFO, call->ca_file);
        (void)curl_easy_setopt(t->easy, CURLOPT_CAPATH, NULL);
    }
    (void)curl_easy_setopt(t->easy, CURLOPT_CUSTOMREQUEST, call->method);
    (void)curl_easy_setopt(t->easy, CURLOPT_HTTPHEADER, headers);
    (void)curl_easy_setopt(t->easy, CURLOPT_HEADERFUNCTION, on_head);
    (void)curl_easy_setopt(t->easy, CURLOPT_HEADERDATA, t);
    (void)curl_easy_setopt(t->easy, CURLOPT_WRITEFUNCTION, on_body);
    (void)curl_easy_setopt(t->easy, CURLOPT_WRITEDATA, t);
    (void)curl_easy_setopt(t->easy, CURLOPT_XFERINFOFUNCTION, on_progress);
    (void)curl_easy_setopt(t->easy, CURLOPT_XFERINFODATA, t);
    (void)curl_easy_setopt(t->easy, CURLOPT_NOPROGRESS, 0L);
    /* libcurl then ignores SIGPIPE while it writes with TLS */
    (void)curl_easy_setopt(t->easy, CURLOPT_NOSIGNAL, 0L);
    CURLcode r = curl_easy_perform(t->easy);
    http_easy_headers_free(headers);
    return r;
}

static int error_of(const struct transfer *t, CURLcode code)
{
    long number = 0;
    switch ((int)code) { /* libcurl has a hundred codes */
    case CURLE_OK:
        return 0;
    case CURLE_URL_MALFORMAT:
        return -EINVAL;
    case CURLE_COULDNT_RESOLVE_HOST:
        return -ENOENT;
    case CURLE_COULDNT_CONNECT:
        (void)curl_easy_getinfo(t->easy, CURLINFO_OS_ERRNO, &number);
        t->answer->why[0] = 0; /* it would name port 80 for a unix socket */
        return number ? (int)-number : -ECONNREFUSED;
    case CURLE_OPERATION_TIMEDOUT:
        return -ETIMEDOUT;
    case CURLE_SSL_CACERT_BADFILE:
        return -ENOKEY;
    case CURLE_PEER_FAILED_VERIFICATION:
        return -EKEYREJECTED;
    default:
        return t->answer->status ? -EPIPE : -EPROTO;
    }
}

struct http_connection {
    CURL *easy;
};

struct http_connection *http_connection_new(void)
{
    http_easy_start();
    struct http_connection *connection = mem_new(sizeof *connection);
    connection->easy = curl_easy_init();
    must(connection->easy != NULL);
    return connection;
}

struct http_connection *http_connection_free(struct http_connection *connection)
{
    if (connection != NULL)
        curl_easy_cleanup(connection->easy);
    return mem_free(connection);
}

int http_call(const struct http_call *call, struct http_answer *out)
{
    struct http_connection *own = call->connection ? NULL : http_connection_new();
    struct transfer t = {call, out, (own ? own : call->connection)->easy,
                         .active_at = net_clock_now()};
    http_answer_deinit(out);
    *out = (struct http_answer){.status = 0};
    http_easy_set_defaults(t.easy, out->why);
    int r = set_url(t.easy, call) ? error_of(&t, perform(&t)) : -EINVAL;
    curl_easy_reset(t.easy); /* its options point to the stack */
    http_connection_free(own);

    r = t.error ? t.error : r;
    if (r && (t.error || !out->why[0]))
        str_copy(out->why, sizeof out->why, str_of(strerrordesc_np(-r)));
    return r;
}
