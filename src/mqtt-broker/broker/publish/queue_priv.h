/* The queue in which the messages of one publisher wait until they can be routed.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publishing_priv.h"

struct broker_publisher *broker_publisher_ensure(struct broker_conn *c);
/* The connection is freed. Its messages end without an answer. */
void broker_publisher_free(struct broker_conn *c);

static inline bool broker_queue_has_messages(const struct broker_conn *c)
{
    return c->publish.publisher && c->publish.publisher->count > 0;
}

/* Tells whether a new message of c, which may be NULL, must not be routed at once because of earlier ones. */
static inline bool broker_queue_is_in_the_way(const struct broker_loop *l,
                                              const struct broker_conn *c)
{
    const struct broker_publisher *publisher = c ? c->publish.publisher : NULL;
    return l->publish.queues.index_waiters.count > 0 ||
           (publisher && (publisher->count > 0 || publisher->barrier || publisher->is_refused));
}

/* Tells whether the next PUBLISH of c must stay unread. */
bool broker_queue_is_full(const struct broker_conn *c);

/* Appends the message. Add its needs, and then call broker_queue_advance. */
struct broker_waiting *broker_queue_append(struct broker_publishing *p);

/* Routes the messages of the publisher that have all they need, in their order. */
void broker_queue_advance(struct broker_publisher *publisher);

/* The message has got something that it needed. This may end it. */
void broker_queue_meet(struct broker_waiting *w, enum broker_need need);

/* The message will fail with this result at its turn, and nobody gets it. */
void broker_queue_refuse(struct broker_waiting *w, enum broker_result result);

/* A message of a connection has ended, whether it has waited in the queue or not. */
void broker_queue_on_end(struct broker_waiting *w);

void broker_queue_init(struct broker_loop *l);
/* Fails the messages that wait for a turn, as the stores are gone. */
void broker_queue_stop(struct broker_loop *l);
void broker_queue_deinit(struct broker_loop *l);
