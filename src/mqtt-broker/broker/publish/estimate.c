/* Estimates the receivers of a message.
 *
 * The index counts the receivers and shared subscriptions of each filter. A node without the whole index
 * remembers what the other nodes have found for the latest topics with many receivers.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/estimate_priv.h"

#include "base/hash.h"

#define MANY_RECEIVERS 16u

static uint64_t topic_hash(const struct broker_publishing *p)
{
    return hash_str(p->msg->topic, hash_str(p->tenant->name.view, 0));
}

static struct broker_audience_size *slot_of(const struct broker_publishing *p, uint64_t hash)
{
    return &p->loop->publish.estimate.learned[hash % BROKER_AUDIENCE_SLOTS];
}

size_t broker_estimate_receivers(const struct broker_publishing *p)
{
    if (stores_index_state_get(p->loop->stores) == STORES_INDEX_PARTIAL) {
        uint64_t hash = topic_hash(p);
        const struct broker_audience_size *slot = slot_of(p, hash);
        return slot->topic_hash == hash ? slot->count : 0;
    }

    struct dist_match *match = &p->loop->publish.estimate.match;
    size_t count = 0;
    dist_index_match(p->loop->routes, p->tenant->name.view, p->msg->topic, match);
    for (size_t i = 0; i < match->count; i++)
        count += dist_filter_receiver_count(match->filter[i]) +
                 dist_filter_group_count(match->filter[i]);
    return count;
}

void broker_estimate_learn(const struct broker_publishing *p, size_t receiver_count)
{
    uint64_t hash = topic_hash(p);
    struct broker_audience_size *slot = slot_of(p, hash);
    if (receiver_count >= MANY_RECEIVERS || slot->topic_hash == hash)
        *slot = (struct broker_audience_size){hash, receiver_count};
}

void broker_estimate_deinit(struct broker_loop *l)
{
    dist_match_deinit(&l->publish.estimate.match);
}
