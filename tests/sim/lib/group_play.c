/* One Raft group with random faults from a seed.  SPDX-License-Identifier: Apache-2.0
 *
 * First the safety phase: crashes, wiped disks, partitions, loss, duplicates, late and reordered
 * messages, slow disks, stopped processes, drifting clocks, changes of membership, transfers,
 * compaction; which of them, and how much, is drawn from the seed. Then all faults end, and the
 * group must serve all clients within a time limit. The calls of the clients must be linearizable
 * throughout. In every eighth world there are idle hours between the faults: the leader stays, and
 * nothing is written. */
#include "base/mem.h"
#include "lib/raft.h"
#include "sim/lib/group_play.h"
#include "support/chance.h"

#define CLIENTS 5
#define OPS_PER_KEY 48
#define CHAOS_MAX (20 * USEC_SEC)
/* long enough for a new follower that gets two entries per round trip (a small window) */
#define HEAL_MAX (25 * USEC_SEC)
/* too short for a follower that gets only one append per heartbeat */
#define CATCH_UP_MAX (3 * USEC_SEC)
#define SEARCH_STEPS 300000
#define DRIFT_PPM 10000u
#define IDLE_USEC (3600 * USEC_SEC) /* long enough for clocks to drift apart */

/* The kinds of faults that this seed uses. */
struct fault_mix {
    bool crash, wipe, partition, pause, conf, transfer, refusal, slow_disk, check_catch_up;
    usec_t phase_usec;
    uint32_t read_ppm;
};

struct client {
    struct world_event ev;
    struct run *p;
    uint64_t op;                   /* in flight, 0: none */
    struct group_node *blocked_on; /* its next call waits until this one runs again */
};

struct run {
    struct group g;
    struct fault_mix faults;
    struct client client[CLIENTS];
    struct linear_op *op; /* by number - 1 */
    uint8_t *key;
    size_t op_count, op_cap, key_cap;
    uint8_t current_key;
    size_t key_ops;
    bool is_healed;
    unsigned fault_phases; /* number of fault phases so far */
    struct world_event fault_timer, operator_timer;
    uint64_t probe; /* write of the liveness phase */
    bool probe_done;
};

static struct run *run_of(struct group *g)
{
    return container_of(g, struct run, g);
}

/* ---- clients ---- */

static void client_schedule(struct client *c, usec_t delay);

/* Adds a call to the history and returns its number, which a write also uses as its value. */
static uint64_t op_new(struct run *p, enum linear_kind kind, uint8_t key)
{
    size_t n = p->op_count;
    p->op = mem_grow(p->op, &p->op_cap, n + 1, sizeof *p->op);
    p->key = mem_grow(p->key, &p->key_cap, n + 1, sizeof *p->key);
    p->op[n] = (struct linear_op){kind, n + 1, p->g.w.now, USEC_NEVER};
    p->key[n] = key;
    p->op_count++;
    return n + 1;
}

static void op_done(struct group *g, uint64_t op, bool ok, uint64_t value)
{
    struct run *p = run_of(g);
    struct linear_op *o = &p->op[op - 1];
    if (op == p->probe) {
        p->probe_done = ok;
        p->probe = ok ? op : 0; /* the leader that accepted it was deposed: sent again */
    }
    if (ok) {
        o->ret = g->w.now;
        if (o->kind == LINEAR_READ)
            o->arg = value;
        world_trace(&g->w, "op %llu done %llx", (unsigned long long)op, (unsigned long long)value);
    } else if (o->kind != LINEAR_READ) {
        o->kind = LINEAR_READ; /* certainly without effect: as if it had not been sent */
    }
    for (size_t i = 0; i < CLIENTS; i++) {
        struct client *c = &p->client[i];
        if (c->op != op)
            continue;
        c->op = 0;
        world_unschedule(&g->w, &c->ev);
        client_schedule(c, rng_below(&g->w.rng, 20 * USEC_MSEC));
    }
}

/* Sends the next call of a client, usually to the leader.  Also the timeout of its last call. */
static void on_client_timer(void *arg, struct world_event *ev)
{
    struct client *c = container_of(ev, struct client, ev);
    struct run *p = c->p;
    struct group *g = &p->g;
    (void)arg;
    c->op = 0; /* the call took too long: its result is unknown */
    if (p->is_healed)
        return;
    if (p->key_ops >= OPS_PER_KEY && p->current_key + 1 < GROUP_KEYS) {
        p->current_key++;
        p->key_ops = 0;
    } else if (p->key_ops >= OPS_PER_KEY) {
        return;
    }
    struct group_node *n = group_leader(g);
    if (n == NULL || rng_chance(&g->w.rng, 300000))
        n = &g->node[rng_below(&g->w.rng, g->count)];
    if (c->blocked_on != NULL)
        n = c->blocked_on;
    c->blocked_on = NULL;
    if (n->is_up && g->w.now < n->paused_until) {
        if (rng_chance(&g->w.rng, 800000)) {
            client_schedule(c, 20 * USEC_MSEC); /* not on this node */
            return;
        }
        c->blocked_on = n; /* the call waits in its socket */
        client_schedule(c, usec_until(g->w.now, n->paused_until));
        return;
    }
    enum linear_kind kind = rng_chance(&g->w.rng, p->faults.read_ppm) ? LINEAR_READ
                            : (p->current_key & 1)                    ? LINEAR_APPEND
                                                                      : LINEAR_WRITE;
    if (!n->is_up || (kind != LINEAR_READ && n->raft.role != RAFT_LEADER)) {
        client_schedule(c, rng_between(&g->w.rng, 10 * USEC_MSEC, 200 * USEC_MSEC));
        return;
    }
    c->op = op_new(p, kind, p->current_key);
    p->key_ops++;
    client_schedule(c, 2 * USEC_SEC);
    uint64_t op = c->op;
    if (!group_call(n, op, kind, p->current_key, op))
        op_done(g, op, false, 0);
}

static void client_schedule(struct client *c, usec_t delay)
{
    world_schedule(&c->p->g.w, &c->ev, delay, on_client_timer);
}

/* ---- faults ---- */

/* Whether Raft tolerates the loss of a disk now: at least three voters, no member lost already, no
 * node down and no membership change pending. */
static bool may_wipe(struct group *g)
{
    const struct raft_config *c = g->history.config;
    const struct group_node *l = group_leader(g);
    size_t voters = 0;
    if (l == NULL || !raft_config_eq(c, raft_config_get(&l->raft)))
        return false;
    for (size_t i = 0; i < c->count; i++) {
        if (group_by_id(g, c->member[i].id) == NULL)
            return false;
        voters += raft_config_is_voter(c, c->member[i].id);
    }
    /* a pending change may need this disk in a smaller quorum */
    for (size_t i = 0; i < g->count; i++)
        if (!g->node[i].is_up || raft_config_get(&g->node[i].raft)->is_joint)
            return false;
    return !c->is_joint && voters >= 3;
}

/* A firewall rejects most others, in one direction or both. The node lives, and its clients still reach it. */
static void refuse_connections(struct group *g, const struct group_node *refusing)
{
    bool has_both_ways = rng_chance(&g->w.rng, 700000);
    for (size_t i = 0; i < g->count; i++) {
        struct group_node *n = &g->node[i];
        if (n == refusing || !n->is_up || g->w.now < n->paused_until ||
            rng_chance(&g->w.rng, 200000))
            continue;

        g->net.cut[i][refusing->index] = true;
        g->net.cut[refusing->index][i] = has_both_ways;
        group_step(n, (struct raft_event){.kind = RAFT_EV_REFUSED, .peer = refusing->id});
    }
}

/* Injects a random fault into a running node, or may restart a crashed one. */
static void inject_node_fault(struct run *p, struct group_node *n)
{
    struct group *g = &p->g;
    if (!n->is_up) {
        if (rng_chance(&g->w.rng, 500000))
            group_start(n);
        return;
    }
    uint64_t what = rng_below(&g->w.rng, 4);
    if (what == 0 && p->faults.crash) {
        group_crash(n);
    } else if (what == 1 && p->faults.wipe && may_wipe(g) && rng_chance(&g->w.rng, 300000)) {
        group_wipe(n);
        group_start(n);
    } else if (what == 2 && p->faults.pause) {
        n->paused_until = g->w.now + rng_below(&g->w.rng, 3 * USEC_SEC);
    } else if (what == 3 && p->faults.refusal) {
        refuse_connections(g,
                           rng_chance(&g->w.rng, 500000) && group_leader(g) ? group_leader(g) : n);
    }
}

/* The failure detector: wakes hibernating followers whose leader is down, has restarted or is cut
 * off. */
static void wake_hibernating(struct group *g)
{
    for (size_t i = 0; i < g->count; i++) {
        struct group_node *n = &g->node[i];
        if (!n->is_up || !n->raft.is_quiet || n->raft.role == RAFT_LEADER)
            continue;
        struct group_node *l = group_by_id(g, n->raft.leader);
        if (l == NULL || !l->is_up || l->boot_id != n->leader_boot_id ||
            g->net.cut[l->index][n->index])
            group_step(n, (struct raft_event){.kind = RAFT_EV_WAKE});
    }
}

static void on_fault_timer(void *arg, struct world_event *ev)
{
    struct run *p = container_of(ev, struct run, fault_timer);
    struct group *g = &p->g;
    struct rng *rng = &g->w.rng;
    (void)arg;
    if (p->is_healed)
        return;
    switch (rng_below(rng, 4)) {
    case 0:
    case 1:
        inject_node_fault(p, &g->node[rng_below(rng, g->count)]);
        break;
    case 2:
        if (p->faults.partition && rng_chance(rng, 500000))
            sim_net_split(&g->net, rng);
        else
            memset(g->net.cut, 0, sizeof g->net.cut);
        break;
    default:
        if (p->faults.slow_disk)
            g->o.disk_max = rng_chance(rng, 300000) ? 400 * USEC_MSEC : 3 * USEC_MSEC;
        break;
    }
    world_schedule(&g->w, &p->fault_timer, rng_between(rng, 10 * USEC_MSEC, 800 * USEC_MSEC),
                   on_fault_timer);
}

/* ---- the operator: replaces, promotes and removes members; transfers leadership ---- */

/* Proposes a configuration of the current replicas: new ones join as learners and are promoted
 * later.  With membership faults, it also swaps roles and wipes disks. */
static void change_members(struct run *p, struct group_node *leader)
{
    struct group *g = &p->g;
    const struct raft_config *c = raft_config_get(&leader->raft);
    struct raft_member want[SIM_NODE_MAX * 2];
    size_t n = 0;
    bool is_random = p->faults.conf && !p->is_healed;
    if (c->is_joint)
        return;
    for (size_t i = 0; i < g->count; i++) {
        const struct raft_member *m = raft_config_find(c, g->node[i].id);
        struct raft_member member = {.id = g->node[i].id, .store.b[0] = (uint8_t)i};
        if (m != NULL)
            member.role =
                m->role == RAFT_LEARNER && rng_chance(&g->w.rng, 500000) ? RAFT_VOTER : m->role;
        else
            member.role = RAFT_LEARNER;
        if (member.role == RAFT_LEARNER && i >= g->o.voters && !is_random)
            member.role = m != NULL ? m->role : RAFT_LEARNER;
        if (is_random && rng_chance(&g->w.rng, 100000))
            member.role = member.role == RAFT_VOTER ? RAFT_LEARNER : RAFT_VOTER;
        if (is_random && rng_chance(&g->w.rng, 100000) && &g->node[i] != leader && may_wipe(g)) {
            group_wipe(&g->node[i]); /* its disk is wiped, and it returns as another replica */
            group_start(&g->node[i]);
            return;
        }
        want[n++] = member;
    }
    struct raft_config *wanted = raft_config_new(want, n, c->id_max);
    if (wanted != NULL && !raft_config_eq(wanted, c)) {
        struct raft_event ev = {.kind = RAFT_EV_CONF};
        ev.conf = (struct raft_conf_change){want, n};
        group_step(leader, ev);
    }
    mem_free(wanted);
}

static void on_operator_timer(void *arg, struct world_event *ev)
{
    struct run *p = container_of(ev, struct run, operator_timer);
    struct group *g = &p->g;
    (void)arg;
    wake_hibernating(g);
    struct group_node *l = group_leader(g);
    if (l != NULL && g->w.now >= l->paused_until) {
        if (p->faults.transfer && !p->is_healed && rng_chance(&g->w.rng, 150000)) {
            struct raft_event t = {.kind = RAFT_EV_TRANSFER};
            t.peer = g->node[rng_below(&g->w.rng, g->count)].id;
            group_step(l, t);
        }
        bool has_all_members = true;
        const struct raft_config *c = raft_config_get(&l->raft);
        for (size_t i = 0; i < c->count; i++)
            has_all_members = has_all_members && group_by_id(g, c->member[i].id) != NULL;
        if (p->is_healed || !has_all_members || (p->faults.conf && rng_chance(&g->w.rng, 300000)))
            change_members(p, l);
    }
    world_schedule(&g->w, &p->operator_timer,
                   rng_between(&g->w.rng, 100 * USEC_MSEC, 400 * USEC_MSEC), on_operator_timer);
}

/* ---- one seed ---- */

/* Chooses the size, settings and faults of the group from the seed, and creates it. */
static void init_from_seed(struct run *p)
{
    struct rng *r = &p->g.w.rng;
    struct group_options o = {0};
    static const size_t nodes[] = {1, 2, 3, 3, 3, 4, 5, 5};
    o.nodes = nodes[rng_below(r, countof(nodes))];
    o.voters = o.nodes > 3 && rng_chance(r, 300000) ? 3 : o.nodes;
    o.disk_min = 100;
    o.disk_max = rng_chance(r, 500000) ? 3 * USEC_MSEC : 30 * USEC_MSEC;
    o.has_late_apply = rng_chance(r, 300000);
    o.persist_app_ppm = rng_chance(r, 500000) ? 300000 : 5000;
    o.stream_fail_ppm = rng_chance(r, 300000) ? 300000 : 0;
    o.stream_max = rng_chance(r, 300000) ? 500 * USEC_MSEC : 20 * USEC_MSEC;
    o.compact_ppm = rng_chance(r, 500000) ? 50000 : rng_chance(r, 500000) ? 2000 : 0;
    raft_conf_default(&o.conf);
    o.conf.read_timeout_usec = USEC_SEC;
    o.conf.hibernate_usec = rng_chance(r, 400000) ? USEC_SEC : 0;
    if (rng_chance(r, 300000))
        o.conf.append_entry_max = 1 + (uint32_t)rng_below(r, 4);
    if (rng_chance(r, 300000))
        o.conf.append_bytes_max = 64;
    if (rng_chance(r, 300000))
        o.conf.inflight_max = 1 + (uint32_t)rng_below(r, 3);
    if (rng_chance(r, 200000))
        o.conf.inflight_bytes_max = 100;
    if (rng_chance(r, 300000))
        o.conf.tail_bytes_max = 1;
    if (rng_chance(r, 200000))
        o.conf.apply_bytes_max = 1;
    if (rng_chance(r, 200000))
        o.conf.uncommitted_bytes_max = 200;
    p->g.net.delay_min = 50;
    p->g.net.delay_max = rng_chance(r, 500000) ? USEC_MSEC : 40 * USEC_MSEC;
    p->g.net.slow_max = 2 * USEC_SEC;
    p->g.net.loss_ppm = rng_chance(r, 500000) ? (uint32_t)rng_below(r, 100000) : 0;
    p->g.net.dup_ppm = rng_chance(r, 500000) ? (uint32_t)rng_below(r, 100000) : 0;
    p->g.net.slow_ppm = rng_chance(r, 500000) ? (uint32_t)rng_below(r, 50000) : 0;
    p->faults = (struct fault_mix){
        .crash = rng_chance(r, 700000),
        .wipe = rng_chance(r, 300000),
        .partition = rng_chance(r, 700000),
        .pause = rng_chance(r, 500000),
        .conf = rng_chance(r, 400000),
        .transfer = rng_chance(r, 400000),
        .refusal = rng_chance(r, 300000),
        .slow_disk = rng_chance(r, 300000),
        .check_catch_up = rng_chance(r, 300000),
        .phase_usec = rng_between(r, 2 * USEC_SEC, CHAOS_MAX),
        .read_ppm = 500000,
    };
    bool drift = rng_chance(r, 500000);
    group_init(&p->g, &o);
    for (size_t i = 0; drift && i < o.nodes; i++)
        p->g.node[i].clock.ppm = (int32_t)rng_below(r, 2 * DRIFT_PPM) - (int32_t)DRIFT_PPM;
}

static void heal(struct run *p)
{
    struct group *g = &p->g;
    world_trace(&g->w, "heal");
    p->is_healed = true;
    sim_net_heal(&g->net);
    g->net.delay_max = USEC_MSEC;
    g->o.disk_max = USEC_MSEC;
    g->o.stream_fail_ppm = 0;
    g->o.stream_max = 20 * USEC_MSEC;
    for (size_t i = 0; i < g->count; i++) {
        g->node[i].paused_until = 0;
        if (!g->node[i].is_up)
            group_start(&g->node[i]);
    }
    wake_hibernating(g);
}

/* Every node is a member and has applied the whole log of the leader. */
static bool is_settled(void *arg)
{
    struct run *p = arg;
    struct group *g = &p->g;
    struct group_node *l = group_leader(g);
    if (l == NULL || l->raft.log.commit != l->raft.log.last)
        return false;
    const struct raft_config *c = raft_config_get(&l->raft);
    if (c->is_joint || c->count != g->count)
        return false;
    for (size_t i = 0; i < g->count; i++)
        if (raft_config_find(c, g->node[i].id) == NULL ||
            g->node[i].app.applied != l->raft.log.last)
            return false;
    return true;
}

/* Proposes the probe write unless it is in flight; true once it has succeeded. */
static bool try_probe_write(void *arg)
{
    struct run *p = arg;
    if (p->probe_done)
        return true;
    struct group_node *l = group_leader(&p->g);
    if (p->probe == 0 && l != NULL && l->raft.transfer_target == 0 &&
        l->raft.uncommitted_bytes == 0) {
        p->probe = op_new(p, LINEAR_WRITE, GROUP_KEYS - 1);
        if (!group_call(l, p->probe, LINEAR_WRITE, GROUP_KEYS - 1, p->probe))
            p->probe = 0;
    }
    return p->probe_done;
}

static bool are_reads_done(void *arg)
{
    struct run *p = arg;
    for (size_t i = p->op_count - p->g.count; i < p->op_count; i++)
        if (p->op[i].ret == USEC_NEVER)
            return false;
    return true;
}

/* The deadline for recovery.  Each fault phase makes the log longer that a replica may have
 * missed. */
static usec_t heal_deadline(const struct run *p)
{
    return p->g.w.now + p->fault_phases * HEAL_MAX;
}

static void start_fault_phase(struct run *p)
{
    p->fault_phases++;
    for (size_t i = 0; i < CLIENTS; i++)
        client_schedule(&p->client[i], USEC_SEC + rng_below(&p->g.w.rng, USEC_SEC));
    world_schedule(&p->g.w, &p->fault_timer, USEC_SEC, on_fault_timer);
    world_schedule(&p->g.w, &p->operator_timer, USEC_SEC, on_operator_timer);
}

/* Hours without load and faults; then the faults continue as before. */
static void run_idle_phase(struct run *p, usec_t for_usec)
{
    struct group *g = &p->g;
    struct sim_net net = g->net;
    struct group_options o = g->o;
    heal(p);
    if (!world_run(&g->w, heal_deadline(p), is_settled)) {
        world_fail(&g->w, "not settled before the calm");
        return;
    }
    world_run(&g->w, g->w.now + 5 * USEC_SEC, NULL); /* the last membership change, or transfer */
    world_unschedule(&g->w, &p->operator_timer);
    struct group_node *l = group_leader(g);
    uint64_t term = l->raft.hard.term, last = l->raft.log.last;
    usec_t began = g->w.now;
    world_run(&g->w, began + for_usec, NULL);
    g->w.idle_usec += g->w.now - began;
    if (l->raft.role != RAFT_LEADER || l->raft.hard.term != term || l->raft.log.last != last)
        world_fail(&g->w, "a leader is lost, or something written, while nothing happens");
    memset(net.cut, 0, sizeof net.cut);
    g->net = net;
    g->o = o;
    p->is_healed = false;
    start_fault_phase(p);
}

/* A follower that missed many entries must catch up by acknowledgements, not by heartbeats. */
static void check_catch_up(struct run *p)
{
    struct group *g = &p->g;
    struct group_node *l = group_leader(g), *f = NULL;
    g->o.conf.append_entry_max = 4;
    g->o.conf.apply_bytes_max = 1 << 20; /* only the time to catch up is measured */
    g->o.has_late_apply = false;
    g->o.compact_ppm = 0;
    for (size_t i = 0; i < g->count && l != NULL; i++)
        if (&g->node[i] != l && raft_config_is_voter(raft_config_get(&l->raft), g->node[i].id))
            f = &g->node[i];
    if (f == NULL || g->count < 3)
        return;
    for (size_t i = 0; i < g->count; i++)
        g->net.cut[f->index][i] = g->net.cut[i][f->index] = i != f->index;
    for (int i = 0; i < 60 && g->w.failure[0] == 0; i++) {
        struct str payload[16];
        struct group_node *n = group_leader(g);
        for (size_t k = 0; k < countof(payload); k++)
            payload[k] = STR("0123456789");
        struct raft_event ev = {.kind = RAFT_EV_PROPOSE};
        ev.propose = (struct raft_propose){payload, countof(payload), NULL};
        if (n != NULL)
            group_step(n, ev);
        world_run(&g->w, g->w.now + 5 * USEC_MSEC, NULL);
    }
    memset(g->net.cut, 0, sizeof g->net.cut);
    if (!world_run(&g->w, g->w.now + CATCH_UP_MAX, is_settled))
        world_fail(&g->w, "a follower that was away does not catch up in time");
}

static bool is_flushed(void *arg)
{
    const struct group_node *n = arg;
    return list_empty(&n->disk.queue);
}

static struct group_node *find_follower(struct group *g)
{
    struct group_node *l = group_leader(g);
    for (size_t i = 0; i < g->count && l != NULL; i++)
        if (&g->node[i] != l)
            return &g->node[i];
    return NULL;
}

/* Checks that a write succeeds, then gives a follower the disk that it had before that write.  The
 * follower has acknowledged the write, so the leader must notice that it is missing. */
static void probe_and_restore(struct run *p)
{
    struct group *g = &p->g;
    struct group_node *f = find_follower(g);
    struct group_disk old;
    if (f != NULL) {
        while (!is_flushed(f))
            world_run(&g->w, g->w.now + USEC_MSEC, NULL);
        group_disk_copy(&old, &f->disk);
    }
    if (!world_run(&g->w, g->w.now + HEAL_MAX, try_probe_write))
        world_fail(&g->w, "no write succeeds after all is well");
    else
        world_run(&g->w, g->w.now + USEC_SEC, is_settled);
    if (f == NULL)
        return;
    usec_t limit = f == group_leader(g) ? HEAL_MAX : CATCH_UP_MAX; /* it may have been elected */
    group_restore(f, &old);
    group_start(f);
    if (g->w.failure[0] == 0 && !world_run(&g->w, g->w.now + limit, is_settled))
        world_fail(&g->w, "a follower with an older copy of its disk does not catch up");
}

/* Ends all faults.  The group must then recover, accept a write and serve reads on every
 * replica. */
static void check_liveness(struct run *p)
{
    struct group *g = &p->g;
    heal(p);
    if (!world_run(&g->w, heal_deadline(p), is_settled)) {
        world_fail(&g->w, "not settled in time after all is well");
        return;
    }
    probe_and_restore(p);
    if (g->w.failure[0] != 0)
        return;
    for (size_t i = 0; i < g->count; i++) {
        uint64_t op = op_new(p, LINEAR_READ, GROUP_KEYS - 1);
        group_call(&g->node[i], op, LINEAR_READ, GROUP_KEYS - 1, 0);
    }
    if (!world_run(&g->w, g->w.now + 3 * USEC_SEC, are_reads_done)) {
        world_fail(&g->w, "a replica cannot read after all is well");
        return;
    }
    struct group_node *l = group_leader(g);
    for (uint8_t k = 0; k < GROUP_KEYS && l != NULL; k++) {
        uint64_t op = op_new(p, LINEAR_READ, k);
        group_call(l, op, LINEAR_READ, k, 0);
    }
    world_run(&g->w, g->w.now + USEC_SEC, NULL);
    if (p->faults.check_catch_up)
        check_catch_up(p);
}

static void check_history(struct run *p)
{
    struct linear_op *op = mem_new((p->op_count + 1) * sizeof *op);
    for (unsigned k = 0; k < GROUP_KEYS; k++) {
        size_t n = 0;
        for (size_t i = 0; i < p->op_count; i++)
            if (p->key[i] == k)
                op[n++] = p->op[i];
        if (linear_check(op, n, SEARCH_STEPS) == LINEAR_E_VIOLATION)
            world_fail(&p->g.w, "the history of key %u is not linearizable", k);
    }
    mem_free(op);
}

void group_run(struct world *w, uint64_t seed)
{
    struct run *p = mem_new(sizeof *p);
    struct group *g = &p->g;
    g->w.is_verbose = w->is_verbose;
    world_init(&g->w, seed, p);
    g->done = op_done;
    init_from_seed(p);
    const struct group_run_options *po = w->arg;
    g->has_lying_disk = po != NULL && po->has_lying_disk;
    for (size_t i = 0; i < g->count; i++)
        group_start(&g->node[i]);
    for (size_t i = 0; i < CLIENTS; i++)
        p->client[i].p = p;
    start_fault_phase(p);
    world_run(&g->w, g->w.now + p->faults.phase_usec, NULL);
    for (int i = 0; i < 3 && seed % 8 == 0 && g->w.failure[0] == 0; i++) {
        run_idle_phase(p, IDLE_USEC);
        world_run(&g->w, g->w.now + p->faults.phase_usec, NULL);
    }
    if (g->w.failure[0] == 0)
        check_liveness(p);
    if (g->w.failure[0] == 0)
        check_history(p);
    world_trace(&g->w, "end: %llu messages, %llu committed, %llu snapshots, %zu calls",
                (unsigned long long)g->messages, (unsigned long long)g->history.committed,
                (unsigned long long)g->snapshots, p->op_count);
    w->now = g->w.now;
    w->idle_usec = g->w.idle_usec;
    w->hash = g->w.hash;
    memcpy(w->failure, g->w.failure, sizeof w->failure);
    for (size_t i = 0; i < CLIENTS; i++)
        world_unschedule(&g->w, &p->client[i].ev);
    world_unschedule(&g->w, &p->fault_timer);
    world_unschedule(&g->w, &p->operator_timer);
    g->w.failure[0] = 0;
    group_deinit(g);
    mem_free(p->op);
    mem_free(p->key);
    mem_free(p);
}
