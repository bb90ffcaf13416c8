/* The state of one PUBLISH while it is being delivered.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publish_priv.h"
#include "broker/route/target_priv.h"

struct broker_loop_link_send;
struct broker_lookup;

/* The acknowledgement of a PUBLISH, sent when all its deliveries have ended. */
struct broker_pending_ack {
    struct broker_conn *conn;      /* gets the acknowledgement; NULL: none is due */
    struct broker_conn *publisher; /* for reports; NULL: no connected client */
    struct broker_loop *loop;
    struct broker_tenant *tenant;
    uint64_t token;                  /* names the publish in the session of the publisher */
    struct broker_publish_done done; /* for a message without a connection */
    usec_t began;
    uint32_t deliveries_left;
    uint32_t dropped; /* persistent sessions whose queue was full */
    enum broker_result result;
    uint8_t qos;
    uint16_t packet_id;              /* if the inbox of the publisher stores it; else 0 */
    size_t len;                      /* bytes of topic and payload */
    struct codec_msg *msg;           /* the message, while the inbox stores a packet identifier */
    struct list link;                /* in inbox_reader.receiving during that time */
    struct stores_exchange exchange; /* the answer of the inbox */
    bool is_ready;                   /* in that list: it only waits for earlier publishes */
    bool may_be_delivered; /* a receiver may have the message although the publish failed */
    bool must_repeat;      /* disconnect the client instead of refusing the message */
    uint32_t topic_len;
    char topic[]; /* for reports */
};

/* One message that is being delivered. */
struct broker_publishing {
    struct broker_loop *loop;
    struct broker_tenant *tenant;
    struct broker_conn *conn; /* the publisher; NULL: no connected client */
    uint64_t from_conn_id;
    uint64_t token;          /* names the publish in the session; 0: no acknowledgement is due */
    uint64_t exchange_floor; /* lowest QoS 2 exchange of the publisher that is not released */
    const struct codec_msg *msg;
    const struct broker_publish_done *done;
    struct broker_pending_ack *pending_ack; /* NULL until the first delivery begins */
    size_t receiver_count;
    size_t stored_count;          /* the number of persistent sessions among the receivers */
    struct broker_lookup *lookup; /* another node matched it; NULL: the index of this node did */
    bool may_be_delivered;        /* for the pending acknowledgement */
    bool is_held;                 /* delivery goes on later (held_publish.c) */
    enum broker_result result;
};

/* Adds a delivery to the pending acknowledgement. End it with broker_delivery_end. */
struct broker_pending_ack *broker_delivery_begin(struct broker_publishing *p);

/* Notes that a subscriber has the message or may get it, so that it is not refused any more. */
static inline void broker_publishing_note_sent(struct broker_publishing *p)
{
    p->may_be_delivered = true;
    if (p->pending_ack)
        p->pending_ack->may_be_delivered = true;
}

/* Ends one delivery. The acknowledgement gets the highest result of all deliveries and leaves with
 * the last one. */
void broker_delivery_end(struct broker_pending_ack *ack, enum broker_result result);

/* Finds the receivers and sends the message to them, or holds it until they are known (is_held). */
void broker_publishing_match(struct broker_publishing *p);

/* Sends the message to all targets. */
void broker_publishing_fan_out(struct broker_publishing *p, const struct broker_targets *t);

/* Stores the message in the inboxes of `in` as one delivery. The first `ordinary_count` entries are
 * ordinary subscriptions and the rest are shared ones. A session gets the message once for all its
 * ordinary subscriptions, and once for each shared one. */
void broker_publishing_store(struct broker_publishing *p, const struct dist_receiver *const *in,
                             size_t count, size_t ordinary_count);

/* The receivers that the limits of the tenant allow, in the arena of the loop. */
struct stores_receiver *broker_publishing_admit_receivers(struct broker_publishing *p,
                                                          const struct dist_receiver *const *in,
                                                          size_t count, size_t ordinary_count,
                                                          size_t *out_count) must_use;

/* Raise an event about a publish, with its publisher and topic. */
void broker_publishing_report(const struct broker_publishing *p, enum telemetry_event_id id);
void broker_pending_ack_report(const struct broker_pending_ack *ack, enum telemetry_event_id id);

struct stores_origin broker_publishing_origin(const struct broker_publishing *p); /* for inserts */

/* Ends a delivery to inboxes. */
void broker_publishing_inserted(struct broker_pending_ack *ack, const struct stores_inserted *r);

/* Sends the message to another node, as a delivery for QoS 1 and 2. Returns false if it was not sent. */
bool broker_publishing_send_to_node(struct broker_publishing *p, const struct dist_node *to,
                                    const struct broker_loop_link_send *send);

/* Tells whether the message goes straight into the queue of a shared subscription (group.c). */
bool broker_publishing_is_for_queue(const struct broker_publishing *p,
                                    const struct broker_target_group *g);
/* Sends the message to one member of a shared subscription (group.c). Returns the member if the
 * caller has to store the message for it, else NULL. */
const struct dist_receiver *broker_publishing_send_to_group(struct broker_publishing *p,
                                                            const struct broker_target_group *g);

/* Returns 0 when all deliveries have ended; *out_reason is then for the acknowledgement. Returns
 * BROKER_PUBLISH_E_PENDING while deliveries are left. */
must_use int broker_publishing_end(struct broker_publishing *p, uint8_t *out_reason);
