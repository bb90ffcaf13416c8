/* Remembers the topics whose live messages have overtaken a replay of retained messages.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/overtaken_priv.h"

#include "base/hash.h"

#define OVERTAKEN_MAX 65536 /* topics; beyond it an older message may follow a newer one */

static bool overtaken_eq(const void *item, const void *key)
{
    return item == key;
}

/* The set stores the hash of a topic in place of a pointer; it is never NULL. */
void *broker_topics_item(struct str topic)
{
    return (void *)(uintptr_t)(hash_str(topic, 0) | 1);
}

bool broker_topics_has(const struct map *m, const void *item)
{
    return map_find(m, (uintptr_t)item, overtaken_eq, item) != NULL;
}

void broker_topics_add(struct map *m, void *item)
{
    if (!broker_topics_has(m, item))
        map_put(m, (uintptr_t)item, item);
}

void broker_overtaken_mark(struct broker_conn *c, const struct codec_msg *msg)
{
    if (msg->hlc <= c->deliver.overtaken->since_hlc && broker_conn_is_publisher(c, msg))
        return;
    if (c->deliver.overtaken->topics.count < OVERTAKEN_MAX)
        broker_topics_add(&c->deliver.overtaken->topics, broker_topics_item(msg->topic));
}
