/* Lets wills and messages of the admin API wait at the gates, as a PUBLISH does.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publish_priv.h"

struct broker_sender_key {
    struct broker_tenant *tenant;
    struct str name; /* messages with the same name keep their order */
};

/* As broker_publish_message, now or when it is the turn of the message. done must have a function. */
void broker_sender_publish(struct broker_loop *l, const struct broker_sender_key *key,
                           const struct codec_msg *msg, const struct broker_publish_done *done);

/* Tells whether a message with this value of codec_msg.exchange waits. */
bool broker_sender_has_waiting(struct broker_loop *l, const struct broker_sender_key *key,
                               uint64_t exchange);

void broker_sender_init(struct broker_loop *l);
void broker_sender_deinit(struct broker_loop *l);
