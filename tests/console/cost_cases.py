"""The processor time that an open console costs the nodes.  SPDX-License-Identifier: Apache-2.0"""
import glob
import time

from case_runner import has_speed_target
from timing import report_speed

ONLY_WHEN_NAMED = True  # make bench-targets
MEASURED = 15  # s


def cpu_seconds(w):
    """Seconds of processor time of each node until now."""
    seconds = []
    for i in range(1, w.cluster.count + 1):
        with open("%s/n%d/pid" % (w.cluster.dir, i)) as f:
            threads = glob.glob("/proc/%s/task/*/schedstat" % f.read().strip())
        seconds.append(sum(int(open(t).read().split()[0]) for t in threads) / 1e9)
    return seconds


def cpu_share(w):
    """The share of a core for each node."""
    before, began = cpu_seconds(w), time.monotonic()
    time.sleep(MEASURED)
    took = time.monotonic() - began
    return [(b - a) / took for a, b in zip(before, cpu_seconds(w))]


def cost(w, route):
    """The largest share of a core that this page adds to a node."""
    w.driver.get("about:blank")
    without = cpu_share(w)
    w.driver.get(w.url() + route)
    w.wait("main td")
    time.sleep(3)  # the first answer has the history of an hour
    more = [b - a for a, b in zip(without, cpu_share(w))]
    return max(more)


@has_speed_target
def test_open_page_uses_little_cpu(w):
    w.sign_in()
    for route in ("#/overview", "#/cluster"):
        report_speed("processor time for each second of " + route, cost(w, route), 0.005)
