"""Small, slow and damaged disks, and queues that fill them.  SPDX-License-Identifier: Apache-2.0"""
import pathlib
import random
import shutil
import subprocess

from api import socket_request, with_api
from clients import PERSISTENT, connected, subscribed
from clusters import wait_replicated
from deadlines import DEADLINE
from mqtt import PUBACK
from programs import program
from queues import resume

MIB = 1 << 20
HANGS = 10 ** 9  # milliseconds
MESSAGES_PER_MIB = 16
NOISE = random.Random(1).randbytes(MIB).hex()


def data_path(n):
    return pathlib.Path(n.dir, "data")


def small_disk(w, mib, path=None):
    path = path or w.directory()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=%dm" % mib, "none", path], capture_output=True, check=False).returncode:
        raise w.skip("may not mount")
    w.exits.callback(subprocess.run, ["umount", "--lazy", path], check=True)
    return path


def mount_disk(w, n, mib):
    """Gives a node that has not started a file system of its own."""
    data_path(n).mkdir()
    small_disk(w, mib, data_path(n))


def free_mib(n):
    return shutil.disk_usage(data_path(n)).free // MIB


def leave_free(n, mib):
    """Another file takes the rest of the disk; returns its path."""
    other = data_path(n) / "other"
    subprocess.run(["fallocate", "-l", "%dM" % (free_mib(n) - mib), other], check=True)
    return other


def stall_switch(n):
    """From its next start on, the node cannot finish large tables while the returned file exists."""
    switch = pathlib.Path(n.dir, "stalled")
    n.wrapper = ["env", "LD_PRELOAD=" + program("slow_disk.so"), "SLOW_DISK=%s" % switch]
    return switch


def with_adjustable_disk(n):
    """From its next start on, delay_disk works for this node."""
    n.wrapper = ["env", "LD_PRELOAD=" + program("sick_disk.so"), "SICK_DISK=%s/disk" % n.dir]


def cluster_with_disks(w, count=3):
    def prepare(n):
        n.api = with_api(n)
        with_adjustable_disk(n)
    nodes = w.cluster(count, prepare=prepare)
    wait_replicated(nodes)
    return nodes


def delay_disk(n, operation, ms):
    """operation: sync, read or all."""
    pathlib.Path(n.dir, "disk").write_text("%s %d" % (operation, ms))


def flip_bit_of(n, text, files="state/inbox.store/*.ldb"):
    """Damages the oldest file that has this text, and returns its name."""
    for path in sorted(data_path(n).glob(files)):
        at = path.read_bytes().find(text.encode())
        if at >= 0:
            with open(path, "r+b") as f:
                f.seek(at)
                f.write(bytes([ord(text[0]) ^ 1]))
            return path.name
    raise AssertionError("no file has the text")


def store_metric(n, name):
    lines = socket_request(n.dir, "/metrics")[1].splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith("bilrost_store_%s " % name))


class LongQueue:
    """An absent client, and the numbers of the messages that were acknowledged for it."""

    def __init__(self, n, name):
        self.name, self.sent, self.acked = name, 0, []
        subscribed(n, name, 1, name, **PERSISTENT).disconnect()

    @staticmethod
    def body(number):
        at = number * 1009 % MIB
        return "%08d" % number + NOISE[at:at + MIB // MESSAGES_PER_MIB]

    def fill(self, n, mib):
        """Ends after a refusal; returns the reason codes of the refused messages."""
        p, refusals = connected(n), set()
        for _ in range(mib):
            numbers = range(self.sent, self.sent + MESSAGES_PER_MIB)
            self.sent = numbers.stop
            for number in numbers:
                p.publish(self.name, self.body(number), 1, wait=False)
            reasons = [p.expect(PUBACK, 3 * DEADLINE).reason for _ in numbers]
            self.acked += [number for number, reason in zip(numbers, reasons) if reason == 0]
            refusals = set(reasons) - {0}
            if refusals:
                break
        p.disconnect()
        return refusals

    def read_all(self, n):
        c = resume(n, self.name)
        for number in self.acked:
            body = c.message(3 * DEADLINE)[1]
            assert body == self.body(number), (number, body[:8])
        self.acked = []
        c.disconnect()
