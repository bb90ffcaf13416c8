/* Names the tenant and the client that use the memory of a node, in its facts and in alarms.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "api/health/health_priv.h"
#include "base/escape.h"
#include "broker/broker.h"
#include "cluster/admin_state.h"
#include "broker/shortage.h"
#include "codec/json.h"
#include "stores/footprint.h"

#define GET(j, key) codec_json_get(j, key)
#define USERS_MAX 16u
#define HIGH_PERCENT 75u /* of memory_max; from here on publishers are slowed */
#define NAME_LEN_MAX 128u

/* ---- facts ---- */

static void put_user(struct buf *b, const struct broker_memory_user *user)
{
    api_put_object(b, NULL);
    api_put_text(b, "tenantId", user->tenant);
    api_put_number(b, "bytes", user->bytes);
    api_put_number(b, "maxBytes", user->bytes_max);
    if (user->client.n > 0) {
        api_put_text(b, "clientId", user->client);
        api_put_number(b, "clientBytes", user->client_bytes);
    }
    api_put_bool(b, "short", user->is_short);
    api_put_bool(b, "endedClients", user->has_ended_clients);
    buf_put_u8(b, '}');
}

/* The largest tenant comes first, and then those that deserve an alarm of their own. */
void api_put_memory_users(const struct api *api, struct buf *b)
{
    struct broker_memory_user user, largest = {0};
    for (size_t i = 0; broker_memory_user_at(api->conf.broker, i, &user); i++)
        if (i == 0 || user.bytes > largest.bytes)
            largest = user;

    api_put_array(b, "memoryUsers");
    put_user(b, &largest);
    for (size_t i = 0, count = 1;
         count < USERS_MAX && broker_memory_user_at(api->conf.broker, i, &user); i++) {
        if ((!user.is_short && !user.has_ended_clients) || str_eq(user.tenant, largest.tenant))
            continue;
        put_user(b, &user);
        count++;
    }
    buf_put_u8(b, ']');
}

/* ---- alarms ---- */

static void put_largest_client(struct buf *out, const struct codec_json *user, const char *before)
{
    struct str client = codec_json_text(GET(user, "clientId"));
    if (client.n == 0)
        return;

    buf_printf(out, "%sits largest client is ", before);
    escape_put_value(out, client, NAME_LEN_MAX);
    buf_printf(out, " with %.1f MiB", codec_json_number(GET(user, "clientBytes")) / (1 << 20));
}

/* largest: NULL for a node of 0.3.0. */
static void process_alarm(struct alarm_list *alarms, const struct codec_json *facts,
                          const struct codec_json *largest, struct str node)
{
    uint64_t used = codec_json_u64(GET(facts, "queuedBytes"));
    uint64_t max = codec_json_u64(GET(facts, "memoryMaxBytes"));
    if (max == 0 || used <= max / 100 * HIGH_PERCENT)
        return;

    struct buf detail = {0};
    if (largest) {
        buf_put_str(&detail, STR("tenant "));
        escape_put_value(&detail, codec_json_text(GET(largest, "tenantId")), NAME_LEN_MAX);
        buf_printf(&detail, " has %llu MiB",
                   (unsigned long long)codec_json_u64(GET(largest, "bytes")) >> 20);
        put_largest_client(&detail, largest, ", and ");
    }

    struct alarm_values v = {
        .node = node, .count = used >> 20, .total = max >> 20, .detail = buf_str(&detail)};
    (void)alarm_raise(alarms, ALARM_MEMORY_QUEUED, &v);
    buf_deinit(&detail);
}

static void tenant_alarms(struct alarm_list *alarms, const struct codec_json *user, struct str node)
{
    struct buf name = {0}, detail = {0};
    escape_put_value(&name, codec_json_text(GET(user, "tenantId")), NAME_LEN_MAX);
    put_largest_client(&detail, user, "");

    struct alarm_values v = {.node = node,
                             .name = buf_str(&name),
                             .count = codec_json_u64(GET(user, "bytes")) >> 20,
                             .total = codec_json_u64(GET(user, "maxBytes")) >> 20,
                             .detail = buf_str(&detail)};
    if (codec_json_bool(GET(user, "short")))
        (void)alarm_raise(alarms, ALARM_TENANT_MEMORY_SHORT, &v);
    if (codec_json_bool(GET(user, "endedClients")))
        (void)alarm_raise(alarms, ALARM_CLIENTS_ENDED_FOR_MEMORY, &v);

    buf_deinit(&name);
    buf_deinit(&detail);
}

void api_memory_user_alarms(struct alarm_list *alarms, const struct codec_json *facts,
                            struct str node)
{
    const struct codec_json *users = GET(facts, "memoryUsers");
    process_alarm(alarms, facts, codec_json_at(users, 0), node);
    for (size_t i = 0; i < codec_json_count(users); i++)
        tenant_alarms(alarms, codec_json_at(users, i), node);
}

void api_stored_state_alarm(const struct api *api, struct str node, struct alarm_list *alarms)
{
    const struct broker_tenant *t, *largest = NULL;
    uint64_t largest_bytes = 0;
    for (size_t i = 0; (t = broker_tenant_at(api->conf.broker, i)) != NULL; i++) {
        if (!stores_footprint_lacks_local_memory(api_stores_client(api), t->name.view))
            continue;

        uint64_t bytes = stores_footprint_get(api_stores_client(api), t->name.view).memory_bytes;
        if (largest == NULL || bytes > largest_bytes) {
            largest = t;
            largest_bytes = bytes;
        }
    }
    if (largest == NULL)
        return;

    if (cluster_is_spare_arbiter(api->conf.cluster_view, &api->conf.node)) {
        struct alarm_values v = {
            .node = node,
            .name = STR("memory"),
            .detail = STR("sessions, subscriptions and retained topics fill its memory")};
        (void)alarm_raise(alarms, ALARM_ARBITER_TOO_SMALL, &v);
        return;
    }

    struct alarm_values v = {
        .node = node, .name = largest->name.view, .count = largest_bytes >> 20};
    (void)alarm_raise(alarms, ALARM_STORED_STATE_REFUSED, &v);
}
