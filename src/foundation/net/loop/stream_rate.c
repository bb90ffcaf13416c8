/* Limits the bytes per second that a stream reads and writes.  SPDX-License-Identifier: Apache-2.0
 *
 * Each direction has a clock, which the bytes advance by the time that they take at the rate.  The
 * stream pauses while that clock is ahead of the present. */
#include "net/loop/stream_priv.h"

#define RATE_BURST_USEC (250 * USEC_MSEC)

/* Sets the timer to the earliest end of a pause that a rate limit has caused. */
static void throttle_set_timer(struct net_stream *s)
{
    const struct net_stream_extra *extra = s->extra;
    usec_t at = extra->is_read_throttled ? s->read_clock : USEC_NEVER;
    if (extra->is_write_throttled && extra->write_clock < at)
        at = extra->write_clock;
    if (at != USEC_NEVER)
        net_stream_set_timer(s, at);
}

void net_stream_throttle_expire(struct net_stream *s, usec_t now)
{
    struct net_stream_extra *extra = s->extra;
    if (extra->is_read_throttled && s->read_clock <= now) {
        extra->is_read_throttled = false;
        if (s->in || net_stream_has_pending(s))
            net_stream_schedule(s, NET_STREAM_TODO_READ);
    }
    if (extra->is_write_throttled && extra->write_clock <= now) {
        extra->is_write_throttled = false;
        net_stream_write(s);
    }
    if (s->stage != NET_STREAM_OPEN)
        return;
    throttle_set_timer(s);
    net_stream_update_events(s);
}

/* Charges n bytes to a rate limit: advances *clock by the time that they take at this rate. Returns
 * true if the stream must pause until *clock. */
static bool rate_charge(usec_t *clock, usec_t now, size_t n, uint64_t rate)
{
    usec_t from = now > RATE_BURST_USEC ? now - RATE_BURST_USEC : 0;
    if (*clock < from)
        *clock = from;
    *clock += n * USEC_SEC / rate;
    return *clock > now;
}

void net_stream_charge_read_rate(struct net_stream *s, size_t n)
{
    (void)rate_charge(&s->read_clock, s->loop->now, n, s->read_rate);
}

void net_stream_throttle_input(struct net_stream *s, size_t n)
{
    if (!rate_charge(&s->read_clock, s->loop->now, n, s->read_rate))
        return;

    net_stream_extra(s)->is_read_throttled = true;
    throttle_set_timer(s);
    net_stream_update_events(s);
    if (s->ops && s->ops->on_throttled)
        s->ops->on_throttled(s->arg);
}

void net_stream_read_in_next_turn(struct net_stream *s)
{
    s->read_clock = usec_max(s->read_clock, s->loop->now + 1);
    net_stream_extra(s)->is_read_throttled = true;
    throttle_set_timer(s);
    net_stream_update_events(s);
}

void net_stream_written_add(struct net_stream *s, size_t n)
{
    struct net_stream_extra *extra = s->extra;
    s->written_total += n;
    if (s->ops && s->ops->on_transfer)
        s->ops->on_transfer(s->arg, 0, n);
    if (likely(!extra || !extra->write_rate) || s->stage != NET_STREAM_OPEN ||
        !rate_charge(&extra->write_clock, s->loop->now, n, extra->write_rate))
        return;
    extra->is_write_throttled = true;
    throttle_set_timer(s);
}

/* A new rate ends a pause that the old rate has caused. */
void net_stream_set_read_rate(struct net_stream *s, uint64_t read_bytes_per_sec)
{
    uint64_t old_rate = s->read_rate;
    s->read_rate = read_bytes_per_sec ? read_bytes_per_sec
                   : s->limits        ? s->limits->read_bytes_per_sec
                                      : 0;
    if (s->read_rate == old_rate || !s->extra || !s->extra->is_read_throttled ||
        s->stage != NET_STREAM_OPEN)
        return;
    s->read_clock = s->loop->now;
    throttle_set_timer(s);
}

void net_stream_set_write_rate(struct net_stream *s, uint64_t write_bytes_per_sec)
{
    struct net_stream_extra *extra = s->extra;
    if ((extra ? extra->write_rate : 0) == write_bytes_per_sec)
        return;
    extra = net_stream_extra(s);
    extra->write_rate = write_bytes_per_sec;
    if (!extra->is_write_throttled || s->stage != NET_STREAM_OPEN)
        return;
    extra->write_clock = s->loop->now;
    throttle_set_timer(s);
}
