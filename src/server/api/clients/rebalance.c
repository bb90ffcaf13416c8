/* One step towards the same number of clients on all nodes.  SPDX-License-Identifier: Apache-2.0
 *
 * A step counts the clients of the nodes in service, and asks the fullest ones to disconnect some.
 * Nothing is left of it a second later, so a rebalance ends when its caller stops repeating it. */
#include "api/clients/rebalance_plan_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "broker/move.h"
#include "cluster/cluster.h"

#define MOVE_COUNT_MAX 100000
#define CONNECTED_MS_MAX (UINT64_C(1) << 40)

/* ---- each node ---- */

static void on_moved(void *job, const struct broker_move_result *r)
{
    struct buf b = {0};
    buf_put_u8(&b, '{');
    api_put_bool(&b, "hasListener", r->has_listener);
    api_put_number(&b, "clients", r->client_count);
    api_put_number(&b, "movable", r->movable_count);
    api_put_number(&b, "kept", r->kept_count);
    buf_put_u8(&b, '}');
    api_peer_job_end(job, &(struct api_peer_answer){.count = r->moved_count, .text = buf_str(&b)});
    buf_deinit(&b);
}

void api_serve_move(struct api *api, const struct api_peer_request *request,
                    struct api_peer_job *job)
{
    struct broker_move move = {.count_max = request->count_max,
                               .connected_usec_min = request->connected_ms * USEC_MSEC,
                               .includes_kept = request->includes_kept,
                               .targets = request->reference};
    if (move.count_max > MOVE_COUNT_MAX || move.targets.n % sizeof(struct uuid) != 0)
        api_peer_job_end(job, NULL);
    else
        broker_move(api->conf.broker, &move, on_moved, job);
}

/* ---- the node of the request ---- */

struct step {
    struct api_request *request;
    struct api_peer_request move;
    uint64_t move_count_max, expected_count;
    struct api_rebalance_node *node;
    size_t count, cap;
    struct api_rebalance_plan plan;
    uint64_t moved_count;
    unsigned pending;
    bool is_incomplete;
};

static void put_node(const struct api *api, const struct api_rebalance_node *n, struct buf *b)
{
    const struct cluster_member *m = cluster_member_find(api->conf.cluster_view, &n->id);
    char name[API_NODE_NAME] = "";
    if (m)
        api_node_name(api->conf.cluster_view, m, name);
    api_put_object(b, NULL);
    api_put_uuid(b, "node", &n->id);
    api_put_text(b, "name", str_of(name));
    api_put_number(b, "clients", n->client_count);
    buf_put_u8(b, '}');
}

static void step_part_done(struct step *s)
{
    struct buf b = {0};
    if (--s->pending > 0)
        return;
    if (s->is_incomplete || !s->request->api) {
        api_reply_text(s->request, 503, "a node does not answer: see bilrostctl status");
    } else {
        buf_put_u8(&b, '{');
        api_put_array(&b, "nodes");
        for (size_t i = 0; i < s->count; i++)
            put_node(s->request->api, &s->node[i], &b);
        buf_put_u8(&b, ']');
        api_put_bool(&b, "even", s->plan.is_even);
        api_put_number(&b, "missing", s->plan.missing_count);
        api_put_number(&b, "surplus", s->plan.surplus_count);
        api_put_number(&b, "kept", s->plan.kept_count);
        api_put_number(&b, "disconnected", s->moved_count);
        buf_put_u8(&b, '}');
        api_reply_json(s->request, &b);
    }
    mem_free(s->node);
    mem_free(s);
}

static void on_node_moved(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct step *s = arg;
    (void)node;
    s->is_incomplete |= !answer;
    s->moved_count += answer ? answer->count : 0;
    step_part_done(s);
}

static void on_all_counted(void *arg)
{
    struct step *s = arg;
    struct buf targets = {0};
    if (s->is_incomplete || !s->request->api) {
        step_part_done(s);
        return;
    }
    s->plan = api_rebalance_plan(s->node, s->count, s->expected_count, s->move_count_max);
    for (size_t i = 0; i < s->count; i++)
        if (s->node[i].is_target)
            buf_put(&targets, &s->node[i].id, sizeof s->node[i].id);
    s->move.reference = buf_str(&targets);
    for (size_t i = 0; i < s->count; i++) {
        if (s->node[i].move_count == 0)
            continue;
        s->pending++;
        s->move.count_max = s->node[i].move_count;
        api_peer_call(s->request->api, &s->node[i].id, &s->move, on_node_moved, s);
    }
    buf_deinit(&targets);
    step_part_done(s);
}

static bool is_in_service(const struct api *api, const struct uuid *node)
{
    const struct cluster_member *m = cluster_member_find(api->conf.cluster_view, node);
    uint32_t flags = CLUSTER_FLAG_READY | CLUSTER_FLAGS_UNFIT | CLUSTER_FLAG_ARBITER;
    return m && (m->flags & flags) == CLUSTER_FLAG_READY;
}

static uint64_t count_of(const struct codec_json *j, const char *key)
{
    return (uint32_t)codec_json_u64(codec_json_get(j, key));
}

static void on_node_counted(void *arg, const struct uuid *node,
                            const struct api_peer_answer *answer)
{
    struct step *s = arg;
    if (!s->request->api || !is_in_service(s->request->api, node))
        return;
    struct codec_json *j = answer ? api_json_parse(answer->text) : NULL;
    s->is_incomplete |= !j;
    if (codec_json_bool(codec_json_get(j, "hasListener"))) {
        s->node = mem_grow(s->node, &s->cap, s->count + 1, sizeof *s->node);
        s->node[s->count++] = (struct api_rebalance_node){.id = *node,
                                                          .client_count = count_of(j, "clients"),
                                                          .movable_count = count_of(j, "movable"),
                                                          .kept_count = count_of(j, "kept")};
    }
    codec_json_free(j);
}

/* Serves GET too, which has no limit. */
void api_rebalance(struct api_request *req)
{
    struct step init = {.request = req, .move = {.op = API_PEER_MOVE}, .pending = 1};
    if (!api_param_number(req, "limit", 0, MOVE_COUNT_MAX, 0, &init.move_count_max) ||
        !api_param_number(req, "expected_clients", 0, UINT32_MAX, 0, &init.expected_count) ||
        !api_param_number(req, "connected_ms", 0, CONNECTED_MS_MAX, 0, &init.move.connected_ms) ||
        !api_require_word(req, "include_kept", "true false"))
        return;
    if (!req->api->conf.cluster_view) {
        api_reply_text(req, 409,
                       "this node is not part of a cluster: no other node could take clients");
        return;
    }
    init.move.includes_kept = str_eq(api_param(req, "include_kept"), STR("true"));
    struct step *s = mem_new(sizeof *s);
    *s = init;
    api_peer_call_all(req->api, &s->move, on_node_counted, on_all_counted, s);
}
