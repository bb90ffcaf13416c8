/* Stores a retained message. The state machine decides whether it replaces the stored one
 * (retain/put.c).
 *
 * Format 6 has only a command that compares times. With the latest possible time, it lets the last commit
 * win. Only a will then needs a look at the stored message.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "codec/msg.h"
#include "retain/retain.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/retained/limit_priv.h"

#define CLOCK_ERROR_HLC hlc_of_ms(CONTACT_CLOCK_ERROR_USEC / USEC_MSEC)
/* A client publishes again when its will is done, or after it has waited so long (sessions/attach.c). */
#define LATE_WILL_HLC hlc_of_ms((CONTACT_LATE_WILL_USEC - CONTACT_CLOCK_ERROR_USEC) / USEC_MSEC)

struct put {
    struct stores_op op;
    stores_retain_put_cb *cb;
    void *arg;
    struct codec_msg *msg;
    struct retain_put command; /* points into msg */
};

static void put_end(struct put *put, enum outcome outcome, uint64_t version)
{
    stores_retain_put_cb *cb = put->cb;
    void *arg = put->arg;
    codec_msg_unref(put->msg);
    stores_op_free(&put->op);
    cb(arg, outcome, version);
}

static enum outcome outcome_of(uint8_t result)
{
    switch (result) {
    case 0:
        return OUTCOME_OK;
    case RETAIN_E_FULL:
        return OUTCOME_E_LIMIT;
    case RETAIN_E_OLD:
        return OUTCOME_E_EXISTS;
    case RETAIN_E_SUPERSEDED:
        return OUTCOME_E_CONFLICT;
    default:
        return OUTCOME_E_INVALID;
    }
}

/* A later time comes from a clock that was once wrong. */
static uint64_t latest_credible_time(const struct put *put)
{
    return stores_time(put->op.client) + CLOCK_ERROR_HLC;
}

/* ---- format 7 ---- */

static void send_put(struct put *put)
{
    put->op.bytes.n = 0;
    retain_command_put(&put->op.bytes, &put->command);
    stores_op_send(&put->op);
}

static void on_put_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct put *put = container_of(op, struct put, op);
    struct retain_put_reply reply;
    if (outcome == OUTCOME_OK && !retain_reply_put(kv->bytes, &reply))
        outcome = OUTCOME_E_INVALID;
    if (outcome != OUTCOME_OK) {
        put_end(put, outcome, /*version=*/0);
        return;
    }

    /* Claim numbers are times. One from the future would keep its client out of the topic until then. */
    if (reply.later_claim > latest_credible_time(put)) {
        put->command.claim_max = latest_credible_time(put);
        send_put(put);
        return;
    }
    put_end(put, outcome_of(reply.outcome), reply.version);
}

/* ---- format 6 ---- */

static void on_set_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv);

static void send_set(struct put *put)
{
    put->op.is_query = false;
    put->op.end = on_set_reply;
    put->op.bytes.n = 0;
    retain_command_begin(&put->op.bytes);
    retain_command_set(&put->op.bytes, &put->command);
    stores_op_send(&put->op);
}

/* The stored message is later than the moment at which the node of the will may have failed. The will
 * still replaces it if it is the birth of its own connection. */
static void on_rival_of_will(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct put *put = container_of(op, struct put, op);
    if (outcome != OUTCOME_OK) {
        put_end(put, outcome, /*version=*/0);
        return;
    }

    struct retain_message stored;
    enum retain_get got = retain_reply_get(kv->bytes, stores_time(op->client), &stored);
    if (got != RETAIN_GET_FOUND && got != RETAIN_GET_CLEARED) {
        put->command.yields_after = UINT64_MAX;
        send_set(put);
        return;
    }

    bool is_own = str_eq(stored.publisher, put->msg->publisher);
    bool is_before_will = is_own && stored.hlc <= put->msg->hlc + LATE_WILL_HLC;
    if (is_before_will || stored.hlc > latest_credible_time(put)) {
        put->command.yields_after = usec_max(put->command.yields_after, stored.hlc);
        send_set(put);
        return;
    }
    put_end(put, is_own ? OUTCOME_E_CONFLICT : OUTCOME_E_EXISTS, /*version=*/0);
}

static void on_set_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct put *put = container_of(op, struct put, op);
    if (outcome == OUTCOME_OK)
        outcome = outcome_of(kv->bytes.n == 1 ? (uint8_t)kv->bytes.p[0] : RETAIN_E_INVALID);
    if (outcome != OUTCOME_E_EXISTS || !op->is_will) {
        put_end(put, outcome, /*version=*/0);
        return;
    }

    op->is_query = true;
    op->end = on_rival_of_will;
    op->bytes.n = 0;
    retain_query_get(&op->bytes, put->command.tenant, put->msg->topic);
    stores_op_send(op);
}

/* ---- both ---- */

/* A range counts only its own messages. A full disk or memory admits no growth. */
static void set_limits(struct put *put, const struct stores_retain_rules *rules)
{
    struct stores_client *c = put->op.client;
    struct retain_put *command = &put->command;
    command->topic_max = rules->topic_max;
    command->byte_max = rules->byte_max;
    stores_retained_limit_for_range(c, command->tenant, buf_str(&put->op.key), &command->topic_max,
                                    &command->byte_max);

    /* An upgrade needs its topic in $bilrost, and a will has no publisher who could repeat it. */
    if (str_has_prefix(put->msg->topic, STR("$bilrost/")))
        return;
    if (c->stores->disk.is_at_reserve && !rules->is_will)
        command->byte_max = 1;
    if (stores_footprint_lacks_memory(c, command->tenant))
        command->topic_max = 1;
}

static uint64_t counter_of(const struct stores_retain_rules *rules)
{
    if (rules->is_will)
        return RETAIN_COUNTER_OF_WILL;
    return rules->writer.counter << 1 | (rules->is_duplicate ? RETAIN_COUNTER_DUPLICATE : 0);
}

void stores_retain_put(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                       const struct stores_retain_rules *rules, stores_retain_put_cb *cb, void *arg)
{
    struct put init = {.cb = cb, .arg = arg, .msg = codec_msg_keep(msg), .command.tenant = tenant};
    struct put *put =
        stores_op_init(c, STORES_TABLE_RETAIN, STR_PACK(&init, &init.command.tenant), on_put_reply);
    put->op.is_will = rules->is_will;
    put->op.patience = rules->patience;
    put->op.cancel_group = rules->cancel_group;
    retain_key(&put->op.key, tenant, msg->topic);

    struct retain_put *command = &put->command;
    command->message =
        (struct retain_message){.topic = put->msg->topic,
                                .payload = put->msg->payload,
                                .props = put->msg->props,
                                .publisher = put->msg->publisher,
                                .hlc = msg->hlc != 0 ? msg->hlc : stores_time(c),
                                .expiry_sec = msg->has_expiry ? msg->expiry_sec : UINT32_MAX,
                                .qos = msg->qos};
    command->yields_after = rules->yields_after;
    command->claim = rules->writer.claim;
    command->counter = counter_of(rules);
    command->follows_duplicate = rules->follows_duplicate;
    /* No late message of a client can come for the broker's own topics. */
    command->leaves_tombstone =
        msg->payload.n == 0 && (msg->publisher.n > 0 || !str_has_prefix(msg->topic, STR("$")));
    set_limits(put, rules);

    if (stores_can(c, FORMAT_CAN_ORDER_BY_NUMBERS)) {
        send_put(put);
        return;
    }

    if (command->yields_after == 0)
        command->yields_after = rules->is_will ? msg->hlc + LATE_WILL_HLC : UINT64_MAX;
    send_set(put);
}
