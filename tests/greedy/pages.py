"""Keeps free memory of a virtual machine at hand.  SPDX-License-Identifier: Apache-2.0

Some hypervisors take back each free block of 2 MiB. The next use of such a page costs up to fifteen times as much as
otherwise, and the guest counts that as processor time of the thread: one copy of 8 MiB then takes 60 ms instead of 4."""
import mmap

RESERVE_BYTES = 5 << 30  # three nodes, their data, the load, and the buffers of thousands of sockets
STRIDE_BYTES = 256 << 10
MADV_POPULATE_WRITE = 23


def available_bytes() -> int:
    with open("/proc/meminfo") as lines:
        return next(int(line.split()[1]) << 10 for line in lines if line.startswith("MemAvailable:"))


def reserve_pages() -> mmap.mmap:
    """Uses much memory once, and frees all of it but a page in each stride. So no block is wholly free, and the kernel
    hands out the rest of these blocks first. That lasts until the result is closed, or the kernel compacts its memory."""
    size = min(RESERVE_BYTES, available_bytes() // 2) // STRIDE_BYTES * STRIDE_BYTES
    area = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE)
    area.madvise(mmap.MADV_NOHUGEPAGE)
    try:
        area.madvise(MADV_POPULATE_WRITE)
    except OSError:  # before Linux 5.14
        for at in range(0, size, mmap.PAGESIZE):
            area[at] = 1

    for at in range(0, size, STRIDE_BYTES):
        area.madvise(mmap.MADV_DONTNEED, at + mmap.PAGESIZE, STRIDE_BYTES - mmap.PAGESIZE)
    return area
