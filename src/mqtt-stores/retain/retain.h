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
 * A row also has its *order*: a version, and the numbers of its last writers (put.c). A cleared topic
 * can keep these in a tombstone, so that an older message stays out. Matches and statistics leave
 * tombstones out. */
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
    RETAIN_E_OLD,         /* the stored message stays, because of yields_after */
    RETAIN_E_SUPERSEDED,  /* a later connection of the client, or its will, has written the topic */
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
    struct str order; /* of a row; empty in a command, and if an earlier release has written it */
    uint32_t expiry_sec; /* seconds after hlc; UINT32_MAX: never */
    uint8_t qos;
    bool is_large; /* in a match: payload and props are on disk; read them with retain_query_get */
};

/* The version of a stored message. 0: an earlier release has written it. */
uint64_t retain_message_version(const struct retain_message *m);

/* --- commands */

#define RETAIN_COUNTER_DUPLICATE 1u       /* this bit: the client repeats the message */
#define RETAIN_COUNTER_OF_WILL UINT64_MAX /* a will is the last write of its connection */

struct retain_put {
    struct str tenant;
    struct retain_message message;
    uint64_t topic_max, byte_max; /* the current limits of the tenant; 0: none */
    bool leaves_tombstone;        /* if the message is empty */
    /* Not 0: a message that another client has published after this time stays. */
    uint64_t yields_after;

    /* The writes of a client are in the order of these two numbers: that of the connection's claim in
     * the directory, and one that grows within the connection. claim 0: the write has no order. */
    uint64_t claim, counter;
    uint64_t claim_max; /* not 0: a row with a higher claim has it from a wrong clock */
    /* It replaces only a write of its own client with RETAIN_COUNTER_DUPLICATE, and is superseded otherwise. */
    bool follows_duplicate;
};

struct retain_put_reply {
    uint8_t outcome; /* 0: stored, now or by an earlier run; else enum retain_outcome */
    /* For the subscribers of the message. It is below that of the row if a later message stays, and equal
     * to it if a limit refuses the message. */
    uint64_t version;
    uint64_t later_claim; /* with RETAIN_E_SUPERSEDED */
};

/* Needs format 7. */
void retain_command_put(struct buf *out, const struct retain_put *put);
must_use bool retain_reply_put(struct str reply, struct retain_put_reply *out);

/* The command of all formats. It knows neither writers nor versions: any stored message stays whose time
 * is later than yields_after, or without that, later than the new one. One command can set several
 * messages. Its reply has one byte for each: 0 or an enum retain_outcome. The reply is empty when the
 * command cannot be decoded. */
void retain_command_begin(struct buf *out);
void retain_command_set(struct buf *out, const struct retain_put *put);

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
    uint64_t
        cleared_version; /* behind the last message: the highest of the matching tombstones, or 0 */
    bool is_bad;
};
must_use bool retain_reply_begin(struct str reply, struct retain_reply *out);
must_use bool retain_reply_next(struct retain_reply *r, struct retain_message *out);

/* Reads one message completely, from memory or with a scan of one row. retain_reply_get reads both
 * kinds of replies. */
void retain_query_get(struct buf *out, struct str tenant, struct str topic);
/* Added to that request: the caller needs no message whose version, or else time, is this one. */
void retain_query_get_unless(struct buf *out, uint64_t version);
enum retain_get {
    RETAIN_GET_FOUND,
    RETAIN_GET_NONE,
    RETAIN_GET_BAD,
    RETAIN_GET_CLEARED,   /* *out is a tombstone */
    RETAIN_GET_UNCHANGED, /* see retain_query_get_unless */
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
