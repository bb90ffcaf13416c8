/* How replicas recover from an absence and from damage.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "kv/loop_priv.h"

struct range_descriptor;
struct range;

/* A member that lacks more entries is behind. One that keeps up lacks those in flight. */
#define KV_BEHIND_ENTRIES 32u

/* log_retention.c */
/* Syncs the rows of a store, and discards the log entries that no member needs. */
void kv_log_retention_upkeep(struct kv_home *h, usec_t now);
/* The size of the snapshots that the log can save. A member that misses a split needs both halves. */
uint64_t kv_log_retention_range_bytes(const struct kv_replica *r);

/* catch_up.c */
void kv_catch_up_upkeep(struct kv_loop *l, usec_t now);
/* True if a local replica has these rows and is on its way to their split. They then need no snapshot. */
bool kv_catch_up_awaits_split(const struct kv_home *h, const struct range_bounds *bounds);
/* This node has deleted a replica that is still a member of its range. */
void kv_catch_up_on_deleted(struct kv_home *h);
/* Decides whether a snapshot of this size fits on the disk. May delete the replica to make room. */
must_use bool kv_catch_up_has_room(struct kv_replica *r, uint64_t bytes);

/* repair.c */
void kv_repair_upkeep(struct kv_home *h, usec_t now);
/* Reports damage in the log of a replica. */
void kv_repair_report(struct kv_replica *r, const char *what);
/* True while the replicas of the store are being deleted. */
bool kv_repair_is_running(const struct kv_store *s);
/* True if the range of this leader has a working quorum without this node. */
bool kv_repair_is_dispensable(const struct kv_loop *l, const struct range_descriptor *leader);

/* refill.c */
void kv_refill_upkeep(struct kv_home *h, usec_t now);
/* The replica cannot go on with its rows. May be called within its step. */
void kv_refill_stop_applying(struct kv_replica *r, const char *why);
/* Tells whether these rows could replace those of a damaged replica. */
bool kv_refill_accepts(const struct kv_replica *r, const struct range *range);

/* salvage.c */
void kv_salvage_if_requested(struct kv_home *h);
void kv_salvage_forget(struct kv *kv);

/* drain.c */
/* Transfers the leaderships of this loop while the node is sick or its disk has failed. */
void kv_drain_hand_over_if_sick(struct kv_loop *l);
