"""Common defects of brokers, from the view of a client.  SPDX-License-Identifier: Apache-2.0

tests/CONFORMANCE.md lists them, with the tests for the others."""
import socket
import struct
import time

from clients import connected_to
from deadlines import DEADLINE
from mqtt import (CONNACK, CONNECT, DISCONNECT, PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK,
                  SUBSCRIBE, Client, Closed, props, text)
from names import topic, unique_id
from waiting import until


def stored(port, cid, expiry=600, version=5, **kw):
    c = Client(port, version)
    ack = c.connect(cid, clean=False, p=[(0x11, expiry)] if version == 5 else (), **kw)
    return c, ack.present


def test_will_is_published_after_the_broker_was_killed(w):
    """Also a will without a delay, of a session that ends with its connection."""
    n = w.node(data=True).start()
    t, cid = topic("kw"), unique_id()
    watcher, _ = stored(n.port, cid)
    watcher.subscribe((t + "/#", 1))
    watcher.disconnect()
    clean, kept, left = Client(n.port, 5), Client(n.port, 5), Client(n.port, 5)
    clean.connect(unique_id(), will=(t + "/clean", "gone", 1, False))
    kept.connect(unique_id(), clean=False, p=[(0x11, 600)], will=(t + "/kept", "gone", 1, False))
    left_id = unique_id()
    left.connect(left_id, will=(t + "/left", "gone", 1, False))
    left.disconnect(wait=True)
    Client(n.port, 5).connect(left_id)  # answered when the previous connection is completely ended
    n.kill()
    n.start()
    watcher, present = stored(n.port, cid)
    assert present
    got = {watcher.message(DEADLINE)[0] for _ in range(2)}
    assert got == {t + "/clean", t + "/kept"}, got
    watcher.nothing()


def test_delayed_will_is_published_after_the_broker_was_killed(w):
    """Of a client that was connected, and of one whose will delay had begun."""
    n = w.node(data=True).start()
    t, cid = topic("dw"), unique_id()
    watcher, _ = stored(n.port, cid)
    watcher.subscribe((t + "/#", 1))
    watcher.disconnect()
    there, left = Client(n.port, 5), Client(n.port, 5)
    for c, leaf in ((there, "/there"), (left, "/left")):
        c.connect(unique_id(), clean=False, p=[(0x11, 600)], will=(t + leaf, "gone", 1, False, [(0x18, 5)]))
    left.send(DISCONNECT, 0, b"\4" + props(()))  # with its will
    assert left.closed(DEADLINE) is None
    n.kill()
    n.start()
    watcher, present = stored(n.port, cid)
    assert present
    got = {watcher.message(DEADLINE) for _ in range(2)}
    assert got == {(t + "/there", "gone"), (t + "/left", "gone")}, got
    watcher.nothing()


def test_qos2_exchange_completes_after_message_expiry(w):
    """Message expiry does not apply after PUBREC: PUBREL is still sent, also on the next connection."""
    t, cid = topic("xp"), unique_id()
    c, _ = stored(w.port, cid)
    c.acks = False
    c.subscribe((t + "/m", 2))
    p = connected_to(w.port, 5)
    p.publish(t + "/m", "brief", 2, p=[(0x02, 5)])
    pid = c.expect(PUBLISH, DEADLINE).pid
    c.send(PUBREC, 0, struct.pack(">H", pid))
    assert c.expect(PUBREL, DEADLINE).pid == pid
    c.drop()
    p.publish(t + "/r", "brief", 1, retain=True, p=[(0x02, 5)])
    time.sleep(5)  # PINGRESP may overtake a retained message, so the loop alone could end too early
    end = time.monotonic() + DEADLINE
    while True:  # until the later messages have expired
        s = connected_to(w.port, 5)
        s.subscribe((t + "/r", 0))
        s.send(PINGREQ, 0, b"")
        s.expect(PINGRESP, DEADLINE)
        if not s.inbox:
            break
        s.disconnect()
        assert time.monotonic() < end
        time.sleep(0.1)
    c, present = stored(w.port, cid)
    c.acks = False
    assert present and c.expect(PUBREL, DEADLINE).pid == pid
    c.send(PUBCOMP, 0, struct.pack(">H", pid))
    c.nothing()


def test_session_expires_after_the_broker_was_killed(w):
    n = w.node(data=True).start()
    short, long = unique_id(), unique_id()
    for cid, sec in ((short, 1), (long, 3600)):
        c, _ = stored(n.port, cid, sec)
        c.subscribe((topic("ex"), 1))
    n.kill()
    n.start()
    assert stored(n.port, long)[1]
    end = time.monotonic() + DEADLINE
    while True:  # its node was never alive, so the expiry begins with the new process
        c = Client(n.port, 5)
        if not c.connect(short, clean=False, p=[(0x11, 1)]).present:
            break
        assert time.monotonic() < end
        c.disconnect()
        time.sleep(1.5)


def test_client_limits_above_the_server_limits_are_accepted(w):
    c = Client(w.port, 5)
    ack = c.connect(unique_id(), p=[(0x27, 0xffffffff), (0x22, 65535), (0x21, 65535)])
    assert ack.reason == 0
    c = Client(w.port, 5)
    assert c.connect("", clean=False).prop(0x12), "no client identifier was assigned"


def test_unusual_valid_publishes(w):
    """The largest expiry, four-byte UTF-8, an alias that changes its topic, QoS 0 beyond Receive Maximum."""
    t, c = topic("odd"), Client(w.port, 5)
    limit = c.connect(unique_id()).prop(0x21) or 65535
    c.subscribe((t + "/#", 1))
    c.publish(t + "/e", "x", 1, p=[(0x02, 0xffffffff)])
    assert c.expect(PUBLISH, DEADLINE).prop(0x02) >= 0xffffff00
    wide = t + "/\U0001f600\U00020000"
    c.publish(wide, "\U0001f600", 1)
    assert c.message(DEADLINE) == (wide, "\U0001f600")
    for at in ("a", "b"):
        c.publish(t + "/" + at, at, 1, p=[(0x23, 1)])
        assert c.message(DEADLINE) == (t + "/" + at, at)
        c.publish("", at + "2", 1, p=[(0x23, 1)])
        assert c.message(DEADLINE) == (t + "/" + at, at + "2")
    p = connected_to(w.port, 5)
    for i in range(limit + 50):
        p.publish(topic("none"), "x", 0)
    p.nothing()
    bad = connected_to(w.port, 5)
    bad.publish("x", "x", 0, p=[(0x23, 0)])
    assert bad.closed(DEADLINE) == 0x94


def test_subscription_options_and_reason_codes(w):
    t, c = topic("sub"), connected_to(w.port, 5)
    c.publish(t + "/r", "kept", 1, retain=True)
    s, _ = stored(w.port, unique_id())
    for present in (False, True):  # Retain Handling 1 applies only to a new subscription, also of a persistent session
        assert s.subscribe((t + "/#", 1 | 1 << 4)) == [1]
        if present:
            s.nothing()
        else:
            assert s.message(DEADLINE)[1] == "kept"
    assert s.subscribe((t + "/x", 1), ("bad/#/filter", 1), (t + "/y", 2), p=()) == [1, 0x8f, 2]
    assert s.unsubscribe(t + "/x", t + "/never", t + "/y") == [0, 0x11, 0]
    c.publish(t + "/r", "", 1, retain=True)
    bad = connected_to(w.port, 5)
    bad.send(SUBSCRIBE, 2, struct.pack(">H", 1) + props(()) + text("$share/g/" + t) + bytes([4]))
    assert bad.closed(DEADLINE) == 0x82


def test_subscription_can_be_replaced_at_the_filter_limit(w):
    n = w.node(config="tenants : { default : { MaxTopicFiltersPerInbox = 2; }; };\n").start()
    for c in (connected_to(n.port, 5), stored(n.port, unique_id())[0]):
        assert c.subscribe(("a", 0), ("b", 0)) == [0, 0]
        assert c.subscribe(("c", 0)) == [0x97]
        until(lambda: "OUT_OF_TENANT_RESOURCE: the tenant has used up a resource: a filter over MaxTopicFiltersPerInbox" in open(n.log.name).read())
        assert c.subscribe(("a", 2), ("b", 1)) == [2, 1]
        assert c.unsubscribe("a") == [0]
        assert c.subscribe(("c", 0)) == [0]


def test_limits_count_characters_and_payload_bytes(w):
    n = w.node(config="tenants : { default : { MaxTopicLevelLength = 3; MaxTopicLength = 5; MaxUserPayloadBytes = 100; }; };\n").start()
    c = connected_to(n.port, 5)
    wide = "\U0001f600"
    assert c.publish(wide * 3 + "/" + wide, b"x" * 100, 1, p=[(0x26, ("a", "b" * 50))]) in (0, 0x10)
    assert c.publish(wide * 4, "x", 1) == 0x90
    assert c.publish(wide * 3 + "/" + wide * 2, "x", 1) == 0x90
    assert c.publish("t", b"x" * 101, 1) == 0x97  # refused, and the client stays connected
    c.publish("t", b"x" * 101)
    assert c.closed(DEADLINE) == 0x95


def test_acknowledgements_of_the_wrong_type(w):
    """PUBREC for nothing is answered 0x92 and the connection stays; PUBACK does not end a QoS 2 exchange.

    PUBREL for nothing succeeds: a client sends it again when its PUBCOMP was lost, and the message was published."""
    t = topic("ack")
    c = Client(w.port, 5)
    c.connect(unique_id(), clean=False, p=[(0x11, 600)])
    c.acks = False
    c.send(PUBREC, 0, struct.pack(">H", 77))
    p = c.recv(DEADLINE)
    assert (p.kind, p.pid, p.reason) == (PUBREL, 77, 0x92), (p.kind, p.reason)
    c.send(PUBREL, 2, struct.pack(">H", 78))
    p = c.recv(DEADLINE)
    assert (p.pid, p.reason) == (78, 0), (p.kind, p.reason)
    c.subscribe((t, 2))
    connected_to(w.port).publish(t, "two", 2)
    m = c.expect(PUBLISH, DEADLINE)
    assert m.qos == 2
    c.send(PUBACK, 0, struct.pack(">H", m.pid))
    try:
        c.send(PUBREC, 0, struct.pack(">H", m.pid))
        p = c.recv(DEADLINE)
        assert (p.kind == PUBREL and p.reason == 0) or p.kind == DISCONNECT, (p.kind, p.reason)
    except (Closed, OSError):
        pass  # a protocol error: in either case the exchange is not complete


def test_outgoing_packets_do_not_extend_keep_alive(w):
    c, p, t = Client(w.port, 5), connected_to(w.port, 5), topic("ka")
    c.connect(unique_id(), keepalive=3)
    c.subscribe((t, 0))
    reason, end = None, time.monotonic() + DEADLINE
    try:
        while time.monotonic() < end:
            p.publish(t, "x", 0)
            got = c.recv(0.1)
            reason = got.reason if got and got.kind == DISCONNECT else reason
    except Closed:
        assert reason == 0x8d
        return
    assert False, "never closed"


def test_unknown_protocol_version_is_answered(w):
    for level, code in ((6, 0x84), (7, 0x84), (2, 0x01), (0, None)):
        c = Client(w.port, 4)
        c.send(CONNECT, 0, text("MQTT") + bytes([level, 2]) + b"\0\0" + (b"\0" if level > 4 else b"") + text("x"))
        assert c.closed(DEADLINE) == code, level


def test_disconnect_reason_and_expiry_control_will_and_session(w):
    t, seen = topic("dw"), connected_to(w.port, 5)
    seen.subscribe((t, 1))
    cid = unique_id()
    c = Client(w.port, 5)
    c.connect(cid, clean=False, p=[(0x11, 600)], will=(t, "will", 1, False))
    c.disconnect(0x04, p=[(0x11, 300)])
    assert seen.message(DEADLINE) == (t, "will")
    c, present = stored(w.port, cid)
    assert present
    c.disconnect(0, p=[(0x11, 0)], wait=True)
    assert not stored(w.port, cid)[1]
    c = Client(w.port, 5)
    c.connect(unique_id(), will=(t, "late", 1, False, [(0x18, 3600)]))  # the delay ends with the session: immediately
    c.drop()
    assert seen.message(DEADLINE) == (t, "late")


def test_no_reason_string_when_problem_information_is_off(w):
    c = Client(w.port, 5)
    c.connect(unique_id(), p=[(0x17, 0)])
    c.send(SUBSCRIBE, 2, struct.pack(">H", 1) + props(()) + text("bad/#/x") + b"\1")
    p = c.expect(SUBACK, DEADLINE)
    assert p.codes == [0x8f] and p.prop(0x1f) is None and p.prop(0x26) is None


def test_shortest_connect_through_a_proxy_listener(w):
    """CONNECT has fourteen bytes, fewer than a PROXY header: the listener must not wait for more."""
    n = w.node()
    port = n.add_listener("tcp", 'proxyFrom = [ "10.0.0.0/8" ];')
    n.start()
    c = Client(port, 4)
    c.send(CONNECT, 0, text("MQTT") + b"\4\2\0\0" + text(""))
    assert c.expect(CONNACK, DEADLINE).reason == 0
    c.send(PINGREQ, 0, b"")
    c.expect(PINGRESP, DEADLINE)


def test_websocket_path_with_a_query(w):
    n = w.node()
    port = n.add_listener("ws", 'path = "/mqtt";')
    n.start()
    for target, status in ((b"/mqtt", b" 101 "), (b"/mqtt?token=1&x=%20", b" 101 "), (b"/mqttx", b" 404 ")):
        with socket.create_connection(("127.0.0.1", port), timeout=DEADLINE) as s:
            s.sendall(b"GET " + target + b" HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                      b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n")
            assert status in s.recv(100), target
