"""The steps of greedy clients.  SPDX-License-Identifier: Apache-2.0"""
import asyncio
import contextlib

import operators
import streams
from plan import ADMIN_PORTS
from shapes import Shapes
from wire import Connection

PUBLISH_WINDOW = 100  # below the Receive Maximum of a node
BATCH_BYTES = 1 << 18
PACKET_BYTES_MAX = 8000000  # a node closes the connection at the header of a much larger packet
OPENING_MAX = 100  # further connections would overflow the backlog of a listener, and wait a second for the kernel
VISITORS = 8

# Bytes for each item, from "Sizing" in docs/LIMITS.md.
CONNECTION_BYTES, TLS_CONNECTION_BYTES, SESSION_BYTES, SUBSCRIPTION_BYTES, RETAINED_BYTES = 2400, 20480, 1024, 460, 270
RETAINED_PAYLOAD_BYTES_MAX = 512


class Load:
    """One pass through the steps of a plan. Each step is a method."""

    def __init__(self, plan, testbed, prefix):
        self.plan, self.testbed, self.shapes = plan, testbed, Shapes(plan, prefix)
        self.connections, self.subscribers, self.publishers = [], {}, {}
        self.items = {}  # by a key for each thing that the nodes were asked to keep: its fixed bytes, and those of its texts
        self.opening = asyncio.Semaphore(OPENING_MAX)
        self.mqtt_listener = "tcp" if plan.listener in ADMIN_PORTS else plan.listener

    async def for_each(self, numbers, work):
        """Runs work(number) for all at once."""
        async def attempt(number):
            with contextlib.suppress(OSError):  # a node may refuse or disconnect a greedy client at any time
                await work(number)
        await asyncio.gather(*map(attempt, numbers))

    async def open(self, number, listener, **options):
        """A connection to one of the nodes, in turn."""
        connection = Connection(listener)
        self.connections.append(connection)
        node = self.testbed.nodes[number % self.plan.nodes]
        async with self.opening:
            await connection.open(node.addresses[listener], self.plan.not_reading, **options)

        has_tls = listener in ("tls", "wss", "https")
        self.items["connection", listener, number] = (TLS_CONNECTION_BYTES if has_tls else CONNECTION_BYTES, 0)
        connection.has_fragments = self.plan.fragments
        return connection

    async def log_in(self, role, number, is_persistent=False, will_topic=None):
        connection = await self.open(number, self.mqtt_listener)
        request = self.shapes.connect(self.shapes.identifier(role, number), is_persistent, will_topic)
        self.items["session", role, number] = (SESSION_BYTES, len(request))
        await connection.request(request)
        return connection

    def note_subscriptions(self, owner, filters):
        self.items["subscriptions", owner] = (len(filters) * SUBSCRIPTION_BYTES, sum(len(f) + self.plan.id_length for f in filters))

    def note_retained(self, topic):
        kept = min(self.plan.payload + self.plan.property_bytes(), RETAINED_PAYLOAD_BYTES_MAX)
        self.items["retained", hash(topic)] = (RETAINED_BYTES, len(topic) + kept + self.plan.id_length)

    def close(self):
        for connection in self.connections:
            connection.close()

    async def connect(self):
        async def work(number):
            self.subscribers[number] = await self.log_in("s", number, self.plan.persistent)
        await self.for_each(range(self.plan.subscribers), work)

    async def send_filters(self, number, build):
        filters = self.shapes.filters(number)
        size = min(self.plan.filters_per_packet, PACKET_BYTES_MAX // (len(filters[-1]) + 8))
        self.note_subscriptions(number, filters)
        for at in range(0, len(filters), size):
            await self.subscribers[number].request(build(filters[at:at + size]))

    async def subscribe(self):
        async def work(number):
            await self.send_filters(number, self.shapes.subscribe)
            if self.plan.not_reading:
                self.subscribers[number].stop_reading()

            # Python cannot parse the messages of a large audience as fast as a node sends them.
            self.subscribers[number].discards_input = self.plan.qos == 0 and "resubscribe" not in self.plan.steps
        await self.for_each(list(self.subscribers), work)

    async def resubscribe(self):
        async def work(number):
            for _ in range(self.plan.repetition):
                await self.send_filters(number, self.shapes.unsubscribe)
                await self.send_filters(number, self.shapes.subscribe)
        await self.for_each(list(self.subscribers), work)

    async def leave(self):
        for connection in self.subscribers.values():
            connection.close()

    async def take_over(self):
        """Each subscriber connects again, at the next node, while its old connection is still open."""
        async def work(number):
            request = self.shapes.connect(self.shapes.identifier("s", number), self.plan.persistent)
            for turn in range(1, self.plan.repetition + 1):
                connection = await self.open(number + turn % self.plan.nodes, self.mqtt_listener)
                await connection.request(request)
        await self.for_each(range(self.plan.subscribers), work)

    async def publish(self):
        plan = self.plan
        batch_size = min(PUBLISH_WINDOW, BATCH_BYTES // (plan.payload + plan.property_bytes()) + 1)

        async def work(number):
            will_topic = self.shapes.topic(number) if plan.has_wills else None
            connection = self.publishers[number] = await self.log_in("p", number, will_topic=will_topic)
            connection.is_slow = plan.slow

            numbers = range(number, plan.messages, plan.publishers)
            for at in range(0, len(numbers), batch_size):
                batch = numbers[at:at + batch_size]
                if plan.retained:
                    for each in batch:
                        self.note_retained(self.shapes.topic(each))
                await connection.request(b"".join(self.shapes.publish(each, plan.qos) for each in batch), len(batch) if plan.qos else 0)

            if plan.not_finishing:
                await connection.write(connection.framed(self.shapes.publish(number, plan.qos))[:-1])
        await self.for_each(range(plan.publishers), work)

    async def store_wills(self):
        """Few publishers are connected at a time, so the memory for connections refuses none."""
        async def work(first):
            for number in range(first, self.plan.publishers, VISITORS):
                connection = await self.log_in("p", number, is_persistent=True, will_topic=self.shapes.topic(number))
                connection.close()
        await self.for_each(range(VISITORS), work)

    async def drop_publishers(self):
        """All lose their network at the same moment, which sets off their wills."""
        for connection in self.publishers.values():
            connection.close()

    async def replace_publishers(self):
        """All begin a new session at the same moment, which sets off the wills of the old ones."""
        successors = {}

        async def prepare(number):
            successors[number] = await self.open(number + 1, self.mqtt_listener)

        async def work(number):
            await successors[number].request(self.shapes.connect(self.shapes.identifier("p", number), is_plain=True))
        await self.for_each(range(self.plan.publishers), prepare)
        await self.for_each(list(successors), work)

    async def stream(self):
        await self.for_each(range(self.plan.connections), lambda number: streams.send_stream(self, number))

    async def request(self):
        await self.for_each(range(self.plan.connections), lambda number: operators.send_requests(self, number))
