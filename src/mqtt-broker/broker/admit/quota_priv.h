/* Limits for what a tenant stores in the whole cluster: sessions, subscriptions and queues.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Tells whether a session that is stored needs broker_quota_check_session. */
bool broker_quota_limits_session(const struct broker_conn *c, const struct session_attach *a);
/* Calls done when it is known whether the tenant may store a session for this client; refusal is NULL
 * then. It may if the client has one already, and if the store does not answer. The caller holds c. */
void broker_quota_check_session(struct broker_conn *c, const struct session_attach *a,
                                void (*done)(struct broker_conn *c, const char *refusal));

/* Whether the tenant may have this subscription of c. added: number of new ones that were admitted in
 * the same packet; the function counts this one. */
bool broker_quota_admit_subscription(const struct broker_conn *c,
                                     const struct codec_topic_filter *f, uint32_t *added);

/* The limits of each queue, for stores_insert. */
struct stores_queue_limits broker_quota_queue_limits(const struct broker_loop *l,
                                                     const struct broker_tenant *tenant);

/* dist_route_extra_bytes for a subscription of c. */
uint64_t broker_quota_extra_bytes(const struct broker_conn *c, const struct codec_topic_filter *f);
/* Tells whether the subscription exists, or the index has room for so many further extra bytes. */
bool broker_quota_admit_extra_bytes(const struct broker_conn *c, const struct codec_topic_filter *f,
                                    uint64_t bytes);
