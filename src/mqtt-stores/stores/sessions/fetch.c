/* Reads queued messages of a session from its rows.
 *
 * The first step reads the rows of the session. Some rows refer to a message that is stored once for
 * many sessions. The second step reads all these shared messages and payloads at the same time.
 *
 * 1. A message is left out only if its session no longer needs it.
 * 2. The replies fit into the memory that core/admission.c has granted. If the first message is larger, the
 *    fetch learns only its size, waits for that much memory, and begins again.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/budget.h"
#include "base/capacity.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "stores/sessions/group_priv.h"
#include "stores/core/inbox_reply_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

#define SHARED_COUNT_MAX 256 /* of one fetch; each takes a query */
/* of one loop */
#define KEPT_BYTES_MAX ((uint32_t)capacity("kept shared messages", 8 << 20, 1024))
/* So a client that stops reading frees the memory, and purged messages are not sent much later. */
#define KEEP_USEC USEC_SEC

static_assert(STORES_LARGE_MESSAGE_BYTES == KV_SMALL_REPLY_BYTES, "small fetches never wait");
static_assert(STORES_FEW_MAX <= KV_SHORT_SCAN_ROWS, "nor do their scans");

struct shared_message {
    struct stores_op op;
    struct stores_fetch *fetch;
    struct buf message;
};

struct payload {
    struct inbox_payload_id id;
    struct codec_msg *msg; /* NULL: not read yet, or gone */
};

struct stores_fetch {
    struct stores_op op;
    struct stores_ticket ticket;
    struct net_timer timer; /* ends an abandoned fetch, or frees a kept one */
    stores_fetched_cb *cb;
    void *arg;
    struct inbox_ref ref;
    bool is_qos0;
    uint64_t seq;
    uint32_t count_max;
    struct buf rows;                /* the reply of the first step */
    struct shared_message **shared; /* in the order of their rows */
    size_t shared_count, shared_cap;
    struct payload *payload; /* in the order of their rows */
    size_t payload_count, payload_cap;
    size_t payload_bytes; /* of those that were not in the cache */
    size_t pending_count; /* queries for shared messages in progress */
    size_t refused_bytes; /* of a shared message that did not fit */
    struct stores_fetched result;
    struct stores_delivery *deliveries; /* the arrays of the result */
    struct codec_msg *msg;
    uint32_t *sub_ids;
    const struct stores_fetched **slot; /* NULL: not kept */
    struct budget *payer;               /* while it is kept */
};

/* The result then ends before the row of the next payload. */
static void payloads_truncate(struct stores_fetch *fetch, size_t count)
{
    while (fetch->payload_count > count)
        codec_msg_unref(fetch->payload[--fetch->payload_count].msg);
}

static void replies_free(struct stores_fetch *fetch)
{
    for (size_t i = 0; i < fetch->shared_count; i++) {
        buf_deinit(&fetch->shared[i]->message);
        stores_op_free(&fetch->shared[i]->op);
    }
    fetch->shared_count = fetch->payload_bytes = 0;
    payloads_truncate(fetch, 0);
    buf_deinit(&fetch->rows);
}

static void fetch_free(struct stores_fetch *fetch)
{
    net_timer_del(fetch->op.client->net, &fetch->timer);
    replies_free(fetch);
    mem_free(fetch->shared);
    mem_free(fetch->payload);
    mem_free(fetch->deliveries);
    mem_free(fetch->msg);
    mem_free(fetch->sub_ids);
    stores_op_free(&fetch->op);
}

static size_t fetch_bytes(const struct stores_fetch *fetch)
{
    size_t n = fetch->payload_bytes + fetch->rows.n +
               fetch->result.count * (sizeof *fetch->deliveries + sizeof *fetch->msg);
    for (size_t i = 0; i < fetch->shared_count; i++)
        n += fetch->shared[i]->message.n;
    return n;
}

static void fetch_end(struct stores_fetch *fetch, enum outcome outcome)
{
    stores_admission_end(fetch->op.client, &fetch->ticket, fetch_bytes(fetch));
    fetch->result.outcome = outcome;
    fetch->cb(fetch->arg, &fetch->result);
    if (fetch->slot == NULL)
        fetch_free(fetch);
}

/* Begins again with enough memory for the first message (invariant 2). */
static void fetch_restart(struct stores_fetch *fetch, size_t bytes)
{
    replies_free(fetch);
    stores_admission_end(fetch->op.client, &fetch->ticket, /*output_bytes=*/0);
    fetch->ticket.is_modest = false;
    stores_admission_request(fetch->op.client, &fetch->ticket, bytes);
}

/* Builds the deliveries from the rows and the shared messages, and passes them to the callback. */
static void fetch_deliver(struct stores_fetch *fetch)
{
    struct inbox_fetch cursor;
    struct inbox_fetched row;
    struct stores_delivery *deliveries = NULL;
    struct codec_msg *msg = NULL;
    uint32_t *sub_ids = NULL;
    size_t count = 0, cap = 0, msg_cap = 0, sub_id_count = 0, sub_id_cap = 0;
    size_t shared_index = 0, payload_index = 0;
    bool ok = inbox_fetch_begin(buf_str(&fetch->rows), &cursor);
    while (ok && inbox_fetch_next(&cursor, &row)) {
        struct str bytes = row.message;
        if (row.shared.n > 0 && shared_index == fetch->shared_count)
            break;
        if (row.payload.origin != 0 && payload_index == fetch->payload_count)
            break;
        const struct codec_msg *payload =
            row.payload.origin != 0 ? fetch->payload[payload_index++].msg : NULL;
        if (row.shared.n > 0)
            bytes = buf_str(&fetch->shared[shared_index++]->message);
        fetch->seq = (row.lease.number ? row.lease.number : row.head.seq) + 1;
        deliveries = mem_grow(deliveries, &cap, count + 1, sizeof *deliveries);
        msg = mem_grow(msg, &msg_cap, count + 1, sizeof *msg);
        if (payload == NULL && codec_msg_decode(bytes, &msg[count]) != 0)
            continue; /* acknowledged or expired between the two steps */
        deliveries[count++] =
            (struct stores_delivery){.seq = fetch->seq - 1,
                                     .msg = payload,
                                     .lease = stores_group_lease(&row.lease, bytes, row.hlc),
                                     .offset = row.head.offset,
                                     .qos = row.head.qos,
                                     .options = row.head.options,
                                     .sub_id_count = row.head.sub_id_count};
        sub_ids = mem_grow(sub_ids, &sub_id_cap, sub_id_count + row.head.sub_id_count + 1,
                           sizeof *sub_ids);
        memcpy(sub_ids + sub_id_count, row.head.sub_id, row.head.sub_id_count * sizeof *sub_ids);
        sub_id_count += row.head.sub_id_count;
    }
    if (count == 0 &&
        shared_index + payload_index > 0) { /* an empty result would mean the end of the queue */
        mem_free(deliveries);
        mem_free(msg);
        fetch_restart(fetch, STORES_LARGE_MESSAGE_BYTES);
        return;
    }
    const uint32_t *next_sub_id = sub_ids;
    for (size_t i = 0; i < count; i++) {
        if (deliveries[i].msg == NULL)
            deliveries[i].msg = &msg[i];
        deliveries[i].sub_id = next_sub_id;
        next_sub_id += deliveries[i].sub_id_count;
    }
    fetch->result = (struct stores_fetched){.delivery = deliveries, .count = count};
    fetch->deliveries = deliveries;
    fetch->msg = msg;
    fetch->sub_ids = sub_ids;
    fetch_end(fetch, ok && !cursor.is_bad ? OUTCOME_OK : OUTCOME_E_INVALID);
}

static void on_resumed(struct stores_op *op)
{
    fetch_deliver(container_of(op, struct stores_fetch, op));
}

/* Payloads from the cache need no memory, so nothing limits how many of them the fetches of one turn
 * have. But when a fleet returns, each connection encodes them anew. */
static void deliver_soon(struct stores_fetch *fetch)
{
    if (fetch->payload_count == 0 || !stores_op_postpone(&fetch->op, on_resumed))
        fetch_deliver(fetch);
}

/* Counts a finished query for a shared message. The last one ends the fetch. */
static void pending_done(struct stores_fetch *fetch)
{
    if (--fetch->pending_count > 0)
        return;
    if (fetch->result.outcome != OUTCOME_OK)
        fetch_end(fetch, fetch->result.outcome);
    else if (fetch->refused_bytes > 0)
        fetch_restart(fetch, fetch->refused_bytes);
    else
        deliver_soon(fetch);
}

/* The reply has the payloads in their order. Those before its last one that it lacks are gone. */
static enum outcome payloads_take(struct stores_fetch *fetch, struct inbox_fetch *reply)
{
    struct inbox_payload_id id;
    struct str message;
    size_t at = 0;
    while (inbox_fetch_next_payload(reply, &id, &message)) {
        while (at < fetch->payload_count && (fetch->payload[at].msg != NULL ||
                                             memcmp(&fetch->payload[at].id, &id, sizeof id) != 0))
            at++;
        if (at == fetch->payload_count)
            return OUTCOME_E_INVALID;
        fetch->payload[at++].msg =
            stores_payload_cache_add(fetch->op.client, fetch->ref.tenant, id, message);
    }

    if (at > 0)
        payloads_truncate(fetch, at);
    return reply->is_bad ? OUTCOME_E_INVALID : OUTCOME_OK;
}

/* Callback of a query of the second step. */
static void on_shared_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct shared_message *shared = container_of(op, struct shared_message, op);
    struct stores_fetch *fetch = shared->fetch;
    struct str message;
    struct inbox_fetch cursor;
    if (outcome == OUTCOME_OK && !inbox_fetch_begin(kv->bytes, &cursor))
        outcome = OUTCOME_E_INVALID;

    bool is_for_payloads = fetch->payload_count > 0;
    if (outcome != OUTCOME_OK)
        fetch->result.outcome = outcome;
    else if (is_for_payloads)
        fetch->result.outcome = payloads_take(fetch, &cursor);
    else if (kv->refused_bytes > 0)
        fetch->refused_bytes = kv->refused_bytes;
    else if (inbox_reply_shared(kv->bytes, &message))
        buf_put_str(&shared->message, message);

    if (is_for_payloads)
        stores_op_free(op);
    pending_done(fetch);
}

static struct shared_message *query_new(struct stores_fetch *fetch)
{
    struct shared_message *shared =
        stores_op_new(fetch->op.client, STORES_TABLE_INBOX, sizeof *shared, on_shared_reply);
    shared->fetch = fetch;
    shared->op.is_query = true;
    inbox_key(&shared->op.key, fetch->ref.tenant, fetch->ref.client);
    return shared;
}

/* Prepares the query for a shared message. False: the fetch ends before its row. */
static bool shared_add(struct stores_fetch *fetch, struct str id)
{
    if (fetch->shared_count == SHARED_COUNT_MAX || fetch->payload_count > 0)
        return false;

    struct shared_message *shared = query_new(fetch);
    inbox_query_shared(&shared->op.bytes, fetch->ref.tenant, fetch->ref.client, id);
    fetch->shared = mem_grow(fetch->shared, &fetch->shared_cap, fetch->shared_count + 1,
                             sizeof(struct shared_message *));
    fetch->shared[fetch->shared_count++] = shared;
    return true;
}

/* The same for a payload, which may be in the cache. */
static bool payload_add(struct stores_fetch *fetch, const struct inbox_fetched *row)
{
    if (fetch->shared_count > 0)
        return false;

    struct codec_msg *msg = stores_payload_cache_find(fetch->op.client, row->payload);
    if (msg == NULL) {
        if (fetch->payload_bytes + row->payload_size > fetch->ticket.bytes)
            return false;
        fetch->payload_bytes += row->payload_size;
    }
    fetch->payload = mem_grow(fetch->payload, &fetch->payload_cap, fetch->payload_count + 1,
                              sizeof *fetch->payload);
    fetch->payload[fetch->payload_count++] = (struct payload){row->payload, msg};
    return true;
}

/* Chooses the rows whose shared messages or payloads fit into this fetch. */
static void references_add(struct stores_fetch *fetch, struct inbox_fetch *rows)
{
    struct inbox_fetched row;
    for (bool is_first = true; inbox_fetch_next(rows, &row); is_first = false) {
        if (row.shared.n > 0 && !shared_add(fetch, row.shared))
            return;
        if (row.payload.origin != 0 && !payload_add(fetch, &row)) {
            fetch->refused_bytes = is_first ? row.payload_size : 0;
            return;
        }
    }
}

static void payloads_request(struct stores_fetch *fetch)
{
    struct buf ids = {0};
    for (size_t i = 0; i < fetch->payload_count; i++)
        if (fetch->payload[i].msg == NULL)
            inbox_payload_id_put(&ids, fetch->payload[i].id);
    if (ids.n == 0)
        return;

    struct stores_op *op = &query_new(fetch)->op;
    inbox_query_payloads(&op->bytes, fetch->ref.tenant, fetch->ref.client, buf_str(&ids));
    buf_deinit(&ids);
    op->size.bytes = (uint32_t)fetch->payload_bytes;
    fetch->pending_count++;
    stores_op_send(op);
}

/* Callback with the queued rows of the session. Requests the shared messages that they refer to. */
static void on_rows_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct stores_fetch *fetch = container_of(op, struct stores_fetch, op);
    struct inbox_fetch cursor;
    if (outcome == OUTCOME_OK && !inbox_fetch_begin(kv->bytes, &cursor))
        outcome = OUTCOME_E_INVALID;
    if (outcome != OUTCOME_OK) {
        fetch_end(fetch, outcome);
        return;
    }
    if (cursor.outcome != INBOX_OK) {
        fetch_end(fetch, stores_inbox_outcome(cursor.outcome));
        return;
    }
    if (kv->refused_bytes > 0) {
        fetch_restart(fetch, kv->refused_bytes);
        return;
    }
    buf_put_str(&fetch->rows, kv->bytes);
    must(inbox_fetch_begin(buf_str(&fetch->rows), &cursor)); /* the same bytes as above */
    references_add(fetch, &cursor);
    fetch->pending_count = fetch->shared_count + 1; /* one more for this function */
    payloads_request(fetch);
    for (size_t i = 0; i < fetch->shared_count; i++) {
        /* The inbox names several shared messages only if they fit together. */
        fetch->shared[i]->op.size = (struct kv_query_size){
            (uint32_t)(fetch->ticket.bytes / fetch->shared_count), fetch->shared_count == 1};
        stores_op_send(&fetch->shared[i]->op);
    }
    pending_done(fetch);
}

static void on_granted(struct stores_ticket *t)
{
    struct stores_fetch *fetch = container_of(t, struct stores_fetch, ticket);
    struct stores_op *op = &fetch->op;
    if (t->bytes == 0) {
        fetch_end(fetch, OUTCOME_E_STOPPED);
        return;
    }
    op->size = (struct kv_query_size){(uint32_t)t->bytes, .is_strict = true};
    op->deadline = op->bytes.n = fetch->refused_bytes = 0;
    inbox_query_fetch(&op->bytes, &fetch->ref, fetch->is_qos0, fetch->seq, fetch->count_max,
                      op->size.bytes);
    stores_op_send(op);
}

static void on_timer(void *arg, usec_t now)
{
    struct stores_fetch *fetch = arg;
    (void)now;
    if (fetch->slot != NULL)
        stores_fetched_free(fetch->slot);
    else if (stores_ticket_is_waiting(&fetch->ticket))
        fetch_end(fetch, OUTCOME_E_STOPPED);
}

static struct stores_fetch *fetch_new(struct stores_client *c, const struct stores_session *s,
                                      uint64_t seq, uint32_t count_max, stores_fetched_cb *cb,
                                      void *arg)
{
    struct stores_fetch init = {.ref = {s->tenant, s->client, s->incarnation, s->attach_seq}};
    struct stores_fetch *fetch = stores_op_init(
        c, STORES_TABLE_INBOX, STR_PACK(&init, &init.ref.tenant, &init.ref.client), on_rows_reply);
    fetch->cb = cb;
    fetch->arg = arg;
    fetch->seq = seq;
    fetch->count_max = count_max;
    fetch->op.is_query = true;
    inbox_key(&fetch->op.key, s->tenant, s->client);
    net_timer_init(&fetch->timer, on_timer, fetch);
    fetch->ticket.granted = on_granted;
    return fetch;
}

/* NOLINTNEXTLINE(readability-function-size): the callback and its argument are two of the parameters */
struct stores_fetch *stores_fetch(struct stores_client *c, const struct stores_session *s,
                                  bool is_qos0, uint64_t seq, uint32_t count_max,
                                  stores_fetched_cb *cb, void *arg)
{
    struct stores_fetch *fetch = fetch_new(c, s, seq, count_max, cb, arg);
    fetch->is_qos0 = is_qos0;
    stores_admission_request(c, &fetch->ticket, STORES_LARGE_MESSAGE_BYTES);
    return fetch;
}

struct stores_fetch *stores_fetch_few(struct stores_client *c, const struct stores_session *s,
                                      uint64_t seq, uint32_t count_max, stores_fetched_cb *cb,
                                      void *arg)
{
    struct stores_fetch *fetch = fetch_new(c, s, seq, count_max, cb, arg);
    fetch->ticket.is_modest = fetch->ticket.is_few = true;
    stores_admission_request(c, &fetch->ticket, STORES_LARGE_MESSAGE_BYTES);
    return fetch;
}

void stores_fetch_abandon(struct stores_fetch *fetch)
{
    if (fetch != NULL)
        net_timer_set(fetch->op.client->net, &fetch->timer, net_loop_now(fetch->op.client->net));
}

/* ---- reading ahead ---- */

bool stores_may_read_ahead(const struct stores_client *c)
{
    return c->kept_bytes < KEPT_BYTES_MAX && stores_admission_has_spare(c);
}

void stores_fetched_keep(const struct stores_fetched *f, const struct stores_fetched **slot)
{
    struct stores_fetch *fetch = container_of((uintptr_t)f, struct stores_fetch, result);
    struct stores_client *c = fetch->op.client;
    if (!stores_may_read_ahead(c))
        return;
    fetch->payer = stores_admission_payer(c, fetch->ref.tenant);
    *slot = f;
    fetch->slot = slot;
    c->kept_bytes += fetch_bytes(fetch);
    budget_force_charge(fetch->payer, fetch_bytes(fetch));
    net_timer_set(c->net, &fetch->timer, net_loop_now(c->net) + KEEP_USEC);
}

void stores_fetched_free(const struct stores_fetched **slot)
{
    if (*slot == NULL)
        return;
    struct stores_fetch *fetch = container_of((uintptr_t)*slot, struct stores_fetch, result);
    struct stores_client *c = fetch->op.client;
    *slot = NULL;
    c->kept_bytes -= fetch_bytes(fetch);
    budget_return(fetch->payer, fetch_bytes(fetch));
    fetch_free(fetch);
}
