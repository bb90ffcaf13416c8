/* Requests, their parameters and their responses: what all endpoints use.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "alarm/alarm.h"
#include "alarm/cause.h"
#include "api/api.h"
#include "base/hlc.h"
#include "base/list.h"
#include "base/outcome.h"
#include "base/usec.h"
#include "codec/json.h"
#include "http/admin.h"
#include "http/server.h"

/* API_ROLE_METRICS may use only the open routes. */
enum api_role { API_ROLE_NONE, API_ROLE_METRICS, API_ROLE_READ, API_ROLE_OPERATE, API_ROLE_ADMIN };

#define API_COMMON_PARAMS "req_id header_encoding tenant_id client_type client_meta_*"

struct api_request;
struct broker_tenant;
struct cluster_member;

struct api_route {
    const char *method, *path;
    enum api_role role;
    bool is_open; /* needs no token if api_conf.is_metrics_open is set */
    void (*fn)(struct api_request *req);
    const char *params;      /* separated by spaces; "!" marks a required one, "*" a prefix */
    const char *body, *what; /* descriptions of the body and of the endpoint, for docs/API.md */
    const char *body_type, *answer_type;
};

/* The callback interface of the module: answers a peer request, at once or later, with
 * api_peer_job_end.  api.c has the table of these functions. */
struct api_peer_job;
struct api_peer_request;
typedef void api_peer_serve_fn(struct api *api, const struct api_peer_request *request,
                               struct api_peer_job *job);

struct api {
    struct api_conf conf;
    struct http_server *tcp, *local; /* the servers on TCP and on the unix socket */
    api_peer_serve_fn *serve;
    struct list requests;     /* open requests */
    struct list tenant_waits; /* tenant_change.c */
    struct hlc request_id;    /* the last generated request ID */
    usec_t started_at;
    struct net_timer salvage_timer; /* damage.c */
    bool is_salvaging, has_damaged_routes;
    struct alarm_explained explained; /* health/failing.c */
    uint64_t data_device;             /* from the start, as that disk may hang later; 0: none */
    /* Each of these types is private to one file. */
    struct api_tokens *tokens;   /* NULL: no token file */
    struct api_console *console; /* NULL: no console */
    struct api_logins *logins;
    struct api_traces *traces;
    struct api_restore *restore; /* NULL: none */
    struct api_timed_backup *timed_backup;
    uint64_t backup_saved_sec; /* without a cluster: of the last backup, since 1970; 0: none */
    struct api_bifromq_peaks *peaks; /* NULL: none were needed */
    struct api_tenant_metrics *tenant_metrics;
    struct api_history *history;
    struct api_alarm_history *alarm_history;
    struct api_connector_hosts *connector_hosts;
};

struct api_param {
    struct str_owned name, value; /* decoded */
    bool is_in_query;
};

/* Who has sent a request. */
struct api_caller {
    enum api_role role;
    const struct broker_tenant
        *tenant;        /* the role applies only there; NULL: to the whole cluster */
    char who[512];      /* for the audit log */
    char name[256];     /* for the console */
    char user[256];     /* for bans: the person, or the name of a token in the file; empty: none */
    char why[200];      /* a valid token was refused; empty: no */
    bool is_of_file;    /* a token of the file */
    bool is_undecided;  /* the key of that token may still come */
    bool is_from_proxy; /* the token is in the header, where a proxy puts it */
    bool has_session;   /* of the console */
};

struct api_answer {
    int status;
    const char *type;
    struct str body;
};

/* What another dialect of the API changes for one request. All zero: nothing. */
struct api_dialect {
    struct str_owned publisher; /* of its message */
    uint8_t kill_reason;
    /* A new body goes to `room`. */
    void (*translate)(struct api_request *req, struct api_answer *answer, struct buf *room);
};

/* An open request. */
struct api_request {
    struct list link;
    struct api *api;           /* NULL: the API was freed, so responses are dropped */
    struct http_request *http; /* NULL if api is NULL, and in requests of the node itself */
    struct api_caller caller;
    const struct api_route *route; /* NULL: unknown path or method */
    uint64_t id;                   /* req_id of the client, or a generated one */
    bool is_unchanged;             /* for HTTP_ADMIN_UNCHANGED */
    bool is_change;                /* neither GET nor HEAD: goes to the audit log */
    struct buf audit, audit_values;
    struct buf warning;        /* for HTTP_ADMIN_WARNING */
    struct net_timer deadline; /* see api_request_set_deadline */
    struct api_param *param;
    size_t param_count, param_cap;
    struct api_dialect dialect;
};

/* The endpoints: all functions of routes.def. */
#define X(method, path, role, is_open, fn, ...) void fn(struct api_request *req);
#include "api/routes.def"
#undef X

/* ---- request.c ---- */

/* http NULL: a request of the node itself, whose response is dropped. */
struct api_request *api_request_new(struct api *api, struct http_request *http);

/* Calls fn after this time, unless the request has ended or the API was freed. */
void api_request_set_deadline(struct api_request *req, usec_t span,
                              void (*fn)(void *arg, usec_t now), void *arg);

struct stores_client *api_stores_client(const struct api *api);
/* NULL: there is no such tenant, or it was removed. */
struct broker_tenant *api_tenant_find(const struct api *api, struct str name);
/* The time of the cluster, since 1970. */
usec_t api_wall_time(const struct api *api);

/* True when the name of a header begins with prefix, ignoring case. */
bool api_has_prefix_nocase(struct str name, struct str prefix);

/* Takes the next name from the parameters of a route.  *out_mark is its last character, which is cut
 * off if it is '!' or '*'. */
bool api_route_param_next(struct str *list, struct str *out, char *out_mark);

const char *api_role_name(enum api_role role);

/* Adds a sentence to a response with status 200 or 404, outside of its body, which programs compare. */
void api_warn(struct api_request *req, const char *fmt, ...) print_like(2, 3);
/* For "%.*s" in such a sentence: the start of a name. */
#define API_SHORT(name) (int)usec_min((name).n, 60), (name).p

/* Sends the response and frees the request. */
void api_reply(struct api_request *req, int status, const char *type, struct str body);
void api_reply_text(struct api_request *req, int status, const char *text);
/* Sends a 200 and empties body. */
void api_reply_json(struct api_request *req, struct buf *body);
/* The same for a body that ends in an open list.  after: where the next page begins; empty: none. */
void api_reply_page(struct api_request *req, struct buf *body, struct str after);

/* Begin and end a streamed response; http_reply_part sends its parts.  The end frees req. */
void api_stream_begin(struct api_request *req, const char *type);
void api_stream_end(struct api_request *req);

/* Sends the status and text for this outcome. */
void api_reply_outcome(struct api_request *req, enum outcome o);
/* Sends a 200 with a list of names. */
void api_reply_names(struct api_request *req, const char *const *name, size_t count);

/* ---- audit.c ---- */

/* Adds the address of the client to req->caller.who. */
void api_who_append_address(struct api_request *req);
/* Notes the request line and the parameters, unless that was done already. */
void api_audit_begin(struct api_request *req);
/* Notes the new values of a change, and hides "password". A body that may have one must have passed its
 * checks. */
void api_audit_set_values(struct api_request *req, const struct codec_json *values);
void api_audit_end(struct api_request *req, int status);
void api_audit_log(const struct api *api, struct str what, const char *who, int status);

/* ---- param_read.c ---- */

/* Copies the parameters of req->route to req. Returns NULL, or what is wrong. */
const char *api_params_read(struct api_request *req);
void api_params_free(struct api_request *req);
const struct api_param *api_param_find(const struct api_request *req, const char *name);
bool api_route_has_param(const struct api_route *r, struct str name);
/* Takes the next pair of a query. A NUL follows the name. */
bool api_query_next(struct str *rest, struct buf *out_name, struct str *out_encoded);

/* ---- param.c ---- */

/* A header of HTTP; empty when absent, and after the connection has closed. */
struct str api_header(const struct api_request *req, const char *name);
/* Empty when absent. It lives until the response. */
struct str api_param(const struct api_request *req, const char *name);
/* The same for a subscription, in the spelling of the stores. It lives until the end of the turn. */
struct str api_param_filter(const struct api_request *req, const char *name);
/* Replace or add a parameter, and remove those with a prefix, before the endpoint reads them. */
void api_param_set(struct api_request *req, const char *name, struct str value);
void api_params_remove(struct api_request *req, struct str prefix);
/* For objects whose names are unique in the cluster: false if tenant_id names another tenant than
 * their owner. */
bool api_param_allows_tenant(const struct api_request *req, struct str owner);
/* Reads a parameter with a number from min to max, or default_value when there is no such parameter.
 * On an error, sends a 400 with the name of the parameter and returns false. */
must_use bool api_param_number(struct api_request *req, const char *name, uint64_t min,
                               uint64_t max, uint64_t default_value, uint64_t *out);

/* Reads a parameter with the UUID of a node.  On an error, sends a 400 and returns false. */
must_use bool api_param_node(struct api_request *req, const char *name, struct uuid *out);

/* Parses the body as JSON of this kind.  The caller frees the result.  On an error, sends a 400 and
 * returns NULL. */
struct codec_json *api_body_parse(struct api_request *req, enum codec_json_kind kind);
/* For optional bodies. Generated clients for Go send null in place of none. */
bool api_has_json_body(const struct api_request *req);

/* For optional parameters that narrow a change: when the parameter is present but empty, sends a 400 and
 * returns false.  Scripts send an empty parameter when a variable is not set. */
must_use bool api_require_not_empty(struct api_request *req, const char *name);

/* Reads an optional parameter that must be one of these words, separated by spaces.  On an error,
 * sends a 400 and returns false. */
must_use bool api_require_word(struct api_request *req, const char *name, const char *words);

/* With "check_only: true", an endpoint calls api_reply_valid instead of changing anything. */
bool api_is_check_only(const struct api_request *req);
void api_reply_valid(struct api_request *req);

/* ---- upgrade.c ---- */

bool api_is_format_held(const struct api *api);
/* Sends a 409 that says why the cluster has not switched to the newest data format. */
void api_reply_old_format(struct api_request *req);
/* While the format lacks the feature, does the same and returns false. */
must_use bool api_require_upgraded(struct api_request *req, enum format_feature need);

/* ---- json.c ---- */

/* Begins a member of an object, or an element of an array if name is NULL.  Writes a comma first
 * unless this is the first one. */
void api_put_key(struct buf *b, const char *name);
/* Open an object or an array.  The caller closes it. */
void api_put_object(struct buf *b, const char *name);
void api_put_array(struct buf *b, const char *name);
/* Writes an array; elements has no brackets. */
void api_put_list(struct buf *b, const char *name, const struct buf *elements);
void api_put_json(struct buf *b, const char *name, struct str json);
void api_put_text(struct buf *b, const char *name, struct str v);
void api_put_number(struct buf *b, const char *name, uint64_t v);
void api_put_bool(struct buf *b, const char *name, bool v);
void api_put_uuid(struct buf *b, const char *name, const struct uuid *v);
/* Appends NAME="VALUE" for a metric, with a comma unless it is the first label. */
void api_put_label(struct buf *b, const char *name, struct str value);
/* Adds the list of the nodes that did not answer, unless it is empty. */
void api_put_incomplete(struct buf *b, const struct buf *unanswered);
/* Parses JSON of a node or a store; NULL if it is invalid.  The caller frees the result. */
struct codec_json *api_json_parse(struct str text);
bool api_json_text_eq(struct str a, struct str b);
/* Appends a member to the object that is open in b. */
void api_put_member(struct buf *b, struct str key, const struct codec_json *value);
/* Merges a patch into an object (RFC 7396, first level only).  old and is_ignored may be NULL. */
void api_json_merge(const struct codec_json *old, const struct codec_json *patch,
                    bool (*is_ignored)(struct str key, const struct codec_json *value),
                    struct buf *out);

/* ---- name.c ---- */

/* True for a dead member that was removed or forgotten. */
bool api_node_is_gone(const struct cluster_view *v, const struct cluster_member *m);

#define API_NODE_NAME 80
void api_node_name(const struct cluster_view *v, const struct cluster_member *m,
                   char out[API_NODE_NAME]);

/* Returns the nodes of the roster in the order of their names, then NULL.  v may be NULL.  The caller frees the
 * array. */
const struct cluster_member **api_members_sorted(const struct cluster_view *v);

/* Reads the UUID of a node, its name, or a prefix of the UUID with at least 4 characters.  A name or
 * prefix must match exactly one member. */
must_use bool api_node_parse(const struct api *api, struct str text, struct uuid *out);

/* Appends the IDs and addresses of the members that the text may mean; returns their number. */
unsigned api_node_candidates_put(const struct api *api, struct str text, struct buf *out);

/* Convert a range ID to and from "EPOCH-ID", both in hexadecimal. */
struct kv_range_id;
#define API_RANGE_TEXT 34
void api_range_format(const struct kv_range_id *id, char out[API_RANGE_TEXT]);
must_use bool api_range_parse(struct str s, struct kv_range_id *out);

must_use bool api_hex_decode(struct str s, struct buf *out);

/* The tenant with this loginName; NULL: none. */
const struct broker_tenant *api_tenant_of_login_name(const struct api *api, struct str name);
