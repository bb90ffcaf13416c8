/* Reads, rewinds and lists named queues, removes their messages, and sends the beats of their members.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/queues/queue_priv.h"

#include "base/mem.h"
#include "codec/msg.h"
#include "definition/queue.h"
#include "stores/accounts.h"
#include "stores/sessions/contents_priv.h"
#include "stores/core/inbox_reply_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

static_assert(STORES_BEAT_USEC == INBOX_BEAT_MS * USEC_MSEC, "the queue knows the interval");

struct queue_op {
    struct stores_op op;
    struct inbox_ref ref;
    union {
        stores_purged_cb *counted;
        stores_beat_cb *beat;
    };
    void *arg;
    /* rewind: the first message from time_ms on is in [low, high]; `offset` is that of high */
    uint64_t time_ms, low, high, offset;
};

static struct queue_op *queue_op_new(struct stores_client *c, struct inbox_ref ref, void *arg,
                                     void (*end)(struct stores_op *, enum outcome,
                                                 const struct kv_reply *))
{
    struct queue_op init = {.ref = ref, .arg = arg};
    struct queue_op *request = stores_op_init(
        c, STORES_TABLE_INBOX, STR_PACK(&init, &init.ref.tenant, &init.ref.client), end);
    inbox_key(&request->op.key, ref.tenant, ref.client);
    return request;
}

struct str stores_queue_session(struct stores_client *c, struct str name)
{
    struct str prefix = STR(STORES_QUEUE_PREFIX);
    char *text = arena_alloc(net_loop_arena(c->net), prefix.n + name.n);
    memcpy(text, prefix.p, prefix.n);
    memcpy(text + prefix.n, name.p, name.n);
    return str_view(text, prefix.n + name.n);
}

void stores_queue_read(struct stores_client *c, struct str tenant, struct str name,
                       stores_session_info_cb *cb, void *arg)
{
    stores_session_info_read(c, tenant, stores_queue_session(c, name), cb, arg);
}

void stores_queue_delete(struct stores_client *c, struct str tenant, struct str name,
                         stores_done *done, void *arg)
{
    stores_delete_session(
        c, &(struct stores_session){.tenant = tenant, .client = stores_queue_session(c, name)},
        done, arg);
}

const struct accounts_record *stores_queue_connector(const struct stores_client *c, struct str name)
{
    struct str prefix = STR(DEFINITION_CONNECTOR_QUEUE);
    if (!str_has_prefix(name, prefix))
        return NULL;
    return accounts_index_find(stores_accounts(c->stores), ACCOUNTS_CONNECTOR,
                               str_view(name.p + prefix.n, name.n - prefix.n));
}

/* ---- rewinding: a binary search over the kept messages ---- */

/* The time of the cluster may differ from the wall clock for good. Only whole seconds of that count, as
 * the wall clocks of the nodes differ by less. */
uint64_t stores_queue_time_ms(const struct stores_client *c, uint64_t hlc)
{
    uint64_t ms = hlc_ms(hlc), wall_ms = net_loop_to_wall_time(c->net, ms * USEC_MSEC) / USEC_MSEC;
    return (uint64_t)((int64_t)ms + ((int64_t)wall_ms - (int64_t)ms) / 1000 * 1000);
}

uint64_t stores_queue_arrival_ms(const struct stores_client *c, const struct codec_msg *msg,
                                 const struct stores_lease *lease)
{
    return stores_queue_time_ms(c, msg->is_retried ? msg->hlc : lease->hlc);
}

static void count_end(struct queue_op *request, enum outcome outcome, uint64_t count)
{
    request->counted(request->arg, outcome, count);
    stores_op_free(&request->op);
}

static void on_counted(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct inbox_reply reply;
    outcome = stores_inbox_reply_take(outcome, kv, &reply);
    count_end(container_of(op, struct queue_op, op), outcome, reply.dropped);
}

static void rewind_continue(struct queue_op *request)
{
    struct stores_op *op = &request->op;
    op->bytes.n = op->deadline = 0;
    op->is_query = request->low < request->high;
    if (op->is_query) {
        inbox_query_kept(&op->bytes, &request->ref, (request->low + request->high) / 2);
    } else {
        op->end = on_counted;
        op->is_at_most_once = true;
        inbox_command_rewind(&op->bytes, &request->ref, request->high, request->offset);
    }
    stores_op_send(op);
}

/* If the message has expired or been deleted, the next one decides in its place. */
static void on_kept_message(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct queue_op *request = container_of(op, struct queue_op, op);
    uint64_t seq = (request->low + request->high) / 2;
    struct inbox_fetch rows;
    struct inbox_fetched row;
    if (outcome == OUTCOME_OK && !inbox_fetch_begin(kv->bytes, &rows))
        outcome = OUTCOME_E_INVALID;
    if (outcome != OUTCOME_OK || rows.outcome != INBOX_OK) {
        count_end(request, outcome != OUTCOME_OK ? outcome : stores_inbox_outcome(rows.outcome), 0);
        return;
    }
    if (!inbox_fetch_next(&rows, &row)) {
        request->high = seq;
    } else if (stores_queue_time_ms(op->client, row.hlc) >= request->time_ms) {
        request->high = seq;
        request->offset = row.head.offset - row.message.n;
    } else {
        request->low = seq + 1;
    }
    rewind_continue(request);
}

void stores_queue_rewind(struct stores_client *c, const struct stores_session_info *queue,
                         struct stores_rewind to, stores_purged_cb *cb, void *arg)
{
    struct inbox_ref ref = {queue->tenant, queue->client, queue->incarnation, 0};
    struct queue_op *request = queue_op_new(c, ref, arg, on_kept_message);
    request->counted = cb;
    request->time_ms = to.time_ms;
    request->low = usec_max(queue->named.kept_seq, to.seq);
    request->high = queue->named.last_seq + 1;
    request->offset = UINT64_MAX;
    rewind_continue(request);
}

/* ---- removing ---- */

void stores_queue_remove(struct stores_client *c, const struct stores_removal *r,
                         stores_purged_cb *cb, void *arg)
{
    struct inbox_ref ref = {r->queue.tenant, r->queue.client, r->queue.incarnation, 0};
    struct queue_op *request = queue_op_new(c, ref, arg, on_counted);
    request->counted = cb;
    c->scratch.n = 0;
    for (const struct stores_position *p = r->position; p < r->position + r->count; p++)
        inbox_removed_put(&c->scratch, p->seq, p->offset, p->size);
    inbox_command_remove(&request->op.bytes, &ref, buf_str(&c->scratch), r->is_dead);
    stores_op_send(&request->op);
}

/* ---- beats ---- */

static void on_removed(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    (void)outcome, (void)kv; /* the next beat repeats it */
    stores_op_free(op);
}

static void on_beat(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct queue_op *request = container_of(op, struct queue_op, op);
    struct inbox_beat beat = {.is_active = false};
    if (outcome == OUTCOME_OK && !inbox_reply_beat(kv->bytes, &beat))
        outcome = OUTCOME_E_INVALID;
    if (outcome == OUTCOME_OK)
        outcome = stores_inbox_outcome(beat.outcome);
    if (outcome == OUTCOME_OK && beat.command.n > 0) {
        struct queue_op *removal = queue_op_new(op->client, request->ref, NULL, on_removed);
        buf_put_str(&removal->op.bytes, beat.command);
        stores_op_send(&removal->op);
    }
    request->beat(request->arg, outcome, beat.is_active);
    stores_op_free(op);
}

void stores_queue_beat(struct stores_client *c, const struct stores_session *member,
                       stores_beat_cb *cb, void *arg)
{
    struct inbox_ref ref = {member->tenant, member->client, member->incarnation,
                            member->attach_seq};
    struct queue_op *request = queue_op_new(c, ref, arg, on_beat);
    request->beat = cb;
    request->op.is_query = true;
    request->op.deadline = usec_add(net_loop_now(c->net), CONTACT_ELECTION_USEC);
    inbox_query_beat(&request->op.bytes, &ref);
    stores_op_send(&request->op);
}

/* ---- the queues that this node leads ---- */

#define LED_STEP_COUNT 16 /* queues between two looks at the clock */

struct led_request {
    struct stores_client *client;
    size_t pending_count; /* queries, and one for the iteration over the ranges */
    stores_led_queue_cb *cb;
    void *arg;
    enum stores_led which;
};

struct led_query {
    struct stores_op op;
    struct led_request *request;
    struct inbox_list list; /* the rest of the reply, which op.bytes keeps */
};

static void led_part_done(struct led_request *request)
{
    if (--request->pending_count > 0)
        return;
    request->cb(request->arg, NULL);
    mem_free(request);
}

/* A range can have tens of thousands of queues, and the caller may parse the definition of each. */
static void led_queues_report(struct stores_op *op)
{
    struct led_query *query = container_of(op, struct led_query, op);
    struct led_request *request = query->request;
    struct inbox_state state;
    struct str client;
    for (size_t count = 1; inbox_list_next(&query->list, &client, &state); count++) {
        struct stores_session_info queue = stores_session_info_of(op->client->net, client, &state);
        request->cb(request->arg, &queue);
        if (count % LED_STEP_COUNT == 0 && stores_op_postpone(op, led_queues_report))
            return;
    }
    stores_op_free(op);
    led_part_done(request);
}

static void on_led_queues(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct led_query *query = container_of(op, struct led_query, op);
    op->bytes.n = 0;
    if (outcome == OUTCOME_OK)
        buf_put_str(&op->bytes, kv->bytes);
    if (!inbox_list_begin(buf_str(&op->bytes), &query->list))
        query->list = (struct inbox_list){.rest = STR("")};
    led_queues_report(op);
}

static void on_range(void *arg, const struct kv_range_status *r)
{
    struct led_request *request = arg;
    const struct stores *s = request->client->stores;
    if (r == NULL) {
        led_part_done(request);
    } else if (r->role == KV_ROLE_LEADER && r->is_ready &&
               s->store[STORES_TABLE_INBOX] == kv_store_of_name(s->conf.kv, str_of(r->store))) {
        struct led_query *query =
            stores_op_new(request->client, STORES_TABLE_INBOX, sizeof *query, on_led_queues);
        query->request = request;
        query->op.is_query = true;
        query->op.read = KV_READ_STALE;
        buf_put_str(&query->op.key, r->start);
        (request->which == STORES_LED_NAMED ? inbox_query_named
                                            : inbox_query_busy_groups)(&query->op.bytes);
        request->pending_count++;
        stores_op_send(&query->op);
    }
}

void stores_queues_led(struct stores_client *c, enum stores_led which, stores_led_queue_cb *cb,
                       void *arg)
{
    struct led_request *request = mem_new(sizeof *request);
    *request = (struct led_request){c, 1, cb, arg, which};
    kv_status(c->kv[STORES_TABLE_DIST], on_range, request);
}
