/* Remembers the topics whose live messages have overtaken a replay of retained messages.
 *
 * A live message replaces a retained one only for the subscriptions that have got it. Home Assistant
 * passes a message to those that its Subscription Identifiers name, and a subscription gets nothing
 * from before its SUBSCRIBE. So each live message leaves a numbered mark for each of its identifiers.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/overtaken_priv.h"

#include "base/hash.h"

#define MARKS_MAX 131072 /* beyond it an older message may follow a newer one */

/* The maps here have no keys but their hashes. */
static bool is_any(const void *item, const void *key)
{
    (void)item, (void)key;
    return true;
}

/* The set stores the hash of a topic in place of a pointer; it is never NULL. */
void *broker_topics_item(struct str topic)
{
    return (void *)(uintptr_t)(hash_str(topic, 0) | 1);
}

bool broker_topics_has(const struct map *m, const void *item)
{
    return map_find(m, (uintptr_t)item, is_any, NULL) != NULL;
}

void broker_topics_add(struct map *m, void *item)
{
    if (!broker_topics_has(m, item))
        map_put(m, (uintptr_t)item, item);
}

/* With small seeds, short texts collide: t/1 with the identifier 2 would be t/7 without one. */
static uint64_t mark_key(struct str topic, uint32_t sub_id)
{
    return hash_str(topic, hash_u64(sub_id));
}

void broker_overtaken_unmark(struct broker_overtaken *o, struct str topic, uint32_t sub_id)
{
    uint64_t hash = mark_key(topic, sub_id);
    const void *mark = map_find(&o->marks, hash, is_any, NULL);
    if (mark != NULL)
        must(map_del(&o->marks, hash, mark));
}

static void mark_put(struct broker_overtaken *o, struct str topic, uint32_t sub_id)
{
    broker_overtaken_unmark(o, topic, sub_id);
    if (o->marks.count < MARKS_MAX)
        map_put(&o->marks, mark_key(topic, sub_id), (void *)(uintptr_t)o->last_mark);
}

void broker_overtaken_mark(struct broker_conn *c, const struct codec_msg *msg,
                           const uint32_t *sub_id, size_t sub_id_count)
{
    struct broker_overtaken *o = c->deliver.overtaken;
    if (msg->hlc <= o->since_hlc && broker_conn_is_publisher(c, msg))
        return;

    o->last_mark++;
    mark_put(o, msg->topic, 0);
    for (size_t i = 0; i < sub_id_count; i++)
        mark_put(o, msg->topic, sub_id[i]);
}

bool broker_overtaken_has(const struct broker_overtaken *o, struct str topic, uint32_t sub_id,
                          uint64_t after_mark)
{
    return (uintptr_t)map_find(&o->marks, mark_key(topic, sub_id), is_any, NULL) > after_mark;
}
