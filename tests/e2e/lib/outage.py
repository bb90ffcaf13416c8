"""A connector under load, through the failures of hosts, nodes and its target.  SPDX-License-Identifier: Apache-2.0"""
import collections
import itertools
import signal
import struct
import threading
import time

from clients import connected
from clusters import ready_cluster, wait_replicated
from connectors import Host, command, queue_info, queue_node, wait_backlog, wait_state
from deadlines import DEADLINE
from mqtt import PUBACK, Closed, text, varint
from queues import publish_all
from real_kafka import RealKafka
from targets import Cluster, Kafka, Mosquitto, Postgres, Webhook
from waiting import assert_equal, retry, until

TOPICS, WINDOW, SIZE = 20, 200, 256
MEMORY_MAX = 64 * 1000 * 1000


class Flood(threading.Thread):
    """Publishes rising numbers with QoS 1. Each connection has its own topics, so the order of a topic is that of its numbers."""

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.nodes, self.acknowledged, self.next = nodes, [], 0
        self.pause, self.is_stopping = 0.05, False
        self.start()

    def window(self, c, topics):
        first, self.next = self.next, self.next + WINDOW
        bodies = (topics[k % TOPICS] + struct.pack(">HB", k - first + 1, 0) + b"%0*d" % (SIZE, k) for k in range(first, self.next))
        c.raw(b"".join(b"\x32" + varint(len(b)) + b for b in bodies))
        for _ in range(WINDOW):
            if (p := c.expect(PUBACK)).reason < 0x80:
                self.acknowledged.append(first + p.pid - 1)

    def run(self):
        for attempt in itertools.count():
            topics = [text("load/%d/%d" % (attempt, i)) for i in range(TOPICS)]
            try:
                c = connected(self.nodes[attempt % len(self.nodes)])
                while not self.is_stopping:
                    self.window(c, topics)
                    time.sleep(self.pause)
            except (AssertionError, Closed, OSError):
                time.sleep(0.05)
            if self.is_stopping:
                return

    def stop(self):
        self.is_stopping = True
        self.join()


def assert_complete(flood, target):
    """Nothing is missing, and each topic has its first copies in order. Returns the number of duplicates."""
    def attempt():
        got = [(topic, int(payload)) for topic, payload in target.received()]
        missing = set(flood.acknowledged).difference(number for _, number in got)
        assert not missing, "%d messages are missing, from %d on" % (len(missing), min(missing))
        return got
    got, last = retry(attempt, within=3 * DEADLINE), collections.defaultdict(lambda: -1)
    for topic, number in (first_copies := dict.fromkeys(got)):
        assert number > last[topic], "%s: %d follows %d" % (topic, number, last[topic])
        last[topic] = number
    return len(got) - len(first_copies)


def wait_sending(n, hosts):
    """Returns the active host when it has confirmed further messages."""
    def progress():
        c = wait_state(n, "out", "running")
        return c["host"], next(h["sent"] for h in c["hosts"] if h["host"] == c["host"])

    def attempt():
        host, sent = progress()
        assert sent > seen.setdefault(host, sent)
        return hosts[host]
    seen = {}
    return retry(attempt)


def assert_frozen_host_writes_nothing(w, target, rounds, *keys):
    """The active host freezes under load, and wakes up when its successor has sent all newer messages."""
    n = queue_node(w)
    hosts = {name: Host(w, n, name) for name in "ab"}
    command(w, n, "connector", "add", "out", *target.keys, "rule=load/#" if target.keys[0] == "mqtt" else "filter=load/#", *keys)
    for _ in range(rounds):
        flood = Flood([n])
        w.exits.callback(setattr, flood, "is_stopping", True)
        flood.pause = 0.01
        frozen = wait_sending(n, hosts)
        frozen.process.send_signal(signal.SIGSTOP)
        flood.stop()
        wait_backlog(n, "connector.out", 0)
        assert set(publish_all(connected(n), "load/end", ["0"])) == {0}
        wait_backlog(n, "connector.out", 0)
        before = len(target.received())

        frozen.process.send_signal(signal.SIGCONT)
        until(lambda: {h["state"] for h in wait_state(n, "out", "running")["hosts"]} == {"running", "standby"})
        assert len(target.received()) == before


def survive(w, kind, backlog):
    target = {"http": Webhook, "kafka": Kafka, "postgresql": Postgres, "mqtt": lambda w: Mosquitto(w).record("load/#"),
              "cluster": lambda w: Cluster(w, "load/#"), "apache_kafka": lambda w: RealKafka(w).create()}[kind](w)
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    hosts = {name: Host(w, n, name) for name, n in zip("abc", nodes)}
    command(w, nodes[0], "connector", "add", "out", *target.keys, "timeout=3", "rule=load/#" if target.keys[0] == "mqtt" else "filter=load/#")
    flood = Flood(nodes)
    w.exits.callback(setattr, flood, "is_stopping", True)

    first = wait_sending(nodes[0], hosts)
    first.kill()
    while (second := wait_sending(nodes[0], hosts)) is first:
        pass
    first.start()
    second.node.kill()
    n = first.node
    assert wait_sending(n, hosts) is not second

    target.stop()
    flood.pause = 0
    retry(lambda: assert_equal(queue_info(n, "connector.out")["queued"] >= backlog, True), within=10 * DEADLINE)
    flood.pause = 0.05
    wait_state(n, "out", "retrying")
    target.start()
    wait_sending(n, hosts)

    target.hang()
    wait_state(n, "out", "retrying")
    target.resume()
    wait_sending(n, hosts)

    flood.stop()
    wait_backlog(n, "connector.out", 0, within=15 * DEADLINE)
    duplicates = assert_complete(flood, target)
    peak = max(h.peak_bytes() for h in hosts.values())
    w.note("%s: %d acknowledged, %d duplicates, %.0f MB" % (kind, len(flood.acknowledged), duplicates, peak / 1e6))
    assert kind != "postgresql" or duplicates == 0
    assert peak < MEMORY_MAX or "san-" in w.args.broker, peak
    assert queue_info(n, "dead")["queued"] == 0
