/* Passes the events of one client to the other files of this directory: connect, incoming,
 * outgoing, subscribe, alias and end. session_check asserts the invariants of README.md.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

struct session_effect *session_effect_put(struct session_out *out, enum session_effect_type type)
{
    if (unlikely(out->effect_count == out->effect_cap))
        out->effect =
            mem_grow(out->effect, &out->effect_cap, out->effect_count + 1, sizeof *out->effect);
    struct session_effect *fx = &out->effect[out->effect_count++];
    fx->type = type;
    return fx;
}

/* Adds an effect that the host only counts or reports. */
void session_note(struct session_out *out, enum session_note_type type, struct str topic,
                  const char *why)
{
    struct session_effect *fx = session_effect_put(out, SESSION_FX_NOTE);
    fx->note.type = type;
    fx->note.topic = topic;
    fx->note.why = why;
}

void session_out_deinit(struct session_out *out)
{
    out->effect = mem_free(out->effect);
    out->sub = mem_free(out->sub);
    out->effect_count = out->effect_cap = out->sub_cap = 0;
    buf_deinit(&out->scratch);
}

struct codec_mqtt_peer session_peer(const struct session *s)
{
    return (struct codec_mqtt_peer){s->version, s->packet_len_max};
}

/* Charges n bytes to the memory budget. Returns 0 or BUDGET_E_FULL. */
int session_charge(struct session *s, uint64_t n)
{
    if (s->budget != NULL && budget_charge_fairly(s->budget, n, s->charged) != 0)
        return BUDGET_E_FULL;
    s->charged += n;
    return 0;
}

void session_uncharge(struct session *s, uint64_t n)
{
    must(s->charged >= n);
    s->charged -= n;
    if (s->budget != NULL)
        budget_return(s->budget, n);
}

int session_charge_for_host(struct session *s, uint64_t n)
{
    return s->state == SESSION_ST_ENDED ? 0 : session_charge(s, n);
}

void session_force_charge(struct session *s, uint64_t n)
{
    if (s->state == SESSION_ST_ENDED)
        return;
    budget_force_charge(s->budget, n);
    s->charged += n;
}

void session_uncharge_for_host(struct session *s, uint64_t n)
{
    if (s->state != SESSION_ST_ENDED)
        session_uncharge(s, n);
}

void session_budget_set(struct session *s, struct budget *budget, uint32_t queue_bytes_max)
{
    budget_force_charge(budget, s->charged);
    if (s->budget != NULL)
        budget_return(s->budget, s->charged);
    s->budget = budget;
    s->queue_bytes_max = queue_bytes_max;
}

/* Resets the properties, then adds Reason String and User Properties if the client accepts them
 * (Request Problem Information). */
void session_problem_info_set(const struct session *s, struct codec_mqtt_props *p,
                              struct str reason_string, struct str user_props)
{
    p->has = 0;
    p->user = str_view("", 0);
    if (!s->wants_problem_info)
        return;
    p->user = user_props.n > 0 ? user_props : p->user;
    if (reason_string.n > 0)
        CODEC_MQTT_SET(p, REASON_STRING, reason_string, reason_string);
}

struct session *session_new(const struct session_conf *conf, usec_t now)
{
    struct session *s = mem_new(sizeof *s);
    s->settings = conf->settings;
    s->budget = conf->budget;
    s->handshake = mem_new(sizeof *s->handshake);
    s->handshake->deadline = usec_add(now, conf->connect_timeout_usec);
    s->handshake->connect_len_max = conf->connect_len_max;
    s->handshake->mqtt3_client_id_len_max = conf->mqtt3_client_id_len_max;
    s->handshake->mqtt5_client_id_len_max = conf->mqtt5_client_id_len_max;
    s->queue_bytes_max = conf->queue_bytes_max;
    s->is_utf8_strict = conf->is_utf8_strict;
    s->wants_problem_info = true; /* the default [MQTT5 3.1.2.11.7] */
    s->receive_max = UINT16_MAX;
    s->client_id = str_dup(str_view("", 0));
    s->last_packet_at = now;
    return s;
}

struct session *session_free(struct session *s)
{
    if (s == NULL)
        return NULL;
    struct session_counts none = {0};
    session_outgoing_drop_queued(s, &none);
    session_outgoing_free(s);
    session_incoming_free(s);
    session_alias_free(s);
    session_handshake_free(s);
    codec_msg_unref(s->will);
    str_free(&s->client_id);
    str_free(&s->ack_user_props);
    str_free(&s->auth_method);
    session_uncharge(s, s->charged);
    return mem_free(s);
}

/* Tells whether the next packet may be processed now. */
static bool is_ready(const struct session *s)
{
    switch ((enum session_state)s->state) {
    case SESSION_ST_WAIT_CONNECT:
        return true;
    case SESSION_ST_AUTH:
        return s->awaits_auth_packet;
    case SESSION_ST_OPEN:
        return s->in == NULL || !session_incoming_is_full(s);
    case SESSION_ST_ATTACH:
    case SESSION_ST_ENDED:
        break;
    }
    return false;
}

void session_keep_alive_restart(struct session *s, usec_t at)
{
    if (at > s->last_packet_at)
        s->last_packet_at = at;
}

bool session_is_ready(const struct session *s)
{
    return is_ready(s);
}

static void on_pingreq(struct session *s, struct codec_mqtt_packet *p, struct session_out *out)
{
    int r = codec_mqtt_ping_decode(p);
    if (r != 0) {
        session_end_bad_packet(s, out, r, p->why);
        return;
    }
    COUNT(&out->counts, pings, 1);
    codec_mqtt_ping_encode(out->bytes, CODEC_MQTT_PINGRESP); /* [MQTT-3.12.4-1] */
}

/* See the column "sent by" of MQTT5 3.14.2.1. */
static bool is_client_disconnect_reason(uint8_t reason)
{
    switch (reason) {
    case CODEC_MQTT_RC_NORMAL_DISCONNECTION:
    case CODEC_MQTT_RC_DISCONNECT_WITH_WILL:
    case CODEC_MQTT_RC_UNSPECIFIED_ERROR:
    case CODEC_MQTT_RC_MALFORMED_PACKET:
    case CODEC_MQTT_RC_PROTOCOL_ERROR:
    case CODEC_MQTT_RC_IMPLEMENTATION_SPECIFIC_ERROR:
    case CODEC_MQTT_RC_TOPIC_NAME_INVALID:
    case CODEC_MQTT_RC_RECEIVE_MAXIMUM_EXCEEDED:
    case CODEC_MQTT_RC_TOPIC_ALIAS_INVALID:
    case CODEC_MQTT_RC_PACKET_TOO_LARGE:
    case CODEC_MQTT_RC_MESSAGE_RATE_TOO_HIGH:
    case CODEC_MQTT_RC_QUOTA_EXCEEDED:
    case CODEC_MQTT_RC_ADMINISTRATIVE_ACTION:
    case CODEC_MQTT_RC_PAYLOAD_FORMAT_INVALID:
        return true;
    default:
        return false;
    }
}

static void on_disconnect(struct session *s, struct codec_mqtt_packet *p, struct session_out *out)
{
    struct codec_mqtt_reasoned d;
    int r = codec_mqtt_reasoned_decode(p, s->version, &d);
    if (r == 0 && !is_client_disconnect_reason(d.reason)) {
        p->why = "MQTT5 3.14.2.1: only servers give this reason";
        r = CODEC_MQTT_RC_PROTOCOL_ERROR;
    }
    if (r == 0 && CODEC_MQTT_HAS(&d.props, SERVER_REFERENCE)) {
        p->why = "MQTT5 3.14.2.2.5: only servers refer to another";
        r = CODEC_MQTT_RC_PROTOCOL_ERROR;
    }
    if (r == 0 && CODEC_MQTT_HAS(&d.props, SESSION_EXPIRY_INTERVAL)) {
        if (s->expiry_sec == 0 && d.props.session_expiry_sec != 0 &&
            !s->settings->force_transient) {
            p->why = "MQTT5 3.14.2.2.2: session expiry after none at CONNECT";
            r = CODEC_MQTT_RC_PROTOCOL_ERROR;
        } else if (s->expiry_sec != 0) {
            uint32_t max = session_settings_expiry_sec_max(s->settings);
            s->expiry_sec = d.props.session_expiry_sec > max ? max : d.props.session_expiry_sec;
        }
    }
    if (r != 0) {
        session_end_bad_packet(s, out, r, p->why);
        return;
    }
    session_end_by_client(s, out, SESSION_END_BY_CLIENT, d.reason, /*has_disconnect=*/true);
}

bool session_has_spoken(const struct session *s)
{
    return s->has_spoken;
}

static void on_open_session_packet(struct session *s, struct codec_mqtt_packet *p,
                                   struct session_out *out)
{
    s->has_spoken |= p->type != CODEC_MQTT_DISCONNECT;
    switch ((enum codec_mqtt_type)p->type) {
    case CODEC_MQTT_PUBLISH:
        if (unlikely(s->is_opening))
            session_opening_shorten(s, out->now);
        session_incoming_publish(s, p, out);
        return;
    case CODEC_MQTT_PUBACK:
    case CODEC_MQTT_PUBREC:
    case CODEC_MQTT_PUBCOMP:
        session_outgoing_ack(s, p, out);
        return;
    case CODEC_MQTT_PUBREL:
        session_incoming_pubrel(s, p, out);
        return;
    case CODEC_MQTT_SUBSCRIBE:
    case CODEC_MQTT_UNSUBSCRIBE:
        session_subscribe(s, p, out);
        return;
    case CODEC_MQTT_PINGREQ:
        on_pingreq(s, p, out);
        return;
    case CODEC_MQTT_DISCONNECT:
        on_disconnect(s, p, out);
        return;
    case CODEC_MQTT_AUTH:
        session_connect_auth(s, p, out);
        return;
    case CODEC_MQTT_CONNECT:
        session_end(s, out, SESSION_END_PROTOCOL_VIOLATION, CODEC_MQTT_RC_PROTOCOL_ERROR,
                    "MQTT-3.1.0-2: second CONNECT");
        return;
    case CODEC_MQTT_CONNACK:
    case CODEC_MQTT_SUBACK:
    case CODEC_MQTT_UNSUBACK:
    case CODEC_MQTT_PINGRESP:
        break;
    }
    session_end(s, out, SESSION_END_PROTOCOL_VIOLATION, CODEC_MQTT_RC_PROTOCOL_ERROR,
                "a packet that only servers send");
}

static void on_packet(struct session *s, struct codec_mqtt_packet *p, struct session_out *out)
{
    if (unlikely(s->state == SESSION_ST_ENDED))
        return;
    must(is_ready(s) ||
         (s->state == SESSION_ST_OPEN &&
          (session_may_overtake(p) || session_is_request(p) || p->type == CODEC_MQTT_DISCONNECT)));
    s->last_packet_at = out->now;
    if (likely(s->state == SESSION_ST_OPEN))
        on_open_session_packet(s, p, out);
    else if (s->state == SESSION_ST_WAIT_CONNECT)
        session_connect(s, p, out);
    else
        session_connect_auth(s, p, out);
}

static void reset_effects(struct session_out *out)
{
    out->effect_count = 0;
    out->scratch.n = 0;
}

void session_packet(struct session *s, struct codec_mqtt_packet *p, struct session_out *out)
{
    reset_effects(out);
    on_packet(s, p, out);
}

/* The host has routed the publish with this token: a short form of SESSION_EV_PUBLISHED. */
void session_published(struct session *s, uint64_t token, uint8_t reason, struct session_out *out)
{
    struct session_published p = {.token = token, .reason = reason};
    reset_effects(out);
    if (s->state != SESSION_ST_OPEN)
        return;
    bool was_ready = is_ready(s);
    session_incoming_done(s, &p, out);
    if (!was_ready && is_ready(s))
        session_effect_put(out, SESSION_FX_RESUME);
}

/* One and a half keep alive times after the last packet [MQTT-3.1.2-22]. */
static usec_t keep_alive_deadline(const struct session *s)
{
    return s->keep_alive_sec > 0 ? s->last_packet_at + s->keep_alive_sec * (USEC_SEC * 3 / 2)
                                 : USEC_NEVER;
}

/* The time at which a client that acknowledges nothing counts as stalled. */
static usec_t stall_deadline(const struct session *s)
{
    const struct session_flow *f = s->flow;
    usec_t timeout_sec =
        (usec_t)(s->settings->max_resend_times * s->settings->resend_timeout_seconds);
    if (f == NULL || f->inflight + f->leased_count == 0 || f->is_stalled || timeout_sec == 0)
        return USEC_NEVER;
    return usec_add(f->progress_at,
                    timeout_sec > USEC_NEVER / USEC_SEC ? USEC_NEVER : timeout_sec * USEC_SEC);
}

/* Processes the deadlines for CONNECT, keep alive, reading pauses and acknowledgements. */
static void on_tick(struct session *s, struct session_out *out)
{
    if (s->state != SESSION_ST_OPEN) {
        if (out->now >= s->handshake->deadline)
            session_end(s, out, SESSION_END_CONNECT_TIMEOUT, CODEC_MQTT_RC_UNSPECIFIED_ERROR,
                        s->state == SESSION_ST_WAIT_CONNECT
                            ? "no CONNECT in time"
                            : "its CONNECT was not answered in time");
        return;
    }
    if (s->flow != NULL && s->flow->overflow_why != NULL) {
        session_end(s, out, SESSION_END_OUT_OF_TENANT_RESOURCE, CODEC_MQTT_RC_QUOTA_EXCEEDED,
                    s->flow->overflow_why);
        return;
    }
    if (!is_ready(s)) /* the server does not read now, so the client is not idle */
        s->last_packet_at = out->now;
    if (out->now >= keep_alive_deadline(s)) {
        session_end(s, out, SESSION_END_IDLE, CODEC_MQTT_RC_KEEP_ALIVE_TIMEOUT,
                    "MQTT-3.1.2-22: keep alive");
        return;
    }
    if (s->in != NULL && s->in->paused_until != 0 && out->now >= s->in->paused_until)
        s->in->paused_until = 0;
    if (out->now >= session_opening_deadline(s))
        session_opening_end(s, out);
    if (out->now >= session_window_deadline(s)) {
        session_window_widen(s, out->now);
        session_outgoing_send_queued(s, out);
    }
    if (out->now >= stall_deadline(s)) {
        s->flow->is_stalled = true;
        session_note(out, SESSION_NOTE_STALLED, STR(""), NULL);
    }
}

usec_t session_deadline(const struct session *s)
{
    if (s->state == SESSION_ST_ENDED)
        return USEC_NEVER;
    if (s->state != SESSION_ST_OPEN)
        return s->handshake->deadline;
    if (s->flow != NULL && s->flow->overflow_why != NULL)
        return s->last_packet_at; /* has passed */
    usec_t at = usec_min(keep_alive_deadline(s), session_opening_deadline(s));
    if (s->in != NULL && s->in->paused_until != 0)
        at = usec_min(at, s->in->paused_until);
    return usec_min(at, usec_min(stall_deadline(s), session_window_deadline(s)));
}

static bool is_connecting(const struct session *s)
{
    return s->state == SESSION_ST_AUTH || s->state == SESSION_ST_ATTACH;
}

static void on_connection_lost(struct session *s, bool is_by_client, struct session_out *out)
{
    enum session_end_cause cause =
        is_by_client ? SESSION_END_BY_CLIENT : SESSION_END_CLIENT_CHANNEL_ERROR;
    if (s->state == SESSION_ST_AUTH && s->auth_method.n > 0)
        cause = SESSION_END_ENHANCED_AUTH_ABORT_BY_CLIENT;
    session_end_by_client(s, out, cause, /*reason=*/0, /*has_disconnect=*/false);
}

/* Results of the host. Results that come after the session has moved on are ignored. */
static void on_host_result(struct session *s, const struct session_event *ev,
                           struct session_out *out)
{
    bool is_open = s->state == SESSION_ST_OPEN;
    switch (ev->type) {
    case SESSION_EV_AUTH_CONTINUE:
        if (s->state == SESSION_ST_AUTH || is_open)
            session_connect_send_challenge(s, ev, out);
        break;
    case SESSION_EV_AUTHENTICATED:
        if (s->state == SESSION_ST_AUTH || is_open)
            session_connect_authenticated(s, &ev->authenticated, out);
        break;
    case SESSION_EV_REFUSED:
        if (is_connecting(s) || is_open)
            session_connect_refused(s, &ev->refused, out);
        break;
    case SESSION_EV_ATTACHED:
        if (s->state == SESSION_ST_ATTACH)
            session_connect_attached(s, &ev->attached, out);
        break;
    case SESSION_EV_PUBLISHED:
        if (is_open)
            session_incoming_done(s, &ev->published, out);
        break;
    case SESSION_EV_RELEASED:
        if (is_open)
            session_incoming_released(s, ev->released.packet_id, out);
        break;
    case SESSION_EV_SUBSCRIBED:
    case SESSION_EV_UNSUBSCRIBED:
        if (is_open)
            session_subscribed(
                s, ev->type == SESSION_EV_SUBSCRIBED ? CODEC_MQTT_SUBACK : CODEC_MQTT_UNSUBACK,
                &ev->subscribed, out);
        break;
    case SESSION_EV_COMMITTED:
        if (is_open)
            session_outgoing_committed(s, out);
        break;
    case SESSION_EV_PACKET:
    case SESSION_EV_BAD_FRAME:
    case SESSION_EV_WRITABLE:
    case SESSION_EV_TICK:
    case SESSION_EV_LOST:
    case SESSION_EV_KICK:
    case SESSION_EV_SETTINGS:
        break;
    }
}

static const char *bad_frame_text(const struct session_event *ev)
{
    if (ev->bad_frame_why)
        return ev->bad_frame_why;
    return ev->bad_frame == CODEC_MQTT_E_TOO_LARGE ? "longer than the Maximum Packet Size"
                                                   : "no packet";
}

void session_step(struct session *s, const struct session_event *ev, struct session_out *out)
{
    reset_effects(out);
    if (s->state == SESSION_ST_ENDED)
        return;
    bool was_ready = is_ready(s);
    switch (ev->type) {
    case SESSION_EV_PACKET:
        on_packet(s, ev->packet, out);
        return;
    case SESSION_EV_BAD_FRAME:
        s->last_packet_at = out->now;
        session_end_bad_packet(s, out, ev->bad_frame, bad_frame_text(ev));
        return;
    case SESSION_EV_WRITABLE:
        if (s->state == SESSION_ST_OPEN)
            session_outgoing_send_queued(s, out);
        break;
    case SESSION_EV_TICK:
        on_tick(s, out);
        break;
    case SESSION_EV_LOST:
        on_connection_lost(s, ev->lost.is_by_client, out);
        break;
    case SESSION_EV_KICK:
        session_end_with(s, out, &ev->kick, ev->kick.why);
        break;
    case SESSION_EV_SETTINGS:
        s->settings = ev->renewed.settings;
        session_ack_user_props_set(s, ev->renewed.ack_user);
        if (s->state == SESSION_ST_OPEN) /* the window may have grown */
            session_outgoing_send_queued(s, out);
        break;
    case SESSION_EV_AUTH_CONTINUE:
    case SESSION_EV_AUTHENTICATED:
    case SESSION_EV_REFUSED:
    case SESSION_EV_ATTACHED:
    case SESSION_EV_PUBLISHED:
    case SESSION_EV_RELEASED:
    case SESSION_EV_SUBSCRIBED:
    case SESSION_EV_UNSUBSCRIBED:
    case SESSION_EV_COMMITTED:
        on_host_result(s, ev, out);
        break;
    }
    if (!was_ready && is_ready(s))
        session_effect_put(out, SESSION_FX_RESUME);
}

enum session_state session_state_get(const struct session *s)
{
    return (enum session_state)s->state;
}

size_t session_packet_len_max(const struct session *s)
{
    if (s->state != SESSION_ST_OPEN)
        return s->handshake != NULL ? s->handshake->connect_len_max : 0;
    size_t n = (size_t)s->settings->max_user_payload_bytes + PACKET_HEADROOM;
    return n < CODEC_MQTT_PACKET_MAX ? n : CODEC_MQTT_PACKET_MAX;
}

struct str session_sent_client_id(const struct session *s)
{
    struct str name = session_client_id(s);
    return s->client_prefix_len == 0
               ? name
               : str_view(name.p + s->client_prefix_len, name.n - s->client_prefix_len);
}

struct str session_client_id(const struct session *s)
{
    return s->client_id.view;
}

unsigned session_version(const struct session *s)
{
    return s->version;
}

bool session_is_persistent(const struct session *s)
{
    return s->incarnation != 0 || (is_connecting(s) && s->expiry_sec > 0);
}

bool session_is_resumable(const struct session *s)
{
    return s->expiry_sec > 0 || !s->is_clean_start;
}

void session_will_drop(struct session *s)
{
    s->will = codec_msg_unref(s->will);
    s->will_delay_sec = 0;
}

const struct codec_msg *session_will(const struct session *s)
{
    return s->will;
}

uint32_t session_expiry_sec(const struct session *s)
{
    return s->expiry_sec;
}

uint16_t session_keep_alive_sec(const struct session *s)
{
    return s->keep_alive_sec;
}
