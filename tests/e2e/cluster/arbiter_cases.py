"""Two servers and an arbiter.  SPDX-License-Identifier: Apache-2.0"""
import json
import socket

from api import socket_request, with_api
from case_runner import slow
from clients import PERSISTENT, assert_delivered, connected, offline_session, publish_acked, subscribed
from clusters import STORES, wait_replicated
from ctl import ctl, wait_for_status
from disks import HANGS, delay_disk, with_adjustable_disk
from ranges import led_ranges, node_id, socket_get
from waiting import assert_equal, retry, until


def cluster_with_arbiter(w, settings=""):
    prepared = []

    def prepare(n):
        n.api = with_api(n)
        with_adjustable_disk(n)
        prepared.append(n)
        if len(prepared) == 3:
            n.edit("clusterConfig : {", settings + "clusterConfig : { arbiter = true;")

    nodes = w.cluster(3, prepare=prepare)
    wait_replicated(nodes)
    for n in nodes:
        until(lambda: any(m.get("arbiter") for m in socket_get(n, "/cluster")["nodes"]))
    wait_until_only_led_by(*nodes[:2])
    return nodes


def wait_until_only_led_by(*nodes):
    retry(lambda: assert_equal({r["leader"] for r in led_ranges(nodes[0], *STORES)} - {node_id(n) for n in nodes}, set()))


def alarm_ids(w, n):
    return {a["id"] for a in json.loads(ctl(w, n, "--json", "status")[1])["alarms"]}


def test_nobody_waits_for_an_arbiter(w):
    """A SUBSCRIBE would wait for its lease, and a CONNECT for its registrar."""
    first, second, arbiter = cluster_with_arbiter(w)
    wait_for_status(w, first, "3 of 3 nodes are ready", r"\barbiter +0 +0/", "survives 1 node failure", "no alarms", code=0)
    assert socket_request(arbiter.dir, "/readyz") == (200, "ready\narbiter: this node takes no clients\n")
    with socket.socket() as s:
        assert s.connect_ex(("127.0.0.1", arbiter.port)) != 0

    delay_disk(arbiter, "all", HANGS)
    devices = [subscribed((first, second)[i % 2], "news", 1, "device%d" % i, **PERSISTENT) for i in range(12)]
    assert_delivered(connected(first), "news", *devices)
    delay_disk(arbiter, "all", 0)


@slow("takes about 40 s")
def test_slow_arbiter_raises_no_alarm_and_stands_in(w):
    first, second, arbiter = cluster_with_arbiter(w)
    offline_session(first.port, "archive", "up", 1)
    delay_disk(arbiter, "sync", 400)
    sent = []

    def send(n, count):
        publisher = connected(n)
        for _ in range(count):
            sent.append(str(len(sent)))
            publish_acked(publisher, "up", sent[-1])

    while socket_get(arbiter, "/status")["uptimeSeconds"] < 15:
        send(first, 20)
        assert_equal(alarm_ids(w, second), set())

    for lost, left in (first, second), (second, first):
        lost.kill()
        send(left, 3)
        wait_until_only_led_by(left)
        lost.start()
        wait_for_status(w, left, "3 of 3 nodes are ready", "no alarms", code=0)

    archive = connected(first, "archive", **PERSISTENT)
    assert_equal([archive.message()[1] for _ in sent], sent)


@slow("takes about 20 s")
def test_small_arbiter_drops_nothing_and_raises_an_alarm(w):
    first, second, _ = cluster_with_arbiter(w, 'queue_disk_max = "4MiB";')
    offline_session(first.port, "archive", "up", 1)
    payloads = ["%d %s" % (i, "x" * 100_000) for i in range(100)]
    publisher = connected(second)
    for payload in payloads[:70]:
        publish_acked(publisher, "up", payload)
    wait_for_status(w, second, r"the arbiter \S+ is too small to stand in for a server: the queues take")
    assert_equal(alarm_ids(w, second), {"arbiter_too_small"})
    assert "too small" in ctl(w, first, "may-stop")[1]

    first.kill()
    for payload in payloads[70:]:
        publish_acked(publisher, "up", payload)
    archive = connected(second, "archive", **PERSISTENT)
    retry(lambda: assert_equal(archive.message()[1], payloads[0]))
    assert {archive.message()[1] for _ in payloads[1:]} == set(payloads[1:])


@slow("waits until the arbiter is far behind")
def test_status_tells_when_the_arbiter_is_behind(w):
    first, _, arbiter = cluster_with_arbiter(w)
    offline_session(first.port, "archive", "up", 1)
    publisher = connected(first)
    delay_disk(arbiter, "sync", 9000)

    def is_told():
        for _ in range(2000):
            publish_acked(publisher, "up", "reading")
        return "arbiter_behind" in alarm_ids(w, first)

    until(is_told)
    wait_for_status(w, first, "survives no further node failure")
    delay_disk(arbiter, "sync", 0)
    wait_for_status(w, first, "no alarms", code=0)
