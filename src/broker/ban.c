/* Refuses and disconnects banned clients.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/ban.h"

#include "broker/account_priv.h"
#include "stores/accounts.h"

static const char *const kinds[] = {
    [BROKER_BAN_CLIENT] = "client", [BROKER_BAN_USER] = "user", [BROKER_BAN_ADDRESS] = "address"};

enum broker_ban broker_ban_of(struct str kind)
{
    unsigned i = 0;
    while (i < BROKER_BAN_COUNT && !str_eq(kind, str_of(kinds[i])))
        i++;
    return (enum broker_ban)i;
}

void broker_ban_record_name_put(struct buf *out, enum broker_ban ban, struct str tenant,
                                struct str subject)
{
    buf_printf(out, "%s ", kinds[ban]);
    if (ban == BROKER_BAN_CLIENT)
        buf_printf(out, "%.*s\n", STR_ARG(tenant)); /* no name of a tenant has a line break */
    buf_put_str(out, subject);
}

/* The expiry time is compared here too, as the record is removed some time later. */
static bool ban_is_active(struct broker_conn *c, enum broker_ban ban, struct str subject)
{
    struct buf *name = &c->loop->scratch;
    name->n = 0;
    broker_ban_record_name_put(name, ban, c->tenant->name, subject);
    const struct accounts_record *r =
        accounts_index_find(stores_accounts(c->loop->broker->stores), ACCOUNTS_BAN, buf_str(name));
    return r && (r->until_ms == 0 || r->until_ms > net_loop_time(c->loop->net) / USEC_MSEC);
}

bool broker_ban_applies(struct broker_conn *c, struct str client_id, struct str user)
{
    char host[NET_ADDRESS_TEXT];
    if (accounts_index_count(stores_accounts(c->loop->broker->stores), ACCOUNTS_BAN) == 0)
        return false;
    (void)net_address_format_host(net_stream_peer(c->stream), host);
    return ban_is_active(c, BROKER_BAN_ADDRESS, str_of(host)) ||
           (client_id.n > 0 && ban_is_active(c, BROKER_BAN_CLIENT, client_id)) ||
           (user.n > 0 && ban_is_active(c, BROKER_BAN_USER, user));
}
