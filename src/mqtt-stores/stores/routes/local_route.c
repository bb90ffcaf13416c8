/* Routes of this process in the index without their range.
 *
 * 1. Only the loop that writes the index (stores.dist_loop) adds and removes them. The requesting
 *    loop gets the answer.
 * 2. A route of the host is also in the table, or will be reported as lost.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/routes/local_route_priv.h"

#include "base/capacity.h"
#include "dist/owner.h"
#include "stores/core/stores_priv.h"

#define RECHECK_DELAY_USEC USEC_SEC /* several members often come back at the same time */
#define SWEEP_USEC (60 * USEC_SEC)
#define STEP_PAUSE_USEC (2 * USEC_MSEC)
#define STEP_FILTERS ((uint32_t)capacity("step of local routes", 4096, 1))

void stores_route_lost(struct stores *s, const struct dist_route *r)
{
    uint64_t conn_id = 0;
    for (size_t i = 0; i < r->client.n; i++) { /* the client is the conn_id in hexadecimal */
        unsigned digit = (unsigned char)r->client.p[i];
        conn_id = conn_id << 4 | (digit >= 'a' ? digit - 'a' + 10u : digit - '0') % 16u;
    }
    const struct net_loop *here = stores_current_loop(s);
    if (s->conf.host.route_lost != NULL && here != NULL)
        s->conf.host.route_lost(s->conf.host.arg, net_loop_index(here),
                                &(struct stores_route){.tenant = r->tenant,
                                                       .filter = r->filter,
                                                       .group = r->group,
                                                       .is_ordered = r->share == DIST_SHARE_ORDERED,
                                                       .conn_id = conn_id});
}

/* Runs on the requesting loop after the index was changed. */
static void on_written(struct net_loop *here, struct net_message *message)
{
    struct stores_local_route *request = container_of(message, struct stores_local_route, message);
    (void)here;
    request->done(request);
}

static void write_route(struct stores_local_route *request)
{
    struct dist_index *index = request->client->stores->index;
    int result = request->is_add
                     ? dist_index_add(index, DIST_OWNER_HOST, request->route, /*member_max=*/0)
                     : dist_index_del(index, DIST_OWNER_HOST, request->route);

    /* Other results are harmless: a table may have added or removed the route in the meantime. */
    request->is_invalid = result == DIST_E_INVALID;
}

/* Runs on the loop that writes the index. */
static void on_write_request(struct net_loop *here, struct net_message *message)
{
    struct stores_local_route *request = container_of(message, struct stores_local_route, message);
    write_route(request);
    net_loop_post(here, request->client->net, message, on_written);
}

/* Adds the route to the index or removes it, on the only loop that may write the index. */
void stores_local_route_send(struct stores_local_route *request)
{
    struct stores *s = request->client->stores;
    if (request->client->loop != s->dist_loop) {
        net_loop_post(request->client->net, s->conf.loop[s->dist_loop], &request->message,
                      on_write_request);
        return;
    }
    write_route(request);
    request->done(request);
}

static void report_lost(void *arg, const struct dist_route *r)
{
    stores_route_lost(arg, r);
}

/* Other nodes may have taken this process for dead and removed its routes. An index that lacks
 * ranges cannot tell, so all routes of the host are reported as lost, and the broker adds them
 * again. */
static void on_recheck_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct stores_local_routes *local = &c->local_routes;
    if (!stores_index_is_partial(c->stores))
        return;

    dist_index_walk(c->stores->index, DIST_OWNER_HOST, &local->recheck_at, STEP_FILTERS,
                    report_lost, c->stores);
    if (local->recheck_at != 0)
        net_timer_set(c->net, &local->recheck_timer, now + STEP_PAUSE_USEC);
}

void stores_local_route_recheck(struct stores_client *c)
{
    c->local_routes.recheck_at = 0;
    if (c->loop == c->stores->dist_loop)
        net_timer_set(c->net, &c->local_routes.recheck_timer,
                      usec_add(net_loop_now(c->net), RECHECK_DELAY_USEC));
}

/* Removes the routes of ranges that have left this node.  With all ranges, no table has the routes
 * that still belong to the host. */
static void on_sweep_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct dist_index *index = c->stores->index;
    bool is_done = dist_index_sweep_strays(index);
    if (is_done && stores_index_state_get(c) == STORES_INDEX_CURRENT)
        is_done = dist_index_sweep_host_routes(index, &c->local_routes.sweep_at);

    if (is_done)
        stores_local_route_schedule_sweep(c);
    else
        net_timer_set(c->net, &c->local_routes.sweep_timer, now + STEP_PAUSE_USEC);
}

void stores_local_route_schedule_sweep(struct stores_client *c)
{
    c->local_routes.sweep_at = 0;
    net_timer_set(c->net, &c->local_routes.sweep_timer, net_loop_now(c->net) + SWEEP_USEC);
}

void stores_local_route_init(struct stores_client *c)
{
    net_timer_init(&c->local_routes.recheck_timer, on_recheck_timer, c);
    net_timer_init(&c->local_routes.sweep_timer, on_sweep_timer, c);
}

void stores_local_route_deinit(struct stores_client *c)
{
    net_timer_del(c->net, &c->local_routes.recheck_timer);
    net_timer_del(c->net, &c->local_routes.sweep_timer);
}
