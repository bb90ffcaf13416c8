"""The bridge, with brokers that have limits or fail.  SPDX-License-Identifier: Apache-2.0"""
import socket
import ssl
import struct
import time

from case_runner import slow
from certificates import issue_certificate, make_authority
from clients import connected, publish_acked, subscribed
from connectors import assert_trial, command, connect_node, dead_letters, queue_info, wait_backlog, wait_state
from far_broker import FarBroker, answer, grant
from mqtt import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, UNSUBSCRIBE
from queues import numbers, publish_all
from waiting import until


def setup(w, *keys, **kw):
    n, far = connect_node(w, **kw), FarBroker(w)
    command(w, n, "connector", "add", "b", *far.keys, *keys)
    return n, far


def confirm(c, count):
    got = []
    for _ in range(count):
        got.append(c.expect(PUBLISH))
        answer(c, PUBACK, got[-1].pid)
    return got


def bodies(packets):
    return [p.payload.decode() for p in packets]


def test_bridge_repeats_what_was_in_flight_within_the_new_window(w):
    n, far = setup(w, "rule=a")
    publish_all(connected(n), "a", numbers(60))  # before the first connection
    first = far.accept()
    assert bodies(confirm(first, 20)) == numbers(20) and not first.flags & 6 and dict(first.props)[0x11] > 86400
    assert bodies(first.expect(PUBLISH) for _ in range(10)) == numbers(10, 20)
    first.drop()
    c = far.accept(present=True, p=[(0x21, 2)])
    assert c.client_id == first.client_id and confirm(c, 1)[0].dup
    pair = [c.expect(PUBLISH), c.expect(PUBLISH)]
    assert c.recv(0.3) is None and queue_info(n, "connector.b")["queued"] >= 39
    for p in pair:
        answer(c, PUBACK, p.pid)
    assert bodies(pair + confirm(c, 37)) == numbers(39, 21)
    wait_backlog(n, "connector.b", 0)


def test_bridge_completes_qos_2_after_a_reconnect_and_a_takeover(w):
    n, far = setup(w, "rule=a out 2")
    p, c = connected(n), far.accept()
    answer(c, PUBREC, 777)
    assert c.expect(PUBREL).pid == 777
    answer(c, PUBCOMP, 777)
    publish_acked(p, "a", "one", 2)
    one = c.expect(PUBLISH)
    answer(c, PUBREC, one.pid)
    c.expect(PUBREL)
    c.drop()
    c = far.accept(present=True)
    assert (got := c.recv()).kind == PUBREL and got.pid == one.pid
    answer(c, PUBCOMP, one.pid)
    publish_acked(p, "a", "two", 2)
    for is_last in (False, True):
        stale = c.expect(PUBREL)
        assert not c.inbox and c.recv(0.2) is None
        answer(c, PUBCOMP, stale.pid, 0x92)
        assert (two := c.expect(PUBLISH)).pid == stale.pid and two.payload == b"two"
        if not is_last:
            n.host.kill()
            n.host.start()
            c = far.accept(present=True)
    answer(c, PUBREC, two.pid)
    answer(c, PUBCOMP, c.expect(PUBREL).pid)
    wait_backlog(n, "connector.b", 0)


def test_bridge_keeps_what_the_other_broker_refuses(w):
    n, far = setup(w, "rule=a/#", "timeout=1")
    publish_all(connected(n), "a/1", ["quota", "denied", "x" * 2000, "poison", "last"])
    c = far.accept()
    answer(c, PUBACK, c.expect(PUBLISH).pid, 0x97)
    silent = far.accept()
    assert silent.expect(PUBLISH).payload == b"quota"
    c = far.accept(p=[(0x27, 1000), (0x21, 1)])
    assert bodies(confirm(c, 1)) == ["quota"]
    answer(c, PUBACK, c.expect(PUBLISH).pid, 0x87)
    while (p := c.expect(PUBLISH)).payload == b"poison":
        c.drop()
        c = far.accept(p=[(0x27, 1000), (0x21, 1)])
    answer(c, PUBACK, p.pid)
    letters = dead_letters(n, 3)
    assert p.payload == b"last" and [payload[:6] for _, payload, _ in letters] == [b"denied", b"xxxxxx", b"poison"]
    assert all(text in why for text, (_, _, why) in zip(("Not authorized", "Packet Size", "closes the connection"), letters))
    wait_backlog(n, "connector.b", 0)


def test_bridge_acknowledges_only_what_is_stored(w):
    n, far = setup(w, "rule=in/# in", "rule=$SYS/clients/# in", config="tenants : { default : { MaxUserPayloadBytes = 100000; }; };\n")
    command(w, n, "queue", "add", "small", "in/small", "maxBytes=1500")
    c, here = far.accept(), subscribed(n, "in/+/x", 1)
    grant(c)
    assert c.publish("in/small", "x" * 1000, 1) == 0
    c.publish("in/small", "y" * 1000, 1, wait=False)
    wait_state(n, "b", "retrying", "Quota exceeded")
    assert c.recv(0.1) is None
    command(w, n, "queue", "set", "small", "maxBytes=")
    c.expect(PUBACK)
    assert [c.publish(*m, 1) for m in [("other", "no rule"), ("$SYS/clients/x", "ours"), ("in/+/x", "wild"), ("in/big", "z" * 200_000)]] == [0] * 4
    assert c.publish("in/1/x", "exact", 2) == 0 and here.message() == ("in/1/x", "exact")
    letters = dead_letters(n, 4)
    assert [topic for topic, _, _ in letters] == ["other", "$SYS/clients/x", "in/+/x", "in/big"] and "200000 bytes" in letters[3][2]
    assert queue_info(n, "small")["queued"] == 2


def test_bridge_follows_its_rules_and_ignores_other_changes(w):
    rules = ["rule=f%d in" % i for i in range(10)]
    n, far = setup(w, *rules)
    c = far.accept()
    assert grant(c) + grant(c) == [("f%d" % i, 0x1D) for i in range(10)]
    command(w, n, "connector", "add", "other", "http", "url=http://127.0.0.1:1/", "filter=x")
    wait_state(n, "other", "running")
    n.reload()
    assert c.publish("f0", "still connected", 1) == 0
    command(w, n, "connector", "set", "b", *rules[:2])
    c = far.accept(present=True)
    assert grant(c, UNSUBSCRIBE) == ["f%d" % i for i in range(2, 10)] and len(grant(c, code=0x87)) == 2
    wait_state(n, "b", "paused", "refuses the subscription to f0")


def test_bridge_suits_a_cloud_broker(w):
    """It has only MQTT 3.1.1, and closes for a will, an UNSUBSCRIBE, QoS 2 and RETAIN."""
    n, names = connect_node(w), []
    ca = make_authority(w, n.dir, "ca")
    context, (crt, key) = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca[0]), issue_certificate(w, n.dir, ca, "thing")
    context.load_cert_chain(*issue_certificate(w, n.dir, ca, "hub", san="DNS:hub.example"))
    context.set_alpn_protocols(["x-amzn-mqtt-ca"])
    context.verify_mode, context.sni_callback = ssl.CERT_REQUIRED, lambda _, name, __: names.append(name)
    far = FarBroker(w, context)
    n.file("token", "first\n")
    command(w, n, "connector", "add", "b", *far.keys, "rule=# out 2 up/ $aws/things/", "rule=down in 2", "caFile=ca.crt", "certFile=" + crt,
            "keyFile=" + key, "alpn=x-amzn-mqtt-ca", "serverName=hub.example", "clientId=thing", "user=u", "passwordFile=token", "maxQos=1",
            "retain=false", "maxPacketSize=128KB")
    refused = [far.accept(refusal=1)]
    n.file("token", "second\r\n  \r\n")
    refused.append(far.accept(refusal=1))
    c = far.accept()
    assert [x.level for x in refused + [c]] == [5, 0x84, 4] and (c.client_id, c.login, c.flags) == ("thing", ["u", "second"], 0xC0)
    assert names[-1] == "hub.example" and c.s.selected_alpn_protocol() == "x-amzn-mqtt-ca"
    p = connected(n)
    p.publish("up/large", "x" * 140_000, 1)
    p.publish("up/1", "one", 2, retain=True)
    until(lambda: queue_info(n, "connector.b")["inFlight"] == 2)
    assert grant(c) == [("down", 1)] and not c.inbox
    (got,) = confirm(c, 1)
    assert (got.topic, got.qos, got.retain) == ("$aws/things/1", 1, False) and dead_letters(n, 1)[0][0] == "up/large"
    c.send(PUBLISH, 2, struct.pack(">H", 900))
    wait_state(n, "b", "retrying", "invalid PUBLISH")
    far.listener.close()
    assert_trial(w, n, "b", 1, "Connection refused")


def test_incoming_messages_that_wait_do_not_block_outgoing_ones(w):
    """Otherwise a full queue of a bridge in both directions would stay full."""
    n, far = setup(w, "rule=in in", "rule=out", "timeout=1")
    command(w, n, "queue", "add", "small", "in", "maxBytes=100")
    c, large = far.accept(), "x" * 1_100_000
    grant(c)
    for body in (large, large, "behind"):
        c.publish("in", body, 1, wait=False)
    wait_state(n, "b", "retrying", "Quota exceeded")
    publish_all(connected(n), "out", numbers(10))
    assert bodies(confirm(c, 10)) == numbers(10)
    command(w, n, "queue", "set", "small", "maxBytes=")
    assert [c.expect(PUBACK).pid for _ in range(2)] == [1, 2]
    assert far.accept(present=True).publish("in", "behind", 1, dup=True, pid=3) == 0
    assert queue_info(n, "small")["queued"] == 3


def test_bridge_finds_the_version_of_a_broker_that_closes_silently(w):
    """First the broker knows only MQTT 3.1.1, as RabbitMQ 3 does. Then a proxy gets its backend between two attempts.
    At last that backend has a passing failure."""
    n, far = setup(w, "rule=a")
    for closes, levels in [((2, 2), [4, 4]), ((1, 0), [0x84, 5]), ((2,), [5])]:
        publish_acked(connected(n), "a", "x")
        accepted = []
        for count in closes:
            for _ in range(count):
                with far.listener.accept()[0] as s:
                    s.recv(1000)
            accepted.append(far.accept())
        assert [c.level for c in accepted] == levels and bodies(confirm(accepted[-1], 1)) == ["x"]
        wait_backlog(n, "connector.b", 0)
        accepted[-1].drop()


def test_expiry_counts_while_a_bridge_waits(w):
    """The messages behind the large one wait in the socket of the connector."""
    n, far = setup(w, "rule=a")
    wait_state(n, "b", "running")
    p = connected(n)
    for body, seconds in [("stale", 2), ("x" * 2_200_000, 1000), ("stale", 2), ("last", 1000)]:
        p.publish("a", body, 1, p=[(0x02, seconds)])
    time.sleep(3.1)
    got = confirm(far.accept(), 2)
    assert [len(m.payload) for m in got] == [2_200_000, 4] and all(800 < m.prop(0x02) <= 998 for m in got)
    wait_backlog(n, "connector.b", 0)


@slow("a message takes 12 s")
def test_slow_line_is_no_timeout(w):
    n, far = connect_node(w), FarBroker(w)
    far.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
    command(w, n, "connector", "add", "b", *far.keys, "rule=a", "timeout=4", "keepAlive=2")
    publish_acked(connected(n), "a", "x" * 1_000_000 + "end")
    c, got = far.accept(), b""
    while b"xend" not in got:
        assert (part := c.s.recv(4096))
        got += part
        time.sleep(len(part) / 80_000)
    answer(c, PUBACK, struct.unpack_from(">H", got, got.index(b"\0\1a") + 3)[0])
    wait_backlog(n, "connector.b", 0)
