"""Time, memory and disk space for the recovery of a queue of MB megabytes.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import json
import os
import re
import shutil
import statistics
import subprocess
import threading
import time
from pathlib import Path

from api import api_get
from clusters import assert_all_ready, live_voters, ready_cluster, wait_replicated
from ctl import checked_output, ctl, ctl_path
from deadlines import DEADLINE
from paths import BENCH
from queues import drain_noise, queue_noise
from ranges import node_id
from waiting import retry

ONLY_WHEN_NAMED = True  # make bench-recovery, make bench-scrub
MB = 1e6
DISK_SLACK_MB = 100  # spare files of the Raft log, and the newest rows
SPACE_SECONDS_MAX = 300
LAG_MAX = 100  # entries; under load, a healthy follower is behind too


def disk_mb(nodes):
    """du fails if a file disappears meanwhile, but still prints the sums."""
    out = subprocess.run(["du", "-sB1", *(n.dir + "/data" for n in nodes)], capture_output=True, check=False).stdout
    return max(int(line.split()[0]) for line in out.splitlines()) / MB


def peak_rss_mb(n):
    return int(re.search(r"VmHWM:\s*(\d+)", Path("/proc/%d/status" % n.process.pid).read_text())[1]) * 1024 / MB


@contextlib.contextmanager
def measured(nodes, step):
    """Prints the time of a step, and the highest peaks among the nodes."""
    disk, ended, began = [disk_mb(nodes)], threading.Event(), time.monotonic()

    def sample():
        while not ended.wait(0.25):
            disk.append(disk_mb(nodes))
    for n in nodes:
        Path("/proc/%d/clear_refs" % n.process.pid).write_text("5")  # resets VmHWM
    threading.Thread(target=sample, daemon=True).start()
    try:
        yield
    finally:
        ended.set()
    left = disk_mb(nodes)
    print("  %-16s %7.1f s, peak RSS %4.0f MB, peak disk %5.0f MB, disk afterwards %5.0f MB"
          % (step, time.monotonic() - began, max(map(peak_rss_mb, nodes)), max(*disk, left), left))


@contextlib.contextmanager
def under_load(w, nodes, step, scenario="failover"):
    """Measures a step while other clients exchange 2 MB/s at QoS 1. They must lose nothing."""
    hosts = [x for n in nodes[:2] for x in ("--host", "127.0.0.1:%d" % n.port)]
    load = w.spawn(BENCH, scenario, *"--json --quiet --qos 1 --mqtt 5 --publishers 20 --rate 500 --size 4000 --seconds 86400".split(),
                   "--drain", "60", "--prefix", step.split()[0], *hosts)
    time.sleep(2)  # of load
    with measured(nodes, step):
        yield
    load.terminate()
    out = load.communicate(timeout=DEADLINE)[0]
    result = json.loads(out[out.index("{"):])
    print("  %16s other clients: p99 %.0f ms, %d refused" % ("", result["p99_ms"], result["refused"]))
    assert result["lost"] == 0, result


def replace_last_node(w, nodes):
    """As in "A node is lost for good" of docs/OPERATE.md."""
    lost = node_id(nodes[-1])
    nodes[-1].kill()
    shutil.rmtree(nodes[-1].dir + "/data")
    new = node_id(nodes[-1].start())
    retry(lambda: checked_output(ctl(w, nodes[0], "--yes", "cluster", "forget", lost)))

    def assert_caught_up():
        assert all(new in voters for voters in live_voters(nodes[0]))
        assert_all_ready([n.api for n in nodes])
        for n in nodes:
            ranges = api_get(n.api, "/status")["ranges"]
            assert ranges["catchingUp"] == 0 and ranges["lagMax"] < LAG_MAX, ranges
    retry(assert_caught_up)


def test_recovery_speed(w):
    nodes, path = ready_cluster(w, 3), w.directory() + "/backup"
    wait_replicated(nodes)
    empty = disk_mb(nodes) + DISK_SLACK_MB
    with measured(nodes, "fill"):
        count = queue_noise(nodes[0], "long", int(os.environ.get("MB") or 500))
    with under_load(w, nodes, "replace a node"):
        replace_last_node(w, nodes)
    with under_load(w, nodes, "backup"):
        checked_output(ctl(w, nodes[0], "backup", path))
    with under_load(w, nodes, "restore", "pairs"):  # clean sessions, because a restore replaces the others
        checked_output(ctl(w, nodes[0], "--yes", "restore", path))
    with under_load(w, nodes, "drain"):
        drain_noise(nodes[-1], "long", count)
    print("  all %d messages have arrived unchanged; the backup has %.0f MB" % (count, os.path.getsize(path) / MB))
    with measured(nodes, "free the space"):
        end = time.monotonic() + SPACE_SECONDS_MAX
        while disk_mb(nodes) > empty and time.monotonic() < end:
            time.sleep(0.5)
    assert time.monotonic() < end, "the space has not come back:\n" + subprocess.check_output(
        ["du", "-m", *(n.dir + "/data" for n in nodes)], text=True)


def p99_ms(nodes):
    hosts = [x for n in nodes for x in ("--host", "127.0.0.1:%d" % n.port)]
    out = subprocess.check_output([BENCH, *"failover --json --quiet --qos 1 --mqtt 5 --publishers 20 --rate 500 --size 4000 --seconds 10".split(), *hosts], text=True)
    return json.loads(out[out.index("{"):])["p99_ms"]


def test_scrub_speed(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    queue_noise(nodes[0], "long", int(os.environ.get("MB") or 5000))
    calm = [p99_ms(nodes) for _ in range(8)][2:]  # LevelDB is still busy at first
    began, scrub, during = time.monotonic(), w.spawn(ctl_path(w), "-H", "unix:%s/api.sock" % nodes[0].dir, "store", "scrub"), []
    while scrub.poll() is None:
        during.append(p99_ms(nodes))
    print("  the scrub of three nodes took %.0f s\n%s" % (time.monotonic() - began, scrub.communicate()[0]))
    calm += [p99_ms(nodes) for _ in range(6)]
    for name, samples in ("without", calm), ("with", during):
        print("  p99 of 10 s %s a scrub: median %.2f ms, from %.2f to %.2f" % (name, statistics.median(samples), min(samples), max(samples)))
    print("  ratio %.2f" % (statistics.median(during) / statistics.median(calm)))
    assert scrub.returncode == 0
