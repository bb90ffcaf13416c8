/* Limits the output of connections while memory is short (admit/limit.c).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/output_priv.h"

#include "broker/admit/shortage_priv.h"

#define UNREAD_SEC 10 /* a client that reads nothing may keep others waiting for memory so long */

void broker_output_begin_turn(struct broker_loop *l, struct session_out *out)
{
    out->now = broker_loop_now(l);
    out->wall_ms = broker_loop_time_ms(l);
    l->pressure = broker_shortage_pressure(&l->broker->memory);
    if (l->pressure > BROKER_PRESSURE_NONE)
        broker_shortage_watch(l);
    if (l->pressure >= BROKER_PRESSURE_SHED && !net_timer_is_set(&l->deliver.shed_timer))
        net_timer_set(l->net, &l->deliver.shed_timer, out->now);
}

struct budget *broker_output_tenant_memory(void *arg, struct str tenant)
{
    struct broker_tenant *t = broker_tenant_find(arg, tenant);
    return t != NULL ? &t->memory : NULL;
}

struct blob_pool *broker_output_payloads(void *arg, struct str tenant)
{
    struct broker_tenant *t = broker_tenant_find(arg, tenant);
    return t != NULL ? t->payloads : NULL;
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
        size_t bytes = c->has_large_output && c->stream ? net_stream_out_len(c->stream) : 0;
        c->has_large_output = bytes > 0;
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
