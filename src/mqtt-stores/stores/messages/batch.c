/* Sends the commands of an insert, and adds up their results.
 *
 * The receivers in one range share a command, so that the payload is sent once. If the range is
 * split while the command is waiting, the command comes back and is divided. It keeps its place
 * among the other commands (kv_proposal.last).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "cluster/parcel.h"
#include "codec/msg.h"
#include "stores/messages/insert_priv.h"
#include "stores/core/op_priv.h"
#include "stores/room.h"
#include "stores/messages/room_priv.h"
#include "stores/core/stores_priv.h"

#define COMMAND_BYTES_USUAL 128 /* without topic and payload; growing in steps would copy them */

struct batch { /* receivers in one range */
    struct stores_op op;
    struct stores_insert *insert;
    struct stores_step step;
};

/* Some sessions may have the message although the range of others has failed. */
static enum outcome overall_outcome(const struct stores_inserted *r)
{
    bool is_stored = r->stored + r->pushed + r->displaced + r->duplicate > 0;
    return is_stored && r->outcome != OUTCOME_OK ? OUTCOME_E_UNKNOWN : r->outcome;
}

void stores_insert_release(struct stores_insert *insert, enum outcome outcome)
{
    if (insert->result.outcome == OUTCOME_OK || outcome == OUTCOME_E_UNKNOWN)
        insert->result.outcome = outcome;
    if (--insert->pending_count > 0)
        return;

    list_del(&insert->link);
    insert->result.outcome = overall_outcome(&insert->result);
    if (insert->cb)
        insert->cb(insert->arg, &insert->result);
    if (unlikely(insert->parcel != NULL))
        cluster_parcel_free(insert->parcel);
    buf_deinit(&insert->full_queue);
    mem_free(insert);
}

static void batch_end(struct batch *batch, enum outcome outcome)
{
    struct stores_insert *insert = batch->insert;

    /* A change of leader may cost a step of QoS 0. The other receivers still get the message. */
    bool is_single_loss =
        insert->is_expendable && net_loop_now(insert->client->net) < batch->op.deadline;
    if (outcome != OUTCOME_OK && !is_single_loss) {
        stores_broadcast_abandon(insert);
        stores_broadcasts_cancel(insert->client, insert->cancel_group);
    }

    stores_broadcast_count_step(insert, batch->step, -1);
    stores_op_free(&batch->op);
    stores_insert_release(insert, outcome);
}

static struct str receivers_of(const struct batch *batch)
{
    struct str command = stores_op_bytes(&batch->op);
    return str_view(command.p + batch->step.head_len, command.n - batch->step.head_len);
}

/* Keeps client and user of a receiver whose queue is full, for the result of the insert. */
static void record_full_queue(struct stores_insert *insert, struct str client, struct str user)
{
    struct buf *text = &insert->full_queue;
    text->n = 0;
    buf_put_str(text, client);
    buf_put_str(text, user);

    size_t skip = inbox_is_group(client) ? strlen(INBOX_GROUP_PREFIX) : 0;
    insert->result.full_client = str_view(text->p + skip, client.n - skip);
    insert->result.full_user = str_view(text->p + client.n, user.n);
}

/* Counts the result of one receiver. Returns false if it is not a final one. */
static bool add_result(struct stores_inserted *r, uint8_t result)
{
    switch ((enum inbox_outcome)result) {
    case INBOX_OK:
    case INBOX_E_CROWDED:
        r->stored++;
        return true;
    case INBOX_E_PUSHED:
        r->pushed++;
        return true;
    case INBOX_E_DROPPED:
        r->dropped++;
        return true;
    case INBOX_E_DISPLACED:
        r->displaced++;
        return true;
    case INBOX_E_DUPLICATE:
        r->duplicate++;
        return true;
    case INBOX_E_DEFERRED:
        r->deferred++;
        r->refused++;
        return true;
    case INBOX_E_REFUSED:
        r->refused++;
        return true;
    case INBOX_E_NONE:
    case INBOX_E_CONFLICT:
    case INBOX_E_INVALID:
        r->gone++;
        return true;
    case INBOX_E_AWAY:
    case INBOX_E_NEEDS_BYTES:
    case INBOX_E_BOUND:
    case INBOX_E_LATER:
    case INBOX_E_MOVED:
    case INBOX_E_EXISTS:
    case INBOX_E_NO_SUB:
    case INBOX_E_FULL:
        break;
    }
    return false;
}

static enum outcome add_results(const struct batch *batch, const struct inbox_reply *reply)
{
    struct stores_insert *insert = batch->insert;
    struct str rest = receivers_of(batch), bytes = STR("");
    struct inbox_receiver r = {.client = STR("")};
    size_t read_count = 0;
    for (size_t i = 0; i < reply->results.n; i++) {
        uint8_t result = (uint8_t)reply->results.p[i];
        bool needs_bytes = result == INBOX_E_NEEDS_BYTES && batch->step.is_bare;
        if (!needs_bytes && !add_result(&insert->result, result))
            return OUTCOME_E_UNAVAILABLE;
        if (result == INBOX_OK || result == INBOX_E_PUSHED)
            continue;

        for (; read_count <= i; read_count++)
            bytes = inbox_insert_receiver_next(&rest, &r);
        bool is_refused = result == INBOX_E_REFUSED || result == INBOX_E_DEFERRED;
        if (needs_bytes)
            stores_broadcast_repeat(insert, bytes);
        if (result == INBOX_E_DROPPED || result == INBOX_E_DISPLACED || is_refused)
            record_full_queue(insert, r.client, reply->user);
        if (is_refused || result == INBOX_E_CROWDED)
            stores_room_note_short(insert->client, stores_room_id(r.client, r.incarnation));
    }
    return OUTCOME_OK;
}

static void batch_send(struct batch *batch);

/* Callback of one command. OUTCOME_E_CROSS_RANGE: the range was split, so the command must be divided. */
static void on_insert_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct batch *batch = container_of(op, struct batch, op);
    struct inbox_reply reply;
    if (kv->outcome == OUTCOME_E_CROSS_RANGE) {
        stores_broadcast_count_step(batch->insert, batch->step, -1);
        batch_send(batch);
        return;
    }

    if (outcome == OUTCOME_OK &&
        (!inbox_reply_decode(kv->bytes, &reply) || reply.outcome != INBOX_OK ||
         reply.results.n != batch->step.receiver_count))
        outcome = OUTCOME_E_INVALID;
    if (outcome == OUTCOME_OK)
        outcome = add_results(batch, &reply);
    batch_end(batch, outcome);
}

static struct batch *batch_new(struct stores_insert *insert, struct stores_step step)
{
    struct batch *batch =
        stores_op_new(insert->client, STORES_TABLE_INBOX, sizeof *batch, on_insert_reply);
    batch->insert = insert;
    batch->step = step;
    batch->op.cancel_group = insert->cancel_group;
    batch->op.is_will = insert->is_will;
    batch->op.patience = insert->patience;
    batch->op.is_expendable = insert->is_expendable;
    insert->pending_count++;
    return batch;
}

/* Divides a batch at the key where a range begins. Keeps the receivers before `border`, and returns
 * a new batch with the others. */
static struct batch *batch_split(struct batch *batch, struct str border)
{
    if (batch->op.large_command != NULL) { /* it has come back, and must change */
        buf_put_str(&batch->op.bytes, stores_op_bytes(&batch->op));
        batch->op.large_command = shared_buf_unref(batch->op.large_command);
    }

    /* The border lies between two buckets of this tenant. */
    must(border.n > batch->insert->tenant.n + 1);
    uint8_t border_bucket = (uint8_t)border.p[batch->insert->tenant.n + 1];
    struct batch *right = batch_new(batch->insert, batch->step);
    right->op.deadline = batch->op.deadline;
    right->op.grace = batch->op.grace;
    buf_put(&right->op.bytes, batch->op.bytes.p, batch->step.head_len);

    struct str rest = receivers_of(batch);
    struct buf *left = &batch->op.bytes;
    for (left->n = batch->step.head_len; rest.n > 0;) {
        struct inbox_receiver r;
        struct str bytes = inbox_insert_receiver_next(&rest, &r);
        if (inbox_bucket(r.client) >= border_bucket) {
            buf_put_str(&right->op.bytes, bytes);
            batch->step.receiver_count--;
        } else {
            memmove(left->p + left->n, bytes.p, bytes.n);
            left->n += bytes.n;
            right->step.receiver_count--;
        }
    }
    must(batch->step.receiver_count > 0 && right->step.receiver_count > 0);
    return right;
}

/* Sets the first and the last key of the receivers, which select the range. */
static void batch_set_keys(struct batch *batch)
{
    struct str tenant = batch->insert->tenant;
    uint8_t first = INBOX_BUCKETS - 1, last = 0;
    for (struct str rest = receivers_of(batch); rest.n > 0;) {
        struct inbox_receiver r;
        (void)inbox_insert_receiver_next(&rest, &r);
        uint8_t bucket = inbox_bucket(r.client);
        first = bucket < first ? bucket : first;
        last = bucket > last ? bucket : last;
    }
    batch->op.key.n = batch->op.last_key.n = 0;
    inbox_key_bucket(&batch->op.key, tenant, first);
    if (last > first)
        inbox_key_bucket(&batch->op.last_key, tenant, last);
}

/* Sends the batch as one command. If its receivers are in several ranges, splits it first. */
static void batch_send(struct batch *batch)
{
    const struct kv_client *kv = batch->op.client->kv[STORES_TABLE_INBOX];
    batch_set_keys(batch);
    struct str border =
        kv && batch->op.last_key.n > 0
            ? kv_client_find_boundary(kv, buf_str(&batch->op.key), buf_str(&batch->op.last_key))
            : STR("");
    if (border.n > 0) {
        struct batch *rest = batch_split(batch, border);
        batch_send(batch);
        batch_send(rest);
        return;
    }

    if (batch->op.bytes.n >= SHARED_BUF_BYTES_MIN)
        batch->op.large_command = shared_buf_take(&batch->op.bytes);
    batch->step.command_len = stores_op_bytes(&batch->op).n;
    stores_broadcast_count_step(batch->insert, batch->step, 1);
    stores_op_send(&batch->op);
}

void stores_insert_send(struct stores_insert *insert, struct buf command, struct stores_step step)
{
    struct batch *batch = batch_new(insert, step);
    batch->op.bytes = command;
    batch_send(batch);
}

size_t stores_insert_put_head(struct buf *out, const struct inbox_message *m,
                              const struct codec_msg *msg)
{
    if (msg != NULL)
        (void)buf_reserve(out, COMMAND_BYTES_USUAL + msg->topic.n + msg->payload.n);
    inbox_command_insert(out);
    struct inbox_message_offsets offsets = inbox_command_insert_message(out, m);

    size_t start = out->n;
    if (msg != NULL)
        codec_msg_encode(out, msg);
    size_t size = out->n - start;
    inbox_command_insert_message_end(out, offsets);
    return size;
}

void stores_insert_put_receiver(struct buf *out, const struct stores_receiver *r)
{
    inbox_command_insert_receiver(out,
                                  &(struct inbox_receiver){r->client, r->incarnation, r->qos,
                                                           r->options, r->sub_id_count, r->sub_id});
}
