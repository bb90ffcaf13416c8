"""Fills and reads the queues of persistent sessions.  SPDX-License-Identifier: Apache-2.0"""
import random

from clients import PERSISTENT, connected, publish_acked, subscribed
from mqtt import PUBACK, PUBLISH, Client
from names import topic
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, assert_equal, retry

BIG = "x" * (1 << 20)
WINDOW = 100
NOISE_BYTES = 50000


def publish_all(client, topic, bodies):
    """Publishes with QoS 1, many at a time; returns the reason codes."""
    reasons = []
    for at in range(0, len(bodies), WINDOW):
        for body in bodies[at:at + WINDOW]:
            client.publish(topic, body, 1, wait=False)
        reasons += [client.expect(PUBACK, CLUSTER_TIMEOUT).reason for _ in bodies[at:at + WINDOW]]
    return reasons


def noise(number):
    """A payload that cannot be compressed, and differs for each number."""
    return random.Random(number).randbytes(NOISE_BYTES)


def queue_noise(node, name, megabytes):
    """Fills the queue of a new session, whose topic is its name; returns the number of messages."""
    subscribed(node, name, 1, name, **PERSISTENT).disconnect(wait=True)
    publisher, count = connected(node), megabytes * 10 ** 6 // NOISE_BYTES
    for at in range(0, count, WINDOW):
        assert_equal(set(publish_all(publisher, name, [noise(i) for i in range(at, min(at + WINDOW, count))])), {0})
    publisher.disconnect()
    return count


def drain_noise(node, name, count):
    """The queue must have exactly the messages of queue_noise."""
    client = resume(node, name)
    for i in range(count):
        assert client.expect(PUBLISH, CLUSTER_TIMEOUT).payload == noise(i), "message %d is missing or altered" % i
    assert read_to_end(node, client, name) == []
    client.disconnect(wait=True)


def numbers(count, first=0):
    return [str(i) for i in range(first, first + count)]


def read_to_end(node, client, topic):
    """The payloads that the client gets before a new message to this topic of its subscription."""
    retry(lambda: publish_acked(connected(node), topic, "end"), within=RECOVERY_TIMEOUT)
    return [body for _, body in iter(lambda: client.message(CLUSTER_TIMEOUT), (topic, "end"))]


def resume(node, name):
    """Connects to the stored session, which must exist."""
    def attempt():
        c = Client(node.port, 5)
        return c, c.connect(name, **PERSISTENT)
    client, connack = retry(attempt, within=RECOVERY_TIMEOUT)
    assert connack.present, name
    return client


class Sessions:
    """Persistent sessions, each with its own topic, and the messages that were acknowledged for them."""

    def __init__(self, node, count):
        self.t = topic("dm")
        self.names = ["dm-%d-%d" % (i, random.getrandbits(30)) for i in range(count)]
        self.sent = {name: [] for name in self.names}
        self.read_count = {name: 0 for name in self.names}
        for name in self.names:
            subscribed(node, self.t + "/" + name, 1, name, **PERSISTENT).disconnect()

    def send(self, node, body, within=RECOVERY_TIMEOUT):
        """Publishes to every session. Retries refusals, because a node may have just failed; within=0 tries once."""
        p = retry(lambda: connected(node), within=within)
        for name in self.names:
            retry(lambda: publish_acked(p, self.t + "/" + name, body), within=within)
            self.sent[name].append(body)
        p.disconnect()

    def read(self, name, node):
        """Reads all messages since the last call, in order. Messages whose acknowledgement a killed node has lost may
        come again first. Retries the connection, because the node may have just restarted."""
        def attempt():
            c = retry(lambda: connected(node, name, **PERSISTENT), within=RECOVERY_TIMEOUT)
            got = []
            while not got or got[-1] != self.sent[name][-1]:
                m = c.message(CLUSTER_TIMEOUT)
                assert m[0] == self.t + "/" + name
                got.append(m[1])
            c.disconnect()
            return got
        got, sent = attempt(), self.sent[name]
        new = [b for i, b in enumerate(got) if b not in got[:i]]  # QoS 1 allows duplicates
        first = sent.index(new[0])
        assert new == sent[first:] and first <= self.read_count[name], (name, got, sent, self.read_count[name])
        self.read_count[name] = len(sent)
