/* Copies a range to another node.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "kv/loop_priv.h"

struct raft_message;

/* snapshot_sender.c */
void kv_snapshot_sender_start(struct kv_replica *r, uint64_t peer);
void kv_snapshot_sender_set_message(struct kv_replica *r, const struct raft_message *m);
void kv_snapshot_sender_stop(struct kv_replica *r);
/* Reserves n bytes of the node's rate limit. Returns when they may be sent, in the order of the
 * calls. */
usec_t kv_snapshot_sender_pace(_Atomic usec_t *free_at, usec_t now, size_t n, size_t bytes_per_sec);

/* snapshot_receiver.c */
void kv_snapshot_receiver_serve(struct kv_loop *l);
void kv_snapshot_receiver_stop(struct kv_replica *r); /* the replica is closed */
