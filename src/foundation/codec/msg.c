/* An application message.  SPDX-License-Identifier: Apache-2.0
 *
 * A kept message is one block: the struct, then topic, properties, payload and publisher.  Only its
 * refs change.  A decoded message points into its record. */
#include "codec/msg.h"

#include "base/mem.h"
#include "codec/mqtt_priv.h"
#include "codec/record.h"

#define RECORD_VERSION 1

enum tag {
    TAG_TOPIC = 1,
    TAG_PAYLOAD = 2,
    TAG_PROPS = 3,
    TAG_PUBLISHER = 4,
    TAG_HLC = 5,
    TAG_INCARNATION = 6,
    TAG_EXCHANGE = 7,
    TAG_EXPIRY = 8, /* seconds + 1, so that a missing field means "no expiry" */
    TAG_FLAGS = 9,
    TAG_USER = 10,
    TAG_ADDRESS = 11,
    TAG_LOGIN = 12,
    TAG_VERSION = 13,
    TAG_CLAIM = 14,
};

enum flag {
    FLAG_QOS = 0x03,
    FLAG_RETAIN = 0x04,
    FLAG_UTF8 = 0x08,
    FLAG_RETRIED = 0x10,
    FLAG_OUTDATED = 0x20,
};

/* Copies s to *at, advances *at and returns the copy. */
static struct str copy_str(char **at, struct str s)
{
    struct str to = str_view(*at, s.n);
    if (s.n > 0)
        memcpy(*at, s.p, s.n);
    *at += s.n;
    return to;
}

size_t codec_msg_cost(const struct codec_msg *m)
{
    return sizeof *m + m->topic.n + m->props.n + m->payload.n + m->publisher.n;
}

struct codec_msg *codec_msg_dup(const struct codec_msg *m)
{
    struct codec_msg *copy = mem_alloc(codec_msg_cost(m));
    char *at = (char *)(copy + 1);
    /* without refs, which other threads may be changing */
    memcpy(copy, m, offsetof(struct codec_msg, refs));
    copy->topic = copy_str(&at, m->topic);
    copy->props = copy_str(&at, m->props);
    copy->payload = copy_str(&at, m->payload);
    copy->publisher = copy_str(&at, m->publisher);
    copy->has_blob = false;
    atomic_init(&copy->refs, 1);
    return copy;
}

/* Copies a borrowed message (refs 0); adds a reference to any other. */
struct codec_msg *codec_msg_keep(const struct codec_msg *m)
{
    if (atomic_load_explicit(&m->refs, memory_order_relaxed) == 0)
        return codec_msg_dup(m);
    return codec_msg_ref((struct codec_msg *)(uintptr_t)m);
}

struct blob *codec_msg_part_blob(const struct codec_msg *m, struct str part, struct blob_pool *pool)
{
    if (codec_msg_is_interned(m))
        return blob_ref(blob_of(part));
    return blob_intern(pool, part);
}

size_t codec_msg_blob_share(const struct codec_msg *m)
{
    size_t bytes = 0;
    if (codec_msg_is_large_part(m->payload))
        bytes += blob_share(blob_of(m->payload));
    if (codec_msg_is_large_part(m->props))
        bytes += blob_share(blob_of(m->props));
    return bytes / atomic_load_explicit(&m->refs, memory_order_relaxed);
}

struct codec_msg *codec_msg_intern(const struct codec_msg *m, struct blob_pool *pool)
{
    if (codec_msg_is_interned(m))
        return codec_msg_keep(m);

    struct codec_msg small_parts = {0};
    memcpy(&small_parts, m, offsetof(struct codec_msg, refs));
    if (codec_msg_is_large_part(m->payload))
        small_parts.payload.n = 0;
    if (codec_msg_is_large_part(m->props))
        small_parts.props.n = 0;

    struct codec_msg *copy = codec_msg_dup(&small_parts);
    if (codec_msg_is_large_part(m->payload))
        copy->payload = blob_str(blob_intern(pool, m->payload));
    if (codec_msg_is_large_part(m->props))
        copy->props = blob_str(blob_intern(pool, m->props));
    copy->has_blob = true;
    return copy;
}

struct codec_msg *codec_msg_unref(struct codec_msg *m)
{
    if (m == NULL)
        return NULL;
    uint32_t before = atomic_fetch_sub_explicit(&m->refs, 1, memory_order_acq_rel);
    must(before > 0);
    if (before > 1)
        return NULL;

    if (m->has_blob && codec_msg_is_large_part(m->payload))
        blob_unref(blob_of(m->payload));
    if (m->has_blob && codec_msg_is_large_part(m->props))
        blob_unref(blob_of(m->props));
    return mem_free(m);
}

uint32_t codec_msg_left_sec(const struct codec_msg *m, uint64_t wall_ms)
{
    if (!m->has_expiry)
        return UINT32_MAX;
    uint64_t end_ms = hlc_ms(m->hlc) + (uint64_t)m->expiry_sec * 1000;
    if (wall_ms >= end_ms)
        return 0;
    uint64_t left = (end_ms - wall_ms + 999) / 1000;
    /* a clock behind that of the publisher must not extend the expiry */
    return left > m->expiry_sec ? m->expiry_sec : (uint32_t)left;
}

void codec_msg_encode(struct buf *b, const struct codec_msg *m)
{
    (void)buf_reserve(b, codec_msg_cost(m));
    codec_record_begin(b, CODEC_MSG_RECORD_KIND, RECORD_VERSION);
    codec_record_opt_bytes(b, TAG_TOPIC, m->topic);
    codec_record_opt_bytes(b, TAG_PAYLOAD, m->payload);
    codec_record_opt_bytes(b, TAG_PROPS, m->props);
    codec_record_opt_bytes(b, TAG_PUBLISHER, m->publisher);
    codec_record_opt_u64(b, TAG_HLC, m->hlc);
    codec_record_opt_u64(b, TAG_INCARNATION, m->incarnation);
    codec_record_opt_u64(b, TAG_EXCHANGE, m->exchange);
    codec_record_opt_u64(b, TAG_VERSION, m->version);
    codec_record_opt_u64(b, TAG_EXPIRY, m->has_expiry ? (uint64_t)m->expiry_sec + 1 : 0);
    codec_record_opt_u64(b, TAG_FLAGS,
                         m->qos | (m->is_retain ? FLAG_RETAIN : 0u) |
                             (m->is_utf8 ? FLAG_UTF8 : 0u) | (m->is_retried ? FLAG_RETRIED : 0u) |
                             (m->is_outdated ? FLAG_OUTDATED : 0u));
}

void codec_msg_encode_origin(struct buf *b, const struct codec_msg_origin *origin)
{
    codec_record_opt_bytes(b, TAG_USER, origin->user);
    codec_record_opt_bytes(b, TAG_ADDRESS, origin->address);
    codec_record_opt_bytes(b, TAG_LOGIN, origin->login);
    codec_record_opt_u64(b, TAG_CLAIM, origin->claim);
}

/* Reads one field.  Returns false when its value is invalid. */
static bool read_field(const struct codec_field *f, struct codec_msg *m)
{
    switch ((enum tag)f->tag) {
    case TAG_TOPIC:
        m->topic = f->bytes;
        return f->is_bytes;
    case TAG_PAYLOAD:
        m->payload = f->bytes;
        return f->is_bytes;
    case TAG_PROPS:
        m->props = f->bytes;
        return f->is_bytes;
    case TAG_PUBLISHER:
        m->publisher = f->bytes;
        return f->is_bytes;
    case TAG_HLC:
        m->hlc = f->u64;
        return !f->is_bytes;
    case TAG_INCARNATION:
        m->incarnation = f->u64;
        return !f->is_bytes;
    case TAG_EXCHANGE:
        m->exchange = f->u64;
        return !f->is_bytes;
    case TAG_VERSION:
        m->version = f->u64;
        return !f->is_bytes;
    case TAG_EXPIRY:
        m->has_expiry = f->u64 > 0;
        m->expiry_sec = (uint32_t)(f->u64 - (f->u64 > 0));
        return !f->is_bytes && f->u64 <= (uint64_t)UINT32_MAX + 1;
    case TAG_FLAGS:
        m->qos = f->u64 & FLAG_QOS;
        m->is_retain = (f->u64 & FLAG_RETAIN) != 0;
        m->is_utf8 = (f->u64 & FLAG_UTF8) != 0;
        m->is_retried = (f->u64 & FLAG_RETRIED) != 0;
        m->is_outdated = (f->u64 & FLAG_OUTDATED) != 0;
        return !f->is_bytes && m->qos <= 2;
    case TAG_USER:
    case TAG_ADDRESS:
    case TAG_LOGIN:
    case TAG_CLAIM:
    default:
        return true; /* about the connection, or a field of a newer version */
    }
}

int codec_msg_decode(struct str record, struct codec_msg *out)
{
    struct codec_cursor c = codec_cursor_of(record);
    struct codec_field f;
    struct str none = str_view("", 0);
    uint8_t kind, version;
    bool is_valid = true;
    *out = (struct codec_msg){.topic = none, .payload = none, .props = none, .publisher = none};
    codec_record_head(&c, &kind, &version);
    if (c.bad || kind != CODEC_MSG_RECORD_KIND || version != RECORD_VERSION)
        return CODEC_MSG_E_MALFORMED;
    while (codec_record_next(&c, &f))
        is_valid = read_field(&f, out) && is_valid;
    if (c.bad || !is_valid || out->topic.n == 0 || !codec_mqtt_props_forwarded_check(out->props))
        return CODEC_MSG_E_MALFORMED;
    return 0;
}

struct codec_msg_origin codec_msg_decode_origin(struct str record)
{
    struct codec_msg_origin origin = {STR(""), STR(""), STR(""), 0};
    struct codec_cursor c = codec_cursor_of(record);
    struct codec_field f;
    uint8_t kind, version;
    codec_record_head(&c, &kind, &version);
    while (codec_record_next(&c, &f))
        if (f.is_bytes && f.tag == TAG_USER)
            origin.user = f.bytes;
        else if (f.is_bytes && f.tag == TAG_ADDRESS)
            origin.address = f.bytes;
        else if (f.is_bytes && f.tag == TAG_LOGIN)
            origin.login = f.bytes;
        else if (!f.is_bytes && f.tag == TAG_CLAIM)
            origin.claim = f.u64;
    return origin;
}
