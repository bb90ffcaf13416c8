/* Processes CONNECT up to CONNACK, and re-authentication.
 *
 * 1. A client gets one CONNACK. A CONNACK that refuses is followed by the end of the connection
 *    [MQTT-3.2.2-5].
 * 2. A connection that meets a passing failure, or is taken over, is closed without CONNACK. Libraries
 *    reconnect after a closed connection, but some never do after a refusal.
 * 3. The views of the pending CONNECT are valid until CONNACK.
 * 4. A CONNECT that the settings of the tenant forbid is refused before the host attaches anything.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

#define RC(name) CODEC_MQTT_RC_##name
/* A packet can have 5 bytes more, but Paho for Python accepts no larger Maximum Packet Size. */
#define ANNOUNCED_PACKET_SIZE_MAX 268435455

void session_handshake_free(struct session *s)
{
    if (s->handshake == NULL)
        return;
    buf_deinit(&s->handshake->body);
    buf_deinit(&s->handshake->scratch);
    buf_deinit(&s->handshake->connack_data);
    s->handshake = mem_free(s->handshake);
}

/* The MQTT 3 return code for a reason. 0: none fits, so the connection is only closed. */
static uint8_t mqtt3_return_code(uint8_t reason)
{
    switch (reason) {
    case RC(UNSUPPORTED_PROTOCOL_VERSION):
        return 1;
    case RC(CLIENT_IDENTIFIER_NOT_VALID):
        return 2;
    case RC(UNSPECIFIED_ERROR):
    case RC(IMPLEMENTATION_SPECIFIC_ERROR):
    case RC(SERVER_UNAVAILABLE):
    case RC(SERVER_BUSY):
    case RC(QUOTA_EXCEEDED):
    case RC(USE_ANOTHER_SERVER):
    case RC(SERVER_MOVED):
    case RC(CONNECTION_RATE_EXCEEDED):
    case RC(SERVER_SHUTTING_DOWN):
        return 3;
    case RC(BAD_USER_NAME_OR_PASSWORD):
    case RC(BAD_AUTHENTICATION_METHOD):
        return 4;
    case RC(NOT_AUTHORIZED):
    case RC(BANNED):
        return 5;
    default:
        return 0;
    }
}

/* The same CONNECT may succeed a moment later, or at another node. */
static bool is_passing_failure(const struct session_refused *r)
{
    switch (r->reason) {
    case RC(UNSPECIFIED_ERROR):
    case RC(IMPLEMENTATION_SPECIFIC_ERROR):
    case RC(SERVER_UNAVAILABLE):
    case RC(SERVER_BUSY):
    case RC(SERVER_SHUTTING_DOWN):
    case RC(USE_ANOTHER_SERVER):
        return true;
    default:
        return false;
    }
}

void session_connack_refuse(struct session *s, struct session_out *out,
                            const struct session_refused *r)
{
    struct codec_mqtt_peer peer = session_peer(s);
    struct codec_mqtt_connack c = {.reason = r->reason};
    if (s->version == 0 /* the protocol version of the client is unknown */ ||
        r->reason == RC(SESSION_TAKEN_OVER))
        return;
    if (is_passing_failure(r) && !s->settings->refuse_connect_when_unavailable)
        return;

    if (s->version != CODEC_MQTT_V5) {
        c.reason = mqtt3_return_code(r->reason);
        if (c.reason == 0)
            return;
    } else if (!codec_mqtt_reason_is_allowed(r->reason, CODEC_MQTT_CONNACK)) {
        c.reason = RC(UNSPECIFIED_ERROR);
    }
    c.props.user = r->user_props;
    if (s->wants_problem_info && r->reason_string.n > 0)
        CODEC_MQTT_SET(&c.props, REASON_STRING, reason_string, r->reason_string);
    if (r->server_reference.n > 0)
        CODEC_MQTT_SET(&c.props, SERVER_REFERENCE, server_reference, r->server_reference);
    if (r->auth_data.n > 0 && s->auth_method.n > 0) {
        CODEC_MQTT_SET(&c.props, AUTHENTICATION_METHOD, auth_method, s->auth_method.view);
        CODEC_MQTT_SET(&c.props, AUTHENTICATION_DATA, auth_data, r->auth_data);
    }
    if (codec_mqtt_connack_encode(out->bytes, &peer, &c) != 0)
        session_note(out, SESSION_NOTE_OVERSIZE_PACKET_DROPPED, STR(""), "CONNACK");
}

/* Makes the checks that do not depend on the tenant. Returns 0, or a reason code with *out_cause
 * and *why. */
static uint8_t connect_check(const struct session *s, const struct codec_mqtt_connect *c,
                             enum session_end_cause *out_cause, const char **why)
{
    uint32_t id_len_max = c->version == CODEC_MQTT_V5 ? s->handshake->mqtt5_client_id_len_max
                                                      : s->handshake->mqtt3_client_id_len_max;
    bool is_v5 = c->version == CODEC_MQTT_V5;
    *out_cause = SESSION_END_IDENTIFIER_REJECTED;
    *why = "MQTT-3.1.3-8: client identifier";
    if (id_len_max != 0 && c->client_id.n > id_len_max)
        return RC(CLIENT_IDENTIFIER_NOT_VALID);
    if (c->client_id.n == 0 && !is_v5 && (c->version == CODEC_MQTT_V31 || !c->is_clean))
        return RC(CLIENT_IDENTIFIER_NOT_VALID);
    *out_cause = SESSION_END_MALFORMED_CLIENT_IDENTIFIER;
    if (!str_is_utf8(c->client_id) || (s->is_utf8_strict && codec_mqtt_has_control(c->client_id)))
        return is_v5 ? RC(CLIENT_IDENTIFIER_NOT_VALID) : RC(MALFORMED_PACKET);
    *out_cause = SESSION_END_MALFORMED_USERNAME;
    *why = "MQTT-3.1.3-11: user name";
    if (!str_is_utf8(c->username) || (s->is_utf8_strict && codec_mqtt_has_control(c->username)))
        return RC(MALFORMED_PACKET);
    *out_cause = SESSION_END_MALFORMED_WILL_TOPIC;
    *why = "MQTT-3.1.3-10: will topic";
    if (c->has_will && !str_is_utf8(c->will.topic))
        return RC(MALFORMED_PACKET);
    return 0;
}

/* A bridge of MQTT 5 requests No Local and Retain As Published itself. A bridge of MQTT 3 sets a
 * bit of the protocol level, or (mosquitto with try_private false) can only be recognised by the
 * topic of its will. */
static bool is_bridge(const struct codec_mqtt_connect *c)
{
    bool has_bridge_will =
        c->has_will && str_has_prefix(c->will.topic, STR("$SYS/broker/connection/"));
    return c->is_bridge || has_bridge_will;
}

/* Stores the options of CONNECT that apply to the whole connection. */
static void store_options(struct session *s, const struct codec_mqtt_connect *c)
{
    const struct codec_mqtt_props *p = &c->props;
    s->version = c->version;
    s->keep_alive_sec = c->keep_alive_sec;
    s->is_clean_start = c->is_clean;
    s->is_bridge = c->version != CODEC_MQTT_V5 && is_bridge(c);
    s->obeys_receive_max = c->version == CODEC_MQTT_V5 && !is_bridge(c);
    if (CODEC_MQTT_HAS(p, REQUEST_PROBLEM_INFORMATION))
        s->wants_problem_info = p->request_problem_info != 0;
    if (CODEC_MQTT_HAS(p, MAXIMUM_PACKET_SIZE))
        s->packet_len_max = p->packet_len_max;
    if (CODEC_MQTT_HAS(p, RECEIVE_MAXIMUM))
        s->receive_max = p->receive_max;
    if (CODEC_MQTT_HAS(p, TOPIC_ALIAS_MAXIMUM))
        s->alias_max = p->topic_alias_max;
    if (CODEC_MQTT_HAS(p, AUTHENTICATION_METHOD) && p->auth_method.n > 0)
        s->auth_method = str_dup(p->auth_method);
}

static void refuse_protocol_version(struct session *s, struct session_out *out, uint8_t level,
                                    const char *why)
{
    if (level > CODEC_MQTT_V5 && level < 0x80)
        s->version = CODEC_MQTT_V5; /* the newest version in which the server can answer */
    else if (level != 0)
        s->version = CODEC_MQTT_V311;
    session_end(s, out, SESSION_END_UNACCEPTED_PROTOCOL_VER, RC(UNSUPPORTED_PROTOCOL_VERSION), why);
}

/* Processes the first packet of a connection. After a valid CONNECT, asks the host to authenticate
 * the client. */
void session_connect(struct session *s, struct codec_mqtt_packet *p, struct session_out *out)
{
    struct session_handshake *handshake = s->handshake;
    enum session_end_cause cause;
    const char *why;
    if (p->type != CODEC_MQTT_CONNECT) {
        session_end(s, out, SESSION_END_PROTOCOL_ERROR, RC(PROTOCOL_ERROR),
                    "MQTT-3.1.0-1: CONNECT comes first");
        return;
    }
    if (session_charge(s, p->body.n) != 0) {
        session_end(s, out, SESSION_END_SERVER_BUSY, RC(SERVER_BUSY), "no memory for a CONNECT");
        return;
    }
    handshake->connect_at = out->now;
    buf_put_str(&handshake->body, p->body);
    p->body = buf_str(&handshake->body);
    int r = codec_mqtt_connect_decode(p, &handshake->scratch, &handshake->connect);
    if (r == RC(UNSUPPORTED_PROTOCOL_VERSION)) {
        refuse_protocol_version(s, out, handshake->connect.version, p->why);
        return;
    }
    if (r != 0) {
        s->version = handshake->connect.version;
        session_end_bad_packet(s, out, r, p->why);
        return;
    }
    store_options(s, &handshake->connect);
    uint8_t reason = connect_check(s, &handshake->connect, &cause, &why);
    if (reason != 0) {
        session_end_topic(s, out, cause, reason,
                          cause == SESSION_END_MALFORMED_WILL_TOPIC ? handshake->connect.will.topic
                                                                    : STR(""),
                          why);
        return;
    }
    s->state = SESSION_ST_AUTH;
    s->is_auth_running = true;
    session_effect_put(out, SESSION_FX_AUTHENTICATE)->connect = &handshake->connect;
}

/* Processes a packet during enhanced authentication, or an AUTH that begins re-authentication.
 * Passes a valid AUTH to the host. */
void session_connect_auth(struct session *s, struct codec_mqtt_packet *p, struct session_out *out)
{
    struct codec_mqtt_reasoned a;
    bool is_open = s->state == SESSION_ST_OPEN;
    int r = 0;
    if (p->type == CODEC_MQTT_DISCONNECT && !is_open) {
        session_end_by_client(s, out, SESSION_END_ENHANCED_AUTH_ABORT_BY_CLIENT, /*reason=*/0,
                              /*has_disconnect=*/false);
        return;
    }
    p->why = "MQTT-4.12.0-1: no AUTH is expected";
    if (p->type != CODEC_MQTT_AUTH)
        r = RC(PROTOCOL_ERROR);
    if (r == 0)
        r = codec_mqtt_reasoned_decode(p, s->version, &a);
    if (r == 0 && (s->auth_method.n == 0 || s->is_auth_running)) {
        p->why = "MQTT-4.12.0-7: no AUTH is expected";
        r = RC(PROTOCOL_ERROR);
    }
    if (r == 0 &&
        a.reason != (s->awaits_auth_packet ? RC(CONTINUE_AUTHENTICATION) : RC(RE_AUTHENTICATE))) {
        p->why = "MQTT-4.12.0-3: reason of AUTH";
        r = RC(PROTOCOL_ERROR);
    }
    if (r == 0 && !(CODEC_MQTT_HAS(&a.props, AUTHENTICATION_METHOD) &&
                    str_eq(a.props.auth_method, s->auth_method.view))) {
        p->why = "MQTT-4.12.1-1: authentication method changed";
        r = RC(PROTOCOL_ERROR);
    }
    if (r != 0) {
        session_end_bad_packet(s, out, r, p->why);
        return;
    }
    s->is_auth_running = true;
    s->awaits_auth_packet = false;
    struct session_effect *fx = session_effect_put(out, SESSION_FX_AUTH);
    fx->auth.method = s->auth_method.view;
    fx->auth.data =
        CODEC_MQTT_HAS(&a.props, AUTHENTICATION_DATA) ? a.props.auth_data : str_view("", 0);
    fx->auth.is_reauth = is_open;
}

static void auth_put(struct session *s, struct session_out *out, uint8_t reason, struct str data,
                     struct str reason_string, struct str user_props)
{
    struct codec_mqtt_peer peer = session_peer(s);
    struct codec_mqtt_reasoned a = {.reason = reason};
    session_problem_info_set(s, &a.props, reason_string, user_props);
    CODEC_MQTT_SET(&a.props, AUTHENTICATION_METHOD, auth_method, s->auth_method.view);
    if (data.n > 0)
        CODEC_MQTT_SET(&a.props, AUTHENTICATION_DATA, auth_data, data);
    if (codec_mqtt_reasoned_encode(out->bytes, &peer, CODEC_MQTT_AUTH, &a) != 0)
        session_note(out, SESSION_NOTE_OVERSIZE_PACKET_DROPPED, STR(""), "AUTH");
}

void session_connect_send_challenge(struct session *s, const struct session_event *ev,
                                    struct session_out *out)
{
    if (!s->is_auth_running)
        return;
    /* A challenge is only allowed if the client sent an authentication method [MQTT-4.12.0-6]. */
    must(s->auth_method.n > 0);
    s->is_auth_running = false;
    s->awaits_auth_packet = true;
    auth_put(s, out, RC(CONTINUE_AUTHENTICATION), ev->auth.data, ev->auth.reason_string,
             ev->auth.user);
}

static bool is_version_enabled(const struct session *s)
{
    return s->version == CODEC_MQTT_V5    ? s->settings->mqtt5_enabled
           : s->version == CODEC_MQTT_V31 ? s->settings->mqtt3_enabled
                                          : s->settings->mqtt4_enabled;
}

/* Checks the will against the settings. Returns 0, or a reason code with *out_cause and *why. */
static uint8_t will_check(const struct session *s, const struct codec_mqtt_will *will,
                          enum session_end_cause *out_cause, const char **why)
{
    const struct session_settings *settings = s->settings;
    struct codec_topic_limits limits = session_settings_topic_limits(settings);
    *out_cause = SESSION_END_PROTOCOL_VIOLATION;
    *why = "will larger than MaxLastWillBytes or MaxUserPayloadBytes";
    if ((int64_t)will->len > settings->max_last_will_bytes ||
        (int64_t)will->payload.n > settings->max_user_payload_bytes)
        return RC(PACKET_TOO_LARGE);
    *why = "MQTT-3.2.2-13: retained wills are switched off";
    if (will->is_retain && !settings->retain_enabled)
        return RC(RETAIN_NOT_SUPPORTED);
    *why = "MQTT-3.2.2-12: will QoS above MaximumQoS";
    if (will->qos > settings->maximum_qos)
        return RC(QOS_NOT_SUPPORTED);
    *why = "MQTT5 3.1.3.2.3: will payload is not UTF-8";
    if (will->is_utf8 && settings->payload_format_validation_enabled &&
        !str_is_utf8_text(will->payload))
        return RC(PAYLOAD_FORMAT_INVALID);
    *why = "MQTT-3.3.2-14: response topic empty or with a wildcard";
    if (will->response_topic.p != NULL &&
        codec_topic_name_check(will->response_topic, NULL) == CODEC_TOPIC_E_INVALID)
        return RC(PROTOCOL_ERROR);
    *out_cause = SESSION_END_INVALID_TOPIC;
    *why = codec_topic_unsupported(will->topic);
    if (*why != NULL)
        return RC(TOPIC_NAME_INVALID);
    int r = codec_topic_name_check(will->topic, &limits);
    *why = r == CODEC_TOPIC_E_LIMIT ? SESSION_TOPIC_TOO_LONG : "will topic";
    return r != 0 ? RC(TOPIC_NAME_INVALID) : 0;
}

/* The Session Expiry Interval that the server grants; 0: the session ends with its connection. */
static uint32_t granted_expiry_sec(const struct session *s, const struct codec_mqtt_connect *c,
                                   bool is_transient)
{
    const struct session_settings *settings = s->settings;
    if (is_transient || settings->force_transient)
        return 0;
    if (c->version != CODEC_MQTT_V5)
        return c->is_clean ? 0 : session_settings_default_expiry_sec(settings);
    int64_t requested =
        CODEC_MQTT_HAS(&c->props, SESSION_EXPIRY_INTERVAL) ? c->props.session_expiry_sec : 0;
    if (requested == 0)
        return 0;
    requested = requested < settings->min_session_expiry_seconds
                    ? settings->min_session_expiry_seconds
                    : requested;
    uint32_t max = session_settings_expiry_sec_max(settings);
    return requested > max ? max : (uint32_t)requested;
}

static void will_save(struct session *s, const struct codec_mqtt_connect *c)
{
    struct codec_msg m = {.topic = c->will.topic,
                          .payload = c->will.payload,
                          .props = c->will.props,
                          .publisher = s->client_id.view,
                          .expiry_sec = c->will.expiry_sec,
                          .has_expiry = c->will.has_expiry,
                          .qos = c->will.qos,
                          .is_retain = c->will.is_retain,
                          .is_utf8 = c->will.is_utf8};
    s->will = codec_msg_keep(&m);
    s->will_delay_sec = c->will.delay_sec;
}

void session_ack_user_props_set(struct session *s, struct str user_props)
{
    str_set(&s->ack_user_props, s->version == CODEC_MQTT_V5 ? user_props : STR(""));
}

/* Returns false if the name would be longer than a client identifier can be. */
static bool client_id_set(struct session *s, struct str sent, const struct session_authenticated *a)
{
    s->is_assigned_id = sent.n == 0;
    struct str id = s->is_assigned_id || a->replaces_client_id ? a->assigned_client_id : sent;
    must(id.n > 0);
    if (a->client_prefix.n + id.n > UINT16_MAX)
        return false;

    struct buf name = {0};
    buf_put_str(&name, a->client_prefix);
    buf_put_str(&name, id);
    str_set(&s->client_id, buf_str(&name));
    s->client_prefix_len = (uint16_t)a->client_prefix.n;
    buf_deinit(&name);
    return true;
}

/* The client is authenticated. Checks its CONNECT against the settings of its tenant, then asks the
 * host to attach the session. */
static void admit_client(struct session *s, const struct session_authenticated *a,
                         struct session_out *out)
{
    struct session_handshake *handshake = s->handshake;
    const struct codec_mqtt_connect *c = &handshake->connect;
    enum session_end_cause cause;
    const char *why;
    s->settings = a->settings;
    if (!s->settings->outgoing_topic_alias)
        s->alias_max = 0;
    if (!is_version_enabled(s)) {
        session_end(s, out, SESSION_END_UNACCEPTED_PROTOCOL_VER, RC(UNSUPPORTED_PROTOCOL_VERSION),
                    "MQTT-3.1.2-2: this version is switched off");
        return;
    }
    uint8_t reason = c->has_will ? will_check(s, &c->will, &cause, &why) : 0;
    if (reason != 0) {
        session_end_topic(s, out, cause, reason, c->will.topic, why);
        return;
    }
    if (!client_id_set(s, c->client_id, a)) {
        session_end(s, out, SESSION_END_IDENTIFIER_REJECTED, RC(CLIENT_IDENTIFIER_NOT_VALID),
                    "user name and client identifier are too long together");
        return;
    }
    session_ack_user_props_set(s, a->ack_user_props);
    if (s->keep_alive_sec > 0 && s->keep_alive_sec < s->settings->min_keep_alive_seconds)
        s->keep_alive_sec = (uint16_t)s->settings->min_keep_alive_seconds;
    s->expiry_sec = granted_expiry_sec(s, c, a->is_transient);
    s->is_clean_start = c->is_clean || a->is_transient || s->settings->force_transient;
    if (c->has_will)
        will_save(s, c);
    buf_put_str(&handshake->connack_data, a->response_info);
    buf_put_str(&handshake->connack_data, a->auth_data);
    buf_put_str(&handshake->connack_data, a->user_props);
    handshake->response_info_len = a->response_info.n;
    handshake->auth_data_len = a->auth_data.n;
    s->state = SESSION_ST_ATTACH;
    session_effect_put(out, SESSION_FX_ATTACH)->attach =
        (struct session_attach){.client_id = s->client_id.view,
                                .is_clean_start = s->is_clean_start,
                                .is_persistent = s->expiry_sec > 0,
                                .expiry_sec = s->expiry_sec,
                                .will = s->will,
                                .will_delay_sec = s->will_delay_sec,
                                .keep_alive_sec = s->keep_alive_sec};
}

/* The host has accepted the credentials, at connect or (in an open session) at
 * re-authentication. */
void session_connect_authenticated(struct session *s, const struct session_authenticated *a,
                                   struct session_out *out)
{
    if (!s->is_auth_running)
        return;
    s->is_auth_running = s->awaits_auth_packet = false;
    if (s->state == SESSION_ST_OPEN)
        auth_put(s, out, RC(SUCCESS), a->auth_data, str_view("", 0), a->user_props);
    else
        admit_client(s, a, out);
}

/* The host has refused the client at connect, attach or re-authentication. Ends the session. */
void session_connect_refused(struct session *s, const struct session_refused *r,
                             struct session_out *out)
{
    struct session_refused refusal = *r;
    if (s->state == SESSION_ST_OPEN) {
        if (!s->is_auth_running)
            return;
        refusal.cause = SESSION_END_RE_AUTH_FAILED; /* [MQTT-4.12.1-2] */
        if (!codec_mqtt_reason_is_allowed(refusal.reason, CODEC_MQTT_DISCONNECT))
            refusal.reason = RC(NOT_AUTHORIZED);
    }
    session_end_with(s, out, &refusal, refusal.why);
}

/* Paho Java uses aliases unasked, and repeats a message on the next connection with the alias of the
 * former one. That is a protocol error each time, so it never publishes again. */
static bool offers_topic_aliases(const struct session *s)
{
    if (session_is_resumable(s) && !s->settings->persistent_topic_alias)
        return false;
    return s->settings->max_topic_alias > 0;
}

/* Sets the properties of CONNACK for a client of MQTT 5.0. */
static void connack_props(const struct session *s, struct codec_mqtt_props *p)
{
    const struct session_handshake *handshake = s->handshake;
    const struct session_settings *settings = s->settings;
    const struct codec_mqtt_props *connect_props = &handshake->connect.props;
    struct str data = buf_str(&handshake->connack_data);
    uint32_t requested = CODEC_MQTT_HAS(connect_props, SESSION_EXPIRY_INTERVAL)
                             ? connect_props->session_expiry_sec
                             : 0;
    if (s->expiry_sec != requested)
        CODEC_MQTT_SET(p, SESSION_EXPIRY_INTERVAL, session_expiry_sec, s->expiry_sec);
    if (settings->receiving_maximum < UINT16_MAX)
        CODEC_MQTT_SET(p, RECEIVE_MAXIMUM, receive_max, (uint16_t)settings->receiving_maximum);
    if (settings->maximum_qos < 2)
        CODEC_MQTT_SET(p, MAXIMUM_QOS, maximum_qos, (uint8_t)settings->maximum_qos);
    if (!settings->retain_enabled)
        CODEC_MQTT_SET(p, RETAIN_AVAILABLE, retain_available, 0);
    size_t len_max = session_packet_len_max(s);
    CODEC_MQTT_SET(
        p, MAXIMUM_PACKET_SIZE, packet_len_max,
        (uint32_t)(len_max < ANNOUNCED_PACKET_SIZE_MAX ? len_max : ANNOUNCED_PACKET_SIZE_MAX));
    if (s->is_assigned_id)
        CODEC_MQTT_SET(p, ASSIGNED_CLIENT_IDENTIFIER, assigned_client_id,
                       session_sent_client_id(s));
    if (offers_topic_aliases(s))
        CODEC_MQTT_SET(p, TOPIC_ALIAS_MAXIMUM, topic_alias_max,
                       (uint16_t)settings->max_topic_alias);
    if (!settings->wildcard_subscription_enabled)
        CODEC_MQTT_SET(p, WILDCARD_SUBSCRIPTION_AVAILABLE, wildcard_available, 0);
    if (!settings->subscription_identifier_enabled)
        CODEC_MQTT_SET(p, SUBSCRIPTION_IDENTIFIER_AVAILABLE, subscription_id_available, 0);
    if (!settings->shared_subscription_enabled)
        CODEC_MQTT_SET(p, SHARED_SUBSCRIPTION_AVAILABLE, shared_available, 0);
    if (s->keep_alive_sec != handshake->connect.keep_alive_sec)
        CODEC_MQTT_SET(p, SERVER_KEEP_ALIVE, server_keep_alive_sec, s->keep_alive_sec);
    bool wants_info = CODEC_MQTT_HAS(connect_props, REQUEST_RESPONSE_INFORMATION) &&
                      connect_props->request_response_info == 1;
    if (wants_info && handshake->response_info_len > 0) /* [MQTT-3.1.2-28] */
        CODEC_MQTT_SET(p, RESPONSE_INFORMATION, response_info,
                       str_view(data.p, handshake->response_info_len));
    if (s->auth_method.n > 0) /* [MQTT-4.12.0-5] */
        CODEC_MQTT_SET(p, AUTHENTICATION_METHOD, auth_method, s->auth_method.view);
    if (handshake->auth_data_len > 0 && s->auth_method.n > 0)
        CODEC_MQTT_SET(p, AUTHENTICATION_DATA, auth_data,
                       str_view(data.p + handshake->response_info_len, handshake->auth_data_len));
    size_t skip = handshake->response_info_len + handshake->auth_data_len;
    if (data.n > skip)
        p->user = str_view(data.p + skip, data.n - skip);
}

/* The host has attached the session. Sends CONNACK and restores unfinished QoS 2 exchanges. */
void session_connect_attached(struct session *s, const struct session_attached *a,
                              struct session_out *out)
{
    struct codec_mqtt_peer peer = session_peer(s);
    struct codec_mqtt_connack c = {.is_session_present =
                                       a->is_session_present && s->version != CODEC_MQTT_V31};
    must(!(s->is_clean_start && a->is_session_present)); /* [MQTT-3.2.2-2] */
    must(s->expiry_sec == 0 || a->incarnation != 0);
    s->state = SESSION_ST_OPEN;
    s->incarnation = a->incarnation;
    s->last_packet_at = out->now;
    if (s->version == CODEC_MQTT_V5)
        connack_props(s, &c.props);
    int r = codec_mqtt_connack_encode(out->bytes, &peer, &c);
    session_uncharge(s, s->handshake->body.n);
    session_handshake_free(s);
    if (r != 0) { /* the Maximum Packet Size of the client does not even allow CONNACK */
        session_end(s, out, SESSION_END_PROTOCOL_VIOLATION, RC(PACKET_TOO_LARGE),
                    "CONNACK is over the client's Maximum Packet Size");
        return;
    }
    session_incoming_restore(s, a->qos2_ids, a->qos2_id_count);
    struct session_effect *fx = session_effect_put(out, SESSION_FX_CONNECTED);
    fx->connected.is_session_present = a->is_session_present;
    fx->connected.keep_alive_sec = s->keep_alive_sec;
    session_outgoing_restore(s, a, out);
}
