/* The order in which the packets of one client take effect.
 *
 * Most packets take effect at once. SUBSCRIBE and UNSUBSCRIBE take longer, as they change routes of the
 * cluster, and so may a PUBLISH (queue.c). Later packets of the client must not overtake them, nor may its
 * next connection.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/deliver/retained_priv.h"
#include "broker/publish/queue_priv.h"

/* Tells whether the next packet must stay unread until earlier ones have taken effect. type:
 * codec_mqtt_type. */
bool broker_order_is_blocked(const struct broker_conn *c, uint8_t type);

static inline bool broker_order_must_wait(const struct broker_conn *c, uint8_t type)
{
    return unlikely((c->subscribing | c->unsubscribing | broker_retained_first_pages(c)) ||
                    broker_queue_has_messages(c)) &&
           broker_order_is_blocked(c, type);
}

/* The client gets its CONNACK although the wills of its earlier connections are not published yet. */
void broker_order_note_former_wills(struct broker_conn *c);
/* Resumes reading when these wills are published, or ends the connection. */
void broker_order_await_wills(struct broker_conn *c);

/* Tells whether this PUBLISH must stay unread until these wills are published. If a birth overtook
 * its will, subscribers would never learn of the disconnect. Other
 * messages do not wait, so that a will that cannot be published stops no telemetry. */
static inline bool broker_order_must_wait_for_wills(struct broker_conn *c,
                                                    const struct codec_mqtt_packet *publish)
{
    const struct broker_publisher *publisher = c->publish.publisher;
    bool is_retain = publish->flags & 1;
    if (likely(!is_retain || !publisher || !publisher->has_former_wills))
        return false;

    broker_order_await_wills(c);
    return true;
}

/* The bits of broker_conn.unconfirmed. Nodes share theirs by hash. */
#define BROKER_ORDER_LOOPS_BIT 0x80u
static inline uint8_t broker_order_node_bit(const struct uuid *node)
{
    return (uint8_t)(1u << (node->b[0] ^ node->b[15]) % 7);
}

/* A message of c, which may be NULL, is on its way there, and its publish does not wait for that. */
static inline void broker_order_note_sent_to_node(struct broker_conn *c, const struct dist_node *to)
{
    if (c)
        c->unconfirmed |= broker_order_node_bit(&to->uuid);
}

static inline void broker_order_note_sent_to_loop(struct broker_conn *c)
{
    if (c)
        c->unconfirmed |= BROKER_ORDER_LOOPS_BIT;
}

/* The connection has ended. Its messages that are still on their way count as packets in progress from now
 * on. True: the end of the last one detaches the connection, possibly before this returns. */
bool broker_order_await_unconfirmed(struct broker_conn *c);
