"""Stores split by themselves, and work with hundreds of ranges.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import pathlib
import subprocess

from api import api_get, api_node
from case_runner import slow
from clients import PERSISTENT, connected, publish_acked, subscribed
from clusters import split
from ctl import checked_output, ctl
from deadlines import DEADLINE
from load import lossless_load
from paths import BENCH
from queues import resume
from releases import THIRD, ctl_of, old_cluster, release, upgrade_stopped, wait_switched
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, retry, until

SLOW = slow("full load, and hundreds of ranges", "alone")


def range_count(port, store="inbox.store"):
    return len(api_get(port, "/store/ranges", store_name=store))


def run_load(nodes):
    """Twenty seconds of full load, in which no message may be lost."""
    hosts = [x for n in nodes for x in ("--host", "127.0.0.1:%d" % n.port)]
    done = subprocess.run([BENCH, "pairs", "--qos", "1", "--persistent", "--publishers", "96", "--seconds", "20", "--json", *hosts],
                          capture_output=True, text=True, timeout=4 * DEADLINE, check=False)
    assert done.returncode == 0 and json.loads(done.stdout)["ok"], (done.stdout, done.stderr)


def upgrade(w, nodes, ports):
    upgrade_stopped(w, nodes)
    wait_switched(nodes, ports)


def test_sharding_begins_after_an_upgrade(w):
    nodes, ports = old_cluster(w, commit=THIRD)
    upgrade(w, nodes, ports)
    with lossless_load(nodes):
        run_load(nodes)
    assert range_count(ports[0]) > 1


def test_sharding_respects_the_rules_of_an_operator(w):
    nodes, ports = old_cluster(w, commit=THIRD)
    checked_output(ctl_of(release(THIRD), nodes[0], "balancer", "rules", "inbox.store", "RangeSplitBalancer",
                          '{"maxBytesPerRange": 10000000000}'))
    for n in nodes:  # the answer comes before the rule is on a disk
        until(lambda: b"10000000000" in pathlib.Path(n.dir, "data/cluster/shared.rows").read_bytes())
    upgrade(w, nodes, ports)
    run_load(nodes)
    assert range_count(ports[0]) == 1


def test_sharding_into_500_ranges_is_saved_and_restored(w):
    """One tenant has 256 ranges of sessions. The backup is restored into these ranges, and into a single one."""
    n, port = api_node(w, data=True)
    names, topics, body = ["device-%d" % i for i in range(300)], ["r/%03d" % i for i in range(244)], "x" * 20000
    for name in names:
        subscribed(n, "all", 1, name, **PERSISTENT).disconnect(wait=True)
    p = connected(n)
    for t in topics:
        assert p.publish(t, t, 1, retain=True) in (0, 0x10)
    publish_acked(p, "all", body)
    split(port, "inbox.store", [b"default\0" + bytes([b]) for b in range(1, 256)])
    split(port, "retain.store", [b"default\0" + t.encode() for t in topics[1:]])
    assert range_count(port) + range_count(port, "retain.store") == 500
    retry(lambda: publish_acked(p, "all", "later"), within=RECOVERY_TIMEOUT)
    path = os.path.join(n.dir, "backup")
    checked_output(ctl(w, n, "backup", path))
    for target in (n, api_node(w, data=True)[0]):
        checked_output(ctl(w, target, "--yes", "restore", path))
        for name in names:
            c = resume(target, name)
            assert [c.message(CLUSTER_TIMEOUT)[1] for _ in range(2)] == [body, "later"], name
            c.drop()
        s = subscribed(target, "r/#", 1)
        assert [s.message(CLUSTER_TIMEOUT) for _ in topics] == [(t, t) for t in topics]
