/* The disk of a host, whose syncs take time. support/faulty_disk.c has its content.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The engine reaches it through engine_fs_posix, which the linker redirects. The small files of the
 * cluster and of the configuration go through open. */
#include <fcntl.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include "sim/system/kernel.h"
#include "support/faulty_disk.h"

#define FREE_BYTES ((int64_t)100 << 30)

static struct engine_fs content_of(const struct sys_host *host)
{
    return engine_fs_mem_fs(host->disk);
}

static struct engine_fs content(void)
{
    return content_of(sys_current()->host);
}

static void await_disk(void)
{
    const struct sys_host *host = sys_current()->host;
    usec_t usual = rng_between(sys_thread_rng(), sys_conf.sync_usec / 4, sys_conf.sync_usec);
    sys_sleep(usual + host->disk_extra_usec);
    while (host->disk_hangs_until > sys_now())
        sys_sleep(host->disk_hangs_until - sys_now());
}

static int slow_fdatasync(struct engine_file *f)
{
    await_disk();
    return content().ops->fdatasync(f);
}

static int slow_dirsync(void *fs, const char *path)
{
    await_disk();
    return content().ops->dirsync(fs, path);
}

static int64_t free_space(void *fs, const char *path)
{
    (void)fs, (void)path;
    return FREE_BYTES;
}

struct engine_fs __wrap_engine_fs_posix(void)
{
    static struct engine_fs_ops ops;
    ops = *content().ops;
    ops.fdatasync = slow_fdatasync;
    ops.dirsync = slow_dirsync;
    ops.space = free_space;
    return (struct engine_fs){&ops, content().arg};
}

void sys_disk_put(struct sys_host *host, const char *dir, const char *name, struct str bytes)
{
    must(engine_fs_replace(content_of(host), dir, name, bytes) == 0);
}

/* ---- files with a descriptor ---- */

struct open_file {
    struct sys_file file;
    struct engine_fs fs;
    struct engine_file *content; /* NULL: a directory */
    uint64_t offset;
};

static ssize_t file_read(struct sys_file *file, void *out, size_t cap)
{
    struct open_file *f = container_of(file, struct open_file, file);
    int64_t n = f->fs.ops->pread(f->content, out, cap, f->offset);
    f->offset += n > 0 ? (uint64_t)n : 0;
    return n;
}

static ssize_t file_write(struct sys_file *file, const void *bytes, size_t n)
{
    struct open_file *f = container_of(file, struct open_file, file);
    struct iovec part = {(void *)bytes, n};
    int r = f->fs.ops->pwritev(f->content, &part, 1, f->offset);
    f->offset += n;
    return r < 0 ? r : (ssize_t)n;
}

static void file_close(struct sys_file *file, bool has_power)
{
    struct open_file *f = container_of(file, struct open_file, file);
    (void)has_power;
    if (f->content)
        f->fs.ops->close(f->content);
    free(f);
}

static int file_open(const char *path, int flags)
{
    static const struct sys_file_ops ops = {
        .read = file_read, .write = file_write, .close = file_close};
    struct engine_fs fs = content();
    struct engine_file *opened = NULL;
    enum engine_fs_open how = flags & O_TRUNC   ? ENGINE_FS_TRUNCATE
                              : flags & O_CREAT ? ENGINE_FS_WRITE
                                                : ENGINE_FS_READ;
    int r = flags & O_DIRECTORY ? 0 : fs.ops->open(fs.arg, path, how, &opened);
    if (r < 0)
        return r;

    struct open_file *f = sys_new(sizeof *f);
    sys_file_init(&f->file, &ops);
    f->fs = fs;
    f->content = opened;
    return sys_file_add(&f->file);
}

SYS_CALL int open(const char *path, int flags, ...)
{
    va_list args;
    va_start(args, flags);
    unsigned mode = flags & O_CREAT ? va_arg(args, unsigned) : 0;
    va_end(args);

    if (!sys_current())
        return (int)syscall(SYS_openat, AT_FDCWD, path, flags, mode);
    return (int)sys_result(file_open(path, flags));
}

SYS_CALL int fsync(int fd)
{
    const struct open_file *f = container_of(sys_file_of(fd), struct open_file, file);
    return (int)sys_result(f->content ? slow_fdatasync(f->content) : slow_dirsync(f->fs.arg, "/"));
}

SYS_CALL int rename(const char *from, const char *to)
{
    must(sys_current() != NULL);
    return (int)sys_result(content().ops->rename(content().arg, from, to));
}

/* ---- calls with a path, which the linker redirects for the product only ---- */

int __wrap_access(const char *path, int mode)
{
    struct engine_fs fs = content();
    struct engine_file *opened = NULL;
    (void)mode;
    int r = fs.ops->open(fs.arg, path, ENGINE_FS_READ, &opened);
    if (r == 0)
        fs.ops->close(opened);
    return (int)sys_result(r);
}

int __wrap_unlink(const char *path)
{
    return (int)sys_result(content().ops->unlink(content().arg, path));
}

/* A host has one such file at a time. */
int __wrap_mkostemp(char *path, int flags)
{
    if (sys_current()->host->temporary_bytes_max == 1)
        return (int)sys_result(-ENOSPC);
    return (int)sys_result(file_open(path, flags | O_CREAT | O_TRUNC));
}

ssize_t __wrap_pread(int fd, void *out, size_t cap, off_t offset)
{
    if (!sys_current())
        return syscall(SYS_pread64, fd, out, cap, offset);

    container_of(sys_file_of(fd), struct open_file, file)->offset = (uint64_t)offset;
    return sys_result(file_read(sys_file_of(fd), out, cap));
}

ssize_t __wrap_pwrite(int fd, const void *bytes, size_t n, off_t offset)
{
    uint32_t max = sys_current()->host->temporary_bytes_max;
    if (max != 0 && (size_t)offset + n > max)
        return sys_result(-ENOSPC);

    container_of(sys_file_of(fd), struct open_file, file)->offset = (uint64_t)offset;
    return sys_result(file_write(sys_file_of(fd), bytes, n));
}

int __wrap_statvfs(const char *path, struct statvfs *out)
{
    (void)path;
    *out = (struct statvfs){.f_frsize = 1, .f_blocks = FREE_BYTES, .f_bavail = FREE_BYTES};
    return 0;
}

/* A host has one process at a time. */
int __wrap_flock(int fd, int operation)
{
    (void)fd, (void)operation;
    return 0;
}

/* The product looks at /proc, at mounts and at modes in these ways, and does without them. */
int __wrap_stat(const char *path, struct stat *out)
{
    (void)path, (void)out;
    return (int)sys_result(-ENOENT);
}

FILE *__wrap_fopen(const char *path, const char *mode)
{
    (void)path, (void)mode;
    errno = ENOENT;
    return NULL;
}

FILE *__wrap_setmntent(const char *path, const char *mode)
{
    return __wrap_fopen(path, mode);
}
