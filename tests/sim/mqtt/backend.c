/* Publishes through the admin API. For the model, each request is a client with a clean session and one message.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "sim/clients/client.h"
#include "sim/mqtt/call.h"
#include "sim/mqtt/simulation.h"

#define QUOTA_EXCEEDED 0x97

static void post_record(const struct history_line *publish, struct history_line line)
{
    line.client = publish->client;
    line.connection = publish->connection;
    play_record(line);
}

static void on_answer(const struct call *call, struct str body)
{
    struct history_line *publish = call->arg;
    bool is_refused = str_has_prefix(body, STR("EXCEED_LIMIT"));
    bool is_answered = call->status == 200 || is_refused;

    if (is_answered && publish->qos > 0)
        post_record(publish, (struct history_line){.kind = HISTORY_PUBACK,
                                                   .message = publish->message,
                                                   .code = is_refused ? QUOTA_EXCEEDED : 0});
    post_record(publish, (struct history_line){
                             .kind = HISTORY_END,
                             .name = is_answered || publish->qos == 0 ? "closed" : "broken"});
    mem_free(publish);
}

static void post_one(const struct action *a)
{
    char name[32], request[CALL_TARGET_MAX];
    snprintf(name, sizeof name, "api%u", ++play.connection_count);
    struct history_line publish = {.kind = HISTORY_PUBLISH,
                                   .client = history_text(&play.history, str_of(name)),
                                   .connection = play.connection_count,
                                   .message = ++play.message_count,
                                   .topic = topic_of("a", a->family, a->topic),
                                   .qos = a->qos,
                                   .size = a->size};
    post_record(&publish,
                (struct history_line){.kind = HISTORY_CONNECT, .node = a->node + 1, .clean = 1});
    post_record(&publish, (struct history_line){.kind = HISTORY_CONNACK});
    play_record(publish);

    struct buf payload = {0};
    wire_put_payload(&payload, &publish);
    snprintf(request, sizeof request,
             "POST /pub" CALL_TENANT "&client_type=backend&qos=%u&topic=%s", a->qos, publish.topic);
    struct call *call = call_start(a->node, request, buf_str(&payload));
    call->arg = mem_dup(&publish, sizeof publish);
    call->done = on_answer;
    call->wants_failure = true;
    buf_deinit(&payload);
}

void backend_post(const struct action *a)
{
    for (uint32_t i = 0; i < a->depth; i++)
        post_one(a);
}
