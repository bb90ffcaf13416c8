"""Fills and reads the queues of persistent sessions.  SPDX-License-Identifier: Apache-2.0"""
from cluster_cases import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, connected, publish_acked, retry
from mqtt import PUBACK, Client

PERSISTENT = dict(clean=False, p=[(0x11, 3600)])
WINDOW = 100


def publish_all(client, topic, bodies):
    """Publishes with QoS 1, many at a time; returns the reason codes."""
    reasons = []
    for at in range(0, len(bodies), WINDOW):
        for body in bodies[at:at + WINDOW]:
            client.publish(topic, body, 1, wait=False)
        reasons += [client.expect(PUBACK, CLUSTER_TIMEOUT).reason for _ in bodies[at:at + WINDOW]]
    return reasons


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
