/* Reads queued messages of a session from its rows.
 *
 * The first step reads the rows of the session. Some rows refer to a message that is stored once for
 * many sessions. The second step reads all these shared messages at the same time.
 *
 * 1. A message is left out only if its session no longer needs it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "codec/msg.h"
#include "stores/group_priv.h"
#include "stores/op_priv.h"
#include "stores/stores_priv.h"

/* bytes of rows per fetch, which limits the memory for a slow client */
#define FETCH_BYTES_MAX (1u << 20)

struct shared_message {
    struct stores_op op;
    struct fetch *fetch;
    struct str id; /* view into rows */
    struct buf message;
};

struct fetch {
    struct stores_op op;
    stores_fetched_cb *cb;
    void *arg;
    struct str tenant, client; /* views into names */
    struct buf names;
    struct buf rows; /* the reply of the first step */
    struct shared_message **shared;
    size_t shared_count, shared_cap;
    size_t pending_count; /* queries for shared messages in progress */
    enum outcome outcome;
};

static void fetch_end(struct fetch *fetch, const struct stores_fetched *f)
{
    fetch->cb(fetch->arg, f);
    for (size_t i = 0; i < fetch->shared_count; i++) {
        buf_deinit(&fetch->shared[i]->message);
        stores_op_free(&fetch->shared[i]->op);
    }
    mem_free(fetch->shared);
    buf_deinit(&fetch->names);
    buf_deinit(&fetch->rows);
    stores_op_free(&fetch->op);
}

static void fetch_fail(struct fetch *fetch, enum outcome outcome)
{
    struct stores_fetched f = {.outcome = outcome};
    fetch_end(fetch, &f);
}

static struct shared_message *shared_find(struct fetch *fetch, struct str id)
{
    for (size_t i = 0; i < fetch->shared_count; i++)
        if (str_eq(fetch->shared[i]->id, id))
            return fetch->shared[i];
    return NULL;
}

/* Builds the deliveries from the rows and the shared messages, and passes them to the callback. */
static void fetch_deliver(struct fetch *fetch)
{
    struct inbox_fetch cursor;
    struct inbox_fetched row;
    struct stores_delivery *deliveries = NULL;
    struct codec_msg *msg = NULL;
    uint32_t *sub_ids = NULL;
    size_t count = 0, cap = 0, msg_cap = 0, sub_id_count = 0, sub_id_cap = 0;
    bool ok = inbox_fetch_begin(buf_str(&fetch->rows), &cursor);
    while (ok && inbox_fetch_next(&cursor, &row)) {
        struct str bytes = row.message;
        struct shared_message *shared = row.shared.n > 0 ? shared_find(fetch, row.shared) : NULL;
        if (shared != NULL)
            bytes = buf_str(&shared->message);
        deliveries = mem_grow(deliveries, &cap, count + 1, sizeof *deliveries);
        msg = mem_grow(msg, &msg_cap, count + 1, sizeof *msg);
        if (codec_msg_decode(bytes, &msg[count]) != 0)
            continue; /* acknowledged between the two steps, so that its shared message was deleted */
        deliveries[count++] =
            (struct stores_delivery){.seq = row.lease.number ? row.lease.number : row.head.seq,
                                     .lease = stores_group_lease(&row.lease, bytes),
                                     .offset = row.head.offset,
                                     .qos = row.head.qos,
                                     .options = row.head.options,
                                     .sub_id_count = row.head.sub_id_count};
        sub_ids = mem_grow(sub_ids, &sub_id_cap, sub_id_count + row.head.sub_id_count + 1,
                           sizeof *sub_ids);
        memcpy(sub_ids + sub_id_count, row.head.sub_id, row.head.sub_id_count * sizeof *sub_ids);
        sub_id_count += row.head.sub_id_count;
    }
    const uint32_t *next_sub_id = sub_ids;
    for (size_t i = 0; i < count; i++) {
        deliveries[i].msg = &msg[i];
        deliveries[i].sub_id = next_sub_id;
        next_sub_id += deliveries[i].sub_id_count;
    }
    struct stores_fetched f = {.outcome = ok && !cursor.is_bad ? OUTCOME_OK : OUTCOME_E_INVALID,
                               .delivery = deliveries,
                               .count = count};
    fetch_end(fetch, &f);
    mem_free(deliveries);
    mem_free(msg);
    mem_free(sub_ids);
}

/* Counts a finished query for a shared message. The last one ends the fetch. */
static void pending_done(struct fetch *fetch)
{
    if (--fetch->pending_count > 0)
        return;
    if (fetch->outcome == OUTCOME_OK)
        fetch_deliver(fetch);
    else
        fetch_fail(fetch, fetch->outcome);
}

/* Callback of a query for a shared message. */
static void on_shared_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct shared_message *shared = container_of(op, struct shared_message, op);
    struct fetch *fetch = shared->fetch;
    struct str message;
    struct inbox_fetch cursor;
    if (outcome == OUTCOME_OK && !inbox_fetch_begin(kv->bytes, &cursor))
        outcome = OUTCOME_E_INVALID;
    if (outcome == OUTCOME_OK && cursor.outcome == INBOX_E_MOVED) {
        stores_op_send_again(op);
        return;
    }
    if (outcome != OUTCOME_OK)
        fetch->outcome = outcome;
    else if (inbox_reply_shared(kv->bytes, &message))
        buf_put_str(&shared->message, message);
    pending_done(fetch);
}

/* Prepares the query for a shared message: one that is stored once for many sessions. */
static void shared_add(struct fetch *fetch, struct str id)
{
    struct shared_message *shared =
        stores_op_new(fetch->op.client, STORES_TABLE_INBOX, sizeof *shared, on_shared_reply);
    shared->fetch = fetch;
    shared->id = id;
    shared->op.is_query = true;
    inbox_key(&shared->op.key, fetch->tenant, fetch->client);
    inbox_query_shared(&shared->op.bytes, fetch->tenant, fetch->client, id);
    fetch->shared = mem_grow(fetch->shared, &fetch->shared_cap, fetch->shared_count + 1,
                             sizeof(struct shared_message *));
    fetch->shared[fetch->shared_count++] = shared;
}

/* Callback with the queued rows of the session. Requests the shared messages that they refer to. */
static void on_rows_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct fetch *fetch = container_of(op, struct fetch, op);
    struct inbox_fetch cursor;
    struct inbox_fetched row;
    if (outcome == OUTCOME_OK && !inbox_fetch_begin(kv->bytes, &cursor))
        outcome = OUTCOME_E_INVALID;
    if (outcome != OUTCOME_OK) {
        fetch_fail(fetch, outcome);
        return;
    }
    if (cursor.outcome == INBOX_E_MOVED) {
        stores_op_send_again(op);
        return;
    }
    if (cursor.outcome != INBOX_OK) {
        fetch_fail(fetch, stores_inbox_outcome(cursor.outcome));
        return;
    }
    buf_put_str(&fetch->rows, kv->bytes);
    if (!inbox_fetch_begin(buf_str(&fetch->rows), &cursor)) {
        fetch_fail(fetch, OUTCOME_E_INVALID);
        return;
    }
    while (inbox_fetch_next(&cursor, &row))
        if (row.shared.n > 0 && shared_find(fetch, row.shared) == NULL)
            shared_add(fetch, row.shared);
    fetch->pending_count = fetch->shared_count + 1; /* one more for this function */
    for (size_t i = 0; i < fetch->shared_count; i++)
        stores_op_send(&fetch->shared[i]->op);
    pending_done(fetch);
}

/* NOLINTNEXTLINE(readability-function-size): the callback and its argument are two of the parameters */
void stores_fetch(struct stores_client *c, const struct stores_session *s, bool is_qos0,
                  uint64_t seq, uint32_t count_max, stores_fetched_cb *cb, void *arg)
{
    struct fetch *fetch = stores_op_new(c, STORES_TABLE_INBOX, sizeof *fetch, on_rows_reply);
    struct inbox_ref ref = {s->tenant, s->client, s->incarnation, s->attach_seq};
    fetch->cb = cb;
    fetch->arg = arg;
    fetch->op.is_query = true;
    buf_put_str(&fetch->names, s->tenant);
    buf_put_str(&fetch->names, s->client);
    fetch->tenant = str_view(fetch->names.p, s->tenant.n);
    fetch->client = str_view(fetch->names.p + s->tenant.n, s->client.n);
    inbox_key(&fetch->op.key, s->tenant, s->client);
    inbox_query_fetch(&fetch->op.bytes, &ref, is_qos0, seq, count_max, FETCH_BYTES_MAX);
    stores_op_send(&fetch->op);
}
