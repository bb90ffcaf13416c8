/* The limits for subscriptions that no connection makes.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/broker.h"
#include "codec/topic.h"

/* Tells whether the memory allows this subscription of a stored session, as for a SUBSCRIBE. extra_bytes
 * sums up the long filters of one request, and begins as 0. Loop 0. */
bool broker_quota_admit_for_absent(const struct broker *b, const struct broker_tenant *t,
                                   struct str client, const struct codec_topic_filter *f,
                                   uint64_t *extra_bytes);
