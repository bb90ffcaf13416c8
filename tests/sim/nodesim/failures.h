/* One node at a time fails, mostly for longer than clients and operations wait. The others are a quorum.
 *
 * The node crashes, its process stops for a while, or its network fails, with or without the connections of
 * its clients. The next failure comes when every range has all its replicas again. Clients may expect more of
 * the nodes that did not fail: see conn_fail_if_healthy in device.h.
 *
 * If only the link between two nodes fails, all clients may expect this. If the leader of sessions alone takes
 * a node for dead, the sessions of that node must stay.
 *
 * Sometimes all links between nodes fail instead. Soon after they work again, each node must accept a new client,
 * and of two connections of a client one must have ended.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/nodesim/residents.h"
#include "support/chance.h"

#define FAILING_SEC 50              /* the fault phase of such worlds */
#define FAILING_REST (5 * USEC_SEC) /* then a returned node counts as healthy */
#define FAILING_LONG (12 * USEC_SEC)
#define FAILING_NOTICED (4 * USEC_SEC) /* by then the nodes have declared each other dead */
#define FAILING_BEHIND 100             /* entries that an up-to-date replica may lack */
#define FAILING_REPAIR (25 * USEC_SEC) /* all replicas must be back by then */
#define NEWCOMER_AFTER USEC_SEC        /* by then the nodes know that the links work */
#define NEWCOMER_WAIT (4 * USEC_SEC)   /* an election, and some round trips */

enum failure {
    FAILURE_CRASH,
    FAILURE_PAUSE,
    FAILURE_NETWORK,    /* from the other nodes and from its clients */
    FAILURE_PEER_LINKS, /* from the other nodes only */
    FAILURE_ALL_LINKS,
    FAILURE_ONE_LINK, /* between two nodes: no node has failed */
    FAILURE_RUMOUR,   /* one node takes another for dead */
    FAILURE_COUNT
};

struct failing {
    struct workload *workload;
    struct device newcomer[SIM_NODE_MAX]; /* one for each node, after all links have failed */
    struct residents residents;
};

static const struct kv_replica *replica_find(const struct sim_node *n, uint64_t tag)
{
    list_each (&n->kv->loop[0].replicas, x) {
        const struct kv_replica *r = container_of(x, struct kv_replica, link);
        if (r->tag == tag && !r->life.is_closed && r->is_ready)
            return r;
    }
    return NULL;
}

/* Its range has a leader, and an up-to-date replica on every node. */
static bool is_replicated(const struct world *w, const struct kv_replica *r)
{
    bool is_led = false, is_behind = false;
    for (unsigned i = 0; i < w->node_count; i++) {
        const struct kv_replica *x = replica_find(&w->node[i], r->tag);
        is_led = is_led || (x && raft_status_get(&x->raft).role == RAFT_LEADER);
        is_behind = is_behind || !x || x->applied.index + FAILING_BEHIND < r->applied.index;
    }
    return is_led && !is_behind;
}

static bool is_all_replicated(const struct world *w)
{
    for (unsigned i = 0; i < w->node_count; i++)
        list_each (&w->node[i].kv->loop[0].replicas, x)
            if (!is_replicated(w, container_of(x, struct kv_replica, link)))
                return false;
    return true;
}

/* ---- new clients after all links have failed ------------------------------------------------- */

static void newcomer_ready(struct device *d, bool is_present)
{
    (void)d, (void)is_present;
}

static const struct device_ops newcomer_ops = {.ready = newcomer_ready};

static void new_clients_check(struct world_event *ev)
{
    struct failing *f = ev->a;
    struct world *w = ev->b;
    for (unsigned i = 0; i < w->node_count; i++) {
        if (!device_is_ready(&f->newcomer[i]))
            fail(w, "a client was not accepted soon after all links had failed");
        device_disconnect(&f->newcomer[i], 0);
    }
    owners_check(w);
}

static void newcomers_connect(struct world_event *ev)
{
    struct failing *f = ev->a;
    struct world *w = ev->b;
    for (unsigned i = 0; i < w->node_count; i++)
        device_connect(&f->newcomer[i], i);
    world_at(w, w->now + NEWCOMER_WAIT, new_clients_check, f, w);
}

static struct failing *failing_new(struct workload *c)
{
    struct failing *f = mem_new(sizeof *f);
    f->workload = c;
    residents_init(&f->residents, c);
    for (unsigned i = 0; i < SIM_NODE_MAX; i++) {
        struct device *d = &f->newcomer[i];
        device_init(d, c->loop, &newcomer_ops);
        d->is_clean = true;
        snprintf(d->id, sizeof d->id, "newcomer%u", i);
    }
    return f;
}

static struct failing *failing_free(struct failing *f)
{
    for (unsigned i = 0; i < SIM_NODE_MAX; i++)
        device_deinit(&f->newcomer[i]);
    residents_deinit(&f->residents);
    return mem_free(f);
}

/* ---- failures -------------------------------------------------------------------------------- */

static void start_failure(struct world_event *ev);

/* Polls until all ranges are fully replicated, then starts the next failure. ev->u is the time when
 * the last failure ended. */
static void await_replication(struct world_event *ev)
{
    struct world *w = ev->b;
    if (!w->is_chaos)
        return;
    if (w->now > ev->u + FAILING_REPAIR)
        fail(w, "a range lacks a replica long after all nodes were back");
    bool is_repaired = w->now >= ev->u + FAILING_REST && is_all_replicated(w);
    world_at(w, w->now + 200 * USEC_MSEC, is_repaired ? start_failure : await_replication, ev->a, w)
        ->u = ev->u;
}

static void end_failure(struct world_event *ev)
{
    struct world *w = ev->b;
    if (!w->is_chaos)
        return;
    world_clear_faults(w);
    if (!w->node[ev->u].is_up)
        node_up(w, (unsigned)ev->u);
    world_at(w, w->now + 1, await_replication, ev->a, w)->u = w->now;
}

static bool leads_sessions(const struct sim_node *n)
{
    const struct mqtt *m = n->app;
    list_each_item (r, &n->kv->loop[0].replicas, const struct kv_replica, link)
        if (r->home->store == m->stores->store[STORES_TABLE_INBOX] && r->is_ready &&
            raft_status_get(&r->raft).role == RAFT_LEADER)
            return true;
    return false;
}

static void end_rumour(struct world_event *ev)
{
    struct failing *f = ev->a;
    resident_resume(&f->residents, (unsigned)ev->u);
    end_failure(ev);
}

/* The first leader of sessions from node i on takes the next node for dead. */
static void start_rumour(struct failing *f, unsigned i, usec_t lasts)
{
    struct world *w = f->workload->world;
    for (unsigned k = 0; k < w->node_count && !leads_sessions(&w->node[i]); k++)
        i = (i + 1) % w->node_count;
    unsigned victim = (i + 1) % w->node_count;
    usec_t ends_at = w->now + lasts;
    if (w->is_verbose)
        printf("%10.3f node %u takes node %u for dead\n", (double)w->now / 1e6, i, victim);
    w->false_death_until[i][victim] = ends_at;
    w->node[victim].healthy_since = w->node[victim].in_touch_since = ends_at + FAILING_REST;
    world_at(w, ends_at, end_rumour, f, w)->u = victim;
}

/* Starts a random failure, and schedules its end. */
static void start_failure(struct world_event *ev)
{
    const struct failing *f = ev->a;
    struct world *w = ev->b;
    unsigned i = (unsigned)rng_below(&w->rng, w->node_count);
    enum failure how = (enum failure)rng_below(&w->rng, FAILURE_COUNT);
    bool is_long = rng_chance(&w->rng, 750000), is_all = how == FAILURE_ALL_LINKS;
    usec_t lasts = (is_all || how == FAILURE_RUMOUR ? FAILING_NOTICED
                    : is_long                       ? FAILING_LONG
                                                    : 0) +
                   1 + rng_below(&w->rng, 4 * USEC_SEC);
    if (!w->is_chaos || w->now + lasts > w->heals_at)
        return;
    if (how == FAILURE_RUMOUR) {
        start_rumour(ev->a, i, lasts);
        return;
    }
    if (w->is_verbose)
        printf("%10.3f node %u fails as %d for %.3f s\n", (double)w->now / 1e6, i, (int)how,
               (double)lasts / 1e6);
    if (how == FAILURE_CRASH)
        node_down(w, i, false);
    else if (how == FAILURE_PAUSE)
        node_pause(w, i, lasts);
    w->is_indirect = how == FAILURE_ONE_LINK;
    if (how == FAILURE_ONE_LINK)
        w->cut[i][(i + 1) % w->node_count] = w->cut[(i + 1) % w->node_count][i] = true;
    for (unsigned k = 0; k < w->node_count && how != FAILURE_ONE_LINK; k++) {
        if (k == i || is_all) {
            w->node[k].healthy_since = w->now + lasts + (is_all ? NEWCOMER_AFTER : FAILING_REST);
            w->node[k].in_touch_since = w->now + lasts + FAILING_REST;
        }
        for (unsigned j = 0; j < k && how >= FAILURE_NETWORK; j++)
            w->cut[j][k] = w->cut[k][j] = j == i || k == i || is_all;
    }
    w->client_cut[i][0] = w->client_cut[i][1] = how == FAILURE_NETWORK;
    if (is_long && !is_all)
        f->workload->absent_until = w->now + lasts;
    if (is_all)
        world_at(w, w->now + lasts + NEWCOMER_AFTER, newcomers_connect, ev->a, w);
    world_at(w, w->now + lasts, end_failure, ev->a, w)->u = i;
}
