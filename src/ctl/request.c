/* Sends requests to the admin API.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariant: the exit code is 0 only if the node answered 2xx.
 *
 * Tokens are never printed.  Requests that change something are never repeated. */
#include "ctl/request.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "base/escape.h"
#include "codec/json.h"
#include "ctl/definition.h"
#include "ctl/node_name.h"
#include "ctl/show.h"
#include "ctl/tenant.h"
#include "ctl/trace.h"
#include "http/server.h"
#include "net/clock.h"

#define HEADERS_MAX 16
#define TRACE_SECONDS "300"
#define PAGE_ROWS 500u      /* rows per request */
#define PAGE_SUBS 200u      /* the maximum of the API */
#define ONE_PAGE_ROWS 1000u /* the same, for lists of which only the first page is shown */
#define BODY_BYTES_MAX ((size_t)256 << 20)

/* A request under construction. */
struct request {
    const struct ctl_options *options;
    const struct ctl_command *command;
    struct net_tls *tls;
    struct buf header[HEADERS_MAX]; /* the parameters, each "name: value" */
    size_t header_count;
    struct buf body;
    bool is_quiet; /* a rejection is not printed */
};

static void header_add(struct request *req, const char *name, struct str value)
{
    must(req->header_count < HEADERS_MAX);
    struct buf *b = &req->header[req->header_count++];
    buf_printf(b, "%s: ", name);
    buf_put_str(b, value);
}

/* The position of the value in "name: value". */
static size_t value_start(struct str header)
{
    return (size_t)((const char *)memchr(header.p, ':', header.n) - header.p) + 2;
}

/* HTTP drops blanks at the ends of a value, and forbids control characters. */
static bool is_lost_in_http(struct str header, size_t start, size_t at)
{
    uint8_t c = (uint8_t)header.p[at];
    return c < ' ' || c == 0x7F || (c == ' ' && (at == start || at == header.n - 1));
}

static bool needs_encoding(struct str header)
{
    for (size_t start = value_start(header), at = start; at < header.n; at++)
        if (is_lost_in_http(header, start, at))
            return true;
    return false;
}

/* Percent-encodes all values if one needs it.  Other requests stay plain, because the oldest nodes
 * do not know the encoding.  Returns the new number of headers; the array has room for one more. */
static size_t headers_encode(struct buf *header, size_t count)
{
    bool is_needed = false;
    for (size_t i = 0; i < count; i++)
        is_needed = is_needed || needs_encoding(buf_str(&header[i]));
    if (!is_needed)
        return count;
    for (size_t i = 0; i < count; i++) {
        struct str plain = buf_str(&header[i]);
        struct buf encoded = {0};
        size_t start = value_start(plain);
        buf_put(&encoded, plain.p, start);
        for (size_t at = start; at < plain.n; at++)
            if (plain.p[at] == '%' || is_lost_in_http(plain, start, at))
                buf_printf(&encoded, "%%%02X", (uint8_t)plain.p[at]);
            else
                buf_put_u8(&encoded, (uint8_t)plain.p[at]);
        buf_deinit(&header[i]);
        header[i] = encoded;
    }
    buf_put_str(&header[count], STR("header_encoding: percent"));
    return count + 1;
}

static void put_authorization(struct buf *b, const char *token)
{
    buf_put_str(b, STR("Authorization: Bearer "));
    for (; *token; token++) /* a line break would begin another header */
        buf_put_u8(b, *token == '\r' || *token == '\n' ? ' ' : (uint8_t)*token);
}

/* Prints the -errno r with a hint, and returns the exit code. */
static int report_connection_error(const char *target, int r)
{
    if (r == -EKEYREJECTED) {
        fprintf(stderr,
                "bilrostctl: %s: the certificate is not valid for this address, or is not trusted; "
                "use --ca FILE for the certificate of its CA\n",
                target);
        return CTL_EXIT_PROTOCOL;
    }
    const char *hint = "";
    int code = CTL_EXIT_UNAVAILABLE;
    if (r == -ENOENT || r == -ECONNREFUSED) {
        hint = "; is bilrostd running, and is this its address? (-H)";
    } else if (r == -EACCES || r == -EPERM) {
        hint = "; the socket is for root and the group bilrost";
        code = CTL_EXIT_PERMISSION;
    } else if (r == -EPROTO || r == -ECONNRESET || r == -ENOTSOCK || r == -EPROTOTYPE) {
        hint = "; this is not the admin API: is it the address of another service?";
        code = CTL_EXIT_PROTOCOL;
    } else if (r == -EINVAL) {
        hint = "; a target is unix:PATH, http://HOST:PORT or https://HOST:PORT";
        code = CTL_EXIT_USAGE;
    } else if (r == -ETIMEDOUT) {
        hint = "; the node hangs, or this is not its admin API";
    }
    fprintf(stderr, "bilrostctl: %s: %s%s\n", target, strerrordesc_np(-r), hint);
    return code;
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
        {"EXCEED_LIMIT", ": a limit of the tenant is reached"},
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
    if (status == 400 && str_eq(body, STR("no such path and method"))) {
        fprintf(stderr, "bilrostctl: this node does not support the command: it may be older than "
                        "this bilrostctl; use a newer node (-H)\n");
        return CTL_EXIT_PROTOCOL;
    }
    bool is_forbidden = (status == 401 || status == 403) && meaning_of(body)[0] == 0;
    return is_forbidden ? CTL_EXIT_PERMISSION : CTL_EXIT_REFUSED;
}

/* Takes the body from the argument, or from standard input for "-".  Returns 0 or an exit code. */
static int body_read(struct request *req, const char *arg)
{
    if (strcmp(arg, "-") != 0) {
        buf_put_str(&req->body, str_of(arg));
        return 0;
    }
    for (;;) {
        ssize_t n = read(STDIN_FILENO, buf_reserve(&req->body, 65536), 65536);
        if (n == 0)
            return 0;
        if (n < 0 || req->body.n > BODY_BYTES_MAX) {
            fprintf(stderr, "bilrostctl: standard input: %s\n",
                    n < 0 ? strerrordesc_np(errno) : "too long");
            return CTL_EXIT_USAGE;
        }
        req->body.n += (size_t)n;
    }
}

/* Asks for a password and makes its hash the body.  Returns 0 or an exit code. */
static int password_read(struct request *req)
{
    char json[CTL_PASSWD_JSON_MAX];
    int code = ctl_passwd_json(req->options->passwd, json);
    if (code == 0)
        buf_put_str(&req->body, str_of(json));
    return code;
}

/* Replaces a placeholder of command.def by the value of its option; other text is unchanged. p ==
 * NULL: leave the header out. */
static struct str expand_placeholder(const struct ctl_options *o, struct str v)
{
    return str_eq(v, STR("@T"))   ? str_of(o->tenant)
           : str_eq(v, STR("@N")) ? o->has_tenant ? str_of(o->tenant) : str_view(NULL, 0)
           : str_eq(v, STR("@Q")) ? str_of(o->qos)
           : str_eq(v, STR("@F")) ? str_of(o->seconds[0] ? o->seconds : TRACE_SECONDS)
           : str_eq(v, STR("@S")) ? str_of(o->seconds[0] ? o->seconds : "0")
           : str_eq(v, STR("@R")) ? str_of(o->time_ms)
           : str_eq(v, STR("@W")) ? str_of(o->why)
                                  : v;
}

/* Converts the arguments to headers and body, as the column "headers" of command.def says: NAME
 * takes the next argument, NAME=VALUE is fixed, and @ is the body.  Returns 0 or an exit code. */
static int request_build(struct request *req, int argc, char *const *arg)
{
    struct str rest = str_of(req->command->headers), word, name;
    int at = 0, r = 0;
    while (r == 0 && rest.n && str_next(&rest, ' ', &word)) {
        char name_text[64];
        const char *eq = memchr(word.p, '=', word.n);
        if (str_eq(word, STR("@=password"))) {
            r = password_read(req);
        } else if (str_eq(word, STR("@=keys")) && at == argc) {
            header_add(req, "replace", STR("true"));
        } else if (str_eq(word, STR("@=keys")) || str_eq(word, STR("@=values"))) {
            bool is_reset = str_eq(word, STR("@=keys"));
            r = ctl_tenant_body(argc - at, arg + at, is_reset, &req->body) ? 0 : CTL_EXIT_USAGE;
        } else if (str_has_prefix(word, STR("@="))) {
            r = ctl_definition_body(word, argc - at, arg + at, &req->body) ? 0 : CTL_EXIT_USAGE;
        } else if (eq) {
            struct str value = str_view(eq + 1, word.n - (size_t)(eq + 1 - word.p));
            name = str_view(word.p, (size_t)(eq - word.p));
            str_copy(name_text, sizeof name_text, name);
            value = expand_placeholder(req->options, value);
            if (value.p)
                header_add(req, name_text, value);
        } else if (at < argc && str_eq(word, STR("@"))) {
            r = body_read(req, arg[at++]);
        } else if (at < argc) {
            str_copy(name_text, sizeof name_text, word);
            header_add(req, name_text, str_of(arg[at++]));
        }
    }
    return r;
}

/* Prepares TLS if the target is https.  Returns 0 or an exit code. */
static int tls_open(struct request *req)
{
    struct net_tls_conf conf = {.ca_file = req->options->ca, .verify = NET_TLS_VERIFY_REQUIRED};
    char error[NET_TLS_ERROR_MAX];
    if (strncmp(req->options->target, "https:", 6) != 0 ||
        net_tls_new(&conf, error, &req->tls) == 0)
        return 0;
    fprintf(stderr, "bilrostctl: %s\n", error);
    return CTL_EXIT_USAGE;
}

static void request_deinit(struct request *req)
{
    net_tls_unref(req->tls);
    for (size_t i = 0; i < req->header_count; i++)
        buf_deinit(&req->header[i]);
    buf_deinit(&req->body);
}

/* Sends one request; `after` and `limit` are only for pages.  Returns 0 with the body, or prints an
 * error and returns an exit code. */
static int fetch(struct request *req, struct str after, uint64_t limit, struct buf *out)
{
    struct buf line[HEADERS_MAX + 4] = {{0}};
    struct str header[countof(line)];
    size_t n = 0;
    int status = 0;
    for (; n < req->header_count; n++)
        buf_put_str(&line[n], buf_str(&req->header[n]));
    if (limit)
        buf_printf(&line[n++], "limit: %llu", (unsigned long long)limit);
    if (after.n)
        buf_printf(&line[n++], "after: %.*s", STR_ARG(after));
    n = headers_encode(line, n);
    if (req->options->token)
        put_authorization(&line[n++], req->options->token);
    for (size_t i = 0; i < n; i++)
        header[i] = buf_str(&line[i]);
    struct http_fetch_conf conf = {.target = req->options->target,
                                   .method = req->command->method,
                                   .path = req->command->path,
                                   .header = header,
                                   .header_count = n,
                                   .body = buf_str(&req->body),
                                   .tls = req->tls,
                                   .timeout_usec = 70 * USEC_SEC};
    struct ctl_trace trace = {.is_json = req->options->is_json};
    if (req->command->show == CTL_SHOW_TRACE) {
        conf.part = ctl_trace_part;
        conf.arg = &trace;
    }
    int r = http_fetch(&conf, &status, out);
    buf_deinit(&trace.rest);
    for (size_t i = 0; i < n; i++)
        buf_deinit(&line[i]);
    if (r)
        return report_connection_error(req->options->target, r);
    if (status / 100 == 2)
        return 0;
    return req->is_quiet ? CTL_EXIT_REFUSED : report_rejection(status, buf_str(out));
}

static int call(const struct ctl_options *o, const struct ctl_call *c, bool is_quiet,
                struct buf *out)
{
    struct ctl_command command = {.method = c->method, .path = c->path, .headers = ""};
    struct request req = {.options = o, .command = &command, .is_quiet = is_quiet};
    for (size_t i = 0; i < countof(c->header) && c->header[i]; i++)
        buf_put_str(&req.header[req.header_count++], str_of(c->header[i]));
    buf_put_str(&req.body, c->body);
    int r = tls_open(&req);
    out->n = 0;
    r = r ? r : fetch(&req, STR(""), 0, out);
    request_deinit(&req);
    return r;
}

int ctl_call(const struct ctl_options *o, const struct ctl_call *c, struct buf *out)
{
    return call(o, c, /*is_quiet=*/false, out);
}

int ctl_call_quiet(const struct ctl_options *o, const struct ctl_call *c, struct buf *out)
{
    return call(o, c, /*is_quiet=*/true, out);
}

/* Returns true if the answer shows a critical alarm. */
static bool print_answer(const struct request *req, struct str body)
{
    struct buf out = {0};
    bool is_critical = false;
    if (req->options->is_json) {
        buf_put_str(&out, body);
        if (out.n == 0 || out.p[out.n - 1] != '\n')
            buf_put_u8(&out, '\n');
    } else {
        is_critical = ctl_show(req->command->show, body, net_clock_wall() / USEC_MSEC, &out);
    }
    fwrite(out.p, 1, out.n, stdout);
    buf_deinit(&out);
    return is_critical;
}

/* The JSON member with the rows of a paged list; NULL: not a paged list. */
static const char *rows_key_of(const struct ctl_command *c)
{
    return c->show == CTL_SHOW_SESSIONS   ? "sessions"
           : c->show == CTL_SHOW_SUBS     ? "subscriptions"
           : c->show == CTL_SHOW_RETAINED ? "messages"
           : c->show == CTL_SHOW_ACCOUNTS ? "accounts"
           : c->show == CTL_SHOW_BANS     ? "bans"
                                          : NULL;
}

/* Requests and prints all pages of a list. */
static int run_paged(struct request *req)
{
    uint64_t left = req->options->limit ? req->options->limit : UINT64_MAX;
    uint64_t max = req->command->show == CTL_SHOW_SUBS ? PAGE_SUBS : PAGE_ROWS;
    struct buf after = {0}, body = {0};
    int r = 0;
    do {
        char why[CODEC_JSON_ERROR_MAX];
        body.n = 0;
        r = fetch(req, buf_str(&after), left < max ? left : max, &body);
        if (r)
            break;
        (void)print_answer(req, buf_str(&body));
        struct codec_json *j = codec_json_parse(buf_str(&body), why);
        size_t count = codec_json_count(codec_json_get(j, rows_key_of(req->command)));
        left -= count < left ? count : left;
        after.n = 0;
        buf_put_str(&after, codec_json_text(codec_json_get(j, "after")));
        codec_json_free(j);
    } while (after.n && left > 0);
    buf_deinit(&after);
    buf_deinit(&body);
    return r;
}

/* Asks for the names of the nodes if the output shows nodes.  Returns 0 or an exit code. */
static int node_names_load(const struct request *req)
{
    enum ctl_show show = req->command->show;
    struct buf body = {0};
    char why[CODEC_JSON_ERROR_MAX];
    bool has_nodes = show == CTL_SHOW_RANGES || show == CTL_SHOW_SESSIONS ||
                     show == CTL_SHOW_SERVERS || show == CTL_SHOW_DRAINS ||
                     show == CTL_SHOW_EXPLAIN || show == CTL_SHOW_TOP || show == CTL_SHOW_ALARMS ||
                     show == CTL_SHOW_TRACE;
    if (!has_nodes || req->options->is_json)
        return 0;
    int r = ctl_call(req->options, &(struct ctl_call){.method = "GET", .path = "/cluster"}, &body);
    struct codec_json *cluster = r ? NULL : codec_json_parse(buf_str(&body), why);
    ctl_node_names_set(cluster);
    codec_json_free(cluster);
    buf_deinit(&body);
    return r;
}

static int run_request(struct request *req)
{
    struct buf body = {0};
    if (rows_key_of(req->command))
        return run_paged(req);
    enum ctl_show show = req->command->show;
    bool is_one_page = show == CTL_SHOW_QUEUES || show == CTL_SHOW_QUEUE ||
                       show == CTL_SHOW_DROPS || show == CTL_SHOW_NAMED_QUEUES;
    uint64_t limit = req->options->limit < ONE_PAGE_ROWS ? req->options->limit : ONE_PAGE_ROWS;
    int r = fetch(req, STR(""), is_one_page ? limit : 0, &body);
    if (r == 0 && show != CTL_SHOW_TRACE && print_answer(req, buf_str(&body)))
        r = CTL_EXIT_REFUSED;
    buf_deinit(&body);
    return r;
}

int ctl_request_run(const struct ctl_options *o, const struct ctl_command *c, int argc,
                    char *const *arg)
{
    struct request req = {.options = o, .command = c};
    int r = request_build(&req, argc, arg);
    if (r == 0)
        r = tls_open(&req);
    if (r == 0)
        r = node_names_load(&req);
    if (r == 0)
        r = run_request(&req);
    request_deinit(&req);
    return r;
}
