/* Tells how current the state machines of this node are.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Some stores let every loop read the local machine directly (for example the match index). The
 * reader must know how old this data may be. Therefore each replica repeatedly asks the leader for
 * its commit index (Raft thesis 6.4: a linear read without a query). When the replica has applied
 * that index, its machine contains everything that was committed before the request.
 *
 * 1. The recorded time is the time of the request, not of the answer.
 * 2. The time of a store is zero while a part of its key space has no ready replica here.
 * 3. A replica that stops being ready first resets the time of its loop, then its machine
 * changes.
 * 4. A sick node or an arbiter does not ask, because writes would wait for its lease. Its time is zero.
 * 5. Neither does a replica that hears no leader, such as a learner that can only send. */
#include "kv/replica/replica_priv.h"

static bool is_slow(const struct kv_loop *l)
{
    return kv_node_is_slow(l->kv, l->index, &l->kv->conf.node);
}

/* True if the local replica has the range's current bounds. After a merge on other nodes, this node
 * may still lack the neighbour's data. */
static bool has_current_replica(const void *arg, const struct kv_route *r)
{
    (void)arg;
    return r->is_local && r->is_ready && r->local_boundary == r->version.boundary;
}

/* Stores the oldest safe time of this loop's replicas, for other threads. 0: a part of the key
 * space has no current replica on this node. UINT64_MAX: this loop has no replica. */
static void update_loop_time(struct kv_home *h)
{
    uint64_t oldest = UINT64_MAX;
    list_each_item (r, &h->loop->replicas, const struct kv_replica, link) {
        if (r->home != h || r->life.is_closed)
            continue;
        uint64_t at = r->is_ready ? r->safe_time.at : 0;
        oldest = at < oldest ? at : oldest;
    }
    if (oldest != UINT64_MAX &&
        (is_slow(h->loop) || !kv_client_covers_all_keys(h->client, has_current_replica, NULL)))
        oldest = 0;
    atomic_store_explicit(&h->safe_time.at, oldest, memory_order_release);
}

/* Returns false if the replica does not ask now, for example as a recent request is still pending. */
static bool request_begin(struct kv_replica *r)
{
    usec_t now = kv_loop_now(r->loop);
    if (r->life.is_closed || !r->is_ready || r->range.frozen != 0 || is_slow(r->loop) ||
        !raft_hears_leader(&r->raft) ||
        (r->safe_time.ctx != 0 &&
         now < usec_add(r->safe_time.requested_at, CONTACT_RENEW_RETRY_USEC)))
        return false;
    r->safe_time.ctx = ++r->read_ctx;
    r->safe_time.requested_at = now;
    r->safe_time.index = 0;
    return true;
}

/* Asks the leader for its commit index (ReadIndex). */
static void request_read_index(struct kv_replica *r)
{
    if (request_begin(r))
        kv_replica_report(r, KV_EVENT_STALE);
}

bool kv_safe_time_begin_with_heartbeat(struct kv_replica *r)
{
    return r->home->store->conf.has_safe_time && kv_replica_is_leader(r) && request_begin(r);
}

/* True if the last request was answered and is younger than age_max. */
static bool is_recent(const struct kv_replica *r, usec_t age_max)
{
    return r->safe_time.ctx == 0 && r->safe_time.at != 0 &&
           kv_loop_now(r->loop) < usec_add(r->safe_time.requested_at, age_max);
}

/* On an idle store, the next ReadIndex request shares a packet with the answer to the leader's
 * heartbeat. */
void kv_safe_time_on_heartbeat(struct kv_replica *r)
{
    if (r->home->store->conf.has_safe_time && !is_recent(r, CONTACT_RENEW_IDLE_USEC))
        request_read_index(r);
}

/* Records the answer to the pending ReadIndex request. Answers to other requests are ignored. */
void kv_safe_time_on_read_index(struct kv_replica *r, const struct raft_read_done *read)
{
    if (read->ctx != r->safe_time.ctx)
        return;
    if (read->outcome == RAFT_OK)
        r->safe_time.index = read->index;
    else
        r->safe_time.ctx = 0;
}

/* When the read index is applied, the machine has everything that was committed before the request.
 * The time of the request becomes the safe time. */
void kv_safe_time_on_applied(struct kv_replica *r)
{
    if (r->safe_time.ctx == 0 || r->safe_time.index == 0 || r->applied.index < r->safe_time.index ||
        !r->is_ready || r->range.frozen != 0)
        return;
    r->safe_time.ctx = 0;
    r->safe_time.at = r->safe_time.requested_at;
    update_loop_time(r->home);
}

/* The machine is no longer known to be current: readers must wait for the next ReadIndex. */
void kv_safe_time_reset(struct kv_replica *r)
{
    r->safe_time.ctx = 0;
    r->safe_time.at = 0;
    if (r->home->store->conf.has_safe_time)
        update_loop_time(r->home);
}

/* Renews the safe time of this loop's replicas: often while the store is read, rarely while it is
 * idle. */
static void on_tick(void *arg, usec_t now)
{
    struct kv_home *h = arg;
    if (atomic_exchange_explicit(&h->safe_time.is_read, false, memory_order_relaxed))
        h->safe_time.read_at = now;
    bool is_idle = now >= usec_add(h->safe_time.read_at, CONTACT_RENEW_IDLE_USEC);
    usec_t next = usec_add(now, is_idle ? CONTACT_RENEW_IDLE_USEC : CONTACT_RENEW_USEC);
    list_each_item (r, &h->loop->replicas, struct kv_replica, link) {
        if (r->home != h)
            continue;
        usec_t age_max = is_idle ? CONTACT_RENEW_IDLE_USEC + CONTACT_RENEW_LATE_USEC : 0;
        if (!is_idle && kv_replica_is_leader(r)) /* its heartbeats usually do it */
            age_max = CONTACT_RENEW_IDLE_USEC;
        if (!is_recent(r, age_max))
            request_read_index(r);
        next = usec_min(next, usec_add(r->safe_time.requested_at,
                                       CONTACT_RENEW_IDLE_USEC + CONTACT_RENEW_LATE_USEC));
    }
    update_loop_time(h);
    if (atomic_load_explicit(&h->safe_time.at, memory_order_relaxed) == 0)
        next = now; /* a reader may be waiting for the missing part */
    net_timer_set(h->loop->net, &h->safe_time.timer,
                  usec_max(next, usec_add(now, CONTACT_RENEW_USEC)));
}

void kv_safe_time_init(struct kv_home *h)
{
    net_timer_init(&h->safe_time.timer, on_tick, h);
    atomic_init(&h->safe_time.at, UINT64_MAX);
}

void kv_safe_time_start(struct kv_home *h)
{
    if (h->store->conf.has_safe_time)
        net_timer_set(h->loop->net, &h->safe_time.timer, kv_loop_now(h->loop));
}

void kv_safe_time_stop(struct kv_home *h)
{
    net_timer_del(h->loop->net, &h->safe_time.timer);
}

/* Returns the oldest safe time of all loops, and notes that the store is read, so that they renew
 * it more often. */
usec_t kv_safe_time_get(const struct kv_store *s)
{
    uint64_t oldest = UINT64_MAX;
    for (unsigned i = 0; i < s->kv->loop_count; i++) {
        struct kv_home *h = &s->home[i];
        uint64_t at = atomic_load_explicit(&h->safe_time.at, memory_order_acquire);
        if (!atomic_load_explicit(&h->safe_time.is_read,
                                  memory_order_relaxed)) /* avoids writes to a shared cache line */
            atomic_store_explicit(&h->safe_time.is_read, true, memory_order_relaxed);
        oldest = at < oldest ? at : oldest;
    }
    return oldest == UINT64_MAX ? 0 : oldest;
}
