/* Translates the replies of the inbox store.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/inbox.h"
#include "stores/core/op_priv.h"

/* Translates the outcome of an inbox. */
enum outcome stores_inbox_outcome(uint8_t outcome);

/* Decodes the reply to a command. Returns the outcome of the inbox, or `outcome` if the request has failed.
 *
 * A request for one session never gets INBOX_E_MOVED: kv sends it to the range that has its key, and
 * sends it again if the bounds of that range have changed. */
enum outcome stores_inbox_reply_take(enum outcome outcome, const struct kv_reply *kv,
                                     struct inbox_reply *out);
