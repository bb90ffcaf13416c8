/* Finds, disconnects and subscribes clients.  SPDX-License-Identifier: Apache-2.0
 *
 * The session directory (session.dict) knows the node of each client; that node does the rest.
 *
 * Invariant: if the client disconnects in the meantime, the response says so.  OK is returned only
 * for what was done. */
#include <stdio.h>

#include "api/clients/clients_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "broker/clients.h"
#include "codec/json.h"
#include "codec/mqtt.h"
#include "codec/topic.h"
#include "stores/contents.h"

#define REFERENCE_MAX 65535u

/* A request to the node of a client, which must be found first. */
struct session_request {
    struct api_request *request;
    struct api_peer_request peer_request;
    struct buf text; /* holds the strings of `peer_request` */
    api_peer_cb *done;
    struct codec_json *connection; /* the answer to api_session_find */
    struct buf connection_text;    /* the same, as it came */
};

static void session_request_free(struct session_request *call)
{
    codec_json_free(call->connection);
    buf_deinit(&call->connection_text);
    buf_deinit(&call->text);
    mem_free(call);
}

/* The session directory has answered: sends the request to the client's node, if there is one. */
static void owner_found(void *arg, enum outcome o, const struct directory_owner *owner)
{
    struct session_request *call = arg;
    struct api_request *req = call->request;
    if (o == OUTCOME_OK && owner && req->api) {
        call->peer_request.conn_id = owner->conn_id;
        call->peer_request.loop = owner->loop;
        api_peer_call(req->api, &owner->node, &call->peer_request, call->done, call);
        return;
    }
    api_reply_outcome(req, o == OUTCOME_OK ? OUTCOME_E_NO_SESSION : o);
    session_request_free(call);
}

/* Finds the client of peer_request and sends the request to its node.  Copies the strings. */
static void session_request_run(struct api_request *req,
                                const struct api_peer_request *peer_request, api_peer_cb *done)
{
    struct session_request *call = mem_new(sizeof *call);
    call->request = req;
    call->peer_request = *peer_request;
    call->done = done;
    struct str *part[] = {&call->peer_request.tenant, &call->peer_request.client,
                          &call->peer_request.user, &call->peer_request.filter,
                          &call->peer_request.reference};
    size_t at = 0;
    for (size_t i = 0; i < countof(part); i++)
        buf_put_str(&call->text, *part[i]);
    for (size_t i = 0; i < countof(part); i++) {
        part[i]->p = part[i]->p ? (char *)call->text.p + at : NULL;
        at += part[i]->n;
    }
    directory_find(stores_directory(api_stores_client(req->api)), call->peer_request.tenant,
                   call->peer_request.client, owner_found, call);
}

static struct api_peer_request peer_request_of(const struct api_request *req, enum api_peer_op op)
{
    struct api_peer_request peer_request = {
        .op = op,
        .tenant = api_param(req, "tenant_id"),
        .client = api_param(req, "client_id"),
        .user = api_param(req, "user_id"),
        .count_max = 1,
    };
    peer_request.has_client = peer_request.client.n > 0;
    peer_request.has_user = peer_request.user.n > 0;
    return peer_request;
}

/* ---- one session ---- */

/* Adds the fields of BifroMQ's ClientInfo, under BifroMQ's names. */
static void put_metadata(const struct session_request *call, struct buf *b)
{
    char channel[24];
    const struct codec_json *j = call->connection;
    struct str version = codec_json_text(codec_json_get(j, "protocol"));
    bool is_persistent = codec_json_bool(codec_json_get(j, "persistent"));
    snprintf(channel, sizeof channel, "%llu", (unsigned long long)call->peer_request.conn_id);
    api_put_object(b, "metadata");
    api_put_text(b, "ver",
                 str_eq(version, STR("5.0"))     ? STR("5")
                 : str_eq(version, STR("3.1.1")) ? STR("4")
                                                 : STR("3"));
    api_put_text(b, "userId", codec_json_text(codec_json_get(j, "userId")));
    api_put_text(b, "clientId", codec_json_text(codec_json_get(j, "clientId")));
    api_put_text(b, "channelId", str_of(channel));
    api_put_text(b, "address", codec_json_text(codec_json_get(j, "address")));
    api_put_text(b, "broker", codec_json_text(codec_json_get(j, "node")));
    api_put_text(b, "sessionType", is_persistent ? STR("p") : STR("t"));
    buf_put_u8(b, '}');
}

/* Adds the fields from the client's node, except those that the store of its session knows better. */
static void put_connection(const struct session_request *call, bool is_stored, struct buf *b)
{
    /* A clean session has up to a megabyte of filters, and printing them again would take 50 ms. */
    struct str text = buf_str(&call->connection_text);
    if (!is_stored && codec_json_get(call->connection, "topicFilters") != NULL) {
        api_put_json(b, NULL, str_view(text.p + 1, text.n - 2)); /* without the braces */
        return;
    }

    const struct codec_json *value;
    struct str key;
    for (void *at = NULL; codec_json_next(call->connection, &at, &key, &value);) {
        if (is_stored && (str_eq(key, STR("queued")) || str_eq(key, STR("oldestAt"))))
            continue;
        api_put_text(b, NULL, key);
        buf_put_u8(b, ':');
        codec_json_print(value, b);
    }
}

/* Sends BifroMQ's fields, those from the client's node, and what the stores know better. */
static void queues_found(void *arg, const struct api_client_queues *queues)
{
    struct session_request *call = arg;
    struct buf b = {0};
    buf_put_u8(&b, '{');
    api_put_text(&b, "tenantId", call->peer_request.tenant);
    api_put_text(&b, "type", STR("MQTT"));
    put_metadata(call, &b);
    put_connection(call, queues->is_stored, &b);
    if (queues->is_stored)
        api_put_number(&b, "queued", queues->queued);
    if (queues->oldest_ms)
        api_put_number(&b, "oldestAt", queues->oldest_ms);
    api_put_client_groups(&b, queues);
    buf_put_u8(&b, '}');
    api_reply_json(call->request, &b);
    session_request_free(call);
}

static void find_done(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct session_request *call = arg;
    struct api_peer_item item;
    struct str rest = answer ? answer->items : STR("");
    (void)node;
    if (api_peer_item_next(&rest, &item)) {
        call->connection = api_json_parse(item.json);
        buf_put_str(&call->connection_text, item.json);
        api_client_queues_read(call->request, call->peer_request.tenant, call->peer_request.client,
                               call->connection, queues_found, call);
        return;
    }
    if (answer)
        api_reply_text(call->request, 404, "NO_SESSION");
    else
        api_reply_text(call->request, 500, "the client's node did not answer");
    session_request_free(call);
}

void api_session_find(struct api_request *req)
{
    struct api_peer_request peer_request = peer_request_of(req, API_PEER_LIST);
    session_request_run(req, &peer_request, find_done);
}

/* ---- kill ---- */

static void reply_killed(struct api_request *req, uint64_t count)
{
    struct buf b = {0};
    buf_printf(&b, "{\"killed\":%llu}", (unsigned long long)count);
    api_reply_json(req, &b);
}

static void kill_one_done(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct session_request *call = arg;
    (void)node;
    if (!answer)
        api_reply_text(call->request, 500, "the client's node did not answer");
    else if (answer->count == 0)
        api_reply_text(call->request, 404, "NO_SESSION");
    else
        reply_killed(call->request, answer->count);
    session_request_free(call);
}

/* Disconnects many clients: the request goes to all nodes. */
struct kill_many {
    struct api_request *request;
    uint64_t count;
    unsigned unanswered_count;
};

static void kill_many_on_answer(void *arg, const struct uuid *node,
                                const struct api_peer_answer *answer)
{
    struct kill_many *c = arg;
    (void)node;
    c->count += answer ? answer->count : 0;
    c->unanswered_count += answer == NULL;
}

static void kill_many_end(void *arg)
{
    struct kill_many *c = arg;
    char text[128];
    if (c->unanswered_count > 0) {
        snprintf(text, sizeof text, "%u nodes did not answer; %llu clients were disconnected",
                 c->unanswered_count, (unsigned long long)c->count);
        api_reply_text(c->request, 500, text);
    } else if (c->count == 0) {
        api_reply_text(c->request, 404, "NO_SESSION");
    } else {
        reply_killed(c->request, c->count);
    }
    mem_free(c);
}

/* Reads server_redirect and server_reference.  On an error, sends a 400 and returns false. */
static bool parse_redirect(struct api_request *req, struct api_peer_request *peer_request)
{
    struct str redirect = api_param(req, "server_redirect");
    peer_request->reference = api_param(req, "server_reference");
    peer_request->reason = CODEC_MQTT_RC_ADMINISTRATIVE_ACTION;
    if (str_eq(redirect, STR("move"))) {
        peer_request->reason = CODEC_MQTT_RC_SERVER_MOVED;
    } else if (str_eq(redirect, STR("temp_use"))) {
        peer_request->reason = CODEC_MQTT_RC_USE_ANOTHER_SERVER;
    } else if (redirect.n && !str_eq(redirect, STR("no"))) {
        api_reply_text(req, 400, "server_redirect must be no, move or temp_use");
        return false;
    }
    if (peer_request->reference.n >= REFERENCE_MAX || !str_is_utf8(peer_request->reference)) {
        api_reply_text(req, 400, "server_reference is too long or not UTF-8");
        return false;
    }
    if (peer_request->reason == CODEC_MQTT_RC_ADMINISTRATIVE_ACTION) {
        peer_request->reference = STR("");
        if (req->dialect.kill_reason != 0)
            peer_request->reason = req->dialect.kill_reason;
    }
    return true;
}

/* Disconnects one client, all clients of a user, or all clients of the tenant. */
void api_kill(struct api_request *req)
{
    struct api_peer_request peer_request = peer_request_of(req, API_PEER_KILL);
    if (!parse_redirect(req, &peer_request))
        return;
    if (peer_request.has_client) {
        session_request_run(req, &peer_request, kill_one_done);
        return;
    }
    if (peer_request.has_user && api_param_find(req, "client_id")) {
        api_reply_text(
            req, 400,
            "client_id is empty: without it this would be done to all clients of the user");
        return;
    }
    if (!api_require_not_empty(req, "client_id") || !api_require_not_empty(req, "user_id"))
        return;
    struct kill_many *c = mem_new(sizeof *c);
    c->request = req;
    api_peer_call_all(req->api, &peer_request, kill_many_on_answer, kill_many_end, c);
}

/* ---- subscriptions ---- */

static void subscription_done(void *arg, const struct uuid *node,
                              const struct api_peer_answer *answer)
{
    struct session_request *call = arg;
    struct api_request *req = call->request;
    (void)node;
    if (!answer)
        api_reply_text(req, 500, "the client's node did not answer");
    else if (answer->code == BROKER_CLIENT_GONE)
        api_reply_text(req, 404, "NO_SESSION");
    else if (answer->code == CODEC_MQTT_RC_NO_SUBSCRIPTION_EXISTED)
        api_reply_text(req, 200, "NO_SUB");
    else if (answer->code < 0x80)
        api_reply_text(req, 200,
                       call->peer_request.is_unsubscribe || answer->is_new ? "OK" : "EXISTS");
    else if (answer->code == CODEC_MQTT_RC_TOPIC_FILTER_INVALID)
        api_reply_text(req, 400, "TOPIC_FILTER_INVALID");
    else if (answer->code == CODEC_MQTT_RC_QUOTA_EXCEEDED)
        api_reply_text(req, 400, "EXCEED_LIMIT");
    else if (answer->code == CODEC_MQTT_RC_NOT_AUTHORIZED)
        api_reply_text(req, 401, "NOT_AUTHORIZED");
    else
        api_reply_text(req, 500, codec_mqtt_reason_text((uint8_t)answer->code));
    session_request_free(call);
}

static void change_subscription(struct api_request *req, bool is_unsubscribe)
{
    struct api_peer_request peer_request = peer_request_of(req, API_PEER_SUB);
    struct codec_topic_filter f;
    peer_request.filter = api_param(req, "topic_filter");
    peer_request.is_unsubscribe = is_unsubscribe;
    if (!api_param_number(req, "sub_qos", 0, 2, 0, &peer_request.qos))
        return;
    if (codec_topic_filter_parse(peer_request.filter, NULL, &f))
        api_reply_text(req, 400, "TOPIC_FILTER_INVALID");
    else if (!is_unsubscribe && codec_topic_filter_unsupported(&f))
        api_reply_text(req, 400, codec_topic_filter_unsupported(&f));
    else
        session_request_run(req, &peer_request, subscription_done);
}

void api_sub(struct api_request *req)
{
    change_subscription(req, false);
}

void api_unsub(struct api_request *req)
{
    change_subscription(req, true);
}
