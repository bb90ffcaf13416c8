"""A passing failure closes connections and ports, and refuses nothing.  SPDX-License-Identifier: Apache-2.0"""
import time

from api import api_request
from case_runner import slow
from clients import PERSISTENT, answers_ping, connected, publish_acked, subscribed
from clusters import ready_cluster, wait_replicated
from connectors import command
from mqtt import DISCONNECT, SUBSCRIBE, UNSUBSCRIBE, Client, props, text
from ports import refuses_connections
from queues import resume
from waiting import CLUSTER_TIMEOUT, retry, until

NOTICE_SECONDS = 5


def connecting(n, version, cid):
    c = Client(n.port, version)
    c.connect(cid, ok=False, **PERSISTENT)
    return c


@slow("waits for timeouts")
def test_lost_quorum_closes_connections_and_refuses_nothing(w):
    n, *others = nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    leaver = subscribed(n, "b", 1, "leaver", **PERSISTENT)
    subscribed(n, "a", 1, "away", **PERSISTENT).disconnect(wait=True)
    subscribers = [connected(n), connected(n, "subscriber", **PERSISTENT)]
    publishers = [connected(n, "publisher%d" % qos, **PERSISTENT) for qos in (1, 2)]
    for other in others:
        other.kill()
    until(lambda: api_request(n.api, "GET", "/readyz")[0] == 503)

    newcomers = [connecting(n, version, "new%d" % version) for version in (4, 5)]
    leaver.send(UNSUBSCRIBE, 2, b"\0\2" + props(()) + text("b"))
    for c in subscribers:
        c.send(SUBSCRIBE, 2, b"\0\1" + props(()) + text("c") + b"\1")
    for qos, c in enumerate(publishers, 1):
        c.publish("a", "unanswered", qos, wait=False)
    for c in leaver, *subscribers, *publishers:
        assert c.expect(DISCONNECT, CLUSTER_TIMEOUT).reason == 0x89
    assert [c.closed(CLUSTER_TIMEOUT) for c in newcomers] == [None, None]

    others[0].start()
    assert retry(lambda: resume(n, "publisher2").publish("a", "repeated", 2, dup=True)) == 0
    assert retry(lambda: resume(n, "away").message()) == ("a", "repeated")


def test_node_that_starts_without_a_quorum_keeps_its_port_closed(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    for n in nodes:
        n.kill()
    first = nodes[0].start()
    assert api_request(first.api, "GET", "/readyz")[0] == 503 and refuses_connections(first.port)

    nodes[1].start()
    until(lambda: api_request(first.api, "GET", "/readyz")[0] == 200)
    assert not refuses_connections(first.port)


@slow("waits for the notice of a drain")
def test_drain_turns_unready_and_closes_its_port_before_it_moves_clients(w):
    n, other, _ = nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    c, began = subscribed(n, "a", 1, "moved", **PERSISTENT), time.monotonic()
    command(w, n, "--yes", "drain")
    until(lambda: api_request(n.api, "GET", "/readyz")[0] == 503)
    assert c.closed() == 0x9C
    assert time.monotonic() - began >= NOTICE_SECONDS and refuses_connections(n.port)
    w.tool(w.args.broker, "--test-config", "--config", n.conf)
    publish_acked(connected(other), "a", "x")
    assert resume(other, "moved").message() == ("a", "x")

    command(w, other, "tenant", "set", "default", "RefuseConnectWhenUnavailable=true")
    until(lambda: not refuses_connections(n.port))
    assert [connecting(n, version, "refused").closed() for version in (4, 5)] == [3, 0x9C]
    command(w, other, "tenant", "reset", "default", "RefuseConnectWhenUnavailable")
    until(lambda: refuses_connections(n.port))

    command(w, n, "--yes", "undrain")
    until(lambda: api_request(n.api, "GET", "/readyz")[0] == 200)
    assert answers_ping(connected(n))
