/* DELETE /cluster: declares that a node never returns.  SPDX-License-Identifier: Apache-2.0
 *
 * Gossip forgets dead members when all nodes restart.  Only the ranges still name such a node. */
#include "api/cluster/cluster_priv.h"
#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "kv/kv.h"

struct replica_search {
    struct api_request *request;
    struct uuid node;
    bool is_found;
};

static void search_end(struct replica_search *search)
{
    struct api_request *req = search->request;
    if (search->is_found && req->api) {
        cluster_admin_state_put(req->api->conf.cluster_view, &search->node, CLUSTER_ADMIN_REMOVE);
        api_reply_text(req, 200, "OK");
    } else {
        api_reply_text(req, 404, "no such member");
    }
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
    if (!cluster_member_find(view, &node))
        forget_if_it_has_replicas(req, &node);
    else if (cluster_member_forget(view, &node))
        api_reply_text(req, 200, "OK");
    else
        api_reply_text(req, 409, "this member is alive: stop it first, or use drain remove");
}
