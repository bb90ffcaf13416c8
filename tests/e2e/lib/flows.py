"""Devices that keep sending, and measure how long they wait.  SPDX-License-Identifier: Apache-2.0"""
import threading
import time

from clients import PERSISTENT
from failures import reason_of
from mqtt import Closed
from names import topic, unique_name
from visits import publish, receive

PAUSE_SECONDS = 0.1


class Flow(threading.Thread):
    """A device at one node of a virtual cluster sends messages to a persistent subscriber at another, for a `with` block.
    Neither client reconnects. A wait lasts until the PUBACK and the message have both arrived."""

    def __init__(self, nodes, source, target, size=20, retain=False):
        super().__init__(daemon=True)
        self.topic, self.size, self.retain = topic("flow"), size, retain
        self.subscriber = nodes.client(target, unique_name("reader"), **PERSISTENT)
        assert self.subscriber.subscribe((self.topic, 1)) == [1]
        self.publisher = nodes.client(source, unique_name("device"), **PERSISTENT)
        self.messages = []  # for each one, the time when it was sent and when it arrived; None while it is on its way
        self.failure, self.is_over = None, False

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.is_over = True
        self.publisher.drop()
        self.subscriber.drop()

    def run(self):
        try:
            while not self.is_over:
                payload, times = b"%0*d" % (self.size, len(self.messages)), [time.monotonic(), None]
                self.messages.append(times)
                publish(self.publisher, self.topic, payload, self.retain)
                receive(self.subscriber, payload)
                times[1] = time.monotonic()
                time.sleep(PAUSE_SECONDS)
        except (AssertionError, Closed, OSError) as error:
            self.failure = reason_of(error)

    def longest_wait(self, since):
        """Counts only the time after `since`. A message on its way counts with its age."""
        now = time.monotonic()
        return max([0] + [(arrived_at or now) - max(sent_at, since) for sent_at, arrived_at in self.messages])


def assert_flowing(flows, since, wait_max):
    """No client has lost its connection, or has waited longer since then."""
    assert [flow.failure for flow in flows if flow.failure] == []
    waits = [round(flow.longest_wait(since), 1) for flow in flows]
    assert max(waits) <= wait_max, "the clients have waited %s s" % waits
