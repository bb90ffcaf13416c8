/* Sends requests to other nodes and answers theirs.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. Every call ends with one callback, by its deadline.
 * 2. An answer never exceeds the limit of the link: a page that is too large is cut, with is_more set.
 *
 * The node that received the HTTP request has checked the role.  The link accepts only members, so
 * roles are not checked again. */
#include "api/peer_priv.h"

#include "base/mem.h"
#include "broker/failure.h"
#include "broker/clients.h"
#include "broker/trace.h"
#include "cluster/cluster.h"
#include "codec/json.h"
#include "stores/restore.h"

#define CALL_USEC (5 * USEC_SEC)          /* how long a hanging node delays a response */
#define KILL_USEC (30 * USEC_SEC)         /* enough to close all clients of a node */
#define ITEMS_BYTES_MAX ((size_t)8 << 20) /* must be below CLUSTER_PAYLOAD_MAX */

/* ---- answering ---- */

/* A request that runs on this node, for another node (remote) or for this node (cb). */
struct job {
    struct cluster_request *remote;
    api_peer_cb *cb;
    void *arg;
    struct uuid self;
    struct str filter; /* owned */
    bool wants_subs, is_single_client, has_topic, is_ranked;
};

/* Passes the answer to the requesting node or to the local callback, and frees the job.  A NULL
 * answer refuses the request. */
static void job_end(struct job *job, const struct api_peer_answer *answer)
{
    struct buf b = {0};
    if (job->remote && answer) {
        api_peer_answer_encode(&b, answer);
        cluster_request_reply(job->remote, buf_str(&b));
    } else if (job->remote) {
        cluster_request_refuse(job->remote);
    } else {
        job->cb(job->arg, &job->self, answer);
    }
    buf_deinit(&b);
    mem_free((void *)(uintptr_t)job->filter.p);
    mem_free(job);
}

void api_put_sub(struct buf *b, const struct api_sub_view *s)
{
    buf_put_u8(b, '{');
    api_put_text(b, "clientId", s->client);
    api_put_text(b, "topicFilter", s->filter);
    api_put_number(b, "qos", s->qos);
    api_put_bool(b, "noLocal", s->is_no_local);
    api_put_bool(b, "retainAsPublished", s->is_as_published);
    api_put_number(b, "subscriptionId", s->sub_id);
    api_put_bool(b, "persistent", s->is_persistent);
    api_put_bool(b, "online", s->is_online);
    buf_put_u8(b, '}');
}

void api_put_filter(struct buf *b, const struct api_sub_view *s)
{
    if (b->p[b->n - 1] != '{')
        buf_put_u8(b, ',');
    codec_json_put(b, s->filter);
    buf_put_str(b, STR(":{"));
    api_put_number(b, "qos", s->qos);
    api_put_number(b, "subId", s->sub_id);
    api_put_bool(b, "retainAsPublished", s->is_as_published);
    api_put_bool(b, "noLocal", s->is_no_local);
    buf_put_u8(b, '}');
}

static struct api_sub_view sub_view_of(const struct broker_client_info *info,
                                       const struct broker_client_filter *f)
{
    return (struct api_sub_view){info->client,       f->filter, f->qos, f->is_no_local,
                                 f->is_as_published, false,     true,   f->sub_id};
}

/* Writes the subscriptions of a clean session, or only the one with `filter` if that is not empty.
 * The stores list those of persistent sessions. */
static void put_subs(struct buf *b, const struct broker_client_info *info, struct str filter)
{
    for (uint32_t i = 0; i < info->sub_count && !info->is_persistent; i++) {
        const struct broker_client_filter *f = &info->sub[i];
        if (filter.n && !str_eq(filter, f->filter))
            continue;
        if (b->n)
            buf_put_u8(b, ',');
        struct api_sub_view v = sub_view_of(info, f);
        api_put_sub(b, &v);
    }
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
    api_put_key(b, "dropped");
    buf_put_u8(b, '{');
    api_put_number(b, "queueFull", info->dropped_overflow);
    api_put_number(b, "expired", info->dropped_expired);
    api_put_number(b, "tooLarge", info->dropped_oversize);
    api_put_number(b, "memoryFull", info->dropped_memory);
    buf_put_u8(b, '}');
}

static void put_session(struct buf *b, const struct broker_client_info *info,
                        const struct uuid *node, const struct job *job)
{
    buf_put_u8(b, '{');
    api_put_text(b, "clientId", info->client);
    api_put_text(b, "userId", info->user);
    api_put_bool(b, "online", true);
    api_put_bool(b, "persistent", info->is_persistent);
    api_put_uuid(b, "node", node);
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
    if (job->has_topic)
        api_put_bool(b, "mayRead", info->may_read);
    /* for persistent sessions the stores know the filters */
    if (job->is_single_client && !info->is_persistent) {
        api_put_key(b, "topicFilters");
        buf_put_u8(b, '{');
        for (uint32_t i = 0; i < info->sub_count; i++) {
            struct api_sub_view v = sub_view_of(info, &info->sub[i]);
            api_put_filter(b, &v);
        }
        buf_put_u8(b, '}');
    }
    buf_put_u8(b, '}');
}

/* Answers API_PEER_LIST with the connected clients that the broker has found. */
static void list_done(void *arg, const struct broker_client_info *info, size_t count, bool is_more)
{
    struct job *job = arg;
    struct buf items = {0}, json = {0};
    for (size_t i = 0; i < count; i++) {
        json.n = 0;
        if (job->wants_subs)
            put_subs(&json, &info[i], job->filter);
        else
            put_session(&json, &info[i], &job->self, job);
        if (i > 0 && items.n + json.n > ITEMS_BYTES_MAX) { /* invariant 2 */
            is_more = true;
            break;
        }
        api_peer_item_put(&items, info[i].client, buf_str(&json));
    }
    struct api_peer_answer answer = {
        .is_more = is_more, .is_ranked = job->is_ranked, .items = buf_str(&items)};
    job_end(job, &answer);
    buf_deinit(&items);
    buf_deinit(&json);
}

static void kill_done(void *arg, uint64_t count)
{
    job_end(arg, &(struct api_peer_answer){.count = count});
}

static void restored_done(void *arg, enum outcome outcome)
{
    job_end(arg, outcome == OUTCOME_OK ? &(struct api_peer_answer){.count = 1} : NULL);
}

static void subscription_done(void *arg, uint8_t code, bool is_new)
{
    job_end(arg, &(struct api_peer_answer){.code = code, .is_new = is_new});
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
        .wants_subs = request->wants_subs || request->has_client,
    };
    if (request->has_user)
        q.user = request->user.n ? request->user : STR("");
    if (request->has_client)
        q.client = request->client;
    return q;
}

static void serve_facts(struct api *api, struct job *job)
{
    struct buf b = {0};
    api_put_facts(api, &b);
    job_end(job, &(struct api_peer_answer){.text = buf_str(&b)});
    buf_deinit(&b);
}

static void trace_done(void *arg, struct str lines, uint64_t missed)
{
    job_end(arg, &(struct api_peer_answer){.text = lines, .count = missed});
}

static void serve_trace(struct api *api, struct job *job, const struct api_peer_request *request)
{
    struct broker_trace_query q = {request->conn_id,       request->tenant,
                                   request->client,        request->filter,
                                   request->address,       request->op == API_PEER_MESSAGES,
                                   request->is_unsubscribe};
    broker_trace_take(api->conf.broker, &q, trace_done, job);
}

static void text_done(void *arg, struct str text)
{
    job_end(arg, &(struct api_peer_answer){.text = text});
}

static void serve_history(const struct api *api, struct job *job, uint64_t limit)
{
    struct buf b = {0};
    api_put_history(api, limit, &b);
    job_end(job, &(struct api_peer_answer){.text = buf_str(&b)});
    buf_deinit(&b);
}

/* Runs a request on this node.  Every branch leads to job_end, at once or in a callback. */
static void serve(struct api *api, struct job *job, const struct api_peer_request *request)
{
    struct broker *b = api->conf.broker;
    job->wants_subs = request->wants_subs;
    job->is_single_client = request->has_client;
    job->is_ranked = request->is_ranked;
    job->has_topic = request->topic.n > 0;
    job->filter = request->filter.n ? str_dup(request->filter) : str_view(NULL, 0);
    if (request->op == API_PEER_LIST) {
        struct broker_clients_query q = clients_query_of(request);
        broker_clients_list(b, &q, list_done, job);
    } else if (request->op == API_PEER_KILL) {
        broker_clients_disconnect(b,
                                  &(struct broker_clients_disconnect){clients_query_of(request),
                                                                      (uint8_t)request->reason,
                                                                      request->reference},
                                  kill_done, job);
    } else if (request->op == API_PEER_SUB) {
        broker_client_subscribe(b,
                                &(struct broker_client_subscribe){
                                    .loop = (unsigned)request->loop,
                                    .conn_id = request->conn_id,
                                    .user = request->has_user ? request->user : str_view(NULL, 0),
                                    .filter = request->filter,
                                    .qos = (uint8_t)request->qos,
                                    .is_unsubscribe = request->is_unsubscribe,
                                },
                                subscription_done, job);
    } else if (request->op == API_PEER_FACTS) {
        serve_facts(api, job);
    } else if (request->op == API_PEER_TRACE || request->op == API_PEER_MESSAGES) {
        serve_trace(api, job, request);
    } else if (request->op == API_PEER_RESTORE) {
        job_end(job, &(struct api_peer_answer){.count = 1});
    } else if (request->op == API_PEER_RESTORED) {
        stores_restore_disconnect_clients(api->conf.stores, restored_done, job);
    } else if (request->op == API_PEER_FAILURES) {
        broker_failures_get(b, request->tenant, request->client, text_done, job);
    } else if (request->op == API_PEER_TENANTS) {
        api_tenants_local(api, request->tenant, text_done, job);
    } else if (request->op == API_PEER_HISTORY) {
        serve_history(api, job, request->count_max);
    } else if (request->op == API_PEER_DROPS || request->op == API_PEER_DROP_ALARMS ||
               request->op == API_PEER_ACKNOWLEDGE) {
        api_drops_local(api, request, text_done, job);
    } else if (request->op == API_PEER_TOP) {
        api_top_local(api, request->count_max, text_done, job);
    } else {
        job_end(job, NULL);
    }
}

static void on_peer_request(void *arg, struct cluster_request *remote,
                            const struct cluster_from *from, struct str payload)
{
    struct api *api = arg;
    struct api_peer_request request;
    (void)from;
    if (!remote)
        return;
    struct job *job = mem_new(sizeof *job);
    job->remote = remote;
    job->self = *cluster_self(api->conf.cluster_view);
    if (api_peer_request_decode(payload, &request))
        serve(api, job, &request);
    else
        job_end(job, NULL);
}

void api_peer_open(struct api *api)
{
    if (api->conf.cluster_view)
        cluster_link_serve(cluster_view_link(api->conf.cluster_view), CLUSTER_SERVICE_API, on_peer_request,
                           api);
}

void api_peer_close(struct api *api)
{
    if (api->conf.cluster_view)
        cluster_link_serve(cluster_view_link(api->conf.cluster_view), CLUSTER_SERVICE_API, NULL,
                           NULL);
}

/* ---- calling ---- */

struct call {
    struct uuid node;
    api_peer_cb *cb;
    void *arg;
};

static void on_reply(void *arg, int outcome, struct str reply)
{
    struct call *c = arg;
    struct api_peer_answer answer;
    bool is_valid = outcome == 0 && api_peer_answer_decode(reply, &answer);
    c->cb(c->arg, &c->node, is_valid ? &answer : NULL);
    mem_free(c);
}

/* Serves a request for this node directly, and sends any other over the cluster link. */
void api_peer_call(struct api *api, const struct uuid *node, const struct api_peer_request *request,
                   api_peer_cb *cb, void *arg)
{
    struct cluster_view *cluster_view = api->conf.cluster_view;
    if (!cluster_view || uuid_eq(node, cluster_self(cluster_view))) {
        struct job *job = mem_new(sizeof *job);
        job->cb = cb;
        job->arg = arg;
        job->self = api->conf.node;
        serve(api, job, request);
        return;
    }
    struct buf b = {0};
    struct call *c = mem_new(sizeof *c);
    *c = (struct call){*node, cb, arg};
    api_peer_request_encode(&b, request);
    struct cluster_call call = {.peer = *node,
                                .service = CLUSTER_SERVICE_API,
                                .priority = CLUSTER_PRIORITY_BULK,
                                .shard = 0,
                                .timeout = request->op == API_PEER_KILL ? KILL_USEC : CALL_USEC,
                                .payload = buf_str(&b)};
    if (cluster_link_call(cluster_view_link(cluster_view), &call, on_reply, c, NULL))
        on_reply(c, CLUSTER_LINK_E_UNREACHABLE, STR(""));
    buf_deinit(&b);
}

/* A request to all live nodes. */
struct fanout {
    unsigned pending; /* answers that are still missing */
    api_peer_cb *each;
    void (*end)(void *arg);
    void *arg;
};

static void fanout_part_done(struct fanout *f)
{
    if (--f->pending > 0)
        return;
    f->end(f->arg);
    mem_free(f);
}

/* Passes the answer of one node to the caller of a fan-out request, and counts that node as done. */
static void fanout_on_answer(void *arg, const struct uuid *node,
                             const struct api_peer_answer *answer)
{
    struct fanout *f = arg;
    f->each(f->arg, node, answer);
    fanout_part_done(f);
}

void api_peer_call_all(struct api *api, const struct api_peer_request *request, api_peer_cb *each,
                       void (*end)(void *arg), void *arg)
{
    const struct cluster_view *cluster_view = api->conf.cluster_view;
    const struct cluster_member *m;
    struct fanout *f = mem_new(sizeof *f);
    *f = (struct fanout){1, each, end, arg}; /* 1: must not end before all calls have begun */
    if (!cluster_view) {
        f->pending++;
        api_peer_call(api, &api->conf.node, request, fanout_on_answer, f);
    }
    for (size_t i = 0; cluster_view && (m = cluster_member_at(cluster_view, i)) != NULL; i++) {
        struct uuid node = m->uuid;
        if (!cluster_is_live(cluster_view, &node, /*epoch=*/0))
            continue;
        f->pending++;
        api_peer_call(api, &node, request, fanout_on_answer, f);
    }
    fanout_part_done(f);
}
