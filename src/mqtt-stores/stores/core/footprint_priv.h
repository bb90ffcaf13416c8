/* Tables of what the tenants store.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "inbox/inbox.h"
#include "stores/footprint.h"

struct stores_footprint_entry {
    uint64_t id; /* stores_footprint_id */
    struct stores_footprint value;
};

/* Ordered by id. A table never changes after its loop has published it, so all loops read it in place. */
struct stores_footprint_table {
    size_t count;
    uint64_t name_bytes; /* of all tenants */
    struct stores_footprint_entry entry[];
};

/* The part of struct stores. Loop 0 writes it. */
struct stores_footprints {
    struct stores_footprint_table *_Atomic table; /* of all live nodes; NULL: empty */
    /* The memory that is left for stored state: here, and on the tightest other live node. UINT64_MAX: plenty. */
    _Atomic uint64_t own_room, others_room;
    _Atomic usec_t measured_at; /* of own_room; any loop may write these two */
    /* For long client identifiers: all that the loops have ever admitted, and the part of it that the table has. */
    _Atomic uint64_t admitted_name_bytes, counted_name_bytes;
    uint64_t announced_room;
    struct stores_footprint_table *announced;
};

uint64_t stores_footprint_id(struct str tenant);
/* All zero if the table is NULL or lacks the id. */
struct stores_footprint stores_footprint_find(const struct stores_footprint_table *t, uint64_t id);

/* Returns own_room, after a new measurement unless the last one is fresh. */
uint64_t stores_footprint_own_room(const struct stores_client *c);

/* The limits for an insert into queues of this tenant, or a question about them. */
struct inbox_limits stores_footprint_limits(const struct stores_client *c, struct str tenant,
                                            const struct stores_queue_limits *of_tenant,
                                            size_t client_len_max);
