/* The state of the disk budget for queues.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "base/list.h"
#include "net/loop.h"

struct kv_range_view;
struct stores;
struct stores_client;

/* The part of one loop. */
struct stores_disk_loop {
    struct list replicas; /* the loaded replicas of the inbox store on this loop */
    struct net_timer timer;
    _Atomic uint64_t used_bytes;
    int64_t loaded_bytes; /* what replicas had when they came, less what they had when they went */
    _Atomic int64_t
        grown_bytes; /* used_bytes without loaded_bytes: a loaded replica is no growth */
};

#define STORES_DISK_SAMPLE_COUNT 12

/* The part of loop 0. */
struct stores_disk_budget {
    uint64_t max_bytes, used_bytes;
    int64_t grown_bytes;
    uint64_t announced_max, announced_used; /* as the other nodes know them */
    struct stores_disk_sample {
        usec_t at;
        int64_t grown_bytes;
    } sample[STORES_DISK_SAMPLE_COUNT]; /* oldest first */
    unsigned sample_count;
};

void stores_disk_budget_init(struct stores_client *c);
void stores_disk_budget_deinit(struct stores_client *c);

/* The callback `ready` of the inbox store; arg is the struct stores. */
void stores_disk_budget_on_ready(void *arg, const struct kv_range_view *r, bool is_ready);
