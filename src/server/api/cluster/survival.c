/* Which further failures the cluster survives.  SPDX-License-Identifier: Apache-2.0
 *
 * A voter counts if its node is live and not sick, and it keeps up with its leader.  During a change
 * of members, the old and the new voters each need a majority (Raft thesis 4.3).  Voters with broken
 * links may not reach each other, so together they count as one. */
#include "api/cluster/survival_priv.h"

#include "base/mem.h"

#define NO_ZONE SIZE_MAX
#define ZONES_SAFE 3u /* with fewer zones, one of them has a majority of the voters of a range */

static unsigned smaller(unsigned a, unsigned b)
{
    return a < b ? a : b;
}

/* ---- nodes ---- */

static size_t zone_ensure(struct api_survival *s, struct str name)
{
    size_t at = 0;
    while (at < s->zone_count && str_cmp(str_of(s->zone[at].name), name) < 0)
        at++;
    if (at < s->zone_count && str_eq(str_of(s->zone[at].name), name))
        return at;
    s->zone = mem_grow(s->zone, &s->zone_cap, s->zone_count + 1, sizeof *s->zone);
    memmove(s->zone + at + 1, s->zone + at, (s->zone_count++ - at) * sizeof *s->zone);
    s->zone[at] = (struct api_survival_zone){0};
    (void)str_copy(s->zone[at].name, sizeof s->zone[at].name, name);
    for (size_t i = 0; i < s->node_count; i++)
        s->node[i].zone += s->node[i].zone >= at;
    return at;
}

void api_survival_node_add(struct api_survival *s, const struct uuid *id, struct str zone,
                           bool is_live)
{
    size_t z = zone_ensure(s, zone);
    s->zone[z].node_count++;
    s->zone[z].live_count += is_live;
    s->live_count += is_live;
    s->node = mem_grow(s->node, &s->node_cap, s->node_count + 1, sizeof *s->node);
    s->node[s->node_count++] = (struct api_survival_node){*id, z};
}

static size_t zone_of(const struct api_survival *s, const struct uuid *id)
{
    for (size_t i = 0; i < s->node_count; i++)
        if (uuid_eq(&s->node[i].id, id))
            return s->node[i].zone;
    return NO_ZONE;
}

/* ---- ranges ---- */

/* The old or the new voters of a range. */
struct voters {
    unsigned count, working_count;
    size_t zone[KV_MEMBER_MAX]; /* of the working ones */
};

static void voters_get(const struct api_survival *s, const struct kv_range_status *r, bool is_next,
                       struct voters *out)
{
    out->count = out->working_count = 0;
    bool has_apart = false;
    for (const struct kv_member *m = r->member; m < r->member + r->member_count; m++) {
        if (!(is_next ? m->is_next_voter : m->is_voter))
            continue;
        out->count++;
        if (!m->is_live || m->is_sick || m->is_new || m->is_behind || (m->is_apart && has_apart))
            continue;
        has_apart |= m->is_apart;
        out->zone[out->working_count++] = zone_of(s, &m->node);
    }
}

static unsigned spare_count(const struct voters *v)
{
    unsigned quorum = v->count / 2 + 1;
    return v->working_count > quorum ? v->working_count - quorum : 0;
}

static bool has_quorum_without(const struct voters *v, size_t zone)
{
    unsigned left = 0;
    for (unsigned i = 0; i < v->working_count; i++)
        left += v->zone[i] != zone;
    return left > v->count / 2;
}

static void store_end(struct api_survival *s)
{
    s->has_unknown_range |= s->store && !s->is_store_covered;
}

/* Ranges can overlap, while the descriptor of one is outdated. */
static void keys_cover(struct api_survival *s, const struct kv_range_status *r)
{
    if (!s->store || strcmp(s->store, r->store) != 0) {
        store_end(s);
        s->store = r->store;
        s->store_count++;
        s->covered_until.n = 0;
        s->is_store_covered = false;
    }
    if (s->is_store_covered)
        return;
    s->has_unknown_range |= str_cmp(r->start, buf_str(&s->covered_until)) > 0;
    s->is_store_covered = r->is_open;
    if (str_cmp(r->end, buf_str(&s->covered_until)) > 0) {
        s->covered_until.n = 0;
        buf_put_str(&s->covered_until, r->end);
    }
}

void api_survival_range_add(struct api_survival *s, const struct kv_range_status *r)
{
    struct voters old, next;
    voters_get(s, r, /*is_next=*/false, &old);
    voters_get(s, r, /*is_next=*/true, &next);
    unsigned spare = smaller(spare_count(&old), spare_count(&next));
    unsigned wanted = r->voters_configured / 2;
    bool is_first = s->range_count++ == 0;
    s->node_failures = is_first ? spare : smaller(s->node_failures, spare);
    s->wanted_node_failures = is_first ? wanted : smaller(s->wanted_node_failures, wanted);
    if (r->voters_configured > s->voter_count_max)
        s->voter_count_max = r->voters_configured;
    for (size_t i = 0; i < r->member_count; i++)
        s->has_apart_voter |=
            r->member[i].is_voter && r->member[i].is_live && r->member[i].is_apart;
    s->has_missing_voter |= old.working_count < old.count || next.working_count < next.count;
    for (size_t z = 0; z < s->zone_count; z++)
        s->zone[z].stopped_range_count +=
            !has_quorum_without(&old, z) || !has_quorum_without(&next, z);
    keys_cover(s, r);
}

void api_survival_end(struct api_survival *s, unsigned store_count)
{
    store_end(s);
    s->has_unknown_range |= s->store_count < store_count;
    /* A range vanishes from gossip with its last replica.  While all nodes run, an unknown range is
     * a new one, whose descriptor is on its way. */
    s->has_unknown_range &= s->live_count < s->node_count || s->range_count == 0;
    if (s->has_unknown_range)
        s->node_failures = 0;
}

void api_survival_deinit(struct api_survival *s)
{
    mem_free(s->zone);
    mem_free(s->node);
    buf_deinit(&s->covered_until);
}

/* ---- results ---- */

bool api_survival_has_zones(const struct api_survival *s)
{
    return s->zone_count > 0 && s->zone[s->zone_count - 1].name[0];
}

/* The zone whose loss stops the most ranges; of those, the one with the most live nodes. */
static const struct api_survival_zone *worst_zone(const struct api_survival *s)
{
    const struct api_survival_zone *worst = s->zone;
    for (const struct api_survival_zone *z = s->zone; z < s->zone + s->zone_count; z++)
        if (z->stopped_range_count > worst->stopped_range_count ||
            (z->stopped_range_count == worst->stopped_range_count &&
             z->live_count > worst->live_count))
            worst = z;
    return worst;
}

bool api_survival_is_zone_safe(const struct api_survival *s)
{
    return api_survival_has_zones(s) && !s->has_unknown_range &&
           worst_zone(s)->stopped_range_count == 0;
}

void api_survival_nodes_format(const struct api_survival *s, struct buf *out)
{
    unsigned wanted = s->wanted_node_failures, needed = 2 * wanted + 1;
    if (s->node_failures == 0)
        buf_printf(out, "survives no %snode failure", s->has_missing_voter ? "further " : "");
    else
        buf_printf(out, "survives %u %snode failure%s", s->node_failures,
                   s->has_missing_voter ? "further " : "", s->node_failures == 1 ? "" : "s");
    if (s->has_unknown_range)
        buf_put_str(out, STR(": some ranges are on no live node"));
    else if (s->node_failures == wanted)
        buf_put_str(out, STR(", as wanted"));
    else if (s->node_failures < wanted && s->has_missing_voter && s->has_apart_voter)
        buf_printf(out, ", %u wanted: links between voters are broken", wanted);
    else if (s->node_failures < wanted && s->has_missing_voter)
        buf_printf(out, ", %u wanted: voters are down or behind", wanted);
    else if (s->node_failures < wanted && s->live_count < needed)
        buf_printf(out, ", %u wanted: that needs %u nodes", wanted, needed);
    else
        buf_printf(out, ", %u wanted: ReplicaCntBalancer has yet to %s voters", wanted,
                   s->node_failures < wanted ? "add" : "remove");
}

/* The number of voters that the live nodes can take without a majority in one zone. */
static unsigned safe_voter_count(const struct api_survival *s, unsigned voter_count)
{
    unsigned count = 0;
    for (size_t z = 0; z < s->zone_count; z++)
        count += smaller(s->zone[z].live_count, voter_count / 2);
    return count;
}

static void zone_reason_format(const struct api_survival *s, struct buf *out)
{
    unsigned voters = smaller(s->voter_count_max, (s->live_count - 1) | 1); /* odd */
    if (s->zone_count < ZONES_SAFE)
        buf_printf(out, "that needs %u zones, and the nodes are in %zu", ZONES_SAFE, s->zone_count);
    else if (s->has_missing_voter)
        buf_put_str(out, STR("voters in other zones are down or behind"));
    else if (s->wanted_node_failures == 0)
        buf_put_str(out, STR("a store has the rule of one voter"));
    else if (safe_voter_count(s, voters) < voters)
        buf_printf(out, "the other zones have too few live nodes for a majority of %u voters",
                   voters);
    else
        buf_put_str(out, STR("ReplicaCntBalancer has yet to move voters"));
}

void api_survival_zones_format(const struct api_survival *s, struct buf *out)
{
    if (!api_survival_has_zones(s)) {
        buf_put_str(out, STR("has no zones"));
    } else if (api_survival_is_zone_safe(s)) {
        buf_printf(out, "survives the loss of any one of its %zu zones", s->zone_count);
    } else if (s->has_unknown_range) {
        buf_put_str(out, STR("does not survive the loss of a zone"));
    } else {
        const char *name = worst_zone(s)->name;
        buf_printf(out, "does not survive the loss of %s%s: ",
                   name[0] ? "zone " : "the nodes without a zone", name);
        zone_reason_format(s, out);
    }
}
