/* Reserves the exchange for the next QoS 2 message of a client that waits for each PUBCOMP.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publishing_priv.h"

/* Call it for each PUBLISH that the inbox must store. is_alone: the connection has no other exchange.
 * Returns true if it has set w->exchange, so that the message can be routed now. */
bool broker_reservation_take(struct broker_waiting *w, bool is_alone);

/* Gives the message the identity by which its receivers recognise a reserved exchange, and sets its floor. */
void broker_reservation_identify(struct broker_waiting *w);

/* The release of the only exchange has been sent with this patience, and no packet is in progress. */
void broker_reservation_renew(struct broker_conn *c, usec_t patience);

/* Call it before the detach, with its patience. */
void broker_reservation_withdraw(struct broker_conn *c, usec_t patience);
