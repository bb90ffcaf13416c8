/* Internals of a stream.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <event2/event.h>
#include <event2/event_struct.h>

#include "net/loop/loop_priv.h"
#include "net/stream.h"

struct net_tls_link;
struct net_ws;
struct net_listener;
struct net_stranger;

enum net_stream_stage {                     /* in the order they are passed */
                        NET_STREAM_PROXY,   /* accepted; waits for the PROXY header */
                        NET_STREAM_CONNECT, /* outgoing; the kernel connects */
                        NET_STREAM_TLS,     /* TLS handshake */
                        NET_STREAM_WS,      /* WebSocket handshake */
                        NET_STREAM_OPEN,
                        NET_STREAM_CLOSING, /* writes the remaining output and drops input */
                        /* Everything is written.  Waits shortly for the peer to close, so that a
                         * reset does not make the peer lose the last bytes. */
                        NET_STREAM_LINGER,
                        NET_STREAM_ENDED, /* waits for the call of closed() */
};

/* Bits: the callbacks that are scheduled for a stream. */
enum net_stream_todo {
    NET_STREAM_TODO_READ = 1,
    NET_STREAM_TODO_DRAINED = 2,
    NET_STREAM_TODO_CLOSED = 4,
};

#define NET_STREAM_WATCH_PACED (-1) /* pace.c watches for input */

/* The output, or the unused input, of one stream while there is any.  Taken from the pool of the
 * loop. */
struct net_stream_block {
    struct rope rope; /* input uses only its buf */
    size_t framed;    /* bytes of buf that are in WebSocket frames and passed to ops->on_output */
    struct net_stream_block *next;
    struct list bulk;          /* link in loop->bulk_queue or loop->write_queue */
    struct net_stream *stream; /* valid while the block is in such a queue */
};

/* State that only some streams need, or only for a short time. */
struct net_stream_extra {
    struct net_timer timer; /* its purpose depends on the stage */
    struct list closing;    /* link in loop->closing, from stage CLOSING on */
    struct list handshake;  /* link in a queue of stream_tls.c */
    usec_t queued_at;       /* when it has joined that queue; 0: it is in none */
    usec_t queued_usec;     /* the time that it has spent there before */
    struct list short_slot; /* link in net_handshakes.in_short_slots */
    usec_t began_at;        /* when the handshake has taken its slot */
    bool has_long_slot;
    bool is_displaced; /* from its slot, by another handshake */
    struct net_stream *stream;
    struct net_tls *tls; /* for the coming handshake */
    char *tls_name, *ws_path, *ws_protocol;
    bool is_read_throttled, is_write_throttled; /* paused by a rate limit */
    uint64_t write_rate;                        /* bytes per second; 0: no limit */
    usec_t write_clock;        /* the rate limit allows writing again at this time */
    bool is_close_delayed;     /* the delay of net_stream_close_later is running */
    bool is_reset;             /* it ends with net_stream_abort */
    struct buf head;           /* received part of the PROXY header or the WebSocket handshake */
    bool has_unexpected_proxy; /* it has begun with a PROXY header that it may not send */
    const char *refusal;       /* why the handshake failed, when errno is not precise enough */
    struct net_prefetch *prefetch; /* input that comes before that of the socket; NULL: none */
};

struct net_stream {
    struct event ev;
    /* net_stream_out reads the next four fields, so they share one cache line */
    struct net_loop *loop;
    struct net_stream_block *out;    /* NULL: nothing to write */
    struct list flush;               /* link in loop->flush, or in loop->unowned without an owner */
    uint8_t stage, todo, end_reason; /* enum net_stream_stage, net_stream_todo, net_stream_end */
    uint16_t pause_count;
    short watched_events;             /* by libevent, or NET_STREAM_WATCH_PACED */
    uint8_t burst_reads;              /* of a quiet stream, since its last silence */
    const struct net_stream_ops *ops; /* NULL: no owner */
    void *arg;
    const struct net_stream_limits *limits;
    struct net_stream_block *in; /* NULL: no unused input */
    struct net_tls_link *tls;
    struct net_ws *ws;
    struct net_stream_extra *extra;
    struct net_listener *listener; /* NULL: an outgoing stream */
    struct net_stranger *stranger; /* NULL: it has logged in, or need not */
    struct list later;             /* link in loop->later while todo is not 0 */
    uint64_t read_total, written_total;
    usec_t input_at;    /* see net_stream_input_at */
    usec_t output_at;   /* see net_stream_output_at */
    uint64_t read_rate; /* bytes per second; 0: no limit */
    usec_t read_clock;  /* the rate limit allows reading again at this time */
    struct net_address peer;
    int fd, err;
    uint32_t want_bytes;          /* read() is not called with fewer bytes */
    uint32_t listener_loop_index; /* index in the loops of the listener */
    struct budget *budget;        /* NULL: none */
    uint64_t charged;             /* to the budget */
    bool is_accepted : 1;         /* from a listener, not outgoing */
    bool is_blocked : 1;          /* the socket buffer is full */
    bool wants_drained : 1;       /* call drained() at the low water mark */
    bool is_in_read_callback : 1;
    bool is_eof : 1;           /* no more input is expected while closing */
    bool tls_wants_write : 1;  /* the handshake waits until the socket is writable */
    bool has_unread_input : 1; /* input has arrived during a pause */
    bool is_end_deferred : 1;  /* net_stream_defer_end */
    bool is_uncounted : 1;     /* the listener no longer counts this stream */
    bool is_quiet : 1;         /* its input may wait for a tick (net/pace.h) */
    bool has_unsent_limit : 1; /* the socket has TCP_NOTSENT_LOWAT */
    bool is_unwritable : 1;    /* a write has failed, but input is left (reads_to_end) */
};

/* stream.c */
struct net_stream *net_stream_new(struct net_loop *l, int fd);
struct net_stream_extra *net_stream_extra(struct net_stream *s);
void net_stream_advance(struct net_stream *s); /* enters the next stage, up to OPEN */
void net_stream_end(struct net_stream *s, enum net_stream_end why, int err);
void net_stream_update_events(struct net_stream *s);
void net_stream_handle_events(struct net_stream *s, short what); /* EV_READ, EV_WRITE */
void net_stream_schedule(struct net_stream *s, unsigned todo);
void net_stream_all_written(struct net_stream *s); /* all output is written */
/* Handles bytes of the peer that were read together with the end of a handshake. */
void net_stream_handle_input(struct net_stream *s, uint8_t *p, size_t n);
void net_stream_set_timer(struct net_stream *s, usec_t at);
void net_stream_set_handshake_timer(struct net_stream *s); /* their time limit counts from now */

/* Reads from the socket or from TLS. Returns the number of bytes or -errno. */
ssize_t net_stream_raw_read(struct net_stream *s, void *p, size_t cap);
/* Tells whether there is input for which no event of the socket will come. */
bool net_stream_has_pending(const struct net_stream *s);

/* stream_rate.c */
/* Advances read_clock for n bytes.  The stream must have a read rate. */
void net_stream_charge_read_rate(struct net_stream *s, size_t n);
/* The same, and pauses reading if the bytes exceed the rate. */
void net_stream_throttle_input(struct net_stream *s, size_t n);
void net_stream_read_in_next_turn(struct net_stream *s);
/* Counts n written bytes, and pauses writing if they exceed the write rate. */
void net_stream_written_add(struct net_stream *s, size_t n);
/* Resumes reading and writing if their rates allow it again. */
void net_stream_throttle_expire(struct net_stream *s, usec_t now);

/* stream_prefetch.c */
static inline bool net_prefetch_exists(const struct net_stream *s)
{
    return unlikely(s->extra && s->extra->prefetch);
}
size_t net_prefetch_memory(const struct net_stream *s);
/* Takes the next bytes. After the last one, it returns 0 with the result of net_ws_decode. */
size_t net_prefetch_take(struct net_stream *s, uint8_t *out, size_t cap, int *out_ws_end);
/* Keeps this result of net_ws_decode behind the bytes. */
void net_prefetch_put_end(struct net_stream *s, int ws_end);
bool net_prefetch_has_only_end(const struct net_stream *s);
void net_prefetch_free(struct net_stream *s);

/* stream_stranger.c */
void net_stranger_begin(struct net_stream *s, size_t loop_count);
void net_stranger_end(struct net_stream *s);
/* Takes the memory of its buffers, and returns its whole charge.  The caller sets s->charged to that. */
uint64_t net_stranger_update(struct net_stream *s, uint64_t buffer_bytes);

/* stream_tls.c */
void net_stream_tls_begin(struct net_stream *s); /* s->tls stays NULL until the first step */
void net_stream_tls_step(struct net_stream *s);
void net_stream_tls_release_slot(struct net_stream *s);
/* True if the handshake has waited so long for those of others that its client may have given up. */
bool net_stream_tls_was_delayed(const struct net_stream *s);

/* stream_out.c */
/* Adapts the charge to the memory that the buffers use now. */
void net_stream_update_charge(struct net_stream *s);
struct net_stream_block *net_stream_block_new(struct net_loop *l) must_use;
void net_stream_block_free(struct net_loop *l, struct net_stream_block *b);
void net_stream_write(struct net_stream *s);
/* Writes while net_stream_can_write, but begins no further write after bytes_max bytes. */
void net_stream_write_now(struct net_stream *s, size_t bytes_max);
/* Tells whether there is output that neither a full socket nor the write rate holds back. */
void net_stream_hold_output(struct net_stream *s); /* in place of a write at the end of a turn */
bool net_stream_can_write(const struct net_stream *s);
/* Updates the high water mark, the charge and the watched events. */
void net_stream_output_changed(struct net_stream *s);

/* Appends bytes that are not payload (WebSocket control frames) after all output so far. */
void net_stream_out_raw(struct net_stream *s, const void *p, size_t n);

/* stream_bulk.c */
/* Writes a part of the output if the current slice allows it, and queues the stream for the rest. */
void net_bulk_write(struct net_stream *s);
/* Writes once, at most *len bytes. Without TLS, *len becomes the number that the socket was offered.
 * Returns the number of bytes written, or -errno. */
ssize_t net_bulk_send(struct net_stream *s, size_t *len);
/* Call it when all output is written. */
void net_bulk_end(struct net_stream *s);
void net_bulk_begin_slice(struct net_loop *l);
void net_bulk_run_queue(struct net_loop *l);

/* pace.c */
must_use bool net_pace_add(struct net_stream *s); /* false if the kernel refuses */
void net_pace_del(struct net_stream *s);
void net_pace_note_input(struct net_stream *s, size_t n); /* before s->input_at is set */

/* stream_ws.c */
void net_stream_ws_begin(struct net_stream *s);
void net_stream_ws_step(struct net_stream *s);
/* Replaces *n bytes by their payload, and answers control frames. Returns the result of net_ws_decode.
 * Does nothing for a stream without WebSocket. */
int net_stream_ws_decode(struct net_stream *s, uint8_t *p, size_t *n);
/* Call it when output can be written again. */
void net_stream_ws_answer_last_ping(struct net_stream *s);

static inline size_t net_stream_high_bytes(const struct net_stream *s)
{
    return s->limits && s->limits->out_high_bytes ? s->limits->out_high_bytes : 1024 * 1024;
}

static inline size_t net_stream_low_bytes(const struct net_stream *s)
{
    return s->limits && s->limits->out_low_bytes ? s->limits->out_low_bytes
                                                 : net_stream_high_bytes(s) / 4;
}
