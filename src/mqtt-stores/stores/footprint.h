/* What each tenant stores on disk and in memory, and whether it may add to the latter.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Threads: any loop. The numbers are up to a second old. */
#pragma once

#include "stores/stores.h"

/* What the clients of a tenant may leave unacknowledged beyond a used disk budget. One client can take a few
 * messages into one session after the other. This fits into the reserve of a disk, and is more than a fleet
 * usually has in flight. */
#define STORES_OVERDRAFT_BYTES_MAX (128u << 20)

/* Each number is that of the live node on which the tenant has most. */
struct stores_footprint {
    uint64_t disk_bytes, group_bytes; /* as in struct inbox_footprint */
    uint64_t memory_bytes;    /* an estimate for sessions, subscriptions and retained topics */
    uint64_t name_bytes;      /* the part of it that long client identifiers take in the inboxes */
    uint64_t overdrawn_bytes; /* as in struct inbox_footprint */
};
struct stores_footprint stores_footprint_get(const struct stores_client *c, struct str tenant);

/* Tells whether the tenant must not add a session, subscription or retained topic, because a live node is
 * near the end of its memory. */
bool stores_footprint_lacks_memory(const struct stores_client *c, struct str tenant);

/* Tells whether this node is the reason for that. */
bool stores_footprint_lacks_local_memory(const struct stores_client *c, struct str tenant);

/* Tells whether the tenant may add a session with a client identifier of this length, and counts it if so.
 * tenant_memory_max: its maxMemory; 0: none. */
bool stores_footprint_admit_name(const struct stores_client *c, struct str tenant,
                                 size_t client_len, uint64_t tenant_memory_max);
