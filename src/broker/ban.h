/* Bans: the cluster refuses a client identifier, a user or an address, for a time or for good.
 *
 * A ban is a record of accounts (accounts/accounts.h). Its value is for people:
 * {"kind", "name", "tenant", "why", "at"}.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "accounts/index.h"
#include "base/buf.h"

enum broker_ban {
    BROKER_BAN_CLIENT, /* of one tenant */
    BROKER_BAN_USER,
    BROKER_BAN_ADDRESS, /* without port */
    BROKER_BAN_COUNT,
};

/* "client", "user" or "address"; BROKER_BAN_COUNT for anything else. */
enum broker_ban broker_ban_of(struct str kind);

/* Appends the name of the record. */
void broker_ban_record_name_put(struct buf *out, enum broker_ban ban, struct str tenant,
                                struct str subject);
