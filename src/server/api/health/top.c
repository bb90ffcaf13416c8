/* /top: the busiest and largest clients, the busiest topics, and the slowest subscribers.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every node ranks its own clients; this node adds up equal names and ranks them again.  A
 * connection only estimates length and age of a stored queue, so the stores are asked for them. */

#include "api/health/health_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "broker/shortage.h"
#include "broker/top.h"
#include "codec/json.h"
#include "stores/contents.h"
#include "stores/footprint.h"

#define GET(j, key) codec_json_get(j, key)
#define ROWS_MAX 100u
#define ROWS_DEFAULT 10u
#define SLOWEST BROKER_TOP_KINDS
#define TENANTS (SLOWEST + 1)
#define STORING_TENANTS (SLOWEST + 2)
#define STORED_QUEUES (SLOWEST + 3)
/* A ranking of queues is a pass over all sessions of their tenant, so only the largest tenants get one. */
#define SEARCHED_TENANTS_MAX 3u
#define SEARCHED_BYTES_MIN (1u << 20)

/* The JSON keys of each ranking: of its list, of the name of a row if it has one, and of the value to
 * rank by. */
static const struct list_kind {
    const char *list, *name, *value;
} kinds[] = {
    [BROKER_TOP_CLIENTS] = {"clients", "clientId", "perSecond"},
    [BROKER_TOP_TOPICS] = {"topics", "topicFilter", "perSecond"},
    [BROKER_TOP_LISTENERS] = {"listeners", "listener", "perSecond"},
    [BROKER_TOP_BUSY] = {"busiest", "clientId", "loopPercent"},
    [BROKER_TOP_SLOWED] = {"slowed", "clientId", "waitingPercent"},
    [BROKER_TOP_MEMORY] = {"largest", "clientId", "memoryBytes"},
    [SLOWEST] = {"slowest", "clientId", "queued"},
    [TENANTS] = {"largestTenants", NULL, "memoryBytes"},
    [STORING_TENANTS] = {"tenantsOnDisk", NULL, "storedBytes"},
    [STORED_QUEUES] = {"queuesOnDisk", "clientId", "storedBytes"},
};
#define KIND_COUNT countof(kinds)

/* ---- one node ---- */

static void put_rate(struct buf *b, const char *name, double per_sec)
{
    api_put_key(b, name);
    buf_printf(b, "%.1f", per_sec);
}

struct local_top {
    struct api_peer_job *job;
    struct buf json;
};

static void local_top_end(void *arg, uint64_t age_sec)
{
    struct local_top *l = arg;
    (void)age_sec;
    buf_put_u8(&l->json, '}');
    api_peer_job_end_json(l->job, &l->json);
    mem_free(l);
}

static void put_rates(struct buf *b, const struct broker_top *t)
{
    put_rate(b, "publishedPerSecond", t->published_per_sec);
    put_rate(b, "sentPerSecond", t->sent_per_sec);
    api_saturation_put_local(b, t);
    for (size_t k = 0; k < BROKER_TOP_KINDS; k++) {
        api_put_array(b, kinds[k].list);
        for (size_t i = 0; i < t->row_count[k]; i++) {
            api_put_object(b, NULL);
            api_put_text(b, "tenantId", t->row[k][i].tenant);
            api_put_text(b, kinds[k].name, t->row[k][i].name.view);
            put_rate(b, kinds[k].value, t->row[k][i].per_sec);
            buf_put_u8(b, '}');
        }
        buf_put_u8(b, ']');
    }
}

/* A tenant can be large by many small clients. Those with less than a hundredth are left out. */
static void put_tenants(const struct api *api, struct buf *b)
{
    uint64_t bytes_min = broker_memory_used(api->conf.broker) / ROWS_MAX;
    struct broker_memory_user user;
    api_put_array(b, kinds[TENANTS].list);
    for (size_t i = 0; broker_memory_user_at(api->conf.broker, i, &user); i++) {
        if (user.bytes <= bytes_min)
            continue;
        api_put_object(b, NULL);
        api_put_text(b, "tenantId", user.tenant);
        api_put_number(b, kinds[TENANTS].value, user.bytes);
        buf_put_u8(b, '}');
    }
    buf_put_u8(b, ']');
}

void api_serve_top(struct api *api, const struct api_peer_request *request,
                   struct api_peer_job *job)
{
    uint64_t limit = request->count_max;
    struct local_top *l = mem_new(sizeof *l);
    l->job = job;
    buf_put_u8(&l->json, '{');
    api_put_bool(&l->json, "diskBehind", api_saturation_is_disk_behind(api));
    if (limit > 0)
        put_tenants(api, &l->json);

    /* extra rows, because a name can rank high in the sum without ranking high on any node */
    api_put_slowest(api, (size_t)(limit < ROWS_MAX ? 2 * limit : ROWS_MAX), put_rates, &l->json,
                    local_top_end, l);
}

/* ---- all nodes ---- */

struct row {
    struct str_owned tenant, name;
    double value;
    uint64_t age_sec;
    struct uuid node;
    struct top *top;
};

struct top {
    struct api_request *request;
    uint64_t limit;
    uint64_t now_ms; /* since 1970 */
    struct api_saturation saturation;
    struct buf nodes,
        unanswered; /* elements of JSON arrays: rates by node; nodes that did not answer */
    struct row *row[KIND_COUNT];
    size_t count[KIND_COUNT], cap[KIND_COUNT];
    size_t pending_count; /* questions to the stores */
};

static struct row *row_append(struct top *t, size_t kind, struct str tenant, struct str name,
                              double value)
{
    t->row[kind] = mem_grow(t->row[kind], &t->cap[kind], t->count[kind] + 1, sizeof(struct row));
    struct row *r = &t->row[kind][t->count[kind]++];
    *r = (struct row){.tenant = str_dup(tenant), .name = str_dup(name), .value = value, .top = t};
    return r;
}

/* Adds a row from one node to a ranking; rows with the same tenant and name are added up. */
static void row_add(struct top *t, size_t kind, const struct codec_json *j, const struct uuid *node)
{
    struct str tenant = codec_json_text(GET(j, "tenantId"));
    struct str name = kinds[kind].name ? codec_json_text(GET(j, kinds[kind].name)) : tenant;
    double value = codec_json_number(GET(j, kinds[kind].value));
    for (size_t i = 0; i < t->count[kind]; i++) {
        struct row *r = &t->row[kind][i];
        if (str_eq(r->name.view, name) && str_eq(r->tenant.view, tenant)) {
            r->value += value;
            return;
        }
    }

    struct row *added = row_append(t, kind, tenant, name, value);
    added->age_sec = codec_json_u64(GET(j, "ageSeconds"));
    added->node = *node;
}

static void on_node_answer(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct top *t = arg;
    struct codec_json *j = answer ? api_json_parse(answer->text) : NULL;
    if (!j) {
        api_put_uuid(&t->unanswered, NULL, node);
        return;
    }
    api_saturation_add(&t->saturation, node, j);
    api_put_object(&t->nodes, NULL);
    api_put_uuid(&t->nodes, "node", node);
    put_rate(&t->nodes, "publishedPerSecond", codec_json_number(GET(j, "publishedPerSecond")));
    put_rate(&t->nodes, "sentPerSecond", codec_json_number(GET(j, "sentPerSecond")));
    buf_put_u8(&t->nodes, '}');
    for (size_t k = 0; k < KIND_COUNT; k++) {
        const struct codec_json *list = GET(j, kinds[k].list);
        for (size_t i = 0; i < codec_json_count(list); i++)
            row_add(t, k, codec_json_at(list, i), node);
    }
    codec_json_free(j);
}

static int compare_highest_first(const void *a, const void *b)
{
    const struct row *x = a, *y = b;
    return x->value < y->value ? 1 : x->value > y->value ? -1 : str_cmp(x->name.view, y->name.view);
}

static void rows_sort(struct top *t, size_t kind)
{
    if (t->count[kind] > 1)
        qsort(t->row[kind], t->count[kind], sizeof(struct row), compare_highest_first);
}

/* Writes the first `limit` rows of a ranking. */
static void put_rows(struct top *t, size_t kind, struct buf *b)
{
    api_put_array(b, kinds[kind].list);
    for (size_t i = 0; i < t->count[kind] && i < t->limit; i++) {
        const struct row *r = &t->row[kind][i];
        api_put_object(b, NULL);
        api_put_text(b, "tenantId", r->tenant.view);
        if (kinds[kind].name)
            api_put_text(b, kinds[kind].name, r->name.view);

        if (kind >= SLOWEST || kind == BROKER_TOP_MEMORY)
            api_put_number(b, kinds[kind].value, (uint64_t)r->value);
        else
            put_rate(b, kinds[kind].value, r->value);

        if (kind == SLOWEST)
            api_put_number(b, "ageSeconds", r->age_sec);
        if (kind != BROKER_TOP_TOPICS && kind != BROKER_TOP_LISTENERS && kind < TENANTS)
            api_put_uuid(b, "node", &r->node);
        buf_put_u8(b, '}');
    }
    buf_put_u8(b, ']');
}

static void top_end(struct top *t)
{
    struct buf b = {0};
    rows_sort(t, STORED_QUEUES);
    buf_put_u8(&b, '{');
    api_put_list(&b, "nodes", &t->nodes);
    for (size_t k = 0; k < KIND_COUNT; k++)
        put_rows(t, k, &b);
    api_saturation_put(&t->saturation, &b);
    api_put_incomplete(&b, &t->unanswered);
    buf_put_u8(&b, '}');
    api_reply_json(t->request, &b);
    for (size_t k = 0; k < KIND_COUNT; k++) {
        for (size_t i = 0; i < t->count[k]; i++) {
            str_free(&t->row[k][i].tenant);
            str_free(&t->row[k][i].name);
        }
        mem_free(t->row[k]);
    }
    api_saturation_deinit(&t->saturation);
    buf_deinit(&t->nodes);
    buf_deinit(&t->unanswered);
    mem_free(t);
}

static void pending_done(struct top *t)
{
    if (--t->pending_count == 0)
        top_end(t);
}

static void oldest_found(void *arg, uint64_t published_ms)
{
    struct row *r = arg;
    uint64_t now_ms = r->top->now_ms;
    if (published_ms)
        r->age_sec = now_ms > published_ms ? (now_ms - published_ms) / 1000 : 0;
    pending_done(r->top);
}

static void session_found(void *arg, enum outcome o, const struct stores_session_info *s)
{
    struct row *r = arg;
    const struct api *api = r->top->request->api;
    if (o != OUTCOME_OK || !api || s->queue_count == 0) {
        pending_done(r->top);
        return;
    }
    r->value = (double)(s->queue_count + s->qos0_count);
    stores_queue_oldest(api_stores_client(api), r->tenant.view, s, oldest_found, r);
}

static void queues_found(void *arg, const struct stores_session_page *page)
{
    const struct row *tenant = arg;
    for (size_t i = 0; i < page->count; i++) {
        const struct stores_session_info *s = &page->session[i];
        if (stores_queue_size(s) > 0)
            (void)row_append(tenant->top, STORED_QUEUES, tenant->tenant.view, stores_queue_name(s),
                             (double)stores_queue_size(s));
    }
    pending_done(tenant->top);
}

/* Each node knows what the tenants store in the cluster. */
static void rank_by_disk(struct top *t, const struct api *api)
{
    const struct broker_tenant *tenant;
    for (size_t i = 0; (tenant = broker_tenant_at(api->conf.broker, i)) != NULL; i++) {
        struct str name = tenant->name.view;
        uint64_t bytes = stores_footprint_get(api_stores_client(api), name).disk_bytes;
        if (bytes > 0)
            (void)row_append(t, STORING_TENANTS, name, name, (double)bytes);
    }
    rows_sort(t, STORING_TENANTS);

    for (size_t i = 0; i < t->count[STORING_TENANTS] && i < SEARCHED_TENANTS_MAX; i++) {
        struct row *r = &t->row[STORING_TENANTS][i];
        if (r->value < SEARCHED_BYTES_MIN)
            break;

        struct stores_session_query q = {.tenant = r->tenant.view,
                                         .count_max = (uint32_t)t->limit,
                                         .is_ranked = true,
                                         .is_by_size = true,
                                         .omits_filters = true};
        t->pending_count++;
        stores_list_sessions(api_stores_client(api), &q, queues_found, r);
    }
}

static void nodes_done(void *arg)
{
    struct top *t = arg;
    const struct api *api = t->request->api;
    for (size_t k = 0; k < KIND_COUNT; k++)
        rows_sort(t, k);

    t->pending_count = 1;
    if (api) {
        t->now_ms = api_wall_time(api) / USEC_MSEC;
        rank_by_disk(t, api);
    }
    for (size_t i = 0; api && i < t->count[SLOWEST] && i < t->limit; i++) {
        struct row *r = &t->row[SLOWEST][i];
        t->pending_count++;
        stores_session_info_read(api_stores_client(api), r->tenant.view, r->name.view,
                                 session_found, r);
    }
    pending_done(t);
}

void api_top(struct api_request *req)
{
    uint64_t n;
    if (!api_param_number(req, "limit", 1, ROWS_MAX, ROWS_DEFAULT, &n))
        return;
    struct top *t = mem_new(sizeof *t);
    t->request = req;
    t->limit = n;
    api_peer_list_all(req->api, &(struct api_peer_request){.op = API_PEER_TOP, .count_max = n},
                      on_node_answer, nodes_done, t);
}
