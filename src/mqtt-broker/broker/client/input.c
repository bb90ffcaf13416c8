/* Keeps the input of one client from taking the time or the memory of the others.
 *
 * Time: one read can bring thousands of packets, and each of them can have thousands of receivers. So a
 * connection gets a *slice* of some milliseconds, and is then *put off* until a later turn. In a turn that
 * is long already, it is put off before its first packet. Those that have brought little input and have
 * had no slice continue first, so an ordinary client does not wait behind all that have too much to do.
 * The others take turns by tenant, so the picture of a camera waits for no uploads of another tenant.
 *
 * Memory: a connection is not read while its client does not read the answers, or while there is no memory
 * for the rest of its large packet.
 *
 * 1. An open connection with is_put_off is in one queue, and this file has paused its stream.
 * 2. The queue of a tenant is in put_off.heavy exactly while it has entries.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/input_priv.h"

#include "broker/admit/limit_priv.h"
#include "broker/admit/shortage_priv.h"
#include "broker/core/slow_priv.h"

/* Deliveries stop far below. A program may send millions of messages before it reads the first PUBACK. */
#define UNREAD_BYTES_MAX ((size_t)16 << 20)
/* The same while memory is short, and while it is full. */
#define UNREAD_BYTES_SHORT ((size_t)256 << 10)
#define UNREAD_BYTES_MIN ((size_t)32 << 10)
#define LARGE_PACKET_BYTES ((size_t)32 << 10)
/* A thousand connections that each bring a full read of pings need no second slice, but a second in all. */
#define LIGHT_INPUT_BYTES ((size_t)4 << 10)
/* Some larger packets cost no more than that. */
#define LIGHT_PACKETS_MAX 8u
#define LIGHT_PACKETS_BYTES ((size_t)128 << 10)
#define UNREAD_PAUSE_USEC (100 * USEC_MSEC)
#define MEMORY_PAUSE_USEC (20 * USEC_MSEC)

/* ---- time ---- */

static void put_off(struct broker_conn *c, bool is_heavy)
{
    struct broker_loop *l = c->loop;
    struct broker_input_queue *q = &l->client.put_off.light;
    if (is_heavy) {
        q = &c->tenant->loop[l->index].heavy_input;
        if (q->ids.n == 0)
            list_push_back(&l->client.put_off.heavy, &q->link);
    }

    c->client.is_put_off = true;
    net_stream_pause(c->stream);
    buf_put(&q->ids, &c->conn_id, sizeof c->conn_id);
    net_timer_set_by(l->net, &l->client.put_off.timer, broker_loop_now(l) + 1);
}

static uint64_t queue_pop(struct broker_input_queue *q)
{
    uint64_t conn_id;
    memcpy(&conn_id, q->ids.p + q->at, sizeof conn_id);
    q->at += sizeof conn_id;
    if (2 * q->at >= q->ids.n) {
        buf_drop(&q->ids, q->at);
        q->at = 0;
    }
    return conn_id;
}

static bool is_light(struct str input)
{
    if (input.n <= LIGHT_INPUT_BYTES || input.n > LIGHT_PACKETS_BYTES)
        return input.n <= LIGHT_INPUT_BYTES;

    struct codec_mqtt_packet packet;
    for (unsigned count = 0; codec_mqtt_frame(input, input.n, &packet) == 0; count++) {
        if (count == LIGHT_PACKETS_MAX)
            return false;
        input = str_view(input.p + packet.len, input.n - packet.len);
    }
    return true;
}

void broker_input_yield(struct broker_conn *c)
{
    put_off(c, /*is_heavy=*/true);
}

static void give_slice(struct broker_loop *l, uint64_t conn_id)
{
    struct broker_conn *c = broker_conn_find(l, conn_id);
    if (!c || !c->is_open)
        return;
    c->client.is_put_off = false;
    net_stream_resume(c->stream);
    net_stream_read_now(c->stream);
}

/* These two give slices until the turn has lasted `until`, and one at least. */
static void continue_light(struct broker_loop *l, usec_t until)
{
    struct broker_input_queue *q = &l->client.put_off.light;
    while (q->ids.n > 0) {
        give_slice(l, queue_pop(q));
        if (net_loop_turn_usec(l->net) >= until)
            return;
    }
}

static void continue_heavy(struct broker_loop *l, usec_t until)
{
    struct list *tenants = &l->client.put_off.heavy;
    while (!list_empty(tenants)) {
        struct broker_input_queue *q =
            container_of(list_pop_front(tenants), struct broker_input_queue, link);
        uint64_t conn_id = queue_pop(q);
        if (q->ids.n > 0)
            list_push_back(tenants, &q->link);
        else
            buf_deinit(&q->ids);

        give_slice(l, conn_id);
        if (net_loop_turn_usec(l->net) >= until)
            return;
    }
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_put_off *waiting = &l->client.put_off;
    usec_t began = net_loop_turn_usec(l->net);

    l->is_giving_turns = true;
    continue_light(l, net_loop_slice_end(l->net));
    continue_heavy(l, began + BROKER_INPUT_SLICE_USEC);
    l->is_giving_turns = false;

    if (l->taken_over.n > 0)
        net_loop_defer(l->net, &l->tick);
    if (waiting->light.ids.n > 0 || !list_empty(&waiting->heavy))
        net_timer_set(l->net, &waiting->timer, now + 1);
}

/* ---- memory ---- */

bool broker_input_has_unread_answers(struct broker_conn *c)
{
    if (likely(net_stream_out_len(c->stream) < UNREAD_BYTES_MIN))
        return false;

    /* Large payloads are not in this buffer. */
    size_t bytes = usec_min(net_stream_out(c->stream)->n, net_stream_out_len(c->stream));
    enum broker_pressure pressure = broker_limit_pressure_of(c);
    if (pressure < BROKER_PRESSURE_SHED)
        return bytes >= c->listener->out_bytes_max + UNREAD_BYTES_MAX;

    /* A dashboard that is behind with its feed has much output too, but its commands must be read. Answers
     * that come from the stores are not counted, so the sum has a bound as well. */
    size_t answers = usec_min(broker_limit_answer_bytes(c), bytes);
    return answers >= (pressure == BROKER_PRESSURE_FULL ? UNREAD_BYTES_MIN : UNREAD_BYTES_SHORT) ||
           bytes >= c->listener->out_bytes_max + UNREAD_BYTES_SHORT;
}

bool broker_input_must_pause(struct broker_conn *c, struct str input, usec_t began)
{
    struct broker_loop *l = c->loop;
    if (!c->is_open)
        return false;

    if (unlikely(broker_input_has_unread_answers(c))) {
        broker_shortage_check(c);
        broker_slow_pause(c, UNREAD_PAUSE_USEC);
        return true;
    }

    /* The PUBACK of an ordinary client needs ten turns of three nodes. So while others have too much to do,
     * they get only one slice of each turn together. */
    struct broker_put_off *waiting = &l->client.put_off;
    bool is_late = began >= NET_LOOP_LONG_TURN_USEC;
    if (likely(!is_late && list_empty(&waiting->heavy)) || l->is_giving_turns)
        return false;

    bool is_heavy = !is_light(input);
    if (is_late || is_heavy)
        put_off(c, is_heavy);
    return is_late || is_heavy;
}

void broker_input_await_packet(struct broker_conn *c, size_t len)
{
    if (len >= LARGE_PACKET_BYTES && c->is_open) {
        if (!broker_limit_begin_large_packet(c, len)) {
            broker_count(c->loop, c->tenant, METRIC_MEMORY_SLOWED, 1);
            broker_slow_pause(c, MEMORY_PAUSE_USEC);
            return;
        }
    }
    net_stream_set_read_min(c->stream, len);
}

void broker_input_end_packet(struct broker_conn *c)
{
    broker_limit_end_large_packet(c);
}

void broker_input_init(struct broker_loop *l)
{
    list_init(&l->client.put_off.heavy);
    net_timer_init(&l->client.put_off.timer, on_timer, l);
}

void broker_input_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->client.put_off.timer);
    buf_deinit(&l->client.put_off.light.ids);
    list_pop_each (q, &l->client.put_off.heavy, struct broker_input_queue, link)
        buf_deinit(&q->ids);
}
