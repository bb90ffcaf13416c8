/* Takes back the route of a persistent session that was added too late.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A device subscribes at a node that is losing packets. The inbox stores the subscription, but the addition of its
 * route hangs. The device moves to another node and unsubscribes, which finds no route to remove. Then the addition
 * arrives. The index remembers no removals, so the device would get these messages for good.
 *
 * So whoever may have been overtaken asks the inbox after its addition. The removal has the incarnation of the
 * addition, and so spares the route of any later subscription. */
#include "stores/routes/late_priv.h"

#include "base/mem.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

struct late_route {
    struct stores_op op;
    struct dist_route route;
    struct str filter;
};

static bool has_subscription(const struct inbox_state *state, const struct late_route *late)
{
    if (state->outcome != INBOX_OK || state->incarnation != late->route.session)
        return false;

    struct inbox_sub sub;
    for (struct str rest = state->filters; inbox_effect_filter(&rest, &sub);)
        if (str_eq(sub.filter, late->filter))
            return true;
    return false;
}

static void on_state(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct late_route *late = container_of(op, struct late_route, op);
    struct inbox_state state;
    bool has_state = outcome == OUTCOME_OK && inbox_reply_state(kv->bytes, &state) &&
                     state.outcome != INBOX_E_MOVED;
    if (!has_state && stores_op_retry_forever(op))
        return;

    if (has_state && !has_subscription(&state, late))
        stores_dist_route_del(op->client, &late->route, /*done=*/NULL, NULL);
    stores_op_free(op);
}

static struct late_route *late_route_new(struct stores_client *c, const struct dist_route *route,
                                         struct str filter)
{
    struct late_route init = {.route = *route, .filter = filter};
    struct late_route *late =
        stores_op_init(c, STORES_TABLE_INBOX,
                       STR_PACK(&init, DIST_ROUTE_TEXTS(init.route), &init.filter), on_state);
    late->op.is_query = true;
    inbox_key(&late->op.key, route->tenant, route->client);
    inbox_query_subscription(&late->op.bytes, route->tenant, route->client, filter);
    return late;
}

void stores_late_route_check(struct stores_client *c, const struct dist_route *route,
                             struct str filter)
{
    stores_op_send(&late_route_new(c, route, filter)->op);
}

/* An addition that has failed may still have taken effect. */
static void on_added(void *arg, enum outcome outcome)
{
    struct late_route *late = arg;
    (void)outcome;
    stores_op_send(&late->op);
}

void stores_late_route_add(struct stores_client *c, const struct dist_route *route,
                           struct str filter)
{
    stores_dist_route_add(c, route, on_added, late_route_new(c, route, filter));
}
