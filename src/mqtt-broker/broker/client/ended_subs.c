/* Implements ended_subs_priv.h.
 *
 * A gateway may have ten thousand long filters, and several gateways may leave together. The removal of
 * their routes would take a turn of 100 ms, and each SUBSCRIBE in the cluster would wait for a second behind
 * these commands. Until its last subscription is gone, the session only drops the messages that still
 * reach it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/ended_subs_priv.h"

#include "base/mem.h"
#include "broker/client/subscribe_priv.h"

#define STEP_SUBS 128u /* an ordinary client has fewer, and never waits for a later turn */
#define ROOM_POLL_USEC (5 * USEC_MSEC)

struct ended_conn {
    struct list link;
    struct broker_conn *conn;
};

static bool must_pause(const struct broker_loop *l)
{
    return !l->broker->is_stopping &&
           (net_loop_is_turn_long(l->net) || !stores_has_room_for_removals(l->stores));
}

/* Returns false if some are left. */
static bool remove_some(struct broker_conn *c)
{
    size_t count = 0;
    for (struct broker_sub *s = c->client.subs, *next; s; s = next) {
        next = s->next;
        if (!s->filter) /* its JOIN is in progress, and removes it */
            continue;

        if (++count % STEP_SUBS == 0 && must_pause(c->loop))
            return false;
        broker_local_subs_leave(s);
        broker_sub_free(s);
    }

    while (c->client.shared) {
        if (++count % STEP_SUBS == 0 && must_pause(c->loop))
            return false;
        broker_subscribe_remove_first_shared(c);
    }
    return true;
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct list *conns = &l->client.ended_subs.conns;
    for (struct ended_conn *e; (e = list_first(conns, struct ended_conn, link)) != NULL;) {
        if (!l->broker->is_stopping && !stores_has_room_for_removals(l->stores)) {
            net_timer_set(l->net, &l->client.ended_subs.timer, now + ROOM_POLL_USEC);
            return;
        }
        if (!remove_some(e->conn)) {
            net_timer_set(l->net, &l->client.ended_subs.timer, now + 1);
            return;
        }
        list_del(&e->link);
        broker_conn_unref(e->conn);
        mem_free(e);
    }
}

void broker_ended_subs_remove(struct broker_conn *c)
{
    struct broker_loop *l = c->loop;
    if (remove_some(c))
        return;

    struct ended_conn *e = mem_new(sizeof *e);
    e->conn = c;
    broker_conn_ref(c);
    list_push_back(&l->client.ended_subs.conns, &e->link);
    net_timer_set_by(l->net, &l->client.ended_subs.timer, broker_loop_now(l) + 1);
}

void broker_ended_subs_init(struct broker_loop *l)
{
    list_init(&l->client.ended_subs.conns);
    net_timer_init(&l->client.ended_subs.timer, on_timer, l);
}

void broker_ended_subs_stop(struct broker_loop *l)
{
    must(l->broker->is_stopping);
    on_timer(l, broker_loop_now(l));
    net_timer_del(l->net, &l->client.ended_subs.timer);
}
