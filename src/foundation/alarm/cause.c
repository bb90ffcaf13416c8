/* Finds the alarms that only follow from another one.  SPDX-License-Identifier: Apache-2.0
 *
 * A target that is down also makes its connector late, and a lost quorum makes connections,
 * subscriptions and publishes fail.  The remedies of such effects would mislead.  So an effect is
 * shown below its cause, and is no alarm of its own. */
#include "alarm/cause.h"

#define QUIET_SECONDS 5u
#define AFTERMATH_USEC (30 * USEC_SEC) /* the requests that waited for a cause end within it */
#define CONNECTOR_QUEUE_PREFIX "$queue/connector."

enum scope { ANYWHERE, SAME_NODE, SAME_NAME, ITS_QUEUE };

/* The name of an alarm about clients is its commonest reason. */
#define FOR_REASON(reason) ALARM_KIND_COUNT, ALARM_REASON_##reason, ANYWHERE
#define FOR_KIND(kind, scope) ALARM_##kind, ALARM_REASON_COUNT, scope
/* clang-format off */
#define STOPS_STORES(cause)                                                                        \
    {ALARM_##cause, FOR_REASON(PUBLISH_UNAVAILABLE)},                                              \
    {ALARM_##cause, FOR_REASON(SUBSCRIBE_UNAVAILABLE)},                                            \
    {ALARM_##cause, FOR_REASON(CONNECT_UNAVAILABLE)}
#define STOPS_CONNECTOR(cause)                                                                     \
    {ALARM_##cause, FOR_KIND(CONNECTOR_LATE, SAME_NAME)},                                          \
    {ALARM_##cause, FOR_KIND(QUEUE_FILLING, ITS_QUEUE)},                                           \
    {ALARM_##cause, FOR_KIND(QUEUE_FULL, ITS_QUEUE)}
/* clang-format on */

/* Of several possible causes, the first one in this table counts. */
static const struct link {
    enum alarm_kind cause, effect;
    enum alarm_reason reason;
    enum scope scope;
} links[] = {
    STOPS_CONNECTOR(CONNECTOR_WITHOUT_SERVICE),
    STOPS_CONNECTOR(CONNECTOR_INACTIVE),
    STOPS_CONNECTOR(CONNECTOR_CANNOT_START),
    STOPS_CONNECTOR(CONNECTOR_PAUSED),
    STOPS_CONNECTOR(CONNECTOR_TARGET_DOWN),

    STOPS_STORES(ISOLATED),
    STOPS_STORES(RANGE_WITHOUT_QUORUM),
    STOPS_STORES(STORES_NOT_FOUNDED),
    STOPS_STORES(NODE_NOT_JOINED),
    STOPS_STORES(NODE_ISOLATED),
    STOPS_STORES(NODE_FORGOTTEN),
    STOPS_STORES(DISK_HANGS),
    STOPS_STORES(DISK_FULL),
    STOPS_STORES(RANGE_RESTORING),
    STOPS_STORES(SICK_DISK),
    STOPS_STORES(SICK_NETWORK),
    STOPS_STORES(SICK_LOOP),
    STOPS_STORES(SICK_PROCESS),
    STOPS_STORES(SICK_SILENT),
    STOPS_STORES(NODE_SILENT),
    STOPS_STORES(DAMAGE_WITHOUT_REPLICA),
    STOPS_STORES(DAMAGED_FILES),
    STOPS_STORES(LOGIN_SERVICE_FAILS), /* it also decides about access */
    {ALARM_PUBLISHES_FAIL, FOR_REASON(SUBSCRIBE_UNAVAILABLE)},
    {ALARM_PUBLISHES_FAIL, FOR_REASON(CONNECT_UNAVAILABLE)},
    {ALARM_SUBSCRIPTIONS_FAIL, FOR_REASON(CONNECT_UNAVAILABLE)},

    {ALARM_LOGIN_SERVICE_FAILS, FOR_REASON(LOGIN_UNDECIDED)},
    {ALARM_TOKEN_KEYS_UNREAD, FOR_REASON(LOGIN_UNDECIDED)},
    {ALARM_ISOLATED, FOR_REASON(LOGIN_UNDECIDED)},
    {ALARM_RANGE_WITHOUT_QUORUM, FOR_REASON(LOGIN_UNDECIDED)},
    {ALARM_ACCOUNTS_OUTDATED, FOR_REASON(LOGIN_UNDECIDED)},
    {ALARM_CERTIFICATE_EXPIRED, FOR_REASON(CONNECT_CERTIFICATE)},
    {ALARM_MEMORY_QUEUED, FOR_REASON(CONNECT_MEMORY)},
    {ALARM_TENANT_MEMORY_SHORT, FOR_REASON(CONNECT_MEMORY)},
    {ALARM_QUEUE_FULL, FOR_REASON(PUBLISH_WITHOUT_ROOM)},
    {ALARM_DISK_BUDGET_USED, FOR_REASON(PUBLISH_WITHOUT_ROOM)},
    {ALARM_TENANT_DISK_SHORT, FOR_REASON(PUBLISH_WITHOUT_ROOM)},
    {ALARM_STORED_STATE_REFUSED, FOR_REASON(CONNECT_LIMIT)},
    {ALARM_STORED_STATE_REFUSED, FOR_REASON(SUBSCRIBE_LIMIT)},
    {ALARM_STORED_STATE_REFUSED, FOR_REASON(PUBLISH_RETAINED_LIMIT)},
    {ALARM_STORED_STATE_REFUSED, FOR_REASON(DISCARD_RETAINED_LIMIT)},
    {ALARM_DISK_FULL, FOR_REASON(PUBLISH_WITHOUT_ROOM)},
    {ALARM_DISK_AT_RESERVE, FOR_REASON(PUBLISH_WITHOUT_ROOM)},
    {ALARM_DISK_AT_RESERVE, FOR_REASON(PUBLISH_RETAINED_LIMIT)},
    {ALARM_DISK_AT_RESERVE, FOR_REASON(DISCARD_RETAINED_LIMIT)},

    {ALARM_NODE_STOPPED, FOR_KIND(RANGE_VOTER_DOWN, SAME_NODE)},
    {ALARM_NODE_STAYS_STOPPED, FOR_KIND(RANGE_VOTER_DOWN, SAME_NODE)},
    {ALARM_ARBITER_BEHIND, FOR_KIND(RANGE_UNHEALTHY, SAME_NODE)},
    {ALARM_DISK_FULL, FOR_KIND(DISK_LOW, SAME_NODE)},
    {ALARM_DISK_AT_RESERVE, FOR_KIND(DISK_LOW, SAME_NODE)},
    {ALARM_DISK_HANGS, FOR_KIND(SATURATED, ANYWHERE)},
    {ALARM_CONNECTOR_PAUSED, FOR_KIND(CONNECTOR_YIELDED, SAME_NAME)},
    {ALARM_CONNECTOR_TARGET_DOWN, FOR_KIND(CONNECTOR_YIELDED, SAME_NAME)},
};

static bool is_effect(const struct link *link, const struct alarm *a)
{
    if (link->reason == ALARM_REASON_COUNT)
        return a->kind == link->effect;

    const struct alarm_reason_info *reason = alarm_reason_info(link->reason);
    return a->kind == reason->alarm && str_eq(a->name, str_of(reason->id));
}

/* The name of the queue is followed by its tenant. */
static bool is_queue_of_connector(struct str queue, struct str connector)
{
    struct str prefix = STR(CONNECTOR_QUEUE_PREFIX), name;
    if (!str_has_prefix(queue, prefix))
        return false;

    struct str rest = str_view(queue.p + prefix.n, queue.n - prefix.n);
    return str_next(&rest, ' ', &name) && str_eq(name, connector);
}

static bool is_cause(const struct link *link, const struct alarm *a, const struct alarm *effect)
{
    if (a->kind != link->cause)
        return false;
    if (link->scope == SAME_NODE)
        return str_eq(a->node, effect->node);
    if (link->scope == SAME_NAME)
        return str_eq(a->name, effect->name);
    if (link->scope == ITS_QUEUE)
        return is_queue_of_connector(effect->name, a->name);
    return true;
}

static void attach_to_cause(struct alarm_list *list, const struct link *link, struct alarm *effect)
{
    for (size_t i = 0; i < list->count; i++) {
        struct alarm *cause = list->alarm[i];
        if (!is_cause(link, cause, effect))
            continue;

        if (cause->cause) /* such as the full queue of a connector whose target is down */
            cause = cause->cause;
        effect->cause = cause;
        cause->is_critical |= effect->is_critical;
        cause->forbids_stop |= effect->forbids_stop;
        return;
    }
}

/* The table names a kind as an effect before it names it as a cause, so no chains arise. */
void alarm_causes_find(struct alarm_list *list)
{
    for (const struct link *link = links; link < links + countof(links); link++)
        for (size_t i = 0; i < list->count; i++)
            if (!list->alarm[i]->cause && is_effect(link, list->alarm[i]))
                attach_to_cause(list, link, list->alarm[i]);
}

/* ---- failing clients ---- */

static bool has_cause(const struct alarm_list *list, enum alarm_reason reason)
{
    for (const struct link *link = links; link < links + countof(links); link++)
        for (size_t i = 0; i < list->count && link->reason == reason; i++)
            if (list->alarm[i]->kind == link->cause)
                return true;
    return false;
}

/* An alarm about clients outlasts their failures.  When the quorum is back, it must not turn from
 * an effect into a new alarm that sends the operator to the disks. */
static bool has_ended_with_cause(const struct alarm_failures *f, usec_t explained_at, usec_t now)
{
    usec_t last_at = usec_until(f->quiet_seconds * USEC_SEC, now);
    return explained_at != 0 && f->quiet_seconds >= QUIET_SECONDS &&
           last_at <= explained_at + AFTERMATH_USEC;
}

/* The reasons without a cause get an alarm of their own.  Otherwise a full queue would hide that
 * the access rules deny another publisher. */
void alarm_causes_add_failing(struct alarm_list *list,
                              const struct alarm_failures sum[ALARM_REASON_COUNT],
                              struct alarm_explained *explained, usec_t now)
{
    for (enum alarm_kind kind = 0; kind < ALARM_KIND_COUNT; kind++) {
        struct alarm_failures effects[ALARM_REASON_COUNT] = {0}, others[ALARM_REASON_COUNT] = {0};
        for (enum alarm_reason r = 0; r < ALARM_REASON_COUNT; r++) {
            if (sum[r].count == 0 || alarm_reason_info(r)->alarm != kind)
                continue;

            if (has_cause(list, r)) {
                effects[r] = sum[r];
                explained->at[r] = now;
            } else if (!has_ended_with_cause(&sum[r], explained->at[r], now)) {
                others[r] = sum[r];
            }
        }
        alarm_failing_raise(effects, kind, list);
        alarm_failing_raise(others, kind, list);
    }
}
