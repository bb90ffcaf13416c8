/* The session of a client: its exchanges of QoS 1 and 2 in both directions (MQTT 5, section 4.3).
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/mem.h"
#include "sim/clients/client.h"

#define UNSPECIFIED_ERROR 0x80

struct exchange {
    struct list link;
    uint32_t id;
    struct history_line publish;
    bool is_released; /* of a sent one: it has its PUBREC */
    usec_t due_at;    /* of an acknowledgement */
};

static struct exchange *exchange_add(struct list *list, uint32_t id, struct history_line publish)
{
    struct exchange *x = mem_new(sizeof *x);
    *x = (struct exchange){.id = id, .publish = publish};
    list_push_back(list, &x->link);
    return x;
}

static struct exchange *exchange_find(struct list *list, uint32_t id)
{
    list_each_item (x, list, struct exchange, link)
        if (x->id == id)
            return x;
    return NULL;
}

static void exchange_free(struct exchange *x)
{
    list_del(&x->link);
    mem_free(x);
}

static void exchanges_free(struct list *list)
{
    list_pop_each (x, list, struct exchange, link)
        mem_free(x);
}

/* The lower ones are for publish_id. */
uint32_t exchanges_next_id(struct sim_client *c)
{
    const uint32_t first = 1000;
    return first + ++c->last_id % (UINT16_MAX - first);
}

/* The clients of MQTT 3 use the lowest free identifier, as some firmware does. So a new exchange can
 * meet the rest of an old one. */
static uint32_t publish_id(struct sim_client *c)
{
    if (c->profile->version == 5)
        return exchanges_next_id(c);

    uint32_t id = 1;
    while (exchange_find(&c->sent, id))
        id++;
    return id;
}

void exchanges_publish(struct sim_client *c, struct history_line line)
{
    uint32_t id = 0;
    line.message = ++play.message_count;

    /* Two empty messages have the same content, so the second would be a repetition. */
    if (c->profile->habit == HABIT_FORGETS && line.qos == 2 && line.size == 0)
        line.qos = 1;
    if (line.qos > 0) {
        id = exchange_add(&c->sent, publish_id(c), line)->id;
        c->sent_count++;
    }
    client_record(c, line);
    wire_put_publish(&c->out, c->profile->version, &line, id);
}

void exchanges_repeat(struct sim_client *c)
{
    if (c->profile->habit == HABIT_FORGETS) {
        exchanges_free(&c->sent);
        c->sent_count = 0;
    }

    list_each_item (x, &c->sent, struct exchange, link) {
        if (x->is_released) {
            wire_put_ack(&c->out, PACKET_PUBREL, x->id);
            continue;
        }
        x->publish.dup = 1;
        client_record(c, x->publish);
        wire_put_publish(&c->out, c->profile->version, &x->publish, x->id);
    }
}

void exchanges_forget_received(struct sim_client *c)
{
    exchanges_free(&c->received);
    exchanges_free(&c->acks);
}

void exchanges_forget(struct sim_client *c)
{
    exchanges_free(&c->sent);
    exchanges_forget_received(c);
    c->sent_count = 0;
}

static void answer_receive(struct sim_client *c, const struct packet *p)
{
    struct exchange *x = exchange_find(&c->sent, p->id);
    if (!x || x->is_released != (p->type == PACKET_PUBCOMP))
        play_fail("a client gets an acknowledgement for no packet");

    if (p->type != PACKET_PUBCOMP)
        client_record(c, (struct history_line){.kind = HISTORY_PUBACK,
                                               .message = x->publish.message,
                                               .code = p->code});
    if (p->type == PACKET_PUBREC && p->code < 0x80) {
        x->is_released = true;
        wire_put_ack(&c->out, PACKET_PUBREL, x->id);
        return;
    }
    exchange_free(x);
    c->sent_count--;
}

/* A worker that skips a job would hold it for ever. */
static bool check_skips(struct sim_client *c, const struct packet *p)
{
    if (c->profile->habit != HABIT_SKIPS || p->qos != 1 || p->message % 4 != 1 ||
        str_has_prefix(p->topic, STR("job/")))
        return false;

    for (size_t i = 0; i < countof(c->skipped); i++) {
        if (c->skipped[i] == 0 && !p->has_retain) {
            c->skipped[i] = p->message;
            return true;
        }
        if (c->skipped[i] == p->message)
            return p->is_dup;
    }
    return false;
}

static void publish_receive(struct sim_client *c, const struct packet *p)
{
    struct history_line line = {.kind = HISTORY_RECEIVE,
                                .message = p->message,
                                .topic = history_text(&play.history, p->topic),
                                .qos = p->qos,
                                .retain = p->has_retain,
                                .dup = p->is_dup,
                                .identifier = p->identifier};

    /* MQTT-4.3.3-10: until the PUBREL, each PUBLISH with this identifier counts as a repetition. */
    if (p->qos == 2 && exchange_find(&c->received, p->id)) {
        line.kind = HISTORY_NOTE;
        line.name = "ignores-repetition";
        client_record(c, line);
    } else {
        client_record(c, line);
        if (p->qos == 2)
            (void)exchange_add(&c->received, p->id, line);
    }

    if (p->qos > 0 && !check_skips(c, p))
        exchange_add(&c->acks, p->id, line)->due_at = usec_add(sys_now(), c->profile->ack_usec);
}

void exchanges_receive(struct sim_client *c, const struct packet *p)
{
    if (p->type == PACKET_PUBLISH) {
        c->heard_at = sys_now();
        publish_receive(c, p);
    } else if (p->type == PACKET_PUBREL) {
        struct exchange *x = exchange_find(&c->received, p->id);
        if (!x && c->profile->habit == HABIT_STRICT) {
            client_reconnect(c);
            return;
        }
        if (x)
            exchange_free(x);
        wire_put_ack(&c->out, PACKET_PUBCOMP, p->id);
    } else {
        answer_receive(c, p);
    }
}

static bool refuses(const struct sim_client *c, const struct history_line *received)
{
    return str_has_prefix(str_of(received->topic), STR("job/")) && received->qos == 1 &&
           hash_u64(sys_now() + received->message) % 100 < c->profile->refusal_percent;
}

static void acknowledge(struct sim_client *c, const struct exchange *x)
{
    uint32_t code = refuses(c, &x->publish) ? UNSPECIFIED_ERROR : 0;
    if (x->publish.kind == HISTORY_RECEIVE)
        client_record(c, (struct history_line){.kind = HISTORY_ACKNOWLEDGE,
                                               .message = x->publish.message,
                                               .code = code});
    if (code != 0)
        wire_put_refusal(&c->out, x->id, code);
    else
        wire_put_ack(&c->out, x->publish.qos == 1 ? PACKET_PUBACK : PACKET_PUBREC, x->id);
}

usec_t exchanges_acknowledge(struct sim_client *c)
{
    list_each_item (x, &c->acks, struct exchange, link) {
        usec_t due_at = usec_max(x->due_at, c->dawdles_until);
        if (due_at > sys_now())
            return due_at;

        acknowledge(c, x);
        exchange_free(x);
    }
    return USEC_NEVER;
}

void exchanges_drop_acks(struct sim_client *c)
{
    list_each_item (x, &c->acks, struct exchange, link)
        if (x->publish.qos == 1 || !c->profile->keeps_pubrecs)
            exchange_free(x);
}
