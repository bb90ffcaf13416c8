/* Encodes and decodes packets of MQTT 3.1, 3.1.1 and 5.0.  SPDX-License-Identifier: Apache-2.0
 *
 * Decoding: codec_mqtt_frame finds the first packet in the input without copying, and checks the
 * length limit before the body has arrived.  codec_mqtt_<packet>_decode checks the whole packet and
 * fills a struct that points into the input.  Encoding: codec_mqtt_<packet>_encode appends to a
 * buffer.  Both directions of every packet are supported, for the server, for clients and for
 * tests.
 *
 * Decoders return reason codes of MQTT 5.0 (all >= 0x80), which are also the response if the
 * version has one.  `why` of the packet then has a short text with the number of the violated
 * statement. */
#pragma once

#include "codec/cursor.h"
#include "codec/msg.h"

enum codec_mqtt_version {
    CODEC_MQTT_V31 = 3, /* MQIsdp */
    CODEC_MQTT_V311 = 4,
    CODEC_MQTT_V5 = 5,
};

enum codec_mqtt_type {
#define X(NAME, number, flags) CODEC_MQTT_##NAME = number,
#include "codec/packet.def"
#undef X
};

enum codec_mqtt_reason {
#define X(NAME, code, text, packets) CODEC_MQTT_RC_##NAME = code,
#include "codec/reason.def"
#undef X
    CODEC_MQTT_RC_NORMAL_DISCONNECTION = 0x00,
    CODEC_MQTT_RC_GRANTED_QOS_0 = 0x00,
};

enum {
    /* longest possible packet: remaining length and header */
    CODEC_MQTT_PACKET_MAX = 268435455 + 5,
};

/* The name of a packet type ("PUBLISH") or reason code ("Not authorized"); "?" for unknown
 * numbers. */
const char *codec_mqtt_type_name(unsigned type);
const char *codec_mqtt_reason_text(unsigned reason);

/* Returns whether packets of this type may have this reason code (MQTT5 table 2-6). */
bool codec_mqtt_reason_is_allowed(unsigned reason, unsigned type);

/* ---- Frames ---------------------------------------------------------------------------------------------------- */

struct codec_mqtt_packet {
    uint8_t type;    /* codec_mqtt_type */
    uint8_t flags;   /* lower 4 bits of the first byte */
    struct str body; /* the bytes after the fixed header; points into the input */
    /* the remaining length was not in its shortest form [MQTT-1.5.5-1]; decoders for 5.0 reject
     * this */
    bool is_padded;
    size_t len;      /* length of the whole packet */
    const char *why; /* set by a decoder on an error; static */
};

enum codec_mqtt_frame_outcome {
    CODEC_MQTT_E_MORE = 1, /* the packet is incomplete */
    /* invalid type, flags or length: the connection cannot continue */
    CODEC_MQTT_E_MALFORMED = CODEC_MQTT_RC_MALFORMED_PACKET,
    /* longer than len_max according to its header */
    CODEC_MQTT_E_TOO_LARGE = CODEC_MQTT_RC_PACKET_TOO_LARGE,
};

/* Finds the first packet in `in`.  len_max limits the whole packet, as in MQTT5 3.1.2.11.4.
 * Returns 0 and fills *out; the next packet begins at in + out->len.  With CODEC_MQTT_E_MORE,
 * out->len is the length of the packet if its header is complete, else 0, so that the caller can
 * allocate memory. Invalid types and flags are reported from the first byte on. */
must_use int codec_mqtt_frame_of(unsigned version, struct str in, size_t len_max,
                                 struct codec_mqtt_packet *out);

/* The same with the flags that MQTT 3.1.1 and 5 demand. */
must_use static inline int codec_mqtt_frame(struct str in, size_t len_max,
                                            struct codec_mqtt_packet *out)
{
    return codec_mqtt_frame_of(CODEC_MQTT_V5, in, len_max, out);
}

/* Returns the length of the packet at p from its header; 0 when the header is incomplete or
 * invalid. Used as message_len of streams (net/stream.h). */
size_t codec_mqtt_packet_len(const uint8_t *p, size_t n);

/* ---- Properties ------------------------------------------------------------------------------------------------ */

enum codec_mqtt_prop {
#define X(NAME, field, id, KIND, packets) CODEC_MQTT_P_##NAME = id,
#include "codec/prop.def"
#undef X
    CODEC_MQTT_P_USER_PROPERTY = 0x26,
};

/* The properties of a packet: `has` has a bit for each identifier.  A value without its bit is
 * undefined. */
struct codec_mqtt_props {
    uint64_t has;
    /* Encoded User Properties, for codec_mqtt_user_next.  After decoding, this is the whole
     * property block, from which codec_mqtt_user_next picks them.  For encoding, it must contain
     * only User Properties. */
    struct str user;
    uint32_t user_count;
#define CODEC_MQTT_FIELD_BYTE uint8_t
#define CODEC_MQTT_FIELD_U16 uint16_t
#define CODEC_MQTT_FIELD_U32 uint32_t
#define CODEC_MQTT_FIELD_VARINT uint32_t
#define CODEC_MQTT_FIELD_STR struct str
#define CODEC_MQTT_FIELD_BIN struct str
#define X(NAME, field, id, KIND, packets) CODEC_MQTT_FIELD_##KIND field;
#include "codec/prop.def"
#undef X
};

#define CODEC_MQTT_BIT(NAME) ((uint64_t)1 << CODEC_MQTT_P_##NAME)
#define CODEC_MQTT_HAS(props, NAME) (((props)->has & CODEC_MQTT_BIT(NAME)) != 0)
/* Sets one property for an encoder. */
#define CODEC_MQTT_SET(props, NAME, field_, value)                                                 \
    ((props)->field_ = (value), (void)((props)->has |= CODEC_MQTT_BIT(NAME)))

/* Iterates over the User Properties, with *rest = props.user at the start.  Returns false at the
 * end. */
bool codec_mqtt_user_next(struct str *rest, struct str *out_name, struct str *out_value);

/* Appends one User Property to a block for codec_mqtt_props.user. */
void codec_mqtt_user_put(struct buf *b, struct str name, struct str value);

/* Appends the properties of a valid block for which the function is true. name: of a User Property. */
void codec_mqtt_props_put_selected(struct buf *out, struct str props,
                                   bool (*is_selected)(uint32_t id, struct str name));

/* Finds control characters and non-characters, which strings SHOULD NOT contain (MQTT5 1.5.4).  s
 * must be UTF-8. */
bool codec_mqtt_has_control(struct str s);

/* ---- Decoded packets; strings point into the input ---- */

/* PUBLISH.  Without has_props (MQTT 3, or no properties) the members for properties are zero. */
struct codec_mqtt_publish {
    /* not checked (see codec_topic_name_check); may be empty if there is an alias */
    struct str topic;
    struct str payload;
    uint16_t packet_id; /* 0 for QoS 0 */
    uint8_t qos;
    bool is_dup;
    bool is_retain;
    bool has_props;
    bool has_expiry;
    bool has_alias;
    bool is_utf8;              /* Payload Format Indicator 1 */
    uint16_t topic_alias;      /* if has_alias; the decoder rejects 0 (0x94) */
    uint32_t expiry_sec;       /* if has_expiry */
    struct str block;          /* the property block */
    size_t forwarded_len;      /* length of the properties that are forwarded with the message */
    struct str response_topic; /* p NULL: none; checked only for UTF-8 */
    /* the first Subscription Identifier, which only servers send; 0: none */
    uint32_t sub_id;
};

/* Returns the properties that are forwarded: the block itself if all are, otherwise a copy in
 * *scratch. */
struct str codec_mqtt_publish_props(const struct codec_mqtt_publish *p, struct buf *scratch);

struct codec_mqtt_will {
    struct str topic, payload;
    /* properties of the will message, as codec_msg.props; the decoder may copy them to *scratch */
    struct str props;
    uint8_t qos;
    bool is_retain;
    bool has_expiry;
    bool is_utf8;
    uint32_t expiry_sec;
    uint32_t delay_sec;
    struct str response_topic; /* p NULL: none */
    /* length of topic, payload and properties, which MaxLastWillBytes limits */
    size_t len;
};

struct codec_mqtt_connect {
    /* a codec_mqtt_version, or the received number if the version is not supported */
    uint8_t version;
    bool is_clean; /* Clean Session, Clean Start */
    bool has_will, has_username, has_password;
    bool is_bridge; /* MQTT 3: the protocol level has the bit that bridges of mosquitto set */
    uint16_t keep_alive_sec;
    /* not checked for UTF-8 yet, like will.topic, because the responses differ */
    struct str client_id, username, password;
    struct codec_mqtt_will will;
    struct codec_mqtt_props props;
};

struct codec_mqtt_connack {
    bool is_session_present;
    uint8_t reason; /* 5.0: reason code; MQTT 3: return code 0 to 5 */
    struct codec_mqtt_props props;
};

/* PUBACK, PUBREC, PUBREL, PUBCOMP */
struct codec_mqtt_ack {
    uint16_t packet_id;
    uint8_t reason;
    struct codec_mqtt_props props;
};

/* SUBSCRIBE, UNSUBSCRIBE: a valid list for codec_mqtt_sub_next. */
struct codec_mqtt_subscribe {
    uint16_t packet_id;
    uint32_t count; /* number of filters, at least 1 */
    struct str list;
    struct codec_mqtt_props props;
};

struct codec_mqtt_sub {
    struct str filter; /* not checked (see codec_topic_filter_parse) */
    uint8_t qos;
    bool is_no_local;
    bool is_retain_as_published;
    /* 0: send retained messages; 1: only for new subscriptions; 2: never */
    uint8_t retain_handling;
};

/* SUBACK, UNSUBACK */
struct codec_mqtt_suback {
    uint16_t packet_id;
    struct str codes; /* one byte per filter; empty in UNSUBACK of MQTT 3 */
    struct codec_mqtt_props props;
};

/* DISCONNECT, AUTH */
struct codec_mqtt_reasoned {
    uint8_t reason;
    struct codec_mqtt_props props;
};

/* The first packet of a connection contains its version.  With
 * CODEC_MQTT_RC_UNSUPPORTED_PROTOCOL_VERSION, out->version is the requested version; 0 means that
 * this is not MQTT, so close without a response.  scratch is a buffer for will properties, valid
 * during the turn. */
must_use int codec_mqtt_connect_decode(struct codec_mqtt_packet *p, struct buf *scratch,
                                       struct codec_mqtt_connect *out);

/* Decoders accept packets of both directions; the caller checks the direction.  Properties and
 * flags that the packet type does not allow are rejected. */
must_use int codec_mqtt_connack_decode(struct codec_mqtt_packet *p, unsigned version,
                                       struct codec_mqtt_connack *out);
must_use int codec_mqtt_publish_decode(struct codec_mqtt_packet *p, unsigned version,
                                       struct codec_mqtt_publish *out);
must_use int codec_mqtt_ack_decode(struct codec_mqtt_packet *p, unsigned version,
                                   struct codec_mqtt_ack *out);
must_use int codec_mqtt_subscribe_decode(struct codec_mqtt_packet *p, unsigned version,
                                         struct codec_mqtt_subscribe *out);
must_use int codec_mqtt_suback_decode(struct codec_mqtt_packet *p, unsigned version,
                                      struct codec_mqtt_suback *out);
must_use int codec_mqtt_reasoned_decode(struct codec_mqtt_packet *p, unsigned version,
                                        struct codec_mqtt_reasoned *out);
/* PINGREQ, PINGRESP: must have no body. */
must_use int codec_mqtt_ping_decode(struct codec_mqtt_packet *p);

/* Returns the next filter, with *rest = subscribe.list at the start.  For UNSUBSCRIBE only .filter
 * is set. */
bool codec_mqtt_sub_next(struct str *rest, unsigned type, struct codec_mqtt_sub *out);

/* ---- Encoding ---- */

/* The receiver of a packet. */
struct codec_mqtt_peer {
    uint8_t version;
    uint32_t packet_len_max; /* its Maximum Packet Size; 0: no limit */
};

enum codec_mqtt_encode_outcome {
    /* longer than peer.packet_len_max: nothing was appended */
    CODEC_MQTT_ENCODE_E_TOO_LARGE = CODEC_MQTT_RC_PACKET_TOO_LARGE,
};

/* Encoders append one packet.  If a packet is too large, the Reason String is omitted, then also
 * the User Properties (MQTT-3.2.2-19, -20 and similar statements).  If it is still too large, the
 * result is CODEC_MQTT_ENCODE_E_TOO_LARGE.  For MQTT 3, properties and unknown reason codes are
 * omitted. */
must_use int codec_mqtt_connack_encode(struct buf *b, const struct codec_mqtt_peer *peer,
                                       const struct codec_mqtt_connack *c);
must_use int codec_mqtt_ack_encode(struct buf *b, const struct codec_mqtt_peer *peer, unsigned type,
                                   const struct codec_mqtt_ack *a);
must_use int codec_mqtt_suback_encode(struct buf *b, const struct codec_mqtt_peer *peer,
                                      unsigned type, const struct codec_mqtt_suback *s);
must_use int codec_mqtt_reasoned_encode(struct buf *b, const struct codec_mqtt_peer *peer,
                                        unsigned type, const struct codec_mqtt_reasoned *r);
/* CONNECT for clients.  The will properties come from c->will.props, .delay_sec and .expiry_sec. */
must_use int codec_mqtt_connect_encode(struct buf *b, const struct codec_mqtt_connect *c);
/* SUBSCRIBE or UNSUBSCRIBE for clients, with s->count filters in sub. */
must_use int codec_mqtt_subscribe_encode(struct buf *b, const struct codec_mqtt_peer *peer,
                                         unsigned type, const struct codec_mqtt_subscribe *s,
                                         const struct codec_mqtt_sub *sub);
void codec_mqtt_ping_encode(struct buf *b, unsigned type);

/* Appends an acknowledgement with reason 0 and no properties: four bytes, the same in all
 * versions. */
static inline void codec_mqtt_ack_put(struct buf *b, unsigned type, uint16_t packet_id)
{
    const uint8_t head[4] = {(uint8_t)(type << 4 | (type == CODEC_MQTT_PUBREL ? 2 : 0)), 2,
                             (uint8_t)(packet_id >> 8), (uint8_t)packet_id};
    buf_put(b, head, sizeof head);
}

/* How a message is delivered to one receiver. */
struct codec_mqtt_delivery {
    uint8_t qos;
    bool is_dup, is_retain;
    bool is_topic_omitted;   /* the alias replaces the topic */
    bool is_payload_omitted; /* it counts for the length, but the caller appends it */
    bool are_props_omitted;  /* the same for those of the message; only with is_payload_omitted */
    bool has_expiry;
    uint16_t packet_id;     /* if qos > 0 */
    uint16_t topic_alias;   /* 0: none */
    uint32_t expiry_sec;    /* remaining time, if has_expiry */
    const uint32_t *sub_id; /* Subscription Identifiers */
    size_t sub_id_count;
};

must_use int codec_mqtt_publish_encode(struct buf *b, const struct codec_mqtt_peer *peer,
                                       const struct codec_msg *m,
                                       const struct codec_mqtt_delivery *d);

/* Encodes a message once for all receivers that get the same bytes.  There is one image for each
 * version (MQTT 3, 5.0), QoS and RETAIN, created on first use.  Each loop has one set, which it
 * resets for each message.  Receivers with a topic alias or Subscription Identifiers need their own
 * encoding. */
struct codec_mqtt_image {
    uint32_t at, n; /* position in `bytes`; n 0: not created yet */
    uint32_t id_at; /* offset of the packet identifier in the packet; 0: QoS 0 */
};

struct codec_mqtt_images {
    struct buf bytes;
    struct codec_mqtt_image image[2][3][2]; /* [is 5.0][QoS][RETAIN] */
    const struct codec_msg *msg;
    uint64_t wall_ms;
};

/* Starts a new message and keeps the memory of the last one.  msg must live as long as the set is
 * in use. */
void codec_mqtt_images_begin(struct codec_mqtt_images *s, const struct codec_msg *msg,
                             uint64_t wall_ms);
void codec_mqtt_images_deinit(struct codec_mqtt_images *s);

/* Creates a missing image; separate from codec_mqtt_images_ensure to keep that function fast.  n stays
 * 0 when the packet would exceed the limit of MQTT.  For a single receiver,
 * codec_mqtt_publish_encode saves a copy. */
void codec_mqtt_images_make(struct codec_mqtt_images *s, unsigned version, unsigned qos,
                            bool is_retain);

static inline struct codec_mqtt_image codec_mqtt_images_ensure(struct codec_mqtt_images *s,
                                                               unsigned version, unsigned qos,
                                                               bool is_retain)
{
    struct codec_mqtt_image *i = &s->image[version == CODEC_MQTT_V5][qos][is_retain];
    if (unlikely(i->n == 0))
        codec_mqtt_images_make(s, version, qos, is_retain);
    return *i;
}

/* Appends an image, with packet_id if its QoS needs one. */
static inline void codec_mqtt_images_put(struct buf *b, const struct codec_mqtt_images *s,
                                         struct codec_mqtt_image i, uint16_t packet_id)
{
    buf_put(b, s->bytes.p + i.at, i.n);
    if (i.id_at != 0) {
        b->p[b->n - i.n + i.id_at] = (uint8_t)(packet_id >> 8);
        b->p[b->n - i.n + i.id_at + 1] = (uint8_t)packet_id;
    }
}
