/* Named queues (inbox/named.h). Their readers are members as in stores/group.h.
 *
 * Threads and lifetime are those of stores.h. E_NO_SESSION:
 * there is no such queue.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/contents.h"
#include "stores/group.h"

/* The session of a queue has this prefix and its name. */
#define STORES_QUEUE_PREFIX STORES_GROUP_PREFIX CODEC_TOPIC_QUEUE
#define STORES_BEAT_USEC (250 * USEC_MSEC)

struct stores_declaration {
    struct str tenant, name;
    struct str definition; /* from definition_queue_merge */
    struct str replaced;   /* E_CONFLICT unless the queue has this one; empty: unless it is new */
};
/* OK: all nodes route messages by the new filters. After another outcome, the leader of the queue completes
 * the change if it is stored. */
void stores_queue_declare(struct stores_client *c, const struct stores_declaration *d,
                          stores_done *done, void *arg);
void stores_queue_read(struct stores_client *c, struct str tenant, struct str name,
                       stores_session_info_cb *cb, void *arg);
void stores_queue_delete(struct stores_client *c, struct str tenant, struct str name,
                         stores_done *done, void *arg);
/* The record of the connector with the name of this queue, in any tenant, or NULL. */
const struct accounts_record *stores_queue_connector(const struct stores_client *c,
                                                     struct str name);

/* A message as stores_fetch without a member has returned it. */
struct stores_position {
    uint64_t seq, offset, size;
};
static inline struct stores_position stores_position_of(const struct stores_delivery *d)
{
    return (struct stores_position){d->seq, d->offset, d->lease.size};
}
struct stores_removal {
    struct stores_session queue;
    const struct stores_position *position; /* in their order */
    size_t count;
    bool is_dead; /* they have become dead letters */
};
/* Removes messages that are stored elsewhere, and passes on their number. */
void stores_queue_remove(struct stores_client *c, const struct stores_removal *r,
                         stores_purged_cb *cb, void *arg);

/* The time of a message (stores_lease.hlc) in milliseconds since 1970. It is the same on all nodes whose
 * clocks are right. */
uint64_t stores_queue_time_ms(const struct stores_client *c, uint64_t hlc);
/* The same for its first arrival, which for a retried dead letter is earlier. */
uint64_t stores_queue_arrival_ms(const struct stores_client *c, const struct codec_msg *msg,
                                 const struct stores_lease *lease);

struct stores_rewind {
    uint64_t time_ms, seq;
};
/* Makes the kept messages from this time and position on wait again, and passes on their number. */
void stores_queue_rewind(struct stores_client *c, const struct stores_session_info *queue,
                         struct stores_rewind to, stores_purged_cb *cb, void *arg);

/* Each member of a queue with a single reader calls this every STORES_BEAT_USEC. It removes an active
 * member that has stopped doing so. E_CONFLICT: the queue no longer has this member. */
typedef void stores_beat_cb(void *arg, enum outcome outcome, bool is_active);
void stores_queue_beat(struct stores_client *c, const struct stores_session *member,
                       stores_beat_cb *cb, void *arg);

enum stores_led {
    STORES_LED_NAMED,
    STORES_LED_BUSY, /* the longest named queues and shared subscriptions that have members */
};
/* Calls cb for these queues in the ranges that this node leads, and then with NULL. Does not
 * depend on other nodes. */
typedef void stores_led_queue_cb(void *arg, const struct stores_session_info *queue);
void stores_queues_led(struct stores_client *c, enum stores_led which, stores_led_queue_cb *cb,
                       void *arg);
