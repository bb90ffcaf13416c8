"""Packets of a client take effect in the order in which it sent them, also when it does not wait for answers.
SPDX-License-Identifier: Apache-2.0"""
import itertools
import signal
import socket
import struct
import threading
import time

from clients import PERSISTENT, connected, subscribed
from clusters import wait_three_voters
from mqtt import DISCONNECT, PINGREQ, PUBACK, PUBLISH, SUBACK, SUBSCRIBE, UNSUBSCRIBE, Client, props, text, varint
from names import topic, unique_name
from waiting import RECOVERY_TIMEOUT, retry


def send_filters(c, kind, *wanted):
    """Sends SUBSCRIBE or UNSUBSCRIBE without waiting for the answer."""
    body = struct.pack(">H", c.next_pid()) + (props(()) if c.version == 5 else b"")
    c.send(kind, 2, body + b"".join(text(f) + (b"\1" if kind == SUBSCRIBE else b"") for f in wanted))


def each_kind_of_session(w):
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    for i in range(24):
        c = Client(nodes[i % 3].port, 4 + i % 2)
        c.acks = True
        c.connect(unique_name("order"), **(dict(clean=False) if i % 4 > 1 and i % 2 == 0 else PERSISTENT if i % 4 > 1 else {}))
        yield nodes, c


def test_no_packet_overtakes_a_publish_of_qos_2(w):
    """A persistent session stores the packet identifier of such a publish before the message is routed."""
    for i, (nodes, c) in enumerate(each_kind_of_session(w)):
        t = topic("exact")
        assert c.subscribe((t, 1)) == [1]
        c.publish(t, "first", 2, retain=True, wait=False)
        c.publish(t, "second", i // 4 % 2, retain=True, wait=False)
        c.publish(t, "third", 2, wait=False)
        send_filters(c, UNSUBSCRIBE, t)
        payloads = set()
        while len(payloads) < 3:
            p = c.recv()
            assert p is not None, "only %s came" % payloads
            if p.kind == PUBLISH:
                payloads.add(p.payload)
        assert subscribed(nodes[i % 3], t, 1).message() == (t, "second")


def test_publish_sent_right_after_subscribe_is_delivered(w):
    """Three SUBSCRIBE and three PUBLISH sent together, in clean and persistent sessions of a cluster."""
    for _, c in each_kind_of_session(w):
        topics = [topic("own") for _ in range(3)]
        for t in topics:
            send_filters(c, SUBSCRIBE, t)
        for t in topics:
            c.publish(t, t, 1, wait=False)
        got = set()
        while len(got) < 3:
            p = c.recv()
            assert p is not None, "%d of 3 messages came" % len(got)
            if p.kind == 3:
                got.add(p.payload.decode())
        assert got == set(topics)
        c.drop()


def test_publish_sent_right_after_unsubscribe_is_not_delivered(w):
    """SUBSCRIBE, PUBLISH, UNSUBSCRIBE and PUBLISH sent together: the first message arrives, the second does not."""
    for _, c in each_kind_of_session(w):
        t = topic("off")
        send_filters(c, SUBSCRIBE, t)
        c.publish(t, "wanted", 1, wait=False)
        send_filters(c, UNSUBSCRIBE, t)
        c.publish(t, "unwanted", 1, wait=False)
        c.publish(t, "unwanted", 0)
        got, kinds = [], []
        while kinds.count(4) < 2 or kinds.count(11) < 1 or not got:
            p = c.recv()
            assert p is not None, kinds
            kinds.append(p.kind)
            if p.kind == 3:
                got.append(p.payload.decode())
        c.nothing()
        assert got == ["wanted"], got
        c.drop()


def test_publish_before_an_immediate_disconnect_is_stored(w):
    """PUBLISH and DISCONNECT, or a closed socket, sent together: clean, connected and disconnected subscribers get it."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    t, away = topic("leave"), unique_name("away")
    clean, persistent = subscribed(nodes[1], t, 1, unique_name("clean")), subscribed(nodes[2], t, 1, unique_name("kept"), **PERSISTENT)
    subscribed(nodes[0], t, 1, away, **PERSISTENT).disconnect()
    want = []
    for i in range(24):
        p = connected(nodes[i % 3], unique_name("leaves"))
        p.publish(t, str(i), 1 + i // 3 % 2, wait=False)
        want.append(str(i))
        p.disconnect() if i % 2 else p.drop()
    back = connected(nodes[1], away, **PERSISTENT)
    for c in (clean, persistent, back):
        got = [c.message()[1] for _ in want]
        assert sorted(got) == sorted(want), got


def test_subscribe_during_a_retained_update_gets_the_new_value(w):
    """As the retained message or as a live one after it, never the old value alone."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    p = connected(nodes[0], unique_name("device"))
    for i in range(100):
        t = topic("state")
        p.publish(t, "old", 1, True)
        s = connected(nodes[1 + i % 2], unique_name("watch"))
        p.publish(t, "new", 1, True, wait=False)
        send_filters(s, SUBSCRIBE, t)
        seen = []
        while "new" not in seen:
            m = s.recv()
            assert m is not None, "round %d: saw only %s" % (i, seen)
            if m.kind == 3:
                seen.append(m.payload.decode())
        p.expect(4)
        s.drop()


def test_queued_messages_do_not_hide_a_newer_retained_one(w):
    """The queue of an absent client has overflowed, so only the retained message has the current value. The client
    subscribes again while it receives the queue. The retained one may pass a queue of QoS 0, and then follows it again."""
    tenants = "tenants: { default: { SessionInboxSize = 5; QoS0DropOldest = false; }; };\n"
    nodes = w.cluster(3, prepare=lambda n: n.edit("data_dir", tenants + "data_dir"))
    wait_three_voters(nodes)
    p = connected(nodes[0], unique_name("sensor"))
    for i in range(12):
        t, cid, qos = topic("state"), unique_name("display"), i % 2
        subscribed(nodes[i % 3], t, qos, cid, **PERSISTENT).disconnect(wait=True)
        for value in ["old"] * 8 + ["new"]:
            p.publish(t, value, 1, True)
        s = Client(nodes[i % 3].port, 5)
        s.connect(cid, ok=False, p=[(0x11, 600), (0x21, 1)], clean=False)  # Receive Maximum 1
        s.send(SUBSCRIBE, 2, b"\0\1\0" + text(t) + bytes([qos]))
        seen = []
        while seen.count("old") < 5 or seen[-1] != "new":
            m = s.recv()
            assert m is not None, "round %d: saw only %s" % (i, seen)
            if m.kind == PUBLISH:
                seen.append(m.payload.decode())
                if m.qos:
                    s.send(PUBACK, 0, struct.pack(">H", m.pid))
        assert seen.count("old") == 5 and (qos == 0 or len(seen) == 6), (i, seen)
        s.drop()


def test_session_gets_a_copy_of_qos_2_for_each_shared_subscription(w):
    """The inbox must not take these copies for repetitions."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    for options in ({}, PERSISTENT):
        t = topic("copies")
        s = subscribed(nodes[0], t, 2, unique_name("member"), **PERSISTENT)
        for sub_id, group in enumerate("ab", 1):
            assert s.subscribe(("$share/%s/%s" % (group, t), 2), p=[(0x0B, sub_id)]) == [2]
        p = connected(nodes[1], unique_name("sender"), **options)
        for payload in ("first", "second"):
            p.publish(t, payload, 2)
        copies = [s.expect(PUBLISH) for _ in range(6)]
        for sub_id in (None, 1, 2):
            assert [m.payload for m in copies if m.prop(0x0B) == sub_id] == [b"first", b"second"], sub_id


def test_own_retained_message_reaches_the_next_subscription(w):
    """The copy for an older subscription is still on its way, and must not replace the one with RETAIN."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    for i in range(24):
        t, old_qos, new_qos = topic("own"), i % 2, i // 2 % 2
        c = subscribed(nodes[i % 3], t + "/#", old_qos, unique_name("writer"), **PERSISTENT)
        c.publish(t, "value", 1, True, wait=False)
        c.send(SUBSCRIBE, 2, b"\0\x63\0" + text(t) + bytes([new_qos]))
        copies = []
        while len(copies) < 2:
            m = c.recv()
            assert m is not None, "round %d: only (RETAIN, QoS) %s" % (i, copies)
            if m.kind == PUBLISH:
                copies.append((bool(m.retain), m.qos))
        assert sorted(copies) == [(False, old_qos), (True, new_qos)], (i, copies)
        c.drop()


def test_acknowledgements_right_before_disconnect_are_stored(w):
    """A client collects its messages and leaves. The last PUBACK arrives while the first ones are being stored."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    t, cid, p = topic("mail"), unique_name("collector"), connected(nodes[0], unique_name("sender"))
    subscribed(nodes[0], t, 1, cid, **PERSISTENT).disconnect(wait=True)
    for i in range(30):
        payloads = ["%d.%d" % (i, k) for k in range(10)]
        for payload in payloads:
            p.publish(t, payload, 1)
        c = connected(nodes[i % 3], cid, **PERSISTENT)
        assert [c.message()[1] for _ in payloads] == payloads
        c.disconnect(wait=True)


def test_publish_on_any_node_after_suback_is_delivered(w):
    """Clean and persistent sessions, QoS 0 and 1, also while a node is paused for a second now and then."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    publishers = [connected(n, unique_name("p")) for n in nodes]
    for i in range(300):
        paused = nodes[i // 60 % 3] if i % 60 == 30 else None
        if paused:
            paused.process.send_signal(signal.SIGSTOP)
            threading.Timer(1, paused.process.send_signal, (signal.SIGCONT,)).start()
        at = [n for n in nodes if n is not paused]
        t, qos, persistent = topic("now"), i % 2, i % 4 > 1
        s = retry(lambda: connected(at[i % len(at)], unique_name("s"), **(PERSISTENT if persistent else {})), within=RECOVERY_TIMEOUT)
        assert s.subscribe((t, qos)) == [qos]
        publishers[nodes.index(paused or at[(i + 1 + i % 2) % len(at)])].publish(t, "x", qos, wait=False)
        assert s.message() == (t, "x"), (i, qos, persistent)
        s.drop()


def test_publish_is_acknowledged_when_the_subscriber_node_failed(w):
    """A clean session whose node has failed gets no message. The publisher waits for a moment and is not refused."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    t = topic("dead")
    listener = subscribed(nodes[0], t, 1, unique_name("listener"))
    publishers = [connected(n, unique_name("p")) for n in nodes[1:]]
    nodes[0].kill()
    for i in range(40):
        assert publishers[i % 2].publish(t, str(i), 1 + i // 2 % 2) in (0, 0x10), i
    listener.drop()


def test_subscription_applies_to_later_publishes_of_other_connections(w):
    """SUBSCRIBE on one connection and PUBLISH on another immediately after it, without waiting for SUBACK.
    That holds for a SUBSCRIBE that takes less than 0.25 s (DIFFERENCES)."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    p = connected(nodes[0], unique_name("p"))
    i = 0
    while i < 200:
        t = topic("later")
        s = connected(nodes[0], unique_name("s"), **(PERSISTENT if i % 2 else {}))
        began = time.monotonic()
        send_filters(s, SUBSCRIBE, t)
        s.send(PINGREQ, 0, b"")
        kinds = [s.recv().kind]  # usually PINGRESP: the node has read the SUBSCRIBE
        p.publish(t, "x", i // 2 % 2, wait=False)
        while SUBACK not in kinds:
            kinds.append(s.recv().kind)

        if time.monotonic() - began < 0.25:
            while PUBLISH not in kinds:
                m = s.recv()
                assert m is not None, "round %d: %s" % (i, kinds)
                kinds.append(m.kind)
            i += 1
        s.drop()


def test_stored_session_keeps_retained_messages_after_an_immediate_disconnect(w):
    """SUBSCRIBE and DISCONNECT sent together: the messages wait in the session. A SUBSCRIBE after a PUBLISH does not
    apply to it."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    for i in range(12):
        t, cid = topic("kept"), unique_name("leaves")
        connected(nodes[0], unique_name("p")).publish(t, "retained", 1, True)
        c = connected(nodes[i % 3], cid, **PERSISTENT)
        send_filters(c, SUBSCRIBE, t)
        c.send(DISCONNECT, 0, b"") if i % 2 else c.s.shutdown(socket.SHUT_WR)
        c.closed()  # otherwise the next connection could take over before the node has read the SUBSCRIBE
        back = connected(nodes[(i + 1) % 3], cid, **PERSISTENT)
        assert back.message() == (t, "retained"), i
        back.disconnect()


def test_last_subscription_to_a_filter_sets_its_options(w):
    """Subscriptions that are sent together, in several packets or in one, are committed together."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    p = connected(nodes[1], unique_name("p"))
    for session, share, levels, is_one_packet in itertools.product(({}, PERSISTENT), ("", "$share/g/"), ((0, 1), (1, 0), (1, 0, 1, 2)), (False, True)):
        t, s = topic("options"), connected(nodes[0], unique_name("s"), **session)
        wanted = [text(share + t) + bytes([qos]) for qos in levels]
        bodies = [b"".join(wanted)] if is_one_packet else wanted
        bodies = [struct.pack(">H", i) + props([(0x0B, i)]) + body for i, body in enumerate(bodies, 1)]
        s.raw(b"".join(bytes([SUBSCRIBE << 4 | 2]) + varint(len(body)) + body for body in bodies))
        assert sorted(code for _ in bodies for code in s.expect(SUBACK).codes) == sorted(levels)
        assert p.publish(t, "x", 2) == 0
        m = s.expect(PUBLISH)
        assert (m.qos, m.prop(0x0B)) == (levels[-1], len(bodies))
        s.disconnect()
