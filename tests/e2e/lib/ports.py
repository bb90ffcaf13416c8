"""Ports for the nodes of a test.  SPDX-License-Identifier: Apache-2.0"""
import collections
import functools
import random
import socket
import time

from deadlines import DEADLINE

# Below the ports for outgoing connections, which could occupy a port before its node listens, and below those of
# scripts/virtualcluster.
RANGE = range(10000, 20000)
BLOCK = 250
HELD = []  # sockets whose names reserve the blocks of this process
OPENING = {}  # by port: the process of a node that has started, and has not accepted a client there yet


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


def open_connection(port, host="127.0.0.1"):
    """Connects. Only the first client of a node that starts waits for the port to open."""
    end = time.monotonic() + DEADLINE
    process = OPENING.get(port)
    while True:
        try:
            connection = socket.create_connection((host, port), timeout=DEADLINE)
            OPENING.pop(port, None)
            return connection
        except ConnectionRefusedError:
            if process is None or process.poll() is not None or time.monotonic() > end:
                raise
            time.sleep(0.02)


def refuses_connections(port):
    try:
        socket.create_connection(("127.0.0.1", port), timeout=DEADLINE).close()
        return False
    except (ConnectionRefusedError, ConnectionResetError):
        return True
