/* Implements wire.h.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/clients/wire.h"

#include "sim/clients/play.h"

#define NUMBER_DIGITS                                                                              \
    8 /* a payload begins with the number of its message, and goes on with FILLER */
#define FILLER '.'

enum property {
    PROPERTY_MESSAGE_EXPIRY = 0x02,
    PROPERTY_SUBSCRIPTION_IDENTIFIER = 0x0B,
    PROPERTY_SESSION_EXPIRY = 0x11,
    PROPERTY_WILL_DELAY = 0x18,
    PROPERTY_RECEIVE_MAXIMUM = 0x21,
    PROPERTY_MAXIMUM_PACKET_SIZE = 0x27,
};

/* ---- writing ---- */

static void text_put(struct buf *out, const char *text)
{
    buf_put_u16(out, (uint16_t)strlen(text));
    buf_put_str(out, str_of(text));
}

/* A topic, a filter or a client identifier. The filter of a group keeps its first two levels in front. */
static void name_put(struct buf *out, const char *name)
{
    size_t kept = 0;
    if (str_has_prefix(str_of(name), STR("$share/")))
        kept = (size_t)(strchr(name + strlen("$share/"), '/') + 1 - name);

    buf_put_u16(out, (uint16_t)(strlen(name) + strlen(play.prefix)));
    buf_printf(out, "%.*s%s%s", (int)kept, name, play.prefix, name + kept);
}

static void property_put(struct buf *out, enum property id, uint32_t value)
{
    if (value == 0)
        return;

    buf_put_u8(out, (uint8_t)id);
    if (id == PROPERTY_SUBSCRIPTION_IDENTIFIER)
        buf_put_varint(out, value);
    else if (id == PROPERTY_RECEIVE_MAXIMUM)
        buf_put_u16(out, (uint16_t)value);
    else
        buf_put_u32(out, value);
}

/* Frees the properties. */
static void properties_put(struct buf *out, uint32_t version, struct buf *properties)
{
    if (version == 5)
        buf_put_sized(out, buf_str(properties));
    buf_deinit(properties);
}

/* Frees the body. */
static void packet_put(struct buf *out, enum packet_type type, uint32_t flags, struct buf *body)
{
    buf_put_u8(out, (uint8_t)((uint32_t)type << 4 | flags));
    buf_put_sized(out, buf_str(body));
    buf_deinit(body);
}

void wire_put_payload(struct buf *out, const struct history_line *line)
{
    if (line->size == 0)
        return;
    buf_printf(out, "%0*u", NUMBER_DIGITS, line->message);
    for (uint32_t n = NUMBER_DIGITS; n < line->size; n++)
        buf_put_u8(out, FILLER);
}

void wire_put_connect(struct buf *out, const struct history_line *connect,
                      const struct history_line *will)
{
    struct buf body = {0}, properties = {0};
    uint32_t will_flags = will ? 4 | will->qos << 3 | will->retain << 5 : 0;
    text_put(&body, "MQTT");
    buf_put_u8(&body, (uint8_t)connect->version);
    buf_put_u8(&body, (uint8_t)(connect->clean << 1 | will_flags));
    buf_put_u16(&body, (uint16_t)connect->keep_alive);

    property_put(&properties, PROPERTY_SESSION_EXPIRY, connect->expiry);
    property_put(&properties, PROPERTY_RECEIVE_MAXIMUM, connect->limit);
    property_put(&properties, PROPERTY_MAXIMUM_PACKET_SIZE, connect->size);
    properties_put(&body, connect->version, &properties);
    name_put(&body, connect->client);

    if (will) {
        property_put(&properties, PROPERTY_WILL_DELAY, will->delay);
        properties_put(&body, connect->version, &properties);
        name_put(&body, will->topic);
        buf_put_u16(&body, (uint16_t)will->size);
        wire_put_payload(&body, will);
    }
    packet_put(out, PACKET_CONNECT, 0, &body);
}

void wire_put_publish(struct buf *out, uint32_t version, const struct history_line *line,
                      uint32_t id)
{
    struct buf body = {0}, properties = {0};
    name_put(&body, line->topic);
    if (line->qos > 0)
        buf_put_u16(&body, (uint16_t)id);
    property_put(&properties, PROPERTY_MESSAGE_EXPIRY, line->expiry);
    properties_put(&body, version, &properties);
    wire_put_payload(&body, line);
    packet_put(out, PACKET_PUBLISH, line->dup << 3 | line->qos << 1 | line->retain, &body);
}

static void filter_put(struct buf *out, const char *filter, const struct history_line *line)
{
    name_put(out, filter);
    if (line->kind == HISTORY_SUBSCRIBE)
        buf_put_u8(out, (uint8_t)(line->qos | line->no_local << 2 | line->as_published << 3 |
                                  line->handling << 4));
}

void wire_put_subscribe(struct buf *out, uint32_t version, const struct history_line *line)
{
    struct buf body = {0}, properties = {0};
    bool is_subscribe = line->kind == HISTORY_SUBSCRIBE;
    buf_put_u16(&body, (uint16_t)line->packet);
    property_put(&properties, PROPERTY_SUBSCRIPTION_IDENTIFIER, line->identifier);
    properties_put(&body, version, &properties);
    for (uint32_t i = 0; i < line->count; i++) {
        char filter[32];
        bool may_share = !line->no_local; /* MQTT-3.8.3-4 */
        snprintf(filter, sizeof filter, "%st/" SPARE_FILTER "%u",
                 may_share && i % 8 == 1 ? "$share/s/" : "", i);
        if (may_share && i == 2)
            str_copy(filter, sizeof filter, STR("$queue/" SPARE_FILTER)); /* it does not exist */
        filter_put(&body, filter, line);
    }
    filter_put(&body, line->topic, line);
    packet_put(out, is_subscribe ? PACKET_SUBSCRIBE : PACKET_UNSUBSCRIBE, 2, &body);
}

void wire_put_ack(struct buf *out, enum packet_type type, uint32_t id)
{
    struct buf body = {0};
    buf_put_u16(&body, (uint16_t)id);
    packet_put(out, type, type == PACKET_PUBREL ? 2 : 0, &body);
}

void wire_put_refusal(struct buf *out, uint32_t id, uint32_t code)
{
    struct buf body = {0};
    buf_put_u16(&body, (uint16_t)id);
    buf_put_u8(&body, (uint8_t)code);
    packet_put(out, PACKET_PUBACK, 0, &body);
}

void wire_put_ping(struct buf *out)
{
    packet_put(out, PACKET_PINGREQ, 0, &(struct buf){0});
}

void wire_put_disconnect(struct buf *out, uint32_t code)
{
    struct buf body = {0};
    if (code != 0)
        buf_put_u8(&body, (uint8_t)code);
    packet_put(out, PACKET_DISCONNECT, 0, &body);
}

/* ---- reading ---- */

static struct str bytes_take(struct str *in, size_t n)
{
    must(n <= in->n);
    struct str taken = str_view(in->p, n);
    *in = str_view(in->p + n, in->n - n);
    return taken;
}

static uint32_t number_take(struct str *in, size_t n)
{
    struct str bytes = bytes_take(in, n);
    uint32_t value = 0;
    for (size_t i = 0; i < n; i++)
        value = value << 8 | (uint8_t)bytes.p[i];
    return value;
}

/* UINT32_MAX: the input ends within it. */
static uint32_t varint_take(struct str *in)
{
    uint32_t value = 0;
    for (unsigned shift = 0; in->n > 0; shift += 7) {
        uint32_t byte = number_take(in, 1);
        value |= (byte & 0x7F) << shift;
        if (byte < 0x80)
            return value;
    }
    return UINT32_MAX;
}

static struct str text_take(struct str *in)
{
    return bytes_take(in, number_take(in, 2));
}

/* Returns 0 for a text. MQTT 5, section 2.2.2.2, has the type of each property. */
static uint32_t property_take(struct str *in, uint32_t id)
{
    if (id == PROPERTY_SUBSCRIPTION_IDENTIFIER)
        return varint_take(in);
    if (strchr("\x01\x17\x19\x24\x25\x28\x29\x2A", (int)id))
        return number_take(in, 1);
    if (strchr("\x13\x21\x22\x23", (int)id))
        return number_take(in, 2);
    if (strchr("\x02\x11\x18\x27", (int)id))
        return number_take(in, 4);

    for (unsigned left = id == 0x26 ? 2 : 1; left > 0; left--)
        (void)text_take(in);
    return 0;
}

static void properties_take(struct str *body, uint32_t version, struct packet *out)
{
    struct str in = version == 5 ? bytes_take(body, varint_take(body)) : STR("");
    while (in.n > 0) {
        uint32_t id = number_take(&in, 1);
        uint32_t value = property_take(&in, id);
        if (id == PROPERTY_SUBSCRIPTION_IDENTIFIER)
            out->identifier = value;
        if (id == PROPERTY_RECEIVE_MAXIMUM)
            out->receive_max = value;
    }
}

static void publish_take(struct str body, uint32_t flags, uint32_t version, struct packet *out)
{
    out->has_retain = flags & 1;
    out->qos = flags >> 1 & 3;
    out->is_dup = flags >> 3 & 1;
    out->topic = text_take(&body);
    must(str_eq(bytes_take(&out->topic, strlen(play.prefix)), str_of(play.prefix)));
    out->id = out->qos > 0 ? number_take(&body, 2) : 0;
    properties_take(&body, version, out);
    if (body.n == 0)
        return;

    uint64_t number;
    must(str_to_u64(bytes_take(&body, NUMBER_DIGITS), &number));
    out->message = (uint32_t)number;
    for (size_t i = 0; i < body.n; i++)
        must(body.p[i] == FILLER);
}

bool wire_take(struct str *input, uint32_t version, struct packet *out)
{
    struct str in = *input;
    if (in.n < 2)
        return false;
    uint32_t first = number_take(&in, 1);
    uint32_t length = varint_take(&in);
    if (length > in.n)
        return false;

    struct str body = bytes_take(&in, length);
    *input = in;
    *out = (struct packet){.type = (enum packet_type)(first >> 4)};
    if (out->type == PACKET_PUBLISH) {
        publish_take(body, first, version, out);
    } else if (out->type == PACKET_CONNACK) {
        out->is_present = number_take(&body, 1);
        out->code = number_take(&body, 1);
        properties_take(&body, version, out);
    } else if (out->type != PACKET_PINGRESP) {
        out->id = out->type == PACKET_DISCONNECT ? 0 : number_take(&body, 2);
        if (out->type == PACKET_SUBACK || out->type == PACKET_UNSUBACK) {
            properties_take(&body, version, out);
            (void)bytes_take(&body, usec_until(1, body.n)); /* the codes of the spare filters */
        }
        out->code = body.n > 0 ? number_take(&body, 1) : 0;
    }
    return true;
}
