"""Common client libraries on each listener, and on three nodes while one is killed.
SPDX-License-Identifier: Apache-2.0

Each is a small program that subscribes, publishes and prints what it receives (paho_client.c, mqttjs_client.js)."""
import os
import threading
import time

from case_runner import slow
from clients import connected
from clusters import wait_three_voters
from mqtt import text, varint
from names import topic
from other_programs import with_mqttjs
from programs import program
from waiting import CLUSTER_TIMEOUT

SLOW = slow("third-party libraries on each listener and during failures")
HERE = os.path.dirname(os.path.abspath(__file__))
COUNT, KILLED_AT = 300, 50  # messages


class Program:
    """A running program: the numbers of the messages that it received (m), had acknowledged (a) and published again
    (r)."""

    def __init__(self, w, command, version, qos, count, ca, uris):
        self.lines, self.m, self.a, self.r, self.topic = [], [], [], [], topic("program")
        self.process = w.spawn(*command, str(version), qos, self.topic, str(count), ca, *uris)
        self.what = "%s with MQTT %d" % (uris[0], version)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        try:
            for line in self.process.stdout:
                self.lines.append(line.rstrip("\n"))
                if line[0] in "mar" and line[1:].strip().isdigit():
                    getattr(self, line[0]).append(int(line[1:]))
        except ValueError:
            pass  # closed at the end of the case

    def until(self, is_true, within):
        end = time.monotonic() + within
        while not is_true():
            assert self.process.poll() is None and time.monotonic() < end, \
                "%s: %d acknowledged, %d came: %s" % (self.what, len(self.a), len(self.m), self.lines[-20:])
            time.sleep(0.02)


def paho(w):
    return [program("paho_client")], {"tcp": "tcp", "tls": "ssl", "ws": "ws", "wss": "wss"}


def mqttjs(w):
    return ["env", with_mqttjs(w), "node", os.path.join(HERE, "mqttjs_client.js")], \
        {"tcp": "mqtt", "tls": "mqtts", "ws": "ws", "wss": "wss"}


def listen(n, ports):
    """One more listener of each kind; returns the certificate file."""
    crt, key = n.certificate()
    ports.append({"tcp": n.port})
    for kind in ("tls", "ws", "wss"):
        ports[-1][kind] = n.add_listener(kind, 'certFile = "%s"; keyFile = "%s";' % (crt, key) if kind != "ws" else "")
    return crt


def check_each_listener(w, program):
    """In order per QoS: the program's own messages, and those that another client publishes at the same time."""
    ports, n = [], w.node()
    ca = listen(n, ports)
    n.start().wait_ready()
    command, scheme = program(w)
    other, burst = connected(n), range(100, 130)
    for kind, port in ports[0].items():
        for version in (4, 5):
            p = Program(w, command, version, "012", 30, ca, ["%s://localhost:%d/mqtt" % (scheme[kind], port)])
            p.until(lambda: len(p.m) >= 30 and len(p.a) == 30, CLUSTER_TIMEOUT)
            assert sorted(p.m) == sorted(p.a) == list(range(30)), (p.what, p.lines)
            for qos in range(3):
                assert [k for k in p.m if k % 3 == qos] == list(range(qos, 30, 3)), (p.what, p.lines)
            head = text(p.topic) + b"\0"  # no properties
            other.raw(b"".join(b"\x30" + varint(len(head) + 4) + head + b"m%d" % k for k in burst))
            p.until(lambda: len(p.m) >= 60, CLUSTER_TIMEOUT)
            assert p.m[30:] == list(burst), (p.what, p.lines)
            p.process.kill()


def check_node_failure(w, program, kinds):
    """All messages arrive, QoS 2 once unless the program published it again. Publishers start at the node that is
    killed."""
    ports, cas = [], []
    nodes = w.cluster(3, prepare=lambda n: cas.append(listen(n, ports)))
    wait_three_voters(nodes)
    ca_file = nodes[1].file("all.crt", "".join(open(crt).read() for crt in cas))
    command, scheme = program(w)
    running = [Program(w, command, version, "12", COUNT, ca_file, ["%s://localhost:%d/mqtt" % (scheme[kind], p[kind]) for p in ports])
               for kind in kinds for version in (4, 5)]
    for p in running:
        p.until(lambda: len(p.m) >= KILLED_AT, 2 * CLUSTER_TIMEOUT)
    nodes[0].kill()
    for p in running:
        p.until(lambda: len(p.a) == COUNT and set(p.m) == set(range(COUNT)), 4 * CLUSTER_TIMEOUT)
        twice = {k for k in p.m if k % 2 and p.m.count(k) > 1 and k not in p.r}
        assert not twice, (twice, p.lines)


def test_paho_c_on_each_listener(w):
    check_each_listener(w, paho)


def test_paho_c_during_a_node_failure(w):
    check_node_failure(w, paho, ("tcp", "tls", "ws"))


def test_mqttjs_on_each_listener(w):
    check_each_listener(w, mqttjs)


def test_mqttjs_websocket_during_a_node_failure(w):
    check_node_failure(w, mqttjs, ("ws", "wss"))
