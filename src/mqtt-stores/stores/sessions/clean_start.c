/* Deletes the old session of a client that connects with Clean Start.
 *
 * Most such clients have no session, and a query is enough to know that. Only an existing session
 * needs a command. Without a leader, the local replica answers, so that clean sessions can connect
 * while there is no quorum. It may miss a session that was created just before. Wills of earlier
 * connections are published first (attach.c).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hlc.h"
#include "stores/core/op_priv.h"
#include "stores/sessions/session_priv.h"
#include "stores/core/stores_priv.h"

struct clear {
    struct stores_op op;
    stores_done *done;
    void *arg;
    struct str tenant, client;
    uint64_t claim;
    usec_t deadline;     /* of the client */
    usec_t detach_until; /* of stores_attach_awaits_detach */
    bool has_met_wills;
};

static void clear_end(struct clear *clear, enum outcome outcome)
{
    stores_done *done = clear->done;
    void *arg = clear->arg;
    stores_op_free(&clear->op);
    done(arg, outcome);
}

/* Queries again: there may be a new session, and the will of the deleted one must be published. */
static void on_session_deleted(void *arg, enum outcome outcome)
{
    struct clear *clear = arg;
    (void)outcome;
    clear->op.deadline = usec_add(net_loop_now(clear->op.client->net), CONTACT_ATTACH_USEC);
    stores_op_send_again(&clear->op);
}

static usec_t last_moment(const struct clear *clear)
{
    return directory_grace_end(clear->op.client->directory, clear->deadline);
}

static void query_again(struct clear *clear, bool allows_stale_read, usec_t until)
{
    clear->op.read = allows_stale_read ? KV_READ_STALE : KV_READ_LINEAR;
    clear->op.deadline = usec_min(until, last_moment(clear));
    stores_op_send_again(&clear->op);
}

/* A client sends Clean Start to a node that hangs. It gives up, and begins a persistent session at another one.
 * A token from the future is no claim (attach.c). */
static bool is_of_later_connection(const struct clear *clear, const struct inbox_state *state)
{
    return state->token > clear->claim &&
           hlc_ms(state->token) <= net_loop_time(clear->op.client->net) / USEC_MSEC;
}

/* Processes what the inbox knows of the client. Decides whether to finish, to ask again or to
 * delete the session. */
static void on_state_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct clear *clear = container_of(op, struct clear, op);
    struct inbox_state state = {0};
    usec_t now = net_loop_now(op->client->net);
    bool has_state = outcome == OUTCOME_OK && inbox_reply_state(kv->bytes, &state);
    bool has_no_session = has_state && state.outcome == INBOX_E_NONE;
    if (has_no_session && state.has_wills && !clear->has_met_wills) {
        clear->has_met_wills = true;
        clear->deadline = usec_max(clear->deadline, now + CONTACT_LATE_WILL_USEC);
    }

    if (has_no_session && (!state.has_wills || now >= clear->deadline))
        clear_end(clear, state.has_wills ? OUTCOME_E_EXISTS : OUTCOME_OK);
    else if (is_of_later_connection(clear, &state))
        clear_end(clear, OUTCOME_E_CONFLICT);
    else if (now >= last_moment(clear))
        clear_end(clear, outcome != OUTCOME_OK ? outcome : OUTCOME_E_UNAVAILABLE);
    else if (!has_state && op->read != KV_READ_STALE)
        query_again(clear, true, usec_add(now, USEC_SEC));
    else if (op->read == KV_READ_STALE ||
             /* only a leader can delete the session, or knows whether the will has been
              * published */
             has_no_session ||
             stores_attach_awaits_detach(op->client, &state, &clear->detach_until))
        query_again(clear, false, usec_max(clear->deadline, now + CONTACT_ATTACH_USEC));
    else
        stores_delete_for_clean_start(op->client,
                                      &(struct stores_session){clear->tenant, clear->client,
                                                               state.incarnation, state.attach_seq},
                                      on_session_deleted, clear);
}

/* Starts with a query, as most clients have no old session and need no command. */
void stores_clean_start(struct stores_client *c, struct str tenant, struct str client,
                        uint64_t conn_id, stores_done *done, void *arg)
{
    struct clear init = {.tenant = tenant, .client = client};
    struct clear *clear = stores_op_init(
        c, STORES_TABLE_INBOX, STR_PACK(&init, &init.tenant, &init.client), on_state_reply);
    clear->done = done;
    clear->arg = arg;
    clear->claim = directory_claim_number(c->directory, conn_id, /*above=*/0);
    clear->deadline = directory_deadline(c->directory, conn_id);
    clear->op.is_query = true;
    clear->op.deadline = usec_add(net_loop_now(c->net), CONTACT_NEW_LEADER_USEC);
    inbox_key(&clear->op.key, tenant, client);
    inbox_query_brief_state(&clear->op.bytes, tenant, client);
    stores_op_send(&clear->op);
}
