/* The opening of a connection: at most ten messages come until the client has subscribed.
 *
 * Spring subscribes on each connection, and handles no message until it has the SUBACK. Paho Java
 * below it stops reading at the eleventh message that is not handled. The client then times out, and
 * discards the messages of QoS 2 that it has acknowledged already. The window cannot prevent this, as
 * neither QoS 0, nor a repeated PUBREL, nor QoS 2 with MQTT 5 waits for the handler.
 *
 * The opening also ends when an acknowledgement shows that the handler runs, when no SUBSCRIBE comes
 * in time, and before a queue would overflow.
 *
 * A PUBREL at which the client keeps ending its connections waits for that end too. Other messages reach the
 * device meanwhile.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

#define OPENING_MESSAGES_MAX 10u
#define SUBSCRIBE_WAIT_USEC USEC_SEC
#define SHORT_WAIT_USEC (200 * USEC_MSEC)

void session_opening_begin(struct session *s, const struct session_attached *a, usec_t now)
{
    /* An operator who has widened the first window prefers speed. */
    s->is_opening = !s->is_bridge && session_window_size(s) <= OPENING_MESSAGES_MAX;
    s->opening_left = OPENING_MESSAGES_MAX;
    if (a->is_session_present && s->flow != NULL) {
        s->flow->subscribe_deadline = now + SUBSCRIBE_WAIT_USEC;
        s->flow->awaited_filters = a->sub_count;
    }
}

void session_opening_shorten(struct session *s, usec_t now)
{
    if (s->flow != NULL)
        s->flow->subscribe_deadline = usec_min(s->flow->subscribe_deadline, now + SHORT_WAIT_USEC);
}

static bool is_subscribing(const struct session *s)
{
    return s->in != NULL && s->in->sub_pending_count > 0;
}

/* The ignored PUBREL is given up only if the client has shown that it hears us. A lock that just listens would
 * get it before its first ping, and reconnect for ever. */
static bool awaits_first_packet(const struct session *s)
{
    return s->flow->holds_ignored_pubrel && !s->has_spoken && s->keep_alive_sec > 0;
}

usec_t session_opening_deadline(const struct session *s)
{
    if (!s->is_opening || is_subscribing(s) || s->flow == NULL || s->flow->subscribe_deadline == 0)
        return USEC_NEVER;
    return awaits_first_packet(s) ? USEC_NEVER : s->flow->subscribe_deadline;
}

bool session_awaits_suback(const struct session *s)
{
    return s->is_opening && s->opening_left == 0;
}

void session_opening_count(struct session *s)
{
    s->opening_left--;

    /* A new session that the admin API has subscribed may never send a SUBSCRIBE. */
    if (!is_subscribing(s) && (s->flow == NULL || s->flow->subscribe_deadline == 0))
        s->is_opening = false;
}

void session_opening_hold_pubrels(struct session *s)
{
    s->is_opening = true;
    if (s->flow->held_pubrels == NULL)
        s->flow->held_pubrels = mem_new(sizeof(struct buf));
}

struct buf *session_opening_pubrel_buffer(struct session *s, struct session_out *out)
{
    if (session_awaits_suback(s))
        session_opening_hold_pubrels(s);
    if (s->flow->held_pubrels != NULL)
        return s->flow->held_pubrels;

    if (s->is_opening)
        session_opening_count(s);
    return out->bytes;
}

void session_opening_free(struct session_flow *f)
{
    if (f->held_pubrels != NULL)
        buf_deinit(f->held_pubrels);
    f->held_pubrels = mem_free(f->held_pubrels);
}

void session_opening_end(struct session *s, struct session_out *out)
{
    if (!s->is_opening || s->state != SESSION_ST_OPEN)
        return;
    s->is_opening = false;

    if (s->flow != NULL && s->flow->held_pubrels != NULL) {
        buf_put_str(out->bytes, buf_str(s->flow->held_pubrels));
        session_opening_free(s->flow);
    }
    session_outgoing_send_queued(s, out);
}

void session_opening_subscribed(struct session *s, size_t filter_count, struct session_out *out)
{
    struct session_flow *f = s->flow;

    /* Several adapters of Spring share a connection, and subscribe one after the other. */
    if (f != NULL && f->awaited_filters > filter_count) {
        f->awaited_filters -= (uint32_t)filter_count;
        f->subscribe_deadline = usec_max(f->subscribe_deadline, out->now + SHORT_WAIT_USEC);
    } else if (!is_subscribing(s)) {
        session_opening_end(s, out);
    }
}
