/* Reports ranges: to clients of this node, to other nodes, and to operators.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "kv/replica/loop_priv.h"
#include "range/descriptor.h"

/* The status of a replica as last announced to other nodes. */
struct kv_announced {
    usec_t at; /* when its descriptor was written */
    uint64_t hash, applied, lag;
    bool is_quiet; /* the replica sleeps, and its descriptor is up to date */
};

/* range_directory.c */
#define KV_RANGE_DIRECTORY_KEY_MAX (KV_STORE_NAME_MAX + 1 + RANGE_ID_TEXT)
void kv_range_directory_key(const struct kv_home *h, struct range_id range,
                            char out[KV_RANGE_DIRECTORY_KEY_MAX]);
/* Tells the clients of all loops about the replica; fn as in
 * kv_client_update_route_on_all_loops. */
void kv_range_directory_update_routes(struct kv_replica *r, bool is_gone,
                                      void (*fn)(void *machine, void *arg), void *arg);
void kv_range_directory_put(struct kv_replica *r, bool is_forced);
/* The descriptor of the live leader of a range. False: there is none. */
must_use bool kv_range_directory_of_leader(const struct kv_home *h, struct range_id id,
                                           const struct uuid *leader, struct range_descriptor *out);
must_use bool kv_range_directory_leader_of(const struct kv_replica *r,
                                           struct range_descriptor *out);
/* False if that node is dead, or describes no such replica. */
bool kv_range_directory_of_node(const struct kv_home *h, struct range_id id,
                                const struct uuid *node, struct range_descriptor *out);
void kv_range_directory_remove(struct kv_replica *r);
/* Fills out with views into r. */
void kv_range_directory_describe(const struct kv_replica *r, struct range_descriptor *out);
/* Fills in the members of the replica's own configuration. */
void kv_range_directory_members(const struct kv_replica *r, struct range_descriptor *out);
/* True if this node reaches some live node only through others. */
bool kv_loop_is_apart(const struct kv_loop *l);
