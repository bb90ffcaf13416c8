/* Sends some clients to other nodes, in the same way as a drain.
 *
 * A request visits each loop and chooses its oldest connections. The loop then disconnects them in
 * the course of a second. Unlike a draining node, this one accepts a client that returns.
 *
 * 1. One turn visits at most STEP_MAX connections. The next one is held, so that it stays in the
 *    list.
 * 2. The loops give about the same number of clients, so that they stay evenly loaded.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/move.h"

#include "base/mem.h"
#include "broker/client/drain_priv.h"
#include "broker/client/move_pace_priv.h"
#include "broker/client/move_priv.h"
#include "broker/client/subscribe_priv.h"
#include "broker/core/visit_priv.h"
#include "net/address.h"

#define STEP_MAX 1000
#define SPAN_USEC (800 * USEC_MSEC) /* ends before a caller that asks once a second counts again */

static bool is_from_network(const struct broker_listener *listener)
{
    return !listener->is_stopped && net_listener_address(listener->net)->sa.sa_family != AF_UNIX;
}

static bool is_kept(const struct broker_conn *c)
{
    const struct session *s = c->session;
    if (!session_is_persistent(s))
        return session_will(s) || broker_subscribe_has_qos(c) || session_inflight_count(s) > 0;

    return session_expiry_sec(s) == 0;
}

/* ---- the chosen clients of a loop ---- */

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_moves *m = &l->client.moves;
    size_t left = m->count - m->next;
    usec_t span = usec_until(now, m->ends_at);
    size_t count = span > BROKER_DRAIN_TICK ? left * BROKER_DRAIN_TICK / span : left;
    for (; count > 0; count--) {
        struct broker_conn *c = broker_conn_find(l, m->conn_id[m->next++]);
        if (c && c->is_open && (m->includes_kept || !is_kept(c))) /* it may have subscribed */
            broker_drain_move(c, m->targets.view);
    }
    if (m->next < m->count)
        net_timer_set(l->net, &m->timer, broker_drain_next_tick(l, now));
    else
        m->next = m->count = 0;
}

static void choose(struct broker_conn *c, const struct broker_move *move)
{
    struct broker_loop *l = c->loop;
    struct broker_moves *m = &l->client.moves;
    if (m->count == 0) {
        str_set(&m->targets, move->targets);
        m->includes_kept = move->includes_kept;
        net_timer_set(l->net, &m->timer, broker_drain_next_tick(l, broker_loop_now(l)));
    }
    m->includes_kept = m->includes_kept && move->includes_kept; /* of two requests at once */
    m->ends_at = usec_add(broker_loop_now(l), SPAN_USEC);
    m->conn_id = mem_grow(m->conn_id, &m->cap, m->count + 1, sizeof *m->conn_id);
    m->conn_id[m->count++] = c->conn_id;
}

void broker_move_init(struct broker_loop *l)
{
    net_timer_init(&l->client.moves.timer, on_timer, l);
}

void broker_move_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->client.moves.timer);
    mem_free(l->client.moves.conn_id);
    str_free(&l->client.moves.targets);
}

/* ---- a request ---- */

struct request {
    struct broker_visit visit;
    struct broker_move move;
    struct broker_move_result result;
    usec_t opened_at_max;
    struct broker_conn *cursor; /* held; NULL: the visit of a loop begins */
    uint64_t loop_left;         /* clients that this loop may still give */
    broker_move_done *done;
    void *arg;
};

static void visit_conn(struct request *r, struct broker_conn *c)
{
    r->result.client_count++;
    if (c->opened_at > r->opened_at_max ||
        net_listener_address(c->listener->net)->sa.sa_family == AF_UNIX)
        return;
    if (!r->move.includes_kept && is_kept(c)) {
        r->result.kept_count++;
        return;
    }
    r->result.movable_count++;
    if (r->loop_left == 0)
        return;
    r->loop_left--;
    r->result.moved_count++;
    choose(c, &r->move);
}

static bool visit_loop(struct broker_visit *v, struct broker_loop *l)
{
    struct request *r = container_of(v, struct request, visit);
    struct broker_conn *previous = r->cursor;
    struct list *it = previous ? &previous->link : l->conns.next;
    if (!previous) { /* invariant 2; rounded at random, for requests of a few clients */
        uint64_t loops = l->broker->loop_count - l->index;
        r->loop_left =
            (r->move.count_max - r->result.moved_count + rng_below(net_loop_rng(l->net), loops)) /
            loops;
    }
    for (unsigned n = 0; it != &l->conns && n < STEP_MAX; n++, it = it->next) {
        struct broker_conn *c = container_of(it, struct broker_conn, link);
        if (c->is_open)
            visit_conn(r, c);
    }
    r->cursor = it != &l->conns ? container_of(it, struct broker_conn, link) : NULL;
    if (r->cursor)
        broker_conn_ref(r->cursor);
    if (previous)
        broker_conn_unref(previous);
    return !r->cursor;
}

static void visit_end(struct broker_visit *v)
{
    struct request *r = container_of(v, struct request, visit);
    r->done(r->arg, &r->result);
    mem_free(r);
}

void broker_move(struct broker *b, const struct broker_move *move, broker_move_done *done,
                 void *arg)
{
    struct request init = {.visit = {.on_loop = visit_loop, .end = visit_end},
                           .move = *move,
                           .opened_at_max =
                               usec_until(move->connected_usec_min, broker_loop_now(&b->loop[0])),
                           .done = done,
                           .arg = arg};
    for (size_t i = 0; i < b->listener_count; i++)
        init.result.has_listener |= is_from_network(b->listener[i]);

    uint64_t allowed_count = move->count_max > 0 ? broker_move_pace_for_rebalance(b) : 0;
    if (init.move.count_max > allowed_count)
        init.move.count_max = allowed_count;

    struct request *r = STR_PACK(&init, &init.move.targets);
    broker_visit_begin(b, &r->visit);
}
