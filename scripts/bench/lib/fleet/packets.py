"""Each kind of packet, sent by some hundred devices of the fleet.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
from typing import Callable

from lib.fleet.device import (COMMON_TOPIC, CONNACK, DAY_SECONDS, DISCONNECT, PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREL, SUBACK,
                              UNSUBACK, Client, Device)
from lib.fleet.fleet import BACKEND, Fleet
from lib.fleet.meter import Scope

DEVICES, ROUNDS = 300, 3

# The name, what each device sends, and the packets that it then waits for. It acknowledges each message.
EXCHANGES: list[tuple[str, Callable[[Device], None], tuple[int, ...]]] = [
    ("PINGREQ", lambda d: d.send(PINGREQ), (PINGRESP,)),
    ("SUBSCRIBE again to the own topic", lambda d: d.subscribe(d.own_topic), (SUBACK,)),
    ("SUBSCRIBE again to the common topic", lambda d: d.subscribe(COMMON_TOPIC), (SUBACK,)),
    ("UNSUBSCRIBE from the common topic", lambda d: d.unsubscribe(COMMON_TOPIC), (UNSUBACK,)),
    ("SUBSCRIBE to the common topic", lambda d: d.subscribe(COMMON_TOPIC), (SUBACK,)),
    ("SUBSCRIBE to a retained state", lambda d: d.subscribe(d.state_topic), (SUBACK, PUBLISH)),
    ("UNSUBSCRIBE from it", lambda d: d.unsubscribe(d.state_topic), (UNSUBACK,)),
    ("SUBSCRIBE to a shared subscription", lambda d: d.subscribe("$share/g/" + d.own_topic), (SUBACK,)),
    ("UNSUBSCRIBE from a shared subscription", lambda d: d.unsubscribe("$share/g/" + d.own_topic), (UNSUBACK,)),
    ("PUBLISH of QoS 0", lambda d: d.publish(d.own_topic, 0), (PUBLISH,)),
    ("PUBLISH of QoS 1, PUBACK", lambda d: d.publish(d.own_topic, 1), (PUBACK, PUBLISH)),
    ("PUBLISH of QoS 2, PUBREC, PUBREL, PUBCOMP", lambda d: d.publish(d.own_topic, 2), (PUBCOMP, PUBREL)),
    ("PUBLISH of a retained state", lambda d: d.publish(d.state_topic, is_retained=True), (PUBACK,)),
]


def exchange(devices: list[Device], send: Callable[[Device], None], *answers: int) -> None:
    for device in devices:
        send(device)
    for device in devices:
        if answers:
            device.expect(*answers)


def leave(devices: list[Device], reason: bytes) -> None:
    exchange(devices, lambda d: d.send(DISCONNECT, reason))
    for device in devices:
        while device.socket.recv(4096):
            pass
        device.close()


def measure_round(fleet: Fleet, backend: Client) -> None:
    numbers = fleet.take_absent(DEVICES)

    def step(name: str) -> contextlib.AbstractContextManager[None]:
        return fleet.meter.step(name, Scope.ONE, DEVICES)

    def open_sockets() -> list[Device]:
        return [Device(fleet.ports[number % len(fleet.ports)], number) for number in numbers]

    with step("CONNECT"):
        devices = open_sockets()
        exchange(devices, lambda d: d.connect(DAY_SECONDS), CONNACK)
    for name, send, answers in EXCHANGES:
        with step(name):
            exchange(devices, send, *answers)
    with fleet.meter.step("PUBLISH to a group of 100", Scope.ONE, 30):
        for device in devices[:30]:
            backend.publish(device.group_topic)
            backend.expect(PUBACK)
    with step("DISCONNECT"):
        leave(devices, b"")

    with step("CONNECT with Clean Start, and subscribing anew"):
        devices = open_sockets()
        exchange(devices, lambda d: d.connect(0, is_clean_start=True), CONNACK)
        exchange(devices, Device.announce, SUBACK, PUBACK)
    with step("DISCONNECT with the will"):
        leave(devices, b"\4")

    with step("CONNECT with AUTH"):
        devices = open_sockets()
        exchange(devices, Device.begin_scram)
        exchange(devices, Device.end_scram, CONNACK)
    leave(devices, b"\4")


def measure_broadcast(fleet: Fleet, backend: Client, name: str) -> None:
    with fleet.meter.step(name, Scope.MANY):
        backend.publish(COMMON_TOPIC)
        backend.expect(PUBACK)
        for device in fleet.connected:
            device.expect(PUBLISH)
        fleet.meter.wait_calm()


def measure_packets(fleet: Fleet) -> None:
    with contextlib.closing(Client(fleet.ports[0], BACKEND)) as backend:
        backend.connect()
        backend.expect(CONNACK)
        for _ in range(ROUNDS):
            measure_round(fleet, backend)

        measure_broadcast(fleet, backend, "PUBLISH to all devices")

        with fleet.meter.step("SUBSCRIBE to all retained states", Scope.MANY):
            backend.subscribe("state/#", qos=1)
            for _ in range(fleet.size):
                backend.expect(PUBLISH)
        backend.unsubscribe("state/#")
        backend.expect(UNSUBACK)
