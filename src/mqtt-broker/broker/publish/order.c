/* The order in which the packets of one client take effect.
 *
 * 1. A packet is read when the earlier ones of other kinds have taken effect.
 * 2. The wills of former connections are published before a retained message is read.
 * 3. A connection keeps its claim until its messages have reached the nodes of their subscribers, unless
 *    such a node has failed.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/order_priv.h"

#include "base/mem.h"
#include "broker/peer/forward_priv.h"
#include "broker/publish/ahead_priv.h"
#include "broker/publish/room_priv.h"
#include "broker/report/failing_priv.h"

/* ---- within a connection ---- */

/* A packet waits for earlier packets of another kind. Packets of the same kind may overlap. */
bool broker_order_is_blocked(const struct broker_conn *c, uint8_t type)
{
    switch (type) {
    case CODEC_MQTT_PUBLISH:
        return c->subscribing + c->unsubscribing + broker_retained_first_pages(c) > 0 ||
               broker_queue_is_full(c) || broker_room_is_waiting(c) || broker_ahead_is_full(c);
    case CODEC_MQTT_SUBSCRIBE:
        return c->unsubscribing > 0 || broker_queue_has_messages(c);
    case CODEC_MQTT_UNSUBSCRIBE:
        return c->subscribing + broker_retained_first_pages(c) > 0 || broker_queue_has_messages(c);
    default:
        return false;
    }
}

/* ---- behind the previous connection ---- */

void broker_order_note_former_wills(struct broker_conn *c)
{
    broker_publisher_ensure(c)->has_former_wills = true;
}

static void await_wills_done(void *arg, enum outcome outcome)
{
    struct broker_conn *c = arg;
    if (outcome == OUTCOME_OK) {
        c->publish.publisher->has_former_wills = false;
        broker_conn_resume_reading(c);
    } else if (c->is_open) { /* the client repeats the message on its next connection */
        broker_failing_note_unavailable(c, ALARM_REASON_PUBLISH_UNAVAILABLE, STR(""),
                                        c->publish.publisher->wills_asked_at);
        broker_conn_kick(c, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
    }
    broker_conn_unref(c);
}

void broker_order_await_wills(struct broker_conn *c)
{
    if (c->publish.publisher->wills_asked_at != 0)
        return;

    c->publish.publisher->wills_asked_at = broker_loop_now(c->loop);
    broker_conn_ref(c);
    stores_await_wills(c->loop->stores, c->tenant->name.view, session_client_id(c->session),
                       await_wills_done, c);
}

/* ---- before the next connection ---- */

struct confirmation {
    struct broker_forward_waiter waiter;
    struct broker_conn *conn;
};

/* A broker that stops has freed its connections before its links. */
static void on_loops_confirmed(struct broker_loop *l, void *conn)
{
    if (!l->broker->is_stopping)
        broker_conn_packet_end(conn);
}

static void on_node_confirmed(struct broker_loop *l, struct broker_forward_waiter *waiter)
{
    struct confirmation *confirmation = container_of(waiter, struct confirmation, waiter);
    on_loops_confirmed(l, confirmation->conn);
    mem_free(confirmation);
}

static struct broker_forward_waiter *waiter_for_node(void *conn, const struct uuid *node)
{
    struct broker_conn *c = conn;
    if (!(c->unconfirmed & broker_order_node_bit(node)))
        return NULL;

    struct confirmation *confirmation = mem_new(sizeof *confirmation);
    confirmation->waiter.done = on_node_confirmed;
    confirmation->conn = c;
    broker_conn_packet_begin(c);
    return &confirmation->waiter;
}

/* A sensor sends 1 with QoS 0, connects to another node and sends 2. The link from its first node to that
 * of a dashboard has lost a packet, so 2 would arrive first. */
bool broker_order_await_unconfirmed(struct broker_conn *c)
{
    uint8_t unconfirmed = c->unconfirmed;
    if (unconfirmed & ~BROKER_ORDER_LOOPS_BIT)
        broker_forward_confirm(c->loop, waiter_for_node, c);
    c->unconfirmed = 0;

    if (!(unconfirmed & BROKER_ORDER_LOOPS_BIT) || !broker_loop_link_has_pending(c->loop))
        return c->packets_in_progress > 0;

    broker_conn_packet_begin(c);
    broker_loop_link_await(c->loop, on_loops_confirmed, c);
    return true;
}
