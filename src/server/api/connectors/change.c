/* Creates, changes and removes connectors.  SPDX-License-Identifier: Apache-2.0
 *
 * The queue is created before the record, and removed after it, so a connector always has its queue. A
 * change writes the record first: if this node dies then, the leader of the queue completes it. */
#include "api/accounts/accounts_priv.h"
#include "api/connectors/connectors_priv.h"
#include "api/messages/messages_priv.h"
#include "base/mem.h"
#include "definition/connector.h"
#include "definition/secret.h"
#include "net/random.h"
#include "stores/accounts.h"
#include "stores/queue.h"

#define CONNECTORS_MAX 256u

struct change {
    struct api_record_change record;
    uint64_t old_version;
    struct str_owned tenant;
    struct buf definition;
    char queue[DEFINITION_NAME_MAX];
};

static void change_release(struct change *c)
{
    str_free(&c->tenant);
    buf_deinit(&c->definition);
}

static void change_end(void *arg, int status, const char *text)
{
    change_release(arg);
    api_record_change_end(arg, status, text);
}

static void on_queue_removed(void *arg, enum outcome outcome)
{
    if (outcome == OUTCOME_OK || outcome == OUTCOME_E_NO_SESSION)
        change_end(arg, 200, "OK");
    else
        change_end(arg, 503,
                   "the connector is removed, but its queue may remain: bilrostctl queue");
}

static void queue_declare(struct change *c, void (*done)(void *arg, int status, const char *text))
{
    struct definition_connector connector;
    struct buf patch = {0}, dead_topic = {0};
    definition_connector_init(&connector, buf_str(&c->definition));
    definition_connector_queue_put(&connector, &patch);
    definition_dead_topic_put(&dead_topic, connector.dead_letter_topic, str_of(c->queue));
    api_queue_change(c->record.request,
                     &(struct api_queue_change){.tenant = connector.tenant,
                                                .name = str_of(c->queue),
                                                .patch = api_json_parse(buf_str(&patch)),
                                                .mode = API_QUEUE_ANY,
                                                .dead_topic = buf_str(&dead_topic),
                                                .done = done,
                                                .arg = c});
    definition_connector_deinit(&connector);
    buf_deinit(&patch);
    buf_deinit(&dead_topic);
}

static void on_written(void *arg, enum outcome outcome, struct str result)
{
    struct change *c = arg;
    struct api *api = c->record.request->api;
    if (outcome != OUTCOME_OK || result.n != 1 || result.p[0] != 0)
        change_end(c, outcome == OUTCOME_OK ? 409 : 503,
                   outcome == OUTCOME_OK
                       ? "CONFLICT"
                       : "a store does not answer: repeat the command to complete it");
    else if (!c->record.patch && api)
        stores_queue_delete(api_stores_client(api), c->tenant.view, str_of(c->queue),
                            on_queue_removed, c);
    else if (!c->record.must_be_new && api)
        queue_declare(c, change_end);
    else
        change_end(c, api ? 200 : 503, api ? "OK" : "TRY_LATER");
}

static void record_write(void *arg, int queue_status, const char *text)
{
    struct change *c = arg;
    struct buf command = {0};
    if (queue_status != 200 || !c->record.request->api) {
        change_end(c, queue_status, text);
        return;
    }
    accounts_command_begin(&command);
    if (c->record.patch)
        accounts_command_put(&command, &(struct accounts_record){.kind = ACCOUNTS_CONNECTOR,
                                                                 .name = c->record.name.view,
                                                                 .value = buf_str(&c->definition),
                                                                 .version = c->old_version});
    else
        accounts_command_del(&command, ACCOUNTS_CONNECTOR, c->record.name.view, c->old_version);
    stores_accounts_change(api_stores_client(c->record.request->api), buf_str(&command), on_written,
                           c);
    buf_deinit(&command);
}

static void definition_store(struct change *c, struct str old)
{
    struct definition_connector connector;
    struct buf queue = {0};
    char error[DEFINITION_ERROR_MAX];
    definition_put_without_secrets(&c->record.request->audit_values, c->record.patch);
    c->record.request->is_unchanged = str_eq(old, buf_str(&c->definition));
    definition_connector_init(&connector, buf_str(&c->definition));
    if (!definition_connector_queue_merge(&connector, str_of(c->queue), STR(""), &queue, error)) {
        change_end(c, 400, error);
    } else if (c->record.must_be_new) {
        queue_declare(c, record_write);
    } else if (str_eq(old, buf_str(&c->definition))) { /* completes an interrupted change */
        queue_declare(c, change_end);
    } else {
        record_write(c, 200, "OK");
    }

    definition_connector_deinit(&connector);
    buf_deinit(&queue);
}

static void definition_change(struct change *c, struct str old)
{
    struct api *api = c->record.request->api;
    char error[DEFINITION_ERROR_MAX];
    struct definition_change change = {c->record.name.view, old, c->tenant.view, net_random_u64(),
                                       c->record.patch};
    if (!api_tenant_find(api, c->tenant.view))
        change_end(c, 404, "no such tenant");
    else if (old.n == 0 && accounts_index_count(stores_accounts(api->conf.stores),
                                                ACCOUNTS_CONNECTOR) >= CONNECTORS_MAX)
        change_end(c, 400, "a cluster has at most 256 connectors");
    else if (definition_hidden_key(c->record.patch))
        change_end(c, 400, "a value ends with ***, which hides a secret: read it as an admin");
    else if (!definition_connector_merge(&change, &c->definition, error))
        change_end(c, 400, error);
    else if (c->definition.n > ACCOUNTS_VALUE_MAX)
        change_end(c, 400, "a definition has at most 64 KiB");
    else
        definition_store(c, old);
}

static void on_read(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct change *c = arg;
    struct accounts_record old = {.version = 0};
    if (!c->record.request->api || outcome != OUTCOME_OK) {
        change_end(c, 503, "TRY_LATER");
        return;
    }
    bool exists = accounts_reply_next(reply, &old);
    if (str_eq(api_param(c->record.request, "create"), STR("if-missing")))
        c->record.must_be_new = !exists;
    if (exists == c->record.must_be_new) {
        change_end(c, exists ? 409 : 404,
                   exists ? "this connector exists already" : API_NO_CONNECTOR);
        return;
    }
    if (exists) {
        struct codec_json *j = api_json_parse(old.value);
        str_set(&c->tenant, codec_json_text(codec_json_get(j, "tenant")));
        codec_json_free(j);
        c->old_version = old.version;
    }
    if (!api_param_allows_tenant(c->record.request, c->tenant.view))
        change_end(c, 404, API_OTHER_TENANT);
    else if (c->record.patch)
        definition_change(c, exists ? old.value : STR(""));
    else
        record_write(c, 200, "OK");
}

/* Takes ownership of patch. NULL: remove the connector. */
static void change_begin(struct api_request *req, struct codec_json *patch)
{
    struct change *c = mem_new(sizeof *c);
    c->record =
        (struct api_record_change){.request = req,
                                   .name = str_dup(api_param(req, "name")),
                                   .patch = patch,
                                   .must_be_new = str_eq(api_param(req, "create"), STR("true"))};
    str_set(&c->tenant,
            api_param_find(req, "tenant_id") ? api_param(req, "tenant_id") : STR("default"));
    (void)snprintf(c->queue, sizeof c->queue, DEFINITION_CONNECTOR_QUEUE "%s", c->record.name.p);
    struct accounts_page page = {
        .kind = ACCOUNTS_CONNECTOR, .name = c->record.name.view, .count_max = 1};
    stores_accounts_list(api_stores_client(req->api), &page, on_read, c);
}

void api_connector_put(struct api_request *req)
{
    if (!api_require_word(req, "create", "true if-missing false"))
        return;
    struct codec_json *patch = api_body_parse(req, CODEC_JSON_OBJECT);
    if (!patch)
        return;

    api_advise_on_named_user(req, codec_json_text(codec_json_get(patch, "localUser")));
    change_begin(req, patch);
}

void api_connector_delete(struct api_request *req)
{
    change_begin(req, NULL);
}
