/* The retained message of every topic, as a replicated state machine.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A row maps "tenant 00 topic" to the message. Topics, expiry times and small messages (rows of up
 * to RETAIN_INLINE_MAX bytes) are also in memory, ordered by key. So matching a filter reads no
 * disk. A match only names a large message, which retain_query_get then reads.
 *
 * The expiry of a message is measured with the clock of the leader in the command that set it.
 * Expired messages are never returned; a command that tick() requests removes them.
 *
 * A cleared topic can keep a tombstone: the publisher and time of the clear. An older message that
 * arrives later is compared with it as with a message. Matches and statistics leave tombstones out.
 * Released versions ignore their rows. */
#pragma once

#include "range/machine.h"

#define RETAIN_INLINE_MAX 512 /* larger messages are only on disk */
/* topics and branches that one page may visit; takes less than 1 ms */
#define RETAIN_PAGE_STEPS 1024
#define RETAIN_TOMBSTONE_SEC 60u     /* a tombstone expires after this time */
#define RETAIN_TOMBSTONES_MAX 100000 /* of one range; further clears leave none */

enum retain_outcome {
    RETAIN_E_FULL = 1, /* the tenant has topic_max topics or byte_max bytes */
    RETAIN_E_INVALID,
    /* the existing message is newer, so it stays; two clients published at the same time */
    RETAIN_E_OLD,
    RETAIN_E_MOVED = 255, /* the topic belongs to another range */
};

struct retain_conf {
    uint64_t seed; /* seed for internal structures; has no influence on stored data and replies */
};

const struct range_machine_ops *retain_machine(void);

/* The key of a topic, by which proposals are routed, and the span [from, to) of a tenant. */
void retain_key(struct buf *out, struct str tenant, struct str topic);
void retain_key_tenant(struct buf *from, struct buf *to, struct str tenant);

/* A retained message; all strings point to other memory. */
struct retain_message {
    struct str topic;
    struct str payload; /* an empty payload in a command clears the topic [MQTT-3.3.1-10] */
    /* Encoded MQTT 5 properties for subscribers, without message expiry and topic alias. */
    struct str props;
    struct str publisher; /* identifies the publisher, for No Local and logs */
    uint64_t hlc;         /* time of the publish; 0 in a command: the clock of the leader */
    /* In a command: a stored message with a later time stays. 0: `hlc`. */
    uint64_t replaces_until;
    uint32_t expiry_sec; /* seconds after hlc; UINT32_MAX: never */
    uint8_t qos;
    bool is_large; /* in a match: payload and props are on disk; read them with retain_query_get */
};

/* --- commands: one command can set several messages */
void retain_command_begin(struct buf *out);
/* topic_max and byte_max are the current limits of the tenant; 0: no limit. */
void retain_command_set(struct buf *out, struct str tenant, const struct retain_message *m,
                        uint64_t topic_max, uint64_t byte_max);

/* Clears the topic of m, and leaves a tombstone. */
void retain_command_clear(struct buf *out, struct str tenant, const struct retain_message *m);

/* Sets m only if its topic has a message. The reply has three bytes; the second one is the result:
 * RETAIN_E_FULL without a message. */
void retain_command_replace(struct buf *out, struct str tenant, const struct retain_message *m,
                            uint64_t byte_max);

/* The reply of a set command has one byte for each set, in order: 0 (retained or cleared) or enum
 * retain_outcome. The reply is empty when the command cannot be decoded. */

/* --- queries */

/* Returns one page of matching messages. Start with an empty `after`. Then pass retain_reply.after
 * of the last reply, until it is empty. A page ends after message_max messages, byte_max bytes or
 * RETAIN_PAGE_STEPS steps. So a page without messages need not be the last one. */
void retain_query_match(struct buf *out, struct str tenant, struct str filter, struct str after,
                        uint32_t message_max, uint32_t byte_max);
/* Added to the first page request of each further range: topics before `topic` were already
 * returned. This also holds when the ranges were merged meanwhile. */
void retain_query_match_from(struct buf *out, struct str topic);
struct retain_reply {
    struct str after; /* pass this to the next request; empty: this was the last page */
    struct str rest;
    bool is_bad;
};
must_use bool retain_reply_begin(struct str reply, struct retain_reply *out);
must_use bool retain_reply_next(struct retain_reply *r, struct retain_message *out);

/* Reads one message completely, from memory or with a scan of one row. retain_reply_get reads both
 * kinds of replies. */
void retain_query_get(struct buf *out, struct str tenant, struct str topic);
enum retain_get {
    RETAIN_GET_FOUND,
    RETAIN_GET_NONE,
    RETAIN_GET_BAD,
    RETAIN_GET_CLEARED, /* *out is a tombstone */
};
must_use enum retain_get retain_reply_get(struct str reply, uint64_t hlc,
                                          struct retain_message *out);

/* Number of topics and bytes of one tenant in this range, or of all tenants (empty name). */
struct retain_stat {
    uint64_t topics, bytes;
};
void retain_query_stat(struct buf *out, struct str tenant);
must_use bool retain_reply_stat(struct str reply, struct retain_stat *out);

/* Iterates over the tenants of a machine, with the memory of their topics. Begin with *at = 0. */
must_use bool retain_machine_memory_next(const void *m, size_t *at, struct str *out_tenant,
                                         uint64_t *out_bytes);
