"""Devices with wills and births, and the picture that a subscriber has of them.  SPDX-License-Identifier: Apache-2.0"""
import collections
import struct
import time

from clients import connected, subscribed
from clusters import ready_cluster, wait_replicated
from deadlines import DEADLINE
from mqtt import PUBACK, PUBLISH

# No condition shows that a message will never come. The broker corrects a picture within this time.
QUIET_SECONDS = 3


class Picture:
    """The messages of QoS 0 and 1 that a client has received. The last payload of each topic is its picture."""

    def __init__(self, client):
        self.client, self.packets = client, collections.defaultdict(list)

    def payloads(self, name):
        return [p.payload.decode() for p in self.packets.get(name, ())]

    def last(self):
        return {name: packets[-1].payload.decode() for name, packets in self.packets.items()}

    def count(self):
        return sum(len(packets) for packets in self.packets.values())

    def differences(self, want):
        """The topics whose last payload is not the wanted one."""
        last = self.last()
        return [name for name in want if last.get(name) != want[name]]

    def read(self, silence=0.02):
        """Reads and acknowledges messages until none has come for so many seconds."""
        while self.client.inbox:
            p = self.client.inbox.pop(0)
            self.packets[p.topic].append(p)

        while (p := self.client.recv(silence)) is not None:
            assert p.kind == PUBLISH, "packet of kind %d, reason 0x%02x" % (p.kind, p.reason)
            self.packets[p.topic].append(p)
            if p.qos == 1:
                self.client.send(PUBACK, 0, struct.pack(">H", p.pid))

    def read_until(self, condition, within=DEADLINE):
        """Returns whether the condition holds before the deadline."""
        end = time.monotonic() + within
        while not condition() and time.monotonic() < end:
            self.read()
        return condition()

    def wait_count(self, count):
        assert self.read_until(lambda: self.count() >= count), "%d of %d messages" % (self.count(), count)

    def wait_heard(self, name, payload, within=DEADLINE):
        assert self.read_until(lambda: payload in self.payloads(name), within), "no %r on %s" % (payload, name)

    def wait_shows(self, want, within=DEADLINE):
        """want: the payload of each topic."""
        self.read_until(lambda: not self.differences(want), within)
        wrong = self.differences(want)
        assert not wrong, "%d of %d topics are wrong, such as %s: %s" % (
            len(wrong), len(want), wrong[0], [payload[:20] for payload in self.payloads(wrong[0])])


def watch(node, topic_filter, qos=1, cid="", **kw):
    return Picture(subscribed(node, topic_filter, qos, cid, **kw))


def read_late_messages(*pictures):
    pictures[0].read(QUIET_SECONDS)
    for picture in pictures[1:]:
        picture.read()


def assert_end_with(want, *pictures):
    """Each picture becomes the wanted one, and no late message changes it."""
    for picture in pictures:
        picture.wait_shows(want)
    read_late_messages(*pictures)
    for picture in pictures:
        picture.wait_shows(want, within=0)


def stored(node, topic_filter, count):
    """The retained payloads of so many topics, as a new subscription gets them."""
    picture = watch(node, topic_filter)
    assert picture.read_until(lambda: len(picture.packets) >= count), "%d of %d topics" % (len(picture.packets), count)
    picture.client.disconnect()
    return picture.last()


def last_will(name, delay=0):
    """The retained will "offline" with QoS 1."""
    return name, "offline", 1, True, [(0x18, delay)] if delay else []


def device(node, name, birth_qos=1, birth="online"):
    """Connects a clean session with a new identifier and a will, and publishes its retained birth on the same topic."""
    c = connected(node, will=last_will(name))
    reason = c.publish(name, birth, birth_qos, retain=True)
    assert reason in (None, 0, 0x10), reason
    return c


def replicated_cluster(w):
    """Three nodes, of which any one may fail."""
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    return nodes
