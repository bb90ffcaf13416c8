/* Tells operators who uses the memory while it is short.
 *
 * Thread: loop 0.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/str.h"

struct broker;

/* The views are valid until the end of the turn. */
struct broker_memory_user {
    struct str tenant;
    uint64_t bytes, bytes_max; /* of the tenant; bytes_max is 0 without a limit */
    struct str client;         /* its largest one; empty: not known */
    uint64_t client_bytes;
    bool is_short;          /* by its own limit */
    bool has_ended_clients; /* in the last minute, for its own limit or that of the process */
};

/* Iterates over the tenants from i = 0. Returns false at the end. */
bool broker_memory_user_at(struct broker *b, size_t i, struct broker_memory_user *out);
