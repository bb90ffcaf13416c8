/* Tells what the cluster knows about a process to which this loop sends messages.
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/contact_priv.h"
#include "broker/peer/forwarding_priv.h"
#include "broker/peer/reach_priv.h"
#include "cluster/cluster.h"
#include "cluster/link.h"
#include "net/clock.h"

bool broker_fate_is_unresponsive(const struct broker_loop *l, const struct uuid *node)
{
    return cluster_member_has_flag(broker_peer_view(l), node, CLUSTER_FLAG_UNRESPONSIVE);
}

/* Witnesses have confirmed a silence, so that needs no further proof that this node is in contact. */
bool broker_fate_must_wait(const struct broker_forward *f)
{
    if (broker_reach_is_silent(f->reach))
        return false;
    return !broker_fate_is_unresponsive(f->loop, &f->node) ||
           !contact_is_view_reliable(broker_contact_get(f->loop), net_clock_now());
}

bool broker_fate_seems_dead(const struct broker_forward *f)
{
    struct cluster_view *view = broker_peer_view(f->loop);
    const struct cluster_member *m = cluster_member_find(view, &f->node);
    if (m == NULL)
        return cluster_is_joined(view);

    /* gossip takes some seconds longer to declare it dead */
    if (m->state == CLUSTER_ST_SUSPECT &&
        cluster_link_is_refused(cluster_view_link(view), &f->node))
        return true;
    return m->epoch > f->epoch || (m->epoch == f->epoch && m->state >= CLUSTER_ST_DEAD);
}

/* A node that was cut off takes the others for dead, but then its index is behind. */
bool broker_fate_has_failed(const struct broker_forward *f)
{
    return (broker_fate_seems_dead(f) || broker_fate_is_unresponsive(f->loop, &f->node)) &&
           stores_index_state_get(f->loop->stores) != STORES_INDEX_BEHIND &&
           contact_is_view_reliable(broker_contact_get(f->loop), net_clock_now());
}

bool broker_fate_is_gone_for_good(struct broker_loop *l, const struct uuid *node, uint64_t epoch)
{
    const struct cluster_member *m = cluster_member_find(broker_peer_view(l), node);
    return m ? m->epoch > epoch || (m->epoch == epoch && m->state == CLUSTER_ST_LEFT)
             : cluster_is_joined(broker_peer_view(l));
}
