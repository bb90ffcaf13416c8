/* Implements standing.h.  SPDX-License-Identifier: Apache-2.0 */
#include "auth/standing.h"

#include "auth/auth_priv.h"

struct ban_search {
    const struct accounts_index *index;
    const struct auth_subject *subject;
    uint64_t now_ms;
    struct buf name;
};

static bool has_ban(struct ban_search *search, enum auth_ban kind, struct str name)
{
    if (name.n == 0)
        return false;

    search->name.n = 0;
    auth_ban_record_name_put(&search->name, kind, search->subject->tenant, name);
    const struct accounts_record *ban =
        accounts_index_find(search->index, ACCOUNTS_BAN, buf_str(&search->name));
    if (!auth_ban_is_active(ban, search->now_ms))
        return false;
    if (search->subject->rank == AUTH_RANK_NONE)
        return true;

    if (search->subject->is_label && auth_ban_is_of_older_version(ban))
        return false;

    /* Otherwise a stolen token with the role operate could lock all admins out. */
    return auth_ban_rank(ban) >= search->subject->rank;
}

static bool has_ban_of_address(struct ban_search *search, const struct net_address *address)
{
    char text[NET_ADDRESS_TEXT];
    (void)net_address_format_host(address, text);
    if (has_ban(search, AUTH_BAN_ADDRESS, str_of(text)))
        return true;
    if (address->sa.sa_family == AF_UNIX)
        return false;

    bool is_v4 = address->sa.sa_family == AF_INET || IN6_IS_ADDR_V4MAPPED(&address->v6.sin6_addr);
    unsigned mapping_bits = is_v4 ? 96 : 0;
    for (unsigned length = 0; mapping_bits + length < 128; length++) {
        if (!accounts_index_may_ban_length(search->index, length))
            continue;
        (void)net_cidr_format(&(struct net_cidr){*address, mapping_bits + length}, text);
        if (has_ban(search, AUTH_BAN_ADDRESS, str_of(text)))
            return true;
    }
    return false;
}

bool auth_standing_is_banned(const struct accounts_index *index, const struct auth_subject *s,
                             uint64_t now_ms)
{
    if (accounts_index_count(index, ACCOUNTS_BAN) == 0)
        return false;

    struct ban_search search = {.index = index, .subject = s, .now_ms = now_ms};
    bool is_banned = has_ban(&search, AUTH_BAN_USER, s->user) ||
                     has_ban(&search, AUTH_BAN_CLIENT, s->client_id) ||
                     has_ban(&search, AUTH_BAN_CLIENT, s->session) ||
                     (s->address && !s->is_operator && has_ban_of_address(&search, s->address));
    buf_deinit(&search.name);
    return is_banned;
}

/* A further role can only narrow the networks, as it can only add deny rules. */
static bool is_in_each_list(const struct net_address *address, struct str lists)
{
    for (struct str list; address && lists.n > 0 && str_next(&lists, '\n', &list);)
        if (!net_cidr_list_contains(list, address))
            return false;
    return true;
}

enum auth_standing auth_standing_of_account(const struct auth_subject *s,
                                            const struct auth_account *account)
{
    if (!account && s->was_user)
        return AUTH_REMOVED;
    if (account && account->is_disabled)
        return AUTH_DISABLED;
    if (account && s->password_digest != 0 &&
        auth_password_digest(buf_str(&account->hash)) != s->password_digest)
        return AUTH_HAS_OTHER_PASSWORD;

    if (account && !is_in_each_list(s->address, buf_str(&account->networks)))
        return AUTH_OUTSIDE_NETWORKS;
    if (s->roles && !is_in_each_list(s->address, buf_str(&s->roles->networks)))
        return AUTH_OUTSIDE_NETWORKS;
    return AUTH_ADMITTED;
}

uint64_t auth_standing_digest_in_file(const struct auth_files *f, struct str user)
{
    return auth_files_have_passwords(f) && auth_has_user(f, user)
               ? auth_password_digest(auth_hash_find(f, user))
               : 0;
}

enum auth_standing auth_standing_in_file(const struct auth_files *f, struct str user,
                                         uint64_t password_digest)
{
    uint64_t present = auth_standing_digest_in_file(f, user);
    if (!auth_files_have_passwords(f) || present == password_digest)
        return AUTH_ADMITTED;
    return present == 0 ? AUTH_REMOVED : AUTH_HAS_OTHER_PASSWORD;
}

enum auth_standing auth_standing_of(const struct accounts_index *index,
                                    const struct auth_subject *s, uint64_t now_ms,
                                    struct auth_account *account)
{
    if (auth_standing_is_banned(index, s, now_ms))
        return AUTH_BANNED;

    bool is_known = auth_account_read(index, s->user, account);
    if (is_known && s->is_label && !account->is_operator)
        is_known = false;
    return auth_standing_of_account(s, is_known ? account : NULL);
}

const char *auth_standing_text(enum auth_standing standing)
{
    static const char *const text[] = {
        [AUTH_ADMITTED] = "",
        [AUTH_BANNED] = "it is banned",
        [AUTH_DISABLED] = "its user is disabled",
        [AUTH_REMOVED] = "its user was removed",
        [AUTH_HAS_OTHER_PASSWORD] = "its user has another password",
        [AUTH_OUTSIDE_NETWORKS] = "its address is outside the networks of its user or role",
    };
    return text[standing];
}
