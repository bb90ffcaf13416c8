/* Draws a network that works in part, in clusters of three to five nodes, and then may kill the faulty node.
 *
 * The fault belongs to a node or to one link. It has a direction, and hits the links, gossip or both. It
 * drops attempts to connect, all packets, large ones or a share of them, or nothing. The line may be narrow.
 *
 * Clients of the other nodes must get their usual latency (availability.h), and so must those of a faulty
 * node while it says that it is ready. Some flag or death must give the operator an alarm.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/nodesim/sickness.h"
#include "support/chance.h"

/* Failing new connections show after 16 s, and the leaderships are spread again 5 s later. */
#define HALF_BROKEN_CURE (25 * USEC_SEC)
#define HALF_BROKEN_LOSS_CURE (35 * USEC_SEC)
#define HALF_BROKEN_CRASH_CURE (12 * USEC_SEC)
#define HALF_BROKEN_PADDING 2000

enum drop { DROP_NOTHING, DROP_NEW, DROP_ALL, DROP_LARGE, DROP_SHARE, DROP_COUNT };

struct network_fault {
    unsigned node, other; /* other is `node` if all its links have the fault */
    bool is_outgoing, is_incoming;
    bool hits_links, hits_gossip; /* gossip needs only small packets, and no lasting connection */
    enum drop drop;
    size_t passing_bytes;
    uint32_t loss_ppm;
    uint64_t bytes_per_sec;
};

static struct network_fault network_fault_draw(struct world *w)
{
    struct network_fault f = {.node = victim_choose(w)};
    unsigned direction = (unsigned)rng_between(&w->rng, 1, 3),
             ports = (unsigned)rng_below(&w->rng, 4);
    f.other = f.node;
    if (rng_chance(&w->rng, 500000))
        f.other = (f.node + 1 + (unsigned)rng_below(&w->rng, w->node_count - 1)) % w->node_count;
    f.is_outgoing = direction & 1;
    f.is_incoming = direction & 2;
    f.drop = (enum drop)rng_below(&w->rng, DROP_COUNT);
    f.hits_gossip = f.drop == DROP_ALL && ports < 2;
    f.hits_links = !f.hits_gossip || ports == 0;
    f.passing_bytes = f.drop == DROP_LARGE ? rng_between(&w->rng, 600, SIM_PACKET_BYTES) : 0;
    f.loss_ppm = f.drop == DROP_SHARE ? (uint32_t)rng_between(&w->rng, 200000, 400000) : 0;
    if (f.drop == DROP_NOTHING || rng_chance(&w->rng, 250000))
        f.bytes_per_sec = rng_between(&w->rng, 5, 100) * 1000000 / 8;
    return f;
}

static void network_fault_print(const struct world *w, const struct network_fault *f)
{
    static const char *const drop_name[DROP_COUNT] = {"nothing", "new connections", "all packets",
                                                      "large packets", "some packets"};
    printf(
        "%10.3f of %u nodes, %u and %u (equal: all) lose %s: out %d, in %d, links %d, gossip %d, "
        "from %zu bytes, %u ppm, %llu bytes/s\n",
        (double)w->now / 1e6, w->node_count, f->node, f->other, drop_name[f->drop], f->is_outgoing,
        f->is_incoming, f->hits_links, f->hits_gossip, f->passing_bytes, f->loss_ppm,
        (unsigned long long)f->bytes_per_sec);
}

static void network_fault_apply_to(struct world *w, const struct network_fault *f, unsigned from,
                                   unsigned to)
{
    w->filter[from][to] = (struct sim_filter){
        .drops_new = f->drop == DROP_NEW,
        .drops_packets = f->hits_links && (f->drop == DROP_ALL || f->drop == DROP_LARGE),
        .passing_bytes = f->passing_bytes,
        .drops_gossip = f->hits_gossip,
        .bytes_per_sec = f->bytes_per_sec};
    w->tcp_loss_ppm[from][to] = f->loss_ppm;

    /* Nodes close their links to a member that gossip has declared dead. */
    w->cut[from][to] = f->hits_gossip && f->other == f->node;
}

static bool is_faulty(const struct network_fault *f, unsigned i)
{
    return f->drop != DROP_NOTHING && (i == f->node || i == f->other);
}

struct half_broken {
    struct sickness *sickness; /* for its clients and its times */
    struct network_fault fault;
    bool will_crash;
};

static void expect_cure(struct half_broken *b, struct world *w, usec_t cure_usec)
{
    w->slow_until = w->now + cure_usec;
    b->sickness->ends_at = w->slow_until + SICKNESS_OBSERVED;
    for (unsigned i = 0; i < w->node_count; i++) {
        struct tester *t = &b->sickness->availability.tester[i];
        t->due_at = w->slow_until;
        t->may_be_unready = is_faulty(&b->fault, i) || !w->node[i].is_up;
        if (t->may_be_unready)
            w->node[i].healthy_since = USEC_NEVER;
    }
}

static void half_broken_begin(struct half_broken *b, struct world *w)
{
    usec_t longest = HALF_BROKEN_LOSS_CURE + HALF_BROKEN_CRASH_CURE + 2 * SICKNESS_OBSERVED;
    if (w->now + longest + 2 * HEALTH_HOLD_USEC > w->heals_at)
        return;
    const struct network_fault *f = &b->fault;
    b->fault = network_fault_draw(w);
    b->will_crash = rng_chance(&w->rng, 500000);
    if (w->is_verbose)
        network_fault_print(w, f);

    for (unsigned k = 0; k < w->node_count; k++) {
        if (k == f->node || (f->other != f->node && k != f->other))
            continue;
        if (f->is_outgoing)
            network_fault_apply_to(w, f, f->node, k);
        if (f->is_incoming)
            network_fault_apply_to(w, f, k, f->node);
    }
    expect_cure(b, w, f->drop == DROP_SHARE ? HALF_BROKEN_LOSS_CURE : HALF_BROKEN_CURE);
    if (f->hits_gossip && f->other == f->node)
        w->node[f->node].in_touch_since = w->now + longest + FAILING_REST;
}

/* A node without the fault sees a flag or a death that `status` reports. */
static bool has_alarm(const struct world *w, const struct network_fault *f)
{
    unsigned i = 0;
    while (i == f->node || i == f->other)
        i++;
    for (unsigned k = 0; k < w->node_count; k++) {
        const struct cluster_member *m = &w->node[i].cluster_view.member[k];
        if (m->state != CLUSTER_ST_ALIVE ||
            (m->flags & (CLUSTER_FLAG_SICK | CLUSTER_FLAG_INDIRECT)))
            return true;
    }
    return false;
}

static void half_broken_continue(struct half_broken *b, struct world *w)
{
    const struct network_fault *f = &b->fault;
    struct sim_node *faulty = &w->node[f->node];
    if (faulty->is_up && has_alarm(w, f) != (f->drop != DROP_NOTHING))
        fail(w, f->drop == DROP_NOTHING ? "a narrow line raises an alarm"
                                        : "a broken network raises no alarm");

    if (faulty->is_up && b->will_crash) {
        if (w->is_verbose)
            printf("%10.3f node %u crashes\n", (double)w->now / 1e6, f->node);
        node_down(w, f->node, /*is_clean=*/false);
        expect_cure(b, w, HALF_BROKEN_CRASH_CURE);
        b->sickness->availability.tester[f->other].may_be_unready =
            f->other == f->node || w->node_count > 3;

        /* A node that was sick may wrongly take others for dead. So after its recovery, its publishers
         * wait for the subscribers of the crashed node until that could have objected. */
        if (is_sick(&w->node[f->other]))
            b->sickness->availability.tester[f->other].due_at += CONTACT_REFUTE_USEC;
        return;
    }

    for (unsigned i = 0; i < w->node_count; i++)
        b->sickness->availability.tester[i].due_at = USEC_NEVER;
    world_clear_faults(w);
    if (!faulty->is_up)
        node_up(w, f->node);
    b->sickness->ends_at = 0;
}

static void half_broken_tick(struct world_event *ev)
{
    struct half_broken *b = ev->a;
    struct sickness *s = b->sickness;
    struct world *w = ev->b;
    if (!w->is_chaos)
        return;
    if (s->ends_at != 0 && w->now >= s->ends_at)
        half_broken_continue(b, w);

    for (unsigned i = 0; i < w->node_count; i++) {
        if (is_sick(&w->node[i]) && !is_faulty(&b->fault, i))
            fail(w, "a healthy node counts as sick");
        if (is_sick(&w->node[i]) || s->ends_at != 0 || s->calm_since == 0)
            s->calm_since = w->now;
    }
    if (w->now >= s->calm_since + SICKNESS_REST) {
        for (unsigned i = 0; i < w->node_count; i++)
            w->node[i].healthy_since = usec_min(w->node[i].healthy_since, w->now);
        half_broken_begin(b, w);
    }
    world_at(w, w->now + TICK_USEC, half_broken_tick, b, w);
}
