/* The descriptors of a process, and the calls that take any kind of them.
 * SPDX-License-Identifier: Apache-2.0 */
#include <fcntl.h>
#include <poll.h>
#include <stdarg.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/uio.h>

#include "sim/system/kernel.h"

#define FIRST_FD 16 /* lower ones are real, such as that of stderr */
#define FD_LIMIT (4u << 20)

void sys_file_init(struct sys_file *f, const struct sys_file_ops *ops)
{
    f->ops = ops;
    list_init(&f->watches);
}

int sys_file_add(struct sys_file *f)
{
    struct sys_process *p = sys_current();
    while (p->first_free < p->file_cap && p->file[p->first_free])
        p->first_free++;

    if (p->first_free == p->file_cap) {
        size_t cap = 2 * p->file_cap + 64;
        p->file = realloc(p->file, cap * sizeof *p->file);
        must(p->file != NULL);
        memset(p->file + p->file_cap, 0, (cap - p->file_cap) * sizeof *p->file);
        p->file_cap = cap;
    }
    p->file[p->first_free] = f;
    return FIRST_FD + (int)p->first_free;
}

struct sys_file *sys_file_of(int fd)
{
    const struct sys_process *p = sys_current();
    if (!p || fd < FIRST_FD || (size_t)(fd - FIRST_FD) >= p->file_cap)
        return NULL;
    return p->file[fd - FIRST_FD];
}

static void file_close(struct sys_process *p, size_t slot, bool has_power)
{
    struct sys_file *f = p->file[slot];
    p->file[slot] = NULL;
    p->first_free = usec_min(p->first_free, slot);
    sys_file_unwatch(f);
    f->ops->close(f, has_power);
}

void sys_files_close(struct sys_process *process, bool has_power)
{
    for (size_t slot = 0; slot < process->file_cap; slot++)
        if (process->file[slot])
            file_close(process, slot, has_power);
}

SYS_CALL int close(int fd)
{
    if (!sys_file_of(fd))
        return (int)syscall(SYS_close, fd);
    file_close(sys_current(), (size_t)(fd - FIRST_FD), /*has_power=*/true);
    return 0;
}

SYS_CALL ssize_t read(int fd, void *out, size_t cap)
{
    struct sys_file *f = sys_file_of(fd);
    return f ? sys_result(f->ops->read(f, out, cap)) : syscall(SYS_read, fd, out, cap);
}

SYS_CALL ssize_t write(int fd, const void *bytes, size_t n)
{
    struct sys_file *f = sys_file_of(fd);
    return f ? sys_result(f->ops->write(f, bytes, n)) : syscall(SYS_write, fd, bytes, n);
}

/* A short read is allowed, so the first part suffices. */
SYS_CALL ssize_t readv(int fd, const struct iovec *part, int count)
{
    (void)count;
    return read(fd, part[0].iov_base, part[0].iov_len);
}

SYS_CALL ssize_t writev(int fd, const struct iovec *part, int count)
{
    ssize_t total = 0;
    for (int i = 0; i < count; i++) {
        ssize_t n = write(fd, part[i].iov_base, part[i].iov_len);
        if (n < 0)
            return total > 0 ? total : n;
        total += n;
        if ((size_t)n < part[i].iov_len)
            break;
    }
    return total;
}

/* No simulated descriptor blocks. */
SYS_CALL int fcntl(int fd, int command, ...)
{
    va_list args;
    va_start(args, command);
    void *argument = va_arg(args, void *);
    va_end(args);

    if (!sys_file_of(fd))
        return (int)syscall(SYS_fcntl, fd, command, argument);
    return command == F_GETFL ? O_NONBLOCK : 0;
}

/* The product uses it to look at one socket, and to sleep. The C library declares that poll does not
 * read its items, so this function has that name only for the linker. */
int sys_poll(struct pollfd *item, nfds_t count, int timeout_ms) __asm__("poll");

SYS_CALL int sys_poll(struct pollfd *item, nfds_t count, int timeout_ms)
{
    if (count == 0) {
        sys_sleep((usec_t)timeout_ms * USEC_MSEC);
        return 0;
    }

    const struct sys_file *f = sys_file_of(item->fd);
    must(count == 1 && timeout_ms == 0 && f != NULL);
    item->revents = (short)((int)f->ops->events(f) & (item->events | POLLERR | POLLHUP));
    return item->revents != 0;
}

/* The limits of the real process must not change a run. */
SYS_CALL int getrlimit(__rlimit_resource_t resource, struct rlimit *out)
{
    if (!sys_current())
        return prlimit(0, resource, NULL, out);
    out->rlim_cur = out->rlim_max = resource == RLIMIT_NOFILE ? FD_LIMIT : RLIM_INFINITY;
    return 0;
}

/* ---- eventfd ---- */

struct counter {
    struct sys_file file;
    bool is_set;
};

static uint32_t counter_events(const struct sys_file *f)
{
    return container_of(f, struct counter, file)->is_set ? EPOLLIN : 0;
}

static ssize_t counter_write(struct sys_file *f, const void *bytes, size_t n)
{
    (void)bytes;
    container_of(f, struct counter, file)->is_set = true;
    sys_file_changed(f);
    return (ssize_t)n;
}

static void counter_close(struct sys_file *f, bool has_power)
{
    (void)has_power;
    free(container_of(f, struct counter, file));
}

SYS_CALL int eventfd(unsigned initial, int flags)
{
    static const struct sys_file_ops ops = {
        .events = counter_events, .write = counter_write, .close = counter_close};
    struct counter *c = sys_new(sizeof *c);
    (void)flags;
    sys_file_init(&c->file, &ops);
    c->is_set = initial > 0;
    return sys_file_add(&c->file);
}

/* libevent opens a pipe for signals, which no loop uses. */
SYS_CALL int pipe2(int out_fd[2], int flags)
{
    if (!sys_current())
        return (int)syscall(SYS_pipe2, out_fd, flags);
    out_fd[0] = eventfd(0, 0);
    out_fd[1] = eventfd(0, 0);
    return 0;
}

int sys_signal_fd(void)
{
    int fd = eventfd(0, 0);
    sys_current()->signals = sys_file_of(fd);
    return fd;
}

void sys_process_signal(struct sys_host *host)
{
    if (host->process && host->process->signals)
        (void)counter_write(host->process->signals, "", 0);
}
