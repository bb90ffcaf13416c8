/* The state of one PUBLISH while it is being delivered.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publish_priv.h"
#include "broker/route/target_priv.h"

struct broker_ahead;
struct broker_loop_link_send;
struct broker_lookup;

/* A publish that outlasts the call that began it. It waits for its deliveries, and a stay in a queue is
 * one of them. It is in at most one of these queues, and passes them in this order:
 *
 *   receiving  of its connection: the inbox stores the packet identifier, a queue may be full, or a large
 *              payload goes ahead (publish.c)
 *   ordered    of its connection: the retain store, or a pending subscription (order.c)
 *   held       of its loop: the index is not usable (held_publish.c) */
struct broker_waiting {
    struct broker_conn *conn;      /* gets the acknowledgement; NULL: none is due */
    struct broker_conn *publisher; /* NULL: no connected client */
    struct broker_loop *loop;
    struct broker_tenant *tenant;
    uint64_t token;                  /* names the publish in the session of the publisher */
    struct broker_publish_done done; /* for a message without a connection */
    struct gate_ticket ticket[BROKER_GATE_COUNT];
    uint64_t broadcast_cost; /* its part of broker_flows.broadcast_cost */
    uint64_t planned_bytes;  /* its part of broker_admission.planned_bytes */
    usec_t began;
    usec_t patience; /* from `began` on, for all its commits together */
    usec_t first_commit_at;
    uint32_t deliveries_left;
    uint32_t dropped;             /* persistent sessions whose queue was full */
    uint32_t room_question_count; /* a payload that goes ahead counts as one */
    struct broker_ahead *ahead;
    enum broker_result result;
    enum broker_result room_result; /* of room.c; with an error, nobody gets the message */
    uint8_t qos;
    bool is_retain;
    bool may_be_delivered;    /* a receiver may have the message although the publish failed */
    bool must_repeat;         /* disconnect the client instead of refusing the message */
    bool may_find_no_room;    /* a queue that is nearly full may still refuse it */
    bool holds_up_later;      /* for that reason */
    bool has_waited_for_room; /* room.c has charged it */
    bool is_ready;            /* the store that it waits for in its queue has answered */
    size_t len;               /* bytes of topic and payload */
    struct codec_msg *msg;    /* a copy, since broker_publishing_wait */
    struct list link;         /* in its queue */
    struct stores_exchange exchange; /* the answer of the inbox about the packet identifier */
    struct str_owned assigned;       /* a copy of that part of it */
    struct {
        struct list
            unmatched; /* in the list of the loop while it waits for a pending subscription or a turn */
        uint64_t pending_last;     /* number of the last subscription that applies to the message */
        uint64_t sent_at;          /* time (hlc) of a retained message in the store */
        enum broker_result result; /* of the retain store */
        bool
            is_superseded; /* its client has published a later message for the topic at another node */
    } ordered;
    struct {
        usec_t since;
        struct broker_lookup *lookup; /* NULL: the index was complete when the message came */
    } held;
    uint16_t packet_id; /* if the inbox of the publisher stores it; else 0 */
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
    bool may_be_delivered;        /* for the waiting publish */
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

/* Begins a delivery that routes the message later, with the state of broker_publishing_resume. */
struct broker_waiting *broker_publishing_wait(struct broker_publishing *p);
static inline struct broker_publishing broker_publishing_resume(struct broker_waiting *w)
{
    return (struct broker_publishing){.loop = w->loop,
                                      .tenant = w->tenant,
                                      .conn = w->publisher,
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

/* Finds the receivers and sends the message to them, or holds it until they are known (is_continued_later). */
void broker_publishing_match(struct broker_publishing *p);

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
    enum broker_result result = broker_result_of_partial(p->waiting ? p->waiting->conn : p->conn);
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
