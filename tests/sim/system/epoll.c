/* epoll, with levels and edges. An instance can watch another one.
 * SPDX-License-Identifier: Apache-2.0 */
#include "sim/system/kernel.h"

#define CALL_USEC_MAX 10 /* a loop that never sleeps must still see the time pass */

struct epoll {
    struct sys_file file;
    struct sys_process *process;
    struct list watches;
    struct list candidates; /* the watches that may have an event */
};

struct watch {
    struct list of_file, of_epoll, candidate;
    struct epoll *epoll;
    struct sys_file *file;
    struct epoll_event wanted;
};

static uint32_t events_of(const struct watch *w)
{
    return w->file->ops->events(w->file) & (w->wanted.events | EPOLLERR | EPOLLHUP);
}

static void watch_update(struct watch *w)
{
    if (events_of(w) == 0)
        return;
    if (list_empty(&w->candidate))
        list_push_back(&w->epoll->candidates, &w->candidate);
    sys_wake(w->epoll->process, w->epoll, /*wakes_all=*/false);
    sys_file_changed(&w->epoll->file);
}

static void watch_free(struct watch *w)
{
    list_del(&w->of_file);
    list_del(&w->of_epoll);
    list_del(&w->candidate);
    free(w);
}

void sys_file_changed(struct sys_file *f)
{
    list_each_item (w, &f->watches, struct watch, of_file)
        watch_update(w);
}

void sys_file_unwatch(struct sys_file *f)
{
    list_each_item (w, &f->watches, struct watch, of_file)
        watch_free(w);
}

static uint32_t epoll_events(const struct sys_file *f)
{
    struct epoll *e = container_of(f, struct epoll, file);
    list_each_item (w, &e->candidates, struct watch, candidate)
        if (events_of(w) != 0)
            return EPOLLIN;
    return 0;
}

static void epoll_close(struct sys_file *f, bool has_power)
{
    struct epoll *e = container_of(f, struct epoll, file);
    (void)has_power;
    list_each_item (w, &e->watches, struct watch, of_epoll)
        watch_free(w);
    free(e);
}

SYS_CALL int epoll_create1(int flags)
{
    static const struct sys_file_ops ops = {.events = epoll_events, .close = epoll_close};
    struct epoll *e = sys_new(sizeof *e);
    (void)flags;
    sys_file_init(&e->file, &ops);
    e->process = sys_current();
    list_init(&e->watches);
    list_init(&e->candidates);
    return sys_file_add(&e->file);
}

static struct watch *watch_find(const struct epoll *e, struct sys_file *f)
{
    list_each_item (w, &f->watches, struct watch, of_file)
        if (w->epoll == e)
            return w;
    return NULL;
}

static struct watch *watch_new(struct epoll *e, struct sys_file *f)
{
    struct watch *w = sys_new(sizeof *w);
    w->epoll = e;
    w->file = f;
    list_push_back(&f->watches, &w->of_file);
    list_push_back(&e->watches, &w->of_epoll);
    list_init(&w->candidate);
    return w;
}

SYS_CALL int epoll_ctl(int epoll_fd, int operation, int fd, struct epoll_event *wanted)
{
    struct epoll *e = container_of(sys_file_of(epoll_fd), struct epoll, file);
    struct sys_file *f = sys_file_of(fd);
    if (!f)
        return (int)sys_result(-EBADF);

    struct watch *w = watch_find(e, f);
    if ((operation == EPOLL_CTL_ADD) != (w == NULL))
        return (int)sys_result(w ? -EEXIST : -ENOENT);
    if (operation == EPOLL_CTL_DEL) {
        watch_free(w);
        return 0;
    }

    w = w ? w : watch_new(e, f);
    w->wanted = *wanted;
    watch_update(w);
    return 0;
}

/* A watch of a level stays a candidate, behind the others, as in Linux. */
static int collect(struct epoll *e, struct epoll_event *out, int cap)
{
    struct list reported;
    int count = 0;
    list_init(&reported);
    while (count < cap && !list_empty(&e->candidates)) {
        struct watch *w = container_of(list_pop_front(&e->candidates), struct watch, candidate);
        uint32_t events = events_of(w);
        if (events == 0)
            continue;
        out[count++] = (struct epoll_event){.events = events, .data = w->wanted.data};
        if (!(w->wanted.events & EPOLLET))
            list_push_back(&reported, &w->candidate);
    }

    for (struct list *x; (x = list_pop_front(&reported)) != NULL;)
        list_push_back(&e->candidates, x);
    return count;
}

SYS_CALL int epoll_wait(int epoll_fd, struct epoll_event *out, int cap, int timeout_ms)
{
    struct epoll *e = container_of(sys_file_of(epoll_fd), struct epoll, file);
    if (timeout_ms == 0 || epoll_events(&e->file) != 0)
        sys_sleep(1 + rng_below(sys_thread_rng(), CALL_USEC_MAX));
    else
        (void)sys_wait(e, timeout_ms < 0 ? USEC_NEVER : sys_now() + (usec_t)timeout_ms * USEC_MSEC);
    return collect(e, out, cap);
}
