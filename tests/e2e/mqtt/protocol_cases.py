"""Statements of the standards that need two clients, a store or a socket.  SPDX-License-Identifier: Apache-2.0"""
import socket
import struct
import time

from clients import VERSIONS, connected_to, first_receiver, offline_session, persistent
from deadlines import DEADLINE
from mqtt import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Client, gather
from names import topic, unique_id
from websocket_client import websocket_upgrade


def ack(c, kind, pid, flags=0):
    c.send(kind, flags, struct.pack(">H", pid))


def test_will_can_be_retained(w):
    for v in VERSIONS:
        for is_retained in (True, False):
            t, seen = topic("rw"), connected_to(w.port)
            seen.subscribe((t, 1))
            c = connected_to(w.port, v, cid=unique_id(), will=(t, "gone", 1, is_retained))
            c.drop()
            assert seen.message() == (t, "gone")
            late = connected_to(w.port)
            late.subscribe((t, 1))
            if is_retained:
                m = late.expect(PUBLISH)
                assert m.payload == b"gone" and m.retain
            late.nothing()


def test_publish_without_retain_changes_no_retained_message(w):
    for v in VERSIONS:
        t, p = topic("nr"), connected_to(w.port, v)
        p.publish(t, "plain", 1)
        late = connected_to(w.port)
        late.subscribe((t, 1))
        late.nothing()
        p.publish(t, "kept", 1, retain=True)
        assert late.message() == (t, "kept")
        for body in ("plain", ""):
            p.publish(t, body, 1)
            assert late.message() == (t, body)
        after = connected_to(w.port)
        after.subscribe((t, 1))
        assert after.message() == (t, "kept")


def test_retained_messages_outlive_their_session(w):
    t = topic("ro")
    for clean in (True, False):
        cid = unique_id()
        p = connected_to(w.port, cid=cid, clean=clean)
        p.publish(t, "kept", 1, retain=True)
        p.disconnect()
        connected_to(w.port, cid=cid, clean=True).disconnect()
        s = connected_to(w.port)
        s.subscribe((t, 1))
        assert s.message() == (t, "kept")


def test_replacing_a_subscription_loses_no_message(w):
    """The publisher never stops, and the subscription is replaced repeatedly with other options."""
    for v in (4, 5):
        for is_kept in (False, True):
            t, p, cid = topic("re"), connected_to(w.port), unique_id()
            s = persistent(w, cid, v)[0] if is_kept else connected_to(w.port, v)
            s.subscribe((t, 1))
            for i in range(100):
                for _ in range(3):
                    p.publish(t, "%d.%d" % (i, _), 1, wait=False)
                s.subscribe((t, 1 + i % 2))
            for i in range(100):
                for _ in range(3):
                    assert s.message() == (t, "%d.%d" % (i, _))
            connected_to(w.port).publish(t, "once", 1)
            assert s.message() == (t, "once")  # one subscription, not a hundred
            s.nothing()


def test_exchanges_complete_after_unsubscribe(w):
    for v in (4, 5):
        for is_kept in (False, True):
            t, p, cid = topic("un"), connected_to(w.port), unique_id()
            s = persistent(w, cid, v)[0] if is_kept else connected_to(w.port, v)
            s.acks = False
            s.subscribe((t, 2))
            p.publish(t, "one", 1)
            p.publish(t, "two", 2)
            one, two = s.expect(PUBLISH), s.expect(PUBLISH)
            s.unsubscribe(t)
            p.publish(t, "never", 2)
            if is_kept:  # also after a reconnect
                s.drop()
                s = persistent(w, cid, v)[0]
                s.acks = False
                repeated = [s.expect(PUBLISH), s.expect(PUBLISH)]
                assert [(m.pid, m.payload, m.dup) for m in repeated] == [(one.pid, b"one", True), (two.pid, b"two", True)]
            ack(s, PUBACK, one.pid)
            ack(s, PUBREC, two.pid)
            assert s.expect(PUBREL).pid == two.pid
            ack(s, PUBCOMP, two.pid)
            s.nothing()


def test_expired_session_is_removed(w):
    n = w.node(config="tenants : { default : { MinSessionExpirySeconds = 1; MaxSessionExpirySeconds = 1; }; };\n").start()
    t, p = topic("ex"), connected_to(n.port)
    for v in (4, 5):  # 3.1.1 gets the tenant's longest
        cid = unique_id()
        c = Client(n.port, v)
        c.connect(cid, clean=False, p=[(0x11, 1)] if v == 5 else ())
        c.subscribe((t, 1))
        left = time.monotonic()
        c.disconnect()
        back = Client(n.port, v)
        assert back.connect(cid, clean=False, p=[(0x11, 1)] if v == 5 else ()).present or time.monotonic() - left > 0.99
        back.drop()
        end, is_present = time.monotonic() + DEADLINE, True
        while is_present and time.monotonic() < end:  # each request keeps it alive for another second
            time.sleep(1.3)
            c = Client(n.port, v)
            is_present = c.connect(cid, clean=False, p=[(0x11, 1)] if v == 5 else ()).present
            if is_present:
                c.drop()
        assert not is_present
        p.publish(t, "nobody", 1)
        c.nothing()


def test_shared_members_get_their_granted_qos(w):
    for q in (0, 1, 2):
        t, p = topic("sq"), connected_to(w.port)
        s = connected_to(w.port, 5)
        k, _ = persistent(w, unique_id(), 5)
        assert s.subscribe(("$share/a/" + t, q)) == [q]
        assert k.subscribe(("$share/b/" + t, q)) == [q]
        for published in (0, 1, 2):
            p.publish(t, "m", published)
            assert s.expect(PUBLISH).qos == min(q, published)
            assert k.expect(PUBLISH).qos == min(q, published)


def test_qos2_message_stays_with_its_shared_member(w):
    t, p, cids = topic("s2"), connected_to(w.port), [unique_id(), unique_id()]
    members = [persistent(w, cid, 5)[0] for cid in cids]
    for m in members:
        m.acks = False
        m.subscribe(("$share/g/" + t, 2))
    p.publish(t, "begun", 2)
    taker = first_receiver(members)
    other = members[1 - taker]
    members[taker].drop()
    c = connected_to(w.port, 5, cid=cids[taker], clean=True)  # ends the session that had it
    c.nothing()
    other.nothing()


def test_overlapping_subscriptions_give_the_highest_qos(w):
    for v in VERSIONS:
        for is_kept in (False, True):
            base, p = topic("ov"), connected_to(w.port)
            s = persistent(w, unique_id(), v)[0] if is_kept else connected_to(w.port, v)
            s.subscribe((base + "/+", 0), (base + "/a", 2), (base + "/#", 1))
            for q in (0, 1, 2):
                p.publish(base + "/a", "m%d" % q, q)
                m = s.expect(PUBLISH)
                assert (m.payload, m.qos) == (b"m%d" % q, q)
            s.nothing()


def test_shared_and_ordinary_subscriptions_each_get_a_copy(w):
    """MQTT 5.0 4.8.2: a client with an ordinary subscription and two shared ones gets each message three times, each
    with its subscription identifier, in clean and persistent sessions."""
    def copies(s):
        got = [s.expect(PUBLISH) for _ in range(3)]
        assert len({m.payload for m in got}) == 1
        s.nothing()
        return sorted((m.prop(0x0B), m.qos) for m in got)
    for is_kept in (False, True):
        t = topic("own")
        others = [persistent(w, unique_id(), 5)[0] for _ in range(2)]
        others[0].subscribe((t, 0))
        s = persistent(w, unique_id(), 5)[0] if is_kept else connected_to(w.port, 5)
        for i, own in enumerate(((t, 2), ("$share/g/" + t, 1), ("$share/h/" + t, 0))):
            s.subscribe(own, p=[(0x0B, i + 1)])
        others[1].subscribe((t, 0))
        for p in (connected_to(w.port, 5), persistent(w, unique_id(), 5)[0]):
            for q in (0, 1, 2):
                p.publish(t, "m%d" % q, q)
                assert copies(s) == [(1, q), (2, min(q, 1)), (3, 0)], (is_kept, q)


def test_dup_is_set_only_on_redelivery(w):
    """Messages that were queued for a disconnected client, or did not fit into its window, are sent for the first
    time."""
    for v in (4, 5):
        cid, t, p = unique_id(), topic("dup"), connected_to(w.port)
        c = Client(w.port, v)
        c.acks = False
        p.subscribe((t + "-gone", 0))
        c.connect(cid, clean=False, will=(t + "-gone", "", 0, False), p=[(0x11, 3600), (0x21, 3)] if v == 5 else ())
        c.subscribe((t, 1))
        p.publish(t, "sent", 1)
        assert c.expect(PUBLISH).payload == b"sent"
        c.drop()
        p.expect(PUBLISH)  # the broker knows that the client has disconnected
        for i in range(6):
            p.publish(t, "new%d" % i, 1)
        c = Client(w.port, v)
        c.connect(cid, clean=False, p=[(0x11, 3600)] if v == 5 else ())
        got = [c.expect(PUBLISH) for _ in range(7)]
        assert [m.payload for m in got] == [b"sent"] + [b"new%d" % i for i in range(6)]
        assert [m.dup for m in got] == [True] + [False] * 6


def test_websocket_accepts_only_binary_frames(w):
    n = w.node()
    ws_port = n.add_listener("ws")
    n.start()
    connect = b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01a"
    for opcode, is_taken in ((0x82, True), (0x81, False)):
        with socket.create_connection(("127.0.0.1", ws_port), timeout=DEADLINE) as s:
            websocket_upgrade(s)
            s.sendall(bytes([opcode, 0x80 | len(connect)]) + b"\0\0\0\0" + connect)
            got = s.recv(64)
            if is_taken:
                assert got == b"\x82\x04\x20\x02\x00\x00"
            else:
                assert got[:4] == b"\x88\x02\x03\xeb", got  # 1003: unsupported data
                assert s.recv(64) == b""


def test_share_skips_a_disconnected_persistent_member(w):
    t, p, cid = topic("aw"), connected_to(w.port), unique_id()
    offline_session(w.port, cid, "$share/g/" + t, 1)
    p.publish(t, "kept", 1)  # no member is connected: the message waits for the first one
    here, stored = connected_to(w.port, 5), persistent(w, unique_id(), 5)[0]
    here.subscribe(("$share/g/" + t, 1))
    assert here.message() == (t, "kept")
    stored.subscribe(("$share/g/" + t, 1))
    for i in range(20):
        p.publish(t, str(i), 1)
    gather([here, stored], 20)
    assert len(here.inbox) >= 5 and len(stored.inbox) >= 5
    back, _ = persistent(w, cid, 5)
    back.subscribe(("$share/g/" + t, 1))
    back.nothing()
    p.publish(t, "x", 1)
    p.publish(t, "y", 1)
    p.publish(t, "z", 1)
    assert back.message()[1] in "xyz"  # it is back in turn


def test_clean_start_0_without_expiry_resumes_a_stored_session(w):
    """It uses the stored session, and ends it with this connection."""
    cid, t, p = unique_id(), topic("c0"), connected_to(w.port)
    c = persistent(w, cid, 5)[0]
    c.subscribe((t, 1))
    c.disconnect()
    p.publish(t, "waited", 1)
    c = Client(w.port, 5)
    assert c.connect(cid, clean=False).present
    assert c.message() == (t, "waited")
    p.publish(t, "live", 1)
    assert c.message() == (t, "live")
    c.disconnect()
    assert not persistent(w, cid, 5)[1]


def test_no_local_applies_to_each_subscription(w):
    """A client's own message comes by its other subscriptions alone: with their identifiers, QoS and RETAIN; a
    retained one does not come to a No Local subscription later either. MQTT 5.0 3.8.3.1."""
    for is_kept in (False, True):
        def client():
            return persistent(w, unique_id(), 5)[0] if is_kept else connected_to(w.port, 5)
        t, c, other = topic("nl"), client(), client()
        for s in (c, other):
            s.subscribe((t + "/+", 0), p=[(0x0B, 1)])
            s.subscribe((t + "/a", 2 | 4 | 8), p=[(0x0B, 2)])
            s.subscribe((t + "/#", 1 | 4), p=[(0x0B, 3)])
        shared = client()
        shared.subscribe(("$share/g/" + t + "/+", 1), p=[(0x0B, 4)])
        shared.subscribe((t + "/#", 1 | 4 | 32), p=[(0x0B, 5)])  # a read of retained messages could find the next one
        for qos in (0, 1, 2):
            c.publish(t + "/a", "own", qos, retain=True)
            m = c.expect(PUBLISH)
            assert ([v for k, v in m.props if k == 0x0B], m.qos, m.retain) == ([1], 0, False), (is_kept, m.props)
            m = other.expect(PUBLISH)
            assert (sorted(v for k, v in m.props if k == 0x0B), m.qos, m.retain) == ([1, 2, 3], qos, True), (is_kept, m.props)
            assert sorted(shared.expect(PUBLISH).prop(0x0B) for _ in range(2)) == [4, 5]
            shared.publish(t + "/b", "own", qos)  # the client gets its own message only as a member of the group
            assert [v for k, v in shared.expect(PUBLISH).props if k == 0x0B] == [4]
            for s in (c, other):
                assert s.message() == (t + "/b", "own")
            shared.nothing()
        late = [client() for _ in range(2)]
        late[0].publish(t + "/mine", "kept", 1, retain=True)
        for s in late:
            s.subscribe((t + "/mine", 1 | 4))
        assert late[1].message() == (t + "/mine", "kept")
        late[0].nothing()
        late[0].subscribe((t + "/mine", 1))
        assert late[0].message() == (t + "/mine", "kept")
