/* Runs the balancers in their order.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A requested configuration has its leader as a voter and a majority of its voters on live
 * nodes.
 * 2. No command is given for a range while its members are changing.
 * 3. No command lowers the number of failures that a range survives, unless the rule asks for fewer.
 *
 * There is no state: the same view gives the same result. */
#include "balance/balance_priv.h"

#define UNREACHABLE_USEC (15 * USEC_SEC)
#define DEAD_USEC (300 * USEC_SEC)
#define MOVE_MAX 4
#define IDLE_USEC (3600 * USEC_SEC)

static const char *const kind_name[BALANCE_KIND_COUNT] = {
    [BALANCE_UNREACHABLE] = "UnreachableReplicaRemovalBalancer",
    [BALANCE_REPLICAS] = "ReplicaCntBalancer",
    [BALANCE_LEADER] = "RangeLeaderBalancer",
    [BALANCE_SPLIT] = "RangeSplitBalancer",
    [BALANCE_MERGE] = "RangeMergeBalancer",
    [BALANCE_BOOTSTRAP] = "RangeBootstrapBalancer",
    [BALANCE_REDUNDANT] = "RedundantEpochRemovalBalancer",
    [BALANCE_RECOVERY] = "RecoveryBalancer",
};

const char *balance_name(enum balance_kind k)
{
    return kind_name[k];
}

enum balance_kind balance_kind_of(struct str name)
{
    struct str rest = name, part = name;
    while (str_next(&rest, '.', &part)) /* keep the last part of a class name */
        ;
    if (part.n > 7 && str_eq(str_view(part.p + part.n - 7, 7), STR("Factory")))
        part.n -= 7;
    if (str_eq(part, STR("RedundantRangeRemovalBalancer"))) /* its name since BifroMQ 4 */
        return BALANCE_REDUNDANT;
    int k = 0;
    while (k < BALANCE_KIND_COUNT && !str_eq(part, str_of(kind_name[k])))
        k++;
    return (enum balance_kind)k;
}

struct balance_rule balance_rule_default(void)
{
    return (struct balance_rule){.voter_count = 3,
                                 .move_max = MOVE_MAX,
                                 .dead_usec = DEAD_USEC,
                                 .idle_usec = IDLE_USEC,
                                 .unreachable_usec = UNREACHABLE_USEC};
}

/* The largest odd number that is at most `wanted` and at most n; at least 1. */
unsigned balance_odd_voter_count(unsigned wanted, unsigned n)
{
    unsigned k = wanted < n ? wanted : n;
    return k == 0 ? 1 : k % 2 ? k : k - 1;
}

/* ---- analysis of the view -------------------------------------------------------------------- */

size_t balance_node_index(const struct balance_analysis *s, const struct uuid *node_id)
{
    size_t i = 0;
    while (i < s->node_count && !uuid_eq(&s->view->node[i].node, node_id))
        i++;
    return i;
}

static const struct balance_node *balance_node_of(const struct balance_analysis *s,
                                                  const struct uuid *node_id)
{
    size_t i = balance_node_index(s, node_id);
    return i < s->node_count ? &s->view->node[i] : NULL;
}

struct balance_tally balance_tally_of(const struct balance_analysis *s, const struct uuid *node_id)
{
    size_t i = balance_node_index(s, node_id);
    return i < s->node_count ? s->tally[i] : (struct balance_tally){0};
}

bool balance_is_live(const struct balance_analysis *s, const struct uuid *node_id)
{
    const struct balance_node *n = balance_node_of(s, node_id);
    return n && n->is_live;
}

bool balance_is_usable(const struct balance_analysis *s, const struct uuid *node_id)
{
    const struct balance_node *n = balance_node_of(s, node_id);
    return n && n->is_live && !n->is_draining && !n->is_removed;
}

bool balance_may_lead(const struct balance_analysis *s, const struct uuid *node_id)
{
    return balance_is_usable(s, node_id) && !balance_node_of(s, node_id)->is_arbiter;
}

/* Tells whether the node has been dead for the whole grace period. */
bool balance_is_lost(const struct balance_analysis *s, const struct uuid *node_id)
{
    const struct balance_node *n = balance_node_of(s, node_id);
    if (!n) /* a node that was never seen gets the grace period from our own start */
        return s->view->known_usec >= s->view->rule.dead_usec;
    return !n->is_live && n->dead_usec >= s->view->rule.dead_usec;
}

bool balance_is_removed(const struct balance_analysis *s, const struct uuid *node_id)
{
    const struct balance_node *n = balance_node_of(s, node_id);
    return n && n->is_removed;
}

const struct range_member *balance_member_of(const struct range_descriptor *d,
                                             const struct uuid *node_id)
{
    for (unsigned i = 0; i < d->member_count; i++)
        if (uuid_eq(&d->member[i].node, node_id))
            return &d->member[i];
    return NULL;
}

/* Tells whether the member could become voter or leader at once. m may be NULL. */
bool balance_is_ready(const struct balance_analysis *s, const struct range_member *m)
{
    return m && m->is_current && m->lag <= BALANCE_LAG_MAX && balance_is_usable(s, &m->node) &&
           !balance_node_of(s, &m->node)->is_suspect;
}

/* The benefit of moving one vote or leadership from a node with `here` of them to one with `there`.
 * 2 or more: this store gets more even. 1: only the sum with the earlier stores (`_before`) does.
 * 0: none. */
unsigned balance_gain(unsigned here, unsigned here_before, unsigned there, unsigned there_before)
{
    unsigned all_here = here + here_before, all_there = there + there_before;
    if (here >= there + 2)
        return here - there;
    return here == there + 1 && all_here >= all_there + 2;
}

/* Counts the replicas, votes and leaderships of each node, and finds the moves that spread them
 * more evenly. Zones come first, then the load, then the counts. */
static void analysis_init(struct balance_analysis *s, const struct balance_view *v)
{
    *s = (struct balance_analysis){.view = v};
    s->node_count = v->node_count < BALANCE_NODE_MAX ? v->node_count : BALANCE_NODE_MAX;
    for (size_t i = 0; i < s->node_count; i++) {
        s->tally[i].votes_before = v->node[i].votes_before;
        s->tally[i].leads_before = v->node[i].leads_before;
        s->has_zones = s->has_zones || v->node[i].zone != v->node[0].zone;
    }
    for (size_t i = 0; i < v->range_count; i++) {
        const struct range_descriptor *d = &v->range[i];
        for (unsigned k = 0; k < d->member_count; k++) {
            const struct range_member *m = &d->member[k];
            size_t at = balance_node_index(s, &m->node);
            if (at == s->node_count)
                continue;
            s->tally[at].replicas++;
            s->tally[at].votes += m->is_voter;
            s->catching_up += !m->is_current && v->node[at].is_live && !v->node[at].is_chronic &&
                              !uuid_eq(&m->node, &d->leader);
        }
        size_t at = balance_node_index(s, &d->leader);
        if (at < s->node_count)
            s->tally[at].leads++;
    }
    balance_count_load(s);
    balance_count_incoming(s);
    balance_find_range_load(s);
    balance_find_begun_moves(s);
    if (balance_find_reunion(s))
        return;
    if (!balance_find_zone_moves(s) && balance_find_load_moves(s))
        return;
    balance_find_leader_moves(s);
    balance_find_vote_moves(s);
}

bool balance_may_move(const struct balance_analysis *s, const struct range_descriptor *d)
{
    for (unsigned i = 0; i < s->leader_move_count; i++)
        if (s->leader_move[i].range == d)
            return false;
    return !balance_find_vote_move(s, d) && balance_part_count(s, d) < 2;
}

/* ---- plans ----------------------------------------------------------------------------------- */

static bool set_contains(const struct uuid *set, unsigned n, const struct uuid *node_id)
{
    for (unsigned i = 0; i < n; i++)
        if (uuid_eq(&set[i], node_id))
            return true;
    return false;
}

void balance_plan_init(struct balance_plan *p, const struct balance_analysis *s,
                       const struct range_descriptor *d)
{
    *p = (struct balance_plan){.analysis = s, .range = d};
    for (unsigned i = 0; i < d->member_count; i++)
        if (d->member[i].is_voter)
            p->voter[p->voters++] = d->member[i].node;
        else
            p->learner[p->learners++] = d->member[i].node;
}

bool balance_plan_has_voter(const struct balance_plan *p, const struct uuid *node_id)
{
    return set_contains(p->voter, p->voters, node_id);
}

bool balance_plan_has_member(const struct balance_plan *p, const struct uuid *node_id)
{
    return set_contains(p->voter, p->voters, node_id) ||
           set_contains(p->learner, p->learners, node_id);
}

static void set_remove(struct uuid *set, unsigned *n, const struct uuid *node_id)
{
    for (unsigned i = 0; i < *n; i++)
        if (uuid_eq(&set[i], node_id)) {
            set[i] = set[--*n];
            return;
        }
}

void balance_plan_drop(struct balance_plan *p, const struct uuid *node_id)
{
    struct uuid copy = *node_id; /* node_id may point into one of the sets */
    set_remove(p->voter, &p->voters, &copy);
    set_remove(p->learner, &p->learners, &copy);
}

static bool has_live_majority(const struct balance_plan *p)
{
    unsigned live = 0;
    for (unsigned i = 0; i < p->voters; i++)
        live += balance_is_live(p->analysis, &p->voter[i]);
    return live > p->voters / 2;
}

/* How many more voters may fail; negative without a quorum. A voter that is only silent counts, as
 * other nodes may reach it. One that an operator removes does not. */
static int spare_voter_count(const struct balance_plan *p)
{
    int working = 0;
    for (const struct uuid *node_id = p->voter; node_id < p->voter + p->voters; node_id++) {
        const struct range_member *m = balance_member_of(p->range, node_id);
        working += m && !m->is_missing && balance_is_live(p->analysis, node_id) &&
                   !balance_is_removed(p->analysis, node_id);
    }
    return working - (int)(p->voters / 2 + 1);
}

static bool survives_fewer_failures(const struct balance_plan *p)
{
    struct balance_plan present;
    balance_plan_init(&present, p->analysis, p->range);
    int spare = spare_voter_count(p);
    int wanted = (int)(p->analysis->view->rule.voter_count / 2);
    int present_spare = spare_voter_count(&present);
    return present_spare > 0 && spare < present_spare && spare < wanted;
}

/* Turns the planned members into a configuration command. False when nothing changes, or when the
 * plan is unsafe: see the invariants 1 and 3. */
bool balance_plan_step(const struct balance_plan *p, enum balance_kind kind, const char *why,
                       struct balance_step *out)
{
    const struct range_descriptor *d = p->range;
    bool is_same = p->voters + p->learners == d->member_count;
    for (unsigned i = 0; i < d->member_count && is_same; i++)
        is_same = d->member[i].is_voter ? set_contains(p->voter, p->voters, &d->member[i].node)
                                        : set_contains(p->learner, p->learners, &d->member[i].node);
    if (is_same || p->voters == 0 || p->voters + p->learners > RANGE_MEMBER_MAX ||
        !set_contains(p->voter, p->voters, &d->leader) || !has_live_majority(p) ||
        survives_fewer_failures(p))
        return false;
    *out = (struct balance_step){.action = BALANCE_DO_CONFIG,
                                 .kind = kind,
                                 .id = d->id,
                                 .version = d->version,
                                 .voter_count = p->voters,
                                 .node_count = p->voters + p->learners,
                                 .why = why};
    memcpy(out->node, p->voter, p->voters * sizeof *out->node);
    memcpy(out->node + p->voters, p->learner, p->learners * sizeof *out->node);
    return true;
}

/* ---- UnreachableReplicaRemovalBalancer ------------------------------------------------------- */

bool balance_is_unreachable(const struct balance_analysis *s, const struct range_descriptor *d,
                            const struct range_member *m)
{
    const struct balance_rule *rule = &s->view->rule;
    const struct balance_node *n = balance_node_of(s, &m->node);
    if (rule->is_off[BALANCE_UNREACHABLE] || m->is_current || uuid_eq(&m->node, &d->leader) || !n ||
        !n->is_live || m->silent_ms * USEC_MSEC < rule->unreachable_usec)
        return false;

    /* Otherwise the member did not answer because its node was away. */
    return n->live_usec == 0 || n->live_usec >= rule->unreachable_usec;
}

/* True if a usable node could take the vote of m: its own node, or one that has no vote. */
static bool has_replacement(const struct balance_analysis *s, const struct range_descriptor *d,
                            const struct range_member *m)
{
    for (size_t i = 0; i < s->node_count; i++) {
        const struct uuid *node_id = &s->view->node[i].node;
        const struct range_member *there = balance_member_of(d, node_id);
        if (balance_is_usable(s, node_id) && (!there || there == m || !there->is_voter))
            return true;
    }
    return false;
}

/* Removes an unreachable learner, or a voter whose replica no longer exists, so that a new one can
 * take its place. Any other silent voter may be healthy, behind a bad link of the leader. Its vote
 * only moves to a learner that is ready. */
bool balance_unreachable(const struct balance_analysis *s, const struct range_descriptor *d,
                         struct balance_step *out)
{
    for (const struct range_member *m = d->member; m < d->member + d->member_count; m++) {
        if (!balance_is_unreachable(s, d, m))
            continue;
        if (m->is_voter && !m->is_missing) {
            if (balance_replace_voter(s, d, m, out))
                return true;
            continue;
        }
        if (m->is_voter && !has_replacement(s, d, m))
            continue;

        struct balance_plan p;
        balance_plan_init(&p, s, d);
        balance_plan_drop(&p, &m->node);
        if (balance_plan_step(&p, BALANCE_UNREACHABLE,
                              "the replica does not answer although its node is alive", out))
            return true;
    }
    return false;
}

/* ---- all balancers --------------------------------------------------------------------------- */

static balance_fn *const balancer[] = {
    [BALANCE_UNREACHABLE] = balance_unreachable,
    [BALANCE_REPLICAS] = balance_replicas,
    [BALANCE_LEADER] = balance_leader,
    [BALANCE_SPLIT] = balance_split,
    [BALANCE_MERGE] = balance_merge,
};

/* Asks the balancers in a fixed order. The first one that has a command ends the search. */
unsigned balance_next(const struct balance_view *v, struct balance_step out[BALANCE_STEP_MAX])
{
    struct balance_analysis s;
    analysis_init(&s, v);
    for (size_t k = 0; k < countof(balancer); k++) {
        bool allows_many =
            (k == BALANCE_LEADER || k == BALANCE_SPLIT) && balance_is_usable(&s, &v->self);
        unsigned n = 0, max = allows_many ? BALANCE_STEP_MAX : 1;
        for (size_t i = 0; i < v->led_count && n < max && !v->rule.is_off[k]; i++) {
            const struct range_descriptor *d = &v->range[i];
            n += !d->is_joint && uuid_eq(&d->leader, &v->self) && balancer[k](&s, d, &out[n]);
        }
        if (n > 0)
            return n;
    }
    return 0;
}

size_t balance_preview(const struct balance_view *v, enum balance_kind k, struct balance_step *out)
{
    struct balance_view seen = *v;
    struct balance_analysis s;
    size_t n = 0;
    seen.rule.is_off[k] = false;
    analysis_init(&s, &seen);
    for (size_t i = 0; i < v->range_count; i++) {
        seen.self = v->range[i].leader;
        n += !v->range[i].is_joint && balancer[k](&s, &v->range[i], &out[n]);
    }
    return n;
}
