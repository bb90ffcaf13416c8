"""Thousands of stored sessions with one common topic.  SPDX-License-Identifier: Apache-2.0"""
from mqtt import CONNACK, SUBACK, SUBSCRIBE, Client, text

CONNECTING = 200  # devices at a time
SEVERAL_STEPS = 5000  # devices; a step of a broadcast has 2048


def store_fleet(port, topic, count=SEVERAL_STEPS, host="127.0.0.1"):
    """Each device subscribes with QoS 1 and leaves. Returns their names."""
    names = ["%s-%d" % (topic, number) for number in range(count)]
    for first in range(0, count, CONNECTING):
        devices = []
        for name in names[first:first + CONNECTING]:
            devices.append(Client(port, 4, host))
            devices[-1].connect(name, clean=False, ok=False)
            devices[-1].send(SUBSCRIBE, 2, b"\0\1" + text(topic) + b"\1")

        for c in devices:
            assert c.expect(CONNACK).reason == 0 and c.expect(SUBACK).codes == [1]
            c.disconnect()
    return names
