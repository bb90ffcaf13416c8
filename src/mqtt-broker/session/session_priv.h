/* Declarations that only the files of this directory use.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/hash.h"
#include "base/list.h"
#include "base/map.h"
#include "base/mem.h"
#include "session/session.h"

/* SUBSCRIBE and UNSUBSCRIBE packets in progress before reading pauses */
#define SUBS_PENDING_MAX 1024
/* bytes of a PUBLISH besides its payload: the longest topic and 16 KiB of properties */
#define PACKET_HEADROOM 81920
/* Above MinSendPerSec, which makes a first window of 10, as opening.c needs it. */
#define SESSION_WINDOW_START 2u
#define PACKET_ID_COUNT 65535 /* number of packet identifiers */
#define SESSION_TOPIC_TOO_LONG "a topic over MaxTopicLength, MaxTopicLevelLength or MaxTopicLevels"

/* Adds to one field of struct session_counts. */
#define COUNT(counts, field, n) ((counts)->has_changed = true, (counts)->field += (n))

/* ---- Messages from the client ---- */

/* A publish in progress. Its position in the ring is its token. */
struct session_pending_publish {
    uint16_t packet_id;
    uint8_t qos;
    uint8_t reason;
    bool is_done;     /* `reason` is known; the acknowledgement may still wait for earlier ones */
    uint32_t dropped; /* as in session_published */
};

/* The state of a QoS 2 message from the client, between PUBLISH and PUBCOMP. */
enum qos2_state {
    QOS2_ROUTING = 1, /* no answer yet */
    QOS2_WAIT_PUBREL, /* PUBREC was sent */
    /* from an earlier connection: the inbox knows whether the message was routed */
    QOS2_RESTORED,
    QOS2_RELEASING,  /* PUBREL was received and is being committed */
    QOS2_DISCARDING, /* a restored message was refused, and the inbox is forgetting it */
};

/* Requests of the client that are in progress. */
#define USES_QUOTA (1u << 24) /* in a slot of qos2_table: the message counts in quota_used */

struct session_in {
    struct session_pending_publish *ring;
    uint32_t ring_cap;   /* 0 or a power of two */
    uint64_t head, next; /* tokens, from 1 */
    /* QoS 2 messages that are not released, as a hash table with linear probing. A slot is
     * packet identifier | enum qos2_state << 16 | USES_QUOTA | hash of the content << 32, or 0 if it is free. */
    uint64_t *qos2_table;
    bool is_pubrec_awaited; /* by the next packet of the client */
    uint32_t qos2_cap, qos2_count;
    /* one bit for each packet identifier whose last QoS 2 message was refused; NULL: none was */
    uint8_t *refused_ids;
    /* publishes of this connection without a final acknowledgement, limited by ReceivingMaximum */
    uint32_t quota_used;
    uint32_t qos1_used;    /* those with QoS 1, which end without another packet of the client */
    uint16_t *sub_pending; /* packet identifiers of (UN)SUBSCRIBE in progress; NULL: none */
    uint16_t sub_pending_count, sub_pending_cap;
    uint32_t rate_count; /* publishes since rate_period_start, for MsgPubPerSec */
    usec_t rate_period_start;
    usec_t paused_until; /* 0: not paused */
};

/* ---- Messages to the client ---- */

/* The state of a message to the client. The code compares phases by their order. */
enum phase {
    PHASE_DONE,
    PHASE_UNSENT,        /* a stored message that was not delivered yet, between others that were */
    PHASE_WAIT_PUBACK,   /* QoS 1 */
    PHASE_WAIT_PUBREC,   /* QoS 2 */
    PHASE_COMMIT_PUBREC, /* PUBREC was received and is being committed */
    PHASE_WAIT_PUBCOMP,  /* PUBREL was sent */
};

/* A message that is being sent or queued. */
struct session_outgoing {
    const struct codec_msg *msg;
    struct codec_mqtt_images *images;
    const uint32_t *sub_id;
    size_t sub_id_count;
    uint8_t qos;
    bool is_retain, is_dup, is_withheld, is_without_backpressure;
};

struct session_queued {
    struct codec_msg *msg;
    union {
        uint32_t one;
        uint32_t *many; /* on the heap */
    } sub_id;
    uint32_t number; /* orders the messages of both queues */
    uint16_t sub_id_count;
    uint8_t qos;
    bool is_retain;
};

struct session_queue {
    struct session_queued *ring;
    uint32_t cap, head, count; /* cap: 0 or a power of two */
};

/* Messages with RETAIN that the full queue of QoS 0 has displaced: the last one of each topic. */
struct session_displaced {
    struct list states;
    struct map by_topic;
};

struct session_displaced_state {
    struct list link;
    struct session_queued queued;
};

/* Messages in flight with a lease (leased.c). */
struct session_leased {
    struct session_leased_message {
        void *lease;
        uint16_t packet_id;
    } * message; /* in the order of sending, from `first` on */
    size_t first, cap;
    uint64_t seq; /* gives the next packet identifier, as for the session's own messages */
    uint64_t is_used[(PACKET_ID_COUNT + 1) / 64]; /* one bit for each packet identifier */
};

/* Messages to the client that are in flight or queued. */
struct session_flow {
    uint64_t head, next;    /* sequence numbers in flight: head <= seq < next */
    uint32_t passed_count;  /* of the restored messages: later ones go on without them */
    uint64_t restored_next; /* next after the attach; no later message has the phase UNSENT */
    uint8_t *phase;         /* ring of enum phase, indexed by sequence number */
    uint32_t phase_cap;     /* 0 or a power of two */
    uint32_t inflight;     /* messages that wait for a packet of the client (phases after UNSENT) */
    uint32_t leased_count; /* further messages in flight, which are in `leased` */
    /* of their topics and payloads, for messages sent on this connection */
    uint64_t inflight_bytes;
    usec_t progress_at; /* last acknowledgement, or when the wait for one began */
    uint8_t last_qos; /* QoS of the last message from the inbox, as an estimate for the next one */
    bool is_dirty;    /* there is progress to commit to the inbox */
    bool is_commit_requested; /* SESSION_FX_COMMIT was raised, session_commit_take not called yet */
    bool is_committing;       /* between session_commit_take and SESSION_EV_COMMITTED */
    bool is_stalled;       /* SESSION_NOTE_STALLED was raised, and no message was finished since */
    bool is_out_of_ids;    /* the next stored message is too far ahead of one in flight */
    uint64_t leased_bytes; /* as inflight_bytes */
    struct session_leased *leased; /* NULL: never used */
    struct window window;
    usec_t widened_at, sample_at;
    uint16_t sample_id;       /* the packet that the metrics measure; 0: none */
    uint32_t awaited_filters; /* stored ones that the client has not subscribed again yet */
    uint64_t restored_sent;   /* earlier connections may have sent the messages below this number */
    struct session_queue queue[2];       /* [0]: QoS 0; [1]: QoS 1 and 2 of a clean session */
    uint64_t queue_bytes, qos0_bytes;    /* of both queues, and of the first one */
    struct session_displaced *displaced; /* they come before queue[0]; NULL: none */
    uint64_t state_topics; /* a bit for the hash of each topic with RETAIN in queue[1] */
    uint32_t queued_total; /* gives session_queued.number */
    /* a message that must not be lost did not fit, and the next tick ends the session; NULL: all did */
    const char *overflow_why;
    uint64_t *pubrec_seq; /* persistent session: messages with a PUBREC that is not committed yet */
    size_t pubrec_count, pubrec_cap;
    uint64_t *done_seq; /* likewise: finished messages behind an unfinished one */
    size_t done_count, done_cap;
    size_t pubrec_committing;  /* how many of them the commit in progress contains */
    bool holds_ignored_pubrel; /* until the end of the opening */
    usec_t subscribe_deadline; /* of the opening; 0: the session is new */
    struct buf
        *held_pubrels; /* repeated packets that wait for the end of the opening; NULL: none */
};

/* ---- Aliases ---------------------------------------------------------------------------------------------------- */

#define ALIAS_OUT_MAX 64 /* limits the time of the linear search */

struct session_alias {
    struct str_owned *in; /* topics by alias; p NULL: not set */
    uint32_t in_cap;
    struct alias_out {
        uint64_t hash;
        struct str_owned topic;
        uint64_t used_at; /* value of lru_clock */
    } * out;              /* alias = index + 1 */
    uint32_t out_count, out_max;
    uint64_t lru_clock; /* counts the uses of outgoing aliases */
};

/* State that is needed until CONNACK. */
struct session_handshake {
    struct buf body; /* body of CONNECT, to which the views of `connect` point */
    struct buf scratch;
    struct codec_mqtt_connect connect;
    /* response information, authentication data and user properties, one after the other */
    struct buf connack_data;
    size_t response_info_len, auth_data_len;
    usec_t deadline, connect_at;
    uint32_t connect_len_max, mqtt3_client_id_len_max, mqtt5_client_id_len_max;
};

struct session {
    const struct session_settings *settings;
    struct session_in *in; /* in, flow and alias are NULL until their first use */
    struct session_flow *flow;
    struct session_alias *alias;
    usec_t last_packet_at;   /* the keep alive time counts from here */
    uint64_t incarnation;    /* identifies the attached persistent session; 0: there is none */
    uint32_t packet_len_max; /* Maximum Packet Size of the client; 0: none */
    uint16_t keep_alive_sec;
    uint16_t receive_max; /* Receive Maximum of the client */
    uint16_t alias_max;   /* Topic Alias Maximum of the client */
    uint8_t version;
    uint8_t state;           /* enum session_state */
    bool wants_problem_info; /* Request Problem Information */
    bool is_utf8_strict;
    bool awaits_auth_packet; /* the client must send AUTH */
    bool is_opening;         /* see opening.c */
    /* Each delivery reads the fields above, so they share one cache line. */

    struct budget *budget;
    uint64_t charged;                    /* bytes charged to the budget */
    struct session_handshake *handshake; /* NULL after CONNACK */
    struct codec_msg *will;
    struct str_owned client_id;
    struct str_owned auth_method; /* empty: none */
    uint32_t expiry_sec;
    uint32_t will_delay_sec;
    uint32_t queue_bytes_max;
    uint16_t client_prefix_len;
    bool is_assigned_id; /* the server chose the client identifier */
    bool is_clean_start;
    bool has_spoken; /* see session_has_spoken */
    /* the client is another broker with MQTT 3: keep the RETAIN flag, and do not return its own
     * messages */
    bool is_bridge;
    bool obeys_receive_max; /* ours; MQTT 3 has none, and a bridge of mosquitto ignores it */
    bool has_full_window;
    bool is_auth_running;            /* the host is processing an AUTH */
    uint8_t opening_left;            /* messages that may still come in the opening */
    struct str_owned ack_user_props; /* User Properties for every PUBACK and PUBREC */
};

/* ---- session.c */
struct session_effect *session_effect_put(struct session_out *out, enum session_effect_type type);
void session_note(struct session_out *out, enum session_note_type type, struct str topic,
                  const char *why);
struct codec_mqtt_peer session_peer(const struct session *s);
must_use int session_charge(struct session *s, uint64_t n);
void session_uncharge(struct session *s, uint64_t n);
/* Sets a Reason String only if the client wants problem information [MQTT-3.1.2-29]. The same
 * applies to User Properties, except in CONNACK, PUBLISH and DISCONNECT. */
void session_problem_info_set(const struct session *s, struct codec_mqtt_props *p,
                              struct str reason_string, struct str user_props);

/* ---- end.c */
void session_end(struct session *s, struct session_out *out, enum session_end_cause cause,
                 uint8_t reason, const char *why);
/* Does the same and names the topic or filter that was refused. */
void session_end_topic(struct session *s, struct session_out *out, enum session_end_cause cause,
                       uint8_t reason, struct str topic, const char *why);
void session_end_with(struct session *s, struct session_out *out, const struct session_refused *how,
                      const char *why);
void session_end_by_client(struct session *s, struct session_out *out, enum session_end_cause cause,
                           uint8_t reason, bool has_disconnect);
/* Ends the session after a packet that is malformed or violates the protocol. */
void session_end_bad_packet(struct session *s, struct session_out *out, int reason,
                            const char *why);

/* ---- connect.c */
void session_connect(struct session *s, struct codec_mqtt_packet *p, struct session_out *out);
void session_connect_auth(struct session *s, struct codec_mqtt_packet *p, struct session_out *out);
void session_connect_send_challenge(struct session *s, const struct session_event *ev,
                                    struct session_out *out);
void session_connect_authenticated(struct session *s, const struct session_authenticated *a,
                                   struct session_out *out);
/* Sets the User Properties for every PUBACK and PUBREC, which are copied. Empty: none. */
void session_ack_user_props_set(struct session *s, struct str user_props);
void session_connect_refused(struct session *s, const struct session_refused *r,
                             struct session_out *out);
void session_connect_attached(struct session *s, const struct session_attached *a,
                              struct session_out *out);
void session_handshake_free(struct session *s);
/* Writes the CONNACK for a refusal. MQTT 3 has no return code for some reasons; then nothing is
 * written. */
void session_connack_refuse(struct session *s, struct session_out *out,
                            const struct session_refused *r);

/* ---- incoming.c */
void session_incoming_publish(struct session *s, struct codec_mqtt_packet *p,
                              struct session_out *out);
void session_incoming_done(struct session *s, const struct session_published *p,
                           struct session_out *out);
void session_incoming_pubrel(struct session *s, struct codec_mqtt_packet *p,
                             struct session_out *out);
void session_incoming_released(struct session *s, uint16_t packet_id, struct session_out *out);
void session_incoming_restore(struct session *s, const uint16_t *id, size_t count);
struct session_in *session_incoming_ensure(struct session *s); /* created on first use */
void session_incoming_free(struct session *s);
bool session_incoming_is_full(const struct session *s);
/* The slot of qos2_table with this packet identifier; NULL: none. */
uint64_t *session_qos2_find(const struct session_in *in, uint16_t id);

/* ---- outgoing.c */
void session_outgoing_ack(struct session *s, struct codec_mqtt_packet *p, struct session_out *out);
void session_outgoing_send_queued(struct session *s, struct session_out *out);
void session_outgoing_committed(struct session *s, struct session_out *out);
void session_outgoing_restore(struct session *s, const struct session_attached *a,
                              struct session_out *out);
void session_outgoing_drop_queued(struct session *s, struct session_counts *counts);
void session_outgoing_free(struct session *s);

static inline uint16_t session_packet_id_of(uint64_t seq)
{
    return (uint16_t)(seq % PACKET_ID_COUNT + 1);
}

/* ---- queue.c */
/* The bytes that a queued message is charged with. The pool has charged its blobs. */
static inline size_t session_charge_of(const struct codec_msg *msg)
{
    if (codec_msg_is_interned(msg))
        return codec_msg_cost(msg) - codec_msg_blob_bytes(msg);
    return codec_msg_cost(msg);
}

static inline const uint32_t *session_queued_sub_ids(const struct session_queued *queued)
{
    return queued->sub_id_count > 1 ? queued->sub_id.many : &queued->sub_id.one;
}

static inline size_t session_queue_qos0_count(const struct session_flow *f)
{
    return f->queue[0].count + (f->displaced != NULL ? f->displaced->by_topic.count : 0);
}

/* Tells whether a new message with RETAIN must wait behind the queue of the other QoS. */
bool session_queue_holds_state_back(const struct session_flow *f, const struct session_outgoing *o);

/* Tells whether a new message must wait behind queued ones. */
static inline bool session_queue_holds_back(const struct session_flow *f,
                                            const struct session_outgoing *o)
{
    if (likely(f->queue_bytes == 0))
        return f->overflow_why != NULL;

    size_t count = o->qos == 0 ? session_queue_qos0_count(f) : f->queue[1].count;
    return count > 0 || f->overflow_why != NULL ||
           (o->msg->is_retain && session_queue_holds_state_back(f, o));
}

/* Returns SESSION_DELIVER_E_QUEUED, or SESSION_DELIVER_E_DROPPED because of a limit. */
int session_queue_add(struct session *s, const struct session_outgoing *o, struct session_out *out);
/* The oldest message with QoS 0, or with QoS 1 or 2; NULL: none. */
const struct session_queued *session_queue_head(const struct session_flow *f, bool is_qos0);
/* The one of these that may be sent now; NULL: none. has_window: for that with QoS 1 or 2. */
const struct session_queued *session_queue_next(const struct session_flow *f, bool has_window);
void session_queue_pop(struct session *s, bool is_qos0);
void session_queue_drop_all(struct session *s, struct session_counts *counts);
/* Passes the messages of QoS 0 to the host, as SESSION_FX_UNDELIVERED. */
void session_queue_return_qos0(struct session *s, struct session_out *out);

/* ---- leased.c */
static inline bool session_leased_has(const struct session_flow *f, uint16_t packet_id)
{
    return f->leased_count > 0 && (f->leased->is_used[packet_id / 64] >> packet_id % 64 & 1);
}
/* A free packet identifier for session_leased_add; 0: there is none now. */
uint16_t session_leased_next_id(struct session_flow *f, usec_t now);
void session_leased_add(struct session_flow *f, uint16_t packet_id, void *lease);
/* Removes a message for which session_leased_has is true, and returns its lease. *out_older: how many
 * earlier ones stay. */
void *session_leased_take(struct session_flow *f, uint16_t packet_id, uint32_t *out_older);
void session_leased_free(struct session_flow *f);

/* ---- window.c */
void session_window_sent(struct session *s, uint16_t packet_id, usec_t now);
/* For the metrics: the first answer to a message has come. */
void session_window_sample(struct session *s, uint16_t packet_id, unsigned qos,
                           struct session_out *out);
/* A client that is silent with a full window may acknowledge only complete batches. */
usec_t session_window_deadline(const struct session *s);
void session_window_widen(struct session *s, usec_t now);

/* ---- opening.c */
/* From now on, repeated PUBRELs wait for the end of the opening. */
void session_opening_hold_pubrels(struct session *s);
void session_opening_begin(struct session *s, const struct session_attached *a, usec_t now);
/* A SUBACK or UNSUBACK was sent. */
void session_opening_subscribed(struct session *s, size_t filter_count, struct session_out *out);
/* A message was sent while is_opening is set. */
void session_opening_count(struct session *s);
/* Counts the PUBREL of an earlier connection, and returns the place for its repetition. */
struct buf *session_opening_pubrel_buffer(struct session *s, struct session_out *out);
usec_t session_opening_deadline(const struct session *s);
/* Sends what has waited. Does nothing if the opening is over. */
void session_opening_end(struct session *s, struct session_out *out);
void session_opening_free(struct session_flow *f);

/* ---- subscribe.c */
void session_subscribe(struct session *s, struct codec_mqtt_packet *p, struct session_out *out);
void session_subscribed(struct session *s, unsigned type, const struct session_subscribed *d,
                        struct session_out *out);

/* ---- alias.c */
/* Returns 0, or the reason code for ending the session. */
must_use int session_alias_resolve(struct session *s, const struct codec_mqtt_publish *p,
                                   struct str *out_topic, const char **why);
must_use int session_alias_set(struct session *s, uint16_t alias, struct str topic);
/* Encodes the message, with a topic alias if that makes it shorter. */
must_use int session_alias_encode_publish(struct session *s, struct buf *b,
                                          const struct codec_msg *m, struct codec_mqtt_delivery *d);
void session_alias_free(struct session *s);

/* encode.c */

/* Tells whether the output and the queues refer to the payload of m instead of copying it. */
static inline bool session_uses_blob(const struct codec_msg *m, const struct session_out *out)
{
    return codec_msg_is_worth_interning(m) && out->rope != NULL;
}

/* Completes d and appends the packet. Returns 0 or CODEC_MQTT_ENCODE_E_TOO_LARGE. */
int session_encode_publish(struct session *s, const struct codec_msg *m,
                           struct codec_mqtt_delivery *d, struct session_out *out);
