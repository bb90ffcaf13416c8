"""Reads the log of a node.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import glob
import os
import time

from deadlines import DEADLINE
from waiting import CLUSTER_TIMEOUT, retry


def thread_states(pid, name):
    for task in glob.glob("/proc/%d/task/*/stat" % pid):
        with contextlib.suppress(OSError), open(task) as f:
            own, _, rest = f.read().partition("(")[2].rpartition(") ")
            if own == name:
                yield rest[0]


def wait_written(n):
    """A thread writes the log. When it sleeps, the file has all that the node has logged so far."""
    process, end = getattr(n, "process", None), time.monotonic() + 1
    while process and set(thread_states(process.pid, "log")) & set("RD") and time.monotonic() < end:
        time.sleep(0.001)


def log_of(n):
    wait_written(n)
    with open(os.path.join(n.dir, "log")) as f:
        return f.read()


def log_count(node, what):
    wait_written(node)
    with open(node.log.name) as f:
        return f.read().count(what)


def wait_logged(node, text, within=DEADLINE):
    end = time.monotonic() + within
    while text not in log_of(node):
        assert time.monotonic() < end, "no %r in the log of %d:\n%s" % (text, node.port, log_of(node)[-2000:])
        time.sleep(0.02)


def wait_for_log(n, what):
    """Waits until the log of this node has a line with all of these words."""
    def attempt():
        with open(os.path.join(n.dir, "log")) as f:
            lines = f.readlines()
        found = [line for line in lines if all(x in line for x in what)]
        if not found:
            time.sleep(0.05)
        assert found, (what, "".join(x for x in lines if "_ERROR" not in x)[-4000:])
        return found
    return retry(attempt, 2 * CLUSTER_TIMEOUT)
