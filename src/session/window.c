/* The send window: how many QoS 1 and 2 messages may be in flight to one client.
 *
 * Receive Maximum says how many messages a client can hold, not how many it can process in a
 * reasonable time. A slow client with a large value would have hundreds of messages in its buffers,
 * where they neither expire nor go to another member of a shared subscription. The session
 * therefore measures the time from writing a message to its acknowledgement, for one message at a
 * time. The difference to the shortest such time is the delay of the queue in the client. Above
 * QUEUE_DELAY_USEC_MAX the window shrinks in proportion. Well below it, and if the window was full,
 * the window grows. The method is that of TCP Vegas (Brakmo and Peterson, 1995).
 *
 * 1. The window is between a minimum and a maximum. The maximum is the Receive Maximum of the
 *    client. The minimum is MinSendPerSec, or the maximum if that is less. (At the minimum, a
 *    client with a round trip of one second gets MinSendPerSec messages per second.)
 * 2. At most one message is measured. Its number is in [head, next).
 *
 * The window begins at the maximum, so that it does not affect a client that keeps up. */
#include "session/session_priv.h"

/* allowed delay of acknowledgements above the shortest one */
#define QUEUE_DELAY_USEC_MAX (USEC_SEC / 2)
/* the shortest time of this and the last period counts, as networks change */
#define BASE_RTT_PERIOD_USEC (60 * USEC_SEC)

static uint32_t window_max(const struct session *s)
{
    return s->receive_max < SESSION_WINDOW_MAX ? s->receive_max : SESSION_WINDOW_MAX;
}

static uint32_t window_min(const struct session *s)
{
    uint32_t max = window_max(s);
    return s->settings->min_send_per_sec < max ? (uint32_t)s->settings->min_send_per_sec : max;
}

uint32_t session_window_size(const struct session *s)
{
    uint32_t max = window_max(s), size = s->flow != NULL ? s->flow->window.size : 0;
    return size == 0 || size > max ? max : size;
}

/* Message `seq` was sent. Begins to measure its round trip, unless another one is being
 * measured. */
void session_window_sent(struct session *s, uint64_t seq, usec_t now)
{
    struct session_window *w = &s->flow->window;
    w->was_full |= s->flow->inflight >= session_window_size(s);
    if (w->is_measuring)
        return;
    w->is_measuring = true;
    w->seq = seq;
    w->sent_at = now;
    w->inflight_at_send = (uint16_t)s->flow->inflight;
}

/* Keeps base_rtt at the shortest round-trip time of this period and the previous one. */
static void base_rtt_update(struct session_window *w, usec_t rtt, usec_t now)
{
    if (w->base_rtt == 0 || now - w->period_start >= BASE_RTT_PERIOD_USEC) {
        w->base_rtt = w->base_rtt == 0 || rtt < w->period_min_rtt ? rtt : w->period_min_rtt;
        w->period_min_rtt = rtt;
        w->period_start = now;
    }
    if (rtt < w->period_min_rtt)
        w->period_min_rtt = rtt;
    if (rtt < w->base_rtt)
        w->base_rtt = rtt;
}

/* If `seq` is the measured message, adapts the send window as TCP Vegas does: it shrinks if
 * messages wait too long in the client, and grows if it was full and they do not. */
void session_window_acked(struct session *s, uint64_t seq, unsigned qos, struct session_out *out)
{
    struct session_window *w = &s->flow->window;
    if (!w->is_measuring || seq != w->seq)
        return;
    usec_t now = out->now, rtt = now > w->sent_at ? now - w->sent_at : 1;
    uint32_t size = session_window_size(s), size_min = window_min(s);
    COUNT(&out->counts, rtt_samples[qos], 1);
    out->counts.rtt_usec[qos] += rtt;
    out->counts.window += size;
    out->counts.inflight += s->flow->inflight;
    base_rtt_update(w, rtt, now);
    usec_t queue_delay = rtt - w->base_rtt;
    if (queue_delay > QUEUE_DELAY_USEC_MAX && size > size_min &&
        /* With few messages in flight, the client was inactive and has no queue. */
        w->inflight_at_send > size_min) {
        uint64_t target = w->inflight_at_send * (w->base_rtt + QUEUE_DELAY_USEC_MAX) / rtt;
        /* one slow acknowledgement at most halves the window */
        target = target < size / 2 ? size / 2 : target;
        w->size = (uint16_t)(target > size_min ? target : size_min);
    } else if (queue_delay < QUEUE_DELAY_USEC_MAX / 2 && w->was_full && size < window_max(s)) {
        w->size = (uint16_t)(size + 1 + size / 8);
    }
    if (w->size != 0 && w->size < size_min) /* MinSendPerSec has been raised */
        w->size = (uint16_t)size_min;
    w->was_full = w->is_measuring = false;
}

void session_window_check(const struct session *s)
{
    const struct session_flow *f = s->flow;
    uint32_t size = session_window_size(s);
    must(size > 0 && size <= window_max(s));
    must(!f->window.is_measuring || f->window.seq < f->next);
    must(f->window.base_rtt <= f->window.period_min_rtt);
}
