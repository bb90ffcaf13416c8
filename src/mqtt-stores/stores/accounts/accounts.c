/* Users, roles and bans: changes and pages. Records are read from the index of this node.
 *
 * A change is sent once. A repetition would find the version that the first one wrote.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "accounts/mirror.h"
#include "stores/accounts/accounts_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

struct accounts_op {
    struct stores_op op;
    stores_accounts_changed *changed;
    stores_accounts_listed *listed;
    stores_accounts_confirmed *confirmed;
    void *arg;
};

const struct accounts_index *stores_accounts(const struct stores *s)
{
    return s->accounts.index;
}

/* ---- changes ---- */

static void change_done(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct accounts_op *request = container_of(op, struct accounts_op, op);
    if (outcome == OUTCOME_OK && kv->bytes.n == 0)
        outcome = OUTCOME_E_INVALID;
    request->changed(request->arg, outcome, outcome == OUTCOME_OK ? kv->bytes : STR(""));
    stores_op_free(op);
}

void stores_accounts_change(struct stores_client *c, struct str command,
                            stores_accounts_changed *done, void *arg)
{
    struct accounts_op *request =
        stores_op_new(c, STORES_TABLE_ACCOUNTS, sizeof *request, change_done);
    request->changed = done;
    request->arg = arg;
    request->op.is_at_most_once = true;
    buf_put_str(&request->op.bytes, command);
    stores_op_send(&request->op);
}

/* ---- pages ---- */

static void list_done(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct accounts_op *request = container_of(op, struct accounts_op, op);
    struct accounts_reply reply = {0};
    if (outcome == OUTCOME_OK && !accounts_reply_begin(kv->bytes, &reply))
        outcome = OUTCOME_E_INVALID;
    request->listed(request->arg, outcome, &reply);
    stores_op_free(op);
}

void stores_accounts_list(struct stores_client *c, const struct accounts_page *page,
                          stores_accounts_listed *done, void *arg)
{
    struct accounts_op *request =
        stores_op_new(c, STORES_TABLE_ACCOUNTS, sizeof *request, list_done);
    request->listed = done;
    request->arg = arg;
    request->op.is_query = true;
    accounts_query_list(&request->op.bytes, page);
    stores_op_send(&request->op);
}

/* ---- the index ---- */

static void confirm_done(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct accounts_op *request = container_of(op, struct accounts_op, op);

    /* Data of format 1 has no range of accounts until the upgraded nodes have founded it. */
    bool has_no_accounts = kv->outcome == OUTCOME_E_NO_RANGE;
    request->confirmed(request->arg, has_no_accounts || (outcome == OUTCOME_OK &&
                                                         accounts_mirror_says_current(kv->bytes)));
    stores_op_free(op);
}

void stores_accounts_confirm(struct stores_client *c, stores_accounts_confirmed *done, void *arg)
{
    struct accounts_op *request =
        stores_op_new(c, STORES_TABLE_ACCOUNTS, sizeof *request, confirm_done);
    request->confirmed = done;
    request->arg = arg;
    request->op.is_query = true;
    request->op.deadline = net_loop_now(c->net) + USEC_SEC;
    accounts_mirror_ask_if_current(c->stores->accounts.index, &request->op.bytes);
    stores_op_send(&request->op);
}
