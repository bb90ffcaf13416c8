/* Runs the login methods of a listener (auth.h), and tells the session the result.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/login_priv.h"

#include "base/mem.h"
#include "broker/admit/account_priv.h"
#include "broker/admit/advice_priv.h"
#include "broker/admit/client_id_priv.h"
#include "broker/admit/connector_priv.h"
#include "broker/admit/join_priv.h"
#include "broker/admit/limit_priv.h"
#include "broker/admit/login_sync_priv.h"
#include "broker/client/drain_priv.h"
#include "broker/client/intake_priv.h"
#include "broker/client/subscribe_priv.h"
#include "broker/core/durability_priv.h"
#include "broker/names.h"
#include "broker/peer/contact_priv.h"
#include "broker/report/report_priv.h"
#include "net/random.h"

#define HASH_CHECK_USEC (200 * USEC_MSEC)
#define HASH_BACKLOG_USEC USEC_SEC

void broker_login_state_free(struct broker_conn *c)
{
    if (c->client.connecting) {
        net_timer_del(c->loop->net, &c->client.connecting->wait_timer);
        net_timer_del(c->loop->net, &c->client.connecting->hash_timer);
        auth_end(&c->client.connecting->auth);
    }
    c->client.connecting = mem_free(c->client.connecting);
}

void broker_login_refuse(struct broker_conn *c, enum session_end_cause cause, uint8_t reason)
{
    struct session_event ev = {.type = SESSION_EV_REFUSED};
    ev.refused.cause = cause;
    ev.refused.reason = reason;
    if (reason == CODEC_MQTT_RC_SERVER_BUSY)
        broker_intake_note_busy(c->loop);
    if (c->client.connecting) {
        ev.refused.why = c->client.connecting->auth.out_why;
        ev.refused.auth_data = buf_str(&c->client.connecting->auth.out_data);
    }
    broker_conn_step(c, &ev);
}

/* Appends the Response Information of the settings with client identifier and user name filled
 * in. Stops when the text is too long for a property; CONNACK then omits it. */
static void response_info_put(const struct broker_conn *c, struct str id, struct buf *out)
{
    struct str rest = c->settings->response_info.view;
    for (; rest.n && out->n <= UINT16_MAX; rest = str_view(rest.p + 1, rest.n - 1)) {
        bool is_id = str_has_prefix(rest, STR("%c")), is_user = str_has_prefix(rest, STR("%u"));
        if (!is_id && !is_user) {
            buf_put_u8(out, (uint8_t)rest.p[0]);
            continue;
        }
        buf_put_str(out, is_user ? c->user.view : id);
        rest = str_view(rest.p + 1, rest.n - 1);
    }
}

/* Passes the settings of its tenant to the session. tied_id: in place of the identifier in CONNECT, or empty. */
static void session_notify_authenticated(struct broker_conn *c, struct str tied_id)
{
    const struct broker_connect_state *state = c->client.connecting;
    struct str id = tied_id.n > 0 ? tied_id : state->connect->client_id;
    if (id.n == 0)
        id = str_of(state->assigned_id);
    broker_advice_on_login(c, id);

    struct session_event ev = {.type = SESSION_EV_AUTHENTICATED};
    ev.authenticated.settings = &c->settings->value;
    ev.authenticated.assigned_client_id = id;
    ev.authenticated.replaces_client_id = tied_id.n > 0;
    ev.authenticated.auth_data = buf_str(&state->auth.out_data);
    struct buf ack_property = {0}, info = {0}, prefix = {0};
    broker_names_put_session_prefix(c->tenant, c->loop->index, c->user.view, id, &prefix);
    ev.authenticated.client_prefix = buf_str(&prefix);
    broker_durability_property_put(c->loop->broker, &c->settings->value, &ack_property);
    ev.authenticated.ack_user_props = buf_str(&ack_property);
    response_info_put(c, id, &info);
    ev.authenticated.response_info = buf_str(&info);
    broker_conn_step(c, &ev);
    buf_deinit(&ack_property);
    buf_deinit(&info);
    buf_deinit(&prefix);
}

/* The client is authenticated. Stores its user name, and gives it its tenant, rules and identifier. */
static void login_accept(struct broker_conn *c)
{
    struct broker_connect_state *state = c->client.connecting;
    str_set(&c->user, state->auth.out_user);
    if (!c->client.is_taken_over)
        c->ends_at = state->auth.out_ends_at;
    broker_join_name_anonymous(c, &state->auth);
    uint8_t reason = broker_account_apply(c, &state->auth);
    if (broker_limit_exceeded(c)) {
        broker_intake_note_busy(c->loop);
        broker_limit_refuse(c);
        return;
    }
    if (reason) {
        broker_login_refuse(c,
                            reason == CODEC_MQTT_RC_BANNED ? SESSION_END_UNAUTHENTICATED_CLIENT
                                                           : SESSION_END_NOT_AUTHORIZED_CLIENT,
                            reason);
        return;
    }
    broker_settings_unref(c->settings);
    c->settings = broker_settings_ref(c->tenant->loop[c->loop->index].settings);

    struct buf tied_id = {0};
    reason = broker_client_id_tie(c, state->connect->client_id, str_of(state->assigned_id),
                                  &tied_id, &state->auth.out_why);
    if (reason == CODEC_MQTT_RC_CLIENT_IDENTIFIER_NOT_VALID)
        broker_login_refuse(c, SESSION_END_IDENTIFIER_REJECTED, reason);
    else if (reason)
        broker_login_refuse(c, SESSION_END_NOT_AUTHORIZED_CLIENT, reason);
    else if (tied_id.n > 0 && broker_ban_applies(c, buf_str(&tied_id), c->user.view))
        broker_login_refuse(c, SESSION_END_UNAUTHENTICATED_CLIENT, CODEC_MQTT_RC_BANNED);
    else
        session_notify_authenticated(c, buf_str(&tied_id));
    buf_deinit(&tied_id);
}

/* Re-authentication must give the same user and tenant. */
static void reauth_accept(struct broker_conn *c)
{
    struct auth_request *auth = &c->client.connecting->auth;
    struct str name;
    if (!str_eq(auth->out_user, c->user.view) ||
        (auth->out_tenant.n > 0 &&
         broker_join_find_tenant(c, buf_str(&auth->out_tenant), STR(""), &name) != c->tenant)) {
        broker_login_refuse(c, SESSION_END_RE_AUTH_FAILED, CODEC_MQTT_RC_NOT_AUTHORIZED);
        return;
    }
    if (auth->out_acl) {
        broker_account_set_rules(c, auth);
        broker_subscribe_reauthorize(c);
        if (!c->is_open)
            return;
    }
    struct session_event ev = {.type = SESSION_EV_AUTHENTICATED};
    ev.authenticated.auth_data = buf_str(&auth->out_data);
    broker_conn_step(c, &ev);
    broker_login_state_free(c);
}

static void challenge_send(struct broker_conn *c)
{
    struct session_event ev = {.type = SESSION_EV_AUTH_CONTINUE};
    ev.auth.data = buf_str(&c->client.connecting->auth.out_data);
    broker_conn_step(c, &ev);
}

static void auth_outcome_apply(struct broker_conn *c, enum auth_outcome outcome)
{
    switch (outcome) {
    case AUTH_OK:
        if (c->is_open)
            reauth_accept(c);
        else
            login_accept(c);
        break;
    case AUTH_E_MORE:
        challenge_send(c);
        break;
    case AUTH_E_BAD_PASS:
        broker_login_refuse(c, SESSION_END_UNAUTHENTICATED_CLIENT,
                            CODEC_MQTT_RC_BAD_USER_NAME_OR_PASSWORD);
        break;
    case AUTH_E_NOT_AUTHORIZED:
        broker_login_refuse(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
        break;
    case AUTH_E_BAD_METHOD:
        broker_login_refuse(c, SESSION_END_AUTH_ERROR, CODEC_MQTT_RC_BAD_AUTHENTICATION_METHOD);
        break;
    case AUTH_E_ERROR:
        broker_login_refuse(c, SESSION_END_AUTH_ERROR, CODEC_MQTT_RC_SERVER_UNAVAILABLE);
        break;
    }
}

/* Callback for each step of an authentication. The connection may have ended in the meantime. */
static void login_done(struct auth_request *auth, enum auth_outcome outcome)
{
    struct broker_conn *c = container_of(auth, struct broker_connect_state, auth)->conn;
    bool is_rejected = outcome == AUTH_E_BAD_PASS || outcome == AUTH_E_NOT_AUTHORIZED;
    net_timer_del(c->loop->net, &c->client.connecting->hash_timer);
    if (!auth->method.p) /* an exchange also waits for the client */
        c->client.connecting->auth_usec =
            usec_until(c->client.connecting->auth_began_at, broker_loop_now(c->loop));
    if (auth->out_is_new_login)
        broker_login_sync_announce(c->loop, &auth->out_login);
    if (outcome != AUTH_E_MORE)
        auth_throttle_login_end(c->loop->broker->throttle, &c->client.connecting->login,
                                outcome == AUTH_OK ? AUTH_THROTTLE_SUCCEEDED
                                : is_rejected      ? AUTH_THROTTLE_FAILED
                                                   : AUTH_THROTTLE_UNDECIDED,
                                broker_loop_now(c->loop));
    if (!broker_conn_has_ended(c)) {
        if (outcome != AUTH_OK && outcome != AUTH_E_MORE)
            broker_count(c->loop, c->tenant, METRIC_AUTH_FAILURE, 1);
        auth_outcome_apply(c, outcome);
    }
    broker_conn_unref(c);
}

/* The connection is not read during the login, so its end must be looked for. A client that has sent
 * more packets may have left without waiting for CONNACK: it gets more time. */
static void on_hash_check(void *arg, usec_t now)
{
    struct broker_conn *c = arg;
    struct broker_connect_state *state = c->client.connecting;
    if (broker_conn_has_ended(c))
        return;
    if (auth_is_hashing(&state->auth) && net_stream_is_closed_by_peer(c->stream) &&
        (!net_stream_has_unread(c->stream) ||
         now > usec_add(state->auth_began_at, BROKER_GIVEN_UP_USEC))) {
        state->auth.out_why = "the client left before its password was checked";
        broker_login_refuse(c, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
        return;
    }

    /* The threads for hashing have a low priority. The handshakes of devices that give up and try again
     * would take all their time. */
    if (auth_is_hashing(&state->auth) && now > usec_add(state->auth_began_at, HASH_BACKLOG_USEC))
        net_loop_yield_handshakes(c->loop->net, usec_add(now, 2 * HASH_CHECK_USEC));

    net_timer_set(c->loop->net, &state->hash_timer, usec_add(now, HASH_CHECK_USEC));
}

static void methods_run(struct broker_conn *c)
{
    struct broker_loop *l = c->loop;
    struct broker_connect_state *state = c->client.connecting;
    state->arrived_at = state->auth_began_at = broker_loop_now(l);
    if (state->auth.password.p)
        net_timer_set(l->net, &state->hash_timer, usec_add(state->auth_began_at, HASH_CHECK_USEC));
    broker_conn_ref(c);
    auth_begin(&state->auth, broker_connector_login_chain(c, &state->auth), l->auth_files,
               l->broker->conf.worker, l->net);
}

static void on_login_wait(void *arg, usec_t now)
{
    struct broker_conn *c = arg;
    (void)now;
    if (!broker_conn_has_ended(c))
        methods_run(c);
}

static struct broker_connect_state *connect_state_new(struct broker_conn *c, struct str client_id)
{
    struct broker_connect_state *state = c->client.connecting = mem_new(sizeof(*state));
    struct net_stream_identity who;
    state->conn = c;
    net_timer_init(&state->wait_timer, on_login_wait, c);
    net_timer_init(&state->hash_timer, on_hash_check, c);
    state->auth.done = login_done;
    state->auth.stores = c->loop->broker->stores;
    state->auth.login_cache = c->loop->broker->login_cache;
    state->auth.hash_worker = c->loop->broker->conf.hash_worker;
    state->auth.latest_files = &c->loop->auth_files;
    state->auth.http_cache = &c->loop->http_cache;
    if ((c->listener->auth.methods & (AUTH_CERTIFICATE | AUTH_PLUGIN | AUTH_HTTP)) &&
        net_stream_identity(c->stream, &who))
        state->auth.certificate = c->listener->auth.identity == AUTH_IDENTITY_CN ? who.cn : who.san;
    state->auth.psk_identity = net_stream_psk_identity(c->stream);
    state->auth.client_id = client_id;
    if (c->listener->auth.methods & (AUTH_PLUGIN | AUTH_HTTP)) {
        (void)net_address_format(net_stream_peer(c->stream), state->address);
        state->auth.tenant = c->tenant->name.view;
        state->auth.address = str_of(state->address);
    }
    return state;
}

static void report_login_throttled(const struct broker_conn *c, usec_t wait)
{
    const struct codec_mqtt_connect *connect = c->client.connecting->connect;
    char address[NET_ADDRESS_TEXT];
    (void)net_address_format(net_stream_peer(c->stream), address);
    struct telemetry_event_client who = {.tenant = c->tenant->name.view,
                                         .user = connect->username,
                                         .client_id = connect->client_id,
                                         .address = str_of(address)};
    telemetry_event_report(&c->loop->broker->events, EVENT_LOGIN_THROTTLED, &who, "%llu ms",
                           (unsigned long long)(wait / USEC_MSEC));
}

/* Begins the login, after a wait if throttle.h requires one. */
static void login_begin_throttled(struct broker_conn *c)
{
    struct broker_connect_state *state = c->client.connecting;
    struct auth_throttle *t = c->loop->broker->throttle;
    usec_t now = broker_loop_now(c->loop);
    struct auth_throttle_client who = {
        net_stream_peer(c->stream), state->auth.user, state->auth.client_id,
        state->auth.method.p ? state->auth.data : state->auth.password};
    usec_t wait = auth_throttle_login_begin(t, &state->login, &who, now);
    if (wait == AUTH_THROTTLE_REFUSE) {
        broker_limit_refuse_login(c);
    } else if (wait > 0) {
        report_login_throttled(c, wait);
        net_timer_set(c->loop->net, &state->wait_timer, now + wait);
    } else {
        methods_run(c);
    }
}

static bool is_allowed_at_listener(const struct broker_conn *c)
{
    struct str networks = c->listener->networks.view;
    return networks.n == 0 || net_cidr_list_contains(networks, net_stream_peer(c->stream));
}

/* Refuses the CONNECT because of a drain, a limit, a ban or its address, or begins its authentication. */
void broker_login_begin(struct broker_conn *c, const struct codec_mqtt_connect *connect)
{
    char reference[BROKER_REFERENCE_MAX];
    struct session_event ev = {.type = SESSION_EV_REFUSED};
    if (broker_drain_refuses(c, &ev.refused, reference)) {
        broker_conn_step(c, &ev);
        return;
    }
    if (broker_contact_get(c->loop)->has_given_up) { /* not each listener can close */
        ev.refused = (struct session_refused){.cause = SESSION_END_BY_SERVER,
                                              .reason = CODEC_MQTT_RC_SERVER_UNAVAILABLE,
                                              .why = broker_contact_why_given_up(c->loop)};
        broker_conn_step(c, &ev);
        return;
    }
    if (broker_limit_exceeded(c)) {
        broker_intake_note_busy(c->loop);
        broker_limit_refuse(c);
        return;
    }
    /* A ban of a client identifier is for one tenant, which is not known yet. */
    if (broker_ban_applies(c, STR(""), connect->has_username ? connect->username : STR(""))) {
        broker_login_refuse(c, SESSION_END_UNAUTHENTICATED_CLIENT, CODEC_MQTT_RC_BANNED);
        return;
    }
    if (!is_allowed_at_listener(c)) {
        ev.refused =
            (struct session_refused){.cause = SESSION_END_NOT_AUTHORIZED_CLIENT,
                                     .reason = CODEC_MQTT_RC_NOT_AUTHORIZED,
                                     .why = "its address is outside the networks of the listener"};
        broker_conn_step(c, &ev);
        return;
    }
    struct broker_connect_state *state = connect_state_new(c, connect->client_id);
    state->connect = connect;
    if (CODEC_MQTT_HAS(&connect->props, AUTHENTICATION_METHOD))
        state->auth.method = connect->props.auth_method;
    if (CODEC_MQTT_HAS(&connect->props, AUTHENTICATION_DATA))
        state->auth.data = connect->props.auth_data;
    if (connect->client_id.n == 0) {
        struct uuid id = net_random_uuid();
        memcpy(state->assigned_id, "b-", 2);
        uuid_format(&id, state->assigned_id + 2);
    }
    if (connect->has_username)
        state->auth.user = connect->username;
    if (connect->has_password)
        state->auth.password = connect->password;
    login_begin_throttled(c);
}

/* Handles an AUTH packet: continues enhanced authentication, or begins a re-authentication. */
void broker_login_continue(struct broker_conn *c, struct str method, struct str data)
{
    struct broker_loop *l = c->loop;
    if (!c->client.connecting) { /* re-authentication begins */
        struct auth_request *auth = &connect_state_new(c, session_sent_client_id(c->session))->auth;
        auth->method = method;
        auth->data = data;
        auth->user = c->user.view;
        auth->is_reauth = true;
        methods_run(c);
        return;
    }
    c->client.connecting->auth.data = data;
    broker_conn_ref(c);
    auth_continue(&c->client.connecting->auth, l->broker->conf.worker, l->net);
}
