/* Changes the subscriptions of a persistent session. Each function ends its filter later.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/client/subscribe_request_priv.h"

void broker_stored_sub_add(struct filter_item *item, const struct session_sub *in);
void broker_stored_sub_del(struct filter_item *item, const struct session_sub *in);

/* Removes a subscription that its group has refused. The filter ends with item->code. */
void broker_stored_sub_take_back(struct filter_item *item);
