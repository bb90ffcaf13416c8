"""The last retained message that a subscriber gets on a topic is the stored one.  SPDX-License-Identifier: Apache-2.0"""
import struct

from api import wait_detached
from case_runner import slow
from clients import PERSISTENT, answers_ping, connected, publish_acked, small_buffer_client, subscribed
from connectors import queue_node
from mqtt import PUBACK, PUBLISH
from pictures import QUIET_SECONDS, Picture, assert_end_with, device, last_will, read_late_messages, stored, watch
from waiting import assert_equal, retry

RECEIVE_MAXIMUM, SUBSCRIPTION_IDENTIFIER = 0x21, 0x0B
SMALL_WINDOW = dict(clean=False, p=PERSISTENT["p"] + [(RECEIVE_MAXIMUM, 5)])


def test_birth_does_not_pass_a_will_that_waits_for_the_window(w):
    """The window of a clean subscriber is full, so the will with QoS 1 waits. The birth with QoS 0 must wait behind it,
    while a message without RETAIN passes it."""
    n = w.node().start()
    publisher, witness = connected(n), watch(n, "home/state")
    subscribers = [subscribed(n, "home/+", 1, will=will, p=[(RECEIVE_MAXIMUM, 1)]) for will in (None, last_will("dashboard"))]
    publish_acked(publisher, "home/filler", "fills the window")
    fillers = [c.recv() for c in subscribers]

    connected(n, will=last_will("home/state")).drop()
    witness.wait_heard("home/state", "offline")
    publisher.publish("home/event", "pressed")
    for c in subscribers:
        assert_equal(c.message(), ("home/event", "pressed"))
    returned = device(n, "home/state", birth_qos=0)
    witness.wait_heard("home/state", "online")

    for c, filler in zip(subscribers, fillers):
        c.send(PUBACK, 0, struct.pack(">H", filler.pid))
    pictures = [Picture(c) for c in subscribers]
    assert_end_with({"home/state": "online"}, *pictures)
    for picture in pictures:
        assert picture.payloads("home/state") == ["offline", "online"] and picture.count() == 2
    assert answers_ping(returned)


def node_with_an_absent_dashboard(w):
    n = queue_node(w)
    subscribed(n, "state/#", 1, "dashboard", **SMALL_WINDOW).disconnect()
    wait_detached(n.api, "dashboard")
    return n


def queue_wills_and_births(n):
    """Some devices die and return, and others appear and die. Wills have QoS 1, and births QoS 0. Returns the true states
    and the connected devices."""
    returning, dying = (["state/%s/%d" % (kind, i) for i in range(20)] for kind in ("returns", "dies"))
    witness = watch(n, "state/#")

    for name in returning:
        connected(n, will=last_will(name)).drop()
    doomed = [device(n, name, birth_qos=0) for name in dying]
    witness.wait_shows(dict.fromkeys(returning, "offline") | dict.fromkeys(dying, "online"))

    devices = [device(n, name, birth_qos=0) for name in returning]
    for c in doomed:
        c.drop()
    states = dict.fromkeys(returning, "online") | dict.fromkeys(dying, "offline")
    retry(lambda: assert_equal(stored(n, "state/#", len(states)), states))
    return states, devices


def test_backlog_of_wills_and_births_ends_with_the_stored_messages(w):
    """A persistent session has a queue for QoS 0 and one for QoS 1, so its backlog may come in the wrong order. The broker
    then sends the stored message once more, with QoS 0."""
    n = node_with_an_absent_dashboard(w)
    states, devices = queue_wills_and_births(n)

    picture = Picture(connected(n, "dashboard", **SMALL_WINDOW))
    picture.wait_count(2 * len(states))
    assert_end_with(states, picture)
    for name, packets in picture.packets.items():
        assert set(picture.payloads(name)) == {"offline", "online"}
        assert [p.qos for p in packets[2:]] in ([], [0]), name
    assert all(answers_ping(c) for c in devices)


@slow("waits for messages that must not come")
def test_backlog_ends_with_the_stored_messages_when_the_client_subscribes_again(w):
    """The retained messages for the repeated subscription mix with the backlog."""
    n = node_with_an_absent_dashboard(w)
    states, devices = queue_wills_and_births(n)

    picture = watch(n, "state/#", 1, "dashboard", **SMALL_WINDOW)
    picture.wait_count(2 * len(states))
    assert_end_with(states, picture)
    assert all(answers_ping(c) for c in devices)


@slow("waits for messages that must not come")
def test_backlog_of_one_publisher_and_one_qos_gets_no_extra_message(w):
    """Such a backlog keeps its order, so the picture needs no correction."""
    n, values = node_with_an_absent_dashboard(w), ["first", "second", "third"]
    qos_of = {"state/%d/%d" % (qos, i): qos for qos in (0, 1) for i in range(10)}
    publishers = {0: connected(n), 1: connected(n)}
    for value in values:
        for name, qos in qos_of.items():
            publishers[qos].publish(name, value, qos, retain=True)
    retry(lambda: assert_equal(stored(n, "state/#", len(qos_of)), dict.fromkeys(qos_of, values[-1])))

    picture = Picture(connected(n, "dashboard", **SMALL_WINDOW))
    picture.wait_count(len(qos_of) * len(values))
    picture.read(2 * QUIET_SECONDS)
    assert {name: picture.payloads(name) for name in qos_of} == dict.fromkeys(qos_of, values)


@slow("takes about 10 s")
def test_concurrent_publishers_leave_the_stored_message_at_each_subscriber(w):
    """Two clients at different nodes write each topic at the same moment, with each combination of QoS 0 and 1."""
    nodes, names = w.cluster(3), ["race/%d" % i for i in range(400)]
    pictures = [watch(n, "race/+", qos) for n in nodes for qos in (0, 1)]
    pictures += [watch(n, "race/+", 1, "stored%d" % i, **PERSISTENT) for i, n in enumerate(nodes)]
    left, right = connected(nodes[0]), connected(nodes[1])

    for i, name in enumerate(names):
        writes = (left, "left", i % 2), (right, "right", i // 2 % 2)
        for publisher, value, qos in writes:
            publisher.publish(name, value, qos, retain=True, wait=False)
        for publisher, _, qos in writes:
            assert qos == 0 or publisher.expect(PUBACK).reason == 0

    for picture in pictures:
        picture.wait_count(len(names))
    read_late_messages(*pictures)  # meanwhile, the last messages of QoS 0 reach the store
    assert_end_with(stored(nodes[2], "race/+", len(names)), *pictures)


@slow("takes about 10 s")
def test_stored_message_is_not_repeated_behind_a_newer_one_without_retain(w):
    nodes, names = w.cluster(3), ["race/%d" % i for i in range(200)]
    pictures = [watch(nodes[2], "race/+"), watch(nodes[2], "race/+", 1, "stored", **PERSISTENT)]
    left, right = connected(nodes[0]), connected(nodes[1])

    for name in names:
        left.publish(name, "left", 1, retain=True, wait=False)
        right.publish(name, "right", 1, retain=True, wait=False)
        assert [c.expect(PUBACK).reason for c in (left, right)] == [0, 0]
        publish_acked(left, name, "newest")
        for picture in pictures:
            picture.wait_heard(name, "newest")
    assert_end_with(dict.fromkeys(names, "newest"), *pictures)


def test_overflowing_qos0_queue_ends_with_the_last_value_of_each_topic(w):
    """A clean subscriber does not read while the updates fill the socket buffers and its queue many times."""
    n, names, rounds = w.node().start(), ["sensor/%d" % i for i in range(3000)], 4
    c, publisher = small_buffer_client(n.port), connected(n)
    c.connect("dashboard")
    assert c.subscribe(("sensor/+", 0)) == [0]

    for i in range(rounds):
        value = str(i).ljust(1000)
        for name in names:
            publisher.publish(name, value, retain=True)
    states = dict.fromkeys(names, value)
    retry(lambda: assert_equal(stored(n, names[-1], 1), {names[-1]: value}))

    picture = Picture(c)
    picture.wait_shows(states)
    assert picture.count() < rounds * len(names), "the queue did not overflow"
    assert answers_ping(c) and not picture.differences(states)


def check_new_subscription_during_a_replay(w, qos, **session):
    """A client has not yet read the many retained messages of one filter. A live message arrives for an older filter, and
    then the client subscribes to the topic of that message. The retained copy must name the new subscription."""
    n, count = w.node().start(), 1500
    publisher = connected(n)
    for i in range(count):
        publisher.publish("config/%d/sensor" % i, bytes(5000), 1, retain=True, wait=False)
    assert all(publisher.expect(PUBACK).reason < 0x80 for _ in range(count))

    c = connected(n, "home", **session)
    c.subscribe(("+/status", qos), p=[(SUBSCRIPTION_IDENTIFIER, 1)])
    c.subscribe(("config/#", qos), p=[(SUBSCRIPTION_IDENTIFIER, 2)])
    c.expect(PUBLISH)
    assert publisher.publish("plug/status", "online", 1, retain=True) == 0
    c.subscribe(("plug/status", qos), p=[(SUBSCRIPTION_IDENTIFIER, 3)])

    picture = Picture(c)

    def identifiers():
        return {value for p in picture.packets.get("plug/status", ()) for key, value in p.props if key == SUBSCRIPTION_IDENTIFIER}
    assert picture.read_until(lambda: identifiers() == {1, 3}), identifiers()


def test_new_subscription_during_a_replay_in_a_clean_session(w):
    check_new_subscription_during_a_replay(w, 0)


def test_new_subscription_during_a_replay_in_a_clean_session_with_a_will(w):
    check_new_subscription_during_a_replay(w, 0, will=last_will("home"))


def test_new_subscription_during_a_replay_in_a_persistent_session_with_qos0(w):
    check_new_subscription_during_a_replay(w, 0, **PERSISTENT)


def test_new_subscription_during_a_replay_in_a_persistent_session_with_qos1(w):
    check_new_subscription_during_a_replay(w, 1, **PERSISTENT)
