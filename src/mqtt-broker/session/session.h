/* The MQTT protocol for one client, from CONNECT to the end of its connection.
 *
 * A session is a pure state machine. It decides and appends bytes to buffers, but has no socket and
 * reads no clock. The host passes packets and results to it and carries out its effects. A session
 * lives exactly as long as its connection. The state of a persistent session that outlives the
 * connection is in its inbox. The host attaches the inbox (SESSION_FX_ATTACH), which returns what a
 * reconnect needs.
 *
 *   WAIT_CONNECT -> AUTH -> ATTACH -> OPEN -> ENDED       (any state may go to ENDED; see README.md)
 *
 * Reading: while session_is_ready, the host cuts packets off the received bytes (codec/mqtt.h,
 * limit session_packet_len_max) and passes each one to session_packet. Otherwise the host keeps the
 * bytes until SESSION_FX_RESUME.
 *
 * Writing: replies and deliveries are appended to out->bytes, the output buffer of the connection.
 * Replies always fit, as a client gets at most one per packet that it sends. Deliveries stop at
 * out->bytes_max and continue after SESSION_EV_WRITABLE.
 *
 * All calls are made on the loop that owns the connection.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/budget.h"
#include "base/usec.h"
#include "base/rope.h"
#include "codec/mqtt.h"
#include "codec/topic.h"
#include "session/settings.h"
#include "window/window.h"

struct session;

enum session_state {
    SESSION_ST_WAIT_CONNECT, /* only CONNECT is allowed */
    SESSION_ST_AUTH,         /* the host authenticates the client, or the client must send AUTH */
    SESSION_ST_ATTACH,       /* the host claims the client identifier and attaches the inbox */
    SESSION_ST_OPEN,         /* CONNACK with reason 0 has been written */
    SESSION_ST_ENDED,        /* SESSION_FX_END was returned; further calls have no effect */
};

enum session_end_cause {
#define X(NAME, meaning) SESSION_END_##NAME,
#include "session/end.def"
#undef X
    SESSION_END_COUNT,
};

struct session_conf {
    /* borrowed; used until SESSION_EV_AUTHENTICATED provides the settings of the tenant */
    const struct session_settings *settings;
    struct budget *budget; /* charged for queued messages, aliases and kept packets; may be NULL */
    usec_t connect_timeout_usec; /* from session_new to CONNACK */
    uint32_t connect_len_max;    /* bytes of a CONNECT or AUTH packet before the session is open */
    uint32_t queue_bytes_max;    /* bytes of the messages queued for one clean session */
    uint32_t mqtt3_client_id_len_max; /* bytes; for MQTT 3.1 and 3.1.1 */
    uint32_t mqtt5_client_id_len_max;
    /* refuse control characters and non-characters in strings (MQTT5 1.5.4, a SHOULD) */
    bool is_utf8_strict;
};

/* ---- Effects: what the host carries out ---- */

enum session_effect_type {
    SESSION_FX_AUTHENTICATE, /* may the client connect? -> AUTHENTICATED, AUTH_CONTINUE, REFUSED */
    /* the next AUTH of the client, at connect or for re-authentication  -> same events */
    SESSION_FX_AUTH,
    /* end older connections of the client, attach its inbox  -> ATTACHED, REFUSED */
    SESSION_FX_ATTACH,
    SESSION_FX_CONNECTED, /* CONNACK with reason 0 is written: the session is open */
    SESSION_FX_PUBLISH,   /* route this message -> PUBLISHED if its token is not 0 */
    /* persistent session: delete the packet identifier of a received QoS 2 message  -> RELEASED */
    SESSION_FX_RELEASE,
    SESSION_FX_SUBSCRIBE,   /* -> SUBSCRIBED */
    SESSION_FX_UNSUBSCRIBE, /* -> UNSUBSCRIBED */
    /* persistent session: call session_commit_take in this turn, or hurry the commit in progress */
    SESSION_FX_COMMIT,
    SESSION_FX_UNDELIVERED, /* before END: a queued message of QoS 0 of a session that goes on */
    SESSION_FX_LEASE_DONE,  /* the client has acknowledged the message with this lease */
    SESSION_FX_RESUME,      /* session_is_ready has become true: process the waiting bytes */
    SESSION_FX_NOTE,        /* something to count or report */
    SESSION_FX_END,         /* the last effect: write out->bytes, then close */
};

/* A message to route. The host sets msg.hlc, and may replace msg.publisher. */
struct session_publish {
    struct codec_msg msg; /* borrowed: to keep it longer than this call, codec_msg_keep */
    uint64_t token;       /* for SESSION_EV_PUBLISHED; 0: QoS 0, which has no answer */
    uint32_t content;     /* with QoS 2: a hash of topic and payload, never 0 */
    uint16_t packet_id;
    bool is_dup;
    /* QoS 2 of a persistent session: first store packet_id in the inbox, which returns
     * msg.exchange, and then route. Receivers recognise a repeated message by its exchange. */
    bool is_stored;
};

/* One filter of SUBSCRIBE or UNSUBSCRIBE. */
struct session_sub {
    struct codec_topic_filter filter;
    uint8_t reason; /* SESSION_SUB_PERFORM, or the code of a filter that is refused already */
    uint8_t qos;    /* at most MaximumQoS */
    bool is_no_local;
    bool is_retain_as_published;
    uint8_t retain_handling; /* 0 in MQTT 3 */
};
#define SESSION_SUB_PERFORM 0xFF

struct session_subscribe {
    uint16_t packet_id;
    uint32_t sub_id;         /* Subscription Identifier; 0: none */
    struct session_sub *sub; /* views into the packet, valid until the next call with this out */
    uint32_t count;
    struct str user_props; /* for codec_mqtt_user_next */
};

struct session_attach {
    struct str client_id; /* also session_client_id; valid while the session lives */
    bool is_clean_start;
    bool is_persistent;  /* expiry_sec > 0: the session outlives the connection */
    uint32_t expiry_sec; /* as granted; UINT32_MAX: never */
    /* NULL: none; also session_will. With hlc 0, set the time when it is published. */
    const struct codec_msg *will;
    uint32_t will_delay_sec;
    uint16_t keep_alive_sec; /* as granted */
};

enum session_will_verdict {
    SESSION_WILL_NONE, /* there is no will, or DISCONNECT with reason 0 removed it */
    SESSION_WILL_DUE,  /* publish it after will_delay_sec, unless the session is continued before */
    SESSION_WILL_SUPPRESS, /* drop it: the server stops and NoLWTWhenServerShuttingDown is set */
    SESSION_WILL_WAIT,     /* as DUE, but the server stops: wait at least SESSION_WILL_WAIT_SEC */
};

/* The time that a client which was sent away has to continue its session at another node. */
#define SESSION_WILL_WAIT_SEC 30u

struct session_end {
    enum session_end_cause cause;
    uint8_t reason;    /* the reason code that was sent or received; 0 if the connection broke */
    bool is_by_client; /* DISCONNECT came, or the peer closed */
    bool was_open;     /* CONNACK with reason 0 was written: detach the inbox */
    bool is_silent_refusal; /* a valid CONNECT gets no CONNACK, and its client may try again */
    enum session_will_verdict will;
    usec_t unanswered_usec;  /* for how long its CONNECT has waited; 0 after CONNACK */
    uint32_t will_delay_sec; /* min(Will Delay Interval, expiry_sec) */
    uint32_t expiry_sec;     /* final value, as DISCONNECT may change it; 0: the session ends */
    const char *why;         /* a string literal, or NULL */
    struct str topic;        /* the topic or filter that ended the session; empty: none */
    /* the user name in a CONNECT that was refused; empty: none. Valid as long as the effects. */
    struct str username;
};

enum session_note_type {
    SESSION_NOTE_INVALID_TOPIC,   /* a publish was refused with PUBACK or PUBREC */
    SESSION_NOTE_DISCARDED_TOPIC, /* the same with MQTT 3, whose answer looks like a success */
    SESSION_NOTE_INVALID_TOPIC_FILTER,
    /* a reply was larger than the Maximum Packet Size of the client; why: its packet type */
    SESSION_NOTE_OVERSIZE_PACKET_DROPPED,
    SESSION_NOTE_STALLED, /* nothing acknowledged for MaxResendTimes x ResendTimeoutSeconds */
    /* a publish was refused with PUBACK or PUBREC; why: the reason */
    SESSION_NOTE_TOO_LARGE_PAYLOAD,
    /* more filters than MaxTopicFiltersPerSub; topic: the first refused filter */
    SESSION_NOTE_TOO_LARGE_SUBSCRIPTION,
    SESSION_NOTE_THROTTLED, /* MsgPubPerSec was reached: reading pauses */
};

/* The host must release msg and free sub_id. */
struct session_undelivered {
    struct codec_msg *msg;
    uint32_t *sub_id;
    size_t sub_id_count;
    bool is_retain; /* it would have been sent with RETAIN */
};

struct session_effect {
    enum session_effect_type type;
    union {
        /* of AUTHENTICATE; valid until CONNECTED or END */
        const struct codec_mqtt_connect *connect;
        struct {
            struct str method, data;
            bool is_reauth;
        } auth;
        struct session_attach attach;
        struct session_publish publish;
        struct session_subscribe subscribe; /* and UNSUBSCRIBE */
        struct {
            uint16_t packet_id;
        } release;
        struct {
            bool is_session_present;
            uint16_t keep_alive_sec;
        } connected;
        struct session_undelivered undelivered;
        struct session_end end;
        struct {
            void *lease;
            uint8_t lease_reason;     /* of the PUBACK */
            uint32_t lease_overtaken; /* older leases that are still in flight */
        };
        /* topic: the refused topic or filter, or empty; why: a static string, or NULL */
        struct {
            enum session_note_type type;
            struct str topic;
            const char *why;
        } note;
    };
};

/* Counts by QoS, which the host adds to its metrics and resets. */
struct session_counts {
    uint64_t sent[3];
    uint64_t dropped_overflow[3]; /* the queue was full, by messages or bytes */
    uint64_t dropped_expired[3];
    uint64_t dropped_oversize[3]; /* larger than the client's Maximum Packet Size */
    uint64_t dropped_budget[3];   /* memory was short */
    uint64_t dropped_closed[3];   /* still queued when the session ended */
    uint64_t unacknowledged; /* in flight without PUBACK or PUBREC when a clean session ended */
    uint64_t confirmed[3];   /* [1], [2]: deliveries that the client has finally acknowledged */
    /* of topics and payloads, estimated from the average of the messages in flight */
    uint64_t confirmed_bytes[3];
    uint64_t acked[3];         /* PUBACK [1] and PUBREC [2] packets written */
    uint64_t pubrecs_received; /* PUBREC packets received */
    uint64_t pings;            /* PINGREQ packets received */
    /* [1], [2]: deliveries whose time was measured; one per session at a time */
    uint64_t rtt_samples[3];
    uint64_t rtt_usec[3]; /* time from writing them to their acknowledgement */
    /* sums over these deliveries: the send window, and the messages in flight */
    uint64_t window, inflight;
    bool has_changed; /* a count other than `sent` has changed since the last reset */
};

/* The output of each call. One per loop is enough. The host sets bytes and bytes_max for the
 * connection, and the times once per turn. */
struct session_out {
    struct buf *bytes; /* the output buffer of the connection */
    /* The rope of `bytes`, which gets large payloads as blobs of `payloads`; NULL: they are copied. */
    struct rope *rope;
    struct blob_pool *payloads;
    size_t bytes_max; /* deliveries are written only while bytes and blobs are below this limit */
    /* QoS 0 messages are queued only while fewer bytes are queued; 0: no limit */
    size_t qos0_bytes_max;
    usec_t now;       /* monotonic */
    uint64_t wall_ms; /* the time of the cluster in milliseconds since 1970, for message expiry */
    /* effects of the last call in order; valid with their views until the next call */
    struct session_effect *effect;
    size_t effect_count, effect_cap;
    struct session_counts counts;
    struct buf scratch; /* memory for views in effects */
    struct session_sub *sub;
    size_t sub_cap;
};

void session_out_deinit(struct session_out *out);

/* ---- Events: what the host passes to the session ---- */

enum session_event_type {
    SESSION_EV_PACKET,        /* .packet */
    SESSION_EV_BAD_FRAME,     /* .bad_frame: the result of codec_mqtt_frame */
    SESSION_EV_AUTH_CONTINUE, /* .auth: send a challenge to the client */
    SESSION_EV_AUTHENTICATED, /* .authenticated */
    SESSION_EV_REFUSED,       /* .refused: at connect, attach or re-authentication */
    SESSION_EV_ATTACHED,      /* .attached */
    SESSION_EV_PUBLISHED,     /* .published */
    SESSION_EV_RELEASED,      /* .released */
    SESSION_EV_SUBSCRIBED,    /* .subscribed */
    SESSION_EV_UNSUBSCRIBED,  /* .subscribed */
    SESSION_EV_COMMITTED,     /* the result of session_commit_take is committed */
    SESSION_EV_WRITABLE,      /* bytes->n fell below bytes_max */
    SESSION_EV_TICK,          /* session_deadline passed */
    SESSION_EV_LOST,          /* .lost: the connection ended */
    SESSION_EV_KICK,          /* .kick: the host ends it */
    /* .renewed: the settings of the tenant have changed (session_settings_merge_live) */
    SESSION_EV_SETTINGS,
};

struct session_authenticated {
    const struct session_settings *settings; /* borrowed while the session lives */
    struct str assigned_client_id; /* for a client without an identifier; must not be empty then */
    bool replaces_client_id;       /* that identifier is also for a client that has sent one */
    struct str client_prefix;      /* the name of the session has it before the identifier */
    struct str response_info;      /* sent if the client asked for it; empty: none */
    struct str auth_data;          /* of the last step of enhanced authentication */
    struct str user_props;         /* encoded User Properties for CONNACK or AUTH */
    struct str
        ack_user_props; /* the same for every PUBACK and PUBREC without other User Properties */
    bool is_transient;  /* the client may not have a persistent session */
};

/* Why the host refuses or disconnects a client. */
struct session_refused {
    enum session_end_cause cause;
    /* MQTT 5.0 reason code; a client of MQTT 3 gets the nearest return code, or only a close */
    uint8_t reason;
    /* empty: none; sent only if the client requested problem information */
    struct str reason_string;
    const char *why;             /* text for the event; static; NULL: the cause is sufficient */
    struct str server_reference; /* with 0x9C and 0x9D */
    struct str auth_data;        /* CONNACK: Authentication Data for a refusal */
    struct str user_props;       /* encoded User Properties */
    struct str topic;            /* for the event: the refused topic or filter */
};

struct session_attached {
    bool is_session_present;
    uint32_t sub_count;   /* its stored subscriptions */
    uint64_t incarnation; /* of the persistent session */
    /* The inbox numbers the messages to a persistent session. A packet identifier is
     * seq % 65535 + 1. */
    uint64_t head_seq; /* the first message that is not acknowledged */
    uint64_t sent_seq; /* earlier connections may have sent those below this number */
    /* messages with a committed PUBREC, in its order: PUBREL must be sent */
    const uint64_t *rec_seq;
    size_t rec_count;
    bool has_ignored_pubrel;  /* the client keeps ending connections at one of them */
    const uint64_t *done_seq; /* finished, although an earlier message is not */
    size_t done_count;
    /* packet identifiers of incoming QoS 2 messages that are not released */
    const uint16_t *qos2_ids;
    size_t qos2_id_count;
};

struct session_published {
    uint64_t token;
    uint8_t reason;                       /* 0, 0x10, or >= 0x80 */
    struct str reason_string, user_props; /* the User Properties are encoded */
    /* persistent sessions with a full queue; MQTT 5.0 publishers get the number in the User
     * Property queue_full */
    uint32_t dropped;
};

struct session_subscribed {
    uint16_t packet_id;
    const uint8_t *codes; /* one per filter of the request: 0..2 or an MQTT 5.0 reason code */
    uint32_t count;
    struct str reason_string, user; /* the User Properties are encoded */
};

struct session_event {
    enum session_event_type type;
    union {
        struct codec_mqtt_packet *packet;
        struct {
            int bad_frame;
            const char *bad_frame_why; /* static; NULL: the session says why */
        };
        struct {
            struct str data, reason_string, user;
        } auth;
        struct session_authenticated authenticated;
        struct session_refused refused;
        struct session_attached attached;
        struct session_published published;
        struct {
            uint16_t packet_id;
        } released;
        struct session_subscribed subscribed;
        struct {
            bool is_by_client;
        } lost;
        struct session_refused kick;
        struct {
            /* replace those of AUTHENTICATED; borrowed while the session lives */
            const struct session_settings *settings;
            struct str ack_user;
        } renewed;
    };
};

/* Creates a session that waits for CONNECT. The caller owns it: session_free. */
struct session *session_new(const struct session_conf *conf, usec_t now) must_use;

/* Processes one event. Fills out->effect. */
void session_step(struct session *s, const struct session_event *ev, struct session_out *out);

/* Does the same as SESSION_EV_PACKET, but is faster for publishes and acknowledgements. */
void session_packet(struct session *s, struct codec_mqtt_packet *p, struct session_out *out);

/* An open session takes such a packet before earlier ones, and also while it is not ready. */
static inline bool session_may_overtake(const struct codec_mqtt_packet *packet)
{
    return packet->type == CODEC_MQTT_PUBACK || packet->type == CODEC_MQTT_PUBREC ||
           packet->type == CODEC_MQTT_PUBCOMP || packet->type == CODEC_MQTT_PINGREQ;
}

/* An open session also takes such a packet while it is not ready, if no other one is in progress. */
static inline bool session_is_request(const struct codec_mqtt_packet *packet)
{
    return packet->type == CODEC_MQTT_SUBSCRIBE || packet->type == CODEC_MQTT_UNSUBSCRIBE;
}

/* Tell whether the host must keep this packet until the next SESSION_EV_RELEASED or SESSION_FX_RESUME. rumqttc uses a
 * packet identifier again right behind its PUBREL, without waiting for PUBCOMP. */
bool session_pubrel_must_wait(struct session *s, const struct codec_mqtt_packet *packet);
bool session_publish_must_wait(struct session *s, const struct codec_mqtt_packet *packet);

/* Does the same as SESSION_EV_PUBLISHED with this reason and no further texts. */
void session_published(struct session *s, uint64_t token, uint8_t reason, struct session_out *out);

/* Tells whether this result of a publish ends the connection, as MQTT 3 has no codes for it. */
bool session_is_ended_by_reason(const struct session *s, uint8_t reason);

/* Tells whether the acknowledgement of this publish has been written. It waits for those of earlier
 * publishes [MQTT-4.6.0-2, -3]. */
bool session_is_publish_acked(const struct session *s, uint64_t token);

/* Returns the charges of all queued messages to the budget. NULL is allowed. Returns NULL. */
struct session *session_free(struct session *s);

/* Moves all charges to another budget, even above its limit, and sets a new queue limit. */
void session_budget_set(struct session *s, struct budget *budget, uint32_t queue_bytes_max);

/* Memory that the host keeps for this client.  The end of the session returns all of it, and later calls do
 * nothing.  Returns 0 or BUDGET_E_FULL. */
must_use int session_charge_for_host(struct session *s, uint64_t n);
void session_force_charge(struct session *s, uint64_t n);
void session_uncharge_for_host(struct session *s, uint64_t n);

/* The next time for SESSION_EV_TICK, or USEC_NEVER. Packets move it to a later time, so one timer
 * is enough: ask again when it fires. Effects may move it to an earlier time, so ask after them
 * too. */
usec_t session_deadline(const struct session *s);

/* The client was not idle at this time: a part of a packet arrived, or the host did not read. The
 * keep alive time begins again then. A session that is not ready does this itself. */
void session_keep_alive_restart(struct session *s, usec_t at);

/* ---- Delivery -------------------------------------------------------------------------------------------------- */

struct session_delivery {
    const struct codec_msg *msg;
    /* cache of encoded packets for this msg, shared by all receivers on the loop; may be NULL */
    struct codec_mqtt_images *images;
    uint8_t qos; /* of the subscription; the message is sent with the lower of this and msg->qos */
    /* a retained message for a new subscription: sent with RETAIN 1 [MQTT-3.3.1-8] */
    bool is_retained;
    bool is_retain_as_published; /* keep the RETAIN flag of the publisher [MQTT-3.3.1-13] */
    bool is_stored; /* from the inbox, with its seq; QoS 1 or 2 of a persistent session */
    bool is_dup;    /* it may have been sent before */
    /* with is_stored: the client must not get it; it counts as acknowledged */
    bool is_withheld;
    /* no publisher waits for this client: SessionInboxSize also limits queued QoS 1 and 2
     * messages */
    bool is_without_backpressure;
    uint64_t seq; /* with is_stored */
    /* Not NULL: a QoS 1 message that stays in the queue of a shared subscription until its
     * SESSION_FX_LEASE_DONE. It is never queued here. */
    void *lease;
    const uint32_t *sub_id; /* Subscription Identifiers of the matching subscriptions */
    size_t sub_id_count;
};

enum session_deliver_outcome {
    SESSION_DELIVER_E_QUEUED = 1, /* queued with a reference to the message */
    /* counted in out->counts; session_deadline is now if the session must end for it */
    SESSION_DELIVER_E_DROPPED,
    /* with is_stored or a lease: nothing was done; offer the message again when session_send_capacity allows it */
    SESSION_DELIVER_E_FULL,
};

/* The largest number of messages in flight. After a crash of the previous node, up to this many
 * messages may have been sent without a record. Deliver the first SESSION_WINDOW_MAX messages with
 * is_dup then. */
#define SESSION_WINDOW_MAX 1024

/* Sends or queues one message. Appends to out->bytes and adds to out->counts, but does not change
 * the effects of the previous call, so that it can be called while they are carried out. Returns 0
 * if the message was written, or if a stored message was already sent. The host applies No Local
 * and the access rules. */
int session_deliver(struct session *s, const struct session_delivery *d, struct session_out *out);

/* Tells whether a message for one subscription is within the Maximum Packet Size of the client. */
bool session_fits(const struct session *s, const struct session_delivery *d);

/* Tells whether a message of this codec_msg_cost can be sent now, or be queued so that half of each
 * limit stays free for other messages. */
bool session_has_spare_room(const struct session *s, uint8_t qos, size_t cost,
                            const struct session_out *out);

/* True while further messages wait until the client has subscribed (opening.c). */
bool session_awaits_suback(const struct session *s);
/* New traffic must not wait as long as a backlog: a device may leave again within a second, and QoS 0
 * fills its queue. This moves session_deadline. */
void session_opening_shorten(struct session *s, usec_t now);

/* The number of stored messages that can be sent now; 0 while the output buffer is full. */
uint32_t session_send_capacity(const struct session *s, const struct session_out *out);

/* Progress of a persistent session, to be committed to its inbox. */
struct session_commit {
    uint64_t head_seq; /* all messages below this number are acknowledged */
    /* all messages below this number may have been sent: deliver them again with is_dup */
    uint64_t sent_seq;
    /* messages with a new PUBREC, in its order; valid until the next call for this session */
    const uint64_t *rec_seq;
    size_t rec_count;
    /* newly finished messages, of which those from head_seq on count; valid as long */
    const uint64_t *done_seq;
    size_t done_count;
};

/* Tells whether an earlier connection has finished this stored message, behind an unfinished one. */
bool session_is_finished(const struct session *s, uint64_t seq);

/* Tells whether this stored message was sent, and has neither PUBACK nor PUBREC. */
bool session_awaits_receipt(const struct session *s, uint64_t seq);

/* Tells whether the client has got the PUBREL of this stored message, and has not answered. */
bool session_awaits_pubcomp(const struct session *s, uint64_t seq);

/* Tells whether the client has sent a packet between its CONNECT and its DISCONNECT. */
bool session_has_spoken(const struct session *s);

/* Returns the progress to commit. Call it after SESSION_FX_COMMIT and after deliveries of stored
 * messages, as a dropped message counts as acknowledged. Returns false if there is no progress, or
 * if a commit is in progress (SESSION_EV_COMMITTED ends it). Also works after SESSION_FX_END, for
 * the last commit before the detach. */
bool session_commit_take(struct session *s, struct session_commit *out_commit);
/* True if a packet waits for a commit. */
bool session_commit_is_awaited(const struct session *s);
/* Sends PUBREL for every QoS 2 message in flight, so that the client forgets its packet identifier.
 * Call it just before the end of a session whose stored state is given up. */
void session_release_all(struct session *s, struct session_out *out);

/* ---- State ---- */

enum session_state session_state_get(const struct session *s);
bool session_is_ready(const struct session *s);         /* a packet may be passed to it */
size_t session_packet_len_max(const struct session *s); /* for codec_mqtt_frame */
/* Also of a client that was refused. */
struct str session_client_id(const struct session *s);
/* The same without session_authenticated.client_prefix. */
struct str session_sent_client_id(const struct session *s);
/* The topic that this alias stands for, of the client (is_in) or of the server; empty: none. */
struct str session_alias_topic(const struct session *s, bool is_in, uint16_t alias);
unsigned session_version(const struct session *s); /* codec_mqtt_version, 0 before CONNECT */
bool session_is_persistent(const struct session *s);
/* The client means to continue its session, so it repeats unacknowledged packets when it reconnects. */
bool session_is_resumable(const struct session *s);
const struct codec_msg *session_will(const struct session *s);
/* Removes the will, before SESSION_EV_ATTACHED. */
void session_will_drop(struct session *s);
uint32_t session_expiry_sec(const struct session *s);
uint16_t session_keep_alive_sec(const struct session *s);
size_t session_queue_bytes(const struct session *s); /* of the queued messages */
/* How full the queue of QoS 1 and 2 is, by bytes or by SessionInboxSize. 0 only if it is empty. */
#define SESSION_FILL_MAX 1024
unsigned session_queue_fill(const struct session *s);
/* What its end would give back to the budget: its charges, and its part of the payloads that it shares. */
size_t session_budget_share(const struct session *s);
/* When the client last acknowledged a message, or the wait for that began. */
usec_t session_progress_at(const struct session *s);
/* Drops the queued QoS 0 messages, except the last one with RETAIN of each topic. They are counted in
 * dropped_budget. Returns their number. */
size_t session_queue_shed(struct session *s, struct session_out *out);
size_t session_queue_count(const struct session *s); /* queued messages, without those in flight */
/* When the oldest queued message was published (codec_msg.hlc); 0: none is queued. */
uint64_t session_queue_hlc(const struct session *s);
/* Its unacknowledged messages, sent or not, without those of shared subscriptions. */
size_t session_waiting_count(const struct session *s);
size_t session_inflight_count(const struct session *s);
/* Stored messages with this number or a higher one were not offered yet; 0: none was. */
uint64_t session_offered_seq(const struct session *s);
/* Its own messages below this number are finished. */
uint64_t session_head_seq(const struct session *s);
/* How many messages may be in flight; at least 1. */
uint32_t session_window_size(const struct session *s);
struct window_limits session_window_limits(const struct session *s);
/* From now on, only its Receive Maximum limits the window. */
void session_window_open(struct session *s);
size_t session_memory(const struct session *s); /* bytes it holds */

/* Tells whether a shared subscription should choose another member: the session is not open, its
 * output buffer is full, or it has queued messages. */
bool session_is_stalled(const struct session *s, const struct session_out *out);
