/* Sends batches of messages to other nodes.
 *
 * The batches from one loop to one process of another node are numbered. If a batch fails, the
 * later ones wait and are sent again with it, in order. The receiver skips batches that it has
 * already processed (peer.c). While the link between the two nodes is down, a third node relays them.
 *
 * Messages do not wait for a process that is taken for dead. Such a process may only have hung or
 * been cut off. When it is back, it is told that messages were acknowledged without it, and
 * disconnects the clients that missed them (contact.c). The messages are not kept, as they would
 * arrive after newer ones of the same publishers. The same holds for an unresponsive process, but
 * messages are still sent to it once, for its subscribers with QoS 0.
 *
 * 1. done is called once for each message that was accepted with it.
 * 2. A batch has at most BATCH_BYTES_MAX bytes, apart from a batch with a single large message.
 * 3. `sent` is in the order of the numbers. No new batch is sent while is_broken is set.
 * 4. A message that was refused or has become obsolete is not sent again.
 * 5. The numbers continue while the process may come back.
 * 6. No batch is repeated while the loop is absent (contact.c).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/forward_priv.h"

#include "base/mem.h"
#include "broker/peer/contact_priv.h"
#include "broker/peer/peer_priv.h"
#include "broker/report/loss_priv.h"
#include "cluster/cluster.h"
#include "cluster/link.h"
#include "dist/index.h"
#include "net/clock.h"

#define BATCH_BYTES_MAX ((size_t)8 << 20) /* a larger message gets a batch of its own */
#define SENT_BYTES_MAX ((size_t)64 << 20) /* may wait for one node that does not answer */
#define CALL_USEC_MAX (5 * USEC_SEC)      /* most failures are reported earlier by the connection */
#define BACKLOG_BYTES ((size_t)512 << 10) /* without an answer: the node counts as behind */
#define ASK_USEC_MAX USEC_SEC
#define RETRY_USEC (20 * USEC_MSEC)       /* delay before failed batches are sent again */
#define DEAD_CHECK_USEC (200 * USEC_MSEC) /* interval of checks whether a dead process is back */

struct delivery {
    const struct broker_forward_ops *ops;
    void *arg;
    uint32_t at, len; /* its record in batch.bytes */
};

/* The messages from one loop to one node in one turn. */
struct batch {
    struct list link;          /* in forward.sent */
    struct broker_forward *to; /* NULL: the loop has ended */
    uint64_t number;
    usec_t first_sent_at;
    bool is_in_flight;
    struct buf bytes; /* a header and one record per message */
    size_t header_len;
    struct delivery *delivery;
    size_t delivery_count, delivery_cap;
};

/* The state of sending to one process of another node. */
struct broker_forward {
    struct list link; /* in `forwards` of the loop */
    struct broker_loop *loop;
    struct uuid node;
    uint64_t epoch;
    struct batch *open; /* the batch of the current turn */
    struct list sent;
    size_t sent_bytes;
    uint64_t last_number; /* number of the last batch */
    bool is_broken;       /* a batch has failed: send nothing until the retry */
    bool has_backlog;     /* as of the last reply */
    /* when a message was last acknowledged without the process; 0: the process knows of all such
     * messages */
    usec_t missed_at;
    struct net_timer retry_timer;
};

static void batch_free(struct batch *b)
{
    list_del(&b->link);
    buf_deinit(&b->bytes);
    mem_free(b->delivery);
    mem_free(b);
}

static void batch_end(struct batch *b, enum broker_result result)
{
    if (b->to)
        b->to->sent_bytes -= b->bytes.n;
    list_del(&b->link);
    for (size_t i = 0; i < b->delivery_count; i++)
        b->delivery[i].ops->done(b->delivery[i].arg, result);
    batch_free(b);
}

/* Stops sending after a failed batch, and schedules the retry. */
static void mark_broken(struct broker_forward *f)
{
    if (!f->is_broken)
        net_timer_set(f->loop->net, &f->retry_timer,
                      usec_add(broker_loop_now(f->loop), RETRY_USEC));
    f->is_broken = true;
}

/* Schedules a check whether the process is back. */
static void schedule_dead_check(struct broker_forward *f)
{
    if (!net_timer_is_set(&f->retry_timer))
        net_timer_set(f->loop->net, &f->retry_timer,
                      usec_add(broker_loop_now(f->loop), DEAD_CHECK_USEC));
}

/* Callback of the connection. A reply without an error means that the other node has delivered
 * the batch. */
static void on_reply(void *arg, int outcome, struct str reply)
{
    struct batch *b = arg;
    b->is_in_flight = false;
    if (b->to && !outcome)
        b->to->has_backlog = str_has_prefix(reply, BROKER_PEER_REPLY_BACKLOG);
    if (!b->to)
        batch_free(b);
    else if (outcome)
        mark_broken(b->to);
    else
        batch_end(b, BROKER_OK);
}

/* Writes the header of a batch, again before each repetition, as `first` changes. */
static void header_put(struct batch *b)
{
    struct broker_forward *f = b->to;
    const struct batch *first =
        list_empty(&f->sent) ? b : container_of(f->sent.next, struct batch, link);
    struct broker_peer_header header = {.epoch = cluster_epoch(broker_peer_view(f->loop)),
                                        .to_epoch = f->epoch,
                                        .loop = f->loop->index,
                                        .number = b->number,
                                        .first = first->number};
    struct buf out = {0};
    broker_peer_header_put(&out, &header);
    if (b->bytes.n == 0)
        buf_put_str(&b->bytes, buf_str(&out));
    else
        memcpy(b->bytes.p, out.p, out.n);
    must(b->header_len == 0 || b->header_len == out.n);
    b->header_len = out.n;
    buf_deinit(&out);
}

static struct cluster_call call_of(const struct broker_loop *l, const struct uuid *node,
                                   struct str payload, usec_t timeout)
{
    return (struct cluster_call){.peer = *node,
                                 .service = CLUSTER_SERVICE_DELIVER,
                                 .priority = CLUSTER_PRIORITY_BULK,
                                 .shard = l->index,
                                 .timeout = timeout + payload.n, /* at least 1 MB/s */
                                 .payload = payload,
                                 .may_relay = true};
}

static void batch_send(struct batch *b)
{
    struct broker_forward *f = b->to;
    header_put(b);
    struct cluster_call call = call_of(f->loop, &f->node, buf_str(&b->bytes), CALL_USEC_MAX);
    if (cluster_link_call(cluster_view_link(broker_peer_view(f->loop)), &call, on_reply, b, NULL))
        mark_broken(f);
    else
        b->is_in_flight = true;
}

static bool is_unresponsive(const struct broker_loop *l, const struct uuid *node)
{
    return cluster_member_has_flag(broker_peer_view(l), node, CLUSTER_FLAG_UNRESPONSIVE);
}

bool broker_forward_must_wait(struct broker_loop *l, const struct dist_node *to)
{
    return !is_unresponsive(l, &to->uuid) ||
           !contact_is_view_reliable(broker_contact_get(l), net_clock_now());
}

/* Tells whether the process has ended or is unresponsive, as far as a node with a current view of
 * the cluster can know. A node that was cut off takes the others for dead, but then its index is behind. */
static bool is_process_dead(const struct broker_forward *f)
{
    struct cluster_view *cluster_view = broker_peer_view(f->loop);
    const struct cluster_member *m = cluster_member_find(cluster_view, &f->node);
    bool is_dead = m ? m->epoch > f->epoch || (m->epoch == f->epoch && m->state >= CLUSTER_ST_DEAD)
                     : cluster_is_joined(cluster_view);
    /* gossip takes some seconds longer to declare it dead */
    if (m && m->state == CLUSTER_ST_SUSPECT)
        is_dead = is_dead || cluster_link_is_refused(cluster_view_link(cluster_view), &f->node);
    return (is_dead || is_unresponsive(f->loop, &f->node)) &&
           stores_index_state_get(f->loop->stores) != STORES_INDEX_BEHIND &&
           contact_is_view_reliable(broker_contact_get(f->loop), net_clock_now());
}

/* Tells whether the process can never come back: its node has left, was forgotten or runs another
 * process. */
static bool is_gone_for_good(struct broker_loop *l, const struct uuid *node, uint64_t epoch)
{
    const struct cluster_member *m = cluster_member_find(broker_peer_view(l), node);
    return m ? m->epoch > epoch || (m->epoch == epoch && m->state == CLUSTER_ST_LEFT)
             : cluster_is_joined(broker_peer_view(l));
}

static bool has_batch_in_flight(const struct broker_forward *f)
{
    list_each (&f->sent, it)
        if (container_of(it, struct batch, link)->is_in_flight)
            return true;
    return false;
}

/* Fails the batches that have waited too long. If the process is dead, all batches succeed instead,
 * and the process learns of them if it comes back. */
static void end_expired_batches(struct broker_forward *f)
{
    bool is_dead = is_process_dead(f);
    struct list ended;
    list_init(&ended);
    list_each (&f->sent, it) {
        usec_t since = container_of(it, struct batch, link)->first_sent_at;
        if (!is_dead && !broker_contact_is_overdue(f->loop, since))
            break;
        list_del(it);
        list_push_back(&ended, it);
        if (is_dead) /* only that node knew the receivers */
            broker_loss_record(
                f->loop,
                &(struct broker_loss){.count = container_of(it, struct batch, link)->delivery_count,
                                      .cause = BROKER_LOSS_NODE_FAILED});
    }
    if (is_dead && !list_empty(&ended))
        f->missed_at = net_clock_now();
    while (!list_empty(&ended))
        batch_end(container_of(ended.next, struct batch, link),
                  is_dead ? BROKER_OK : BROKER_E_UNAVAILABLE);
}

static void forward_free(struct broker_forward *f)
{
    net_timer_del(f->loop->net, &f->retry_timer);
    list_del(&f->link);
    mem_free(f);
}

static void delivery_add(struct batch *b, struct delivery d)
{
    b->delivery = mem_grow(b->delivery, &b->delivery_cap, b->delivery_count + 1, sizeof(d));
    b->delivery[b->delivery_count++] = d;
}

/* Appends a record to the batch of this turn. ops->done, if set, is called when the batch ends. */
static void add_to_batch(struct broker_forward *f, const struct broker_peer_record *r,
                         const struct broker_forward_ops *ops, void *arg)
{
    if (!f->open) {
        f->open = mem_new(sizeof(*f->open));
        f->open->to = f;
        list_init(&f->open->link);
        header_put(f->open);
        net_loop_defer(f->loop->net, &f->loop->turn_end);
    }
    struct batch *b = f->open;
    size_t at = b->bytes.n;
    broker_peer_record_put(&b->bytes, r);
    if (ops)
        delivery_add(b, (struct delivery){ops, arg, (uint32_t)at, (uint32_t)(b->bytes.n - at)});
}

static void missed_report_done(void *arg, enum broker_result result)
{
    struct broker_forward *f = arg;
    if (result != BROKER_OK) { /* no answer: try again later */
        f->missed_at = net_clock_now();
        schedule_dead_check(f);
    }
}

/* Tells the process, which is back, that messages were acknowledged without it. */
static void send_missed_report(struct broker_forward *f)
{
    static const struct broker_forward_ops ops = {.done = missed_report_done};
    struct buf ago = {0};
    buf_put_u64(&ago, usec_until(f->missed_at, net_clock_now()));
    struct codec_msg msg = {
        .topic = STR("missed"), .payload = buf_str(&ago), .props = STR(""), .publisher = STR("")};
    f->missed_at = 0;
    add_to_batch(f, &(struct broker_peer_record){.tenant = BROKER_PEER_MISSED, .msg = &msg}, &ops,
                 f);
    buf_deinit(&ago);
}

/* Removes the records of obsolete messages from a batch, and moves their deliveries to `ended`. */
static void batch_drop_obsolete(struct batch *b, struct batch *ended)
{
    size_t kept = 0, dropped_len = 0, read_at = 0;
    for (size_t i = 0; i < b->delivery_count; i++) {
        struct delivery d = b->delivery[i];
        if (!d.ops->is_obsolete || !d.ops->is_obsolete(d.arg)) {
            d.at -= (uint32_t)dropped_len;
            b->delivery[kept++] = d;
            continue;
        }
        memmove(b->bytes.p + read_at - dropped_len, b->bytes.p + read_at, d.at - read_at);
        read_at = d.at + d.len;
        dropped_len += d.len;
        delivery_add(ended, d);
    }
    if (dropped_len > 0)
        memmove(b->bytes.p + read_at - dropped_len, b->bytes.p + read_at, b->bytes.n - read_at);
    b->bytes.n -= dropped_len;
    b->to->sent_bytes -= dropped_len;
    b->delivery_count = kept;
}

static void end_obsolete_messages(struct broker_forward *f)
{
    struct batch *ended = mem_new(sizeof(*ended));
    list_init(&ended->link);
    list_each (&f->sent, it)
        batch_drop_obsolete(container_of(it, struct batch, link), ended);
    batch_end(ended, BROKER_E_DISCARDED);
}

static void resend_batches(struct broker_forward *f)
{
    end_expired_batches(f);
    end_obsolete_messages(f);
    f->is_broken = false;
    if (!list_empty(&f->sent) && broker_contact_is_absent(f->loop))
        mark_broken(f);
    list_each (&f->sent, it) {
        if (f->is_broken)
            break;
        batch_send(container_of(it, struct batch, link));
    }
}

/* Resends failed batches once none is in flight. Also reports missed messages to a process that is
 * back, and frees the state of one that is gone for good. */
static void on_retry_timer(void *arg, usec_t now)
{
    struct broker_forward *f = arg;
    if (f->is_broken && has_batch_in_flight(f)) {
        net_timer_set(f->loop->net, &f->retry_timer, usec_add(now, RETRY_USEC));
        return;
    }
    if (f->is_broken)
        resend_batches(f);
    bool is_idle = list_empty(&f->sent) && !f->open;
    if (is_idle && is_gone_for_good(f->loop, &f->node, f->epoch))
        forward_free(f);
    else if (f->missed_at && !is_process_dead(f))
        send_missed_report(f);
    else if (f->missed_at)
        schedule_dead_check(f);
}

static struct broker_forward *forward_find(struct broker_loop *l, const struct dist_node *to)
{
    list_each_item (f, &l->peer.forwards, struct broker_forward, link)
        if (f->epoch == to->epoch && uuid_eq(&f->node, &to->uuid))
            return f;
    return NULL;
}

static struct broker_forward *forward_ensure(struct broker_loop *l, const struct dist_node *to)
{
    struct broker_forward *f = forward_find(l, to);
    if (f)
        return f;
    f = mem_new(sizeof(*f));
    f->loop = l;
    f->node = to->uuid;
    f->epoch = to->epoch;
    list_init(&f->sent);
    net_timer_init(&f->retry_timer, on_retry_timer, f);
    list_push_back(&l->peer.forwards, &f->link);
    return f;
}

/* Sends the batch of this turn. A batch without deliveries has QoS 0 only and is sent once,
 * without its header. It is dropped while failed batches wait, as it would overtake them. */
static void send_open_batch(struct broker_forward *f)
{
    struct batch *b = f->open;
    f->open = NULL;
    if (b->delivery_count == 0) {
        struct str records = str_view(b->bytes.p + b->header_len, b->bytes.n - b->header_len);
        struct cluster_call call = call_of(f->loop, &f->node, records, CALL_USEC_MAX);
        if (!f->is_broken)
            (void)!cluster_link_cast(cluster_view_link(broker_peer_view(f->loop)), &call);
        batch_free(b);
        return;
    }
    b->number = ++f->last_number;
    b->first_sent_at = broker_loop_now(f->loop);
    f->sent_bytes += b->bytes.n;
    list_push_back(&f->sent, &b->link);
    if (!f->is_broken)
        batch_send(b);
}

bool broker_forward_send(struct broker_loop *l, const struct dist_node *to,
                         const struct broker_loop_link_send *send,
                         const struct broker_forward_ops *ops, void *arg)
{
    if (!broker_peer_view(l))
        return false;
    struct broker_forward *f = forward_ensure(l, to);
    bool is_sent_once = !ops && !(f->open && f->open->delivery_count > 0);
    if (f->sent_bytes > SENT_BYTES_MAX || (f->is_broken && is_sent_once))
        return false;
    if (f->open && f->open->bytes.n + codec_msg_cost(send->msg) > BATCH_BYTES_MAX)
        send_open_batch(f);
    struct broker_peer_record r = {
        send->tenant->name.view, send->conn_id, send->sub_id, send->qos, send->flags, send->msg};
    add_to_batch(f, &r, ops, arg);
    return true;
}

bool broker_forward_has_backlog(struct broker_loop *l, const struct dist_node *to)
{
    const struct broker_forward *f = forward_find(l, to);
    return f &&
           (f->has_backlog || f->sent_bytes + (f->open ? f->open->bytes.n : 0) > BACKLOG_BYTES) &&
           broker_forward_must_wait(l, to);
}

bool broker_forward_is_retrying(struct broker_loop *l, const struct dist_node *to)
{
    const struct broker_forward *f = forward_find(l, to);
    return f && f->is_broken;
}

/* The question takes the way of the batches, so that the answer considers those already sent. */
bool broker_forward_ask(struct broker_loop *l, const struct dist_node *to,
                        const struct broker_peer_record *question, cluster_link_reply_cb *cb,
                        void *arg)
{
    struct buf bytes = {0};
    broker_peer_record_put(&bytes, question);
    struct cluster_call call = call_of(l, &to->uuid, buf_str(&bytes), ASK_USEC_MAX);
    int outcome = cluster_link_call(cluster_view_link(broker_peer_view(l)), &call, cb, arg, NULL);
    buf_deinit(&bytes);
    return outcome == 0;
}

void broker_forward_note_missed(struct broker_loop *l, const struct dist_node *to)
{
    if (!broker_peer_view(l) || is_gone_for_good(l, &to->uuid, to->epoch))
        return;
    struct broker_forward *f = forward_ensure(l, to);
    f->missed_at = net_clock_now();
    schedule_dead_check(f);
}

void broker_forward_flush(struct broker_loop *l)
{
    list_each_item (f, &l->peer.forwards, struct broker_forward, link)
        if (f->open)
            send_open_batch(f);
}

void broker_forward_init(struct broker_loop *l)
{
    list_init(&l->peer.forwards);
}

/* The publishers that wait for done have already been freed. */
void broker_forward_deinit(struct broker_loop *l)
{
    while (!list_empty(&l->peer.forwards)) {
        struct broker_forward *f = container_of(l->peer.forwards.next, struct broker_forward, link);
        if (f->open)
            batch_free(f->open);
        list_pop_each (b, &f->sent, struct batch, link) {
            b->to = NULL;
            if (!b->is_in_flight) /* otherwise its reply frees it */
                batch_free(b);
        }
        forward_free(f);
    }
}
