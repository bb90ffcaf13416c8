/* Removes the routes of sessions that have ended.  SPDX-License-Identifier: Apache-2.0
 *
 * A session may have ten thousand filters, and the removal of each route repeats its client identifier.
 * All at once they would take gigabytes, and become one entry of the log. So a window limits the removals
 * in progress, and the sessions take turns in it.
 *
 * A removal may come late: it has the time of the session's end, and spares a route that was added since. */
#include "stores/routes/ended_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "stores/core/stores_priv.h"
#include "stores/routes/route_priv.h"

#define WINDOW_BYTES capacity("removals of routes", 512 << 10, 1)
#define WAITING_BYTES_MAX capacity("budget of ended sessions", 16 << 20, 0)

struct ended_session {
    struct list link;
    struct inbox_ref ref;
    struct str filters; /* whose routes are left */
    uint64_t hlc;
    size_t bytes;
};

static void session_free(struct stores_ended *all, struct ended_session *s)
{
    all->waiting_bytes -= s->bytes;
    list_del(&s->link);
    mem_free(s);
}

static void remove_next_route(struct stores_client *c, struct ended_session *s)
{
    struct inbox_sub sub;
    struct dist_route route;
    bool has_filter = inbox_effect_filter(&s->filters, &sub);
    if (has_filter && stores_route_of_sub(&s->ref, &sub, &route)) {
        route.incarnation = s->hlc;
        stores_dist_route_del(c, &route, NULL, NULL);
    }

    if (has_filter && s->filters.n > 0) {
        list_del(&s->link);
        list_push_back(&c->ended.waiting, &s->link);
    } else {
        session_free(&c->ended, s);
    }
}

bool stores_has_room_for_removals(const struct stores_client *c)
{
    /* Gateways that reconnect in a loop with new filters must not add routes faster than these go. */
    return c->ended.removal_bytes < WINDOW_BYTES + c->ended.addition_bytes;
}

static void fill_window(struct stores_client *c)
{
    struct stores_ended *all = &c->ended;
    while (!list_empty(&all->waiting) && stores_has_room_for_removals(c) && !c->stores->is_stopping)
        remove_next_route(c, container_of(all->waiting.next, struct ended_session, link));
}

static void on_timer(void *arg, usec_t now)
{
    (void)now;
    fill_window(arg);
}

void stores_ended_add(struct stores_client *c, const struct inbox_effect *e)
{
    /* Sessions end faster than their routes go.  The audit finds those that are left out here. */
    if (c->ended.waiting_bytes > WAITING_BYTES_MAX && !inbox_is_group(e->client))
        return;

    struct ended_session init = {.ref = {e->tenant, e->client, e->incarnation, 0},
                                 .filters = e->rest,
                                 .hlc = e->hlc,
                                 .bytes = sizeof init + e->tenant.n + e->client.n + e->rest.n};
    struct ended_session *s = STR_PACK(&init, &init.ref.tenant, &init.ref.client, &init.filters);
    list_push_back(&c->ended.waiting, &s->link);
    c->ended.waiting_bytes += s->bytes;
    fill_window(c);
}

void stores_ended_init(struct stores_client *c)
{
    list_init(&c->ended.waiting);
    net_timer_init(&c->ended.timer, on_timer, c);
}

void stores_ended_deinit(struct stores_client *c)
{
    net_timer_del(c->net, &c->ended.timer);
    list_each_item (s, &c->ended.waiting, struct ended_session, link)
        session_free(&c->ended, s);
}
