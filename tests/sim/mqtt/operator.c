/* What the operator does with the cluster and its ranges.  SPDX-License-Identifier: Apache-2.0 */
#include <jansson.h>

#include "sim/mqtt/call.h"
#include "sim/mqtt/simulation.h"

#define STORE_COUNT 4 /* that of the accounts may be founded some seconds after the others */
#define KEEP_SECONDS 20

static bool has_replicas, has_queue, has_few_indexes;

/* ---- the start ---- */

static json_t *voters_of(const json_t *range)
{
    return json_object_get(json_object_get(range, "clusterConfig"), "voters");
}

static uint32_t fewest_voters(struct str body)
{
    json_t *ranges = json_loadb(body.p, body.n, 0, NULL);
    size_t count = json_array_size(ranges) >= STORE_COUNT ? NODE_MAX : 0;
    for (size_t i = 0; i < json_array_size(ranges); i++)
        count = usec_min(count, json_array_size(voters_of(json_array_get(ranges, i))));
    json_decref(ranges);
    return (uint32_t)count;
}

static void on_replicas(const struct call *call, struct str body)
{
    (void)call;
    has_replicas = fewest_voters(body) >= usec_min(play.settings->node_count, 3);
}

bool operator_sees_replicas(void)
{
    if (!has_replicas && !call_is_any_open())
        call_start(0, "GET /store/ranges", STR(""))->done = on_replicas;
    return has_replicas;
}

static void on_queue(const struct call *call, struct str body)
{
    (void)call, (void)body;
    has_queue = true;
    play_record((struct history_line){.kind = HISTORY_QUEUE,
                                      .name = "$queue/" QUEUE_NAME,
                                      .topic = JOB_FILTER,
                                      .limit = play.settings->has_single_reader,
                                      .count = play.settings->attempt_max});
}

bool operator_has_queue(void)
{
    const char *request = "PUT /queue/named?tenant_id=default&create=if-missing&name=" QUEUE_NAME;
    char body[CALL_TARGET_MAX];
    snprintf(body, sizeof body,
             "{\"filter\": [\"" JOB_FILTER
             "\"], \"singleReader\": %s, \"attempts\": %u, \"keep\": %u}",
             play.settings->has_single_reader ? "true" : "false", play.settings->attempt_max,
             play.settings->seed % 2 == 0 ? KEEP_SECONDS : 0);
    if (!has_queue && !call_is_any_open())
        call_start(0, request, str_of(body))->done = on_queue;
    return has_queue;
}

void operator_removes_queue(void)
{
    (void)call_start(0, "DELETE /queue/named?tenant_id=default&name=" QUEUE_NAME, STR(""));
    (void)call_start(0, "DELETE /queue/named?tenant_id=default&name=dead", STR(""));
}

static struct call *rules_put(uint32_t node, const char *store, const char *balancer,
                              const char *rules)
{
    char request[CALL_TARGET_MAX];
    snprintf(request, sizeof request,
             "PUT /store/balancer/rules?store_name=%s&balancer_factory_class=%s", store, balancer);
    return call_start(node, request, str_of(rules));
}

static void on_few_indexes(const struct call *call, struct str body)
{
    (void)call, (void)body;
    has_few_indexes = true;
}

bool operator_has_few_indexes(void)
{
    if (!has_few_indexes && !call_is_any_open())
        rules_put(0, "dist.worker", "ReplicaCntBalancer", "{\"learnersPerRange\":0}")->done =
            on_few_indexes;
    return has_few_indexes;
}

/* ---- an inspection ---- */

static void on_ready(const struct call *call, struct str body)
{
    (void)body;
    if (call->status != 0)
        play_record((struct history_line){
            .kind = HISTORY_READY, .node = call->node + 1, .code = call->status});
}

static void on_status(const struct call *call, struct str body)
{
    json_t *status = json_loadb(body.p, body.n, 0, NULL);
    const json_t *alarms = json_object_get(status, "alarms");
    struct history_line line = {.kind = HISTORY_ALARMS, .node = call->node + 1};
    for (size_t i = 0; i < json_array_size(alarms); i++) {
        struct str id = str_of(json_string_value(json_object_get(json_array_get(alarms, i), "id")));
        line.count += str_has_prefix(id, STR("sick_")) || str_has_prefix(id, STR("node_")) ||
                      str_has_prefix(id, STR("links_")) || str_has_prefix(id, STR("gossip_"));
    }
    play_record(line);
    json_decref(status);
}

static void on_voters(const struct call *call, struct str body)
{
    play_record((struct history_line){
        .kind = HISTORY_VOTERS, .node = call->node + 1, .count = fewest_voters(body)});
}

static void inspect(uint32_t node)
{
    struct call *ready = call_start(node, "GET /readyz", STR(""));
    ready->done = on_ready;
    ready->wants_failure = true;
    call_start(node, "GET /status", STR(""))->done = on_status;
    call_start(node, "GET /store/ranges", STR(""))->done = on_voters;
}

/* ---- ranges ---- */

static const char *store_of(const struct action *a)
{
    static const char *const names[] = {"inbox.store", "inbox.store", "retain.store",
                                        "dist.worker"};
    return names[a->pick % countof(names)];
}

static const json_t *pick_from(const json_t *array, uint32_t pick)
{
    size_t count = json_array_size(array);
    return count > 0 ? json_array_get(array, pick % count) : NULL;
}

static void on_range_changed(const struct call *call, struct str body)
{
    (void)body;
    play_record((struct history_line){.kind = HISTORY_NOTE,
                                      .name = action_name(call->action->kind),
                                      .topic = store_of(call->action)});
}

static void on_ranges(const struct call *call, struct str body)
{
    const struct action *a = call->action;
    json_t *ranges = json_loadb(body.p, body.n, 0, NULL);
    const json_t *range = pick_from(ranges, a->pick >> 8);
    const char *id = json_string_value(json_object_get(range, "id"));
    const char *voter = json_string_value(pick_from(voters_of(range), a->pick >> 16));

    if (id && voter) {
        char request[CALL_TARGET_MAX];
        bool is_transfer = a->kind == ACTION_TRANSFER;
        snprintf(request, sizeof request, "PUT /store/range/%s?store_name=%s&range_id=%s%s%s",
                 action_name(a->kind), store_of(a), id, is_transfer ? "&node_id=" : "",
                 is_transfer ? voter : "");
        struct call *next = call_start(a->node, request, STR(""));
        next->action = a;
        next->done = on_range_changed;
    }
    json_decref(ranges);
}

static void range_change(const struct action *a)
{
    char request[CALL_TARGET_MAX];
    snprintf(request, sizeof request, "GET /store/ranges?store_name=%s", store_of(a));
    struct call *call = call_start(a->node, request, STR(""));
    call->action = a;
    call->done = on_ranges;
}

static void merging_switch(const struct action *a)
{
    const char *rules = a->pick / 4 % 4 == 0
                            ? "{\"minBytesPerRange\":0}"
                            : "{\"minBytesPerRange\":16777216,\"minCommandsPerSecond\":100000}";
    struct call *call = rules_put(a->node, store_of(a), "RangeMergeBalancer", rules);
    call->action = a;
    call->done = on_range_changed;
}

static void clock_set(const struct action *a)
{
    sys_host(a->node)->wall_error += a->pick % 2 ? (int64_t)a->duration : -(int64_t)a->duration;
    play_record((struct history_line){
        .kind = HISTORY_NOTE, .name = action_name(a->kind), .node = a->node + 1});
}

void operator_act(const struct action *a)
{
    if (a->kind == ACTION_SET_CLOCK)
        clock_set(a);
    else if (a->kind == ACTION_MERGE)
        merging_switch(a);
    else if (a->kind == ACTION_SPLIT || a->kind == ACTION_TRANSFER)
        range_change(a);
    else if (a->kind == ACTION_POST)
        backend_post(a);
    else if (a->kind != ACTION_INSPECT)
        helpdesk_act(a);
    else
        for (uint32_t node = 0; node < play.settings->node_count; node++)
            inspect(node);
}
