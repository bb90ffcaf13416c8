/* What the files above the parts share.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "kv/replica/replica_priv.h"

/* turn.c */
int kv_loop_init(struct kv_loop *l, struct kv *kv, unsigned index);
void kv_loop_deinit(struct kv_loop *l);
/* When kv ends: answers calls and frees replicas without another turn. */
void kv_loop_final_flush(struct kv_loop *l);

/* replica_end.c */
void kv_replica_end(struct kv_replica *r);

/* receive.c */
void kv_receive_init(struct kv_loop *l);

/* serve.c */
void kv_serve_batch(void *kv, unsigned loop, struct kv_batch *b); /* from a client of this node */
void kv_serve_request(void *kv, unsigned loop, struct kv_request *req);
void kv_serve_init(struct kv_loop *l);
void kv_serve_deinit(struct kv_loop *l);

/* watch.c */
void kv_watch_init(struct kv_loop *l);
void kv_watch_deinit(struct kv_loop *l);

/* upkeep.c */
void kv_upkeep_init(struct kv_loop *l);
void kv_upkeep_deinit(struct kv_loop *l);

/* bootstrap.c */
void kv_bootstrap_stores(struct kv_loop *l);

/* drain.c */
void kv_drain_deinit(struct kv *kv);
/* Transfers the leaderships of this loop, or one of them, if the node is sick or an arbiter, or its disk has
 * failed. */
void kv_drain_yield_ranges(struct kv_loop *l);
void kv_drain_yield_range(struct kv_replica *r);

/* status.c */
/* The members of the replica's configuration. Returns their number. */
unsigned kv_status_members(const struct kv_replica *r, struct kv_member out[KV_MEMBER_MAX]);
/* True if no more than half of the voters are alive, in the current or in the next configuration.
 * *out then names the missing ones. */
bool kv_status_no_quorum(const struct kv_loop *l, const struct kv_member *m, unsigned count,
                         struct buf *out);
