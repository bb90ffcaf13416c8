/* One connection: passes received bytes to the session state machine and carries out its effects.
 *
 * 1. Only this file calls the functions of the session that return effects, apart from deliveries.
 *    It carries the effects out before anything else happens to the connection.
 * 2. is_open implies a stream and an entry in loop->by_conn_id.
 * 3. Reading is paused exactly while is_waiting (for the session, for earlier packets, for
 *    subscribers or at a gate; see packet_must_wait), is_slowed or is_put_off is set.
 * 4. The acknowledgements and pings in the first ahead_bytes of the unused input have been handled.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/dispatch_priv.h"

#include <errno.h>

#include "base/mem.h"
#include "broker/admit/access_priv.h"
#include "broker/admit/account_priv.h"
#include "broker/admit/limit_priv.h"
#include "broker/client/close_priv.h"
#include "broker/client/connect_priv.h"
#include "broker/client/input_priv.h"
#include "broker/client/login_priv.h"
#include "broker/client/overtake_priv.h"
#include "broker/client/refusal_priv.h"
#include "broker/client/subscribe_priv.h"
#include "broker/client/takeover_priv.h"
#include "broker/core/roster_priv.h"
#include "broker/core/slow_priv.h"
#include "broker/deliver/backlog_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/given_up_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/member_priv.h"
#include "broker/deliver/output_priv.h"
#include "broker/deliver/retained_priv.h"
#include "broker/deliver/undelivered_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/ahead_priv.h"
#include "broker/publish/backpressure_priv.h"
#include "broker/publish/exchange_priv.h"
#include "broker/publish/order_priv.h"
#include "broker/publish/publish_priv.h"
#include "broker/publish/room_priv.h"
#include "broker/report/rates_priv.h"
#include "broker/report/report_priv.h"
#include "broker/report/trace_priv.h"

/* Input behind a waiting PUBLISH. A client with queued messages gets more, as it may wait for its own
 * acknowledgements. */
#define AHEAD_BYTES_MAX ((size_t)64 << 10)
#define AHEAD_BYTES_MAX_SUBSCRIBER ((size_t)4 << 20)
/* Between two searches for pings in input that is held back, and while a search gets new input. */
#define SEARCH_USEC_MAX (2 * USEC_SEC)
#define SEARCH_AGAIN_USEC (20 * USEC_MSEC)

/* ---- effects of the session ---- */

/* Removes the packet identifier of a QoS 2 publish from the inbox. */
struct broker_release {
    struct broker_conn *conn;
    uint16_t packet_id;
};

/* Callback of the store for a PUBREL of a persistent session. */
static void conn_release_done(void *arg, enum outcome outcome)
{
    struct broker_release *r = arg;
    struct broker_conn *c = r->conn;
    struct session_event ev = {.type = SESSION_EV_RELEASED};
    ev.released.packet_id = r->packet_id;
    mem_free(r);
    if (outcome == OUTCOME_OK || outcome == OUTCOME_E_NO_SUB)
        broker_conn_step(c, &ev);
    else /* no PUBCOMP without a commit: the client repeats PUBREL on its next connection */
        broker_conn_kick_for_store(c);
    broker_conn_resume_reading(c); /* a PUBLISH may wait for the packet identifier */
    broker_conn_unref(c);
}

/* Handles PUBREL of a persistent session: removes the packet identifier from the inbox. */
static void conn_release(struct broker_conn *c, uint16_t packet_id)
{
    struct broker_release *r = mem_new(sizeof(*r));
    *r = (struct broker_release){c, packet_id};
    broker_conn_ref(c);
    broker_exchange_release(c, packet_id, conn_release_done, r);
}

/* A publish that was routed at once. The session learns the result after its other effects. */
struct routed {
    uint64_t token;
    uint8_t reason;
};

/* Routes a PUBLISH. If it finishes at once and needs an acknowledgement, appends its result to
 * `routed`. */
static void conn_publish(struct broker_conn *c, const struct session_publish *p,
                         struct routed *routed, size_t *count)
{
    uint8_t reason = 0;
    c->client.published_total++;
    broker_report_debug(c, EVENT_DISTED, p->msg.topic);
    if (broker_publish(c, p, &reason) == 0 && p->token)
        routed[(*count)++] = (struct routed){p->token, reason};
}

static void conn_authenticate(struct broker_conn *c, const struct codec_mqtt_connect *connect)
{
    /* An exchange of AUTH packets waits for the client, which may never answer. */
    bool waits_for_us = !CODEC_MQTT_HAS(&connect->props, AUTHENTICATION_METHOD);
    net_stream_set_login(c->stream, session_budget_share(c->session), waits_for_us);

    broker_limit_check_connect(c);
    broker_login_begin(c, connect);
}

static void conn_run_effect(struct broker_conn *c, const struct session_effect *fx)
{
    switch (fx->type) {
    case SESSION_FX_AUTHENTICATE:
        conn_authenticate(c, fx->connect);
        break;
    case SESSION_FX_AUTH:
        broker_login_continue(c, fx->auth.method, fx->auth.data);
        break;
    case SESSION_FX_ATTACH:
        broker_connect_attach(c, &fx->attach);
        break;
    case SESSION_FX_CONNECTED:
        broker_limit_charge_connect(c);
        broker_connect_connected(c, fx->connected.is_session_present);
        break;
    case SESSION_FX_RELEASE:
        conn_release(c, fx->release.packet_id);
        break;
    case SESSION_FX_SUBSCRIBE:
        broker_subscribe(c, &fx->subscribe);
        break;
    case SESSION_FX_UNSUBSCRIBE:
        broker_unsubscribe(c, &fx->subscribe);
        break;
    case SESSION_FX_COMMIT:
        broker_conn_mark_dirty(c);
        break;
    case SESSION_FX_LEASE_DONE:
        broker_member_acknowledged(fx->lease, fx->lease_reason, fx->lease_overtaken);
        break;
    case SESSION_FX_RESUME:
        broker_conn_resume_reading(c);
        break;
    case SESSION_FX_NOTE:
        broker_refusal_by_session(c, fx);
        break;
    case SESSION_FX_UNDELIVERED:
        broker_undelivered_keep(c, &fx->undelivered);
        break;
    case SESSION_FX_END:
        broker_close_conn(c, &fx->end);
        break;
    case SESSION_FX_PUBLISH:
        break;
    }
}

/* Takes the session_out for the next level of nested steps; out_end gives it back. Without a
 * stream, the output goes to the scratch buffer and is discarded. */
static struct session_out *out_begin(struct broker_conn *c)
{
    struct broker_loop *l = c->loop;
    must(l->client.depth < BROKER_STEP_DEPTH);
    struct session_out *out = &l->client.out[l->client.depth++];
    broker_output_set_limits(c, out);
    broker_output_set_stream(c, out);
    return out;
}

static void conn_run_effects(struct broker_conn *c, struct session_out *out);

static void conn_acknowledge_routed(struct broker_conn *c, const struct routed *routed,
                                    size_t count, struct session_out *out)
{
    for (size_t i = 0; i < count; i++) {
        broker_output_set_stream(c, out);
        session_published(c->session, routed[i].token, routed[i].reason, out);
        if (out->effect_count)
            conn_run_effects(c, out);
    }
}

/* Carries out all effects of one call in their order. Then reports the results of finished
 * publishes to the session, which may cause further effects. */
static void conn_run_effects(struct broker_conn *c, struct session_out *out)
{
    size_t count = out->effect_count, routed_count = 0;
    if (count == 1 && likely(out->effect[0].type == SESSION_FX_PUBLISH)) {
        struct routed one;
        conn_publish(c, &out->effect[0].publish, &one, &routed_count);
        conn_acknowledge_routed(c, &one, routed_count, out);
        return;
    }
    struct routed *routed = arena_alloc(net_loop_arena(c->loop->net), count * sizeof(*routed));
    for (size_t i = 0; i < count; i++)
        if (out->effect[i].type == SESSION_FX_PUBLISH)
            conn_publish(c, &out->effect[i].publish, routed, &routed_count);
        else
            conn_run_effect(c, &out->effect[i]);
    conn_acknowledge_routed(c, routed, routed_count, out);
}

/* Carries out the effects of a step, and ends the nesting level that out_begin began. */
static void out_end(struct broker_conn *c, struct session_out *out)
{
    if (unlikely(out->effect_count))
        conn_run_effects(c, out);
    if (out->counts.has_changed)
        broker_deliver_flush_counts(c, out);
    broker_conn_request_drained(c, out);
    c->loop->scratch.n = 0;
    c->loop->client.depth--;
}

static void conn_step(struct broker_conn *c, const struct session_event *ev)
{
    struct session_out *out = out_begin(c);
    session_step(c->session, ev, out);
    out_end(c, out);
    broker_deliver_flush_counts(c, out);
    if (!broker_conn_has_ended(c))
        broker_conn_arm_timer(c);
    broker_retained_continue(c);
    broker_deliver_update_backpressure(c);
    if (broker_member_exists(c))
        broker_conn_mark_dirty(c);
}

static void conn_published(struct broker_conn *c, uint64_t token, uint8_t reason, uint32_t dropped)
{
    if (unlikely(dropped > 0)) {
        struct session_event ev = {.type = SESSION_EV_PUBLISHED};
        ev.published.token = token;
        ev.published.reason = reason;
        ev.published.dropped = dropped;
        broker_conn_step(c, &ev);
        return;
    }
    struct session_out *out = out_begin(c);
    session_published(c->session, token, reason, out);
    out_end(c, out);
}

static void publish_for_conn(struct broker_conn *c, const struct codec_msg *msg,
                             void (*done)(void *arg, uint8_t reason), void *arg)
{
    broker_publish_message(c->loop, c->tenant, msg,
                           &(struct broker_publish_done){.fn = done, .arg = arg});
}

/* ---- the stream ---- */

static bool packet_must_wait(struct broker_conn *c, const struct codec_mqtt_packet *packet)
{
    if (packet->type == CODEC_MQTT_PUBREL && session_pubrel_must_wait(c->session, packet))
        return true;
    if (packet->type != CODEC_MQTT_PUBLISH)
        return broker_order_must_wait(c, packet->type) || broker_access_must_wait(c, packet) ||
               (session_is_request(packet) && broker_subscribe_must_wait(c));

    return session_publish_must_wait(c->session, packet) || broker_backpressure_must_wait(c) ||
           broker_order_must_wait(c, packet->type) || broker_order_must_wait_for_wills(c, packet) ||
           broker_access_must_wait(c, packet) ||
           broker_admission_must_wait(c, packet, c->client.published_total == 0);
}

static inline void conn_packet(struct broker_conn *c, struct codec_mqtt_packet *packet,
                               struct session_out *out)
{
    broker_output_set_stream(c, out);
    if (broker_trace_is_on(c->loop))
        broker_trace_received(c, packet);
    session_packet(c->session, packet, out);
    if (out->effect_count)
        conn_run_effects(c, out);
}

/* Tells whether the input waits for subscribers, at a gate, for room or for a link. The client's own
 * acknowledgements may end such a wait. */
static bool waits_for_others(struct broker_conn *c, bool is_packet_blocked)
{
    if (unlikely(broker_room_is_waiting(c) || broker_ahead_is_sending(c)))
        return is_packet_blocked || !session_is_ready(c->session);
    return is_packet_blocked &&
           (broker_backpressure_must_wait(c) || broker_admission_is_waiting(c));
}

/* Handles the acknowledgements and pings behind a PUBLISH that waits for others.
 * Returns true if more input may be read. */
static bool read_ahead(struct broker_conn *c, struct str input, struct session_out *out)
{
    int r = 0;
    while (c->is_open) {
        struct codec_mqtt_packet packet;
        size_t at = usec_min(c->client.ahead_bytes, input.n);
        r = codec_mqtt_frame_of(session_version(c->session), str_view(input.p + at, input.n - at),
                                session_packet_len_max(c->session), &packet);
        if (r != 0 || packet.type == CODEC_MQTT_DISCONNECT)
            break;
        c->client.ahead_bytes += (uint32_t)packet.len;
        if (session_may_overtake(&packet))
            conn_packet(c, &packet, out);
    }

    bool has_queue = session_queue_count(c->session) > 0 ||
                     (broker_member_exists(c) && broker_room_is_waiting(c));
    return r == CODEC_MQTT_E_MORE && broker_limit_pressure_of(c) == BROKER_PRESSURE_NONE &&
           input.n < (has_queue ? AHEAD_BYTES_MAX_SUBSCRIBER : AHEAD_BYTES_MAX);
}

/* Acknowledgements may have made room for further messages to the client. */
static void continue_deliveries(struct broker_conn *c)
{
    broker_retained_continue(c);
    broker_deliver_update_backpressure(c);
    if (broker_inbox_reader_exists(c))
        broker_inbox_reader_fetch(c);
    if (broker_member_exists(c))
        broker_conn_mark_dirty(c);
}

/* Libraries give up when PINGRESP takes one keep alive, or some seconds. */
static void plan_search(struct broker_conn *c)
{
    usec_t keep_alive = session_keep_alive_sec(c->session) * USEC_SEC;
    usec_t wait = keep_alive > 0 ? usec_min(keep_alive / 4, SEARCH_USEC_MAX) : SEARCH_USEC_MAX;
    net_timer_set_by(c->loop->net, &c->timer, broker_loop_now(c->loop) + wait);
}

/* Returns true if the connection is still open. */
static bool handle_overtaking(struct broker_conn *c, broker_overtake_next *next)
{
    struct buf bytes = {0};
    struct codec_mqtt_packet packet;
    struct session_out *out = out_begin(c);
    while (c->is_open && next(c, &bytes, &packet))
        conn_packet(c, &packet, out);

    out->effect_count = 0; /* conn_packet has carried them out */
    out_end(c, out);
    buf_deinit(&bytes);
    return c->is_open;
}

static void search_again_soon(struct broker_conn *c)
{
    net_timer_set_by(c->loop->net, &c->timer, broker_loop_now(c->loop) + SEARCH_AGAIN_USEC);
}

/* Answers the pings of a client that has been slowed for a while, whatever the reason. They can lie
 * behind a whole window of its messages. */
static void search_held_input(struct broker_conn *c)
{
    if (broker_input_has_unread_answers(c)) {
        plan_search(c);
        return;
    }

    bool has_new_input = net_stream_prefetch(c->stream) > 0;
    size_t unread = net_stream_out_len(c->stream);
    if (!handle_overtaking(c, broker_overtake_next_answer))
        return;

    broker_limit_note_answers(c, unread);
    plan_search(c);
    if (has_new_input)
        search_again_soon(c);
    continue_deliveries(c);
}

static void search_requests(struct broker_conn *c)
{
    if (!handle_overtaking(c, broker_overtake_next_request))
        return;

    plan_search(c);
    if (c->subscribing + c->unsubscribing > 0)
        search_again_soon(c);
}

/* Handles the packets at p within the slice that began at `began`. Returns the number of their bytes. */
static size_t handle_packets(struct broker_conn *c, const uint8_t *p, size_t n, usec_t began)
{
    struct net_stream *s = c->stream;
    bool must_wait = false;
    uint64_t published = c->client.published_total;
    struct broker_input_slice slice = {.began = began};
    size_t used = 0, charged = 0, chunk_size = broker_limit_read_chunk_size(c);
    const char *foreign = NULL; /* the bytes are of another protocol, which this names */
    if (unlikely(c->state == BROKER_CONN_LOGIN))
        foreign = broker_refusal_check_greeting(c, str_view(p, n));

    struct session_out *out = out_begin(c);
    while (session_is_ready(c->session)) {
        struct codec_mqtt_packet packet;
        int r = codec_mqtt_frame_of(session_version(c->session), str_view(p + used, n - used),
                                    session_packet_len_max(c->session), &packet);
        if (unlikely(foreign))
            r = CODEC_MQTT_RC_MALFORMED_PACKET;
        if (r == CODEC_MQTT_E_MORE) {
            if (packet.len > n - used)
                broker_input_await_packet(c, packet.len);
            break;
        }
        bool is_done = r == 0 && broker_overtake_is_done(c, used, &packet);
        must_wait = r == 0 && !is_done && packet_must_wait(c, &packet);
        if (must_wait)
            break;
        if (r) {
            broker_output_set_stream(c, out);
            session_step(c->session,
                         &(struct session_event){.type = SESSION_EV_BAD_FRAME,
                                                 .bad_frame = r,
                                                 .bad_frame_why = foreign},
                         out);
            conn_run_effects(c, out);
            break;
        }
        if (!is_done)
            conn_packet(c, &packet, out);
        used += packet.len;
        if (used - charged >= chunk_size) {
            broker_limit_charge_read(c, used - charged,
                                     (uint32_t)(c->client.published_total - published));
            charged = used;
            published = c->client.published_total;
        }
        if (used == n || c->is_slowed)
            break;
        if (unlikely(broker_input_is_slice_over(c, &slice, &packet, used))) {
            broker_input_yield(c);
            break;
        }
    }
    broker_overtake_advance(c, used);
    c->is_reading_ahead =
        waits_for_others(c, must_wait) && read_ahead(c, str_view(p + used, n - used), out);
    c->loop->client.depth--;
    broker_deliver_flush_counts(c, out);
    if (broker_conn_has_ended(c))
        return n;
    broker_conn_request_drained(c, out);
    if (c->is_reading_ahead) {
        net_stream_defer_end(s);
    } else if ((must_wait || !session_is_ready(c->session)) && !c->is_waiting) {
        c->is_waiting = true;
        net_stream_pause(s);
    }
    broker_conn_arm_timer(c);
    if (used > charged)
        broker_limit_charge_read(c, used - charged,
                                 (uint32_t)(c->client.published_total - published));
    if (unlikely(c->is_waiting || c->is_slowed || c->is_reading_ahead) && c->is_open)
        plan_search(c);
    continue_deliveries(c);
    return used;
}

/* Callback of the stream with the received bytes. Returns how many have been processed. The
 * stream keeps the others and passes them again with the next bytes. */
static size_t conn_read(void *arg, struct net_stream *s, const uint8_t *p, size_t n)
{
    struct broker_conn *c = arg;
    usec_t began = net_loop_turn_usec(c->loop->net);
    broker_input_end_packet(c);
    if (broker_input_must_pause(c, str_view(p, n), began))
        return 0;

    struct broker_rates_clock clock = broker_rates_clock_start(c->loop, began);
    size_t unread = net_stream_out_len(s), used = handle_packets(c, p, n, began);
    if (c->is_open) {
        broker_limit_note_answers(c, unread);
        broker_rates_clock_stop(c->loop, clock, c->tenant, session_client_id(c->session));
    }
    return used;
}

static void on_drained(void *arg, struct net_stream *s)
{
    struct broker_conn *c = arg;
    (void)s;
    struct session_event ev = {.type = SESSION_EV_WRITABLE};
    broker_conn_step(c, &ev);
    if (broker_inbox_reader_exists(c) && c->is_open)
        broker_inbox_reader_fetch(c);
    else
        broker_backlog_update_behind(c);
}

static void on_throttled(void *arg)
{
    plan_search(arg);
}

static void on_transfer(void *arg, size_t read, size_t written)
{
    struct broker_conn *c = arg;
    struct telemetry_metrics *m = broker_loop_metrics(c->loop, c->tenant);
    telemetry_metric_observe(m, METRIC_INGRESS_BYTES, read, 0);
    telemetry_metric_observe(m, METRIC_EGRESS_BYTES, written, 0);
}

/* Callback of the stream when it has ended, for any reason. */
static void on_closed(void *arg, struct net_stream *s, enum net_stream_end why)
{
    struct broker_conn *c = arg;
    struct telemetry_metrics *m = broker_loop_metrics(c->loop, c->tenant);
    telemetry_metric_observe(m, METRIC_INGRESS_BYTES, 0, 1);
    telemetry_metric_observe(m, METRIC_EGRESS_BYTES, 0, 1);
    c->client.is_probe = net_stream_read_total(s) == 0 &&
                         (why == NET_STREAM_END_PEER || net_stream_error(s) == -ECONNRESET);
    struct broker_closed closed = {*net_stream_peer(s), broker_loop_now(c->loop)};
    c->closed = mem_dup(&closed, sizeof closed);
    if (!broker_conn_has_ended(c))
        broker_given_up_note_stream(c, s);
    c->stream = NULL;
    broker_conn_ref(c); /* its end may finish its last requests */
    if (!broker_conn_has_ended(c)) {
        if (net_stream_error(s) == NET_STREAM_E_DISPLACED)
            broker_limit_set_exceeded(c, BROKER_LIMIT_OF_STRANGERS);

        struct session_event ev = {.type = SESSION_EV_LOST};
        ev.lost.is_by_client = why == NET_STREAM_END_PEER;
        broker_conn_step(c, &ev);
    }
    broker_conn_set_open(c, false);
    broker_conn_unref(c);
}

static void kick_expired_login(struct broker_conn *c)
{
    struct session_event ev = {.type = SESSION_EV_KICK};
    ev.kick.cause = SESSION_END_NOT_AUTHORIZED_CLIENT;
    ev.kick.reason = CODEC_MQTT_RC_NOT_AUTHORIZED;
    ev.kick.reason_string = STR("the token has expired");
    ev.kick.why = "the token has expired";
    broker_conn_step(c, &ev);
}

/* Wakes the session at its deadline, and ends the connection when the login expires. The timer may
 * fire too early, as packets move the deadline. */
static void check_deadlines(struct broker_conn *c, usec_t now)
{
    bool is_unread = c->stream && net_stream_is_held(c->stream) &&
                     (c->is_slowed || session_is_ready(c->session));
    if (is_unread &&
        !broker_slow_has_unconfirmed_refusal(c)) /* packets of the client may be waiting unread */
        session_keep_alive_restart(c->session, now);
    else if (!is_unread && c->stream) /* a client cannot send PINGREQ in the middle of a packet */
        session_keep_alive_restart(c->session, net_stream_input_at(c->stream));
    if (c->ends_at && c->ends_at <= now) {
        kick_expired_login(c);
        return;
    }
    usec_t at = broker_conn_deadline(c);
    if (at > now) {
        net_timer_set_by(c->loop->net, &c->timer, at);
        return;
    }
    struct session_event ev = {.type = SESSION_EV_TICK};
    broker_conn_step(c, &ev);
    if (broker_inbox_reader_exists(c)) /* the window may have grown */
        broker_inbox_reader_fetch(c);
    else
        broker_backlog_update_behind(c);
}

/* A wait for room has no end of its own, and hides that of the input. The will of a client that has left
 * or died must not wait as long. */
static void check_waiting_client(struct broker_conn *c, usec_t now)
{
    usec_t silence_max = session_keep_alive_sec(c->session) * (USEC_SEC * 3 / 2);
    bool is_silent = silence_max > 0 && now > net_stream_input_at(c->stream) + silence_max;

    if (net_stream_is_closed_by_peer(c->stream))
        broker_conn_step(
            c, &(struct session_event){.type = SESSION_EV_LOST, .lost.is_by_client = true});
    else if (is_silent)
        broker_conn_kick(c, SESSION_END_IDLE, CODEC_MQTT_RC_KEEP_ALIVE_TIMEOUT);
    else if (!broker_room_has_memory(c))
        broker_conn_kick(c, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
    else
        search_requests(c);
}

/* The next connection of the client can wait no longer. A DISCONNECT still discards the will. */
static void end_taken_over(struct broker_conn *c)
{
    if (!c->is_open || handle_overtaking(c, broker_overtake_next_disconnect))
        broker_takeover_end(c);
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_conn *c = arg;

    /* The searches come first: a deadline may resume the input for just one packet, or end the wait
     * for a SUBSCRIBE that has arrived. */
    if (c->is_open && net_stream_is_held(c->stream))
        search_held_input(c);
    if (c->is_open && broker_room_is_waiting(c))
        check_waiting_client(c, now);
    if (!broker_conn_has_ended(c) && c->client.is_taken_over && c->ends_at <= now &&
        !broker_takeover_await_input(c))
        end_taken_over(c);
    if (!broker_conn_has_ended(c))
        check_deadlines(c, now);
}

void broker_dispatch_accept(void *arg, struct net_loop *here, struct net_stream *s)
{
    static const struct net_stream_ops ops = {.read = conn_read,
                                              .drained = on_drained,
                                              .closed = on_closed,
                                              .message_len = codec_mqtt_packet_len,
                                              .on_output = broker_trace_sends,
                                              .on_throttled = on_throttled,
                                              .on_transfer = on_transfer};
    struct broker_listener *listener = arg;
    struct broker *b = listener->broker;
    struct broker_loop *l = &b->loop[net_loop_index(here)];
    struct broker_conn *c = mem_new(sizeof(*c));
    c->loop = l;
    c->listener = listener;
    c->tenant = listener->tenant;
    c->settings = broker_settings_ref(listener->tenant->loop[l->index].settings);
    c->stream = s;
    struct session_conf conf = listener->session_conf;
    conf.settings = &c->settings->value;
    c->session = session_new(&conf, net_loop_now(here));
    net_timer_init(&c->timer, on_timer, c);
    list_init(&c->dirty);
    broker_deliver_conn_init(c);
    list_push_back(&l->conns, &c->link);
    l->conn_count++;
    net_stream_set_owner(s, &ops, c);
    broker_conn_arm_timer(c);
}

/* ---- the end of the turn ---- */

void broker_dispatch_turn_end(struct broker_loop *l)
{
    list_pop_each (c, &l->dirty, struct broker_conn, dirty) {
        c->is_dirty = false;
        if (broker_inbox_reader_exists(c))
            broker_inbox_reader_commit(c);
        if (broker_member_exists(c))
            broker_member_turn_end(c);
    }
}

void broker_dispatch_init(struct broker_loop *l)
{
    static const struct broker_conn_ops ops = {
        conn_step,         conn_published,  broker_subscribe_may_miss, broker_connect_detach,
        broker_close_free, publish_for_conn};
    l->conn_ops = &ops;
    list_init(&l->conns);
    skip_init(&l->roster, l->broker->seed);
    list_init(&l->dirty);
}

void broker_dispatch_deinit(struct broker_loop *l)
{
    while (!list_empty(&l->conns))
        broker_close_force_free(container_of(l->conns.next, struct broker_conn, link));
    for (size_t i = 0; i < BROKER_STEP_DEPTH; i++)
        session_out_deinit(&l->client.out[i]);
    map_deinit(&l->client.shared_subs);
    map_deinit(&l->client.unhurried);
    map_deinit(&l->by_conn_id);
}

void broker_dispatch_describe(const struct broker_conn *c, struct broker_client_info *out)
{
    out->since_ms = c->client.connected_ms;
    out->sub_count = c->client.sub_count;
    out->published = c->client.published_total;
}
