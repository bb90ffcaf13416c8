/* Bans: the cluster refuses a client identifier, a user or an address, for a time or for good.
 *
 * A ban is a record of accounts (accounts/accounts.h). Its value is
 * {"kind", "name", "tenant", "why", "at", "setBy"}.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "accounts/index.h"
#include "base/buf.h"

enum auth_ban {
    AUTH_BAN_CLIENT, /* of one tenant */
    AUTH_BAN_USER,
    AUTH_BAN_ADDRESS, /* without port, or a range as net_cidr_format writes it */
    AUTH_BAN_COUNT,
};

/* "client", "user" or "address"; AUTH_BAN_COUNT for anything else. */
enum auth_ban auth_ban_of(struct str kind);

/* Appends the name of the record. */
void auth_ban_record_name_put(struct buf *out, enum auth_ban ban, struct str tenant,
                              struct str subject);

/* The rank of an operator. Nobody lifts a ban of a higher one, or shuts a higher one out. */
enum auth_rank {
    AUTH_RANK_NONE, /* a client or a reader */
    AUTH_RANK_TENANT_OPERATE,
    AUTH_RANK_TENANT_ADMIN,
    AUTH_RANK_CLUSTER_OPERATE,
    AUTH_RANK_CLUSTER_ADMIN,
};

/* The text in "setBy". */
const char *auth_rank_name(enum auth_rank rank);
/* The ban of an older version does not name its author, who was most likely an operator of the cluster. */
enum auth_rank auth_ban_rank(const struct accounts_record *ban);
bool auth_ban_is_of_older_version(const struct accounts_record *ban);

/* The expiry time is compared here too, as the record is removed some time later. */
static inline bool auth_ban_is_active(const struct accounts_record *ban, uint64_t now_ms)
{
    return ban && (ban->until_ms == 0 || ban->until_ms > now_ms);
}
