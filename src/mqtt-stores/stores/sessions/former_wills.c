/* Waits for the wills that were still being published when their client had connected again.
 *
 * The CONNECT has waited for seconds already (attach.c), so one query each second is enough.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

#define WAIT_USEC (CONTACT_PUBLISH_USEC + CONTACT_PUBLISH_GRACE_USEC) /* as any publish */

struct wills_wait {
    struct stores_op op;
    stores_done *done;
    void *arg;
    usec_t until;
};

static void wait_end(struct wills_wait *wait, enum outcome outcome)
{
    stores_done *done = wait->done;
    void *arg = wait->arg;
    stores_op_free(&wait->op);
    done(arg, outcome);
}

static void on_state_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct wills_wait *wait = container_of(op, struct wills_wait, op);
    struct inbox_state state;
    if (outcome != OUTCOME_OK)
        wait_end(wait, outcome);
    else if (!inbox_reply_state(kv->bytes, &state))
        wait_end(wait, OUTCOME_E_INVALID);
    else if (!state.has_wills)
        wait_end(wait, OUTCOME_OK);
    else if (net_loop_now(op->client->net) >= wait->until || !stores_op_retry_forever(op))
        wait_end(wait, OUTCOME_E_UNAVAILABLE);
}

void stores_await_wills(struct stores_client *c, struct str tenant, struct str client,
                        stores_done *done, void *arg)
{
    struct wills_wait *wait = stores_op_new(c, STORES_TABLE_INBOX, sizeof *wait, on_state_reply);
    wait->done = done;
    wait->arg = arg;
    wait->until = usec_add(net_loop_now(c->net), WAIT_USEC);
    wait->op.is_query = true;
    wait->op.read = KV_READ_LINEAR;
    inbox_key(&wait->op.key, tenant, client);
    inbox_query_brief_state(&wait->op.bytes, tenant, client);
    stores_op_send(&wait->op);
}
