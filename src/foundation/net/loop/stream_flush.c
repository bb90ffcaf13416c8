/* Decides which streams write at the end of a turn.  SPDX-License-Identifier: Apache-2.0
 *
 * A small message for 10,000 clients is appended within a millisecond, but their system calls take a fifth
 * of a second.  With a series of such messages, the nodes would answer each other too late to keep their
 * leases.  So the streams of clients get two slices of a turn: one for the new output, and one for
 * loop->write_queue, where those wait that were too late.  They write more at once when their time comes. */
#include "net/loop/stream_priv.h"

#define NEW_OUTPUT_USEC (10 * USEC_MSEC)
#define QUEUE_USEC (20 * USEC_MSEC)

/* Output with blobs has slices of its own (stream_bulk.c). */
static bool must_wait(const struct net_stream *s, usec_t slice_end)
{
    if (!s->out || s->out->rope.blob_bytes > 0 || !s->limits || !s->limits->writes_in_slices)
        return false;
    return !list_empty(&s->out->bulk) || net_loop_turn_usec(s->loop) >= slice_end;
}

static void queue_add(struct net_stream *s)
{
    net_stream_hold_output(s);
    if (list_empty(&s->out->bulk)) {
        s->out->stream = s;
        list_push_back(&s->loop->write_queue, &s->out->bulk);
    }
}

static void queue_run(struct net_loop *l)
{
    /* A loop that stops has no later turn. */
    bool is_last = atomic_load_explicit(&l->is_stopping, memory_order_relaxed);
    usec_t slice_end = is_last ? USEC_NEVER : net_loop_turn_usec(l) + QUEUE_USEC;
    list_pop_each (block, &l->write_queue, struct net_stream_block, bulk) {
        net_stream_write(block->stream);
        if (net_loop_turn_usec(l) >= slice_end)
            return;
    }
}

/* A blocked stream is written when its socket becomes writable. */
void net_loop_flush(struct net_loop *l)
{
    usec_t slice_end = list_empty(&l->flush) ? 0 : net_loop_turn_usec(l) + NEW_OUTPUT_USEC;
    net_bulk_begin_slice(l);
    list_pop_each (s, &l->flush, struct net_stream, flush) {
        if (net_stream_out_len(s) > 0) /* an owner takes the buffer also if it has no answer yet */
            s->output_at = l->now;
        if (s->is_blocked)
            net_stream_hold_output(s);
        else if (unlikely(must_wait(s, slice_end)))
            queue_add(s);
        else
            net_stream_write(s);
    }

    if (unlikely(!list_empty(&l->write_queue)))
        queue_run(l);
    net_bulk_run_queue(l);
}
