/* Processes a CONNECT, and gives up what it has acquired when the connection ends.
 *
 *   broker_connect_authenticate  authenticates the client (auth.h)  -> AUTHENTICATED or REFUSED
 *   broker_connect_attach        claims the client identifier; ends older connections cluster-wide
 *   connect_claimed              asks an HTTP service about the stored subscriptions
 *   inbox_attach                 attaches the inbox (for a session or will), or clears it
 *   connect_attached             passes the inbox to the session    -> ATTACHED or REFUSED
 *   broker_connect_connected     CONNACK has been written: deliveries begin
 *
 * 1. A granted claim is released exactly once, and an attached inbox is detached exactly once, even
 *    if the connection breaks in between.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/connect_priv.h"

#include "broker/admit/account_priv.h"
#include "broker/admit/connector_priv.h"

#include "auth/throttle.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/access_stored_priv.h"
#include "broker/admit/join_priv.h"
#include "broker/admit/limit_priv.h"
#include "broker/admit/login_sync_priv.h"
#include "broker/admit/quota_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/client/drain_priv.h"
#include "broker/client/settings_update_priv.h"
#include "broker/client/subscribe_priv.h"
#include "broker/core/durability_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/member_priv.h"
#include "broker/peer/arrivals_priv.h"
#include "broker/peer/contact_priv.h"
#include "broker/publish/presence_priv.h"
#include "broker/publish/share_priv.h"
#include "broker/report/report_priv.h"
#include "net/clock.h"
#include "net/random.h"

#define GIVEN_UP_USEC USEC_SEC /* no client gives up sooner */
#define HASH_CHECK_USEC (200 * USEC_MSEC)

/* The state of a connection from CONNECT to CONNACK, or during a re-authentication. */
struct broker_connect_state {
    struct broker_conn *conn;
    struct auth_request auth;
    const struct codec_mqtt_connect *connect; /* The session keeps it until CONNACK. */
    struct session_attach attach;
    struct auth_throttle_login login;
    struct net_timer wait_timer; /* for throttle.h */
    struct net_timer hash_timer; /* while the password waits for a worker thread */
    usec_t auth_began_at;
    usec_t claimed_at; /* when the claim began */
    bool was_closed;   /* the client had closed the connection by then */
    char assigned_id[40];
    char address[NET_ADDRESS_TEXT];
};

void broker_connect_state_free(struct broker_conn *c)
{
    if (c->client.connecting) {
        net_timer_del(c->loop->net, &c->client.connecting->wait_timer);
        net_timer_del(c->loop->net, &c->client.connecting->hash_timer);
        auth_end(&c->client.connecting->auth);
    }
    c->client.connecting = mem_free(c->client.connecting);
}

static void refuse(struct broker_conn *c, enum session_end_cause cause, uint8_t reason)
{
    struct session_event ev = {.type = SESSION_EV_REFUSED};
    ev.refused.cause = cause;
    ev.refused.reason = reason;
    if (c->client.connecting) {
        ev.refused.why = c->client.connecting->auth.out_why;
        ev.refused.auth_data = buf_str(&c->client.connecting->auth.out_data);
    }
    broker_conn_step(c, &ev);
}

/* ---- authentication ---- */

/* Appends the Response Information of the settings with client identifier and user name filled
 * in. */
static void response_info_put(const struct broker_conn *c, struct buf *out)
{
    struct str rest = c->settings->response_info.view,
               id = c->client.connecting->connect->client_id;
    for (; rest.n; rest = str_view(rest.p + 1, rest.n - 1)) {
        bool is_id = str_has_prefix(rest, STR("%c")), is_user = str_has_prefix(rest, STR("%u"));
        if (!is_id && !is_user) {
            buf_put_u8(out, (uint8_t)rest.p[0]);
            continue;
        }
        buf_put_str(out, is_user ? c->user.view
                         : id.n  ? id
                                 : str_of(c->client.connecting->assigned_id));
        rest = str_view(rest.p + 1, rest.n - 1);
    }
}

/* The client is authenticated. Stores its user name and access rules, and passes the settings of
 * its tenant to the session. */
static void login_accept(struct broker_conn *c)
{
    struct broker_connect_state *state = c->client.connecting;
    str_set(&c->user, state->auth.out_user);
    c->login_ends_at = state->auth.out_ends_at;
    uint8_t reason = broker_account_apply(c, &state->auth);
    if (broker_limit_exceeded(c)) {
        broker_limit_refuse(c);
        return;
    }
    if (reason) {
        refuse(c,
               reason == CODEC_MQTT_RC_BANNED ? SESSION_END_UNAUTHENTICATED_CLIENT
                                              : SESSION_END_NOT_AUTHORIZED_CLIENT,
               reason);
        return;
    }
    broker_settings_unref(c->settings);
    c->settings = broker_settings_ref(c->tenant->loop[c->loop->index].settings);
    struct session_event ev = {.type = SESSION_EV_AUTHENTICATED};
    ev.authenticated.settings = &c->settings->value;
    ev.authenticated.assigned_client_id = str_of(state->assigned_id);
    ev.authenticated.auth_data = buf_str(&state->auth.out_data);
    struct buf ack_property = {0}, info = {0};
    broker_durability_property_put(c->loop->broker, &c->settings->value, &ack_property);
    ev.authenticated.ack_user_props = buf_str(&ack_property);
    response_info_put(c, &info);
    ev.authenticated.response_info = buf_str(&info);
    broker_conn_step(c, &ev);
    buf_deinit(&ack_property);
    buf_deinit(&info);
}

/* Re-authentication must give the same user and tenant. */
static void reauth_accept(struct broker_conn *c)
{
    struct auth_request *auth = &c->client.connecting->auth;
    struct str name;
    if (!str_eq(auth->out_user, c->user.view) ||
        (auth->out_tenant.n > 0 &&
         broker_join_find_tenant(c, buf_str(&auth->out_tenant), STR(""), &name) != c->tenant)) {
        refuse(c, SESSION_END_RE_AUTH_FAILED, CODEC_MQTT_RC_NOT_AUTHORIZED);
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
    broker_connect_state_free(c);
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
        refuse(c, SESSION_END_UNAUTHENTICATED_CLIENT, CODEC_MQTT_RC_BAD_USER_NAME_OR_PASSWORD);
        break;
    case AUTH_E_NOT_AUTHORIZED:
        refuse(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
        break;
    case AUTH_E_BAD_METHOD:
        refuse(c, SESSION_END_AUTH_ERROR, CODEC_MQTT_RC_BAD_AUTHENTICATION_METHOD);
        break;
    case AUTH_E_ERROR:
        refuse(c, SESSION_END_AUTH_ERROR, CODEC_MQTT_RC_SERVER_UNAVAILABLE);
        break;
    }
}

/* Callback for each step of an authentication. The connection may have ended in the meantime. */
static void login_done(struct auth_request *auth, enum auth_outcome outcome)
{
    struct broker_conn *c = container_of(auth, struct broker_connect_state, auth)->conn;
    bool is_rejected = outcome == AUTH_E_BAD_PASS || outcome == AUTH_E_NOT_AUTHORIZED;
    net_timer_del(c->loop->net, &c->client.connecting->hash_timer);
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
         now > usec_add(state->auth_began_at, GIVEN_UP_USEC))) {
        state->auth.out_why = "the client left before its password was checked";
        refuse(c, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
        return;
    }
    net_timer_set(c->loop->net, &state->hash_timer, usec_add(now, HASH_CHECK_USEC));
}

static void login_begin(struct broker_conn *c)
{
    struct broker_loop *l = c->loop;
    struct broker_connect_state *state = c->client.connecting;
    state->auth_began_at = broker_loop_now(l);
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
        login_begin(c);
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
    state->auth.latest_files = &c->loop->auth_files;
    state->auth.http_cache = &c->loop->http_cache;
    if ((c->listener->auth.methods & (AUTH_CERTIFICATE | AUTH_PLUGIN | AUTH_HTTP)) &&
        net_stream_identity(c->stream, &who))
        state->auth.certificate = c->listener->auth.identity == AUTH_IDENTITY_CN ? who.cn : who.san;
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
        login_begin(c);
    }
}

/* Refuses the CONNECT because of a drain, a limit or a ban, or begins its authentication. */
void broker_connect_authenticate(struct broker_conn *c, const struct codec_mqtt_connect *connect)
{
    char reference[BROKER_REFERENCE_MAX];
    struct session_event ev = {.type = SESSION_EV_REFUSED};
    if (broker_drain_refuses(c, &ev.refused, reference)) {
        broker_conn_step(c, &ev);
        return;
    }
    if (broker_limit_exceeded(c)) {
        broker_limit_refuse(c);
        return;
    }
    /* A ban of a client identifier is for one tenant, which is not known yet. */
    if (broker_ban_applies(c, STR(""), connect->has_username ? connect->username : STR(""))) {
        refuse(c, SESSION_END_UNAUTHENTICATED_CLIENT, CODEC_MQTT_RC_BANNED);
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
void broker_connect_auth(struct broker_conn *c, struct str method, struct str data)
{
    struct broker_loop *l = c->loop;
    if (!c->client.connecting) { /* re-authentication begins */
        struct auth_request *auth = &connect_state_new(c, session_client_id(c->session))->auth;
        auth->method = method;
        auth->data = data;
        auth->user = c->user.view;
        auth->is_reauth = true;
        login_begin(c);
        return;
    }
    c->client.connecting->auth.data = data;
    broker_conn_ref(c);
    auth_continue(&c->client.connecting->auth, l->broker->conf.worker, l->net);
}

/* ---- claim and inbox ---- */

static void refuse_for_store_error(struct broker_conn *c, enum outcome outcome)
{
    if (outcome == OUTCOME_E_CONFLICT) { /* another connection of the client has won */
        refuse(c, SESSION_END_KICKED, CODEC_MQTT_RC_SESSION_TAKEN_OVER);
        return;
    }
    bool is_busy = outcome_is_unavailable(outcome) || outcome == OUTCOME_E_FULL ||
                   outcome == OUTCOME_E_UNKNOWN;
    refuse(c, is_busy ? SESSION_END_SERVER_BUSY : SESSION_END_INBOX_TRANSIENT_ERROR,
           is_busy ? CODEC_MQTT_RC_SERVER_BUSY : CODEC_MQTT_RC_SERVER_UNAVAILABLE);
}

#define FROM(state) (1u << BROKER_CONN_##state)

static void state_set(struct broker_conn *c, enum broker_conn_state next)
{
    static const unsigned follows[] = {
        [BROKER_CONN_CLAIMING] = FROM(LOGIN),
        [BROKER_CONN_CLAIMED] = FROM(CLAIMING) | FROM(ATTACHING),
        [BROKER_CONN_ATTACHING] = FROM(CLAIMED),
        [BROKER_CONN_ATTACHED] = FROM(ATTACHING),
        [BROKER_CONN_FINISHING] = FROM(ATTACHED),
        [BROKER_CONN_DETACHING] = FROM(ATTACHING) | FROM(ATTACHED) | FROM(FINISHING),
        [BROKER_CONN_RELEASED] = ~(FROM(LOGIN) | FROM(RELEASED)),
    };
    must(follows[next] & 1u << c->state);
    c->state = (uint8_t)next;
}

static void claim_release(struct broker_conn *c)
{
    state_set(c, BROKER_CONN_RELEASED);
    directory_release(stores_directory(c->loop->stores), c->tenant->name.view,
                      session_client_id(c->session), c->conn_id);
}

static void detach_done(void *arg, enum outcome outcome)
{
    struct broker_conn *c = arg;
    (void)outcome; /* Any outcome means that the session no longer belongs to this connection. */
    claim_release(c);
    broker_conn_unref(c);
}

/* If the connection has ended because this node stops, has failed or has hung, its client may be at
 * another node already. Returns until when it was served here; 0 if the client has caused the end. */
static usec_t served_until(struct broker_conn *c)
{
    bool has_hung = false;
    usec_t hung_at =
        contact_sent_at(broker_contact_get(c->loop), c->opened_at, net_clock_now(), &has_hung);
    if (has_hung)
        return hung_at;

    enum session_end_cause cause = c->client.end_cause;
    bool is_by_server = cause == SESSION_END_BY_SERVER || cause == SESSION_END_SERVER_BUSY ||
                        cause == SESSION_END_INBOX_TRANSIENT_ERROR;
    return is_by_server ? broker_loop_now(c->loop) : 0;
}

void broker_connect_detach(struct broker_conn *c)
{
    if (!broker_inbox_reader_exists(c)) {
        claim_release(c);
        return;
    }
    state_set(c, BROKER_CONN_DETACHING);
    struct stores_session s = broker_inbox_of(c);
    struct stores_detach d = {
        .expiry_sec = c->client.detach_expiry_sec,
        .is_will_discarded =
            c->client.will == SESSION_WILL_NONE || c->client.will == SESSION_WILL_SUPPRESS,
        .sent_seq = broker_inbox_reader_commit_last(c),
        .reason = broker_presence_reason(c->client.end_cause),
        .will_delay_sec_min = c->client.will == SESSION_WILL_WAIT ? SESSION_WILL_WAIT_SEC : 0,
        .alive_at = served_until(c),
    };
    broker_conn_ref(c);
    stores_detach(c->loop->stores, &s, &d, detach_done, c);
}

/* The callback of a claim or an attach in progress finds the session ended, and releases everything. */
void broker_connect_end(struct broker_conn *c, const struct session_end *end)
{
    if (c->client.connecting) /* a password that still waits is not hashed */
        auth_abandon(&c->client.connecting->auth);
    c->client.detach_expiry_sec = end->expiry_sec;
    c->client.end_cause = (uint8_t)end->cause;
    c->client.will = (uint8_t)end->will;
    if (c->state == BROKER_CONN_ATTACHING)
        stores_attach_abandon(c->loop->stores, c->tenant->name.view, session_client_id(c->session),
                              c->conn_id);
    else if (c->state == BROKER_CONN_ATTACHED && c->packets_in_progress > 0)
        state_set(c, BROKER_CONN_FINISHING);
    else if (c->state == BROKER_CONN_ATTACHED || c->state == BROKER_CONN_CLAIMED)
        broker_connect_detach(c);
}

/* The inbox was not attached or cleared, or the connection has ended meanwhile. */
static void attach_failed(struct broker_conn *c, enum outcome outcome)
{
    state_set(c, BROKER_CONN_CLAIMED);
    if (broker_conn_has_ended(c))
        claim_release(c);
    else
        refuse_for_store_error(c, outcome);
}

/* Passes the state of the inbox to the session, including unfinished QoS 2 exchanges in both
 * directions. */
static void session_notify_attached(struct broker_conn *c, const struct stores_attached *a)
{
    struct arena *mem = net_loop_arena(c->loop->net);
    struct session_event ev = {.type = SESSION_EV_ATTACHED};
    uint64_t *rec = arena_alloc(mem, (a->phase_count + 1) * sizeof(*rec));
    uint16_t *received = arena_alloc(mem, (a->received_count + 1) * sizeof(*received));
    ev.attached.is_session_present = a->is_present;
    ev.attached.incarnation = a->incarnation;
    ev.attached.sub_count = a->sub_count;
    ev.attached.head_seq = a->acked_seq + 1;
    ev.attached.sent_seq = broker_inbox_reader_sent_before(a);
    ev.attached.rec_seq = rec;
    for (size_t i = 0; i < a->phase_count; i++)
        if (a->phases[i].phase == STORES_PHASE_RECEIVED)
            rec[ev.attached.rec_count++] = a->phases[i].seq;
    for (size_t i = 0; i < a->received_count; i++)
        received[i] = a->received[i].packet_id;
    ev.attached.qos2_ids = received;
    ev.attached.qos2_id_count = a->received_count;
    broker_conn_step(c, &ev);
}

/* A new session that ends with its connection has an inbox only for its will and its presence. Its
 * subscriptions and messages stay in memory, as those of any clean session. */
static bool keeps_messages_in_inbox(const struct broker_conn *c, const struct stores_attached *a)
{
    return a->is_present || c->client.connecting->attach.is_persistent;
}

/* Callback of stores_attach. The connection may have ended in the meantime. */
static void connect_attached(void *arg, const struct stores_attached *a)
{
    struct broker_conn *c = arg;
    if (a->outcome != OUTCOME_OK) {
        attach_failed(c, a->outcome);
        broker_conn_unref(c);
        return;
    }
    /* The connection broke in the meantime: detach the inbox as after any lost connection. */
    if (broker_conn_has_ended(c)) {
        struct stores_session s = {c->tenant->name.view, session_client_id(c->session),
                                   a->incarnation, a->attach_seq};
        struct stores_detach d = {.expiry_sec = session_expiry_sec(c->session),
                                  .sent_seq = broker_inbox_reader_sent_before(a),
                                  .reason = broker_presence_reason(c->client.end_cause)};
        state_set(c, BROKER_CONN_DETACHING);
        stores_detach(c->loop->stores, &s, &d, detach_done, c);
        return;
    }
    state_set(c, BROKER_CONN_ATTACHED);
    broker_inbox_reader_begin(c, a);
    if (keeps_messages_in_inbox(c, a))
        session_notify_attached(c, a);
    else
        broker_conn_step(c, &(struct session_event){.type = SESSION_EV_ATTACHED});
    if (c->is_open && a->is_present && a->has_groups)
        broker_member_resume(c, a->groups);
    else if (c->is_open && a->is_present)
        broker_member_resume_later(c);
    broker_conn_unref(c);
}

/* Callback of stores_clean_start for a clean session, which needs no inbox. */
static void connect_cleared(void *arg, enum outcome outcome)
{
    struct broker_conn *c = arg;
    if (broker_conn_has_ended(c) || outcome != OUTCOME_OK) {
        attach_failed(c, outcome);
    } else {
        state_set(c, BROKER_CONN_ATTACHED);
        broker_conn_step(c, &(struct session_event){.type = SESSION_EV_ATTACHED});
    }
    broker_conn_unref(c);
}

/* Whether the session, the will or the presence must outlive the connection, or an older session may
 * exist. */
static bool needs_inbox(const struct broker_conn *c)
{
    const struct session_attach *a = &c->client.connecting->attach;
    return a->is_persistent || a->will || !a->is_clean_start || broker_presence_is_on(c);
}

static uint32_t receive_max(const struct codec_mqtt_connect *connect)
{
    return CODEC_MQTT_HAS(&connect->props, RECEIVE_MAXIMUM) ? connect->props.receive_max
                                                            : UINT16_MAX;
}

static void refuse_for_service_failure(struct broker_conn *c, const char *why)
{
    c->client.connecting->auth.out_why = why;
    refuse(c, SESSION_END_AUTH_ERROR, CODEC_MQTT_RC_SERVER_UNAVAILABLE);
}

/* Drops a will that the client may not publish. A stored will is published even if the rules change
 * later. Returns false if the service has not answered. */
static bool will_authorize(struct broker_conn *c)
{
    struct session_attach *a = &c->client.connecting->attach;
    if (!a->will || broker_rights_may_publish(c, a->will))
        return true;
    if (broker_access_refusal(c, AUTH_ACL_WRITE, a->will->topic, a->will->qos) !=
        BROKER_E_NOT_AUTHORIZED)
        return false;
    broker_report_topic(c, EVENT_PUB_ACTION_DISALLOW, a->will->topic, "the will is dropped");
    session_will_drop(c->session);
    a->will = NULL;
    a->will_delay_sec = 0;
    return true;
}

/* Has the client closed the connection while it waited? It may have connected elsewhere since, and its
 * will and its messages would come late. A client that sends everything at once and leaves does not
 * wait so long. */
static bool has_given_up(const struct broker_conn *c)
{
    return net_clock_now() > usec_add(c->client.connecting->claimed_at, GIVEN_UP_USEC) &&
           net_stream_is_closed_by_peer(c->stream);
}

/* A connection that was closed before its claim may be older than one on a node that is absent. */
static void note_arrival(const struct broker_conn *c)
{
    const struct broker *b = c->loop->broker;
    const struct broker_connect_state *state = c->client.connecting;
    if (b->conf.cluster_view && !state->was_closed)
        broker_arrivals_add(b->arrivals, c->tenant->name.view, state->attach.client_id,
                            state->claimed_at, net_clock_now());
}

/* Attaches an inbox if the session or its will must outlive the connection. Takes over a reference to
 * c. */
static void inbox_attach(struct broker_conn *c)
{
    const struct session_attach *a = &c->client.connecting->attach;
    const struct session_settings *s = &c->settings->value;
    state_set(c, BROKER_CONN_ATTACHING);
    if (!needs_inbox(c)) {
        stores_clean_start(c->loop->stores, c->tenant->name.view, a->client_id, c->conn_id,
                           connect_cleared, c);
        return;
    }
    char address[NET_ADDRESS_TEXT];
    (void)net_address_format(net_stream_peer(c->stream), address);
    struct buf presence = {0};
    if (broker_presence_is_on(c))
        broker_presence_put(c, a, str_of(address), &presence);
    struct stores_attach at = {
        .tenant = c->tenant->name.view,
        .client = a->client_id,
        .conn_id = c->conn_id,
        .is_clean = a->is_clean_start,
        .expiry_sec = a->is_persistent ? a->expiry_sec : 0,
        .receive_max = receive_max(c->client.connecting->connect),
        .queue_len_max = (uint64_t)s->session_inbox_size,
        .queue_byte_max = c->tenant->limits.queue_bytes_max,
        .is_drop_oldest = s->qos0_drop_oldest != 0,
        .user = c->user.view,
        .address = str_of(address),
        .will = a->will,
        .will_delay_sec = a->will_delay_sec,
        .presence = buf_str(&presence),
    };
    stores_attach(c->loop->stores, &at, connect_attached, c);
    buf_deinit(&presence);
}

static void on_subscriptions_checked(struct broker_conn *c, enum outcome outcome,
                                     const char *failure)
{
    if (failure) {
        refuse_for_service_failure(c, failure);
    } else if (outcome != OUTCOME_OK || has_given_up(c)) {
        refuse_for_store_error(c, OUTCOME_E_UNAVAILABLE);
    } else {
        broker_conn_ref(c);
        inbox_attach(c);
    }
}

/* Callback of directory_claim. Older connections have ended, so the stored subscriptions are final. */
static void connect_claimed(void *arg, enum outcome outcome)
{
    struct broker_conn *c = arg;
    if (outcome != OUTCOME_OK || broker_conn_has_ended(c) || has_given_up(c)) {
        if (outcome == OUTCOME_OK)
            claim_release(c);
        else
            state_set(c, BROKER_CONN_RELEASED);
        if (!broker_conn_has_ended(c))
            refuse_for_store_error(c, outcome == OUTCOME_OK ? OUTCOME_E_UNAVAILABLE : outcome);
        broker_conn_unref(c);
        return;
    }
    state_set(c, BROKER_CONN_CLAIMED);
    note_arrival(c);
    if (c->client.connecting->attach.is_clean_start || !broker_access_has_service(c)) {
        inbox_attach(c);
        return;
    }
    broker_access_stored_begin(c, on_subscriptions_checked);
    broker_conn_unref(c);
}

/* Assigns the conn_id and claims the client identifier in the cluster, which ends an older
 * connection of the client. */
static void claim_client_id(struct broker_conn *c)
{
    struct broker_loop *l = c->loop;
    c->client.connecting->claimed_at = net_clock_now();
    c->client.connecting->was_closed = net_stream_is_closed_by_peer(c->stream);
    c->conn_id = (uint64_t)l->index << 56 | ++l->client.conn_id_last;
    map_put(&l->by_conn_id, hash_u64(c->conn_id), c);
    state_set(c, BROKER_CONN_CLAIMING);
    broker_conn_ref(c);
    directory_claim(stores_directory(l->stores), c->tenant->name.view,
                    c->client.connecting->attach.client_id, c->conn_id,
                    c->client.connecting->was_closed, connect_claimed, c);
}

static void quota_check_done(struct broker_conn *c, bool is_admitted)
{
    if (broker_conn_has_ended(c)) {
        /* the client has left in the meantime */
    } else if (is_admitted) {
        claim_client_id(c);
    } else {
        c->client.connecting->auth.out_why = "the tenant has maxSessions";
        refuse(c, SESSION_END_OUT_OF_TENANT_RESOURCE, CODEC_MQTT_RC_QUOTA_EXCEEDED);
    }
    broker_conn_unref(c);
}

/* Checks the will and the session quota of the tenant, then claims the client identifier. */
static void attach_begin(struct broker_conn *c)
{
    struct broker_loop *l = c->loop;
    /* Check before the claim, which would end an older connection. */
    if (!will_authorize(c)) {
        refuse_for_service_failure(c, broker_access_error_text(c));
        return;
    }
    /* The client has given up while this process did not run, and may have connected elsewhere since.
     * Its will and its messages would come late. */
    if (contact_detect_hang(broker_contact_get(l), /*since=*/0, net_clock_now()) &&
        net_stream_is_closed_by_peer(c->stream)) {
        refuse(c, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
        return;
    }
    if (c->tenant->limits.session_max == 0 || !needs_inbox(c)) {
        claim_client_id(c);
        return;
    }
    broker_conn_ref(c);
    broker_quota_check_session(c, c->client.connecting->attach.client_id, quota_check_done);
}

static void on_attach_wait(void *arg, usec_t now)
{
    struct broker_conn *c = arg;
    (void)now;
    if (!broker_conn_has_ended(c))
        broker_access_request_for_will(c, c->client.connecting->attach.will, attach_begin);
}

/* Delays a client that reconnects in a loop, asks an HTTP service about its will if there is one,
 * and continues with attach_begin. */
void broker_connect_attach(struct broker_conn *c, const struct session_attach *a)
{
    struct broker_connect_state *state = c->client.connecting;
    usec_t now = broker_loop_now(c->loop);
    state->attach = *a;
    state->attach.client_id = session_client_id(c->session);
    state->attach.will = session_will(c->session);
    usec_t wait = auth_throttle_reconnect(c->loop->broker->throttle, c->tenant->name.view,
                                          state->attach.client_id, now);
    if (wait == 0) {
        broker_access_request_for_will(c, state->attach.will, attach_begin);
        return;
    }
    broker_report(c, EVENT_RECONNECT_THROTTLED, "");
    net_timer_init(&state->wait_timer, on_attach_wait, c);
    net_timer_set(c->loop->net, &state->wait_timer, now + wait);
}

/* Runs after a successful CONNACK: counts the client and begins to fetch its stored messages. */
void broker_connect_connected(struct broker_conn *c, bool is_session_present)
{
    struct telemetry_metrics *m = broker_loop_metrics(c->loop, c->tenant);
    c->is_open = true;
    c->client.connected_ms = net_clock_wall() / USEC_MSEC;
    c->opened_at = net_clock_now();
    c->opened_hlc = hlc_of_ms(broker_loop_time_ms(c->loop));
    telemetry_metric_add(m, METRIC_CONNECTIONS, 1);
    telemetry_metric_add(m, METRIC_CONNECT, 1);
    if (session_is_persistent(c->session)) {
        telemetry_metric_add(m, METRIC_PSESSION_LIVE, 1);
        broker_share_set_connected(c->loop->broker, session_client_id(c->session),
                                   broker_inbox_of(c).incarnation, /*is_connected=*/true);
    }
    broker_settings_update_rates(c);
    broker_connect_state_free(c);
    broker_report(c, EVENT_CLIENT_CONNECTED, is_session_present ? "session present" : "");
    if (!is_session_present)
        broker_report(c, EVENT_MQTT_SESSION_START, "");
    if (broker_inbox_reader_exists(c))
        broker_inbox_reader_fetch(c);
}
