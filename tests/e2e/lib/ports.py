"""Ports for the nodes of a test.  SPDX-License-Identifier: Apache-2.0"""
import collections
import functools
import random
import socket

# Below the ports for outgoing connections, which could occupy a port before its node listens, and below those of
# scripts/virtualcluster.
RANGE = range(10000, 20000)
BLOCK = 250
HELD = []  # sockets whose names reserve the blocks of this process


def is_free(port):
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, kind) as s:
            try:
                s.bind(("127.0.0.1", port))
            except OSError:
                return False
    return True


def take_block():
    """A block of ports that no other test process on this machine uses."""
    starts = list(RANGE[::BLOCK])
    random.shuffle(starts)
    for start in starts:
        s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            s.bind("\0bilrost-test-ports-%d" % start)  # the kernel frees the name when the process ends
            HELD.append(s)
            return range(start, start + BLOCK)
        except OSError:
            s.close()
    raise RuntimeError("other tests have every port")


@functools.cache
def cluster_base():
    """PORT_BASE for each scripts/virtualcluster of this process, which searches for free ports from there on."""
    return take_block().start


def ports():
    """Returns ports in turn. Some are not used immediately, so the same one is returned as late as possible."""
    mine, latest = [], collections.deque(maxlen=BLOCK // 4)  # the node that got the latest ones may not listen yet
    while True:
        free = 0
        for port in mine:
            if port not in latest and is_free(port):
                free += 1
                latest.append(port)
                yield port
        if free <= len(mine) // 2:
            mine += take_block()


TURN = ports()


def free_port():
    """A port of 127.0.0.1 that is free for TCP and UDP."""
    return next(TURN)
