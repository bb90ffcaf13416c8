/* What the files of the simulated system share.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <errno.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/buf.h"
#include "sim/system/system.h"

/* Replaces a function of the C library, also for shared libraries. */
#define SYS_CALL __attribute__((used, visibility("default")))

extern struct sys_conf sys_conf;

/* A generator for one thread, socket or disk. With one for each, a change in one place of a world
 * leaves the decisions elsewhere as they were, which helps the shrinker. */
void sys_rng_init(struct rng *rng, uint64_t a, uint64_t b, uint64_t c);

/* Zeroed memory for the kernel. Unlike mem_new, it never lets another thread run. */
static inline void *sys_new(size_t size)
{
    void *p = calloc(1, size);
    must(p != NULL);
    return p;
}

/* Turns -errno into the result of a system call. */
static inline ssize_t sys_result(ssize_t r)
{
    if (r >= 0)
        return r;
    errno = (int)-r;
    return -1;
}

/* ---- events.c ---- */

/* Advances the time without a switch of threads. False: an event comes first. */
bool sys_skip_to(usec_t at);

/* ---- threads.c ---- */

struct sys_process {
    struct sys_host *host;
    struct list threads;
    uint64_t thread_count; /* so far */
    struct rng random;     /* for getrandom */
    struct sys_file *signals;
    struct sys_file **file;
    size_t file_cap, first_free;
    usec_t eager_until; /* sys_preempt_until does nothing before */
};

/* NULL outside the threads of a process. */
struct sys_process *sys_current(void);

struct rng *sys_thread_rng(void);

/* Blocks the current thread until sys_wake of `key`, or until the time. False: the time has come. */
bool sys_wait(const void *key, usec_t until);
void sys_sleep(usec_t usec);
void sys_wake(struct sys_process *process, const void *key, bool wakes_all);

/* ---- clocks.c ---- */

/* The simulated time at which this clock of the current host shows t. */
usec_t sys_time_of(clockid_t clock, const struct timespec *t);

/* ---- descriptors.c ---- */

struct sys_file;

/* A function may be NULL if the kind of file lacks it. */
struct sys_file_ops {
    uint32_t (*events)(const struct sys_file *f); /* those of epoll that it has now */
    ssize_t (*read)(struct sys_file *f, void *out, size_t cap);
    ssize_t (*write)(struct sys_file *f, const void *bytes, size_t n);
    void (*close)(struct sys_file *f, bool has_power);
};

struct sys_file {
    const struct sys_file_ops *ops;
    struct list watches; /* of epoll.c */
};

void sys_file_init(struct sys_file *f, const struct sys_file_ops *ops);

/* Gives the file the lowest free descriptor of the current process. */
int sys_file_add(struct sys_file *f);

/* NULL for a real descriptor. */
struct sys_file *sys_file_of(int fd);

void sys_files_close(struct sys_process *process, bool has_power);

/* ---- epoll.c ---- */

/* Wakes those who wait for the events that the file has now. */
void sys_file_changed(struct sys_file *f);
void sys_file_unwatch(struct sys_file *f);

/* ---- network.c ---- */

/* The host with this address, or SYS_HOST_MAX. */
unsigned sys_host_at(uint32_t address);

/* When a packet that leaves now arrives, with the queue of a narrow path. */
usec_t sys_path_arrival(unsigned from, unsigned to, size_t bytes, usec_t delay);

/* Decides whether a packet gets through now, apart from the rules for its protocol. */
bool sys_path_passes(unsigned from, unsigned to, size_t bytes, struct rng *rng);
