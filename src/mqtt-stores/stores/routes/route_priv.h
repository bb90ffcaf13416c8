/* Routes in the dist table.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "dist/dist.h"
#include "stores/stores.h"

/* Adds or removes a route. An addition waits until the index of this node matches it. */
void stores_dist_route_add(struct stores_client *c, const struct dist_route *r, stores_done *done,
                           void *arg);
void stores_dist_route_del(struct stores_client *c, const struct dist_route *r, stores_done *done,
                           void *arg);

enum dist_share stores_route_share(const struct codec_topic_filter *f);
/* Tells whether the index of this node has the route. Without an incarnation, the session must match if
 * there is one. */
bool stores_index_has_route(const struct stores *s, const struct dist_route *route);

struct inbox_ref;
struct inbox_sub;
/* Leaves out the incarnation. False: the filter is invalid. */
must_use bool stores_route_of_sub(const struct inbox_ref *session, const struct inbox_sub *sub,
                                  struct dist_route *out);
/* What the routes of the subscribers of a queue have in common. A persistent session that reads a named
 * queue has an ordinary route for $queue/NAME. False: the name is invalid. */
must_use bool stores_route_of_group(struct str tenant, struct str queue, struct dist_route *out);

/* reroute.c */
void stores_reroute_range(struct stores_client *c, const void *machine);
