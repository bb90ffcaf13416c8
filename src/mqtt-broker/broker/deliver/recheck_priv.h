/* Makes sure that the last retained message which a subscriber gets on a topic is the stored one.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* A message with RETAIN goes to the clean sessions of this loop. */
void broker_recheck_note_live(struct broker_loop *l, struct broker_tenant *tenant,
                              const struct codec_msg *msg);

/* A connection has got a message with RETAIN, other than for a new subscription. A clean session needs this
 * only for a version up to its deliver.highest_version. */
void broker_recheck_note(struct broker_conn *c, const struct codec_msg *msg);

/* A new subscription has got the stored message of a topic. */
void broker_recheck_note_replayed(struct broker_conn *c, const struct codec_msg *msg);

/* A new subscription has not got some topics, as they were cleared, at this version or before. */
void broker_recheck_note_cleared(struct broker_conn *c, uint64_t version);

/* Tells whether a persistent session is known to have got a later message of the topic on this connection. */
bool broker_recheck_has_later(const struct broker_conn *c, const struct codec_msg *msg);

/* Only then does the next function have work. */
static inline bool broker_recheck_is_any_open(const struct broker_loop *l)
{
    return l->deliver.rechecks.by_key.count > 0;
}

/* A message without RETAIN goes to the connection with this conn_id, or with 0 to the clean sessions. No older
 * message is repeated behind it. */
void broker_recheck_note_plain(struct broker_loop *l, const struct broker_tenant *tenant,
                               uint64_t conn_id, struct str topic);

void broker_recheck_init(struct broker_loop *l);
void broker_recheck_deinit(struct broker_loop *l);
