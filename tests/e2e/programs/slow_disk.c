/* A disk that does not finish large tables while the file $SLOW_DISK exists (LD_PRELOAD).
 * SPDX-License-Identifier: Apache-2.0 */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static bool is_large_table(int fd)
{
    char link[64], path[4096] = "";
    struct stat s;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return fstat(fd, &s) == 0 && s.st_size > 1 << 20 && readlink(link, path, sizeof path - 1) > 0 &&
           strstr(path, ".ldb") != NULL;
}

int fdatasync(int fildes)
{
    const char *flag = getenv("SLOW_DISK");
    while (flag != NULL && access(flag, F_OK) == 0 && is_large_table(fildes))
        usleep(10000);
    return (int)syscall(SYS_fdatasync, fildes);
}
