/* Users, roles and bans: changes and pages. Records are read from the index of this node.
 *
 * 1. A node that starts may lack changes that were made while it was down. It puts a barrier into
 * the log, and has all of them when it has applied the barrier.
 * 2. A change is sent once. A repetition would find the version that the first one wrote.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "kv_client/route.h"
#include "net/random.h"
#include "stores/accounts_priv.h"
#include "stores/op_priv.h"
#include "stores/stores_priv.h"

#define CHECK_USEC (50 * USEC_MSEC) /* between two checks of the index until it is current */
#define BARRIER_USEC USEC_SEC /* a snapshot may have replaced the log entry with the barrier */

struct accounts_op {
    struct stores_op op;
    stores_accounts_changed *changed;
    stores_accounts_listed *listed;
    void *arg;
};

const struct accounts_index *stores_accounts(const struct stores *s)
{
    return s->accounts.index;
}

bool stores_accounts_are_current(const struct stores *s)
{
    return atomic_load_explicit(&s->accounts.is_current, memory_order_acquire);
}

/* ---- the barrier ---- */

static void barrier_done(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    (void)outcome;
    (void)kv;
    stores_op_free(op);
}

/* Proposes a command that only marks a position in the log. When the index has applied it, the
 * index has all earlier changes. */
static void send_barrier(struct stores_client *c, usec_t now)
{
    struct stores_accounts_state *a = &c->stores->accounts;
    struct stores_op *op = stores_op_new(c, STORES_TABLE_ACCOUNTS, sizeof *op, barrier_done);
    a->barrier_sent_at = now;
    accounts_command_barrier(&op->bytes, a->barrier);
    op->deadline = usec_add(now, BARRIER_USEC);
    stores_op_send(op);
}

/* Runs after a start until the index is current: it has applied the barrier, or the cluster has no
 * range of accounts yet. */
static void on_check_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct stores_accounts_state *a = &c->stores->accounts;
    bool is_ready = kv_is_ready(c->stores->conf.kv);
    if (accounts_index_barrier(a->index) == a->barrier ||
        (is_ready && !kv_client_route_at(c->kv[STORES_TABLE_ACCOUNTS], 0))) {
        atomic_store_explicit(&a->is_current, true, memory_order_release);
        return;
    }
    if (is_ready && (a->barrier_sent_at == 0 || now >= usec_add(a->barrier_sent_at, BARRIER_USEC)))
        send_barrier(c, now);
    net_timer_set(c->net, &a->check_timer, usec_add(now, CHECK_USEC));
}

void stores_accounts_start(struct stores *s)
{
    struct stores_accounts_state *a = &s->accounts;
    struct stores_client *c = &s->client[kv_store_loop(s->store[STORES_TABLE_ACCOUNTS])];
    a->barrier = net_random_u64() | 1;
    a->client = c;
    net_timer_init(&a->check_timer, on_check_timer, c);
    net_timer_set(c->net, &a->check_timer, net_loop_now(c->net));
}

void stores_accounts_stop(struct stores *s)
{
    if (s->accounts.client)
        net_timer_del(s->accounts.client->net, &s->accounts.check_timer);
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
