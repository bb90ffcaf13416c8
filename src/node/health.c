/* The health of a node: readiness, liveness and the status line.
 * SPDX-License-Identifier: Apache-2.0
 * 1. `ready` is reported at most once: when nothing prevents the node from serving, or after
 *    READY_USEC_MAX together with the reasons.  Before that, other nodes send no clients to this one,
 *    and its ports are closed.
 * 2. At most one heartbeat is on its way to each loop.  A loop that does not answer in time is not
 *    alive. */

#include "cluster/cluster.h"
#include "cluster/time.h"
#include "kv/bootstrap.h"
#include "net/clock.h"
#include "node/node_priv.h"
#include "stores/accounts.h"

#define CHECK_USEC (100 * USEC_MSEC) /* interval of checks until the node is ready */
/* A node must also start while all other nodes are down, so that they find it when they start. A
 * rolling upgrade waits this long for a node that does not find its cluster. */
#define READY_USEC_MAX (30 * USEC_SEC)
#define STATUS_USEC (20 * USEC_SEC)
#define SHORT_INTERVAL_USEC USEC_SEC /* of later checks, and of status lines during a problem */

static void put_not_joined_reason(const struct node *n, struct buf *why)
{
    struct buf seeds = {0};
    cluster_seeds_results_format(n->cluster_view[0], &seeds);
    for (size_t i = 0; i < seeds.n; i++)
        if (seeds.p[i] == '\n') /* each reason is one line; other nodes chose some of this text */
            seeds.p[i] = ' ';
    buf_printf(why, "not joined: no other node of the cluster was reached yet%s%.*s\n",
               seeds.n ? ": " : "", STR_ARG(buf_str(&seeds)));
    buf_deinit(&seeds);
}

/* Why the node cannot serve. api/health/status.c finds the remedy by the first words of each line. */
static void put_reasons(const struct node *n, struct buf *why)
{
    if (n->is_draining)
        buf_put_str(why, STR("draining\n"));
    if (n->is_out_of_service && !n->is_draining)
        buf_put_str(why, STR("out of service: an operator has it drained (bilrostctl undrain)\n"));
    if (n->kv && kv_bootstrap_is_blocked(n->kv))
        buf_put_str(why, STR(KV_BOOTSTRAP_BLOCKED "\n"));
    else if (n->kv && !kv_is_ready(n->kv))
        buf_put_str(
            why,
            STR("some ranges have no leader: persistent sessions and retained messages wait\n"));
    else if (n->founders.unreplicated_until != 0)
        buf_put_str(why, STR("the new stores wait for their replicas\n"));
    bool has_accounts = n->tenants.are_loaded && stores_accounts_are_current(n->stores);
    if (n->kv && kv_is_ready(n->kv) && !has_accounts)
        buf_put_str(why, STR("users and bans are not up to date: logins wait\n"));
    if (n->storage.disk == KV_DISK_FULL)
        buf_put_str(why, STR("the disk is full: new data are rejected\n"));
    if (n->cluster_view && !cluster_is_joined(n->cluster_view[0]))
        put_not_joined_reason(n, why);
    /* a node that leads its ranges alone after the loss of all others is ready */
    if (n->cluster_view &&
        (cluster_is_isolated(n->cluster_view[0]) ||
         (n->kv && !kv_is_ready(n->kv) && cluster_is_minority(n->cluster_view[0]))))
        buf_put_str(why, STR("isolated: this node reaches too few of the other nodes\n"));
}

/* Why it is not ready, although it can serve. */
static void put_further_reasons(const struct node *n, struct buf *why)
{
    const struct health *health = cluster_health_get(n->health);
    if (health_is_sick(health)) {
        health_sickness_format(health, why);
        buf_put_u8(why, '\n');
    }
    node_storage_reasons(n, why);
}

void node_health_all_reasons(const struct node *n, struct buf *why)
{
    size_t before = why->n;
    put_reasons(n, why);
    put_further_reasons(n, why);

    if (n->ports.error)
        buf_printf(why, "a port for MQTT cannot be opened: %s\n", strerrordesc_np(-n->ports.error));
    else if (!n->ports.are_open && why->n == before)
        buf_put_str(why, STR("starting: the ports for MQTT are not open yet\n"));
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
    cluster_time_save(n->time);
    node_address_publish(n);
    node_usage_update(n, now);
    node_format_update(n, now);
    node_upgraded_update(n);
    node_founding_update(n);
    node_founders_update(n, now);
    node_name_check_domain(n, now);
    put_reasons(n, &reasons);
    bool can_serve = reasons.n == 0;
    if (can_serve)
        node_cluster_announce_serving(n);
    put_further_reasons(n, &reasons);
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
    bool is_switching =
        n->format.state.in_use < FORMAT_NEWEST && uuid_is_zero(&n->format.state.awaited_node);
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
