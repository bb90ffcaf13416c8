/* The alarms that follow from the facts of a node.  SPDX-License-Identifier: Apache-2.0
 *
 * A node raises most alarms about itself.  Those here need a comparison with other nodes, or only
 * the numbers in its facts. */
#include <stdio.h>

#include "alarm/json.h"
#include "api/health/status_priv.h"
#include "base/hex.h"
#include "cluster/admin_state.h"
#include "net/clock.h"

#define GET(j, key) codec_json_get(j, key)
#define DISK_LOW_PERCENT 10u
#define MEMORY_HIGH_PERCENT 90u
#define ARBITER_DISK_PERCENT 75u
#define CLOCK_SKEW_MS_MAX 2000u /* only people and certificates depend on these clocks */

static uint64_t number_of(const struct codec_json *facts, const char *key)
{
    return codec_json_u64(GET(facts, key));
}

static void raise_in_mib(struct api_status *s, enum alarm_kind kind, struct str id, uint64_t bytes,
                         uint64_t total_bytes)
{
    struct alarm_values v = {.node = id, .count = bytes >> 20, .total = total_bytes >> 20};
    (void)alarm_raise(&s->alarms, kind, &v);
}

static void room_alarms(struct api_status *s, const struct codec_json *facts, struct str id)
{
    uint64_t free_bytes = number_of(facts, "diskFreeBytes"), size = number_of(facts, "diskBytes");
    if (size && free_bytes < size / 100 * DISK_LOW_PERCENT)
        raise_in_mib(s, ALARM_DISK_LOW, id, free_bytes, size);

    uint64_t used = number_of(facts, "memoryBytes"), limit = number_of(facts, "memoryLimitBytes");
    if (limit && used > limit / 100 * MEMORY_HIGH_PERCENT)
        raise_in_mib(s, ALARM_MEMORY_AT_LIMIT, id, used, limit);

    api_memory_user_alarms(&s->alarms, facts, id);
}

/* The disk of an arbiter does not limit the queues, so they can outgrow it. */
static void arbiter_disk_alarm(struct api_status *s, const struct codec_json *facts, struct str id)
{
    uint64_t used = number_of(facts, "queueDiskBytes"), max = number_of(facts, "queueDiskMaxBytes");
    if (max == 0 || used < max / 100 * ARBITER_DISK_PERCENT)
        return;

    char detail[128];
    snprintf(detail, sizeof detail, "the queues take %llu MiB, and its disk budget has %llu MiB",
             (unsigned long long)(used >> 20), (unsigned long long)(max >> 20));
    (void)alarm_raise(
        &s->alarms, ALARM_ARBITER_TOO_SMALL,
        &(struct alarm_values){.node = id, .name = STR("disk"), .detail = str_of(detail)});
}

/* Warns once if nodes differ in durability.  A quorum may contain any node, so acknowledgements
 * have the durability of the weakest one. */
static void durability_alarm(struct api_status *s, const struct codec_json *facts, struct str id)
{
    struct str durability = codec_json_text(GET(facts, "durability"));
    if (!durability.n || durability.n >= API_DURABILITY_MAX)
        return;
    if (!s->first.durability[0]) {
        (void)str_copy(s->first.durability, sizeof s->first.durability, durability);
        (void)str_copy(s->first.node, sizeof s->first.node, id);
    }
    if (s->first.is_reported || str_eq(durability, str_of(s->first.durability)))
        return;

    char detail[128];
    snprintf(detail, sizeof detail, "%.*s, node %s gives %s", STR_ARG(durability), s->first.node,
             s->first.durability);
    (void)alarm_raise(&s->alarms, ALARM_DURABILITY_DIFFERS,
                      &(struct alarm_values){.node = id, .detail = str_of(detail)});
    s->first.is_reported = true;
}

/* Warns if the password file or the ACL files of a node differ from those of this node. */
static void auth_files_alarm(struct api_status *s, const struct codec_json *facts, struct str id)
{
    static const struct {
        const char *key;
        enum alarm_kind kind;
    } row[] = {
        [AUTH_USERS] = {"passwordFile", ALARM_PASSWORD_FILE_DIFFERS},
        [AUTH_RULES] = {"aclFiles", ALARM_ACL_FILES_DIFFER},
    };
    struct str hex = codec_json_text(GET(facts, "filesSalt"));
    uint64_t salt;
    if (!s->request->api)
        return;
    if (!hex.n || !hex_parse_u64(hex, &salt))
        return;

    for (unsigned i = 0; i < countof(row); i++) {
        char tag[API_FILES_TAG];
        api_files_tag(s->request->api, (enum auth_kind)i, salt, tag);
        if (s->is_file_reported[i] || str_eq(codec_json_text(GET(facts, row[i].key)), str_of(tag)))
            continue;
        s->is_file_reported[i] = true;
        (void)alarm_raise(&s->alarms, row[i].kind, &(struct alarm_values){.node = id});
    }
}

/* A node that takes no tokens reports no settings. */
static void token_settings_alarm(struct api_status *s, const struct codec_json *facts,
                                 struct str id)
{
    static const char *const key[] = {
        [AUTH_JWT_CLIENTS] = "clientTokens", [AUTH_JWT_OPERATORS] = "operatorTokens"};
    bool differs = false;
    for (enum auth_jwt_use use = 0; use < AUTH_JWT_USE_COUNT && s->request->api; use++) {
        char own[API_FILES_TAG];
        api_token_settings_tag(s->request->api, use, own);
        struct str other = codec_json_text(GET(facts, key[use]));
        differs |= own[0] && other.n > 0 && !str_eq(other, str_of(own));
    }

    if (differs)
        (void)alarm_raise(&s->alarms, ALARM_TOKEN_SETTINGS_DIFFER,
                          &(struct alarm_values){.node = id});
}

/* Warns if the node's wall clock is not between the start of the request and now, within a
 * tolerance. */
static void clock_alarm(struct api_status *s, const struct codec_json *facts, struct str id)
{
    uint64_t node_ms = number_of(facts, "timeMs");
    uint64_t from = s->started_at / USEC_MSEC, to = net_clock_wall() / USEC_MSEC;
    struct alarm_values v = {.node = id};
    if (node_ms == 0)
        return;

    if (node_ms + CLOCK_SKEW_MS_MAX < from) {
        v.count = (from - node_ms) / 1000;
        v.detail = STR("behind");
    } else if (node_ms > to + CLOCK_SKEW_MS_MAX) {
        v.count = (node_ms - to) / 1000;
        v.detail = STR("ahead of");
    }
    if (v.detail.n > 0)
        (void)alarm_raise(&s->alarms, ALARM_CLOCK_DIFFERS, &v);
}

/* Reports the progress of a drain that an operator requested. */
static void drain_alarm(struct api_status *s, const struct codec_json *facts, struct str id)
{
    const struct cluster_view *view = api_status_view(s);
    struct uuid node;
    bool is_leaving = view && uuid_parse(id, &node) &&
                      cluster_admin_state_get(view, &node) == CLUSTER_ADMIN_REMOVE;

    unsigned long long clients = number_of(facts, "clients"),
                       leaders = number_of(GET(facts, "stores"), "leaders"),
                       replicas = number_of(GET(facts, "stores"), "replicas");
    char detail[160];
    snprintf(detail, sizeof detail, "%llu clients, %llu leaderships, %llu replicas are on it",
             clients, leaders, replicas);

    struct alarm_values v = {
        .node = id, .detail = str_of(detail), .advice = STR("the node is empty: stop it")};
    if (clients + leaders + replicas > 0)
        v.advice = STR("wait until the node is empty, then stop it");
    (void)alarm_raise(&s->alarms, is_leaving ? ALARM_NODE_LEAVING : ALARM_NODE_OUT_OF_SERVICE, &v);
}

void api_node_alarms_add(struct api_status *s, const struct codec_json *facts, struct str id)
{
    alarm_json_read_list(GET(facts, "ownAlarms"), &s->of_nodes);
    bool is_out_of_service = codec_json_bool(GET(facts, "outOfService"));
    if (is_out_of_service)
        drain_alarm(s, facts, id);

    if (codec_json_bool(GET(facts, "arbiter"))) {
        arbiter_disk_alarm(s, facts, id);
    } else {
        s->server_count++;
        s->out_of_service_count += is_out_of_service;
        api_disk_node_compare(&s->fullest_node, facts, id.p);
        auth_files_alarm(s, facts, id);
    }

    room_alarms(s, facts, id);
    durability_alarm(s, facts, id);
    clock_alarm(s, facts, id);
    token_settings_alarm(s, facts, id);
    api_failing_add(&s->failing, facts);
}

/* The alarm about this node's isolation, a missing node or a lost quorum says more. */
static bool is_superseded(const struct api_status *s, const struct alarm *a)
{
    if (a->kind == ALARM_LEADERS_MISSING)
        return api_status_is_isolated(s) || s->has_silent_node || s->no_quorum > 0;
    return a->kind == ALARM_NODE_ISOLATED && api_status_is_isolated(s);
}

void api_node_alarms_end(struct api_status *s)
{
    for (size_t i = 0; i < s->of_nodes.count; i++)
        if (!is_superseded(s, s->of_nodes.alarm[i]))
            (void)alarm_list_add(&s->alarms, s->of_nodes.alarm[i]);

    /* Clients find closed ports then, so no node sees them fail. */
    if (s->out_of_service_count > 0 && s->out_of_service_count == s->server_count &&
        !s->has_silent_node && !api_status_is_isolated(s))
        (void)alarm_raise(&s->alarms, ALARM_ALL_OUT_OF_SERVICE, NULL);
}
