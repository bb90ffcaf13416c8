/* What the operator does with clients and their data.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/mqtt/call.h"
#include "sim/mqtt/simulation.h"

#define TENANT "?tenant_id=default"

static void ask_about_client(const struct action *a, const char *target)
{
    char request[CALL_TARGET_MAX];
    snprintf(request, sizeof request, "%s&client_id=%c", target, 'a' + a->client);
    (void)call_start(a->node, request, "");
}

/* These requests page through ranges that may split or move meanwhile. No node must crash or keep anything. */
static void browse(const struct action *a)
{
    static const char *const lists[] = {
        "GET /sessions" TENANT "&limit=2",
        "GET /subs" TENANT "&limit=2",
        "GET /queues" TENANT,
        "GET /retain" TENANT "&topic_filter=%23&payload=true",
        "GET /session/absent" TENANT "&expiry_seconds=1",
        "GET /queue/named" TENANT "&name=" QUEUE_NAME,
        "GET /tenants",
        "GET /top",
        "GET /metrics",
    };
    static const char *const details[] = {
        "GET /session" TENANT,
        "GET /session/inbox" TENANT,
        "GET /queue" TENANT "&payload=true",
        "GET /explain" TENANT "&topic=t/0",
        "GET /failures" TENANT,
    };
    (void)call_start(a->node, lists[a->pick % countof(lists)], "");
    ask_about_client(a, details[a->pick / countof(lists) % countof(details)]);
}

static void intervene(const struct action *a, enum history_kind kind, const char *target)
{
    char client[] = {(char)('a' + a->client), 0};
    play_record((struct history_line){.kind = kind, .client = client, .node = a->node + 1});
    ask_about_client(a, target);
}

void helpdesk_act(const struct action *a)
{
    if (a->kind == ACTION_KICK)
        intervene(a, HISTORY_KICK, "DELETE /kill" TENANT "&client_type=operator");
    else if (a->kind == ACTION_DELETE)
        intervene(a, HISTORY_DELETE, "DELETE /session/inbox" TENANT);
    else if (a->kind == ACTION_PURGE)
        intervene(a, HISTORY_PURGE, "DELETE /queue" TENANT);
    else if (a->kind == ACTION_RETRY)
        (void)call_start(a->node, "POST /queue/retry" TENANT "&name=" QUEUE_NAME, "");
    else
        browse(a);
}
