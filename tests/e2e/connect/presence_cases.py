"""The messages about connects and disconnects.  SPDX-License-Identifier: Apache-2.0"""
import json

from case_runner import slow
from clients import connected, connected_to, subscribed
from clusters import ready_cluster, wait_replicated
from connectors import command, queue_node, reader, take
from waiting import retry


def events(c, count):
    return [(p.topic, json.loads(p.payload)) for p in take(c, count)]


def enable(w, nodes):
    """Returns when each node reports its clients."""
    command(w, nodes[0], "tenant", "set", "default", "PresenceEnabled=true")
    for i, n in enumerate(nodes):
        watch = subscribed(n, "$SYS/clients/probe%d/connected" % i, 0)
        retry(lambda n=n, i=i, watch=watch: (connected(n, "probe%d" % i).disconnect(), watch.message(within=1)))


def test_presence_is_reported_when_enabled(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "presence", "$SYS/clients/a%2Fb%2B/+")
    c = reader(n, "presence")
    connected(n, "a/b+").disconnect(wait=True)
    enable(w, [n])
    connected_to(n.port, 4, cid="a/b+", keepalive=77, user="ann").disconnect(wait=True)
    connected(n, "a/b+", clean=False, p=[(0x11, 60)], will=("w", "x", 1, False, [(0x18, 60)])).drop()
    got = events(c, 4)
    assert [topic for topic, _ in got] == ["$SYS/clients/a%2Fb%2B/" + e for e in ("connected", "disconnected")] * 2
    first, second, third, fourth = (e for _, e in got)
    assert {k: first[k] for k in ("event", "clientId", "protocol", "keepAliveSeconds", "cleanStart")} == \
        {"event": "connected", "clientId": "a/b+", "protocol": "3.1.1", "keepAliveSeconds": 77, "cleanStart": True}
    assert first["address"].startswith("127.0.0.1") and third["expirySeconds"] == 60
    assert second["reason"] == "BY_CLIENT" and first["id"] < second["id"] < third["id"] < fourth["id"]
    assert c.publish("$SYS/clients/a%2Fb%2B/connected", "forged", 1) >= 0x80
    c.nothing()


@slow("takes about 20 s")
def test_presence_keeps_its_order_across_nodes_and_their_death(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    enable(w, nodes)
    names = ["d%d" % i for i in range(20)]
    command(w, nodes[0], "queue", "add", "presence", *("$SYS/clients/%s/+" % name for name in names), "singleReader=true")
    clients = [connected(nodes[turn % 3], name, clean=i % 2 == 0, p=[(0x11, 600 * (i % 2))])
               for turn in range(9) for i, name in enumerate(names)]
    nodes[2].kill()
    c, seen = retry(lambda: reader(nodes[0], "presence")), {name: {} for name in names}
    while any(len(own) < 18 for own in seen.values()):
        (_, e), = events(c, 1)
        seen[e["clientId"]].setdefault(e["id"], e)  # the death of a node may repeat an event
    for own in seen.values():
        assert list(own) == sorted(own) and [e["event"] for e in own.values()] == ["connected", "disconnected"] * 9, own
        assert own[max(own)]["reason"] == "NODE_FAILED"
    del clients
