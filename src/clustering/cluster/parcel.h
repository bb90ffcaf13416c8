/* Sends a large payload ahead to the nodes that will need it.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Proposals, log entries and forwarded messages keep their order, so everything behind one of 8 MB
 * would wait for seconds on a narrow link. A parcel travels in pieces on a connection of its own, while
 * only its sender waits. Afterwards, any frame between two nodes that have the parcel carries a
 * reference instead of these bytes. Users of the link do not notice that.
 *
 * Threads: the loop of the link. */
#pragma once

#include "base/capacity.h"
#include "cluster/link.h"

/* It takes 0.2 s on a line of 20 Mbit/s. */
#define CLUSTER_PARCEL_BYTES_MIN capacity("least parcel", 512 << 10, 2048)

struct cluster_parcel;

struct cluster_parcel_node {
    struct uuid id;
    /* A follower, of which a quorum needs only half. It is left out if it is much slower than the rest. */
    bool is_optional;
};

/* False once the link has stopped. Its user may outlive it by some turns, but not until it is freed. */
bool cluster_parcels_are_possible(const struct cluster_link *l);

/* Sends `bytes`, which must stay valid until `arrived` is called, to these other nodes. That happens once,
 * in a later turn, when each node has the parcel, has failed, or has taken no piece for some seconds. */
struct cluster_parcel *cluster_parcel_new(struct cluster_link *l, struct str bytes,
                                          const struct cluster_parcel_node *node, size_t node_count,
                                          void (*arrived)(void *arg), void *arg) must_use;

/* The nodes may forget the parcel, and `arrived` is not called any more. Accepts NULL; returns NULL. */
struct cluster_parcel *cluster_parcel_free(struct cluster_parcel *p);

/* The bytes that a frame with this payload takes on its way to the node. */
size_t cluster_parcel_packed_size(struct cluster_link *l, const struct uuid *node,
                                  struct str payload);
