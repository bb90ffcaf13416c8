/* Keeps the record of a persistent session about its publishes of QoS 2.
 *
 * The inbox of the publisher gives each such publish a number, the *exchange*, until its PUBREL. A client that
 * misses its PUBREC repeats the PUBLISH, perhaps days later. If the inbox knows that the message was routed,
 * the repetition only gets its PUBREC. Otherwise it is routed, and each receiver recognises the number.
 *
 * The PUBREL usually follows within a round trip. So the inbox learns of the routing only if it is late,
 * or if the connection ends before it.
 *
 * 1. A connection has `unreleased` exactly while that has exchanges, and is then in the list of its loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/exchange_priv.h"

#include "base/mem.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/queue_priv.h"
#include "broker/publish/reservation_priv.h"
#include "broker/publish/retain_write_priv.h"
#include "net/pace.h"

#define PUBREL_USEC USEC_SEC

/* The routed messages of one connection whose PUBREL has not come, the oldest first. */
struct broker_unreleased {
    struct list link;
    struct broker_conn *conn;
    usec_t due_at;
    struct stores_inbound_qos2 *exchange;
    size_t first, end, cap;
    size_t due_end; /* the exchanges before it are PUBREL_USEC old at due_at */
};

/* ---- routed messages without a PUBREL ---- */

static void unreleased_free(struct broker_unreleased *u)
{
    u->conn->publish.publisher->unreleased = NULL;
    list_del(&u->link);
    mem_free(u->exchange);
    mem_free(u);
}

static void schedule(struct broker_unreleased *u)
{
    struct broker_loop *l = u->conn->loop;
    u->due_at = broker_loop_now(l) + PUBREL_USEC;
    u->due_end = u->end;
    list_del(&u->link);
    list_push_back(&l->publish.exchanges.unreleased, &u->link);
    net_timer_set_by(l->net, &l->publish.exchanges.timer, u->due_at);
}

/* Makes room at the end with that of released exchanges. */
static void compact(struct broker_unreleased *u)
{
    memmove(u->exchange, u->exchange + u->first, (u->end - u->first) * sizeof *u->exchange);
    u->due_end = usec_until(u->first, u->due_end);
    u->end -= u->first;
    u->first = 0;
}

static void unreleased_add(const struct broker_waiting *w)
{
    struct broker_unreleased *u = w->conn->publish.publisher->unreleased;
    if (!u) {
        u = w->conn->publish.publisher->unreleased = mem_new(sizeof *u);
        u->conn = w->conn;
        list_init(&u->link);
    }
    if (u->end == u->cap && 2 * u->first > u->end)
        compact(u);

    u->exchange = mem_grow(u->exchange, &u->cap, u->end + 1, sizeof *u->exchange);
    u->exchange[u->end++] = (struct stores_inbound_qos2){w->packet_id, w->exchange.exchange};
    if (list_empty(&u->link))
        schedule(u);
}

/* Tells the inbox about the exchanges before `end`, and forgets them. Returns false if none is left. */
static bool note_routed(struct broker_unreleased *u, size_t end, usec_t patience)
{
    struct stores_session s = broker_inbox_of(u->conn);
    if (end > u->first) {
        stores_qos2_note_routed(u->conn->loop->stores, &s, u->exchange + u->first, end - u->first,
                                patience);
        u->first = end;
    }
    if (u->first < u->end)
        return true;

    unreleased_free(u);
    return false;
}

static struct broker_unreleased *unreleased_of(const struct broker_conn *c)
{
    return c->publish.publisher ? c->publish.publisher->unreleased : NULL;
}

/* Clients release in the order of the PUBRECs, so the search usually ends at once. */
static void unreleased_remove(struct broker_conn *c, uint16_t packet_id)
{
    struct broker_unreleased *u = unreleased_of(c);
    if (!u)
        return;

    size_t i = u->first;
    while (i < u->end && u->exchange[i].packet_id != packet_id)
        i++;
    if (i == u->end)
        return;

    memmove(u->exchange + u->first + 1, u->exchange + u->first,
            (i - u->first) * sizeof *u->exchange);
    if (++u->first == u->end)
        unreleased_free(u);
}

void broker_exchange_release(struct broker_conn *c, uint16_t packet_id, stores_done *done,
                             void *arg)
{
    struct stores_session s = broker_inbox_of(c);
    struct stores_packet packet = {.id = packet_id,
                                   .patience = broker_admission_release_patience(c)};
    unreleased_remove(c, packet_id);
    stores_qos2_release(c->loop->stores, &s, &packet, done, arg);

    if (unreleased_of(c) == NULL && c->packets_in_progress == 0)
        broker_reservation_renew(c, packet.patience);
}

void broker_exchange_flush(struct broker_conn *c, usec_t patience)
{
    broker_reservation_withdraw(c, patience);

    struct broker_unreleased *u = unreleased_of(c);
    if (u)
        (void)note_routed(u, u->end, /*patience=*/0);
}

/* A meter has gone into a tunnel. Its node may fail before the keep alive ends the connection. */
static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_exchanges *all = &l->publish.exchanges;
    for (struct broker_unreleased *u;
         (u = list_first(&all->unreleased, struct broker_unreleased, link)) != NULL;) {
        if (u->due_at > now) {
            net_timer_set(l->net, &all->timer, u->due_at);
            return;
        }
        if (note_routed(u, u->due_end, net_pace_patience_max(l->net)))
            schedule(u);
    }
}

void broker_exchange_conn_deinit(struct broker_conn *c)
{
    if (unreleased_of(c))
        unreleased_free(unreleased_of(c));
}

void broker_exchange_init(struct broker_loop *l)
{
    list_init(&l->publish.exchanges.unreleased);
    net_timer_init(&l->publish.exchanges.timer, on_timer, l);
}

void broker_exchange_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->publish.exchanges.timer);
}

/* ---- the packet identifier ---- */

static void on_received(void *arg, const struct stores_exchange *exchange)
{
    struct broker_waiting *w = arg;
    enum outcome outcome = exchange->outcome;
    w->exchange = *exchange;
    if (unlikely(exchange->assigned.n > 0))
        w->assigned = str_dup(exchange->assigned);

    if (outcome == OUTCOME_OK && exchange->track != 0) {
        broker_reservation_identify(w);
    } else if (outcome == OUTCOME_OK) { /* nothing else refers to this copy yet */
        w->msg->exchange = exchange->exchange;
        w->msg->incarnation = broker_inbox_of(w->conn).incarnation;
    } else if (outcome == OUTCOME_E_CONFLICT || outcome == OUTCOME_E_NO_SESSION) {
        /* The session was given up during an absence. The client repeats the message elsewhere. */
        broker_queue_refuse(w, BROKER_E_UNAVAILABLE);
        if (w->conn->is_open)
            broker_conn_kick_for_store(w->conn);
    } else {
        /* After a refusal the client would use the packet identifier for another message. */
        w->may_be_delivered |= outcome == OUTCOME_E_UNKNOWN;
        broker_queue_refuse(w, broker_result_of(outcome));
    }
    broker_queue_meet(w, BROKER_NEED_EXCHANGE);
}

/* Receivers may have the message already. Without a PUBREC, the client repeats it under the same reservation. */
static void on_reserved_received(void *arg, const struct stores_exchange *exchange)
{
    struct broker_waiting *w = arg;
    if (exchange->outcome == OUTCOME_OK && exchange->exchange == w->exchange.exchange) {
        broker_delivery_end(w, BROKER_OK);
        return;
    }

    w->exchange.outcome = OUTCOME_E_UNKNOWN;
    w->may_be_delivered = true;
    if (w->publisher != NULL)
        broker_queue_refuse(w, BROKER_E_UNAVAILABLE);
    if (w->conn->is_open)
        broker_conn_kick_for_store(w->conn);
    broker_delivery_end(w, BROKER_E_UNAVAILABLE);
}

void broker_exchange_begin(struct broker_waiting *w, uint16_t packet_id)
{
    struct stores_session s = broker_inbox_of(w->conn);
    struct stores_packet packet = {
        .id = packet_id, .content = w->content, .patience = broker_admission_commit_patience(w)};
    if (w->is_retain)
        packet.writer = broker_retain_writer_of(w);

    w->packet_id = packet_id;
    bool is_alone = unreleased_of(w->conn) == NULL && w->conn->packets_in_progress == 1;
    bool is_reserved = broker_reservation_take(w, is_alone);
    if (is_reserved) {
        broker_reservation_identify(w);
        w->deliveries_left++;
    } else {
        w->needs |= BROKER_NEED_EXCHANGE;
    }

    stores_qos2_receive(w->loop->stores, &s, &packet, w->conn->conn_id,
                        is_reserved ? on_reserved_received : on_received, w);
}

struct refusal {
    struct broker_waiting *waiting;
    void (*acknowledge)(struct broker_waiting *w);
};

static void on_refusal_released(void *arg, enum outcome outcome)
{
    struct refusal refusal = *(struct refusal *)arg;
    struct broker_conn *c = refusal.waiting->conn;
    mem_free(arg);

    /* Without PUBREC the client repeats the message on its next connection. */
    if (outcome != OUTCOME_OK && outcome != OUTCOME_E_NO_SUB && c->is_open)
        broker_conn_kick_for_store(c);
    refusal.acknowledge(refusal.waiting);
}

void broker_exchange_end(struct broker_waiting *w, void (*acknowledge)(struct broker_waiting *w))
{
    const struct broker_conn *c = w->conn;
    bool is_stored = w->exchange.outcome == OUTCOME_OK;
    if (is_stored && !broker_result_is_error(w->result) && !w->exchange.is_routed)
        unreleased_add(w);

    /* After a PUBREC with an error, the packet identifier stands for a new message [MQTT-4.3.3-9], which
     * must not get the number of this one. MQTT 3 has no such PUBREC: its clients repeat the message. */
    if (!is_stored || !broker_result_is_error(w->result) || !c->is_open ||
        session_version(c->session) != CODEC_MQTT_V5) {
        acknowledge(w);
        return;
    }

    struct stores_session s = broker_inbox_of(c);
    struct stores_packet packet = {.id = w->packet_id};
    stores_qos2_release(w->loop->stores, &s, &packet, on_refusal_released,
                        mem_dup(&(struct refusal){w, acknowledge}, sizeof(struct refusal)));
}
