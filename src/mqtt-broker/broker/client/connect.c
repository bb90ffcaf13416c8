/* Processes a CONNECT after its login, and gives up what it has acquired when the connection ends.
 *
 *   broker_connect_attach        checks the will, the user of the session and the quota
 *   claim_client_id              claims the client identifier; ends older connections cluster-wide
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

#include "auth/throttle.h"
#include "base/hash.h"
#include "broker/admit/access_stored_priv.h"
#include "broker/admit/binding_priv.h"
#include "broker/admit/connector_priv.h"
#include "broker/admit/quota_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/admit/will_rights_priv.h"
#include "broker/client/intake_priv.h"
#include "broker/client/login_priv.h"
#include "broker/client/overtake_priv.h"
#include "broker/client/settings_update_priv.h"
#include "broker/core/roster_priv.h"
#include "broker/deliver/given_up_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/member_priv.h"
#include "broker/deliver/undelivered_priv.h"
#include "broker/peer/arrivals_priv.h"
#include "broker/peer/contact_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/exchange_priv.h"
#include "broker/publish/order_priv.h"
#include "broker/publish/presence_priv.h"
#include "broker/report/report_priv.h"
#include "net/clock.h"
#include "net/pace.h"

static void refuse_for_store_error(struct broker_conn *c, enum outcome outcome)
{
    if (outcome == OUTCOME_E_CONFLICT) { /* another connection of the client has won */
        broker_login_refuse(c, SESSION_END_KICKED, CODEC_MQTT_RC_SESSION_TAKEN_OVER);
        return;
    }
    if (outcome == OUTCOME_E_BOUND) {
        c->client.connecting->auth.out_why =
            "its session belongs to another user: see bilrostctl session release";
        broker_login_refuse(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
        return;
    }
    bool is_busy = outcome_is_unavailable(outcome) || outcome == OUTCOME_E_FULL ||
                   outcome == OUTCOME_E_UNKNOWN;
    broker_login_refuse(c, is_busy ? SESSION_END_SERVER_BUSY : SESSION_END_INBOX_TRANSIENT_ERROR,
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
        [BROKER_CONN_DETACHING] = FROM(ATTACHING) | FROM(FINISHING),
        [BROKER_CONN_RELEASED] = ~(FROM(LOGIN) | FROM(RELEASED)),
    };
    must(follows[next] & 1u << c->state);
    c->state = (uint8_t)next;
}

static bool has_conn_id(const void *item, const void *key)
{
    return ((const struct broker_conn *)item)->conn_id == *(const uint64_t *)key;
}

static struct broker_conn *unhurried_find(const struct broker_loop *l, uint64_t conn_id)
{
    return map_find(&l->client.unhurried, hash_u64(conn_id), has_conn_id, &conn_id);
}

/* A device goes back to sleep. Nobody waits for its detach, so that can share the sync of a later command. With a
 * will, a crash meanwhile would publish it. */
static bool may_detach_wait(const struct broker_conn *c, const struct session_end *end)
{
    return end->is_by_client && broker_inbox_reader_exists(c) && !c->client.has_stored_will &&
           !c->client.is_taken_over && !broker_presence_is_on(c);
}

void broker_connect_hurry_detach(struct broker_loop *l, uint64_t conn_id)
{
    struct broker_conn *c = unhurried_find(l, conn_id);
    if (c == NULL)
        return;

    must(map_del(&l->client.unhurried, hash_u64(conn_id), c));
    if (c->state == BROKER_CONN_DETACHING) {
        struct stores_session s = broker_inbox_of(c);
        stores_hurry(l->stores, &s);
    }
}

static void claim_release(struct broker_conn *c)
{
    (void)map_del(&c->loop->client.unhurried, hash_u64(c->conn_id), c);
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

/* The inbox may have taken this node for dead, and queued later messages for the session since. */
static bool may_have_lost_session(struct broker_conn *c)
{
    return broker_contact_has_moved(c) ||
           c->client.end_cause == SESSION_END_INBOX_TRANSIENT_ERROR ||
           contact_may_have_seemed_dead(broker_contact_get(c->loop), c->opened_at, net_clock_now());
}

void broker_connect_detach(struct broker_conn *c)
{
    if (broker_order_await_unconfirmed(c))
        return;
    if (!broker_inbox_reader_exists(c)) {
        claim_release(c);
        return;
    }
    state_set(c, BROKER_CONN_DETACHING);
    broker_given_up_note_end(c, c->client.end_cause);
    struct stores_session s = broker_inbox_of(c);
    usec_t patience = unhurried_find(c->loop, c->conn_id) ? net_pace_patience_max(c->loop->net) : 0;
    struct stores_detach d = {
        .patience = patience,
        .expiry_sec = c->client.detach_expiry_sec,
        .is_will_discarded =
            c->client.will == SESSION_WILL_NONE || c->client.will == SESSION_WILL_SUPPRESS,
        .sent_seq = broker_inbox_reader_commit_last(c, patience),
        .reason = broker_presence_reason(c->client.end_cause),
        .will_delay_sec_min = c->client.will == SESSION_WILL_WAIT ? SESSION_WILL_WAIT_SEC : 0,
        .alive_at = served_until(c),
    };
    if (!c->client.is_will_delayed)
        d.ended_at = c->closed != NULL ? c->closed->at : broker_loop_now(c->loop);

    broker_exchange_flush(c, patience);
    broker_conn_ref(c);
    stores_detach(c->loop->stores, &s, &d, detach_done, c);
    broker_undelivered_return(c, may_have_lost_session(c));
}

static void ticket_finish(struct broker_conn *c)
{
    broker_admission_finish(c->loop, c->tenant, BROKER_GATE_STORES, &c->client.connecting->ticket);
}

/* The callback of a claim or an attach in progress finds the session ended, and releases everything. */
void broker_connect_end(struct broker_conn *c, const struct session_end *end)
{
    if (c->client.connecting) {
        auth_abandon(&c->client.connecting->auth); /* a password that still waits is not hashed */
        ticket_finish(c);
    }
    c->client.detach_expiry_sec = end->expiry_sec;
    c->client.end_cause = (uint8_t)end->cause;
    c->client.will = (uint8_t)end->will;
    c->client.is_will_delayed = end->will_delay_sec > 0;

    /* A dashboard has said DISCONNECT behind packets that wait. It reads nothing any more, so its queue overflows. */
    bool is_will_due = end->will == SESSION_WILL_DUE || end->will == SESSION_WILL_WAIT;
    if (is_will_due && !end->is_by_client && broker_overtake_withdraws_will(c))
        c->client.will = SESSION_WILL_NONE;

    if (c->state == BROKER_CONN_ATTACHING) {
        stores_attach_abandon(c->loop->stores, c->tenant->name.view, session_client_id(c->session),
                              c->conn_id);
    } else if (c->state == BROKER_CONN_CLAIMED) {
        claim_release(c);
    } else if (c->state == BROKER_CONN_ATTACHED) {
        state_set(c, BROKER_CONN_FINISHING);
        if (may_detach_wait(c, end))
            map_put(&c->loop->client.unhurried, hash_u64(c->conn_id), c);
        if (c->packets_in_progress == 0)
            broker_connect_detach(c);
        if (c->state == BROKER_CONN_FINISHING && session_is_persistent(c->session))
            broker_undelivered_await_pushes(c);
    }
}

/* Has the client closed the connection while it waited? It may have connected elsewhere since, and its
 * will and its messages would come late. A client that sends everything at once and leaves does not
 * wait so long. After a hang, its CONNECT may have waited unread for any time, which the kernel knows. */
static bool has_given_up(const struct broker_conn *c)
{
    const struct broker_connect_state *state = c->client.connecting;
    usec_t now = net_clock_now();
    if (now <= usec_add(state->arrived_at, CONTACT_CLOCK_ERROR_USEC) ||
        !net_stream_is_closed_by_peer(c->stream))
        return false;

    /* Messages behind the CONNECT are not dropped for a wait that a throttle has imposed. */
    usec_t since = state->was_unread ? state->arrived_at : state->claimed_at;
    return !net_stream_has_unread(c->stream) ||
           (since != 0 && now > usec_add(since, BROKER_GIVEN_UP_USEC));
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
    uint64_t *done = arena_alloc(mem, (a->phase_count + 1) * sizeof(*done));
    uint16_t *received = arena_alloc(mem, (a->received_count + 1) * sizeof(*received));
    ev.attached.is_session_present = a->is_present;
    ev.attached.incarnation = a->incarnation;
    ev.attached.sub_count = a->sub_count;
    ev.attached.head_seq = a->acked_seq + 1;
    ev.attached.sent_seq = broker_inbox_reader_sent_before(a);
    ev.attached.rec_seq = rec;
    ev.attached.done_seq = done;
    for (size_t i = 0; i < a->phase_count; i++) {
        ev.attached.has_ignored_pubrel |= a->phases[i].phase == STORES_PHASE_IGNORED_TWICE;
        if (a->phases[i].phase == STORES_PHASE_DONE)
            done[ev.attached.done_count++] = a->phases[i].seq;
        else
            rec[ev.attached.rec_count++] = a->phases[i].seq;
    }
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
    if (!broker_conn_has_ended(c) && !net_stream_has_unread(c->stream) && has_given_up(c))
        refuse_for_store_error(c, OUTCOME_E_UNAVAILABLE);

    /* The client has got no CONNACK, and may have announced itself at another node since. So its will stays only
     * in a resumed session, where it has replaced that of the previous connection. A new session ends: firmware
     * that subscribes only without Session Present would stay deaf. */
    if (broker_conn_has_ended(c)) {
        struct stores_session s = {c->tenant->name.view, session_client_id(c->session),
                                   a->incarnation, a->attach_seq};
        struct stores_detach d = {.expiry_sec = a->is_present ? session_expiry_sec(c->session) : 0,
                                  .is_will_discarded = !a->is_present,
                                  .sent_seq = broker_inbox_reader_sent_before(a),
                                  .reason = broker_presence_reason(c->client.end_cause)};
        state_set(c, BROKER_CONN_DETACHING);
        stores_detach(c->loop->stores, &s, &d, detach_done, c);
        return;
    }
    state_set(c, BROKER_CONN_ATTACHED);
    if (a->has_wills)
        broker_order_note_former_wills(c);
    broker_inbox_reader_begin(c, a);
    if (keeps_messages_in_inbox(c, a))
        session_notify_attached(c, a);
    else
        broker_conn_step(c, &(struct session_event){.type = SESSION_EV_ATTACHED});
    if (c->is_open && a->is_present)
        broker_member_resume(c, a->groups);
    broker_conn_unref(c);
}

/* Callback of stores_clean_start for a clean session, which needs no inbox. */
static void connect_cleared(void *arg, enum outcome outcome)
{
    struct broker_conn *c = arg;
    if (outcome == OUTCOME_E_EXISTS) {
        broker_order_note_former_wills(c);
        outcome = OUTCOME_OK;
    }

    if (broker_conn_has_ended(c) || outcome != OUTCOME_OK) {
        attach_failed(c, outcome);
    } else {
        state_set(c, BROKER_CONN_ATTACHED);
        broker_conn_step(c, &(struct session_event){.type = SESSION_EV_ATTACHED});
    }
    broker_conn_unref(c);
}

/* Whether the session, the will or the presence must outlive the connection, other nodes must know its
 * user, or an older session may exist. */
static bool needs_inbox(const struct broker_conn *c)
{
    const struct session_attach *a = &c->client.connecting->attach;
    return a->is_persistent || a->will || !a->is_clean_start || broker_presence_is_on(c) ||
           broker_binding_is_on(c);
}

static uint32_t receive_max(const struct codec_mqtt_connect *connect)
{
    return CODEC_MQTT_HAS(&connect->props, RECEIVE_MAXIMUM) ? connect->props.receive_max
                                                            : UINT16_MAX;
}

static void refuse_for_service_failure(struct broker_conn *c, const char *why)
{
    c->client.connecting->auth.out_why = why;
    broker_login_refuse(c, SESSION_END_AUTH_ERROR, CODEC_MQTT_RC_SERVER_UNAVAILABLE);
}

/* Drops a will that the client may not publish. Returns false if the service has not answered. */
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

/* Only a recent hang is worth the system call. */
static void note_unread_time(struct broker_conn *c)
{
    usec_t now = net_clock_now();
    if (!contact_detect_hang(broker_contact_get(c->loop), /*since=*/0, now))
        return;

    usec_t arrived_at = usec_until(net_stream_unanswered_usec(c->stream), now);
    struct broker_connect_state *state = c->client.connecting;
    if (arrived_at <= broker_contact_get(c->loop)->hang.ended_at) {
        state->arrived_at = usec_min(state->arrived_at, arrived_at);
        state->was_unread = true;
    }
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
    struct buf presence = {0}, will_login = {0};
    if (a->will)
        broker_will_rights_put(c, a->will, &will_login);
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
        .is_drop_oldest = s->qos0_drop_oldest != 0,
        .user = c->user.view,
        .binds_user = broker_binding_is_on(c),
        .ignores_binding = broker_binding_is_on(c) && broker_connector_is_its_user(c),
        .address = str_of(address),
        .will = a->will,
        .will_login = buf_str(&will_login),
        .will_delay_sec = a->will_delay_sec,
        .presence = buf_str(&presence),
    };
    c->client.has_stored_will = a->will != NULL;
    stores_attach(c->loop->stores, &at, connect_attached, c);
    buf_deinit(&presence);
    buf_deinit(&will_login);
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
    struct broker_connect_state *state = c->client.connecting;
    state->claimed_at = net_clock_now();
    state->was_closed = net_stream_is_closed_by_peer(c->stream);

    /* This node has stood still for less than a hang. Its client has given up and has a session elsewhere, which
     * this Clean Start must not delete. */
    if (state->was_closed) {
        usec_t sent_at = usec_until(net_stream_unanswered_usec(c->stream), state->claimed_at);
        state->arrived_at = usec_min(state->arrived_at, sent_at);
    }

    c->conn_id = (uint64_t)l->index << 56 | ++l->client.conn_id_last;
    map_put(&l->by_conn_id, hash_u64(c->conn_id), c);
    state_set(c, BROKER_CONN_CLAIMING);
    broker_conn_ref(c);

    struct directory_claimant who = {.conn_id = c->conn_id,
                                     .age = usec_until(state->arrived_at, state->claimed_at),
                                     .is_closed = state->was_closed};
    directory_claim(stores_directory(l->stores), c->tenant->name.view, state->attach.client_id,
                    &who, connect_claimed, c);
}

static void quota_check_done(struct broker_conn *c, const char *refusal)
{
    if (broker_conn_has_ended(c)) {
        /* the client has left in the meantime */
    } else if (refusal == NULL) {
        claim_client_id(c);
    } else {
        c->client.connecting->auth.out_why = refusal;
        broker_login_refuse(c, SESSION_END_OUT_OF_TENANT_RESOURCE, CODEC_MQTT_RC_QUOTA_EXCEEDED);
    }
    broker_conn_unref(c);
}

static void quota_check(struct broker_conn *c)
{
    const struct session_attach *a = &c->client.connecting->attach;
    if (!needs_inbox(c) || !broker_quota_limits_session(c, a)) {
        claim_client_id(c);
        return;
    }
    broker_conn_ref(c);
    broker_quota_check_session(c, a, quota_check_done);
}

static void on_binding_checked(struct broker_conn *c, enum outcome outcome)
{
    if (outcome == OUTCOME_OK)
        quota_check(c);
    else
        refuse_for_store_error(c, outcome);
}

/* Makes the checks that must precede the claim, which would end an older connection. */
static void attach_begin(struct broker_conn *c)
{
    if (!will_authorize(c)) {
        refuse_for_service_failure(c, broker_access_error_text(c));
        return;
    }

    note_unread_time(c);
    if (has_given_up(c)) {
        broker_login_refuse(c, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
        return;
    }
    if (broker_binding_is_on(c))
        broker_binding_check(c, on_binding_checked);
    else
        quota_check(c);
}

static void on_turn_at_gate(struct broker_flows *f);

static void gate_pass(struct broker_conn *c)
{
    struct broker_connect_state *state = c->client.connecting;
    if (broker_admission_has_long_name(c) && needs_inbox(c)) {
        if (!broker_admission_ask_for_session(c, on_turn_at_gate))
            return;
        broker_admission_charge_session(c, &state->ticket);
    }
    broker_access_request_for_will(c, state->attach.will, attach_begin);
}

static void on_turn_at_gate(struct broker_flows *f)
{
    if (!broker_conn_has_ended(f->conn))
        gate_pass(f->conn);
}

static void on_attach_wait(void *arg, usec_t now)
{
    struct broker_conn *c = arg;
    (void)now;
    if (!broker_conn_has_ended(c))
        gate_pass(c);
}

/* Delays a client that reconnects in a loop or is expensive, asks an HTTP service about its will if there is one,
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
        gate_pass(c);
        return;
    }
    c->client.was_throttled = true;
    broker_report(c, EVENT_RECONNECT_THROTTLED, "");
    net_timer_init(&state->wait_timer, on_attach_wait, c);
    net_timer_set(c->loop->net, &state->wait_timer, now + wait);
}

/* Runs after a successful CONNACK: counts the client and begins to fetch its stored messages. */
void broker_connect_connected(struct broker_conn *c, bool is_session_present)
{
    struct telemetry_metrics *m = broker_loop_metrics(c->loop, c->tenant);
    broker_conn_set_open(c, true);
    c->client.connected_ms = net_clock_wall() / USEC_MSEC;
    c->opened_at = net_clock_now();
    c->opened_hlc = hlc_of_ms(broker_loop_time_ms(c->loop));
    telemetry_metric_add(m, METRIC_CONNECTIONS, 1);
    telemetry_metric_add(m, METRIC_CONNECT, 1);
    if (session_is_persistent(c->session))
        telemetry_metric_add(m, METRIC_PSESSION_LIVE, 1);
    broker_settings_update_rates(c);

    /* The waits that a throttle has imposed say nothing about this node. */
    const struct broker_connect_state *state = c->client.connecting;
    broker_intake_note_admitted(c->loop,
                                state->auth_usec + usec_until(state->claimed_at, c->opened_at));
    ticket_finish(c);
    broker_login_state_free(c);
    broker_report(c, EVENT_CLIENT_CONNECTED, is_session_present ? "session present" : "");
    if (!is_session_present)
        broker_report(c, EVENT_MQTT_SESSION_START, "");
    if (broker_inbox_reader_exists(c))
        broker_inbox_reader_fetch(c);
}
