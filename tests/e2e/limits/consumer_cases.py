"""Consumers that work in batches, are slow, crash, or only look in.  SPDX-License-Identifier: Apache-2.0"""
import re
import socket
import struct

from accounts import login
from api import api_node
from case_runner import slow
from clients import PERSISTENT, connected, offline_session, publish_acked, subscribed
from ctl import checked_output, ctl, wait_for_status
from groups import KINDS, each_group, group
from mqtt import PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, gather
from names import topic, unique_name
from queues import publish_all
from waiting import retry, until

RECEIVE_MAXIMUM, MAXIMUM_PACKET_SIZE = 0x21, 0x27
START = 20  # the window of a member that is silent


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
    for flt, t in each_group(w):
        c = silent(subscribed(w, flt, 1))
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
    visits = []
    for flt, t in each_group(w):
        offline_session(w.port, name := unique_name("worker"), flt, 1)
        fill(w, t, 100)
        visits.append(visitor := subscribed(w, flt, 0))
        connected(w).publish(t, "live")
        assert flt.startswith("$queue") or visitor.message() == (t, "live")  # a named queue stores QoS 0 too
        assert visitor.recv(0.5) is None
        connected(w, name).disconnect()
    for visitor in visits:
        assert [int(m.payload) for m in take(visitor, 100)] == list(range(100))


def test_consumer_with_a_small_packet_size_leaves_large_jobs_to_others(w):
    for qos, (flt, t) in ((qos, g) for qos in (1, 2) for g in each_group(w)):
        p, small, large = connected(w, unique_name("p")), connected(w, p=[(MAXIMUM_PACKET_SIZE, 300)]), connected(w)
        small.subscribe((flt, qos))
        for body in ("x" * 400, "fits"):
            publish_acked(p, t, body, qos)
        assert small.message() == (t, "fits")
        if qos == 2 and "share" in flt:
            small.expect(PUBREL)
        large.subscribe((flt, qos))
        assert large.message() == (t, "x" * 400)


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


@slow("waits for all attempts of a job")
def test_consumer_that_crashes_at_one_job_does_the_others(w):
    for flt, t in each_group(w):
        name, done = unique_name("worker"), set()
        offline_session(w.port, name, flt, 1)
        fill(w, t, START)
        assert [crash(w, name, done).dup for _ in range(3)] == [False, True, True]
        assert done == (set(range(5)) if flt.startswith("$oshare") else set(range(START)) - {5})


@slow("takes about a minute")
def test_consumer_that_keeps_crashing_raises_an_alarm(w):
    n, _ = api_node(w)
    for kind in KINDS:
        flt = group(w, n, kind, kind[1:] + "/#")
        offline_session(n.port, "worker", flt, 1)
        publish_acked(connected(n, "source"), kind[1:] + "/a\nb", "5")
        for _ in range(4):
            crash(n, "worker", set())
        wait_for_status(w, n, re.escape(flt) + r".* the message on .*/a\S+b.* from source has come back 4 times")
        worker = connected(n, "worker", **PERSISTENT)
        assert worker.message()[1] == "5"
        until(lambda: "has come back" not in ctl(w, n, "status")[1])


@slow("waits for three delays")
def test_consumer_that_stays_for_a_moment_gets_a_failed_job(w):
    def visit(name, flt):
        c = subscribed(w, flt, 1, name, **PERSISTENT)
        p = c.inbox[0] if c.inbox else c.recv(0.9)  # less than the shortest delay
        c.disconnect()
        return p and p.payload == b"5"
    for flt, t in each_group(w):
        offline_session(w.port, name := unique_name("cron"), flt, 1)
        publish_acked(connected(w), t, "5")
        for _ in range(2):
            crash(w, name, set())
        until(lambda name=name, flt=flt: visit(name, flt))


def test_consumers_that_are_absent_do_not_fill_a_group(w):
    n, _ = api_node(w, config="tenants : { default : { MaxSharedGroupMembers = 2; }; };\n")
    for flt, t in each_group(w, n):
        for _ in range(3):
            offline_session(n.port, unique_name("pod"), flt, 1)
        running = [subscribed(n, flt, 1) for _ in range(2)]
        for session in ({}, PERSISTENT) if "share" in flt else ():  # a named queue has no such limit
            c = connected(n, "third", **session)
            assert c.subscribe((flt, 1)) == [0x97] and c.unsubscribe(flt) == [0x11]
        fill(n, t, 10)
        gather(running, 10)


def test_consumer_behind_a_long_backlog_gets_new_qos0_at_once(w):
    """A named queue numbers them instead, and loses none."""
    for flt, t in each_group(w):
        name, sensor, is_named = unique_name("worker"), connected(w, unique_name("sensor")), flt.startswith("$queue")
        offline_session(w.port, name, flt, 1)
        publish_all(sensor, t, ["x"] * 100)
        sensor.publish(t, "old")
        publish_all(sensor, t, ["x"] * 2001)
        c = silent(connected(w, name, **PERSISTENT))
        first = take(c, START)
        sensor.publish(t, "new")
        assert is_named or c.message() == (t, "new")
        answer(c, first)
        c.acks = True
        assert [m.payload for m in take(c, 2101 + 2 * is_named - START) if m.payload != b"x"] == [b"old", b"new"] * is_named


def test_consumer_of_two_groups_gets_their_messages_in_turn(w):
    for (busy, bulk), (quiet, alarm) in zip(each_group(w), each_group(w)):
        if busy.startswith("$queue"):
            checked_output(ctl(w, w.shared, "queue", "set", busy.split("/")[1], "singleReader=true"))
        c = silent(connected(w, p=[(RECEIVE_MAXIMUM, 1)]))
        c.subscribe((quiet, 1), (busy, 1))
        fill(w, bulk, 1000)
        fill(w, alarm, 1)
        for _ in range(500):
            answer(c, got := take(c, 1))
            if got[0].topic == alarm:
                break
        assert got[0].topic == alarm


def test_consumers_with_narrow_rights_pass_the_messages_of_others(w):
    n, _ = api_node(w, auth="password")
    checked_output(ctl(w, n, "user", "add", "device", stdin="secret\n"))
    assert ctl(w, n, "user", "rules", "device", "read +/%c\nwrite #")[0] == 0
    for kind in KINDS:
        flt, devices = group(w, n, kind, kind[1:] + "/#"), [retry(lambda: login(n, "device", "secret", cid, **PERSISTENT)) for cid in "abcd"]
        assert [c.subscribe((flt, 1)) for c in devices] == [[1]] * 4
        devices.pop().disconnect(wait=True)
        p = login(n, "device", "secret")
        publish_all(p, kind[1:] + "/d", ["for d"] * 300)
        for c, cid in zip(devices, "abc"):
            publish_acked(p, "%s/%s" % (kind[1:], cid), "own")
            assert c.message()[1] == "own"
        devices.append(login(n, "device", "secret", "d", **PERSISTENT))
        assert {m.payload for m in take(devices[-1], 300)} == {b"for d"}
        for c in devices:
            c.unsubscribe(flt)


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
