/* /session/inbox: shows, releases and deletes stored sessions.  SPDX-License-Identifier: Apache-2.0
 *
 * A client with a clean session has at most its will in the stores.  While the client is connected,
 * its node returns the other fields. */
#include "api/clients/clients_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "codec/json.h"
#include "codec/msg.h"
#include "net/clock.h"
#include "stores/contents.h"

/* ---- what is stored ---- */

void api_put_stored(struct buf *b, const struct stores_session_info *s)
{
    struct buf incarnation = {0};
    api_put_number(b, "createdAt", s->created_ms);
    if (s->detached_ms)
        api_put_number(b, "detachedAt", s->detached_ms);
    api_put_number(b, "expirySeconds", s->expiry_sec);
    api_put_number(b, "queued", s->queue_count);
    api_put_number(b, "queuedQos0", s->qos0_count);
    api_put_number(b, "added", s->added_count);
    api_put_number(b, "queuedBytes", s->bytes);
    api_put_number(b, "dropped", s->dropped);
    api_put_number(b, "limit", s->limit);
    api_put_number(b, "subscriptions", s->sub_count);
    api_put_number(b, "unreleased", s->received_count);
    buf_printf(&incarnation, "%llu", (unsigned long long)s->incarnation);
    /* as text, because a JSON number cannot hold all 64 bits */
    api_put_text(b, "incarnation", buf_str(&incarnation));
    buf_deinit(&incarnation);
    if (!uuid_is_zero(&s->node))
        api_put_uuid(b, "owner", &s->node);
}

/* A connection with a clean session. To parse and print its filters would take 100 ms, so they stay text. */
struct clean_session {
    struct codec_json *fields; /* NULL: there is no such connection */
    struct str_owned filters;  /* the members from topicFilters on, each after a comma */
};

/* The filters end the object. Within a text, their key would have escaped quotes. */
static struct clean_session clean_session_parse(struct str connection)
{
    const struct str key = STR(",\"topicFilters\":");
    const char *filters =
        connection.n > 0 ? memmem(connection.p, connection.n, key.p, key.n) : NULL;
    if (filters == NULL) /* only a clean session has them */
        return (struct clean_session){};

    size_t head_bytes = (size_t)(filters - connection.p);
    struct buf head = {};
    buf_put(&head, connection.p, head_bytes);
    buf_put_u8(&head, '}');
    struct clean_session clean = {.fields = api_json_parse(buf_str(&head)),
                                  .filters =
                                      str_dup(str_view(filters, connection.n - head_bytes - 1))};
    buf_deinit(&head);
    return clean;
}

static void put_messages_of_connection(struct buf *b, const struct clean_session *clean)
{
    api_put_number(b, "undeliveredMsgCount",
                   codec_json_u64(codec_json_get(clean->fields, "queued")));
    buf_put_str(b, clean->filters.view);
}

static void put_messages_of_inbox(struct buf *b, const struct stores_session_info *s)
{
    struct stores_session_filter f;
    api_put_number(b, "undeliveredMsgCount", s->queue_count);
    api_put_object(b, "topicFilters");
    struct str rest = s->filters;
    while (b->n < API_FILTERS_BYTES && stores_session_filter(&rest, &f))
        api_put_filter(b, &(struct api_sub_view){.filter = stores_session_filter_spelled(&f),
                                                 .qos = f.qos,
                                                 .is_no_local = f.is_no_local,
                                                 .is_as_published = f.is_as_published,
                                                 .sub_id = f.sub_id});
    buf_put_u8(b, '}');

    if (stores_session_filter(&rest, &f))
        api_put_bool(b, "moreTopicFilters", true);
}

/* Adds the remaining fields of BifroMQ's InboxState, under BifroMQ's names. */
static void put_inbox_state(struct buf *b, const struct stores_session_info *s,
                            const struct clean_session *clean, uint64_t now_ms)
{
    api_put_number(b, "lastActiveAt", s->detached_ms ? s->detached_ms : now_ms);
    api_put_number(b, "unfetchedQoS0MsgCount", s->qos0_count);
    api_put_bool(b, "dropOldest", s->is_qos0_oldest_dropped);
    if (clean->fields)
        put_messages_of_connection(b, clean);
    else
        put_messages_of_inbox(b, s);

    if (!s->will)
        return;
    api_put_object(b, "will");
    api_put_text(b, "topic", s->will->topic);
    api_put_number(b, "qos", s->will->qos);
    api_put_bool(b, "isRetain", s->will->is_retain);
    api_put_number(b, "delaySeconds", s->will_delay_sec);
    buf_put_u8(b, '}');
}

struct inbox_answer {
    struct api_request *request;
    struct str_owned tenant;
    struct clean_session clean;
    struct buf json;
};

static void inbox_answer_free(struct inbox_answer *answer)
{
    str_free(&answer->tenant);
    codec_json_free(answer->clean.fields);
    str_free(&answer->clean.filters);
    mem_free(answer);
}

/* Completes and sends the response.  oldest_ms: when the oldest queued message was published; 0:
 * unknown or none. */
static void oldest_found(void *arg, uint64_t oldest_ms)
{
    struct inbox_answer *answer = arg;
    if (oldest_ms)
        api_put_number(&answer->json, "oldestAt", oldest_ms);
    buf_put_u8(&answer->json, '}');
    api_reply_json(answer->request, &answer->json);
    inbox_answer_free(answer);
}

/* Answers with the session, and with the age of its queue if it has one. */
static void reply_stored_session(struct inbox_answer *answer, const struct stores_session_info *s)
{
    struct api_request *req = answer->request;
    buf_put_u8(&answer->json, '{');
    api_put_text(&answer->json, "clientId", s->client);
    api_put_text(&answer->json, "userId", s->user);
    if (s->is_bound)
        api_put_bool(&answer->json, "boundToUser", true);
    api_put_stored(&answer->json, s);
    put_inbox_state(&answer->json, s, &answer->clean, net_clock_wall() / USEC_MSEC);
    if (s->queue_count + s->qos0_count > 0 && req->api)
        stores_queue_oldest(api_stores_client(req->api), answer->tenant.view, s, oldest_found,
                            answer);
    else
        oldest_found(answer, 0);
}

static void reply_clean_session(struct api_request *req, const struct clean_session *clean)
{
    const struct codec_json *connection = clean->fields;
    struct buf b = {0};
    buf_put_u8(&b, '{');
    api_put_text(&b, "clientId", codec_json_text(codec_json_get(connection, "clientId")));
    api_put_number(&b, "createdAt", codec_json_u64(codec_json_get(connection, "connectedAt")));
    api_put_number(&b, "lastActiveAt", net_clock_wall() / USEC_MSEC);
    api_put_number(&b, "expirySeconds", 0);
    put_messages_of_connection(&b, clean);
    buf_put_u8(&b, '}');
    api_reply_json(req, &b);
}

static void inbox_found(void *arg, enum outcome o, const struct stores_session_info *s)
{
    struct inbox_answer *answer = arg;
    if (o == OUTCOME_OK) {
        reply_stored_session(answer, s);
        return;
    }
    if (answer->clean.fields)
        reply_clean_session(answer->request, &answer->clean);
    else if (o == OUTCOME_E_NO_SESSION)
        api_reply_text(answer->request, 404, "NO_INBOX");
    else if (outcome_is_unavailable(o) || o == OUTCOME_E_UNKNOWN)
        api_reply_text(answer->request, 409, "TRY_LATER");
    else
        api_reply_outcome(answer->request, o);
    inbox_answer_free(answer);
}

/* connection is the JSON of the connected client; empty: none. */
static void inbox_find(struct api_request *req, struct str tenant, struct str client,
                       struct str connection)
{
    struct inbox_answer *answer = mem_new(sizeof *answer);
    answer->request = req;
    answer->tenant = str_dup(tenant);
    answer->clean = clean_session_parse(connection);
    stores_session_info_read(api_stores_client(req->api), tenant, client, inbox_found, answer);
}

typedef void user_check_next(struct api_request *req, struct str tenant, struct str client,
                             struct str connection);

/* Checks that a connected client belongs to the user in the header user_id, then calls `next`. */
struct user_check {
    struct api_request *request;
    struct str tenant, client, user;
    user_check_next *next;
};

/* Continues the request if the check has passed, or else sends an error.  Frees c. */
static void user_check_end(struct user_check *c, enum outcome o, struct str connection)
{
    if (!c->request->api)
        api_reply_text(c->request, 503, ""); /* the API was freed: the response is dropped */
    /* without user_id the client identifier is sufficient */
    else if (o == OUTCOME_OK || c->user.n == 0)
        c->next(c->request, c->tenant, c->client, connection);
    else if (o == OUTCOME_E_NO_SESSION)
        api_reply_text(c->request, 404, "NO_INBOX");
    else
        api_reply_text(c->request, 409, "TRY_LATER");
    mem_free(c);
}

/* The node of the client has answered whether the client belongs to the user. */
static void user_check_on_answer(void *arg, const struct uuid *node,
                                 const struct api_peer_answer *answer)
{
    struct user_check *c = arg;
    struct api_peer_item item;
    struct str rest = answer ? answer->items : STR("");
    bool is_match = api_peer_item_next(&rest, &item);
    (void)node;
    if (is_match)
        user_check_end(c, OUTCOME_OK, item.json);
    else
        user_check_end(c, answer ? OUTCOME_E_NO_SESSION : OUTCOME_E_UNAVAILABLE, STR(""));
}

/* The session directory has answered where the client is connected. */
static void user_check_on_owner(void *arg, enum outcome o, const struct directory_owner *owner)
{
    struct user_check *c = arg;
    struct api_peer_request peer_request = {.op = API_PEER_LIST,
                                            .tenant = c->tenant,
                                            .client = c->client,
                                            .user = c->user,
                                            .has_client = true,
                                            .has_user = c->user.n > 0,
                                            .count_max = 1};
    if (o == OUTCOME_OK && owner && c->request->api)
        api_peer_call(c->request->api, &owner->node, &peer_request, user_check_on_answer, c);
    else /* the client is not connected */
        user_check_end(c, o == OUTCOME_E_NO_SESSION ? OUTCOME_OK : o, STR(""));
}

static void user_check_begin(struct api_request *req, user_check_next *next)
{
    struct user_check init = {req, api_param(req, "tenant_id"), api_param(req, "client_id"),
                              api_param(req, "user_id"), next};
    struct user_check *c = STR_PACK(&init, &init.tenant, &init.client, &init.user);
    directory_find(stores_directory(api_stores_client(req->api)), c->tenant, c->client,
                   user_check_on_owner, c);
}

void api_inbox_find(struct api_request *req)
{
    user_check_begin(req, inbox_find);
}

/* The deletion of a stored session. */
struct removal {
    struct api_request *request;
    struct stores_client *stores;
    struct str tenant, client;
    enum outcome outcome;
};

/* Sends the outcome of the deletion and frees the removal. */
static void removal_end(void *arg, enum outcome o)
{
    struct removal *r = arg;
    (void)o; /* the client was not connected, or is disconnected now */
    if (r->outcome == OUTCOME_E_NO_SESSION)
        api_reply_text(r->request, 404, "NO_INBOX");
    else
        api_reply_outcome(r->request, r->outcome);
    mem_free(r);
}

/* After the deletion, also disconnects a client that still uses the session. */
static void delete_done(void *arg, enum outcome o)
{
    struct removal *r = arg;
    r->outcome = o;
    if (o == OUTCOME_OK && r->request->api)
        directory_kill(stores_directory(r->stores), r->tenant, r->client, removal_end, r);
    else
        removal_end(r, o);
}

static void inbox_delete(struct api_request *req, struct str tenant, struct str client,
                         struct str connection)
{
    (void)connection;
    struct removal init = {.tenant = tenant, .client = client};
    struct removal *r = STR_PACK(&init, &init.tenant, &init.client);
    r->request = req;
    r->stores = api_stores_client(req->api);
    struct stores_session s = {.tenant = r->tenant, .client = r->client};
    stores_delete_session(r->stores, &s, delete_done, r);
}

void api_inbox_delete(struct api_request *req)
{
    user_check_begin(req, inbox_delete);
}

static void on_released(void *req, enum outcome o)
{
    if (o == OUTCOME_E_NO_SESSION)
        api_reply_text(req, 404, "NO_INBOX");
    else
        api_reply_outcome(req, o);
}

void api_inbox_release(struct api_request *req)
{
    struct stores_session s = {.tenant = api_param(req, "tenant_id"),
                               .client = api_param(req, "client_id")};
    stores_unbind_session(api_stores_client(req->api), &s, on_released, req);
}
