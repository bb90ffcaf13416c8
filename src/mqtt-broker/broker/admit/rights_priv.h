/* The topics that a connection may use.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Tells whether the access rules let c receive messages of this topic. Without rules every topic is
 * allowed. */
bool broker_rights_may_read(const struct broker_conn *c, struct str topic);

/* Tells whether c may publish this message. Without access rules every topic is allowed that is not reserved. */
bool broker_rights_may_publish(const struct broker_conn *c, const struct codec_msg *msg);

/* The same for a PUBLISH; reports a refusal. */
bool broker_rights_admit_publish(struct broker_conn *c, const struct codec_msg *msg);
/* Call it when a setting has changed what the rules mean. */
void broker_rights_forget_allowed_topic(struct broker_conn *c);

/* The part of the topics of a subscription that c may read. */
enum auth_acl_cover broker_rights_covers(const struct broker_conn *c, struct str filter,
                                         uint8_t qos);

/* Tells whether a rule of c's user forbids it to join the group of this subscription. */
bool broker_rights_deny_group(const struct broker_conn *c, const struct codec_topic_filter *f);
/* Tells whether c may be a member of this shared subscription, and read enough of its topics. */
bool broker_rights_may_share(const struct broker_conn *c, struct str subscription, uint8_t qos);

/* What the rules say about subscribing to this name: YES, NO, or UNMATCHED, also if there are none. */
enum auth_acl_verdict broker_rights_rule_for(const struct broker_conn *c, struct str name,
                                             uint8_t qos);

static inline struct auth_acl_query broker_rights_acl_query(const struct broker_conn *c,
                                                            enum auth_acl_action action,
                                                            struct str topic, uint8_t qos)
{
    return (struct auth_acl_query){.user = c->user.view,
                                   .client_id = session_sent_client_id(c->session),
                                   .topic = topic,
                                   .action = action,
                                   .qos = qos,
                                   .permits_slash =
                                       c->settings->value.client_id_slash_in_rules != 0};
}

/* Applies these rules of the tenant. Returns the value of ByPassPermCheckError where the rules
 * cannot decide. */
bool broker_rights_acl_allows(const struct broker_conn *c, const struct auth_acl *acl,
                              const struct auth_acl_query *q);
enum auth_acl_cover broker_rights_acl_covers(const struct broker_conn *c,
                                             const struct auth_acl *acl, struct str filter,
                                             uint8_t qos);

/* The access rules for c; NULL: none. c->admit.access comes before them. */
const struct auth_acl *broker_rights_acl(const struct broker_conn *c);
