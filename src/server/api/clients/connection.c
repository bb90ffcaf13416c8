/* Answers the peer requests about the clients that are connected to this node.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Invariant: an answer has less than three times API_PAGE_BYTES, and so fits the limit of the link. */
#include "api/clients/clients_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "broker/clients.h"
#include "codec/topic.h"

/* API_PEER_LIST while the broker collects the clients. */
struct listing {
    struct api_peer_job *job;
    struct uuid node;
    struct buf filter, topic;
    uint64_t subs_from;
    bool wants_subs, is_single_client, is_ranked;
};

static struct api_sub_view sub_view_of(const struct broker_client_info *info,
                                       const struct broker_client_filter *f)
{
    return (struct api_sub_view){info->client,       f->filter, f->qos, f->is_no_local,
                                 f->is_as_published, false,     true,   f->sub_id};
}

/* Writes the selected subscriptions of a clean session. The stores list those of persistent ones.
 * Returns as api_put_subs. */
static uint64_t put_subs(struct buf *b, const struct broker_client_info *info,
                         const struct listing *l)
{
    if (info->is_persistent)
        return 0;

    struct api_sub_view *selected = mem_new(((size_t)info->sub_count + 1) * sizeof *selected);
    size_t count = 0;
    for (uint32_t i = 0; i < info->sub_count; i++)
        if (codec_topic_subscription_is_selected(info->sub[i].filter, buf_str(&l->filter),
                                                 buf_str(&l->topic)))
            selected[count++] = sub_view_of(info, &info->sub[i]);

    uint64_t next = api_put_subs(b, selected, count, l->subs_from ? l->subs_from : API_SUBS_FIRST);
    mem_free(selected);
    return next;
}

/* Tells whether the explanation for a topic may need this filter.  topic: empty if none was asked for. */
static bool may_explain(struct str filter, struct str topic)
{
    if (topic.n == 0)
        return false;
    return str_has_prefix(filter, STR(CODEC_TOPIC_QUEUE)) ||
           codec_topic_subscription_match(filter, topic);
}

/* Adds the filters of a clean session, as many as fit.  The list of subscriptions has all. */
static void put_filters(struct buf *b, const struct broker_client_info *info, struct str topic)
{
    /* An explanation parses and matches them again in one turn, which takes 60 ms for a megabyte. */
    size_t bytes_max = topic.n > 0 ? API_FILTERS_BYTES / 4 : API_FILTERS_BYTES;
    uint32_t put_count = 0;
    api_put_object(b, "topicFilters");
    for (uint32_t i = 0; i < info->sub_count && b->n < 2 * bytes_max; i++) {
        struct api_sub_view v = sub_view_of(info, &info->sub[i]);
        if (b->n >= bytes_max && !may_explain(v.filter, topic))
            continue;
        api_put_filter(b, &v);
        put_count++;
    }
    buf_put_u8(b, '}');

    if (put_count < info->sub_count)
        api_put_bool(b, "moreTopicFilters", true);
}

/* Adds the time of the oldest queued message and the numbers of dropped ones, if there are any. */
static void put_queue_problems(struct buf *b, const struct broker_client_info *info)
{
    if (info->oldest_ms)
        api_put_number(b, "oldestAt", info->oldest_ms);
    if (info->dropped_overflow + info->dropped_expired + info->dropped_oversize +
            info->dropped_memory ==
        0)
        return;
    api_put_object(b, "dropped");
    api_put_number(b, "queueFull", info->dropped_overflow);
    api_put_number(b, "expired", info->dropped_expired);
    api_put_number(b, "tooLarge", info->dropped_oversize);
    api_put_number(b, "memoryFull", info->dropped_memory);
    buf_put_u8(b, '}');
}

static void put_session(struct buf *b, const struct broker_client_info *info,
                        const struct listing *l)
{
    buf_put_u8(b, '{');
    api_put_text(b, "clientId", info->client);
    api_put_text(b, "userId", info->user);
    api_put_bool(b, "online", true);
    api_put_bool(b, "persistent", info->is_persistent);
    api_put_uuid(b, "node", &l->node);
    api_put_text(b, "address", str_of(info->address));
    api_put_text(b, "listener", info->listener);
    api_put_text(b, "protocol",
                 info->version == 5   ? STR("5.0")
                 : info->version == 4 ? STR("3.1.1")
                                      : STR("3.1"));
    api_put_number(b, "connectedAt", info->since_ms);
    api_put_number(b, "keepAliveSeconds", info->keep_alive_sec);
    api_put_number(b, "expirySeconds", info->expiry_sec);
    api_put_bool(b, "stalled", info->is_stalled);
    api_put_number(b, "queued", info->queue_count);
    api_put_number(b, "inflight", info->inflight_count);
    api_put_number(b, "memoryBytes", info->memory);
    api_put_number(b, "loop", info->loop);
    api_put_number(b, "published", info->published);
    api_put_number(b, "delivered", info->delivered);
    api_put_number(b, "receivedBytes", info->bytes_in);
    api_put_number(b, "sentBytes", info->bytes_out);
    put_queue_problems(b, info);
    if (l->topic.n > 0)
        api_put_bool(b, "mayRead", info->may_read);
    if (l->is_single_client && info->denied_queues.n > 0) {
        api_put_array(b, "deniedQueues");
        for (struct str rest = info->denied_queues, name;
             rest.n > 0 && str_next(&rest, '\n', &name);)
            api_put_text(b, NULL, name);
        buf_put_u8(b, ']');
    }
    /* For persistent sessions the stores know the filters. They come last, as inbox.c cuts them off. */
    if (l->is_single_client && !info->is_persistent)
        put_filters(b, info, buf_str(&l->topic));
    buf_put_u8(b, '}');
}

/* Answers API_PEER_LIST with the connected clients that the broker has found. */
static void list_done(void *arg, const struct broker_client_info *info, size_t count, bool is_more)
{
    struct listing *l = arg;
    struct buf items = {0}, json = {0};
    uint64_t subs_next = 0;
    size_t i = 0;
    for (; i < count && items.n < API_PAGE_BYTES; i++) {
        json.n = 0;
        if (l->wants_subs)
            subs_next = put_subs(&json, &info[i], l);
        else
            put_session(&json, &info[i], l);
        api_peer_item_put(&items, info[i].client, buf_str(&json));
    }

    struct api_peer_answer answer = {.is_more = is_more || i < count,
                                     .subs_next = subs_next,
                                     .is_ranked = l->is_ranked,
                                     .items = buf_str(&items)};

    /* A node of 0.3.0 would take a part of the subscriptions for all.  Without an answer, it calls its list
     * incomplete. */
    bool is_misleading = subs_next != 0 && l->subs_from == 0;
    api_peer_job_end(l->job, is_misleading ? NULL : &answer);
    buf_deinit(&items);
    buf_deinit(&json);
    buf_deinit(&l->filter);
    buf_deinit(&l->topic);
    mem_free(l);
}

static struct broker_clients_query clients_query_of(const struct api_peer_request *request)
{
    struct broker_clients_query q = {
        .tenant = request->tenant,
        .prefix = request->prefix,
        .after = request->after,
        .topic = request->topic,
        .contains = request->contains,
        .count_max = request->count_max < 1      ? 1
                     : request->count_max > 1000 ? 1000
                                                 : (uint32_t)request->count_max,
        .is_ranked = request->is_ranked,
        .needs_subscription = request->wants_subs && request->topic.n > 0,
        .wants_subs = request->wants_subs || request->has_client,
    };
    if (str_has_prefix(request->filter, STR("$share/")) ||
        str_has_prefix(request->filter, STR("$oshare/")) ||
        str_has_prefix(request->filter, STR(CODEC_TOPIC_QUEUE)))
        q.group = request->filter;
    if (request->has_user)
        q.user = request->user.n ? request->user : STR("");
    if (request->has_client)
        q.client = request->client;
    return q;
}

void api_serve_list(struct api *api, const struct api_peer_request *request,
                    struct api_peer_job *job)
{
    struct broker_clients_query q = clients_query_of(request);
    struct listing *l = mem_new(sizeof *l);
    *l = (struct listing){.job = job,
                          .node = api->conf.node,
                          .subs_from = request->subs_from,
                          .wants_subs = request->wants_subs,
                          .is_single_client = request->has_client,
                          .is_ranked = request->is_ranked};
    buf_put_str(&l->filter, request->filter);
    buf_put_str(&l->topic, request->topic);
    broker_clients_list(api->conf.broker, &q, list_done, l);
}

static void kill_done(void *arg, uint64_t count)
{
    api_peer_job_end(arg, &(struct api_peer_answer){.count = count});
}

void api_serve_kill(struct api *api, const struct api_peer_request *request,
                    struct api_peer_job *job)
{
    struct broker_clients_disconnect d = {clients_query_of(request), (uint8_t)request->reason,
                                          request->reference};
    broker_clients_disconnect(api->conf.broker, &d, kill_done, job);
}

static void subscription_done(void *arg, uint8_t code, bool is_new)
{
    api_peer_job_end(arg, &(struct api_peer_answer){.code = code, .is_new = is_new});
}

void api_serve_sub(struct api *api, const struct api_peer_request *request,
                   struct api_peer_job *job)
{
    struct broker_client_subscribe s = {
        .loop = (unsigned)request->loop,
        .conn_id = request->conn_id,
        .user = request->has_user ? request->user : str_view(NULL, 0),
        .filter = request->filter,
        .qos = (uint8_t)request->qos,
        .is_unsubscribe = request->is_unsubscribe,
    };
    broker_client_subscribe(api->conf.broker, &s, subscription_done, job);
}
