/* A new cluster that cannot found its stores.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdbool.h>

struct kv;

#define KV_BOOTSTRAP_BLOCKED "the stores do not exist, and no running node may found them"
#define KV_BOOTSTRAP_REMEDY                                                                        \
    "start the nodes that have the data; in a new cluster, start all founders or the first node "  \
    "of "                                                                                          \
    "seedEndpoints, or set bootstrap = true on one node and restart it"

/* True if no live node has the stores or may found them. Call it on loop 0. */
bool kv_bootstrap_is_blocked(const struct kv *kv);

/* True if this node knows that all stores of a new cluster were created. Call it on loop 0. */
bool kv_bootstrap_is_done(struct kv *kv);

/* True if the first range of each new store has three voters, or needs only one. Call it on loop 0. */
bool kv_bootstrap_is_replicated(const struct kv *kv);
