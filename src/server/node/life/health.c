/* The health of a node: readiness, liveness and the status line.
 * SPDX-License-Identifier: Apache-2.0
 * 1. `ready` is reported at most once: when nothing prevents the node from serving, or after
 *    READY_USEC_MAX together with the reasons.  Before that, other nodes send no clients to this one,
 *    and its ports are closed.
 * 2. At most one heartbeat is on its way to each loop.  A loop that does not answer in time is not
 *    alive. */

#include "cluster/cluster.h"
#include "cluster/forgotten.h"
#include "cluster/time.h"
#include "kv/bootstrap.h"
#include "net/clock.h"
#include "node/clients/clients_priv.h"
#include "node/data/data_priv.h"
#include "node/life/life_priv.h"
#include "stores/accounts.h"

#define CHECK_USEC (100 * USEC_MSEC) /* interval of checks until the node is ready */
/* A node must also start while all other nodes are down, so that they find it when they start. A
 * rolling upgrade waits this long for a node that does not find its cluster. */
#define READY_USEC_MAX (30 * USEC_SEC)
#define STATUS_USEC (20 * USEC_SEC)
#define SHORT_INTERVAL_USEC USEC_SEC /* of later checks, and of status lines during a problem */

static void raise_not_joined(const struct node *n, struct alarm_list *out)
{
    struct buf seeds = {0};
    cluster_seeds_results_format(n->cluster_view[0], &seeds);
    for (size_t i = 0; i < seeds.n; i++)
        if (seeds.p[i] == '\n') /* each reason is one line; other nodes chose some of this text */
            seeds.p[i] = ' ';
    (void)alarm_raise(out, ALARM_NODE_NOT_JOINED,
                      &(struct alarm_values){.detail = buf_str(&seeds)});
    buf_deinit(&seeds);
}

/* Why the node cannot serve. */
static void raise_obstacles(const struct node *n, struct alarm_list *out)
{
    if (n->is_draining)
        (void)alarm_raise(out, ALARM_NODE_STOPPING, NULL);

    /* The remedies of the other reasons would mislead. */
    if (n->cluster_view && cluster_is_forgotten(n->cluster_view[0], &n->uuid)) {
        (void)alarm_raise(out, ALARM_NODE_FORGOTTEN, NULL);
        return;
    }

    if (n->kv && kv_bootstrap_is_blocked(n->kv))
        (void)alarm_raise(out, ALARM_STORES_NOT_FOUNDED, NULL);
    else if (n->kv && !kv_is_ready(n->kv))
        (void)alarm_raise(out, ALARM_LEADERS_MISSING, NULL);
    else if (n->founders.unreplicated_until != 0)
        (void)alarm_raise(out, ALARM_STORES_UNREPLICATED, NULL);
    bool has_accounts = n->tenants.are_loaded && stores_accounts_are_current(n->stores);
    if (n->kv && kv_is_ready(n->kv) && !has_accounts)
        (void)alarm_raise(out, ALARM_ACCOUNTS_OUTDATED, NULL);
    if (n->storage.disk == KV_DISK_FULL)
        (void)alarm_raise(out, ALARM_DISK_FULL, NULL);

    if (n->cluster_view && !cluster_is_joined(n->cluster_view[0]))
        raise_not_joined(n, out);
    /* a node that leads its ranges alone after the loss of all others is ready */
    if (n->cluster_view &&
        (cluster_is_isolated(n->cluster_view[0]) || broker_is_cut_off(n->broker) ||
         (n->kv && !kv_is_ready(n->kv) && cluster_is_minority(n->cluster_view[0]))))
        (void)alarm_raise(out, ALARM_NODE_ISOLATED, NULL);
}

static void raise_sickness(const struct health *health, struct alarm_list *out)
{
    static const enum alarm_kind kind[HEALTH_SYMPTOM_COUNT] = {
        [HEALTH_DISK_HANGS] = ALARM_SICK_DISK,    [HEALTH_DISK_SLOW] = ALARM_SICK_DISK,
        [HEALTH_LOOP_HANGS] = ALARM_SICK_LOOP,    [HEALTH_LOOPS_SLOW] = ALARM_SICK_PROCESS,
        [HEALTH_LINKS_SLOW] = ALARM_SICK_NETWORK,
    };
    struct buf symptom = {0};
    health_symptom_format(health, &symptom);
    (void)alarm_raise(
        out, health->verdict.is_recovering ? ALARM_NODE_RECOVERING : kind[health->verdict.sickness],
        &(struct alarm_values){.detail = buf_str(&symptom)});
    buf_deinit(&symptom);
}

/* Why it is not ready, although it can serve. */
static void raise_further_reasons(const struct node *n, struct alarm_list *out)
{
    const struct health *health = cluster_health_get(n->health);
    if (health_is_sick(health))
        raise_sickness(health, out);
    node_storage_readiness_alarms(n, out);
    node_jwks_readiness_alarms(n, out);
}

void node_health_alarms(const struct node *n, struct alarm_list *out)
{
    size_t before = out->count;
    raise_obstacles(n, out);
    raise_further_reasons(n, out);

    bool has_reason = out->count > before || n->is_out_of_service;
    if (n->ports.error)
        (void)alarm_raise(
            out, ALARM_PORT_TAKEN,
            &(struct alarm_values){.detail = str_of(strerrordesc_np(-n->ports.error))});
    else if (!n->ports.are_open && !has_reason)
        (void)alarm_raise(out, ALARM_NODE_STARTING, NULL);
}

/* The alarm about a drain has another sentence, for which `status` needs the whole cluster. */
static void put_reasons(const struct node *n, const struct alarm_list *alarms, struct buf *why)
{
    if (n->is_out_of_service && !n->is_draining)
        buf_put_str(why, STR("out of service: an operator has it drained (bilrostctl undrain)\n"));
    for (size_t i = 0; i < alarms->count; i++)
        buf_printf(why, "%.*s\n", STR_ARG(alarms->alarm[i]->line));
}

void node_health_all_reasons(const struct node *n, struct buf *why)
{
    struct alarm_list alarms = {0};
    node_health_alarms(n, &alarms);
    put_reasons(n, &alarms, why);
    alarm_list_deinit(&alarms);
}

static void put_reasons_on_one_line(struct buf *out, const struct buf *reasons)
{
    struct str rest = buf_str(reasons), line;
    while (rest.n && str_next(&rest, '\n', &line))
        if (line.n)
            buf_printf(out, "; %.*s", STR_ARG(line));
}

/* Passes a status line, such as "serving 3 clients; REASON", to the callback, which may be NULL. */
static void report_status(struct node *n, void (*callback)(void *arg, const char *text),
                          const char *state, const struct buf *reasons)
{
    struct buf text = {0};
    unsigned long long clients = broker_connection_count(n->broker);
    buf_printf(&text, "%s %llu client%s", state, clients, clients == 1 ? "" : "s");
    put_reasons_on_one_line(&text, reasons);
    buf_put_u8(&text, 0);
    if (callback)
        callback(n->events.arg, (const char *)text.p);
    buf_deinit(&text);
}

/* Checks the node regularly.  Begins to serve clients when it is ready, or at the latest at
 * ready_deadline. */
static void on_health_timer(void *arg, usec_t now)
{
    struct node *n = arg;
    struct buf reasons = {0};
    node_storage_update(n, now);
    node_renewal_update(n, now);
    node_warnings_check(n, now);
    node_tickets_update(n, now);
    node_logins_update(n, now);
    cluster_time_save(n->time);
    node_address_publish(n);
    node_usage_update(n, now);
    node_format_update(n, now);
    node_cluster_announce_role(n);
    node_upgraded_update(n);
    node_founding_update(n);
    node_founders_update(n, now);
    node_name_check_domain(n, now);

    const struct health_verdict *verdict = &cluster_health_get(n->health)->verdict;
    broker_set_links_broken(n->broker, verdict->has_broken_links && !verdict->is_recovering);

    struct alarm_list alarms = {0};
    raise_obstacles(n, &alarms);
    bool can_serve = alarms.count == 0 && !n->is_out_of_service;
    if (can_serve)
        node_cluster_announce_serving(n);
    raise_further_reasons(n, &alarms);
    put_reasons(n, &alarms, &reasons);
    alarm_list_deinit(&alarms);

    usec_t status_interval = reasons.n == 0 ? STATUS_USEC : SHORT_INTERVAL_USEC;
    if (!n->is_ready && !n->is_draining &&
        ((can_serve && !node_format_is_pending(n, now)) || n->is_out_of_service ||
         now >= n->ready_deadline)) {
        n->is_ready = true;
        n->status_reported_at = now;
        if (!n->is_out_of_service)
            node_cluster_announce_ready(n);
        broker_listen_begin(n->broker);
        node_listen_update(n);
        report_status(n, n->events.ready, "serving", &reasons);
    } else if (now >= usec_add(n->status_reported_at, status_interval)) {
        n->status_reported_at = now;
        report_status(n, n->events.status,
                      n->is_draining ? "draining:"
                      : n->is_ready  ? "serving"
                                     : "starting:",
                      &reasons);
    }
    buf_deinit(&reasons);
    node_listen_update(n);
    node_data_keep_reserve(n, now);
    bool is_switching = n->format.state.in_use < FORMAT_NEWEST && !node_format_is_held(n) &&
                        uuid_is_zero(&n->format.state.awaited_node);
    bool has_started = n->ports.are_open || n->is_drained;
    net_timer_set(n->loop[0], &n->health_timer,
                  usec_add(now, has_started && !is_switching ? SHORT_INTERVAL_USEC : CHECK_USEC));
}

void node_health_init(struct node *n)
{
    net_timer_init(&n->health_timer, on_health_timer, n);
}

void node_health_start(struct node *n)
{
    usec_t now = net_clock_now();
    for (unsigned i = 0; i < n->loop_count; i++)
        atomic_store(&n->heartbeat[i].answered_at, now);
    n->ready_deadline = usec_add(now, READY_USEC_MAX);
    net_timer_set(n->loop[0], &n->health_timer, now);
}

void node_health_check_soon(struct node *n)
{
    n->status_reported_at = 0;
    net_timer_set(n->loop[0], &n->health_timer, net_loop_now(n->loop[0]));
}

/* Heartbeats of the loops. */

static void on_heartbeat(struct net_loop *loop, struct net_message *message)
{
    struct node_loop_heartbeat *b = container_of(message, struct node_loop_heartbeat, message);
    atomic_store(&b->answered_at, net_loop_now(loop));
    atomic_store(&b->is_in_flight, false);
}

/* For the watchdog: true if every other loop answered a heartbeat within span_usec.  Also sends the
 * next heartbeats. */
bool node_check_alive(struct node *n, uint64_t span_usec)
{
    usec_t now = net_loop_now(n->loop[0]);
    bool is_alive = true;
    for (unsigned i = 1; i < n->running_count; i++) {
        struct node_loop_heartbeat *b = &n->heartbeat[i];
        if (usec_until(atomic_load(&b->answered_at), now) > span_usec)
            is_alive = false;
        if (!atomic_exchange(&b->is_in_flight, true))
            net_loop_post(n->loop[0], n->loop[i], &b->message, on_heartbeat);
    }
    return is_alive;
}
