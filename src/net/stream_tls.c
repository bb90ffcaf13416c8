/* The TLS handshake of a stream.  SPDX-License-Identifier: Apache-2.0
 *
 * When a node dies, thousands of its clients arrive at once, and each costs a millisecond. A loop that
 * served them in one turn would miss its heartbeats for seconds. So their steps wait in a queue.
 *
 * 1. The queue gets as much time as the other input of a turn, within limits.
 * 2. Begun handshakes go first. Then the newest one follows, whose client has not given up yet. */
#include <errno.h>

#include "net/clock.h"
#include "net/stream_priv.h"
#include "net/tls_link.h"

#define SLICE_USEC_MIN (2 * USEC_MSEC)
#define SLICE_USEC_MAX (20 * USEC_MSEC)
#define DELAYED_USEC USEC_SEC

static void step(struct net_stream *s)
{
    unsigned events = 0;
    int r = net_tls_link_handshake(s->tls, &events);
    if (r == 0) {
        net_stream_advance(s);
    } else if (r != -EAGAIN) {
        net_stream_end(s, NET_STREAM_END_ERROR, r);
    } else {
        s->tls_wants_write = events == NET_WATCH_WRITE;
        net_stream_update_events(s);
    }
}

void net_stream_tls_step(struct net_stream *s)
{
    if (!s->limits || !s->limits->queues_handshakes) {
        step(s);
        return;
    }
    s->extra->queued_at = s->loop->now;
    if (net_tls_link_has_sent(s->tls))
        list_push_back(&s->loop->begun_handshakes, &s->extra->handshake);
    else
        list_push_front(&s->loop->new_handshakes, &s->extra->handshake);
    net_stream_update_events(s);
}

bool net_stream_tls_was_delayed(const struct net_stream *s)
{
    if (!s->extra)
        return false;

    usec_t queued_usec = s->extra->queued_usec;
    if (s->extra->queued_at != 0)
        queued_usec += usec_until(s->extra->queued_at, s->loop->now);
    return queued_usec >= DELAYED_USEC;
}

bool net_loop_has_handshakes(const struct net_loop *l)
{
    return !list_empty(&l->begun_handshakes) || !list_empty(&l->new_handshakes);
}

void net_loop_run_handshakes(struct net_loop *l)
{
    if (likely(!net_loop_has_handshakes(l)))
        return;
    usec_t now = net_clock_now();
    usec_t end = now + usec_min(usec_max(now - l->now, SLICE_USEC_MIN), SLICE_USEC_MAX);
    do {
        struct list *x = list_pop_front(list_empty(&l->begun_handshakes) ? &l->new_handshakes
                                                                         : &l->begun_handshakes);
        struct net_stream *s = container_of(x, struct net_stream_extra, handshake)->stream;
        s->extra->queued_usec += usec_until(s->extra->queued_at, l->now);
        s->extra->queued_at = 0;
        if (s->stage == NET_STREAM_TLS)
            step(s);
    } while (net_loop_has_handshakes(l) && net_clock_now() < end);
}
