/* Routes of this process in the index while this node lacks their range. The index has them as
 * routes of the host (DIST_OWNER_HOST).
 *
 * A node without all ranges of dist asks other nodes which subscriptions match (stores_match). Its
 * live subscriptions still need entries in its own index, as the broker attaches its subscribers to
 * them. So do those that a wider route covers (stores_local_route_add).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "dist/index.h"
#include "net/loop.h"

struct stores;
struct stores_client;

/* A request to the loop that writes the index. */
struct stores_local_route {
    struct net_message message;
    struct stores_client *client;   /* its loop gets the answer */
    const struct dist_route *route; /* must live until done */
    bool is_add;
    bool is_invalid; /* the result */
    void (*done)(
        struct stores_local_route *request); /* called on the loop of `client`, maybe at once */
};
void stores_local_route_send(struct stores_local_route *request);

/* Call it when a member has come back. An index that lacks ranges cannot know whether they still
 * have the routes of this process, so each route is soon reported as lost
 * (stores_host.route_lost). */
void stores_local_route_recheck(struct stores_client *c);

/* Call it on the loop that writes the index when a range is loaded. A minute later, and then each
 * minute, the routes that no range of this node has are removed from the index. */
void stores_local_route_schedule_sweep(struct stores_client *c);

void stores_local_route_init(struct stores_client *c);
void stores_local_route_deinit(struct stores_client *c);

/* Reports that a route of this process is gone, on the loop that writes the index. The client of
 * the route may still need it. */
void stores_route_lost(struct stores *s, const struct dist_route *r);
