/* Implements ended_subs_priv.h.
 *
 * A gateway may have ten thousand long filters, and several gateways may leave together. The removal of
 * their routes would take a turn of 100 ms, and each SUBSCRIBE in the cluster would wait for a second behind
 * these commands. So the sessions take turns with small steps, while the stores have room for them. Until
 * its last subscription is gone, a session only drops the messages that still reach it.
 *
 * Shared subscriptions go first. A worker that has left still gets its part of the messages with QoS 0, and
 * the other members of its group miss those.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/ended_subs_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "broker/admit/limit_priv.h"
#include "broker/client/subscribe_priv.h"

/* An ordinary client has fewer, and never waits for a later turn. */
#define STEP_SUBS capacity("step of ended subscriptions", 128, 1)
#define ROOM_POLL_USEC (5 * USEC_MSEC)

struct ended_conn {
    struct list link;
    struct broker_conn *conn;
};

/* Returns true if subscriptions are left for a further step. */
static bool remove_step(struct broker_conn *c)
{
    size_t count = 0;
    for (; c->client.shared && count < STEP_SUBS; count++)
        broker_subscribe_remove_first_shared(c);

    for (struct broker_sub *s = c->client.subs, *next; s; s = next) {
        next = s->next;
        if (!s->filter) /* its JOIN is in progress, and removes it */
            continue;
        if (count++ == STEP_SUBS)
            return true;

        broker_local_subs_leave(s);
        broker_sub_free(s);
    }
    return c->client.shared != NULL;
}

/* The time until the next step, or 0. The turn may last `turn_usec_max`. */
static usec_t pause_usec(const struct broker_loop *l, usec_t turn_usec_max)
{
    if (l->broker->is_stopping)
        return 0;
    if (!stores_has_room_for_removals(l->stores))
        return ROOM_POLL_USEC;
    return net_loop_turn_usec(l->net) >= turn_usec_max ? 1 : 0;
}

static void enqueue(struct broker_ended_subs *all, struct ended_conn *e)
{
    list_push_back(e->conn->client.shared ? &all->members : &all->others, &e->link);
}

static struct ended_conn *first_of(struct broker_ended_subs *all)
{
    struct list *conns = list_empty(&all->members) ? &all->others : &all->members;
    return list_first(conns, struct ended_conn, link);
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_ended_subs *all = &l->client.ended_subs;
    usec_t slice_end = net_loop_slice_end(l->net);

    for (struct ended_conn *e; (e = first_of(all)) != NULL;) {
        usec_t pause = pause_usec(l, slice_end);
        if (pause > 0) {
            net_timer_set(l->net, &all->timer, now + pause);
            return;
        }

        list_del(&e->link);
        if (remove_step(e->conn)) {
            enqueue(all, e);
        } else {
            broker_conn_unref(e->conn);
            mem_free(e);
        }
    }
}

void broker_ended_subs_remove(struct broker_conn *c)
{
    struct broker_loop *l = c->loop;
    do {
        if (!remove_step(c))
            return;
    } while (pause_usec(l, NET_LOOP_LONG_TURN_USEC) == 0);

    /* A fleet of gateways returns sooner than its routes go, and needs its places within the limits. */
    broker_limit_leave(c);

    struct ended_conn *e = mem_new(sizeof *e);
    e->conn = c;
    broker_conn_ref(c);
    enqueue(&l->client.ended_subs, e);
    net_timer_set_by(l->net, &l->client.ended_subs.timer, broker_loop_now(l) + 1);
}

void broker_ended_subs_init(struct broker_loop *l)
{
    list_init(&l->client.ended_subs.members);
    list_init(&l->client.ended_subs.others);
    net_timer_init(&l->client.ended_subs.timer, on_timer, l);
}

void broker_ended_subs_stop(struct broker_loop *l)
{
    must(l->broker->is_stopping);
    on_timer(l, broker_loop_now(l));
    net_timer_del(l->net, &l->client.ended_subs.timer);
}
