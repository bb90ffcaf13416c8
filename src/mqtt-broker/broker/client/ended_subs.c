/* Implements ended_subs_priv.h.
 *
 * A gateway may have ten thousand long filters, and several gateways may leave together. The removal of
 * their routes would take a turn of 100 ms. Until its last subscription is gone, the session only drops
 * the messages that still reach it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/ended_subs_priv.h"

#include "base/mem.h"
#include "broker/client/subscribe_priv.h"

#define STEP_SUBS 128u /* an ordinary client has fewer, and never waits for a later turn */

struct ended_conn {
    struct list link;
    struct broker_conn *conn;
};

/* Returns false if the turn is long and some are left. */
static bool remove_some(struct broker_conn *c)
{
    size_t count = 0;
    for (struct broker_sub *s = c->client.subs, *next; s; s = next) {
        next = s->next;
        if (!s->filter) /* its JOIN is in progress, and removes it */
            continue;

        bool is_step_over = ++count % STEP_SUBS == 0 && !c->loop->broker->is_stopping;
        if (is_step_over && net_loop_is_turn_long(c->loop->net))
            return false;
        broker_local_subs_leave(s);
        broker_sub_free(s);
    }
    return true;
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct list *conns = &l->client.ended_subs.conns;
    for (struct ended_conn *e; (e = list_first(conns, struct ended_conn, link)) != NULL;) {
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
