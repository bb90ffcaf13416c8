/* Pending subscriptions: the match index does not have them yet.
 *
 * A subscription applies to every PUBLISH that its node reads later, on any connection, but the
 * index gets the subscription some milliseconds later. A message that matches a pending
 * subscription waits until then (queue.c), but only for a moment.
 *
 * Each loop keeps the filters of its own clients. Other loops match against them without a lock.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/loop_priv.h"

struct broker_pending;

/* Adds a filter that a client of l subscribes to, until broker_pending_end. */
struct broker_pending *broker_pending_begin(struct broker_loop *l,
                                            const struct broker_tenant *tenant,
                                            const struct codec_topic_filter *f) must_use;
void broker_pending_end(struct broker_loop *l, struct broker_pending *p);

/* The number of the last subscription that began. broker_pending_matches ignores subscriptions with
 * a higher number than `last`. */
static inline uint64_t broker_pending_last(const struct broker *b)
{
    return atomic_load_explicit(&b->pending_last, memory_order_acquire);
}

/* Tells whether a pending subscription of any loop matches the topic. */
bool broker_pending_search(const struct broker *b, const struct broker_tenant *tenant,
                           struct str topic, uint64_t last);
static inline bool broker_pending_matches(const struct broker *b,
                                          const struct broker_tenant *tenant, struct str topic,
                                          uint64_t last)
{
    return unlikely(atomic_load_explicit(&b->pending_count, memory_order_acquire) > 0) &&
           broker_pending_search(b, tenant, topic, last);
}

void broker_pending_init(struct broker_loop *l);
void broker_pending_deinit(struct broker_loop *l);
