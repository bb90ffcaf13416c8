"""Habits of common client libraries, replayed with the test client.  SPDX-License-Identifier: Apache-2.0"""
import struct
import time

from api import wait_detached
from clients import PERSISTENT, connected, publish_acked, subscribed
from connectors import command, queue_info, queue_node
from mqtt import PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, SUBSCRIBE, Client, props, text
from names import topic, unique_id
from queues import numbers, publish_all, read_to_end, resume

TOPIC_ALIAS, TOPIC_ALIAS_MAXIMUM, SUBSCRIPTION_ID = 0x23, 0x22, 0x0B
FIRST_ID = struct.pack(">H", 1)
UNHANDLED_MAX = 10  # Paho Java stops reading at the next message


def test_publish_directly_behind_the_pubrel_of_its_identifier_arrives(w):
    n = queue_node(w, data=True)
    s, p = subscribed(n, "a", 1), connected(n, "device", **PERSISTENT)
    p.publish("a", "0", 2, pid=1, wait=False)
    p.expect(PUBREC)
    for number in numbers(20, 1):
        body = text("a") + FIRST_ID + props(()) + number.encode()
        p.raw(b"\x62\2" + FIRST_ID + bytes([0x34, len(body)]) + body)
        assert (p.expect(PUBCOMP).reason, p.expect(PUBREC).reason) == (0, 0)
    assert read_to_end(n, s, "a") == numbers(21)


def test_pubrel_of_a_refused_message_gets_no_success(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "a", "maxBytes=5000")
    for p in connected(n), connected(n, "device", **PERSISTENT):
        assert p.publish("a", "x" * 6000, 2, pid=1) == 0x97
        p.send(PUBREL, 2, FIRST_ID)
        assert p.expect(PUBCOMP).reason == 0x92


def test_persistent_session_is_offered_no_aliases_but_may_send_them(w):
    assert Client(w.port, 5).connect().prop(TOPIC_ALIAS_MAXIMUM) == 10
    p, t = Client(w.port, 5), topic("alias")
    assert p.connect(unique_id(), **PERSISTENT).prop(TOPIC_ALIAS_MAXIMUM) is None

    s = subscribed(w, t, 1)
    for name in t, "":
        assert p.publish(name, "x", 1, p=[(TOPIC_ALIAS, 1)]) == 0
        assert s.message() == (t, "x")


def test_ping_passes_the_messages_of_a_publisher_above_its_rate(w):
    n = queue_node(w)
    for limit in "MsgPubPerSec=5", "InBoundBandWidth=20000":
        command(w, n, "tenant", "set", "default", limit)
        p = connected(n, keepalive=4)
        for _ in range(150):
            p.publish("a", "x" * 4000, 1, wait=False)
        p.send(PINGREQ, 0, b"")

        kinds = list(iter(lambda: p.recv().kind, PINGRESP))
        assert set(kinds) <= {PUBACK} and len(kinds) < 100, (limit, len(kinds))
        p.drop()
        command(w, n, "tenant", "reset", "default", limit.split("=")[0])


def test_returning_member_gets_its_backlog_after_its_subscribe_or_a_wait(w):
    for subscribes in True, False:
        name, t = unique_id(), topic("jobs")
        subscribed(w, "$share/g/" + t, 1, name, **PERSISTENT).disconnect(wait=True)
        publish_all(connected(w), t, numbers(5))
        began, member = time.monotonic(), resume(w, name)
        if subscribes:
            assert member.subscribe(("$share/g/" + t, 1)) == [1]
        came_unasked = not subscribes or bool(member.inbox)

        assert [member.message()[1] for _ in range(5)] == numbers(5)
        assert not came_unasked or time.monotonic() - began >= 1


def complete_qos2_until(c, last_kind):
    """Answers as the reader thread of Paho Java 5 does, without a handler. Returns the packets before the last one."""
    packets = []
    while (p := c.recv()).kind != last_kind:
        packets.append(p)
        if p.kind == PUBREL:
            c.send(PUBCOMP, 0, struct.pack(">H", p.pid))
        elif p.qos == 2:
            c.send(PUBREC, 0, struct.pack(">H", p.pid))
    return packets


def packets_before_a_late_suback(c, t, qos):
    packets = []
    for _ in range(5):
        time.sleep(0.03)
        c.send(PINGREQ, 0, b"")
        packets += complete_qos2_until(c, PINGRESP)
    c.send(SUBSCRIBE, 2, FIRST_ID + props(()) + text(t) + bytes([qos]))
    return packets + complete_qos2_until(c, SUBACK)


def leave_with_backlog(n, qos, *other_filters):
    name, t, p = unique_id(), topic("backlog"), connected(n)
    c = connected(n, name, **PERSISTENT)
    c.subscribe((t, qos), *other_filters)
    c.disconnect(wait=True)
    wait_detached(n.api, name)  # until then, QoS 0 goes to the connection
    for number in numbers(30):
        publish_acked(p, t, number, 2)
    return name, t


def test_backlog_of_qos_0_or_2_does_not_block_the_suback(w):
    n = queue_node(w)
    for qos in 0, 2:
        name, t = leave_with_backlog(n, qos)
        began, c = time.monotonic(), resume(n, name)
        early = [p.payload.decode() for p in packets_before_a_late_suback(c, t, qos) if p.kind == PUBLISH]

        assert len(early) <= UNHANDLED_MAX or time.monotonic() - began >= 1, (qos, len(early))
        assert early + [c.message()[1] for _ in range(30 - len(early))] == numbers(30)


def test_backlog_waits_until_all_filters_are_subscribed_again(w):
    """Several adapters of Spring share a connection, and subscribe one after the other."""
    n = queue_node(w)
    name, t = leave_with_backlog(n, 2, ("other", 1))
    began, c = time.monotonic(), resume(n, name)
    packets = packets_before_a_late_suback(c, t, 2) + packets_before_a_late_suback(c, "other", 1)
    early = [p.payload.decode() for p in packets if p.kind == PUBLISH]

    assert len(early) <= UNHANDLED_MAX or time.monotonic() - began >= 1, len(early)
    assert early + [c.message()[1] for _ in range(30 - len(early))] == numbers(30)


def test_backlog_of_qos_0_or_2_arrives_without_a_subscribe(w):
    n = queue_node(w)
    for c in [resume(n, leave_with_backlog(n, qos)[0]) for qos in (0, 2)]:
        assert [c.message()[1] for _ in range(30)] == numbers(30)


def test_burst_of_qos_0_before_a_subscribe_is_not_dropped(w):
    name, t = unique_id(), topic("burst")
    subscribed(w, t, 0, name, **PERSISTENT).disconnect(wait=True)
    c, p = resume(w, name), connected(w)
    for number in numbers(3000):
        p.publish(t, number)
    assert [c.message()[1] for _ in range(3000)] == numbers(3000)


def test_repeated_pubrels_do_not_block_the_suback(w):
    """Paho Java 3 passes a message to its handler at the PUBREL."""
    n = queue_node(w)
    name, t = leave_with_backlog(n, 2)
    c, released = resume(n, name), []
    while len(released) < 30:  # the window widens for a client that finishes nothing
        p = c.recv()
        if p.kind == PUBLISH:
            c.send(PUBREC, 0, struct.pack(">H", p.pid))
        else:
            released.append(p.pid)
    c.drop()

    began, c = time.monotonic(), resume(n, name)
    early = [p.pid for p in packets_before_a_late_suback(c, t, 2)]
    assert len(early) <= UNHANDLED_MAX or time.monotonic() - began >= 1, len(early)
    assert early + [c.recv().pid for _ in range(30 - len(early))] == released


def copies(c):
    """QoS and Subscription Identifiers of the messages before one to a/end."""
    got = []
    while (p := c.expect(PUBLISH)).topic != "a/end":
        got.append((p.qos, sorted(value for key, value in p.props if key == SUBSCRIPTION_ID)))
    return sorted(got)


def test_overlapping_subscriptions_get_a_copy_each_with_the_setting(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "once", "a/b", "+/b")
    for is_on, expected in ("false", [(2, [1, 2])]), ("true", [(1, [1]), (2, [2])]):
        command(w, n, "tenant", "set", "default", "CopyPerSubscription=" + is_on)
        clean, stored, away = connected(n), *(connected(n, name + is_on, **PERSISTENT) for name in ("stored", "away"))
        for c in clean, stored, away:
            c.subscribe(("a/b", 1), p=[(SUBSCRIPTION_ID, 1)])
            c.subscribe(("a/#", 2), p=[(SUBSCRIPTION_ID, 2)])
        away.disconnect(wait=True)

        p = connected(n, "publisher", **PERSISTENT)
        for t in "a/b", "a/end":
            publish_acked(p, t, "x", 2)
        assert [copies(c) for c in (clean, stored, resume(n, "away" + is_on))] == [expected] * 3
    assert queue_info(n, "once")["queued"] == 2
