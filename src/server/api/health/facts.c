/* Facts (own state, for /status) and readiness of this node.  SPDX-License-Identifier: Apache-2.0
 *
 * No other node is queried. */
#include <stdio.h>
#include <unistd.h>

#include "alarm/json.h"
#include "api/cluster/cluster_priv.h"
#include "api/health/health_priv.h"
#include "api/peer/peer_priv.h"
#include "broker/broker.h"
#include "cluster/cluster.h"
#include "kv/kv.h"
#include "net/clock.h"
#include "net/loop.h"
#include "net/random.h"
#include "base/version.h"
#include "stores/disk_budget.h"

uint64_t api_memory_used(void)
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

struct api_disk_space api_disk_space_get(const struct api *api)
{
    return api->conf.disk_space ? api->conf.disk_space(api->conf.arg) : (struct api_disk_space){0};
}

static void put_disk(const struct api *api, struct buf *b)
{
    struct api_disk_space space = api_disk_space_get(api);
    if (space.total_bytes == 0)
        return;
    api_put_number(b, "diskFreeBytes", space.free_bytes);
    api_put_number(b, "diskBytes", space.total_bytes);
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
    api_put_object(b, "stores");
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

/* The latest steps of the balancers on this node, newest first. */
static void put_balancer_steps(const struct api_conf *c, struct buf *b)
{
    struct kv_balancer_entry step[KV_BALANCER_LOG_MAX];
    uint64_t now = net_loop_time(c->loop) / USEC_MSEC;
    size_t n = kv_balancer_log_read(c->kv, step);
    api_put_array(b, "steps");
    for (size_t i = 0; i < n; i++) {
        const struct kv_balancer_entry *s = &step[i];
        api_put_object(b, NULL);
        api_put_number(b, "secondsAgo", now > s->at_ms ? (now - s->at_ms) / 1000 : 0);
        api_put_balancer_step(b, s);
        buf_put_u8(b, '}');
    }
    buf_put_u8(b, ']');
}

/* Writes the lines of a text as a JSON array. */
static void put_lines(struct buf *b, const char *name, struct str text)
{
    struct str line;
    api_put_array(b, name);
    while (text.n && str_next(&text, '\n', &line))
        if (line.n)
            api_put_text(b, NULL, line);
    buf_put_u8(b, ']');
}

void api_own_alarms(const struct api *api, struct alarm_list *out)
{
    char id[UUID_TEXT];
    uuid_format(&api->conf.node, id);
    out->node = str_of(id);
    api->conf.alarms(api->conf.arg, out);
    api_stored_state_alarm(api, str_of(id), out);
    out->node = STR("");
    stores_survey_alarms(api->conf.stores, out);
}

/* Scripts read some alarms as lists of lines. */
static void put_alarm_lines(const struct alarm_list *alarms, struct buf *b)
{
    static const struct {
        const char *name;
        enum alarm_form form;
        enum alarm_kind kind; /* with ALARM_FORM_PLAIN */
    } list[] = {
        {"warnings", ALARM_FORM_CONFIG, 0},
        {"storage", ALARM_FORM_STORAGE, 0},
        {"stuckMessages", ALARM_FORM_PLAIN, ALARM_GROUP_MESSAGE_STUCK},
        {"stuckInNamedQueues", ALARM_FORM_PLAIN, ALARM_QUEUE_MESSAGE_STUCK},
        {"fillingQueues", ALARM_FORM_PLAIN, ALARM_QUEUE_FILLING},
        {"fullQueues", ALARM_FORM_PLAIN, ALARM_QUEUE_FULL},
        {"queuesWithoutConnector", ALARM_FORM_PLAIN, ALARM_QUEUE_WITHOUT_CONNECTOR},
    };
    for (size_t k = 0; k < countof(list); k++) {
        api_put_array(b, list[k].name);
        for (size_t i = 0; i < alarms->count; i++) {
            const struct alarm *a = alarms->alarm[i];
            enum alarm_form form = alarm_info(a->kind)->form;
            if (form == list[k].form && (form != ALARM_FORM_PLAIN || a->kind == list[k].kind))
                api_put_text(b, NULL, a->line);
        }
        buf_put_u8(b, ']');
    }
}

static void put_readiness(const struct api_conf *c, struct buf *b)
{
    struct buf why = {0};
    c->not_ready(c->arg, &why);
    api_put_bool(b, "ready", why.n == 0);
    put_lines(b, "reasons", buf_str(&why));
    api_put_bool(b, "outOfService", c->is_out_of_service(c->arg));
    buf_deinit(&why);
}

static void put_alarms(const struct api *api, struct buf *b)
{
    struct alarm_list alarms = {0};
    api_own_alarms(api, &alarms);
    put_alarm_lines(&alarms, b);
    api_put_key(b, "ownAlarms");
    alarm_json_put_list(&alarms, b);
    alarm_list_deinit(&alarms);

    api_put_failing(api, b);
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

void api_token_settings_tag(const struct api *api, enum auth_jwt_use use, char out[API_FILES_TAG])
{
    const struct auth_files *files = broker_auth_get(api->conf.broker);
    const struct auth_jwt *jwt = files ? auth_files_jwt(files, use) : NULL;
    out[0] = 0;
    if (jwt)
        snprintf(out, API_FILES_TAG, "%016llx", (unsigned long long)auth_jwt_settings_hash(jwt));
}

/* Writes hashes of the password file, the ACL files and the settings for tokens, so that another node
 * can compare its own with them. */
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

    api_token_settings_tag(api, AUTH_JWT_CLIENTS, tag);
    api_put_text(b, "clientTokens", str_of(tag));
    api_token_settings_tag(api, AUTH_JWT_OPERATORS, tag);
    api_put_text(b, "operatorTokens", str_of(tag));
}

/* Writes the state of this node, from which /status derives its alarms. */
void api_put_facts(const struct api *api, struct buf *b)
{
    const struct api_conf *c = &api->conf;
    usec_t now = net_clock_now();
    api_put_uuid(b, "id", &c->node);
    api_put_text(b, "version", str_of(c->version));
    api_put_text(b, "commit", str_of(version_commit));
    api_put_text(b, "durability", str_of(c->durability));
    api_put_number(b, "dataFormat", c->data_format->in_use);
    if (api_is_format_held(api))
        api_put_waiting_features(api, "heldFeatures", b);
    if (c->is_arbiter)
        api_put_bool(b, "arbiter", true);
    put_readiness(c, b);
    put_alarms(api, b);
    api_put_local_addresses(api, b);
    put_auth_file_tags(api, b);
    api_put_number(b, "timeMs", net_clock_wall() / USEC_MSEC);
    api_put_number(b, "pid", (uint64_t)getpid());
    api_put_number(b, "uptimeSeconds",
                   now > api->started_at ? (now - api->started_at) / USEC_SEC : 0);
    api_put_number(b, "clients", broker_connection_count(c->broker));
    api_put_key(b, "cpuSeconds");
    buf_printf(b, "%.2f", (double)net_clock_cpu() / 1e6);
    api_put_number(b, "memoryBytes", api_memory_used());
    api_put_number(b, "memoryLimitBytes", c->memory_limit);
    api_put_number(b, "queuedBytes", broker_memory_used(c->broker));
    api_put_number(b, "memoryMaxBytes", broker_memory_max(c->broker));
    api_put_memory_users(api, b);
    put_disk(api, b);
    put_queue_disk(api, b);
    api_put_scrub(api, /*should_begin=*/false, b);
    if (c->kv) {
        put_store_stats(c->kv, b);
        put_balancer_steps(c, b);
    }
}

void api_serve_facts(struct api *api, const struct api_peer_request *request,
                     struct api_peer_job *job)
{
    struct buf b = {0};
    (void)request;
    buf_put_u8(&b, '{');
    api_put_facts(api, &b);
    buf_put_u8(&b, '}');
    api_peer_job_end_json(job, &b);
}

/* ---- health ---- */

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
            !(m->flags & (CLUSTER_FLAG_INDIRECT | CLUSTER_FLAGS_SLOW)))
            return true;
    return false;
}

/* HAProxy ends the connections of a node that fails its check. One that drains must keep them: it moves its
 * clients at a pace, and without their wills. */
static int unready_status(const struct api_request *req)
{
    /* The route declares no parameter, as it must accept whatever else a monitor adds to its URL. */
    struct str rest = http_query(req->http), word;
    bool wants_404 = false;
    while (rest.n > 0 && str_next(&rest, '&', &word))
        wants_404 |= str_eq(word, STR("draining_is_404=true"));
    return wants_404 && req->api->conf.is_draining(req->api->conf.arg) ? 404 : 503;
}

void api_ready(struct api_request *req)
{
    struct buf text = {0};
    req->api->conf.not_ready(req->api->conf.arg, &text);
    bool is_ready = text.n == 0;
    if (is_ready)
        buf_put_str(&text, STR("ready\n"));
    if (is_ready && req->api->conf.is_arbiter)
        buf_put_str(&text, STR("arbiter: this node takes no clients\n"));
    if (is_ready && should_yield_addresses(req->api->conf.cluster_view))
        buf_put_str(&text, STR("apart: another node reaches all nodes, and this one does not\n"));
    if (is_ready)
        api_put_unserved_addresses(req->api, &text);
    api_reply(req, is_ready ? 200 : unready_status(req), "text/plain", buf_str(&text));
    buf_deinit(&text);
}
