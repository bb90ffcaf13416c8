/* Alarms about ranges.  SPDX-License-Identifier: Apache-2.0
 *
 * A node may have hundreds of ranges.  Those that only miss it raise no alarm beside its own, and those
 * with the same problem share one. */
#include <stdio.h>

#include "api/cluster/cluster_priv.h"
#include "api/health/health_priv.h"
#include "base/mem.h"
#include "kv/kv.h"

#define ALARMS_MAX 20u

struct api_unhealthy_range {
    struct kv_range_status status; /* without its strings */
    struct buf reason;
    unsigned voters, live_voters;
    bool is_told;
};

void api_range_alarms_add(struct api_range_alarms *a, const struct kv_range_status *unhealthy)
{
    a->range = mem_grow(a->range, &a->cap, a->count + 1, sizeof *a->range);
    struct api_unhealthy_range *r = &a->range[a->count++];
    *r = (struct api_unhealthy_range){.status = *unhealthy};
    buf_put_str(&r->reason, unhealthy->reason);
    for (unsigned i = 0; i < unhealthy->member_count; i++) {
        r->voters += unhealthy->member[i].is_voter;
        r->live_voters += unhealthy->member[i].is_voter && unhealthy->member[i].is_live;
    }
}

void api_range_alarms_blame(struct api_range_alarms *a, const struct uuid *node)
{
    a->blamed = mem_grow(a->blamed, &a->blamed_cap, a->blamed_count + 1, sizeof *a->blamed);
    a->blamed[a->blamed_count++] = *node;
}

bool api_range_alarms_is_blamed(const struct api_range_alarms *a, const struct uuid *node)
{
    for (size_t i = 0; i < a->blamed_count; i++)
        if (uuid_eq(&a->blamed[i], node))
            return true;
    return false;
}

static bool is_explained(const struct api_range_alarms *a, const struct kv_range_status *r)
{
    for (unsigned i = 0; r->awaits_members && i < r->member_count; i++)
        if (api_range_alarms_is_blamed(a, &r->member[i].node))
            return true;
    return false;
}

static bool lacks_quorum(const struct api_unhealthy_range *r)
{
    return r->voters > 0 && r->live_voters * 2 <= r->voters;
}

static const char *remedy_of(const struct api_unhealthy_range *r)
{
    if (lacks_quorum(r))
        return "start the nodes that hold it; only if they are permanently lost: bilrostctl store "
               "recover";
    if (r->live_voters < r->voters)
        return "start the node again, or add another one: the cluster then repairs the range "
               "automatically";
    if (str_has_prefix(buf_str(&r->reason), STR("a restore")))
        return "if it was interrupted, repeat it: until then, persistent sessions and retained "
               "messages wait";
    return "wait a minute; if it stays, look at the journal of its leader";
}

/* Also covers the later ranges with the same reason. */
static void put_alarm(struct api_range_alarms *a, struct api_unhealthy_range *r,
                      struct api_alarms *out)
{
    char what[640], id[API_RANGE_TEXT], others[64] = "";
    size_t count = 1;
    for (struct api_unhealthy_range *o = r + 1; o < a->range + a->count; o++)
        if (!o->is_told && str_eq(buf_str(&o->reason), buf_str(&r->reason))) {
            o->is_told = true;
            count++;
        }
    if (count > 1)
        snprintf(others, sizeof others, "; %zu ranges have this problem", count);
    api_range_format(&r->status.id, id);
    snprintf(what, sizeof what, "range %s %s: %.*s%s", r->status.store, id,
             STR_ARG(buf_str(&r->reason)), others);
    api_alarm_add(out, lacks_quorum(r) ? "critical" : "warning", what, remedy_of(r));
}

void api_range_alarms_put(struct api_range_alarms *a, struct api_alarms *out)
{
    for (size_t i = 0; i < a->count; i++)
        a->range[i].is_told = is_explained(a, &a->range[i].status);
    for (size_t i = 0, count = 0; i < a->count && count < ALARMS_MAX; i++)
        if (!a->range[i].is_told) {
            put_alarm(a, &a->range[i], out);
            count++;
        }
}

void api_range_alarms_deinit(struct api_range_alarms *a)
{
    for (size_t i = 0; i < a->count; i++)
        buf_deinit(&a->range[i].reason);
    mem_free(a->range);
    mem_free(a->blamed);
}
