/* Decides where a message for a shared subscription goes: to its queue, or directly to a member.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/loop_priv.h"
#include "broker/route/target_priv.h"
#include "dist/index.h"

/* Tells whether the message goes to the queue of the group. It need not if only clean sessions can get
 * it, and only at QoS 0; in $oshare, that must hold for all messages. It cannot while a node has an older version. */
bool broker_share_has_queue(const struct broker_loop *l, const struct broker_target_group *g,
                            const struct codec_msg *msg);
/* That queue as a receiver; its options select the lane of the publisher. The name is in the arena. */
struct stores_receiver broker_share_queue(struct arena *a, const struct broker_target_group *g,
                                          const struct codec_msg *msg);

/* Notes that a persistent session is connected to this node, or no longer. */
void broker_share_set_connected(struct broker *b, struct str client, uint64_t incarnation,
                                bool is_connected);

/* Persistent members that are not connected, as their inboxes said for one message, by
 * broker_share_member_id. */
struct broker_asked_members {
    const uint64_t *member;
    uint32_t count;
};
bool broker_share_was_asked(const struct broker_asked_members *a, const struct dist_receiver *r);

/* Chooses a member, or returns NULL when none is left. For $share the members take turns; members
 * that are stalled, persistent but not connected, or in `asked` are skipped while another member
 * can take the message. For $oshare a publisher keeps its member while that member exists
 * (rendezvous hashing), so that only the publishers of a leaving member move. asked may be NULL. */
const struct dist_receiver *broker_share_pick(struct broker_loop *l,
                                              const struct broker_target_group *g,
                                              const struct codec_msg *msg,
                                              const struct broker_asked_members *asked);
/* The same, but a repetition of this will or exchange gets the same member while the members stay. */
const struct dist_receiver *broker_share_pick_for_exchange(const struct broker_target_group *g,
                                                           const struct codec_msg *msg);

/* Tells whether to offer the message to this persistent member only if it is connected. In a
 * cluster only its inbox knows that, and another member might take the message. */
bool broker_share_needs_online_check(const struct broker_loop *l, const struct dist_group *g,
                                     const struct dist_receiver *r);

/* Skips this member for a while, as its inbox said that it is not connected. */
void broker_share_mark_offline(struct broker_loop *l, uint64_t member);

/* Identifies a member after the turn, when pointers into the index are no longer valid. */
uint64_t broker_share_member_id(const struct dist_receiver *r);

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
