/* Health machines of a cluster with disks, loops and TCP links, in virtual time.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/rng.h"
#include "health/health.h"
#include "support/chance.h"
#include "support/checks.h"
#include "unit/unit.h"

#define MS USEC_MSEC
#define SEC USEC_SEC
#define MIB (UINT64_C(1) << 20)
#define NODES_MAX (HEALTH_NEIGHBOUR_MAX + 1)
#define STEP (10 * MS)
#define RETRANSMISSION (200 * MS)
#define HANGS (100000 * SEC)

struct probe {
    usec_t arrives_at, returns_at, fails_at; /* fails_at 0: there is no probe */
    uint8_t wants;
    bool has_arrived;
    struct health_report report;
};

struct node {
    /* the conditions, which a test sets */
    usec_t sync_usec, paused_until, stuck_since;
    uint64_t write_rate, traffic_rate, cpu_rate;
    uint32_t loss_ppm[NODES_MAX];      /* of the packets to that node */
    uint32_t call_loss_ppm[NODES_MAX]; /* the same, but only in connections that this node opens */
    usec_t delay[NODES_MAX];
    bool cannot_connect[NODES_MAX]; /* to that node; open connections work */
    bool is_idle, is_dead, lacks_report;
    struct health_sample sample;

    struct health health;
    struct probe probe[HEALTH_PEER_MAX];
    usec_t sync_began_at;
};

static struct node node[NODES_MAX];
static unsigned node_count;
static usec_t now;
static struct rng rng;

static struct uuid uuid_of(unsigned i)
{
    return (struct uuid){{1, (uint8_t)i}};
}

static bool is_sick(unsigned i)
{
    return health_is_sick(&node[i].health);
}

static bool is_running(const struct node *n)
{
    return !n->is_dead && now >= n->paused_until;
}

static usec_t arrival(unsigned from, unsigned to, bool is_call)
{
    usec_t at = now + node[from].delay[to];
    uint32_t loss_ppm = node[from].loss_ppm[to] + (is_call ? node[from].call_loss_ppm[to] : 0);
    for (usec_t wait = RETRANSMISSION; wait < 10 * SEC && rng_chance(&rng, loss_ppm); wait *= 2)
        at += wait;
    return at;
}

static void probe_advance(unsigned i, unsigned peer)
{
    struct probe *p = &node[i].probe[peer];
    unsigned to = node[i].health.peer[peer].member.node.b[1];
    if (!p->has_arrived && now >= p->arrives_at && is_running(&node[to])) {
        struct health_event ev = {
            .kind = HEALTH_EV_PROBE, .now = now, .from = uuid_of(i), .wants = p->wants};
        p->report = health_step(&node[to].health, &ev).report;
        p->returns_at = arrival(to, i, /*is_call=*/false);
        p->has_arrived = true;
    }
    bool is_answered = p->has_arrived && now >= p->returns_at;
    if (!is_running(&node[i]) || (!is_answered && now < p->fails_at))
        return;
    struct health_event ev = {.kind = is_answered ? HEALTH_EV_ANSWER : HEALTH_EV_FAILURE,
                              .now = now,
                              .peer = peer,
                              .report = node[to].lacks_report ? NULL : &p->report};
    (void)health_step(&node[i].health, &ev);
    p->fails_at = 0;
}

/* Gossip reaches a node that runs, unless all its packets or those of the asking node are lost. */
static struct health_member member_of(unsigned from, unsigned k)
{
    static usec_t alive_at[NODES_MAX][NODES_MAX];
    if (alive_at[from][k] > now)
        alive_at[from][k] = 0; /* of an earlier test */
    if (is_running(&node[k]) && node[from].loss_ppm[k] < 1000000)
        alive_at[from][k] = now - SEC;
    return (struct health_member){.node = uuid_of(k),
                                  .epoch = 1,
                                  .is_serving = !is_sick(k),
                                  .is_unresponsive = node[k].health.verdict.is_unresponsive,
                                  .is_apart = node[k].health.verdict.is_apart,
                                  .is_arbiter = node[k].sample.is_arbiter,
                                  .alive_at = alive_at[from][k]};
}

static void tick(unsigned i)
{
    struct node *n = &node[i];
    struct health_member member[HEALTH_PEER_MAX];
    struct health_event ev = {
        .kind = HEALTH_EV_TICK, .now = now, .sample = n->sample, .member = member};
    ev.sample.turn_usec = n->stuck_since ? now - n->stuck_since : 0;
    for (unsigned k = 0; k < node_count; k++)
        if (k != i && !node[k].is_dead)
            member[ev.member_count++] = member_of(i, k);
    struct health_out out = health_step(&n->health, &ev);
    health_check(&n->health);
    n->sample.disk_usec = 0;
    if (out.must_sync && n->sync_began_at == 0)
        n->sync_began_at = now;
    for (unsigned k = 0; k < HEALTH_PEER_MAX; k++) {
        unsigned to = n->health.peer[k].member.node.b[1];
        if (!out.must_probe[k])
            continue;
        bool is_blocked = out.must_reconnect[k] && n->cannot_connect[to];
        n->probe[k] =
            (struct probe){.arrives_at = is_blocked ? USEC_NEVER : arrival(i, to, /*is_call=*/true),
                           .fails_at = now + (is_blocked ? 3 * SEC : HEALTH_PROBE_TIMEOUT_USEC),
                           .wants = out.wants};
    }
}

static void work(struct node *n)
{
    if (n->sync_began_at != 0)
        n->sample.disk_usec = usec_max(n->sample.disk_usec, now - n->sync_began_at);
    if (n->sync_began_at == 0 || now >= n->sync_began_at + n->sync_usec)
        n->sync_began_at = n->is_idle ? 0 : now;
    n->sample.written_total += n->write_rate * STEP / SEC;
    n->sample.traffic_total += n->traffic_rate * STEP / SEC;
    n->sample.cpu_usec_total += n->cpu_rate * STEP / SEC;
}

static void run(usec_t span)
{
    for (usec_t end = now + span; now < end; now += STEP)
        for (unsigned i = 0; i < node_count; i++) {
            struct node *n = &node[i];
            if (is_running(n))
                work(n);
            if (is_running(n) && !n->lacks_report && now >= health_deadline(&n->health))
                tick(i);
            for (unsigned k = 0; k < HEALTH_PEER_MAX; k++)
                if (n->probe[k].fails_at != 0)
                    probe_advance(i, k);
        }
}

/* The variant chooses the seed, and a size of three to seven nodes. */
static void start(int variant)
{
    node_count = 3 + (unsigned)variant % (NODES_MAX - 2);
    rng_init(&rng, (uint64_t)variant);
    now = 1000 * SEC + rng_below(&rng, SEC);
    for (unsigned i = 0; i < node_count; i++) {
        struct uuid self = uuid_of(i);
        node[i] = (struct node){.sample.threshold = HEALTH_THRESHOLD_USEC};
        health_init(&node[i].health, &self);
    }
    for (unsigned i = 0; i < node_count; i++)
        tick(i);
}

static void link_set(unsigned i, unsigned k, unsigned loss_percent, usec_t round_trip)
{
    node[i].loss_ppm[k] = node[k].loss_ppm[i] = loss_percent * 10000;
    node[i].delay[k] = node[k].delay[i] = round_trip / 2;
}

static void links_set(unsigned i, unsigned loss_percent, usec_t round_trip)
{
    for (unsigned k = 0; k < node_count; k++)
        link_set(i, k, loss_percent, round_trip);
}
