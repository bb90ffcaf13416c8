/* What the operator does with clients and their data.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/mqtt/call.h"
#include "sim/mqtt/simulation.h"

static void ask_about_client(const struct action *a, const char *target)
{
    char request[CALL_TARGET_MAX];
    snprintf(request, sizeof request, "%s&client_id=%c", target, 'a' + a->client);
    (void)call_start(a->node, request, STR(""));
}

/* These requests page through ranges that may split or move meanwhile. No node must crash or keep anything. */
static void browse(const struct action *a)
{
    static const char *const lists[] = {
        "GET /sessions" CALL_TENANT "&limit=2",
        "GET /subs" CALL_TENANT "&limit=2",
        "GET /queues" CALL_TENANT,
        "GET /retain" CALL_TENANT "&topic_filter=%23&payload=true",
        "GET /session/absent" CALL_TENANT "&expiry_seconds=1",
        "GET /queue/named" CALL_TENANT "&name=" QUEUE_NAME,
        "GET /tenants",
        "GET /top",
        "GET /metrics",
    };
    static const char *const details[] = {
        "GET /session" CALL_TENANT,
        "GET /session/inbox" CALL_TENANT,
        "GET /queue" CALL_TENANT "&payload=true",
        "GET /explain" CALL_TENANT "&topic=t/0",
        "GET /failures" CALL_TENANT,
    };
    (void)call_start(a->node, lists[a->pick % countof(lists)], STR(""));
    ask_about_client(a, details[a->pick / countof(lists) % countof(details)]);
}

static void client_note(uint32_t client, struct history_line line)
{
    char name[] = {(char)('a' + client), 0};
    line.client = name;
    play_record(line);
}

static void intervene(const struct action *a, enum history_kind kind, const char *target)
{
    client_note(a->client, (struct history_line){.kind = kind, .node = a->node + 1});
    ask_about_client(a, target);
}

static void sessions_expire(const struct action *a)
{
    const char *request = a->pick % 2 == 0 ? "DELETE /session" CALL_TENANT "&expiry_seconds=1"
                                           : "DELETE /session" CALL_TENANT
                                             "&expiry_seconds=0&limit=2";
    for (uint32_t client = 0; client < play.settings->client_count; client++)
        client_note(client, (struct history_line){.kind = HISTORY_DELETE, .node = a->node + 1});
    (void)call_start(a->node, request, STR(""));
}

static void retained_forget(const struct action *a)
{
    const char *request = a->pick % 2 == 0 ? "DELETE /retain" CALL_TENANT "&expiry_seconds=1"
                                           : "DELETE /retain" CALL_TENANT
                                             "&expiry_seconds=0&limit=5";
    play_record((struct history_line){.kind = HISTORY_FORGET, .node = a->node + 1});
    (void)call_start(a->node, request, STR(""));
}

static void subscription_remove(const struct action *a)
{
    struct buf target = {0};
    buf_put_str(&target, STR("DELETE /unsub" CALL_TENANT "&topic_filter="));
    for (const char *c = a->filter; *c; c++)
        buf_printf(&target, "%%%02X", *c);
    buf_put_u8(&target, 0);

    client_note(a->client, (struct history_line){
                               .kind = HISTORY_UNSUB, .node = a->node + 1, .topic = a->filter});
    ask_about_client(a, (const char *)target.p);
    buf_deinit(&target);
}

static void queue_change(const struct action *a)
{
    static const char *const rewinds[] = {
        "POST /queue/rewind" CALL_TENANT "&name=" QUEUE_NAME "&time=0",
        "POST /queue/rewind" CALL_TENANT "&name=" QUEUE_NAME "&time=9000000000000",
    };
    static const char *const filters[] = {
        "{\"filter\": [\"" JOB_FILTER "\"]}",
        "{\"filter\": [\"" JOB_FILTER "\", \"" SPARE_FILTER "\"]}",
    };
    if (!play.settings->has_queue)
        return;

    play_record((struct history_line){.kind = HISTORY_REWIND, .node = a->node + 1});
    if (a->kind == ACTION_REWIND)
        (void)call_start(a->node, rewinds[a->pick % 2], STR(""));
    else
        (void)call_start(a->node, "PUT /queue/named" CALL_TENANT "&name=" QUEUE_NAME,
                         str_of(filters[a->pick % 2]));
}

void helpdesk_act(const struct action *a)
{
    if (a->kind == ACTION_KICK)
        intervene(a, HISTORY_KICK, "DELETE /kill" CALL_TENANT "&client_type=operator");
    else if (a->kind == ACTION_DELETE)
        intervene(a, HISTORY_DELETE, "DELETE /session/inbox" CALL_TENANT);
    else if (a->kind == ACTION_PURGE)
        intervene(a, HISTORY_PURGE, "DELETE /queue" CALL_TENANT);
    else if (a->kind == ACTION_EXPIRE)
        sessions_expire(a);
    else if (a->kind == ACTION_FORGET)
        retained_forget(a);
    else if (a->kind == ACTION_SUB)
        ask_about_client(a, "PUT /sub" CALL_TENANT "&sub_qos=1&topic_filter=" SPARE_FILTER);
    else if (a->kind == ACTION_UNSUB)
        subscription_remove(a);
    else if (a->kind == ACTION_REWIND || a->kind == ACTION_REDEFINE)
        queue_change(a);
    else if (a->kind == ACTION_DISCARD)
        (void)call_start(a->node, "DELETE /queue/named" CALL_TENANT "&name=dead", STR(""));
    else if (a->kind == ACTION_RETRY)
        (void)call_start(a->node, "POST /queue/retry" CALL_TENANT "&name=" QUEUE_NAME, STR(""));
    else
        browse(a);
}
