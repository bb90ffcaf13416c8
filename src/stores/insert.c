/* Stores one message in the inboxes of its persistent receivers.
 *
 * The receivers in one range share a command, so that the payload is sent once. If the range is
 * split while the command is waiting, the command comes back and is divided. It keeps its place
 * among the other commands (kv_proposal.last).
 *
 * 1. The insert ends when every receiver has answered, or a command has failed.
 * 2. Messages for one receiver stay in order, even if their other receivers differ and ranges change.
 * 3. A message of QoS 2, or for a named queue, is stored once, although a new leader may get its
 *    command again. If no inbox of its publisher has numbered it, this loop does.
 * 4. Any other message of QoS 0 is not repeated if a leader may have executed its command.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "inbox/named.h"
#include "stores/op_priv.h"
#include "stores/stores_priv.h"

#define COMMAND_BYTES_USUAL 128 /* without topic and payload; growing in steps would copy them */

struct insert { /* one message */
    stores_inserted_cb *cb;
    void *arg;
    struct stores_inserted result; /* sums over the receivers that have answered */
    struct buf full_user;          /* result.full_user points to it */
    unsigned batch_count;          /* batches in progress */
    struct str tenant;
    size_t message_n; /* length of the part of a command that does not depend on the receivers */
    struct list link; /* in stores_client.numbered_inserts, if it has a number */
    uint64_t number;
    struct inbox_receiver receiver[];
};

struct batch {           /* the receivers in one range */
    struct stores_op op; /* op.bytes begins with message_n bytes that all batches share */
    struct insert *insert;
    struct inbox_receiver *receiver; /* a part of insert.receiver */
    size_t count;
};

/* Some sessions may have the message although the range of others has failed. */
static enum outcome overall_outcome(const struct stores_inserted *r)
{
    bool is_stored = r->stored + r->pushed + r->displaced + r->duplicate > 0;
    return is_stored && r->outcome != OUTCOME_OK ? OUTCOME_E_UNKNOWN : r->outcome;
}

/* Frees a batch and merges its outcome into that of the insert. The last batch calls the
 * callback. */
static void batch_end(struct batch *batch, enum outcome outcome)
{
    struct insert *insert = batch->insert;
    if (insert->result.outcome == OUTCOME_OK || outcome == OUTCOME_E_UNKNOWN)
        insert->result.outcome = outcome;
    stores_op_free(&batch->op);
    if (--insert->batch_count > 0)
        return;
    list_del(&insert->link);
    insert->result.outcome = overall_outcome(&insert->result);
    if (insert->cb)
        insert->cb(insert->arg, &insert->result);
    buf_deinit(&insert->full_user);
    mem_free(insert);
}

/* Keeps client and user of a receiver whose queue is full, for the result of the insert. */
static void record_full_queue(struct insert *insert, struct str client, struct str user)
{
    insert->full_user.n = 0;
    buf_put_str(&insert->full_user, user);
    size_t skip = inbox_is_group(client) ? strlen(INBOX_GROUP_PREFIX) : 0;
    insert->result.full_client = str_view(client.p + skip, client.n - skip);
    insert->result.full_user = buf_str(&insert->full_user);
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
    case INBOX_E_AWAY:
        r->away++;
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
    case INBOX_E_NEEDS_BYTES:
    case INBOX_E_MOVED:
    case INBOX_E_EXISTS:
    case INBOX_E_NO_SUB:
    case INBOX_E_FULL:
        break;
    }
    return false;
}

static void batch_send(struct batch *batch);

/* Callback of one command. OUTCOME_E_CROSS_RANGE: the range was split, so the command must be divided. */
static void on_insert_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct batch *batch = container_of(op, struct batch, op);
    struct inbox_reply reply;
    if (kv->outcome == OUTCOME_E_CROSS_RANGE) {
        batch_send(batch);
        return;
    }
    if (outcome == OUTCOME_OK && (!inbox_reply_decode(kv->bytes, &reply) ||
                                  reply.outcome != INBOX_OK || reply.results.n != batch->count))
        outcome = OUTCOME_E_INVALID;
    for (size_t i = 0; outcome == OUTCOME_OK && i < batch->count; i++) {
        uint8_t result = (uint8_t)reply.results.p[i];
        if (!add_result(&batch->insert->result, result))
            outcome = OUTCOME_E_UNAVAILABLE;
        bool is_refused = result == INBOX_E_REFUSED || result == INBOX_E_DEFERRED;
        if (result == INBOX_E_DROPPED || result == INBOX_E_DISPLACED || is_refused)
            record_full_queue(batch->insert, batch->receiver[i].client, reply.user);
        if (is_refused || result == INBOX_E_CROWDED)
            stores_room_note_short(op->client, stores_room_id(batch->receiver[i].client,
                                                              batch->receiver[i].incarnation));
    }
    batch_end(batch, outcome);
}

static struct batch *batch_new(struct stores_client *c, struct insert *insert,
                               struct inbox_receiver *r, size_t count)
{
    struct batch *batch = stores_op_new(c, STORES_TABLE_INBOX, sizeof *batch, on_insert_reply);
    batch->insert = insert;
    batch->receiver = r;
    batch->count = count;
    insert->batch_count++;
    return batch;
}

/* Divides a batch at the key where a range begins. Keeps the receivers before `border`, and returns
 * a new batch with the others. */
static struct batch *batch_split(struct batch *batch, struct str border)
{
    /* The border lies between two buckets of this tenant. */
    must(border.n > batch->insert->tenant.n + 1);
    uint8_t border_bucket = (uint8_t)border.p[batch->insert->tenant.n + 1];
    size_t n = 0;
    for (size_t i = 0; i < batch->count; i++)
        if (inbox_bucket(batch->receiver[i].client) < border_bucket) {
            struct inbox_receiver r = batch->receiver[i];
            batch->receiver[i] = batch->receiver[n];
            batch->receiver[n++] = r;
        }
    must(n > 0 && n < batch->count);
    struct batch *rest =
        batch_new(batch->op.client, batch->insert, batch->receiver + n, batch->count - n);
    rest->op.cancel_group = batch->op.cancel_group;
    rest->op.deadline = batch->op.deadline;
    rest->op.is_expendable = batch->op.is_expendable;
    rest->op.grace = batch->op.grace;
    buf_put(&rest->op.bytes, batch->op.bytes.p, batch->insert->message_n);
    batch->count = n;
    return rest;
}

/* Sets the first and the last key of the receivers, which select the range. */
static void batch_set_keys(struct batch *batch)
{
    struct str tenant = batch->insert->tenant;
    uint8_t first = INBOX_BUCKETS - 1, last = 0;
    for (size_t i = 0; i < batch->count; i++) {
        uint8_t bucket = inbox_bucket(batch->receiver[i].client);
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
    batch->op.bytes.n = batch->insert->message_n;
    for (size_t i = 0; i < batch->count; i++)
        inbox_command_insert_receiver(&batch->op.bytes, &batch->receiver[i]);
    stores_op_send(&batch->op);
}

/* The tenant and the receivers, with their texts and identifiers, follow in the same block. */
static struct insert *insert_new(struct str tenant, const struct stores_receiver *r, size_t count)
{
    size_t ids = 0, bytes = tenant.n;
    for (size_t i = 0; i < count; i++) {
        ids += r[i].sub_id_count;
        bytes += r[i].client.n;
    }
    struct insert *insert =
        mem_new(sizeof *insert + count * sizeof *insert->receiver + ids * sizeof(uint32_t) + bytes);
    struct inbox_receiver *copy = insert->receiver;
    uint32_t *id = (uint32_t *)(void *)(copy + count);
    char *text = (char *)(id + ids);
    for (size_t i = 0; i < count; i++) {
        copy[i] = (struct inbox_receiver){.client = str_view(text, r[i].client.n),
                                          .incarnation = r[i].incarnation,
                                          .qos = r[i].qos,
                                          .options = r[i].options,
                                          .sub_id_count = r[i].sub_id_count,
                                          .sub_id = id};
        if (r[i].client.n > 0)
            memcpy(text, r[i].client.p, r[i].client.n);
        if (r[i].sub_id_count > 0)
            memcpy(id, r[i].sub_id, r[i].sub_id_count * sizeof *id);
        text += r[i].client.n;
        id += r[i].sub_id_count;
    }
    if (tenant.n > 0)
        memcpy(text, tenant.p, tenant.n);
    insert->tenant = str_view(text, tenant.n);
    return insert;
}

/* Readers of a named queue recognise a repeat by its seq, so it must not get a second one. */
static bool must_be_stored_once(const struct stores_receiver *r, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (r[i].qos == 2 || inbox_is_named(r[i].client))
            return true;
    return false;
}

/* Makes this loop of this process the publisher of the message, so that inboxes recognise a
 * repetition. Inserts before the oldest one in progress never come again. */
static void number_insert(struct stores_client *c, struct insert *insert, struct inbox_message *m)
{
    const struct stores_conf *conf = &c->stores->conf;
    insert->number = ++c->last_insert_number;
    list_push_back(&c->numbered_inserts, &insert->link);
    m->publisher = hash_bytes(&conf->node, sizeof conf->node, conf->epoch ^ hash_u64(c->loop)) | 1;
    m->exchange = insert->number;
    m->floor = container_of(c->numbered_inserts.next, struct insert, link)->number;
    m->has_fixed_floor = true;
}

/* Encodes the message once, and sends it to each range that has receivers. */
/* NOLINTNEXTLINE(readability-function-size): the callback and its argument are two of the parameters */
void stores_insert(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                   const struct stores_origin *from, const struct stores_receiver *r, size_t count,
                   stores_inserted_cb *cb, void *arg)
{
    must(count > 0);
    struct insert *insert = insert_new(tenant, r, count);
    insert->cb = cb;
    insert->arg = arg;
    list_init(&insert->link);
    struct batch *batch = batch_new(c, insert, insert->receiver, count);
    batch->op.cancel_group = from->cancel_group;
    batch->op.is_will = from->is_will;
    struct buf *command = &batch->op.bytes;
    bool has_rules = stores_can(c, FORMAT_CAN_QUEUE_ROOM);
    struct inbox_message m = {
        .tenant = tenant,
        .publisher = msg->exchange != 0 ? msg->incarnation : 0,
        .exchange = msg->exchange,
        .floor = from->floor,
        .is_for_connected = from->is_for_connected,
        .is_long = stores_can(c, FORMAT_CAN_LONG_QUEUES),
        .limits = {.count_max = from->limits.count_max,
                   .byte_max = from->limits.byte_max,
                   .disk_max = from->is_moved ? 0
                                              : atomic_load_explicit(&c->stores->disk_max,
                                                                     memory_order_relaxed),
                   .disk_free = atomic_load_explicit(&c->stores->disk_free, memory_order_relaxed),
                   .is_rejecting = from->limits.is_rejecting || c->stores->disk.is_short,
                   .ignores_kept = has_rules},
        .is_unrepeatable = has_rules && (from->is_will || from->is_acknowledged),
        .is_never_dropped = msg->is_retried,
        .has_copies = from->has_copies,
    };
    if (msg->has_expiry && !from->is_awaited && stores_can(c, FORMAT_CAN_QUEUE_EXPIRY))
        m.lifetime_ms = (uint64_t)codec_msg_left_sec(msg, hlc_ms(stores_time(c))) * 1000 + 1;
    if (m.publisher == 0 && must_be_stored_once(r, count))
        number_insert(c, insert, &m);
    batch->op.is_expendable = msg->qos == 0 && m.publisher == 0;
    (void)buf_reserve(command, COMMAND_BYTES_USUAL + msg->topic.n + msg->payload.n);
    inbox_command_insert(command);
    struct inbox_message_offsets offsets = inbox_command_insert_message(command, &m);
    codec_msg_encode(command, msg);
    inbox_command_insert_message_end(command, offsets);
    insert->message_n = command->n;
    batch_send(batch);
}
