/* /tenants and /tenant: totals of each tenant in the whole cluster.  SPDX-License-Identifier: Apache-2.0
 *
 * Every node counts its own clients, and the sessions and retained messages of the ranges that it
 * leads. This node adds them up. */
#include "broker/tenant.h"

#include "api/peer/peer_priv.h"
#include "api/tenant.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "stores/accounts.h"
#include "stores/contents.h"
#include "stores/footprint.h"

/* The counters of a tenant, in the order of the answer. */
enum counter {
    CLIENTS,
    SESSIONS,
    SESSION_BYTES,
    RETAINED,
    RETAINED_BYTES,
    ROUTES,
    MEMORY_BYTES,
    PUBLISHED,
    DELIVERED,
    PUBLISHED_BYTES,
    DELIVERED_BYTES,
    DROPPED,
    COUNTER_COUNT,
};

static const char *const counter_name[COUNTER_COUNT] = {
    [CLIENTS] = "clients",
    [SESSIONS] = "sessions",
    [SESSION_BYTES] = "sessionBytes",
    [RETAINED] = "retained",
    [RETAINED_BYTES] = "retainedBytes",
    [ROUTES] = "routes",
    [MEMORY_BYTES] = "memoryBytes",
    [PUBLISHED] = "published",
    [DELIVERED] = "delivered",
    [PUBLISHED_BYTES] = "publishedBytes",
    [DELIVERED_BYTES] = "deliveredBytes",
    [DROPPED] = "dropped",
};

/* ---- one node ---- */

struct local_totals {
    const struct broker_tenant **tenant;
    size_t count;
    struct api_peer_job *job;
};

/* Adds up the metrics from first to last.  value is the array of counts or that of sums. */
static uint64_t sum_metrics(const _Atomic uint64_t *value, enum telemetry_metric_id first,
                            enum telemetry_metric_id last)
{
    uint64_t n = 0;
    for (int id = (int)first; id <= (int)last; id++)
        n += atomic_load_explicit(&value[id], memory_order_relaxed);
    return n;
}

/* Writes the counters of a tenant on this node.  h: its totals in the ranges that this node
 * leads. */
static void put_tenant(const struct broker_tenant *t, const struct stores_tenant_usage *h,
                       struct buf *b)
{
    struct telemetry_metrics m = {0};
    for (size_t i = 0; i < t->loop_count; i++)
        telemetry_metrics_add(&m, &t->loop[i].metrics);
    const uint64_t value[COUNTER_COUNT] = {
        [CLIENTS] = atomic_load_explicit(&t->connection_count, memory_order_relaxed),
        [SESSIONS] = h->sessions,
        [SESSION_BYTES] = h->session_bytes,
        [RETAINED] = h->retained,
        [RETAINED_BYTES] = h->retained_bytes,
        [ROUTES] = h->routes,
        [MEMORY_BYTES] = budget_used(&t->memory),
        [PUBLISHED] = sum_metrics(m.count, METRIC_INGRESS_QOS0, METRIC_INGRESS_QOS2),
        [DELIVERED] = sum_metrics(m.count, METRIC_EGRESS_QOS0, METRIC_EGRESS_QOS2),
        [PUBLISHED_BYTES] = sum_metrics(m.sum, METRIC_INGRESS_QOS0, METRIC_INGRESS_QOS2),
        [DELIVERED_BYTES] = sum_metrics(m.sum, METRIC_EGRESS_QOS0, METRIC_EGRESS_QOS2),
        [DROPPED] = sum_metrics(m.sum, METRIC_DROP_OVERFLOW, METRIC_DROP_MEMORY),
    };
    api_put_key(b, NULL);
    codec_json_put(b, t->name.view);
    buf_put_str(b, STR(":{"));

    /* Parsing all counters of thousands of tenants would take a tenth of a second. A missing one is 0. */
    for (size_t i = 0; i < COUNTER_COUNT; i++)
        if (value[i] != 0)
            api_put_number(b, counter_name[i], value[i]);
    buf_put_u8(b, '}');
}

static void on_holdings(void *arg, const struct stores_tenant_usage *h)
{
    struct local_totals *local = arg;
    struct buf b = {0};
    buf_put_u8(&b, '{');
    for (size_t i = 0; i < local->count; i++)
        put_tenant(local->tenant[i], &h[i], &b);
    buf_put_u8(&b, '}');
    api_peer_job_end_json(local->job, &b);
    mem_free(local->tenant);
    mem_free(local);
}

void api_serve_tenants(struct api *api, const struct api_peer_request *request,
                       struct api_peer_job *job)
{
    struct local_totals *local = mem_new(sizeof *local);
    const struct broker_tenant *t;
    size_t cap = 0;
    local->job = job;
    for (size_t i = 0; (t = broker_tenant_at(api->conf.broker, i)) != NULL; i++) {
        if (broker_tenant_is_removed(t) ||
            (request->tenant.n && !str_eq(request->tenant, t->name.view)))
            continue;
        local->tenant = mem_grow(local->tenant, &cap, local->count + 1, sizeof *local->tenant);
        local->tenant[local->count++] = t;
    }
    struct str *name = mem_new((local->count + 1) * sizeof *name);
    for (size_t i = 0; i < local->count; i++)
        name[i] = local->tenant[i]->name.view;
    stores_tenant_usage_read(api_stores_client(api), name, local->count, on_holdings, local);
    mem_free(name);
}

/* ---- all nodes ---- */

struct row {
    struct str_owned name;
    uint64_t value[COUNTER_COUNT];
};

struct cluster_totals {
    struct api_request *request;
    const struct broker_tenant *single; /* the tenant of /tenant; NULL: all */
    struct row **row;                   /* ordered by name */
    size_t count, cap;
    struct buf unanswered; /* for api_put_incomplete */
};

static struct row *row_ensure(struct cluster_totals *totals, struct str name)
{
    size_t low = 0, high = totals->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        int order = str_cmp(totals->row[middle]->name.view, name);
        if (order == 0)
            return totals->row[middle];
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }

    totals->row = mem_grow(totals->row, &totals->cap, totals->count + 1, sizeof(struct row *));
    memmove(totals->row + low + 1, totals->row + low,
            (totals->count++ - low) * sizeof(struct row *));
    totals->row[low] = mem_new(sizeof(struct row));
    totals->row[low]->name = str_dup(name);
    return totals->row[low];
}

/* Adds the counters of one node to the totals. */
static void on_node_answer(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct cluster_totals *totals = arg;
    struct codec_json *j = answer ? api_json_parse(answer->text) : NULL;
    const struct codec_json *value;
    struct str name;
    if (!j)
        api_put_uuid(&totals->unanswered, NULL, node);
    for (void *at = NULL; j && codec_json_next(j, &at, &name, &value);) {
        struct row *r = row_ensure(totals, name);
        for (size_t i = 0; i < COUNTER_COUNT; i++)
            r->value[i] += codec_json_u64(codec_json_get(value, counter_name[i]));
    }
    codec_json_free(j);
}

static void put_value(struct buf *b, const char *name, const struct api_tenant_key *k,
                      int64_t number, const char *text)
{
    if (k->kind == API_TENANT_KEY_TEXT)
        api_put_text(b, name, str_of(text));
    else if (k->kind == API_TENANT_KEY_BOOL)
        api_put_bool(b, name, number != 0);
    else
        api_put_number(b, name, (uint64_t)number);
}

static void put_limits_and_settings(const struct api *api, const struct broker_tenant *t,
                                    struct buf *b)
{
    struct api_tenant_key k;
    api_put_object(b, "limits");
    api_put_number(b, "maxConnections", t->limits.connection_max);
    api_put_number(b, "maxConnPerSec", t->limits.connect_per_sec_max);
    api_put_number(b, "maxInBytesPerSec", t->limits.in.bytes_per_sec);
    api_put_number(b, "maxInMsgsPerSec", t->limits.in.msgs_per_sec);
    api_put_number(b, "maxMemory", t->limits.memory_max);
    api_put_number(b, "maxQueueBytes", t->limits.queue_bytes_max);
    api_put_number(b, "maxStoredBytes", t->limits.stored_bytes_max);
    api_put_number(b, "maxSessions", t->limits.session_max);
    api_put_number(b, "maxSubscriptions", t->limits.subscription_max);
    api_put_number(b, "maxRetained", t->limits.retained_max);
    api_put_number(b, "maxRetainedBytes", t->limits.retained_bytes_max);
    buf_put_u8(b, '}');
    api_put_array(b, "settings");
    for (size_t i = 0; api->conf.tenant_host->key_at(api->conf.arg, t->name.view, i, &k); i++) {
        api_put_object(b, NULL);
        api_put_text(b, "name", str_of(k.name));
        api_put_text(b, "meaning", str_of(k.meaning));
        put_value(b, "value", &k, k.value, k.text);
        put_value(b, "default", &k, k.value_default, "");
        api_put_text(b, "source", str_of(k.source));
        api_put_bool(b, "inherited", k.is_inherited);
        api_put_bool(b, "forNewConnections", k.is_for_new_connections);
        api_put_bool(b, "fileOnly", k.is_file_only);
        buf_put_u8(b, '}');
    }
    buf_put_u8(b, ']');
}

/* Writes the totals of a tenant.  The caller closes the object. */
static void put_row(const struct cluster_totals *totals, const struct row *r, struct buf *b)
{
    const struct api *api = totals->request->api;
    api_put_object(b, NULL);
    api_put_text(b, "tenantId", r->name.view);
    for (size_t i = 0; i < COUNTER_COUNT; i++)
        api_put_number(b, counter_name[i], r->value[i]);
    if (!api)
        return;
    api_put_number(b, "storedBytes",
                   stores_footprint_get(api_stores_client(api), r->name.view).disk_bytes);
    api_put_bool(b, "inFile", api->conf.tenant_host->is_in_file(api->conf.arg, r->name.view));
    api_put_bool(b, "inCluster",
                 accounts_index_find(stores_accounts(api->conf.stores), ACCOUNTS_TENANT,
                                     r->name.view) != NULL);
    if (totals->single)
        put_limits_and_settings(api, totals->single, b);
}

/* Sends the list of tenants, or the object of the single one, and frees the totals. */
static void tenants_end(void *arg)
{
    struct cluster_totals *totals = arg;
    struct buf b = {0};
    if (!totals->single)
        buf_put_str(&b, STR("{\"tenants\":["));
    for (size_t i = 0; i < totals->count; i++) {
        put_row(totals, totals->row[i], &b);
        if (!totals->single)
            buf_put_u8(&b, '}');
        str_free(&totals->row[i]->name);
        mem_free(totals->row[i]);
    }
    if (!totals->single)
        buf_put_u8(&b, ']');
    api_put_incomplete(&b, &totals->unanswered);
    buf_put_u8(&b, '}');
    api_reply_json(totals->request, &b);
    buf_deinit(&totals->unanswered);
    mem_free(totals->row);
    mem_free(totals);
}

static void tenants_begin(struct api_request *req, const struct broker_tenant *single)
{
    struct cluster_totals *totals = mem_new(sizeof *totals);
    totals->request = req;
    totals->single = single;
    if (single) /* also when no node answers */
        (void)row_ensure(totals, single->name.view);
    struct api_peer_request q = {.op = API_PEER_TENANTS,
                                 .tenant = single ? single->name.view : STR("")};
    api_peer_list_all(req->api, &q, on_node_answer, tenants_end, totals);
}

void api_tenants(struct api_request *req)
{
    tenants_begin(req, NULL);
}

void api_tenant(struct api_request *req)
{
    const struct broker_tenant *t = api_tenant_find(req->api, api_param(req, "tenant_id"));
    if (t)
        tenants_begin(req, t);
    else
        api_reply_text(req, 404, "no such tenant");
}
