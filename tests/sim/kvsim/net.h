/* The event loop of net without threads, clocks and descriptors: the world runs the turns.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Bodies of net/loop.h, net/pace.h and net/worker.h for one simulated process per loop. */
#pragma once

#include "base/heap.h"
#include "base/mem.h"
#include "net/loop.h"
#include "net/pace.h"
#include "net/worker.h"
#include "sim/lib/faults.h"
#include "support/chance.h"

#define SIM_SINCE_1970 ((int64_t)(1700000000 * USEC_SEC)) /* when worlds begin */

struct world;
struct world_event {
    struct heap_node node;
    void (*fn)(struct world_event *ev);
    void *a, *b; /* arguments of fn; b is usually the world */
    uint64_t u;  /* a further argument, often the index of a node */
};

/* Provided by the world, for the modules. */
static struct world_event *world_at(struct world *w, usec_t at, void (*fn)(struct world_event *),
                                    void *a, void *b);
static void world_move(struct world *w, struct world_event *ev, usec_t at);
/* Never fails. NULL, or the current event: nothing to do. */
static void world_cancel(struct world *w, struct world_event *ev);
static usec_t world_now(const struct world *w);
static struct rng *world_rng(struct world *w);
/* How many of a million turns are paused after the clock was read. */
static uint32_t world_stall_ppm(const struct world *w);

struct net_worker {
    struct world *world;
    struct list jobs; /* sim_job */
    bool is_ending;
};

struct sim_job {
    struct list link;
    struct net_worker_job *job;
    struct world_event *ev;
};

struct net_loop {
    struct world *world;
    struct net_loop_conf conf;
    struct sim_clock clock;         /* of its node */
    usec_t now;                     /* as the clock of the node shows it */
    usec_t stalled_until;           /* paused in the middle of a turn until then; 0: not */
    int64_t time_offset;            /* as of net_loop_time */
    void (*before_turn)(void *arg); /* the clock was read: a turn begins */
    void *before_turn_arg;
    struct heap timers;
    struct list defers;
    usec_t beat; /* as in net/pace.h; there are no ticks, as input does not wait here */
    struct net_timer batch_timer;
    struct list batches;
    struct net_message *message, **message_tail;
    struct arena arena;
    struct rng rng;
    struct world_event *turn; /* scheduled */
    void (*after_turn)(void *arg);
    void *after_turn_arg;
};

static void loop_turn(struct world_event *ev);

/* Updates the time of the loop; needed before a call from outside of a turn. */
static void sim_loop_read_clock(struct net_loop *l)
{
    if (l->stalled_until == 0)
        l->now = sim_clock_at(&l->clock, world_now(l->world));
}

/* The true time at which the clock of the loop shows `at`. */
static usec_t loop_true_time(const struct net_loop *l, usec_t at)
{
    usec_t now = world_now(l->world);
    bool is_exact = l->clock.offset == 0 && l->clock.ppm == 0;
    return is_exact || at == USEC_NEVER ? at : now + sim_clock_until(&l->clock, now, at);
}

/* Makes sure that the loop has a turn no later than `at`. */
static void loop_schedule(struct net_loop *l, usec_t at)
{
    if (l->turn && l->turn->node.at <= at)
        return;
    if (l->turn)
        world_move(l->world, l->turn, at);
    else
        l->turn = world_at(l->world, at, loop_turn, l, NULL);
}

/* Sometimes pauses the process after it has read its clock; true while that lasts.  The turn then
 * continues with the old time. */
static bool loop_stall(struct net_loop *l)
{
    usec_t now = world_now(l->world);
    if (l->stalled_until == 0 && world_stall_ppm(l->world) > 0 &&
        rng_chance(world_rng(l->world), world_stall_ppm(l->world)))
        l->stalled_until = now + rng_below(world_rng(l->world), 3 * USEC_SEC);
    if (l->stalled_until <= now)
        return false;
    loop_schedule(l, l->stalled_until);
    return true;
}

/* One turn: posted messages, due timers and deferred calls. */
static void loop_turn(struct world_event *ev)
{
    struct net_loop *l = ev->a;
    l->turn = NULL;
    sim_loop_read_clock(l);
    if (loop_stall(l))
        return;
    if (l->before_turn)
        l->before_turn(l->before_turn_arg);
    struct net_message *m = l->message;
    l->message = NULL;
    l->message_tail = &l->message;
    while (m) {
        struct net_message *next = m->next;
        m->fn(l, m);
        m = next;
    }
    while (heap_deadline(&l->timers) <= l->now) {
        struct net_timer *t = container_of(heap_top(&l->timers), struct net_timer, node);
        heap_del(&l->timers, &t->node);
        t->fn(t->arg, l->now);
    }
    for (struct list *x; (x = list_pop_front(&l->defers));) {
        struct net_defer *d = container_of(x, struct net_defer, link);
        d->fn(d->arg);
    }
    l->stalled_until = 0;
    arena_reset(&l->arena);
    if (l->after_turn)
        l->after_turn(l->after_turn_arg);
    if (l->message)
        loop_schedule(l, l->now + 1 + rng_below(world_rng(l->world), 50));
    else if (heap_deadline(&l->timers) != USEC_NEVER)
        loop_schedule(l, loop_true_time(l, heap_deadline(&l->timers)));
}

static void batches_run(void *arg, usec_t now)
{
    struct net_loop *l = arg;
    (void)now;
    for (struct list *x; (x = list_pop_front(&l->batches));)
        list_push_back(&l->defers, x);
}

usec_t net_pace_beat(const struct net_loop *l)
{
    return l->beat;
}

bool net_pace_defer_batch(struct net_loop *l, struct net_defer *d, usec_t previous_at,
                          usec_t patience)
{
    usec_t due_at = previous_at + usec_min(patience, net_pace_patience_max(l));
    list_del(&d->link);
    if (l->now >= due_at)
        return false;

    list_push_back(&l->batches, &d->link);
    net_timer_set_by(l, &l->batch_timer, due_at);
    return true;
}

static struct net_loop *sim_loop_new(struct world *w, unsigned index, uint64_t seed)
{
    struct net_loop *l = mem_new(sizeof *l);
    l->world = w;
    l->conf.index = index;
    l->message_tail = &l->message;
    list_init(&l->defers);
    l->beat = seed % 3 == 0 ? 0 : 4500;
    list_init(&l->batches);
    net_timer_init(&l->batch_timer, batches_run, l);
    rng_init(&l->rng, seed);
    l->now = world_now(w);
    l->time_offset = SIM_SINCE_1970;
    return l;
}

static void sim_loop_free(struct net_loop *l)
{
    world_cancel(l->world, l->turn);
    heap_deinit(&l->timers);
    arena_deinit(&l->arena);
    mem_free(l);
}

unsigned net_loop_index(const struct net_loop *l)
{
    return l->conf.index;
}

usec_t net_loop_now(const struct net_loop *l)
{
    return l->now;
}

usec_t net_loop_turn_usec(const struct net_loop *l)
{
    (void)l;
    return 0; /* work takes no virtual time */
}

usec_t net_loop_input_now(struct net_loop *l)
{
    return sim_clock_at(&l->clock, world_now(l->world));
}

usec_t net_loop_time(const struct net_loop *l)
{
    return l->now + (usec_t)l->time_offset;
}

usec_t net_loop_time_certain(const struct net_loop *l)
{
    return net_loop_time(l);
}

usec_t net_loop_time_max(const struct net_loop *l)
{
    (void)l;
    return USEC_NEVER;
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
    (void)l;
    return true; /* one thread, one loop of a node */
}

void net_timer_init(struct net_timer *t, void (*fn)(void *arg, usec_t now), void *arg)
{
    *t = (struct net_timer){.fn = fn, .arg = arg};
}

void net_timer_set(struct net_loop *l, struct net_timer *t, usec_t at)
{
    if (at == USEC_NEVER) {
        net_timer_del(l, t);
        return;
    }
    heap_put(&l->timers, &t->node, at);
    at = loop_true_time(l, at);
    loop_schedule(l, at > world_now(l->world) ? at : world_now(l->world) + 1);
}

void net_timer_del(struct net_loop *l, struct net_timer *t)
{
    heap_del(&l->timers, &t->node);
}

void net_defer_init(struct net_defer *d, void (*fn)(void *arg), void *arg)
{
    list_init(&d->link);
    d->fn = fn;
    d->arg = arg;
}

void net_loop_defer(struct net_loop *l, struct net_defer *d)
{
    if (list_empty(&d->link))
        list_push_back(&l->defers, &d->link);
    loop_schedule(l, world_now(l->world) + 1);
}

void net_defer_del(struct net_defer *d)
{
    list_del(&d->link);
}

/* Handles all posted messages of a loop that runs no more turns. */
static void sim_loop_drain(struct net_loop *l)
{
    while (l->message) {
        struct net_message *m = l->message;
        l->message = NULL;
        l->message_tail = &l->message;
        for (struct net_message *next; m; m = next) {
            next = m->next;
            m->fn(l, m);
        }
    }
}

/* A stopped loop still receives the results of worker threads. */
void net_loop_turn(struct net_loop *l, usec_t sleep_usec_max)
{
    (void)sleep_usec_max;
    sim_loop_drain(l);
}

void net_loop_post(struct net_loop *from, struct net_loop *to, struct net_message *message,
                   void (*fn)(struct net_loop *here, struct net_message *message))
{
    (void)from;
    message->next = NULL;
    message->fn = fn;
    *to->message_tail = message;
    to->message_tail = &message->next;
    loop_schedule(to, world_now(to->world) + 1 + rng_below(world_rng(to->world), 50));
}

static void job_message(struct net_loop *here, struct net_message *message)
{
    struct net_worker_job *job = container_of(message, struct net_worker_job, message);
    (void)here;
    job->done(job);
}

static void job_run(struct world_event *ev)
{
    struct sim_job *j = ev->a;
    list_del(&j->link);
    j->job->is_cancelled = false;
    j->job->work(j->job);
    net_loop_post(NULL, j->job->loop, &j->job->message, job_message);
    mem_free(j);
}

int net_worker_push(struct net_worker *w, struct net_loop *here, struct net_worker_job *job,
                    void (*work)(struct net_worker_job *job),
                    void (*done)(struct net_worker_job *job))
{
    if (w->is_ending)
        return NET_WORKER_E_FULL;
    struct sim_job *j = mem_new(sizeof *j);
    job->loop = here;
    job->work = work;
    job->done = done;
    j->job = job;
    list_push_back(&w->jobs, &j->link);
    j->ev = world_at(w->world, world_now(w->world) + 20 + rng_below(world_rng(w->world), 2000),
                     job_run, j, NULL);
    return 0;
}

int net_worker_push_low_priority(struct net_worker *w, struct net_loop *here,
                                 struct net_worker_job *job,
                                 void (*work)(struct net_worker_job *job),
                                 void (*done)(struct net_worker_job *job))
{
    return net_worker_push(w, here, job, work, done);
}

/* The process ends: waiting work is cancelled immediately, and new work is refused. */
static void sim_worker_cancel(struct net_worker *w)
{
    w->is_ending = true;
    for (struct list *x; (x = list_pop_front(&w->jobs));) {
        struct sim_job *j = container_of(x, struct sim_job, link);
        world_cancel(w->world, j->ev);
        j->job->is_cancelled = true;
        j->job->done(j->job);
        mem_free(j);
    }
}
