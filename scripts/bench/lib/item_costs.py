"""Adds connections, subscriptions, sessions and retained topics to a broker.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import dataclasses
import os
import struct
import subprocess
import time
from typing import Callable

from lib.brokers import BILROSTD, MOSQUITTO, Broker, expect, field, new_broker, packet, wait_until

SETTLE_SECONDS = 15  # the storage engine waits for 5 calm seconds, and then the allocator keeps freed pages for 5 more
IDLE_SECONDS = 3
TOPIC = "site/device-%d/value-%d"
FILTERS_PER_PACKET, CLIENTS_AT_ONCE = 100, 50


def add_clients(broker: Broker, numbers: range, filters_each: int, is_clean: bool = True) -> int:
    """Connects clients that subscribe to filters of their own, and returns their number."""
    for first in range(0, len(numbers), CLIENTS_AT_ONCE):
        answers = {}
        for i in numbers[first:first + CLIENTS_AT_ONCE]:
            s = broker.connect("device-%d" % i, is_clean)
            answers[s] = packet(0x20, b"\0\0")
            qos = b"\0" if is_clean else b"\1"  # the clients acknowledge no message
            for at in range(0, filters_each, FILTERS_PER_PACKET):
                values, packet_id = range(filters_each)[at:at + FILTERS_PER_PACKET], struct.pack(">H", at + 1)
                s.sendall(packet(0x82, packet_id + b"".join(field(TOPIC % (i, k)) + qos for k in values)))
                answers[s] += packet(0x90, packet_id + qos * len(values))
        for s, expected in answers.items():
            expect(s, expected)
    return len(numbers)


def add_tls_connections(broker: Broker, count: int) -> int:
    before = broker.descriptors()
    command = broker.bench_command("conn --subscribers %d --hold 3600" % count, is_tls=True)
    broker.cleanup.callback(broker.cleanup.enter_context(subprocess.Popen(command)).kill)
    wait_until(lambda: broker.descriptors() >= before + count - 1, "the connections")  # `before` may include the probe
    return count


def add_offline_sessions(broker: Broker, count: int) -> int:
    """Leaves persistent sessions with one subscription each."""
    for first in range(0, count, 1000):
        with contextlib.ExitStack() as connections:
            add_clients(dataclasses.replace(broker, cleanup=connections), range(first, first + 1000), 1, is_clean=False)
    return count


def publish(broker: Broker, topics: list[str], is_retained: bool = False, window: int = 100) -> int:
    """Publishes 32 bytes with QoS 1 to each topic."""
    with broker.connect("publisher", True) as s:
        expect(s, packet(0x20, b"\0\0"))
        for first in range(0, len(topics), window):
            ids = {struct.pack(">H", i + 1): topic for i, topic in enumerate(topics[first:first + window])}
            s.sendall(b"".join(packet(0x32 + is_retained, field(ids[i]) + i + os.urandom(32)) for i in ids))
            expect(s, b"".join(packet(0x40, i) for i in ids))
    return len(topics)


@dataclasses.dataclass
class Item:
    add: Callable[[Broker], int]
    brokers: tuple[str, ...] = (BILROSTD, MOSQUITTO)


ITEMS = {
    "exact subscription": Item(lambda b: 1000 * add_clients(b, range(1000), 1000)),
    "retained topic of 32 bytes": Item(lambda b: publish(b, [TOPIC % (i, 0) for i in range(100000)], is_retained=True, window=20)),
    "idle connection": Item(lambda b: add_clients(b, range(15000), 0)),
    "connection with one subscription": Item(lambda b: add_clients(b, range(15000), 1)),
    "connection with TLS": Item(lambda b: add_tls_connections(b, 2000), (BILROSTD,)),
    "subscription of a persistent session": Item(lambda b: 100 * add_clients(b, range(4000), 100, is_clean=False), (BILROSTD,)),
    "offline session with one subscription": Item(lambda b: add_offline_sessions(b, 100000), (BILROSTD,)),
}


@dataclasses.dataclass
class Cost:
    count: int
    bytes: float
    peak: float
    cpu_us: float
    idle_percent: float


def measure(item: Item, program: str) -> Cost:
    with new_broker(program) as broker:
        time.sleep(1)
        empty, began = broker.memory("VmRSS"), broker.cpu_seconds()
        count = item.add(broker)
        if program != MOSQUITTO:  # it has no work in the background
            time.sleep(SETTLE_SECONDS - IDLE_SECONDS)
        calm = broker.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        return Cost(count, (broker.memory("VmRSS") - empty) / count, (broker.memory("VmHWM") - empty) / count,
                    (calm - began) * 1e6 / count, (broker.cpu_seconds() - calm) * 100 / IDLE_SECONDS)
