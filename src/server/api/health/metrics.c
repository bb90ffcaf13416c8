/* /metrics: the metrics of this node, as Prometheus text.  SPDX-License-Identifier: Apache-2.0 */

#include "api/bifromq/bifromq_priv.h"
#include "api/cluster/cluster_priv.h"
#include "api/cluster/survival_priv.h"
#include "api/connectors/connectors_priv.h"
#include "api/health/health_priv.h"
#include "api/messages/messages_priv.h"
#include "base/mem.h"
#include "base/version.h"
#include "broker/broker.h"
#include "cluster/cluster.h"
#include "kv/damage.h"
#include "kv/kv.h"
#include "net/clock.h"
#include "stores/contents.h"
#include "stores/disk_budget.h"

#define STORES_USEC_MAX (2 * USEC_SEC) /* below the timeouts of scrapes */

static void put_metric_header(struct buf *b, const char *name, const char *help, const char *type)
{
    buf_printf(b, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

static void put_gauge(struct buf *b, const char *name, const char *help, uint64_t v)
{
    put_metric_header(b, name, help, "gauge");
    buf_printf(b, "%s %llu\n", name, (unsigned long long)v);
}

static void put_refused_logins(const struct telemetry_events *e, struct buf *b)
{
    static const struct {
        const char *reason;
        enum telemetry_event_id event[2]; /* the same one twice when there is only one */
    } row[] = {
        {"credentials", {EVENT_UNAUTHENTICATED_CLIENT, EVENT_UNAUTHENTICATED_CLIENT}},
        {"not_authorized", {EVENT_NOT_AUTHORIZED_CLIENT, EVENT_NOT_AUTHORIZED_CLIENT}},
        {"no_decision", {EVENT_AUTH_ERROR, EVENT_AUTH_ERROR}},
        {"limit", {EVENT_RESOURCE_THROTTLED, EVENT_RESOURCE_THROTTLED}},
        {"client_id", {EVENT_IDENTIFIER_REJECTED, EVENT_MALFORMED_CLIENT_IDENTIFIER}},
        {"version", {EVENT_UNACCEPTED_PROTOCOL_VER, EVENT_UNACCEPTED_PROTOCOL_VER}},
    };
    static const char name[] = "bilrost_logins_refused_total";
    put_metric_header(b, name, "refused logins, by reason", "counter");
    for (size_t i = 0; i < countof(row); i++) {
        uint64_t n = atomic_load_explicit(&e->count[row[i].event[0]], memory_order_relaxed);
        if (row[i].event[1] != row[i].event[0])
            n += atomic_load_explicit(&e->count[row[i].event[1]], memory_order_relaxed);
        buf_printf(b, "%s{reason=\"%s\"} %llu\n", name, row[i].reason, (unsigned long long)n);
    }
}

/* queue_age_usec NULL: unknown. */
static void put_condition_metrics(const struct api *api, const usec_t *queue_age_usec,
                                  struct buf *b)
{
    struct api_disk_space space = api_disk_space_get(api);
    if (space.total_bytes > 0) {
        put_gauge(b, "bilrost_disk_free_bytes", "free space on the disk of data_dir",
                  space.free_bytes);
        put_gauge(b, "bilrost_disk_bytes", "size of the disk of data_dir", space.total_bytes);
    }
    if (queue_age_usec)
        put_gauge(b, "bilrost_queue_age_seconds",
                  "age of the oldest message that waits for a connected client",
                  *queue_age_usec / USEC_SEC);
    put_refused_logins(broker_events(api->conf.broker), b);
    api->conf.metrics(api->conf.arg, b);
}

static void put_metric(struct buf *b, const char *name, const char *help, const char *type,
                       double v)
{
    put_metric_header(b, name, help, type);
    buf_printf(b, "%s %.17g\n", name, v);
}

static void put_damage_metrics(const struct api_conf *c, struct buf *b)
{
    struct api_scrub s = {0};
    if (c->scrub)
        (void)c->scrub(c->arg, /*should_begin=*/false, &s);
    put_metric(b, "bilrost_store_damaged",
               "1 while this node replaces damaged data, 2 if no intact replica is left", "gauge",
               c->kv ? (double)usec_min(kv_damage_get(c->kv, NULL), KV_REMEDY_SALVAGE) : 0);
    put_metric(b, "bilrost_scrub_completed_timestamp_seconds",
               "end of the last complete pass of the scrub; 0: none", "gauge", (double)s.ended_sec);
    put_metric(b, "bilrost_scrub_damaged_files", "damaged files that this pass has found", "gauge",
               (double)s.damage_count);
    put_metric(b, "bilrost_scrub_overdue", "1 if no pass has ended for twice scrub_hours", "gauge",
               s.is_overdue);
}

static void put_compaction_metrics(const struct kv *kv, struct buf *b)
{
    static const char name[] = "bilrost_store_compacted_bytes_total";
    put_metric_header(b, name, "bytes that compactions have written, by store and cause",
                      "counter");
    struct kv_compaction c;
    for (size_t i = 0; kv_compaction_at(kv, i, &c); i++)
        buf_printf(b, "%s{store=\"%s\",cause=\"%s\"} %llu\n", name, c.store, c.cause,
                   (unsigned long long)c.bytes);
}

static void put_kv_metrics(const struct kv *kv, struct buf *b)
{
    struct kv_stats s;
    kv_stats_get(kv, &s);
    put_metric(b, "bilrost_store_replicas", "replicas of ranges on this node", "gauge",
               s.replica_count);
    put_metric(b, "bilrost_store_leaders", "ranges led by this node", "gauge", s.leader_count);
    put_metric(b, "bilrost_store_proposals_total", "commands proposed on this node", "counter",
               (double)s.proposal_count);
    put_metric(b, "bilrost_store_entries_total", "Raft log entries that hold these commands",
               "counter", (double)s.entry_count);
    put_metric(b, "bilrost_disk_written_bytes_total",
               "bytes written to data_dir, in blocks of 4 KiB", "counter", (double)s.written_bytes);
    put_metric(b, "bilrost_store_applied_total", "commands applied on this node", "counter",
               (double)s.apply_count);
    put_metric(b, "bilrost_store_pending", "proposals that are not committed yet", "gauge",
               (double)s.pending_count);
    put_metric(b, "bilrost_store_damage_total",
               "times that this node found a replica or a store damaged", "counter",
               (double)s.damage_count);
    put_metric(b, "bilrost_store_snapshots_received_total",
               "range snapshots installed on this node", "counter", (double)s.snapshot_in);
    put_metric(b, "bilrost_store_snapshot_received_bytes_total",
               "bytes of range snapshots received", "counter", (double)s.snapshot_bytes_in);
    put_metric(b, "bilrost_store_snapshots_sent_total",
               "range snapshots that this node began to send", "counter", (double)s.snapshot_out);
    put_metric(b, "bilrost_store_snapshots_resumed_total",
               "range snapshots that continued after a broken link", "counter",
               (double)s.snapshot_resumed);
    put_metric(b, "bilrost_store_snapshot_sent_bytes_total", "bytes of range snapshots sent",
               "counter", (double)s.snapshot_bytes_out);
    put_metric(b, "bilrost_store_elections_total", "elections won by replicas on this node",
               "counter", (double)s.elected_count);
    put_compaction_metrics(kv, b);
}

static void put_http_metrics(const struct api *api, struct buf *b)
{
    struct http_stat tcp = {0}, local = {0};
    if (api->tcp)
        tcp = http_stat(api->tcp);
    if (api->local)
        local = http_stat(api->local);
    put_metric(b, "bilrost_api_connections", "open connections to the admin API", "gauge",
               (double)(tcp.connection_count + local.connection_count));
    put_metric(b, "bilrost_api_closed_full_total",
               "admin API connections closed because there were too many", "counter",
               (double)(tcp.closed_full + local.closed_full));
    put_metric(b, "bilrost_api_closed_slow_total",
               "admin API connections closed because they were idle or slow", "counter",
               (double)(tcp.closed_slow + local.closed_slow));
}

/* Writes one value of a metric with a label. */
static void put_labelled(struct buf *b, const char *name, const char *label, const char *value,
                         double v)
{
    buf_printf(b, "%s{%s=\"%s\"} %.17g\n", name, label, value, v);
}

static void put_member_metrics(const struct cluster_view *cluster_view, struct buf *b)
{
    static const char *const state[] = {"alive", "suspect", "dead", "left"};
    unsigned count[countof(state)] = {0};
    const struct cluster_member *m;
    put_metric(b, "bilrost_cluster_live_members", "members that are alive or suspect", "gauge",
               (double)cluster_live_count(cluster_view));
    for (size_t i = 0; (m = cluster_member_at(cluster_view, i)) != NULL; i++)
        count[m->state]++;
    put_metric_header(b, "bilrost_cluster_members", "members by the state that this node sees",
                      "gauge");
    for (unsigned i = 0; i < countof(state); i++)
        put_labelled(b, "bilrost_cluster_members", "state", state[i], count[i]);
}

static void put_round_trips(const struct cluster_stats *s, struct buf *b)
{
    static const char name[] = "bilrost_gossip_round_trip_seconds";
    uint64_t count = 0;
    put_metric_header(b, name, "round trip times of direct probes", "histogram");
    for (unsigned i = 0; i < CLUSTER_RTT_COUNT; i++) {
        usec_t limit = cluster_rtt_limit(i);
        count += s->rtt[i];
        if (limit == USEC_NEVER)
            buf_printf(b, "%s_bucket{le=\"+Inf\"} %llu\n", name, (unsigned long long)count);
        else
            buf_printf(b, "%s_bucket{le=\"%g\"} %llu\n", name, (double)limit / 1e6,
                       (unsigned long long)count);
    }
    buf_printf(b, "%s_sum %.17g\n%s_count %llu\n", name, (double)s->rtt_sum / 1e6, name,
               (unsigned long long)count);
}

static void put_gossip_metrics(const struct cluster_view *cluster_view, struct buf *b)
{
    struct cluster_stats s;
    cluster_stats_get(cluster_view, &s);
    const struct {
        const char *why;
        uint64_t count;
    } dropped[] = {
        {"junk", s.junk},           {"foreign", s.foreign},   {"unkeyed", s.unkeyed},
        {"forged", s.forged},       {"replayed", s.replayed}, {"flooded", s.flooded},
        {"malformed", s.malformed},
    };
    put_metric(b, "bilrost_gossip_packets_received_total", "gossip packets accepted", "counter",
               (double)s.packets_in);
    put_metric(b, "bilrost_gossip_packets_sent_total", "gossip packets sent", "counter",
               (double)s.packets_out);
    put_metric(b, "bilrost_gossip_received_bytes_total",
               "bytes of gossip packets and exchanges accepted", "counter", (double)s.bytes_in);
    put_metric(b, "bilrost_gossip_sent_bytes_total", "bytes of gossip packets and exchanges sent",
               "counter", (double)s.bytes_out);
    put_metric_header(b, "bilrost_gossip_dropped_total", "gossip packets ignored, by reason",
                      "counter");
    for (size_t i = 0; i < countof(dropped); i++)
        put_labelled(b, "bilrost_gossip_dropped_total", "reason", dropped[i].why,
                     (double)dropped[i].count);
    put_metric(b, "bilrost_gossip_probes_total", "probes sent to members", "counter",
               (double)s.probes);
    put_metric(b, "bilrost_gossip_probes_failed_total", "probes without an answer", "counter",
               (double)s.probes_failed);
    put_metric(b, "bilrost_gossip_suspicions_total", "times this node suspected a member",
               "counter", (double)s.suspicions);
    put_metric(b, "bilrost_gossip_refutes_total", "times this node refuted a suspicion", "counter",
               (double)s.refutes);
    put_metric(b, "bilrost_gossip_false_deaths_total", "members declared dead that were alive",
               "counter", (double)s.false_deaths);
    put_metric(b, "bilrost_gossip_exchanges_total", "full state exchanges that this node began",
               "counter", (double)s.syncs);
    put_metric(b, "bilrost_gossip_health_score", "local health score: 0 healthy, 7 worst", "gauge",
               s.score);
    put_metric(b, "bilrost_gossip_rumours", "updates that gossip has still to spread", "gauge",
               (double)s.queue_len);
    put_metric(b, "bilrost_gossip_rows", "rows of the gossip table", "gauge", (double)s.rows);
    put_metric(b, "bilrost_gossip_clock_ahead_seconds",
               "largest recent lead of the clock of another member", "gauge",
               (double)s.clock_ahead / 1e6);
    put_metric(b, "bilrost_cluster_isolated", "1 when this node is probably cut off", "gauge",
               cluster_is_isolated(cluster_view));
    put_round_trips(&s, b);
}

static void put_survival_metrics(const struct api_survival *s, struct buf *b)
{
    put_gauge(b, "bilrost_cluster_survives_node_failures",
              "further nodes that may fail while every range keeps its quorum", s->node_failures);
    put_gauge(b, "bilrost_cluster_wanted_node_failures",
              "nodes that may fail when all ranges have their wanted voters",
              s->wanted_node_failures);
    put_gauge(b, "bilrost_cluster_survives_zone_failure",
              "1 when nodes have zones and any one zone may fail", api_survival_is_zone_safe(s));
}

/* GET /metrics: gets the ranges, the named queues, the age of the oldest queued message, then the
 * stored totals.  If a store hangs, the scrape goes without these: it must still bring the alarms. */
struct metrics_request {
    struct api_request *scrape;  /* NULL: it was answered */
    struct api_request *request; /* of the node itself, for these steps */
    bool has_ranges, has_queue_age;
    size_t tenant_count;
    usec_t queue_age_usec;
    struct api_survival survival;
    struct buf queues, slowest;
};

static void metrics_request_free(struct metrics_request *m)
{
    if (m->scrape)
        api_reply_text(m->scrape, 503, "");
    api_reply_text(m->request, 200, "");
    api_survival_deinit(&m->survival);
    buf_deinit(&m->queues);
    buf_deinit(&m->slowest);
    mem_free(m);
}

/* Ends the request if the API was freed meanwhile. */
static bool end_if_abandoned(struct metrics_request *m)
{
    if (m->request->api)
        return false;
    metrics_request_free(m);
    return true;
}

/* usage: the stored totals of each tenant; NULL: unknown. */
static void reply_metrics(struct metrics_request *m, const struct stores_tenant_usage *usage)
{
    struct api_request *req = m->scrape;
    const struct api_conf *c = &req->api->conf;
    struct buf b = {0};
    if (c->speaks_bifromq)
        api_bifromq_put_node_metrics(req->api, &b);
    broker_event_metrics_format(c->broker, &b);
    put_condition_metrics(req->api, m->has_queue_age ? &m->queue_age_usec : NULL, &b);
    put_metric_header(&b, "bilrost_build_info", "always 1; the labels are version and commit",
                      "gauge");
    buf_printf(&b, "bilrost_build_info{version=\"%s\",commit=\"%s\"} 1\n", c->version,
               version_commit);
    put_metric(&b, "process_cpu_seconds_total", "processor time used by the process", "counter",
               (double)net_clock_cpu() / 1e6);
    put_metric(&b, "process_resident_memory_bytes", "resident memory of the process", "gauge",
               (double)api_memory_used());
    struct stores_disk_usage disk = stores_disk_usage_get(c->stores);
    put_metric(&b, "bilrost_queue_disk_bytes", "bytes of the stored queues on this node", "gauge",
               (double)disk.used_bytes);
    put_metric(&b, "bilrost_queue_disk_max_bytes",
               "disk budget of this node for queues, within its free space; 0: none", "gauge",
               (double)disk.max_bytes);
    put_metric(&b, "bilrost_connections", "connected clients", "gauge",
               (double)broker_connection_count(c->broker));
    put_metric(&b, "bilrost_backup_failed", "1 if the last timed backup has failed", "gauge",
               api_timed_backup_has_failed(req->api));
    put_metric(&b, "bilrost_backup_overdue", "1 if a timed backup is overdue", "gauge",
               api_timed_backup_is_overdue(req->api));
    api_put_alarm_metrics(req->api, &b);
    put_http_metrics(req->api, &b);
    buf_put_str(&b, buf_str(&m->queues));
    api_connector_metrics(req->api, &b);
    if (c->cluster_view) {
        put_member_metrics(c->cluster_view, &b);
        if (m->has_ranges)
            put_survival_metrics(&m->survival, &b);
        put_gossip_metrics(c->cluster_view, &b);
    }
    if (c->kv)
        put_kv_metrics(c->kv, &b);
    put_damage_metrics(c, &b);
    api_tenant_metrics_reply(req, usage, usage ? m->tenant_count : 0, &b);
    m->scrape = NULL;
}

static void on_deadline(void *arg, usec_t now)
{
    (void)now;
    reply_metrics(arg, NULL);
}

/* The last step. */
static void on_usage(void *arg, const struct stores_tenant_usage *usage)
{
    struct metrics_request *m = arg;
    if (m->scrape && m->scrape->api)
        reply_metrics(m, usage);
    metrics_request_free(m);
}

/* Notes the age of the oldest queued message, then asks the stores for the totals of all
 * tenants. */
static void queue_age_found(void *arg, uint64_t age_sec)
{
    struct metrics_request *m = arg;
    struct api_request *req = m->request;
    if (end_if_abandoned(m))
        return;
    const struct api_conf *c = &req->api->conf;
    m->queue_age_usec = age_sec * USEC_SEC;
    m->has_queue_age = true;
    while (broker_tenant_at(c->broker, m->tenant_count))
        m->tenant_count++;
    struct str *name = mem_new((m->tenant_count + 1) * sizeof *name);
    for (size_t i = 0; i < m->tenant_count; i++)
        name[i] = broker_tenant_at(c->broker, i)->name.view;
    stores_tenant_usage_read(api_stores_client(req->api), name, m->tenant_count, on_usage, m);
    mem_free(name);
}

static void on_named_queues(void *arg)
{
    struct metrics_request *m = arg;
    if (!end_if_abandoned(m))
        api_put_slowest(m->request->api, /*count_max=*/0, NULL, &m->slowest, queue_age_found, m);
}

/* r is NULL after the last range. */
static void on_range(void *arg, const struct kv_range_status *r)
{
    struct metrics_request *m = arg;
    const struct api *api = m->request->api;
    if (api)
        api_survival_collect(&m->survival, api, r);
    m->has_ranges = !r;
    if (!r && !end_if_abandoned(m))
        api_named_queue_metrics(m->request, &m->queues, on_named_queues, m);
}

void api_metrics(struct api_request *req)
{
    struct metrics_request *m = mem_new(sizeof *m);
    struct kv *kv = req->api->conf.kv;
    m->scrape = req;
    m->request = api_request_new(req->api, NULL);
    api_request_set_deadline(req, STORES_USEC_MAX, on_deadline, m);
    if (kv && req->api->conf.cluster_view)
        kv_status(kv_client_get(kv_store_of_name(kv, STR("dist.worker")), /*loop=*/0), on_range, m);
    else
        on_range(m, NULL);
}
