/* Sends commands and queries to a table, and repeats them.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/core/op_priv.h"

#include "base/mem.h"
#include "stores/core/stores_priv.h"

#define RESEND_USEC (20 * USEC_MSEC) /* delay before a request is repeated */

#define GRACE_TIMEOUTS 5 /* further timeouts that a request waits while there is a quorum */

#define REPLY_USEC_PER_BYTE UINT64_C(4) /* a line of 2 Mbit/s */

#define RETRY_USEC USEC_SEC /* interval of requests that are repeated until they succeed */

static void on_resend_timer(void *arg, usec_t now)
{
    (void)now;
    stores_op_send(arg);
}

void *stores_op_new(struct stores_client *c, enum stores_table table, size_t size,
                    void (*end)(struct stores_op *op, enum outcome outcome,
                                const struct kv_reply *reply))
{
    return stores_op_init(c, table, mem_new(size), end);
}

void *stores_op_init(struct stores_client *c, enum stores_table table, struct stores_op *op,
                     void (*end)(struct stores_op *op, enum outcome outcome,
                                 const struct kv_reply *reply))
{
    op->client = c;
    op->table = table;
    op->end = end;
    net_timer_init(&op->resend_timer, on_resend_timer, op);
    list_init(&op->retrying);
    return op;
}

void stores_op_free(struct stores_op *op)
{
    net_timer_del(op->client->net, &op->resend_timer);
    list_del(&op->retrying);
    buf_deinit(&op->key);
    buf_deinit(&op->last_key);
    buf_deinit(&op->bytes);
    shared_buf_unref(op->large_command);
    mem_free(op);
}

static void on_kv_reply(void *arg, const struct kv_reply *reply)
{
    struct stores_op *op = arg;
    op->end(op, reply->outcome, reply);
}

bool stores_op_is_overdue(const struct stores_op *op)
{
    return kv_client_is_overdue(op->client->kv[op->table], op->deadline, op->grace);
}

void stores_op_send_again(struct stores_op *op)
{
    usec_t now = net_loop_now(op->client->net);
    struct kv_reply empty_reply = {
        .outcome = OUTCOME_E_UNAVAILABLE, .bytes = STR(""), .range_end = STR("")};
    if (op->client->stores->is_stopping) /* no timer fires any more */
        op->end(op, OUTCOME_E_STOPPED, &empty_reply);
    else if (stores_op_is_overdue(op))
        op->end(op, OUTCOME_E_UNAVAILABLE, &empty_reply);
    else
        net_timer_set(op->client->net, &op->resend_timer, now + RESEND_USEC);
}

bool stores_op_retry_forever(struct stores_op *op)
{
    struct stores_client *c = op->client;
    if (c->stores->is_stopping)
        return false;
    op->deadline = 0;
    list_push_back(&c->retrying, &op->retrying);
    net_timer_set(c->net, &op->resend_timer, usec_add(net_loop_now(c->net), RETRY_USEC));
    return true;
}

bool stores_op_postpone(struct stores_op *op, void (*resume)(struct stores_op *op))
{
    struct stores_client *c = op->client;
    if (!c->may_postpone || !net_loop_is_turn_long(c->net))
        return false;

    op->resume = resume;
    list_push_back(&c->postponed, &op->retrying);
    net_timer_set_by(c->net, &c->postponed_timer, net_loop_now(c->net) + 1);
    return true;
}

/* The postponed operations get a time of their own, so that they advance on a loop that is always busy. */
static void on_postponed_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    usec_t until = net_loop_slice_end(c->net);
    while (!list_empty(&c->postponed) && net_loop_turn_usec(c->net) < until) {
        struct stores_op *op =
            container_of(list_pop_front(&c->postponed), struct stores_op, retrying);
        op->resume(op);
    }

    if (!list_empty(&c->postponed))
        net_timer_set_by(c->net, &c->postponed_timer, now + 1);
}

void stores_ops_end_postponing(struct stores_client *c)
{
    c->may_postpone = false;
    net_timer_del(c->net, &c->postponed_timer);
    list_pop_each (op, &c->postponed, struct stores_op, retrying)
        op->resume(op);
}

static void on_late_requests(void *arg)
{
    stores_ops_stop(arg);
}

void stores_ops_init(struct stores_client *c)
{
    net_defer_init(&c->late_requests, on_late_requests, c);
    c->may_postpone = true;
    list_init(&c->retrying);
    list_init(&c->postponed);
    net_timer_init(&c->postponed_timer, on_postponed_timer, c);
}

/* Fails the operations that wait for a repetition or have come too late, as the node is stopping. */
void stores_ops_stop(struct stores_client *c)
{
    struct kv_reply empty_reply = {
        .outcome = OUTCOME_E_STOPPED, .bytes = STR(""), .range_end = STR("")};
    list_pop_each (op, &c->retrying, struct stores_op, retrying)
        op->end(op, OUTCOME_E_STOPPED, &empty_reply);
    net_defer_del(&c->late_requests);
}

/* Advances a query that visits all ranges up to the key `to`. Returns false after the last one. */
bool stores_op_next_range(struct stores_op *op, const struct kv_reply *kv, const struct buf *to)
{
    if (kv->is_last || kv->range_end.n == 0 || str_cmp(kv->range_end, buf_str(to)) >= 0)
        return false;
    op->key.n = 0;
    buf_put_str(&op->key, kv->range_end);
    return true;
}

/* Passes the operation to the kv client of its table. The reply goes to op->end. */
void stores_op_send(struct stores_op *op)
{
    struct stores_client *c = op->client;
    struct stores *s = c->stores;
    list_del(&op->retrying);

    /* The broker outlives kv by some turns. The caller may still use op, so it fails at the end of this one. */
    if (unlikely(s->is_stopping)) {
        list_push_back(&c->retrying, &op->retrying);
        net_loop_defer(c->net, &c->late_requests);
        return;
    }

    if (op->deadline == 0) {
        /* One more microsecond per byte, as busy disks write at least 1 MB/s. */
        op->deadline = usec_add(net_loop_now(c->net), s->conf.timeout_usec + stores_op_bytes(op).n);
        op->grace = op->is_will ? 0 : GRACE_TIMEOUTS * s->conf.timeout_usec;
        op->grace += op->size.bytes * REPLY_USEC_PER_BYTE;
    }
    if (!op->is_query) {
        struct kv_proposal p = {.key = buf_str(&op->key),
                                .command = stores_op_bytes(op),
                                .buffer = op->large_command,
                                .deadline = op->deadline,
                                .grace = op->grace,
                                .cancel_group = op->cancel_group,
                                .last = buf_str(&op->last_key),
                                .is_expendable = op->is_expendable,
                                .patience = op->patience,
                                .local_term = op->local_term};
        if (op->is_at_most_once)
            kv_client_propose(c->kv[op->table], p.key, p.command, p.deadline, on_kv_reply, op);
        else
            kv_client_propose_repeatable(c->kv[op->table], &p, on_kv_reply, op);
        return;
    }
    struct kv_query q = {.key = buf_str(&op->key),
                         .request = buf_str(&op->bytes),
                         .read = op->read,
                         .deadline = op->deadline,
                         .grace = op->grace,
                         .size = op->size};
    kv_client_query(c->kv[op->table], &q, on_kv_reply, op);
}

void stores_hold_after(struct stores_client *c, usec_t time)
{
    kv_client_hold_after(c->kv[STORES_TABLE_INBOX], time);
    kv_client_hold_after(c->kv[STORES_TABLE_RETAIN], time);
}

struct stores_delays stores_delays_get(const struct stores_client *c)
{
    struct kv_client_delays d = kv_client_delays_get(c->kv[STORES_TABLE_INBOX]);
    return (struct stores_delays){d.horizon, d.lag};
}

void stores_note_saturated(struct stores_client *c)
{
    kv_client_note_saturated(c->kv[STORES_TABLE_INBOX]);
}
