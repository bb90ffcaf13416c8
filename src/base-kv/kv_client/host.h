/* Creates the clients of a node and connects them with its replicas.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/uuid.h"
#include "kv_client/request.h"

struct cluster_link;
struct net_defer;
struct rng;

struct kv_client_host; /* all clients of one node */

struct kv_client_limits {
    size_t command_bytes_max, batch_bytes_max;
    size_t pending_bytes_max, pending_count_max; /* of one client */
};

struct kv_client_host_conf {
    struct uuid node;
    struct kv_client_limits limits;
    /* These pass a batch or a request to the local replica, on its loop. */
    void (*serve_batch)(void *arg, unsigned loop, struct kv_batch *b);
    void (*serve_request)(void *arg, unsigned loop, struct kv_request *a);
    bool (*has_quorum)(void *arg, unsigned loop); /* for kv_client_is_overdue */
    void *arg;
};

/* The settings that clients need from their loop. */
struct kv_client_loop_conf {
    struct net_loop *net;
    struct cluster_link *link;  /* NULL: no other nodes */
    struct net_defer *turn_end; /* calls kv_client_host_send, then kv_client_host_deliver */
    struct rng *rng;
    const struct cluster_view *cluster_view; /* NULL: no cluster */
};

struct kv_client_host *kv_client_host_new(const struct kv_client_host_conf *conf,
                                          const struct kv_client_loop_conf *loop,
                                          unsigned loop_count);

/* Creates the clients of one store, one for each loop. store: hash of its name. is_one_loop: all
 * its ranges are on one loop. owner: found again with kv_client_owner. */
struct kv_client *kv_client_new(struct kv_client_host *h, uint64_t store, bool is_one_loop,
                                void *owner);
struct kv_client *kv_client_for_loop(struct kv_client *any, unsigned loop);
unsigned kv_client_loop(const struct kv_client *c);
void *kv_client_owner(const struct kv_client *c);

/* At the end of a loop turn: sends the new calls, and runs the callbacks of answered calls.
 * kv_client_host_deliver returns false if it has left some for the next turn, as this one is long. */
void kv_client_host_send(struct kv_client_host *h, unsigned loop);
bool kv_client_host_deliver(struct kv_client_host *h, unsigned loop);
bool kv_client_host_has_answers(const struct kv_client_host *h, unsigned loop);

/* From now on, new calls wait until kv_client_host_end_calls, which ends them. */
void kv_client_host_stop(struct kv_client_host *h);
void kv_client_host_end_calls(struct kv_client_host *h);
void kv_client_host_free(struct kv_client_host *h);

struct kv_client_stats {
    uint64_t proposal_count, proposal_bytes; /* commands proposed on this node */
    uint64_t forward_count;                  /* commands sent to other nodes */
    uint64_t retry_count;
    uint64_t query_count;
    uint64_t pending_bytes, pending_count;
};
/* Adds the numbers of all loops. Call it from any loop. */
void kv_client_stats_get(const struct kv_client_host *h, struct kv_client_stats *out);
