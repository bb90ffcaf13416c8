/* Wide routes spare the subscriptions of clean sessions their commits.
 *
 * A client subscribes to reply/7/1, gets its answer, unsubscribes, and goes on with reply/7/2. Each of these
 * filters would cost two commits on all nodes. So a node that sees many filters which differ in one level adds a
 * route for their *pattern*, here reply/7/+. Other nodes then send it all these messages, and a further filter
 * needs only an entry in the index of this node: it is *covered*.
 *
 * A filter that lasts for some seconds gets its own route in the background. A wide route goes when no new filters
 * come, or when it attracts too many messages that nobody wants (demand_priv.h).
 *
 * Each loop has the wide routes for the filters whose home it is. local_subs.c makes them one route of the node.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/loop_priv.h"

/* Like stores_route_add for the route of this node. With OK, all nodes send the messages of the filter here.
 * done may be called at once. */
void broker_wide_add(struct broker_loop *home, struct broker_tenant *tenant, struct str filter,
                     stores_done *done, void *arg);

/* Takes that back, also after a failure. */
void broker_wide_del(struct broker_loop *home, struct broker_tenant *tenant, struct str filter);

/* True: the cluster is not meant to have a route of this filter yet. */
bool broker_wide_is_covered(const struct broker_loop *home, struct broker_tenant *tenant,
                            struct str filter);

/* Another node has sent a message that has no subscriber here. */
void broker_wide_note_unwanted(struct broker_loop *l, struct broker_tenant *tenant,
                               const struct codec_msg *msg);

/* This node has hung or was cut off. The others may remove its routes at any moment now. */
void broker_wide_pause(struct broker *b, usec_t now);

void broker_wide_init(struct broker_loop *l);
/* Call it when all connections have ended, and before any loop is freed. */
void broker_wide_stop(struct broker_loop *l);
