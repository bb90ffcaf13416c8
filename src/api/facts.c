/* Facts (own state, for /status) and metrics of this node.  SPDX-License-Identifier: Apache-2.0
 *
 * No other node is queried. */
#include <stdio.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "api/peer_priv.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "broker/top.h"
#include "cluster/cluster.h"
#include "codec/json.h"
#include "kv/kv.h"
#include "net/clock.h"
#include "net/loop.h"
#include "net/random.h"
#include "stores/contents.h"
#include "stores/disk_budget.h"

/* Resident memory of the process in bytes; 0 when unknown. */
static uint64_t memory_used(void)
{
    unsigned long long total, resident = 0;
    FILE *f = fopen("/proc/self/statm", "re");
    if (!f)
        return 0;
    if (fscanf(f, "%llu %llu", &total, &resident) != 2)
        resident = 0;
    fclose(f);
    return resident * (uint64_t)sysconf(_SC_PAGESIZE);
}

static void put_disk(const struct api *api, struct buf *b)
{
    struct statvfs fs;
    if (!api->conf.data_path || statvfs(api->conf.data_path, &fs) < 0)
        return;
    api_put_number(b, "diskFreeBytes", (uint64_t)fs.f_bavail * fs.f_frsize);
    api_put_number(b, "diskBytes", (uint64_t)fs.f_blocks * fs.f_frsize);
}

static void put_queue_disk(const struct api *api, struct buf *b)
{
    struct stores_disk_usage usage = stores_disk_usage_get(api->conf.stores);
    api_put_number(b, "queueDiskBytes", usage.used_bytes);
    api_put_number(b, "queueDiskMaxBytes", usage.max_bytes);
    api_put_number(b, "queueDiskBytesPerSec", usage.bytes_per_sec);
}

static void put_store_stats(const struct kv *kv, struct buf *b)
{
    struct kv_stats s;
    kv_stats_get(kv, &s);
    api_put_key(b, "stores");
    buf_put_u8(b, '{');
    api_put_bool(b, "ready", kv_is_ready(kv));
    api_put_number(b, "replicas", s.replica_count);
    api_put_number(b, "leaders", s.leader_count);
    api_put_number(b, "proposals", s.proposal_count);
    api_put_number(b, "entries", s.entry_count);
    api_put_number(b, "applied", s.apply_count);
    api_put_number(b, "forwarded", s.forward_count);
    api_put_number(b, "pending", s.pending_count);
    api_put_number(b, "pendingBytes", s.pending_bytes);
    api_put_number(b, "elections", s.elected_count);
    api_put_number(b, "snapshotsReceived", s.snapshot_in);
    api_put_number(b, "snapshotBytesReceived", s.snapshot_bytes_in);
    api_put_number(b, "snapshotsSent", s.snapshot_out);
    api_put_number(b, "snapshotBytesSent", s.snapshot_bytes_out);
    buf_put_u8(b, '}');
}

static void put_step_description(const struct kv_balancer_entry *s, struct buf *out)
{
    char node[UUID_TEXT];
    uuid_format(&s->node, node);
    if (s->kind == KV_CMD_TRANSFER)
        buf_printf(out, "led by node %.8s", node);
    else if (s->kind == KV_CMD_CONFIG)
        buf_printf(out, "%u members, %u of them vote", s->node_count, s->voter_count);
    else
        buf_printf(out, "%s", s->kind == KV_CMD_SPLIT ? "split" : "merged with the next one");
}

/* The latest steps of the balancers on this node, newest first. */
static void put_balancer_steps(const struct api_conf *c, struct buf *b)
{
    struct kv_balancer_entry step[KV_BALANCER_LOG_MAX];
    uint64_t now = net_loop_time(c->loop) / USEC_MSEC;
    size_t n = kv_balancer_log_read(c->kv, step);
    api_put_key(b, "steps");
    buf_put_u8(b, '[');
    for (size_t i = 0; i < n; i++) {
        const struct kv_balancer_entry *s = &step[i];
        struct buf description = {0};
        char id[API_RANGE_TEXT];
        put_step_description(s, &description);
        api_range_format(&s->id, id);
        api_put_key(b, NULL);
        buf_put_u8(b, '{');
        api_put_number(b, "secondsAgo", now > s->at_ms ? (now - s->at_ms) / 1000 : 0);
        api_put_text(b, "store", str_of(s->store));
        api_put_text(b, "range", str_of(id));
        api_put_text(b, "balancer", str_of(s->balancer));
        api_put_text(b, "step", buf_str(&description));
        api_put_text(b, "why", str_of(s->why));
        if (s->kind == KV_CMD_TRANSFER)
            api_put_uuid(b, "node", &s->node);
        if (s->outcome != OUTCOME_OK)
            api_put_text(b, "failed", str_of(outcome_name(s->outcome)));
        if (s->times > 1)
            api_put_number(b, "times", s->times);
        buf_put_u8(b, '}');
        buf_deinit(&description);
    }
    buf_put_u8(b, ']');
}

/* Writes the lines of a text as a JSON array. */
static void put_lines(struct buf *b, const char *name, struct str text)
{
    struct str line;
    api_put_key(b, name);
    buf_put_u8(b, '[');
    while (text.n && str_next(&text, '\n', &line))
        if (line.n)
            api_put_text(b, NULL, line);
    buf_put_u8(b, ']');
}

/* Writes whether this node is ready, the reasons if it is not, and its configuration warnings. */
static void put_readiness(const struct api_conf *c, struct buf *b)
{
    struct buf why = {0}, warnings = {0};
    c->not_ready(c->arg, &why);
    c->warnings(c->arg, &warnings);
    api_put_bool(b, "ready", why.n == 0);
    put_lines(b, "reasons", buf_str(&why));
    put_lines(b, "warnings", buf_str(&warnings));
    buf_deinit(&why);
    buf_deinit(&warnings);
}

void api_files_tag(const struct api *api, enum auth_kind kind, uint64_t salt,
                   char out[API_FILES_TAG])
{
    const uint64_t key[4] = {salt};
    uint64_t tag[2];
    auth_files_tag(broker_auth_get(api->conf.broker), kind, key, (uint8_t *)tag);
    snprintf(out, API_FILES_TAG, "%016llx%016llx", (unsigned long long)tag[0],
             (unsigned long long)tag[1]);
}

/* Writes salted hashes of the password file and the ACL files, so that another node can compare its
 * own files with them. */
static void put_auth_file_tags(const struct api *api, struct buf *b)
{
    char salt[17], tag[API_FILES_TAG];
    uint64_t number = net_random_u64();
    snprintf(salt, sizeof salt, "%016llx", (unsigned long long)number);
    api_put_text(b, "filesSalt", str_of(salt));
    api_files_tag(api, AUTH_USERS, number, tag);
    api_put_text(b, "passwordFile", str_of(tag));
    api_files_tag(api, AUTH_RULES, number, tag);
    api_put_text(b, "aclFiles", str_of(tag));
}

/* Writes the state of this node, from which /status derives its alarms. */
void api_put_facts(const struct api *api, struct buf *b)
{
    const struct api_conf *c = &api->conf;
    usec_t now = net_clock_now();
    buf_put_u8(b, '{');
    api_put_uuid(b, "id", &c->node);
    api_put_text(b, "version", str_of(c->version));
    api_put_text(b, "durability", str_of(c->durability));
    api_put_number(b, "dataFormat",
                   c->data_format->is_in_use ? API_DATA_FORMAT : API_DATA_FORMAT_OLD);
    put_readiness(c, b);
    api_put_local_addresses(api, b);
    put_auth_file_tags(api, b);
    api_put_number(b, "timeMs", net_clock_wall() / USEC_MSEC);
    api_put_number(b, "pid", (uint64_t)getpid());
    api_put_number(b, "uptimeSeconds",
                   now > api->started_at ? (now - api->started_at) / USEC_SEC : 0);
    api_put_number(b, "clients", broker_connection_count(c->broker));
    api_put_key(b, "cpuSeconds");
    buf_printf(b, "%.2f", (double)net_clock_cpu() / 1e6);
    api_put_number(b, "memoryBytes", memory_used());
    api_put_number(b, "memoryLimitBytes", c->memory_limit);
    api_put_number(b, "queuedBytes", broker_memory_used(c->broker));
    api_put_number(b, "memoryMaxBytes", broker_memory_max(c->broker));
    put_disk(api, b);
    put_queue_disk(api, b);
    if (c->kv) {
        put_store_stats(c->kv, b);
        put_balancer_steps(c, b);
    }
    buf_put_u8(b, '}');
}

void api_serve_facts(struct api *api, const struct api_peer_request *request,
                     struct api_peer_job *job)
{
    struct buf b = {0};
    (void)request;
    api_put_facts(api, &b);
    api_peer_job_end_json(job, &b);
}

/* ---- metrics, health ---- */

static void put_metric(struct buf *b, const char *name, const char *help, const char *type,
                       double v)
{
    buf_printf(b, "# HELP %s %s\n# TYPE %s %s\n%s %.17g\n", name, help, name, type, name, v);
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
    put_metric(b, "bilrost_store_applied_total", "commands applied on this node", "counter",
               (double)s.apply_count);
    put_metric(b, "bilrost_store_pending", "proposals that are not committed yet", "gauge",
               (double)s.pending_count);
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
    buf_printf(b, "# HELP bilrost_cluster_members members by the state that this node sees\n"
                  "# TYPE bilrost_cluster_members gauge\n");
    for (unsigned i = 0; i < countof(state); i++)
        put_labelled(b, "bilrost_cluster_members", "state", state[i], count[i]);
}

static void put_round_trips(const struct cluster_stats *s, struct buf *b)
{
    static const char name[] = "bilrost_gossip_round_trip_seconds";
    uint64_t count = 0;
    buf_printf(b,
               "# HELP %s round trip times of direct probes\n"
               "# TYPE %s histogram\n",
               name, name);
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
    buf_printf(b, "# HELP bilrost_gossip_dropped_total gossip packets ignored, by reason\n"
                  "# TYPE bilrost_gossip_dropped_total counter\n");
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

/* GET /metrics: first gets the age of the oldest queued message, then the stored totals. */
struct metrics_request {
    struct api_request *request;
    size_t tenant_count;
    usec_t queue_age_usec;
};

/* The last step of GET /metrics.  `usage` has the stored totals of each tenant. */
static void reply_metrics(void *arg, const struct stores_tenant_usage *usage)
{
    struct metrics_request *m = arg;
    struct api_request *req = m->request;
    if (!req->api) {
        api_reply_text(req, 503, "");
        mem_free(m);
        return;
    }
    const struct api_conf *c = &req->api->conf;
    struct buf b = {0};
    broker_metrics_format(c->broker, usage, m->tenant_count, &b);
    api_put_condition_metrics(req->api, m->queue_age_usec, &b);
    mem_free(m);
    put_metric(&b, "process_cpu_seconds_total", "processor time used by the process", "counter",
               (double)net_clock_cpu() / 1e6);
    put_metric(&b, "process_resident_memory_bytes", "resident memory of the process", "gauge",
               (double)memory_used());
    struct stores_disk_usage disk = stores_disk_usage_get(c->stores);
    put_metric(&b, "bilrost_queue_disk_bytes", "bytes of the stored queues on this node", "gauge",
               (double)disk.used_bytes);
    put_metric(&b, "bilrost_queue_disk_max_bytes", "disk budget of this node for queues; 0: none",
               "gauge", (double)disk.max_bytes);
    put_metric(&b, "bilrost_connections", "connected clients", "gauge",
               (double)broker_connection_count(c->broker));
    put_http_metrics(req->api, &b);
    if (c->cluster_view) {
        put_member_metrics(c->cluster_view, &b);
        put_gossip_metrics(c->cluster_view, &b);
    }
    if (c->kv)
        put_kv_metrics(c->kv, &b);
    api_reply(req, 200, "text/plain; version=0.0.4", buf_str(&b));
    buf_deinit(&b);
}

/* Notes the age of the oldest queued message, then asks the stores for the totals of all
 * tenants. */
static void queue_age_found(void *arg, const struct broker_top *t)
{
    struct metrics_request *m = arg;
    struct api_request *req = m->request;
    if (!req->api) {
        api_reply_text(req, 503, "");
        mem_free(m);
        return;
    }
    const struct api_conf *c = &req->api->conf;
    m->queue_age_usec = t->age_usec;
    while (broker_tenant_at(c->broker, m->tenant_count))
        m->tenant_count++;
    struct str *name = mem_new((m->tenant_count + 1) * sizeof *name);
    for (size_t i = 0; i < m->tenant_count; i++)
        name[i] = broker_tenant_at(c->broker, i)->name;
    stores_tenant_usage_read(stores_client_get(c->stores, /*loop=*/0), name, m->tenant_count,
                             reply_metrics, m);
    mem_free(name);
}

void api_metrics(struct api_request *req)
{
    struct metrics_request *m = mem_new(sizeof *m);
    m->request = req;
    broker_top_get(req->api->conf.broker, /*count_max=*/0, queue_age_found, m);
}

void api_health(struct api_request *req)
{
    api_reply_text(req, 200, "ok\n"); /* only a running loop can answer */
}

/* True if this node cannot reach all others directly (CLUSTER_FLAG_INDIRECT) while another ready node
 * can.  systemd/keepalived-hook then moves the virtual addresses away. */
static bool should_yield_addresses(const struct cluster_view *v)
{
    const struct cluster_member *m, *self = v ? cluster_member_find(v, cluster_self(v)) : NULL;
    if (!self || !(self->flags & CLUSTER_FLAG_INDIRECT))
        return false;
    for (size_t i = 0; (m = cluster_member_at(v, i)); i++)
        if (m->state == CLUSTER_ST_ALIVE && (m->flags & CLUSTER_FLAG_READY) &&
            !(m->flags & CLUSTER_FLAG_INDIRECT))
            return true;
    return false;
}

void api_ready(struct api_request *req)
{
    struct buf text = {0};
    req->api->conf.not_ready(req->api->conf.arg, &text);
    bool is_ready = text.n == 0;
    if (is_ready)
        buf_put_str(&text, STR("ready\n"));
    if (is_ready && should_yield_addresses(req->api->conf.cluster_view))
        buf_put_str(&text, STR("apart: another node reaches all nodes, and this one does not\n"));
    if (is_ready)
        api_put_unserved_addresses(req->api, &text);
    api_reply(req, is_ready ? 200 : 503, "text/plain", buf_str(&text));
    buf_deinit(&text);
}
