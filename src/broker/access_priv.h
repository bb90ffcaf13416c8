/* Lets an HTTP service decide about access to each topic (auth.http_access).
 *
 * A PUBLISH or SUBSCRIBE waits in the input of its connection until the service has answered about its
 * topics. So the packets of a client stay in order, and no event loop waits.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/conn_priv.h"

/* Between these calls the service decides about the topics of c, instead of the access rules. */
void broker_access_begin(struct broker_conn *c);
void broker_access_end(struct broker_conn *c);

/* Returns true if the next packet of c must wait for an answer. c continues when the answer comes. */
bool broker_access_request_for_packet(struct broker_conn *c,
                                      const struct codec_mqtt_packet *packet);
static inline bool broker_access_must_wait(struct broker_conn *c,
                                           const struct codec_mqtt_packet *packet)
{
    return unlikely(c->access) && broker_access_request_for_packet(c, packet);
}

/* Asks about the topic of a will, which may be NULL. Calls done when publishing to it can be checked,
 * unless the session has ended. */
void broker_access_request_for_will(struct broker_conn *c, const struct codec_msg *will,
                                    void (*done)(struct broker_conn *c));

/* The answer about a topic (WRITE) or filter (READ) of the packet that is being read. */
bool broker_access_allows(const struct broker_conn *c, enum broker_acl_action action,
                          struct str topic);
/* Why the service has not answered; empty: it has, or it is not asked. A static text. */
const char *broker_access_error_text(const struct broker_conn *c);
