/* The loops with which this one exchanges messages.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "directory/directory_priv.h"

static bool peer_eq(const void *item, const void *key)
{
    const struct directory_peer *p = item;
    const struct directory_owner *o = key;
    return p->loop == o->loop && uuid_eq(&p->node, &o->node);
}

struct directory_peer *directory_peer_ensure(struct directory_loop *d,
                                             const struct directory_owner *o)
{
    uint64_t hash = hash_bytes(&o->node, sizeof o->node, o->loop);
    struct directory_peer *p = map_find(&d->peers_by_loop, hash, peer_eq, o);
    if (p != NULL)
        return p;

    p = mem_new(sizeof *p);
    *p = (struct directory_peer){.node = o->node, .loop = o->loop};
    list_init(&p->waiting);
    list_init(&p->failed);
    list_push_back(&d->peers, &p->link);
    map_put(&d->peers_by_loop, hash, p);
    return p;
}

bool directory_check_order(struct directory_loop *d, const struct directory_message *m)
{
    if (m->seq == 0)
        return true;

    struct directory_peer *p = directory_peer_ensure(d, &m->owner);
    if (p->seq_epoch == m->owner.epoch && m->seq <= p->seq_last)
        return false;
    p->seq_epoch = m->owner.epoch;
    p->seq_last = m->seq;
    return true;
}

void directory_peers_init(struct directory_loop *d)
{
    list_init(&d->peers);
}

void directory_peers_deinit(struct directory_loop *d)
{
    list_pop_each (p, &d->peers, struct directory_peer, link)
        mem_free(p);
    map_deinit(&d->peers_by_loop);
}
