/* /queue: shows and purges the stored queue of a session or of a shared subscription.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The messages of QoS 1 and 2 come first, then those of QoS 0.  Each kind has its own numbers, so a
 * position is "N" or "qos0-N".  Showing a message does not change the queue. */
#include "api/messages/messages_priv.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "codec/topic.h"
#include "stores/contents.h"
#include "stores/queue.h"

#define LIMIT_MAX 1000u
#define LIMIT_DEFAULT 100u
#define ANSWER_BYTES_MAX ((size_t)4 << 20)
#define QOS0_MARK "qos0-"

struct queue_request {
    struct api_request *request;
    struct stores_client *stores;
    struct stores_session session;
    struct str_owned tenant, client; /* the names of the session */
    stores_session_info_cb *found;
    bool is_ambiguous;
    /* for a page of messages */
    bool is_qos0;
    uint64_t seq; /* of the last message that was shown */
    uint64_t left;
    size_t payload_max;
    struct buf json;
};

static struct queue_request *request_new(struct api_request *req)
{
    struct queue_request *q = mem_new(sizeof *q);
    q->request = req;
    q->stores = api_stores_client(req->api);
    q->tenant = str_dup(api_param(req, "tenant_id"));
    q->session.tenant = q->tenant.view;
    return q;
}

static void reply_ambiguous(struct api_request *req)
{
    const char *name = api_param(req, "client_id").p;
    struct buf text = {0};
    buf_printf(&text,
               "%s is ambiguous: write '$queue/%s' for the named queue, or --client %s for the "
               "client (API: kind=persistent)",
               name, name, name);
    api_reply(req, 409, "text/plain", buf_str(&text));
    buf_deinit(&text);
}

/* Sends q->json, or the error, and frees q. */
static void request_end(struct queue_request *q, enum outcome o)
{
    if (o == OUTCOME_OK)
        api_reply_json(q->request, &q->json);
    else if (q->is_ambiguous)
        reply_ambiguous(q->request);
    else if (o == OUTCOME_E_NO_SESSION)
        api_reply_text(q->request, 404,
                       "no stored queue has this name; besides named queues, only persistent "
                       "sessions and shared subscriptions have one");
    else if (outcome_is_unavailable(o) || o == OUTCOME_E_UNKNOWN)
        api_reply_text(q->request, 409, "TRY_LATER");
    else
        api_reply_outcome(q->request, o);
    str_free(&q->tenant);
    str_free(&q->client);
    buf_deinit(&q->json);
    mem_free(q);
}

/* ---- which queue a name means ---- */

static void client_find(struct queue_request *q, stores_session_info_cb *cb)
{
    stores_session_info_read(q->stores, q->session.tenant, api_param(q->request, "client_id"), cb,
                             q);
}

static void on_namesake(void *arg, enum outcome o, const struct stores_session_info *s)
{
    struct queue_request *q = arg;
    (void)s;
    q->is_ambiguous = o == OUTCOME_OK && q->request->api;
    if (o == OUTCOME_E_NO_SESSION && q->request->api)
        stores_queue_read(q->stores, q->session.tenant, api_param(q->request, "client_id"),
                          q->found, q);
    else
        request_end(q, o == OUTCOME_OK ? OUTCOME_E_CONFLICT : o);
}

static void on_named_queue(void *arg, enum outcome o, const struct stores_session_info *s)
{
    struct queue_request *q = arg;
    if (q->request->api && (o == OUTCOME_OK || o == OUTCOME_E_NO_SESSION))
        client_find(q, o == OUTCOME_OK ? on_namesake : q->found);
    else
        q->found(q, o, s);
}

/* A client may call itself $queue/billing. Then only `kind` reaches it, so that it can neither take
 * the place of that queue nor block its purge. */
static void queue_find(struct queue_request *q, stores_session_info_cb *found)
{
    struct str name = api_param(q->request, "client_id");
    bool is_client = api_param(q->request, "kind").n > 0;
    bool is_filter = str_has_prefix(name, STR("$share/")) ||
                     str_has_prefix(name, STR("$oshare/")) ||
                     str_has_prefix(name, STR(CODEC_TOPIC_QUEUE));
    q->found = found;
    if (!is_client && is_filter)
        stores_queue_find(q->stores, q->session.tenant, api_param_filter(q->request, "client_id"),
                          found, q);
    else if (!is_client && codec_topic_is_queue_name(name))
        stores_queue_read(q->stores, q->session.tenant, name, on_named_queue, q);
    else
        client_find(q, found);
}

/* Notes the queue that was found.  If there is none, ends the request and returns false. */
static bool accept_queue(struct queue_request *q, enum outcome o,
                         const struct stores_session_info *s)
{
    if (o != OUTCOME_OK || !q->request->api) {
        request_end(q, o != OUTCOME_OK ? o : OUTCOME_E_STOPPED);
        return false;
    }
    q->client = str_dup(s->client);
    q->session.client = q->client.view;
    q->session.incarnation = s->incarnation;
    q->session.attach_seq = s->attach_seq;
    return true;
}

/* ---- showing ---- */

static void put_position(struct queue_request *q, const char *name)
{
    api_put_key(&q->json, name);
    buf_printf(&q->json, "\"%s%llu\"", q->is_qos0 ? QOS0_MARK : "", (unsigned long long)q->seq);
}

static void page_end(struct queue_request *q, bool is_more)
{
    buf_put_u8(&q->json, ']');
    if (is_more)
        put_position(q, "after");
    buf_put_u8(&q->json, '}');
    request_end(q, OUTCOME_OK);
}

static void page_fetch(struct queue_request *q);

static void on_fetched(void *arg, const struct stores_fetched *f)
{
    struct queue_request *q = arg;
    if (f->outcome != OUTCOME_OK || !q->request->api) {
        request_end(q, f->outcome != OUTCOME_OK ? f->outcome : OUTCOME_E_STOPPED);
        return;
    }
    for (size_t i = 0; i < f->count; i++, q->left--) {
        if (q->left == 0 || q->json.n >= ANSWER_BYTES_MAX) {
            page_end(q, /*is_more=*/true);
            return;
        }
        struct codec_msg m = *f->delivery[i].msg;
        m.qos = f->delivery[i].qos;
        q->seq = f->delivery[i].seq;
        api_put_message(q->request, &m, "publishedAt", q->payload_max, &q->json);
        put_position(q, "position");
        if (m.is_retain)
            api_put_bool(&q->json, "retain", true);
        /* In the queue of a session, the properties may be forged. */
        if (str_has_prefix(q->session.client, STR(STORES_QUEUE_PREFIX)))
            api_put_dead_letter(&q->json, &m);
        buf_put_u8(&q->json, '}');
    }
    if (f->count == 0 && q->is_qos0) {
        page_end(q, /*is_more=*/false);
        return;
    }
    if (f->count == 0) {
        q->is_qos0 = true;
        q->seq = 0;
    }
    page_fetch(q);
}

/* One message more than the page needs tells whether another page follows. */
static void page_fetch(struct queue_request *q)
{
    stores_fetch(q->stores, &q->session, q->is_qos0, q->seq + 1, (uint32_t)q->left + 1, on_fetched,
                 q);
}

static void oldest_found(void *arg, uint64_t published_ms)
{
    struct queue_request *q = arg;
    if (!q->request->api) {
        request_end(q, OUTCOME_E_STOPPED);
        return;
    }
    if (published_ms)
        api_put_number(&q->json, "oldestAt", published_ms);
    api_put_array(&q->json, "messages");
    page_fetch(q);
}

static void show_found(void *arg, enum outcome o, const struct stores_session_info *s)
{
    struct queue_request *q = arg;
    if (!accept_queue(q, o, s))
        return;
    buf_put_u8(&q->json, '{');
    api_put_queue(&q->json, s);
    stores_queue_oldest(q->stores, q->session.tenant, s, oldest_found, q);
}

void api_queue_show(struct api_request *req)
{
    struct str after = api_param(req, "after");
    bool is_qos0 = str_has_prefix(after, STR(QOS0_MARK));
    uint64_t left, seq = 0;
    size_t payload_max, skip = is_qos0 ? strlen(QOS0_MARK) : 0;
    if (!api_param_number(req, "limit", 1, LIMIT_MAX, LIMIT_DEFAULT, &left) ||
        !api_param_payload_max(req, &payload_max) || !api_require_word(req, "kind", "persistent"))
        return;
    if (after.n &&
        (!str_to_u64(str_view(after.p + skip, after.n - skip), &seq) || seq == UINT64_MAX)) {
        api_reply_text(req, 400, "after must be a position in the queue");
        return;
    }
    struct queue_request *q = request_new(req);
    q->is_qos0 = is_qos0;
    q->seq = seq;
    q->left = left;
    q->payload_max = payload_max;
    queue_find(q, show_found);
}

/* ---- purging ---- */

static void purge_done(void *arg, enum outcome o, uint64_t count)
{
    struct queue_request *q = arg;
    buf_put_u8(&q->json, '{');
    api_put_number(&q->json, "purged", count);
    buf_put_u8(&q->json, '}');
    request_end(q, o);
}

static void purge_found(void *arg, enum outcome o, const struct stores_session_info *s)
{
    struct queue_request *q = arg;
    if (accept_queue(q, o, s))
        stores_purge_queue(q->stores, q->session.tenant, q->session.client, purge_done, q);
}

void api_queue_purge(struct api_request *req)
{
    if (api_require_word(req, "kind", "persistent"))
        queue_find(request_new(req), purge_found);
}
