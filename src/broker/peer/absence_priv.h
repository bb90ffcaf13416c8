/* Keeps the messages of a client in order when it has moved while this node was away.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Tells whether messages of clients must wait, as this loop may not know which of them have moved. */
static inline bool broker_absence_is_away(const struct broker_loop *l)
{
    return broker_loop_now(l) > l->peer.absence.present_until;
}

/* The client has connected elsewhere since this node was away. */
static inline bool broker_absence_has_moved(const struct broker_conn *c)
{
    return c->peer.has_moved;
}

/* Call it at least twice per second in a cluster. */
void broker_absence_check(struct broker_loop *l);

void broker_absence_init(struct broker_loop *l);
void broker_absence_start(struct broker_loop *l);
void broker_absence_deinit(struct broker_loop *l);
