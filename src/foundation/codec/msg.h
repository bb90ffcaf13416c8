/* An application message.  SPDX-License-Identifier: Apache-2.0
 *
 * A message never changes after its creation.  There are two kinds:
 *   refs 0: borrowed; its strings belong to the caller and are valid until the turn ends.
 *   refs > 0: kept; one heap block with all data, shared by threads, with an atomic reference count.
 * codec_msg_keep returns a new reference for both kinds.  An interned message is a kept one whose
 * payload and properties are blobs (base/blob.h), each if it is large. */
#pragma once

#include <stdatomic.h>

#include "base/blob.h"
#include "base/buf.h"
#include "base/hlc.h"

#define CODEC_MSG_RECORD_KIND 0x4D /* 'M'; version 1 */

struct codec_msg {
    struct str topic; /* the full Topic Name, without alias */
    struct str payload;
    /* The forwarded PUBLISH properties (Payload Format Indicator, Response Topic, Correlation Data,
     * Content Type, and User Properties in their order), encoded as in MQTT 5.0, so that they can
     * be appended unchanged.  Topic Alias, Subscription Identifier and Message Expiry Interval are
     * not included.  Empty for publishers with MQTT 3. */
    struct str props;
    struct str
        publisher; /* client identifier of the publisher within its tenant; empty: not a client */
    /* when the server received the message (base/hlc.h); the expiry counts from here */
    uint64_t hlc;
    /* of the publisher's persistent session; identifies duplicates together with `exchange` */
    uint64_t incarnation;
    uint64_t exchange;   /* number of the QoS 2 exchange of the publisher; 0: none */
    uint64_t version;    /* with RETAIN: what the retain store has answered; 0: none */
    uint32_t expiry_sec; /* Message Expiry Interval, if has_expiry */
    bool has_expiry;
    uint8_t qos;           /* as published */
    bool is_retain;        /* RETAIN as published */
    bool is_utf8;          /* Payload Format Indicator is 1 */
    bool is_retried;       /* it has returned from a dead letter to its named queue */
    bool is_outdated;      /* a late will: the retained message of its topic is a later one */
    bool is_dead_letter;   /* its properties dead-* are genuine; not encoded */
    bool has_blob;         /* see codec_msg_is_interned */
    _Atomic uint32_t refs; /* 0: borrowed */
};

/* Orders the messages with RETAIN of one topic. Format 6 has no versions, and only the time remains. */
static inline uint64_t codec_msg_version(const struct codec_msg *m)
{
    return m->version != 0 ? m->version : m->hlc;
}

/* Copies m to a kept message with refs 1. */
struct codec_msg *codec_msg_dup(const struct codec_msg *m) must_use;

/* Returns a new reference to a kept message, or a copy of a borrowed one.  Release it with
 * codec_msg_unref. */
struct codec_msg *codec_msg_keep(const struct codec_msg *m) must_use;

/* As codec_msg_keep, but the result is interned.  Unless m is interned too, this reads the whole
 * payload: call it once before a delivery to many receivers. */
struct codec_msg *codec_msg_intern(const struct codec_msg *m, struct blob_pool *pool) must_use;

/* part: the payload or the properties. */
static inline bool codec_msg_is_large_part(struct str part)
{
    return unlikely(part.n >= BLOB_BYTES_MIN);
}

static inline bool codec_msg_is_worth_interning(const struct codec_msg *m)
{
    return codec_msg_is_large_part(m->payload) || codec_msg_is_large_part(m->props);
}

/* The bytes that are blobs when the message is interned. */
static inline size_t codec_msg_blob_bytes(const struct codec_msg *m)
{
    size_t bytes = 0;
    if (codec_msg_is_large_part(m->payload))
        bytes += m->payload.n;
    if (codec_msg_is_large_part(m->props))
        bytes += m->props.n;
    return bytes;
}

/* A borrowed copy of the struct is not interned, because it may have got another payload. */
static inline bool codec_msg_is_interned(const struct codec_msg *m)
{
    return m->has_blob && atomic_load_explicit(&m->refs, memory_order_relaxed) > 0;
}

/* Returns a new reference to a large part of m as a blob. */
struct blob *codec_msg_part_blob(const struct codec_msg *m, struct str part,
                                 struct blob_pool *pool) must_use;

/* What the blobs of an interned message cost one of its references at this moment. */
size_t codec_msg_blob_share(const struct codec_msg *m);

static inline struct codec_msg *codec_msg_ref(struct codec_msg *m)
{
    atomic_fetch_add_explicit(&m->refs, 1, memory_order_relaxed);
    return m;
}

/* Releases a reference; the last one frees the message.  Accepts NULL; returns NULL. */
struct codec_msg *codec_msg_unref(struct codec_msg *m);

/* The memory of a kept copy in bytes.  Charge it to a budget before the copy. */
size_t codec_msg_cost(const struct codec_msg *m);

/* Remaining seconds at wall_ms (milliseconds since 1970); 0 when expired, UINT32_MAX without
 * expiry. */
uint32_t codec_msg_left_sec(const struct codec_msg *m, uint64_t wall_ms);

static inline bool codec_msg_is_expired(const struct codec_msg *m, uint64_t wall_ms)
{
    return m->has_expiry && codec_msg_left_sec(m, wall_ms) == 0;
}

/* A salvage puts this expired message in the place of a lost one. Nobody gets it, not even as a repeat. */
#define CODEC_MSG_LOST ((struct codec_msg){.topic = STR("$lost"), .qos = 1, .has_expiry = true})
static inline bool codec_msg_is_lost(const struct codec_msg *m)
{
    return m->has_expiry && m->hlc == 0 && str_eq(m->topic, CODEC_MSG_LOST.topic);
}

/* Encodes a message as a record (codec/record.h) for disk and network. */
void codec_msg_encode(struct buf *b, const struct codec_msg *m);

/* Its length at most, also when it has got an exchange and a version. */
static inline size_t codec_msg_encoded_size_max(const struct codec_msg *m)
{
    enum { FIELDS_BYTES_MAX = 75 };
    return FIELDS_BYTES_MAX + m->topic.n + m->payload.n + m->props.n + m->publisher.n;
}

/* The connection that has left a will. */
struct codec_msg_origin {
    struct str user, address;
    struct str login; /* what the broker needs to check the rights of that connection again */
    uint64_t claim;   /* its number in the directory; 0: unknown */
};

/* Appends the origin to an encoded message. codec_msg_decode skips it. */
void codec_msg_encode_origin(struct buf *b, const struct codec_msg_origin *origin);

enum codec_msg_outcome {
    CODEC_MSG_E_MALFORMED = 1, /* not a message, or of an unknown version */
};

/* Decodes a borrowed message that points into `record`.  Its properties are checked, so that they
 * can be sent unchanged. */
must_use int codec_msg_decode(struct str record, struct codec_msg *out);

/* Reads what codec_msg_encode_origin appended; empty if the record has none. */
struct codec_msg_origin codec_msg_decode_origin(struct str record);
