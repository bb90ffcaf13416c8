/* Creates the broker of one node from its parts.
 *
 * 1. Tenants are added while the node runs, but never freed before the broker.
 * 2. Settings, access rules and drains go to each loop in a message. Each loop then owns its copy.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/broker.h"

#include <errno.h>

#include "auth/throttle.h"
#include "base/err.h"
#include "base/mem.h"
#include "broker/absence_priv.h"
#include "broker/arrivals.h"
#include "broker/clients_priv.h"
#include "broker/dispatch_priv.h"
#include "broker/drain_priv.h"
#include "broker/durability_priv.h"
#include "broker/failure_priv.h"
#include "broker/forward_priv.h"
#include "broker/held_publish_priv.h"
#include "broker/inbox_reader_priv.h"
#include "broker/isolation_priv.h"
#include "broker/limit_priv.h"
#include "broker/login_sync_priv.h"
#include "broker/lookup_priv.h"
#include "broker/loss_priv.h"
#include "broker/member_priv.h"
#include "broker/order_priv.h"
#include "broker/output_priv.h"
#include "broker/peer_priv.h"
#include "broker/pending_priv.h"
#include "broker/publish_priv.h"
#include "broker/restore_priv.h"
#include "broker/settings_update_priv.h"
#include "broker/slow_priv.h"
#include "broker/sys_priv.h"
#include "broker/top_priv.h"
#include "broker/trace_priv.h"
#include "broker/visit_priv.h"
#include "dist/index.h"
#include "stores/contents.h"

#define CLIENT_ID_MAX 65000 /* bytes; with the name of its tenant it is a key of the stores */
#define OUT_BYTES_MAX ((size_t)1 << 20) /* may wait for one client before deliveries to it stop */
/* room for one packet and the rest of the input of a turn */
#define KEEP_BYTES_MAX ((size_t)1 << 20)
#define CONNECT_USEC_MAX (20 * USEC_SEC)      /* time until CONNECT must have arrived */
#define CONNECT_LEN_MAX ((uint32_t)512 << 10) /* room for a CONNECT with a will and a password */
#define QUEUE_BYTES_MAX ((uint32_t)16 << 20)  /* messages queued for one clean session */

/* A message to one loop with new settings or access rules. */
struct update {
    struct net_message message;
    struct broker *broker;
    struct broker_tenant *tenant;
    struct broker_settings *settings;
    struct auth_files *files;
};

/* ---- callbacks of the stores ---- */

static void host_deliver(void *arg, unsigned loop, uint64_t conn_id,
                         const struct stores_delivery *d, size_t count)
{
    struct broker *b = arg;
    struct broker_conn *c = broker_conn_find(&b->loop[loop], conn_id);
    if (c)
        broker_inbox_reader_deliver(c, d, count);
}

static void host_backlog(void *arg, unsigned loop, uint64_t conn_id, uint64_t next_seq)
{
    struct broker *b = arg;
    struct broker_conn *c = broker_conn_find(&b->loop[loop], conn_id);
    if (c)
        broker_inbox_reader_backlog(c, next_seq);
}

/* The client has closed this connection before it opened the next one. Its last packets are read in
 * this turn. A DISCONNECT among them discards the will, which a takeover would publish. */
static bool is_closing_by_client(const struct broker_conn *c)
{
    return c->stream && !c->is_slowed && !c->is_waiting && net_stream_is_closed_by_peer(c->stream);
}

/* Callback of the stores: the session of this connection must end. */
static void host_disconnect(void *arg, unsigned loop, uint64_t conn_id,
                            enum directory_disconnect why)
{
    struct broker *b = arg;
    struct broker_conn *c = broker_conn_find(&b->loop[loop], conn_id);
    if (!c)
        return;
    switch (why) {
    case DIRECTORY_DISCONNECT_TAKEOVER:
        if (is_closing_by_client(c))
            return;
        broker_conn_kick(c, SESSION_END_KICKED, CODEC_MQTT_RC_SESSION_TAKEN_OVER);
        break;
    case DIRECTORY_DISCONNECT_KILL:
        broker_conn_kick(c, SESSION_END_KICKED, CODEC_MQTT_RC_ADMINISTRATIVE_ACTION);
        break;
    case DIRECTORY_DISCONNECT_REPLACED:
    case DIRECTORY_DISCONNECT_GONE:
        if (why == DIRECTORY_DISCONNECT_REPLACED && c->is_open)
            session_release_all(c->session, broker_output_prepare(c));
        broker_conn_kick(c, SESSION_END_INBOX_TRANSIENT_ERROR,
                         CODEC_MQTT_RC_IMPLEMENTATION_SPECIFIC_ERROR);
        break;
    }
}

static bool host_is_closed_by_client(void *arg, unsigned loop, uint64_t conn_id)
{
    struct broker *b = arg;
    const struct broker_conn *c = broker_conn_find(&b->loop[loop], conn_id);
    return !c || !c->stream || net_stream_is_closed_by_peer(c->stream);
}

static void on_accounts_changed(struct net_loop *here, struct net_message *message)
{
    struct broker_loop *l = container_of(message, struct broker_loop, accounts_message);
    (void)here;
    atomic_store_explicit(&l->is_accounts_message_sent, false, memory_order_release);
    broker_settings_update_begin(l);
}

/* Callback of the stores: notifies each loop, with at most one message on its way to it. */
static void host_accounts_changed(void *arg)
{
    struct broker *b = arg;
    for (unsigned i = 0; i < b->loop_count; i++)
        if (!atomic_exchange_explicit(&b->loop[i].is_accounts_message_sent, true,
                                      memory_order_acq_rel))
            net_loop_post(NULL, b->loop[i].net, &b->loop[i].accounts_message, on_accounts_changed);
}

/* Callback of the stores: a queue has dropped messages. */
static void host_dropped(void *arg, unsigned loop, const struct stores_dropped *d)
{
    static const enum broker_loss_cause cause[STORES_DROP_CAUSE_COUNT] = {
        [STORES_DROP_LIMIT] = BROKER_LOSS_QUEUE_LIMIT,
        [STORES_DROP_DISK] = BROKER_LOSS_DISK_BUDGET,
        [STORES_DROP_EXPIRED] = BROKER_LOSS_SESSION_EXPIRED,
        [STORES_DROP_CLEAN_START] = BROKER_LOSS_CLEAN_START,
        [STORES_DROP_ENDED] = BROKER_LOSS_SESSION_ENDED,
        [STORES_DROP_DELETED] = BROKER_LOSS_DELETED,
        [STORES_DROP_PURGED] = BROKER_LOSS_PURGED,
        [STORES_DROP_GROUP_ENDED] = BROKER_LOSS_GROUP_ENDED,
    };
    struct broker *b = arg;
    /* The node of the publisher counts the messages that a full queue does not take. */
    bool was_queued = d->cause != STORES_DROP_LIMIT && d->cause != STORES_DROP_DISK;
    struct broker_tenant *t = was_queued ? broker_tenant_find(b, d->tenant) : NULL;
    if (t)
        telemetry_metric_add(broker_loop_metrics(&b->loop[loop], t), METRIC_DROP_QUEUED, d->count);
    broker_loss_record(&b->loop[loop], &(struct broker_loss){.tenant = d->tenant,
                                                             .client = d->client,
                                                             .user = d->user,
                                                             .count = d->count,
                                                             .cause = cause[d->cause],
                                                             .is_connected = d->is_connected,
                                                             .is_qos0 = d->is_qos0});
}

/* A will that is being published. */
struct will {
    struct broker_loop *loop;
    struct telemetry_event_client from; /* the connection that left it; owned except the tenant */
    uint64_t id;
    bool is_obsolete; /* another node has published it, or will do so */
};

/* Tells whether this node must still publish a will that had to wait. If another node became the
 * leader in the meantime, that node publishes the will and lets the client reconnect. Our copy
 * would then follow newer messages of the client. */
static bool will_is_needed(void *arg)
{
    struct will *w = arg;
    w->is_obsolete = !stores_will_is_due(w->loop->stores, w->from.tenant, w->from.client_id, w->id);
    return !w->is_obsolete;
}

/* Callback when a will has been published. The store publishes it again unless this is reported. A
 * will that exceeds a limit would exceed it again, and its client would wait for it. */
static void will_done(void *arg, uint8_t reason)
{
    struct will *w = arg;
    const struct telemetry_event_client *from = &w->from;
    bool is_published = reason < 0x80;
    bool was_sent = is_published && !w->is_obsolete;
    /* Only the leader tells the store, as the client must wait for the copy of a new leader. */
    bool is_still_due = !w->is_obsolete && will_is_needed(w);
    if (was_sent || is_still_due)
        broker_loop_report(w->loop, is_published ? EVENT_WILL_DISTED : EVENT_WILL_DIST_ERROR, from,
                           is_published ? "" : codec_mqtt_reason_text(reason));
    if (is_still_due && (is_published || reason == CODEC_MQTT_RC_QUOTA_EXCEEDED))
        stores_will_done(w->loop->stores, from->tenant, from->client_id, w->id);
    const char *owned[] = {from->user.p, from->client_id.p, from->address.p, from->topic.p};
    for (size_t i = 0; i < countof(owned); i++)
        mem_free((void *)(uintptr_t)owned[i]);
    mem_free(w);
}

/* Callback of the stores: a will must be published. */
static void host_will(void *arg, unsigned loop, const struct stores_will *will)
{
    struct broker *b = arg;
    struct broker_tenant *tenant = broker_tenant_find(b, will->tenant);
    if (!tenant)
        return;
    struct will *w = mem_new(sizeof(*w));
    w->loop = &b->loop[loop];
    w->id = will->id;
    w->from =
        (struct telemetry_event_client){tenant->name, str_dup(will->user), str_dup(will->client),
                                        str_dup(will->address), str_dup(will->msg->topic)};
    struct broker_publish_done done = {will_done, w, &w->from, will_is_needed};
    broker_publish_message(w->loop, tenant, will->msg, &done);
}

const struct stores_host *broker_stores_host(struct broker *b)
{
    return b->host;
}

/* ---- loops ---- */

static void loop_turn_end(void *arg)
{
    struct broker_loop *l = arg;
    broker_dispatch_turn_end(l);
    broker_loop_link_flush(l);
    broker_forward_flush(l);
    broker_lookup_flush(l);
}

static void loop_init(struct broker *b, unsigned i)
{
    struct broker_loop *l = &b->loop[i];
    l->broker = b;
    l->net = b->conf.loop[i];
    l->index = i;
    l->auth_files = b->conf.auth_files ? auth_files_ref(b->conf.auth_files) : NULL;
    broker_dispatch_init(l);
    list_init(&l->senders);
    broker_forward_init(l);
    broker_order_init(l);
    broker_member_init(l);
    broker_pending_init(l);
    net_defer_init(&l->turn_end, loop_turn_end, l);
    broker_slow_init(l);
    broker_held_publish_init(l);
    broker_absence_init(l);
    broker_output_init(l);
    net_timer_init(&l->drain.timer, broker_drain_tick, l);
    net_timer_init(&l->settings_update.timer, broker_settings_update_tick, l);
    list_init(&l->restore);
    list_init(&l->traces);
    broker_targets_init(l);
    broker_top_init(l);
    broker_loss_init(l);
    broker_loop_link_init(l);
}

static void loop_deinit(struct broker_loop *l)
{
    auth_http_cache_deinit(&l->http_cache);
    broker_slow_deinit(l);
    broker_member_deinit(l);
    broker_dispatch_deinit(l);
    broker_held_publish_deinit(l);
    broker_restore_drop(l);
    broker_trace_deinit(l);
    broker_failures_deinit(l);
    broker_top_deinit(l);
    broker_isolation_stop(l);
    broker_absence_deinit(l);
    net_timer_del(l->net, &l->settings_update.timer);
    broker_output_deinit(l);
    net_defer_del(&l->turn_end);
    broker_targets_deinit(l);
    broker_loop_link_deinit(l);
    broker_forward_deinit(l);
    broker_order_deinit(l);
    broker_pending_deinit(l);
    broker_peer_deinit(l);
    broker_loss_deinit(l);
    map_deinit(&l->tenants);
    map_deinit(&l->route_changes);
    codec_mqtt_images_deinit(&l->images);
    buf_deinit(&l->scratch);
    mem_free(l->delivered_exchanges);
    auth_files_unref(l->auth_files);
}

struct broker *broker_new(const struct broker_conf *conf)
{
    must(conf->loop_count >= 1);
    must(conf->loop_count <= BROKER_LOOP_MAX);
    struct broker *b = mem_new(sizeof(*b));
    b->conf = *conf;
    b->conf.loop = mem_dup(conf->loop, conf->loop_count * sizeof(*conf->loop));
    b->loop_count = conf->loop_count;
    b->seed = conf->seed;
    b->events.log = conf->log;
    b->events.listener =
        auth_plugins_have_event_hook(conf->plugins) ? auth_plugins_send_event : NULL;
    b->events.listener_arg = conf->plugins;
    list_init(&b->visits);
    list_init(&b->drains);
    list_init(&b->operator_subscribes);
    b->throttle = auth_throttle_new(conf->seed);
    b->arrivals = broker_arrivals_new(conf->seed);
    b->login_cache = auth_login_cache_new();
    budget_init(&b->memory, NULL, UINT64_MAX);
    b->host = mem_new(sizeof(*b->host));
    *b->host = (struct stores_host){b,
                                    host_deliver,
                                    host_backlog,
                                    host_disconnect,
                                    host_will,
                                    broker_restore_on_route_lost,
                                    host_is_closed_by_client,
                                    host_accounts_changed,
                                    host_dropped,
                                    broker_member_on_leased,
                                    broker_member_on_verify,
                                    .memory = &b->memory,
                                    .release_output = broker_output_release};
    b->loop = mem_new(b->loop_count * sizeof(*b->loop));
    for (unsigned i = 0; i < b->loop_count; i++)
        loop_init(b, i);
    return b;
}

void broker_start(struct broker *b, struct stores *s)
{
    b->stores = s;
    for (unsigned i = 0; i < b->loop_count; i++) {
        b->loop[i].stores = stores_client_get(s, i);
        b->loop[i].routes = stores_index(s);
        broker_peer_init(&b->loop[i]);
        broker_isolation_start(&b->loop[i]);
        broker_absence_start(&b->loop[i]);
    }
    broker_login_sync_start(b);
    if (!broker_tenant_find(b, STR("default"))) {
        struct session_settings value;
        session_settings_init(&value);
        struct broker_settings *set = broker_settings_new(&value);
        broker_tenant_set(b, STR("default"), set, NULL);
        broker_settings_unref(set);
    }
    if (b->conf.sys_interval_usec) {
        const char *name = b->conf.sys_interval_tenant;
        struct broker_tenant *t = broker_tenant_find(b, name ? str_of(name) : STR("default"));
        if (t)
            b->sys = broker_sys_new(b, t, b->conf.sys_interval_usec);
    }
}

struct broker *broker_free(struct broker *b)
{
    if (!b)
        return NULL;
    b->is_stopping = true;
    broker_drain_free(b);
    b->sys = broker_sys_free(b->sys);
    broker_clients_stop(b);
    broker_visit_stop(b);
    broker_login_sync_stop(b);
    for (size_t i = 0; i < b->listener_count; i++)
        net_listener_free(b->listener[i]->net);
    for (unsigned i = 0; i < b->loop_count; i++)
        loop_deinit(&b->loop[i]);
    for (size_t i = 0; i < b->listener_count; i++) {
        broker_settings_unref(b->listener[i]->settings);
        mem_free(b->listener[i]->name);
        mem_free(b->listener[i]);
    }
    for (size_t i = 0; i < b->tenant_count; i++)
        broker_tenant_free(b->tenant[i]);
    auth_throttle_free(b->throttle);
    broker_arrivals_free(b->arrivals);
    auth_login_cache_free(b->login_cache);
    mem_free(b->listener);
    mem_free(b->loop);
    mem_free((void *)(uintptr_t)b->conf.loop);
    mem_free(b->host);
    return mem_free(b);
}

/* ---- settings and access rules for all loops ---- */

static void on_update(struct net_loop *here, struct net_message *message)
{
    struct update *update = container_of(message, struct update, message);
    struct broker_loop *l = &update->broker->loop[net_loop_index(here)];
    if (update->settings) {
        broker_tenant_settings_set(update->tenant, l->index, update->settings);
        map_clear(&l->tenants);
        broker_settings_update_begin(l);
    }
    broker_settings_unref(update->settings);
    if (update->files) {
        auth_files_unref(l->auth_files);
        l->auth_files = update->files;
        l->member_version++; /* targets depend on the access rules */
        l->acl_version++;
        broker_settings_update_begin(l);
    }
    mem_free(update);
}

static void update_send(struct broker *b, unsigned to, struct broker_tenant *t,
                        struct broker_settings *s, struct auth_files *files)
{
    struct update *update = mem_new(sizeof(*update));
    *update = (struct update){.broker = b, .tenant = t};
    update->settings = s ? broker_settings_ref(s) : NULL;
    update->files = files ? auth_files_ref(files) : NULL;
    net_loop_post(NULL, b->loop[to].net, &update->message, on_update);
}

void broker_auth_set(struct broker *b, struct auth_files *files)
{
    for (unsigned i = 0; i < b->loop_count; i++)
        update_send(b, i, NULL, NULL, files);
}

const struct auth_files *broker_auth_get(const struct broker *b)
{
    return b->loop[0].auth_files;
}

struct broker_tenant *broker_tenant_at(struct broker *b, size_t i)
{
    return i < atomic_load_explicit(&b->tenant_count, memory_order_acquire) ? b->tenant[i] : NULL;
}

struct broker_tenant *broker_tenant_find(struct broker *b, struct str name)
{
    struct broker_tenant *t;
    for (size_t i = 0; (t = broker_tenant_at(b, i)) != NULL; i++)
        if (str_eq(t->name, name))
            return t;
    return NULL;
}

void broker_tenant_set(struct broker *b, struct str name, struct broker_settings *settings,
                       const struct broker_tenant_limits *limits)
{
    struct broker_tenant *t = broker_tenant_find(b, name);
    if (t) {
        for (unsigned i = 0; i < b->loop_count; i++)
            update_send(b, i, t, settings, NULL);
    } else {
        size_t n = b->tenant_count;
        must(n < countof(b->tenant));
        t = broker_tenant_new(name, (uint32_t)n, settings, b->loop_count, &b->memory);
        b->tenant[n] = t;
        atomic_store_explicit(&b->tenant_count, n + 1, memory_order_release);
    }
    int level = (int)broker_durability_of(b, &settings->value);
    if (atomic_exchange_explicit(&t->durability, level, memory_order_relaxed) != level ||
        !b->stores)
        broker_durability_log(b, name, &settings->value);
    if (!limits)
        return;
    t->limits = *limits;
    atomic_store_explicit(&t->memory.limit, limits->memory_max ? limits->memory_max : UINT64_MAX,
                          memory_order_relaxed);
}

/* ---- listeners ---- */

int broker_listen(struct broker *b, const struct broker_listen_conf *conf,
                  char out_error[NET_LISTENER_ERROR_MAX])
{
    struct broker_listener *listener = mem_new(sizeof(*listener));
    listener->broker = b;
    listener->tenant = broker_tenant_find(b, conf->tenant ? str_of(conf->tenant) : STR("default"));
    must(listener->tenant);
    listener->auth = conf->auth;
    listener->in_max = conf->in_max;
    listener->name = mem_dup(conf->name, strlen(conf->name) + 1);
    listener->settings = broker_settings_ref(listener->tenant->loop[0].settings);
    listener->session_conf = (struct session_conf){
        .settings = &listener->settings->value,
        .budget = &b->memory, /* until the client joins its tenant (limit.c) */
        .connect_timeout_usec = conf->connect_usec_max ? conf->connect_usec_max : CONNECT_USEC_MAX,
        .connect_len_max = CONNECT_LEN_MAX,
        .queue_bytes_max = QUEUE_BYTES_MAX,
        .mqtt3_client_id_len_max = CLIENT_ID_MAX,
        .mqtt5_client_id_len_max = CLIENT_ID_MAX,
    };
    struct net_listener_conf net = conf->net;
    net.loop = b->conf.loop;
    net.loop_count = b->loop_count;
    net.accepted = broker_dispatch_accept;
    net.refused = broker_dispatch_refused;
    net.arg = listener;
    net.log = b->conf.log;
    listener->out_bytes_max = conf->out_bytes_max ? conf->out_bytes_max : OUT_BYTES_MAX;
    net.limits.out_high_bytes = listener->out_bytes_max;
    net.limits.budget = &b->memory;
    listener->connection_max = net.connection_count_max;
    if (listener->connection_max > 0) /* clients above the limit still get a CONNACK */
        net.connection_count_max += (size_t)BROKER_LIMIT_REFUSED_MAX * b->loop_count;
    if (net.limits.unused_bytes_max == 0)
        net.limits.unused_bytes_max = KEEP_BYTES_MAX + SESSION_PAYLOAD_MAX;
    b->listener = mem_grow(b->listener, &b->listener_cap, b->listener_count + 1, sizeof(listener));
    int r = net_listener_new(b->loop[0].net, &net, out_error, &listener->net);
    if (r) {
        broker_settings_unref(listener->settings);
        mem_free(listener->name);
        mem_free(listener);
        return err_trace(r);
    }
    b->listener[b->listener_count++] = listener;
    broker_redirect_advertise(b, listener);
    return 0;
}

size_t broker_listen_count(const struct broker *b)
{
    return b->listener_count;
}

void broker_listen_begin(struct broker *b)
{
    for (size_t i = 0; i < b->listener_count; i++)
        net_listener_begin(b->listener[i]->net);
}

void broker_listen_stop(struct broker *b, size_t i)
{
    must(i < b->listener_count);
    struct broker_listener *listener = b->listener[i];
    net_listener_stop(listener->net);
    listener->is_stopped = true;
    broker_redirect_withdraw(b, listener);
}

const struct net_address *broker_listen_address(const struct broker *b, size_t i)
{
    return i < b->listener_count ? net_listener_address(b->listener[i]->net) : NULL;
}

/* ---- requests of other directories ---- */

bool broker_publish_for_tenant(struct broker *b, unsigned here, struct str tenant,
                               const struct codec_msg *msg, void (*done)(void *arg, uint8_t reason),
                               void *arg)
{
    struct broker_tenant *t = broker_tenant_find(b, tenant);
    struct broker_publish_done end = {.fn = done, .arg = arg};
    if (t)
        broker_publish_message(&b->loop[here], t, msg, &end);
    return t != NULL;
}

const struct telemetry_events *broker_events(const struct broker *b)
{
    return &b->events;
}

uint64_t broker_connection_count(const struct broker *b)
{
    return atomic_load_explicit(&b->connection_count, memory_order_relaxed);
}

void broker_limits_set(struct broker *b, uint64_t memory_max, uint64_t connection_max)
{
    atomic_store(&b->memory.limit, memory_max ? memory_max : UINT64_MAX);
    atomic_store(&b->connection_max, connection_max);
}

uint64_t broker_memory_max(const struct broker *b)
{
    uint64_t max = atomic_load(&b->memory.limit);
    return max == UINT64_MAX ? 0 : max;
}

uint64_t broker_memory_used(const struct broker *b)
{
    return budget_used(&b->memory);
}

void broker_metrics_sum(const struct broker *b, struct telemetry_metrics *out)
{
    size_t n = atomic_load_explicit(&b->tenant_count, memory_order_acquire);
    *out = (struct telemetry_metrics){0};
    for (size_t i = 0; i < n; i++)
        for (unsigned j = 0; j < b->loop_count; j++)
            telemetry_metrics_add(out, &b->tenant[i]->loop[j].metrics);
}

static void store_gauges_add(struct telemetry_metrics *m, const struct stores_tenant_usage *h)
{
    telemetry_metric_add(m, METRIC_ROUTE_NUM, h->routes);
    telemetry_metric_add(m, METRIC_PSESSION_NUM, h->sessions);
    telemetry_metric_add(m, METRIC_PSESSION_QUEUED, h->session_messages);
    telemetry_metric_add(m, METRIC_PSESSION_SPACE, h->session_bytes);
    telemetry_metric_add(m, METRIC_RETAINED_NUM, h->retained);
    telemetry_metric_add(m, METRIC_RETAIN_SPACE, h->retained_bytes);
}

void broker_metrics_format(struct broker *b, const struct stores_tenant_usage *usage, size_t count,
                           struct buf *out)
{
    size_t n = atomic_load_explicit(&b->tenant_count, memory_order_acquire);
    struct telemetry_metrics *sum = mem_new((n + 1) * sizeof(*sum));
    struct str *name = mem_new((n + 1) * sizeof(*name));
    for (size_t i = 0; i < n; i++) {
        name[i] = b->tenant[i]->name;
        for (unsigned j = 0; j < b->loop_count; j++)
            telemetry_metrics_add(&sum[i], &b->tenant[i]->loop[j].metrics);
        telemetry_metric_add(
            &sum[i], METRIC_DURABILITY,
            (uint64_t)atomic_load_explicit(&b->tenant[i]->durability, memory_order_relaxed));
        telemetry_metric_add(&sum[i], METRIC_SESSION_MEM, budget_used(&b->tenant[i]->memory));
        if (i < count)
            store_gauges_add(&sum[i], &usage[i]);
    }
    for (int id = 0; id < TELEMETRY_METRIC_COUNT; id++)
        telemetry_metric_format((enum telemetry_metric_id)id, name, sum, n, out);
    buf_put_str(out, STR("# HELP mqtt_event_count_total events by name\n"
                         "# TYPE mqtt_event_count_total counter\n"));
    for (int id = 0; id < TELEMETRY_EVENT_COUNT; id++)
        buf_printf(
            out, "mqtt_event_count_total{event=\"%s\"} %llu\n",
            telemetry_event_name((enum telemetry_event_id)id),
            (unsigned long long)atomic_load_explicit(&b->events.count[id], memory_order_relaxed));
    broker_loss_metrics_format(b, out);
    mem_free(name);
    mem_free(sum);
}
