/* Asks the leader of the routes about the subscribers of one group.
 *
 * Each member with QoS 0 asks when it joins, so the answer must not grow with the members of the group,
 * or with the other groups of its filter.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/routes/summary_priv.h"

#include "dist/dist.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/queue.h"

struct summary_op {
    struct stores_op op;
    struct dist_route group;
    stores_summary_cb *cb;
    void *arg;
};

static void summary_end(struct summary_op *request, enum outcome outcome,
                        const struct dist_summary *summary)
{
    const struct dist_summary empty = {.member_count = 0};
    request->cb(request->arg, outcome, outcome == OUTCOME_OK ? summary : &empty);
    stores_op_free(&request->op);
}

static void on_routes(void *arg, enum outcome outcome, struct dist_index *index)
{
    struct summary_op *request = arg;
    if (outcome != OUTCOME_OK) {
        summary_end(request, outcome, NULL);
        return;
    }

    struct dist_summary summary = dist_summary_of(index, &request->group);
    summary_end(request, OUTCOME_OK, &summary);
    dist_index_free(index);
}

/* A leader of 0.3.0 can only return all routes that match a topic. */
static void read_routes(struct summary_op *request)
{
    struct str filter = request->group.filter;
    struct buf *topic = &request->op.client->scratch;
    topic->n = 0; /* one that the filter matches */
    for (size_t i = 0; i < filter.n; i++)
        buf_put_u8(topic, filter.p[i] == '+' || filter.p[i] == '#' ? 'x' : (uint8_t)filter.p[i]);

    /* The filter of a shared subscription may also have a million subscribers outside the group. */
    bool is_shared = request->group.share != DIST_SHARE_NONE;
    struct str readers = is_shared ? STR(STORES_QUEUE_PREFIX) : STR("");
    stores_match_some(request->op.client, request->group.tenant, buf_str(topic), readers, on_routes,
                      request);
}

static void on_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct summary_op *request = container_of(op, struct summary_op, op);
    if (outcome == OUTCOME_E_INVALID) {
        read_routes(request);
        return;
    }

    struct dist_summary summary;
    if (outcome == OUTCOME_OK && !dist_reply_summary(kv->bytes, &summary))
        outcome = OUTCOME_E_INVALID;
    summary_end(request, outcome, &summary);
}

void stores_summary_read(struct stores_client *c, const struct dist_route *group, bool wants_member,
                         stores_summary_cb *cb, void *arg)
{
    struct summary_op init = {.group = *group, .cb = cb, .arg = arg};
    struct summary_op *request = stores_op_init(
        c, STORES_TABLE_DIST, STR_PACK(&init, DIST_ROUTE_TEXTS(init.group)), on_reply);
    request->op.is_query = true;
    request->op.deadline = usec_add(net_loop_now(c->net), CONTACT_PUBLISH_USEC);
    request->op.grace = CONTACT_PUBLISH_GRACE_USEC;

    dist_key(&request->op.key, group->tenant, group->filter);
    dist_query_summary(&request->op.bytes, group, wants_member);
    stores_op_send(&request->op);
}
