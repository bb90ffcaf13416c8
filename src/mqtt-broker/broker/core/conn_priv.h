/* One connection: a network stream and the session state machine of its client.
 *
 * A connection exists from accept until its stream has ended and every request made for it has been
 * answered (`refs` counts these requests).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/loop_priv.h"
#include "broker/core/result_priv.h"

/* What a connection holds in the cluster. The state only moves forward, except after a failed attach.
 * client/connect.c has the transitions. */
enum broker_conn_state {
    BROKER_CONN_LOGIN,     /* nothing yet */
    BROKER_CONN_CLAIMING,  /* older connections of the client are being ended */
    BROKER_CONN_CLAIMED,   /* the client identifier */
    BROKER_CONN_ATTACHING, /* the inbox is being attached or cleared */
    BROKER_CONN_ATTACHED,  /* the client identifier and the session */
    BROKER_CONN_FINISHING, /* it has ended, and keeps both until its packets have taken effect */
    BROKER_CONN_DETACHING, /* the inbox is being detached */
    BROKER_CONN_RELEASED,  /* nothing any more */
};

/* What a connection remembers of its stream. */
struct broker_closed {
    struct net_address peer;
    usec_t at; /* monotonic clock */
};

struct broker_conn {
    /* Each delivery uses the fields up to the first of `deliver`. Keep them in two cache lines, or fan-out
     * gets slower. */
    struct broker_loop *loop;
    struct broker_settings *settings;
    struct net_stream *stream; /* NULL: the stream has ended */
    struct session *session;
    struct broker_tenant *tenant; /* until is_tenant_known: that of the listener */
    struct broker_listener *listener;
    uint64_t conn_id;
    usec_t ends_at;             /* by the expiry of its token, or by a takeover; 0: never */
    struct net_timer timer;     /* for session_deadline and ends_at */
    bool is_open;               /* from CONNACK with reason 0 until the end of the connection */
    bool is_waiting;            /* reading is paused for the session or for earlier packets */
    bool is_slowed;             /* in loop->slow: reading is paused */
    bool is_dirty;              /* in loop->dirty */
    bool has_joined_tenant : 1; /* authenticated, and in connection_count of its tenant */
    bool has_large_output : 1;  /* it may contain a large stored message */
    bool is_tenant_known : 1;   /* the login has named `tenant`, even if it is refused */
    bool is_reading_ahead : 1;  /* a PUBLISH waits, but reading is not paused */
    uint8_t state;              /* enum broker_conn_state */
    uint8_t unconfirmed; /* where it has sent messages that nothing waits for (publish/order.c) */

    /* Only the part of that name uses each of these. */
    struct broker_peer_conn peer;
    struct broker_deliver_conn deliver;
    struct broker_admit_conn admit;
    struct broker_publish_conn publish;
    struct broker_client_conn client;

    uint32_t refs; /* requests whose completion refers to this connection */
    /* requests among them that are packets of the client which have not taken effect yet */
    uint32_t packets_in_progress;
    uint32_t subscribing, unsubscribing; /* such packets of these types */
    struct list link, dirty;             /* in the lists of the loop */
    /* the authenticated user name, on the heap; after a refusal the name that the client sent */
    struct str_owned user;
    struct broker_closed *closed; /* NULL until its stream has ended */
    usec_t opened_at;             /* monotonic clock at CONNACK */
    uint64_t opened_hlc;          /* time of the cluster at CONNACK */
    struct broker_slow *slow;     /* NULL: it never had to wait (slow.c) */
};

/* The address of the client, also after the end of its stream. */
const struct net_address *broker_conn_peer(const struct broker_conn *c);

_Static_assert(sizeof(struct broker_conn) <= 448, "the next size class of jemalloc is 512 bytes");

/* The clean sessions that may have missed a message. Other nodes send these values. */
enum broker_missed {
    BROKER_MISSED_BY_ALL,           /* it has not arrived at this node */
    BROKER_MISSED_BY_ACKNOWLEDGING, /* it was acknowledged without those with QoS 1 or 2 */
    BROKER_MISSED_COUNT,
};

/* The only way up: client/dispatch.c provides these functions for all parts below it. */
struct broker_conn_ops {
    void (*step)(struct broker_conn *c, const struct session_event *ev);
    /* Passes the result of a publish to the session. dropped: persistent sessions whose queue was full. */
    void (*published)(struct broker_conn *c, uint64_t token, uint8_t reason, uint32_t dropped);
    bool (*may_miss)(const struct broker_conn *c, enum broker_missed who);
    void (*detach)(struct broker_conn *c); /* its last packet has taken effect after its end */
    void (*free)(struct broker_conn *c);
    /* Publishes a message of the broker in the tenant of c. done may be called at once. */
    void (*publish)(struct broker_conn *c, const struct codec_msg *msg,
                    void (*done)(void *arg, uint8_t reason), void *arg);
};

/* Passes one event to the session and carries out its effects. This may end the connection, which
 * then still exists until the end of the turn. */
static inline void broker_conn_step(struct broker_conn *c, const struct session_event *ev)
{
    c->loop->conn_ops->step(c, ev);
}

/* Ends the connection with this cause and MQTT 5.0 reason code. */
void broker_conn_kick(struct broker_conn *c, enum session_end_cause cause, uint8_t reason);

/* Does the same because a store has failed, or the session has another owner there. */
void broker_conn_kick_for_store(struct broker_conn *c);

/* Does the same and names another server (reason codes 0x9C and 0x9D). reference is borrowed for
 * the call. */
void broker_conn_kick_with_reference(struct broker_conn *c, enum session_end_cause cause,
                                     uint8_t reason, struct str reference);

static inline bool broker_conn_has_ended(const struct broker_conn *c)
{
    return session_state_get(c->session) == SESSION_ST_ENDED;
}

/* Tells whether packets of the client may still change its session. */
static inline bool broker_conn_has_session(const struct broker_conn *c)
{
    return c->is_open || c->state == BROKER_CONN_FINISHING;
}

usec_t broker_conn_deadline(const struct broker_conn *c);
/* Sets the timer if it is not set, or if the deadline of the session is now earlier. */
void broker_conn_arm_timer(struct broker_conn *c);

/* Finds a connection of this loop. Returns NULL when it has ended. */
struct broker_conn *broker_conn_find(struct broker_loop *l, uint64_t conn_id);

/* Each request for c calls broker_conn_ref, and broker_conn_unref when the answer has come.
 * broker_conn_unref may free c. */
static inline void broker_conn_ref(struct broker_conn *c)
{
    c->refs++;
}
void broker_conn_unref(struct broker_conn *c);

/* Brackets a packet of c that takes effect later, such as a publish or a subscription that is being
 * stored. c keeps its session until all such packets have taken effect, so that the next connection
 * of the client comes after them. */
void broker_conn_packet_begin(struct broker_conn *c);
void broker_conn_packet_end(struct broker_conn *c);

/* Resumes reading if is_waiting has paused the stream and nothing else requires the pause. */
void broker_conn_resume_reading(struct broker_conn *c);

static inline bool broker_conn_is_publisher(const struct broker_conn *c,
                                            const struct codec_msg *msg)
{
    return msg->publisher.n > 0 && str_eq(msg->publisher, session_client_id(c->session));
}

/* Requests the drained callback of the stream if its output buffer has reached the limit of
 * `out`. */
static inline void broker_conn_request_drained(struct broker_conn *c, const struct session_out *out)
{
    if (c->stream)
        net_stream_request_drained(c->stream, out->bytes_max);
}

/* Adds c to the connections with work at the end of the turn. */
void broker_conn_mark_dirty(struct broker_conn *c);
