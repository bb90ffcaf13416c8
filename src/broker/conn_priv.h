/* One connection: a network stream and the session state machine of its client.
 *
 * A connection exists from accept until its stream has ended and every request made for it has been
 * answered (`refs` counts these requests).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/local_subs_priv.h"
#include "broker/loop_priv.h"
#include "session/session.h"

struct broker_access;        /* answers of a service about topics (access.c) */
struct broker_backpressure;  /* a publisher that asks its subscribers for room */
struct broker_connect_state; /* state of the connecting phase */

/* Reads the stored messages of a persistent session from its inbox. */
struct broker_inbox_reader {
    /* identify the session and this attach (struct stores_session) */
    uint64_t incarnation, attach_seq;
    uint64_t next_seq;  /* the next message for the session */
    uint64_t known_seq; /* the inbox has messages below this number */
    uint64_t dup_seq;   /* messages below this number may have been sent on an earlier connection */
    uint64_t qos0_next_seq, qos0_known_seq;
    /* known_seq and qos0_known_seq when the current fetch began */
    uint64_t fetch_known_seq, qos0_fetch_known_seq;
    uint64_t qos0_acked_seq, qos0_committed_seq;
    uint64_t head_seq;    /* of the last commit, which may be in progress */
    uint64_t deleted_seq; /* the inbox has deleted the messages below this number */
    /* for the commit: the offsets of delivered messages above head_seq, in their order */
    struct broker_inbox_offset {
        uint64_t seq, offset;
    } * offsets;
    size_t offset_count, offset_cap;
    /* when the last message of QoS 1 or 2 for the session was published; 0: none yet */
    uint64_t last_delivered_hlc;
    struct stores_fetch *fetch, *qos0_fetch; /* in progress; NULL: none */
    const struct stores_fetched *ahead;      /* fetched messages that the session had no room for */
    uint32_t ahead_index;                    /* of the next one */
    bool is_fetching;                        /* also while fetched messages are delivered */
    bool is_past_old_format; /* it has read a message with an offset; all later ones have one */
    bool is_committing;
    bool is_committing_session; /* the current commit has acknowledgements of the session */
    uint64_t inserted_seq;      /* known_seq that includes all retained messages inserted so far */
    uint32_t inserting;         /* retained messages that are being inserted into the inbox */
    /* for QoS 1 and 2, and for QoS 0; NULL: the service was never asked (access_stored.c) */
    struct broker_topic_question *topic_question[2];
    bool has_denied_group; /* the access rules keep it out of a stored shared subscription */
};

/* Removes the packet identifier of a QoS 2 publish from the inbox. */
struct broker_release {
    struct broker_conn *conn;
    uint16_t packet_id;
};

/* Messages that a connected client did not get, by reason. */
struct broker_drops {
    uint64_t overflow, expired, oversize, memory;
};

struct broker_conn {
    /* Each delivery uses these fields. Keep them in two cache lines, or fan-out gets slower. */
    struct broker_loop *loop;
    struct broker_settings *settings;
    struct net_stream *stream; /* NULL: the stream has ended */
    struct session *session;
    uint64_t conn_id;
    usec_t login_ends_at;         /* when the token of the client expires; 0: never */
    uint64_t delivered_total;     /* messages to the client */
    bool is_open;                 /* from CONNACK with reason 0 until the end of the connection */
    bool is_backlogged;           /* the queue is so long that publishers ask for room */
    bool is_without_backpressure; /* with is_backlogged: publishers do not wait for this receiver */
    bool is_waiting;              /* reading is paused for the session or for earlier packets */
    bool is_dirty;                /* in loop->dirty */
    bool has_moved;               /* its client has connected elsewhere since (absence.c) */
    struct net_timer timer;       /* for session_deadline and login_ends_at */
    struct broker_tenant *tenant; /* until has_joined_tenant: that of the listener */
    struct broker_inbox_reader *inbox_reader; /* of a persistent session, else NULL */
    struct broker_listener *listener;

    struct list link;                           /* loop->conns */
    struct broker_connect_state *connect_state; /* until CONNACK */
    struct broker_sub *subs;                    /* ordinary subscriptions of a clean session */
    struct broker_shared_sub *shared;           /* shared subscriptions of a clean session */
    struct broker_member *members; /* takes the messages of its shared subscriptions (member.c) */
    uint32_t member_changes;       /* counts their SUBSCRIBE and UNSUBSCRIBE */
    uint64_t opened_hlc;           /* time of the cluster at CONNACK */
    /* retained messages that wait until the client has taken earlier ones */
    struct broker_retained *retained;
    struct broker_overtaken *overtaken; /* while retained messages are read (retained.c) */
    uint64_t shared_last;               /* number of the last shared subscription */
    struct list slow;                   /* in loop->slow while this publisher waits (slow.c) */
    uint64_t slow_key;                  /* identifies the cause of its back-pressure */
    usec_t slow_until;                  /* the latest end of the wait */
    struct broker_backpressure *backpressure; /* NULL: it never had to ask for room */
    usec_t caught_up_at;                      /* when is_backlogged was last cleared */
    usec_t awaited_at; /* when a publisher last waited for this subscriber, or had no need to */
    const char *refused_why; /* the limit that refuses this connection; NULL: none */
    uint8_t refused_reason;  /* with refused_why: the reason code for CONNACK */
    /* the client may not have received the refusal of a publish before this byte position; 0: it
     * has (slow.c) */
    uint64_t refused_position;
    uint64_t refused_token; /* token of the last refused publish */
    /* the authenticated user name, on the heap; after a refusal the name that the client sent */
    struct str user;
    struct net_address *closed_address; /* the address of the client after its stream has ended */
    struct broker_drops *drops;         /* NULL: none */
    struct list behind;                 /* in loop->behind while messages wait for the client */
    /* access rules for this client from a plugin; NULL: the rules of the files */
    struct auth_acl *acl;
    struct broker_access *access; /* NULL: the access rules decide */
    uint64_t connected_ms;        /* wall clock at CONNACK, since 1970 */
    usec_t opened_at;             /* monotonic clock at CONNACK */
    struct broker_conn_account {  /* of account.c: the user as last applied */
        uint64_t version, roles_version, password_digest, bans_version;
        bool has_rules;        /* acl has its rules */
        bool has_fixed_tenant; /* the login named the tenant, so that of the user does not count */
    } account;                 /* version 0: not a user of the cluster */
    uint64_t acl_version;      /* of the loop, when the subscriptions were last checked */
    /* hash of the last topic that the access rules allowed for publishing */
    uint64_t allowed_topic_hash;
    struct {                          /* limit.c */
        bool is_present;              /* the output may contain a large stored message */
        uint32_t position, since_sec; /* the client has read so far, and no further since then */
    } large_output;
    uint32_t refs; /* requests whose completion refers to this connection */
    /* requests among them that are packets of the client which have not taken effect yet */
    uint32_t packets_in_progress;
    uint32_t subscribing, unsubscribing; /* packets that have not taken effect yet (order.c) */
    uint32_t receiving_count;            /* its messages in inbox_reader.receiving */
    uint32_t held_count;                 /* its messages in held_publish.c */
    /* first pages of retained messages that are being read for the client */
    uint32_t retained_first_pages;
    struct list ordered; /* messages that wait to be matched (order.c) */
    size_t ordered_bytes;
    struct list receiving, assigning;
    uint32_t stored_sub_count;
    bool is_asker;
    uint64_t retained_hlc;      /* when the client sent its latest retained message */
    uint32_t detach_expiry_sec; /* with is_detach_deferred: expiry interval of the session */
    bool is_will_due;           /* for the detach: the inbox must publish the will */
    uint32_t sub_count;
    uint32_t published_uncharged; /* publishes in the bytes that are being read */
    uint64_t published_total;     /* messages from the client */
    bool is_detach_deferred;      /* ended; gives up its session after its packets in progress */
    bool is_claimed;              /* the session dict has granted the client identifier */
    /* the attach is in progress; if the connection ends first, its callback releases everything */
    bool is_attaching;
    bool is_attached;             /* the inbox is attached to this connection */
    bool was_connecting_at_drain; /* the connection was being established when the drain began */
    bool is_slowed;               /* in loop->slow: reading is paused */
    bool is_stalled;              /* counted in broker.stalled */
    bool is_counted;              /* in connection_count of the process and the listener */
    bool has_joined_tenant;       /* authenticated, and in connection_count of its tenant */
    bool is_probe;                /* the client disconnected before it sent a byte */
    struct list dirty;
};

/* The only way up: client/dispatch.c provides these functions for all parts below it. */
struct broker_conn_ops {
    void (*step)(struct broker_conn *c, const struct session_event *ev);
    /* Passes the result of a publish to the session. dropped: persistent sessions whose queue was full. */
    void (*published)(struct broker_conn *c, uint64_t token, uint8_t reason, uint32_t dropped);
    /* Does a clean session subscribe with QoS 1 or 2, so that a missed message matters? */
    bool (*has_qos_subscription)(const struct broker_conn *c);
    void (*detach)(struct broker_conn *c); /* its last packet has taken effect after its end */
    void (*free)(struct broker_conn *c);
};

/* Passes one event to the session and carries out its effects. This may end the connection, which
 * then still exists until the end of the turn. */
static inline void broker_conn_step(struct broker_conn *c, const struct session_event *ev)
{
    c->loop->conn_ops->step(c, ev);
}

/* Ends the connection with this cause and MQTT 5.0 reason code. */
void broker_conn_kick(struct broker_conn *c, enum session_end_cause cause, uint8_t reason);

/* Does the same and names another server (reason codes 0x9C and 0x9D). reference is borrowed for
 * the call. */
void broker_conn_kick_with_reference(struct broker_conn *c, enum session_end_cause cause,
                                     uint8_t reason, struct str reference);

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

/* Resumes reading if conn.c has paused the stream and nothing else requires the pause. */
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

/* The only place where outcomes of the stores become MQTT 5.0 reason codes. */
uint8_t broker_conn_reason_of(enum outcome outcome);

/* Adds c to the connections with work at the end of the turn. */
void broker_conn_mark_dirty(struct broker_conn *c);
