"""Reads the log of a node.  SPDX-License-Identifier: Apache-2.0"""
import os
import time

from deadlines import DEADLINE
from waiting import CLUSTER_TIMEOUT, retry


def log_of(n):
    with open(os.path.join(n.dir, "log")) as f:
        return f.read()


def log_count(node, what):
    node.log.flush()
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
