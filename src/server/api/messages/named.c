/* /queue/named and /queue/rewind: declares, shows, rewinds and removes named queues.
 * SPDX-License-Identifier: Apache-2.0 */
#include "api/accounts/accounts_priv.h"
#include "api/messages/messages_priv.h"
#include "base/mem.h"
#include "definition/queue.h"
#include "stores/dead_letter.h"

#define NO_QUEUE "there is no such queue"

bool api_require_queue_name(struct api_request *req)
{
    char error[DEFINITION_ERROR_MAX];
    if (definition_name_check(api_param(req, "name"), DEFINITION_NAME_MAX, error))
        return true;
    api_reply_text(req, 400, error);
    return false;
}

void api_reply_queue_outcome(void *req, enum outcome outcome)
{
    if (outcome == OUTCOME_E_NO_SESSION)
        api_reply_text(req, 404, NO_QUEUE);
    else
        api_reply_outcome(req, outcome);
}

/* ---- changing: read the definition, declare the queue for dead letters, declare the queue ---- */

struct change {
    struct api_queue_change what;
    struct api_request *request;
    struct buf old, definition;
};

static void change_end(struct change *c, int status, const char *text)
{
    c->request->is_unchanged &= str_eq(buf_str(&c->old), buf_str(&c->definition));
    c->what.done(c->what.arg, status, text);
    codec_json_free(c->what.patch);
    buf_deinit(&c->old);
    buf_deinit(&c->definition);
    mem_free(c);
}

static void on_declared(void *arg, enum outcome outcome)
{
    if (outcome == OUTCOME_OK)
        change_end(arg, 200, "OK");
    else if (outcome == OUTCOME_E_CONFLICT)
        change_end(arg, 409, "CONFLICT");
    else
        change_end(arg, 503,
                   "a store does not answer, so the change may be made or not: repeat the command");
}

static void declare(void *arg, enum outcome dead_queue_outcome)
{
    struct change *c = arg;
    if (dead_queue_outcome == OUTCOME_E_INVALID)
        change_end(c, 400,
                   "the queue dead cannot collect this deadLetterTopic: first add a queue for it");
    else if (!c->request->api || dead_queue_outcome != OUTCOME_OK)
        on_declared(c, OUTCOME_E_UNAVAILABLE);
    else
        stores_queue_declare(api_stores_client(c->request->api),
                             &(struct stores_declaration){c->what.tenant, c->what.name,
                                                          buf_str(&c->definition),
                                                          buf_str(&c->old)},
                             on_declared, c);
}

static void collector_ensure(struct change *c)
{
    struct definition_queue q;
    struct buf topic = {0};
    definition_queue_init(&q, buf_str(&c->definition));
    buf_put_str(&topic, c->what.dead_topic);
    if (q.attempt_max > 0 && !str_eq(c->what.name, STR(DEFINITION_DEAD_QUEUE)))
        definition_dead_topic_put(&topic, q.dead_letter_topic, c->what.name);
    definition_queue_deinit(&q);
    if (topic.n == 0)
        declare(c, OUTCOME_OK);
    else
        stores_collector_ensure(api_stores_client(c->request->api), c->what.tenant, buf_str(&topic),
                                declare, c);
    buf_deinit(&topic);
}

static void on_old_definition(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct change *c = arg;
    char error[DEFINITION_ERROR_MAX];
    bool is_new = c->what.mode == API_QUEUE_NEW;
    if (outcome == OUTCOME_OK)
        buf_put_str(&c->old, s->named.definition);
    if (!c->request->api || (outcome != OUTCOME_OK && outcome != OUTCOME_E_NO_SESSION))
        change_end(c, 503, "TRY_LATER");
    else if (c->old.n == 0 && c->what.mode == API_QUEUE_OLD)
        change_end(c, 404, NO_QUEUE);
    else if (!definition_queue_merge(c->what.name, is_new ? STR("") : buf_str(&c->old),
                                     c->what.patch, &c->definition, error))
        change_end(c, 400, error);
    else if (is_new && c->old.n > 0 && !str_eq(buf_str(&c->old), buf_str(&c->definition)))
        change_end(c, 409, "this queue exists already, with another definition");
    else
        collector_ensure(c);
}

void api_queue_change(struct api_request *req, const struct api_queue_change *change)
{
    struct change init = {.what = *change, .request = req};
    struct change *c = STR_PACK(&init, &init.what.tenant, &init.what.name, &init.what.dead_topic);
    stores_queue_read(api_stores_client(req->api), c->what.tenant, c->what.name, on_old_definition,
                      c);
}

static void reply_text(void *req, int status, const char *text)
{
    api_reply_text(req, status, text);
}

void api_named_queue_put(struct api_request *req)
{
    struct str tenant = api_param(req, "tenant_id"), name = api_param(req, "name");
    bool is_new = str_eq(api_param(req, "create"), STR("true"));
    bool may_be_new = is_new || str_eq(api_param(req, "create"), STR("if-missing"));
    if (!api_require_queue_name(req) || !api_require_word(req, "create", "true if-missing false"))
        return;
    if (!api_tenant_find(req->api, tenant)) {
        api_reply_text(req, 404, "no such tenant");
        return;
    }
    struct codec_json *patch = api_body_parse(req, CODEC_JSON_OBJECT);
    if (!patch)
        return;
    api_audit_set_values(req, patch);
    api_advise_on_named_user(req, codec_json_text(codec_json_get(patch, "user")));
    if (codec_json_get(patch, "revision") ||
        (str_has_prefix(name, STR(DEFINITION_CONNECTOR_QUEUE)) &&
         (may_be_new || codec_json_get(patch, "filter") || codec_json_get(patch, "user")))) {
        codec_json_free(patch);
        api_reply_text(req, 400,
                       "a connector creates the queue connector.NAME, and sets its filters, user "
                       "and revision");
        return;
    }
    req->is_unchanged = true; /* until the definitions are compared */
    api_queue_change(req, &(struct api_queue_change){.tenant = tenant,
                                                     .name = name,
                                                     .patch = patch,
                                                     .mode = is_new       ? API_QUEUE_NEW
                                                             : may_be_new ? API_QUEUE_ANY
                                                                          : API_QUEUE_OLD,
                                                     .done = reply_text,
                                                     .arg = req});
}

void api_named_queue_delete(struct api_request *req)
{
    struct str name = api_param(req, "name");
    if (!api_require_queue_name(req))
        return;
    if (stores_queue_connector(api_stores_client(req->api), name))
        api_reply_text(req, 409, "a connector needs this queue: remove the connector");
    else
        stores_queue_delete(api_stores_client(req->api), api_param(req, "tenant_id"), name,
                            api_reply_queue_outcome, req);
}

/* ---- showing ---- */

struct description {
    struct api_request *request;
    struct buf *json;
    void (*done)(void *arg, enum outcome outcome);
    void *arg;
};

static void description_end(struct description *d, enum outcome outcome)
{
    d->done(d->arg, outcome);
    mem_free(d);
}

static void on_oldest(void *arg, uint64_t published_ms)
{
    struct description *d = arg;
    if (published_ms)
        api_put_number(d->json, "oldestAt", published_ms);
    description_end(d, OUTCOME_OK);
}

static void on_described(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct description *d = arg;
    if (outcome == OUTCOME_OK)
        api_put_queue(d->json, s);
    if (outcome == OUTCOME_OK && s->queue_count > 0 && d->request->api)
        stores_queue_oldest(api_stores_client(d->request->api), s->tenant, s, on_oldest, d);
    else
        description_end(d, outcome);
}

void api_named_queue_describe(struct api_request *req, struct str tenant, struct str name,
                              struct buf *b, void (*done)(void *arg, enum outcome outcome),
                              void *arg)
{
    struct description d = {req, b, done, arg};
    stores_queue_read(api_stores_client(req->api), tenant, name, on_described,
                      mem_dup(&d, sizeof d));
}

struct answer {
    struct api_request *request;
    struct buf json;
    struct stores_rewind to;
};

static struct answer *answer_new(struct api_request *req)
{
    struct answer *a = mem_new(sizeof *a);
    a->request = req;
    buf_put_u8(&a->json, '{');
    return a;
}

static void answer_free(struct answer *a)
{
    buf_deinit(&a->json);
    mem_free(a);
}

static void answer_send(void *arg, enum outcome outcome)
{
    struct answer *a = arg;
    buf_put_u8(&a->json, '}');
    if (outcome == OUTCOME_OK)
        api_reply_json(a->request, &a->json);
    else
        api_reply_queue_outcome(a->request, outcome);
    answer_free(a);
}

void api_named_queue(struct api_request *req)
{
    if (!api_require_queue_name(req))
        return;
    struct answer *a = answer_new(req);
    api_named_queue_describe(req, api_param(req, "tenant_id"), api_param(req, "name"), &a->json,
                             answer_send, a);
}

/* ---- rewinding ---- */

static void on_rewound(void *arg, enum outcome outcome, uint64_t count)
{
    api_put_number(&((struct answer *)arg)->json, "rewound", count);
    answer_send(arg, outcome);
}

static void on_queue_to_rewind(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct answer *a = arg;
    struct definition_queue q;
    if (outcome != OUTCOME_OK || !a->request->api) {
        answer_send(a, outcome != OUTCOME_OK ? outcome : OUTCOME_E_STOPPED);
        return;
    }
    definition_queue_init(&q, s->named.definition);
    if (q.keep_sec > 0) {
        stores_queue_rewind(api_stores_client(a->request->api), s, a->to, on_rewound, a);
    } else {
        api_reply_text(a->request, 409, "the queue keeps no finished messages: set its key keep");
        answer_free(a);
    }
    definition_queue_deinit(&q);
}

void api_named_queue_rewind(struct api_request *req)
{
    struct stores_rewind to;
    if (!api_require_queue_name(req) ||
        !api_param_number(req, "time", 0, INT64_MAX, 0, &to.time_ms) ||
        !api_param_number(req, "position", 1, INT64_MAX, 0, &to.seq))
        return;
    struct answer *a = answer_new(req);
    a->to = to;
    stores_queue_read(api_stores_client(req->api), api_param(req, "tenant_id"),
                      api_param(req, "name"), on_queue_to_rewind, a);
}
