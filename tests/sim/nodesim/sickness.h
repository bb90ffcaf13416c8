/* One node at a time is half alive, or all nodes are slow, in clusters of three to five nodes.
 *
 * Each fault has a time after which the clients of the other nodes must have their usual latency
 * (availability.h), and lasts for some seconds more. No other node may ever count as sick.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/nodesim/availability.h"
#include "sim/nodesim/failures.h"
#include "support/chance.h"

#define SICKNESS_SEC 130                  /* the fault phase of such worlds */
#define SICKNESS_REST (12 * USEC_SEC)     /* before a fault; the balancers have finished by then */
#define SICKNESS_OBSERVED (12 * USEC_SEC) /* after the time of the fault */
#define NO_VICTIM SIM_NODE_MAX

enum ailment {
    AILMENT_DISK_HANGS,
    AILMENT_DISK_SLOW,
    AILMENT_LINKS_LOSSY,
    AILMENT_LINKS_SLOW,
    AILMENT_LINKS_ONE_WAY,
    AILMENT_CRASH,
    AILMENT_ALL_DISKS_SLOW,
    AILMENT_COUNT
};

static const struct {
    const char *name;
    unsigned cure_sec;
} ailment[AILMENT_COUNT] = {
    [AILMENT_DISK_HANGS] = {"a hanging disk", 5},
    [AILMENT_DISK_SLOW] = {"a slow disk", 15},
    [AILMENT_LINKS_LOSSY] = {"lossy links", 30},
    [AILMENT_LINKS_SLOW] = {"slow links", 30},
    [AILMENT_LINKS_ONE_WAY] = {"one-way links", 12}, /* publishers wait for its death */
    [AILMENT_CRASH] = {"a crash", 12},
    [AILMENT_ALL_DISKS_SLOW] = {"slow disks at all nodes", 15},
};

struct sickness {
    struct availability availability;
    enum ailment ailment;
    unsigned victim;
    usec_t ends_at, sync_usec;
    usec_t calm_since;      /* no fault lasts, and no node is sick */
    uint64_t elected_count; /* at the start of the fault */
};

static uint64_t elected_count(const struct world *w)
{
    uint64_t count = 0;
    for (unsigned i = 0; i < w->node_count; i++) {
        struct kv_stats st;
        kv_stats_get(w->node[i].kv, &st);
        count += st.elected_count;
    }
    return count;
}

/* The disk of node ev->u works for a moment after each sync_usec. */
static void slow_disk_tick(struct world_event *ev)
{
    const struct sickness *s = ev->a;
    struct world *w = ev->b;
    if (w->now >= s->ends_at)
        return;
    w->node[ev->u].stalled_until = usec_min(w->now + s->sync_usec, s->ends_at);
    world_at(w, w->node[ev->u].stalled_until + 1, slow_disk_tick, ev->a, w)->u = ev->u;
}

static void ailment_apply(struct sickness *s, struct world *w)
{
    unsigned i = s->victim;
    uint32_t loss_ppm = (uint32_t)rng_between(&w->rng, 100000, 300000);
    usec_t lag = rng_between(&w->rng, 150 * USEC_MSEC, 400 * USEC_MSEC);
    bool is_mute = rng_chance(&w->rng, 500000);
    s->sync_usec = s->ailment == AILMENT_DISK_HANGS  ? s->ends_at - w->now
                   : s->ailment == AILMENT_DISK_SLOW ? rng_between(&w->rng, 300, 1500) * USEC_MSEC
                                                     : 300 * USEC_MSEC;
    if (s->ailment == AILMENT_CRASH)
        node_down(w, i, false);
    for (unsigned k = 0; k < w->node_count; k++) {
        if (s->ailment == AILMENT_ALL_DISKS_SLOW || (s->ailment <= AILMENT_DISK_SLOW && k == i))
            world_at(w, w->now, slow_disk_tick, s, w)->u = k;
        else if (k != i && s->ailment == AILMENT_LINKS_LOSSY)
            w->tcp_loss_ppm[i][k] = w->tcp_loss_ppm[k][i] = loss_ppm;
        else if (k != i && s->ailment == AILMENT_LINKS_SLOW)
            w->lag[i][k] = w->lag[k][i] = lag;
        else if (k != i && s->ailment == AILMENT_LINKS_ONE_WAY)
            w->cut[is_mute ? i : k][is_mute ? k : i] = true;
    }
}

static unsigned victim_choose(struct world *w)
{
    unsigned i = (unsigned)rng_below(&w->rng, w->node_count);
    bool must_lead = rng_chance(&w->rng, 500000);
    for (unsigned k = 0; must_lead && k < w->node_count && !leads_sessions(&w->node[i]); k++)
        i = (i + 1) % w->node_count;
    return i;
}

static void ailment_begin(struct sickness *s, struct world *w)
{
    s->ailment = (enum ailment)rng_below(&w->rng, AILMENT_COUNT);
    usec_t due_at = w->now + ailment[s->ailment].cure_sec * USEC_SEC;
    if (due_at + SICKNESS_OBSERVED + 2 * HEALTH_HOLD_USEC > w->heals_at)
        return;
    s->ends_at = due_at + SICKNESS_OBSERVED;
    s->victim = s->ailment == AILMENT_ALL_DISKS_SLOW ? NO_VICTIM : victim_choose(w);
    s->elected_count = elected_count(w);
    if (w->is_verbose)
        printf("%10.3f node %u of %u has %s\n", (double)w->now / 1e6, s->victim, w->node_count,
               ailment[s->ailment].name);
    ailment_apply(s, w);
    if (s->ailment == AILMENT_LINKS_LOSSY || s->ailment == AILMENT_LINKS_SLOW ||
        s->victim == NO_VICTIM)
        w->slow_until = s->victim == NO_VICTIM ? s->ends_at : due_at;
    if (s->victim == NO_VICTIM)
        return;
    w->node[s->victim].healthy_since = USEC_NEVER;
    if (s->ailment >= AILMENT_LINKS_ONE_WAY)
        w->node[s->victim].in_touch_since = s->ends_at + FAILING_REST;
    for (unsigned i = 0; i < w->node_count; i++)
        if (i != s->victim)
            s->availability.tester[i].due_at = due_at;
    /* A node serves its own clients without its disk, when their first requests have timed out. */
    if (s->ailment <= AILMENT_DISK_SLOW)
        s->availability.tester[s->victim].due_at = due_at + CONTACT_OPERATION_USEC;
}

static void ailment_end(struct sickness *s, struct world *w)
{
    if (s->victim == NO_VICTIM && elected_count(w) != s->elected_count)
        fail(w, "a leadership has moved between equally slow nodes");
    if (s->ailment <= AILMENT_LINKS_SLOW && !is_sick(&w->node[s->victim]))
        fail(w, "a sick node is still in service");
    for (unsigned i = 0; i < w->node_count; i++)
        s->availability.tester[i].due_at = USEC_NEVER;
    world_clear_faults(w);
    if (s->ailment == AILMENT_CRASH)
        node_up(w, s->victim);
    s->ends_at = 0;
}

static void sickness_tick(struct world_event *ev)
{
    struct sickness *s = ev->a;
    struct world *w = ev->b;
    if (!w->is_chaos)
        return;
    if (s->ends_at != 0 && w->now >= s->ends_at)
        ailment_end(s, w);
    for (unsigned i = 0; i < w->node_count; i++) {
        struct sim_node *n = &w->node[i];
        if (is_sick(n) && i != s->victim)
            fail(w, "a healthy node counts as sick");
        if (is_sick(n) && s->ends_at == 0 && n->kv->loop[0].count.leader_count > 0)
            fail(w, "a recovering node leads a range");
        if (is_sick(n) || s->ends_at != 0 || s->calm_since == 0)
            s->calm_since = w->now;
    }
    if (w->now >= s->calm_since + SICKNESS_REST) {
        for (unsigned i = 0; i < w->node_count; i++)
            w->node[i].healthy_since = usec_min(w->node[i].healthy_since, w->now);
        ailment_begin(s, w);
    }
    world_at(w, w->now + TICK_USEC, sickness_tick, s, w);
}

static struct sickness *sickness_new(const struct workload *c, usec_t begins_at)
{
    struct sickness *s = mem_new(sizeof *s);
    s->victim = NO_VICTIM;
    availability_init(&s->availability, c);
    world_at(c->world, begins_at, availability_tick, &s->availability, c->world);
    return s;
}

static struct sickness *sickness_free(struct sickness *s)
{
    if (s)
        availability_deinit(&s->availability);
    return mem_free(s);
}
