/* Sends a large payload ahead of its message, so that only its publisher waits for a narrow link.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/room_priv.h"
#include "cluster/parcel.h"

bool broker_ahead_start(struct broker_publishing *p, broker_room_answered *answered);

/* True: the publish must wait for `answered`, as after broker_room_ask. */
static inline bool broker_ahead_send(struct broker_publishing *p, broker_room_answered *answered)
{
    return unlikely(p->msg->payload.n >= CLUSTER_PARCEL_BYTES_MIN) &&
           broker_ahead_start(p, answered);
}

/* Tells whether a payload of c is on its way. */
static inline bool broker_ahead_is_sending(const struct broker_conn *c)
{
    return c->publish.queues && c->publish.queues->ahead_bytes > 0;
}

/* Tells whether its next PUBLISH must stay unread. */
bool broker_ahead_is_full(const struct broker_conn *c);

/* The message waits for a full queue, and is charged there. Accepts NULL. */
void broker_ahead_end_charge(struct broker_ahead *a);
/* The publish has ended. Accepts NULL. */
void broker_ahead_free(struct broker_ahead *a);
