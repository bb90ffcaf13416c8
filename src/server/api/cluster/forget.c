/* DELETE /cluster: declares that a node never returns.  SPDX-License-Identifier: Apache-2.0
 *
 * A node that was lost under 0.3.0 is not in the roster after a restart of all nodes.  Only the ranges still name
 * it. */
#include "api/cluster/cluster_priv.h"
#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/forgotten.h"
#include "cluster/roster.h"
#include "kv/kv.h"

struct replica_search {
    struct api_request *request;
    struct uuid node;
    bool is_found;
};

/* A node of 0.3.0 would let it in again. */
static void keep_out(struct api_request *req, const struct uuid *node)
{
    const struct api_conf *conf = &req->api->conf;
    if (format_can(conf->data_format->in_use, FORMAT_CAN_FORGET_FOR_GOOD)) {
        cluster_forgotten_put(conf->cluster_view, node);
        cluster_replaced_put(conf->cluster_view, node, /*is_replaced=*/true);
    }
    api_reply_text(req, 200, "OK");
}

static void forget_absent(struct api_request *req, const struct uuid *node)
{
    cluster_admin_state_put(req->api->conf.cluster_view, node, CLUSTER_ADMIN_REMOVE);
    keep_out(req, node);
}

static void search_end(struct replica_search *search)
{
    struct api_request *req = search->request;
    if (search->is_found && req->api)
        forget_absent(req, &search->node);
    else
        api_reply_text(req, 404, "no such member");
    mem_free(search);
}

/* r is NULL after the last range. */
static void on_range(void *arg, const struct kv_range_status *r)
{
    struct replica_search *search = arg;
    if (!r) {
        search_end(search);
        return;
    }
    for (unsigned i = 0; i < r->member_count; i++)
        search->is_found |= uuid_eq(&r->member[i].node, &search->node);
}

static void forget_if_it_has_replicas(struct api_request *req, const struct uuid *node)
{
    struct kv *kv = req->api->conf.kv;
    struct kv_store *store = kv ? kv_store_of_name(kv, str_of(api_store_at(0))) : NULL;
    struct replica_search *search = mem_new(sizeof *search);
    *search = (struct replica_search){.request = req, .node = *node};
    if (store)
        kv_status(kv_client_get(store, /*loop=*/0), on_range, search);
    else
        search_end(search);
}

void api_cluster_forget(struct api_request *req)
{
    struct uuid node;
    if (!api_require_cluster(req) || !api_param_node(req, "node_id", &node))
        return;

    struct cluster_view *view = req->api->conf.cluster_view;
    if (!cluster_roster_find(view, &node))
        forget_if_it_has_replicas(req, &node);
    else if (!cluster_member_find(view, &node))
        forget_absent(req, &node);
    else if (cluster_member_forget(view, &node))
        keep_out(req, &node);
    else
        api_reply_text(req, 409, "this member is alive: stop it first, or use drain remove");
}
