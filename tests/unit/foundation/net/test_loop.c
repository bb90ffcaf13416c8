/* Turns, timers, deferred work, messages, reclaim.  SPDX-License-Identifier: Apache-2.0 */
#include <stdatomic.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/mem.h"
#include "net/clock.h"
#include "net/loop/loop_priv.h"
#include "unit/foundation/net/net.h"

static char trace[64];
static size_t trace_n;

static void trace_add(char c)
{
    ck_assert_uint_lt(trace_n, sizeof trace);
    trace[trace_n++] = c;
}

/* Each of its callbacks adds `name` to the trace. */
struct traced_task {
    struct net_timer timer;
    struct net_defer defer;
    struct net_message message;
    struct net_loop *loop;
    char name;
};

static void on_timer(void *arg, usec_t now)
{
    struct traced_task *o = arg;
    ck_assert(now == net_loop_now(o->loop));
    trace_add(o->name);
}

START_TEST(timers_fire_in_order)
{
    struct net_loop *l = loop_new(0, NULL);
    struct traced_task o[3] = {
        {.loop = l, .name = 'a'}, {.loop = l, .name = 'b'}, {.loop = l, .name = 'c'}};
    trace_n = 0;
    for (int i = 0; i < 3; i++)
        net_timer_init(&o[i].timer, on_timer, &o[i]);
    usec_t now = net_clock_now();
    net_timer_set(l, &o[0].timer, now + 30000);
    net_timer_set(l, &o[1].timer, now + 10000);
    net_timer_set(l, &o[2].timer, now + 20000);
    net_timer_del(l, &o[2].timer);
    turn_until(l, trace_n == 2);
    ck_str(str_view(trace, trace_n), STR("ba"));
    ck_assert(net_clock_now() >= now + 30000);
    ck_assert(!net_timer_is_set(&o[0].timer));
    net_loop_free(l);
}
END_TEST

static void on_slow_timer(void *arg, usec_t now)
{
    on_timer(arg, now);
    for (usec_t end = net_clock_now() + NET_LOOP_LONG_TURN_USEC; net_clock_now() < end;)
        ;
}

START_TEST(many_due_timers_take_several_turns)
{
    struct net_loop *l = loop_new(0, NULL);
    struct traced_task o[4];
    trace_n = 0;
    for (int i = 0; i < 4; i++) {
        o[i] = (struct traced_task){.loop = l, .name = (char)('a' + i)};
        net_timer_init(&o[i].timer, on_slow_timer, &o[i]);
        net_timer_set(l, &o[i].timer, 1 + (usec_t)i);
    }

    net_loop_turn(l, 0);
    ck_assert(trace_n == 1 || trace_n == 2);
    turn_until(l, trace_n == 4);
    ck_str(str_view(trace, trace_n), STR("abcd"));
    net_loop_free(l);
}
END_TEST

struct late_sender {
    struct net_message message;
    struct net_loop *loop;
    usec_t sent_at;
};

static void on_input(struct net_loop *here, struct net_message *message)
{
    const struct late_sender *sender = container_of(message, struct late_sender, message);
    ck_assert(net_loop_now(here) < sender->sent_at);
    ck_assert(net_loop_input_now(here) >= sender->sent_at);
    trace_add('h');
}

/* As if the process had been stopped while another loop continued. */
static void stall_then_post(void *arg, unsigned events)
{
    struct late_sender *sender = arg;
    (void)events;
    for (usec_t until = net_clock_now() + 5 * USEC_MSEC; net_clock_now() < until;)
        ;
    sender->sent_at = net_clock_now();
    net_loop_post(NULL, sender->loop, &sender->message, on_input);
    trace_add('s');
}

START_TEST(input_time_is_not_before_the_message)
{
    struct net_loop *l = loop_new(0, NULL);
    struct late_sender sender = {.loop = l};
    int fd = eventfd(1, EFD_CLOEXEC | EFD_NONBLOCK);
    ck_assert_int_ge(fd, 0);
    struct net_watch *w = net_watch_new(l, fd, NET_WATCH_READ, stall_then_post, &sender);
    trace_n = 0;
    net_loop_turn(l, 0);
    ck_str(str_view(trace, trace_n), STR("sh"));
    ck_assert(net_loop_input_now(l) >= sender.sent_at);
    net_watch_free(w);
    close(fd);
    net_loop_free(l);
}
END_TEST

static void on_defer(void *arg)
{
    struct traced_task *o = arg;
    trace_add(o->name);
    if (o->name == 'd') {
        o->name = 'e';
        net_loop_defer(o->loop, &o->defer);
    }
}

static void on_message(struct net_loop *here, struct net_message *message)
{
    struct traced_task *o = container_of(message, struct traced_task, message);
    ck_assert_ptr_eq(here, o->loop);
    trace_add(o->name);
    net_loop_defer(here, &o->defer);
    net_loop_defer(here, &o->defer); /* scheduled twice, called once */
}

START_TEST(deferred_work_runs_in_the_same_turn)
{
    struct net_loop *l = loop_new(0, NULL);
    struct traced_task o = {.loop = l, .name = 'd'};
    trace_n = 0;
    net_defer_init(&o.defer, on_defer, &o);
    net_loop_post(l, l, &o.message, on_message);
    net_loop_turn(l, 0); /* the message is sent at its end */
    ck_assert_uint_eq(trace_n, 0);
    net_loop_turn(l, 5 * USEC_SEC); /* and arrives without sleeping */
    ck_str(str_view(trace, trace_n), STR("dde"));
    net_loop_free(l);
}
END_TEST

struct node {
    struct net_reclaim reclaim;
    int value;
};

struct reader {
    struct net_timer timer;
    struct net_loop *loop;
    struct node *_Atomic *current;
    _Atomic int reads;
};

/* Reads a value that the other loop replaces continuously; the sanitizers detect a use after
 * free. */
static void on_read(void *arg, usec_t now)
{
    struct reader *r = arg;
    (void)now;
    for (int i = 0; i < 100; i++) {
        const struct node *n = atomic_load_explicit(r->current, memory_order_acquire);
        ck_assert_int_eq(n->value, 42);
    }
    atomic_fetch_add(&r->reads, 1);
    net_timer_set(r->loop, &r->timer, now + 1);
}

static int freed;

static void node_free(struct net_reclaim *item, void *arg)
{
    (void)arg;
    struct node *n = container_of(item, struct node, reclaim);
    n->value = 0;
    mem_free(n);
    freed++;
}

START_TEST(reclaim_waits_for_readers)
{
    struct net_grace *g = net_grace_new();
    struct net_loop *l = loop_new(0, g), *other = loop_new(1, g);
    struct node *first = mem_new(sizeof *first);
    first->value = 42;
    struct node *_Atomic current = first;
    struct reader r = {.loop = other, .current = &current};
    net_timer_init(&r.timer, on_read, &r);
    net_timer_set(other, &r.timer, 1);
    ck_assert_int_eq(net_loop_start(other), 0);
    freed = 0;
    for (int i = 0; i < 2000; i++) {
        struct node *n = mem_new(sizeof *n);
        n->value = 42;
        struct node *old = atomic_exchange_explicit(&current, n, memory_order_acq_rel);
        net_loop_reclaim(l, &old->reclaim, node_free, NULL);
        net_loop_turn(l, 0);
    }
    turn_until(l, freed == 2000 && atomic_load(&r.reads) > 10);
    net_loop_stop(other);
    net_loop_join(other);
    net_timer_del(other, &r.timer);
    net_loop_free(l);
    net_loop_free(other);
    net_grace_free(g);
    mem_free(current);
}
END_TEST

START_TEST(idle_loop_uses_no_cpu)
{
    struct net_loop *l = loop_new(0, NULL);
    net_loop_turn(l, 0);
    (void)net_loop_heartbeat(l);
    uint64_t before = net_loop_heartbeat(l).turn_count;
    net_loop_turn(l, 50 * USEC_MSEC);
    ck_assert_uint_eq(net_loop_heartbeat(l).turn_count, before + 1);
    net_loop_free(l);
}
END_TEST

static void check_due_at(void *loop, usec_t now)
{
    ck_assert_uint_eq(net_loop_heartbeat(loop).due_at, now);
}

START_TEST(heartbeat_has_the_start_of_the_turn)
{
    struct net_loop *l = loop_new(0, NULL);
    struct net_timer timer;
    net_timer_init(&timer, check_due_at, l);
    net_timer_set(l, &timer, net_clock_now() + 10 * USEC_MSEC);
    while (net_timer_is_set(&timer))
        net_loop_turn(l, USEC_NEVER);
    net_loop_free(l);
}
END_TEST

START_TEST(a_time_has_one_date)
{
    struct net_loop *l = loop_new(0, NULL);
    usec_t time = net_loop_time(l), date = net_loop_to_wall_time(l, time);
    ck_assert_uint_lt(usec_until(date, net_clock_wall()), USEC_SEC);
    for (usec_t end = net_clock_now() + 30 * USEC_MSEC; net_clock_now() < end;)
        ;
    ck_assert_uint_eq(net_loop_to_wall_time(l, time), date);
    net_loop_time_set(l, 0);
    ck_assert_uint_lt(usec_until(net_loop_to_wall_time(l, net_loop_time(l)), net_clock_wall()),
                      USEC_SEC);
    net_loop_free(l);
}
END_TEST

Suite *loop_suite(void)
{
    Suite *s = suite_create("loop");
    TCase *t = tcase_create("loop");
    tcase_add_test(t, timers_fire_in_order);
    tcase_add_test(t, many_due_timers_take_several_turns);
    tcase_add_test(t, input_time_is_not_before_the_message);
    tcase_add_test(t, deferred_work_runs_in_the_same_turn);
    tcase_add_test(t, reclaim_waits_for_readers);
    tcase_add_test(t, idle_loop_uses_no_cpu);
    tcase_add_test(t, heartbeat_has_the_start_of_the_turn);
    tcase_add_test(t, a_time_has_one_date);
    suite_add_tcase(s, t);
    return s;
}
