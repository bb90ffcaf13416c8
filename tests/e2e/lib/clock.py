"""Nodes whose clocks are wrong.  SPDX-License-Identifier: Apache-2.0

Each node has its own clock, which a case can set while the node runs."""
import os

from programs import program


def clock_set(node, seconds, clock="clock"):
    """Sets how many seconds the wall clock of the node is ahead. Writes in place, because the node has mapped the
    file."""
    with open(os.path.join(node.dir, clock), "r+b") as f:
        f.write(b"%-24d" % seconds)


def with_clock(seconds):
    """For World.cluster(prepare=...): the number of seconds that the clock of each node is ahead."""
    left = list(seconds)

    def prepare(node):
        clock, boot = node.file("clock", " " * 24), node.file("boot", "%-24d" % 0)
        node.wrapper = ["env", "LD_PRELOAD=" + program("wall_clock.so"), "WALL_CLOCK=" + clock, "BOOT_CLOCK=" + boot]
        clock_set(node, left.pop(0))
    return prepare
