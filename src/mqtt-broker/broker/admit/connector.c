/* Recognises the connections of bilrost-connect.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/connector_priv.h"

#include "definition/connector.h"
#include "net/clock.h"
#include "stores/accounts.h"

#define OLDER_USEC (10 * USEC_SEC) /* it reports every second */

static bool is_local_user(const struct broker *b, struct str name, struct str user)
{
    const struct accounts_record *record =
        accounts_index_find(stores_accounts(b->stores), ACCOUNTS_CONNECTOR, name);
    if (!record)
        return false;

    struct definition_connector d;
    definition_connector_init(&d, record->value);
    bool is_same = str_eq(d.local_user, user);
    definition_connector_deinit(&d);
    return is_same;
}

/* In the client identifier, a dot and more may follow the name of the connector, which may have dots too. */
bool broker_connector_is_login(const struct broker *b, struct str id, struct str user)
{
    struct str prefix = STR(DEFINITION_CONNECTOR_CLIENT);
    if (!str_has_prefix(id, prefix))
        return false;

    id = str_view(id.p + prefix.n, id.n - prefix.n);
    for (size_t n = 1; n <= id.n && n <= DEFINITION_CONNECTOR_NAME_MAX; n++)
        if ((n == id.n || id.p[n] == '.') && is_local_user(b, str_view(id.p, n), user))
            return true;
    return false;
}

/* The listener of a new installation is anonymous, and ignores logins. Other clients rely on that. */
const struct auth_chain *broker_connector_login_chain(const struct broker_conn *c,
                                                      const struct auth_request *login)
{
    static const struct auth_chain password = {.methods = AUTH_PASSWORD};
    if (c->listener->auth.methods == AUTH_ANONYMOUS && login->user.n > 0 &&
        broker_connector_is_login(c->loop->broker, login->client_id, login->user))
        return &password;
    return &c->listener->auth;
}

bool broker_connector_is_its_user(const struct broker_conn *c)
{
    return broker_connector_is_login(c->loop->broker, session_client_id(c->session), c->user.view);
}

bool broker_connector_has_client_id(const struct broker_conn *c)
{
    return str_has_prefix(session_client_id(c->session), STR(DEFINITION_CONNECTOR_CLIENT));
}

void broker_note_older_connect(struct broker *b)
{
    b->older_connect_until = net_clock_now() + OLDER_USEC;
}

bool broker_connector_may_be_older(const struct broker_loop *l)
{
    return net_clock_now() < l->broker->older_connect_until;
}
