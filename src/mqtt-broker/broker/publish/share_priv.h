/* Decides where a message for a shared subscription goes: to its queue, or directly to a member.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/loop_priv.h"
#include "broker/route/target_priv.h"
#include "dist/index.h"

/* Tells whether the message goes to the queue of the group. It need not if only clean sessions can get
 * it, and only at QoS 0; in $oshare, that must hold for all messages. */
bool broker_share_has_queue(const struct broker_loop *l, const struct broker_target_group *g,
                            const struct codec_msg *msg);
/* That queue as a receiver; its options select the lane of the publisher. The name is in the arena. */
struct stores_receiver broker_share_queue(struct arena *a, const struct broker_target_group *g,
                                          const struct codec_msg *msg);

/* Chooses a member of a group without a queue, or returns NULL when none is left. For $share the members
 * take turns, and a stalled one is skipped while another can take the message. For $oshare a publisher
 * keeps its member while that member exists (rendezvous hashing), so that only the publishers of a
 * leaving member move. */
const struct dist_receiver *broker_share_pick(struct broker_loop *l,
                                              const struct broker_target_group *g,
                                              const struct codec_msg *msg);
/* The same, but a repetition of this will or exchange gets the same member while the members stay. */
const struct dist_receiver *broker_share_pick_for_exchange(const struct broker_target_group *g,
                                                           const struct codec_msg *msg);

/* The conn_id of a live member on its node. The route has it as its client name, in hexadecimal. */
static inline uint64_t broker_share_conn_id(const struct dist_receiver *r)
{
    uint64_t v = 0;
    for (uint16_t i = 0; i < r->client_len && i < 16; i++) {
        uint8_t x = (uint8_t)r->client[i];
        v = v << 4 | (uint64_t)(x <= '9' ? x - '0' : x - 'a' + 10);
    }
    return v;
}
