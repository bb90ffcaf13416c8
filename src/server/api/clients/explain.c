/* /explain: would a message on this topic reach this client, and where does it wait?
 * SPDX-License-Identifier: Apache-2.0
 *
 *   api_explain   -> the stored session
 *   owner_find    -> the connection, as its node describes it
 *   range_find    -> the range that has the queue
 *   explain_end   -> the full queues that collect the topic
 *   queues_read   -> the queues of the client, and the answer
 *
 * Nothing is published and nothing changes. */
#include <stdio.h>

#include "api/clients/clients_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "broker/clients.h"
#include "broker/full_queue.h"
#include "broker/tenant.h"
#include "codec/json.h"
#include "codec/topic.h"
#include "kv/kv.h"
#include "stores/contents.h"

#define STORE "inbox.store"
#define NAME_LEN_MAX 120u /* of a queue in a reason */
#define GET(j, key) codec_json_get(j, key)

enum reach { REACH_NO, REACH_UNKNOWN, REACH_LATER, REACH_MAYBE, REACH_NOW };

struct explain {
    struct api_request *request;
    struct str tenant, client, topic, publisher;
    bool is_stored;
    struct stores_session_info stored;
    struct str_owned filters, user; /* of the stored session */
    struct codec_json *connection;  /* from the client's node; NULL: not connected */
    bool is_unanswered;             /* the node of the client did not answer */
    struct buf key;                 /* of the session in the inbox store */
    struct buf range;               /* JSON: the range that contains the key */
    struct buf subs;                /* JSON: the subscriptions that match */
    unsigned sub_count;             /* all subscriptions of the client */
    /* matching subscriptions: ordinary ones, shared ones, and those that No Local suppresses */
    unsigned direct_count, shared_count, no_local_count;
    bool has_qos;              /* one of the direct subscriptions has QoS 1 or 2 */
    struct codec_json *groups; /* its shared subscriptions and named queues */
    /* Of the named queues that collect the topic, the one that reaches the client best. */
    struct reading {
        enum reach reach;
        const char *why; /* follows the name; NULL: there is none */
        struct str filter;
    } reading;
    bool lacks_room;     /* the stored session takes no further message */
    struct buf dropping; /* a line for each named queue that is full and drops new messages */
    struct buf blocking; /* a full queue that refuses or delays the publisher; empty: none */
    enum broker_full_queue_effect blocking_effect;
};

static void explain_free(struct explain *ex)
{
    str_free(&ex->filters);
    str_free(&ex->user);
    buf_deinit(&ex->key);
    buf_deinit(&ex->range);
    buf_deinit(&ex->subs);
    buf_deinit(&ex->dropping);
    buf_deinit(&ex->blocking);
    codec_json_free(ex->connection);
    codec_json_free(ex->groups);
    mem_free(ex);
}

/* ---- named queues ---- */

static bool has_item(const struct codec_json *list,
                     bool (*matches)(struct str item, struct str text), struct str text)
{
    for (size_t i = 0; i < codec_json_count(list); i++)
        if (matches(codec_json_text(codec_json_at(list, i)), text))
            return true;
    return false;
}

/* NULL unless the queue exists and collects the topic. */
static const struct codec_json *collecting_queue(const struct explain *ex, struct str filter)
{
    for (size_t i = 0; i < codec_json_count(ex->groups); i++) {
        const struct codec_json *q = codec_json_at(ex->groups, i);
        if (str_eq(codec_json_text(GET(q, "clientId")), filter) &&
            has_item(GET(GET(q, "definition"), "filter"), codec_topic_match, ex->topic))
            return q;
    }
    return NULL;
}

static bool is_dropping(const struct explain *ex, struct str queue)
{
    struct str rest = buf_str(&ex->dropping), name;
    while (rest.n && str_next(&rest, '\n', &name))
        if (str_eq(name, queue))
            return true;
    return false;
}

static struct reading reading_of(const struct explain *ex, const struct api_sub_view *s,
                                 const struct codec_json *queue)
{
    struct str name = s->filter;
    if (has_item(GET(ex->connection, "deniedQueues"), str_eq, name))
        return (struct reading){
            REACH_NO, "collects the message, but the client has no right to read this queue", name};
    if (is_dropping(ex, name))
        return (struct reading){REACH_NO, "is full, and drops new messages", name};
    if (!ex->connection)
        return (struct reading){REACH_MAYBE,
                                "stores the message for any reader, and the client is away", name};
    if (s->qos == 0)
        return (struct reading){
            REACH_MAYBE,
            "gives messages to a reader with QoS 0 only while no session subscribes with QoS 1",
            name};
    if (codec_json_u64(GET(queue, "members")) > 1)
        return (struct reading){REACH_MAYBE, "gives each message to one of its readers", name};
    if (codec_json_u64(GET(queue, "queued")) > 0)
        return (struct reading){REACH_LATER, "has only this reader, but other messages wait", name};
    return (struct reading){REACH_NOW, "has only this reader, which gets the message at once",
                            name};
}

/* ---- subscriptions ---- */

/* Adds a subscription of the client if it matches the topic. */
static void match_sub(struct explain *ex, const struct api_sub_view *s)
{
    struct codec_topic_filter f;
    ex->sub_count++;
    if (codec_topic_filter_parse(s->filter, NULL, &f))
        return;
    const struct codec_json *queue = f.is_queue ? collecting_queue(ex, s->filter) : NULL;
    if (f.is_queue ? !queue : !codec_topic_match(f.filter, ex->topic))
        return;
    bool is_shared = f.kind != CODEC_TOPIC_NORMAL;
    bool is_suppressed = !is_shared && s->is_no_local && str_eq(ex->publisher, ex->client);
    api_put_object(&ex->subs, NULL);
    api_put_text(&ex->subs, "topicFilter", s->filter);
    api_put_number(&ex->subs, "qos", s->qos);
    api_put_bool(&ex->subs, "noLocal", s->is_no_local);
    if (queue) {
        struct reading reading = reading_of(ex, s, queue);
        ex->reading = reading.reach >= ex->reading.reach ? reading : ex->reading;
        api_put_number(&ex->subs, "members", codec_json_u64(GET(queue, "members")));
        buf_put_u8(&ex->subs, '}');
        return;
    }
    if (is_shared) {
        uint64_t n = broker_group_member_count(ex->request->api->conf.broker, ex->tenant, &f);
        if (n) /* this node may not have the subscriptions yet */
            api_put_number(&ex->subs, "members", n);
    }
    buf_put_u8(&ex->subs, '}');
    ex->shared_count += is_shared;
    ex->no_local_count += is_suppressed;
    ex->direct_count += !is_shared && !is_suppressed;
    ex->has_qos |= !is_shared && !is_suppressed && s->qos > 0;
}

/* Matches the subscriptions of the connection and of the stored session against the topic. */
static void match_subs(struct explain *ex)
{
    const struct codec_json *filters = GET(ex->connection, "topicFilters"), *options;
    struct stores_session_filter f;
    struct str filter;
    void *at = NULL;
    buf_put_u8(&ex->subs, '[');
    while (codec_json_next(filters, &at, &filter, &options))
        match_sub(ex,
                  &(struct api_sub_view){.filter = filter,
                                         .qos = (uint8_t)codec_json_u64(GET(options, "qos")),
                                         .is_no_local = codec_json_bool(GET(options, "noLocal"))});
    for (struct str rest = ex->filters.view; ex->is_stored && stores_session_filter(&rest, &f);)
        match_sub(ex, &(struct api_sub_view){
                          .filter = f.filter, .qos = f.qos, .is_no_local = f.is_no_local});
    buf_put_u8(&ex->subs, ']');
}

/* ---- the answer ---- */

static struct str user_of(const struct explain *ex)
{
    return ex->connection ? codec_json_text(GET(ex->connection, "userId")) : ex->user.view;
}

/* Prefers the answer of the client's node, which also knows the rules from a plugin.  If the client
 * is not connected or its node is too old to answer this, applies the rules of this node. */
static bool may_read(const struct explain *ex)
{
    const struct codec_json *may_read = GET(ex->connection, "mayRead");
    return may_read ? codec_json_bool(may_read)
                    : broker_client_may_read(ex->request->api->conf.broker, ex->tenant, user_of(ex),
                                             ex->client, ex->topic);
}

static uint64_t usual_message_bytes(const struct explain *ex)
{
    uint64_t count = ex->is_stored ? ex->stored.queue_count + ex->stored.qos0_count : 0;
    return count > 0 ? ex->stored.bytes / count : 0;
}

static bool is_queue_full(const struct explain *ex)
{
    const struct stores_session_info *s = &ex->stored;
    if (!ex->is_stored || s->queue_count == 0)
        return false;

    const struct broker_tenant *t = api_tenant_find(ex->request->api, ex->tenant);
    uint64_t bytes_max = t ? t->limits.queue_bytes_max : 0;
    return (s->limit && s->queue_count >= s->limit) ||
           (bytes_max && s->bytes + usual_message_bytes(ex) > bytes_max);
}

static bool queues_qos0(const struct explain *ex)
{
    const struct broker_tenant *t = api_tenant_find(ex->request->api, ex->tenant);
    return t == NULL || t->loop[0].settings->value.queue_qos0_messages;
}

/* Decides whether the message would reach the client, and writes the reason to why. */
static enum reach decide_reach(const struct explain *ex, char why[256])
{
    unsigned long long queued = codec_json_u64(GET(ex->connection, "queued"));
    if (ex->is_stored)
        queued = ex->stored.queue_count + ex->stored.qos0_count;
    if (ex->is_unanswered) {
        snprintf(why, 256, "the node of the client does not answer");
        return REACH_UNKNOWN;
    }
    if (!ex->connection && !ex->is_stored)
        snprintf(why, 256, "the client is not connected and has no stored session");
    else if (ex->direct_count + ex->shared_count + ex->no_local_count == 0 && !ex->reading.why)
        snprintf(why, 256, "none of its %u subscriptions matches the topic", ex->sub_count);
    else if (!may_read(ex))
        snprintf(why, 256, "the access rules do not let the client read this topic");
    else if (ex->direct_count + ex->shared_count == 0 && ex->reading.why) {
        snprintf(why, 256, "%.*s %s", STR_ARG(ex->reading.filter), ex->reading.why);
        return ex->reading.reach;
    } else if (ex->direct_count + ex->shared_count == 0)
        snprintf(why, 256, "the client publishes the message itself and subscribed with No Local");
    else if (is_queue_full(ex))
        snprintf(
            why, 256,
            "the queue of its session is full: messages are dropped until the client takes some");
    else if (ex->lacks_room)
        snprintf(why, 256,
                 "its session has no room within maxQueueBytes, maxStoredBytes, the disk budget or "
                 "the memory for long identifiers: messages are dropped");
    else if (ex->direct_count == 0) {
        snprintf(why, 256, "a shared subscription gives each message to one of its members");
        return REACH_MAYBE;
    } else if (!ex->connection && !ex->has_qos && !queues_qos0(ex)) {
        snprintf(why, 256,
                 "the client is away, has subscribed with QoS 0, and QueueQoS0Messages is off");
    } else if (!ex->connection) {
        snprintf(why, 256, "the client is away: its session stores the message until it returns%s",
                 queues_qos0(ex) ? "" : ", unless the message has QoS 0");
        return REACH_LATER;
    } else if (queued > 0) {
        snprintf(why, 256, "the client is connected, but %llu messages wait before this one",
                 queued);
        return REACH_LATER;
    } else {
        snprintf(why, 256, "the client is connected and gets the message at once");
        return REACH_NOW;
    }
    return REACH_NO;
}

/* A full queue stops the publisher before any subscriber gets the message. */
static enum reach apply_full_queue(const struct explain *ex, enum reach reach, char why[256])
{
    bool is_own = str_eq(buf_str(&ex->blocking), ex->client);
    if (ex->blocking.n == 0 || (reach <= REACH_UNKNOWN && !is_own))
        return reach;

    int name_len = (int)usec_min(ex->blocking.n, NAME_LEN_MAX);
    if (ex->blocking_effect == BROKER_FULL_QUEUE_REFUSES_LARGE) {
        snprintf(why, 256,
                 "the queue of %.*s has no room for another message of its usual size: such "
                 "publishes of QoS 1 and 2 on this topic are refused",
                 name_len, (const char *)ex->blocking.p);
        return REACH_MAYBE;
    }

    bool is_refused = ex->blocking_effect == BROKER_FULL_QUEUE_REFUSES;
    /* Even an empty queue refuses when the others have used up the budget of the tenant. */
    bool is_named = str_has_prefix(buf_str(&ex->blocking), STR(CODEC_TOPIC_QUEUE));
    snprintf(why, 256, "the queue of %.*s is full%s: publishes of QoS 1 and 2 on this topic %s",
             name_len, (const char *)ex->blocking.p,
             is_named ? "" : ", or a budget for queues is used up",
             is_refused ? "are refused" : "wait until it has room");
    return is_refused ? REACH_NO : REACH_LATER;
}

/* Describes the queue of the stored session, or else that of the connection. */
static void put_queue(const struct explain *ex, uint64_t stored_ms, struct buf *b)
{
    const struct stores_session_info *s = &ex->stored;
    uint64_t oldest = ex->is_stored ? stored_ms : codec_json_u64(GET(ex->connection, "oldestAt"));
    api_put_object(b, "queue");
    api_put_text(b, "store", ex->is_stored ? STR(STORE) : STR(""));
    api_put_number(b, "messages",
                   ex->is_stored ? s->queue_count + s->qos0_count
                                 : codec_json_u64(GET(ex->connection, "queued")));
    if (ex->is_stored) {
        api_put_number(b, "bytes", s->bytes);
        api_put_number(b, "limit", s->limit);
        api_put_number(b, "sessionDropped", s->dropped);
        if (s->detached_ms && s->expiry_sec < UINT32_MAX)
            api_put_number(b, "expiresAt", s->detached_ms + s->expiry_sec * UINT64_C(1000));
    }
    if (oldest)
        api_put_number(b, "oldestAt", oldest);
    if (ex->range.n)
        api_put_json(b, "range", buf_str(&ex->range));
    if (GET(ex->connection, "dropped")) {
        api_put_key(b, "dropped");
        codec_json_print(GET(ex->connection, "dropped"), b);
    }
    buf_put_u8(b, '}');
}

/* Sends the response and frees ex. */
static void queues_found(void *arg, const struct api_client_queues *queues)
{
    struct explain *ex = arg;
    static const char *const reach_name[] = {[REACH_NO] = "no",
                                             [REACH_UNKNOWN] = "unknown",
                                             [REACH_LATER] = "later",
                                             [REACH_MAYBE] = "maybe",
                                             [REACH_NOW] = "now"};
    char why[256];
    struct buf b = {0};
    if (ex->request->api) {
        buf_printf(&b, "[%.*s]", STR_ARG(buf_str(&queues->groups)));
        ex->groups = api_json_parse(buf_str(&b));
        b.n = 0;
        match_subs(ex);
        enum reach reach = apply_full_queue(ex, decide_reach(ex, why), why);
        buf_put_u8(&b, '{');
        api_put_text(&b, "clientId", ex->client);
        api_put_text(&b, "topic", ex->topic);
        api_put_text(&b, "reaches", str_of(reach_name[reach]));
        api_put_text(&b, "why", str_of(why));
        api_put_bool(&b, "online", ex->connection != NULL);
        api_put_bool(&b, "persistent", ex->is_stored);
        if (ex->connection)
            api_put_text(&b, "node", codec_json_text(GET(ex->connection, "node")));
        if (user_of(ex).n > 0)
            api_put_text(&b, "userId", user_of(ex));
        api_put_bool(&b, "mayRead", may_read(ex));
        api_put_json(&b, "subscriptions", buf_str(&ex->subs));
        if (ex->connection || ex->is_stored)
            put_queue(ex, queues->oldest_ms, &b);
        api_put_client_groups(&b, queues);
        buf_put_u8(&b, '}');
    }
    api_reply_json(ex->request, &b);
    explain_free(ex);
}

static void queues_read(void *arg)
{
    struct explain *ex = arg;
    api_client_queues_read(ex->request, ex->tenant, ex->client, ex->connection, queues_found, ex);
}

static void on_full_queue(void *arg, struct str name, enum broker_full_queue_effect effect)
{
    struct explain *ex = arg;
    if (effect == BROKER_FULL_QUEUE_DROPS && str_eq(name, ex->client)) {
        ex->lacks_room = true;
    } else if (effect == BROKER_FULL_QUEUE_DROPS) {
        buf_printf(&ex->dropping, "%.*s\n", STR_ARG(name));
    } else if (effect > ex->blocking_effect) {
        ex->blocking_effect = effect;
        ex->blocking.n = 0;
        buf_put_str(&ex->blocking, name);
    }
}

static void explain_end(struct explain *ex)
{
    struct broker_full_queue_search search = {
        ex->tenant, ex->topic, ex->client, on_full_queue, queues_read, ex, usual_message_bytes(ex)};
    if (ex->request->api)
        broker_full_queues_find(ex->request->api->conf.broker, &search);
    else
        queues_read(ex);
}

/* ---- the range of the queue ---- */

/* Describes the range if it contains the key of the session.  r is NULL after the last range. */
static void on_range(void *arg, const struct kv_range_status *r)
{
    struct explain *ex = arg;
    struct str key = buf_str(&ex->key);
    char id[API_RANGE_TEXT];
    if (!r) {
        explain_end(ex);
        return;
    }
    if (strcmp(r->store, STORE) != 0 || str_cmp(key, r->start) < 0 ||
        (!r->is_open && str_cmp(key, r->end) >= 0))
        return;
    struct buf *b = &ex->range;
    b->n = 0;
    api_range_format(&r->id, id);
    buf_put_u8(b, '{');
    api_put_text(b, "id", str_of(id));
    if (r->has_leader)
        api_put_uuid(b, "leader", &r->leader);
    api_put_array(b, "replicas");
    for (unsigned i = 0; i < r->member_count; i++)
        api_put_uuid(b, NULL, &r->member[i].node);
    buf_put_str(b, STR("]}"));
}

static void range_find(struct explain *ex)
{
    struct kv *kv = ex->request->api ? ex->request->api->conf.kv : NULL;
    struct kv_store *s = kv && ex->is_stored ? kv_store_of_name(kv, STR(STORE)) : NULL;
    if (!s) {
        explain_end(ex);
        return;
    }
    stores_session_key(&ex->key, ex->tenant, ex->client);
    kv_status(kv_client_get(s, /*loop=*/0), on_range, ex);
}

/* ---- the connection ---- */

static void connection_found(void *arg, const struct uuid *node,
                             const struct api_peer_answer *answer)
{
    struct explain *ex = arg;
    struct api_peer_item item;
    struct str rest = answer ? answer->items : STR("");
    (void)node;
    ex->is_unanswered = answer == NULL;
    if (api_peer_item_next(&rest, &item))
        ex->connection = api_json_parse(item.json);
    if (GET(ex->connection, "topicFilters")) /* the stores have only the will of a clean session */
        ex->is_stored = false;
    range_find(ex);
}

/* The session directory has answered: asks the client's node for the connection, if there is
 * one. */
static void owner_found(void *arg, enum outcome o, const struct directory_owner *owner)
{
    struct explain *ex = arg;
    if (o != OUTCOME_OK || !owner || !ex->request->api) {
        ex->is_unanswered = o != OUTCOME_OK && o != OUTCOME_E_NO_SESSION;
        range_find(ex);
        return;
    }
    struct api_peer_request q = {.op = API_PEER_LIST,
                                 .tenant = ex->tenant,
                                 .client = ex->client,
                                 .has_client = true,
                                 .topic = ex->topic,
                                 .count_max = 1};
    api_peer_call(ex->request->api, &owner->node, &q, connection_found, ex);
}

static void owner_find(struct explain *ex)
{
    if (ex->request->api)
        directory_find(stores_directory(api_stores_client(ex->request->api)), ex->tenant,
                       ex->client, owner_found, ex);
    else
        explain_end(ex);
}

/* ---- the stored session ---- */

static void stored_found(void *arg, enum outcome o, const struct stores_session_info *s)
{
    struct explain *ex = arg;
    if (o != OUTCOME_OK && o != OUTCOME_E_NO_SESSION) {
        api_reply_outcome(ex->request, o);
        explain_free(ex);
        return;
    }
    ex->is_stored = o == OUTCOME_OK;
    if (!ex->is_stored) {
        owner_find(ex);
        return;
    }
    ex->stored = *s;
    ex->filters = str_dup(s->filters);
    ex->user = str_dup(s->user);
    owner_find(ex);
}

void api_explain(struct api_request *req)
{
    struct str topic = api_param(req, "topic");
    if (codec_topic_name_check(topic, NULL)) {
        api_reply_text(req, 400, "UNACCEPTED_TOPIC");
        return;
    }
    struct explain init = {.tenant = api_param(req, "tenant_id"),
                           .client = api_param(req, "client_id"),
                           .topic = topic,
                           .publisher = api_param(req, "publisher")};
    struct explain *ex = STR_PACK(&init, &init.tenant, &init.client, &init.topic, &init.publisher);
    ex->request = req;
    stores_session_info_read(api_stores_client(req->api), ex->tenant, ex->client, stored_found, ex);
}
