/* One event loop.  SPDX-License-Identifier: Apache-2.0
 *
 * A turn is one wake-up with everything it brings, and one write per connection at its end:
 *   1. Sleep until a descriptor, a message or a timer is due; do not sleep while deferred work is left.
 *   2. Read the clock once.  net_loop_now does not change within a turn.
 *   3. Handle ready descriptors (a stream reads all available bytes, once), messages and timers.
 *   4. Run deferred work (net_loop_defer) in order, until none is left.
 *   5. Send the messages for other loops, with at most one wake-up per loop (net/mailbox.h).
 *   6. Write the output of the streams, one system call each (net/stream.h), and reset the arena.
 *
 * Thread: everything belongs to the thread that runs the loop (before net_loop_run: to the thread
 * that creates the loop), except the functions marked "any thread". */
#pragma once

#include "base/arena.h"
#include "base/heap.h"
#include "base/list.h"
#include "base/log.h"
#include "base/rng.h"
#include "base/usec.h"

struct net_loop;

struct net_loop_conf {
    unsigned index;           /* starts at 0, unique among the loops of one node */
    const struct log *log;    /* may be NULL */
    uint64_t seed;            /* for net_loop_rng */
    size_t read_buffer_bytes; /* size of the read buffer that all streams share; 0: 128 KiB */
    struct net_grace *grace;  /* the loops that net_loop_reclaim waits for; NULL: this loop alone */
};

/* Knows which loops are within a turn.  Loops that read each other's data structures share one.
 * Lives longer than these loops. */
struct net_grace;
#define NET_GRACE_LOOPS_MAX 256 /* conf.index must be below this */
struct net_grace *net_grace_new(void) must_use;
struct net_grace *net_grace_free(struct net_grace *g);

/* Returns 0, or -errno when no descriptors are left.  Free the loop with net_loop_free. */
must_use int net_loop_new(const struct net_loop_conf *conf, struct net_loop **out_loop);

/* The loop must not run, and its streams, timers, mailboxes and watches must have been freed.
 * Accepts NULL; returns NULL. */
struct net_loop *net_loop_free(struct net_loop *l);

/* Runs the loop on the calling thread until net_loop_stop.  Returns 0 or -errno. */
must_use int net_loop_run(struct net_loop *l);

/* Runs one turn, which sleeps at most sleep_usec_max (0: not at all).  For tests, and for tools
 * with their own main loop. */
void net_loop_turn(struct net_loop *l, usec_t sleep_usec_max);

/* No timer fires in the further turns of a stopped loop, which only deliver its last messages. */
void net_loop_end_timers(struct net_loop *l);

/* Ends the loop after its current turn.  Any thread. */
void net_loop_stop(struct net_loop *l);

/* Starts a thread that runs the loop.  net_loop_join waits for its end. */
must_use int net_loop_start(struct net_loop *l);
void net_loop_join(struct net_loop *l);

unsigned net_loop_index(const struct net_loop *l);

/* The monotonic clock (net/clock.h) at the beginning of this turn. */
usec_t net_loop_now(const struct net_loop *l);

/* The same clock, read after the last input.  It is never earlier than anything this loop has
 * received.  The process may have hung since the turn began.  Therefore all code that relies
 * on a lease, or grants one, uses this time.  The clock is read at most once for each input. */
usec_t net_loop_input_now(struct net_loop *l);

/* How long this turn has lasted, in steps of some milliseconds, plus the time that it expects to write. */
usec_t net_loop_turn_usec(const struct net_loop *l);

/* Copying a message of some kilobytes for thousands of streams is quick, but writing the copies at the
 * end of the turn takes ten times as long.  Announce such bytes, so that the turn ends in time. */
void net_loop_expect_output(struct net_loop *l, size_t bytes);

/* For a smaller item, the work before the write takes about as long as the write. */
#define NET_LOOP_SMALL_ITEM_BYTES 512u

/* All connections of a loop wait while a turn lasts.  So work that input can make large stops after this
 * time, and continues in the next turn. */
#define NET_LOOP_LONG_TURN_USEC (25 * USEC_MSEC)
#define NET_LOOP_SLICE_USEC_MIN (10 * USEC_MSEC)

/* A stream has a million small items in a second, so the clock is read only before some of them.
 * The arguments describe the items so far. */
static inline bool net_loop_is_clock_due(size_t item_count, size_t bytes)
{
    return item_count < 4 || item_count % 4 == 0 || bytes > item_count * NET_LOOP_SMALL_ITEM_BYTES;
}

static inline bool net_loop_is_turn_long(const struct net_loop *l)
{
    return net_loop_turn_usec(l) >= NET_LOOP_LONG_TURN_USEC;
}

/* The net_loop_turn_usec at which work stops that was put off in an earlier turn.  It gets the rest of a
 * short turn, and a part of a long one, so that new input cannot starve it.  Several kinds of such work
 * may meet in one turn. */
static inline usec_t net_loop_slice_end(const struct net_loop *l)
{
    return usec_max(NET_LOOP_LONG_TURN_USEC, net_loop_turn_usec(l) + NET_LOOP_SLICE_USEC_MIN);
}

/* The time of the cluster since 1970.  Stored and replicated times, and times that are compared
 * with those of other nodes, use this clock.  It is net_loop_now plus an offset, so setting the
 * wall clock does not change it.  A new loop starts with the wall clock. */
usec_t net_loop_time(const struct net_loop *l);

/* Converts a value of net_loop_time to the current wall clock, for people.  The same time gives the
 * same date as long as no clock is set. */
usec_t net_loop_to_wall_time(struct net_loop *l, usec_t time);

/* Sets the offset between net_loop_now and net_loop_time.  Any thread. */
void net_loop_time_set(struct net_loop *l, int64_t offset);

/* net_loop_time for decisions about expiry. It is lower after a leap of the monotonic clock, until
 * another node has confirmed that so much time has passed. */
usec_t net_loop_time_certain(const struct net_loop *l);
/* Sets its upper limit, after net_loop_time_set.  Any thread. */
void net_loop_time_max_set(struct net_loop *l, usec_t time_max);
usec_t net_loop_time_max(const struct net_loop *l);

/* While it is on, the streams of this loop pass their output to net_stream_ops.on_output. */
void net_loop_tap(struct net_loop *l, bool is_on);

/* The progress of a loop.  Any thread. */
struct net_loop_heartbeat {
    uint64_t turn_count;
    uint64_t sent_bytes, received_bytes; /* by all its streams */
    /* when its current turn began, or when a timer is to end its sleep; 0: it has not run yet */
    usec_t due_at;
};
struct net_loop_heartbeat net_loop_heartbeat(struct net_loop *l);

/* Temporary memory, reset at the end of the turn. */
struct arena *net_loop_arena(struct net_loop *l);

/* Random numbers of this loop, seeded by conf.seed.  Not for secrets (use net/random.h). */
struct rng *net_loop_rng(struct net_loop *l);

/* True on the thread that runs l. */
bool net_loop_is_current(const struct net_loop *l);

/* Timers.  Embed the structure (40 bytes); a timer needs no system resource.  It fires in the turn
 * that begins at or after its time, at most some milliseconds late. */
struct net_timer {
    struct heap_node node;
    void (*fn)(void *arg, usec_t now);
    void *arg;
};

void net_timer_init(struct net_timer *t, void (*fn)(void *arg, usec_t now), void *arg);

/* Fires once at `at` (monotonic).  Setting a timer again moves it.  USEC_NEVER deletes it. */
void net_timer_set(struct net_loop *l, struct net_timer *t, usec_t at);

/* Does nothing when the timer is not set. */
void net_timer_del(struct net_loop *l, struct net_timer *t);

static inline bool net_timer_is_set(const struct net_timer *t)
{
    return t->node.position != 0;
}

/* Makes the timer fire at this time at the latest. */
static inline void net_timer_set_by(struct net_loop *l, struct net_timer *t, usec_t at)
{
    if (!net_timer_is_set(t) || at < t->node.at)
        net_timer_set(l, t, at);
}

/* Deferred work runs once, later in this turn, before the loop writes and sleeps.  Embed the
 * structure.  Deferring it again before it runs has no effect.  Work that is deferred by deferred
 * work still runs in this turn. */
struct net_defer {
    struct list link;
    void (*fn)(void *arg);
    void *arg;
};

void net_defer_init(struct net_defer *d, void (*fn)(void *arg), void *arg);
void net_loop_defer(struct net_loop *l, struct net_defer *d);

/* Cancels the work; does nothing when it is not pending. */
void net_defer_del(struct net_defer *d);

/* A message is one call of fn on the loop that receives it.  Embed the structure.  The receiver
 * owns the message from the call on, and fn may free it. */
struct net_message {
    struct net_message *next;
    void (*fn)(struct net_loop *here, struct net_message *message);
};

/* Sends a message.  Any thread.  Messages from one sender to one loop keep their order.  A message
 * to the sender's loop arrives in the next turn.  A message from a loop (from != NULL) is sent at
 * the end of the turn, together with all others; a message from any other thread (from == NULL) at
 * once.
 *
 * The queue has no limit: use it for control messages and completions, whose number is limited by
 * the requests.  Use net/mailbox.h for data. */
void net_loop_post(struct net_loop *from, struct net_loop *to, struct net_message *message,
                   void (*fn)(struct net_loop *here, struct net_message *message));

/* Until then, new TLS handshakes get only a quarter of the time of this loop. The rest is for threads
 * that work for earlier clients. */
void net_loop_yield_handshakes(struct net_loop *l, usec_t until);
/* Since when the oldest handshake waits for its turn; USEC_NEVER: none does. Any thread. */
usec_t net_loop_handshakes_waiting_since(const struct net_loop *l);

/* Watches a descriptor that the caller owns (signalfd, inotify).  fn is called in each turn in
 * which the descriptor is readable or writable.  Free the watch before closing the descriptor. */
enum net_watch_event {
    NET_WATCH_READ = 1,
    NET_WATCH_WRITE = 2,
};

struct net_watch;

struct net_watch *net_watch_new(struct net_loop *l, int fd, unsigned events,
                                void (*fn)(void *arg, unsigned events), void *arg) must_use;
struct net_watch *net_watch_free(struct net_watch *w);

/* Lets other loops read a data structure in place while one loop writes it (quiescent-state RCU).
 *
 * A loop counts as a reader during its whole turn, and is quiescent between turns and while it
 * sleeps. A pointer that was read from a published structure is therefore valid until the end of
 * the turn. The writer unlinks a node with a release store and passes the node to net_loop_reclaim.
 * fn runs on the calling loop in a later turn, after every loop of conf.grace has ended its
 * turn. */
struct net_reclaim {
    struct net_reclaim *next;
    void (*fn)(struct net_reclaim *item, void *arg);
    void *arg;
};

void net_loop_reclaim(struct net_loop *l, struct net_reclaim *item,
                      void (*fn)(struct net_reclaim *item, void *arg), void *arg);
/* The same for an object without a struct net_reclaim. */
void net_loop_free_later(struct net_loop *l, void *ptr, void (*fn)(void *ptr));

/* For code that uses libevent itself. Each of its callbacks must first call net_loop_begin_turn. */
struct event_base *net_loop_event_base(struct net_loop *l);
void net_loop_begin_turn(struct net_loop *l);
