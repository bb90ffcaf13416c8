"""bilrostctl rebalance.  SPDX-License-Identifier: Apache-2.0"""
import collections
import itertools
import json
import select
import struct
import threading

from api import admin_request, api_get
from case_runner import slow
from clients import PERSISTENT, answers_ping, connected, subscribed
from clusters import ready_cluster
from ctl import checked_output, ctl
from mqtt import DISCONNECT, PUBACK, PUBLISH, Closed
from waiting import assert_equal, retry, until

USE_ANOTHER_SERVER, SERVER_REFERENCE = 0x9C, 0x1C


class Fleet(threading.Thread):
    """Persistent subscribers with wills. choose(fleet, name) stands for the load balancer: it returns the node of the next connection."""

    def __init__(self, node, count, choose):
        super().__init__(daemon=True)
        self.choose, self.is_over, self.clients, self.node_of = choose, False, {}, {}
        self.disconnects, self.received = [], collections.defaultdict(set)
        for name in ("device%d" % i for i in range(count)):
            self.connect(name, node).subscribe(("load", 1))
        self.start()

    def connect(self, name, node):
        self.clients[name], self.node_of[name] = connected(node, name, will=("wills", name, 1), **PERSISTENT), node
        return self.clients[name]

    def read(self, name):
        c = self.clients[name]
        try:
            while p := c.recv(0.001):
                if p.kind == DISCONNECT:
                    self.disconnects.append((name, p.reason, p.prop(SERVER_REFERENCE)))
                elif p.kind == PUBLISH:
                    self.received[name].add(p.payload.decode())
                    c.send(PUBACK, 0, struct.pack(">H", p.pid))
        except (Closed, OSError):
            c.drop()
            self.connect(name, self.choose(self, name))
            self.read(name)  # messages may have come with CONNACK

    def run(self):
        while not self.is_over:
            names = {c.s: name for name, c in self.clients.items()}
            for s in select.select(names, [], [], 0.1)[0]:
                self.read(names[s])

    def end(self):
        self.is_over = True
        self.join()


def counts(nodes):
    """Of the nodes in service, as the first one sees them."""
    by_id = {x["node"]: x["clients"] for x in api_get(nodes[0].api, "/rebalance")["nodes"]}
    return [by_id.get(api_get(n.api, "/cluster")["local"]) for n in nodes]


def idle_cluster(w, count):
    nodes = ready_cluster(w, count)
    for n in nodes:
        retry(lambda n=n: assert_equal([x["clients"] for x in api_get(n.api, "/rebalance")["nodes"]], [0] * count))
    return nodes


@slow("takes about 15 s")
def test_rebalance_behind_a_load_balancer(w):
    """Least connections, then round robin. No message is lost, and no will is published."""
    nodes = idle_cluster(w, 3)
    subscribed(nodes[1], "wills", 1, "watch", **PERSISTENT).disconnect(wait=True)
    turns = itertools.cycle(nodes)

    def least_connections(fleet, name):
        return min(nodes, key=lambda n: sum(at is n for other, at in fleet.node_of.items() if other != name))

    for choose in least_connections, lambda *_: next(turns):
        fleet, sent = Fleet(nodes[0], 18, choose), set()
        done = threading.Event()

        def publish():
            while not done.wait(0.05):
                assert_equal(admin_request(nodes[2], "POST", "/pub", body=b"%d" % len(sent), tenant_id="default", topic="load", qos=1, client_type="t")[0], 200)
                sent.add(str(len(sent)))
        publisher = threading.Thread(target=publish, daemon=True)
        publisher.start()
        out = checked_output(ctl(w, nodes[1], "--json", "rebalance", "8"))
        done.set()
        publisher.join()
        retry(lambda: assert_equal([sent - fleet.received[name] for name in fleet.clients], [set()] * 18))
        fleet.end()
        steps = [json.loads(line) for line in out.splitlines()]
        assert sent and max(s["disconnected"] for s in steps) <= 8, out
        assert min(counts(nodes)) >= 5, (counts(nodes), out)
        names, reasons, references = zip(*fleet.disconnects)
        assert len(set(names)) == len(names) and set(reasons) == {USE_ANOTHER_SERVER}, fleet.disconnects
        assert references[0] in ["127.0.0.1:%d" % n.port for n in nodes[1:]], references
        if choose is least_connections:
            assert_equal(counts(nodes), [6, 6, 6])
            assert checked_output(ctl(w, nodes[0], "rebalance")).endswith("the clients are spread evenly\n")
        for c in fleet.clients.values():
            c.disconnect(wait=True)
    watch = connected(nodes[1], "watch", **PERSISTENT)
    assert_equal(watch.publish("wills", "no other", 1), 0)
    assert_equal(watch.message(), ("wills", "no other"))


def test_rebalance_stops_when_clients_return_to_their_node(w):
    """As with one virtual address."""
    nodes = idle_cluster(w, 2)
    fleet = Fleet(nodes[0], 60, lambda fleet, name: nodes[0])
    code, out, err = ctl(w, nodes[1], "rebalance")
    assert code == 1 and "stopped after 20 disconnects: the clients return to the same nodes" in err, (code, out, err)
    assert "moved: 0; connected: 60; fewest: 0 on " in out, out
    fleet.end()
    assert len(fleet.disconnects) <= 20, fleet.disconnects
    for rate in "0", "100001", "fast":
        assert_equal(ctl(w, nodes[0], "rebalance", rate)[0], 64)
    assert_equal(admin_request(nodes[0], "POST", "/rebalance", limit=100001)[0], 400)


def test_rebalance_keeps_clients_that_would_lose_something(w):
    nodes = idle_cluster(w, 2)
    clients = [subscribed(nodes[0], "t", 1), subscribed(nodes[0], "$share/g/t", 1), connected(nodes[0], "c", will=("w", "x"))]
    code, _, err = ctl(w, nodes[0], "rebalance")
    assert code == 1 and "3 clients stay" in err, err
    assert "needs --yes" in ctl(w, nodes[0], "rebalance", "all")[2]
    assert all(answers_ping(c) for c in clients)

    def step():
        return json.loads(admin_request(nodes[1], "POST", "/rebalance", limit=5, include_kept="true", expected_clients=3)[1])["disconnected"]
    until(step)
    retry(lambda: assert_equal(counts(nodes), [2, 0]))
    checked_output(ctl(w, nodes[0], "drain", api_get(nodes[1].api, "/cluster")["local"]))
    retry(lambda: assert_equal(counts(nodes), [2, None]))
    assert "spread evenly" in checked_output(ctl(w, nodes[0], "--yes", "rebalance", "all"))
