/* Keeps a client away from the session of another user.
 *
 * The inbox stores the binding, and refuses the attach of another user. That alone would come too late:
 * the claim of the client identifier precedes the attach, and disconnects the rightful client. So a login
 * first reads the session. The inbox then only decides between two users who arrive at the same time.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/binding_priv.h"

#include "base/mem.h"
#include "broker/admit/connector_priv.h"
#include "stores/contents.h"

struct binding_check {
    struct broker_conn *conn;
    broker_binding_done *done;
};

bool broker_binding_is_on(const struct broker_conn *c)
{
    return c->settings->value.session_bound_to_user;
}

static bool is_of_other_user(const struct broker_conn *c, const struct stores_session_info *s)
{
    return s->is_bound && !str_eq(s->user, c->user.view) && !broker_connector_is_its_user(c);
}

static void on_session_read(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct binding_check check = *(struct binding_check *)arg;
    mem_free(arg);

    if (outcome == OUTCOME_E_NO_SESSION)
        outcome = OUTCOME_OK;
    else if (outcome == OUTCOME_OK && is_of_other_user(check.conn, s))
        outcome = OUTCOME_E_BOUND;

    if (!broker_conn_has_ended(check.conn))
        check.done(check.conn, outcome);
    broker_conn_unref(check.conn);
}

void broker_binding_check(struct broker_conn *c, broker_binding_done *done)
{
    struct binding_check check = {c, done};
    broker_conn_ref(c);
    stores_session_info_read(c->loop->stores, c->tenant->name.view, session_client_id(c->session),
                             on_session_read, mem_dup(&check, sizeof check));
}
