/* Ends a connection whose client has connected again.
 *
 * A sensor publishes, says DISCONNECT and closes. It is back at once, while these packets still wait unread
 * behind a SUBSCRIBE, at a gate, or for the next turn. Ending the connection now would lose the message and
 * publish the will. So a connection whose client has finished sending ends by itself, at the end of its input.
 * The new one waits for that.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/takeover_priv.h"

#include "broker/client/input_priv.h"
#include "broker/client/overtake_priv.h"
#include "broker/publish/room_priv.h"
#include "net/pace.h"

/* For input without a certain end. The next CONNECT of the client must not fail for it. */
#define INPUT_USEC_MAX CONTACT_OPERATION_USEC
#define CHECK_USEC (50 * USEC_MSEC)
#define BEHIND_BYTES ((size_t)16 << 10) /* less input cannot fill a TCP window */

void broker_takeover_end(struct broker_conn *c)
{
    broker_conn_kick(c, SESSION_END_KICKED, CODEC_MQTT_RC_SESSION_TAKEN_OVER);
}

/* A device may switch its radio off without closing the connection. */
static bool has_finished_sending(struct broker_conn *c)
{
    if (net_stream_is_closed_by_peer(c->stream))
        return true;
    if (!c->is_open)
        return false;

    struct buf bytes = {0};
    struct codec_mqtt_packet packet;
    if (net_stream_is_held(c->stream))
        (void)net_stream_prefetch(c->stream);
    bool has_disconnect = broker_overtake_next_disconnect(c, &bytes, &packet);
    buf_deinit(&bytes);
    return has_disconnect;
}

/* A gateway has written an upload, said DISCONNECT and closed. But the end is still in its own send buffer, as
 * this node has not read the rest yet. */
static bool is_behind(struct broker_conn *c)
{
    uint8_t byte;
    return c->is_open && net_stream_has_unread(c->stream) &&
           (!net_stream_is_held(c->stream) ||
            net_stream_peek(c->stream, BEHIND_BYTES, &byte, 1) > 0);
}

/* A rate limit can stretch the input to minutes, and a wait for room has no end. All other waits have one. */
static bool is_restrained(const struct broker_conn *c)
{
    return c->is_slowed || broker_room_is_waiting(c);
}

bool broker_takeover_await_input(struct broker_conn *c)
{
    if (!c->stream)
        return false;

    bool has_finished = has_finished_sending(c);
    if (!has_finished && !is_behind(c))
        return false;

    if (!has_finished || is_restrained(c)) {
        if (c->client.takeover_checks_left == 0)
            return false;
        c->client.takeover_checks_left--;
    }

    c->client.is_taken_over = true;
    c->ends_at = broker_loop_now(c->loop) + CHECK_USEC;
    net_timer_set_by(c->loop->net, &c->timer, c->ends_at);
    return true;
}

static void end_or_await_input(struct broker_conn *c)
{
    if (c->client.is_taken_over)
        return;

    usec_t usec = c->ends_at != 0 ? usec_until(broker_loop_now(c->loop), c->ends_at) : USEC_NEVER;
    c->client.takeover_checks_left = (uint8_t)(usec_min(usec, INPUT_USEC_MAX) / CHECK_USEC);
    if (!broker_takeover_await_input(c))
        broker_takeover_end(c);
}

void broker_takeover_begin(struct broker_conn *c)
{
    /* Packets that have arrived before the new connection may wait for the next turn, or for the tick. */
    if (broker_input_is_put_off(c) ||
        (c->is_open && c->stream && net_stream_has_unread(c->stream) &&
         net_pace_defer_to_tick(c->loop->net, &c->loop->tick)))
        buf_put(&c->loop->taken_over, &c->conn_id, sizeof c->conn_id);
    else
        end_or_await_input(c);
}

void broker_takeover_on_tick(void *arg)
{
    struct broker_loop *l = arg;
    for (size_t at = 0; at < l->taken_over.n; at += sizeof(uint64_t)) {
        uint64_t conn_id;
        memcpy(&conn_id, l->taken_over.p + at, sizeof conn_id);
        struct broker_conn *c = broker_conn_find(l, conn_id);
        if (c && c->is_open)
            end_or_await_input(c);
    }
    buf_deinit(&l->taken_over);
}
