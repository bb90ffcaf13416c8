/* The roster: all nodes that belong to the cluster, also those that gossip does not know.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Gossip drops a dead member after a day, and all of them when all nodes stop. The roster keeps a node until an
 * operator removes or forgets it. A node that only the roster has is *absent*: it is dead, and its epoch is 0.
 *
 * These functions are only for the cluster view of loop 0. */
#pragma once

#include "cluster/cluster.h"

/* The members as in cluster_member_at, then the absent nodes. NULL after the last. */
const struct cluster_member *cluster_roster_at(const struct cluster_view *s, size_t i);

/* A member or an absent node; NULL for any other. */
const struct cluster_member *cluster_roster_find(const struct cluster_view *s,
                                                 const struct uuid *uuid);

/* False in the first seconds of this node. The others may be starting too, so none counts as absent yet. */
bool cluster_roster_is_complete(const struct cluster_view *s);
