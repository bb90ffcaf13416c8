/* The periodic work of each loop, and its readiness.
 * SPDX-License-Identifier: Apache-2.0 */
#include "kv/balance/balance_priv.h"
#include "kv/founding/founding_priv.h"
#include "kv/host_priv.h"
#include "kv/recovery/recovery_priv.h"
#include "kv/resize/resize_priv.h"

#define UPKEEP_USEC USEC_SEC
#define HANDOVER_USEC USEC_SEC          /* on busy nodes, each of its ten steps waits for a turn */
#define LEADERLESS_USEC (10 * USEC_SEC) /* normal elections are over by then */
#define JOIN_USEC (3 * USEC_SEC) /* a node that has just started may not know the other nodes yet */
#define LINES_MAX 20u            /* largest number of ranges logged in one round */

/* True if the range has a leader that this node can use. When all voters have a broken link, the
 * leadership cannot move away from one. */
static bool has_live_leader(const void *loop, const struct kv_route *r)
{
    const struct kv_loop *l = loop;
    if (uuid_is_zero(&r->leader))
        return false;
    if (uuid_eq(&r->leader, &l->kv->conf.node))
        return true;

    /* An idle range remembers a failed call for ever, so that alone says nothing about the link that is
     * broken now. Both ends of that link are apart. */
    bool is_behind_broken_link =
        r->is_leader_failing && kv_loop_is_apart(l) &&
        cluster_member_has_flag(l->cluster_view, &r->leader, CLUSTER_FLAG_INDIRECT);
    return kv_node_is_live(l, &r->leader) && !is_behind_broken_link;
}

/* True if all stores have routes without gaps and every range has a leader. */
static bool all_ranges_have_leaders(struct kv_loop *l)
{
    for (unsigned i = 0; i < l->kv->store_count; i++) {
        const struct kv_store *s = l->kv->store[i];
        const struct kv_client *c = s->home[l->index].client;
        if (s->conf.may_be_missing && !kv_client_route_at(c, 0))
            continue; /* the cluster does not have this store yet (bootstrap.c) */
        if (!kv_client_covers_all_keys(c, has_live_leader, l))
            return false;
    }
    return true;
}

/* Tells how long the range has had no leader. *why gets the reason, if it is known. */
static enum kv_leaderless leaderless_of(const struct kv_replica *r, usec_t now, struct buf *why)
{
    struct kv_member member[KV_MEMBER_MAX];
    if (usec_until(r->leaderless.since, now) < JOIN_USEC)
        return KV_LEADERLESS_NO;
    if (kv_status_no_quorum(r->loop, member, kv_status_members(r, member), why))
        return KV_LEADERLESS_QUORUM;
    if (usec_until(r->leaderless.since, now) < LEADERLESS_USEC)
        return KV_LEADERLESS_NO;
    buf_printf(why, "none for %u s, although a majority of its voters may be alive",
               (unsigned)(LEADERLESS_USEC / USEC_SEC));
    return KV_LEADERLESS_LONG;
}

/* Logs that the range has no leader, and why. Every node with a replica logs this. */
static void log_leaderless(struct kv_replica *r, usec_t now, unsigned *lines_left)
{
    struct buf why = {0};
    char id[RANGE_ID_TEXT];
    r->leaderless.since = r->leaderless.since ? r->leaderless.since : now;
    enum kv_leaderless state = leaderless_of(r, now, &why);
    if (*lines_left > 0 && state > r->leaderless.reported) {
        range_id_format(r->range_id, id);
        log_line(
            r->loop->kv->conf.log, LOG_LEVEL_ERROR, "kv.range.unled",
            "range %s %s has no leader (%.*s). Its data cannot be read or written until it has one",
            r->home->store->name, id, STR_ARG(buf_str(&why)));
        r->leaderless.reported = state;
        --*lines_left;
    }
    buf_deinit(&why);
}

/* Logs that a range has no leader, or has one again. *lines_left limits the lines of one round. */
static void log_leader_change(struct kv_replica *r, usec_t now, unsigned *lines_left)
{
    struct uuid leader = kv_replica_leader(r);
    char id[RANGE_ID_TEXT];
    if (uuid_is_zero(&leader) || !kv_node_is_live(r->loop, &leader)) {
        log_leaderless(r, now, lines_left);
        return;
    }
    r->leaderless.since = 0;
    if (*lines_left == 0 || r->leaderless.reported == KV_LEADERLESS_NO)
        return;
    range_id_format(r->range_id, id);
    log_line(r->loop->kv->conf.log, LOG_LEVEL_NOTICE, "kv.range.led",
             "range %s %s has a leader again", r->home->store->name, id);
    r->leaderless.reported = KV_LEADERLESS_NO;
    --*lines_left;
}

/* True if the machines contain everything that was known to be committed when this node started. */
static bool is_replayed(const struct kv_loop *l)
{
    list_each_item (r, &l->replicas, const struct kv_replica, link)
        if (!r->life.is_closed && !kv_replica_is_stopped(r) &&
            r->applied.index < r->applied.boot_commit)
            return false;
    return true;
}

/* The periodic work of a loop: once a second, and more often until the node is ready. */
static void on_upkeep(void *arg, usec_t now)
{
    struct kv_loop *l = arg;
    kv_bootstrap_stores(l);
    kv_founding_upkeep(l);
    for (unsigned i = 0; i < l->kv->store_count; i++) {
        kv_log_retention_upkeep(&l->kv->store[i]->home[l->index], now);
        kv_refill_upkeep(&l->kv->store[i]->home[l->index], now);
        kv_repair_upkeep(&l->kv->store[i]->home[l->index], now);
    }
    kv_catch_up_upkeep(l, now);
    kv_drain_yield_ranges(l);
    unsigned lines = LINES_MAX;
    list_each_item (r, &l->replicas, struct kv_replica, link) {
        if (!r->life.is_closed)
            log_leader_change(r, now, &lines);
        kv_meter_tick(r, now);
        kv_measure_if_due(r, now);
        kv_merge_continue(r);
        kv_merge_close_orphan(r);
        kv_range_directory_put(r, /*is_forced=*/false);
    }

    /* A round may fall into the time in which a balancer splits a range or hands it over. Load balancers
     * and scripts would take the node for failed, so later rounds must confirm it. */
    bool has_leaders = is_replayed(l) && all_ranges_have_leaders(l);
    if (has_leaders)
        l->upkeep.ready_until = USEC_NEVER;
    else
        l->upkeep.ready_until = usec_min(l->upkeep.ready_until, now + HANDOVER_USEC);
    atomic_store_explicit(&l->upkeep.is_ready, now < l->upkeep.ready_until, memory_order_relaxed);
    net_timer_set(l->net, &l->upkeep.timer, now + (has_leaders ? UPKEEP_USEC : UPKEEP_USEC / 5));
}

void kv_upkeep_init(struct kv_loop *l)
{
    net_timer_init(&l->upkeep.timer, on_upkeep, l);
    net_timer_set(l->net, &l->upkeep.timer, kv_loop_now(l));
}

void kv_upkeep_deinit(struct kv_loop *l)
{
    net_timer_del(l->net, &l->upkeep.timer);
}
