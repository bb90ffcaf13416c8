/* Tells the senders of commands how far the rows of a range are behind its log.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A command is answered before the engine has written its rows. Without this report, senders would
 * notice a slow engine only when its queue is full, and then all of them would wait.
 *
 * The slowest healthy voter sets the pace. Otherwise it would fall behind until it needs a snapshot. */
#include "cluster/admin_state.h"
#include "kv/replica/peer_priv.h"
#include "kv/requests/requests_priv.h"

#define NOTABLE_USEC (20 * USEC_MSEC)
#define REPORT_USEC (200 * USEC_MSEC) /* the lifetime of a report that is not renewed */

static usec_t own_lag(const struct kv_replica *r)
{
    usec_t lag = engine_state_lag(r->home->store->state);
    if (lag >= NOTABLE_USEC)
        r->loop->kv->lagged_at = kv_loop_now(r->loop);
    return usec_min(lag, KV_WIRE_LAG_USEC_MAX);
}

void kv_lag_report(struct kv_replica *r, const struct uuid *leader)
{
    struct buf body = {0};
    usec_t lag = own_lag(r);
    if (lag == 0 || !raft_config_is_voter(raft_config_get(&r->raft), r->id))
        return;
    /* The quorum goes on without a disk that is full or hangs, and without an arbiter while all servers work. */
    if (kv_store_disk(r->home->store) != KV_DISK_OK ||
        cluster_member_has_flag(r->loop->cluster_view, &r->loop->kv->conf.node,
                                CLUSTER_FLAGS_UNFIT) ||
        cluster_is_spare_arbiter(r->loop->cluster_view, &r->loop->kv->conf.node))
        return;
    buf_put_varint(&body, lag);
    kv_peer_send(r->loop, leader, kv_shard(r->home->store, r->range_id), KV_WIRE_FRAME_LAG, r->tag,
                 NULL, buf_str(&body));
    buf_deinit(&body);
}

static usec_t reported_lag(const struct kv_replica *r)
{
    return kv_loop_now(r->loop) < r->requests.lag.until ? r->requests.lag.usec : 0;
}

void kv_lag_on_report(struct kv_replica *r, const struct uuid *from, usec_t lag)
{
    if (lag >= reported_lag(r) || uuid_eq(from, &r->requests.lag.node))
        r->requests.lag = (struct kv_lag){*from, lag, kv_loop_now(r->loop) + REPORT_USEC};
}

usec_t kv_lag_of(const struct kv_replica *r)
{
    return usec_max(own_lag(r), reported_lag(r));
}
