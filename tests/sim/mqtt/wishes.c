/* Faults that the operator switches on and off: drains, and changes of the queues.  SPDX-License-Identifier: Apache-2.0
 *
 * Each wish has one request at a time, which is repeated until it succeeds. So the last wish is the one that stays. */
#include "sim/mqtt/call.h"
#include "sim/mqtt/simulation.h"

#define QUEUE_BYTES_MIN 256u

struct wish {
    struct sys_event next;
    uint32_t node;
    const char *request;
    char body[CALL_TARGET_MAX];
    bool is_on;
    bool is_about_node; /* otherwise any node takes the request */
    bool is_asking, must_ask;
};

static struct wish drains[NODE_MAX], short_sessions, short_queue, no_filter;

static void on_answer(const struct call *call, struct str body)
{
    struct wish *w = call->arg;
    if (call->status == 400 || call->status == 404)
        play_fail("the operator is misunderstood: %.*s", STR_ARG(body));

    w->is_asking = false;
    w->must_ask |= call->status != 200;
    if (call->status != 200 && !w->is_about_node)
        w->node = (w->node + 1) % play.settings->node_count;
    sys_event_set(&w->next, sys_now() + (call->status == 200 ? 0 : USEC_SEC));
}

static void on_next(struct sys_event *event)
{
    struct wish *w = container_of(event, struct wish, next);
    if (w->is_asking || !w->must_ask)
        return;

    struct call *call = call_start(w->node, w->request, str_of(w->body));
    call->arg = w;
    call->done = on_answer;
    call->wants_failure = true;
    w->is_asking = true;
    w->must_ask = false;
}

static void wish_set(struct wish *w, bool is_on, const char *request, const char *body)
{
    if (w->is_on == is_on)
        return;

    str_copy(w->body, sizeof w->body, str_of(body));
    w->request = request;
    w->is_on = is_on;
    w->must_ask = true;
    w->next.fn = on_next;
    sys_event_set(&w->next, sys_now());
}

void wish_drain(uint32_t node, bool is_on)
{
    drains[node].node = node;
    drains[node].is_about_node = true;
    wish_set(&drains[node], is_on, is_on ? "PUT /drain" : "DELETE /drain", "");
}

void wish_short_queues(const struct action *fault)
{
    char body[CALL_TARGET_MAX];
    uint32_t bytes = fault ? QUEUE_BYTES_MIN << fault->pick % 8 : 0;
    bool waits = fault && fault->pick / 8 % 4 > 0;

    /* A session that refuses would hide the wait for the named queue. */
    bool has_short_sessions = fault && !(waits && play.settings->has_queue);
    snprintf(body, sizeof body, "{\"maxQueueBytes\": %u, \"RejectWhenQueuesFull\": %s}", bytes,
             fault ? "true" : "false");
    wish_set(&short_sessions, has_short_sessions, "PUT /tenant" CALL_TENANT, body);

    snprintf(body, sizeof body, "{\"maxBytes\": %u, \"whenFull\": \"%s\"}", bytes,
             waits ? "wait" : "refuse");
    wish_set(&short_queue, fault && play.settings->has_queue,
             "PUT /queue/named" CALL_TENANT "&name=" QUEUE_NAME, body);
}

void wish_no_filter(bool is_on)
{
    wish_set(&no_filter, is_on && play.settings->has_queue,
             "PUT /queue/named" CALL_TENANT "&name=" QUEUE_NAME,
             is_on ? "{\"filter\": [\"" SPARE_FILTER "\"]}" : "{\"filter\": [\"" JOB_FILTER "\"]}");
}
