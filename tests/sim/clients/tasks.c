/* What the scenario has asked of a client. A task waits for a connection, and a publish also for the
 * Receive Maximum of the node.  SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "sim/clients/client.h"

#define BIRTH_BYTES 8
#define SERIES_BACKLOG_MAX 20 /* a device that cannot send skips further readings */

struct task {
    struct list link;
    const struct action *action; /* NULL: `line` is a packet */
    struct history_line line;
    bool is_opening; /* it ends with this connection */
};

static struct task *task_new(struct sim_client *c, struct task value)
{
    struct task *t = mem_new(sizeof *t);
    *t = value;
    c->task_count++;
    return t;
}

static void task_add(struct sim_client *c, struct task value)
{
    list_push_back(&c->tasks, &task_new(c, value)->link);
}

static void task_free(struct sim_client *c, struct task *t)
{
    list_del(&t->link);
    mem_free(t);
    c->task_count--;
}

void tasks_drop(struct sim_client *c)
{
    list_each_item (t, &c->tasks, struct task, link)
        task_free(c, t);
}

const char *topic_of(const char *client, enum topic_family family, uint32_t number)
{
    char text[32];
    if (family == TOPIC_STATE)
        snprintf(text, sizeof text, "state/%s", client);
    else if (family == TOPIC_FOREIGN_STATE)
        snprintf(text, sizeof text, "state/%c", 'a' + number);
    else if (family == TOPIC_COMMAND)
        snprintf(text, sizeof text, "cmd/%c", 'a' + number);
    else
        snprintf(text, sizeof text, "%s/%u", family == TOPIC_JOB ? "job" : "t", number);
    return history_text(&play.history, str_of(text));
}

static void publishes_add(struct sim_client *c, const struct action *a)
{
    struct history_line line = {.kind = HISTORY_PUBLISH,
                                .qos = a->qos,
                                .retain = a->has_retain,
                                .expiry = c->profile->version == 5 ? a->expiry_sec : 0,
                                .size = a->size};
    for (uint32_t i = 0; i < a->width * a->depth; i++) {
        line.topic = topic_of(c->name, a->family, a->topic + i / a->depth);
        task_add(c, (struct task){.line = line});
    }
}

static void subscribe_add(struct sim_client *c, const struct action *a)
{
    struct history_line line = {.kind = HISTORY_UNSUBSCRIBE, .topic = a->filter};
    if (!a->filter)
        line.topic = topic_of(c->name, TOPIC_COMMAND, a->client);
    if (a->kind == ACTION_SUBSCRIBE) {
        line.kind = HISTORY_SUBSCRIBE;
        line.qos = a->qos;
    }
    if (a->kind == ACTION_SUBSCRIBE && c->profile->version == 5) {
        line.no_local = a->is_no_local;
        line.as_published = a->is_as_published;
        line.handling = a->handling;
        line.identifier = a->identifier;
    }
    task_add(c, (struct task){.line = line});
}

static void greeting_begin(struct sim_client *c, const struct action *a)
{
    c->greets_until = sys_now() + a->duration;
    c->greeting_qos = a->qos;
}

void client_act(struct sim_client *c, const struct action *a, bool is_repetition)
{
    if (is_repetition && c->task_count > SERIES_BACKLOG_MAX)
        return;

    if (a->kind == ACTION_PUBLISH)
        publishes_add(c, a);
    else if (a->kind == ACTION_SUBSCRIBE || a->kind == ACTION_UNSUBSCRIBE)
        subscribe_add(c, a);
    else if (a->kind == ACTION_GREET)
        greeting_begin(c, a);
    else if (a->is_sudden)
        list_push_front(&c->tasks, &task_new(c, (struct task){.action = a})->link);
    else
        task_add(c, (struct task){.action = a});
    client_wake(c);
}

void client_publish(struct sim_client *c, struct history_line line)
{
    task_add(c, (struct task){.line = line});
    client_wake(c);
}

void client_greet(struct sim_client *c, const char *filter)
{
    if (c->state != CLIENT_CONNECTED || c->greets_until <= sys_now() || c->task_count > 0)
        return;

    const char *topic = strpbrk(filter, "+#") ? topic_of(c->name, TOPIC_PLAIN, 0) : filter;
    if (filter[0] == '$')
        topic = topic_of(c->name, TOPIC_JOB, 0);
    else if (strcmp(filter, "state/#") == 0)
        topic = topic_of(c->name, TOPIC_STATE, 0);
    client_publish(c, (struct history_line){.kind = HISTORY_PUBLISH,
                                            .topic = topic,
                                            .qos = c->greeting_qos,
                                            .size = BIRTH_BYTES});
}

static void opening_add(struct sim_client *c, struct history_line line)
{
    list_push_front(&c->tasks, &task_new(c, (struct task){.line = line, .is_opening = true})->link);
}

void tasks_open(struct sim_client *c, bool has_session)
{
    list_each_item (t, &c->tasks, struct task, link)
        if (t->is_opening)
            task_free(c, t);

    if (!has_session && c->profile->resubscribes)
        list_each_item (t, &c->subscriptions, struct task, link)
            opening_add(c, t->line);
    if (c->profile->has_birth)
        opening_add(c, (struct history_line){.kind = HISTORY_PUBLISH,
                                             .topic = topic_of(c->name, TOPIC_STATE, 0),
                                             .qos = c->profile->birth_qos,
                                             .retain = c->profile->birth_has_retain,
                                             .size = BIRTH_BYTES});
}

static void subscribe_send(struct sim_client *c, struct history_line line)
{
    list_each_item (t, &c->subscriptions, struct task, link) {
        if (strcmp(t->line.topic, line.topic) == 0) {
            list_del(&t->link);
            mem_free(t);
        }
    }
    if (line.kind == HISTORY_SUBSCRIBE) {
        struct task *kept = mem_new(sizeof *kept);
        kept->line = line;
        list_push_back(&c->subscriptions, &kept->link);
    }

    c->last_filter = line.topic;
    line.packet = exchanges_next_id(c);
    line.count = c->profile->spare_count;
    client_record(c, line);
    wire_put_subscribe(&c->out, c->profile->version, &line);
}

/* False: the task has to wait. */
static bool task_run(struct sim_client *c, const struct task *t)
{
    const struct action *a = t->action;
    if (c->state == CLIENT_CLOSING || c->stalled_until > sys_now())
        return false;
    if (a && a->kind == ACTION_CONNECT) {
        client_move(c, a);
        return true;
    }
    if (a && a->kind == ACTION_LEAVE && !c->wants_connection)
        return true;

    c->wants_connection = true;
    if (c->send_window == 0 && !(a && a->is_sudden && c->state == CLIENT_CONNECTING))
        return false;

    if (!a && t->line.kind != HISTORY_PUBLISH) {
        subscribe_send(c, t->line);
    } else if (!a) {
        if (t->line.qos > 0 && c->sent_count >= c->send_window)
            return false;
        exchanges_publish(c, t->line);
    } else if (a->kind == ACTION_LEAVE) {
        client_leave(c, a);
    } else if (a->kind == ACTION_DAWDLE) {
        c->dawdles_until = sys_now() + a->duration;
    } else if (a->kind == ACTION_STALL) {
        c->stalled_until = sys_now() + a->duration;
        client_record(c, (struct history_line){.kind = HISTORY_STALL,
                                               .delay = (uint32_t)(a->duration / USEC_SEC)});
    }
    return true;
}

void tasks_run(struct sim_client *c)
{
    list_each_item (t, &c->tasks, struct task, link) {
        if (!task_run(c, t))
            return;
        if (!t->is_opening)
            play.advanced_at = sys_now();
        task_free(c, t);
    }
}
