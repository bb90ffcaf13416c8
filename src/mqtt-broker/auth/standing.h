/* Decides whether a user is still admitted, however it has logged in.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Whatever outlives a login asks here again: a connection after each change of the accounts, a will when it is
 * due, and an operator at each request and each part of a stream. */
#pragma once

#include "auth/account.h"
#include "auth/ban.h"
#include "net/address.h"

enum auth_standing {
    AUTH_ADMITTED,
    AUTH_BANNED,
    AUTH_DISABLED,
    AUTH_REMOVED,
    AUTH_HAS_OTHER_PASSWORD,
    AUTH_OUTSIDE_NETWORKS,
};

/* Empty names and a missing address are not checked. */
struct auth_subject {
    struct str user;
    struct str tenant, client_id;
    struct str session; /* USER/CLIENT with SessionPerUser: a ban of it is for one user */
    const struct net_address *address;
    const struct auth_token_roles *roles; /* NULL: its login has named none */
    enum auth_rank rank;
    bool is_operator; /* bans of addresses are only about clients */
    bool
        is_label; /* `user` is the name of a token in the file, which a device may have by chance */
    bool was_user; /* of the cluster, at its login */
    uint64_t
        password_digest; /* of its user in the cluster or the password file at that time; 0: none */
};

/* The two halves of the decision, for callers that know what has changed. account: NULL if the cluster has no
 * such user. */
bool auth_standing_is_banned(const struct accounts_index *index, const struct auth_subject *s,
                             uint64_t now_ms);
enum auth_standing auth_standing_of_account(const struct auth_subject *s,
                                            const struct auth_account *account);

/* The whole decision. Reads the user into `account`, as auth_account_read does. */
enum auth_standing auth_standing_of(const struct accounts_index *index,
                                    const struct auth_subject *s, uint64_t now_ms,
                                    struct auth_account *account);

/* For a user whom the password file has admitted, and whom the cluster does not have. */
struct auth_files;
enum auth_standing auth_standing_in_file(const struct auth_files *f, struct str user,
                                         uint64_t password_digest);
/* That digest; 0 if the file lacks the user. */
uint64_t auth_standing_digest_in_file(const struct auth_files *f, struct str user);

/* The reason for a log line or an answer. */
const char *auth_standing_text(enum auth_standing standing);
