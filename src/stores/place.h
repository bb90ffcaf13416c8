/* The nodes on which a message will be stored.
 *
 * Threads and lifetime are those of stores.h.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/stores.h"

/* Called for each other node with a replica that keeps up, perhaps several times. */
typedef void stores_place_cb(void *arg, const struct uuid *node);

/* The places of the sessions or shared subscriptions of a tenant. Begin with zeros. */
struct stores_place_set {
    uint64_t bucket_bits[4];
};
void stores_place_add(struct stores_place_set *set, struct str client);
void stores_place_of_inboxes(struct stores_client *c, struct str tenant,
                             const struct stores_place_set *set, stores_place_cb *cb, void *arg);

void stores_place_of_retained(struct stores_client *c, struct str tenant, struct str topic,
                              stores_place_cb *cb, void *arg);
