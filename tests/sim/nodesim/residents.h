/* Two clients for each node that never move, so that every failure meets both kinds of session.
 *
 * One has a clean session and subscribes to the jobs: their publishers must not notice that its node is
 * dead. The other has a persistent session that would expire soon if a leader detached it by mistake.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/nodesim/checks.h"

#define RESIDENT_EXPIRY_SEC 1

struct residents {
    struct world *world;
    struct device clean[SIM_NODE_MAX], persistent[SIM_NODE_MAX];
    struct device *resuming; /* it must find its session with its next CONNACK */
};

static void resident_ready(struct device *d, bool is_present)
{
    struct residents *r = d->arg;
    if (r->resuming == d && !is_present)
        fail(r->world, "the session of a connected client expired");
    if (r->resuming == d)
        r->resuming = NULL;
}

static void resident_lost(struct device *d)
{
    struct residents *r = d->arg;
    if (r->resuming == d)
        r->resuming = NULL;
}

static const struct device_ops resident_ops = {.ready = resident_ready, .lost = resident_lost};

/* The persistent client of a node that has run all the time takes its own session over. */
static void resident_resume(struct residents *r, unsigned node)
{
    if (!device_is_ready(&r->persistent[node]))
        return;
    r->resuming = &r->persistent[node];
    device_connect(r->resuming, node);
}

static void resident_step(struct device *d, unsigned node)
{
    if (d->world->now >= d->world->heals_at)
        device_disconnect(d, 0);
    else if (d->conn)
        device_ping(d);
    else
        device_connect(d, node);
}

static void residents_tick(struct world_event *ev)
{
    struct residents *r = ev->a;
    struct world *w = ev->b;
    if (w->is_over)
        return;
    for (unsigned i = 0; i < w->node_count; i++) {
        resident_step(&r->clean[i], i);
        resident_step(&r->persistent[i], i);
    }
    if (w->now < w->heals_at)
        world_at(w, w->now + DEVICE_PING_USEC, residents_tick, r, w);
}

static void residents_init(struct residents *r, const struct workload *c)
{
    r->world = c->world;
    for (unsigned i = 0; i < SIM_NODE_MAX; i++) {
        struct device *clean = &r->clean[i], *persistent = &r->persistent[i];
        device_init(clean, c->loop, &resident_ops);
        device_init(persistent, c->loop, &resident_ops);
        clean->arg = persistent->arg = r;
        clean->is_clean = true;
        clean->sub = (struct device_sub){"job/#", 1};
        persistent->expiry_sec = RESIDENT_EXPIRY_SEC;
        snprintf(clean->id, sizeof clean->id, "clean-resident%u", i);
        snprintf(persistent->id, sizeof persistent->id, "stored-resident%u", i);
    }
}

static void residents_deinit(struct residents *r)
{
    for (unsigned i = 0; i < SIM_NODE_MAX; i++) {
        device_deinit(&r->clean[i]);
        device_deinit(&r->persistent[i]);
    }
}
