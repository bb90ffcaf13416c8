/* Asks queues that may be full before any subscriber gets a message.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publishing_priv.h"
#include "stores/room.h"

bool broker_room_has_question(const struct broker_publishing *p);

/* Tells whether a queue that gets this message may be full. */
static inline bool broker_room_may_be_short(const struct broker_publishing *p)
{
    return p->msg->qos > 0 && unlikely(stores_room_is_short(p->loop->stores)) &&
           broker_room_has_question(p);
}

/* Asks these queues about a message that has joined the queue of its publisher. May add BROKER_NEED_ROOM. */
void broker_room_ask(struct broker_waiting *w);

/* Tells whether a publish of c waits at a full queue. Its next PUBLISH stays unread meanwhile. */
static inline bool broker_room_is_waiting(const struct broker_conn *c)
{
    return c->publish.publisher && !list_empty(&c->publish.publisher->room_waits);
}

/* False: the connection must close instead of waiting. */
bool broker_room_has_memory(const struct broker_conn *c);

/* Such a wait can last for hours, so its messages must not count as work that others wait for. */
void broker_room_leave_gates(struct broker_conn *c);

/* The connection has ended: its waiting publishes fail, and the client repeats them. */
void broker_room_abandon(struct broker_conn *c);

void broker_room_deinit(struct broker_loop *l);
