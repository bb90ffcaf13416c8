/* The nodes on which a message will be stored, by the routes of this loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/place.h"

#include "kv_client/route.h"
#include "retain/retain.h"
#include "stores/stores_priv.h"

static_assert(sizeof(struct stores_place_set) * 8 == INBOX_BUCKETS, "one bit for each bucket");

static void place_of_key(const struct kv_client *kv, struct str key, stores_place_cb *cb, void *arg)
{
    const struct kv_route *route = kv != NULL ? kv_client_route_of(kv, key) : NULL;
    const struct uuid *node;
    for (size_t i = 0; route != NULL && (node = kv_client_route_replica_at(route, i)) != NULL; i++)
        cb(arg, node);
}

void stores_place_add(struct stores_place_set *set, struct str client)
{
    uint8_t bucket = inbox_bucket(client);
    set->bucket_bits[bucket / 64] |= UINT64_C(1) << bucket % 64;
}

void stores_place_of_inboxes(struct stores_client *c, struct str tenant,
                             const struct stores_place_set *set, stores_place_cb *cb, void *arg)
{
    struct buf key = {0};
    for (unsigned bucket = 0; bucket < INBOX_BUCKETS; bucket++) {
        if (!(set->bucket_bits[bucket / 64] >> bucket % 64 & 1))
            continue;
        key.n = 0;
        inbox_key_bucket(&key, tenant, (uint8_t)bucket);
        place_of_key(c->kv[STORES_TABLE_INBOX], buf_str(&key), cb, arg);
    }
    buf_deinit(&key);
}

void stores_place_of_retained(struct stores_client *c, struct str tenant, struct str topic,
                              stores_place_cb *cb, void *arg)
{
    struct buf key = {0};
    retain_key(&key, tenant, topic);
    place_of_key(c->kv[STORES_TABLE_RETAIN], buf_str(&key), cb, arg);
    buf_deinit(&key);
}
