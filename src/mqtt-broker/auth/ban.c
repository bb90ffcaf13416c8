/* Names and reads the records of bans.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/ban.h"

#include "codec/json.h"

static const char *const kinds[] = {
    [AUTH_BAN_CLIENT] = "client", [AUTH_BAN_USER] = "user", [AUTH_BAN_ADDRESS] = "address"};

enum auth_ban auth_ban_of(struct str kind)
{
    unsigned i = 0;
    while (i < AUTH_BAN_COUNT && !str_eq(kind, str_of(kinds[i])))
        i++;
    return (enum auth_ban)i;
}

void auth_ban_record_name_put(struct buf *out, enum auth_ban ban, struct str tenant,
                              struct str subject)
{
    buf_printf(out, "%s ", kinds[ban]);
    if (ban == AUTH_BAN_CLIENT)
        buf_printf(out, "%.*s\n", STR_ARG(tenant)); /* no name of a tenant has a line break */
    buf_put_str(out, subject);
}

const char *auth_rank_name(enum auth_rank rank)
{
    static const char *const name[] = {"", "tenant-operate", "tenant-admin", "cluster-operate",
                                       "cluster-admin"};
    return name[rank];
}

static enum auth_rank stored_rank(const struct accounts_record *ban)
{
    char error[CODEC_JSON_ERROR_MAX];
    struct codec_json *j = codec_json_parse(ban->value, error);
    struct str name = codec_json_text(codec_json_get(j, "setBy"));

    enum auth_rank rank = AUTH_RANK_CLUSTER_ADMIN;
    while (rank > AUTH_RANK_NONE && !str_eq(name, str_of(auth_rank_name(rank))))
        rank--;
    codec_json_free(j);
    return rank;
}

bool auth_ban_is_of_older_version(const struct accounts_record *ban)
{
    return stored_rank(ban) == AUTH_RANK_NONE;
}

enum auth_rank auth_ban_rank(const struct accounts_record *ban)
{
    enum auth_rank rank = stored_rank(ban);
    return rank != AUTH_RANK_NONE ? rank : AUTH_RANK_CLUSTER_OPERATE;
}
