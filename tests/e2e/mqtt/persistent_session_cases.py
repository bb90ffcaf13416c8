"""Persistent sessions: queued messages and state after a reconnect.  SPDX-License-Identifier: Apache-2.0"""
import random
import struct
import time

from case_runner import slow
from clients import persistent
from deadlines import DEADLINE
from mqtt import CONNACK, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Client
from names import topic, unique_id


def test_offline_messages_are_queued_in_order(w):
    for v in (4, 5):
        cid, t = unique_id(), topic("off")
        c, present = persistent(w, cid, v)
        assert not present
        assert c.subscribe((t, 1)) == [1]
        c.disconnect()
        p = Client(w.port)
        p.connect()
        for i in range(300):
            p.publish(t, str(i), 1)
        c, present = persistent(w, cid, v)
        assert present
        for i in range(300):
            assert c.message() == (t, str(i))
        for i in range(50):
            p.publish(t, "live%d" % i, 1)
            assert c.message() == (t, "live%d" % i)
        c.nothing()
        c.disconnect()


def test_unacknowledged_messages_are_redelivered_with_their_packet_id(w):
    cid, t = unique_id(), topic("again")
    c, _ = persistent(w, cid)
    c.acks = False
    c.subscribe((t, 1))
    p = Client(w.port)
    p.connect()
    for i in range(5):
        p.publish(t, str(i), 1)
    first = [c.expect(PUBLISH) for _ in range(5)]
    c.send(PUBACK, 0, struct.pack(">H", first[0].pid))
    c.nothing()
    c.drop()
    c, present = persistent(w, cid)
    assert present
    c.acks = False
    reconnected = [c.expect(PUBLISH) for _ in range(4)]
    assert [m.pid for m in reconnected] == [m.pid for m in first[1:]]
    assert [m.payload for m in reconnected] == [b"1", b"2", b"3", b"4"]
    assert all(m.dup for m in reconnected)


def test_qos2_resumes_with_pubrel_after_a_reconnect(w):
    cid, t = unique_id(), topic("rel")
    c, _ = persistent(w, cid)
    c.acks = False
    c.subscribe((t, 2))
    p = Client(w.port)
    p.connect()
    p.publish(t, "twice never", 2)
    m = c.expect(PUBLISH)
    c.send(PUBREC, 0, struct.pack(">H", m.pid))
    assert c.expect(PUBREL).pid == m.pid
    c.drop()
    c, present = persistent(w, cid)
    assert present
    c.acks = False
    assert c.expect(PUBREL).pid == m.pid
    c.send(PUBCOMP, 0, struct.pack(">H", m.pid))
    c.nothing()
    c.disconnect()
    c, _ = persistent(w, cid)
    c.nothing()


def test_received_qos2_packet_ids_survive_a_reconnect(w):
    cid, t = unique_id(), topic("in2")
    s = Client(w.port)
    s.connect()
    s.subscribe((t, 2))
    c, _ = persistent(w, cid)
    c.send(PUBLISH, 4, struct.pack(">H", len(t)) + t.encode() + struct.pack(">H", 9) + b"x")
    assert c.expect(PUBREC).pid == 9
    assert s.message() == (t, "x")
    c.drop()
    c, present = persistent(w, cid)
    assert present
    c.send(PUBLISH, 4 | 8, struct.pack(">H", len(t)) + t.encode() + struct.pack(">H", 9) + b"x")
    assert c.expect(PUBREC).pid == 9
    c.send(PUBREL, 2, struct.pack(">H", 9))
    assert c.expect(PUBCOMP).pid == 9
    s.nothing()


def test_refused_qos2_publish_frees_its_packet_id(w):
    """After PUBREC with an error the packet identifier stands for a new message [MQTT-4.3.3-9]. Subscribers get it
    although they got the refused one, which is too long to be retained."""
    n = w.node(config="tenants : { default : { maxRetainedBytes = 1000; }; };")
    n.start()
    t, long = topic("free"), "x" * 2000
    s = Client(n.port)
    s.connect()
    s.subscribe((t, 2))
    for is_dropped in (False, True):
        cid = unique_id()
        c, _ = persistent(n, cid, 5)
        assert c.publish(t, long, 2, retain=True, pid=9) == 0x97
        assert s.message() == (t, long)
        if is_dropped:
            c.drop()
            c, present = persistent(n, cid, 5)
            assert present
        assert c.publish(t, "new", 2, pid=9) == 0
        assert s.message() == (t, "new"), is_dropped


def test_clean_start_removes_the_session(w):
    cid, t = unique_id(), topic("forget")
    c, _ = persistent(w, cid)
    c.subscribe((t, 1))
    c.disconnect()
    c = Client(w.port)
    assert not c.connect(cid, clean=True).present
    c.disconnect()
    p = Client(w.port)
    p.connect()
    p.publish(t, "nobody", 1)
    c, present = persistent(w, cid)
    assert not present
    c.nothing()


def test_takeover_keeps_the_session(w):
    cid, t = unique_id(), topic("over")
    a, _ = persistent(w, cid, 5)
    a.acks = False
    a.subscribe((t, 1))
    p = Client(w.port)
    p.connect()
    p.publish(t, "m", 1)
    a.expect(PUBLISH)
    b, present = persistent(w, cid, 5)
    assert present
    assert a.closed() == 0x8E
    m = b.expect(PUBLISH)
    assert m.payload == b"m" and m.dup


def test_delayed_will_is_cancelled_by_a_reconnect(w):
    cid, t = unique_id(), topic("dwill")
    s = Client(w.port)
    s.connect()
    s.subscribe((t, 1))
    c = Client(w.port, 5)
    c.connect(cid, clean=False, p=[(0x11, 100)], will=(t, "cancelled", 1, False, [(0x18, 5)]))
    c.drop()
    back, _ = persistent(w, cid, 5)
    s.nothing()
    back.disconnect()
    c = Client(w.port, 5)
    c.connect(cid, clean=False, p=[(0x11, 100)], will=(t, "late", 1, False, [(0x18, 5)]))
    began = time.monotonic()
    c.drop()
    assert s.message() == (t, "late")  # the first will would have come before it
    assert time.monotonic() - began > 4


def test_unsubscribe_of_a_persistent_session(w):
    cid, t = unique_id(), topic("pu")
    c, _ = persistent(w, cid, 5)
    c.subscribe((t, 1), (t + "/#", 1))
    assert c.unsubscribe(t, t + "/no") == [0, 0x11]
    p = Client(w.port)
    p.connect()
    p.publish(t + "/x", "yes", 1)
    assert c.message() == (t + "/x", "yes")


def test_shared_subscription_with_a_persistent_member(w):
    cid, t = unique_id(), topic("psh")
    c, _ = persistent(w, cid, 5)
    assert c.subscribe(("$share/g/" + t, 1)) == [1]
    p = Client(w.port)
    p.connect()
    for i in range(5):
        p.publish(t, str(i), 1)
    for i in range(5):
        assert c.message() == (t, str(i))


def test_takeover_during_an_attach(w):
    """The inbox answers an attach after it is on disk. A takeover before that must have no side effects."""
    n = w.node(data=True).start()
    cids, clients = [unique_id() for _ in range(4)], []
    for i in range(120):
        clients.append(Client(n.port, 5))
        clients[-1].connect(cids[i % 4], clean=i % 3 == 0, p=[(0x11, 3600)], ok=False)
        if i % 4 == 3:
            time.sleep(random.random() / 200)
    for c in clients:
        c.drop()
    for cid in cids:
        c = Client(n.port, 5)
        c.connect(cid, clean=False, p=[(0x11, 3600)])
        c.disconnect()
    assert n.process.poll() is None


@slow("takes about 10 s")
def test_memory_of_disconnected_clients_is_freed(w):
    n = w.node(data=True).start()

    def used():
        with open("/proc/%d/smaps_rollup" % n.process.pid) as f:
            return next(int(x.split()[1]) for x in f if x.startswith("Pss_Anon"))
    Client(n.port).connect()  # answered when the node has started completely
    before, clients = used(), []
    for i in range(3000):
        c = Client(n.port)
        c.connect("left-%d" % i, ok=False)
        clients.append(c)
    for c in clients:
        assert c.expect(CONNACK).reason == 0
        c.subscribe(*(("left/%d" % k, 1) for k in range(10)))  # the rows of many different filters would stay in the memtable
    full = used()
    for c in clients:
        c.drop()
    end = time.monotonic() + 2 * DEADLINE
    while used() - before > 0.8 * (full - before):
        assert time.monotonic() < end, "%d KiB at the start, %d with 3000 clients, %d without" % (before, full, used())
        time.sleep(0.5)
