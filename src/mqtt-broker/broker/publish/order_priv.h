/* The order in which the packets of one client take effect.
 *
 * Most packets take effect at once. These take longer: SUBSCRIBE and UNSUBSCRIBE, which change routes
 * of the cluster; a retained PUBLISH, which is stored before it is matched; and a QoS 2 PUBLISH of a
 * persistent session, whose packet identifier is stored first (publish.c). Later packets of the
 * client must not overtake them.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/deliver/retained_priv.h"
#include "broker/publish/publishing_priv.h"

/* Tells whether the next packet must stay unread until earlier ones have taken effect. type:
 * codec_mqtt_type. */
bool broker_order_is_blocked(const struct broker_conn *c, uint8_t type);

static inline bool broker_order_has_unmatched(const struct broker_conn *c)
{
    const struct broker_publish_queues *q = c->publish.queues;
    return q && (q->ordered_bytes | q->held_count | q->receiving_count);
}

static inline bool broker_order_must_wait(const struct broker_conn *c, uint8_t type)
{
    return unlikely((c->subscribing | c->unsubscribing | broker_retained_first_pages(c)) ||
                    broker_order_has_unmatched(c)) &&
           broker_order_is_blocked(c, type);
}

struct broker_publish_queues *broker_order_queues_ensure(struct broker_conn *c);

/* The client gets its CONNACK although the wills of its earlier connections are not published yet. */
void broker_order_note_former_wills(struct broker_conn *c);
/* Resumes reading when these wills are published, or ends the connection. */
void broker_order_await_wills(struct broker_conn *c);

/* Tells whether this PUBLISH must stay unread until these wills are published. A birth that overtook
 * its will would replace it in the store, and subscribers would never learn of the disconnect. Other
 * messages do not wait, so that a will that cannot be published stops no telemetry. */
static inline bool broker_order_must_wait_for_wills(struct broker_conn *c,
                                                    const struct codec_mqtt_packet *publish)
{
    const struct broker_publish_queues *q = c->publish.queues;
    bool is_retain = publish->flags & 1;
    if (likely(!is_retain || !q || !q->has_former_wills))
        return false;

    broker_order_await_wills(c);
    return true;
}

/* Tells whether broker_order_put must take the message. That is so for a retained message, for a
 * message behind a waiting one of the same client, and for a message that matches a pending
 * subscription. */
bool broker_order_is_needed(const struct broker_publishing *p);

/* Stores the message if it is retained, and matches it after the earlier messages of its
 * publisher. */
void broker_order_put(struct broker_publishing *p);

void broker_order_init(struct broker_loop *l);
/* Fails the messages that wait for a turn, as the stores are gone. */
void broker_order_stop(struct broker_loop *l);
void broker_order_deinit(struct broker_loop *l);
