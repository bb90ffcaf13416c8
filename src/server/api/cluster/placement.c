/* Endpoints for balancer rules and for nodes out of service.  SPDX-License-Identifier: Apache-2.0
 *
 * Both are rows of the cluster table: any node can write them, all nodes apply them, and they
 * survive restarts.  Requests that would break a quorum or leave no node in service are rejected
 * with the reason. */

#include "api/cluster/cluster_priv.h"
#include "base/mem.h"
#include "cluster/cluster.h"
#include "cluster/admin_state.h"
#include "kv/balancer.h"

#define NODES_SAFE 3 /* nodes needed for three voters */

/* ---- balancers ---- */

struct kv_client *api_require_balanced_store(struct api_request *req)
{
    struct kv *kv = req->api->conf.kv;
    struct kv_store *s = kv ? kv_store_of_name(kv, api_param(req, "store_name")) : NULL;
    if (s)
        return kv_client_get(s, /*loop=*/0);
    api_reply_text(req, 404,
                   "no such store: use dist.worker, inbox.store, retain.store or accounts.store");
    return NULL;
}

void api_reply_rule_error(struct api_request *req, int outcome, const char *why)
{
    switch ((enum kv_rule_outcome)outcome) {
    case KV_RULE_E_UNKNOWN:
        api_reply_text(req, 404, "no such balancer (bilrostctl balancer STORE shows them)");
        break;
    case KV_RULE_E_BAD:
        api_reply_text(req, 409, why);
        break;
    case KV_RULE_E_NO_CLUSTER:
        api_reply_text(req, 409, "this node is not part of a cluster: nothing is balanced");
        break;
    }
}

static void put_balancer(bool is_stored, struct kv_client *c, const char *name, struct buf *b)
{
    if (!is_stored) {
        api_put_key(b, name);
        must(kv_rule_get(c, str_of(name), b) == 0);
    } else {
        struct str rules = kv_rule_stored(c, str_of(name));
        api_put_json(b, name, rules.n > 0 ? rules : STR("{}"));
    }
}

/* Shows the rules and state of the balancer that the request names, or of all balancers of the
 * store. */
void api_balancers(struct api_request *req)
{
    struct str name = api_param(req, "balancer_factory_class");
    struct kv_client *c = api_require_balanced_store(req); /* NULL: req is freed */
    struct buf b = {0};
    int r = 0;
    if (!c || !api_require_word(req, "stored", "true false"))
        return;
    if (name.n)
        r = kv_rule_get(c, name, &b);
    else {
        /* The member "stored" shows the caller that this node knows the parameter. */
        bool is_stored = str_eq(api_param(req, "stored"), STR("true"));
        buf_put_str(&b, is_stored ? STR("{\"stored\":{") : STR("{"));
        const char *balancer;
        for (size_t i = 0; (balancer = kv_balancer_at(i)); i++)
            put_balancer(is_stored, c, balancer, &b);
        for (size_t i = 0; (balancer = kv_custom_name_at(req->api->conf.kv, i)); i++)
            put_balancer(is_stored, c, balancer, &b);
        buf_put_str(&b, is_stored ? STR("}}") : STR("}"));
    }
    if (r)
        api_reply_rule_error(req, r, "");
    else
        api_reply_json(req, &b);
}

static void put_rules(struct api_request *req, struct kv_client *c, struct str rules)
{
    char why[KV_RULE_WHY_MAX];
    struct kv_rule_change change = {.balancer = api_param(req, "balancer_factory_class"),
                                    .rules = rules,
                                    .is_replacement =
                                        str_eq(api_param(req, "replace"), STR("true")),
                                    .is_check_only = api_is_check_only(req)};
    int r = kv_rule_change(c, &change, why);
    req->is_unchanged = change.out_is_unchanged;
    if (r)
        api_reply_rule_error(req, r, why);
    else if (change.is_check_only)
        api_reply_valid(req);
    else
        api_reply_text(req, 200, why[0] ? why : "OK");
}

struct rule_trial {
    struct api_request *request;
    struct kv_client *client;
    struct str_owned rules;
};

static void trial_done(void *arg, const struct kv_dry_run *result)
{
    struct rule_trial *t = arg;
    if (result->error || !t->request->api)
        api_reply_text(t->request, 409, result->error ? result->error : "");
    else
        put_rules(t->request, t->client, t->rules.view);
    str_free(&t->rules);
    mem_free(t);
}

/* Only a custom balancer knows which values its rules may have, so it must pass a dry run with
 * them. It can be disabled also when it is broken. */
static void set_rules(struct api_request *req, struct str rules)
{
    char why[KV_RULE_WHY_MAX];
    struct kv_client *c = api_require_balanced_store(req);
    if (!c)
        return;
    struct str name = api_param(req, "balancer_factory_class");
    if (!kv_balancer_is_custom(req->api->conf.kv, name) || str_eq(rules, KV_RULE_DISABLE)) {
        put_rules(req, c, rules);
        return;
    }
    struct rule_trial *t = mem_new(sizeof *t);
    *t = (struct rule_trial){req, c, str_dup(rules)};
    int r = kv_dry_run(c, name, rules, why, trial_done, t);
    if (r) {
        api_reply_rule_error(req, r, why);
        str_free(&t->rules);
        mem_free(t);
    }
}

void api_balancer_enable(struct api_request *req)
{
    set_rules(req, STR("{\"disable\":false}"));
}

void api_balancer_disable(struct api_request *req)
{
    set_rules(req, KV_RULE_DISABLE);
}

void api_balancer_rules_put(struct api_request *req)
{
    if (!api_require_word(req, "replace", "true false"))
        return;
    struct codec_json *j = api_body_parse(req, CODEC_JSON_OBJECT);
    struct buf rules = {0};
    if (!j)
        return;
    api_audit_set_values(req, j);
    codec_json_print(j, &rules);
    set_rules(req, buf_str(&rules));
    buf_deinit(&rules);
    codec_json_free(j);
}

void api_balancer_reset(struct api_request *req)
{
    struct kv_client *c = api_require_balanced_store(req);
    if (!c)
        return;
    int r = kv_rule_reset(c, api_param(req, "balancer_factory_class"));
    if (r)
        api_reply_rule_error(req, r, "");
    else
        api_reply_text(req, 200, "OK");
}

/* ---- nodes out of service ---- */

/* Lists the nodes that are out of service.  Each reports what is left on it in its row "drain". */
void api_drains(struct api_request *req)
{
    struct cluster_view *cluster_view = req->api->conf.cluster_view;
    const struct cluster_member *m;
    struct buf b = {0};
    buf_put_u8(&b, '[');
    const struct cluster_member **all = api_members_sorted(cluster_view);
    for (size_t i = 0; (m = all[i]) != NULL; i++) {
        enum cluster_admin_state admin_state = cluster_admin_state_get(cluster_view, &m->uuid);
        const struct cluster_row *row =
            cluster_row_find(cluster_view, CLUSTER_SPACE_NODE, STR("drain"), &m->uuid);
        if (admin_state == CLUSTER_ADMIN_NONE)
            continue;
        api_put_object(&b, NULL);
        api_put_uuid(&b, "node", &m->uuid);
        api_put_text(&b, "mark", str_of(cluster_admin_state_name(admin_state)));
        api_put_bool(&b, "alive", cluster_is_live(cluster_view, &m->uuid, /*epoch=*/0));
        if (row)
            api_put_json(&b, "left", row->value);
        buf_put_u8(&b, '}');
    }
    mem_free(all);
    buf_put_u8(&b, ']');
    api_reply_json(req, &b);
}

/* Returns the node of the request; this node if the request names none.  On an error, sends the
 * response and returns NULL. */
static const struct cluster_member *require_node(struct api_request *req)
{
    struct cluster_view *cluster_view = req->api->conf.cluster_view;
    struct uuid node;
    if (!cluster_view) {
        api_reply_text(req, 409,
                       "this node is not part of a cluster: no other node could take over");
        return NULL;
    }
    if (!api_require_not_empty(req, "node_id"))
        return NULL;
    if (api_param(req, "node_id").n == 0)
        return cluster_member_find(cluster_view, cluster_self(cluster_view));
    if (!api_param_node(req, "node_id", &node))
        return NULL;
    const struct cluster_member *m = cluster_member_find(cluster_view, &node);
    if (!m)
        api_reply_text(req, 404, "no such node (bilrostctl cluster shows them)");
    return m;
}

unsigned api_in_service_count(const struct cluster_view *cluster_view,
                              const struct cluster_member *except)
{
    const struct cluster_member *m;
    unsigned count = 0;
    for (size_t i = 0; (m = cluster_member_at(cluster_view, i)); i++)
        count += m != except && cluster_is_live(cluster_view, &m->uuid, /*epoch=*/0) &&
                 cluster_admin_state_get(cluster_view, &m->uuid) == CLUSTER_ADMIN_NONE;
    return count;
}

/* Takes a node out of service: for maintenance, or permanently with "remove: true". */
void api_drain(struct api_request *req)
{
    const struct cluster_member *m = require_node(req);
    if (!m)
        return;
    bool is_remove = str_eq(api_param(req, "remove"), STR("true"));
    bool is_confirmed = str_eq(api_param(req, "confirm"), STR("fewer-replicas"));
    unsigned remaining = api_in_service_count(req->api->conf.cluster_view, m);
    if (remaining == 0)
        api_reply_text(req, 409, "no other node is in service");
    else if (is_remove && remaining < NODES_SAFE && !is_confirmed)
        api_reply_text(
            req, 409,
            "fewer than 3 nodes would remain, and each range would have one voter: one "
            "more failure could stop it or lose data; to continue: confirm: fewer-replicas");
    else {
        cluster_admin_state_put(req->api->conf.cluster_view, &m->uuid,
                                is_remove ? CLUSTER_ADMIN_REMOVE : CLUSTER_ADMIN_DRAIN);
        api_reply_text(req, 200, "OK");
    }
}

void api_undrain(struct api_request *req)
{
    const struct cluster_member *m = require_node(req);
    if (!m)
        return;
    cluster_admin_state_put(req->api->conf.cluster_view, &m->uuid, CLUSTER_ADMIN_NONE);
    api_reply_text(req, 200, "OK");
}
