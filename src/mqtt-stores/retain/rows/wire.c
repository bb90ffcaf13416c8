/* Encodes and decodes keys, rows, commands, requests and replies.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/must.h"
#include "codec/record.h"
#include "retain/rows/retain_priv.h"

#define KIND_VALUE 0xE8
#define KIND_TOMBSTONE 0xE9

enum { TAG_PAYLOAD = 1, TAG_PROPS, TAG_PUBLISHER, TAG_HLC, TAG_EXPIRY, TAG_QOS, TAG_ORDER };

/* ---- keys ------------------------------------------------------------------------------------ */

void retain_key(struct buf *out, struct str tenant, struct str topic)
{
    buf_put_str(out, tenant);
    buf_put_u8(out, 0);
    buf_put_str(out, topic);
}

void retain_key_tenant(struct buf *from, struct buf *to, struct str tenant)
{
    buf_put_str(from, tenant);
    buf_put_u8(from, 0);
    buf_put_str(to, tenant);
    buf_put_u8(to, 1);
}

/* ---- values ---------------------------------------------------------------------------------- */

static void row_encode(struct buf *out, uint8_t kind, const struct retain_message *m)
{
    codec_record_begin(out, kind, RETAIN_VERSION);
    codec_record_bytes(out, TAG_PAYLOAD, m->payload);
    codec_record_opt_bytes(out, TAG_PROPS, m->props);
    codec_record_opt_bytes(out, TAG_PUBLISHER, m->publisher);
    codec_record_u64(out, TAG_HLC, m->hlc);
    if (m->expiry_sec != UINT32_MAX)
        codec_record_u64(out, TAG_EXPIRY, m->expiry_sec);
    codec_record_opt_u64(out, TAG_QOS, m->qos);
    codec_record_opt_bytes(out, TAG_ORDER, m->order); /* last, for retain_item_order */
}

static bool row_decode(struct str value, uint8_t expected_kind, struct retain_message *out)
{
    struct codec_cursor c = codec_cursor_of(value);
    struct codec_field f;
    uint8_t kind, version;
    *out = (struct retain_message){.expiry_sec = UINT32_MAX,
                                   .topic = STR(""),
                                   .payload = STR(""),
                                   .props = STR(""),
                                   .publisher = STR("")};
    codec_record_head(&c, &kind, &version);
    while (codec_record_next(&c, &f)) {
        if (f.tag == TAG_PAYLOAD && f.is_bytes)
            out->payload = f.bytes;
        else if (f.tag == TAG_PROPS && f.is_bytes)
            out->props = f.bytes;
        else if (f.tag == TAG_PUBLISHER && f.is_bytes)
            out->publisher = f.bytes;
        else if (f.tag == TAG_HLC)
            out->hlc = f.u64;
        else if (f.tag == TAG_EXPIRY)
            out->expiry_sec = f.u64 < UINT32_MAX ? (uint32_t)f.u64 : UINT32_MAX;
        else if (f.tag == TAG_QOS)
            out->qos = (uint8_t)(f.u64 & 3);
        else if (f.tag == TAG_ORDER && c.p == c.end && f.bytes.n <= RETAIN_ORDER_BYTES_MAX)
            out->order = f.bytes;
    }
    return !c.bad && kind == expected_kind && version == RETAIN_VERSION && out->qos <= 2;
}

void retain_value_encode(struct buf *out, const struct retain_message *m)
{
    row_encode(out, KIND_VALUE, m);
}

bool retain_value_decode(struct str value, struct retain_message *out)
{
    return row_decode(value, KIND_VALUE, out);
}

void retain_tombstone_encode(struct buf *out, const struct retain_message *m)
{
    row_encode(out, KIND_TOMBSTONE, m);
}

bool retain_tombstone_decode(struct str value, struct retain_message *out)
{
    return row_decode(value, KIND_TOMBSTONE, out) && out->payload.n == 0;
}

uint64_t retain_message_version(const struct retain_message *m)
{
    if (m->order.n < sizeof(uint64_t))
        return 0;
    struct codec_cursor c = codec_cursor_of(m->order);
    return codec_cursor_u64(&c);
}

uint64_t retain_message_due_ms(uint64_t hlc, uint32_t expiry_sec)
{
    return expiry_sec == UINT32_MAX ? UINT64_MAX : (hlc >> 16) + (uint64_t)expiry_sec * 1000;
}

/* ---- commands -------------------------------------------------------------------------------- */

void retain_command_begin(struct buf *out)
{
    codec_record_begin(out, RETAIN_KIND_SET, RETAIN_VERSION);
}

static void put_fields(struct buf *out, const struct retain_put *put)
{
    must(put->message.order.n == 0);
    codec_record_bytes(out, RETAIN_TAG_TENANT, put->tenant);
    codec_record_bytes(out, RETAIN_TAG_TOPIC, put->message.topic);
    size_t value = codec_record_open(out, RETAIN_TAG_VALUE);
    retain_value_encode(out, &put->message);
    codec_record_close(out, value);

    codec_record_opt_u64(out, RETAIN_TAG_YIELDS_AFTER, put->yields_after);
    codec_record_opt_u64(out, RETAIN_TAG_TOPIC_MAX, put->topic_max);
    codec_record_opt_u64(out, RETAIN_TAG_BYTE_MAX, put->byte_max);
    codec_record_opt_u64(out, RETAIN_TAG_TOMBSTONE, put->leaves_tombstone);
}

void retain_command_set(struct buf *out, const struct retain_put *put)
{
    size_t set = codec_record_open(out, RETAIN_TAG_SET);
    put_fields(out, put);
    codec_record_close(out, set);
}

void retain_command_put(struct buf *out, const struct retain_put *put)
{
    codec_record_begin(out, RETAIN_KIND_PUT, RETAIN_VERSION);
    put_fields(out, put);
    codec_record_opt_u64(out, RETAIN_TAG_CLAIM, put->claim);
    codec_record_opt_u64(out, RETAIN_TAG_COUNTER, put->counter);
    codec_record_opt_u64(out, RETAIN_TAG_CLAIM_MAX, put->claim_max);
    codec_record_opt_u64(out, RETAIN_TAG_FOLLOWS_DUPLICATE, put->follows_duplicate);
}

static void put_read_number(struct retain_put *put, const struct codec_field *f)
{
    if (f->tag == RETAIN_TAG_TOPIC_MAX)
        put->topic_max = f->u64;
    else if (f->tag == RETAIN_TAG_BYTE_MAX)
        put->byte_max = f->u64;
    else if (f->tag == RETAIN_TAG_TOMBSTONE)
        put->leaves_tombstone = f->u64 != 0;
    else if (f->tag == RETAIN_TAG_YIELDS_AFTER)
        put->yields_after = f->u64;
    else if (f->tag == RETAIN_TAG_CLAIM)
        put->claim = f->u64;
    else if (f->tag == RETAIN_TAG_COUNTER)
        put->counter = f->u64;
    else if (f->tag == RETAIN_TAG_CLAIM_MAX)
        put->claim_max = f->u64;
    else if (f->tag == RETAIN_TAG_FOLLOWS_DUPLICATE)
        put->follows_duplicate = f->u64 != 0;
}

bool retain_put_decode(struct str fields, struct retain_put *out)
{
    struct codec_cursor c = codec_cursor_of(fields);
    struct codec_field f;
    struct str topic = STR(""), value = STR("");
    *out = (struct retain_put){.tenant = STR("")};
    while (codec_record_next(&c, &f)) {
        if (f.tag == RETAIN_TAG_TENANT && f.is_bytes)
            out->tenant = f.bytes;
        else if (f.tag == RETAIN_TAG_TOPIC && f.is_bytes)
            topic = f.bytes;
        else if (f.tag == RETAIN_TAG_VALUE && f.is_bytes)
            value = f.bytes;
        else
            put_read_number(out, &f);
    }

    if (retain_value_decode(value, &out->message))
        out->message.topic = topic;
    out->message.order = STR("");
    return !c.bad;
}

bool retain_reply_put(struct str reply, struct retain_put_reply *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    out->outcome = codec_cursor_u8(&c);
    out->version = codec_cursor_varint(&c);
    out->later_claim = codec_cursor_varint(&c);
    return !c.bad;
}

/* ---- requests and replies -------------------------------------------------------------------- */

void retain_query_match(struct buf *out, struct str tenant, struct str filter, struct str after,
                        uint32_t message_max, uint32_t byte_max)
{
    codec_record_begin(out, RETAIN_KIND_MATCH, RETAIN_VERSION);
    codec_record_bytes(out, RETAIN_TAG_TENANT, tenant);
    codec_record_bytes(out, RETAIN_TAG_FILTER, filter);
    codec_record_bytes(out, RETAIN_TAG_AFTER, after);
    codec_record_u64(out, RETAIN_TAG_MAX, message_max);
    codec_record_u64(out, RETAIN_TAG_BYTE_MAX, byte_max);
    codec_record_u64(out, RETAIN_TAG_WANTS_CLEARED, 1);
}

void retain_query_match_from(struct buf *out, struct str topic)
{
    codec_record_bytes(out, RETAIN_TAG_FROM, topic);
}

bool retain_reply_begin(struct str reply, struct retain_reply *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    *out = (struct retain_reply){.after = codec_cursor_sized(&c)};
    out->rest = str_view(c.p, codec_cursor_left(&c));
    out->is_bad = c.bad;
    return !c.bad;
}

bool retain_reply_next(struct retain_reply *r, struct retain_message *out)
{
    if (r->is_bad || r->rest.n == 0)
        return false;
    struct codec_cursor c = codec_cursor_of(r->rest);
    struct str topic = codec_cursor_sized(&c), value = codec_cursor_sized(&c);
    r->rest = str_view(c.p, codec_cursor_left(&c));
    if (!c.bad && topic.n == 0) {
        struct codec_cursor number = codec_cursor_of(value);
        r->cleared_version = codec_cursor_u64(&number);
        r->is_bad = number.bad || r->rest.n > 0;
        return false;
    }

    bool is_large = value.n == 0;
    *out = (struct retain_message){.payload = STR(""), .props = STR(""), .publisher = STR("")};
    if (c.bad || (!is_large && !retain_value_decode(value, out))) {
        r->is_bad = true;
        return false;
    }
    out->topic = topic;
    out->is_large = is_large;
    return true;
}

void retain_query_get(struct buf *out, struct str tenant, struct str topic)
{
    codec_record_begin(out, RETAIN_KIND_GET, RETAIN_VERSION);
    codec_record_bytes(out, RETAIN_TAG_TENANT, tenant);
    codec_record_bytes(out, RETAIN_TAG_TOPIC, topic);
}

void retain_query_get_unless(struct buf *out, uint64_t version)
{
    codec_record_u64(out, RETAIN_TAG_UNLESS_VERSION, version);
}

/* Decodes the reply to retain_query_get. A message that has expired at the time hlc counts as
 * absent. */
enum retain_get retain_reply_get(struct str reply, uint64_t hlc, struct retain_message *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    (void)codec_cursor_sized(&c); /* the key that was scanned for */
    if (c.bad)
        return RETAIN_GET_BAD;
    if (c.p == c.end)
        return RETAIN_GET_NONE;
    struct str key = codec_cursor_sized(&c), value = codec_cursor_sized(&c);
    if (!c.bad && value.n == 0)
        return RETAIN_GET_UNCHANGED;

    const char *topic = key.n > 0 ? memchr(key.p, 0, key.n) : NULL;
    bool is_message = retain_value_decode(value, out);
    if (c.bad || topic == NULL || !(is_message || retain_tombstone_decode(value, out)))
        return RETAIN_GET_BAD;
    out->topic = str_view(topic + 1, key.n - (size_t)(topic + 1 - key.p));
    if (retain_message_due_ms(out->hlc, out->expiry_sec) <= hlc >> 16)
        return RETAIN_GET_NONE;
    return is_message ? RETAIN_GET_FOUND : RETAIN_GET_CLEARED;
}

void retain_query_stat(struct buf *out, struct str tenant)
{
    codec_record_begin(out, RETAIN_KIND_STAT, RETAIN_VERSION);
    codec_record_bytes(out, RETAIN_TAG_TENANT, tenant);
}

bool retain_reply_stat(struct str reply, struct retain_stat *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    out->topics = codec_cursor_varint(&c);
    out->bytes = codec_cursor_varint(&c);
    return !c.bad;
}
