/* A disk with delays (LD_PRELOAD). While the file $SICK_DISK exists, it names the operations and their
 * delay in milliseconds: "sync 1000", "read 50", or "all 1000000000" for a network volume that hangs.
 * SPDX-License-Identifier: Apache-2.0 */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>

#define STEP_MS 10

static long delay_ms(const char *operation)
{
    const char *path = getenv("SICK_DISK");
    FILE *f = path ? fopen(path, "re") : NULL;
    char line[32] = "";
    if (!f)
        return 0;
    char *number = fgets(line, sizeof line, f) ? strchr(line, ' ') : NULL;
    fclose(f);
    if (!number)
        return 0;
    *number++ = 0;
    return strcmp(line, "all") == 0 || strcmp(line, operation) == 0 ? strtol(number, NULL, 10) : 0;
}

static void *after_delay(const char *operation, const char *function)
{
    for (long waited = 0; waited < delay_ms(operation); waited += STEP_MS)
        usleep(STEP_MS * 1000);
    return dlsym(RTLD_NEXT, function);
}

#define DELAYED(operation, function) ((__typeof__(&(function)))after_delay(operation, #function))

int fdatasync(int fildes)
{
    return DELAYED("sync", fdatasync)(fildes);
}

int fsync(int fd)
{
    return DELAYED("sync", fsync)(fd);
}

ssize_t pread(int fd, void *buf, size_t nbytes, off_t offset)
{
    return DELAYED("read", pread)(fd, buf, nbytes, offset);
}

ssize_t pwritev(int fd, const struct iovec *iovec, int count, off_t offset)
{
    return DELAYED("write", pwritev)(fd, iovec, count, offset);
}

int statvfs(const char *restrict file, struct statvfs *restrict buf)
{
    return DELAYED("space", statvfs)(file, buf);
}
