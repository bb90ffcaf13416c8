/* Endpoints for members, keys, services and traffic rules.  SPDX-License-Identifier: Apache-2.0
 *
 * Rules and groups are rows of the cluster table: they are the same on all nodes and survive
 * restarts. Keys are never returned, only their fingerprints. */
#include <stdio.h>

#include "api/cluster/cluster_priv.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/text.h"
#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "cluster/keyring.h"
#include "cluster/traffic.h"
#include "codec/json.h"
#include "net/address.h"
#include "net/loop.h"

#define NO_CLUSTER_TEXT "this node is not part of a cluster: clusterConfig.enable is false"

static const char *const services[] = {"mqtt.broker", "dist.server", "inbox.server",
                                       "retain.server", "session.dict"};

bool api_require_cluster(struct api_request *req)
{
    if (req->api->conf.cluster_view)
        return true;
    api_reply_text(req, 409, NO_CLUSTER_TEXT);
    return false;
}

/* ---- members ---- */

/* Labels are texts of the form NAME=VALUE, because scripts look for the keys of this object in
 * its text. */
static void put_labels(const struct cluster_member *m, struct buf *b)
{
    api_put_text(b, "zone", cluster_member_label(m, STR(CLUSTER_LABEL_ZONE)));
    api_put_array(b, "labels");
    for (struct str rest = m->labels, label; rest.n > 0 && str_next(&rest, ',', &label);)
        api_put_text(b, NULL, label);
    buf_put_u8(b, ']');
}

static void put_member(const struct api *api, const struct cluster_member *m, struct buf *b)
{
    static const char *const state[] = {"alive", "suspect", "dead", "left"};
    const struct cluster_view *cluster_view = api->conf.cluster_view;
    struct buf why = {0};
    char rpc[160], name[API_NODE_NAME];
    usec_t now = net_loop_now(api->conf.loop);
    uint32_t flags = m->state <= CLUSTER_ST_SUSPECT ? m->flags : 0; /* dead members are not ready */
    cluster_member_state_format(cluster_view, m, &why);
    net_address_join(m->rpc_host, m->rpc_port, rpc, sizeof rpc);
    api_put_object(b, NULL);
    api_put_uuid(b, "id", &m->uuid);
    api_node_name(cluster_view, m, name);
    api_put_text(b, "name", str_of(name));
    api_put_text(b, "address", str_of(m->host));
    api_put_number(b, "port", m->port);
    api_put_number(b, "pid", m->pid);
    api_put_text(b, "state", str_of(state[m->state]));
    api_put_text(b, "why", buf_str(&why));
    api_put_number(b, "sinceSeconds", now > m->since ? (now - m->since) / USEC_SEC : 0);
    api_put_number(b, "epoch", m->epoch);
    api_put_number(b, "incarnation", m->incarnation);
    api_put_bool(b, "ready", (flags & CLUSTER_FLAG_READY) && !(flags & CLUSTER_FLAG_SICK));
    api_put_bool(b, "sick", flags & CLUSTER_FLAG_SICK);
    api_put_bool(b, "draining", flags & CLUSTER_FLAG_DRAINING);
    api_put_bool(b, "degraded", flags & CLUSTER_FLAG_DEGRADED);
    api_put_bool(b, "storageFailed", flags & CLUSTER_FLAG_STORAGE_FAILED);
    if (m->flags & CLUSTER_FLAG_ARBITER)
        api_put_bool(b, "arbiter", true);
    if (cluster_is_revoked(cluster_view, &m->uuid))
        api_put_bool(b, "revoked", true);
    if (cluster_admin_state_get(cluster_view, &m->uuid) == CLUSTER_ADMIN_REMOVE ||
        cluster_is_lost(cluster_view, m))
        api_put_bool(b, "removed", true);
    api_put_number(b, "rttMicroseconds", m->rtt);
    api_put_number(b, "flaps", m->flaps);
    api_put_text(b, "rpc", str_of(rpc));
    api_put_text(b, "api", str_of(m->api));
    api_put_text(b, "release", str_of(m->release));
    if (m->commit[0])
        api_put_text(b, "commit", str_of(m->commit));
    api_put_number(b, "protocolMin", m->version_min);
    api_put_number(b, "protocolMax", m->version_max);
    put_labels(m, b);
    buf_put_u8(b, '}');
    buf_deinit(&why);
}

void api_put_members(const struct api *api, struct buf *b)
{
    const struct cluster_view *cluster_view = api->conf.cluster_view;
    const struct cluster_member **all = api_members_sorted(cluster_view);
    buf_put_u8(b, '{');
    api_put_text(b, "env", str_of(api->conf.env));
    api_put_uuid(b, "local", &api->conf.node);
    api_put_bool(b, "joined", cluster_view && cluster_is_joined(cluster_view));
    api_put_array(b, "nodes");
    for (size_t i = 0; all[i]; i++)
        put_member(api, all[i], b);
    mem_free(all);
    buf_put_u8(b, ']');
    api_put_addresses(cluster_view, b);
    buf_put_u8(b, '}');
}

void api_cluster(struct api_request *req)
{
    struct buf b = {0};
    api_put_members(req->api, &b);
    api_reply_json(req, &b);
}

/* Revokes a certificate or accepts it again.  The node need not be a known member. */
static void set_revoked(struct api_request *req, bool is_revoked)
{
    struct uuid node;
    if (!api_require_cluster(req) || !api_param_node(req, "node_id", &node))
        return;
    if (is_revoked && uuid_eq(&node, &req->api->conf.node)) {
        api_reply_text(req, 409, "a node cannot revoke itself: ask another one");
        return;
    }
    cluster_revoked_put(req->api->conf.cluster_view, &node, is_revoked);
    api_reply_text(req, 200, "OK");
}

void api_revoke(struct api_request *req)
{
    set_revoked(req, true);
}

void api_unrevoke(struct api_request *req)
{
    set_revoked(req, false);
}

/* ---- keys ---- */

void api_keyring(struct api_request *req)
{
    struct cluster_keyring_key key[CLUSTER_KEYRING_LIST_MAX];
    struct buf b = {0};
    if (!api_require_cluster(req))
        return;
    size_t n = cluster_keyring_list(req->api->conf.cluster_view, key);
    buf_put_str(&b, STR("{\"keys\":["));
    for (size_t i = 0; i < n; i++) {
        api_put_object(&b, NULL);
        api_put_text(&b, "key", str_of(key[i].fingerprint));
        api_put_number(&b, "holders", key[i].holders);
        api_put_number(&b, "users", key[i].users);
        api_put_bool(&b, "here", key[i].is_ours);
        buf_put_u8(&b, '}');
    }
    buf_put_u8(&b, ']');
    api_put_number(&b, "members", cluster_live_count(req->api->conf.cluster_view));
    buf_put_u8(&b, '}');
    api_reply_json(req, &b);
}

static const char *keyring_error_text(int outcome)
{
    switch ((enum cluster_keyring_outcome)outcome) {
    case CLUSTER_KEYRING_E_UNKNOWN:
        return "no such key on this node";
    case CLUSTER_KEYRING_E_MISSING:
        return "a live member does not have this key yet: add it first";
    case CLUSTER_KEYRING_E_USED:
        return "a live member still encrypts with this key: use another key first";
    case CLUSTER_KEYRING_E_FULL:
        return "the keyring is full: remove an old key first";
    case CLUSTER_KEYRING_E_CLASH:
        return "another key has the same number: generate a new key";
    case CLUSTER_KEYRING_E_UNENCRYPTED:
        return "this cluster runs without keys: the first one needs a restart of all nodes";
    }
    return "rejected";
}

/* Reports how many members have applied the change, and names one that has not. */
static void keyring_done(void *arg, const struct cluster_keyring_result *r)
{
    char text[256], id[UUID_TEXT];
    if (r->done == r->asked) {
        snprintf(text, sizeof text, "OK: %u of %u members", r->done, r->asked);
        api_reply_text(arg, 200, text);
        return;
    }
    uuid_format(&r->failed, id);
    snprintf(text, sizeof text, "%u of %u members; %s: %s; send the same request again", r->done,
             r->asked, id, r->is_link_error ? "did not answer" : keyring_error_text(r->outcome));
    api_reply_text(arg, 500, text);
}

/* Removes newlines and blanks around the key. */
static struct str trim_key(struct str text)
{
    while (text.n && text.p[text.n - 1] == '\n')
        text.n--;
    return text_trim(text);
}

/* Adds, activates or removes a gossip key on all members.  A new key is in the body; an existing
 * one is named by its fingerprint. */
void api_keyring_change(struct api_request *req)
{
    struct str order = api_param(req, "order");
    char why[TEXT_ERROR_MAX];
    struct buf text = {0};
    uint8_t key[CLUSTER_KEY_LEN];
    struct cluster_keyring_change c = {.fingerprint = api_param(req, "key")};
    if (!api_require_cluster(req))
        return;
    if (str_eq(order, STR("add"))) {
        c.op = CLUSTER_KEYRING_ADD;
        c.key = key;
        bool is_key = text_decode(http_body(req->http), &text, why) == 0 &&
                      cluster_key_parse(trim_key(buf_str(&text)), key);
        buf_wipe(&text);
        if (!is_key) {
            api_reply_text(req, 400, "the body must be a key of 64 hexadecimal digits");
            return;
        }
    } else if (str_eq(order, STR("use"))) {
        c.op = CLUSTER_KEYRING_USE;
    } else if (str_eq(order, STR("remove"))) {
        c.op = CLUSTER_KEYRING_REMOVE;
    } else {
        api_reply_text(req, 400, "order must be add, use or remove");
        return;
    }
    int r = cluster_keyring_apply(req->api->conf.cluster_view, &c, keyring_done, req);
    if (r)
        api_reply_text(req, r == CLUSTER_KEYRING_E_UNKNOWN ? 404 : 409, keyring_error_text(r));
}

/* ---- certificate authorities ---- */

/* The nodes only distribute these rows.  bilrost-setup checks their signatures on each host,
 * because a row may come from a node whose certificate was revoked. */
#define AUTHORITY_PREFIX "ca/"
#define CMS_BEGIN "-----BEGIN CMS-----\n"

void api_authorities(struct api_request *req)
{
    const struct cluster_row *row;
    struct buf b = {0};
    size_t at = 0;
    if (!api_require_cluster(req))
        return;
    while ((row = cluster_row_next(req->api->conf.cluster_view, CLUSTER_SPACE_SETTING,
                                   STR(AUTHORITY_PREFIX), &at)))
        buf_put_str(&b, row->value);
    api_reply(req, 200, "application/x-pem-file", buf_str(&b));
    buf_deinit(&b);
}

/* Stores a signed CA certificate in the cluster table, under the hash of its text. */
void api_authority_put(struct api_request *req)
{
    struct str body = http_body(req->http);
    char key[sizeof AUTHORITY_PREFIX + 16];
    if (!api_require_cluster(req))
        return;
    snprintf(key, sizeof key, AUTHORITY_PREFIX "%016llx",
             (unsigned long long)hash_bytes(body.p, body.n, 0));
    if (!str_has_prefix(body, STR(CMS_BEGIN)))
        api_reply_text(req, 400, "the body must be a signed certificate: " CMS_BEGIN);
    else if (!cluster_row_put(req->api->conf.cluster_view, CLUSTER_SPACE_SETTING, str_of(key),
                              body))
        api_reply_text(req, 400, "the certificate is too long");
    else
        api_reply_text(req, 200, "OK");
}

/* ---- services ---- */

static bool is_service(struct str name)
{
    for (size_t i = 0; i < countof(services); i++)
        if (str_eq(name, str_of(services[i])))
            return true;
    return false;
}

/* Reads the service name.  On an error, sends a 404 and returns false. */
static bool require_service(struct api_request *req, struct str *out)
{
    *out = api_param(req, "service_name");
    if (is_service(*out))
        return true;
    api_reply_text(req, 404, "no such service: GET /services lists them");
    return false;
}

void api_services(struct api_request *req)
{
    api_reply_names(req, services, countof(services));
}

static void put_groups(const struct api *api, struct str service, const struct uuid *node,
                       struct buf *b)
{
    struct str group[CLUSTER_TRAFFIC_GROUPS_MAX];
    size_t n = api->conf.cluster_view
                   ? cluster_group_get(api->conf.cluster_view, service, node, group)
                   : 0;
    api_put_array(b, "groups");
    for (size_t i = 0; i < n; i++)
        api_put_text(b, NULL, group[i]);
    buf_put_u8(b, ']');
}

void api_put_server(const struct uuid *node, const struct cluster_member *m, struct buf *b)
{
    api_put_object(b, NULL);
    api_put_uuid(b, "hostId", node);
    api_put_uuid(b, "id", node);
    api_put_text(b, "address", str_of(m ? m->rpc_host : ""));
    api_put_number(b, "port", m ? m->rpc_port : 0);
    api_put_json(b, "attributes", STR("{}"));
}

static void put_server(const struct api *api, struct str service, const struct uuid *node,
                       const struct cluster_member *m, struct buf *b)
{
    api_put_server(node, m, b);
    put_groups(api, service, node, b);
    buf_put_u8(b, '}');
}

/* Lists the nodes that provide a service; BifroMQ calls this list the landscape. */
void api_service_landscape(struct api_request *req)
{
    const struct cluster_view *cluster_view = req->api->conf.cluster_view;
    const struct cluster_member *m;
    struct str service;
    struct buf b = {0};
    if (!require_service(req, &service))
        return;
    buf_put_u8(&b, '[');
    if (!cluster_view)
        put_server(req->api, service, &req->api->conf.node, NULL, &b);
    const struct cluster_member **all = api_members_sorted(cluster_view);
    for (size_t i = 0; (m = all[i]) != NULL; i++)
        if (cluster_is_live(cluster_view, &m->uuid,
                            /*epoch=*/0)) /* every member provides all services */
            put_server(req->api, service, &m->uuid, m, &b);
    mem_free(all);
    buf_put_u8(&b, ']');
    api_reply_json(req, &b);
}

/* ---- traffic rules and groups ---- */

static void reply_traffic_changed(struct api_request *req, struct str service)
{
    api_reply_text(req, 200,
                   cluster_traffic_is_used(service)
                       ? "OK"
                       : "OK, but without effect: every node does this for its own clients; "
                         "only session.dict follows the rules");
}

void api_traffic(struct api_request *req)
{
    const struct cluster_view *cluster_view = req->api->conf.cluster_view;
    struct cluster_traffic_rule rule;
    struct buf b = {0};
    struct str service;
    size_t at = 0;
    if (!require_service(req, &service))
        return;
    buf_put_u8(&b, '{');
    while (cluster_view && cluster_traffic_next(cluster_view, service, &at, &rule)) {
        api_put_key(&b, NULL);
        codec_json_put(&b, rule.prefix);
        buf_put_str(&b, STR(":{"));
        for (size_t i = 0; i < rule.share_count; i++) {
            api_put_key(&b, NULL);
            codec_json_put(&b, rule.share[i].group);
            buf_printf(&b, ":%u", rule.share[i].weight);
        }
        buf_put_u8(&b, '}');
    }
    buf_put_u8(&b, '}');
    api_reply_json(req, &b);
}

/* Reads {"GROUP": WEIGHT, ...}, the rule for tenants whose ID begins with prefix. */
static bool parse_traffic_rule(const struct codec_json *j, struct str prefix,
                               struct cluster_traffic_rule *out)
{
    const struct codec_json *v;
    struct str group;
    void *at = NULL;
    *out = (struct cluster_traffic_rule){.prefix = prefix};
    while (codec_json_next(j, &at, &group, &v)) {
        double weight = codec_json_number(v);
        if (codec_json_kind(v) != CODEC_JSON_NUMBER || weight != (double)codec_json_u64(v) ||
            weight > CLUSTER_TRAFFIC_WEIGHT_MAX || out->share_count == CLUSTER_TRAFFIC_GROUPS_MAX ||
            group.n > CLUSTER_TRAFFIC_NAME_MAX)
            return false;
        out->share[out->share_count++] = (struct cluster_traffic_share){group, (uint32_t)weight};
    }
    return out->share_count > 0 && prefix.n <= CLUSTER_TRAFFIC_PREFIX_MAX;
}

static bool is_string_array(const struct codec_json *j)
{
    for (size_t i = 0; i < codec_json_count(j); i++)
        if (codec_json_kind(codec_json_at(j, i)) != CODEC_JSON_TEXT)
            return false;
    return true;
}

void api_traffic_put(struct api_request *req)
{
    struct cluster_traffic_rule rule;
    const struct codec_json *v;
    struct str service, prefix;
    void *at = NULL;
    bool is_valid = true;
    struct codec_json *j = NULL;
    if (!api_require_cluster(req) || !require_service(req, &service) ||
        !(j = api_body_parse(req, CODEC_JSON_OBJECT)))
        return;
    api_audit_set_values(req, j);
    while (codec_json_next(j, &at, &prefix, &v)) /* check everything before changing anything */
        is_valid = is_valid && parse_traffic_rule(v, prefix, &rule);
    for (at = NULL; is_valid && !api_is_check_only(req) && codec_json_next(j, &at, &prefix, &v);)
        is_valid = parse_traffic_rule(v, prefix, &rule) &&
                   cluster_traffic_put(req->api->conf.cluster_view, service, &rule);
    if (is_valid && api_is_check_only(req))
        api_reply_valid(req);
    else if (is_valid)
        reply_traffic_changed(req, service);
    else
        api_reply_text(
            req, 400,
            "each prefix of tenant ids (180 bytes at most) needs an object of 1 to 16 groups "
            "with whole numbers as weights from 0 to 1000");
    codec_json_free(j);
}

void api_traffic_delete(struct api_request *req)
{
    struct str service;
    struct codec_json *j = NULL;
    if (!api_require_cluster(req) || !require_service(req, &service) ||
        !(j = api_body_parse(req, CODEC_JSON_ARRAY)))
        return;
    api_audit_set_values(req, j);
    bool is_valid = is_string_array(j);
    for (size_t i = 0; is_valid && i < codec_json_count(j); i++)
        cluster_traffic_del(req->api->conf.cluster_view, service,
                            codec_json_text(codec_json_at(j, i)));
    if (is_valid)
        api_reply_text(req, 200, "OK");
    else
        api_reply_text(req, 400, "the array holds prefixes of tenant ids");
    codec_json_free(j);
}

/* Sets the groups of a node for one service.  Traffic rules give weights to these groups. */
void api_group_put(struct api_request *req)
{
    struct str service, group[CLUSTER_TRAFFIC_GROUPS_MAX];
    struct uuid node;
    struct codec_json *j = NULL;
    if (!api_require_cluster(req) || !require_service(req, &service) ||
        !api_param_node(req, "server_id", &node))
        return;
    if (!cluster_member_find(req->api->conf.cluster_view, &node)) {
        api_reply_text(req, 404, "no such server");
        return;
    }
    if (!(j = api_body_parse(req, CODEC_JSON_ARRAY)))
        return;
    api_audit_set_values(req, j);
    size_t n = codec_json_count(j);
    bool is_valid = n <= CLUSTER_TRAFFIC_GROUPS_MAX && is_string_array(j);
    for (size_t i = 0; is_valid && i < n; i++)
        group[i] = codec_json_text(codec_json_at(j, i));
    if (is_valid && cluster_group_put(req->api->conf.cluster_view, service, &node, group, n))
        reply_traffic_changed(req, service);
    else
        api_reply_text(req, 400, "the array holds at most 16 short names of groups");
    codec_json_free(j);
}
