/* Sorts the lines of a history by client, connection, message and topic.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "sim/model/model.h"

enum table { CLIENTS, CONNECTIONS, MESSAGES, TOPICS, GROUPS, FAULTS, REQUESTS, PUBLISHES, UNACKED };

struct entry {
    enum table table;
    uint64_t a, b;
    void *value;
};

/* What a connection has to read or to acknowledge. */
struct reader {
    struct connection connection;
    uint32_t unacknowledged_count;
    usec_t busy_at;
};

static bool is_entry(const void *item, const void *key)
{
    const struct entry *x = item, *y = key;
    return x->table == y->table && x->a == y->a && x->b == y->b;
}

static uint64_t hash_of(const struct entry *e)
{
    return hash_u64(hash_u64(e->a) + e->b) + e->table;
}

static void *find(const struct model *m, enum table table, uint64_t a, uint64_t b)
{
    struct entry key = {table, a, b, NULL};
    const struct entry *e = map_find(&m->index, hash_of(&key), is_entry, &key);
    return e ? e->value : NULL;
}

static void *put(struct model *m, enum table table, uint64_t a, uint64_t b, void *value)
{
    struct entry key = {table, a, b, value};
    struct entry *e = map_find(&m->index, hash_of(&key), is_entry, &key);
    if (!e) {
        e = model_new(m, sizeof *e);
        map_put(&m->index, hash_of(&key), e);
    }
    *e = key;
    return value;
}

struct connection *model_connection(const struct model *m, uint32_t number)
{
    return find(m, CONNECTIONS, number, 0);
}

static struct client *client_ensure(struct model *m, const char *name)
{
    struct client *client = find(m, CLIENTS, (uintptr_t)name, 0);
    if (!client) {
        client = put(m, CLIENTS, (uintptr_t)name, 0, model_new(m, sizeof *client));
        client->name = name;
        array_add(m, m->clients, client);
    }
    return client;
}

static struct topic *topic_ensure(struct model *m, const char *name)
{
    struct topic *topic = find(m, TOPICS, (uintptr_t)name, 0);
    if (!topic) {
        topic = put(m, TOPICS, (uintptr_t)name, 0, model_new(m, sizeof *topic));
        topic->name = name;
        array_add(m, m->topics, topic);
    }
    return topic;
}

static bool has_prefix(const char *text, const char *prefix)
{
    return str_has_prefix(str_of(text), str_of(prefix));
}

/* NULL for a filter that is not shared. */
static struct group *group_ensure(struct model *m, const char *name)
{
    bool is_queue = has_prefix(name, "$queue/");
    if (!is_queue && !has_prefix(name, "$share/") && !has_prefix(name, "$oshare/"))
        return NULL;

    struct group *group = find(m, GROUPS, (uintptr_t)name, 0);
    if (group)
        return group;

    const char *slash = strchr(strchr(name, '/') + 1, '/');
    group = put(m, GROUPS, (uintptr_t)name, 0, model_new(m, sizeof *group));
    group->name = name;
    group->filter = slash && !is_queue ? slash + 1 : "";
    group->is_ordered = has_prefix(name, "$oshare/") || has_prefix(name, "$share/$ordered:");
    group->declared_at = USEC_NEVER;
    array_add(m, m->groups, group);
    return group;
}

/* ---- what clients send ---- */

static void read_connect(struct model *m, const struct history_line *line)
{
    struct reader *reader = model_new(m, sizeof *reader);
    struct connection *c = put(m, CONNECTIONS, line->connection, 0, &reader->connection);
    struct client *client = client_ensure(m, line->client);
    *c = (struct connection){.connect = line,
                             .client = client,
                             .previous = client->last,
                             .accepted_at = USEC_NEVER,
                             .ended_at = USEC_NEVER};

    if (client->last)
        client->last->next = c;
    else
        client->first = c;
    client->last = c;
    array_add(m, m->connections, c);
}

static struct request *request_new(struct model *m, struct connection *c,
                                   const struct history_line *line)
{
    struct request *request = model_new(m, sizeof *request);
    *request = (struct request){.line = line, .connection = c, .answered_at = USEC_NEVER};
    array_add(m, c->requests, request);
    array_add(m, m->requests, request);
    return request;
}

static struct message *message_ensure(struct model *m, struct connection *c,
                                      const struct history_line *line)
{
    struct message *msg = find(m, MESSAGES, line->message, 0);
    if (!msg) {
        msg = put(m, MESSAGES, line->message, 0, model_new(m, sizeof *msg));
        *msg = (struct message){.line = line,
                                .topic = topic_ensure(m, line->topic),
                                .connection = c,
                                .answered_at = USEC_NEVER};
        array_add(m, msg->topic->messages, msg);
        array_add(m, m->messages, msg);
    }
    msg->last_connection = c;
    msg->send_count++;
    return msg;
}

static void read_publish(struct model *m, struct connection *c, const struct history_line *line)
{
    (void)message_ensure(m, c, line);
    if (line->qos > 0)
        (void)put(m, PUBLISHES, line->connection, line->message, request_new(m, c, line));
}

static void read_subscribe(struct model *m, struct connection *c, const struct history_line *line)
{
    struct request *request =
        put(m, REQUESTS, line->connection, line->packet, request_new(m, c, line));
    if (line->kind == HISTORY_UNSUBSCRIBE)
        return;

    struct subscription *sub = model_new(m, sizeof *sub);
    *sub = (struct subscription){.line = line, .connection = c, .request = request};
    sub->group = group_ensure(m, line->topic);
    sub->filter = sub->group ? sub->group->filter : line->topic;
    array_add(m, c->client->subscriptions, sub);
    if (sub->group)
        array_add(m, sub->group->members, sub);
}

static void read_acknowledge(struct model *m, struct connection *c, const struct history_line *line)
{
    struct reader *reader = container_of(c, struct reader, connection);
    struct delivery *d = find(m, UNACKED, line->connection, line->message);
    if (d && d->acknowledged_at == USEC_NEVER) {
        d->acknowledged_at = line->at;
        d->is_returned = line->code >= 0x80;
    }
    reader->unacknowledged_count -= reader->unacknowledged_count > 0;
    reader->busy_at = line->at;
}

/* ---- what clients see ---- */

static void read_answer(struct model *m, const struct history_line *line)
{
    struct request *request = line->kind == HISTORY_PUBACK
                                  ? find(m, PUBLISHES, line->connection, line->message)
                                  : find(m, REQUESTS, line->connection, line->packet);
    if (!request || request->answered_at != USEC_NEVER) {
        model_report(m, line->at, "protocol", "%s gets an answer without a request", line->client);
        return;
    }
    request->answered_at = line->at;
    request->code = line->code;

    struct message *msg = find(m, MESSAGES, line->message, 0);
    if (msg) {
        msg->answered_at = line->at;
        msg->is_refused = line->code >= 0x80;
    }
}

static void read_receive(struct model *m, struct connection *c, const struct history_line *line)
{
    struct reader *reader = container_of(c, struct reader, connection);
    struct message *msg = find(m, MESSAGES, line->message, 0);
    if (line->message != 0 && (!msg || msg->topic->name != line->topic)) {
        model_report(m, line->at, "invented", "%s gets message %u on %s, which nobody has sent",
                     line->client, line->message, line->topic);
        return;
    }

    struct delivery *d = model_new(m, sizeof *d);
    *d = (struct delivery){
        .line = line, .connection = c, .message = msg, .acknowledged_at = USEC_NEVER};
    d->idle_usec = reader->unacknowledged_count == 0 ? line->at - reader->busy_at : 0;
    reader->busy_at = line->at;
    array_add(m, c->deliveries, d);
    if (msg)
        array_add(m, msg->deliveries, d);
    if (line->qos == 0)
        return;

    (void)put(m, UNACKED, line->connection, line->message, d);
    if (++reader->unacknowledged_count > c->connect->limit && c->connect->limit != 0)
        model_report(m, line->at, "protocol",
                     "%s gets more than its Receive Maximum (MQTT-3.3.4-9)", line->client);
}

static void read_end(struct connection *c, const struct history_line *line)
{
    struct str name = str_of(line->name);
    c->ended_at = line->at;
    c->code = c->code ? c->code : line->code;
    c->ending = str_eq(name, STR("closed"))     ? ENDING_CLOSED
                : str_eq(name, STR("vanished")) ? ENDING_VANISHED
                : str_eq(name, STR("broken"))   ? ENDING_BROKEN
                                                : ENDING_UNANSWERED;
}

static void read_of_connection(struct model *m, const struct history_line *line)
{
    struct connection *c = model_connection(m, line->connection);
    if (!c) {
        model_report(m, line->at, "history", "connection %u has no CONNECT", line->connection);
    } else if (line->kind == HISTORY_WILL) {
        c->will = message_ensure(m, c, line);
    } else if (line->kind == HISTORY_PUBLISH) {
        read_publish(m, c, line);
    } else if (line->kind == HISTORY_SUBSCRIBE || line->kind == HISTORY_UNSUBSCRIBE) {
        read_subscribe(m, c, line);
    } else if (line->kind == HISTORY_ACKNOWLEDGE) {
        read_acknowledge(m, c, line);
    } else if (line->kind == HISTORY_DISCONNECT) {
        c->disconnect = line;
    } else if (line->kind == HISTORY_ALIVE) {
        c->alive = line;
    } else if (line->kind == HISTORY_STALL) {
        c->has_stalled = true;
    } else if (line->kind == HISTORY_CONNACK) {
        c->accepted_at = line->code == 0 ? line->at : USEC_NEVER;
        c->is_present = line->present;
        c->code = line->code;
    } else if (line->kind == HISTORY_PUBACK || line->kind == HISTORY_SUBACK) {
        read_answer(m, line);
    } else if (line->kind == HISTORY_RECEIVE) {
        read_receive(m, c, line);
    } else {
        read_end(c, line);
    }
}

/* ---- what the test does ---- */

static void read_queue(struct model *m, const struct history_line *line)
{
    struct group *queue = group_ensure(m, line->name);
    queue->declared_at = line->at;
    queue->filter = line->topic;
    queue->is_ordered = line->limit == 1;
    queue->attempt_max = line->count;
    array_each (sub, queue->members)
        sub->filter = line->topic;
}

static void read_fault(struct model *m, const struct history_line *line)
{
    struct fault *fault = find(m, FAULTS, line->number, 0);
    if (fault) {
        fault->ended_at = line->at;
        return;
    }
    fault = put(m, FAULTS, line->number, 0, model_new(m, sizeof *fault));
    *fault = (struct fault){line, USEC_NEVER};
    array_add(m, m->faults, fault);
}

static void read_line(struct model *m, const struct history_line *line)
{
    if (line->kind == HISTORY_CLUSTER) {
        m->node_count = line->count;
        m->queue_limit = line->limit;
        m->durability = line->code;
        m->recovery_usec = line->delay > 0 ? line->delay * USEC_SEC : MODEL_RECOVERY_USEC;
    } else if (line->kind == HISTORY_QUEUE) {
        read_queue(m, line);
    } else if (line->kind == HISTORY_FAULT || line->kind == HISTORY_RECOVERY) {
        read_fault(m, line);
    } else if (line->kind == HISTORY_DROPPED) {
        struct client *client = client_ensure(m, line->client);
        array_add(m, client->drops, line);
    } else if (line->kind >= HISTORY_KICK && line->kind <= HISTORY_UNSUB) {
        struct client *client = client_ensure(m, line->client);
        array_add(m, client->interventions, line);
    } else if (line->kind == HISTORY_FORGET || line->kind == HISTORY_REWIND) {
        array_add(m, m->interventions, line);
    } else if (line->kind == HISTORY_QUIET) {
        array_add(m, m->quiets, line);
    } else if (line->kind >= HISTORY_READY && line->kind <= HISTORY_VOTERS) {
        array_add(m, m->inspections, line);
    } else if (line->kind == HISTORY_CONNECT) {
        read_connect(m, line);
    } else if (line->kind != HISTORY_NOTE) {
        read_of_connection(m, line);
    }
}

void model_read(struct model *m)
{
    for (size_t i = 0; i < m->history->count; i++) {
        read_line(m, &m->history->line[i]);
        m->ended_at = m->history->line[i].at;
    }
}
