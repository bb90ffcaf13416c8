/* The state of a retain machine, and functions that its files share.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/heap.h"
#include "base/map.h"
#include "base/skip.h"
#include "retain/retain.h"

/* Statistics of one tenant in this range. */
struct retain_tenant {
    struct str_owned name;
    uint64_t topics, bytes;
    uint64_t memory_bytes; /* of its items */
};

/* More clients rarely write one topic while a command of another one is on its way. */
#define RETAIN_WRITERS_MAX 4u
#define RETAIN_WRITER_BYTES 24u
#define RETAIN_ORDER_BYTES_MAX (8u + RETAIN_WRITERS_MAX * RETAIN_WRITER_BYTES)

/* The order of a row is its version and then its writers, the latest first. Each number has 8 bytes. */
struct retain_writer {
    uint64_t client; /* a hash of its identifier */
    uint64_t claim, counter;
};

/* One retained message or tombstone. */
struct retain_item {
    struct heap_node due; /* by expiry time; not in the heap when the message never expires */
    struct retain_tenant *tenant; /* NULL: a tombstone */
    uint64_t hash;                /* hash of key and value, which is part of the state hash */
    uint64_t hlc;
    uint32_t bytes;           /* size of key and value */
    uint32_t tenant_len : 24; /* length of the tenant in the key (tenant 00 topic) */
    uint32_t order_len : 8;   /* of retain_message.order, which is the end of the value */
    /* Must be last. Its pointers and the key follow, and then the value, or only the order of a large one. */
    struct skip_node node;
};

struct retain_machine {
    struct skip items; /* struct retain_item in the order of keys */
    struct map tenants;
    struct heap due;          /* items by expiry time */
    uint64_t count;           /* number of items */
    uint64_t tombstone_count; /* of these items */
    uint64_t hash;            /* sum of the hashes of all items */
    struct buf start, end;    /* bounds of the range */
    bool is_open;             /* the range has no upper bound */
    struct buf scratch;
};

static inline struct str retain_item_topic(const struct retain_item *i)
{
    return str_view(i->node.key.p + i->tenant_len + 1, i->node.key.n - i->tenant_len - 1);
}

/* The row value of a small message, which follows the key. Empty: the value is only on disk. */
static inline struct str retain_item_value(const struct retain_item *i)
{
    size_t n = i->bytes - i->node.key.n;
    return str_view(i->node.key.p + i->node.key.n, n <= RETAIN_INLINE_MAX ? n : 0);
}

static inline struct str retain_item_order(const struct retain_item *i)
{
    size_t kept = usec_max(retain_item_value(i).n, i->order_len);
    return str_view(i->node.key.p + i->node.key.n + kept - i->order_len, i->order_len);
}

/* A row of an earlier release has its time as version. */
static inline uint64_t retain_item_version(const struct retain_item *i)
{
    uint64_t version =
        retain_message_version(&(struct retain_message){.order = retain_item_order(i)});
    return version != 0 ? version : i->hlc;
}

struct retain_item *retain_item_find(const struct retain_machine *m, struct str key);

/* Writes the key of a command to out_key. Returns 0 or an enum retain_outcome. */
uint8_t retain_key_check(const struct retain_machine *m, const struct retain_put *put,
                         struct buf *out_key);
/* Stores or clears the message within the limits. hlc: of the command. Returns 0 or RETAIN_E_FULL. */
uint8_t retain_row_write(struct retain_machine *m, struct str key, const struct retain_put *put,
                         uint64_t hlc, struct range_out *out);
void retain_apply_put(struct retain_machine *m, struct str fields, uint64_t hlc,
                      struct range_out *out);

/* Decodes the fields of a put or of one set. An invalid message comes out without a topic. */
must_use bool retain_put_decode(struct str fields, struct retain_put *out);

/* Encode and decode the row value of a message; decoded strings point into the value. */
void retain_value_encode(struct buf *out, const struct retain_message *m);
must_use bool retain_value_decode(struct str value, struct retain_message *out);
/* The same for a tombstone, whose payload is empty. */
void retain_tombstone_encode(struct buf *out, const struct retain_message *m);
must_use bool retain_tombstone_decode(struct str value, struct retain_message *out);

/* Time of expiry in milliseconds since 1970; UINT64_MAX: never. */
uint64_t retain_message_due_ms(uint64_t hlc, uint32_t expiry_sec);

enum { /* first byte of commands and requests */
       RETAIN_KIND_SET = 0xE1,
       RETAIN_KIND_EXPIRE,
       /* requested by tick: removes all messages that have expired at the time of the command */
       RETAIN_KIND_COLLECT,
       RETAIN_KIND_MATCH,
       RETAIN_KIND_GET,
       RETAIN_KIND_STAT,
       RETAIN_KIND_PUT,
       RETAIN_VERSION = 1,
};

enum { /* tags of fields */
       RETAIN_TAG_SET = 1,
       RETAIN_TAG_TENANT,
       RETAIN_TAG_TOPIC,
       RETAIN_TAG_VALUE,
       RETAIN_TAG_TOPIC_MAX,
       RETAIN_TAG_BYTE_MAX,
       RETAIN_TAG_AGE,
       RETAIN_TAG_MAX,
       RETAIN_TAG_FILTER,
       RETAIN_TAG_AFTER,
       RETAIN_TAG_FROM,
       RETAIN_TAG_TOMBSTONE,
       RETAIN_TAG_YIELDS_AFTER,
       RETAIN_TAG_CLAIM,
       RETAIN_TAG_COUNTER,
       RETAIN_TAG_CLAIM_MAX,
       RETAIN_TAG_UNLESS_VERSION,
       RETAIN_TAG_FOLLOWS_DUPLICATE,
       RETAIN_TAG_WANTS_CLEARED,
};

/* The request for one page of matches. */
struct retain_page {
    struct str tenant, filter, after;
    struct str from; /* without `after`: start with this topic */
    uint32_t message_max, byte_max;
    uint64_t now_ms;
    bool
        wants_cleared; /* the page may end with retain_reply.cleared_version, under an empty topic */
};

/* Finds one page of matches. Appends them to out_messages, and the last visited topic to out_after,
 * unless this was the last page. */
void retain_match(const struct retain_machine *m, const struct retain_page *p,
                  struct buf *out_messages, struct buf *out_after);
