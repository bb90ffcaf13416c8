/* Keeps the record of a persistent session about its publishes of QoS 2.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publishing_priv.h"

/* Stores the packet identifier of a queued message. The routing waits for that with BROKER_NEED_EXCHANGE,
 * unless the exchange was reserved. */
void broker_exchange_begin(struct broker_waiting *w, uint16_t packet_id);

/* The publish has ended. Calls `acknowledge`, now or when its PUBREC may be sent. */
void broker_exchange_end(struct broker_waiting *w, void (*acknowledge)(struct broker_waiting *w));

/* The PUBREL has come. Removes the packet identifier from the inbox, as stores_qos2_release does. */
void broker_exchange_release(struct broker_conn *c, uint16_t packet_id, stores_done *done,
                             void *arg);

/* Tells the inbox about all routed messages without a PUBREL. Call it before the detach, with its patience. */
void broker_exchange_flush(struct broker_conn *c, usec_t patience);

void broker_exchange_conn_deinit(struct broker_conn *c);
void broker_exchange_init(struct broker_loop *l);
void broker_exchange_deinit(struct broker_loop *l);
