/* Assembles a node.  SPDX-License-Identifier: Apache-2.0
 *
 * node_free releases the parts in the reverse order of node_new, also after an incomplete start.
 * The other loops have running threads exactly while loop 0 is in node_run. */
#include "node/node.h"

#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "cluster/time.h"
#include "net/clock.h"
#include "net/pace.h"
#include "net/random.h"
#include "net/tls_ticket.h"
#include "net/worker.h"
#include "node/clients/clients_priv.h"
#include "node/data/data_priv.h"
#include "node/process/memory_priv.h"
#include "node/life/life_priv.h"
#include "stores/stores.h"

#define THREADS_MAX 64 /* of the loops, and of those for hashing */
#define JOBS_MAX 100000

static int system_error(char error[NODE_ERROR_MAX], int r, const char *what)
{
    snprintf(error, NODE_ERROR_MAX, "%s: %s", what, strerrordesc_np(-r));
    return NODE_E_SYSTEM;
}

static unsigned thread_count_within_limits(unsigned count)
{
    if (count < 1)
        return 1;
    return count > THREADS_MAX ? THREADS_MAX : count;
}

static unsigned configured_loop_count(const struct node_params *params)
{
    return thread_count_within_limits(params->conf->workers ? (unsigned)params->conf->workers
                                                            : params->processor_count);
}

/* Creates the event loops and the worker threads and, with a data directory, the cluster time. */
static int threads_new(struct node *n, unsigned count, char error[NODE_ERROR_MAX])
{
    n->grace = net_grace_new();
    n->loop = mem_new(count * sizeof(struct net_loop *));
    n->heartbeat = mem_new(count * sizeof *n->heartbeat);
    for (; n->loop_count < count; n->loop_count++) {
        struct net_loop_conf conf = {
            .index = n->loop_count, .log = n->log, .seed = net_random_u64(), .grace = n->grace};
        int r = net_loop_new(&conf, &n->loop[n->loop_count]);
        if (r)
            return system_error(error, r, "cannot create an event loop");
        if (n->conf->ticks)
            net_pace_delay_set(n->loop[n->loop_count], (usec_t)n->conf->batch_delay_ms * USEC_MSEC);
    }
    int r = net_worker_new((unsigned)n->conf->worker_threads, JOBS_MAX, "bilrost-work", &n->worker);
    if (r == 0)
        r = net_worker_new_nice(n->hash_thread_count, JOBS_MAX, "bilrost-hash", &n->hash_worker);
    if (r == 0)
        r = node_reader_open(n);
    if (r)
        return system_error(error, r, "cannot start threads");
    if (n->dir)
        n->time = cluster_time_new(&(struct cluster_time_conf){.loop = n->loop,
                                                               .loop_count = n->loop_count,
                                                               .worker = n->worker,
                                                               .path = n->conf->data_dir,
                                                               .log = n->log});
    return 0;
}

void node_limits_apply(struct node *n)
{
    uint64_t old_max = broker_memory_max(n->broker);
    uint64_t max = node_memory_max(n->conf->memory_max, n->memory_limit);
    broker_limits_set(n->broker, max, (uint64_t)n->conf->connection_max);

    bool is_from_service = max != 0 && max == node_memory_max(0, n->memory_limit);
    if (max != old_max && is_from_service)
        log_line(n->log, LOG_LEVEL_NOTICE, "node.memory",
                 "memory_max is %llu bytes: three quarters of the memory limit of this "
                 "service",
                 (unsigned long long)max);
}

/* Without fsync on the nodes, acknowledged data is in the memory of a quorum, whether or not there
 * is a data directory. */
static enum broker_durability node_durability(const struct node_conf *c)
{
    return node_conf_durability(c) == 0 ? BROKER_DURABILITY_QUORUM_FSYNC : BROKER_DURABILITY_QUORUM;
}

static int broker_and_stores_open(struct node *n, char error[NODE_ERROR_MAX])
{
    const struct node_conf *c = n->conf;
    struct broker_conf conf = {
        .node = n->uuid,
        .epoch = n->epoch,
        .loop = n->loop,
        .loop_count = n->loop_count,
        .cluster_view = n->cluster_view,
        .worker = n->worker,
        .hash_worker = n->hash_worker,
        .seed = net_random_u64(),
        .log = n->log,
        .reference_host = c->cluster_host,
        .auth_files = n->auth,
        .plugins = n->plugins,
        .version = n->version,
        .sys_interval_tenant = c->sys_tenant,
        .durability = node_durability(c),
        .sys_interval_usec = (usec_t)c->sys_interval_seconds * USEC_SEC,
        .accounts_changed = node_tenants_update,
        .arg = n,
    };
    n->broker = broker_new(&conf);
    node_limits_apply(n);
    node_logins_open(n);
    return node_stores_open(n, error);
}

int node_new(const struct node_params *params, char out_error[NODE_ERROR_MAX],
             struct node **out_node)
{
    struct node *n = mem_new(sizeof *n);
    n->conf = params->conf;
    n->log = params->log;
    n->log_queue = params->log_queue;
    n->events = params->events;
    n->version = params->version;
    net_random_bytes(n->auth_secret, sizeof n->auth_secret);
    n->memory_limit = params->memory_limit;
    n->hash_thread_count = thread_count_within_limits(params->processor_count);
    node_health_init(n);
    node_drain_init(n);
    node_address_init(n);
    n->http = auth_http_new(n->log);
    node_jwks_init(n);
    n->tickets = net_tls_tickets_new(net_clock_now());
    int r = node_listeners_prepare(n, out_error);
    n->plugins =
        auth_plugins_new(&(struct auth_plugins_conf){.loop_count = configured_loop_count(params),
                                                     .version = n->version,
                                                     .log = n->log,
                                                     .is_builtin_balancer = kv_balancer_is_known});
    if (r == 0)
        r = node_plugins_open(n->conf, n->plugins, /*is_trial=*/false, out_error);
    if (r == 0)
        r = node_auth_open(n, n->conf, out_error, &n->auth);
    if (r == 0)
        r = node_logins_try(n->conf, out_error);
    if (r == 0)
        r = node_copy_try(n->conf, out_error);
    if (r == 0)
        r = node_data_open(n, out_error);
    if (r == 0)
        r = node_format_open(n, out_error);
    if (r == 0)
        r = threads_new(n, configured_loop_count(params), out_error);
    if (r == 0)
        r = node_cluster_open(n, out_error);
    if (r == 0)
        r = broker_and_stores_open(n, out_error);
    if (r == 0)
        r = node_listen(n, params, out_error);
    if (r == 0)
        r = node_admin_open(n, out_error);
    if (r) {
        node_free(n);
        return r;
    }
    node_vitals_open(n);
    buf_put_str(&n->conf->warnings, auth_files_warnings(n->auth));
    struct node_findings findings = {0};
    node_findings_read(&findings, n->conf);
    node_warnings_update(n, &findings);
    node_jwks_file_open(n);
    node_jwks_configure(n, n->conf);
    if (!list_empty(&n->jwks))
        broker_auth_set(n->broker, n->auth);
    *out_node = n;
    return 0;
}

/* Runs a few turns of each stopped loop on this thread, to deliver the remaining messages. */
static void flush_loop_messages(struct node *n)
{
    for (unsigned round = 0; round < 4; round++)
        for (unsigned i = 0; i < n->loop_count; i++)
            net_loop_turn(n->loop[i], /*sleep_usec_max=*/0);
}

/* Each part ends its open requests while the parts above it can still take the answers. */
static void broker_and_stores_free(struct node *n)
{
    stores_end_broadcasts(n->stores);

    /* The parts above kv outlive it by some turns, in which a timer such as that of $SYS would use it. */
    for (unsigned i = 0; i < n->loop_count; i++)
        net_loop_end_timers(n->loop[i]);

    /* The stores read kv until their end, but a drain must not go on in it. */
    struct kv *kv = n->kv;
    kv_stop(kv);
    n->kv = NULL;
    stores_stop(n->stores);
    if (n->running_count)
        flush_loop_messages(n);

    n->broker = broker_free(n->broker);
    stores_forget_requests(n->stores);
    flush_loop_messages(n); /* the last requests of the broker reach the stores */
    stores_free(n->stores);
    kv_free(kv);
}

struct node *node_free(struct node *n)
{
    if (!n)
        return NULL;
    n->is_freeing = true;
    node_reader_close(n);
    if (n->loop_count) {
        net_timer_del(n->loop[0], &n->health_timer);
        net_timer_del(n->loop[0], &n->address_release.timer);
    }
    if (n->running_count)
        flush_loop_messages(n); /* ends the work of an interrupted drain */
    node_admin_close(n);
    node_cluster_stop(n);
    n->health = cluster_health_free(n->health);
    /* Stop the workers first: their jobs use the rows of kv and the passwords of connections. */
    if (n->worker)
        net_worker_stop(n->worker);
    if (n->hash_worker)
        net_worker_stop(n->hash_worker);
    node_logins_close(n);
    node_balancers_stop(n);
    auth_http_stop(n->http);
    node_scrub_stop(n);
    broker_and_stores_free(n);
    net_worker_free(n->worker);
    net_worker_free(n->hash_worker);
    node_balancers_free(n);
    auth_http_free(n->http); /* before the last turn, which receives its cancelled requests */
    auth_plugins_close(n->plugins);
    /* Receives the results of the worker threads, so that they are freed. */
    for (unsigned i = 0; i < n->loop_count; i++)
        net_loop_turn(n->loop[i], /*sleep_usec_max=*/0);
    if (n->loop_count)
        node_jwks_free(n);
    node_cluster_free(n);
    n->time = cluster_time_free(n->time);
    node_copy_close(n);
    node_data_close(n);
    if (n->reader.is_abandoned)
        return NULL;

    node_listeners_free(n);
    auth_files_unref(n->auth);
    auth_plugins_free(n->plugins);
    for (unsigned i = 0; i < n->loop_count; i++)
        net_loop_free(n->loop[i]);
    mem_free(n->loop);
    mem_free(n->heartbeat);
    net_grace_free(n->grace);
    net_tls_tickets_free(n->tickets);
    node_warnings_deinit(n);
    node_tenants_free(n);
    node_conf_free(n->conf);
    return mem_free(n);
}

/* Starts a thread for each further loop, and runs loop 0 on this thread until the node stops. */
void node_run(struct node *n)
{
    char text[128];
    for (n->running_count = 1; n->running_count < n->loop_count; n->running_count++) {
        int r = net_loop_start(n->loop[n->running_count]);
        if (r) {
            snprintf(text, sizeof text, "cannot start a thread: %s", strerrordesc_np(-r));
            if (n->events.failed)
                n->events.failed(n->events.arg, NODE_E_SYSTEM, text);
            break;
        }
    }
    if (n->running_count == n->loop_count) {
        node_health_start(n);
        node_drain_watch_start(n);
        int r = net_loop_run(n->loop[0]);
        must(r == 0);
    }
    for (unsigned i = 1; i < n->running_count; i++)
        net_loop_stop(n->loop[i]);
    for (unsigned i = 1; i < n->running_count; i++)
        net_loop_join(n->loop[i]);
}

void node_stop(struct node *n, bool has_failed)
{
    if (n->is_draining) {
        log_line(n->log, LOG_LEVEL_WARN, "node.stop.now",
                 "stopping at once after a second request");
        net_loop_stop(n->loop[0]);
        return;
    }
    n->is_draining = true;
    node_health_check_soon(n);
    node_drain_for_stop(n, has_failed);
}

struct net_loop *node_loop(struct node *n)
{
    return n->loop[0];
}
