/* The queues that may be full. A publisher asks these before any subscriber gets its message.
 *
 * Threads and lifetime are those of stores.h.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/stores.h"

/* Publishers know no incarnation of a shared subscription, and pass 0. */
uint64_t stores_room_id(struct str client, uint64_t incarnation);

/* These two are hints. */
bool stores_room_is_short(const struct stores_client *c);
bool stores_room_is_short_in(const struct stores_client *c, uint64_t id);

struct stores_room_answer {
    bool is_refused;
    /* 0: the message must wait. UINT64_MAX: the queue lets nobody wait, or has not answered. */
    uint64_t free_bytes;
};
typedef void stores_room_cb(void *arg, struct stores_room_answer answer);

/* Asks for room for an encoded message of this size. */
void stores_room_ask(struct stores_client *c, const struct stores_session *queue, size_t size,
                     struct stores_queue_limits of_tenant, stores_room_cb *done, void *arg);
