/* Finds the packets that overtake a waiting PUBLISH of their client.
 *
 * Answers and requests have a position each, so that a request that waits holds up no ping.
 * PUBREL never overtakes: a repeated PUBLISH before it would then count as a new message.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/overtake_priv.h"

#include "broker/admit/access_priv.h"
#include "broker/publish/room_priv.h"

#define FIXED_HEADER_MAX 5
#define PACKET_BYTES_MAX ((size_t)64 << 10) /* a longer packet waits for its turn */

/* A session that has just ended takes no packets, but its input is still searched. */
static size_t packet_len_max(const struct broker_conn *c)
{
    bool has_ended = session_state_get(c->session) == SESSION_ST_ENDED;
    return has_ended ? CODEC_MQTT_PACKET_MAX : session_packet_len_max(c->session);
}

/* Sets the type and the length of the packet at this offset. */
static bool peek_header(const struct broker_conn *c, size_t offset, struct codec_mqtt_packet *out)
{
    uint8_t bytes[FIXED_HEADER_MAX];
    size_t n = net_stream_peek(c->stream, offset, bytes, sizeof bytes);
    int r = codec_mqtt_frame_of(session_version(c->session), str_view(bytes, n), packet_len_max(c),
                                out);
    return (r == 0 || r == CODEC_MQTT_E_MORE) && out->len > 0;
}

/* Completes the packet of peek_header. */
static bool peek_packet(const struct broker_conn *c, size_t offset, struct buf *bytes,
                        struct codec_mqtt_packet *packet)
{
    if (packet->len > PACKET_BYTES_MAX)
        return false;

    uint8_t *copy = buf_reserve(bytes, packet->len);
    size_t n = net_stream_peek(c->stream, offset, copy, packet->len);
    return codec_mqtt_frame_of(session_version(c->session), str_view(copy, n), packet_len_max(c),
                               packet) == 0;
}

bool broker_overtake_next_answer(struct broker_conn *c, struct buf *bytes,
                                 struct codec_mqtt_packet *out)
{
    while (peek_header(c, c->client.ahead_bytes, out)) {
        /* Other waits end soon, and the messages before a DISCONNECT are then published. */
        bool is_disconnect = out->type == CODEC_MQTT_DISCONNECT;
        if (is_disconnect && !broker_room_is_waiting(c))
            return false;

        bool overtakes = is_disconnect || session_may_overtake(out);
        if (overtakes && !peek_packet(c, c->client.ahead_bytes, bytes, out))
            return false;
        c->client.ahead_bytes += (uint32_t)out->len;
        if (overtakes)
            return true;
    }
    return false;
}

bool broker_overtake_next_disconnect(struct broker_conn *c, struct buf *bytes,
                                     struct codec_mqtt_packet *out)
{
    for (size_t offset = 0; peek_header(c, offset, out); offset += out->len)
        if (out->type == CODEC_MQTT_DISCONNECT)
            return peek_packet(c, offset, bytes, out);
    return false;
}

bool broker_overtake_withdraws_will(struct broker_conn *c)
{
    struct buf bytes = {0};
    struct codec_mqtt_packet packet;
    if (!c->stream || !(c->is_waiting || c->is_slowed))
        return false;

    bool is_normal = broker_overtake_next_disconnect(c, &bytes, &packet) &&
                     (packet.body.n == 0 || packet.body.p[0] == CODEC_MQTT_RC_NORMAL_DISCONNECTION);
    buf_deinit(&bytes);
    return is_normal;
}

bool broker_overtake_next_request(struct broker_conn *c, struct buf *bytes,
                                  struct codec_mqtt_packet *out)
{
    /* One request at a time keeps their order. */
    if (!broker_room_is_waiting(c) || c->subscribing + c->unsubscribing > 0)
        return false;

    while (peek_header(c, c->client.requested_bytes, out) && out->type != CODEC_MQTT_DISCONNECT) {
        bool overtakes = session_is_request(out);
        if (overtakes && (!peek_packet(c, c->client.requested_bytes, bytes, out) ||
                          broker_access_must_wait(c, out)))
            return false;
        c->client.requested_bytes += (uint32_t)out->len;
        if (overtakes)
            return true;
    }
    return false;
}
