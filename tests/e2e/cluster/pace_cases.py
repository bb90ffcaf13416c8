"""A node sends its clients away as fast as the other nodes take them.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import json
import select
import socket
import subprocess
import sys
import threading
import time

from api import ADMIN, api_request, with_api
from case_runner import slow
from clients import connected
from clusters import wait_ready, wait_three_voters
from connectors import command
from deadlines import scaled
from logs import wait_logged
from mqtt import Client, Closed
from paths import TOP
from waiting import CLUSTER_TIMEOUT

SLOW = slow("waits for a paced drain")
COUNT = 400  # two seconds at the first rate


def cluster_with_clients(w, first="", second="mqttServiceConfig : { server : { maxConnPerSec = 1; }; };\n"):
    settings = [first, second, ""]

    def prepare(n):
        n.api = with_api(n)
        n.edit("apiServerConfig", settings.pop(0) + "apiServerConfig")

    nodes = w.cluster(3, prepare=prepare)
    wait_ready(nodes)
    wait_three_voters(nodes)
    return nodes, [connected(nodes[0], "c%d" % i) for i in range(COUNT)]


def congest(n):
    return [socket.create_connection(("127.0.0.1", n.port)) for _ in range(int(scaled(120)))]


def remaining(clients):
    poller = select.poll()
    for c in clients:
        poller.register(c.s, select.POLLIN)
    gone = {fd for fd, _ in poller.poll(0)}
    return [c for c in clients if c.s.fileno() not in gone]


def assert_waits_for_congested_node(clients):
    """The rate falls to 20 per second. At a fixed rate, all clients would be gone."""
    end = time.monotonic() + CLUSTER_TIMEOUT
    while len(remaining(clients)) == len(clients):
        assert time.monotonic() < end
        time.sleep(0.02)
    time.sleep(3)
    assert len(remaining(clients)) > len(clients) / 4, len(remaining(clients))


@SLOW
def test_stop_waits_for_a_congested_node_and_serves_meanwhile(w):
    nodes, clients = cluster_with_clients(w)
    waiting = congest(nodes[1])
    nodes[0].process.terminate()
    assert_waits_for_congested_node(clients)

    youngest = remaining(clients)[-1]
    assert youngest.publish("still/served", "x", 1, retain=True) in (0, 0x10)
    assert nodes[0].process.wait(CLUSTER_TIMEOUT) == 0 and not remaining(clients) and waiting


@SLOW
def test_drain_and_rebalance_have_the_pace_of_a_stop(w):
    nodes, clients = cluster_with_clients(w)
    waiting = congest(nodes[1])
    command(w, nodes[0], "--yes", "drain")
    assert_waits_for_congested_node(clients)

    command(w, nodes[0], "--yes", "undrain")
    wait_ready(nodes)
    clients = [connected(nodes[0], "more%d" % i) for i in range(COUNT)]
    moved = []
    for _ in range(4):
        moved.append(api_move(nodes[0]))
        time.sleep(1)
    assert 0 < moved[-1] <= 50 and waiting and clients, moved


@SLOW
def test_stop_waits_for_a_node_that_refuses_clients(w):
    nodes, clients = cluster_with_clients(w, second="connection_max = 1;\n")
    only, is_over = connected(nodes[1], "only"), threading.Event()

    def knock():
        while not is_over.wait(0.01):
            with contextlib.suppress(OSError, Closed):  # beyond some refusals, the node only closes
                c = Client(nodes[1].port, 5)
                c.connect("refused", ok=False)
                c.connect_result()
                c.drop()

    knocker = threading.Thread(target=knock, daemon=True)
    knocker.start()
    nodes[0].process.terminate()
    try:
        assert_waits_for_congested_node(clients)
    finally:
        is_over.set()
        knocker.join()
    assert only
    nodes[0].kill()


@SLOW
def test_stop_ends_early_if_its_clients_arrive_nowhere(w):
    """They wait for this node, and their wills wait only 30 s. A reload does not revive the node meanwhile."""
    nodes, clients = cluster_with_clients(w, first="mqttServiceConfig : { server : { maxDisconnPerSec = 1; }; };\n")
    nodes[0].process.terminate()
    wait_logged(nodes[0], "draining: at most 900 s")
    nodes[0].reload("the node is stopping")
    assert nodes[0].process.wait(CLUSTER_TIMEOUT) == 0 and not remaining(clients)


def api_move(n):
    status, body = api_request(n.api, "POST", "/rebalance", ADMIN, limit="100")[:2]
    assert status == 200, body
    return json.loads(body)["disconnected"]


@SLOW
def test_explicit_drain_seconds_outrank_the_pace(w):
    nodes, clients = cluster_with_clients(w)
    nodes[0].edit("apiServerConfig", "drain_seconds = 4;\napiServerConfig")
    nodes[0].reload()
    waiting = congest(nodes[1])
    nodes[0].process.terminate()
    wait_logged(nodes[0], "draining: at most 4 s")

    # The congested pace would need more than 12 s.
    assert nodes[0].process.wait(scaled(10)) == 0 and not remaining(clients) and waiting


@slow("runs a benchmark with few devices")
def test_benchmark_of_returning_devices_works(w):
    subprocess.run(["make", "-s", "-C", TOP, "build/bench/devices"], check=True)
    told = subprocess.run([sys.executable, TOP + "/scripts/bench/return", "300", "resumed", "certificates"], capture_output=True, text=True,
                          timeout=scaled(600), check=False)
    w.note(told.stdout)
    figures = told.stdout.partition("missed:")[0]  # beside other cases, it may miss its speed targets
    assert figures.count("an orderly stop") == 2 and " resumed;" in figures and not told.stderr, told
