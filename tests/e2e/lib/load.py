"""Clients that keep sending while nodes stop and start.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import itertools
import struct
import threading
import time

from clients import PERSISTENT, connected, subscribed
from deadlines import DEADLINE
from mqtt import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Closed
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, assert_equal, retry


def wait_for_load(n, *prefixes):
    """Waits for a message of each of the ten publishers of these runs of bilrost-bench. Retries the
    subscription, because a node may have just restarted."""
    for prefix in prefixes:
        s = retry(lambda: subscribed(n, prefix + "/+", 0), within=RECOVERY_TIMEOUT)
        topics, end = set(), time.monotonic() + CLUSTER_TIMEOUT
        while len(topics) < 10:
            assert time.monotonic() < end, topics
            topics.add(s.expect(PUBLISH).topic)
        s.disconnect(wait=True)


class LoadClient(threading.Thread):
    """Calls step() again and again, and moves to the next node when its connection fails."""

    def __init__(self, nodes, first, **connect):
        super().__init__(daemon=True)
        self.nodes, self.connect, self.is_over = nodes[first:] + nodes[:first], connect, False

    def run(self):
        for n in itertools.cycle(self.nodes):
            try:
                client = connected(n, **self.connect)
                with client.s:
                    while not self.is_over:
                        self.step(client)
            except (AssertionError, Closed, OSError):
                time.sleep(0.05)
            if self.is_over:
                return

    def end(self):
        self.is_over = True
        self.join()


class Publisher(LoadClient):
    def __init__(self, nodes, qos, pause=0.02):
        """pause: seconds between messages, as the previous release queues only 1,000."""
        super().__init__(nodes, qos)
        self.pause = pause
        self.qos, self.count, self.acknowledged = qos, itertools.count(), []
        self.start()

    def step(self, client):
        body = "%d %d" % (self.qos, next(self.count))
        if client.publish("load", body, self.qos) < 0x80:
            self.acknowledged.append(body)
        time.sleep(self.pause)


class Subscriber(LoadClient):
    """Receives QoS 2 as the standard says, also across connections."""

    def __init__(self, nodes, first, name, topic_filter):
        super().__init__(nodes, first, cid=name, **PERSISTENT)
        subscribed(nodes[first], topic_filter, 2, name, **PERSISTENT).disconnect(wait=True)
        self.received, self.unreleased = [], set()
        self.start()

    def step(self, client):
        p = client.inbox.pop(0) if client.inbox else client.recv(0.2)
        if p and p.kind == PUBLISH:
            if p.qos == 1 or p.pid not in self.unreleased:
                self.received.append(p.payload.decode())
            if p.qos == 2:
                self.unreleased.add(p.pid)
            client.send(PUBACK if p.qos == 1 else PUBREC, 0, struct.pack(">H", p.pid))
        elif p and p.kind == PUBREL:
            self.unreleased.discard(p.pid)
            client.send(PUBCOMP, 0, struct.pack(">H", p.pid))


def wait_progress(publishers):
    before = [len(p.acknowledged) for p in publishers]
    retry(lambda: assert_equal([len(p.acknowledged) > count + 10 for p, count in zip(publishers, before)], [True, True]))


def assert_nothing_lost(publishers, subscribers):
    """The subscribers together get each acknowledged message, and those of QoS 2 once."""
    acknowledged = {body for p in publishers for body in p.acknowledged}
    retry(lambda: assert_equal(sorted(acknowledged.difference(*(s.received for s in subscribers)))[:10], []), within=DEADLINE)
    qos2 = [body for s in subscribers for body in s.received if body.startswith("2 ")]
    assert len(qos2) == len(set(qos2)), sorted(body for body in set(qos2) if qos2.count(body) > 1)


@contextlib.contextmanager
def lossless_load(nodes):
    """Clients publish and receive before, during and after the block. Every acknowledged message must arrive."""
    subscribers = [Subscriber(nodes, 0, "on-the-first", "load"), Subscriber(nodes, len(nodes) - 1, "on-the-last", "load")]
    publishers = [Publisher(nodes, qos) for qos in (1, 2)]
    try:
        wait_progress(publishers)
        yield
        wait_progress(publishers)
        for p in publishers:
            p.end()
        for s in subscribers:
            retry(lambda: assert_equal({m for p in publishers for m in p.acknowledged} - set(s.received), set()))
            exactly_once = [m for m in s.received if m.startswith("2 ")]
            assert len(exactly_once) == len(set(exactly_once))
    finally:
        for client in subscribers + publishers:
            client.end()
