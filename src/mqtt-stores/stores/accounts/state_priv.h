/* The fields of struct stores and struct stores_client that belong to the accounts.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "accounts/machine.h"
#include "kv_client/client.h"
#include "net/loop.h"

struct stores_accounts_state {
    struct accounts_index *index;
    _Atomic uint64_t applied_tenants_version;
    struct accounts_conf conf;    /* of the state machine, which it must outlive */
    struct stores_client *client; /* on the loop that writes the index */
    uint64_t barrier;       /* random number that identifies the barrier command of this process */
    usec_t barrier_sent_at; /* 0: not sent yet */
    bool has_passed_barrier;
    usec_t range_seen_at; /* 0: the range of accounts was never known */
    struct {
        struct accounts_mirror *state; /* NULL: the replica writes the index */
        struct stores_op *request;     /* the open one */
        usec_t current_at;
    } mirror;
    struct net_timer check_timer;
    _Atomic bool is_current;
};
