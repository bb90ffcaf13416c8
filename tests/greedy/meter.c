/* Measures a node from outside, so that the search also works on released programs.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Load it with LD_PRELOAD. It keeps `struct readings` in the file that METER_FILE names, where meter.py reads it even
 * while the node hangs, or after it has ended.
 *
 * A turn of an event loop lasts from a return of epoll_wait to the next call. Its length is the processor time of the
 * thread, so other programs on the machine do not lengthen it. A timer on that clock takes samples of the stack. */
#include <dlfcn.h>
#include <execinfo.h>
#include <fcntl.h>
#include <link.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define FRAMES_MAX 32
#define SAMPLE_INTERVAL_NSEC 20000000

/* Offsets in the program, innermost first. Unused ones are 0. */
struct stack {
    uint64_t frames[FRAMES_MAX];
};

struct readings {
    uint64_t allocated_bytes;
    uint64_t allocated_bytes_max; /* the reader may reset it */
    uint64_t allocated_bytes_min; /* the reader may reset it */
    uint64_t rise_bytes_max;      /* above the minimum until then; the reader may reset it */
    uint64_t turn_count;
    uint64_t turn_usec_max; /* the reader may reset it */
    struct stack longest_turn;
    struct stack crash;
};

struct loop {
    bool is_known;
    int poll_fd;
    volatile sig_atomic_t is_in_turn;
    uint64_t turn_began_usec;
    unsigned sample_count;
    struct stack sample;
};

int mallctl(const char *name, void *old, size_t *old_len, void *new_value, size_t new_len)
    __attribute__((weak));

static struct readings *readings;
static atomic_flag is_writing_turn = ATOMIC_FLAG_INIT;
static uintptr_t program_base, program_end;
static _Thread_local struct loop loop __attribute__((tls_model("initial-exec")));

static void require(bool is_ok, const char *what)
{
    if (is_ok)
        return;
    fprintf(stderr, "meter: %s has failed\n", what);
    _exit(70);
}

static uint64_t thread_usec(void)
{
    struct timespec t;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    return (uint64_t)t.tv_sec * 1000000 + (uint64_t)t.tv_nsec / 1000;
}

static void stack_sample(struct stack *stack)
{
    void *addresses[FRAMES_MAX];
    int count = backtrace(addresses, FRAMES_MAX), kept = 0;

    memset(stack, 0, sizeof *stack);
    for (int i = 0; i < count; i++) {
        uintptr_t address = (uintptr_t)addresses[i];
        if (address >= program_base && address < program_end)
            stack->frames[kept++] = address - program_base;
    }
}

static void turn_report(void)
{
    uint64_t usec = thread_usec() - loop.turn_began_usec;
    if (usec <= readings->turn_usec_max)
        return;

    while (atomic_flag_test_and_set(&is_writing_turn))
        sched_yield();
    if (usec > readings->turn_usec_max) {
        readings->longest_turn = loop.sample;
        readings->turn_usec_max = usec;
    }
    atomic_flag_clear(&is_writing_turn);
}

static void on_timer(int number)
{
    (void)number;
    if (!loop.is_in_turn)
        return;

    /* The first and last samples of a long turn often show its cheap ends. Samples 1, 3, 9 and so on lie inside it. */
    unsigned rest = ++loop.sample_count;
    while (rest % 3 == 0)
        rest /= 3;
    if (rest == 1)
        stack_sample(&loop.sample);

    /* The turn may never end. */
    turn_report();
}

void abort(void)
{
    stack_sample(&readings->crash);
    ((void (*)(void))dlsym(RTLD_NEXT, "abort"))();
    __builtin_unreachable();
}

static void loop_init(int poll_fd)
{
    loop.is_known = true;
    loop.poll_fd = poll_fd;

    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGPROF);
    pthread_sigmask(SIG_UNBLOCK, &signals, NULL);

    timer_t timer;
    struct sigevent event = {.sigev_notify = SIGEV_THREAD_ID, .sigev_signo = SIGPROF};
    event._sigev_un._tid = gettid();
    struct itimerspec times = {.it_interval.tv_nsec = SAMPLE_INTERVAL_NSEC,
                               .it_value.tv_nsec = SAMPLE_INTERVAL_NSEC};
    require(timer_create(CLOCK_THREAD_CPUTIME_ID, &event, &timer) == 0, "timer_create");
    require(timer_settime(timer, 0, &times, NULL) == 0, "timer_settime");
}

int epoll_wait(int poll_fd, struct epoll_event *events, int events_max, int timeout)
{
    if (!loop.is_known)
        loop_init(poll_fd);

    /* Within a turn, a loop polls a second instance for its paced streams. That does not end the turn. */
    if (poll_fd != loop.poll_fd)
        return epoll_pwait(poll_fd, events, events_max, timeout, NULL);

    if (loop.is_in_turn) {
        loop.is_in_turn = false;
        turn_report();
        __atomic_fetch_add(&readings->turn_count, 1, __ATOMIC_RELAXED);
    }

    int count = epoll_pwait(poll_fd, events, events_max, timeout, NULL);

    loop.turn_began_usec = thread_usec();
    loop.sample_count = 0;
    loop.sample.frames[0] = 0;
    atomic_signal_fence(memory_order_seq_cst);
    loop.is_in_turn = true;
    return count;
}

/* Resident memory would also count freed pages that jemalloc returns seconds later. */
static void *watch_allocator(void *unused)
{
    for (;;) {
        uint64_t epoch = 1;
        size_t bytes, len = sizeof bytes;
        require(mallctl("epoch", NULL, NULL, &epoch, sizeof epoch) == 0, "mallctl");
        require(mallctl("stats.allocated", &bytes, &len, NULL, 0) == 0, "mallctl");

        readings->allocated_bytes = bytes;
        if (bytes > readings->allocated_bytes_max)
            readings->allocated_bytes_max = bytes;
        if (bytes < readings->allocated_bytes_min)
            readings->allocated_bytes_min = bytes;

        uint64_t lowest = readings->allocated_bytes_min;
        if (bytes > lowest + readings->rise_bytes_max)
            readings->rise_bytes_max = bytes - lowest;
        nanosleep(&(struct timespec){.tv_nsec = SAMPLE_INTERVAL_NSEC}, NULL);
    }
    return unused;
}

/* The first object is the program. */
static int find_program(struct dl_phdr_info *info, size_t size, void *unused)
{
    (void)size;
    (void)unused;
    program_base = info->dlpi_addr;
    for (int i = 0; i < info->dlpi_phnum; i++)
        if (info->dlpi_phdr[i].p_type == PT_LOAD)
            program_end = program_base + info->dlpi_phdr[i].p_vaddr + info->dlpi_phdr[i].p_memsz;
    return 1;
}

__attribute__((constructor)) static void meter_init(void)
{
    require(mallctl != NULL, "the search for jemalloc");
    const char *path = getenv("METER_FILE");
    require(path != NULL, "reading METER_FILE");
    int fd = open(path, O_RDWR | O_CLOEXEC);
    readings = mmap(NULL, sizeof *readings, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    require(readings != MAP_FAILED, "mapping METER_FILE");
    close(fd);

    /* The first backtrace loads a library, which a signal handler must not do. */
    struct stack first;
    dl_iterate_phdr(find_program, NULL);
    stack_sample(&first);

    sigaction(SIGPROF, &(struct sigaction){.sa_handler = on_timer, .sa_flags = SA_RESTART}, NULL);

    /* SIGTERM must reach the threads of the node, not this one. */
    sigset_t all, before;
    pthread_t thread;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    require(pthread_create(&thread, NULL, watch_allocator, NULL) == 0, "pthread_create");
    pthread_sigmask(SIG_SETMASK, &before, NULL);
}
