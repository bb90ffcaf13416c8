"""Random everyday scenarios, in which three nodes must deliver what the model of a single broker delivers.
SPDX-License-Identifier: Apache-2.0

MODEL_SEEDS="FROM COUNT" selects other scenarios."""
import os
import random
import select
import struct
import time
from case_runner import slow
from collections import Counter

import model
from clusters import wait_three_voters
from model import Message
from mqtt import (DEADLINE, PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, SUBSCRIBE, UNSUBACK,
                  UNSUBSCRIBE, Client, text)
from names import topic

CLIENTS, STEPS = 4, 40
OBSERVER = CLIENTS  # subscribes to all topics, so that a step ends only after its will was published
FILTERS = ("room", "room/lamp", "room/+", "room/#", "+/lamp", "+/+/state", "#", "hall/lamp/#")
TOPICS = ("room", "room/lamp", "room/lamp/state", "room/door/state", "hall/lamp", "hall")
SESSION_EXPIRY = 0x11


class Connection:
    """Sends the packets of a step in one write, and counts the answers that it still expects."""

    def __init__(self, port, version, prefix):
        self.client, self.prefix = Client(port, version), prefix
        self.no_properties = b"\0" if version == 5 else b""
        self.unanswered = 0
        self.output = []

    def hold_output(self):
        self.client.raw = self.output.append

    def flush(self):
        self.client.s.sendall(b"".join(self.output))
        self.output.clear()

    def request(self, kind, body):
        self.client.send(kind, 2, struct.pack(">H", self.client.next_pid()) + self.no_properties + body)
        self.unanswered += 1

    def subscribe(self, topic_filter, options):
        self.request(SUBSCRIBE, text(self.prefix + topic_filter) + bytes([options]))

    def unsubscribe(self, topic_filter):
        self.request(UNSUBSCRIBE, text(self.prefix + topic_filter))

    def publish(self, message):
        self.client.publish(self.prefix + message.topic, message.payload, message.qos, message.retain, wait=False)
        self.unanswered += message.qos > 0

    def barrier(self):
        """The answer to this publish shows that earlier ones of QoS 0 have been routed."""
        self.client.publish("barrier", "", 1, wait=False)
        self.unanswered += 1

    def ping(self):
        """The answer shows that the broker has read all acknowledgements."""
        self.client.send(PINGREQ, 0, b"")
        self.unanswered += 1

    def receive(self):
        """Handles the packets that have arrived; returns the messages among them."""
        messages = []
        while (packet := self.client.recv(0.001)) is not None:
            packet_id = struct.pack(">H", packet.pid)
            assert max(getattr(packet, "codes", None) or [packet.reason]) < 0x80, vars(packet)
            if packet.kind == PUBLISH:
                messages.append(Message(packet.topic[len(self.prefix):], packet.payload.decode(), packet.qos, packet.retain))
                if packet.qos:
                    self.client.send(PUBACK if packet.qos == 1 else PUBREC, 0, packet_id)
                self.unanswered += packet.qos == 2
            elif packet.kind == PUBREC:
                self.client.send(PUBREL, 2, packet_id)
            else:
                assert packet.kind in (PUBACK, PUBREL, PUBCOMP, SUBACK, UNSUBACK, PINGRESP), vars(packet)
                if packet.kind == PUBREL:
                    self.client.send(PUBCOMP, 0, packet_id)
                self.unanswered -= 1
        self.flush()
        return messages


class Scenario:
    """Applies each step to the cluster and to the model, and compares the messages of all clients."""

    def __init__(self, nodes, seed):
        self.nodes, self.rng, self.prefix = nodes, random.Random(seed), topic("model") + "/"
        self.broker, self.connections, self.history = model.Broker(), {}, []
        self.seed = seed
        self.optional = {i: Counter() for i in range(CLIENTS + 1)}  # messages that may still come

    def describe(self, i):
        return "seed %d, client %d with %s, after these steps:\n%s" % (
            self.seed, i, self.broker.sessions[i].subscriptions, "\n".join(map(str, self.history[-5:])))

    def random_message(self, may_retain=True):
        retain = may_retain and self.rng.random() < .35
        payload = "" if retain and self.rng.random() < .2 else "%d.%d" % (len(self.history), self.rng.getrandbits(24))
        return Message(self.rng.choice(TOPICS), payload, self.rng.randrange(3), retain)

    def connect(self, i, is_clean, will):
        version = 4 + i % 2
        is_persistent = self.rng.random() < .8 if version == 5 else not is_clean
        self.history.append((i, "connect", is_clean, is_persistent, will))
        old, new = self.connections.get(i), Connection(self.rng.choice(self.nodes).port, version, self.prefix)
        ack = new.client.connect(self.prefix + str(i), is_clean, will=will and (self.prefix + will.topic, *will[1:]),
                                 p=[(SESSION_EXPIRY, 600)] if is_persistent else ())
        new.hold_output()
        self.connections[i] = new
        assert ack.present == self.broker.connect(i, is_clean, is_persistent, will), self.describe(i)
        if old:
            old.client.drop()
        else:  # a QoS 0 message is lost if it goes to a connection whose end the store does not know yet
            queue = self.broker.sessions[i].queue
            self.optional[i] += Counter(message for message in queue if message.qos == 0)
            queue[:] = [message for message in queue if message.qos > 0]

    def send(self, i, packets):
        self.history.append((i, packets))
        for name, *arguments in packets:
            getattr(self.connections[i], name)(*arguments)
            getattr(self.broker, name)(i, *arguments)
        self.connections[i].barrier()
        self.connections[i].flush()

    def random_packets(self, i):
        """Up to five. DIFFERENCES allows several results when a topic is retained and subscribed to at once."""
        kinds = self.rng.choices(("subscribe", "unsubscribe", "publish"), (4, 1, 6), k=self.rng.choice((1, 1, 2, 3, 5)))
        for kind in kinds:
            if kind == "subscribe":
                options = self.rng.choice((0, 0, model.NO_LOCAL, model.RETAIN_AS_PUBLISHED, model.RETAINED_IF_NEW << 4,
                                           model.RETAINED_NEVER << 4)) if i % 2 else 0
                yield kind, self.rng.choice(FILTERS), options | self.rng.randrange(3)
            elif kind == "unsubscribe":
                yield kind, self.rng.choice(FILTERS)
            else:
                yield kind, self.random_message(may_retain="subscribe" not in kinds)

    def end_connection(self, i, has_disconnect):
        self.history.append((i, "disconnect" if has_disconnect else "drop"))
        connection = self.connections.pop(i)
        del connection.client.raw
        if has_disconnect:
            connection.client.disconnect(wait=True)
            self.broker.disconnect(i)
        else:
            connection.client.drop()
            self.broker.close(i)

    def compare(self):
        """Waits for the messages of the model and for all answers. Any other message is an error, also in a later step."""
        missing, deadline = {i: Counter(self.broker.take(i)) for i in self.connections}, time.monotonic() + DEADLINE
        while waiting := [i for i, c in self.connections.items() if c.unanswered or +missing[i]]:
            assert time.monotonic() < deadline, "missing: %s; %s" % (+missing[waiting[0]], self.describe(waiting[0]))
            readable = select.select([c.client.s for c in self.connections.values()], [], [], 0.1)[0]
            for i, connection in self.connections.items():
                for message in connection.receive() if connection.client.s in readable or connection.client.buf else ():
                    expected = missing[i] if missing[i][message] > 0 else self.optional[i]
                    assert expected[message] > 0, "unexpected: %s; %s" % (message, self.describe(i))
                    expected[message] -= 1

    def ping(self, i):
        self.connections[i].ping()
        self.connections[i].flush()
        self.compare()

    def step(self):
        i, choice = self.rng.randrange(CLIENTS), self.rng.random()
        if i in self.connections and choice < .75:
            self.send(i, list(self.random_packets(i)))
            return
        if i in self.connections:
            self.ping(i)
        if i in self.connections and choice < .9:
            self.end_connection(i, has_disconnect=choice < .82)
        else:
            will = self.random_message()._replace(payload="will %d" % len(self.history))
            self.connect(i, is_clean=self.rng.random() < .3, will=will if self.rng.random() < .6 else None)

    def run(self):
        self.connect(OBSERVER, is_clean=True, will=None)
        self.send(OBSERVER, [("subscribe", "#", 1)])
        self.compare()
        for _ in range(STEPS):
            self.step()
            self.compare()
        for i in list(self.connections):
            self.ping(i)
        for i in list(self.connections):
            self.end_connection(i, has_disconnect=True)


@slow("plays many random scenarios")
def test_random_scenarios_match_a_single_broker(w):
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    first, count = map(int, os.environ.get("MODEL_SEEDS", "1 20").split())
    for seed in range(first, first + count):
        Scenario(nodes, seed).run()
