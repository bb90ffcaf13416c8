/* Remembers the topics whose live messages have overtaken a replay of retained messages.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* What all replays of a connection share, mainly the topics of live messages that were delivered
 * meanwhile. */
struct broker_overtaken {
    uint32_t refs;           /* SUBSCRIBE packets and filters that still read retained messages */
    uint32_t replays;        /* retained messages on their way through the inbox */
    uint64_t bytes;          /* of the retained messages stored since the inbox was empty */
    uint32_t read_count;     /* pages that are being read */
    struct list unstarted;   /* the replays whose first page waits for those in progress */
    size_t first_page_bytes; /* of those in progress */
    struct list waiting;     /* the replays that wait until the client has taken earlier pages */
    enum outcome first_page_outcome; /* a failure to read one; the waiting ones then fail too */
    bool is_starting;
    bool has_later_page; /* a page other than a first one is in progress */
    /* Stored messages below these numbers were queued before the SUBSCRIBE. */
    uint64_t backlog_seq, qos0_backlog_seq;
    uint64_t since_hlc; /* the client's own messages up to this time came before the SUBSCRIBE */
    struct map marks;   /* by topic and Subscription Identifier; the items are numbers */
    uint64_t last_mark;
    struct map by_filter; /* the replays that are not cancelled */
    /* Retained messages in the queue of the connection: their cost, and deliver.total after
     * the last one. */
    uint64_t queued_bytes, queued_total;
    struct net_timer retry_timer; /* no page is requested while it is set */
};

/* A live message with RETAIN was delivered. Older retained messages of its topic must not follow. */
void broker_overtaken_mark(struct broker_conn *c, const struct codec_msg *msg,
                           const uint32_t *sub_id, size_t sub_id_count);

/* Tells whether a subscription has got such a message since last_mark was after_mark. sub_id 0: it
 * has no identifier. */
bool broker_overtaken_has(const struct broker_overtaken *o, struct str topic, uint32_t sub_id,
                          uint64_t after_mark);

void broker_overtaken_unmark(struct broker_overtaken *o, struct str topic, uint32_t sub_id);

/* A set of topics. */
void *broker_topics_item(struct str topic);
bool broker_topics_has(const struct map *m, const void *item);
void broker_topics_add(struct map *m, void *item);
