/* Internals of a loop.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <event2/event.h>
#include <event2/event_struct.h>
#include <pthread.h>
#include <stdatomic.h>

#include "base/rope.h"
#include "net/loop.h"

struct evdns_base;
struct net_stream_block;

/* Messages of this turn for one other loop, newest first, as in its inbound stack. */
struct net_loop_outbox {
    struct net_loop *to;
    struct net_message *newest, *oldest;
};

/* Items that were unlinked in one turn, and the turn of each other loop at that time. */
struct net_reclaim_batch {
    struct net_reclaim *first;
    struct net_reclaim_batch *next;
    unsigned count;
    uint64_t turn[]; /* by loop index */
};

/* The state of pace.c. */
struct net_pace {
    int poll_fd;                  /* an epoll instance with the paced streams */
    struct event ready;           /* of poll_fd */
    usec_t tick_at;               /* the next one; USEC_NEVER: the loop has no ticks */
    usec_t batch_at;              /* no batch is due before */
    bool is_tick;                 /* in this turn */
    struct list at_tick, batches; /* net_defer */
    usec_t tick, beat;            /* their intervals */
    usec_t gather;                /* from a tick to its beat */
    usec_t wall_offset;           /* wall clock - monotonic clock */
    usec_t span_began;
    uint64_t input_count; /* sparse inputs since span_began */
};

/* The state of stream_tls.c. */
struct net_handshakes {
    struct list to_begin, to_continue; /* net_stream_extra.handshake */
    struct list in_short_slots;        /* net_stream_extra.short_slot, oldest first */
    unsigned long_slot_count, short_slot_count;
    usec_t patient_until; /* no handshake is displaced before */
    usec_t yields_until;
    usec_t paused_until;          /* no handshake begins before */
    _Atomic usec_t waiting_since; /* of the oldest one in to_begin */
};

/* The state of stream_stranger.c. */
struct net_strangers {
    struct net_stranger_group {
        struct list members; /* net_stranger.link, in the order in which they give way */
        uint64_t bytes, bytes_max;
    } large, small;
    struct net_defer displace;
};

struct net_loop {
    struct event_base *base;
    const struct log *log;
    struct net_grace *grace;
    unsigned index;
    bool has_ended_timers;
    bool is_in_turn; /* within a turn: `now` is valid */
    bool is_own_grace;
    bool has_message; /* some outbox is not empty */
    bool is_tapped;   /* net_loop_tap */
    usec_t now;
    usec_t input_now; /* net_loop_input_now; 0: not read since the last input */
    usec_t turn_began_coarse;

    struct heap timers;
    struct event alarm;
    int alarm_fd;    /* a timerfd: the timers of libevent can be several milliseconds late */
    usec_t alarm_at; /* 0: it has expired, and alarm_fd is readable until it is set again */
    struct list deferred;
    struct net_pace pace;

    struct list flush;       /* streams with output (net_stream.flush) */
    struct list later;       /* streams with pending callbacks (net_stream.later) */
    struct list unowned;     /* streams without an owner (net_stream.flush) */
    struct list closing;     /* streams that write their last bytes (net_stream_extra.closing) */
    struct list bulk_queue;  /* streams that wait for a slice (net_stream_block.bulk) */
    size_t bulk_bytes;       /* written in the current slice (stream_bulk.c) */
    struct list write_queue; /* the same for streams without blobs (stream_flush.c) */
    struct net_handshakes handshakes;
    struct net_strangers strangers;
    struct net_stream_block *block_pool; /* unused blocks */
    size_t block_pool_count;
    struct rope discarded; /* takes the output of streams that have ended */
    struct buf frames;     /* scratch buffer of stream_out.c */
    uint8_t *read_buffer;
    size_t read_buffer_bytes;
    size_t stream_count;
    size_t prefetched_bytes; /* of all streams (stream_prefetch.c) */

    struct net_loop_outbox *outbox; /* by loop index */
    size_t outbox_count;
    struct net_reclaim *reclaim;                        /* of this turn, newest first */
    struct net_reclaim_batch *batch_first, *batch_last; /* wait for their grace period */

    struct arena arena;
    struct rng rng;
    struct evdns_base *dns;  /* created at the first use, and again when its files have changed */
    uint64_t dns_files_hash; /* a hash of the state of these files */
    unsigned dns_lookups;    /* lookups in progress */
    pthread_t thread;        /* of net_loop_start */
    struct event wake;
    int wake_fd; /* an eventfd: other threads write to it to end the sleep */

    _Atomic(pthread_t) current_thread; /* the thread that runs the turns */
    _Atomic uint64_t turn_count, sent_bytes, received_bytes;
    _Atomic usec_t due_at;

    /* Written by other threads, therefore on a cache line of its own. */
    _Alignas(64) _Atomic(struct net_message *) inbound; /* newest first */
    _Atomic int is_asleep;
    _Atomic int is_stopping;
    _Atomic int64_t time_offset; /* net_loop_time - net_loop_now */
    _Atomic usec_t time_max;     /* of net_loop_time_certain */
    int64_t date_offset;         /* wall clock - net_loop_time, for people */
};

/* The parts of a turn that belong to the streams (stream.c, stream_out.c, stream_tls.c). */
void net_handshakes_init(struct net_handshakes *h);
void net_strangers_init(struct net_loop *l);
usec_t net_handshakes_due_at(const struct net_handshakes *h); /* USEC_NEVER: none waits */
void net_loop_run_handshakes(struct net_loop *l);
void net_loop_run_stream_callbacks(struct net_loop *l);
void net_loop_flush(struct net_loop *l);
void net_loop_unowned_free(struct net_loop *l);
void net_loop_block_pool_free(struct net_loop *l);

/* pace.c */
must_use int net_pace_init(struct net_loop *l);
void net_pace_deinit(struct net_loop *l);
void net_pace_step(struct net_loop *l); /* begins the tick and the batches that are due */
