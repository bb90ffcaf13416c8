"""The effects of a reload on connected clients, for setting_cases.
SPDX-License-Identifier: Apache-2.0

Each function gets a port of its tenant (which has the defaults) and of one that keeps them, connects its clients, shows
how things are, and returns what is to be seen by the same clients after the reload."""
import os
import re
import struct
import time

from clients import connected_to
from deadlines import scaled
from mqtt import PUBACK, PUBLISH, props, text
from names import topic, unique_id
from paths import TOP
from setting_probes import (count_receivers, event, make_subscribers, member, persistent_subscriber, received, stored)
from timing import seconds

CHANGED, FIXED_AT_CONNECT = {}, {}
OWN_TEST = {"NoLWTWhenServerShuttingDown", "QueueGrantRequired", "RefuseConnectWhenUnavailable", "CopyPerSubscription",
            "SessionBoundToUser", "SessionPerUser", "ClientIdEqualsUser", "ClientIdBeginsWithUser", "ClientIdReplacedByUser",
            "ClientIdSlashInRules", "PublisherProperties", "OutgoingTopicAlias", "QueueQoS0Messages", "GrantDeniedFilters"}


def table():
    """The names of the settings, with LIVE or CONNECT."""
    path = os.path.join(TOP, "src/mqtt-broker/session/settings.def")
    with open(path) as f:
        return dict(re.findall(r"^X\((\w+),.*?, (LIVE|CONNECT),", f.read(), re.M))


def changed(key):
    return lambda f: CHANGED.setdefault(key, f)


def fixed_at_connect(key):
    return lambda f: FIXED_AT_CONNECT.setdefault(key, f)


def codes(port, ask, before, after):
    """One client repeats the same request."""
    c = connected_to(port, 5)
    assert ask(c) == before, ask

    def check():
        assert ask(c) == after
    return check


def published(t, payload="x", qos=1, p=()):
    return lambda c: {0x10: 0}.get(*[c.publish(t, payload, qos, p=p)] * 2)


@changed("DebugModeEnabled")
def debug_mode(port, other):
    c, t = connected_to(port, 5), topic("d")
    c.subscribe((t, 1))

    def check():
        before = event("QOS1_PUSHED")
        c.publish(t, "x", 1)
        c.expect(PUBLISH)
        assert event("QOS1_PUSHED") > before
    return check


@changed("ByPassPermCheckError")
def by_pass(port, other):
    c = connected_to(port, 5, cid="a+b")
    assert c.publish("else/where", "x", 1) == 0x87

    def check():
        assert c.publish("else/where", "x", 1) in (0, 0x10)
    return check


@changed("PayloadFormatValidationEnabled")
def payload_format(port, other):
    return codes(port, published(topic("f"), b"\xff", p=[(0x01, 1)]), 0x99, 0)


@changed("MaxTopicLevelLength")
def level_length(port, other):
    return codes(port, published("abcd"), 0, 0x90)


@changed("MaxTopicLevels")
def levels(port, other):
    return codes(port, published("a/b/c"), 0, 0x90)


@changed("MaxTopicLength")
def topic_length(port, other):
    return codes(port, published("a/bcde"), 0, 0x90)


@changed("MaxSharedGroupMembers")
def group_members(port, other):
    three, f = [connected_to(port, 5) for _ in range(3)], "$share/live/a"
    assert [c.subscribe((f, 1)) for c in three[:2]] == [[1], [1]]

    def check():
        assert three[2].subscribe((f, 1)) == [0x97]
    return check


@changed("MaxTopicFiltersPerInbox")
def filters_per_inbox(port, other):
    two = [connected_to(port, 5), stored(port)]
    for c in two:
        assert c.subscribe(("a", 0), ("b", 0), ("c", 0)) == [0, 0, 0]

    def check():
        for c in two:
            assert c.subscribe(("d", 0)) == [0x97]
            assert c.subscribe(("a", 0)) == [0]
    return check


@changed("MaxTopicFiltersPerSub")
def filters_per_sub(port, other):
    c = connected_to(port, 5)
    assert c.subscribe(("a", 0), ("b", 0), ("c", 0)) == [0, 0, 0]

    def check():
        assert c.subscribe(("a", 0), ("b", 0), ("c", 0)) == [0, 0, 0x97]
    return check


@changed("MsgPubPerSec")
def publish_rate(port, other):
    c = connected_to(port)

    def check():
        assert seconds(lambda: [c.publish("rate", "x", 1) for _ in range(30)]) > 1
    return check


@changed("InBoundBandWidth")
def bandwidth_in(port, other):
    c = connected_to(port)

    def check():
        assert seconds(lambda: [c.publish("in", b"x" * 10000, 1) for _ in range(20)]) > 1
    return check


@changed("OutBoundBandWidth")
def bandwidth_out(port, other):
    s, c, t = connected_to(port), connected_to(port), topic("out")
    s.subscribe((t, 0))

    def take():
        for _ in range(20):
            c.publish(t, b"x" * 10000)
        for _ in range(20):
            s.expect(PUBLISH)

    def check():
        assert seconds(take) > 1
    return check


def stalling(port, count):
    """A client that does not acknowledge. After the reload, one more client, or so many more, count as stalled."""
    before, s, t = event("SUB_STALLED"), connected_to(port, 5), topic("st")
    s.acks = False
    s.subscribe((t, 1))
    connected_to(port).publish(t, "x", 1)

    def check():
        end = time.monotonic() + scaled(20)  # the default is 30 s
        while event("SUB_STALLED") < before + count:
            assert s.version and time.monotonic() < end  # s: must stay connected
            time.sleep(0.05)
    return check


@changed("MaxResendTimes")
def resend_times(port, other):
    return stalling(port, 1)


@changed("ResendTimeoutSeconds")
def resend_timeout(port, other):
    return stalling(port, 2)


def first_window(port, count):
    """The window of a silent member stops growing at this count."""
    c, p, t = connected_to(port), connected_to(port), topic("window")
    c.acks = False

    def check():
        c.subscribe(("$share/g/" + t, 1))
        for _ in range(30):
            p.publish(t, "x", 1)
        for _ in range(count):
            c.expect(PUBLISH)
        c.nothing()
    return check


@changed("MinSendPerSec")
def min_send(port, other):
    return first_window(port, 24)


@changed("MaxInflightMessages")
def max_inflight(port, other):
    return first_window(port, 5)


def fanout_check(port, makers, payload="x"):
    t, p = topic("fan"), connected_to(port, 5)
    clients = make_subscribers(port, makers, t)
    assert count_receivers(clients, t, p, payload) == (2, 0)

    def check():
        assert count_receivers(clients, t, p, payload) == (1, 0x97)
    return check


@changed("MaxGroupFanout")
def group_fanout(port, other):
    return fanout_check(port, [member("g1"), member("g2")])


@changed("MaxPersistentFanout")
def persistent_fanout(port, other):
    return fanout_check(port, [persistent_subscriber, persistent_subscriber])


@changed("MaxPersistentFanoutBytes")
def persistent_fanout_bytes(port, other):
    return fanout_check(port, [persistent_subscriber, persistent_subscriber], "x" * 600)


@changed("Durability")
def durability(port, other):
    """Also covers DurabilityInPubAck: the acknowledgement names the current level."""
    t, p, s = topic("du"), connected_to(port, 5), None
    s = persistent_subscriber(port, t)

    def named():
        p.publish(t, "x", 1, wait=False)
        user = p.expect(PUBACK).prop(0x26)
        s.message()
        return user
    assert named() is None

    def check():
        assert named() == ("durability", "memory")
    return check


@changed("RetainMessageMatchLimit")
def retain_match(port, other):
    base, c = topic("rm"), connected_to(port)
    for i in range(5):
        c.publish("%s/%d" % (base, i), "x", 1, retain=True)

    def gets(count):
        c.subscribe((base + "/+", 1))
        assert len(received(c, count)) == count
    gets(5)
    return lambda: gets(2)


def waiting(port, qos):
    """A new queue limit applies to a session that was connected before it."""
    t, cid = topic("wait"), unique_id()
    c, p = stored(port, cid), connected_to(port)
    c.subscribe((t, qos))

    def check():
        c.disconnect(wait=True)
        for i in range(10):
            p.publish(t, str(i), 1)
        assert [int(m.payload) for m in received(stored(port, cid), 3)] == [0, 1, 2]
    return check


@changed("SessionInboxSize")
def inbox_size(port, other):
    return waiting(port, 1)


@changed("RejectWhenQueuesFull")
def reject_when_full(port, other):
    t, c, p = topic("reject"), stored(port), connected_to(port, 5)
    c.subscribe((t, 1))
    c.disconnect(wait=True)
    assert [p.publish(t, "x" * 1000, 1) for _ in range(3)] == [0, 0, 0]

    def check():
        assert p.publish(t, "x" * 1000, 1) == 0x97
    return check


@changed("QoS0DropOldest")
def drop_oldest(port, other):
    """There is no quick test for which message a full queue drops now. The client is still served."""
    return stays(port, 5)


@fixed_at_connect("RetainEnabled")
def retained(port, other):
    return codes(port, lambda c: c.publish("kept", "", 1, retain=True), 0x10, 0x10)


@fixed_at_connect("PresenceEnabled")
def presence(port, other):
    return stays(port, 5)


@fixed_at_connect("WildcardSubscriptionEnabled")
def wildcards(port, other):
    return codes(port, lambda c: c.subscribe(("a/+", 0)), [0], [0])


@fixed_at_connect("SubscriptionIdentifierEnabled")
def subscription_ids(port, other):
    return codes(port, lambda c: c.subscribe(("a/b", 0), p=[(0x0B, 7)]), [0], [0])


@fixed_at_connect("SharedSubscriptionEnabled")
def shared(port, other):
    return codes(port, lambda c: c.subscribe(("$share/g/a", 0)), [0], [0])


@fixed_at_connect("MaximumQoS")
def maximum_qos(port, other):
    return codes(port, lambda c: c.subscribe(("a", 2)), [2], [2])


@fixed_at_connect("MaxTopicAlias")
def topic_alias(port, other):
    return codes(port, published("kept", p=[(0x23, 4)]), 0, 0)


@fixed_at_connect("MaxUserPayloadBytes")
def payload_bytes(port, other):
    return codes(port, published("kept", "x" * 101), 0, 0)


@fixed_at_connect("ReceivingMaximum")
def receiving_maximum(port, other):
    """Nine messages in flight, where a new client may have seven."""
    c = connected_to(port, 5)

    def check():
        for i in range(9):
            c.send(3, 4, text("kept") + struct.pack(">H", 100 + i) + props(()) + b"x")
        for i in range(9):
            assert c.expect(5).reason in (0, 0x10)
    return check


def stays(port, version):
    """No visible effect: the client stays connected and is served."""
    c, t = connected_to(port, version), topic("kept")
    c.subscribe((t, 1))

    def check():
        c.publish(t, "x", 1)
        assert c.message() == (t, "x")
    return check


VERSIONS = {"MQTT3Enabled": 3, "MQTT4Enabled": 4}
for _key, _when in table().items():
    if _when == "CONNECT" and _key not in FIXED_AT_CONNECT and _key not in OWN_TEST:
        FIXED_AT_CONNECT[_key] = lambda port, other, v=VERSIONS.get(_key, 5): stays(port, v)
