/* Processes, and their threads as coroutines.  SPDX-License-Identifier: Apache-2.0
 *
 * A thread runs until it waits. Work takes no time, except where sys_preempt takes the processor away. */
#include <pthread.h>
#include <setjmp.h>
#include <sys/mman.h>
#include <ucontext.h>

#include "base/mem.h"
#include "sim/system/kernel.h"
#include "support/chance.h"
#include "support/faulty_disk.h"

#define STACK_BYTES ((size_t)1 << 20)
#define GUARD_BYTES ((size_t)64 << 10)
#define WAKE_USEC_MAX 40
#define LONG_PREEMPTION_USEC (800 * USEC_MSEC)
#define PREEMPTION_BITS 16 /* up to 65 ms, and as often below 256 us as above */
#define LOCK_RETRY_USEC_MAX (5 * USEC_MSEC)

struct thread {
    struct list link;
    struct sys_process *process;
    struct sys_event resume;
    ucontext_t start;
    jmp_buf continuation; /* swapcontext would cost a system call for each switch */
    uint8_t *stack;
    struct rng rng;
    void *(*main)(void *arg);
    void *arg;
    const void *waits_for; /* NULL: nothing, or it was woken */
    bool is_first, has_started, has_ended;
};

static struct thread *current;
static jmp_buf scheduler;

struct sys_process *sys_current(void)
{
    return current ? current->process : NULL;
}

struct rng *sys_thread_rng(void)
{
    return &current->rng;
}

/* The struct stays, as another thread may still join this one. */
static void thread_remove(struct thread *t)
{
    sys_event_set(&t->resume, USEC_NEVER);
    list_del(&t->link);
    must(munmap(t->stack, STACK_BYTES) == 0);
}

static void process_end(struct sys_host *host, bool has_power)
{
    struct sys_process *process = host->process;
    must(current == NULL);
    if (!process)
        return;

    list_each_item (t, &process->threads, struct thread, link)
        thread_remove(t);
    host->process = NULL;
    host->paused_until = 0;
    sys_files_close(process, has_power);
}

/* Returns when the thread waits or ends. */
static void thread_run(struct thread *t)
{
    if (_setjmp(scheduler) != 0)
        return;
    if (t->has_started)
        _longjmp(t->continuation, 1);

    t->has_started = true;
    must(setcontext(&t->start) == 0);
}

static void thread_yield(struct thread *t)
{
    if (_setjmp(t->continuation) == 0)
        _longjmp(scheduler, 1);
}

static void on_resume(struct sys_event *event)
{
    struct thread *t = container_of(event, struct thread, resume);
    struct sys_host *host = t->process->host;
    if (host->paused_until > sys_now()) {
        sys_event_set(event, host->paused_until + rng_below(&t->rng, USEC_MSEC));
        return;
    }

    current = t;
    thread_run(t);
    current = NULL;

    if (t->has_ended && t->is_first)
        sys_process_kill(host);
    else if (t->has_ended)
        thread_remove(t);
}

static void thread_main(void)
{
    struct thread *t = current;
    (void)t->main(t->arg);
    t->has_ended = true;
    sys_wake(t->process, t, /*wakes_all=*/true);
    thread_yield(t);
}

static void resume_soon(struct thread *t)
{
    t->waits_for = NULL;
    sys_event_set(&t->resume, sys_now() + 1 + rng_below(&t->rng, WAKE_USEC_MAX));
}

static void context_init(struct thread *t)
{
    t->stack = mmap(NULL, STACK_BYTES, PROT_READ | PROT_WRITE,
                    MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
    must(t->stack != MAP_FAILED && mprotect(t->stack, GUARD_BYTES, PROT_NONE) == 0);
    must(getcontext(&t->start) == 0);
    t->start.uc_stack = (stack_t){.ss_sp = t->stack, .ss_size = STACK_BYTES};
    makecontext(&t->start, thread_main, 0);
}

static struct thread *thread_new(struct sys_process *process, void *(*main)(void *arg), void *arg)
{
    struct thread *t = sys_new(sizeof *t);
    *t = (struct thread){.process = process, .resume.fn = on_resume, .main = main, .arg = arg};
    t->is_first = process->thread_count++ == 0;
    sys_rng_init(&t->rng, process->host->index, process->host->process_count,
                 process->thread_count);
    context_init(t);
    list_push_back(&process->threads, &t->link);
    resume_soon(t);
    return t;
}

void sys_process_start(struct sys_host *host, void *(*main)(void *arg), void *arg)
{
    must(host->process == NULL);
    if (host->is_off)
        host->booted_at = sys_now();
    host->is_off = false;
    host->process_count++;

    struct sys_process *process = host->process = mem_new(sizeof *process);
    process->host = host;
    list_init(&process->threads);
    sys_rng_init(&process->random, host->index, host->process_count, 0);
    (void)thread_new(process, main, arg);
}

void sys_process_kill(struct sys_host *host)
{
    process_end(host, /*has_power=*/true);
    engine_fs_mem_kill(host->disk);
}

void sys_host_power_off(struct sys_host *host, uint32_t keep_ppm)
{
    host->is_off = true;
    process_end(host, /*has_power=*/false);
    engine_fs_mem_crash(host->disk, keep_ppm);
}

/* ---- waiting ---- */

bool sys_wait(const void *key, usec_t until)
{
    struct thread *t = current;
    if (sys_skip_to(until))
        return false;

    int own_errno = errno;
    t->waits_for = key;
    sys_event_set(&t->resume, until);
    thread_yield(t);
    errno = own_errno;

    bool was_woken = key != NULL && t->waits_for == NULL;
    t->waits_for = NULL;
    return was_woken;
}

void sys_sleep(usec_t usec)
{
    (void)sys_wait(NULL, sys_now() + usec);
}

void sys_wake(struct sys_process *process, const void *key, bool wakes_all)
{
    list_each_item (t, &process->threads, struct thread, link) {
        if (t->waits_for != key)
            continue;
        resume_soon(t);
        if (!wakes_all)
            return;
    }
}

void sys_preempt(uint32_t weight)
{
    if (!current || sys_conf.preemption_ppm == 0 ||
        !rng_chance(&current->rng, sys_conf.preemption_ppm * weight))
        return;

    usec_t usec_max = (usec_t)2 << rng_below(&current->rng, PREEMPTION_BITS);
    sys_sleep(1 + rng_below(&current->rng, usec_max));
}

void sys_preempt_until(bool (*is_done)(const void *arg), const void *arg)
{
    if (!current || sys_conf.preemption_ppm == 0 || sys_now() < current->process->eager_until ||
        is_done(arg))
        return;

    usec_t until = sys_now() + LONG_PREEMPTION_USEC;
    while (sys_now() < until && !is_done(arg))
        sys_sleep(USEC_MSEC);

    /* This may be the thread that has to do the awaited work. */
    if (!is_done(arg))
        current->process->eager_until = until + 4 * USEC_SEC;
}

/* ---- the C library ---- */

SYS_CALL int pthread_create(pthread_t *out, const pthread_attr_t *attr, void *(*main)(void *),
                            void *arg)
{
    (void)attr;
    must(current != NULL);
    *out = (pthread_t)thread_new(current->process, main, arg);
    return 0;
}

SYS_CALL int pthread_join(pthread_t thread, void **out_result)
{
    const struct thread *t = (const struct thread *)thread;
    must(out_result == NULL);
    while (!t->has_ended)
        (void)sys_wait(t, USEC_NEVER);
    return 0;
}

SYS_CALL int pthread_detach(pthread_t thread)
{
    (void)thread;
    return 0;
}

SYS_CALL pthread_t pthread_self(void)
{
    return current ? (pthread_t)current : (pthread_t)&scheduler;
}

SYS_CALL int pthread_setname_np(pthread_t thread, const char *name)
{
    (void)thread, (void)name;
    return 0;
}

/* The real function unlocks, and tells nobody. So a thread that finds a mutex locked tries again. */
SYS_CALL int pthread_mutex_lock(pthread_mutex_t *mutex)
{
    for (usec_t pause = 10; pthread_mutex_trylock(mutex) != 0;) {
        must(current != NULL);
        sys_sleep(pause);
        pause = usec_min(2 * pause, LOCK_RETRY_USEC_MAX);
    }
    return 0;
}

static int condition_wait(pthread_cond_t *condition, pthread_mutex_t *mutex, usec_t until)
{
    must(pthread_mutex_unlock(mutex) == 0);
    bool was_woken = sys_wait(condition, usec_max(until, sys_now() + 1));
    must(pthread_mutex_lock(mutex) == 0);
    return was_woken ? 0 : ETIMEDOUT;
}

SYS_CALL int pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *mutex)
{
    return condition_wait(condition, mutex, USEC_NEVER);
}

/* The product gives all its conditions the monotonic clock. */
SYS_CALL int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex,
                                    const struct timespec *until)
{
    return condition_wait(condition, mutex, sys_time_of(CLOCK_MONOTONIC, until));
}

SYS_CALL int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex,
                                    clockid_t clock, const struct timespec *until)
{
    return condition_wait(condition, mutex, sys_time_of(clock, until));
}

SYS_CALL int pthread_cond_signal(pthread_cond_t *condition)
{
    if (current)
        sys_wake(current->process, condition, /*wakes_all=*/false);
    return 0;
}

SYS_CALL int pthread_cond_broadcast(pthread_cond_t *condition)
{
    if (current)
        sys_wake(current->process, condition, /*wakes_all=*/true);
    return 0;
}

/* All simulated threads share the real one, which must keep its priority. */
SYS_CALL int setpriority(int which, id_t who, int priority)
{
    (void)which, (void)who, (void)priority;
    return 0;
}
