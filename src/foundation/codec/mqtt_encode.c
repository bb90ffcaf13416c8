/* Encodes MQTT packets.  SPDX-License-Identifier: Apache-2.0
 * Invariants:
 * 1. The length of a packet is computed before writing.  A packet above the Maximum Packet Size leaves
 *    the buffer unchanged.
 * 2. An image has exactly the bytes of the encoding for a receiver without alias and Subscription
 *    Identifiers. */
#include "codec/mqtt_priv.h"

#define HEAD_MAX 5 /* fixed header: type and up to four bytes for the length */

static void fixed_header_put(struct buf *b, unsigned type, unsigned flags, size_t body_len)
{
    (void)buf_reserve(b, HEAD_MAX + body_len);
    uint8_t *at = b->p + b->n;
    *at++ = (uint8_t)(type << 4 | flags);
    at = codec_mqtt_varint_put(at, (uint32_t)body_len);
    b->n = (size_t)(at - b->p);
}

static size_t packet_len(size_t body_len)
{
    return 1 + codec_mqtt_varint_len((uint32_t)body_len) + body_len;
}

static bool is_too_large(const struct codec_mqtt_peer *peer, size_t body_len)
{
    return body_len > CODEC_MQTT_PACKET_MAX - HEAD_MAX ||
           (peer->packet_len_max != 0 && packet_len(body_len) > peer->packet_len_max);
}

/* The properties to write, after the packet size was checked. */
struct props_plan {
    uint64_t mask;    /* CODEC_MQTT_BIT of the properties that may be written */
    bool has_user;    /* write the User Properties */
    size_t props_len; /* without their length field */
    size_t body_len;  /* the Remaining Length */
};

static void plan_set(struct props_plan *plan, const struct codec_mqtt_props *p, size_t base_len,
                     uint64_t mask, bool has_user)
{
    plan->mask = mask;
    plan->has_user = has_user;
    plan->props_len = codec_mqtt_props_len(p, mask, has_user);
    plan->body_len = base_len + codec_mqtt_varint_len((uint32_t)plan->props_len) + plan->props_len;
}

/* Chooses the properties that fit the peer's Maximum Packet Size: omits the Reason String first,
 * then the User Properties. base_len is the body without the properties and their length. */
static int plan_fit(const struct codec_mqtt_peer *peer, const struct codec_mqtt_props *p,
                    size_t base_len, struct props_plan *out)
{
    if (peer->version != CODEC_MQTT_V5) {
        *out = (struct props_plan){.body_len = base_len};
        return is_too_large(peer, base_len) ? CODEC_MQTT_ENCODE_E_TOO_LARGE : 0;
    }

    /* The broker composes some texts from names that a client has chosen, and plugins supply others.
     * A packet can do without the informative ones. */
    const uint64_t informative = CODEC_MQTT_BIT(REASON_STRING) |
                                 CODEC_MQTT_BIT(RESPONSE_INFORMATION) |
                                 CODEC_MQTT_BIT(SERVER_REFERENCE);
    uint64_t oversized = codec_mqtt_props_oversized(p);
    plan_set(out, p, base_len, ~(oversized & informative), true);
    if ((oversized & ~informative) != 0)
        return CODEC_MQTT_ENCODE_E_TOO_LARGE;

    if (is_too_large(peer, out->body_len))
        plan_set(out, p, base_len, out->mask & ~CODEC_MQTT_BIT(REASON_STRING), true);
    if (is_too_large(peer, out->body_len))
        plan_set(out, p, base_len, out->mask, false);
    return is_too_large(peer, out->body_len) ? CODEC_MQTT_ENCODE_E_TOO_LARGE : 0;
}

static void props_put(struct buf *b, const struct codec_mqtt_props *p,
                      const struct props_plan *plan)
{
    uint8_t len[4];
    buf_put(b, len, (size_t)(codec_mqtt_varint_put(len, (uint32_t)plan->props_len) - len));
    codec_mqtt_props_put(b, p, plan->mask, plan->has_user);
}

int codec_mqtt_connack_encode(struct buf *b, const struct codec_mqtt_peer *peer,
                              const struct codec_mqtt_connack *c)
{
    struct props_plan plan;
    int r = plan_fit(peer, &c->props, 2, &plan);
    if (r != 0)
        return r;
    fixed_header_put(b, CODEC_MQTT_CONNACK, 0, plan.body_len);
    buf_put_u8(b, c->is_session_present);
    buf_put_u8(b, c->reason);
    if (peer->version == CODEC_MQTT_V5)
        props_put(b, &c->props, &plan);
    return 0;
}

static unsigned required_flags(unsigned type)
{
    return type == CODEC_MQTT_PUBREL || type == CODEC_MQTT_SUBSCRIBE ||
                   type == CODEC_MQTT_UNSUBSCRIBE
               ? 2
               : 0;
}

static bool has_props(const struct codec_mqtt_props *p)
{
    return (p->has & ~CODEC_MQTT_BIT(USER_PROPERTY)) != 0 || p->user.n > 0;
}

int codec_mqtt_ack_encode(struct buf *b, const struct codec_mqtt_peer *peer, unsigned type,
                          const struct codec_mqtt_ack *a)
{
    struct props_plan plan;
    if (peer->version != CODEC_MQTT_V5 || (a->reason == 0 && !has_props(&a->props))) {
        if (is_too_large(peer, 2))
            return CODEC_MQTT_ENCODE_E_TOO_LARGE;
        codec_mqtt_ack_put(b, type, a->packet_id);
        return 0;
    }
    int r = plan_fit(peer, &a->props, 3, &plan);
    if (plan.props_len == 0) { /* the property length may be omitted */
        plan.body_len = 3;
        r = is_too_large(peer, 3) ? CODEC_MQTT_ENCODE_E_TOO_LARGE : 0;
    }
    if (r != 0)
        return r;
    fixed_header_put(b, type, required_flags(type), plan.body_len);
    buf_put_u16(b, a->packet_id);
    buf_put_u8(b, a->reason);
    if (plan.props_len > 0)
        props_put(b, &a->props, &plan);
    return 0;
}

int codec_mqtt_suback_encode(struct buf *b, const struct codec_mqtt_peer *peer, unsigned type,
                             const struct codec_mqtt_suback *s)
{
    struct props_plan plan;
    bool is_v5 = peer->version == CODEC_MQTT_V5;
    bool has_codes = is_v5 || type == CODEC_MQTT_SUBACK;
    int r = plan_fit(peer, &s->props, 2 + (has_codes ? s->codes.n : 0), &plan);
    if (r != 0)
        return r;
    fixed_header_put(b, type, 0, plan.body_len);
    buf_put_u16(b, s->packet_id);
    if (is_v5)
        props_put(b, &s->props, &plan);
    for (size_t i = 0; has_codes && i < s->codes.n; i++) {
        uint8_t code = (uint8_t)s->codes.p[i];
        buf_put_u8(b, !is_v5 && code > 2 ? 0x80 : code);
    }
    return 0;
}

/* Appends DISCONNECT or AUTH in its shortest form. */
int codec_mqtt_reasoned_encode(struct buf *b, const struct codec_mqtt_peer *peer, unsigned type,
                               const struct codec_mqtt_reasoned *r)
{
    struct props_plan plan;
    if (peer->version != CODEC_MQTT_V5 || (r->reason == 0 && !has_props(&r->props))) {
        if (is_too_large(peer, 0))
            return CODEC_MQTT_ENCODE_E_TOO_LARGE;
        fixed_header_put(b, type, 0, 0);
        return 0;
    }
    int e = plan_fit(peer, &r->props, 1, &plan);
    if (plan.props_len == 0 && type == CODEC_MQTT_DISCONNECT) { /* MQTT5 3.14.2.2.1 */
        plan.body_len = 1;
        e = is_too_large(peer, 1) ? CODEC_MQTT_ENCODE_E_TOO_LARGE : 0;
    }
    if (e != 0)
        return e;
    fixed_header_put(b, type, 0, plan.body_len);
    buf_put_u8(b, r->reason);
    if (plan.body_len > 1)
        props_put(b, &r->props, &plan);
    return 0;
}

static void str16_put(struct buf *b, struct str s)
{
    must(s.n <= UINT16_MAX);
    buf_put_u16(b, (uint16_t)s.n);
    buf_put_str(b, s);
}

/* Writes the will properties: delay and expiry first, then those that are forwarded. */
static void will_props_put(struct buf *b, const struct codec_mqtt_will *w)
{
    uint8_t len[4];
    size_t n = w->props.n + (w->delay_sec != 0 ? 5 : 0) + (w->has_expiry ? 5 : 0);
    buf_put(b, len, (size_t)(codec_mqtt_varint_put(len, (uint32_t)n) - len));
    if (w->delay_sec != 0) {
        buf_put_u8(b, CODEC_MQTT_P_WILL_DELAY_INTERVAL);
        buf_put_u32(b, w->delay_sec);
    }
    if (w->has_expiry) {
        buf_put_u8(b, CODEC_MQTT_P_MESSAGE_EXPIRY_INTERVAL);
        buf_put_u32(b, w->expiry_sec);
    }
    buf_put_str(b, w->props);
}

static void connect_body_put(struct buf *b, const struct codec_mqtt_connect *c)
{
    bool is_v5 = c->version == CODEC_MQTT_V5;
    unsigned flags =
        (c->is_clean ? 0x02u : 0) | (c->has_username ? 0x80u : 0) | (c->has_password ? 0x40u : 0);
    if (c->has_will)
        flags |= 0x04u | (unsigned)c->will.qos << 3 | (c->will.is_retain ? 0x20u : 0);
    str16_put(b, c->version == CODEC_MQTT_V31 ? STR("MQIsdp") : STR("MQTT"));
    buf_put_u8(b, (uint8_t)(c->version | (c->is_bridge ? BRIDGE_BIT : 0)));
    buf_put_u8(b, (uint8_t)flags);
    buf_put_u16(b, c->keep_alive_sec);
    if (is_v5) {
        struct props_plan plan;
        plan_set(&plan, &c->props, 0, UINT64_MAX, true);
        props_put(b, &c->props, &plan);
    }
    str16_put(b, c->client_id);
    if (c->has_will) {
        if (is_v5)
            will_props_put(b, &c->will);
        str16_put(b, c->will.topic);
        str16_put(b, c->will.payload);
    }
    if (c->has_username)
        str16_put(b, c->username);
    if (c->has_password)
        str16_put(b, c->password);
}

int codec_mqtt_connect_encode(struct buf *b, const struct codec_mqtt_connect *c)
{
    struct buf body = {0};
    struct codec_mqtt_peer unlimited_peer = {.version = c->version};
    connect_body_put(&body, c);
    int r = is_too_large(&unlimited_peer, body.n) ? CODEC_MQTT_ENCODE_E_TOO_LARGE : 0;
    if (r == 0) {
        fixed_header_put(b, CODEC_MQTT_CONNECT, 0, body.n);
        buf_put_str(b, buf_str(&body));
    }
    buf_deinit(&body);
    return r;
}

int codec_mqtt_subscribe_encode(struct buf *b, const struct codec_mqtt_peer *peer, unsigned type,
                                const struct codec_mqtt_subscribe *s,
                                const struct codec_mqtt_sub *sub)
{
    struct props_plan plan;
    bool has_options = type == CODEC_MQTT_SUBSCRIBE, is_v5 = peer->version == CODEC_MQTT_V5;
    size_t base_len = 2;
    for (uint32_t i = 0; i < s->count; i++)
        base_len += 2 + sub[i].filter.n + has_options;
    int r = plan_fit(peer, &s->props, base_len, &plan);
    if (r != 0)
        return r;
    fixed_header_put(b, type, 2, plan.body_len);
    buf_put_u16(b, s->packet_id);
    if (is_v5)
        props_put(b, &s->props, &plan);
    for (uint32_t i = 0; i < s->count; i++) {
        unsigned options = sub[i].qos;
        if (is_v5)
            options |= (sub[i].is_no_local ? 4u : 0) | (sub[i].is_retain_as_published ? 8u : 0) |
                       (unsigned)sub[i].retain_handling << 4;
        str16_put(b, sub[i].filter);
        if (has_options)
            buf_put_u8(b, (uint8_t)options);
    }
    return 0;
}

void codec_mqtt_ping_encode(struct buf *b, unsigned type)
{
    const uint8_t packet[2] = {(uint8_t)(type << 4), 0};
    buf_put(b, packet, sizeof packet);
}

static uint8_t *put_u16(uint8_t *at, unsigned v)
{
    *at++ = (uint8_t)(v >> 8);
    *at++ = (uint8_t)v;
    return at;
}

static uint8_t *put_str(uint8_t *at, struct str s)
{
    if (s.n > 0)
        memcpy(at, s.p, s.n);
    return at + s.n;
}

/* The length of the properties that differ between receivers. */
static size_t delivery_props_len(const struct codec_mqtt_delivery *d)
{
    size_t n = (d->has_expiry ? 5u : 0u) + (d->topic_alias != 0 ? 3u : 0u);
    for (size_t i = 0; i < d->sub_id_count; i++)
        n += 1 + codec_mqtt_varint_len(d->sub_id[i]);
    return n;
}

/* Writes the properties that differ between receivers. */
static uint8_t *delivery_props_put(uint8_t *at, const struct codec_mqtt_delivery *d)
{
    if (d->has_expiry) {
        *at++ = CODEC_MQTT_P_MESSAGE_EXPIRY_INTERVAL;
        at = put_u16(put_u16(at, d->expiry_sec >> 16), d->expiry_sec & 0xFFFF);
    }
    if (d->topic_alias != 0) {
        *at++ = CODEC_MQTT_P_TOPIC_ALIAS;
        at = put_u16(at, d->topic_alias);
    }
    for (size_t i = 0; i < d->sub_id_count; i++) {
        *at++ = CODEC_MQTT_P_SUBSCRIPTION_IDENTIFIER;
        at = codec_mqtt_varint_put(at, d->sub_id[i]);
    }
    return at;
}

int codec_mqtt_publish_encode(struct buf *b, const struct codec_mqtt_peer *peer,
                              const struct codec_msg *m, const struct codec_mqtt_delivery *d)
{
    bool is_v5 = peer->version == CODEC_MQTT_V5;
    struct str topic = d->is_topic_omitted ? str_view("", 0) : m->topic;
    size_t props_len = is_v5 ? delivery_props_len(d) + m->props.n : 0;
    size_t body_len = 2 + topic.n + (d->qos > 0 ? 2 : 0) + m->payload.n;
    if (is_v5)
        body_len += codec_mqtt_varint_len((uint32_t)props_len) + props_len;
    if (is_too_large(peer, body_len) || m->topic.n > UINT16_MAX)
        return CODEC_MQTT_ENCODE_E_TOO_LARGE;

    struct str payload = d->is_payload_omitted ? str_view("", 0) : m->payload;
    struct str props = !is_v5 || d->are_props_omitted ? str_view("", 0) : m->props;
    size_t omitted_len = m->payload.n - payload.n + (is_v5 ? m->props.n - props.n : 0);
    uint8_t *at = buf_reserve(b, HEAD_MAX + body_len - omitted_len);
    *at++ = (uint8_t)(CODEC_MQTT_PUBLISH << 4 | (d->is_dup ? 8 : 0) | d->qos << 1 | d->is_retain);
    at = codec_mqtt_varint_put(at, (uint32_t)body_len);
    at = put_str(put_u16(at, (unsigned)topic.n), topic);
    if (d->qos > 0)
        at = put_u16(at, d->packet_id);
    if (is_v5) {
        at = codec_mqtt_varint_put(at, (uint32_t)props_len);
        at = put_str(delivery_props_put(at, d), props);
    }
    at = put_str(at, payload);
    b->n = (size_t)(at - b->p);
    return 0;
}

void codec_mqtt_images_begin(struct codec_mqtt_images *s, const struct codec_msg *msg,
                             uint64_t wall_ms)
{
    s->bytes.n = 0;
    memset(s->image, 0, sizeof s->image);
    s->msg = msg;
    s->wall_ms = wall_ms;
}

void codec_mqtt_images_deinit(struct codec_mqtt_images *s)
{
    buf_deinit(&s->bytes);
    codec_mqtt_images_begin(s, NULL, 0);
}

/* Encodes the PUBLISH once for all receivers with this version, QoS and RETAIN, and records where
 * each receiver's packet identifier goes. */
void codec_mqtt_images_make(struct codec_mqtt_images *s, unsigned version, unsigned qos,
                            bool is_retain)
{
    bool is_v5 = version == CODEC_MQTT_V5;
    struct codec_mqtt_peer unlimited_peer = {.version = (uint8_t)version};
    struct codec_mqtt_delivery d = {.qos = (uint8_t)qos, .is_retain = is_retain};
    struct codec_mqtt_image *image = &s->image[is_v5][qos][is_retain];
    if (s->msg->has_expiry && is_v5) {
        d.has_expiry = true;
        d.expiry_sec = codec_msg_left_sec(s->msg, s->wall_ms);
    }
    size_t at = s->bytes.n;
    if (codec_mqtt_publish_encode(&s->bytes, &unlimited_peer, s->msg, &d) != 0 ||
        s->bytes.n > UINT32_MAX)
        return; /* no packet can be that long, so there is no such image */
    image->at = (uint32_t)at;
    image->n = (uint32_t)(s->bytes.n - at);
    if (qos > 0) {
        size_t len_after_id = s->msg->payload.n;
        if (is_v5) {
            size_t props_len = delivery_props_len(&d) + s->msg->props.n;
            len_after_id += codec_mqtt_varint_len((uint32_t)props_len) + props_len;
        }
        image->id_at = (uint32_t)(image->n - len_after_id - 2);
    }
}
