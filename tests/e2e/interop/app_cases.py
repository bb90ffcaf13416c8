"""Programs that people connect to a broker: with one node, and through a load balancer with three nodes, one of which
is killed.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import socket
import struct
import sys
import tempfile
import threading
import time

from case_runner import slow
from clients import connected, subscribed
from clusters import wait_three_voters
from deadlines import DEADLINE
from mqtt import PUBACK, PUBLISH, Client
from names import topic
from other_programs import Bridge, with_mqttjs
from paths import NODE_MODULES
from ports import free_port
from waiting import CLUSTER_TIMEOUT, retry

SLOW = slow("third-party applications")
# Each program subscribes to T/in and publishes to T/out, with QoS 1 and a persistent session.
MQTTJS = """
const mqtt = require('mqtt'), [port, t] = process.argv.slice(1);
const c = mqtt.connect('mqtt://127.0.0.1:' + port, {protocolVersion: %d, clean: false, clientId: 'js%d-' + port,
                                                    properties: %d == 5 ? {sessionExpiryInterval: 600} : undefined});
c.on('connect', () => c.subscribe(t + '/in', {qos: 1}));
c.on('message', (_, m) => c.publish(t + '/out', m, {qos: 1}));
c.on('error', e => console.error(e));
"""
PAHO = """
import sys
import paho.mqtt.client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
port, t, version = int(sys.argv[1]), sys.argv[2], int(sys.argv[3])
kept = {"clean_session": False} if version < 5 else {}
c = paho.Client(paho.CallbackAPIVersion.VERSION2, "paho%d-%d" % (version, port), protocol=version, **kept)
more = {}
if version == 5:
    more = {"clean_start": False, "properties": Properties(PacketTypes.CONNECT)}
    more["properties"].SessionExpiryInterval = 600
c.on_connect = lambda c, *_: c.subscribe(t + "/in", 1)
c.on_message = lambda c, u, m: c.publish(t + "/out", m.payload, 1)
c.connect("127.0.0.1", port, **more)
c.loop_forever()
"""

SETTINGS = """module.exports = {flowFile: 'flows.json', httpAdminRoot: false, httpNodeRoot: false, credentialSecret: false,
                  telemetry: {enabled: false, updateNotification: false}};
"""


class Balancer:
    """Connects each client to the first node that accepts, like a load balancer."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.s = socket.create_server(("127.0.0.1", free_port()))
        self.port = self.s.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                client = self.s.accept()[0]
            except OSError:
                return  # closed
            for n in self.nodes:
                try:
                    node = socket.create_connection(("127.0.0.1", n.port), timeout=DEADLINE)
                except OSError:
                    continue
                node.settimeout(None)
                for pair in ((client, node), (node, client)):
                    threading.Thread(target=self.forward, args=pair, daemon=True).start()
                break
            else:
                client.close()

    @staticmethod
    def forward(a, b):
        try:
            while data := a.recv(65536):
                b.sendall(data)
        except OSError:
            pass
        for s in (a, b):
            try:
                s.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def close(self):
        self.s.close()


def assert_arrive_in_order(s, first, count):
    """These messages arrive at least once, and their first copies in order."""
    got, end = [], time.monotonic() + 2 * CLUSTER_TIMEOUT
    while len(got) < count:
        p = s.recv(1)
        assert time.monotonic() < end, got
        if p is None or p.kind != PUBLISH:
            continue
        m = p.payload.decode()
        if p.qos == 1:
            s.send(PUBACK, 0, struct.pack(">H", p.pid))
        if m.startswith("m") and int(m[1:]) >= first and m not in got:
            got.append(m)
    assert got == ["m%d" % i for i in range(first, first + count)], got


def assert_echoed(p, s, t, first, count):
    """Publishes messages; each returns at least once, and the first copies return in order."""
    for i in range(first, first + count):
        retry(lambda: publish_accepted(p, t + "/in", "m%d" % i))
    assert_arrive_in_order(s, first, count)


def publish_accepted(p, t, body):
    assert p.publish(t, body, 1) in (0, 0x10)


def wait_subscribed(p, s, t, suffix="/in"):
    """Publishes probes until one returns. Other messages prove nothing: a client library repeats its
    unacknowledged publishes before it reports the connection to the program."""
    probe = b"probe %d" % time.monotonic_ns()

    def attempt():
        p.publish(t + suffix, probe.decode(), 1)
        while True:
            m = s.recv(0.3)
            assert m is not None
            if m.kind == PUBLISH and m.qos == 1:
                s.send(PUBACK, 0, struct.pack(">H", m.pid))
            if m.kind == PUBLISH and m.payload == probe:
                return
    retry(attempt, 3 * CLUSTER_TIMEOUT)


def alone_and_in_a_cluster(w, start, loses_first=False):
    """start(port, topic) runs the program. loses_first: after a reconnect it drops its first publishes."""
    t = topic("program")
    p, s = Client(w.port, 5), Client(w.port, 5)
    for c in (p, s):
        c.connect(keepalive=0)
    s.subscribe((t + "/out", 1))
    start(w.port, t)
    wait_subscribed(p, s, t)
    assert_echoed(p, s, t, 0, 50)
    nodes, t = w.cluster(3), topic("program")
    wait_three_voters(nodes)
    front = Balancer(nodes)
    p, s = connected(nodes[1], keepalive=0), subscribed(nodes[2], t + "/out", 1, keepalive=0)
    start(front.port, t)
    wait_subscribed(p, s, t)
    assert_echoed(p, s, t, 0, 50)
    nodes[0].kill()  # the node of its connection
    if loses_first:
        wait_subscribed(p, s, t)
    assert_echoed(p, s, t, 50, 50)
    front.close()


def test_mqttjs_program_survives_a_node_failure(w):
    path = with_mqttjs(w)
    for version in (4, 5):
        alone_and_in_a_cluster(w, lambda port, t: w.spawn("env", path, "node", "-e", MQTTJS % (version, version, version), str(port), t))


def test_paho_program_survives_a_node_failure(w):
    for version in (4, 5):
        alone_and_in_a_cluster(w, lambda port, t: w.spawn(sys.executable, "-c", PAHO, str(port), t, str(version)))


def flow(port, t, version):
    """The flow that the editor writes for an mqtt-in node wired to an mqtt-out node."""
    broker = {"id": "b", "type": "mqtt-broker", "broker": "127.0.0.1", "port": str(port), "clientid": "node-red-%d" % port,
              "autoConnect": True, "usetls": False, "protocolVersion": str(version), "keepalive": "60", "cleansession": False,
              "sessionExpiry": "600"}
    return [{"id": "f", "type": "tab", "label": "test"}, broker,
            {"id": "i", "type": "mqtt in", "z": "f", "topic": t + "/in", "qos": "1", "datatype": "auto-detect", "broker": "b",
             "inputs": 0, "wires": [["o"]]},
            {"id": "o", "type": "mqtt out", "z": "f", "topic": t + "/out", "qos": "1", "retain": "false", "broker": "b", "wires": []}]


def test_node_red_survives_a_node_failure(w):
    with tempfile.TemporaryDirectory(prefix="bilrost-e2e-", ignore_cleanup_errors=True) as d:
        def start(version):
            def run(port, t):
                here = os.path.join(d, "%d-%d" % (version, port))
                os.makedirs(here)
                with open(os.path.join(here, "settings.js"), "w") as f:
                    f.write(SETTINGS)
                with open(os.path.join(here, "flows.json"), "w") as f:
                    json.dump(flow(port, t, version), f)
                started.append(w.spawn(os.path.join(NODE_MODULES, ".bin/node-red"), "--userDir", here))
            return run
        for version in (4, 5):
            started = []
            # with any broker, a flow cannot publish before Node-RED has told its nodes about the connection
            alone_and_in_a_cluster(w, start(version), loses_first=True)
            for p in started:
                p.kill()
                p.wait()


def test_mosquitto_bridge_survives_a_node_failure(w):
    """Messages that are published on either side during a node failure arrive on the other side."""
    nodes, t = w.cluster(3), topic("program")
    wait_three_voters(nodes)
    front = Balancer(nodes)
    b = Bridge(w, [front.port], "b%d" % front.port, "topic %s/in in 1" % t, "topic %s/out out 1" % t)
    ours, theirs = subscribed(nodes[2], t + "/out", 1), b.client()
    p, q = connected(nodes[1]), b.client()
    theirs.subscribe((t + "/in", 1))
    wait_subscribed(p, theirs, t, "/in")
    wait_subscribed(q, ours, t, "/out")
    for first in (0, 50):
        for i in range(first, first + 50):
            retry(lambda: publish_accepted(p, t + "/in", "m%d" % i))
            assert q.publish(t + "/out", "m%d" % i, 1) in (0, 0x10)
            if i == 60:
                nodes[0].kill()  # the node of the bridge
        assert_arrive_in_order(theirs, first, 50)
        assert_arrive_in_order(ours, first, 50)
    front.close()
    b.close()
