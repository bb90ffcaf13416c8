"""A client waits only for what needs the disk.  SPDX-License-Identifier: Apache-2.0"""
import struct

from api import with_api
from clients import PERSISTENT, assert_delivered, connected, subscribed
from clusters import wait_replicated
from disks import HANGS, delay_disk, store_metric, with_adjustable_disk
from mqtt import PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, SUBSCRIBE, text
from waiting import retry, until

NO_SUBSCRIBERS = 0x10


def prepare(n):
    n.api = with_api(n)
    with_adjustable_disk(n)


def three_nodes(w):
    nodes = w.cluster(3, prepare=prepare)
    wait_replicated(nodes)
    return nodes


def commands(nodes):
    return sum(store_metric(n, "proposals_total") for n in nodes)


def test_requests_with_fresh_reply_topics_need_no_commands(w):
    nodes = three_nodes(w)
    caller, responders = connected(nodes[0]), [connected(n) for n in nodes]

    def request(number):
        reply = "reply/%d/result" % number
        assert caller.subscribe((reply, 1)) == [1]
        assert_delivered(responders[number % 3], reply, caller)
        assert caller.unsubscribe(reply) == [0]

    for number in range(30):
        request(number)
    before = commands(nodes)
    for number in range(30, 230):
        request(number)
    assert commands(nodes) - before < 40  # 400 without a wide route; the nodes have some of their own

    # The subscriptions that last get their own routes, and the wide one goes.
    assert caller.subscribe(("reply/last/result", 1)) == [1]
    until(lambda: responders[1].publish("reply/other/result", "x", 1) == NO_SUBSCRIBERS)
    assert_delivered(responders[1], "reply/last/result", caller)


def test_wide_route_that_attracts_a_stream_goes_although_filters_keep_coming(w):
    nodes = three_nodes(w)
    visitor, camera = connected(nodes[0]), connected(nodes[1])
    for number in range(30):
        assert visitor.subscribe(("site/%d" % number, 1)) == [1]
    assert camera.publish("site/camera", "x", 1) == 0

    def is_unwanted():
        assert visitor.subscribe(("site/again", 1)) == [1] and visitor.unsubscribe("site/again") == [0]
        return camera.publish("site/camera", b"x" * 200000, 1) == NO_SUBSCRIBERS

    until(is_unwanted)
    for number in range(30):
        assert_delivered(camera, "site/%d" % number, visitor)


def test_many_subscribes_are_in_progress_together(w):
    n = three_nodes(w)[0]
    dashboard = connected(n, "dashboard", **PERSISTENT)
    before = commands([n])
    delay_disk(n, "sync", HANGS)
    for number in range(1, 501):
        dashboard.send(SUBSCRIBE, 2, struct.pack(">HB", number, 0) + text("state/%d" % number) + b"\1")
    until(lambda: commands([n]) >= before + 500)

    delay_disk(n, "sync", 0)
    assert sorted(dashboard.expect(SUBACK).pid for _ in range(500)) == list(range(1, 501))


def test_repeated_subscription_writes_nothing_and_still_gets_its_retained_message(w):
    nodes = three_nodes(w)

    def visit(number, qos=1):
        return subscribed(nodes[number % 3], "down/sensor", qos, "sensor", **PERSISTENT)

    visit(0).disconnect(wait=True)
    device = connected(nodes[1], "sensor", **PERSISTENT)
    before = commands(nodes)
    for _ in range(100):
        assert device.subscribe(("down/sensor", 1)) == [1]
    assert commands(nodes) - before < 20
    device.disconnect(wait=True)

    operator = connected(nodes[2])
    operator.publish("down/sensor", "settings", 1, retain=True)
    for number, qos in enumerate([1, 1, 0, 1]):
        device = visit(number, qos)
        message = device.expect(PUBLISH)
        while not message.retain:  # the queued one, perhaps once more
            message = device.expect(PUBLISH)
        assert (message.payload, message.qos) == (b"settings", qos)
        device.disconnect(wait=True)


def publish_while_disks_hang(nodes, step):
    """A meter sends readings until its node knows the step of its identifiers. Returns it with its open identifier."""
    meter, display = connected(nodes[0], "meter", **PERSISTENT), subscribed(nodes[1], "reading", 2)
    ids = [(65533 + step * i) % 65535 + 1 for i in range(5)]
    for pid in ids[:-1]:
        meter.publish("reading", "usual", 2, pid=pid)
        assert display.message() == ("reading", "usual")

    for n in nodes:
        delay_disk(n, "sync", HANGS)
    meter.publish("reading", "early", 2, pid=ids[-1], wait=False)
    assert display.message() == ("reading", "early")
    meter.nothing()
    return meter, display, ids[-1]


def test_qos2_of_a_client_that_waits_is_routed_while_its_packet_identifier_is_stored(w):
    nodes = three_nodes(w)
    for step in (1, 0, 2):
        meter, display, pid = publish_while_disks_hang(nodes, step)
        for n in nodes:
            delay_disk(n, "sync", 0)
        assert meter.expect(PUBREC).pid == pid
        meter.send(PUBREL, 2, struct.pack(">H", pid))
        meter.expect(PUBCOMP)
        meter.disconnect(wait=True)
        display.disconnect(wait=True)


def test_qos2_that_was_routed_early_may_be_repeated_behind_other_messages(w):
    """Paho for Go repeats messages in the order of a hash table, and beside new ones."""
    nodes = three_nodes(w)
    _, display, pid = publish_while_disks_hang(nodes, step=1)
    nodes[0].kill()
    for n in nodes[1:]:
        delay_disk(n, "sync", 0)

    meter = retry(lambda: connected(nodes[2], "meter", **PERSISTENT))
    for other in range(100, 120):
        meter.publish("reading", "other", 2, pid=other, dup=True)
        assert display.message() == ("reading", "other")
    meter.publish("reading", "early", 2, pid=pid, dup=True)
    meter.publish("reading", "last", 2, pid=pid)
    assert display.message() == ("reading", "last")
