/* Endpoints for backups and restores.  SPDX-License-Identifier: Apache-2.0
 *
 * A client takes a cut (a consistent view of all ranges), reads the ranges one after the other, and
 * ends the backup.  Every replica of a range keeps the cut, so any node can answer each request.
 * A restore belongs to the node that began it, because a row can be split over two requests.
 *
 * The settings are rows as well: the traffic rules, the rules of the balancers, and whether the
 * cluster keeps the defaults of an older version.
 *
 * A backup has one more store, without rows, whose name marks the data format.  Every version of
 * bilrostctl copies that name and asks the cluster for it, so a node that lacks the format refuses the
 * restore before anything is changed.  Backups of format 1 have no mark. */
#include <stdio.h>

#include "api/cluster/cluster_priv.h"
#include "api/peer/peer_priv.h"
#include "base/hex.h"
#include "base/mem.h"
#include "cluster/cluster.h"
#include "kv/kv.h"
#include "kv_client/copy.h"
#include "net/loop.h"
#include "stores/restore.h"

#define TAKE_USEC (20 * USEC_SEC) /* for repeated attempts while leaders change */
#define READ_USEC (30 * USEC_SEC) /* enough for a new leader */
#define SETTINGS "settings"
#define FORMAT_MARK "format." /* and its number */
#define FIRST_MARKED_FORMAT 3u

static const uint8_t setting_spaces[] = {CLUSTER_SPACE_TRAFFIC, CLUSTER_SPACE_BALANCER_RULE};

/* The format that a name marks; 0 for other names, also for the marks of newer versions. */
static unsigned format_of_mark(struct str name)
{
    bool is_mark = name.n == sizeof FORMAT_MARK && str_has_prefix(name, STR(FORMAT_MARK));
    unsigned format = is_mark ? (unsigned)(name.p[name.n - 1] - '0') : 0;
    return format >= FIRST_MARKED_FORMAT && format <= FORMAT_NEWEST ? format : 0;
}

/* The format from which a row of the settings says that the cluster was upgraded; 0 for other rows. */
static enum format format_of_upgrade_mark(struct str key)
{
    for (enum format from = FORMAT_UNMARKED; from < FORMAT_NEWEST; from++)
        if (str_eq(key, str_of(format_upgrade_mark(from))))
            return from;
    return 0;
}

/* Gets the clients of the stores that a backup contains; during an upgrade, the accounts store may
 * be missing.  If there are none, sends a 409 and returns false. */
static bool require_stores(struct api_request *req, struct kv_copy_stores *out)
{
    struct stores_client *client = api_stores_client(req->api);
    *out = (struct kv_copy_stores){.count = 0};
    for (size_t i = 0; req->api->conf.kv && stores_restore_store_name(i); i++) {
        struct kv_client *c = stores_restore_client(client, i);
        if (c)
            out->client[out->count++] = c;
    }
    if (out->count == 0)
        api_reply_text(req, 409, "this node has its stores in memory, without ranges");
    return out->count > 0;
}

static void reply_backup_outcome(struct api_request *req, enum outcome o)
{
    if (o == OUTCOME_OK)
        api_reply_text(req, 200, "OK");
    else if (o == OUTCOME_E_CONFLICT)
        api_reply_text(
            req, 409,
            "another backup, a restore or a change of ranges is running, or this backup has "
            "ended: try again");
    else if (o == OUTCOME_E_INVALID)
        api_reply_text(req, 409, "a range refuses this request as invalid");
    else
        api_reply_text(req, 503, "a range does not answer: see bilrostctl status");
}

static void cut_command_done(void *arg, enum outcome outcome)
{
    reply_backup_outcome(arg, outcome);
}

/* ---- backup ---- */

/* Lets the client see whether it writes the backup to the disk of this node. A path would not do:
 * the client may have other mounts, or no access to data_dir. */
static void put_file_system(const struct api *api, struct buf *b)
{
    if (!api->data_device || !api->conf.disk_space)
        return;
    api_put_number(b, "dataDevice", api->data_device);
    api_put_number(b, "dataDeviceBytes", api->conf.disk_space(api->conf.arg).total_bytes);
}

void api_backup_put_head(const struct api *api, uint64_t id, struct buf *b)
{
    char text[16];
    hex_format_u64(id, text);
    buf_put_u8(b, '{');
    api_put_text(b, "id", str_view(text, sizeof text));
    api_put_number(b, "createdAt", api_wall_time(api) / USEC_MSEC);
    api_put_text(b, "cluster", str_of(api->conf.env));
    api_put_text(b, "version", str_of(api->conf.version));
    put_file_system(api, b);
    api_put_key(b, "ranges");
    buf_put_str(b, STR("[{\"store\":\"" SETTINGS "\",\"id\":\"all\"}"));
    unsigned format = api->conf.data_format->recorded; /* another node may write it already */
    buf_printf(b, ",{\"store\":\"" FORMAT_MARK "%u\",\"id\":\"all\"}", format);
}

static void range_open(const char *store, const struct kv_range_id *id, struct buf *b)
{
    char text[API_RANGE_TEXT];
    api_range_format(id, text);
    api_put_object(b, NULL);
    api_put_text(b, "store", str_of(store));
    api_put_text(b, "id", str_of(text));
}

void api_backup_put_range(const char *store, const struct kv_range_id *id, struct buf *b)
{
    range_open(store, id, b);
    buf_put_u8(b, '}');
}

static void put_bound(struct buf *b, const char *name, struct str key)
{
    api_put_key(b, name);
    buf_put_u8(b, '"');
    hex_put(b, key);
    buf_put_u8(b, '"');
}

/* With the bounds, the client can prove that no range is missing. */
static void put_ranges(const char *store, const struct kv_client *c, struct buf *b)
{
    struct kv_cut_range r;
    for (size_t i = 0; kv_client_cut_range_at(c, i, &r); i++) {
        range_open(store, &r.id, b);
        put_bound(b, "startKey", r.start);
        put_bound(b, "endKey", r.end);
        buf_put_u8(b, '}');
    }
}

/* Describes the new backup to the client: its ID, and the ranges to read. */
static void cut_take_done(void *arg, enum outcome outcome, uint64_t id)
{
    struct api_request *req = arg;
    struct buf b = {0}, stores = {0};
    const char *name;
    if (outcome != OUTCOME_OK || !req->api) {
        reply_backup_outcome(req, outcome);
        return;
    }
    api_backup_put_head(req->api, id, &b);
    for (size_t i = 0; (name = stores_restore_store_name(i)) != NULL; i++) {
        const struct kv_client *c = stores_restore_client(api_stores_client(req->api), i);
        if (!c)
            continue;
        put_ranges(name, c, &b);
        api_put_text(&stores, NULL, str_of(name));
    }
    buf_put_u8(&b, ']');
    api_put_list(&b, "stores", &stores);
    buf_put_u8(&b, '}');
    buf_deinit(&stores);
    api_reply_json(req, &b);
}

void api_backup_take(struct api_request *req)
{
    struct kv_copy_stores stores;
    if (require_stores(req, &stores))
        kv_client_cut_take(&stores, usec_add(net_loop_now(req->api->conf.loop), TAKE_USEC),
                           cut_take_done, req);
}

/* Reads the stores and the id of the backup.  On an error, sends the response and returns false. */
static bool require_backup(struct api_request *req, struct kv_copy_stores *stores, uint64_t *out_id)
{
    if (!require_stores(req, stores))
        return false;
    if (hex_parse_u64(api_param(req, "backup_id"), out_id))
        return true;
    api_reply_text(req, 400, "backup_id is not an id as in the answer of POST /backup");
    return false;
}

/* Replicas drop a cut that is not renewed for a minute. */
void api_backup_renew(struct api_request *req)
{
    struct kv_copy_stores stores;
    uint64_t id;
    req->is_change = false; /* it would fill the audit log every few seconds */
    if (require_backup(req, &stores, &id))
        kv_client_cut_keep(&stores, id, cut_command_done, req);
}

void api_backup_end(struct api_request *req)
{
    struct kv_copy_stores stores;
    uint64_t id;
    if (require_backup(req, &stores, &id))
        kv_client_cut_drop(&stores, id, cut_command_done, req);
}

/* Sends the settings as rows.  Each key begins with the byte of its space in the cluster table. */
static void reply_settings(struct api_request *req)
{
    const struct cluster_view *view = req->api->conf.cluster_view;
    const struct cluster_row *row;
    struct buf rows = {0}, key = {0};
    for (size_t i = 0; view && i < countof(setting_spaces); i++)
        for (size_t at = 0; (row = cluster_row_next(view, setting_spaces[i], STR(""), &at));) {
            key.n = 0;
            buf_put_u8(&key, setting_spaces[i]);
            buf_put_str(&key, row->key);
            kv_client_row_put(&rows, buf_str(&key), row->value);
        }

    const struct api_data_format *format = req->api->conf.data_format;
    if (format->oldest < format->recorded) /* otherwise the format of the backup says so */
        kv_client_row_put(&rows, str_of(format_upgrade_mark(format->oldest)), STR("1"));

    api_reply(req, 200, "application/octet-stream", buf_str(&rows));
    buf_deinit(&rows);
    buf_deinit(&key);
}

static void cut_read_done(void *arg, const struct kv_reply *reply)
{
    if (reply->outcome == OUTCOME_OK)
        api_reply(arg, 200, "application/octet-stream", reply->bytes);
    else if (reply->outcome == KV_CUT_E_UNREADABLE)
        api_reply_text(arg, 503,
                       "the leader of a range cannot read its rows, and its disk may be damaged: "
                       "see bilrostctl status");
    else
        reply_backup_outcome(arg, reply->outcome);
}

/* Checks the store of the request.  On an error, sends a 404 and returns false. */
static bool require_store_name(struct api_request *req)
{
    const char *name;
    for (size_t i = 0; (name = stores_restore_store_name(i)) != NULL; i++)
        if (str_eq(api_param(req, "store_name"), str_of(name)))
            return true;
    api_reply_text(
        req, 404,
        "a backup has no such store: use inbox.store, retain.store, accounts.store or " SETTINGS);
    return false;
}

/* Sends the next page of rows of one range.  An empty page ends the range; the settings have only
 * one page. */
void api_backup_read(struct api_request *req)
{
    struct kv_copy_stores stores;
    struct kv_cut_read q = {.deadline = usec_add(net_loop_now(req->api->conf.loop), READ_USEC)};
    struct str store = api_param(req, "store_name"), hex = api_param(req, "after");
    struct buf after = {0};
    if (!require_backup(req, &stores, &q.id))
        return;
    if (str_eq(store, STR(SETTINGS)) || format_of_mark(store) != 0) {
        if (hex.n > 0 || format_of_mark(store) != 0)
            api_reply(req, 200, "application/octet-stream", STR(""));
        else
            reply_settings(req);
        return;
    }
    if (!require_store_name(req))
        return;
    if (api_range_parse(api_param(req, "range_id"), &q.range) && api_hex_decode(hex, &after)) {
        q.after = buf_str(&after);
        kv_client_cut_read(kv_client_get(kv_store_of_name(req->api->conf.kv, store), /*loop=*/0),
                           &q, cut_read_done, req);
    } else {
        api_reply_text(req, 400, "range_id and after must be as in the answer of POST /backup");
    }
    buf_deinit(&after);
}

/* ---- restore ---- */

struct api_restore {
    struct stores_restore *stores;
    struct api_request *request; /* the request in progress; NULL: none */
    uint64_t id;                 /* the ID of the request that began the restore */
    uint64_t route_max;          /* of the request that ends it */
    bool is_ending;              /* the client has sent all rows */
    enum format oldest_format;   /* api_data_format.oldest of the cluster that took the backup */
    unsigned unable_node_count;  /* nodes that did not answer or do not support restores */
};

static struct api_restore *restore_free(struct api_restore *r)
{
    if (r)
        stores_restore_free(r->stores);
    return mem_free(r);
}

void api_restore_free(struct api *api)
{
    /* If the node stops during a request, restore_step_done frees the restore. */
    if (api->restore && !api->restore->request)
        restore_free(api->restore);
    api->restore = NULL;
}

/* Answers the request in progress, and frees the restore after its last step has succeeded. */
static void restore_step_done(void *arg, enum outcome outcome)
{
    struct api_restore *r = arg;
    struct api_request *req = r->request;
    char text[128];
    r->request = NULL;
    if (!req->api) {
        restore_free(r);
        api_reply_text(req, 503, "");
        return;
    }
    bool has_ended =
        r->is_ending && outcome == OUTCOME_OK && !stores_restore_has_routes_left(r->stores);
    if (has_ended) {
        req->api->conf.mark_upgraded(req->api->conf.arg, r->oldest_format);
        req->api->restore = restore_free(r);
    }
    snprintf(text, sizeof text, "{\"id\":\"%016llx\",\"maxContentLength\":%zu,\"ended\":%s}",
             (unsigned long long)req->id, req->api->conf.body_bytes_max,
             has_ended ? "true" : "false");
    if (outcome == OUTCOME_OK)
        api_reply(req, 200, "application/json", str_of(text));
    else if (outcome == OUTCOME_E_INVALID)
        api_reply_text(req, 400, "these are not rows of a backup");
    else if (outcome == OUTCOME_E_FULL)
        api_reply_text(req, 503,
                       "this node cannot write a temporary file in data_dir: free space there, "
                       "then begin the restore again");
    else if (outcome == OUTCOME_E_CONFLICT)
        api_reply_text(req, 409,
                       "another restore or a change of ranges is running: begin the restore again");
    else
        api_reply_text(
            req, 503,
            "a range does not answer: see bilrostctl status, then begin the restore again");
}

static void local_disconnect_done(void *arg, enum outcome outcome)
{
    api_peer_job_end(arg, outcome == OUTCOME_OK ? &(struct api_peer_answer){.count = 1} : NULL);
}

void api_serve_restore(struct api *api, const struct api_peer_request *request,
                       struct api_peer_job *job)
{
    if (request->op == API_PEER_RESTORED)
        stores_restore_disconnect_clients(api->conf.stores, local_disconnect_done, job);
    else
        api_peer_job_end(job, &(struct api_peer_answer){.count = 1});
}

/* A node that has missed the request notices the restore when it next verifies its sessions. */
static void on_disconnect_answer(void *arg, const struct uuid *node,
                                 const struct api_peer_answer *answer)
{
    (void)arg;
    (void)node;
    (void)answer;
}

static void disconnect_done(void *arg)
{
    struct api_restore *r = arg;
    if (r->request->api && r->is_ending)
        stores_restore_end(r->stores, r->route_max, restore_step_done, r);
    else
        restore_step_done(r, OUTCOME_OK);
}

/* Disconnects the clients of the former sessions while the stores are frozen: no connection has a
 * restored session yet. */
static void disconnect_clients(void *arg, enum outcome outcome)
{
    struct api_restore *r = arg;
    if (outcome != OUTCOME_OK)
        restore_step_done(r, outcome);
    else if (r->request->api && stores_restore_has_sessions(r->stores))
        api_peer_call_all(r->request->api, &(struct api_peer_request){.op = API_PEER_RESTORED},
                          on_disconnect_answer, disconnect_done, r);
    else
        disconnect_done(r);
}

static void on_node_answer(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct api_restore *r = arg;
    (void)node;
    r->unable_node_count += answer == NULL;
}

/* Begins the restore if all nodes have confirmed that they support it. */
static void restore_check_done(void *arg)
{
    struct api_restore *r = arg;
    struct api_request *req = r->request;
    if (!req->api) {
        restore_step_done(r, OUTCOME_E_STOPPED);
        return;
    }
    if (r->unable_node_count == 0) {
        stores_restore_begin(r->stores, disconnect_clients, r);
        return;
    }
    req->api->restore = restore_free(r);
    api_reply_text(
        req, 409, "a node does not answer, and a restore needs all of them: see bilrostctl status");
}

/* Copies the names of the stores without FORMAT_MARK.  Returns the format. */
static unsigned take_format_mark(struct str names, struct buf *out_stores)
{
    struct str name;
    unsigned format = 1;
    while (names.n && str_next(&names, ' ', &name))
        if (format_of_mark(name) != 0)
            format = format_of_mark(name);
        else
            buf_printf(out_stores, "%s%.*s", out_stores->n ? " " : "", STR_ARG(name));
    return format;
}

/* Checks the request and prepares the restore.  On an error, sends the response and returns
 * NULL. */
static struct stores_restore *restore_new(struct api_request *req, unsigned *out_format)
{
    struct api *api = req->api;
    struct kv_copy_stores stores;
    if (!require_stores(req, &stores))
        return NULL;
    struct buf names = {0};
    unsigned format = *out_format = take_format_mark(api_param(req, "store_name"), &names);
    struct stores_restore *r = stores_restore_new(api_stores_client(api), buf_str(&names));
    buf_deinit(&names);
    bool is_confirmed = str_eq(api_param(req, "confirm"), STR("replaces-all"));
    if (!r)
        api_reply_text(req, 404,
                       "this node does not know all stores of the backup: upgrade it first");
    else if (format > api->conf.data_format->in_use)
        api_reply_old_format(req);
    else if (!is_confirmed)
        api_reply_text(req, 400,
                       "confirm must be replaces-all: the contents of these stores are replaced");
    else if (api->restore && api->restore->request)
        api_reply_text(req, 409, "another restore is running");
    else
        return r;
    return stores_restore_free(r);
}

void api_restore_begin(struct api_request *req)
{
    struct api *api = req->api;
    unsigned format;
    struct stores_restore *stores = restore_new(req, &format);
    if (!stores)
        return;
    api_restore_free(api);
    struct api_restore *r = api->restore = mem_new(sizeof *r);
    r->stores = stores;
    r->oldest_format = format;
    r->request = req;
    r->id = req->id;
    api_peer_call_all(api, &(struct api_peer_request){.op = API_PEER_RESTORE}, on_node_answer,
                      restore_check_done, r);
}

/* Makes req the request in progress of the restore that it names.  If that restore is unknown or
 * busy, sends a 409 and returns NULL. */
static struct api_restore *restore_claim(struct api_request *req)
{
    struct api_restore *r = req->api->restore;
    uint64_t id;
    if (!r || r->request || !hex_parse_u64(api_param(req, "restore_id"), &id) || id != r->id) {
        api_reply_text(req, 409, "this restore does not run on this node: begin it again");
        return NULL;
    }
    r->request = req;
    return r;
}

/* Writes the rows to the cluster table.  The first byte of each key is its space in that table. */
static void restore_settings(struct api_restore *r, struct str rows)
{
    struct cluster_view *view = r->request->api->conf.cluster_view;
    struct str key, value;
    bool is_valid = true;
    while (is_valid && kv_client_row_next(&rows, &key, &value)) {
        if (format_of_upgrade_mark(key) != 0) {
            r->oldest_format = format_of_upgrade_mark(key);
            continue;
        }
        is_valid = key.n > 1 && memchr(setting_spaces, key.p[0], sizeof setting_spaces);
        if (is_valid && view) /* a node without a cluster has no such settings */
            is_valid =
                cluster_row_put(view, (uint8_t)key.p[0], str_view(key.p + 1, key.n - 1), value);
    }
    restore_step_done(r, is_valid && rows.n == 0 ? OUTCOME_OK : OUTCOME_E_INVALID);
}

void api_restore_put(struct api_request *req)
{
    struct str store = api_param(req, "store_name");
    struct api_restore *r;
    if ((!str_eq(store, STR(SETTINGS)) && !require_store_name(req)) || !(r = restore_claim(req)))
        return;
    req->is_change = false; /* the audit log has the begin and the end of a restore */
    if (str_eq(store, STR(SETTINGS)))
        restore_settings(r, http_body(req->http));
    else
        stores_restore_put(r->stores, store, http_body(req->http), restore_step_done, r);
}

void api_restore_end(struct api_request *req)
{
    uint64_t limit;
    if (!api_param_number(req, "limit", 1, UINT32_MAX, UINT64_MAX, &limit))
        return;
    struct api_restore *r = restore_claim(req);
    if (!r)
        return;

    r->route_max = limit;
    r->is_ending = true;
    stores_restore_flush(r->stores, disconnect_clients, r);
}
