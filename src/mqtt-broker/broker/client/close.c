/* Ends a connection whose session has ended, and frees it.
 *
 * 1. A connection is freed only when it has no stream and refs is 0.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/close_priv.h"

#include "auth/throttle.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/account_priv.h"
#include "broker/admit/limit_priv.h"
#include "broker/client/connect_priv.h"
#include "broker/client/input_priv.h"
#include "broker/client/login_priv.h"
#include "broker/client/refusal_priv.h"
#include "broker/client/subscribe_priv.h"
#include "broker/core/roster_priv.h"
#include "broker/core/slow_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/given_up_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/member_priv.h"
#include "broker/deliver/retained_priv.h"
#include "broker/deliver/undelivered_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/backpressure_priv.h"
#include "broker/publish/publish_priv.h"
#include "broker/publish/room_priv.h"
#include "broker/report/report_priv.h"

/* Spreads the reconnects of clients that reconnect at once. */
#define CLOSE_DELAY_USEC_MAX (3 * USEC_SEC)

void broker_close_free(struct broker_conn *c)
{
    must(!c->stream && c->refs == 0 && !c->is_open);
    struct broker_loop *l = c->loop;
    list_del(&c->link);
    broker_slow_drop(c);
    list_del(&c->dirty);
    net_timer_del(l->net, &c->timer);
    l->conn_count--;
    broker_backpressure_drop(c);
    broker_admission_drop(c);
    broker_account_leave(c);
    broker_publish_conn_deinit(c);
    session_free(c->session);
    broker_settings_unref(c->settings);
    broker_undelivered_free(c);
    broker_inbox_reader_free(c);
    broker_deliver_conn_deinit(c);
    broker_login_state_free(c);
    str_free(&c->user);
    mem_free(c->closed);
    mem_free(c);
}

void broker_close_force_free(struct broker_conn *c)
{
    if (c->stream)
        net_stream_detach(c->stream);
    c->stream = NULL;
    broker_conn_set_open(c, false);
    c->refs = 0;
    while (c->client.shared) /* the stores have stopped, so the route cannot be removed */
        broker_shared_sub_free(c->client.shared);
    broker_subscribe_drop(c);
    broker_close_free(c);
}

/* The client did not want the end, and the server did not cause it. */
static bool is_connection_lost(enum session_end_cause cause)
{
    return cause != SESSION_END_BY_CLIENT && cause != SESSION_END_BY_SERVER &&
           cause != SESSION_END_SERVER_REDIRECTED && cause != SESSION_END_SERVER_BUSY &&
           cause != SESSION_END_INBOX_TRANSIENT_ERROR;
}

/* The client has left or failed. The server has not chosen to end the connection. */
static bool is_end_by_client(enum session_end_cause cause)
{
    return cause == SESSION_END_BY_CLIENT ||
           (is_connection_lost(cause) && cause != SESSION_END_NOT_AUTHORIZED_CLIENT &&
            cause != SESSION_END_UNAUTHENTICATED_CLIENT);
}

/* MicroPython tries again after a reset, as when a broker is down. An orderly close in place of a CONNACK
 * ends its program. */
static void stream_close(struct broker_conn *c, const struct session_end *end)
{
    if (end->was_open || end->is_by_client) {
        net_stream_close(c->stream);
        return;
    }

    usec_t delay = rng_between(net_loop_rng(c->loop->net), USEC_SEC / 10, CLOSE_DELAY_USEC_MAX);
    if (end->is_silent_refusal)
        net_stream_abort_later(c->stream, delay);
    else
        net_stream_close_later(c->stream, delay);
}

void broker_close_conn(struct broker_conn *c, const struct session_end *end)
{
    static const enum telemetry_event_id event[] = {
#define X(NAME, meaning) [SESSION_END_##NAME] = EVENT_##NAME,
#include "session/end.def"
#undef X
    };
    struct broker_loop *l = c->loop;
    bool is_before_connack = end->cause == SESSION_END_CLIENT_CHANNEL_ERROR && !end->was_open;
    if (!c->user.p && end->username.n)
        c->user = str_dup(end->username);
    if (broker_limit_exceeded(c))
        broker_report(c, EVENT_RESOURCE_THROTTLED, broker_limit_exceeded(c));
    else if (c->client.is_probe)
        broker_count(l, c->tenant, METRIC_PROBES, 1);
    else
        broker_report_topic(c, is_before_connack ? EVENT_CHANNEL_ERROR : event[end->cause],
                            end->topic, end->why);
    broker_refusal_note_end(c, end);
    if (c->is_open && end->expiry_sec == 0)
        broker_report(c, EVENT_MQTT_SESSION_STOP, "");
    if (c->stream)
        broker_given_up_note_stream(c, c->stream);
    broker_inbox_reader_stop(c);
    broker_subscribe_drop(c);
    broker_member_conn_ended(c, is_end_by_client(end->cause));
    broker_connect_end(c, end);
    broker_retained_continue(c);
    broker_deliver_update_backpressure(c);
    if (c->is_open) {
        struct telemetry_metrics *m = broker_loop_metrics(l, c->tenant);
        telemetry_metric_sub(m, METRIC_CONNECTIONS, 1);
        if (session_is_persistent(c->session)) {
            telemetry_metric_sub(m, METRIC_PSESSION_LIVE, 1);
            telemetry_metric_sub(m, METRIC_PSUB_NUM, c->client.stored_sub_count);
        }
        telemetry_metric_add(m, METRIC_DISCONNECT, 1);
    }

    /* A device that gives up during the wait would never get a connection without one. */
    if (c->is_open && !c->client.was_throttled)
        auth_throttle_disconnected(l->broker->throttle, c->tenant->name.view,
                                   session_client_id(c->session), is_connection_lost(end->cause),
                                   net_loop_now(l->net));
    if (c->conn_id)
        (void)map_del(&l->by_conn_id, hash_u64(c->conn_id), c);
    broker_conn_set_open(c, false);
    broker_room_abandon(c);
    broker_input_end_packet(c);
    net_timer_del(l->net, &c->timer);
    if (c->stream)
        net_stream_set_login(c->stream, /*request_bytes=*/0, /*is_being_checked=*/false);
    if (c->stream)
        stream_close(c, end);
}
