/* See model.h.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/base-kv/balance/model.h"

struct uuid model_node_id(size_t i)
{
    return (struct uuid){{(uint8_t)(i + 1)}};
}

bool model_is_live(const struct model *m, const struct uuid *u)
{
    return m->node[u->b[0] - 1].is_live;
}

void model_member_put(struct range_descriptor *d, struct uuid node, bool is_voter)
{
    d->member[d->member_count++] = (struct range_member){.node = node,
                                                         .replica = d->member_count + 1,
                                                         .is_voter = is_voter,
                                                         .is_learner = !is_voter,
                                                         .is_current = true};
}

void model_init(struct model *m, size_t nodes, size_t ranges)
{
    *m = (struct model){.nodes = nodes, .ranges = ranges, .rule = balance_rule_default()};
    m->rule.dead_usec = 60 * USEC_SEC;
    ck_assert(nodes <= NODES && ranges <= RANGES);
    for (size_t i = 0; i < nodes; i++)
        m->node[i] = (struct balance_node){.node = model_node_id(i), .is_live = true};
    for (size_t i = 0; i < ranges; i++) {
        m->range[i] = (struct range_descriptor){.id = {1, i},
                                                .version = {1, 1},
                                                .bounds = range_bounds_all(),
                                                .role = RANGE_ROLE_LEADER,
                                                .has_middle = true,
                                                .leader = model_node_id(0)};
        model_member_put(&m->range[i], model_node_id(0), true);
    }
}

/* Keys have one byte. */
static struct str middle_key(const struct range_bounds *b)
{
    static uint8_t keys[256];
    unsigned start = b->start.n > 0 ? (uint8_t)b->start.p[0] : 0;
    unsigned end = b->is_open ? 256 : (uint8_t)b->end.p[0];
    unsigned middle = (start + end) / 2;
    keys[middle] = (uint8_t)middle;
    return str_view(&keys[middle], 1);
}

/* Both halves get all common rows. */
static void split(struct model *m, struct range_descriptor *d, unsigned part_count)
{
    ck_assert(m->ranges < RANGES && part_count >= 2);
    d->bytes -= range_divisible_bytes(d) / 2;
    struct range_descriptor *right = &m->range[m->ranges];
    *right = *d;
    m->ranges++;
    right->id.id = range_id_mark_automatic(RANGES + m->split_count++);
    right->bounds.start = d->bounds.end = middle_key(&right->bounds);
    d->bounds.is_open = false;
    d->load = d->load * (part_count / 2) / part_count;
    right->load -= d->load;
}

static struct range_descriptor *range_of(struct model *m, struct range_id id)
{
    size_t i = 0;
    while (!range_id_eq(m->range[i].id, id))
        ck_assert(++i < m->ranges);
    return &m->range[i];
}

static unsigned nodes_of(const struct range_descriptor *d)
{
    unsigned set = 0;
    for (unsigned i = 0; i < d->member_count; i++)
        set |= 1u << d->member[i].node.b[0];
    return set;
}

static void merge(struct model *m, struct range_descriptor *left, struct range_descriptor *right)
{
    ck_assert(nodes_of(left) == nodes_of(right) && str_eq(left->bounds.end, right->bounds.start));
    left->bounds.end = right->bounds.end;
    left->bounds.is_open = right->bounds.is_open;
    left->load += right->load;
    left->bytes += right->bytes - usec_min(left->common_bytes, right->common_bytes);
    left->common_bytes = usec_max(left->common_bytes, right->common_bytes);
    *right = m->range[--m->ranges];
}

void model_apply_step(struct model *m, const struct balance_step *s)
{
    struct range_descriptor *d = range_of(m, s->id);
    ck_assert(d->version.config == s->version.config);
    d->version.config++;
    m->steps++;
    if (s->action == BALANCE_DO_TRANSFER) {
        ck_assert(model_is_live(m, &s->node[0]));
        d->leader = s->node[0];
        return;
    }
    if (s->action == BALANCE_DO_SPLIT) {
        split(m, d, s->part_count > 0 ? s->part_count : 2);
        return;
    }
    if (s->action == BALANCE_DO_MERGE) {
        merge(m, d, range_of(m, s->neighbour));
        return;
    }
    ck_assert_int_eq(s->action, BALANCE_DO_CONFIG);
    struct range_descriptor old = *d;
    unsigned live = 0, old_live = 0, old_voters = 0;
    bool has_leader = false;
    d->member_count = 0;
    for (unsigned i = 0; i < s->node_count; i++) {
        bool was = false;
        for (unsigned k = 0; k < old.member_count; k++)
            was = was || uuid_eq(&old.member[k].node, &s->node[i]);
        if (i < s->voter_count)
            ck_assert(was); /* a learner that has not caught up cannot vote */
        model_member_put(d, s->node[i], i < s->voter_count);
        live += i < s->voter_count && model_is_live(m, &s->node[i]);
        has_leader = has_leader || (i < s->voter_count && uuid_eq(&s->node[i], &old.leader));
        for (unsigned k = 0; k < i; k++)
            ck_assert(!uuid_eq(&s->node[i], &s->node[k]));
    }
    for (unsigned k = 0; k < old.member_count; k++) {
        old_voters += old.member[k].is_voter;
        old_live += old.member[k].is_voter && model_is_live(m, &old.member[k].node);
    }
    ck_assert(has_leader);
    ck_assert_uint_gt(live * 2, s->voter_count);
    ck_assert_uint_gt(old_live * 2, old_voters); /* or it could not have become leader */
}

uint64_t model_used_bytes(const struct model *m, size_t node)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < m->ranges; i++)
        if (nodes_of(&m->range[i]) & 1u << (node + 1))
            bytes += m->range[i].bytes;
    return bytes;
}

/* The next command of this node. */
unsigned model_next_steps(const struct model *m, size_t node,
                          struct balance_step out[BALANCE_STEP_MAX])
{
    struct balance_node nodes[NODES];
    for (size_t i = 0; i < m->nodes; i++) {
        nodes[i] = m->node[i];
        nodes[i].has_room_limit = m->budget[i] > 0;
        if (nodes[i].has_room_limit)
            nodes[i].room = usec_until(model_used_bytes(m, i), m->budget[i]);
    }

    struct range_descriptor range[RANGES];
    struct balance_view v = {.self = model_node_id(node),
                             .node = nodes,
                             .node_count = m->nodes,
                             .range = range,
                             .rule = m->rule};
    for (size_t i = 0; i < m->ranges; i++)
        if (uuid_eq(&m->range[i].leader, &v.self))
            range[v.led_count++] = m->range[i];
    v.range_count = v.led_count;
    for (size_t i = 0; i < m->ranges; i++)
        if (!uuid_eq(&m->range[i].leader, &v.self))
            range[v.range_count++] = m->range[i];
    return balance_next(&v, out);
}

/* Every live node acts in turn until none has a command: the fixed point. */
void model_settle(struct model *m, unsigned steps_max)
{
    m->steps = 0;
    for (;;) {
        bool is_quiet = true;
        for (size_t i = 0; i < m->nodes; i++) {
            struct balance_step s[BALANCE_STEP_MAX];
            unsigned n = m->node[i].is_live ? model_next_steps(m, i, s) : 0;
            is_quiet = is_quiet && n == 0;
            for (unsigned k = 0; k < n; k++)
                model_apply_step(m, &s[k]);
        }
        if (is_quiet)
            return;
        ck_assert_uint_le(m->steps, steps_max);
    }
}

void model_settle_at_once(struct model *m, unsigned steps_max)
{
    m->steps = 0;
    for (unsigned count = 1; count > 0;) {
        struct balance_step s[NODES * BALANCE_STEP_MAX];
        count = 0;
        for (size_t i = 0; i < m->nodes; i++)
            count += model_next_steps(m, i, s + count);

        for (unsigned k = 0; k < count; k++)
            model_apply_step(m, &s[k]);
        ck_assert_uint_le(m->steps, steps_max);
    }
}

unsigned model_voters(const struct range_descriptor *d)
{
    unsigned n = 0;
    for (unsigned i = 0; i < d->member_count; i++)
        n += d->member[i].is_voter;
    return n;
}

void model_elect(struct model *m)
{
    for (size_t i = 0; i < m->ranges; i++) {
        struct range_descriptor *d = &m->range[i];
        for (unsigned k = 0; !model_is_live(m, &d->leader) && k < d->member_count; k++)
            if (d->member[k].is_voter && model_is_live(m, &d->member[k].node))
                d->leader = d->member[k].node;
        for (unsigned k = 0; k < d->member_count; k++)
            d->member[k].is_current = model_is_live(m, &d->member[k].node);
    }
}

void model_counts(const struct model *m, unsigned votes[NODES], unsigned leads[NODES])
{
    memset(votes, 0, NODES * sizeof *votes);
    memset(leads, 0, NODES * sizeof *leads);
    for (size_t i = 0; i < m->ranges; i++) {
        const struct range_descriptor *d = &m->range[i];
        leads[d->leader.b[0] - 1]++;
        for (unsigned k = 0; k < d->member_count; k++)
            votes[d->member[k].node.b[0] - 1] += d->member[k].is_voter;
    }
}

bool model_is_usable(const struct model *m, size_t i)
{
    return m->node[i].is_live && !m->node[i].is_draining && !m->node[i].is_removed;
}

unsigned model_spread(const struct model *m, const unsigned of[NODES])
{
    unsigned least = UINT32_MAX, most = 0;
    for (size_t i = 0; i < m->nodes; i++) {
        if (!model_is_usable(m, i))
            continue;
        least = of[i] < least ? of[i] : least;
        most = of[i] > most ? of[i] : most;
    }
    return most > least ? most - least : 0;
}

void model_check_even(const struct model *m)
{
    unsigned votes[NODES], leads[NODES];
    model_counts(m, votes, leads);
    ck_assert_uint_le(model_spread(m, leads), 1);
    ck_assert_uint_le(model_spread(m, votes), 1);
}
