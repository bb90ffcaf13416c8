/* The administrative state of nodes, stored by the whole cluster.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The decisions are shared rows of CLUSTER_SPACE_SETTING with the keys "drain/<node>",
 * "lost/<node>" and "revoked/<node>". Any node can write them, the last writer wins, and they
 * survive restarts.  All functions must be called on the loop of the cluster view. */
#pragma once

#include "base/str.h"
#include "base/uuid.h"

struct cluster_member;
struct cluster_view;

enum cluster_admin_state {
    CLUSTER_ADMIN_NONE,
    CLUSTER_ADMIN_DRAIN, /* lead no ranges and serve no clients, but keep the replicas */
    /* also keep no replicas: the node leaves the cluster permanently, or is already gone */
    CLUSTER_ADMIN_REMOVE,
};
const char *cluster_admin_state_name(enum cluster_admin_state state);

enum cluster_admin_state cluster_admin_state_get(const struct cluster_view *s,
                                                 const struct uuid *node);
void cluster_admin_state_put(struct cluster_view *s, const struct uuid *node,
                             enum cluster_admin_state state);

/* An operator has declared a dead member lost: its replicas are replaced without a grace period.  This
 * ends when the node starts again. */
bool cluster_is_lost(const struct cluster_view *s, const struct cluster_member *m);
void cluster_lost_put(struct cluster_view *s, const struct cluster_member *m);

/* Another node has taken the place of this one, which need not be a member.  It counts as lost
 * whenever it is not live. */
void cluster_replaced_put(struct cluster_view *s, const struct uuid *node, bool is_replaced);
/* Returns each node that is replaced or removed, once; *at begins with 0. */
bool cluster_gone_next(const struct cluster_view *s, size_t *at, struct uuid *out_node);

/* A revoked node: its certificate is no longer accepted, no links to or from it are opened, and
 * open ones end.  Its gossip is accepted until the cluster keys are changed. */
bool cluster_is_revoked(const struct cluster_view *s, const struct uuid *node);
void cluster_revoked_put(struct cluster_view *s, const struct uuid *node, bool is_revoked);

/* Returns whether this is the key of a "revoked" row, and its node. */
bool cluster_revoked_key_parse(struct str key, struct uuid *out_node);

/* In CLUSTER_SPACE_NODE: the owner of this row lacks data of its ranges. */
#define CLUSTER_CATCHING_UP_KEY STR("catching_up")

/* True if this node is an arbiter, and all servers work. Its pace and its size then limit nobody. A server
 * is a member that is no arbiter. s may be NULL. */
bool cluster_is_spare_arbiter(const struct cluster_view *s, const struct uuid *node);

/* True if an operator has ever removed or forgotten a node of this cluster. */
bool cluster_has_removed_nodes(const struct cluster_view *s);
