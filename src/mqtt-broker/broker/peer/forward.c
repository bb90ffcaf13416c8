/* Sends batches of messages to other nodes.
 *
 * A connected subscriber relies on getting every message, whatever its QoS. So each batch is kept
 * until the other node has confirmed it. The batches from one loop to one process are numbered. If
 * one fails, all unconfirmed ones are sent again in order, and the receiver skips those that it has
 * already processed (peer.c). While the link between the two nodes is down, a third node relays them.
 *
 * A batch for which no publish waits needs no reply of its own: the receiver takes no batch behind a
 * gap, so the reply to a later one confirms it too.
 *
 * No publish waits for QoS 0, so a camera could fill the link with half a minute of pictures, and the
 * messages of all other clients would wait behind them. While the link works but is *congested*, such
 * messages therefore count at the gate of the links until they are confirmed.
 *
 * Publishes do not wait for a process that is unresponsive or silent (reach.c). Their messages still go
 * to it, but may be lost. Messages do not wait for a process that is taken for dead (fate.c). They are not
 * kept, as they would arrive after newer ones of the same publishers. It learns of both (missed.c).
 *
 * 1. done is called once for each message that was accepted with it.
 * 2. A batch has at most BATCH_BYTES_MAX bytes, apart from a batch with a single large message.
 * 3. `sent` and then `unsent` are in the order of the numbers.
 * 4. A message that was refused or has become obsolete is not sent again.
 * 5. The numbers continue while the process may come back.
 * 6. No batch is repeated while the loop is absent (contact.c).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/forward_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "broker/peer/batch_priv.h"
#include "broker/peer/contact_priv.h"
#include "broker/peer/forwarding_priv.h"
#include "broker/peer/reach_priv.h"
#include "broker/report/loss_priv.h"
#include "cluster/cluster.h"
#include "cluster/link.h"
#include "dist/index.h"
#include "net/clock.h"

/* a larger message gets a batch of its own */
#define BATCH_BYTES_MAX capacity("batch for a node", 8 << 20, 256)
/* May wait for one node that does not answer: messages with a waiting publish, and others. */
#define AWAITED_BYTES_MAX capacity("budget of awaited messages", 64 << 20, 512)
#define UNAWAITED_BYTES_MAX capacity("budget of other messages", 32 << 20, 256)
#define CALL_USEC_MAX (5 * USEC_SEC) /* most failures are reported earlier by the connection */
/* With so much unanswered, a node counts as behind. */
#define BACKLOG_BYTES capacity("backlog of a node", 512 << 10, 1024)
#define ASK_USEC_MAX USEC_SEC
#define RETRY_USEC (20 * USEC_MSEC) /* delay before failed batches are sent again */
#define WATCH_USEC (50 * USEC_MSEC) /* interval of checks while a reply is late */
/* A reply is requested after so many bytes, or so long after the first batch without one. */
#define CONFIRM_BYTES (BACKLOG_BYTES / 2)
#define CONFIRM_USEC (500 * USEC_MSEC)
/* A link is congested if a reply has lately taken so long, or a burst has left so many bytes. */
#define LATE_REPLY_USEC (150 * USEC_MSEC)
#define LATELY_USEC CALL_USEC_MAX
#define BURST_BYTES (BACKLOG_BYTES * 4)
#define BURST_USEC                                                                                 \
    USEC_SEC /* without a reply by then, the node hangs, and must not slow publishers */

/* ---- unconfirmed batches ---- */

static struct broker_peer_batch *first_of(const struct list *batches)
{
    return list_first(batches, struct broker_peer_batch, link);
}

static void bytes_add(struct broker_forward *f, const struct broker_peer_batch *b)
{
    f->awaited_bytes += b->awaited_bytes;
    f->unawaited_bytes += b->bytes.n - b->awaited_bytes;
    budget_force_charge(&f->loop->broker->memory, b->bytes.n - b->awaited_bytes);
}

static void bytes_remove(struct broker_forward *f, const struct broker_peer_batch *b)
{
    f->awaited_bytes -= b->awaited_bytes;
    f->unawaited_bytes -= b->bytes.n - b->awaited_bytes;
    budget_return(&f->loop->broker->memory, b->bytes.n - b->awaited_bytes);
}

static void batch_end(struct broker_forward *f, struct broker_peer_batch *b)
{
    bytes_remove(f, b);
    broker_peer_batch_end(b, BROKER_OK);
}

void broker_forward_schedule_retry(struct broker_forward *f, usec_t delay)
{
    net_timer_set_by(f->loop->net, &f->retry_timer, usec_add(broker_loop_now(f->loop), delay));
}

static void waiters_end(struct broker_forward *f, struct list *waiters, uint64_t last_number)
{
    for (struct broker_forward_waiter *w;
         (w = list_first(waiters, struct broker_forward_waiter, link)) &&
         w->batch_number <= last_number;) {
        list_del(&w->link);
        w->done(f->loop, w);
    }
}

/* A narrow link can pause for a second when it loses packets. Publishers that were let go then would fill
 * it for much longer. */
static bool may_slow_publishers(const struct broker_forward *f)
{
    usec_t now = broker_loop_now(f->loop);
    bool is_in_burst = f->state == BROKER_FORWARD_FLOWING && now < f->progress_at + BURST_USEC;
    return (now < f->narrow_until || is_in_burst) && broker_fate_must_wait(f) &&
           !broker_fate_seems_dead(f);
}

static bool is_idle(const struct broker_forward *f)
{
    return list_empty(&f->sent) && list_empty(&f->unsent) && !f->open;
}

static bool is_worth_waiting_for(const struct broker_forward *f)
{
    return !is_idle(f) && broker_fate_must_wait(f) && !broker_fate_seems_dead(f);
}

static void mark_broken(struct broker_forward *f)
{
    f->state = BROKER_FORWARD_BROKEN;
    broker_forward_schedule_retry(f, RETRY_USEC);
}

/* ---- sending ---- */

/* The header is written again before each repetition, as `first` changes. */
static void header_put(const struct broker_forward *f, struct broker_peer_batch *b)
{
    const struct broker_peer_batch *first = list_empty(&f->sent) ? b : first_of(&f->sent);
    struct broker_peer_header header = {.epoch = cluster_epoch(broker_peer_view(f->loop)),
                                        .to_epoch = f->epoch,
                                        .loop = f->loop->index,
                                        .number = b->number,
                                        .first = first->number};
    broker_peer_batch_set_header(b, &header);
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

static bool needs_reply(const struct broker_forward *f, const struct broker_peer_batch *b)
{
    if (b->awaited_count > 0 || b->message_count == 0 || b->wants_reply ||
        f->state == BROKER_FORWARD_PROBING)
        return true;
    return f->cast_bytes + b->bytes.n >= CONFIRM_BYTES;
}

static void on_reply(void *arg, int outcome, struct str reply);

/* Returns 0 or an enum cluster_link_outcome. */
static int batch_send(struct broker_forward *f, struct broker_peer_batch *b)
{
    struct cluster_link *link = cluster_view_link(broker_peer_view(f->loop));
    header_put(f, b);
    struct cluster_call call = call_of(f->loop, &f->node, buf_str(&b->bytes), CALL_USEC_MAX);

    if (needs_reply(f, b)) {
        int outcome = cluster_link_call(link, &call, on_reply, b, NULL);
        b->awaits_reply = outcome == 0;
        if (outcome == 0)
            f->cast_bytes = 0;
        return outcome;
    }

    if (f->cast_bytes == 0 && !net_timer_is_set(&f->confirm_timer))
        net_timer_set(f->loop->net, &f->confirm_timer,
                      usec_add(broker_loop_now(f->loop), CONFIRM_USEC));
    f->cast_bytes += b->bytes.n;
    return cluster_link_cast(link, &call);
}

static bool may_send(const struct broker_forward *f)
{
    return f->state == BROKER_FORWARD_FLOWING ||
           (f->state == BROKER_FORWARD_PROBING && list_empty(&f->sent));
}

static void send_unsent(struct broker_forward *f)
{
    for (struct broker_peer_batch *b; may_send(f) && (b = first_of(&f->unsent)) != NULL;) {
        int outcome = batch_send(f, b);

        /* The batches in the queue of the link are not lost, so only this one must be repeated. */
        if (outcome == CLUSTER_LINK_E_OVERLOADED && !list_empty(&f->sent)) {
            broker_forward_schedule_retry(f, RETRY_USEC);
            return;
        }
        if (outcome != 0) {
            mark_broken(f);
            return;
        }

        list_del(&b->link);
        list_push_back(&f->sent, &b->link);
    }
}

/* A reply without an error means that the other node has delivered this batch and all before it. */
static void on_reply(void *arg, int outcome, struct str reply)
{
    struct broker_peer_batch *b = arg;
    struct broker_forward *f = b->to;
    b->awaits_reply = false;
    if (f == NULL) {
        broker_peer_batch_free(b);
        return;
    }
    if (outcome != 0) {
        mark_broken(f);
        return;
    }

    f->has_backlog = str_has_prefix(reply, BROKER_PEER_REPLY_BACKLOG);
    f->progress_at = broker_loop_now(f->loop);
    if (f->progress_at > b->first_sent_at + LATE_REPLY_USEC && f->unawaited_bytes > BACKLOG_BYTES)
        f->narrow_until = f->progress_at + LATELY_USEC;
    waiters_end(f, &f->waiters, b->number);
    waiters_end(f, &f->confirmations, b->number);

    list_each_item (earlier, &f->sent, struct broker_peer_batch, link) {
        if (earlier == b)
            break;
        if (!earlier->awaits_reply && earlier->awaited_count == 0)
            batch_end(f, earlier);
    }
    batch_end(f, b);

    if (f->state == BROKER_FORWARD_PROBING)
        f->state = BROKER_FORWARD_FLOWING;
    send_unsent(f);
}

struct broker_peer_batch *broker_forward_open_batch(struct broker_forward *f)
{
    if (f->open == NULL) {
        f->open = broker_peer_batch_new(f);
        header_put(f, f->open);
        net_loop_defer(f->loop->net, &f->loop->turn_end);
    }
    return f->open;
}

static void open_send(struct broker_forward *f)
{
    struct broker_peer_batch *b = f->open;
    f->open = NULL;
    b->number = ++f->last_number;
    b->first_sent_at = broker_loop_now(f->loop);
    if (list_empty(&f->sent) && list_empty(&f->unsent))
        f->progress_at = b->first_sent_at;

    bytes_add(f, b);
    list_push_back(&f->unsent, &b->link);
    send_unsent(f);
    if (b->awaited_count > 0 && !net_timer_is_set(&f->watch_timer))
        net_timer_set(f->loop->net, &f->watch_timer, broker_loop_now(f->loop) + WATCH_USEC);
}

static void request_reply(struct broker_forward *f)
{
    broker_forward_open_batch(f)->wants_reply = true;
}

static void on_confirm_timer(void *arg, usec_t now)
{
    struct broker_forward *f = arg;
    (void)now;
    if (f->cast_bytes > 0 && f->state == BROKER_FORWARD_FLOWING)
        request_reply(f);
}

/* ---- while a reply is late ---- */

static void release_all(struct broker_forward *f, struct list *batches,
                        struct broker_peer_batch *released)
{
    list_each_item (b, batches, struct broker_peer_batch, link) {
        bytes_remove(f, b);
        broker_peer_batch_release(b, released);
        bytes_add(f, b);
    }
}

static void release_publishes(struct broker_forward *f)
{
    struct broker_peer_batch *released = broker_peer_batch_new(f);
    release_all(f, &f->sent, released);
    release_all(f, &f->unsent, released);
    broker_missed_note_unawaited(f);
    broker_peer_batch_end(released, BROKER_OK);
}

static void on_watch_timer(void *arg, usec_t now)
{
    struct broker_forward *f = arg;
    if (!list_empty(&f->waiters) && !may_slow_publishers(f))
        waiters_end(f, &f->waiters, UINT64_MAX);
    if (!list_empty(&f->confirmations) && !is_worth_waiting_for(f))
        waiters_end(f, &f->confirmations, UINT64_MAX);
    if (!list_empty(&f->waiters) || !list_empty(&f->confirmations))
        net_timer_set(f->loop->net, &f->watch_timer, now + WATCH_USEC);

    bool is_awaited =
        f->awaited_bytes > 0 || now < f->watched_until || !list_empty(&f->confirmations);
    if (!is_awaited && !broker_reach_is_silent(f->reach)) {
        f->reach = broker_reach_free(f->reach);
        return;
    }
    if (broker_fate_seems_dead(f)) { /* the failed batches decide from here on */
        f->reach = broker_reach_free(f->reach);
        return;
    }
    net_timer_set(f->loop->net, &f->watch_timer, now + WATCH_USEC);

    if (f->reach == NULL && now >= f->progress_at + WATCH_USEC)
        f->reach = broker_reach_new(f->loop, &f->node, f->epoch);
    if (f->reach != NULL)
        broker_reach_check(f->reach);
    if (f->awaited_bytes > 0 && !broker_fate_must_wait(f))
        release_publishes(f);
}

/* ---- after a failure ---- */

static void record_loss(struct broker_forward *f, size_t count, bool is_qos0)
{
    /* only that node knew the receivers */
    broker_loss_record(f->loop, &(struct broker_loss){.count = count,
                                                      .cause = BROKER_LOSS_NODE_FAILED,
                                                      .is_qos0 = is_qos0});
}

static void record_losses(struct broker_forward *f, const struct broker_peer_batch *b)
{
    size_t awaited_count = 0, other_count = 0;
    for (const struct broker_peer_message *m = b->message; m < b->message + b->message_count; m++) {
        awaited_count += !m->is_report && m->ops != NULL;
        other_count += !m->is_report && m->ops == NULL;
    }

    record_loss(f, awaited_count, /*is_qos0=*/false);
    record_loss(f, other_count, /*is_qos0=*/true);
}

/* All batches for a failed process succeed, and the process learns of them if it comes back. */
static void abandon_all(struct broker_forward *f)
{
    struct list abandoned;
    list_init(&abandoned);
    if (f->open != NULL) /* its messages would follow the gap */
        open_send(f);
    list_pop_each (b, &f->unsent, struct broker_peer_batch, link)
        list_push_back(&abandoned, &b->link);

    list_pop_each (b, &abandoned, struct broker_peer_batch, link) {
        if (b->message_count > 0)
            broker_missed_note(f, BROKER_MISSED_BY_ALL);
        record_losses(f, b);
        batch_end(f, b);
    }
}

static bool is_awaited(const struct broker_peer_message *m, void *arg)
{
    (void)arg;
    return m->ops != NULL;
}

static bool is_unawaited(const struct broker_peer_message *m, void *arg)
{
    return !is_awaited(m, arg);
}

static bool is_obsolete(const struct broker_peer_message *m, void *arg)
{
    (void)arg;
    return m->ops != NULL && m->ops->is_obsolete != NULL && m->ops->is_obsolete(m->arg);
}

/* While this loop was absent, the client may have published later messages at another node. */
static bool is_of_ended_connection(const struct broker_peer_message *m, void *loop)
{
    return m->ops == NULL && m->from_conn_id != 0 && !broker_conn_find(loop, m->from_conn_id);
}

struct removed {
    struct broker_peer_batch *overdue, *obsolete, *lost;
};

static void remove_messages(struct broker_forward *f, struct broker_peer_batch *b,
                            const struct removed *removed)
{
    bool was_absent = f->absent_at >= b->first_sent_at;
    bool is_given_up =
        usec_until(b->first_sent_at, broker_loop_now(f->loop)) > CONTACT_GIVE_UP_USEC;
    bytes_remove(f, b);

    if (b->awaited_count > 0 && broker_contact_is_overdue(f->loop, b->first_sent_at))
        broker_peer_batch_remove(b, is_awaited, NULL, removed->overdue);
    else if (b->awaited_count > 0)
        broker_peer_batch_remove(b, is_obsolete, NULL, removed->obsolete);

    bool leaves_gap = is_given_up && b->message_count > b->awaited_count && !was_absent &&
                      contact_is_view_reliable(broker_contact_get(f->loop), net_clock_now());
    if (is_given_up)
        broker_peer_batch_remove(b, is_unawaited, NULL, removed->lost);
    else if (was_absent && !broker_contact_is_absent(f->loop))
        broker_peer_batch_remove(b, is_of_ended_connection, f->loop, removed->lost);

    if (leaves_gap) {
        broker_missed_note(f, BROKER_MISSED_BY_ALL);
        broker_missed_add_report(f, BROKER_MISSED_BY_ALL, b);
    }
    bytes_add(f, b);
}

/* Removes the messages that must not be repeated. The receiver accepts a gap only before the first
 * batch, so later ones stay even if they are empty. */
static void remove_stale_messages(struct broker_forward *f)
{
    struct removed removed = {broker_peer_batch_new(f), broker_peer_batch_new(f),
                              broker_peer_batch_new(f)};
    list_each_item (b, &f->unsent, struct broker_peer_batch, link) {
        remove_messages(f, b, &removed);
        if (b->message_count == 0 && b == first_of(&f->unsent))
            batch_end(f, b);
    }

    record_losses(f, removed.lost);
    broker_peer_batch_free(removed.lost);
    broker_peer_batch_end(removed.overdue, BROKER_E_UNAVAILABLE);
    broker_peer_batch_end(removed.obsolete, BROKER_E_DISCARDED);
}

static bool awaits_reply(const struct broker_forward *f)
{
    list_each_item (b, &f->sent, const struct broker_peer_batch, link)
        if (b->awaits_reply)
            return true;
    return false;
}

/* Begins again with the first unconfirmed batch, when no reply can come any more. */
static void recover(struct broker_forward *f)
{
    bool is_absent = broker_contact_is_absent(f->loop);
    if (is_absent)
        f->absent_at = broker_loop_now(f->loop);
    if (awaits_reply(f)) {
        broker_forward_schedule_retry(f, RETRY_USEC);
        return;
    }

    while (!list_empty(&f->sent)) {
        struct list *last = f->sent.prev;
        list_del(last);
        list_push_front(&f->unsent, last);
    }
    f->cast_bytes = 0;
    if (broker_fate_has_failed(f))
        abandon_all(f);
    else
        remove_stale_messages(f);

    if (is_absent && !list_empty(&f->unsent))
        broker_forward_schedule_retry(f, CONTACT_POLL_USEC);
    else
        f->state = BROKER_FORWARD_PROBING;
}

static void forward_free(struct broker_forward *f)
{
    waiters_end(f, &f->waiters, UINT64_MAX);
    waiters_end(f, &f->confirmations, UINT64_MAX);
    net_timer_del(f->loop->net, &f->retry_timer);
    net_timer_del(f->loop->net, &f->confirm_timer);
    net_timer_del(f->loop->net, &f->watch_timer);
    broker_reach_free(f->reach);
    list_del(&f->link);
    mem_free(f);
}

/* Repeats failed batches. Also reports missed messages to a process that is back, and frees the state
 * of one that is gone for good. */
static void on_retry_timer(void *arg, usec_t now)
{
    struct broker_forward *f = arg;
    (void)now;
    if (f->state == BROKER_FORWARD_BROKEN)
        recover(f);
    send_unsent(f);

    if (is_idle(f) && broker_fate_is_gone_for_good(f->loop, &f->node, f->epoch)) {
        forward_free(f);
        return;
    }
    for (enum broker_missed who = 0; who < BROKER_MISSED_COUNT; who++)
        broker_missed_report(f, who);
}

/* ---- functions for other files ---- */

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
    list_init(&f->unsent);
    list_init(&f->waiters);
    list_init(&f->confirmations);
    net_timer_init(&f->retry_timer, on_retry_timer, f);
    net_timer_init(&f->confirm_timer, on_confirm_timer, f);
    net_timer_init(&f->watch_timer, on_watch_timer, f);
    list_push_back(&l->peer.forwards, &f->link);
    return f;
}

void broker_forward_watch(struct broker_loop *l, const struct dist_node *to)
{
    struct broker_forward *f = forward_ensure(l, to);
    f->watched_until = broker_loop_now(l) + 2 * CONTACT_SILENCE_USEC;
    net_timer_set_by(l->net, &f->watch_timer, broker_loop_now(l) + WATCH_USEC);
}

bool broker_forward_must_wait(struct broker_loop *l, const struct dist_node *to)
{
    return !broker_peer_view(l) || broker_fate_must_wait(forward_ensure(l, to));
}

/* Too much QoS 0 waits for the process. If it still confirms batches, that is overload, which drops
 * QoS 0 on any broker. Otherwise it hangs or is cut off. */
static void drop_unawaited(struct broker_forward *f, const struct codec_msg *msg)
{
    bool is_silent = usec_until(f->progress_at, broker_loop_now(f->loop)) > CONTACT_REPORT_USEC;
    bool was_absent = broker_contact_is_absent(f->loop) || f->absent_at >= f->progress_at;
    if ((is_silent && !was_absent) || msg->qos > 0)
        broker_missed_note(f, BROKER_MISSED_BY_ALL);
}

bool broker_forward_send(struct broker_loop *l, const struct dist_node *to,
                         const struct broker_loop_link_send *send,
                         const struct broker_forward_ops *ops, void *arg)
{
    if (!broker_peer_view(l))
        return false;

    struct broker_forward *f = forward_ensure(l, to);
    if (ops && f->awaited_bytes > AWAITED_BYTES_MAX)
        return false;
    if (!ops && f->unawaited_bytes > UNAWAITED_BYTES_MAX >> (2 * l->pressure)) {
        drop_unawaited(f, send->msg);
        return false;
    }

    if (f->open && f->open->bytes.n + codec_msg_cost(send->msg) > BATCH_BYTES_MAX)
        open_send(f);

    /* The process was taken for dead, and has missed order 5. Its subscribers must be gone before order 6. */
    if (unlikely(f->missed[BROKER_MISSED_BY_ALL].at != 0))
        broker_missed_add_report(f, BROKER_MISSED_BY_ALL, broker_forward_open_batch(f));

    struct broker_peer_record r = {
        send->tenant->name.view, send->conn_id, send->sub_id, send->qos, send->flags, send->msg};
    struct broker_peer_message message = {.ops = ops, .arg = arg};
    if (!ops)
        message.from_conn_id = send->from_conn_id;
    broker_peer_batch_add(broker_forward_open_batch(f), &r, &message);
    return true;
}

bool broker_forward_is_congested(struct broker_loop *l, const struct dist_node *to)
{
    const struct broker_forward *f = forward_find(l, to);
    if (!f)
        return false;

    /* A camera that has waited brings megabytes in one turn. */
    size_t bytes = f->unawaited_bytes + (f->open ? f->open->bytes.n - f->open->awaited_bytes : 0);
    if (likely(bytes <= BACKLOG_BYTES))
        return false;

    bool is_narrow = broker_loop_now(l) < f->narrow_until;
    return (is_narrow || bytes > BURST_BYTES) && may_slow_publishers(f);
}

void broker_forward_await(struct broker_loop *l, const struct dist_node *to,
                          struct broker_forward_waiter *w)
{
    struct broker_forward *f = forward_find(l, to);
    w->batch_number = f->last_number + (f->open != NULL);
    list_push_back(&f->waiters, &w->link);
    net_timer_set_by(l->net, &f->watch_timer, broker_loop_now(l) + WATCH_USEC);
}

void broker_forward_confirm(struct broker_loop *l,
                            struct broker_forward_waiter *(*make)(void *arg,
                                                                  const struct uuid *node),
                            void *arg)
{
    list_each_item (f, &l->peer.forwards, struct broker_forward, link) {
        struct broker_forward_waiter *w = is_worth_waiting_for(f) ? make(arg, &f->node) : NULL;
        if (w == NULL)
            continue;

        request_reply(f);
        w->batch_number = f->last_number + 1;
        list_push_back(&f->confirmations, &w->link);
        net_timer_set_by(l->net, &f->watch_timer, broker_loop_now(l) + WATCH_USEC);
    }
}

bool broker_forward_has_backlog(struct broker_loop *l, const struct dist_node *to)
{
    const struct broker_forward *f = forward_find(l, to);
    if (!f)
        return false;

    size_t bytes = f->awaited_bytes + (f->open ? f->open->awaited_bytes : 0);
    return (f->has_backlog || bytes > BACKLOG_BYTES) && broker_fate_must_wait(f);
}

bool broker_forward_is_retrying(struct broker_loop *l, const struct dist_node *to)
{
    const struct broker_forward *f = forward_find(l, to);
    return f && f->state != BROKER_FORWARD_FLOWING && !list_empty(&f->unsent);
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

void broker_forward_note_missed(struct broker_loop *l, const struct dist_node *to,
                                enum broker_missed who)
{
    if (!broker_peer_view(l) || broker_fate_is_gone_for_good(l, &to->uuid, to->epoch))
        return;

    struct broker_forward *f = forward_ensure(l, to);
    if (who == BROKER_MISSED_BY_ACKNOWLEDGING)
        broker_missed_note_unawaited(f);
    else
        broker_missed_note(f, who);
}

void broker_forward_flush(struct broker_loop *l)
{
    list_each_item (f, &l->peer.forwards, struct broker_forward, link)
        if (f->open)
            open_send(f);
}

void broker_forward_init(struct broker_loop *l)
{
    list_init(&l->peer.forwards);
}

static void batches_drop(struct broker_forward *f, struct list *batches)
{
    list_pop_each (b, batches, struct broker_peer_batch, link) {
        bytes_remove(f, b);
        b->to = NULL;
        if (!b->awaits_reply) /* otherwise its reply frees it */
            broker_peer_batch_free(b);
    }
}

/* The publishers that wait for done have already been freed. */
void broker_forward_deinit(struct broker_loop *l)
{
    list_each_item (f, &l->peer.forwards, struct broker_forward, link) {
        if (f->open)
            broker_peer_batch_free(f->open);
        batches_drop(f, &f->sent);
        batches_drop(f, &f->unsent);
        forward_free(f);
    }
}
