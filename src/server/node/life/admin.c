/* Opens the admin API as configured.  SPDX-License-Identifier: Apache-2.0
 *
 * A TCP port without a token file gives access only to the pages that need no token. */
#include <stdio.h>
#include <unistd.h>

#include "api/api.h"
#include "net/address.h"
#include "node/clients/clients_priv.h"
#include "node/config/conf_priv.h"
#include "node/data/data_priv.h"
#include "node/life/life_priv.h"
#include "node/process/sink_priv.h"

#define NODE_API_SOCKET "/run/bilrost/api.sock" /* the default in conf.def */

static void put_not_ready_reasons(void *arg, struct buf *why)
{
    node_health_all_reasons(arg, why);
}

static void raise_alarms(void *arg, struct alarm_list *out)
{
    const struct node *n = arg;
    node_warnings_alarms(n, out);
    node_health_alarms(n, out);
    node_storage_alarms(n, out);
    node_restarts_alarm(n, out);
    node_copy_alarm(n, out);
    node_reader_alarm(n, out);
    if (n->log_queue)
        node_sink_alarm(n->log_queue, out);
}

static bool is_draining(void *arg)
{
    const struct node *n = arg;
    return n->is_out_of_service || n->is_draining;
}

static bool is_out_of_service(void *arg)
{
    const struct node *n = arg;
    return n->is_out_of_service && !n->is_draining;
}

static struct auth_jwt *get_operator_tokens(void *arg)
{
    const struct node *n = arg;
    return auth_files_jwt(n->auth, AUTH_JWT_OPERATORS);
}

static void put_metrics(void *arg, struct buf *out)
{
    const struct node *n = arg;
    node_certificates_metrics_put(n, out);
    auth_http_metrics_put(n->http, out);
    node_jwks_metrics_put(n, out);
    node_vitals_metrics_put(n, out);
    if (n->log_queue)
        node_sink_metrics_put(n->log_queue, out);
}

static struct api_disk_space get_disk_space(void *arg)
{
    struct engine_monitor_space space = node_storage_space(arg);
    return (struct api_disk_space){space.free_bytes, space.total_bytes};
}

static bool get_address(void *arg, size_t i, struct api_local_address *out)
{
    return node_address_get(arg, i, out);
}

static int api_tls_open(struct node *n, char error[NODE_ERROR_MAX])
{
    char why[NET_TLS_ERROR_MAX];
    struct net_tls_conf conf = {
        .is_server = true, .cert_file = n->conf->api_cert, .key_file = n->conf->api_key};
    if (!n->conf->api_ssl)
        return 0;
    int r = net_tls_new(&conf, why, &n->api_tls);
    if (r)
        snprintf(error, NODE_ERROR_MAX, "apiServerConfig.sslConfig: %s", why);
    return r ? node_outcome_from_errno(r) : 0;
}

/* systemd creates the directory of the socket.  A node that was started by hand runs without the
 * default socket, but not without a configured one. */
bool node_admin_is_socket_skipped(const struct node_conf *c)
{
    char dir[256];
    const char *slash = strrchr(c->api_socket, '/');
    snprintf(dir, sizeof dir, "%.*s", slash ? (int)(slash - c->api_socket) : 0, c->api_socket);
    return strcmp(c->api_socket, NODE_API_SOCKET) == 0 && access(dir, F_OK) < 0;
}

/* Returns the path of the unix socket, or NULL if the API has none. */
static const char *socket_path(struct node *n)
{
    if (!node_admin_is_socket_skipped(n->conf))
        return node_null_if_empty(n->conf->api_socket);
    log_line(n->log, LOG_LEVEL_NOTICE, "node.api.socket",
             "no unix socket for the admin API: there is no directory for %s", NODE_API_SOCKET);
    return NULL;
}

/* An import must be able to send each retained message, unless the operator has chosen a limit. */
static size_t retained_bytes_max(const struct node_conf *c)
{
    bool is_chosen =
        strcmp(node_conf_origin(c, "apiServerConfig.maxContentLength"), "default") != 0;
    return is_chosen ? 0 : SESSION_PAYLOAD_MAX;
}

int node_admin_open(struct node *n, char error[NODE_ERROR_MAX])
{
    const struct node_conf *c = n->conf;
    char address[160], why[API_ERROR_MAX];
    if (!c->api_enable)
        return 0;
    int r = api_tls_open(n, error);
    if (r)
        return r;
    net_address_join(c->api_host, (uint16_t)c->api_port, address, sizeof address);
    struct api_conf conf = {
        .loop = n->loop[0],
        .broker = n->broker,
        .stores = n->stores,
        .kv = n->kv,
        .cluster_view = n->cluster_view ? n->cluster_view[0] : NULL,
        .env = c->cluster_env,
        .version = n->version,
        .node = n->uuid,
        .data_path = node_null_if_empty(c->data_dir),
        .durability = c->data_dir[0] ? c->durability : "memory",
        .data_format = &n->format.state,
        .mark_upgraded = node_upgraded_mark,
        .is_format_held = node_format_is_held,
        .hold_format = node_format_hold_set,
        .memory_limit = n->memory_limit,
        .address = c->api_host[0] ? address : NULL,
        .unix_path = socket_path(n),
        .unix_group = node_null_if_empty(c->api_group),
        .token_file = node_null_if_empty(c->api_tokens),
        .tls = n->api_tls,
        .worker = n->hash_worker,
        .disk_worker = n->worker,
        .host_files_path = node_null_if_empty(c->host_files),
        .console_dir = node_null_if_empty(c->console_dir),
        .console_names = c->console_names,
        .sign_out_url = node_null_if_empty(c->console_sign_out_url),
        .body_bytes_max = (size_t)c->api_content_max,
        .retained_bytes_max = retained_bytes_max(c),
        .connection_count_max = (size_t)c->api_connection_max,
        .is_metrics_open = c->api_metrics_open != 0,
        .is_health_open = c->api_health_open != 0,
        .is_arbiter = c->cluster_arbiter != 0,
        .speaks_bifromq = strcmp(c->api_dialect, "bifromq") == 0,
        .log = n->log,
        .scrub = node_scrub_get,
        .disk_space = get_disk_space,
        .not_ready = put_not_ready_reasons,
        .alarms = raise_alarms,
        .is_out_of_service = is_out_of_service,
        .is_draining = is_draining,
        .operator_tokens = get_operator_tokens,
        .metrics = put_metrics,
        .address_at = get_address,
        .tenant_host = &node_tenant_host,
        .arg = n,
    };
    r = api_new(&conf, why, &n->api);
    if (r)
        snprintf(error, NODE_ERROR_MAX, "%s", why);
    return r ? node_outcome_from_errno(r) : 0;
}

/* Checks the certificate and the token file of the admin API without opening it. */
int node_admin_try(const struct node_conf *c, char error[NODE_ERROR_MAX])
{
    char why[API_ERROR_MAX];
    struct node n = {.conf = (struct node_conf *)(uintptr_t)c};
    if (!c->api_enable)
        return 0;
    int r = api_tls_open(&n, error);
    net_tls_unref(n.api_tls);
    if (r)
        return r;

    struct api_files files = {0};
    r = api_files_read(node_null_if_empty(c->api_tokens), NULL, NULL, &files, why);
    api_files_deinit(&files);
    if (r)
        snprintf(error, NODE_ERROR_MAX, "%s", why);
    return r ? NODE_E_CONFIG : 0;
}

int node_admin_reload_prepare(const struct node *n, struct node_reloading *job)
{
    char why[API_ERROR_MAX > NET_TLS_ERROR_MAX ? API_ERROR_MAX : NET_TLS_ERROR_MAX];
    if (net_tls_reload_prepare(n->api_tls, why)) {
        buf_printf(&job->report,
                   "apiServerConfig.sslConfig: %s; the old certificate stays in use\n", why);
        return NODE_E_CONFIG;
    }

    const struct node_conf *c = n->conf;
    if (!n->api || api_files_read(node_null_if_empty(c->api_tokens),
                                  node_null_if_empty(c->console_dir), n->log, &job->api, why) == 0)
        return 0;
    buf_printf(&job->report, "%s; the old tokens stay in use\n", why);
    return NODE_E_CONFIG;
}

void node_admin_reload_finish(struct node *n, struct node_reloading *job, bool is_applied)
{
    net_tls_reload_finish(n->api_tls, is_applied);
    if (n->api && is_applied)
        api_files_swap(n->api, &job->api);
}

void node_admin_close(struct node *n)
{
    n->api = api_free(n->api);
    n->api_tls = net_tls_unref(n->api_tls);
}
