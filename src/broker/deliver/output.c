/* Limits the output of connections while memory is short (admit/limit.c).
 *
 * 1. qos0_bytes_max is 0 (no limit) while the pressure of the loop is below SHED.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/output_priv.h"

#include "broker/admit/limit_priv.h"
#include "broker/deliver/deliver_priv.h"

#define SHED_USEC (50 * USEC_MSEC) /* interval in which the largest queues are searched */
#define UNREAD_SEC 10 /* a client that reads nothing may keep others waiting for memory so long */

void broker_output_begin_turn(struct broker_loop *l, struct session_out *out)
{
    out->now = broker_loop_now(l);
    out->wall_ms = broker_loop_time_ms(l);
    l->pressure = broker_limit_pressure(&l->broker->memory);
    if (l->pressure >= BROKER_PRESSURE_SHED && !net_timer_is_set(&l->deliver.shed_timer))
        net_timer_set(l->net, &l->deliver.shed_timer, out->now);
}

struct session_out *broker_output_prepare(struct broker_conn *c)
{
    struct session_out *out = &c->loop->deliver.out;
    broker_output_set_limits(c, out);
    out->bytes = net_stream_out(c->stream);
    return out;
}

/* Drops the QoS 0 messages of the largest queues. While memory is short, QoS 0 queues stay below
 * half that length. */
static void on_shed_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    l->pressure = broker_limit_pressure(&l->broker->memory);
    if (l->pressure < BROKER_PRESSURE_SHED) {
        l->deliver.qos0_bytes_max = 0;
        return;
    }
    size_t largest = 0;
    list_each_item (c, &l->conns, struct broker_conn, link) {
        size_t n = session_queue_bytes(c->session);
        largest = n > largest ? n : largest;
    }
    l->deliver.qos0_bytes_max = l->pressure == BROKER_PRESSURE_FULL ? 1 : largest / 2 + 1;
    list_each_item (c, &l->conns, struct broker_conn, link) {
        if (largest == 0 || session_queue_bytes(c->session) < largest / 2 ||
            session_queue_shed(c->session, &l->deliver.out) == 0)
            continue;
        broker_count(l, c->tenant, METRIC_MEMORY_SHED, 1);
        broker_deliver_flush_counts(c, &l->deliver.out);
        broker_deliver_update_backpressure(c);
    }
    net_timer_set(l->net, &l->deliver.shed_timer, usec_add(now, SHED_USEC));
}

/* Tells whether the client has read nothing since a call at least UNREAD_SEC ago. */
static bool has_stopped_reading(struct broker_conn *c)
{
    uint32_t now_sec = (uint32_t)(broker_loop_now(c->loop) / USEC_SEC);
    uint32_t position = (uint32_t)net_stream_acked_position(c->stream);
    if (position != c->deliver.large_output.position) {
        c->deliver.large_output.position = position;
        c->deliver.large_output.since_sec = now_sec;
    }
    return now_sec - c->deliver.large_output.since_sec >= UNREAD_SEC;
}

size_t broker_output_release(void *arg, unsigned loop)
{
    struct broker *b = arg;
    size_t sum = 0;
    list_each_item (c, &b->loop[loop].conns, struct broker_conn, link) {
        size_t bytes =
            c->deliver.large_output.is_present && c->stream ? net_stream_out_len(c->stream) : 0;
        c->deliver.large_output.is_present = bytes > 0;
        sum += bytes;
        if (bytes == 0 || !c->is_open || !has_stopped_reading(c))
            continue;
        /* Its messages stay in the inbox. A DISCONNECT would wait behind them. */
        struct session_event ev = {.type = SESSION_EV_KICK};
        ev.kick.cause = SESSION_END_SERVER_BUSY;
        ev.kick.reason = CODEC_MQTT_RC_SERVER_BUSY;
        ev.kick.why = "the client does not read, and other clients wait for its memory";
        broker_conn_step(c, &ev);
        if (c->stream)
            net_stream_abort(c->stream);
    }
    return sum;
}

void broker_output_init(struct broker_loop *l)
{
    net_timer_init(&l->deliver.shed_timer, on_shed_timer, l);
}

void broker_output_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->deliver.shed_timer);
    session_out_deinit(&l->deliver.out);
}
