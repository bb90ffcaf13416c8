/* Counts and delays the syncs of a process (LD_PRELOAD).
 * SPDX-License-Identifier: Apache-2.0
 *
 * The file $COUNTED_DISK has two numbers of 8 bytes, which all processes share: the microseconds that each sync
 * takes longer, and the syncs so far. */
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static struct disk {
    _Atomic uint64_t delay_usec, sync_count;
} * disk;

static int (*real_fdatasync)(int), (*real_fsync)(int);

__attribute__((constructor)) static void disk_open(void)
{
    const char *path = getenv("COUNTED_DISK");
    int fd = path != NULL ? open(path, O_RDWR) : -1;
    disk = mmap(NULL, sizeof *disk, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (disk == MAP_FAILED)
        abort();
    close(fd);

    *(void **)&real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    *(void **)&real_fsync = dlsym(RTLD_NEXT, "fsync");
}

static void count_and_wait(void)
{
    disk->sync_count++;
    if (disk->delay_usec > 0)
        usleep((useconds_t)disk->delay_usec);
}

int fdatasync(int fildes)
{
    count_and_wait();
    return real_fdatasync(fildes);
}

int fsync(int fd)
{
    count_and_wait();
    return real_fsync(fd);
}
