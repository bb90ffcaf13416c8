"""A device that leaves in a hurry loses nothing, and what it repeats has no second effect.
SPDX-License-Identifier: Apache-2.0"""
import struct

from api import admin_request, wait_detached
from clients import PERSISTENT, connected, publish_acked, subscribed
from connectors import queue_node
from mqtt import DISCONNECT, PUBACK, PUBLISH, PUBREC, SUBSCRIBE, Closed, props, text
from pictures import last_will, stored
from releases import wait_switched

MAXIMUM_PACKET_SIZE = 0x27


def in_one_segment(c, steps):
    """Sends all packets of these steps at once."""
    packets = []
    write, c.raw = c.raw, packets.append
    steps()
    c.raw = write
    write(b"".join(packets))


def test_packets_before_a_disconnect_come_before_the_next_connection(w):
    """The reading waits unread behind a SUBSCRIBE, while the sensor is already back."""
    n = queue_node(w, data=True)
    home = subscribed(n, "sensor/#", 1)
    for visit in range(20):
        sensor = connected(n, "sensor", will=last_will("sensor/dead"))

        def hurry():
            sensor.publish("status", "online", retain=True)
            sensor.send(SUBSCRIBE, 2, struct.pack(">H", 1) + props(()) + text("settings/%d" % visit) + b"\0")
            sensor.publish("sensor/reading", str(visit))
            sensor.send(DISCONNECT, 0, b"")
        in_one_segment(sensor, hurry)
        sensor.drop()

    assert [home.message() for _ in range(20)] == [("sensor/reading", str(visit)) for visit in range(20)]
    home.nothing()


def test_unread_disconnect_discards_the_will_when_the_broker_ends_the_connection(w):
    n = queue_node(w, config="tenants : { default : { MsgPubPerSec = 1; }; };\n")
    home, readings = subscribed(n, "dead", 1), subscribed(n, "reading", 0)
    sensor = connected(n, "sensor", will=last_will("dead"))

    def hurry():
        for i in range(1000):
            sensor.publish("reading", str(i))
        sensor.send(DISCONNECT, 0, b"")
    in_one_segment(sensor, hurry)
    readings.message()
    assert admin_request(n, "DELETE", "/kill", tenant_id="default", client_id="sensor", client_type="test")[0] == 200

    publish_acked(connected(n, "sensor"), "dead", "no will came before")
    assert home.message()[1] == "no will came before"


def test_persistent_session_keeps_the_qos_0_that_its_connection_has_not_sent(w):
    """A resumed session holds messages back for a moment, until its client has subscribed again."""
    n = queue_node(w)
    backend = connected(n)
    subscribed(n, "settings/#", 1, "device", **PERSISTENT).disconnect(wait=True)
    device = connected(n, "device", **PERSISTENT)
    for i in range(30):
        backend.publish("settings/%d" % i, "on")
    publish_acked(backend, "settings/last", "on")

    device.send(DISCONNECT, 0, b"")
    got = set(topics_until_closed(device))
    wait_detached(n.api, "device")
    device = connected(n, "device", **PERSISTENT)
    while len(got) < 31:
        got.add(device.message()[0])


def topics_until_closed(c):
    try:
        while True:
            packet = c.recv()
            if packet.kind == PUBLISH:
                yield packet.topic
    except Closed:
        return


def test_repeated_publish_of_qos_2_does_not_roll_the_retained_message_back(w):
    n = queue_node(w, data=True)
    wait_switched([n], [n.api])
    display = subscribed(n, "heating", 2)
    panel = connected(n, "panel", **PERSISTENT)
    panel.publish("heating", "18", 2, retain=True, pid=7, wait=False)
    assert display.message() == ("heating", "18")
    panel.drop()
    assert connected(n).publish("heating", "22", 2, retain=True) == 0

    panel = connected(n, "panel", **PERSISTENT)
    panel.publish("heating", "18", 2, retain=True, dup=True, pid=7, wait=False)
    assert panel.expect(PUBREC).reason == 0
    assert stored(n, "heating", 1) == {"heating": "22"}
    assert display.message() == ("heating", "22")
    display.nothing()


def test_repeated_qos_1_does_not_replace_the_qos_2_behind_it(w):
    n = queue_node(w, data=True)
    wait_switched([n], [n.api])
    display = subscribed(n, "heating", 2)
    for is_repeated in False, True:
        panel = connected(n, "panel", **PERSISTENT)
        panel.publish("heating", "18", 1, retain=True, dup=is_repeated, pid=1, wait=False)
        panel.publish("heating", "22", 2, retain=True, dup=is_repeated, pid=2, wait=False)
        assert panel.expect(PUBACK).reason == 0 and panel.expect(PUBREC).reason == 0
        panel.drop()
        assert [display.message()[1] for _ in range(2)] == ["18", "22"]
    assert stored(n, "heating", 1) == {"heating": "22"}


def test_known_packet_identifier_with_other_content_is_a_new_message(w):
    """The device has lost its power before a PUBREL, and counts from 1 again."""
    n = queue_node(w, data=True)
    wait_switched([n], [n.api])
    home = subscribed(n, "#", 2, "home", **PERSISTENT)
    device = connected(n, "device", **PERSISTENT)
    device.publish("reading", "7", 2, pid=1, wait=False)
    device.expect(PUBREC)
    device.drop()

    assert connected(n, "device", **PERSISTENT).publish("status", "online", 2, retain=True, pid=1) == 0
    assert [home.message() for _ in range(2)] == [("reading", "7"), ("status", "online")]
    assert stored(n, "status", 1) == {"status": "online"}


def test_upload_whose_end_is_still_in_the_send_buffer_comes_before_the_next_connection(w):
    n = queue_node(w, data=True)
    gateway = connected(n, "gateway", will=last_will("line"))
    for i in range(8000):
        gateway.publish("line", str(i).ljust(1000), retain=True)
    gateway.send(DISCONNECT, 0, b"")
    gateway.drop()

    connected(n, "gateway")
    assert stored(n, "line", 1)["line"].strip() == "7999"


def test_sleeper_gets_the_correction_of_its_last_visit(w):
    """QoS 1 comes out of the backlog before the older QoS 0, and the device is gone before the comparison."""
    n = queue_node(w, data=True)
    wait_switched([n], [n.api])
    backend = connected(n)
    subscribed(n, "device/#", 1, "device", **PERSISTENT).disconnect(wait=True)
    wait_detached(n.api, "device")
    for _ in range(300):
        backend.publish("device/log", "line")
    backend.publish("device/setting", "old", retain=True)
    assert backend.publish("device/setting", "new", 1, retain=True) == 0

    device = connected(n, "device", **PERSISTENT)
    while device.message() != ("device/setting", "old"):
        pass
    device.disconnect()
    device = connected(n, "device", **PERSISTENT)
    assert device.message() == ("device/setting", "new")


def test_skipped_message_does_not_return_with_the_next_connection(w):
    """The second message is too large for the first connection only, and the first one stays unacknowledged."""
    n = queue_node(w)
    small = dict(clean=False, p=PERSISTENT["p"] + [(MAXIMUM_PACKET_SIZE, 100)])
    device, backend = subscribed(n, "commands", 1, "device", **small), connected(n)
    for payload in "1", "2" * 100, "3":
        publish_acked(backend, "commands", payload)
    assert [device.recv().payload for _ in range(2)] == [b"1", b"3"]
    device.disconnect(wait=True)

    device = connected(n, "device", **PERSISTENT)
    assert [device.message()[1] for _ in range(2)] == ["1", "3"]


def test_ordered_group_keeps_the_order_between_qos_1_and_2(w):
    n = queue_node(w)
    worker, publisher = subscribed(n, "$share/$ordered:g/jobs", 2, "worker", **PERSISTENT), connected(n)
    for i in range(20):
        publisher.publish("jobs", str(i), 2 - i % 2, wait=False)
    assert [worker.message()[1] for _ in range(20)] == [str(i) for i in range(20)]
