/* The connectors of this host.  SPDX-License-Identifier: Apache-2.0 */
#include "connect/host.h"

#include "base/mem.h"
#include "connect/connector.h"
#include "connect/thread.h"
#include "http/call.h"

#define REPORT_USEC USEC_SEC
#define TIMEOUT_USEC (2 * USEC_SEC)

struct connect_host {
    struct connect_env *env;
    struct connect_connector **connector;
    size_t count, cap;
    struct net_timer timer;
    struct connect_result error; /* the last one in the log */
    struct connect_thread thread;
    /* of the thread, while it works */
    struct buf report;
    struct http_answer answer;
    int result;
};

static struct connect_connector *find(const struct connect_host *h, struct str name)
{
    for (size_t i = 0; i < h->count; i++)
        if (str_eq(connect_connector_setup(h->connector[i])->name.view, name))
            return h->connector[i];
    return NULL;
}

/* A connector whose definition has not changed keeps its connections. */
static void definitions_apply(struct connect_host *h, const struct codec_json *definitions)
{
    const struct codec_json *definition;
    struct buf text = {0};
    struct str name;
    size_t kept = 0;
    for (size_t i = 0; i < h->count; i++) {
        const struct connect_setup *s = connect_connector_setup(h->connector[i]);
        definition = codec_json_get(definitions, s->name.p);
        if (definition && codec_json_eq(definition, s->def.json))
            h->connector[kept++] = h->connector[i];
        else
            connect_connector_free(h->connector[i]);
    }
    h->count = kept;
    for (void *at = NULL; codec_json_next(definitions, &at, &name, &definition);) {
        if (find(h, name))
            continue;
        text.n = 0;
        codec_json_print(definition, &text);
        h->connector =
            mem_grow(h->connector, &h->cap, h->count + 1, sizeof(struct connect_connector *));
        h->connector[h->count++] = connect_connector_new(h->env, name, buf_str(&text));
    }
    buf_deinit(&text);
}

static void work(void *arg)
{
    struct connect_host *h = arg;
    struct buf headers = {0}, bearer = {0};
    if (h->env->token) {
        buf_printf(&bearer, "Bearer %s", h->env->token);
        http_call_header_put(&headers, "Authorization", buf_str(&bearer));
    }
    h->result = http_call(&(struct http_call){.target = h->env->api,
                                              .method = "POST",
                                              .path = STR("/connector/report"),
                                              .headers = buf_str(&headers),
                                              .body = buf_str(&h->report),
                                              .ca_file = h->env->ca_file,
                                              .timeout_usec = TIMEOUT_USEC},
                          &h->answer);
    buf_wipe(&bearer);
    buf_wipe(&headers);
}

static void result_log(struct connect_host *h, bool is_valid)
{
    struct connect_result r;
    if (is_valid)
        connect_result_set(&r, CONNECT_OK, "the broker answers");
    else if (h->result != 0)
        connect_result_set(&r, CONNECT_PASSING, "%s; trying again", h->answer.why);
    else if (h->answer.status == 404)
        connect_result_set(&r, CONNECT_PASSING,
                           "the broker has no connectors: upgrade and restart it");
    else
        connect_result_set(&r, CONNECT_PASSING, "status %d: %.*s", h->answer.status,
                           STR_ARG(buf_str(&h->answer.body)));
    if (strcmp(r.text, h->error.text) != 0)
        log_line(h->env->log, is_valid ? LOG_LEVEL_INFO : LOG_LEVEL_WARN, "connect.api", "%s: %s",
                 h->env->api, r.text);
    h->error = r;
}

static void on_answer(void *arg)
{
    struct connect_host *h = arg;
    char ignored[CODEC_JSON_ERROR_MAX];
    const struct codec_json *id;
    struct str name;
    struct codec_json *answer = h->result == 0 && h->answer.status == 200
                                    ? codec_json_parse(buf_str(&h->answer.body), ignored)
                                    : NULL;
    result_log(h, codec_json_get(answer, "tests") != NULL);
    if (codec_json_get(answer, "connectors"))
        definitions_apply(h, codec_json_get(answer, "connectors"));
    for (void *at = NULL; codec_json_next(codec_json_get(answer, "tests"), &at, &name, &id);)
        if (find(h, name))
            connect_connector_test(find(h, name), codec_json_u64(id));
    codec_json_free(answer);
    net_timer_set(h->env->loop, &h->timer, net_loop_now(h->env->loop) + REPORT_USEC);
}

static void on_timer(void *arg, usec_t now)
{
    struct connect_host *h = arg;
    struct buf *b = &h->report;
    (void)now;
    b->n = 0;
    buf_put_str(b, STR("{\"host\":"));
    codec_json_put(b, str_of(h->env->host));
    buf_put_str(b, STR(",\"connectors\":{"));
    for (size_t i = 0; i < h->count; i++) {
        buf_put_str(b, i > 0 ? STR(",") : STR(""));
        codec_json_put(b, connect_connector_setup(h->connector[i])->name.view);
        buf_put_u8(b, ':');
        connect_connector_print(h->connector[i], b);
    }
    buf_put_str(b, STR("}}"));
    connect_thread_run(&h->thread);
}

static void release(void *arg)
{
    struct connect_host *h = arg;
    buf_deinit(&h->report);
    http_answer_deinit(&h->answer);
    mem_free(h->connector);
    mem_free(h);
}

struct connect_host *connect_host_new(struct connect_env *env)
{
    static const struct connect_thread_ops ops = {work, on_answer, NULL, release};
    struct connect_host *h = mem_new(sizeof *h);
    h->env = env;
    connect_thread_init(&h->thread, env, "report", &ops, h);
    net_timer_init(&h->timer, on_timer, h);
    net_timer_set(env->loop, &h->timer, 0);
    return h;
}

void connect_host_close(struct connect_host *h)
{
    definitions_apply(h, NULL);
    net_timer_del(h->env->loop, &h->timer);
    connect_thread_close(&h->thread);
}
