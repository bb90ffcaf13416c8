/* Creates the broker of one node from its parts.
 *
 * Tenants are added while the node runs, but never freed before the broker.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/broker.h"

#include "base/capacity.h"
#include "auth/throttle.h"
#include "base/err.h"
#include "base/mem.h"
#include "broker/admin/clients_priv.h"
#include "broker/admin/sys_priv.h"
#include "broker/admit/join_priv.h"
#include "broker/admit/user_conns_priv.h"
#include "broker/admit/limit_priv.h"
#include "broker/admit/login_sync_priv.h"
#include "broker/admit/rehash_priv.h"
#include "broker/admit/shortage_priv.h"
#include "broker/client/connect_priv.h"
#include "broker/client/dispatch_priv.h"
#include "broker/client/drain_priv.h"
#include "broker/client/input_priv.h"
#include "broker/client/subscribe_priv.h"
#include "broker/client/intake_priv.h"
#include "broker/client/lost_route_priv.h"
#include "broker/client/move_pace_priv.h"
#include "broker/client/move_priv.h"
#include "broker/client/refusal_priv.h"
#include "broker/client/settings_update_priv.h"
#include "broker/client/sick_priv.h"
#include "broker/client/takeover_priv.h"
#include "broker/core/slow_priv.h"
#include "broker/core/visit_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/member_priv.h"
#include "broker/deliver/output_priv.h"
#include "broker/deliver/shed_priv.h"
#include "broker/deliver/undelivered_priv.h"
#include "broker/peer/arrivals_priv.h"
#include "broker/peer/contact_priv.h"
#include "broker/peer/forward_priv.h"
#include "broker/peer/peer_priv.h"
#include "broker/peer/reach_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/exchange_priv.h"
#include "broker/publish/queue_priv.h"
#include "broker/publish/room_priv.h"
#include "broker/publish/publish_priv.h"
#include "broker/publish/sender_priv.h"
#include "broker/report/rates_priv.h"
#include "broker/publish/unsent_priv.h"
#include "broker/report/failing_priv.h"
#include "broker/report/failure_priv.h"
#include "broker/report/loss_priv.h"
#include "broker/report/trace_priv.h"
#include "broker/route/demand_priv.h"
#include "broker/route/lookup_priv.h"
#include "broker/route/pending_priv.h"
#include "broker/route/wide_priv.h"

#define CLIENT_ID_MAX 65000 /* bytes; with the name of its tenant it is a key of the stores */
/* May wait for one client before deliveries to it stop. */
#define OUT_BYTES_MAX capacity("output of a client", 1 << 20, 2048)
/* room for one packet and the rest of the input of a turn */
#define KEEP_BYTES_MAX ((size_t)1 << 20)
#define CONNECT_USEC_MAX (60 * USEC_SEC)      /* time until CONNECT must have arrived */
#define CONNECT_LEN_MAX ((uint32_t)512 << 10) /* room for a CONNECT with a will and a password */
#define QUEUE_BYTES_MAX ((uint32_t)16 << 20)  /* messages queued for one clean session */

/* ---- callbacks of the stores ---- */

static void host_deliver(void *arg, unsigned loop, uint64_t conn_id,
                         const struct stores_delivery *d, size_t count)
{
    struct broker *b = arg;
    struct broker_conn *c = broker_conn_find(&b->loop[loop], conn_id);
    if (c)
        broker_inbox_reader_deliver(c, d, count);
    else
        broker_undelivered_keep_pushed(&b->loop[loop], conn_id, d, count);
}

static void host_backlog(void *arg, unsigned loop, uint64_t conn_id, uint64_t next_seq,
                         uint64_t qos0_next_seq)
{
    struct broker *b = arg;
    struct broker_conn *c = broker_conn_find(&b->loop[loop], conn_id);
    if (c)
        broker_inbox_reader_backlog(c, next_seq, qos0_next_seq);
}

/* Callback of the stores: the session of this connection must end. */
static void host_disconnect(void *arg, unsigned loop, uint64_t conn_id,
                            enum directory_disconnect why)
{
    struct broker *b = arg;
    struct broker_conn *c = broker_conn_find(&b->loop[loop], conn_id);
    if (!c) {
        broker_connect_hurry_detach(&b->loop[loop], conn_id);
        return;
    }

    switch (why) {
    case DIRECTORY_DISCONNECT_TAKEOVER:
        broker_takeover_begin(c);
        break;
    case DIRECTORY_DISCONNECT_KILL:
        /* A refusal would tell the client that it has left no will, but the attach may have stored it. */
        if (c->state == BROKER_CONN_ATTACHING)
            broker_conn_kick(c, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
        else
            broker_conn_kick(c, SESSION_END_KICKED, CODEC_MQTT_RC_ADMINISTRATIVE_ACTION);
        break;
    case DIRECTORY_DISCONNECT_REPLACED:
    case DIRECTORY_DISCONNECT_GONE:
        if (why == DIRECTORY_DISCONNECT_REPLACED && c->is_open)
            session_release_all(c->session, broker_output_prepare(c));
        broker_conn_kick_for_store(c);
        break;
    }
}

static bool host_is_closed_by_client(void *arg, unsigned loop, uint64_t conn_id)
{
    struct broker *b = arg;
    const struct broker_conn *c = broker_conn_find(&b->loop[loop], conn_id);
    return !c || !c->stream || net_stream_is_closed_by_peer(c->stream);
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
        [STORES_DROP_MESSAGE_EXPIRED] = BROKER_LOSS_MESSAGE_EXPIRED,
        [STORES_DROP_DENIED] = BROKER_LOSS_NOT_AUTHORIZED,
    };
    struct broker *b = arg;
    /* The node of the publisher counts the messages that a full queue does not take. */
    bool was_queued = d->cause != STORES_DROP_LIMIT && d->cause != STORES_DROP_DISK;
    struct broker_tenant *t = was_queued ? broker_tenant_find(b, d->tenant) : NULL;
    if (t)
        broker_count(&b->loop[loop], t,
                     d->cause == STORES_DROP_MESSAGE_EXPIRED ? METRIC_DROP_EXPIRED
                                                             : METRIC_DROP_QUEUED,
                     d->count);
    broker_loss_record(&b->loop[loop], &(struct broker_loss){.tenant = d->tenant,
                                                             .client = d->client,
                                                             .user = d->user,
                                                             .count = d->count,
                                                             .cause = cause[d->cause],
                                                             .is_connected = d->is_connected,
                                                             .is_qos0 = d->is_qos0});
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
    broker_input_init(l);
    broker_subscribe_init(l);
    broker_peer_init(l);
    broker_forward_init(l);
    broker_exchange_init(l);
    broker_unsent_init(l);
    broker_member_init(l);
    broker_pending_init(l);
    broker_wide_init(l);
    net_defer_init(&l->turn_end, loop_turn_end, l);
    net_defer_init(&l->tick, broker_takeover_on_tick, l);
    broker_slow_init(l);
    broker_admission_init(l);
    broker_sender_init(l);
    broker_will_init(l);
    broker_rehash_init(l);
    broker_queue_init(l);
    broker_contact_init(l);
    broker_shed_init(l);
    broker_drain_init(l);
    broker_move_init(l);
    broker_settings_update_init(l);
    broker_lost_route_init(l);
    broker_trace_init(l);
    broker_targets_init(l);
    broker_rates_init(l);
    broker_loss_init(l);
    broker_failing_init(l);
    broker_deliver_init(l);
    broker_loop_link_init(l, broker_contact_receive_from_loop);
}

/* The end of a subscription reaches its home loop, so all loops do this before any is freed. */
static void loop_conns_free(struct broker_loop *l)
{
    auth_http_cache_deinit(&l->http_cache);
    broker_slow_deinit(l);
    broker_member_deinit(l);
    broker_room_deinit(l);
    broker_dispatch_deinit(l);
}

static void loop_deinit(struct broker_loop *l)
{
    broker_input_deinit(l);
    broker_will_deinit(l);
    broker_sender_deinit(l);
    broker_admission_deinit(l);
    broker_queue_deinit(l);
    broker_lost_route_deinit(l);
    broker_trace_deinit(l);
    broker_rates_deinit(l);
    broker_contact_deinit(l);
    broker_sick_deinit(l);
    broker_settings_update_deinit(l);
    broker_move_deinit(l);
    broker_shed_deinit(l);
    net_defer_del(&l->turn_end);
    net_defer_del(&l->tick);
    buf_deinit(&l->taken_over);
    broker_targets_deinit(l);
    broker_loop_link_deinit(l);
    broker_forward_deinit(l);
    broker_exchange_deinit(l);
    broker_unsent_deinit(l);
    broker_pending_deinit(l);
    broker_peer_deinit(l);
    broker_loss_deinit(l);
    broker_failures_deinit(l);
    broker_failing_deinit(l);
    broker_join_forget(l);
    broker_user_conns_deinit(l);
    broker_deliver_deinit(l);
    buf_deinit(&l->scratch);
    auth_files_unref(l->auth_files);
}

struct broker *broker_new(const struct broker_conf *conf)
{
    must(conf->loop_count >= 1);
    must(conf->loop_count <= BROKER_LOOP_MAX);
    struct broker *b = mem_new(sizeof(*b));
    b->conf = *conf;
    b->conf.loop = b->net_loops = mem_dup(conf->loop, conf->loop_count * sizeof(*conf->loop));
    b->loop_count = conf->loop_count;
    b->seed = conf->seed;
    b->events.log = conf->log;
    b->events.listener =
        auth_plugins_have_event_hook(conf->plugins) ? auth_plugins_send_event : NULL;
    b->events.listener_arg = conf->plugins;
    list_init(&b->visits);
    list_init(&b->drains);
    broker_move_pace_init(b);
    list_init(&b->operator_subscribes);
    b->throttle = auth_throttle_new(conf->seed);
    b->arrivals = broker_arrivals_new(conf->seed);
    b->demand = broker_demand_new();
    b->login_cache = auth_login_cache_new();
    budget_init(&b->memory, NULL, UINT64_MAX);
    broker_shortage_init(b);
    b->host = mem_new(sizeof(*b->host));
    *b->host = (struct stores_host){b,
                                    host_deliver,
                                    host_backlog,
                                    host_disconnect,
                                    broker_will_publish,
                                    broker_lost_route_add,
                                    host_is_closed_by_client,
                                    broker_settings_update_on_accounts,
                                    host_dropped,
                                    broker_member_on_leased,
                                    broker_member_on_verify,
                                    .memory = &b->memory,
                                    .tenant_memory = broker_output_tenant_memory,
                                    .payloads = broker_output_payloads,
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
        broker_peer_start(&b->loop[i]);
        broker_contact_start(&b->loop[i]);
        broker_reach_start(&b->loop[i]);
        broker_sick_start(&b->loop[i]);
    }
    broker_login_sync_start(b);
    broker_intake_start(b);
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

struct auth_login_cache *broker_login_cache(struct broker *b)
{
    return b->login_cache;
}

struct broker *broker_free(struct broker *b)
{
    if (!b)
        return NULL;
    b->is_stopping = true;
    broker_shortage_deinit(b);
    broker_drain_free(b);
    broker_move_pace_deinit(b);
    broker_intake_stop(b);
    b->sys = broker_sys_free(b->sys);
    for (unsigned i = 0; i < b->loop_count; i++) {
        broker_queue_stop(&b->loop[i]);
        broker_subscribe_stop(&b->loop[i]);
    }
    broker_clients_stop(b);
    broker_visit_stop(b);
    broker_login_sync_stop(b);
    for (size_t i = 0; i < b->listener_count; i++)
        net_listener_free(b->listener[i]->net);
    for (unsigned i = 0; i < b->loop_count; i++)
        loop_conns_free(&b->loop[i]);
    for (unsigned i = 0; i < b->loop_count; i++)
        broker_wide_stop(&b->loop[i]);
    for (unsigned i = 0; i < b->loop_count; i++)
        loop_deinit(&b->loop[i]);
    for (size_t i = 0; i < b->listener_count; i++) {
        str_free(&b->listener[i]->networks);
        mem_free(b->listener[i]->name);
        mem_free(b->listener[i]);
    }
    for (size_t i = 0; i < b->tenant_count; i++)
        broker_tenant_free(b->tenant[i]);
    auth_throttle_free(b->throttle);
    broker_arrivals_free(b->arrivals);
    broker_demand_free(b->demand);
    auth_login_cache_free(b->login_cache);
    mem_free(b->listener);
    mem_free(b->loop);
    mem_free(b->net_loops);
    mem_free(b->host);
    return mem_free(b);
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
    str_set(&listener->networks, str_of(conf->networks ? conf->networks : ""));
    listener->in_max = conf->in_max;
    listener->name = mem_dup_text(conf->name);
    listener->session_conf = (struct session_conf){
        .connect_timeout_usec = conf->connect_usec_max ? conf->connect_usec_max : CONNECT_USEC_MAX,
        .connect_len_max = CONNECT_LEN_MAX,
        .queue_bytes_max = QUEUE_BYTES_MAX,
        .mqtt3_client_id_len_max = CLIENT_ID_MAX,
        .mqtt5_client_id_len_max = CLIENT_ID_MAX,
    };
    struct net_listener_conf net = conf->net;
    net.limits.handshake_usec_max = listener->session_conf.connect_timeout_usec;
    net.limits.may_pace = true;
    net.limits.queues_handshakes = true;
    net.limits.writes_in_slices = true;
    net.limits.reads_to_end = true;
    net.limits.needs_login = true;
    net.loop = b->conf.loop;
    net.loop_count = b->loop_count;
    net.accepted = broker_dispatch_accept;
    net.refused = broker_refusal_by_listener;
    net.arg = listener;
    net.log = b->conf.log;
    listener->out_bytes_max = conf->out_bytes_max ? conf->out_bytes_max : OUT_BYTES_MAX;
    net.limits.out_high_bytes = listener->out_bytes_max;
    net.limits.budget = &b->memory;
    listener->connection_max = net.connection_count_max;
    net.connection_count_max = 0; /* limit.c counts only clients that have logged in */
    if (net.limits.unused_bytes_max == 0)
        net.limits.unused_bytes_max = KEEP_BYTES_MAX + SESSION_PAYLOAD_MAX;
    b->listener = mem_grow(b->listener, &b->listener_cap, b->listener_count + 1, sizeof(listener));
    int r = net_listener_new(b->loop[0].net, &net, out_error, &listener->net);
    if (r) {
        str_free(&listener->networks);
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

int broker_listen_set_closed(struct broker *b, bool is_closed)
{
    int result = 0;
    for (size_t i = 0; i < b->listener_count; i++) {
        const struct broker_listener *listener = b->listener[i];
        bool stays_open = listener->tenant->loop[0].settings->value.refuse_connect_when_unavailable;
        int r = net_listener_set_closed(listener->net, is_closed && !stays_open);
        if (r)
            result = r;
    }
    return result;
}

bool broker_is_cut_off(const struct broker *b)
{
    return broker_contact_get(&b->loop[0])->has_given_up;
}

void broker_set_links_broken(struct broker *b, bool are_broken)
{
    atomic_store_explicit(&b->has_broken_links, are_broken, memory_order_relaxed);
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
        broker_sender_publish(&b->loop[here], &(struct broker_sender_key){t, msg->topic}, msg,
                              &end);
    return t != NULL;
}

const struct telemetry_events *broker_events(const struct broker *b)
{
    return &b->events;
}
