/* Sends a large payload ahead of its message, so that only its publisher waits for a narrow link.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publishing_priv.h"
#include "cluster/parcel.h"

static inline bool broker_ahead_is_large(const struct codec_msg *msg)
{
    return unlikely(msg->payload.n >= CLUSTER_PARCEL_BYTES_MIN);
}

/* Tells whether such a payload has to go ahead to another node. */
bool broker_ahead_is_needed(const struct broker_publishing *p);

/* If so, sends it for a message that has joined the queue of its publisher, and adds BROKER_NEED_PARCEL. */
void broker_ahead_send(struct broker_waiting *w);

/* Tells whether a payload of c is on its way. */
static inline bool broker_ahead_is_sending(const struct broker_conn *c)
{
    return c->publish.publisher && c->publish.publisher->ahead_bytes > 0;
}

/* Tells whether its next PUBLISH must stay unread. */
bool broker_ahead_is_full(const struct broker_conn *c);

/* The message waits for a full queue, and is charged there. Accepts NULL. */
void broker_ahead_end_charge(struct broker_ahead *a);
/* The publish has ended. Accepts NULL. */
void broker_ahead_free(struct broker_ahead *a);
