/* Returns the messages of QoS 0 that a connection has not sent to the queue of its persistent session.
 *
 * The inbox queues QoS 0 for a client that is away, and only pushes it to a connected one. A device that wakes
 * up, asks for its settings and goes back to sleep would thus lose more than one that had stayed away: all
 * that still waits in its connection. So these messages are inserted again.
 *
 * The inserts share their log entry with the detach. They are therefore queued, and before any later message.
 * If the entry is full and a later message comes between, or if a failure has let the next connection attach
 * first, they are counted as lost.
 *
 * 1. A connection is in deliver.undelivered of its loop from its first such message until its detach.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/undelivered_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/quota_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/report/loss_priv.h"
#include "dist/index.h"

struct message {
    struct list link;
    struct codec_msg *msg;
    uint8_t options;
    uint32_t sub_id_count;
    uint32_t sub_id[];
};

struct undelivered {
    struct broker_conn *conn;
    struct list messages;
    uint64_t count;
};

static bool has_conn_id(const void *item, const void *key)
{
    return ((const struct undelivered *)item)->conn->conn_id == *(const uint64_t *)key;
}

static struct undelivered *find(const struct broker_loop *l, uint64_t conn_id)
{
    return map_find(&l->deliver.undelivered, hash_u64(conn_id), has_conn_id, &conn_id);
}

static struct undelivered *ensure(struct broker_conn *c)
{
    struct undelivered *u = find(c->loop, c->conn_id);
    if (u != NULL)
        return u;

    u = mem_new(sizeof *u);
    u->conn = c;
    list_init(&u->messages);
    map_put(&c->loop->deliver.undelivered, hash_u64(c->conn_id), u);
    return u;
}

static void record_loss(const struct broker_conn *c, enum broker_loss_cause cause)
{
    broker_count(c->loop, c->tenant, METRIC_DROP_CLOSED, 1);
    broker_loss_record(c->loop, &(struct broker_loss){.tenant = c->tenant->name.view,
                                                      .client = session_client_id(c->session),
                                                      .user = c->user.view,
                                                      .count = 1,
                                                      .cause = cause,
                                                      .is_qos0 = true});
}

static void add(struct undelivered *u, const struct stores_delivery *d)
{
    struct broker_conn *c = u->conn;
    if (u->count >= (uint64_t)session_settings_qos0_count_max(&c->settings->value)) {
        record_loss(c, BROKER_LOSS_QUEUE_LIMIT);
        return;
    }
    if (!budget_has_spare(&c->tenant->memory, codec_msg_cost(d->msg))) {
        record_loss(c, BROKER_LOSS_MEMORY);
        return;
    }

    struct message *m = mem_new(sizeof *m + d->sub_id_count * sizeof *m->sub_id);
    m->msg = codec_msg_keep(d->msg);
    m->options = d->options & (uint8_t)~STORES_OPTION_CAUGHT_UP;
    m->sub_id_count = (uint32_t)d->sub_id_count;
    for (size_t i = 0; i < d->sub_id_count; i++)
        m->sub_id[i] = d->sub_id[i];

    budget_force_charge(&c->tenant->memory, codec_msg_cost(m->msg));
    list_push_back(&u->messages, &m->link);
    u->count++;
}

void broker_undelivered_keep(struct broker_conn *c, const struct session_undelivered *u)
{
    add(ensure(c), &(struct stores_delivery){.msg = u->msg,
                                             .options = u->is_retain ? DIST_OPTION_AS_PUBLISHED : 0,
                                             .sub_id = u->sub_id,
                                             .sub_id_count = u->sub_id_count});
    codec_msg_unref(u->msg);
    mem_free(u->sub_id);
}

void broker_undelivered_await_pushes(struct broker_conn *c)
{
    (void)ensure(c);
}

/* The inbox has a message with a number. But that of a session which has caught up would stay in front of the
 * earlier ones that return, so it is committed and returns with them. */
static bool check_must_return(struct broker_inbox_reader *reader, const struct stores_delivery *d)
{
    if (!(d->options & STORES_OPTION_CAUGHT_UP) || d->seq != reader->qos0_next_seq)
        return d->seq == 0;

    reader->qos0_acked_seq = reader->qos0_next_seq++;
    return true;
}

void broker_undelivered_keep_pushed(struct broker_loop *l, uint64_t conn_id,
                                    const struct stores_delivery *d, size_t count)
{
    struct undelivered *u = find(l, conn_id);
    for (size_t i = 0; u != NULL && i < count; i++)
        if (d[i].qos == 0 && check_must_return(u->conn->deliver.reader, &d[i]))
            add(u, &d[i]);
}

/* A full queue counts its own drops. */
static void on_inserted(void *arg, const struct stores_inserted *r)
{
    struct broker_conn *c = arg;
    if (r->outcome != OUTCOME_OK)
        record_loss(c, BROKER_LOSS_SESSION_ENDED);
    else if (r->gone > 0) /* they would arrive behind later messages */
        record_loss(c, BROKER_LOSS_RECONNECTED);
    broker_conn_unref(c);
}

static void insert(struct broker_conn *c, const struct message *m, uint64_t seq)
{
    /* The queue would take a will or a message of QoS 2 for a repetition. */
    struct codec_msg copy;
    memcpy(&copy, m->msg, offsetof(struct codec_msg, refs));
    atomic_init(&copy.refs, 0);
    copy.incarnation = copy.exchange = 0;
    copy.qos = 0;

    struct stores_receiver to = {.client = session_client_id(c->session),
                                 .incarnation = c->deliver.reader->incarnation,
                                 .options = m->options,
                                 .sub_id_count = m->sub_id_count,
                                 .sub_id = m->sub_id};
    struct stores_origin from = {.limits = broker_quota_queue_limits(c->loop, c->tenant),
                                 .cancel_group = c->conn_id,
                                 .is_acknowledged = true,
                                 .by_attach_seq = c->deliver.reader->attach_seq,
                                 .qos0_seq_max = seq};
    broker_conn_ref(c);
    stores_insert(c->loop->stores, c->tenant->name.view, &copy, &from, &to, 1, on_inserted, c);
}

static void message_free(const struct broker_conn *c, struct message *m)
{
    budget_return(&c->tenant->memory, codec_msg_cost(m->msg));
    codec_msg_unref(m->msg);
    mem_free(m);
}

void broker_undelivered_return(struct broker_conn *c, bool has_lost_session)
{
    struct undelivered *u = find(c->loop, c->conn_id);
    if (u == NULL)
        return;

    const struct broker_inbox_reader *reader = c->deliver.reader;
    uint64_t seq = usec_max(reader->qos0_next_seq, reader->qos0_known_seq);
    list_each_item (m, &u->messages, const struct message, link) {
        if (has_lost_session)
            record_loss(c, BROKER_LOSS_SESSION_ENDED);
        else
            insert(c, m, seq++);
    }
    broker_undelivered_free(c);
}

void broker_undelivered_free(struct broker_conn *c)
{
    struct map *all = &c->loop->deliver.undelivered;
    struct undelivered *u = find(c->loop, c->conn_id);
    if (u == NULL)
        return;

    list_pop_each (m, &u->messages, struct message, link)
        message_free(c, m);
    must(map_del(all, hash_u64(c->conn_id), u));
    if (all->count == 0)
        map_deinit(all);
    mem_free(u);
}
