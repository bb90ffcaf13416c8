"""Default limits are above common use, and the largest value of each limit works.
SPDX-License-Identifier: Apache-2.0"""
import contextlib
import time

from case_runner import slow
from clients import PERSISTENT, connected, connected_to, subscribed
from clusters import wait_three_voters
from deadlines import DEADLINE
from logs import wait_logged
from mqtt import CONNACK, PUBLISH, Client
from names import topic, unique_id
from waiting import RECOVERY_TIMEOUT, assert_equal, retry

LARGE_PAYLOAD_TIMEOUT = 2 * DEADLINE  # for megabytes through three logs on one busy disk


def stored(node, cid):
    return connected(node, cid, clean=False, keepalive=0, p=[(0x11, 600)])


def test_subscribe_with_hundreds_of_filters(w):
    """Home Assistant sends up to 500 filters at once and ignores the reason codes."""
    for v in (4, 5):
        for clean in (True, False):
            t, c, p = topic("many"), Client(w.port, v), Client(w.port)
            c.connect(unique_id(), clean=clean)
            p.connect()
            filters = ["%s/sensor_%d/state" % (t, i) for i in range(500)]
            assert c.subscribe(*((f, 0) for f in filters)) == [0] * 500
            for f in filters:
                p.publish(f, "on")
            assert sorted(c.message()[0] for _ in filters) == sorted(filters)
            c.unsubscribe(*filters)
            p.publish(filters[0], "off", 1)
            c.nothing()


def test_subscribe_with_the_maximum_of_filters(w):
    """MaxTopicFiltersPerSub filters for a persistent session on three nodes."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    t, c = topic("all"), stored(nodes[1], unique_id())
    filters = ["%s/%d" % (t, i) for i in range(10000)]
    assert set(c.subscribe(*((f, 0) for f in filters))) == {0}
    assert set(c.unsubscribe(*reversed(filters))) == {0}


def test_deep_and_long_topics(w):
    """Live, stored and retained messages. A deeper topic is refused, and its client stays connected."""
    for t in ("/".join("d%d" % i for i in range(200)), topic("l") + "/" + "x" * 2000, "/" * 255):
        c, s, p = Client(w.port, 5), Client(w.port, 5), Client(w.port, 5)
        c.connect()
        s.connect(unique_id(), clean=False, p=[(0x11, 600)])
        p.connect()
        for x in (c, s):
            x.subscribe((t, 1))
        assert p.publish(t, "x", 1, retain=True) == 0
        late = Client(w.port, 5)
        late.connect()
        late.subscribe((t, 1))
        for x in (c, s, late):
            assert x.message() == (t, "x")
        assert p.publish(t, "", 1, retain=True) == 0
        assert p.publish("/" * 256, "x", 1) == 0x90
        assert p.publish("x" * 5000, "x", 1) == 0x90
        old = Client(w.port, 4)
        old.connect()
        for qos in (0, 1, 2):  # 3.1.1 has no reason code for it: acknowledged, dropped and logged
            old.publish("/" * 256, "x", qos)
        old.nothing()


def test_long_client_identifiers(w):
    """An identifier that is too long to be stored is refused permanently, not with a code that asks the client to
    retry."""
    for length, code in ((60000, 0), (65535, 0x85)):
        c = Client(w.port, 5)
        c.connect("c" * length, clean=False, p=[(0x11, 600)], ok=False)
        assert c.expect(CONNACK).reason == code, length


@slow("needs much processor time")
def test_payloads_of_megabytes_on_three_nodes(w):
    """The largest possible payload: live, stored, queued and retained, with clients on any node."""
    nodes = w.cluster(3, prepare=lambda n: n.edit("workers = ", "tenants : { default : { MaxUserPayloadBytes = 268435456; }; };\nworkers = "))
    wait_three_voters(nodes)
    wait_logged(nodes[0], "MaxUserPayloadBytes = 268435456 acts as 12582912", 10)
    t, body = topic("mb"), bytes(range(256)) * (12 << 12)
    probe = Client(nodes[0].port, 5)
    assert probe.connect(keepalive=0).prop(0x27) < 268435456
    here = [connected(n, keepalive=0) for n in nodes] + [stored(n, unique_id()) for n in nodes]
    cid = unique_id()
    away = stored(nodes[2], cid)
    for c in here + [away]:
        assert_equal(c.subscribe((t, 1)), [1])
    away.disconnect(wait=True)
    assert retry(lambda: publish_retained(probe, t, body), LARGE_PAYLOAD_TIMEOUT) is None
    # the disks may still be busy with the payload
    late = retry(lambda: connected(nodes[1], keepalive=0), within=RECOVERY_TIMEOUT)
    late.subscribe((t, 1))
    back = retry(lambda: stored(nodes[1], cid), within=RECOVERY_TIMEOUT)
    for c in here + [back, late]:
        assert c.expect(PUBLISH, LARGE_PAYLOAD_TIMEOUT).payload == body


def publish_retained(p, t, body):
    assert p.publish(t, body, 1, retain=True) == 0


def test_payload_above_the_limit_is_refused(w):
    p = Client(w.port, 5)
    p.connect()
    assert p.publish("t", b"x" * (8 << 20), 1) == 0x10
    assert p.publish("t", b"x" * ((8 << 20) + 1), 1) == 0x97
    with contextlib.suppress(ConnectionError):  # the broker need not read more than the header
        p.publish("t", b"x" * (9 << 20), 1, wait=False)
    assert p.closed() == 0x95


def test_retained_will_over_a_limit_is_published_once(w):
    n, t = w.node(config="tenants: { default: { maxRetained = 1; }; };").start().wait_ready(), topic("full")
    watch, first = connected(n), connected(n)
    watch.subscribe((t + "/#", 1))
    retry(lambda: first.publish(t + "/first", "x", 1, retain=True))
    for attempt in range(3):
        connected(n, "device", will=(t + "/will", str(attempt), 1, True)).drop()
        began = time.monotonic()
        connected(n, "device").disconnect()
        assert time.monotonic() < began + 5
    first.publish(t + "/end", "", 1)
    got = [m for m in iter(watch.message, (t + "/end", "")) if m[0] == t + "/will"]
    assert got == [(t + "/will", str(attempt)) for attempt in range(3)], got


def test_mqtt_3_does_not_repeat_a_message_that_a_limit_has_cut(w):
    """Without an acknowledgement it would reconnect for ever, and subscribers would get the message each time."""
    n = w.node(config="tenants: { default: { maxRetained = 1; MaxGroupFanout = 1; MaxPersistentFanout = 1; }; };").start().wait_ready()
    assert connected(n).publish("first", "x", 1, retain=True) == 0x10
    for i, topic_filter in enumerate(("sessions", "sessions", "$share/a/groups", "$share/b/groups")):
        subscribed(n, topic_filter, 1, "absent%d" % i, **PERSISTENT).disconnect(wait=True)
    for t in "sessions", "groups", "retained":
        watch = subscribed(n, t, 1)
        for version, qos, reason in (5, 1, 0x97), (4, 1, 0), (4, 2, 0):
            p, body = connected_to(n.port, version, cid=unique_id(), clean=False), unique_id()
            assert_equal(p.publish(t, body, qos, retain=t == "retained"), reason)
            assert_equal(watch.message(), (t, body))
    wait_logged(n, "message could not be retained")
