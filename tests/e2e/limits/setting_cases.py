"""The settings of a tenant: each has an effect, in comparison with a tenant with defaults.
SPDX-License-Identifier: Apache-2.0

Every case is a tenant with its own listener, all in one node. A case gets two ports: its tenant's and one of a
tenant with the defaults."""
import os
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from api import READ, api_request
from case_runner import has_speed_target
from clients import connected_to, offline_session
from deadlines import DEADLINE
from logs import wait_for_log
from mqtt import CONNACK, PUBACK, PUBLISH, PUBREC, Client, Closed
from names import topic, unique_id
from paths import TOP
from ports import free_port
from setting_live import CHANGED, FIXED_AT_CONNECT, OWN_TEST, table
from setting_probes import (METRICS, count_receivers, event, make_subscribers, member, persistent_subscriber, received,
                            send_from_three, stored)
from timing import assert_slowed

CASES = {}
LIVE_ONLY = {"MinSendPerSec": {"MinSendPerSec": "12"}, "MaxInflightMessages": {"MaxInflightMessages": "5"}}  # setting_live is enough


def case(**settings):
    """A tenant with these settings for the decorated function. The first setting names the case."""
    def put(f):
        CASES[next(iter(settings))] = (settings, f)
        return f
    return put


def connack(port, version=5, p=(), **kw):
    c = Client(port, version)
    c.connect(kw.pop("cid", unique_id()), ok=False, p=p, **kw)
    return c, c.expect(CONNACK)


def connack_property(port, key, **kw):
    return connack(port, **kw)[1].prop(key)


def subscribe(port, *filters, version=5, **kw):
    return connected_to(port, version).subscribe(*filters, **kw)


def published(port, t, payload="x", qos=1, **kw):
    return connected_to(port, 5).publish(t, payload, qos, **kw)


def disconnect_reason(port, *args, **kw):
    c = connected_to(port, 5)
    c.publish(*args, wait=False, **kw)
    return c.closed()


@case(MQTT3Enabled="false")
def version_31(port, other):
    assert (connack(port, 3)[1].reason, connack(other, 3)[1].reason) == (1, 0)


@case(MQTT4Enabled="false")
def version_311(port, other):
    assert (connack(port, 4)[1].reason, connack(other, 4)[1].reason) == (1, 0)


@case(MQTT5Enabled="false")
def version_5(port, other):
    assert (connack(port, 5)[1].reason, connack(other, 5)[1].reason) == (0x84, 0)


@case(PersistentTopicAlias="true")
def persistent_topic_alias(port, other):
    assert [connack_property(p, 0x22, clean=False, p=[(0x11, 100)]) for p in (port, other)] == [10, None]


@case(DebugModeEnabled="true")
def debug_mode(port, other):
    for p, is_reported in ((other, False), (port, True)):
        before = [event("DISTED"), event("QOS1_PUSHED")]
        t, s = topic("d"), connected_to(p, 5)
        s.subscribe((t, 1))
        s.publish(t, "x", 1)
        s.expect(PUBLISH)
        assert ([event("DISTED"), event("QOS1_PUSHED")] != before) == is_reported


@case(ForceTransient="true")
def force_transient(port, other):
    for p, is_kept in ((port, False), (other, True)):
        cid = unique_id()
        c, ack = connack(p, cid=cid, clean=False, p=[(0x11, 100)])
        assert ack.prop(0x11) == (None if is_kept else 0)
        c.disconnect()
        assert connack(p, cid=cid, clean=False, p=[(0x11, 100)])[1].present == is_kept


@case(ByPassPermCheckError="true", aclFile='"@DIR@/acl"')
def by_pass(port, other):
    c = Client(port, 5)
    c.connect("a+b")  # its name must not be used for %c in a rule
    assert c.publish("else/where", "x", 1) in (0, 0x10)
    assert c.subscribe(("else/#", 1)) == [1]
    assert c.publish("secret", "x", 1) == 0x87  # a rule denies it


@case(Strict="", aclFile='"@DIR@/acl"')
def by_pass_default(port, other):
    c = Client(port, 5)
    c.connect("a+b")
    assert c.publish("else/where", "x", 1) == 0x87
    assert c.subscribe(("else/#", 1)) == [0x87]


@case(PayloadFormatValidationEnabled="false")
def payload_format(port, other):
    assert published(port, topic("f"), b"\xff", p=[(0x01, 1)]) in (0, 0x10)
    assert published(other, topic("f"), b"\xff", p=[(0x01, 1)]) == 0x99


@case(RetainEnabled="false")
def retain_enabled(port, other):
    assert (connack_property(port, 0x25), connack_property(other, 0x25)) == (0, None)
    assert disconnect_reason(port, topic("r"), "x", 1, retain=True) == 0x9A


@case(PresenceEnabled="true")
def presence(port, other):
    cid, watchers = unique_id(), [connected_to(p) for p in (port, other)]
    for p, watcher in zip((port, other), watchers):
        watcher.subscribe(("$SYS/clients/%s/connected" % cid, 1))
        connected_to(p, cid=cid).disconnect(wait=True)
    assert cid in watchers[0].message()[1]
    watchers[1].nothing()


@case(WildcardSubscriptionEnabled="false")
def wildcards(port, other):
    assert (connack_property(port, 0x28), subscribe(port, ("wild/+", 0)), subscribe(other, ("wild/+", 0))) == (0, [0xA2], [0])


@case(SubscriptionIdentifierEnabled="false")
def subscription_ids(port, other):
    got = [subscribe(p, ("a/b", 0), p=[(0x0B, 7)]) for p in (port, other)]
    assert (connack_property(port, 0x29), got) == (0, [[0xA1], [0]])


@case(SharedSubscriptionEnabled="false")
def shared(port, other):
    got = [subscribe(p, ("$share/g/a", 0)) for p in (port, other)]
    assert (connack_property(port, 0x2A), got) == (0, [[0x9E], [0]])


@case(MaximumQoS="1")
def maximum_qos(port, other):
    assert (connack_property(port, 0x24), connack_property(other, 0x24)) == (1, None)
    assert disconnect_reason(port, topic("q"), "x", 2) == 0x9B
    assert subscribe(port, ("a", 2)) == [1]


@case(MaxTopicLevelLength="3")
def level_length(port, other):
    assert (published(port, "abcd"), published(port, "abc/abc"), published(other, "abcd")) == (0x90, 0x10, 0x10)
    assert subscribe(port, ("abcd", 0)) == [0x8F]


@case(MaxTopicLevels="2")
def levels(port, other):
    assert (published(port, "a/b/c"), published(port, "a/b"), published(other, "a/b/c")) == (0x90, 0x10, 0x10)


@case(MaxTopicLength="5")
def topic_length(port, other):
    assert (published(port, "a/bcde"), published(port, "a/bcd"), published(other, "a/bcde")) == (0x90, 0x10, 0x10)


@case(MaxTopicAlias="3")
def topic_alias(port, other):
    assert (connack_property(port, 0x22), connack_property(other, 0x22)) == (3, 10)
    assert disconnect_reason(port, topic("a"), "x", p=[(0x23, 4)]) == 0x94


@case(MaxSharedGroupMembers="1")
def group_members(port, other):
    for p, code in ((port, 0x97), (other, 0)):
        first = connected_to(p, 5)
        assert first.subscribe(("$share/members/a", 0)) == [0]
        assert subscribe(p, ("$share/members/a", 0)) == [code]


@case(MaxTopicFiltersPerInbox="2")
def filters_per_inbox(port, other):
    for p, code in ((port, 0x97), (other, 0)):
        for c in (connected_to(p, 5), stored(p)):
            assert c.subscribe(("a", 0), ("b", 0)) == [0, 0]
            assert c.subscribe(("c", 0)) == [code]
            assert c.subscribe(("a", 0)) == [0]  # no new client


@case(MsgPubPerSec="10")
def publish_rate(port, other):
    def send(p):
        c = connected_to(p)
        for _ in range(30):
            c.publish("rate", "x", 1)
    assert_slowed("MsgPubPerSec", lambda: send(port), lambda: send(other), 1)


@case(ReceivingMaximum="7")
def receiving_maximum(port, other):
    assert (connack_property(port, 0x21), connack_property(other, 0x21)) == (7, 200)


@case(InBoundBandWidth="100000")
def bandwidth_in(port, other):
    def send(p):
        c = connected_to(p)
        for _ in range(20):
            c.publish("in", b"x" * 10000, 1)
    assert_slowed("InBoundBandWidth", lambda: send(port), lambda: send(other), 1)


@case(OutBoundBandWidth="100000")
def bandwidth_out(port, other):
    def take(p):
        s, c, t = connected_to(p), connected_to(p), topic("out")
        s.subscribe((t, 0))
        for _ in range(20):
            c.publish(t, b"x" * 10000)
        for _ in range(20):
            s.expect(PUBLISH)
    assert_slowed("OutBoundBandWidth", lambda: take(port), lambda: take(other), 1)


@case(MaxLastWillBytes="20")
def will_bytes(port, other):
    assert [connack(p, will=("t", "x" * 30, 0, False))[1].reason for p in (port, other)] == [0x95, 0]
    assert connack(port, will=("t", "x" * 5, 0, False))[1].reason == 0


@case(MaxUserPayloadBytes="100")
def payload_bytes(port, other):
    assert connack_property(port, 0x27) < connack_property(other, 0x27)
    assert published(port, "t", "x" * 100) == 0x10
    assert (published(port, "t", "x" * 101), disconnect_reason(port, "t", "x" * 101)) == (0x97, 0x95)
    assert published(other, "t", "x" * 101) == 0x10


def seconds_until_stalled(port, other):
    """Of a client that does not acknowledge. One with the default settings begins earlier, and is not yet stalled."""
    began, clients = time.monotonic(), {}
    for p in other, port:
        cid, t = unique_id(), topic("st")
        clients[cid] = connected_to(p, 5, cid=cid)
        clients[cid].subscribe((t, 1))
        connected_to(p).publish(t, "x", 1)
    earlier, later = clients
    wait_for_log(METRICS["node"], ["SUB_STALLED", later])
    assert earlier not in "".join(wait_for_log(METRICS["node"], ["SUB_STALLED"])).split(later)[0]
    return time.monotonic() - began


@case(MaxResendTimes="5", ResendTimeoutSeconds="1")
def resend_times(port, other):
    assert seconds_until_stalled(port, other) > 4.5


@case(ResendTimeoutSeconds="1")
def resend_timeout(port, other):  # three times by default
    assert seconds_until_stalled(port, other) > 2.5


@case(MaxTopicFiltersPerSub="2")
def filters_per_sub(port, other):
    three = [("a", 0), ("b", 0), ("c", 0)]
    assert subscribe(other, *three) == [0, 0, 0]
    assert subscribe(port, *three) == [0, 0, 0x97]


def fanout(port, makers, payload="x"):
    t = topic("fan")
    return count_receivers(make_subscribers(port, makers, t), t, connected_to(port, 5), payload)


@case(MaxGroupFanout="1")
def group_fanout(port, other):
    two = [member("g1"), member("g2")]
    assert (fanout(port, two), fanout(other, two)) == ((1, 0x97), (2, 0))


@case(MaxPersistentFanout="1")
def persistent_fanout(port, other):
    two = [persistent_subscriber, persistent_subscriber]
    assert (fanout(port, two), fanout(other, two)) == ((1, 0x97), (2, 0))


@case(MaxPersistentFanoutBytes="1000")
def persistent_fanout_bytes(port, other):
    two = [persistent_subscriber, persistent_subscriber]
    assert fanout(port, two) == (2, 0)
    assert (fanout(port, two, "x" * 600), fanout(other, two, "x" * 600)) == ((1, 0x97), (2, 0))


@case(MaxSessionExpirySeconds="50")
def expiry_max(port, other):
    for seconds_asked in (100, 400 * 86400, 0xFFFFFFFF):
        assert [connack_property(p, 0x11, p=[(0x11, seconds_asked)]) for p in (port, other)] == [50, None]


@case(MinSessionExpirySeconds="30")
def expiry_min(port, other):
    assert [connack_property(p, 0x11, p=[(0x11, 5)]) for p in (port, other)] == [30, None]


@case(MinKeepAliveSeconds="30")
def keep_alive_min(port, other):
    assert [connack_property(p, 0x13, keepalive=5) for p in (port, other)] == [30, None]


def queued_messages(port, qos, least=3):
    """Which of ten messages a disconnected client gets later."""
    t, cid = topic("wait"), unique_id()
    offline_session(port, cid, t, qos)
    p = connected_to(port)
    for i in range(10):
        p.publish(t, str(i), 1)
    return [int(m.payload) for m in received(stored(port, cid), least)]


@case(SessionInboxSize="3")
def inbox_size(port, other):
    assert (queued_messages(port, 1), queued_messages(other, 1, 10)) == ([0, 1, 2], list(range(10)))
    assert queued_messages(port, 0) == [7, 8, 9]
    # the publisher learns that queues are full: its message is acknowledged, dropped for those sessions, and counted
    t, told_of = topic("full"), []
    before = of_tenant("t-SessionInboxSize", "mqtt_drop_overflow_count_total")
    for i in range(2):
        offline_session(port, unique_id(), t, 1)
    p, old = connected_to(port, 5), connected_to(port, 4)
    for client, qos in ((p, 1), (p, 1), (p, 1), (p, 1), (old, 1), (p, 2)):
        client.publish(t, "x", qos, wait=False)
        ack = client.expect(PUBACK if qos == 1 else PUBREC)
        assert ack.reason == 0
        told_of.append([v for k, v in ack.props if k == 0x26] if client is p else None)
    assert told_of == [[], [], [], [("queue_full", "2")], None, [("queue_full", "2")]], told_of
    assert of_tenant("t-SessionInboxSize", "mqtt_drop_overflow_count_total") - before == 6


@case(RejectWhenQueuesFull="true", maxQueueBytes="2500")
def reject_when_full(port, other):
    for q, want in ((port, [0, 0, 0x97]), (other, [0, 0, 0])):
        t, p = topic("reject"), connected_to(q, 5)
        offline_session(q, unique_id(), t, 1)
        assert [p.publish(t, "x" * 1000, 1) for _ in want] == want


@case(QoS0DropOldest="false", SessionInboxSize="3")
def drop_oldest(port, other):
    assert (queued_messages(port, 0), queued_messages(port, 1)) == ([0, 1, 2], [0, 1, 2])


@case(RetainMessageMatchLimit="2")
def retain_match(port, other):
    for q, want in ((port, 2), (other, 5)):
        base, p = topic("rm"), connected_to(q)
        for i in range(5):
            p.publish("%s/%d" % (base, i), "x", 1, retain=True)
        s = connected_to(q)
        s.subscribe((base + "/+", 1))
        assert len(received(s, want)) == want


def of_tenant(tenant, metric):
    _, body = api_request(METRICS["port"], "GET", "/metrics", READ)
    return int(re.search(r'^%s\{tenantId="%s"\} (\d+)' % (metric, tenant), body, re.M).group(1))


@case(Durability="2", DurabilityInPubAck="true")
def durability(port, other):
    """The acknowledgement, the metrics and the log show the current level, and messages that were acknowledged from
    memory arrive. A node without a disk offers at most the memory of a quorum (durability_cases.py tests all pairs)."""
    for q, level in ((port, "memory"), (other, None)):
        t = topic("du")
        s = persistent_subscriber(q, t)
        for version in (5, 4):
            p = connected_to(q, version)
            for qos, kind in ((1, PUBACK), (2, PUBREC)):
                p.publish(t, "x", qos, wait=False)
                ack = p.expect(kind)
                assert (ack.reason, ack.prop(0x26)) == (0, ("durability", level) if level and version == 5 else None)
                assert s.message() == (t, "x")
    assert (of_tenant("t-Durability", "mqtt_durability_gauge"), of_tenant("plain", "mqtt_durability_gauge")) == (2, 1)
    assert of_tenant("t-Durability", "mqtt_durability_memory_count_total") >= 2
    assert of_tenant("plain", "mqtt_durability_memory_count_total") == 0


@case(Limits="", maxRetained="2", maxRetainedBytes="1000")
def retained_limits(port, other):
    """A limit of the tenant, not a setting: topics with a retained message, and their bytes."""
    base, p = topic("rl"), connected_to(port, 5)
    assert [p.publish("%s/%d" % (base, i), "x", 1, retain=True) for i in range(3)] == [0x10, 0x10, 0x97]
    assert p.publish(base + "/0", "y" * 2000, 1, retain=True) == 0x97
    assert p.publish(base + "/0", "", 1, retain=True) == 0x10
    assert p.publish(base + "/2", "x", 1, retain=True) == 0x10


@case(Reply="", responseInformation='"reply/%c/%u#"')
def response_information(port, other):
    """Not a setting: the answer to a client that requests response information."""
    for p, want in ((port, "reply/me/#"), (other, None)):
        assert connack_property(p, 0x1A, cid="me", p=[(0x19, 1)]) == want
        assert connack_property(p, 0x1A, cid="me") is None
    _, ack = connack(port, cid="", p=[(0x19, 1)])
    assert ack.prop(0x1A) == "reply/%s/#" % ack.prop(0x12)


@case(LongReply="", responseInformation='"%c/%c"')
def response_information_that_is_too_long(port, other):
    """The client connects without it."""
    assert connack_property(port, 0x1A, cid="c" * 32767, p=[(0x19, 1)]) == "c" * 32767 + "/" + "c" * 32767
    _, ack = connack(port, cid="c" * 32768, p=[(0x19, 1)])
    assert ack.reason == 0 and ack.prop(0x1A) is None


@case(QueueBytes="", maxQueueBytes="5000")
def queue_bytes(port, other):
    """Ten messages of 1,000 bytes, for a disconnected session and for a clean one that acknowledges nothing meanwhile."""
    for q, most in ((port, 5), (other, 10)):
        t, cid, p = topic("qb"), unique_id(), connected_to(q)
        offline_session(q, cid, t, 1)
        slow = Client(q, 5)
        slow.connect(p=[(0x21, 1)])
        slow.subscribe((t, 1))
        for i in range(10):
            p.publish(t, str(i) * 1000, 1)
        got = len(received(stored(q, cid), most - 2))
        assert most - 2 <= got <= most + 1, (most, got)
        if q == port:
            assert slow.closed() == 0x97
        else:
            assert len(received(slow, 10)) == 10


@case(BytesRate="", maxInBytesPerSec="100000")
def rate_of_bytes(port, other):
    """A limit of the tenant over all its clients, not a setting: 300,000 bytes."""
    assert_slowed("maxInBytesPerSec", lambda: send_from_three(port, b"x" * 5000, 10), lambda: send_from_three(other, b"x" * 5000, 10), 2.5)


@case(MessageRate="", maxInMsgsPerSec="40")
def rate_of_messages(port, other):
    """A limit of the tenant over all its clients: 120 messages."""
    assert_slowed("maxInMsgsPerSec", lambda: send_from_three(port, b"x", 20), lambda: send_from_three(other, b"x", 20), 2.5)


def is_admitted(port):
    """False if CONNACK reports Connection rate exceeded, or if the broker closes because too many clients wait."""
    try:
        c = Client(port, 5)
        c.connect("rate", ok=False)
        reason = c.expect(CONNACK).reason
    except (Closed, OSError):
        return False
    assert reason in (0, 0x9F), reason
    return reason == 0


@case(ConnectRate="", maxConnPerSec="2")
def rate_of_connects(port, other):
    """Two connections at once, and one more each half second, however many were refused before."""
    for p, want in ((other, 20), (port, 2)):
        got = sum(is_admitted(p) for _ in range(20))
        assert got == want if want == 20 else 2 <= got < 20, got
    end = time.monotonic() + DEADLINE
    while not is_admitted(port):
        assert time.monotonic() < end
        time.sleep(0.02)


@has_speed_target
def test_every_setting_has_an_effect(w):
    """The tenants begin with the defaults and get their settings by a reload: for clients that connect after it, for
    those that are connected where that makes sense, and where it was agreed at CONNECT not for them."""
    api = METRICS["port"] = free_port()
    when, tenants, port = table(), {}, {}
    settings_of = {**{key: s for key, (s, _) in CASES.items()}, **LIVE_ONLY}
    for key, settings in settings_of.items():
        tenants["t-" + key] = [" ".join("%s = %s;" % s for s in settings.items() if s[1] and (is_new or s[0] not in when))
                               for is_new in (False, True)]

    def of_tenants(is_new):
        return "tenants : { plain : { }; %s };" % " ".join('%s : { %s };' % (t, s[is_new]) for t, s in tenants.items())
    n = METRICS["node"] = w.node(config=of_tenants(False) + "\n")
    n.file("acl", "pattern readwrite own/%c/#\npattern deny secret\n")
    n.edit("@DIR@", n.dir) if "@DIR@" in open(n.conf).read() else None
    tokens = n.file("tokens", "read %s\n" % READ)
    n.set_api('httpPort = %d; tokenFile = "%s";' % (api, tokens))
    for t in ["plain", *tenants]:
        port[t] = n.add_listener("tcp", 'tenant = "%s";' % t)
    n.start()
    wrong = []

    def attempt(key, what, *args):
        try:
            return what(*args)
        except (AssertionError, Closed, OSError) as e:
            at = e.__traceback__
            while at.tb_next and at.tb_next.tb_frame.f_code.co_filename.startswith(TOP):
                at = at.tb_next
            wrong.append("%s: %s line %d: %r" % (key, os.path.basename(at.tb_frame.f_code.co_filename), at.tb_lineno, e))
            return None

    def attempts(functions):
        """Each key has its own tenant, so some can run at the same time."""
        with ThreadPoolExecutor(4) as pool:
            begun = {k: pool.submit(attempt, k, f, *args) for k, (f, *args) in functions.items()}
            return {k: b.result() for k, b in begun.items()}
    live = attempts({k: (f, port["t-" + k], port["plain"]) for k, f in {**CHANGED, **FIXED_AT_CONNECT}.items()})
    n.edit(of_tenants(False).replace("@DIR@", n.dir), of_tenants(True).replace("@DIR@", n.dir))
    n.reload()
    attempts({key: (check,) for key, check in live.items() if check})
    attempts({key: (check, port["t-" + key], port["plain"]) for key, (_, check) in CASES.items()})
    assert not wrong, "\n" + "\n".join(wrong)
    covered = set().union(*settings_of.values()) | OWN_TEST
    assert not set(when) - covered, "no case for %s" % (set(when) - covered)
    both = {"Durability": "DurabilityInPubAck"}
    told = set(CHANGED) | OWN_TEST | {both.get(k) for k in CHANGED}
    assert {k for k in when if when[k] == "LIVE"} - told == set(), "no connected client for %s" % when
    assert {k for k in when if when[k] == "CONNECT"} - OWN_TEST == set(FIXED_AT_CONNECT)


def test_wills_at_shutdown(w):
    """NoLWTWhenServerShuttingDown: the will is suppressed or published. It is retained, so that it can be read after
    the restart."""
    told = ["NoLWTWhenServerShuttingDown = %s;" % x for x in ("false", "true")]
    for is_kept_back in (True, False):
        n = w.node(data=True, config="tenants : { default : { %s }; };\n" % told[not is_kept_back]).start()
        t = topic("stop")
        c = Client(n.port, 5)
        c.connect(unique_id(), will=(t, "gone", 1, True))
        n.edit(told[not is_kept_back], told[is_kept_back])
        n.reload()
        n.process.send_signal(signal.SIGTERM)
        assert c.closed() == 0x8B
        assert n.process.wait(DEADLINE) == 0
        n.start()
        s = connected_to(n.port)
        s.subscribe((t, 1))
        if is_kept_back:
            s.nothing()
        else:
            assert s.message() == (t, "gone")
