/* Measures what each tenant stores, for stores/footprint.h.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "kv/kv.h"

struct stores;
struct stores_client;

/* A loaded replica, in a list of its loop. */
struct stores_replica {
    struct list link;
    struct kv_range_id id;
    const void *machine;
};
void stores_replica_add(struct list *replicas, const struct kv_range_view *r);
/* Returns its machine, or NULL if the list lacks the range. */
const void *stores_replica_remove(struct list *replicas, const struct kv_range_view *r);

/* Publishes the sums of this loop. Returns whether they have changed. */
bool stores_census_take(struct stores_client *c);
/* Loop 0: adds up the loops, measures the memory, and exchanges both with the other nodes. */
void stores_census_share(struct stores *s);

/* The callback of the store of retained messages; arg is the struct stores. */
void stores_census_on_retain_ready(void *arg, const struct kv_range_view *r, bool is_ready);

void stores_census_init(struct stores_client *c);
void stores_census_deinit(struct stores_client *c);
