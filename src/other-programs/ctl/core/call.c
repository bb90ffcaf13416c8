/* One request to the admin API.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. A call succeeds only with a whole answer of a node.
 * 2. No parameter is lost unnoticed. Parameters go in the query, as nginx drops headers with an
 *    underscore. If a proxy drops the query, the node refuses the request (http/admin.h). It gets
 *    headers only if its refusal repeats our header req_id, which proves that such headers arrive.
 * 3. No other request is repeated, unless the options are patient. Tokens are never printed. */
#include <errno.h>
#include <unistd.h>

#include "base/escape.h"
#include "base/hash.h"
#include "codec/json.h"
#include "ctl/core/answer.h"
#include "ctl/core/call.h"
#include "http/admin.h"
#include "net/clock.h"
#include "net/random.h"

#define TIMEOUT_USEC (70 * USEC_SEC)
#define PATIENCE_USEC (60 * USEC_SEC)

/* This process has fallen back to headers. Each further refusal would be in the audit log. */
static bool uses_headers;
/* An empty page ends a range of a backup. Only its length proves that the node has sent it so. */
static bool has_seen_length;

/* ---- parameters ---- */

struct param {
    char name[64];
    struct str value;
};

static bool param_at(const struct ctl_call *c, size_t i, struct param *out)
{
    if (i == countof(c->param) || !c->param[i])
        return false;
    size_t len = strcspn(c->param[i], ":");
    str_copy(out->name, sizeof out->name, str_view(c->param[i], len));
    out->value = str_of(c->param[i] + len + strlen(": "));
    return true;
}

/* The values are encoded, as HTTP drops blanks at the ends of a header and forbids control characters. */
static void headers_put(const struct ctl_call *c, struct buf *out)
{
    struct buf value = {0};
    struct param p;
    for (size_t i = 0; param_at(c, i, &p); i++, value.n = 0) {
        escape_put_percent(&value, p.value);
        http_call_header_put(out, p.name, buf_str(&value));
    }
    http_call_header_put(out, "header_encoding", STR("percent"));
    buf_deinit(&value);
}

/* Returns the number of parameters. */
static size_t query_put(const struct ctl_call *c, struct buf *out)
{
    size_t count = 0;
    struct param p;
    for (size_t i = 0; param_at(c, i, &p); i++) {
        buf_printf(out, "%c%s=", count++ ? '&' : '?', p.name);
        escape_put_percent(out, p.value);
    }
    return count;
}

/* ---- errors ---- */

static void print_doubt(const struct ctl_call *c)
{
    if (strcmp(c->method, "GET") != 0)
        fputs("; the request may have taken effect", stderr);
}

/* Prints the -errno r with a hint, and returns the exit code. */
static int report_connection_error(const char *target, const struct ctl_call *c, int r,
                                   const char *why)
{
    static const struct {
        int error, code;
        const char *hint;
    } row[] = {
        {EKEYREJECTED, CTL_EXIT_PROTOCOL,
         "; the certificate is not valid for this address, or is not trusted; use --ca FILE for "
         "the certificate of its CA"},
        {ENOKEY, CTL_EXIT_USAGE, "; --ca needs a file with certificates"},
        {ENOENT, CTL_EXIT_UNAVAILABLE, "; is bilrostd running, and is this its address? (-H)"},
        {ECONNREFUSED, CTL_EXIT_UNAVAILABLE,
         "; is bilrostd running, and is this its address? (-H)"},
        {EACCES, CTL_EXIT_PERMISSION, "; the socket is for root and the group bilrost"},
        {EPERM, CTL_EXIT_PERMISSION, "; the socket is for root and the group bilrost"},
        {EPROTO, CTL_EXIT_PROTOCOL, "; the node has stopped, or this is another service"},
        {EPROTOTYPE, CTL_EXIT_PROTOCOL, "; this is not the admin API"},
        {EPIPE, CTL_EXIT_PROTOCOL, "; the answer is cut off"},
        {ECANCELED, CTL_EXIT_PROTOCOL, "; the answer is invalid"},
        {EINVAL, CTL_EXIT_USAGE, "; a target is unix:PATH, http://HOST:PORT or https://HOST:PORT"},
        {ETIMEDOUT, CTL_EXIT_UNAVAILABLE, "; the node hangs, or this is not its admin API"},
        {0, CTL_EXIT_UNAVAILABLE, ""},
    };
    size_t i = 0;
    while (row[i].error != 0 && row[i].error != -r)
        i++;
    fprintf(stderr, "bilrostctl: %s: %s%s", target, why, row[i].hint);
    if (r == -EPIPE || r == -EPROTO || r == -ETIMEDOUT)
        print_doubt(c);
    fputc('\n', stderr);
    return row[i].code;
}

/* An error page of a proxy says nothing that its status does not. */
static int report_foreign_status(const char *target, const struct ctl_call *c, int status)
{
    bool is_too_long = status == 400 || status == 413 || status == 414 || status == 431;
    fprintf(stderr, "bilrostctl: %s: a proxy or another server answers with status %d%s", target,
            status,
            status >= 500       ? ": it has no answer from a node"
            : status / 100 == 3 ? ": redirects are not followed"
            : is_too_long       ? ": the request may be too long for it, or need https"
                                : "");
    if (status >= 500)
        print_doubt(c);
    fputc('\n', stderr);
    return status >= 500                    ? CTL_EXIT_UNAVAILABLE
           : status == 401 || status == 403 ? CTL_EXIT_PERMISSION
                                            : CTL_EXIT_PROTOCOL;
}

/* Explains the short codes of the API; "" if the answer is a sentence. */
static const char *meaning_of(struct str word)
{
    static const struct {
        const char *word, *meaning;
    } row[] = {
        {"NO_SESSION", ": no such client is connected"},
        {"NO_INBOX", ": there is no such persistent session"},
        {"UNACCEPTED_TOPIC",
         ": this topic is invalid: it has wildcards, too many levels, or is too long"},
        {"TOPIC_FILTER_INVALID", ": this topic filter is invalid"},
        {"INVALID_QOS", ": the QoS must be 0, 1 or 2, and allowed by the tenant"},
        {"EXCEED_LIMIT",
         ": a limit of the tenant is reached, or a queue is full: see bilrostctl status"},
        {"BACK_PRESSURE_REJECTED", ": overloaded: try again"},
        {"TRY_LATER", ": a store does not answer: try again"},
        {"NOT_AUTHORIZED", ": the client is not authorized"},
        {"CONFLICT", ": the data have changed in the meantime: try again"},
    };
    for (size_t i = 0; i < countof(row); i++)
        if (str_eq(word, str_of(row[i].word)))
            return row[i].meaning;
    return "";
}

/* Prints the reason of a rejected request and returns the exit code. */
static int report_rejection(int status, struct str body)
{
    while (body.n && body.p[body.n - 1] == '\n')
        body.n--;
    struct buf text = {0};
    struct str rest = body.n ? body : STR("the node rejected the request"), line;
    while (rest.n && str_next(&rest, '\n', &line)) { /* the reason may quote a name */
        buf_put_str(&text, text.n ? STR("\n") : STR(""));
        escape_put(&text, line);
    }
    fprintf(stderr, "bilrostctl: %.*s%s\n", STR_ARG(buf_str(&text)), meaning_of(body));
    buf_deinit(&text);
    if (status == 400 && str_eq(body, STR(CTL_UNKNOWN_ROUTE))) {
        fprintf(stderr, "bilrostctl: this node does not support the command: it may be older than "
                        "this bilrostctl; use a newer node (-H)\n");
        return CTL_EXIT_PROTOCOL;
    }
    bool is_forbidden = (status == 401 || status == 403) && meaning_of(body)[0] == 0;
    return is_forbidden ? CTL_EXIT_PERMISSION : CTL_EXIT_REFUSED;
}

int ctl_report_old_node(const struct ctl_options *o)
{
    /* A command that fails may send a further request, to clean up. */
    static bool is_reported;
    if (!is_reported)
        fprintf(stderr,
                "bilrostctl: %s: nothing was done: the node is older than 0.3.0; use the "
                "bilrostctl of its version\n",
                o->target);
    is_reported = true;
    return CTL_EXIT_PROTOCOL;
}

/* Each page of a list has the same warning. */
static void print_warning(const struct http_answer *answer)
{
    static uint64_t last_hash;
    struct str encoded = http_answer_header(answer, HTTP_ADMIN_WARNING);
    if (encoded.n == 0 || hash_str(encoded, 0) == last_hash)
        return;
    last_hash = hash_str(encoded, 0);

    struct buf decoded = {0}, text = {0};
    bool is_decoded = escape_percent_decode(encoded, /*is_form=*/false, &decoded);
    escape_put(&text, is_decoded ? buf_str(&decoded) : encoded);
    fprintf(stderr, "bilrostctl: warning: %.*s\n", STR_ARG(buf_str(&text)));
    buf_deinit(&decoded);
    buf_deinit(&text);
}

/* ---- sending ---- */

struct exchange {
    const struct ctl_options *options;
    const struct ctl_call *call;
    bool is_quiet, is_question, is_unchanged, shows_warning;
    ctl_part_fn *part; /* NULL: the answer has the body */
    void *arg;
    char id[24];
    struct http_answer answer;
};

static bool on_part(void *arg, const struct http_answer *answer, struct str bytes)
{
    const struct exchange *x = arg;
    print_warning(answer);
    return !ctl_answer_fault(x->call->method, x->call->path, answer) && x->part(x->arg, bytes);
}

static int send_once(struct exchange *x)
{
    struct buf path = {0}, headers = {0}, value = {0};
    char count[24];
    buf_put_str(&path, str_of(x->call->path));
    snprintf(count, sizeof count, "%zu", uses_headers ? 0 : query_put(x->call, &path));
    http_call_header_put(&headers, "req_id", str_of(x->id));
    if (x->call->param[0]) {
        http_call_header_put(&headers, HTTP_ADMIN_FENCE, str_of(x->id));
        if (uses_headers)
            headers_put(x->call, &headers);
        else
            http_call_header_put(&headers, HTTP_ADMIN_PARAMETERS, str_of(count));
    }
    if (x->options->token) {
        buf_printf(&value, "Bearer %s", x->options->token);
        http_call_header_put(&headers, "Authorization", buf_str(&value));
    }
    int r = http_call(&(struct http_call){.connection = x->options->connection,
                                          .target = x->options->target,
                                          .method = x->call->method,
                                          .path = buf_str(&path),
                                          .headers = buf_str(&headers),
                                          .body = x->call->body,
                                          .ca_file = x->options->ca,
                                          .timeout_usec = TIMEOUT_USEC,
                                          .part = x->part ? on_part : NULL,
                                          .arg = x},
                      &x->answer);
    buf_deinit(&path);
    buf_wipe(&headers);
    buf_wipe(&value);
    return r ? report_connection_error(x->options->target, x->call, r, x->answer.why) : 0;
}

/* True if the node is too old to read the query, and so has refused the request (http/admin.h). */
static bool is_stopped_by_fence(const struct exchange *x)
{
    char refusal[128];
    struct str body = buf_str(&x->answer.body);
    snprintf(refusal, sizeof refusal, "%s %s has no header " HTTP_ADMIN_FENCE, x->call->method,
             x->call->path);
    return x->answer.status == 400 && body.n >= strlen(refusal) &&
           strncasecmp(body.p, refusal, strlen(refusal)) == 0;
}

/* The refused request has changed nothing. Returns 0 or an exit code. */
static int resend_if_query_is_lost(struct exchange *x)
{
    if (uses_headers || x->answer.status != 400 ||
        !str_eq(buf_str(&x->answer.body), STR(HTTP_ADMIN_QUERY_LOST)))
        return 0;

    uses_headers = str_eq(http_answer_header(&x->answer, "req_id"), str_of(x->id));
    if (uses_headers)
        return send_once(x);

    fprintf(stderr, "bilrostctl: %s: nothing was done: " HTTP_ADMIN_QUERY_LOST "\n",
            x->options->target);
    return CTL_EXIT_PROTOCOL;
}

/* Prints what is wrong, and returns 0 or an exit code. */
static int judge(const struct exchange *x)
{
    const struct http_answer *a = &x->answer;
    if (is_stopped_by_fence(x))
        return ctl_report_old_node(x->options);

    if (a->status / 100 != 2) {
        /* The HTTP server of a node refuses a long body itself, without the headers of the API. */
        bool is_of_node = ctl_answer_is_of_node(a) || (a->status / 100 == 4 && a->body.n > 0 &&
                                                       !memchr(a->body.p, '<', a->body.n));
        if (!is_of_node)
            return report_foreign_status(x->options->target, x->call, a->status);
        bool is_answer = x->is_question && a->status != 401 && a->status != 403;
        return x->is_quiet || is_answer ? CTL_EXIT_REFUSED
                                        : report_rejection(a->status, buf_str(&a->body));
    }
    const char *fault = ctl_answer_fault(x->call->method, x->call->path, a);
    bool has_length = http_answer_header(a, HTTP_ADMIN_LENGTH).n > 0;
    if (!fault && has_seen_length && !has_length && !x->part && a->body.n == 0)
        fault = "the answer may be cut off: it has lost the header " HTTP_ADMIN_LENGTH;
    has_seen_length |= has_length;
    if (!fault)
        return 0;
    fprintf(stderr, "bilrostctl: %s: %s", x->options->target, fault);
    print_doubt(x->call);
    fputc('\n', stderr);
    return CTL_EXIT_PROTOCOL;
}

/* A change of leader between the steps of one request ends it with CONFLICT. */
static bool is_passing_refusal(const struct http_answer *answer)
{
    struct str word = buf_str(&answer->body);
    return answer->status / 100 != 2 &&
           (str_eq(word, STR("TRY_LATER")) || str_eq(word, STR("CONFLICT")));
}

/* One of a million requests always meets the death of a node. */
static int resend_while_store_is_silent(struct exchange *x)
{
    usec_t end = net_clock_now() + PATIENCE_USEC;
    int code = 0;
    while (code == 0 && x->options->is_patient && is_passing_refusal(&x->answer) &&
           net_clock_now() < end) {
        sleep(1);
        http_answer_deinit(&x->answer);
        x->answer = (struct http_answer){.status = 0};
        code = send_once(x);
    }
    return code;
}

static int run(struct exchange *x, struct buf *out)
{
    snprintf(x->id, sizeof x->id, "%llu", (unsigned long long)(net_random_u64() >> 11));
    int code = send_once(x);
    code = code ? code : resend_if_query_is_lost(x);
    code = code ? code : resend_while_store_is_silent(x);
    code = code ? code : judge(x);
    x->is_unchanged = code == 0 && http_answer_header(&x->answer, HTTP_ADMIN_UNCHANGED).n > 0;

    /* A refusal that names the tenant says it all. */
    const struct buf *body = &x->answer.body;
    bool is_said = code != 0 && body->n > 0 && memmem(body->p, body->n, "tenant", strlen("tenant"));
    if (x->shows_warning && !is_said)
        print_warning(&x->answer);
    if (out) {
        buf_deinit(out);
        *out = x->answer.body;
        x->answer.body = (struct buf){0};
    }
    http_answer_deinit(&x->answer);
    return code;
}

int ctl_call(const struct ctl_options *o, const struct ctl_call *c, struct buf *out)
{
    return run(&(struct exchange){.options = o, .call = c, .shows_warning = true}, out);
}

int ctl_call_quiet(const struct ctl_options *o, const struct ctl_call *c, struct buf *out)
{
    return run(&(struct exchange){.options = o, .call = c, .is_quiet = true}, out);
}

int ctl_call_question(const struct ctl_options *o, const struct ctl_call *c, struct buf *out)
{
    return run(&(struct exchange){.options = o, .call = c, .is_question = true}, out);
}

int ctl_call_change(const struct ctl_options *o, const struct ctl_call *c, struct buf *out,
                    bool *out_is_unchanged)
{
    struct exchange x = {.options = o, .call = c};
    int code = run(&x, out);
    *out_is_unchanged = x.is_unchanged;
    return code;
}

int ctl_call_stream(const struct ctl_options *o, const struct ctl_call *c, ctl_part_fn *part,
                    void *arg)
{
    return run(&(struct exchange){.options = o, .call = c, .part = part, .arg = arg}, NULL);
}

int ctl_call_json(const struct ctl_options *o, const struct ctl_call *c, struct codec_json **answer)
{
    char ignored[CODEC_JSON_ERROR_MAX];
    struct buf body = {0};
    int code = ctl_call(o, c, &body);
    codec_json_free(*answer);
    *answer = code == 0 ? codec_json_parse(buf_str(&body), ignored) : NULL;
    buf_deinit(&body);
    return code;
}
