/* Implements advice_priv.h.  SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/advice_priv.h"

#include "auth/account.h"
#include "broker/admit/access_priv.h"
#include "broker/admit/rights_priv.h"
#include "telemetry/event.h"

#define QUIET_USEC (60 * USEC_SEC)

/* The rules of a token, a plugin or a service. Those of the cluster get their warning when they are stored. */
static const struct auth_acl *rules_of_login(const struct broker_conn *c)
{
    const struct broker_conn_account *login = c->admit.account;
    if (broker_access_login_rules(c))
        return broker_access_login_rules(c);
    if (login && login->roles)
        return login->roles->own;
    return login && login->has_rules ? NULL : c->admit.acl;
}

static bool has_slash_for_rules(const struct broker_conn *c, struct str client_id)
{
    if (!c->settings->value.client_id_slash_in_rules || client_id.n == 0 ||
        !memchr(client_id.p, '/', client_id.n) || str_eq(client_id, c->user.view))
        return false;
    return auth_acl_uses_client_id(broker_rights_acl(c)) ||
           auth_acl_uses_client_id(broker_access_login_rules(c));
}

void broker_advice_on_login(const struct broker_conn *c, struct str client_id)
{
    struct broker_admit_loop *state = &c->loop->admit;
    const struct log *log = c->loop->broker->conf.log;
    usec_t now = broker_loop_now(c->loop);
    struct telemetry_event_client who = {
        .tenant = c->tenant->name.view, .user = c->user.view, .client_id = client_id};

    const char *slip =
        now >= state->slip_quiet_until ? auth_acl_find_slip(rules_of_login(c), &who.topic) : NULL;
    if (slip) {
        state->slip_quiet_until = now + QUIET_USEC;
        telemetry_event_log(log, LOG_LEVEL_WARN, "auth.rule", &who,
                            "a rule of this login is probably a slip: %s", slip);
        who.topic = STR("");
    }

    if (now >= state->slash_quiet_until && has_slash_for_rules(c, client_id)) {
        state->slash_quiet_until = now + QUIET_USEC;
        telemetry_event_log(
            log, LOG_LEVEL_WARN, "auth.slash", &who,
            "an identifier with / replaces %%c, and may reach the topics of another "
            "client: set ClientIdSlashInRules=false unless you rely on that");
    }
}
