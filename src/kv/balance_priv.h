/* Runs the balancers on each loop, with their rules and a log of their commands.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "balance/balance.h"
#include "kv/kv.h"
#include "net/loop.h"

struct kv_loop;

#define KV_BALANCER_ENTRY_WORDS (sizeof(struct kv_balancer_entry) / sizeof(uint64_t))
struct kv_balancer_log {    /* balancer_log.c: written by its loop, read by any thread */
    _Atomic uint64_t seq;   /* sequence lock: odd during a write */
    _Atomic uint64_t count; /* entries that were ever added */
    _Atomic uint64_t word[KV_BALANCER_LOG_MAX][KV_BALANCER_ENTRY_WORDS];
    struct kv_balancer_entry last; /* newest entry; used only by the loop */
};
void kv_balancer_log_put(struct kv_balancer_log *log, const struct kv_balancer_entry *entry);

struct kv_balancer_command {
    struct kv_loop *loop;
    struct kv_balancer_entry entry;
};

/* The balancers of one loop. */
struct kv_balancing {
    struct net_timer timer;
    usec_t joined_at;      /* when this node joined the cluster */
    uint64_t change_count; /* counts changes of members and range descriptors */
    /* The running commands, which come from one view of the cluster: the first `running`. */
    struct kv_balancer_command command[BALANCE_STEP_MAX];
    unsigned running, succeeded;
    struct kv_balancer_log log;
};

/* The last check of one store. */
struct kv_balance_check {
    uint64_t change_count; /* value of kv_balancing.change_count */
    usec_t at;
    bool was_balanced; /* there was nothing to do */
};

void kv_balance_init(struct kv_loop *l);
void kv_balance_deinit(struct kv_loop *l);

/* rule.c */
void kv_rule_init(struct kv *kv);
void kv_rule_of(const struct kv_loop *l, const struct kv_store *entry, struct balance_rule *out);
