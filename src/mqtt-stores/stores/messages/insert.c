/* Stores one message in the inboxes of its persistent receivers.
 *
 * It takes one command for each range that has receivers (batch.c), or several if these are very many
 * (broadcast.c).
 *
 * 1. The insert ends when every receiver has answered, or a command has failed.
 * 2. Messages for one receiver stay in order, even if their other receivers differ and ranges change.
 * 3. A message of QoS 2, for a named queue, or of QoS 0 for an ordered group is stored once, although a
 *    new leader may get its command again. If no inbox of its publisher has numbered it, this loop does.
 * 4. Any other message of QoS 0 is not repeated if a leader may have executed its command. A retained one
 *    is, as subscribers must end with it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/capacity.h"
#include "codec/msg.h"
#include "inbox/named.h"
#include "stores/messages/insert_priv.h"
#include "stores/core/stores_priv.h"

/* For so many queues, one entry each takes more memory than a copy of a full set of exchanges. */
#define SHARING_RECEIVERS_MIN capacity("receivers that share a message", 256, 2)

/* A group writes a lease for each message, and its member answers with a command that writes four rows. If a
 * message for ten thousand groups came in steps of the usual size, all readers would wait for these rows. */
#define GROUP_COST 4u

/* Readers of a named queue recognise a repeat by its seq, so it must not get a second one. An ordered group
 * needs its queue for QoS 0 too, which should not be lost for that with the leader of another node. */
static bool must_be_stored_once(const struct stores_receiver *r, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (r[i].qos == 2)
            return true;

    /* Sessions come last, and reading a million of their names takes long. */
    for (size_t i = 0; i < count && inbox_is_group(r[i].client); i++)
        if (inbox_is_named(r[i].client) ||
            (r[i].qos == 0 && str_has_prefix(r[i].client, STR(INBOX_GROUP_PREFIX "$oshare/"))))
            return true;
    return false;
}

static unsigned receiver_cost(const struct stores_receiver *r, size_t count)
{
    size_t group_count = 0;
    while (group_count < count && inbox_is_group(r[group_count].client))
        group_count++;
    return group_count > 0 ? (unsigned)(1 + (GROUP_COST - 1) * group_count / count) : 1;
}

static size_t longest_name(const struct stores_receiver *r, size_t count)
{
    size_t len = 0;
    for (size_t i = 0; i < count; i++)
        len = usec_max(len, r[i].client.n);
    return len;
}

/* Makes this loop of this process the publisher of the message, so that inboxes recognise a
 * repetition. Inserts before the oldest one in progress never come again. */
static void number_insert(struct stores_client *c, struct stores_insert *insert,
                          struct inbox_message *m)
{
    const struct stores_conf *conf = &c->stores->conf;
    insert->number = ++c->last_insert_number;
    list_push_back(&c->numbered_inserts, &insert->link);
    m->publisher = hash_bytes(&conf->node, sizeof conf->node, conf->epoch ^ hash_u64(c->loop)) | 1;
    m->exchange = insert->number;
    m->floor = container_of(c->numbered_inserts.next, struct stores_insert, link)->number;
    m->has_fixed_floor = true;
}

/* Encodes the message once, and sends it to each range that has receivers. */
/* NOLINTNEXTLINE(readability-function-size): the callback and its argument are two of the parameters */
void stores_insert(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                   const struct stores_origin *from, const struct stores_receiver *r, size_t count,
                   stores_inserted_cb *cb, void *arg)
{
    must(count > 0);
    struct stores_insert init = {.client = c,
                                 .cb = cb,
                                 .arg = arg,
                                 .receiver_cost = receiver_cost(r, count),
                                 .is_will = from->is_will,
                                 .is_replay = from->is_replay,
                                 .cancel_group = from->cancel_group,
                                 .tenant = tenant};
    struct stores_insert *insert = STR_PACK(&init, &init.tenant);
    list_init(&insert->link);

    struct inbox_message m = {
        .tenant = tenant,
        .publisher = msg->exchange != 0 ? msg->incarnation : 0,
        .exchange = msg->exchange,
        .floor = from->floor,
        .limits = stores_footprint_limits(c, tenant, &from->limits, longest_name(r, count)),
        .is_unrepeatable = from->is_will || from->is_acknowledged,
        .is_never_dropped = msg->is_retried,
        .has_copies = from->has_copies,
        .awaits_handover = msg->qos == 0,
    };
    if (stores_can(c, FORMAT_CAN_ORDER_BY_NUMBERS)) {
        m.by_attach_seq = from->by_attach_seq;
        m.qos0_seq_max = from->qos0_seq_max;
        m.is_retained = msg->is_retain;
    }
    m.skips_qos0 = from->limits.skips_qos0 && stores_can(c, FORMAT_CAN_SERVE_FIRMWARE);
    if (from->is_moved) {
        m.limits.disk_max = 0;
        m.limits.share.name_bytes_max = 0;
    }
    if (msg->has_expiry && !from->is_awaited)
        m.lifetime_ms = (uint64_t)codec_msg_left_sec(msg, hlc_ms(stores_time(c))) * 1000 + 1;
    if (m.publisher == 0 && must_be_stored_once(r, count))
        number_insert(c, insert, &m);
    insert->is_expendable = msg->qos == 0 && m.publisher == 0 && !msg->is_retain;

    /* Each queue remembers a will, or a message of QoS 2. The receivers of a broadcast share that memory,
     * but their messages expire a little later. */
    bool shares_memory = m.publisher != 0 && m.lifetime_ms == 0 && count >= SHARING_RECEIVERS_MIN;
    m.is_broadcast = shares_memory || count > stores_broadcast_step_receivers(insert);
    if (from->is_replay)
        m.payload = stores_series_of_retained(tenant, msg);
    else if (!inbox_is_group(r[count - 1].client)) /* sessions come last */
        m.payload = stores_series_next(c, from->audience, msg, count);

    /* A moved or returned message keeps the order of its queue, not that of its publisher. */
    bool is_returned = from->by_attach_seq != 0 && !from->is_replay;
    if (!from->is_moved && !is_returned &&
        unlikely(stores_broadcast_is_needed(insert, msg, r, count))) {
        stores_broadcast_begin(insert, m, msg, r, count);
        return;
    }

    struct buf command = {0};
    insert->patience = from->patience; /* the steps of a broadcast wait for each other */
    (void)stores_insert_put_head(&command, &m, msg);
    struct stores_step step = {.receiver_count = count, .head_len = command.n};
    for (size_t i = 0; i < count; i++)
        stores_insert_put_receiver(&command, &r[i]);
    stores_insert_send(insert, command, step);
}

void stores_cancel(struct stores_client *c, uint64_t cancel_group)
{
    kv_client_cancel(c->kv[STORES_TABLE_INBOX], cancel_group);
    kv_client_cancel(c->kv[STORES_TABLE_RETAIN], cancel_group);
    stores_broadcasts_cancel(c, cancel_group);
}
