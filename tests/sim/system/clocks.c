/* The clocks, timers and random numbers of a host.  SPDX-License-Identifier: Apache-2.0 */
#include <sys/random.h>
#include <sys/time.h>
#include <sys/timerfd.h>

#include "sim/system/kernel.h"

#define WALL_AT_START (1700000000 * USEC_SEC)
#define UPTIME_AT_START (30 * USEC_SEC)
#define PROCESS_ID 1000

/* What the clock shows, less the simulated time. */
static usec_t offset_of(clockid_t clock)
{
    const struct sys_host *host = sys_current()->host;
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)
        return WALL_AT_START + (usec_t)host->wall_error;
    return UPTIME_AT_START - host->booted_at;
}

static usec_t usec_of(const struct timespec *t)
{
    return (usec_t)t->tv_sec * USEC_SEC + ((usec_t)t->tv_nsec + 999) / 1000;
}

usec_t sys_time_of(clockid_t clock, const struct timespec *t)
{
    return sys_now() + usec_until(sys_now() + offset_of(clock), usec_of(t));
}

SYS_CALL int clock_gettime(clockid_t clock, struct timespec *out)
{
    if (!sys_current())
        return (int)syscall(SYS_clock_gettime, clock, out);

    bool counts_work = clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID;
    usec_t t = counts_work ? 0 : sys_now() + offset_of(clock);
    *out = (struct timespec){(time_t)(t / USEC_SEC), (long)(t % USEC_SEC * 1000)};
    return 0;
}

SYS_CALL int gettimeofday(struct timeval *out, void *zone)
{
    struct timespec t;
    (void)zone;
    must(clock_gettime(CLOCK_REALTIME, &t) == 0);
    *out = (struct timeval){t.tv_sec, t.tv_nsec / 1000};
    return 0;
}

SYS_CALL time_t time(time_t *out)
{
    struct timespec t;
    must(clock_gettime(CLOCK_REALTIME, &t) == 0);
    if (out)
        *out = t.tv_sec;
    return t.tv_sec;
}

SYS_CALL int nanosleep(const struct timespec *duration, struct timespec *out_left)
{
    (void)out_left;
    sys_sleep(usec_of(duration));
    return 0;
}

SYS_CALL int usleep(useconds_t usec)
{
    sys_sleep(usec);
    return 0;
}

SYS_CALL ssize_t getrandom(void *out, size_t n, unsigned flags)
{
    if (!sys_current())
        return syscall(SYS_getrandom, out, n, flags);

    for (size_t i = 0; i < n; i++)
        ((uint8_t *)out)[i] = (uint8_t)rng_u64(&sys_current()->random);
    return (ssize_t)n;
}

SYS_CALL pid_t getpid(void)
{
    if (!sys_current())
        return (pid_t)syscall(SYS_getpid);
    return PROCESS_ID + (pid_t)sys_current()->host->process_count;
}

SYS_CALL int gethostname(char *out, size_t cap)
{
    snprintf(out, cap, "host%u", sys_current() ? sys_current()->host->index + 1 : 0);
    return 0;
}

/* ---- timerfd ---- */

struct timer {
    struct sys_file file;
    struct sys_event expiry;
    bool has_expired;
};

static uint32_t timer_events(const struct sys_file *f)
{
    return container_of(f, struct timer, file)->has_expired ? EPOLLIN : 0;
}

static void timer_close(struct sys_file *f, bool has_power)
{
    struct timer *t = container_of(f, struct timer, file);
    (void)has_power;
    sys_event_set(&t->expiry, USEC_NEVER);
    free(t);
}

static void on_expiry(struct sys_event *event)
{
    struct timer *t = container_of(event, struct timer, expiry);
    t->has_expired = true;
    sys_file_changed(&t->file);
}

SYS_CALL int timerfd_create(int clock, int flags)
{
    static const struct sys_file_ops ops = {.events = timer_events, .close = timer_close};
    struct timer *t = sys_new(sizeof *t);
    (void)clock, (void)flags;
    sys_file_init(&t->file, &ops);
    t->expiry.fn = on_expiry;
    return sys_file_add(&t->file);
}

SYS_CALL int timerfd_settime(int fd, int flags, const struct itimerspec *value,
                             struct itimerspec *out_old)
{
    struct timer *t = container_of(sys_file_of(fd), struct timer, file);
    usec_t wait = usec_of(&value->it_value);
    must(flags == 0 && out_old == NULL && usec_of(&value->it_interval) == 0);
    t->has_expired = false;
    sys_event_set(&t->expiry, wait == 0 ? USEC_NEVER : sys_now() + wait);
    return 0;
}
