/* Gossip with packet loss, partitions, crashes, stalls and wrong clocks.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each seed runs one scenario (seed % scenarios) with its own random numbers; every scenario has a
 * time limit. */
#include <malloc.h>
#include <stdio.h>

#include "base/mem.h"
#include "lib/gossip.h"
#include "sim/lib/gossip_net.h"
#include "support/chance.h"

static struct gossip_net *net; /* of the current seed; the argument of the world */

static bool members_agree(void *arg)
{
    return gossip_net_agrees(arg);
}

static bool members_and_rows_agree(void *arg)
{
    return gossip_net_agrees(arg) && gossip_net_same_table(arg);
}

static usec_t sec(double s)
{
    return (usec_t)(s * 1e6);
}

/* Runs until done returns true, and fails after limit. Checked every 50 ms of simulated time. */
static void expect_within(struct gossip_net *n, double limit, bool (*done)(void *arg),
                          const char *what)
{
    usec_t start = n->w->now, end = start + sec(limit);
    while (!done(n) && n->w->failure[0] == 0) {
        if (n->w->now >= end) {
            world_fail(n->w, "%s: not within %.1f s", what, limit);
            return;
        }
        world_run(n->w, n->w->now + 50 * USEC_MSEC < end ? n->w->now + 50 * USEC_MSEC : end, NULL);
    }
    world_trace(n->w, "%s after %.2f s", what, (double)(n->w->now - start) / 1e6);
}

static void run_for(struct gossip_net *n, double s)
{
    world_run(n->w, n->w->now + sec(s), NULL);
}

/* Starts count nodes that all know each other. */
static void start_cluster(struct gossip_net *n, unsigned count)
{
    gossip_net_init(n, n->w, count);
    for (unsigned i = 0; i < count; i++)
        gossip_net_start(n, i, 0, 1);
    expect_within(n, 30, members_agree, "settled");
    run_for(n, 12);
}

static void all_join_one_seed(struct gossip_net *n, unsigned count, double limit)
{
    gossip_net_init(n, n->w, count);
    for (unsigned i = 0; i < count; i++)
        gossip_net_start(n, i, 0, 1);
    expect_within(n, limit, members_agree, "all joined");
    n->expect_no_deaths = true;
    run_for(n, 20);
}

static void scenario_join_50(struct gossip_net *n)
{
    all_join_one_seed(n, 50, 5);
}

static void scenario_join_200(struct gossip_net *n)
{
    n->check_every = 4096;
    all_join_one_seed(n, 200, 8);
}

static const char *wanted_key;
static struct str wanted_value;

/* Every running node has wanted_value for wanted_key; with a NULL value, none has the row. */
static bool all_have_row(void *arg)
{
    struct gossip_net *n = arg;
    for (unsigned i = 0; i < n->count; i++) {
        if (n->node[i].g == NULL)
            continue;
        const struct gossip_row *r =
            gossip_row_find(gossip_table_of(n->node[i].g), 1, str_of(wanted_key));
        if (wanted_value.p == NULL ? r != NULL : r == NULL || !str_eq(r->value, wanted_value))
            return false;
    }
    return true;
}

static void write_and_wait(struct gossip_net *n, unsigned i, const char *key, struct str value,
                           double limit)
{
    gossip_net_put(n, i, 1, key, value);
    wanted_key = key;
    wanted_value = value;
    expect_within(n, limit, all_have_row, "row everywhere");
}

static void scenario_rows(struct gossip_net *n)
{
    static const double limit[] = {1.5, 3, 5};
    start_cluster(n, 50);
    for (unsigned k = 0; k < 3; k++) {
        n->loss_ppm = k == 0 ? 0 : k == 1 ? 100000 : 300000;
        write_and_wait(n, (unsigned)rng_below(&n->w->rng, 50), "service/one", STR("127.0.0.1:8898"),
                       limit[k]);
        char key[2] = {(char)('a' + k), 0};
        write_and_wait(n, (unsigned)rng_below(&n->w->rng, 50), key, STR("a value"), limit[k]);
    }
}

static void scenario_big_rows(struct gossip_net *n)
{
    static char big[60000];
    start_cluster(n, 20);
    memset(big, 'x', sizeof big);
    write_and_wait(n, 3, "ten", str_view(big, 10000), 4);
    write_and_wait(n, 4, "sixty", str_view(big, sizeof big), 4);
    big[0] = 'y';
    write_and_wait(n, 4, "sixty", str_view(big, sizeof big), 4);
    gossip_net_del(n, 4, 1, "sixty");
    wanted_value.p = NULL;
    expect_within(n, 3, all_have_row, "row deleted on all nodes");
}

static void kill_one(struct gossip_net *n, unsigned count, double limit)
{
    start_cluster(n, count);
    gossip_net_put(n, 1, 1, "service", STR("here"));
    run_for(n, 3);
    gossip_net_kill(n, 1);
    expect_within(n, limit, members_agree, "death known everywhere");
    wanted_key = "service";
    wanted_value.p = NULL;
    if (!all_have_row(n))
        world_fail(n->w, "rows of a dead node are visible");
    n->expect_no_deaths = true;
    run_for(n, 60);
    if (!members_agree(n))
        world_fail(n->w, "dead members were revived");
}

static void scenario_kill_3(struct gossip_net *n)
{
    kill_one(n, 3, 8);
}

static void scenario_kill_10(struct gossip_net *n)
{
    kill_one(n, 10, 10);
}

static void scenario_kill_50(struct gossip_net *n)
{
    kill_one(n, 50, 15);
}

static void scenario_loss(struct gossip_net *n)
{
    start_cluster(n, 10);
    n->loss_ppm = 100000;
    n->expect_no_deaths = true;
    run_for(n, 3600);
    expect_within(n, 5, members_agree, "still together");
}

static void scenario_loss_50(struct gossip_net *n)
{
    start_cluster(n, 50);
    n->loss_ppm = 100000;
    n->check_every = 4096;
    n->expect_no_deaths = true;
    run_for(n, 3600);
    expect_within(n, 5, members_agree, "still together");
}

static void partition_into(struct gossip_net *n, unsigned parts)
{
    for (unsigned i = 0; i < n->count; i++)
        n->node[i].partition = i % parts;
}

static void heal_all(struct gossip_net *n)
{
    for (unsigned i = 0; i < n->count; i++)
        n->node[i].partition = 0;
}

/* Splits the cluster into halves that change rows meanwhile.  After the merge, deleted rows stay
 * deleted and the last writer wins. */
static void partition_and_merge(struct gossip_net *n, unsigned count, double duration, double limit)
{
    n->check_every = 512;
    start_cluster(n, count);
    for (unsigned i = 0; i < count && count < 10; i++) { /* few find each other without seeds too */
        struct gossip_event none = {.kind = GOSSIP_EV_SEEDS};
        gossip_net_step(n, i, &none);
    }
    gossip_net_put(n, 0, 1, "doomed", STR("x"));
    gossip_net_put(n, 1, 200, "shared", STR("old"));
    gossip_net_put(n, 1, 200, "shared-doomed", STR("x"));
    expect_within(n, 5, members_and_rows_agree, "rows everywhere");
    partition_into(n, 2);
    expect_within(n, 45, members_agree, "each side alone");
    gossip_net_del(n, 0, 1, "doomed");
    gossip_net_del(n, 0, 200, "shared-doomed");
    gossip_net_put(n, 0, 200, "shared", STR("of even"));
    run_for(n, duration);
    gossip_net_put(n, 1, 200, "shared", STR("of odd"));
    run_for(n, 2);
    heal_all(n);
    expect_within(n, limit, members_and_rows_agree, "merged");
    for (unsigned i = 0; i < count; i++) {
        const struct gossip_table *t = gossip_table_of(n->node[i].g);
        const struct gossip_row *r = gossip_row_find(t, 200, STR("shared"));
        if (gossip_row_find(t, 1, STR("doomed")) != NULL ||
            gossip_row_find(t, 200, STR("shared-doomed")) != NULL)
            world_fail(n->w, "a deleted row returned on %u", i);
        if (r == NULL || !str_eq(r->value, STR("of odd")))
            world_fail(n->w, "the last writer did not win on %u", i);
    }
}

static void scenario_partition_60s(struct gossip_net *n)
{
    partition_and_merge(n, 50, 60, 25);
}

static void scenario_partition_20min(struct gossip_net *n)
{
    partition_and_merge(n, 50, 1200, 25);
}

/* Node 0 is isolated now and then: only it may be declared dead, and only it may declare others
 * dead, until all agree again. */
static void watch_bystanders(struct gossip_net *n, unsigned i, const struct gossip_effect *e)
{
    bool is_about_0 = uuid_eq(&e->uuid, &n->node[0].uuid);
    if (e->kind != GOSSIP_OUT_DEAD || is_about_0 || (i == 0 && n->is_merging))
        return;
    world_fail(n->w, "node %u called one dead that was never cut off", i);
}

static void scenario_brief_cuts(struct gossip_net *n)
{
    static const unsigned size[] = {4, 5, 10, 20};
    start_cluster(n, size[rng_below(&n->w->rng, 4)]);
    n->watch = watch_bystanders;
    for (unsigned k = 0; k < 60 && n->w->failure[0] == 0; k++) {
        n->node[0].partition = 1;
        n->is_merging = true;
        run_for(n, 5 + (double)rng_below(&n->w->rng, 40000) / 1000);
        n->node[0].partition = 0;
        expect_within(n, 25, members_agree, "merged");
        n->is_merging = false;
        run_for(n, 5);
    }
}

static void scenario_partition_of_4(struct gossip_net *n)
{
    partition_and_merge(n, 4, 1200, 25);
}

static void scenario_three_ways(struct gossip_net *n)
{
    start_cluster(n, 60); /* each sees more dead members than it can contact in a round */
    partition_into(n, 3);
    /* Usually 37 s, but 61 s in one of 300 worlds: a node that fails to reach two thirds probes
     * slowly. */
    expect_within(n, 90, members_agree, "three islands");
    for (unsigned i = 0; i < n->count; i++)
        n->node[i].partition = n->node[i].partition == 2 ? 2 : 0;
    expect_within(n, 60, members_agree, "two islands");
    heal_all(n);
    expect_within(n, 60, members_and_rows_agree, "one");
}

static void scenario_pair_cut(struct gossip_net *n)
{
    start_cluster(n, 10);
    n->cut[0] = true;
    n->cut_a = 2;
    n->cut_b = 7;
    n->expect_no_deaths = true;
    run_for(n, 3600);
}

static bool is_node_0_dead(void *arg)
{
    struct gossip_net *n = arg;
    bool known;
    for (unsigned i = 1; i < n->count; i++)
        if (gossip_net_view(n, i, 0, &known) != GOSSIP_ST_DEAD)
            return false;
    return true;
}

static void scenario_mute(struct gossip_net *n)
{
    start_cluster(n, 20);
    n->node[0].is_mute = true;
    expect_within(n, 60, is_node_0_dead, "the mute one is dead everywhere");
    for (unsigned i = 1; i < n->count; i++)
        for (unsigned j = 1; j < n->count; j++) {
            bool known;
            if (i != j && gossip_net_view(n, i, j, &known) >= GOSSIP_ST_DEAD)
                world_fail(n->w, "%u was declared dead because of the mute node", j);
        }
    run_for(n, 20);
    if (n->node[0].isolated_seen == 0)
        world_fail(n->w, "the mute node does not know that it is isolated");
    n->node[0].is_mute = false;
    expect_within(n, 30, members_agree, "back");
}

/* Node 0 receives nothing, but its packets arrive, with suspicions of the others. */
static void scenario_deaf(struct gossip_net *n)
{
    start_cluster(n, 20);
    n->node[0].is_deaf = true;
    expect_within(n, 60, is_node_0_dead, "the deaf one is dead everywhere");
    for (unsigned i = 1; i < n->count; i++)
        for (unsigned j = 1; j < n->count; j++) {
            bool known;
            if (i != j && gossip_net_view(n, i, j, &known) >= GOSSIP_ST_DEAD)
                world_fail(n->w, "%u was declared dead because of the deaf node", j);
        }
    run_for(n, 20);
    if (n->node[0].isolated_seen == 0)
        world_fail(n->w, "the deaf node does not know that it is isolated");
    n->node[0].is_deaf = false;
    expect_within(n, 30, members_agree, "back");
}

/* The traffic of an idle node, with the headers and tags of the host, UDP and IP. */
static void scenario_idle(struct gossip_net *n)
{
    static struct gossip_stats before[50], after;
    const double seconds = 120;
    start_cluster(n, 50);
    for (unsigned i = 0; i < n->count; i++)
        for (unsigned k = 0; k < 6; k++) { /* as much metadata as a node has */
            char key[16];
            snprintf(key, sizeof key, "fact/%u", k);
            gossip_net_put(n, i, 1, key,
                           STR("sixty four bytes or so, as most of the facts of a node"));
        }
    run_for(n, 60);
    for (unsigned i = 0; i < n->count; i++)
        gossip_stats_get(n->node[i].g, &before[i]);
    run_for(n, seconds);
    for (unsigned i = 0; i < n->count; i++) {
        gossip_stats_get(n->node[i].g, &after);
        double packets = (double)(after.packets_out - before[i].packets_out);
        double bytes = (double)(after.bytes_out - before[i].bytes_out) + packets * (56 + 28);
        double kbit = bytes * 8 / 1000 / seconds;
        if (i == 0)
            world_trace(n->w, "%.1f kbit/s, %.1f packets/s", kbit, packets / seconds);
        if (kbit > 30)
            world_fail(n->w, "node %u sends %.1f kbit/s while nothing happens", i, kbit);
    }
}

static bool is_node_7_dead(void *arg)
{
    struct gossip_net *n = arg;
    bool known;
    for (unsigned i = 0; i < n->count; i++)
        if (i != 7 && gossip_net_view(n, i, 7, &known) != GOSSIP_ST_DEAD)
            return false;
    return true;
}

/* A thousand row changes per second must not delay the detection of a failure. */
static void scenario_flood(struct gossip_net *n)
{
    usec_t dead_at = 0;
    start_cluster(n, 50);
    n->check_every = 4096;
    gossip_net_kill(n, 7);
    usec_t killed = n->w->now;
    for (unsigned k = 0; k < 2000 && n->w->failure[0] == 0; k++) {
        char key[16];
        for (unsigned i = 0; i < 10; i++) {
            snprintf(key, sizeof key, "row/%u", (unsigned)rng_below(&n->w->rng, 500));
            gossip_net_put(n, 1, 1, key, str_view(&k, sizeof k));
        }
        run_for(n, 0.01);
        if (dead_at == 0 && is_node_7_dead(n))
            dead_at = n->w->now;
    }
    if (dead_at == 0 || dead_at - killed > sec(15))
        world_fail(n->w, "a failure was not detected during the flood");
    expect_within(n, 15, members_and_rows_agree, "all rows everywhere");
}

static void scenario_400(struct gossip_net *n)
{
    static const double limit[] = {2, 3, 5};
    n->check_every = 1 << 20;
    gossip_net_init(n, n->w, 400);
    for (unsigned i = 0; i < n->count; i++)
        gossip_net_start(n, i, 0, 4);
    expect_within(n, 60, members_agree, "400 joined");
    run_for(n, 60);
    for (unsigned k = 0; k < 3; k++) {
        char key[2] = {(char)('a' + k), 0};
        n->loss_ppm = k == 0 ? 0 : k == 1 ? 100000 : 300000;
        write_and_wait(n, (unsigned)rng_below(&n->w->rng, 400), key, STR("a value"), limit[k]);
    }
    n->loss_ppm = 0;
    gossip_net_kill(n, 7);
    expect_within(n, 20, is_node_7_dead, "death known everywhere");
    expect_within(n, 5, members_agree, "nobody else died");
    for (unsigned i = 0; i < n->count; i++)
        if (n->node[i].g != NULL)
            gossip_net_kill(n, i);
    for (unsigned i = 0; i < n->count; i++)
        gossip_net_start(n, (i * 7) % 400, 0, 4);
    expect_within(n, 60, members_agree, "400 restarted");
}

static void scenario_lossy_node(struct gossip_net *n)
{
    start_cluster(n, 50);
    n->node[4].loss_ppm = 500000;
    n->check_every = 4096;
    run_for(n, 3600);
    if (n->false_deaths > 1)
        world_fail(n->w, "%llu false deaths", (unsigned long long)n->false_deaths);
}

/* A node that only streams can reach stays a member. */
static void scenario_udp_blocked(struct gossip_net *n)
{
    start_cluster(n, 10);
    n->udp_blocked = true;
    n->cut_a = 3;
    n->expect_no_deaths = true;
    run_for(n, 300);
}

/* The reverse: datagrams arrive, and no connection can be opened. Short rows still arrive. */
static void scenario_streams_blocked(struct gossip_net *n)
{
    start_cluster(n, 10);
    n->tcp_blocked = true;
    n->cut_a = 3;
    n->expect_no_deaths = true;
    write_and_wait(n, 3, "from there", STR("a value"), 3);
    run_for(n, 3600);
    for (unsigned i = 0; i < n->count; i++)
        if (n->node[i].packet_only_seen == 0)
            world_fail(n->w, "%u does not say that streams are blocked", i);
    n->tcp_blocked = false;
    gossip_net_put(n, 3, 1, "from there", STR("another"));
    expect_within(n, 5, members_and_rows_agree, "well again");
}

/* The process runs for a tenth of each second. */
static void scenario_slow_host(struct gossip_net *n)
{
    start_cluster(n, 10);
    n->expect_no_deaths = true;
    for (unsigned k = 0; k < 1800 && n->w->failure[0] == 0; k++) {
        n->node[6].stalled_until = n->w->now + 900 * USEC_MSEC;
        run_for(n, 1);
    }
}

/* More than a day without events: memory does not grow, and all nodes forget a member that died
 * at the beginning. */
static void scenario_day(struct gossip_net *n)
{
    static struct gossip_stats stats;
    gossip_net_init(n, n->w, 5);
    for (unsigned i = 0; i < n->count; i++) { /* so that each node forgets at another time */
        gossip_net_start(n, i, 0, 1);
        run_for(n, 13);
    }
    n->check_every = 1 << 16;
    gossip_net_put(n, 4, 1, "service", STR("here"));
    expect_within(n, 3, members_and_rows_agree, "row everywhere");
    gossip_net_kill(n, 4);
    run_for(n, 3600);
    size_t bytes = mallinfo2().uordblks;
    n->expect_no_deaths = true;
    run_for(n, 86400);
    gossip_stats_get(n->node[0].g, &stats);
    if (stats.suspicions != 1 || stats.queue_len != 0 || stats.score != 0)
        world_fail(n->w, "an idle cluster is not at rest");
    if (mallinfo2().uordblks > bytes + 32768) /* data in flight always differs */
        world_fail(n->w, "an idle cluster grows: %zu bytes in a day", mallinfo2().uordblks - bytes);
    for (unsigned i = 0; i < 4; i++)
        if (gossip_member_find(n->node[i].g, &n->node[4].uuid) != NULL ||
            gossip_table_count(gossip_table_of(n->node[i].g)) != 0)
            world_fail(n->w, "%u remembers a member that died a day ago", i);
}

static void scenario_stalls(struct gossip_net *n)
{
    start_cluster(n, 10);
    n->expect_no_deaths = true;
    for (unsigned k = 0; k < 30; k++) { /* 2 s in every 10 */
        n->node[6].stalled_until = n->w->now + 2 * USEC_SEC;
        run_for(n, 10);
    }
    n->expect_no_deaths = false;
    uint64_t epoch = n->node[6].epoch;
    n->node[6].stalled_until = n->w->now + 30 * USEC_SEC;
    run_for(n, 29);
    bool known;
    if (gossip_net_view(n, 0, 6, &known) != GOSSIP_ST_DEAD)
        world_fail(n->w, "30 s of silence are not noticed");
    uint64_t before = n->false_deaths;
    run_for(n, 1);
    expect_within(n, 5, members_agree, "back after 30 s");
    if (n->node[6].epoch != epoch || n->false_deaths != before)
        world_fail(n->w, "the paused node declared others dead");
}

static bool all_have_rule(void *arg)
{
    struct gossip_net *n = arg;
    for (unsigned i = 0; i < n->count; i++) {
        const struct gossip_row *r =
            gossip_row_find(gossip_table_of(n->node[i].g), 200, STR("rule"));
        if (r == NULL || !str_eq(r->value, wanted_value))
            return false;
    }
    return true;
}

/* Node i writes the shared row "rule", and all nodes must get that value. */
static void write_rule_and_wait(struct gossip_net *n, unsigned i, const char *value)
{
    gossip_net_put(n, i, 200, "rule", str_of(value));
    wanted_value = str_of(value);
    expect_within(n, 5, all_have_rule, value);
}

#include "sim/gossipsim/time.h"

static bool has_node_1_left(void *arg)
{
    struct gossip_net *n = arg;
    bool known;
    for (unsigned i = 0; i < n->count; i++)
        if (i != 1 && gossip_net_view(n, i, 1, &known) != GOSSIP_ST_LEFT)
            return false;
    return true;
}

static void scenario_leave(struct gossip_net *n)
{
    start_cluster(n, 30);
    n->expect_no_deaths = true;
    struct gossip_event ev = {.kind = GOSSIP_EV_LEAVE};
    gossip_net_step(n, 1, &ev);
    expect_within(n, 1, has_node_1_left, "good-bye everywhere");
    run_for(n, 2);
    if (n->node[1].gone_seen == 0)
        world_fail(n->w, "it does not know that it may go");
    gossip_net_kill(n, 1);
    run_for(n, 120);
    if (!has_node_1_left(n))
        world_fail(n->w, "a node that left was revived");
}

static void scenario_restarts(struct gossip_net *n)
{
    start_cluster(n, 10);
    for (unsigned i = 0; i < 10; i++) { /* a rolling restart: same identity, same address */
        gossip_net_kill(n, i);
        run_for(n, 0.5);
        gossip_net_start(n, i, (i + 1) % 9, 1);
        expect_within(n, 3, members_agree, "new epoch everywhere");
        run_for(n, 2);
    }
    /* a new identity at the address of a dead one */
    gossip_net_kill(n, 2);
    struct uuid old = n->node[2].uuid;
    n->node[2].uuid.b[0] ^= 0x55;
    gossip_net_start(n, 2, 5, 1);
    run_for(n, 4);
    for (unsigned i = 0; i < n->count; i++) {
        const struct gossip_member *m = gossip_member_find(n->node[i].g, &old);
        if (i != 2 && (m == NULL || m->state != GOSSIP_ST_DEAD))
            world_fail(n->w, "%u still counts the node whose address was taken as alive", i);
    }
    expect_within(n, 3, members_agree, "new identity everywhere");
    /* the same identity at another address: it could be a copy until the old process is dead */
    gossip_net_kill(n, 3);
    n->node[3].addr.port = 9999;
    gossip_net_start(n, 3, 5, 1);
    expect_within(n, 12, members_agree, "new address everywhere");
    run_for(n, 60);
    if (!members_agree(n))
        world_fail(n->w, "ghosts after restarts");
}

static void scenario_seed_island(struct gossip_net *n)
{
    start_cluster(n, 3);
    gossip_net_kill(n, 0);
    run_for(n, 30);
    gossip_net_start(n, 0, 0, 0); /* the seed node itself has no seeds */
    expect_within(n, 40, members_agree, "the seed is found again");
}

static void scenario_duplicate(struct gossip_net *n)
{
    start_cluster(n, 4);
    n->node[3].uuid = n->node[1].uuid; /* a copied data directory, started elsewhere */
    gossip_net_kill(n, 3);
    bool meets_restart = rng_chance(&n->w->rng, 500000); /* of the only node that the copy asks */
    if (meets_restart) {
        gossip_net_kill(n, 2);
        n->node[3].addr.port = 9999;
        gossip_net_start(n, 2, 0, 2);
        gossip_note_restart(n->node[2].g, n->w->now);
    }
    gossip_net_start(n, 3, meets_restart ? 2 : 0, 1);
    run_for(n, meets_restart ? 20 : 10);
    if (n->node[1].duplicate_seen != 0 || n->node[3].duplicate_seen == 0)
        world_fail(n->w, "two processes with one identity: the newer one must stop");

    for (unsigned i = 0; i <= 2; i += 2) {
        const struct gossip_member *m = gossip_member_find(n->node[i].g, &n->node[1].uuid);
        if (m->epoch != n->node[1].epoch || m->state != GOSSIP_ST_ALIVE)
            world_fail(n->w, "%u has taken the copy for its original", i);
    }
}

/* Both copies were started in the same epoch, so the epoch does not tell which is older. */
static void scenario_copied_directory(struct gossip_net *n)
{
    start_cluster(n, 4);
    gossip_net_kill(n, 3);
    n->node[3].uuid = n->node[1].uuid;
    n->node[3].epoch = n->node[1].epoch - 1;
    n->node[3].skew = -60 * (int64_t)USEC_SEC; /* so that the clock does not make it newer */
    n->node[3].addr = n->node[1].addr;         /* on one machine */
    n->node[3].addr.port = rng_chance(&n->w->rng, 500000) ? 1 : 9999;
    gossip_net_start(n, 3, (unsigned)rng_below(&n->w->rng, 3), 1);
    for (unsigned k = 0; k < 3000 && n->w->failure[0] == 0; k++) {
        run_for(n, 0.01);
        for (unsigned i = 1; i <= 3; i += 2) /* it stops immediately */
            if (n->node[i].duplicate_seen > 0 && n->node[i].g != NULL)
                gossip_net_kill(n, i);
    }
    if ((n->node[1].g == NULL) == (n->node[3].g == NULL))
        world_fail(n->w, "exactly one of two copies must stop: %s did",
                   n->node[1].g == NULL ? "both" : "none");
}

static void scenario_dead_seeds(struct gossip_net *n)
{
    gossip_net_init(n, n->w, 101);
    for (unsigned i = 0; i < 100; i += 2)
        gossip_net_start(n, i, 0, 1);
    expect_within(n, 30, members_agree, "fifty are together");
    run_for(n, 12);
    gossip_net_start(n, 100, 0, 100);
    expect_within(n, 2, members_agree, "the new node and all others know each other");
}

static void chaos_step(struct gossip_net *n)
{
    struct rng *r = &n->w->rng;
    unsigned i = (unsigned)rng_below(r, n->count);
    char key[8];
    snprintf(key, sizeof key, "k%u", (unsigned)rng_below(r, 20));
    switch (rng_below(r, 10)) {
    case 0:
        if (n->node[i].g != NULL)
            gossip_net_kill(n, i);
        break;
    case 1:
    case 2:
        if (n->node[i].g == NULL)
            gossip_net_start(n, i, (unsigned)rng_below(r, n->count - 2), 3);
        break;
    case 3:
        n->node[i].partition = (unsigned)rng_below(r, 2);
        break;
    case 4:
        heal_all(n);
        break;
    case 5:
        n->loss_ppm = (uint32_t)rng_below(r, 300000);
        break;
    case 6:
        n->node[i].stalled_until = n->w->now + rng_below(r, 20 * USEC_SEC);
        break;
    case 7:
        gossip_net_del(n, i, rng_chance(r, 500000) ? 1 : 200, key);
        break;
    default:
        gossip_net_put(n, i, rng_chance(r, 500000) ? 1 : 200, key, str_view(key, rng_below(r, 3)));
        break;
    }
}

static void scenario_chaos(struct gossip_net *n)
{
    static const unsigned size[] = {3, 5, 10, 20};
    unsigned count = size[rng_below(&n->w->rng, 4)];
    n->check_every = 16;
    start_cluster(n, count);
    for (unsigned k = 0; k < 300 && n->w->failure[0] == 0; k++) {
        chaos_step(n);
        run_for(n, (double)rng_below(&n->w->rng, 5000) / 1000);
    }
    heal_all(n);
    n->loss_ppm = 0;
    for (unsigned i = 0; i < n->count; i++)
        if (n->node[i].g == NULL)
            gossip_net_start(n, i, 0, 3);
    run_for(n, 20);
    expect_within(n, 60, members_and_rows_agree, "after the chaos");
}

static const struct scenario {
    const char *name;
    void (*run)(struct gossip_net *n);
} scenario[] = {
    {"chaos", scenario_chaos},
    {"join 50", scenario_join_50},
    {"rows", scenario_rows},
    {"kill 1 of 3", scenario_kill_3},
    {"kill 1 of 10", scenario_kill_10},
    {"kill 1 of 50", scenario_kill_50},
    {"loss, 1 h", scenario_loss},
    {"partition, 60 s", scenario_partition_60s},
    {"three ways", scenario_three_ways},
    {"pair cut, 1 h", scenario_pair_cut},
    {"mute", scenario_mute},
    {"deaf", scenario_deaf},
    {"idle", scenario_idle},
    {"flood", scenario_flood},
    {"lossy node", scenario_lossy_node},
    {"datagrams blocked", scenario_udp_blocked},
    {"stalls", scenario_stalls},
    {"skew", scenario_skew},
    {"leave", scenario_leave},
    {"restarts", scenario_restarts},
    {"seed island", scenario_seed_island},
    {"duplicate identity", scenario_duplicate},
    {"copied directory", scenario_copied_directory},
    {"big rows", scenario_big_rows},
    {"loss, 50 nodes", scenario_loss_50},
    {"partition, 20 min", scenario_partition_20min},
    {"join 200", scenario_join_200},
    {"400 nodes", scenario_400},
    {"partition of 4, 20 min", scenario_partition_of_4},
    {"brief cuts", scenario_brief_cuts},
    {"a hundred seeds, half of them dead", scenario_dead_seeds},
    {"streams blocked", scenario_streams_blocked},
    {"a tenth of a processor", scenario_slow_host},
    {"a day", scenario_day},
};

/* Runs the scenario that the seed selects. */
static void run_seed(struct world *w, uint64_t seed)
{
    const struct scenario *s = &scenario[seed % countof(scenario)];
    net = mem_new(sizeof *net);
    world_init(w, seed, net);
    net->w = w;
    net->is_one_host =
        (seed + seed / countof(scenario)) % 2; /* every scenario in both ways, in turn */
    world_trace(w, "%s%s", s->name, net->is_one_host ? ", on one host" : "");
    s->run(net);
    char why[512];
    if (w->failure[0] != 0) {
        str_copy(why, sizeof why, str_of(w->failure));
        snprintf(w->failure, sizeof w->failure, "%s: %.400s", s->name, why);
    }
    world_trace(w, "%llu packets", (unsigned long long)net->packets);
    gossip_net_deinit(net);
    net = mem_free(net);
}

int main(int argc, char **argv)
{
    return world_main(argc, argv, countof(scenario), run_seed);
}
