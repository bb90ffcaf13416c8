/* The end of a session.
 *
 * 1. There is exactly one SESSION_FX_END per session, and it is the last effect.
 * 2. Queued messages are counted as dropped, unless the session goes on. Their charges are returned.
 * 3. DISCONNECT is sent only to MQTT 5.0 clients of open sessions, and CONNACK only to clients that
 *    wait for one.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

/* Decides whether the will must be published. */
static enum session_will_verdict will_verdict(const struct session *s,
                                              const struct session_end *end, bool has_disconnect)
{
    if (s->will == NULL || !end->was_open)
        return SESSION_WILL_NONE;
    if (has_disconnect && end->reason == CODEC_MQTT_RC_NORMAL_DISCONNECTION)
        return SESSION_WILL_NONE; /* [MQTT-3.1.2-10] [MQTT-3.14.4-3] */
    bool is_sent_away =
        end->cause == SESSION_END_BY_SERVER && (end->reason == CODEC_MQTT_RC_SERVER_SHUTTING_DOWN ||
                                                end->reason == CODEC_MQTT_RC_USE_ANOTHER_SERVER);
    if (is_sent_away && s->settings->no_lwt_when_server_shutting_down)
        return SESSION_WILL_SUPPRESS;
    if (is_sent_away && s->expiry_sec > 0)
        return SESSION_WILL_WAIT;
    return SESSION_WILL_DUE; /* [MQTT-3.1.2-8] */
}

#define REFUSED_ID_MAX 1024 /* bytes of a refused client identifier that are kept for reports */

/* Copies the client identifier, user name and topic of a refused CONNECT, as the packet is freed
 * before the host reports them. */
static void save_refused_names(struct session *s, struct session_out *out, struct session_end *end)
{
    const struct codec_mqtt_connect *c = s->handshake != NULL ? &s->handshake->connect : NULL;
    if (c == NULL)
        return;
    if (s->client_id.n == 0 && c->client_id.n > 0)
        str_set(&s->client_id,
                str_view(c->client_id.p,
                         c->client_id.n < REFUSED_ID_MAX ? c->client_id.n : REFUSED_ID_MAX));
    size_t at = out->scratch.n;
    buf_put_str(&out->scratch, c->username);
    buf_put_str(&out->scratch, end->topic);
    end->username = str_view((char *)out->scratch.p + at, c->username.n);
    end->topic = str_view((char *)out->scratch.p + at + c->username.n, end->topic.n);
}

/* The last step of every way to end a session. */
static void finish_session(struct session *s, struct session_out *out, struct session_end end,
                           bool has_disconnect)
{
    if (s->state == SESSION_ST_AUTH || s->state == SESSION_ST_ATTACH)
        end.unanswered_usec = usec_until(s->handshake->connect_at, out->now);
    end.was_open = s->state == SESSION_ST_OPEN;
    end.will = will_verdict(s, &end, has_disconnect);
    end.expiry_sec = s->expiry_sec;
    end.will_delay_sec = s->will_delay_sec < s->expiry_sec ? s->will_delay_sec : s->expiry_sec;
    s->state = SESSION_ST_ENDED;
    if (s->flow != NULL && s->incarnation != 0 && s->expiry_sec > 0)
        session_queue_return_qos0(s, out);
    session_outgoing_drop_queued(s, &out->counts);
    session_alias_free(s);
    save_refused_names(s, out, &end);
    session_handshake_free(s);
    session_uncharge(s, s->charged);
    session_effect_put(out, SESSION_FX_END)->end = end;
}

/* The server ends the session. Sends the reason in CONNACK or, to an open MQTT 5.0 session, in
 * DISCONNECT. */
void session_end_with(struct session *s, struct session_out *out, const struct session_refused *how,
                      const char *why)
{
    struct session_end end = {
        .cause = how->cause, .reason = how->reason, .why = why, .topic = how->topic};
    if (s->state != SESSION_ST_OPEN) {
        size_t before = out->bytes->n;
        session_connack_refuse(s, out, how);
        end.is_silent_refusal = out->bytes->n == before && (s->state != SESSION_ST_WAIT_CONNECT ||
                                                            how->cause == SESSION_END_SERVER_BUSY);
    } else if (s->version == CODEC_MQTT_V5) { /* [MQTT-4.13.2-1] */
        struct codec_mqtt_peer peer = session_peer(s);
        struct codec_mqtt_reasoned d = {.reason = how->reason};
        d.props.user = how->user_props;
        if (s->wants_problem_info && how->reason_string.n > 0)
            CODEC_MQTT_SET(&d.props, REASON_STRING, reason_string, how->reason_string);
        if (how->server_reference.n > 0)
            CODEC_MQTT_SET(&d.props, SERVER_REFERENCE, server_reference, how->server_reference);
        if (codec_mqtt_reasoned_encode(out->bytes, &peer, CODEC_MQTT_DISCONNECT, &d) != 0)
            session_note(out, SESSION_NOTE_OVERSIZE_PACKET_DROPPED, STR(""), "DISCONNECT");
    }
    finish_session(s, out, end, false);
}

void session_end_topic(struct session *s, struct session_out *out, enum session_end_cause cause,
                       uint8_t reason, struct str topic, const char *why)
{
    struct session_refused how = {
        .cause = cause, .reason = reason, .reason_string = str_of(why), .topic = topic};
    session_end_with(s, out, &how, why);
}

void session_end(struct session *s, struct session_out *out, enum session_end_cause cause,
                 uint8_t reason, const char *why)
{
    session_end_topic(s, out, cause, reason, STR(""), why);
}

/* The client has sent DISCONNECT (has_disconnect), or its connection is gone. Nothing is sent to it
 * any more. */
void session_end_by_client(struct session *s, struct session_out *out, enum session_end_cause cause,
                           uint8_t reason, bool has_disconnect)
{
    bool is_by_client = cause != SESSION_END_CLIENT_CHANNEL_ERROR;
    struct session_end end = {.cause = cause, .reason = reason, .is_by_client = is_by_client};
    finish_session(s, out, end, has_disconnect);
}

void session_end_bad_packet(struct session *s, struct session_out *out, int reason, const char *why)
{
    enum session_end_cause cause = SESSION_END_PROTOCOL_VIOLATION;
    if (s->state != SESSION_ST_OPEN)
        cause = SESSION_END_PROTOCOL_ERROR;
    else if (reason == CODEC_MQTT_RC_MALFORMED_PACKET || reason == CODEC_MQTT_RC_PACKET_TOO_LARGE)
        cause = SESSION_END_BAD_PACKET;
    session_end(s, out, cause, (uint8_t)reason, why);
}
