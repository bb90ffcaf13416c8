/* The other nodes that will get a message, by the routes of this loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/place.h"

#include "base/mem.h"
#include "cluster/cluster.h"
#include "cluster/parcel.h"
#include "kv_client/route.h"
#include "retain/retain.h"
#include "stores/core/stores_priv.h"

static struct cluster_view *view_of(const struct stores_client *c)
{
    return c->stores->conf.cluster_view != NULL ? c->stores->conf.cluster_view[c->loop] : NULL;
}

bool stores_places_are_needed(const struct stores_client *c, size_t payload_bytes)
{
    return payload_bytes >= CLUSTER_PARCEL_BYTES_MIN && payload_bytes <= CLUSTER_PAYLOAD_MAX &&
           view_of(c) != NULL && cluster_parcels_are_possible(cluster_view_link(view_of(c)));
}

static void node_add(struct stores_places *p, const struct uuid *node, bool is_optional)
{
    const struct cluster_view *view = view_of(p->client);
    for (size_t i = 0; i < p->count; i++) {
        if (!uuid_eq(&p->node[i].id, node))
            continue;
        p->node[i].is_optional &= is_optional;
        return;
    }
    const struct cluster_member *m = cluster_member_find(view, node);
    if (m == NULL || m->state != CLUSTER_ST_ALIVE ||
        (m->flags & (CLUSTER_FLAG_UNRESPONSIVE | CLUSTER_FLAG_ARBITER)) ||
        uuid_eq(node, cluster_self(view)))
        return;

    p->node = mem_grow(p->node, &p->cap, p->count + 1, sizeof *p->node);
    p->node[p->count++] = (struct cluster_parcel_node){*node, is_optional};
}

void stores_places_add_node(struct stores_places *p, const struct uuid *node)
{
    node_add(p, node, /*is_optional=*/false);
}

/* Frees the key. */
static void add_replicas(struct stores_places *p, enum stores_table table, struct buf *key)
{
    const struct kv_client *kv = p->client->kv[table];
    const struct kv_route *route = kv != NULL ? kv_client_route_of(kv, buf_str(key)) : NULL;
    const struct uuid *node;
    for (size_t i = 0; route != NULL && (node = kv_client_route_replica_at(route, i)) != NULL; i++)
        node_add(p, node, /*is_optional=*/!uuid_eq(node, &route->leader));
    buf_deinit(key);
}

/* A million sessions have no more than INBOX_BUCKETS places. */
void stores_places_add_inbox(struct stores_places *p, struct str name)
{
    static_assert(sizeof p->bucket_bits * 8 == INBOX_BUCKETS, "one bit for each bucket");
    uint8_t bucket = inbox_bucket(name);
    uint64_t *bits = &p->bucket_bits[bucket / 64], bit = UINT64_C(1) << bucket % 64;
    if (*bits & bit)
        return;
    *bits |= bit;

    struct buf key = {0};
    inbox_key_bucket(&key, p->tenant, bucket);
    add_replicas(p, STORES_TABLE_INBOX, &key);
}

void stores_places_add_retained(struct stores_places *p, struct str topic)
{
    struct buf key = {0};
    retain_key(&key, p->tenant, topic);
    add_replicas(p, STORES_TABLE_RETAIN, &key);
}

struct cluster_parcel *stores_places_send(struct stores_places *p, struct str bytes,
                                          void (*arrived)(void *arg), void *arg)
{
    struct cluster_link *link = cluster_view_link(view_of(p->client));
    struct cluster_parcel *parcel =
        p->count > 0 ? cluster_parcel_new(link, bytes, p->node, p->count, arrived, arg) : NULL;
    p->node = mem_free(p->node);
    return parcel;
}
