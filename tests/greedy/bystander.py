"""Devices of another tenant and an operator, who must not notice the load.  SPDX-License-Identifier: Apache-2.0

They have their own process, so the Python of the load cannot delay them. A wait does not include the time for which their
thread was ready to run but had no processor. All other time counts, whatever the node did meanwhile."""
import contextlib
import http.client
import json
import multiprocessing
import os
import threading
import time

from deadlines import DEADLINE, scaled
from mqtt import Closed, Refused, StrictClient
from operators import CONSOLE_HEADER
from shapes import SESSION_EXPIRY
from testbed import OTHER_TENANT, call, client_token, operator_token

WAIT_SECONDS_MAX = scaled(1)
PAUSE = 0.1
MESSAGES_PER_CONNECTION = 5
FAILURES = (Closed, Refused, AssertionError, OSError, http.client.HTTPException)


def log_in(node, name, is_persistent=False):
    client = StrictClient(node.port, 5)
    client.connect(name, clean=not is_persistent, user="token", password=client_token(OTHER_TENANT, name),
                   p=[(SESSION_EXPIRY, 3600 * is_persistent)])
    return client


def own_clock(thread):
    """Seconds, without those in which this thread has waited for a processor."""
    with open("/proc/self/task/%d/schedstat" % thread) as f:
        return time.monotonic() - int(f.read().split()[1]) / 1e9


class Visitor(threading.Thread):
    """Repeats visit() until it fails or is stopped."""

    def __init__(self, name, report):
        super().__init__(name=name, daemon=True)
        self.report = report
        self.stopping, self.has_visited = threading.Event(), threading.Event()
        self.activity, self.began = "start", None

    @contextlib.contextmanager
    def timed(self, activity):
        self.activity, self.began = activity, own_clock(self.native_id)
        yield
        self.check_wait("has waited")
        self.began = None

    def check_wait(self, verb):
        began = self.began
        if began is not None and (wait := own_clock(self.native_id) - began) >= WAIT_SECONDS_MAX:
            self.report("bystander waits", "%s %s %.1f s for %s" % (self.name, verb, wait, self.activity))

    def run(self):
        try:
            while not self.stopping.is_set():
                self.visit()
                self.has_visited.set()
                self.stopping.wait(PAUSE)
            self.finish()
        except FAILURES as e:
            self.began = None
            self.report("bystander refused", "%s, instead of %s: %s %s" % (self.name, self.activity, type(e).__name__, e))
        self.has_visited.set()

    def finish(self):
        """Runs once, after the load."""


class Device(Visitor):
    """A publisher at one node, and a subscriber at the next one that reconnects now and then."""

    def __init__(self, name, report, nodes, is_persistent):
        super().__init__(name, report)
        self.nodes, self.is_persistent = nodes, is_persistent
        self.publisher = self.subscriber = None
        self.topic, self.count = "%s/%d" % (name, os.getpid()), 0

    def connect_subscriber(self):
        with self.timed("CONNACK"):
            self.subscriber = log_in(self.nodes[1], self.topic, self.is_persistent)

        # A persistent session must still have its subscription.
        if self.count == 0 or not self.is_persistent:
            with self.timed("SUBACK"):
                self.subscriber.subscribe((self.topic, 1))

    def visit(self):
        if self.count == 0:
            self.publisher = log_in(self.nodes[0], self.topic + "/publisher")
            self.connect_subscriber()

        self.count += 1
        is_reconnecting = self.count % MESSAGES_PER_CONNECTION == 0
        if is_reconnecting:
            self.subscriber.disconnect()
            if not self.is_persistent:
                self.connect_subscriber()

        with self.timed("PUBACK"):
            self.publisher.publish(self.topic, str(self.count), qos=1)
        if is_reconnecting and self.is_persistent:
            self.connect_subscriber()

        with self.timed("its message"):
            while int(self.subscriber.message()[1]) < self.count:  # QoS 1 may repeat earlier ones
                pass


class Sender(Visitor):
    """Sends to a device that is absent during the whole load, and counts the acknowledged messages."""

    def __init__(self, report, node, acknowledged):
        super().__init__("the sender to an absent device", report)
        self.node, self.acknowledged, self.publisher = node, acknowledged, None

    def visit(self):
        if self.publisher is None:
            absent = log_in(self.node, "absent", is_persistent=True)
            absent.subscribe(("absent", 1))
            absent.disconnect(wait=True)
            self.publisher = log_in(self.node, "sender")

        with self.timed("PUBACK"):
            self.publisher.publish("absent", str(self.acknowledged.value).ljust(1000), qos=1)
        self.acknowledged.value += 1


class Operator(Visitor):
    """Asks /readyz as a load balancer does, and stays signed in to the console."""

    def __init__(self, name, report, node):
        super().__init__(name, report)
        self.node, self.cookie = node, None

    def ask(self, method, path, headers, body=None):
        with self.timed("an answer to " + path):
            response = call(self.node, method, path, headers, body)
        if response.status != 200:
            raise Refused("%d %s" % (response.status, response.content[:200].decode().strip()))
        return response

    def visit(self):
        if self.cookie is None:
            body = json.dumps({"token": operator_token("bystander", "cluster-admin")})
            self.cookie = self.ask("POST", "/console/session", CONSOLE_HEADER, body).getheader("Set-Cookie").split(";")[0]

        self.ask("GET", "/readyz", {})
        self.stopping.wait(2 * PAUSE)

    def finish(self):
        """The session was unused meanwhile, so it is the first one that the sign-ins of others could displace."""
        self.ask("GET", "/stores", {**CONSOLE_HEADER, "Cookie": self.cookie})


class Bystander:
    """The process of all visitors. The constructor returns when each has been served once."""

    def __init__(self, nodes, sends_to_absent):
        self.nodes, self.sends_to_absent = nodes, sends_to_absent
        context = multiprocessing.get_context("fork")
        self.complaints, self.acknowledged = context.SimpleQueue(), context.RawValue("q", 0)
        self.is_served, self.is_stopping = context.Event(), context.RawValue("b", False)
        self.process = context.Process(target=self.main, daemon=True)
        self.process.start()
        assert self.is_served.wait(2 * DEADLINE), "the bystander does not start"

    def main(self):
        def report(kind, text):
            self.complaints.put((kind, text))

        visitors = [Sender(report, self.nodes[0], self.acknowledged)] * self.sends_to_absent
        for number, (node, following) in enumerate(zip(self.nodes, self.nodes[1:] + self.nodes[:1]), 1):
            visitors += [Device("clean%d" % number, report, (node, following), is_persistent=False),
                         Device("persistent%d" % number, report, (node, following), is_persistent=True),
                         Operator("operator%d" % number, report, node)]

        for visitor in visitors:
            visitor.start()
        for visitor in visitors:
            visitor.has_visited.wait()
        self.is_served.set()

        while not self.is_stopping.value and multiprocessing.parent_process().is_alive():
            time.sleep(PAUSE / 5)
        for visitor in visitors:
            visitor.stopping.set()

        # A message that is lost, or a node that hangs, leaves a visitor waiting.
        end = time.monotonic() + 1.5 * WAIT_SECONDS_MAX
        for visitor in visitors:
            visitor.join(max(end - time.monotonic(), 0))
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has ended
                visitor.check_wait("still waits after")

    def stop(self):
        """Returns the kind and the text of each complaint."""
        self.is_stopping.value = True
        self.process.join(DEADLINE)
        assert self.process.exitcode == 0, "the process of the bystander has failed"

        complaints = []
        while not self.complaints.empty():
            complaints.append(self.complaints.get())
        return complaints

    def missing_messages(self):
        """The absent device returns. Gives the number of acknowledged messages that it does not get."""
        missing = set(range(self.acknowledged.value))
        device = log_in(self.nodes[-1], "absent", is_persistent=True)

        # The queue keeps the order, so nothing follows this message.
        device.publish("absent", "-1", qos=1)
        with contextlib.suppress(AssertionError):  # a full disk may drop that one too
            while (number := int(device.message(5 * WAIT_SECONDS_MAX)[1])) >= 0:
                missing.discard(number)
        device.disconnect()
        return len(missing)
