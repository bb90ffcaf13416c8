/* Remembers the queues that have refused a message, or that their leaders report as nearly full.
 *
 * Only the answer of the queue refuses a publish, so room that an operator makes counts at once.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/messages/room_priv.h"

#include "cluster/cluster.h"
#include "codec/cursor.h"
#include "inbox/named.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

#define ROW_KEY "queues.full"
#define ROW_BYTES_MAX 4096u
#define REMEMBER_USEC (300 * USEC_SEC) /* longer than devices wait before they repeat a message */

/* Returns the slot that has this queue, or else the one that it would take. */
static _Atomic uint64_t *slot_of(const struct stores_client *c, uint64_t id)
{
    struct stores_room *room = &c->stores->room;
    _Atomic uint64_t *set = room->id[hash_u64(id) % countof(room->id)];
    _Atomic uint64_t *spare = &set[net_loop_now(c->net) % STORES_ROOM_SET_SIZE];
    for (size_t i = 0; i < STORES_ROOM_SET_SIZE; i++) {
        if (set[i] == id)
            return &set[i];
        if (set[i] == 0)
            spare = &set[i];
    }
    return spare;
}

uint64_t stores_room_id(struct str client, uint64_t incarnation)
{
    return incarnation != 0 ? incarnation : hash_str(client, 0);
}

bool stores_room_is_short(const struct stores_client *c)
{
    return atomic_load_explicit(&c->stores->room.short_until, memory_order_relaxed) >
           net_loop_now(c->net);
}

bool stores_room_is_short_in(const struct stores_client *c, uint64_t id)
{
    return *slot_of(c, id) == id;
}

void stores_room_note_short(struct stores_client *c, uint64_t id)
{
    *slot_of(c, id) = id;
    c->stores->room.short_until = net_loop_now(c->net) + REMEMBER_USEC;
}

static void note_all(struct stores_client *c, struct str ids)
{
    for (struct codec_cursor in = codec_cursor_of(ids); codec_cursor_left(&in) >= 8;)
        stores_room_note_short(c, codec_cursor_u64(&in));
}

void stores_room_share(struct stores_client *c, struct str ids)
{
    const struct stores_conf *conf = &c->stores->conf;
    note_all(c, ids);
    if (conf->cluster_view == NULL)
        return;
    struct cluster_view *view = conf->cluster_view[0];
    const struct cluster_row *row =
        cluster_row_find(view, CLUSTER_SPACE_NODE, STR(ROW_KEY), &conf->node);
    ids.n = usec_min(ids.n, ROW_BYTES_MAX);
    if (!str_eq(row != NULL ? row->value : STR(""), ids))
        must(cluster_row_put(view, CLUSTER_SPACE_NODE, STR(ROW_KEY), ids));
    for (size_t at = 0; (row = cluster_row_next(view, CLUSTER_SPACE_NODE, STR(ROW_KEY), &at));)
        note_all(c, row->value);
}

/* ---- asking ---- */

struct question {
    struct stores_op op;
    uint64_t id;
    stores_room_cb *done;
    void *arg;
};

static void on_answer(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct question *q = container_of(op, struct question, op);
    struct codec_cursor reply = codec_cursor_of(outcome == OUTCOME_OK ? kv->bytes : STR(""));
    int fill = codec_cursor_left(&reply) > 0 ? codec_cursor_u8(&reply) : INBOX_FILL_HIGH;
    struct stores_room_answer answer = {.free_bytes = UINT64_MAX};
    if (codec_cursor_left(&reply) > 0)
        answer.free_bytes = codec_cursor_varint(&reply);
    else
        answer.is_refused = fill == INBOX_FILL_FULL;

    if (fill == INBOX_FILL_LOW)
        (void)atomic_compare_exchange_strong(slot_of(op->client, q->id), &q->id, 0);
    else if (fill == INBOX_FILL_FULL)
        stores_room_note_short(op->client, q->id);
    q->done(q->arg, answer);
    stores_op_free(op);
}

void stores_room_ask(struct stores_client *c, const struct stores_session *queue, size_t size,
                     struct stores_queue_limits of_tenant, stores_room_cb *done, void *arg)
{
    struct question *q = stores_op_new(c, STORES_TABLE_INBOX, sizeof *q, on_answer);
    q->id = stores_room_id(queue->client, queue->incarnation);
    q->done = done;
    q->arg = arg;
    q->op.is_query = true;
    q->op.deadline = usec_add(net_loop_now(c->net), CONTACT_ELECTION_USEC);
    inbox_key(&q->op.key, queue->tenant, queue->client);
    const struct inbox_limits limits =
        stores_footprint_limits(c, queue->tenant, &of_tenant, queue->client.n);
    inbox_query_room(&q->op.bytes,
                     &(struct inbox_ref){queue->tenant, queue->client, queue->incarnation, 0}, size,
                     &limits);
    stores_op_send(&q->op);
}
