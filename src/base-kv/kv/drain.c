/* Prepares this node for a stop: other nodes take over leadership and have all its data.
 * SPDX-License-Identifier: Apache-2.0
 *
 * * Phase HAND_OVER: every replica that leads transfers its leadership to the most up-to-date
 * voter. This repeats until no replica leads.
 * * Phase AWAIT_QUORUM: for every range with a replica here, the leader confirms that a quorum
 * without this node has every entry that was committed before (KV_CMD_AWAIT_QUORUM).
 *
 * 1. The drain ends once, at the deadline at the latest. The log names what was not achieved.
 * 2. One message visits the loops one after the other, and loop 0 checks the progress between two
 * rounds. Therefore the fields need no lock: a round reads only what loop 0 wrote before it, or
 * what it wrote itself. */
#include "kv/host_priv.h"
#include "kv/step/step_priv.h"

#define CHECK_USEC (50 * USEC_MSEC)

enum phase { HAND_OVER, AWAIT_QUORUM };

struct kv_drain;

struct quorum_check { /* One KV_CMD_AWAIT_QUORUM for one range. */
    struct kv_drain *drain;
    struct kv_home *home;
    struct range_id id;
    enum outcome outcome;
};

struct kv_drain {
    struct net_message message;
    struct net_timer timer;
    struct kv *kv;  /* NULL: kv was freed, and the returning message frees this struct */
    bool is_posted; /* the message is visiting the loops */
    usec_t deadline;
    void (*done)(void *arg);
    void *arg;
    enum phase phase;
    bool wants_quorum;
    bool has_visited; /* at least one round is complete, so transferable_count is valid */
    unsigned transferable_count; /* ranges led here that another live node could lead */
    unsigned next_loop;
    struct quorum_check *check;
    size_t check_count, check_cap;
    size_t range_count;                         /* ranges with other voters */
    size_t led_count;                           /* of these, ranges that this node still leads */
    _Atomic size_t pending_count, failed_count; /* of the quorum checks */
};

static bool is_live(const struct kv_loop *l, const struct uuid *node)
{
    return l->cluster_view && cluster_is_live(l->cluster_view, node, /*epoch=*/0);
}

/* How well a node would lead; the best comes last. */
enum fitness { FITNESS_UNFIT, FITNESS_APART, FITNESS_ARBITER, FITNESS_FULL };

/* When the link between two servers is cut, only their arbiter reaches both. */
static enum fitness fitness_of(const struct kv_loop *l, const struct uuid *node)
{
    if (cluster_member_has_flag(l->cluster_view, node, CLUSTER_FLAGS_UNFIT))
        return FITNESS_UNFIT;
    if (cluster_member_has_flag(l->cluster_view, node, CLUSTER_FLAG_INDIRECT))
        return FITNESS_APART;
    if (cluster_member_has_flag(l->cluster_view, node, CLUSTER_FLAG_ARBITER))
        return FITNESS_ARBITER;
    return FITNESS_FULL;
}

/* Returns the fittest of the live voters, and of equally fit ones that with the most entries. */
static uint64_t choose_successor(const struct kv_replica *r)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    uint64_t best = 0, best_match = 0;
    enum fitness best_fitness = FITNESS_UNFIT;
    for (size_t i = 0; i < c->count; i++) {
        struct raft_peer p;
        if (c->member[i].id == r->id || !(c->member[i].role & RAFT_VOTER) ||
            !is_live(r->loop, &c->member[i].store) ||
            !raft_peer_get(&r->raft, c->member[i].id, &p) || p.state != RAFT_PEER_REPLICATE)
            continue;
        enum fitness fitness = fitness_of(r->loop, &c->member[i].store);
        if (best && (fitness < best_fitness || (fitness == best_fitness && p.match < best_match)))
            continue;
        best = p.id;
        best_match = p.match;
        best_fitness = fitness;
    }
    return best;
}

/* Starts a transfer. Returns false if this replica does not lead, or if no other live node could
 * lead the range. */
static bool hand_over(struct kv_replica *r)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    bool has_live_voter = false;
    if (!kv_replica_is_leader(r))
        return false;
    for (size_t i = 0; i < c->count; i++)
        has_live_voter =
            has_live_voter || (c->member[i].id != r->id && (c->member[i].role & RAFT_VOTER) &&
                               is_live(r->loop, &c->member[i].store));
    uint64_t to = choose_successor(r);
    if (to && raft_status_get(&r->raft).transfer == 0)
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_TRANSFER, .peer = to});
    return has_live_voter;
}

/* Requests would time out before the balancers act, and an operator may have disabled them. Only a fitter
 * node gets the leadership, or it would be passed around for ever. */
void kv_drain_yield_range(struct kv_replica *r)
{
    const struct kv_loop *l = r->loop;
    const struct uuid *self = &l->kv->conf.node;
    if (r->life.is_closed || !kv_replica_is_leader(r) ||
        !cluster_member_has_flag(l->cluster_view, self,
                                 CLUSTER_FLAGS_SLOW | CLUSTER_FLAG_STORAGE_FAILED))
        return;

    const struct raft_member *to = raft_config_find(raft_config_get(&r->raft), choose_successor(r));
    if (to && fitness_of(l, &to->store) > fitness_of(l, self))
        (void)hand_over(r);
}

void kv_drain_yield_ranges(struct kv_loop *l)
{
    list_each_item (r, &l->replicas, struct kv_replica, link)
        kv_drain_yield_range(r);
}

/* Notes that the other voters of this range must confirm that they have its data. Counts a failure
 * at once if they are too few for a quorum. */
static void add_quorum_check(struct kv_drain *d, struct kv_replica *r)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    unsigned voters = 0, others = 0;
    for (size_t i = 0; i < c->count; i++) {
        bool is_voter = c->member[i].role & RAFT_VOTER;
        voters += is_voter;
        others += is_voter && c->member[i].id != r->id && is_live(r->loop, &c->member[i].store);
    }
    if (voters < 2 || !raft_config_is_voter(c, r->id))
        return; /* no other voter, or this replica has no vote */
    d->range_count++;
    d->led_count += kv_replica_is_leader(r);
    if (others <= voters / 2) {
        atomic_fetch_add(&d->failed_count, 1); /* without this node, there is no quorum */
        return;
    }
    d->check = mem_grow(d->check, &d->check_cap, d->check_count + 1, sizeof *d->check);
    d->check[d->check_count++] =
        (struct quorum_check){.drain = d, .home = r->home, .id = r->range_id};
}

static void quorum_check_done(void *arg, const struct kv_reply *reply)
{
    struct quorum_check *check = arg;
    if (reply->outcome != OUTCOME_OK)
        atomic_fetch_add(&check->drain->failed_count, 1);
    atomic_fetch_sub(&check->drain->pending_count, 1);
}

static void drain_free(struct kv_drain *d)
{
    mem_free(d->check);
    mem_free(d);
}

/* Sends the checks for the ranges of one loop. The answers arrive on the same loop. */
static void start_quorum_checks(struct kv_drain *d, struct kv_loop *l)
{
    for (size_t i = 0; i < d->check_count; i++) {
        struct quorum_check *check = &d->check[i];
        if (check->home->loop != l)
            continue;
        struct kv_command cmd = {.kind = KV_CMD_AWAIT_QUORUM,
                                 .id = {check->id.epoch, check->id.id},
                                 .node = {d->kv->conf.node},
                                 .node_count = 1,
                                 .deadline = d->deadline,
                                 .key = STR("")};
        kv_client_run(check->home->client, &cmd, quorum_check_done, check);
    }
}

/* Does the current phase on one loop, then goes to the next loop. After the last one, returns to
 * loop 0. */
static void visit_loop(struct net_loop *here, struct net_message *message)
{
    struct kv_drain *d = container_of(message, struct kv_drain, message);
    if (!d->kv) {
        drain_free(d);
        return;
    }
    if (d->next_loop < d->kv->loop_count) {
        struct kv_loop *l = &d->kv->loop[d->next_loop++];
        if (d->phase == AWAIT_QUORUM)
            start_quorum_checks(d, l);
        else
            list_each_item (r, &l->replicas, struct kv_replica, link)
                if (!r->life.is_closed)
                    d->transferable_count += hand_over(r);
        net_loop_post(here, d->kv->loop[d->next_loop < d->kv->loop_count ? d->next_loop : 0].net,
                      &d->message, visit_loop);
        return;
    }
    d->is_posted = false;
    net_timer_set(here, &d->timer, net_loop_now(here) + CHECK_USEC);
}

static void drain_finish(struct kv_drain *d)
{
    void (*done)(void *) = d->done;
    void *arg = d->arg;
    d->kv->drain = NULL;
    drain_free(d);
    if (done)
        done(arg);
}

/* Lists the ranges that need a quorum check, one loop after the other. Then starts the checks. */
static void collect_quorum_checks(struct net_loop *here, struct net_message *message)
{
    struct kv_drain *d = container_of(message, struct kv_drain, message);
    if (!d->kv) {
        drain_free(d);
        return;
    }
    struct kv_loop *l = &d->kv->loop[d->next_loop++];
    list_each_item (r, &l->replicas, struct kv_replica, link)
        if (!r->life.is_closed && r->is_ready)
            add_quorum_check(d, r);
    if (d->next_loop < d->kv->loop_count) {
        net_loop_post(here, d->kv->loop[d->next_loop].net, &d->message, collect_quorum_checks);
        return;
    }
    atomic_store(&d->pending_count, d->check_count);
    d->next_loop = 0;
    d->phase = AWAIT_QUORUM;
    net_loop_post(here, d->kv->loop[0].net, &d->message, visit_loop);
}

/* On loop 0, between two rounds: repeats the leadership transfers, starts the quorum checks, or
 * ends the drain. */
static void on_progress_timer(void *arg, usec_t now)
{
    struct kv_drain *d = arg;
    struct net_loop *loop = d->kv->loop[0].net;
    struct kv_stats st;
    kv_stats_get(d->kv, &st);
    bool is_late = now >= d->deadline;
    if (d->phase == HAND_OVER) {
        bool is_stuck = d->has_visited && d->transferable_count == 0;
        bool is_phase_done = st.leader_count == 0 || is_late || is_stuck;
        d->next_loop = 0;
        d->transferable_count = 0;
        d->has_visited = true;
        d->is_posted = !is_phase_done || d->wants_quorum;
        if (!d->is_posted)
            drain_finish(d);
        else
            net_loop_post(loop, loop, &d->message,
                          is_phase_done ? collect_quorum_checks : visit_loop);
        return;
    }
    if (atomic_load(&d->pending_count) > 0) { /* every check ends at the deadline at the latest */
        net_timer_set(loop, &d->timer, now + CHECK_USEC);
        return;
    }
    size_t failed = atomic_load(&d->failed_count);
    if (d->led_count > 0)
        log_line(d->kv->conf.log, LOG_LEVEL_WARN, "kv.drain.leads",
                 "this node still leads %zu ranges, because no other voter can lead them",
                 d->led_count);
    if (failed > 0)
        log_line(d->kv->conf.log, LOG_LEVEL_WARN, "kv.drain.behind",
                 "for %zu of %zu ranges, the other nodes do not have all data on a quorum", failed,
                 d->range_count);
    drain_finish(d);
}

/* Starts a drain. If one is running, replaces its deadline and callback. */
static void drain_start(struct kv *kv, const struct kv_drain *params)
{
    struct kv_drain *d = kv->drain;
    if (!d) {
        d = kv->drain = mem_new(sizeof *d);
        d->kv = kv;
        net_timer_init(&d->timer, on_progress_timer, d);
        net_timer_set(kv->loop[0].net, &d->timer, net_loop_now(kv->loop[0].net));
    }
    d->deadline = params->deadline;
    d->done = params->done;
    d->arg = params->arg;
    d->wants_quorum = d->wants_quorum || params->wants_quorum;
}

void kv_hand_over(struct kv *kv, usec_t deadline, void (*done)(void *arg), void *arg)
{
    drain_start(kv, &(struct kv_drain){.deadline = deadline, .done = done, .arg = arg});
}

void kv_drain(struct kv *kv, usec_t deadline, void (*done)(void *arg), void *arg)
{
    drain_start(kv, &(struct kv_drain){
                        .deadline = deadline, .done = done, .arg = arg, .wants_quorum = true});
}

void kv_drain_deinit(struct kv *kv)
{
    if (!kv->drain)
        return;
    net_timer_del(kv->loop[0].net, &kv->drain->timer);
    kv->drain->kv = NULL;
    if (!kv->drain->is_posted)
        drain_free(kv->drain);
    kv->drain = NULL;
}
