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
static inline bool broker_order_must_wait(const struct broker_conn *c, uint8_t type)
{
    return unlikely(c->subscribing | c->unsubscribing | broker_retained_first_pages(c) |
                    c->publish.held_count | c->publish.receiving_count |
                    c->publish.ordered_bytes) &&
           broker_order_is_blocked(c, type);
}

static inline bool broker_order_has_unmatched(const struct broker_conn *c)
{
    return c->publish.ordered_bytes > 0 || c->publish.held_count > 0 ||
           c->publish.receiving_count > 0;
}

/* Tells whether broker_order_put must take the message. That is so for a retained message, for a
 * message behind a waiting one of the same client, and for a message that matches a pending
 * subscription. */
bool broker_order_is_needed(const struct broker_publishing *p);

/* Stores the message if it is retained, and matches it after the earlier messages of its
 * publisher. */
void broker_order_put(struct broker_publishing *p);

void broker_order_init(struct broker_loop *l);
void broker_order_deinit(struct broker_loop *l);
