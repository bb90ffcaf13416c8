/* The server: passes each request to its endpoint.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. An endpoint is called only if the role is sufficient and all required parameters are present.
 * 2. api_free sets api and http of each open request to NULL; its callback frees it later. */
#include "api/api.h"

#include <stdio.h>
#include <sys/stat.h>

#include "api/access/access_priv.h"
#include "api/accounts/accounts_priv.h"
#include "api/bifromq/bifromq_priv.h"
#include "api/clients/clients_priv.h"
#include "api/cluster/cluster_priv.h"
#include "api/connectors/connectors_priv.h"
#include "api/health/health_priv.h"
#include "api/peer/peer_priv.h"
#include "api/route_priv.h"
#include "base/err.h"
#include "base/mem.h"
#include "net/clock.h"
#include "net/loop.h"

#define HEAD_BYTES_MAX ((size_t)400 << 10) /* two MQTT strings of 64 KiB, percent-encoded */
#define IDLE_USEC_MAX (10 * USEC_SEC)      /* how long a slow client may hold a connection */

/* ---- requests ---- */

/* The data of a removed tenant stay readable, so a misspelt name would only give empty lists. */
static void warn_about_unknown_tenant(struct api_request *req)
{
    struct str name = api_param(req, "tenant_id");
    if (name.n > 0 && req->route->fn != api_tenant_put && !api_tenant_find(req->api, name))
        api_warn(req, "there is no tenant %.*s", API_SHORT(name));
}

/* Authenticates an HTTP request, checks its role and parameters, and calls its endpoint. */
static void on_request(void *arg, struct http_request *http)
{
    struct api *api = arg;
    struct api_request *req = api_request_new(api, http);
    api_authenticate(req);
    http_request_set_known(http, req->caller.role != API_ROLE_NONE);
    struct str method = http_method(http);
    const struct api_route *r = req->route = api_route_find(method, http_path(http));
    const char *fault = api_params_read(req);
    if (!str_to_u64(api_param(req, "req_id"), &req->id))
        req->id = hlc_now(&api->request_id, net_loop_time(api->conf.loop));
    req->is_change = !str_eq(method, STR("GET")) && !str_eq(method, STR("HEAD"));
    if (req->is_change)
        api_audit_begin(
            req); /* now, because the connection may be gone when the response is sent */
    if (api_console_handle(req))
        return;
    http_reply_header(http, "Cache-Control", STR("no-store"));
    if (r && !fault && req->caller.role >= r->role)
        api_bifromq_adapt(req);

    bool is_open = r && r->is_open &&
                   (req->caller.role == API_ROLE_METRICS || api->conf.is_metrics_open ||
                    (api->conf.is_health_open && r->fn != api_metrics));
    if (req->caller.role == API_ROLE_NONE && !is_open) {
        api_reply_unidentified(req);
    } else if (!r) {
        api_reply_text(req, 400, "no such path and method");
    } else if (req->caller.role < r->role && !is_open) {
        api_reply_text(req, 403, "the role of this token does not allow that");
    } else if (fault) {
        api_reply_text(req, 400, fault);
    } else if (api_params_check(req) && (is_open || api_scope_check(req))) {
        warn_about_unknown_tenant(req);
        r->fn(req);
    }
}

static bool is_credential(void *arg, struct str authorization)
{
    struct api_caller caller = {0};
    struct str token = api_bearer_token(authorization);
    if (token.p)
        api_identify_token(arg, token, &caller);
    return caller.role != API_ROLE_NONE;
}

/* Logs a request that the HTTP server rejected. */
static void on_refused(void *arg, const struct http_refusal *r)
{
    api_audit_log(arg, r->body, r->peer, r->status);
}

/* Passes a peer request to its subject.  The decoder has checked op. */
static void serve(struct api *api, const struct api_peer_request *request, struct api_peer_job *job)
{
    static api_peer_serve_fn *const table[] = {
        [API_PEER_LIST] = api_serve_list,         [API_PEER_KILL] = api_serve_kill,
        [API_PEER_SUB] = api_serve_sub,           [API_PEER_FACTS] = api_serve_facts,
        [API_PEER_TRACE] = api_serve_trace,       [API_PEER_RESTORE] = api_serve_restore,
        [API_PEER_TOP] = api_serve_top,           [API_PEER_MESSAGES] = api_serve_trace,
        [API_PEER_FAILURES] = api_serve_failures, [API_PEER_TENANTS] = api_serve_tenants,
        [API_PEER_HISTORY] = api_serve_history,   [API_PEER_DROPS] = api_serve_drops,
        [API_PEER_DROP_ALARMS] = api_serve_drops, [API_PEER_ACKNOWLEDGE] = api_serve_drops,
        [API_PEER_RESTORED] = api_serve_restore,  [API_PEER_TENANT_WAIT] = api_serve_tenant_wait,
        [API_PEER_MOVE] = api_serve_move,         [API_PEER_CONNECTORS] = api_serve_connectors,
        [API_PEER_DAMAGE] = api_serve_damage,     [API_PEER_HOST_FILES] = api_serve_host_files,
    };
    static_assert(countof(table) == API_PEER_OP_END, "every request has a row");
    table[request->op](api, request, job);
}

/* ---- start and end ---- */

/* Opens the HTTP server on the unix socket (is_local) or on TCP. */
static int listen_on(struct api *api, bool is_local, char out_error[API_ERROR_MAX])
{
    char error[256];
    struct http_server_conf conf = {
        .address = is_local ? NULL : api->conf.address,
        .unix_path = is_local ? api->conf.unix_path : NULL,
        .unix_group = is_local ? api->conf.unix_group : NULL,
        .tls = is_local ? NULL : api->conf.tls,
        .head_bytes_max = HEAD_BYTES_MAX,
        .body_bytes_max = api->conf.body_bytes_max,
        .large_prefix = "POST /retain",
        .large_bytes_max = api->conf.retained_bytes_max,
        .idle_usec_max = IDLE_USEC_MAX,
        .connection_count_max = api->conf.connection_count_max,
        .is_credential = is_credential,
        .request = on_request,
        .refused = on_refused,
        .arg = api,
    };
    int r = http_server_new(api->conf.loop, &conf, error, is_local ? &api->local : &api->tcp);
    if (r)
        snprintf(out_error, API_ERROR_MAX, "admin API: %s", error);
    return err_trace(r);
}

int api_files_read(const char *token_file, const char *console_dir, const struct log *log,
                   struct api_files *out, char out_error[API_ERROR_MAX])
{
    if (console_dir)
        out->console = api_console_read(console_dir);
    return token_file ? api_tokens_read(token_file, log, &out->tokens, out_error) : 0;
}

void api_files_swap(struct api *api, struct api_files *files)
{
    struct api_files old = {api->tokens, api->console};
    api->tokens = files->tokens;
    api->console = files->console;
    *files = old;
}

void api_files_deinit(struct api_files *files)
{
    files->tokens = api_tokens_free(files->tokens);
    files->console = api_console_free(files->console);
}

int api_new(const struct api_conf *conf, char out_error[API_ERROR_MAX], struct api **out_api)
{
    struct api *api = mem_new(sizeof *api);
    struct stat data;
    api->conf = *conf;
    api->data_device = conf->data_path && stat(conf->data_path, &data) == 0 ? data.st_dev : 0;
    api->started_at = net_clock_now();
    list_init(&api->requests);
    api_tenant_waits_open(api);
    api_traces_open(api);
    api_connector_hosts_open(api);
    api_logins_open(api);
    api_timed_backup_open(api);
    api_last_backup_open(api);

    struct api_files files = {0};
    int r = api_files_read(conf->token_file, conf->console_dir, conf->log, &files, out_error);
    api_files_swap(api, &files);
    if (r == 0 && conf->address)
        r = listen_on(api, false, out_error);
    if (r == 0 && conf->unix_path)
        r = listen_on(api, true, out_error);
    if (r) {
        api_free(api);
        return err_trace(r);
    }
    api_tenant_metrics_open(api);
    api_history_open(api);
    api_alarm_history_open(api);
    api_peer_open(api, serve);
    *out_api = api;
    return 0;
}

struct api *api_free(struct api *api)
{
    if (!api)
        return NULL;
    api_peer_close(api);
    net_timer_del(api->conf.loop, &api->salvage_timer);
    api_tenant_metrics_close(api);
    api_history_close(api);
    api_alarm_history_close(api);
    api_traces_close(api);
    api_connector_hosts_close(api);
    api_tenant_waits_close(api);
    api_logins_close(api);
    for (struct list *it; (it = list_pop_front(&api->requests)) != NULL;) { /* invariant 2 */
        struct api_request *request = container_of(it, struct api_request, link);
        net_timer_del(api->conf.loop, &request->deadline);
        request->api = NULL;
        request->http = NULL;
    }
    api_restore_free(api);
    api_timed_backup_close(api);
    http_server_free(api->tcp);
    http_server_free(api->local);
    api_console_free(api->console);
    api_tokens_free(api->tokens);
    api_bifromq_peaks_free(api->peaks);
    return mem_free(api);
}
