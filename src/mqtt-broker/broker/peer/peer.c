/* Batches of messages between nodes: their format, and the receiver.
 *
 * A batch is a sequence of records: tenant (16-bit length), conn_id, sub_id, qos, flags, and the
 * encoded message (32-bit length). The receiving node matches the topic against its own live
 * subscriptions, so that a message is sent once, however many of them match. Batches of one loop go
 * in order to the loop of the same number on the other node.
 *
 * 1. Each numbered batch of a sender is delivered at most once, and in order.
 * 2. A numbered batch is delivered only by the process that it is for.
 * 3. No message of an accepted batch is dropped between the loops, as its sender forgets it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/peer_priv.h"

#include <endian.h>

#include "base/mem.h"
#include "broker/deliver/backlog_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/peer/contact_priv.h"
#include "broker/route/target_priv.h"
#include "cluster/cluster.h"
#include "cluster/link.h"

/* The header is a record as well. No tenant can have this name. */
#define HEADER_TENANT STR("\1head")
#define HEADER_PAYLOAD 24
#define MISSED_PAYLOAD 8

/* What a record has between its tenant and its message. The numbers are big endian. */
struct __attribute__((packed)) record_fields {
    uint64_t conn_id;
    uint32_t sub_id;
    uint8_t qos, flags;
    uint32_t message_bytes;
};

/* A loop of another node and the number of its last batch. */
struct sender {
    struct list link; /* in `senders` of the loop */
    struct uuid node;
    uint64_t epoch, last_number;
    uint32_t loop;
};

void broker_peer_record_put(struct buf *b, const struct broker_peer_record *r)
{
    buf_put_u16(b, (uint16_t)r->tenant.n);
    buf_put_str(b, r->tenant);

    /* The fields have the length of the message, so they are filled in last. */
    size_t fields_at = b->n;
    (void)buf_reserve(b, sizeof(struct record_fields));
    b->n += sizeof(struct record_fields);
    codec_msg_encode(b, r->msg);

    size_t message_bytes = b->n - fields_at - sizeof(struct record_fields);
    *(struct record_fields *)(b->p + fields_at) =
        (struct record_fields){.conn_id = htobe64(r->conn_id),
                               .sub_id = htobe32(r->sub_id),
                               .qos = r->qos,
                               .flags = r->flags,
                               .message_bytes = htobe32((uint32_t)message_bytes)};
}

void broker_peer_header_put(struct buf *b, const struct broker_peer_header *h)
{
    struct buf payload = {0};
    buf_put_u64(&payload, h->epoch);
    buf_put_u64(&payload, h->number);
    buf_put_u64(&payload, h->first);
    struct codec_msg msg = {
        .topic = STR("head"), .payload = buf_str(&payload), .props = STR(""), .publisher = STR("")};
    struct broker_peer_record r = {
        .tenant = HEADER_TENANT, .conn_id = h->to_epoch, .sub_id = h->loop, .msg = &msg};
    broker_peer_record_put(b, &r);
    buf_deinit(&payload);
}

static bool header_parse(struct str batch, struct broker_peer_header *out)
{
    struct codec_cursor c = codec_cursor_of(batch);
    struct broker_peer_record r;
    struct codec_msg msg;
    if (!broker_peer_record_next(&c, &r, &msg) || !str_eq(r.tenant, HEADER_TENANT) ||
        msg.payload.n != HEADER_PAYLOAD)
        return false;
    struct codec_cursor p = codec_cursor_of(msg.payload);
    out->to_epoch = r.conn_id;
    out->loop = r.sub_id;
    out->epoch = codec_cursor_u64(&p);
    out->number = codec_cursor_u64(&p);
    out->first = codec_cursor_u64(&p);
    return true;
}

/* ---- receiving ---- */

bool broker_peer_record_next(struct codec_cursor *c, struct broker_peer_record *out,
                             struct codec_msg *out_msg)
{
    out->tenant = codec_cursor_str16(c);
    const struct record_fields *fields = (const void *)codec_cursor_bytes(c, sizeof *fields).p;
    if (c->bad)
        return false;

    out->conn_id = be64toh(fields->conn_id);
    out->sub_id = be32toh(fields->sub_id);
    out->qos = fields->qos;
    out->flags = fields->flags;
    out->msg = out_msg;
    struct str record = codec_cursor_bytes(c, be32toh(fields->message_bytes));
    return !c->bad && out->qos <= 2 && codec_msg_decode(record, out_msg) == 0;
}

/* Reads the next record and passes its message to the loops of its receivers. Returns false if the
 * batch is damaged. */
static bool deliver_record(struct broker_loop *l, struct codec_cursor *c, bool is_put_off,
                           bool *has_will)
{
    struct broker_peer_record r;
    struct codec_msg msg;
    if (!broker_peer_record_next(c, &r, &msg))
        return false;
    struct broker_loop_link_send s = {
        .conn_id = r.conn_id, .sub_id = r.sub_id, .qos = r.qos, .flags = r.flags, .msg = &msg};
    if (unlikely(str_eq(r.tenant, BROKER_PEER_MISSED)) && msg.payload.n == MISSED_PAYLOAD) {
        struct codec_cursor ago = codec_cursor_of(msg.payload);
        enum broker_missed who = r.qos > 0 ? BROKER_MISSED_BY_ACKNOWLEDGING : BROKER_MISSED_BY_ALL;
        broker_contact_on_missed_report(l, who, codec_cursor_u64(&ago));
        return true;
    }
    s.tenant = broker_tenant_find(l->broker, r.tenant);
    if (!s.tenant)
        return true; /* a tenant that is not configured here has no sessions here */
    if (msg.qos > 0)
        broker_contact_on_acknowledged_message(l);

    unsigned to = broker_conn_id_loop(s.conn_id);
    *has_will |= (r.flags & BROKER_PEER_IS_WILL) != 0;
    if (s.conn_id == 0)
        broker_deliver_live(l, s.tenant, &msg, is_put_off);
    else if (to == l->index && !is_put_off)
        broker_deliver_from_loop(l, &s);
    else if (to < l->broker->loop_count)
        broker_loop_link_put(l, to, &s);
    else
        broker_count(l, s.tenant, METRIC_DROP_OVERFLOW, 1);
    return true;
}

static struct sender *sender_ensure(struct broker_loop *l, const struct uuid *node,
                                    const struct broker_peer_header *h)
{
    struct sender *s = NULL;
    list_each_item (x, &l->peer.senders, struct sender, link)
        if (x->loop == h->loop && uuid_eq(&x->node, node))
            s = x;
    if (!s) {
        s = mem_new(sizeof(*s));
        s->node = *node;
        s->loop = h->loop;
        list_push_back(&l->peer.senders, &s->link);
    }
    if (s->epoch != h->epoch) { /* the other node has restarted */
        s->epoch = h->epoch;
        s->last_number = 0;
    }
    return s;
}

enum verdict { DELIVER, SKIP, RETRY_LATER };

/* Decides what to do with a batch. The sender never repeats batches below h.first. A batch for the
 * former process of this node is skipped: its subscribers are gone, and its number belongs to
 * another sequence. */
static enum verdict batch_accept(struct broker_loop *l, const struct uuid *node, struct str batch)
{
    struct broker_peer_header h;
    if (!header_parse(batch, &h))
        return SKIP; /* damaged, so a repetition would not help */
    if (h.to_epoch < l->broker->conf.epoch)
        return SKIP;
    struct sender *s = sender_ensure(l, node, &h);
    if (h.number <= s->last_number)
        return SKIP;
    if (h.number != s->last_number + 1 && h.number != h.first)
        return RETRY_LATER;
    s->last_number = h.number;
    return DELIVER;
}

/* The sender cannot know that each message has thousands of receivers here. When the turn gets long, this
 * loop sends the further messages to itself, as it would to another loop. */
static bool deliver_records(struct broker_loop *l, struct codec_cursor *c, bool *has_will)
{
    bool is_put_off = broker_loop_link_has_own(l);
    size_t total = codec_cursor_left(c);
    for (size_t count = 0; codec_cursor_left(c) > 0; count++) {
        size_t bytes = total - codec_cursor_left(c);
        if (broker_targets_is_clock_due(l, count, bytes) && net_loop_is_turn_long(l->net))
            is_put_off = true;
        if (!deliver_record(l, c, is_put_off, has_will))
            return false;
    }
    return true;
}

/* Returns false if the request is no question about room. */
static bool serve_question(struct broker_loop *l, struct cluster_request *rq, struct str payload)
{
    struct codec_cursor c = codec_cursor_of(payload);
    struct broker_peer_record r;
    struct codec_msg msg;
    if (!broker_peer_record_next(&c, &r, &msg) || !str_eq(r.tenant, BROKER_PEER_ROOM))
        return false;
    struct broker_tenant *tenant = broker_tenant_find(l->broker, msg.payload);
    if (tenant)
        broker_backlog_serve(l, rq, tenant, msg.topic, r.flags != 0);
    else
        cluster_request_refuse(rq);
    return true;
}

static void batch_confirm(struct broker_loop *l, void *request)
{
    cluster_request_reply(request,
                          broker_backlog_is_announced(l) ? BROKER_PEER_REPLY_BACKLOG : STR(""));
}

/* Callback of the connection for a batch of another node. rq is NULL for a batch that gets no
 * reply. The other node sends a refused batch again, and all unconfirmed ones before it. */
static void on_batch(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                     struct str payload)
{
    struct broker_loop *l = arg;
    struct codec_cursor c = codec_cursor_of(payload);
    bool has_will = false;
    if (rq && serve_question(l, rq, payload))
        return;

    enum verdict v =
        broker_loop_link_is_full(l) ? RETRY_LATER : batch_accept(l, &from->peer, payload);
    bool is_accepted = v == SKIP || (v == DELIVER && deliver_records(l, &c, &has_will));

    if (!rq)
        return;

    /* A late confirmation slows the publishers at the other node. */
    if (is_accepted && (has_will || broker_loop_link_is_busy(l)))
        broker_loop_link_await(l, batch_confirm, rq);
    else if (is_accepted)
        batch_confirm(l, rq);
    else
        cluster_request_refuse(rq);
}

void broker_peer_init(struct broker_loop *l)
{
    list_init(&l->peer.senders);
}

void broker_peer_start(struct broker_loop *l)
{
    struct cluster_view *view = broker_peer_view(l);
    if (view)
        cluster_link_serve(cluster_view_link(view), CLUSTER_SERVICE_DELIVER, on_batch, l);
}

void broker_peer_deinit(struct broker_loop *l)
{
    for (struct list *it; (it = list_pop_front(&l->peer.senders)) != NULL;)
        mem_free(container_of(it, struct sender, link));
}
