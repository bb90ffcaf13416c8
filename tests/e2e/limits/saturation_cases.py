"""Publishers that offer more than the stores finish.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import json
import re
import subprocess
import time

from api import socket_request, with_api
from balancers import STORE, balancer
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from clusters import disable_balancer, ready_cluster, split, wait_replicated
from ctl import checked_output, ctl, wait_for_status
from deadlines import DEADLINE
from disks import delay_disk, store_metric, with_adjustable_disk
from mqtt import PUBACK
from paths import BENCH
from queues import resume
from ranges import move_leaders, ranges_of, socket_get
from waiting import CLUSTER_TIMEOUT, assert_equal, retry


@contextlib.contextmanager
def flood(ports, publishers, size=16000):
    """Each message must arrive once, and nobody is refused or disconnected."""
    argv = "pairs --qos 1 --mqtt 5 --persistent --json --seconds 600 --drain %d --publishers %d --size %d" % (3 * DEADLINE, publishers, size)
    hosts = [x for port in ports for x in ("--host", "127.0.0.1:%d" % port)]
    with subprocess.Popen([BENCH, *argv.split(), *hosts], stdout=subprocess.PIPE, text=True) as bench:
        try:
            yield
            bench.terminate()
            result = json.loads(bench.communicate(timeout=4 * DEADLINE)[0])
        finally:
            bench.kill()
    assert result["ok"] and result["duplicate"] == result["refused"] == 0, result


def adjustable(n):
    with_adjustable_disk(n)
    n.api = with_api(n)


@slow("waits for the timeout of the stores")
def test_saturation_by_a_long_sync_creates_no_duplicate(w):
    """The leader answers after the time at which other nodes once sent their batch again."""
    nodes = w.cluster(3, prepare=adjustable)
    wait_replicated(nodes)
    subscribed(nodes[0], "t", 1, "absent", **PERSISTENT).disconnect(wait=True)
    publishers = [connected(n) for n in nodes]
    for p in publishers:
        assert p.publish("t", "first", 1) == 0
    for n in nodes:
        delay_disk(n, "sync", 7000)
    for i, p in enumerate(publishers):
        p.publish("t", str(i), 1, wait=False)
    time.sleep(6)
    for n in nodes:
        delay_disk(n, "sync", 0)
    assert [p.expect(PUBACK, CLUSTER_TIMEOUT).reason for p in publishers] == [0, 0, 0]
    assert publishers[0].publish("t", "last", 1) == 0
    c = resume(nodes[0], "absent")
    assert_equal(sorted(iter(lambda: c.message()[1], "last")), ["0", "1", "2"] + 3 * ["first"])


@slow("full load", "alone")
def test_saturation_is_reported_and_survives_housekeeping(w):
    nodes = ready_cluster(w, 3)
    n = nodes[0]
    wait_replicated(nodes)
    disable_balancer([x.api for x in nodes], STORE, "RangeLeaderBalancer")
    snapshots = [store_metric(x, "snapshots_received_total") for x in nodes]
    with flood([x.port for x in nodes], 90):
        wait_for_status(w, n, r"the cluster is saturated: the limit is .*; it slows the publisher \S*bench")
        top = socket_get(n, "/top")
        assert top["saturation"]["clients"] >= len(top["slowed"]) > 0, top
        assert "SLOWED PUBLISHER" in checked_output(ctl(w, n, "top"))
        for i in range(6):
            split(n.api, STORE, [b"default\0%c" % (31 + 37 * i)])
            move_leaders(nodes[i % 3], STORE)
    assert_equal([store_metric(x, "snapshots_received_total") for x in nodes], snapshots)
    retry(lambda: assert_equal(socket_get(n, "/top").get("saturation"), None))


@slow("full load", "alone")
def test_saturation_is_shared_between_tenants(w):
    """One tenant has ten times the connections of the other."""
    n = w.node(data=True, config="tenants : { small : { }; };\n")
    port = n.add_listener("tcp", 'tenant = "small";')
    with_api(n)
    n.start()

    def assert_even():
        rates = {row["tenantId"]: row["perSecond"] for row in socket_get(n, "/top")["listeners"]}
        assert 0.6 < rates["small"] / rates["default"] < 1.6, rates
    with flood([n.port], 240), flood([port], 24):
        wait_for_status(w, n, "saturated")
        retry(assert_even)
    assert re.search(r'^mqtt_saturated_wait_microseconds\S*"default"\S* [1-9]', socket_request(n.dir, "/metrics")[1], re.M)


@slow("full load, and then idle ranges", "alone")
def test_saturation_leaves_no_ranges_behind(w):
    nodes = ready_cluster(w, 4)
    n = nodes[0]
    wait_replicated(nodes)
    balancer(w, n, "rules", STORE, "RangeMergeBalancer", '{"idleSeconds": 2}')
    names = ["absent-%d" % i for i in range(20)]
    for name in names:
        subscribed(n, "t", 1, name, **PERSISTENT).disconnect(wait=True)
    assert connected(n).publish("t", "kept", 1) == 0
    with flood([x.port for x in nodes], 96, size=32):
        retry(lambda: assert_equal(len({r["leader"] for r in ranges_of(n, STORE)}) > 1, True), within=3 * CLUSTER_TIMEOUT)
    retry(lambda: assert_equal(len(ranges_of(n, STORE)), 1), within=4 * CLUSTER_TIMEOUT)
    assert {resume(n, name).message() for name in names} == {("t", "kept")}
