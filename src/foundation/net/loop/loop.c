/* The event loop.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. is_in_turn is true from net_loop_begin_turn to the end of the turn.  Within a turn, `now`
 *    does not change.
 * 2. While the loop sleeps, alarm_at is not later than the next tick or, without ticks, than the
 *    millisecond of the earliest timer.
 * 3. A sender wakes the loop only if it saw is_asleep, and only one sender does.  The loop checks
 *    inbound after it has set is_asleep.
 * 4. grace->turn[i] only grows, and is odd while loop i is within a turn.
 *
 * The loop never sleeps within a turn, and never uses the cached time of libevent. */
#include "net/loop/loop_priv.h"

#include <errno.h>
#include <sys/eventfd.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "base/err.h"
#include "base/mem.h"
#include "net/clock.h"
#include "net/loop/resolve_priv.h"

#define READ_BUFFER_BYTES (128u << 10)
#define WRITTEN_BYTES_PER_USEC 512u /* to sockets, with TLS */
#define DISCARDED_BYTES_MAX (1u << 20)
#define GRACE_RETRY_USEC (5 * USEC_MSEC)    /* delays only the release of unlinked memory */
#define DATE_DIFF_USEC_MAX (10 * USEC_MSEC) /* the clocks are read one after the other */

struct net_grace {
    struct {
        _Alignas(64) _Atomic uint64_t turn;
    } loop[NET_GRACE_LOOPS_MAX];
};

struct net_grace *net_grace_new(void)
{
    struct net_grace *g = aligned_alloc(64, sizeof *g);
    must(g != NULL);
    memset((void *)g, 0, sizeof *g);
    return g;
}

struct net_grace *net_grace_free(struct net_grace *g)
{
    return mem_free(g);
}

/* Orders earlier writes of this thread before its later reads.  ThreadSanitizer does not support
 * fences; for it the atomic operations themselves are sequentially consistent. */
static inline void full_fence(void)
{
#ifndef __SANITIZE_THREAD__
    atomic_thread_fence(memory_order_seq_cst);
#endif
}

/* The messages are in inbound; the eventfd only ends the sleep.  It is edge-triggered, so it need
 * not be read. */
static void on_wake(evutil_socket_t fd, short what, void *arg)
{
    (void)fd;
    (void)what;
    net_loop_begin_turn(arg);
}

static void on_alarm(evutil_socket_t fd, short what, void *arg)
{
    (void)fd;
    (void)what;
    struct net_loop *l = arg;
    l->alarm_at = 0;
    net_loop_begin_turn(l);
}

static struct event_base *base_new(void)
{
    struct event_config *c = event_config_new();
    if (!c)
        return NULL;
    /* No locks: other threads use only inbound and the eventfd. */
    event_config_set_flag(c, EVENT_BASE_FLAG_NOLOCK);
    event_config_set_flag(c, EVENT_BASE_FLAG_EPOLL_USE_CHANGELIST);
    event_config_set_flag(c, EVENT_BASE_FLAG_IGNORE_ENV);
    event_config_require_features(c, EV_FEATURE_ET);
    struct event_base *b = event_base_new_with_config(c);
    event_config_free(c);
    return b;
}

int net_loop_new(const struct net_loop_conf *conf, struct net_loop **out_loop)
{
    must(conf->index < NET_GRACE_LOOPS_MAX);
    struct net_loop *l = aligned_alloc(64, sizeof *l);
    must(l != NULL);
    memset((void *)l, 0, sizeof *l);
    l->log = conf->log;
    l->index = conf->index;
    atomic_store_explicit(&l->current_thread, pthread_self(), memory_order_relaxed);
    l->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    l->alarm_fd = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC | TFD_NONBLOCK);
    l->base = base_new();
    bool has_all = l->wake_fd >= 0 && l->alarm_fd >= 0 && l->base;
    int r = has_all ? net_pace_init(l) : errno ? -errno : -ENOMEM;
    if (r < 0) {
        if (l->base)
            event_base_free(l->base);
        if (l->wake_fd >= 0)
            close(l->wake_fd);
        if (l->alarm_fd >= 0)
            close(l->alarm_fd);
        mem_free(l);
        return err_trace(r);
    }
    l->grace = conf->grace ? conf->grace : net_grace_new();
    l->is_own_grace = !conf->grace;
    list_init(&l->deferred);
    list_init(&l->flush);
    list_init(&l->bulk_queue);
    list_init(&l->write_queue);
    list_init(&l->later);
    list_init(&l->unowned);
    list_init(&l->closing);
    net_handshakes_init(&l->handshakes);
    net_strangers_init(l);
    rng_init(&l->rng, conf->seed);
    l->read_buffer_bytes = conf->read_buffer_bytes ? conf->read_buffer_bytes : READ_BUFFER_BYTES;
    l->read_buffer = mem_alloc(l->read_buffer_bytes);
    l->alarm_at = USEC_NEVER;
    l->now = net_clock_now();
    l->turn_began_coarse = net_clock_coarse();
    atomic_store(&l->time_offset, (int64_t)(net_clock_wall() - l->now));
    atomic_store(&l->time_max, USEC_NEVER);
    must(event_assign(&l->alarm, l->base, l->alarm_fd, EV_READ | EV_PERSIST, on_alarm, l) == 0);
    must(event_assign(&l->wake, l->base, l->wake_fd, EV_READ | EV_ET | EV_PERSIST, on_wake, l) ==
         0);
    must(event_add(&l->wake, NULL) == 0 && event_add(&l->alarm, NULL) == 0);
    *out_loop = l;
    return 0;
}

static void reclaim_all(struct net_loop *l);

struct net_loop *net_loop_free(struct net_loop *l)
{
    if (!l)
        return NULL;
    net_loop_unowned_free(l);
    must(l->stream_count == 0);
    reclaim_all(l);
    net_resolve_loop_deinit(l);
    net_pace_deinit(l);
    event_del(&l->wake);
    event_del(&l->alarm);
    event_base_free(l->base);
    close(l->wake_fd);
    close(l->alarm_fd);
    net_loop_block_pool_free(l);
    heap_deinit(&l->timers);
    arena_deinit(&l->arena);
    rope_deinit(&l->discarded);
    buf_deinit(&l->frames);
    mem_free(l->read_buffer);
    mem_free(l->outbox);
    if (l->is_own_grace)
        net_grace_free(l->grace);
    return mem_free(l);
}

/* Begins a turn unless one has begun: reads the clock, and makes the turn counter odd, so that
 * other loops do not free memory that this loop may read. */
void net_loop_begin_turn(struct net_loop *l)
{
    if (likely(l->is_in_turn))
        return;
    l->is_in_turn = true;
    atomic_store_explicit(&l->is_asleep, 0, memory_order_relaxed);
    (void)atomic_fetch_add(&l->grace->loop[l->index].turn, 1);
    full_fence();
    l->now = l->input_now = net_clock_now();
    l->turn_began_coarse = net_clock_coarse();
    atomic_store_explicit(&l->due_at, l->now, memory_order_relaxed);
}

/* Messages. */

/* Appends a chain of messages to the inbound list of another loop without a lock, and wakes that
 * loop if it sleeps. */
static void inbound_send(struct net_loop *to, struct net_message *newest,
                         struct net_message *oldest)
{
    struct net_message *head = atomic_load_explicit(&to->inbound, memory_order_relaxed);
    do
        oldest->next = head;
    while (!atomic_compare_exchange_weak(&to->inbound, &head, newest));
    full_fence();
    if (atomic_load(&to->is_asleep) && atomic_exchange(&to->is_asleep, 0)) {
        uint64_t one = 1;
        must(write(to->wake_fd, &one, sizeof one) == sizeof one);
    }
}

/* A loop collects its messages in one outbox per target until its turn ends. Threads without
 * a loop send at once. */
void net_loop_post(struct net_loop *from, struct net_loop *to, struct net_message *message,
                   void (*fn)(struct net_loop *here, struct net_message *message))
{
    message->fn = fn;
    if (!from) {
        inbound_send(to, message, message);
        return;
    }
    while (from->outbox_count <= to->index) {
        size_t old_count = from->outbox_count, cap = old_count;
        from->outbox = mem_grow(from->outbox, &cap, to->index + 1, sizeof *from->outbox);
        memset(from->outbox + old_count, 0, (cap - old_count) * sizeof *from->outbox);
        from->outbox_count = cap;
    }
    from->has_message = true;
    struct net_loop_outbox *outbox = &from->outbox[to->index];
    must(!outbox->newest || outbox->to == to);
    outbox->to = to;
    message->next = outbox->newest;
    outbox->newest = message;
    if (!outbox->oldest)
        outbox->oldest = message;
}

/* Messages to other loops are collected during a turn and sent together at its end, which saves
 * wake-ups. */
static void outboxes_send(struct net_loop *l)
{
    if (!l->has_message)
        return;
    l->has_message = false;
    for (size_t i = 0; i < l->outbox_count; i++) {
        struct net_loop_outbox *outbox = &l->outbox[i];
        if (!outbox->newest)
            continue;
        struct net_message *newest = outbox->newest, *oldest = outbox->oldest;
        outbox->newest = outbox->oldest = NULL;
        inbound_send(outbox->to, newest, oldest);
    }
}

/* Runs the messages from other loops.  The list has the newest first, so it is reversed. */
static void inbound_receive(struct net_loop *l)
{
    struct net_message *m = atomic_exchange(&l->inbound, NULL), *first = NULL;
    l->input_now = m ? 0 : l->input_now; /* messages are input: see net_loop_input_now */
    while (m) {
        struct net_message *next = m->next;
        m->next = first;
        first = m;
        m = next;
    }
    while (first) {
        struct net_message *next = first->next;
        first->fn(l, first);
        first = next;
    }
}

/* Timers. */

void net_timer_init(struct net_timer *t, void (*fn)(void *arg, usec_t now), void *arg)
{
    *t = (struct net_timer){.fn = fn, .arg = arg};
}

void net_timer_set(struct net_loop *l, struct net_timer *t, usec_t at)
{
    if (at == USEC_NEVER)
        heap_del(&l->timers, &t->node);
    else
        heap_put(&l->timers, &t->node, at);
}

void net_timer_del(struct net_loop *l, struct net_timer *t)
{
    heap_del(&l->timers, &t->node);
}

/* The timers of thousands of connections can be due at once: when a site loses its network, or one
 * message overflows all their queues.  The rest fires in the next turn.  The slice begins here, so
 * that input cannot starve the timers. */
static void timers_fire(struct net_loop *l)
{
    if (heap_deadline(&l->timers) > l->now || l->has_ended_timers)
        return;

    usec_t slice_end = net_loop_slice_end(l);
    while (heap_deadline(&l->timers) <= l->now) {
        struct net_timer *t = container_of(heap_top(&l->timers), struct net_timer, node);
        heap_del(&l->timers, &t->node);
        t->fn(t->arg, l->now);
        if (net_loop_turn_usec(l) >= slice_end)
            return;
    }
}

void net_loop_end_timers(struct net_loop *l)
{
    l->has_ended_timers = true;
}

/* Deferred work. */

void net_defer_init(struct net_defer *d, void (*fn)(void *arg), void *arg)
{
    list_init(&d->link);
    d->fn = fn;
    d->arg = arg;
}

void net_loop_defer(struct net_loop *l, struct net_defer *d)
{
    if (list_empty(&d->link))
        list_push_back(&l->deferred, &d->link);
}

void net_defer_del(struct net_defer *d)
{
    list_del(&d->link);
}

/* Runs pending stream callbacks and deferred work until neither is left. */
static void deferred_run(struct net_loop *l)
{
    for (;;) {
        net_loop_run_stream_callbacks(l);
        struct list *x = list_pop_front(&l->deferred);
        if (!x)
            return;
        struct net_defer *d = container_of(x, struct net_defer, link);
        d->fn(d->arg);
    }
}

/* Reclaiming. */

/* Calls fn later, when no other loop can still read what the caller has unlinked (loop.h). */
void net_loop_reclaim(struct net_loop *l, struct net_reclaim *item,
                      void (*fn)(struct net_reclaim *item, void *arg), void *arg)
{
    item->fn = fn;
    item->arg = arg;
    item->next = l->reclaim;
    l->reclaim = item;
}

/* Puts the items that were unlinked in this turn into a batch, together with the turn counter of
 * each other loop. */
static void reclaim_seal_batch(struct net_loop *l)
{
    if (!l->reclaim)
        return;
    full_fence();
    size_t count = l->is_own_grace ? 0 : NET_GRACE_LOOPS_MAX;
    struct net_reclaim_batch *b = mem_new(sizeof *b + count * sizeof b->turn[0]);
    for (size_t i = 0; i < count; i++) {
        b->turn[i] = i == l->index ? 0 : atomic_load(&l->grace->loop[i].turn);
        if (b->turn[i])
            b->count = (unsigned)i + 1;
    }
    b->first = l->reclaim;
    l->reclaim = NULL;
    if (l->batch_last)
        l->batch_last->next = b;
    else
        l->batch_first = b;
    l->batch_last = b;
}

/* True when every loop that was within a turn (odd counter) when the batch was sealed has ended
 * that turn. */
static bool is_grace_period_over(const struct net_loop *l, const struct net_reclaim_batch *b)
{
    for (unsigned i = 0; i < b->count; i++)
        if ((b->turn[i] & 1) && atomic_load(&l->grace->loop[i].turn) == b->turn[i])
            return false;
    return true;
}

static void batch_free(struct net_reclaim_batch *b)
{
    for (struct net_reclaim *r = b->first, *next; r; r = next) {
        next = r->next;
        r->fn(r, r->arg);
    }
    mem_free(b);
}

/* Frees the batches that no other loop can read any more, the oldest first. */
static void reclaim_run(struct net_loop *l)
{
    while (l->batch_first && is_grace_period_over(l, l->batch_first)) {
        struct net_reclaim_batch *b = l->batch_first;
        l->batch_first = b->next;
        if (!b->next)
            l->batch_last = NULL;
        batch_free(b);
    }
}

/* Frees all pending items, after the last loop has stopped. */
static void reclaim_all(struct net_loop *l)
{
    do {
        reclaim_seal_batch(l);
        struct net_reclaim_batch *b = l->batch_first;
        if (!b)
            break;
        l->batch_first = b->next;
        if (!b->next)
            l->batch_last = NULL;
        batch_free(b);
    } while (l->reclaim || l->batch_first);
}

/* The turn. */

/* Makes the alarm expire at `at` or earlier.  Returns false if that time has come. */
static bool alarm_set_by(struct net_loop *l, usec_t at)
{
    if (l->alarm_at != 0 && l->alarm_at <= at)
        return true;
    struct itimerspec t = {0}; /* stops the alarm */
    if (at != USEC_NEVER) {
        usec_t wait = usec_until(net_clock_now(), at);
        if (wait == 0)
            return false;
        t.it_value = (struct timespec){(time_t)(wait / USEC_SEC), (long)(wait % USEC_SEC * 1000)};
    }
    must(timerfd_settime(l->alarm_fd, 0, &t, NULL) == 0);
    l->alarm_at = at;
    return true;
}

/* When the loop must wake for its timers.  Timers share a wake-up: the next tick, or else the next
 * full millisecond. */
static usec_t timers_wake_at(const struct net_loop *l)
{
    usec_t at = heap_deadline(&l->timers), tick_at = l->pace.tick_at;
    if (at <= l->now)
        return at;
    if (tick_at != USEC_NEVER || at == USEC_NEVER)
        return tick_at;
    return usec_add(at, (USEC_MSEC - at % USEC_MSEC) % USEC_MSEC);
}

/* Returns whether the loop may sleep.  If so, the alarm is set. */
static bool sleep_prepare(struct net_loop *l, usec_t sleep_usec_max)
{
    usec_t handshakes_at = net_handshakes_due_at(&l->handshakes);
    if (sleep_usec_max == 0 || l->has_message || !list_empty(&l->deferred) ||
        !list_empty(&l->later) || !list_empty(&l->flush) || !list_empty(&l->bulk_queue) ||
        !list_empty(&l->write_queue) || handshakes_at <= l->now)
        return false;
    usec_t at = usec_min(timers_wake_at(l), usec_min(handshakes_at, l->pace.batch_at));
    if (sleep_usec_max != USEC_NEVER || l->batch_first) {
        usec_t sleep_usec =
            l->batch_first ? usec_min(sleep_usec_max, GRACE_RETRY_USEC) : sleep_usec_max;
        at = usec_min(at, usec_add(net_clock_now(), sleep_usec));
    }
    if (!alarm_set_by(l, at))
        return false;
    atomic_store_explicit(&l->due_at, usec_max(at, l->now), memory_order_relaxed);
    atomic_store(&l->is_asleep, 1);
    full_fence();
    return !atomic_load(&l->inbound);
}

/* Everything that the turn has produced is sent now: messages to other loops, then the output of
 * the streams. */
static void turn_end(struct net_loop *l)
{
    reclaim_seal_batch(l);
    outboxes_send(l);
    net_loop_flush(l);
    l->pace.is_tick = false;
    arena_reset(&l->arena);
    l->discarded.buf.n = 0;
    if (unlikely(l->discarded.buf.cap > DISCARDED_BYTES_MAX || l->discarded.blob_bytes > 0))
        rope_deinit(&l->discarded);
    (void)atomic_fetch_add_explicit(&l->turn_count, 1, memory_order_relaxed);
    l->is_in_turn = false;
    (void)atomic_fetch_add(&l->grace->loop[l->index].turn, 1);
}

void net_loop_turn(struct net_loop *l, usec_t sleep_usec_max)
{
    atomic_store_explicit(&l->current_thread, pthread_self(), memory_order_relaxed);
    bool may_sleep = sleep_prepare(l, sleep_usec_max);
    int r = event_base_loop(l->base, may_sleep ? EVLOOP_ONCE : EVLOOP_ONCE | EVLOOP_NONBLOCK);
    must(r >= 0);
    net_loop_begin_turn(l);
    net_pace_step(l);
    inbound_receive(l);
    timers_fire(l);
    reclaim_run(l);
    net_loop_run_handshakes(l);
    deferred_run(l);
    turn_end(l);
}

int net_loop_run(struct net_loop *l)
{
    while (!atomic_load_explicit(&l->is_stopping, memory_order_acquire))
        net_loop_turn(l, USEC_NEVER);
    atomic_store(&l->is_stopping, 0);
    return 0;
}

static void on_stop(struct net_loop *here, struct net_message *message)
{
    atomic_store_explicit(&here->is_stopping, 1, memory_order_release);
    mem_free(message);
}

void net_loop_stop(struct net_loop *l)
{
    struct net_message *m = mem_new(sizeof *m);
    net_loop_post(NULL, l, m, on_stop);
}

/* The first loop runs on the main thread of the process and keeps its name. */
static void *thread_main(void *arg)
{
    struct net_loop *l = arg;
    char name[16];
    snprintf(name, sizeof name, "loop-%u", l->index);
    pthread_setname_np(pthread_self(), name);
    int r = net_loop_run(l);
    must(r == 0);
    return NULL;
}

int net_loop_start(struct net_loop *l)
{
    int r = pthread_create(&l->thread, NULL, thread_main, l);
    return -r;
}

void net_loop_join(struct net_loop *l)
{
    must(pthread_join(l->thread, NULL) == 0);
}

/* Getters. */

unsigned net_loop_index(const struct net_loop *l)
{
    return l->index;
}

usec_t net_loop_now(const struct net_loop *l)
{
    return l->now;
}

/* Each input sets l->input_now to 0, so the result is never earlier than the last input. */
usec_t net_loop_turn_usec(const struct net_loop *l)
{
    return net_clock_coarse() - l->turn_began_coarse;
}

void net_loop_expect_output(struct net_loop *l, size_t bytes)
{
    l->turn_began_coarse -= usec_min(bytes / WRITTEN_BYTES_PER_USEC, l->turn_began_coarse);
}

usec_t net_loop_input_now(struct net_loop *l)
{
    if (l->input_now == 0)
        l->input_now = net_clock_now();
    return l->input_now;
}

usec_t net_loop_time(const struct net_loop *l)
{
    return l->now + (usec_t)atomic_load_explicit(&l->time_offset, memory_order_relaxed);
}

/* Converts cluster time to wall clock time. Small changes of the offset are ignored, so that the
 * same time always gives the same date. */
usec_t net_loop_to_wall_time(struct net_loop *l, usec_t time)
{
    int64_t offset = (int64_t)(net_clock_wall() - net_clock_now()) -
                     atomic_load_explicit(&l->time_offset, memory_order_relaxed);
    if ((uint64_t)llabs(offset - l->date_offset) > DATE_DIFF_USEC_MAX)
        l->date_offset = offset;
    return time + (usec_t)l->date_offset;
}

void net_loop_time_set(struct net_loop *l, int64_t offset)
{
    atomic_store_explicit(&l->time_offset, offset, memory_order_relaxed);
}

usec_t net_loop_time_certain(const struct net_loop *l)
{
    usec_t time_max = net_loop_time_max(l);
    return usec_min(net_loop_time(l), time_max);
}

void net_loop_time_max_set(struct net_loop *l, usec_t time_max)
{
    atomic_store_explicit(&l->time_max, time_max, memory_order_release);
}

usec_t net_loop_time_max(const struct net_loop *l)
{
    return atomic_load_explicit(&l->time_max, memory_order_acquire);
}

struct arena *net_loop_arena(struct net_loop *l)
{
    return &l->arena;
}

struct rng *net_loop_rng(struct net_loop *l)
{
    return &l->rng;
}

bool net_loop_is_current(const struct net_loop *l)
{
    return pthread_equal(atomic_load_explicit(&l->current_thread, memory_order_relaxed),
                         pthread_self());
}

struct net_loop_heartbeat net_loop_heartbeat(struct net_loop *l)
{
    return (struct net_loop_heartbeat){
        .turn_count = atomic_load_explicit(&l->turn_count, memory_order_relaxed),
        .sent_bytes = atomic_load_explicit(&l->sent_bytes, memory_order_relaxed),
        .received_bytes = atomic_load_explicit(&l->received_bytes, memory_order_relaxed),
        .due_at = atomic_load_explicit(&l->due_at, memory_order_relaxed),
    };
}

/* Watches. */

struct net_watch {
    struct event ev;
    struct net_loop *loop;
    void (*fn)(void *arg, unsigned events);
    void *arg;
};

static void on_watch(evutil_socket_t fd, short what, void *arg)
{
    (void)fd;
    struct net_watch *w = arg;
    net_loop_begin_turn(w->loop);
    w->fn(w->arg,
          (what & EV_READ ? NET_WATCH_READ : 0u) | (what & EV_WRITE ? NET_WATCH_WRITE : 0u));
}

struct net_watch *net_watch_new(struct net_loop *l, int fd, unsigned events,
                                void (*fn)(void *arg, unsigned events), void *arg)
{
    struct net_watch *w = mem_new(sizeof *w);
    w->loop = l;
    w->fn = fn;
    w->arg = arg;
    int what = EV_PERSIST | (events & NET_WATCH_READ ? EV_READ : 0) |
               (events & NET_WATCH_WRITE ? EV_WRITE : 0);
    must(event_assign(&w->ev, l->base, fd, (short)what, on_watch, w) == 0);
    must(event_add(&w->ev, NULL) == 0);
    return w;
}

struct net_watch *net_watch_free(struct net_watch *w)
{
    if (w)
        event_del(&w->ev);
    return mem_free(w);
}

struct event_base *net_loop_event_base(struct net_loop *l)
{
    return l->base;
}
