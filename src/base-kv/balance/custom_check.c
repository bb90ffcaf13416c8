/* Decides which commands of a custom balancer may run.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. No accepted command lowers the number of voters of a range, or of those that keep up.
 * 2. No built-in balancer undoes an accepted command, and no such command disturbs a repair or a
 * drain.
 * 3. A range gets at most one command from an answer. */
#include "balance/balance_priv.h"
#include "balance/custom.h"
#include "base/mem.h"

unsigned balance_duty_of(enum balance_kind k)
{
    return k == BALANCE_LEADER                        ? BALANCE_DUTY_LEADERS
           : k == BALANCE_REPLICAS                    ? BALANCE_DUTY_REPLICAS
           : k == BALANCE_SPLIT || k == BALANCE_MERGE ? BALANCE_DUTY_BOUNDS
                                                      : 0;
}

void balance_custom_replace(struct balance_view *v, unsigned duties)
{
    const struct balance_analysis s = {.view = v, .node_count = v->node_count};
    if ((duties & BALANCE_DUTY_LEADERS) && balance_is_usable(&s, &v->self))
        v->rule.is_off[BALANCE_LEADER] = true;
    if (duties & BALANCE_DUTY_BOUNDS)
        v->rule.is_off[BALANCE_SPLIT] = v->rule.is_off[BALANCE_MERGE] = true;
    v->rule.has_custom_placement = duties & BALANCE_DUTY_REPLICAS;
}

/* ---- the state of a range -------------------------------------------------------------------- */

static bool keeps_up(const struct balance_analysis *s, const struct range_member *m)
{
    return m && m->is_current && balance_is_live(s, &m->node);
}

/* Tells whether ReplicaCntBalancer has a member to drop or a voter to add. */
static bool needs_repair(const struct balance_analysis *s, const struct range_descriptor *d)
{
    unsigned voters = 0, lost_voters = 0, spare_nodes = 0;
    for (unsigned i = 0; i < d->member_count; i++) {
        const struct range_member *m = &d->member[i];
        bool is_lost = balance_is_lost(s, &m->node);
        if (balance_is_removed(s, &m->node) || (is_lost && !m->is_voter))
            return true;
        voters += m->is_voter;
        lost_voters += is_lost;
    }
    for (size_t i = 0; i < s->node_count; i++) {
        const struct balance_node *n = &s->view->node[i];
        const struct range_member *m = balance_member_of(d, &n->node);
        spare_nodes += (!m || !m->is_voter) && n->is_live && !n->is_draining && !n->is_removed;
    }
    unsigned wanted = balance_odd_voter_count(s->view->rule.voter_count, voters + spare_nodes);
    return spare_nodes > 0 && (lost_voters > 0 || voters < wanted);
}

const char *balance_custom_why_busy(const struct balance_analysis *s,
                                    const struct range_descriptor *d)
{
    if (d->is_joint)
        return "the members of the range are changing";
    if (!balance_is_usable(s, &d->leader))
        return "the leader of the range is draining or dead, and its successor comes first";
    if (!s->view->rule.is_off[BALANCE_REPLICAS] && needs_repair(s, d))
        return "ReplicaCntBalancer repairs the range first";
    return NULL;
}

/* ---- one command: these functions return the reason for a rejection, or NULL ----------------- */

struct check {
    struct balance_analysis analysis; /* only the view, and catching_up */
    unsigned duties;
    bool *has_command;  /* indexed like the ranges of the view */
    size_t range_count; /* after the accepted splits */
};

static const char *check_transfer(const struct balance_analysis *s,
                                  const struct range_descriptor *d, const struct uuid *to)
{
    const struct range_member *m = balance_member_of(d, to);
    if (!m || !m->is_voter)
        return "the new leader does not vote in the range";
    if (uuid_eq(to, &d->leader))
        return "the node leads the range already";
    if (!balance_is_usable(s, to))
        return "the new leader is draining or dead";
    if (!balance_may_lead(s, to))
        return "the new leader is an arbiter";
    return balance_is_ready(s, m) ? NULL : "the new leader is behind";
}

static const char *check_voters(const struct balance_analysis *s, const struct range_descriptor *d,
                                const struct balance_plan *now, const struct balance_step *step)
{
    unsigned old_current = 0, new_current = 0;
    bool has_leader = false, has_unready = false;
    for (unsigned i = 0; i < now->voters; i++)
        old_current += keeps_up(s, balance_member_of(d, &now->voter[i]));
    for (unsigned i = 0; i < step->voter_count; i++) {
        const struct range_member *m = balance_member_of(d, &step->node[i]);
        new_current += keeps_up(s, m);
        has_leader = has_leader || uuid_eq(&step->node[i], &d->leader);
        has_unready = has_unready || !m || (!m->is_voter && !balance_is_ready(s, m));
    }
    if (old_current <= now->voters / 2 || new_current <= step->voter_count / 2)
        return "it would break the quorum: a majority of the voters must be alive and keep up";
    if (step->voter_count != now->voters)
        return "the number of voters must stay: the rule votersPerRange sets the size of a quorum";
    if (!has_leader)
        return "the leader must stay a voter";
    return has_unready ? "a new voter must be a learner that is ready" : NULL;
}

static const char *check_config(struct balance_analysis *s, const struct range_descriptor *d,
                                const struct balance_step *step)
{
    const struct balance_rule *rule = &s->view->rule;
    struct balance_plan now;
    unsigned added = 0, changed = 0, learners = step->node_count - step->voter_count;
    balance_plan_init(&now, s, d);
    const char *why = check_voters(s, d, &now, step);
    if (why)
        return why;
    for (unsigned i = 0; i < step->node_count; i++) {
        const struct range_member *m = balance_member_of(d, &step->node[i]);
        if (!m && !balance_is_usable(s, &step->node[i]))
            return "a new member must be on a usable node";
        added += !m;
        changed += !m || m->is_voter != (i < step->voter_count);
    }
    if (changed == 0 && step->node_count == d->member_count)
        return "the range has these members already";
    if (rule->learner_count < 0 ? step->node_count - added < d->member_count
                                : learners < now.learners && (int)learners < rule->learner_count)
        return "it drops a learner that the rule learnersPerRange requires";
    if (added > 0 && s->catching_up + added > rule->move_max)
        return "more replicas would catch up at once than the rule maxMoves allows";
    s->catching_up += added;
    return NULL;
}

static const char *check_all_keep_up(const struct balance_analysis *s,
                                     const struct range_descriptor *d)
{
    for (unsigned i = 0; i < d->member_count; i++)
        if (!keeps_up(s, &d->member[i]))
            return "a member is dead or behind";
    return NULL;
}

static const char *check_split(struct check *c, const struct range_descriptor *d, struct str key)
{
    if (key.n > 0 && !range_bounds_can_split(&d->bounds, key))
        return "the key is not inside the range";
    if (c->range_count >= BALANCE_CUSTOM_RANGE_MAX)
        return "the store has too many ranges";
    const char *why = check_all_keep_up(&c->analysis, d);
    c->range_count += why == NULL;
    return why;
}

static const char *check_merge(struct check *c, const struct range_descriptor *d)
{
    const struct balance_analysis *s = &c->analysis;
    const struct range_descriptor *right = s->view->range, *end = right + s->view->range_count;
    while (right < end &&
           (right->id.epoch != d->id.epoch || !str_eq(right->bounds.start, d->bounds.end)))
        right++;
    if (d->bounds.is_open || right == end)
        return "no range follows this one";
    if (c->has_command[right - s->view->range] || balance_custom_why_busy(s, right))
        return "the next range is busy";
    bool is_same = d->member_count == right->member_count;
    for (unsigned i = 0; i < d->member_count && is_same; i++) {
        const struct range_member *m = balance_member_of(right, &d->member[i].node);
        is_same = m && m->is_voter == d->member[i].is_voter;
    }
    if (!is_same)
        return "the next range has other members";
    const char *why = check_all_keep_up(s, d);
    why = why ? why : check_all_keep_up(s, right);
    c->has_command[right - s->view->range] = why == NULL;
    return why;
}

static const char *check_action(struct check *c, const struct range_descriptor *d,
                                const struct balance_command *command)
{
    const struct balance_step *step = &command->action;
    if (step->action == BALANCE_DO_TRANSFER)
        return c->duties & BALANCE_DUTY_LEADERS ? check_transfer(&c->analysis, d, &step->node[0])
                                                : "the balancer lacks BILROST_BALANCES_LEADERS";
    if (step->action == BALANCE_DO_CONFIG)
        return c->duties & BALANCE_DUTY_REPLICAS ? check_config(&c->analysis, d, step)
                                                 : "the balancer lacks BILROST_BALANCES_REPLICAS";
    if (!(c->duties & BALANCE_DUTY_BOUNDS))
        return "the balancer lacks BILROST_BALANCES_BOUNDS";
    return step->action == BALANCE_DO_SPLIT ? check_split(c, d, buf_str(&command->key))
                                            : check_merge(c, d);
}

static const char *check_command(struct check *c, const struct balance_command *command)
{
    const struct balance_view *v = c->analysis.view;
    size_t at = 0;
    while (at < v->range_count && !range_id_eq(v->range[at].id, command->action.id))
        at++;
    if (at == v->range_count)
        return "the store has no such range, or the range has no leader";
    const struct range_descriptor *d = &v->range[at];
    if (range_version_pack(command->action.version) != range_version_pack(d->version))
        return "it does not name the current version of the range";
    if (c->has_command[at])
        return "an earlier command of the answer changes the range";
    const char *why = balance_custom_why_busy(&c->analysis, d);
    why = why ? why : check_action(c, d, command);
    c->has_command[at] = why == NULL;
    return why;
}

void balance_answer_check(struct balance_answer *a, const struct balance_view *v, unsigned duties)
{
    struct check c = {.analysis = {.view = v, .node_count = v->node_count},
                      .duties = duties,
                      .has_command = mem_new(v->range_count + 1),
                      .range_count = v->range_count};
    for (size_t i = 0; i < v->range_count; i++)
        for (unsigned k = 0; k < v->range[i].member_count; k++) {
            const struct range_member *m = &v->range[i].member[k];
            c.analysis.catching_up += !m->is_current && balance_is_live(&c.analysis, &m->node);
        }
    for (size_t i = 0; i < a->count; i++) {
        struct balance_command *command = &a->command[i];
        if (!command->is_malformed)
            str_copy(command->rejected, sizeof command->rejected,
                     str_of(check_command(&c, command)));
    }
    mem_free(c.has_command);
}
