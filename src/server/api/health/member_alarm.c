/* The alarms about members that do not answer, or that gossip misses.
 * SPDX-License-Identifier: Apache-2.0 */
#include "api/health/status_priv.h"
#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/forgotten.h"
#include "cluster/roster.h"
#include "net/loop.h"

#define RESTART_USEC_MAX (300 * USEC_SEC) /* a host that restarts is back by then */

bool api_status_is_isolated(const struct api_status *s)
{
    const struct cluster_view *v = api_status_view(s);
    return v && (s->lacks_most_answers || cluster_is_isolated(v) || cluster_is_minority(v));
}

void api_silent_node_alarm(struct api_status *s, const struct uuid *node)
{
    const struct cluster_view *v = api_status_view(s);
    const struct cluster_member *m = v ? cluster_member_find(v, node) : NULL;
    if (api_status_is_isolated(s) ||
        (m && m->state == CLUSTER_ST_DEAD)) /* reported in more detail */
        return;

    enum alarm_kind kind = ALARM_NODE_SILENT;
    if (v && cluster_is_revoked(v, node))
        kind = ALARM_NODE_REVOKED;
    else if (cluster_member_has_flag(v, node, CLUSTER_FLAG_UNRESPONSIVE))
        kind = ALARM_SICK_SILENT;
    s->has_silent_node |= kind == ALARM_NODE_SILENT;
    if (kind != ALARM_NODE_REVOKED)
        api_range_alarms_blame(&s->range_alarms, node);

    char id[UUID_TEXT];
    uuid_format(node, id);
    (void)alarm_raise(&s->alarms, kind, &(struct alarm_values){.node = str_of(id)});
}

/* A node that was stopped and has not been removed.  Its host may just be restarting.  The alarm of its
 * ranges becomes an effect of this one: the packages of older releases wait for its end. */
static void left_alarm(struct api_status *s, const struct cluster_member *m, struct alarm_values v)
{
    const struct api_conf *c = &s->request->api->conf;

    /* later, other nodes have its replicas, if there are enough of them */
    usec_t stopped_usec = usec_until(m->since, net_loop_now(c->loop));
    bool is_missed = stopped_usec >= RESTART_USEC_MAX && s->under_replicated > 0;
    v.count = stopped_usec / USEC_SEC;
    (void)alarm_raise(&s->alarms, is_missed ? ALARM_NODE_STAYS_STOPPED : ALARM_NODE_STOPPED, &v);
}

/* Adds an alarm for a member that is suspected, dead, stopped or partly unreachable.  Nobody waits
 * for one that an operator has removed, whether it was stopped or has crashed. */
static void member_alarm(struct api_status *s, const struct cluster_member *m)
{
    char id[UUID_TEXT];
    uuid_format(&m->uuid, id);
    struct alarm_values v = {.node = str_of(id), .name = str_of(m->host)};
    if (api_range_alarms_is_blamed(&s->range_alarms, &m->uuid)) /* it did not answer */
        return;
    if (api_node_is_gone(api_status_view(s), m))
        return;

    if (m->state == CLUSTER_ST_LEFT) {
        left_alarm(s, m, v);
    } else if (m->state != CLUSTER_ST_ALIVE) {
        struct buf why = {0};
        cluster_member_state_format(api_status_view(s), m, &why);
        v.detail = buf_str(&why);
        (void)alarm_raise(&s->alarms,
                          m->state == CLUSTER_ST_DEAD ? ALARM_NODE_DEAD : ALARM_NODE_SUSPECTED, &v);
        api_range_alarms_blame(&s->range_alarms, &m->uuid);
        buf_deinit(&why);
    } else if (m->flags & CLUSTER_FLAG_SICK) { /* its facts have raised the alarm */
        api_range_alarms_blame(&s->range_alarms, &m->uuid);
    } else if (m->flags & CLUSTER_FLAG_INDIRECT) {
        (void)alarm_raise(&s->alarms, ALARM_NODE_INDIRECT, &v);
    }
}

/* Replaces the alarms about all members, because they say little while this node is cut off. */
static void isolated_alarm(struct api_status *s)
{
    const struct cluster_view *v = api_status_view(s);
    const struct cluster_member *m;
    struct alarm_values values = {.total = cluster_live_count(v) - 1};
    for (size_t i = 0; (m = cluster_roster_at(v, i)) != NULL; i++)
        values.total += m->state == CLUSTER_ST_DEAD;
    if (s->answer_count > 0)
        values.count = s->answer_count - 1;
    (void)alarm_raise(&s->alarms, ALARM_ISOLATED, &values);
}

/* Another node was rejected: its configuration is wrong, or it does not belong here. */
static void rejected_node_alarm(struct api_status *s)
{
    struct buf why = {0};
    if (!cluster_is_joined(api_status_view(s)))
        return; /* this node is the wrong one */

    cluster_rejected_sender_format(api_status_view(s), &why);
    if (why.n)
        (void)alarm_raise(&s->alarms, ALARM_NODE_REJECTED,
                          &(struct alarm_values){.detail = buf_str(&why)});
    buf_deinit(&why);
}

static void forgotten_node_alarm(struct api_status *s)
{
    struct uuid node;
    struct buf address = {0};
    if (cluster_forgotten_sender(api_status_view(s), &node, &address)) {
        char id[UUID_TEXT];
        uuid_format(&node, id);
        (void)alarm_raise(&s->alarms, ALARM_FORGOTTEN_NODE_RUNS,
                          &(struct alarm_values){.node = str_of(id), .name = buf_str(&address)});
    }
    buf_deinit(&address);
}

bool api_status_is_forgotten(const struct api_status *s)
{
    const struct cluster_view *v = api_status_view(s);
    return v && cluster_is_forgotten(v, cluster_self(v));
}

void api_member_alarms(struct api_status *s)
{
    const struct cluster_view *v = api_status_view(s);
    if (!v || api_status_is_forgotten(s))
        return;

    /* A node that is cut off probes slowly. It takes the second member for dead up to 15 s after
     * the first, and must not suggest forgetting that one meanwhile. */
    s->lacks_most_answers = s->has_silent_node && cluster_is_minority_of(v, s->answer_count);
    const struct cluster_member **all = api_members_sorted(v);
    if (api_status_is_isolated(s))
        isolated_alarm(s);
    else
        for (size_t i = 0; all[i]; i++)
            member_alarm(s, all[i]);
    mem_free(all);
    rejected_node_alarm(s);
    forgotten_node_alarm(s);
}
