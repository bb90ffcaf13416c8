/* Finds the packets that overtake a waiting PUBLISH of their client.
 *
 * The functions copy the next such packet of the unused input to `bytes`. The caller must handle it.
 * They return false if there is none for now.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

typedef bool broker_overtake_next(struct broker_conn *c, struct buf *bytes,
                                  struct codec_mqtt_packet *out);

/* Acknowledgements and pings. During a wait for room also DISCONNECT. */
broker_overtake_next broker_overtake_next_answer;

/* DISCONNECT. Each call begins at the first unused packet. */
broker_overtake_next broker_overtake_next_disconnect;

/* SUBSCRIBE and UNSUBSCRIBE, during a wait for room. Libraries repeat their messages before they
 * subscribe again, and the client may be the reader that makes the room. */
broker_overtake_next broker_overtake_next_request;

/* Tells whether the packet at this offset of the unused input was handled before its turn. */
static inline bool broker_overtake_is_done(const struct broker_conn *c, size_t offset,
                                           const struct codec_mqtt_packet *packet)
{
    if (unlikely(offset < c->client.ahead_bytes) && session_may_overtake(packet))
        return true;
    return unlikely(offset < c->client.requested_bytes) && session_is_request(packet);
}

/* The first `used` bytes have left the input. */
static inline void broker_overtake_advance(struct broker_conn *c, size_t used)
{
    c->client.ahead_bytes -= (uint32_t)usec_min(used, c->client.ahead_bytes);
    c->client.requested_bytes -= (uint32_t)usec_min(used, c->client.requested_bytes);
}

/* Tells whether the unread input has a DISCONNECT that discards the will. */
bool broker_overtake_withdraws_will(struct broker_conn *c);
