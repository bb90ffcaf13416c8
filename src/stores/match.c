/* Asks the leaders which subscriptions match a topic, for a node that lacks ranges of the table.
 *
 * The ranges of the tenant are asked one after the other with linearizable reads. The answer
 * therefore has every route that was confirmed before the question.
 *
 * 1. An answer is complete, or there is none.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "dist/dist.h"
#include "stores/op_priv.h"
#include "stores/stores_priv.h"

struct match {
    struct stores_op op;
    struct buf end_key; /* end of the keys of the tenant */
    struct dist_index *index;
    stores_match_cb *cb;
    void *arg;
};

/* Frees at once, as the index has no other readers. */
static void reclaim_now(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg;
    fn(ptr);
}

static void match_end(struct match *match, enum outcome outcome)
{
    if (outcome != OUTCOME_OK) {
        dist_index_free(match->index);
        match->index = NULL;
    }
    match->cb(match->arg, outcome, match->index);
    buf_deinit(&match->end_key);
    stores_op_free(&match->op);
}

/* Adds the routes that one range has returned to the result. Returns false if the reply is
 * invalid. */
static bool add_routes_of_reply(struct match *match, struct str reply)
{
    struct dist_reply_cursor c = {.rest = reply};
    struct dist_route r;
    bool is_valid = true;
    while (dist_reply_match(&c, &r))
        is_valid =
            dist_index_add(match->index, DIST_OWNER_HOST, &r, /*member_max=*/0) != DIST_E_INVALID &&
            is_valid;
    return is_valid && !c.is_bad;
}

static void on_match_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct match *match = container_of(op, struct match, op);
    if (outcome == OUTCOME_OK && !add_routes_of_reply(match, kv->bytes))
        outcome = OUTCOME_E_INVALID;
    if (outcome == OUTCOME_OK && stores_op_next_range(op, kv, &match->end_key))
        stores_op_send(op);
    else
        match_end(match, outcome);
}

/* Collects the matching routes from all ranges of the tenant in a temporary index. */
void stores_match(struct stores_client *c, struct str tenant, struct str topic, stores_match_cb *cb,
                  void *arg)
{
    struct stores *s = c->stores;
    struct match *match = stores_op_new(c, STORES_TABLE_DIST, sizeof *match, on_match_reply);
    struct dist_index_conf conf = {.seed = s->conf.seed, .reclaim = reclaim_now};
    match->cb = cb;
    match->arg = arg;
    match->index = dist_index_new(&conf);
    dist_index_set_local_node(match->index, &s->conf.node, s->conf.epoch);
    match->op.is_query = true;
    match->op.deadline = usec_add(net_loop_now(c->net), CONTACT_PUBLISH_USEC);
    match->op.grace = CONTACT_PUBLISH_GRACE_USEC;
    dist_key_tenant(&match->op.key, &match->end_key, tenant);
    dist_query_match(&match->op.bytes, tenant, topic);
    stores_op_send(&match->op);
}
