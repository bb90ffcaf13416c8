/* Sends messages from one loop to another.
 *
 * 1. Messages from one loop to another arrive in order.
 * 2. `pending_bytes` has the bytes of all batches between two loops that have not been delivered,
 *    including the open batch.
 * 3. A batch is delivered over several turns if one would get long. Later batches and markers wait
 *    behind it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/loop_link_priv.h"

#include "base/mem.h"
#include "broker/core/conn_priv.h"
#include "broker/route/target_priv.h"
#include "net/mailbox.h"

#define COPY_MAX 4096                      /* above this size a reference costs less than a copy */
#define SPARE_MAX 16                       /* empty batches kept for reuse */
#define BATCH_KEEP_MAX ((size_t)256 << 10) /* a larger batch is freed instead */
#define INBOX_DIVISOR 4 /* fewer messages may be on their way than a receiver can queue */
#define PENDING_BYTES_MIN ((size_t)64 << 10)
#define PENDING_BYTES_MAX                                                                          \
    ((size_t)1 << 20) /* as much as the publishers of a loop send in one turn */
#define QOS0_BYTES_MAX                                                                             \
    ((size_t)2 << 20)             /* the batch of one turn is delivered while the next fills */
#define BUSY_USEC (10 * USEC_SEC) /* a loop counts as busy so long after it has put messages off */

struct broker_batch {
    struct net_mailbox_item item;
    struct broker_batch *next;
    struct broker_loop *from, *to;
    struct buf bytes; /* records, aligned to 8 bytes */
    size_t delivered_bytes;
    struct list arrived; /* link in that list of `to` */
    struct list markers; /* that have arrived behind it */
};

/* The texts of the message follow the record, unless `msg_ref` refers to the message. */
struct record {
    struct broker_loop_link_send send;
    struct codec_msg *msg_ref;
    uint32_t len; /* length including the texts */
    /* without `msg_ref`: the receiver sets its views to the texts that follow */
    struct codec_msg msg;
};

static void on_batch(void *arg, struct net_mailbox_item *item);
static void on_timer(void *arg, usec_t now);
static void batch_drop(struct broker_batch *b);

void broker_loop_link_init(struct broker_loop *l, broker_loop_link_receive *receive)
{
    unsigned n = l->broker->loop_count;
    l->deliver.loop_link.receive = receive;
    l->deliver.loop_link.open = mem_new(n * sizeof(struct broker_batch *));
    l->deliver.loop_link.pending_bytes = mem_new(n * sizeof(*l->deliver.loop_link.pending_bytes));
    /* The bytes of the batches are limited, so their number needs no limit. */
    l->deliver.loop_link.mailbox = net_mailbox_new(l->net, SIZE_MAX, on_batch, l);
    list_init(&l->deliver.loop_link.arrived);
    net_timer_init(&l->deliver.loop_link.timer, on_timer, l);
}

static struct broker_batch *batch_free(struct broker_batch *b)
{
    if (b)
        buf_deinit(&b->bytes);
    return mem_free(b);
}

void broker_loop_link_deinit(struct broker_loop *l)
{
    if (!l->deliver.loop_link.open)
        return;

    net_timer_del(l->net, &l->deliver.loop_link.timer);
    list_pop_each (b, &l->deliver.loop_link.arrived, struct broker_batch, arrived)
        batch_drop(b);

    for (unsigned i = 0; i < l->broker->loop_count; i++)
        batch_free(l->deliver.loop_link.open[i]);
    while (l->deliver.loop_link.spare) {
        struct broker_batch *b = l->deliver.loop_link.spare;
        l->deliver.loop_link.spare = b->next;
        batch_free(b);
    }
    l->deliver.loop_link.open = mem_free(l->deliver.loop_link.open);
    l->deliver.loop_link.pending_bytes = mem_free(l->deliver.loop_link.pending_bytes);
    l->deliver.loop_link.mailbox = net_mailbox_free(l->deliver.loop_link.mailbox);
}

static struct broker_batch *batch_ensure(struct broker_loop *l, unsigned to)
{
    struct broker_batch *b = l->deliver.loop_link.open[to];
    if (b)
        return b;
    b = l->deliver.loop_link.spare;
    if (b) {
        l->deliver.loop_link.spare = b->next;
        l->deliver.loop_link.spare_count--;
    } else {
        b = mem_new(sizeof(*b));
    }
    b->from = l;
    b->to = &l->broker->loop[to];
    l->deliver.loop_link.open[to] = b;
    net_loop_defer(l->net, &l->turn_end);
    return b;
}

static size_t views_len(const struct codec_msg *m)
{
    return m->topic.n + m->payload.n + m->props.n + m->publisher.n;
}

static uint8_t *put_view(uint8_t *at, struct str s)
{
    if (s.n)
        memcpy(at, s.p, s.n);
    return at + s.n;
}

/* Appends the message to the batch for loop `to`: a small one as a copy, a large one by
 * reference. */
void broker_loop_link_put(struct broker_loop *l, unsigned to,
                          const struct broker_loop_link_send *send)
{
    const struct codec_msg *m = send->msg;
    _Atomic uint64_t *pending = &l->broker->loop[to].deliver.loop_link.pending_bytes[l->index];
    size_t n = views_len(m);
    bool is_by_ref = n > COPY_MAX;
    size_t len = (sizeof(struct record) + (is_by_ref ? 0 : n) + 7) & ~(size_t)7;
    atomic_fetch_add_explicit(pending, len + (is_by_ref ? n : 0), memory_order_relaxed);
    struct broker_batch *b = batch_ensure(l, to);
    struct record *r = (struct record *)(void *)buf_reserve(&b->bytes, len);
    b->bytes.n += len;
    r->send = *send;
    r->len = (uint32_t)len;
    r->msg_ref = is_by_ref ? codec_msg_keep(m) : NULL;
    memcpy(&r->msg, m, sizeof(*m));
    if (!is_by_ref) {
        uint8_t *at = put_view((uint8_t *)(r + 1), m->topic);
        at = put_view(at, m->payload);
        at = put_view(at, m->props);
        put_view(at, m->publisher);
    }
}

static uint64_t pending_bytes_to(const struct broker_loop *l, unsigned to)
{
    return atomic_load_explicit(&l->broker->loop[to].deliver.loop_link.pending_bytes[l->index],
                                memory_order_relaxed);
}

static bool has_pending_above(const struct broker_loop *l, size_t bytes)
{
    for (unsigned i = 0; i < l->broker->loop_count; i++)
        if (pending_bytes_to(l, i) > bytes)
            return true;
    return false;
}

bool broker_loop_link_is_full(const struct broker_loop *l)
{
    return has_pending_above(l, BROKER_LOOP_LINK_BYTES_MAX);
}

bool broker_loop_link_is_full_for(const struct broker_loop *l, unsigned to)
{
    return pending_bytes_to(l, to) > BROKER_LOOP_LINK_BYTES_MAX;
}

bool broker_loop_link_is_congested(const struct broker_loop *l)
{
    return has_pending_above(l, PENDING_BYTES_MAX);
}

/* The bytes that may be on their way to a loop before c waits: a part of what a receiver can queue
 * in messages of this size. */
static size_t pending_bytes_max(const struct broker_conn *c, const struct codec_msg *m)
{
    if (!c)
        return PENDING_BYTES_MAX;

    size_t n = session_settings_qos0_count_max(&c->settings->value) / INBOX_DIVISOR;
    n *= sizeof(struct record) + views_len(m);
    return n < PENDING_BYTES_MIN   ? PENDING_BYTES_MIN
           : n > PENDING_BYTES_MAX ? PENDING_BYTES_MAX
                                   : n;
}

bool broker_loop_link_is_behind(const struct broker_loop *l, unsigned to,
                                const struct broker_conn *c, const struct codec_msg *m)
{
    const struct broker_loop_link *link = &l->broker->loop[to].deliver.loop_link;
    uint64_t bytes = pending_bytes_to(l, to);
    if (likely(bytes <= PENDING_BYTES_MIN))
        return false;

    /* Each of these messages may have thousands of receivers there, and those of others wait behind. */
    if (broker_loop_now(l) < atomic_load_explicit(&link->busy_until, memory_order_relaxed))
        return true;
    return bytes > (m->qos > 0 ? pending_bytes_max(c, m) : QOS0_BYTES_MAX);
}

bool broker_loop_link_is_busy(const struct broker_loop *l)
{
    return broker_loop_link_has_own(l) || has_pending_above(l, QOS0_BYTES_MAX);
}

bool broker_loop_link_has_own(const struct broker_loop *l)
{
    return pending_bytes_to(l, l->index) > 0;
}

void broker_loop_link_flush(struct broker_loop *l)
{
    for (unsigned i = 0; i < l->broker->loop_count; i++) {
        struct broker_batch *b = l->deliver.loop_link.open[i];
        if (!b)
            continue;
        int r = net_mailbox_push(l->broker->loop[i].deliver.loop_link.mailbox, l->net, &b->item);
        must(r == 0);
        l->deliver.loop_link.open[i] = NULL;
    }
}

/* A marker follows the batches to each loop that has some, and returns. */
struct await {
    struct broker_loop *loop;
    broker_loop_link_done *done;
    void *arg;
    unsigned markers_left;
    struct marker {
        struct net_message message;
        struct await *await;
        struct list link; /* in broker_batch.markers */
    } marker[];
};

static void await_end_if_complete(struct await *a)
{
    if (a->markers_left > 0)
        return;
    a->done(a->loop, a->arg);
    mem_free(a);
}

static void on_marker_back(struct net_loop *here, struct net_message *message)
{
    struct await *a = container_of(message, struct marker, message)->await;
    (void)here;
    a->markers_left--;
    await_end_if_complete(a);
}

static void on_marker(struct net_loop *here, struct net_message *message)
{
    struct marker *marker = container_of(message, struct marker, message);
    const struct broker_loop *from = marker->await->loop;
    struct list *arrived = &from->broker->loop[net_loop_index(here)].deliver.loop_link.arrived;
    if (list_empty(arrived))
        net_loop_post(here, from->net, message, on_marker_back);
    else
        list_push_back(&container_of(arrived->prev, struct broker_batch, arrived)->markers,
                       &marker->link);
}

/* The marker follows the batches of this loop to the one that waits for them. */
static void on_marker_at_sender(struct net_loop *here, struct net_message *message)
{
    const struct broker_loop *to = container_of(message, struct marker, message)->await->loop;
    broker_loop_link_flush(&to->broker->loop[net_loop_index(here)]);
    net_loop_post(here, to->net, message, on_marker);
}

bool broker_loop_link_has_pending(const struct broker_loop *l)
{
    const struct broker *b = l->broker;
    for (unsigned i = 0; i < b->loop_count && !b->is_stopping; i++)
        if (atomic_load(&b->loop[i].deliver.loop_link.pending_bytes[l->index]) > 0)
            return true;
    return false;
}

static struct await *await_new(struct broker_loop *l, broker_loop_link_done *done, void *arg)
{
    struct await *a = mem_new(sizeof *a + l->broker->loop_count * sizeof *a->marker);
    *a = (struct await){.loop = l, .done = done, .arg = arg};
    return a;
}

static struct net_message *marker_begin(struct await *a, unsigned loop)
{
    a->markers_left++;
    a->marker[loop].await = a;
    return &a->marker[loop].message;
}

void broker_loop_link_await(struct broker_loop *l, broker_loop_link_done *done, void *arg)
{
    const struct broker *b = l->broker;
    struct await *a = await_new(l, done, arg);
    for (unsigned i = 0; i < b->loop_count && !b->is_stopping; i++) {
        if (atomic_load(&b->loop[i].deliver.loop_link.pending_bytes[l->index]) == 0)
            continue;
        broker_loop_link_flush(l);
        net_loop_post(l->net, b->loop[i].net, marker_begin(a, i), on_marker);
    }
    await_end_if_complete(a);
}

void broker_loop_link_await_incoming(struct broker_loop *l, broker_loop_link_done *done, void *arg)
{
    const struct broker *b = l->broker;
    struct await *a = await_new(l, done, arg);
    for (unsigned i = 0; i < b->loop_count && !b->is_stopping; i++)
        if (atomic_load(&l->deliver.loop_link.pending_bytes[i]) > 0)
            net_loop_post(l->net, b->loop[i].net, marker_begin(a, i), on_marker_at_sender);
    await_end_if_complete(a);
}

static struct str take_view(const char **at, struct str s)
{
    struct str v = {*at, s.n};
    *at += s.n;
    return v;
}

static void receive_record(struct broker_loop *l, struct record *r)
{
    if (r->msg_ref) {
        r->send.msg = r->msg_ref;
        l->deliver.loop_link.receive(l, &r->send);
        codec_msg_unref(r->msg_ref);
        return;
    }
    struct codec_msg *m = &r->msg;
    const char *at = (const char *)(r + 1);
    m->topic = take_view(&at, m->topic);
    m->payload = take_view(&at, m->payload);
    m->props = take_view(&at, m->props);
    m->publisher = take_view(&at, m->publisher);
    atomic_init(&m->refs, 0);
    r->send.msg = m;
    l->deliver.loop_link.receive(l, &r->send);
}

/* The broker is being freed: nobody gets the rest of the batch. */
static void batch_drop(struct broker_batch *b)
{
    for (size_t at = b->delivered_bytes; at < b->bytes.n;) {
        struct record *r = (struct record *)(void *)(b->bytes.p + at);
        at += r->len;
        codec_msg_unref(r->msg_ref);
    }

    list_pop_each (marker, &b->markers, struct marker, link)
        if (--marker->await->markers_left == 0)
            mem_free(marker->await);
    batch_free(b);
}

/* Returns the markers behind a delivered batch, and keeps its memory for reuse. */
static void batch_end(struct broker_loop *l, struct broker_batch *b)
{
    list_del(&b->arrived);
    list_pop_each (marker, &b->markers, struct marker, link)
        net_loop_post(l->net, marker->await->loop->net, &marker->message, on_marker_back);

    b->bytes.n = b->delivered_bytes = 0;
    if (l->deliver.loop_link.spare_count >= SPARE_MAX || b->bytes.cap > BATCH_KEEP_MAX) {
        batch_free(b);
        return;
    }
    b->next = l->deliver.loop_link.spare;
    l->deliver.loop_link.spare = b;
    l->deliver.loop_link.spare_count++;
}

/* Delivers messages until the turn has lasted `until`. Returns true after the last one of the batch. */
static bool batch_deliver(struct broker_loop *l, struct broker_batch *b, usec_t until)
{
    uint64_t bytes = 0;
    for (size_t count = 0; b->delivered_bytes < b->bytes.n; count++) {
        if (broker_targets_is_clock_due(l, count, bytes) && net_loop_turn_usec(l->net) >= until)
            break;
        struct record *r = (struct record *)(void *)(b->bytes.p + b->delivered_bytes);
        b->delivered_bytes += r->len;
        bytes += r->len + (r->msg_ref ? views_len(r->msg_ref) : 0);
        receive_record(l, r);
    }

    atomic_fetch_sub(&l->deliver.loop_link.pending_bytes[b->from->index], bytes);
    return b->delivered_bytes == b->bytes.n;
}

static void deliver_arrived(struct broker_loop *l, usec_t until)
{
    struct broker_loop_link *link = &l->deliver.loop_link;
    for (struct broker_batch *b; (b = list_first(&link->arrived, struct broker_batch, arrived));) {
        if (!batch_deliver(l, b, until)) {
            net_timer_set(l->net, &link->timer, broker_loop_now(l) + 1);
            return;
        }
        batch_end(l, b);
    }
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    deliver_arrived(l, net_loop_slice_end(l->net));

    /* One long turn can be a pause of the host. A second one is the work of these messages. */
    if (!list_empty(&l->deliver.loop_link.arrived))
        atomic_store_explicit(&l->deliver.loop_link.busy_until, now + BUSY_USEC,
                              memory_order_relaxed);
}

static void on_batch(void *arg, struct net_mailbox_item *item)
{
    struct broker_loop *l = arg;
    struct broker_batch *b = container_of(item, struct broker_batch, item);
    bool is_put_off = !list_empty(&l->deliver.loop_link.arrived);
    list_init(&b->markers);
    list_push_back(&l->deliver.loop_link.arrived, &b->arrived);
    if (!is_put_off)
        deliver_arrived(l, NET_LOOP_LONG_TURN_USEC);
}
