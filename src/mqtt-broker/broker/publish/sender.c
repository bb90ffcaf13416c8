/* Lets wills and messages of the admin API wait at the gates.
 *
 * A client waits at a gate by not being read. These messages have no connection, and a failure of the
 * network makes thousands of wills due at once, each perhaps for a whole fleet. So they wait here, before
 * their receivers are listed. A *sender* stands in for the connection: it has the waiting messages of one
 * client in their order, and its own place at the gates. A will for one dashboard thus passes those for
 * a fleet.
 *
 * 1. A sender exists while it has messages. It then waits at a gate, or for the next turn of the loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/sender_priv.h"

#include "base/hash.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/estimate_priv.h"

struct waiting_message {
    struct list link;
    struct codec_msg *msg;
    struct broker_publish_done done;
};

struct sender {
    struct broker_flows flows;
    struct broker_loop *loop;
    struct broker_sender_key key;
    struct list messages;
    struct list put_off; /* link in broker_senders.put_off */
};

static uint64_t hash_of(const struct broker_loop *l, const struct broker_sender_key *key)
{
    return hash_str(key->name, l->broker->seed + key->tenant->index);
}

static bool has_key(const void *item, const void *key)
{
    const struct broker_sender_key *a = &((const struct sender *)item)->key, *b = key;
    return a->tenant == b->tenant && str_eq(a->name, b->name);
}

static struct sender *sender_find(struct broker_loop *l, const struct broker_sender_key *key)
{
    return map_find(&l->publish.senders.by_key, hash_of(l, key), has_key, key);
}

static void message_free(const struct sender *s, struct waiting_message *m)
{
    budget_return(&s->key.tenant->memory, codec_msg_cost(m->msg));
    codec_msg_unref(m->msg);
    mem_free(m);
}

static void sender_free(struct sender *s)
{
    broker_admission_leave(s->loop, s->key.tenant, &s->flows);
    list_del(&s->put_off);
    mem_free(s);
}

static bool may_pass(struct sender *s, const struct codec_msg *msg)
{
    struct broker_loop *l = s->loop;
    if (net_loop_is_turn_long(l->net) && !l->is_giving_turns) {
        list_push_back(&l->publish.senders.put_off, &s->put_off);
        net_timer_set_by(l->net, &l->publish.senders.timer, broker_loop_now(l) + 1);
        return false;
    }

    struct broker_publishing p = {
        .loop = l, .tenant = s->key.tenant, .msg = msg, .flows = &s->flows};
    return broker_admission_ask(&p, broker_estimate_receivers(&p));
}

/* Publishes the messages that may pass. Frees the sender after its last one. */
static void advance(struct sender *s)
{
    for (struct waiting_message *m; (m = list_first(&s->messages, struct waiting_message, link));) {
        /* Another node has become the leader meanwhile, and publishes this will. */
        if (m->done.is_needed && !m->done.is_needed(m->done.arg))
            m->done.fn(m->done.arg, 0);
        else if (may_pass(s, m->msg))
            broker_publish_admitted(s->loop, s->key.tenant, m->msg, &m->done, &s->flows);
        else
            return;

        list_del(&m->link);
        message_free(s, m);
    }

    must(map_del(&s->loop->publish.senders.by_key, hash_of(s->loop, &s->key), s));
    sender_free(s);
}

static void on_turn_at_gate(struct broker_flows *flows)
{
    advance(container_of(flows, struct sender, flows));
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_senders *all = &l->publish.senders;
    usec_t until = net_loop_slice_end(l->net);

    l->is_giving_turns = true;
    list_pop_each (s, &all->put_off, struct sender, put_off) {
        advance(s);
        if (net_loop_turn_usec(l->net) >= until)
            break;
    }
    l->is_giving_turns = false;

    if (!list_empty(&all->put_off))
        net_timer_set(l->net, &all->timer, now + 1);
}

static struct sender *sender_new(struct broker_loop *l, const struct broker_sender_key *key)
{
    struct sender init = {.flows.on_turn = on_turn_at_gate, .loop = l, .key = *key};
    struct sender *s = STR_PACK(&init, &init.key.name);
    list_init(&s->messages);
    list_init(&s->put_off);
    map_put(&l->publish.senders.by_key, hash_of(l, key), s);
    return s;
}

void broker_sender_publish(struct broker_loop *l, const struct broker_sender_key *key,
                           const struct codec_msg *msg, const struct broker_publish_done *done)
{
    struct sender *waiting = sender_find(l, key);
    if (!waiting && broker_admission_is_idle(l) && !net_loop_is_turn_long(l->net)) {
        broker_publish_message(l, key->tenant, msg, done);
        return;
    }

    struct sender *s = waiting ? waiting : sender_new(l, key);
    struct waiting_message *m = mem_new(sizeof *m);
    m->msg = codec_msg_dup(msg);
    m->done = *done;
    budget_force_charge(&key->tenant->memory, codec_msg_cost(m->msg));
    list_push_back(&s->messages, &m->link);
    if (!waiting)
        advance(s);
}

bool broker_sender_has_waiting(struct broker_loop *l, const struct broker_sender_key *key,
                               uint64_t exchange)
{
    struct sender *s = sender_find(l, key);
    if (!s)
        return false;

    list_each_item (m, &s->messages, struct waiting_message, link)
        if (m->msg->exchange == exchange)
            return true;
    return false;
}

void broker_sender_init(struct broker_loop *l)
{
    list_init(&l->publish.senders.put_off);
    net_timer_init(&l->publish.senders.timer, on_timer, l);
}

/* The inbox keeps a will until it is published, so another node or the next start does that. */
void broker_sender_deinit(struct broker_loop *l)
{
    size_t at = 0;
    for (struct sender *s; (s = map_next(&l->publish.senders.by_key, &at)) != NULL;) {
        list_pop_each (m, &s->messages, struct waiting_message, link) {
            if (m->done.abandon)
                m->done.abandon(m->done.arg);
            message_free(s, m);
        }
        sender_free(s);
    }

    map_deinit(&l->publish.senders.by_key);
    net_timer_del(l->net, &l->publish.senders.timer);
}
