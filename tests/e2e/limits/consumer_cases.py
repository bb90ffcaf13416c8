"""Consumers that work in batches, are slow, crash, or only look in.  SPDX-License-Identifier: Apache-2.0"""
import socket
import struct

from api import api_node
from case_runner import slow
from clients import PERSISTENT, connected, offline_session, publish_acked, subscribed
from ctl import ctl, wait_for_status
from mqtt import PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, gather
from names import topic, unique_name
from queues import publish_all
from waiting import until

RECEIVE_MAXIMUM, MAXIMUM_PACKET_SIZE = 0x21, 0x27
START = 20  # the first window


def fill(w, t, count, size=0):
    assert set(publish_all(connected(w), t, ["%*d" % (size, i) for i in range(count)])) == {0}


def silent(c):
    c.acks = False
    return c


def answer(c, messages, kind=PUBACK):
    c.raw(b"".join(struct.pack(">BBH", kind << 4, 2, m.pid) for m in messages))


def take(c, count):
    return [c.expect(PUBLISH) for _ in range(count)]


def test_consumer_with_batches_gets_larger_ones(w):
    t = topic("batch")
    c = silent(subscribed(w, "$share/g/" + t, 1))
    fill(w, t, 1400)
    batch = take(c, START)
    c.nothing()
    for count in (80, 300, 1000):
        answer(c, batch)
        batch = take(c, count)


def test_consumer_that_waits_for_a_full_batch_gets_it(w):
    for session in ({}, PERSISTENT):
        t = topic("batch")
        c = silent(subscribed(w, t, 1, unique_name("batch"), **session))
        fill(w, t, 30)
        assert [int(m.payload) for m in take(c, 30)] == list(range(30))


def test_consumer_with_a_pubrec_right_after_connack_gets_the_message_once(w):
    t, name = topic("early"), unique_name("meter")
    c = silent(subscribed(w, t, 2, name, **PERSISTENT))
    publish_acked(connected(w), t, "x", 2)
    first = take(c, 1)
    c.drop()
    c = silent(connected(w, name, ok=False, **PERSISTENT))
    answer(c, first, PUBREC)
    assert c.recv().present
    again = c.recv()
    assert again.kind == PUBLISH and again.dup and again.pid == first[0].pid
    answer(c, first, PUBREC)
    answer(c, [c.expect(PUBREL)], PUBCOMP)
    c.nothing()


def test_consumer_with_qos0_takes_the_backlog_only_after_the_last_worker(w):
    for share in ("$share/g/", "$oshare/g/"):
        t, name = topic("visit"), unique_name("worker")
        offline_session(w.port, name, share + t, 1)
        fill(w, t, 100)
        visitor = subscribed(w, share + t, 0)
        connected(w).publish(t, "live")
        assert visitor.message() == (t, "live")
        assert visitor.recv(0.5) is None
        connected(w, name).disconnect()
        assert [int(m.payload) for m in take(visitor, 100)] == list(range(100))


def test_consumer_with_a_small_packet_size_leaves_large_jobs_to_others(w):
    for share, qos in (("$share/g/", 1), ("$oshare/g/", 1), ("$share/g/", 2)):
        t, p = topic("size"), connected(w)
        small = subscribed(w, share + t, qos, p=[(MAXIMUM_PACKET_SIZE, 200)])
        for body in ("x" * 300, "fits"):
            publish_acked(p, t, body, qos)
        assert small.message() == (t, "fits")
        assert subscribed(w, share + t, qos).message() == (t, "x" * 300)


def test_consumer_with_a_small_packet_size_keeps_the_order_of_oshare(w):
    t = topic("size")
    members = [subscribed(w, "$oshare/g/" + t, 1, unique_name("m"), p=[(MAXIMUM_PACKET_SIZE, size)]) for size in (200, 900)]
    for i in range(8):
        publish_all(connected(w, "%s-%d" % (t, i)), t, ["x" * 300, "fits"])
        assert members[0].recv(0.1) is None
        gather(members, 2 * (i + 1))


def crash(w, name, done):
    """Works until job 5 comes, and returns it."""
    c = silent(connected(w, name, **PERSISTENT))
    while int((m := c.expect(PUBLISH)).payload) != 5:
        done.add(int(m.payload))
        answer(c, [m])
    c.s.shutdown(socket.SHUT_WR)
    c.closed()
    return m


def test_consumer_that_crashes_at_one_job_does_the_others(w):
    t, name, done = topic("crash"), unique_name("worker"), set()
    offline_session(w.port, name, "$share/g/" + t, 1)
    fill(w, t, START)
    assert [crash(w, name, done).dup for _ in range(3)] == [False, True, True]
    assert done == set(range(START)) - {5}


@slow("takes about 20 s")
def test_consumer_that_keeps_crashing_raises_an_alarm(w):
    n, _ = api_node(w)
    offline_session(n.port, "worker", "$share/g/job/#", 1)
    publish_acked(connected(n, "source"), "job/a\nb", "5")
    for _ in range(4):
        crash(n, "worker", set())
    wait_for_status(w, n, r"\$share/g/job/#.* the message on .*job/a\S+b.* from source has come back 4 times")
    worker = connected(n, "worker", **PERSISTENT)
    assert worker.message()[1] == "5"
    until(lambda: "has come back" not in ctl(w, n, "status")[1])


def test_consumers_that_are_absent_do_not_fill_a_group(w):
    n = w.node(config="tenants : { default : { MaxSharedGroupMembers = 2; }; };\n").start()
    for i in range(3):
        offline_session(n.port, "pod%d" % i, "$share/g/t", 1)
    running = [subscribed(n, "$share/g/t", 1) for _ in range(2)]
    for session in ({}, PERSISTENT):
        c = connected(n, "third", **session)
        assert c.subscribe(("$share/g/t", 1)) == [0x97] and c.unsubscribe("$share/g/t") == [0x11]
    fill(n, "t", 10)
    gather(running, 10)


def test_consumer_behind_a_long_backlog_gets_new_qos0_at_once(w):
    t, name, sensor = topic("mixed"), unique_name("worker"), connected(w, unique_name("sensor"))
    offline_session(w.port, name, "$share/g/" + t, 1)
    fill(w, t, 100)
    sensor.publish(t, "old")
    publish_acked(sensor, t, "100")
    fill(w, t, 2000)
    c = silent(connected(w, name, **PERSISTENT))
    first = take(c, START)
    sensor.publish(t, "new")
    assert c.message() == (t, "new")
    answer(c, first)
    c.acks = True
    assert {m.qos for m in take(c, 2101 - START)} == {1}


def test_consumer_that_hears_its_own_burst_gets_all(w):
    n, count = w.node(config="tenants : { default : { maxQueueBytes = 1000000; }; };\n").start(), 4000
    c, sent, acked, got = subscribed(n, "t", 1, p=[(RECEIVE_MAXIMUM, 10)]), 0, 0, 0
    while got < count:
        while sent < min(count, acked + 200):
            c.publish("t", b"x" * 1000, 1, wait=False)
            sent += 1
        p = c.recv()
        acked += p.kind == PUBACK
        if p.kind == PUBLISH:
            got += 1
            answer(c, [p])


def test_consumer_that_is_slow_does_not_stall_a_device(w):
    """The viewer takes one reading per second. The device closes its side before its last packets are handled."""
    n = w.node(config="tenants : { default : { maxQueueBytes = 100000; }; };\n").start()
    viewer, service = silent(subscribed(n, "reading", 1, p=[(RECEIVE_MAXIMUM, 1)])), subscribed(n, "alarm", 0)
    device = connected(n)
    for i in range(55):  # the first ones fill a quarter of the queue
        device.publish("reading", b"x" * 1000, 1, wait=i < 30)
    device.publish("alarm", "fire")
    device.send(PINGREQ, 0, b"")
    device.s.shutdown(socket.SHUT_WR)
    assert any(device.recv().kind == PINGRESP for _ in range(25)), "the ping has waited for all readings"
    for _ in range(12):
        answer(viewer, take(viewer, 1))
        if service.recv(1):
            return
    raise AssertionError("the alarm waits for the viewer")
