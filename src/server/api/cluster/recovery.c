/* GET /cluster/recovery: the plan to continue after the loss of a majority.
 * SPDX-License-Identifier: Apache-2.0
 *
 * It changes nothing. bilrostctl cluster recover shows the plan, and carries it out with other requests. */
#include "api/cluster/cluster_priv.h"
#include "api/cluster/survival_priv.h"
#include "base/mem.h"
#include "cluster/forgotten.h"
#include "cluster/roster.h"
#include "kv/kv.h"

struct plan {
    struct api_request *request;
    struct api_survival survival;
    struct buf ranges;     /* those without a quorum, as elements of a JSON array */
    struct buf lost;       /* the UUIDs of the nodes, each once */
    bool has_election;     /* a range has its quorum, but no leader */
    bool has_lost_replica; /* no live node has the rows of a known range */
};

static void lost_add(struct plan *p, const struct uuid *node)
{
    for (size_t at = 0; at < p->lost.n; at += sizeof node->b)
        if (memcmp(p->lost.p + at, node->b, sizeof node->b) == 0)
            return;
    buf_put(&p->lost, node->b, sizeof node->b);
}

static bool has_quorum(const struct kv_range_status *r)
{
    unsigned voter_count = 0, live_count = 0;
    for (unsigned i = 0; i < r->member_count; i++) {
        voter_count += r->member[i].is_voter;
        live_count += r->member[i].is_voter && r->member[i].is_live;
    }
    return contact_is_majority(live_count, voter_count);
}

static void range_add(struct plan *p, const struct kv_range_status *r)
{
    if (has_quorum(r)) {
        p->has_election |= !r->has_leader;
        return;
    }

    /* The roster lacks the nodes that were lost under 0.3.0. */
    for (unsigned i = 0; i < r->member_count; i++)
        if (!r->member[i].is_live)
            lost_add(p, &r->member[i].node);

    struct kv_store *store = kv_store_of_name(p->request->api->conf.kv, str_of(r->store));
    struct uuid survivor;
    if (!kv_survivor_find(kv_client_get(store, /*loop=*/0), r->id, &survivor)) {
        p->has_lost_replica = true;
        return;
    }

    char id[API_RANGE_TEXT];
    api_range_format(&r->id, id);
    api_put_object(&p->ranges, NULL);
    api_put_text(&p->ranges, "store", str_of(r->store));
    api_put_text(&p->ranges, "id", str_of(id));
    api_put_uuid(&p->ranges, "survivor", &survivor);
    buf_put_u8(&p->ranges, '}');
}

/* A node that has lost most others is slow to take them for dead. */
static bool is_settled(const struct plan *p, const struct cluster_view *v)
{
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(v, i)) != NULL; i++)
        if (m->state == CLUSTER_ST_SUSPECT)
            return false;
    return cluster_roster_is_complete(v) && !(p->has_election && p->ranges.n == 0);
}

static void put_lost_nodes(struct plan *p, const struct cluster_view *v, struct buf *b)
{
    const struct cluster_member *m;
    for (size_t i = 0; p->ranges.n > 0 && (m = cluster_roster_at(v, i)) != NULL; i++)
        if (m->state > CLUSTER_ST_SUSPECT && !api_node_is_gone(v, m))
            lost_add(p, &m->uuid);

    api_put_array(b, "lost");
    for (size_t at = 0; at < p->lost.n; at += sizeof(struct uuid)) {
        struct uuid node;
        memcpy(node.b, p->lost.p + at, sizeof node.b);
        api_put_uuid(b, NULL, &node);
    }
    buf_put_u8(b, ']');
}

static void reply_plan(struct plan *p)
{
    const struct cluster_view *v = p->request->api->conf.cluster_view;
    struct buf b = {0};
    buf_put_u8(&b, '{');
    api_put_bool(&b, "settled", is_settled(p, v));
    api_put_bool(&b, "complete", !p->has_lost_replica && !p->survival.has_unknown_range);
    api_put_bool(&b, "forgotten", cluster_is_forgotten(v, cluster_self(v)));
    put_lost_nodes(p, v, &b);
    api_put_list(&b, "ranges", &p->ranges);
    api_put_key(&b, "cluster");
    api_put_members(p->request->api, &b);
    buf_put_u8(&b, '}');
    api_reply_json(p->request, &b);
}

/* r is NULL after the last range. */
static void on_range(void *arg, const struct kv_range_status *r)
{
    struct plan *p = arg;
    const struct api *api = p->request->api;
    if (api)
        api_survival_collect(&p->survival, api, r);
    if (r) {
        if (api)
            range_add(p, r);
        return;
    }

    if (api)
        reply_plan(p);
    else
        api_reply_text(p->request, 503, "");
    api_survival_deinit(&p->survival);
    buf_deinit(&p->ranges);
    buf_deinit(&p->lost);
    mem_free(p);
}

void api_recovery(struct api_request *req)
{
    if (!api_require_cluster(req))
        return;

    struct kv *kv = req->api->conf.kv;
    struct kv_store *store = kv ? kv_store_of_name(kv, str_of(api_store_at(0))) : NULL;
    if (!store) {
        api_reply_text(req, 409, "this node has its stores in memory, without ranges");
        return;
    }

    struct plan *p = mem_new(sizeof *p);
    p->request = req;
    kv_status(kv_client_get(store, /*loop=*/0), on_range, p);
}
