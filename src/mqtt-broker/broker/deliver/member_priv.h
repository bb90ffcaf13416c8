/* A connection as a member of a shared subscription or a named queue: it takes messages from that queue.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/hash.h"
#include "broker/core/conn_priv.h"
#include "stores/group.h"

struct broker_member_options {
    uint8_t qos;
    bool is_as_published;
    uint32_t sub_id;
    bool wants_notice;   /* DEFINITION_PROP_NOTIFY */
    uint64_t revision;   /* DEFINITION_PROP_REVISION; 0: none */
    uint32_t member_max; /* for a new shared subscription; 0: no limit */
    /* The client has a handler only for the topics of this filter. Empty: for all. */
    struct str handled;
};

/* The lane of a message in $oshare. */
static inline uint8_t broker_member_lane_of(const struct codec_msg *msg)
{
    return (uint8_t)hash_str(msg->publisher, 0);
}

/* Makes c a member, or changes its options. filter: as in SUBSCRIBE. done (may be NULL) is called
 * when the queue has answered or failed to, possibly at once. */
void broker_member_subscribe(struct broker_conn *c, struct str filter,
                             const struct broker_member_options *options, void (*done)(void *arg),
                             void *arg);
/* The same for a subscription of a continued session. It gets messages when the client repeats its
 * SUBSCRIBE, or after a short wait. */
void broker_member_return(struct broker_conn *c, struct str filter,
                          const struct broker_member_options *options);
/* After that: 0, or the reason code that refuses the subscription. SERVER_UNAVAILABLE: a named
 * queue has not answered. */
uint8_t broker_member_refusal(const struct broker_conn *c, struct str filter);
/* c gets no further messages of the group. It may still acknowledge those in flight. */
void broker_member_unsubscribe(struct broker_conn *c, struct str filter, void (*done)(void *arg),
                               void *arg);
/* Makes a continued session a member of its shared subscriptions. filters: for
 * stores_session_filter. */
void broker_member_resume(struct broker_conn *c, struct str filters);
/* The access rules have changed: c leaves and joins its named queues, and with a persistent session its
 * groups. */
void broker_member_reauthorize(struct broker_conn *c);
/* The connection has ended: its unacknowledged messages return to their groups. is_by_client: the
 * server has not chosen to end it. */
void broker_member_conn_ended(struct broker_conn *c, bool is_by_client);

/* SESSION_FX_LEASE_DONE */
void broker_member_acknowledged(void *lease, uint8_t reason, uint32_t overtaken);
static inline bool broker_member_exists(const struct broker_conn *c)
{
    return c->deliver.members != NULL;
}

/* Sends and fetches messages, and reports the progress. For connections with members. */
void broker_member_turn_end(struct broker_conn *c);

/* Callbacks of the stores: stores_host.leased and .verify. arg is the broker. */
bool broker_member_on_leased(void *arg, unsigned loop, const struct stores_leased *leased);
void broker_member_on_verify(void *arg, unsigned loop);

void broker_member_init(struct broker_loop *l);
/* Call it before the connections are freed. */
void broker_member_deinit(struct broker_loop *l);

bool broker_member_is_in(const struct broker_conn *c, struct str filter);
/* Tells whether f is $share/$queue:NAME/FILTER, and c reads that queue, but not with this FILTER. */
bool broker_member_has_other_filter(const struct broker_conn *c,
                                    const struct codec_topic_filter *f);
/* Appends a line $queue/NAME for each queue that c subscribes to and may not read. */
void broker_member_put_denied(const struct broker_conn *c, struct buf *out);
