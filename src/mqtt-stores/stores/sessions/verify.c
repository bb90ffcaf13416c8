/* Compares the sessions attached on this loop with their inboxes.
 *
 * Other nodes take a process for dead if they cannot reach it for a while. The leaders of the
 * inboxes then detach its sessions, but cannot tell it so. Its clients would wait for messages
 * forever. Every attached session is therefore compared with its inbox when a member joins or comes
 * back, and when this node refutes a suspicion. If the session has another owner, its connection
 * ends, so that the client connects again. Otherwise the session learns of messages whose push was
 * lost. All sessions are also compared in turn, a few per second.
 *
 * 1. At most QUERIES_MAX queries are in progress. Further ones wait in order.
 * 2. Queries without an answer are repeated.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/sessions/verify_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "stores/sessions/live_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

/* Limits the load when a million sessions are compared. */
#define QUERIES_MAX capacity("comparisons of sessions", 64, 1)
#define ROUND_SEC 30   /* duration of a round over all sessions, if there are few */
#define ROUND_MAX 100u /* per second, so that a million sessions do not keep the leaders busy */
#define RETRY_USEC (1 * USEC_SEC) /* delay after a query without an answer */

struct verify_query {
    struct stores_op op;
    struct str tenant, client;
    uint64_t conn_id, incarnation, attach_seq;
};

static void start_queries(struct stores_client *c);

/* Disconnects the client if the inbox no longer has this connection as owner. Otherwise reports the
 * end of the queue, so that the session fetches messages whose push was lost. */
static void compare_with_inbox(struct stores_client *c, const struct verify_query *q,
                               const struct inbox_state *state)
{
    const struct stores_host *host = &c->stores->conf.host;
    const struct stores_live_session *live = stores_live_session_find(c, q->tenant, q->client);
    if (live == NULL || live->conn_id != q->conn_id || live->incarnation != q->incarnation ||
        live->attach_seq != q->attach_seq)
        return; /* the client has a new connection */
    bool is_ours = state->outcome == INBOX_OK && state->incarnation == live->incarnation &&
                   state->attach_seq == live->attach_seq && state->detached_hlc == 0;
    if (is_ours)
        host->backlog(host->arg, c->loop, live->conn_id, state->next, state->qos0_next);
    else
        host->disconnect(host->arg, c->loop, live->conn_id, DIRECTORY_DISCONNECT_GONE);
}

/* Callback with the state of a session in its inbox. After a failure, the session is queued
 * again. */
static void on_state_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct verify_query *q = container_of(op, struct verify_query, op);
    struct stores_client *c = op->client;
    struct inbox_state state;
    bool has_state = outcome == OUTCOME_OK && inbox_reply_state(kv->bytes, &state);
    struct stores_live_session *live = stores_live_session_find(c, q->tenant, q->client);
    if (has_state)
        compare_with_inbox(c, q, &state);
    else if (live != NULL && list_empty(&live->verify_link))
        list_push_back(&c->verify.waiting, &live->verify_link);
    stores_op_free(op);
    c->verify.query_count--;
    if (has_state)
        start_queries(c);
    else
        net_timer_set(c->net, &c->verify.retry_timer, usec_add(net_loop_now(c->net), RETRY_USEC));
}

static void query_state(struct stores_client *c, const struct stores_live_session *live)
{
    struct verify_query init = {.tenant = live->tenant, .client = live->client};
    struct verify_query *q = stores_op_init(
        c, STORES_TABLE_INBOX, STR_PACK(&init, &init.tenant, &init.client), on_state_reply);
    q->conn_id = live->conn_id;
    q->incarnation = live->incarnation;
    q->attach_seq = live->attach_seq;
    q->op.is_query = true;
    inbox_key(&q->op.key, live->tenant, live->client);
    inbox_query_brief_state(&q->op.bytes, live->tenant, live->client);
    c->verify.query_count++;
    stores_op_send(&q->op);
}

/* Queries the inboxes of the waiting sessions, up to the limit. Skips sessions that are being
 * attached. */
static void start_queries(struct stores_client *c)
{
    while (c->verify.query_count < QUERIES_MAX && !list_empty(&c->verify.waiting)) {
        struct stores_live_session *live = container_of(list_pop_front(&c->verify.waiting),
                                                        struct stores_live_session, verify_link);
        if (live->incarnation != 0)
            query_state(c, live);
    }
}

static void on_retry_timer(void *arg, usec_t now)
{
    (void)now;
    start_queries(arg);
}

void stores_verify_one(struct stores_client *c, struct stores_live_session *live)
{
    if (list_empty(&live->verify_link))
        list_push_back(&c->verify.waiting, &live->verify_link);
    start_queries(c);
}

void stores_verify_all(struct stores_client *c)
{
    const struct stores_host *host = &c->stores->conf.host;
    size_t at = 0;
    if (host->verify != NULL)
        host->verify(host->arg, c->loop);
    for (struct stores_live_session *live; (live = map_next(&c->live_sessions, &at)) != NULL;)
        if (list_empty(&live->verify_link))
            list_push_back(&c->verify.waiting, &live->verify_link);
    start_queries(c);
}

static void on_refuted_timer(void *arg, usec_t now)
{
    (void)now;
    stores_verify_all(arg);
}

/* Leaders detach further sessions until the refutation has reached them. */
void stores_verify_after_refutation(struct stores_client *c)
{
    stores_verify_all(c);
    net_timer_set(c->net, &c->verify.refuted_timer, net_loop_now(c->net) + CONTACT_REFUTE_USEC);
}

void stores_verify_fail_all(struct stores_client *c)
{
    const struct stores_host *host = &c->stores->conf.host;
    /* a disconnect changes the map */
    uint64_t *conn_id = mem_new((c->live_sessions.count + 1) * sizeof *conn_id);
    size_t at = 0, count = 0;
    for (struct stores_live_session *live; (live = map_next(&c->live_sessions, &at)) != NULL;)
        if (live->incarnation != 0)
            conn_id[count++] = live->conn_id;
    for (size_t i = 0; i < count; i++)
        host->disconnect(host->arg, c->loop, conn_id[i], DIRECTORY_DISCONNECT_REPLACED);
    mem_free(conn_id);
    if (host->verify != NULL)
        host->verify(host->arg, c->loop);
}

/* Runs every second and selects the next sessions to compare. */
static void on_round_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    directory_tick(c->directory);
    size_t n = c->live_sessions.count / ROUND_SEC + 1;
    for (n = n < ROUND_MAX ? n : ROUND_MAX; n > 0; n--) {
        struct stores_live_session *live = map_next(&c->live_sessions, &c->verify.round_cursor);
        if (live == NULL) {
            c->verify.round_cursor = 0;
            break;
        }
        if (list_empty(&live->verify_link))
            list_push_back(&c->verify.waiting, &live->verify_link);
    }
    start_queries(c);
    net_timer_set(c->net, &c->verify.round_timer, usec_add(now, DIRECTORY_TICK_USEC));
}

void stores_verify_init(struct stores_client *c)
{
    net_timer_init(&c->verify.round_timer, on_round_timer, c);
    net_timer_init(&c->verify.refuted_timer, on_refuted_timer, c);
    list_init(&c->verify.waiting);
    net_timer_init(&c->verify.retry_timer, on_retry_timer, c);
}

void stores_verify_deinit(struct stores_client *c)
{
    net_timer_del(c->net, &c->verify.retry_timer);
    net_timer_del(c->net, &c->verify.round_timer);
    net_timer_del(c->net, &c->verify.refuted_timer);
}

void stores_verify_start(struct stores_client *c)
{
    net_timer_set(c->net, &c->verify.round_timer, net_loop_now(c->net) + DIRECTORY_TICK_USEC);
}
