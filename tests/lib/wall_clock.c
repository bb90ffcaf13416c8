/* Wrong clocks for one process (LD_PRELOAD).  SPDX-License-Identifier: Apache-2.0
 *
 * $WALL_CLOCK names a file with the seconds that the wall clock is ahead, such as 7200 or -3.005
 * (for -3 s and 5 ms). $BOOT_CLOCK is the same for the time since boot, which may only grow: a host
 * that sleeps has such jumps. The files are mapped, so writing to them sets the clocks of the
 * running process. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const char *wall_offset = "0", *boot_offset = "0";

/* The live content of the file, or "0" if it cannot be mapped. */
static const char *map_file(const char *path)
{
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *p = fd >= 0 ? mmap(NULL, 24, PROT_READ, MAP_SHARED, fd, 0) : MAP_FAILED;
    if (fd >= 0)
        close(fd);
    return p != MAP_FAILED ? p : "0";
}

__attribute__((constructor)) static void map_offset_files(void)
{
    wall_offset = map_file(getenv("WALL_CLOCK"));
    boot_offset = map_file(getenv("BOOT_CLOCK"));
}

int clock_gettime(clockid_t id, struct timespec *t)
{
    int r = (int)syscall(SYS_clock_gettime, id, t);
    if (r == 0 && (id == CLOCK_REALTIME || id == CLOCK_BOOTTIME)) {
        char *end;
        t->tv_sec += strtoll(id == CLOCK_REALTIME ? wall_offset : boot_offset, &end, 10);
        t->tv_nsec += *end == '.' ? atol(end + 1) % 1000 * 1000000 : 0;
        t->tv_sec += t->tv_nsec / 1000000000;
        t->tv_nsec %= 1000000000;
    }
    return r;
}
