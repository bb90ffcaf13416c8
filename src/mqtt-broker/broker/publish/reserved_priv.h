/* Keeps publishers from forging the User Properties of queues, dead letters and publishers.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publishing_priv.h"
#include "definition/dead_letter.h"

static inline bool broker_reserved_are_forged(const struct codec_msg *msg)
{
    return msg->props.n > 0 && !msg->is_dead_letter && definition_props_have_reserved(msg->props);
}

/* The other properties, valid until the turn ends. */
struct str broker_reserved_remove(struct broker_loop *l, struct str props);

/* Gives a borrowed message the properties of definition/publisher.h, valid until the turn ends. */
void broker_reserved_name_publisher(struct broker_loop *l, struct str user, struct codec_msg *msg);

/* Sets is_dead_letter if c is a connector and the message is its dead letter. Returns false for one that
 * other queues have passed back to the connector, so that it cannot circle. */
must_use bool broker_reserved_admit(const struct broker_conn *c, struct codec_msg *msg);
/* Tells whether no named queue collects this dead letter. Then nobody gets it and its message stays, as a
 * subscriber may only be watching. */
bool broker_reserved_lacks_queue(const struct broker_publishing *p, const struct broker_targets *t);
