/* The state of one PUBLISH while it is being delivered.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publish_priv.h"
#include "broker/route/target_priv.h"

struct broker_ahead;
struct broker_loop_link_send;
struct broker_lookup;

/* The answers that a message in the queue of its publisher may wait for (queue.c). */
enum broker_need {
    BROKER_NEED_EXCHANGE =
        1,                /* the inbox of the publisher stores the packet identifier (exchange.c) */
    BROKER_NEED_ROOM = 2, /* stored queues that may be full (room.c) */
    BROKER_NEED_PARCEL = 4, /* a large payload is on its way to other nodes (ahead.c) */
    BROKER_NEED_RETAIN = 8, /* the retain store (retain_write.c) */
};
/* Until it has these, a message has no effect, and may still be refused to everybody. */
#define BROKER_NEEDS_TO_START (BROKER_NEED_EXCHANGE | BROKER_NEED_ROOM | BROKER_NEED_PARCEL)

/* A publish that outlasts the call that began it. It waits for its deliveries, and a stay in the queue of
 * its publisher is one of them. */
struct broker_waiting {
    struct broker_conn *conn; /* NULL: no connected client has published it */
    struct broker_loop *loop;
    struct broker_tenant *tenant;
    uint64_t token; /* names the publish in the session; 0: no acknowledgement is due */
    struct broker_publish_done done; /* for a message without a connection */
    struct gate_ticket ticket[BROKER_GATE_COUNT];
    uint64_t broadcast_cost; /* its part of broker_flows.broadcast_cost */
    uint64_t planned_bytes;  /* its part of broker_admission.planned_bytes */
    usec_t began;
    usec_t patience; /* from `began` on, for all its commits together */
    usec_t first_commit_at;
    size_t len; /* bytes of topic and payload */
    uint32_t deliveries_left;
    uint32_t dropped; /* persistent sessions whose queue was full */
    enum broker_result result;
    uint32_t content; /* as in struct session_publish */
    uint8_t qos;
    bool is_retain;
    bool is_dup;           /* the flag of its PUBLISH */
    bool may_be_delivered; /* a receiver may have the message although the publish failed */
    bool may_be_retained;  /* so may the retain store */
    bool must_repeat;      /* disconnect the client instead of refusing the message */

    /* The other fields are for a message that has joined a queue. */
    struct broker_publisher *publisher; /* NULL: it is not in the queue, or no longer */
    struct list link;
    struct codec_msg *msg; /* a copy */
    uint64_t number;       /* grows with each message that joins a queue of the loop */
    uint64_t pending_last; /* number of the last pending subscription that applies to it */
    usec_t started_at;
    enum broker_result refusal; /* not BROKER_OK: nobody gets the message */
    uint8_t needs;              /* enum broker_need */
    bool is_started;
    bool is_behind_failure;   /* that is the reason for its refusal */
    bool is_refused_for_room; /* or this, also for the failed message before it */
    bool is_obsolete;         /* a will that the next connection of its client has passed */
    bool is_from_store;       /* a retained message that is stored already */
    bool may_find_no_room;    /* a queue that is nearly full may still refuse it */
    bool has_waited_for_room; /* room.c has charged it */
    uint32_t room_question_count;
    uint16_t packet_id;              /* if the inbox of the publisher stores it; else 0 */
    struct stores_exchange exchange; /* the answer of the inbox about that */
    struct str_owned assigned;       /* a copy of that part of it */
    struct broker_ahead *ahead;
    struct broker_lookup *lookup; /* NULL: the index of this node was never partial */

    uint32_t topic_len;
    char topic[]; /* for reports */
};

/* A publish while it is being routed, on the stack. */
struct broker_publishing {
    struct broker_loop *loop;
    struct broker_tenant *tenant;
    struct broker_conn *conn; /* the publisher; NULL: no connected client */
    uint64_t token;           /* names the publish in the session; 0: no acknowledgement is due */
    const struct codec_msg *msg;
    const struct broker_publish_done *done;
    struct broker_flows *flows;     /* without conn: those that have admitted it, or NULL */
    struct broker_waiting *waiting; /* NULL until the first delivery begins */
    size_t receiver_count;
    uint64_t audience;            /* as in struct broker_targets */
    size_t stored_count;          /* the number of persistent sessions among the receivers */
    struct broker_lookup *lookup; /* another node matched it; NULL: the index of this node did */
    uint32_t content;             /* these three: for the waiting publish */
    bool is_dup, may_be_delivered;
    bool is_continued_later;
    enum broker_result result;
};

static inline uint64_t broker_publishing_conn_id(const struct broker_publishing *p)
{
    return p->conn ? p->conn->conn_id : 0;
}

/* A publish that ends at once allocates nothing. */
struct broker_waiting *broker_waiting_ensure(struct broker_publishing *p);

void broker_waiting_free(struct broker_waiting *w);

/* Begins a delivery to so many queues, as stores_receivers_weight counts them. End it with broker_delivery_end. */
struct broker_waiting *broker_delivery_begin(struct broker_publishing *p, size_t queue_count);
struct broker_waiting *broker_delivery_begin_at(struct broker_publishing *p, enum broker_gate gate,
                                                size_t receiver_count);

/* Begins a delivery that routes the message later, with the state of broker_publishing_resume. */
struct broker_waiting *broker_publishing_wait(struct broker_publishing *p);
static inline struct broker_publishing broker_publishing_resume(struct broker_waiting *w)
{
    return (struct broker_publishing){.loop = w->loop,
                                      .tenant = w->tenant,
                                      .conn = w->conn,
                                      .token = w->token,
                                      .msg = w->msg,
                                      .done = &w->done,
                                      .waiting = w};
}

/* Ends that delivery when the message has been routed. */
void broker_publishing_end(struct broker_publishing *p);

/* Notes that a subscriber has the message or may get it, so that it is not refused any more. */
static inline void broker_publishing_note_sent(struct broker_publishing *p)
{
    p->may_be_delivered = true;
    if (p->waiting)
        p->waiting->may_be_delivered = true;
}

/* Ends one delivery. The acknowledgement gets the highest result of all deliveries and leaves with
 * the last one. */
void broker_delivery_end(struct broker_waiting *w, enum broker_result result);

/* The receivers by p->lookup, or by the index of this node. */
const struct broker_targets *broker_publishing_targets(const struct broker_publishing *p);

/* Sends the message to all targets. */
void broker_publishing_fan_out(struct broker_publishing *p, const struct broker_targets *t);

/* Stores the message in the inboxes of `in` as one delivery. A session gets it once for all its
 * subscriptions. */
void broker_publishing_store(struct broker_publishing *p, const struct dist_receiver *const *in,
                             size_t count);

/* Stores the message for receivers that the limits have admitted. */
void broker_publishing_insert(struct broker_publishing *p, const struct stores_receiver *r,
                              size_t count);

/* Raise an event about a publish, with its publisher and topic. */
void broker_publishing_report(const struct broker_publishing *p, enum telemetry_event_id id);
void broker_waiting_report(const struct broker_waiting *w, enum telemetry_event_id id);

/* The result of a message that reaches subscribers, although a limit keeps it from some or from being
 * retained. A refusal would disconnect a client of MQTT 3, which would repeat the message for ever. */
static inline enum broker_result broker_result_of_partial(const struct broker_conn *publisher)
{
    bool is_mqtt3 =
        publisher && publisher->is_open && session_version(publisher->session) != CODEC_MQTT_V5;
    return is_mqtt3 ? BROKER_OK : BROKER_E_OVER_LIMIT;
}

/* A fan-out limit keeps the message from some receivers. The event names the topic. */
static inline void broker_publishing_throttle(struct broker_publishing *p,
                                              enum telemetry_event_id id)
{
    enum broker_result result = broker_result_of_partial(p->conn);
    broker_publishing_report(p, id);
    if (result > p->result)
        p->result = result;
}

/* Tells whether the client published the message itself and has subscribed with No Local. */
bool broker_publishing_is_no_local(const struct codec_msg *msg, const struct dist_receiver *r);

struct stores_origin broker_publishing_origin(const struct broker_publishing *p); /* for inserts */

/* Sends the message to another node, as a delivery if it must arrive. Returns false if it was not sent. */
bool broker_publishing_send_to_node(struct broker_publishing *p, const struct dist_node *to,
                                    const struct broker_loop_link_send *send);

/* Sends the message to the shared subscriptions among the targets (group.c). */
void broker_publishing_send_to_groups(struct broker_publishing *p, const struct broker_targets *t);
